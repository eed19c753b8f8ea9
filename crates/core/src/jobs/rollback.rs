//! Undoes changes in other services that a request began and did not finish.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};

use crate::Core;
use crate::jobs::SHORT_PAUSE;
use crate::jobs::gate::list_intents;
use crate::jobs::scheduler::{Scheduler, tenant_of_mount};
use holdfast_backend::logical::Error;
use holdfast_base::limits::tenant::UNFINISHED_CHANGES;
use holdfast_base::records::schema::Kind;
use holdfast_base::runtime::failpoint::mark;
use holdfast_base::runtime::shares::TenantId;
use holdfast_node::lease::MountId;

/// Undoes unfinished external changes, of this node and of earlier active nodes, as long as this node is active in the
/// term. Several mounts are processed at the same time: a service that is down does not delay the others.
pub(crate) async fn undo_unfinished_changes(core: &Core, term: u64) {
    let scheduler = Scheduler::new(core.runtime.limits.lease_mounts_at_once);
    let search: BoxFuture<'_, ()> = Box::pin(find_due_mounts(core, term, &scheduler));
    let steps: BoxFuture<'_, ()> = Box::pin(scheduler.run(|mount| undo_page(core, term, mount)));
    futures_util::future::select(search, steps).await;
}

async fn find_due_mounts(core: &Core, term: u64, scheduler: &Scheduler<MountId>) {
    while core.node.is_active_in(term) {
        match core.raft.state().all_keys(&[Kind::Intent as u8]).await {
            Ok(keys) => {
                let keys = BTreeSet::from_iter(keys);
                for mount in core.mounts.intents.due_by_mount(&keys, core.runtime.clock.boot()).into_keys() {
                    scheduler.add_mount(core, mount).await;
                }
                let tenants = find_tenants_at_limit(core, &keys).await;
                *core.limits.storage.tenants_at_intent_limit.lock() = tenants;
            }
            Err(error) => tracing::debug!(%error, "search for unfinished external changes failed, will retry"),
        }
        // Each search reads the keys of all intents.
        tokio::time::sleep(SHORT_PAUSE).await;
        let _ = tokio::time::timeout(core.runtime.limits.job_pause, core.job_signals.intent_stored.notified()).await;
    }
}

async fn find_tenants_at_limit(core: &Core, keys: &BTreeSet<Bytes>) -> BTreeSet<TenantId> {
    if keys.len() < UNFINISHED_CHANGES {
        return BTreeSet::new();
    }
    let (mut by_mount, mut by_tenant) = (BTreeMap::<MountId, usize>::new(), BTreeMap::<TenantId, usize>::new());
    for mount in keys.iter().filter_map(|key| key[1..].first_chunk::<16>()) {
        *by_mount.entry(*mount).or_default() += 1;
    }
    for (mount, count) in by_mount {
        if let Some(tenant) = tenant_of_mount(core, &mount).await {
            *by_tenant.entry(tenant).or_default() += count;
        }
    }
    by_tenant.into_iter().filter(|(_, count)| *count >= UNFINISHED_CHANGES).map(|(tenant, _)| tenant).collect()
}

/// Returns `None` if the mount has no due intent. After a failed read, the next search finds the mount again.
fn undo_page(core: &Core, term: u64, mount: MountId) -> BoxFuture<'_, Option<Duration>> {
    Box::pin(async move {
        let began = tokio::time::Instant::now();
        let keys = list_intents(core, &mount).await.ok()?;
        let mut due = core.mounts.intents.due_among(&keys, core.runtime.clock.boot());
        let mut keys = due.remove(&mount).filter(|_| core.node.is_active_in(term))?;
        keys.truncate(core.runtime.limits.intents_page);
        // A service that refuses at once must not make the job read the keys all the time.
        let pause = (4 * began.elapsed()).min(core.runtime.limits.job_pause);
        undo_intents(core, term, &keys).await;
        Some(pause)
    })
}

/// Undoes the first change, and then several at a time. It stops after a failure: the rest probably needs the same service.
/// The rest is tried before the failed one is retried.
async fn undo_intents(core: &Core, term: u64, keys: &[Bytes]) {
    let Some((first, others)) = keys.split_at_checked(1) else { return };
    for some in std::iter::once(first).chain(others.chunks(core.runtime.limits.leases_at_once)) {
        if join_all(some.iter().map(|key| undo_intent(core, term, key))).await.contains(&false) {
            return;
        }
    }
}

/// Returns false after a failure.
async fn undo_intent(core: &Core, term: u64, key: &Bytes) -> bool {
    let undone = async {
        let unsealed = core.node.require_unsealed().await?;
        core.mounts.undo_intent(&unsealed, Some(term), key, false).await
    };
    match undone.await {
        Ok(()) => {}
        Err(Error::Conflict) => mark("rollback-conflicts"),
        Err(error) => {
            tracing::warn!(%error, "rollback of an external change failed, will retry");
            core.mounts.intents.record_failure(key, core.runtime.clock.boot());
            return false;
        }
    }
    true
}
