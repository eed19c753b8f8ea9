//! L1 to L3, as far as the history shows them: in the final phase all faults have ended and the cluster serves again,
//! so every call gets an answer within its deadline. The driver itself checks that the cluster serves again in bounded
//! time (`serves-again`), see `driver/final_checks.rs`.

use super::Evidence;
use crate::base::outcome::Violation;
use crate::history::kv::{KvOutcome, Phase};

pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let finals = evidence.ops.iter().filter(|op| op.phase == Phase::Final);
    let failed = finals.filter(|op| matches!(op.outcome, KvOutcome::Unknown { .. } | KvOutcome::Rejected { .. }));
    failed.map(|op| Violation::liveness("answers-in-time", format!("a healthy cluster did not answer: {op}"))).collect()
}

#[cfg(test)]
mod tests {
    use super::super::sample::{evidence_from_ops, put, unanswered_put};
    use super::*;

    #[test]
    fn a_call_without_an_answer_fails_in_the_final_phase_only() {
        let mut op = unanswered_put(0, 1, 0);
        assert!(check(&evidence_from_ops(vec![op.clone(), put(1, 2, (0, 1), 1)])).is_empty());
        op.phase = Phase::Final;
        assert_eq!(check(&evidence_from_ops(vec![op])).len(), 1);
    }
}
