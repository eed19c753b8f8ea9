//! `identity/entity*`: entities.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use crate::Core;
use crate::api::endpoint::EndpointContext;
use crate::api::identity::records::RecordCursor;
use crate::api::identity::{
    LookupBy, alias_to_json, check_name_not_denied, check_not_denied, optional_text, policies_to_store,
};
use crate::api::references::policies::{check_merge, check_rename, merge_warnings};
use holdfast_backend::fields::check_write_path;
use holdfast_backend::logical::list_page::ListPage;
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_backend::policy::name::normalize_list;
use holdfast_base::limits;
use holdfast_base::records::schema::Kind;
use holdfast_node::identity::resolve::unique_entity_name;
use holdfast_node::identity::{Entity, barred, check_metadata, pending_members, store};

/// Returns the entity that the request names.
async fn requested_entity(context: &mut EndpointContext<'_>, by: LookupBy) -> Result<Option<Entity>> {
    let found = match by {
        LookupBy::Id => store::entity(context.txn, context.param()).await?,
        LookupBy::Name => store::entity_by_name(context.txn, context.param()).await?,
        LookupBy::Body => match optional_text(context, "id")? {
            Some(id) => {
                let found = store::entity(context.txn, &id).await?;
                Some(found.ok_or_else(|| Error::invalid("entity not found from id"))?)
            }
            None => match optional_text(context, "name")? {
                Some(name) => store::entity_by_name(context.txn, &name).await?,
                None => None,
            },
        },
    };
    if let Some(entity) = &found {
        super::check_requested(context, "entity", &entity.id, &entity.name)?;
    }
    Ok(found)
}

pub(super) async fn write_entity(core: &Core, context: &mut EndpointContext<'_>, by: LookupBy) -> Result<Response> {
    let old = requested_entity(context, by).await?;
    if old.is_none() && by == LookupBy::Id {
        return Err(Error::invalid("entity not found from id"));
    }
    let mut entity = old.clone().unwrap_or_else(|| {
        let id = core.runtime.entropy.uuid();
        Entity { id, created: context.now, ..Entity::default() }
    });
    if old.is_none() {
        entity.name = unique_entity_name(context.txn, &entity.id).await?;
    }
    let name = if by == LookupBy::Name { Some(context.param().to_string()) } else { optional_text(context, "name")? };
    if let Some(name) = name {
        let other = store::entity_by_name(context.txn, &name).await?;
        if other.is_some_and(|other| other.id != entity.id) {
            return Err(Error::invalid("entity name is already in use"));
        }
        entity.name = name;
        check_name_not_denied(context, "entity", &entity.name)?;
    }
    if let Some(metadata) = context.request.text_map("metadata")? {
        check_metadata("metadata", &metadata)?;
        entity.metadata = metadata;
    }
    if let Some(policies) = context.request.list("policies")? {
        entity.policies = policies_to_store(&policies)?;
    }
    entity.disabled = context.request.flag("disabled")?.unwrap_or(entity.disabled);
    entity.updated = context.now;
    if let Some(old) = old.as_ref().filter(|old| old.disabled != entity.disabled || old.policies != entity.policies) {
        Box::pin(super::twins::check_entity(core, context, old, &entity)).await?;
    }
    store::change_entity(context.txn, old.as_ref(), Some(&entity));
    Ok(match old {
        Some(old) if old.name != entity.name => Response {
            warnings: check_rename(core, context, "entity", &old.id, [&old.name, &entity.name]).await?,
            ..Response::empty()
        },
        Some(_) => Response::empty(),
        None => Response::data(json!({ "id": entity.id, "name": entity.name, "aliases": null })),
    })
}

pub(super) async fn read_entity(core: &Core, context: &mut EndpointContext<'_>, by: LookupBy) -> Result<Response> {
    let entity = requested_entity(context, by).await?.ok_or(Error::Absent)?;
    entity_response(core, context, &entity).await
}

async fn entity_response(core: &Core, context: &mut EndpointContext<'_>, entity: &Entity) -> Result<Response> {
    let (entity, mut aliases) = (pending_members::with_present_groups(context.txn, entity).await?, Vec::new());
    for alias in &entity.aliases {
        aliases.push(alias_to_json(core, context, alias, &entity.id).await?);
    }
    let direct = entity.groups_at(context.now);
    let inherited = ancestors_of_groups(context, &direct).await?;
    let all: Vec<&String> = direct.iter().chain(&inherited).collect();
    Ok(Response::data(json!({
        "aliases": aliases,
        "creation_time": entity.created.rfc3339(),
        "direct_group_ids": direct,
        "disabled": entity.disabled,
        "group_ids": all,
        "id": entity.id,
        "inherited_group_ids": inherited,
        "last_update_time": entity.updated.rfc3339(),
        "merged_entity_ids": if entity.merged.is_empty() { Value::Null } else { json!(entity.merged) },
        "metadata": if entity.metadata.is_empty() { Value::Null } else { json!(entity.metadata) },
        "name": entity.name,
        "namespace_id": context.authorized.namespace.public_id(),
        "policies": entity.policies,
    })))
}

/// Returns all direct and indirect parents of these groups.
async fn ancestors_of_groups(context: &mut EndpointContext<'_>, groups: &[String]) -> Result<Vec<String>> {
    let (mut seen, mut next) = (BTreeSet::new(), groups.to_vec());
    while let Some(id) = next.pop() {
        let Some(group) = store::group(context.txn, &id).await? else {
            // A group may keep the id of a deleted parent.
            seen.remove(&id);
            continue;
        };
        for parent in group.parents {
            if seen.len() < limits::GROUPS_OF_AN_ENTITY && seen.insert(parent.clone()) {
                next.push(parent);
            }
        }
    }
    seen.retain(|id| !groups.contains(id));
    Ok(seen.into_iter().collect())
}

fn remove_entity(context: &mut EndpointContext<'_>, entity: &Entity) {
    entity.aliases.iter().for_each(|alias| barred::keep_disabled(context.txn, entity, alias));
    store::change_entity(context.txn, Some(entity), None);
}

pub(super) async fn delete_entity(_: &Core, context: &mut EndpointContext<'_>, by: LookupBy) -> Result<Response> {
    check_write_path(context.param())?;
    if let Some(entity) = requested_entity(context, by).await? {
        remove_entity(context, &entity);
    }
    Ok(Response::empty())
}

pub(super) async fn delete_entities(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let ids = context.request.list("entity_ids")?.unwrap_or_default();
    if ids.len() > limits::IDENTITY_CHANGES {
        return Err(Error::invalid(format!("a request can change at most {} entities", limits::IDENTITY_CHANGES)));
    }
    for id in ids {
        if let Some(entity) = store::entity(context.txn, &id).await? {
            check_not_denied(context, "entity", &entity.id, &entity.name)?;
            remove_entity(context, &entity);
        }
    }
    Ok(Response::empty())
}

/// Merges entities into another one, which gets their aliases, tokens, second factors and groups, and so the policies
/// of these groups. The entities' own policies are not kept, so the target must have those that restrict.
pub(super) async fn merge_entities(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let to = context.request.required_text("to_entity_id")?;
    let (mut from, mut seen) = (context.request.list("from_entity_ids")?.unwrap_or_default(), BTreeSet::new());
    from.retain(|id| seen.insert(id.clone()));
    let kept = context.request.list("conflicting_alias_ids_to_keep")?.unwrap_or_default();
    for id in from.iter().take(limits::IDENTITY_CHANGES).chain([&to]) {
        pending_members::settle(context.txn, id).await?;
    }
    let old =
        store::entity(context.txn, &to).await?.ok_or_else(|| Error::invalid("entity id to merge to is invalid"))?;
    check_not_denied(context, "entity", &old.id, &old.name)?;
    if from.len() > limits::IDENTITY_CHANGES {
        return Err(Error::invalid(format!("a request can change at most {} entities", limits::IDENTITY_CHANGES)));
    }
    core.inherit_mfa_secrets(context.unsealed, context.txn, &to, &from).await?;
    let (mut merged, mut changed_groups, mut lost_policies) = (old.clone(), BTreeSet::new(), BTreeSet::new());
    let (mut warnings, mut sources) = (merge_warnings(core, context, &from).await, Vec::new());
    for id in from {
        if id == to {
            return Err(Error::invalid("to_entity_id should not be present in from_entity_ids"));
        }
        let ended = store::entity(context.txn, &id).await?;
        let ended = ended.ok_or_else(|| Error::invalid("entity id to merge from is invalid"))?;
        check_not_denied(context, "entity", &ended.id, &ended.name)?;
        // Its tokens and logins would work again as those of the target.
        if ended.disabled && !old.disabled {
            return Err(Error::invalid(format!(
                "the entity {id} is disabled, and a merge would let its tokens and logins in again: enable it first"
            )));
        }
        for alias in &ended.aliases {
            let both = merged.aliases.iter().position(|own| own.mount_accessor == alias.mount_accessor);
            match both {
                None => merged.aliases.push(alias.clone()),
                Some(own) if kept.contains(&alias.id) => merged.aliases[own] = alias.clone(),
                Some(own) if kept.contains(&merged.aliases[own].id) => {}
                Some(own) => {
                    let own = &merged.aliases[own];
                    return Err(Error::invalid(format!(
                        "toEntity and at least one fromEntity have aliases with the same mount accessor, repeat the \
                         merge request specifying exactly one fromEntity, clashes: at {}, the aliases {} ({:?}) and {} \
                         ({:?}); give the id of the one to keep in conflicting_alias_ids_to_keep",
                        own.mount_accessor, own.id, own.name, alias.id, alias.name
                    )));
                }
            }
        }
        merged.groups.extend(ended.groups.iter().cloned());
        merged.temporary.extend(ended.temporary.iter().cloned());
        changed_groups.extend(ended.groups.iter().cloned());
        lost_policies.extend(ended.policies.iter().cloned());
        merged.merged.push(ended.id.clone());
        merged.merged.extend(ended.merged.iter().cloned());
        store::change_entity(context.txn, Some(&ended), None);
        sources.push(ended);
    }
    check_merge(core, context, &sources, &old).await?;
    for owner in sources.iter().chain([&old]) {
        warnings.extend(check_dropped_aliases(core, context, owner, &merged).await?);
    }
    // A request that sets a group's members has only the group's record in its read set, not the list of members. Without
    // this write it could miss the new member, which would keep the group's policies after its removal.
    for id in changed_groups {
        if let Some(group) = store::group(context.txn, &id).await? {
            store::change_group(context.txn, Some(&group), Some(&group));
        }
    }
    merged.groups.sort();
    merged.groups.dedup();
    merged.temporary.sort_by_key(|it| (it.group.clone(), std::cmp::Reverse(it.expires)));
    merged.temporary.dedup_by(|later, first| later.group == first.group);
    merged.updated = context.now;
    for owner in sources.iter().chain([&old]) {
        Box::pin(super::twins::check_entity(core, context, owner, &merged)).await?;
    }
    store::change_entity(context.txn, Some(&old), Some(&merged));
    let kept_policies = core.access.entities.policies_in_txn(context.txn, &merged).await?;
    let lost_policies =
        normalize_list(&lost_policies).into_iter().filter(|name| !kept_policies.contains(name)).collect();
    let lost = core.restricting_policies(context.unsealed, context.namespace(), lost_policies).await?;
    super::check_restrictions_kept("merged entity", &lost, &[])?;
    Ok(Response { warnings, ..Response::empty() })
}

/// The next login with a dropped alias would get a new entity, without the restrictions of `owner`.
async fn check_dropped_aliases(
    core: &Core,
    context: &mut EndpointContext<'_>,
    owner: &Entity,
    merged: &Entity,
) -> Result<Vec<String>> {
    let kept = BTreeSet::from_iter(merged.aliases.iter().map(|alias| &alias.id));
    let lost = Vec::from_iter(owner.aliases.iter().filter(|alias| !kept.contains(&alias.id)));
    let Some(dropped) = lost.first() else { return Ok(Vec::new()) };
    if owner.disabled {
        return Err(Error::invalid(format!(
            "the entity {} is disabled, and its dropped alias {} could log in again: delete that user and its alias first",
            owner.id, dropped.id
        )));
    }
    let mut reads = core.state.begin_in(context.unsealed, context.namespace());
    let found = Box::pin(core.entity_restrictions(context.unsealed, &mut reads, owner)).await?;
    Ok(lost.into_iter().filter_map(|alias| super::bar_lost_alias(context, owner, alias, &found)).collect())
}

pub(super) async fn list_entities(core: &Core, context: &mut EndpointContext<'_>, by_name: bool) -> Result<Response> {
    let (mut entities, mut page) = (RecordCursor::new(core, context, Kind::Entity)?, ListPage::default());
    while let Some(entity) = entities.next::<Entity>().await? {
        match by_name {
            true => page.push_name(entity.name),
            false => page.push(&entity.id, entity_summary(core, context, &entity).await?),
        }
        if page.is_full() {
            return page.continue_at(&entity.id);
        }
    }
    page.finish(false)
}

async fn entity_summary(core: &Core, context: &EndpointContext<'_>, entity: &Entity) -> Result<Value> {
    let mut aliases = Vec::new();
    for alias in &entity.aliases {
        let shown = alias_to_json(core, context, alias, &entity.id).await?;
        let few = ["id", "mount_accessor", "mount_path", "mount_type", "name"];
        aliases.push(Value::from(Map::from_iter(few.map(|key| (key.to_string(), shown[key].clone())))));
    }
    let aliases = if aliases.is_empty() { Value::Null } else { aliases.into() };
    Ok(json!({ "name": entity.name, "aliases": aliases }))
}

pub(super) async fn look_up_entity(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let found = match (
        optional_text(context, "id")?,
        optional_text(context, "name")?,
        optional_text(context, "alias_id")?,
        optional_text(context, "alias_name")?,
    ) {
        (Some(id), ..) => store::entity(context.txn, &id).await?,
        (_, Some(name), ..) => store::entity_by_name(context.txn, &name).await?,
        (_, _, Some(id), _) => store::entity_by_alias_id(context.txn, &id).await?,
        (_, _, _, Some(name)) => {
            let accessor = context.request.required_text("alias_mount_accessor")?;
            store::entity_by_alias(context.txn, &accessor, &name).await?
        }
        _ => return Err(Error::invalid("query parameter not supplied")),
    };
    match found {
        Some(entity) => {
            check_not_denied(context, "entity", &entity.id, &entity.name)?;
            entity_response(core, context, &entity).await
        }
        None => Ok(Response::empty()),
    }
}
