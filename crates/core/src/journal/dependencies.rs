//! The one place that records the failures of dependencies: in the log, in a metric and in the journal.

use std::collections::BTreeMap;

use super::event::{DEPENDENCY_MS, Event};
use crate::Core;
use holdfast_base::telemetry::dependencies::Part;
use holdfast_base::telemetry::{LogThrottle, Metric};
use holdfast_raft::MemberStatus;
use holdfast_raft::conditions::NodeCondition;
use holdfast_raft::types::Incarnation;

/// Time after which a standby that applies no entry blames its disk. A compaction can delay it for seconds.
const STALL_MS: u64 = 30_000;

/// A node has the condition `NoFiles` if its listeners have lacked files for this time, and until they have not for as long.
const NO_FILES_MS: u64 = 2000;

/// A joining node and the members refuse each other until all know of the join, and a refused link pauses for five seconds.
const JOIN_MS: u64 = 10_000;

/// The uptime from which a failed connection to each member counts. It is `None` before the first sample.
#[derive(Default)]
struct JoinTimes(Option<BTreeMap<Incarnation, u64>>);

impl JoinTimes {
    fn update(&mut self, members: impl Iterator<Item = Incarnation>, now: u64) {
        let due = |id| self.0.as_ref().map_or(now, |known| known.get(&id).copied().unwrap_or(now + JOIN_MS));
        self.0 = Some(members.map(|id| (id, due(id))).collect());
    }

    fn is_joining(&self, member: Incarnation, now: u64) -> bool {
        self.0.as_ref().and_then(|known| known.get(&member)).is_some_and(|due| now < *due)
    }
}

#[derive(Default)]
pub(super) struct DependencyRecorder {
    /// The uptime of the last record of each part and reason.
    recorded_ms: BTreeMap<(Part, &'static str), u64>,
    throttle: LogThrottle,
    joins: JoinTimes,
    /// The applied index, and the last uptime at which no entry was overdue.
    progress: (u64, u64),
    /// The uptimes of the first and the last connection of a series for which a listener had no file.
    without_files: Option<(u64, u64)>,
}

impl DependencyRecorder {
    /// A leader notices that by its reads. No condition shows it on a standby.
    fn report_stalled_state(&mut self, core: &Core) {
        let ((_, last, applied), now) = (core.raft.term_and_indexes(), core.journal.uptime_ms());
        let is_committing =
            || core.raft.has_leader() && core.raft.write_obstacle().is_none() && core.raft.fault().is_none();
        if applied != self.progress.0 || applied >= last || !is_committing() {
            self.progress = (applied, now);
        } else if now > self.progress.1 + STALL_MS {
            core.metrics.report_dependency_failure(
                Part::DataDisk,
                "state",
                &NodeCondition::DiskStuck.verdict().summary,
            );
        }
    }

    /// A load balancer may send requests only to the active node, so a leader that accepts no connections must hand over.
    fn report_lack_of_files(&mut self, core: &Core, has_failed: bool, now: u64) {
        self.without_files.take_if(|(_, last)| !has_failed && now > *last + NO_FILES_MS);
        if has_failed {
            self.without_files.get_or_insert((now, now)).1 = now;
        }
        let is_lasting = self.without_files.is_some_and(|(first, last)| last >= first + NO_FILES_MS);
        core.raft.report_condition(NodeCondition::NoFiles, is_lasting);
    }

    pub(super) fn record_failures(&mut self, core: &Core, members: &[MemberStatus]) {
        report_conditions(core);
        self.report_stalled_state(core);
        let now = core.journal.uptime_ms();
        self.joins.update(members.iter().map(|member| member.incarnation), now);
        for member in members.iter().filter(|member| !self.joins.is_joining(member.incarnation, now)) {
            if let Some(error) = core.raft.transport().last_dial_error(member.incarnation) {
                core.metrics.report_dependency_failure(Part::Member, &format!("{} at {error}", member.label), &error);
            }
        }
        self.recorded_ms.retain(|_, at| now < *at + DEPENDENCY_MS);
        let failures = core.metrics.take_dependency_failures();
        self.report_lack_of_files(core, failures.contains_key(&(Part::Listener, "open_files")), now);
        for ((part, reason), subject) in failures {
            if *self.recorded_ms.entry((part, reason)).or_insert(now) == now {
                core.metrics.add_with_labels(Metric::DependencyFailures, &[part.label(), reason], 1);
                core.journal.record(Event::DependencyFailed { part: part.label().into(), reason: reason.into() });
                if self.throttle.allows(&core.runtime.clock, &format!("{part:?} {reason}")) {
                    tracing::info!(
                        part = part.label(),
                        reason,
                        subject,
                        "a dependency fails: what needs it fails or waits"
                    );
                }
            }
        }
    }
}

fn report_conditions(core: &Core) {
    for condition in core.raft.own_conditions().iter() {
        let (part, error) = match condition {
            NodeCondition::Faulted if core.raft.divergence_reason().is_none() => (Part::DataDisk, core.raft.fault()),
            NodeCondition::LogDeleted
            | NodeCondition::DiskFull
            | NodeCondition::DiskStuck
            | NodeCondition::DamagedSnapshot => (Part::DataDisk, None),
            // The devices, the listeners, the seals, the probes and the other members report the causes of the other conditions.
            _ => continue,
        };
        let verdict = condition.verdict();
        core.metrics.report_dependency_failure(part, verdict.name, &error.as_deref().unwrap_or(verdict.summary));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_member_gets_time_to_connect() {
        let mut joins = JoinTimes::default();
        joins.update([1].into_iter(), 0);
        for (now, expected) in [(5, [false, true]), (JOIN_MS, [false, true]), (JOIN_MS + 5, [false, false])] {
            joins.update([1, 2].into_iter(), now);
            assert_eq!([1, 2].map(|member| joins.is_joining(member, now)), expected, "{now}");
        }
    }
}
