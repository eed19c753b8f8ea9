//! Both sites have one history: at equal positions, all nodes have the same content, apart from the keys that each site
//! keeps for itself. A secondary reaches only positions that a primary had (TigerBeetle's state checker, across sites).

use std::collections::BTreeMap;

use super::Evidence;
use super::raft::{RaftEvent, events_of_kind};
use super::support::failovers::{HistoryPosition, REPLICATION, parse_position};
use crate::base::outcome::Violation;
use crate::base::sites::Site;

pub fn check(evidence: &Evidence) -> Vec<Violation> {
    // The free operator promotes sites that cannot know of each other, and these may begin the same reign.
    let is_free = super::operator::has_random_operator(evidence);
    let site = |event: &RaftEvent<'_>| is_free.then(|| evidence.sites.site_of_name(&event.event.node));
    let mut shared: BTreeMap<HistoryPosition, BTreeMap<Option<Site>, RaftEvent<'_>>> = BTreeMap::new();
    let mut found = Vec::new();
    for event in events_of_kind(REPLICATION, &evidence.events).filter(|event| matches!(event.name, "shared" | "follow"))
    {
        let Some(position) = parse_position(&event) else { continue };
        let (firsts, is_equal) = (shared.entry(position).or_default(), |first: &&RaftEvent<'_>| {
            first.text_field("content") == event.text_field("content")
        });
        let first = match event.name {
            "shared" => Some(&*firsts.entry(site(&event)).or_insert_with(|| event.clone())),
            _ => firsts.values().find(is_equal).or(firsts.values().next()),
        };
        match first {
            None => found.push(format!("no primary was at this position: {event}")),
            Some(first) if !is_equal(&first) => {
                found.push(format!("two contents at one position: {first}, and {event}"))
            }
            Some(_) => {}
        }
    }
    // Contents that differ once differ at all later positions too.
    found.into_iter().take(1).map(|what| Violation::safety("one-history", what)).collect()
}

#[cfg(test)]
mod tests {
    use super::super::support::failovers::sample::build_evidence;
    use super::*;

    fn run_check(second: &str) -> Vec<String> {
        let lines = [(1, "n1", "shared reign=1 index=5 content=aa"), (2, "n2", second)];
        check(&build_evidence(&lines, Vec::new())).into_iter().map(|violation| violation.what).collect()
    }

    #[test]
    fn equal_positions_have_equal_contents() {
        assert!(run_check("follow reign=1 index=5 content=aa").is_empty());
        assert!(run_check("shared reign=2 index=5 content=bb").is_empty());
        assert!(run_check("follow reign=1 index=5 content=bb")[0].starts_with("two contents"));
        assert!(run_check("shared reign=1 index=5 content=bb")[0].starts_with("two contents"));
    }

    #[test]
    fn a_secondary_is_never_ahead_of_its_primary() {
        assert!(run_check("follow reign=1 index=6 content=aa")[0].starts_with("no primary"));
    }
}
