//! An audit device: a queue, and a task that writes the queued entries in batches.

mod chain_state;
mod file;
mod socket;
mod syslog;

use std::collections::VecDeque;
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{Notify, oneshot};

use super::broker::{DeviceHealth, Trial, Wanted};
use super::definition::Definition;
use super::entry;
use super::options::{Format, Options, Target};
use super::redact::Redactor;
use crate::limits;
use crate::runtime::{Offload, Pool, Runtime, UnixTime};
use crate::telemetry::{Metric, Metrics};
use chain_state::{Chained, Signer};
use file::LogFile;
use socket::{Address, Socket};
use syslog::Frame;

/// A running device. When dropped, it writes its queue if possible, and stops.
pub(super) struct Device {
    /// Unique number, because a new device may use the path of an old one.
    pub number: u64,
    pub definition: Definition,
    pub options: Options,
    pub redactor: Redactor,
    pub salt: [u8; 32],
    signer: Signer,
    shared: Arc<Shared>,
    /// Shared by all devices that use the same task.
    open: Arc<Open>,
}

/// Stops a device's task after the last reference to the device is dropped.
struct Open(Arc<Shared>);

/// Reports to the waiting request that a device has written its entry. If all clones are dropped without a vote, no
/// device will write it, and the request gets the reasons.
#[derive(Clone)]
pub(super) struct Vote(Arc<Ballot>);

#[derive(Default)]
struct Ballot(Mutex<Undecided>);

/// The request that still waits, and the reasons so far.
type Undecided = (Option<oneshot::Sender<Result<(), Reasons>>>, Reasons);

/// Paths of devices that work but cannot write this one entry, each with the reason.
pub(super) type Reasons = Vec<(String, String)>;

impl Vote {
    pub(super) fn new() -> (Vote, oneshot::Receiver<Result<(), Reasons>>) {
        let (sender, accepted) = oneshot::channel();
        (Vote(Arc::new(Ballot(Mutex::new((Some(sender), Reasons::new()))))), accepted)
    }

    fn accept(&self) {
        if let Some(waiting) = self.0.lock().0.take() {
            let _ = waiting.send(Ok(()));
        }
    }

    fn refuse(&self, device: &str, reason: String) {
        self.0.lock().1.push((device.to_string(), reason));
    }
}

impl Ballot {
    fn lock(&self) -> MutexGuard<'_, Undecided> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Ballot {
    fn drop(&mut self) {
        let (waiting, reasons) = std::mem::take(&mut *self.lock());
        if let Some(waiting) = waiting {
            let _ = waiting.send(Err(reasons));
        }
    }
}

struct Line {
    text: Bytes,
    /// `None` if no request waits for this line.
    vote: Option<Vote>,
}

#[derive(Default)]
struct Queue {
    lines: VecDeque<Line>,
    bytes: usize,
    /// Entries lost since the last written entry, because the queue was full.
    missed: u64,
    /// All entries that this device has lost.
    missed_ever: u64,
    /// Why the device does not accept entries now.
    trouble: Option<String>,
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

struct Shared {
    queue: Mutex<Queue>,
    /// Wakes the device's task.
    came: Notify,
    path: String,
    metrics: Metrics,
}

impl Device {
    /// Starts a device. Its task opens the target, and opens it again after each failure.
    pub(super) fn start(
        number: u64,
        wanted: Wanted,
        runtime: &Runtime,
        metrics: &Metrics,
        trial: Option<Trial>,
    ) -> Device {
        let Wanted { definition, options, salt, signs } = wanted;
        let redactor = Redactor::new(&salt, &options);
        let signer = Signer::default();
        signer.set(Some(&salt).filter(|_| signs));
        let path = definition.path.clone();
        let shared = Arc::new(Shared { queue: Mutex::default(), came: Notify::new(), path, metrics: metrics.clone() });
        let sink = Sink::new(&options, &signer, runtime);
        let at = sink.address();
        let at = if at.is_empty() { at } else { at + ": " };
        let writer = Writer {
            shared: Arc::clone(&shared),
            sink,
            late: format!("{at}no answer within {:?}", options.write_timeout),
            runtime: runtime.clone(),
            deadline: options.write_timeout,
            options: options.clone(),
            stalls: 0,
            stalled: None,
            _trial: trial,
        };
        tokio::spawn(writer.run());
        let open = Arc::new(Open(Arc::clone(&shared)));
        Device { number, definition, options, redactor, salt, signer, shared, open }
    }

    /// Returns whether this device has the wanted definition and options.
    pub(super) fn is(&self, wanted: &Wanted) -> bool {
        self.definition == wanted.definition && self.options == wanted.options
    }

    /// Returns the same device with another salt. Both share one task, because two tasks must not write
    /// to the same target.
    pub(super) fn with_salt(&self, number: u64, wanted: Wanted) -> Device {
        let Wanted { definition, options, salt, signs } = wanted;
        let redactor = Redactor::new(&salt, &options);
        let signer = self.signer.clone();
        signer.set(Some(&salt).filter(|_| signs));
        let (shared, open) = (Arc::clone(&self.shared), Arc::clone(&self.open));
        Device { number, definition, options, redactor, salt, signer, shared, open }
    }

    /// Queues an entry for the device. Never waits.
    pub(super) fn offer(&self, entry: Vec<u8>, vote: Option<&Vote>) {
        let text = framed(entry, &self.options);
        let mut queue = self.shared.lock();
        if queue.bytes + text.len() > limits::AUDIT_QUEUE_BYTES && !queue.lines.is_empty() {
            vote.iter().for_each(|vote| vote.refuse(&self.definition.path, QUEUE_FULL.into()));
            return self.shared.miss(&mut queue);
        }
        // A device in trouble gets the entry too, but no request waits for it.
        let vote = vote.filter(|_| queue.trouble.is_none()).cloned();
        queue.bytes += text.len();
        queue.lines.push_back(Line { text, vote });
        drop(queue);
        self.shared.came.notify_one();
    }

    /// Returns whether the device hangs and its queue is nearly full. The caller can then skip building the entry,
    /// which counts as lost.
    pub(super) fn passes_over(&self) -> bool {
        let mut queue = self.shared.lock();
        let is_full = queue.trouble.is_some() && queue.bytes > limits::AUDIT_QUEUE_BYTES - ROOM_BYTES;
        if is_full {
            self.shared.miss(&mut queue);
        }
        is_full
    }

    /// Reopens the device's file.
    pub(super) fn reopen(&self) {
        self.shared.lock().reopen = true;
        self.shared.came.notify_one();
    }

    /// Shortens the pause before the next try of a device in trouble, because no other device accepts entries.
    pub(super) fn hurry(&self) {
        let mut queue = self.shared.lock();
        if queue.trouble.is_some() {
            queue.needed = true;
            self.shared.came.notify_one();
        }
    }

    /// Returns whether all entries are written, or the device is in trouble.
    pub(super) fn is_idle(&self) -> bool {
        let queue = self.shared.lock();
        queue.trouble.is_some() || queue.lines.is_empty() && !queue.writing
    }

    /// Returns whether the device accepts entries, judged by its last write.
    pub(super) fn works(&self) -> bool {
        self.shared.lock().trouble.is_none()
    }

    pub(super) fn health(&self) -> DeviceHealth {
        let queue = self.shared.lock();
        DeviceHealth {
            path: self.definition.path.clone(),
            trouble: queue.trouble.clone(),
            missed: queue.missed_ever,
            free: queue.free,
            chain_key: self.signer.key().filter(|_| self.options.chain),
        }
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        self.0.lock().closed = true;
        self.0.came.notify_one();
    }
}

/// Formats an entry as a line: removes excluded fields, converts it to the device's format, and adds the prefix.
fn framed(entry: Vec<u8>, options: &Options) -> Bytes {
    let mut entry = options.exclusions.apply(entry);
    if options.format == Format::Jsonx {
        entry = super::jsonx::of(&entry);
    }
    if !options.prefix.is_empty() {
        entry.splice(0..0, options.prefix.bytes());
    }
    entry.push(b'\n');
    entry.into()
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts a lost entry.
    fn miss(&self, queue: &mut Queue) {
        queue.missed += 1;
        queue.missed_ever += 1;
        self.metrics.add(Metric::AuditEntriesMissed, 1);
    }

    /// Marks the device as not accepting entries, and releases the requests that wait for it.
    fn begin_trouble(&self, reason: String) {
        let mut queue = self.lock();
        for line in &mut queue.lines {
            line.vote = None;
        }
        if queue.trouble.is_none() {
            tracing::error!(device = self.path, "an audit device does not accept entries, retrying: {reason}");
        }
        queue.trouble = Some(reason);
    }

    fn end_trouble(&self) {
        if self.lock().trouble.take().is_some() {
            tracing::info!(device = self.path, "the audit device accepts entries again");
        }
    }
}

struct Writer {
    shared: Arc<Shared>,
    sink: Sink,
    runtime: Runtime,
    deadline: Duration,
    /// Error of a write that takes longer.
    late: String,
    options: Options,
    /// Number of recent writes that hung, each soon after the previous one.
    stalls: u32,
    /// Time of the last write that hung (boot time).
    stalled: Option<Duration>,
    /// Permit of a device test. Held until the last write ends, because the write may hang.
    _trial: Option<Trial>,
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
                let batch = self.take();
                if batch.is_empty() {
                    break;
                }
                self.write(batch).await;
                self.shared.lock().writing = false;
            }
            let (in_trouble, closed) = {
                let queue = self.shared.lock();
                (queue.trouble.is_some(), queue.closed)
            };
            if closed {
                return;
            }
            let now = self.runtime.clock.boot();
            if in_trouble || checked.is_none_or(|checked| now.saturating_sub(checked) >= CHECK_PAUSE) {
                self.check().await;
                checked = Some(now);
            }
            let _ = tokio::time::timeout(CHECK_PAUSE, self.shared.came.notified()).await;
        }
    }

    /// Takes the next batch from the queue. Adds a notice if entries were lost before.
    fn take(&self) -> Vec<Line> {
        let mut queue = self.shared.lock();
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while let Some(next) = queue.lines.front()
            && (batch.is_empty() || bytes + next.text.len() <= self.runtime.limits.audit_batch_bytes)
        {
            bytes += next.text.len();
            batch.extend(queue.lines.pop_front());
        }
        queue.bytes -= bytes;
        queue.writing = !batch.is_empty();
        if queue.lines.is_empty() && queue.missed > 0 {
            let missed = std::mem::take(&mut queue.missed);
            let notice = entry::notice(self.runtime.clock.now(), "missed", "sys/audit", Some(&missed.into()));
            batch.push(Line { text: framed(notice, &self.options), vote: None });
        }
        batch
    }

    /// Writes entries, and retries until all of them are written.
    async fn write(&mut self, mut batch: Vec<Line>) {
        while !batch.is_empty() {
            let texts: Vec<Bytes> = batch.iter().map(|line| line.text.clone()).collect();
            let now = self.runtime.clock.now();
            let waits_for_ever = self.sink.cannot_be_left();
            let (written, result) = {
                let mut write = std::pin::pin!(self.sink.write(&texts, now));
                match tokio::time::timeout(self.deadline, &mut write).await {
                    Ok(done) => done,
                    Err(_) => {
                        self.shared.metrics.add(Metric::AuditWriteFailures, 1);
                        self.shared.begin_trouble(self.late.clone());
                        for line in &mut batch {
                            line.vote = None;
                        }
                        match waits_for_ever {
                            true => write.await,
                            false => (0, Err(io::ErrorKind::TimedOut.into())),
                        }
                    }
                }
            };
            for line in batch.drain(..written) {
                if let Some(vote) = line.vote {
                    vote.accept();
                }
            }
            match result {
                Ok(()) => self.shared.end_trouble(),
                Err(error) if is_too_long(&error) && !batch.is_empty() => {
                    // This line can never be sent, but the others may be.
                    self.shared.miss(&mut self.shared.lock());
                    let line = batch.remove(0);
                    if let Some(vote) = line.vote {
                        let (bytes, at) = (line.text.len(), self.sink.address());
                        vote.refuse(&self.shared.path, format!("{at}: an entry of {bytes} bytes is too long"));
                    }
                }
                Err(error) => {
                    self.shared.metrics.add(Metric::AuditWriteFailures, 1);
                    for line in &mut batch {
                        let vote =
                            line.vote.take().filter(|_| crate::runtime::failpoint::mutant("failed-write-is-accepted"));
                        vote.iter().for_each(Vote::accept);
                    }
                    self.shared.begin_trouble(error.to_string());
                    if self.shared.lock().closed {
                        return;
                    }
                    let pause = self.pause_after(&error);
                    self.pause(pause).await;
                }
            }
        }
    }

    /// Returns the pause after a failed write. The pauses grow while writes time out: a receiver that accepts
    /// connections but never reads costs some megabytes of lost data and time per try.
    fn pause_after(&mut self, error: &io::Error) -> Duration {
        if error.kind() != io::ErrorKind::TimedOut {
            return RETRY_PAUSE;
        }
        let now = self.runtime.clock.boot();
        let hung_lately = self.stalled.is_some_and(|last| now.saturating_sub(last) < STALLS_FORGOTTEN);
        self.stalls = if hung_lately { self.stalls.saturating_add(1) } else { 0 };
        self.stalled = Some(now);
        RETRY_PAUSE.saturating_mul(1 << self.stalls.min(8)).min(LONGEST_PAUSE)
    }

    /// Waits before the next try. A reload ends the pause; a device that is needed waits only briefly.
    async fn pause(&mut self, pause: Duration) {
        let soon = tokio::time::Instant::now() + RETRY_PAUSE;
        let pause = tokio::time::sleep(pause);
        let mut pause = std::pin::pin!(pause);
        loop {
            tokio::select! {
                biased;
                () = &mut pause => return,
                () = self.shared.came.notified() => {}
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
    async fn check(&mut self) {
        let waits_for_ever = self.sink.cannot_be_left();
        let result = {
            let mut check = std::pin::pin!(self.sink.check(self.runtime.clock.now()));
            match tokio::time::timeout(self.deadline, &mut check).await {
                Ok(result) => result,
                Err(_) => {
                    self.shared.begin_trouble(self.late.clone());
                    if waits_for_ever { check.await } else { Err(io::ErrorKind::TimedOut.into()) }
                }
            }
        };
        if let Sink::File(file) = &self.sink {
            self.shared.lock().free = file.free();
        }
        match result {
            Ok(()) => self.shared.end_trouble(),
            Err(error) => {
                self.shared.begin_trouble(error.to_string());
                self.pause(RETRY_PAUSE).await;
                self.shared.came.notify_one();
            }
        }
    }
}

/// Target of a device.
enum Sink {
    File(LogFile),
    Standard(Offload, bool),
    Discard,
    Socket(Socket, Option<Frame>),
}

impl Sink {
    fn new(options: &Options, signer: &Signer, runtime: &Runtime) -> Sink {
        let socket = |address| Socket::new(runtime.clone(), address);
        match &options.target {
            Target::File(file) => {
                let chained = options.chain.then(|| Chained::new(signer.clone(), &options.prefix));
                Sink::File(LogFile::new(runtime.disk.for_logs(), file, chained))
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
                let frame = Frame { facility: *facility, tag: tag.clone(), rfc5424: *rfc5424 };
                Sink::Socket(socket(Address::Unix(paths)), Some(frame))
            }
        }
    }

    /// Returns whether a write that times out must still be awaited, because it continues in a thread.
    fn cannot_be_left(&self) -> bool {
        matches!(self, Sink::File(_) | Sink::Standard(..))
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
    async fn check(&mut self, now: UnixTime) -> io::Result<()> {
        match self {
            Sink::File(file) => file.check(now).await,
            Sink::Socket(socket, _) => socket.connect().await,
            Sink::Standard(..) | Sink::Discard => Ok(()),
        }
    }

    /// Writes lines. Returns how many were written, and the error of the next one.
    async fn write(&mut self, lines: &[Bytes], now: UnixTime) -> (usize, io::Result<()>) {
        let all = |result: io::Result<()>| (if result.is_ok() { lines.len() } else { 0 }, result);
        match self {
            Sink::File(file) => all(file.write(lines, now).await),
            Sink::Standard(offload, is_error) => {
                let (text, is_error) = (joined(lines), *is_error);
                let write = move || match is_error {
                    true => io::stderr().lock().write_all(&text),
                    false => {
                        let mut out = io::stdout().lock();
                        out.write_all(&text)?;
                        out.flush()
                    }
                };
                all(offload.run(Pool::Audit, write).await)
            }
            Sink::Discard => (lines.len(), Ok(())),
            Sink::Socket(socket, None) => socket.write(lines).await,
            Sink::Socket(socket, Some(frame)) => {
                let framed: Vec<Bytes> = lines.iter().map(|line| frame.around(line, now)).collect();
                socket.write(&framed).await
            }
        }
    }
}

fn joined(lines: &[Bytes]) -> Bytes {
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

/// Why an entry is lost if many others wait for a slow device.
const QUEUE_FULL: &str = "too many entries wait to be written";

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
