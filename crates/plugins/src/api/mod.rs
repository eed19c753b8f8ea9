//! The endpoints below `sys/plugins/`. A child namespace sees only what is built in.

mod registrations;
mod reload;

use crate::catalog::PluginKind;
use holdfast_backend::logical::Result;
use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_core::api::endpoint::{Endpoint, EndpointContext, delete, list, read, serve, update};

const NAME: Field = Field::new("name", FieldKind::Text, "Name of the plugin.");
const TYPE: Field = Field::new("type", FieldKind::Text, "Type of the plugin: `secret`, `auth` or `database`.")
    .one_of(&["auth", "database", "secret"]);
const VERSION: Field = Field::new("version", FieldKind::Text, "Version of the plugin, such as `v1.2.0`.");
const SCOPE: Field =
    Field::new("scope", FieldKind::Text, "`global` or empty, with the same result: only the active node runs plugins.")
        .one_of(&["global"])
        .or_blank();
const RELOADED: &[Field] = &[Field::new("reload_id", FieldKind::Text, "Id of the request.")];
const NO_CONTAINERS: &str = "plugins run only as programs in plugin_directory";

pub(crate) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "plugins/catalog",
        about: "All built-in and external plugins.",
        fields: &[],
        verbs: &[read("Returns all plugins by type.", serve!(registrations::list_all))
            .in_namespaces()
            .with_response_fields(&[
                Field::new("auth", FieldKind::List, "Auth methods."),
                Field::new("database", FieldKind::List, "Kinds of databases."),
                Field::new("secret", FieldKind::List, "Secret engines."),
                Field::new("detailed", FieldKind::Any, "Details of each version of each plugin."),
            ])],
    },
    Endpoint {
        path: "plugins/catalog/{type}",
        about: "The plugins of one type.",
        fields: &[TYPE],
        verbs: &[list("Lists the names of the plugins.", serve!(registrations::list_of_type))
            .in_namespaces()
            .with_response_fields(&[Field::new("keys", FieldKind::List, "Names of the plugins.")])],
    },
    Endpoint {
        path: "plugins/catalog/{type}/{name}",
        about: "One version of a plugin. External plugins are a preview.",
        fields: &[
            TYPE,
            NAME,
            VERSION.or_blank().selects_deletion(),
            Field::new("sha256", FieldKind::Text, "SHA-256 of the file, in hex.").main(),
            Field::new("command", FieldKind::Text, "Name of the file in `plugin_directory`.").main(),
            Field::new("args", FieldKind::List, "Arguments of the program."),
            Field::new("env", FieldKind::List, "Variables of the program, each `NAME=VALUE`. Never returned.")
                .multiline(),
            Field::unsupported("oci_image", NO_CONTAINERS),
            Field::unsupported("runtime", NO_CONTAINERS),
            Field::unsupported("download", NO_CONTAINERS),
        ],
        verbs: &[
            read("Returns the plugin.", serve!(registrations::read)).in_namespaces().with_response_fields(&[
                NAME,
                VERSION,
                Field::new("builtin", FieldKind::Flag, "Whether the plugin is a part of the server."),
                Field::new("*", FieldKind::Any, "The other fields of the registration."),
            ]),
            update(
                "Starts the program once, and registers it. Mounts run it after a reload.",
                serve!(registrations::register),
            )
            .in_namespaces()
            .risky("The program gets the server's user and network."),
            delete(
                "Removes the registration, unless a mount or a connection needs it.",
                serve!(registrations::deregister),
            )
            .in_namespaces(),
        ],
    },
    Endpoint {
        path: "plugins/pins",
        about: "All pinned versions.",
        fields: &[],
        verbs: &[read("Returns the pinned versions.", serve!(registrations::list_pins)).with_response_fields(&[
            Field::new("pinned_versions", FieldKind::Any, "The type, name and version of each."),
        ])],
    },
    Endpoint {
        path: "plugins/pins/{type}/{name}",
        about: "The version of a plugin that all its mounts and connections run after a reload.",
        fields: &[TYPE, NAME, VERSION.main()],
        verbs: &[
            read("Returns the pinned version.", serve!(registrations::read_pin))
                .with_response_fields(&[TYPE, NAME, VERSION]),
            update("Pins a registered version.", serve!(registrations::pin)),
            delete("Removes the pin.", serve!(registrations::unpin)),
        ],
    },
    Endpoint {
        path: "plugins/reload/backend",
        about: "Restarts of external plugins, by name or by mount.",
        fields: &[
            Field::new("plugin", FieldKind::Text, "Name of the plugin."),
            Field::new("mounts", FieldKind::List, "Paths of mounts, instead of `plugin`."),
            SCOPE,
        ],
        verbs: &[update("Restarts the plugins, and waits until they run.", serve!(reload::by_fields))
            .in_namespaces()
            .with_response_fields(RELOADED)],
    },
    Endpoint {
        path: "plugins/reload/{type}/{name}",
        about: "The restart of one external plugin.",
        fields: &[Field::new("type", FieldKind::Text, "Type of the plugin, or `unknown` for all types."), NAME, SCOPE],
        verbs: &[update("Restarts all processes of the plugin, and waits until they run.", serve!(reload::by_path))
            .with_response_fields(RELOADED)],
    },
];

/// Returns the type and the name in the path.
fn named_plugin<'a>(context: &EndpointContext<'a>) -> Result<(PluginKind, &'a str)> {
    Ok((PluginKind::parse(context.param())?, context.params.get(1).copied().unwrap_or_default()))
}
