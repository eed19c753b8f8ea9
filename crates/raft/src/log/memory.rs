//! The log's data in memory: the position of each entry, the recent entries, and the queue of unwritten items. One
//! lock protects the data, and is never held during I/O.

use std::cmp::Ordering;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::time::Duration;

use openraft::EntryPayload;
use openraft::storage::IOFlushed;
use tokio::sync::oneshot;

use super::frame;
use crate::types::{Entry, LogId, TypeConfig, Vote};
use holdfast_base::runtime::File;

/// The log in memory.
#[derive(Default)]
pub(super) struct LogMemory {
    /// The last vote that is durable.
    pub(super) vote: Option<Vote>,
    /// The last vote that this node was asked to save, durable or not.
    pub(super) voted: Option<Vote>,
    pub(super) committed: Option<LogId>,
    /// Whether `committed` has changed since it was last put into a group.
    pub(super) committed_changed: bool,
    pub(super) purged: Option<LogId>,
    /// Index of the last membership that this process has appended; `None` if there is none, or if it was truncated.
    pub(super) last_membership: Option<u64>,
    /// The last entry in the state at the start. `committed` may be older, because nothing waits for its sync.
    applied_at_start: Option<LogId>,
    /// All entries after `purged`.
    slots: VecDeque<EntryLocation>,
    /// Index of `slots[0]`.
    first: u64,
    /// The newest entries, without a gap.
    recent: VecDeque<Entry>,
    recent_bytes: usize,
    /// Entries below this index are durable.
    durable: u64,
    /// Entries below this index are durable after the current write.
    in_flight: u64,
    /// Items to write, in order.
    queue: VecDeque<QueueItem>,
    /// Segments by the position at which each begins.
    pub(super) segments: BTreeMap<u64, Segment>,
    pub(super) end: u64,
    /// Size of the segment that is prepared in advance, in bytes.
    pub(super) spare_bytes: u64,
    /// Time at which the current disk operation began, by the boot clock.
    pub(super) busy_since: Option<Duration>,
    pub(super) fault: Option<String>,
    pub(super) closing: bool,
    /// Callbacks of a faulted log. They are neither called nor dropped, so their callers wait forever.
    parked: Vec<IOFlushed<TypeConfig>>,
}

/// The position of an entry on disk.
#[derive(Clone, Copy)]
pub(super) struct EntryLocation {
    pub(super) term: u64,
    /// Position of the entry's frame; [`UNWRITTEN`] until its group is durable.
    pub(super) position: u64,
    pub(super) len: u32,
}

/// One file of the log.
#[derive(Clone)]
pub(super) struct Segment {
    pub(super) sequence: u64,
    pub(super) file: File,
    pub(super) len: u64,
    /// The highest index of an entry in the file.
    pub(super) last: Option<u64>,
}

/// Data to write, or a caller to notify after everything before it is durable.
pub(super) enum QueueItem {
    Entry(Entry),
    Vote(Vote),
    Truncate(Option<LogId>),
    Purge(LogId),
    Flushed(IOFlushed<TypeConfig>),
    Reply(DurableSender),
}

/// Notifies a caller that waits until entries are durable.
pub(super) type DurableSender = oneshot::Sender<io::Result<()>>;

/// The effects of a group, which apply once the group is durable.
#[derive(Default)]
pub(super) struct WrittenGroup {
    /// Index, position and length of each entry.
    pub(super) entries: Vec<(u64, u64, u32)>,
    /// The highest index of an entry in the group, including entries that the group itself removes.
    pub(super) highest: Option<u64>,
    pub(super) vote: Option<Vote>,
    /// Callers to notify, in order.
    pub(super) done: Vec<QueueItem>,
}

impl LogMemory {
    /// Returns a log that was read at the start; everything in it is durable.
    pub(super) fn from_recovered(purged: Option<LogId>, slots: VecDeque<EntryLocation>) -> LogMemory {
        let first = next_index(purged);
        let next = first + slots.len() as u64;
        LogMemory { purged, slots, first, durable: next, in_flight: next, ..LogMemory::default() }
    }

    /// Returns the index of the first entry.
    pub(super) fn first_index(&self) -> u64 {
        self.first
    }

    /// Returns the index after the last entry.
    pub(super) fn end_index(&self) -> u64 {
        self.first + self.slots.len() as u64
    }

    /// Returns the id of the last entry, or the purge point if there are no entries.
    pub(super) fn last_log_id(&self) -> Option<LogId> {
        match self.slots.back() {
            Some(slot) => Some(LogId { leader_id: slot.term.into(), index: self.end_index() - 1 }),
            None => self.purged,
        }
    }

    pub(super) fn entry_location(&self, index: u64) -> Option<EntryLocation> {
        self.slots.get(usize::try_from(index.checked_sub(self.first)?).ok()?).copied()
    }

    /// Returns the index of the entry before the last entries that take at most `bytes` together.
    pub(super) fn index_before_tail(&self, bytes: u64) -> u64 {
        let from = self.end.saturating_sub(bytes);
        (self.first + self.slots.partition_point(|slot| slot.position < from) as u64).saturating_sub(1)
    }

    pub(super) fn recent_entry(&self, index: u64) -> Option<&Entry> {
        let first = self.end_index() - self.recent.len() as u64;
        self.recent.get(usize::try_from(index.checked_sub(first)?).ok()?)
    }

    /// Adds an entry after the last one. Returns an error if that leaves a gap.
    pub(super) fn append(&mut self, entry: Entry) -> io::Result<()> {
        let index = entry.log_id.index;
        if index != self.end_index() {
            let expected = self.end_index();
            return Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                format!("entry {index} appended to a log whose next index is {expected}"),
            ));
        }
        if matches!(entry.payload, EntryPayload::Membership(_)) {
            self.last_membership = Some(index);
        }
        self.slots.push_back(EntryLocation { term: entry.log_id.leader_id.term, position: UNWRITTEN, len: 0 });
        self.recent_bytes += frame::entry_len(&entry);
        self.recent.push_back(entry.clone());
        self.push(QueueItem::Entry(entry));
        Ok(())
    }

    pub(super) fn truncate(&mut self, after: Option<LogId>) {
        let next = next_index(after).max(self.first);
        if next >= self.end_index() {
            return;
        }
        while self.end_index() > next {
            self.slots.pop_back();
            if let Some(entry) = self.recent.pop_back() {
                self.recent_bytes -= frame::entry_len(&entry);
            }
        }
        self.last_membership = self.last_membership.filter(|index| *index < next);
        self.durable = self.durable.min(next);
        self.in_flight = self.in_flight.min(next);
        self.push(QueueItem::Truncate(after));
    }

    pub(super) fn purge(&mut self, upto: LogId) {
        if next_index(self.purged) > upto.index {
            return;
        }
        let first = upto.index + 1;
        while self.first < first && self.slots.pop_front().is_some() {
            self.first += 1;
        }
        while self.recent.len() > self.slots.len() {
            if let Some(entry) = self.recent.pop_front() {
                self.recent_bytes -= frame::entry_len(&entry);
            }
        }
        self.first = first;
        self.durable = self.durable.max(first);
        self.in_flight = self.in_flight.max(first);
        self.purged = Some(upto);
        self.push(QueueItem::Purge(upto));
    }

    /// Queues an item. After a fault nothing is written any more: callbacks wait forever, and callers get an error.
    pub(super) fn push(&mut self, item: QueueItem) {
        match (&self.fault, item) {
            (None, item) => self.queue.push_back(item),
            (Some(_), QueueItem::Flushed(callback)) => self.parked.push(callback),
            (Some(fault), QueueItem::Reply(reply)) => drop(reply.send(Err(io::Error::other(fault.clone())))),
            (Some(_), _) => {}
        }
    }

    /// Takes the items of the next group: at most `bytes`, but at least one item if there is any.
    pub(super) fn take_group(&mut self, bytes: usize) -> Vec<QueueItem> {
        self.in_flight = self.durable;
        let mut items = Vec::new();
        let mut taken = 0;
        while let Some(item) = self.queue.front() {
            let len = item.len();
            if taken > 0 && len > 0 && taken + len > bytes {
                break;
            }
            taken += len;
            match item {
                QueueItem::Entry(entry) => self.in_flight = entry.log_id.index + 1,
                QueueItem::Truncate(after) => self.in_flight = self.in_flight.min(next_index(*after)),
                _ => {}
            }
            items.extend(self.queue.pop_front());
        }
        self.drop_truncated_locations();
        items
    }

    /// Takes the committed log id, if it has changed since the last call. The result is at most the last entry that
    /// is on disk after the current write. openraft reports an entry as committed before it is written, and a log
    /// that refers to an entry which it does not contain could not be opened again.
    pub(super) fn take_committed(&mut self) -> Option<Option<LogId>> {
        if !self.committed_changed {
            return None;
        }
        if next_index(self.committed) <= self.in_flight {
            self.committed_changed = false;
            return Some(self.committed);
        }
        let index = self.in_flight.checked_sub(1)?;
        self.entry_location(index).map(|slot| Some(LogId { leader_id: slot.term.into(), index }))
    }

    /// Updates the positions after a group has become durable.
    pub(super) fn complete_group(&mut self, written: &WrittenGroup, end: u64, recent_limit: usize) {
        for (index, position, len) in &written.entries {
            if *index >= self.in_flight {
                continue;
            }
            if let Some(at) = index.checked_sub(self.first)
                && let Some(slot) = self.slots.get_mut(at as usize)
            {
                (slot.position, slot.len) = (*position, *len);
            }
        }
        if written.vote.is_some() {
            self.vote = written.vote;
        }
        self.durable = self.in_flight;
        self.end = end;
        while self.recent_bytes > recent_limit && self.end_index() - (self.recent.len() as u64) < self.durable {
            if let Some(entry) = self.recent.pop_front() {
                self.recent_bytes -= frame::entry_len(&entry);
            }
        }
    }

    /// Entries below this index are durable.
    pub(super) fn durable_end(&self) -> u64 {
        self.durable
    }

    /// Notifies `reply` when the entries up to `index` are durable. If the log ends earlier, waits for everything
    /// that is queued now. Before a snapshot is installed, the queue contains the truncation of the entries that
    /// contradict it.
    pub(super) fn wait_durable(&mut self, index: u64, reply: DurableSender) {
        match index < self.durable {
            // The caller may have stopped waiting.
            true => drop(reply.send(Ok(()))),
            false => self.push(QueueItem::Reply(reply)),
        }
    }

    /// Makes the log begin after `applied`, the last entry of a snapshot, unless the log contains the same entry.
    /// Otherwise its entries are older than the snapshot or contradict it.
    pub(super) fn start_after_snapshot(&mut self, applied: LogId) {
        self.applied_at_start = Some(applied);
        let is_there = self.entry_location(applied.index).is_some_and(|slot| slot.term == applied.leader_id.term);
        if !is_there && self.first <= applied.index {
            self.truncate(self.purged);
            self.purge(applied);
        }
    }

    /// Returns the last entry that is known to be committed.
    pub(super) fn last_committed(&self) -> Option<LogId> {
        max_by_index(max_by_index(self.committed, self.purged), self.applied_at_start)
    }

    /// Returns a committed entry that cannot be in the same log as `id`. The terms in a log never fall.
    pub(super) fn contradicted_entry(&self, id: LogId) -> Option<LogId> {
        let last = self.last_committed()?;
        let at = |index| self.entry_location(index).map(|slot| LogId { leader_id: slot.term.into(), index });
        // Only a log that has the committed entry is sure to have the committed entries before it.
        let nearest = match id.index < last.index && at(last.index) == Some(last) {
            true => at(id.index).or(self.purged)?,
            false => last,
        };
        let (term, nearest_term) = (id.leader_id.term, nearest.leader_id.term);
        let fits = match id.index.cmp(&nearest.index) {
            Ordering::Less => term <= nearest_term,
            Ordering::Equal => term == nearest_term,
            Ordering::Greater => term >= nearest_term,
        };
        (!fits).then_some(nearest)
    }

    /// Marks the log as faulted, parks the callbacks, and returns an error to all callers that wait.
    pub(super) fn set_fault(&mut self, reason: &str, in_flight: Vec<QueueItem>) {
        self.fault.get_or_insert_with(|| reason.to_string());
        self.busy_since = None;
        let queue = std::mem::take(&mut self.queue);
        for item in in_flight.into_iter().chain(queue) {
            self.push(item);
        }
    }

    /// Returns the segment that contains a position, and the offset in its file.
    pub(super) fn find_segment(&self, position: u64) -> Option<(&Segment, u64)> {
        let (base, segment) = self.segments.range(..=position).next_back()?;
        Some((segment, position - base))
    }

    /// Removes and returns the segments that contain only purged entries, oldest first, except the current one.
    pub(super) fn take_purged_segments(&mut self, upto: Option<LogId>) -> Vec<Segment> {
        let mut removed = Vec::new();
        while self.segments.len() > 1
            && let Some(first) = self.segments.first_entry()
            && first.get().last.is_none_or(|last| last < next_index(upto))
        {
            removed.push(first.remove());
        }
        debug_assert!(
            self.slots.front().is_none_or(|oldest| self.find_segment(oldest.position).is_some()),
            "a removed segment has an entry of the log"
        );
        removed
    }

    /// Returns the last entry of each term between the entries `from` and `to`, which must exist.
    pub(super) fn last_of_each_term(&self, from: u64, to: u64) -> Option<Vec<LogId>> {
        let mut ids = Vec::new();
        for index in from..=to {
            let term = self.entry_location(index)?.term;
            if index == to || self.entry_location(index + 1)?.term != term {
                ids.push(LogId { leader_id: term.into(), index });
            }
        }
        Some(ids)
    }

    /// Removes the positions of entries that were truncated in memory while their group was being written.
    fn drop_truncated_locations(&mut self) {
        for item in &self.queue {
            if let QueueItem::Truncate(after) = item {
                self.in_flight = self.in_flight.min(next_index(*after));
            }
        }
        self.in_flight = self.in_flight.min(self.end_index()).max(self.first);
    }
}

impl QueueItem {
    /// Returns the approximate size of the item in a group, in bytes.
    pub(super) fn len(&self) -> usize {
        match self {
            QueueItem::Entry(entry) => frame::entry_len(entry),
            QueueItem::Vote(_) | QueueItem::Truncate(_) | QueueItem::Purge(_) => 64,
            QueueItem::Flushed(_) | QueueItem::Reply(_) => 0,
        }
    }
}

/// Returns the index after a log id, or 0 for `None`.
pub(super) fn next_index(id: Option<LogId>) -> u64 {
    id.map_or(0, |id| id.index + 1)
}

/// Returns the log id with the higher index. Its term may be lower, if it is the last entry of a snapshot and the end
/// of the log was never committed.
pub(super) fn max_by_index(one: Option<LogId>, other: Option<LogId>) -> Option<LogId> {
    if next_index(one) < next_index(other) { other } else { one }
}

/// Position of an entry that is in no durable group.
pub(super) const UNWRITTEN: u64 = u64::MAX;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::golden::log_id;

    #[test]
    fn only_committed_entries_can_be_contradicted() {
        // Index 10 of term 2 is purged. The indexes 11 to 14 follow, and the last one is not committed.
        let slots = [3, 3, 5, 6].map(|term| EntryLocation { term, position: 0, len: 0 });
        let mut memory = LogMemory::from_recovered(Some(log_id(2, 10)), slots.into());
        memory.committed = Some(log_id(3, 11));
        memory.start_after_snapshot(log_id(5, 13));
        for ((term, index), contradicted) in [
            ((1, 9), None),
            ((2, 9), None),
            ((3, 9), Some(10)),
            ((2, 10), None),
            ((1, 10), Some(10)),
            ((3, 12), None),
            ((4, 12), Some(12)),
            ((5, 13), None),
            ((6, 13), Some(13)),
            ((5, 14), None),
            ((7, 14), None),
            ((4, 99), Some(13)),
        ] {
            let found = memory.contradicted_entry(log_id(term, index));
            assert_eq!(found.map(|id| id.index), contradicted, "index {index} of term {term}");
        }
        // While a snapshot is installed, the log may still have entries that were never committed.
        memory.committed = Some(log_id(8, 50));
        assert_eq!(memory.contradicted_entry(log_id(7, 14)), None);
    }
}
