//! The data that readers share with the state machine: the current generation, the visible index, the callers that
//! wait for an index, faults.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, MutexGuard, OnceLock};

use bytes::Bytes;
use tokio::sync::{oneshot, watch};

use super::engine::{Engine, StateMeta};
use super::lease_count::LeaseCounter;
use super::recent_hashes::RecentHashes;
use super::running_reads::RunningReads;
use super::site::{CommandId, NoOpIndexes, Site};
use crate::set_hash::{Hashes, SetHash};
use crate::sites::Mode;
use holdfast_base::limits::Limits;
use holdfast_base::runtime::Offload;
use holdfast_base::sync::{Mutex, RwLock};

/// Receives a changed key, or `None` if everything may have changed.
pub type ChangeListener = Arc<dyn Fn(Option<&[u8]>) + Send + Sync>;

/// A few numbers that identify the visible state. Replicas at the same applied index have equal fingerprints.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Fingerprint {
    pub applied: u64,
    pub epoch: u64,
    /// Set hashes, with and without revisions.
    pub hashes: Hashes,
}

pub(crate) struct StateInner {
    pub(crate) offload: Offload,
    pub(crate) limits: &'static Limits,
    engine: RwLock<Engine>,
    visible: RwLock<VisibleState>,
    /// The last index that was written to the engine. `visible` may still be lower.
    pub(crate) observed_index: AtomicU64,
    /// The epoch of the engine; `visible` may still have the older one.
    pub(crate) replaced: AtomicU64,
    /// Number of attempts to take a checkpoint that found too little disk space.
    pub(crate) checkpoints_without_space: AtomicU64,
    pub(crate) leases: LeaseCounter,
    pub(super) running_reads: Arc<RunningReads>,
    /// Log index of the last change of the replication mode.
    pub(super) turn: watch::Sender<u64>,
    no_ops: Mutex<NoOpIndexes>,
    recent_hashes: Mutex<RecentHashes>,
    listeners: RwLock<Vec<ChangeListener>>,
    pub(crate) watcher: OnceLock<Arc<dyn super::RecordWatcher>>,
    waiters: Mutex<Waiters>,
    fault: OnceLock<String>,
    /// Whether the fault began with an error of the disk, and not with damaged data.
    pub(crate) has_disk_error: AtomicBool,
    /// Whether the next checkpoint should drop deleted records from the files.
    pub(crate) wants_compaction: AtomicBool,
    /// In a scratch state: its files are removed when this is dropped.
    pub(crate) scratch_guard: Option<oneshot::Sender<()>>,
}

#[derive(Default)]
struct VisibleState {
    fingerprint: Fingerprint,
    site: Site,
    log_bytes: u64,
    /// `log_bytes` at the newest checkpoint.
    checkpoint: u64,
}

/// Callers that wait for an index. They are ordered by index and arrival, so that a simulation wakes them in the same
/// order each time.
#[derive(Default)]
struct Waiters {
    arrivals: u64,
    waiting: BTreeMap<(u64, u64), oneshot::Sender<()>>,
}

impl StateInner {
    pub(crate) fn new(
        offload: Offload,
        limits: &'static Limits,
        engine: Engine,
        meta: &StateMeta,
        site: Site,
    ) -> StateInner {
        let mut voids = NoOpIndexes::default();
        voids.prune(meta.index());
        let mut recent_hashes = RecentHashes::default();
        recent_hashes.push(meta.index(), meta.hashes.revisions);
        StateInner {
            turn: watch::Sender::new(site.standing.turn),
            no_ops: Mutex::new(voids),
            recent_hashes: Mutex::new(recent_hashes),
            offload,
            limits,
            engine: RwLock::new(engine),
            visible: RwLock::new(VisibleState {
                fingerprint: fingerprint(meta),
                site,
                log_bytes: meta.log_bytes,
                ..VisibleState::default()
            }),
            observed_index: AtomicU64::new(meta.index()),
            replaced: AtomicU64::new(fingerprint(meta).epoch),
            checkpoints_without_space: AtomicU64::new(0),
            leases: LeaseCounter::default(),
            running_reads: Arc::default(),
            listeners: RwLock::default(),
            watcher: OnceLock::new(),
            waiters: Mutex::default(),
            fault: OnceLock::new(),
            has_disk_error: AtomicBool::new(false),
            wants_compaction: AtomicBool::new(false),
            scratch_guard: None,
        }
    }

    pub(crate) fn engine(&self) -> Engine {
        self.engine.read().clone()
    }

    pub(crate) fn fingerprint(&self) -> Fingerprint {
        self.visible.read().fingerprint
    }

    pub(crate) fn site(&self) -> Site {
        self.visible.read().site.clone()
    }

    pub(super) fn mode(&self) -> Mode {
        self.visible.read().site.standing.mode
    }

    pub(super) fn no_ops(&self) -> MutexGuard<'_, NoOpIndexes> {
        self.no_ops.lock()
    }

    /// Notes that a command had no effect. Call this before its index is visible.
    pub(crate) fn record_no_op(&self, command: CommandId) {
        self.no_ops().add(command);
    }

    /// Notes the set hash after each of these indexes. Call this before they are visible.
    pub(super) fn record_hashes(&self, hashes: &[(u64, SetHash)]) {
        let mut recent = self.recent_hashes.lock();
        hashes.iter().for_each(|(index, hash)| recent.push(*index, *hash));
    }

    pub(super) fn first_hash_from(&self, index: u64) -> Option<(u64, SetHash)> {
        self.recent_hashes.lock().first_from(index)
    }

    pub(crate) fn add_listener(&self, listener: ChangeListener) {
        self.listeners.write().push(listener);
    }

    /// Makes a commit that is already in the engine visible to readers. The listeners are called first: a view that
    /// is read at the new index must already be marked as outdated. A view that is rebuilt between the commit and the
    /// listener is only rebuilt twice.
    pub(crate) fn publish_commit<'a>(&self, meta: &StateMeta, site: Site, keys: impl Iterator<Item = &'a Bytes>) {
        let listeners = self.listeners.read().clone();
        for key in keys {
            listeners.iter().for_each(|listener| listener(Some(key)));
        }
        self.set_visible(meta, site);
    }

    /// Replaces the generation and returns the previous one.
    pub(crate) fn switch_engine(&self, engine: Engine, meta: &StateMeta, site: Site) -> Engine {
        self.no_ops().prune(meta.index());
        self.record_hashes(&[(meta.index(), meta.hashes.revisions)]);
        self.observed_index.fetch_max(meta.index(), Ordering::AcqRel);
        self.replaced.store(fingerprint(meta).epoch, Ordering::Release);
        let mut present = self.engine.write();
        let before = std::mem::replace(&mut *present, engine);
        self.leases.reset();
        drop(present);
        let listeners = self.listeners.read().clone();
        listeners.iter().for_each(|listener| listener(None));
        self.set_visible(meta, site);
        before
    }

    fn set_visible(&self, meta: &StateMeta, site: Site) {
        let turn = site.standing.turn;
        let mut visible = self.visible.write();
        visible.fingerprint = fingerprint(meta);
        visible.log_bytes = meta.log_bytes;
        let has_turned = std::mem::replace(&mut visible.site, site).standing.turn != turn;
        drop(visible);
        if has_turned {
            self.turn.send_replace(turn);
        }
        let mut waiters = self.waiters.lock();
        let later = waiters.waiting.split_off(&(meta.index().saturating_add(1), 0));
        let ready = std::mem::replace(&mut waiters.waiting, later);
        drop(waiters);
        for sender in ready.into_values() {
            // The caller may have stopped waiting.
            let _ = sender.send(());
        }
    }

    pub(crate) async fn wait_applied(&self, index: u64) -> io::Result<()> {
        let Some((receiver, _waiter)) = self.register_waiter(index)? else {
            return Ok(());
        };
        match receiver.await {
            Ok(()) => Ok(()),
            Err(_) => self.check_fault().and(Err(io::Error::other("the wait was cancelled"))),
        }
    }

    /// Registers a caller that waits for `index`; `None` if the index is already visible.
    fn register_waiter(&self, index: u64) -> io::Result<Option<(oneshot::Receiver<()>, WaiterGuard<'_>)>> {
        let mut waiters = self.waiters.lock();
        // This check happens under the lock: an index that becomes visible later finds this caller, and a fault removes
        // the caller.
        self.check_fault()?;
        if self.fingerprint().applied >= index {
            return Ok(None);
        }
        let (sender, receiver) = oneshot::channel();
        let key = (index, waiters.arrivals);
        waiters.arrivals += 1;
        waiters.waiting.insert(key, sender);
        Ok(Some((receiver, WaiterGuard { shared: self, key })))
    }

    #[cfg(test)]
    pub(super) fn waiter_count(&self) -> usize {
        self.waiters.lock().waiting.len()
    }

    pub(crate) fn record_checkpoint(&self, log_bytes: u64) {
        let mut visible = self.visible.write();
        visible.checkpoint = visible.checkpoint.max(log_bytes);
    }

    pub(crate) fn bytes_since_checkpoint(&self) -> u64 {
        let visible = self.visible.read();
        visible.log_bytes.saturating_sub(visible.checkpoint)
    }

    /// Marks the state as faulted by `error`, and returns the error. Only the first fault is kept.
    pub(crate) fn set_fault(&self, error: io::Error) -> io::Error {
        let is_first = self.fault.set(error.to_string()).is_ok();
        // RocksDB reports an error of the system only in its text. A restart repairs no unreadable file.
        if is_first
            && error.kind() != io::ErrorKind::InvalidData
            && !error.to_string().contains("While pread")
            && ["IO error", "(os error"].iter().any(|words| error.to_string().contains(words))
        {
            self.has_disk_error.store(true, Ordering::Relaxed);
        }
        if is_first && self.scratch_guard.is_none() {
            tracing::error!(%error, "the replicated state is faulted: this node stays out of the cluster until it is restarted");
        }
        self.waiters.lock().waiting.clear();
        error
    }

    pub(crate) fn fault(&self) -> Option<String> {
        self.fault.get().cloned()
    }

    pub(crate) fn check_fault(&self) -> io::Result<()> {
        match self.fault.get() {
            Some(reason) => Err(io::Error::other(format!("state is faulted: {reason}"))),
            None => Ok(()),
        }
    }
}

fn fingerprint(meta: &StateMeta) -> Fingerprint {
    Fingerprint { applied: meta.index(), epoch: meta.epoch, hashes: meta.hashes }
}

/// A registered caller, which is removed when this is dropped.
struct WaiterGuard<'a> {
    shared: &'a StateInner,
    key: (u64, u64),
}

impl Drop for WaiterGuard<'_> {
    fn drop(&mut self) {
        self.shared.waiters.lock().waiting.remove(&self.key);
    }
}
