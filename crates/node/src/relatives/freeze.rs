//! Notices that this process was frozen, as in a suspended machine. An operator may have restored its cluster elsewhere meanwhile.

use std::sync::atomic::Ordering;

use super::standing::{BREAK, Standing};
use crate::Node;
use crate::health::probe::require_proof;

impl Node {
    /// Returns whether a node that is not active may answer reads. A leader gives read indexes while it asks its relatives or
    /// waits for one, although its data may be old. The non-voters of a sole voter learn that from their probes.
    pub fn allows_standby_reads(&self) -> bool {
        self.raft
            .sole_voter()
            .is_none_or(|voter| voter != self.raft.identity().incarnation() && require_proof(self).is_ok())
            && self.relatives.state.lock().machine.standing == Standing::Free
    }
}

/// Returns whether a sole voter has woken up, and [`detect_freeze`] has not run since.
pub(crate) fn has_just_woken(node: &Node) -> bool {
    let until = node.relatives.awake_until.load(Ordering::SeqCst);
    until != 0 && node.runtime.clock.boot().as_secs() > until
}

/// Ends the active role of a sole voter after a freeze, so that it asks its targets before it serves again.
pub(crate) fn detect_freeze(node: &Node) {
    if has_just_woken(node) {
        node.role.clear_active();
    }
    let needs_guard = node.raft.sole_voter() == Some(node.raft.identity().incarnation()) && node.expects_to_join();
    let until = if needs_guard { (node.runtime.clock.boot() + BREAK).as_secs() } else { 0 };
    node.relatives.awake_until.store(until, Ordering::SeqCst);
}
