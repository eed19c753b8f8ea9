//! Ends leases: when they expire, when their token or mount is removed, or when a client revokes them.
//!
//! The active node finds them in storage, ordered by mount and time. It works on several mounts at the same time, one
//! page of leases after the other, and pauses a mount where no lease could be ended: a database that is down does not
//! delay the leases of other mounts. The record of a lease is deleted only after its engine has revoked the secret.
//! Failed revocations are retried without a limit.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::StreamExt;
use serde_json::Value;

use crate::Core;
use crate::jobs::backlog::{Queue, Step};
use crate::jobs::gate::{ExpiryIndex, FIRST_EXPIRY};
use crate::jobs::scheduler::Scheduler;
use crate::jobs::signals::{Inbox, SCAN_PAUSE, Timetable, parse_due_time};
use holdfast_backend::lease::StoredSecret;
use holdfast_backend::logical::{Error, Request, Result};
use holdfast_backend::token::Hash;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema::{self, Kind};
use holdfast_base::runtime::UnixTime;
use holdfast_base::runtime::delay::hold_point;
use holdfast_base::runtime::failpoint::{mark_if, plant};
use holdfast_base::sync::Mutex;
use holdfast_base::telemetry::dependencies::Part;
use holdfast_node::lease::keys::{self, DueTime};
use holdfast_node::lease::{Lease, MountId, role_name, store};
use holdfast_node::mounts::engine_memory::run_with_timeout;
use holdfast_node::mounts::table::Mount;
use holdfast_node::mounts::view::MountView;
use holdfast_node::state::UnsealedKeys;
use holdfast_raft::barrier::{BarrierTxn, Txn};

/// Pause of a mount whose due leases are all being renewed, or where a request wrote the same records first.
const SHORT_PAUSE: Duration = Duration::from_millis(10);

/// Pause before the second attempt; it doubles with each further attempt.
const FIRST_WAIT: Duration = Duration::from_secs(1);

/// Longest pause between two attempts to end a lease.
const LONGEST_WAIT: Duration = Duration::from_secs(300);

/// Longest pause of a mount where no lease could be ended.
const LONGEST_REST: Duration = Duration::from_secs(30);

/// Maximum length of a stored error, in characters.
const ERROR_CHARACTERS: usize = 500;

/// After this time, the search in a mount with many due leases starts again at the beginning: a client may wait for a
/// lease there.
const SWEEP: Duration = Duration::from_secs(1);

/// If a lease is overdue by more than this, a step has its full size even while requests are being served.
const LATE: Duration = Duration::from_secs(3);

/// From this number on, the revocation of a mount's leases is logged.
const MANY: usize = 1000;

/// Time between two log lines about one mount.
const TELL: Duration = Duration::from_secs(10);

/// Indexes that hold leases ordered by time.
const ORDERS: [Kind; 2] = [Kind::LeaseDue, Kind::LeaseRetry];

/// Result of the attempt to end one page of a mount's leases.
#[derive(Debug, Default)]
struct PageResult {
    ended: usize,
    failed: usize,
    /// Last key that was read in each index, if more keys follow.
    cursors: [Option<Bytes>; 2],
    /// Path of the mount, for the log.
    mount: String,
    /// Time that the engine took to revoke the secrets.
    took: Duration,
}

impl PageResult {
    /// Returns whether more leases are due.
    fn has_more(&self) -> bool {
        self.cursors.iter().any(Option::is_some)
    }
}

/// Progress with a mount that has several pages of due leases.
struct MountProgress {
    ended: usize,
    /// Time that the engine took for the last page.
    took: Duration,
    /// Time of the last log line (boot time).
    last_logged: Duration,
}

/// Position in a mount with many due leases. Without it, each search would have to skip all index keys that were just
/// deleted.
#[derive(Clone, Debug)]
struct SweepPosition {
    began: Duration,
    /// Last key that was read in each index.
    cursors: [Option<Bytes>; 2],
}

/// The job's memory of a mount between two pages.
#[derive(Default)]
struct MountState {
    /// Number of pages in a row in which every revocation has failed.
    failures: u32,
    sweep: Option<SweepPosition>,
    progress: Option<MountProgress>,
    /// How often the page is halved, because its commit was too large.
    halvings: u32,
}

/// The number of leases in a page of each index.
#[derive(Clone, Copy)]
struct PageSize {
    /// 0 if even a single lease was too large: its attempt then counts as failed, so that others get their turn.
    most: usize,
    /// The limit while requests are being served.
    few: usize,
}

/// A due lease.
struct DueLease {
    id: String,
    lease: Lease,
    is_forced: bool,
    failure: Option<String>,
}

/// Ends due leases as long as this node is active in the term.
pub(crate) async fn revoke_due_leases(core: &Core, term: u64) {
    let job = ExpiryJob {
        core,
        term,
        inbox: core.job_signals.leases.subscribe(),
        scheduler: Scheduler::new(core.runtime.limits.lease_mounts_at_once),
        mounts: Mutex::default(),
    };
    let search: BoxFuture<'_, ()> = Box::pin(job.find_due_mounts());
    let steps: BoxFuture<'_, ()> = Box::pin(job.scheduler.run(|mount| job.run_step(mount)));
    futures_util::future::select(search, steps).await;
}

/// Each mount that has a lease is in the timetable or in the scheduler, unless the gate holds all its leases.
struct ExpiryJob<'a> {
    core: &'a Core,
    term: u64,
    inbox: Arc<Mutex<Inbox<Timetable<MountId>>>>,
    scheduler: Scheduler<MountId>,
    mounts: Mutex<BTreeMap<MountId, MountState>>,
}

impl ExpiryJob<'_> {
    async fn find_due_mounts(&self) {
        let core = self.core;
        let mut position: Option<Vec<u8>> = None;
        while core.node.is_active_in(self.term) {
            if std::mem::take(&mut self.inbox.lock().needs_scan) {
                position = Some(vec![Kind::LeaseDue as u8]);
            }
            let mut pause = core.runtime.limits.job_pause;
            if let Some(from) = position.clone() {
                match self.scan_page(&from).await {
                    Ok(next) => (position, pause) = (next, SCAN_PAUSE),
                    Err(error) => tracing::debug!(%error, "search for expired leases failed, will retry"),
                }
            }
            let now = core.deletion_time();
            let due = self.inbox.lock().work.take_due(now);
            for mount in due {
                self.scheduler.add_mount(core, mount).await;
            }
            let _ = tokio::time::timeout(pause, core.leases.urgent.notified()).await;
        }
    }

    /// Adds the mounts in a page of the two indexes, which are neighbours, to the timetable. Returns the beginning of the
    /// next mount's keys: the scan reads at most one page of each mount, however many leases there are.
    async fn scan_page(&self, from: &[u8]) -> Result<Option<Vec<u8>>> {
        let to = schema::prefix_end(&[Kind::LeaseRetry as u8]);
        let mut next = None;
        for key in self.core.raft.state().keys(from, &to, self.core.runtime.limits.leases_page).await? {
            let (mount, at) = parse_due_time(&key).ok_or_else(malformed_key_error)?;
            self.inbox.lock().work.add(mount, at);
            next = Some(schema::prefix_end(&key[..=mount.len()]));
        }
        Ok(next)
    }

    fn run_step(&self, mount: MountId) -> BoxFuture<'_, Option<Duration>> {
        Box::pin(async move {
            let mut state = self.mounts.lock().remove(&mount).unwrap_or_default();
            let pause = match self.revoke_if_due(mount, &mut state).await {
                Ok(pause) => pause,
                Err(Error::Conflict) => Some(SHORT_PAUSE),
                Err(error) => {
                    tracing::debug!(%error, "revocation of a page of leases failed, will retry");
                    Some(FIRST_WAIT)
                }
            };
            if pause.is_none() {
                self.core.backlogs.remove(Queue::Leases(mount));
            }
            if pause.is_some() || state.failures > 0 {
                self.mounts.lock().insert(mount, state);
            }
            pause
        })
    }

    /// Returns the pause before the mount's next page; `None` if no lease is due.
    async fn revoke_if_due(&self, mount: MountId, state: &mut MountState) -> Result<Option<Duration>> {
        let (core, sweep) = (self.core, state.sweep.take());
        if sweep.is_none() {
            let Some(at) = first_due_time(core, &mount).await? else {
                state.failures = 0;
                return Ok(None);
            };
            if at > core.deletion_time() {
                self.inbox.lock().work.add(mount, at);
                return Ok(None);
            }
        }
        let failures = std::mem::take(&mut state.failures);
        let behind = sweep.as_ref().map(|sweep| sweep.cursors.clone()).unwrap_or_default();
        let took = state.progress.as_ref().map(|progress| progress.took).unwrap_or_default();
        let few = page_size_under_load(took, core.runtime.limits.leases_at_once) + core.leases.steps.receiver_count();
        let most = core.runtime.limits.leases_page.checked_shr(state.halvings).unwrap_or(0);
        let page = match revoke_due_page(core, self.term, &mount, behind, PageSize { most, few }).await {
            Err(Error::EntryTooLarge) if most > 0 => {
                state.halvings += 1;
                return Ok(Some(Duration::ZERO));
            }
            page => page?,
        };
        state.halvings = state.halvings.saturating_sub(1);
        let now = core.runtime.clock.boot();
        let began = sweep.map_or(now, |sweep| sweep.began);
        if page.ended > 0 && page.has_more() && now.saturating_sub(began) < SWEEP {
            state.sweep = Some(SweepPosition { began, cursors: page.cursors.clone() });
        }
        record_progress(&mut state.progress, &page, now);
        Ok(Some(match page {
            // Failed leases are retried later, after all that were not tried yet.
            PageResult { ended: 0, failed: 1.., cursors: [None, _], .. } => {
                state.failures = failures.saturating_add(1);
                FIRST_WAIT.saturating_mul(1 << state.failures.min(16)).min(LONGEST_REST)
            }
            PageResult { ended: 0, .. } => SHORT_PAUSE,
            _ => Duration::ZERO,
        }))
    }
}

async fn first_due_time(core: &Core, mount: &MountId) -> Result<Option<UnixTime>> {
    let [by_expiry, by_retry] = ORDERS.map(|kind| keys::mount_prefix(kind, mount));
    let next = ExpiryIndex::Leases(mount).next(core, &by_expiry).await?;
    let retry = core.raft.state().keys(&by_retry, &schema::prefix_end(&by_retry), 1).await?.pop();
    let mut times = Vec::new();
    for key in next.into_iter().chain(retry) {
        times.push(parse_due_time(&key).ok_or_else(malformed_key_error)?.1);
    }
    Ok(times.into_iter().min())
}

/// Returns the first keys of a range in one of a mount's indexes.
async fn due_keys(
    core: &Core,
    (kind, mount): (Kind, &MountId),
    (from, to): (&[u8], &[u8]),
    limit: usize,
) -> Result<Vec<Bytes>> {
    let state = core.raft.state();
    match kind {
        Kind::LeaseDue => ExpiryIndex::Leases(mount).list(core, &mut Txn::new(state.clone()), (from, to), limit).await,
        _ => Ok(state.keys(from, to, limit).await?),
    }
}

fn malformed_key_error() -> Error {
    Error::Internal("an index key of a lease is malformed".into())
}

/// Ends the next page of a mount's due leases, after the keys in `behind`.
async fn revoke_due_page(
    core: &Core,
    term: u64,
    mount: &MountId,
    behind: [Option<Bytes>; 2],
    size: PageSize,
) -> Result<PageResult> {
    let most = size.most.max(1);
    let (unsealed, limits) = (core.node.require_unsealed().await?, core.runtime.limits);
    let epoch = core.raft.state().epoch();
    let namespace = core.mounts.namespaces.of_mount(&unsealed, mount).await?.unwrap_or(NamespaceId::ROOT);
    let now = core.deletion_time();
    let mut page = PageResult::default();
    let mut places = Vec::new();
    let is_pressed = core.backlogs.is_pressed(|queue| queue == Queue::Leases(*mount));
    let (is_busy, began) = (core.traffic.in_flight.is_busy() && !is_pressed, tokio::time::Instant::now());
    for (at, kind) in ORDERS.into_iter().enumerate() {
        let (from, to) = (
            behind[at]
                .as_ref()
                .map_or_else(|| keys::mount_prefix(kind, mount).to_vec(), |last| schema::key_after(last)),
            keys::due_range_end(kind, mount, now),
        );
        let mut at_most = if is_busy { size.few.min(most) } else { most };
        let mut found = due_keys(core, (kind, mount), (&from, &to), at_most).await?;
        if is_busy && found.len() == at_most && found.first().is_some_and(|first| is_overdue(first, now)) {
            at_most = most;
            found = due_keys(core, (kind, mount), (&from, &to), at_most).await?;
        }
        page.cursors[at] = found.last().filter(|_| mark_if("due-leases-second-page", found.len() == at_most)).cloned();
        places.extend(found);
    }
    let overdue = places.first().and_then(|first| keys::parse_schedule_key(first)).and_then(|(_, due, _)| match due {
        DueTime::At(time) => Some(now.since(time)),
        _ => None,
    });
    let step = Step { items: places.len(), page: limits.leases_page, has_more: page.cursors[0].is_some(), overdue };
    core.backlogs.record_step(Queue::Leases(*mount), step);
    hold_point("due-leases-listed").await;
    // Leases that are being renewed are left for later.
    let mut claims = BTreeMap::new();
    places.retain(|place: &Bytes| {
        let Some((_, _, id)) = keys::parse_schedule_key(place) else { return true };
        if !claims.contains_key(id) {
            claims.insert(id.to_string(), core.leases.locks.try_lock(id));
        }
        !mark_if("due-lease-is-being-renewed", claims[id].is_none())
    });
    // No commit can undo what the engine does. A later leader may have renewed these leases, so a quorum must confirm
    // that there was none when they were due.
    if !places.is_empty() {
        core.state.linearize().await?;
    }
    if !core.node.is_active_in(term) {
        return Err(Error::Standby);
    }
    // The records are read again for the commit, because the engine may take long until then.
    let mut reads = core.state.begin_job(&unsealed, namespace, term);
    reads.raw_txn().bind_to_epoch(epoch);
    let ids = places.iter().filter_map(|place| keys::parse_schedule_key(place));
    reads.prefetch(ids.map(|(_, _, id)| keys::record_key(id)).collect()).await?;
    let mut endings: BTreeMap<String, DueLease> = BTreeMap::new();
    for place in &places {
        let Some((_, due, id)) = keys::parse_schedule_key(place) else { continue };
        let Some(lease) = store::get(&mut reads, id).await? else { continue };
        let is_current = matches!(due, DueTime::Now | DueTime::Forced) || keys::schedule_key(&lease, id) == *place;
        if !mark_if("lease-renewed-during-expiry", !is_current) {
            let ending = DueLease { id: id.to_string(), lease, is_forced: false, failure: None };
            endings.entry(id.to_string()).or_insert(ending).is_forced |= due == DueTime::Forced;
        }
    }
    block_renewals(core, reads, &endings, &mut places).await?;
    let giver = core.mounts.mount_by_uuid(&unsealed, mount).await?;
    page.mount = giver.as_ref().map(|giver| giver.path.clone()).unwrap_or_default();
    let asked = tokio::time::Instant::now();
    // The futures are boxed and collected first: the compiler cannot prove that a closure in a stream is `Send`.
    let endings: Vec<BoxFuture<'_, DueLease>> = (endings.into_values())
        .map(|ending| Box::pin(revoke_lease(core, &unsealed, giver.as_deref(), ending)) as BoxFuture<'_, DueLease>)
        .collect();
    let endings: Vec<DueLease> = futures_util::stream::iter(endings).buffered(limits.leases_at_once).collect().await;
    page.took = asked.elapsed();
    holdfast_base::runtime::failpoint::panic_at("leases ended");
    let writes = tokio::time::Instant::now();
    let mut txn = core.state.begin_job(&unsealed, namespace, term);
    // A restore may bring back a lease that the reads have missed, and it must keep its index key.
    txn.raw_txn().bind_to_epoch(epoch);
    places.into_iter().for_each(|place| txn.delete(place));
    for ending in endings {
        let Some(lease) = store::get(&mut txn, &ending.id).await? else { continue };
        let failure = match (ending.failure, &giver) {
            (None, _) if size.most == 0 => Some(Error::EntryTooLarge.to_string()),
            (None, Some(giver)) => {
                notify_engine(core, &mut txn, giver, &lease).await.err().map(|error| error.to_string())
            }
            (failure, _) => failure,
        };
        plant!("failed-revocation-forgets", let failure = None);
        match failure.filter(|_| !ending.is_forced) {
            None => {
                store::remove(&mut txn, &ending.id, &lease);
                page.ended += 1;
            }
            Some(error) => {
                let failed = with_failed_attempt(&lease, error, core.deletion_time());
                if failed.is_irrevocable() && !lease.is_irrevocable() {
                    tracing::warn!(
                        lease = ending.id,
                        error = failed.error,
                        "revocation of a lease failed several times, will retry"
                    );
                } else if lease.failures == 0 && page.failed == 0 && giver.as_ref().is_some_and(|it| it.disabling) {
                    tracing::warn!(
                        lease = ending.id,
                        error = failed.error,
                        "could not revoke a lease of a disabled mount: its account stays valid, will retry"
                    );
                }
                store::update(&mut txn, &ending.id, &lease, &failed);
                page.failed += 1;
            }
        }
    }
    let is_awaited = core.leases.steps.receiver_count() > 0 && overdue.is_none() && !page.has_more();
    core.state.commit(txn).await?;
    core.leases.steps.send_replace(());
    // Clients wait for such a step, so it is no background work.
    if is_awaited {
        return Ok(page);
    }
    // Leaves three quarters of the time to requests. The limit keeps the pause short after a slow engine.
    let rest = if is_busy { (began.elapsed() * 3).min(SHORT_PAUSE) } else { Duration::ZERO };
    super::pause_after_step(rest.max(writes.elapsed())).await;
    Ok(page)
}

/// Commits that the revocation of expired leases begins, and adds the new index keys to `places`. `txn` has read the leases.
///
/// The lock on a lease is not enough: a renewal whose outcome was unknown may still be committed, and the next leader's
/// clock may be behind. Of this commit and such a renewal, only the first succeeds.
async fn block_renewals(
    core: &Core,
    mut txn: BarrierTxn,
    endings: &BTreeMap<String, DueLease>,
    places: &mut Vec<Bytes>,
) -> Result<()> {
    for DueLease { id, lease, is_forced, .. } in endings.values() {
        let place = keys::due_key(&lease.mount, DueTime::Now, id);
        if lease.renewable && lease.failures == 0 && !is_forced && !places.contains(&place) {
            store::request_revocation(&mut txn, &lease.mount, id, DueTime::Now);
            places.push(place);
        }
    }
    core.state.commit(txn).await
}

/// Lets the engine revoke the secret of a lease.
async fn revoke_lease(core: &Core, unsealed: &UnsealedKeys, mount: Option<&Mount>, ending: DueLease) -> DueLease {
    let ended = async {
        // The record of a mount is deleted after its last lease.
        let mount = mount.ok_or_else(|| Error::Internal("the mount of the lease does not exist".into()))?;
        let secret: Value =
            serde_json::from_slice(&ending.lease.secret).map_err(|error| Error::Internal(error.to_string()))?;
        let (backend, kept, mut txn) = core.mounts.open_external_work(unsealed, mount).await?;
        let mut view = MountView::new(&mut txn, mount.namespace, &mount.uuid).with_confirmation(&core.state);
        let mut outside = core.mounts.external_context(mount, &mut view, &kept);
        let history = core.node.stored_history().await?;
        outside.is_inherited = history.is_some_and(|(history, _)| history.is_inherited(ending.lease.issued));
        let stored = StoredSecret { secret: &secret, name: role_name(&ending.id) };
        let revoke = backend.leases().revoke(stored, ending.lease.issued, outside);
        let revoked = run_with_timeout(mount, kept.answer_memory().scope(revoke)).await;
        revoked.inspect_err(|error| core.metrics.report_dependency_failure(Part::AccountService, &mount.path, error))
    };
    let failure = ended.await.err().map(|error| error.to_string());
    DueLease { failure, ..ending }
}

/// Lets the engine update its records after the revocation, if it has records about leases.
async fn notify_engine(core: &Core, txn: &mut BarrierTxn, mount: &Mount, lease: &Lease) -> Result<()> {
    let Some(backend) = core.mounts.backend(mount) else { return Ok(()) };
    let secret: Value = serde_json::from_slice(&lease.secret).map_err(|error| Error::Internal(error.to_string()))?;
    let (request, kept) = (Request::internal(&mount.path), core.mounts.mount_cache(mount));
    let mut view = MountView::new(txn, mount.namespace, &mount.uuid);
    backend.leases().ended(&secret, core.mounts.call_context(&request, mount, "", &mut view, &kept)).await
}

/// Marks some pages of leases as due, whose token is revoked in `epoch`. Returns whether more may be left.
pub(crate) async fn expire_token_leases(
    core: &Core,
    unsealed: &UnsealedKeys,
    term: u64,
    epoch: u64,
    token: &Hash,
) -> Result<bool> {
    let from = keys::token_index_prefix(token);
    for _ in 0..core.runtime.limits.job_steps {
        let found =
            core.raft.state().keys(&from, &schema::prefix_end(&from), core.runtime.limits.leases_marked).await?;
        if found.is_empty() {
            return Ok(false);
        }
        let mut txn = core.state.begin_job(unsealed, NamespaceId::ROOT, term);
        txn.raw_txn().bind_to_epoch(epoch);
        mark_if("leases-of-token-second-page", found.len() == core.runtime.limits.leases_marked);
        for key in fit_into_entry(found) {
            if let Some((mount, id)) = keys::parse_token_index_key(&key) {
                store::request_revocation(&mut txn, &mount, id, DueTime::Now);
            }
            txn.delete(key);
        }
        core.state.commit(txn).await?;
    }
    Ok(true)
}

/// Marks a page of leases as due, whose mount is disabled in `epoch`. Returns whether there were any.
pub(crate) async fn expire_mount_leases(
    core: &Core,
    unsealed: &UnsealedKeys,
    term: u64,
    epoch: u64,
    mount: &MountId,
) -> Result<bool> {
    let from = ExpiryIndex::Leases(mount).key_at(FIRST_EXPIRY);
    let to = schema::prefix_end(&keys::mount_prefix(Kind::LeaseDue, mount));
    let alive = core.raft.state().keys(&from, &to, core.runtime.limits.leases_marked).await?;
    if alive.is_empty() {
        return Ok(false);
    }
    let mut txn = core.state.begin_job(unsealed, NamespaceId::ROOT, term);
    txn.raw_txn().bind_to_epoch(epoch);
    for key in fit_into_entry(alive) {
        if let Some((_, _, id)) = keys::parse_schedule_key(&key) {
            store::request_revocation(&mut txn, mount, id, DueTime::Now);
        }
        txn.delete(key);
    }
    core.state.commit(txn).await?;
    Ok(true)
}

/// Returns the first index keys whose changes fit into one log entry. A key contains the path of its lease.
fn fit_into_entry(mut keys: Vec<Bytes>) -> Vec<Bytes> {
    const BYTES_MAX: usize = holdfast_base::limits::ENTRY_BYTES_MAX / 4;
    let mut bytes = 0;
    keys.retain(|key| {
        bytes += key.len();
        bytes <= BYTES_MAX
    });
    keys
}

/// Waits until the leases of a disabled mount have ended, because a script may next take away the engine's access. Returns a
/// warning if one has failed, or if the client would not wait any longer.
pub(crate) async fn await_mount_leases(core: &Core, mount: &MountId) -> Option<String> {
    let ended = async {
        core.node.work_signal.notify_one();
        let due = vec![[keys::mount_prefix(Kind::LeaseDue, mount).to_vec()]];
        while core.node.active_term().is_some()
            && core.raft.state().are_prefixes_empty(due.clone()).await.is_ok_and(|is_empty| is_empty != [true])
        {
            tokio::time::sleep(holdfast_base::limits::ACTIVE_POLL).await;
        }
    };
    let _ = tokio::time::timeout(holdfast_base::limits::OUTSIDE / 2, ended).await;
    (has_leases(core, mount).await != Ok(false)).then(|| {
        "some accounts of the mount still exist: keep its access to their service until the server has revoked them"
            .into()
    })
}

pub(crate) async fn has_leases(core: &Core, mount: &MountId) -> Result<bool> {
    let left = [Kind::LeaseDue, Kind::LeaseRetry].map(|kind| keys::mount_prefix(kind, mount).to_vec());
    Ok(core.raft.state().are_prefixes_empty(vec![left]).await? != [true])
}

/// Returns how many leases one step ends while requests are being served. Requests wait while the nodes write the step
/// (docs/performance.md), so it is small. With a slow engine the step is larger: the leases wait for the engine
/// together, and the nodes are idle meanwhile.
fn page_size_under_load(took: Duration, at_once: usize) -> usize {
    usize::try_from(took.as_millis() / 2).unwrap_or(usize::MAX).clamp(1, at_once)
}

/// Returns whether a lease is overdue by more than [`LATE`].
fn is_overdue(place: &[u8], now: UnixTime) -> bool {
    keys::parse_schedule_key(place).is_some_and(|(_, due, _)| matches!(due, DueTime::At(time) if time.plus(LATE) < now))
}

/// Counts the ended leases of a mount until none is due, and logs the number every [`TELL`].
fn record_progress(progress: &mut Option<MountProgress>, page: &PageResult, now: Duration) {
    let MountProgress { ended, took, last_logged: told } =
        progress.get_or_insert(MountProgress { ended: 0, took: page.took, last_logged: now });
    *ended += page.ended;
    *took = page.took;
    if now.saturating_sub(*told) >= TELL {
        tracing::info!(mount = page.mount, ended, "revoking many leases");
        *told = now;
    }
    if !page.has_more() {
        if *ended >= MANY {
            tracing::info!(mount = page.mount, ended, "revoked many leases");
        }
        *progress = None;
    }
}

/// Returns the record of a lease after a failed revocation, with the time of the next attempt.
fn with_failed_attempt(lease: &Lease, error: String, now: UnixTime) -> Lease {
    let failures = lease.failures.saturating_add(1);
    let wait = FIRST_WAIT.saturating_mul(1 << failures.min(16)).min(LONGEST_WAIT);
    let error = error.chars().take(ERROR_CHARACTERS).collect();
    Lease { failures, error, retry: now.plus(wait), ..lease.clone() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leases_of_a_slow_engine_end_together() {
        let few = |ms| page_size_under_load(Duration::from_millis(ms), 16);
        assert_eq!([few(0), few(3), few(30), few(60_000)], [1, 1, 15, 16]);
    }
}
