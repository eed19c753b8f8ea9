//! State machine safety, which includes log matching and immutable committed entries: all nodes apply the same entry at
//! an index (Ongaro and Ousterhout 2014, figure 3; TLA+ `StateMachineSafety`).

use std::collections::BTreeMap;

use crate::base::outcome::Violation;
use crate::check::Evidence;
use crate::check::raft::RaftEvent;

/// Judges every `apply` event: there is one entry for an index, and a process applies each index once and in order.
pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let mut entries: BTreeMap<u64, RaftEvent<'_>> = BTreeMap::new();
    let mut next: BTreeMap<&str, u64> = BTreeMap::new();
    let mut violations = Vec::new();
    let mut violation = |what: String| violations.push(Violation::safety("state-machine-safety", what));
    for event in super::events(&evidence.events) {
        let node = event.event.node.as_str();
        match event.name {
            "start" => drop(next.remove(node)),
            // After a snapshot, a node continues behind the snapshot's index.
            "install" => drop(next.insert(node, event.number_field("index").unwrap_or(0) + 1)),
            "apply" => {
                let Some(index) = event.number_field("index") else { continue };
                if next.insert(node, index + 1).is_some_and(|due| due != index) {
                    violation(format!("an index was applied out of order or twice: {event}"));
                }
                let first = entries.entry(index).or_insert_with(|| event.clone());
                if first.text_field("term") != event.text_field("term")
                    || first.text_field("entry") != event.text_field("entry")
                {
                    violation(format!("two entries at one index: {first}, and {event}"));
                }
            }
            _ => {}
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::sample::evidence_from_events;

    #[test]
    fn two_entries_at_one_index_fail() {
        let found = |second: &'static str| {
            check(&evidence_from_events(&[
                ("n1", "raft", "apply index=5 term=2 entry=aa state=1"),
                ("n2", "raft", second),
            ]))
            .len()
        };
        assert_eq!(found("apply index=5 term=2 entry=aa state=1"), 0);
        assert_eq!(found("apply index=5 term=3 entry=aa state=1"), 1);
        assert_eq!(found("apply index=5 term=2 entry=bb state=1"), 1);
    }

    #[test]
    fn applying_twice_or_out_of_order_fails_but_a_restart_may_repeat() {
        let apply = |index| format!("apply index={index} term=1 entry={index} state=-");
        let found = |lines: &[String]| {
            let lines: Vec<_> = lines.iter().map(|line| ("n1", "raft", line.as_str())).collect();
            check(&evidence_from_events(&lines)).len()
        };
        assert_eq!(found(&[apply(1), apply(2), "start last=2".to_string(), apply(1)]), 0);
        assert_eq!(found(&[apply(1), "install index=7".to_string(), apply(8)]), 0);
        assert_eq!(found(&[apply(1), apply(1)]), 1);
        assert_eq!(found(&[apply(1), apply(3)]), 1);
    }
}
