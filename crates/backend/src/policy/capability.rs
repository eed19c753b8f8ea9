//! Capabilities that a policy can grant on a path.

use crate::logical::Operation;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Capability {
    /// Write a path that does not exist yet.
    Create,
    Delete,
    /// Denies everything, whatever else is granted on the same path.
    Deny,
    List,
    /// Change some fields.
    Patch,
    Read,
    /// Write a path with its content from a loaded snapshot.
    Recover,
    /// List a folder together with its subfolders.
    Scan,
    /// Get the events of a path, if the rule also lists their type.
    Subscribe,
    /// Use root-protected paths.
    Sudo,
    /// Write a path that exists.
    Update,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Capabilities(u16);

impl Capability {
    pub fn name(self) -> &'static str {
        ALL[self as usize].0
    }

    /// Parses a capability; `word` must be in lower case.
    pub fn parse(word: &str) -> Option<Capability> {
        ALL.iter().find(|(name, _)| *name == word).map(|(_, capability)| *capability)
    }

    /// Returns the capability that an operation needs; `None` for help.
    pub fn for_operation(operation: Operation) -> Option<Capability> {
        match operation {
            Operation::Create => Some(Capability::Create),
            Operation::Read => Some(Capability::Read),
            Operation::Update => Some(Capability::Update),
            Operation::Patch => Some(Capability::Patch),
            Operation::Delete => Some(Capability::Delete),
            Operation::List => Some(Capability::List),
            Operation::Scan => Some(Capability::Scan),
            Operation::Help => None,
        }
    }
}

impl Capabilities {
    pub fn of(capabilities: &[Capability]) -> Capabilities {
        let mut set = Capabilities::default();
        capabilities.iter().for_each(|capability| set.add(*capability));
        set
    }

    /// Returns the capabilities of the old form `policy = "WORD"`.
    pub fn from_legacy_policy(word: &str) -> Option<Capabilities> {
        use Capability::{Create, Delete, Deny, List, Read, Sudo, Update};
        match word {
            "deny" => Some(Capabilities::of(&[Deny])),
            "read" => Some(Capabilities::of(&[Read, List])),
            "write" => Some(Capabilities::of(&[Create, Read, Update, Delete, List])),
            "sudo" => Some(Capabilities::of(&[Create, Read, Update, Delete, List, Sudo])),
            _ => None,
        }
    }

    /// Adds a capability. `deny` removes all others, also those that are added later.
    pub fn add(&mut self, capability: Capability) {
        if capability == Capability::Deny {
            self.0 = capability_bit(Capability::Deny);
        } else if !self.has(Capability::Deny) {
            self.0 |= capability_bit(capability);
        }
    }

    /// Adds all capabilities of another set. See [`Capabilities::add`].
    pub fn merge(&mut self, other: Capabilities) {
        if self.has(Capability::Deny) || other.has(Capability::Deny) {
            self.0 = capability_bit(Capability::Deny);
        } else {
            self.0 |= other.0;
        }
    }

    pub fn remove(&mut self, capability: Capability) {
        self.0 &= !capability_bit(capability);
    }

    pub fn has(self, capability: Capability) -> bool {
        self.0 & capability_bit(capability) != 0
    }

    /// Returns the sorted names; `deny` for an empty set.
    pub fn names(self) -> Vec<&'static str> {
        if self.0 == 0 {
            return vec![Capability::Deny.name()];
        }
        ALL.iter().filter(|(_, capability)| self.has(*capability)).map(|(name, _)| *name).collect()
    }
}

fn capability_bit(capability: Capability) -> u16 {
    1 << capability as u16
}

/// Sorted by name, in the order of the enum.
const ALL: [(&str, Capability); 11] = [
    ("create", Capability::Create),
    ("delete", Capability::Delete),
    ("deny", Capability::Deny),
    ("list", Capability::List),
    ("patch", Capability::Patch),
    ("read", Capability::Read),
    ("recover", Capability::Recover),
    ("scan", Capability::Scan),
    ("subscribe", Capability::Subscribe),
    ("sudo", Capability::Sudo),
    ("update", Capability::Update),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_in_order() {
        for (index, (name, capability)) in ALL.iter().enumerate() {
            assert_eq!(*capability as usize, index);
            assert_eq!(capability.name(), *name);
            assert_eq!(Capability::parse(name), Some(*capability));
        }
        assert!(ALL.is_sorted());
        assert_eq!(Capability::parse("READ"), None);
    }

    #[test]
    fn deny_wins_in_any_order() {
        let mut set = Capabilities::of(&[Capability::Read, Capability::Deny, Capability::List]);
        assert_eq!(set.names(), ["deny"]);
        set.merge(Capabilities::of(&[Capability::Sudo]));
        assert_eq!(set.names(), ["deny"]);
        let mut other = Capabilities::of(&[Capability::Read]);
        other.merge(set);
        assert_eq!(other.names(), ["deny"]);
        assert_eq!(Capabilities::default().names(), ["deny"]);
    }
}
