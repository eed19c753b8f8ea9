//! A scratch state: a second state beside the replicated one, without Raft. It holds a snapshot that an operator has
//! loaded. Its values are ciphertext, as in the snapshot. Nothing in it has to survive a restart.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;

use crate::Raft;
use crate::data_dir::Setup;
use crate::node_file::is_hex_name;
use crate::sites::ReplicatedStep;
use crate::snapshot::remove_directory;
use crate::state::apply::{self, AppliedCommit};
use crate::state::engine::{Engine, StateMeta};
use crate::state::generations::StateDirs;
use crate::state::shared::StateInner;
use crate::state::{SetHash, Site, State};
use crate::state_machine::estimate_commit_bytes;
use holdfast_base::limits::DISK_RESERVE;
use holdfast_base::runtime::{Disk, Pool, Runtime};

/// A scratch state must leave this many bytes free, so that it never makes the node refuse writes.
const FREE_BYTES_MIN: u64 = 4 * DISK_RESERVE;

/// Pause between two checks whether the last read of a dropped state has ended.
const READER_PAUSE: Duration = Duration::from_millis(100);

/// The folder of a node's scratch states. Cheap to clone.
#[derive(Clone)]
pub struct ScratchFolder {
    home: StateDirs,
    path: PathBuf,
    /// The data directory and its disk. Only in simulations is RocksDB on another one.
    data_dir: PathBuf,
    disk: Disk,
}

/// The only writer of a scratch state. The files are removed when it and all its [`State`]s are dropped.
pub struct ScratchState {
    folder: ScratchFolder,
    directory: PathBuf,
    shared: Arc<StateInner>,
    meta: StateMeta,
    unflushed: u64,
}

impl ScratchFolder {
    pub fn of(raft: &Raft) -> &ScratchFolder {
        &raft.inner().scratch
    }

    /// Removes what an earlier process has left. The caller holds the lock of the data directory.
    pub(crate) async fn open(runtime: &Runtime, setup: &Setup) -> ScratchFolder {
        let parent = setup.engine_dir.as_ref().unwrap_or(&setup.options.data_dir);
        let home = StateDirs::new(runtime, setup.engine, parent, setup.background_flush);
        let path = parent.join("scratch");
        // After a failure, the next start tries again.
        for entry in home.disk.list(&path).await.unwrap_or_default() {
            if entry.is_dir && is_hex_name(&entry.name, size_of::<u64>()) {
                remove_directory(&home.disk, &path.join(&entry.name)).await;
            }
        }
        // The folder stays if it has other files.
        let _ = home.disk.remove(&path).await;
        ScratchFolder { home, path, data_dir: setup.options.data_dir.clone(), disk: runtime.disk.clone() }
    }

    /// # Errors
    /// `StorageFull` if the replicated state would have too little space after `bytes` more were written.
    pub async fn require_space(&self, bytes: u64) -> io::Result<()> {
        let free = self.disk.free_space(&self.data_dir).await.unwrap_or(u64::MAX);
        let needed = bytes.saturating_add(FREE_BYTES_MIN);
        if free >= needed {
            return Ok(());
        }
        let (path, needed, free) = (self.data_dir.display(), needed >> 20, free >> 20);
        let text =
            format!("a loaded snapshot needs {needed} MiB of free disk space in {path}, and {free} MiB are free");
        Err(io::Error::new(io::ErrorKind::StorageFull, text))
    }
}

impl ScratchState {
    /// Creates an empty state.
    ///
    /// # Errors
    /// If the disk fails, or has too little space.
    pub async fn create(raft: &Raft) -> io::Result<ScratchState> {
        let folder = ScratchFolder::of(raft).clone();
        folder.require_space(0).await?;
        let directory = folder.path.join(format!("{:016x}", raft.inner().runtime.entropy.next_u64()));
        let ((created, engine), (in_use, released)) = (oneshot::channel(), oneshot::channel());
        tokio::spawn(own_directory(folder.home.clone(), directory.clone(), created, released));
        let engine = engine.await.map_err(io::Error::other)??;
        let (home, meta) = (&folder.home, StateMeta::default());
        let mut shared = StateInner::new(home.offload.clone(), home.limits, engine, &meta, Site::default());
        shared.scratch_guard = Some(in_use);
        Ok(ScratchState { folder, directory, shared: Arc::new(shared), meta, unflushed: 0 })
    }

    /// Applies the steps in one commit. Unlike those of a secondary, they may write records of the site.
    ///
    /// # Errors
    /// If the disk fails, or has too little space. The state must then be dropped.
    pub async fn apply_steps(&mut self, steps: Vec<ReplicatedStep>) -> io::Result<()> {
        let (shared, meta, home) = (Arc::clone(&self.shared), self.meta.clone(), &self.folder.home);
        let work = move || apply::apply_to_scratch(&shared, meta, &steps);
        let AppliedCommit { meta, site, changes, .. } = home.offload.run(Pool::State, work).await?;
        self.shared.publish_commit(&meta, site, std::iter::empty());
        self.meta = meta;
        self.unflushed += estimate_commit_bytes(&changes, 1);
        // The engine in memory writes the whole state at each flush.
        if self.unflushed >= home.limits.restore_flush_bytes && !self.shared.engine().never_blocks() {
            self.flush().await?;
        }
        Ok(())
    }

    /// Moves the latest writes from memory to the disk.
    ///
    /// # Errors
    /// As [`ScratchState::apply_steps`].
    pub async fn flush(&mut self) -> io::Result<()> {
        self.folder.require_space(std::mem::take(&mut self.unflushed)).await?;
        self.shared.engine().flush(&self.folder.home, &self.directory, true).await
    }

    /// Returns the hash of the shared records, like [`Site::content`].
    pub fn content_hash(&self) -> SetHash {
        self.shared.site().content
    }

    pub fn state(&self) -> State {
        State::new(Arc::clone(&self.shared))
    }
}

/// Creates an engine, and removes its files after the last use. This is a task, so that a cancelled load leaves nothing.
async fn own_directory(
    home: StateDirs,
    directory: PathBuf,
    created: oneshot::Sender<io::Result<Engine>>,
    released: oneshot::Receiver<()>,
) {
    match create_engine(&home, &directory).await {
        Ok(engine) => {
            drop(created.send(Ok(engine.clone())));
            let _ = released.await;
            while !engine.is_last_handle() {
                tokio::time::sleep(READER_PAUSE).await;
            }
            // Closing a database waits for its threads.
            home.offload.run(Pool::State, move || drop(engine)).await;
        }
        Err(error) => drop(created.send(Err(error))),
    }
    remove_directory(&home.disk, &directory).await;
}

async fn create_engine(home: &StateDirs, directory: &Path) -> io::Result<Engine> {
    home.disk.create_dir_all(directory).await?;
    Engine::create_scratch(home, directory).await
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::command::Write;
    use crate::testing::setup;
    use holdfast_base::records::schema::{Kind, key};
    use holdfast_base::runtime::mem_disk::MemDisk;

    fn put(kind: Kind, name: &[u8]) -> ReplicatedStep {
        let writes = vec![Write::Put { key: key(kind, name), value: Bytes::from_static(b"value") }];
        ReplicatedStep::Write { writes, sealed: Vec::new() }
    }

    #[tokio::test]
    async fn a_scratch_state_is_separate_and_leaves_no_files() {
        let runtime = Runtime { disk: MemDisk::new().disk(), ..Runtime::real() };
        let raft = Raft::start(&runtime, setup()).await.unwrap();
        let mut scratch = ScratchState::create(&raft).await.unwrap();
        scratch.apply_steps(vec![put(Kind::Policy, b"a")]).await.unwrap();
        let hash = scratch.content_hash();
        scratch.apply_steps(vec![put(Kind::Policy, b"b"), put(Kind::SealConfig, b"")]).await.unwrap();
        assert_ne!(scratch.content_hash(), hash);
        let deletion = ReplicatedStep::DeletePrefix { prefix: key(Kind::Policy, b"b"), limit: 9 };
        scratch.apply_steps(vec![deletion]).await.unwrap();
        assert_eq!(scratch.content_hash(), hash, "the records of the site do not count");
        assert_eq!(raft.state().get(&key(Kind::Policy, b"a")).await.unwrap(), None);

        let (reader, folder) = (scratch.state(), &ScratchFolder::of(&raft).path);
        drop(scratch);
        assert!(reader.get(&key(Kind::Policy, b"a")).await.unwrap().is_some());
        assert_eq!(runtime.disk.list(folder).await.unwrap().len(), 1);
        drop(reader);
        while !runtime.disk.list(folder).await.unwrap().is_empty() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        raft.stop().await;
    }
}
