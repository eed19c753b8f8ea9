//! The parts of a node that outlive its process.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::FutureExt;
use holdfast_core::journal::bundle::Journal;
use tokio::sync::Notify;

use super::clock::{ClockSkew, SimClock};
use super::net::AuditCollector;
use crate::base::rng::SeededRng;
use crate::base::trace::TraceLog;
use crate::cluster::ProcessStatus;
use crate::config::installation::{AUDIT, DATA, JOURNAL};
use crate::fault::dependencies::{Failure, Place};
use crate::fault::disk::{DiskFaults, MemDisk};
use crate::fault::gate::IoGate;
use crate::fault::{DiskFault, damage};
use crate::services::kms::SealConfig;

pub struct Node {
    /// Name of the node and of its machine: `n1`, `n2`, ...
    pub name: String,
    /// Number of the node, from 0.
    pub index: usize,
    pub disk: MemDisk,
    /// Faults of the disk.
    pub faults: DiskFaults,
    /// Faults of the audit log's disk.
    pub audit_faults: DiskFaults,
    /// Collector of the audit socket's entries.
    pub collector: AuditCollector,
    /// The gate, which is closed while the process is suspended.
    pub gate: IoGate,
    /// Error of the wall clock.
    pub skew: ClockSkew,
    pub seals: SharedSealConfig,
    /// Asks the process to shut down.
    pub(super) sigterm: Arc<Notify>,
    real_dir: tempfile::TempDir,
    /// Uptime of the machine at the start of the simulation.
    booted: Duration,
    /// Simulated time of the last power cut.
    power_cut_at: Mutex<Option<Duration>>,
    /// The offset of the clock after each jump that the server does not promise to detect, in nanoseconds.
    small_offsets: Mutex<Vec<i64>>,
    collected_journal: Mutex<Option<Journal>>,
    upgraded: AtomicBool,
    pub(super) has_consul: AtomicBool,
    starts: AtomicU64,
    status: Mutex<ProcessStatus>,
    /// Number of events in the trace when the last process was killed or started. Earlier ones are from other processes.
    earlier_events: AtomicUsize,
}

/// The seals in a node's configuration. Clones share them.
#[derive(Clone, Default)]
pub struct SharedSealConfig(Arc<(Mutex<Option<SealConfig>>, Notify)>);

impl SharedSealConfig {
    /// Returns the lines of the configuration.
    pub fn to_hcl(&self) -> String {
        let stanza = *self.0.0.lock().unwrap_or_else(PoisonError::into_inner);
        stanza.map(SealConfig::to_hcl).unwrap_or_default()
    }

    /// Replaces the seals. The process reads them at its next start or SIGHUP.
    pub fn set(&self, stanza: SealConfig) {
        *self.0.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(stanza);
    }

    /// Sends a SIGHUP to the process.
    pub fn send_sighup(&self) {
        self.0.1.notify_one();
    }

    pub async fn wait_for_sighup(&self) {
        self.0.1.notified().await;
    }
}

impl Node {
    /// Creates node number `index` without starting it. Fails if its directory on the real file system cannot be
    /// created.
    pub fn new(index: usize, draw: &SeededRng) -> std::io::Result<Node> {
        let second = Duration::from_secs(1);
        let skew = ClockSkew::default();
        skew.set_ns(draw.number_below(400_000_000) as i64 - 200_000_000);
        Ok(Node {
            name: format!("n{}", index + 1),
            index,
            disk: MemDisk::new(),
            faults: DiskFaults::default(),
            audit_faults: DiskFaults::default(),
            collector: AuditCollector::default(),
            gate: IoGate::default(),
            skew,
            seals: SharedSealConfig::default(),
            sigterm: Arc::default(),
            real_dir: create_real_dir()?,
            booted: draw.duration(&(60 * second..1_000_000 * second)),
            power_cut_at: Mutex::new(None),
            small_offsets: Mutex::new(vec![0]),
            collected_journal: Mutex::new(None),
            upgraded: AtomicBool::new(false),
            has_consul: AtomicBool::new(false),
            starts: AtomicU64::new(0),
            earlier_events: AtomicUsize::new(0),
            status: Mutex::new(ProcessStatus::Running),
        })
    }

    pub fn inject_disk_fault(&self, fault: &DiskFault) {
        match fault {
            DiskFault::SlowSync(span) => self.faults.change(|faults| faults.sync_latency = span.clone()),
            DiskFault::StuckSync => self.faults.hang_syncs(),
            DiskFault::FailSync => self.faults.change(|faults| faults.fail_sync = true),
            DiskFault::FailWrite => self.faults.change(|faults| faults.fail_write = true),
            DiskFault::FailRead => self.faults.change(|faults| faults.fail_read = true),
            DiskFault::NearlyFull => self.faults.change(|faults| faults.nearly_full = true),
            DiskFault::Full => self.faults.change(|faults| faults.full = true),
        }
    }

    pub(super) async fn break_dependency(&self, place: Place, failure: Failure) -> std::io::Result<()> {
        self.faults.outage.begin(place, failure);
        let (Place::Folder(folder), Failure::Deleted) = (place, failure) else { return Ok(()) };
        for path in self.disk.paths().into_iter().filter(|path| path.starts_with(folder)) {
            // The server has written these entries, so they count for the property `audited`.
            if folder == AUDIT {
                self.collector.add_entries(&self.disk.bytes(&path).unwrap_or_default());
            }
            self.disk.disk().remove(&path).await?;
        }
        Ok(())
    }

    pub(super) fn move_clock(&self, ns: i64) {
        self.skew.move_by_ns(ns);
        if (crate::history::SKEW..Duration::from_secs(60)).contains(&Duration::from_nanos(ns.unsigned_abs())) {
            let mut offsets = self.small_offsets.lock().unwrap_or_else(PoisonError::into_inner);
            let offset = offsets.last().unwrap_or(&0) + ns;
            offsets.push(offset);
        }
    }

    pub fn small_clock_offsets(&self) -> Vec<i64> {
        self.small_offsets.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn last_power_cut(&self) -> Option<Duration> {
        *self.power_cut_at.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn record_power_cut(&self, now: Duration) {
        *self.power_cut_at.lock().unwrap_or_else(PoisonError::into_inner) = Some(now);
    }

    /// Returns the clocks for a new process.
    pub(super) fn clock(&self, time: TraceLog) -> SimClock {
        let clock = SimClock::new(time, self.skew.clone(), self.booted);
        match self.last_power_cut() {
            Some(at) => clock.with_reboot_at(at),
            None => clock,
        }
    }

    /// After a broken dependency, the operator collects the journal before the data directory is moved aside.
    pub(super) fn collect_journal(&self) {
        if self.faults.outage.was_hit() {
            *self.collected_journal.lock().unwrap_or_else(PoisonError::into_inner) = self.journal();
        }
    }

    pub fn take_collected_journal(&self) -> Option<Journal> {
        self.collected_journal.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    /// Returns the journal on the node's disk, if there is one.
    pub fn journal(&self) -> Option<Journal> {
        Journal::decode(&self.export_journal()?).ok()
    }

    fn export_journal(&self) -> Option<Vec<u8>> {
        let disk = self.disk.disk();
        holdfast_core::journal::file::export(&disk, Path::new(DATA)).now_or_never()?.ok()
    }

    /// Heals the audit devices.
    pub fn heal_audit(&self) {
        self.audit_faults.heal();
        self.collector.gate.open();
    }

    /// Installs the present release for the next start.
    pub(super) fn upgrade(&self) {
        self.upgraded.store(true, Ordering::Relaxed);
    }

    /// Whether the present release was installed.
    pub(super) fn is_upgraded(&self) -> bool {
        self.upgraded.load(Ordering::Relaxed)
    }

    /// Returns the state of the process.
    pub fn status(&self) -> ProcessStatus {
        self.status.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Whether the process ended by itself.
    pub(super) fn has_exited(&self) -> bool {
        matches!(*self.status.lock().unwrap_or_else(PoisonError::into_inner), ProcessStatus::Exited(_))
    }

    /// Excludes the events so far from [`Node::has_event`], because a process ends or begins.
    pub(super) fn skip_events(&self, trace: &TraceLog) {
        trace.with_events(|events| self.earlier_events.store(events.len(), Ordering::Relaxed));
    }

    /// Returns whether the present process has traced an event with this prefix.
    pub(super) fn has_event(&self, trace: &TraceLog, prefix: &str) -> bool {
        let earlier = self.earlier_events.load(Ordering::Relaxed);
        trace.with_events(|events| {
            events.iter().skip(earlier).any(|event| event.node == self.name && event.text.starts_with(prefix))
        })
    }

    pub(super) fn set_status(&self, status: ProcessStatus) {
        *self.status.lock().unwrap_or_else(PoisonError::into_inner) = status;
    }

    /// Returns the directory of the present or last process on the real file system, which has RocksDB's files.
    pub fn real_dir(&self) -> PathBuf {
        self.real_dir.path().join(self.start_count().to_string())
    }

    pub fn storage(&self) -> damage::NodeStorage<'_> {
        damage::NodeStorage { name: &self.name, index: self.index, disk: &self.disk, real_dir: self.real_dir() }
    }

    /// Returns the parent directory of all these directories.
    pub(super) fn real_root(&self) -> String {
        self.real_dir.path().display().to_string()
    }

    /// Counts a start of the process. Returns its number, from 1.
    pub(super) fn count_start(&self) -> u64 {
        self.starts.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Calls `give` with the path and the contents of every file on both disks.
    pub fn for_each_file(&self, give: &mut dyn FnMut(&str, &[u8])) {
        for path in self.disk.paths() {
            // The rest of the journal's file is 16 MiB of zeros.
            let bytes = if path.starts_with(JOURNAL) { self.export_journal() } else { self.disk.bytes(&path) };
            give(&path.display().to_string(), &bytes.unwrap_or_default());
        }
        damage::for_each_file(self.real_dir.path(), give);
    }

    /// Removes the node's files from the real file system.
    pub fn remove_real_dir(&self) {
        let _ = std::fs::remove_dir_all(self.real_dir.path());
    }

    /// Returns how often the process was started.
    pub fn start_count(&self) -> u64 {
        self.starts.load(Ordering::Relaxed)
    }
}

/// Creates a directory, in memory if possible, for RocksDB's files, which are not on the simulated disk.
fn create_real_dir() -> std::io::Result<tempfile::TempDir> {
    let shm = std::path::Path::new("/dev/shm");
    let builder = || tempfile::Builder::new().prefix(crate::base::trace::REAL_DIR_PREFIX).to_owned();
    builder().tempdir_in(shm).or_else(|_| builder().tempdir())
}
