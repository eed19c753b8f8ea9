//! Finds the groups that an entity has in the namespaces below its own.

use crate::identity::cache::EntityCache;
use crate::identity::resolve::Identity;
use crate::identity::{Group, template, upper_members};
use crate::namespace::Namespace;
use crate::state::UnsealedKeys;
use crate::state::views::VersionedRecord;
use holdfast_backend::logical::Result;
use holdfast_backend::policy::name::normalize_list;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_raft::barrier::BarrierTxn;

/// The groups of an entity in one namespace below its own.
#[derive(Clone)]
pub struct LowerGroups {
    pub namespace: NamespaceId,
    /// The whole path of the namespace.
    pub path: String,
    pub groups: Vec<VersionedRecord<Group>>,
    /// Names of that namespace's policies.
    pub policies: Vec<String>,
}

impl Identity {
    /// Returns the ids by which a group below can name the entity.
    pub fn member_ids(&self) -> impl Iterator<Item = &String> {
        let own = self.entity.iter().flat_map(|found| std::iter::once(&found.record.id).chain(&found.record.merged));
        own.chain(self.groups.iter().map(|group| &group.record.id))
    }

    /// Returns the value of a template in a namespace below the entity's, where it has `groups`. Names of groups repeat
    /// between namespaces, so a group of the entity's namespace is found only by its id.
    pub fn template_value_below(&self, groups: &[VersionedRecord<Group>], name: &str) -> Option<String> {
        let own = self.groups.iter().filter(|_| name.starts_with("identity.groups.ids."));
        let groups = groups.iter().chain(own).map(|group| &*group.record);
        template::resolve_placeholder(name, &self.entity.as_ref()?.record, groups)
    }
}

impl EntityCache {
    /// Returns the groups of an identity of `home` on the way down to `target`, for each namespace in which it has any.
    /// No other namespace is read, so a tenant's groups cannot affect a request elsewhere. The records join the read set.
    pub async fn load_lower_groups(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        home: NamespaceId,
        target: &Namespace,
        identity: &Identity,
    ) -> Result<Vec<LowerGroups>> {
        self.load_lower_groups_within(unsealed, txn, (home, target), identity, &mut None).await
    }

    /// Like [`Self::load_lower_groups`]. It subtracts the size of each group from `bytes_left`, and stops with 403 at zero.
    pub async fn load_lower_groups_within(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        (home, target): (NamespaceId, &Namespace),
        identity: &Identity,
        bytes_left: &mut Option<usize>,
    ) -> Result<Vec<LowerGroups>> {
        let mut levels: Vec<LowerGroups> = Vec::new();
        for record in target.lineage() {
            let is_below = home.is_root() || record.ancestors.contains(&home.number());
            if !is_below || identity.entity.is_none() {
                continue;
            }
            let namespace = record.id();
            let memberships = self.upper_members.get_in(self.state.replicated(), &unsealed.keyring, namespace).await?;
            let (mut txn, mut direct) = (txn.enter(namespace), Vec::new());
            for member in identity.member_ids().chain(group_ids(&levels)) {
                for (group, revision) in memberships.get(member).into_iter().flatten() {
                    txn.expect_revision(&upper_members::record_key(group), *revision);
                    direct.push(group.clone());
                }
            }
            let groups = self.load_groups(unsealed, &mut txn, direct, None, bytes_left).await?;
            if !groups.is_empty() {
                let policies = normalize_list(groups.iter().flat_map(|group| &group.record.policies));
                levels.push(LowerGroups { namespace, path: record.path.clone(), groups, policies });
            }
        }
        Ok(levels)
    }

    /// Returns the number of members from above in all groups of a namespace.
    pub async fn count_upper_members(&self, unsealed: &UnsealedKeys, namespace: NamespaceId) -> Result<usize> {
        let memberships = self.upper_members.get_in(self.state.replicated(), &unsealed.keyring, namespace).await?;
        Ok(memberships.values().map(Vec::len).sum())
    }
}

fn group_ids(levels: &[LowerGroups]) -> impl Iterator<Item = &String> {
    levels.iter().flat_map(|level| &level.groups).map(|group| &group.record.id)
}
