//! The active node's job for the log archive, and its status. Restore points, segments and snapshots have separate
//! loops, so a slow bucket delays no point, and a large snapshot delays no segment.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::BoxFuture;
use serde_json::{Map, Value, json};
use tokio::time::{Instant, sleep, sleep_until};

use super::find_schedule;
use super::inventory::{Period, gaps};
use super::point::RestorePoint;
use super::writer::ArchiveWriter;
use crate::Backups;
use crate::records::Schedule;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::runtime::UnixTime;
use holdfast_base::telemetry::Metric;
use holdfast_base::telemetry::dependencies::Part;
use holdfast_core::Core;

const SECOND: Duration = Duration::from_secs(1);

/// A point is taken this long before each full second, so that it is not after that second despite a late timer.
const POINT_LEAD: Duration = Duration::from_millis(20);

/// Maximum time between two listings of the folder.
const LISTING_INTERVAL: Duration = Duration::from_secs(3600);

/// Maximum pause after a failed snapshot or deletion.
const RETRY_MAX: Duration = Duration::from_secs(300);

/// First pause after a snapshot that has replaced a lost one.
const REPLACEMENT_PAUSE: Duration = Duration::from_secs(10);

const STORING_SNAPSHOT: &str = "storing a snapshot";

#[derive(Default)]
pub(super) struct ArchiveHealth {
    /// Time since the last moment whose writes can all be restored.
    lag: Duration,
    /// The present error of each activity.
    errors: BTreeMap<&'static str, String>,
}

/// Removes the status and the metrics when the job ends or is cancelled.
struct StatusGuard<'a>(&'a Core);

impl Drop for StatusGuard<'_> {
    fn drop(&mut self) {
        *Backups::of(self.0).log_archive.writer.lock() = Weak::new();
        *Backups::of(self.0).log_archive.health.lock() = ArchiveHealth::default();
        for metric in [Metric::ArchiveLag, Metric::ArchiveFailing] {
            self.0.metrics.replace_series(metric, []);
        }
    }
}

/// Archives the log while a schedule asks for it. It never returns.
pub(crate) async fn run_archive(core: &Core, term: u64) {
    // The cancelled job of an earlier term may end after this one began, and would remove its status.
    let _only_job = Backups::of(core).log_archive.job_lock.lock().await;
    loop {
        let epoch = core.raft.state().epoch();
        // `run_schedules` logs an unreadable schedule.
        let Ok(Some((name, schedule))) = find_schedule(core).await else {
            sleep(SECOND).await;
            continue;
        };
        let _guard = StatusGuard(core);
        let monitor: BoxFuture<'_, ()> = Box::pin(monitor_until_changed(core, &name, &schedule, epoch));
        // The previous active node may have stopped before the point for its last writes.
        Backups::of(core).log_archive.has_new_writes.store(true, Ordering::Release);
        // Points do not wait for the writer: a later writer would take a time without points for one without writes.
        let points: BoxFuture<'_, ()> = Box::pin(run_points(core, term));
        let writer: BoxFuture<'_, ()> = Box::pin(run_writer(core, &name, &schedule, term));
        tokio::select! {
            biased;
            () = monitor => {}
            () = points => {}
            () = writer => {}
        }
    }
}

/// Returns the archive's fields in the status of a schedule. Only the active node knows them.
pub(crate) async fn archive_status(core: &Core, name: &str) -> Map<String, Value> {
    // The job's lag is up to a second old, but 0 promises that the archive has all writes.
    let (_, is_complete) = find_archived_end(core, name).await;
    let writer = Backups::of(core).log_archive.writer(name);
    let summary = writer.as_ref().map(|writer| writer.summary()).unwrap_or_default();
    let health = Backups::of(core).log_archive.health.lock();
    let mut errors: Vec<String> =
        health.errors.iter().map(|(activity, error)| format!("{activity}: {error}")).collect();
    if errors.is_empty() && core.runtime.is_rehearsal() {
        errors.push("a rehearsal archives nothing".into());
    } else if errors.is_empty() && !summary.is_listed {
        errors.push("the archive is starting: it lists its files".into());
    } else if errors.is_empty() && summary.last_snapshot.is_none() {
        errors.push("the archive is starting: new writes cannot be restored yet".into());
    }
    let to_json = |period: &Period| {
        let Period { timeline, from, to, .. } = period;
        json!({ "timeline": timeline, "from": from.rfc3339(), "to": to.rfc3339() })
    };
    let gaps =
        gaps(&summary.periods).into_iter().map(|(from, to)| json!({ "from": from.rfc3339(), "to": to.rfc3339() }));
    let lag = if is_complete { 0 } else { health.lag.as_secs().max(1) };
    let fields: [(&str, Value); 7] = [
        ("archive_url", writer.map(|writer| writer.folder.url("")).unwrap_or_default().into()),
        ("archive_periods", summary.periods.iter().map(to_json).collect()),
        ("archive_periods_without_key", summary.periods_without_key.iter().map(to_json).collect()),
        ("archive_periods_in_cold_storage", summary.periods_in_cold_storage.iter().map(to_json).collect()),
        ("archive_gaps", gaps.collect()),
        ("archive_lag", lag.into()),
        ("archive_error", errors.join("; ").into()),
    ];
    fields.into_iter().map(|(name, value)| (name.to_string(), value)).collect()
}

/// Returns whether an activity of the archive fails at present.
pub(crate) fn is_failing(core: &Core) -> bool {
    !Backups::of(core).log_archive.health.lock().errors.is_empty()
}

/// Updates the lag and the metrics, until the schedule changes or a snapshot is restored.
async fn monitor_until_changed(core: &Core, name: &str, schedule: &Schedule, epoch: u64) {
    let (started, mut complete_at) = (core.runtime.clock.now(), None::<UnixTime>);
    loop {
        sleep(SECOND).await;
        let found = find_schedule(core).await;
        let has_changed = found.is_ok_and(|found| found.is_none_or(|found| found.0 != name || found.1 != *schedule));
        if has_changed || core.raft.state().epoch() != epoch {
            return;
        }
        let (end, is_complete) = find_archived_end(core, name).await;
        let now = core.runtime.clock.now();
        complete_at = if is_complete { Some(now) } else { complete_at.filter(|at| *at <= now).max(end) };
        let mut health = Backups::of(core).log_archive.health.lock();
        health.lag = now.since(complete_at.unwrap_or(started));
        let failing = f64::from(u8::from(!health.errors.is_empty()));
        for (metric, value) in [(Metric::ArchiveLag, health.lag.as_secs_f64()), (Metric::ArchiveFailing, failing)] {
            core.metrics.replace_series(metric, [(vec![name.to_string()], value)]);
        }
    }
}

/// Returns the last restorable time, and whether it includes all applied writes.
async fn find_archived_end(core: &Core, name: &str) -> (Option<UnixTime>, bool) {
    let archive = &Backups::of(core).log_archive;
    // A point takes over the new writes before its commit.
    let is_idle = archive.point_lock.try_lock().is_ok_and(|_no_point| !archive.has_new_writes());
    let newest = RestorePoint::newest(core).await.ok().flatten().map(|point| point.time);
    let summary = archive.writer(name).map(|writer| writer.summary()).unwrap_or_default();
    // A timeline with later times than the newest point is from a clock that was wrong.
    let end = summary.periods.iter().map(|period| period.to).filter(|to| Some(*to) <= newest).max();
    (end, is_idle && end.is_some() && end == newest)
}

async fn run_writer(core: &Core, name: &str, schedule: &Schedule, term: u64) {
    let writer = loop {
        let opened = ArchiveWriter::new(core, name, schedule, Some(term)).await;
        match record_result(core, "starting", opened) {
            Some(writer) => break Arc::new(writer),
            None => sleep(SECOND).await,
        }
    };
    *Backups::of(core).log_archive.writer.lock() = Arc::downgrade(&writer);
    let segments: BoxFuture<'_, ()> = Box::pin(run_segments(core, &writer, term));
    let snapshots: BoxFuture<'_, ()> = Box::pin(run_snapshots(core, &writer));
    let listing: BoxFuture<'_, ()> = Box::pin(run_first_listing(core, &writer));
    futures_util::future::join3(segments, snapshots, listing).await;
}

async fn run_first_listing(core: &Core, writer: &ArchiveWriter) {
    while record_result(core, "listing the files", writer.list_once(core).await).is_none() {
        sleep(writer.schedule.archive_interval).await;
    }
}

async fn run_points(core: &Core, term: u64) {
    loop {
        let fraction = core.runtime.clock.now().plus(POINT_LEAD).since(UnixTime(0)).subsec_nanos();
        sleep(SECOND - Duration::new(0, fraction)).await;
        commit_due_point(core, term).await;
    }
}

async fn commit_due_point(core: &Core, term: u64) {
    let is_due = Backups::of(core).log_archive.has_new_writes();
    let result = if is_due { RestorePoint::commit(core, term).await.map(drop) } else { Ok(()) };
    record_result(core, "committing a restore point", result);
}

async fn run_segments(core: &Core, writer: &ArchiveWriter, term: u64) {
    loop {
        let next = Instant::now() + writer.schedule.archive_interval;
        commit_due_point(core, term).await;
        record_result(core, "storing a segment", writer.store_segments(core).await);
        sleep_until(next).await;
    }
}

/// The last snapshot that this job has stored.
struct LastSnapshot {
    timeline: String,
    index: u64,
    stored_at: Instant,
    /// Time until it may be replaced because it was lost. It doubles while the replacements are lost too.
    replacement_pause: Duration,
}

async fn run_snapshots(core: &Core, writer: &ArchiveWriter) {
    let (interval, mut pause, mut list_at) = (writer.schedule.interval, SECOND, Instant::now() + LISTING_INTERVAL);
    let mut last = None::<LastSnapshot>;
    loop {
        sleep(pause).await;
        let summary = writer.summary();
        // Only the list shows the snapshots of a timeline that another writer began.
        if summary.timeline.is_empty() || !summary.is_listed && !summary.has_begun_timeline {
            continue;
        }
        let lost = last.as_ref().filter(|last| {
            last.timeline == summary.timeline && summary.last_snapshot.is_none_or(|usable| usable.index < last.index)
        });
        let listed = match lost.is_some_and(|lost| !lost.replacement_pause.is_zero()) {
            true => Err(Error::Unavailable("the folder has lost new files again, or does not list them".into())),
            false => Ok(()),
        };
        record_result(core, "keeping a snapshot", listed);
        let is_due = match lost {
            Some(lost) => lost.stored_at.elapsed() >= lost.replacement_pause,
            // Not `abs_diff`: points may be a minute ahead of the clock, and a larger step back begins a new timeline.
            None => summary.last_snapshot.is_none_or(|last| core.runtime.clock.now().since(last.time) >= interval),
        };
        let is_due = writer.needs_snapshot.swap(false, Ordering::Relaxed) || is_due;
        let replacement_pause =
            lost.map_or(Duration::ZERO, |lost| (2 * lost.replacement_pause).max(REPLACEMENT_PAUSE).min(interval));
        let mut has_failed = false;
        if is_due {
            match record_result(core, STORING_SNAPSHOT, writer.store_snapshot(core).await) {
                Some((timeline, index)) => {
                    last = Some(LastSnapshot { timeline, index, stored_at: Instant::now(), replacement_pause });
                }
                None => has_failed = true,
            }
        } else {
            record_result(core, STORING_SNAPSHOT, Ok(()));
        }
        // Also after a failed snapshot, which may need the space.
        let needs_listing = is_due || Instant::now() >= list_at || writer.needs_listing.load(Ordering::Relaxed);
        if needs_listing && writer.summary().is_listed {
            let is_done = record_result(core, "deleting expired files", writer.apply_retention(core).await).is_some();
            list_at = Instant::now() + if is_done { LISTING_INTERVAL } else { RETRY_MAX };
        }
        pause = if has_failed { (2 * pause).min(interval).min(RETRY_MAX) } else { SECOND };
    }
}

/// Keeps an error for the status, and logs the start and the end of a failure.
fn record_result<T>(core: &Core, activity: &'static str, result: Result<T>) -> Option<T> {
    let mut health = Backups::of(core).log_archive.health.lock();
    let before = match &result {
        Ok(_) => health.errors.remove(activity),
        Err(error) => health.errors.insert(activity, error.to_string()),
    };
    if let Some(error) = result.as_ref().err().filter(|error| !matches!(error, Error::Standby | Error::Sealed)) {
        core.metrics.report_dependency_failure(Part::BackupStore, "log archive", error);
    }
    match (&result, before) {
        (Ok(_), Some(_)) => tracing::info!("log archive: {activity} works again"),
        (Err(Error::Standby | Error::Sealed), _) | (Err(_), Some(_)) | (Ok(_), None) => {}
        (Err(error), None) => tracing::warn!(%error, "log archive: {activity} failed, will retry"),
    }
    result.ok()
}
