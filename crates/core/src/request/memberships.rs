//! Finds all namespaces in which an entity from above has policies, for answers that show them.

use std::collections::BTreeSet;

use crate::Core;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_node::identity::resolve::Identity;
use holdfast_node::identity::upper_members;
use holdfast_node::namespace::Namespace;
use holdfast_node::state::UnsealedKeys;

/// Any tenant can add an entity to its groups, so the search stops at this number of namespaces and groups.
const OBJECTS_MAX: usize = 2000;

/// The size of all names of policies in the result.
const NAME_BYTES_MAX: usize = 256 * 1024;

/// The size of all groups that the search loads, in bytes.
const GROUP_BYTES_MAX: usize = 2 * 1024 * 1024;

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
        let (entities, mut bytes_left) = (&self.access.entities, Some(GROUP_BYTES_MAX));
        while let Some(member) = members.pop() {
            let numbers = upper_members::namespaces_of(&mut reads, &member, OBJECTS_MAX + 1).await?;
            for number in numbers {
                if !seen.insert(number) {
                    continue;
                }
                let Some(namespace) = registry.get(unsealed, number).await? else { continue };
                let way = (home, &namespace);
                let loaded =
                    entities.load_lower_groups_within(unsealed, &mut reads, way, identity, &mut bytes_left).await;
                let mut levels = match loaded {
                    // The entity has too many or too large groups there.
                    Err(Error::Forbidden(_)) => return Ok(LowerPolicies { is_truncated: true, ..found }),
                    loaded => loaded?,
                };
                groups += levels.iter().map(|level| level.groups.len()).sum::<usize>();
                let Some(level) = levels.pop().filter(|level| level.namespace == number) else { continue };
                bytes += level.policies.iter().map(String::len).sum::<usize>();
                if seen.len() + groups > OBJECTS_MAX || bytes > NAME_BYTES_MAX {
                    return Ok(LowerPolicies { is_truncated: true, ..found });
                }
                members.extend(level.groups.iter().map(|group| group.record.id.clone()));
                if !level.policies.is_empty() {
                    found.by_namespace.push((namespace, level.policies));
                }
            }
        }
        Ok(found)
    }
}
