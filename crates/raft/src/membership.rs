//! Changes the membership. A change takes one log entry if each majority of the old voters overlaps each majority of
//! the new ones. Otherwise, as in a replacement among three voters, it takes two: the first contains the old and the
//! new voters, the second only the new ones.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::vote::leader_id_std::CommittedLeaderId;
use openraft::{ChangeMembers, Precondition, RaftMetrics};

use crate::error::ProposeError;
use crate::types::{Incarnation, Member, TypeConfig};
use crate::{MemberStatus, Raft};
use holdfast_base::limits;
use holdfast_base::runtime::failpoint::mark_if;

/// Interval at which the leader looks for interrupted changes.
const FINISH_PAUSE: Duration = Duration::from_secs(1);

/// Time that a list of the members waits for a running change.
const SETTLE_WAIT: Duration = Duration::from_secs(1);

impl Raft {
    /// Returns the members after a running change has ended, unless that takes long. [`Raft::members`] lists a new voter
    /// from the first entry of its change on, when the cluster cannot yet survive the loss of an old voter.
    pub async fn settled_members(&self) -> Vec<MemberStatus> {
        let _nobody_changes = tokio::time::timeout(SETTLE_WAIT, self.inner().locks.changing.lock()).await;
        self.members()
    }

    /// Returns the labels of the other members, including those whose removal is not committed: they still have the keys.
    pub fn other_key_holders(&self) -> BTreeMap<Incarnation, String> {
        let metrics = self.inner().openraft.metrics();
        let metrics = metrics.borrow_watched();
        let committed = metrics.committed_membership_config.membership().nodes();
        let members = committed.chain(metrics.membership_config.membership().nodes());
        members.filter(|(id, _)| **id != metrics.id).map(|(id, member)| (*id, member.label.clone())).collect()
    }

    pub async fn add_learner(&self, incarnation: Incarnation, member: Member) -> Result<(), ProposeError> {
        self.change_membership(ChangeMembers::AddNodes(BTreeMap::from([(incarnation, member)]))).await
    }

    /// Makes a learner a voter and removes the members that it replaces, in one change.
    pub async fn promote(&self, incarnation: Incarnation, replaced: BTreeSet<Incarnation>) -> Result<(), ProposeError> {
        let _one_at_a_time = self.inner().locks.changing.lock().await;
        let mut changes = vec![ChangeMembers::AddVoterIds(BTreeSet::from([incarnation]))];
        changes.extend(self.removal_changes(replaced));
        self.commit_membership(ChangeMembers::Batch(changes)).await
    }

    /// # Errors
    /// Refused if the other voters would [lose their quorum](Raft::has_quorum_without).
    pub async fn remove(&self, incarnation: Incarnation) -> Result<(), ProposeError> {
        // Locked before the check: two removals that are each possible alone could together destroy the quorum.
        let _one_at_a_time = self.inner().locks.changing.lock().await;
        if !self.has_quorum_without(incarnation) {
            return Err(ProposeError::Refused("too few of the other voters answer".into()));
        }
        self.commit_membership(ChangeMembers::Batch(self.removal_changes(BTreeSet::from([incarnation])))).await
    }

    pub async fn demote(&self, incarnation: Incarnation) -> Result<(), ProposeError> {
        let _one_at_a_time = self.inner().locks.changing.lock().await;
        if !self.has_quorum_without(incarnation) {
            return Err(ProposeError::Refused("too few of the other voters answer".into()));
        }
        self.propose_membership(ChangeMembers::RemoveVoters(BTreeSet::from([incarnation])), true).await
    }

    /// Returns whether a majority of the other voters is connected and can write. Without such a majority nothing
    /// could be committed after this member is removed, not even its return.
    pub fn has_quorum_without(&self, incarnation: Incarnation) -> bool {
        let peers = self.transport().peers();
        let own = self.identity().incarnation();
        let is_here = |id| match id == own {
            true => self.can_write().is_ok(),
            false => peers.iter().any(|peer| peer.incarnation == id && peer.connected && peer.can_write()),
        };
        let others = self.members().into_iter().filter(|member| member.voter && member.incarnation != incarnation);
        let (here, away): (Vec<_>, Vec<_>) = others.partition(|member| is_here(member.incarnation));
        here.len() > away.len()
    }

    /// Changes this node's label in the membership to its current `node_id`.
    pub async fn update_label(&self) -> Result<(), ProposeError> {
        let me = self.own_member(&self.inner().transport.advertised_address());
        self.change_membership(ChangeMembers::SetNodes(BTreeMap::from([(self.inner().identity.incarnation(), me)])))
            .await
    }

    /// Returns the changes that remove these members. openraft removes voters from the node list when they lose their
    /// vote, and refuses to do so earlier.
    fn removal_changes(&self, gone: BTreeSet<Incarnation>) -> Vec<ChangeMembers<Incarnation, Member>> {
        let metrics = self.inner().openraft.metrics();
        let metrics = metrics.borrow_watched();
        let voters: BTreeSet<Incarnation> = metrics.membership_config.voter_ids().collect();
        let (voters, learners): (BTreeSet<_>, BTreeSet<_>) = gone.into_iter().partition(|id| voters.contains(id));
        vec![ChangeMembers::RemoveVoters(voters), ChangeMembers::RemoveNodes(learners)]
    }

    async fn change_membership(&self, change: ChangeMembers<Incarnation, Member>) -> Result<(), ProposeError> {
        let _one_at_a_time = self.inner().locks.changing.lock().await;
        self.commit_membership(change).await
    }

    /// Finishes interrupted membership changes, until the node stops. A change is interrupted if the leader is lost,
    /// or takes too long, after the first of the two entries. Until the change is finished, a majority of the old
    /// voters is needed too, including lost ones.
    pub(crate) async fn finish_membership_changes(self) {
        loop {
            tokio::time::sleep(FINISH_PAUSE).await;
            let Ok(_nobody_changes) = self.inner().locks.changing.try_lock() else { continue };
            if mark_if("membership-half-changed", self.is_leader() && self.is_joint_config()) {
                match self.commit_membership(ChangeMembers::AddVoterIds(BTreeSet::new())).await {
                    Ok(()) => tracing::info!("finished an interrupted membership change"),
                    Err(error) => {
                        tracing::debug!(%error, "could not finish an interrupted membership change, will retry")
                    }
                }
            }
        }
    }

    fn is_joint_config(&self) -> bool {
        let metrics = self.inner().openraft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.membership().get_joint_config().len() > 1
    }

    async fn commit_membership(&self, change: ChangeMembers<Incarnation, Member>) -> Result<(), ProposeError> {
        self.propose_membership(change, false).await
    }

    /// Changes the membership. `keeps`: whether voters that lose their vote stay as learners.
    async fn propose_membership(
        &self,
        change: ChangeMembers<Incarnation, Member>,
        keeps: bool,
    ) -> Result<(), ProposeError> {
        // A change counts as one byte in flight.
        let _passed = self.inner().gate.acquire_permit(1).await?;
        let change = async {
            let term = self.wait_for_committed_term().await.ok_or(ProposeError::NotLeader)?;
            let still_leads = Precondition::CommittedLeaderId { committed_leader_id: CommittedLeaderId::new(term) };
            match self.inner().openraft.change_membership_if(change, keeps, [still_leads]).await {
                Ok(_) => Ok(()),
                Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) => Err(ProposeError::NotLeader),
                Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(error))) => {
                    Err(ProposeError::Refused(error.to_string()))
                }
                Err(error) => Err(ProposeError::Unknown(error.to_string())),
            }
        };
        let changed = tokio::time::timeout(limits::PROPOSAL_DEADLINE, change).await;
        changed.unwrap_or_else(|_| Err(ProposeError::Unknown("no answer in time".into())))
    }

    /// Waits until this leader has committed an entry of its own term, and returns the term; `None` if it does not lead.
    /// Before that another leader may have changed the same membership in another way, and both changes could be
    /// committed by majorities that share no node.
    async fn wait_for_committed_term(&self) -> Option<u64> {
        let mut changes = self.watch_metrics();
        while self.is_leader() {
            let term = committed_term(&self.inner().openraft.metrics().borrow_watched());
            if term.is_some() {
                return term;
            }
            changes.changed().await;
        }
        None
    }
}

/// The current term, if this node has applied an entry of it.
fn committed_term(metrics: &RaftMetrics<TypeConfig>) -> Option<u64> {
    let term = metrics.current_term;
    metrics.last_applied.is_some_and(|id| id.leader_id.term == term).then_some(term)
}

#[cfg(test)]
mod tests {
    use openraft::{EntryPayload, Membership};

    use super::*;
    use crate::command::CommandBody;
    use crate::data_dir::Setup;
    use crate::testing::{cluster, setup, wait_until};
    use crate::types::LogId;
    use holdfast_base::runtime::Runtime;
    use holdfast_base::runtime::mem_disk::MemDisk;

    #[test]
    fn an_entry_of_an_earlier_term_allows_no_change() {
        let mut metrics = RaftMetrics::new_initial(7);
        metrics.current_term = 3;
        metrics.last_applied = Some(LogId::new(CommittedLeaderId::new(2), 40));
        assert_eq!(committed_term(&metrics), None);
        metrics.last_applied = Some(LogId::new(CommittedLeaderId::new(3), 41));
        assert_eq!(committed_term(&metrics), Some(3));
    }

    #[tokio::test]
    async fn an_interrupted_change_is_finished() {
        let runtime = Runtime { disk: MemDisk::new().disk(), ..Runtime::real() };
        let raft = Raft::start(&runtime, setup()).await.expect("it starts");
        raft.initialize("a:8201").await.expect("a cluster of one");
        while raft.propose(CommandBody::Noop).await.is_err() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        // The state that a leader leaves if it stops between the two entries.
        let voters = BTreeSet::from([raft.identity().incarnation()]);
        let both = Membership::new(vec![voters.clone(), voters], raft.member_map()).expect("a membership");
        raft.inner().openraft.append_membership(both, EntryPayload::Blank, []).await.expect("committed");
        assert!(raft.is_joint_config());
        let finished = async {
            while raft.is_joint_config() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(20), finished).await.expect("finished");
        assert!(raft.is_voter());
        raft.stop().await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_node_id_replaces_the_outdated_label() {
        let [a] = cluster().await;
        assert_eq!(a.raft.outdated_label(), None);
        a.raft.stop().await;
        let raft = Raft::start(&a.runtime, Setup { label: "renamed".into(), ..a.setup.clone() }).await.unwrap();
        raft.set_leader_eligibility(true, true);
        wait_until("it leads", || raft.leader_term().is_some()).await;
        assert_eq!(raft.outdated_label().as_deref(), Some("a"));
        raft.update_label().await.unwrap();
        wait_until("the membership has the new label", || raft.members()[0].label == "renamed").await;
        assert_eq!(raft.outdated_label(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_voter_is_listed_only_when_its_change_is_complete() {
        let [a, _b, c, d] = cluster().await;
        a.raft.demote(d.id()).await.unwrap();
        let (raft, mut changes) = (a.raft.clone(), a.raft.watch_metrics());
        // A task of its own wakes at the first entry of the change, before the followers can answer.
        let listed = tokio::spawn(async move {
            while !raft.members().iter().all(|member| member.voter) {
                changes.changed().await;
            }
            assert!(raft.is_joint_config());
            assert_eq!(raft.settled_members().await.len(), 3);
            assert!(!raft.is_joint_config());
        });
        a.raft.promote(d.id(), BTreeSet::from([c.id()])).await.unwrap();
        listed.await.unwrap();
    }
}
