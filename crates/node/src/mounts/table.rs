//! Mounts: their records, the table that routes a path to one, and which paths may be mounted.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::mounts::Mounts;
use crate::mounts::plugin::MountPlugin;
use crate::namespace::{self, IndexedMount, Namespace};
use crate::record_writer::RecordWriter;
use crate::state::UnsealedKeys;
use crate::state::views::{Table, VersionedRecord};
use holdfast_backend::logical::{Error, Request, Result};
use holdfast_backend::plugin::PLUGINS_VERSION;
use holdfast_base::records::codec::{self, AddedFields, Record, UnreadableRecord};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema::{Kind, key};
use holdfast_raft::barrier::BarrierTxn;
use holdfast_raft::observe;

/// The key in a mount's `config` that distinguishes a move from an upgrade.
const MOVING: &str = "move_in_progress";

/// The table of a mount.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum MountClass {
    /// `sys/mounts`.
    #[default]
    Secret,
    /// `sys/auth`; its paths begin with `auth/`.
    Auth,
}

/// A mount's record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mount {
    /// Identifies the mount's data, independently of its path.
    pub uuid: [u8; 16],
    pub class: MountClass,
    /// Canonical path with a trailing slash. That of an auth mount begins with `auth/`.
    pub path: String,
    /// Type of the engine or auth method, such as `kv`, `system` or `approle`.
    pub kind: String,
    pub description: String,
    /// Identifies the mount in policies and audit entries.
    pub accessor: String,
    /// `version` and other options of the engine.
    pub options: BTreeMap<String, String>,
    /// Default TTL of leases; 0 for the server's value.
    pub default_lease_ttl: Duration,
    /// Maximum TTL of leases; 0 for the server's value.
    pub max_lease_ttl: Duration,
    /// All other keys of `config`, as in the request.
    pub tune: BTreeMap<String, TuneValue>,
    /// Stored and returned, but without effect.
    pub local: bool,
    /// Stored and returned, but without effect.
    pub seal_wrap: bool,
    /// Stored and returned, but without effect.
    pub external_entropy_access: bool,
    /// Number of the mount's namespace.
    pub namespace: u32,
    /// Whether the mount is disabled. Its data is being deleted, and it gets no requests.
    pub disabling: bool,
    /// Whether the mount is being upgraded from KV version 1 to 2, or [is moving](Mount::is_moving). It serves no requests until then.
    pub upgrading: bool,
    /// The last move to another path.
    pub moved: Option<MountMove>,
    /// Set if an external plugin serves the mount, also if a later release has a built-in engine of the same name.
    pub plugin: Option<MountPlugin>,
}

impl Record for Mount {
    const NAME: &'static str = "mount";
    const ADDED: &'static [AddedFields] = &[AddedFields { empty_bytes: 1 }];

    fn format(&self) -> u8 {
        1 + u8::from(self.plugin.is_some())
    }

    fn required_version(&self) -> u32 {
        self.plugin.as_ref().map_or(0, |_| PLUGINS_VERSION)
    }
}

/// A move of a mount to another path. The commit that writes this record also moves the mount.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MountMove {
    /// A UUID.
    pub id: String,
    /// Old path, after that of its namespace. That of an auth mount has `auth/`.
    pub from: String,
    /// New path.
    pub to: String,
}

/// A value of a mount's `config`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TuneValue {
    Text(String),
    Flag(bool),
    List(Vec<String>),
    Number(i64),
}

impl TuneValue {
    fn to_json(&self) -> Value {
        match self {
            TuneValue::Text(text) => json!(text),
            TuneValue::Flag(flag) => json!(flag),
            TuneValue::List(list) => json!(list),
            TuneValue::Number(number) => json!(number),
        }
    }
}

impl Mount {
    /// Writes the record, which must be of the transaction's namespace.
    pub fn store(&self, txn: &mut BarrierTxn) -> Result<()> {
        if self.namespace != txn.namespace().number() {
            return Err(Error::Internal(format!("the mount {:?} belongs to another namespace", self.path)));
        }
        txn.put_record(self.key(), self);
        self.add_to_index(txn);
        Ok(())
    }

    /// Writes the entry by which [`Mounts::mount_by_uuid`] finds the mount of a child namespace, and the mark for its job.
    pub fn add_to_index(&self, txn: &mut impl RecordWriter) {
        if !self.is_in_root() {
            let is_auth = self.class == MountClass::Auth;
            let entry = IndexedMount { namespace: self.namespace, kind: self.kind.clone(), is_auth };
            txn.put_record(namespace::keys::mount(&self.uuid), &entry);
            if self.disabling || self.upgrading && !self.is_moving() {
                txn.put(namespace::keys::mount_change(&self.uuid), b"");
            }
        }
    }

    /// Deletes the record and its index entry.
    pub fn remove(&self, txn: &mut BarrierTxn) {
        txn.enter(NamespaceId::new(self.namespace)).delete(self.key());
        if !self.is_in_root() {
            txn.delete(namespace::keys::mount(&self.uuid));
            txn.delete(namespace::keys::mount_change(&self.uuid));
        }
    }

    /// Returns whether the mount waits for its data from another namespace.
    pub fn is_moving(&self) -> bool {
        self.upgrading && self.tune.contains_key(MOVING)
    }

    /// Sets [`Mount::is_moving`].
    #[must_use]
    pub fn with_moving(mut self, is_moving: bool) -> Mount {
        self.upgrading = is_moving;
        self.tune.remove(MOVING);
        self.tune.extend(is_moving.then(|| (MOVING.to_string(), TuneValue::Flag(true))));
        self
    }

    fn is_in_root(&self) -> bool {
        NamespaceId::new(self.namespace).is_root()
    }

    /// Returns the type as the API shows it. Tools know the built-in mounts of a child namespace by the prefix `ns_`.
    pub fn api_type(&self) -> String {
        if !self.is_in_root() && self.is_built_in() { format!("ns_{}", self.kind) } else { self.kind.clone() }
    }

    /// Returns whether the mount is a KV engine of version 2.
    pub fn is_versioned_kv(&self) -> bool {
        self.kind == "kv" && holdfast_backend::catalog::is_versioned(&self.options)
    }

    /// Returns the storage key of the record.
    pub fn key(&self) -> Bytes {
        key(Kind::Mount, &self.uuid)
    }

    pub fn encode(&self) -> Vec<u8> {
        codec::encode(self).to_vec()
    }

    /// Decodes a record that is stored under `key`.
    ///
    /// # Errors
    /// If the record has a newer format or is damaged.
    pub fn decode(key: &[u8], bytes: &[u8]) -> Result<Mount, UnreadableRecord> {
        codec::decode(key, bytes)
    }

    /// Returns the path as in the answers of `sys/mounts` and `sys/auth`: without `auth/`.
    pub fn api_path(&self) -> &str {
        match self.class {
            MountClass::Secret => &self.path,
            MountClass::Auth => self.path.strip_prefix("auth/").unwrap_or(&self.path),
        }
    }

    /// Returns whether the mount was created with the cluster and cannot be disabled or moved.
    pub fn is_built_in(&self) -> bool {
        matches!(self.kind.as_str(), "system" | "identity" | "cubbyhole" | "token")
    }

    /// Returns the mount as JSON for `sys/mounts`.
    pub fn to_json(&self) -> Value {
        let (lockout, mut config): (Map<_, _>, Map<_, _>) = self
            .config(Duration::ZERO, Duration::ZERO)
            .into_iter()
            .partition(|(name, _)| name.starts_with("user_lockout_"));
        if !lockout.is_empty() {
            config.insert("user_lockout_config".into(), lockout.into());
        }
        let mut shown = json!({
            "accessor": self.accessor,
            "config": config,
            "description": self.description,
            "external_entropy_access": self.external_entropy_access,
            "local": self.local,
            "options": if self.is_built_in() { Value::Null } else { json!(self.options) },
            "plugin_version": "",
            "running_plugin_version": format!("v{}+builtin.holdfast", env!("CARGO_PKG_VERSION")),
            "running_sha256": "",
            "seal_wrap": self.seal_wrap,
            "type": self.api_type(),
            "uuid": uuid_text(&self.uuid),
        });
        if let Some(plugin) = &self.plugin {
            shown["plugin_version"] = json!(plugin.version);
            shown["running_plugin_version"] = json!(plugin.running.version);
            shown["running_sha256"] = json!(plugin.running.sha256);
        } else if !self.is_built_in() {
            shown["deprecation_status"] = json!("supported");
        }
        shown
    }

    /// Returns the JSON for callers without a token.
    pub fn to_public_json(&self) -> Value {
        json!({ "description": self.description, "options": self.options, "type": self.api_type() })
    }

    /// Returns the keys of `config`, with the server's TTLs if the mount has none of its own.
    pub fn config(&self, default_ttl: Duration, max_ttl: Duration) -> Map<String, Value> {
        let or = |own: Duration, system: Duration| if own.is_zero() { system } else { own };
        let mut config = Map::new();
        config.insert("default_lease_ttl".into(), json!(or(self.default_lease_ttl, default_ttl).as_secs()));
        config.insert("force_no_cache".into(), json!(false));
        config.insert("max_lease_ttl".into(), json!(or(self.max_lease_ttl, max_ttl).as_secs()));
        if self.class == MountClass::Auth {
            config.insert("token_type".into(), json!("default-service"));
        }
        for (name, value) in &self.tune {
            config.insert(name.clone(), value.to_json());
        }
        config
    }
}

/// Reads one mount of the transaction's namespace into the read set, without loading the table.
pub async fn read_mount(txn: &mut BarrierTxn, uuid: &[u8; 16]) -> Result<Option<Mount>> {
    let key = key(Kind::Mount, uuid);
    Ok(txn.get(&key).await?.map(|stored| Mount::decode(&key, &stored)).transpose()?)
}

/// Returns the text form of a UUID.
pub fn uuid_text(uuid: &[u8; 16]) -> String {
    let hex = hex::encode(uuid);
    format!("{}-{}-{}-{}-{}", &hex[0..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..32])
}

/// All mounts by path.
pub struct Router {
    by_path: BTreeMap<String, VersionedRecord<Mount>>,
    /// By storage key, including the disabled ones.
    by_key: Table<Mount>,
    /// Built at its first use, because many tables are replaced before that.
    by_accessor: OnceLock<BTreeMap<String, VersionedRecord<Mount>>>,
    /// Disabled mounts whose data is being deleted.
    pub disabling: Vec<VersionedRecord<Mount>>,
    /// OpenAPI documents for callers without a token: one with the paths of the mounts, one with generic paths. Each is
    /// built at its first request.
    pub documents: Mutex<[Option<Bytes>; 2]>,
    /// The body of the list of mounts for callers without a token, if it is so large that they must share it.
    pub public_list: OnceLock<Option<Bytes>>,
}

impl Router {
    pub fn new(table: Table<Mount>) -> Router {
        let (disabling, serving): (Vec<_>, Vec<_>) = table.values().cloned().partition(|found| found.record.disabling);
        let by_path = serving.into_iter().map(|found| (found.record.path.clone(), found)).collect();
        Router {
            by_path,
            by_key: table,
            by_accessor: OnceLock::new(),
            disabling,
            documents: Mutex::default(),
            public_list: OnceLock::new(),
        }
    }

    /// Returns the number of mounts, including those whose data is being deleted.
    pub fn count(&self) -> usize {
        self.by_key.len()
    }

    pub(super) fn revisions(&self) -> impl Iterator<Item = u64> {
        self.by_key.values().map(|found| found.revision)
    }

    /// Returns the mount whose path is the longest prefix of `path`, and the rest of `path`. The path of a mount
    /// without its slash also finds the mount.
    pub fn route<'p>(&self, path: &'p str) -> Option<(&VersionedRecord<Mount>, &'p str)> {
        if let Some(found) = self.by_path(&[path, "/"].concat()) {
            return Some((found, ""));
        }
        let mut end = path.len();
        while let Some(slash) = path[..end].rfind('/') {
            if let Some(found) = self.by_path(&path[..=slash]) {
                return Some((found, &path[slash + 1..]));
            }
            end = slash;
        }
        None
    }

    /// Returns whether the path of a mount begins with the first name of `path`. No child namespace has that name then.
    pub(crate) fn shares_first_name(&self, path: &str) -> bool {
        let Some(name) = path.find('/').map(|slash| &path[..=slash]) else { return false };
        let mut later = self.by_path.range::<str, _>((Bound::Included(name), Bound::Unbounded));
        later.next().is_some_and(|(path, _)| path.starts_with(name))
    }

    /// Returns the mount with this accessor.
    pub fn by_accessor(&self, accessor: &str) -> Option<&VersionedRecord<Mount>> {
        let build = || self.by_path.values().map(|found| (found.record.accessor.clone(), found.clone())).collect();
        self.by_accessor.get_or_init(build).get(accessor).map(observe_lookup)
    }

    /// Returns the mount with this UUID, even if it is disabled but its data is not deleted yet.
    pub fn by_uuid(&self, uuid: &[u8; 16]) -> Option<&VersionedRecord<Mount>> {
        self.by_key.get(&key(Kind::Mount, uuid)).map(observe_lookup)
    }

    /// Returns the mount at exactly this path (with its slash).
    pub fn by_path(&self, path: &str) -> Option<&VersionedRecord<Mount>> {
        self.by_path.get(path).map(observe_lookup)
    }

    /// Returns all mounts of one table, sorted by path.
    pub fn all(&self, class: MountClass) -> impl Iterator<Item = &VersionedRecord<Mount>> {
        self.by_path.values().filter(move |found| found.record.class == class)
    }

    /// Checks that a mount may be created at `path`.
    ///
    /// # Errors
    /// 400 if another mount is at `path`, above or below it, as in Vault.
    pub fn check_free(&self, path: &str) -> Result<()> {
        match self.conflicting_path(path) {
            Some(taken) => Err(Error::invalid(format!("path is already in use at {taken}"))),
            None => Ok(()),
        }
    }

    /// Returns the path of a mount that is at `path`, above or below it.
    pub fn conflicting_path(&self, path: &str) -> Option<&str> {
        let above = path.match_indices('/').find_map(|(slash, _)| self.by_path.get_key_value(&path[..=slash]));
        let below = || self.by_path.range::<str, _>((Bound::Included(path), Bound::Unbounded)).next();
        above.or_else(|| below().filter(|(next, _)| next.starts_with(path))).map(|(taken, _)| taken.as_str())
    }
}

/// Lets a simulation require that the commit checks this mount, and not only the mount of the request's own path. A
/// built-in mount needs no check, because it is never disabled or moved.
fn observe_lookup(found: &VersionedRecord<Mount>) -> &VersionedRecord<Mount> {
    observe!(read_table_record(
        (!found.record.is_built_in())
            .then(|| NamespaceId::new(found.record.namespace).stored_key(&found.record.key()).into_owned())
    ));
    found
}

/// The mount that serves a request.
pub struct RouteMatch {
    pub mount: Arc<Mount>,
    /// Revision of the mount's record.
    pub revision: u64,
    /// Path of the request within the mount.
    pub rest: String,
}

impl Mounts {
    /// Splits a path of the API that begins in `namespace` into the namespace that has it, and the path within that.
    pub async fn split_path<'p>(
        &self,
        unsealed: &UnsealedKeys,
        mut namespace: Namespace,
        mut path: &'p str,
    ) -> Result<(Namespace, &'p str)> {
        while let Some((name, rest)) = path.split_once('/') {
            // The mounts are cached, but the registry reads the store for each name that it lacks.
            if self.table_of(unsealed, namespace.id()).await?.shares_first_name(path) {
                break;
            }
            let Some(child) = self.namespaces.child(unsealed, &namespace, name).await? else { break };
            (namespace, path) = (child, rest);
        }
        Ok((namespace, path))
    }

    /// Returns the mount that serves the request.
    pub async fn route_in(
        &self,
        unsealed: &UnsealedKeys,
        namespace: NamespaceId,
        request: &Request,
    ) -> Result<Option<RouteMatch>> {
        let router = self.table_of(unsealed, namespace).await?;
        Ok(router.route(&request.path).map(|(found, rest)| RouteMatch {
            mount: Arc::clone(&found.record),
            revision: found.revision,
            rest: rest.to_string(),
        }))
    }

    /// Returns the mount with this UUID, even if it is disabled but its data is not deleted yet.
    pub async fn mount_by_uuid(&self, unsealed: &UnsealedKeys, uuid: &[u8; 16]) -> Result<Option<Arc<Mount>>> {
        let mut router = self.table_of(unsealed, NamespaceId::ROOT).await?;
        if router.by_uuid(uuid).is_none()
            && let Some(child) = self.namespaces.of_mount(unsealed, uuid).await?
        {
            router = self.table_of(unsealed, child).await?;
        }
        Ok(router.by_uuid(uuid).map(|found| Arc::clone(&found.record)))
    }

    /// Returns the mount with this accessor.
    pub async fn mount_by_accessor_in(
        &self,
        unsealed: &UnsealedKeys,
        namespace: NamespaceId,
        accessor: &str,
    ) -> Result<Option<Arc<Mount>>> {
        let router = self.table_of(unsealed, namespace).await?;
        Ok(router.by_accessor(accessor).map(|found| Arc::clone(&found.record)))
    }

    /// Returns the root's disabled mounts whose data is not deleted yet.
    pub async fn disabling_mounts(&self, unsealed: &UnsealedKeys) -> Result<Vec<Arc<Mount>>> {
        let router = self.table_of(unsealed, NamespaceId::ROOT).await?;
        Ok(router.disabling.iter().map(|found| Arc::clone(&found.record)).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mounts::plugin::RunningPlugin;

    #[test]
    fn golden_bytes() {
        let tune = [
            ("a", TuneValue::Text("t".into())),
            ("b", TuneValue::Flag(true)),
            ("c", TuneValue::List(vec!["x".into()])),
            ("d", TuneValue::Number(-1)),
        ];
        let mount = Mount {
            uuid: [7; 16],
            class: MountClass::Auth,
            path: "auth/a/".into(),
            kind: "approle".into(),
            description: "d".into(),
            accessor: "acc".into(),
            options: [("version".into(), "2".into())].into(),
            default_lease_ttl: Duration::from_secs(60),
            tune: tune.map(|(name, value)| (name.into(), value)).into(),
            seal_wrap: true,
            moved: Some(MountMove { id: "id".into(), from: "x/".into(), to: "y/".into() }),
            ..Mount::default()
        };
        codec::assert_stored_as(
            &mount,
            "01070707070707070707070707070707070107617574682f612f07617070726f6c65016403616363010776657273696f6e01323c00000004016100017401620101016302010178016403010001000000000102696402782f02792f",
        );
        let (sudo_paths, open_paths) = (vec!["r".into()], vec!["l".into()]);
        let running = RunningPlugin { version: "w".into(), sha256: "s".into(), sudo_paths, open_paths };
        let plugin = Some(MountPlugin { version: "v".into(), backend_uuid: "u".into(), running });
        codec::assert_stored_as(
            &Mount { plugin, ..Mount::default() },
            "020000000000000000000000000000000000000000000000000000000000000000000001017601750177017301017201016c",
        );
    }

    #[test]
    fn a_mount_shows_its_own_ttls_or_else_those_of_the_server() {
        let ttls = |default: u64, max: u64| {
            let (default_lease_ttl, max_lease_ttl) = (Duration::from_secs(default), Duration::from_secs(max));
            let mount = Mount { default_lease_ttl, max_lease_ttl, ..Mount::default() };
            let config = mount.config(Duration::from_secs(100), Duration::from_secs(900));
            json!([config["default_lease_ttl"], config["max_lease_ttl"]])
        };
        assert_eq!(ttls(0, 0), json!([100, 900]));
        assert_eq!(ttls(60, 0), json!([60, 900]));
        assert_eq!(ttls(0, 300), json!([100, 300]));
    }

    #[test]
    fn lockout_settings_are_shown_as_one_object_if_there_are_any() {
        let mut mount = Mount { class: MountClass::Auth, ..Mount::default() };
        assert_eq!(mount.to_json()["config"].get("user_lockout_config"), None);
        mount.tune.insert("user_lockout_threshold".into(), TuneValue::Number(3));
        let shown = mount.to_json();
        assert_eq!(shown["config"]["user_lockout_config"], json!({ "user_lockout_threshold": 3 }));
        assert_eq!(shown["config"].get("user_lockout_threshold"), None);
    }
}
