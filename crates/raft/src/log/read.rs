//! Reads entries: recent ones from memory, older ones from their segments.

use std::io;
use std::ops::{Bound, RangeBounds};

use super::LogInner;
use super::frame::{self, Frame};
use super::memory::{LogMemory, Segment};
use crate::types::Entry;

/// Entries that are close together in one file, and are read at once.
struct ReadSpan {
    segment: Segment,
    offset: u64,
    len: u64,
    /// Index, term, offset in the span, and length of each entry.
    entries: Vec<(u64, u64, u64, u32)>,
}

impl LogInner {
    /// Returns the entries in `range` that the log contains now. The result ends after `limit` bytes, but has at
    /// least one entry if there is any.
    pub(super) async fn read(&self, range: impl RangeBounds<u64>, limit: usize) -> io::Result<Vec<Entry>> {
        let (spans, recent) = plan_read(&self.memory(), range, limit)?;
        let mut entries = Vec::new();
        for span in spans {
            self.read_span(span, &mut entries).await?;
        }
        entries.extend(recent);
        Ok(entries)
    }

    async fn read_span(&self, span: ReadSpan, entries: &mut Vec<Entry>) -> io::Result<()> {
        let len = usize::try_from(span.len).map_err(io::Error::other)?;
        let path = self.segment_path(span.segment.sequence);
        let fail = |what: String| io::Error::new(io::ErrorKind::InvalidData, format!("{}: {what}", path.display()));
        let bytes = span.segment.file.read_at(span.offset, len).await?;
        for (index, term, start, len) in span.entries {
            let start = start as usize;
            let at = span.offset + start as u64;
            match Frame::decode(&bytes.slice(start..start + len as usize)) {
                Ok((Frame::Entry(entry), _)) if (entry.log_id.index, entry.log_id.leader_id.term) == (index, term) => {
                    entries.push(entry);
                }
                Ok(_) => return Err(fail(format!("entry {index} is not at byte {at}"))),
                Err(bad) => return Err(fail(format!("entry {index} at byte {at}: {bad}"))),
            }
        }
        Ok(())
    }
}

/// Returns the spans to read from disk, and the entries after them, which are in memory.
fn plan_read(
    memory: &LogMemory,
    range: impl RangeBounds<u64>,
    limit: usize,
) -> io::Result<(Vec<ReadSpan>, Vec<Entry>)> {
    let (start, end) = index_bounds(range);
    let (mut spans, mut recent): (Vec<ReadSpan>, Vec<Entry>) = (Vec::new(), Vec::new());
    let mut taken = 0;
    for index in start.max(memory.first_index())..end.min(memory.end_index()) {
        if let Some(entry) = memory.recent_entry(index) {
            let len = frame::entry_len(entry);
            if taken > 0 && taken + len > limit {
                break;
            }
            taken += len;
            recent.push(entry.clone());
            continue;
        }
        let missing = || io::Error::other(format!("entry {index} is neither in memory nor on disk"));
        let slot = memory.entry_location(index).ok_or_else(missing)?;
        if taken > 0 && taken + slot.len as usize > limit {
            break;
        }
        taken += slot.len as usize;
        let (segment, offset) = memory.find_segment(slot.position).ok_or_else(missing)?;
        match spans.last_mut() {
            Some(span) if span.can_include(segment, offset, slot.len) => {
                span.len = offset + u64::from(slot.len) - span.offset;
                span.entries.push((index, slot.term, offset - span.offset, slot.len));
            }
            _ => spans.push(ReadSpan {
                segment: segment.clone(),
                offset,
                len: u64::from(slot.len),
                entries: vec![(index, slot.term, 0, slot.len)],
            }),
        }
    }
    Ok((spans, recent))
}

impl ReadSpan {
    /// Returns whether a frame is so close to this span that one read can contain both.
    fn can_include(&self, segment: &Segment, offset: u64, len: u32) -> bool {
        let end = self.offset + self.len;
        self.segment.sequence == segment.sequence
            && offset >= end
            && offset - end <= GAP
            && offset + u64::from(len) - self.offset <= SPAN
    }
}

pub(super) fn index_bounds(range: impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => end.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    (start, end)
}

/// Size of the largest gap between two entries that is read too, instead of splitting the read.
const GAP: u64 = 4096;
/// Maximum number of bytes of one read; a single entry may be larger.
const SPAN: u64 = 1 << 20;
