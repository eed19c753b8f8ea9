//! Replaces a leader whose process has died, without waiting for the election timeout (protocol.md, section 4).
//!
//! The host of a dead process closes its connections and refuses new ones. A firewall on one link looks the same, so a
//! follower first polls the other voters. The poll takes the place of the pre-vote, which their leases would refuse.
//! It changes nothing at any node. Ending the leases instead would be harmful after a false alarm: openraft does not
//! renew an ended lease before the next term.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use openraft::raft::TransferLeaderRequest;
use serde::{Deserialize, Serialize};

use crate::Raft;
use crate::conditions::Rank;
use crate::transport::messages::{decode, decode_request, encode};
use crate::transport::{MessageKind, is_majority};
use crate::types::{Incarnation, LogId, Vote};
use holdfast_base::runtime::failpoint::plant;

/// Pause before the second attempt. It doubles up to a heartbeat. The first attempt may come too early, because a host
/// closes the sockets of a process one after the other.
const FIRST_PAUSE: Duration = Duration::from_millis(2);

/// A voter's answer to a poll. The request is the vote of the suspected leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum PollReply {
    /// The leader does not refuse this voter's connections, or a later term has begun.
    Objection,
    LeaderDead {
        last_log: Option<LogId>,
        candidacy: Candidacy,
    },
}

/// Whether a voter would stand for election itself. Later variants are better candidates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Candidacy {
    Ineligible,
    /// An unfit voter. It leads only to pass its longer log on to a fit one.
    Caretaker,
    Fit,
}

/// A copy of openraft's own state, because its metrics may be outdated.
struct ElectionState {
    vote: Vote,
    last_log: Option<LogId>,
    /// Two sets during a change of the voters.
    voters: Vec<BTreeSet<Incarnation>>,
}

impl ElectionState {
    fn is_voter(&self, node: Incarnation) -> bool {
        self.voters.iter().any(|set| set.contains(&node))
    }

    /// Returns the voter that should stand, if nobody objects: the best one for which a majority would vote. All voters
    /// rank the candidates alike, so they do not split the votes. `replies` includes that of this node.
    fn poll_winner(&self, replies: &BTreeMap<Incarnation, PollReply>) -> Option<Incarnation> {
        let mut ranking = BTreeSet::new();
        for (&voter, &reply) in replies {
            let PollReply::LeaderDead { last_log, candidacy } = reply else { return None };
            ranking.insert((candidacy, last_log, voter));
        }
        // Without a fit voter, a quick election would serve no client.
        if ranking.last()?.0 != Candidacy::Fit {
            return None;
        }
        ranking.iter().rev().find_map(|&(candidacy, last_log, candidate)| {
            let supporters: BTreeSet<Incarnation> =
                ranking.iter().filter(|(_, log, _)| *log <= last_log).map(|(_, _, voter)| *voter).collect();
            let has_majority = self.voters.iter().all(|set| is_majority(&supporters, set));
            (has_majority && candidacy != Candidacy::Ineligible).then_some(candidate)
        })
    }
}

impl Raft {
    /// Checks the leader whenever a connection ends, until the node stops.
    pub(crate) async fn replace_dead_leaders(self) {
        loop {
            self.transport().wait_for_disconnect().await;
            plant!("dead-leader-awaited", continue);
            // After this time the leases have expired, and ordinary elections work.
            let lease = self.inner().options.timing.election_max;
            let _ = tokio::time::timeout(lease, self.replace_leader_if_dead()).await;
        }
    }

    async fn replace_leader_if_dead(&self) {
        let own = self.identity().incarnation();
        let mut pause = FIRST_PAUSE;
        while let Some(state) = self.election_state().await {
            let leader = state.vote.leader_id.voted_for;
            let candidacy = self.candidacy(&state);
            let is_follower = state.vote.committed && leader != own;
            if !is_follower || candidacy == Candidacy::Ineligible || self.is_connected_to(leader) {
                return;
            }
            if self.is_process_dead(leader).await {
                let mut replies = self.poll_voters(&state).await;
                replies.insert(own, PollReply::LeaderDead { last_log: state.last_log, candidacy });
                let winner = state.poll_winner(&replies);
                plant!("one-refusal-deposes", let winner = Some(own));
                if winner == Some(own) {
                    return self.start_election(state.vote).await;
                }
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(self.inner().options.timing.heartbeat);
        }
    }

    /// Returns the answers of the connected voters. A voter that is silent or faulted has none.
    async fn poll_voters(&self, state: &ElectionState) -> BTreeMap<Incarnation, PollReply> {
        // The voter may need one heartbeat for its own attempt to connect.
        let deadline = self.inner().options.timing.heartbeat * 2;
        let mut calls = Vec::new();
        for peer in self.transport().peers() {
            let (voter, request) = (peer.incarnation, encode(&state.vote));
            if peer.connected && state.is_voter(voter) {
                calls.push(async move {
                    let reply = self.transport().call(voter, MessageKind::FailoverPoll, request, deadline).await;
                    Some((voter, decode::<PollReply>(&reply.ok()?).ok()?))
                });
            }
        }
        join_all(calls).await.into_iter().flatten().collect()
    }

    /// Stands as if the leader had handed over to this node, so that the voters disregard their leases. They still
    /// compare terms and logs. openraft does nothing if this node's vote has changed since the poll.
    async fn start_election(&self, leader_vote: Vote) {
        let leader = self.member_map().remove(&leader_vote.leader_id.voted_for).unwrap_or_default().label;
        tracing::info!(leader, "the leader refuses connections from a majority of the voters: starting an election");
        let request = TransferLeaderRequest::new(leader_vote, self.identity().incarnation(), None);
        // After a failure, the election timeout still applies.
        let _ = self.inner().openraft.handle_transfer_leader(request).await;
    }

    pub(crate) fn serve_failover_polls(&self) {
        let raft = self.clone();
        self.transport().register(
            MessageKind::FailoverPoll,
            Arc::new(move |_, body: Bytes| {
                let raft = raft.clone();
                Box::pin(async move {
                    let reply = raft.answer_poll(decode_request(&body)?).await;
                    Ok(encode(&reply.ok_or("this node cannot vote")?))
                })
            }),
        );
    }

    async fn answer_poll(&self, leader_vote: Vote) -> Option<PollReply> {
        let is_dead = self.is_process_dead(leader_vote.leader_id.voted_for).await;
        let state = self.election_state().await?;
        if !is_dead || state.vote.leader_id.term > leader_vote.leader_id.term {
            return Some(PollReply::Objection);
        }
        let candidacy = if state.vote == leader_vote { self.candidacy(&state) } else { Candidacy::Ineligible };
        Some(PollReply::LeaderDead { last_log: state.last_log, candidacy })
    }

    /// Returns `None` if this node is faulted or has stopped.
    async fn election_state(&self) -> Option<ElectionState> {
        if self.fault().is_some() {
            return None;
        }
        let state = self.inner().openraft.with_raft_state(|state| ElectionState {
            vote: *state.vote_ref(),
            last_log: state.log_ids.last().copied(),
            voters: state.membership_state.effective().membership().get_joint_config().clone(),
        });
        state.await.ok()
    }

    fn candidacy(&self, state: &ElectionState) -> Candidacy {
        let can_write = self.transport().conditions().can_write();
        if !state.is_voter(self.identity().incarnation()) || self.transport().is_removed() || !can_write {
            Candidacy::Ineligible
        } else if self.own_conditions().rank() == Rank::Sound {
            Candidacy::Fit
        } else {
            Candidacy::Caretaker
        }
    }

    fn is_connected_to(&self, member: Incarnation) -> bool {
        self.transport().peer(member).is_some_and(|peer| peer.connected)
    }

    /// Returns whether another member has no connection to this node, and its cluster port refuses a new one.
    async fn is_process_dead(&self, member: Incarnation) -> bool {
        let peer = self.transport().peer(member).filter(|peer| !peer.connected);
        let Some(address) = peer.and_then(|peer| peer.address) else { return false };
        let connecting = self.inner().runtime.net.connect(&address);
        let connected = tokio::time::timeout(self.inner().options.timing.heartbeat, connecting).await;
        matches!(connected, Ok(Err(error)) if error.kind() == std::io::ErrorKind::ConnectionRefused)
    }
}

#[cfg(test)]
mod tests {
    use super::Candidacy::{Caretaker, Fit, Ineligible};
    use super::*;
    use crate::command::CommandBody;
    use crate::golden::{log_id, vote};
    use crate::testing::{cluster, seeded_cluster, wait_until};

    fn leader_dead(index: u64, candidacy: Candidacy) -> PollReply {
        PollReply::LeaderDead { last_log: Some(log_id(1, index)), candidacy }
    }

    #[test]
    fn golden_bytes() {
        assert_eq!(encode(&[PollReply::Objection, leader_dead(7, Fit)])[..], [0, 1, 1, 1, 7, 2]);
    }

    #[test]
    fn only_the_best_candidate_with_a_majority_stands() {
        let (three, five) = (vec![BTreeSet::from([1, 2, 9])], vec![BTreeSet::from([1, 2, 3, 4, 9])]);
        let joint = vec![BTreeSet::from([1, 2, 9]), BTreeSet::from([2, 3, 9])];
        let (behind, fit) = (leader_dead(6, Fit), leader_dead(7, Fit));
        let (sealed, sealed_ahead) = (leader_dead(7, Caretaker), leader_dead(8, Caretaker));
        // Node 9 has led. The replies are those of the nodes 1, 2, and so on.
        for (voters, replies, winner) in [
            (&three, vec![fit], None),
            (&three, vec![PollReply::Objection, fit], None),
            (&three, vec![fit, fit], Some(2)),
            (&three, vec![fit, behind], Some(1)),
            (&three, vec![fit, sealed], Some(1)),
            (&three, vec![fit, sealed_ahead], Some(2)),
            (&three, vec![sealed, sealed], None),
            (&three, vec![fit, leader_dead(8, Ineligible)], None),
            (&five, vec![behind, fit], None),
            (&five, vec![behind, fit, behind], Some(2)),
            (&five, vec![behind, fit, behind, PollReply::Objection], None),
            (&five, vec![behind, fit, behind, fit], Some(4)),
            (&five, vec![behind, fit, behind, sealed_ahead], Some(2)),
            (&joint, vec![behind, fit], None),
            (&joint, vec![behind, fit, behind], Some(2)),
        ] {
            let state = ElectionState { vote: vote(1, 9, true), last_log: None, voters: voters.clone() };
            let replies: BTreeMap<Incarnation, PollReply> = (1..).zip(replies).collect();
            assert_eq!(state.poll_winner(&replies), winner, "{voters:?} {replies:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_fit_voter_replaces_a_dead_leader_within_the_lease() {
        for (seed, are_both_fit) in [(0, true), (1, true), (2, false), (3, false)] {
            let [a, b, c] = seeded_cluster(seed).await;
            b.raft.set_leader_eligibility(true, true);
            c.raft.set_leader_eligibility(are_both_fit, true);
            wait_until("the followers are connected", || b.raft.is_connected_to(c.id())).await;
            let (term, began) = (a.raft.leader_term().unwrap(), tokio::time::Instant::now());
            a.raft.stop().await;
            let next = if are_both_fit && c.id() > b.id() { &c.raft } else { &b.raft };
            wait_until("it leads in the next term", || next.leader_term() == Some(term + 1)).await;
            next.propose(CommandBody::Noop).await.unwrap();
            assert!(began.elapsed() < a.setup.options.timing.election_max, "seed {seed}: {:?}", began.elapsed());
            b.raft.stop().await;
            c.raft.stop().await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_voter_objects_for_a_living_leader_or_an_old_term() {
        let [a, b, _c] = cluster().await;
        let term = a.raft.leader_term().unwrap();
        let current = vote(term, a.id(), true);
        assert_eq!(a.raft.answer_poll(current).await, Some(PollReply::Objection));
        assert_eq!(b.raft.answer_poll(current).await, Some(PollReply::Objection));
        a.raft.stop().await;
        wait_until("the connections have ended", || !b.raft.is_connected_to(a.id())).await;
        let dead = PollReply::LeaderDead { last_log: b.raft.log_end(), candidacy: Caretaker };
        assert_eq!(b.raft.answer_poll(current).await, Some(dead));
        assert_eq!(b.raft.answer_poll(vote(term - 1, a.id(), true)).await, Some(PollReply::Objection));
        let _listener = a.runtime.net.listen(&a.setup.advertise).await.unwrap();
        assert_eq!(b.raft.answer_poll(current).await, Some(PollReply::Objection), "its port accepts connections");
    }
}
