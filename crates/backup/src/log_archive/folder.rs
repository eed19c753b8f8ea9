//! A directory, or a folder in a bucket. All paths are relative to it.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};

use super::inventory::{FileName, Inventory, SegmentName, is_timeline};
use crate::backup_path::BackupPath;
use crate::records::Schedule;
use crate::retention::object_store_error;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::limits::DISK_RESERVE;
use holdfast_base::runtime::disk::{DirEntry, Disk, FileOptions};
use holdfast_base::runtime::failpoint::plant;
use holdfast_core::Core;
use holdfast_node::object_store::{Store, StoreError};

/// Maximum number of files in the archive of one cluster. The active node keeps their names in memory.
pub(crate) const FILES_MAX: usize = 2_000_000;

/// Maximum number of pages of one list, so that a list of empty pages ends too.
const PAGES_MAX: usize = 20_000;

/// A pass of deletions ends after this number of refusals. The remaining files are younger, so a retention policy holds
/// them too.
const REFUSALS_MAX: usize = 1000;

#[derive(Clone)]
pub(crate) enum BackupFolder {
    Directory(Disk, PathBuf),
    /// The prefix is empty, or ends with a slash.
    Bucket(Arc<Store>, String),
}

impl BackupFolder {
    /// Returns the folder with a schedule's snapshots. Sends no request yet.
    pub(crate) async fn of_schedule(core: &Core, schedule: &Schedule) -> Result<BackupFolder> {
        let Some(options) = schedule.object_store_options()? else {
            return Ok(BackupPath::new(core, &schedule.path_prefix).into_folder());
        };
        let store = Store::new(&core.runtime, options, core.mounts.environment()).await.map_err(object_store_error)?;
        Ok(BackupFolder::Bucket(Arc::new(store), schedule.folder()))
    }

    /// Returns the folder with this cluster's timelines. A restored copy inherits the schedule, but has another id: so
    /// it neither continues nor deletes the archive of its original.
    pub(crate) async fn of_archive(core: &Core, schedule: &Schedule) -> Result<BackupFolder> {
        let unsealed = core.node.require_unsealed().await?;
        let id = unsealed.secrets.cluster.cluster_id.as_str();
        Ok(BackupFolder::of_schedule(core, schedule).await?.child(&format!("archive/{id}")))
    }

    pub(crate) fn child(&self, path: &str) -> BackupFolder {
        match self {
            _ if path.is_empty() => self.clone(),
            BackupFolder::Directory(disk, root) => BackupFolder::Directory(disk.clone(), root.join(path)),
            BackupFolder::Bucket(store, prefix) => BackupFolder::Bucket(Arc::clone(store), format!("{prefix}{path}/")),
        }
    }

    pub(crate) fn url(&self, path: &str) -> String {
        match self {
            BackupFolder::Directory(_, root) => format!("file://{}", root.join(path).display()),
            BackupFolder::Bucket(store, prefix) => store.url(&format!("{prefix}{path}")),
        }
    }

    /// Lists the files of an archive for a running cluster, which can load only those that its keys have sealed.
    pub(super) async fn list(&self, core: &Core) -> Result<Inventory> {
        let mut inventory = self.list_without_keys().await?;
        // Another node may have stored entries, or used a key, that this one has not applied yet.
        core.state.linearize().await?;
        let unsealed = core.node.require_unsealed().await?;
        plant!("archive-advertises-lost-key", return Ok(inventory));
        inventory.restrict_to_keys(&unsealed.keyring.fingerprints());
        Ok(inventory)
    }

    pub(super) async fn list_without_keys(&self) -> Result<Inventory> {
        let mut inventory = Inventory::default();
        self.visit_files(is_timeline, &mut |path, size, is_cold| inventory.insert_path(path, size, is_cold)).await?;
        Ok(inventory)
    }

    /// Calls `visit` with the path and the size of each file, and whether it is in cold storage. It enters only the
    /// directories whose paths `enters` accepts.
    pub(super) async fn visit_files(
        &self,
        enters: fn(&str) -> bool,
        visit: &mut (dyn FnMut(&str, u64, bool) + Send),
    ) -> Result<()> {
        let too_long = || Error::invalid(format!("{} has more than {FILES_MAX} files: move some aside", self.url("")));
        let mut count = 0;
        let mut add = |path: &str, size: u64, is_cold: bool| {
            visit(path, size, is_cold);
            count += 1;
            if count > FILES_MAX { Err(too_long()) } else { Ok(()) }
        };
        match self {
            BackupFolder::Directory(disk, root) => {
                let mut waiting = std::collections::VecDeque::from([String::new()]);
                while let Some(directory) = waiting.pop_front() {
                    for entry in self.list_directory(disk, root, &directory, "").await? {
                        let path =
                            if directory.is_empty() { entry.name } else { format!("{directory}/{}", entry.name) };
                        add(&path, entry.len, false)?;
                        waiting.extend((entry.is_dir && enters(&path)).then_some(path));
                    }
                }
                Ok(())
            }
            BackupFolder::Bucket(store, prefix) => {
                let mut from: Option<String> = None;
                for _ in 0..PAGES_MAX {
                    let (objects, next) = store.list_page(prefix, from.as_deref()).await.map_err(object_store_error)?;
                    for object in objects {
                        add(
                            object.name.strip_prefix(prefix.as_str()).unwrap_or_default(),
                            object.size,
                            object.is_cold,
                        )?;
                    }
                    if next.is_none() {
                        return Ok(());
                    }
                    from = next;
                }
                Err(too_long())
            }
        }
    }

    /// Returns the segments of a timeline that begin after this index, with their sizes.
    pub(super) async fn list_segments_after(&self, timeline: &str, after: u64) -> Result<Vec<(SegmentName, u64)>> {
        let prefix = SegmentName::name_prefix(after);
        let files: Vec<(String, u64)> = match self {
            BackupFolder::Directory(disk, root) => {
                let entries = self.list_directory(disk, root, timeline, &prefix).await?;
                entries.into_iter().map(|entry| (entry.name, entry.len)).collect()
            }
            BackupFolder::Bucket(store, root) => {
                let folder = format!("{root}{timeline}/");
                let objects = store.list(&format!("{folder}{prefix}")).await.map_err(object_store_error)?;
                objects
                    .into_iter()
                    .filter_map(|(name, size)| Some((name.strip_prefix(&folder)?.into(), size)))
                    .collect()
            }
        };
        let segments = files.into_iter().filter_map(|(name, size)| match FileName::parse(&name)? {
            ("", FileName::Segment(segment)) => Some((segment, size)),
            _ => None,
        });
        Ok(segments.collect())
    }

    /// Returns no entries only if no name begins with `prefix`, or the directory does not exist.
    async fn list_directory(&self, disk: &Disk, root: &Path, path: &str, prefix: &str) -> Result<Vec<DirEntry>> {
        let (directory, is_absent) = (root.join(path), |error: &io::Error| error.kind() == io::ErrorKind::NotFound);
        let error = match disk.list_by_prefix(&directory, prefix).await {
            Ok(entries) => return Ok(entries),
            Err(error) => error,
        };
        // The error of a list may also be about one of its entries.
        if is_absent(&error) && disk.open(&directory, FileOptions::READ).await.is_err_and(|error| is_absent(&error)) {
            return Ok(Vec::new());
        }
        Err(self.disk_error(path, &error))
    }

    /// Returns the content of a file in parts. `size` saves a request if the caller has listed the file.
    pub(crate) async fn get(&self, path: &str, size: Option<u64>) -> Result<BoxStream<'static, Result<Bytes>>> {
        let missing = || Error::invalid(format!("{} is missing", self.url(path)));
        let (store, name) = match self {
            BackupFolder::Directory(disk, root) => {
                let file = self.unless_missing(path, disk.open(&root.join(path), FileOptions::READ).await.map(Some))?;
                let (folder, path) = (self.clone(), path.to_string());
                let parts = file.ok_or_else(missing)?.into_stream();
                return Ok(parts.map_err(move |error| folder.disk_error(&path, &error)).boxed());
            }
            BackupFolder::Bucket(store, prefix) => (Arc::clone(store), format!("{prefix}{path}")),
        };
        let size = match size {
            Some(size) => size,
            None => store.find_object(&name).await.map_err(object_store_error)?.ok_or_else(missing)?.size,
        };
        let parts = stream::try_unfold((store, name, 0), move |(store, name, offset)| async move {
            let part = store.get(&name, offset..size).await.map_err(|error| match error.is_missing() {
                true => Error::invalid(format!("{} is missing or cut off: {error}", store.url(&name))),
                false => object_store_error(error),
            })?;
            let next = offset + part.len() as u64;
            Ok::<_, Error>((next > offset).then_some((part, (store, name, next))))
        });
        Ok(parts.boxed())
    }

    /// Returns why a bucket does not deliver a file, unless the reason is that the file is missing or empty.
    pub(crate) async fn find_read_obstacle(&self, path: &str) -> Option<StoreError> {
        let BackupFolder::Bucket(store, prefix) = self else { return None };
        let name = format!("{prefix}{path}");
        // Without the right to list, S3 answers for a missing object as for a forbidden one.
        let read =
            async { store.get(&name, 0..store.find_object(&name).await?.map_or(0, |one| one.size.min(1))).await };
        read.await.err().filter(|error| !error.is_missing())
    }

    /// Stores a small file, completely or not at all.
    pub(super) async fn put(&self, path: &str, bytes: Bytes) -> Result<()> {
        match self {
            BackupFolder::Directory(disk, root) => {
                put_locally(disk, &root.join(path), bytes).await.map_err(|error| self.disk_error(path, &error))
            }
            BackupFolder::Bucket(store, prefix) => match store.put_bytes(&format!("{prefix}{path}"), bytes).await {
                // An earlier try has stored the segment. Equal names mean equal entries.
                Err(error) if error.is_held() => Ok(()),
                stored => stored.map_err(object_store_error),
            },
        }
    }

    /// Uploads a snapshot, or moves it within the directory. Its timeline must have a segment.
    pub(super) async fn put_snapshot(&self, core: &Core, path: &str, source: &Path, size: u64) -> Result<()> {
        match self {
            BackupFolder::Directory(disk, root) => {
                let target = root.join(path);
                disk.rename(source, &target).await.map_err(|error| self.disk_error(path, &error))?;
                // Each directory up to that of the schedule may have a new entry.
                for directory in target.ancestors().skip(1).take(4) {
                    disk.sync_dir(directory).await.map_err(|error| self.disk_error(path, &error))?;
                }
                Ok(())
            }
            BackupFolder::Bucket(store, prefix) => {
                let file = core.raft.disk().open(source, FileOptions::READ).await?;
                store.put(&format!("{prefix}{path}"), &file, size).await.map_err(object_store_error)
            }
        }
    }

    /// Deletes files in the given order, which must begin with the oldest. It continues after a refusal, but not in an
    /// outage. A file that a retention policy or a hold of the bucket protects is no failure: a later pass deletes it.
    ///
    /// # Errors
    /// The first failure.
    pub(crate) async fn delete_files(&self, paths: impl Iterator<Item = String>) -> Result<()> {
        let (mut result, mut refused, mut held) = (Ok(()), 0, 0);
        for path in paths {
            let deleted = match self {
                BackupFolder::Directory(disk, root) => self.unless_missing(&path, disk.remove(&root.join(&path)).await),
                BackupFolder::Bucket(store, prefix) => match store.delete(&format!("{prefix}{path}")).await {
                    Err(error) if error.is_transient() => return result.and(Err(object_store_error(error))),
                    Err(error) if error.is_held() => {
                        held += 1;
                        Ok(())
                    }
                    deleted => deleted.map_err(object_store_error),
                },
            };
            refused += usize::from(deleted.is_err());
            result = result.and(deleted);
            if refused + held == REFUSALS_MAX {
                break;
            }
        }
        if held > 0 {
            tracing::info!(
                folder = self.url(""),
                "at least {held} expired files are held by the bucket, will retry later"
            );
        }
        result
    }

    pub(super) async fn remove_timeline_if_empty(&self, timeline: &str) {
        let BackupFolder::Directory(disk, root) = self else { return };
        let directory = root.join(timeline);
        plant!("archive-takes-error-for-empty", {
            if disk.list(&directory).await.unwrap_or_default().is_empty() {
                let _ = disk.remove_all(&directory).await;
            }
        });
        // The disk refuses if the directory has a file. After another error, an empty directory does no harm.
        let _ = disk.remove(&directory).await;
    }

    /// Treats a missing file or directory as an empty result.
    fn unless_missing<T: Default>(&self, path: &str, result: io::Result<T>) -> Result<T> {
        match result {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(T::default()),
            result => result.map_err(|error| self.disk_error(path, &error)),
        }
    }

    fn disk_error(&self, path: &str, error: &io::Error) -> Error {
        Error::Unavailable(format!("{}: {error}", self.url(path)))
    }
}

async fn put_locally(disk: &Disk, target: &Path, bytes: Bytes) -> io::Result<()> {
    let directory = target.parent().unwrap_or(target);
    disk.create_dir_all(directory).await?;
    // Leaves enough space for the server's own data, which may be on the same disk.
    if disk.free_space(directory).await.unwrap_or(u64::MAX) < 3 * DISK_RESERVE + bytes.len() as u64 {
        return Err(io::Error::new(io::ErrorKind::StorageFull, "too little free space for a segment"));
    }
    let stored = disk.replace(target, bytes).await;
    if stored.is_err() {
        // The next attempt has another name, so nothing would overwrite the temporary file.
        let _ = disk.remove(&target.with_extension("seg.new")).await;
    }
    stored
}
