//! The committed index, the applied index and the term of a process never decrease (Ongaro and Ousterhout 2014, section
//! 5.1).

use std::collections::BTreeMap;

use crate::base::outcome::Violation;
use crate::check::Evidence;

pub fn check(evidence: &Evidence) -> Vec<Violation> {
    // A node takes a role before its vote is durable, so a slow disk may report a vote after the role of a later term.
    let mut votes: BTreeMap<(&str, u64), u64> = BTreeMap::new();
    let mut terms: BTreeMap<(&str, u64), u64> = BTreeMap::new();
    let mut marks: BTreeMap<(&str, &str), u64> = BTreeMap::new();
    let mut violations = Vec::new();
    for event in super::events(&evidence.events) {
        let node = event.event.node.as_str();
        let mut falls = |what: &str, from: u64, to: u64| {
            let what = format!("{what} falls from {from} to {to}: {event}");
            violations.push(Violation::safety("raft-monotonic", what));
        };
        match event.name {
            // A new process starts with the values on its disk. The property `honest-recovery` judges them.
            "start" => {
                marks.retain(|(of, _), _| *of != node);
                terms.extend(event.number_field("term").map(|term| (event.node_incarnation(), term)));
                votes.extend(event.number_field("term").map(|term| (event.node_incarnation(), term)));
            }
            "mark" => {
                for mark in ["committed", "applied"] {
                    let Some(now) = event.number_field(mark) else { continue };
                    if let Some(before) = marks.insert((node, mark), now).filter(|before| *before > now) {
                        falls(mark, before, now);
                    }
                }
            }
            "role" | "vote" => {
                let Some(now) = event.number_field("term") else { continue };
                let highest = terms.entry(event.node_incarnation()).or_default();
                let before =
                    if event.name == "vote" { votes.insert(event.node_incarnation(), now) } else { Some(*highest) };
                *highest = now.max(*highest);
                if let Some(before) = before.filter(|before| *before > now) {
                    falls("term", before, now);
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

    fn count_violations(lines: &[&str]) -> usize {
        let lines: Vec<_> = lines.iter().map(|line| ("n1", "raft", *line)).collect();
        check(&evidence_from_events(&lines)).len()
    }

    #[test]
    fn a_term_that_falls_fails() {
        assert_eq!(
            count_violations(&["role incarnation=1 term=4 role=follower", "role incarnation=1 term=5 role=leader"]),
            0
        );
        assert_eq!(
            count_violations(&[
                "vote incarnation=1 term=4",
                "start incarnation=1",
                "role incarnation=1 term=3 role=follower"
            ]),
            1
        );
        assert_eq!(
            count_violations(&[
                "vote incarnation=1 term=4",
                "start incarnation=2",
                "role incarnation=2 term=1 role=learner"
            ]),
            0
        );
    }

    #[test]
    fn a_vote_may_become_durable_after_a_later_role() {
        assert_eq!(
            count_violations(&["role incarnation=1 term=9", "vote incarnation=1 term=7", "vote incarnation=1 term=9"]),
            0
        );
        assert_eq!(count_violations(&["vote incarnation=1 term=9", "vote incarnation=1 term=7"]), 1);
        assert_eq!(
            count_violations(&["role incarnation=1 term=9", "vote incarnation=1 term=7", "role incarnation=1 term=8"]),
            1
        );
    }

    #[test]
    fn marks_may_fall_only_with_the_process() {
        assert_eq!(count_violations(&["mark applied=4 committed=5", "mark applied=3 committed=5"]), 1);
        assert_eq!(count_violations(&["mark applied=4 committed=5", "start last=9", "mark applied=3 committed=5"]), 0);
    }
}
