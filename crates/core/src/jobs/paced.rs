//! The root's jobs that may take long. Each runs on its own and in small steps, so none waits for another.

use futures_util::future::BoxFuture;
use tokio::sync::watch;

use crate::Core;
use crate::jobs::{
    RoundResult, SHORT_PAUSE, aliases, is_namespace_pressed, log_failure, memberships, mount_recovery, mounts,
    pause_after_step, prefix_revocation, references, tokens,
};
use holdfast_backend::logical::{Error, Result};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::telemetry::LogThrottle;
use holdfast_node::state::UnsealedKeys;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PacedJob {
    ExpireTokens,
    FinishRevocations,
    FinishOrphaning,
    TidyTokens,
    RevokePrefixes,
    RecoverMount,
    DeleteMounts,
    ExpirePolicies,
    PeriodicWork,
    UpgradeMounts,
    MigrateAliases,
    IndexTokenPaths,
    IndexReferences,
    StoreMembers,
}

impl PacedJob {
    pub const ALL: [PacedJob; 14] = [
        PacedJob::ExpireTokens,
        PacedJob::FinishRevocations,
        PacedJob::FinishOrphaning,
        PacedJob::TidyTokens,
        PacedJob::RevokePrefixes,
        PacedJob::RecoverMount,
        PacedJob::DeleteMounts,
        PacedJob::ExpirePolicies,
        PacedJob::PeriodicWork,
        PacedJob::UpgradeMounts,
        PacedJob::MigrateAliases,
        PacedJob::IndexTokenPaths,
        PacedJob::IndexReferences,
        PacedJob::StoreMembers,
    ];

    /// Returns the usual number of records in a step.
    fn page(self, core: &Core) -> usize {
        let limits = core.runtime.limits;
        match self {
            PacedJob::ExpireTokens
            | PacedJob::FinishOrphaning
            | PacedJob::RevokePrefixes
            | PacedJob::ExpirePolicies => limits.revoke_page,
            PacedJob::FinishRevocations => limits.children_page,
            PacedJob::TidyTokens => limits.tidy_page,
            PacedJob::RecoverMount | PacedJob::IndexTokenPaths => limits.scan_page,
            PacedJob::MigrateAliases | PacedJob::IndexReferences | PacedJob::StoreMembers => limits.tick_page,
            PacedJob::DeleteMounts | PacedJob::PeriodicWork | PacedJob::UpgradeMounts => 1,
        }
    }

    /// Returns whether there was any work.
    fn step<'a>(self, core: &'a Core, keys: &'a UnsealedKeys, term: u64, page: usize) -> BoxFuture<'a, Result<bool>> {
        let root = NamespaceId::ROOT;
        match self {
            PacedJob::ExpireTokens => scoped(tokens::expire_tokens(core, keys, root, term, page)),
            PacedJob::FinishRevocations => scoped(tokens::finish_revocations(core, keys, root, term, page)),
            PacedJob::FinishOrphaning => scoped(tokens::finish_orphaning(core, keys, root, term, page)),
            PacedJob::TidyTokens => scoped(tokens::finish_tidying(core, keys, term, page)),
            PacedJob::RevokePrefixes => scoped(prefix_revocation::finish_prefix_revocations(core, keys, term, page)),
            PacedJob::RecoverMount => scoped(mount_recovery::continue_recovery(core, keys, term, page)),
            PacedJob::DeleteMounts => scoped(mounts::delete_disabled_mounts(core, keys, term)),
            PacedJob::ExpirePolicies => {
                scoped(core.access.remove_expired_policies(keys, (term, core.deletion_time()), page))
            }
            PacedJob::PeriodicWork => scoped(mounts::run_periodic_work(core, keys, term)),
            PacedJob::UpgradeMounts => scoped(mounts::upgrade_mounts(core, keys, term)),
            PacedJob::MigrateAliases => scoped(aliases::migrate_aliases(core, keys, term, page)),
            PacedJob::IndexTokenPaths => scoped(prefix_revocation::index_token_paths(core, keys, term, page)),
            PacedJob::IndexReferences => scoped(references::index_references(core, keys, term, page)),
            PacedJob::StoreMembers => scoped(memberships::store_pending_members(core, keys, term, page)),
        }
    }

    /// Takes a limited number of steps while there is work, and returns whether there was any. The steps take a fifth of the
    /// time unless a [`backlog`](super::backlog) presses. A page is halved if its result does not fit into one log entry.
    pub async fn run(self, core: &Core, unsealed: &UnsealedKeys, term: u64) -> Result<bool> {
        // Clients are waiting for a mount that is being recovered, so its copy gets half of the time.
        let (mut page, pause_factor) = (self.page(core), if self == PacedJob::RecoverMount { 1 } else { 4 });
        for taken in 0..core.runtime.limits.job_steps {
            let began = tokio::time::Instant::now();
            if !core.node.is_active_in(term) {
                return Ok(taken > 0);
            }
            match self.step(core, unsealed, term, page).await {
                Err(Error::EntryTooLarge) if page > 1 => page /= 2,
                Ok(true) => {}
                done => return done.map(|_| taken > 0),
            }
            if !is_namespace_pressed(core, NamespaceId::ROOT) {
                pause_after_step(pause_factor * began.elapsed()).await;
            }
            tokio::task::yield_now().await;
        }
        Ok(true)
    }
}

/// The simulator knows a step by the name of its function.
fn scoped<'a, F: Future<Output = Result<bool>> + Send + 'a>(step: F) -> BoxFuture<'a, Result<bool>> {
    Box::pin(holdfast_raft::in_scope!(std::any::type_name::<F>(), step))
}

/// Runs a job after each round until it has no more work. The round has confirmed that this node leads.
pub(super) async fn repeat_paced_job(core: &Core, term: u64, job: PacedJob, mut rounds: watch::Receiver<()>) {
    let throttle = LogThrottle::default();
    while rounds.changed().await.is_ok() {
        loop {
            let mut result = RoundResult::default();
            result.add(async { job.run(core, &core.node.require_unsealed().await?, term).await }.await);
            result.failures.iter().for_each(|error| log_failure(core, &throttle, &format_args!("{job:?}"), error));
            if !result.busy || !core.node.is_active_in(term) {
                break;
            }
            tokio::time::sleep(SHORT_PAUSE).await;
        }
    }
}
