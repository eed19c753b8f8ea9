//! Policies decide on the object that an endpoint uses, however its path is spelled.

use std::collections::BTreeSet;

use holdfast_backend::logical::route::AccessRule;
use holdfast_backend::logical::{Error, Operation, Response};
use serde_json::json;

use super::{MountedEndpoint, NAME, Scope, Server, assert_none, list_mounted_endpoints, lists};

pub(super) const ALL: &str = "create read update patch delete list scan sudo";

/// Returns the operations of a row that need a policy.
pub(super) fn guarded(place: &MountedEndpoint) -> impl Iterator<Item = Operation> {
    let verbs = place.row.verbs.iter().filter(|verb| matches!(verb.access, AccessRule::Policy | AccessRule::Sudo));
    verbs.map(|verb| verb.operation)
}

pub(super) fn is_denied(outcome: &Result<Response, Error>) -> bool {
    matches!(outcome, Err(Error::Denied(_)))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slash_avoids_no_deny() {
    for scope in Scope::ALL {
        check_slashes(scope).await;
    }
}

async fn check_slashes(scope: Scope) {
    let (server, places) = (Server::start_for(scope).await, scope.endpoints());
    server.create_objects(&places, NAME).await;
    let mut faults = Vec::new();
    for name in [NAME, "+"] {
        let denied: Vec<String> = places.iter().map(|place| server.path(place, name)).collect();
        let rules: Vec<_> = denied.iter().map(|path| (path.as_str(), "deny")).chain([("*", ALL)]).collect();
        let token = server.token(&rules).await;
        for place in &places {
            // In such a row, a path with a slash is another key, which cannot exist.
            let is_other_key = |operation: Operation| operation == Operation::Delete && place.row.path == "{path...}";
            for operation in guarded(place).filter(|operation| !is_other_key(*operation)) {
                let path = server.path(place, NAME);
                if !is_denied(&server.send(operation, &path, &token, server.body(place)).await) {
                    faults.push(format!("{operation:?} {path} is not denied by a rule with {name}"));
                }
                if server.send(operation, &format!("{path}/"), &token, server.body(place)).await.is_ok() {
                    faults.push(format!("{operation:?} {path}/ avoids a deny with {name}"));
                }
            }
        }
    }
    assert_none(&faults);
}

/// The endpoint shows whether it ignores case: it then finds its object by a name in capitals.
#[tokio::test(flavor = "multi_thread")]
async fn rules_ignore_case_where_the_endpoint_does() {
    for scope in Scope::ALL {
        check_case(scope).await;
    }
}

async fn check_case(scope: Scope) {
    let (server, places) = (Server::start_for(scope).await, scope.endpoints());
    let (capitals, mut faults, mut caseless) = (NAME.to_uppercase(), Vec::new(), 0);
    for object in server.create_objects(&places, NAME).await {
        let (small, large) = (server.path(object, NAME), server.path(object, &capitals));
        if small == large {
            continue;
        }
        let ignores_case = server.read(&large).await.is_some();
        caseless += usize::from(ignores_case);
        let token = server.token(&[(small.as_str(), ALL)]).await;
        let is_allowed = !is_denied(&server.send(Operation::Read, &large, &token, json!({})).await);
        let reported = server.written("sys/capabilities", json!({ "token": token, "paths": [&large] })).await;
        if is_allowed != ignores_case || lists(&reported["capabilities"], "read") != ignores_case {
            faults.push(format!("a rule for {small} and the endpoint disagree about {large}"));
        }
        for place in
            places.iter().filter(|place| ignores_case && (std::ptr::eq(*place, object) || place.is_below(object)))
        {
            for (ruled, asked, capability) in
                [(NAME, &*capitals, "deny"), (&*capitals, NAME, "deny"), (NAME, &*capitals, "sudo")]
            {
                let (ruled, asked) = (server.path(place, ruled), server.path(place, asked));
                let token = server.token(&[("*", ALL), (ruled.as_str(), capability)]).await;
                for operation in guarded(place) {
                    if !is_denied(&server.send(operation, &asked, &token, server.body(place)).await) {
                        faults.push(format!("{operation:?} {asked} avoids the rule {capability:?} for {ruled}"));
                    }
                }
            }
        }
    }
    assert_none(&faults);
    assert!(caseless >= 10, "only {caseless} endpoints ignore case");
}

#[tokio::test(flavor = "multi_thread")]
async fn rules_keep_case_if_an_ldap_mount_does() {
    let server = Server::start().await;
    server.written("auth/ldap/config", json!({ "case_sensitive_names": true })).await;
    let token = server.token(&[("auth/ldap/groups/dev", "update")]).await;
    assert!(server.send(Operation::Update, "auth/ldap/groups/dev", &token, json!({})).await.is_ok());
    assert!(is_denied(&server.send(Operation::Update, "auth/ldap/groups/Dev", &token, json!({})).await));
}

/// `vault::rows_know_create_where_vault_does` checks which rows say so.
#[tokio::test(flavor = "multi_thread")]
async fn a_first_write_needs_create_where_the_row_says_so() {
    for scope in Scope::ALL {
        check_first_writes(scope).await;
    }
}

async fn check_first_writes(scope: Scope) {
    let (server, places) = (Server::start_for(scope).await, scope.endpoints());
    let creates =
        |place: &MountedEndpoint| place.row.find_operation(Operation::Update).is_some_and(|verb| verb.creates);
    let (creator, updater) = (server.token(&[("*", "create sudo")]).await, server.token(&[("*", "update sudo")]).await);
    let mut faults = Vec::new();
    for (number, place) in places.iter().enumerate().filter(|(_, place)| place.is_object() || creates(place)) {
        if lists(&server.samples["without_object"], &place.pattern()) {
            continue;
        }
        // The samples of later rows refer to objects with the usual name.
        let is_taken = server.read(&server.path(place, NAME)).await.is_some() || !place.is_object();
        let path = server.path(place, &if is_taken { format!("new-{number}") } else { NAME.to_string() });
        let (refused, allowed) = if creates(place) { (&updater, &creator) } else { (&creator, &updater) };
        let write = async |token: &str| server.send(Operation::Update, &path, token, server.body(place)).await;
        if !is_denied(&write(refused).await) {
            faults.push(format!("the first write to {path} is allowed with the wrong capability"));
        }
        if let Err(error) = write(allowed).await {
            faults.push(format!("the first write to {path} fails: {error}"));
        }
        // Each token has its own cubbyhole.
        if place.mount != "cubbyhole/" && (!is_denied(&write(&creator).await) || is_denied(&write(&updater).await)) {
            faults.push(format!("the second write to {path} is no update"));
        }
    }
    assert_none(&faults);
}

#[tokio::test(flavor = "multi_thread")]
async fn who_finds_the_roles_of_each_auth_method() {
    let (server, places) = (Server::start().await, list_mounted_endpoints());
    server.written("sys/policies/acl/reader", json!({ "policy": r#"path "a" { capabilities = ["read"] }"# })).await;
    let (mut expected, mut mounts) = (BTreeSet::from(["reader".to_string()]), BTreeSet::new());
    for place in places.iter().filter(|place| place.mount.starts_with("auth/") && place.is_object()) {
        // The teams and users of `github` have their policies in `value`.
        let names = ["token_policies", "policies", "value"];
        if let Some(field) = place.fields().find(|field| names.contains(&field.name)) {
            let (path, mut body) = (server.path(place, NAME), server.body(place));
            body[field.name] = json!("other, reader");
            server.written(&path, body).await;
            expected.insert(path);
            mounts.insert(&place.mount);
        }
    }
    assert_eq!(mounts.len(), holdfast::catalog::BUILT_IN.names(true).len(), "{mounts:?}");
    let answer = server.written("sys/policies/who", json!({ "path": "a" })).await;
    let holders = answer["holders"].as_array().expect("a list").iter();
    assert_eq!(
        holders.filter_map(|holder| holder["name"].as_str()).map(String::from).collect::<BTreeSet<_>>(),
        expected
    );
}
