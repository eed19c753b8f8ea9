//! Upgrades KV mounts from version 1 to 2, runs the periodic work of backends, and deletes the data of disabled mounts.
//!
//! An upgrade turns each object into the first version of a key. The commit that changes the mount's option also marks
//! the mount as upgrading; from then on, requests cannot read or write its data. The active node moves the objects page
//! by page, and each commit deletes them at their old place. So the objects that are left there are the remaining work,
//! also for the next active node. The last commit removes the mark.

use std::fmt::Display;
use std::time::Duration;

use bytes::Bytes;

use crate::Core;
use crate::jobs::backlog::{Queue, Step};
use crate::jobs::gate::admits_rotation;
use crate::jobs::leases::{expire_mount_leases, has_leases};
use crate::jobs::memberships::end_memberships;
use crate::jobs::mount_transfer;
use holdfast_backend::logical::{Error, Request, Result};
use holdfast_backend::{Description, ExternalIntent, MountCache, MountTxn};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema::{self, Kind};
use holdfast_base::runtime::UnixTime;
use holdfast_base::runtime::failpoint::{mark_if, plant};
use holdfast_base::telemetry::Metric;
use holdfast_kv::{kv1, kv2};
use holdfast_node::lease::MountId;
use holdfast_node::mounts::intents::{StoredIntent, encode};
use holdfast_node::mounts::table::{Mount, MountClass, read_mount};
use holdfast_node::mounts::view::MountView;
use holdfast_node::namespace;
use holdfast_node::state::UnsealedKeys;
use holdfast_node::state::views::VersionedRecord;
use holdfast_raft::barrier::BarrierTxn;

/// Pages of intents that the periodic work of a mount starts ahead of their results.
const WAITING_PAGES: usize = 32;

/// Marks the data of a mount that was disabled for good. The source of a move is disabled too, but its keys stay in use.
pub const CLOSING_MARK: &str = "closing-mark";

/// Periodic work that has been due for longer is reported.
const LATE: Duration = Duration::from_secs(60);

/// Moves a page of objects in each mount of the root that is being upgraded. Returns whether there was such a mount.
pub(crate) async fn upgrade_mounts(core: &Core, unsealed: &UnsealedKeys, term: u64) -> Result<bool> {
    let router = core.mounts.table_of(unsealed, NamespaceId::ROOT).await?;
    let (mut busy, mut failure) = (false, None);
    for found in router.all(MountClass::Secret).filter(|found| found.record.upgrading && !found.record.is_moving()) {
        // A failure does not stop the upgrades of other mounts.
        match upgrade_page(core, unsealed, term, found).await {
            Ok(()) => busy = true,
            Err(error) => failure = Some(error),
        }
    }
    failure.map_or(Ok(busy), Err)
}

async fn upgrade_page(core: &Core, unsealed: &UnsealedKeys, term: u64, mount: &VersionedRecord<Mount>) -> Result<()> {
    let limits = core.runtime.limits;
    let mut txn = begin_upgrade(core, unsealed, term, mount);
    let root = schema::mount_prefix(mount.record.namespace, &mount.record.uuid);
    let from = [root.as_slice(), kv1::DATA.as_bytes()].concat();
    let keys = core.raft.state().keys(&from, &schema::prefix_end(&from), limits.upgrade_page_keys).await?;
    if keys.is_empty() {
        let done = Mount { upgrading: false, ..Mount::clone(&mount.record) };
        done.store(&mut txn)?;
        return core.state.commit(txn).await;
    }
    let now = core.runtime.clock.now();
    let mut bytes = 0;
    for key in &keys {
        let path = std::str::from_utf8(&key[from.len()..]).map_err(|_| Error::Internal("a key is no text".into()))?;
        // This read is not part of the transaction: no other writer changes these keys, and one object may fill a whole
        // log entry.
        let Some(stored) = core.raft.state().get(key).await? else { continue };
        let is_large = stored.value.len() > limits.upgrade_page_bytes;
        bytes += 4 * key.len() + stored.value.len();
        if mark_if("upgrade-second-page", bytes > limits.upgrade_page_bytes && key != &keys[0]) {
            break;
        }
        let object = Bytes::from_owner(unsealed.keyring.open(key, &stored.value)?);
        let mut view = MountView::new(&mut txn, mount.record.namespace, &mount.record.uuid);
        kv2::upgrade::put_data(&mut view, path, &object);
        if is_large {
            core.state.commit(txn).await?;
            txn = begin_upgrade(core, unsealed, term, mount);
        }
        let mut view = MountView::new(&mut txn, mount.record.namespace, &mount.record.uuid);
        kv2::upgrade::put_metadata(&mut view, path, now);
        txn.delete(key.clone());
    }
    core.state.commit(txn).await
}

fn begin_upgrade(core: &Core, unsealed: &UnsealedKeys, term: u64, mount: &VersionedRecord<Mount>) -> BarrierTxn {
    let mut txn = core.state.begin_job(unsealed, NamespaceId::new(mount.record.namespace), term);
    txn.expect_revision(&mount.record.key(), mount.revision);
    txn
}

/// Takes one step of the periodic work of each of the root's mounts where it is due. Returns whether there is more to do.
pub(crate) async fn run_periodic_work(core: &Core, unsealed: &UnsealedKeys, term: u64) -> Result<bool> {
    let router = core.mounts.table_of(unsealed, NamespaceId::ROOT).await?;
    let now = core.runtime.clock.boot();
    let (mut busy, rotates, memory) = (false, admits_rotation(core).await?, &core.mounts.memory);
    for found in router.all(MountClass::Secret).chain(router.all(MountClass::Auth)) {
        let mount = &found.record;
        let backend = core.mounts.describe(mount);
        if backend.periodic.is_none()
            || mount.upgrading
            // The work stays due, so that it begins as soon as the pause ends.
            || backend.rotates_by_schedule && !rotates
            || !memory.begin_tick(mount.uuid, backend.tick_every, now)
        {
            continue;
        }
        let mut txn = core.state.begin_job(unsealed, NamespaceId::new(mount.namespace), term);
        txn.expect_revision(&mount.key(), found.revision);
        let next = match tick_unless_idle(core, unsealed, txn, mount, &backend).await {
            Ok(None) => Duration::MAX,
            Ok(Some(pause)) => now + pause,
            Err(Error::Conflict) => now,
            // A failure does not stop the work of other mounts.
            Err(_) => now + core.runtime.limits.job_pause,
        };
        memory.set_next_tick(&mount.uuid, next);
        busy |= next == now;
    }
    Ok(busy)
}

/// Takes one step of the periodic work of a child's mount. Returns the pause before the next step, or `None` if there is no
/// work until the mount or its data is written.
pub(super) async fn tick_child_mount(
    core: &Core,
    unsealed: &UnsealedKeys,
    term: u64,
    uuid: &MountId,
) -> Result<Option<Duration>> {
    let Some(namespace) = core.mounts.namespaces.of_mount(unsealed, uuid).await? else { return Ok(None) };
    let mut txn = core.state.begin_job(unsealed, namespace, term);
    let mount = read_mount(&mut txn, uuid).await?.filter(|mount| !mount.disabling && !mount.upgrading);
    let Some(mount) = mount else { return Ok(None) };
    tick_unless_idle(core, unsealed, txn, &mount, &core.mounts.describe(&mount)).await
}

/// Returns the pause before the next step, or `None` if there is no work until the mount's data is written. `txn` has the
/// mount in its read set.
async fn tick_unless_idle(
    core: &Core,
    unsealed: &UnsealedKeys,
    txn: BarrierTxn,
    mount: &Mount,
    backend: &Description<'_>,
) -> Result<Option<Duration>> {
    let Some(periodic) = backend.periodic else { return Ok(None) };
    let step = async {
        // An idle mount gets no memory.
        let (request, kept) = (Request::internal(&mount.path), MountCache::default());
        let mut reads = core.state.begin_in(unsealed, txn.namespace());
        let mut view = MountView::new(&mut reads, mount.namespace, &mount.uuid);
        if periodic.is_idle(core.mounts.call_context(&request, mount, "", &mut view, &kept)).await? {
            core.backlogs.remove(Queue::Mount(txn.namespace(), mount.uuid));
            return Ok(None);
        }
        let more = tick(core, unsealed, txn, mount, backend).await?;
        Ok(Some(if more { Duration::ZERO } else { backend.tick_every }))
    };
    let done = step.await;
    if let Err(error @ (Error::Internal(_) | Error::Invalid(_) | Error::EntryTooLarge)) = &done {
        report_trouble(core, unsealed, mount, "failed", error).await;
    }
    done
}

/// Names a mount whose periodic work has `failed` or is `behind`, in the log and in a metric.
async fn report_trouble(
    core: &Core,
    unsealed: &UnsealedKeys,
    mount: &Mount,
    state: &str,
    reason: &(dyn Display + Sync),
) {
    let namespace = core.mounts.namespaces.get(unsealed, NamespaceId::new(mount.namespace)).await.ok().flatten();
    let path = format!("{}{}", namespace.as_ref().map_or("", |namespace| namespace.path()), mount.path);
    core.metrics.add_with_labels(Metric::MountWorkTrouble, &[&path, state], 1);
    if core.job_signals.mount_troubles.allows(&core.runtime.clock, &path) {
        tracing::warn!(mount = path, state, %reason, "the periodic work of a mount is late, and goes on");
    }
}

/// Returns whether the next step should follow immediately.
async fn tick(
    core: &Core,
    unsealed: &UnsealedKeys,
    mut txn: BarrierTxn,
    mount: &Mount,
    backend: &Description<'_>,
) -> Result<bool> {
    let Some(periodic) = backend.periodic else { return Ok(false) };
    if backend.rotates_by_schedule && !admits_rotation(core).await? {
        return Ok(false);
    }
    let kept = core.mounts.open_cache(unsealed, mount).await?;
    let mut view = MountView::new(&mut txn, mount.namespace, &mount.uuid);
    let request = Request::internal(&mount.path);
    let due = periodic.due(core.mounts.call_context(&request, mount, "", &mut view, &kept)).await?;
    let more = periodic.tick(core.mounts.call_context(&request, mount, "", &mut view, &kept)).await?;
    let (queue, page) = (Queue::Mount(NamespaceId::new(mount.namespace), mount.uuid), core.runtime.limits.tick_page);
    core.backlogs.record_step(queue, Step { items: page, page, has_more: more, overdue: None });
    if !commit_with_intents(core, txn, mount, backend, due).await? {
        return Ok(false);
    }
    let Some(overdue) = kept.timetable.overdue() else { return Ok(more) };
    if overdue > LATE {
        report_trouble(
            core,
            unsealed,
            mount,
            "behind",
            &format!("work has been due for {} seconds", overdue.as_secs()),
        )
        .await;
    }
    // More intents would only wait for the service, and in no order. The result of each makes the next step due.
    let (intents, most) = (schema::key(Kind::Intent, &mount.uuid), WAITING_PAGES * core.runtime.limits.intents_page);
    Ok(more || core.raft.state().keys(&intents, &schema::prefix_end(&intents), most).await?.len() < most)
}

/// Commits a step of a mount's own work. Returns false if the step must wait for a DR secondary.
async fn commit_with_intents(
    core: &Core,
    mut txn: BarrierTxn,
    mount: &Mount,
    backend: &Description<'_>,
    due: Vec<ExternalIntent>,
) -> Result<bool> {
    if !due.is_empty() && backend.waits_for_secondaries && !core.replication.are_secondaries_current().await {
        tracing::warn!(mount = mount.path, "a DR secondary lags, so an old credential stays valid: will retry");
        return Ok(false);
    }
    let has_intents = !due.is_empty();
    for intent in due {
        // Nobody has started this intent. It is stored as given up, so that the rollback job undoes it and thereby
        // finishes it.
        let stored = StoredIntent { intent: encode(&intent)?, late_until: UnixTime(0), given_up: true };
        txn.put_record(core.mounts.new_intent_key(&mount.uuid), &stored);
    }
    core.state.commit(txn).await?;
    if has_intents {
        core.job_signals.intent_stored.notify_one();
    }
    Ok(true)
}

/// Stores a mount as disabled, so that the jobs end its leases and its keys in other services, and delete its data.
pub(crate) fn store_disabled(core: &Core, txn: &mut BarrierTxn, mount: Mount) -> Result<()> {
    let backend = core.mounts.describe(&mount);
    if backend.accounts.is_some() && backend.periodic.is_some() && !mount.is_moving() {
        MountView::new(txn, mount.namespace, &mount.uuid).put(CLOSING_MARK, b"");
    }
    Mount { disabling: true, ..mount }.store(txn)
}

/// Takes a step of a disabled mount's last changes in other services. Returns whether the next step can follow at once, or
/// `None` if no change is left.
async fn close_mount(
    core: &Core,
    unsealed: &UnsealedKeys,
    (term, epoch): (u64, u64),
    mount: &Mount,
) -> Result<Option<bool>> {
    let backend = core.mounts.describe(mount);
    let Some(periodic) = backend.periodic.filter(|_| backend.accounts.is_some()) else { return Ok(None) };
    let mut txn = core.state.begin_job(unsealed, NamespaceId::new(mount.namespace), term);
    txn.raw_txn().bind_to_epoch(epoch);
    let (request, kept) = (Request::internal(&mount.path), MountCache::default());
    let mut view = MountView::new(&mut txn, mount.namespace, &mount.uuid);
    if view.get(CLOSING_MARK).await?.is_none() {
        return Ok(None);
    }
    let Some(due) = periodic.close(core.mounts.call_context(&request, mount, "", &mut view, &kept)).await? else {
        view.delete(CLOSING_MARK);
        core.state.commit(txn).await?;
        return Ok(Some(true));
    };
    if !due.is_empty() && admits_rotation(core).await? {
        commit_with_intents(core, txn, mount, &backend, due).await?;
    }
    Ok(Some(false))
}

/// Takes one step for a child's mount that is disabled or being upgraded. Returns the pause before the next step.
pub(super) async fn continue_child_change(
    core: &Core,
    unsealed: &UnsealedKeys,
    term: u64,
    uuid: &MountId,
) -> Result<Option<Duration>> {
    let Some(id) = core.mounts.namespaces.of_mount(unsealed, uuid).await? else { return Ok(None) };
    let (mark, mut txn) = (namespace::keys::mount_change(uuid), core.state.begin_job(unsealed, id, term));
    if txn.get(&mark).await?.is_none() {
        return Ok(None);
    }
    match read_mount(&mut txn, uuid).await? {
        Some(mount) if mount.disabling && core.runtime.is_rehearsal() => return Ok(None),
        Some(mount) if mount.disabling => {
            let epoch = txn.raw_txn().epoch();
            if !delete_mount_page(core, unsealed, term, epoch, &mount).await? {
                return Ok(Some(core.runtime.limits.job_pause));
            }
        }
        Some(mount) if mount.upgrading && !mount.is_moving() => {
            // The table can be one commit behind the store.
            let router = core.mounts.table_of(unsealed, id).await?;
            let found = router.by_uuid(uuid).filter(|found| *found.record == mount).ok_or(Error::Conflict)?;
            upgrade_page(core, unsealed, term, found).await?;
        }
        _ => {
            txn.delete(mark);
            core.state.commit(txn).await?;
        }
    }
    Ok(Some(Duration::ZERO))
}

/// Deletes a page of data of each disabled mount of the root, so that a large mount does not delay other jobs.
pub(crate) async fn delete_disabled_mounts(core: &Core, unsealed: &UnsealedKeys, term: u64) -> Result<bool> {
    // Read before the mounts: if a snapshot is restored in the meantime and brings a mount back, its data must be kept.
    let epoch = core.raft.state().epoch();
    let mut busy = false;
    for mount in core.mounts.disabling_mounts(unsealed).await? {
        busy |= delete_mount_page(core, unsealed, term, epoch, &mount).await?;
    }
    Ok(busy)
}

/// Takes one step for a mount that is disabled in `epoch`; the last one deletes its record. Returns false if the mount
/// waits for another job.
async fn delete_mount_page(core: &Core, unsealed: &UnsealedKeys, term: u64, epoch: u64, mount: &Mount) -> Result<bool> {
    if expire_mount_leases(core, unsealed, term, epoch, &mount.uuid).await? {
        return Ok(true);
    }
    // The engine needs the data to revoke its leases, which may take long if a database is down.
    let awaits_leases = has_leases(core, &mount.uuid).await?;
    if mark_if("disabled-mount-awaits-leases", awaits_leases) || core.mounts.has_intents(&mount.uuid).await? {
        return Ok(false);
    }
    let is_being_copied = core.raft.state().get(&mount_transfer::mark_key(&mount.uuid)).await?.is_some();
    if is_being_copied {
        return Ok(false);
    }
    if let Some(goes_on) = Box::pin(close_mount(core, unsealed, (term, epoch), mount)).await? {
        return Ok(goes_on);
    }
    holdfast_base::runtime::failpoint::panic_at("data of a disabled mount");
    let more = core.state.delete_page(epoch, &schema::mount_prefix(mount.namespace, &mount.uuid)).await?;
    plant!("deletes-one-page", let more = false);
    if mark_if("mount-data-second-page", more)
        || mount.class == MountClass::Auth && Box::pin(end_memberships(core, unsealed, (term, epoch), mount)).await?
    {
        return Ok(true);
    }
    let mut txn = core.state.begin_job(unsealed, NamespaceId::new(mount.namespace), term);
    txn.raw_txn().bind_to_epoch(epoch);
    mount.remove(&mut txn);
    core.state.commit(txn).await?;
    Ok(true)
}
