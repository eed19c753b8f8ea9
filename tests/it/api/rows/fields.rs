//! A function gets the fields of its row, within their limits, and no others.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use holdfast_backend::logical::route::FieldKind;
use holdfast_backend::logical::{Error, Operation};
use serde_json::{Value, json};

use super::{Log, NAME, Server, assert_none, fixture, list_mounted_endpoints, lists, usual};

/// A policy may allow a path below an object without the path of the object.
#[tokio::test(flavor = "multi_thread")]
async fn a_path_below_an_object_changes_only_its_own_fields() {
    let (server, places) = (Server::start().await, list_mounted_endpoints());
    let (mut faults, mut written) = (Vec::new(), 0);
    for object in server.create_objects(&places, NAME).await {
        for (number, place) in
            places.iter().enumerate().filter(|(_, it)| it.is_below(object) && it.has(Operation::Update))
        {
            let name = format!("{NAME}-{number}");
            let (whole, part) = (server.path(object, &name), server.path(place, &name));
            server.write(&whole, server.body(object)).await.expect("a new object");
            let mut own = server.body(place);
            if let Some(first) = place.fields().next().filter(|first| own.get(first.name).is_none()) {
                own[first.name] = usual(first);
            }
            if server.write(&part, own.clone()).await.is_err() {
                continue;
            }
            written += 1;
            for field in object.fields().filter(|field| own.get(field.name).is_none()) {
                let (before, part_before) = (server.read(&whole).await.expect("the object"), server.read(&part).await);
                let mut body = own.clone();
                body[field.name] = if before[field.name] == true { json!(false) } else { usual(field) };
                let _ = server.write(&part, body).await;
                let after = server.read(&whole).await.expect("the object");
                // An older name of a field appears in the answer, with the value of the newer name.
                let has_changed = !before[field.name].is_null() && after[field.name] != before[field.name];
                let is_own = place.fields().any(|own| own.name == field.name)
                    && (part_before.is_none() || server.read(&part).await != part_before);
                if has_changed && !is_own {
                    faults.push(format!("{} changes {} of {}", place.pattern(), field.name, object.pattern()));
                }
            }
        }
    }
    assert_none(&faults);
    assert!(written >= 20, "only {written} paths took a write");
}

#[tokio::test(flavor = "multi_thread")]
async fn each_field_is_refused_past_its_limit() {
    let (server, mut faults) = (Server::start().await, Vec::new());
    for place in list_mounted_endpoints().iter().filter(|place| place.row.fields.iter().all(|field| field.name != "*"))
    {
        let operation = if place.has(Operation::Update) { Operation::Update } else { place.row.verbs[0].operation };
        for field in place.fields().filter(|field| !field.user_data) {
            let limit = field.kind.limit();
            let mut values = vec![json!("a".repeat(limit.bytes + 1))];
            if field.kind == FieldKind::List {
                values.extend([json!(",".repeat(limit.entries)), Value::Array(vec![Value::Null; limit.entries + 1])]);
            }
            for value in values {
                let body = Value::Object([(field.name.to_string(), value)].into_iter().collect());
                let refusal = server.send(operation, &server.path(place, NAME), &server.root, body).await.err();
                let expected = format!("field {:?}: exceeds the limit", field.name);
                if !matches!(&refusal, Some(Error::Invalid(texts)) if texts[0].starts_with(&expected)) {
                    faults.push(format!("{} of {}: {:.200}", field.name, place.pattern(), format!("{refusal:?}")));
                }
            }
        }
    }
    assert_none(&faults);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_unsupported_field_is_refused() {
    let (server, mut refused) = (Server::start().await, 0);
    for place in &list_mounted_endpoints() {
        for field in place.row.fields.iter().filter(|field| field.unsupported.is_some()) {
            let outcome = server.write(&server.path(place, NAME), json!({ field.name: "other" })).await;
            assert_eq!(outcome.err(), Some(Error::field(field.name, field.about)), "{}", place.pattern());
            refused += 1;
        }
    }
    assert!(refused >= 25, "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_field_without_an_effect_warns_unless_it_has_its_default() {
    let (server, places) = (Server::start().await, list_mounted_endpoints());
    server.create_objects(&places, NAME).await;
    let (mut faults, mut warned) = (Vec::new(), BTreeSet::new());
    for place in places.iter().filter(|place| place.has(Operation::Update)) {
        for (number, field) in place.fields().enumerate() {
            let Some(reason) = field.no_effect else {
                if ["has no effect", "without effect"].iter().any(|words| field.about.contains(words)) {
                    faults.push(format!("{} of {} needs `no_effect!`", field.name, place.pattern()));
                }
                continue;
            };
            if lists(&server.samples["not_called"], &place.pattern()) {
                continue;
            }
            let set = match field.kind {
                FieldKind::Flag => json!(field.default.is_none()),
                FieldKind::Integer => json!(70),
                FieldKind::Text => json!("1s"),
                _ => usual(field),
            };
            for (value, expected) in [(set, 1), (field.default_as_json().unwrap_or_default(), 0)] {
                let mut body = server.body(place);
                body[field.name] = value;
                let path = server.path(place, &format!("{NAME}-{number}-{expected}"));
                // Some rows need another service or another site.
                let Ok(response) = server.write(&path, body).await else { continue };
                let warning = format!("{} has no effect: {reason}", field.name);
                if response.warnings.iter().filter(|it| **it == warning).count() != expected {
                    faults.push(format!("{} of {}: {:?}", field.name, place.pattern(), response.warnings));
                }
                warned.extend((expected == 1).then_some(field.name));
            }
        }
    }
    assert_none(&faults);
    assert!(warned.len() >= 15, "{warned:?}");

    // The samples have no valid schedule.
    let folder = tempfile::tempdir().expect("a folder");
    let schedule = json!({
        "interval": "1h", "storage_type": "local", "path_prefix": folder.path(), "local_max_space": 1 << 30,
        "autoload_enabled": true,
    });
    let response = server.write("sys/storage/raft/snapshot-auto/config/own", schedule).await.expect("a schedule");
    assert!(response.warnings.iter().any(|it| it.starts_with("autoload_enabled has no effect")), "{response:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn secret_fields_appear_in_no_error_and_no_log() {
    const MARK: &str = "marked-secret";
    let (server, places) = (Server::start().await, list_mounted_endpoints());
    server.create_objects(&places, NAME).await;
    let mut faults = Vec::new();
    for place in places.iter().filter(|place| place.has(Operation::Update)) {
        for field in place.fields().filter(|field| field.secret) {
            for value in [json!(MARK), json!([MARK]), json!({ MARK: MARK })] {
                let mut body = server.body(place);
                body[field.name] = value;
                let shown = match server.write(&server.path(place, NAME), body).await {
                    Ok(response) => response.warnings.join(" "),
                    Err(error) => format!("{error:?}"),
                };
                if shown.contains(MARK) {
                    faults.push(format!("{} of {}: {shown}", field.name, place.pattern()));
                }
            }
        }
    }
    assert!(!Log::lines_with("").is_empty(), "the test does not get the log");
    faults.extend(Log::lines_with(MARK));
    assert_none(&faults);
}

/// The server reports each such field in its log, and [`Server`] searches the log at the end.
#[tokio::test(flavor = "multi_thread")]
async fn no_function_asks_for_a_field_of_another_row() {
    let (server, places) = (Server::start().await, list_mounted_endpoints());
    server.create_objects(&places, NAME).await;
    for operation in
        [Operation::Read, Operation::List, Operation::Scan, Operation::Update, Operation::Patch, Operation::Delete]
    {
        for place in places.iter().filter(|place| place.has(operation)) {
            if !lists(&server.samples["not_called"], &place.pattern()) {
                let outcome = server.send(operation, &server.path(place, NAME), &server.root, server.body(place)).await;
                assert!(server.read("sys/mounts").await.is_some(), "{operation:?} {}: {outcome:?}", place.pattern());
            }
        }
    }
}

/// No request reaches every branch of a function, so this test reads the names from the source.
#[test]
fn every_field_that_the_source_names_is_declared() {
    let (places, samples, mut faults, mut named) =
        (list_mounted_endpoints(), fixture("row-samples.toml"), Vec::new(), 0);
    let crates = Path::new(env!("CARGO_MANIFEST_DIR")).join("crates");
    let mounts: BTreeSet<&str> = places.iter().map(|place| place.mount.as_str()).collect();
    for mount in mounts {
        let modules: Vec<String> = match mount.trim_end_matches('/') {
            "auth/token" => vec!["core/src/api/token".into()],
            "identity" => vec!["core/src/api/identity".into()],
            "kv" => vec!["kv/src/kv1".into()],
            "sys" => vec!["core/src/api/sys".into(), "node/src".into()],
            name => match name.strip_prefix("auth/") {
                Some(method) => vec![format!("logins/src/{method}")],
                None => vec![format!("engines/src/{name}"), format!("kv/src/{name}")],
            },
        };
        let files = modules.iter().flat_map(|module| files_of(&crates.join(module)));
        let fields = places.iter().filter(|place| place.mount == mount).flat_map(|place| place.row.fields);
        let declared: BTreeSet<&str> = fields.map(|field| field.name).collect();
        for file in files {
            for name in asked_fields(&std::fs::read_to_string(&file).expect("a source")) {
                named += 1;
                if !declared.contains(name.as_str()) && !lists(&samples["nested"], &format!("{mount}{name}")) {
                    faults.push(format!("{}: no row of {mount} declares {name}", file.display()));
                }
            }
        }
    }
    assert_none(&faults);
    assert!(named >= 300, "only {named} names were found");
}

/// Returns the source files of a module, without those of its tests.
fn files_of(module: &Path) -> Vec<PathBuf> {
    let Ok(entries) = std::fs::read_dir(module) else {
        let file = module.with_extension("rs");
        let is_test = file.file_name().is_some_and(|name| name.to_string_lossy().contains("test"));
        return if file.is_file() && !is_test { vec![file] } else { Vec::new() };
    };
    entries.flat_map(|entry| files_of(&entry.expect("an entry").path())).collect()
}

/// Returns the literal names with which a source file asks a request for a field.
fn asked_fields(source: &str) -> Vec<String> {
    let code: String =
        source.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default().split_whitespace().collect();
    let methods = "field text flag integer duration list cidrs map text_map data.get data.contains_key".split(' ');
    let calls =
        methods.map(|method| format!("request.{method}(\"")).chain([".given(\"", ".needed(\""].map(String::from));
    let mut names = Vec::new();
    for call in calls {
        names.extend(code.split(&call).skip(1).filter_map(|rest| Some(rest.split_once('"')?.0.to_string())));
    }
    names
}
