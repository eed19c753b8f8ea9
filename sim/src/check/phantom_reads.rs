//! I5: each read returns data that a known call wrote, and that call was not rejected with a 4xx status.

use std::collections::BTreeMap;

use super::Evidence;
use crate::base::outcome::Violation;
use crate::history::kv::{KvCall, KvOp, KvOutcome};

pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let attempts: BTreeMap<u64, &KvOp> = evidence
        .ops
        .iter()
        .filter_map(|op| match op.call {
            KvCall::Put { serial, .. } => Some((serial, op)),
            KvCall::Get => None,
        })
        .collect();
    let mut violations = Vec::new();
    for op in &evidence.ops {
        let KvOutcome::Read { serial, .. } = op.outcome else { continue };
        let what = match attempts.get(&serial) {
            None => format!("a read returned data that no client wrote: {op}"),
            Some(put) if put.key != op.key => format!("a read returned data of another key: {op} saw {put}"),
            Some(put) if matches!(put.outcome, KvOutcome::Rejected { .. }) => {
                format!("a read returned a rejected write: {op} saw {put}")
            }
            Some(_) => continue,
        };
        violations.push(Violation::safety("phantom", what));
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::super::sample::{cas, evidence_from_ops, get, put, unanswered_put};
    use super::*;

    #[test]
    fn only_attempts_that_were_not_rejected_may_be_read() {
        let read = |put: KvOp| check(&evidence_from_ops(vec![put, get(1, (50, 60), 1, 7)]));
        assert!(read(put(0, 7, (0, 10), 1)).is_empty());
        assert!(read(unanswered_put(0, 7, 0)).is_empty());
        assert!(read(put(0, 8, (0, 10), 1))[0].what.contains("no client wrote"));
        let rejected = cas(0, 7, 0, (0, 10), KvOutcome::Rejected { status: 400 });
        assert!(read(rejected)[0].what.contains("rejected write"));
        let mut elsewhere = put(0, 7, (0, 10), 1);
        elsewhere.key = "other".to_string();
        assert!(read(elsewhere)[0].what.contains("another key"));
    }
}
