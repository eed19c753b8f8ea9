//! The self-check of a schedule: the active node restores the newest snapshot, and the end of the log archive, into a
//! scratch state. It compares their hashes with those of the saved state, and their seal with the present one.
//!
//! Only a file that was read, or that a complete list lacks, counts as damaged. Each other failure leaves the backup
//! "not verified".

use std::sync::atomic::Ordering;

use serde_json::{Map, Value, json};

use crate::Backups;
use crate::backup_path::BackupPath;
use crate::file::SealDigest;
use crate::log_archive::folder::BackupFolder;
use crate::log_archive::job::is_failing;
use crate::log_archive::replay::Replay;
use crate::log_archive::writer::ArchiveWriter;
use crate::records::{CheckStatus, LOCAL, Schedule, Status};
use crate::retention::{Destination, LATEST};
use crate::scratch::{LoadProgress, ScratchSnapshot};
use holdfast_backend::logical::Error;
use holdfast_base::runtime::UnixTime;
use holdfast_base::runtime::failpoint::plant;
use holdfast_base::telemetry::Metric;
use holdfast_core::Core;
use holdfast_node::state::UnsealedKeys;

const RETIRED_KEY: &str =
    "needs a retired key: the unseal keys, the recovery keys or the key of the seal have changed since";

pub(super) struct SelfCheck<'a> {
    pub(super) core: &'a Core,
    /// Name of the schedule.
    pub(super) name: &'a str,
    pub(super) schedule: &'a Schedule,
}

/// The reason why a check did not pass. Of two reasons, the later variant counts.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum CheckFailure {
    /// The bucket does not let the server read.
    Refused(String),
    /// An outage, or too little disk space.
    Blocked(String),
    /// The cluster has changed under the check, which the next round repeats.
    Outdated,
    Damaged(String),
}

impl From<Error> for CheckFailure {
    fn from(error: Error) -> CheckFailure {
        match error {
            Error::Standby | Error::Sealed => CheckFailure::Outdated,
            error => CheckFailure::Blocked(error.to_string()),
        }
    }
}

impl SelfCheck<'_> {
    /// Checks the backups, and notes the result in `status`. Returns false if the check must wait for the next round.
    pub(super) async fn run(self, status: &mut Status) -> bool {
        let (core, start) = (self.core, self.core.runtime.clock.now());
        let writer = Backups::of(core).log_archive.writer(self.name).filter(|writer| writer.schedule == *self.schedule);
        let ready_writer = writer.as_deref().filter(|writer| writer.is_restorable());
        if self.schedule.archives() && ready_writer.is_none() && !is_failing(core) {
            return false;
        }
        let snapshot = self.check_snapshot(status).await.err();
        if snapshot.is_none() {
            status.check.verified_url.clone_from(&status.url);
        }
        let lost = writer.as_deref().and_then(ArchiveWriter::take_lost_file);
        let archive = match (lost, ready_writer) {
            (Some(url), _) => Some(CheckFailure::Damaged(format!("{url} is missing"))),
            (None, Some(writer)) => {
                let failure = self.check_archive(writer).await.err();
                // The archive replaces lost files by itself, after growing pauses.
                writer.needs_snapshot.fetch_or(matches!(failure, Some(CheckFailure::Damaged(_))), Ordering::Relaxed);
                failure
            }
            (None, None) => self.schedule.archives().then(|| CheckFailure::Blocked("the log archive fails".into())),
        };
        let failure = match (snapshot, archive) {
            (Some(CheckFailure::Damaged(one)), Some(CheckFailure::Damaged(other))) => {
                Some(CheckFailure::Damaged(format!("{one}; {other}")))
            }
            (snapshot, archive) => snapshot.max(archive),
        };
        if let Some(CheckFailure::Damaged(damage)) = &failure {
            let has_failed = !status.error.is_empty();
            core.runtime.trace.event("backup", format_args!("damaged snapshot_failed={has_failed} {damage}"));
        }
        self.record(&mut status.check, start, failure)
    }

    /// Makes the next snapshot due if this one is useless.
    async fn check_snapshot(&self, status: &mut Status) -> Result<(), CheckFailure> {
        let (core, unsealed) = (self.core, self.core.node.require_unsealed().await?);
        let seal = SealDigest::of(core.raft.state()).await?;
        let destination = Destination::open(core, &unsealed, self.schedule).await?;
        let (folder, url) = (destination.folder(), status.url.clone());
        let Some(file) = url.strip_prefix(&folder.url("")).filter(|file| !file.contains('/')) else {
            status.rewritten = true;
            return Err(CheckFailure::Blocked("the schedule has stored no snapshot in its new folder yet".into()));
        };
        let damage = match self.restore(&unsealed, &folder, file).await {
            Ok(scratch) if SealDigest::of(&scratch.state.state()).await? != seal => {
                let has_changed_just_now = status.has_retired_keys(&seal);
                if has_changed_just_now {
                    return Err(CheckFailure::Outdated);
                }
                format!("{url} {RETIRED_KEY}")
            }
            Ok(scratch) if status.snapshot.content.is_some_and(|saved| saved != scratch.state.content_hash()) => {
                format!("{url} has other data than the cluster had at its time")
            }
            Ok(_) if !status.snapshot.has_latest || !self.schedule.latest => return Ok(()),
            Ok(scratch) => {
                drop(scratch);
                // A leader may have replaced this copy and failed before its status, so its content is not compared.
                let Err(error) = self.restore(&unsealed, &folder, LATEST).await else { return Ok(()) };
                require_damage(&folder, file, error).await?
            }
            Err(error) => {
                let damage = require_damage(&folder, file, error).await?;
                if let Some(reason) = self.explain_absence(&destination, file, status).await? {
                    status.rewritten = true;
                    return Err(CheckFailure::Blocked(format!("{url} is not there: {reason}")));
                }
                damage
            }
        };
        status.rewritten = true;
        Err(CheckFailure::Damaged(damage))
    }

    async fn restore(
        &self,
        unsealed: &UnsealedKeys,
        folder: &BackupFolder,
        file: &str,
    ) -> Result<ScratchSnapshot, Error> {
        let parts = folder.get(file, None).await?;
        let read = ScratchSnapshot::read_archive(self.core, parts, &LoadProgress::in_background()).await;
        read.and_then(|scratch| scratch.require_own(unsealed).map(|()| scratch)).map_err(|error| match error {
            Error::Invalid(_) => Error::invalid(format!("{}: {error}", folder.url(file))),
            other => other,
        })
    }

    /// Returns a harmless reason if the snapshot of the status is missing for one.
    async fn explain_absence(
        &self,
        destination: &Destination<'_>,
        file: &str,
        status: &Status,
    ) -> Result<Option<&'static str>, Error> {
        plant!("self-check-blames-other-node", return Ok(None));
        Ok(if !matches!(destination.folder().get(file, None).await, Err(Error::Invalid(_))) {
            None
        } else if self.may_be_on_other_disk(status).await {
            Some("another node has stored it, probably on its own disk")
        } else {
            // A restore rewinds the status, and a leader may fail between its retention and its status.
            destination.has_newer_snapshot(file).await?.then_some("a newer snapshot has replaced it")
        })
    }

    async fn may_be_on_other_disk(&self, Status { snapshot, .. }: &Status) -> bool {
        if self.schedule.storage_kind() != LOCAL || snapshot.node == self.core.raft.identity().label() {
            return false;
        }
        let id = BackupPath::new(self.core, &self.schedule.path_prefix).directory_id().await;
        id.is_none() || id != snapshot.directory_id
    }

    async fn check_archive(&self, writer: &ArchiveWriter) -> Result<(), CheckFailure> {
        let state = self.core.raft.state();
        let (seal, epoch) = (SealDigest::of(state).await?, state.epoch());
        let replay = Replay::of_present(self.core, writer).await;
        if state.epoch() != epoch || SealDigest::of(state).await? != seal {
            return Err(CheckFailure::Outdated);
        }
        let replay = replay?;
        let first_file = replay.snapshot_path();
        match replay.run(LoadProgress::in_background()).await {
            _ if state.epoch() != epoch => Err(CheckFailure::Outdated),
            Ok(scratch) if SealDigest::of(&scratch.state.state()).await? == seal => Ok(()),
            Ok(_) => Err(CheckFailure::Damaged(format!("the end of {} {RETIRED_KEY}", writer.folder.url("")))),
            Err(error) => Err(CheckFailure::Damaged(require_damage(&writer.folder, &first_file, error).await?)),
        }
    }

    /// Returns whether the check counts.
    fn record(&self, check: &mut CheckStatus, start: UnixTime, failure: Option<CheckFailure>) -> bool {
        let (schedule, before) = (self.name, check.clone());
        let attempts = before.attempts.saturating_add(1);
        let is_rewound = before.is_rewound && matches!(failure, Some(CheckFailure::Blocked(_)));
        let (obstacle, is_refused) = (String::new(), false);
        let next = CheckStatus { start: Some(start), attempts, obstacle, is_refused, is_rewound, ..before };
        *check = match failure {
            None => {
                if check.attempts > 0 || check.verified.is_none() {
                    tracing::info!(schedule, "the self-check has restored the newest backup");
                }
                CheckStatus { attempts: 0, verified: Some(start), is_damaged: false, ..next }
            }
            Some(CheckFailure::Outdated) => return false,
            Some(CheckFailure::Damaged(damage)) => {
                tracing::error!(
                    schedule,
                    "the self-check has found a damaged backup: {damage}. Will take a new snapshot, and delete no \
                     backup until a check passes"
                );
                CheckStatus { damage: Some((start, damage)), is_damaged: true, ..next }
            }
            Some(CheckFailure::Blocked(obstacle)) => CheckStatus { obstacle, ..next },
            Some(CheckFailure::Refused(obstacle)) => CheckStatus { obstacle, is_refused: true, ..next },
        };
        if !check.obstacle.is_empty() && check.attempts == 1 {
            tracing::warn!(schedule, "the self-check could not read the newest backup, will retry: {}", check.obstacle);
        }
        true
    }
}

/// Returns the description of the damage that made a restore fail, or the other reason. A refusal of the bucket has the
/// same kind as damage, so the bucket is asked for `file` again.
async fn require_damage(folder: &BackupFolder, file: &str, error: Error) -> Result<String, CheckFailure> {
    if !matches!(error, Error::Invalid(_)) {
        return Err(error.into());
    }
    match folder.find_read_obstacle(file).await {
        Some(obstacle) if obstacle.is_transient() => Err(CheckFailure::Blocked(obstacle.text)),
        Some(refusal) => Err(CheckFailure::Refused(refusal.text)),
        None => Ok(error.to_string()),
    }
}

/// Returns the fields of the self-check in the status of a schedule.
pub(crate) fn status_to_json(schedule: &Schedule, check: &CheckStatus) -> Map<String, Value> {
    let (failure_time, failure) = check.damage.clone().unzip();
    let (word, error) = match check.verified {
        _ if schedule.verify_interval.is_zero() => ("off", None),
        _ if check.is_damaged => ("failed", failure.clone()),
        Some(_) if check.obstacle.is_empty() && !check.is_rewound => ("verified", None),
        _ => ("not verified", Some(check.obstacle.clone())),
    };
    let next = check.start.filter(|_| word != "off");
    let next = next.map(|start| start.plus(check.delay_until_next(schedule.verify_interval)));
    let fields = [
        ("verify_status", json!(word)),
        ("verify_error", json!(error.unwrap_or_default())),
        ("last_verified_time", json!(check.verified.map(UnixTime::rfc3339))),
        ("next_verify_time", json!(next.map(UnixTime::rfc3339))),
        ("last_verify_failure", json!(failure.unwrap_or_default())),
        ("last_verify_failure_time", json!(failure_time.map(UnixTime::rfc3339))),
    ];
    fields.into_iter().map(|(name, value)| (name.to_string(), value)).collect()
}

/// Sets the metrics of the schedules with these names.
pub(crate) fn update_gauges(core: &Core, checks: &[(&str, &CheckStatus)]) {
    let set = |metric, value: fn(&CheckStatus) -> Option<i64>| {
        let series = checks.iter().filter_map(|(name, check)| Some((vec![name.to_string()], value(check)? as f64)));
        core.metrics.replace_series(metric, series);
    };
    set(Metric::BackupVerified, |check| check.verified.map(UnixTime::seconds));
    set(Metric::BackupLastDamage, |check| check.damage.as_ref().map(|(time, _)| time.seconds()));
    set(Metric::BackupDamaged, |check| Some(check.is_damaged.into()));
    set(Metric::BackupCheckBlocked, |check| Some((!check.obstacle.is_empty() && !check.is_refused).into()));
}
