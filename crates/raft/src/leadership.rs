//! Leadership. An unfit node starts an election only if no better one does. An unfit leader hands leadership over as
//! soon as it can. A leader steps down only for a voter that has the whole log (protocol.md, section 4).

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use openraft::ServerState;
use openraft::async_runtime::Instant as _;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::impls::leader_id_std::LeaderId;

use crate::Raft;
use crate::conditions::{NodeCondition, Rank};
use crate::leader_silences::LeaderSilences;
use crate::survivors::query_log_end;
use crate::transport::wire::Ballot;
use crate::transport::{MessageKind, PeerStatus};
use crate::types::{Incarnation, Vote};
use holdfast_base::runtime::failpoint::plant;
use holdfast_base::telemetry::LogThrottle;

/// Number of election timeouts without a leader after which an unfit node starts an election although a better candidate is
/// connected.
const UNFIT_PATIENCE: u32 = 6;

/// Time for which a leader stays if neither it nor another node can audit. The next one may fail too, and health checks pass
/// until it has noticed that. So they need this time to see the outage.
const AUDITLESS_STAY: Duration = Duration::from_secs(2);

/// Number of different waits before an unfit node's election, one heartbeat apart.
const TURNS: u64 = 12;

/// Maximum number of entries that the next leader may lack when the hand-over begins. It receives them while new
/// proposals wait.
const LAG_MAX: u64 = 1000;

/// Number of election timeouts for which the disk of the state may hang. A compaction can delay it for longer than the log.
const STATE_PATIENCE: u32 = 3;

/// Time after its start at which a sole voter starts an election.
const FIRST_PAUSE_ALONE: Duration = Duration::from_millis(1);

/// Interval at which the leader checks whether its successor has the whole log.
const CATCH_UP_POLL: Duration = Duration::from_millis(5);

impl Raft {
    /// Hands leadership to a fit voter and waits until another node leads. New proposals wait meanwhile, so that the
    /// successor gets the whole log.
    ///
    /// # Errors
    /// If there is no such voter, or if no node becomes leader in time. If the successor never had the whole log,
    /// this node keeps leading.
    pub async fn step_down(&self) -> Result<(), String> {
        let target = self.choose_successor(Rank::Never).await.ok_or("no other voter is unsealed and up to date")?;
        self.hand_over_leadership(target).await
    }

    /// Returns the best fit voter that answered within the last heartbeats, if its rank is better than `own_rank`. An unfit
    /// leader that cannot write also accepts an unfit voter: otherwise nobody could unseal the cluster.
    async fn choose_successor(&self, own_rank: Rank) -> Option<Incarnation> {
        let is_fit = self.inner().fit.load(Ordering::SeqCst);
        let cannot_serve = self.fault().is_some() || !is_fit && self.can_write().is_err();
        let recent = self.inner().options.timing.heartbeat * 4;
        let own = self.inner().identity.incarnation();
        let peers = self.inner().transport.peers();
        let voters = self.members().into_iter().filter(|member| member.voter && member.incarnation != own);
        let rank = |peer: &PeerStatus| self.member_conditions(peer.incarnation).rank();
        let may_lead = |peer: &&PeerStatus| {
            (peer.fit && rank(peer) < own_rank || cannot_serve && peer.conditions.is_some() && peer.can_write())
                && peer.is_recent(recent)
        };
        let mut able: Vec<_> = voters
            .filter_map(|member| {
                let peer = peers.iter().filter(may_lead).find(|peer| peer.incarnation == member.incarnation)?;
                let lag = self.lag(peer.incarnation).filter(|lag| *lag <= LAG_MAX)?;
                Some((rank(peer), lag, peer.incarnation))
            })
            .collect();
        able.sort_unstable();
        self.first_reachable_voter(able.into_iter().map(|(_, _, id)| id)).await
    }

    /// Returns the first of these voters that answers a ping now. A voter that was just lost still looks healthy for
    /// a few heartbeats.
    async fn first_reachable_voter(&self, voters: impl Iterator<Item = Incarnation>) -> Option<Incarnation> {
        let patience = self.inner().options.timing.heartbeat * 2;
        for voter in voters {
            if self.is_reachable(voter, patience).await {
                return Some(voter);
            }
        }
        None
    }

    /// Returns whether a member answers a ping within `patience`.
    pub async fn is_reachable(&self, member: Incarnation, patience: Duration) -> bool {
        self.transport().call(member, MessageKind::Ping, bytes::Bytes::new(), patience).await.is_ok()
    }

    /// Returns another voter to finish a hand-over whose successor was just lost: any other voter that has the whole
    /// log. It may be sealed, since it hands leadership to an unsealed node at once.
    async fn fallback_successor(&self, lost: Incarnation) -> Option<Incarnation> {
        let own = self.inner().identity.incarnation();
        let peers = self.inner().transport.peers();
        let others = self.members().into_iter().map(|member| (member.voter, member.incarnation));
        let mut others: Vec<_> = others
            .filter(|(voter, id)| *voter && *id != own && *id != lost && self.lag(*id) == Some(0))
            .filter_map(|(_, id)| {
                peers.iter().find(|peer| peer.incarnation == id && peer.connected && peer.can_write())?;
                Some((self.member_conditions(id).rank(), id))
            })
            .collect();
        others.sort_unstable();
        self.first_reachable_voter(others.into_iter().map(|(_, id)| id)).await
    }

    async fn hand_over_leadership(&self, target: Incarnation) -> Result<(), String> {
        let Some(_closed) = self.inner().gate.close() else {
            self.inner().gate.wait_until_open().await;
            return match self.is_leader() {
                true => Err("another attempt to hand leadership over failed at the same time".into()),
                false => Ok(()),
            };
        };
        self.wait_for_catch_up(target).await?;
        let (term, ..) = self.term_and_indexes();
        // From here on openraft accepts no write until the next election.
        self.start_transfer(target).await?;
        let timing = self.inner().options.timing;
        let mut elected = self.wait_for_leader_after(term, timing.election_min).await;
        if elected.is_none() {
            if let Some(other) = self.fallback_successor(target).await {
                tracing::warn!(lost = target, other, "leadership transfer failed, trying another voter");
                self.start_transfer(other).await?;
            }
            elected = self.wait_for_leader_after(term, timing.max_leaderless_time() * 2).await;
        }
        match elected {
            Some(leader) if leader == self.inner().identity.incarnation() => {
                Err("no other node took over, so this node was elected again".into())
            }
            Some(_) => Ok(()),
            None => {
                // openraft answers nothing while it saves a vote, which a stuck disk may never do, and proposals wait at
                // the gate. After this timeout, the node has lost its leadership anyway.
                let _ = tokio::time::timeout(timing.max_leaderless_time(), self.abort_transfer(target)).await;
                Err("no other node became leader in time".into())
            }
        }
    }

    /// Ends a transfer that nobody took over. openraft would refuse writes until another node leads, however long that
    /// takes. So this node grants the vote that the lost successor has not asked for: that makes it a follower, which
    /// can win the next election like any other.
    async fn abort_transfer(&self, successor: Incarnation) {
        let own = self.inner().identity.incarnation();
        let openraft = &self.inner().openraft;
        let state = openraft.with_raft_state(|state| (*state.vote_ref(), state.log_ids.last().copied())).await;
        let Ok((vote, last_log_id)) = state else { return };
        plant!("transfer-without-end", return);
        if !vote.committed || vote.leader_id.voted_for != own {
            return;
        }
        let next = LeaderId { term: vote.leader_id.term + 1, voted_for: successor };
        let ballot = Ballot { vote: Vote { leader_id: next, committed: false }, last_log_id, overrides_lease: true };
        let _ = ballot.vote(openraft).await;
    }

    async fn start_transfer(&self, to: Incarnation) -> Result<(), String> {
        self.inner().openraft.trigger().transfer_leader(to).await.map_err(|error| error.to_string())
    }

    /// Returns the leader that follows this node's `term`, which may be this node.
    async fn wait_for_leader_after(&self, term: u64, patience: Duration) -> Option<Incarnation> {
        let own = self.inner().identity.incarnation();
        let mut changes = self.watch_leadership();
        let elected = async {
            loop {
                match self.leader() {
                    Some(leader) if leader != own || self.leader_term().is_some_and(|now| now > term) => return leader,
                    _ => changes.changed().await,
                }
            }
        };
        tokio::time::timeout(patience, elected).await.ok()
    }

    /// Waits until all proposals in flight are answered and `target` has the whole log. The gate must be closed.
    async fn wait_for_catch_up(&self, target: Incarnation) -> Result<(), String> {
        let patience = self.inner().options.timing.max_leaderless_time();
        let mut changes = self.watch_leadership();
        let caught_up = async {
            // A leader with a stuck disk answers no proposals, but the other nodes may have all entries.
            while self.is_leader()
                && (self.lag(target) != Some(0) || self.inner().gate.is_busy() && !self.is_log_stuck())
            {
                // Raft sends no notice when a proposal is answered, so check again after a while.
                let _ = tokio::time::timeout(CATCH_UP_POLL, changes.changed()).await;
            }
        };
        let in_time = tokio::time::timeout(patience, caught_up).await.is_ok();
        match self.lag(target) {
            Some(lag) if lag > 0 && !in_time => {
                Err(format!("the most up-to-date voter still lacked {lag} entries after {patience:?}"))
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.inner().openraft.metrics().borrow_watched().state == ServerState::Leader
    }

    /// Returns whether this node starts elections without waiting for other voters.
    pub(crate) fn stands_at_once(&self) -> bool {
        self.inner().fit.load(Ordering::SeqCst) && !self.is_condition_reported(NodeCondition::WrongClock)
    }

    pub(crate) fn is_log_stuck(&self) -> bool {
        self.inner().log.current_io_duration() > self.inner().options.timing.max_leaderless_time()
    }

    /// Hands leadership over whenever this node should not lead, and starts elections for an unfit node, until the
    /// node stops.
    pub async fn manage_leadership(self) {
        let timing = self.inner().options.timing;
        let (mut leaderless, mut stalled, mut auditless) = (Duration::ZERO, Duration::ZERO, Duration::ZERO);
        let mut turn = self.election_jitter();
        let mut silences = LeaderSilences::default();
        let stood = LogThrottle::default();
        // A sole voter has no leader to wait for, and its unseal waits for this election.
        let mut pause = if self.is_voter() && self.is_alone() { FIRST_PAUSE_ALONE } else { timing.heartbeat };
        loop {
            tokio::time::sleep(std::mem::replace(&mut pause, timing.heartbeat)).await;
            stalled =
                if self.is_leader() && self.is_leader_stalled() { stalled + timing.heartbeat } else { Duration::ZERO };
            let is_state_stuck =
                stalled.max(self.state().longest_read()) > timing.max_leaderless_time() * STATE_PATIENCE;
            plant!("leads-with-stuck-state", let is_state_stuck = false);
            self.report_condition(NodeCondition::DiskStuck, is_state_stuck || self.is_log_stuck());
            self.transport().set_further_conditions(crate::own_conditions::further(&self));
            self.transport().set_leader(self.leader().filter(|_| self.has_leader()));
            let has_no_audit = self.is_leader() && self.transport().conditions().contains(NodeCondition::NoAudit);
            auditless = if has_no_audit { auditless + timing.heartbeat } else { Duration::ZERO };
            if self.is_leader() {
                leaderless = Duration::ZERO;
                // openraft lets a leader continue after its demotion.
                let rank = if self.is_voter() { self.own_conditions().rank() } else { Rank::Never };
                plant!("keep-leadership", continue);
                let stays = has_no_audit && auditless < AUDITLESS_STAY && self.has_auditless_peer();
                if rank > Rank::Sound && !stays {
                    self.hand_over_if_possible(rank).await;
                }
            } else if !self.stands_at_once()
                && self.fault().is_none()
                && self.is_voter()
                && self.transport().removal_notice().is_none()
            {
                // A node that obeys a successor stands too: its log may record that copy in an entry that is not applied yet.
                leaderless = self.time_without_leader(leaderless).await;
                // A leader without a quorum returns before the delay ends, and this node alone may have its last entries.
                let now = self.inner().runtime.clock.boot();
                let lacks_quorum = silences.is_repeated(now, leaderless, timing.max_leaderless_time());
                if lacks_quorum || self.is_election_due(leaderless, turn).await {
                    silences = LeaderSilences::default();
                    if stood.allows(&self.inner().runtime.clock, "") {
                        let is_sealed = self.transport().conditions().contains(NodeCondition::Sealed);
                        let kind = if is_sealed { "sealed" } else { "impaired" };
                        tracing::info!(
                            "no leader for {leaderless:?}: this {kind} node starts an election, to lead until a sound node can"
                        );
                    }
                    let _ = self.inner().openraft.trigger().elect(true).await;
                    // Wait until this election has ended before starting another one.
                    tokio::time::sleep(timing.max_leaderless_time()).await;
                    leaderless = Duration::ZERO;
                    turn = self.election_jitter();
                }
            }
        }
    }

    /// Returns a random addition to the wait for one election. Two voters that always waited equally long could split
    /// the votes in every term.
    fn election_jitter(&self) -> Duration {
        let heartbeat = self.inner().options.timing.heartbeat;
        heartbeat * u32::try_from(self.inner().runtime.entropy.random_below(TURNS)).unwrap_or(0)
    }

    async fn hand_over_if_possible(&self, rank: Rank) {
        let Some(target) = self.choose_successor(rank).await else { return };
        let condition = self.own_conditions().iter().next().map(|condition| condition.verdict().name);
        tracing::info!(target, condition, "handing leadership over");
        if let Err(error) = self.hand_over_leadership(target).await {
            tracing::warn!(error, "handing leadership over failed, will retry");
            // Without this pause proposals would be held back most of the time.
            tokio::time::sleep(self.inner().options.timing.max_leaderless_time()).await;
        }
    }

    /// Returns the time without a leader, since the last accepted append or vote. openraft still names a lost leader,
    /// so its `current_leader` cannot be used here.
    async fn time_without_leader(&self, before: Duration) -> Duration {
        let heard = self.inner().openraft.with_raft_state(|state| state.vote_last_modified()).await;
        match heard {
            Ok(Some(at)) => at.elapsed(),
            _ => before + self.inner().options.timing.heartbeat,
        }
    }

    async fn is_election_due(&self, leaderless: Duration, turn: Duration) -> bool {
        let timeout = self.inner().options.timing.max_leaderless_time();
        if self.is_alone() || leaderless > timeout * UNFIT_PATIENCE + turn {
            return true;
        }
        // A fit node with a wrong clock would serve, so it leaves only the first election to the others.
        leaderless > timeout + turn && (self.inner().fit.load(Ordering::SeqCst) || !self.has_better_candidate().await)
    }

    /// Returns whether a connected voter has a later log than this unfit node, or is fit and has an equal one.
    ///
    /// Raft lets a shorter log win if a majority has nothing later. But after a crash, no node may remember what a
    /// rolled-back voter has acknowledged, and then only the latest log has all acknowledged writes.
    async fn has_better_candidate(&self) -> bool {
        let (own_end, members) = (self.inner().log.last(), self.members());
        let deadline = self.inner().options.timing.heartbeat * 2;
        let mut voters = self.transport().peers();
        voters.retain(|peer| {
            peer.connected
                && peer.can_write()
                && members.iter().any(|member| member.voter && member.incarnation == peer.incarnation)
        });
        let questions = voters.iter().map(|peer| query_log_end(self.transport(), peer.incarnation, deadline));
        let replies = join_all(questions).await;
        voters
            .iter()
            .zip(replies)
            .any(|(peer, reply)| (reply.map_or(own_end, |it| it.end), peer.fit) > (own_end, false))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::CommandBody;
    use crate::conditions::Conditions;
    #[cfg(feature = "mutants")]
    use crate::error::ProposeError;
    use crate::testing::{POLL, cluster, seeded_cluster, setup, wait_until};
    use holdfast_base::runtime::Runtime;
    use holdfast_base::runtime::mem_disk::MemDisk;

    async fn hand_over_to_nobody() -> Raft {
        let runtime = Runtime { disk: MemDisk::new().disk(), ..Runtime::real() };
        let raft = Raft::start(&runtime, setup()).await.expect("it starts");
        raft.initialize("a:8201").await.expect("a cluster of one");
        wait_until_serving(&raft, Duration::from_secs(20)).await;
        let nobody = raft.identity().incarnation() ^ 1;
        raft.hand_over_leadership(nobody).await.expect_err("nobody takes over");
        raft
    }

    async fn wait_until_serving(raft: &Raft, patience: Duration) {
        let served = async {
            while raft.propose(CommandBody::Noop).await.is_err() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(patience, served).await.expect("it takes writes");
    }

    #[tokio::test]
    async fn a_leader_whose_successor_is_lost_leads_again() {
        let raft = hand_over_to_nobody().await;
        wait_until_serving(&raft, Duration::from_secs(20)).await;
        raft.stop().await;
    }

    #[cfg(feature = "mutants")]
    #[tokio::test]
    async fn the_planted_transfer_without_end_is_seen() {
        holdfast_base::runtime::failpoint::activate_in_thread("transfer-without-end");
        let raft = hand_over_to_nobody().await;
        assert!(raft.is_leader());
        assert_eq!(raft.propose(CommandBody::Noop).await.map(|_| ()), Err(ProposeError::NotLeader));
        raft.stop().await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_that_is_elected_again_during_its_hand_over_keeps_leading() {
        let [a, b, c] = cluster().await;
        // They still vote, but neither can take the place of the lost successor.
        for voter in [&b, &c] {
            voter
                .raft
                .transport()
                .set_unfit_conditions(Conditions::of([NodeCondition::Sealed, NodeCondition::DiskFull]));
        }
        wait_until("the leader knows this", || !a.raft.transport().peers().iter().any(PeerStatus::can_write)).await;
        let term = a.raft.leader_term().unwrap();
        let error = a.raft.hand_over_leadership(a.id() ^ 1).await.unwrap_err();
        assert!(error.contains("elected again"), "{error}");
        assert_eq!(a.raft.leader_term(), Some(term + 1));
        a.raft.propose(CommandBody::Noop).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_voter_that_lacks_too_many_entries_is_no_successor() {
        let [a, _b, c] = cluster().await;
        wait_until("the third node has the whole log", || a.raft.lag(c.id()) == Some(0)).await;
        // This node stays fit and answers pings, but takes no more entries.
        c.raft.set_leader_eligibility(true, true);
        c.raft.inner().openraft.shutdown().await.unwrap();
        for (entries, successor) in [(LAG_MAX, Some(c.id())), (1, None)] {
            futures_util::future::try_join_all((0..entries).map(|_| a.raft.propose(CommandBody::Noop))).await.unwrap();
            assert!(a.raft.is_reachable(c.id(), Duration::from_secs(1)).await);
            assert_eq!(
                a.raft.choose_successor(Rank::Never).await,
                successor,
                "it lacks {:?} entries",
                a.raft.lag(c.id())
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn one_fit_voter_makes_an_unfit_node_wait_longer() {
        let [a, _b, c] = cluster().await;
        let timeout = c.setup.options.timing.max_leaderless_time();
        assert!(!c.raft.is_election_due(timeout * UNFIT_PATIENCE, Duration::ZERO).await);
        assert!(c.raft.is_election_due(timeout * (UNFIT_PATIENCE + 1), Duration::ZERO).await);
        a.raft.set_leader_eligibility(false, true);
        wait_until("no voter is fit", || c.raft.transport().peers().iter().all(|peer| !peer.fit)).await;
        assert!(c.raft.is_election_due(timeout + POLL, Duration::ZERO).await, "it waits less");
    }

    #[tokio::test(start_paused = true)]
    async fn a_fit_voter_with_a_wrong_clock_waits_for_one_election() {
        let [_a, _b, c] = cluster().await;
        c.raft.set_leader_eligibility(true, true);
        c.raft.report_condition(NodeCondition::WrongClock, true);
        assert!(!c.raft.stands_at_once());
        let timeout = c.setup.options.timing.max_leaderless_time();
        assert!(!c.raft.is_election_due(timeout, Duration::ZERO).await);
        assert!(c.raft.is_election_due(timeout + POLL, Duration::ZERO).await);
    }

    /// The other voters cannot prove that they have never acknowledged the last entry.
    #[tokio::test(start_paused = true)]
    async fn the_latest_log_leads_after_a_start_of_all_voters() {
        for seed in 0..12 {
            let voters = seeded_cluster::<3>(seed).await;
            let [a, b, c] = &voters;
            b.raft.stop().await;
            c.raft.stop().await;
            tokio::time::timeout(POLL * 10, a.raft.propose(CommandBody::Noop)).await.expect_err("there is no quorum");
            assert!(a.raft.inner().log.last() > b.raft.inner().log.last());
            a.raft.stop().await;
            let mut rafts = Vec::new();
            for voter in &voters {
                rafts.push(Raft::start(&voter.runtime, voter.setup.clone()).await.unwrap());
            }
            wait_until("a node leads", || rafts.iter().any(Raft::is_leader)).await;
            assert!(rafts[0].is_leader(), "seed {seed}");
            for raft in &rafts {
                raft.stop().await;
            }
        }
    }

    /// After a power cut, all nodes start at the same moment.
    #[tokio::test(start_paused = true)]
    async fn sealed_voters_that_start_together_elect_a_leader() {
        for seed in 0..24 {
            let voters = seeded_cluster::<2>(seed).await;
            for voter in &voters {
                voter.raft.stop().await;
            }
            let mut rafts = Vec::new();
            for voter in &voters {
                rafts.push(Raft::start(&voter.runtime, voter.setup.clone()).await.unwrap());
            }
            let tasks: Vec<_> = rafts.iter().map(|raft| tokio::spawn(raft.clone().manage_leadership())).collect();
            wait_until(&format!("a node leads with seed {seed}"), || rafts.iter().any(Raft::is_leader)).await;
            for (task, raft) in tasks.iter().zip(&rafts) {
                task.abort();
                raft.stop().await;
            }
        }
    }
}
