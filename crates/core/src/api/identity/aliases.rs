//! `identity/entity-alias*`: aliases, which connect entities with logins.

use serde_json::json;

use crate::Core;
use crate::api::endpoint::EndpointContext;
use crate::api::identity::{alias_response, alias_to_json, optional_text, require_mount};
use crate::api::references::policies::check_alias_rename;
use crate::request::login::AliasCreator;
use holdfast_backend::logical::list_page::ListPage;
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_base::records::schema::Kind;
use holdfast_node::identity::alias_search::AliasOwner;
use holdfast_node::identity::resolve::unique_entity_name;
use holdfast_node::identity::twins::{self, CaseRule};
use holdfast_node::identity::{Alias, Entity, alias, barred, check_metadata, store};

pub(super) async fn write_alias(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let id = if context.param().is_empty() { optional_text(context, "id")? } else { Some(context.param().to_string()) };
    let canonical = optional_text(context, "canonical_id")?.or(optional_text(context, "entity_id")?);
    let custom = context.request.text_map("custom_metadata")?;
    custom.as_ref().map_or(Ok(()), |custom| check_metadata("custom_metadata", custom))?;
    let by_id = match &id {
        Some(id) => store::entity_by_alias_id(context.txn, id).await?,
        None => None,
    };
    let known = by_id.as_ref().and_then(|entity| entity.aliases.iter().find(|alias| Some(&alias.id) == id.as_ref()));
    if id.is_some() && known.is_none() {
        return Err(Error::invalid("invalid alias ID"));
    }
    let name = optional_text(context, "name")?.or_else(|| known.map(|alias| alias.name.clone()));
    let name = name.ok_or_else(|| Error::invalid("'name' must be provided"))?;
    let accessor =
        optional_text(context, "mount_accessor")?.or_else(|| known.map(|alias| alias.mount_accessor.clone()));
    let accessor = accessor.ok_or_else(|| Error::invalid("'mount_accessor' must be provided"))?;
    require_mount(core, context, &accessor).await?;

    // The entity that has the alias now, found by the alias's id or else by its name.
    let before = match by_id {
        Some(entity) => Some(entity),
        None => store::entity_by_alias(context.txn, &accessor, &name).await?,
    };
    let taken = store::entity_by_alias(context.txn, &accessor, &name).await?;
    if taken.as_ref().map(|entity| &entity.id) != before.as_ref().map(|entity| &entity.id) && taken.is_some() {
        return Err(Error::invalid("alias with the same name and mount already belongs to another entity"));
    }
    let old_alias = before.as_ref().and_then(|entity| match &id {
        Some(id) => entity.aliases.iter().find(|alias| alias.id == *id),
        None => entity.alias_at(&accessor),
    });
    if let Some(alias) = old_alias {
        context.check_path_not_denied(&format!("identity/entity-alias/id/{}", alias.id), &[])?;
    }
    if old_alias.is_none_or(|old| old.name != name || old.mount_accessor != accessor) {
        let renamed = before.as_ref().map_or("", |entity| entity.id.as_str());
        let creator = AliasCreator::Operator { renamed };
        if let Some(reason) = core.twin_conflict(context.unsealed, context.txn, &accessor, &name, creator).await? {
            return Err(Error::invalid(reason));
        }
    }
    let alias = Alias {
        id: old_alias.map_or_else(|| core.runtime.entropy.uuid(), |alias| alias.id.clone()),
        name,
        mount_accessor: accessor.clone(),
        metadata: old_alias.map(|alias| alias.metadata.clone()).unwrap_or_default(),
        custom_metadata: custom.or(old_alias.map(|alias| alias.custom_metadata.clone())).unwrap_or_default(),
        created: old_alias.map_or(context.now, |alias| alias.created),
        updated: context.now,
    };
    let target = match (&canonical, &before) {
        (Some(id), Some(before)) if *id == before.id => before.clone(),
        (Some(id), _) => {
            let found = store::entity(context.txn, id).await?;
            found.ok_or_else(|| Error::invalid("invalid canonical ID"))?
        }
        (None, Some(before)) => before.clone(),
        (None, None) => {
            let id = core.runtime.entropy.uuid();
            let name = unique_entity_name(context.txn, &id).await?;
            Entity { name, id, created: context.now, updated: context.now, ..Entity::default() }
        }
    };
    for owner in before.iter().chain([&target]) {
        super::check_owner_not_denied(context, "entity", &owner.id, &owner.name)?;
    }
    let mut warnings = Vec::new();
    if let Some((owner, old)) = before.as_ref().zip(old_alias)
        && (owner.id != target.id || !super::is_same_alias(old, &alias))
    {
        let (unsealed, reads) = (context.unsealed, &mut core.state.begin_in(context.unsealed, context.namespace()));
        let (name, found) =
            (format!("entity {}", owner.id), Box::pin(core.entity_restrictions(unsealed, reads, owner)).await?);
        if owner.id != target.id {
            super::check_restrictions_kept(
                &name,
                &found,
                &Box::pin(core.entity_restrictions(unsealed, reads, &target)).await?,
            )?;
        }
        if !super::is_same_alias(old, &alias) {
            Box::pin(check_alias_rename(core, context, old)).await?;
            warnings.extend(super::bar_lost_alias(context, owner, old, &found));
        }
    }
    barred::lift(context.txn, &accessor, &alias.name);
    let mut changed = target.clone();
    changed.aliases.retain(|own| own.id != alias.id);
    if changed.alias_at(&accessor).is_some() {
        return Err(Error::invalid("entity already has an alias at this mount"));
    }
    changed.aliases.push(alias.clone());
    // If the alias moves to another entity, the same commit removes it from the old one.
    if let Some(before) = before.as_ref().filter(|before| before.id != changed.id) {
        Box::pin(super::twins::check_entity(core, context, before, &changed)).await?;
        let mut without = before.clone();
        without.aliases.retain(|own| own.id != alias.id);
        store::change_entity(context.txn, Some(before), Some(&without));
    }
    let existed = store::entity(context.txn, &changed.id).await?.is_some();
    store::change_entity(context.txn, Some(&target).filter(|_| existed), Some(&changed));
    Ok(Response { warnings, ..Response::data(json!({ "id": alias.id, "canonical_id": changed.id })) })
}

pub(super) async fn read_alias(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let entity = store::entity_by_alias_id(context.txn, context.param()).await?.ok_or(Error::Absent)?;
    let alias = entity.aliases.iter().find(|alias| alias.id == context.param()).ok_or(Error::Absent)?;
    alias_response(core, context, alias, &entity.id).await
}

pub(super) async fn delete_alias(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    if let Some(entity) = store::entity_by_alias_id(context.txn, context.param()).await? {
        super::check_owner_not_denied(context, "entity", &entity.id, &entity.name)?;
        let mut without = entity.clone();
        for lost in without.aliases.extract_if(.., |alias| alias.id == context.params[0]) {
            barred::keep_disabled(context.txn, &entity, &lost);
        }
        without.updated = context.now;
        store::change_entity(context.txn, Some(&entity), Some(&without));
    }
    Ok(Response::empty())
}

pub(super) async fn list_aliases(
    core: &Core,
    context: &mut EndpointContext<'_>,
    owner: AliasOwner,
) -> Result<Response> {
    let (mut after, mut page) = (context.list_position.to_string(), ListPage::default());
    loop {
        let found = owner.page(&mut core.state.begin_in(context.unsealed, context.namespace()), &after).await?;
        for (alias, canonical_id) in &found.aliases {
            page.push(&alias.id, alias_to_json(core, context, alias, canonical_id).await?);
        }
        match found.next {
            Some(next) if page.is_full() => return page.continue_at(&next),
            Some(next) => after = next,
            None => return page.finish(false),
        }
    }
}

pub(super) async fn read_matching(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let accessor = context.request.required_text("mount_accessor")?;
    require_mount(core, context, &accessor).await?;
    let rule = match alias::can_have_twins(&accessor) {
        true => twins::case_rule(context.txn, &accessor).await?,
        false => CaseRule::Ignored,
    };
    let entities = twins::owners_of_twins(context.txn, Kind::EntityAlias, &accessor).await?;
    let groups = twins::owners_of_twins(context.txn, Kind::GroupAlias, &accessor).await?;
    Ok(Response::data(json!({
        "ignore_case": rule == CaseRule::Ignored,
        "ignore_group_case": rule != CaseRule::Exact,
        "entity_twins": entities,
        "group_twins": groups,
    })))
}

pub(super) async fn write_matching(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let accessor = context.request.required_text("mount_accessor")?;
    require_mount(core, context, &accessor).await?;
    let ignores_case = context.request.flag("ignore_case")?.unwrap_or_default();
    if !ignores_case && !alias::can_have_twins(&accessor) {
        return Err(Error::field("ignore_case", "this auth method always ignores the case of aliases"));
    }
    twins::set_ignores_case(context.txn, &accessor, ignores_case);
    Ok(Response::empty())
}
