//! Collects the [objects](super::objects) in which two states differ, for the report of a restore.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use serde_json::{Value, json};

use super::objects::{IDENTITY, core_objects};
use holdfast_backend::Description;
use holdfast_backend::catalog::{Catalog, Origin};
use holdfast_backend::logical::Result;
use holdfast_backend::objects::{Object, ObjectKind, Objects, StoredRecord};
use holdfast_base::records::codec;
use holdfast_base::records::namespace::{NamespaceId, has_kind, is_registry_key, split_namespace};
use holdfast_base::records::schema::{self, Kind};
use holdfast_node::lease::MountId;
use holdfast_node::mounts::table::{Mount, MountClass};
use holdfast_node::namespace::{NamespaceRecord, keys};
use holdfast_node::state::UnsealedKeys;
use holdfast_raft::state::State;

/// Maximum number of names for each kind and change.
const NAMES_MAX: usize = 1000;

/// Maximum number of names of lost keys.
const LOST_KEYS_MAX: usize = 100;

/// Maximum number of names in a warning.
const WARNING_NAMES_MAX: usize = 5;

/// The fields of the report for the objects that only the second state has, that differ, and that only the first has.
const CHANGES: [&str; 3] = ["added", "changed", "removed"];

/// A comparison that gets all records of both states, in the order of their keys.
pub(crate) struct Comparison {
    unsealed: UnsealedKeys,
    first: State,
    catalog: Arc<Catalog>,
    pub(super) mounts: BTreeMap<MountId, Mount>,
    /// See [`StoredRecord::role_names`].
    roles: BTreeMap<String, String>,
    pub(crate) differences: Differences,
}

#[derive(Default)]
pub(crate) struct Differences {
    /// One list for each of the [`CHANGES`].
    kinds: BTreeMap<ObjectKind, [NameList; 3]>,
    /// The first names of the keys that the second state lacks, or has in another form.
    lost_keys: BTreeSet<(NamespaceId, String)>,
    pub(super) namespaces: BTreeMap<NamespaceId, String>,
}

#[derive(Default)]
struct NameList {
    count: u64,
    /// The first names, each with its number of objects.
    names: BTreeMap<(NamespaceId, String), u64>,
}

impl Comparison {
    pub(crate) fn new(unsealed: UnsealedKeys, first: State, catalog: Arc<Catalog>) -> Comparison {
        let (mounts, roles, differences) = Default::default();
        Comparison { unsealed, first, catalog, mounts, roles, differences }
    }

    /// Takes the two values of a key. Those of another cluster's snapshot cannot be decrypted, and count as absent.
    pub(crate) async fn add(&mut self, key: &[u8], values: [Option<&Bytes>; 2]) -> Result<()> {
        let is_same = values[0] == values[1];
        values[usize::from(is_same)..].iter().flatten().for_each(|value| self.note_names(key, value));
        if is_same {
            return Ok(());
        }
        let (namespace, local) = split_namespace(key);
        let in_mount = split_mount(&local);
        // In a child namespace, the data of a few mounts sorts before the mounts' records.
        if let Some((uuid, _)) = in_mount.filter(|(uuid, _)| !self.mounts.contains_key(*uuid)) {
            let mount_key = namespace.into_stored_key(schema::key(Kind::Mount, uuid));
            let Some(found) = self.first.get(&mount_key).await? else { return Ok(()) };
            self.note_names(&mount_key, &found.value);
        }
        let describe = |value: &Bytes| {
            let plain = self.unsealed.keyring.open(key, value).ok()?;
            let Some((uuid, rest)) = in_mount else { return core_objects(&local, &plain) };
            let (mount, key) = (self.mounts.get(uuid)?, &String::from_utf8_lossy(rest));
            let of_core = if mount.kind == "identity" { IDENTITY } else { Description::PLAIN };
            let backend = self.catalog.find(&mount.kind, mount.class == MountClass::Auth, &mount.options);
            let backend = backend.filter(|_| mount.plugin.is_none());
            let record = StoredRecord { mount: &mount.path, key, plain: &plain, role_names: &self.roles };
            Some(Objects::of_mount(&backend.map_or(of_core, |backend| backend.describe()), &record))
        };
        let [first, second] = values.map(|value| value.and_then(describe).unwrap_or_default());
        let is_custom = in_mount.and_then(|(uuid, _)| self.mounts.get(uuid)).is_some_and(|mount| self.is_custom(mount));
        self.differences.add(namespace, first, second, is_custom);
        Ok(())
    }

    /// Returns whether a program or a plugin has added the backend of this mount.
    fn is_custom(&self, mount: &Mount) -> bool {
        mount.plugin.is_some()
            || self
                .catalog
                .get(&mount.kind, mount.class == MountClass::Auth)
                .is_some_and(|it| it.origin == Origin::Custom)
    }

    /// Notes the paths of mounts and namespaces, and the names of roles.
    fn note_names(&mut self, key: &[u8], value: &Bytes) {
        let open = || self.unsealed.keyring.open(key, value).ok();
        let is_deleted_namespace = has_kind(key, Kind::Pending) && keys::parse_deletion(key).is_some();
        if has_kind(key, Kind::Mount) {
            if let Some(mount) = open().and_then(|plain| Mount::decode(key, &plain).ok()) {
                self.mounts.entry(mount.uuid).or_insert(mount);
            }
        } else if is_deleted_namespace || is_registry_key(key) && key.starts_with(&keys::record_prefix()) {
            if let Some(record) = open().and_then(|plain| codec::decode::<NamespaceRecord>(key, &plain).ok()) {
                self.differences.namespaces.entry(record.id()).or_insert(record.path);
            }
        } else if let Some(name) = split_mount(key).and_then(|(_, rest)| rest.strip_prefix(b"role/"))
            && let Some(role) = open().and_then(|plain| holdfast_backend::json::decode::<Value>("role", &plain).ok())
            && let Some(uuid) = role["uuid"].as_str()
        {
            self.roles.insert(uuid.into(), String::from_utf8_lossy(name).into_owned());
        }
    }
}

/// Returns the mount of a key, and the key within it.
fn split_mount(key: &[u8]) -> Option<(&MountId, &[u8])> {
    key.strip_prefix(&schema::key(Kind::Data, b"")[..]).filter(|_| !is_registry_key(key))?.get(4..)?.split_first_chunk()
}

impl Differences {
    fn add(&mut self, namespace: NamespaceId, first: Objects, second: Objects, is_custom: bool) {
        let room = LOST_KEYS_MAX - self.lost_keys.len();
        self.lost_keys
            .extend(first.lost_keys(&second, is_custom).take(room).map(|object| (namespace, object.name.clone())));
        let (Objects(mut first), Objects(second)) = (first, second);
        let mut note = |object: Object, change: usize| {
            let (list, name) = (&mut self.kinds.entry(object.kind).or_default()[change], (namespace, object.name));
            list.count += 1;
            if list.names.len() < NAMES_MAX || list.names.contains_key(&name) {
                *list.names.entry(name).or_default() += 1;
            }
        };
        for (object, content) in second {
            match first.remove(&object) {
                None => note(object, 0),
                Some(earlier) if earlier != content => note(object, 1),
                Some(_) => {}
            }
        }
        first.into_keys().for_each(|object| note(object, 2));
    }

    fn full_name(&self, (namespace, name): &(NamespaceId, String)) -> String {
        format!("{}{name}", self.namespaces.get(namespace).map_or("", String::as_str))
    }

    pub(crate) fn lost_keys(&self) -> Vec<String> {
        self.lost_keys.iter().map(|name| self.full_name(name)).collect()
    }

    /// Returns the number and the first names of the differing objects of each of these kinds.
    pub(crate) fn summary(&self, kinds: &[ObjectKind]) -> Option<String> {
        let parts = self.kinds.iter().filter(|(kind, _)| kinds.contains(kind)).map(|(kind, lists)| {
            let mut names: Vec<_> =
                lists.iter().flat_map(|list| list.names.keys()).map(|it| self.full_name(it)).collect();
            names.sort();
            names.dedup();
            let more = if names.len() > WARNING_NAMES_MAX { ", ..." } else { "" };
            names.truncate(WARNING_NAMES_MAX);
            let count: u64 = lists.iter().map(|list| list.count).sum();
            format!("{} ({count}: {}{more})", kind.name(), names.join(", "))
        });
        Some(parts.collect::<Vec<_>>().join("; ")).filter(|text| !text.is_empty())
    }

    /// The names are values, not keys, so that the audit log hashes them.
    pub(crate) fn to_json(&self) -> Value {
        let mut rows = Vec::new();
        for (kind, lists) in &self.kinds {
            for (change, list) in CHANGES.iter().zip(lists).filter(|(_, list)| list.count > 0) {
                let names =
                    list.names.iter().map(|(name, count)| json!({ "name": self.full_name(name), "count": count }));
                let names: Vec<Value> = names.collect();
                rows.push(json!({ "kind": kind.name(), "change": change, "count": list.count, "names": names }));
            }
        }
        Value::Array(rows)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_list_is_cut_but_counted() {
        let mut differences = Differences::default();
        for number in 0..NAMES_MAX + 7 {
            let secret = Objects::of(ObjectKind::Secrets, format!("secret/{number:04}"), b"");
            differences.add(NamespaceId::ROOT, secret, Objects::default(), false);
        }
        let row = &differences.to_json()[0];
        assert_eq!((&row["change"], &row["count"]), (&json!("removed"), &json!(1007)));
        assert_eq!(row["names"].as_array().map(Vec::len), Some(NAMES_MAX));
        let summary = differences.summary(&[ObjectKind::Secrets]).unwrap();
        assert!(summary.starts_with("secrets (1007: secret/0000, ") && summary.ends_with("secret/0004, ...)"));
        assert!(differences.lost_keys.is_empty());
    }
}
