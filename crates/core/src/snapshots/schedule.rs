//! Automated snapshots and their self-checks, which the active node runs in turn, so that no retention deletes a
//! snapshot during its check. The start times are stored in the cluster, so that the next active node continues the
//! schedule.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::Core;
use crate::snapshots::file::{SealDigest, backup_disk, verify_snapshot, write_snapshot};
use crate::snapshots::records::{LOCAL, Schedule, SnapshotFacts, Status, load_schedules, store_status};
use crate::snapshots::retention::{Destination, NewSnapshot, StoreReport};
use crate::snapshots::self_check::{self, SelfCheck};
use holdfast_backend::logical::{Error, Result};
use holdfast_base::runtime::UnixTime;
use holdfast_base::runtime::disk::FileOptions;
use holdfast_base::runtime::failpoint::plant;
use holdfast_base::telemetry::{LogThrottle, Metric, MetricId};
use holdfast_node::history;
use holdfast_node::state::UnsealedKeys;

/// Time between two checks for due snapshots.
const PAUSE: Duration = Duration::from_secs(1);

/// Folder in the data directory for snapshots that are being uploaded.
pub(super) const OUTGOING: &str = "outgoing";

/// Takes and checks snapshots when they are due. It never returns.
pub(crate) async fn run_schedules(core: &Core, term: u64) {
    let mut job = ScheduleJob { core, term, throttle: LogThrottle::default(), unnoted: BTreeMap::new() };
    loop {
        tokio::time::sleep(PAUSE).await;
        if let Err(error) = job.run_round().await {
            tracing::debug!(%error, "could not read the schedules of snapshots, will retry");
        }
    }
}

struct ScheduleJob<'a> {
    core: &'a Core,
    term: u64,
    throttle: LogThrottle,
    /// Results that could not be committed, for example because the disk is full. They still count: otherwise the next
    /// snapshot would be taken at once, and replace the good old ones.
    unnoted: BTreeMap<String, Status>,
}

impl ScheduleJob<'_> {
    async fn run_round(&mut self) -> Result<()> {
        let (core, unsealed) = (self.core, self.core.node.require_unsealed().await?);
        let schedules = load_schedules(core, &unsealed).await?;
        update_gauges(core, &schedules, &self.unnoted);
        for (name, schedule, mut status) in schedules {
            let named = (name.as_str(), &schedule);
            if let Some(unnoted) = self.unnoted.remove(&name) {
                self.store(&unsealed, named, status.insert(unnoted)).await;
            }
            let (seal, now) = (SealDigest::of(core.raft.state()).await?, core.runtime.clock.now());
            let has_retired_keys = status.as_ref().is_some_and(|status| status.has_retired_keys(&seal));
            plant!("snapshot-keeps-retired-keys", let has_retired_keys = false);
            let history = history::load(&core.node).await?.last().id;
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
            if status.error.is_empty() && status.snapshot.seal.is_none() {
                // An earlier release took the snapshot. A self-check shows whether it really has these keys.
                status.snapshot.seal = Some(seal);
                self.store(&unsealed, named, &status).await;
            }
            if sees_file_of_other_node(core, &status).await {
                status.snapshot.node = core.raft.identity().label();
                self.store(&unsealed, named, &status).await;
            }
            if !status.check.is_damaged && core.log_archive.writer(&name).is_some_and(|writer| writer.has_lost_file()) {
                status.check.start = None;
            }
            if !status.url.is_empty() && status.check.is_next_due(schedule.verify_interval, core.runtime.clock.now()) {
                let _files_stay = core.log_archive.hold_files();
                if Box::pin(SelfCheck { core, name: &name, schedule: &schedule }.run(&mut status)).await {
                    self.store(&unsealed, named, &status).await;
                }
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
            Err(error) => {
                core.metrics.add_with_labels(Metric::SnapshotErrors, &[name], 1);
                if self.throttle.allows(&core.runtime.clock, name) {
                    tracing::error!(schedule = name, %error, "automated snapshot failed");
                }
                // The last successful snapshot still exists.
                let good_before = before.last_success();
                // A refusal counts too: somebody may create the bucket or grant the missing right.
                let failures = before.failures.saturating_add(1);
                let (error, warning) = (error.to_string(), String::new());
                return Status { start, end: None, error, warning, good_before, failures, rewritten: false, ..before };
            }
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
            ..Status::default()
        }
    }

    async fn store(&mut self, unsealed: &UnsealedKeys, (name, tried): (&str, &Schedule), status: &Status) {
        match store_status(self.core, unsealed, self.term, (name, tried), status).await {
            Ok(()) => drop(self.unnoted.remove(name)),
            Err(error) => {
                tracing::debug!(%error, "could not store the result of an automated snapshot, will retry");
                self.unnoted.insert(name.to_string(), status.clone());
            }
        }
    }
}

/// Returns whether the nodes share the directory of the last snapshot. If that file vanishes later, it is really lost.
async fn sees_file_of_other_node(core: &Core, status: &Status) -> bool {
    let path = status.url.strip_prefix("file://").filter(|_| status.snapshot.node != core.raft.identity().label());
    let Some(path) = path else { return false };
    backup_disk(core, path).open(Path::new(path), FileOptions::READ).await.is_ok()
}

/// Updates the metrics of the schedules. The results are stored in the cluster, so a new active node reports them at
/// once.
fn update_gauges(core: &Core, schedules: &[(String, Schedule, Option<Status>)], unnoted: &BTreeMap<String, Status>) {
    let (mut failing, mut good, mut foreign, mut stale) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    let mut checks = Vec::new();
    for (name, schedule, noted) in schedules {
        let Some(status) = unnoted.get(name).or(noted.as_ref()) else { continue };
        failing.push((vec![name.clone()], f64::from(u8::from(!status.error.is_empty()))));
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
    core.metrics.by_id(MetricId::SnapshotsForeign).replace_series(foreign);
    core.metrics.by_id(MetricId::SnapshotLatestStale).replace_series(stale);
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
    // The name is always the same for a schedule, so a file that an earlier process left behind is overwritten. Another
    // cluster that shares the directory uses another name.
    let writer = blake3::hash(format!("{}/{name}", unsealed.secrets.cluster.cluster_id).as_bytes());
    let unfinished = directory.join(format!("{}.unfinished", writer.to_hex()));
    let taken = async {
        let history = Some(history::load(&core.node).await?.last().id);
        let file = write_snapshot(core, unsealed, &unfinished, 0).await?;
        if schedule.verify {
            verify_snapshot(core, unsealed, &unfinished).await?;
        }
        let new = NewSnapshot { path: &unfinished, size: file.size, taken_at: schedule.name_time(start) };
        let report = Destination::open(core, unsealed, schedule).await?.put(&new, term, before).await?;
        let node = core.raft.identity().label();
        let has_latest = schedule.latest && schedule.storage_kind() != LOCAL && !report.is_latest_stale;
        Ok((report, SnapshotFacts { node, has_latest, content: Some(file.content), seal: Some(file.seal), history }))
    };
    let taken = taken.await;
    // After a success the file was renamed or uploaded; after a failure it is useless.
    let _ = backup_disk(core, &unfinished).remove(&unfinished).await;
    taken
}

/// Checks that this node can create files in the directory of a local schedule. Creates the directory if it is missing.
///
/// # Errors
/// 400 with the reason and the remedy.
pub(crate) async fn check_directory(core: &Core, directory: &str) -> Result<()> {
    let (disk, path) = (backup_disk(core, directory), Path::new(directory));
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::snapshots::testing::initialized_core;
    use holdfast_raft::state::StateSize;

    #[tokio::test]
    async fn an_incomplete_snapshot_does_not_replace_a_good_one() {
        let (core, unsealed) = initialized_core().await;
        let schedule = Schedule::sample();
        let take = |start| store_snapshot(&core, &unsealed, 1, ("hourly", &schedule), UnixTime(start), None);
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
