//! Automated snapshots, which the active node takes. The start time of each is stored in the cluster, so that the next
//! active node continues the schedule.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::TryStreamExt;
use tokio::sync::mpsc;

use crate::Core;
use crate::snapshots::records::{LOCAL, Schedule, Status, load_schedules, store_status};
use crate::snapshots::restore::receive_archive;
use crate::snapshots::retention::{Destination, NewSnapshot, StoreReport};
use crate::snapshots::save::save_archive;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::archive::Reader;
use holdfast_base::limits::DISK_RESERVE;
use holdfast_base::runtime::UnixTime;
use holdfast_base::runtime::disk::{Disk, FileOptions};
use holdfast_base::runtime::failpoint::plant;
use holdfast_base::telemetry::{LogThrottle, Metric, MetricId};
use holdfast_node::state::UnsealedKeys;

/// Time between two checks for due snapshots.
const PAUSE: Duration = Duration::from_secs(1);

/// Folder in the data directory for snapshots that are being uploaded.
pub(super) const OUTGOING: &str = "outgoing";

/// Bytes that are written between two checks of the free disk space.
const LOOK_BYTES: u64 = 64 << 20;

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
        if before.as_ref().is_some_and(|before| !before.is_next_due(schedule.interval, start)) {
            continue;
        }
        let taken = take_snapshot(core, &unsealed, term, (&name, &schedule), start, before.as_ref()).await;
        let end = core.runtime.clock.now();
        core.metrics.observe_with_labels(Metric::SnapshotTime, &[&name], end.since(start));
        let status = match taken {
            Ok(StoreReport { url, mut warnings, foreign, is_latest_stale, unrecorded }) => {
                if let Some(foreign @ [first, ..]) = foreign.as_deref() {
                    warnings.push(format!(
                        "snapshots that this cluster has not recorded are neither deleted nor replaced ({}, such \
                         as {first}): if this cluster has all your data, move them aside, or run `vault write -f \
                         sys/storage/raft/snapshot-auto/adopt/{name}`",
                        foreign.len()
                    ));
                }
                let warning = warnings.join("; ");
                let foreign = foreign.map(|names| names.len() as u64).or_else(|| before.as_ref()?.foreign);
                if !warning.is_empty() && before.is_none_or(|before| before.warning != warning) {
                    tracing::warn!(schedule = name, "the automated snapshot is stored, but {warning}");
                }
                Status {
                    start,
                    end: Some(end),
                    url,
                    warning,
                    foreign,
                    is_latest_stale,
                    unrecorded,
                    ..Status::default()
                }
            }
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
                let (error, warning) = (error.to_string(), String::new());
                Status { start, end: None, error, warning, good_before, failures, rewritten: false, ..before }
            }
        };
        store_or_defer_status(core, &unsealed, term, (&name, &schedule), status, unnoted).await;
    }
    Ok(())
}

/// Updates the metrics of the schedules. The results are stored in the cluster, so a new active node reports them at
/// once.
fn update_gauges(core: &Core, schedules: &[(String, Schedule, Option<Status>)], unnoted: &BTreeMap<String, Status>) {
    let (mut failing, mut good, mut foreign, mut stale) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for (name, schedule, noted) in schedules {
        let Some(status) = unnoted.get(name).or(noted.as_ref()) else { continue };
        failing.push((vec![name.clone()], f64::from(u8::from(!status.error.is_empty()))));
        good.extend(status.last_success().map(|time| (vec![name.clone()], time.seconds() as f64)));
        stale.push((vec![name.clone()], f64::from(u8::from(schedule.latest && status.is_latest_stale))));
        foreign.extend(status.foreign.map(|count| (vec![name.clone()], count as f64)));
    }
    let interval = |schedule: &Schedule| schedule.interval.as_secs_f64();
    let intervals = schedules.iter().map(|(name, schedule, _)| (vec![name.clone()], interval(schedule)));
    core.metrics.replace_series(Metric::SnapshotInterval, intervals);
    core.metrics.replace_series(Metric::SnapshotFailing, failing);
    core.metrics.replace_series(Metric::SnapshotSuccess, good);
    core.metrics.by_id(MetricId::SnapshotsForeign).replace_series(foreign);
    core.metrics.by_id(MetricId::SnapshotLatestStale).replace_series(stale);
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

/// Takes a snapshot and deletes surplus old ones.
async fn take_snapshot(
    core: &Core,
    unsealed: &UnsealedKeys,
    term: u64,
    (name, schedule): (&str, &Schedule),
    start: UnixTime,
    before: Option<&Status>,
) -> Result<StoreReport> {
    let disk = core.raft.disk();
    let directory = match schedule.storage_kind() {
        LOCAL => PathBuf::from(&schedule.path_prefix),
        _ => core.raft.data_dir().join(OUTGOING),
    };
    // The name is always the same for a schedule, so a file that an earlier process left behind is overwritten. Another
    // cluster that shares the directory uses another name.
    let writer = blake3::hash(format!("{}/{name}", unsealed.secrets.cluster.cluster_id).as_bytes());
    let unfinished = directory.join(format!("{}.unfinished", writer.to_hex()));
    let taken = async {
        let size = write_snapshot(core, unsealed, disk, &unfinished).await?;
        if schedule.verify {
            verify_snapshot(core, unsealed, disk, &unfinished).await?;
        }
        let new = NewSnapshot { path: &unfinished, size, taken_at: start };
        Destination::open(core, unsealed, schedule).await?.put(&new, term, before).await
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
    plant!("snapshot-file-not-synced", return Ok(offset));
    file.sync().await?;
    Ok(offset)
}

/// Verifies a snapshot: receives it with all checks of a restore, and discards it.
pub(super) async fn verify_snapshot(core: &Core, unsealed: &UnsealedKeys, disk: &Disk, path: &Path) -> Result<()> {
    let file = disk.open(path, FileOptions::READ).await?;
    let received = receive_archive(core, file.into_stream().map_err(Error::from)).await?;
    received.discard(core).await;
    match received.is_from_this_cluster(unsealed) {
        true => Ok(()),
        false => Err(Error::Internal("the snapshot cannot be restored: its checksums are wrong".into())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::snapshots::testing::initialized_core;
    use holdfast_raft::state::StateSize;

    #[tokio::test]
    async fn an_incomplete_snapshot_does_not_replace_a_good_one() {
        let (core, unsealed) = initialized_core().await;
        let schedule = Schedule::sample();
        let take = |start| take_snapshot(&core, &unsealed, 1, ("hourly", &schedule), UnixTime(start), None);
        let files = async || -> Vec<String> {
            core.raft.disk().list(Path::new("/backup")).await.unwrap().into_iter().map(|entry| entry.name).collect()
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
}
