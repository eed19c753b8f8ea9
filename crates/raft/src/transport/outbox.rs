//! The send queues of a connection: one for each lane. Lanes take turns, chunk by chunk.

use std::collections::VecDeque;
use std::sync::{Arc, MutexGuard};

use bytes::{Bytes, BytesMut};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

use super::frame::{self, CANCEL, MORE, RESPONSE};
use super::kind::{LANES, MessageKind};
use holdfast_base::sync::Mutex;

/// A message to send.
pub(super) struct OutgoingMessage {
    pub(super) id: u64,
    pub(super) kind: u8,
    pub(super) flags: u8,
    /// The whole message.
    pub(super) body: Bytes,
    /// Number of its bytes that have been passed to the stream.
    pub(super) sent: usize,
    /// The message's share of the lane's capacity, released when the message has been sent.
    pub(super) room: Option<OwnedSemaphorePermit>,
}

impl OutgoingMessage {
    /// Returns the number of bytes that count towards the limit of unread messages: zero for a message with its own
    /// share of a lane.
    fn unread_bytes(&self) -> usize {
        if self.room.is_some() { 0 } else { self.body.len() + OVERHEAD }
    }
}

/// The queues of one connection.
pub(super) struct Outbox {
    state: Mutex<OutboxState>,
    ready: Notify,
    room: [Arc<Semaphore>; LANES],
    capacity: u32,
    max_unread: usize,
    frame_bytes: usize,
}

struct OutboxState {
    lanes: [VecDeque<OutgoingMessage>; LANES],
    turn: usize,
    /// Size of the waiting messages without a share of a lane (answers and notices), in bytes.
    unread: usize,
    /// Whether the result of the last [`Outbox::fill_with_frames`] may still be in the process of being written.
    writing: bool,
    closed: bool,
}

/// The result of queueing a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PushResult {
    Queued,
    Closed,
    /// The peer leaves too many bytes unread.
    Unread,
}

/// Whether an abandoned request can still be carried out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CancelResult {
    /// The peer has not received the whole request and will not carry it out.
    NotSent,
    /// The peer may have received the whole request.
    Unknown,
}

impl Outbox {
    /// Creates queues for at most `capacity` bytes of requests in each lane, and `max_unread` bytes of other messages.
    /// Each frame has at most `frame_bytes` of a message.
    pub(super) fn new(capacity: u32, max_unread: usize, frame_bytes: usize) -> Outbox {
        Outbox {
            state: Mutex::new(OutboxState {
                lanes: Default::default(),
                turn: 0,
                unread: 0,
                writing: false,
                closed: false,
            }),
            ready: Notify::new(),
            room: std::array::from_fn(|_| Arc::new(Semaphore::new(capacity as usize))),
            capacity,
            max_unread,
            frame_bytes,
        }
    }

    /// Waits until there is space for a request of `length` bytes. Returns `None` if the connection is closed.
    pub(super) async fn reserve_space(&self, kind: MessageKind, length: usize) -> Option<OwnedSemaphorePermit> {
        let bytes = u32::try_from(length.saturating_add(OVERHEAD)).unwrap_or(u32::MAX).min(self.capacity);
        Arc::clone(&self.room[kind.queue_index()]).acquire_many_owned(bytes).await.ok()
    }

    /// Queues a message, if the connection is open and the peer reads its messages.
    pub(super) fn push(&self, lane: usize, message: OutgoingMessage) -> PushResult {
        let mut state = self.state();
        if state.closed {
            return PushResult::Closed;
        }
        let unread = state.unread + message.unread_bytes();
        // A single answer is always accepted, whatever its length.
        if unread > self.max_unread && state.unread > 0 {
            return PushResult::Unread;
        }
        state.unread = unread;
        state.lanes[lane].push_back(message);
        drop(state);
        self.ready.notify_one();
        PushResult::Queued
    }

    /// Removes a request whose caller has given up.
    pub(super) fn cancel(&self, id: u64, kind: MessageKind) -> CancelResult {
        let mut state = self.state();
        let state = &mut *state;
        let lane = &mut state.lanes[kind.queue_index()];
        let Some(at) = lane.iter().position(|message| message.id == id && message.flags & RESPONSE == 0) else {
            return CancelResult::Unknown;
        };
        if lane[at].sent == 0 {
            let taken = lane.remove(at).map_or(0, |message| message.unread_bytes());
            state.unread = state.unread.saturating_sub(taken);
        } else {
            // The peer has received a part, so this node must tell it to drop the request.
            let message = &mut lane[at];
            let counted = message.unread_bytes();
            (message.body, message.sent, message.flags, message.room) = (Bytes::new(), 0, CANCEL, None);
            state.unread = (state.unread + OVERHEAD).saturating_sub(counted);
        }
        CancelResult::NotSent
    }

    /// Fills `buffer` with the next frames, up to about `limit` bytes. Waits for the first frame. `sent` is called
    /// with each frame.
    pub(super) async fn fill_with_frames(
        &self,
        buffer: &mut BytesMut,
        limit: usize,
        mut sent: impl FnMut(u64, u8, u8, &[u8]),
    ) {
        loop {
            {
                let mut state = self.state();
                while buffer.len() < limit && state.put_next_frame(buffer, self.frame_bytes, &mut sent) {}
                state.writing = !buffer.is_empty();
            }
            if !buffer.is_empty() {
                return;
            }
            self.ready.notified().await;
        }
    }

    /// Returns whether nothing waits to be sent.
    pub(super) fn is_empty(&self) -> bool {
        self.state().lanes.iter().all(VecDeque::is_empty)
    }

    /// Returns whether everything was written: nothing waits, and the last result of [`Outbox::fill_with_frames`] has been written.
    pub(super) fn is_written(&self) -> bool {
        let state = self.state();
        !state.writing && state.lanes.iter().all(VecDeque::is_empty)
    }

    /// Closes the queues. Returns the ids of the requests that were certainly not carried out.
    pub(super) fn close(&self) -> Vec<u64> {
        let mut state = self.state();
        state.closed = true;
        for room in &self.room {
            room.close();
        }
        let lanes = std::mem::take(&mut state.lanes);
        lanes.iter().flatten().filter(|message| message.flags & RESPONSE == 0).map(|message| message.id).collect()
    }

    fn state(&self) -> MutexGuard<'_, OutboxState> {
        self.state.lock()
    }
}

impl OutboxState {
    /// Appends one frame of the lane whose turn it is. Returns false if there is nothing to send.
    fn put_next_frame(
        &mut self,
        buffer: &mut BytesMut,
        frame_bytes: usize,
        sent: &mut impl FnMut(u64, u8, u8, &[u8]),
    ) -> bool {
        for step in 0..LANES {
            let lane = (self.turn + step) % LANES;
            let Some(message) = self.lanes[lane].front_mut() else { continue };
            let end = message.body.len().min(message.sent + frame_bytes);
            let last = end == message.body.len();
            let flags = if last { message.flags } else { message.flags | MORE };
            let piece = &message.body[message.sent..end];
            frame::put_frame(buffer, message.id, message.kind, flags, piece);
            sent(message.id, message.kind, flags, piece);
            message.sent = end;
            if last && let Some(message) = self.lanes[lane].pop_front() {
                self.unread = self.unread.saturating_sub(message.unread_bytes());
            }
            self.turn = (lane + 1) % LANES;
            return true;
        }
        false
    }
}

/// Number of bytes that each message counts in addition to its body, so that very many small messages are limited too.
const OVERHEAD: usize = 128;

#[cfg(test)]
mod tests {
    use super::*;

    const CHUNK: usize = 64;

    fn message(id: u64, length: usize) -> OutgoingMessage {
        OutgoingMessage { id, kind: 0, flags: 0, body: vec![0; length].into(), sent: 0, room: None }
    }

    async fn order(outbox: &Outbox) -> Vec<(u64, bool)> {
        let (mut buffer, mut order) = (BytesMut::new(), Vec::new());
        outbox.fill_with_frames(&mut buffer, usize::MAX, |id, _, flags, _| order.push((id, flags & MORE != 0))).await;
        order
    }

    #[tokio::test]
    async fn a_long_message_delays_only_its_own_lane() {
        let outbox = Outbox::new(1 << 20, 1 << 20, CHUNK);
        outbox.push(3, message(1, 3 * CHUNK));
        outbox.push(3, message(2, 1));
        outbox.push(0, message(3, 1));
        assert_eq!(order(&outbox).await, [(3, false), (1, true), (1, true), (1, false), (2, false)]);
    }

    #[tokio::test]
    async fn a_message_is_written_only_when_the_next_one_is_awaited() {
        let outbox = Outbox::new(1 << 20, 1 << 20, CHUNK);
        assert!(outbox.is_written(), "there was no message yet");
        outbox.push(0, message(1, 1));
        assert!(!outbox.is_written());
        let mut buffer = BytesMut::new();
        outbox.fill_with_frames(&mut buffer, usize::MAX, |_, _, _, _| ()).await;
        assert!(outbox.is_empty() && !outbox.is_written(), "its bytes are still being written");
        buffer.clear();
        let next = outbox.fill_with_frames(&mut buffer, usize::MAX, |_, _, _, _| ());
        assert!(futures_util::FutureExt::now_or_never(next).is_none());
        assert!(outbox.is_written());
    }

    #[tokio::test]
    async fn abandoned_and_closed_requests_get_different_results() {
        let outbox = Outbox::new(1 << 20, 1 << 20, CHUNK);
        let kind = MessageKind::Forward;
        outbox.push(kind.queue_index(), message(1, 2 * CHUNK));
        outbox.push(kind.queue_index(), message(2, 1));
        let mut buffer = BytesMut::new();
        outbox.fill_with_frames(&mut buffer, 1, |_, _, _, _| ()).await;
        assert_eq!(outbox.cancel(1, kind), CancelResult::NotSent);
        assert_eq!(outbox.cancel(2, kind), CancelResult::NotSent);
        let (mut buffer, mut flags_seen) = (BytesMut::new(), Vec::new());
        outbox.fill_with_frames(&mut buffer, usize::MAX, |id, _, flags, _| flags_seen.push((id, flags))).await;
        assert_eq!(flags_seen, [(1, CANCEL)]);
        assert_eq!(outbox.cancel(1, kind), CancelResult::Unknown);
        outbox.push(kind.queue_index(), message(3, 1));
        assert_eq!(outbox.close(), [3]);
        assert_eq!(outbox.push(0, message(4, 1)), PushResult::Closed);
        assert!(outbox.reserve_space(kind, 1).await.is_none());
    }

    #[tokio::test]
    async fn answers_to_a_peer_that_does_not_read_are_limited() {
        let outbox = Outbox::new(1 << 20, 1000, CHUNK);
        let push = |length| outbox.push(0, message(1, length));
        assert_eq!(push(5000), PushResult::Queued, "one long answer");
        assert_eq!(push(1), PushResult::Unread);
        outbox.fill_with_frames(&mut BytesMut::new(), usize::MAX, |_, _, _, _| ()).await;
        let taken = (0..).take_while(|_| push(0) == PushResult::Queued).count();
        assert_eq!(taken, 1000 / OVERHEAD);
    }
}
