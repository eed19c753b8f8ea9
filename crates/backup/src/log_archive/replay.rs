//! Builds the state of a past time in a scratch state: a snapshot, and the entries from there to a restore point. The
//! result is returned only if its hash equals that of the point.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesOrdered;
use futures_util::{StreamExt, TryStreamExt};
use tokio::time::timeout;

use super::flush::{FLUSH_DEADLINE, flush_timeout};
use super::folder::BackupFolder;
use super::inventory::{FileName, ReplayPlan, RestoreTarget, SegmentName};
use super::point::RestorePoint;
use super::segment::{FILE_BYTES_MAX, FULL_BYTES, Segment, SegmentError, UNKNOWN_KEY};
use super::writer::{ArchiveWriter, entry_bytes};
use crate::Backups;
use crate::records::Schedule;
use crate::scratch::{LoadProgress, ScratchSnapshot};
use holdfast_backend::logical::{Error, Result};
use holdfast_base::runtime::UnixTime;
use holdfast_core::Core;
use holdfast_node::state::UnsealedKeys;
use holdfast_raft::sites::ReplicatedStep;

/// Maximum number of segments that are downloaded at once. Most are small, so the latency of the bucket dominates.
const DOWNLOADS_MAX: usize = 8;

/// No download starts while this many bytes are under way. A decoded segment takes several times the size of its file.
const DOWNLOAD_BYTES: u64 = FULL_BYTES as u64 / 2;

/// Maximum time that a request waits for a new listing. The job lists a larger archive for the next request.
const LISTING_WAIT: Duration = Duration::from_secs(3);

pub(crate) struct Replay {
    core: Core,
    folder: BackupFolder,
    plan: ReplayPlan,
    /// `None` at the start of a server, which cannot check the origin of the files.
    unsealed: Option<UnsealedKeys>,
    _files_stay: Arc<()>,
}

impl Replay {
    /// Prepares the replay of a schedule's archive, which may be turned off by now. For a recent time, it first stores
    /// the rest of the log.
    ///
    /// # Errors
    /// 400 if the time cannot be restored.
    pub(crate) async fn from_schedule(
        core: &Core,
        (name, schedule): (&str, &Schedule),
        target: RestoreTarget,
        timeline: Option<&str>,
    ) -> Result<Replay> {
        let _files_stay = Backups::of(core).log_archive.hold_files();
        if let RestoreTarget::Time(time) = target
            && let Some((folder, plan)) = plan_in_ancestor(core, schedule, time, timeline).await?
        {
            let unsealed = Some(core.node.require_unsealed().await?);
            return Ok(Replay { core: core.clone(), folder, plan, unsealed, _files_stay });
        }
        let (folder, plan) =
            match Backups::of(core).log_archive.writer(name).filter(|writer| writer.schedule == *schedule) {
                Some(writer) => (writer.folder.clone(), plan_with_writer(core, &writer, target, timeline).await?),
                None if schedule.archives() && target == RestoreTarget::Latest => {
                    return Err(Error::Unavailable("the archive is starting: try again, or name a time".into()));
                }
                None => {
                    let folder = BackupFolder::of_archive(core, schedule).await?;
                    let plan = folder.list(core).await?.plan(target, timeline)?;
                    (folder, plan)
                }
            };
        let unsealed = Some(core.node.require_unsealed().await?);
        Ok(Replay { core: core.clone(), folder, plan, unsealed, _files_stay })
    }

    /// Stores the rest of the log, and prepares the replay of the present state from the files that the writer knows.
    pub(crate) async fn of_present(core: &Core, writer: &ArchiveWriter) -> Result<Replay> {
        let _files_stay = Backups::of(core).log_archive.hold_files();
        let (timeline, point) = timeout(FLUSH_DEADLINE, writer.flush(core)).await.map_err(|_| flush_timeout())??;
        let plan = writer.plan(RestoreTarget::Time(point.time), Some(&timeline));
        let plan = plan.ok_or_else(|| Error::Unavailable("the archive is starting".into()))??;
        let unsealed = Some(core.node.require_unsealed().await?);
        Ok(Replay { core: core.clone(), folder: writer.folder.clone(), plan, unsealed, _files_stay })
    }

    /// Returns the path of the snapshot with which the replay begins.
    pub(crate) fn snapshot_path(&self) -> String {
        FileName::Snapshot(self.plan.snapshot.0).path(&self.plan.timeline)
    }

    pub(super) fn without_keys(core: &Core, folder: BackupFolder, plan: ReplayPlan) -> Replay {
        Replay { core: core.clone(), folder, plan, unsealed: None, _files_stay: Arc::default() }
    }

    /// # Errors
    /// If a file is missing, damaged or foreign, or if the disk is full. The scratch state is then removed.
    pub(crate) fn run(self, progress: LoadProgress) -> BoxFuture<'static, Result<ScratchSnapshot>> {
        Box::pin(async move {
            let result = self.build_state(&progress).await;
            let writer = Backups::of(&self.core).log_archive.writer.lock().upgrade();
            if let (Err(_), Some(writer)) = (&result, writer) {
                writer.has_failed_replay.store(true, Ordering::Relaxed);
                writer.needs_listing.store(true, Ordering::Relaxed);
            }
            result
        })
    }

    async fn build_state(&self, progress: &LoadProgress) -> Result<ScratchSnapshot> {
        let mut scratch = self.read_snapshot(progress).await?;
        let cluster_id = scratch.meta.holdfast.as_ref().map(|own| own.cluster_id.clone()).unwrap_or_default();
        let point = self.find_point(&cluster_id).await?;
        let needed = &self.plan.segments[..self.plan.segments.partition_point(|(name, _)| name.after < point.index)];
        progress.begin("log", needed.iter().fold(0, |sum, (_, size)| size.saturating_add(sum)));
        let mut downloads = FuturesOrdered::<BoxFuture<'_, Result<Segment>>>::new();
        let (mut waiting, mut bytes) = (needed.iter(), 0u64);
        for (_, size) in needed {
            while downloads.len() < DOWNLOADS_MAX && bytes < DOWNLOAD_BYTES {
                let Some(next) = waiting.next() else { break };
                bytes = bytes.saturating_add(next.1);
                downloads.push_back(Box::pin(self.read_segment(*next, &cluster_id)));
            }
            let Some(segment) = downloads.next().await else { break };
            apply_segment(&mut scratch, segment?, point.index, self.core.runtime.limits.restore_commit_bytes).await?;
            bytes = bytes.saturating_sub(*size);
            progress.advance(*size);
            progress.pause().await;
        }
        if scratch.meta.index != point.index || scratch.state.content_hash() != point.content {
            return Err(Error::invalid(format!(
                "{}: the replayed state differs from the restore point of {}, so some files are damaged or foreign",
                self.folder.url(&self.plan.timeline),
                point.time.rfc3339()
            )));
        }
        scratch.meta.id = format!("holdfast-{}-{}", point.term, point.index);
        (scratch.meta.term, scratch.time) = (point.term, Some(point.time));
        Ok(scratch)
    }

    async fn read_snapshot(&self, progress: &LoadProgress) -> Result<ScratchSnapshot> {
        let ((name, size), path) = (self.plan.snapshot, self.snapshot_path());
        let with_url = |error: Error| match error {
            Error::Invalid(_) => Error::invalid(format!("{}: {error}", self.folder.url(&path))),
            other => other,
        };
        let parts = self.folder.get(&path, Some(size)).await?;
        let scratch = ScratchSnapshot::read_archive(&self.core, parts, progress).await.map_err(with_url)?;
        if let Some(unsealed) = &self.unsealed {
            scratch
                .require_own(unsealed)
                .map_err(|_| with_url(Error::invalid(format!("the snapshot is foreign: {UNKNOWN_KEY}"))))?;
        }
        match scratch.meta.index == name.index {
            true => Ok(scratch),
            false => Err(with_url(Error::invalid("the snapshot is foreign: it was stored under another name"))),
        }
    }

    /// Returns the last restore point that is not after the time. Usually one of the last two segments has it.
    async fn find_point(&self, cluster_id: &str) -> Result<RestorePoint> {
        for file in self.plan.segments.iter().rev() {
            let points = self.read_segment(*file, cluster_id).await?.points;
            if let Some(point) = points.into_iter().rfind(|point| point.time <= self.plan.time) {
                return Ok(point);
            }
        }
        Err(Error::invalid(format!("the segments have no restore point before {}", self.plan.time.rfc3339())))
    }

    async fn read_segment(&self, (name, size): (SegmentName, u64), cluster_id: &str) -> Result<Segment> {
        let timeline = &self.plan.timeline;
        let path = FileName::Segment(name).path(timeline);
        let refuse = |error: SegmentError| Error::invalid(format!("{}: {error}", self.folder.url(&path)));
        let mut parts = self.folder.get(&path, Some(size)).await?;
        let mut file = Vec::with_capacity(size.min(FILE_BYTES_MAX) as usize);
        while let Some(part) = parts.try_next().await? {
            if (file.len() + part.len()) as u64 > FILE_BYTES_MAX {
                return Err(refuse(SegmentError::Damaged("it is too large")));
            }
            file.extend_from_slice(&part);
        }
        let keyring = self.unsealed.as_ref().map(|unsealed| Arc::clone(&unsealed.keyring));
        let knows = self.core.raft.supported_version();
        let decoded =
            self.core.runtime.offload.compute(file.len(), move || Segment::decode(&file, keyring.as_deref(), knows));
        let segment = decoded.await.map_err(refuse)?;
        let reason = if segment.cluster_id != cluster_id {
            "it is from another cluster than the snapshot"
        } else if !timeline.is_empty() && segment.timeline != *timeline {
            "it is from another timeline"
        } else if segment.name != (SegmentName { key: None, ..name }) {
            "it was stored under another name"
        } else {
            return Ok(segment);
        };
        Err(refuse(SegmentError::Foreign(reason)))
    }
}

/// Chooses the files for a time at which another cluster had this data: before a promotion, or before this one was restored.
async fn plan_in_ancestor(
    core: &Core,
    schedule: &Schedule,
    time: UnixTime,
    timeline: Option<&str>,
) -> Result<Option<(BackupFolder, ReplayPlan)>> {
    let (history, own) = (core.node.history().await?, core.node.health().cluster_id);
    let mut ids = Vec::from_iter(history.cluster_at(time).map(str::to_string));
    // An earlier release has recorded its ancestors without times.
    if history.entries.first().is_some_and(|first| time < first.time) {
        ids.extend(core.node.ancestor_clusters(&history).await?);
    }
    for id in ids.into_iter().filter(|id| *id != own) {
        let folder = BackupFolder::of_schedule(core, schedule).await?.child(&format!("archive/{id}"));
        if let Ok(plan) = folder.list(core).await?.plan(RestoreTarget::Time(time), timeline) {
            return Ok(Some((folder, plan)));
        }
    }
    Ok(None)
}

/// Chooses the files in an archive that this node writes.
async fn plan_with_writer(
    core: &Core,
    writer: &ArchiveWriter,
    target: RestoreTarget,
    timeline: Option<&str>,
) -> Result<ReplayPlan> {
    let now = core.runtime.clock.now();
    let is_recent = match target {
        RestoreTarget::Time(time) => {
            time <= now && writer.summary().periods.iter().all(|period| !(time..=now).contains(&period.to))
        }
        RestoreTarget::Latest => true,
    };
    let present = match is_recent {
        true => Some(timeout(FLUSH_DEADLINE, writer.flush(core)).await.map_err(|_| flush_timeout())??.0),
        false => None,
    };
    // Right after a restore, the last period is that of the discarded writes. Its clock may also have been ahead.
    let timeline = timeline.or(present.as_deref().filter(|_| target == RestoreTarget::Latest));
    let known = match writer.plan(target, timeline) {
        Some(Ok(plan)) if !writer.has_failed_replay.swap(false, Ordering::Relaxed) => return Ok(plan),
        Some(known) => known,
        None => return writer.folder.list(core).await?.plan(target, timeline),
    };
    // The operator may have put files back since the last listing.
    writer.needs_listing.store(true, Ordering::Relaxed);
    match timeout(LISTING_WAIT, writer.folder.list(core)).await {
        Ok(Ok(inventory)) => inventory.plan(target, timeline),
        _ => known,
    }
}

/// Applies the entries that follow the scratch state, at most to the index `upto`.
async fn apply_segment(scratch: &mut ScratchSnapshot, segment: Segment, upto: u64, commit_bytes: usize) -> Result<()> {
    if let Some(own) = &mut scratch.meta.holdfast {
        own.cluster_version = own.cluster_version.max(segment.cluster_version);
    }
    let (mut steps, mut bytes) = (Vec::new(), 0);
    for entry in segment.entries {
        if entry.index - 1 != scratch.meta.index || entry.index > upto {
            continue;
        }
        scratch.meta.index = entry.index;
        bytes += entry_bytes(&entry);
        steps.extend(entry.steps);
        // A deletion is small in the segment, but its keys take memory until the commit.
        if bytes >= commit_bytes || matches!(steps.last(), Some(ReplicatedStep::DeletePrefix { .. })) {
            scratch.apply_steps(std::mem::take(&mut steps)).await?;
            bytes = 0;
        }
    }
    scratch.apply_steps(steps).await
}
