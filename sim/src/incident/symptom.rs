//! Derives the outages that clients saw. An idle cluster has no writes either, so a period counts only if writes failed
//! or no node could accept them. A successful write always ends an outage.

use super::wording::{format_duration_clause, join_names};
use holdfast_core::journal::event::{Event, SLOT_MS, Slot};
use serde::Serialize;

use super::cluster_journal::{ClusterJournal, NodeHistory};
use super::errors::ErrorPeriod;
use super::fault::{Fault, FaultKind};
use super::period::{Period, SECOND, merge, subtract};

/// A shorter time without writes is no outage.
pub const OUTAGE_MIN: i64 = SECOND;
const SLOT: i64 = SLOT_MS as i64;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Symptom {
    /// The longest time in which no write succeeded.
    pub outage: Option<Period>,
    /// If the cluster served: the longest such time of a single node, except during a planned restart.
    pub node_outage: Option<(String, Period)>,
    /// The further nodes that served no write for most of that time.
    pub other_nodes: Vec<String>,
    /// Whether the data went back to a snapshot.
    pub is_rollback: bool,
    /// Errors that no fault of a node explains, if they hit the clients harder than these outages.
    pub errors: Option<ErrorPeriod>,
    /// Without any of the above: why the period may not have been harmless.
    pub doubt: Option<String>,
}

impl Symptom {
    pub fn is_harmless(&self) -> bool {
        *self == Symptom::default()
    }

    /// Whether the journals show that clients were hit.
    pub fn is_known(&self) -> bool {
        self.outage.is_some() || self.node_outage.is_some() || self.is_rollback || self.errors.is_some()
    }

    /// Returns the time in which the scenario's probe must have no success.
    pub fn period(&self) -> Option<Period> {
        match &self.errors {
            Some(errors) => FaultKind::behind(errors.failure).filter(FaultKind::locks_out).map(|_| errors.period),
            None => self.outage.or(self.node_outage.as_ref().map(|(_, period)| *period)),
        }
    }

    /// `end` is the end of the journals.
    pub fn sentence(&self, end: i64) -> String {
        let writes = match (self.outage, &self.node_outage) {
            (Some(period), _) => Some(format!("No write succeeded {}.", format_duration_clause(period, end))),
            (None, Some((node, period))) => {
                let mut nodes = [std::slice::from_ref(node), &self.other_nodes].concat();
                nodes.sort();
                let (nodes, time) = (join_names(&nodes), format_duration_clause(*period, end));
                Some(format!("The cluster served, but no write through {nodes} succeeded {time}."))
            }
            (None, None) if self.errors.is_some() => None,
            (None, None) if self.is_harmless() => Some("This was harmless: writes never stopped for a second.".into()),
            (None, None) => Some(self.doubt.clone().unwrap_or_else(|| "Writes never stopped for a second.".into())),
        };
        let rollback = self.is_rollback.then(|| "The data went back to a snapshot.".to_string());
        let errors = self.errors.as_ref().map(|errors| errors.sentence(end));
        [rollback, errors, writes].into_iter().flatten().collect::<Vec<String>>().join(" ")
    }
}

/// Returns the outages of the whole cluster.
pub fn cluster_outages(cluster_journal: &ClusterJournal, faults: &[Fault]) -> Vec<Period> {
    let (mut serving, mut evidence, mut successes, mut observed) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for node in &cluster_journal.nodes {
        let mut blocked = fault_periods(faults, &node.name, FaultKind::blocks_writes);
        blocked.extend(node.periods_where(|event| match event {
            Event::AuditDevices { devices } => Some(!devices.is_empty() && devices.iter().all(|device| device.failing)),
            _ => None,
        }));
        blocked.extend(node.sealed_periods());
        blocked.extend(node.quorumless_periods());
        let blocked = merge(blocked, 0);
        serving.extend(subtract(&cluster_journal.active_periods(node), &blocked));
        // The errors of a broken node say nothing about the others.
        evidence.extend(subtract(&write_periods(node, is_failure), &blocked));
        successes.extend(write_periods(node, is_success));
        observed.extend(node.processes.iter().map(|process| process.period()));
    }
    // While all recorded nodes are down, a majority without journals may serve.
    if cluster_journal.nodes.iter().filter(|node| node.processes.is_empty()).count() * 2 > cluster_journal.nodes.len() {
        serving.extend(subtract(&[cluster_journal.period], &merge(observed, 0)));
    }
    let serving = merge(serving, 0);
    // A new cluster has a leader before it is unsealed.
    let first = serving.first().map_or(cluster_journal.period.from, |period| period.from);
    let since_first = Period::new(first, cluster_journal.period.to);
    evidence.extend(subtract(&[since_first], &serving));
    evidence.extend(super::commands::demoted_periods(faults, cluster_journal.period.to));
    outages(evidence.into_iter().filter_map(|period| period.intersect(since_first)).collect(), successes)
}

/// Returns the times in which one node served no write, except those that only a planned restart explains.
pub fn node_outages(node: &NodeHistory, faults: &[Fault]) -> Vec<Period> {
    let mut evidence = fault_periods(faults, &node.name, FaultKind::is_silent);
    evidence.extend(node.sealed_periods());
    evidence.extend(node.quorumless_periods());
    let failures = write_periods(node, is_failure);
    evidence.extend(&failures);
    // A load balancer stops the requests to a node with a blocked port, but the node could still serve none.
    let blocked = fault_periods(faults, &node.name, |kind| *kind == FaultKind::BlockedPort);
    let successes = write_periods(node, is_success);
    for rest in subtract(&blocked, &successes) {
        evidence.extend(failures.iter().find(|it| it.overlaps(rest)).map(|it| Period::new(it.from, rest.to)));
    }
    let major: Vec<Fault> = faults.iter().filter(|fault| !fault.is_minor()).cloned().collect();
    let causes = fault_periods(&major, &node.name, |kind| {
        use FaultKind::{AuditFile, AuditSocket, Kms, LinkCut, Seal, Stopped};
        (kind.blocks_writes() && *kind != Stopped)
            || matches!(kind, LinkCut | AuditFile | AuditSocket | Kms { .. } | Seal)
    });
    let mut found = outages(evidence, successes);
    let restarts =
        [fault_periods(faults, &node.name, |kind| *kind == FaultKind::Stopped), node.sealed_periods()].concat();
    let meets = |periods: &[Period], outage: &Period| periods.iter().any(|it| it.widen(0, SLOT).overlaps(*outage));
    // Failed writes count even if no known fault explains them.
    found.retain(|outage| meets(&causes, outage) || meets(&failures, outage) && !meets(&restarts, outage));
    found
}

fn outages(evidence: Vec<Period>, successes: Vec<Period>) -> Vec<Period> {
    let successes = merge(successes, 0);
    // Under steady load, the last and the next success date an outage better than the states of the nodes do.
    let is_steady = |period: &&Period| period.length() >= 3 * SLOT;
    let exact = subtract(&merge(evidence, SECOND), &successes).into_iter().map(|outage| {
        let (earlier, later) = successes.split_at(successes.partition_point(|success| success.to <= outage.from));
        let last = earlier.last().filter(is_steady).filter(|last| outage.from - last.to <= SECOND);
        let next = later.first().filter(is_steady).filter(|next| next.from - outage.to <= SECOND);
        Period::new(last.map_or(outage.from, |it| it.to - SLOT / 2), next.map_or(outage.to, |it| it.from + SLOT / 2))
    });
    merge(exact.collect(), 0).into_iter().filter(|outage| outage.length() >= OUTAGE_MIN).collect()
}

pub fn fault_periods(faults: &[Fault], node: &str, is_wanted: fn(&FaultKind) -> bool) -> Vec<Period> {
    merge(faults.iter().filter(|it| it.affects(node) && is_wanted(&it.kind)).map(|it| it.period).collect(), 0)
}

pub fn is_success(slot: Slot) -> bool {
    matches!(slot, Slot::Succeeded | Slot::Mixed)
}

fn is_failure(slot: Slot) -> bool {
    matches!(slot, Slot::Failed | Slot::Waiting)
}

pub fn write_periods(node: &NodeHistory, is_wanted: fn(Slot) -> bool) -> Vec<Period> {
    merge(node.activities().flat_map(|(from, it)| slot_periods(from, &it.writes.slots, is_wanted)).collect(), 0)
}

pub fn slot_periods(from: i64, slots: &[Slot], is_wanted: fn(Slot) -> bool) -> Vec<Period> {
    let starts =
        slots.iter().enumerate().filter(|(_, slot)| is_wanted(**slot)).map(|(index, _)| from + index as i64 * SLOT);
    merge(starts.map(|start| Period::new(start, start + SLOT)).collect(), 0)
}
