//! Finds the dependencies that the nodes have recorded as failing, and the starts that have failed.

use std::collections::{BTreeMap, BTreeSet};

use super::wording::join_names;
use holdfast_base::telemetry::dependencies::{PARTS, REASONS};
use holdfast_core::journal::event::{DEPENDENCY_MS, Event};
use serde::Serialize;

use super::cluster_journal::ClusterJournal;
use super::period::Period;
use crate::fault::dependencies::{DEPENDENCIES, Failure};
use crate::scenario::cells::Cell;

/// A node may pause this long between two attempts.
const GAP_MAX: i64 = 60_000;

#[derive(Clone, Debug, Serialize)]
pub struct DependencyFailure {
    pub part: String,
    pub reason: String,
    pub nodes: Vec<String>,
    #[serde(flatten)]
    pub period: Period,
    /// 0 if the nodes were running.
    pub failed_starts: usize,
}

impl DependencyFailure {
    pub fn sentence(&self) -> String {
        let part =
            PARTS.iter().find(|(_, label, _)| *label == self.part).map_or(self.part.as_str(), |(.., words)| words);
        let reason = REASONS
            .iter()
            .find(|(label, ..)| *label == self.reason)
            .map_or("the log has the error", |(_, words, _)| words);
        match (join_names(&self.nodes), self.failed_starts) {
            (nodes, 0) => format!("On {nodes}, {part} failed: {reason}."),
            (nodes, 1) => format!("A start of {nodes} failed because of {part}: {reason}."),
            (nodes, starts) => format!("{starts} starts of {nodes} failed because of {part}: {reason}."),
        }
    }

    /// Whether the failure only repeats that a member was down or cut off, which the faults tell better.
    pub fn is_lost_member(&self) -> bool {
        self.part == "member" && self.reason != "name_lookup"
    }

    /// Whether requests can fail because of it.
    pub fn hits_requests(&self) -> bool {
        self.failed_starts > 0
            || !self.is_lost_member()
                && !["backup_store", "consul", "other_site", "tls_files"].contains(&self.part.as_str())
    }

    /// Returns the cell of the fault list that comes closest.
    pub fn cell(&self, leader: Option<&str>) -> Option<Cell> {
        let failures: &[Failure] = match self.reason.as_str() {
            "name_lookup" => &[Failure::Unresolved],
            "open_files" => &[Failure::UsedUp],
            "full" => &[Failure::Full],
            "missing" => &[Failure::Deleted],
            "refused" | "closed" => &[Failure::Refused],
            "timeout" | "unreachable" => &[Failure::Silent, Failure::Hung],
            "denied" => &[Failure::ExpiredCredential, Failure::Error, Failure::Deleted],
            "wrong_time" => &[Failure::Offset(3600)],
            "io_error" | "damaged" => &[Failure::Error],
            _ => &[Failure::WrongAnswer, Failure::Replaced, Failure::Error],
        };
        let who = match &self.nodes[..] {
            [node] if Some(node.as_str()) == leader => "leader",
            [_] => "standby",
            _ => "all",
        };
        let rows = || DEPENDENCIES.iter().filter(|row| row.part.is_some_and(|part| part.label() == self.part));
        failures.iter().find_map(|&failure| {
            Some(Cell { dependency: rows().find(|row| row.failures.contains(&failure))?, failure, who })
        })
    }
}

/// Returns the failures, sorted by their start.
pub fn find_failures(cluster_journal: &ClusterJournal) -> Vec<DependencyFailure> {
    let mut by_kind = BTreeMap::<_, Vec<(i64, &String)>>::new();
    for node in &cluster_journal.nodes {
        for (at, event) in node.events().chain(node.failed_starts.values().map(|it| (it.time_ms, &it.event))) {
            if let Event::DependencyFailed { part, reason } | Event::StartFailed { part, reason } = event {
                by_kind
                    .entry((part, reason, matches!(event, Event::StartFailed { .. })))
                    .or_default()
                    .push((at, &node.name));
            }
        }
    }
    let mut failures = Vec::new();
    for ((part, reason, is_start), mut records) in by_kind {
        records.sort_unstable();
        for run in records.chunk_by(|earlier, later| later.0 - earlier.0 <= GAP_MAX) {
            failures.push(DependencyFailure {
                part: part.clone(),
                reason: reason.clone(),
                nodes: run.iter().map(|(_, node)| *node).collect::<BTreeSet<_>>().into_iter().cloned().collect(),
                period: Period::new(run[0].0, run[run.len() - 1].0 + DEPENDENCY_MS as i64),
                failed_starts: if is_start { run.len() } else { 0 },
            });
        }
    }
    failures.sort_by_key(|failure| failure.period.from);
    failures
}
