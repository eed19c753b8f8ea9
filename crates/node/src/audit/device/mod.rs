//! An audit device: a queue, and a task that writes the queued entries in batches.

mod chain_state;
mod file;
mod pieces;
mod queue;
mod resend_buffer;
mod sink;
mod socket;
mod syslog;
mod writer;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::Notify;

use super::broker::{DeviceHealth, DeviceSpec, DeviceTestPermit};
use super::definition::Definition;
use super::options::{Format, Options};
use super::redact::Redactor;
use super::shorten::shorten;
use super::{chain, jsonx};
use chain_state::SignerSlot;
use holdfast_base::limits;
use holdfast_base::runtime::{Offload, Runtime};
use holdfast_base::sync::Mutex;
use holdfast_base::telemetry::Metrics;
pub(super) use queue::{Acceptance, Owner, Refusal, RefusalReasons, WriteAck};
use queue::{DeviceState, QueuedLine, ROOM_BYTES};
use sink::Sink;
use writer::{Writer, format_line};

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
        let shared =
            Arc::new(DeviceState { queue: Mutex::default(), wakeup: Notify::new(), path, metrics: metrics.clone() });
        let sink = Sink::new(&options, &signer, runtime);
        tokio::spawn(Writer::new(Arc::clone(&shared), sink, &options, runtime, trial).run());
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
    pub(super) fn enqueue(&self, entry: Vec<u8>, owner: Owner, vote: Option<&WriteAck>) {
        self.defer(entry, owner, vote);
        self.flush();
    }

    /// Lets the device write all queued entries.
    pub(super) fn flush(&self) {
        self.shared.flush();
    }

    /// Queues an entry that the device writes together with the next one, or at its next check.
    pub(super) fn defer(&self, entry: Vec<u8>, owner: Owner, vote: Option<&WriteAck>) {
        let text = self.format_within_limit(entry);
        let mut queue = self.shared.lock();
        let is_in_reserve = match queue.find_room(owner, text.len()) {
            Ok(is_in_reserve) => is_in_reserve,
            Err(reason) => {
                if let Some(vote) = vote {
                    vote.refuse(&self.definition.path, reason);
                }
                return self.shared.count_lost_entry(&mut queue);
            }
        };
        // A device in trouble gets the entry too, but no request waits for it.
        let vote = vote.filter(|_| queue.failure.is_none()).map(|vote| vote.copy_for_device(self.options.is_durable()));
        queue.push(QueuedLine { text, ack: vote, owner, is_in_reserve });
        // No request will flush an entry that it does not wait for.
        if queue.failure.is_some() {
            drop(queue);
            self.flush();
        }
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

    /// Lets the device write its next entries and check its target. The error is the reason why it accepts no entries.
    pub(super) async fn check(&self) -> Result<(), String> {
        self.flush();
        let asked = {
            let mut queue = self.shared.lock();
            queue.checks_asked += 1;
            queue.checks_asked
        };
        self.shared.wakeup.notify_one();
        let result = || {
            let queue = self.shared.lock();
            queue.failure.clone().map(Err).or((queue.checks_done >= asked).then_some(Ok(())))
        };
        let wait = async {
            loop {
                match result() {
                    Some(result) => return result,
                    None => tokio::time::sleep(CHECK_POLL).await,
                }
            }
        };
        tokio::time::timeout(self.options.write_timeout * 2, wait)
            .await
            .unwrap_or_else(|_| Err("no answer in time".into()))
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

    pub(super) fn missed_deadlines(&self) -> u32 {
        self.shared.lock().missed_deadlines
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
        self.0.flush();
        self.0.lock().closed = true;
        self.0.wakeup.notify_one();
    }
}

const CHECK_POLL: Duration = Duration::from_millis(2);
