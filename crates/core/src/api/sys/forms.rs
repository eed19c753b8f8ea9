//! The OpenAPI document of one mount, with the defaults and marks from which the console makes its pages.
//!
//! The document of all mounts has none of them. A generated client sends each `default` that its caller leaves out, and
//! would so reset the settings that an update keeps.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use crate::Core;
use crate::api::sys::{describe, openapi};
use holdfast_backend::catalog::Catalog;
use holdfast_backend::logical::endpoint::EndpointInfo;
use holdfast_backend::logical::route::{Field, FieldKind, OperationSpec, Prominence, TextForm};
use holdfast_backend::logical::{Operation, pattern};
use holdfast_node::mounts::table::Mount;

/// Returns the document. Its paths are relative to the mount.
pub(super) fn describe_mount(core: &Core, mount: &Mount) -> Value {
    let rows = describe::endpoint_rows(core, mount);
    let mut document = openapi::describe_endpoints(mount, &rows);
    document["info"]["description"] = describe::mount_description(&core.mounts, mount).into();
    document["servers"] = json!([{ "url": format!("/v1/{}", mount.path.trim_end_matches('/')) }]);
    if mount.kind == "system" {
        document["x-holdfast-mountTypes"] = mount_types(&core.mounts.catalog).into();
    }
    for (order, row) in rows.iter().enumerate() {
        let mut item = document["paths"][document_path(row.path)].take();
        mark_parameters(&mut item, row);
        for verb in &row.verbs {
            let Some(operation) = item.get_mut(http_method(verb.operation)) else { continue };
            mark_operation(operation, &rows, order, verb);
            mark_parameters(operation, row);
            mark_schemas(&mut document, operation, row, verb);
        }
        document["paths"][document_path(row.path)] = item;
    }
    document
}

/// Returns the secret engines and auth methods that an operator may enable.
fn mount_types(catalog: &Catalog) -> Vec<Value> {
    let engines = catalog.names(false).into_iter().map(|kind| (kind, "secret"));
    let methods = catalog.names(true).into_iter().map(|kind| (kind, "auth"));
    let describe = |(kind, class): (&str, &str)| {
        let mut options: BTreeMap<String, String> = BTreeMap::new();
        options.extend((kind == "kv").then(|| ("version".to_string(), "2".to_string())));
        let backend = catalog.find(kind, class == "auth", &options)?;
        let mut entry = json!({ "type": kind, "class": class, "description": backend.about() });
        set_if(&mut entry, "options", (!options.is_empty()).then_some(&options));
        let config = backend.describe().suggested_max_lease_ttl.map(|ttl| json!({ "max_lease_ttl": ttl }));
        set_if(&mut entry, "config", config);
        Some(entry)
    };
    engines.chain(methods).filter_map(describe).collect()
}

/// Adds the marks of an operation of `rows[order]`. A read and a list of one path share their operation.
fn mark_operation(operation: &mut Value, rows: &[EndpointInfo], order: usize, verb: &OperationSpec) {
    let row = &rows[order];
    let display = if verb.operation == Operation::List {
        // Without a row for its names, a list cannot be a page.
        let Some(item) = find_item_row(rows, row, verb) else { return };
        operation["x-holdfast-itemPath"] = document_path(item.path).into();
        set_if(operation, "x-holdfast-canCreate", takes_new_names(item).then_some(true));
        verb.daily.map(|title| json!({ "navigation": true, "name": title }))
    } else {
        verb.daily.map(|title| json!({ "action": title }))
    };
    set_if(operation, "x-holdfast-order", display.is_some().then_some(order));
    set_if(operation, "x-vault-displayAttrs", display);
    set_if(operation, "x-holdfast-confirm", verb.risk);
    set_if(operation, "x-holdfast-replaces", verb.replaces.then_some(true));
    let has_form = verb.operation.writes() || (verb.operation == Operation::Read && verb.daily.is_some());
    if has_form && body_fields(row).any(|field| field.prominence == Prominence::Main) {
        let main = body_fields(row).filter(|field| field.required || field.prominence == Prominence::Main);
        operation["x-holdfast-mainFields"] = main.map(|field| field.name).collect();
    }
}

/// Returns the row that serves the names of a list.
fn find_item_row<'a>(rows: &'a [EndpointInfo], list: &EndpointInfo, verb: &OperationSpec) -> Option<&'a EndpointInfo> {
    let is_next_parameter = |path: &str| {
        let rest = path.strip_prefix(list.path).and_then(|rest| rest.strip_prefix("/{"));
        rest.is_some_and(|rest| !rest.contains('/'))
    };
    rows.iter().find(|row| verb.item_path.map_or_else(|| is_next_parameter(row.path), |path| row.path == path))
}

/// Returns whether a write can create an object. A parameter whose names come from a list takes no new name.
fn takes_new_names(item: &EndpointInfo) -> bool {
    let parameter = pattern::param_names(item.path).last().and_then(|name| find_field(item.fields, name));
    item.find_operation(Operation::Update).is_some() && parameter.is_none_or(|field| field.names_from.is_none())
}

/// Marks the parameters of a path or of an operation.
fn mark_parameters(owner: &mut Value, row: &EndpointInfo) {
    for parameter in owner.get_mut("parameters").and_then(Value::as_array_mut).into_iter().flatten() {
        let Some(field) = parameter["name"].as_str().and_then(|name| find_field(row.fields, name)) else { continue };
        let schema = &mut parameter["schema"];
        let has_choices = field.kind == FieldKind::Text && !field.values.is_empty();
        set_if(schema, "enum", has_choices.then_some(field.values));
        mark_input(schema, field);
    }
}

/// Marks the fields of an operation's request and answer.
fn mark_schemas(document: &mut Value, operation: &Value, row: &EndpointInfo, verb: &OperationSpec) {
    if let Some(request) = find_schema(document, &operation["requestBody"]) {
        request["x-holdfast-fieldOrder"] = body_fields(row).map(|field| field.name).collect();
        mark_properties(request, row.fields, mark_input);
    }
    let answer = find_schema(document, &operation["responses"]["200"]);
    if let Some(data) = answer.and_then(|answer| answer.pointer_mut("/properties/data")) {
        mark_properties(data, verb.answer, mark_display);
    }
}

/// Returns the schema to which a request body or a response refers.
fn find_schema<'a>(document: &'a mut Value, body: &Value) -> Option<&'a mut Value> {
    let reference = body["content"].as_object()?.values().find_map(|media| media["schema"]["$ref"].as_str())?;
    document.pointer_mut(reference.strip_prefix('#')?)
}

fn mark_properties(object: &mut Value, fields: &[Field], mark: fn(&mut Value, &Field)) {
    for field in fields {
        if let Some(schema) = object.get_mut("properties").and_then(|properties| properties.get_mut(field.name)) {
            mark(schema, field);
        }
    }
}

fn mark_input(schema: &mut Value, field: &Field) {
    let example = |text: &str| if field.kind == FieldKind::List { json!([text]) } else { json!(text) };
    set_if(schema, "default", field.default_as_json());
    set_if(schema, "example", field.example.map(example));
    mark_display(schema, field);
}

fn mark_display(schema: &mut Value, field: &Field) {
    let edit_type = match field.text_form {
        TextForm::Line => None,
        TextForm::Multiline => Some("textarea"),
        TextForm::Base64 => Some("base64"),
    };
    let mut display = Map::new();
    display.extend(edit_type.map(|name| ("editType".to_string(), json!(name))));
    display.extend(field.secret.then(|| ("sensitive".to_string(), json!(true))));
    set_if(schema, "x-vault-displayAttrs", (!display.is_empty()).then_some(display));
    set_if(schema, "deprecated", (field.prominence == Prominence::Deprecated).then_some(true));
    set_if(schema, "x-holdfast-namesFrom", field.names_from);
}

/// Returns the named fields that the body of a write may have, in the order of the row.
fn body_fields(row: &EndpointInfo) -> impl Iterator<Item = &'static Field> {
    let path = row.path;
    let is_in_body = move |name: &str| name != "*" && pattern::param_names(path).all(|parameter| parameter != name);
    row.fields.iter().filter(move |field| field.unsupported.is_none() && is_in_body(field.name))
}

fn find_field(fields: &'static [Field], name: &str) -> Option<&'static Field> {
    fields.iter().find(|field| field.name == name)
}

fn set_if(object: &mut Value, key: &str, value: Option<impl serde::Serialize>) {
    if let Some(value) = value {
        object[key] = json!(value);
    }
}

fn document_path(path: &str) -> String {
    format!("/{}", path.replace("...}", "}"))
}

fn http_method(operation: Operation) -> &'static str {
    match operation {
        Operation::Create | Operation::Update => "post",
        Operation::Patch => "patch",
        Operation::Delete => "delete",
        _ => "get",
    }
}
