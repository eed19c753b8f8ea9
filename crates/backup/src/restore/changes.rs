//! Finds the changes that the restore of a snapshot would make, without making them.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::differences::Comparison;
use crate::log_archive::point;
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::objects::ObjectKind;
use holdfast_base::archive::ArchiveError;
use holdfast_base::archive::pairs::PairReader;
use holdfast_base::records::namespace::{NamespaceId, is_registry_key, split_namespace};
use holdfast_base::records::schema;
use holdfast_base::runtime::disk::{File, FileOptions};
use holdfast_core::Core;
use holdfast_node::mounts::table::MountClass;
use holdfast_node::state::UnsealedKeys;
use holdfast_raft::snapshot::CheckpointReader;
use holdfast_raft::staged::StagedFile;
use holdfast_raft::state::Pair;

/// Bytes of one read.
const PIECE: usize = 1 << 20;

/// Maximum size of a [`ChangeReport`] in a message between members.
const MESSAGE_BYTES: usize = 8 << 20;

/// The objects on which other systems rely.
const OUTSIDE_KINDS: &[ObjectKind] = &[
    ObjectKind::Leases,
    ObjectKind::RotatedPasswords,
    ObjectKind::KeyVersions,
    ObjectKind::DefaultIssuers,
    ObjectKind::Schedules,
    ObjectKind::AuditDevices,
];

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ChangeReport {
    /// The [`ChangeCounts`] of each kind of record and each mount.
    pub(crate) key_counts: Value,
    pub(crate) objects: Value,
    pub(crate) lost_keys: Vec<String>,
    /// A summary of the changed objects on which other systems rely.
    pub(crate) rewound: Option<String>,
    pub(crate) changes_audit_devices: bool,
}

impl ChangeReport {
    /// Leaves out the long lists if the message would be too large.
    pub(super) fn into_message(self) -> Vec<u8> {
        let encode = |report: &ChangeReport| serde_json::to_vec(report).expect("plain fields always encode");
        match encode(&self) {
            whole if whole.len() <= MESSAGE_BYTES => whole,
            _ => encode(&ChangeReport { key_counts: Value::Null, objects: Value::Null, ..self }),
        }
    }
}

/// Numbers of keys that the restore would change, of one kind or mount.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct ChangeCounts {
    /// Keys that exist only in the snapshot.
    restored: u64,
    /// Keys with another value in the snapshot.
    changed: u64,
    /// Keys that the snapshot does not have.
    removed: u64,
}

/// Reads the keys and values of a received snapshot, in order.
struct ArchiveReader {
    file: File,
    len: u64,
    offset: u64,
    pairs: PairReader,
}

impl ArchiveReader {
    async fn next(&mut self) -> Result<Option<(Bytes, Bytes)>> {
        loop {
            let malformed = |error: ArchiveError| Error::Internal(error.to_string());
            if let Some(pair) = self.pairs.next_pair().map_err(malformed)? {
                return Ok(Some(pair));
            }
            let left = usize::try_from(self.len - self.offset).unwrap_or(usize::MAX);
            if left == 0 {
                return Ok(None);
            }
            let piece = self.file.read_at(self.offset, left.min(PIECE)).await?;
            if piece.is_empty() {
                return Err(Error::Internal("the snapshot's file on this node's disk is incomplete".into()));
            }
            self.offset += piece.len() as u64;
            self.pairs.push(&piece);
        }
    }
}

/// Reads the keys and values of the present state, in order.
struct StateReader {
    contents: CheckpointReader,
    page: std::vec::IntoIter<Pair>,
    from: Option<Vec<u8>>,
}

impl StateReader {
    async fn next(&mut self) -> Result<Option<Pair>> {
        loop {
            if let Some(pair) = self.page.next() {
                return Ok(Some(pair));
            }
            let Some(from) = self.from.take() else { return Ok(None) };
            let page = self.contents.read_page(from).await?;
            self.from = page.last().map(|(key, _)| schema::key_after(key));
            self.page = page.into_iter();
        }
    }
}

/// Compares a received snapshot with the present state.
///
/// # Errors
/// If one of them cannot be read.
pub(crate) async fn find_changes(
    core: &Core,
    unsealed: &UnsealedKeys,
    file: &StagedFile,
    foreign: bool,
) -> Result<ChangeReport> {
    let checkpoint = core.raft.checkpoint_now().await.map_err(Error::Unavailable)?;
    let contents = CheckpointReader::open(&core.runtime.offload, checkpoint).await?;
    let mut now = StateReader { contents, page: Vec::new().into_iter(), from: Some(Vec::new()) };
    let opened = core.raft.disk().open(&file.path(core.raft.data_dir()), FileOptions::READ).await?;
    let mut then = ArchiveReader { file: opened, len: file.len, offset: 0, pairs: PairReader::default() };
    let stays = schema::kinds_kept_on_restore(foreign);
    let mut comparison = Comparison::new(unsealed.clone(), core.raft.state().clone(), core.mounts.catalog.clone());
    let mut changes: BTreeMap<(NamespaceId, Vec<u8>), ChangeCounts> = BTreeMap::new();
    let (mut present, mut archived) = (now.next().await?, then.next().await?);
    loop {
        let (own, other) = (present.as_ref().map(|(key, _)| key), archived.as_ref().map(|(key, _)| key));
        let Some(key) = own.into_iter().chain(other).min().cloned() else { break };
        let (is_present, is_archived) = (own == Some(&key), other == Some(&key));
        let before = present.take_if(|_| is_present).map(|(_, found)| found.value);
        let after = archived.take_if(|_| is_archived).map(|(_, value)| value);
        if key != point::KEY
            && key.first() != Some(&(schema::Kind::History as u8))
            && !stays.iter().any(|kind| key.first() == Some(&(*kind as u8)))
        {
            comparison.add(&key, [before.as_ref(), after.as_ref()]).await?;
            let (namespace, local) = split_namespace(&key);
            let change = changes.entry((namespace, schema::kind_prefix(&local).to_vec())).or_default();
            match (before, after) {
                (None, Some(_)) => change.restored += 1,
                (Some(_), None) => change.removed += 1,
                (before, after) => change.changed += u64::from(before != after),
            }
        }
        if is_present {
            present = now.next().await?;
        }
        if is_archived {
            archived = then.next().await?;
        }
    }
    let changes = changes.into_iter().filter(|(_, change)| *change != ChangeCounts::default());
    let shown = changes.map(|((namespace, group), ChangeCounts { restored: back, changed, removed: gone })| {
        json!({ "name": group_name(&comparison, namespace, &group), "back": back, "changed": changed, "gone": gone })
    });
    let differences = &comparison.differences;
    Ok(ChangeReport {
        key_counts: Value::Array(shown.collect()),
        objects: differences.to_json(),
        lost_keys: differences.lost_keys(),
        rewound: differences.summary(OUTSIDE_KINDS),
        changes_audit_devices: differences.summary(&[ObjectKind::AuditDevices]).is_some(),
    })
}

fn group_name(comparison: &Comparison, namespace: NamespaceId, group: &[u8]) -> String {
    let uuid: Option<[u8; 16]> = group.get(5..21).and_then(|uuid| uuid.try_into().ok());
    let kind = schema::NAMES.iter().find(|(kind, _)| group.first() == Some(&(*kind as u8)));
    let name = match (uuid, kind) {
        _ if is_registry_key(group) => "sys/namespaces".to_string(),
        (Some(uuid), _) => {
            let engine = comparison.mounts.get(&uuid).filter(|mount| mount.class == MountClass::Secret);
            engine.map_or_else(|| format!("logical/{}", hex::encode(uuid)), |mount| mount.path.clone())
        }
        (None, Some((_, name))) => name.to_string(),
        (None, None) if namespace.is_root() => format!("kind-{}", hex::encode(group)),
        (None, None) => format!("core/index-{}", hex::encode(group)),
    };
    match comparison.differences.namespaces.get(&namespace) {
        Some(path) => format!("{path}{name}"),
        None if namespace.is_root() => name,
        None => format!("namespace-{}/{name}", namespace.number()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::receive::receive_archive;
    use crate::testing::{initialized_core, save_snapshot};
    use holdfast_node::mounts::table::Mount;

    #[tokio::test]
    async fn the_changes_of_a_restore_are_counted_by_mount() {
        let (core, unsealed) = initialized_core().await;
        let mount = Mount { uuid: [7; 16], path: "secret/".into(), ..Mount::default() };
        let key = |name: u8| Bytes::from([schema::mount_prefix(mount.namespace, &mount.uuid), vec![name]].concat());
        let mut txn = core.state.begin_in(&unsealed, NamespaceId::ROOT);
        txn.put(mount.key(), &mount.encode());
        (0..5).for_each(|name| txn.put(key(name), b"old"));
        core.state.commit(txn).await.unwrap();
        let archive = save_snapshot(&core, &unsealed).await;
        let received = receive_archive(&core, futures_util::stream::iter([Ok(archive)])).await.unwrap();
        let file = received.stage(None).await.unwrap();
        assert_eq!(find_changes(&core, &unsealed, &file, false).await.unwrap().key_counts, json!([]));

        let mut txn = core.state.begin_in(&unsealed, NamespaceId::ROOT);
        txn.delete(key(1));
        [2, 3, 5, 6, 7].into_iter().for_each(|name| txn.put(key(name), b"new"));
        core.state.commit(txn).await.unwrap();
        let expected = json!([{ "name": "secret/", "back": 1, "changed": 2, "gone": 3 }]);
        assert_eq!(find_changes(&core, &unsealed, &file, false).await.unwrap().key_counts, expected);
        core.raft.stop().await;
    }
}
