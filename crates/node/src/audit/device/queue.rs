//! The queue of a device, and the acknowledgements that requests wait for.

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, MutexGuard};

use bytes::Bytes;
use tokio::sync::{Notify, oneshot};

use holdfast_base::limits;
use holdfast_base::runtime::shares::TenantId;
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
    #[error("too many entries of the same tenant or client wait to be written")]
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
    pub owner: Owner,
    /// Whether the line has taken room in the reserve.
    pub is_in_reserve: bool,
}

/// The caller whose share of the queue a line takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::audit) enum Owner {
    /// The server itself, and tokens of the root namespace.
    Root,
    Tenant(TenantId),
    /// A client without a valid token, by its address. Its path does not count, because it could then fill the share of
    /// any tenant.
    Client(Option<IpAddr>),
}

impl Owner {
    pub(in crate::audit) fn client(address: &str) -> Owner {
        Owner::Client(address.parse().ok().map(|address: IpAddr| match address.to_canonical() {
            // One host has a whole network of IPv6.
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
            address => address,
        }))
    }
}

#[derive(Default)]
pub(super) struct Queue {
    pub lines: VecDeque<QueuedLine>,
    /// Number of the first lines that are due. The others wait for a later line, to share its write and its sync.
    pub due: usize,
    pub bytes: usize,
    /// The parts of `bytes` by owner.
    held: BTreeMap<Owner, usize>,
    /// Bytes that all clients without a token have in the reserve.
    client_reserve: usize,
    /// Entries lost since the last written entry, because the queue was full.
    pub missed: u64,
    /// All entries that this device has lost.
    pub missed_total: u64,
    /// Why the device does not accept entries now.
    pub failure: Option<String>,
    /// Number of writes in a row that have missed their deadline, if the failure is such a timeout.
    pub missed_deadlines: u32,
    pub reopen: bool,
    /// Number of checks that callers have asked for, and the last one that is done.
    pub checks_asked: u64,
    pub checks_done: u64,
    /// Whether to retry soon, because no other device accepts entries and requests are refused.
    pub needed: bool,
    /// Free bytes of the device's disk.
    pub free: Option<u64>,
    /// Whether entries from the queue are being written.
    pub writing: bool,
    /// Whether the device is stopping: no entry will follow.
    pub closed: bool,
}

impl Queue {
    /// Checks that the queue has room for a line, and returns whether that room is in the reserve. Anybody may fill the queue,
    /// so that a burst at a healthy device loses nothing. The others then get their shares in the reserve. Its last share is
    /// for the tokens of the root namespace, so that operators can still act.
    pub(super) fn find_room(&self, owner: Owner, bytes: usize) -> Result<bool, Refusal> {
        let total = self.bytes + bytes;
        if total <= limits::AUDIT_QUEUE_BYTES || self.lines.is_empty() {
            return Ok(false);
        }
        let most = limits::AUDIT_QUEUE_BYTES + RESERVE_BYTES - if owner == Owner::Root { 0 } else { SHARE_BYTES };
        // The lines of a blocked device wait through no fault of a tenant.
        if total > most || self.failure.is_some() {
            return Err(Refusal::QueueFull);
        }
        let exceeds = |held: usize, share: usize| held > 0 && held + bytes > share;
        let held = self.held.get(&owner).copied().unwrap_or(0);
        match owner {
            Owner::Root if exceeds(held, SHARE_BYTES) => Err(Refusal::QueueFull),
            Owner::Tenant(_) if exceeds(held, SHARE_BYTES) => Err(Refusal::ShareFull),
            Owner::Client(_) if exceeds(held, CLIENT_BYTES) || exceeds(self.client_reserve, SHARE_BYTES) => {
                Err(Refusal::ShareFull)
            }
            _ => Ok(true),
        }
    }

    pub(super) fn push(&mut self, line: QueuedLine) {
        self.bytes += line.text.len();
        self.client_reserve += line.client_reserve();
        *self.held.entry(line.owner).or_default() += line.text.len();
        self.lines.push_back(line);
    }

    pub(super) fn pop(&mut self) -> Option<QueuedLine> {
        let line = self.lines.pop_front()?;
        self.due = self.due.saturating_sub(1);
        self.bytes -= line.text.len();
        self.client_reserve -= line.client_reserve();
        match self.held.get_mut(&line.owner) {
            Some(held) if *held > line.text.len() => *held -= line.text.len(),
            _ => _ = self.held.remove(&line.owner),
        }
        Some(line)
    }
}

impl QueuedLine {
    fn client_reserve(&self) -> usize {
        if self.is_in_reserve && matches!(self.owner, Owner::Client(_)) { self.text.len() } else { 0 }
    }
}

pub(super) struct DeviceState {
    pub queue: Mutex<Queue>,
    /// Wakes the device's task.
    pub wakeup: Notify,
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
        queue.missed_deadlines = 0;
        if queue.failure.take().is_some() {
            tracing::info!(device = self.path, "the audit device accepts entries again");
        }
    }
}

/// Bytes beyond a full queue, for the tenants that have not filled it.
const RESERVE_BYTES: usize = limits::AUDIT_QUEUE_BYTES;

/// Bytes that one tenant may have in a full queue and its reserve.
const SHARE_BYTES: usize = RESERVE_BYTES / 4;

/// The same for one client without a token. All of them together have one share of the reserve.
const CLIENT_BYTES: usize = SHARE_BYTES / 4;

/// Free space below which a queue counts as full. Most entries are shorter.
pub(super) const ROOM_BYTES: usize = 16 << 10;
