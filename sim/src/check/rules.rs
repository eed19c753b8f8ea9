//! The rules that the simulation checks inside the server, at the moment at which a node could break one. The node or its
//! disk reports a broken rule as an event.

use super::Evidence;
use crate::base::outcome::Violation;

/// Kind of the events. Their text is the rule's name, a colon, and the finding.
pub const EVENT: &str = "rule";

pub const FRESH_READ: &str = "fresh-read";
pub const TRUE_CACHE: &str = "true-cache";
pub const ONE_COMMIT: &str = "one-commit";
pub const DURABLE_FILE: &str = "durable-file";
pub const COMPLETE_READ_SET: &str = "complete-read-set";

pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let events = || evidence.events.iter().filter(|event| event.kind == EVENT);
    let first_violation = |rule: &'static str| {
        let mut findings =
            events().filter_map(|event| Some((event, event.text.strip_prefix(rule)?.strip_prefix(": ")?)));
        let (event, finding) = findings.next()?;
        Some(Violation::safety(rule, format!("{} at {} ns: {finding}", event.node, event.ns)))
    };
    [FRESH_READ, TRUE_CACHE, ONE_COMMIT, DURABLE_FILE, COMPLETE_READ_SET]
        .into_iter()
        .filter_map(first_violation)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::super::sample::evidence_from_events;
    use super::*;

    #[test]
    fn each_broken_rule_is_reported_once() {
        let events = [("n2", EVENT, "true-cache: a"), ("n1", EVENT, "true-cache: b"), ("n1", "raft", "one-commit: c")];
        assert_eq!(check(&evidence_from_events(&events)), [Violation::safety(TRUE_CACHE, "n2 at 0 ns: a")]);
    }
}
