//! Finds the operators' commands.

use holdfast_core::journal::event::Event;

use super::cluster_journal::ClusterJournal;
use super::fault::{Fault, FaultKind};
use super::period::{Period, SECOND};

pub const RESTORE_AT_START: &str = "server -restore";

pub fn find_faults(cluster_journal: &ClusterJournal) -> Vec<Fault> {
    let mut faults: Vec<Fault> = Vec::new();
    for node in &cluster_journal.nodes {
        for (at, event) in node.events() {
            let Event::Command { name, took_ms, confirmed } = event else { continue };
            let kind = match name.as_str() {
                // The states of the nodes show these.
                "sys/init" | "sys/unseal" => continue,
                // The restore takes effect when the new cluster begins to serve, which may be after a quick restart.
                RESTORE_AT_START => {
                    let serves = |period: &Period| period.from >= at - SECOND && period.to - period.from > SECOND;
                    let active = cluster_journal.active_periods(node).into_iter().find(serves);
                    let from = active.map_or(at, |period| period.from) + SECOND / 4;
                    faults.push(Fault::new(FaultKind::Restore, &node.name, Period::new(from, from)));
                    continue;
                }
                "sys/step-down" => FaultKind::StepDown,
                "sys/seal" => FaultKind::Seal,
                "sys/storage/raft/snapshot"
                | "sys/storage/raft/snapshot-force"
                | "sys/storage/raft/history/restore"
                    if *confirmed =>
                {
                    FaultKind::Restore
                }
                _ => FaultKind::Command { name: name.clone() },
            };
            let mut fault = Fault::new(kind, &node.name, Period::new(at - *took_ms as i64, at));
            if fault.kind == FaultKind::Seal {
                let soon = fault.period.widen(SECOND, 2 * SECOND);
                let others = cluster_journal.nodes.iter().filter(|other| other.name != node.name);
                let sealed = others.filter(|other| other.sealed_periods().iter().any(|it| soon.contains(it.from)));
                fault.nodes.extend(sealed.map(|other| other.name.clone()));
            }
            // Some commands need one call for each key share.
            let is_repeated =
                |last: &Fault| last.kind == fault.kind && last.nodes == fault.nodes && at - last.period.to < SECOND;
            if !faults.last().is_some_and(is_repeated) {
                faults.push(fault);
            }
        }
    }
    faults
}

/// Returns when the site refused clients because an operator had demoted it. `faults` are sorted by their start.
pub fn demoted_periods(faults: &[Fault], end: i64) -> Vec<Period> {
    let times = |command: &str| -> Vec<i64> {
        let calls =
            faults.iter().filter(|it| matches!(&it.kind, FaultKind::Command { name } if name.ends_with(command)));
        calls.map(|call| call.period.to).collect()
    };
    let promotions = times("dr/secondary/promote");
    let until = |from: i64| promotions.iter().copied().find(|at| *at > from).unwrap_or(end);
    times("dr/primary/demote").into_iter().map(|from| Period::new(from, until(from))).collect()
}
