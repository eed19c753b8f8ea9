//! Answers openraft's RPCs that arrive over the transport.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::{AppendEntriesRequest, TransferLeaderRequest};
use openraft::storage::{RaftStateMachine, Snapshot};
use openraft::{Raft, RaftState};

use super::confirm_leadership::is_confirmation_request;
use super::messages::{decode_request, encode};
use super::snapshot::{BeginReply, BeginRequest, ChunkRequest, FinishRequest, SnapshotSink, TransferId, transfer_id};
use super::wire::{AppendReply, Ballot};
use super::{Handler, MessageKind, PeerInfo, Transport};
use crate::log::Log;
use crate::types::{Incarnation, LogId, TypeConfig, Vote};
use holdfast_base::runtime::Clock;
use holdfast_base::runtime::TaskLock;
use holdfast_base::runtime::delay::hold_point;
use holdfast_base::runtime::failpoint::{mark_if, plant};
use holdfast_base::sync::Mutex;

const APPLY_BACKLOG_BYTES_MAX: u64 = 64 << 20;

/// Data about answered RPCs that openraft's metrics do not contain.
#[derive(Clone, Debug, Default)]
pub struct RpcActivity(Arc<RpcCounters>);

#[derive(Debug, Default)]
struct RpcCounters {
    last_append_nanos: AtomicU64,
    newest_leader_term: AtomicU64,
    newest_leader: AtomicU64,
}

impl RpcActivity {
    /// Returns the time of the last accepted AppendEntries from a leader, by the boot clock, or `None` if there was
    /// none in this process. From its age a follower knows whether there is a leader: openraft's `current_leader`
    /// also names a lost leader.
    pub fn last_append(&self) -> Option<Duration> {
        match self.0.last_append_nanos.load(Ordering::Acquire) {
            0 => None,
            nanos => Some(Duration::from_nanos(nanos)),
        }
    }

    fn record_append(&self, clock: &Clock) {
        let nanos = u64::try_from(clock.boot().as_nanos()).unwrap_or(u64::MAX).max(1);
        self.0.last_append_nanos.fetch_max(nanos, Ordering::AcqRel);
    }

    /// Returns the highest term of an AppendEntries that has arrived. openraft's metrics show a new term only after
    /// the vote is saved, which a stuck disk may never do.
    pub(crate) fn newest_leader_term(&self) -> u64 {
        self.0.newest_leader_term.load(Ordering::Acquire)
    }

    /// Returns the sender of that AppendEntries. Just after a new term has begun, it can be the previous leader.
    pub(crate) fn newest_leader(&self) -> Option<Incarnation> {
        Some(self.0.newest_leader.load(Ordering::Acquire)).filter(|_| self.newest_leader_term() > 0)
    }

    fn record_leader(&self, vote: &Vote) {
        if self.0.newest_leader_term.fetch_max(vote.leader_id.term, Ordering::AcqRel) <= vote.leader_id.term {
            self.0.newest_leader.store(vote.leader_id.voted_for, Ordering::Release);
        }
    }
}

/// Passes the RPCs that arrive on `transport` to `raft`, and snapshots to `sink`.
pub fn serve<SM>(
    transport: &Transport,
    raft: &Raft<TypeConfig, SM>,
    log: &Log,
    sink: Arc<dyn SnapshotSink<SM::SnapshotData>>,
) -> RpcActivity
where
    SM: RaftStateMachine<TypeConfig>,
{
    let served = RpcActivity::default();
    let guard = CommitGuard { transport: transport.clone(), log: log.clone() };
    for kind in [MessageKind::Append, MessageKind::Heartbeat] {
        let (raft, log, guard) = (raft.clone(), log.clone(), guard.clone());
        let (served, clock) = (served.clone(), transport.0.runtime.clock.clone());
        register_handler(transport, kind, move |peer, body| {
            let (raft, log, served, clock) = (raft.clone(), log.clone(), served.clone(), clock.clone());
            let guard = guard.clone();
            async move {
                let append: AppendEntriesRequest<TypeConfig> = decode_request(&body)?;
                check_own_vote(&peer, &append.vote)?;
                check_running(&raft)?;
                let entries = append.entries.iter().map(|entry| entry.log_id);
                guard.check(&peer, &append.vote, entries.chain(append.prev_log_id).chain(append.leader_commit))?;
                served.record_leader(&append.vote);
                if !append.entries.is_empty() {
                    check_apply_backlog(&raft, &log)?;
                }
                let answer = match kind {
                    // A heartbeat without a commit index only asks whether this node follows the leader. openraft's own
                    // heartbeats contain a commit index. They also renew the leader's lease, so openraft must handle
                    // them.
                    MessageKind::Heartbeat
                        if is_confirmation_request(&append) && log.is_following_vote(&append.vote) =>
                    {
                        AppendReply::Success
                    }
                    MessageKind::Heartbeat if append.entries.is_empty() => handle_heartbeat(&raft, append).await?,
                    _ => raft.append_entries(append).await.map_err(format_error)?.into(),
                };
                if !matches!(answer, AppendReply::HigherVote(_)) {
                    served.record_append(&clock);
                }
                Ok(encode(&answer))
            }
        });
    }
    for kind in [MessageKind::Vote, MessageKind::PreVote] {
        let raft = raft.clone();
        register_handler(transport, kind, move |peer, body| {
            let raft = raft.clone();
            async move {
                let ask: Ballot = decode_request(&body)?;
                check_own_vote(&peer, &ask.vote)?;
                check_running(&raft)?;
                // With the other half in `start.rs`, a restarted leader continues in its old term.
                plant!("restore-leadership", {
                    if raft.metrics().borrow_watched().vote == (Vote { committed: true, ..ask.vote }) {
                        return Ok(encode(&openraft::raft::VoteResponse::<TypeConfig>::new(ask.vote, None, true)));
                    }
                });
                let answer = match kind {
                    MessageKind::PreVote => ask.pre_vote(&raft).await,
                    _ => ask.vote(&raft).await,
                };
                Ok(encode(&answer.map_err(format_error)?))
            }
        });
    }
    let transferred = raft.clone();
    register_handler(transport, MessageKind::Transfer, move |peer, body| {
        let raft = transferred.clone();
        async move {
            let transfer: TransferLeaderRequest<TypeConfig> = decode_request(&body)?;
            check_own_vote(&peer, transfer.from_leader())?;
            check_running(&raft)?;
            Ok(encode(&raft.handle_transfer_leader(transfer).await.map_err(format_error)?))
        }
    });
    serve_snapshots(transport, raft, sink, guard);
    served
}

/// Keeps a leader that contradicts a committed entry from openraft, which accepts any id at a committed index.
#[derive(Clone)]
struct CommitGuard {
    transport: Transport,
    log: Log,
}

impl CommitGuard {
    /// Checks entries of the leader's log. If one contradicts a committed entry, this node has diverged.
    fn check(&self, leader: &PeerInfo, vote: &Vote, ids: impl Iterator<Item = LogId>) -> Result<(), String> {
        let Some(finding) = self.log.find_contradiction(vote, ids) else { return Ok(()) };
        self.transport.mark_diverged(format!("the leader {} {finding}", leader.label));
        Err("this node has diverged".into())
    }
}

/// Answers a heartbeat without waiting for the disk. openraft answers only when everything that it has accepted
/// before is durable. So during writes each read at the leader would wait for the slowest disk of a quorum, and the
/// leader's lease could expire.
///
/// This is safe because of the conclusions that a leader draws from the answer to an AppendEntries without entries:
/// - *For a read index:* this node had not voted in a later term when it received the question. If a later leader had
///   committed anything before the read began, a quorum would have voted in its term, and one of these nodes is among
///   those that answer now. The vote in memory proves this: openraft changes it there first, and sends no vote before
///   it is durable. So the vote in memory is never older than any vote that other nodes know, also after a restart.
/// - *For its lease:* this node votes for no other node for a while. openraft keeps that time in memory only.
/// - *Nothing about the log:* only answers to entries (`MessageKind::Append`) prove replication, and those wait for the disk.
///
/// If the node does not follow that vote, or lacks the previous entry, openraft itself answers, which does not wait
/// either.
async fn handle_heartbeat<SM: RaftStateMachine<TypeConfig>>(
    raft: &Raft<TypeConfig, SM>,
    append: AppendEntriesRequest<TypeConfig>,
) -> Result<AppendReply, String> {
    let (vote, previous) = (append.vote, append.prev_log_id);
    let (sender, receiver) = tokio::sync::oneshot::channel();
    let followed = async {
        // This question is queued after the heartbeat, so that the heartbeat renews the vote first.
        let look = move |state: &RaftState<TypeConfig>| {
            // The caller may already have openraft's answer.
            let _ = sender.send(*state.vote_ref() == vote && has_entry(state, previous));
        };
        raft.external_request(look).await.is_ok() && receiver.await == Ok(true)
    };
    tokio::select! {
        biased;
        answer = raft.append_entries(append) => answer.map(AppendReply::from).map_err(format_error),
        true = followed => Ok(AppendReply::Success),
    }
}

/// Returns whether the log contains this entry, or has purged it.
fn has_entry(state: &RaftState<TypeConfig>, id: Option<LogId>) -> bool {
    id.is_none_or(|id| Some(&id) <= state.local_committed() || state.log_ids.get(id.index) == Some(id))
}

fn serve_snapshots<SM>(
    transport: &Transport,
    raft: &Raft<TypeConfig, SM>,
    sink: Arc<dyn SnapshotSink<SM::SnapshotData>>,
    guard: CommitGuard,
) where
    SM: RaftStateMachine<TypeConfig>,
{
    let receiving = Arc::new(SnapshotReceiver { sink, current: Mutex::new(None), installing: TaskLock::default() });
    let (begin, asked) = (Arc::clone(&receiving), raft.clone());
    register_handler(transport, MessageKind::SnapshotBegin, move |peer, body| {
        let (receiving, raft) = (Arc::clone(&begin), asked.clone());
        async move {
            let ask: BeginRequest = decode_request(&body)?;
            check_own_vote(&peer, &ask.vote)?;
            check_running(&raft)?;
            hold_point("snapshot-offer").await;
            let vote = WatchReceiver::borrow_watched(&raft.metrics()).vote;
            if mark_if("snapshot-of-deposed-leader", vote > ask.vote) {
                return Ok(encode(&BeginReply::HigherVote(vote)));
            }
            // The next transfer must not remove files that are being installed.
            let _idle = receiving.installing.try_lock().map_err(|_| "a snapshot is being installed")?;
            let transfer = transfer_id(&ask.manifest);
            let missing = receiving.sink.begin(ask.manifest).await.map_err(format_error)?;
            receiving.set_transfer(Some(transfer));
            Ok(encode(&BeginReply::Missing(missing)))
        }
    });
    let chunks = Arc::clone(&receiving);
    register_handler(transport, MessageKind::SnapshotChunk, move |_peer, body| {
        let receiving = Arc::clone(&chunks);
        async move {
            let chunk: ChunkRequest = decode_request(&body)?;
            receiving.check_transfer(chunk.transfer)?;
            receiving.sink.write_chunk(chunk.file, chunk.offset, chunk.bytes).await.map_err(format_error)?;
            Ok(Bytes::new())
        }
    });
    let raft = raft.clone();
    register_handler(transport, MessageKind::SnapshotFinish, move |peer, body| {
        let (receiving, raft, guard) = (Arc::clone(&receiving), raft.clone(), guard.clone());
        async move {
            let finish: FinishRequest = decode_request(&body)?;
            check_own_vote(&peer, &finish.vote)?;
            receiving.check_transfer(finish.transfer)?;
            check_running(&raft)?;
            guard.check(&peer, &finish.vote, finish.meta.last_log_id.into_iter())?;
            let _installing = receiving.installing.lock().await;
            let snapshot = receiving.sink.finish().await.map_err(format_error)?;
            receiving.set_transfer(None);
            let snapshot = Snapshot { meta: finish.meta, snapshot };
            let installed = raft.install_full_snapshot(finish.vote, snapshot).await.map_err(format_error)?;
            Ok(encode(&installed.vote))
        }
    });
}

struct SnapshotReceiver<D> {
    sink: Arc<dyn SnapshotSink<D>>,
    current: Mutex<Option<TransferId>>,
    installing: TaskLock,
}

impl<D> SnapshotReceiver<D> {
    fn set_transfer(&self, transfer: Option<TransferId>) {
        *self.current.lock() = transfer;
    }

    fn check_transfer(&self, transfer: TransferId) -> Result<(), String> {
        let current = *self.current.lock();
        match current == Some(transfer) {
            true => Ok(()),
            false => Err("another snapshot is being received: begin again".into()),
        }
    }
}

/// Checks that the vote is the sender's own, so that no member can act as another.
fn check_own_vote(peer: &PeerInfo, vote: &Vote) -> Result<(), String> {
    match vote.leader_id.voted_for == peer.incarnation {
        true => Ok(()),
        false => Err("this vote belongs to another node".into()),
    }
}

/// Returns an error if Raft has stopped on this node after a fault. openraft would report each of the many messages
/// that still arrive as an error.
fn check_running<SM: RaftStateMachine<TypeConfig>>(raft: &Raft<TypeConfig, SM>) -> Result<(), String> {
    let metrics = raft.metrics();
    let state = WatchReceiver::borrow_watched(&metrics).running_state.is_ok();
    if state { Ok(()) } else { Err("this node no longer takes part in the cluster: its disk has failed".into()) }
}

/// Declines more entries while too many committed ones wait for the state. openraft reads them into memory
/// by their number, whatever their size. The leader sends the declined entries again.
fn check_apply_backlog<SM: RaftStateMachine<TypeConfig>>(raft: &Raft<TypeConfig, SM>, log: &Log) -> Result<(), String> {
    let applied = WatchReceiver::borrow_watched(&raft.metrics()).last_applied;
    match log.committed_bytes_after(applied) <= APPLY_BACKLOG_BYTES_MAX {
        true => Ok(()),
        false => Err("this node takes more entries when it has applied the committed ones".into()),
    }
}

fn register_handler<F>(
    transport: &Transport,
    kind: MessageKind,
    handler: impl Fn(PeerInfo, Bytes) -> F + Send + Sync + 'static,
) where
    F: Future<Output = Result<Bytes, String>> + Send + 'static,
{
    let handler: Handler = Arc::new(move |peer, body| -> BoxFuture<'static, _> { Box::pin(handler(peer, body)) });
    transport.register(kind, handler);
}

fn format_error(error: impl std::fmt::Display) -> String {
    error.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Batch, CommandBody, Write};
    use crate::testing::{cluster, wait_until};

    #[tokio::test(start_paused = true)]
    async fn a_follower_that_cannot_apply_takes_a_limited_number_of_bytes() {
        const VALUE_BYTES: u64 = 512 << 10;
        let [a, _b, c] = cluster().await;
        let (release, released) = tokio::sync::oneshot::channel::<()>();
        let openraft = &c.raft.inner().openraft;
        openraft.external_state_machine_request(|_| Box::pin(async { released.await.unwrap() })).await.unwrap();
        let (_, start, _) = c.raft.term_and_indexes();
        let put = Write::Put { key: "k".into(), value: vec![7; VALUE_BYTES as usize].into() };
        let allowed = APPLY_BACKLOG_BYTES_MAX / VALUE_BYTES;
        for _ in 0..allowed + 16 {
            let batch = Batch { writes: vec![put.clone()], ..Batch::default() };
            a.raft.propose(CommandBody::Batch(batch)).await.unwrap();
        }
        let taken = c.raft.term_and_indexes().1 - start;
        assert!((allowed..allowed + 8).contains(&taken), "it took {taken} entries");
        release.send(()).unwrap();
        wait_until("it catches up", || c.raft.term_and_indexes() == a.raft.term_and_indexes()).await;
    }
}
