//! Each row gets a missing, a disallowed, a blank and a misplaced value of each field, as an HTTP client would send it.

use holdfast_backend::logical::contract::EndpointContract;
use holdfast_backend::logical::options::is_option;
use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_backend::logical::{Client, Error, Operation, Request, Response};
use holdfast_core::request::pipeline::process_request;
use holdfast_http::router::parse_head;
use serde_json::{Value, json};

use super::{MountedEndpoint, NAME, Server, assert_none, list_mounted_endpoints};

/// The options, each with a value.
const OPTIONS: [(&str, &str); 7] = [
    ("dry_run", "true"),
    ("Dry-Run", "true"),
    ("cas", "1"),
    ("version", "1"),
    ("versions", "1"),
    ("scope", "node"),
    ("read_snapshot_id", "a"),
];

/// Returns the request for the row's samples with one field changed, or left out. `None` if the listener refuses it.
fn request(
    server: &Server,
    place: &MountedEndpoint,
    operation: Operation,
    (name, value): (&str, Option<Value>),
    is_in_query: bool,
) -> Option<Request> {
    let mut body = if operation.writes() { server.body(place) } else { json!({}) };
    body.as_object_mut().expect("an object").remove(name);
    let mut uri = format!("/v1/{}", server.path(place, NAME));
    match value {
        Some(value) if is_in_query => uri += &format!("?{name}={}", value.as_str().expect("a text")),
        Some(value) => body[name] = value,
        None => {}
    }
    let method = match operation {
        Operation::Read => "GET".into(),
        Operation::Update => "POST".into(),
        other => format!("{other:?}").to_uppercase(),
    };
    let sent = http::Request::builder().method(method.as_str()).uri(uri).header("X-Vault-Token", &server.root);
    let parts = sent.header("Content-Type", "application/merge-patch+json").body(()).expect("a request").into_parts().0;
    let head = parse_head(&parts).ok()?;
    head.into_request(String::new(), &parts.headers, body.to_string().as_bytes(), Client::default()).ok()
}

async fn send(server: &Server, request: Option<Request>) -> Result<Response, Error> {
    process_request(server.node.core(), &request.expect("the listener accepts the request")).await
}

/// Returns the value that the function would get, without running it.
fn admitted(place: &MountedEndpoint, request: Option<Request>, name: &str) -> Result<Option<Value>, Error> {
    let request = request.ok_or_else(|| Error::invalid("refused by the listener"))?;
    let contract = EndpointContract { path: place.row.path, fields: place.row.fields };
    Ok(contract.filter_request(&request)?.data.get(name).cloned())
}

/// Returns the operation that takes the row's fields.
fn main_operation(place: &MountedEndpoint) -> Operation {
    if place.has(Operation::Update) { Operation::Update } else { place.row.verbs[0].operation }
}

fn blanks(field: &Field) -> Vec<Value> {
    match field.kind {
        FieldKind::Any => Vec::new(),
        FieldKind::Flag => vec![Value::Null],
        FieldKind::List => vec![Value::Null, json!(""), json!([])],
        _ => vec![Value::Null, json!("")],
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_or_disallowed_value_is_refused() {
    let (server, mut faults, mut refused) = (Server::start().await, Vec::new(), 0);
    for place in &list_mounted_endpoints() {
        for field in place.fields() {
            let mut cases = Vec::new();
            if field.required && place.has(Operation::Update) {
                let values = blanks(field).into_iter().map(Some).chain([None]);
                cases.extend(values.map(|value| (value, field.missing_error())));
            }
            if !field.values.is_empty() && !field.is_checked_by_function {
                let is_blank_refused = !field.takes_blank && !field.required && field.kind == FieldKind::Text;
                let texts = ["unlisted"].into_iter().chain(is_blank_refused.then_some(""));
                cases.extend(texts.map(|text| (Some(json!(text)), field.value_error(text))));
            }
            for (value, expected) in cases {
                let (operation, case) = (main_operation(place), (field.name, value.clone()));
                let outcome = send(&server, request(&server, place, operation, case, !operation.writes())).await;
                let is_refused = match &outcome {
                    Ok(response) => response.raw.as_ref().is_some_and(|raw| raw.status >= 400),
                    Err(error) => !matches!(error, Error::Internal(_)),
                };
                refused += usize::from(is_refused);
                if !is_refused || !field.is_checked_by_function && outcome.as_ref().err() != Some(&expected) {
                    faults.push(format!("{}={value:?} at {}: {:?}", field.name, place.pattern(), outcome.err()));
                }
            }
        }
    }
    assert_none(&faults);
    assert!(refused >= 400, "{refused}");
}

/// Stock clients send these values for the fields that their users leave out.
#[tokio::test(flavor = "multi_thread")]
async fn a_blank_or_listed_value_reaches_the_function() {
    let (server, mut faults) = (Server::start().await, Vec::new());
    for place in list_mounted_endpoints().iter().filter(|place| place.has(Operation::Update)) {
        for field in place.fields() {
            let mut values: Vec<Value> = field.values.iter().map(|value| json!(value)).collect();
            if field.takes_any_case {
                values.extend(field.values.iter().map(|value| json!(value.to_uppercase())));
            }
            if !field.required {
                values.push(Value::Null);
                values.extend(
                    (field.takes_blank || field.values.is_empty() && !is_option(field.name)).then(|| json!("")),
                );
            }
            for value in values {
                let sent = request(&server, place, Operation::Update, (field.name, Some(value.clone())), false);
                let seen = admitted(place, sent, field.name);
                if seen != Ok(Some(value.clone())) {
                    faults.push(format!("{}={value} at {}: {seen:?}", field.name, place.pattern()));
                }
            }
        }
    }
    assert_none(&faults);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_misplaced_field_is_refused_by_a_write_and_hidden_from_other_operations() {
    let (server, mut faults) = (Server::start().await, Vec::new());
    for place in &list_mounted_endpoints() {
        for operation in place.row.verbs.iter().map(|verb| verb.operation) {
            for field in place.fields().filter(|field| !is_option(field.name)) {
                let sent = request(&server, place, operation, (field.name, Some(json!("7"))), operation.writes());
                let expected = match operation.writes() {
                    true => Err(Error::field(field.name, "expected in the body, not in the query")),
                    false => Ok(None),
                };
                let seen = admitted(place, sent, field.name);
                if seen != expected {
                    faults.push(format!("{} at {operation:?} {}: {seen:?}", field.name, place.pattern()));
                }
            }
        }
    }
    assert_none(&faults);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_option_is_obeyed_or_refused() {
    let (server, mut faults) = (Server::start().await, Vec::new());
    for place in &list_mounted_endpoints() {
        let declared = |name: &str| place.row.fields.iter().find(|field| field.name == name);
        for operation in place.row.verbs.iter().map(|verb| verb.operation) {
            let (writes, reads) = (operation.writes(), !operation.writes() && operation != Operation::Delete);
            for ((name, text), is_in_query) in OPTIONS.into_iter().flat_map(|option| [(option, true), (option, false)])
            {
                let (field, is_in_place) = (declared(name), is_in_query != writes);
                let selects = ["version", "versions", "scope"].contains(&name);
                let is_user_data = writes && is_in_place && declared("*").is_some();
                // Such a field gets the warning about unknown fields.
                let is_harmless = selects && field.is_none() && is_in_place && (reads || writes);
                let is_known = field.is_some_and(|field| writes || reads && selects || field.selects_deletion)
                    || reads && name == "read_snapshot_id";
                let text = field.and_then(|field| field.values.first().copied()).unwrap_or(text);
                for text in [text, ""] {
                    let sent = request(&server, place, operation, (name, Some(json!(text))), is_in_query);
                    let seen = admitted(place, sent, name);
                    let is_right = match text {
                        _ if is_user_data => seen == Ok(Some(json!(text))),
                        _ if name == "read_snapshot_id" && is_in_query && place.row.path.starts_with("health") => {
                            seen.is_err()
                        }
                        _ if is_harmless => seen.is_ok(),
                        _ if !is_known => seen.is_err(),
                        // As in Vault, a write may leave the version of a key blank.
                        "" if selects && writes || field.is_some_and(|field| field.takes_blank) => continue,
                        "" => seen.is_err(),
                        _ => seen == Ok(Some(json!(text))),
                    };
                    if !is_right {
                        let pattern = place.pattern();
                        faults
                            .push(format!("{name}={text} (query: {is_in_query}) at {operation:?} {pattern}: {seen:?}"));
                    }
                }
            }
        }
    }
    assert_none(&faults);
}

/// No operation gets past the checks of its row.
#[tokio::test(flavor = "multi_thread")]
async fn the_server_refuses_a_misplaced_blank_dry_run_at_each_operation() {
    let (server, mut faults) = (Server::start().await, Vec::new());
    for place in &list_mounted_endpoints() {
        for operation in place.row.verbs.iter().map(|verb| verb.operation) {
            let sent = request(&server, place, operation, ("dry_run", Some(json!(""))), operation.writes());
            let outcome = send(&server, sent).await;
            if !matches!(&outcome, Err(Error::Invalid(texts)) if texts[0].contains("dry_run")) {
                faults.push(format!("{operation:?} {}: {:?}", place.pattern(), outcome.err()));
            }
        }
    }
    assert_none(&faults);
}
