//! Endpoints and descriptions of mounts, for help and the OpenAPI document.

use crate::Core;
use crate::api::endpoint::{Endpoint, RowScope};
use holdfast_backend::logical::endpoint::EndpointInfo;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_node::mounts::Mounts;
use holdfast_node::mounts::table::Mount;

/// Returns all endpoints of a mount.
pub(super) fn endpoint_rows(core: &Core, mount: &Mount) -> Vec<EndpointInfo> {
    match mount.kind.as_str() {
        "system" if NamespaceId::new(mount.namespace).is_root() => core.rows.system().map(Endpoint::to_info).collect(),
        "system" => {
            core.rows.system().filter(|row| RowScope::of(row) == RowScope::All).map(Endpoint::to_info).collect()
        }
        "token" => crate::api::token::endpoint_rows().collect(),
        "identity" => crate::api::identity::endpoint_rows().collect(),
        _ if mount.plugin.is_some() => Vec::new(),
        _ => core.mounts.backend(mount).map_or_else(Vec::new, |backend| backend.rows()),
    }
}

/// Returns a sentence about the purpose of a mount.
pub(super) fn mount_description(mounts: &Mounts, mount: &Mount) -> &'static str {
    match mount.kind.as_str() {
        "system" => "The server's own endpoints: mounts, policies, seal, cluster, and the state of the server.",
        "token" => "Creates, looks up, renews and revokes tokens.",
        "identity" => "Entities and groups, which identify the same user or machine across auth methods.",
        _ => mounts.backend(mount).map_or("", |backend| backend.about()),
    }
}

/// Returns the pattern of a path as a regular expression, for help.
pub(super) fn pattern_to_regex(pattern: &str) -> String {
    let mut shown = String::from("^");
    for (number, part) in pattern.split('/').enumerate() {
        if number > 0 {
            shown.push('/');
        }
        match part.strip_prefix('{').and_then(|name| name.strip_suffix('}')) {
            None => shown.push_str(part),
            Some(name) => match name.strip_suffix("...") {
                Some(name) => shown.push_str(&format!("(?P<{name}>.*)")),
                None => shown.push_str(&format!("(?P<{name}>[^/]+)")),
            },
        }
    }
    shown.push('$');
    shown
}
