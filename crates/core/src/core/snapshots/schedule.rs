//! Automated snapshots, which the active node takes. The start time of each is stored in the cluster, so that the next
//! active node continues the schedule.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::TryStreamExt;
use tokio::sync::mpsc;

use crate::archive::Reader;
use crate::core::Core;
use crate::core::snapshots::records::{Schedule, Status, load_schedules, store_status};
use crate::core::snapshots::restore::receive_archive;
use crate::core::snapshots::save::save_archive;
use crate::limits::DISK_RESERVE;
use crate::logical::{Error, Result};
use crate::object_store::{Store, StoreError};
use crate::runtime::UnixTime;
use crate::runtime::disk::{Disk, FileOptions};
use crate::state::UnsealedKeys;
use crate::telemetry::{LogThrottle, Metric};

/// Time between two checks for due snapshots.
const PAUSE: Duration = Duration::from_secs(1);

/// Folder in the data directory for snapshots that are being uploaded.
const OUTGOING: &str = "outgoing";

/// Bytes that are written between two checks of the free disk space.
const LOOK_BYTES: u64 = 64 << 20;

/// A stored snapshot.
struct StoredSnapshot {
    taken_at: UnixTime,
    name: String,
    size: u64,
}

/// Takes snapshots when they are due. It never returns.
pub(crate) async fn run_schedules(core: &Core, term: u64) {
    let (throttle, mut unnoted) = (LogThrottle::default(), BTreeMap::new());
    loop {
        tokio::time::sleep(PAUSE).await;
        if let Err(error) = take_due_snapshots(core, term, &throttle, &mut unnoted).await {
            tracing::debug!(%error, "could not read the schedules of snapshots, will retry");
        }
    }
}

/// Takes the snapshots that are due. `unnoted` holds results that could not be committed, for example because the disk
/// is full. They still count: otherwise the next snapshot would be taken at once, and replace the good old ones.
async fn take_due_snapshots(
    core: &Core,
    term: u64,
    throttle: &LogThrottle,
    unnoted: &mut BTreeMap<String, Status>,
) -> Result<()> {
    let unsealed = core.node.require_unsealed().await?;
    let schedules = load_schedules(core, &unsealed).await?;
    update_gauges(core, &schedules, unnoted);
    for (name, schedule, before) in schedules {
        let before = match unnoted.remove(&name) {
            Some(status) => {
                store_or_defer_status(core, &unsealed, term, (&name, &schedule), status.clone(), unnoted).await;
                Some(status)
            }
            None => before,
        };
        let start = core.runtime.clock.now();
        if before.as_ref().is_some_and(|before| start.since(before.start) < before.delay_until_next(schedule.interval))
        {
            continue;
        }
        let taken = take_snapshot(core, &unsealed, &name, &schedule, start).await;
        let end = core.runtime.clock.now();
        core.metrics.observe_with_labels(Metric::SnapshotTime, &[&name], end.since(start));
        let status = match taken {
            Ok((url, warning)) => Status { start, end: Some(end), url, warning, ..Status::default() },
            Err(error) => {
                core.metrics.add_with_labels(Metric::SnapshotErrors, &[&name], 1);
                if throttle.allows(&core.runtime.clock, &name) {
                    tracing::error!(schedule = name, %error, "automated snapshot failed");
                }
                // The last successful snapshot still exists.
                let good_before = before.as_ref().and_then(Status::last_success);
                let before = before.unwrap_or_default();
                // A refusal counts too: somebody may create the bucket or grant the missing right.
                let failures = before.failures.saturating_add(1);
                Status { start, error: error.to_string(), url: before.url, good_before, failures, ..Status::default() }
            }
        };
        store_or_defer_status(core, &unsealed, term, (&name, &schedule), status, unnoted).await;
    }
    Ok(())
}

/// Updates the metrics of the schedules. The results are stored in the cluster, so a new active node reports them at
/// once.
fn update_gauges(core: &Core, schedules: &[(String, Schedule, Option<Status>)], unnoted: &BTreeMap<String, Status>) {
    let (mut failing, mut good) = (Vec::new(), Vec::new());
    for (name, _, noted) in schedules {
        let Some(status) = unnoted.get(name).or(noted.as_ref()) else { continue };
        failing.push((vec![name.clone()], f64::from(u8::from(!status.error.is_empty()))));
        good.extend(status.last_success().map(|time| (vec![name.clone()], time.seconds() as f64)));
    }
    let interval = |schedule: &Schedule| schedule.interval.as_secs_f64();
    let intervals = schedules.iter().map(|(name, schedule, _)| (vec![name.clone()], interval(schedule)));
    core.metrics.replace_series(Metric::SnapshotInterval, intervals);
    core.metrics.replace_series(Metric::SnapshotFailing, failing);
    core.metrics.replace_series(Metric::SnapshotSuccess, good);
}

async fn store_or_defer_status(
    core: &Core,
    unsealed: &UnsealedKeys,
    term: u64,
    (name, tried): (&str, &Schedule),
    status: Status,
    unnoted: &mut BTreeMap<String, Status>,
) {
    if let Err(error) = store_status(core, unsealed, term, (name, tried), &status).await {
        tracing::debug!(%error, "could not store the result of an automated snapshot, will retry");
        unnoted.insert(name.to_string(), status);
    }
}

/// Takes a snapshot and deletes surplus old ones. Returns the URL of the snapshot, and a warning if a step after its
/// upload failed.
async fn take_snapshot(
    core: &Core,
    unsealed: &UnsealedKeys,
    name: &str,
    schedule: &Schedule,
    start: UnixTime,
) -> Result<(String, String)> {
    let disk = core.raft.disk();
    let file = format!("{}-{}{ENDING}", schedule.file_prefix, start.0);
    let (directory, options) = match schedule.object_store_options()? {
        None => (PathBuf::from(&schedule.path_prefix), None),
        Some(options) => (core.raft.data_dir().join(OUTGOING), Some(options)),
    };
    // The name is always the same for a schedule, so a file that an earlier process left behind is overwritten.
    let unfinished = directory.join(format!("{}.unfinished", hex::encode(name)));
    let taken = async {
        let size = write_snapshot(core, unsealed, disk, &unfinished).await?;
        if schedule.verify {
            verify_snapshot(core, unsealed, disk, &unfinished).await?;
        }
        match options {
            None => store_locally(disk, schedule, &unfinished, &file, size, start).await,
            Some(options) => {
                let store = Store::new(&core.runtime, options, core.mounts.environment()).await;
                let store = store.map_err(object_store_error)?;
                upload_snapshot(&store, schedule, disk, &unfinished, &file, size, start).await
            }
        }
    };
    let taken = taken.await;
    // After a success the file was renamed or uploaded; after a failure it is useless.
    let _ = disk.remove(&unfinished).await;
    taken
}

/// Checks that this node can create files in the directory of a local schedule. Creates the directory if it is missing.
///
/// # Errors
/// 400 with the reason and the remedy.
pub(crate) async fn check_directory(core: &Core, directory: &str) -> Result<()> {
    let (disk, path) = (core.raft.disk(), Path::new(directory));
    let probe = path.join(format!(".probe-{}", core.runtime.entropy.uuid()));
    let tried = async {
        disk.create_dir_all(path).await?;
        disk.open(&probe, FileOptions::NEW).await?;
        disk.remove(&probe).await
    };
    tried.await.map_err(|error| {
        let remedy = match error.kind() {
            io::ErrorKind::ReadOnlyFilesystem => {
                "; under systemd, add the directory to ReadWritePaths= (systemctl edit holdfast) and restart the node"
            }
            io::ErrorKind::PermissionDenied => "; create the directory, and make the server's user its owner",
            _ => "",
        };
        let node = core.raft.identity().label();
        Error::field("path_prefix", &format!("node {node} cannot write to {directory}: {error}{remedy}"))
    })
}

pub(super) async fn write_snapshot(core: &Core, unsealed: &UnsealedKeys, disk: &Disk, path: &Path) -> Result<u64> {
    let directory = path.parent().unwrap_or(path);
    disk.create_dir_all(directory).await?;
    let file = disk.open(path, FileOptions { truncate: true, ..FileOptions::WRITE }).await?;
    let response = save_archive(core, unsealed).await?;
    let mut parts: mpsc::Receiver<bytes::Bytes> =
        response.rest.ok_or_else(|| Error::Internal("an archive without a body".into()))?;
    let (mut reader, mut offset, mut look_at) = (Reader::default(), 0, 0);
    while let Some(part) = parts.recv().await {
        // Leaves enough space for the server's own data, which may be on the same disk.
        if offset >= look_at {
            look_at = offset + LOOK_BYTES;
            if disk.free_space(directory).await.unwrap_or(u64::MAX) < 2 * DISK_RESERVE + LOOK_BYTES {
                let text = format!("{}: too little free space for a snapshot", directory.display());
                return Err(Error::Unavailable(text));
            }
        }
        reader.push(&part).map_err(io::Error::other)?;
        let length = part.len() as u64;
        file.write_at(offset, part).await?;
        offset += length;
    }
    reader.finish().map_err(io::Error::other)?;
    file.sync().await?;
    Ok(offset)
}

/// Verifies a snapshot: receives it with all checks of a restore, and discards it.
async fn verify_snapshot(core: &Core, unsealed: &UnsealedKeys, disk: &Disk, path: &Path) -> Result<()> {
    let file = disk.open(path, FileOptions::READ).await?;
    let received = receive_archive(core, file.into_stream().map_err(Error::from)).await?;
    core.raft.discard(&received.file).await;
    match received.is_from_this_cluster(unsealed) {
        true => Ok(()),
        false => Err(Error::Internal("the snapshot cannot be restored: its checksums are wrong".into())),
    }
}

/// Moves a snapshot to its name in the schedule's directory, and deletes surplus old ones.
async fn store_locally(
    disk: &Disk,
    schedule: &Schedule,
    unfinished: &Path,
    file: &str,
    size: u64,
    now: UnixTime,
) -> Result<(String, String)> {
    let directory = Path::new(&schedule.path_prefix);
    let max = if schedule.local_max_space == 0 { u64::MAX } else { schedule.local_max_space };
    if size > max {
        return Err(Error::invalid(format!("the snapshot has {size} bytes, but local_max_space is {max}")));
    }
    let found = disk.list(directory).await?.into_iter().map(|entry| (entry.name, entry.len));
    let kept = schedule.stored_snapshots(found);
    let path = directory.join(file);
    disk.rename(unfinished, &path).await?;
    disk.sync_dir(directory).await?;
    let mut failed = String::new();
    for old in schedule.surplus_snapshots(&kept, max - size, now) {
        if let Err(error) = disk.remove(&directory.join(&old.name)).await {
            failed = format!("{} could not be removed: {error}", old.name);
        }
    }
    Ok((format!("file://{}", path.display()), failed))
}

/// Uploads a snapshot to an object store, and deletes surplus old ones.
async fn upload_snapshot(
    store: &Store,
    schedule: &Schedule,
    disk: &Disk,
    unfinished: &Path,
    file: &str,
    size: u64,
    now: UnixTime,
) -> Result<(String, String)> {
    let prefix = schedule.folder();
    let name = format!("{prefix}{file}");
    let opened = disk.open(unfinished, FileOptions::READ).await?;
    store.put(&name, &opened, size).await.map_err(object_store_error)?;
    let mut warnings = Vec::new();
    // An object store either replaces an object completely or keeps the old object.
    if schedule.latest
        && let Err(error) = store.put(&format!("{prefix}{LATEST}"), &opened, size).await
    {
        warnings.push(format!("{LATEST} could not be replaced by the new snapshot: {error}"));
    }
    let old = async {
        let found = store.list(&format!("{prefix}{}-", schedule.file_prefix)).await?;
        let found = found.into_iter().filter(|(known, _)| *known != name);
        let found = found.filter_map(|(known, size)| Some((known.strip_prefix(&prefix)?.to_string(), size)));
        for old in schedule.surplus_snapshots(&schedule.stored_snapshots(found), u64::MAX, now) {
            store.delete(&format!("{prefix}{}", old.name)).await?;
        }
        Ok::<(), StoreError>(())
    };
    if let Err(error) = old.await {
        warnings.push(format!("old snapshots could not be removed: {error}"));
    }
    Ok((store.url(&name), warnings.join("; ")))
}

fn object_store_error(error: StoreError) -> Error {
    match error.is_transient() {
        true => Error::Unavailable(error.to_string()),
        false => Error::invalid(error.to_string()),
    }
}

impl Schedule {
    /// Returns the snapshots of this schedule among the files, the newest first. Only names that the schedule itself
    /// creates count.
    fn stored_snapshots(&self, files: impl Iterator<Item = (String, u64)>) -> Vec<StoredSnapshot> {
        let moment = |name: &str| {
            let middle = name.strip_prefix(&self.file_prefix)?.strip_prefix('-')?.strip_suffix(ENDING)?;
            middle.parse().ok().map(UnixTime)
        };
        let found = files.filter_map(|(name, size)| Some(StoredSnapshot { taken_at: moment(&name)?, name, size }));
        let mut found: Vec<StoredSnapshot> = found.collect();
        found.sort_by_key(|one| std::cmp::Reverse(one.taken_at.0));
        found
    }

    /// Returns the old snapshots to delete after a new one was stored: beyond the number to keep, too old, or beyond
    /// `room` bytes.
    fn surplus_snapshots<'a>(
        &self,
        kept: &'a [StoredSnapshot],
        room: u64,
        now: UnixTime,
    ) -> impl Iterator<Item = &'a StoredSnapshot> {
        let (retain, days) = (self.retain, self.retain_days);
        let mut sum = 0u64;
        kept.iter()
            .enumerate()
            .filter(move |(at, old)| {
                sum = sum.saturating_add(old.size);
                let age = now.since(old.taken_at);
                retain > 0 && *at as u64 + 1 >= retain
                    || sum > room
                    || days > 0 && age > Duration::from_secs(days * 24 * 3600)
            })
            .map(|(_, old)| old)
    }

    /// Returns the folder in the object store, with a slash at its end.
    fn folder(&self) -> String {
        match self.path_prefix.trim_matches('/') {
            "" => String::new(),
            folder => format!("{folder}/"),
        }
    }
}

const ENDING: &str = ".snap";

/// Fixed name of the newest snapshot, for scripts. This copy is never counted or deleted.
const LATEST: &str = "latest.snap";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::snapshots::testing::initialized_core;
    use crate::raft::state::StateSize;

    #[test]
    fn surplus_snapshots_are_deleted() {
        let day = |days: i64| UnixTime(days * 24 * 3600 * 1_000_000_000);
        let mut schedule = Schedule::sample();
        (schedule.retain, schedule.file_prefix) = (3, "a".into());
        let files = |days: &[i64]| {
            let named = days.iter().map(|days| (format!("a-{}.snap", day(*days).0), 10));
            named.chain([("a-b.snap".to_string(), 1), ("b-1.snap".into(), 1), ("a-1.snap.part".into(), 1)]).collect()
        };
        let goes = |schedule: &Schedule, files: Vec<(String, u64)>, room| -> Vec<i64> {
            let kept = schedule.stored_snapshots(files.into_iter());
            schedule.surplus_snapshots(&kept, room, day(100)).map(|old| old.taken_at.0 / day(1).0).collect()
        };
        assert_eq!(goes(&schedule, files(&[90, 99, 95, 98]), 1000), [95, 90]);
        assert_eq!(goes(&schedule, files(&[90, 99]), 1000), [0i64; 0]);
        assert_eq!(goes(&schedule, files(&[90, 99]), 15), [90], "there is room for one beside the new one");
        (schedule.retain, schedule.retain_days) = (0, 5);
        assert_eq!(goes(&schedule, files(&[90, 99, 95, 94]), 1000), [94, 90]);
    }

    #[tokio::test]
    async fn an_incomplete_snapshot_does_not_replace_a_good_one() {
        let (core, unsealed) = initialized_core().await;
        let schedule = Schedule::sample();
        let take = |start| take_snapshot(&core, &unsealed, "hourly", &schedule, UnixTime(start));
        let files = async || -> Vec<String> {
            core.raft.disk().list(Path::new("/backup")).await.unwrap().into_iter().map(|entry| entry.name).collect()
        };
        take(1).await.unwrap();
        // With a wrong size of the state, the archive ends before its checksums.
        core.raft.checkpoint_now().await.unwrap().size_counter().set_total(StateSize { keys: 1, bytes: 1 << 20 });
        let error = take(2).await.unwrap_err();
        assert!(matches!(&error, Error::Internal(text) if text.contains("cut off")), "{error:?}");
        assert_eq!(files().await, ["vault-snapshot-1.snap"]);
        // The next snapshot counts the state again.
        take(3).await.unwrap();
        assert_eq!(files().await, ["vault-snapshot-3.snap"]);
        core.raft.stop().await;
    }
}
