//! An update keeps the values that it does not name. `defaults.rs` checks the flags.

use holdfast_backend::logical::Operation;
use holdfast_backend::logical::route::{Field, FieldKind, Prominence};
use serde_json::Value;

use super::defaults::is_stored;
use super::{NAME, Server, assert_none, list_mounted_endpoints, usual};

/// Even a write that replaces the configuration of an auth method keeps these, because their loss would admit more callers.
pub(super) fn restricts(field: &Field) -> bool {
    field.name.starts_with("bound_")
        || ["jwt_supported_algs", "pem_keys", "disable_iss_validation"].contains(&field.name)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_update_keeps_each_value_that_it_does_not_name() {
    let (server, places) = (Server::start().await, list_mounted_endpoints());
    server.create_objects(&places, NAME).await;
    let (mut faults, mut compared) = (Vec::new(), 0);
    for place in places.iter().filter(|place| is_stored(&server, place)) {
        let (path, samples) = (server.path(place, NAME), server.body(place));
        let replaces = place.row.find_operation(Operation::Update).is_some_and(|verb| verb.replaces);
        let is_tried = |field: &&Field| {
            field.kind != FieldKind::Flag
                && field.prominence != Prominence::Deprecated
                && samples.get(field.name).is_none()
                && (!replaces || place.mount.starts_with("auth/") && restricts(field))
        };
        for field in place.fields().filter(is_tried) {
            let write_and_read = async |body: &Value| {
                server.write(&path, body.clone()).await.ok()?;
                server.read(&path).await?.get(field.name).cloned()
            };
            let before = write_and_read(&samples).await;
            let mut changed = samples.clone();
            changed[field.name] = if field.name == "pem_keys" { server.certificate.clone() } else { usual(field) };
            let Some(set) = write_and_read(&changed).await.filter(|set| Some(set) != before.as_ref()) else { continue };
            compared += 1;
            if let Some(found) = write_and_read(&samples).await.filter(|found| *found != set) {
                faults.push(format!("{} of {} is {found}, not {set}", field.name, place.pattern()));
            }
        }
    }
    assert_none(&faults);
    assert!(compared >= 150, "only {compared} fields were compared");
}
