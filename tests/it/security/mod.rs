//! One file for each class of past vulnerabilities in similar servers. `docs/security/past-vulnerabilities.md`
//! describes each class, how the design prevents it, and which other tests cover it.

pub mod alias_case;
mod deny_bypass;
mod dropped_restrictions;
mod ended_access;
mod expansion_budgets;
mod file_modes;
mod identity_changes;
mod ignored_input;
mod join_abuse;
mod lifted_restrictions;
mod marked_secrets;
mod policy_names;
mod request_forgery;
mod request_panics;
mod resource_exhaustion;
mod second_names;
mod secret_types;
mod stale_authorisation;
mod token_boundaries;
mod tokens_of_failures;
pub(crate) mod unseal_interference;

use serde_json::{Value, json};

use crate::support::{HttpResponse, Node, call};

/// Writes a policy and creates a token that has only this policy.
#[track_caller]
fn token_with(node: &Node, root: &str, policy: &str, rules: &str) -> String {
    node.http("PUT", &format!("sys/policies/acl/{policy}"), root, &json!({ "policy": rules })).ok();
    token(node, root, &json!({ "policies": [policy], "no_default_policy": true }))
}

#[track_caller]
fn token(node: &Node, parent: &str, wish: &Value) -> String {
    let made = node.http("POST", "auth/token/create", parent, wish).ok();
    made["auth"]["client_token"].as_str().expect("a token").to_string()
}

/// Sends a request with any bytes as its body.
fn send(node: &Node, method: &str, path: &str, token: &str, body: &[u8]) -> HttpResponse {
    let patch = [("Content-Type", "application/merge-patch+json"), ("X-Vault-Token", token)];
    let headers = if method == "PATCH" { &patch[..] } else { &patch[1..] };
    let headers = if token.is_empty() { &headers[..headers.len() - 1] } else { headers };
    call(node.api, method, path, headers, body).unwrap_or_default()
}

/// An operation of the OpenAPI document: its method, and its path with a name for each parameter.
#[derive(Debug)]
struct Endpoint {
    method: String,
    path: String,
    fields: Vec<String>,
}

/// Returns all operations of the OpenAPI document. Each parameter of a path is replaced by `parameter`.
#[track_caller]
fn endpoints(node: &Node, root: &str, parameter: &str) -> Vec<Endpoint> {
    let document = node.get("sys/internal/specs/openapi", root).ok();
    let mut all = Vec::new();
    for (pattern, item) in document["paths"].as_object().expect("paths") {
        let path: String = pattern
            .trim_start_matches('/')
            .split('/')
            .map(|part| if part.contains('{') { parameter } else { part })
            .collect::<Vec<_>>()
            .join("/");
        for (method, operation) in item.as_object().expect("an item") {
            if !["get", "post", "put", "delete", "patch"].contains(&method.as_str()) {
                continue;
            }
            let schema = operation["requestBody"]["content"].as_object().and_then(|content| content.values().next());
            let fields = schema.map(|media| properties(&document, &media["schema"])).unwrap_or_default();
            if method == "get" && is_list(operation) {
                all.push(Endpoint { method: "LIST".into(), path: path.clone(), fields: Vec::new() });
            }
            all.push(Endpoint { method: method.to_ascii_uppercase(), path: path.clone(), fields });
        }
    }
    assert!(all.len() > 100, "the document has {} operations", all.len());
    all
}

fn is_list(operation: &Value) -> bool {
    let parameters = operation["parameters"].as_array().cloned().unwrap_or_default();
    parameters.iter().any(|parameter| parameter["name"] == "list")
}

fn properties(document: &Value, schema: &Value) -> Vec<String> {
    let named = schema["$ref"].as_str().and_then(|name| document.pointer(name.trim_start_matches('#')));
    let properties = named.unwrap_or(schema)["properties"].as_object().cloned().unwrap_or_default();
    properties.into_iter().map(|(name, _)| name).collect()
}

/// Whether the operation would end the test: the node seals itself or leaves the cluster, or the caller loses its
/// token.
fn ends_the_run(endpoint: &Endpoint) -> bool {
    let never_ends = endpoint.path == "sys/monitor" || endpoint.path.starts_with("sys/events/subscribe/");
    never_ends
        || ["sys/seal", "sys/step-down", "auth/token/revoke-self", "sys/storage/raft/remove-peer"]
            .contains(&endpoint.path.as_str())
}
