//! Finds when processes were down or frozen, and what had changed at their next start.

use holdfast_core::journal::event::Event;

use super::cluster_journal::{ClusterJournal, NodeHistory, Process};
use super::fault::{Fault, FaultKind};
use super::period::{Period, SECOND, merge, subtract};

/// Average time from the last record of a killed process to its end.
const LAST_RECORD_AGE: i64 = 250;
/// Longest time between the end of a journal and the last message that a peer got from that process.
const LAST_MESSAGE_SLACK: i64 = 2500;

pub fn find_faults(cluster_journal: &ClusterJournal, node: &NodeHistory) -> Vec<Fault> {
    let absences = absences(cluster_journal, node);
    let mut found: Vec<(FaultKind, Period)> = Vec::new();
    for (index, process) in node.processes.iter().enumerate() {
        let next = node.processes.get(index + 1);
        found.extend(downtime(cluster_journal, node, process, next, &absences));
        if let Some(next) = next {
            let start = Period::new(next.period().from, next.period().from);
            found.extend(change_at_start(process, next).map(|kind| (kind, start)));
        }
    }
    for process in &node.processes {
        for (at, event) in process.events() {
            match event {
                Event::OutdatedDirectory => found.push((FaultKind::OldDisk, process.period())),
                Event::Diverged => found.push((FaultKind::Diverged, Period::new(at, process.period().to))),
                _ => {}
            }
        }
    }
    let site_losses = node.periods_where(|event| match event {
        Event::SiteContact { is_lost } => Some(*is_lost),
        _ => None,
    });
    let recorded = node.recorded_period();
    for absence in absences {
        let is_explained = found.iter().any(|(_, period)| period.overlaps(absence));
        if !is_explained && !node.runs_at(absence.from) {
            let start = node.processes.iter().map(|it| it.period().from).find(|start| *start > absence.from);
            let to = start.map_or(absence.to, |start| start.min(absence.to));
            found.push((FaultKind::Unreachable, Period::new(absence.from, to)));
        }
    }
    if let Some(start) = recorded.map(|recorded| recorded.from).filter(|_| replaces_member(cluster_journal, node)) {
        match found.iter_mut().rfind(|(kind, period)| kind.is_down() && period.from < start) {
            Some((_, period)) => period.to = start,
            None => found.push((FaultKind::Unreachable, Period::new(start - SECOND, start))),
        }
        found.push((FaultKind::Wiped, Period::new(start, start)));
    }
    let pauses = node.events().filter_map(|(at, event)| match event {
        Event::Paused { duration_ms } => Some(Period::new(at - *duration_ms as i64, at)),
        _ => None,
    });
    found.extend(merge(pauses.collect(), 0).into_iter().map(|period| (FaultKind::Frozen, period)));
    found.extend(site_losses.into_iter().filter(|it| it.length() > SECOND).map(|period| (FaultKind::SiteCut, period)));
    found.into_iter().map(|(kind, period)| Fault::new(kind, &node.name, period)).collect()
}

/// Returns when some peers had lost `node`, and no running peer had contact to it.
fn absences(cluster_journal: &ClusterJournal, node: &NodeHistory) -> Vec<Period> {
    let (mut lost, mut in_contact) = (Vec::new(), Vec::new());
    for peer in cluster_journal.nodes.iter().filter(|peer| peer.name != node.name) {
        let losses = merge(peer.losses_of(&node.name), 0);
        // A process needs some time after its start and before its end to report a loss.
        let running: Vec<Period> =
            peer.processes.iter().map(|it| it.period().widen(-5 * SECOND, -3 * SECOND)).collect();
        in_contact.extend(subtract(&running, &losses));
        lost.extend(losses);
    }
    subtract(&merge(lost, 0), &merge(in_contact, 0))
}

/// Returns how a process ended, and the time until the next one. Returns `None` if it may still run.
fn downtime(
    cluster_journal: &ClusterJournal,
    node: &NodeHistory,
    process: &Process,
    next: Option<&Process>,
    absences: &[Period],
) -> Option<(FaultKind, Period)> {
    let last = process.period().to;
    let to = next.map_or(cluster_journal.period.to, |next| next.period().from);
    let absence = absences.iter().find(|absence| absence.to > last && absence.from < to);
    // The peers may have seen a start after this journal was collected.
    let to = absence.filter(|_| next.is_none()).map_or(to, |absence| absence.to);
    let to = if next.is_none() { to.max(last + node.silence + SECOND).min(cluster_journal.period.to) } else { to };
    // A release before 0.3.0 runs without a journal. But the peers also see a process that fails late in its start.
    let has_failed_start = node.failed_starts.values().any(|record| (last..to).contains(&record.time_ms));
    let unrecorded_start = first_return(cluster_journal, node, last).filter(|_| !has_failed_start);
    let to = unrecorded_start.filter(|at| *at < to - 2 * SECOND).unwrap_or(to);
    if let Some((at, _)) = process.events().find(|(_, event)| matches!(event, Event::Stopping)) {
        return Some((FaultKind::Stopped, Period::new(at, to)));
    }
    let is_lost_at_once = absence.is_some_and(|absence| absence.from <= last + LAST_MESSAGE_SLACK);
    let later_peers: Vec<&NodeHistory> = cluster_journal
        .nodes
        .iter()
        .filter(|peer| peer.recorded_period().is_some_and(|it| it.to > last + 5 * SECOND))
        .collect();
    let is_answered = |peer: &&NodeHistory| {
        super::network::round_trips(peer, node).iter().any(|(at, _)| *at > last + LAST_MESSAGE_SLACK)
    };
    let is_silent = node.was_silent_at_collection() || (node.silence > SECOND && !later_peers.is_empty());
    let has_ended = next.is_some()
        || (node.silence > SECOND && is_lost_at_once)
        || (is_silent && !later_peers.iter().any(is_answered));
    if !has_ended {
        return None;
    }
    // A process outlives its journal if its disk fails.
    let has_failed = super::devices::reported_storage_failures(cluster_journal, node)
        .iter()
        .any(|it| it.overlaps(Period::new(last, to)));
    let from = match absence {
        Some(absence) if has_failed || !is_lost_at_once => absence.from.max(last),
        None if has_failed => to,
        _ => last + LAST_RECORD_AGE,
    };
    let has_rebooted =
        next.and_then(Process::description).is_some_and(|it| it.machine_uptime_ms as i64 <= to - last + SECOND);
    Some((if has_rebooted { FaultKind::PowerLoss } else { FaultKind::Killed }, Period::new(from.min(to), to)))
}

/// Returns when a peer first saw a new process of `node`, whose last record is from `last`.
fn first_return(cluster_journal: &ClusterJournal, node: &NodeHistory, last: i64) -> Option<i64> {
    let signs = cluster_journal.nodes.iter().flat_map(|peer| peer.events()).filter(|(at, event)| match event {
        Event::PeerFound { peer } | Event::PeerHealth { peer, sealed: true, .. } => {
            *peer == node.name && *at > last + SECOND / 2
        }
        Event::Role { leader: Some(leader), .. } => *leader == node.name && *at > last + 2 * SECOND,
        _ => false,
    });
    // A peer that was frozen meanwhile reads old messages.
    let is_lost = |at: &i64| {
        cluster_journal
            .nodes
            .iter()
            .any(|peer| peer.losses_of(&node.name).iter().any(|it| it.from < *at && it.to > at + 5 * SECOND))
    };
    let mut times: Vec<i64> = signs.map(|(at, _)| at).collect();
    times.sort_unstable();
    times.into_iter().take(8).find(|at| !is_lost(at))
}

fn change_at_start(before: &Process, after: &Process) -> Option<FaultKind> {
    if after
        .events()
        .any(|(_, event)| matches!(event, Event::Command { name, .. } if name == super::commands::RESTORE_AT_START))
    {
        return Some(FaultKind::Recovered);
    }
    let sizes = |process: &Process| -> Vec<usize> {
        let sizes = process.events().filter_map(|(_, event)| match event {
            Event::Members { members, .. } if !members.is_empty() => Some(members.len()),
            _ => None,
        });
        sizes.collect()
    };
    if sizes(before).last().is_some_and(|size| *size > 1)
        && sizes(after).first() == Some(&1)
        && after.description()?.start_count > 1
    {
        return Some(FaultKind::Recovered);
    }
    let (before, after) = (before.description()?, after.description()?);
    if before.incarnation != after.incarnation {
        return Some(FaultKind::Wiped);
    }
    if before.version != after.version {
        return Some(FaultKind::Upgraded);
    }
    (before.cluster_address != after.cluster_address).then_some(FaultKind::Readdressed)
}

/// Whether the peers knew the node under another incarnation when its journal began.
fn replaces_member(cluster_journal: &ClusterJournal, node: &NodeHistory) -> bool {
    let Some(first) = node.processes.first() else { return false };
    let Some(description) = first.description().filter(|it| it.start_count <= 1) else { return false };
    let lists =
        cluster_journal.nodes.iter().flat_map(|peer| peer.member_lists()).filter(|(at, ..)| *at < first.period().from);
    let mut members = lists.flat_map(|(_, _, members)| members);
    members.any(|member| member.node_id == node.name && member.incarnation != description.incarnation)
}
