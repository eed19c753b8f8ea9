//! The open connections of all listeners: ends them, and closes idle ones to make room for others.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, MutexGuard};

use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use holdfast_base::limits::http as limits;
use holdfast_base::sync::Mutex;
use holdfast_base::telemetry::{Metric, Metrics};

/// The number of running requests of a connection, and the end of the last one.
#[derive(Debug)]
pub struct ConnectionUsage {
    in_flight: AtomicUsize,
    last_end: Mutex<Instant>,
}

/// Replaces the number of requests when the connection has been chosen for closing; it then accepts no request.
const GONE: usize = usize::MAX;

impl ConnectionUsage {
    fn new() -> ConnectionUsage {
        ConnectionUsage { in_flight: AtomicUsize::new(0), last_end: Mutex::new(Instant::now()) }
    }

    /// Starts a request. Returns false if the connection has been chosen for closing.
    pub fn begin(&self) -> bool {
        let more = |under_way| (under_way != GONE).then(|| under_way + 1);
        self.in_flight.fetch_update(Ordering::AcqRel, Ordering::Acquire, more).is_ok()
    }

    pub fn end(&self) {
        *self.last_end.lock() = Instant::now();
        self.in_flight.fetch_sub(1, Ordering::AcqRel);
    }

    /// Returns the time at which the last request ended, or `None` while a request runs.
    pub fn idle_since(&self) -> Option<Instant> {
        let last_end = *self.last_end.lock();
        (self.in_flight.load(Ordering::Acquire) == 0).then_some(last_end)
    }

    /// Chooses the connection for closing. Returns false if a request runs.
    fn try_mark_closing(&self) -> bool {
        self.in_flight.compare_exchange(0, GONE, Ordering::AcqRel, Ordering::Acquire).is_ok()
    }
}

/// The connections are ordered by arrival. The order in which a broadcast channel wakes its receivers would differ
/// between two runs of a simulation.
pub(crate) struct Connections {
    metrics: Metrics,
    open: AtomicUsize,
    none_left: Notify,
    state: Mutex<ConnectionTable>,
}

#[derive(Default)]
struct ConnectionTable {
    next: u64,
    stopping: bool,
    all: BTreeMap<u64, OpenConnection>,
}

/// The shared part of an open connection.
struct OpenConnection {
    /// The number of its listener.
    listener: usize,
    usage: Arc<ConnectionUsage>,
    /// Dropping this ends the connection after its running requests.
    stop: Option<oneshot::Sender<()>>,
    /// Dropping this closes the connection at once.
    abort: Option<oneshot::Sender<()>>,
}

/// The part of an open connection that belongs to its task.
pub(crate) struct ConnectionHandle {
    /// Removes the connection from the list on drop.
    pub guard: ConnectionGuard,
    /// Counts the requests of the connection.
    pub usage: Arc<ConnectionUsage>,
    /// Completes when the connection has to end after its running requests.
    pub stop: oneshot::Receiver<()>,
    /// Completes when the connection has to end at once.
    pub aborted: oneshot::Receiver<()>,
}

/// Removes the connection from the list on drop.
pub(crate) struct ConnectionGuard {
    id: u64,
    connections: Arc<Connections>,
}

impl Connections {
    pub fn new(metrics: Metrics) -> Connections {
        metrics.set(Metric::HttpConnections, 0.0);
        Connections { metrics, open: AtomicUsize::new(0), none_left: Notify::new(), state: Mutex::default() }
    }

    /// Adds a connection; `None` if the listeners are stopping.
    pub fn register(self: &Arc<Self>, listener: usize) -> Option<ConnectionHandle> {
        let mut state = self.lock();
        if state.stopping {
            return None;
        }
        let id = state.next;
        state.next += 1;
        let ((stop, stopped), (break_off, broken_off)) = (oneshot::channel(), oneshot::channel());
        let usage = Arc::new(ConnectionUsage::new());
        let open = OpenConnection { listener, usage: Arc::clone(&usage), stop: Some(stop), abort: Some(break_off) };
        state.all.insert(id, open);
        self.open.fetch_add(1, Ordering::Relaxed);
        self.metrics.add_to_gauge(Metric::HttpConnections, 1.0);
        Some(ConnectionHandle {
            guard: ConnectionGuard { id, connections: Arc::clone(self) },
            usage,
            stop: stopped,
            aborted: broken_off,
        })
    }

    pub fn open_count(&self) -> usize {
        self.open.load(Ordering::Relaxed)
    }

    /// Closes some idle connections of a listener, first those that have been idle longest, so that idle clients do not
    /// block others. New connections have some time for their first request.
    pub fn close_idle(&self, listener: usize) {
        let mut state = self.lock();
        let of_listener = state.all.iter().filter(|(_, open)| open.listener == listener);
        let mut idle: Vec<(Instant, u64)> =
            of_listener.filter_map(|(id, open)| Some((open.usage.idle_since()?, *id))).collect();
        idle.retain(|(since, _)| since.elapsed() >= limits::ROOM_IDLE);
        idle.sort_unstable();
        // Closes several at once, because each call looks at all connections.
        let wanted = idle.len().div_ceil(16).min(limits::ROOM_AT_ONCE);
        for (_, id) in &idle[..wanted] {
            if let Some(open) = state.all.get_mut(id).filter(|open| open.usage.try_mark_closing()) {
                open.abort = None;
            }
        }
    }

    /// Accepts no more connections, and ends all after their running requests.
    pub fn stop_all(&self) {
        let mut state = self.lock();
        state.stopping = true;
        state.all.values_mut().for_each(|open| open.stop = None);
    }

    /// Ends the connections of one listener after their running requests.
    pub fn stop_listener(&self, listener: usize) {
        self.lock().all.values_mut().filter(|open| open.listener == listener).for_each(|open| open.stop = None);
    }

    /// Closes all connections at once.
    pub fn abort_all(&self) {
        self.lock().all.values_mut().for_each(|open| open.abort = None);
    }

    /// Waits until no connection is open.
    pub async fn wait_until_empty(&self) {
        while self.open.load(Ordering::Acquire) > 0 {
            self.none_left.notified().await;
        }
    }

    fn lock(&self) -> MutexGuard<'_, ConnectionTable> {
        self.state.lock()
    }
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        self.connections.lock().all.remove(&self.id);
        self.connections.metrics.add_to_gauge(Metric::HttpConnections, -1.0);
        if self.connections.open.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.connections.none_left.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_is_closed_between_requests_only() {
        let usage = ConnectionUsage::new();
        assert!(usage.begin() && !usage.try_mark_closing());
        usage.end();
        assert!(usage.idle_since().is_some() && usage.try_mark_closing());
        assert!(!usage.begin() && !usage.try_mark_closing() && usage.idle_since().is_none());
    }
}
