//! Descriptions and examples of the commands for plugins.

use super::texts::{CommandHelp, help_entry};

pub(super) const PLUGIN: &[CommandHelp] = &[
    help_entry(
        "plugin",
        "This command groups the subcommands for the catalog of plugins. External plugins are a preview.",
        &[("List the secrets engines", "plugin list secret"), ("Restart a plugin", "plugin reload -plugin=acme")],
    ),
    help_entry(
        "plugin deregister",
        "Removes one version of a plugin from the catalog. The server refuses while a mount needs that version.",
        &[("Remove an old version", "plugin deregister -version=v1.0.0 secret acme")],
    ),
    help_entry(
        "plugin info",
        "Shows the file, the arguments and the hash of a plugin. It never shows the plugin's variables.",
        &[("Show a version", "plugin info -version=v1.0.0 secret acme")],
    ),
    help_entry(
        "plugin list",
        "Lists the built-in and the external plugins, or those of one type: auth, database or secret.",
        &[("List all", "plugin list"), ("List the auth methods", "plugin list auth")],
    ),
    help_entry(
        "plugin register",
        "Starts a program of plugin_directory once, and adds it to the catalog. Every node needs the file. A mount that \
         already runs the plugin gets the change after a reload. This is a preview.",
        &[(
            "Register a secrets engine",
            "plugin register -sha256=9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08 secret acme",
        )],
    ),
    help_entry(
        "plugin reload",
        "Lets the open requests of a plugin end, and restarts it with its present registration.",
        &[("Restart it everywhere", "plugin reload -plugin=acme"), ("Restart one mount", "plugin reload -mounts=acme")],
    ),
];
