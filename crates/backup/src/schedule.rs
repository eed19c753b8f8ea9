//! Automated snapshots and their self-checks. Each schedule has a task on the active node, which runs both in turn, so that no
//! retention deletes a snapshot during its check. The start times are stored in the cluster, so that the next active node
//! continues the schedule.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use tokio::sync::oneshot;

use crate::Backups;
use crate::backup_path::BackupPath;
use crate::file::{SealDigest, verify_snapshot, write_snapshot};
use crate::records::{self, CONFIGS, LOCAL, Schedule, SnapshotFacts, Status, load_schedules, store_status};
use crate::retention::{Destination, NewSnapshot, StoreReport};
use crate::self_check::{self, SelfCheck};
use holdfast_backend::logical::{Error, Result};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::runtime::disk::FileOptions;
use holdfast_base::runtime::path_advice;
use holdfast_base::runtime::{TaskLock, UnixTime};
use holdfast_base::sync::Mutex;
use holdfast_base::telemetry::dependencies::Part;
use holdfast_base::telemetry::{LogThrottle, Metric};
use holdfast_core::Core;
use holdfast_node::state::UnsealedKeys;

/// Time between two checks for due snapshots.
const PAUSE: Duration = Duration::from_secs(1);

/// A schedule waits this long for the previous one. So few snapshots run together, and one that hangs stops no other.
const HEAD_START: Duration = Duration::from_secs(5);

/// A snapshot and its check are overdue after the schedule's interval, within these bounds.
const DEADLINE_MIN: Duration = Duration::from_secs(30);
const DEADLINE_MAX: Duration = Duration::from_secs(3600);

/// Folder in the data directory for snapshots that are being uploaded.
pub(super) const OUTGOING: &str = "outgoing";

const UNFINISHED: &str = ".unfinished";

/// Takes and checks snapshots when they are due. It never returns.
pub(crate) async fn run_schedules(core: &Core, term: u64) {
    let (throttle, unnoted, running) = Default::default();
    let job = &ScheduleJob { core, term, throttle, unnoted, running };
    let mut tasks = Tasks::new();
    loop {
        run_beside(&mut tasks, tokio::time::sleep(PAUSE)).await;
        let load: BoxFuture<'_, _> =
            Box::pin(async { load_schedules(core, &core.node.require_unsealed().await?).await });
        let schedules = match run_beside(&mut tasks, load).await {
            Ok(schedules) => schedules,
            Err(error) => {
                tracing::debug!(%error, "could not read the schedules of snapshots, will retry");
                continue;
            }
        };
        update_gauges(core, &schedules, &job.unnoted.lock());
        for (name, schedule, _) in schedules {
            let Some(folder) = job.begin_task(&name, &schedule) else { continue };
            let (running, ended) = oneshot::channel::<()>();
            tasks.push(Box::pin(async move {
                if let Err(error) = job.run_with_deadline((&name, &schedule), &folder).await {
                    tracing::debug!(schedule = name, %error, "could not read a schedule of snapshots, will retry");
                }
                job.running.lock().remove(&name);
                drop(running);
            }));
            let _ = run_beside(&mut tasks, tokio::time::timeout(HEAD_START, ended)).await;
        }
    }
}

type Tasks<'a> = FuturesUnordered<BoxFuture<'a, ()>>;

/// Lets the tasks run until `work` has ended.
async fn run_beside<T>(tasks: &mut Tasks<'_>, work: impl Future<Output = T>) -> T {
    let mut work = std::pin::pin!(work);
    loop {
        tokio::select! {
            biased;
            result = &mut work => return result,
            Some(()) = tasks.next() => {}
        }
    }
}

/// The schedules of one folder take turns, because they share its ledger and its `latest.snap`.
struct Folder {
    place: String,
    turn: TaskLock<()>,
}

struct ScheduleJob<'a> {
    core: &'a Core,
    term: u64,
    throttle: LogThrottle,
    /// Results that could not be committed, for example because the disk is full. They still count: otherwise the next
    /// snapshot would be taken at once, and replace the good old ones.
    unnoted: Mutex<BTreeMap<String, Status>>,
    /// The schedules that have a task.
    running: Mutex<BTreeMap<String, Arc<Folder>>>,
}

impl ScheduleJob<'_> {
    /// Returns `None` if the schedule has a task already.
    fn begin_task(&self, name: &str, schedule: &Schedule) -> Option<Arc<Folder>> {
        let (mut running, place) = (self.running.lock(), schedule.destination()[..3].join("\0"));
        if running.contains_key(name) {
            return None;
        }
        let shared = running.values().find(|folder| folder.place == place).cloned();
        let folder = shared.unwrap_or_else(|| Arc::new(Folder { place, turn: TaskLock::default() }));
        running.insert(name.into(), Arc::clone(&folder));
        Some(folder)
    }

    /// After the deadline, the status reports a failure. The work goes on until the folder changes: it may only be slow,
    /// and each new attempt in a folder that hangs would block another thread.
    async fn run_with_deadline(&self, named: (&str, &Schedule), folder: &Folder) -> Result<()> {
        let (name, deadline) = (named.0, named.1.interval.clamp(DEADLINE_MIN, DEADLINE_MAX));
        let mut work: BoxFuture<'_, _> = Box::pin(async {
            let _turn = folder.turn.lock().await;
            self.run_due_work(named).await
        });
        let mut due = Some(tokio::time::Instant::now() + deadline);
        loop {
            if let Ok(result) = tokio::time::timeout(DEADLINE_MIN, &mut work).await {
                return result;
            }
            let unsealed = self.core.node.require_unsealed().await?;
            let (schedule, status) = self.load(&unsealed, name).await?;
            if schedule.is_none_or(|schedule| schedule.destination() != named.1.destination()) {
                return Ok(());
            }
            if due.take_if(|due| *due <= tokio::time::Instant::now()).is_some() {
                let error = format!("the snapshot or its check has not ended after {deadline:?}: its folder may hang");
                let failed = self.note_failure(name, self.core.runtime.clock.now(), error, status.unwrap_or_default());
                self.store(&unsealed, named, &failed).await;
            }
        }
    }

    async fn load(&self, unsealed: &UnsealedKeys, name: &str) -> Result<(Option<Schedule>, Option<Status>)> {
        let mut txn = self.core.state.begin_in(unsealed, NamespaceId::ROOT);
        let (schedule, stored) =
            (records::read(&mut txn, CONFIGS, name).await?, records::read_status(&mut txn, name).await?);
        Ok((schedule, self.unnoted.lock().get(name).cloned().or(stored)))
    }

    async fn run_due_work(&self, named @ (name, schedule): (&str, &Schedule)) -> Result<()> {
        let (core, unsealed) = (self.core, self.core.node.require_unsealed().await?);
        let (current, status) = self.load(&unsealed, name).await?;
        if current.as_ref() != Some(schedule) {
            return Ok(());
        }
        if let Some(unnoted) = status.as_ref().filter(|_| self.unnoted.lock().contains_key(name)) {
            self.store(&unsealed, named, unnoted).await;
        }
        let (seal, now) = (SealDigest::of(core.raft.state()).await?, core.runtime.clock.now());
        let has_retired_keys = status.as_ref().is_some_and(|status| status.has_retired_keys(&seal));
        let history = core.node.history().await?.last().id;
        let is_outdated =
            has_retired_keys || status.as_ref().is_some_and(|status| status.is_from_earlier_history(&history));
        let mut status = match status {
            Some(status) if !is_outdated && !status.is_next_due(schedule.interval, now) => status,
            before => {
                let mut status = self.take_snapshot(&unsealed, named, before).await;
                // If the snapshot has failed, the check reports that no backup opens with the new keys.
                status.check.start = status.check.start.filter(|_| !has_retired_keys);
                self.store(&unsealed, named, &status).await;
                status
            }
        };
        let temporary = temporary_directory_reason(core, schedule).await;
        if temporary != status.temporary {
            if let Some(reason) = &temporary {
                tracing::error!(schedule = name, "automated snapshots get lost, because {reason}");
            }
            status.temporary = temporary;
            self.store(&unsealed, named, &status).await;
        }
        if status.error.is_empty() && status.snapshot.seal.is_none() {
            // An earlier release took the snapshot. A self-check shows whether it really has these keys.
            status.snapshot.seal = Some(seal);
            self.store(&unsealed, named, &status).await;
        }
        if !status.check.is_damaged
            && Backups::of(core).log_archive.writer(name).is_some_and(|writer| writer.has_lost_file())
        {
            status.check.start = None;
        }
        if !status.url.is_empty() && status.check.is_next_due(schedule.verify_interval, core.runtime.clock.now()) {
            let _files_stay = Backups::of(core).log_archive.hold_files();
            if Box::pin(SelfCheck { core, name, schedule }.run(&mut status)).await {
                self.store(&unsealed, named, &status).await;
            }
        }
        Ok(())
    }

    /// Takes a snapshot, and returns the new status.
    async fn take_snapshot(
        &self,
        unsealed: &UnsealedKeys,
        (name, schedule): (&str, &Schedule),
        before: Option<Status>,
    ) -> Status {
        let (core, start) = (self.core, self.core.runtime.clock.now());
        let taken = store_snapshot(core, unsealed, self.term, (name, schedule), start, before.as_ref()).await;
        let (end, before) = (core.runtime.clock.now(), before.unwrap_or_default());
        core.metrics.observe_with_labels(Metric::SnapshotTime, &[name], end.since(start));
        let (StoreReport { url, mut warnings, foreign, is_latest_stale, unrecorded }, snapshot) = match taken {
            Ok(taken) => taken,
            Err(error) => return self.note_failure(name, start, error.to_string(), before),
        };
        if let Some(foreign @ [first, ..]) = foreign.as_deref() {
            warnings.push(format!(
                "snapshots that this cluster has not recorded are neither deleted nor replaced ({}, such as {first}): if \
                 this cluster has all your data, move them aside, or run `vault write -f \
                 sys/storage/raft/snapshot-auto/adopt/{name}`",
                foreign.len()
            ));
        }
        let warning = warnings.join("; ");
        if !warning.is_empty() && before.warning != warning {
            tracing::warn!(schedule = name, "the automated snapshot is stored, but {warning}");
        }
        let (foreign, mut check) = (foreign.map(|names| names.len() as u64).or(before.foreign), before.check);
        // The last check says nothing about another folder or other keys.
        let folder = |url: &str| url.rsplit_once('/').map(|(folder, _)| folder.to_string());
        if folder(&url) != folder(&before.url) || snapshot.seal != before.snapshot.seal {
            check.start = None;
        }
        Status {
            start,
            end: Some(end),
            url,
            warning,
            foreign,
            is_latest_stale,
            unrecorded,
            snapshot,
            check,
            temporary: before.temporary,
            ..Status::default()
        }
    }

    /// Returns the status after a failure.
    fn note_failure(&self, name: &str, start: UnixTime, error: String, before: Status) -> Status {
        self.core.metrics.add_with_labels(Metric::SnapshotErrors, &[name], 1);
        self.core.metrics.report_dependency_failure(Part::BackupStore, name, &error);
        if self.throttle.allows(&self.core.runtime.clock, name) {
            tracing::error!(schedule = name, %error, "automated snapshot failed");
        }
        // The last successful snapshot still exists.
        let good_before = before.last_success();
        // A refusal counts too: somebody may create the bucket or grant the missing right.
        let failures = before.failures.saturating_add(1);
        Status { start, end: None, error, warning: String::new(), good_before, failures, rewritten: false, ..before }
    }

    async fn store(&self, unsealed: &UnsealedKeys, (name, tried): (&str, &Schedule), status: &Status) {
        match store_status(self.core, unsealed, self.term, (name, tried), status).await {
            Ok(()) => drop(self.unnoted.lock().remove(name)),
            Err(error) => {
                tracing::debug!(%error, "could not store the result of an automated snapshot, will retry");
                self.unnoted.lock().insert(name.to_string(), status.clone());
            }
        }
    }
}

/// Updates the metrics of the schedules. The results are stored in the cluster, so a new active node reports them at
/// once.
fn update_gauges(core: &Core, schedules: &[(String, Schedule, Option<Status>)], unnoted: &BTreeMap<String, Status>) {
    let (mut failing, mut good, mut foreign, mut stale) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    let mut checks = Vec::new();
    for (name, schedule, noted) in schedules {
        let Some(status) = unnoted.get(name).or(noted.as_ref()) else { continue };
        failing.push((vec![name.clone()], f64::from(u8::from(status.failure().is_some()))));
        good.extend(status.last_success().map(|time| (vec![name.clone()], time.seconds() as f64)));
        stale.push((vec![name.clone()], f64::from(u8::from(schedule.latest && status.is_latest_stale))));
        foreign.extend(status.foreign.map(|count| (vec![name.clone()], count as f64)));
        checks.extend((!schedule.verify_interval.is_zero()).then_some((name.as_str(), &status.check)));
    }
    let interval = |schedule: &Schedule| schedule.interval.as_secs_f64();
    let intervals = schedules.iter().map(|(name, schedule, _)| (vec![name.clone()], interval(schedule)));
    core.metrics.replace_series(Metric::SnapshotInterval, intervals);
    core.metrics.replace_series(Metric::SnapshotFailing, failing);
    core.metrics.replace_series(Metric::SnapshotSuccess, good);
    core.metrics.replace_series(Metric::SnapshotsForeign, foreign);
    core.metrics.replace_series(Metric::SnapshotLatestStale, stale);
    self_check::update_gauges(core, &checks);
}

/// Stores a new snapshot and deletes surplus old ones.
async fn store_snapshot(
    core: &Core,
    unsealed: &UnsealedKeys,
    term: u64,
    (name, schedule): (&str, &Schedule),
    start: UnixTime,
    before: Option<&Status>,
) -> Result<(StoreReport, SnapshotFacts)> {
    let directory = match schedule.storage_kind() {
        LOCAL => PathBuf::from(&schedule.path_prefix),
        _ => core.raft.data_dir().join(OUTGOING),
    };
    // A clone may write the same schedule into the same directory, so the name has the time.
    let writer = blake3::hash(format!("{}/{name}", unsealed.secrets.cluster.cluster_id).as_bytes()).to_hex();
    remove_unfinished_files(&BackupPath::new(core, &directory), &writer).await;
    let unfinished = directory.join(format!("{writer}-{}{UNFINISHED}", start.0));
    let taken = async {
        let history = Some(core.node.history().await?.last().id);
        let destination = Destination::open(core, unsealed, schedule).await?;
        let file = write_snapshot(core, unsealed, &unfinished, 0, Some(destination.ancestors(before).await?)).await?;
        if schedule.verify {
            verify_snapshot(core, unsealed, &unfinished).await?;
        }
        let new = NewSnapshot { path: &unfinished, size: file.size, taken_at: schedule.name_time(start) };
        // A restore or an adoption may have changed the protection meanwhile.
        let report = Destination::open(core, unsealed, schedule).await?.put(&new, term, before).await?;
        let directory_id = match schedule.storage_kind() {
            LOCAL => BackupPath::new(core, &directory).ensure_directory_id(&core.runtime.entropy).await,
            _ => None,
        };
        let facts = SnapshotFacts {
            directory_id,
            node: core.raft.identity().label(),
            has_latest: schedule.latest && schedule.storage_kind() != LOCAL && !report.is_latest_stale,
            content: Some(file.content),
            seal: Some(file.seal),
            history,
            has_ledger: report.unrecorded.is_empty() || before.and_then(Status::inherited_time).is_none(),
        };
        Ok((report, facts))
    };
    let taken = taken.await;
    // After a success the file was renamed or uploaded; after a failure it is useless.
    let _ = BackupPath::new(core, unfinished).remove().await;
    taken
}

/// Removes the files that earlier processes have left behind. After a failure, the next snapshot tries again.
async fn remove_unfinished_files(directory: &BackupPath, writer: &str) {
    for file in directory.list().await.unwrap_or_default() {
        if file.name.starts_with(writer) && file.name.ends_with(UNFINISHED) {
            let _ = directory.join(&file.name).remove().await;
        }
    }
}

/// Refuses a directory whose snapshots would be lost together with the data, or earlier.
///
/// # Errors
/// 400 with the reason.
pub(crate) async fn check_new_directory(core: &Core, schedule: &Schedule) -> Result<()> {
    // Behind a missing folder, nothing tells where `..` leads.
    if Path::new(&schedule.path_prefix)
        .components()
        .skip_while(|part| *part == Component::ParentDir)
        .any(|part| part == Component::ParentDir)
    {
        return Err(Error::field("path_prefix", "must not have .. after a folder"));
    }
    let data_dir = core.raft.data_dir();
    if BackupPath::new(core, &schedule.path_prefix).is_inside(data_dir).await {
        let text = format!("must be outside the data directory {}, which a repair moves aside", data_dir.display());
        return Err(Error::field("path_prefix", &text));
    }
    let reason = temporary_directory_reason(core, schedule).await;
    reason.map_or(Ok(()), |reason| Err(Error::field("path_prefix", &format!("{reason}; choose a lasting directory"))))
}

/// Returns the bytes that the snapshots of a local schedule take on this node, with room for one more. `None` if there are none.
pub(crate) async fn space_in_use(core: &Core, schedule: &Schedule) -> Option<u64> {
    let directory = (schedule.storage_kind() == LOCAL).then(|| BackupPath::new(core, &schedule.path_prefix))?;
    let found =
        schedule.stored_snapshots(directory.list().await.ok()?.into_iter().map(|entry| (entry.name, entry.len)));
    let sizes = found.iter().map(|snapshot| snapshot.size);
    Some(sizes.clone().max()? + sizes.sum::<u64>())
}

/// Checks that this node can create files in the directory of a local schedule. Creates the directory if it is missing.
///
/// # Errors
/// 400 with the reason and the remedy.
pub(crate) async fn check_directory(core: &Core, directory: &str) -> Result<()> {
    let probe = BackupPath::new(core, directory).join(&format!(".probe-{}", core.runtime.entropy.uuid()));
    let tried = async {
        probe.create(FileOptions::NEW).await?;
        probe.remove().await
    };
    tried.await.map_err(|error| {
        let error = path_advice::with_remedy(error, Path::new(directory));
        let node = core.raft.identity().label();
        Error::field("path_prefix", &format!("node {node} cannot write to {directory}: {error}"))
    })
}

/// Returns why the snapshots of a local schedule would not outlast this node's service or container.
pub(crate) async fn temporary_directory_reason(core: &Core, schedule: &Schedule) -> Option<String> {
    let directory = (schedule.storage_kind() == LOCAL).then_some(Path::new(&schedule.path_prefix))?;
    BackupPath::new(core, directory).temporary_path_warning(core.raft.data_dir()).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::initialized_core;
    use holdfast_raft::state::StateSize;

    #[tokio::test]
    async fn an_incomplete_snapshot_does_not_replace_a_good_one() {
        let (core, unsealed) = initialized_core().await;
        let schedule = Schedule::sample();
        let (term, ..) = core.raft.term_and_indexes();
        let take = |start| store_snapshot(&core, &unsealed, term, ("hourly", &schedule), UnixTime(start), None);
        let files = async || -> Vec<String> {
            let names = core.raft.disk().list(Path::new("/backup")).await.unwrap().into_iter().map(|entry| entry.name);
            names.filter(|name| !name.starts_with('.')).collect()
        };
        take(1).await.unwrap();
        // With a wrong size of the state, the archive ends before its checksums.
        core.raft.checkpoint_now().await.unwrap().size_counter().set_total(StateSize { keys: 1, bytes: 1 << 20 });
        let error = take(2).await.unwrap_err();
        assert!(matches!(&error, Error::Internal(text) if text.contains("cut off")), "{error:?}");
        assert_eq!(files().await, ["vault-snapshot-0000000000000000001.snap"]);
        // The next snapshot counts the state again.
        take(3).await.unwrap();
        assert_eq!(files().await, ["vault-snapshot-0000000000000000003.snap"]);
        core.raft.stop().await;
    }

    #[tokio::test]
    async fn the_files_of_an_earlier_release_expire_up_to_its_last_snapshot() {
        let (core, unsealed) = initialized_core().await;
        let (schedule, (term, ..)) = (Schedule::sample(), core.raft.term_and_indexes());
        let path = |time: u8| PathBuf::from(format!("/backup/vault-snapshot-{time:019}.snap"));
        for time in 1..=3 {
            write_snapshot(&core, &unsealed, &path(time), 0, None).await.unwrap();
        }
        let mut txn = core.state.begin_in(&unsealed, NamespaceId::ROOT);
        records::put_schedule(&mut txn, "hourly", &schedule).await.unwrap();
        core.state.commit(txn).await.unwrap();
        let before = Status { url: format!("file://{}", path(2).display()), ..Status::default() };
        store_status(&core, &unsealed, term, ("hourly", &schedule), &before).await.unwrap();
        let stored = store_snapshot(&core, &unsealed, term, ("hourly", &schedule), UnixTime(4), Some(&before)).await;
        assert_eq!(stored.unwrap().0.foreign, Some(vec!["vault-snapshot-0000000000000000003.snap".to_string()]));
        for (time, stays) in [(1, false), (2, false), (3, true), (4, true)] {
            assert_eq!(core.raft.disk().read_if_exists(&path(time)).await.unwrap().is_some(), stays, "{time}");
        }
        core.raft.stop().await;
    }
}
