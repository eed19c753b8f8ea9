//! `identity/group*`: groups and their aliases.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::Core;
use crate::api::endpoint::EndpointContext;
use crate::api::identity::records::RecordCursor;
use crate::api::identity::upper_members::{self, MemberKind};
use crate::api::identity::{
    LookupBy, alias_response, alias_to_json, check_name_not_denied, check_not_denied, members, optional_text,
    policies_to_store, require_mount,
};
use crate::api::references::policies::check_rename;
use holdfast_backend::fields::check_write_path;
use holdfast_backend::logical::list_page::ListPage;
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_base::limits;
use holdfast_base::records::codec;
use holdfast_base::records::schema::Kind;
use holdfast_node::identity::upper_members::UpperMembers;
use holdfast_node::identity::{Alias, Group, check_metadata, store};

/// Size of the parents and member groups that the deletion of a group rewrites, in bytes.
const RELATED_BYTES_MAX: usize = 256 * 1024;

/// Room in a commit for the keys of one such group.
const RELATED_KEYS_BYTES: usize = 512;

/// Returns the group that the request names.
async fn requested_group(context: &mut EndpointContext<'_>, by: LookupBy) -> Result<Option<Group>> {
    let found = match by {
        LookupBy::Id => store::group(context.txn, context.param()).await?,
        LookupBy::Name => store::group_by_name(context.txn, context.param()).await?,
        LookupBy::Body => match (optional_text(context, "id")?, optional_text(context, "name")?) {
            (Some(id), _) => {
                Some(store::group(context.txn, &id).await?.ok_or_else(|| Error::invalid("invalid group ID"))?)
            }
            (None, Some(name)) => store::group_by_name(context.txn, &name).await?,
            (None, None) => None,
        },
    };
    if let Some(group) = &found {
        super::check_requested(context, "group", &group.id, &group.name)?;
    }
    Ok(found)
}

/// Returns a group with a name of its own, which is not stored yet.
fn new_group(core: &Core, context: &EndpointContext<'_>) -> Group {
    let id = core.runtime.entropy.uuid();
    Group { name: format!("group_{}", &id[..8]), id, created: context.now, updated: context.now, ..Group::default() }
}

pub(super) async fn write_group(core: &Core, context: &mut EndpointContext<'_>, by: LookupBy) -> Result<Response> {
    let old = requested_group(context, by).await?;
    if old.is_none() && by == LookupBy::Id {
        return Err(Error::invalid("invalid group ID"));
    }
    let seen = context.request.text("if_last_update_time")?;
    if seen.is_some() && seen != old.as_ref().map(|old| old.updated.rfc3339()) {
        return Err(Error::field("if_last_update_time", "did not match the current version of the group"));
    }
    let mut group = old.clone().unwrap_or_else(|| new_group(core, context));
    match (optional_text(context, "type")?.as_deref(), &old) {
        (None, _) => {}
        (Some(kind), None) => group.external = kind == "external",
        (Some(kind), Some(old)) if (kind == "external") == old.external => {}
        (Some(_), Some(_)) => return Err(Error::invalid("group type cannot be changed")),
    }
    let name = if by == LookupBy::Name { Some(context.param().to_string()) } else { optional_text(context, "name")? };
    if let Some(name) = name {
        if store::group_by_name(context.txn, &name).await?.is_some_and(|other| other.id != group.id) {
            return Err(Error::invalid("group name is already in use"));
        }
        group.name = name;
        check_name_not_denied(context, "group", &group.name)?;
    }
    if let Some(metadata) = context.request.text_map("metadata")? {
        check_metadata("metadata", &metadata)?;
        group.metadata = metadata;
    }
    if let Some(policies) = context.request.list("policies")? {
        group.policies = policies_to_store(&policies)?;
    }
    Box::pin(super::twins::check_group(core, context, &group)).await?;
    apply_members(core, context, &mut group).await?;
    group.updated = context.now;
    store::change_group(context.txn, old.as_ref(), Some(&group));
    Ok(match old {
        Some(old) if old.name != group.name => Response {
            warnings: check_rename(core, context, "group", &old.id, [&old.name, &group.name]).await?,
            ..Response::empty()
        },
        Some(_) => Response::empty(),
        None => Response::data(json!({ "id": group.id, "name": group.name })),
    })
}

/// Replaces the lists of members that the request has.
async fn apply_members(core: &Core, context: &mut EndpointContext<'_>, group: &mut Group) -> Result<()> {
    let stored = UpperMembers::read(context.txn, &group.id).await?;
    let mut upper = stored.clone();
    if let Some(members) = context.request.list("member_group_ids")? {
        let (mut members, before) = (BTreeSet::from_iter(members), BTreeSet::from_iter(group.members.clone()));
        upper.groups = upper_members::split_off(core, context, MemberKind::Group, &mut members, &before).await?;
        set_member_groups(context, group, members).await?;
    }
    if let Some(members) = context.request.list("member_entity_ids")? {
        if group.external {
            return Err(Error::invalid("member entities can't be set manually for external groups"));
        }
        upper.entities = members::replace(core, context, &group.id, BTreeSet::from_iter(members)).await?;
    }
    upper_members::replace(core, context, &group.id, &stored, &upper).await
}

/// Sets the member groups of a group. Each member's record also has the ids of its parents.
async fn set_member_groups(
    context: &mut EndpointContext<'_>,
    group: &mut Group,
    members: BTreeSet<String>,
) -> Result<()> {
    let before: BTreeSet<String> = group.members.iter().cloned().collect();
    if members.len() > limits::IDENTITY_CHANGES {
        return Err(Error::invalid(format!("a group can have at most {} member groups", limits::IDENTITY_CHANGES)));
    }
    let above = ancestors(context, group).await?;
    for id in members.symmetric_difference(&before) {
        let is_new = members.contains(id);
        if is_new && (*id == group.id || above.contains(id)) {
            return Err(Error::invalid("cyclic relationship detected for member group ID"));
        }
        let Some(old) = store::group(context.txn, id).await? else {
            match is_new {
                true => return Err(Error::invalid(format!("invalid group ID {id:?}"))),
                false => continue,
            }
        };
        let mut changed = old.clone();
        changed.parents.retain(|parent| *parent != group.id);
        if is_new {
            changed.parents.push(group.id.clone());
        }
        store::change_group(context.txn, Some(&old), Some(&changed));
    }
    group.members = members.into_iter().collect();
    Ok(())
}

/// Returns all direct and indirect parents of a group.
async fn ancestors(context: &mut EndpointContext<'_>, group: &Group) -> Result<BTreeSet<String>> {
    let (mut above, mut next) = (BTreeSet::new(), group.parents.clone());
    while let Some(id) = next.pop() {
        if above.insert(id.clone())
            && let Some(parent) = store::group(context.txn, &id).await?
        {
            next.extend(parent.parents);
        }
    }
    Ok(above)
}

pub(super) async fn read_group(core: &Core, context: &mut EndpointContext<'_>, by: LookupBy) -> Result<Response> {
    let group = requested_group(context, by).await?.ok_or(Error::Absent)?;
    group_response(core, context, &group).await
}

async fn group_response(core: &Core, context: &mut EndpointContext<'_>, group: &Group) -> Result<Response> {
    let alias = match &group.alias {
        Some(alias) => alias_to_json(core, context, alias, &group.id).await?,
        None => json!({}),
    };
    let upper = UpperMembers::read(context.txn, &group.id).await?;
    let mut entities = Vec::from_iter(members::list(core, context, &group.id).await?);
    let mut groups = existing_groups(core, context, &group.members).await?;
    let parents = existing_groups(core, context, &group.parents).await?;
    entities.extend(upper_members::present_ids(core, context, MemberKind::Entity, &upper.entities).await?);
    groups.extend(upper_members::present_ids(core, context, MemberKind::Group, &upper.groups).await?);
    let or_null = |list: &[String]| if list.is_empty() { Value::Null } else { json!(list) };
    let mut shown = json!({
        "alias": alias,
        "creation_time": group.created.rfc3339(),
        "id": group.id,
        "last_update_time": group.updated.rfc3339(),
        "member_entity_ids": or_null(&entities),
        "member_group_ids": or_null(&groups),
        "metadata": if group.metadata.is_empty() { Value::Null } else { json!(group.metadata) },
        "modify_index": 1,
        "name": group.name,
        "namespace_id": context.authorized.namespace.public_id(),
        "parent_group_ids": or_null(&parents),
        "policies": or_null(&group.policies),
        "type": if group.external { "external" } else { "internal" },
    });
    let temporary = super::temporary::members(core, context, &group.id).await?;
    if !temporary.is_empty() {
        shown["temporary_members"] = temporary.into();
    }
    Ok(Response::data(shown))
}

pub(super) async fn delete_group(core: &Core, context: &mut EndpointContext<'_>, by: LookupBy) -> Result<Response> {
    check_write_path(context.param())?;
    let Some(group) = requested_group(context, by).await? else { return Ok(Response::empty()) };
    // The related groups that do not fit into the commit keep the id. It gives them nothing, and readers leave it out.
    let mut bytes_left = RELATED_BYTES_MAX.min(core.raft.entry_bytes_max() / 4);
    for id in group.parents.iter().chain(&group.members) {
        let related = store::group(context.txn, id).await?;
        let size = RELATED_KEYS_BYTES + related.as_ref().map_or(0, |related| codec::encode(related).len());
        let Some(left) = bytes_left.checked_sub(size) else { break };
        bytes_left = left;
        if let Some(related) = related {
            let mut changed = related.clone();
            changed.parents.retain(|parent| *parent != group.id);
            changed.members.retain(|member| *member != group.id);
            store::change_group(context.txn, Some(&related), Some(&changed));
        }
    }
    members::remove_all(core, context, &group.id).await?;
    let upper = UpperMembers::read(context.txn, &group.id).await?;
    upper.remove(context.txn, &group.id);
    store::change_group(context.txn, Some(&group), None);
    Ok(Response::empty())
}

/// Returns those of a group's parents or member groups that were not deleted.
async fn existing_groups(core: &Core, context: &EndpointContext<'_>, ids: &[String]) -> Result<Vec<String>> {
    let found = core.state.reader(context.namespace()).have_keys(ids.iter().map(|id| store::group_key(id))).await?;
    Ok(ids.iter().zip(found).filter(|(_, exists)| *exists).map(|(id, _)| id.clone()).collect())
}

pub(super) async fn list_groups(core: &Core, context: &mut EndpointContext<'_>, by_name: bool) -> Result<Response> {
    let (mut groups, mut page) = (RecordCursor::new(core, context, Kind::Group)?, ListPage::default());
    let mut counter = members::MemberCounter::default();
    while let Some(group) = groups.next::<Group>().await? {
        match by_name {
            true => page.push_name(group.name),
            false => {
                let own_members = counter.count(core, context, &group.id).await?;
                page.push(&group.id, group_summary(core, context, &group, own_members).await?);
            }
        }
        if page.is_full() {
            return page.continue_at(&group.id);
        }
    }
    page.finish(false)
}

async fn group_summary(core: &Core, context: &EndpointContext<'_>, group: &Group, own_members: usize) -> Result<Value> {
    let upper = UpperMembers::read(&mut core.state.begin_in(context.unsealed, context.namespace()), &group.id).await?;
    let upper = upper_members::present_ids(core, context, MemberKind::Entity, &upper.entities).await?;
    let count = own_members + upper.len();
    let parents = existing_groups(core, context, &group.parents).await?.len();
    let mut shown = json!({ "name": group.name, "num_member_entities": count, "num_parent_groups": parents });
    if let Some(alias) = &group.alias {
        let alias = alias_to_json(core, context, alias, &group.id).await?;
        for field in ["id", "mount_accessor", "mount_path", "mount_type", "name"] {
            shown["alias"][field] = alias[field].clone();
        }
    }
    Ok(shown)
}

pub(super) async fn write_group_alias(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let id = if context.param().is_empty() { optional_text(context, "id")? } else { Some(context.param().to_string()) };
    let known = match &id {
        Some(id) => Some(
            store::group_by_alias_id(context.txn, id).await?.ok_or_else(|| Error::invalid("invalid group alias ID"))?,
        ),
        None => None,
    };
    let before = known.as_ref().and_then(|group| group.alias.clone());
    if let Some(alias) = &before {
        context.check_path_not_denied(&format!("identity/group-alias/id/{}", alias.id), &[])?;
    }
    let name = optional_text(context, "name")?.or_else(|| before.as_ref().map(|alias| alias.name.clone()));
    let name = name.ok_or_else(|| Error::invalid("missing alias name"))?;
    let accessor =
        optional_text(context, "mount_accessor")?.or_else(|| before.as_ref().map(|alias| alias.mount_accessor.clone()));
    let accessor = accessor.ok_or_else(|| Error::invalid("missing mount_accessor"))?;
    require_mount(core, context, &accessor).await?;
    let canonical = optional_text(context, "canonical_id")?.or_else(|| known.as_ref().map(|group| group.id.clone()));
    let stored = match canonical {
        Some(id) => {
            let group = store::group(context.txn, &id).await?;
            Some(group.ok_or_else(|| Error::invalid("invalid group ID given in 'canonical_id'"))?)
        }
        None => None,
    };
    // An alias without a group gets a new one.
    let group = stored.clone().unwrap_or_else(|| Group { external: true, ..new_group(core, context) });
    for owner in known.iter().chain([&group]) {
        super::check_owner_not_denied(context, "group", &owner.id, &owner.name)?;
    }
    if !group.external {
        return Err(Error::invalid("alias can't be set on an internal group"));
    }
    let taken = store::group_by_alias(context.txn, &accessor, &name).await?;
    if taken.is_some_and(|other| other.alias.as_ref().map(|alias| &alias.id) != before.as_ref().map(|alias| &alias.id))
    {
        return Err(Error::invalid("a group alias with this name and mount already exists"));
    }
    if let Some(old) = known.as_ref().filter(|old| old.id != group.id) {
        let without = Group { alias: None, ..old.clone() };
        store::change_group(context.txn, Some(old), Some(&without));
    }
    let alias = Alias {
        id: before.as_ref().map_or_else(|| core.runtime.entropy.uuid(), |alias| alias.id.clone()),
        name,
        mount_accessor: accessor,
        created: before.as_ref().map_or(context.now, |alias| alias.created),
        updated: context.now,
        ..Alias::default()
    };
    let mut warnings = Vec::new();
    // A group has only one alias, so the new one also replaces that of its new owner.
    for owner in [known.as_ref().filter(|old| old.id != group.id), Some(&group)].into_iter().flatten() {
        if owner.alias.as_ref().is_some_and(|old| owner.id != group.id || !super::is_same_alias(old, &alias)) {
            let mut reads = core.state.begin_in(context.unsealed, context.namespace());
            let name = format!("group {}", owner.id);
            let found = Box::pin(core.group_restrictions(context.unsealed, &mut reads, &owner.id)).await?;
            if owner.id == group.id {
                warnings.extend(super::lost_alias_warnings(&name, found));
            } else {
                let kept = Box::pin(core.group_restrictions(context.unsealed, &mut reads, &group.id)).await?;
                super::check_restrictions_kept(&name, &found, &kept)?;
            }
        }
    }
    let answer = json!({ "id": alias.id, "canonical_id": group.id });
    let changed = Group { alias: Some(alias), updated: context.now, ..group.clone() };
    store::change_group(context.txn, stored.as_ref(), Some(&changed));
    Ok(Response { warnings, ..Response::data(answer) })
}

pub(super) async fn read_group_alias(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let group = store::group_by_alias_id(context.txn, context.param()).await?.ok_or(Error::Absent)?;
    let alias = group.alias.as_ref().ok_or(Error::Absent)?;
    alias_response(core, context, alias, &group.id).await
}

pub(super) async fn delete_group_alias(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    if let Some(group) = store::group_by_alias_id(context.txn, context.param()).await? {
        super::check_owner_not_denied(context, "group", &group.id, &group.name)?;
        let without = Group { alias: None, updated: context.now, ..group.clone() };
        store::change_group(context.txn, Some(&group), Some(&without));
    }
    Ok(Response::empty())
}

pub(super) async fn look_up_group(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let found = match (
        optional_text(context, "id")?,
        optional_text(context, "name")?,
        optional_text(context, "alias_id")?,
        optional_text(context, "alias_name")?,
    ) {
        (Some(id), ..) => store::group(context.txn, &id).await?,
        (_, Some(name), ..) => store::group_by_name(context.txn, &name).await?,
        (_, _, Some(id), _) => store::group_by_alias_id(context.txn, &id).await?,
        (_, _, _, Some(name)) => {
            let accessor = context.request.required_text("alias_mount_accessor")?;
            store::group_by_alias(context.txn, &accessor, &name).await?
        }
        _ => return Err(Error::invalid("query parameter not supplied")),
    };
    match found {
        Some(group) => {
            check_not_denied(context, "group", &group.id, &group.name)?;
            group_response(core, context, &group).await
        }
        None => Ok(Response::empty()),
    }
}
