//! Keeps entities disabled, also those that are younger than the backup. An alias without an entity would get a new one at
//! its next login.

use super::merge::Merge;
use super::overlay::{UnionCursor, differs};
use holdfast_backend::logical::Result;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema::{self, Kind};
use holdfast_node::identity::{Entity, store};
use holdfast_raft::barrier::BarrierTxn;

impl Merge<'_> {
    pub(super) async fn merge_entities(&mut self) -> Result<()> {
        let (past, present) = (self.past.clone(), self.present.clone());
        for namespace in self.shared_namespaces.keys().copied().collect::<Vec<_>>() {
            let mut cursor = UnionCursor::new(&past, &present, &namespace.stored_key(&schema::key(Kind::Entity, b"")));
            while let Some((key, then, now)) = cursor.next().await? {
                if !differs(then.as_ref(), now.as_ref()) {
                    continue;
                }
                let (then, revision) = (
                    then.map(|then| self.decode::<Entity>(&key, &then)).transpose()?,
                    now.as_ref().map_or(0, |now| now.revision),
                );
                let now = now.map(|now| self.decode::<Entity>(&key, &now)).transpose()?;
                if let Some(then) = &then {
                    self.keep_disabled(namespace, then, revision).await?;
                }
                if let Some(now) = now.filter(|now| now.disabled) {
                    self.keep_aliases(namespace, then, now, revision).await?;
                }
            }
        }
        Ok(())
    }

    async fn keep_disabled(&mut self, namespace: NamespaceId, then: &Entity, revision: u64) -> Result<()> {
        // The entity may have been merged into a disabled one.
        let now = find_entity(&mut self.begin_present(namespace), &then.id).await?;
        if then.disabled || !now.is_some_and(|now| now.disabled) || !self.keeps_denial(Some(revision)) {
            return Ok(());
        }
        let mut txn = self.begin_past(namespace);
        txn.put_record(store::entity_key(&then.id), &Entity { disabled: true, ..then.clone() });
        self.merged.apply(txn).await
    }

    /// Refuses the logins of the disabled entity `now` whose aliases it did not have in the backup.
    async fn keep_aliases(
        &mut self,
        namespace: NamespaceId,
        then: Option<Entity>,
        now: Entity,
        revision: u64,
    ) -> Result<()> {
        let (mut txn, mut unowned) = (self.begin_past(namespace), Vec::new());
        for alias in now
            .aliases
            .iter()
            .filter(|alias| self.shared_accessors.contains(&alias.mount_accessor))
            .cloned()
            .collect::<Vec<_>>()
        {
            match store::entity_by_alias(&mut txn, &alias.mount_accessor, &alias.name).await? {
                Some(owner) if owner.id == now.id || owner.disabled => {}
                _ if !self.keeps_denial(Some(revision)) => {}
                Some(owner) => txn.put_record(store::entity_key(&owner.id), &Entity { disabled: true, ..owner }),
                None => unowned.push(alias),
            }
        }
        if !unowned.is_empty() {
            // The backup's entity keeps its own aliases, because it can have only one at each mount.
            let entropy = &self.core.runtime.entropy;
            let id = if then.is_some() { entropy.uuid() } else { now.id };
            let is_taken = store::entity_by_name(&mut txn, &now.name).await?.is_some();
            let name = if is_taken { format!("entity_{id}") } else { now.name };
            unowned.iter_mut().for_each(|alias| alias.id = entropy.uuid());
            let (created, updated) = (now.created, now.updated);
            let entity = Entity { id, name, disabled: true, aliases: unowned, created, updated, ..Entity::default() };
            store::insert_entity(&mut txn, &entity);
        }
        self.merged.apply(txn).await
    }
}

/// Returns an entity, or the one into which it was merged.
pub(super) async fn find_entity(txn: &mut BarrierTxn, id: &str) -> Result<Option<Entity>> {
    if let Some(entity) = store::entity(txn, id).await? {
        return Ok(Some(entity));
    }
    let Some(other) = store::merged_into(txn, id).await? else { return Ok(None) };
    Ok(store::entity(txn, &other).await?)
}
