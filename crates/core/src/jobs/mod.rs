//! Background jobs of the active node: expiry, unfinished revocations, data of disabled mounts, key rotation. Each step
//! is small, and its commit fails if the Raft term has changed. Unfinished work is marked in the state, so the next
//! active node continues it.

pub(crate) mod aliases;
pub(crate) mod backlog;
mod bounded_counts;
mod child_tokens;
mod children;
pub mod gate;
pub mod gauges;
pub mod key_rotation;
pub(crate) mod leases;
mod memberships;
pub mod mount_recovery;
pub(crate) mod mount_transfer;
pub(crate) mod mounts;
pub(crate) mod namespaces;
mod paced;
pub(crate) mod prefix_revocation;
mod references;
pub(crate) mod revocable_leases;
pub(crate) mod rollback;
mod scheduler;
pub(crate) mod signals;
pub(crate) mod tokens;
pub(crate) mod usage;
pub(crate) mod versions;

pub use mounts::CLOSING_MARK;

use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::sync::watch;

use crate::Core;
use crate::jobs::backlog::Queue;
use crate::jobs::child_tokens::remove_child_tokens;
use crate::jobs::children::run_child_tasks;
use crate::jobs::key_rotation::rotate_if_due;
use crate::jobs::leases::revoke_due_leases;
use crate::jobs::paced::{PacedJob, repeat_paced_job};
use crate::jobs::rollback::undo_unfinished_changes;
use crate::jobs::usage::{count_usage_periodically, track_lease_counts};
use crate::jobs::versions::record_version;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::runtime::failpoint::{mark, plant};
use holdfast_base::runtime::meter::Meter;
use holdfast_base::telemetry::LogThrottle;
use holdfast_node::state::UnsealedKeys;

/// Pause after a round with work, or with a conflict.
const SHORT_PAUSE: Duration = Duration::from_millis(10);

/// Maximum pause after a step. A longer step has waited for a disk or a quorum, and so took no time from requests.
const STEP_PAUSE_MAX: Duration = Duration::from_secs(1);

/// Result of one round through all jobs.
#[derive(Default)]
struct RoundResult {
    /// Whether a job has more to do.
    busy: bool,
    failures: Vec<Error>,
}

impl RoundResult {
    /// Adds the result of one job: whether it has more to do.
    fn add(&mut self, done: Result<bool>) {
        match done {
            Ok(busy) => self.busy |= busy,
            // Another request changed the records in the meantime: the next round tries again.
            Err(Error::Conflict) => {
                mark("job-conflicts");
                self.busy = true
            }
            Err(error) => self.failures.push(error),
        }
    }
}

/// Runs the jobs until the term ends or the mode of replication changes. A DR secondary looks only after its members:
/// tokens, leases and accounts in other services belong to the primary.
pub(crate) async fn run_jobs(core: Core, term: u64) {
    let turn = core.raft.state().site().standing.turn;
    let is_serving = core.replication.confirm_serving().await;
    plant!("secondary-runs-jobs", let is_serving = true);
    let mut jobs: BoxFuture<'_, ()> = match is_serving {
        _ if core.runtime.is_rehearsal() => Box::pin(run_rehearsal_jobs(&core, term)),
        true => Box::pin(run_all_jobs(&core, term)),
        false => Box::pin(run_rounds(&core, term, JobScope::Members)),
    };
    tokio::select! {
        biased;
        // A demoted primary closes its sessions with other services.
        () = core.raft.state().wait_for_mode_change(turn) => core.mounts.memory.clear(),
        () = Meter::new(&core.runtime, 0).run_without_slots(jobs.as_mut()) => {}
    }
}

/// The jobs that run.
#[derive(Clone, Copy)]
enum JobScope<'a> {
    /// Each round also starts the paced jobs, which listen to this channel.
    All(&'a watch::Sender<()>),
    Members,
    /// Only the jobs that make the data of a snapshot readable.
    Rehearsal,
}

async fn run_rehearsal_jobs(core: &Core, term: u64) {
    let rounds: BoxFuture<'_, ()> = Box::pin(run_rounds(core, term, JobScope::Rehearsal));
    let children: BoxFuture<'_, ()> = Box::pin(run_child_tasks(core, term));
    futures_util::future::select(rounds, children).await;
}

async fn run_all_jobs(core: &Core, term: u64) {
    crate::journal::peers::confirm_clock(core).await;
    // The first backups after a promotion or a recovery must name it. Each round tries again.
    if let Ok(unsealed) = core.node.require_unsealed().await {
        let _ = core.node.record_history(&unsealed, term).await;
    }
    let rounds = watch::Sender::new(());
    let mut jobs: Vec<BoxFuture<'_, ()>> = vec![
        Box::pin(run_rounds(core, term, JobScope::All(&rounds))),
        Box::pin(revoke_due_leases(core, term)),
        Box::pin(gate::time_pauses(core, term)),
        Box::pin(undo_unfinished_changes(core, term)),
        Box::pin(run_child_tasks(core, term)),
        Box::pin(remove_child_tokens(core, term)),
        Box::pin(count_usage_periodically(core)),
        Box::pin(track_lease_counts(core)),
    ];
    for job in PacedJob::ALL {
        jobs.push(Box::pin(repeat_paced_job(core, term, job, rounds.subscribe())));
    }
    jobs.extend(core.features.iter().flat_map(|feature| feature.jobs(core, term)));
    futures_util::future::select_all(jobs).await;
}

fn log_failure(core: &Core, throttle: &LogThrottle, job: &dyn std::fmt::Display, error: &Error) {
    // Other errors, such as a lost leadership, are temporary and are logged elsewhere.
    let is_news = matches!(error, Error::Internal(_) | Error::EntryTooLarge);
    match is_news && throttle.allows(&core.runtime.clock, &error.to_string()) {
        true => tracing::warn!(%job, %error, "background job failed, will retry"),
        false => tracing::debug!(%job, %error, "background job failed, will retry"),
    }
}

async fn run_rounds(core: &Core, term: u64, scope: JobScope<'_>) {
    let (mut version_noted, throttle) = (false, LogThrottle::default());
    let pause = core.runtime.limits.job_pause;
    while core.node.is_active_in(term) {
        let mut round = RoundResult::default();
        core.backlogs.remove_abandoned();
        if let Err(error) = run_round(core, term, scope, &mut version_noted, &mut round).await {
            round.add(Err(error));
        }
        for error in &round.failures {
            log_failure(core, &throttle, &"Round", error);
        }
        match round {
            RoundResult { busy: true, .. } => tokio::time::sleep(SHORT_PAUSE).await,
            RoundResult { failures, .. } if !failures.is_empty() => tokio::time::sleep(pause).await,
            _ => drop(tokio::time::timeout(pause, core.node.work_signal.notified()).await),
        }
    }
}

fn is_namespace_pressed(core: &Core, namespace: NamespaceId) -> bool {
    core.backlogs.is_pressed(|queue| match queue {
        Queue::Tokens(own) | Queue::Revocations(own) | Queue::Mount(own, _) => own == namespace,
        Queue::Leases(_) => false,
    })
}

/// Leaves time to requests. `pause` is a multiple of the time that the step took.
async fn pause_after_step(pause: Duration) {
    tokio::time::sleep(pause.min(STEP_PAUSE_MAX)).await;
}

/// Runs the short jobs, and starts the paced ones. The other jobs run even if one fails.
async fn run_round(
    core: &Core,
    term: u64,
    scope: JobScope<'_>,
    version_noted: &mut bool,
    round: &mut RoundResult,
) -> Result<()> {
    let _keys_stay = match scope {
        JobScope::Members => Some(core.replication.keys_stay.lock().await),
        JobScope::All(_) | JobScope::Rehearsal => None,
    };
    let unsealed = core.node.require_unsealed().await?;
    core.state.linearize().await?;
    if !*version_noted {
        record_version(core, &unsealed, term).await?;
        *version_noted = true;
    }
    let unsealed = &unsealed;
    if let JobScope::Members = scope {
        run_membership_jobs(core, unsealed, term, round).await;
        return Ok(());
    }
    round.add(core.node.record_history(unsealed, term).await.map(|()| false));
    round.add(core.limits.sync_lockouts(unsealed, term).await.map(|()| false));
    let JobScope::All(rounds) = scope else {
        round.add(PacedJob::UpgradeMounts.run(core, unsealed, term).await);
        return Ok(());
    };
    rounds.send_replace(());
    run_membership_jobs(core, unsealed, term, round).await;
    round.add(rotate_if_due(core, unsealed, term).await.map(|()| false));
    Ok(())
}

async fn run_membership_jobs(core: &Core, unsealed: &UnsealedKeys, term: u64, round: &mut RoundResult) {
    round.add(core.node.finish_removals(unsealed).await);
    round.add(core.node.sign_old_cluster_grants(unsealed).await);
    round.add(core.node.record_finished_seals(unsealed).await.map(|()| false));
    round.add(core.node.remove_dead_member(unsealed, term).await);
    round.add(core.node.promote_learners(unsealed).await);
    round.add(core.node.restore_non_voters(unsealed).await);
    // A node takes a new name only while it is alone: other members may know it by the old name, and names must be
    // unique.
    if core.raft.is_alone() && core.raft.outdated_label().is_some() {
        round.add(core.raft.update_label().await.map(|()| false).map_err(Error::from));
    }
}
