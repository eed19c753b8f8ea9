//! The order in which a secondary asks the members of its primary. Only the member that a secondary has followed keeps
//! its log for it. A copy compares all records, so the secondary asks every member for entries before it begins one.

/// The next request of a secondary, with the address of the member that gets it.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum PullAttempt {
    Steps(String),
    Copy(String),
}

/// One pass over the addresses of the primary.
#[derive(Default)]
pub(super) struct PeerOrder {
    /// Addresses that are left in this round, in reverse order.
    untried: Vec<String>,
    /// The first member that is well, but cannot continue from the secondary's position.
    gap_at: Option<String>,
}

impl PeerOrder {
    /// Begins a round after the first `skipped` addresses.
    pub(super) fn new(mut addresses: Vec<String>, skipped: usize) -> PeerOrder {
        let skipped = skipped.checked_rem(addresses.len()).unwrap_or(0);
        addresses.rotate_left(skipped);
        addresses.reverse();
        PeerOrder { untried: addresses, gap_at: None }
    }

    pub(super) fn is_exhausted(&self) -> bool {
        self.untried.is_empty() && self.gap_at.is_none()
    }

    pub(super) fn next_attempt(&mut self) -> Option<PullAttempt> {
        self.untried.pop().map(PullAttempt::Steps).or_else(|| self.gap_at.take().map(PullAttempt::Copy))
    }

    /// Notes that a member cannot continue. `candidates` are the members that may have the missing entries.
    pub(super) fn record_gap(&mut self, address: String, candidates: Vec<String>) {
        if self.gap_at.is_none() {
            // Members that failed earlier are asked again: the line may have been down then.
            self.untried = candidates.into_iter().rev().filter(|other| *other != address).collect();
            self.gap_at = Some(address);
        }
    }

    /// Notes that a member has sent steps, so that no copy is needed.
    pub(super) fn record_steps_received(&mut self) {
        self.gap_at = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all_addresses() -> Vec<String> {
        ["a", "b", "c"].map(String::from).into()
    }

    fn new_order(skipped: usize) -> PeerOrder {
        PeerOrder::new(all_addresses(), skipped)
    }

    fn remaining_attempts(mut round: PeerOrder) -> Vec<PullAttempt> {
        std::iter::from_fn(|| round.next_attempt()).collect()
    }

    fn steps(address: &str) -> PullAttempt {
        PullAttempt::Steps(address.into())
    }

    #[test]
    fn a_member_that_failed_before_the_line_healed_is_asked_again_before_a_copy() {
        let mut round = new_order(0);
        assert_eq!([round.next_attempt(), round.next_attempt()], [Some(steps("a")), Some(steps("b"))]);
        round.record_gap("b".into(), all_addresses());
        assert_eq!(remaining_attempts(round), [steps("a"), steps("c"), PullAttempt::Copy("b".into())]);
    }

    #[test]
    fn the_copy_begins_when_no_member_can_continue() {
        let mut round = new_order(4);
        for address in ["b", "a", "c"] {
            assert_eq!(round.next_attempt(), Some(steps(address)));
            round.record_gap(address.into(), all_addresses());
        }
        assert!(!round.is_exhausted());
        assert_eq!(round.next_attempt(), Some(PullAttempt::Copy("b".into())));
        assert!(round.is_exhausted());
    }

    #[test]
    fn without_candidates_the_copy_begins_at_once() {
        let mut round = new_order(0);
        round.next_attempt();
        round.record_gap("a".into(), Vec::new());
        assert_eq!(remaining_attempts(round), [PullAttempt::Copy("a".into())]);
    }

    #[test]
    fn steps_from_another_member_cancel_the_copy() {
        let mut round = new_order(0);
        round.next_attempt();
        round.record_gap("a".into(), all_addresses());
        round.next_attempt();
        round.record_steps_received();
        assert_eq!(remaining_attempts(round), [steps("c")]);
    }
}
