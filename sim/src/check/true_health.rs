//! L4: the health checks say what clients find: no node stays ready for ten seconds while all calls to it time out or get a
//! 5xx status, and no node stays unready that long while all succeed.
//!
//! The property does not judge:
//! - a node that is suspended, stopping or down. It has no verdict.
//! - a failed write at a node that fails `sys/health/write`. The node may still be ready for reads.
//! - a successful read at an unready node. The node is rightly unready if only writes fail, as without the active
//!   node's audit devices.
//! - a client that gives up before [`PATIENCE`]. A slow node is healthy.
//! - a time with too few calls to know what clients would have found.

use std::collections::BTreeSet;

use super::Evidence;
use crate::base::outcome::Violation;
use crate::base::sites::node_name;
use crate::history::kv::{KvCall, KvOp, KvOutcome, SERVER_ERROR, TIMED_OUT};

/// Kind of the events whose text is the name of a node's new [`Verdict`].
pub const EVENT: &str = "health";

const SECOND: u64 = 1_000_000_000;
/// Time for which a verdict may be wrong.
const LIMIT: u64 = 10 * SECOND;
/// Least time that a client must have waited for its timeout to count.
const PATIENCE: u64 = 19 * SECOND / 10;
/// Longest time without a running call that contradicts the verdict.
const GAP_MAX: u64 = 2 * SECOND;

/// A node's answers to `sys/health/ready` and `sys/health/write`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Both checks pass.
    Writable,
    /// Only `sys/health/ready` passes.
    ReadOnly,
    Unready,
    /// The node is suspended, stopping or down.
    Absent,
}

impl Verdict {
    pub fn name(self) -> &'static str {
        match self {
            Verdict::Writable => "writable",
            Verdict::ReadOnly => "read-only",
            Verdict::Unready => "unready",
            Verdict::Absent => "absent",
        }
    }

    fn from_name(name: &str) -> Option<Verdict> {
        [Verdict::Writable, Verdict::ReadOnly, Verdict::Unready, Verdict::Absent]
            .into_iter()
            .find(|it| it.name() == name)
    }

    fn is_ready(self) -> bool {
        matches!(self, Verdict::Writable | Verdict::ReadOnly)
    }
}

/// The relation between the outcome of a call and the verdict at its start.
enum Agreement {
    Confirms,
    Contradicts,
    Nothing,
}

fn judge(op: &KvOp, verdict: Verdict) -> Agreement {
    match (verdict, &op.outcome) {
        (Verdict::Absent, _) => Agreement::Nothing,
        (Verdict::Unready, KvOutcome::Written { .. }) => Agreement::Contradicts,
        // The status 400 is a failed check-and-set.
        (Verdict::Unready, KvOutcome::Read { .. } | KvOutcome::Missing | KvOutcome::Rejected { status: 400 }) => {
            Agreement::Nothing
        }
        (Verdict::Unready, _) => Agreement::Confirms,
        (Verdict::ReadOnly, KvOutcome::Unknown { .. }) if op.call != KvCall::Get => Agreement::Nothing,
        (_, KvOutcome::Unknown { why }) => {
            let has_timed_out = why == TIMED_OUT && op.end_ns.saturating_sub(op.start_ns) >= PATIENCE;
            if has_timed_out || why.starts_with(SERVER_ERROR) { Agreement::Contradicts } else { Agreement::Nothing }
        }
        _ => Agreement::Confirms,
    }
}

pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let nodes: BTreeSet<usize> = evidence.ops.iter().map(|op| op.node).collect();
    nodes.into_iter().filter_map(|node| check_node(evidence, node)).collect()
}

fn check_node(evidence: &Evidence, node: usize) -> Option<Violation> {
    let name = node_name(node);
    let events = evidence.events.iter().filter(|event| event.kind == EVENT && event.node == name);
    let mut changes = events.filter_map(|event| Some((event.ns, Verdict::from_name(&event.text)?))).peekable();
    let mut verdict = Verdict::Absent;
    // The first of the calls in a row that contradict the verdict, and the latest end of these calls.
    let mut series: Option<(&KvOp, u64)> = None;
    for op in evidence.ops.iter().filter(|op| op.node == node) {
        while let Some((_, next)) = changes.next_if(|(ns, _)| *ns <= op.start_ns) {
            series = series.filter(|_| next == verdict || next.is_ready() && verdict.is_ready());
            verdict = next;
        }
        match judge(op, verdict) {
            Agreement::Nothing => {}
            Agreement::Confirms => series = None,
            Agreement::Contradicts => {
                let unbroken = series.filter(|(_, end)| op.start_ns <= end.saturating_add(GAP_MAX));
                let (first, end) = unbroken.unwrap_or((op, op.end_ns));
                // A call that hangs shows only the state at its start.
                if op.start_ns.saturating_sub(first.start_ns) >= LIMIT {
                    let (state, result) =
                        if verdict.is_ready() { ("ready", "failed") } else { ("unready", "succeeded") };
                    let what = format!("{name} stayed {state} while all calls {result}, from {first} to {op}");
                    return Some(Violation::safety("true-health", what));
                }
                series = Some((first, end.max(op.end_ns)));
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::super::sample::kv_op;
    use super::*;
    use crate::base::trace::Event;

    const WRITE: KvCall = KvCall::Put { serial: 1, cas: None };

    /// Returns a call at each of these seconds, which takes `millis`.
    fn calls(seconds: impl IntoIterator<Item = u64>, call: &KvCall, millis: u64, outcome: &KvOutcome) -> Vec<KvOp> {
        let span = |second| (second * SECOND, second * SECOND + millis * 1_000_000);
        seconds.into_iter().map(|second| kv_op(0, call.clone(), span(second), outcome.clone())).collect()
    }

    fn is_violated(verdicts: &[(u64, Verdict)], ops: &[KvOp]) -> bool {
        let event = |(second, verdict): &(u64, Verdict)| Event {
            ns: second * SECOND,
            node: "n1".into(),
            kind: EVENT,
            text: verdict.name().into(),
        };
        let events = verdicts.iter().map(event).collect();
        !check(&Evidence { events, ops: ops.to_vec(), ..Evidence::default() }).is_empty()
    }

    #[test]
    fn a_ready_node_must_not_fail_all_calls_for_ten_seconds() {
        let (ready, refused) = ([(0, Verdict::Writable)], KvOutcome::Unknown { why: "status 503".into() });
        let mut reads = calls(1..=11, &KvCall::Get, 1, &refused);
        assert!(is_violated(&ready, &reads));
        assert!(is_violated(&[(0, Verdict::Writable), (5, Verdict::ReadOnly)], &reads));
        assert!(!is_violated(&ready, &reads[1..]));
        for pause in [Verdict::Unready, Verdict::Absent] {
            assert!(!is_violated(&[(0, Verdict::Writable), (5, pause), (6, Verdict::Writable)], &reads));
        }
        reads[5].outcome = KvOutcome::Missing;
        assert!(!is_violated(&ready, &reads));
        assert!(!is_violated(&ready, &calls([1, 6, 11], &KvCall::Get, 1, &refused)), "too few calls");

        let writes = calls(1..=11, &WRITE, 1, &refused);
        assert!(is_violated(&ready, &writes));
        assert!(!is_violated(&[(0, Verdict::ReadOnly)], &writes));
    }

    #[test]
    fn only_the_timeouts_of_patient_clients_count() {
        let timeouts = |millis| calls(1..=11, &KvCall::Get, millis, &KvOutcome::Unknown { why: TIMED_OUT.into() });
        assert!(is_violated(&[(0, Verdict::Writable)], &timeouts(2000)));
        assert!(!is_violated(&[(0, Verdict::Writable)], &timeouts(300)));
    }

    #[test]
    fn an_unready_node_must_not_serve_all_calls_for_ten_seconds() {
        let mut writes = calls(1..=11, &WRITE, 1, &KvOutcome::Written { version: 1 });
        assert!(is_violated(&[(0, Verdict::Unready)], &writes));
        assert!(!is_violated(&[(0, Verdict::Absent)], &writes));
        writes[5].outcome = KvOutcome::Unknown { why: TIMED_OUT.into() };
        assert!(!is_violated(&[(0, Verdict::Unready)], &writes));
    }
}
