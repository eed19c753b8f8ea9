//! After a demotion, the promotion of a secondary that the demoted site has not reported as lagging loses no
//! acknowledged write. Nor does the promotion of the demoted site itself (the runbook's "planned switch").

use super::{OperatorJournal, Promotion};
use crate::base::outcome::Violation;
use crate::base::sites::Site;
use crate::check::Evidence;
use crate::check::raft::RaftEvent;

pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let journal = OperatorJournal::from_evidence(evidence);
    let broken =
        |promotion: &Promotion<'_>| journal.notes.iter().find_map(|note| check_promotion(&journal, note, promotion));
    journal.promotions().iter().filter_map(broken).map(|what| Violation::safety("planned-switch", what)).collect()
}

/// Judges a promotion by `report`, if that is the answer of `demote` or the status of a demoted site.
fn check_promotion(journal: &OperatorJournal<'_>, report: &RaftEvent<'_>, promotion: &Promotion<'_>) -> Option<String> {
    let (demoted, last_wal) = (Site::from_name(report.text_field("site"))?, report.number_field("last_wal")?);
    let mut turns =
        journal.mode_changes_of(demoted).skip_while(|turn| turn.event.number_field("index") != Some(last_wal));
    let demoted_ns = turns.next().filter(|turn| turn.change_name() == "demote")?.time_ns();
    let is_admitted =
        |link: super::ReplicationLink| link.primary == demoted && journal.is_known_to_primary(link, report.event.ns);
    let is_promised = report.event.ns <= promotion.time_ns()
        && !report.text_field("lagging").split(',').any(|site| site == promotion.site.name())
        && (promotion.site == demoted || journal.link_at(promotion.site, demoted_ns).is_some_and(is_admitted))
        && !journal.has_changed_mode(promotion.site, &["join"], demoted_ns..=promotion.time_ns());
    // A write that was committed before the demotion may be acknowledged after it.
    let end = turns.find(|turn| turn.change_name() != "demote").map_or(u64::MAX, |turn| turn.time_ns());
    let lost = promotion.describe_missing_writes(&journal.writes_at(demoted, end)).filter(|_| is_promised)?;
    Some(format!("{lost}, although {demoted} had reported it as in step: {report}"))
}

#[cfg(test)]
mod tests {
    use super::super::sample::build_evidence;
    use super::*;

    fn count_violations(before: &str, report: &str, list: &str) -> usize {
        let lines = [
            (15, "load", before),
            (20, "n1", "turn mode=secondary reign=1 index=9 change=demote"),
            (21, "load", report),
            (30, "n2", "turn mode=primary reign=2 index=5 change=promote"),
            (31, "load", list),
        ];
        check(&build_evidence(&lines, &[(1, 0, 10), (2, 0, 19)])).len()
    }

    #[test]
    fn a_secondary_that_is_not_lagging_has_all_writes() {
        let (in_step, short) = ("demote site=main status=200 last_wal=9 lagging=dr2", "list site=dr writes=1");
        assert_eq!(count_violations("heal", in_step, "list site=dr writes=1,2"), 0);
        assert_eq!(count_violations("heal", in_step, short), 1);
        assert_eq!(count_violations("heal", "status site=main last_wal=9 lagging=", short), 1);
        assert_eq!(count_violations("heal", "demote site=main status=200 last_wal=9 lagging=dr,dr2", short), 0);
        assert_eq!(count_violations("revoke site=main other=dr status=200", in_step, short), 0);
    }
}
