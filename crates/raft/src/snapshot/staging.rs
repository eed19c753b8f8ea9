//! Receives a snapshot. Files grow from chunks under `staging/<manifest id>/` until they are complete and verified.
//! After an interruption or a restart the transfer continues with the existing files; the hashes are checked at the
//! end.

use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;

use super::{Checkpoint, CheckpointOrigin, MAX_CHUNK, Manifest, hash_file, missing_file_error};
use crate::state::size::SizeCounter;
use holdfast_base::limits::DISK_RESERVE;
use holdfast_base::runtime::Runtime;
use holdfast_base::runtime::disk::{Disk, File, FileOptions};

/// A snapshot that is being received. Its memory use does not depend on the snapshot's size.
pub struct IncomingSnapshot {
    disk: Disk,
    directory: PathBuf,
    manifest: Manifest,
    /// Bytes received of each file, in the manifest's order.
    had: Vec<u64>,
    /// The last file that was written.
    open: Option<(usize, File)>,
}

/// The reason why a snapshot cannot be received.
#[derive(Debug, thiserror::Error)]
pub enum StagingError {
    #[error("receiving a snapshot in {}: {source}", path.display())]
    Io { path: PathBuf, source: io::Error },
    /// The disk has too little space, or too little would be left for the log.
    #[error("receiving a snapshot in {}: {needed} bytes are needed, {free} are free", path.display())]
    Space {
        path: PathBuf,
        /// Bytes still to receive, plus the log's reserve.
        needed: u64,
        /// Free bytes on the disk.
        free: u64,
    },
    /// A chunk that does not continue its file.
    #[error("a snapshot chunk that does not continue {file:?}: {reason}")]
    Chunk { file: String, reason: String },
    /// A file is not complete.
    #[error("the snapshot's file {file:?} has {had} of {len} bytes")]
    Incomplete {
        file: String,
        /// Bytes received.
        had: u64,
        /// Bytes expected.
        len: u64,
    },
    /// The hash of a file differs; it will be received again.
    #[error("the snapshot's file {file:?} arrived damaged: its hash differs")]
    Damaged { file: String },
}

impl IncomingSnapshot {
    /// Begins to receive a snapshot, or continues with the files that were already received for the same manifest.
    /// Files of any other transfer are removed.
    ///
    /// # Errors
    /// If the disk fails or has too little space.
    pub async fn begin(
        runtime: &Runtime,
        data_dir: &Path,
        manifest: Manifest,
    ) -> Result<IncomingSnapshot, StagingError> {
        let (disk, root) = (runtime.disk.clone(), data_dir.join(STAGING));
        let name = hex::encode(manifest.id());
        let directory = root.join(&name);
        let mut staging =
            IncomingSnapshot { had: vec![0; manifest.files.len()], disk, directory, manifest, open: None };
        staging.resume(&root, &name).await.map_err(|source| StagingError::Io { path: root, source })?;
        staging.check_space().await?;
        Ok(staging)
    }

    async fn check_space(&self) -> Result<(), StagingError> {
        let path = self.directory.clone();
        let needed = self.manifest.total_bytes() - self.had.iter().sum::<u64>() + DISK_RESERVE;
        match self.disk.free_space(&path).await {
            Ok(free) if free < needed => Err(StagingError::Space { path, needed, free }),
            // If free space cannot be read, the snapshot is not refused.
            _ => Ok(()),
        }
    }

    async fn resume(&mut self, root: &Path, name: &str) -> io::Result<()> {
        self.disk.create_dir_all(root).await?;
        self.disk.create_dir_all(&self.directory).await?;
        for entry in self.disk.list(root).await? {
            let path = root.join(&entry.name);
            if entry.is_dir && entry.name != name && crate::node_file::is_hex_name(&entry.name, blake3::OUT_LEN) {
                self.reuse_files(&path).await?;
                self.disk.remove_all(&path).await?;
            }
        }
        for entry in self.disk.list(&self.directory).await? {
            let wanted = self.manifest.files.iter().position(|file| file.name == entry.name);
            match wanted {
                Some(position) if entry.len <= self.manifest.files[position].len => self.had[position] = entry.len,
                _ => remove(&self.disk, &self.directory.join(&entry.name), entry.is_dir).await?,
            }
        }
        Ok(())
    }

    /// Takes files from an earlier transfer if their content cannot have changed. Otherwise, under steady writes, a
    /// slow connection would begin again with each checkpoint and never finish.
    async fn reuse_files(&self, earlier: &Path) -> io::Result<()> {
        for entry in self.disk.list(earlier).await? {
            let is_wanted = self.manifest.files.iter().any(|file| file.name == entry.name && entry.len <= file.len);
            if is_wanted && entry.name.ends_with(".sst") {
                let path = earlier.join(&entry.name);
                self.sync_or_empty(&path).await?;
                self.disk.rename(&path, &self.directory.join(&entry.name)).await?;
            }
        }
        Ok(())
    }

    pub fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// Returns the files that are not complete, each with the offset of the next chunk.
    pub fn incomplete_files(&self) -> Vec<(String, u64)> {
        let files = self.manifest.files.iter().zip(&self.had);
        files.filter(|(file, had)| **had < file.len).map(|(file, had)| (file.name.clone(), *had)).collect()
    }

    /// Writes the next chunk of a file: at the offset that [`IncomingSnapshot::incomplete_files`] returned, at most [`MAX_CHUNK`] bytes.
    /// A chunk that was received before is ignored.
    ///
    /// # Errors
    /// If the chunk does not fit, or the disk fails.
    pub async fn write_chunk(&mut self, file: &str, offset: u64, bytes: Bytes) -> Result<(), StagingError> {
        let refuse = |reason: String| StagingError::Chunk { file: file.to_string(), reason };
        let position = self.manifest.files.iter().position(|entry| entry.name == file);
        let position = position.ok_or_else(|| refuse(missing_file_error(file).to_string()))?;
        let end = offset.saturating_add(bytes.len() as u64);
        if bytes.len() > MAX_CHUNK || end > self.manifest.files[position].len {
            return Err(refuse(format!("{} bytes at {offset} are too many", bytes.len())));
        }
        if end <= self.had[position] {
            return Ok(());
        }
        if offset != self.had[position] {
            return Err(refuse(format!("it is at {offset}, not {}", self.had[position])));
        }
        let path = self.directory.join(file);
        let written = self.append(position, &path, offset, bytes).await;
        written.map_err(|source| StagingError::Io { path, source })?;
        self.had[position] = end;
        Ok(())
    }

    async fn append(&mut self, position: usize, path: &Path, offset: u64, bytes: Bytes) -> io::Result<()> {
        let file = match &self.open {
            Some((open, file)) if *open == position => file.clone(),
            _ => self.disk.open(path, FileOptions::WRITE).await?,
        };
        self.open = Some((position, file.clone()));
        file.write_at(offset, bytes).await
    }

    /// Verifies and syncs the files. After [`StagingError::Damaged`] some files must be received again: begin with the
    /// same manifest.
    ///
    /// # Errors
    /// If a file is incomplete or damaged, or the disk fails. The error names the file.
    pub async fn finish(self) -> Result<Checkpoint, StagingError> {
        for (file, had) in self.manifest.files.iter().zip(&self.had) {
            if *had < file.len {
                return Err(StagingError::Incomplete { file: file.name.clone(), had: *had, len: file.len });
            }
        }
        // Checks all files, so that all damaged ones are received again at once. Some may have been kept from another
        // node's transfer.
        let mut damaged = None;
        for file in &self.manifest.files {
            let path = self.directory.join(&file.name);
            match self.verify(&path, file.len, &file.hash).await {
                Ok(true) => {}
                Ok(false) => damaged = Some(file.name.clone()),
                Err(source) => return Err(StagingError::Io { path, source }),
            }
        }
        if let Some(file) = damaged {
            return Err(StagingError::Damaged { file });
        }
        match self.sync_directories().await {
            Ok(()) => Ok(Checkpoint::new(
                self.disk,
                self.directory,
                self.manifest,
                CheckpointOrigin::Received,
                SizeCounter::default(),
            )),
            Err(source) => Err(StagingError::Io { path: self.directory, source }),
        }
    }

    /// Syncs a file and compares its hash. A damaged file is emptied.
    async fn verify(&self, path: &Path, len: u64, hash: &[u8; 32]) -> io::Result<bool> {
        let file = self.sync_or_empty(path).await?;
        let intact = hash_file(&self.disk, path, len).await? == *hash;
        if !intact {
            file.set_len(0).await?;
        }
        Ok(intact)
    }

    /// Syncs a file, and empties it if that fails. The kernel reports such a failure once: a second sync would succeed,
    /// and the hash would match cached bytes that the disk lacks.
    async fn sync_or_empty(&self, path: &Path) -> io::Result<File> {
        let file = self.disk.open(path, FileOptions::WRITE).await?;
        if let Err(error) = file.sync().await {
            // The first error says more than one of this call.
            let _ = file.set_len(0).await;
            return Err(error);
        }
        Ok(file)
    }

    async fn sync_directories(&self) -> io::Result<()> {
        self.disk.sync_dir(&self.directory).await?;
        for parent in self.directory.ancestors().skip(1).take(2) {
            self.disk.sync_dir(parent).await?;
        }
        Ok(())
    }
}

async fn remove(disk: &Disk, path: &Path, is_dir: bool) -> io::Result<()> {
    if is_dir { disk.remove_all(path).await } else { disk.remove(path).await }
}

/// Directory of transfers in a data directory.
const STAGING: &str = "staging";
