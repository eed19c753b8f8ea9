//! Stores the segments and snapshots of a schedule's archive, and deletes expired ones. It reads only applied entries,
//! so no write waits for it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::end_hint::EndHint;
use super::find_schedule;
use super::folder::BackupFolder;
use super::inventory::{
    FileName, Inventory, Period, ReplayPlan, RestoreTarget, SegmentName, SnapshotName, TIMELINE_BYTES,
};
use super::point::{self, RestorePoint};
use super::segment::{CLOSING_POINT_VERSION, FULL_BYTES, Segment};
use crate::Backups;
use crate::backup_path::BackupPath;
use crate::file::{SnapshotFile, verify_snapshot, write_snapshot};
use crate::records::{Schedule, load_status};
use crate::retention::Destination;
use crate::schedule::OUTGOING;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::records::codec;
use holdfast_base::runtime::{TaskLock, UnixTime};
use holdfast_base::sync::Mutex;
use holdfast_core::Core;
use holdfast_raft::barrier::Keyring;
use holdfast_raft::command::Write;
use holdfast_raft::log_steps::EntryEffects;
use holdfast_raft::sites::ReplicatedStep;

/// The archive's name among the secondaries for which the log is kept.
const LOG_READER: &str = "\0log archive";

/// Upper bound for the bytes of an entry, a step or a write in a segment, without keys and values.
const ITEM_BYTES: usize = 32;

pub(crate) struct ArchiveWriter {
    /// Name of the schedule.
    pub(super) name: String,
    pub(crate) schedule: Schedule,
    pub(crate) folder: BackupFolder,
    /// Whether the job must list the folder, which may have lost or regained files.
    pub(super) needs_listing: AtomicBool,
    /// Whether the last replay has failed, so that the operator may replace files before the next one.
    pub(super) has_failed_replay: AtomicBool,
    /// Whether a self-check has found damage, so that the next snapshot is due at once.
    pub(crate) needs_snapshot: AtomicBool,
    /// `None` on a standby, which only continues a timeline.
    term: Option<u64>,
    /// Time of the newest restore point at the writer's start. A clone of the disks may have the same points up to this one.
    shared_until: Option<UnixTime>,
    /// Held during an upload. `None` until the end of the archive is found, and between two timelines.
    cursor: TaskLock<Option<LogCursor>>,
    /// Held during the first listing.
    first_listing: TaskLock<()>,
    files: Mutex<KnownFiles>,
}

/// The end of a timeline.
#[derive(Clone)]
struct LogCursor {
    timeline: String,
    end: SegmentName,
}

#[derive(Default)]
struct KnownFiles {
    /// Until the folder is listed, it has only the files in `recent`.
    inventory: Inventory,
    has_found_end: bool,
    last_segment: Option<EndHint>,
    last_segment_path: Option<String>,
    /// Files that were stored since the last listing began.
    recent: Vec<(String, FileName, u64)>,
    /// Path of a file that the end of the timeline needed, and that a listing lacked. The next self-check reports it.
    lost: Option<String>,
    summary: ArchiveSummary,
}

/// Results from the inventory that the job needs each second.
#[derive(Clone, Default)]
pub(super) struct ArchiveSummary {
    /// The periods are empty until the folder is listed.
    pub(super) is_listed: bool,
    /// Whether this writer began the timeline, and so knows all its files.
    pub(super) has_begun_timeline: bool,
    /// The timeline of the last stored segment; empty before the first one.
    pub(super) timeline: String,
    /// The snapshot from which the end of that timeline can be restored.
    pub(super) last_snapshot: Option<SnapshotName>,
    pub(super) periods: Vec<Period>,
    pub(super) periods_without_key: Vec<Period>,
    pub(super) periods_in_cold_storage: Vec<Period>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum SegmentEnd {
    Full,
    EndOfLog,
    EndOfTimeline,
}

impl ArchiveWriter {
    /// Sends no request yet.
    pub(super) async fn new(core: &Core, name: &str, schedule: &Schedule, term: Option<u64>) -> Result<ArchiveWriter> {
        let folder = BackupFolder::of_archive(core, schedule).await?;
        Ok(ArchiveWriter {
            name: name.to_string(),
            schedule: schedule.clone(),
            folder,
            needs_listing: AtomicBool::new(false),
            has_failed_replay: AtomicBool::new(false),
            needs_snapshot: AtomicBool::new(false),
            term,
            shared_until: RestorePoint::newest(core).await?.map(|point| point.time),
            cursor: TaskLock::new(None),
            first_listing: TaskLock::new(()),
            files: Mutex::default(),
        })
    }

    pub(super) fn summary(&self) -> ArchiveSummary {
        self.files.lock().summary.clone()
    }

    /// Chooses the files for a time; `None` until the folder is listed.
    pub(super) fn plan(&self, target: RestoreTarget, timeline: Option<&str>) -> Option<Result<ReplayPlan>> {
        let files = self.files.lock();
        files.summary.is_listed.then(|| files.inventory.plan(target, timeline))
    }

    /// Returns the URL of a needed file that the folder has lost since the last call.
    pub(crate) fn take_lost_file(&self) -> Option<String> {
        self.files.lock().lost.take().map(|path| self.folder.url(&path))
    }

    pub(crate) fn has_lost_file(&self) -> bool {
        self.files.lock().lost.is_some()
    }

    /// Returns whether the archive has a snapshot that leads to its end.
    pub(crate) fn is_restorable(&self) -> bool {
        let files = self.files.lock();
        files.summary.is_listed && files.summary.last_snapshot.is_some()
    }

    /// Returns the segment that this writer has stored last.
    pub(super) fn end_hint(&self) -> Option<EndHint> {
        self.files.lock().last_segment.clone()
    }

    /// Lists the folder, unless it was listed before. Segments are stored meanwhile.
    pub(super) async fn list_once(&self, core: &Core) -> Result<()> {
        let _only_listing = self.first_listing.lock().await;
        let is_listed = self.files.lock().summary.is_listed;
        if !is_listed {
            let inventory = self.folder.list(core).await?;
            self.update_files(|files| files.set_listed(inventory));
        }
        Ok(())
    }

    pub(super) async fn commit_point(&self, core: &Core) -> Result<RestorePoint> {
        RestorePoint::commit(core, self.term.ok_or(Error::Standby)?).await
    }

    /// Stores the log up to now. Returns the timeline, and the new restore point.
    pub(super) async fn flush(&self, core: &Core) -> Result<(String, RestorePoint)> {
        let point = self.commit_point(core).await?;
        Ok((self.store_segments(core).await?, point))
    }

    /// Stores the log up to the last restore point, and returns the timeline. If the log does not continue the present
    /// timeline, a new one begins at the applied entry.
    pub(super) async fn store_segments(&self, core: &Core) -> Result<String> {
        let mut cursor = self.cursor.lock().await;
        let has_found_end = self.files.lock().has_found_end;
        if !has_found_end {
            core.raft.keep_log_for(LOG_READER, 0);
            *cursor = self.find_end(core).await?;
            self.files.lock().has_found_end = true;
        }
        let head = core.raft.state().applied();
        while let Some(present) = cursor.clone() {
            core.raft.keep_log_for(LOG_READER, present.end.last);
            let (segment, mut reason) = read_segment(core, &present, head).await?;
            // Entries after the last point can wait: no time needs them yet.
            if reason == SegmentEnd::Full || !segment.points.is_empty() {
                let end = segment.name;
                if self.store_segment(core, &present, segment).await? {
                    *cursor = Some(LogCursor { timeline: present.timeline.clone(), end });
                    core.raft.keep_log_for(LOG_READER, end.last);
                } else {
                    reason = SegmentEnd::EndOfTimeline;
                }
            }
            match reason {
                SegmentEnd::Full => {}
                SegmentEnd::EndOfLog => return Ok(present.timeline),
                SegmentEnd::EndOfTimeline => {
                    let timeline = present.timeline;
                    tracing::warn!(
                        schedule = self.name,
                        timeline,
                        "the log does not continue this timeline, which ends"
                    );
                    *cursor = None;
                }
            }
        }
        self.require_same_schedule(core).await?;
        Ok(cursor.insert(self.begin_timeline(core)?).timeline.clone())
    }

    /// Stores the applied entries after the last restore point, with a point of this time that no log has. The next writer
    /// then begins a new timeline. So call it only when this node stops without a quorum.
    pub(super) async fn close_timeline(&self, core: &Core, time: UnixTime) -> Result<()> {
        let mut cursor = self.cursor.lock().await;
        let (Some(present), site) = (cursor.take(), core.raft.state().site()) else { return Ok(()) };
        let (mut segment, reason) = read_segment(core, &present, site.applied.map_or(0, |id| id.index)).await?;
        let SegmentName { last: index, term, until, .. } = segment.name;
        let can_close = reason == SegmentEnd::EndOfLog && segment.cluster_version >= CLOSING_POINT_VERSION;
        if !can_close || segment.entries.is_empty() || time <= until {
            return Ok(());
        }
        segment.points.push(RestorePoint { term, index, content: site.content, time, previous: Some(until) });
        segment.name.until = time;
        self.store_segment(core, &present, segment).await.map(drop)
    }

    /// Returns the segment with the newest entry; `None` if the archive is empty.
    async fn find_end(&self, core: &Core) -> Result<Option<LogCursor>> {
        let Some((timeline, segments)) = EndHint::follow(core, &self.folder).await? else {
            self.list_once(core).await?;
            let files = self.files.lock();
            let last = files.inventory.last_segment().filter(|(timeline, _)| !timeline.is_empty());
            return Ok(last.map(|(timeline, end)| LogCursor { timeline: timeline.to_string(), end }));
        };
        // Another node may have stored entries that this one has not applied yet.
        core.state.linearize().await?;
        // The listing may have missed the last upload of the previous leader.
        self.update_files(|files| {
            segments.iter().for_each(|(name, size)| files.insert(&timeline, FileName::Segment(*name), *size));
        });
        let end = segments.into_iter().map(|(name, _)| name).max_by_key(|name| (name.term, name.last));
        Ok(end.map(|end| LogCursor { timeline, end }))
    }

    /// The job notices a changed schedule only after a second.
    async fn require_same_schedule(&self, core: &Core) -> Result<()> {
        match find_schedule(core).await? {
            Some((name, schedule)) if name == self.name && schedule == self.schedule => Ok(()),
            _ => Err(Error::Unavailable("the schedule has changed".into())),
        }
    }

    fn begin_timeline(&self, core: &Core) -> Result<LogCursor> {
        let applied = core.raft.state().site().applied.filter(|_| self.term.is_some());
        let applied = applied.ok_or_else(|| Error::Unavailable("this node cannot continue the archive".into()))?;
        let timeline = hex::encode(core.runtime.entropy.bytes::<TIMELINE_BYTES>());
        tracing::info!(schedule = self.name, timeline, "the log archive begins a timeline, and will take a snapshot");
        core.raft.keep_log_for(LOG_READER, applied.index);
        self.update_files(|files| {
            (files.summary.timeline, files.summary.has_begun_timeline) = (timeline.clone(), true)
        });
        let (last, term) = (applied.index, applied.leader_id.term);
        Ok(LogCursor { timeline, end: SegmentName { after: last, last, term, until: UnixTime(0), key: None } })
    }

    /// Returns false if another history has continued the timeline at `cursor`. The segment is then deleted again.
    async fn store_segment(&self, core: &Core, cursor: &LogCursor, segment: Segment) -> Result<bool> {
        let keyring = Arc::clone(&core.node.require_unsealed().await?.keyring);
        let name = FileName::Segment(SegmentName { key: Some(keyring.active_fingerprint()), ..segment.name });
        let (timeline, after) = (segment.timeline.clone(), segment.name.after);
        let own = segment.name;
        let (bytes, entropy) = (segment.entries.iter().map(entry_bytes).sum(), core.runtime.entropy.clone());
        let file = core.runtime.offload.compute(bytes, move || segment.encode(&keyring, &entropy)).await;
        let size = file.len() as u64;
        self.folder.put(&name.path(&timeline), file).await?;
        if self.has_rival(core, cursor, own).await? {
            tracing::warn!(schedule = self.name, timeline, "a clone continues this timeline, will begin another one");
            if let Err(error) = self.folder.delete_files(std::iter::once(name.path(&timeline))).await {
                tracing::error!(%error, "could not delete {}: delete it by hand", self.folder.url(&name.path(&timeline)));
            }
            return Ok(false);
        }
        let previous = self.files.lock().last_segment_path.replace(name.path(&timeline));
        // A write also succeeds in the empty directory below a mount that is away.
        if let (Some(previous), BackupFolder::Directory(..)) = (previous, &self.folder)
            && self.folder.get(&previous, None).await.is_err()
        {
            self.needs_listing.store(true, Ordering::Relaxed);
        }
        self.update_files(|files| {
            files.insert(&timeline, name, size);
            files.last_segment = Some(EndHint { timeline: timeline.clone(), after });
            files.summary.timeline = timeline;
        });
        Ok(true)
    }

    /// Returns whether a segment after `cursor` has other entries than this node's log. Each writer first stores its `own`
    /// segment and then asks, so at least one of two clones sees the other.
    async fn has_rival(&self, core: &Core, cursor: &LogCursor, own: SegmentName) -> Result<bool> {
        if self.files.lock().summary.has_begun_timeline || Some(cursor.end.until) > self.shared_until {
            return Ok(false);
        }
        let position = |name: SegmentName| (name.term, name.last, name.until);
        let mut others = self.folder.list_segments_after(&cursor.timeline, cursor.end.last).await?;
        others.retain(|(other, _)| position(*other) != position(own));
        for (other, _) in others {
            // Another node may have stored entries that this one has not applied yet.
            if other.last > core.raft.state().applied() {
                core.state.linearize().await?;
            }
            let (expected, _) = read_segment(core, cursor, other.last.min(core.raft.state().applied())).await?;
            if position(expected.name) != position(other) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Adds a snapshot to the present timeline. Segments are stored meanwhile. Returns the timeline, and the snapshot's
    /// index.
    pub(super) async fn store_snapshot(&self, core: &Core) -> Result<(String, u64)> {
        // This fails before the expensive part if the folder accepts no files.
        let (timeline, _) = self.flush(core).await?;
        let unsealed = core.node.require_unsealed().await?;
        let directory = match &self.folder {
            BackupFolder::Directory(_, root) => root.clone(),
            BackupFolder::Bucket(..) => core.raft.data_dir().join(OUTGOING),
        };
        // A node overwrites the file of its own interrupted attempt, and nodes may share the directory.
        let node = blake3::hash(core.raft.identity().label().as_bytes());
        let unfinished = directory.join(format!("archive-{}.unfinished", node.to_hex()));
        let stored = async {
            let SnapshotFile { size, index, .. } = write_snapshot(core, &unsealed, &unfinished, 0, None).await?;
            let point = self.commit_point(core).await?;
            if self.schedule.verify {
                verify_snapshot(core, &unsealed, &unfinished).await?;
            }
            if self.store_segments(core).await? != timeline {
                return Err(Error::Unavailable("the timeline ended during its snapshot".into()));
            }
            let key = Some(unsealed.keyring.active_fingerprint());
            let name = FileName::Snapshot(SnapshotName { index, time: point.time, key });
            self.folder.put_snapshot(core, &name.path(&timeline), &unfinished, size).await?;
            self.update_files(|files| files.insert(&timeline, name, size));
            Ok(index)
        };
        let stored = stored.await;
        // After a success the file was renamed or uploaded; after a failure it is useless.
        let _ = BackupPath::new(core, unfinished).remove().await;
        Ok((timeline, stored?))
    }

    /// Lists the folder again, so that the status notices lost files, and deletes the expired ones.
    pub(super) async fn apply_retention(&self, core: &Core) -> Result<()> {
        self.needs_listing.store(false, Ordering::Relaxed);
        self.files.lock().recent.clear();
        let inventory = self.folder.list(core).await?;
        let unsealed = core.node.require_unsealed().await?;
        let foreign = match inventory.has_other_timeline(&self.summary().timeline) {
            true => Destination::open(core, &unsealed, &self.schedule).await?.foreign_times().await?,
            false => Vec::new(),
        };
        let protection = self.schedule.protection(core, &unsealed).await?;
        self.require_same_schedule(core).await?;
        // A self-check counts as a replay until its result is stored, so the order of these two readings matters.
        let is_read = || Arc::strong_count(&Backups::of(core).log_archive.replays) > 1;
        let is_held = is_read() || load_status(core, &self.name).await?.holds_retention(&self.schedule);
        let mut expired = Vec::new();
        self.update_files(|files| {
            files.set_listed(inventory);
            let KnownFiles { inventory, summary, lost, .. } = files;
            let awaits_check = lost.is_some() && !self.schedule.verify_interval.is_zero();
            if !is_held && !is_read() && !awaits_check {
                expired = inventory.expired_files(&self.schedule, &summary.timeline, core.runtime.clock.now());
                inventory.keep_protected(&mut expired, &protection);
                inventory.keep_foreign(&mut expired, &summary.timeline, &foreign);
            }
            // The status stops advertising a time before its files are deleted.
            expired.iter().for_each(|(timeline, name)| inventory.remove(timeline, *name));
        });
        let deleted = self.folder.delete_files(expired.iter().map(|(timeline, name)| name.path(timeline))).await;
        for timeline in expired.iter().map(|(timeline, _)| timeline).collect::<BTreeSet<_>>() {
            self.folder.remove_timeline_if_empty(timeline).await;
        }
        deleted
    }

    fn update_files(&self, change: impl FnOnce(&mut KnownFiles)) {
        let mut files = self.files.lock();
        change(&mut files);
        let KnownFiles { inventory, summary, .. } = &mut *files;
        summary.last_snapshot = inventory.last_snapshot(&summary.timeline);
        if summary.is_listed {
            summary.periods = inventory.periods();
            summary.periods_without_key = inventory.periods_without_key();
            summary.periods_in_cold_storage = inventory.periods_in_cold_storage(&summary.periods);
        }
    }
}

impl KnownFiles {
    fn set_listed(&mut self, mut inventory: Inventory) {
        self.recent.drain(..).for_each(|(timeline, name, size)| inventory.insert(&timeline, name, size));
        let timeline = &self.summary.timeline;
        let lost = self.inventory.find_needed_file_missing_in(&inventory, timeline).map(|name| name.path(timeline));
        // An earlier writer has stored these files, so their names are unknown.
        let gap = inventory.find_gap_at_end().filter(|_| !self.summary.is_listed);
        let gap = gap.map(|(timeline, after)| format!("{timeline}/{after:016}-*.seg"));
        self.lost = self.lost.take().or(lost).or(gap);
        (self.inventory, self.summary.is_listed) = (inventory, true);
    }

    fn insert(&mut self, timeline: &str, name: FileName, size: u64) {
        self.inventory.insert(timeline, name, size);
        self.recent.push((timeline.to_string(), name, size));
    }
}

/// Reads the entries after the cursor, at most to the applied index `head`.
async fn read_segment(core: &Core, cursor: &LogCursor, head: u64) -> Result<(Segment, SegmentEnd)> {
    // These keys are at least as new as `head`.
    let unsealed = core.node.require_unsealed().await?;
    let mut segment = Segment {
        cluster_version: core.replication.data_version(),
        cluster_id: unsealed.secrets.cluster.cluster_id.clone(),
        timeline: cursor.timeline.clone(),
        name: SegmentName { after: cursor.end.last, ..cursor.end },
        points: Vec::new(),
        entries: Vec::new(),
    };
    let mut bytes = 0;
    while segment.name.last != head {
        let entries = EntryEffects::read_after(&core.raft, (segment.name.term, segment.name.last), head).await?;
        if entries.is_empty() {
            return Ok((segment, SegmentEnd::EndOfTimeline));
        }
        for entry in entries {
            let Some(points) = find_points(&entry, &unsealed.keyring, segment.name.until) else {
                return Ok((segment, SegmentEnd::EndOfTimeline));
            };
            let until = points.last().map_or(segment.name.until, |point| point.time);
            segment.name = SegmentName { last: entry.index, term: entry.term, until, ..segment.name };
            bytes += entry_bytes(&entry);
            segment.points.extend(points);
            segment.entries.push(entry);
            if bytes >= FULL_BYTES {
                return Ok((segment, SegmentEnd::Full));
            }
        }
        tokio::task::yield_now().await;
    }
    Ok((segment, SegmentEnd::EndOfLog))
}

/// Returns the restore points in an entry; `None` if they do not continue a timeline whose last point is at `until`.
fn find_points(entry: &EntryEffects, keyring: &Keyring, mut until: UnixTime) -> Option<Vec<RestorePoint>> {
    let mut points = Vec::new();
    for step in &entry.steps {
        let ReplicatedStep::Write { writes, .. } = step else { continue };
        for write in writes.iter().filter(|write| write.key()[..] == *point::KEY) {
            let Write::Put { key, value } = write else { return None };
            let point: RestorePoint = codec::decode(key, &keyring.open(key, value).ok()?).ok()?;
            if point.time <= until || until != UnixTime(0) && point.previous != Some(until) {
                return None;
            }
            until = point.time;
            points.push(point);
        }
    }
    Some(points)
}

pub(super) fn entry_bytes(entry: &EntryEffects) -> usize {
    let write_bytes = |write: &Write| match write {
        Write::Put { key, value } => ITEM_BYTES + key.len() + value.len(),
        Write::Delete { key } => ITEM_BYTES + key.len(),
    };
    let step_bytes = |step: &ReplicatedStep| match step {
        ReplicatedStep::Write { writes, .. } => ITEM_BYTES + writes.iter().map(write_bytes).sum::<usize>(),
        ReplicatedStep::DeletePrefix { prefix, .. } => ITEM_BYTES + prefix.len(),
    };
    ITEM_BYTES + entry.steps.iter().map(step_bytes).sum::<usize>()
}
