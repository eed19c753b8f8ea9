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

/// Reports to the waiting request that a device has written its entry. If all clones are dropped without a vote, no
/// device will write it, and the request gets the reasons.
#[derive(Clone)]
pub(in crate::audit) struct WriteAck(Arc<AckState>);

#[derive(Default)]
struct AckState(Mutex<PendingAck>);

/// The request that still waits, and the reasons so far.
type PendingAck = (Option<oneshot::Sender<Result<(), RefusalReasons>>>, RefusalReasons);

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
    pub(in crate::audit) fn new() -> (WriteAck, oneshot::Receiver<Result<(), RefusalReasons>>) {
        let (sender, accepted) = oneshot::channel();
        (WriteAck(Arc::new(AckState(Mutex::new((Some(sender), RefusalReasons::new()))))), accepted)
    }

    pub(super) fn accept(&self) {
        if let Some(waiting) = self.0.lock().0.take() {
            let _ = waiting.send(Ok(()));
        }
    }

    pub(super) fn refuse(&self, device: &str, reason: Refusal) {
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
