//! Chooses the one empty node that restores a backup, if several start with `-restore`. The others join it.
//!
//! A node first announces its claim and then asks all targets, so of two claimants at least one sees the other. The one
//! with the higher incarnation withdraws. Unlike in ADR 23, silent targets count as lost after a while, because one node
//! must be able to restore alone. If they have founded a cluster too, the rule for relatives stops one of the two.

use std::path::Path;
use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{Answer, MemberAnswer, ask};
use crate::Node;
use holdfast_base::telemetry::LogThrottle;
use holdfast_raft::grant::PublicKey;
use holdfast_raft::transport::DialError;

/// Time after which a silent target counts as lost.
const SILENCE: Duration = Duration::from_secs(10);

/// Pause between two rounds of questions.
const PAUSE: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum FoundingState {
    /// The node does not run `-restore`.
    #[default]
    Off,
    Waiting,
    Claiming,
    Founding,
}

/// A `retry_join` target.
pub struct Target {
    pub name: String,
    /// The addresses at which its cluster port may be.
    pub addresses: Vec<String>,
}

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
    /// A target that restores, has an earlier claim than this node, or has the data of a cluster without a leader.
    ahead: Option<String>,
    has_rival: bool,
    silent: Vec<String>,
}

impl<'a> FoundingGuard<'a> {
    pub fn new(node: &'a Node) -> FoundingGuard<'a> {
        let guard = FoundingGuard(node);
        guard.set(FoundingState::Waiting);
        node.serve_relative_questions();
        guard
    }

    pub fn set(&self, state: FoundingState) {
        self.0.relatives.0.lock().founding = state;
        self.0.raft.transport().set_restoring(state != FoundingState::Off);
    }

    /// Returns the cluster that runs already, or `None` when this node is the founder. `targets` returns `None` while it
    /// has no list yet.
    pub async fn choose_founder(&self, targets: &(dyn Fn() -> Option<Vec<Target>> + Sync)) -> Option<RunningCluster> {
        self.choose(targets, None).await
    }

    /// Like [`FoundingGuard::choose_founder`], but silent targets count as lost only if the file `permit` exists.
    pub async fn choose_founder_among_all(
        &self,
        targets: &(dyn Fn() -> Option<Vec<Target>> + Sync),
        permit: &Path,
    ) -> Option<RunningCluster> {
        self.choose(targets, Some(permit)).await
    }

    async fn choose(
        &self,
        targets: &(dyn Fn() -> Option<Vec<Target>> + Sync),
        permit: Option<&Path>,
    ) -> Option<RunningCluster> {
        let (node, throttle) = (self.0, LogThrottle::default());
        let (mut has_claim, mut deadline) = (false, Instant::now() + SILENCE);
        loop {
            let known = targets();
            let mut survey = ask_all(node, known.as_deref().unwrap_or_default()).await;
            survey.silent.extend(known.is_none().then(|| "auto_join".to_string()));
            if survey.cluster.is_some() {
                return survey.cluster;
            }
            if survey.ahead.is_some() {
                // The founder closes its port for a moment if it restarts.
                deadline = Instant::now() + SILENCE;
            }
            let missing_permit = match permit {
                Some(path) if !survey.silent.is_empty() && node.raft.disk().read(path).await.is_err() => {
                    Some(path.display())
                }
                _ => None,
            };
            if let Some(path) = missing_permit.as_ref().filter(|_| throttle.allows(&node.runtime.clock, "")) {
                tracing::warn!(
                    "-restore: this argument has restored the cluster before, so the flag may be left over. Waiting for {}. If \
                     their data is lost, start them with empty directories, or create the file {path}",
                    survey.silent.join(", ")
                );
            }
            let is_patient = missing_permit.is_some() || Instant::now() < deadline;
            let awaited = survey.ahead.or(survey.silent.first().cloned().filter(|_| is_patient));
            if awaited.is_none() && has_claim && !survey.has_rival {
                if !survey.silent.is_empty() {
                    tracing::warn!(
                        "-restore: restoring alone, since these targets do not answer: {}",
                        survey.silent.join(", ")
                    );
                }
                self.set(FoundingState::Founding);
                return None;
            }
            let is_new_claim = awaited.is_none() && !has_claim;
            has_claim = awaited.is_none();
            self.set(if has_claim { FoundingState::Claiming } else { FoundingState::Waiting });
            if let Some(target) = awaited.filter(|target| throttle.allows(&node.runtime.clock, target)) {
                tracing::info!(
                    target,
                    "-restore: waiting for this node, which may restore the backup or have a cluster; if its cluster is \
                     lost, stop it and move its data directory aside"
                );
            }
            if !is_new_claim {
                tokio::time::sleep(PAUSE).await;
            }
        }
    }
}

impl Drop for FoundingGuard<'_> {
    fn drop(&mut self) {
        self.set(FoundingState::Off);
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
        if answers.iter().all(|answer| matches!(answer, Err(DialError::Unreachable { .. }))) {
            survey.silent.push(target.name.clone());
        }
        // Such a node cannot be asked, and its cluster may serve.
        if answers.iter().any(|answer| matches!(answer, Err(DialError::TooOld(_)))) {
            survey.ahead = Some(target.name.clone());
        }
        for (incarnation, answer) in answers.into_iter().flatten().filter(|(incarnation, _)| *incarnation != own) {
            match answer {
                Answer::Restoring(FoundingState::Claiming) if incarnation > own => survey.has_rival = true,
                Answer::Restoring(FoundingState::Claiming | FoundingState::Founding) => {
                    survey.ahead = Some(target.name.clone())
                }
                Answer::Member(MemberAnswer { cluster_id: id, keys, leader: Some(_), .. }) => {
                    survey.cluster = Some(RunningCluster { target: target.name.clone(), id, keys });
                }
                // Its cluster may be in an election, or its other nodes may be about to start.
                Answer::Member(MemberAnswer { is_retired: false, .. }) => survey.ahead = Some(target.name.clone()),
                Answer::Restoring(_) | Answer::Member(_) => {}
            }
        }
    }
    survey
}
