//! This node's own checkpoints, in `snapshots/<applied index>/files/`. A checkpoint is complete when
//! `snapshots/<applied index>/manifest` exists. Only the newest checkpoint is kept, and older ones while they are
//! being sent.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use super::{Checkpoint, CheckpointOrigin, FileEntry, Manifest, hash_file};
use crate::state::StateMeta;
use crate::state::engine::{Engine, checkpoint_meta, is_checkpoint_file, is_immutable_file};
use crate::state::generations::StateDirs;
use crate::state::size::SizeCounter;
use holdfast_base::runtime::delay::hold_point;
use holdfast_base::runtime::failpoint::mark;
use holdfast_base::sync::Mutex;

/// The checkpoints of one node.
pub(crate) struct CheckpointStore {
    home: StateDirs,
    stored: Mutex<StoredCheckpoints>,
}

struct StoredCheckpoints {
    newest: Option<Checkpoint>,
    older: Vec<Checkpoint>,
    /// Hashes of files that never change, by generation and name. So a new checkpoint only needs to hash new files.
    hashes: BTreeMap<(u64, String), (u64, [u8; 32])>,
}

/// A checkpoint whose files are on disk, but without a manifest.
#[derive(Clone)]
pub(crate) struct PendingCheckpoint {
    directory: PathBuf,
    generation: u64,
    /// The metadata that the files must contain.
    meta: StateMeta,
    counted: SizeCounter,
}

impl CheckpointStore {
    /// Finds the newest complete checkpoint and removes the others. `generation` is the current generation, and
    /// `applied` its applied index.
    pub(crate) async fn open(home: StateDirs, generation: u64, applied: u64) -> io::Result<CheckpointStore> {
        let mut newest: Option<Checkpoint> = None;
        let mut surplus = Vec::new();
        for index in list_checkpoints(&home).await?.into_iter().rev() {
            let directory = home.snapshots_dir().join(index.to_string());
            if newest.is_none() {
                newest = load(&home, &directory).await?;
            }
            if newest.as_ref().is_none_or(|newest| newest.manifest().meta.index() != index) {
                surplus.push(directory);
            }
        }
        for directory in surplus {
            home.disk.remove_all(&directory).await?;
        }
        let mut hashes = BTreeMap::new();
        // A checkpoint that is newer than the state comes from an interrupted installation, not from this generation.
        if let Some(manifest) = newest.as_ref().map(Checkpoint::manifest).filter(|found| found.meta.index() <= applied)
        {
            for file in manifest.files.iter().filter(|file| is_immutable_file(&file.name)) {
                hashes.insert((generation, file.name.clone()), (file.len, file.hash));
            }
        }
        Ok(CheckpointStore { home, stored: Mutex::new(StoredCheckpoints { newest, older: Vec::new(), hashes }) })
    }

    pub(crate) fn newest(&self) -> Option<Checkpoint> {
        self.stored.lock().newest.clone()
    }

    /// Writes the files of a checkpoint of `engine`, whose metadata is `meta`. The caller must flush the engine
    /// first, and must not commit anything until this returns.
    pub(crate) async fn write_files(
        &self,
        engine: &Engine,
        generation: u64,
        meta: &StateMeta,
        counted: &SizeCounter,
    ) -> io::Result<PendingCheckpoint> {
        let directory = self.home.snapshots_dir().join(meta.index().to_string());
        self.home.disk.remove_all(&directory).await?;
        self.home.disk.create_dir_all(&directory).await?;
        engine.checkpoint(&self.home, &directory.join(FILES)).await?;
        Ok(PendingCheckpoint { directory, generation, meta: meta.clone(), counted: counted.clone() })
    }

    /// Hashes the files, writes the manifest, and makes this the newest checkpoint. Removes older ones that are not
    /// being sent.
    pub(crate) async fn finish_checkpoint(&self, unsealed: PendingCheckpoint) -> io::Result<Checkpoint> {
        let PendingCheckpoint { directory, generation, meta: expected, counted } = unsealed;
        let files_dir = directory.join(FILES);
        let meta = checkpoint_meta(&self.home, &files_dir).await?;
        if meta != expected {
            let message = format!("{}: the checkpoint does not match the flushed state", directory.display());
            return Err(io::Error::new(io::ErrorKind::InvalidData, message));
        }
        let mut files = Vec::new();
        for entry in self.home.disk.list(&files_dir).await? {
            if !entry.is_dir && is_checkpoint_file(self.home.kind, &entry.name) {
                let hash = self.file_hash(&files_dir, generation, &entry.name, entry.len).await?;
                files.push(FileEntry { name: entry.name, len: entry.len, hash });
            }
        }
        let manifest = Manifest { engine: self.home.kind, meta, files };
        self.home.disk.sync_dir(&files_dir).await?;
        self.home.disk.replace(&directory.join(MANIFEST), manifest.encode()).await?;
        self.home.disk.sync_dir(&self.home.snapshots_dir()).await?;
        let checkpoint = Checkpoint::new(self.home.disk.clone(), files_dir, manifest, CheckpointOrigin::Built, counted);
        hold_point("checkpoint").await;
        self.register(&checkpoint);
        self.remove_unused_checkpoints().await;
        Ok(checkpoint)
    }

    async fn file_hash(&self, directory: &Path, generation: u64, name: &str, len: u64) -> io::Result<[u8; 32]> {
        let key = (generation, name.to_string());
        let known = self.stored.lock().hashes.get(&key).copied();
        match known {
            Some((known_len, hash)) if known_len == len => Ok(hash),
            _ => {
                let hash = hash_file(&self.home.disk, &directory.join(name), len).await?;
                if is_immutable_file(name) {
                    self.stored.lock().hashes.insert(key, (len, hash));
                }
                Ok(hash)
            }
        }
    }

    fn register(&self, checkpoint: &Checkpoint) {
        let mut kept = self.stored.lock();
        let index = checkpoint.manifest().meta.index();
        // A snapshot may have been installed in the meantime.
        if kept.newest.as_ref().is_some_and(|newest| newest.manifest().meta.index() > index) {
            mark("snapshot-installed-during-checkpoint");
            kept.older.push(checkpoint.clone());
            return;
        }
        if let Some(before) = kept.newest.replace(checkpoint.clone())
            && before.directory() != checkpoint.directory()
        {
            kept.older.push(before);
        }
        kept.hashes.retain(|(_, name), _| checkpoint.manifest().files.iter().any(|file| file.name == *name));
    }

    async fn remove_unused_checkpoints(&self) {
        let unused: Vec<Checkpoint> = {
            let mut kept = self.stored.lock();
            let (unused, used) = std::mem::take(&mut kept.older).into_iter().partition(Checkpoint::is_last_handle);
            kept.older = used;
            unused
        };
        for checkpoint in unused {
            if let Some(directory) = checkpoint.directory().parent() {
                super::remove_directory(&self.home.disk, directory).await;
            }
        }
    }
}

/// Returns the indexes of all complete and incomplete checkpoints, in order. An operator may keep backups in the same
/// folder, also in folders that are named after a date.
async fn list_checkpoints(home: &StateDirs) -> io::Result<Vec<u64>> {
    let (root, mut indexes) = (home.snapshots_dir(), Vec::new());
    for entry in home.disk.list(&root).await?.into_iter().filter(|entry| entry.is_dir) {
        let Some(index) = entry.name.parse::<u64>().ok().filter(|index| index.to_string() == entry.name) else {
            continue;
        };
        let parts = home.disk.list(&root.join(&entry.name)).await?;
        if parts.iter().all(|part| PARTS.contains(&part.name.as_str())) {
            indexes.push(index);
        }
    }
    indexes.sort_unstable();
    Ok(indexes)
}

/// Returns the checkpoint in `directory`, or `None` if it is incomplete, damaged or of another engine. A new one can
/// always be made from the state.
async fn load(home: &StateDirs, directory: &Path) -> io::Result<Option<Checkpoint>> {
    let Some(bytes) = home.disk.read_if_exists(&directory.join(MANIFEST)).await? else {
        return Ok(None);
    };
    let manifest = match Manifest::decode(&bytes) {
        Ok(manifest) if manifest.engine == home.kind => manifest,
        Ok(_) => return Ok(None),
        Err(error) => {
            tracing::warn!(directory = %directory.display(), %error, "a checkpoint is damaged: removing it");
            return Ok(None);
        }
    };
    let files = directory.join(FILES);
    let present: BTreeMap<String, u64> =
        home.disk.list(&files).await?.into_iter().map(|entry| (entry.name, entry.len)).collect();
    if manifest.files.iter().any(|file| present.get(&file.name) != Some(&file.len)) {
        tracing::warn!(directory = %directory.display(), "a checkpoint lacks files: removing it");
        return Ok(None);
    }
    // No other node could install a damaged checkpoint. The large files are links to the state, so a new checkpoint
    // would not repair them.
    for file in manifest.files.iter().filter(|file| !is_immutable_file(&file.name)) {
        if hash_file(&home.disk, &files.join(&file.name), file.len).await? != file.hash {
            tracing::warn!(directory = %directory.display(), file = %file.name, "a checkpoint is damaged: removing it");
            return Ok(None);
        }
    }
    Ok(Some(Checkpoint::new(home.disk.clone(), files, manifest, CheckpointOrigin::Built, SizeCounter::default())))
}

const FILES: &str = "files";
const MANIFEST: &str = "manifest";

/// The entries of a checkpoint's directory, with the temporary names that RocksDB and `Disk::replace` give them.
const PARTS: [&str; 4] = [FILES, "files.tmp", MANIFEST, "manifest.new"];
