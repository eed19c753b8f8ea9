//! Finds the faults of the network: lost and slow peers that no fault of a process explains.

use std::collections::BTreeSet;

use holdfast_core::journal::event::Event;

use super::cluster_journal::{ClusterJournal, NodeHistory};
use super::devices::{samples, slow_periods};
use super::fault::{Fault, FaultKind};
use super::period::{Period, SECOND, merge, percentile, subtract};

/// Standbys exchange a message each second, so the links of one node seem to fail up to this time apart.
const START_SLACK: i64 = 1500;
/// Time that nodes may need to connect again after a fault.
const RECONNECT: i64 = 4 * SECOND;
/// Least round trip that counts as slow.
const SLOW_ROUND_TRIP: i64 = 40;

/// A time in which one link was cut or bad.
#[derive(Clone, Copy)]
struct LinkTrouble<'a> {
    ends: [&'a str; 2],
    period: Period,
    /// Whether a node reported the loss of its peer for most of the time.
    is_silent: bool,
    is_lossy: bool,
    /// The usual round trip meanwhile, if the link still carried some messages.
    round_trip_ms: Option<i64>,
}

/// `known` are the faults of processes.
pub fn find_faults(cluster_journal: &ClusterJournal, known: &[Fault]) -> Vec<Fault> {
    let blocked: Vec<Fault> =
        cluster_journal.nodes.iter().flat_map(|node| blocked_ports(cluster_journal, node)).collect();
    let known = &[known, &blocked].concat();
    let mut troubles: Vec<LinkTrouble<'_>> = Vec::new();
    for (index, a) in cluster_journal.nodes.iter().enumerate() {
        troubles.extend(cluster_journal.nodes[index + 1..].iter().flat_map(|b| link_troubles(a, b, known)));
    }
    // A short interruption beside a bad link of the same node is a part of that fault.
    let is_near_bad_link = |trouble: &LinkTrouble<'_>| {
        let mut near = troubles.iter().filter(|it| it.period.widen(2 * SECOND, 2 * SECOND).overlaps(trouble.period));
        !trouble.is_silent
            && near.any(|it| it.round_trip_ms.is_some() && it.ends.iter().any(|end| trouble.ends.contains(end)))
    };
    let (bad, cuts): (Vec<LinkTrouble<'_>>, Vec<LinkTrouble<'_>>) =
        troubles.iter().copied().partition(is_near_bad_link);
    let mut faults: Vec<Fault> = blocked;
    for (node, links) in group_by_node(cuts, START_SLACK) {
        // Each link was silent a little longer than the cut lasted.
        let last_message = links.iter().filter(|link| link.is_silent).map(|link| link.period.from).max();
        let from = last_message.unwrap_or(links[0].period.from);
        let is_lost = |peer: &String| {
            let is_gone = |it: &Fault| {
                it.kind.is_silent() && it.affects(peer) && it.period.widen(START_SLACK, RECONNECT).contains(from)
            };
            links.iter().any(|link| link.ends.contains(&peer.as_str())) || known.iter().chain(&faults).any(is_gone)
        };
        let is_alone = cluster_journal.voters_at(from).iter().all(is_lost);
        // The probes of some links may miss a short cut.
        if links.len() > 1 && (is_alone || last_message.is_none()) {
            faults.push(Fault::new(
                FaultKind::Isolated,
                node,
                Period::new(from, first_reconnection(cluster_journal, &links)),
            ));
        } else {
            faults.extend(links.iter().map(|link| link.to_fault(FaultKind::LinkCut)));
        }
    }
    for (node, links) in group_by_node(bad, 10 * SECOND) {
        let round_trip_ms = percentile(links.iter().filter_map(|link| link.round_trip_ms).collect(), 50).unwrap_or(1);
        let kind = FaultKind::BadNetwork { round_trip_ms, is_lossy: links.iter().any(|link| link.is_lossy) };
        let period = Period::new(links[0].period.from, links.iter().map(|link| link.period.to).max().unwrap_or(0));
        faults.push(match links.iter().all(|link| link.ends == links[0].ends) {
            true => LinkTrouble { period, ..links[0] }.to_fault(kind),
            false => Fault::new(kind, node, period),
        });
    }
    faults
}

/// Finds the times in which all probes of a peer to `node` failed, while those of `node` to that peer returned.
fn blocked_ports(cluster_journal: &ClusterJournal, node: &NodeHistory) -> Vec<Fault> {
    let mut periods = Vec::new();
    for peer in &cluster_journal.nodes {
        let failed =
            merge(failed_probes(peer, node).into_iter().map(|at| Period::new(at, at + SECOND)).collect(), 2 * SECOND);
        let (outgoing, incoming) = (round_trips(node, peer), round_trips(peer, node));
        let count =
            |trips: &[(i64, i64)], period: Period| trips.iter().filter(|(at, _)| period.contains(*at)).count() as i64;
        periods.extend(failed.into_iter().filter(|period| {
            let inner = period.widen(-SECOND, -2 * SECOND);
            inner.length() >= SECOND
                && count(&incoming, inner) == 0
                && count(&outgoing, inner) * 2 * SECOND > inner.length()
        }));
    }
    merge(periods, SECOND).into_iter().map(|period| Fault::new(FaultKind::BlockedPort, &node.name, period)).collect()
}

fn link_troubles<'a>(a: &'a NodeHistory, b: &'a NodeHistory, known: &[Fault]) -> Vec<LinkTrouble<'a>> {
    let ends = [a.name.as_str(), b.name.as_str()];
    let hides_link = |kind: &FaultKind| kind.is_silent() || matches!(kind, FaultKind::BlockedPort | FaultKind::OldDisk);
    let absent = known.iter().filter(|it| hides_link(&it.kind) && ends.iter().any(|end| it.affects(end)));
    let mut absent: Vec<Period> = absent.map(|fault| fault.period).collect();
    // An emptied node is no peer until it has joined again.
    for node in [a, b] {
        absent.extend(node.periods_where(|event| match event {
            Event::Members { members, .. } => Some(members.is_empty()),
            _ => None,
        }));
    }
    let losses = unexplained_losses(a, b, &absent);
    let is_news = |at: i64| !absent.iter().chain(&losses).any(|it| it.widen(SECOND, 3 * SECOND).contains(at));
    let failed = [failed_probes(a, b), failed_probes(b, a)].concat().into_iter().filter(|at| is_news(*at));
    let failed = failed.map(|at| Period::new(at - SECOND / 2, at + SECOND / 2));
    let interruptions = merge(failed.chain(losses.iter().copied()).collect(), 0);
    let mut probes: Vec<(i64, i64)> = [round_trips(a, b), round_trips(b, a)].concat();
    probes.sort_unstable();
    let between = |period: Period| -> Vec<i64> {
        let later = &probes[probes.partition_point(|(at, _)| *at <= period.from)..];
        later.iter().take_while(|(at, _)| *at < period.to).map(|(_, ms)| *ms).collect()
    };
    let undisturbed: Vec<(i64, i64)> = probes.iter().copied().filter(|(at, _)| is_news(*at)).collect();
    let slow: Vec<Period> =
        slow_periods(&undisturbed, SLOW_ROUND_TRIP, 3).into_iter().map(|(period, _)| period).collect();
    let mut troubles = Vec::new();
    for period in merge([interruptions.clone(), slow.clone()].concat(), 2 * SECOND) {
        let silence = losses
            .iter()
            .find(|loss| loss.overlaps(period) && loss.length() >= (period.length() * 2 / 3).max(2 * SECOND));
        let before = between(Period::new(period.from - 30 * SECOND, period.from - SECOND));
        let limit = percentile(before, 75).unwrap_or(SLOW_ROUND_TRIP) * 3 / 2 + 1;
        let around = between(period.widen(SECOND, SECOND));
        // The first probe after a cut may be slow too, because it waits for a new connection.
        let is_slow = around.iter().filter(|ms| **ms > limit).count() >= 2 || slow.iter().any(|it| it.overlaps(period));
        let is_passable = is_slow || between(period.widen(-SECOND, -SECOND)).len() >= 2;
        troubles.push(LinkTrouble {
            ends,
            period: silence.copied().unwrap_or(period),
            is_silent: silence.is_some(),
            is_lossy: interruptions.iter().any(|it| it.overlaps(period)),
            round_trip_ms: percentile(around, 60).filter(|_| is_passable && silence.is_none()),
        });
    }
    troubles
}

/// Returns when `from` sent the probes that `to` did not answer.
fn failed_probes(from: &NodeHistory, to: &NodeHistory) -> Vec<i64> {
    let times = from.events().filter_map(|(at, event)| match event {
        Event::ProbeFailed { peer, waited_ms } if *peer == to.name => Some(at - *waited_ms as i64),
        _ => None,
    });
    times.collect()
}

impl LinkTrouble<'_> {
    fn to_fault(self, kind: FaultKind) -> Fault {
        Fault { kind, nodes: self.ends.map(str::to_string).to_vec(), period: self.period }
    }
}

/// Returns when two nodes had lost each other, unless that was only while one of them was `silent`.
fn unexplained_losses(a: &NodeHistory, b: &NodeHistory, silent: &[Period]) -> Vec<Period> {
    let explained = merge(silent.iter().map(|period| period.widen(START_SLACK, RECONNECT)).collect(), 0);
    let losses = merge([a.losses_of(&b.name), b.losses_of(&a.name)].concat(), 0);
    let unexplained = losses.into_iter().filter_map(|loss| {
        let first =
            subtract(&[loss], &explained).into_iter().find(|part| *part == loss || part.length() >= SECOND / 2)?;
        Some(Period::new(loss.from.max(first.from - RECONNECT), loss.to))
    });
    unexplained.collect()
}

/// Returns when the first of these links worked again. A loss also ends with the process that reported it.
fn first_reconnection(cluster_journal: &ClusterJournal, links: &[LinkTrouble<'_>]) -> i64 {
    let ends = || links.iter().map(|link| link.period.to);
    let runs = |name: &str, at: i64| cluster_journal.node(name).is_some_and(|node| node.runs_at(at + 1));
    let found = links.iter().filter(|link| link.ends.iter().any(|end| runs(end, link.period.to)));
    found.map(|link| link.period.to).min().or_else(|| ends().max()).unwrap_or(0)
}

pub fn round_trips(from: &NodeHistory, to: &NodeHistory) -> Vec<(i64, i64)> {
    let timings = from.activities().filter_map(|(at, activity)| Some((at, activity.peers.get(&to.name)?)));
    timings.flat_map(|(at, timing)| samples(at, &timing.round_trip_ms)).collect()
}

/// Blames as few nodes as possible: troubles that begin within `slack` and share a node form a group.
fn group_by_node<'a>(mut troubles: Vec<LinkTrouble<'a>>, slack: i64) -> Vec<(&'a str, Vec<LinkTrouble<'a>>)> {
    troubles.sort_by_key(|trouble| trouble.period);
    let mut groups = Vec::new();
    while let Some(first) = troubles.first().copied() {
        let belongs =
            |it: &LinkTrouble<'_>, node: &str| it.ends.contains(&node) && it.period.from <= first.period.from + slack;
        let count = |node: &str| {
            troubles.iter().filter(|it| belongs(it, node)).map(|it| it.ends).collect::<BTreeSet<_>>().len()
        };
        let node = first.ends[usize::from(count(first.ends[1]) > count(first.ends[0]))];
        let (group, rest): (Vec<LinkTrouble<'a>>, Vec<LinkTrouble<'a>>) =
            troubles.into_iter().partition(|it| belongs(it, node));
        groups.push((node, group));
        troubles = rest;
    }
    groups
}
