//! The replicated state, as the layers above read it: an ordered map from key to value and revision, at an applied
//! index.
//!
//! [`State`] reads it. Only openraft writes it, through [`crate::state_machine::StateMachine`]. Below them are
//! two engines, RocksDB and an ordered map in memory, and `home`, which manages generations on disk.

pub(crate) mod apply;
pub mod cache;
pub(crate) mod engine;
pub(crate) mod generations;
mod lease_count;
mod mem;
mod pages;
mod recent;
mod recent_hashes;
#[cfg_attr(not(feature = "rocksdb"), path = "rocks_disabled.rs")]
mod rocks;
mod running_reads;
pub(crate) mod shared;
pub(crate) mod site;
pub(crate) mod size;
mod watcher;

#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;

pub use crate::set_hash::{Hashes, SetHash};
pub use crate::types::VersionedValue;
use crate::version;
pub use engine::{EngineKind, StateMeta};
pub use generations::OpenError;
use holdfast_base::records::codec;
use holdfast_base::records::plain::ClusterVersion;
pub use pages::PageCursor;
pub use shared::{ChangeListener, Fingerprint};
pub use site::Site;
pub use size::StateSize;
pub use watcher::{RecordChange, RecordWatcher};

use crate::observe;
use crate::sites::Mode;
use engine::Engine;
use holdfast_base::limits::Limits;
use holdfast_base::records::schema;
use holdfast_base::runtime::Pool;
use holdfast_base::runtime::delay::{DelayPoint, delay, misses_cache};
use shared::StateInner;

/// A listed key with its value.
pub type Pair = (Bytes, VersionedValue);

/// Reads the replicated state. Cheap to clone.
#[derive(Clone)]
pub struct State {
    shared: Arc<StateInner>,
}

impl State {
    pub(crate) fn new(shared: Arc<StateInner>) -> State {
        State { shared }
    }

    #[cfg(feature = "mutants")]
    pub(crate) fn inner(&self) -> &StateInner {
        &self.shared
    }

    /// # Errors
    /// If the engine has an I/O error; the node is then faulted.
    pub async fn get(&self, key: &[u8]) -> io::Result<Option<VersionedValue>> {
        observe!(read_key(self, key));
        if let Some(found) = self.get_cached(key) {
            return found;
        }
        let key = Bytes::copy_from_slice(key);
        self.read(move |engine| engine.get(&key)).await
    }

    /// Returns for each key whether it has a value. Takes memory for one value at a time.
    pub async fn have_keys(&self, keys: Vec<Bytes>) -> io::Result<Vec<bool>> {
        self.read(move |engine| keys.iter().map(|key| Ok(engine.get(key)?.is_some())).collect()).await
    }

    /// Returns the values of several keys, read together.
    pub async fn get_all(&self, keys: Vec<Bytes>) -> io::Result<Vec<Option<VersionedValue>>> {
        observe!(read_keys(self, &keys));
        self.read(move |engine| keys.iter().map(|key| engine.get(key)).collect()).await
    }

    /// Returns the value of `key`, if no disk access is needed: returns at once, on any thread. `None` means that only
    /// [`State::get`] can answer.
    pub fn get_cached(&self, key: &[u8]) -> Option<io::Result<Option<VersionedValue>>> {
        if misses_cache() {
            return None;
        }
        let found = self.shared.engine().get_cached(key)?;
        Some(found.map_err(|error| self.shared.set_fault(error)))
    }

    /// Returns at most `limit` pairs with `from <= key < to`, in order, all from the same applied index.
    pub async fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> io::Result<Vec<Pair>> {
        observe!(read_range(self, from, to));
        let (from, to) = (from.to_vec(), to.to_vec());
        self.read(move |engine| engine.scan(&from, &to, limit)).await
    }

    /// Returns at most `limit` keys of `from..to`, in order, all from the same commit. Takes memory only for the keys.
    pub async fn keys(&self, from: &[u8], to: &[u8], limit: usize) -> io::Result<Vec<Bytes>> {
        observe!(read_range(self, from, to));
        let (from, to) = (from.to_vec(), to.to_vec());
        self.read(move |engine| engine.keys(&from, &to, limit)).await
    }

    /// Returns for each list of prefixes whether no key begins with any of them. All lists are read from the same
    /// commit.
    pub async fn are_prefixes_empty<const N: usize>(&self, lists: Vec<[Vec<u8>; N]>) -> io::Result<Vec<bool>> {
        self.read(move |engine| {
            let is_used = |prefix: &Vec<u8>| -> io::Result<bool> {
                Ok(!engine.keys(prefix, &schema::prefix_end(prefix), 1)?.is_empty())
            };
            let mut empty = Vec::with_capacity(lists.len());
            for prefixes in &lists {
                let mut any_used = false;
                for prefix in prefixes {
                    any_used |= is_used(prefix)?;
                }
                empty.push(!any_used);
            }
            Ok(empty)
        })
        .await
    }

    /// Returns all keys that begin with `prefix`, in order, read in pages. The result may or may not include a write
    /// that happens meanwhile.
    pub async fn all_keys(&self, prefix: &[u8]) -> io::Result<Vec<Bytes>> {
        let (mut pages, mut all) = (self.pages(prefix), Vec::new());
        while let Some(page) = pages.keys().await? {
            all.extend(page);
        }
        Ok(all)
    }

    /// Counts the next page of leases. Returns whether all are counted.
    ///
    /// # Errors
    /// If the engine has an I/O error; the node is then faulted.
    pub async fn count_leases(&self) -> io::Result<bool> {
        let Some(range) = self.shared.leases.begin_page() else { return Ok(true) };
        let page = self.keys(&range.0, &range.1, self.shared.limits.scan_page).await?;
        self.shared.leases.add_page(range, &page, page.len() == self.shared.limits.scan_page);
        Ok(self.shared.leases.total().is_some())
    }

    /// Returns the number of leases, including those of tokens, once [`State::count_leases`] has counted all. Later
    /// writes update it.
    pub fn lease_count(&self) -> Option<u64> {
        self.shared.leases.total()
    }

    /// Reads from the engine: on this thread if the engine never waits for a disk, otherwise on a thread that
    /// may block.
    async fn read<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Engine) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        delay(DelayPoint::Read).await;
        let engine = self.shared.engine();
        let found = match engine.never_blocks() {
            true => work(&engine),
            false => {
                let running = Arc::clone(&self.shared.running_reads);
                self.shared.offload.run(Pool::State, move || running.run(|| work(&engine))).await
            }
        };
        delay(DelayPoint::Read).await;
        found.map_err(|error| self.shared.set_fault(error))
    }

    /// Returns how long the oldest read has been waiting for the disk.
    pub(crate) fn longest_read(&self) -> std::time::Duration {
        self.shared.running_reads.longest()
    }

    /// Returns the highest index that reads see, or 0 if nothing was applied.
    pub fn applied(&self) -> u64 {
        self.shared.fingerprint().applied
    }

    /// Returns the highest index whose effects a read may have returned already.
    pub fn observed_index(&self) -> u64 {
        self.shared.observed_index.load(Ordering::Acquire).max(self.applied())
    }

    /// Returns whether a restore has replaced the state since this epoch, so that earlier and later reads do not fit
    /// together.
    pub fn is_replaced_since(&self, epoch: u64) -> bool {
        self.shared.replaced.load(Ordering::Acquire) != epoch
    }

    /// Returns the epoch, which rises with each restore and is part of every batch.
    pub fn epoch(&self) -> u64 {
        self.shared.fingerprint().epoch
    }

    /// Reads the cluster's version.
    ///
    /// # Errors
    /// If the disk fails or the record is malformed.
    pub(crate) async fn cluster_version(&self) -> io::Result<u32> {
        let key = version::key();
        let Some(found) = self.get(&key).await? else { return Ok(version::FIRST) };
        let ClusterVersion(version) = codec::decode(&key, &found.value)
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error.to_string()))?;
        Ok(version)
    }

    /// Returns the set hash of all (key, revision, value). It is equal on all replicas at the same applied index.
    pub fn set_hash(&self) -> SetHash {
        self.shared.fingerprint().hashes.revisions
    }

    /// Returns the set hash after the entry at `index`. If that hash is not remembered, returns the next later one.
    pub(crate) fn first_hash_from(&self, index: u64) -> Option<(u64, SetHash)> {
        self.shared.first_hash_from(index)
    }

    /// Returns applied index, epoch and set hashes, all from the same moment.
    pub fn fingerprint(&self) -> Fingerprint {
        self.shared.fingerprint()
    }

    /// Returns the standing in replication and the hashes that belong to it, all from the same applied entry.
    pub fn site(&self) -> Site {
        self.shared.site()
    }

    /// Returns the mode of replication.
    pub fn mode(&self) -> Mode {
        self.shared.mode()
    }

    /// Returns all records of the site. [`State::site`] shows whether they have changed since.
    pub async fn records_of_site(&self) -> io::Result<Vec<Pair>> {
        self.read(site::read_site_records).await
    }

    /// Waits until the last change of the replication mode is another one than that at the log index `turn`.
    pub async fn wait_for_mode_change(&self, turn: u64) {
        // The sender lives as long as this state.
        let _ = self.shared.turn.subscribe().wait_for(|now| *now != turn).await;
    }

    /// Returns a primary's commands without effect, after `after` and up to `upto`. Returns `None` if
    /// this process has not applied all of these entries.
    pub(crate) fn no_op_indexes(&self, after: u64, upto: u64) -> Option<std::collections::BTreeSet<site::CommandId>> {
        self.shared.no_ops().between(after, upto)
    }

    /// Forgets the voids up to `index`, because the log is purged.
    pub(crate) fn prune_no_ops(&self, index: u64) {
        self.shared.no_ops().prune(index);
    }

    /// Waits until reads see `index`.
    ///
    /// # Errors
    /// If the state is faulted, since it can never reach the index.
    pub async fn wait_applied(&self, index: u64) -> io::Result<()> {
        self.shared.wait_applied(index).await
    }

    /// Returns the size of the log entries that were applied since the newest checkpoint, in bytes. The caller takes
    /// a new checkpoint when it exceeds a limit.
    pub fn bytes_since_checkpoint(&self) -> u64 {
        self.shared.bytes_since_checkpoint()
    }

    pub(crate) fn has_disk_error(&self) -> bool {
        self.shared.has_disk_error.load(Ordering::Relaxed)
    }

    pub(crate) fn request_compaction(&self) {
        self.shared.wants_compaction.store(true, Ordering::Relaxed);
    }

    pub(crate) fn checkpoints_without_space(&self) -> u64 {
        self.shared.checkpoints_without_space.load(Ordering::Relaxed)
    }

    pub(crate) fn limits(&self) -> &'static Limits {
        self.shared.limits
    }

    /// Returns the engine that keeps the state. Snapshots of another engine cannot be installed here.
    pub fn engine(&self) -> EngineKind {
        self.shared.engine().kind()
    }

    pub(crate) fn open_engine(&self) -> engine::Engine {
        self.shared.engine()
    }

    /// Returns the I/O error that has stopped this state, or `None` while it works. Only a restart helps.
    pub fn fault(&self) -> Option<String> {
        self.shared.fault()
    }

    /// Sets the function that is called with each written or deleted key before readers see its new index, and with
    /// `None` if everything may have changed (a snapshot was installed, or a generation replaced). It runs on the
    /// thread that applies entries, so it must only set marks.
    pub fn on_change(&self, listener: ChangeListener) {
        self.shared.add_listener(listener);
    }

    /// Only the first call has an effect.
    pub fn set_watcher(&self, watcher: Arc<dyn RecordWatcher>) {
        let _ = self.shared.watcher.set(watcher);
    }
}

impl std::fmt::Debug for State {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "State at {}", self.applied())
    }
}
