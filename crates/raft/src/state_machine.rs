//! The state machine of openraft: it applies entries, flushes, and creates and installs snapshots. It is the only
//! writer of the state. openraft calls it from one task, so nothing is committed while it flushes or takes a
//! checkpoint.
//!
//! Order of syncs: openraft applies entries that may not be synced to the log yet. So the log is synced up to the
//! applied index before any flush or checkpoint, and before another generation becomes current. A node whose state is
//! ahead of its own log could never start again.

mod replaced;
mod restore;

use std::io;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::future::BoxFuture;
use futures_util::stream::Peekable;
use futures_util::{Stream, StreamExt};
use openraft::storage::{ApplyResponder, EntryResponder, RaftSnapshotBuilder, RaftStateMachine, Snapshot};

use crate::command::ApplyResult;
use crate::set_hash::Hashes;
use crate::snapshot::store::{CheckpointStore, PendingCheckpoint};
use crate::snapshot::{Checkpoint, CheckpointOrigin, MAX_CHUNK};
use crate::staged::FileFetcher;
use crate::state::apply::{self, AppliedCommit, ENTRY_ALLOWANCE, ReplicationEvent};
use crate::state::engine::{Blocking, Changes, Engine, EngineKind, StateMeta};
use crate::state::generations::StateDirs;
use crate::state::shared::StateInner;
use crate::state::size::SizeCounter;
use crate::state::{OpenError, Site, State};
use crate::types::{Entry, Incarnation, LogId, SnapshotMeta, StoredMembership, TypeConfig};
use holdfast_base::limits::Limits;
use holdfast_base::runtime::delay::{DelayPoint, delay, hold_point};
use holdfast_base::runtime::disk::{Disk, FileOptions};
use holdfast_base::runtime::failpoint::plant;
use holdfast_base::runtime::{Pool, Runtime, Trace};

/// Returns when all entries up to an index, and all truncations before it, are durable in the log. If the index is
/// beyond the log's end (while a snapshot is installed), it waits for everything in the log.
pub type LogSync = Arc<dyn Fn(u64) -> BoxFuture<'static, io::Result<()>> + Send + Sync>;

pub type StateSnapshot = openraft::type_config::alias::SnapshotOf<TypeConfig, Checkpoint>;

/// The start of the names of the files with data that a leader's snapshot has replaced. The time and `.snap` follow.
pub const REPLACED_PREFIX: &str = "replaced-";

/// Settings of the state machine.
#[derive(Clone, Debug)]
pub struct Options {
    pub engine: EngineKind,
    /// A directory of the real file system for RocksDB, if `data_dir` is simulated.
    pub engine_dir: Option<PathBuf>,
    pub incarnation: Incarnation,
    /// The latest version of the cluster that this node supports.
    pub knows: u32,
    /// The state is flushed after about this many bytes of writes, at most [`MAX_FLUSH_BYTES`].
    pub flush_bytes: u64,
    /// Whether such a flush, and RocksDB's compactions, run in the background. Off in simulations: there a power cut
    /// would interrupt them at a point that differs in each run.
    pub background_flush: bool,
}

impl Options {
    pub fn new(engine: EngineKind, incarnation: Incarnation) -> Options {
        Options {
            engine,
            engine_dir: None,
            incarnation,
            knows: crate::version::KNOWN,
            flush_bytes: Limits::PRODUCTION.flush_bytes,
            background_flush: true,
        }
    }
}

/// The only writer of the replicated state.
pub struct StateMachine {
    runtime: Runtime,
    data_dir: PathBuf,
    home: StateDirs,
    /// Whether received files are on the engine's disk, so that they can be moved instead of copied.
    one_disk: bool,
    options: Options,
    shared: Arc<StateInner>,
    engine: Engine,
    generation: u64,
    meta: StateMeta,
    counted: SizeCounter,
    store: Arc<CheckpointStore>,
    log_sync: LogSync,
    fetch: Option<FileFetcher>,
    trace: Trace,
    unflushed: u64,
    /// Replaced generations of the state that readers still use.
    retired: Vec<(Engine, u64)>,
    /// The term of the last snapshot that this process has received.
    installed_term: Option<u64>,
}

impl StateMachine {
    /// Opens the state in `data_dir` as of its last flush, or creates an empty one.
    ///
    /// # Errors
    /// If the disk fails, or if the state is damaged or belongs to another engine. The error names the directory or
    /// file.
    pub async fn open(
        runtime: &Runtime,
        data_dir: &Path,
        options: Options,
        log_sync: LogSync,
    ) -> Result<(StateMachine, State), OpenError> {
        let one_disk = options.engine_dir.is_none();
        let directory = options.engine_dir.clone().unwrap_or_else(|| data_dir.to_path_buf());
        let home = StateDirs::new(runtime, options.engine, &directory, options.background_flush);
        let (generation, engine) = home.open().await?;
        let path = home.generation_dir(generation);
        let reader = engine.clone();
        let read = move || reader.meta().and_then(|meta| Ok((Site::read(&reader, &meta)?, meta)));
        let (site, meta) =
            home.offload.run(Pool::State, read).await.map_err(|source| OpenError::from_generation(path, source))?;
        let traced = trace_stored_hash(&runtime.trace, "found", &engine, &meta);
        traced.map_err(|source| OpenError::from_generation(home.generation_dir(generation), source))?;
        let store = CheckpointStore::open(home.clone(), generation, meta.index()).await;
        let store = store.map_err(|source| OpenError::Io { path: home.snapshots_dir(), source })?;
        let shared = Arc::new(StateInner::new(home.offload.clone(), home.limits, engine.clone(), &meta, site));
        if let Some(newest) = store.newest() {
            shared.record_checkpoint(newest.manifest().meta.log_bytes);
        }
        let state = State::new(Arc::clone(&shared));
        let (store, retired) = (Arc::new(store), Vec::new());
        let machine = StateMachine {
            runtime: runtime.clone(),
            data_dir: data_dir.to_path_buf(),
            home,
            one_disk,
            options,
            shared,
            engine,
            generation,
            meta,
            counted: SizeCounter::default(),
            store,
            log_sync,
            fetch: None,
            trace: runtime.trace.clone(),
            unflushed: 0,
            retired,
            installed_term: None,
        };
        Ok((machine, state))
    }

    /// Sets the function that fetches the files of restores.
    pub fn set_fetcher(&mut self, fetch: FileFetcher) {
        self.fetch = Some(fetch);
    }

    /// Returns whether the flushed state is ahead of a log that ends at `last`, which means that the log has lost
    /// entries. After a snapshot was installed, the state is ahead of the log until openraft has purged the log.
    pub fn is_ahead_of(&self, last: Option<LogId>) -> bool {
        let snapshot = self.store.newest().and_then(|newest| newest.manifest().meta.applied);
        self.meta.applied > last.max(snapshot)
    }

    pub fn path(&self) -> PathBuf {
        self.home.generation_dir(self.generation)
    }

    /// Returns the position of the last applied entry.
    pub fn applied(&self) -> Option<LogId> {
        self.meta.applied
    }

    /// Applies the entries that follow the applied index, in one commit, and makes the new state visible to readers.
    /// Returns a result for each batch of a group, and one for each other entry.
    ///
    /// # Errors
    /// An I/O error; the state is then faulted.
    pub async fn apply_entries(&mut self, entries: Vec<Entry>) -> io::Result<Vec<ApplyResult>> {
        delay(DelayPoint::Apply).await;
        hold_point("apply").await;
        self.shared.check_fault()?;
        let (engine, meta) = (self.engine.clone(), self.meta.clone());
        let (node, limits) = ((self.options.incarnation, self.options.knows), self.shared.limits);
        let traced_entries: Vec<(LogId, String)> = if self.trace.is_on() {
            entries.iter().map(|entry| (entry.log_id, entry_digest(entry))).collect()
        } else {
            Vec::new()
        };
        let commands = entries.iter().map(command_count).fold(0, usize::saturating_add);
        let applied = match self.engine.never_blocks() || commands <= limits.inline_entries {
            true => apply::apply(&engine, meta.clone(), &entries, node, &self.shared, Blocking::No),
            false => Err(io::ErrorKind::WouldBlock.into()),
        };
        let applied = match applied {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                let shared = Arc::clone(&self.shared);
                let work = move || apply::apply(&engine, meta, &entries, node, &shared, Blocking::Yes);
                self.home.offload.run(Pool::State, work).await
            }
            applied => applied,
        };
        delay(DelayPoint::Apply).await;
        let AppliedCommit { meta, site, changes, results: answers, grown, notes } =
            applied.map_err(|error| self.shared.set_fault(error))?;
        self.unflushed = self.unflushed.saturating_add(estimate_commit_bytes(&changes, answers.len()));
        self.meta = meta;
        self.counted.grow(grown);
        notes.into_iter().for_each(|note| self.handle_event(note));
        crate::observe!(applied(&changes));
        self.shared.publish_commit(&self.meta, site, changes.keys());
        self.trace_applied_entries(&traced_entries);
        Ok(answers)
    }

    /// Remembers a command without effect, and reports the other notes to the simulator's checkers.
    fn handle_event(&self, note: ReplicationEvent) {
        let tell = |text: std::fmt::Arguments<'_>| self.trace.event("replication", text);
        match note {
            ReplicationEvent::Void(command) => self.shared.record_no_op(command),
            ReplicationEvent::Shared { reign, index, content } => {
                tell(format_args!("shared reign={reign} index={index} content={content}"))
            }
            ReplicationEvent::Followed { reign, index, content } => {
                tell(format_args!("follow reign={reign} index={index} content={content}"))
            }
            ReplicationEvent::Turned { change, mode, reign, index } => {
                tell(format_args!("turn mode={} reign={reign} index={index} change={change}", mode.name()))
            }
        }
    }

    /// Reports the applied entries to the simulator's checkers, and the set hash of the state after the last entry.
    fn trace_applied_entries(&self, entries: &[(LogId, String)]) {
        for (at, (id, digest)) in entries.iter().enumerate() {
            let last = at + 1 == entries.len();
            let state = if last { format_hashes(&self.shared.fingerprint().hashes) } else { "-".to_string() };
            let (index, term) = (id.index, id.leader_id.term);
            self.trace.event("raft", format_args!("apply index={index} term={term} entry={digest} state={state}"));
        }
    }

    /// Makes the current state durable, after the log. Then a start no longer needs the entries up to the applied
    /// index.
    ///
    /// # Errors
    /// `StorageFull` if the flush must wait for space. After any other error the state is faulted.
    pub async fn flush(&mut self) -> io::Result<()> {
        self.flush_now(true).await
    }

    async fn flush_now(&mut self, wait: bool) -> io::Result<()> {
        self.shared.check_fault()?;
        let index = self.meta.index();
        plant!("flush-ahead-of-log", let index = 0);
        (self.log_sync)(index).await.map_err(|error| self.shared.set_fault(error))?;
        // The disk may have filled up during the wait for the log.
        self.require_space().await?;
        if let Err(error) = self.engine.flush(&self.home, &self.home.generation_dir(self.generation), wait).await {
            // The in-memory engine still has its previous image. RocksDB refuses writes after a failed flush.
            let can_wait = error.kind() == io::ErrorKind::StorageFull && self.options.engine == EngineKind::Memory;
            return Err(if can_wait { error } else { self.shared.set_fault(error) });
        }
        self.unflushed = 0;
        if wait {
            self.trace.event("raft", format_args!("mark flushed={}", self.meta.index()));
        }
        Ok(())
    }

    /// Flushes if enough was written since the last flush. The in-memory engine writes the whole state each time, so
    /// it waits until the writes are as large as the state.
    async fn flush_if_due(&mut self) -> io::Result<()> {
        let due = match self.options.engine {
            EngineKind::Rocks => self.options.flush_bytes.min(MAX_FLUSH_BYTES),
            EngineKind::Memory => self.options.flush_bytes.max(self.image_bytes()),
        };
        if self.unflushed < due || self.require_space().await.is_err() {
            return Ok(());
        }
        match self.flush_now(!self.options.background_flush).await {
            Err(_) if self.shared.fault().is_none() => Ok(()),
            flushed => flushed,
        }
    }

    /// Fails unless a flush certainly fits on the disk. A full disk is not a fault: unflushed data is in the log
    /// and in memory, and the log accepts little more until there is space.
    async fn require_space(&self) -> io::Result<()> {
        let image = if self.options.engine == EngineKind::Memory { self.image_bytes() } else { 0 };
        let fits = self.home.free_space().await >= SPARE_BYTES + 2 * (self.unflushed + image);
        // A flush into a deleted directory would fault the state, which may be the last copy of the data.
        if fits && !self.home.is_deleted().await { Ok(()) } else { Err(io::ErrorKind::StorageFull.into()) }
    }

    fn image_bytes(&self) -> u64 {
        self.store.newest().map_or(0, |checkpoint| checkpoint.manifest().total_bytes())
    }

    /// Flushes, and writes the files of a checkpoint. Returns `Ok(None)` if there already is a checkpoint of this
    /// state.
    async fn take_checkpoint(&mut self) -> io::Result<Option<PendingCheckpoint>> {
        self.remove_old_generations().await;
        self.require_space().await?;
        self.flush_now(true).await?;
        if self.current_checkpoint().is_some() {
            return Ok(None);
        }
        if self.shared.wants_compaction.swap(false, Ordering::Relaxed) {
            self.engine.compact(&self.home).await?;
        }
        self.store.write_files(&self.engine, self.generation, &self.meta, &self.counted).await.map(Some)
    }

    fn current_checkpoint(&self) -> Option<Checkpoint> {
        self.store.newest().filter(|checkpoint| checkpoint.manifest().meta == self.meta)
    }

    /// Replaces the state by that of a snapshot. The node may stop after each step. Until `CURRENT` is switched the
    /// old state is valid; if a newer checkpoint already exists, openraft installs it at the next start.
    ///
    /// `again` means that an earlier attempt has already moved some files.
    async fn install_checkpoint(&mut self, checkpoint: &Checkpoint, again: bool) -> io::Result<()> {
        let manifest = checkpoint.manifest();
        if manifest.engine != self.options.engine {
            let (theirs, ours) = (manifest.engine.name(), self.options.engine.name());
            return Err(io::Error::other(format!(
                "the snapshot is in the format of the storage engine {theirs}; this node uses {ours}"
            )));
        }
        if manifest.meta.applied < self.meta.applied {
            return Err(io::Error::other(format!(
                "the snapshot ends at {}, before this node's state at {}",
                manifest.meta.index(),
                self.meta.index()
            )));
        }
        let generation = self.generation + 1;
        let directory = match again {
            true => self.home.generation_dir(generation),
            false => self.home.create_generation_dir(generation).await?,
        };
        self.import_files(checkpoint, &directory, again).await?;
        let engine = Engine::open(&self.home, &directory).await?;
        let reader = engine.clone();
        let meta = self.home.offload.run(Pool::State, move || reader.meta()).await?;
        if meta != manifest.meta {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the files of the snapshot do not match its manifest",
            ));
        }
        self.switch_generation(engine, generation, &meta).await?;
        if checkpoint.origin() == CheckpointOrigin::Received {
            tracing::info!(
                index = self.meta.index(),
                "installed a snapshot of the leader; the log entries after it follow"
            );
            crate::snapshot::remove_directory(checkpoint.disk(), checkpoint.directory()).await;
        }
        self.remove_old_generations().await;
        Ok(())
    }

    /// Makes a complete and durable generation the current state.
    async fn switch_generation(&mut self, engine: Engine, generation: u64, meta: &StateMeta) -> io::Result<()> {
        // The log may have been truncated for this state. That must be durable first: otherwise the new state would
        // meet the old end of the log after a restart.
        (self.log_sync)(meta.index()).await?;
        let counted = SizeCounter::default();
        if self.store.newest().is_none_or(|newest| newest.manifest().meta != *meta) {
            let unsealed = self.store.write_files(&engine, generation, meta, &counted).await?;
            self.store.finish_checkpoint(unsealed).await?;
        }
        let (reader, at) = (engine.clone(), meta.clone());
        let read = move || Site::read(&reader, &at);
        let site = if engine.never_blocks() { read()? } else { self.home.offload.run(Pool::State, read).await? };
        self.home.set_current_generation(generation).await?;
        let before = self.shared.switch_engine(engine.clone(), meta, site);
        self.shared.record_checkpoint(meta.log_bytes);
        self.retired.push((before, self.generation));
        (self.engine, self.generation, self.meta, self.unflushed) = (engine, generation, meta.clone(), 0);
        self.counted = counted;
        Ok(())
    }

    /// Moves or copies the files of a checkpoint into the directory of a generation, durably.
    async fn import_files(&self, checkpoint: &Checkpoint, directory: &Path, again: bool) -> io::Result<()> {
        let movable = self.one_disk && checkpoint.origin() == CheckpointOrigin::Received;
        for file in &checkpoint.manifest().files {
            let target = directory.join(&file.name);
            if movable {
                let moved = self.home.disk.rename(&checkpoint.directory().join(&file.name), &target).await;
                match moved {
                    // An earlier attempt moved the file before the disk was full.
                    Err(error) if again && error.kind() == io::ErrorKind::NotFound => {}
                    moved => moved?,
                }
            } else {
                copy_file(checkpoint, &file.name, file.len, &self.home.disk, &target).await?;
            }
        }
        self.home.disk.sync_dir(directory).await
    }

    /// Removes replaced generations that no reader uses any more.
    async fn remove_old_generations(&mut self) {
        let (unused, held) =
            std::mem::take(&mut self.retired).into_iter().partition(|(engine, _)| engine.is_last_handle());
        self.retired = held;
        let unused: Vec<(Engine, u64)> = unused;
        for (engine, generation) in unused {
            // Closing a database waits for its threads, so it runs on another thread.
            self.home.offload.run(Pool::State, move || drop(engine)).await;
            crate::snapshot::remove_directory(&self.home.disk, &self.home.generation_dir(generation)).await;
        }
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = Checkpoint;
    type SnapshotBuilder = CheckpointBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        self.shared.check_fault()?;
        Ok((self.meta.applied, self.meta.membership.clone()))
    }

    async fn apply<S>(&mut self, entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + Send,
    {
        let mut entries = entries.fuse().peekable();
        loop {
            let (chunk, responders) = next_entry_batch(&mut entries, self.home.limits).await?;
            let Some(first) = chunk.first() else { return Ok(()) };
            let answers = match restore::Restore::from_entry(first, &self.shared) {
                Some(restore) => {
                    let answer = self.restore(first, restore).await?;
                    trace_stored_hash(&self.trace, "install", &self.engine, &self.meta)?;
                    vec![answer]
                }
                None => self.apply_entries(chunk).await?,
            };
            let by_entry = answers.chunk_by(|one, next| one.index == next.index);
            for (responder, answers) in responders.into_iter().zip(by_entry) {
                if let Some(responder) = responder {
                    responder.send(answers.to_vec());
                }
            }
            self.flush_if_due().await?;
        }
    }

    /// Flushes the state and links its files while nothing is applied. The builder hashes the files later, while
    /// entries are applied again.
    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<CheckpointBuilder> {
        let taken = match self.take_checkpoint().await {
            Ok(Some(unsealed)) => Ok(CheckpointStage::Pending(Box::new(unsealed))),
            Ok(None) => match self.current_checkpoint() {
                Some(checkpoint) => Ok(CheckpointStage::Complete(checkpoint)),
                None => Err(io::Error::other("the newest checkpoint does not exist any more")),
            },
            // A full disk is a temporary condition, and a snapshot can wait.
            Err(error) if error.kind() == io::ErrorKind::StorageFull && !force && self.shared.fault().is_none() => {
                if self
                    .shared
                    .checkpoints_without_space
                    .fetch_add(1, Ordering::Relaxed)
                    .is_multiple_of(ATTEMPTS_PER_WARNING)
                {
                    tracing::warn!(%error, "no disk space for a snapshot, will take one when there is space");
                }
                return None;
            }
            Err(error) => Err(self.shared.set_fault(error)),
        };
        Some(CheckpointBuilder {
            checkpoint: Some(taken),
            store: Arc::clone(&self.store),
            shared: Arc::clone(&self.shared),
        })
    }

    async fn get_snapshot_builder(&mut self) -> CheckpointBuilder {
        self.try_create_snapshot_builder(true).await.expect("a forced builder is always made")
    }

    async fn install_snapshot(&mut self, _meta: &SnapshotMeta, snapshot: Checkpoint) -> Result<(), io::Error> {
        self.shared.check_fault()?;
        self.save_replaced_state(&snapshot).await;
        let mut again = false;
        while let Err(error) = self.install_checkpoint(&snapshot, again).await {
            // A full disk is not a fault: until the last step nothing refers to the new state.
            if error.kind() != io::ErrorKind::StorageFull {
                return Err(self.shared.set_fault(error));
            }
            tracing::warn!(%error, "no disk space to install a snapshot, will retry");
            tokio::time::sleep(SPACE_PAUSE).await;
            // A new attempt would empty the directory, which may have the only copy of the moved files.
            let listed = self.home.disk.list(&self.home.generation_dir(self.generation + 1)).await;
            again = !listed.is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
        }
        trace_stored_hash(&self.trace, "install", &self.engine, &self.meta)
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<StateSnapshot>, io::Error> {
        Ok(self.store.newest().map(to_snapshot))
    }
}

/// Reports the set hash of the stored data to the simulator's checkers. The hash is calculated again: the one in
/// `meta` came with the data, and would not show that the data is wrong.
fn trace_stored_hash(trace: &Trace, event: &str, engine: &Engine, meta: &StateMeta) -> io::Result<()> {
    if trace.is_on() {
        let (index, state) = (meta.index(), format_hashes(&engine.compute_hashes()?));
        trace.event("raft", format_args!("{event} index={index} state={state}"));
    }
    Ok(())
}

fn format_hashes(hashes: &Hashes) -> String {
    short_hash(format!("{hashes:?}").as_bytes())
}

/// Returns a short hash of an entry, for the trace.
fn entry_digest(entry: &Entry) -> String {
    match &entry.payload {
        openraft::EntryPayload::Normal(command) => short_hash(&command.0),
        other => short_hash(format!("{other:?}").as_bytes()),
    }
}

fn short_hash(bytes: &[u8]) -> String {
    hex::encode(&blake3::hash(bytes).as_bytes()[..8])
}

/// Completes a checkpoint whose files have been written.
pub struct CheckpointBuilder {
    checkpoint: Option<io::Result<CheckpointStage>>,
    store: Arc<CheckpointStore>,
    shared: Arc<StateInner>,
}

enum CheckpointStage {
    Pending(Box<PendingCheckpoint>),
    Complete(Checkpoint),
}

impl RaftSnapshotBuilder<TypeConfig> for CheckpointBuilder {
    type SnapshotData = Checkpoint;

    async fn build_snapshot(&mut self) -> Result<StateSnapshot, io::Error> {
        let taken =
            self.checkpoint.take().unwrap_or_else(|| Err(io::Error::other("this snapshot was already built")))?;
        let checkpoint = match taken {
            CheckpointStage::Complete(checkpoint) => checkpoint,
            CheckpointStage::Pending(unsealed) => loop {
                match self.store.finish_checkpoint(PendingCheckpoint::clone(&unsealed)).await {
                    // A full disk is a temporary condition, and nothing else waits for this snapshot.
                    Err(error) if error.kind() == io::ErrorKind::StorageFull => {
                        self.shared.checkpoints_without_space.fetch_add(1, Ordering::Relaxed);
                        tokio::time::sleep(SPACE_PAUSE).await;
                    }
                    sealed => break sealed.map_err(|error| self.shared.set_fault(error))?,
                }
            },
        };
        self.shared.record_checkpoint(checkpoint.manifest().meta.log_bytes);
        Ok(to_snapshot(checkpoint))
    }
}

/// The log asks for an overdue checkpoint once a second, so this gives one warning a minute.
const ATTEMPTS_PER_WARNING: u64 = 60;

fn to_snapshot(checkpoint: Checkpoint) -> StateSnapshot {
    Snapshot { meta: checkpoint.manifest().snapshot_meta(), snapshot: checkpoint }
}

/// Returns the next entries of a stream, as many as one commit may contain (by number and bytes). A restore is
/// returned alone.
async fn next_entry_batch<S>(
    entries: &mut Peekable<S>,
    limits: &Limits,
) -> io::Result<(Vec<Entry>, Vec<Option<ApplyResponder<TypeConfig>>>)>
where
    S: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin,
{
    let (mut chunk, mut responders, mut bytes) = (Vec::new(), Vec::new(), 0);
    while chunk.len() < limits.commit_entries && bytes < limits.commit_bytes {
        let next = Pin::new(&mut *entries).peek().await;
        let restores = next.is_some_and(|next| next.as_ref().is_ok_and(|(entry, _)| replaces_state(entry)));
        if restores && !chunk.is_empty() {
            break;
        }
        let Some(item) = entries.next().await else { break };
        let (entry, responder) = item?;
        if let openraft::EntryPayload::Normal(command) = &entry.payload {
            bytes += command.size();
        }
        chunk.push(entry);
        responders.push(responder);
        if restores {
            break;
        }
    }
    Ok((chunk, responders))
}

fn command_count(entry: &Entry) -> usize {
    if let openraft::EntryPayload::Normal(command) = &entry.payload { command.count() } else { 1 }
}

fn replaces_state(entry: &Entry) -> bool {
    matches!(&entry.payload, openraft::EntryPayload::Normal(command) if command.replaces_state())
}

/// Estimates the memory that a commit needs in an engine, rather too high than too low.
pub(crate) fn estimate_commit_bytes(changes: &Changes, entries: usize) -> u64 {
    let pairs = changes.iter().map(|(key, change)| {
        (key.len() + change.as_ref().map_or(0, |found| found.value.len())) as u64 + PAIR_ALLOWANCE
    });
    pairs.sum::<u64>() + COMMIT_ALLOWANCE + entries as u64 * ENTRY_ALLOWANCE
}

async fn copy_file(from: &Checkpoint, name: &str, len: u64, disk: &Disk, target: &Path) -> io::Result<()> {
    // An earlier attempt may have written a part of the file before the disk was full.
    let file = disk.open(target, FileOptions { truncate: true, ..FileOptions::WRITE }).await?;
    let mut offset = 0;
    while offset < len {
        let chunk = from.read_chunk(name, offset, MAX_CHUNK).await?;
        let copied = chunk.len() as u64;
        file.write_at(offset, chunk).await?;
        offset += copied;
    }
    file.sync().await
}

/// Upper limit of [`Options::flush_bytes`], far below the size at which RocksDB flushes by itself.
pub const MAX_FLUSH_BYTES: u64 = 64 * 1024 * 1024;

/// Pause between two attempts to create or install a snapshot on a full disk.
const SPACE_PAUSE: std::time::Duration = std::time::Duration::from_secs(1);

/// Number of bytes that must stay free after a flush: for manifests, and for other files that are written meanwhile.
const SPARE_BYTES: u64 = 8 * 1024 * 1024;

/// Memory of a pair in a memtable, in addition to its bytes.
const PAIR_ALLOWANCE: u64 = 64;

/// Memory of a commit's metadata.
const COMMIT_ALLOWANCE: u64 = 1024;
