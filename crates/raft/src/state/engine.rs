use std::io;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::generations::StateDirs;
use super::mem::MemoryEngine;
use super::recent::RecentValues;
use super::rocks::RocksEngine;
use super::{Pair, VersionedValue};
use crate::set_hash::Hashes;
use crate::types::{LogId, SnapshotMeta, StoredMembership};
use holdfast_base::runtime::{Disk, Offload, Pool};

/// The engine that keeps a node's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EngineKind {
    /// RocksDB, for data directories.
    Rocks,
    /// An ordered map in memory, written to disk as a whole: for `-dev`, `storage "inmem"` and simulations.
    Memory,
}

impl EngineKind {
    /// Returns the engine's name in files and messages.
    pub fn name(self) -> &'static str {
        match self {
            EngineKind::Rocks => "rocksdb",
            EngineKind::Memory => "memory",
        }
    }

    /// Returns whether this build contains the engine: RocksDB is a feature of the crate.
    pub fn is_built(self) -> bool {
        self == EngineKind::Memory || cfg!(feature = "rocksdb")
    }
}

/// Metadata that is written together with the data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateMeta {
    /// Log position of the data.
    pub applied: Option<LogId>,
    /// The last membership up to that position.
    pub membership: StoredMembership,
    /// Epoch of the state, which rises with each restore.
    pub epoch: u64,
    pub hashes: Hashes,
    /// Size of all commands applied since the cluster began, in bytes. The difference between two states is the size
    /// of the log between them.
    pub log_bytes: u64,
}

/// The format version of [`StateMeta`] that this build writes.
const META_FORMAT: u8 = 1;

impl StateMeta {
    /// Returns the applied index; 0 if nothing was applied.
    pub fn index(&self) -> u64 {
        self.applied.as_ref().map_or(0, |id| id.index)
    }

    /// Returns the log position and membership, in openraft's type for snapshots.
    pub fn snapshot_meta(&self) -> SnapshotMeta {
        SnapshotMeta { last_log_id: self.applied, last_membership: self.membership.clone() }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        postcard::to_extend(self, vec![META_FORMAT]).expect("state metadata always encodes")
    }

    pub(crate) fn decode(bytes: &[u8]) -> io::Result<StateMeta> {
        let invalid = |text: String| io::Error::new(io::ErrorKind::InvalidData, text);
        match bytes.split_first() {
            Some((&META_FORMAT, rest)) => {
                postcard::from_bytes(rest).map_err(|error| invalid(format!("malformed state metadata: {error}")))
            }
            Some((&format, _)) if format > META_FORMAT => Err(io::Error::new(
                io::ErrorKind::Unsupported,
                format!("state of format {format}, which a newer release has written; this one reads {META_FORMAT}"),
            )),
            _ => Err(invalid("no state metadata".into())),
        }
    }
}

/// Whether a call may wait for a disk. With `No` the call fails with `WouldBlock` instead, and changes nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Blocking {
    Yes,
    No,
}

/// The writes of one commit: keys with their new values, or `None` to remove them.
pub(crate) type Changes = std::collections::BTreeMap<Bytes, Option<VersionedValue>>;

/// Receives key, revision and value of each pair, until it returns `Break`.
pub(crate) type Visitor<'a> = dyn FnMut(&[u8], u64, &[u8]) -> ControlFlow<()> + 'a;

/// One generation of state. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Engine {
    store: Store,
    recent: Arc<RecentValues>,
}

#[derive(Clone)]
enum Store {
    Rocks(Arc<RocksEngine>),
    Memory(Arc<MemoryEngine>),
}

impl Engine {
    fn new(store: Store, recent_bytes: usize) -> Engine {
        Engine { store, recent: Arc::new(RecentValues::new(recent_bytes)) }
    }

    /// Creates an empty generation in `directory`, which must be empty.
    pub(crate) async fn create(home: &StateDirs, directory: &Path) -> io::Result<Engine> {
        match home.kind {
            EngineKind::Rocks => {
                let (directory, compaction) = (directory.to_path_buf(), home.compaction);
                let rocks = home.offload.run(Pool::State, move || RocksEngine::create(&directory, compaction)).await?;
                Ok(Engine::new(Store::Rocks(Arc::new(rocks)), home.limits.recent_value_bytes))
            }
            EngineKind::Memory => {
                let memory = MemoryEngine::default();
                memory.write_image(&home.disk, directory).await?;
                Ok(Engine::new(Store::Memory(Arc::new(memory)), home.limits.recent_value_bytes))
            }
        }
    }

    /// Creates the engine of a scratch state, which keeps little in memory.
    pub(crate) async fn create_scratch(home: &StateDirs, directory: &Path) -> io::Result<Engine> {
        let store = match home.kind {
            EngineKind::Rocks => {
                let (directory, compaction) = (directory.to_path_buf(), home.compaction);
                let create = move || RocksEngine::create_scratch(&directory, compaction);
                Store::Rocks(Arc::new(home.offload.run(Pool::State, create).await?))
            }
            EngineKind::Memory => Store::Memory(Arc::default()),
        };
        Ok(Engine::new(store, 0))
    }

    /// Opens the generation in `directory` as of its last flush.
    pub(crate) async fn open(home: &StateDirs, directory: &Path) -> io::Result<Engine> {
        match home.kind {
            EngineKind::Rocks => {
                let (directory, compaction) = (directory.to_path_buf(), home.compaction);
                let rocks = home.offload.run(Pool::State, move || RocksEngine::open(&directory, compaction)).await?;
                Ok(Engine::new(Store::Rocks(Arc::new(rocks)), home.limits.recent_value_bytes))
            }
            EngineKind::Memory => Ok(Engine::new(
                Store::Memory(Arc::new(MemoryEngine::open(&home.disk, directory).await?)),
                home.limits.recent_value_bytes,
            )),
        }
    }

    /// Opens the checkpoint in `directory` for reading.
    pub(crate) async fn open_read_only(
        kind: EngineKind,
        disk: &Disk,
        offload: &Offload,
        directory: &Path,
    ) -> io::Result<Engine> {
        match kind {
            EngineKind::Rocks => {
                let directory = directory.to_path_buf();
                let rocks = offload.run(Pool::State, move || RocksEngine::open_read_only(&directory)).await?;
                Ok(Engine::new(Store::Rocks(Arc::new(rocks)), 0))
            }
            EngineKind::Memory => {
                Ok(Engine::new(Store::Memory(Arc::new(MemoryEngine::open(disk, directory).await?)), 0))
            }
        }
    }

    pub(crate) fn kind(&self) -> EngineKind {
        match &self.store {
            Store::Rocks(_) => EngineKind::Rocks,
            Store::Memory(_) => EngineKind::Memory,
        }
    }

    /// Returns whether all calls work without disk access.
    pub(crate) fn never_blocks(&self) -> bool {
        matches!(self.store, Store::Memory(_))
    }

    /// Returns whether this is the only handle to the generation.
    pub(crate) fn is_last_handle(&self) -> bool {
        match &self.store {
            Store::Rocks(rocks) => Arc::strong_count(rocks) == 1,
            Store::Memory(memory) => Arc::strong_count(memory) == 1,
        }
    }

    /// Returns the metadata. May block.
    pub(crate) fn meta(&self) -> io::Result<StateMeta> {
        match &self.store {
            Store::Rocks(rocks) => rocks.meta(),
            Store::Memory(memory) => Ok(memory.meta()),
        }
    }

    /// Returns the value of `key`. May block.
    pub(crate) fn get(&self, key: &[u8]) -> io::Result<Option<VersionedValue>> {
        self.recent.get_or_load(key, || match &self.store {
            Store::Rocks(rocks) => rocks.get(key),
            Store::Memory(memory) => Ok(memory.get(key)),
        })
    }

    /// Returns the value of `key`, if no disk access is needed.
    pub(crate) fn get_cached(&self, key: &[u8]) -> Option<io::Result<Option<VersionedValue>>> {
        match self.get_for_check(key, Blocking::No) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => None,
            found => Some(found),
        }
    }

    /// Like [`Engine::get`], but adds nothing to RocksDB's cache: a follower would fill it with blocks that no client
    /// reads.
    pub(crate) fn get_for_check(&self, key: &[u8], blocking: Blocking) -> io::Result<Option<VersionedValue>> {
        self.recent.get_or_load(key, || self.read_store(key, blocking))
    }

    /// Like [`Engine::get`], for a value that is about to be replaced: adds nothing to any cache.
    pub(crate) fn get_for_write(&self, key: &[u8], blocking: Blocking) -> io::Result<Option<VersionedValue>> {
        self.recent.get(key).map_or_else(|| self.read_store(key, blocking), Ok)
    }

    fn read_store(&self, key: &[u8], blocking: Blocking) -> io::Result<Option<VersionedValue>> {
        match (&self.store, blocking) {
            (Store::Rocks(rocks), Blocking::Yes) => rocks.get_uncached(key),
            (Store::Rocks(rocks), Blocking::No) => {
                rocks.get_cached(key).unwrap_or_else(|| Err(io::ErrorKind::WouldBlock.into()))
            }
            (Store::Memory(memory), _) => Ok(memory.get(key)),
        }
    }

    /// Visits the pairs of `from..to` in order, all from the same commit. May block.
    pub(crate) fn visit(&self, from: &[u8], to: &[u8], visitor: &mut Visitor<'_>) -> io::Result<()> {
        if from >= to {
            return Ok(());
        }
        match &self.store {
            Store::Rocks(rocks) => rocks.visit(from, to, visitor),
            Store::Memory(memory) => {
                memory.visit(from, to, visitor);
                Ok(())
            }
        }
    }

    /// Calculates the set hashes from the data itself. May block for a long time.
    pub(crate) fn compute_hashes(&self) -> io::Result<Hashes> {
        let mut hashes = Hashes::default();
        self.visit(&[], &[0xff; 8], &mut |key, revision, value| {
            hashes.insert(key, &VersionedValue { revision, value: Bytes::copy_from_slice(value) });
            ControlFlow::Continue(())
        })?;
        Ok(hashes)
    }

    /// Returns at most `limit` pairs of `from..to`, in order, all from the same commit. May block.
    pub(crate) fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> io::Result<Vec<Pair>> {
        let mut pairs = Vec::new();
        if limit == 0 {
            return Ok(pairs);
        }
        self.visit(from, to, &mut |key, revision, value| {
            let found = VersionedValue { revision, value: Bytes::copy_from_slice(value) };
            pairs.push((Bytes::copy_from_slice(key), found));
            if pairs.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        Ok(pairs)
    }

    /// Returns at most `limit` keys of `from..to`, in order, all from the same commit. Does not copy the values,
    /// which may be large. May block.
    pub(crate) fn keys(&self, from: &[u8], to: &[u8], limit: usize) -> io::Result<Vec<Bytes>> {
        let mut keys = Vec::new();
        if limit == 0 {
            return Ok(keys);
        }
        self.visit(from, to, &mut |key, _, _| {
            keys.push(Bytes::copy_from_slice(key));
            if keys.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        Ok(keys)
    }

    /// Writes changes and metadata, all or nothing. Readers see them at once, but they are not durable yet.
    pub(crate) fn commit(&self, changes: &Changes, meta: &StateMeta, blocking: Blocking) -> io::Result<()> {
        self.recent.commit(changes, || match &self.store {
            Store::Rocks(rocks) => rocks.commit(changes, meta, blocking),
            Store::Memory(memory) => {
                memory.commit(changes, meta);
                Ok(())
            }
        })
    }

    /// Makes all commits so far durable. With `wait = false`, which only RocksDB supports, they are written in the
    /// background; later commits are not part of this flush.
    ///
    /// The caller must first sync the log up to the applied index, and must not commit anything until this returns.
    pub(crate) async fn flush(&self, home: &StateDirs, directory: &Path, wait: bool) -> io::Result<()> {
        match &self.store {
            Store::Rocks(rocks) => {
                let rocks = Arc::clone(rocks);
                home.offload.run(Pool::State, move || rocks.flush(wait)).await
            }
            Store::Memory(memory) => memory.write_image(&home.disk, directory).await,
        }
    }

    /// Drops deleted records from the files, if the others fit into half of the free space: the last checkpoint keeps the old
    /// files meanwhile. The caller must flush first, and must not commit anything until this returns.
    pub(crate) async fn compact(&self, home: &StateDirs) -> io::Result<()> {
        let Store::Rocks(rocks) = &self.store else { return Ok(()) };
        let (rocks, room) = (Arc::clone(rocks), home.free_space().await / 2);
        home.offload.run(Pool::State, move || rocks.compact(room)).await
    }

    /// Writes a durable copy of the current state to `directory`, which must not exist, while its parent must. The
    /// caller must flush first, and must not commit anything until this returns.
    pub(crate) async fn checkpoint(&self, home: &StateDirs, directory: &Path) -> io::Result<()> {
        match &self.store {
            Store::Rocks(rocks) => {
                let (rocks, directory) = (Arc::clone(rocks), directory.to_path_buf());
                home.offload.run(Pool::State, move || rocks.checkpoint(&directory)).await
            }
            Store::Memory(memory) => {
                home.disk.create_dir_all(directory).await?;
                memory.write_image(&home.disk, directory).await
            }
        }
    }
}

/// Reads the metadata of a checkpoint from its own files.
pub(crate) async fn checkpoint_meta(home: &StateDirs, directory: &Path) -> io::Result<StateMeta> {
    match home.kind {
        EngineKind::Rocks => {
            let directory = directory.to_path_buf();
            home.offload.run(Pool::State, move || RocksEngine::checkpoint_meta(&directory)).await
        }
        EngineKind::Memory => Ok(MemoryEngine::open(&home.disk, directory).await?.meta()),
    }
}

/// Returns whether a checkpoint contains a file of this name. Other files in the directory are created again when the
/// checkpoint is opened.
pub(crate) fn is_checkpoint_file(kind: EngineKind, name: &str) -> bool {
    match kind {
        EngineKind::Rocks => name == "CURRENT" || name.starts_with("MANIFEST-") || name.ends_with(".sst"),
        EngineKind::Memory => name == super::mem::IMAGE,
    }
}

/// Returns whether a file of this name never changes after it was written, so that its hash can be reused within a
/// generation.
pub(crate) fn is_immutable_file(name: &str) -> bool {
    name.ends_with(".sst")
}
