//! One admitted connection: many concurrent requests in both directions over one stream, each with a deadline.
//!
//! A single task reads, writes and watches the connection. Messages that wait during a write are sent together in the
//! next one; nothing waits for a timer. A connection that does not answer a ping is *suspect*: new requests use
//! another connection, and requests that may be repeated are abandoned at once. (In a simulation one lost packet
//! blocks a stream permanently.)

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::sync::{Notify, OwnedSemaphorePermit, oneshot};
use tokio::time::Instant;

use super::frame::{self, CANCEL, DECLINED, FAILED, Frame, ONE_WAY, RESPONSE};
use super::kind::MessageKind;
use super::outbox::{CancelResult, Outbox, OutgoingMessage, PushResult};
use super::serve::{HandlerTable, RequestServer};
use super::{PeerInfo, TransportConfig};
use holdfast_base::runtime::{Runtime, Stream};
use holdfast_base::sync::Mutex;

/// The reason why a call has no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The peer has not carried out the request and will not do so, so the request may be repeated.
    #[error("not sent: {0}")]
    NotSent(String),
    /// The request was sent, or may have been. The peer may have carried it out, or may still do so.
    #[error("sent, outcome unknown: {0}")]
    Unknown(String),
    /// The peer's handler returned an error.
    #[error("{0}")]
    Remote(String),
}

/// One admitted connection. Cheap to clone.
#[derive(Clone)]
pub(super) struct Mux(Arc<MuxInner>);

struct MuxInner {
    peer: PeerInfo,
    runtime: Runtime,
    config: Arc<TransportConfig>,
    out: Outbox,
    calls: Mutex<PendingCalls>,
    stop: Notify,
    retired: AtomicBool,
    /// Time at which this node began to end the connection, in nanoseconds since `created`; 0 if it has not.
    leaving: AtomicU64,
    /// Whether this node has announced to the peer that it carries out no further requests.
    parted: AtomicBool,
    /// Number of the peer's requests that are not answered yet.
    serving: Arc<AtomicUsize>,
    /// Time of the last received bytes, in nanoseconds since `created`, and by the boot clock.
    created: Instant,
    last_received: AtomicU64,
    last_received_boot: AtomicU64,
    /// Whether a part of a request was received since the last check.
    has_received: AtomicBool,
    /// Whether anything was sent since the last check.
    has_sent: AtomicBool,
}

#[derive(Default)]
struct PendingCalls {
    next: u64,
    waiting: BTreeMap<u64, (MessageKind, oneshot::Sender<Result<Bytes, CallError>>)>,
    closed: Option<String>,
}

impl Mux {
    pub(super) fn new(peer: PeerInfo, runtime: &Runtime, config: &Arc<TransportConfig>) -> Mux {
        Mux(Arc::new(MuxInner {
            peer,
            runtime: runtime.clone(),
            config: Arc::clone(config),
            out: Outbox::new(config.max_in_flight, config.max_unread, runtime.limits.frame_bytes),
            calls: Mutex::default(),
            stop: Notify::new(),
            retired: AtomicBool::new(false),
            leaving: AtomicU64::new(0),
            parted: AtomicBool::new(false),
            serving: Arc::default(),
            created: Instant::now(),
            last_received: AtomicU64::new(0),
            last_received_boot: AtomicU64::new(nanos(runtime.clock.boot())),
            has_received: AtomicBool::new(false),
            has_sent: AtomicBool::new(false),
        }))
    }

    pub(super) fn peer(&self) -> &PeerInfo {
        &self.0.peer
    }

    pub(super) fn created(&self) -> Instant {
        self.0.created
    }

    /// Returns whether new requests may use the connection.
    pub(super) fn is_usable(&self) -> bool {
        !self.0.retired.load(Ordering::Acquire) && !self.is_closing() && self.calls().closed.is_none()
    }

    /// Returns whether both handles belong to the same connection.
    pub(super) fn is_same_connection(&self, other: &Mux) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// Returns the time of the last received bytes, by the boot clock.
    pub(super) fn last_received_at(&self) -> Duration {
        Duration::from_nanos(self.0.last_received_boot.load(Ordering::Acquire))
    }

    /// Sends a request and waits for its answer.
    pub(super) async fn call(&self, kind: MessageKind, body: Bytes, deadline: Duration) -> Result<Bytes, CallError> {
        let until = Instant::now() + deadline;
        match tokio::time::timeout(deadline, self.start_call(kind, body)).await {
            Ok(pending) => pending?.wait(until.saturating_duration_since(Instant::now())).await,
            Err(_) => Err(CallError::NotSent("no space in the connection's queue in time".into())),
        }
    }

    /// Queues a request as soon as there is space. Requests of an ordered kind are handled in the order of these calls.
    pub(super) async fn start_call(&self, kind: MessageKind, body: Bytes) -> Result<PendingCall, CallError> {
        if body.len() > self.0.config.max_message {
            return Err(CallError::NotSent(format!("a message of {} bytes", body.len())));
        }
        let room = self.0.out.reserve_space(kind, body.len()).await;
        let (answer, receiver) = oneshot::channel();
        let id = {
            let mut calls = self.calls();
            if let Some(reason) = &calls.closed {
                return Err(CallError::NotSent(reason.clone()));
            }
            calls.next += 1;
            let id = calls.next;
            calls.waiting.insert(id, (kind, answer));
            id
        };
        let mut pending =
            PendingCall { mux: self.clone(), id, kind, receiver, since: self.elapsed_nanos(), done: false };
        if !self.queue_message(kind, id, 0, body, room) {
            pending.done = true;
            return Err(CallError::NotSent("the connection was closed".into()));
        }
        Ok(pending)
    }

    /// Sends a message that has no answer.
    pub(super) fn notify(&self, kind: MessageKind, body: Bytes) {
        self.queue_message(kind, 0, ONE_WAY, body, None);
    }

    /// Answers a request.
    pub(super) fn reply(&self, kind: MessageKind, id: u64, flags: u8, body: Bytes) {
        let (flags, body) = match body.len() <= self.0.config.max_message {
            true => (flags, body),
            false => (FAILED, Bytes::from_static(b"the answer is too long")),
        };
        self.queue_message(kind, id, RESPONSE | flags, body, None);
    }

    /// Closes the connection.
    pub(super) fn close(&self) {
        self.fail_calls("the connection was closed");
        self.0.stop.notify_one();
    }

    /// Accepts no new requests in either direction. The connection ends when those in progress are answered or have
    /// reached their deadline.
    pub(super) fn close_gracefully(&self) {
        let _ = self.0.leaving.compare_exchange(0, self.elapsed_nanos().max(1), Ordering::AcqRel, Ordering::Acquire);
    }

    /// Tells the peer that all its requests are answered and that this node carries out no others, so that the peer
    /// can send its remaining requests to another node. Call this only after [`Mux::has_replied_to_all`], when new requests
    /// are declined. The peer then closes the connection.
    pub(super) fn send_goodbye(&self) {
        if !self.0.parted.swap(true, Ordering::AcqRel) {
            self.queue_message(MessageKind::Ping, 0, CANCEL | ONE_WAY, Bytes::new(), None);
        }
    }

    pub(super) fn is_closed(&self) -> bool {
        self.calls().closed.is_some()
    }

    pub(super) fn is_closing(&self) -> bool {
        self.0.leaving.load(Ordering::Acquire) != 0
    }

    /// Returns whether no request is in progress in either direction.
    pub(super) fn is_idle(&self) -> bool {
        self.calls().waiting.is_empty() && self.has_replied_to_all()
    }

    /// Returns whether every request of the peer is answered, and the answers were passed to the network.
    pub(super) fn has_replied_to_all(&self) -> bool {
        self.0.serving.load(Ordering::Acquire) == 0 && self.0.out.is_written()
    }

    /// Returns the counter of the peer's requests that are not answered yet.
    pub(super) fn in_flight_counter(&self) -> Arc<AtomicUsize> {
        Arc::clone(&self.0.serving)
    }

    /// Accepts no new requests, abandons those that may be repeated, and closes after the last of the others.
    pub(super) fn close_after_pending_calls(&self) {
        if self.0.retired.swap(true, Ordering::AcqRel) {
            return;
        }
        let mut calls = self.calls();
        let given_up: Vec<u64> =
            calls.waiting.iter().filter(|(_, (kind, _))| kind.is_idempotent()).map(|(id, _)| *id).collect();
        for id in given_up {
            if let Some((kind, answer)) = calls.waiting.remove(&id) {
                // The request is sent again over another connection, which may use the same slow line.
                self.0.out.cancel(id, kind);
                let _ = answer.send(Err(CallError::Unknown("the peer has gone silent".into())));
            }
        }
    }

    /// Runs the connection until it ends, and returns the reason. `input` contains the bytes that were read after the
    /// hello.
    pub(super) async fn run(self, stream: Stream, input: BytesMut, dispatch: HandlerTable) -> &'static str {
        let _end = FailOnDrop(self.clone());
        let (read, write) = tokio::io::split(stream);
        let server = RequestServer::new(self.clone(), dispatch, Arc::clone(&self.0.config));
        let reason = tokio::select! {
            biased;
            () = self.0.stop.notified() => "closed",
            reason = self.read_loop(read, input, &server) => reason,
            reason = self.write_loop(write) => reason,
            reason = server.serve_ordered_requests() => reason,
            reason = self.ping_loop() => reason,
        };
        self.fail_calls(reason);
        reason
    }

    async fn read_loop(
        &self,
        mut stream: ReadHalf<Stream>,
        mut buffer: BytesMut,
        server: &RequestServer,
    ) -> &'static str {
        let mut answers = PartialReplies::default();
        loop {
            loop {
                match frame::take_frame(&mut buffer, frame::MAX_BODY) {
                    Ok(Some(frame)) => {
                        self.trace("recv", frame.id, frame.kind, frame.flags, &frame.body);
                        if let Err(reason) = self.handle_frame(frame, server, &mut answers) {
                            return reason;
                        }
                    }
                    Ok(None) => break,
                    Err(_) => return "the peer sent an impossible frame",
                }
            }
            if !buffer.is_empty() {
                self.0.has_received.store(true, Ordering::Release);
            }
            if buffer.capacity() - buffer.len() < READ_AHEAD / 4 {
                buffer.reserve(READ_AHEAD);
            }
            match stream.read_buf(&mut buffer).await {
                Ok(0) => return "the peer closed the connection",
                Ok(_) => self.mark_received(),
                Err(_) => return "the connection broke",
            }
        }
    }

    fn handle_frame(
        &self,
        frame: Frame,
        server: &RequestServer,
        answers: &mut PartialReplies,
    ) -> Result<(), &'static str> {
        if !frame.has_flag(RESPONSE) {
            if frame.kind == MessageKind::Ping as u8 && frame.has_flag(CANCEL) {
                let waiting = std::mem::take(&mut self.calls().waiting);
                for (_, answer) in waiting.into_values() {
                    let _ = answer.send(Err(CallError::NotSent("the peer is stopping".into())));
                }
                return Err("the peer is stopping");
            }
            if frame.kind == MessageKind::Ping as u8 {
                self.queue_message(MessageKind::Ping, frame.id, RESPONSE, Bytes::new(), None);
                return Ok(());
            }
            self.0.has_received.store(true, Ordering::Release);
            return server.receive(frame);
        }
        let (id, flags) = (frame.id, frame.flags);
        if !self.calls().waiting.contains_key(&id) {
            answers.forget(id);
            return Ok(());
        }
        let Some(body) = answers.assemble(frame, &self.0.config)? else { return Ok(()) };
        let Some((_, answer)) = self.calls().waiting.remove(&id) else { return Ok(()) };
        let text = || String::from_utf8_lossy(&body).into_owned();
        let result = match flags {
            flags if flags & DECLINED != 0 => Err(CallError::NotSent(text())),
            flags if flags & FAILED != 0 => Err(CallError::Remote(text())),
            _ => Ok(body),
        };
        let _ = answer.send(result);
        Ok(())
    }

    async fn write_loop(&self, mut stream: WriteHalf<Stream>) -> &'static str {
        let mut buffer = BytesMut::with_capacity(WRITE_AT_ONCE * 2);
        loop {
            let trace = |id, kind, flags, body: &[u8]| self.trace("send", id, kind, flags, body);
            self.0.out.fill_with_frames(&mut buffer, WRITE_AT_ONCE, trace).await;
            if stream.write_all(&buffer).await.is_err() || stream.flush().await.is_err() {
                return "the connection broke";
            }
            self.0.has_sent.store(true, Ordering::Release);
            buffer.clear();
        }
    }

    /// Pings a silent peer while an answer from it is expected, and from time to time on an idle connection. Also
    /// shows that this node is alive while the peer sends a long message and gets no answer yet: on a slow line the
    /// peer's ping waits behind that message.
    async fn ping_loop(&self) -> &'static str {
        let config = &self.0.config;
        let mut asked: Option<u64> = None;
        loop {
            tokio::time::sleep(config.ping_interval).await;
            let (now, heard) = (self.elapsed_nanos(), self.0.last_received.load(Ordering::Acquire));
            let awaits = !self.calls().waiting.is_empty();
            let tells = self.0.has_sent.swap(false, Ordering::AcqRel);
            if self.0.has_received.swap(false, Ordering::AcqRel) && !tells {
                self.queue_message(MessageKind::Ping, 0, RESPONSE, Bytes::new(), None);
            }
            if self.0.retired.load(Ordering::Acquire) && !awaits && self.0.out.is_empty() {
                return "replaced by another connection";
            }
            let leaving = self.0.leaving.load(Ordering::Acquire);
            if leaving != 0 && self.is_idle() {
                self.send_goodbye();
            }
            if leaving != 0 && now.saturating_sub(leaving) > nanos(LEAVE) {
                return "this node has closed the connection";
            }
            asked = asked.filter(|asked| heard < *asked);
            let silent = Duration::from_nanos(now.saturating_sub(heard));
            match asked {
                Some(asked) => {
                    let waited = Duration::from_nanos(now.saturating_sub(asked));
                    if waited >= config.dead_after {
                        return "the peer has gone silent";
                    }
                    if waited >= config.suspect_after {
                        self.close_after_pending_calls();
                    }
                }
                None if silent >= if awaits { config.ping_interval } else { config.idle_ping } => {
                    self.queue_message(MessageKind::Ping, 0, 0, Bytes::new(), None);
                    asked = Some(now);
                }
                None => {}
            }
        }
    }

    fn queue_message(
        &self,
        kind: MessageKind,
        id: u64,
        flags: u8,
        body: Bytes,
        room: Option<OwnedSemaphorePermit>,
    ) -> bool {
        let pushed =
            self.0.out.push(kind.queue_index(), OutgoingMessage { id, kind: kind as u8, flags, body, sent: 0, room });
        if pushed == PushResult::Unread {
            tracing::warn!(peer = self.0.peer.label, "closed the connection to a peer that does not read its answers");
            self.close();
        }
        pushed == PushResult::Queued
    }

    /// Returns an error to every waiting caller: *not sent* where that is certain, otherwise *unknown*.
    fn fail_calls(&self, reason: &str) {
        let mut calls = self.calls();
        calls.closed.get_or_insert_with(|| reason.to_string());
        let unsent: BTreeSet<u64> = self.0.out.close().into_iter().collect();
        for (id, (_, answer)) in std::mem::take(&mut calls.waiting) {
            let error = match unsent.contains(&id) {
                true => CallError::NotSent(reason.to_string()),
                false => CallError::Unknown(reason.to_string()),
            };
            let _ = answer.send(Err(error));
        }
    }

    /// Abandons a request. Returns whether it is certain that the peer does not carry it out.
    fn abandon_call(&self, id: u64, kind: MessageKind) -> CancelResult {
        self.calls().waiting.remove(&id);
        match kind {
            // A late heartbeat still keeps a follower from starting an election.
            MessageKind::Heartbeat => CancelResult::Unknown,
            _ => self.0.out.cancel(id, kind),
        }
    }

    fn mark_received(&self) {
        self.0.last_received.store(self.elapsed_nanos(), Ordering::Release);
        self.0.last_received_boot.store(nanos(self.0.runtime.clock.boot()), Ordering::Release);
    }

    fn elapsed_nanos(&self) -> u64 {
        nanos(self.0.created.elapsed())
    }

    fn trace(&self, direction: &str, id: u64, kind: u8, flags: u8, body: &[u8]) {
        if self.0.runtime.trace.is_on() {
            let (peer, digest, length) = (self.0.peer.incarnation, crc32c::crc32c(body), body.len());
            let name = MessageKind::from_u8(kind);
            self.0.runtime.trace.event(
                "rpc",
                format_args!("{direction} {peer:016x} {name:?} id={id} flags={flags} {length} {digest:08x}"),
            );
        }
    }

    fn calls(&self) -> MutexGuard<'_, PendingCalls> {
        self.0.calls.lock()
    }
}

/// A queued request. Dropping this abandons the request.
pub(super) struct PendingCall {
    mux: Mux,
    id: u64,
    kind: MessageKind,
    receiver: oneshot::Receiver<Result<Bytes, CallError>>,
    since: u64,
    done: bool,
}

impl PendingCall {
    /// Waits for the answer.
    pub(super) async fn wait(mut self, deadline: Duration) -> Result<Bytes, CallError> {
        self.wait_until(Instant::now() + deadline).await
    }

    /// Waits for the answer. The call may be dropped and repeated until it has returned.
    pub(super) async fn wait_until(&mut self, until: Instant) -> Result<Bytes, CallError> {
        let left = until.saturating_duration_since(Instant::now());
        match tokio::time::timeout(left, &mut self.receiver).await {
            Ok(answer) => {
                self.done = true;
                answer.unwrap_or_else(|_| Err(CallError::Unknown("the connection was closed".into())))
            }
            Err(_) => Err(self.time_out()),
        }
    }

    fn time_out(&mut self) -> CallError {
        self.done = true;
        // On a slow line a heartbeat behind a long message may take longer than its deadline.
        let heard = self.mux.0.last_received.load(Ordering::Acquire);
        let silent = Duration::from_nanos(self.mux.elapsed_nanos().saturating_sub(heard));
        if heard < self.since && silent >= self.mux.0.config.suspect_after {
            self.mux.close_after_pending_calls();
        }
        match self.mux.abandon_call(self.id, self.kind) {
            CancelResult::NotSent => CallError::NotSent("the peer did not read the request in time".into()),
            CancelResult::Unknown => CallError::Unknown(TIMED_OUT.into()),
        }
    }
}

impl Drop for PendingCall {
    fn drop(&mut self) {
        if !self.done {
            self.mux.abandon_call(self.id, self.kind);
        }
    }
}

/// Answers of which only a part has arrived.
#[derive(Default)]
struct PartialReplies {
    partial: BTreeMap<u64, BytesMut>,
    held: usize,
}

impl PartialReplies {
    fn assemble(&mut self, frame: Frame, config: &TransportConfig) -> Result<Option<Bytes>, &'static str> {
        let more = frame.has_flag(frame::MORE);
        if !more && !self.partial.contains_key(&frame.id) {
            return Ok(Some(frame.body));
        }
        self.held += frame.body.len();
        let whole = self.partial.entry(frame.id).or_default();
        if self.held > config.max_in_flight as usize || whole.len() + frame.body.len() > config.max_message {
            return Err("the peer's answer is too long");
        }
        whole.extend_from_slice(&frame.body);
        if more {
            return Ok(None);
        }
        Ok(self.partial.remove(&frame.id).map(|whole| {
            self.held -= whole.len();
            whole.freeze()
        }))
    }

    fn forget(&mut self, id: u64) {
        if let Some(whole) = self.partial.remove(&id) {
            self.held -= whole.len();
        }
    }
}

/// Returns an error to every waiting caller, even if the connection's task is dropped or panics.
struct FailOnDrop(Mux);

impl Drop for FailOnDrop {
    fn drop(&mut self) {
        self.0.fail_calls("the connection was closed");
    }
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

/// Text of [`CallError::Unknown`] after a deadline.
pub(super) const TIMED_OUT: &str = "no answer in time";
/// Time that requests in progress may still take on a connection that is about to end.
pub(super) const LEAVE: Duration = Duration::from_secs(2);
/// Number of buffer bytes that are reserved for each read.
const READ_AHEAD: usize = 64 << 10;
/// Approximate number of bytes in one write.
const WRITE_AT_ONCE: usize = 64 << 10;
