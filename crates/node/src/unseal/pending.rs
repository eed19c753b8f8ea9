//! Seals of the cluster that are not committed yet (protocol.md, section 5). A node that knows of such a seal stays
//! sealed, keeps the seal in a file, and proposes it until it is committed.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::watch;

use crate::Node;
use crate::admit::propose_at_leader;
use crate::state::UnsealedKeys;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema::{self, Kind};
use holdfast_base::records::{codec, plain};
use holdfast_base::runtime::disk::FileOptions;
use holdfast_base::telemetry::LogThrottle;
use holdfast_raft::command::CommandBody;

pub(super) type SealId = [u8; 16];

/// File in the data directory with the id of the latest pending seal.
const FILE: &str = "pending-seal";

/// Name of that file while no seal is pending. A full disk cannot create a file, but it can overwrite and rename one.
const SPARE_FILE: &str = "pending-seal.spare";

/// Maximum number of pending ids, and of finished ids. The oldest id is dropped first.
const IDS_MAX: usize = 64;

/// Time that a seal waits for the records which could show that it is outdated.
const LOOKUP_WAIT: Duration = Duration::from_millis(500);

/// Pause after a failed read or write of the file.
const FILE_RETRY: Duration = Duration::from_millis(500);

/// The pending seals of this node.
#[derive(Default)]
pub(crate) struct PendingSeals(watch::Sender<SealIds>);

#[derive(Default)]
struct SealIds {
    pending: Vec<SealId>,
    /// Seals that were committed, or that met the record of another seal. Until [`Node::record_finished_seals`] has run, only
    /// this list stops a repeated message of the second kind from sealing the cluster again.
    finished: Vec<SealId>,
    /// The finished seals that the replicated state may lack.
    unrecorded: Vec<SealId>,
    file: FileState,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum FileState {
    #[default]
    Unread,
    Known(Option<SealId>),
    /// A write has failed.
    Unknown,
}

/// The progress of a seal, as far as this node knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SealStage {
    Pending,
    Committed,
    Lifted,
}

impl PendingSeals {
    pub(super) fn ids(&self) -> Vec<SealId> {
        self.0.borrow().pending.clone()
    }

    /// Waits until a restart cannot lose the pending seals: they are in the file, or committed. Returns false after
    /// `patience`.
    pub(super) async fn wait_until_durable(&self, patience: Duration) -> bool {
        let durable = self.wait_until(|ids| ids.pending.is_empty() || ids.is_file_current());
        tokio::time::timeout(patience, durable).await.is_ok()
    }

    /// Waits until no seal is pending. Returns false after `patience`.
    pub(super) async fn wait_until_committed(&self, patience: Duration) -> bool {
        tokio::time::timeout(patience, self.wait_until(|ids| ids.pending.is_empty())).await.is_ok()
    }

    async fn wait_until(&self, holds: impl FnMut(&SealIds) -> bool) {
        // `self` is the sender, so this never fails.
        let _ = self.0.subscribe().wait_for(holds).await;
    }
}

impl SealIds {
    fn is_file_current(&self) -> bool {
        self.file == FileState::Known(self.pending.last().copied())
    }
}

/// Returns the id of a seal that waits for a quorum.
///
/// # Errors
/// If the file cannot be read. Then the node must not be unsealed.
pub(crate) async fn pending_seal(node: &Node) -> Result<Option<SealId>> {
    let seals = &node.pending_seals.0;
    let is_unread = seals.borrow().file == FileState::Unread;
    if is_unread {
        let path = node.raft.data_dir().join(FILE);
        let failed = |error: &dyn std::fmt::Display| Error::Internal(format!("{}: {error}", path.display()));
        let stored = node.raft.disk().read_if_exists(&path).await.map_err(|error| failed(&error))?;
        let stored = stored.map(|id| SealId::try_from(&id[..]).map_err(|_| failed(&"not the id of a seal")));
        let stored = stored.transpose()?;
        seals.send_modify(|ids| {
            if ids.file == FileState::Unread {
                ids.file = FileState::Known(stored);
                if let Some(id) = stored.filter(|id| !ids.pending.contains(id)) {
                    ids.pending.insert(0, id);
                }
            }
        });
    }
    Ok(seals.borrow().pending.first().copied())
}

/// Seals this node for a seal that may not be committed, unless that seal is outdated. It works without a disk.
pub(super) async fn accept_seal(node: &Node, id: SealId) -> SealStage {
    let _no_unseal = node.unsealing.opening.lock().await;
    let stage = tokio::time::timeout(LOOKUP_WAIT, read_stage(node, id)).await;
    let stage = stage.ok().and_then(Result::ok).unwrap_or(SealStage::Pending);
    if stage == SealStage::Lifted {
        return stage;
    }
    if node.pending_seals.0.borrow().finished.contains(&id) {
        return SealStage::Committed;
    }
    if stage == SealStage::Pending && node.pending_seals.0.send_if_modified(|ids| push_id(&mut ids.pending, id)) {
        tracing::warn!("the seal of the cluster is not committed yet: this node stays sealed, and proposes it again");
    }
    if node.cached_secrets().is_some() {
        node.seal_locally("an operator sealed the cluster");
    }
    node.unsealing.wake();
    stage
}

async fn read_stage(node: &Node, id: SealId) -> Result<SealStage> {
    // In this order, a seal that is lifted between the two reads is found by one of them.
    if node.seal_record().await?.is_some_and(|record| record.id == id) {
        return Ok(SealStage::Committed);
    }
    let key = schema::key(Kind::SealRecord, schema::LIFTED);
    let Some(stored) = node.raft.state().get(&key).await? else { return Ok(SealStage::Pending) };
    let lifted: plain::LiftedSeals = codec::decode(&key, &stored.value)?;
    Ok(if lifted.0.contains(&id) { SealStage::Lifted } else { SealStage::Pending })
}

/// Makes one attempt to commit a seal that waited for a quorum.
pub(super) async fn commit_pending_seal(node: &Node) {
    let Ok(Some(id)) = pending_seal(node).await else { return };
    let commit = async {
        // Only the members know whether this seal has met another record, which may be lifted by now.
        super::broadcast::send_pending_seal(node, id).await;
        if !node.pending_seals.ids().contains(&id) {
            return true;
        }
        let command = CommandBody::Seal { epoch: node.raft.state().epoch(), id };
        if propose_at_leader(node, command).await.is_ok() {
            return true;
        }
        match node.seal_record().await {
            Ok(Some(record)) if record.id == id => true,
            // Another seal record has the same effect, unless this node lags and that seal is already lifted.
            Ok(Some(_)) => node.raft.read_index().await.is_ok() && matches!(node.seal_record().await, Ok(Some(_))),
            _ => false,
        }
    };
    let is_committed = tokio::select! {
        biased;
        () = node.pending_seals.wait_until(|ids| !ids.pending.contains(&id)) => return,
        is_committed = commit => is_committed,
    };
    if is_committed {
        finish_seal(node, id);
    }
}

/// Ends a pending seal, because a committed record has taken its place.
pub(super) fn finish_seal(node: &Node, id: SealId) {
    node.pending_seals.0.send_if_modified(|ids| {
        let Some(at) = ids.pending.iter().position(|pending| *pending == id) else { return false };
        // Shares that were entered before this seal must not lift it.
        node.unsealing.drop_shares();
        node.unsealing.drop_key();
        node.seals.clear_recovery_key();
        node.unsealing.note_seal_id(id);
        ids.pending.remove(at);
        push_id(&mut ids.finished, id);
        push_id(&mut ids.unrecorded, id);
        true
    });
    node.unsealing.wake();
}

impl Node {
    /// Background job: adds the seals that met the record of another seal to the lifted ones. A stopped member may still
    /// have such a seal in its file, and proposes it when it returns.
    pub async fn record_finished_seals(&self, unsealed: &UnsealedKeys) -> Result<()> {
        let finished = self.pending_seals.0.borrow().unrecorded.clone();
        if finished.is_empty() {
            return Ok(());
        }
        let (mut txn, key) =
            (self.state.begin_in(unsealed, NamespaceId::ROOT), schema::key(Kind::SealRecord, schema::LIFTED));
        // The commit repeats this check, so a seal that is in force never counts as lifted.
        if txn.raw_txn().get(&schema::key(Kind::SealRecord, b"")).await?.is_some() {
            return Ok(());
        }
        let stored = txn.raw_txn().get(&key).await?;
        let mut lifted: plain::LiftedSeals =
            stored.map(|stored| codec::decode(&key, &stored.value)).transpose()?.unwrap_or_default();
        let mut has_changed = false;
        for id in &finished {
            has_changed |= push_id(&mut lifted.0, *id);
        }
        if has_changed {
            txn.raw_txn().allow_disk_reserve();
            txn.raw_txn().put_plain(key, codec::encode(&lifted));
            self.state.commit(txn).await?;
            tracing::info!("recorded concurrent seals as lifted: a returning node does not repeat them");
        }
        self.pending_seals.0.send_modify(|ids| ids.unrecorded.retain(|id| !finished.contains(id)));
        Ok(())
    }
}

/// Returns whether the id is new.
fn push_id(ids: &mut Vec<SealId>, id: SealId) -> bool {
    if ids.contains(&id) {
        return false;
    }
    if ids.len() >= IDS_MAX {
        ids.remove(0);
    }
    ids.push(id);
    true
}

/// Keeps the latest pending seal in its file, until the node stops. No other task writes the file.
pub(super) async fn store_pending_seals(node: &Node) {
    // The driver logs this error.
    while pending_seal(node).await.is_err() {
        tokio::time::sleep(FILE_RETRY).await;
    }
    let (seals, throttle) = (&node.pending_seals, LogThrottle::default());
    loop {
        let wanted = seals.ids().last().copied();
        let written = match wanted {
            Some(id) => write_file(node, id).await,
            None => clear_file(node).await,
        };
        let state = if written.is_ok() { FileState::Known(wanted) } else { FileState::Unknown };
        seals.0.send_modify(|ids| ids.file = state);
        if let Err(error) = written {
            if throttle.allows(&node.runtime.clock, FILE) {
                let task = if wanted.is_some() { "store the seal" } else { "prepare the spare file for a seal" };
                tracing::warn!(%error, "could not {task} in {}, will retry", node.raft.data_dir().display());
            }
            tokio::time::sleep(FILE_RETRY).await;
        }
        seals.wait_until(|ids| !ids.is_file_current()).await;
    }
}

async fn write_file(node: &Node, id: SealId) -> io::Result<()> {
    holdfast_base::runtime::delay::hold_point("pending-seal").await;
    let (disk, directory, id) = (node.raft.disk(), node.raft.data_dir(), Bytes::copy_from_slice(&id));
    let path = directory.join(FILE);
    for existing in [path.clone(), directory.join(SPARE_FILE)] {
        match disk.open(&existing, FileOptions::default()).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            // A torn write leaves another id, which seals the cluster too.
            file => file?.write_and_sync(0, id).await?,
        }
        if existing != path {
            disk.rename(&existing, &path).await?;
        }
        return disk.sync_dir(directory).await;
    }
    disk.replace(&path, id).await
}

/// Leaves only the spare file. A new spare file needs no sync, because each start creates it again.
async fn clear_file(node: &Node) -> io::Result<()> {
    let (disk, directory) = (node.raft.disk(), node.raft.data_dir());
    let spare = directory.join(SPARE_FILE);
    match disk.rename(&directory.join(FILE), &spare).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(error),
        Ok(()) => return disk.sync_dir(directory).await,
    }
    disk.open(&spare, FileOptions::WRITE).await?.write_at(0, Bytes::copy_from_slice(&SealId::default())).await
}
