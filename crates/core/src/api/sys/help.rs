//! `?help=1` on any path: help from the mount's table of endpoints.

use serde_json::{Value, json};

use crate::Core;
use crate::api::sys::describe;
use crate::api::sys::openapi;
use crate::api::sys::unsupported_path;
use crate::request::authorize::AuthorizedRequest;
use holdfast_backend::logical::endpoint::EndpointInfo;
use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_backend::logical::{Operation, Response, Result};
use holdfast_node::mounts::Mounts;
use holdfast_node::mounts::table::Mount;
use holdfast_node::unseal::response_without_envelope;

/// Returns help on a path, or on the whole mount if the request has only the mount's path.
pub(crate) fn help(core: &Core, authorized: &AuthorizedRequest) -> Result<Response> {
    let (mount, path) = (&authorized.mount, authorized.rest.as_str());
    let rows = describe::endpoint_rows(core, mount);
    if path.is_empty() {
        return Ok(build_response(
            format_mount_help(&core.mounts, mount, &rows),
            openapi::describe_endpoints(mount, &rows),
        ));
    }
    match rows.iter().find(|row| row.matches_path(path)) {
        Some(row) => Ok(build_response(
            format_endpoint_help(row, path),
            openapi::describe_endpoints(mount, std::slice::from_ref(row)),
        )),
        // For an unknown path, KV version 2 returns the help of the mount.
        None if mount.is_versioned_kv() => {
            Ok(build_response(format_mount_help(&core.mounts, mount, &rows), openapi::describe_endpoints(mount, &[])))
        }
        None => Err(unsupported_path()),
    }
}

fn build_response(help: String, openapi: Value) -> Response {
    response_without_envelope(json!({ "help": help.trim_end(), "see_also": null, "openapi": openapi }))
}

fn format_mount_help(mounts: &Mounts, mount: &Mount, rows: &[EndpointInfo]) -> String {
    let mut text = format!("## DESCRIPTION\n\n{}\n\n## PATHS\n\n{PATHS}\n", describe::mount_description(mounts, mount));
    for row in rows {
        text.push_str(&format!("\n    {}\n        {}\n", describe::pattern_to_regex(row.path), row.about));
    }
    text
}

fn format_endpoint_help(row: &EndpointInfo, path: &str) -> String {
    let expression = describe::pattern_to_regex(row.path);
    let mut text = format!("Request:        {path}\nMatching Route: {expression}\n\n{}\n", row.about);
    let mut fields: Vec<&Field> =
        row.fields.iter().filter(|field| field.name != "*" && field.unsupported.is_none()).collect();
    fields.sort_by_key(|field| field.name);
    if !fields.is_empty() {
        text.push_str("\n## PARAMETERS\n");
    }
    for field in fields {
        let required = if field.required { ", required" } else { "" };
        let kind = type_name(field.kind);
        text.push_str(&format!("\n    {} ({kind}{required})\n\n        {}\n", field.name, field.about));
        if !field.values.is_empty() {
            text.push_str(&format!("        Values: {}\n", field.values.join(", ")));
        }
    }
    text.push_str("\n## DESCRIPTION\n");
    for verb in &row.verbs {
        text.push_str(&format!("\n    {}\n        {}\n", http_method(verb.operation), verb.about));
    }
    text
}

fn type_name(kind: FieldKind) -> &'static str {
    match kind {
        FieldKind::Text | FieldKind::Moment => "string",
        FieldKind::Integer => "int",
        FieldKind::Flag => "bool",
        FieldKind::Duration => "duration",
        FieldKind::List => "slice",
        FieldKind::Map => "keypair",
        FieldKind::Any => "map",
    }
}

fn http_method(operation: Operation) -> &'static str {
    match operation {
        Operation::Read | Operation::Help => "GET",
        Operation::List => "LIST",
        Operation::Scan => "SCAN",
        Operation::Create | Operation::Update => "POST",
        Operation::Patch => "PATCH",
        Operation::Delete => "DELETE",
    }
}

const PATHS: &str = "The paths below the mount and their purposes. Request help on a path for its details.";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn help_shows_the_route() {
        let row = crate::api::sys::tests::endpoint_rows().find(|row| row.path == "capabilities-self");
        let text = format_endpoint_help(&row.expect("a row"), "x");
        assert!(text.starts_with("Request:        x\nMatching Route: ^"), "{text}");
        assert!(text.contains("## DESCRIPTION"), "{text}");
    }
}
