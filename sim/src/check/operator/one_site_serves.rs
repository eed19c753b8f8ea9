//! When all links work, at most one of two sites that know each other serves, and a site serves on all its nodes or on
//! none. A site stops serving only if its operator demotes it, or for a primary that was not cut off from all sites.

use super::{Journal, Link, Survey};
use crate::check::Evidence;
use crate::check::failovers::Turn;
use crate::outcome::Violation;
use crate::sites::Site;

const NAME: &str = "one-site-serves";

/// Finds the sites that stopped without a reason. The driver calls [`judge`] for the rest of the property.
pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let journal = Journal::of(evidence);
    let mut found = Vec::new();
    for site in journal.sites.all().filter(|_| !journal.notes.is_empty()) {
        for (start, end) in reigns(&journal, site) {
            let Some(end) = end.filter(|end| end.change() == "demote") else { continue };
            let is_rival = |other: Site| other != site && could_claim(&journal, other, start, end.ns());
            if journal.calls("demote", site, end.ns()..=end.ns()).is_empty() && !journal.sites.all().any(is_rival) {
                let what = format!("{site} stopped serving, although no other primary could reach it: {}", end.event);
                found.push(Violation::safety(NAME, what));
            }
        }
    }
    found
}

/// Returns the turns that began and ended each reign of a site.
fn reigns<'j, 'a>(journal: &'j Journal<'a>, site: Site) -> Vec<(&'j Turn<'a>, Option<&'j Turn<'a>>)> {
    let next = journal.turns_of(site).skip(1).map(Some).chain([None]);
    journal.turns_of(site).zip(next).filter(|(turn, _)| turn.is_to("primary")).collect()
}

/// Returns whether `site` had a reign before `at` that overrules the one of `overruled`, and was no rehearsal.
fn could_claim(journal: &Journal<'_>, site: Site, overruled: &Turn<'_>, at: u64) -> bool {
    reigns(journal, site).into_iter().any(|(start, end)| {
        start.ns() <= at
            && start.event.number("reign") >= overruled.event.number("reign")
            && !journal.is_isolated(site, start.ns()..=end.map_or(at, Turn::ns))
    })
}

/// Judges the answers of all nodes at the time `at`, after the links have healed.
pub fn judge(journal: &Journal<'_>, survey: &Survey, at: u64) -> Option<Violation> {
    let serves = |site: Site| journal.sites.nodes(site).any(|node| survey.serving.contains(&node));
    let refuses = |site: Site| journal.sites.nodes(site).any(|node| survey.refusing.contains(&node));
    if let Some(site) = journal.sites.all().find(|site| serves(*site) && refuses(*site)) {
        return Some(Violation::safety(NAME, format!("{site} serves on some nodes, and refuses clients on others")));
    }
    let mut links = journal.sites.all().filter_map(|site| journal.link(site, at));
    let are_connected = |Link { secondary, primary, .. }| {
        !survey.closed.contains(&(secondary, primary))
            || !survey.closed.contains(&(primary, secondary)) && !survey.guarded.contains(&secondary)
    };
    let Link { secondary, primary, .. } = links.find(|link| {
        serves(link.secondary) && serves(link.primary) && are_connected(*link) && know_each_other(journal, *link, at)
    })?;
    Some(Violation::safety(NAME, format!("{secondary} and its former primary {primary} both serve")))
}

fn know_each_other(journal: &Journal<'_>, link: Link, at: u64) -> bool {
    let calls = |name| journal.calls(name, link.secondary, link.asked_ns..=at);
    journal.is_admitted(link, at)
        && journal
            .calls("join", link.primary, link.asked_ns..=at)
            .iter()
            .all(|call| call.text("other") != link.secondary.name())
        && calls("forget").is_empty()
        && calls("move").iter().all(|call| call.text("other") == link.primary.name())
}

#[cfg(test)]
mod tests {
    use super::super::sample::{SECOND, run};
    use super::*;
    use crate::sites::Sites;

    const PROMOTED: &str = "turn mode=primary reign=2 index=5 change=promote";

    #[test]
    fn of_two_sites_that_know_each_other_one_serves() {
        let is_found = |call: &str, guarded: &[Site]| {
            let (closed, guarded) = ([(Site::Dr, Site::Main)].into(), guarded.iter().copied().collect());
            let survey = Survey { serving: [0, 1].into(), closed, guarded, ..Survey::default() };
            let evidence = run(&[(10, "load", call), (20, "n2", PROMOTED)], &[]);
            judge(&Journal::of(&evidence), &survey, 30 * SECOND).is_some()
        };
        assert!(is_found("heal", &[]) && !is_found("heal", &[Site::Dr]));
        assert!(!is_found("forget site=dr status=200", &[]));
        assert!(!is_found("revoke site=main other=dr status=200", &[]));
        assert!(is_found("revoke site=main other=dr2 status=200", &[]));
    }

    #[test]
    fn a_site_serves_on_all_nodes_or_on_none() {
        let evidence = Evidence { sites: Sites { main: 2, dr: 1, dr2: 0 }, ..Evidence::default() };
        let survey = |refusing| Survey { serving: [0].into(), refusing: [refusing].into(), ..Survey::default() };
        assert_eq!([1, 2].map(|node| judge(&Journal::of(&evidence), &survey(node), 0).is_some()), [true, false]);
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
            check(&run(&lines, &[])).len()
        };
        assert_eq!(found("isolate site=dr", "heal"), 1);
        assert_eq!([found("heal", "heal"), found("isolate site=dr", "demote site=main status=200")], [0, 0]);
    }
}
