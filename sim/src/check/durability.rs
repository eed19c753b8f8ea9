//! I1: at the end, each node returns every acknowledged write, or a later write that replaced it.

use std::collections::BTreeMap;

use super::{Evidence, group_by_key};
use crate::base::outcome::Violation;
use crate::history::kv::{KvCall, KvOp, KvOutcome, Phase};

pub fn check(evidence: &Evidence) -> Vec<Violation> {
    group_by_key(&evidence.ops).into_values().flat_map(|ops| check_key(&ops)).collect()
}

fn check_key(ops: &[&KvOp]) -> Vec<Violation> {
    let acknowledged: BTreeMap<u64, &KvOp> = ops
        .iter()
        .filter(|op| matches!(op.call, KvCall::Put { .. }))
        .filter_map(|op| op.observed_version().map(|version| (version, *op)))
        .collect();
    let finals = ops.iter().filter(|op| op.phase == Phase::Final && op.call == KvCall::Get);
    let mut violations = Vec::new();
    for read in finals {
        let Some(version) = read.observed_version() else { continue };
        let later = acknowledged.range(version + 1..).map(|(_, op)| *op).find(|op| op.end_ns < read.start_ns);
        if let Some(lost) = later {
            violations.push(Violation::safety(
                "durable",
                format!("an acknowledged write is lost: {lost}; at the end {read}"),
            ));
        }
        let (Some(written), KvOutcome::Read { serial, .. }) = (acknowledged.get(&version), &read.outcome) else {
            continue;
        };
        if !matches!(written.call, KvCall::Put { serial: was, .. } if was == *serial) {
            violations.push(Violation::safety(
                "durable",
                format!("an acknowledged write was replaced: {written}; at the end {read}"),
            ));
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::super::sample::{evidence_from_ops, get, get_missing, put};
    use super::*;

    fn run_check(mut read: KvOp) -> Vec<Violation> {
        read.phase = Phase::Final;
        check(&evidence_from_ops(vec![put(0, 1, (0, 10), 1), put(1, 2, (20, 30), 2), read]))
    }

    #[test]
    fn acknowledged_writes_are_readable_at_the_end() {
        assert!(run_check(get(2, (40, 50), 2, 2)).is_empty());
        assert!(run_check(get(2, (40, 50), 3, 7)).is_empty());
        assert!(run_check(get(2, (40, 50), 1, 1))[0].what.contains("is lost"));
        assert!(run_check(get_missing(2, (40, 50)))[0].what.contains("is lost"));
        assert!(run_check(get(2, (40, 50), 2, 9))[0].what.contains("was replaced"));
    }
}
