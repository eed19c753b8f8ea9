//! No row of a child namespace shows or changes anything of the root or a sibling.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_backend::logical::Operation::{Delete, List, Patch, Read, Scan, Update};
use holdfast_backend::logical::{Error, Response, probe};
use holdfast_base::records::namespace::{NamespaceId, is_registry_key, split_namespace};
use holdfast_base::records::schema::{self, Kind};
use holdfast_core::api::sys::RowScope;
use serde_json::{Value, json};

use super::rights::{ALL, guarded};
use super::{CHILD, NAME, Scope, Server, assert_none, list_mounted_endpoints, lists};
use crate::support::wait_until;

/// The name of the sibling, and of objects that only the root and the sibling have.
const NEIGHBOUR: &str = "neighbour";

type Records = BTreeMap<Vec<u8>, Vec<u8>>;

#[tokio::test(flavor = "multi_thread")]
async fn no_row_shows_or_changes_a_neighbour() {
    let (mut server, places) = (Server::start().await, Scope::Child.endpoints());
    let mut foreign = fill_neighbour(&server).await;
    server.enter_new_namespace(NEIGHBOUR).await;
    foreign.extend(fill_neighbour(&server).await);
    wait_for_alias_index(&server).await;
    let before = stored_records(&server).await;

    server.enter_new_namespace(CHILD).await;
    let (token, mut faults, mut served) = (server.token(&[("*", ALL)]).await, Vec::new(), 0);
    for place in places.iter().filter(|place| place.is_object()) {
        // A few rows answer for any name.
        let (shared, unused) = (server.path(place, NAME), server.path(place, "unused"));
        if server.read(&shared).await.is_some() && server.read(&unused).await.is_none() {
            faults.push(format!("{shared} finds the object of a neighbour"));
        }
    }
    server.create_objects(&places, NAME).await;
    let is_called = |row: &str| !lists(&server.samples["not_called"], row) && row != "sys/namespaces/api-lock/lock";
    for operation in [Read, List, Scan, Update, Patch, Delete] {
        for place in places.iter().filter(|place| place.has(operation) && is_called(&place.pattern())) {
            let outcome = server.send(operation, &server.path(place, NAME), &token, server.body(place)).await;
            served += usize::from(outcome.is_ok());
            let text = whole_answer(outcome).await;
            let shown = foreign.iter().filter(|value| text.contains(value.as_str()));
            faults.extend(shown.map(|value| format!("{operation:?} {} shows {value}", place.pattern())));
        }
        server.send(Read, "sys/mounts", &token, json!({})).await.expect("the token still works");
    }
    faults.extend(foreign_changes(&before, &stored_records(&server).await));
    assert_none(&faults);
    assert!(served >= 250, "only {served} requests were served");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_row_serves_a_token_from_below_or_beside() {
    let (mut server, places) = (Server::start_for(Scope::Child).await, list_mounted_endpoints());
    let (token, mut faults) = (server.token(&[("*", ALL)]).await, Vec::new());
    assert!(probe::function_name(server.send(Read, "sys/mounts", &token, json!({}))).await.is_some());
    server.enter_new_namespace(NEIGHBOUR).await;
    let acts_at_home = |row: &str| {
        row.starts_with("auth/token/") && row.ends_with("-self")
            || row.starts_with("sys/wrapping/") && row != "sys/wrapping/wrap"
    };
    for namespace in ["", NEIGHBOUR] {
        server.namespace = namespace;
        for place in places.iter().filter(|place| !acts_at_home(&place.pattern())) {
            for operation in guarded(place) {
                let path = server.path(place, NAME);
                if probe::function_name(server.send(operation, &path, &token, json!({}))).await.is_some() {
                    faults.push(format!("{operation:?} {path} is served in {namespace:?}"));
                }
            }
        }
    }
    assert_none(&faults);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_child_refuses_each_row_of_the_cluster() {
    let (server, mut faults, mut closed) =
        (Server::start_for(Scope::Child).await, Vec::new(), list_mounted_endpoints());
    closed.retain(|place| matches!(place.scope(), RowScope::Root | RowScope::Administrative));
    for place in &closed {
        for operation in place.row.verbs.iter().map(|verb| verb.operation) {
            let outcome = server.send(operation, &server.path(place, NAME), &server.root, json!({})).await;
            let error = outcome.err().map(|error| error.to_string()).unwrap_or_default();
            if !error.contains("only available in root namespace") && !error.contains("unavailable in namespaces") {
                faults.push(format!("{operation:?} {}: {error:?}", place.pattern()));
            }
        }
    }
    assert_none(&faults);
    assert!(closed.len() >= 50, "only {} rows are closed", closed.len());
}

/// Creates objects of all rows, a token and a lease. Returns names and ids that only this namespace knows.
async fn fill_neighbour(server: &Server) -> BTreeSet<String> {
    let mut places = Scope::Child.endpoints();
    // The rows of AWS leave work to a job, whose writes would look like those of the child.
    places.retain(|place| place.mount != "aws/" && !place.pattern().starts_with("sys/mounts/"));
    for place in server.create_objects(&places, NAME).await {
        // Some samples have a value that only one object can have.
        let _ = server.write(&server.path(place, NEIGHBOUR), server.body(place)).await;
    }
    server.written("auth/token/create", json!({ "display_name": NEIGHBOUR, "policies": [NEIGHBOUR] })).await;
    // The child lists and revokes the leases below this name.
    server.written(&format!("sys/mounts/{NAME}"), json!({ "type": "ssh" })).await;
    let role = json!({ "key_type": "otp", "default_user": "a", "cidr_list": "10.0.0.0/8" });
    server.written(&format!("{NAME}/roles/{NEIGHBOUR}"), role).await;
    server.written(&format!("{NAME}/creds/{NEIGHBOUR}"), json!({ "ip": "10.0.0.1" })).await;

    let mut ids = vec![json!(NEIGHBOUR)];
    for list in ["auth/token/accessors", "identity/entity/id", "identity/group/id", "pki/issuers"] {
        let data = server.send(List, list, &server.root, json!({})).await.expect("a list").data.expect("data");
        ids.extend(data["keys"].as_array().expect("keys").iter().cloned());
    }
    for table in ["sys/mounts", "sys/auth"] {
        let mounts = server.read(table).await.expect("the mounts");
        ids.extend(mounts.as_object().expect("mounts").values().map(|mount| mount["accessor"].clone()));
    }
    ids.iter().filter_map(Value::as_str).map(String::from).collect()
}

/// The first entity of the root starts a job, whose writes would look like those of the child.
async fn wait_for_alias_index(server: &Server) {
    let (node, state) = (&server.node.core().node, server.node.raft().state());
    let (unsealed, cursor) =
        (node.require_unsealed().await.expect("keys"), schema::key(Kind::EntityAlias, b"!twin-cursor"));
    let is_finished = async || {
        let stored = state.get(&cursor).await.expect("the state");
        stored.is_some_and(|stored| unsealed.keyring.open(&cursor, &stored.value).expect("the cursor").is_empty())
    };
    wait_until("the root's aliases are indexed", is_finished).await;
}

async fn whole_answer(outcome: Result<Response, Error>) -> String {
    let mut response = match outcome {
        Ok(response) => response,
        Err(error) => return error.to_string(),
    };
    let mut bytes = json!([response.data, response.warnings]).to_string().into_bytes();
    if let Some(raw) = &response.raw {
        bytes.extend_from_slice(&raw.body);
    }
    if let Some(rest) = &mut response.rest {
        while let Some(part) = rest.recv().await {
            bytes.extend_from_slice(&part);
        }
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Returns the records without those that the node keeps about itself and its jobs.
async fn stored_records(server: &Server) -> Records {
    let records = server.node.raft().state().scan(&[schema::SEALED_FROM], &[0xff; 8], usize::MAX).await;
    let records = records.expect("the state").into_iter().map(|(key, stored)| (key.to_vec(), stored.value.to_vec()));
    let uses = schema::key(Kind::Setting, schema::LAST_USES.as_bytes());
    records
        .filter(|(key, _)| !schema::is_site_local(key) && key[0] != Kind::Pending as u8 && !key.starts_with(&uses))
        .collect()
}

/// Describes the older records that have changed, and the new ones that lie in an older namespace.
fn foreign_changes(before: &Records, after: &Records) -> Vec<String> {
    let older: BTreeSet<NamespaceId> = before.keys().map(|key| split_namespace(key).0).collect();
    let is_foreign = |key: &[u8]| match split_namespace(key).0 {
        namespace if namespace.is_root() => !is_shared_with_children(key),
        namespace => older.contains(&namespace),
    };
    let changed = before.keys().filter(|key| after.get(*key) != before.get(*key));
    let added = after.keys().filter(|key| !before.contains_key(*key) && is_foreign(key));
    changed.chain(added).map(|key| format!("the child has written {}", key.escape_ascii())).collect()
}

/// Returns whether a key lies in a range that has records of all namespaces.
fn is_shared_with_children(key: &[u8]) -> bool {
    use Kind::*;
    let kinds =
        [Token, Accessor, TokenChild, TokenExpiry, TokenPath, PolicyExpiry, Intent, LeaseDue, LeaseRetry, LeaseOfToken];
    let is_cubbyhole = key[0] == Data as u8 && key.get(21..85).is_some_and(|hash| hex::decode(hash).is_ok());
    kinds.iter().any(|kind| *kind as u8 == key[0])
        || is_cubbyhole
        || is_registry_key(key)
        || key.starts_with(&schema::key(Setting, b"revoke-prefix/~"))
}
