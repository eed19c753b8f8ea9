//! A promotion loses no write of which the promoted site can know, or its answer warns that writes may be missing.

use super::{OperatorJournal, Promotion, call_time_range};
use crate::base::outcome::Violation;
use crate::check::Evidence;

/// Time after a promotion in which the site's last request may still be on its way to its primary, in nanoseconds.
const LAST_REQUEST: u64 = 4_000_000_000;

pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let journal = OperatorJournal::from_evidence(evidence);
    let found = journal.promotions().into_iter().filter_map(|promotion| check_promotion(&journal, &promotion));
    found.map(|what| Violation::safety("announced-loss", what)).collect()
}

fn check_promotion(journal: &OperatorJournal<'_>, promotion: &Promotion<'_>) -> Option<String> {
    let call = promotion.call.as_ref().filter(|call| call.text_field("warns") != "true")?;
    // The server begins the promotion again if the site changes its role during the call.
    let turned = journal.mode_changes_of(promotion.site).rfind(|turn| turn.time_ns() < promotion.time_ns())?.time_ns();
    let (site, asked) = (promotion.site, turned.max(*call_time_range(call).start()));
    let mut expected = journal.writes_at_risk(site, asked);
    // Before a promotion, the primary can also tell that another of its secondaries no longer follows.
    if let Some(link) = journal.link_at(site, asked).filter(|_| journal.is_secondary(site, asked)) {
        let still_known = journal.successor_writes(link.primary, promotion.time_ns());
        let written = journal.successor_writes(link.primary, asked.saturating_sub(LAST_REQUEST));
        expected.extend(written.into_iter().filter(|serial| still_known.contains(serial)));
    }
    let lost = promotion.describe_missing_writes(&expected)?;
    Some(format!("{lost}, and the answer has no warning: {call}"))
}

#[cfg(test)]
mod tests {
    use super::super::sample::{SECOND, build_evidence};
    use super::*;

    /// `dr` is promoted and gets write 2, `main` is demoted with this reign, and then the site of `node` is promoted.
    fn count_violations(reign: u64, node: &str, site: &str, answer: &str, writes: &str) -> usize {
        let demotion = format!("turn mode=secondary reign={reign} index=9 change=demote");
        let (call, list) = (
            format!("promote site={site} began={} status=200 {answer}", 29 * SECOND),
            format!("list site={site} writes={writes}"),
        );
        let lines = [
            (20, "n2", "turn mode=primary reign=2 index=5 change=promote"),
            (21, "n1", &demotion),
            (30, node, "turn mode=primary reign=3 index=12 change=promote"),
            (30, "load", &call),
            (31, "load", &list),
        ];
        check(&build_evidence(&lines, &[(1, 0, 10), (2, 1, 22)])).len()
    }

    #[test]
    fn a_site_warns_of_the_writes_that_it_can_know_of() {
        assert_eq!(count_violations(1, "n3", "dr2", "warns=false", ""), 1, "a write of its primary");
        assert_eq!(count_violations(1, "n3", "dr2", "warns=true", ""), 0);
        assert_eq!(count_violations(2, "n3", "dr2", "warns=false", "1"), 1, "its primary knows of the later reign");
        assert_eq!(
            count_violations(1, "n3", "dr2", "warns=false", "1"),
            1,
            "a write of another secondary of its primary"
        );
        assert_eq!(count_violations(1, "n1", "main", "warns=false", "1"), 1, "a write of its secondary");
        assert_eq!(count_violations(2, "n1", "main", "warns=false", "1,2"), 0);
    }
}
