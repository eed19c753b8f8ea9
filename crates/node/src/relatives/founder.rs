//! Lets an empty node found a cluster only if no `retry_join` target has one, and chooses one of several founders.
//!
//! A node first announces its claim and then asks all targets, so of two claimants at least one sees the other. The one
//! with the higher incarnation withdraws. A silent target blocks `-restore` until an operator declares it lost. It never
//! blocks `init`, which is such a declaration.

use std::path::Path;
use std::time::Duration;

use futures_util::future::{BoxFuture, join, join_all};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::claim::{ANSWER_DEADLINE, Answer, MemberAnswer, ask};
use crate::Node;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::telemetry::LogThrottle;
use holdfast_raft::grant::PublicKey;
use holdfast_raft::join::decode;
use holdfast_raft::transport::DialError;

/// Pause between two rounds of questions.
const PAUSE: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum FoundingState {
    #[default]
    Off,
    Waiting,
    Claiming,
    Founding,
}

/// The result of a node's search for the backup of its `-restore`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Offer {
    #[default]
    Searching,
    Nothing,
    /// The node has backups that it cannot read or order.
    Unclear,
    /// The cluster that has made the backup, and the term and log index of its data.
    Backup(String, (u64, u64)),
}

/// A `retry_join` target.
pub struct Target {
    pub name: String,
    /// The addresses at which its cluster port may be.
    pub addresses: Vec<String>,
    /// Asks its API whether it is initialized.
    pub api: Option<Box<dyn Fn() -> BoxFuture<'static, bool> + Send + Sync>>,
}

/// Returns the targets. A search without a result is a target without addresses.
pub type TargetSource = Box<dyn Fn(&Node) -> Vec<Target> + Send + Sync>;

/// A cluster with a leader at a target.
pub struct RunningCluster {
    pub target: String,
    pub id: String,
    pub keys: Vec<PublicKey>,
}

/// Shows a state to other nodes until it is dropped.
pub struct FoundingGuard<'a>(&'a Node);

#[derive(Default)]
struct Survey {
    cluster: Option<RunningCluster>,
    /// A target that founds a cluster, has an earlier claim than this node, or has the data of a cluster.
    ahead: Option<String>,
    /// A target whose cluster is out of service, or that waits with `-restore`.
    occupied: Option<String>,
    rival: Option<String>,
    offers: Vec<(String, Offer)>,
    /// The targets that are silent or out of service, but that no operator has declared lost.
    undeclared: Vec<String>,
}

impl Target {
    async fn is_initialized(&self) -> bool {
        let Some(ask) = &self.api else { return false };
        tokio::time::timeout(ANSWER_DEADLINE, ask()).await.unwrap_or(false)
    }
}

impl Node {
    pub fn set_target_source(&self, source: TargetSource) {
        let _ = self.relatives.targets.set(source);
    }

    pub(super) fn targets(&self) -> Vec<Target> {
        self.relatives.targets.get().map(|source| source(self)).unwrap_or_default()
    }
}

impl<'a> FoundingGuard<'a> {
    pub fn new(node: &'a Node) -> FoundingGuard<'a> {
        let guard = FoundingGuard(node);
        guard.set(FoundingState::Waiting);
        node.serve_relative_questions();
        guard
    }

    pub fn set(&self, state: FoundingState) {
        self.0.relatives.state.lock().founding.0 = state;
        self.0.raft.transport().set_founding(state != FoundingState::Off);
    }

    /// Claims the founding for `init`.
    ///
    /// # Errors
    /// If a target answers that it has a cluster, or is founding one.
    pub(crate) async fn for_init(node: &'a Node) -> Result<FoundingGuard<'a>> {
        let (guard, deadline) = (FoundingGuard::new(node), Instant::now() + 3 * ANSWER_DEADLINE);
        guard.set(FoundingState::Claiming);
        loop {
            let targets = node.targets();
            // A balancer or an unusual port can hide the cluster port of a member.
            let by_api = join_all(Vec::from_iter(targets.iter().map(Target::is_initialized)));
            let (Survey { cluster, ahead, occupied, rival, .. }, by_api) = join(ask_all(node, &targets), by_api).await;
            let initialized = by_api.iter().position(|it| *it).map(|at| targets[at].name.clone());
            let obstacle = cluster.map(|cluster| cluster.target).or(ahead).or(occupied).or(initialized);
            let is_open = rival.is_some() || targets.iter().any(|target| target.addresses.is_empty());
            if obstacle.is_none() && is_open && Instant::now() < deadline {
                tokio::time::sleep(PAUSE).await;
                continue;
            }
            let Some(target) = obstacle.or(rival) else {
                guard.set(FoundingState::Founding);
                return Ok(guard);
            };
            return Err(Error::invalid(format!(
                "the retry_join target {target} has a cluster or is founding one, so this node was not initialized. It \
                 joins that cluster when it has an active node. If that cluster is lost, stop all its nodes first"
            )));
        }
    }

    /// Returns the cluster that runs already, or `None` when all targets have answered and none has a newer backup. By the
    /// file `permit`, an operator declares the silent targets lost.
    ///
    /// # Errors
    /// If the backups of the nodes cannot be compared.
    pub async fn choose_founder(&self, own: Offer, permit: &Path) -> Result<Option<RunningCluster>> {
        let (node, throttle, mut has_claim) = (self.0, LogThrottle::default(), false);
        node.relatives.state.lock().founding.1 = own.clone();
        loop {
            let Survey { cluster, ahead, rival, offers, undeclared, .. } = ask_all(node, &node.targets()).await;
            if cluster.is_some() {
                return Ok(cluster);
            }
            let lacks_targets = !undeclared.is_empty() && node.raft.disk().read(permit).await.is_err();
            if lacks_targets && throttle.allows(&node.runtime.clock, "") {
                tracing::warn!(
                    "-restore: waiting for {}, which may have newer data. If their data is lost, start them with empty \
                     directories, or create the file {}",
                    undeclared.join(", "),
                    permit.display()
                );
            }
            let awaited = ahead.or(offers.iter().find(|(_, it)| own.must_wait_for(it)).map(|(name, _)| name.clone()));
            if let Some(target) = awaited.as_ref().filter(|target| throttle.allows(&node.runtime.clock, target)) {
                tracing::info!(
                    target,
                    "-restore: waiting for this node, which may restore the backup or have a cluster; if its cluster is \
                     lost, stop it and move its data directory aside"
                );
            }
            let is_next = awaited.is_none() && !lacks_targets;
            let conflict = offers.iter().find(|(_, theirs)| own.conflicts_with(theirs));
            if is_next && (conflict.is_some() || !matches!(own, Offer::Backup(..))) {
                // The other nodes need this answer to refuse too.
                tokio::time::sleep(4 * PAUSE).await;
                let Some((target, _)) = conflict.filter(|_| own != Offer::Unclear) else { return Ok(None) };
                return Err(Error::invalid(format!(
                    "nothing was restored, because the backups of {target} are from another cluster than those here or from before a recovery, or \
                     that node cannot read or choose one. Start all nodes with the path of the one backup to restore"
                )));
            }
            if is_next && has_claim && rival.is_none() {
                undeclared
                    .iter()
                    .for_each(|target| tracing::warn!(target, "-restore: restoring alone, without this target"));
                self.set(FoundingState::Founding);
                return Ok(None);
            }
            self.set(if is_next { FoundingState::Claiming } else { FoundingState::Waiting });
            has_claim = is_next;
            tokio::time::sleep(PAUSE).await;
        }
    }
}

impl Drop for FoundingGuard<'_> {
    fn drop(&mut self) {
        self.set(FoundingState::Off);
    }
}

impl Offer {
    fn must_wait_for(&self, theirs: &Offer) -> bool {
        match (self, theirs) {
            (_, Offer::Searching) | (Offer::Nothing, Offer::Backup(..)) => true,
            (Offer::Backup(own_id, own), Offer::Backup(id, position)) => {
                id == own_id && position > own && !self.conflicts_with(theirs)
            }
            _ => false,
        }
    }

    fn conflicts_with(&self, theirs: &Offer) -> bool {
        match (self, theirs) {
            // Only a recovery gives a later term a lower index. Each side then has writes that the other lacks.
            (Offer::Backup(own_id, own), Offer::Backup(id, other)) => {
                id != own_id || own.max(other).1 < own.min(other).1
            }
            _ => *theirs == Offer::Unclear,
        }
    }
}

async fn ask_all(node: &Node, targets: &[Target]) -> Survey {
    let (own, nonce, mut survey) =
        (node.raft.identity().incarnation(), node.runtime.entropy.bytes(), Survey::default());
    let questions: Vec<_> = targets
        .iter()
        .map(|target| join_all(target.addresses.iter().map(|address| ask(node, address, &nonce))))
        .collect();
    for (target, answers) in targets.iter().zip(join_all(questions).await) {
        let name = || target.name.clone();
        if answers.iter().all(|answer| matches!(answer, Err(DialError::Unreachable { .. }))) {
            survey.undeclared.push(name());
        }
        for answer in answers {
            match answer {
                // Such a node has a cluster, but cannot be asked about it.
                Err(DialError::TooOld(_) | DialError::Refused(_)) => survey.ahead = Some(name()),
                Err(_) => {}
                Ok((other, ..)) if other == own => {}
                Ok((other, Answer::Founder(state), offer)) => {
                    // Release 0.5.0 makes no offer, and neither does `init`.
                    let offer = decode(&offer).unwrap_or(Offer::Nothing);
                    if state == FoundingState::Waiting || offer != Offer::Searching {
                        survey.occupied = Some(name());
                        survey.offers.push((name(), offer));
                    }
                    match state {
                        FoundingState::Claiming if other > own => survey.rival = Some(name()),
                        FoundingState::Claiming | FoundingState::Founding => survey.ahead = Some(name()),
                        FoundingState::Off | FoundingState::Waiting => {}
                    }
                }
                Ok((_, Answer::Member(MemberAnswer { cluster_id: id, keys, leader: Some(_), .. }), _)) => {
                    survey.cluster = Some(RunningCluster { target: name(), id, keys });
                }
                Ok((_, Answer::Member(MemberAnswer { is_retired: true, .. }), _)) => {
                    survey.occupied = Some(name());
                    survey.undeclared.push(name());
                }
                // Its cluster may be in an election, or its other nodes may be about to start.
                Ok((_, Answer::Member(_), _)) => survey.ahead = Some(name()),
            }
        }
    }
    survey
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recovery_that_has_lost_writes_makes_backups_incomparable() {
        let backup = |position| Offer::Backup("a".into(), position);
        for (earlier, later, is_conflict) in
            [((2, 50), (2, 90), false), ((2, 50), (3, 50), false), ((2, 90), (3, 50), true)]
        {
            let (earlier, later) = (backup(earlier), backup(later));
            assert_eq!([earlier.conflicts_with(&later), later.conflicts_with(&earlier)], [is_conflict; 2]);
            assert_eq!([earlier.must_wait_for(&later), later.must_wait_for(&earlier)], [!is_conflict, false]);
        }
    }
}
