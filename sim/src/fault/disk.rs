//! The fault layer over a node's disk. Each node has its own, and the driver changes the faults while the simulation
//! runs.
//!
//! A failed call has one of two effects, which is drawn: it did nothing, or it did everything and only the result is an
//! error. After EIO on a real disk, a program cannot know either.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use holdfast_base::runtime::delay::{DelayPoint, delay, hold_point};
use holdfast_base::runtime::disk::{DirEntry, DiskSource, File, FileLock, FileOptions, FileSource};
pub use holdfast_base::runtime::mem_disk::{DiskImage, MemDisk};
use holdfast_base::runtime::{Disk, Trace};

use crate::base::rng::SeededRng;
use crate::config::installation::AUDIT;
use crate::fault::gate::IoGate;
use crate::fault::outage::Outage;

/// The point that a task passes before a sync, except in the files of Raft's log, the journal and the audit log.
pub const SYNC_POINT: &str = "sync";

/// A listing takes the time of one sync for this number of entries, and at most [`LISTING_STEPS_MAX`] such times.
const ENTRIES_PER_STEP: usize = 4;
const LISTING_STEPS_MAX: usize = 32;

/// Present faults of a disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ActiveFaults {
    /// Duration of a read or a write.
    pub latency: Range<Duration>,
    /// Duration of a sync, and of the listing of a directory.
    pub sync_latency: Range<Duration>,
    /// Syncs fail with EIO.
    pub fail_sync: bool,
    /// Writes fail with EIO.
    pub fail_write: bool,
    /// Reads fail with EIO.
    pub fail_read: bool,
    /// Calls that need space fail with ENOSPC.
    pub full: bool,
    /// There is less free space than the server requires for writes.
    pub nearly_full: bool,
}

impl Default for ActiveFaults {
    /// A healthy disk: most calls return at once, a sync takes up to two milliseconds.
    fn default() -> ActiveFaults {
        ActiveFaults {
            latency: Duration::ZERO..Duration::from_micros(50),
            sync_latency: Duration::ZERO..Duration::from_millis(2),
            fail_sync: false,
            fail_write: false,
            fail_read: false,
            full: false,
            nearly_full: false,
        }
    }
}

/// Switches for the faults of one node's disk. Clones share them.
#[derive(Clone, Default)]
pub struct DiskFaults {
    faults: Arc<Mutex<ActiveFaults>>,
    stuck: IoGate,
    pub outage: Outage,
}

impl DiskFaults {
    pub fn change(&self, change: impl FnOnce(&mut ActiveFaults)) {
        change(&mut self.faults.lock().unwrap_or_else(PoisonError::into_inner));
    }

    /// Makes all syncs hang, including those that run now.
    pub fn hang_syncs(&self) {
        self.stuck.close();
    }

    /// Heals the disk. Hanging syncs return.
    pub fn heal(&self) {
        self.change(|faults| *faults = ActiveFaults::default());
        self.stuck.open();
    }

    /// Returns the present faults.
    pub fn current(&self) -> ActiveFaults {
        self.faults.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Whether the disk has any fault now.
    pub fn has_fault(&self) -> bool {
        self.current() != ActiveFaults::default() || self.stuck.is_closed()
    }
}

#[derive(Clone)]
pub struct FaultDisk {
    inner: Disk,
    layer: FaultLayer,
    /// Path of another disk's mount point, and the faults of that disk.
    other: Option<(PathBuf, DiskFaults)>,
    /// The journal's folder, and its own random numbers.
    journal: Option<(PathBuf, SeededRng)>,
    /// For each file that this process has opened, whether it has writes without a sync.
    unsynced: Arc<Mutex<BTreeMap<PathBuf, Arc<AtomicBool>>>>,
    locked: Arc<Mutex<BTreeSet<PathBuf>>>,
}

/// Releases the lock of a file when it is dropped.
struct LockGuard(Arc<Mutex<BTreeSet<PathBuf>>>, PathBuf);

impl Drop for LockGuard {
    fn drop(&mut self) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).remove(&self.1);
    }
}

#[derive(Clone)]
struct FaultLayer {
    faults: DiskFaults,
    draw: SeededRng,
    gate: IoGate,
    trace: Trace,
    /// Whether the simulation may delay the calling task.
    has_delays: bool,
    has_sync_points: bool,
    outage: Outage,
    /// The file or folder of the calls.
    path: Arc<Path>,
}

impl FaultDisk {
    /// Adds `faults` to `inner`. `gate` is closed while the process is suspended.
    pub fn new(inner: Disk, faults: DiskFaults, draw: SeededRng, gate: IoGate, trace: Trace) -> FaultDisk {
        FaultDisk {
            inner,
            layer: FaultLayer {
                outage: faults.outage.clone(),
                path: Path::new("").into(),
                faults,
                draw,
                gate,
                trace,
                has_delays: true,
                has_sync_points: true,
            },
            other: None,
            journal: None,
            unsynced: Arc::default(),
            locked: Arc::default(),
        }
    }

    /// Adds another disk below `path` with its own faults.
    #[must_use]
    pub fn with_second_disk(self, path: &str, faults: DiskFaults) -> FaultDisk {
        FaultDisk { other: Some((path.into(), faults)), ..self }
    }

    /// Sets the journal's folder. Its files have the faults of the disk, but take none of the draws and delays that are
    /// meant for the store, and stay out of the trace.
    #[must_use]
    pub fn with_journal(self, path: &str, draw: SeededRng) -> FaultDisk {
        FaultDisk { journal: Some((path.into(), draw)), ..self }
    }

    /// Returns the disk of `path` and its faults.
    fn disk_for(&self, path: &Path) -> (Disk, FaultLayer) {
        let mut layer = FaultLayer { path: path.into(), ..self.layer.clone() };
        if let Some((below, faults)) = &self.other
            && path.starts_with(below)
        {
            layer.faults = faults.clone();
        }
        if let Some((below, draw)) = &self.journal
            && path.starts_with(below)
        {
            (layer.draw, layer.trace, layer.has_delays) = (draw.clone(), Trace::default(), false);
        }
        layer.has_sync_points = !self.is_log(path) && !path.components().any(|part| part.as_os_str() == "log");
        (self.inner.clone(), layer)
    }

    /// Returns whether the path belongs to the audit log or the journal, which may lose their last lines.
    fn is_log(&self, path: &Path) -> bool {
        let folders = self.other.iter().map(|(folder, _)| folder).chain(self.journal.iter().map(|(folder, _)| folder));
        folders.into_iter().any(|folder| path.starts_with(folder))
    }

    /// Moves the mark of unsynced writes to the new name, or drops it. Returns whether it was set.
    fn move_unsynced(&self, from: &Path, to: Option<&Path>) -> bool {
        let mut files = self.unsynced.lock().unwrap_or_else(PoisonError::into_inner);
        let mark = files.remove(from).unwrap_or_default();
        files.extend(to.map(|to| (to.to_path_buf(), Arc::clone(&mark))));
        mark.load(Ordering::Relaxed)
    }

    /// Returns the disk for a runtime.
    pub fn disk(&self) -> Disk {
        Disk::new(self.clone())
    }
}

/// Kind of a call, which decides the faults that apply to it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum IoKind {
    Read,
    Write,
    /// A write that needs no space.
    Free,
    Sync,
}

impl FaultLayer {
    /// Runs `call` with the latency and the faults of this moment.
    async fn run_with_faults<T>(
        &self,
        call: IoKind,
        what: &str,
        run: impl Future<Output = io::Result<T>>,
    ) -> io::Result<T> {
        if call == IoKind::Sync && self.has_sync_points {
            hold_point(SYNC_POINT).await;
        }
        self.wait_for_process().await;
        self.outage.pass_disk_call(&self.path, what, call == IoKind::Write).await?;
        let faults = self.faults.current();
        let latency = if call == IoKind::Sync { &faults.sync_latency } else { &faults.latency };
        self.sleep_for(latency).await;
        if call == IoKind::Sync {
            self.faults.stuck.wait_until_open().await;
        }
        let result = match self.injected_errno(call) {
            None => run.await,
            Some(errno) => {
                if self.draw.one_in(2) {
                    let _ = run.await;
                }
                self.trace.event("disk", format_args!("{what} fails errno={errno}"));
                Err(io::Error::from_raw_os_error(errno))
            }
        };
        self.wait_for_process().await;
        result
    }

    async fn sleep_for(&self, latency: &Range<Duration>) {
        let latency = self.draw.duration(latency);
        // Timers have a resolution of one millisecond: for a shorter latency, either none or one is drawn.
        if latency.as_micros() >= 1000 || self.draw.number_below(1000) < latency.as_micros() as u64 {
            tokio::time::sleep(latency).await;
        }
    }

    /// Lists a directory in steps that take the time of a sync. As in POSIX, an entry that appears or vanishes meanwhile
    /// may be listed or not. A vanished entry may also fail the list, because its size is read after its name.
    async fn list_slowly(&self, disk: &Disk, path: &Path) -> io::Result<Vec<DirEntry>> {
        let list = async || -> io::Result<BTreeMap<String, DirEntry>> {
            Ok(disk.list(path).await?.into_iter().map(|entry| (entry.name.clone(), entry)).collect())
        };
        let before = list().await?;
        let (mut seen, mut after) = (before.clone(), BTreeMap::new());
        for _ in 0..(before.len() / ENTRIES_PER_STEP).clamp(1, LISTING_STEPS_MAX) {
            self.sleep_for(&self.faults.current().sync_latency).await;
            after = list().await?;
            seen.extend(after.clone());
        }
        let mut listed = Vec::new();
        for (name, entry) in seen {
            match after.contains_key(&name) {
                true if before.contains_key(&name) => listed.push(entry),
                false if self.draw.one_in(2) => return Err(io::ErrorKind::NotFound.into()),
                _ => listed.extend(self.draw.one_in(2).then_some(entry)),
            }
        }
        Ok(listed)
    }

    async fn wait_for_process(&self) {
        if self.has_delays {
            delay(DelayPoint::Disk).await;
        }
        self.gate.wait_until_open().await;
    }

    fn injected_errno(&self, call: IoKind) -> Option<i32> {
        let faults = self.faults.current();
        let fails = match call {
            IoKind::Read => faults.fail_read,
            IoKind::Write | IoKind::Free => faults.fail_write,
            IoKind::Sync => faults.fail_sync,
        };
        let full = faults.full && call == IoKind::Write;
        if fails { Some(EIO) } else { full.then_some(ENOSPC) }
    }
}

const EIO: i32 = 5;
const ENOSPC: i32 = 28;

impl DiskSource for FaultDisk {
    fn open(&self, path: PathBuf, open: FileOptions) -> BoxFuture<'static, io::Result<Box<dyn FileSource>>> {
        let (inner, layer) = self.disk_for(&path);
        let unsynced =
            Arc::clone(self.unsynced.lock().unwrap_or_else(PoisonError::into_inner).entry(path.clone()).or_default());
        Box::pin(async move {
            let call = if open.create { IoKind::Write } else { IoKind::Read };
            let file = layer.run_with_faults(call, "open", inner.open(&path, open)).await?;
            let name = path.to_string_lossy().into_owned();
            Ok(Box::new(FaultFile { inner: file, disk: inner, name: name.into(), layer, unsynced })
                as Box<dyn FileSource>)
        })
    }

    fn rename(&self, from: PathBuf, to: PathBuf) -> BoxFuture<'static, io::Result<()>> {
        let (inner, layer) = self.disk_for(&from);
        // After a power cut, the new name could have a file without its data.
        if self.move_unsynced(&from, Some(&to)) && !self.is_log(&from) {
            layer.trace.event("rule", format_args!("durable-file: {} is renamed before its sync", from.display()));
        }
        Box::pin(async move {
            layer.trace.event("disk", format_args!("rename {} {}", from.display(), to.display()));
            layer.run_with_faults(IoKind::Free, "rename", inner.rename(&from, &to)).await
        })
    }

    fn remove(&self, path: PathBuf) -> BoxFuture<'static, io::Result<()>> {
        let (inner, layer) = self.disk_for(&path);
        self.move_unsynced(&path, None);
        Box::pin(async move {
            layer.trace.event("disk", format_args!("remove {}", path.display()));
            layer.run_with_faults(IoKind::Free, "remove", inner.remove(&path)).await
        })
    }

    fn remove_all(&self, path: PathBuf) -> BoxFuture<'static, io::Result<()>> {
        let (inner, layer) = self.disk_for(&path);
        Box::pin(async move { layer.run_with_faults(IoKind::Free, "remove_all", inner.remove_all(&path)).await })
    }

    fn create_dir_all(&self, path: PathBuf) -> BoxFuture<'static, io::Result<()>> {
        let (inner, layer) = self.disk_for(&path);
        Box::pin(
            async move { layer.run_with_faults(IoKind::Write, "create_dir_all", inner.create_dir_all(&path)).await },
        )
    }

    fn list(&self, path: PathBuf) -> BoxFuture<'static, io::Result<Vec<DirEntry>>> {
        let (inner, layer) = self.disk_for(&path);
        Box::pin(async move { layer.run_with_faults(IoKind::Read, "list", layer.list_slowly(&inner, &path)).await })
    }

    fn sync_dir(&self, path: PathBuf) -> BoxFuture<'static, io::Result<()>> {
        let (inner, layer) = self.disk_for(&path);
        Box::pin(async move {
            layer.run_with_faults(IoKind::Sync, "sync_dir", inner.sync_dir(&path)).await?;
            layer.trace.event("disk", format_args!("sync_dir {}", path.display()));
            Ok(())
        })
    }

    fn lock(&self, path: PathBuf) -> BoxFuture<'static, io::Result<FileLock>> {
        let is_free = self.locked.lock().unwrap_or_else(PoisonError::into_inner).insert(path.clone());
        let lock = is_free.then(|| FileLock::new(LockGuard(Arc::clone(&self.locked), path)));
        Box::pin(std::future::ready(lock.ok_or_else(|| io::ErrorKind::WouldBlock.into())))
    }

    fn free_space(&self, path: PathBuf) -> BoxFuture<'static, io::Result<u64>> {
        let (inner, layer) = self.disk_for(&path);
        Box::pin(async move {
            if let Some(missing) = inner.list(&path).await.err().filter(|error| error.kind() == io::ErrorKind::NotFound)
            {
                return Err(missing);
            }
            let free = layer.run_with_faults(IoKind::Read, "free_space", inner.free_space(&path)).await?;
            Ok(match layer.faults.current() {
                ActiveFaults { full: true, .. } => 0,
                _ if layer.outage.is_full(&path) => 0,
                // Between the space that writes need and the space that deletions need.
                ActiveFaults { nearly_full: true, .. } => holdfast_base::limits::DISK_RESERVE * 3 / 4,
                _ => free,
            })
        })
    }
}

struct FaultFile {
    inner: File,
    disk: Disk,
    name: Arc<str>,
    layer: FaultLayer,
    unsynced: Arc<AtomicBool>,
}

impl FileSource for FaultFile {
    fn read_at(&self, offset: u64, len: usize) -> BoxFuture<'static, io::Result<Bytes>> {
        let (inner, layer) = (self.inner.clone(), self.layer.clone());
        Box::pin(async move { layer.run_with_faults(IoKind::Read, "read", inner.read_at(offset, len)).await })
    }

    fn write_at(&self, offset: u64, bytes: Bytes) -> BoxFuture<'static, io::Result<()>> {
        let (inner, layer, name) = (self.inner.clone(), self.layer.clone(), Arc::clone(&self.name));
        self.unsynced.store(true, Ordering::Relaxed);
        // As on a real disk, an append fails if the file was deleted.
        let audit_disk = layer.path.starts_with(AUDIT).then(|| self.disk.clone());
        Box::pin(async move {
            if let Some(disk) = audit_disk {
                disk.open(&layer.path, FileOptions::READ).await?;
            }
            // The digest covers the bytes themselves, including ciphertext and nonces.
            let hash = crc32c::crc32c(&bytes);
            layer.trace.event("disk", format_args!("write {name} {offset}+{} {hash:08x}", bytes.len()));
            let end = offset + bytes.len() as u64;
            // On a full disk, a write into space that the file already has succeeds.
            let call = if inner.size().await? < end { IoKind::Write } else { IoKind::Free };
            layer.run_with_faults(call, "write", inner.write_at(offset, bytes)).await
        })
    }

    fn sync(&self) -> BoxFuture<'static, io::Result<()>> {
        let (inner, layer, name) = (self.inner.clone(), self.layer.clone(), Arc::clone(&self.name));
        let unsynced = Arc::clone(&self.unsynced);
        Box::pin(async move {
            layer.run_with_faults(IoKind::Sync, "sync", inner.sync()).await?;
            unsynced.store(false, Ordering::Relaxed);
            layer.trace.event("disk", format_args!("sync {name}"));
            Ok(())
        })
    }

    fn len(&self) -> BoxFuture<'static, io::Result<u64>> {
        let (inner, layer) = (self.inner.clone(), self.layer.clone());
        Box::pin(async move { layer.run_with_faults(IoKind::Read, "len", inner.size()).await })
    }

    fn is_gone_from(&self, path: PathBuf) -> BoxFuture<'static, io::Result<bool>> {
        let disk = self.disk.clone();
        Box::pin(async move {
            match disk.open(&path, FileOptions::READ).await {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(true),
                found => found.map(|_| false),
            }
        })
    }

    fn set_len(&self, len: u64) -> BoxFuture<'static, io::Result<()>> {
        let (inner, layer) = (self.inner.clone(), self.layer.clone());
        Box::pin(async move { layer.run_with_faults(IoKind::Write, "set_len", inner.set_len(len)).await })
    }

    fn preallocate(&self, len: u64) -> BoxFuture<'static, io::Result<()>> {
        let (inner, layer) = (self.inner.clone(), self.layer.clone());
        Box::pin(async move { layer.run_with_faults(IoKind::Write, "preallocate", inner.preallocate(len)).await })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fault::disk::MemDisk;

    fn faulty_disk(faults: &DiskFaults) -> Disk {
        let draw = SeededRng::new(1, "disk");
        FaultDisk::new(MemDisk::new().disk(), faults.clone(), draw, IoGate::default(), Trace::default()).disk()
    }

    fn run<T>(future: impl Future<Output = T>) -> T {
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap().block_on(future)
    }

    #[test]
    fn faults_come_and_go_at_run_time() {
        run(async {
            let faults = DiskFaults::default();
            let disk = faulty_disk(&faults);
            let file = disk.open(Path::new("/log"), FileOptions::WRITE).await.unwrap();
            faults.change(|faults| faults.fail_sync = true);
            assert_eq!(file.sync().await.unwrap_err().raw_os_error(), Some(EIO));
            faults.change(|faults| faults.full = true);
            assert_eq!(file.write_at(0, Bytes::from_static(b"x")).await.unwrap_err().raw_os_error(), Some(ENOSPC));
            assert_eq!(disk.free_space(Path::new("/")).await.unwrap(), 0);
            faults.heal();
            file.write_at(0, Bytes::from_static(b"x")).await.unwrap();
            file.sync().await.unwrap();
        });
    }

    #[test]
    fn an_open_file_notices_its_deletion() {
        run(async {
            let (disk, path) = (faulty_disk(&DiskFaults::default()), Path::new("/log"));
            let file = disk.open(path, FileOptions::WRITE).await.unwrap();
            assert!(!file.is_gone_from(path.into()).await.unwrap());
            disk.remove(path).await.unwrap();
            assert!(file.is_gone_from(path.into()).await.unwrap());
        });
    }

    #[test]
    fn a_list_may_show_a_renamed_file_in_any_way() {
        run(async {
            let (faults, second) = (DiskFaults::default(), Duration::from_secs(1));
            let (disk, [old, new]) = (faulty_disk(&faults), ["/old", "/new"].map(Path::new));
            faults.change(|faults| faults.sync_latency = 2 * second..3 * second);
            disk.open(old, FileOptions::NEW).await.unwrap();
            let mut results = std::collections::BTreeSet::new();
            for _ in 0..100 {
                let (listed, ()) = tokio::join!(disk.list(Path::new("/")), async {
                    tokio::time::sleep(second).await;
                    disk.rename(old, new).await.unwrap();
                });
                results.insert(
                    listed.map_or("error".into(), |all| all.into_iter().map(|one| one.name).collect::<String>()),
                );
                disk.rename(new, old).await.unwrap();
            }
            assert_eq!(Vec::from_iter(results), ["", "error", "new", "newold", "old"]);
        });
    }

    #[test]
    fn a_stuck_sync_returns_only_after_healing() {
        run(async {
            let faults = DiskFaults::default();
            let file = faulty_disk(&faults).open(Path::new("/log"), FileOptions::WRITE).await.unwrap();
            faults.hang_syncs();
            let hour = Duration::from_secs(3600);
            assert!(tokio::time::timeout(hour, file.sync()).await.is_err());
            let syncing = tokio::spawn(async move { file.sync().await });
            tokio::time::sleep(hour).await;
            faults.heal();
            syncing.await.unwrap().unwrap();
        });
    }
}
