//! Sends openraft's RPCs over the transport. AppendEntries with entries are pipelined over one connection and
//! answered in order. Heartbeats never wait behind them, nor for a disk (`raft_server`).

use std::collections::VecDeque;
use std::marker::PhantomData;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::{Backoff, RPCOption, RPCTypes, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use openraft::{OptionalSend, Snapshot};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use super::messages::{decode, encode};
use super::mux::{CallError, Mux, PendingCall};
use super::snapshot::{self, SendError, SnapshotSource};
use super::wire::{AppendReply, Ballot};
use super::{MessageKind, Transport};
use crate::types::{Incarnation, LogId, Member, TypeConfig, Vote};

/// Creates openraft's clients. `D` is the state machine's snapshot data.
pub struct NetworkFactory<D> {
    transport: Transport,
    data: PhantomData<fn() -> D>,
}

impl<D: SnapshotSource> NetworkFactory<D> {
    pub fn new(transport: &Transport) -> NetworkFactory<D> {
        NetworkFactory { transport: transport.clone(), data: PhantomData }
    }

    fn client(&self, target: Incarnation, kind: MessageKind) -> Network<D> {
        Network { transport: self.transport.clone(), target, kind, data: PhantomData }
    }
}

impl<D: SnapshotSource> RaftNetworkFactory<TypeConfig> for NetworkFactory<D> {
    type Network = Network<D>;

    async fn new_client(&mut self, target: Incarnation, node: &Member) -> Network<D> {
        // openraft may contact a new member before the transport knows the new membership.
        self.transport.peer_table().members.entry(target).or_insert_with(|| node.clone());
        self.client(target, MessageKind::Append)
    }

    async fn new_heartbeat_client(&mut self, target: Incarnation, node: &Member) -> Network<D> {
        self.transport.peer_table().members.entry(target).or_insert_with(|| node.clone());
        self.client(target, MessageKind::Heartbeat)
    }
}

/// openraft's client for one peer.
pub struct Network<D> {
    transport: Transport,
    target: Incarnation,
    kind: MessageKind,
    data: PhantomData<fn() -> D>,
}

impl<D: SnapshotSource> Network<D> {
    async fn call_rpc<Q: Serialize, A: DeserializeOwned>(
        &self,
        kind: MessageKind,
        action: RPCTypes,
        request: &Q,
        deadline: Duration,
    ) -> Result<A, RPCError<TypeConfig>> {
        let answer = self.transport.call(self.target, kind, encode(request), deadline).await;
        answer.and_then(|answer| decode(&answer)).map_err(|error| self.rpc_error(action, deadline, error))
    }

    fn rpc_error(&self, action: RPCTypes, timeout: Duration, error: CallError) -> RPCError<TypeConfig> {
        to_rpc_error(&self.transport, self.target, action, timeout, error)
    }

    /// Returns the deadline of one AppendEntries. It includes the time for the peer's disk. A lost peer is noticed
    /// earlier, by the connection itself.
    fn append_deadline(&self, option: &RPCOption) -> Duration {
        match self.kind {
            MessageKind::Heartbeat => option.soft_ttl(),
            _ => option.soft_ttl().max(self.transport.config().append_deadline),
        }
    }
}

impl<D: SnapshotSource> RaftNetworkV2<TypeConfig> for Network<D> {
    type SnapshotData = D;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let (action, deadline) = (RPCTypes::AppendEntries, self.append_deadline(&option));
        let reply: AppendReply = self.call_rpc(self.kind, action, &rpc, deadline).await?;
        reply.into_result(rpc.prev_log_id, rpc.last_log_id()).map_err(|error| self.rpc_error(action, deadline, error))
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<AppendStream<'s>, RPCError<TypeConfig>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        let deadline = self.append_deadline(&option);
        let connect = match self.kind {
            MessageKind::Heartbeat => deadline,
            _ => self.transport.config().handshake,
        };
        let pipeline = AppendPipeline {
            transport: self.transport.clone(),
            target: self.target,
            kind: self.kind,
            connect,
            deadline,
            mux: None,
            input: Some(input),
            pending: VecDeque::new(),
        };
        let answers =
            futures_util::stream::unfold(Some(pipeline), |pipeline| async move { pipeline?.next_reply().await });
        Box::pin(std::future::ready(Ok(Box::pin(answers) as AppendStream<'s>)))
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.call_rpc(MessageKind::Vote, RPCTypes::Vote, &Ballot::from(rpc), option.soft_ttl()).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.call_rpc(MessageKind::PreVote, RPCTypes::Vote, &Ballot::from(rpc), option.soft_ttl()).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: openraft::type_config::alias::SnapshotOf<TypeConfig, D>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        if self.transport.has_damaged_snapshot() {
            return Err(Unreachable::from_string("this node's snapshots are damaged").into());
        }
        let Snapshot { meta, snapshot } = snapshot;
        let deadline = option.soft_ttl().max(INSTALL_DEADLINE);
        let index = meta.last_log_id.as_ref().map_or(0, |id| id.index);
        let label = {
            let mut facts = self.transport.peer_table();
            // The log keeps the entries after the snapshot until the peer has them.
            facts.sent_snapshots.insert(self.target, index);
            facts.members.get(&self.target).map(|member| member.label.clone()).unwrap_or_default()
        };
        let began = Instant::now();
        let (throttle, clock) = (&self.transport.0.snapshot_attempts, &self.transport.0.runtime.clock);
        if throttle.allows(clock, &format!("{} {index}", self.target)) {
            tracing::info!(
                node = label,
                index,
                "a node lacks entries that were removed from the log, sending it a snapshot"
            );
        }
        let sending = snapshot::send(&self.transport, self.target, vote, meta, &snapshot, deadline);
        let sent = tokio::select! {
            biased;
            closed = cancel => return Err(closed.into()),
            sent = sending => sent,
        };
        match sent {
            Ok(vote) => {
                tracing::info!(node = label, index, took = ?began.elapsed(), "a node has installed a snapshot");
                Ok(SnapshotResponse::new(vote))
            }
            Err(SendError::Call(error)) => Err(self.rpc_error(RPCTypes::InstallSnapshot, deadline, error).into()),
            // The next snapshot may be readable, so this error must not stop Raft.
            Err(error @ SendError::Read(_)) => {
                if throttle.allows(clock, "unreadable") {
                    tracing::warn!(node = label, %error, "could not send a snapshot, will retry: check this node's disk");
                }
                Err(Unreachable::from_string(error).into())
            }
            Err(error @ SendError::Damaged(_)) => {
                tracing::error!(
                    "{error}. This node keeps working, but hands leadership over as soon as it can. Replace its disk, \
                     move its data directory aside, and let it join again"
                );
                self.transport.peer_table().has_damaged_snapshot = true;
                Err(Unreachable::from_string(error).into())
            }
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.call_rpc(MessageKind::Transfer, RPCTypes::TransferLeader, &request, option.soft_ttl()).await
    }

    fn backoff(&self) -> Option<Backoff> {
        let pauses = (0u32..).map(|failures| FIRST_PAUSE.saturating_mul(1 << failures.min(4)).min(LONGEST_PAUSE));
        Some(Backoff::new(pauses))
    }
}

type AppendStream<'s> = BoxStream<'s, Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>>;

/// The AppendEntries in flight on one connection. They are answered in order.
struct AppendPipeline<S> {
    transport: Transport,
    target: Incarnation,
    kind: MessageKind,
    connect: Duration,
    deadline: Duration,
    /// The connection to the peer. It is opened with the first request, not earlier: openraft measures its pauses from
    /// there, and would otherwise repeat a failed session without a pause.
    mux: Option<Mux>,
    input: Option<S>,
    pending: VecDeque<SentAppend>,
}

/// An AppendEntries in flight: the log ids before it and at its end, and its deadline.
struct SentAppend {
    pending: PendingCall,
    term: u64,
    previous: Option<LogId>,
    last: Option<LogId>,
    until: Instant,
}

type PipelineStep<S> = (Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>, Option<AppendPipeline<S>>);

impl<S> AppendPipeline<S>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
{
    /// Waits for the next answer, and sends new requests meanwhile. The pipeline ends after an error.
    async fn next_reply(mut self) -> Option<PipelineStep<S>> {
        loop {
            let room = self.pending.len() < self.transport.0.runtime.limits.appends_in_flight;
            let answer = tokio::select! {
                biased;
                answer = wait_for_oldest_reply(&mut self.pending), if !self.pending.is_empty() => answer,
                request = next_input(&mut self.input), if room && self.input.is_some() => {
                    match request {
                        None => self.input = None,
                        Some(request) => if let Err(error) = self.send(&request).await {
                            return Some((Err(self.rpc_error(error)), None));
                        },
                    }
                    continue;
                }
                else => return None,
            };
            let sent = self.pending.pop_front()?;
            let result =
                answer.and_then(|answer| decode::<AppendReply>(&answer)?.into_result(sent.previous, sent.last));
            return Some(match result {
                Ok(Ok(log_id)) => {
                    if let Some(log) = log_id {
                        self.transport.0.book.record_ack(self.target, sent.term, log);
                    }
                    (Ok(Ok(log_id)), Some(self))
                }
                Ok(Err(refused)) => (Ok(Err(refused)), None),
                Err(error) => (Err(self.rpc_error(error)), None),
            });
        }
    }

    async fn send(&mut self, request: &AppendEntriesRequest<TypeConfig>) -> Result<(), CallError> {
        let (previous, last) = (request.prev_log_id, request.last_log_id());
        let mux = match &self.mux {
            Some(mux) => mux,
            None => self.mux.insert(self.transport.connection_for(self.kind, self.target, self.connect).await?),
        };
        let pending = tokio::time::timeout(self.deadline, mux.start_call(self.kind, encode(request))).await;
        let pending =
            pending.map_err(|_| CallError::NotSent("no space in the connection's queue in time".into()))??;
        let (term, until) = (request.vote.leader_id.term, Instant::now() + self.deadline);
        self.pending.push_back(SentAppend { pending, term, previous, last, until });
        Ok(())
    }

    fn rpc_error(&self, error: CallError) -> RPCError<TypeConfig> {
        to_rpc_error(&self.transport, self.target, RPCTypes::AppendEntries, self.deadline, error)
    }
}

async fn wait_for_oldest_reply(pending: &mut VecDeque<SentAppend>) -> Result<Bytes, CallError> {
    match pending.front_mut() {
        Some(sent) => sent.pending.wait_until(sent.until).await,
        None => std::future::pending().await,
    }
}

async fn next_input<S: Stream + Unpin>(input: &mut Option<S>) -> Option<S::Item> {
    match input {
        Some(input) => input.next().await,
        None => None,
    }
}

fn to_rpc_error(
    transport: &Transport,
    target: Incarnation,
    action: RPCTypes,
    timeout: Duration,
    error: CallError,
) -> RPCError<TypeConfig> {
    match error {
        CallError::NotSent(_) | CallError::Remote(_) => Unreachable::from_string(error).into(),
        CallError::Unknown(reason) if reason == super::mux::TIMED_OUT => {
            let id = transport.identity().incarnation();
            Timeout { action, id, target, timeout }.into()
        }
        CallError::Unknown(_) => NetworkError::from_string(error).into(),
    }
}

/// Deadline for installing a snapshot.
const INSTALL_DEADLINE: Duration = Duration::from_secs(120);
/// Pause after the first failure.
const FIRST_PAUSE: Duration = Duration::from_millis(20);
const LONGEST_PAUSE: Duration = Duration::from_millis(200);

#[cfg(test)]
#[path = "network_tests.rs"]
mod tests;
