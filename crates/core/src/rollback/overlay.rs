//! A backup with the differences of a merge. They are in a second scratch state, the *overlay*, in which an empty value
//! deletes a record. So a merge holds few records in memory, and leaves a loaded snapshot as it is.

use std::collections::VecDeque;

use bytes::Bytes;

use super::differences::{Comparison, Differences};
use crate::Core;
use crate::snapshots::scratch::{LoadProgress, disk_error};
use holdfast_backend::logical::Result;
use holdfast_base::archive::pairs;
use holdfast_raft::barrier::BarrierTxn;
use holdfast_raft::command::Write;
use holdfast_raft::restore::{IncomingFile, StagedFile};
use holdfast_raft::scratch::ScratchState;
use holdfast_raft::sites::ReplicatedStep;
use holdfast_raft::state::{PageCursor, Pair, State, VersionedValue};

/// Approximate size of a commit to the overlay, and of a part of the merged records, in bytes.
const PART_BYTES: usize = 1 << 20;

pub(crate) struct MergedState {
    past: State,
    overlay: ScratchState,
    unwritten: Vec<Write>,
    unwritten_bytes: usize,
}

/// Reads the records of two states below a prefix, in the order of their keys.
pub(super) struct UnionCursor<'a>([RecordQueue<'a>; 2]);

struct RecordQueue<'a> {
    pages: PageCursor<'a>,
    page: VecDeque<Pair>,
}

/// A key with its records in the two states.
pub(super) type RecordPair = (Bytes, Option<VersionedValue>, Option<VersionedValue>);

pub(crate) struct MergedRecords<'a> {
    cursor: UnionCursor<'a>,
    comparison: Option<Comparison>,
    pub(crate) count: u64,
}

impl MergedState {
    pub(super) async fn new(core: &Core, past: State) -> Result<MergedState> {
        let overlay = ScratchState::create(&core.raft).await.map_err(disk_error)?;
        Ok(MergedState { past, overlay, unwritten: Vec::new(), unwritten_bytes: 0 })
    }

    /// Replaces or deletes the record under a stored key. A later call for the same key wins.
    pub(super) async fn set(&mut self, key: Bytes, value: Option<Bytes>) -> Result<()> {
        let value = value.unwrap_or_default();
        self.unwritten_bytes += key.len() + value.len();
        self.unwritten.push(Write::Put { key, value });
        if self.unwritten_bytes >= PART_BYTES { self.commit().await } else { Ok(()) }
    }

    /// Takes the writes of a transaction on the backup.
    pub(super) async fn apply(&mut self, txn: BarrierTxn) -> Result<()> {
        for write in txn.into_batch().writes {
            match write {
                Write::Put { key, value } => self.set(key, Some(value)).await?,
                Write::Delete { key } => self.set(key, None).await?,
            }
        }
        Ok(())
    }

    async fn commit(&mut self) -> Result<()> {
        let step = ReplicatedStep::Write { writes: std::mem::take(&mut self.unwritten), sealed: Vec::new() };
        self.unwritten_bytes = 0;
        self.overlay.apply_steps(vec![step]).await.map_err(disk_error)
    }

    /// Returns the arguments of [`MergedRecords::new`].
    pub(crate) async fn states(&mut self) -> Result<[State; 2]> {
        self.commit().await?;
        Ok([self.past.clone(), self.overlay.state()])
    }

    /// Writes the records, which have about `size` bytes, to a file that can be restored. Also returns how they differ
    /// from the backup.
    pub(super) async fn write_file(&mut self, core: &Core, size: u64) -> Result<(StagedFile, Differences)> {
        let comparison = Some(Comparison::new(core.node.require_unsealed().await?, self.past.clone()));
        let (states, name, progress) = (self.states().await?, core.runtime.entropy.next_u64(), LoadProgress::default());
        let mut incoming =
            IncomingFile::begin(core.raft.disk(), core.raft.data_dir(), name, size).await.map_err(disk_error)?;
        progress.begin("merged records", size);
        let copy = async {
            let mut records = MergedRecords { comparison, ..MergedRecords::new(&states) };
            while let Some(part) = records.next_part(pairs::append_record).await? {
                incoming.write(&part).await.map_err(disk_error)?;
                progress.advance(part.len() as u64);
            }
            Ok(records.comparison.map(|comparison| comparison.differences).unwrap_or_default())
        };
        match copy.await {
            Ok(exceptions) => Ok((incoming.finish().await.map_err(disk_error)?, exceptions)),
            Err(error) => {
                incoming.discard().await;
                Err(error)
            }
        }
    }
}

impl<'a> MergedRecords<'a> {
    pub(crate) fn new([past, overlay]: &'a [State; 2]) -> MergedRecords<'a> {
        MergedRecords { cursor: UnionCursor::new(past, overlay, b""), comparison: None, count: 0 }
    }

    /// Returns the next records in the form that `append` gives them; `None` after the last.
    pub(crate) async fn next_part(&mut self, append: fn(&mut Vec<u8>, &[u8], &[u8])) -> Result<Option<Vec<u8>>> {
        let mut part = Vec::new();
        while part.len() < PART_BYTES
            && let Some((key, old, new)) = self.cursor.next().await?
        {
            let old = old.as_ref().map(|old| &old.value);
            let merged = new.as_ref().map_or(old, |new| Some(&new.value).filter(|value| !value.is_empty()));
            if let Some(comparison) = &mut self.comparison {
                comparison.add(&key, [old, merged]).await?;
            }
            if let Some(value) = merged {
                append(&mut part, &key, value);
                self.count += 1;
            }
        }
        tokio::task::yield_now().await;
        Ok((!part.is_empty()).then_some(part))
    }
}

impl<'a> UnionCursor<'a> {
    pub(super) fn new(first: &'a State, second: &'a State, prefix: &[u8]) -> UnionCursor<'a> {
        UnionCursor([first, second].map(|state| RecordQueue { pages: state.pages(prefix), page: VecDeque::new() }))
    }

    pub(super) async fn next(&mut self) -> Result<Option<RecordPair>> {
        for queue in &mut self.0 {
            if queue.page.is_empty() && !queue.pages.is_at_end() {
                queue.page = queue.pages.records().await?.unwrap_or_default().into();
                tokio::task::yield_now().await;
            }
        }
        let Some(key) = self.0.iter().filter_map(|queue| queue.page.front()).map(|(key, _)| key).min().cloned() else {
            return Ok(None);
        };
        let [first, second] = self.0.each_mut().map(|queue| {
            queue.page.front().filter(|(next, _)| *next == key)?;
            queue.page.pop_front().map(|(_, found)| found)
        });
        Ok(Some((key, first, second)))
    }
}

/// Returns whether two records differ. A record that nobody has written since the backup still has the same ciphertext.
pub(super) fn differs(past: Option<&VersionedValue>, present: Option<&VersionedValue>) -> bool {
    past.map(|found| &found.value) != present.map(|found| &found.value)
}
