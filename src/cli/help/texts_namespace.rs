//! Descriptions of the commands for namespaces.

use super::texts::{CommandHelp, help_entry};

pub(super) const NAMESPACE: &[CommandHelp] = &[
    help_entry(
        "namespace",
        "This command groups the subcommands for namespaces. A namespace has its own mounts, logins, policies and \
         tokens. Each subcommand acts on the children of the namespace in -namespace or VAULT_NAMESPACE. Namespaces \
         for untrusted tenants are a preview.",
        &[("Create a namespace", "namespace create shop"), ("List its children", "namespace list -namespace=shop")],
    ),
    help_entry(
        "namespace create",
        "Creates an empty namespace. If it exists, only the given metadata replaces the stored one.",
        &[
            ("Create shop/", "namespace create -custom-metadata=owner=ann shop"),
            ("Create shop/test/", "namespace create -namespace=shop test"),
        ],
    ),
    help_entry(
        "namespace delete",
        "Deletes a namespace that has no children. Its tokens end at once. The server then revokes its leases and \
         deletes its secrets.",
        &[("Delete shop/test/", "namespace delete -namespace=shop test")],
    ),
    help_entry(
        "namespace list",
        "Lists the direct children of a namespace.",
        &[("List them with their ids and metadata", "namespace list -detailed")],
    ),
    help_entry(
        "namespace lock",
        "Refuses all requests to a namespace and to those below it, and prints the key that unlocks it. Without PATH, \
         it locks the namespace of the request. Leases still expire.",
        &[("Lock shop/test/", "namespace lock shop/test")],
    ),
    help_entry(
        "namespace lookup",
        "Displays the id, the path and the metadata of a namespace, and whether it is locked.",
        &[("Print its id", "namespace lookup -field=id shop")],
    ),
    help_entry(
        "namespace patch",
        "Changes single keys of a namespace's metadata, and keeps the others.",
        &[("Set one and remove one", "namespace patch -custom-metadata=owner=bob -remove-custom-metadata=pilot shop")],
    ),
    help_entry(
        "namespace scan",
        "Lists the children of a namespace, and all namespaces below them.",
        &[("List all namespaces", "namespace scan")],
    ),
    help_entry(
        "namespace unlock",
        "Lifts the lock of a namespace. Without -unlock-key, the token needs sudo.",
        &[("Unlock shop/test/", "namespace unlock -unlock-key=KEY shop/test")],
    ),
];
