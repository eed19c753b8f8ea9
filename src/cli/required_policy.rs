//! `-output-policy`: the rules that the requests of a command need.

use serde_json::Value;

use crate::client::ApiRequest;
use holdfast_backend::logical::endpoint::EndpointInfo;
use holdfast_backend::logical::route::AccessRule;
use holdfast_backend::logical::{Operation, pattern};
use holdfast_backend::policy::root_paths;

/// Returns one rule for each path.
pub fn format(requests: &[ApiRequest]) -> String {
    let rule = |requests: &[ApiRequest]| {
        let mut names: Vec<&str> = requests.iter().flat_map(|request| classify(request).1).copied().collect();
        names.extend(requests.iter().any(needs_sudo).then_some("sudo"));
        format!("path {:?} {{\n  capabilities = {names:?}\n}}", requests[0].path)
    };
    requests.chunk_by(|a, b| a.path == b.path).map(rule).collect::<Vec<_>>().join("\n")
}

/// Returns the operation of a request, and the capabilities for it.
fn classify(request: &ApiRequest) -> (Operation, &'static [&'static str]) {
    let asks_for = |operation: &str| request.query.iter().any(|(key, value)| key == operation && value == "true");
    match request.method.as_str() {
        "GET" if asks_for("list") => (Operation::List, &["list"]),
        "GET" if asks_for("scan") => (Operation::Scan, &["scan"]),
        "GET" | "HEAD" => (Operation::Read, &["read"]),
        "DELETE" => (Operation::Delete, &["delete"]),
        "PATCH" => (Operation::Patch, &["patch"]),
        "LIST" => (Operation::List, &["list"]),
        "RECOVER" => (Operation::Update, &["recover"]),
        _ => (Operation::Update, &["create", "update"]),
    }
}

fn needs_sudo(request: &ApiRequest) -> bool {
    let (path, operation) = (request.path.as_str(), classify(request).0);
    let is_marked = |rows: &[EndpointInfo], rest: &str| {
        let has_mark =
            |row: &&EndpointInfo| row.find_operation(operation).is_some_and(|verb| verb.access == AccessRule::Sudo);
        rows.iter().filter(has_mark).any(|row| pattern::match_params(row.path, operation.lists(), rest).is_some())
    };
    let mut built_in = crate::features::builtin_rows().by_mount().into_iter();
    let is_protected = match built_in.find_map(|(mount, rows)| Some((path.strip_prefix(mount)?, rows))) {
        Some((rest, rows)) => is_marked(&rows, rest),
        // The command asks no server, so any part of the path may be the mount of any engine.
        None => crate::catalog::BUILT_IN.names(false).into_iter().any(|kind| {
            let rows = crate::catalog::find_backend(kind, false, &Default::default()).map(|engine| engine.rows());
            path.match_indices('/').any(|(at, _)| is_marked(rows.as_deref().unwrap_or_default(), &path[at + 1..]))
        }),
    };
    let recovers_mount = request.method == "RECOVER" && path.starts_with("sys/mounts/");
    is_protected || root_paths::sudo_required(path) || recovers_mount || is_privileged_token_request(request)
}

/// For these requests, the token store itself asks for `sudo`.
fn is_privileged_token_request(request: &ApiRequest) -> bool {
    let is_set = |field: &str| match request.body.as_ref().map(|body| &body[field]) {
        Some(Value::Bool(flag)) => *flag,
        Some(Value::String(text)) => !matches!(text.as_str(), "" | "0" | "0s" | "false"),
        Some(Value::Number(number)) => number.as_u64() != Some(0),
        _ => false,
    };
    match request.path.as_str() {
        "auth/token/create" => ["no_parent", "period", "id"].into_iter().any(is_set),
        "auth/token/create-orphan" => ["period", "id"].into_iter().any(is_set),
        path => path == "auth/token/revoke-orphan",
    }
}
