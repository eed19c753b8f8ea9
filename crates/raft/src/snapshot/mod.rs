//! Snapshots, which are checkpoints of the state. The sender reads a checkpoint in chunks ([`Checkpoint`]), and the
//! receiver assembles it ([`IncomingSnapshot`]). `store` keeps the newest checkpoint, and older ones that are still being
//! sent.

mod contents;
mod manifest;
mod staging;
pub(crate) mod store;

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

pub use contents::CheckpointReader;
pub use manifest::{FileEntry, Manifest, ManifestError};
pub use staging::{IncomingSnapshot, StagingError};

use crate::state::size::SizeCounter;
use holdfast_base::runtime::Disk;
use holdfast_base::runtime::disk::FileOptions;

/// Maximum size of a chunk in bytes.
pub const MAX_CHUNK: usize = 1024 * 1024;

/// A complete checkpoint of the state: openraft's snapshot data. Cheap to clone; its files are kept while a clone
/// exists.
#[derive(Clone)]
pub struct Checkpoint(Arc<CheckpointInner>);

struct CheckpointInner {
    disk: Disk,
    directory: PathBuf,
    manifest: Manifest,
    origin: CheckpointOrigin,
    counted: SizeCounter,
}

/// Origin of a checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CheckpointOrigin {
    /// Created from this node's state.
    Built,
    /// Received from another node. Its files may be moved when it is installed.
    Received,
}

/// Removes a directory that is no longer needed. A failure does no harm: the next start tries again.
pub(crate) async fn remove_directory(disk: &Disk, directory: &Path) {
    if let Err(error) = disk.remove_all(directory).await {
        tracing::warn!(path = %directory.display(), %error, "could not remove an old directory; the next start removes it");
    }
}

impl Checkpoint {
    pub(crate) fn new(
        disk: Disk,
        directory: PathBuf,
        manifest: Manifest,
        origin: CheckpointOrigin,
        counted: SizeCounter,
    ) -> Checkpoint {
        Checkpoint(Arc::new(CheckpointInner { disk, directory, manifest, origin, counted }))
    }

    pub fn manifest(&self) -> &Manifest {
        &self.0.manifest
    }

    /// Reads `len` bytes (at most [`MAX_CHUNK`]) of a file at `offset`, or fewer at its end.
    ///
    /// # Errors
    /// If the checkpoint has no such file, if `offset` is beyond its end, or if the disk fails.
    pub async fn read_chunk(&self, file: &str, offset: u64, len: usize) -> io::Result<Bytes> {
        let entry = self.0.manifest.file(file).ok_or_else(|| missing_file_error(file))?;
        let left = entry.len.checked_sub(offset).ok_or_else(|| {
            io::Error::new(io::ErrorKind::InvalidInput, format!("offset {offset} is after the end of {file}"))
        })?;
        let len = len.min(MAX_CHUNK).min(usize::try_from(left).unwrap_or(usize::MAX));
        let opened = self.0.disk.open(&self.0.directory.join(file), FileOptions::READ).await?;
        opened.read_at(offset, len).await
    }

    /// Returns whether the files still have the hashes in the manifest. Called when a receiver reports a damaged
    /// file. If a hash differs, this node's own state is damaged too, since its files are linked, not copied.
    ///
    /// # Errors
    /// Names the file that has changed or cannot be read.
    pub async fn verify(&self) -> io::Result<()> {
        for entry in &self.0.manifest.files {
            let path = self.0.directory.join(&entry.name);
            if hash_file(&self.0.disk, &path, entry.len).await? != entry.hash {
                let text = format!("{} has changed since it was written", path.display());
                return Err(io::Error::new(io::ErrorKind::InvalidData, text));
            }
        }
        Ok(())
    }

    pub(crate) fn directory(&self) -> &Path {
        &self.0.directory
    }

    pub(crate) fn disk(&self) -> &Disk {
        &self.0.disk
    }

    pub fn size_counter(&self) -> &SizeCounter {
        &self.0.counted
    }

    pub(crate) fn origin(&self) -> CheckpointOrigin {
        self.0.origin
    }

    /// Returns whether this is the only handle.
    pub(crate) fn is_last_handle(&self) -> bool {
        Arc::strong_count(&self.0) == 1
    }
}

impl fmt::Debug for Checkpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Checkpoint at {} ({} bytes)", self.0.manifest.meta.index(), self.0.manifest.total_bytes())
    }
}

/// Returns the BLAKE3 hash of a file, read in chunks.
pub(crate) async fn hash_file(disk: &Disk, path: &Path, len: u64) -> io::Result<[u8; 32]> {
    let file = disk.open(path, FileOptions::READ).await?;
    let mut hasher = blake3::Hasher::new();
    let (mut offset, mut chunk) = (0, Bytes::new());
    while offset < len {
        let next = usize::try_from(len - offset).unwrap_or(usize::MAX).min(MAX_CHUNK);
        let hashing = async {
            hasher.update(&chunk);
        };
        // Reads the next chunk while this one is hashed.
        let (read, ()) = tokio::join!(file.read_at(offset, next), hashing);
        chunk = read?;
        offset += next as u64;
    }
    hasher.update(&chunk);
    Ok(*hasher.finalize().as_bytes())
}

fn missing_file_error(file: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, format!("the snapshot has no file {file:?}"))
}
