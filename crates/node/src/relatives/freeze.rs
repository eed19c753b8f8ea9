//! Notices that this process was frozen, as in a suspended machine. An operator may have restored its cluster elsewhere meanwhile.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use super::{BREAK, RELATIVES_MAX, RelativesState};
use crate::Node;
use crate::health::probe::require_proof;

/// The second of the boot clock until which a sole voter with targets may serve; 0 on other nodes, which lose their quorum
/// during a freeze. The requests that have waited in the kernel arrive before any timer, so each of them reads this value.
#[derive(Default)]
pub(super) struct Awake(AtomicU64);

impl Node {
    /// Remembers the cluster address of a `retry_join` target, at which a successor may appear.
    pub fn add_successor_target(&self, address: &str) {
        let is_own = address == self.raft.transport().advertised_address();
        let targets = &mut self.relatives.0.lock().targets;
        if !is_own && targets.len() < RELATIVES_MAX {
            targets.insert(address.to_string());
        }
    }

    /// Returns whether a node that is not active may answer reads. A sole voter gives read indexes as soon as it wakes, but it has
    /// not asked for a successor until it is active. Its non-voters learn that from their probes.
    pub fn allows_standby_reads(&self) -> bool {
        self.raft
            .sole_voter()
            .is_none_or(|voter| voter != self.raft.identity().incarnation() && require_proof(self).is_ok())
            && !super::recoveries::may_be_waiting(self)
    }
}

/// Returns whether a sole voter has woken up, and [`detect_freeze`] has not run since.
pub(crate) fn has_just_woken(node: &Node) -> bool {
    let until = node.relatives.2.0.load(Ordering::SeqCst);
    until != 0 && node.runtime.clock.boot().as_secs() > until
}

/// Counts a long time since the last call as a break. A sole voter then asks its targets before it serves again.
pub(crate) fn detect_freeze(node: &Node) {
    let is_sole_voter = node.raft.sole_voter() == Some(node.raft.identity().incarnation());
    let (mut state, now) = (node.relatives.0.lock(), node.runtime.clock.boot());
    let needs_guard = is_sole_voter && !state.targets.is_empty();
    if state.record_awake(now, is_sole_voter) {
        state.unrecorded_break = Some(node.runtime.clock.now());
        node.relatives.1.notify_one();
        if needs_guard {
            node.role.clear_active();
        }
    }
    node.relatives.2.0.store(if needs_guard { (now + BREAK).as_secs() } else { 0 }, Ordering::SeqCst);
}

/// Returns all targets after a freeze: a target that was silent before may have the successor now.
pub(super) fn unasked_targets(node: &Node) -> BTreeSet<String> {
    let state = node.relatives.0.lock();
    if state.has_frozen { state.targets.clone() } else { BTreeSet::new() }
}

impl RelativesState {
    /// Returns whether the process was frozen until this boot time.
    fn record_awake(&mut self, now: Duration, is_sole_voter: bool) -> bool {
        let was_frozen = self.last_awake.replace(now).is_some_and(|at| now.saturating_sub(at) >= BREAK);
        // Beside other voters, the cluster may have served all the time. A later takeover is then no break.
        self.has_frozen |= was_frozen && is_sole_voter;
        was_frozen
    }

    /// Returns whether a takeover at this boot time ends a break.
    pub(super) fn has_break(&self, now: Duration) -> bool {
        self.has_frozen || self.last_service.is_none_or(|at| now.saturating_sub(at) >= BREAK)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_probe_ends_the_break_of_a_frozen_standby_but_not_of_a_sole_voter() {
        for is_sole_voter in [false, true] {
            let mut state = RelativesState { last_service: Some(Duration::ZERO), ..RelativesState::default() };
            assert!(!state.record_awake(Duration::ZERO, is_sole_voter));
            assert!(state.record_awake(BREAK, is_sole_voter) && state.has_break(BREAK));
            state.last_service = Some(BREAK);
            assert_eq!(state.has_break(BREAK), is_sole_voter);
        }
    }
}
