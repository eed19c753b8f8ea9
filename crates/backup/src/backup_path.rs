//! A local file or directory of backups, together with its disk. A backup folder may hang, and must then not take the
//! threads of Raft's disk.

use std::io;
use std::path::{Path, PathBuf};

use crate::log_archive::folder::BackupFolder;
use holdfast_base::runtime::disk::{DirEntry, Disk, File, FileOptions};
use holdfast_base::runtime::{Entropy, path_advice};
use holdfast_core::Core;

/// A hidden file with a random text, which tells a shared directory from one on each node's own disk.
const ID_FILE: &str = ".holdfast-directory-id";

pub(super) struct BackupPath {
    disk: Disk,
    path: PathBuf,
}

impl BackupPath {
    pub fn new(core: &Core, path: impl Into<PathBuf>) -> BackupPath {
        let path = path.into();
        BackupPath { disk: core.raft.disk().for_backup_path(core.raft.data_dir(), &path), path }
    }

    pub fn join(&self, name: &str) -> BackupPath {
        BackupPath { disk: self.disk.clone(), path: self.path.join(name) }
    }

    pub fn into_folder(self) -> BackupFolder {
        BackupFolder::Directory(self.disk, self.path)
    }

    pub fn parent(&self) -> &Path {
        self.path.parent().unwrap_or(&self.path)
    }

    pub fn url(&self) -> String {
        format!("file://{}", self.path.display())
    }

    pub async fn open(&self) -> io::Result<File> {
        self.disk.open(&self.path, FileOptions::READ).await
    }

    /// Also creates the missing directories.
    pub async fn create(&self, options: FileOptions) -> io::Result<File> {
        self.disk.create_dir_all(self.parent()).await?;
        self.disk.open(&self.path, options).await
    }

    /// Durably gives this name to another file of the same directory.
    pub async fn replace_with(&self, source: &Path) -> io::Result<()> {
        self.disk.rename(source, &self.path).await?;
        self.disk.sync_dir(self.parent()).await
    }

    pub async fn remove(&self) -> io::Result<()> {
        self.disk.remove(&self.path).await
    }

    pub async fn list(&self) -> io::Result<Vec<DirEntry>> {
        self.disk.list(&self.path).await
    }

    /// Returns the free bytes in the directory of this file.
    pub async fn free_space(&self) -> io::Result<u64> {
        self.disk.free_space(self.parent()).await
    }

    pub async fn directory_id(&self) -> Option<String> {
        String::from_utf8(self.disk.read(&self.path.join(ID_FILE)).await.ok()?.into()).ok()
    }

    /// Returns `None` if the directory has no id, and cannot get one.
    pub async fn ensure_directory_id(&self, entropy: &Entropy) -> Option<String> {
        if let Some(id) = self.directory_id().await {
            return Some(id);
        }
        let id = entropy.uuid();
        self.disk.replace(&self.path.join(ID_FILE), id.clone().into()).await.ok().map(|()| id)
    }

    /// Resolves symbolic links, as far as the paths exist.
    pub async fn is_inside(&self, directory: &Path) -> bool {
        let (own, other) = (self.disk.real_path(&self.path).await, self.disk.real_path(directory).await);
        own.is_ok_and(|own| other.is_ok_and(|other| own.starts_with(other)))
    }

    pub async fn temporary_path_warning(&self, data_dir: &Path) -> Option<String> {
        path_advice::temporary_path_warning(&self.disk, &self.path, data_dir).await
    }
}
