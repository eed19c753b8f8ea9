//! Background jobs of the active node: expiry, unfinished revocations, data of disabled mounts, key rotation. Each step
//! is small, and its commit fails if the Raft term has changed. Unfinished work is marked in the state, so the next
//! active node continues it.

pub(crate) mod aliases;
pub(crate) mod gauges;
pub(crate) mod key_rotation;
pub(crate) mod leases;
pub(crate) mod mounts;
pub(crate) mod rollback;
pub(crate) mod tokens;
pub(crate) mod usage;
pub(crate) mod versions;

use std::time::Duration;

use futures_util::future::BoxFuture;

use crate::core::Core;
use crate::core::jobs::aliases::hash_alias_keys;
use crate::core::jobs::key_rotation::rotate_if_worn;
use crate::core::jobs::leases::{end_leases, finish_prefix_revocations};
use crate::core::jobs::mounts::{delete_disabled_mounts, tick_backends, upgrade_mounts};
use crate::core::jobs::rollback::undo_leftovers;
use crate::core::jobs::tokens::{expire_tokens, finish_orphaning, finish_revocations, finish_tidying};
use crate::core::jobs::usage::{count_use, follow_leases};
use crate::core::jobs::versions::note_version;
use crate::core::snapshots::schedule::snapshot_regularly;
use crate::logical::{Error, Result};
use crate::node::admit::promote_learners;
use crate::node::autopilot::remove_dead;
use crate::node::non_voters::keep_non_voters;
use crate::runtime::failpoint::{mark, mutant};
use crate::state::Unsealed;
use crate::telemetry::LogThrottle;

/// Pause after a round with work, or with a conflict.
const SHORT_PAUSE: Duration = Duration::from_millis(10);

/// Result of one round through all jobs.
#[derive(Default)]
struct Round {
    /// Whether a job has more to do.
    busy: bool,
    failures: Vec<Error>,
}

impl Round {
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
pub(crate) async fn work(core: Core, term: u64) {
    let turn = core.raft.state().site().standing.turn;
    let jobs: BoxFuture<'_, ()> = match core.replication.serves().await || mutant("secondary-runs-jobs") {
        true => Box::pin(work_on_all(&core, term)),
        false => Box::pin(work_through(&core, term, Scope::Members)),
    };
    tokio::select! {
        biased;
        // A demoted primary closes its sessions with other services.
        () = core.raft.state().turned(turn) => core.mounts.memory.forget(),
        () = jobs => {}
    }
}

/// The jobs that run.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    All,
    Members,
}

async fn work_on_all(core: &Core, term: u64) {
    // The futures are boxed: the compiler cannot prove that all of them in one future are `Send`.
    let through: BoxFuture<'_, ()> = Box::pin(work_through(core, term, Scope::All));
    let leases: BoxFuture<'_, ()> = Box::pin(end_leases(core, term));
    let leftovers: BoxFuture<'_, ()> = Box::pin(undo_leftovers(core, term));
    let usage: BoxFuture<'_, ()> = Box::pin(count_use(core));
    let lease_counts: BoxFuture<'_, ()> = Box::pin(follow_leases(core));
    let snapshots: BoxFuture<'_, ()> = Box::pin(snapshot_regularly(core, term));
    tokio::select! {
        biased;
        () = through => {}
        () = leases => {}
        () = leftovers => {}
        () = usage => {}
        () = lease_counts => {}
        () = snapshots => {}
    }
}

async fn work_through(core: &Core, term: u64, scope: Scope) {
    let (mut version_noted, throttle) = (false, LogThrottle::default());
    let pause = core.runtime.limits.job_pause;
    while core.node.is_active_in(term) {
        let mut round = Round::default();
        if let Err(error) = work_once(core, term, scope, &mut version_noted, &mut round).await {
            round.add(Err(error));
        }
        for error in &round.failures {
            // Other errors, such as a lost leadership, are temporary and are logged elsewhere.
            let is_news = matches!(error, Error::Internal(_) | Error::EntryTooLarge);
            match is_news && throttle.allows(&core.runtime.clock, &error.to_string()) {
                true => tracing::warn!(%error, "background job failed, will retry"),
                false => tracing::debug!(%error, "background job failed, will retry"),
            }
        }
        match round {
            Round { busy: true, .. } => tokio::time::sleep(SHORT_PAUSE).await,
            Round { failures, .. } if !failures.is_empty() => tokio::time::sleep(pause).await,
            _ => drop(tokio::time::timeout(pause, core.node.work_came.notified()).await),
        }
    }
}

/// Takes a limited number of steps of one job while it has work. Returns whether there was any. The steps take at most a
/// fifth of the time, so that requests are served first. `step` gets the number of records to process: `page`, or less
/// if the result does not fit into one log entry.
async fn steps<F>(core: &Core, term: u64, mut page: usize, step: impl Fn(usize) -> F) -> Result<bool>
where
    F: Future<Output = Result<bool>>,
{
    for taken in 0..core.runtime.limits.job_steps {
        let began = tokio::time::Instant::now();
        if !core.node.is_active_in(term) {
            return Ok(taken > 0);
        }
        let busy = match step(page).await {
            Err(Error::EntryTooLarge) if page > 1 => {
                page /= 2;
                true
            }
            done => done?,
        };
        if !busy {
            return Ok(taken > 0);
        }
        tokio::time::sleep(4 * began.elapsed()).await;
    }
    Ok(true)
}

/// Takes some steps of each job. The other jobs run even if one fails.
async fn work_once(core: &Core, term: u64, scope: Scope, version_noted: &mut bool, round: &mut Round) -> Result<()> {
    let _keys_stay = match scope {
        Scope::Members => Some(core.replication.keys_stay.lock().await),
        Scope::All => None,
    };
    let unsealed = core.node.unsealed().await?;
    core.state.linearize().await?;
    if !*version_noted {
        note_version(core, &unsealed, term).await?;
        *version_noted = true;
    }
    let (unsealed, limits) = (&unsealed, core.runtime.limits);
    if scope == Scope::Members {
        tend_members(core, unsealed, term, round).await;
        return Ok(());
    }
    round.add(core.limits.hand_on_lockouts(unsealed, term).await.map(|()| false));
    round.add(steps(core, term, limits.revoke_page, |page| expire_tokens(core, unsealed, term, page)).await);
    round.add(steps(core, term, limits.children_page, |page| finish_revocations(core, unsealed, term, page)).await);
    round.add(steps(core, term, limits.revoke_page, |page| finish_orphaning(core, unsealed, term, page)).await);
    round.add(steps(core, term, limits.tidy_page, |page| finish_tidying(core, unsealed, term, page)).await);
    round
        .add(steps(core, term, limits.revoke_page, |page| finish_prefix_revocations(core, unsealed, term, page)).await);
    round.add(steps(core, term, 1, |_| delete_disabled_mounts(core, unsealed, term)).await);
    round.add(
        steps(core, term, limits.revoke_page, |page| core.access.remove_ended_policies(unsealed, term, page)).await,
    );
    round.add(steps(core, term, 1, |_| tick_backends(core, unsealed, term)).await);
    tend_members(core, unsealed, term, round).await;
    round.add(rotate_if_worn(core, unsealed, term).await.map(|()| false));
    round.add(steps(core, term, 1, |_| upgrade_mounts(core, unsealed, term)).await);
    round.add(steps(core, term, limits.tick_page, |page| hash_alias_keys(core, unsealed, term, page)).await);
    Ok(())
}

async fn tend_members(core: &Core, unsealed: &Unsealed, term: u64, round: &mut Round) {
    round.add(core.node.finish_removals(unsealed).await);
    round.add(core.node.sign_for_old_clusters(unsealed).await);
    round.add(remove_dead(&core.node, unsealed, term).await);
    round.add(promote_learners(&core.node, unsealed).await);
    round.add(keep_non_voters(&core.node, unsealed).await);
    // A node takes a new name only while it is alone: other members may know it by the old name, and names must be
    // unique.
    if core.raft.is_alone() && core.raft.outdated_label().is_some() {
        round.add(core.raft.take_label().await.map(|()| false).map_err(Error::from));
    }
}
