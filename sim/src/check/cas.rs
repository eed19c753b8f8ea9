//! I3: a check-and-set on version v creates version v + 1. At most one check-and-set on each version succeeds. Versions
//! have no gaps. A check-and-set on v is not rejected while v is certainly the current version (Herlihy 1991, section
//! 3).

use std::collections::{BTreeMap, BTreeSet};

use super::{Evidence, group_by_key};
use crate::base::outcome::Violation;
use crate::history::kv::{KvCall, KvOp, KvOutcome};

pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let found = group_by_key(&evidence.ops).into_values().flat_map(|ops| check_key(&ops));
    found.map(|what| Violation::safety("cas", what)).collect()
}

fn check_key(ops: &[&KvOp]) -> Vec<String> {
    let mut found = Vec::new();
    let mut winner: BTreeMap<u64, &KvOp> = BTreeMap::new();
    for op in ops {
        let (KvCall::Put { cas: Some(cas), .. }, KvOutcome::Written { version }) = (&op.call, &op.outcome) else {
            continue;
        };
        if *version != cas + 1 {
            found.push(format!("a check-and-set on version {cas} became version {version}: {op}"));
        }
        if let Some(first) = winner.insert(*cas, op) {
            found.push(format!("two check-and-sets on version {cas} succeeded: {first} and {op}"));
        }
    }
    found.extend(find_version_gap(ops));
    found.extend(ops.iter().filter_map(|op| find_wrong_rejection(op, ops)));
    found
}

/// Each version below the highest known version was created by a write that was acknowledged or whose outcome is
/// unknown.
fn find_version_gap(ops: &[&KvOp]) -> Option<String> {
    let known: BTreeSet<u64> =
        ops.iter().filter_map(|op| op.observed_version()).filter(|version| *version > 0).collect();
    let highest = known.last().copied().unwrap_or(0);
    let missing = highest - known.len() as u64;
    let unknown =
        ops.iter().filter(|op| op.written_serial().is_some() && op.observed_version().is_none()).count() as u64;
    (missing > unknown).then(|| {
        let key = &ops[0].key;
        format!(
            "versions of {key} have gaps: {missing} below {highest} are missing, but only {unknown} writes are unknown"
        )
    })
}

/// Reports a check-and-set that was rejected although its version was the current one during the whole call.
fn find_wrong_rejection(op: &KvOp, ops: &[&KvOp]) -> Option<String> {
    let (KvCall::Put { cas: Some(cas), .. }, KvOutcome::Rejected { status: 400 }) = (&op.call, &op.outcome) else {
        return None;
    };
    let before = ops.iter().filter(|other| other.end_ns < op.start_ns).filter_map(|other| other.observed_version());
    let current = before.max()? == *cas;
    let changed = ops.iter().any(|other| {
        let writes = matches!(other.call, KvCall::Put { .. }) && !matches!(other.outcome, KvOutcome::Rejected { .. });
        writes && other.start_ns <= op.end_ns && other.observed_version().is_none_or(|version| version > *cas)
    });
    (current && !changed).then(|| format!("rejected although version {cas} was the current one: {op}"))
}

#[cfg(test)]
mod tests {
    use super::super::sample::{cas, evidence_from_ops, get, put, unanswered_put};
    use super::*;

    fn run_check(ops: Vec<KvOp>) -> Vec<String> {
        check(&evidence_from_ops(ops)).into_iter().map(|violation| violation.what).collect()
    }

    const REJECTED: KvOutcome = KvOutcome::Rejected { status: 400 };

    #[test]
    fn a_good_history_passes() {
        let ops = vec![
            put(0, 1, (0, 10), 1),
            cas(1, 2, 1, (20, 30), KvOutcome::Written { version: 2 }),
            cas(2, 3, 1, (20, 30), REJECTED),
            unanswered_put(3, 4, 40),
            get(4, (50, 60), 3, 4),
        ];
        assert_eq!(run_check(ops), Vec::<String>::new());
    }

    #[test]
    fn two_winners_fail() {
        let won = |id, version| cas(id, id as u64, 1, (0, 10), KvOutcome::Written { version });
        assert!(run_check(vec![put(9, 9, (0, 1), 1), won(1, 2), won(2, 2)])[0].starts_with("two check-and-sets"));
        assert!(run_check(vec![put(9, 9, (0, 1), 1), won(1, 2), won(2, 3)])[0].contains("became version 3"));
    }

    #[test]
    fn a_gap_without_an_unknown_write_fails() {
        assert!(run_check(vec![put(0, 1, (0, 10), 1), put(1, 2, (20, 30), 3)])[0].contains("have gaps"));
        assert!(run_check(vec![put(0, 1, (0, 10), 1), unanswered_put(2, 3, 12), put(1, 2, (20, 30), 3)]).is_empty());
    }

    #[test]
    fn a_wrong_rejection_fails() {
        let ops = vec![put(0, 1, (0, 10), 1), cas(1, 2, 1, (20, 30), REJECTED)];
        assert!(run_check(ops)[0].starts_with("rejected although"));
    }
}
