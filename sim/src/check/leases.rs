//! I12 for accounts that engines create outside: an account exists as long as its lease. It is removed soon after the
//! lease ends, even if the node that created it is gone, and earlier only if a client asked for the revocation (Gray
//! and Cheriton 1989, leases).

use std::collections::BTreeSet;
use std::time::Duration;

use super::Evidence;
use super::support::rewind::Rewind;
use crate::base::outcome::Violation;
use crate::base::trace::Event;
use crate::check::support::failovers::PROMOTION;
use crate::check::support::restores::{HOLD, has_restore, restore_times_ns};
use crate::history::SKEW;
use crate::history::kv::KvOutcome;
use crate::history::leases::{Account, LeaseCall, LeaseRecord, Outage};

/// Longest time that an account may exist after its lease ended: another node may have to become active first.
const SLACK: Duration = Duration::from_secs(60);

/// The longest pause before a revocation that failed is tried again.
const RETRY: Duration = Duration::from_secs(330);

/// Longest duration of a call whose outcome is unknown.
const CALL: Duration = Duration::from_secs(60);

/// Compares the leases that clients got with the accounts that the services had.
pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let mut outages = [evidence.outages.clone(), find_cluster_outages(evidence)].concat();
    outages.sort_by_key(|outage| outage.start_ns);
    let rewind = Rewind::from_events(&evidence.events);
    let may_be_lost = |call: &LeaseCall| rewind.is_some_and(|rewind| rewind.may_lose(call.start_ns, call.end_ns));
    let rollback_delay_ns = if has_whole_pause(&evidence.events) { to_nanos(HOLD) } else { 0 };
    let found = evidence.leases.iter().filter_map(|loan| {
        let account = evidence.accounts.iter().find(|account| account.name == loan.account);
        let mut loan = loan.clone();
        // A former primary also revokes by its own records, which lack the renewals at its successor.
        let is_lease_lost = may_be_lost(&loan.made);
        for renewal in loan.renewals.iter_mut().filter(|call| is_lease_lost || may_be_lost(call)) {
            renewal.end_ns = u64::MAX;
        }
        // The earlier state may have the intent without its lease. The server then rolls the creation back.
        if let Some(rewind) = rewind.filter(|rewind| is_lease_lost && loan.made.start_ns <= rewind.saved_ns.1) {
            loan.revoked_ns = Some(loan.revoked_ns.unwrap_or(u64::MAX).min(rewind.restored_ns.0 + rollback_delay_ns));
        }
        // A restore holds the leases of its data, but no later ones.
        let mut outages = outages.clone();
        for restored_ns in restore_times_ns(&evidence.events).filter(|ns| {
            loan.made.start_ns <= *ns && account.is_some_and(|account| account.removed_ns.is_none_or(|at| at > *ns))
        }) {
            outages.insert(0, Outage { start_ns: 0, end_ns: restored_ns + to_nanos(HOLD) });
        }
        // Otherwise nobody removes the account of a lost lease.
        check_lease(&loan, account, &outages, if is_lease_lost { 0 } else { evidence.end_ns })
    });
    found.map(|what| Violation::safety("leases", what)).collect()
}

/// Returns whether a run has a restore, and no promotion or recovery, which would end its pause.
fn has_whole_pause(events: &[Event]) -> bool {
    let ends_pause = |event: &Event| {
        event.text.starts_with(PROMOTION)
            || event.is_step_of(&["roll-back", "recover-behind", "try-recover", "follow-advice"])
    };
    has_restore(events) && !events.iter().any(ends_pause)
}

/// Returns the long times without an acknowledged write that end when the operator begins a repair. A cluster that is down
/// or sealed cannot revoke. A slow quorum lets a write pass now and then, so its outages may also end before the repair.
fn find_cluster_outages(evidence: &Evidence) -> Vec<Outage> {
    let writes = evidence.ops.iter().filter(|op| matches!(op.outcome, KvOutcome::Written { .. }));
    let writes: BTreeSet<u64> = writes.map(|op| op.end_ns).collect();
    let pause_until =
        |end_ns: u64| Outage { start_ns: writes.range(..end_ns).next_back().copied().unwrap_or(0), end_ns };
    let repairs = evidence.events.iter().filter(|event| event.is_step_of(&["follow-advice"]));
    let mut outages: Vec<Outage> = repairs.map(|repair| pause_until(repair.ns)).collect();
    for slow in &evidence.slow_quorums {
        let ends = writes.range(slow.start_ns..slow.end_ns).copied().chain([slow.end_ns.min(evidence.end_ns)]);
        outages
            .extend(ends.map(pause_until).map(|pause| Outage { start_ns: pause.start_ns.max(slow.start_ns), ..pause }));
    }
    outages.retain(|outage| outage.end_ns.saturating_sub(outage.start_ns) > to_nanos(SLACK / 3));
    outages
}

fn check_lease(loan: &LeaseRecord, account: Option<&Account>, outages: &[Outage], end_ns: u64) -> Option<String> {
    let Some(account) = account else {
        return Some(format!("a client got an account that the service never created: {loan:?}"));
    };
    let gone = account.removed_ns.unwrap_or(u64::MAX);
    if gone < earliest_removal_ns(loan) && loan.revoked_ns.is_none_or(|asked| gone < asked) {
        return Some(format!("an account was removed before the end of its lease, at {gone}: {loan:?}"));
    }
    let latest = latest_removal_ns(loan, outages);
    (gone > latest && end_ns > latest)
        .then(|| format!("an account still existed after its lease, at {latest}: {loan:?}"))
}

/// Returns the earliest time at which the server may remove the account without a request.
fn earliest_removal_ns(loan: &LeaseRecord) -> u64 {
    let known = loan.renewals.iter().filter(|call| call.end_ns != u64::MAX);
    let ends = known.chain([&loan.made]).map(|call| call.start_ns + to_nanos(call.ttl));
    ends.max().unwrap_or(0).saturating_sub(to_nanos(SKEW))
}

/// Returns the time at which the account must be gone, even if no client revoked it.
fn latest_removal_ns(loan: &LeaseRecord, outages: &[Outage]) -> u64 {
    let ends = loan.renewals.iter().chain([&loan.made]).map(|call| {
        let end = if call.end_ns == u64::MAX { call.start_ns + to_nanos(CALL) } else { call.end_ns };
        end + to_nanos(call.ttl)
    });
    let mut latest = ends.max().unwrap_or(0) + to_nanos(SKEW) + to_nanos(SLACK);
    for outage in outages {
        if outage.start_ns > latest {
            continue;
        }
        if outage.end_ns == u64::MAX {
            return u64::MAX;
        }
        // The longer an outage lasts, the longer the pauses between attempts.
        let pause = (outage.end_ns - outage.start_ns).min(to_nanos(RETRY)) + to_nanos(SLACK);
        latest = latest.max(outage.end_ns + pause);
    }
    latest
}

fn to_nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::sample::{evidence_from_events, put};

    const SECOND: u64 = 1_000_000_000;

    fn call(at: u64, ttl: u64) -> LeaseCall {
        LeaseCall { start_ns: at * SECOND, end_ns: (at + 1) * SECOND, ttl: Duration::from_secs(ttl) }
    }

    fn run_check(loan: LeaseRecord, gone: Option<u64>, outages: Vec<Outage>) -> Vec<String> {
        let account = Account { name: "a".into(), created_ns: 0, removed_ns: gone.map(|at| at * SECOND) };
        let evidence = Evidence {
            leases: vec![loan],
            accounts: vec![account],
            outages,
            end_ns: 1000 * SECOND,
            ..Evidence::default()
        };
        check(&evidence).into_iter().map(|violation| violation.to_string()).collect()
    }

    fn sample_lease() -> LeaseRecord {
        LeaseRecord { account: "a".into(), made: call(10, 30), renewals: Vec::new(), revoked_ns: None }
    }

    #[test]
    fn an_account_lives_as_long_as_its_lease() {
        assert!(run_check(sample_lease(), Some(41), vec![]).is_empty());
        assert!(run_check(sample_lease(), Some(39), vec![])[0].contains("before the end"));
        assert!(run_check(sample_lease(), Some(102), vec![])[0].contains("still existed"));
        assert!(run_check(sample_lease(), None, vec![])[0].contains("still existed"));
        assert!(
            run_check(LeaseRecord { account: "b".into(), ..sample_lease() }, None, vec![])[0].contains("never created")
        );
    }

    #[test]
    fn renewals_and_revocations_count() {
        let renewed = LeaseRecord { renewals: vec![call(35, 30)], ..sample_lease() };
        assert_eq!(run_check(renewed.clone(), Some(60), vec![]).len(), 1, "even after a renewal");
        assert!(run_check(renewed, Some(70), vec![]).is_empty());
        let unknown = LeaseCall { end_ns: u64::MAX, ..call(35, 30) };
        assert!(run_check(LeaseRecord { renewals: vec![unknown], ..sample_lease() }, Some(42), vec![]).is_empty());
        let revoked = LeaseRecord { revoked_ns: Some(20 * SECOND), ..sample_lease() };
        assert!(run_check(revoked.clone(), Some(21), vec![]).is_empty());
        assert_eq!(run_check(revoked, Some(19), vec![]).len(), 1, "removed before the revocation");
    }

    #[test]
    fn only_a_cluster_that_was_down_gets_more_time() {
        let count = |last_write: u64| {
            let mut evidence = evidence_from_events(&[("world", "world", "step line=9 follow-advice all")]);
            evidence.events[0].ns = 110 * SECOND;
            evidence.ops = vec![put(0, 1, (0, last_write * SECOND), 1)];
            let accounts = vec![Account { name: "a".into(), created_ns: 0, removed_ns: Some(115 * SECOND) }];
            check(&Evidence { leases: vec![sample_lease()], accounts, end_ns: 1000 * SECOND, ..evidence }).len()
        };
        assert_eq!((count(30), count(100)), (0, 1));
    }

    #[test]
    fn only_the_outage_of_a_slow_quorum_may_end_before_the_repair() {
        let count = |(slow_since, writes): (u64, &[u64])| {
            let steps = ["step line=8 degrade quorum latency 400ms", "step line=9 follow-advice all"];
            let mut evidence = evidence_from_events(&steps.map(|text| ("world", "world", text)));
            evidence.events.iter_mut().zip([30, 110]).for_each(|(event, at)| event.ns = at * SECOND);
            evidence.ops = writes.iter().map(|at| put(0, 1, (0, at * SECOND), 1)).collect();
            evidence.slow_quorums = vec![Outage { start_ns: slow_since * SECOND, end_ns: 110 * SECOND }];
            let accounts = vec![Account { name: "a".into(), created_ns: 0, removed_ns: Some(115 * SECOND) }];
            check(&Evidence { leases: vec![sample_lease()], accounts, end_ns: 1000 * SECOND, ..evidence }).len()
        };
        let (down, serving) = (&[29, 108][..], &[29, 45, 61, 77, 93, 108][..]);
        assert_eq!([(30, down), (30, serving), (100, down)].map(count), [0, 1, 1]);
    }

    #[test]
    fn only_the_account_of_a_lost_lease_may_stay() {
        let count = |made: u64| {
            let steps = ["step line=1 save-snapshot any", "step line=2 restore-snapshot a", "finale"];
            let mut evidence = evidence_from_events(&steps.map(|text| ("world", "world", text)));
            evidence.events.iter_mut().zip([20, 30, 40]).for_each(|(event, at)| event.ns = at * SECOND);
            let accounts = vec![Account { name: "a".into(), created_ns: 0, removed_ns: None }];
            let leases = vec![LeaseRecord { made: call(made, 30), ..sample_lease() }];
            check(&Evidence { leases, accounts, end_ns: 1000 * SECOND, ..evidence }).len()
        };
        assert_eq!([10, 25, 45].map(count), [1, 0, 1]);
    }

    #[test]
    fn a_restore_rolls_back_only_creations_during_its_snapshot_and_only_after_its_pause() {
        let count = |(made, gone): (u64, u64)| {
            let steps = [
                "step line=1 save-snapshot any",
                "step line=2 wait for 8s",
                "step line=3 restore-snapshot a",
                "restored",
            ];
            let mut evidence = evidence_from_events(&steps.map(|text| ("world", "world", text)));
            evidence.events.iter_mut().zip([20, 22, 30, 30]).for_each(|(event, at)| event.ns = at * SECOND);
            let accounts = vec![Account { name: "a".into(), created_ns: 0, removed_ns: Some(gone * SECOND) }];
            let leases = vec![LeaseRecord { made: call(made, 6000), ..sample_lease() }];
            check(&Evidence { leases, accounts, end_ns: 1000 * SECOND, ..evidence }).len()
        };
        assert_eq!([(10, 931), (20, 931), (20, 929), (25, 931)].map(count), [1, 0, 1, 1]);
    }

    #[test]
    fn an_outage_of_the_service_allows_more_time() {
        let outage = Outage { start_ns: 40 * SECOND, end_ns: 140 * SECOND };
        assert!(run_check(sample_lease(), Some(290), vec![outage]).is_empty());
        assert_eq!(run_check(sample_lease(), Some(310), vec![outage]).len(), 1);
    }
}
