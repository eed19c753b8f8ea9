//! Refuses a new restriction of an entity that its twin would escape, until an operator has said that twins are different people.

use std::collections::{BTreeMap, BTreeSet};

use crate::Core;
use crate::api::endpoint::EndpointContext;
use crate::api::identity::{members, temporary};
use crate::request::restrictions::Restriction;
use crate::request::second_factor::Enforcement;
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::policy::Policy;
use holdfast_backend::policy::name::normalize_list;
use holdfast_backend::policy::parse::is_restricting;
use holdfast_node::identity::alias::can_have_twins;
use holdfast_node::identity::{Alias, Entity, Group, store, twins};
use holdfast_node::mounts::table::MountClass;
use holdfast_node::state::UnsealedKeys;
use holdfast_raft::barrier::BarrierTxn;

/// Number of entities whose twins join the read set, whose size is limited.
const TRACKED_MAX: usize = 100;

type Ids = BTreeSet<String>;

/// The other entity, and the accessor of the mount at which it is a twin.
type Twin = (Entity, String);

/// Checks the aliases that `old` has had, and that `new` has now. `new` may be another entity, after a merge or a move.
pub(super) async fn check_entity(
    core: &Core,
    context: &mut EndpointContext<'_>,
    old: &Entity,
    new: &Entity,
) -> Result<()> {
    let kept = new.aliases.iter().filter(|alias| old.aliases.iter().any(|own| own.id == alias.id));
    let owner = Entity { id: old.id.clone(), aliases: kept.cloned().collect(), ..Entity::default() };
    let except = new.merged.iter().chain([&new.id]).cloned().collect();
    let (unsealed, found) = (context.unsealed, find_twins(context.txn, &owner, &except).await?);
    if found.is_empty() {
        return Ok(());
    }
    let before = core.entity_restrictions(unsealed, context.txn, old).await?;
    let mut added = core.entity_restrictions(unsealed, context.txn, new).await?;
    added.retain(|restriction| !before.contains(restriction));
    check_restricted(core, unsealed, context.txn, &found, &added).await
}

/// Checks the next version of a policy: if it has a new restriction, twins must all have the policy, or all lack it.
pub(crate) async fn check_policy(
    core: &Core,
    unsealed: &UnsealedKeys,
    txn: &mut BarrierTxn,
    old: Option<&Policy>,
    (name, new): (&str, &Policy),
) -> Result<()> {
    let kept = BTreeMap::from_iter(old.iter().flat_map(|old| &old.rules).map(|rule| (&rule.path, rule)));
    if new.rules.iter().all(|rule| !is_restricting(rule) || kept.get(&rule.path) == Some(&rule)) {
        return Ok(());
    }
    for (index, set) in twins::sets(txn, core.raft.cluster_version()).await?.into_iter().enumerate() {
        let mut untracked = (index >= TRACKED_MAX).then(|| core.state.begin_in(unsealed, txn.namespace()));
        let (txn, mut is_held, mut escaping) = (untracked.as_mut().unwrap_or(&mut *txn), false, None);
        for twin in twins::entities_in_set(txn, &set).await? {
            match core.access.entities.policies_in_txn(txn, &twin.0).await?.iter().any(|own| own == name) {
                true => is_held = true,
                false => escaping = Some(twin),
            }
        }
        if let Some(twin) = escaping.filter(|_| is_held)
            && !twins::are_different_people(txn, &twin.1).await?
        {
            return Err(escape_error(&twin));
        }
    }
    Ok(())
}

/// Checks the policies of `group`, and the members in the request. Call this before the transaction changes either.
pub(super) async fn check_group(core: &Core, context: &mut EndpointContext<'_>, group: &Group) -> Result<()> {
    let (entities, groups) = (context.request.list("member_entity_ids")?, context.request.list("member_group_ids")?);
    if !may_have_twins(core, context).await? {
        return Ok(());
    }
    let kept = match entities.is_some() || groups.is_some() {
        true => core.group_restrictions(context.unsealed, context.txn, &group.id).await?,
        false => Vec::new(),
    };
    let old = normalize_list(store::group(context.txn, &group.id).await?.map(|old| old.policies).unwrap_or_default());
    let new = normalize_list(&group.policies).into_iter().filter(|name| !old.contains(name)).collect();
    let added = core.restricting_policies(context.unsealed, context.namespace(), new).await?;
    if kept.is_empty() && added.is_empty() {
        return Ok(());
    }
    let before = entities_of(core, context, vec![group.id.clone()]).await?;
    let mut after = entities_of(core, context, groups.unwrap_or_else(|| group.members.clone())).await?;
    after.extend(own_entities(core, context, group, entities).await?);
    check_entities(core, context, (&before, &after), &kept).await?;
    check_entities(core, context, (&Ids::new(), &after), &added).await
}

pub(super) async fn check_member(
    core: &Core,
    context: &mut EndpointContext<'_>,
    group: &str,
    entity: &Entity,
) -> Result<()> {
    let found = find_twins(context.txn, entity, &Ids::new()).await?;
    if found.is_empty() {
        return Ok(());
    }
    let added = core.group_restrictions(context.unsealed, context.txn, group).await?;
    check_restricted(core, context.unsealed, context.txn, &found, &added).await
}

pub(super) async fn check_enforcement(
    core: &Core,
    context: &mut EndpointContext<'_>,
    old: Option<&Enforcement>,
    new: &Enforcement,
) -> Result<()> {
    if !may_have_twins(core, context).await? {
        return Ok(());
    }
    let [mut before, mut after] = [Ids::new(), Ids::new()];
    for (ids, enforcement) in [(&mut before, old), (&mut after, Some(new))] {
        let Some(enforcement) = enforcement else { continue };
        *ids = entities_of(core, context, enforcement.identity_group_ids.clone()).await?;
        ids.extend(enforcement.identity_entity_ids.iter().cloned());
    }
    check_entities(core, context, (&before, &after), &[Restriction::SecondFactor]).await
}

async fn may_have_twins(core: &Core, context: &EndpointContext<'_>) -> Result<bool> {
    let router = core.mounts.table_of(context.unsealed, context.namespace()).await?;
    Ok(router.all(MountClass::Auth).any(|found| can_have_twins(&found.record.accessor)))
}

/// Returns the entities of these groups and of all groups in them.
async fn entities_of(core: &Core, context: &mut EndpointContext<'_>, mut groups: Vec<String>) -> Result<Ids> {
    let (mut entities, mut seen) = (Ids::new(), Ids::new());
    while let Some(id) = groups.pop() {
        if seen.insert(id.clone())
            && let Some(group) = store::group(context.txn, &id).await?
        {
            entities.extend(own_entities(core, context, &group, None).await?);
            groups.extend(group.members);
        }
    }
    Ok(entities)
}

/// `permanent` replaces the stored list. An external group counts as empty: each twin joins it by its own login.
async fn own_entities(
    core: &Core,
    context: &EndpointContext<'_>,
    group: &Group,
    permanent: Option<Vec<String>>,
) -> Result<Ids> {
    let mut entities = match permanent {
        _ if group.external => return Ok(Ids::new()),
        Some(given) => Ids::from_iter(given),
        None => members::list(core, context, &group.id).await?,
    };
    let for_a_while = temporary::members(core, context, &group.id).await?;
    entities.extend(for_a_while.iter().filter_map(|member| member["entity_id"].as_str().map(String::from)));
    Ok(entities)
}

/// Checks the restrictions that all entities `after` have, and that those `before` had already.
async fn check_entities(
    core: &Core,
    context: &mut EndpointContext<'_>,
    (before, after): (&Ids, &Ids),
    restrictions: &[Restriction],
) -> Result<()> {
    if restrictions.is_empty() {
        return Ok(());
    }
    for (index, id) in after.difference(before).enumerate() {
        let mut untracked = (index >= TRACKED_MAX).then(|| core.state.begin_in(context.unsealed, context.namespace()));
        let txn = untracked.as_mut().unwrap_or(&mut *context.txn);
        if let Some(entity) = store::entity(txn, id).await? {
            let found = find_twins(txn, &entity, after).await?;
            check_restricted(core, context.unsealed, txn, &found, restrictions).await?;
        }
    }
    Ok(())
}

/// Returns the twins that may be the same person, except for those with these ids.
async fn find_twins(txn: &mut BarrierTxn, entity: &Entity, except: &Ids) -> Result<Vec<Twin>> {
    let mut found = Vec::new();
    for Alias { mount_accessor, name, .. } in &entity.aliases {
        let mut others = twins::entities(txn, mount_accessor, name).await?.unwrap_or_default();
        others.retain(|other| other.id != entity.id && !except.contains(&other.id));
        if !others.is_empty() && !twins::are_different_people(txn, mount_accessor).await? {
            found.extend(others.into_iter().map(|other| (other, mount_accessor.clone())));
        }
    }
    Ok(found)
}

async fn check_restricted(
    core: &Core,
    unsealed: &UnsealedKeys,
    txn: &mut BarrierTxn,
    found: &[Twin],
    added: &[Restriction],
) -> Result<()> {
    for twin in found {
        let kept = core.entity_restrictions(unsealed, txn, &twin.0).await?;
        if added.iter().any(|restriction| !kept.contains(restriction)) {
            return Err(escape_error(twin));
        }
    }
    Ok(())
}

fn escape_error((other, mount_accessor): &Twin) -> Error {
    Error::invalid(format!(
        "an alias of the entity {} differs only in case, and would escape this restriction: merge the entities, or confirm \
         two people by writing mount_accessor={mount_accessor} ignore_case=false to identity/entity-alias/matching",
        other.id
    ))
}
