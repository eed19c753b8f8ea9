//! A disk in memory, behind a layer that lets other tasks run within each call, and fails on request.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use openraft::vote::RaftVote;
use openraft::{EntryPayload, RaftLogReader};

use super::super::{Log, OpenError, Options};
use crate::command::Command;
use crate::types::{Entry, LogId, TypeConfig, Vote};
use holdfast_base::runtime::disk::{DirEntry as Name, Disk, DiskSource, FileOptions, FileSource};
use holdfast_base::runtime::mem_disk::MemDisk;
use holdfast_base::runtime::{Entropy, Offload, Runtime};
use holdfast_base::sync::Mutex;

pub(crate) struct TestDisk {
    pub(crate) memory: MemDisk,
    entropy: Entropy,
    faults: Arc<Mutex<Faults>>,
    /// Whether the current process was killed.
    dead: Mutex<Arc<AtomicBool>>,
}

#[derive(Default)]
pub(crate) struct Faults {
    pub(crate) sync: Option<io::ErrorKind>,
    pub(crate) create: Option<io::ErrorKind>,
    pub(crate) free: Option<u64>,
    /// Writes that begin at this offset of any file fail.
    pub(super) bad_offset: Option<u64>,
    /// If set, receives the range of each write to any file.
    writes: Option<Vec<Range<u64>>>,
}

/// Acknowledgement of an append.
pub(super) type AckReceiver = openraft::type_config::alias::OneshotReceiverOf<TypeConfig, io::Result<()>>;

impl TestDisk {
    pub(crate) fn new(seed: u64) -> TestDisk {
        let memory = MemDisk::new();
        let disk = memory.disk();
        // In production the data directory exists before the log is opened.
        disk.create_dir_all(Path::new("/data")).now_or_never().unwrap().unwrap();
        disk.sync_dir(Path::new("/")).now_or_never().unwrap().unwrap();
        TestDisk { memory, entropy: Entropy::seeded_u64(seed), faults: Arc::default(), dead: Mutex::default() }
    }

    pub(crate) fn faults(&self) -> MutexGuard<'_, Faults> {
        self.faults.lock()
    }

    /// Returns the runtime of a new process.
    pub(crate) fn start_process(&self) -> Runtime {
        let dead = Arc::new(AtomicBool::new(false));
        self.dead.lock().store(true, Ordering::Relaxed);
        *self.dead.lock() = Arc::clone(&dead);
        let slow = SlowDisk(FaultLayer {
            inner: Arc::new(self.memory.clone()),
            entropy: self.entropy.clone(),
            faults: Arc::clone(&self.faults),
            dead,
        });
        Runtime {
            disk: Disk::new(slow),
            entropy: Entropy::seeded_u64(1),
            offload: Offload::inline(),
            ..Runtime::real()
        }
    }

    /// Opens the log as a new process.
    pub(super) async fn open(&self) -> Result<Log, OpenError> {
        Log::open(&self.start_process(), Path::new("/data/raft/log"), options()).await
    }

    /// Opens the log as a new process, and returns the ranges that were written before the log was open.
    pub(super) async fn open_and_list_writes(&self) -> (Log, Vec<Range<u64>>) {
        self.faults().writes = Some(Vec::new());
        let log = self.open().await.unwrap();
        (log, self.faults().writes.take().unwrap())
    }

    /// Cuts the power: later writes of the process have no effect.
    pub(super) fn cut_power(&self, seed: u64) {
        self.dead.lock().store(true, Ordering::Relaxed);
        let draws = Entropy::seeded_u64(seed);
        self.memory.power_cut(&mut |n| if seed == 0 { 0 } else { draws.random_below(n) });
    }

    /// Kills the process.
    pub(super) fn kill(&self) {
        self.dead.lock().store(true, Ordering::Relaxed);
        self.memory.crash();
    }

    /// Appends entries without waiting until they are durable.
    pub(super) async fn submit(&self, log: &mut Log, entries: Vec<Entry>) -> AckReceiver {
        let (sender, receiver) = TypeConfig::oneshot();
        log.append(entries, IOFlushed::signal(sender)).await.unwrap();
        receiver
    }

    pub(super) async fn append(&self, log: &mut Log, entries: Vec<Entry>) {
        self.submit(log, entries).await.await.unwrap().unwrap();
    }

    /// Waits until the log has nothing to do.
    pub(super) async fn wait_until_idle(&self, log: &mut Log) {
        let vote = log.read_vote().await.unwrap().unwrap_or(vote(0));
        log.save_vote(&vote).await.unwrap();
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Runs a test on one thread. Its time passes only while all tasks wait, so no timer fires between a write and its sync.
pub(super) fn run<T>(test: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    runtime.block_on(test)
}

/// Returns small limits, so that the tests reach all of them.
pub(super) fn options() -> Options {
    Options {
        segment_bytes: 8192,
        group_bytes: 3000,
        recent_bytes: 2500,
        read_bytes: 2000,
        space_interval: Duration::from_millis(5),
        idle: Duration::from_millis(2),
        ..Options::default()
    }
}

pub(super) fn id(term: u64, index: u64) -> LogId {
    LogId { leader_id: term.into(), index }
}

/// Returns an entry whose payload begins with its index.
pub(super) fn entry(term: u64, index: u64, len: usize) -> Entry {
    let mut bytes = index.to_le_bytes().to_vec();
    bytes.resize(8 + len, term as u8 ^ index as u8);
    Entry::new(id(term, index), EntryPayload::Normal(Command(bytes.into())))
}

/// Returns the index that each payload begins with.
pub(super) fn payloads(entries: &[Entry]) -> Vec<u64> {
    let begin = |entry: &Entry| match &entry.payload {
        EntryPayload::Normal(command) => u64::from_le_bytes(command.0[..8].try_into().unwrap()),
        _ => panic!("not an entry of these tests"),
    };
    entries.iter().map(begin).collect()
}

pub(super) fn vote(term: u64) -> Vote {
    Vote::from_leader_id(openraft::impls::leader_id_std::LeaderId { term, voted_for: 1 }, false)
}

struct FaultLayer<T: ?Sized> {
    inner: Arc<T>,
    entropy: Entropy,
    faults: Arc<Mutex<Faults>>,
    dead: Arc<AtomicBool>,
}

struct SlowDisk(FaultLayer<MemDisk>);
struct SlowFile(FaultLayer<dyn FileSource>);

impl<T: ?Sized + Send + Sync + 'static> FaultLayer<T> {
    fn run_delayed<R: Send + 'static>(
        &self,
        fault: impl FnOnce(&Faults) -> Option<io::ErrorKind> + Send + 'static,
        call: impl FnOnce(&T) -> BoxFuture<'static, io::Result<R>> + Send + 'static,
    ) -> BoxFuture<'static, io::Result<R>> {
        let (inner, entropy, faults, dead) =
            (Arc::clone(&self.inner), self.entropy.clone(), Arc::clone(&self.faults), Arc::clone(&self.dead));
        Box::pin(async move {
            for _ in 0..entropy.random_below(4) {
                tokio::task::yield_now().await;
            }
            let failed = fault(&faults.lock());
            if let Some(kind) = failed {
                return Err(kind.into());
            }
            if dead.load(Ordering::Relaxed) {
                return Err(io::Error::other("the process is dead"));
            }
            let result = call(&inner).await;
            for _ in 0..entropy.random_below(3) {
                tokio::task::yield_now().await;
            }
            result
        })
    }

    fn wrap<U: ?Sized>(&self, inner: Arc<U>) -> FaultLayer<U> {
        let (entropy, faults, dead) = (self.entropy.clone(), Arc::clone(&self.faults), Arc::clone(&self.dead));
        FaultLayer { inner, entropy, faults, dead }
    }
}

fn no_fault(_: &Faults) -> Option<io::ErrorKind> {
    None
}

impl DiskSource for SlowDisk {
    fn open(&self, path: PathBuf, open: FileOptions) -> BoxFuture<'static, io::Result<Box<dyn FileSource>>> {
        let create = open.create;
        let opened =
            self.0.run_delayed(move |faults| faults.create.filter(|_| create), move |disk| disk.open(path, open));
        let layer = self.0.wrap::<MemDisk>(Arc::clone(&self.0.inner));
        Box::pin(async move { Ok(Box::new(SlowFile(layer.wrap(Arc::from(opened.await?)))) as Box<dyn FileSource>) })
    }
    fn rename(&self, from: PathBuf, to: PathBuf) -> BoxFuture<'static, io::Result<()>> {
        self.0.run_delayed(no_fault, move |disk| disk.rename(from, to))
    }
    fn remove(&self, path: PathBuf) -> BoxFuture<'static, io::Result<()>> {
        self.0.run_delayed(no_fault, move |disk| disk.remove(path))
    }
    fn remove_all(&self, path: PathBuf) -> BoxFuture<'static, io::Result<()>> {
        self.0.run_delayed(no_fault, move |disk| disk.remove_all(path))
    }
    fn create_dir_all(&self, path: PathBuf) -> BoxFuture<'static, io::Result<()>> {
        self.0.run_delayed(no_fault, move |disk| disk.create_dir_all(path))
    }
    fn list(&self, path: PathBuf) -> BoxFuture<'static, io::Result<Vec<Name>>> {
        self.0.run_delayed(no_fault, move |disk| disk.list(path))
    }
    fn sync_dir(&self, path: PathBuf) -> BoxFuture<'static, io::Result<()>> {
        self.0.run_delayed(no_fault, move |disk| disk.sync_dir(path))
    }
    fn free_space(&self, path: PathBuf) -> BoxFuture<'static, io::Result<u64>> {
        let free = self.0.faults.lock().free;
        match free {
            Some(free) => Box::pin(std::future::ready(Ok(free))),
            None => self.0.run_delayed(no_fault, move |disk| disk.free_space(path)),
        }
    }
}

impl FileSource for SlowFile {
    fn read_at(&self, offset: u64, len: usize) -> BoxFuture<'static, io::Result<Bytes>> {
        self.0.run_delayed(no_fault, move |file| file.read_at(offset, len))
    }
    fn write_at(&self, offset: u64, bytes: Bytes) -> BoxFuture<'static, io::Result<()>> {
        let faults = Arc::clone(&self.0.faults);
        let fault = move |faults: &Faults| (faults.bad_offset == Some(offset)).then_some(io::ErrorKind::Other);
        self.0.run_delayed(fault, move |file| {
            if let Some(writes) = &mut faults.lock().writes {
                writes.push(offset..offset + bytes.len() as u64);
            }
            file.write_at(offset, bytes)
        })
    }
    fn sync(&self) -> BoxFuture<'static, io::Result<()>> {
        self.0.run_delayed(|faults| faults.sync, |file| file.sync())
    }
    fn len(&self) -> BoxFuture<'static, io::Result<u64>> {
        self.0.run_delayed(no_fault, |file| file.len())
    }
    fn set_len(&self, len: u64) -> BoxFuture<'static, io::Result<()>> {
        self.0.run_delayed(no_fault, move |file| file.set_len(len))
    }
    fn preallocate(&self, len: u64) -> BoxFuture<'static, io::Result<()>> {
        self.0.run_delayed(no_fault, move |file| file.preallocate(len))
    }
}
