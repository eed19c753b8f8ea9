//! The steps that begin and end each fault of an incident.

use std::collections::BTreeSet;

use toml::{Table, Value};

use super::draft::{Draft, Variant};
use crate::incident::Incident;
use crate::incident::fault::{Fault, FaultKind};
use crate::incident::period::SECOND;
use crate::scenario::write::build_step;
use crate::world::latency_max_ms;

/// Time for which a recovery looks for the other members, before the journal starts.
const RECOVERY_WAIT: i64 = 5 * SECOND;

const RATE_LIMIT: &str = "sys/quotas/rate-limit/incident";

/// Returns the steps that copy each disk that a fault puts back. The start after the copy makes it outdated.
pub fn preparations(draft: &Draft<'_>) -> Vec<Table> {
    let copy = |who: String| {
        let on_node = |kind: &str| build_step(kind, &[("who", &who)]);
        let progress = with(on_node("progress"), "within", "60s");
        [on_node("stop"), with(on_node("image"), "as", format!("disk-{who}")), on_node("start"), progress]
    };
    nodes_with(draft, &FaultKind::OldDisk).into_iter().flat_map(copy).collect()
}

/// Returns the steps that end the faults which the finale does not know.
pub fn clean_ups(draft: &Draft<'_>) -> Vec<Table> {
    let mut steps =
        Vec::from_iter(nodes_with(draft, &FaultKind::RateLimit).first().map(|_| call("DELETE", RATE_LIMIT)));
    for who in nodes_with(draft, &FaultKind::OldDisk) {
        steps.extend(["crash", "wipe", "start"].map(|kind| build_step(kind, &[("who", &who)])));
    }
    steps
}

fn nodes_with(draft: &Draft<'_>, kind: &FaultKind) -> BTreeSet<String> {
    draft.incident.faults.iter().filter(|it| it.kind == *kind).map(|it| draft.alias(&it.nodes[0])).collect()
}

fn call(method: &str, path: &str) -> Table {
    with(
        build_step("call", &[("who", "leader"), ("request", &format!("{method} {path}"))]),
        "status",
        vec![200_i64, 204],
    )
}

/// Returns the steps with their real times, in order.
pub fn timed_steps(draft: &Draft<'_>, variant: Variant) -> Vec<(i64, Table)> {
    let incident = draft.incident;
    let mut steps: Vec<(i64, Table)> = Vec::new();
    if variant == Variant::WithoutFaults {
        return steps;
    }
    for fault in &incident.faults {
        let count = if fault.kind == FaultKind::BadCertificate { fault.nodes.len() } else { 1 };
        for node in &fault.nodes[..count] {
            add_fault(draft, fault, &draft.alias(node), &mut steps);
        }
        if variant == Variant::FiveNodes && completes_common_fault(incident, fault) {
            add_fault(draft, fault, "added", &mut steps);
        }
    }
    add_unseals(draft, variant, &mut steps);
    // After a recovery the former members could only join with empty disks, which is beyond the fault atlas.
    if let Some(recovery) = incident.faults.iter().find(|fault| fault.kind == FaultKind::Recovered) {
        let (at, who) = (recovery.period.from, draft.alias(&recovery.nodes[0]));
        steps.retain(|(time, step)| *time < at || step.get("who").and_then(Value::as_str).is_none_or(|it| it == who));
        steps.extend(["crash", "abandon"].map(|kind| (at, build_step(kind, &[("who", &format!("others:{who}"))]))));
        let previous = steps.iter().map(|(time, _)| *time).filter(|time| *time < at).max().unwrap_or(at - 1);
        for (time, _) in steps.iter_mut().filter(|(time, _)| (at..=at + 1).contains(time)) {
            *time -= RECOVERY_WAIT.min(at - previous - 1);
        }
    }
    steps.retain(|(at, _)| *at < incident.period.to);
    steps.sort_by_key(|(at, _)| *at);
    steps
}

fn add_fault(draft: &Draft<'_>, fault: &Fault, who: &str, steps: &mut Vec<(i64, Table)>) {
    let incident = draft.incident;
    let (mut begin, end) = fault_steps(draft, fault, who);
    if let Some(first) = begin.first_mut() {
        first.insert("#".into(), incident.fault_sentence(fault).into());
    }
    let (from, to) = (fault.period.from, fault.period.to);
    let (from, to) = match fault.kind {
        // A node learns that these faults are over only from its next attempt.
        FaultKind::Kms { is_refusal, .. } if to < incident.journals_end => {
            (from, to - (fault.period.length() / 4).min(if is_refusal { 10 * SECOND } else { 2 * SECOND }))
        }
        FaultKind::Isolated | FaultKind::LinkCut | FaultKind::BlockedPort if to < incident.journals_end => {
            (from, from.max(to - SECOND / 2))
        }
        // A start comes after the changes to its node, which have the same time.
        _ if fault.kind.is_down() => (from, to + 1),
        _ => (from, to),
    };
    steps.extend(begin.into_iter().map(|step| (from, step)));
    let Some(end) = end else { return };
    steps.push((to, end.clone()));
    // A step such as `heal-links` also ends the faults that went on.
    for other in incident.faults.iter().filter(|it| it.period.from <= to && it.period.to > fault.period.to + SECOND) {
        let (again, other_end) = fault_steps(draft, other, &draft.alias(&other.nodes[0]));
        if other_end.as_ref() == Some(&end) && !other.kind.is_down() {
            steps.extend(again.into_iter().map(|step| (to, step)));
        }
    }
}

/// Returns the steps that begin a fault on the node `who`, and the step that ends it.
fn fault_steps(draft: &Draft<'_>, fault: &Fault, who: &str) -> (Vec<Table>, Option<Table>) {
    let on_node = |kind: &str| build_step(kind, &[("who", who)]);
    let start = Some(with(on_node("start"), "sealed", true));
    let (heal_links, heal_disk) = (Some(build_step("heal-links", &[])), Some(on_node("heal-disk")));
    let (begin, end) = match &fault.kind {
        FaultKind::Killed | FaultKind::Unreachable => (on_node("crash"), start),
        FaultKind::PowerLoss => (on_node("power-cut"), start),
        // During an outage a shutdown has nothing to hand over, and would only wait for the probe's writes.
        FaultKind::Stopped
            if draft.incident.outages.iter().any(|it| it.widen(-SECOND, 0).contains(fault.period.from)) =>
        {
            (on_node("crash"), start)
        }
        FaultKind::Stopped => (on_node("stop"), start),
        FaultKind::OldDisk => {
            let put_back = build_step("restore-image", &[("image", &format!("disk-{who}"))]);
            return ([on_node("crash"), put_back].into_iter().chain(start).collect(), None);
        }
        FaultKind::Upgraded => (on_node("upgrade"), None),
        FaultKind::Diverged => (on_node("crash"), None),
        FaultKind::BlockedPort => (on_node("block-port"), heal_links),
        FaultKind::RateLimit => {
            let limit = with(with(with(Table::new(), "path", "secret/"), "rate", 1), "interval", "1h");
            (with(call("PUT", RATE_LIMIT), "body", limit), Some(call("DELETE", RATE_LIMIT)))
        }
        FaultKind::LockOut => (build_step("delete-policy", &[]), Some(build_step("restore-policy", &[]))),
        FaultKind::BadCertificate => (on_node("expire-certificates"), Some(on_node("renew-certificates"))),
        FaultKind::LostAnswers => {
            let length = draft.scenario_time(fault.period.to) - draft.scenario_time(fault.period.from);
            (build_step("lose-answers", &[("for", &format!("{length}ms"))]), None)
        }
        FaultKind::Wiped => (on_node("wipe"), None),
        FaultKind::Readdressed => (on_node("readdress"), None),
        FaultKind::Recovered => (on_node("recover"), None),
        FaultKind::Frozen => (on_node("suspend"), Some(on_node("resume"))),
        FaultKind::Isolated => (on_node("isolate"), heal_links),
        FaultKind::LinkCut => {
            let peer = draft.alias(&fault.nodes[1]);
            let cut = |from: &str, to: &str| build_step("cut", &[("from", from), ("to", to)]);
            return (vec![cut(who, &peer), cut(&peer, who)], heal_links);
        }
        FaultKind::BadNetwork { round_trip_ms, is_lossy } => {
            let slow = with(on_node("degrade"), "latency_max", format!("{}ms", latency_max_ms(*round_trip_ms)));
            (with(slow, "loss_percent", if *is_lossy { 2.0_f64 } else { 0.0 }), heal_links)
        }
        FaultKind::SlowDisk { sync_ms } => {
            (with(on_node("slow-disk"), "sync", format!("{}ms..{sync_ms}ms", sync_ms / 2)), heal_disk)
        }
        FaultKind::StuckDisk => (on_node("stuck-disk"), heal_disk),
        FaultKind::FullDisk => (on_node("full-disk"), heal_disk),
        FaultKind::NearlyFullDisk => (on_node("nearly-full-disk"), heal_disk),
        FaultKind::FailingDisk { call } => (with(on_node("failing-disk"), "calls", *call), heal_disk),
        FaultKind::AuditFile => (on_node("full-audit-disk"), Some(on_node("heal-audit"))),
        FaultKind::AuditSocket => (on_node("deaf-collector"), Some(on_node("heal-audit"))),
        FaultKind::Kms { seal, is_refusal } => {
            let number: i64 = if draft.incident.settings.kms_seals.iter().skip(1).any(|it| it == seal) { 2 } else { 1 };
            let on_kms = |kind: &str| with(build_step(kind, &[]), "number", number);
            (on_kms(if *is_refusal { "kms-refuses" } else { "kms-down" }), Some(on_kms("kms-up")))
        }
        FaultKind::StepDown => (build_step("step-down", &[]), None),
        FaultKind::Seal if is_cluster_seal(draft.incident, fault) => (build_step("seal", &[]), None),
        FaultKind::Seal => {
            let call = with(with(on_node("call"), "request", "PUT sys/seal"), "status", vec![200_i64, 204]);
            (with(call, "body", with(Table::new(), "scope", "node")), None)
        }
        FaultKind::Restore => (build_step("restore-snapshot", &[("image", "snapshot")]), None),
        FaultKind::Services | FaultKind::SiteCut | FaultKind::Command { .. } => return (Vec::new(), None),
    };
    (vec![begin], end)
}

/// Enters the keys when the real nodes were unsealed. A node with a KMS needs them only after an operator's seal.
fn add_unseals(draft: &Draft<'_>, variant: Variant, steps: &mut Vec<(i64, Table)>) {
    let incident = draft.incident;
    let has_kms = !incident.settings.kms_seals.is_empty();
    for node in &incident.nodes {
        let alias = draft.alias(&node.name);
        let own = || incident.faults.iter().filter(|fault| fault.affects(&node.name));
        let was_sealed =
            node.sealed.first().is_some_and(|it| it.from == incident.period.from && it.length() > 2 * SECOND);
        if was_sealed {
            let start = with(build_step("start", &[("who", &alias)]), "sealed", true);
            steps.extend([build_step("crash", &[("who", &alias)]), start].map(|step| (incident.period.from, step)));
        }
        let mut times = node.unseals.clone();
        let returns = own().filter(|fault| fault.kind.is_down()).map(|fault| fault.period.to);
        times.extend(returns.filter(|at| !node.sealed.iter().any(|sealed| sealed.widen(SECOND, 0).contains(*at))));
        for at in times {
            let is_cause = |it: &&Fault| it.period.from <= at && (it.kind.is_down() || it.kind == FaultKind::Seal);
            let cause = own().rfind(is_cause);
            if has_kms && cause.is_none_or(|cause| cause.kind != FaultKind::Seal) {
                continue;
            }
            let kind = if has_kms { "lift" } else { "unseal" };
            let at = at.max(cause.map_or(at, |cause| cause.period.to + 2));
            steps.push((at, build_step(kind, &[("who", &alias)])));
            let is_common = |cause: &Fault| is_cluster_seal(incident, cause) || completes_common_fault(incident, cause);
            if variant == Variant::FiveNodes && cause.is_some_and(is_common) {
                steps.push((at, build_step(kind, &[("who", "added")])));
            }
        }
    }
}

fn is_cluster_seal(incident: &Incident, fault: &Fault) -> bool {
    fault.kind == FaultKind::Seal
        && fault.nodes.len() >= incident.nodes.iter().filter(|it| it.has_journal).count().min(2)
}

/// Whether all nodes had this fault at the same time, and this node was the last to get it. Such a fault has a common
/// cause, which would also hit further nodes.
fn completes_common_fault(incident: &Incident, fault: &Fault) -> bool {
    let earlier = incident.faults.iter().take_while(|other| *other != fault);
    let is_alike =
        |it: &&Fault| it.kind.label() == fault.kind.label() && it.period.widen(0, 5 * SECOND).overlaps(fault.period);
    let alike: Vec<&Fault> = earlier.filter(is_alike).chain([fault]).collect();
    let is_everywhere = incident.nodes.iter().all(|node| alike.iter().any(|other| other.affects(&node.name)));
    is_everywhere && incident.nodes.len() > 1 && fault.nodes.len() == 1 && fault.kind != FaultKind::StepDown
}

fn with(mut table: Table, key: &str, value: impl Into<Value>) -> Table {
    table.insert(key.to_string(), value.into());
    table
}
