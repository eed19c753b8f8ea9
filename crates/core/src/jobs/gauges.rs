//! Updates the gauges of this node before somebody reads the metrics.

use crate::Core;
use holdfast_base::telemetry::Metric;
use holdfast_raft::conditions::NodeCondition;

pub fn update_gauges(core: &Core) {
    let (term, last, applied) = core.raft.term_and_indexes();
    let metrics = &core.metrics;
    // `health` also updates the gauges of the audit devices.
    drop(core.auditing.broker.health());
    metrics.set_flag(Metric::Unsealed, core.node.cached_secrets().is_some());
    let cluster = core.node.cached_secrets().map(|secrets| (vec![secrets.cluster.cluster_id.clone()], 1.0));
    metrics.replace_series(Metric::ClusterInfo, cluster);
    metrics.set_flag(Metric::Active, core.node.is_active());
    if !core.node.is_active() {
        // Only the active node reports these metrics.
        crate::jobs::usage::FIGURES.iter().for_each(|figure| metrics.clear(*figure));
        metrics.clear(Metric::CleanupOverdue);
        metrics.clear(Metric::LockedUsers);
        metrics.clear(Metric::Policies);
    } else {
        metrics.replace_series(Metric::CleanupOverdue, core.backlogs.overdue_series());
        metrics.set(Metric::LockedUsers, core.limits.count_locked_users() as f64);
        if let Some(leases) = core.raft.state().lease_count() {
            metrics.set(Metric::Leases, leases as f64);
        }
    }
    for never in [Metric::PerformanceStandby, Metric::PerformancePrimary, Metric::PerformanceSecondary] {
        metrics.set(never, 0.0);
    }
    metrics.set_flag(Metric::Ready, core.node.health().not_ready_reason().is_none());
    let own = core.raft.own_conditions();
    for condition in NodeCondition::ALL {
        metrics.set_with_labels(Metric::Condition, &[condition.verdict().name], f64::from(own.contains(*condition)));
    }
    metrics.set_flag(Metric::Initialized, core.node.is_initialized_now());
    metrics.set_flag(Metric::RaftIsLeader, core.raft.leader_term().is_some());
    metrics.set_flag(Metric::RaftFaulted, core.raft.fault().is_some());
    metrics.set_flag(Metric::RaftDiverged, core.raft.divergence_reason().is_some());
    metrics.set(Metric::RaftComparedIndex, core.raft.compared_index() as f64);
    metrics.set(Metric::RaftTerm, term as f64);
    metrics.set(Metric::RaftLastIndex, last as f64);
    metrics.set(Metric::RaftAppliedIndex, applied as f64);
    metrics.set(Metric::RaftPeers, core.raft.members().len() as f64);
    update_peer_gauges(core);
    core.features.iter().for_each(|feature| feature.update_gauges(core));
    core.node.update_copy_gauges();
    core.replication.update_gauges(core.auditing.broker.can_audit());
    metrics.set(Metric::RaftLogBytes, core.raft.log_bytes() as f64);
    if let Some(free) = core.raft.free_space() {
        metrics.set(Metric::RaftFreeBytes, free as f64);
    }
    match (core.raft.last_contact(), core.raft.time_since_leader()) {
        (Some(age), _) => metrics.observe_last_contact(age),
        // The leader is gone: its followers report the time since its last message.
        (None, Some(age)) => metrics.set(Metric::RaftLastContactSeconds, age.as_secs_f64()),
        (None, None) => metrics.clear(Metric::RaftLastContactSeconds),
    }
    if let Ok(keyring) = core.node.barrier.keyring() {
        metrics.set(Metric::BarrierTerm, f64::from(keyring.active()));
    }
    // In a simulation, all nodes share one process.
    if !core.runtime.trace.is_on()
        && let Some(process) = holdfast_base::runtime::real::read_process_stats()
    {
        for figure in [Metric::RuntimeAllocBytes, Metric::ProcessResidentBytes] {
            metrics.set(figure, process.resident as f64);
        }
        for figure in [Metric::RuntimeSysBytes, Metric::ProcessVirtualBytes] {
            metrics.set(figure, process.total as f64);
        }
        metrics.set(Metric::RuntimeThreads, process.threads as f64);
        metrics.set(Metric::ProcessCpu, process.cpu.as_secs_f64());
        metrics.set(Metric::ProcessVirtualMax, process.total_max.map_or(f64::INFINITY, |max| max as f64));
        #[cfg(not(madsim))]
        metrics.set(Metric::RuntimeTasks, tokio::runtime::Handle::current().metrics().num_alive_tasks() as f64);
        metrics.set(Metric::ProcessFiles, process.files as f64);
        metrics.set(Metric::ProcessFilesMax, process.files_max.map_or(f64::INFINITY, |max| max as f64));
    }
}

/// Updates the gauges about each member of the cluster.
pub(crate) fn update_peer_gauges(core: &Core) {
    let leads = core.raft.leader_term().is_some();
    let (term, last, applied) = core.raft.term_and_indexes();
    let own = core.raft.identity().incarnation();
    let mut behind = Vec::new();
    for member in core.raft.members() {
        if member.incarnation == own {
            let label = &[&*member.label];
            core.metrics.set_with_labels(Metric::PeerTerm, label, term as f64);
            core.metrics.set_with_labels(Metric::PeerCommitIndex, label, last as f64);
            core.metrics.set_with_labels(Metric::PeerAppliedIndex, label, applied as f64);
            core.metrics.set_with_labels(Metric::PeerPending, label, last.saturating_sub(applied) as f64);
        } else if let Some(lag) = core.raft.lag(member.incarnation).filter(|_| leads) {
            behind.push((vec![member.label], lag as f64));
        }
    }
    core.metrics.replace_series(Metric::FollowerBehind, behind);
}
