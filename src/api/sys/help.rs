//! `?help=1` on any path: help from the mount's table of endpoints.

use serde_json::{Value, json};

use crate::api::sys::describe;
use crate::api::sys::openapi;
use crate::api::sys::unsupported_path;
use crate::logical::endpoint::Row;
use crate::logical::route::{Field, Kind};
use crate::logical::{Operation, Response, Result};
use crate::mounts::Mounts;
use crate::mounts::table::Mount;
use crate::node::seal::bare;
use crate::request::authorize::Authorized;

/// Returns help on a path, or on the whole mount if the request has only the mount's path.
pub(crate) fn help(mounts: &Mounts, authorized: &Authorized) -> Result<Response> {
    let (mount, path) = (&authorized.mount, authorized.rest.as_str());
    let rows = describe::rows_of(mounts, mount);
    if path.is_empty() {
        return Ok(answer(of_mount(mounts, mount, &rows), openapi::of_rows(mount, &rows)));
    }
    match rows.iter().find(|row| row.fits(path)) {
        Some(row) => Ok(answer(of_row(row, path), openapi::of_rows(mount, std::slice::from_ref(row)))),
        // For an unknown path, KV version 2 returns the help of the mount.
        None if mount.is_versioned_kv() => Ok(answer(of_mount(mounts, mount, &rows), openapi::of_rows(mount, &[]))),
        None => Err(unsupported_path()),
    }
}

fn answer(help: String, openapi: Value) -> Response {
    bare(json!({ "help": help.trim_end(), "see_also": null, "openapi": openapi }))
}

fn of_mount(mounts: &Mounts, mount: &Mount, rows: &[Row]) -> String {
    let mut text = format!("## DESCRIPTION\n\n{}\n\n## PATHS\n\n{PATHS}\n", describe::about(mounts, mount));
    for row in rows {
        text.push_str(&format!("\n    {}\n        {}\n", describe::expression(row.path), row.about));
    }
    text
}

fn of_row(row: &Row, path: &str) -> String {
    let expression = describe::expression(row.path);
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
        text.push_str(&format!("\n    {}\n        {}\n", method(verb.operation), verb.about));
    }
    text
}

fn type_name(kind: Kind) -> &'static str {
    match kind {
        Kind::Text | Kind::Moment => "string",
        Kind::Integer => "int",
        Kind::Flag => "bool",
        Kind::Duration => "duration",
        Kind::List => "slice",
        Kind::Map => "keypair",
        Kind::Any => "map",
    }
}

fn method(operation: Operation) -> &'static str {
    match operation {
        Operation::Read | Operation::Help => "GET",
        Operation::List => "LIST",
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
        let row = crate::api::sys::rows().find(|row| row.path == "capabilities-self");
        let text = of_row(&row.expect("a row"), "x");
        assert!(text.starts_with("Request:        x\nMatching Route: ^"), "{text}");
        assert!(text.contains("## DESCRIPTION"), "{text}");
    }
}
