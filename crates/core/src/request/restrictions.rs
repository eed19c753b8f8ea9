//! Finds what an entity or a group forbids. A user who loses that identity escapes it.

use std::fmt;

use crate::Core;
use holdfast_backend::logical::Result;
use holdfast_backend::policy::Capability;
use holdfast_backend::policy::name::normalize_list;
use holdfast_backend::policy::parse::is_restricting;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_node::identity::Entity;
use holdfast_node::identity::resolve::groups_with_ancestors;
use holdfast_node::state::UnsealedKeys;
use holdfast_raft::barrier::BarrierTxn;

#[derive(PartialEq, Eq)]
pub(crate) enum Restriction {
    Disabled,
    SecondFactor,
    /// A policy with a rule for which [`is_restricting`] holds.
    Policy {
        name: String,
        has_deny: bool,
    },
}

impl Restriction {
    /// Returns whether the name of a deleted user must not get a new entity. A limit on parameters usually only narrows its own
    /// grant, as in a policy that lets users change their passwords, and the new entity lacks that grant too.
    pub(crate) fn bars_new_entity(&self) -> bool {
        !matches!(self, Restriction::Policy { has_deny: false, .. })
    }
}

/// Completes a sentence whose subject is the entity or the group.
impl fmt::Display for Restriction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Restriction::Disabled => f.write_str("is disabled"),
            Restriction::SecondFactor => f.write_str("needs a second factor"),
            Restriction::Policy { name, .. } => write!(f, "is restricted by the policy {name:?}"),
        }
    }
}

impl Core {
    /// Includes the restrictions of the entity's groups.
    pub(crate) async fn entity_restrictions(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        entity: &Entity,
    ) -> Result<Vec<Restriction>> {
        let mut found = Vec::from_iter(entity.disabled.then_some(Restriction::Disabled));
        found.extend(self.has_own_enforcement(unsealed, txn, entity).await?.then_some(Restriction::SecondFactor));
        let policies = self.access.entities.policies_in_txn(txn, entity).await?;
        found.extend(self.restricting_policies(unsealed, txn.namespace(), policies).await?);
        Ok(found)
    }

    /// Includes the restrictions of the groups that contain this group.
    pub(crate) async fn group_restrictions(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        id: &str,
    ) -> Result<Vec<Restriction>> {
        let mut found =
            Vec::from_iter(self.is_group_enforced(unsealed, txn, id).await?.then_some(Restriction::SecondFactor));
        for group in groups_with_ancestors(txn, vec![id.to_string()]).await? {
            found.extend(self.restricting_policies(unsealed, txn.namespace(), normalize_list(&group.policies)).await?);
        }
        Ok(found)
    }

    pub(crate) async fn restricting_policies(
        &self,
        unsealed: &UnsealedKeys,
        namespace: NamespaceId,
        names: Vec<String>,
    ) -> Result<Vec<Restriction>> {
        let mut found = Vec::new();
        for name in names {
            let Some(policy) = self.access.policy(unsealed, namespace, &name).await? else { continue };
            let rules = &policy.record.parsed.rules;
            if rules.iter().any(is_restricting) {
                let has_deny = rules.iter().any(|rule| rule.capabilities.has(Capability::Deny));
                found.push(Restriction::Policy { name, has_deny });
            }
        }
        Ok(found)
    }
}
