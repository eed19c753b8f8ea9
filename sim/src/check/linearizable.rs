//! I2: the calls on each key take effect in one order that respects real time (Herlihy and Wing 1990, section 3; each
//! key can be judged alone, because linearizability is local).
//!
//! Answers of KV v2 have a version without gaps, and the versions give the order. So the checker does not search for an
//! order, it compares versions: a call that begins after another call ended must see at least that call's version, and
//! a write must get a higher one. The cost is O(n log n). A write of unknown outcome counts from its beginning if a
//! read saw it. Otherwise it does not count.

use std::collections::BTreeMap;

use super::{Evidence, group_by_key};
use crate::base::outcome::Violation;
use crate::history::kv::{KvCall, KvOp, KvOutcome};

pub fn check(evidence: &Evidence) -> Vec<Violation> {
    group_by_key(&evidence.ops).into_values().flat_map(|ops| check_key(&ops)).collect()
}

fn check_key(ops: &[&KvOp]) -> Vec<Violation> {
    let violation = |what: String| Violation::safety("linearizable", what);
    let mut violations = Vec::new();
    let mut serial_of: BTreeMap<u64, (u64, &KvOp)> = BTreeMap::new();
    for op in ops {
        if let Some((version, serial)) = version_and_serial(op) {
            let first = serial_of.entry(version).or_insert((serial, op));
            if first.0 != serial {
                violations.push(violation(format!("two values at version {version}: {} and {op}", first.1)));
            }
        }
    }
    let mut version_of: BTreeMap<u64, u64> = BTreeMap::new();
    for (version, (serial, op)) in &serial_of {
        if let Some(first) = version_of.insert(*serial, *version) {
            violations.push(violation(format!("one write created two versions, {first} and {version}: {op}")));
        }
    }

    // The highest version that the calls which ended so far prove, and the call that proves it.
    let mut ended: Vec<&KvOp> = ops.iter().copied().filter(|op| op.observed_version().is_some()).collect();
    ended.sort_by_key(|op| op.end_ns);
    let mut ended = ended.into_iter().peekable();
    let mut proved: Option<(u64, &KvOp)> = None;
    let mut begun = ops.to_vec();
    begun.sort_by_key(|op| (op.start_ns, op.id));
    for op in begun {
        while let Some(before) = ended.next_if(|before| before.end_ns < op.start_ns) {
            let version = before.observed_version().unwrap_or(0);
            if proved.is_none_or(|(highest, _)| version > highest) {
                proved = Some((version, before));
            }
        }
        let Some((highest, proof)) = proved else { continue };
        match (&op.call, version_of_op(op, &version_of)) {
            (KvCall::Get, Some(version)) if version < highest => {
                violations.push(violation(format!("a stale read: {op}, although {proof} had ended")));
            }
            (KvCall::Put { .. }, Some(version)) if version <= highest => {
                violations.push(violation(format!(
                    "a write created the old version {version}: {op}, although {proof} had ended"
                )));
            }
            _ => {}
        }
    }
    violations.extend(find_future_reads(ops).into_iter().map(violation));
    violations
}

/// Returns the version that `op` created or read. For a write of unknown outcome, it is the version at which a read saw
/// it.
fn version_of_op(op: &KvOp, version_of: &BTreeMap<u64, u64>) -> Option<u64> {
    op.observed_version().or_else(|| version_of.get(&op.written_serial()?).copied())
}

fn version_and_serial(op: &KvOp) -> Option<(u64, u64)> {
    match (&op.call, &op.outcome) {
        (KvCall::Put { serial, .. }, KvOutcome::Written { version }) => Some((*version, *serial)),
        (_, KvOutcome::Read { version, serial }) => Some((*version, *serial)),
        _ => None,
    }
}

/// Finds reads that ended before the write that they returned began.
fn find_future_reads(ops: &[&KvOp]) -> Vec<String> {
    let begun: BTreeMap<u64, &KvOp> =
        ops.iter().filter_map(|op| op.written_serial().map(|serial| (serial, *op))).collect();
    let early = ops.iter().filter_map(|op| match op.outcome {
        KvOutcome::Read { serial, .. } => {
            begun.get(&serial).filter(|put| op.end_ns < put.start_ns).map(|put| (op, put))
        }
        _ => None,
    });
    early.map(|(read, put)| format!("a read returned a write that began later: {read} saw {put}")).collect()
}

#[cfg(test)]
mod tests {
    use super::super::sample::{evidence_from_ops, get, get_missing, put, unanswered_put};
    use super::*;

    fn run_check(ops: Vec<KvOp>) -> Vec<String> {
        check(&evidence_from_ops(ops)).into_iter().map(|violation| violation.what).collect()
    }

    #[test]
    fn a_good_history_passes() {
        let ops = vec![
            get_missing(0, (0, 10)),
            put(1, 11, (5, 20), 1),
            get(2, (12, 18), 1, 11),
            unanswered_put(3, 12, 30),
            get(4, (40, 50), 1, 11),
            get(5, (60, 70), 2, 12),
            put(6, 13, (80, 90), 3),
        ];
        assert_eq!(run_check(ops), Vec::<String>::new());
    }

    #[test]
    fn a_stale_read_fails() {
        let ops = vec![put(0, 1, (0, 10), 1), put(1, 2, (20, 30), 2), get(2, (40, 50), 1, 1)];
        assert!(run_check(ops)[0].starts_with("a stale read"));
        assert!(run_check(vec![put(0, 1, (0, 10), 1), get_missing(1, (20, 30))])[0].starts_with("a stale read"));
    }

    #[test]
    fn a_stale_read_fails_without_an_acknowledged_write() {
        let ops = vec![put(0, 1, (0, 5), 1), unanswered_put(1, 2, 10), get(2, (20, 30), 2, 2), get(3, (40, 50), 1, 1)];
        assert!(run_check(ops)[0].starts_with("a stale read"));
    }

    #[test]
    fn a_write_that_creates_an_old_version_fails() {
        let ops = vec![put(0, 1, (0, 10), 2), put(1, 2, (20, 30), 1)];
        assert!(run_check(ops)[0].starts_with("a write created the old version"));
        let unknown = vec![put(0, 1, (0, 10), 2), unanswered_put(1, 2, 20), get(2, (5, 40), 1, 2)];
        assert!(run_check(unknown)[0].starts_with("a write created the old version"));
    }

    #[test]
    fn two_values_at_one_version_fail() {
        let ops = vec![put(0, 1, (0, 10), 1), put(1, 2, (5, 12), 1)];
        assert!(run_check(ops)[0].starts_with("two values"));
    }

    #[test]
    fn a_write_that_creates_two_versions_fails() {
        let ops = vec![unanswered_put(0, 1, 0), get(1, (10, 20), 1, 1), get(2, (30, 40), 2, 1)];
        assert!(run_check(ops)[0].starts_with("one write created two versions"));
    }

    #[test]
    fn a_read_before_its_write_fails() {
        let ops = vec![get(0, (0, 10), 1, 1), put(1, 1, (20, 30), 1)];
        assert!(run_check(ops).iter().any(|what| what.starts_with("a read returned a write that began later")));
    }
}
