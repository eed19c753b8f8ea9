//! Each reign has one primary: no two sites acknowledge writes in the same reign, and a site answers no client while it
//! is a secondary (Raft's election safety, across sites).

use std::collections::BTreeMap;

use super::Evidence;
use super::support::failovers::{ModeChange, find_mode_changes};
use crate::base::outcome::Violation;
use crate::base::sites::node_name;
use crate::base::trace::Event;
use crate::history::kv::{KvOp, KvOutcome};

/// Time in which a node without delays applies an entry that another node has applied, in nanoseconds.
const APPLY_WITHIN: u64 = 100_000_000;

pub fn check(evidence: &Evidence) -> Vec<Violation> {
    // The free operator promotes sites that cannot know of each other, and these may begin the same reign.
    let (turns, are_reigns_unique) = (find_mode_changes(evidence), !super::operator::has_random_operator(evidence));
    let mut writers: BTreeMap<u64, &KvOp> = BTreeMap::new();
    let mut found = Vec::new();
    for op in evidence.ops.iter().filter(|op| op.observed_version().is_some()) {
        let site = evidence.sites.site_of(op.node);
        let own: Vec<&ModeChange<'_>> =
            turns.iter().filter(|turn| turn.site == site && turn.time_ns() <= op.end_ns).collect();
        // The role at the start of the call, and all later ones.
        let Some(first) = own.iter().rposition(|turn| turn.time_ns() < op.start_ns) else { continue };
        let Some(serving) = own[first..].iter().find(|turn| !turn.has_new_mode("secondary")) else {
            if !is_demotion_pending(evidence, own[first], op) {
                found.push(format!("a secondary answered a client: {op}, after {}", own[first].event));
            }
            continue;
        };
        let is_write = matches!(op.outcome, KvOutcome::Written { .. });
        let Some(reign) = serving.event.number_field("reign").filter(|_| is_write && serving.has_new_mode("primary"))
        else {
            continue;
        };
        let writer = *writers.entry(reign).or_insert(op);
        if are_reigns_unique && evidence.sites.site_of(writer.node) != site {
            found.push(format!("two sites acknowledged writes in reign {reign}: {writer} and {op}"));
        }
    }
    found.into_iter().map(|what| Violation::safety("one-primary", what)).collect()
}

/// Returns whether a call began just after a demotion that its node had not applied yet. A follower may apply it before
/// the leader does, and the operator gets no answer until then.
fn is_demotion_pending(evidence: &Evidence, turn: &ModeChange<'_>, op: &KvOp) -> bool {
    let node = node_name(op.node);
    let earlier = || evidence.events.iter().filter(|event| event.node == node && event.ns < op.start_ns);
    let delayed: u64 =
        earlier().filter_map(|event| Some(delay_end_ns(event)?.saturating_sub(event.ns.max(turn.time_ns())))).sum();
    turn.change_name() == "demote"
        && op.start_ns < turn.time_ns() + APPLY_WITHIN + delayed
        && !earlier().any(|event| event.text == turn.event.event.text)
}

/// Returns the time at which the delay or stall of an event ends, such as `stall Apply 900ms`.
fn delay_end_ns(event: &Event) -> Option<u64> {
    let length = event.text.rsplit(' ').next().filter(|_| event.kind == "wait")?;
    Some(event.ns + length.strip_suffix("ms")?.parse::<u64>().ok()? * 1_000_000)
}

#[cfg(test)]
mod tests {
    use super::super::sample::{get, put, unanswered_put};
    use super::super::support::failovers::sample::{build_evidence, move_to_dr};
    use super::*;

    fn run_check(promoted: &str, op: KvOp) -> Vec<String> {
        let lines = [
            (1, "n1", "turn mode=primary reign=1 index=1"),
            (2, "n2", "turn mode=secondary reign=1 index=1"),
            (20, "n2", promoted),
            // The node replays its log after a restart.
            (25, "n2", "turn mode=secondary reign=1 index=1"),
        ];
        check(&build_evidence(&lines, vec![put(0, 1, (3, 4), 1), op]))
            .into_iter()
            .map(|violation| violation.what)
            .collect()
    }

    const PROMOTED: &str = "turn mode=primary reign=2 index=9";

    #[test]
    fn a_promotion_begins_a_new_reign() {
        let write = || move_to_dr(put(1, 2, (30, 31), 2));
        assert!(run_check(PROMOTED, write()).is_empty());
        assert!(run_check("turn mode=primary reign=1 index=9", write())[0].starts_with("two sites"));
    }

    #[test]
    fn only_a_stall_of_its_node_excuses_an_answer_after_a_demotion() {
        let holds = |node: &str, stall: &str| {
            let lines = [(9, node, stall), (10, "n3", "turn mode=secondary reign=1 index=5 change=demote")];
            let mut evidence = build_evidence(&lines, vec![move_to_dr(get(0, (13, 14), 1, 1))]);
            (evidence.events[0].kind, evidence.sites.dr) = ("wait", 2);
            check(&evidence).is_empty()
        };
        assert!(holds("n2", "stall Apply 5000ms"));
        assert!(!holds("n2", "stall Apply 2000ms") && !holds("n1", "stall Apply 5000ms"));
    }

    #[test]
    fn a_secondary_answers_no_client() {
        assert!(run_check(PROMOTED, move_to_dr(get(1, (10, 11), 1, 1)))[0].starts_with("a secondary answered"));
        assert!(run_check(PROMOTED, move_to_dr(put(1, 2, (10, 11), 2)))[0].starts_with("a secondary answered"));
        assert!(run_check(PROMOTED, move_to_dr(get(1, (19, 21), 1, 1))).is_empty(), "it was promoted during the call");
        assert!(run_check(PROMOTED, move_to_dr(unanswered_put(1, 2, 10))).is_empty());
    }
}
