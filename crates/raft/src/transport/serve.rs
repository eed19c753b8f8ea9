//! Receives the requests of a connection: assembles them within limits, and passes them to their handlers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesOrdered;
use futures_util::{FutureExt, StreamExt};
use tokio::sync::mpsc;

use super::frame::{CANCEL, DECLINED, FAILED, Frame, MORE, ONE_WAY};
use super::kind::{LANES, MessageKind};
use super::mux::Mux;
use super::{PeerInfo, TransportConfig, diverged};
use holdfast_base::sync::{Mutex, RwLock};

/// Number of probes that may run beyond `max_requests`, so that load alone fails no health check.
const PROBE_RESERVE: usize = 16;

/// Handles requests of one kind. It gets the sender and the request. An error is sent back as text.
pub type Handler = Arc<dyn Fn(PeerInfo, Bytes) -> BoxFuture<'static, Result<Bytes, String>> + Send + Sync>;

/// The handlers of a node, by kind. Cheap to clone; all clones share the handlers.
#[derive(Clone, Default)]
pub(super) struct HandlerTable {
    handlers: Arc<RwLock<BTreeMap<MessageKind, Handler>>>,
    is_diverged: Arc<AtomicBool>,
}

impl HandlerTable {
    /// Registers or replaces a handler.
    pub(super) fn register(&self, kind: MessageKind, handler: Handler) {
        self.handlers.write().insert(kind, handler);
    }

    pub(super) fn clear(&self) {
        let handlers = std::mem::take(&mut *self.handlers.write());
        drop(handlers);
    }

    pub(super) fn unregister(&self, kind: MessageKind) {
        self.handlers.write().remove(&kind);
    }

    /// Hides the handlers of the kinds that a diverged node does not answer, including those that are registered later.
    pub(super) fn restrict_to_diverged(&self) {
        self.is_diverged.store(true, Ordering::Release);
    }

    fn get(&self, kind: MessageKind) -> Option<Handler> {
        if self.is_diverged.load(Ordering::Acquire) && !diverged::is_answered(kind) {
            return None;
        }
        self.handlers.read().get(&kind).cloned()
    }
}

/// The requests of one connection that this node serves.
pub(super) struct RequestServer {
    mux: Mux,
    dispatch: HandlerTable,
    config: Arc<TransportConfig>,
    /// Size of the requests that are being received or handled, in bytes, and the number being handled.
    held: Arc<AtomicUsize>,
    running: Arc<AtomicUsize>,
    parts: Mutex<PartialRequests>,
    ordered: [mpsc::UnboundedSender<OrderedRequest>; LANES],
    queues: Mutex<Option<[mpsc::UnboundedReceiver<OrderedRequest>; LANES]>>,
}

type OrderedRequest = (MessageKind, u64, u8, UsageGuard, BoxFuture<'static, Result<Bytes, String>>);

#[derive(Default)]
struct PartialRequests {
    partial: BTreeMap<u64, (BytesMut, UsageGuard)>,
    /// Requests whose first frames were declined; their remaining frames are ignored.
    declined: BTreeSet<u64>,
}

impl RequestServer {
    pub(super) fn new(mux: Mux, dispatch: HandlerTable, config: Arc<TransportConfig>) -> RequestServer {
        let mut queues = Vec::with_capacity(LANES);
        let ordered = std::array::from_fn(|_| {
            let (sender, queue) = mpsc::unbounded_channel();
            queues.push(queue);
            sender
        });
        let (held, running, parts) = (Arc::default(), mux.in_flight_counter(), Mutex::default());
        RequestServer {
            mux,
            dispatch,
            config,
            held,
            running,
            parts,
            ordered,
            queues: Mutex::new(queues.try_into().ok()),
        }
    }

    /// Processes a frame of a request.
    pub(super) fn receive(&self, frame: Frame) -> Result<(), &'static str> {
        let Some(kind) = MessageKind::from_u8(frame.kind) else {
            if !frame.has_flag(MORE | ONE_WAY | CANCEL) {
                self.mux.reply(MessageKind::Status, frame.id, DECLINED, "an unknown kind of request".into());
            }
            return Ok(());
        };
        if let Some((body, held)) = self.assemble_request(kind, &frame)? {
            self.handle(kind, frame.id, frame.flags, body, held);
        }
        Ok(())
    }

    /// Handles ordered requests one after another in each lane. Runs until the connection ends.
    pub(super) async fn serve_ordered_requests(&self) -> &'static str {
        let queues = self.queues.lock().take();
        let Some([first, second, third, fourth]) = queues else { return "registered twice" };
        tokio::select! {
            biased;
            () = self.serve_ordered_queue(first) => {}
            () = self.serve_ordered_queue(second) => {}
            () = self.serve_ordered_queue(third) => {}
            () = self.serve_ordered_queue(fourth) => {}
        }
        "closed"
    }

    async fn serve_ordered_queue(&self, mut queue: mpsc::UnboundedReceiver<OrderedRequest>) {
        let mut running = FuturesOrdered::new();
        loop {
            tokio::select! {
                biased;
                next = queue.recv() => {
                    let Some((kind, id, flags, held, future)) = next else { return };
                    running.push_back(async move { (kind, id, flags, held, future.await) });
                }
                Some((kind, id, flags, held, result)) = running.next(), if !running.is_empty() => {
                    drop(held);
                    if flags & ONE_WAY == 0 {
                        send_reply(&self.mux, kind, id, result);
                    }
                }
            }
        }
    }

    fn assemble_request(&self, kind: MessageKind, frame: &Frame) -> Result<Option<(Bytes, UsageGuard)>, &'static str> {
        let mut parts = self.parts.lock();
        let (id, more) = (frame.id, frame.has_flag(MORE));
        if frame.has_flag(CANCEL) {
            parts.partial.remove(&id);
            parts.declined.remove(&id);
            return Ok(None);
        }
        if parts.declined.contains(&id) {
            if !more {
                parts.declined.remove(&id);
            }
            return Ok(None);
        }
        if parts.partial.get(&id).map_or(0, |(whole, _)| whole.len()) + frame.body.len() > self.config.max_message {
            return Err("the peer exceeds its limit of bytes in flight");
        }
        if self.held.load(Ordering::Acquire) + frame.body.len() > self.config.max_in_flight as usize {
            parts.partial.remove(&id);
            if more && parts.declined.len() < self.config.max_requests {
                parts.declined.insert(id);
            }
            self.decline_frame(kind, frame, "the peer is overloaded");
            return Ok(None);
        }
        if !more && !parts.partial.contains_key(&id) {
            return Ok(Some((frame.body.clone(), UsageGuard::new(&self.held, frame.body.len()))));
        }
        if parts.partial.len() >= self.config.max_requests {
            return Err("the peer exceeds its limit of bytes in flight");
        }
        let (whole, held) =
            parts.partial.entry(id).or_insert_with(|| (BytesMut::new(), UsageGuard::new(&self.held, 0)));
        whole.extend_from_slice(&frame.body);
        held.grow(frame.body.len());
        match more {
            true => Ok(None),
            false => Ok(parts.partial.remove(&id).map(|(whole, held)| (whole.freeze(), held))),
        }
    }

    fn handle(&self, kind: MessageKind, id: u64, flags: u8, body: Bytes, held: UsageGuard) {
        let peer = self.mux.peer();
        if peer.purpose != kind.purpose() {
            return self.decline_request(kind, id, flags, "this kind of request is not allowed on this connection");
        }
        if self.mux.is_closing() {
            return self.decline_request(kind, id, flags, "the connection is about to be closed");
        }
        // The request is counted before its handler is looked up. So when all handlers are removed and no request is
        // running, no request can start any more.
        let running = UsageGuard::new(&self.running, 1);
        let Some(handler) = self.dispatch.get(kind) else {
            return self.decline_request(kind, id, flags, "not ready for this kind of request");
        };
        let reserve = if kind == MessageKind::Probe { PROBE_RESERVE } else { 0 };
        if self.running.load(Ordering::Acquire) > self.config.max_requests.saturating_add(reserve) {
            return self.decline_request(kind, id, flags, "the peer is overloaded");
        }
        let mut future = handler(peer.clone(), body);
        if kind.is_ordered() {
            let future: BoxFuture<'static, _> = Box::pin(async move {
                let result = future.await;
                drop(running);
                result
            });
            let _ = self.ordered[kind.queue_index()].send((kind, id, flags, held, future));
            return;
        }
        // Reads wait for these requests, and most are answered at once: a task would cost more than the answer.
        if matches!(kind, MessageKind::Heartbeat | MessageKind::ReadIndex)
            && flags & ONE_WAY == 0
            && let Some(result) = (&mut future).now_or_never()
        {
            drop(held);
            send_reply(&self.mux, kind, id, result);
            return;
        }
        let mux = self.mux.clone();
        tokio::spawn(async move {
            let result = future.await;
            drop(held);
            if flags & ONE_WAY == 0 {
                send_reply(&mux, kind, id, result);
            }
            drop(running);
        });
    }

    fn decline_frame(&self, kind: MessageKind, frame: &Frame, reason: &'static str) {
        self.decline_request(kind, frame.id, frame.flags, reason);
    }

    fn decline_request(&self, kind: MessageKind, id: u64, flags: u8, reason: &'static str) {
        if flags & ONE_WAY == 0 {
            self.mux.reply(kind, id, DECLINED, Bytes::from_static(reason.as_bytes()));
        }
    }
}

fn send_reply(mux: &Mux, kind: MessageKind, id: u64, result: Result<Bytes, String>) {
    match result {
        Ok(body) => mux.reply(kind, id, 0, body),
        Err(reason) => mux.reply(kind, id, FAILED, reason.into()),
    }
}

/// A share of a limit, released when dropped.
struct UsageGuard(Arc<AtomicUsize>, usize);

impl UsageGuard {
    fn new(of: &Arc<AtomicUsize>, amount: usize) -> UsageGuard {
        of.fetch_add(amount, Ordering::AcqRel);
        UsageGuard(Arc::clone(of), amount)
    }

    fn grow(&mut self, amount: usize) {
        self.0.fetch_add(amount, Ordering::AcqRel);
        self.1 += amount;
    }
}

impl Drop for UsageGuard {
    fn drop(&mut self) {
        self.0.fetch_sub(self.1, Ordering::AcqRel);
    }
}
