//! The task of a device: writes the queued entries in batches, and retries after failures.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{Notify, OwnedSemaphorePermit};

use super::pieces::{is_long, is_too_long};
use super::queue::{DeviceState, Owner, QueuedLine, ROOM_BYTES, Refusal};
use super::sink::Sink;
use crate::audit::options::{Format, Options};
use crate::audit::{entry, jsonx};
use holdfast_base::runtime::Runtime;
use holdfast_base::telemetry::Metric;

pub(super) struct Writer {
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
    _test_permit: Option<OwnedSemaphorePermit>,
}

impl Writer {
    pub(super) fn new(
        shared: Arc<DeviceState>,
        sink: Sink,
        options: &Options,
        runtime: &Runtime,
        trial: Option<OwnedSemaphorePermit>,
    ) -> Writer {
        let at = sink.address();
        let at = if at.is_empty() { at } else { at + ": " };
        Writer {
            shared,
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
        }
    }

    pub(super) async fn run(mut self) {
        // Check the target now and then regularly, so that a standby finds problems before it becomes active.
        let (mut checked, mut last_check) = (None, 0);
        loop {
            loop {
                // Lets other tasks queue their entries first, so that one write contains them all. This saves switches
                // between threads.
                tokio::task::yield_now().await;
                if std::mem::take(&mut self.shared.lock().reopen) {
                    self.sink.reopen();
                }
                let check = Some(self.shared.lock().checks_asked).filter(|asked| *asked > last_check);
                let mut batch = self.take_batch();
                self.prepend_undelivered(&mut batch);
                if batch.is_empty() && check.is_none() {
                    break;
                }
                self.write(batch).await;
                self.shared.lock().writing = false;
                if let Some(check) = check {
                    self.check_writable().await;
                    (last_check, self.shared.lock().checks_done) = (check, check);
                }
            }
            let (in_trouble, closed) = {
                let queue = self.shared.lock();
                (queue.failure.is_some(), queue.closed && queue.due == 0)
            };
            if closed {
                return;
            }
            let now = self.runtime.clock.boot();
            if in_trouble || checked.is_none_or(|checked| now.saturating_sub(checked) >= CHECK_PAUSE) {
                self.check_writable().await;
                self.shared.flush();
                checked = Some(now);
            }
            let reading = if let Sink::Socket(socket, _) = &mut self.sink { socket.next_reading() } else { None };
            let _ = tokio::time::timeout(
                reading.filter(|_| !in_trouble).unwrap_or(CHECK_PAUSE),
                self.shared.wakeup.notified(),
            )
            .await;
        }
    }

    /// Takes the next batch from the queue. Adds a notice if entries were lost before.
    fn take_batch(&self) -> Vec<QueuedLine> {
        let mut queue = self.shared.lock();
        let (mut batch, mut bytes) = (Vec::<QueuedLine>::new(), 0);
        while let Some(next) = queue.lines.front().filter(|_| queue.due > 0)
            && (batch.is_empty() || bytes + next.text.len() <= self.runtime.limits.audit_batch_bytes)
        {
            bytes += next.text.len();
            batch.extend(queue.pop());
        }
        queue.writing = !batch.is_empty();
        if queue.lines.is_empty() && queue.missed > 0 {
            let missed = std::mem::take(&mut queue.missed);
            let notice = entry::notice_line(self.runtime.clock.now(), "missed", "sys/audit", Some(&missed.into()));
            let text = format_line(self.options.exclusions.apply(notice), &self.options);
            batch.push(QueuedLine { text, ack: None, owner: Owner::Root, is_in_reserve: false });
        }
        batch
    }

    /// Adds the lines that a socket has to send again, and counts those that it has lost.
    fn prepend_undelivered(&mut self, batch: &mut Vec<QueuedLine>) {
        let Sink::Socket(socket, _) = &mut self.sink else { return };
        let (lines, lost) = socket.take_undelivered();
        (0..lost).for_each(|_| self.shared.count_lost_entry(&mut self.shared.lock()));
        let to_line = |text| QueuedLine { text, ack: None, owner: Owner::Root, is_in_reserve: false };
        batch.splice(0..0, lines.into_iter().map(to_line));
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
                        self.shared.lock().missed_deadlines = earlier_late_writes.saturating_add(1);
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
                    // The requests that lose their votes read the reason at once.
                    self.shared.mark_failed(error.to_string());
                    for line in &mut batch {
                        line.ack = None;
                    }
                    if self.shared.lock().closed {
                        return;
                    }
                    let pause = self.backoff_after(&error);
                    self.wait_before_retry(pause).await;
                    self.prepend_undelivered(&mut batch);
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
        if let Sink::File(file, _) = &self.sink {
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

/// Formats an entry as a line: converts it to the device's format, and adds the prefix.
pub(super) fn format_line(mut entry: Vec<u8>, options: &Options) -> Bytes {
    if options.format == Format::Jsonx {
        entry = jsonx::from_json(&entry);
    }
    if !options.prefix.is_empty() {
        entry.splice(0..0, options.prefix.bytes());
    }
    entry.push(b'\n');
    entry.into()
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

/// Time after late writes in which only a timely write ends the failure. A standby gets no entries that could prove that.
const SLOW_TIME: Duration = Duration::from_secs(15);

/// Number of further deadlines for which a stalled connection is kept. A new one may then reach another receiver.
const STALL_DEADLINES: u32 = 8;

/// Pause between two tries of a device that does not accept entries.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// Maximum pause after repeated timeouts.
const LONGEST_PAUSE: Duration = Duration::from_secs(5);

/// Time without a timeout after which the pauses start short again.
const STALLS_FORGOTTEN: Duration = Duration::from_secs(60);

/// Interval between two checks of a device.
const CHECK_PAUSE: Duration = Duration::from_secs(5);
