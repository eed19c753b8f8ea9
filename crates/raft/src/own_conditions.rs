//! Collects the conditions of this node, and looks up those of the other members.

use std::sync::atomic::Ordering;

use openraft::async_runtime::watch::WatchReceiver;

use crate::Raft;
use crate::types::Incarnation;

use crate::conditions::{Conditions, NodeCondition};

impl Raft {
    /// Sets whether this node has a condition that Raft does not detect itself.
    pub fn report_condition(&self, condition: NodeCondition, holds: bool) {
        let reported = &self.inner().reported_conditions;
        match holds {
            true => reported.fetch_or(condition.bit(), Ordering::Relaxed),
            false => reported.fetch_and(!condition.bit(), Ordering::Relaxed),
        };
    }

    /// Returns whether [`Raft::report_condition`] has set a condition. It is cheap enough for each request.
    pub fn is_condition_reported(&self, condition: NodeCondition) -> bool {
        Conditions(self.inner().reported_conditions.load(Ordering::Relaxed)).contains(condition)
    }

    /// Returns whether a standby may answer reads itself. A request needs the keys and an audit device anyway, so this call
    /// saves their locks.
    pub fn conditions_allow_reads(&self) -> bool {
        let reported = Conditions(self.inner().reported_conditions.load(Ordering::Relaxed));
        reported.with(NodeCondition::Faulted, self.fault().is_some()).iter().all(|condition| condition.verdict().reads)
    }

    /// Returns the voter that is a quorum by itself, if there is one.
    pub fn sole_voter(&self) -> Option<Incarnation> {
        let metrics = self.inner().openraft.metrics();
        let metrics = metrics.borrow_watched();
        let mut voters = metrics.membership_config.membership().get_joint_config().iter().flatten();
        voters.next().copied().filter(|first| voters.all(|voter| voter == first))
    }

    pub fn own_conditions(&self) -> Conditions {
        let reported = self.transport().conditions();
        let (is_sealed, has_no_audit) =
            (reported.contains(NodeCondition::Sealed), reported.contains(NodeCondition::NoAudit));
        further(self).union(unfit(self, is_sealed, has_no_audit))
    }

    pub fn has_auditless_peer(&self) -> bool {
        self.transport().peers().iter().any(|peer| peer.connected && peer.has(NodeCondition::NoAudit))
    }

    /// Returns the last known conditions of any member.
    pub fn member_conditions(&self, member: Incarnation) -> Conditions {
        if member == self.identity().incarnation() {
            self.own_conditions()
        } else {
            self.transport().conditions_of(member)
        }
    }
}

/// Returns this node's conditions among [`Conditions::UNFIT`]. Only the caller knows of the seal and the audit devices.
pub(crate) fn unfit(raft: &Raft, is_sealed: bool, has_no_audit: bool) -> Conditions {
    Conditions::default()
        .with(NodeCondition::Sealed, is_sealed)
        .with(NodeCondition::NoAudit, has_no_audit)
        .with(NodeCondition::Faulted, raft.fault().is_some())
        .with(NodeCondition::DiskFull, !raft.inner().log.has_space())
}

/// Returns this node's other conditions.
pub(crate) fn further(raft: &Raft) -> Conditions {
    let log = &raft.inner().log;
    // A state that waits for a faulted log only repeats the log's error.
    let has_disk_error = if log.fault().is_some() { !log.has_lost_entries() } else { raft.state().has_disk_error() };
    Conditions(raft.inner().reported_conditions.load(Ordering::Relaxed))
        .with(NodeCondition::DiskError, has_disk_error && raft.divergence_reason().is_none())
        .with(NodeCondition::LogDeleted, log.is_deleted())
        .with(NodeCondition::DamagedSnapshot, raft.transport().has_damaged_snapshot())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::testing::{cluster, wait_until};

    #[tokio::test(start_paused = true)]
    async fn leadership_moves_once_to_the_best_voter_for_each_pair_of_conditions() {
        // The leadership loop sets `DiskStuck` itself.
        let all = || NodeCondition::ALL.iter().copied().filter(|condition| *condition != NodeCondition::DiskStuck);
        let nodes = cluster::<3>().await;
        nodes.iter().for_each(|node| node.raft.set_leader_eligibility(true, true));
        for (own, theirs, has_sound_voter) in
            all().flat_map(|own| all().flat_map(move |theirs| [true, false].map(|has| (own, theirs, has))))
        {
            let leader = nodes.iter().position(|node| node.raft.is_leader()).unwrap();
            let [first, second, third] = [0, 1, 2].map(|step| &nodes[(leader + step) % 3].raft);
            let term = first.leader_term().unwrap();
            second.report_condition(theirs, true);
            third.report_condition(theirs, !has_sound_voter);
            let is_known =
                |raft: &Raft| first.member_conditions(raft.identity().incarnation()) == raft.own_conditions();
            wait_until("the leader knows the conditions", || is_known(second) && is_known(third)).await;
            first.report_condition(own, true);
            tokio::time::sleep(Duration::from_secs(3)).await;
            let moves = has_sound_voter || theirs.verdict().rank < own.verdict().rank;
            let terms = [first, second, third].map(Raft::leader_term);
            assert_eq!(terms.iter().flatten().max(), Some(&(term + u64::from(moves))), "{own:?} {theirs:?} {terms:?}");
            assert!(third.is_leader() || !has_sound_voter, "{own:?} {theirs:?} {terms:?}");
            nodes.iter().for_each(|node| node.raft.inner().reported_conditions.store(0, Ordering::Relaxed));
        }
    }
}
