//! Reads what happened to a cluster from its journals: the faults, and what clients noticed. Real and simulated nodes
//! write the same journals.

pub mod changes;
mod clocks;
pub mod cluster_journal;
mod commands;
mod coverage;
pub mod dependencies;
mod devices;
pub mod errors;
pub mod fault;
mod network;
pub mod period;
mod processes;
mod refusals;
mod story;
pub mod symptom;
mod wording;

use std::collections::{BTreeMap, BTreeSet};

use holdfast_core::journal::event::Event;
use serde::Serialize;

use changes::Change;
use cluster_journal::{ClusterJournal, NodeHistory};
use coverage::Coverage;
use dependencies::DependencyFailure;
use errors::ErrorPeriod;
use fault::{Fault, FaultKind};
use period::{Period, SECOND, merge, subtract};
use symptom::Symptom;

/// Calm time that separates two incidents.
const CALM: i64 = 120 * SECOND;
/// A fault that lasts longer, such as a node that nobody replaces, does not join all later faults into one incident.
const LONG_FAULT: i64 = 900 * SECOND;
/// Time before the first fault, and after the last one, that belongs to an incident.
const MARGIN: i64 = 2 * SECOND;

/// Time before an incident whose changes are listed.
const CHANGES_BEFORE: i64 = 600 * SECOND;

/// All faults and outages in the journals.
pub struct Analysis {
    cluster_journal: ClusterJournal,
    faults: Vec<Fault>,
    outages: Vec<Period>,
    node_outages: Vec<(String, Period)>,
    errors: Vec<ErrorPeriod>,
    coverage: Coverage,
    changes: Vec<Change>,
}

/// Faults and outages that belong together.
#[derive(Clone, Debug, Serialize)]
pub struct Incident {
    pub period: Period,
    /// A fault that lasts until this time had not ended when the journals were collected.
    pub journals_end: i64,
    pub nodes: Vec<NodeStates>,
    pub settings: ClusterSettings,
    /// Sorted by their start.
    pub faults: Vec<Fault>,
    pub outages: Vec<Period>,
    #[serde(skip)]
    pub successes: Vec<Period>,
    /// The start time, reporting node and unreachable members of each quorum loss.
    pub quorum_losses: Vec<(i64, String, Vec<String>)>,
    /// All times in which clients got more errors than usual.
    pub errors: Vec<ErrorPeriod>,
    /// Numbers of answers by status, in the recorded minutes that overlap the incident.
    pub answers: BTreeMap<u16, u64>,
    /// The kinds of refusals among the errors of the symptom.
    pub refusals: Vec<refusals::Refusal>,
    /// The same for each element of `errors`.
    #[serde(skip)]
    pub refusals_of_errors: Vec<Vec<refusals::Refusal>>,
    pub dependencies: Vec<DependencyFailure>,
    /// The changes before and during the incident, the oldest first.
    pub changes: Vec<Change>,
    pub symptom: Symptom,
    pub guesses: Vec<String>,
}

#[derive(Clone, Debug, Serialize)]
pub struct NodeStates {
    pub name: String,
    pub has_journal: bool,
    pub active: Vec<Period>,
    pub sealed: Vec<Period>,
    /// The ends of `sealed` at which the process went on.
    pub unseals: Vec<i64>,
}

#[derive(Clone, Debug, Serialize)]
pub struct ClusterSettings {
    pub performance_multiplier: u32,
    pub kms_seals: Vec<String>,
    /// The kind of each audit device.
    pub audit: Vec<String>,
}

impl Analysis {
    pub fn new(cluster_journal: ClusterJournal) -> Analysis {
        let nodes = || cluster_journal.nodes.iter();
        let of_processes: Vec<Fault> =
            nodes().flat_map(|node| processes::find_faults(&cluster_journal, node)).collect();
        let mut faults = devices::find_kms_faults(&cluster_journal);
        faults.extend(of_processes.iter().cloned());
        faults.extend(nodes().flat_map(|node| devices::find_faults(&cluster_journal, node, &of_processes)));
        faults.extend(network::find_faults(&cluster_journal, &of_processes));
        faults.extend(commands::find_faults(&cluster_journal));
        faults.retain(|fault| fault.period.to > cluster_journal.period.from);
        for fault in faults.iter_mut().filter(|fault| !fault.kind.is_down() && fault.kind != FaultKind::Frozen) {
            // The journals end at different times. A fault that lasts to the end of its own has not ended.
            let mut journals = fault.nodes.iter().filter_map(|name| cluster_journal.node(name)?.recorded_period());
            if journals.any(|journal| journal.to == fault.period.to) {
                fault.period.to = cluster_journal.period.to;
            }
        }
        faults.sort_by_key(|fault| fault.period.from);
        let outages = symptom::cluster_outages(&cluster_journal, &faults);
        let mut node_outages = Vec::new();
        for node in nodes() {
            node_outages.extend(symptom::node_outages(node, &faults).into_iter().map(|it| (node.name.clone(), it)));
        }
        let (coverage, changes) = (Coverage::new(&cluster_journal), changes::find_changes(&cluster_journal));
        let errors = errors::find_error_periods(&cluster_journal, &coverage.successes);
        Analysis { cluster_journal, faults, outages, node_outages, errors, coverage, changes }
    }

    pub fn period(&self) -> Period {
        self.cluster_journal.period
    }

    /// Returns the period of each incident, the oldest first. Minor faults are incidents only if there are no others.
    pub fn incident_periods(&self) -> Vec<Period> {
        let shorten = |period: Period| Period::new(period.from, period.to.min(period.from + LONG_FAULT));
        let faults = self.faults.iter().filter(|it| !it.is_minor()).map(|it| it.period);
        let troubles = faults.chain(self.node_outages.iter().map(|(_, period)| *period));
        let troubles = troubles.chain(self.errors.iter().map(|errors| errors.period)).map(shorten);
        let mut troubles: Vec<Period> = troubles.chain(self.outages.iter().copied()).collect();
        // Clients often pause after an outage. That must not lengthen its scenario.
        let mut silences: Vec<Period> = self.coverage.silences(self.period().to).into_iter().map(shorten).collect();
        let near = merge(troubles.iter().map(|it| it.widen(CALM, CALM)).collect(), 0);
        silences.retain(|silence| subtract(&[*silence], &near) == [*silence]);
        troubles.extend(silences);
        if troubles.is_empty() {
            let minor = self.faults.iter().filter(|it| !matches!(it.kind, FaultKind::Command { .. }));
            troubles.extend(minor.map(|it| shorten(it.period)));
        }
        let periods = merge(troubles, CALM).into_iter();
        periods.map(|it| Period::new(it.from - MARGIN, (it.to + MARGIN).min(self.cluster_journal.period.to))).collect()
    }

    pub fn has_major_fault(&self, period: Period) -> bool {
        self.faults.iter().any(|fault| !fault.is_minor() && fault.period.overlaps(period))
    }

    pub fn symptom(&self, period: Period) -> Symptom {
        let outage = clip(&self.outages, period).into_iter().max_by_key(|outage| outage.length());
        // A short election must not hide a node that fails its clients long after it.
        let is_served_badly = |(name, own): &(String, Period)| {
            let is_blocked =
                |it: &Fault| it.kind == FaultKind::BlockedPort && it.affects(name) && it.period.overlaps(*own);
            outage.is_some_and(|short| own.length() > 5 * short.length()) && self.faults.iter().any(is_blocked)
        };
        let outage = outage.filter(|_| !self.node_outages.iter().any(is_served_badly));
        let begun = self.node_outages.iter().filter(|(_, own)| outage.is_none() && period.contains(own.from));
        let begun = begun.filter_map(|(name, own)| Some((name.clone(), own.intersect(period)?)));
        let begun: Vec<(String, Period)> = begun.collect();
        let node_outage = begun.iter().max_by_key(|(_, own)| own.length()).cloned();
        let other_nodes = node_outage.iter().flat_map(|(first, longest)| {
            let shares = |own: &Period| own.intersect(*longest).is_some_and(|it| it.length() * 2 > longest.length());
            begun.iter().filter(move |(name, own)| name != first && shares(own)).map(|(name, _)| name.clone())
        });
        let mut symptom = Symptom {
            outage,
            other_nodes: other_nodes.collect(),
            node_outage,
            is_rollback: self.faults.iter().any(|it| it.kind == FaultKind::Restore && it.period.overlaps(period)),
            ..Symptom::default()
        };
        let longest = symptom.period().map(Period::length);
        let mut errors = self.errors_in(period);
        errors.retain(|it| {
            // Half of the requests for a minute weigh as much as all of them for half a minute.
            let weight = if it.is_total() { it.period.length() } else { it.period.length() * it.percent as i64 / 100 };
            !self.explains(it) && longest.is_none_or(|longest| weight > longest + SECOND)
        });
        symptom.errors = errors.into_iter().max_by_key(|errors| (errors.is_total(), errors.count));
        if symptom.period().is_none() && symptom.errors.is_none() {
            symptom.doubt = self.find_doubt(period);
        }
        symptom
    }

    fn errors_in(&self, period: Period) -> Vec<ErrorPeriod> {
        let clip =
            |errors: &ErrorPeriod| Some(ErrorPeriod { period: errors.period.intersect(period)?, ..errors.clone() });
        self.errors.iter().filter_map(clip).collect()
    }

    /// Whether a fault of the cluster explains the errors.
    fn explains(&self, errors: &ErrorPeriod) -> bool {
        let near = errors.period.widen(errors::WINDOW, errors::WINDOW);
        let is_cause = |fault: &Fault| match fault.kind {
            // The data that a restore brings back may lack tokens, policies and secrets.
            FaultKind::Restore => true,
            FaultKind::Services | FaultKind::Command { .. } => false,
            _ => errors.failure.is_server_error(),
        };
        self.faults.iter().any(|fault| fault.period.overlaps(near) && is_cause(fault))
    }

    fn find_doubt(&self, period: Period) -> Option<String> {
        let inner = if period.length() > 3 * MARGIN { period.widen(-MARGIN, -MARGIN) } else { period };
        let is_slow = |fault: &Fault| matches!(fault.kind, FaultKind::SlowDisk { .. } | FaultKind::BadNetwork { .. });
        self.coverage.find_doubt(inner).or_else(|| {
            let has_delays = self.faults.iter().any(|fault| is_slow(fault) && fault.period.overlaps(inner));
            has_delays.then(|| {
                "Writes never stopped for a second. The journals do not show how slow the answers were.".into()
            })
        })
    }

    pub fn incident(&self, period: Period) -> Incident {
        let (cluster_journal, end) = (&self.cluster_journal, self.cluster_journal.period.to);
        let mut faults: Vec<Fault> =
            self.faults.iter().filter(|fault| fault.period.overlaps(period)).cloned().collect();
        let symptom = self.symptom(period);
        if let Some(errors) = &symptom.errors {
            // Calls to a database fail with the same status as lost answers.
            let has_services = faults.iter().any(|fault| fault.kind == FaultKind::Services);
            let kind = FaultKind::behind(errors.failure).filter(|kind| kind.locks_out() || !has_services);
            faults.extend(kind.map(|kind| Fault { kind, nodes: errors.nodes.clone(), period: errors.period }));
            faults.sort_by_key(|fault| fault.period.from);
        }
        let voters = cluster_journal.voters_at(period.from + MARGIN);
        let takes_part =
            |node: &&NodeHistory| voters.contains(&node.name) || faults.iter().any(|it| it.affects(&node.name));
        let histories: Vec<&NodeHistory> = cluster_journal.nodes.iter().filter(takes_part).collect();
        let mut guesses = cluster_journal.notes.clone();
        let settings = self.settings(period.from + MARGIN, &mut guesses);
        let mut quorum_losses = Vec::new();
        for node in &histories {
            let name = &node.name;
            if node.processes.is_empty() {
                guesses.push(format!("The journal of {name} is missing. Only the reports of its peers are used."));
            }
            if !voters.contains(name) {
                guesses.push(format!("{name} was no voter when the incident began, but is one in the scenario."));
            }
            for (at, event) in node.events().filter(|(at, _)| period.contains(*at)) {
                match event {
                    Event::QuorumLost { missing } => quorum_losses.push((at, name.clone(), missing.clone())),
                    Event::RecordsDropped { count } => {
                        guesses.push(format!("The journal of {name} lacks {count} records."))
                    }
                    Event::FileUnreadable => {
                        guesses.push(format!("{name} could not read the older part of its journal."))
                    }
                    Event::ClockJumped { by_ms } => {
                        guesses
                            .push(format!("The clock of {name} jumped by {by_ms} ms. The scenario leaves that out."));
                    }
                    _ => {}
                }
            }
        }
        let successes = histories.iter().flat_map(|node| symptom::write_periods(node, symptom::is_success));
        let successes = clip(&merge(successes.collect(), 0), period);
        if faults.is_empty() {
            guesses.push("The journals show no fault of a node, so the scenario has none.".into());
        } else if successes.is_empty() && symptom.errors.is_none() {
            guesses.push(
                "No write succeeded just before or after the faults, so the nodes' states date the outage.".into(),
            );
        }
        guesses.extend(faults.iter().filter_map(|fault| fault.guess(end)).collect::<BTreeSet<String>>());
        Incident {
            period,
            journals_end: end,
            nodes: histories.iter().map(|node| self.node_states(node, period)).collect(),
            settings,
            faults,
            outages: clip(&self.outages, period),
            successes,
            quorum_losses,
            errors: self.errors_in(period),
            refusals_of_errors: self
                .errors_in(period)
                .iter()
                .map(|it| refusals::find_refusals(cluster_journal, it))
                .collect(),
            dependencies: dependencies::find_failures(cluster_journal)
                .into_iter()
                .filter(|it| it.period.overlaps(period))
                .collect(),
            refusals: symptom.errors.iter().flat_map(|it| refusals::find_refusals(cluster_journal, it)).collect(),
            answers: coverage::count_answers(cluster_journal, period),
            changes: self
                .changes
                .iter()
                .filter(|it| period.widen(CHANGES_BEFORE, 0).contains(it.at))
                .cloned()
                .collect(),
            symptom,
            guesses,
        }
    }

    fn node_states(&self, node: &NodeHistory, period: Period) -> NodeStates {
        let has_journal = !node.processes.is_empty();
        let sealed = match has_journal {
            true => node.sealed_periods(),
            false => devices::reported_periods(&self.cluster_journal, node, |it| {
                matches!(it, Event::PeerHealth { sealed: true, .. })
            }),
        };
        let goes_on = |at: &i64| period.contains(*at) && (!has_journal || node.runs_at(at + 1));
        let silent = symptom::fault_periods(&self.faults, &node.name, FaultKind::is_silent);
        let mut active = subtract(&self.cluster_journal.active_periods(node), &silent);
        // A process that continues after a pause needs a moment to learn that it was deposed.
        active.retain(|it| it.length() >= SECOND || silent.iter().all(|silence| silence.to != it.from));
        NodeStates {
            name: node.name.clone(),
            has_journal,
            active: clip(&active, period),
            unseals: sealed.iter().map(|sealed| sealed.to).filter(goes_on).collect(),
            sealed: clip(&sealed, period),
        }
    }

    /// Returns the latest settings before `at`, or else the first ones after it.
    fn settings(&self, at: i64, guesses: &mut Vec<String>) -> ClusterSettings {
        let events = || self.cluster_journal.nodes.iter().flat_map(|node| node.events());
        let starts =
            events().filter_map(|(time, it)| if let Event::Started(start) = it { Some((time, start)) } else { None });
        let start = starts.min_by_key(|(time, _)| (*time > at, (time - at).abs())).map(|(_, start)| start);
        match start {
            None => guesses.push("No journal has a configuration. The scenario uses the defaults.".into()),
            Some(start) if !start.version.contains(env!("CARGO_PKG_VERSION")) => {
                guesses.push(format!("The cluster ran version {}, but the simulator runs its own.", start.version));
            }
            Some(_) => {}
        }
        let lists = events().filter_map(|(time, event)| match event {
            Event::AuditDevices { devices } if time <= at && !devices.is_empty() => Some((time, devices)),
            _ => None,
        });
        let devices = lists.max_by_key(|(time, _)| *time).into_iter().flat_map(|(_, devices)| devices);
        ClusterSettings {
            performance_multiplier: start.map_or(5, |start| start.performance_multiplier.clamp(1, 10)),
            kms_seals: start.map(|start| start.kms_seals.clone()).unwrap_or_default(),
            audit: devices.map(|device| device.kind.clone()).collect(),
        }
    }
}

fn clip(periods: &[Period], to: Period) -> Vec<Period> {
    periods.iter().filter_map(|period| period.intersect(to)).filter(|period| period.length() > 0).collect()
}
