//! Derives the events of a changed record, in the format of Vault's CloudEvents. An event never has a value of a secret.

use std::borrow::Cow;

use bytes::Bytes;
use serde_json::{Map, Value, json};

use holdfast_backend::logical::{Error, Result};
use holdfast_base::records::codec;
use holdfast_base::records::namespace::{NamespaceId, has_kind, is_registry_key, split_namespace};
use holdfast_base::records::schema::{self, Kind};
use holdfast_base::runtime::UnixTime;
use holdfast_core::Core;
use holdfast_kv::{kv1, kv2};
use holdfast_node::mounts::table::{Mount, uuid_text};
use holdfast_node::namespace::{self, Namespace, NamespaceRecord};
use holdfast_node::state::UnsealedKeys;
use holdfast_raft::state::RecordChange;

/// The types that tell of another answer to a plain read: for KV version 1, and for version 2.
pub(crate) const READ_TYPES: [[&str; 2]; 2] =
    [["kv-v1/write", "kv-v1/delete"], ["kv-v2/data-write", "kv-v2/data-delete"]];

const OTHER_TYPES: [&str; 5] =
    ["kv-v2/delete", "kv-v2/undelete", "kv-v2/destroy", "kv-v2/metadata-write", "kv-v2/metadata-delete"];

pub(crate) fn all_types() -> impl Iterator<Item = &'static str> {
    READ_TYPES.into_iter().flatten().chain(OTHER_TYPES)
}

/// What subscribers learn from a changed record.
pub(crate) enum Notice {
    Event(Event),
    /// The secrets of a mount or a child namespace have changed without events. `path` is within `namespace`.
    Gap {
        namespace: Namespace,
        path: String,
        is_child: bool,
    },
    /// Changes are missing.
    Loss,
}

pub(crate) struct Event {
    pub namespace: Namespace,
    pub event_type: String,
    /// The paths are within the namespace.
    pub mount_path: String,
    pub path: String,
    pub data_path: String,
    /// The message, with a line break at its end.
    pub line: Bytes,
}

impl Event {
    /// The names that a filter can use.
    pub const SELECTORS: [&str; 5] = ["event_type", "operation", "source_plugin_mount", "data_path", "namespace"];

    pub fn select(&self, selector: &str) -> Option<Cow<'_, Value>> {
        Some(Cow::Owned(Value::from(match selector {
            "event_type" => self.event_type.as_str(),
            "operation" => self.event_type.split_once('/')?.1,
            "source_plugin_mount" => &self.mount_path,
            "data_path" => &self.data_path,
            _ => self.namespace.path(),
        })))
    }
}

pub(crate) fn is_watched(key: &[u8]) -> bool {
    let is_secret = |path: &[u8]| path.starts_with(kv2::METADATA.as_bytes()) || path.starts_with(kv1::DATA.as_bytes());
    schema::split_data_key(key).is_some_and(|(_, path)| is_secret(path))
        || has_kind(key, Kind::Mount)
        || is_registry_key(key) && key.starts_with(&namespace::keys::record_prefix())
}

/// Drops the values of KV version 1, whose events need only know that they exist.
pub(crate) fn without_secret(mut change: RecordChange) -> RecordChange {
    if schema::split_data_key(&change.key).is_some_and(|(_, path)| path.starts_with(kv1::DATA.as_bytes())) {
        change.before.iter_mut().chain(&mut change.after).for_each(|value| *value = Bytes::new());
    }
    change
}

/// `time` is when this node has applied the change. Mounts and namespaces are the present ones: each change of theirs
/// that matters is a gap too.
pub(crate) async fn derive(
    core: &Core,
    unsealed: &UnsealedKeys,
    change: &RecordChange,
    time: UnixTime,
) -> Result<Vec<Notice>> {
    let key = &change.key;
    let open = |value: &Option<Bytes>| value.as_ref().map(|value| unsealed.keyring.open(key, value)).transpose();
    let find_namespace = |id: NamespaceId| core.mounts.namespaces.get(unsealed, id);
    if is_registry_key(key) {
        let decode = |value| {
            Ok::<_, Error>(open(value)?.map(|plain| codec::decode::<NamespaceRecord>(key, &plain)).transpose()?)
        };
        let (Some(before), after) = (decode(&change.before)?, decode(&change.after)?) else { return Ok(Vec::new()) };
        if after.is_some_and(|after| after.lock == before.lock) {
            return Ok(Vec::new());
        }
        // The subscribers within the namespace end by their own checks.
        let parent = find_namespace(before.parent()).await?;
        return Ok(parent
            .map(|namespace| Notice::Gap { namespace, path: format!("{}/", before.name()), is_child: true })
            .into_iter()
            .collect());
    }
    let (id, local_key) = split_namespace(key);
    let Some(namespace) = find_namespace(id).await? else { return Ok(Vec::new()) };
    if local_key.first() == Some(&(Kind::Mount as u8)) {
        let decode = |value| Ok::<_, Error>(open(value)?.map(|plain| Mount::decode(key, &plain)).transpose()?);
        let mounts = [decode(&change.before)?, decode(&change.after)?];
        let [before, after] = mounts.each_ref().map(|mount| mount.as_ref().and_then(served_place));
        // Nobody has read from a new mount. One that arrives from another namespace has a record before it is served.
        let paths = [before, after].into_iter().flatten().filter(|_| before != after && mounts[0].is_some());
        return Ok(paths
            .map(|(path, _)| Notice::Gap { namespace: namespace.clone(), path: path.into(), is_child: false })
            .collect());
    }
    let Some((uuid, path)) = schema::split_data_key(key) else { return Ok(Vec::new()) };
    let table = core.mounts.table_of(unsealed, id).await?;
    let mount = uuid.first_chunk().and_then(|uuid| table.by_uuid(uuid)).map(|found| &*found.record);
    let Some((mount, (_, is_versioned))) = mount.and_then(|mount| Some((mount, served_place(mount)?))) else {
        return Ok(Vec::new());
    };
    let path = String::from_utf8_lossy(path);
    let Some(name) = path.strip_prefix(if is_versioned { kv2::METADATA } else { kv1::DATA }) else {
        return Ok(Vec::new());
    };
    let source = Source { namespace, mount, name, change, time };
    if !is_versioned {
        return Ok(vec![source.event(0, if change.after.is_some() { "write" } else { "delete" }, "", Vec::new())]);
    }
    let (before, after) = (open(&change.before)?, open(&change.after)?);
    let changes =
        kv2::changes::compare(before.as_ref().map(|plain| &plain[..]), after.as_ref().map(|plain| &plain[..]))?;
    Ok(changes
        .into_iter()
        .enumerate()
        .map(|(at, it)| source.event(at, it.operation, it.endpoint, it.details))
        .collect())
}

/// Returns the path of a KV mount that serves requests, and whether it has versions.
pub(crate) fn served_place(mount: &Mount) -> Option<(&str, bool)> {
    (mount.kind == "kv" && !mount.disabling && !mount.upgrading).then(|| (mount.path.as_str(), mount.is_versioned_kv()))
}

/// The secret that a change is about.
struct Source<'a> {
    namespace: Namespace,
    mount: &'a Mount,
    name: &'a str,
    change: &'a RecordChange,
    time: UnixTime,
}

impl Source<'_> {
    /// `number` counts the events of the change. KV version 1 has no `endpoint`.
    fn event(&self, number: usize, operation: &str, endpoint: &str, details: Vec<(&str, String)>) -> Notice {
        let Source { namespace, mount, name, change, time } = self;
        let path_at = |endpoint: &str| format!("{}{endpoint}/{name}", mount.path);
        let (version, path, data_path) = match endpoint {
            "" => ("1", [&mount.path, *name].concat(), [&mount.path, *name].concat()),
            _ => ("2", path_at(endpoint), path_at("data")),
        };
        // All nodes give an event the same id.
        let mut id = [0; 16];
        let mut hasher = blake3::Hasher::new();
        hasher.update(&change.index.to_be_bytes()).update(&number.to_be_bytes()).update(&change.key);
        for value in [&change.before, &change.after].into_iter().flatten() {
            hasher.update(value);
        }
        hasher.finalize_xof().fill(&mut id);
        let (id, event_type) = (uuid_text(&id), format!("kv-v{version}/{operation}"));
        let mut metadata: Map<String, Value> =
            details.into_iter().map(|(name, text)| (name.into(), text.into())).collect();
        for (field, text) in
            [("data_path", &*data_path), ("modified", "true"), ("operation", operation), ("path", &path)]
        {
            metadata.insert(field.into(), text.into());
        }
        let mut data = json!({
            "event": { "id": id, "metadata": metadata },
            "event_type": event_type,
            "plugin_info": {
                "mount_accessor": mount.accessor, "mount_class": "secret", "mount_path": mount.path, "plugin": "kv", "version": version,
            },
        });
        if !namespace.is_root() {
            data["namespace"] = namespace.path().into();
        }
        let message = json!({
            "id": id, "source": "vault://holdfast", "specversion": "1.0", "type": "*", "data": data,
            "datacontentype": "application/cloudevents", "time": time.rfc3339(),
        });
        let (namespace, mount_path, line) = (namespace.clone(), mount.path.clone(), format!("{message}\n").into());
        Notice::Event(Event { namespace, event_type, mount_path, path, data_path, line })
    }
}
