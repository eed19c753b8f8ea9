//! Each reign has one primary: no two sites acknowledge writes in the same reign, and a site answers no client while it
//! is a secondary (Raft's election safety, across sites).

use std::collections::BTreeMap;

use super::Evidence;
use super::reigns::{Turn, turns};
use crate::outcome::Violation;
use crate::workload::history::{Op, Outcome};

/// Longest time for which a stall keeps the leader from applying an entry, in nanoseconds.
const LONGEST_APPLY: u64 = 2_000_000_000;

pub fn check(evidence: &Evidence) -> Vec<Violation> {
    // The free operator promotes sites that cannot know of each other, and these may begin the same reign.
    let (turns, are_reigns_unique) = (turns(evidence), !super::operator::is_free(evidence));
    let mut writers: BTreeMap<u64, &Op> = BTreeMap::new();
    let mut found = Vec::new();
    for op in evidence.ops.iter().filter(|op| op.witness().is_some()) {
        let site = evidence.sites.of(op.node);
        let own: Vec<&Turn<'_>> = turns.iter().filter(|turn| turn.site == site && turn.ns() <= op.end_ns).collect();
        // The role at the start of the call, and all later ones.
        let Some(first) = own.iter().rposition(|turn| turn.ns() < op.start_ns) else { continue };
        let Some(serving) = own[first..].iter().find(|turn| !turn.is_to("secondary")) else {
            if !is_pending(evidence, own[first], op) {
                found.push(format!("a secondary answered a client: {op}, after {}", own[first].event));
            }
            continue;
        };
        let is_write = matches!(op.outcome, Outcome::Written { .. });
        let Some(reign) = serving.event.number("reign").filter(|_| is_write && serving.is_to("primary")) else {
            continue;
        };
        let writer = *writers.entry(reign).or_insert(op);
        if are_reigns_unique && evidence.sites.of(writer.node) != site {
            found.push(format!("two sites acknowledged writes in reign {reign}: {writer} and {op}"));
        }
    }
    found.into_iter().map(|what| Violation::safety("one-primary", what)).collect()
}

/// Returns whether a call began just after a demotion that its node had not applied yet. A follower may apply it before
/// the leader does, and the operator gets no answer until then.
fn is_pending(evidence: &Evidence, turn: &Turn<'_>, op: &Op) -> bool {
    let node = format!("n{}", op.node + 1);
    let mut earlier = evidence.events.iter().filter(|event| event.node == node && event.ns < op.start_ns);
    turn.change() == "demote"
        && op.start_ns < turn.ns() + LONGEST_APPLY
        && !earlier.any(|event| event.text == turn.event.event.text)
}

#[cfg(test)]
mod tests {
    use super::super::reigns::sample::{at_dr, run};
    use super::super::sample::{get, lost_put, put};
    use super::*;

    fn found(promoted: &str, op: Op) -> Vec<String> {
        let lines = [
            (1, "n1", "turn mode=primary reign=1 index=1"),
            (2, "n2", "turn mode=secondary reign=1 index=1"),
            (20, "n2", promoted),
            // The node replays its log after a restart.
            (25, "n2", "turn mode=secondary reign=1 index=1"),
        ];
        check(&run(&lines, vec![put(0, 1, (3, 4), 1), op])).into_iter().map(|violation| violation.what).collect()
    }

    const PROMOTED: &str = "turn mode=primary reign=2 index=9";

    #[test]
    fn a_promotion_begins_a_new_reign() {
        let write = || at_dr(put(1, 2, (30, 31), 2));
        assert!(found(PROMOTED, write()).is_empty());
        assert!(found("turn mode=primary reign=1 index=9", write())[0].starts_with("two sites"));
    }

    #[test]
    fn a_secondary_answers_no_client() {
        assert!(found(PROMOTED, at_dr(get(1, (10, 11), 1, 1)))[0].starts_with("a secondary answered"));
        assert!(found(PROMOTED, at_dr(put(1, 2, (10, 11), 2)))[0].starts_with("a secondary answered"));
        assert!(found(PROMOTED, at_dr(get(1, (19, 21), 1, 1))).is_empty(), "it was promoted during the call");
        assert!(found(PROMOTED, at_dr(lost_put(1, 2, 10))).is_empty());
    }
}
