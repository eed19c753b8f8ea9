//! A promotion loses no write of which the promoted site can know, or its answer warns that writes may be missing.

use super::{Journal, Promotion, span};
use crate::check::Evidence;
use crate::outcome::Violation;

/// Time after a promotion in which the site's last request may still be on its way to its primary, in nanoseconds.
const LAST_REQUEST: u64 = 4_000_000_000;

pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let journal = Journal::of(evidence);
    let found = journal.promotions().into_iter().filter_map(|promotion| judge(&journal, &promotion));
    found.map(|what| Violation::safety("announced-loss", what)).collect()
}

fn judge(journal: &Journal<'_>, promotion: &Promotion<'_>) -> Option<String> {
    let call = promotion.call.as_ref().filter(|call| call.text("warns") != "true")?;
    // The server begins the promotion again if the site changes its role during the call.
    let turned = journal.turns_of(promotion.site).rfind(|turn| turn.ns() < promotion.ns())?.ns();
    let (site, asked) = (promotion.site, turned.max(*span(call).start()));
    let mut expected = journal.at_stake(site, asked);
    // Before a promotion, the primary can also tell that another of its secondaries no longer follows.
    if let Some(link) = journal.link(site, asked).filter(|_| journal.is_follower(site, asked)) {
        let still_known = journal.of_successors(link.primary, promotion.ns());
        let written = journal.of_successors(link.primary, asked.saturating_sub(LAST_REQUEST));
        expected.extend(written.into_iter().filter(|serial| still_known.contains(serial)));
    }
    let lost = promotion.lacks(&expected)?;
    Some(format!("{lost}, and the answer has no warning: {call}"))
}

#[cfg(test)]
mod tests {
    use super::super::sample::{SECOND, run};
    use super::*;

    /// `dr` is promoted and gets write 2, `main` is demoted with this reign, and then the site of `node` is promoted.
    fn found(reign: u64, node: &str, site: &str, answer: &str, writes: &str) -> usize {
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
        check(&run(&lines, &[(1, 0, 10), (2, 1, 22)])).len()
    }

    #[test]
    fn a_site_warns_of_the_writes_that_it_can_know_of() {
        assert_eq!(found(1, "n3", "dr2", "warns=false", ""), 1, "a write of its primary");
        assert_eq!(found(1, "n3", "dr2", "warns=true", ""), 0);
        assert_eq!(found(2, "n3", "dr2", "warns=false", "1"), 1, "its primary knows of the later reign");
        assert_eq!(found(1, "n3", "dr2", "warns=false", "1"), 1, "a write of another secondary of its primary");
        assert_eq!(found(1, "n1", "main", "warns=false", "1"), 1, "a write of its secondary");
        assert_eq!(found(2, "n1", "main", "warns=false", "1,2"), 0);
    }
}
