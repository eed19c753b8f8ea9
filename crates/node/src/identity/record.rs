//! Stored records of entities and groups.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::state::views::{memory_of_map, memory_of_texts};
use holdfast_base::records::codec::{AddedFields, Record};
use holdfast_base::runtime::UnixTime;

/// The cluster version that has temporary memberships.
const TEMPORARY_VERSION: u32 = 8;

/// A person or program.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entity {
    /// Id of the entity, a UUID.
    pub id: String,
    /// Unique name; case is ignored.
    pub name: String,
    /// Metadata that operators set for the entity. Templated policies can use it.
    pub metadata: BTreeMap<String, String>,
    /// Policies that apply to the entity's tokens in addition to their own. Read again at each request. The names may
    /// have capitals.
    pub policies: Vec<String>,
    /// Whether all tokens of the entity are refused.
    pub disabled: bool,
    /// Names at auth mounts, at most one per mount.
    pub aliases: Vec<Alias>,
    /// Ids of the groups that contain the entity directly.
    pub groups: Vec<String>,
    /// Ids of entities that were merged into this one.
    pub merged: Vec<String>,
    pub created: UnixTime,
    pub updated: UnixTime,
    /// Further groups. One that has ended stays here until the entity gets another. Format 2.
    pub temporary: Vec<TemporaryMembership>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TemporaryMembership {
    /// Id of the group.
    pub group: String,
    pub expires: UnixTime,
    pub reason: String,
    /// Display name of the token that has granted it.
    pub granted_by: String,
}

/// Name of an entity or a group at an auth mount.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alias {
    /// Id of the alias, a UUID.
    pub id: String,
    /// Name at the auth method.
    pub name: String,
    /// Accessor of the auth mount.
    pub mount_accessor: String,
    /// Data from the auth method at the last login.
    pub metadata: BTreeMap<String, String>,
    /// Metadata that operators set for the alias.
    pub custom_metadata: BTreeMap<String, String>,
    pub created: UnixTime,
    pub updated: UnixTime,
}

/// A group of entities and other groups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    /// Id of the group, a UUID.
    pub id: String,
    /// Unique name; case is ignored.
    pub name: String,
    /// Metadata that operators set for the group.
    pub metadata: BTreeMap<String, String>,
    /// Policies for all members, including the members of member groups. The names may have capitals.
    pub policies: Vec<String>,
    /// Whether an auth method decides on the members, through the alias. Otherwise operators do.
    pub external: bool,
    /// Name at an auth mount, for external groups.
    pub alias: Option<Alias>,
    /// Ids of the groups that contain this group.
    pub parents: Vec<String>,
    /// Ids of the groups in this group.
    pub members: Vec<String>,
    pub created: UnixTime,
    pub updated: UnixTime,
}

impl Group {
    /// Returns the approximate size of the group's lists, in bytes.
    pub(super) fn size_in_memory(&self) -> usize {
        let lists = memory_of_texts([&self.policies, &self.parents, &self.members].into_iter().flatten());
        lists + memory_of_map(&self.metadata) + self.alias.as_ref().map_or(0, Alias::size_in_memory)
    }
}

impl Entity {
    pub(super) fn size_in_memory(&self) -> usize {
        let lists = memory_of_texts([&self.policies, &self.groups, &self.merged].into_iter().flatten())
            + memory_of_texts(self.temporary.iter().flat_map(|it| [&it.group, &it.reason, &it.granted_by]));
        lists + memory_of_map(&self.metadata) + self.aliases.iter().map(Alias::size_in_memory).sum::<usize>()
    }
}

impl Alias {
    fn size_in_memory(&self) -> usize {
        size_of::<Alias>() + self.name.len() + memory_of_map(&self.metadata) + memory_of_map(&self.custom_metadata)
    }
}

impl Record for Entity {
    const NAME: &'static str = "entity";
    const ADDED: &'static [AddedFields] = &[AddedFields { empty_bytes: 1 }];

    fn format(&self) -> u8 {
        if self.temporary.is_empty() { 1 } else { 2 }
    }

    fn required_version(&self) -> u32 {
        if self.temporary.is_empty() { 0 } else { TEMPORARY_VERSION }
    }
}

impl Record for Group {
    const NAME: &'static str = "group";
}

impl Entity {
    /// Returns the ids of the groups that contain the entity directly at this time.
    pub fn groups_at(&self, now: UnixTime) -> Vec<String> {
        let temporary = self.temporary.iter().filter(|it| it.expires > now && !self.groups.contains(&it.group));
        self.groups.iter().chain(temporary.map(|it| &it.group)).cloned().collect()
    }

    /// Returns the alias at a mount.
    pub fn alias_at(&self, accessor: &str) -> Option<&Alias> {
        self.aliases.iter().find(|alias| alias.mount_accessor == accessor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_base::records::codec;

    #[test]
    fn golden_bytes() {
        let first = Entity { id: "i".into(), groups: vec!["g".into()], ..Entity::default() };
        codec::assert_stored_as(&first, "0101690000000000010167000000");
        let membership =
            TemporaryMembership { group: "t".into(), expires: UnixTime(1), reason: "r".into(), granted_by: "b".into() };
        codec::assert_stored_as(
            &Entity { temporary: vec![membership], ..first },
            "02016900000000000101670000000101740201720162",
        );
    }
}
