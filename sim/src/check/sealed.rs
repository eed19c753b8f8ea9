//! No call that begins after the answer of `sys/seal` succeeds before the next share is entered at that site.
//!
//! If the seal was committed, this holds for every node, also for one that has not confirmed it: a node must apply all
//! committed entries before it answers. Without a commit it holds only for the nodes that the answer does not name.

use std::collections::BTreeSet;
use std::fmt::Display;

use super::Evidence;
use super::raft::RaftEvent;
use crate::base::outcome::Violation;
use crate::base::sites::node_name;
use crate::base::trace::Event;
use crate::history::objects::Reply;

/// Kind of the events: `committed` of a node, and the operator's `request`, `answer` and `share`.
pub const SEAL: &str = "seal";

/// Steps that may remove a seal from a disk. Then a KMS unseals the node.
const LOSSES: [&str; 4] = ["wipe", "restore-image", "roll-back", "recover"];

/// A call that a node has served.
struct ServedCall<'a> {
    node: usize,
    start_ns: u64,
    end_ns: u64,
    call: &'a dyn Display,
}

pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let (served, mut is_committed, mut found) = (served_calls(evidence), false, Vec::new());
    for (at, event) in evidence.events.iter().enumerate().filter(|(_, event)| event.kind == SEAL) {
        let answer = RaftEvent::from_event(event);
        // An earlier seal may have been committed although its answer was lost.
        is_committed = answer.name == "committed" || is_committed && answer.name != "request";
        if answer.name != "answer" {
            continue;
        }
        let site = evidence.sites.site_of_name(answer.text_field("node"));
        let may_lift = |event: &&Event| match (event.kind, RaftEvent::from_event(event)) {
            (SEAL, share) => share.name == "share" && evidence.sites.site_of_name(share.text_field("node")) == site,
            // Without recovery shares, a restart lifts the seal.
            ("world", change) if change.name == "start" => answer.text_field("shares") == "0",
            // The advice for a removed node empties the only disk with a seal that was never committed.
            ("world", _) if !is_committed && event.text == format!("wipe {}", answer.text_field("node")) => true,
            _ => event.is_step_of(&LOSSES),
        };
        let lifted_ns = evidence.events[at..].iter().find(may_lift).map_or(u64::MAX, |event| event.ns);
        let excused: Vec<&str> = answer.text_field("unconfirmed").split(',').filter(|_| !is_committed).collect();
        let is_sealed =
            |node: usize| evidence.sites.site_of(node) == site && !excused.contains(&node_name(node).as_str());
        let wrong = served.iter().find(|it| event.ns < it.start_ns && it.end_ns < lifted_ns && is_sealed(it.node));
        found.extend(wrong.map(|wrong| {
            format!("a sealed cluster served {}, after the {} at {} ns", wrong.call, event.text, event.ns)
        }));
        is_committed = false;
    }
    found.into_iter().map(|what| Violation::safety("sealed-means-sealed", what)).collect()
}

fn served_calls(evidence: &Evidence) -> Vec<ServedCall<'_>> {
    let ops = evidence.ops.iter().filter(|op| op.observed_version().is_some());
    let ops = ops.map(|call| ServedCall { node: call.node, start_ns: call.start_ns, end_ns: call.end_ns, call });
    let acts = evidence.access_ops.iter().filter(|act| act.is_acknowledged());
    let acts = acts.map(|call| ServedCall { node: call.node, start_ns: call.start_ns, end_ns: call.end_ns, call });
    // The completion of a call has its id, but is no request.
    let mut ids = BTreeSet::new();
    let calls = evidence.rounds.iter().flat_map(|round| &round.calls);
    let calls = calls.filter(|call| ids.insert(call.id) && matches!(call.reply, Reply::Done { .. }));
    let calls = calls.map(|call| ServedCall { node: call.node, start_ns: call.start_ns, end_ns: call.end_ns, call });
    ops.chain(acts).chain(calls).collect()
}

#[cfg(test)]
mod tests {
    use super::super::sample::{get, unanswered_put};
    use super::*;
    use crate::base::sites::SiteLayout;
    use crate::history::kv::KvOp;

    /// n1 answers the seal at the time 10 without the confirmation of n2. It gets a share at the time 20.
    fn passes_check(is_committed: bool, node: usize, op: KvOp) -> bool {
        let lines =
            [(9, "committed"), (10, "answer node=n1 unconfirmed=n2"), (15, "share node=n4"), (20, "share node=n1")];
        let event = |(ns, text): (u64, &str)| Event { ns, node: "load".into(), kind: SEAL, text: text.into() };
        let events = lines.into_iter().skip(usize::from(!is_committed)).map(event).collect();
        let (ops, sites) = (vec![KvOp { node, ..op }], SiteLayout { main: 3, dr: 1, dr2: 0 });
        check(&Evidence { events, ops, sites, ..Evidence::default() }).is_empty()
    }

    #[test]
    fn nothing_is_served_between_the_seal_and_the_next_share() {
        assert!(!passes_check(true, 0, get(0, (11, 12), 1, 1)));
        assert!(!passes_check(true, 2, get(0, (16, 17), 1, 1)), "the share was for the other site");
        assert!(passes_check(true, 0, get(0, (8, 12), 1, 1)) && passes_check(true, 0, get(0, (19, 21), 1, 1)));
        assert!(passes_check(true, 0, unanswered_put(0, 1, 11)));
        assert!(passes_check(true, 3, get(0, (11, 12), 1, 1)), "a seal stays in its cluster");
    }

    #[test]
    fn an_uncommitted_seal_ends_with_the_disk_of_its_node() {
        let passes = |first: &str, wipe: &str| {
            let lines = [(9, SEAL, first), (10, SEAL, "answer node=n1 unconfirmed=n2,n3"), (11, "world", wipe)];
            let events =
                lines.map(|(ns, kind, text)| Event { ns, node: "load".into(), kind, text: text.into() }).into();
            let ops = vec![KvOp { node: 0, ..get(0, (12, 13), 1, 1) }];
            check(&Evidence { events, ops, sites: SiteLayout { main: 3, dr: 0, dr2: 0 }, ..Evidence::default() })
                .is_empty()
        };
        assert!(passes("request", "wipe n1") && !passes("request", "wipe n2") && !passes("committed", "wipe n1"));
    }

    #[test]
    fn the_warning_excuses_a_node_only_without_a_commit() {
        let read = || get(0, (11, 12), 1, 1);
        assert!(passes_check(false, 1, read()) && !passes_check(true, 1, read()) && !passes_check(false, 2, read()));
    }
}
