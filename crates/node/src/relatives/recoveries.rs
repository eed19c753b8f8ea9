//! Lets a cluster wait for a recovered node that runs, but makes no claim yet because it is sealed or still starting.
//!
//! Such a node signs a report with its own key. A report only delays a cluster that does not serve: it never stops one.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use super::{Answer, MemberAnswer, Nonce, RELATIVES_MAX, ask_with_report, service_record};
use crate::Node;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::runtime::UnixTime;
use holdfast_raft::grant::{Grant, PublicKey, SignatureBytes};
use holdfast_raft::join::encode;
use holdfast_raft::lineage::ServiceRecord;
use holdfast_raft::types::Incarnation;

/// Pause between two rounds of questions.
const PAUSE: Duration = Duration::from_secs(1);

/// Time for which a wait outlasts its last reason. The other node may be restarting. If it serves, its lead must exceed the
/// difference of the two clocks.
const LINGER: Duration = Duration::from_secs(10);

#[derive(Clone, Default, Serialize, Deserialize)]
struct Report {
    founding: String,
    lost_members: Vec<Incarnation>,
    /// `None` until the recovered cluster has served.
    serves_since: Option<UnixTime>,
    /// Whether this node is about to serve for the first time.
    is_starting: bool,
    /// Whether the cluster has an active node, which makes a claim.
    is_serving: bool,
}

/// Follows an [`Answer`] in its message.
#[derive(Serialize, Deserialize)]
pub(super) struct SignedReport {
    report: Report,
    grant: Grant,
    signature: SignatureBytes,
}

impl Report {
    fn signed_bytes(&self, nonce: &Nonce) -> Vec<u8> {
        [b"holdfast recovery\0".as_slice(), nonce, &encode(self)].concat()
    }

    /// Returns how long the leader `id` of another cluster must wait; `None` if this report is no reason to wait.
    fn wait_for(&self, id: Incarnation, own: &ServiceRecord) -> Option<Duration> {
        if self.founding == own.founding || own.mistakes.contains(&self.founding) {
            return None;
        }
        match own.key {
            // The recovery was abandoned if the old members have begun to serve since.
            Some(_) => {
                (self.lost_members.contains(&id) && self.serves_since > Some(own.serves_since)).then_some(LINGER)
            }
            // Of two nodes that start together, only one tries again at once.
            None if self.is_starting => Some(if own.founding < self.founding { Duration::ZERO } else { LINGER }),
            None => (self.serves_since.is_some() && !self.is_serving).then_some(LINGER),
        }
    }
}

impl SignedReport {
    fn verify(self, cluster_key: PublicKey, nonce: &Nonce) -> Option<Report> {
        let SignedReport { report, grant, signature } = self;
        (grant.verify(&[cluster_key]) && signature.verify(&grant.public_key, &report.signed_bytes(nonce)))
            .then_some(report)
    }
}

/// Records whether a target has told this node to try again later, as a recovered node does before it serves.
pub(crate) fn set_postponing(node: &Node, address: &str, is_postponing: bool) {
    let postponing = &mut node.relatives.0.lock().postponing;
    if !is_postponing {
        postponing.remove(address);
    } else if postponing.len() < RELATIVES_MAX {
        postponing.insert(address.to_string());
    }
}

/// Returns whether the leader may be waiting for a recovered node. It gives read indexes meanwhile, but its data may be old.
pub(super) fn may_be_waiting(node: &Node) -> bool {
    let state = node.relatives.0.lock();
    !state.postponing.is_empty() && state.has_break(node.runtime.clock.boot())
}

/// Returns `None` unless this node belongs to a recovered cluster that may still serve.
pub(super) async fn own_report(node: &Node, nonce: &Nonce) -> Result<Option<SignedReport>> {
    let Some(cluster) = node.raft.identity().cluster().filter(|_| !node.is_self_removed()) else { return Ok(None) };
    let is_serving =
        node.is_active() || node.is_cluster_serving() && !node.relatives.0.lock().has_break(node.runtime.clock.boot());
    let starting_term = node.relatives.0.lock().starting_term;
    let is_starting =
        starting_term.is_some_and(|term| node.raft.leader_term() == Some(term) && !node.is_active_in(term));
    let record =
        service_record(node).await?.filter(|record| !record.lost_members.is_empty() && record.stopped_by.is_none());
    Ok(record.map(|ServiceRecord { founding, lost_members, key, serves_since, .. }| {
        let report =
            Report { founding, lost_members, serves_since: key.and(Some(serves_since)), is_starting, is_serving };
        let signature = node.raft.identity().sign(&report.signed_bytes(nonce));
        SignedReport { report, grant: cluster.grant, signature }
    }))
}

/// Runs before a node becomes active after a break. Returns the addresses of the other clusters that have answered.
///
/// # Errors
/// [`Error::Standby`] after a pause, if a recovered node must serve first.
pub(super) async fn wait_for_recoveries(node: &Node, cluster_key: PublicKey, term: u64) -> Result<BTreeSet<String>> {
    let mut clusters = BTreeSet::new();
    let Ok(Some(own)) = service_record(node).await else { return Ok(clusters) };
    let is_new_recovery = own.key.is_none() && !own.lost_members.is_empty();
    let (addresses, is_lingering) = {
        let mut state = node.relatives.0.lock();
        let awaited = state.awaited.clone().filter(|(until, _)| node.runtime.clock.boot() < *until);
        let is_lingering = awaited.is_some();
        // A node announces its start before it asks, so of two nodes at least one sees the other.
        if is_new_recovery && !is_lingering {
            state.starting_term = Some(term);
        }
        let mut addresses = if is_new_recovery { state.targets.clone() } else { state.postponing.clone() };
        addresses.extend(awaited.map(|(_, address)| address));
        (addresses, is_lingering)
    };
    if addresses.is_empty() {
        return Ok(clusters);
    }
    let (id, nonce) = (node.raft.identity().incarnation(), node.runtime.entropy.bytes());
    let questions: Vec<_> = addresses.iter().map(|address| ask_with_report(node, address, &nonce)).collect();
    let mut longest = None;
    for (address, answer) in addresses.iter().zip(join_all(questions).await) {
        let Ok((other, Answer::Member(MemberAnswer { leader, .. }), report)) = answer else { continue };
        if node.raft.member_map().contains_key(&other) {
            continue;
        }
        clusters.extend(leader.and(Some(address.clone())));
        // The members that this recovery has removed still report an earlier one.
        let report = report.filter(|_| !own.lost_members.contains(&other));
        let wait = report.and_then(|report| report.verify(cluster_key, &nonce)?.wait_for(id, &own));
        longest = longest.max(wait.zip(Some(address)));
    }
    match longest {
        Some((wait, address)) => begin_wait(node, wait, address),
        None if is_lingering => {}
        None => return Ok(clusters),
    }
    tokio::time::sleep(PAUSE).await;
    Err(Error::Standby)
}

fn begin_wait(node: &Node, wait: Duration, address: &str) {
    let mut state = node.relatives.0.lock();
    state.starting_term = None;
    state.awaited = Some((node.runtime.clock.boot() + wait, address.to_string()));
    if state.throttle.allows(&node.runtime.clock, address) {
        tracing::warn!(
            address,
            "this cluster waits for a recovered node, since each may have writes that the other lacks. To keep the data of \
             that node, unseal it. To keep the data of this cluster, stop that node and move its data directory aside"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Without a time, the node is starting.
    fn report(since: Option<i64>) -> Report {
        Report {
            founding: "b".into(),
            lost_members: vec![1],
            serves_since: since.map(UnixTime),
            is_starting: since.is_none(),
            is_serving: false,
        }
    }

    fn record(founding: &str) -> ServiceRecord {
        ServiceRecord { founding: founding.into(), ..ServiceRecord::default() }
    }

    #[test]
    fn old_members_wait_only_for_a_recovery_that_began_to_serve_after_them() {
        let old = ServiceRecord { key: Some([1; 32]), serves_since: UnixTime(5), ..record("a") };
        assert_eq!([None, Some(4), Some(6)].map(|since| report(since).wait_for(1, &old)), [None, None, Some(LINGER)]);
        assert_eq!(report(Some(6)).wait_for(2, &old), None, "the recovery has not removed this node");
        assert_eq!(report(Some(6)).wait_for(1, &ServiceRecord { mistakes: vec!["b".into()], ..old }), None);
    }

    #[test]
    fn two_recoveries_that_start_together_wait_for_different_times() {
        let waits = ["a", "b", "c"].map(|own| report(None).wait_for(2, &record(own)));
        assert_eq!(waits, [Some(Duration::ZERO), None, Some(LINGER)]);
    }

    #[test]
    fn a_second_recovery_waits_for_the_claim_of_one_that_has_served() {
        assert_eq!(
            [false, true].map(|is_serving| Report { is_serving, ..report(Some(6)) }.wait_for(2, &record("a"))),
            [Some(LINGER), None]
        );
    }
}
