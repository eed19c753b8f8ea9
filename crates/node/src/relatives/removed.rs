//! The members that a recovery has removed may be a quorum that was only cut off. They would obey a notice of their
//! removal, so an unsealed one gets it only after the active node has asked it for a claim.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{RELATIVES_MAX, service_record};
use crate::Node;
use holdfast_backend::logical::Result;
use holdfast_raft::lineage::ServiceRecord;
use holdfast_raft::types::Incarnation;

#[derive(Default)]
pub(super) struct RemovedMembers {
    is_recovered: bool,
    is_mistake: bool,
    /// The members that recoveries have removed.
    lost: Vec<Incarnation>,
    /// The cluster address of each one that has connected, until it was asked.
    addresses: BTreeMap<Incarnation, Option<String>>,
}

impl RemovedMembers {
    pub(super) fn unasked(&self) -> Vec<(Incarnation, String)> {
        self.addresses.iter().filter_map(|(id, address)| Some((*id, address.clone()?))).collect()
    }

    pub(super) fn set_asked(&mut self, id: Incarnation) {
        self.addresses.insert(id, None);
    }
}

pub(crate) fn load_record(node: &Node, record: Option<&ServiceRecord>) {
    let cluster = node.raft.identity().cluster();
    let removed = &mut node.relatives.0.lock().removed;
    removed.is_recovered = record.is_some_and(|record| cluster.is_none_or(|cluster| cluster.id != record.founding));
    removed.lost = record.map(|record| record.lost_members.clone()).unwrap_or_default();
    removed.is_mistake = record.is_some_and(|record| record.stopped_by.is_some());
}

pub(crate) fn postpone_notices(node: &Node) {
    let this = node.clone();
    node.raft.transport().postpone_removals(Arc::new(move |id, address| postpones(&this, id, address)));
}

/// A cluster without an active node asks nobody. The members that no recovery has removed still get their notices, because
/// they would otherwise keep their keys while the cluster is sealed.
pub(super) async fn release_notices(node: &Node) -> Result<()> {
    let mut waiting = node.relatives.0.lock().removed.unasked();
    // A recovery writes the record with its removals, so the record must be read after them.
    waiting.retain(|(id, _)| node.removal_index(*id).is_some_and(|index| index <= node.raft.state().applied()));
    if waiting.is_empty() || node.is_cluster_serving() {
        return Ok(());
    }
    let lost = service_record(node).await?.unwrap_or_default().lost_members;
    for (id, _) in waiting.into_iter().filter(|(id, _)| !lost.contains(id)) {
        node.relatives.0.lock().removed.set_asked(id);
    }
    Ok(())
}

fn postpones(node: &Node, id: Incarnation, address: Option<&str>) -> bool {
    let serves = node.is_cluster_serving();
    let removed = &mut node.relatives.0.lock().removed;
    // A node loads the record of its own recovery when it becomes active.
    let Some(address) = address.filter(|_| removed.is_recovered || !serves) else {
        // An abandoned recovery that was only started must not stop the members that restart.
        return removed.is_mistake || !serves && removed.lost.contains(&id);
    };
    if removed.addresses.len() < RELATIVES_MAX && !removed.addresses.contains_key(&id) {
        removed.addresses.insert(id, Some(address.to_string()));
        node.relatives.1.notify_one();
    }
    removed.is_mistake || removed.addresses.get(&id).is_some_and(Option::is_some)
}
