//! Imports entities, groups and their aliases.
//!
//! The old records name each membership only at one end, and ours at both. A first pass writes these links to a
//! temporary table, together with the names that must be unique. The second pass writes the records.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;

use super::mfa::MfaSecret;
use super::mounts::{ImportedMount, MountTable};
use super::sorted::{Sorter, Table};
use super::{Conversion, required};
use holdfast_backend::import::{ImportError, ImportResult, Timestamp, decompress};
use holdfast_backend::policy::name;
use holdfast_base::records::schema::Kind;
use holdfast_base::runtime::UnixTime;
use holdfast_core::api::identity::oidc;
use holdfast_node::identity::upper_members::UpperMembers;
use holdfast_node::identity::{Alias, Entity, Group, store, twins};

const MOUNT: &str = "identity/";
const ENTITIES: &str = "packer/buckets/";
const GROUPS: &str = "packer/group/buckets/";
/// Aliases at local mounts. They are in the bucket with the number of their entity's.
const LOCAL_ALIASES: &str = "packer/local-aliases/buckets/";

impl Conversion<'_> {
    /// A record that cannot be read ends the import: it may contain a group that denies a path.
    pub(super) fn import_identity(&mut self, mounts: &MountTable) -> ImportResult<()> {
        let mount = mounts.built_in(MOUNT)?;
        for moved in mounts.records() {
            twins::set_ignores_case(&mut self.output, &moved.accessor, true);
        }
        let links = required("identity", self.collect_links(mount))?;
        let entities = self.for_each_entity(mount, |this, entity, secrets| {
            this.import_mfa_secrets(mount, &entity.id, secrets)?;
            this.import_entity(&links, entity)
        });
        required("the entities", entities)?;
        let mut has_upper_members = false;
        let groups = self.for_each_group(mount, |this, mut group, entities| {
            has_upper_members |= this.import_upper_members(&mut group, entities)? > 0;
            this.import_group(&links, group)
        });
        required("the groups", groups)?;
        self.import_mfa(mount)?;
        if has_upper_members {
            self.report_enforced_groups();
        }
        self.in_mount(mount, oidc::import::import_records)
    }

    /// Returns a table with the keys `FOLDER/ID`. The folder is an entity with its groups, a group with its groups, or a
    /// unique name with its owners.
    fn collect_links(&mut self, mount: &ImportedMount) -> ImportResult<Table> {
        let mut links = Sorter::new(self.workspace);
        let mut link = |folder: &str, id: &str| {
            links.put(format!("{folder}/{id}").into(), Bytes::new());
            links.spill()
        };
        self.for_each_entity(mount, |this, entity, _| {
            let keys = store::unique_keys_of_entity(&this.output, &entity);
            let twins = entity.aliases.iter().filter_map(|alias| this.twin_folder(Kind::EntityAlias, alias));
            keys.into_iter().chain(twins).try_for_each(|key| link(&hex::encode(key), &entity.id))
        })?;
        self.for_each_group(mount, |this, group, entities| {
            let twins = group.alias.iter().filter_map(|alias| this.twin_folder(Kind::GroupAlias, alias));
            let names = store::unique_keys_of_group(&this.output, &group).into_iter().chain(twins).map(hex::encode);
            let mut folders = names.chain(entities.iter().cloned()).chain(group.parents.iter().cloned());
            folders.try_for_each(|folder| link(&folder, &group.id))
        })?;
        links.into_table()
    }

    fn twin_folder(&self, kind: Kind, alias: &Alias) -> Option<Bytes> {
        twins::name_prefix(&self.output, kind, &alias.mount_accessor, &alias.name)
    }

    fn report_twins(&mut self, links: &Table, path: &str, kind: Kind, aliases: &[Alias]) -> ImportResult<()> {
        for alias in aliases {
            if let Some(folder) = self.twin_folder(kind, alias)
                && linked_ids(links, &hex::encode(folder), 2)?.len() > 1
            {
                let reason = format!(
                    "its alias at {} differs from another one only in case: each matches only its own spelling, and \
                     logins with a third spelling fail",
                    alias.mount_accessor
                );
                self.report.note_change(path, reason);
            }
        }
        Ok(())
    }

    fn import_entity(&mut self, links: &Table, mut entity: Entity) -> ImportResult<()> {
        let path = format!("{MOUNT}entity/id/{}", entity.id);
        let keys = store::unique_keys_of_entity(&self.output, &entity);
        self.rename_duplicate(links, &path, &keys, &mut entity.name)?;
        self.remove_duplicate_aliases(links, &keys, &mut entity)?;
        self.report_twins(links, &path, Kind::EntityAlias, &entity.aliases)?;
        entity.groups = linked_ids(links, &entity.id, usize::MAX)?;
        store::insert_entity(&mut self.output, &entity);
        self.report.count(MOUNT, "entities");
        self.report_refused_policies(&path, &entity.policies);
        self.output.spill()
    }

    /// Gives an alias that several entities had to a new, disabled entity. Otherwise its next login would create an
    /// entity without the denying policies and the second factor of the old ones, even if those were disabled.
    fn block_alias(&mut self, alias: Alias) {
        let holder = Entity {
            id: self.entropy.uuid(),
            name: format!("duplicate-alias-{}", alias.id),
            disabled: true,
            aliases: vec![alias],
            created: self.now,
            updated: self.now,
            ..Entity::default()
        };
        store::insert_entity(&mut self.output, &holder);
        let reason = "this disabled entity has an alias that several entities had, so its logins fail: delete this \
                      entity, and create the alias for the right one";
        self.report.note_change(format!("{MOUNT}entity/name/{}", holder.name), reason);
    }

    /// Stores the group's members from above, and hands the group on to the groups below that contain it. Returns the
    /// number of these members.
    fn import_upper_members(&mut self, group: &mut Group, entities: &[String]) -> ImportResult<usize> {
        let groups = self.upper_groups.remove(&group.id).unwrap_or_default();
        let mut upper = UpperMembers { groups, ..UpperMembers::default() };
        for entity in entities {
            if self.tree.is_upper_member(entity, &group.id)? {
                upper.entities.insert(entity.clone());
            }
        }
        upper.insert(&mut self.output, &group.id);
        for parent in std::mem::take(&mut group.parents) {
            if self.tree.is_upper_member(&group.id, &parent)? {
                self.upper_groups.entry(parent).or_default().insert(group.id.clone());
            } else {
                group.parents.push(parent);
            }
        }
        Ok(upper.count())
    }

    fn import_group(&mut self, links: &Table, mut group: Group) -> ImportResult<()> {
        let path = format!("{MOUNT}group/id/{}", group.id);
        let keys = store::unique_keys_of_group(&self.output, &group);
        // Without its alias, the members would lose the group's denying policies and its second factor.
        if let (Some(alias), Some(key)) = (&group.alias, keys.get(1))
            && let [first, second] = &linked_ids(links, &hex::encode(key), 2)?[..]
        {
            return Err(ImportError::unusable(format!(
                "the groups {first} and {second} both have the alias {:?}: delete one alias, and save a new snapshot",
                alias.name
            )));
        }
        self.rename_duplicate(links, &path, &keys, &mut group.name)?;
        self.report_twins(links, &path, Kind::GroupAlias, group.alias.as_slice())?;
        group.members = linked_ids(links, &group.id, usize::MAX)?;
        store::insert_group(&mut self.output, &group);
        self.report.count(MOUNT, "groups");
        self.report_refused_policies(&path, &group.policies);
        self.output.spill()
    }

    /// Old clusters can have a name twice. No owner keeps such a name, because a templated policy would give one owner
    /// the rights of the other. The first of `keys` is that of the name.
    fn rename_duplicate(&mut self, links: &Table, path: &str, keys: &[Bytes], name: &mut String) -> ImportResult<()> {
        let Some(key) = keys.first() else { return Ok(()) };
        if linked_ids(links, &hex::encode(key), 2)?.len() > 1 {
            let new = format!("{name}-{}", path.rsplit('/').next().unwrap_or_default());
            self.report.note_change(path, format!("another one has the name {name:?} too: its name is {new:?} now"));
            *name = new;
        }
        Ok(())
    }

    /// No entity keeps an alias that another one has too, because a login would get the rights of the wrong one. `keys`
    /// are those of the name and of the aliases.
    fn remove_duplicate_aliases(&mut self, links: &Table, keys: &[Bytes], entity: &mut Entity) -> ImportResult<()> {
        for (alias, key) in std::mem::take(&mut entity.aliases).into_iter().zip(keys.iter().skip(1)) {
            let owners = linked_ids(links, &hex::encode(key), 2)?;
            if owners.len() < 2 {
                entity.aliases.push(alias);
                continue;
            }
            let reason =
                format!("another alias at {} has the same name: create the right one again", alias.mount_accessor);
            self.report.leave_out(format!("{MOUNT}entity-alias/id/{}", alias.id), reason);
            if owners[0] == entity.id {
                self.block_alias(alias);
            }
        }
        Ok(())
    }

    fn for_each_entity(
        &mut self,
        mount: &ImportedMount,
        mut visit: impl FnMut(&mut Self, Entity, &BTreeMap<String, MfaSecret>) -> ImportResult<()>,
    ) -> ImportResult<()> {
        for number in u8::MIN..=u8::MAX {
            let local = self.read_bucket::<LocalAliases>(mount, LOCAL_ALIASES, number)?;
            let mut local: BTreeMap<String, LocalAliases> = local.into_iter().collect();
            for (_, old) in self.read_bucket::<OldEntity>(mount, ENTITIES, number)? {
                // The report names the namespaces.
                if !self.is_own(&old.namespace)? {
                    continue;
                }
                let mut aliases = old.aliases;
                for alias in local.remove(&old.id).unwrap_or_default().aliases {
                    aliases.retain(|known| known.id != alias.id);
                    aliases.push(alias);
                }
                let entity = Entity {
                    id: old.id,
                    name: old.name,
                    metadata: old.metadata,
                    policies: identity_policies(&old.policies),
                    disabled: old.disabled,
                    aliases: aliases.into_iter().map(Alias::from).collect(),
                    groups: Vec::new(),
                    temporary: Vec::new(),
                    merged: old.merged,
                    created: time(old.created),
                    updated: time(old.updated),
                };
                visit(self, entity, &old.mfa_secrets)?;
            }
        }
        Ok(())
    }

    /// `visit` also gets the ids of the group's entities.
    fn for_each_group(
        &mut self,
        mount: &ImportedMount,
        mut visit: impl FnMut(&mut Self, Group, &[String]) -> ImportResult<()>,
    ) -> ImportResult<()> {
        for number in u8::MIN..=u8::MAX {
            for (_, old) in self.read_bucket::<OldGroup>(mount, GROUPS, number)? {
                if !self.is_own(&old.namespace)? {
                    continue;
                }
                let group = Group {
                    id: old.id,
                    name: old.name,
                    metadata: old.metadata,
                    policies: identity_policies(&old.policies),
                    external: old.kind == "external",
                    alias: old.alias.map(Alias::from),
                    parents: old.parents,
                    members: Vec::new(),
                    created: time(old.created),
                    updated: time(old.updated),
                };
                visit(self, group, &old.entities)?;
            }
        }
        Ok(())
    }

    /// Returns the items of a bucket with their ids.
    fn read_bucket<T: Message + Default>(
        &mut self,
        mount: &ImportedMount,
        folder: &str,
        number: u8,
    ) -> ImportResult<Vec<(String, T)>> {
        let stored = self.in_mount(mount, |import| import.get(&format!("{folder}{number}")))?.unwrap_or_default();
        let items = Bucket::decode(&*decompress(&stored)?)?.items.into_iter();
        items.map(|item| Ok((item.id, T::decode(item.content.unwrap_or_default().bytes.as_slice())?))).collect()
    }
}

fn linked_ids(links: &Table, folder: &str, limit: usize) -> ImportResult<Vec<String>> {
    let prefix = format!("{folder}/");
    Ok(links.keys(&prefix, "", limit)?.into_iter().map(|mut key| key.split_off(prefix.len())).collect())
}

/// The old servers refuse `root` for an entity or a group too.
fn identity_policies(policies: &[String]) -> Vec<String> {
    name::trim_list(policies).into_iter().filter(|policy| name::normalize(policy) != name::ROOT).collect()
}

fn time(stored: Option<Timestamp>) -> UnixTime {
    stored.map(Timestamp::time).unwrap_or_default()
}

impl From<OldAlias> for Alias {
    fn from(old: OldAlias) -> Alias {
        let OldAlias { id, mount_accessor, metadata, name, created, updated, custom_metadata } = old;
        Alias { id, name, mount_accessor, metadata, custom_metadata, created: time(created), updated: time(updated) }
    }
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Bucket {
    #[prost(message, repeated, tag = "2")]
    pub items: Vec<BucketItem>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct BucketItem {
    #[prost(string, tag = "1")]
    pub id: String,
    #[prost(message, optional, tag = "2")]
    pub content: Option<ItemContent>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct ItemContent {
    #[prost(bytes = "vec", tag = "2")]
    pub bytes: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
struct LocalAliases {
    #[prost(message, repeated, tag = "1")]
    aliases: Vec<OldAlias>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct OldEntity {
    #[prost(message, repeated, tag = "1")]
    pub aliases: Vec<OldAlias>,
    #[prost(string, tag = "2")]
    pub id: String,
    #[prost(string, tag = "3")]
    pub name: String,
    #[prost(btree_map = "string, string", tag = "4")]
    pub metadata: BTreeMap<String, String>,
    #[prost(message, optional, tag = "5")]
    pub created: Option<Timestamp>,
    #[prost(message, optional, tag = "6")]
    pub updated: Option<Timestamp>,
    #[prost(string, repeated, tag = "7")]
    pub merged: Vec<String>,
    #[prost(string, repeated, tag = "8")]
    pub policies: Vec<String>,
    /// By the id of the method.
    #[prost(btree_map = "string, message", tag = "10")]
    pub mfa_secrets: BTreeMap<String, MfaSecret>,
    #[prost(bool, tag = "11")]
    pub disabled: bool,
    #[prost(string, tag = "12")]
    pub namespace: String,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct OldAlias {
    #[prost(string, tag = "1")]
    pub id: String,
    #[prost(string, tag = "4")]
    pub mount_accessor: String,
    #[prost(btree_map = "string, string", tag = "6")]
    pub metadata: BTreeMap<String, String>,
    #[prost(string, tag = "7")]
    pub name: String,
    #[prost(message, optional, tag = "8")]
    pub created: Option<Timestamp>,
    #[prost(message, optional, tag = "9")]
    pub updated: Option<Timestamp>,
    #[prost(btree_map = "string, string", tag = "12")]
    pub custom_metadata: BTreeMap<String, String>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct OldGroup {
    #[prost(string, tag = "1")]
    pub id: String,
    #[prost(string, tag = "2")]
    pub name: String,
    #[prost(string, repeated, tag = "3")]
    pub policies: Vec<String>,
    #[prost(string, repeated, tag = "4")]
    pub parents: Vec<String>,
    #[prost(string, repeated, tag = "5")]
    pub entities: Vec<String>,
    #[prost(btree_map = "string, string", tag = "6")]
    pub metadata: BTreeMap<String, String>,
    #[prost(message, optional, tag = "7")]
    pub created: Option<Timestamp>,
    #[prost(message, optional, tag = "8")]
    pub updated: Option<Timestamp>,
    #[prost(message, optional, tag = "11")]
    pub alias: Option<OldAlias>,
    #[prost(string, tag = "12")]
    pub kind: String,
    #[prost(string, tag = "13")]
    pub namespace: String,
}
