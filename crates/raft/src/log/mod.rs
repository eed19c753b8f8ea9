//! The Raft log: entries, vote and committed index in append-only segments on [`Disk`].
//!
//! **One sync for each group.** [`Log`] keeps new entries in memory and passes them to one writer task. The writer
//! puts everything that has arrived during the last sync into one group, writes it with one write, syncs it with one
//! fdatasync, and calls the callbacks in order. Votes, truncations and purges are frames in the same stream. So when
//! an item is acknowledged, all items before it are durable too. Nothing waits for `save_committed`: its frame is
//! written with the next group.
//!
//! **Damage or torn write.** Each group contains the position up to which the log was synced when the group was
//! written, and the checksum of the group before. [`recover`] uses this; [`frame`] describes the format. The last
//! groups have no later group that proves their sync. If the log was idle afterwards, the file of [`end_marker`] proves it.
//! A leader also remembers the entries that followers have acknowledged to it (`address_book`).
//!
//! **Faults.** After a failed write or sync the content of the disk is unknown: the log is *faulted* until the
//! process ends. It still accepts entries in memory, so that a leader can hand leadership over, but acknowledges
//! nothing more. Only a vote fails at once. A full disk is not a fault: segments are created completely before they
//! are needed, and if there is no space for a new one, the log waits.

mod end_marker;
mod frame;
mod latency;
mod memory;
mod read;
mod recover;
mod segment;
mod storage;
#[cfg(test)]
pub(crate) mod tests;
mod writer;

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, MutexGuard, OnceLock};
use std::time::Duration;

use tokio::sync::{Notify, oneshot, watch};

pub use self::latency::{Latency, LatencyStats};
use self::memory::{LogMemory, QueueItem};
use self::recover::RecoveredLog;
use self::writer::{TailSegment, Writer};
use crate::conditions::REJOIN;
use crate::types::{LogId, Vote};
use holdfast_base::limits;
use holdfast_base::runtime::{Clock, Disk, Runtime, Trace};
use holdfast_base::sync::Mutex;
use holdfast_base::telemetry::LogThrottle;

/// Sizes and intervals of a [`Log`].
#[derive(Clone, Debug)]
pub struct Options {
    pub segment_bytes: u64,
    /// Maximum size of a group in bytes; a single entry may be larger.
    pub group_bytes: usize,
    /// Size of the recent entries that are kept in memory, in bytes.
    pub recent_bytes: usize,
    /// Maximum number of bytes that one limited read returns; a single entry may be larger.
    pub read_bytes: usize,
    /// [`Log::has_space`] is false if less than this is free, in bytes.
    pub reserve_bytes: u64,
    /// Interval at which free space is checked.
    pub space_interval: Duration,
    /// Idle time after which the log marks the end of the last group as durable.
    pub idle: Duration,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            segment_bytes: 16 << 20,
            group_bytes: 4 << 20,
            recent_bytes: 2 << 20,
            read_bytes: 1 << 20,
            reserve_bytes: limits::DISK_RESERVE,
            space_interval: Duration::from_secs(1),
            idle: Duration::from_millis(500),
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("{}: {error}", path.display())]
    Io { path: PathBuf, error: io::Error },
    /// Other files prove that the log has lost durable data. This node must not vote with it.
    #[error("{}: the log is damaged: {what}; {REJOIN}", dir.display())]
    Lost { dir: PathBuf, what: String },
    /// Durable data has changed. This node must not vote with this log.
    #[error("{}: the log is damaged at byte {offset}: {what}; {REJOIN}", path.display())]
    Corrupt { path: PathBuf, offset: u64, what: String },
    /// Entries that were not purged are missing, because a file was removed.
    #[error("{}: the log is damaged: entries {from} to {to} are missing; {REJOIN}", dir.display())]
    Missing { dir: PathBuf, from: u64, to: u64 },
}

/// A Raft log. All clones share it. It is closed by [`Log::shutdown`], or when the last clone is dropped.
#[derive(Clone)]
pub struct Log {
    shared: Arc<LogInner>,
    /// Ends the log's tasks when the last clone is dropped.
    _owner: Arc<LogOwnerGuard>,
}

/// Data shared by the log's tasks and handles.
struct LogInner {
    dir: PathBuf,
    options: Options,
    disk: Disk,
    clock: Clock,
    trace: Trace,
    before_vote: OnceLock<Box<dyn Fn() + Send + Sync>>,
    memory: Mutex<LogMemory>,
    /// This signal wakes the writer when something is queued, or when the log closes.
    work: Notify,
    has_lost_entries: AtomicBool,
    space: AtomicBool,
    is_deleted: AtomicBool,
    /// Position of the segment that was last checked for its length, and whether it was too short.
    length_check: Mutex<(u64, bool)>,
    /// Whether half of the reserve is free.
    reserve: AtomicBool,
    /// Free bytes on the disk; [`UNKNOWN`] until the first check.
    free: AtomicU64,
    /// Limits how often the log warns of a nearly full disk.
    throttle: LogThrottle,
    syncs: Latency,
    faulted: watch::Sender<Option<String>>,
    /// True after the writer has ended.
    ended: watch::Sender<bool>,
}

struct LogOwnerGuard {
    shared: Arc<LogInner>,
    space: tokio::task::JoinHandle<()>,
}

/// Removes the segment that was prepared in advance, to free its space. [`Log::open`] prepares another one when there
/// is space.
pub(crate) async fn remove_spare_segment(disk: &Disk, dir: &Path) {
    // The file may be missing. Opening the log reports any other problem.
    let _ = disk.remove(&segment::spare_path(dir)).await;
}

/// A vote, and the log's progress at the same moment.
pub(crate) struct FollowedVote {
    pub vote: Vote,
    /// An index in the vote's term.
    pub committed: u64,
    /// Index of the last membership that this process has appended.
    pub last_membership: Option<u64>,
}

impl Log {
    /// Opens the log in `dir`, or creates one, and starts its writer.
    ///
    /// # Errors
    /// If the disk fails or the log is damaged. A torn write at the end is repaired.
    pub async fn open(runtime: &Runtime, dir: &Path, options: Options) -> Result<Log, OpenError> {
        make_dir(&runtime.disk, dir).await?;
        let found = match recover::recover(&runtime.disk, dir).await? {
            Some(found) => found,
            None => create(runtime, dir, &options).await?,
        };
        Log::start(runtime, dir, options, found).await
    }

    /// Opens the log of a node that belongs to a cluster. It never creates one: the next start would accept that log,
    /// and the node would have forgotten its vote.
    ///
    /// # Errors
    /// As [`Log::open`], and if there is no log.
    pub async fn open_as_member(runtime: &Runtime, dir: &Path, options: Options) -> Result<Log, OpenError> {
        make_dir(&runtime.disk, dir).await?;
        let Some(found) = recover::recover(&runtime.disk, dir).await? else {
            let what = "it is missing, but this node belongs to a cluster".to_string();
            return Err(OpenError::Lost { dir: dir.to_path_buf(), what });
        };
        Log::start(runtime, dir, options, found).await
    }

    async fn start(runtime: &Runtime, dir: &Path, options: Options, found: RecoveredLog) -> Result<Log, OpenError> {
        let RecoveredLog { memory, tail, torn } = found;
        runtime.trace.event(
            "log",
            format_args!(
                "open first={} next={} at={} torn={torn} vote={:?}",
                memory.first_index(),
                memory.end_index(),
                memory.end,
                memory.vote.as_ref().map(ToString::to_string),
            ),
        );
        let shared = Arc::new(LogInner {
            dir: dir.to_path_buf(),
            options,
            disk: runtime.disk.clone(),
            clock: runtime.clock.clone(),
            trace: runtime.trace.clone(),
            before_vote: OnceLock::new(),
            memory: Mutex::new(memory),
            work: Notify::new(),
            has_lost_entries: AtomicBool::new(false),
            space: AtomicBool::new(true),
            is_deleted: AtomicBool::new(false),
            length_check: Mutex::default(),
            reserve: AtomicBool::new(true),
            free: AtomicU64::new(UNKNOWN),
            throttle: LogThrottle::default(),
            syncs: Latency::default(),
            faulted: watch::Sender::new(None),
            ended: watch::Sender::new(false),
        });
        shared.check_space().await;
        let writer = Writer::new(Arc::clone(&shared), tail);
        tokio::spawn({
            let shared = Arc::clone(&shared);
            async move {
                writer.run().await;
                // Later callers get this error. It is not reported as a fault.
                shared.memory().set_fault("the log is closed", Vec::new());
                shared.ended.send_replace(true);
            }
        });
        let space = tokio::spawn(Arc::clone(&shared).watch_space());
        Ok(Log { shared: Arc::clone(&shared), _owner: Arc::new(LogOwnerGuard { shared, space }) })
    }

    /// Returns the index of the last entry and the term of the vote that were on disk. Only valid right after
    /// [`Log::open`].
    pub(crate) fn recovered_position(&self) -> (Option<u64>, u64) {
        let memory = self.shared.memory();
        (memory.last_log_id().map(|last| last.index), memory.vote.as_ref().map_or(0, |vote| vote.leader_id.term))
    }

    /// Sets a function that runs before each vote is saved. Only the first call has an effect.
    pub(crate) fn before_each_vote(&self, function: Box<dyn Fn() + Send + Sync>) {
        let _ = self.shared.before_vote.set(function);
    }

    /// Returns the id of the last entry, durable or not. If there are no entries, returns the purge point.
    pub fn last(&self) -> Option<LogId> {
        self.shared.memory().last_log_id()
    }

    /// Returns the term of the entry at `index`; `None` if the log does not contain it.
    pub fn term_at(&self, index: u64) -> Option<u64> {
        self.shared.memory().entry_location(index).map(|slot| slot.term)
    }

    /// Like [`Log::term_at`], but also knows the last purged entry.
    pub fn term_at_or_purged(&self, index: u64) -> Option<u64> {
        let memory = self.shared.memory();
        let purged = memory.purged.filter(|id| id.index == index).map(|id| id.leader_id.term);
        memory.entry_location(index).map(|slot| slot.term).or(purged)
    }

    /// Returns the first entries of `range` that the log contains: about `bytes` of them, but at least one.
    ///
    /// # Errors
    /// If a segment cannot be read.
    pub async fn entries(
        &self,
        range: std::ops::RangeInclusive<u64>,
        bytes: usize,
    ) -> io::Result<Vec<crate::types::Entry>> {
        self.shared.read(range, bytes).await
    }

    /// Returns the number of entries after `index`, and their bytes on disk.
    pub fn size_after(&self, index: u64) -> (u64, u64) {
        let memory = self.shared.memory();
        let next = (index + 1).max(memory.first_index());
        let bytes = memory.entry_location(next).map_or(0, |slot| memory.end.saturating_sub(slot.position));
        (memory.end_index().saturating_sub(next), bytes)
    }

    /// Returns the bytes on disk of the committed entries after `applied`.
    pub(crate) fn committed_bytes_after(&self, applied: Option<LogId>) -> u64 {
        let memory = self.shared.memory();
        let start_after = |id| {
            let next = memory.entry_location(memory::next_index(id).max(memory.first_index()));
            // An entry that is not written yet has the highest position.
            next.map_or(memory.end, |slot| slot.position.min(memory.end))
        };
        start_after(memory.committed).saturating_sub(start_after(applied))
    }

    /// Returns the index of the entry before the last ones that take at most `bytes` together.
    pub fn index_before_tail(&self, bytes: u64) -> u64 {
        self.shared.memory().index_before_tail(bytes)
    }

    /// Makes the log begin after `applied`, the last entry in the state, unless it contains that entry or begins
    /// later. Call this right after [`Log::open`]: the power may have failed after a snapshot was installed, but
    /// before the log was purged.
    pub(crate) fn start_after_snapshot(&self, applied: LogId) {
        self.shared.update_memory(|memory| memory.start_after_snapshot(applied));
    }

    /// Waits until the entries up to `index` are durable. If the log ends earlier, waits for all items that were
    /// queued before this call. Purged entries count as durable.
    ///
    /// # Errors
    /// If the log is faulted.
    pub async fn sync_to(&self, index: u64) -> io::Result<()> {
        let (reply, answer) = oneshot::channel();
        self.shared.update_memory(|memory| memory.wait_durable(index, reply));
        answer.await.map_err(|_| io::Error::other("the log has ended"))?
    }

    /// Returns the reason why the log acknowledges nothing more; `None` while it works. Only a restart helps.
    pub fn fault(&self) -> Option<String> {
        self.shared.faulted.borrow().clone()
    }

    /// Marks the log as faulted although its disk works, because the log lacks entries that it had acknowledged.
    pub fn mark_entries_lost(&self, reason: &str) {
        if self.fault().is_none() {
            self.shared.has_lost_entries.store(true, Ordering::Relaxed);
            self.shared.set_fault(reason, Vec::new());
        } else if self.has_lost_entries() {
            // The advice changes with the quorum.
            self.shared.faulted.send_replace(Some(reason.to_string()));
        }
    }

    pub(crate) fn has_lost_entries(&self) -> bool {
        self.shared.has_lost_entries.load(Ordering::Relaxed)
    }

    /// Returns whether more than the reserve was free at the last check. Callers ask this before a proposal, so that
    /// a write is refused before it reaches the log.
    pub fn has_space(&self) -> bool {
        self.shared.space.load(Ordering::Relaxed)
    }

    /// Returns whether a file of the log was missing at the last check. The log then has no space.
    pub(crate) fn is_deleted(&self) -> bool {
        self.shared.is_deleted.load(Ordering::Relaxed)
    }

    /// Returns whether half of the reserve was free at the last check, which is enough for commands that free space.
    pub fn has_reserve(&self) -> bool {
        self.shared.reserve.load(Ordering::Relaxed)
    }

    /// Returns the number of free bytes on the disk at the last check; `None` if unknown.
    pub fn free_space(&self) -> Option<u64> {
        Some(self.shared.free.load(Ordering::Relaxed)).filter(|free| *free != UNKNOWN)
    }

    /// Returns the duration of the current disk operation; zero if there is none. The time includes suspends of the
    /// machine.
    pub fn current_io_duration(&self) -> Duration {
        let since = self.shared.memory().busy_since;
        since.map_or(Duration::ZERO, |since| self.shared.clock.boot().saturating_sub(since))
    }

    /// Returns the last vote that this node was asked to save, if an entry is committed in its term. No other node learns
    /// of a vote before it is saved.
    pub(crate) fn followed_vote(&self) -> Option<FollowedVote> {
        let memory = self.shared.memory();
        let vote = memory.voted.filter(|_| memory.fault.is_none())?;
        let committed = memory.committed.filter(|id| id.leader_id.term == vote.leader_id.term)?;
        Some(FollowedVote { vote, committed: committed.index, last_membership: memory.last_membership })
    }

    /// Returns whether `vote` is the [`Log::followed_vote`].
    pub fn is_following_vote(&self, vote: &Vote) -> bool {
        self.followed_vote().is_some_and(|followed| followed.vote == *vote)
    }

    /// Describes how the leader with `vote`, whose log has the entries `ids`, contradicts a committed entry. A leader
    /// has all entries that were committed up to its term, and this node learns of no commit in a term after its vote.
    pub(crate) fn find_contradiction(&self, vote: &Vote, mut ids: impl Iterator<Item = LogId>) -> Option<String> {
        let memory = self.shared.memory();
        let (own, term) = (memory.voted?, vote.leader_id.term);
        if term < own.leader_id.term {
            return None;
        }
        let is_second_leader = own.committed && own.leader_id.term == term && own.leader_id != vote.leader_id;
        if is_second_leader && memory.last_committed().is_some_and(|id| id.leader_id.term == term) {
            return Some(format!("leads in term {term}, in which this node has committed entries of another leader"));
        }
        let (theirs, ours) = ids.find_map(|id| Some((id, memory.contradicted_entry(id)?)))?;
        let describe = |id: LogId| format!("index {} of term {}", id.index, id.leader_id.term);
        Some(format!("has {}, but this node has committed {}", describe(theirs), describe(ours)))
    }

    /// Calls `observer`, which must not block, with the duration of each sync.
    pub fn observe_syncs(&self, observer: impl Fn(Duration) + Send + Sync + 'static) {
        self.shared.syncs.set_observer(observer);
    }

    pub fn sync_latency(&self) -> LatencyStats {
        self.shared.syncs.stats()
    }

    /// Returns the size of the log's files in bytes, including the one prepared in advance.
    pub fn bytes_on_disk(&self) -> u64 {
        let memory = self.shared.memory();
        memory.segments.values().map(|segment| segment.len).sum::<u64>() + memory.spare_bytes
    }

    /// Writes all queued items, marks the end and stops the writer. Entries that are appended later do not become
    /// durable.
    pub async fn shutdown(&self) {
        self.shared.close();
        // The sender lives as long as `self`.
        let _ = self.shared.ended.subscribe().wait_for(|ended| *ended).await;
    }
}

impl LogInner {
    fn memory(&self) -> MutexGuard<'_, LogMemory> {
        self.memory.lock()
    }

    fn segment_path(&self, sequence: u64) -> PathBuf {
        segment::path(&self.dir, sequence)
    }

    /// Runs `change`, which queues items in memory, and wakes the writer.
    fn update_memory<T>(&self, change: impl FnOnce(&mut LogMemory) -> T) -> T {
        let result = change(&mut self.memory());
        self.work.notify_one();
        result
    }

    fn close(&self) {
        self.update_memory(|memory| memory.closing = true);
    }

    /// Marks the log as faulted. `in_flight` are the items that wait for the failed group.
    fn set_fault(&self, reason: &str, in_flight: Vec<QueueItem>) {
        tracing::error!("the Raft log is faulted: {reason}");
        self.trace(format_args!("fault {reason}"));
        self.memory().set_fault(reason, in_flight);
        self.faulted.send_replace(Some(reason.to_string()));
    }

    fn trace(&self, text: fmt::Arguments<'_>) {
        self.trace.event("log", text);
    }

    /// Reports to the simulator's checkers which entries and vote are durable and about to be acknowledged.
    fn trace_durable(&self, written: &memory::WrittenGroup, durable: u64) {
        if let Some(vote) = &written.vote {
            let (term, voted_for, granted) = (vote.leader_id.term, vote.leader_id.voted_for, vote.committed);
            self.trace.event("raft", format_args!("vote term={term} for={voted_for} committed={granted}"));
        }
        if let (false, Some(index)) = (written.entries.is_empty(), durable.checked_sub(1)) {
            self.trace.event("raft", format_args!("durable index={index}"));
        }
    }

    async fn watch_space(self: Arc<Self>) {
        loop {
            tokio::time::sleep(self.options.space_interval).await;
            self.check_space().await;
        }
    }

    async fn check_space(&self) {
        // After the disk was full, a little more than the reserve must be free. Otherwise each new or removed segment
        // would change the result.
        let reserve = self.options.reserve_bytes;
        let wanted = if self.space.load(Ordering::Relaxed) { reserve } else { reserve + reserve / 4 };
        // If free space cannot be read, writes are not refused.
        let mut free = self.disk.free_space(&self.dir).await;
        let is_deleted = free.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
            || self.has_lost_segment().await
            || self.has_short_segment().await;
        self.is_deleted.store(is_deleted, Ordering::Relaxed);
        if is_deleted {
            // The open files still accept writes, which would end with this process.
            if self.throttle.allows(&self.clock, "deleted") {
                tracing::error!(
                    "{} was deleted or replaced, or a file in it was deleted or truncated: this node refuses writes; save a snapshot before it stops",
                    self.dir.display()
                );
            }
            free = Ok(0);
        }
        if let Ok(free) = free {
            self.set_has_space(free >= wanted);
            self.reserve.store(free >= reserve / 2, Ordering::Relaxed);
            self.free.store(free, Ordering::Relaxed);
        }
    }

    /// A cleaner of old files takes the oldest segment first, or all.
    async fn has_lost_segment(&self) -> bool {
        let ends = {
            let segments = &self.memory().segments;
            [segments.first_key_value(), segments.last_key_value()]
                .map(|end| end.map(|(base, one)| (*base, one.clone())))
        };
        for (base, one) in ends.into_iter().flatten() {
            // The writer may purge it meanwhile.
            let is_gone = one.file.is_gone_from(self.segment_path(one.sequence)).await.unwrap_or(false);
            if is_gone && self.memory().segments.contains_key(&base) {
                return true;
            }
        }
        false
    }

    /// Checks the last segment, and one of the others in turn. Later appends can give a truncated file its length back, so a
    /// finding stays until that segment is purged.
    async fn has_short_segment(&self) -> bool {
        let (checked, was_short) = *self.length_check.lock();
        let turn = {
            let segments = &self.memory().segments;
            if was_short && segments.contains_key(&checked) {
                return true;
            }
            [segments.last_key_value(), segments.range(checked + 1..).next().or(segments.first_key_value())]
                .map(|found| found.map(|(base, one)| (*base, one.clone())))
        };
        for (base, one) in turn.into_iter().flatten() {
            let is_short = one.file.size().await.is_ok_and(|size| size < one.len);
            *self.length_check.lock() = (base, is_short);
            if is_short {
                return true;
            }
        }
        false
    }

    fn set_has_space(&self, has_space: bool) {
        if self.space.swap(has_space, Ordering::Relaxed) != has_space {
            self.trace(format_args!("space={has_space}"));
            if !has_space && !self.is_deleted.load(Ordering::Relaxed) && self.throttle.allows(&self.clock, "space") {
                let directory = self.dir.display();
                tracing::warn!("{directory}: the disk is nearly full: this node refuses writes until there is space");
            }
        }
    }
}

/// Value for an unknown number of free bytes.
const UNKNOWN: u64 = u64::MAX;

impl Drop for LogOwnerGuard {
    fn drop(&mut self) {
        self.space.abort();
        self.shared.close();
    }
}

impl OpenError {
    fn io(path: &Path, error: io::Error) -> OpenError {
        OpenError::Io { path: path.to_path_buf(), error }
    }
}

impl fmt::Debug for Log {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Log({})", self.shared.dir.display())
    }
}

/// Creates the log's directory, and syncs the directories above it.
async fn make_dir(disk: &Disk, dir: &Path) -> Result<(), OpenError> {
    disk.create_dir_all(dir).await.map_err(|error| OpenError::io(dir, error))?;
    // The caller creates the data directory itself, two levels up.
    for parent in dir.ancestors().skip(1).take(2).filter(|parent| !parent.as_os_str().is_empty()) {
        disk.sync_dir(parent).await.map_err(|error| OpenError::io(parent, error))?;
    }
    Ok(())
}

async fn create(runtime: &Runtime, dir: &Path, options: &Options) -> Result<RecoveredLog, OpenError> {
    let log = runtime.entropy.next_u64();
    let tail = TailSegment::create(&runtime.disk, dir, log, options.segment_bytes)
        .await
        .map_err(|error| OpenError::io(dir, error))?;
    let mut memory = LogMemory::from_recovered(None, Default::default());
    memory.end = tail.end;
    memory.segments.insert(tail.base, tail.segment());
    Ok(RecoveredLog { memory, tail, torn: 0 })
}
