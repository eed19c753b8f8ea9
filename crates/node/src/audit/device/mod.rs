//! An audit device: a queue, and a task that writes the queued entries in batches.

mod chain_state;
mod file;
mod socket;
mod syslog;

use std::collections::VecDeque;
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{Notify, oneshot};

use super::broker::{DeviceHealth, DeviceSpec, DeviceTestPermit};
use super::definition::Definition;
use super::options::{Format, Options, Target};
use super::redact::Redactor;
use super::shorten::shorten;
use super::{chain, entry, jsonx};
use chain_state::{ChainState, SignerSlot};
use file::LogFile;
use holdfast_base::limits;
use holdfast_base::runtime::shares::{Share, ShareTable, TenantId};
use holdfast_base::runtime::{Offload, Pool, Runtime, UnixTime};
use holdfast_base::sync::Mutex;
use holdfast_base::telemetry::dependencies::Part;
use holdfast_base::telemetry::{Metric, Metrics};
use socket::{Address, Socket};
use syslog::SyslogFormat;

/// A running device. When dropped, it writes its queue if possible, and stops.
pub(super) struct Device {
    /// Unique number, because a new device may use the path of an old one.
    pub number: u64,
    pub definition: Definition,
    pub options: Options,
    pub redactor: Redactor,
    pub salt: [u8; 32],
    offload: Offload,
    signer: SignerSlot,
    shared: Arc<DeviceState>,
    /// Shared by all devices that use the same task.
    close_guard: Arc<CloseGuard>,
}

/// Stops a device's task after the last reference to the device is dropped.
struct CloseGuard(Arc<DeviceState>);

/// Reports to the waiting request that a device has written its entry. If all clones are dropped without a vote, no
/// device will write it, and the request gets the reasons.
#[derive(Clone)]
pub(super) struct WriteAck(Arc<AckState>);

#[derive(Default)]
struct AckState(Mutex<PendingAck>);

/// The request that still waits, and the reasons so far.
type PendingAck = (Option<oneshot::Sender<Result<(), RefusalReasons>>>, RefusalReasons);

/// Paths of devices that work but cannot write this one entry, each with the reason.
pub(super) type RefusalReasons = Vec<(String, Refusal)>;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Refusal {
    #[error("too many entries wait to be written")]
    QueueFull,
    #[error("too many entries of the same tenant wait to be written")]
    ShareFull,
    #[error("{address}: an entry of {bytes} bytes is too long")]
    TooLong { address: String, bytes: usize },
}

impl WriteAck {
    pub(super) fn new() -> (WriteAck, oneshot::Receiver<Result<(), RefusalReasons>>) {
        let (sender, accepted) = oneshot::channel();
        (WriteAck(Arc::new(AckState(Mutex::new((Some(sender), RefusalReasons::new()))))), accepted)
    }

    fn accept(&self) {
        if let Some(waiting) = self.0.lock().0.take() {
            let _ = waiting.send(Ok(()));
        }
    }

    fn refuse(&self, device: &str, reason: Refusal) {
        self.0.lock().1.push((device.to_string(), reason));
    }
}

impl AckState {
    fn lock(&self) -> MutexGuard<'_, PendingAck> {
        self.0.lock()
    }
}

impl Drop for AckState {
    fn drop(&mut self) {
        let (waiting, reasons) = std::mem::take(&mut *self.lock());
        if let Some(waiting) = waiting {
            let _ = waiting.send(Err(reasons));
        }
    }
}

struct QueuedLine {
    text: Bytes,
    /// `None` if no request waits for this line.
    ack: Option<WriteAck>,
    /// The tenant's part of the queue, until the line leaves the queue.
    share: Option<Share>,
}

#[derive(Default)]
struct Queue {
    lines: VecDeque<QueuedLine>,
    bytes: usize,
    /// The part of `bytes` that belongs to no tenant.
    root_bytes: usize,
    /// Entries lost since the last written entry, because the queue was full.
    missed: u64,
    /// All entries that this device has lost.
    missed_total: u64,
    /// Why the device does not accept entries now.
    failure: Option<String>,
    /// Whether the failure is a timeout right after a write that had ended too late.
    is_late_again: bool,
    reopen: bool,
    /// Whether to retry soon, because no other device accepts entries and requests are refused.
    needed: bool,
    /// Free bytes of the device's disk.
    free: Option<u64>,
    /// Whether entries from the queue are being written.
    writing: bool,
    /// Whether the device is stopping: no entry will follow.
    closed: bool,
}

struct DeviceState {
    queue: Mutex<Queue>,
    /// Wakes the device's task.
    wakeup: Notify,
    /// Bytes of each tenant in the queue.
    shares: ShareTable,
    path: String,
    metrics: Metrics,
}

impl Device {
    /// Starts a device. Its task opens the target, and opens it again after each failure.
    pub(super) fn start(
        number: u64,
        wanted: DeviceSpec,
        runtime: &Runtime,
        metrics: &Metrics,
        trial: Option<DeviceTestPermit>,
    ) -> Device {
        let DeviceSpec { definition, options, salt, signs } = wanted;
        let redactor = Redactor::new(&salt, &options);
        let signer = SignerSlot::default();
        signer.set(Some(&salt).filter(|_| signs));
        let path = definition.path.clone();
        let shared = Arc::new(DeviceState {
            queue: Mutex::default(),
            wakeup: Notify::new(),
            shares: ShareTable::default(),
            path,
            metrics: metrics.clone(),
        });
        let sink = Sink::new(&options, &signer, runtime);
        let at = sink.address();
        let at = if at.is_empty() { at } else { at + ": " };
        let writer = Writer {
            shared: Arc::clone(&shared),
            sink,
            timeout_message: format!("{at}no answer within {:?}", options.write_timeout),
            runtime: runtime.clone(),
            deadline: options.write_timeout,
            options: options.clone(),
            progress: Arc::default(),
            stalls: 0,
            stalled: None,
            late_writes: (0, Duration::ZERO),
            _test_permit: trial,
        };
        tokio::spawn(writer.run());
        let close_guard = Arc::new(CloseGuard(Arc::clone(&shared)));
        let offload = runtime.offload.clone();
        Device { number, definition, options, redactor, salt, offload, signer, shared, close_guard }
    }

    /// Returns whether this device has the wanted definition and options.
    pub(super) fn matches_spec(&self, wanted: &DeviceSpec) -> bool {
        self.definition == wanted.definition && self.options == wanted.options
    }

    /// Returns the same device with another salt. Both share one task, because two tasks must not write
    /// to the same target.
    pub(super) fn with_salt(&self, number: u64, wanted: DeviceSpec) -> Device {
        let DeviceSpec { definition, options, salt, signs } = wanted;
        let redactor = Redactor::new(&salt, &options);
        let signer = self.signer.clone();
        signer.set(Some(&salt).filter(|_| signs));
        let (shared, close_guard) = (Arc::clone(&self.shared), Arc::clone(&self.close_guard));
        let offload = self.offload.clone();
        Device { number, definition, options, redactor, salt, offload, signer, shared, close_guard }
    }

    /// Queues an entry for the device. Never waits.
    pub(super) fn enqueue(&self, entry: Vec<u8>, tenant: Option<TenantId>, vote: Option<&WriteAck>) {
        let text = self.format_within_limit(entry);
        let mut queue = self.shared.lock();
        let share = match self.shared.find_room(&queue, tenant, text.len()) {
            Ok(share) => share,
            Err(reason) => {
                if let Some(vote) = vote {
                    vote.refuse(&self.definition.path, reason);
                }
                return self.shared.count_lost_entry(&mut queue);
            }
        };
        // A device in trouble gets the entry too, but no request waits for it.
        let vote = vote.filter(|_| queue.failure.is_none()).cloned();
        queue.bytes += text.len();
        if share.is_none() {
            queue.root_bytes += text.len();
        }
        queue.lines.push_back(QueuedLine { text, ack: vote, share });
        drop(queue);
        self.shared.wakeup.notify_one();
    }

    /// Returns the line of an entry, without the excluded fields, and shortened if necessary.
    fn format_within_limit(&self, entry: Vec<u8>) -> Bytes {
        let (options, entry) = (&self.options, self.options.exclusions.apply(entry));
        let room = options.entry_bytes_max.saturating_sub(options.prefix.len() + chain::TAIL_BYTES);
        let sure_room = if options.format == Format::Jsonx { room / jsonx::GROWTH_MAX } else { room };
        if entry.len() <= sure_room {
            return format_line(entry, options);
        }
        let mut line = Bytes::new();
        self.offload.run_on_this_thread(!Offload::is_small_input(entry.len()), || {
            line = format_line(shorten(&entry, room, &self.redactor), options);
            if line.len() > options.entry_bytes_max {
                line = format_line(shorten(&entry, sure_room, &self.redactor), options);
            }
        });
        line
    }

    /// Returns whether the device hangs and its queue is nearly full. The caller can then skip building the entry,
    /// which counts as lost.
    pub(super) fn is_backlogged(&self) -> bool {
        let mut queue = self.shared.lock();
        let is_full = queue.failure.is_some() && queue.bytes > limits::AUDIT_QUEUE_BYTES - ROOM_BYTES;
        if is_full {
            self.shared.count_lost_entry(&mut queue);
        }
        is_full
    }

    /// Reopens the device's file.
    pub(super) fn reopen(&self) {
        self.shared.lock().reopen = true;
        self.shared.wakeup.notify_one();
    }

    /// Shortens the pause before the next try of a device in trouble, because no other device accepts entries.
    pub(super) fn retry_soon(&self) {
        let mut queue = self.shared.lock();
        if queue.failure.is_some() {
            queue.needed = true;
            self.shared.wakeup.notify_one();
        }
    }

    /// Returns whether all entries are written, or the device is in trouble.
    pub(super) fn is_idle(&self) -> bool {
        let queue = self.shared.lock();
        queue.failure.is_some() || queue.lines.is_empty() && !queue.writing
    }

    /// Returns whether the device accepts entries, judged by its last write.
    pub(super) fn is_healthy(&self) -> bool {
        self.shared.lock().failure.is_none()
    }

    pub(super) fn is_late_again(&self) -> bool {
        self.shared.lock().is_late_again
    }

    pub(super) fn health(&self) -> DeviceHealth {
        let queue = self.shared.lock();
        DeviceHealth {
            path: self.definition.path.clone(),
            trouble: queue.failure.clone(),
            missed: queue.missed_total,
            free: queue.free,
            chain_key: self.signer.public_key().filter(|_| self.options.chain),
        }
    }
}

impl Drop for CloseGuard {
    fn drop(&mut self) {
        self.0.lock().closed = true;
        self.0.wakeup.notify_one();
    }
}

/// Formats an entry as a line: converts it to the device's format, and adds the prefix.
fn format_line(mut entry: Vec<u8>, options: &Options) -> Bytes {
    if options.format == Format::Jsonx {
        entry = jsonx::from_json(&entry);
    }
    if !options.prefix.is_empty() {
        entry.splice(0..0, options.prefix.bytes());
    }
    entry.push(b'\n');
    entry.into()
}

impl DeviceState {
    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock()
    }

    /// Checks that the queue has room for a line, and counts it for its tenant. Anybody may fill the queue, so that a burst
    /// at a healthy device loses nothing. The others then get their shares in the reserve. Its last share is for the tokens of
    /// the root namespace, so that operators can still act.
    fn find_room(&self, queue: &Queue, tenant: Option<TenantId>, bytes: usize) -> Result<Option<Share>, Refusal> {
        let total = queue.bytes + bytes;
        if total > limits::AUDIT_QUEUE_BYTES && !queue.lines.is_empty() {
            let most = limits::AUDIT_QUEUE_BYTES + RESERVE_BYTES - tenant.map_or(0, |_| SHARE_BYTES);
            // The lines of a blocked device wait through no fault of a tenant.
            if total > most || queue.failure.is_some() {
                return Err(Refusal::QueueFull);
            }
            let held = tenant.map_or(queue.root_bytes, |tenant| self.shares.held_by(tenant));
            if held > 0 && held + bytes > SHARE_BYTES {
                return Err(tenant.map_or(Refusal::QueueFull, |_| Refusal::ShareFull));
            }
        }
        Ok(tenant.and_then(|tenant| self.shares.try_take(tenant, bytes, usize::MAX)))
    }

    /// Counts a lost entry.
    fn count_lost_entry(&self, queue: &mut Queue) {
        queue.missed += 1;
        queue.missed_total += 1;
        self.metrics.add(Metric::AuditEntriesMissed, 1);
    }

    /// Marks the device as not accepting entries, and releases the requests that wait for it.
    fn mark_failed(&self, reason: String) {
        self.metrics.report_dependency_failure(Part::AuditDevice, &self.path, &reason);
        let mut queue = self.lock();
        for line in &mut queue.lines {
            line.ack = None;
        }
        if queue.failure.is_none() {
            tracing::error!(device = self.path, "an audit device does not accept entries, retrying: {reason}");
        }
        queue.failure = Some(reason);
    }

    fn mark_recovered(&self) {
        let mut queue = self.lock();
        queue.is_late_again = false;
        if queue.failure.take().is_some() {
            tracing::info!(device = self.path, "the audit device accepts entries again");
        }
    }
}

struct Writer {
    shared: Arc<DeviceState>,
    sink: Sink,
    runtime: Runtime,
    /// Maximum time without progress.
    deadline: Duration,
    /// Notified after each [`PIECE_BYTES`] of a write.
    progress: Arc<Notify>,
    /// Error of a write that takes longer.
    timeout_message: String,
    options: Options,
    /// Number of recent writes that hung, each soon after the previous one.
    stalls: u32,
    /// Time of the last write that hung (boot time).
    stalled: Option<Duration>,
    /// Number of writes in a row that have ended after their deadline, and the boot time of the last one.
    late_writes: (u32, Duration),
    /// Permit of a device test. Held until the last write ends, because the write may hang.
    _test_permit: Option<DeviceTestPermit>,
}

impl Writer {
    async fn run(mut self) {
        // Check the target now and then regularly, so that a standby finds problems before it becomes active.
        let mut checked = None;
        loop {
            loop {
                // Lets other tasks queue their entries first, so that one write contains them all. This saves switches
                // between threads.
                tokio::task::yield_now().await;
                if std::mem::take(&mut self.shared.lock().reopen) {
                    self.sink.reopen();
                }
                let batch = self.take_batch();
                if batch.is_empty() {
                    break;
                }
                self.write(batch).await;
                self.shared.lock().writing = false;
            }
            let (in_trouble, closed) = {
                let queue = self.shared.lock();
                (queue.failure.is_some(), queue.closed)
            };
            if closed {
                return;
            }
            let now = self.runtime.clock.boot();
            if in_trouble || checked.is_none_or(|checked| now.saturating_sub(checked) >= CHECK_PAUSE) {
                self.check_writable().await;
                checked = Some(now);
            }
            let _ = tokio::time::timeout(CHECK_PAUSE, self.shared.wakeup.notified()).await;
        }
    }

    /// Takes the next batch from the queue. Adds a notice if entries were lost before.
    fn take_batch(&self) -> Vec<QueuedLine> {
        let mut queue = self.shared.lock();
        let (mut batch, mut bytes) = (Vec::<QueuedLine>::new(), 0);
        while let Some(next) = queue.lines.front()
            && (batch.is_empty() || bytes + next.text.len() <= self.runtime.limits.audit_batch_bytes)
        {
            bytes += next.text.len();
            batch.extend(queue.lines.pop_front());
        }
        for line in &mut batch {
            if line.share.take().is_none() {
                queue.root_bytes -= line.text.len();
            }
        }
        queue.bytes -= bytes;
        queue.writing = !batch.is_empty();
        if queue.lines.is_empty() && queue.missed > 0 {
            let missed = std::mem::take(&mut queue.missed);
            let notice = entry::notice_line(self.runtime.clock.now(), "missed", "sys/audit", Some(&missed.into()));
            let text = format_line(self.options.exclusions.apply(notice), &self.options);
            batch.push(QueuedLine { text, ack: None, share: None });
        }
        batch
    }

    /// Writes entries, and retries until each is written, or has turned out to be too long for the receiver.
    async fn write(&mut self, mut batch: Vec<QueuedLine>) {
        let mut is_retry = false;
        while !batch.is_empty() {
            let count = self.sink.lines_per_write(&batch, is_retry);
            let texts: Vec<Bytes> = batch[..count].iter().map(|line| line.text.clone()).collect();
            let now = self.runtime.clock.now();
            let waits_for_ever = self.sink.is_uncancellable();
            // A new connection would take entries into its buffers, and so look like a recovery.
            let keeps_connection = !texts.iter().any(is_long);
            let earlier_late_writes = std::mem::take(&mut self.late_writes.0);
            let (written, result) = {
                let mut write = std::pin::pin!(self.sink.write(&texts, now, &self.progress));
                match timeout_without_progress(self.deadline, &self.progress, &mut write).await {
                    Some(done) => done,
                    None => {
                        self.shared.metrics.add(Metric::AuditWriteFailures, 1);
                        self.shared.mark_failed(self.timeout_message.clone());
                        self.shared.lock().is_late_again = earlier_late_writes > 0;
                        for line in &mut batch {
                            line.ack = None;
                        }
                        let late = match (waits_for_ever, keeps_connection) {
                            (true, _) => Some(write.await),
                            (false, true) => tokio::time::timeout(
                                self.deadline.saturating_mul(STALL_DEADLINES).min(SLOW_TIME),
                                write,
                            )
                            .await
                            .ok(),
                            (false, false) => None,
                        };
                        if late.is_some() {
                            self.late_writes = (earlier_late_writes.saturating_add(1), self.runtime.clock.boot());
                        }
                        late.unwrap_or_else(|| (0, Err(io::ErrorKind::TimedOut.into())))
                    }
                }
            };
            for line in batch.drain(..written) {
                if let Some(vote) = line.ack {
                    vote.accept();
                }
            }
            // The socket has already repeated a write whose connection broke, but not one that timed out.
            let is_refused = result.as_ref().is_err_and(|error| {
                let is_repeated = is_retry || error.kind() != io::ErrorKind::TimedOut;
                is_too_long(error) || is_repeated && texts.iter().all(is_long) && self.sink.is_interrupted()
            });
            match result {
                Ok(()) if batch.is_empty() && !self.is_slow() && !self.has_backlog() => self.shared.mark_recovered(),
                Ok(()) => {}
                Err(_) if is_refused && !batch.is_empty() => {
                    // This line can never be sent, but the others may be.
                    self.shared.count_lost_entry(&mut self.shared.lock());
                    let line = batch.remove(0);
                    if let Some(vote) = line.ack {
                        let (bytes, address) = (line.text.len(), self.sink.address());
                        vote.refuse(&self.shared.path, Refusal::TooLong { address, bytes });
                    }
                }
                Err(error) => {
                    self.shared.metrics.add(Metric::AuditWriteFailures, 1);
                    for line in &mut batch {
                        line.ack = None;
                    }
                    self.shared.mark_failed(error.to_string());
                    if self.shared.lock().closed {
                        return;
                    }
                    let pause = self.backoff_after(&error);
                    self.wait_before_retry(pause).await;
                    is_retry = true;
                }
            }
        }
    }

    /// Returns whether the last writes have succeeded too late for their requests. If each counted as a recovery, the node
    /// would refuse all requests and still lead.
    fn is_slow(&self) -> bool {
        let (count, last) = self.late_writes;
        count > 1 && self.runtime.clock.boot().saturating_sub(last) < SLOW_TIME
    }

    fn has_stalled_lately(&self) -> bool {
        self.stalled.is_some_and(|last| self.runtime.clock.boot().saturating_sub(last) < STALLS_FORGOTTEN)
    }

    /// Returns whether the entries of a stall still wait. Only a receiver that takes them too has recovered.
    fn has_backlog(&self) -> bool {
        self.has_stalled_lately() && self.shared.lock().bytes > ROOM_BYTES
    }

    /// Returns the pause after a failed write. The pauses grow while writes time out: a receiver that accepts
    /// connections but never reads costs some megabytes of lost data and time per try.
    fn backoff_after(&mut self, error: &io::Error) -> Duration {
        if error.kind() != io::ErrorKind::TimedOut {
            return RETRY_PAUSE;
        }
        self.stalls = if self.has_stalled_lately() { self.stalls.saturating_add(1) } else { 0 };
        self.stalled = Some(self.runtime.clock.boot());
        RETRY_PAUSE.saturating_mul(1 << self.stalls.min(8)).min(LONGEST_PAUSE)
    }

    /// Waits before the next try. A reload ends the pause; a device that is needed waits only briefly.
    async fn wait_before_retry(&mut self, pause: Duration) {
        let soon = tokio::time::Instant::now() + RETRY_PAUSE;
        let pause = tokio::time::sleep(pause);
        let mut pause = std::pin::pin!(pause);
        loop {
            tokio::select! {
                biased;
                () = &mut pause => return,
                () = self.shared.wakeup.notified() => {}
            }
            let mut queue = self.shared.lock();
            if queue.closed {
                return;
            }
            if std::mem::take(&mut queue.reopen) {
                return self.sink.reopen();
            }
            if std::mem::take(&mut queue.needed) && pause.deadline() > soon {
                pause.as_mut().reset(soon);
            }
        }
    }

    /// Checks that the device could write.
    async fn check_writable(&mut self) {
        let waits_for_ever = self.sink.is_uncancellable();
        let result = {
            let mut check = std::pin::pin!(self.sink.check_writable(self.runtime.clock.now()));
            match tokio::time::timeout(self.deadline, &mut check).await {
                Ok(result) => result,
                Err(_) => {
                    self.shared.mark_failed(self.timeout_message.clone());
                    if waits_for_ever { check.await } else { Err(io::ErrorKind::TimedOut.into()) }
                }
            }
        };
        if let Sink::File(file) = &self.sink {
            self.shared.lock().free = file.free_bytes();
        }
        match result {
            Ok(()) if self.is_slow() => {}
            Ok(()) => self.shared.mark_recovered(),
            Err(error) => {
                self.shared.mark_failed(error.to_string());
                self.wait_before_retry(RETRY_PAUSE).await;
                self.shared.wakeup.notify_one();
            }
        }
    }
}

/// Time after late writes in which only a timely write ends the failure. A standby gets no entries that could prove that.
const SLOW_TIME: Duration = Duration::from_secs(15);

/// Number of further deadlines for which a stalled connection is kept. A new one may then reach another receiver.
const STALL_DEADLINES: u32 = 8;

/// Target of a device.
enum Sink {
    File(LogFile),
    Standard(Offload, bool),
    Discard,
    Socket(Socket, Option<SyslogFormat>),
}

impl Sink {
    fn new(options: &Options, signer: &SignerSlot, runtime: &Runtime) -> Sink {
        let socket = |address| Socket::new(runtime.clone(), address, options.write_timeout);
        match &options.target {
            Target::File(file) => {
                let chained = options.chain.then(|| ChainState::new(signer.clone(), &options.prefix));
                Sink::File(LogFile::new(runtime.disk.for_audit_logs(), file, chained))
            }
            Target::StandardOutput => Sink::Standard(runtime.offload.clone(), false),
            Target::StandardError => Sink::Standard(runtime.offload.clone(), true),
            Target::Discard => Sink::Discard,
            Target::Tcp(address) => Sink::Socket(socket(Address::Tcp(address.clone())), None),
            Target::Tls(address, tls) => Sink::Socket(socket(Address::Tls(address.clone(), tls.clone())), None),
            Target::Udp(address) => Sink::Socket(socket(Address::Udp(address.clone())), None),
            Target::Unix(path) => Sink::Socket(socket(Address::Unix(vec![path.clone()])), None),
            Target::Syslog { facility, tag, rfc5424, socket: path } => {
                let paths = path.clone().map_or_else(|| SYSLOG_SOCKETS.map(PathBuf::from).to_vec(), |path| vec![path]);
                let frame = SyslogFormat { facility: *facility, tag: tag.clone(), rfc5424: *rfc5424 };
                Sink::Socket(socket(Address::Unix(paths)), Some(frame))
            }
        }
    }

    /// Returns whether a write that times out must still be awaited, because it continues in a thread.
    fn is_uncancellable(&self) -> bool {
        matches!(self, Sink::File(_) | Sink::Standard(..))
    }

    /// Returns how many of the first lines to write at once. A socket gets a long line alone, and each line alone after
    /// a failure. So a line that the receiver refuses holds no other line back.
    fn lines_per_write(&self, lines: &[QueuedLine], is_retry: bool) -> usize {
        match self {
            Sink::Socket(..) if is_retry => 1,
            Sink::Socket(..) => lines.iter().take_while(|line| !is_long(&line.text)).count().max(1),
            _ => lines.len(),
        }
    }

    fn is_interrupted(&self) -> bool {
        matches!(self, Sink::Socket(socket, _) if socket.is_interrupted())
    }

    fn reopen(&mut self) {
        if let Sink::File(file) = self {
            file.reopen();
        }
    }

    /// Returns the address of a socket; empty for other targets.
    fn address(&self) -> String {
        if let Sink::Socket(socket, _) = self { socket.address() } else { String::new() }
    }

    /// Checks that lines could be written, without writing one.
    async fn check_writable(&mut self, now: UnixTime) -> io::Result<()> {
        match self {
            Sink::File(file) => file.check_writable(now).await,
            Sink::Socket(socket, _) => socket.connect().await,
            Sink::Standard(..) | Sink::Discard => Ok(()),
        }
    }

    /// Writes lines. Returns how many were written, and the error of the next one.
    async fn write(&mut self, lines: &[Bytes], now: UnixTime, progress: &Arc<Notify>) -> (usize, io::Result<()>) {
        let all = |result: io::Result<()>| (if result.is_ok() { lines.len() } else { 0 }, result);
        match self {
            Sink::File(file) => all(file.write(lines, now).await),
            Sink::Standard(offload, is_error) => {
                let (text, is_error, progress) = (concat_lines(lines), *is_error, Arc::clone(progress));
                let write = move || match is_error {
                    true => write_pieces(io::stderr().lock(), &text, &progress),
                    false => write_pieces(io::stdout().lock(), &text, &progress),
                };
                all(offload.run(Pool::Audit, write).await)
            }
            Sink::Discard => (lines.len(), Ok(())),
            Sink::Socket(socket, None) => socket.write(lines, progress).await,
            Sink::Socket(socket, Some(frame)) => {
                let framed: Vec<Bytes> = lines.iter().map(|line| frame.format_message(line, now)).collect();
                socket.write(&framed, progress).await
            }
        }
    }
}

/// Returns `None` if the write has neither ended nor reported progress for the time `deadline`.
async fn timeout_without_progress<F: Future + Unpin>(
    deadline: Duration,
    progress: &Notify,
    write: &mut F,
) -> Option<F::Output> {
    loop {
        tokio::select! {
            biased;
            done = &mut *write => return Some(done),
            () = progress.notified() => {}
            () = tokio::time::sleep(deadline) => return None,
        }
    }
}

fn write_pieces(mut out: impl Write, text: &[u8], progress: &Notify) -> io::Result<()> {
    for piece in text.chunks(PIECE_BYTES) {
        out.write_all(piece)?;
        report_piece(piece, progress);
    }
    out.flush()
}

/// A shorter piece is the last one of its write.
fn report_piece(piece: &[u8], progress: &Notify) {
    if piece.len() == PIECE_BYTES {
        progress.notify_one();
    }
}

/// A shorter line fits into the buffers of a new connection, so the receiver cannot refuse it.
fn is_long(line: &Bytes) -> bool {
    line.len() > PIECE_BYTES
}

fn concat_lines(lines: &[Bytes]) -> Bytes {
    match lines {
        [line] => line.clone(),
        lines => lines.concat().into(),
    }
}

/// Returns whether the line caused the error, not the device: datagrams have a maximum length.
fn is_too_long(error: &io::Error) -> bool {
    error.raw_os_error() == Some(rustix::io::Errno::MSGSIZE.raw_os_error())
}

/// Sockets of the system log. The first that exists is used.
const SYSLOG_SOCKETS: [&str; 3] = ["/dev/log", "/var/run/syslog", "/var/run/log"];

/// Bytes beyond a full queue, for the tenants that have not filled it.
const RESERVE_BYTES: usize = limits::AUDIT_QUEUE_BYTES;

/// Bytes that one tenant may have in a full queue and its reserve.
const SHARE_BYTES: usize = RESERVE_BYTES / 4;

/// Bytes that count as progress. With less, a receiver that reads a byte at a time could delay requests forever.
const PIECE_BYTES: usize = 64 << 10;

/// Free space below which a queue counts as full. Most entries are shorter.
const ROOM_BYTES: usize = 16 << 10;

/// Pause between two tries of a device that does not accept entries.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// Maximum pause after repeated timeouts.
const LONGEST_PAUSE: Duration = Duration::from_secs(5);

/// Time without a timeout after which the pauses start short again.
const STALLS_FORGOTTEN: Duration = Duration::from_secs(60);

/// Interval between two checks of a device.
const CHECK_PAUSE: Duration = Duration::from_secs(5);
