//! The file system.

use std::fs;
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock, Weak};

use bytes::Bytes;
use futures_util::future::BoxFuture;

use crate::runtime::disk::{
    AppendError, DirEntry, Disk, DiskSource, FileLock, FileOptions, FileSource, LogFileOptions, StandardStream,
};
use crate::runtime::offload::{Offload, Pool};
use crate::sync::Mutex;

/// Returns the real file system, for code that needs it even in a simulation (RocksDB's directories).
pub fn disk(offload: Offload) -> Disk {
    Disk::new(RealDisk(offload, Pool::Disk))
}

/// The file system, with the pools for its work.
struct RealDisk(Offload, Pool);

impl RealDisk {
    fn run_on_pool<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> BoxFuture<'static, io::Result<T>> {
        let (offload, pool) = (self.0.clone(), self.1);
        Box::pin(async move { offload.run(pool, work).await })
    }
}

impl DiskSource for RealDisk {
    fn has_permissions(&self) -> bool {
        true
    }

    fn for_logs(&self) -> Option<Disk> {
        Some(Disk::new(RealDisk(self.0.clone(), Pool::Audit)))
    }

    fn for_backups(&self) -> Option<Disk> {
        static POOLS: LazyLock<Offload> = LazyLock::new(super::offload::offload);
        Some(Disk::new(RealDisk(POOLS.clone(), Pool::Disk)))
    }

    fn mount_table(&self) -> Option<String> {
        // The kernel answers from memory, so this needs no pool.
        fs::read("/proc/self/mountinfo").ok().map(|table| String::from_utf8_lossy(&table).into_owned())
    }

    fn open(&self, path: PathBuf, open: FileOptions) -> BoxFuture<'static, io::Result<Box<dyn FileSource>>> {
        let offload = self.0.clone();
        self.run_on_pool(move || {
            let file = fs::OpenOptions::new()
                // Also opens files for appending with read access: otherwise a pipe without a reader would block the
                // start.
                .read(true)
                .write(!open.read_only)
                .append(open.append)
                .create(open.create && !open.exclusive)
                .create_new(open.create && open.exclusive)
                .truncate(open.truncate)
                .mode(if open.append { 0o640 } else { 0o600 })
                .open(&path)?;
            let (file, end) = (Arc::new(file), AppendOffset::default());
            Ok(Box::new(RealFile { file, offload, own_pool: None, end }) as Box<dyn FileSource>)
        })
    }

    fn rename(&self, from: PathBuf, to: PathBuf) -> BoxFuture<'static, io::Result<()>> {
        self.run_on_pool(move || fs::rename(from, to))
    }

    fn remove(&self, path: PathBuf) -> BoxFuture<'static, io::Result<()>> {
        self.run_on_pool(move || match fs::remove_file(&path) {
            Err(error) if error.kind() == io::ErrorKind::IsADirectory => fs::remove_dir(path),
            result => result,
        })
    }

    fn remove_all(&self, path: PathBuf) -> BoxFuture<'static, io::Result<()>> {
        self.run_on_pool(move || match fs::remove_dir_all(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result,
        })
    }

    fn create_dir_all(&self, path: PathBuf) -> BoxFuture<'static, io::Result<()>> {
        self.run_on_pool(move || {
            if path.is_dir() {
                return Ok(());
            }
            fs::DirBuilder::new().recursive(true).mode(0o700).create(&path)?;
            fs::set_permissions(&path, fs::Permissions::from_mode(0o700))
        })
    }

    fn list(&self, path: PathBuf) -> BoxFuture<'static, io::Result<Vec<DirEntry>>> {
        self.list_by_prefix(path, String::new())
    }

    fn list_by_prefix(&self, path: PathBuf, prefix: String) -> BoxFuture<'static, io::Result<Vec<DirEntry>>> {
        self.run_on_pool(move || {
            let mut entries = Vec::new();
            for entry in fs::read_dir(path)? {
                let entry = entry?;
                if !entry.file_name().as_encoded_bytes().starts_with(prefix.as_bytes()) {
                    continue;
                }
                let metadata = match entry.metadata() {
                    // The entry was removed or renamed after its name was read. Callers take `NotFound` for a missing
                    // directory.
                    Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                    metadata => metadata?,
                };
                let name = entry.file_name().into_string().map_err(|_| io::Error::other("a file name is not UTF-8"))?;
                entries.push(DirEntry { name, is_dir: metadata.is_dir(), len: metadata.len() });
            }
            entries.sort();
            Ok(entries)
        })
    }

    fn sync_dir(&self, path: PathBuf) -> BoxFuture<'static, io::Result<()>> {
        self.run_on_pool(move || fs::File::open(path)?.sync_all())
    }

    fn lock(&self, path: PathBuf) -> BoxFuture<'static, io::Result<FileLock>> {
        self.run_on_pool(move || {
            let file = fs::OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(&path)?;
            file.try_lock()?;
            Ok(FileLock::new(file))
        })
    }

    fn real_path(&self, path: PathBuf) -> BoxFuture<'static, io::Result<PathBuf>> {
        self.run_on_pool(move || {
            for there in path.ancestors() {
                match fs::canonicalize(there) {
                    Ok(real) => {
                        let missing = path.strip_prefix(there).unwrap_or(Path::new(""));
                        return Ok(if missing.as_os_str().is_empty() { real } else { real.join(missing) });
                    }
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    Err(error) => return Err(error),
                }
            }
            Ok(path)
        })
    }

    fn stream_at(&self, path: PathBuf) -> BoxFuture<'static, Option<StandardStream>> {
        let find = self.run_on_pool(move || {
            let found = fs::metadata(path)?;
            let is_it = |path| fs::metadata(path).is_ok_and(|it| (it.dev(), it.ino()) == (found.dev(), found.ino()));
            let streams = [
                ("/dev/null", StandardStream::Null),
                ("/dev/stdout", StandardStream::Output),
                ("/dev/stderr", StandardStream::Error),
            ];
            Ok(streams.into_iter().find(|(path, _)| !found.is_file() && is_it(*path)).map(|(_, stream)| stream))
        });
        Box::pin(async move { find.await.unwrap_or(None) })
    }

    fn open_log(&self, path: PathBuf, open: LogFileOptions) -> BoxFuture<'static, io::Result<Box<dyn FileSource>>> {
        let offload = self.0.clone();
        let work = move || {
            // With these flags, a pipe without a reader or a terminal cannot block the thread.
            let link = if open.follow_link { 0 } else { nix::libc::O_NOFOLLOW };
            let file = fs::OpenOptions::new()
                .read(true)
                .append(true)
                .create(true)
                .mode(open.mode.unwrap_or(0o600))
                .custom_flags(nix::libc::O_NONBLOCK | link)
                .open(&path);
            let file = match file {
                Err(error) if error.raw_os_error() == Some(nix::libc::ELOOP) => {
                    return Err(io::Error::new(io::ErrorKind::InvalidInput, "the path is a symbolic link"));
                }
                file => file?,
            };
            let metadata = file.metadata()?;
            if !metadata.is_file() {
                return Err(io::Error::new(io::ErrorKind::InvalidInput, "the path is not a regular file"));
            }
            if let Some(mode) = open.mode.filter(|mode| *mode != metadata.permissions().mode() & 0o7777) {
                file.set_permissions(fs::Permissions::from_mode(mode))?;
            }
            Ok((Arc::new(file), shared_append_offset(metadata.dev(), metadata.ino())))
        };
        Box::pin(async move {
            let (file, end) = offload.run(Pool::Audit, work).await?;
            Ok(Box::new(RealFile { file, offload, own_pool: Some(Pool::Audit), end }) as Box<dyn FileSource>)
        })
    }

    fn free_space(&self, path: PathBuf) -> BoxFuture<'static, io::Result<u64>> {
        self.run_on_pool(move || {
            let stat = rustix::fs::statvfs(&path)?;
            // A flush creates several files. A file system without a fixed number of inodes reports none at all.
            let lacks_inodes = stat.f_files > 0 && stat.f_favail < 32;
            Ok(if lacks_inodes { 0 } else { stat.f_bavail.saturating_mul(stat.f_frsize) })
        })
    }
}

struct RealFile {
    file: Arc<fs::File>,
    offload: Offload,
    /// The pool for all work on this file; `None` chooses a pool by the kind of work.
    own_pool: Option<Pool>,
    /// The end of the last line that was appended, if this is a log.
    end: AppendOffset,
}

/// The end of the last line that this process has appended to a log. Several devices may write to one log. Each locks
/// this value while it writes, so that after a failure it removes only its own bytes.
type AppendOffset = Arc<Mutex<u64>>;

/// An open log file, by device and inode, with its [`AppendOffset`]. The end is dropped with the last device that writes to the
/// file.
type OpenLogOffset = ((u64, u64), Weak<Mutex<u64>>);

/// Returns the end that all writers of a file share.
fn shared_append_offset(device: u64, inode: u64) -> AppendOffset {
    static ENDS: Mutex<Vec<OpenLogOffset>> = Mutex::new(Vec::new());
    let mut ends = ENDS.lock();
    ends.retain(|(_, end)| end.strong_count() > 0);
    let known = ends.iter().find(|(file, _)| *file == (device, inode)).and_then(|(_, end)| end.upgrade());
    known.unwrap_or_else(|| {
        let end = AppendOffset::default();
        ends.push(((device, inode), Arc::downgrade(&end)));
        end
    })
}

impl RealFile {
    fn run_on_pool<T: Send + 'static>(
        &self,
        pool: Pool,
        work: impl FnOnce(&fs::File) -> io::Result<T> + Send + 'static,
    ) -> BoxFuture<'static, io::Result<T>> {
        let (offload, file) = (self.offload.clone(), Arc::clone(&self.file));
        let pool = self.own_pool.unwrap_or(pool);
        Box::pin(async move { offload.run(pool, move || work(&file)).await })
    }
}

impl FileSource for RealFile {
    fn read_at(&self, offset: u64, len: usize) -> BoxFuture<'static, io::Result<Bytes>> {
        // The buffer is allocated in the thread that frees it: the allocator does not reuse memory well that another
        // thread frees.
        let mut bytes: Vec<u8> = Vec::with_capacity(len);
        self.run_on_pool(Pool::Disk, move |file| {
            bytes.resize(len, 0);
            file.read_exact_at(&mut bytes, offset)?;
            Ok(bytes.into())
        })
    }

    fn write_at(&self, offset: u64, bytes: Bytes) -> BoxFuture<'static, io::Result<()>> {
        self.run_on_pool(Pool::Sync, move |file| file.write_all_at(&bytes, offset))
    }

    fn append(&self, bytes: Bytes) -> BoxFuture<'_, io::Result<()>> {
        self.run_on_pool(Pool::Disk, move |mut file| file.write_all(&bytes))
    }

    fn sync(&self) -> BoxFuture<'static, io::Result<()>> {
        self.run_on_pool(Pool::Sync, |file| file.sync_data())
    }

    fn write_and_sync(&self, offset: u64, bytes: Bytes) -> BoxFuture<'_, io::Result<()>> {
        self.run_on_pool(Pool::Sync, move |file| {
            file.write_all_at(&bytes, offset)?;
            file.sync_data()
        })
    }

    fn append_whole(&self, bytes: Bytes, cut_to: Option<u64>) -> BoxFuture<'_, Result<(), AppendError>> {
        let (offload, file, end) = (self.offload.clone(), Arc::clone(&self.file), Arc::clone(&self.end));
        Box::pin(async move { offload.run(Pool::Audit, move || append_whole(&file, &end, &bytes, cut_to)).await })
    }

    fn append_and_sync(&self, bytes: Bytes, cut_to: Option<u64>) -> BoxFuture<'_, Result<io::Result<()>, AppendError>> {
        let (offload, file, end) = (self.offload.clone(), Arc::clone(&self.file), Arc::clone(&self.end));
        let work = move || append_whole(&file, &end, &bytes, cut_to).map(|()| file.sync_data());
        Box::pin(async move { offload.run(Pool::Audit, work).await })
    }

    fn len(&self) -> BoxFuture<'static, io::Result<u64>> {
        self.run_on_pool(Pool::Disk, |file| Ok(file.metadata()?.len()))
    }

    fn is_gone_from(&self, path: PathBuf) -> BoxFuture<'static, io::Result<bool>> {
        self.run_on_pool(Pool::Disk, move |file| match fs::metadata(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(true),
            found => Ok(found?.ino() != file.metadata()?.ino()),
        })
    }

    fn read_to_end(&self) -> BoxFuture<'static, io::Result<Bytes>> {
        self.run_on_pool(Pool::Disk, |mut file| {
            let mut bytes = Vec::new();
            file.read_to_end(&mut bytes)?;
            Ok(bytes.into())
        })
    }

    fn set_len(&self, len: u64) -> BoxFuture<'static, io::Result<()>> {
        self.run_on_pool(Pool::Disk, move |file| file.set_len(len))
    }

    fn preallocate(&self, len: u64) -> BoxFuture<'static, io::Result<()>> {
        self.run_on_pool(Pool::Disk, move |file| {
            match rustix::fs::fallocate(file, rustix::fs::FallocateFlags::empty(), 0, len) {
                // Not every file system can reserve space. Setting the length still avoids size changes in later
                // syncs.
                Err(rustix::io::Errno::OPNOTSUPP) => file.set_len(len),
                result => result.map_err(io::Error::from),
            }
        })
    }
}

/// See [`FileSource::append_whole`]. The file is open for appending, so lines of other processes, and a truncation by
/// them, do no harm.
fn append_whole(mut file: &fs::File, end: &Mutex<u64>, bytes: &[u8], cut_to: Option<u64>) -> Result<(), AppendError> {
    let mut last_end = end.lock();
    let metadata = file.metadata()?;
    if metadata.nlink() == 0 {
        return Err(io::Error::new(io::ErrorKind::NotFound, "the file was deleted").into());
    }
    let cut = |end: u64| match file.metadata()?.len() > end {
        true => file.set_len(end),
        false => Ok(()),
    };
    // A shorter file was truncated by another process, so the position starts again.
    let is_ours = |torn: &u64| *torn >= *last_end || metadata.len() < *last_end;
    let cut_to = cut_to.filter(is_ours);
    if let Some(end) = cut_to {
        cut(end).map_err(|error| AppendError { error, cut_to })?;
    }
    let before = cut_to.map_or(metadata.len(), |end| end.min(metadata.len()));
    file.write_all(bytes).map_err(|error| AppendError { error, cut_to: cut(before).is_err().then_some(before) })?;
    *last_end = before + bytes.len() as u64;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::Runtime;
    use crate::runtime::mem_disk::MemDisk;

    #[tokio::test]
    async fn a_directory_is_listed_while_its_files_are_renamed() {
        let (folder, disk) = (tempfile::tempdir().unwrap(), Runtime::real().disk);
        let [kept, one, other] = ["kept", "one", "other"].map(|name| folder.path().join(name));
        [&kept, &one].into_iter().for_each(|path| fs::write(path, "").unwrap());
        let renames = std::thread::spawn(move || {
            for _ in 0..5000 {
                fs::rename(&one, &other).and_then(|()| fs::rename(&other, &one)).unwrap();
            }
        });
        while !renames.is_finished() {
            assert_eq!(disk.list(folder.path()).await.unwrap()[0].name, "kept");
        }
        renames.join().unwrap();
    }

    #[tokio::test]
    async fn only_an_empty_directory_is_removed() {
        let folder = tempfile::tempdir().unwrap();
        let (directory, file) = (folder.path().join("directory"), folder.path().join("directory/file"));
        for disk in [Runtime::real().disk, MemDisk::new().disk()] {
            disk.create_dir_all(&directory).await.unwrap();
            disk.replace(&file, "kept".into()).await.unwrap();
            assert_eq!(disk.remove(&directory).await.unwrap_err().kind(), io::ErrorKind::DirectoryNotEmpty);
            disk.remove(&file).await.unwrap();
            disk.remove(&directory).await.unwrap();
            assert_eq!(disk.list(folder.path()).await.unwrap(), []);
        }
    }
}
