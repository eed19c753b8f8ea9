//! Finds the entity of a login, and the policies of entities and groups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::identity::cache::EntityCache;
use crate::identity::twins::{self, CaseRule};
use crate::identity::{Alias, Entity, Group, pending_members, store, template};
use crate::mounts::table::Mount;
use crate::state::UnsealedKeys;
use crate::state::views::VersionedRecord;
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::policy::name::normalize_list;
use holdfast_base::limits;
use holdfast_raft::barrier::BarrierTxn;

/// The entity of a token, with its groups and policies. All fields are empty for a token without an entity.
#[derive(Default)]
pub struct Identity {
    /// Policies in addition to those of the token.
    pub policies: Vec<String>,
    pub entity: Option<VersionedRecord<Entity>>,
    /// Groups of the entity, and the groups above them.
    pub groups: Vec<VersionedRecord<Group>>,
}

impl Identity {
    /// Returns the value of a name in a policy template.
    pub fn template_value(&self, name: &str) -> Option<String> {
        template::resolve_placeholder(
            name,
            &self.entity.as_ref()?.record,
            self.groups.iter().map(|group| &*group.record),
        )
    }
}

/// Returns a name for a new entity. It must be unique, because policies may contain it in paths.
pub async fn unique_entity_name(txn: &mut BarrierTxn, id: &str) -> Result<String> {
    let short = format!("entity_{}", &id[..8]);
    let taken = store::entity_by_name(txn, &short).await?.is_some();
    Ok(if taken { format!("entity_{id}") } else { short })
}

/// Returns the error for a caller with too many groups. Leaving some out could lift a `deny` or a second factor.
fn too_many_groups(limit: usize) -> Error {
    Error::Forbidden(format!("permission denied: the entity is in more than {limit} groups"))
}

/// Returns whether the entity's record may still name the group. Only a login at the mount of its alias ends the membership
/// in an external group, so a membership that no login can end has ended already.
fn keeps_member(group: &Group, entity: &Entity) -> bool {
    !group.external || group.alias.as_ref().is_some_and(|alias| entity.alias_at(&alias.mount_accessor).is_some())
}

/// Returns these groups and all groups that contain them, as the transaction sees them.
pub async fn groups_with_ancestors(txn: &mut BarrierTxn, direct: Vec<String>) -> Result<Vec<Group>> {
    let (mut seen, mut next) = (BTreeSet::new(), direct);
    let mut groups = Vec::new();
    while let Some(id) = next.pop() {
        if seen.insert(id.clone())
            && let Some(group) = store::group(txn, &id).await?
        {
            if groups.len() == limits::GROUPS_OF_AN_ENTITY {
                return Err(too_many_groups(limits::GROUPS_OF_AN_ENTITY));
            }
            next.extend(group.parents.iter().cloned());
            groups.push(group);
        }
    }
    Ok(groups)
}

impl EntityCache {
    /// Returns the entity of a login, and creates it at the first login. Its external groups become those that the auth
    /// method reports. Only a new alias gets the custom metadata, which operators may change later.
    pub async fn entity_of_login(
        &self,
        txn: &mut BarrierTxn,
        mount: &Mount,
        alias: &holdfast_backend::Alias,
        custom_metadata: &BTreeMap<String, String>,
        groups: &[String],
    ) -> Result<Entity> {
        let (accessor, now, entropy) = (&mount.accessor, self.runtime.clock.now(), &self.runtime.entropy);
        let old = store::entity_by_alias(txn, accessor, &alias.name).await?;
        let mut entity = match &old {
            Some(entity) if entity.disabled => return Err(Error::denied()),
            Some(entity) => entity.clone(),
            None => {
                let id = entropy.uuid();
                let name = unique_entity_name(txn, &id).await?;
                Entity { id, name, created: now, updated: now, ..Entity::default() }
            }
        };
        match entity.aliases.iter_mut().find(|known| known.mount_accessor == *accessor) {
            Some(known) => known.metadata.clone_from(&alias.metadata),
            None => entity.aliases.push(Alias {
                id: entropy.uuid(),
                name: alias.name.clone(),
                mount_accessor: accessor.clone(),
                metadata: alias.metadata.clone(),
                custom_metadata: custom_metadata.clone(),
                created: now,
                updated: now,
            }),
        }
        entity.groups = self.groups_after_login(txn, &entity, accessor, groups).await?;
        if old.as_ref() != Some(&entity) {
            store::change_entity(txn, old.as_ref(), Some(&entity));
        }
        Ok(entity)
    }

    /// Replaces the external groups that a mount has given to the entity of a token.
    ///
    /// # Errors
    /// 403 if the entity is disabled or deleted.
    pub async fn refresh_groups(&self, txn: &mut BarrierTxn, mount: &Mount, id: &str, groups: &[String]) -> Result<()> {
        let mut found = store::entity(txn, id).await?;
        if found.is_none()
            && let Some(other) = store::merged_into(txn, id).await?
        {
            found = store::entity(txn, &other).await?;
        }
        let old = found.filter(|entity| !entity.disabled).ok_or_else(Error::denied)?;
        let mut groups = self.groups_after_login(txn, &old, &mount.accessor, groups).await?;
        // Most plugins repeat the groups of the token's login, which a later login may have ended.
        groups.retain(|id| mount.plugin.is_none() || old.groups.contains(id));
        if groups != old.groups {
            store::change_entity(txn, Some(&old), Some(&Entity { groups, ..old.clone() }));
        }
        Ok(())
    }

    /// Returns the groups of an entity after a login: external groups of this mount are replaced by those that the auth
    /// method reports.
    pub(crate) async fn groups_after_login(
        &self,
        txn: &mut BarrierTxn,
        entity: &Entity,
        accessor: &str,
        named: &[String],
    ) -> Result<Vec<String>> {
        let mut groups = Vec::new();
        for id in &entity.groups {
            let group = store::group(txn, id).await?;
            let is_of_the_mount = |group: &Group| group.alias.as_ref().is_some_and(|at| at.mount_accessor == accessor);
            if group.is_some_and(|group| keeps_member(&group, entity) && !(group.external && is_of_the_mount(&group))) {
                groups.push(id.clone());
            }
        }
        if named.len() > limits::GROUPS_OF_A_LOGIN {
            return Err(too_many_groups(limits::GROUPS_OF_A_LOGIN));
        }
        groups.extend(external_groups(txn, accessor, named).await?);
        groups.sort();
        groups.dedup();
        Ok(groups)
    }

    /// Returns all groups of an entity that this transaction may have created or changed.
    pub async fn groups_in_txn(&self, txn: &mut BarrierTxn, entity: &Entity) -> Result<Vec<Group>> {
        let mut direct = Vec::new();
        for id in &pending_members::with_present_groups(txn, entity).await?.groups_at(self.state.time.for_access()) {
            let group = store::group(txn, id).await?;
            direct.extend(group.filter(|group| keeps_member(group, entity)).map(|group| group.id));
        }
        groups_with_ancestors(txn, direct).await
    }

    /// Returns the policies of such an entity, for the response to a login.
    pub async fn policies_in_txn(&self, txn: &mut BarrierTxn, entity: &Entity) -> Result<Vec<String>> {
        let groups = self.groups_in_txn(txn, entity).await?;
        let all = entity.policies.iter().chain(groups.iter().flat_map(|group| &group.policies));
        Ok(normalize_list(all))
    }

    /// Returns an entity with its groups and all groups above them. The records join the read set. Returns `None` if
    /// the entity is disabled or deleted; then its tokens have no permissions.
    pub async fn load_identity(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        entity: &str,
    ) -> Result<Option<Identity>> {
        let marks = self.pending_marks.get(self.state.replicated(), &unsealed.keyring).await?;
        let Some(mut found) = self.enabled_entity(unsealed, txn, entity).await? else { return Ok(None) };
        let mark = pending_members::mark_key(txn.namespace());
        txn.expect_revision(&mark, marks.get(&mark).map_or(0, |mark| mark.revision));
        if marks.contains_key(&mark) {
            found.record = Arc::new(Box::pin(pending_members::apply(txn, &found.record)).await?);
        }
        let direct = found.record.groups_at(self.state.time.for_access());
        let groups = self.load_groups(unsealed, txn, direct, Some(&found.record), &mut None).await?;
        let of_groups = groups.iter().flat_map(|group| &group.record.policies);
        let policies = normalize_list(found.record.policies.iter().chain(of_groups));
        Ok(Some(Identity { policies, entity: Some(found), groups }))
    }

    /// Returns these groups and all groups that contain them. `member` is the entity whose record names them, if one does.
    /// The records join the read set.
    pub(super) async fn load_groups(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        direct: Vec<String>,
        member: Option<&Entity>,
        bytes_left: &mut Option<usize>,
    ) -> Result<Vec<VersionedRecord<Group>>> {
        let (state, keyring) = (self.state.replicated(), &unsealed.keyring);
        let (mut seen, mut direct, mut parents) = (BTreeSet::new(), direct, Vec::new());
        let mut groups = Vec::new();
        while let Some((id, member)) = parents.pop().map(|id| (id, None)).or_else(|| Some((direct.pop()?, member))) {
            if seen.contains(&id) {
                continue;
            }
            let key = store::group_key(&id);
            if let Some(found) = self.groups.get_in(state, keyring, txn.namespace(), &key).await? {
                txn.expect_revision(&key, found.revision);
                if member.is_some_and(|entity| !keeps_member(&found.record, entity)) {
                    continue;
                }
                if groups.len() == limits::GROUPS_OF_AN_ENTITY {
                    return Err(too_many_groups(limits::GROUPS_OF_AN_ENTITY));
                }
                if let Some(left) = bytes_left {
                    let too_large = || Error::Forbidden("the groups of the entity are too large".into());
                    *left = left.checked_sub(found.record.size_in_memory()).ok_or_else(too_large)?;
                }
                parents.extend(found.record.parents.iter().cloned());
                groups.push(found);
            }
            seen.insert(id);
        }
        Ok(groups)
    }

    /// Returns an entity of the transaction's namespace; `None` if it is disabled or deleted. The record joins the read set.
    pub async fn enabled_entity(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        id: &str,
    ) -> Result<Option<VersionedRecord<Entity>>> {
        let (state, keyring) = (self.state.replicated(), &unsealed.keyring);
        let mut key = store::entity_key(id);
        let mut found = self.entities.get_in(state, keyring, txn.namespace(), &key).await?;
        // After a merge of entities, tokens of the old entity belong to the new one.
        if found.is_none()
            && let Some(other) = store::merged_into(txn, id).await?
        {
            key = store::entity_key(&other);
            found = self.entities.get_in(state, keyring, txn.namespace(), &key).await?;
        }
        let Some(found) = found else { return Ok(None) };
        txn.expect_revision(&key, found.revision);
        Ok((!found.record.disabled).then_some(found))
    }
}

/// Returns the ids of the groups that a login names. A doubtful name refuses the login: with its group, the login could get
/// too much, and without it, the login could escape a `deny` or a second factor.
async fn external_groups(txn: &mut BarrierTxn, accessor: &str, names: &[String]) -> Result<BTreeSet<String>> {
    let refusal = |reason: String| Err(Error::Forbidden(format!("permission denied: {reason}")));
    let (mut ids, mut unmatched) = (BTreeSet::new(), Vec::new());
    for name in names {
        match store::group_by_exact_alias(txn, accessor, name).await? {
            Some(group) => ids.extend(group.external.then_some(group.id)),
            None => unmatched.push(name),
        }
    }
    for name in unmatched {
        let mut owners = twins::groups(txn, accessor, name).await?;
        if owners.len() > 1 {
            return refusal(format!("several group aliases differ from {name:?} only in case"));
        }
        let Some(group) = owners.pop().filter(|group| group.external && !ids.contains(&group.id)) else { continue };
        if twins::case_rule(txn, accessor).await? == CaseRule::Exact {
            return refusal(format!(
                "a group alias differs from {name:?} only in case: an operator must rename it, or create this alias too"
            ));
        }
        ids.insert(group.id);
    }
    Ok(ids)
}
