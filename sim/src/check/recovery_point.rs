//! A promotion loses at most the end of the history: nothing after a planned switch, and otherwise no write that was
//! acknowledged earlier than the lag that the secondary last reported. No write after the fork survives (the recovery
//! point objective of NIST SP 800-34). The checkers of each branch find lost writes from before the fork.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Evidence;
use super::support::failovers::{CallSurvival, Failover, find_failovers};
use crate::base::outcome::Violation;
use crate::history::kv::{KvOp, KvOutcome};

/// Time by which a reported lag may be too short: the primary's answer and the status are on their way for a while.
const SLACK: Duration = Duration::from_millis(250);

pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let found = find_failovers(evidence).into_iter().filter_map(|fork| check_failover(&fork, evidence));
    found.map(|what| Violation::safety("recovery-point", what)).collect()
}

fn check_failover(fork: &Failover, evidence: &Evidence) -> Option<String> {
    let site = |op: &KvOp| evidence.sites.site_of(op.node);
    let acknowledged = evidence.ops.iter().filter(|op| matches!(op.outcome, KvOutcome::Written { .. }));
    let lost = acknowledged.filter(|op| fork.call_survival(site(op), op.start_ns, op.end_ns) == CallSurvival::Lost);
    let lost: BTreeMap<u64, &KvOp> = lost.filter_map(|op| Some((op.written_serial()?, op))).collect();
    let oldest = lost.values().min_by_key(|op| op.end_ns)?;
    if fork.is_planned {
        return Some(format!("a planned switch lost an acknowledged write: {oldest}"));
    }
    let age = Duration::from_nanos(fork.status_read_ns.saturating_sub(oldest.end_ns));
    if let Some(lag) = fork.lag.filter(|lag| age > *lag + SLACK) {
        return Some(format!("the secondary reported a lag of {lag:?}, but lacked a write of {age:?} ago: {oldest}"));
    }
    evidence.ops.iter().filter(|op| site(op) != fork.old).find_map(|read| match read.outcome {
        KvOutcome::Read { serial, .. } => {
            lost.get(&serial).map(|write| format!("a write after the fork survived: {read} saw {write}"))
        }
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::super::sample::{get, put, unanswered_put};
    use super::super::support::failovers::sample::{failover_evidence, move_to_dr};
    use super::*;

    fn run_check(promotion: &str, rest: Vec<KvOp>) -> Vec<String> {
        let ops = [vec![put(0, 1, (10, 12), 1)], rest].concat();
        let evidence = failover_evidence(&format!("promotion site=dr {promotion}"), ops);
        check(&evidence).into_iter().map(|violation| violation.what).collect()
    }

    #[test]
    fn a_planned_switch_loses_nothing() {
        assert!(run_check("planned=true lag_ms=0", vec![unanswered_put(1, 2, 20)]).is_empty());
        assert!(
            run_check("planned=true lag_ms=60000", vec![put(1, 2, (20, 22), 2)])[0].starts_with("a planned switch")
        );
    }

    #[test]
    fn lost_writes_are_within_the_reported_lag() {
        let lost = || vec![put(1, 2, (20, 22), 2), put(2, 3, (30, 32), 3)];
        assert!(run_check("planned=false lag_ms=18000", lost()).is_empty());
        assert!(run_check("planned=false lag_ms=17000", lost())[0].contains("reported a lag of 17s"));
    }

    #[test]
    fn the_lost_writes_are_the_end_of_the_history() {
        let ops = vec![put(1, 2, (20, 22), 2), put(2, 3, (30, 32), 3), move_to_dr(get(3, (50, 51), 3, 3))];
        assert!(run_check("planned=false lag_ms=30000", ops)[0].starts_with("a write after the fork survived"));
    }
}
