//! The defaults that a row states are those of its function, and so is the mark of a write that replaces its object.

use holdfast_backend::logical::Operation;
use holdfast_backend::logical::route::{Field, FieldKind, Prominence};
use serde_json::{Value, json};

use super::{MountedEndpoint, NAME, Server, assert_none, list_mounted_endpoints, lists};

/// Returns whether a value of an answer is the field's default. Answers have durations as seconds or as texts.
fn is_default(field: &Field, shown: &Value) -> bool {
    let text = shown.as_str().map_or_else(|| shown.to_string(), String::from);
    match field.kind {
        FieldKind::Duration => {
            holdfast_base::duration::parse(&text) == field.default.and_then(holdfast_base::duration::parse)
        }
        _ => field.default_as_json().as_ref() == Some(shown),
    }
}

/// Returns whether the row is an object or a group of settings that these tests can write and read.
pub(super) fn is_stored(server: &Server, place: &MountedEndpoint) -> bool {
    let is_settings = place.row.path.starts_with("config") && !place.row.path.contains('{');
    let is_settings =
        is_settings && place.mount != "sys/" && place.has(Operation::Update) && place.has(Operation::Read);
    (is_settings || place.is_object()) && !lists(&server.samples["without_object"], &place.pattern())
}

/// Returns the differences between the stated defaults and a new object, and counts the compared fields.
fn compare(place: &MountedEndpoint, sent: &Value, shown: &Value, compared: &mut usize) -> Vec<String> {
    let mut faults = Vec::new();
    for field in place.fields().filter(|field| sent.get(field.name).is_none()) {
        let Some(value) = shown.get(field.name) else { continue };
        *compared += usize::from(field.default.is_some());
        let is_wrong = match field.default {
            Some(_) => !is_default(field, value),
            // A form shows such a flag as off.
            None => *value == true && field.prominence != Prominence::Deprecated,
        };
        if is_wrong {
            faults.push(format!("{} of {} is {value}, not {:?}", field.name, place.pattern(), field.default));
        }
    }
    faults
}

#[test]
fn each_default_is_a_valid_value() {
    let mut faults = Vec::new();
    for place in list_mounted_endpoints() {
        for (field, default) in place.fields().filter_map(|field| Some((field, field.default?))) {
            let is_listed = field.values.is_empty() || default.split(',').all(|value| field.values.contains(&value));
            if field.default_as_json().is_none() || !is_listed || field.required {
                faults.push(format!("{} of {}: {default}", field.name, place.pattern()));
            }
        }
    }
    assert_none(&faults);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_object_has_the_stated_defaults() {
    let (server, places) = (Server::start().await, list_mounted_endpoints());
    server.create_objects(&places, NAME).await;
    let (mut faults, mut compared) = (Vec::new(), 0);
    for place in places.iter().filter(|place| is_stored(&server, place)) {
        let (path, samples) = (server.path(place, "fresh"), server.body(place));
        let mut fewest = samples.clone();
        let has_default = |name: &str| place.fields().any(|field| field.name == name && field.default.is_some());
        fewest.as_object_mut().expect("an object").retain(|name, _| !has_default(name));
        // Some settings can be read before any write, and some writes need a sample instead of a default.
        let mut found = server.read(&path).await.filter(|_| !place.is_object()).map(|shown| (json!({}), shown));
        for body in [fewest, samples] {
            if found.is_none() && server.write(&path, body.clone()).await.is_ok() {
                found = server.read(&path).await.map(|shown| (body, shown));
            }
        }
        match found {
            Some((sent, shown)) => faults.extend(compare(place, &sent, &shown, &mut compared)),
            None if place.fields().all(|field| field.default.is_none() || field.no_effect.is_some()) => {}
            None => faults.push(format!("row-samples.toml lacks a value for {}", place.pattern())),
        }
    }
    // The server chooses the id of a method.
    let methods = places.iter().find(|place| place.pattern() == "identity/mfa/method/totp").expect("the row");
    let sent = json!({ "issuer": "a" });
    let id = server.written(&methods.pattern(), sent.clone()).await["method_id"].take();
    let shown = server.read(&format!("{}/{}", methods.pattern(), id.as_str().expect("an id"))).await;
    faults.extend(compare(methods, &sent, &shown.expect("the method"), &mut compared));
    assert_none(&faults);
    assert!(compared >= 70, "only {compared} defaults were compared");
}

/// The console sends only the changed fields, unless the row says that the write would reset the others.
#[tokio::test(flavor = "multi_thread")]
async fn only_marked_writes_reset_other_fields() {
    let (server, places) = (Server::start().await, list_mounted_endpoints());
    server.create_objects(&places, NAME).await;
    let (mut faults, mut compared) = (Vec::new(), 0);
    for place in places.iter().filter(|place| is_stored(&server, place)) {
        let (path, samples) = (server.path(place, NAME), server.body(place));
        let replaces = place.row.find_operation(Operation::Update).is_some_and(|verb| verb.replaces);
        let is_tried = |field: &&Field| {
            field.kind == FieldKind::Flag
                && field.prominence != Prominence::Deprecated
                && samples.get(field.name).is_none()
                && !super::partial_updates::restricts(field)
        };
        for field in place.fields().filter(is_tried) {
            let write_and_read = async |body: &Value| {
                server.write(&path, body.clone()).await.ok()?;
                server.read(&path).await?[field.name].as_bool()
            };
            let Some(before) = write_and_read(&samples).await else { continue };
            let mut changed = samples.clone();
            changed[field.name] = json!(!before);
            if write_and_read(&changed).await != Some(!before) {
                continue;
            }
            compared += 1;
            if (write_and_read(&samples).await == Some(before)) != replaces {
                faults.push(format!("{} of {}: the row says replaces={replaces}", field.name, place.pattern()));
            }
        }
    }
    assert_none(&faults);
    assert!(compared >= 50, "only {compared} fields were compared");
}
