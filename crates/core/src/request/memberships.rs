//! Finds all namespaces in which an entity from above has policies, for answers that show them.

use std::collections::{BTreeMap, BTreeSet};

use crate::Core;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_node::identity::resolve::Identity;
use holdfast_node::identity::upper_members;
use holdfast_node::namespace::Namespace;
use holdfast_node::state::UnsealedKeys;

/// Any tenant can add an entity to its groups, so the search stops at this number of namespaces and groups.
const OBJECTS_MAX: usize = 2000;

/// The memory of all groups that the search loads, in bytes. This also limits the names of policies in the result.
const GROUP_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The part of [`GROUP_BYTES_MAX`] that one tenant may use, so that its groups hide no policies of other tenants.
const TENANT_BYTES_MAX: usize = 512 * 1024;

/// The least that a group uses of its tenant's part, which so has room for a quarter of [`OBJECTS_MAX`].
const GROUP_BYTES_MIN: usize = 1024;

#[derive(Default)]
pub(crate) struct LowerPolicies {
    pub by_namespace: Vec<(Namespace, Vec<String>)>,
    pub is_truncated: bool,
}

impl LowerPolicies {
    pub(crate) fn warning(&self) -> Option<String> {
        let text = "The entity has too many groups or policies in the namespaces below: the answer lacks some of them.";
        self.is_truncated.then(|| text.to_string())
    }
}

impl Core {
    /// Returns the policies that an identity of `home` has through the groups of the namespaces below.
    pub(crate) async fn lower_policies(
        &self,
        unsealed: &UnsealedKeys,
        home: NamespaceId,
        identity: &Identity,
    ) -> Result<LowerPolicies> {
        let (registry, mut found) = (&self.mounts.namespaces, LowerPolicies::default());
        if identity.entity.is_none() || registry.is_empty().await? {
            return Ok(found);
        }
        let mut reads = self.state.begin_in(unsealed, home);
        if !upper_members::exist(&mut reads).await? {
            return Ok(found);
        }
        let mut members: Vec<String> = identity.member_ids().cloned().collect();
        let (mut seen, mut groups, mut bytes) = (BTreeSet::new(), 0, 0);
        let (entities, mut left_by_tenant) = (&self.access.entities, BTreeMap::new());
        while let Some(member) = members.pop() {
            let numbers = upper_members::namespaces_of(&mut reads, &member, OBJECTS_MAX + 1).await?;
            for number in numbers {
                if !seen.insert(number) {
                    continue;
                }
                let Some(namespace) = registry.get(unsealed, number).await? else { continue };
                let tenant = namespace.tenant().map(|tenant| tenant.id);
                let left = left_by_tenant.entry(tenant).or_insert(TENANT_BYTES_MAX);
                if seen.len() + groups > OBJECTS_MAX || bytes > GROUP_BYTES_MAX {
                    return Ok(LowerPolicies { is_truncated: true, ..found });
                }
                if *left == 0 {
                    found.is_truncated = true;
                    continue;
                }
                let (way, mut bytes_left) = ((home, &namespace), Some(*left));
                let loaded =
                    entities.load_lower_groups_within(unsealed, &mut reads, way, identity, &mut bytes_left).await;
                let mut levels = match loaded {
                    // The entity has too many or too large groups there, or the tenant's memory is full.
                    Err(Error::Forbidden(_) | Error::TooMany { .. }) => {
                        bytes += std::mem::take(left);
                        found.is_truncated = true;
                        continue;
                    }
                    loaded => loaded?,
                };
                let count = levels.iter().map(|level| level.groups.len()).sum::<usize>();
                let used = (*left - bytes_left.unwrap_or(0)).max(count * GROUP_BYTES_MIN).min(*left);
                (*left, bytes, groups) = (*left - used, bytes + used, groups + count);
                let Some(level) = levels.pop().filter(|level| level.namespace == number) else { continue };
                members.extend(level.groups.iter().map(|group| group.record.id.clone()));
                if !level.policies.is_empty() {
                    found.by_namespace.push((namespace, level.policies));
                }
            }
        }
        Ok(found)
    }
}
