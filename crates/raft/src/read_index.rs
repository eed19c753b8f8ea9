//! Takes read indexes. A read that begins at one sees everything that was acknowledged before.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::{ReadPolicy, ServerState};

use crate::Raft;
use crate::divergence::{self, Question, ReadPoint};
use crate::error::ReadIndexError;
use crate::read_batcher::ReadBatcher;
use crate::transport::MessageKind;
use crate::transport::messages::encode;
use crate::types::{Incarnation, StoredMembership, Vote};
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

/// The vote and the voters of this node as the leader.
struct Leadership {
    vote: Vote,
    /// An index that is committed in this term.
    committed: u64,
    membership: Arc<StoredMembership>,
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
            delay(DelayPoint::ReadIndex).await;
            let point = match self.read_index_of_sole_voter() {
                Some(index) => ReadPoint::own(index),
                None => {
                    let raft = self.clone();
                    self.inner().reads.batcher.get(move || raft.clone().confirm_read_point()).await?
                }
            };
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
                let confirmed =
                    tokio::time::timeout(self.timing().max_leaderless_time(), self.confirm_leadership(None));
                confirmed.await.map_err(|_| ReadIndexError("no quorum answered in time".into()))?.map(ReadPoint::own)
            }
            Some(leader) => self.ask_for_read_point(leader).await,
            None => Err(ReadIndexError("there is no leader".into())),
        }
    }

    pub(crate) async fn ask_for_read_point(&self, leader: Incarnation) -> Result<ReadPoint, ReadIndexError> {
        let (question, deadline) = (self.read_question(), self.timing().max_leaderless_time());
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
            Arc::new(move |peer, question| {
                let raft = raft.clone();
                Box::pin(async move {
                    // The asking node waits no longer than this.
                    let deadline = raft.timing().max_leaderless_time();
                    let reply = tokio::time::timeout(deadline, raft.answer_read_question(peer.incarnation, &question));
                    let reply = reply.await.map_err(|_| "no quorum answered in time")?;
                    let (index, answer) = reply.map_err(|error| error.to_string())?;
                    Ok([&index.to_be_bytes()[..], &answer].concat().into())
                })
            }),
        );
    }

    /// Returns the bytes that ask the leader for a read index. Call this after the reads have begun: this node's vote then
    /// counts for their quorum (ADR 16).
    pub fn read_question(&self) -> Vec<u8> {
        // The vote comes second. It then also shows that no later leader has sent the applied entries.
        let question = self.divergence_question();
        let followed = self.inner().log.followed_vote().filter(|_| self.fault().is_none());
        encode(&(question, followed.map(|followed| followed.vote))).into()
    }

    /// Answers the [`Raft::read_question`] of `asker`; only for the leader. Returns a read index, and the bytes for
    /// [`ReadPoint::from_leader`]. This node has applied the index, so its reads include everything that `asker` returns
    /// up to there.
    ///
    /// # Errors
    /// If the question is malformed, or no quorum confirms this leader.
    pub async fn answer_read_question(
        &self,
        asker: Incarnation,
        question: &[u8],
    ) -> Result<(u64, Vec<u8>), ReadIndexError> {
        let (question, vote) = postcard::take_from_bytes::<Question>(question)
            .map_err(|_| ReadIndexError("a malformed question".into()))?;
        // A node of 0.5.0 sends no vote.
        let vote = postcard::from_bytes::<Option<Vote>>(vote).ok().flatten();
        let index = self.confirm_leadership(vote.map(|vote| (asker, vote))).await?;
        Ok((index, self.divergence_answer(question, index).await?))
    }

    /// Returns an index that a quorum has confirmed after this call began; only for the leader. `witness` is a node that
    /// has reported its vote after the read began.
    async fn confirm_leadership(&self, witness: Option<(Incarnation, Vote)>) -> ReadIndexResult {
        if let Some(leadership) = self.leadership() {
            let (index, deadline) = (self.leader_read_index(&leadership), self.timing().heartbeat);
            let witness = witness.filter(|(_, vote)| *vote == leadership.vote).map(|(node, _)| node);
            let voters = leadership.membership.membership().get_joint_config();
            if self.transport().is_confirmed_by_quorum(leadership.vote, voters, witness, deadline).await {
                return Ok(index);
            }
        }
        // openraft handles the cases that no voter follows, or that nothing is committed yet in this term.
        let read = self.inner().openraft.get_read_log_id(ReadPolicy::ReadIndex).await;
        let (read, _) = read.map_err(|error| ReadIndexError(error.to_string()))?;
        Ok(read.index())
    }

    /// A sole voter is its own quorum, so it asks nobody.
    fn read_index_of_sole_voter(&self) -> Option<u64> {
        let leadership = self.leadership()?;
        let own = leadership.vote.leader_id.voted_for;
        let is_sole = leadership.membership.membership().voter_ids().all(|voter| voter == own);
        is_sole.then(|| self.leader_read_index(&leadership))
    }

    /// Returns `None` unless this node leads and has committed an entry of its term.
    fn leadership(&self) -> Option<Leadership> {
        let (vote, membership) = {
            let metrics = self.inner().openraft.metrics();
            let metrics = metrics.borrow_watched();
            let leads = metrics.state == ServerState::Leader && metrics.current_term == metrics.vote.leader_id.term;
            (leads && metrics.running_state.is_ok()).then(|| (metrics.vote, Arc::clone(&metrics.membership_config)))?
        };
        // The metrics may be outdated, and a quorum of former members proves nothing. The log has each vote and each
        // membership before another node learns of it.
        let followed = self.inner().log.followed_vote().filter(|followed| followed.vote == vote)?;
        let has_last_membership = followed.last_membership <= membership.log_id().map(|id| id.index);
        let is_own = vote.committed && vote.leader_id.voted_for == self.identity().incarnation();
        (is_own && has_last_membership).then_some(Leadership { vote, committed: followed.committed, membership })
    }

    /// A leader acknowledges only applied entries, so reads need not wait for entries that are committed but not applied.
    fn leader_read_index(&self, leadership: &Leadership) -> u64 {
        let floor = self.inner().reads.floor.lock().min_index(leadership.vote.leader_id.term, leadership.committed);
        floor.max(self.state().observed_index())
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
    use crate::testing::{cluster, setup_at, wait_until};
    use crate::transport::testing::{TestNet, handler_from, join_test_cluster};
    use crate::transport::wire::AppendReply;
    use crate::types::TypeConfig;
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

    #[tokio::test(start_paused = true)]
    async fn a_standby_and_its_leader_are_a_quorum_of_three() {
        let [a, b, c] = cluster().await;
        let written = a.raft.propose(CommandBody::Noop).await.unwrap();
        wait_until("the standby has the write", || b.raft.state().applied() >= written.index).await;
        for follower in [&b, &c] {
            follower.raft.transport().decline(MessageKind::Heartbeat);
            follower.raft.transport().decline(MessageKind::Append);
        }
        assert_eq!(b.raft.read_index().await, Ok(written.index));

        let question = || b.raft.divergence_question();
        let vote = a.raft.leadership().unwrap().vote;
        let later = Vote::new_committed(vote.leader_id.term + 1, c.id());
        for question in [encode(&(question(), Some(later))), encode(&(question(), None::<Vote>)), encode(&question())] {
            let deadline = a.raft.timing().max_leaderless_time() * 2;
            let reply = b.raft.transport().call(a.id(), MessageKind::ReadIndex, question, deadline).await;
            assert!(reply.is_err(), "{reply:?}");
        }
    }
}
