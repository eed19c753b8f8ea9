//! When all links work, at most one of two sites that know each other serves, and a site serves on all its nodes or on
//! none. A site stops serving only if its operator demotes it, or for a primary that was not cut off from all sites.

use super::{NodeSurvey, OperatorJournal, ReplicationLink};
use crate::base::outcome::Violation;
use crate::base::sites::Site;
use crate::check::Evidence;
use crate::check::support::failovers::ModeChange;

const NAME: &str = "one-site-serves";

/// Finds the sites that stopped without a reason. The driver calls [`check_survey`] for the rest of the property.
pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let journal = OperatorJournal::from_evidence(evidence);
    let mut found = Vec::new();
    for site in journal.sites.all().filter(|_| !journal.notes.is_empty()) {
        for (start, end) in primary_periods(&journal, site) {
            let Some(end) = end.filter(|end| end.change_name() == "demote") else { continue };
            let is_rival =
                |other: Site| other != site && could_supersede_primary(&journal, other, start, end.time_ns());
            if journal.calls_during("demote", site, end.time_ns()..=end.time_ns()).is_empty()
                && !journal.sites.all().any(is_rival)
            {
                let what = format!("{site} stopped serving, although no other primary could reach it: {}", end.event);
                found.push(Violation::safety(NAME, what));
            }
        }
    }
    found
}

/// Returns the turns that began and ended each reign of a site.
fn primary_periods<'j, 'a>(
    journal: &'j OperatorJournal<'a>,
    site: Site,
) -> Vec<(&'j ModeChange<'a>, Option<&'j ModeChange<'a>>)> {
    let next = journal.mode_changes_of(site).skip(1).map(Some).chain([None]);
    journal.mode_changes_of(site).zip(next).filter(|(turn, _)| turn.has_new_mode("primary")).collect()
}

/// Returns whether `site` had a reign before `at` that overrules the one of `overruled`, and was no rehearsal.
fn could_supersede_primary(journal: &OperatorJournal<'_>, site: Site, overruled: &ModeChange<'_>, at: u64) -> bool {
    primary_periods(journal, site).into_iter().any(|(start, end)| {
        start.time_ns() <= at
            && start.event.number_field("reign") >= overruled.event.number_field("reign")
            && !journal.is_isolated(site, start.time_ns()..=end.map_or(at, ModeChange::time_ns))
    })
}

/// Judges the answers of all nodes at the time `at`, after the links have healed.
pub fn check_survey(journal: &OperatorJournal<'_>, survey: &NodeSurvey, at: u64) -> Option<Violation> {
    let serves = |site: Site| journal.sites.nodes(site).any(|node| survey.serving.contains(&node));
    let refuses = |site: Site| journal.sites.nodes(site).any(|node| survey.refusing.contains(&node));
    if let Some(site) = journal.sites.all().find(|site| serves(*site) && refuses(*site)) {
        return Some(Violation::safety(NAME, format!("{site} serves on some nodes, and refuses clients on others")));
    }
    let mut links = journal.sites.all().filter_map(|site| journal.link_at(site, at));
    let are_connected = |ReplicationLink { secondary, primary, .. }| {
        !survey.closed.contains(&(secondary, primary))
            || !survey.closed.contains(&(primary, secondary)) && !survey.guarded.contains(&secondary)
    };
    let ReplicationLink { secondary, primary, .. } = links.find(|link| {
        serves(link.secondary) && serves(link.primary) && are_connected(*link) && are_linked(journal, *link, at)
    })?;
    Some(Violation::safety(NAME, format!("{secondary} and its former primary {primary} both serve")))
}

fn are_linked(journal: &OperatorJournal<'_>, link: ReplicationLink, at: u64) -> bool {
    let calls = |name| journal.calls_during(name, link.secondary, link.requested_ns..=at);
    journal.is_known_to_primary(link, at)
        && journal
            .calls_during("join", link.primary, link.requested_ns..=at)
            .iter()
            .all(|call| call.text_field("other") != link.secondary.name())
        && calls("forget").is_empty()
        && calls("move").iter().all(|call| call.text_field("other") == link.primary.name())
}

#[cfg(test)]
mod tests {
    use super::super::sample::{SECOND, build_evidence};
    use super::*;
    use crate::base::sites::SiteLayout;

    const PROMOTED: &str = "turn mode=primary reign=2 index=5 change=promote";

    #[test]
    fn of_two_sites_that_know_each_other_one_serves() {
        let is_found = |call: &str, guarded: &[Site]| {
            let (closed, guarded) = ([(Site::Dr, Site::Main)].into(), guarded.iter().copied().collect());
            let survey = NodeSurvey { serving: [0, 1].into(), closed, guarded, ..NodeSurvey::default() };
            let evidence = build_evidence(&[(10, "load", call), (20, "n2", PROMOTED)], &[]);
            check_survey(&OperatorJournal::from_evidence(&evidence), &survey, 30 * SECOND).is_some()
        };
        assert!(is_found("heal", &[]) && !is_found("heal", &[Site::Dr]));
        assert!(!is_found("forget site=dr status=200", &[]));
        assert!(!is_found("revoke site=main other=dr status=200", &[]));
        assert!(is_found("revoke site=main other=dr2 status=200", &[]));
    }

    #[test]
    fn a_site_serves_on_all_nodes_or_on_none() {
        let evidence = Evidence { sites: SiteLayout { main: 2, dr: 1, dr2: 0 }, ..Evidence::default() };
        let survey =
            |refusing| NodeSurvey { serving: [0].into(), refusing: [refusing].into(), ..NodeSurvey::default() };
        assert_eq!(
            [1, 2].map(|node| check_survey(&OperatorJournal::from_evidence(&evidence), &survey(node), 0).is_some()),
            [true, false]
        );
    }

    #[test]
    fn a_rehearsal_stops_no_primary() {
        let found = |during: &str, after: &str| {
            let lines = [
                (10, "load", "isolate site=dr"),
                (20, "n2", PROMOTED),
                (21, "load", during),
                (22, "n2", "turn mode=secondary reign=2 index=8 change=demote"),
                (22, "load", "demote site=dr status=200"),
                (23, "load", "heal"),
                (30, "n1", "turn mode=secondary reign=2 index=9 change=demote"),
                (30, "load", after),
            ];
            check(&build_evidence(&lines, &[])).len()
        };
        assert_eq!(found("isolate site=dr", "heal"), 1);
        assert_eq!([found("heal", "heal"), found("isolate site=dr", "demote site=main status=200")], [0, 0]);
    }
}
