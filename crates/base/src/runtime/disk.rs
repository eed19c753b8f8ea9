//! Files. Every method is async and may take arbitrarily long, so that slow and stuck disks can be simulated.
//!
//! Durability: [`File::sync`] makes a file's bytes durable, not its name; a new, renamed or removed name is durable
//! after [`Disk::sync_dir`] of its directory (and of the parent, for a new directory). Files are created with mode 0600
//! and directories with 0700 whatever the umask.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{Stream, stream};

use super::Entropy;

/// Options for [`Disk::open`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FileOptions {
    /// Create the file if it is missing.
    pub create: bool,
    /// Fail if the file exists (with `create`).
    pub exclusive: bool,
    /// Truncate the file to length zero.
    pub truncate: bool,
    /// Open for reading only.
    pub read_only: bool,
    /// Open the file for [`File::append`] only. It may be a pipe, and other processes may truncate or write it too.
    /// Its group may read it.
    pub append: bool,
}

impl FileOptions {
    /// Opens an existing file for reading only.
    pub const READ: FileOptions =
        FileOptions { create: false, exclusive: false, truncate: false, read_only: true, append: false };
    /// Opens a file for reading and writing, and creates it if it is missing.
    pub const WRITE: FileOptions =
        FileOptions { create: true, exclusive: false, truncate: false, read_only: false, append: false };
    /// Opens a file to append lines, and creates it if it is missing.
    pub const APPEND: FileOptions = FileOptions { append: true, ..FileOptions::WRITE };
    /// Creates a new file for reading and writing. It is an error if the file exists.
    pub const NEW: FileOptions =
        FileOptions { create: true, exclusive: true, truncate: false, read_only: false, append: false };
}

/// Options for [`Disk::open_log`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogFileOptions {
    /// Permissions of the file. `None` keeps those of an existing file, and a new one gets 0600.
    pub mode: Option<u32>,
    /// Whether to follow a symbolic link in the last part of the path.
    pub follow_link: bool,
}

/// An append that failed.
#[derive(Debug)]
pub struct AppendError {
    pub error: io::Error,
    /// The file's length before the append, if some of the new bytes may still be in the file. The next append
    /// truncates the file to this length.
    pub cut_to: Option<u64>,
}

impl From<io::Error> for AppendError {
    fn from(error: io::Error) -> AppendError {
        AppendError { error, cut_to: None }
    }
}

/// An entry of a directory.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DirEntry {
    /// The last part of the path.
    pub name: String,
    pub is_dir: bool,
    /// Size of a file in bytes.
    pub len: u64,
}

/// The operations that a disk must provide. Paths are absolute or relative to the process.
pub trait DiskSource: Send + Sync + 'static {
    fn open(&self, path: PathBuf, open: FileOptions) -> BoxFuture<'static, io::Result<Box<dyn FileSource>>>;
    /// Renames a file or directory. An existing file is replaced.
    fn rename(&self, from: PathBuf, to: PathBuf) -> BoxFuture<'static, io::Result<()>>;
    /// Removes a file, or a directory that is empty.
    fn remove(&self, path: PathBuf) -> BoxFuture<'static, io::Result<()>>;
    /// Removes a directory and everything below it. The directory may be missing.
    fn remove_all(&self, path: PathBuf) -> BoxFuture<'static, io::Result<()>>;
    /// Creates a directory and its missing parents, with mode 0700.
    fn create_dir_all(&self, path: PathBuf) -> BoxFuture<'static, io::Result<()>>;
    /// Returns the entries of a directory, sorted by name. An entry that appears or vanishes meanwhile may be missing.
    fn list(&self, path: PathBuf) -> BoxFuture<'static, io::Result<Vec<DirEntry>>>;
    /// Like [`DiskSource::list`], for the names that begin with `prefix`.
    fn list_by_prefix(&self, path: PathBuf, prefix: String) -> BoxFuture<'static, io::Result<Vec<DirEntry>>> {
        let all = self.list(path);
        Box::pin(async move { Ok(all.await?.into_iter().filter(|entry| entry.name.starts_with(&prefix)).collect()) })
    }
    /// Makes the names in a directory durable.
    fn sync_dir(&self, path: PathBuf) -> BoxFuture<'static, io::Result<()>>;
    /// Locks a file against other processes until the lock is dropped. Creates the file if it is missing. Returns
    /// `WouldBlock` if another process has locked it. A simulation has no other processes, so the default does
    /// nothing.
    fn lock(&self, path: PathBuf) -> BoxFuture<'static, io::Result<FileLock>> {
        let _ = path;
        Box::pin(async { Ok(FileLock::new(())) })
    }
    /// Opens a file to append lines, and creates it if it is missing. Work on it does not wait for work on other files.
    fn open_log(&self, path: PathBuf, open: LogFileOptions) -> BoxFuture<'static, io::Result<Box<dyn FileSource>>> {
        let _ = open;
        self.open(path, FileOptions::WRITE)
    }
    /// Returns the same disk for the files of audit logs. Returns `None` if a blocked file never delays work on other
    /// files.
    fn for_logs(&self) -> Option<Disk> {
        None
    }
    /// Like [`DiskSource::for_logs`], for folders of backups, which may be on a network.
    fn for_backups(&self) -> Option<Disk> {
        None
    }
    /// Returns whether the files are those of the machine, and so have owners and permissions.
    fn has_permissions(&self) -> bool {
        false
    }
    /// Returns the mounts that this process sees, as in proc_pid_mountinfo(5); `None` if this disk has none.
    fn mount_table(&self) -> Option<String> {
        None
    }
    /// Returns the stream of this process that a path leads to; `None` for a regular file.
    fn stream_at(&self, path: PathBuf) -> BoxFuture<'static, Option<StandardStream>> {
        let _ = path;
        Box::pin(std::future::ready(None))
    }
    /// Resolves all links in a path. Missing parts stay as they are.
    fn real_path(&self, path: PathBuf) -> BoxFuture<'static, io::Result<PathBuf>> {
        Box::pin(std::future::ready(Ok(path)))
    }
    /// Returns the number of bytes that this process can still write.
    fn free_space(&self, path: PathBuf) -> BoxFuture<'static, io::Result<u64>>;
}

/// `/dev/stdout`, `/dev/stderr` or `/dev/null`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StandardStream {
    Output,
    Error,
    Null,
}

/// A lock on a file, released when dropped.
pub struct FileLock {
    _guard: Box<dyn Send + Sync>,
}

impl FileLock {
    /// Returns a lock that drops `guard` when it is released.
    pub fn new(guard: impl Send + Sync + 'static) -> FileLock {
        FileLock { _guard: Box::new(guard) }
    }
}

/// The operations that an open file must provide.
#[allow(clippy::len_without_is_empty, reason = "the length must be read from the disk")]
pub trait FileSource: Send + Sync + 'static {
    /// Reads exactly `len` bytes at `offset`. Returns `UnexpectedEof` if the file is shorter.
    fn read_at(&self, offset: u64, len: usize) -> BoxFuture<'static, io::Result<Bytes>>;
    /// Writes all bytes at `offset`.
    fn write_at(&self, offset: u64, bytes: Bytes) -> BoxFuture<'static, io::Result<()>>;
    /// Writes all bytes at the current end of the file.
    fn append(&self, bytes: Bytes) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move { self.write_at(self.len().await?, bytes).await })
    }
    /// Makes the file's bytes and length durable (fdatasync).
    fn sync(&self) -> BoxFuture<'static, io::Result<()>>;
    /// Calls [`FileSource::write_at`] and then [`FileSource::sync`], as one job if that is cheaper.
    fn write_and_sync(&self, offset: u64, bytes: Bytes) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move {
            self.write_at(offset, bytes).await?;
            self.sync().await
        })
    }
    /// Writes all bytes at the end of a file that [`DiskSource::open_log`] opened. If that fails, removes the bytes
    /// as far as the disk allows. `cut_to` comes from the error of the last append, if it failed. Returns `NotFound`
    /// if the file was deleted.
    fn append_whole(&self, bytes: Bytes, cut_to: Option<u64>) -> BoxFuture<'_, Result<(), AppendError>> {
        Box::pin(async move {
            let mut len = self.len().await.map_err(|error| AppendError { error, cut_to })?;
            if let Some(end) = cut_to.filter(|end| *end < len) {
                self.set_len(end).await.map_err(|error| AppendError { error, cut_to })?;
                len = end;
            }
            let Err(error) = self.write_at(len, bytes).await else { return Ok(()) };
            let cut = self.set_len(len).await;
            Err(AppendError { error, cut_to: cut.is_err().then_some(len) })
        })
    }
    /// Calls [`FileSource::append_whole`] and then [`FileSource::sync`], as one job if that is cheaper. The inner result
    /// is that of the sync.
    fn append_and_sync(&self, bytes: Bytes, cut_to: Option<u64>) -> BoxFuture<'_, Result<io::Result<()>, AppendError>> {
        Box::pin(async move {
            self.append_whole(bytes, cut_to).await?;
            Ok(self.sync().await)
        })
    }
    /// Returns the file's length in bytes.
    fn len(&self) -> BoxFuture<'static, io::Result<u64>>;
    /// Returns whether another program has deleted or replaced the file, which was at `path`.
    fn is_gone_from(&self, path: PathBuf) -> BoxFuture<'static, io::Result<bool>> {
        let _ = path;
        Box::pin(async { Ok(false) })
    }
    /// Reads a file whose length is unknown before it is read: a pipe, or a file that the kernel generates. A
    /// simulated disk has no such files.
    fn read_to_end(&self) -> BoxFuture<'static, io::Result<Bytes>> {
        Box::pin(async { Ok(Bytes::new()) })
    }
    /// Truncates the file to `len`, or extends it with zeros.
    fn set_len(&self, len: u64) -> BoxFuture<'static, io::Result<()>>;
    /// Reserves space up to `len` and sets the length, so that later writes need no metadata.
    fn preallocate(&self, len: u64) -> BoxFuture<'static, io::Result<()>>;
}

/// Number of bytes that [`File::into_stream`] reads at once.
const PIECE: usize = 1 << 20;

/// An open file.
#[derive(Clone)]
pub struct File(Arc<dyn FileSource>);

impl File {
    pub fn new(source: Box<dyn FileSource>) -> File {
        File(Arc::from(source))
    }

    /// See [`FileSource::is_gone_from`].
    pub async fn is_gone_from(&self, path: PathBuf) -> io::Result<bool> {
        self.0.is_gone_from(path).await
    }

    /// Reads exactly `len` bytes at `offset`.
    pub async fn read_at(&self, offset: u64, len: usize) -> io::Result<Bytes> {
        self.0.read_at(offset, len).await
    }

    /// Returns the content of the file in parts, as it is when each part is read.
    pub fn into_stream(self) -> impl Stream<Item = io::Result<Bytes>> + Send + Unpin + 'static {
        Box::pin(stream::try_unfold((self, 0), |(file, offset)| async move {
            let left = usize::try_from(file.size().await?.saturating_sub(offset)).unwrap_or(usize::MAX);
            if left == 0 {
                return Ok(None);
            }
            let piece = file.read_at(offset, left.min(PIECE)).await?;
            let next = offset + piece.len() as u64;
            Ok(Some((piece, (file, next))))
        }))
    }

    /// Writes all bytes at `offset`.
    pub async fn write_at(&self, offset: u64, bytes: Bytes) -> io::Result<()> {
        self.0.write_at(offset, bytes).await
    }

    /// Reads a file whose length is unknown before it is read: a pipe, or a file that the kernel generates.
    pub async fn read_to_end(&self) -> io::Result<Bytes> {
        self.0.read_to_end().await
    }

    /// Writes all bytes at the end of a file that was opened for that ([`FileOptions::append`]).
    pub async fn append(&self, bytes: Bytes) -> io::Result<()> {
        self.0.append(bytes).await
    }

    /// Makes the file's bytes and length durable (fdatasync). After an error the file's state is unknown: never retry.
    pub async fn sync(&self) -> io::Result<()> {
        self.0.sync().await
    }

    /// Writes all bytes at `offset` and makes the file durable. After an error the file's state is unknown: never
    /// retry.
    pub async fn write_and_sync(&self, offset: u64, bytes: Bytes) -> io::Result<()> {
        self.0.write_and_sync(offset, bytes).await
    }

    /// Writes all bytes at the end of a file that [`Disk::open_log`] opened. If that fails, the bytes are removed. If
    /// they cannot be removed, the error contains the position at which they begin: pass that to the next append.
    pub async fn append_whole(&self, bytes: Bytes, cut_to: Option<u64>) -> Result<(), AppendError> {
        self.0.append_whole(bytes, cut_to).await
    }

    /// Like [`File::append_whole`], and then makes the file durable. The inner result is that of the sync.
    pub async fn append_and_sync(&self, bytes: Bytes, cut_to: Option<u64>) -> Result<io::Result<()>, AppendError> {
        self.0.append_and_sync(bytes, cut_to).await
    }

    /// Returns the file's length in bytes.
    pub async fn size(&self) -> io::Result<u64> {
        self.0.len().await
    }

    /// Truncates the file to `len`, or extends it with zeros.
    pub async fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len).await
    }

    /// Reserves space up to `len` and sets the length.
    pub async fn preallocate(&self, len: u64) -> io::Result<()> {
        self.0.preallocate(len).await
    }
}

/// A handle to the node's disk.
#[derive(Clone)]
pub struct Disk(pub(super) Arc<dyn DiskSource>);

impl Disk {
    pub fn new(source: impl DiskSource) -> Disk {
        Disk(Arc::new(source))
    }

    pub fn has_permissions(&self) -> bool {
        self.0.has_permissions()
    }

    pub(super) fn mount_table(&self) -> Option<String> {
        self.0.mount_table()
    }

    pub async fn open(&self, path: &Path, open: FileOptions) -> io::Result<File> {
        Ok(File::new(self.0.open(path.to_path_buf(), open).await?))
    }

    /// Opens a file to append lines, and creates it if it is missing. Work on it does not wait for work on other files.
    ///
    /// # Errors
    /// `InvalidInput` if the path is not a file.
    pub async fn open_log(&self, path: &Path, open: LogFileOptions) -> io::Result<File> {
        Ok(File::new(self.0.open_log(path.to_path_buf(), open).await?))
    }

    /// Returns the same disk for the files of audit logs: there, a blocked file does not delay work on other files.
    #[must_use]
    pub fn for_audit_logs(&self) -> Disk {
        self.0.for_logs().unwrap_or_else(|| self.clone())
    }

    /// See [`DiskSource::stream_at`].
    pub async fn stream_at(&self, path: &Path) -> Option<StandardStream> {
        self.0.stream_at(path.to_path_buf()).await
    }

    /// Reads a whole file.
    pub async fn read(&self, path: &Path) -> io::Result<Bytes> {
        let file = self.open(path, FileOptions::READ).await?;
        match file.size().await? {
            0 => file.read_to_end().await,
            len => file.read_at(0, usize::try_from(len).map_err(io::Error::other)?).await,
        }
    }

    /// Reads a whole file. Returns `None` if it is missing.
    pub async fn read_if_exists(&self, path: &Path) -> io::Result<Option<Bytes>> {
        match self.read(path).await {
            Ok(bytes) => Ok(Some(bytes)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Replaces a file atomically and durably: writes a temporary file, syncs it, renames it, and syncs the
    /// directory. After a crash the file contains either the old bytes or the new ones.
    pub async fn replace(&self, path: &Path, bytes: Bytes) -> io::Result<()> {
        self.replace_via_temp(path, ".new", bytes).await
    }

    /// Like [`Disk::replace`], for a file that other processes may replace at the same time.
    pub async fn replace_shared(&self, path: &Path, bytes: Bytes, entropy: &Entropy) -> io::Result<()> {
        self.replace_via_temp(path, &format!(".{}", entropy.uuid()), bytes).await
    }

    async fn replace_via_temp(&self, path: &Path, suffix: &str, bytes: Bytes) -> io::Result<()> {
        let directory = match path.parent().ok_or_else(|| io::Error::other("a file without a directory"))? {
            here if here.as_os_str().is_empty() => Path::new("."),
            directory => directory,
        };
        let mut temporary = path.as_os_str().to_os_string();
        temporary.push(suffix);
        let temporary = PathBuf::from(temporary);
        let file =
            self.open(&temporary, FileOptions { create: true, truncate: true, ..FileOptions::default() }).await?;
        file.write_at(0, bytes).await?;
        file.sync().await?;
        self.rename(&temporary, path).await?;
        self.sync_dir(directory).await
    }

    /// Renames a file or directory. An existing file is replaced.
    pub async fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.0.rename(from.to_path_buf(), to.to_path_buf()).await
    }

    /// Locks a file against other processes until the lock is dropped. Creates the file if it is missing.
    ///
    /// # Errors
    /// `WouldBlock` if another process has locked it.
    pub async fn lock(&self, path: &Path) -> io::Result<FileLock> {
        self.0.lock(path.to_path_buf()).await
    }

    /// Removes a file, or a directory that is empty.
    pub async fn remove(&self, path: &Path) -> io::Result<()> {
        self.0.remove(path.to_path_buf()).await
    }

    /// Removes a directory and everything below it. The directory may be missing.
    pub async fn remove_all(&self, path: &Path) -> io::Result<()> {
        self.0.remove_all(path.to_path_buf()).await
    }

    /// Creates a directory and its missing parents, with mode 0700. The caller must sync the parent.
    pub async fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.0.create_dir_all(path.to_path_buf()).await
    }

    /// Returns the entries of a directory, sorted by name. An entry that appears or vanishes meanwhile may be missing, so
    /// a renamed file may have neither name. An empty result therefore never justifies [`Disk::remove_all`].
    pub async fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.0.list(path.to_path_buf()).await
    }

    /// Like [`Disk::list`], for the names that begin with `prefix`. It saves a system call for each other entry.
    pub async fn list_by_prefix(&self, path: &Path, prefix: &str) -> io::Result<Vec<DirEntry>> {
        self.0.list_by_prefix(path.to_path_buf(), prefix.into()).await
    }

    /// Makes the names in a directory durable.
    pub async fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.0.sync_dir(path.to_path_buf()).await
    }

    /// Resolves all links in a path. Missing parts stay as they are.
    pub async fn real_path(&self, path: &Path) -> io::Result<PathBuf> {
        self.0.real_path(path.to_path_buf()).await
    }

    /// Returns the number of bytes that this process can still write to the file system of `path`.
    pub async fn free_space(&self, path: &Path) -> io::Result<u64> {
        self.0.free_space(path.to_path_buf()).await
    }

    /// Returns the disk for `path`. Outside the data directory, a folder that hangs then takes no thread from Raft.
    pub fn for_backup_path(&self, data_dir: &Path, path: &Path) -> Disk {
        self.0.for_backups().filter(|_| !path.starts_with(data_dir)).unwrap_or_else(|| self.clone())
    }
}

impl std::fmt::Debug for Disk {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Disk")
    }
}
