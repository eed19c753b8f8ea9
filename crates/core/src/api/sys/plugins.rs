//! `sys/plugins/catalog`: the engines and auth methods that can be mounted. The catalog is read-only, since all are
//! built in.

use serde_json::{Value, json};

use crate::Core;
use crate::api::endpoint::{Endpoint, EndpointContext, delete, list, read, serve, update};
use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_backend::logical::{Error, Response, Result};

const NAME: Field = Field::new("name", FieldKind::Text, "Name of the engine or auth method.");
const TYPE: Field =
    Field::new("type", FieldKind::Text, "Type of the plugin: `secret`, `auth` or `database`.").one_of(TYPES);
const KEYS: &[Field] = &[Field::new("keys", FieldKind::List, "Names of the engines or auth methods.")];

pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "plugins/catalog",
        about: "All engines and auth methods that can be mounted.",
        fields: &[],
        verbs: &[read("Returns all engines and auth methods by type.", serve!(list_all_plugins))
            .in_namespaces()
            .with_response_fields(&[
                Field::new("auth", FieldKind::List, "Auth methods."),
                Field::new("database", FieldKind::List, "Always empty: databases have no plugins of their own."),
                Field::new("secret", FieldKind::List, "Secret engines."),
                Field::new("detailed", FieldKind::Any, "Details of each engine and auth method."),
            ])],
    },
    Endpoint {
        path: "plugins/catalog/{type}",
        about: "Engines or auth methods of one type.",
        fields: &[TYPE],
        verbs: &[list("Lists the names of the engines or auth methods.", serve!(list_plugins_of_type))
            .in_namespaces()
            .with_response_fields(KEYS)],
    },
    Endpoint {
        path: "plugins/catalog/{type}/{name}",
        about: "One engine or auth method.",
        fields: &[
            TYPE,
            NAME,
            Field::new("version", FieldKind::Text, "Ignored: there is only one version.").or_blank(),
            Field::new("sha256", FieldKind::Text, "Not supported: external plugins cannot be added."),
            Field::new("command", FieldKind::Text, "Not supported: external plugins cannot be added."),
            Field::new("args", FieldKind::List, "Not supported: external plugins cannot be added."),
            Field::new("env", FieldKind::List, "Not supported: external plugins cannot be added."),
        ],
        verbs: &[
            read("Returns the engine or auth method.", serve!(read_plugin)).in_namespaces().with_response_fields(&[
                NAME,
                Field::new("builtin", FieldKind::Flag, "Always true."),
                Field::new("version", FieldKind::Text, "Version of the server."),
                Field::new("deprecation_status", FieldKind::Text, "Always `supported`."),
            ]),
            update("Returns an error: external plugins are not supported.", serve!(refuse_registration))
                .in_namespaces(),
            delete("Does nothing: there are no external plugins to remove.", serve!(delete_plugin)).in_namespaces(),
        ],
    },
    Endpoint {
        path: "plugins/reload/backend",
        about: "Reload of plugins, which has no effect: all engines are built in.",
        fields: &[
            Field::new("plugin", FieldKind::Text, "Name of the plugin."),
            Field::new("mounts", FieldKind::List, "Mounts of the plugin."),
            Field::new("scope", FieldKind::Text, "Scope of the reload: `global` or empty."),
        ],
        verbs: &[update("Does nothing: there are no plugins to load.", serve!(reload_plugins))
            .in_namespaces()
            .with_response_fields(&[Field::new("reload_id", FieldKind::Text, "Id of the request.")])],
    },
];

const TYPES: &[&str] = &["auth", "database", "secret"];

/// Returns the sorted names of one type.
fn plugin_names<'a>(core: &'a Core, kind: &str) -> Vec<&'a str> {
    match kind {
        "secret" => core.mounts.catalog.names(false),
        "auth" => core.mounts.catalog.names(true),
        _ => Vec::new(),
    }
}

/// Returns the version of all built-in engines and auth methods.
pub(crate) fn builtin_version() -> String {
    format!("v{}+builtin.holdfast", env!("CARGO_PKG_VERSION"))
}

async fn list_plugins_of_type(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    match TYPES.contains(&context.param()) {
        true => Ok(Response::keys(plugin_names(core, context.param()).iter().map(ToString::to_string).collect())),
        false => Err(Error::Unsupported),
    }
}

async fn refuse_registration(_: &Core, _: &mut EndpointContext<'_>) -> Result<Response> {
    Err(Error::invalid("external plugins are not supported: all engines are built in"))
}

async fn delete_plugin(_: &Core, _: &mut EndpointContext<'_>) -> Result<Response> {
    Ok(Response::empty())
}

async fn reload_plugins(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    Ok(Response::data(json!({ "reload_id": context.request.id })))
}

async fn list_all_plugins(core: &Core, _: &mut EndpointContext<'_>) -> Result<Response> {
    let detailed: Vec<Value> = TYPES
        .iter()
        .flat_map(|kind| plugin_names(core, kind).into_iter().map(move |name| (kind, name)))
        .map(|(kind, name)| {
            json!({
                "builtin": true, "deprecation_status": "supported", "name": name, "type": kind, "version": builtin_version(),
            })
        })
        .collect();
    Ok(Response::data(json!({
        "auth": plugin_names(core, "auth"), "database": plugin_names(core, "database"), "secret": plugin_names(core, "secret"), "detailed": detailed,
    })))
}

async fn read_plugin(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let (kind, name) = (context.param(), context.params.get(1).copied().unwrap_or_default());
    if !plugin_names(core, kind).contains(&name) {
        return Err(Error::Absent);
    }
    Ok(Response::data(json!({
        "args": null, "builtin": true, "command": "", "declarative": false, "deprecation_status": "supported",
        "name": name, "oci": false, "sha256": "", "version": builtin_version(),
    })))
}
