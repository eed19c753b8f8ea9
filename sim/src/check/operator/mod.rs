//! The properties that hold whatever an operator does, and the journal by which they are judged. The free operator
//! (`driver/free/`) notes its calls as events of the kind `operator`, which `docs/simulation-reference.md` lists. Each
//! write of its clients has a key of its own, so a list of the keys shows which writes a promoted site has.

pub mod announced_loss;
pub mod honest_readiness;
pub mod honest_status;
pub mod one_site_serves;
pub mod planned_switch;

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use super::Evidence;
use super::raft::{RaftEvent, events_of_kind};
use super::support::failovers::{ModeChange, find_mode_changes};
use crate::base::sites::{Site, SiteLayout};
use crate::history::kv::KvOutcome;

/// Kind of the operator's events.
pub const OPERATOR: &str = "operator";

/// Folder of the keys that the free operator's clients write. The name of a key is the serial number of its write.
pub const FOLDER: &str = "once/";

/// Time after a call without a definite answer in which it may still take effect, in nanoseconds.
const LATE_EFFECT: u64 = 20_000_000_000;

/// Returns whether the free operator has acted in this run.
pub fn has_random_operator(evidence: &Evidence) -> bool {
    evidence.events.iter().any(|event| event.kind == OPERATOR)
}

/// The answers of all nodes to a read, and to `sys/health/ready`.
#[derive(Clone, Debug, Default)]
pub struct NodeSurvey {
    pub serving: BTreeSet<usize>,
    /// Nodes that refuse clients as a secondary does.
    pub refusing: BTreeSet<usize>,
    pub ready: BTreeSet<usize>,
    /// Pairs of sites of which the first cannot connect to the second.
    pub closed: BTreeSet<(Site, Site)>,
    /// Sites that only their balancer connects to. A primary does not know the balancers of its secondaries.
    pub guarded: BTreeSet<Site>,
}

/// The changes of roles, the operator's calls and the writes of a run. All times are simulated nanoseconds.
pub struct OperatorJournal<'a> {
    sites: SiteLayout,
    mode_changes: Vec<ModeChange<'a>>,
    notes: Vec<RaftEvent<'a>>,
    observed_writes: Vec<ObservedWrite>,
}

/// Proof that a site had a write: it has acknowledged the write, or listed its key.
struct ObservedWrite {
    site: Site,
    serial: u64,
    span: RangeInclusive<u64>,
    is_acknowledgement: bool,
}

/// The tie of a secondary to its primary. It lasts through a promotion, until the site joins again or leaves the set.
#[derive(Clone, Copy)]
struct ReplicationLink {
    secondary: Site,
    primary: Site,
    /// Start of the operator's call.
    requested_ns: u64,
}

/// A promotion after which the operator has listed the writes of the site.
struct Promotion<'a> {
    site: Site,
    turn: RaftEvent<'a>,
    writes: BTreeSet<u64>,
    /// The operator's call, if its answer has arrived.
    call: Option<RaftEvent<'a>>,
}

impl Promotion<'_> {
    fn time_ns(&self) -> u64 {
        self.turn.event.ns
    }

    /// Describes the writes of `expected` that the promoted site lacks, if there are any.
    fn describe_missing_writes(&self, expected: &BTreeSet<u64>) -> Option<String> {
        let lost: Vec<&u64> = expected.difference(&self.writes).collect();
        Some(format!("{} lacks {} writes, first {FOLDER}{}, after {}", self.site, lost.len(), lost.first()?, self.turn))
    }
}

impl<'a> OperatorJournal<'a> {
    pub fn from_evidence(evidence: &'a Evidence) -> OperatorJournal<'a> {
        let notes: Vec<RaftEvent<'a>> = events_of_kind(OPERATOR, &evidence.events).collect();
        let mut sightings = Vec::new();
        for op in evidence.ops.iter().filter(|op| matches!(op.outcome, KvOutcome::Written { .. })) {
            let (site, span) = (evidence.sites.site_of(op.node), op.start_ns..=op.end_ns);
            let serial = op.key.strip_prefix(FOLDER).and_then(|serial| serial.parse().ok());
            sightings.extend(serial.map(|serial| ObservedWrite { site, serial, span, is_acknowledgement: true }));
        }
        for (site, list) in notes.iter().filter(|note| note.name == "list").filter_map(pair_with_site) {
            let sighting =
                |serial| ObservedWrite { site, serial, span: call_time_range(list), is_acknowledgement: false };
            sightings.extend(listed_serials(list).map(sighting));
        }
        OperatorJournal {
            sites: evidence.sites,
            mode_changes: find_mode_changes(evidence),
            notes,
            observed_writes: sightings,
        }
    }

    fn operator_events(&self, name: &str, site: Site) -> Vec<&RaftEvent<'a>> {
        self.notes.iter().filter(|note| note.name == name && note.text_field("site") == site.name()).collect()
    }

    /// Returns the calls at a site that may have taken effect in this time.
    fn calls_during(&self, name: &str, site: Site, time: RangeInclusive<u64>) -> Vec<&RaftEvent<'a>> {
        let mut calls = self.operator_events(name, site);
        calls.retain(|call| {
            let is_definite = call.number_field("status").is_some_and(|status| (200..500).contains(&status));
            let end = call.event.ns + if is_definite { 0 } else { LATE_EFFECT };
            call_time_range(call).start() <= time.end() && end >= *time.start()
        });
        calls
    }

    fn mode_changes_of(&self, site: Site) -> impl DoubleEndedIterator<Item = &ModeChange<'a>> {
        self.mode_changes.iter().filter(move |turn| turn.site == site)
    }

    /// Returns the last of these changes of a site until `at`.
    fn last_mode_change(&self, site: Site, changes: &[&str], at: u64) -> Option<&ModeChange<'a>> {
        self.mode_changes_of(site).rfind(|turn| turn.time_ns() <= at && changes.contains(&turn.change_name()))
    }

    fn has_changed_mode(&self, site: Site, changes: &[&str], time: RangeInclusive<u64>) -> bool {
        self.last_mode_change(site, changes, *time.end()).is_some_and(|turn| turn.time_ns() >= *time.start())
    }

    /// Returns whether the site follows another at this time, or is meant to.
    fn is_secondary(&self, site: Site, at: u64) -> bool {
        self.last_mode_change(site, &["join", "promote", "enable", "disable"], at)
            .is_some_and(|turn| turn.change_name() == "join")
    }

    /// Returns the link of a site. Returns `None` also if calls with two primaries may have made it.
    fn link_at(&self, site: Site, at: u64) -> Option<ReplicationLink> {
        let joined = self
            .last_mode_change(site, &["join", "disable"], at)
            .filter(|turn| turn.change_name() == "join")?
            .time_ns();
        let calls = self.calls_during("join", site, joined..=joined);
        let primary = Site::from_name(calls.first()?.text_field("other"))?;
        let asked_ns = calls.iter().map(|call| *call_time_range(call).start()).min()?;
        let is_certain = calls.iter().all(|call| call.text_field("other") == primary.name());
        is_certain.then_some(ReplicationLink { secondary: site, primary, requested_ns: asked_ns })
    }

    /// Returns whether the primary certainly still counts the secondary as its own.
    fn is_known_to_primary(&self, link: ReplicationLink, at: u64) -> bool {
        let revocations = self.calls_during("revoke", link.primary, link.requested_ns..=at);
        !self.has_changed_mode(link.primary, &["join", "disable"], link.requested_ns..=at)
            && revocations.iter().all(|call| call.text_field("other") != link.secondary.name())
    }

    /// Returns whether the site was cut off from all others during the whole time.
    fn is_isolated(&self, site: Site, time: RangeInclusive<u64>) -> bool {
        let is_relevant = |note: &&RaftEvent<'_>| match note.name {
            "isolate" => note.text_field("site") == site.name() && note.event.ns <= *time.start(),
            name => name == "heal" && note.event.ns <= *time.end(),
        };
        self.notes.iter().rfind(is_relevant).is_some_and(|note| note.name == "isolate")
    }

    /// Returns the sightings at a site before `at` that no copy of another primary has undone.
    fn observed_writes_at(&self, site: Site, at: u64) -> impl Iterator<Item = &ObservedWrite> {
        let joined = self.last_mode_change(site, &["join"], at.saturating_sub(1)).map_or(0, ModeChange::time_ns);
        self.observed_writes
            .iter()
            .filter(move |it| it.site == site && *it.span.start() > joined && *it.span.end() < at)
    }

    fn writes_at(&self, site: Site, at: u64) -> BTreeSet<u64> {
        self.observed_writes_at(site, at).map(|sighting| sighting.serial).collect()
    }

    /// Returns the reign that a site has begun last, unless it has joined or left the set since.
    fn last_primary_epoch(&self, site: Site, at: u64) -> Option<u64> {
        let turn = self.last_mode_change(site, &["join", "promote", "enable", "disable"], at)?;
        turn.event.number_field("reign").filter(|_| turn.has_new_mode("primary"))
    }

    /// Returns the writes that a site has acknowledged as the primary of `reign` or a later one, and still has.
    fn writes_since_epoch(&self, site: Site, reign: u64, at: u64) -> impl Iterator<Item = u64> {
        let is_meant = move |it: &&ObservedWrite| {
            it.is_acknowledgement && self.last_primary_epoch(site, *it.span.start()) >= Some(reign)
        };
        self.observed_writes_at(site, at).filter(is_meant).map(|sighting| sighting.serial)
    }

    /// Returns the writes of a site, and those of later reigns if the site has stored that it was overruled.
    fn writes_known_at(&self, site: Site, at: u64) -> BTreeSet<u64> {
        let mut writes = self.writes_at(site, at);
        let known = self
            .last_mode_change(site, &["demote", "promote", "enable"], at)
            .and_then(|turn| turn.event.number_field("reign"));
        if let Some(own) = self.last_primary_epoch(site, at).filter(|own| known > Some(*own)) {
            writes.extend(self.sites.all().flat_map(|other| self.writes_since_epoch(other, own, at)));
        }
        writes
    }

    /// Returns the writes of which a secondary can know that they exist: those that its primary knows of. A demoted site
    /// can know of its own writes, and of the later reigns of its secondaries.
    fn writes_at_risk(&self, site: Site, at: u64) -> BTreeSet<u64> {
        if self.is_secondary(site, at) {
            return self.link_at(site, at).map(|link| self.writes_known_at(link.primary, at)).unwrap_or_default();
        }
        self.writes_known_at(site, at).into_iter().chain(self.successor_writes(site, at)).collect()
    }

    /// Returns the writes of the later reigns that the secondaries of a site have begun.
    fn successor_writes(&self, site: Site, at: u64) -> Vec<u64> {
        let Some(own) = self.last_primary_epoch(site, at) else { return Vec::new() };
        let links = self.sites.all().filter_map(|other| self.link_at(other, at));
        let links = links.filter(|link| link.primary == site && self.is_known_to_primary(*link, at));
        links.flat_map(|link| self.writes_since_epoch(link.secondary, own + 1, at)).collect()
    }

    fn promotions(&self) -> Vec<Promotion<'a>> {
        let promotion = |(site, list): (Site, &RaftEvent<'a>)| {
            let turn = self.mode_changes_of(site).rfind(|turn| turn.time_ns() <= list.event.ns)?;
            let mut calls = self.calls_during("promote", site, turn.time_ns()..=turn.time_ns());
            calls.retain(|call| call.number_field("status") == Some(200));
            let call = calls.first().filter(|_| calls.len() == 1).map(|call| (*call).clone());
            let is_unchanged = turn.change_name() == "promote" && turn.time_ns() <= *call_time_range(list).start();
            is_unchanged.then(|| Promotion {
                site,
                turn: turn.event.clone(),
                writes: listed_serials(list).collect(),
                call,
            })
        };
        self.notes.iter().filter(|note| note.name == "list").filter_map(pair_with_site).filter_map(promotion).collect()
    }
}

/// Returns the time from the start of a call to its answer.
fn call_time_range(note: &RaftEvent<'_>) -> RangeInclusive<u64> {
    note.number_field("began").unwrap_or(note.event.ns)..=note.event.ns
}

fn pair_with_site<'n, 'a>(note: &'n RaftEvent<'a>) -> Option<(Site, &'n RaftEvent<'a>)> {
    Some((Site::from_name(note.text_field("site"))?, note))
}

fn listed_serials<'a>(list: &RaftEvent<'a>) -> impl Iterator<Item = u64> + use<'a> {
    list.text_field("writes").split(',').filter_map(|serial| serial.parse().ok())
}

/// Hand-written runs for the checkers' negative tests. Times are seconds.
#[cfg(test)]
mod sample {
    use super::super::sample::put;
    use super::*;
    use crate::base::trace::Event;
    use crate::history::kv::KvOp;

    pub const SECOND: u64 = 1_000_000_000;

    /// Returns a run in which `dr` (n2) and `dr2` (n3) follow `main` (n1) before `lines`. The operator's lines have
    /// the node `load`. A write is its serial number, its node and its time.
    pub fn build_evidence(lines: &[(u64, &str, &str)], writes: &[(u64, usize, u64)]) -> Evidence {
        let start = [
            (1, "n1", "turn mode=primary reign=1 index=1 change=enable"),
            (2, "n2", "turn mode=secondary reign=1 index=1 change=join"),
            (2, "load", "join site=dr other=main status=200"),
            (3, "n3", "turn mode=secondary reign=1 index=1 change=join"),
            (3, "load", "join site=dr2 other=main status=200"),
        ];
        let event = |(at, node, text): &(u64, &str, &str)| {
            let kind = if *node == "load" { OPERATOR } else { super::super::support::failovers::REPLICATION };
            Event { ns: at * SECOND, node: node.to_string(), kind, text: text.to_string() }
        };
        let op = |&(serial, node, at): &(u64, usize, u64)| KvOp {
            node,
            key: format!("{FOLDER}{serial}"),
            ..put(0, serial, (at * SECOND, at * SECOND + 1), 1)
        };
        let (events, ops) = (start.iter().chain(lines).map(event).collect(), writes.iter().map(op).collect());
        Evidence { events, ops, sites: SiteLayout { main: 1, dr: 1, dr2: 1 }, ..Evidence::default() }
    }
}
