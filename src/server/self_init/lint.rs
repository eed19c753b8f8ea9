//! Finds unknown fields and policies in the requests of the `initialize` stanzas. The endpoints accept both, and the
//! resulting login may lack its rights or a restriction. A part that cannot be evaluated is not checked.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};

use super::requests::to_headers;
use super::values::{Evaluator, to_flag, to_map, to_text, to_text_list};
use crate::catalog;
use holdfast_backend::Backend;
use holdfast_backend::logical::namespace::HEADER;
use holdfast_backend::logical::no_effect;
use holdfast_backend::logical::route::Field;
use holdfast_backend::policy::{name, path};
use holdfast_base::runtime::Runtime;
use holdfast_config::initialize::{Expression, InitRequest};

/// Returns the warnings that can be found without carrying out a request.
pub(in crate::server) async fn lint_plan(
    runtime: &Runtime,
    environment: &BTreeMap<String, String>,
    requests: &[InitRequest],
) -> Vec<String> {
    lint_requests(&Evaluator { runtime, environment, history: BTreeMap::new() }, requests).await
}

/// Returns a warning for each field that its endpoint does not know or honour, and each policy that no request creates.
pub(super) async fn lint_requests(values: &Evaluator<'_>, requests: &[InitRequest]) -> Vec<String> {
    let builtin = crate::features::builtin_rows().by_mount();
    let mut mounts: Vec<(String, &'static dyn Backend)> = Vec::new();
    let mut namespaces: BTreeSet<String> = BTreeSet::new();
    // Each policy has the path of its namespace.
    let mut policies: BTreeSet<(String, String)> = BTreeSet::new();
    let (mut warnings, mut references) = (Vec::new(), Vec::new());
    for request in requests {
        let Some((whole, data)) = evaluate_write(values, request).await else { continue };
        let deepest = namespaces.iter().rfind(|known| whole.starts_with(known.as_str()));
        let (namespace, path) = whole.split_at(deepest.map_or(0, String::len));
        let child = path.strip_prefix("sys/namespaces/");
        namespaces.extend(child.map(|child| path::with_trailing_slash(format!("{namespace}{child}"))));
        mounts.extend(created_mount(path, &data).map(|(mount, backend)| (format!("{namespace}{mount}"), backend)));
        let policy = path.strip_prefix("sys/policies/acl/").or(path.strip_prefix("sys/policy/"));
        policies.extend(policy.map(|policy| (namespace.to_string(), name::normalize(policy))));
        let of_builtin = builtin.iter().find_map(|(mount, rows)| {
            let rest = path.strip_prefix(mount)?;
            Some(rows.iter().find(|row| row.matches_path(rest))?.fields)
        });
        let of_backend =
            mounts.iter().rev().find_map(|(mount, backend)| Some(backend.find(whole.strip_prefix(mount)?)?.fields));
        let Some(fields) = of_builtin.or(of_backend) else { continue };
        for (key, value) in data {
            match fields.iter().find(|field| field.name == key) {
                Some(field) if names_policies(field) => {
                    let list = to_text_list(value).unwrap_or_default().join(",");
                    let named = name::normalize_list(list.split(',')).into_iter();
                    references.extend(named.map(|it| (&request.name, (namespace.to_string(), it))));
                }
                None if fields.iter().all(|field| field.name != "*") => {
                    warnings.push(format!("{}: the endpoint ignores the unknown field {key:?}", request.name));
                }
                Some(field) => {
                    let warning = no_effect::warning(field, &value);
                    warnings.extend(warning.map(|warning| format!("{}: {warning}", request.name)));
                }
                None => {}
            }
        }
    }
    // A later request may create the policy.
    let built_in = ["", name::ROOT, name::DEFAULT, name::RESPONSE_WRAPPING];
    references.retain(|(_, policy)| !built_in.contains(&policy.1.as_str()) && !policies.contains(policy));
    warnings
        .extend(references.iter().map(|(by, (_, policy))| format!("{by}: no request creates the policy {policy:?}")));
    warnings
}

fn names_policies(field: &Field) -> bool {
    field.names_from == Some("/sys/policies/acl") || field.name == "policies"
}

/// Returns the path of a request with its namespace, and its data; `None` if it is left out or no write.
async fn evaluate_write(values: &Evaluator<'_>, request: &InitRequest) -> Option<(String, Map<String, Value>)> {
    for condition in &request.conditions {
        if values.evaluate(condition).await.and_then(to_flag) == Ok(false) {
            return None;
        }
    }
    let operation = values.evaluate(&request.operation).await.and_then(to_text).ok()?;
    if !["create", "update", "patch"].contains(&operation.as_str()) {
        return None;
    }
    let path = path::canonicalize(&values.evaluate(&request.path).await.and_then(to_text).ok()?).ok()?;
    let namespace = match &request.headers {
        Some(headers) => values.evaluate(headers).await.and_then(to_headers).ok()?.remove(HEADER).unwrap_or_default(),
        None => String::new(),
    };
    let mut data = Map::new();
    match &request.data {
        // A missing variable in one field must not hide the other fields.
        Some(Expression::Map(entries)) => {
            for (key, entry) in entries {
                data.insert(key.clone(), values.evaluate(entry).await.unwrap_or_default());
            }
        }
        Some(whole) => data = values.evaluate(whole).await.and_then(to_map).unwrap_or_default(),
        None => {}
    }
    Some((namespace + &path, data))
}

/// Returns the path and the backend of the mount that a write creates.
fn created_mount(path: &str, data: &Map<String, Value>) -> Option<(String, &'static dyn Backend)> {
    let is_auth = path.starts_with("sys/auth/");
    let mount = path.strip_prefix(if is_auth { "sys/" } else { "sys/mounts/" })?;
    let (kind, version) = match data.get("type")?.as_str()? {
        "kv-v2" => ("kv", Some("2".to_string())),
        kind => (kind, data.get("options").and_then(|options| to_text(options["version"].clone()).ok())),
    };
    let options = version.map(|version| ("version".to_string(), version)).into_iter().collect();
    Some((path::with_trailing_slash(mount.to_string()), catalog::find_backend(kind, is_auth, &options)?))
}
