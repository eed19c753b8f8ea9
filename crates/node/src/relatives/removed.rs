//! The members that a recovery has removed may be a quorum that was only cut off. They would obey a notice of their
//! removal, so an unsealed one gets it only after the active node has asked it for a claim.

use std::collections::BTreeMap;

use super::service_record;
use super::standing::{RELATIVES_MAX, Standing};
use crate::Node;
use holdfast_backend::logical::Result;
use holdfast_raft::types::Incarnation;

#[derive(Default)]
pub(super) struct RemovedMembers {
    /// The members that recoveries have removed.
    pub(super) lost: Vec<Incarnation>,
    /// The cluster address of each one that has connected, until it was asked.
    pub(super) addresses: BTreeMap<Incarnation, Option<String>>,
}

impl RemovedMembers {
    pub(super) fn unasked(&self) -> Vec<(Incarnation, String)> {
        self.addresses.iter().filter_map(|(id, address)| Some((*id, address.clone()?))).collect()
    }
}

/// A cluster without an active node asks nobody. The members that no recovery has removed still get their notices, because
/// they would otherwise keep their keys while the cluster is sealed.
pub(super) async fn release_notices(node: &Node) -> Result<()> {
    let mut waiting = node.relatives.state.lock().removed.unasked();
    // A recovery writes the record with its removals, so the record must be read after them.
    waiting.retain(|(id, _)| node.removal_index(*id).is_some_and(|index| index <= node.raft.state().applied()));
    if waiting.is_empty() || node.is_cluster_serving() {
        return Ok(());
    }
    let lost = service_record(node).await?.unwrap_or_default().lost_members;
    waiting.retain(|(id, _)| !lost.contains(id));
    node.relatives.state.lock().removed.addresses.extend(waiting.iter().map(|(id, _)| (*id, None)));
    Ok(())
}

pub(super) fn postpones(node: &Node, id: Incarnation, address: Option<&str>) -> bool {
    let serves = node.is_cluster_serving();
    let mut state = node.relatives.state.lock();
    let (is_stopped, removed) = (state.machine.standing == Standing::Stopped, &mut state.removed);
    // A node loads the record of its own recovery when it becomes active.
    let Some(address) = address.filter(|_| !removed.lost.is_empty() || !serves) else {
        // An abandoned recovery that was only started must not stop the members that restart.
        return is_stopped || !serves && removed.lost.contains(&id);
    };
    if removed.addresses.len() < RELATIVES_MAX && !removed.addresses.contains_key(&id) {
        removed.addresses.insert(id, Some(address.to_string()));
        node.relatives.news.notify_one();
    }
    is_stopped || removed.addresses.get(&id).is_some_and(Option::is_some)
}
