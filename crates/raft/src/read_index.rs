//! Takes read indexes. A read that begins at one sees everything that was acknowledged before.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::{RaftState, ReadPolicy};

use crate::Raft;
use crate::divergence::{self, ReadPoint};
use crate::error::ReadIndexError;
use crate::read_batcher::ReadBatcher;
use crate::transport::MessageKind;
use crate::types::{Incarnation, TypeConfig};
use holdfast_base::runtime::delay::{DelayPoint, delay};
use holdfast_base::sync::Mutex;

pub type ReadIndexResult = Result<u64, ReadIndexError>;

/// What a node remembers to take read indexes.
#[derive(Default)]
pub(crate) struct ReadIndexState {
    batcher: ReadBatcher<ReadPoint>,
    floor: Mutex<MinReadIndex>,
    /// The highest index at which the state was equal to a leader's.
    compared: AtomicU64,
    /// The same index of each member that has asked this node for a read index.
    pub(crate) members_compared: Mutex<BTreeMap<Incarnation, u64>>,
}

impl ReadIndexState {
    pub(crate) fn record_comparison(&self, index: u64) {
        self.compared.fetch_max(index, Ordering::Relaxed);
    }

    pub(crate) fn compared_index(&self) -> u64 {
        self.compared.load(Ordering::Relaxed)
    }
}

/// Number of read indexes that one caller takes, if this node lacks the hashes to compare them.
const ATTEMPTS: usize = 3;

impl Raft {
    /// Waits until reads of this node's state include everything that any node acknowledged before this call. The
    /// leader confirms its leadership with a quorum; any other node asks the leader, and compares their states.
    ///
    /// # Errors
    /// If no leader can confirm this before a deadline, or if this node has diverged.
    pub async fn read_index(&self) -> Result<u64, ReadIndexError> {
        for _ in 0..ATTEMPTS {
            let raft = self.clone();
            delay(DelayPoint::ReadIndex).await;
            let point = self.inner().reads.batcher.get(move || raft.clone().confirm_read_point()).await?;
            delay(DelayPoint::ReadIndex).await;
            if let Some(index) = point.reach(self).await? {
                return Ok(index);
            }
        }
        Err(ReadIndexError("this node's state changes too fast to be compared with the leader's".into()))
    }

    async fn confirm_read_point(self) -> Result<ReadPoint, ReadIndexError> {
        divergence::check_not_diverged(&self)?;
        match self.leader() {
            Some(leader) if leader == self.inner().identity.incarnation() => {
                let confirmed = async {
                    match self.confirm_by_votes().await {
                        Some(index) => Ok(index),
                        None => self.confirm_leadership().await,
                    }
                };
                match tokio::time::timeout(self.timing().max_leaderless_time(), confirmed).await {
                    Ok(answer) => answer.map(ReadPoint::own),
                    Err(_) => Err(ReadIndexError("no quorum answered in time".into())),
                }
            }
            Some(leader) => self.ask_for_read_point(leader).await,
            None => Err(ReadIndexError("there is no leader".into())),
        }
    }

    pub(crate) async fn ask_for_read_point(&self, leader: Incarnation) -> Result<ReadPoint, ReadIndexError> {
        let (question, deadline) = (self.divergence_question(), self.timing().max_leaderless_time());
        let reply = self.transport().call(leader, MessageKind::ReadIndex, question.into(), deadline).await;
        let reply = reply.map_err(|error| ReadIndexError(error.to_string()))?;
        let point = reply
            .split_first_chunk()
            .and_then(|(index, answer)| ReadPoint::from_leader(leader, u64::from_be_bytes(*index), answer));
        point.ok_or_else(|| ReadIndexError("a malformed answer".into()))
    }

    /// Answers [`Raft::ask_for_read_point`] of other nodes.
    pub(crate) fn serve_read_index(&self) {
        let raft = self.clone();
        self.transport().register(
            MessageKind::ReadIndex,
            Arc::new(move |_, question| {
                let raft = raft.clone();
                Box::pin(async move {
                    let reply = async {
                        let index = raft.read_index_for_peer().await?;
                        let answer = raft.divergence_answer(&question, index).await?;
                        Ok::<_, ReadIndexError>([&index.to_be_bytes()[..], &answer].concat().into())
                    };
                    // The asking node waits no longer than this.
                    let reply = tokio::time::timeout(raft.timing().max_leaderless_time(), reply).await;
                    reply.map_err(|_| "no quorum answered in time")?.map_err(|error| error.to_string())
                })
            }),
        );
    }

    /// Returns an index that a quorum has confirmed after this call began; only for the leader. Returns `None` if
    /// openraft must be asked: it handles the cases that no voter follows, or that nothing is committed yet in this
    /// term.
    async fn confirm_by_votes(&self) -> Option<u64> {
        let own = self.inner().identity.incarnation();
        // A leader acknowledges only applied entries, so reads need not wait for entries that are committed but not
        // applied.
        let seen = self.inner().state.observed_index();
        let (sender, receiver) = tokio::sync::oneshot::channel();
        // This reads openraft's own state: its metrics may be outdated, and a quorum of former members proves nothing.
        let look = move |state: &RaftState<TypeConfig>| {
            let vote = *state.vote_ref();
            let leads = vote.committed && vote.leader_id.voted_for == own;
            let committed = state.local_committed().filter(|id| leads && id.leader_id.term == vote.leader_id.term);
            let voters = state.membership_state.effective().membership().get_joint_config();
            let _ = sender.send(committed.map(|id| (vote, id.index, voters.clone())));
        };
        self.inner().openraft.external_request(look).await.ok()?;
        let (vote, committed, voters) = receiver.await.ok()??;
        let floor = self.inner().reads.floor.lock().min_index(vote.leader_id.term, committed);
        let deadline = self.inner().options.timing.heartbeat;
        self.inner().transport.is_confirmed_by_quorum(vote, &voters, deadline).await.then(|| seen.max(floor))
    }

    /// Returns a read index for another node, once this node has applied it; only for the leader. So reads here
    /// include everything that the other node returns up to that index.
    pub async fn read_index_for_peer(&self) -> ReadIndexResult {
        let index = self.confirm_leadership().await?;
        self.inner().state.wait_applied(index).await.map_err(|error| ReadIndexError(error.to_string()))?;
        Ok(index)
    }

    /// Returns an index that a quorum has confirmed after this call began; only for the leader. The followers also
    /// learn which entries are committed.
    async fn confirm_leadership(&self) -> ReadIndexResult {
        let read = self.inner().openraft.get_read_log_id(ReadPolicy::ReadIndex).await;
        let (read, _) = read.map_err(|error| ReadIndexError(error.to_string()))?;
        Ok(read.index())
    }
}

/// The lowest index that reads at a leader must include.
#[derive(Default)]
struct MinReadIndex {
    term: u64,
    /// An index that was committed in this term. Once this node has applied it, it has also applied everything that
    /// former leaders acknowledged.
    floor: u64,
    /// An index, and the time at which it was already committed. The index becomes the floor [`LAG_MAX`] later.
    next: Option<(u64, tokio::time::Instant)>,
}

/// Reads include everything that was committed this long ago, even if no client got a response. So a leader that
/// cannot apply entries does not answer reads, and cannot miss that the cluster was sealed.
const LAG_MAX: Duration = Duration::from_millis(100);

impl MinReadIndex {
    /// Returns the floor for this term and this committed index.
    fn min_index(&mut self, term: u64, committed: u64) -> u64 {
        if self.term != term {
            *self = MinReadIndex { term, floor: committed, next: None };
        }
        let (next, since) = *self.next.get_or_insert_with(|| (committed, tokio::time::Instant::now()));
        if since.elapsed() >= LAG_MAX {
            // If reads are rare, the index that was noted at the last read is too old.
            self.floor = if since.elapsed() >= 2 * LAG_MAX { committed } else { next };
            self.next = Some((committed, tokio::time::Instant::now()));
        }
        self.floor
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use openraft::raft::AppendEntriesRequest;

    use super::*;
    use crate::command::CommandBody;
    use crate::testing::setup_at;
    use crate::transport::testing::{TestNet, handler_from, join_test_cluster};
    use crate::transport::wire::AppendReply;
    use holdfast_base::runtime::Runtime;
    use holdfast_base::runtime::mem_disk::MemDisk;

    async fn start(net: &TestNet, label: &str) -> Raft {
        let runtime = Runtime { disk: MemDisk::new().disk(), ..net.runtime() };
        let raft = Raft::start(&runtime, setup_at(label, label)).await.expect("it starts");
        join_test_cluster(raft.identity()).await;
        raft
    }

    /// Repeats a step until it succeeds: on a busy machine any single attempt may miss its deadline.
    async fn retry<T, E>(what: &str, step: impl AsyncFn() -> Result<T, E>) -> T {
        let done = async {
            loop {
                if let Ok(value) = step().await {
                    return value;
                }
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(10), done).await.expect(what)
    }

    #[tokio::test]
    async fn a_read_at_the_leader_does_not_wait_for_the_raft_of_a_follower() {
        let net = TestNet::default();
        let (leader, follower) = (start(&net, "a").await, start(&net, "b").await);
        // Without its background tasks the follower starts no election.
        follower.abort_tasks();
        leader.set_leader_eligibility(true, true);
        leader.initialize("a:8201").await.unwrap();
        let id = follower.identity().incarnation();
        retry("a learner", async || leader.add_learner(id, follower.own_member("b:8201")).await).await;
        retry("a second voter", async || leader.promote(id, BTreeSet::new()).await).await;
        let written = retry("a write", async || leader.propose(CommandBody::Noop).await).await;

        // From now on the follower answers only the question about its vote, which has no commit index.
        follower.transport().decline(MessageKind::Append);
        let only_votes = handler_from(|_, body| {
            let heartbeat: AppendEntriesRequest<TypeConfig> = postcard::from_bytes(body).unwrap();
            match heartbeat.leader_commit {
                None => Ok(postcard::to_allocvec(&AppendReply::Success).unwrap()),
                Some(_) => Err("Raft is busy".into()),
            }
        });
        follower.transport().register(MessageKind::Heartbeat, only_votes);
        let index = retry("a read index", async || leader.read_index().await).await;
        assert!(index >= written.index, "{index} is before the write at {}", written.index);
        leader.stop().await;
        follower.stop().await;
    }
}
