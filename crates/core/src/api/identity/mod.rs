//! `identity/*`: entities, groups, second factors and identity tokens.

mod aliases;
mod entities;
mod groups;
mod members;
pub(crate) mod mfa;
pub mod oidc;
pub(super) mod records;
mod routes;
mod temporary;
pub(super) mod twins;
mod upper_members;

use serde_json::{Value, json};

use crate::Core;
use crate::api::WARNINGS_MAX;
use crate::api::endpoint::{Endpoint, EndpointContext};
use crate::request::restrictions::Restriction;
use holdfast_backend::logical::endpoint::EndpointInfo;
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_backend::policy::aliases::find_denial;
use holdfast_backend::policy::name;
use holdfast_node::identity::alias::normalize_alias_name;
use holdfast_node::identity::{Alias, Entity, barred, store};
use holdfast_raft::barrier::BarrierTxn;

/// The part of a request that names its entity or group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LookupBy {
    /// In the body, where name or id are optional.
    Body,
    /// In the path, by id.
    Id,
    /// In the path, by name.
    Name,
}

static TABLES: &[&[Endpoint]] =
    &[routes::ENDPOINTS, temporary::ENDPOINTS, oidc::ENDPOINTS, oidc::PROVIDER_ENDPOINTS, mfa::ENDPOINTS];

pub(crate) fn rows() -> impl Iterator<Item = &'static Endpoint> {
    TABLES.iter().copied().flatten()
}

/// Returns all endpoints of the identity mount, without their functions.
pub(crate) fn endpoint_rows() -> impl Iterator<Item = EndpointInfo> {
    rows().map(Endpoint::to_info)
}

/// Finds the endpoint for a path within the identity mount.
pub(crate) fn find_endpoint(path: &str) -> Option<&'static Endpoint> {
    Endpoint::find(TABLES.iter().copied().flatten(), path).map(|(endpoint, _)| endpoint)
}

/// Returns the whole path by name of the entity or group at a path by id within the mount, and the reverse.
pub(crate) async fn other_path(txn: &mut BarrierTxn, path: &str) -> Result<Option<String>> {
    let parts = Vec::from_iter(path.splitn(3, '/'));
    let other = match parts[..] {
        ["entity", "id", id] => store::entity(txn, id).await?.map(|it| format!("entity/name/{}", it.name)),
        ["entity", "name", name] => store::entity_by_name(txn, name).await?.map(|it| format!("entity/id/{}", it.id)),
        ["group", "id", id] => store::group(txn, id).await?.map(|it| format!("group/name/{}", it.name)),
        ["group", "name", name] => store::group_by_name(txn, name).await?.map(|it| format!("group/id/{}", it.id)),
        _ => None,
    };
    Ok(other.map(|other| format!("identity/{other}")))
}

/// Refuses a request for an entity or group if a rule denies its path by id or its path by name. Only the stored object
/// connects the two paths, so the check before the endpoint cannot do this.
fn check_not_denied(context: &EndpointContext<'_>, kind: &str, id: &str, name: &str) -> Result<()> {
    context.check_path_not_denied(&format!("identity/{kind}/id/{id}"), &[])?;
    check_name_not_denied(context, kind, name)
}

/// Like [`check_not_denied`], for the object of the request. The limits on parameters of both paths hold for a write.
fn check_requested(context: &EndpointContext<'_>, kind: &str, id: &str, name: &str) -> Result<()> {
    for path in [format!("identity/{kind}/id/{id}"), format!("identity/{kind}/name/{name}")] {
        if context.request.operation.writes() {
            context.check_limits_of(&path, &Vec::from_iter(3..=path.matches('/').count()))?;
        }
    }
    check_not_denied(context, kind, id, name)
}

/// Refuses a change to an alias of a denied entity or group, because a login through the alias gets its policies. A
/// policy may still deny all entities or groups, and grant their aliases by a rule of their own.
fn check_owner_not_denied(context: &EndpointContext<'_>, kind: &str, id: &str, name: &str) -> Result<()> {
    let (acl, request) = (&context.authorized.acl, context.request);
    for (by, value) in [("id", id), ("name", name)] {
        let (path, any) = (format!("identity/{kind}/{by}/{value}"), format!("identity/{kind}/{by}/*"));
        let caseless: Vec<usize> = (3..=path.matches('/').count()).collect();
        let is_broad_grant = acl.rule_matches(&request.path, request.operation, &any);
        let exempting = if is_broad_grant { request.path.as_str() } else { any.as_str() };
        if find_denial(acl, request.operation, &path, &caseless, exempting).is_some() {
            return Err(Error::denied());
        }
    }
    Ok(())
}

fn check_name_not_denied(context: &EndpointContext<'_>, kind: &str, name: &str) -> Result<()> {
    let by_name = format!("identity/{kind}/name/{name}");
    let caseless: Vec<usize> = (3..=by_name.matches('/').count()).collect();
    context.check_path_not_denied(&by_name, &caseless)
}

/// Returns whether the same logins find both aliases.
fn is_same_alias(old: &Alias, new: &Alias) -> bool {
    let name = |alias: &Alias| normalize_alias_name(&alias.mount_accessor, &alias.name);
    old.mount_accessor == new.mount_accessor && name(old) == name(new)
}

/// Keeps a login with an alias that `owner` loses from getting a new entity without these restrictions. Returns the warning.
fn bar_lost_alias(
    context: &mut EndpointContext<'_>,
    owner: &Entity,
    lost: &Alias,
    restrictions: &[Restriction],
) -> Option<String> {
    let restriction = restrictions.first()?;
    barred::add(context.txn, lost);
    Some(format!(
        "The entity {} {restriction}. Logins with its former alias are denied until you create that alias.",
        owner.id
    ))
}

/// Returns the warnings for a group's alias that gets another name or mount, as it must after a rename at the provider.
fn lost_alias_warnings(owner: &str, restrictions: Vec<Restriction>) -> Vec<String> {
    let warning =
        |restriction| format!("The {owner} {restriction}. Logins with its former alias no longer belong to it.");
    restrictions.into_iter().take(WARNINGS_MAX).map(warning).collect()
}

/// Refuses to give the logins of `owner` to an entity or a group that lacks one of its restrictions.
fn check_restrictions_kept(owner: &str, before: &[Restriction], after: &[Restriction]) -> Result<()> {
    before.iter().find(|restriction| !after.contains(restriction)).map_or(Ok(()), |lost| {
        Err(Error::invalid(format!(
            "the {owner} {lost}, but its logins would escape that: restrict their new owner too, or lift it first"
        )))
    })
}

/// Returns a text of the body; `None` if it is empty or missing.
fn optional_text(context: &EndpointContext<'_>, field: &str) -> Result<Option<String>> {
    Ok(context.request.text(field)?.filter(|text| !text.is_empty()))
}

/// Adds the mount with this accessor to the read set. The disabling of an auth method ends the memberships in its external
/// groups, and would miss a group that gets its alias later.
async fn require_mount(core: &Core, context: &mut EndpointContext<'_>, accessor: &str) -> Result<()> {
    let router = core.mounts.table_of(context.unsealed, context.namespace()).await?;
    let found = router.by_accessor(accessor);
    let found = found.ok_or_else(|| Error::invalid(format!("invalid mount accessor {accessor:?}")))?;
    context.txn.expect_revision(&found.record.key(), found.revision);
    Ok(())
}

/// Returns an alias as JSON.
async fn alias_to_json(core: &Core, context: &EndpointContext<'_>, alias: &Alias, canonical_id: &str) -> Result<Value> {
    let mount = core.mounts.mount_by_accessor_in(context.unsealed, context.namespace(), &alias.mount_accessor).await?;
    let or_null = |map: &std::collections::BTreeMap<String, String>| match map.is_empty() {
        true => Value::Null,
        false => json!(map),
    };
    Ok(json!({
        "canonical_id": canonical_id,
        "creation_time": alias.created.rfc3339(),
        "custom_metadata": or_null(&alias.custom_metadata),
        "id": alias.id,
        "last_update_time": alias.updated.rfc3339(),
        "local": false,
        "merged_from_canonical_ids": null,
        "metadata": or_null(&alias.metadata),
        "mount_accessor": alias.mount_accessor,
        "mount_path": mount.as_ref().map_or("", |mount| &mount.path),
        "mount_type": mount.as_ref().map_or("", |mount| &mount.kind),
        "name": alias.name,
    }))
}

/// Returns the answer to a read of one alias.
async fn alias_response(
    core: &Core,
    context: &EndpointContext<'_>,
    alias: &Alias,
    canonical_id: &str,
) -> Result<Response> {
    let mut shown = alias_to_json(core, context, alias, canonical_id).await?;
    shown["namespace_id"] = context.authorized.namespace.public_id().into();
    Ok(Response::data(shown))
}

/// Returns the sorted names of policies for an entity or group. Refuses `root`.
fn policies_to_store(given: &[String]) -> Result<Vec<String>> {
    if name::normalize_list(given).iter().any(|policy| policy == name::ROOT) {
        return Err(Error::invalid("policies cannot contain root"));
    }
    let mut policies = name::trim_list(given);
    policies.sort();
    policies.dedup();
    Ok(policies)
}
