//! Reads the log at the start: its entries, its end, and whether a damaged end is a torn write or lost data.
//!
//! Everything that was synced must still be there. A group is written only after the group before it was synced, and
//! its mark says so. So a damaged group with a later group after it was durable, and the log is damaged. Only the
//! very last group can be damaged because a crash interrupted its write. Nothing in that group was acknowledged, and
//! it is erased.

use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};

use bytes::Bytes;

use super::OpenError;
use super::end_marker::EndMarker;
use super::frame::{self, ALIGN, Frame, GROUP_HEADER, GroupHeader};
use super::memory::{EntryLocation, LogMemory, Segment, max_by_index, next_index};
use super::segment;
use super::writer::{DurableState, TailSegment};
use crate::types::LogId;
use holdfast_base::runtime::disk::{DirEntry, FileOptions};
use holdfast_base::runtime::failpoint::plant;
use holdfast_base::runtime::{Disk, File};

/// A log as read from disk.
pub(super) struct RecoveredLog {
    pub(super) memory: LogMemory,
    pub(super) tail: TailSegment,
    /// Size of the torn write that was erased, in bytes.
    pub(super) torn: u64,
}

/// Reads the log in `dir`. Returns `None` if there is none. Repairs and syncs the end of the log.
pub(super) async fn recover(disk: &Disk, dir: &Path) -> Result<Option<RecoveredLog>, OpenError> {
    let entries = disk.list(dir).await.map_err(|error| OpenError::io(dir, error))?;
    segment::rename_old(disk, dir, &entries).await.map_err(|error| OpenError::io(dir, error))?;
    let (mut sequences, old) = list_segments(&entries);
    let mut replay = LogReplay::default();
    let mut tail: Option<(SegmentScan, Bytes)> = None;
    let mut surplus: Vec<PathBuf> = old.into_iter().map(|sequence| segment::path(dir, sequence)).collect();
    while let Some(sequence) = sequences.pop_front() {
        let path = segment::path(dir, sequence);
        let bytes = disk.read(&path).await.map_err(|error| OpenError::io(&path, error))?;
        let walked = replay.scan_segment(&bytes, sequence, &path)?;
        let is_last = sequences.is_empty();
        match walked.check_health(&replay, &bytes, is_last, tail.as_ref().map(|(before, _)| before)) {
            SegmentHealth::Good => {
                let open = FileOptions { read_only: !is_last, ..FileOptions::default() };
                let file = disk.open(&path, open).await.map_err(|error| OpenError::io(&path, error))?;
                replay.add_segment(&walked, file, bytes.len() as u64);
                tail = Some((walked, bytes));
            }
            SegmentHealth::NeverUsed => surplus.push(path),
            SegmentHealth::Damaged(damage) => {
                plant!("cut-below-mark" if walked.has_head, {
                    let file = disk.open(&path, FileOptions::default()).await;
                    replay.add_segment(&walked, file.map_err(|error| OpenError::io(&path, error))?, bytes.len() as u64);
                    tail = Some((walked, bytes));
                    surplus.extend(sequences.drain(..).map(|sequence| segment::path(dir, sequence)));
                    break;
                });
                return Err(damage);
            }
        }
    }
    replay.check_no_missing_entries(dir)?;
    let closed = EndMarker::read(disk, dir).await.map_err(|error| OpenError::io(dir, error))?;
    replay.check_end(closed, tail.as_ref().map(|(walked, _)| walked), dir)?;
    for path in &surplus {
        disk.remove(path).await.map_err(|error| OpenError::io(path, error))?;
    }
    disk.sync_dir(dir).await.map_err(|error| OpenError::io(dir, error))?;
    let Some((walked, bytes)) = tail else { return Ok(None) };
    replay.repair_end(disk, walked, bytes).await.map(Some)
}

/// Returns the sequence numbers of the segments, in order, and those before a gap. The latter are left over
/// from a purge, if no entry is missing.
fn list_segments(entries: &[DirEntry]) -> (VecDeque<u64>, Vec<u64>) {
    let mut sequences: Vec<u64> = entries.iter().filter_map(|entry| segment::parse_sequence(&entry.name)).collect();
    sequences.sort_unstable();
    sequences.dedup();
    let gap = sequences.windows(2).rposition(|pair| pair[0] + 1 != pair[1]);
    let kept = sequences.split_off(gap.map_or(0, |gap| gap + 1));
    (kept.into(), sequences)
}

/// The part of the log that has been read so far.
#[derive(Default)]
struct LogReplay {
    log: Option<u64>,
    /// Position of the next group.
    position: u64,
    chain: Option<u32>,
    /// The highest mark that was read so far.
    mark: u64,
    state: DurableState,
    slots: VecDeque<EntryLocation>,
    first: u64,
    segments: BTreeMap<u64, Segment>,
}

/// The result of reading a segment up to its end or the first damage.
struct SegmentScan {
    path: PathBuf,
    sequence: u64,
    len: u64,
    /// Position of the file's first byte.
    base: u64,
    end: u64,
    /// Whether the segment's head is undamaged.
    has_head: bool,
    /// The highest index of an entry in the segment.
    last: Option<u64>,
    /// Offset and description of the damage after `end`, if there is any.
    bad: Option<(u64, String)>,
    misplaced: bool,
}

enum SegmentHealth {
    Good,
    /// The file was prepared as the next segment, but its head was not durable before the crash.
    NeverUsed,
    Damaged(OpenError),
}

impl LogReplay {
    /// Reads the groups of one segment, up to the first damaged or missing one.
    fn scan_segment(&mut self, bytes: &Bytes, sequence: u64, path: &Path) -> Result<SegmentScan, OpenError> {
        if self.log.is_none()
            && let Some(header) = GroupHeader::decode(bytes)
        {
            // The first segment contains the position at which the log begins.
            (self.log, self.position, self.chain) = (Some(header.log), header.position, Some(header.chain));
        }
        let base = self.position;
        let mut walked = SegmentScan {
            path: path.to_path_buf(),
            sequence,
            len: bytes.len() as u64,
            base,
            end: 0,
            has_head: false,
            last: None,
            bad: None,
            misplaced: false,
        };
        while let Some(header) = self.next_header(bytes, &mut walked) {
            let group = bytes.slice(walked.end as usize..(walked.end + header.group_len()) as usize);
            let frames = match read_frames(&header, &group) {
                Ok(frames) => frames,
                Err((offset, what)) => {
                    walked.bad = Some((walked.end + offset, what));
                    break;
                }
            };
            for (offset, len, frame) in frames {
                let at = walked.end + offset;
                self.apply(frame, at, len, &mut walked).map_err(|what| OpenError::Corrupt {
                    path: path.to_path_buf(),
                    offset: at,
                    what,
                })?;
            }
            walked.end += header.group_len();
            self.position += header.group_len();
            self.mark = self.mark.max(header.mark);
            self.chain = Some(header.checksum);
        }
        Ok(walked)
    }

    /// Returns the next header, if it continues the log.
    fn next_header(&self, bytes: &Bytes, walked: &mut SegmentScan) -> Option<GroupHeader> {
        let rest = bytes.get(walked.end as usize..).unwrap_or_default();
        let Some(header) = GroupHeader::decode(rest) else {
            let sector = &rest[..rest.len().min(ALIGN as usize)];
            if sector.iter().any(|byte| *byte != 0) {
                walked.bad = Some((walked.end, "no valid group header".into()));
            }
            return None;
        };
        let wrong = if Some(header.log) != self.log {
            Some("the group is from another log")
        } else if header.position != self.position || Some(header.chain) != self.chain {
            walked.misplaced = true;
            Some("the group does not follow the one before it")
        } else if header.group_len() > rest.len() as u64 {
            Some("the group reaches past the end of the file")
        } else {
            None
        };
        walked.bad = wrong.map(|what| (walked.end, what.to_string()));
        wrong.is_none().then_some(header)
    }

    fn apply(&mut self, frame: Frame, offset: u64, len: u32, walked: &mut SegmentScan) -> Result<(), String> {
        if matches!(frame, Frame::Head(_)) == walked.has_head {
            return Err("a segment has one head, at its beginning".into());
        }
        match frame {
            Frame::Head(head) => {
                if head.sequence != walked.sequence {
                    return Err(format!("the head of segment {}", head.sequence));
                }
                if head.len > walked.len {
                    return Err(format!("the file was cut: it had {} bytes and has {}", head.len, walked.len));
                }
                if self.segments.is_empty() {
                    self.first = next_index(max_by_index(head.last, head.purged));
                } else if next_index(head.last) != self.first + self.slots.len() as u64 {
                    return Err("the segment does not go on where the one before it ends".into());
                }
                walked.has_head = true;
                self.state = DurableState::from(&head);
            }
            Frame::Entry(entry) => {
                let (index, expected) = (entry.log_id.index, self.first + self.slots.len() as u64);
                if index != expected {
                    return Err(format!("found entry {index} instead of {expected}"));
                }
                let position = walked.base + offset;
                self.slots.push_back(EntryLocation { term: entry.log_id.leader_id.term, position, len });
                self.state.last = Some(entry.log_id);
                walked.last = walked.last.max(Some(index));
            }
            Frame::Vote(vote) => self.state.vote = Some(vote),
            Frame::Committed(committed) => self.state.committed = committed,
            Frame::Truncate(after) => self.truncate(after),
            Frame::Purge(upto) => self.purge(upto),
        }
        Ok(())
    }

    fn truncate(&mut self, after: Option<LogId>) {
        let next = next_index(after).max(next_index(self.state.purged));
        // Entries that are missing at the beginning may be among the removed ones.
        self.slots.truncate(usize::try_from(next.saturating_sub(self.first)).unwrap_or(usize::MAX));
        self.first = self.first.min(next);
        self.state.last = max_by_index(after, self.state.purged);
    }

    fn purge(&mut self, upto: LogId) {
        while self.first <= upto.index && self.slots.pop_front().is_some() {
            self.first += 1;
        }
        self.first = self.first.max(upto.index + 1);
        self.state.purged = Some(upto);
        self.state.last = max_by_index(self.state.last, Some(upto));
    }

    fn add_segment(&mut self, walked: &SegmentScan, file: File, len: u64) {
        let segment = Segment { sequence: walked.sequence, file, len, last: walked.last };
        self.segments.insert(walked.base, segment);
    }

    /// Checks that no entry is missing, except purged ones.
    fn check_no_missing_entries(&self, dir: &Path) -> Result<(), OpenError> {
        let from = next_index(self.state.purged);
        if from < self.first {
            return Err(OpenError::Missing { dir: dir.to_path_buf(), from, to: self.first - 1 });
        }
        Ok(())
    }

    /// Checks that the log contains everything up to the end that was recorded when it was last idle or closed.
    fn check_end(&self, closed: Option<EndMarker>, tail: Option<&SegmentScan>, dir: &Path) -> Result<(), OpenError> {
        match (closed, tail) {
            (Some(closed), Some(tail)) if Some(closed.log) == self.log && self.position < closed.position => {
                let (offset, what) = tail.stop_reason();
                let what =
                    format!("{what}; {} bytes more were there when it was last idle", closed.position - self.position);
                Err(OpenError::Corrupt { path: tail.path.clone(), offset, what })
            }
            (Some(_), None) => Err(OpenError::Lost { dir: dir.to_path_buf(), what: "its files are missing".into() }),
            _ => Ok(()),
        }
    }

    /// Repairs the end of the log. Data that no mark covers may be only in the disk's cache, even if an earlier sync
    /// succeeded. So the data is written again and then synced.
    async fn repair_end(mut self, disk: &Disk, walked: SegmentScan, bytes: Bytes) -> Result<RecoveredLog, OpenError> {
        let fail = |error| OpenError::io(&walked.path, error);
        let file = disk.open(&walked.path, FileOptions::default()).await.map_err(fail)?;
        let unmarked = self.mark.saturating_sub(walked.base).min(walked.end);
        file.write_at(unmarked, bytes.slice(unmarked as usize..walked.end as usize)).await.map_err(fail)?;
        let rest = &bytes[walked.end as usize..];
        let torn = rest.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        if torn > 0 {
            file.write_at(walked.end, Bytes::from(vec![0; torn])).await.map_err(fail)?;
        }
        file.sync().await.map_err(fail)?;
        if let Some(segment) = self.segments.get_mut(&walked.base) {
            segment.file = file.clone();
        }
        // All slots are after the purge point: `check_no_missing_entries` has checked one side, `purge` the other.
        let mut memory = LogMemory::from_recovered(self.state.purged, self.slots);
        (memory.vote, memory.committed) = (self.state.vote, self.state.committed);
        memory.voted = memory.vote;
        (memory.segments, memory.end) = (self.segments, self.position);
        let tail = TailSegment {
            log: self.log.unwrap_or(0),
            sequence: walked.sequence,
            base: walked.base,
            file,
            len: bytes.len() as u64,
            end: walked.end,
            chain: self.chain.unwrap_or(0),
            state: self.state,
        };
        Ok(RecoveredLog { memory, tail, torn: torn as u64 })
    }
}

impl SegmentScan {
    /// Decides whether the segment is damaged, which means that durable entries are missing.
    fn check_health(
        &self,
        replay: &LogReplay,
        bytes: &Bytes,
        is_last: bool,
        before: Option<&SegmentScan>,
    ) -> SegmentHealth {
        let mark = self.highest_mark_after_damage(replay.log, bytes);
        if self.has_head {
            let (offset, _) = self.stop_reason();
            let was_synced = mark.is_some_and(|mark| mark > self.base + offset);
            return if was_synced || (is_last && self.misplaced) { self.to_damaged() } else { SegmentHealth::Good };
        }
        match before {
            // The segment before this one must be complete: otherwise this one would not exist.
            Some(before) if self.misplaced || before.bad.is_some() => before.to_damaged(),
            // Nothing is acknowledged before the head is durable. A log begins with segment 0.
            before if is_last && mark.is_none() && (before.is_some() || self.sequence == 0) => SegmentHealth::NeverUsed,
            _ => self.to_damaged(),
        }
    }

    /// Returns the offset and the reason at which reading stopped.
    fn stop_reason(&self) -> (u64, String) {
        self.bad.clone().unwrap_or((self.end, "found zeros instead of a group".into()))
    }

    fn to_damaged(&self) -> SegmentHealth {
        let (offset, what) = self.stop_reason();
        SegmentHealth::Damaged(OpenError::Corrupt { path: self.path.clone(), offset, what })
    }

    /// Returns the highest mark in the groups after the first unreadable one.
    fn highest_mark_after_damage(&self, log: Option<u64>, bytes: &Bytes) -> Option<u64> {
        let len = bytes.len() as u64;
        (self.end + ALIGN..len)
            .step_by(ALIGN as usize)
            .filter_map(|offset| {
                let header = GroupHeader::decode(&bytes[offset as usize..])?;
                let belongs = header.position == self.base + offset && log.is_none_or(|log| log == header.log);
                belongs.then_some(header.mark)
            })
            .max()
    }
}

/// Frames, each with its offset in the group and its length.
type Frames = Vec<(u64, u32, Frame)>;

/// Returns the frames of a group, or the offset and description of the damage.
fn read_frames(header: &GroupHeader, group: &Bytes) -> Result<Frames, (u64, String)> {
    let end = GROUP_HEADER + header.body as usize;
    let mut frames = Vec::new();
    let mut at = GROUP_HEADER;
    while at < end {
        let (frame, len) =
            Frame::decode(&group.slice(at..end)).map_err(|bad| (at as u64, format!("a bad frame: {bad}")))?;
        frames.push((at as u64, len as u32, frame));
        at += len;
    }
    if crc32c::crc32c(&group[GROUP_HEADER..end]) != header.frames {
        return Err((0, "the frames do not match the group's header".into()));
    }
    debug_assert!(header.group_len() == frame::align(end as u64));
    Ok(frames)
}
