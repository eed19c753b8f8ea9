//! `sys/remount`: moves a mount to another path. Its data is under its UUID, so a move within a namespace is one write
//! of its record. For a move into another namespace, a job copies the data.

use serde_json::json;

use crate::Core;
use crate::api::endpoint::{Endpoint, EndpointContext, read, serve, update};
use crate::api::references::{MountChange, update_references};
use crate::api::sys::leases::revoke_mount_leases;
use crate::api::sys::mounts::is_reserved;
use crate::jobs::leases::has_leases;
use crate::jobs::mount_recovery::{check_no_namespace, check_room};
use crate::jobs::mount_transfer::begin_transfer;
use crate::jobs::prefix_revocation::revocation_cutoff;
use crate::request::revocations::vacate_path;
use crate::request::tenant_storage::{Purpose, StorageRequest, admit_write};
use crate::request::upgrades::upgrading_error;
use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_backend::policy::AclRequest;
use holdfast_backend::policy::path::canonicalize;
use holdfast_node::mounts::table::{Mount, MountClass, MountMove};
use holdfast_node::namespace::Namespace;

pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "remount",
        about: "Move of a mount to another path. Its data is kept, but its leases are revoked, except for those of certificates.",
        fields: &[
            Field::new("from", FieldKind::Text, "Current path of the mount; that of an auth method begins with auth/.")
                .required_with(NO_PATH),
            Field::new("to", FieldKind::Text, "New path of the mount; that of an auth method begins with auth/.")
                .required_with(NO_PATH),
        ],
        verbs: &[update(
            "Moves the mount. Within one namespace, the move is complete when the answer arrives.",
            serve!(remount),
        )
        .in_namespaces()
        .journaled()
        .risky("All leases of the mount are revoked, and policies still name the old path.")
        .with_response_fields(&[Field::new("migration_id", FieldKind::Text, "Id of the move.")])
        .with_top_level_data()],
    },
    Endpoint {
        path: "remount/status/{migration_id}",
        about: "Status of a move. Only the last move of each mount is stored.",
        fields: &[Field::new("migration_id", FieldKind::Text, "Id from the answer to the move.")],
        verbs: &[read("Returns the status of the move.", serve!(read_remount_status))
            .in_namespaces()
            .with_response_fields(&[
                Field::new("migration_id", FieldKind::Text, "Id of the move."),
                Field::new("migration_info", FieldKind::Any, "Object with source_mount, target_mount and status."),
            ])],
    },
];

/// Some clients search for words of this text.
const NO_PATH: &str = "both 'from' and 'to' path must be specified as a string";
const QUEUED: &str = "Mount move has been queued. Progress will be reported in Holdfast's server log, tagged with the \
                      returned migration_id";

const OTHER_NAMESPACE: &str = "The mount keeps its roles and connections. They now use the policies and the host access \
                               of the new namespace: review them.";

async fn remount(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let (from, to) = (context.request.required_text("from")?, context.request.required_text("to")?);
    for (name, path) in [("from", &from), ("to", &to)] {
        if path.ends_with(char::is_whitespace) {
            return Err(Error::invalid(format!("'{name}' path cannot contain trailing whitespace")));
        }
    }
    let (from, to) = (mount_path("source", &from)?, mount_path("destination", &to)?);
    let (source, from) = split_mount_path(core, context, &from).await?;
    let (target, to) = split_mount_path(core, context, &to).await?;
    check_move(&from, &to)?;
    let router = core.mounts.table_in_txn(&mut context.txn.enter(source.id())).await?;
    let found = router.by_path(&from).ok_or_else(|| Error::invalid(format!("no matching mount at \"{from}\"")))?;
    let old = &found.record;
    if old.is_moving() {
        return Err(upgrading_error(old));
    }
    if old.plugin.is_some() && source.id() != target.id() {
        return Err(Error::invalid("only the root namespace can have the mount of a plugin"));
    }
    let change = if source.id() == target.id() { MountChange::Move(&to) } else { MountChange::Transfer(&target, &to) };
    let warnings = update_references(core, context, &source, old, change).await?;
    let uuid = core.runtime.entropy.uuid();
    // The status is in the mount's record, so the id must lead to its namespace.
    let id = if target.id() == context.namespace() { uuid.clone() } else { target.with_suffix(uuid.clone()) };
    let moved = MountMove { id, from: format!("{}{from}", source.path()), to: format!("{}{to}", target.path()) };
    let mut mount = Mount { path: to, moved: Some(moved.clone()), ..Mount::clone(old) };
    let mut response = Response::data(json!({ "migration_id": moved.id })).with_top_level_data().warn(QUEUED);
    let keeps_leases = core.mounts.backend(old).is_some_and(|backend| backend.describe().keeps_leases_at_move);
    if keeps_leases && has_leases(core, &old.uuid).await? {
        if source.id() != target.id() {
            return Err(Error::invalid(format!(
                "a move to another namespace would revoke the leased secrets of \"{from}\": wait until their leases have \
                 ended, or revoke them"
            )));
        }
        response = response.warn(format!("The existing leases stay valid, and their ids still begin with {from}"));
    }
    let mut txn = context.txn.enter(target.id());
    if source.id() == target.id() {
        if let Some(taken) = router.conflicting_path(&mount.path) {
            return Err(Error::invalid(format!("path already in use at \"{taken}\"")));
        }
        check_no_namespace(&mut txn, &mount.path).await?;
        txn.expect_revision(&mount.key(), found.revision);
        mount.store(&mut txn)?;
    } else {
        check_room(core, &mut txn, &mount.path).await?;
        if !context.authorized.caller()?.entry.is_root() {
            admit_write(core, &target, StorageRequest { bytes: 0, purpose: Purpose::Engine })?;
        }
        if core.mounts.table_in_txn(&mut txn).await?.by_accessor(&mount.accessor).is_some() {
            return Err(Error::invalid(format!("a mount at the destination has the accessor {}", mount.accessor)));
        }
        (mount.uuid, mount.namespace) = (core.runtime.entropy.bytes(), target.id().number());
        begin_transfer(core, &mut txn, old, mount).await?;
        response = response.warn(OTHER_NAMESPACE);
    }
    // The leases must end now: a later revocation by prefix would search for them at the new path.
    if !keeps_leases {
        revoke_mount_leases(&mut txn, &source, &uuid, &from, revocation_cutoff(core)).await?;
    }
    if old.class == MountClass::Auth {
        vacate_path(context.unsealed, &mut txn.enter(source.id()), &from);
    }
    tracing::info!(migration_id = moved.id, from = moved.from, to = moved.to, "a mount was moved");
    response.warnings.extend(warnings);
    Ok(response)
}

/// Returns the namespace of a mount's path and the path within it, if the caller may move mounts there.
async fn split_mount_path(core: &Core, context: &mut EndpointContext<'_>, path: &str) -> Result<(Namespace, String)> {
    let (authorized, request) = (context.authorized, context.request);
    let (namespace, inner) = core.mounts.split_path(context.unsealed, authorized.namespace.clone(), path).await?;
    if inner.is_empty() {
        return Err(Error::invalid(format!("existing mount at {path}: this is the path of a namespace")));
    }
    if inner != path {
        // Otherwise a permission for one namespace would reach the secrets of all below it.
        let endpoint = format!("{}sys/remount", &path[..path.len() - inner.len()]);
        let (operation, wrap_ttl) = (authorized.operation, request.wrap_ttl);
        let verdict = authorized.acl.check(&AclRequest { operation, path: &endpoint, data: &request.data, wrap_ttl });
        if !(verdict.root || verdict.allowed && verdict.sudo) {
            return Err(Error::Forbidden(format!("permission denied: the move needs update and sudo on {endpoint}")));
        }
        namespace.require_unlocked()?;
        namespace.expect_unchanged(context.txn);
    }
    Ok((namespace, inner.to_string()))
}

/// Returns the canonical path of a mount.
fn mount_path(what: &str, path: &str) -> Result<String> {
    let path = format!("{}/", path.trim_matches('/'));
    match canonicalize(&path) {
        Ok(clean) if clean == path => Ok(path),
        _ => Err(Error::invalid(format!("invalid {what} mount: path '{path}' is not canonical"))),
    }
}

/// Checks that a mount may move from `from` to `to`.
fn check_move(from: &str, to: &str) -> Result<()> {
    let is_auth = |path: &str| path.starts_with("auth/");
    if from == "auth/token/" || !is_auth(from) && is_reserved(from) {
        return Err(Error::invalid(format!("cannot remount \"{from}\"")));
    }
    match (is_auth(from), is_auth(to)) {
        (true, false) => Err(Error::invalid(format!("cannot remount auth mount to non-auth mount \"{to}\""))),
        (true, true) if to == "auth/token/" || to == "auth/" => {
            Err(Error::invalid(format!("cannot remount to destination {to}")))
        }
        (false, _) if is_reserved(to) => Err(Error::invalid(format!("cannot remount to destination {to}"))),
        _ => Ok(()),
    }
}

async fn read_remount_status(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let (own, id) = (&context.authorized.namespace, context.param());
    let namespace = match id.rsplit_once('.') {
        Some((_, suffix)) => core.mounts.namespaces.by_public_id(context.unsealed, suffix).await?,
        None => Some(own.clone()),
    };
    let namespace = namespace.filter(|namespace| namespace.is_within(own.id())).ok_or(Error::Absent)?;
    let router = core.mounts.table_of(context.unsealed, namespace.id()).await?;
    let mut moves = router
        .all(MountClass::Secret)
        .chain(router.all(MountClass::Auth))
        .filter_map(|found| Some((found.record.moved.as_ref()?, found.record.is_moving())));
    let (moved, is_moving) = moves.find(|(moved, _)| moved.id == id).ok_or(Error::Absent)?;
    // A namespace learns nothing about a source above or beside it.
    let (from, to) = moved.from.strip_prefix(own.path()).zip(moved.to.strip_prefix(own.path())).ok_or(Error::Absent)?;
    let status = if is_moving { "in-progress" } else { "success" };
    Ok(Response::data(json!({
        "migration_id": moved.id,
        "migration_info": { "source_mount": from, "target_mount": to, "status": status },
    })))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_paths_cannot_be_moved() {
        let said = |from: &str, to: &str| check_move(from, to).err().map_or(String::new(), |error| error.to_string());
        for (from, to, expected) in [
            ("kv/", "a/b/", ""),
            ("auth/up/", "auth/x/y/", ""),
            ("sys/", "x/", "cannot remount \"sys/\""),
            ("cubbyhole/", "x/", "cannot remount \"cubbyhole/\""),
            ("identity/", "x/", "cannot remount \"identity/\""),
            ("auth/token/", "auth/x/", "cannot remount \"auth/token/\""),
            ("kv/", "sys/x/", "cannot remount to destination sys/x/"),
            ("kv/", "auth/x/", "cannot remount to destination auth/x/"),
            ("kv/", "audit/x/", "cannot remount to destination audit/x/"),
            ("auth/up/", "up/", "cannot remount auth mount to non-auth mount \"up/\""),
        ] {
            assert_eq!(said(from, to), expected, "{from} {to}");
        }
        assert!(mount_path("destination", "a/../b").is_err());
        assert_eq!(mount_path("source", "a/b/"), Ok("a/b/".to_string()));
    }
}
