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
use super::raft::{RaftEvent, events_of};
use super::failovers::{Turn, turns};
use crate::sites::{Site, Sites};
use crate::workload::history::Outcome;

/// Kind of the operator's events.
pub const OPERATOR: &str = "operator";

/// Folder of the keys that the free operator's clients write. The name of a key is the serial number of its write.
pub const FOLDER: &str = "once/";

/// Time after a call without a definite answer in which it may still take effect, in nanoseconds.
const LATE_EFFECT: u64 = 20_000_000_000;

/// Returns whether the free operator has acted in this run.
pub fn is_free(evidence: &Evidence) -> bool {
    evidence.events.iter().any(|event| event.kind == OPERATOR)
}

/// The answers of all nodes to a read, and to `sys/health/ready`.
#[derive(Clone, Debug, Default)]
pub struct Survey {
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
pub struct Journal<'a> {
    sites: Sites,
    turns: Vec<Turn<'a>>,
    notes: Vec<RaftEvent<'a>>,
    sightings: Vec<Sighting>,
}

/// Proof that a site had a write: it has acknowledged the write, or listed its key.
struct Sighting {
    site: Site,
    serial: u64,
    span: RangeInclusive<u64>,
    is_acknowledgement: bool,
}

/// The tie of a secondary to its primary. It lasts through a promotion, until the site joins again or leaves the set.
#[derive(Clone, Copy)]
struct Link {
    secondary: Site,
    primary: Site,
    /// Start of the operator's call.
    asked_ns: u64,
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
    fn ns(&self) -> u64 {
        self.turn.event.ns
    }

    /// Describes the writes of `expected` that the promoted site lacks, if there are any.
    fn lacks(&self, expected: &BTreeSet<u64>) -> Option<String> {
        let lost: Vec<&u64> = expected.difference(&self.writes).collect();
        Some(format!("{} lacks {} writes, first {FOLDER}{}, after {}", self.site, lost.len(), lost.first()?, self.turn))
    }
}

impl<'a> Journal<'a> {
    pub fn of(evidence: &'a Evidence) -> Journal<'a> {
        let notes: Vec<RaftEvent<'a>> = events_of(OPERATOR, &evidence.events).collect();
        let mut sightings = Vec::new();
        for op in evidence.ops.iter().filter(|op| matches!(op.outcome, Outcome::Written { .. })) {
            let (site, span) = (evidence.sites.of(op.node), op.start_ns..=op.end_ns);
            let serial = op.key.strip_prefix(FOLDER).and_then(|serial| serial.parse().ok());
            sightings.extend(serial.map(|serial| Sighting { site, serial, span, is_acknowledgement: true }));
        }
        for (site, list) in notes.iter().filter(|note| note.name == "list").filter_map(with_site) {
            let sighting = |serial| Sighting { site, serial, span: span(list), is_acknowledgement: false };
            sightings.extend(listed(list).map(sighting));
        }
        Journal { sites: evidence.sites, turns: turns(evidence), notes, sightings }
    }

    fn notes(&self, name: &str, site: Site) -> Vec<&RaftEvent<'a>> {
        self.notes.iter().filter(|note| note.name == name && note.text("site") == site.name()).collect()
    }

    /// Returns the calls at a site that may have taken effect in this time.
    fn calls(&self, name: &str, site: Site, time: RangeInclusive<u64>) -> Vec<&RaftEvent<'a>> {
        let mut calls = self.notes(name, site);
        calls.retain(|call| {
            let is_definite = call.number("status").is_some_and(|status| (200..500).contains(&status));
            let end = call.event.ns + if is_definite { 0 } else { LATE_EFFECT };
            span(call).start() <= time.end() && end >= *time.start()
        });
        calls
    }

    fn turns_of(&self, site: Site) -> impl DoubleEndedIterator<Item = &Turn<'a>> {
        self.turns.iter().filter(move |turn| turn.site == site)
    }

    /// Returns the last of these changes of a site until `at`.
    fn last(&self, site: Site, changes: &[&str], at: u64) -> Option<&Turn<'a>> {
        self.turns_of(site).rfind(|turn| turn.ns() <= at && changes.contains(&turn.change()))
    }

    fn has_turned(&self, site: Site, changes: &[&str], time: RangeInclusive<u64>) -> bool {
        self.last(site, changes, *time.end()).is_some_and(|turn| turn.ns() >= *time.start())
    }

    /// Returns whether the site follows another at this time, or is meant to.
    fn is_follower(&self, site: Site, at: u64) -> bool {
        self.last(site, &["join", "promote", "enable", "disable"], at).is_some_and(|turn| turn.change() == "join")
    }

    /// Returns the link of a site. Returns `None` also if calls with two primaries may have made it.
    fn link(&self, site: Site, at: u64) -> Option<Link> {
        let joined = self.last(site, &["join", "disable"], at).filter(|turn| turn.change() == "join")?.ns();
        let calls = self.calls("join", site, joined..=joined);
        let primary = Site::named(calls.first()?.text("other"))?;
        let asked_ns = calls.iter().map(|call| *span(call).start()).min()?;
        let is_certain = calls.iter().all(|call| call.text("other") == primary.name());
        is_certain.then_some(Link { secondary: site, primary, asked_ns })
    }

    /// Returns whether the primary certainly still counts the secondary as its own.
    fn is_admitted(&self, link: Link, at: u64) -> bool {
        let revocations = self.calls("revoke", link.primary, link.asked_ns..=at);
        !self.has_turned(link.primary, &["join", "disable"], link.asked_ns..=at)
            && revocations.iter().all(|call| call.text("other") != link.secondary.name())
    }

    /// Returns whether the site was cut off from all others during the whole time.
    fn is_isolated(&self, site: Site, time: RangeInclusive<u64>) -> bool {
        let is_relevant = |note: &&RaftEvent<'_>| match note.name {
            "isolate" => note.text("site") == site.name() && note.event.ns <= *time.start(),
            name => name == "heal" && note.event.ns <= *time.end(),
        };
        self.notes.iter().rfind(is_relevant).is_some_and(|note| note.name == "isolate")
    }

    /// Returns the sightings at a site before `at` that no copy of another primary has undone.
    fn sightings_at(&self, site: Site, at: u64) -> impl Iterator<Item = &Sighting> {
        let joined = self.last(site, &["join"], at.saturating_sub(1)).map_or(0, Turn::ns);
        self.sightings.iter().filter(move |it| it.site == site && *it.span.start() > joined && *it.span.end() < at)
    }

    fn held(&self, site: Site, at: u64) -> BTreeSet<u64> {
        self.sightings_at(site, at).map(|sighting| sighting.serial).collect()
    }

    /// Returns the reign that a site has begun last, unless it has joined or left the set since.
    fn own_reign(&self, site: Site, at: u64) -> Option<u64> {
        let turn = self.last(site, &["join", "promote", "enable", "disable"], at)?;
        turn.event.number("reign").filter(|_| turn.is_to("primary"))
    }

    /// Returns the writes that a site has acknowledged as the primary of `reign` or a later one, and still has.
    fn written_since(&self, site: Site, reign: u64, at: u64) -> impl Iterator<Item = u64> {
        let is_meant =
            move |it: &&Sighting| it.is_acknowledgement && self.own_reign(site, *it.span.start()) >= Some(reign);
        self.sightings_at(site, at).filter(is_meant).map(|sighting| sighting.serial)
    }

    /// Returns the writes of a site, and those of later reigns if the site has stored that it was overruled.
    fn known_at(&self, site: Site, at: u64) -> BTreeSet<u64> {
        let mut writes = self.held(site, at);
        let known = self.last(site, &["demote", "promote", "enable"], at).and_then(|turn| turn.event.number("reign"));
        if let Some(own) = self.own_reign(site, at).filter(|own| known > Some(*own)) {
            writes.extend(self.sites.all().flat_map(|other| self.written_since(other, own, at)));
        }
        writes
    }

    /// Returns the writes of which a secondary can know that they exist: those that its primary knows of. A demoted site
    /// can know of its own writes, and of the later reigns of its secondaries.
    fn at_stake(&self, site: Site, at: u64) -> BTreeSet<u64> {
        if self.is_follower(site, at) {
            return self.link(site, at).map(|link| self.known_at(link.primary, at)).unwrap_or_default();
        }
        self.known_at(site, at).into_iter().chain(self.of_successors(site, at)).collect()
    }

    /// Returns the writes of the later reigns that the secondaries of a site have begun.
    fn of_successors(&self, site: Site, at: u64) -> Vec<u64> {
        let Some(own) = self.own_reign(site, at) else { return Vec::new() };
        let links = self.sites.all().filter_map(|other| self.link(other, at));
        let links = links.filter(|link| link.primary == site && self.is_admitted(*link, at));
        links.flat_map(|link| self.written_since(link.secondary, own + 1, at)).collect()
    }

    fn promotions(&self) -> Vec<Promotion<'a>> {
        let promotion = |(site, list): (Site, &RaftEvent<'a>)| {
            let turn = self.turns_of(site).rfind(|turn| turn.ns() <= list.event.ns)?;
            let mut calls = self.calls("promote", site, turn.ns()..=turn.ns());
            calls.retain(|call| call.number("status") == Some(200));
            let call = calls.first().filter(|_| calls.len() == 1).map(|call| (*call).clone());
            let is_unchanged = turn.change() == "promote" && turn.ns() <= *span(list).start();
            is_unchanged.then(|| Promotion { site, turn: turn.event.clone(), writes: listed(list).collect(), call })
        };
        self.notes.iter().filter(|note| note.name == "list").filter_map(with_site).filter_map(promotion).collect()
    }
}

/// Returns the time from the start of a call to its answer.
fn span(note: &RaftEvent<'_>) -> RangeInclusive<u64> {
    note.number("began").unwrap_or(note.event.ns)..=note.event.ns
}

fn with_site<'n, 'a>(note: &'n RaftEvent<'a>) -> Option<(Site, &'n RaftEvent<'a>)> {
    Some((Site::named(note.text("site"))?, note))
}

fn listed<'a>(list: &RaftEvent<'a>) -> impl Iterator<Item = u64> + use<'a> {
    list.text("writes").split(',').filter_map(|serial| serial.parse().ok())
}

/// Hand-written runs for the checkers' negative tests. Times are seconds.
#[cfg(test)]
mod sample {
    use super::super::sample::put;
    use super::*;
    use crate::trace::Event;
    use crate::workload::history::Op;

    pub const SECOND: u64 = 1_000_000_000;

    /// Returns a run in which `dr` (n2) and `dr2` (n3) follow `main` (n1) before `lines`. The operator's lines have
    /// the node `load`. A write is its serial number, its node and its time.
    pub fn run(lines: &[(u64, &str, &str)], writes: &[(u64, usize, u64)]) -> Evidence {
        let start = [
            (1, "n1", "turn mode=primary reign=1 index=1 change=enable"),
            (2, "n2", "turn mode=secondary reign=1 index=1 change=join"),
            (2, "load", "join site=dr other=main status=200"),
            (3, "n3", "turn mode=secondary reign=1 index=1 change=join"),
            (3, "load", "join site=dr2 other=main status=200"),
        ];
        let event = |(at, node, text): &(u64, &str, &str)| {
            let kind = if *node == "load" { OPERATOR } else { super::super::failovers::REPLICATION };
            Event { ns: at * SECOND, node: node.to_string(), kind, text: text.to_string() }
        };
        let op = |&(serial, node, at): &(u64, usize, u64)| Op {
            node,
            key: format!("{FOLDER}{serial}"),
            ..put(0, serial, (at * SECOND, at * SECOND + 1), 1)
        };
        let (events, ops) = (start.iter().chain(lines).map(event).collect(), writes.iter().map(op).collect());
        Evidence { events, ops, sites: Sites { main: 1, dr: 1, dr2: 1 }, ..Evidence::default() }
    }
}
