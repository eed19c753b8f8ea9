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

const PAUSE: Duration = Duration::from_secs(1);

/// Of two nodes that start together, one pauses so long that the other can repeat its questions, also to silent targets.
const LONG_PAUSE: Duration = Duration::from_secs(5);

#[derive(Clone, Default, Serialize, Deserialize)]
struct Report {
    founding: String,
    lost_members: Vec<Incarnation>,
    /// `None` until the recovered cluster has served.
    serves_since: Option<UnixTime>,
    /// Whether this node is about to serve for the first time.
    is_starting: bool,
}

/// Follows an [`Answer`] in its message. Earlier releases ignore it.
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

    /// Returns how long the leader `id` of another cluster must wait before it asks again; `None` if it may serve.
    fn pause_for(&self, id: Incarnation, own: &ServiceRecord) -> Option<Duration> {
        if self.founding == own.founding || own.mistakes.contains(&self.founding) {
            return None;
        }
        if own.key.is_none() && self.is_starting {
            return Some(if own.founding < self.founding { PAUSE } else { LONG_PAUSE });
        }
        // The recovery was abandoned if the old members have begun to serve since.
        (self.lost_members.contains(&id) && self.serves_since > Some(own.serves_since)).then_some(PAUSE)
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
    let starting_term = node.relatives.0.lock().starting_term;
    let is_starting =
        starting_term.is_some_and(|term| node.raft.leader_term() == Some(term) && !node.is_active_in(term));
    let record =
        service_record(node).await?.filter(|record| !record.lost_members.is_empty() && record.stopped_by.is_none());
    Ok(record.map(|ServiceRecord { founding, lost_members, key, serves_since, .. }| {
        let report = Report { founding, lost_members, serves_since: key.and(Some(serves_since)), is_starting };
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
    let addresses = {
        let mut state = node.relatives.0.lock();
        // A node announces its start before it asks, so of two nodes at least one sees the other.
        state.starting_term = is_new_recovery.then_some(term).or(state.starting_term);
        if is_new_recovery { state.targets.clone() } else { state.postponing.clone() }
    };
    if addresses.is_empty() {
        return Ok(clusters);
    }
    let (id, nonce) = (node.raft.identity().incarnation(), node.runtime.entropy.bytes());
    let questions: Vec<_> = addresses.iter().map(|address| ask_with_report(node, address, &nonce)).collect();
    let mut awaited = None;
    for (address, answer) in addresses.iter().zip(join_all(questions).await) {
        let Ok((other, Answer::Member(MemberAnswer { leader, .. }), report)) = answer else { continue };
        if leader.is_some() && !node.raft.member_map().contains_key(&other) {
            clusters.insert(address.clone());
        }
        let pause = report.and_then(|report| report.verify(cluster_key, &nonce)?.pause_for(id, &own));
        awaited = awaited.max(pause.zip(Some(address)));
    }
    let Some((pause, address)) = awaited else { return Ok(clusters) };
    node.relatives.0.lock().starting_term = None;
    if node.relatives.0.lock().throttle.allows(&node.runtime.clock, address) {
        tracing::warn!(
            address,
            "this cluster waits for a recovered node, which may have later writes. To keep the data of that node, unseal \
             it. To keep the data of this cluster, stop that node and move its data directory aside"
        );
    }
    tokio::time::sleep(pause).await;
    Err(Error::Standby)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_members_wait_only_for_a_recovery_that_began_to_serve_after_them() {
        let old = ServiceRecord {
            founding: "a".into(),
            key: Some([1; 32]),
            serves_since: UnixTime(5),
            ..ServiceRecord::default()
        };
        let report = |since: Option<i64>| Report {
            founding: "b".into(),
            lost_members: vec![1],
            serves_since: since.map(UnixTime),
            is_starting: since.is_none(),
        };
        assert_eq!([None, Some(4), Some(6)].map(|since| report(since).pause_for(1, &old)), [None, None, Some(PAUSE)]);
        assert_eq!(report(Some(6)).pause_for(2, &old), None, "the recovery has not removed this node");
        assert_eq!(report(Some(6)).pause_for(1, &ServiceRecord { mistakes: vec!["b".into()], ..old }), None);
    }

    #[test]
    fn two_recoveries_that_start_together_pause_for_different_times() {
        let report = Report { founding: "b".into(), is_starting: true, ..Report::default() };
        let pause =
            |own: &str| report.pause_for(1, &ServiceRecord { founding: own.into(), ..ServiceRecord::default() });
        assert_eq!(["a", "b", "c"].map(pause), [Some(PAUSE), None, Some(LONG_PAUSE)]);
    }
}
