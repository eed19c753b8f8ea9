//! Runs the expiry, revocation and orphaning of tokens for child namespaces. Tenants take turns, one page at a time, so the
//! many tokens of one tenant do not delay the end of another's tokens and of their leases.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;

use crate::Core;
use crate::jobs::gate::ExpiryIndex;
use crate::jobs::scheduler::Scheduler;
use crate::jobs::signals::{Inbox, SCAN_PAUSE, Timetable};
use crate::jobs::tokens::{expire_tokens, finish_orphaning, finish_revocations};
use crate::jobs::{RoundResult, is_namespace_pressed, log_failure};
use holdfast_backend::logical::{Error, Result};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema::{self, Kind};
use holdfast_base::runtime::shares::TenantId;
use holdfast_base::sync::Mutex;
use holdfast_base::telemetry::LogThrottle;
use holdfast_node::token_store::queues;

/// Steps that run at the same time. Most steps are small, and their commits can share one write to the disk.
const SLOTS: usize = 8;

/// Runs as long as this node is active in the term.
pub(super) async fn remove_child_tokens(core: &Core, term: u64) {
    let inbox = core.job_signals.tokens.subscribe();
    let job = TokenJob { core, term, inbox, scheduler: Scheduler::new(SLOTS), throttle: LogThrottle::default() };
    let search: BoxFuture<'_, ()> = Box::pin(job.find_due_namespaces());
    let steps: BoxFuture<'_, ()> = Box::pin(job.scheduler.run(|namespace| job.run_paced_step(namespace)));
    futures_util::future::select(search, steps).await;
}

/// Each child with a key in [`queues`] is in the timetable or in the scheduler, unless the gate holds all its keys.
struct TokenJob<'a> {
    core: &'a Core,
    term: u64,
    inbox: Arc<Mutex<Inbox<Timetable<NamespaceId>>>>,
    scheduler: Scheduler<NamespaceId>,
    throttle: LogThrottle,
}

impl TokenJob<'_> {
    async fn find_due_namespaces(&self) {
        let (core, mut unread) = (self.core, Vec::new());
        while core.node.is_active_in(self.term) {
            if std::mem::take(&mut self.inbox.lock().needs_scan) {
                unread = queues::CHILD_PREFIXES.map(|prefix| (prefix.to_vec(), schema::prefix_end(&prefix))).to_vec();
            }
            let mut pause = core.runtime.limits.job_pause;
            if let Some((from, to)) = unread.pop() {
                match self.add_to_timetable(&from, &to).await {
                    Ok(next) => {
                        unread.extend(next.map(|next| (next, to)));
                        pause = SCAN_PAUSE;
                    }
                    Err(error) => {
                        tracing::debug!(%error, "search for the expired tokens of namespaces failed, will retry");
                        unread.push((from, to));
                    }
                }
            }
            let now = core.deletion_time();
            let due = self.inbox.lock().work.take_due(now);
            for namespace in due {
                // If the lookup fails, the step fails too, and reports the error.
                let tenant = self.tenant_of(namespace).await.unwrap_or_default();
                self.scheduler.add(tenant, namespace);
            }
            tokio::time::sleep(pause).await;
        }
    }

    /// Reads a page of keys. Returns the beginning of the next namespace's keys, so a scan reads at most one page of each.
    async fn add_to_timetable(&self, from: &[u8], to: &[u8]) -> Result<Option<Vec<u8>>> {
        let keys = self.core.raft.state().keys(from, to, self.core.runtime.limits.revoke_page).await?;
        for (namespace, at) in keys.iter().filter_map(|key| queues::parse_due_time(key)) {
            self.inbox.lock().work.add(namespace, at);
        }
        Ok(keys.last().map(|last| queues::range_end(last)).filter(|next| next.as_slice() < to))
    }

    async fn tenant_of(&self, namespace: NamespaceId) -> Result<TenantId> {
        let unsealed = self.core.node.require_unsealed().await?;
        self.core.mounts.tenant_of(&unsealed, namespace).await
    }

    /// Keeps the slot four times as long as the step took, unless a backlog presses.
    fn run_paced_step(&self, namespace: NamespaceId) -> BoxFuture<'_, Option<Duration>> {
        Box::pin(async move {
            let (mut round, began) = (RoundResult::default(), tokio::time::Instant::now());
            if let Err(error) = self.run_step(namespace, &mut round).await {
                round.add(Err(error));
            }
            for error in &round.failures {
                log_failure(self.core, &self.throttle, &"ChildTokens", error);
            }
            let job_pause = self.core.runtime.limits.job_pause;
            if !is_namespace_pressed(self.core, namespace) {
                tokio::time::sleep((4 * began.elapsed()).min(job_pause)).await;
            }
            if round.busy { Some(Duration::ZERO) } else { (!round.failures.is_empty()).then_some(job_pause) }
        })
    }

    async fn run_step(&self, namespace: NamespaceId, round: &mut RoundResult) -> Result<()> {
        let (core, term, limits) = (self.core, self.term, self.core.runtime.limits);
        let unsealed = &core.node.require_unsealed().await?;
        round.add(fit_page(limits.revoke_page, |page| expire_tokens(core, unsealed, namespace, term, page)).await);
        round.add(
            fit_page(limits.children_page, |page| finish_revocations(core, unsealed, namespace, term, page)).await,
        );
        round.add(fit_page(limits.revoke_page, |page| finish_orphaning(core, unsealed, namespace, term, page)).await);
        let all = queues::key_in(namespace, schema::key(Kind::TokenExpiry, b""));
        let next = ExpiryIndex::Tokens(namespace).next(core, &all).await?;
        if let Some((at, _)) = next.and_then(|key| queues::parse_expiry(&key)) {
            self.inbox.lock().work.add(namespace, at);
        }
        Ok(())
    }
}

/// Takes one step, with a page that fits into a log entry.
async fn fit_page<F: Future<Output = Result<bool>>>(mut page: usize, step: impl Fn(usize) -> F) -> Result<bool> {
    loop {
        match step(page).await {
            Err(Error::EntryTooLarge) if page > 1 => page /= 2,
            done => return done,
        }
    }
}
