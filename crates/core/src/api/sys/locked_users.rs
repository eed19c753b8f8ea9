//! `sys/locked-users`: users who are locked after too many failed logins.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::Core;
use crate::api::endpoint::{Endpoint, EndpointContext, read, serve, update};
use crate::request::lockout::split_scoped_accessor;
use crate::request::namespaces::lower_namespace_error;
use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_backend::logical::{Response, Result};
use holdfast_base::records::namespace::NamespaceId;

const ACCESSOR: Field = Field::new(
    "mount_accessor",
    FieldKind::Text,
    "Accessor of an auth mount; without it, the users of all auth mounts are returned.",
);

pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "locked-users",
        about: "Users who are locked for a while after too many failed logins.",
        fields: &[ACCESSOR],
        verbs: &[read("Returns the locked users by mount.", serve!(list_locked_users))
            .in_namespaces()
            .uses_lockouts()
            .with_response_fields(&[
                Field::new("by_namespace", FieldKind::Any, "Locked users by namespace and mount."),
                Field::new("total", FieldKind::Integer, "Number of locked users."),
            ])],
    },
    Endpoint {
        path: "locked-users/{mount_accessor}/unlock/{alias_identifier...}",
        about: "Unlock of a user, or of a role id of `approle`.",
        fields: &[],
        verbs: &[update("Unlocks the user. This succeeds even if the user is not locked.", serve!(unlock))
            .in_namespaces()
            .uses_lockouts()],
    },
];

async fn unlock(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    if let [accessor, name] = context.params[..] {
        check_not_locked_below(core, context, accessor).await?;
        core.limits.unlock(&context.authorized.namespace, accessor, name);
    }
    Ok(Response::empty())
}

/// Refuses an accessor that the list of locked users shows for a namespace below that of the request.
async fn check_not_locked_below(core: &Core, context: &EndpointContext<'_>, accessor: &str) -> Result<()> {
    let (unsealed, own) = (context.unsealed, context.namespace());
    if core.mounts.mount_by_accessor_in(unsealed, own, accessor).await?.is_some() {
        return Ok(());
    }
    let locked = core.limits.locked_users(&context.authorized.namespace);
    let mut mounts = locked.iter().map(|(scoped, _)| split_scoped_accessor(scoped));
    let Some((id, _)) = mounts.find(|(id, other)| *id != own && *other == accessor) else { return Ok(()) };
    match core.mounts.namespaces.get(unsealed, id).await?.filter(|owner| owner.is_within(own)) {
        Some(owner) => Err(lower_namespace_error("auth method", &owner)),
        None => Ok(()),
    }
}

async fn list_locked_users(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let only = context.request.text("mount_accessor")?.filter(|accessor| !accessor.is_empty());
    let mut by_namespace: BTreeMap<NamespaceId, BTreeMap<String, Vec<String>>> = BTreeMap::new();
    by_namespace.insert(context.namespace(), BTreeMap::new());
    for (scoped, name) in core.limits.locked_users(&context.authorized.namespace) {
        let (namespace, accessor) = split_scoped_accessor(&scoped);
        if only.as_ref().is_none_or(|only| only == accessor) {
            by_namespace.entry(namespace).or_default().entry(accessor.to_string()).or_default().push(name);
        }
    }
    let (mut by_path, mut total) = (BTreeMap::new(), 0);
    for (id, by_mount) in by_namespace {
        let namespace = core.mounts.namespaces.get(context.unsealed, id).await?;
        let Some(namespace) = namespace.filter(|found| found.is_within(context.namespace())) else { continue };
        let counts: usize = by_mount.values().map(Vec::len).sum();
        total += counts;
        let shown = json!({
            "namespace_id": namespace.public_id(),
            "namespace_path": namespace.path(),
            "counts": counts,
            "mount_accessors": mounts_to_json(by_mount),
        });
        by_path.insert(namespace.path().to_string(), shown);
    }
    Ok(Response::data(json!({ "by_namespace": Vec::from_iter(by_path.into_values()), "total": total })))
}

fn mounts_to_json(by_mount: BTreeMap<String, Vec<String>>) -> Vec<Value> {
    let mut mounts: Vec<(String, Vec<String>)> = by_mount.into_iter().collect();
    mounts.sort_by_key(|(_, names)| std::cmp::Reverse(names.len()));
    let shown = |(accessor, names): (String, Vec<String>)| json!({ "mount_accessor": accessor, "counts": names.len(), "alias_identifiers": names });
    mounts.into_iter().map(shown).collect()
}
