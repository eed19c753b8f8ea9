//! Finds the faults of disks, audit devices, KMS and other services.

use std::collections::BTreeSet;

use holdfast_core::journal::event::{DiskCall, Event, Slot};

use super::cluster_journal::{ClusterJournal, NodeHistory};
use super::fault::{Fault, FaultKind};
use super::period::{Period, SECOND, merge, percentile};
use super::symptom::slot_periods;

/// A disk with less free space is full, and not only below the server's reserve.
const FULL_BYTES: u64 = 1 << 20;
/// Least time of a sync that counts as slow.
const SLOW_SYNC: i64 = 25;
/// Default time after which a node gives up a write to an audit socket.
const AUDIT_TIMEOUT: i64 = 2 * SECOND;
/// A KMS that fails this soon after a start has failed the first call of that process.
const FIRST_KMS_CALL: i64 = 15 * SECOND;

/// `known` are the faults of processes.
pub fn find_faults(cluster_journal: &ClusterJournal, node: &NodeHistory, known: &[Fault]) -> Vec<Fault> {
    let pauses = known.iter().filter(|fault| fault.kind == FaultKind::Frozen && fault.affects(&node.name));
    let pauses: Vec<Period> = pauses.map(|fault| fault.period.widen(SECOND, SECOND)).collect();
    // A call that a pause interrupts only seems to be slow.
    let is_in_pause =
        |period: &Period| pauses.iter().any(|pause| pause.contains(period.from) && pause.contains(period.to));
    let mut found = disk_errors(cluster_journal, node);
    let mut stuck = stuck_periods(node);
    stuck.retain(|period| !is_in_pause(period));
    found.extend(stuck.iter().map(|period| (FaultKind::StuckDisk, *period)));
    let mut syncs: Vec<(i64, i64)> = node.activities().flat_map(|(from, it)| samples(from, &it.sync_ms)).collect();
    syncs.retain(|(at, _)| !pauses.iter().chain(&stuck).any(|period| period.widen(0, SECOND).contains(*at)));
    found.extend(
        slow_periods(&syncs, SLOW_SYNC, 2)
            .into_iter()
            .map(|(period, sync_ms)| (FaultKind::SlowDisk { sync_ms }, period)),
    );
    for (kind, is_file, delay) in [(FaultKind::AuditFile, true, 0), (FaultKind::AuditSocket, false, AUDIT_TIMEOUT)] {
        let failing = node.periods_where(|event| match event {
            Event::AuditDevices { devices } => {
                Some(devices.iter().any(|it| it.failing && (it.kind == "file") == is_file))
            }
            _ => None,
        });
        let failing = failing.into_iter().filter(|period| !is_in_pause(period)).map(|period| period.widen(delay, 0));
        found.extend(merge(failing.collect(), SECOND).into_iter().map(|period| (kind.clone(), period)));
    }
    let is_bad = |slot: Slot| matches!(slot, Slot::Failed | Slot::Mixed);
    let calls = node.activities().flat_map(|(from, it)| slot_periods(from, &it.service_calls, is_bad));
    let calls = merge(calls.filter(|period| !is_in_pause(period)).collect(), 5 * SECOND);
    found.extend(calls.into_iter().map(|period| (FaultKind::Services, period)));
    if node.processes.is_empty() {
        found.extend(reported_faults(cluster_journal, node));
    }
    found.into_iter().map(|(kind, period)| Fault::new(kind, &node.name, period)).collect()
}

fn stuck_periods(node: &NodeHistory) -> Vec<Period> {
    let periods = node.periods_with_cause(|event| match event {
        Event::DiskSlow { .. } => Some(true),
        Event::DiskResponsive => Some(false),
        _ => None,
    });
    let backdated = periods.into_iter().map(|(period, cause)| match cause {
        Event::DiskSlow { waited_ms } => period.widen(*waited_ms as i64, 0),
        _ => period,
    });
    backdated.collect()
}

fn disk_errors(cluster_journal: &ClusterJournal, node: &NodeHistory) -> Vec<(FaultKind, Period)> {
    let mut found: Vec<(FaultKind, Period)> = Vec::new();
    let full = node.periods_with_cause(|event| match event {
        Event::DiskSpace { full, .. } => Some(*full),
        _ => None,
    });
    for (period, cause) in full {
        let has_space = matches!(cause, Event::DiskSpace { free_bytes: Some(bytes), .. } if *bytes >= FULL_BYTES);
        found.push((if has_space { FaultKind::NearlyFullDisk } else { FaultKind::FullDisk }, period));
    }
    let failures = |failing: DiskCall| {
        node.periods_where(|event| match event {
            Event::DiskFailed { call, .. } if *call == failing => Some(true),
            Event::DiskRecovered { call } if *call == failing => Some(false),
            _ => None,
        })
    };
    let mut reported = reported_storage_failures(cluster_journal, node);
    // A diverged node reports itself as failed too.
    let diverged = node.periods_where(|event| matches!(event, Event::Diverged).then_some(true));
    reported.retain(|period| diverged.iter().all(|it| !it.widen(SECOND, 0).overlaps(*period)));
    // A node that can write goes on with its journal after its storage has failed.
    let failed = node.periods_where(|event| matches!(event, Event::StorageFailed).then_some(true));
    let (with_journal, without_journal): (Vec<Period>, Vec<Period>) =
        failed.into_iter().partition(|it| it.length() >= SECOND);
    // From the most to the least exact evidence. Only the peers know of a node that could not write its journal.
    let evidence = [
        ("write", failures(DiskCall::Write)),
        ("sync", failures(DiskCall::Sync)),
        ("read", with_journal),
        ("write", without_journal),
        ("write", reported.clone()),
    ];
    for (call, periods) in evidence {
        for mut period in periods {
            if !node.runs_at(period.to + 1) {
                period.to = reported
                    .iter()
                    .filter(|it| it.widen(SECOND, 0).overlaps(period))
                    .map(|it| it.to)
                    .fold(period.to, i64::max);
            }
            // The next process could use the disk.
            let restart = node.processes.iter().map(|it| it.period().from).find(|start| *start > period.from);
            period.to = period.to.min(restart.unwrap_or(period.to));
            if !found.iter().any(|(_, known)| known.widen(SECOND, SECOND).overlaps(period)) {
                found.push((FaultKind::FailingDisk { call }, period));
            }
        }
    }
    found
}

pub fn reported_storage_failures(cluster_journal: &ClusterJournal, node: &NodeHistory) -> Vec<Period> {
    reported_periods(cluster_journal, node, |event| matches!(event, Event::PeerHealth { storage_failed: true, .. }))
}

/// Returns the faults that a node without a journal has reported to its peers.
fn reported_faults(cluster_journal: &ClusterJournal, node: &NodeHistory) -> Vec<(FaultKind, Period)> {
    let audit =
        reported_periods(cluster_journal, node, |event| matches!(event, Event::PeerHealth { audit_failed: true, .. }));
    let full =
        reported_periods(cluster_journal, node, |event| matches!(event, Event::PeerHealth { disk_full: true, .. }));
    let audit = audit.into_iter().map(|period| (FaultKind::AuditFile, period));
    audit.chain(full.into_iter().map(|period| (FaultKind::NearlyFullDisk, period))).collect()
}

/// Returns when the reports of `node` to its peers had a property.
pub fn reported_periods(
    cluster_journal: &ClusterJournal,
    node: &NodeHistory,
    has_property: fn(&Event) -> bool,
) -> Vec<Period> {
    let state = |event: &Event| match event {
        Event::PeerHealth { peer, .. } if *peer == node.name => Some(has_property(event)),
        _ => None,
    };
    merge(cluster_journal.nodes.iter().flat_map(|peer| peer.periods_where(state)).collect(), 0)
}

/// Returns one fault for each outage of a KMS, with all nodes that noticed it.
pub fn find_kms_faults(cluster_journal: &ClusterJournal) -> Vec<Fault> {
    let events = cluster_journal.nodes.iter().flat_map(|node| node.events());
    let seals =
        events.filter_map(|(_, event)| if let Event::KmsFailed { seal, .. } = event { Some(seal) } else { None });
    let mut faults = Vec::new();
    for name in seals.collect::<BTreeSet<&String>>() {
        let mut failures: Vec<(&NodeHistory, Period, bool)> = Vec::new();
        for node in &cluster_journal.nodes {
            let periods = node.periods_with_cause(|event| match event {
                Event::KmsFailed { seal, .. } if seal == name => Some(true),
                Event::KmsRecovered { seal } if seal == name => Some(false),
                _ => None,
            });
            for (period, cause) in periods {
                let mut starts = node.processes.iter().map(|process| process.period().from);
                let start = starts.rfind(|start| (0..FIRST_KMS_CALL).contains(&(period.from - start)));
                let is_refusal = matches!(cause, Event::KmsFailed { remedy, .. } if remedy != "passing");
                failures.push((node, Period::new(start.unwrap_or(period.from), period.to), is_refusal));
            }
        }
        for whole in merge(failures.iter().map(|(_, period, _)| *period).collect(), SECOND) {
            let parts = || failures.iter().filter(|(_, period, _)| period.overlaps(whole));
            let nodes: BTreeSet<String> = parts().map(|(node, ..)| node.name.clone()).collect();
            // The first success after the last new failure ends the outage. The other nodes only wait for their retry.
            let last_failure = parts().map(|(_, period, _)| period.from).max().unwrap_or(whole.from);
            let recovered = parts().filter(|(node, period, _)| period.to > last_failure && node.runs_at(period.to + 1));
            let to = recovered.map(|(_, period, _)| period.to).min().unwrap_or(whole.to);
            let kind = FaultKind::Kms { seal: name.clone(), is_refusal: parts().any(|(_, _, is_refusal)| *is_refusal) };
            faults.push(Fault { kind, nodes: nodes.into_iter().collect(), period: Period::new(whole.from, to) });
        }
    }
    faults
}

/// Returns the time and the value of each second that has a measurement.
pub fn samples(from: i64, seconds: &[u32]) -> Vec<(i64, i64)> {
    let all = seconds.iter().enumerate().map(|(index, ms)| (from + index as i64 * SECOND + SECOND / 2, i64::from(*ms)));
    all.filter(|(_, ms)| *ms > 0).collect()
}

/// Returns the periods in which at least `count` samples were far above the usual ones and above `floor`, each with the
/// median of these samples.
pub fn slow_periods(samples: &[(i64, i64)], floor: i64, count: usize) -> Vec<(Period, i64)> {
    let usual = percentile(samples.iter().map(|(_, ms)| *ms).collect(), 25).unwrap_or(0);
    let mut slow: Vec<(i64, i64)> = samples.iter().copied().filter(|(_, ms)| *ms >= floor.max(5 * usual)).collect();
    slow.sort_unstable();
    let runs = slow.chunk_by(|a, b| b.0 - a.0 <= 3 * SECOND).filter(|run| run.len() >= count);
    let periods = runs.map(|run| {
        let period = Period::new(run[0].0, run[run.len() - 1].0).widen(SECOND / 2, SECOND / 2);
        (period, percentile(run.iter().map(|(_, ms)| *ms).collect(), 50).unwrap_or(floor))
    });
    periods.collect()
}
