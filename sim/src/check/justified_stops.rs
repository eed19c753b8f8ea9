//! I18: a node stops as diverged only while two histories exist. The step `roll-back` begins the second one, which loses
//! acknowledged writes. The first one ends when the nodes that kept these writes are wiped. No damage within the fault
//! atlas loses a write, so it justifies no stop. (`docs/protocol.md`, section 6.)

use std::collections::BTreeSet;

use super::Evidence;
use super::raft::RaftEvent;
use super::support::restores::ROLLED_BACK;
use crate::base::outcome::Violation;

pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let (mut keepers, mut violations) = (BTreeSet::new(), Vec::new());
    for event in evidence.events.iter().map(RaftEvent::from_event) {
        match (event.event.kind, event.name) {
            ("world", ROLLED_BACK) => keepers.extend(event.text_field("keepers").split(',')),
            ("world", "wipe") => keepers.retain(|node| event.event.text.strip_prefix("wipe ") != Some(*node)),
            ("raft", "diverged") if keepers.is_empty() => {
                let what = format!("{event}, although no rolled-back disk has split the history");
                violations.push(Violation::safety("justified-stop", what));
            }
            _ => {}
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::super::sample::evidence_from_events;
    use super::*;

    #[test]
    fn a_stop_needs_two_histories() {
        let count_after = |changes: &[&'static str]| {
            let mut lines: Vec<_> = changes.iter().map(|change| ("world", "world", *change)).collect();
            lines.push(("n1", "raft", "diverged"));
            check(&evidence_from_events(&lines)).len()
        };
        let split = "rolled-back node=n2 copied=1 keepers=n1,n4";
        assert_eq!(count_after(&[]), 1);
        assert_eq!(count_after(&["restore-image n2 copy", "recover n3"]), 1);
        assert_eq!(count_after(&[split]), 0);
        assert_eq!(count_after(&[split, "wipe n4", "wipe n2"]), 0);
        assert_eq!(count_after(&[split, "wipe n4", "wipe n1"]), 1);
    }
}
