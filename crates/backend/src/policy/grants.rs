//! Remembers which policies have contributed to a merged rule, so that the audit log can name them.

use super::capability::{Capabilities, Capability};

/// A policy of an [`Acl`](super::Acl).
#[derive(Clone, Debug, PartialEq)]
pub(super) struct PolicySource {
    pub name: String,
    /// Position of its [`PolicyLayer`](super::PolicyLayer); 0 is the token's namespace.
    pub layer: usize,
}

/// The capabilities that one policy gives in one rule.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Grant {
    /// Position among the policies of the ACL.
    pub policy: u32,
    pub capabilities: Capabilities,
}

/// The grants of a rule, one for each policy, in the order of the policies.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Grants {
    /// Most rules come from one policy, and need no allocation.
    first: Option<Grant>,
    others: Vec<Grant>,
}

impl Grants {
    pub fn add(&mut self, mut grant: Grant) {
        let Some(first) = &mut self.first else {
            self.first = Some(grant);
            return;
        };
        if first.policy == grant.policy {
            return first.capabilities.merge(grant.capabilities);
        }
        if first.policy > grant.policy {
            std::mem::swap(first, &mut grant);
        }
        match self.others.binary_search_by_key(&grant.policy, |other| other.policy) {
            Ok(at) => self.others[at].capabilities.merge(grant.capabilities),
            Err(at) => self.others.insert(at, grant),
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = Grant> {
        self.first.into_iter().chain(self.others.iter().copied())
    }

    /// Returns the positions of the policies that give this capability.
    pub fn policies_with(&self, needed: Capability) -> impl Iterator<Item = usize> {
        self.iter().filter(move |grant| grant.capabilities.has(needed)).map(|grant| grant.policy as usize)
    }
}
