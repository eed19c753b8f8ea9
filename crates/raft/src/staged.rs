//! The files in which a node stages a whole state, before a command makes it the state of the cluster.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

use holdfast_base::limits::DISK_RESERVE;
use holdfast_base::runtime::TaskLock;
use holdfast_base::runtime::disk::{Disk, File, FileOptions};

use crate::node_file::is_hex_name;

const DIRECTORY: &str = "restore";

/// Suffix of files that are being written.
const UNFINISHED: &str = ".new";

/// Number of bytes in one read or write.
pub(crate) const PIECE: usize = 1 << 20;

/// A file of keys and values in the directory of restores. [`holdfast_base::archive::pairs`] writes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StagedFile {
    /// BLAKE3 hash of the content; also the file's name.
    pub hash: [u8; 32],
    /// Length in bytes.
    pub len: u64,
}

/// Fetches a file; a restore waits for it. The returned file stays readable even if its name is removed meanwhile.
pub type FileFetcher = Arc<dyn Fn(StagedFile) -> BoxFuture<'static, io::Result<File>> + Send + Sync>;

impl StagedFile {
    /// Returns the path of the file in a data directory.
    pub fn path(&self, data_dir: &Path) -> PathBuf {
        data_dir.join(DIRECTORY).join(self.name())
    }

    pub(crate) fn name(&self) -> String {
        hex::encode(self.hash)
    }
}

/// The files that a log entry may refer to, which [`PinnedFiles::discard`] leaves. Uploads and copies of the same state share
/// one file, because its name is its hash. Cheap to clone.
#[derive(Clone)]
pub(crate) struct PinnedFiles {
    /// Number of pins by the name of the file.
    pub(crate) counts: Arc<TaskLock<BTreeMap<String, usize>>>,
    /// False if the files of earlier processes could not be listed.
    is_complete: bool,
}

impl PinnedFiles {
    /// Pins the finished files of earlier processes, and removes their unfinished ones.
    pub(crate) async fn open(disk: &Disk, data_dir: &Path) -> PinnedFiles {
        let directory = data_dir.join(DIRECTORY);
        let listed = disk.list(&directory).await;
        let is_complete = listed.as_ref().err().is_none_or(|error| error.kind() == io::ErrorKind::NotFound);
        let mut counts = BTreeMap::new();
        for entry in listed.unwrap_or_default() {
            if is_unfinished_name(&entry.name) {
                // The next start tries again.
                let _ = disk.remove(&directory.join(&entry.name)).await;
            } else {
                counts.insert(entry.name, 1);
            }
        }
        PinnedFiles { counts: Arc::new(TaskLock::new(counts)), is_complete }
    }

    pub(crate) async fn pin(&self, file: &StagedFile) {
        *self.counts.lock().await.entry(file.name()).or_default() += 1;
    }

    /// Removes a file unless it is pinned.
    pub(crate) async fn discard(&self, disk: &Disk, data_dir: &Path, file: &StagedFile) {
        // A restore that pins the file meanwhile waits for this lock, and then finds that the file is missing.
        let counts = self.counts.lock().await;
        if self.is_complete && !counts.contains_key(&file.name()) {
            // If this fails, the next start pins the file, and it is removed when the log of that start is purged.
            let _ = disk.remove(&file.path(data_dir)).await;
        }
    }

    /// Takes back the pin of a command that will never be carried out.
    pub(crate) async fn unpin(&self, file: &StagedFile) {
        let mut counts = self.counts.lock().await;
        counts.entry(file.name()).and_modify(|count| *count -= 1);
        counts.retain(|_, count| *count > 0);
    }
}

/// A file that is being written.
pub struct IncomingFile {
    disk: Disk,
    data_dir: PathBuf,
    path: PathBuf,
    file: File,
    hasher: blake3::Hasher,
    offset: u64,
    buffer: BytesMut,
}

impl IncomingFile {
    /// Creates a file. `name` distinguishes it from other files that are being written.
    ///
    /// # Errors
    /// If the disk fails, or has too little space.
    pub async fn begin(disk: &Disk, data_dir: &Path, name: u64, len: u64) -> io::Result<IncomingFile> {
        let directory = data_dir.join(DIRECTORY);
        disk.create_dir_all(&directory).await?;
        disk.sync_dir(data_dir).await?;
        let free = disk.free_space(&directory).await.unwrap_or(u64::MAX);
        // Space for the file, for the state made from it, and for the previous checkpoint, which may still be sent to
        // a member.
        let needed = len.saturating_mul(2).saturating_add(DISK_RESERVE);
        if free < needed {
            let text = format!("restoring needs {needed} bytes in {}, {free} are free", directory.display());
            return Err(io::Error::new(io::ErrorKind::StorageFull, text));
        }
        let path = directory.join(format!("{name:016x}{UNFINISHED}"));
        let file = disk.open(&path, FileOptions { truncate: true, ..FileOptions::WRITE }).await?;
        let (disk, data_dir) = (disk.clone(), data_dir.to_path_buf());
        Ok(IncomingFile {
            disk,
            data_dir,
            path,
            file,
            hasher: blake3::Hasher::new(),
            offset: 0,
            buffer: BytesMut::new(),
        })
    }

    pub async fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.buffer.extend_from_slice(bytes);
        while self.buffer.len() >= PIECE {
            let piece = self.buffer.split_to(PIECE).freeze();
            self.write_piece(piece).await?;
        }
        Ok(())
    }

    async fn write_piece(&mut self, piece: Bytes) -> io::Result<()> {
        self.hasher.update(&piece);
        let written = piece.len() as u64;
        self.file.write_at(self.offset, piece).await?;
        self.offset += written;
        Ok(())
    }

    /// Syncs the file and renames it to its hash.
    pub async fn finish(mut self) -> io::Result<StagedFile> {
        let rest = self.buffer.split().freeze();
        if !rest.is_empty() {
            self.write_piece(rest).await?;
        }
        self.file.sync().await?;
        let staged = StagedFile { hash: *self.hasher.finalize().as_bytes(), len: self.offset };
        self.disk.rename(&self.path, &staged.path(&self.data_dir)).await?;
        self.disk.sync_dir(&self.data_dir.join(DIRECTORY)).await?;
        Ok(staged)
    }

    pub async fn discard(self) {
        // The next start removes the file if this fails.
        let _ = self.disk.remove(&self.path).await;
    }
}

fn is_unfinished_name(name: &str) -> bool {
    name.strip_suffix(UNFINISHED).is_some_and(|stem| is_hex_name(stem, size_of::<u64>()))
}

/// Removes all staged files, which is allowed once no log entry can refer to them.
pub(crate) async fn remove_staged_files(disk: &Disk, data_dir: &Path) {
    let directory = data_dir.join(DIRECTORY);
    for entry in disk.list(&directory).await.unwrap_or_default() {
        if is_hex_name(&entry.name, blake3::OUT_LEN) || is_unfinished_name(&entry.name) {
            // The next start tries again.
            let _ = disk.remove(&directory.join(&entry.name)).await;
        }
    }
}

pub(crate) async fn has_file(disk: &Disk, data_dir: &Path, file: &StagedFile) -> bool {
    disk.open(&file.path(data_dir), FileOptions::READ).await.is_ok()
}
