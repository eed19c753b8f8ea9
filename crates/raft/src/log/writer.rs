//! The task that writes the log. It writes everything that has arrived as one group, syncs once, and notifies the
//! callers. Meanwhile the items of the next group arrive.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use tokio::sync::oneshot;

use super::LogInner;
use super::end_marker::EndMarker;
use super::frame::{self, Frame, FrameGroup, SegmentHead};
use super::memory::{QueueItem, Segment, WrittenGroup, max_by_index, next_index};
use super::segment::{self, SpareSegment};
use crate::types::{LogId, Vote};
use holdfast_base::runtime::failpoint::plant;
use holdfast_base::runtime::{Disk, File};

pub(super) struct TailSegment {
    pub(super) log: u64,
    pub(super) sequence: u64,
    pub(super) base: u64,
    pub(super) file: File,
    pub(super) len: u64,
    /// Offset at which the next group begins.
    pub(super) end: u64,
    /// Checksum of the last header.
    pub(super) chain: u32,
    pub(super) state: DurableState,
}

/// The state after all frames written so far, without the entries. It is repeated at the head of each segment.
#[derive(Clone, Copy, Default)]
pub(super) struct DurableState {
    pub(super) vote: Option<Vote>,
    pub(super) committed: Option<LogId>,
    pub(super) purged: Option<LogId>,
    /// The last entry, or the purge point.
    pub(super) last: Option<LogId>,
}

pub(super) struct Writer {
    shared: Arc<LogInner>,
    tail: TailSegment,
    /// All groups before this position are durable.
    mark: u64,
    /// Whether the last group contains items that no later mark covers yet.
    unmarked: bool,
    /// The end of the last group that contains more than a mark.
    needed: u64,
    /// End of the log as last recorded in its separate file.
    recorded_end: u64,
    spare: Option<oneshot::Receiver<std::io::Result<SpareSegment>>>,
}

/// The failed operation and its error.
struct WriteFault(String);

impl Writer {
    pub(super) fn new(shared: Arc<LogInner>, tail: TailSegment) -> Writer {
        let mark = tail.base + tail.end;
        Writer { shared, tail, mark, unmarked: true, needed: 0, recorded_end: 0, spare: None }
    }

    /// Writes until the log is closed or faulted.
    pub(super) async fn run(mut self) {
        self.prepare_spare_segment();
        loop {
            let (items, committed, closing) = {
                let mut memory = self.shared.memory();
                let items = memory.take_group(self.shared.options.group_bytes);
                let committed = if items.is_empty() { None } else { memory.take_committed() };
                (items, committed, memory.closing)
            };
            if items.is_empty() && !closing && self.wait_for_items().await {
                continue;
            }
            // Every disk operation delays later appends, so all of them count as busy time.
            self.shared.memory().busy_since = Some(self.shared.clock.boot());
            let goes_on = if !items.is_empty() {
                self.write(items, committed).await
            } else if closing {
                return self.close().await;
            } else {
                self.write_durability_mark().await && self.write_end_marker().await
            };
            if !goes_on {
                return;
            }
            self.shared.memory().busy_since = None;
        }
    }

    /// Marks the end of the log and closes it.
    async fn close(mut self) {
        if self.unmarked || self.shared.memory().committed_changed {
            self.write_durability_mark().await;
        }
        self.write_end_marker().await;
        if let Some(spare) = self.spare.take() {
            // The error is no longer relevant: the next start prepares a new file.
            let _ = spare.await;
        }
        self.shared.trace(format_args!("close at={}", self.mark));
    }

    /// Waits for items to write. Returns false if none arrived for a while and the end of the log needs a mark.
    async fn wait_for_items(&self) -> bool {
        if !self.unmarked {
            self.shared.work.notified().await;
            return true;
        }
        tokio::time::timeout(self.shared.options.idle, self.shared.work.notified()).await.is_ok()
    }

    /// Writes a group that marks the group before it as durable. Without the mark, damage to the last group would
    /// look like a torn write. Needed only when the log is idle: any later group contains such a mark.
    async fn write_durability_mark(&mut self) -> bool {
        let committed = self.shared.memory().take_committed();
        let written = self.write(Vec::new(), committed).await;
        self.unmarked = false;
        written
    }

    /// Writes the end of the log to the file next to it. Always returns true, since nothing depends on that file.
    async fn write_end_marker(&mut self) -> bool {
        if self.recorded_end < self.needed {
            let end = EndMarker { log: self.tail.log, position: self.needed };
            match end.write(&self.shared.disk, &self.shared.dir).await {
                Ok(()) => self.recorded_end = self.needed,
                Err(error) => {
                    tracing::warn!(
                        "{}: could not record the position of the log's end: {error}",
                        self.shared.dir.display()
                    );
                }
            }
        }
        true
    }

    /// Writes and syncs one group, and notifies its callers. Returns false if the log is now faulted.
    async fn write(&mut self, items: Vec<QueueItem>, committed: Option<Option<LogId>>) -> bool {
        let mut state = self.tail.state;
        let is_mark = items.is_empty();
        let (group, mut written) = encode_group(items, committed, &mut state);
        match self.commit(group, &mut written).await {
            Ok(()) => {
                self.tail.state = state;
                if !is_mark {
                    self.needed = self.mark;
                }
                self.complete_group(written);
                self.remove_purged_segments().await;
                true
            }
            Err(WriteFault(reason)) => {
                self.shared.set_fault(&reason, written.done);
                false
            }
        }
    }

    async fn commit(&mut self, group: FrameGroup, written: &mut WrittenGroup) -> Result<(), WriteFault> {
        let len = frame::align(group.len() as u64);
        if self.tail.end + len > self.tail.len {
            self.roll_segment(len).await?;
        }
        let at = self.tail.base + self.tail.end;
        for (_, position, _) in &mut written.entries {
            *position += at;
        }
        let (first, count) = (written.entries.first().map_or(0, |(index, _, _)| *index), written.entries.len());
        self.shared.trace(format_args!("group at={at} bytes={len} first={first} entries={count}"));
        let (bytes, checksum) = group.finish(self.tail.log, at, self.mark, self.tail.chain);
        self.write_and_sync(bytes).await?;
        self.tail.end += len;
        self.tail.chain = checksum;
        self.mark = at + len;
        self.unmarked = true;
        if let Some(segment) = self.shared.memory().segments.get_mut(&self.tail.base) {
            segment.last = segment.last.max(written.highest);
        }
        self.shared.trace(format_args!("synced to={}", self.mark));
        Ok(())
    }

    async fn write_and_sync(&self, bytes: Bytes) -> Result<(), WriteFault> {
        let (shared, file) = (&self.shared, &self.tail.file);
        let began = shared.clock.boot();
        plant!("skip-fsync", {
            return file.write_at(self.tail.end, bytes).await.map_err(|error| self.to_fault("write", &error));
        });
        let written = file.write_and_sync(self.tail.end, bytes).await;
        written.map_err(|error| self.to_fault("write or sync", &error))?;
        shared.syncs.record(shared.clock.boot().saturating_sub(began));
        Ok(())
    }

    /// Continues in a new segment that has space for a group of `len` bytes.
    async fn roll_segment(&mut self, len: u64) -> Result<(), WriteFault> {
        let spare = self.take_spare_segment(len).await?;
        let (base, sequence) = (self.tail.base + self.tail.end, self.tail.sequence + 1);
        let path = self.shared.segment_path(sequence);
        self.tail = begin_segment(&self.shared.disk, &self.shared.dir, spare, (sequence, &path), base, &self.tail)
            .await
            .map_err(|error| self.to_fault("new segment", &error))?;
        self.mark = base + self.tail.end;
        {
            let mut memory = self.shared.memory();
            memory.segments.insert(base, self.tail.segment());
            memory.spare_bytes = 0;
        }
        self.shared.trace(format_args!("segment sequence={sequence} at={base}"));
        self.prepare_spare_segment();
        Ok(())
    }

    /// Returns the prepared file, or creates one now. Waits while the disk is full; the log has not been changed yet.
    async fn take_spare_segment(&mut self, len: u64) -> Result<SpareSegment, WriteFault> {
        let wanted = len + HEAD_ROOM;
        let prepared = match self.spare.take() {
            Some(receiver) => receiver.await.ok(),
            None => None,
        };
        let mut made = match prepared {
            Some(Ok(spare)) if spare.len < wanted => None,
            other => other,
        };
        loop {
            match made.take() {
                Some(Ok(spare)) => return Ok(spare),
                Some(Err(error)) if !segment::is_disk_full(&error) => return Err(self.to_fault("new segment", &error)),
                Some(Err(error)) if self.shared.memory().closing => return Err(self.to_fault("new segment", &error)),
                Some(Err(_)) => {
                    self.shared.set_has_space(false);
                    tokio::time::sleep(self.shared.options.space_interval).await;
                }
                None => {}
            }
            let len = wanted.max(self.shared.options.segment_bytes);
            made = Some(segment::create_spare_segment(&self.shared.disk, &self.shared.dir, len).await);
        }
    }

    fn prepare_spare_segment(&mut self) {
        let len = self.shared.options.segment_bytes;
        // Writes must stop at once: until the next check of the free space, they could fill the last segment, which a
        // seal and its lifting need.
        let shared = Arc::clone(&self.shared);
        let on_full = move || {
            shared.set_has_space(false);
            shared.reserve.store(false, Ordering::Relaxed);
        };
        self.spare = Some(segment::spawn_spare_creation(&self.shared.disk, &self.shared.dir, len, on_full));
        self.shared.memory().spare_bytes = len;
    }

    /// Makes a durable group visible to readers, then calls the callbacks in order.
    fn complete_group(&self, written: WrittenGroup) {
        let durable = {
            let mut memory = self.shared.memory();
            memory.complete_group(&written, self.mark, self.shared.options.recent_bytes);
            memory.durable_end()
        };
        self.shared.trace_durable(&written, durable);
        for item in written.done {
            match item {
                QueueItem::Flushed(callback) => callback.io_completed(Ok(())),
                // The caller may have stopped waiting.
                QueueItem::Reply(reply) => drop(reply.send(Ok(()))),
                _ => {}
            }
        }
    }

    /// Removes files that contain only purged entries. If that fails, the next start removes them.
    async fn remove_purged_segments(&self) {
        let removed = self.shared.memory().take_purged_segments(self.tail.state.purged);
        if removed.is_empty() {
            return;
        }
        for segment in &removed {
            self.shared.trace(format_args!("remove sequence={}", segment.sequence));
            let path = self.shared.segment_path(segment.sequence);
            if let Err(error) = self.shared.disk.remove(&path).await {
                tracing::warn!(
                    "{}: could not remove an old segment of the log; the next start removes it: {error}",
                    path.display()
                );
            }
        }
        if let Err(error) = self.shared.disk.sync_dir(&self.shared.dir).await {
            tracing::warn!("{}: could not sync the log's directory: {error}", self.shared.dir.display());
        }
    }

    fn to_fault(&self, what: &str, error: &std::io::Error) -> WriteFault {
        let path = self.shared.segment_path(self.tail.sequence);
        WriteFault(format!("{}: {what} failed at byte {}: {error}", path.display(), self.tail.end))
    }
}

/// Encodes items as frames, and updates `state`. Positions are relative to the start of the group.
fn encode_group(
    items: Vec<QueueItem>,
    committed: Option<Option<LogId>>,
    state: &mut DurableState,
) -> (FrameGroup, WrittenGroup) {
    let mut group = FrameGroup::new(items.iter().map(QueueItem::len).sum::<usize>() + 64);
    let mut written = WrittenGroup::default();
    for item in items {
        match item {
            QueueItem::Entry(entry) => {
                let (offset, len) = group.push_entry(&entry);
                written.entries.push((entry.log_id.index, u64::from(offset), len));
                written.highest = written.highest.max(Some(entry.log_id.index));
                state.last = Some(entry.log_id);
            }
            QueueItem::Vote(vote) => {
                group.push(&Frame::Vote(vote));
                state.vote = Some(vote);
                written.vote = Some(vote);
            }
            QueueItem::Truncate(after) => {
                group.push(&Frame::Truncate(after));
                let next = next_index(after);
                written.entries.retain(|(index, _, _)| *index < next);
                state.last = max_by_index(after, state.purged);
            }
            QueueItem::Purge(upto) => {
                group.push(&Frame::Purge(upto));
                state.purged = Some(upto);
                state.last = max_by_index(state.last, Some(upto));
            }
            done @ (QueueItem::Flushed(_) | QueueItem::Reply(_)) => written.done.push(done),
        }
    }
    if let Some(committed) = committed {
        group.push(&Frame::Committed(committed));
        state.committed = committed;
    }
    (group, written)
}

impl TailSegment {
    /// Returns the data of this segment that readers need.
    pub(super) fn segment(&self) -> Segment {
        Segment { sequence: self.sequence, file: self.file.clone(), len: self.len, last: None }
    }

    /// Creates the first segment of a new log.
    pub(super) async fn create(disk: &Disk, dir: &Path, log: u64, len: u64) -> std::io::Result<TailSegment> {
        let spare = segment::create_spare_segment(disk, dir, len).await?;
        let before = TailSegment {
            log,
            sequence: 0,
            base: 0,
            file: spare.file.clone(),
            len: 0,
            end: 0,
            chain: 0,
            state: DurableState::default(),
        };
        begin_segment(disk, dir, spare, (0, &segment::path(dir, 0)), 0, &before).await
    }
}

/// Writes and syncs the head of a prepared file, and renames the file to a segment. Everything before the segment is
/// durable.
async fn begin_segment(
    disk: &Disk,
    dir: &Path,
    spare: SpareSegment,
    (sequence, path): (u64, &Path),
    base: u64,
    before: &TailSegment,
) -> std::io::Result<TailSegment> {
    let state = before.state;
    let mut group = FrameGroup::new(256);
    let head = SegmentHead::new(sequence, spare.len, state.vote, state.committed, state.purged, state.last);
    group.push(&Frame::Head(head));
    let end = frame::align(group.len() as u64);
    let (bytes, chain) = group.finish(before.log, base, base, before.chain);
    spare.file.write_at(0, bytes).await?;
    spare.file.sync().await?;
    disk.rename(&segment::spare_path(dir), path).await?;
    disk.sync_dir(dir).await?;
    Ok(TailSegment { log: before.log, sequence, base, file: spare.file, len: spare.len, end, chain, state })
}

impl From<&SegmentHead> for DurableState {
    fn from(head: &SegmentHead) -> DurableState {
        DurableState { vote: head.vote, committed: head.committed, purged: head.purged, last: head.last }
    }
}

/// Maximum size of a segment's head in bytes.
const HEAD_ROOM: u64 = 1024;
