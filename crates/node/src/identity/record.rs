//! Stored records of entities and groups.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::state::views::{memory_of_map, memory_of_texts};
use holdfast_base::records::codec::Record;
use holdfast_base::runtime::UnixTime;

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
        let lists = memory_of_texts([&self.policies, &self.groups, &self.merged].into_iter().flatten());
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
}

impl Record for Group {
    const NAME: &'static str = "group";
}

impl Entity {
    /// Returns the alias at a mount.
    pub fn alias_at(&self, accessor: &str) -> Option<&Alias> {
        self.aliases.iter().find(|alias| alias.mount_accessor == accessor)
    }
}
