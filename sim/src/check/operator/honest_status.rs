//! The status never promises more than a promotion then delivers. The promoted site has every write that is older than
//! a lag which it has reported, and a site that is `promotable` needs no `force` once the other sites are lost.

use super::{OperatorJournal, Promotion, call_time_range, pair_with_site};
use crate::base::outcome::Violation;
use crate::base::sites::Site;
use crate::check::Evidence;
use crate::check::raft::{RaftEvent, events_of_kind};

/// Time by which a reported lag may be too short, in nanoseconds: a warning rounds it to a tenth of a second.
const SLACK: u64 = 100_000_000;

/// Time after a cut in which messages from before it may still arrive, in nanoseconds.
const IN_FLIGHT: u64 = 500_000_000;

pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let journal = OperatorJournal::from_evidence(evidence);
    let too_short = |promotion: &Promotion<'_>| {
        let reports = journal.operator_events("status", promotion.site).into_iter().chain(&promotion.call);
        reports.rev().find_map(|report| check_lag(&journal, report, promotion))
    };
    let mut found: Vec<String> = journal.promotions().iter().filter_map(too_short).collect();
    let refusals = journal.notes.iter().filter(|note| note.name == "refusal").filter_map(pair_with_site);
    found.extend(refusals.filter_map(|(site, refusal)| check_refusal(&journal, evidence, site, refusal)));
    found.into_iter().map(|what| Violation::safety("honest-status", what)).collect()
}

fn check_lag(journal: &OperatorJournal<'_>, report: &RaftEvent<'_>, promotion: &Promotion<'_>) -> Option<String> {
    let (site, asked) = (promotion.site, *call_time_range(report).start());
    let current = asked.checked_sub(report.number_field("lag_ms")?.saturating_mul(1_000_000).saturating_add(SLACK))?;
    let is_promised = asked <= promotion.time_ns()
        && journal.is_secondary(site, current)
        && !journal.has_changed_mode(site, &["join"], current..=promotion.time_ns());
    let primary = journal.link_at(site, current).filter(|_| is_promised)?.primary;
    // A primary that is promoted again gives the writes of other reigns up, and its own answer has to warn of that.
    let expected = match journal.has_changed_mode(primary, &["promote"], current..=promotion.time_ns()) {
        true => journal.writes_at(primary, current),
        false => journal.writes_at_risk(site, current),
    };
    let lost = promotion.describe_missing_writes(&expected)?;
    Some(format!("{lost}, although they are older than its lag: {report}"))
}

/// Judges a promotion that was refused although the site was `promotable` before and after the call.
fn check_refusal(
    journal: &OperatorJournal<'_>,
    evidence: &Evidence,
    site: Site,
    refusal: &RaftEvent<'_>,
) -> Option<String> {
    let time = call_time_range(refusal).start().saturating_sub(IN_FLIGHT)..=refusal.event.ns;
    // A new leader waits for the silence of the primary again.
    let has_election = events_of_kind("raft", &evidence.events).any(|event| {
        event.name == "role" && time.contains(&event.event.ns) && evidence.sites.site_of_name(&event.event.node) == site
    });
    let has_turned = journal.mode_changes_of(site).any(|turn| time.contains(&turn.time_ns()));
    (journal.is_isolated(site, time) && !has_election && !has_turned)
        .then(|| format!("{site} is promotable and cut off, but it refused a promotion: {refusal}"))
}

#[cfg(test)]
mod tests {
    use super::super::sample::build_evidence;
    use super::*;

    #[test]
    fn only_writes_within_the_lag_are_missing() {
        let found = |status: &str| {
            let lines = [
                (20, "load", status),
                (30, "n2", "turn mode=primary reign=2 index=5 change=promote"),
                (31, "load", "list site=dr writes=1"),
            ];
            check(&build_evidence(&lines, &[(1, 0, 10), (2, 0, 15)])).len()
        };
        assert_eq!([found("status site=dr lag_ms=5000"), found("status site=dr lag_ms=4000")], [0, 1]);
    }

    #[test]
    fn the_lag_of_an_overruled_primarys_secondary_grows() {
        let mut lines = vec![
            (10, "n2", "turn mode=primary reign=2 index=5 change=promote"),
            (11, "n1", "turn mode=secondary reign=2 index=9 change=demote"),
            (20, "load", "status site=dr2 lag_ms=200"),
            (30, "n3", "turn mode=primary reign=3 index=5 change=promote"),
            (31, "load", "list site=dr2 writes="),
        ];
        assert_eq!(check(&build_evidence(&lines, &[(1, 1, 15)])).len(), 1);
        lines.insert(2, (20, "n1", "turn mode=primary reign=3 index=10 change=promote"));
        assert_eq!(check(&build_evidence(&lines, &[(1, 1, 15)])).len(), 0, "the primary has given the write up");
    }

    #[test]
    fn a_promotable_site_that_is_cut_off_is_promoted() {
        let found = |then: &str| {
            let lines = [(10, "load", "isolate site=dr"), (15, "load", then), (20, "load", "refusal site=dr")];
            check(&build_evidence(&lines, &[])).len()
        };
        assert_eq!([found("isolate site=main"), found("heal")], [1, 0]);
    }
}
