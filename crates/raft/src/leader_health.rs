//! Whether the leader can serve (protocol.md, section 9). A follower cannot see this: a leader without a quorum still
//! sends heartbeats. So the leader reports its problem for as long as the problem lasts. A healthy leader sends nothing.
//! Probes decide whether a node is ready. These reports explain a failed probe, and cover writes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use crate::Raft;
use crate::conditions::NodeCondition;
use crate::join::{decode, encode};
use crate::transport::MessageKind;
use crate::types::Incarnation;
use holdfast_base::sync::Mutex;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum LeaderProblem {
    NoQuorum,
    /// The leader serves reads, but refuses writes or cannot commit them. Contains the reason.
    NoWrites(String),
    /// The leader is unsealed, but has not completed the first steps of its term.
    NotActive,
    /// The leader does not apply committed entries, so it answers no reads either.
    NoReads,
}

#[derive(Default)]
pub(crate) struct LeaderHealth {
    /// The last report of a leader, which may be this node.
    report: Mutex<Option<ProblemReport>>,
    /// See [`Raft::set_active_term`].
    active_term: Mutex<Option<u64>>,
}

#[derive(Clone)]
struct ProblemReport {
    leader: Incarnation,
    /// By the boot clock.
    received_at: Duration,
    problem: LeaderProblem,
}

const STALLED: &str = "the active node cannot commit its writes: check the disks of the voters";

const NOT_ACTIVE: &str = "the leader has not become active: check the disks and the logs of the voters";

const NO_READS: &str = "the active node is behind in applying its log: unless it restores a snapshot, check its disk";

impl Raft {
    /// Sets the term in which this node has become active: 0 on a standby, `None` on a sealed node.
    pub fn set_active_term(&self, term: Option<u64>) {
        *self.inner().leader_health.active_term.lock() = term;
    }

    /// Returns the reason why a leader with a quorum answers no reads, as far as this node knows.
    pub fn read_obstacle(&self) -> Option<String> {
        match self.leader_problem()? {
            LeaderProblem::NotActive => Some(NOT_ACTIVE.into()),
            LeaderProblem::NoReads => Some(NO_READS.into()),
            LeaderProblem::NoQuorum | LeaderProblem::NoWrites(_) => None,
        }
    }

    /// Returns the reason why the leader would refuse a write or could not commit it, as far as this node knows.
    pub fn write_obstacle(&self) -> Option<String> {
        let refusal = match self.leader_term() {
            Some(_) => self.can_write().err().map(|error| error.to_string()).or_else(|| self.full_quorum_reason()),
            None => {
                let leader = self.transport().peer(self.leader()?)?;
                (!leader.can_write()).then(|| "the active node has too little disk space for writes".to_string())
            }
        };
        refusal.or_else(|| match self.leader_problem()? {
            LeaderProblem::NoWrites(reason) => Some(reason),
            LeaderProblem::NotActive | LeaderProblem::NoReads => self.read_obstacle(),
            LeaderProblem::NoQuorum => None,
        })
    }

    /// Returns a refusal if each quorum needs a voter whose disk is nearly full. Further writes would use up the logs of
    /// those voters, and then no seal, unseal or deletion could be committed.
    pub(crate) fn full_quorum_reason(&self) -> Option<String> {
        if !self.transport().has_full_peer() {
            return None;
        }
        let (own, peers) = (self.identity().incarnation(), self.transport().peers());
        let (mut voters, mut writable, mut full) = (0, 0, Vec::new());
        for member in self.members().into_iter().filter(|member| member.voter) {
            voters += 1;
            match peers.iter().find(|peer| peer.incarnation == member.incarnation && peer.connected) {
                Some(peer) if peer.has(NodeCondition::DiskFull) => full.push(member.label),
                Some(peer) if peer.can_write() => writable += 1,
                None if member.incarnation == own => writable += 1,
                _ => {}
            }
        }
        (!full.is_empty() && writable * 2 <= voters).then(|| {
            let names = full.join(", ");
            format!("the disk is nearly full on {names}, and the other voters are no quorum: free or add space there")
        })
    }

    /// Returns whether the leader does not apply its log, although it restores nothing.
    pub(crate) fn is_leader_stalled(&self) -> bool {
        self.leader_problem() == Some(LeaderProblem::NoReads) && self.inner().locks.restoring.try_lock().is_ok()
    }

    pub(crate) fn has_leader_lost_quorum(&self) -> bool {
        self.leader_problem() == Some(LeaderProblem::NoQuorum)
    }

    fn leader_problem(&self) -> Option<LeaderProblem> {
        let report = self.inner().leader_health.report.lock().clone()?;
        let age = self.inner().runtime.clock.boot().saturating_sub(report.received_at);
        // The report must outlast the last heartbeat of a leader that is lost.
        let is_recent = age <= 2 * self.inner().options.timing.max_leaderless_time();
        (is_recent && self.leader() == Some(report.leader)).then_some(report.problem)
    }

    fn store_leader_problem(&self, leader: Incarnation, problem: Option<LeaderProblem>) {
        if self.leader() == Some(leader) {
            let received_at = self.inner().runtime.clock.boot();
            let report = problem.map(|problem| ProblemReport { leader, received_at, problem });
            *self.inner().leader_health.report.lock() = report;
        }
    }

    pub(crate) fn serve_leader_health(&self) {
        let raft = self.clone();
        self.transport().register(
            MessageKind::LeaderHealth,
            Arc::new(move |peer, body| {
                let stored = decode(&body).map(|problem| raft.store_leader_problem(peer.incarnation, problem));
                Box::pin(std::future::ready(stored.map(|()| Bytes::new())))
            }),
        );
    }

    /// Reports the problems of this node while it leads, until the node stops.
    pub(crate) async fn report_leader_health(self) {
        let (timing, clock) = (self.inner().options.timing, &self.inner().runtime.clock);
        let interval = 2 * timing.heartbeat;
        let (mut applied, mut progress_at) = (0, clock.boot());
        let mut activation_began = clock.boot();
        let (mut was_leader, mut had_problem) = (false, false);
        loop {
            tokio::time::sleep(interval).await;
            // A new leader needs a moment for its first acknowledgements.
            let leads = std::mem::replace(&mut was_leader, self.is_leader()) && was_leader;
            let (term, last, now_applied) = self.term_and_indexes();
            if !leads || now_applied != applied || now_applied >= last {
                (applied, progress_at) = (now_applied, clock.boot());
            }
            let active_term = *self.inner().leader_health.active_term.lock();
            if !leads || active_term.is_none_or(|active| active == term) {
                activation_began = clock.boot();
            }
            if !leads {
                continue;
            }
            let is_stalled = clock.boot().saturating_sub(progress_at) > timing.max_leaderless_time();
            let is_inactive = clock.boot().saturating_sub(activation_began) > timing.max_leaderless_time();
            let may_serve = active_term == Some(term) && self.leader_term().is_some();
            let fails_reads = is_stalled && may_serve && !self.can_read().await;
            let problem = match self.leader_term() {
                None => Some(LeaderProblem::NoQuorum),
                Some(_) if is_inactive => Some(LeaderProblem::NotActive),
                Some(_) if fails_reads => Some(LeaderProblem::NoReads),
                Some(_) => self
                    .full_quorum_reason()
                    .or_else(|| is_stalled.then(|| STALLED.into()))
                    .map(LeaderProblem::NoWrites),
            };
            // One more report says that the problem has ended.
            if std::mem::replace(&mut had_problem, problem.is_some()) || had_problem {
                let body = encode(&problem);
                self.store_leader_problem(self.identity().incarnation(), problem);
                let mut calls = Vec::new();
                for peer in self.transport().peers().into_iter().filter(|peer| peer.connected) {
                    let kind = MessageKind::LeaderHealth;
                    calls.push(self.transport().call(peer.incarnation, kind, body.clone(), interval));
                }
                join_all(calls).await;
            }
        }
    }

    /// Tries a read. The attempt ends before the previous report expires.
    async fn can_read(&self) -> bool {
        let patience = self.inner().options.timing.max_leaderless_time();
        matches!(tokio::time::timeout(patience, self.read_index()).await, Ok(Ok(_)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes() {
        let reports = [None, Some(LeaderProblem::NoQuorum), Some(LeaderProblem::NoWrites("a".into()))];
        assert_eq!(encode(&reports)[..], [0, 1, 0, 1, 1, 1, b'a']);
        assert_eq!(encode(&[LeaderProblem::NotActive, LeaderProblem::NoReads])[..], [2, 3]);
    }
}
