//! Lets a cluster wait for a recovered node that runs, but makes no claim yet because it is sealed or still starting.
//!
//! Such a node signs a report with its own key. A report only delays a cluster that does not serve: it never stops one.

use serde::{Deserialize, Serialize};

use super::claim::Nonce;
use super::standing::{Event, Kinship, Standing};
use super::{apply, service_record};
use crate::Node;
use holdfast_backend::logical::Result;
use holdfast_base::runtime::UnixTime;
use holdfast_raft::grant::{Grant, SignatureBytes};
use holdfast_raft::join::{decode, encode};
use holdfast_raft::lineage::ServiceRecord;
use holdfast_raft::types::Incarnation;

#[derive(Serialize, Deserialize)]
pub(super) struct Report {
    founding: String,
    pub(super) lost_members: Vec<Incarnation>,
    /// `None` until the recovered cluster has served. Only release 0.5.0 reads the time.
    serves_since: Option<UnixTime>,
    /// Whether this node is about to serve for the first time.
    is_starting: bool,
    /// Whether the cluster has an active node, which makes a claim.
    is_serving: bool,
}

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
}

fn is_new_recovery(record: &ServiceRecord) -> bool {
    record.key.is_none() && !record.lost_members.is_empty()
}

/// Returns whether this leader is about to serve for the first time after its recovery. It announces that before it asks, so
/// of two such nodes at least one sees the other.
pub(super) async fn announce_start(node: &Node, term: u64) -> bool {
    let is_new = matches!(service_record(node).await, Ok(Some(record)) if is_new_recovery(&record));
    let mut state = node.relatives.state.lock();
    state.starting_term = (is_new && state.machine.standing == Standing::Free).then_some(term);
    is_new
}

/// Returns `None` unless this node belongs to a recovered cluster that may still serve.
pub(super) async fn own_report(node: &Node, nonce: &Nonce) -> Result<Option<SignedReport>> {
    let Some(cluster) = node.raft.identity().cluster().filter(|_| !node.is_self_removed()) else { return Ok(None) };
    let has_break = node.relatives.state.lock().machine.has_break(node.runtime.clock.boot());
    let starting_term = node.relatives.state.lock().starting_term;
    let is_serving = node.is_active() || node.is_cluster_serving() && !has_break;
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

pub(super) fn verify_report(node: &Node, bytes: &[u8], nonce: &Nonce) -> Option<Report> {
    let SignedReport { report, grant, signature } = decode(bytes).ok()?;
    let keys = node.raft.identity().cluster()?.keys;
    (grant.verify(&keys) && signature.verify(&grant.public_key, &report.signed_bytes(nonce))).then_some(report)
}

/// Tells the state machine of a recovered node that may have writes which this cluster lacks. Returns whether that node and
/// this one start together.
pub(super) async fn judge_report(node: &Node, (other, address): (Incarnation, &str), report: Option<&Report>) -> bool {
    let Some(report) = report else { return false };
    let Ok(own) = service_record(node).await.map(Option::unwrap_or_default) else { return false };
    // The members that this recovery has removed still report an earlier one.
    if report.founding == own.founding || own.lost_members.contains(&other) {
        return false;
    }
    let has_served = report.serves_since.is_some();
    let must_wait = match is_new_recovery(&own) {
        false => has_served && report.lost_members.contains(&node.raft.identity().incarnation()),
        // Of two nodes that start together, only one tries again at once.
        true if report.is_starting => report.founding < own.founding,
        true => has_served && !report.is_serving,
    };
    if must_wait
        && apply(node, Event::Met(&report.founding, Kinship::Recovery)) == Standing::Waiting
        && node.relatives.throttle.allows(&node.runtime.clock, address)
    {
        tracing::warn!(
            address,
            "this cluster waits for a recovered node, since each may have writes that the other lacks. To keep the data of \
             that node, unseal it. To keep the data of this cluster, stop that node and move its data directory aside"
        );
    }
    report.is_starting && is_new_recovery(&own)
}
