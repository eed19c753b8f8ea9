//! I8: recovery is honest. After a restart, a node has all data that it reported as durable. A node that lost such data
//! (its disk was rolled back or is damaged) does not vote, stand for election or acknowledge entries as the same
//! incarnation again, and logs the reason. (Alagappan et al. 2018, protocol-aware recovery for consensus-based
//! storage.)

use std::collections::BTreeMap;

use super::Evidence;
use super::raft::{RaftEvent, events_of_kind};
use super::support::restores::ROLLED_BACK;
use crate::base::outcome::Violation;

/// Judges the events of each incarnation that started with less data than it had reported as durable.
pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let mut durable: BTreeMap<(&str, u64), u64> = BTreeMap::new();
    let mut terms: BTreeMap<(&str, u64), u64> = BTreeMap::new();
    let mut forgetful: BTreeMap<(&str, u64), String> = BTreeMap::new();
    let mut violations = Vec::new();
    // After the step `roll-back`, no witness of the node's promises is within reach.
    let mut rollbacks = events_of_kind("world", &evidence.events).filter(|it| it.name == ROLLED_BACK).peekable();
    for event in super::raft::events(&evidence.events) {
        while let Some(rollback) = rollbacks.next_if(|rollback| rollback.event.ns <= event.event.ns) {
            durable.retain(|(node, _), _| *node != rollback.text_field("node"));
            terms.retain(|(node, _), _| *node != rollback.text_field("node"));
        }
        let who = event.node_incarnation();
        match event.name {
            "start" => {
                if let Some(what) = describe_loss(&event, durable.get(&who), terms.get(&who)) {
                    forgetful.insert(who, what);
                }
            }
            "truncate" => {
                if let (Some(from), Some(index)) = (event.number_field("from"), durable.get_mut(&who)) {
                    *index = (*index).min(from.saturating_sub(1));
                }
            }
            _ => {}
        }
        let promises = matches!(event.name, "durable" | "vote")
            || (event.name == "role" && matches!(event.text_field("role"), "leader" | "candidate"));
        if promises && let Some(what) = forgetful.get(&who) {
            violations.push(Violation::safety("honest-recovery", format!("{event}, although it {what}")));
        }
        match event.name {
            "durable" => drop(durable.insert(who, event.number_field("index").unwrap_or(0))),
            "vote" => drop(terms.insert(who, event.number_field("term").unwrap_or(0))),
            _ => {}
        }
    }
    violations
}

fn describe_loss(start: &RaftEvent<'_>, durable: Option<&u64>, term: Option<&u64>) -> Option<String> {
    let falls = |what: &str, had: Option<&u64>, has: Option<u64>| {
        let had = *had?;
        (has? < had).then(|| format!("started with {what} {} where {had} was durable", has.unwrap_or(0)))
    };
    falls("last index", durable, start.number_field("last")).or_else(|| falls("term", term, start.number_field("term")))
}

#[cfg(test)]
mod tests {
    use super::super::sample::evidence_from_events;
    use super::*;

    fn count_violations(lines: &[&str]) -> usize {
        let lines: Vec<_> = lines.iter().map(|line| ("n1", "raft", *line)).collect();
        check(&evidence_from_events(&lines)).len()
    }

    #[test]
    fn a_node_that_lost_data_does_not_vote() {
        let had = ["vote incarnation=1 term=4 for=1", "durable incarnation=1 index=9 term=4"];
        let start = |last, term| format!("start incarnation=1 last={last} term={term}");
        let votes = "vote incarnation=1 term=5 for=2";
        assert_eq!(count_violations(&[had[0], had[1], &start(9, 4), votes]), 0);
        assert_eq!(count_violations(&[had[0], had[1], &start(8, 4), votes]), 1);
        assert_eq!(count_violations(&[had[0], had[1], &start(9, 3), votes]), 1);
        assert_eq!(count_violations(&[had[0], had[1], &start(8, 4), "refuse incarnation=1 reason=copy"]), 0);
        assert_eq!(
            count_violations(&[had[0], had[1], "start incarnation=2 last=0 term=0", "vote incarnation=2 term=5 for=2"]),
            0
        );
    }

    #[test]
    fn truncated_entries_may_be_missing() {
        let lines = [
            "durable incarnation=1 index=9 term=4",
            "truncate incarnation=1 from=8",
            "start incarnation=1 last=7 term=4",
        ];
        assert_eq!(count_violations(&[lines[0], lines[1], lines[2], "vote incarnation=1 term=5 for=2"]), 0);
    }
}
