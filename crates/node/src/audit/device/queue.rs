//! The queue of a device, and the acknowledgements that requests wait for.

use std::collections::VecDeque;
use std::sync::{Arc, MutexGuard};

use bytes::Bytes;
use tokio::sync::{Notify, oneshot};

use holdfast_base::limits;
use holdfast_base::runtime::shares::{Share, ShareTable, TenantId};
use holdfast_base::sync::Mutex;
use holdfast_base::telemetry::dependencies::Part;
use holdfast_base::telemetry::{Metric, Metrics};

/// Reports to the waiting request that a device has written its entry. If all copies are dropped without a vote, no
/// device will write it, and the request gets the reasons.
///
/// The vote of a device that does not sync counts only when no *awaited* copy is left. Otherwise a socket would answer
/// before each sync of a file, and a power cut would take the entry from both.
pub(in crate::audit) struct WriteAck {
    state: Arc<AckState>,
    is_awaited: bool,
}

/// Completes when an entry is accepted, or when no device will write it.
pub(in crate::audit) type Acceptance = oneshot::Receiver<Result<(), RefusalReasons>>;

struct AckState(Mutex<PendingAck>);

#[derive(Default)]
struct PendingAck {
    waiting: Option<oneshot::Sender<Result<(), RefusalReasons>>>,
    reasons: RefusalReasons,
    is_written: bool,
    /// Number of awaited copies.
    awaited: usize,
}

/// Paths of devices that work but cannot write this one entry, each with the reason.
pub(in crate::audit) type RefusalReasons = Vec<(String, Refusal)>;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(in crate::audit) enum Refusal {
    #[error("too many entries wait to be written")]
    QueueFull,
    #[error("too many entries of the same tenant wait to be written")]
    ShareFull,
    #[error("{address}: an entry of {bytes} bytes is too long")]
    TooLong { address: String, bytes: usize },
}

impl WriteAck {
    /// The first copy is awaited, so drop it when all devices have the entry.
    pub(in crate::audit) fn new() -> (WriteAck, Acceptance) {
        let (sender, accepted) = oneshot::channel();
        let pending = PendingAck { waiting: Some(sender), awaited: 1, ..PendingAck::default() };
        (WriteAck { state: Arc::new(AckState(Mutex::new(pending))), is_awaited: true }, accepted)
    }

    pub(super) fn copy_for_device(&self, is_durable: bool) -> WriteAck {
        self.state.0.lock().awaited += usize::from(is_durable);
        WriteAck { state: Arc::clone(&self.state), is_awaited: is_durable }
    }

    /// Returns whether a device may still vote.
    pub(in crate::audit) fn has_copies(&self) -> bool {
        Arc::strong_count(&self.state) > 1
    }

    pub(super) fn accept(self) {
        let mut pending = self.state.0.lock();
        pending.is_written = true;
        if self.is_awaited {
            pending.answer(Ok(()));
        }
    }

    pub(super) fn refuse(&self, device: &str, reason: Refusal) {
        self.state.0.lock().reasons.push((device.to_string(), reason));
    }
}

impl PendingAck {
    fn answer(&mut self, result: Result<(), RefusalReasons>) {
        if let Some(waiting) = self.waiting.take() {
            let _ = waiting.send(result);
        }
    }
}

impl Drop for WriteAck {
    fn drop(&mut self) {
        let mut pending = self.state.0.lock();
        pending.awaited -= usize::from(self.is_awaited);
        if pending.is_written && pending.awaited == 0 {
            pending.answer(Ok(()));
        }
    }
}

impl Drop for AckState {
    fn drop(&mut self) {
        let mut pending = self.0.lock();
        let reasons = std::mem::take(&mut pending.reasons);
        pending.answer(Err(reasons));
    }
}

pub(super) struct QueuedLine {
    pub text: Bytes,
    /// `None` if no request waits for this line.
    pub ack: Option<WriteAck>,
    /// The tenant's part of the queue, until the line leaves the queue.
    pub share: Option<Share>,
}

#[derive(Default)]
pub(super) struct Queue {
    pub lines: VecDeque<QueuedLine>,
    /// Number of the first lines that are due. The others wait for a later line, to share its write and its sync.
    pub due: usize,
    pub bytes: usize,
    /// The part of `bytes` that belongs to no tenant.
    pub root_bytes: usize,
    /// Entries lost since the last written entry, because the queue was full.
    pub missed: u64,
    /// All entries that this device has lost.
    pub missed_total: u64,
    /// Why the device does not accept entries now.
    pub failure: Option<String>,
    /// Whether the failure is a timeout right after a write that had ended too late.
    pub is_late_again: bool,
    pub reopen: bool,
    /// Whether to retry soon, because no other device accepts entries and requests are refused.
    pub needed: bool,
    /// Free bytes of the device's disk.
    pub free: Option<u64>,
    /// Whether entries from the queue are being written.
    pub writing: bool,
    /// Whether the device is stopping: no entry will follow.
    pub closed: bool,
}

pub(super) struct DeviceState {
    pub queue: Mutex<Queue>,
    /// Wakes the device's task.
    pub wakeup: Notify,
    /// Bytes of each tenant in the queue.
    pub shares: ShareTable,
    pub path: String,
    pub metrics: Metrics,
}

impl DeviceState {
    pub(super) fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock()
    }

    /// Makes all lines due.
    pub(super) fn flush(&self) {
        let mut queue = self.lock();
        if queue.due < queue.lines.len() {
            queue.due = queue.lines.len();
            drop(queue);
            self.wakeup.notify_one();
        }
    }

    /// Checks that the queue has room for a line, and counts it for its tenant. Anybody may fill the queue, so that a burst
    /// at a healthy device loses nothing. The others then get their shares in the reserve. Its last share is for the tokens of
    /// the root namespace, so that operators can still act.
    pub(super) fn find_room(
        &self,
        queue: &Queue,
        tenant: Option<TenantId>,
        bytes: usize,
    ) -> Result<Option<Share>, Refusal> {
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
    pub(super) fn count_lost_entry(&self, queue: &mut Queue) {
        queue.missed += 1;
        queue.missed_total += 1;
        self.metrics.add(Metric::AuditEntriesMissed, 1);
    }

    /// Marks the device as not accepting entries, and releases the requests that wait for it.
    pub(super) fn mark_failed(&self, reason: String) {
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

    pub(super) fn mark_recovered(&self) {
        let mut queue = self.lock();
        queue.is_late_again = false;
        if queue.failure.take().is_some() {
            tracing::info!(device = self.path, "the audit device accepts entries again");
        }
    }
}

/// Bytes beyond a full queue, for the tenants that have not filled it.
const RESERVE_BYTES: usize = limits::AUDIT_QUEUE_BYTES;

/// Bytes that one tenant may have in a full queue and its reserve.
const SHARE_BYTES: usize = RESERVE_BYTES / 4;

/// Free space below which a queue counts as full. Most entries are shorter.
pub(super) const ROOM_BYTES: usize = 16 << 10;
