//! Writes the scenario of an incident: the cluster, each fault at its time, and the expected outage.

use toml::{Table, Value};

use super::fault_steps;
use crate::incident::Incident;
use crate::incident::fault::{Fault, FaultKind};
use crate::incident::period::{Period, SECOND, format_length};
use crate::incident::symptom::OUTAGE_MIN;
use crate::scenario::write::{build_step, format_scenario};

/// A longer time without any change is shortened to this one, which exceeds the server's timeouts and retry pauses.
const STEADY_MAX: i64 = 120 * SECOND;
/// Longest scenario, after that shortening.
const LENGTH_MAX: i64 = 1800 * SECOND;
const NODES_MAX: usize = 9;

/// A change to the scenario of an incident.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Variant {
    Original,
    WithoutFaults,
    FiveNodes,
    SecondKms,
    SecondAuditDevice,
}

impl Variant {
    /// Returns the name of the scenario and of its file.
    pub fn name(self) -> &'static str {
        match self {
            Variant::Original => "incident",
            Variant::WithoutFaults => "without-faults",
            Variant::FiveNodes => "five-nodes",
            Variant::SecondKms => "second-kms",
            Variant::SecondAuditDevice => "second-audit-device",
        }
    }

    pub fn title(self) -> &'static str {
        match self {
            Variant::Original => "the same configuration",
            Variant::WithoutFaults => "no faults",
            Variant::FiveNodes => "five nodes",
            Variant::SecondKms => "a second KMS",
            Variant::SecondAuditDevice => "a second audit device",
        }
    }
}

pub struct Draft<'a> {
    pub incident: &'a Incident,
    /// The real times that the scenario leaves out.
    skipped: Vec<Period>,
}

impl<'a> Draft<'a> {
    /// Fails if the incident exceeds the limits of the simulator.
    pub fn new(incident: &'a Incident) -> Result<Draft<'a>, String> {
        if !(1..=NODES_MAX).contains(&incident.nodes.len()) {
            return Err(format!(
                "the incident has {} nodes, but the simulator runs 1 to {NODES_MAX}",
                incident.nodes.len()
            ));
        }
        let periods = incident
            .faults
            .iter()
            .filter(|fault| !fault.is_minor())
            .map(|fault| fault.period)
            .chain(incident.outages.iter().copied());
        let mut changes: Vec<i64> = periods.chain([incident.period]).flat_map(|it| [it.from, it.to]).collect();
        changes.extend(incident.nodes.iter().flat_map(|node| &node.unseals));
        changes.retain(|at| incident.period.contains(*at));
        changes.sort_unstable();
        let middles = changes.windows(2).map(|pair| Period::new(pair[0] + STEADY_MAX / 2, pair[1] - STEADY_MAX / 2));
        let draft = Draft { incident, skipped: middles.filter(|middle| middle.length() > 0).collect() };
        if draft.length() > LENGTH_MAX {
            let (length, limit) = (format_length(draft.length()), format_length(LENGTH_MAX));
            return Err(format!(
                "the scenario would take {length}, but the limit is {limit}: choose a part with --from and --to"
            ));
        }
        Ok(draft)
    }

    /// Converts a real time to the time since the scenario's `start-probe`.
    pub fn scenario_time(&self, at: i64) -> i64 {
        let so_far = Period::new(self.incident.period.from, at.min(self.incident.period.to));
        so_far.length() - self.skipped.iter().filter_map(|it| it.intersect(so_far)).map(Period::length).sum::<i64>()
    }

    pub fn length(&self) -> i64 {
        self.scenario_time(self.incident.period.to)
    }

    /// Returns the length that the symptom's outage must have in the scenario; 0 if there is none.
    pub fn expected_outage(&self) -> i64 {
        self.incident.symptom.period().map_or(0, |it| self.scenario_time(it.to) - self.scenario_time(it.from))
    }

    /// Returns how far a simulated outage may differ: by a fifth, or by a second.
    pub fn tolerance(&self) -> i64 {
        (self.expected_outage() / 5).max(SECOND)
    }

    /// Returns the shortest and the longest simulated outage that matches.
    pub fn matching_outages(&self) -> [i64; 2] {
        [(self.expected_outage() - self.tolerance()).max(0), self.expected_outage() + self.tolerance()]
    }

    /// Whether the scenario has a step that can cause what the clients saw.
    pub fn has_cause(&self) -> bool {
        match &self.incident.symptom.errors {
            Some(errors) => FaultKind::behind(errors.failure).is_some_and(|kind| self.first_fault(&kind).is_some()),
            None => !self.incident.faults.is_empty() || self.incident.symptom.doubt.is_none(),
        }
    }

    pub fn guesses(&self) -> Vec<String> {
        let mut guesses = self.incident.guesses.clone();
        if !self.skipped.is_empty() {
            let skipped = format_length(self.incident.period.length() - self.length());
            let outage = format_length(self.expected_outage());
            guesses.push(format!(
                "The scenario skips {skipped} in which nothing changed, so it expects an outage of {outage}."
            ));
        }
        let settings = &self.incident.settings;
        if settings.audit.len() > self.audit_devices().len() || settings.kms_seals.len() > 2 {
            guesses.push("The simulator has at most two KMS, one audit file and one audit socket.".into());
        }
        guesses
    }

    /// Returns the other configurations that this cluster could have, and that could help against one of its faults.
    pub fn alternatives(&self) -> Vec<Variant> {
        use FaultKind::{AuditFile, AuditSocket, BlockedPort, Kms, LinkCut};
        let has = |is_wanted: fn(&FaultKind) -> bool| self.incident.faults.iter().any(|fault| is_wanted(&fault.kind));
        let hits_nodes = has(|kind| kind.blocks_writes() || matches!(kind, LinkCut | BlockedPort));
        let all = [
            (Variant::FiveNodes, self.incident.nodes.len() < 5 && hits_nodes),
            (Variant::SecondKms, self.incident.settings.kms_seals.len() == 1 && has(|kind| matches!(kind, Kms { .. }))),
            (
                Variant::SecondAuditDevice,
                self.audit_devices().len() == 1 && has(|kind| matches!(kind, AuditFile | AuditSocket)),
            ),
        ];
        all.into_iter().filter(|(_, applies)| *applies).map(|(variant, _)| variant).collect()
    }

    /// Returns the name of a real node in the scenario. It has no character that `who` or the trace would misread.
    pub fn alias(&self, node: &str) -> String {
        if node.len() <= 64 && node.chars().all(|it| it.is_ascii_alphanumeric() || "-_.".contains(it)) {
            return format!("was-{node}");
        }
        format!("node-{}", 1 + self.incident.nodes.iter().position(|it| it.name == node).unwrap_or(0))
    }

    pub fn to_toml(&self, variant: Variant) -> String {
        let Incident { nodes, settings, symptom, journals_end, .. } = self.incident;
        let mut scenario = Table::new();
        let mut put = |key: &str, value: Value| drop(scenario.insert(key.to_string(), value));
        let comment = format!("Drafted from journals, with {}.\n{}", variant.title(), self.guesses().join("\n"));
        put("#", comment.into());
        put("name", variant.name().into());
        put("about", symptom.sentence(*journals_end).into());
        put("nodes", Value::Integer(if variant == Variant::FiveNodes { 5 } else { nodes.len() as i64 }));
        put("limit", format!("{}s", self.length() / SECOND + 300).into());
        put("performance_multiplier", settings.performance_multiplier.into());
        put("stalls", false.into());
        match settings.kms_seals.len() {
            0 => {}
            1 if variant != Variant::SecondKms => put("kms", "first".into()),
            _ => put("kms", "both".into()),
        }
        let audit =
            if variant == Variant::SecondAuditDevice { vec!["synced-file", "socket"] } else { self.audit_devices() };
        put("audit", audit.into());
        if self.first_fault(&FaultKind::Upgraded).is_some() {
            put("old_release", true.into());
        }
        // The checkers would take the writes that a restore or a recovery drops for lost ones, and they expect no limits.
        let has_checks =
            [FaultKind::Recovered, FaultKind::RateLimit].iter().all(|kind| self.first_fault(kind).is_none());
        let clients = i64::from(!symptom.is_rollback && has_checks);
        let load = [("clients".to_string(), Value::from(clients)), ("pause_max".to_string(), Value::from("500ms"))];
        put("load", Table::from_iter(load).into());
        put("step", self.steps(variant).into());
        format_scenario(&scenario)
    }

    fn first_fault(&self, kind: &FaultKind) -> Option<&Fault> {
        self.incident.faults.iter().find(|fault| fault.kind == *kind)
    }

    fn audit_devices(&self) -> Vec<&'static str> {
        let kinds = &self.incident.settings.audit;
        let has_file = kinds.iter().any(|kind| kind == "file") || self.first_fault(&FaultKind::AuditFile).is_some();
        let has_socket = kinds.iter().any(|kind| kind != "file") || self.first_fault(&FaultKind::AuditSocket).is_some();
        has_file.then_some("synced-file").into_iter().chain(has_socket.then_some("socket")).collect()
    }

    fn steps(&self, variant: Variant) -> Vec<Table> {
        let mut steps = self.naming_steps(variant);
        if self.incident.symptom.is_rollback {
            steps.push(build_step("save-snapshot", &[("who", "leader"), ("as", "snapshot")]));
        }
        steps.extend(fault_steps::preparations(self));
        steps.extend([build_step("wait", &[("for", "1s..2s")]), build_step("start-probe", &[])]);
        let wait = |at: i64| build_step("wait-until", &[("at", &format!("{at}ms"))]);
        let mut now = 0;
        for (at, step) in fault_steps::timed_steps(self, variant) {
            let at = self.scenario_time(at);
            steps.extend((at > now).then(|| wait(at)));
            steps.push(step);
            now = at;
        }
        // A simulated outage that is too long must have the time to show that.
        let ended = self.incident.symptom.period().filter(|it| it.to < self.incident.period.to - SECOND);
        let latest_end = ended.map_or(0, |it| self.scenario_time(it.to) + self.tolerance() + SECOND);
        steps.push(wait(self.length().max(latest_end)));
        let range = self.matching_outages().map(|ms| format!("{ms}ms")).join("..");
        if let Some(errors) = &self.incident.symptom.errors {
            steps.push(build_step("expect-outage", &[("who", &self.alias(&errors.nodes[0])), ("for", &range)]));
        } else if let Some((node, _)) = &self.incident.symptom.node_outage {
            steps.push(build_step("expect-outage", &[("for", &format!("0ms..{}ms", OUTAGE_MIN + SECOND / 2))]));
            steps.push(build_step("expect-outage", &[("who", &self.alias(node)), ("for", &range)]));
        } else {
            steps.push(build_step("expect-outage", &[("for", &range)]));
        }
        steps.extend(fault_steps::clean_ups(self));
        steps
    }

    /// Gives each simulated node the part of a real one. The leader plays the real leader.
    fn naming_steps(&self, variant: Variant) -> Vec<Table> {
        let mut nodes: Vec<_> = self.incident.nodes.iter().collect();
        nodes.sort_by_key(|node| node.active.first().map_or(i64::MAX, |period| period.from));
        let (mut steps, mut named): (Vec<Table>, Vec<String>) = (Vec::new(), Vec::new());
        for node in nodes {
            let who = if named.is_empty() { "leader".to_string() } else { format!("other:{}", named.join(",")) };
            steps.push(build_step("choose", &[("who", &who), ("as", &self.alias(&node.name))]));
            named.push(self.alias(&node.name));
        }
        if variant == Variant::FiveNodes {
            steps.push(build_step("choose", &[("who", &format!("others:{}", named.join(","))), ("as", "added")]));
        }
        steps
    }
}
