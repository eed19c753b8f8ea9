//! Compares the rows with the OpenAPI document of the real Vault.

use holdfast_backend::logical::Operation;
use serde_json::Value;

use super::{MountedEndpoint, assert_none, enabling, fixture, list_mounted_endpoints, lists, mounts};
use crate::compat::differential::pair::Pair;

/// Returns the document of a Vault with all our types of mounts that it has; `None` if Vault is not installed.
pub(super) fn document(name: &str) -> Option<Value> {
    let pair = Pair::with_vault(name);
    let (vault, root) = (pair.vault.as_ref()?, [("X-Vault-Token", "root")]);
    let listed = crate::support::backends::read_merged("tests/comparison/mounts.toml");
    for (mount, body) in mounts() {
        let status = vault.ask("POST", &format!("/v1/{}", enabling(&mount)), &root, &body.to_string()).status;
        let is_lacking = listed[mount.trim_end_matches('/')]["in_vault"] == false;
        assert_eq!(status, if is_lacking { 400 } else { 204 }, "{mount}: see in_vault in mounts.toml");
    }
    Some(vault.ask("GET", "/v1/sys/internal/specs/openapi", &root, "").ok())
}

/// Returns each path to which both servers take writes, with Vault's description and our row.
fn shared<'a>(document: &'a Value, places: &'a [MountedEndpoint]) -> Vec<(&'a str, &'a Value, &'a MountedEndpoint)> {
    let mut shared = Vec::new();
    for (path, described) in document["paths"].as_object().expect("paths") {
        let (path, example) = (&path[1..], path[1..].replace(['{', '}'], ""));
        let fits = |place: &&MountedEndpoint| {
            example.strip_prefix(&place.mount).is_some_and(|rest| place.row.matches_path(rest))
        };
        let place =
            places.iter().find(fits).filter(|place| place.has(Operation::Update) && !described["post"].is_null());
        shared.extend(place.map(|place| (path, described, place)));
    }
    assert!(shared.len() > 200, "only {} paths are shared", shared.len());
    shared
}

/// A row honours or refuses the field, or an `ignored-fields.toml` says why ignoring it is harmless.
#[test]
fn no_field_of_vault_is_dropped_in_silence() {
    needs!("bao");
    let Some(document) = document("vault-fields") else { return };
    let (places, ignored, mut dropped) = (list_mounted_endpoints(), fixture("ignored-fields.toml"), Vec::new());
    let ignored = ignored["ignored"].as_array().expect("a list");
    let mut known = Vec::new();
    for (path, described, place) in shared(&document, &places) {
        for method in ["post", "patch"] {
            let schema = &described[method]["requestBody"]["content"]["application/json"]["schema"];
            let schema = schema["$ref"].as_str().and_then(|to| document.pointer(&to[1..])).unwrap_or(schema);
            for name in schema["properties"].as_object().into_iter().flat_map(|fields| fields.keys()) {
                known.push((path, name.as_str()));
                let is_declared = place.row.fields.iter().any(|field| [name.as_str(), "*"].contains(&field.name));
                if !is_declared && !ignored.iter().any(|entry| covers(entry, path) && lists(&entry["fields"], name)) {
                    dropped.push(format!("{path}: {name}"));
                }
            }
        }
    }
    for entry in ignored {
        assert!(entry["reason"].as_str().is_some_and(|reason| !reason.is_empty()), "{entry}");
        for field in entry["fields"].as_array().expect("fields") {
            if !known.iter().any(|(path, name)| covers(entry, path) && field == *name) {
                dropped.push(format!("Vault has no field {field} below {}", entry["below"]));
            }
        }
    }
    assert_none(&dropped);
}

fn covers(entry: &Value, path: &str) -> bool {
    entry["below"].as_array().expect("paths").iter().filter_map(Value::as_str).any(|begin| path.starts_with(begin))
}

#[test]
fn rows_know_create_where_vault_does() {
    needs!("bao");
    let Some(document) = document("vault-create") else { return };
    let (places, mut faults) = (list_mounted_endpoints(), Vec::new());
    for (path, described, place) in shared(&document, &places) {
        let at_vault = described["x-vault-createSupported"] == true;
        if place.row.find_operation(Operation::Update).is_some_and(|verb| verb.creates != at_vault) {
            faults.push(format!("{path}: Vault knows `create`: {at_vault}"));
        }
    }
    assert_none(&faults);
}
