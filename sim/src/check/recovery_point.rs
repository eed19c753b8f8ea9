//! A promotion loses at most the end of the history: nothing after a planned switch, and otherwise no write that was
//! acknowledged earlier than the lag that the secondary last reported. No write after the fork survives (the recovery
//! point objective of NIST SP 800-34). The checkers of each branch find lost writes from before the fork.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Evidence;
use super::failovers::{Fate, Fork, forks};
use crate::outcome::Violation;
use crate::workload::history::{Op, Outcome};

/// Time by which a reported lag may be too short: the primary's answer and the status are on their way for a while.
const SLACK: Duration = Duration::from_millis(250);

pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let found = forks(evidence).into_iter().filter_map(|fork| judge(&fork, evidence));
    found.map(|what| Violation::safety("recovery-point", what)).collect()
}

fn judge(fork: &Fork, evidence: &Evidence) -> Option<String> {
    let site = |op: &Op| evidence.sites.of(op.node);
    let acknowledged = evidence.ops.iter().filter(|op| matches!(op.outcome, Outcome::Written { .. }));
    let lost = acknowledged.filter(|op| fork.fate(site(op), op.start_ns, op.end_ns) == Fate::Lost);
    let lost: BTreeMap<u64, &Op> = lost.filter_map(|op| Some((op.wrote()?, op))).collect();
    let oldest = lost.values().min_by_key(|op| op.end_ns)?;
    if fork.is_planned {
        return Some(format!("a planned switch lost an acknowledged write: {oldest}"));
    }
    let age = Duration::from_nanos(fork.asked_ns.saturating_sub(oldest.end_ns));
    if let Some(lag) = fork.lag.filter(|lag| age > *lag + SLACK) {
        return Some(format!("the secondary reported a lag of {lag:?}, but lacked a write of {age:?} ago: {oldest}"));
    }
    evidence.ops.iter().filter(|op| site(op) != fork.old).find_map(|read| match read.outcome {
        Outcome::Read { serial, .. } => {
            lost.get(&serial).map(|write| format!("a write after the fork survived: {read} saw {write}"))
        }
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::super::failovers::sample::{at_dr, failover};
    use super::super::sample::{get, lost_put, put};
    use super::*;

    fn found(promotion: &str, rest: Vec<Op>) -> Vec<String> {
        let ops = [vec![put(0, 1, (10, 12), 1)], rest].concat();
        let evidence = failover(&format!("promotion site=dr {promotion}"), ops);
        check(&evidence).into_iter().map(|violation| violation.what).collect()
    }

    #[test]
    fn a_planned_switch_loses_nothing() {
        assert!(found("planned=true lag_ms=0", vec![lost_put(1, 2, 20)]).is_empty());
        assert!(found("planned=true lag_ms=60000", vec![put(1, 2, (20, 22), 2)])[0].starts_with("a planned switch"));
    }

    #[test]
    fn lost_writes_are_within_the_reported_lag() {
        let lost = || vec![put(1, 2, (20, 22), 2), put(2, 3, (30, 32), 3)];
        assert!(found("planned=false lag_ms=18000", lost()).is_empty());
        assert!(found("planned=false lag_ms=17000", lost())[0].contains("reported a lag of 17s"));
    }

    #[test]
    fn the_lost_writes_are_the_end_of_the_history() {
        let ops = vec![put(1, 2, (20, 22), 2), put(2, 3, (30, 32), 3), at_dr(get(3, (50, 51), 3, 3))];
        assert!(found("planned=false lag_ms=30000", ops)[0].starts_with("a write after the fork survived"));
    }
}
