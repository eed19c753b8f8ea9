//! The connection to one peer. At most one connection accepts new requests. It is opened when needed, with a pause
//! after each failure.

use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;

use super::mux::{CallError, Mux};
use super::{DialError, MessageKind, Transport, TransportConfig};
use crate::types::Incarnation;
use holdfast_base::sync::Mutex;

/// The connection to one peer.
pub(super) struct PeerLink {
    peer: Incarnation,
    state: Mutex<LinkState>,
}

struct LinkState {
    mux: Option<Mux>,
    dialling: bool,
    waiting: Vec<oneshot::Sender<Result<Mux, String>>>,
    failures: u32,
    not_before: Instant,
    last_error: String,
    /// The start of the last attempt to connect, if the address was unreachable.
    unreachable_at: Option<Instant>,
    closed: bool,
    /// The order of the address record that was used in the failed attempts.
    record: (u64, u64),
}

enum ConnectStep {
    Use(Mux),
    Fail(String),
    Wait(oneshot::Receiver<Result<Mux, String>>, bool),
}

impl PeerLink {
    fn new(peer: Incarnation) -> PeerLink {
        let state = LinkState {
            mux: None,
            dialling: false,
            waiting: Vec::new(),
            failures: 0,
            not_before: Instant::now(),
            last_error: String::new(),
            unreachable_at: None,
            closed: false,
            record: (0, 0),
        };
        PeerLink { peer, state: Mutex::new(state) }
    }

    /// Returns the open connection, if it accepts new requests.
    pub(super) fn mux(&self) -> Option<Mux> {
        self.state().mux.clone().filter(Mux::is_usable)
    }

    pub(super) fn close(&self, reason: &str) {
        let mut state = self.state();
        state.closed = true;
        state.last_error = reason.to_string();
        for waiting in std::mem::take(&mut state.waiting) {
            let _ = waiting.send(Err(reason.to_string()));
        }
        if let Some(mux) = state.mux.take() {
            mux.close();
        }
    }

    /// Like [`PeerLink::close`], but requests in progress may finish.
    pub(super) fn close_gracefully(&self, reason: &str) {
        if let Some(mux) = self.state().mux.take() {
            mux.close_gracefully();
        }
        self.close(reason);
    }

    /// Returns the connection, whether it accepts requests or not.
    pub(super) fn mux_even_if_closing(&self) -> Option<Mux> {
        self.state().mux.clone()
    }

    /// Adds an existing connection. Returns false if there already is one, or if the link is closed.
    pub(super) fn attach_mux(&self, mux: &Mux) -> bool {
        let mut state = self.state();
        let present = state.mux.as_ref().is_some_and(Mux::is_usable);
        if state.closed || present {
            return false;
        }
        state.mux = Some(mux.clone());
        true
    }

    /// Returns the next step to get a connection. `record` is the order of the newest address record. If it is newer
    /// than the record of the last attempt, this node connects immediately, even after failures.
    fn next_connect_step(&self, record: (u64, u64)) -> ConnectStep {
        let mut state = self.state();
        if let Some(mux) = state.mux.clone().filter(Mux::is_usable) {
            return ConnectStep::Use(mux);
        }
        state.mux = None;
        if record > state.record {
            (state.record, state.failures, state.not_before) = (record, 0, Instant::now());
        }
        if state.closed || (!state.dialling && Instant::now() < state.not_before) {
            return ConnectStep::Fail(state.last_error.clone());
        }
        let (answer, receiver) = oneshot::channel();
        state.waiting.push(answer);
        let first = !std::mem::replace(&mut state.dialling, true);
        ConnectStep::Wait(receiver, first)
    }

    /// Records the result of an attempt to connect.
    fn record_dial_result(&self, result: Result<Mux, DialError>, began: Instant, config: &TransportConfig) {
        let mut state = self.state();
        state.dialling = false;
        state.unreachable_at = matches!(result, Err(DialError::Unreachable { .. })).then_some(began);
        let result = match result {
            Ok(mux) if state.closed => {
                mux.close();
                Err(state.last_error.clone())
            }
            Ok(mux) => {
                state.failures = 0;
                state.mux = Some(mux.clone());
                Ok(mux)
            }
            Err(error) => {
                let pause = match error {
                    // A refusal is permanent until an operator acts, and each attempt causes a line in both logs.
                    DialError::Refused(_) | DialError::TooOld(_) => config.max_backoff * 10,
                    DialError::Removed => config.max_backoff * 120,
                    _ => config.min_backoff.saturating_mul(1 << state.failures.min(10)).min(config.max_backoff),
                };
                state.not_before = Instant::now() + pause;
                state.failures = state.failures.saturating_add(1);
                state.last_error = error.to_string();
                Err(state.last_error.clone())
            }
        };
        for waiting in std::mem::take(&mut state.waiting) {
            let _ = waiting.send(result.clone());
        }
    }

    /// Returns the number of consecutive failures. Each attempt uses the next known address.
    fn failure_count(&self) -> u32 {
        self.state().failures
    }

    fn state(&self) -> MutexGuard<'_, LinkState> {
        self.state.lock()
    }
}

impl Transport {
    /// Returns the connection to a peer. Connects if there is none, and waits for at most `within`.
    pub(super) async fn connection(&self, peer: Incarnation, within: Duration) -> Result<Mux, CallError> {
        let not_sent = |reason: String| CallError::NotSent(format!("peer {peer:016x}: {reason}"));
        if self.is_stopped() {
            return Err(not_sent("this node is stopping".into()));
        }
        let link = self.link(peer);
        let receiver = match link.next_connect_step(self.0.book.record_order(peer)) {
            ConnectStep::Use(mux) => return Ok(mux),
            ConnectStep::Fail(reason) => return Err(not_sent(reason)),
            ConnectStep::Wait(receiver, first) => {
                if first {
                    self.dial_in_background(link);
                }
                receiver
            }
        };
        match tokio::time::timeout(within, receiver).await {
            Ok(Ok(result)) => result.map_err(not_sent),
            Ok(Err(_)) => Err(not_sent("dialling ended".into())),
            Err(_) => Err(not_sent("not reached in time".into())),
        }
    }

    /// Like [`Transport::connection`]. If the peer's port is blocked, a leader's entries and heartbeats use the connection that
    /// the peer has opened, so that the peer still counts for the quorum.
    pub(super) async fn connection_for(
        &self,
        kind: MessageKind,
        peer: Incarnation,
        within: Duration,
    ) -> Result<Mux, CallError> {
        let is_from_leader = matches!(kind, MessageKind::Append | MessageKind::Heartbeat);
        match is_from_leader.then(|| self.reverse_connection(peer)).flatten() {
            Some(mux) => Ok(mux),
            None => self.connection(peer, within).await,
        }
    }

    fn reverse_connection(&self, peer: Incarnation) -> Option<Mux> {
        let link = self.links().get(&peer).cloned()?;
        let failed_at = {
            let state = link.state();
            state.unreachable_at.filter(|_| !state.closed && state.mux.is_none())?
        };
        // A later connection may be from a peer that has just started, and whose port is open.
        let accepted = self.0.accepted.muxes().remove(&peer)?;
        accepted.into_iter().rfind(|mux| mux.is_usable() && mux.created() < failed_at)
    }

    /// Keeps connections to all members, so that they exchange conditions and addresses without requests.
    pub(super) async fn keep_connected(self) {
        let pause = self.0.config.keep_connected;
        if pause.is_zero() {
            return;
        }
        loop {
            tokio::select! {
                biased;
                () = self.0.stop[0].notified() => return,
                () = tokio::time::sleep(pause) => {}
            }
            let own = self.0.identity.incarnation();
            let members: Vec<Incarnation> =
                self.peer_table().members.keys().copied().filter(|peer| *peer != own).collect();
            if self.0.identity.cluster().is_none() {
                continue;
            }
            for peer in members {
                let link = self.link(peer);
                if let ConnectStep::Wait(_, true) = link.next_connect_step(self.0.book.record_order(peer)) {
                    self.dial_in_background(link);
                }
            }
        }
    }

    /// Returns the link to a peer, closed or not.
    pub(super) fn link(&self, peer: Incarnation) -> Arc<PeerLink> {
        Arc::clone(self.links().entry(peer).or_insert_with(|| Arc::new(PeerLink::new(peer))))
    }

    fn dial_in_background(&self, link: Arc<PeerLink>) {
        let transport = self.clone();
        tokio::spawn(async move {
            let began = Instant::now();
            let result = transport.dial(link.peer, link.failure_count()).await;
            link.record_dial_result(result, began, &transport.0.config);
        });
    }

    /// Returns whether this node can send requests to a peer. [`PeerStatus::connected`](super::PeerStatus::connected) also
    /// counts the connections that the peer has opened.
    pub fn has_outgoing_connection(&self, peer: Incarnation) -> bool {
        self.links().get(&peer).is_some_and(|link| link.mux().is_some())
    }

    /// Returns why this node cannot connect to a peer, once the attempt after a first failure has failed too.
    pub fn last_dial_error(&self, peer: Incarnation) -> Option<String> {
        let link = self.links().get(&peer).cloned()?;
        let state = link.state();
        (state.failures > 1 && state.mux.is_none() && !state.closed).then(|| state.last_error.clone())
    }
}
