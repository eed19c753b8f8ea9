//! Sorted records in temporary files, with bounded memory: a [`Table`] finds keys, and a [`Sorter`] sorts them.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::files::{BlockingFile, Workspace};
use holdfast_backend::import::{ImportError, ImportResult};
use holdfast_base::archive::pairs::{self, PairReader};

/// Bytes of one read or write of a [`Run`].
const PIECE: usize = 256 << 10;

/// Bytes of a block of a small table.
const BLOCK_BYTES: u64 = if cfg!(test) { 64 } else { 4 << 10 };

/// Memory of a table's index. If the index outgrows it, the blocks become twice as large.
const INDEX_BYTES: usize = if cfg!(test) { 2 << 10 } else { 16 << 20 };

/// Memory in which a sorter sorts.
const BUFFER_BYTES: usize = if cfg!(test) { 1 << 10 } else { 32 << 20 };

/// Memory of an entry of the index or the buffer, besides its bytes.
const ENTRY_BYTES: usize = 96;

/// Open files of a sorter. If there are more, it merges them into one.
const RUNS_MAX: usize = 48;

type Pair = (Bytes, Bytes);

/// A file with records in the order of their keys.
struct Run {
    file: BlockingFile,
    /// Bytes in the file.
    length: u64,
    unwritten: Vec<u8>,
}

impl Run {
    fn new(workspace: &Workspace) -> ImportResult<Run> {
        Ok(Run { file: workspace.temporary_file()?, length: 0, unwritten: Vec::new() })
    }

    fn append(&mut self, key: &[u8], value: &[u8]) -> ImportResult<()> {
        pairs::append_record(&mut self.unwritten, key, value);
        if self.unwritten.len() >= PIECE { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> ImportResult<()> {
        self.file.write(&mut self.length, std::mem::take(&mut self.unwritten).into())
    }

    fn cursor(&self, offset: u64, end: u64) -> Cursor<'_> {
        Cursor { file: &self.file, offset, end, pairs: PairReader::default() }
    }
}

struct Cursor<'a> {
    file: &'a BlockingFile,
    offset: u64,
    end: u64,
    pairs: PairReader,
}

impl Cursor<'_> {
    fn next_pair(&mut self) -> ImportResult<Option<Pair>> {
        loop {
            let pair = self.pairs.next_pair().map_err(|_| ImportError::Failed("a temporary file is damaged".into()))?;
            if pair.is_some() || self.offset == self.end {
                return Ok(pair);
            }
            let length = (self.end - self.offset).min(PIECE as u64);
            self.pairs.push(&self.file.read_at(self.offset, length)?);
            self.offset += length;
        }
    }
}

/// Records in a file, with the first key of each block in memory.
pub(super) struct Table {
    run: Run,
    /// The first key and the offset of each block.
    index: Vec<(Vec<u8>, u64)>,
    index_bytes: usize,
    block_bytes: u64,
    /// The block that was read last, with its number.
    cached: RefCell<Option<(usize, Arc<[Pair]>)>>,
}

impl Table {
    pub(super) fn new(workspace: &Workspace) -> ImportResult<Table> {
        let run = Run::new(workspace)?;
        Ok(Table { run, index: Vec::new(), index_bytes: 0, block_bytes: BLOCK_BYTES, cached: RefCell::default() })
    }

    /// Adds a record whose key is greater than all earlier ones. Call [`Table::flush`] before the first read.
    pub(super) fn append(&mut self, key: &[u8], value: &[u8]) -> ImportResult<()> {
        let offset = self.run.length + self.run.unwritten.len() as u64;
        if self.index.last().is_none_or(|(_, start)| offset - start >= self.block_bytes) {
            self.index.push((key.to_vec(), offset));
            self.index_bytes += key.len() + ENTRY_BYTES;
        }
        if self.index_bytes > INDEX_BYTES {
            self.index = std::mem::take(&mut self.index).into_iter().step_by(2).collect();
            self.index_bytes = self.index.iter().map(|(key, _)| key.len() + ENTRY_BYTES).sum();
            self.block_bytes = self.block_bytes.saturating_mul(2);
        }
        self.run.append(key, value)
    }

    pub(super) fn flush(&mut self) -> ImportResult<()> {
        self.run.flush()
    }

    /// Returns the size of all records in bytes.
    pub(super) fn size(&self) -> u64 {
        self.run.length
    }

    pub(super) fn get(&self, key: &str) -> ImportResult<Option<Bytes>> {
        let block = self.block(self.block_of(key))?;
        Ok(block.iter().find(|(found, _)| found == key.as_bytes()).map(|(_, value)| value.clone()))
    }

    /// Returns at most `limit` keys that begin with `prefix` and are greater than `after`.
    pub(super) fn keys(&self, prefix: &str, after: &str, limit: usize) -> ImportResult<Vec<String>> {
        let mut keys = Vec::new();
        for number in self.block_of(prefix.max(after))..self.index.len() {
            let block = self.block(number)?;
            let all = block.iter().map(|(key, _)| &key[..]);
            for key in all.filter(|key| *key >= prefix.as_bytes() && *key > after.as_bytes()) {
                if keys.len() == limit || !key.starts_with(prefix.as_bytes()) {
                    return Ok(keys);
                }
                keys.push(String::from_utf8_lossy(key).into_owned());
            }
        }
        Ok(keys)
    }

    fn block_of(&self, key: &str) -> usize {
        self.index.partition_point(|(first, _)| first.as_slice() <= key.as_bytes()).saturating_sub(1)
    }

    fn block(&self, number: usize) -> ImportResult<Arc<[Pair]>> {
        if let Some((_, block)) = self.cached.borrow().as_ref().filter(|(cached, _)| *cached == number) {
            return Ok(Arc::clone(block));
        }
        let offset = |number: usize| self.index.get(number).map_or(self.run.length, |(_, offset)| *offset);
        let mut cursor = self.run.cursor(offset(number), offset(number + 1));
        let block = std::iter::from_fn(|| cursor.next_pair().transpose()).collect::<ImportResult<Arc<[Pair]>>>()?;
        self.cached.replace(Some((number, Arc::clone(&block))));
        Ok(block)
    }
}

/// Takes records in any order. The last value of a key counts.
pub(super) struct Sorter {
    workspace: Workspace,
    buffer: BTreeMap<Bytes, Bytes>,
    buffer_bytes: usize,
    /// The oldest first.
    runs: Vec<Run>,
}

impl Sorter {
    pub(super) fn new(workspace: &Workspace) -> Sorter {
        Sorter { workspace: workspace.clone(), buffer: BTreeMap::new(), buffer_bytes: 0, runs: Vec::new() }
    }

    /// Keeps the record in memory until the next [`Sorter::spill`].
    pub(super) fn put(&mut self, key: Bytes, value: Bytes) {
        self.buffer_bytes += key.len() + value.len() + ENTRY_BYTES;
        self.buffer.insert(key, value);
    }

    /// Moves the records to a file if they take too much memory.
    pub(super) fn spill(&mut self) -> ImportResult<()> {
        if self.buffer_bytes < BUFFER_BYTES {
            return Ok(());
        }
        let mut run = Run::new(&self.workspace)?;
        if self.runs.len() < RUNS_MAX {
            self.buffer.iter().try_for_each(|(key, value)| run.append(key, value))?;
        } else {
            self.for_each(|key, value| run.append(key, value))?;
            self.runs.clear();
        }
        run.flush()?;
        self.runs.push(run);
        (self.buffer, self.buffer_bytes) = (BTreeMap::new(), 0);
        Ok(())
    }

    /// Calls `visit` for all records in the order of their keys.
    pub(super) fn for_each(&self, mut visit: impl FnMut(&[u8], &[u8]) -> ImportResult<()>) -> ImportResult<()> {
        let mut cursors: Vec<Cursor<'_>> = self.runs.iter().map(|run| run.cursor(0, run.length)).collect();
        let mut buffered = self.buffer.iter().map(|(key, value)| (key.clone(), value.clone()));
        let mut next_of = |source: usize| match cursors.get_mut(source) {
            Some(cursor) => cursor.next_pair(),
            None => Ok(buffered.next()),
        };
        // The next record of each source. Of equal keys, that of the newest source comes last.
        let mut heads = BTreeMap::new();
        for source in 0..=self.runs.len() {
            heads.extend(next_of(source)?.map(|(key, value)| ((key, source), value)));
        }
        while let Some(((key, source), value)) = heads.pop_first() {
            if heads.first_key_value().is_none_or(|((next, _), _)| *next != key) {
                visit(&key, &value)?;
            }
            heads.extend(next_of(source)?.map(|(key, value)| ((key, source), value)));
        }
        Ok(())
    }

    pub(super) fn into_table(self) -> ImportResult<Table> {
        let mut table = Table::new(&self.workspace)?;
        self.for_each(|key, value| table.append(key, value))?;
        table.flush()?;
        Ok(table)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_backend::import::ForeignRecords;
    use holdfast_base::runtime::{Entropy, Runtime};

    #[test]
    fn a_sorted_table_is_like_a_map() {
        let entropy = Entropy::seeded_u64(1);
        let name = || format!("{}/{}", entropy.random_below(9), entropy.random_below(200));
        for records in [0, 1, 3000] {
            let mut sorter = Sorter::new(&Workspace::new(&Runtime::real(), std::env::temp_dir()));
            let mut model = BTreeMap::new();
            for _ in 0..records {
                let (key, value) = (name(), entropy.base62(entropy.random_below(40) as usize).into_bytes());
                sorter.put(key.clone().into(), value.clone().into());
                sorter.spill().unwrap();
                assert!(sorter.buffer_bytes < BUFFER_BYTES && sorter.runs.len() <= RUNS_MAX);
                model.insert(key, value);
            }
            let table = sorter.into_table().unwrap();
            assert!(table.index_bytes <= INDEX_BYTES);
            assert_eq!(table.keys("", "", usize::MAX).unwrap(), Vec::from_iter(BTreeMap::keys(&model).cloned()));
            for _ in 0..500 {
                let (key, prefix) = (name(), format!("{}/", entropy.random_below(10)));
                assert_eq!(table.get(&key).unwrap().map(Vec::from), ForeignRecords::get(&model, &key).unwrap());
                assert_eq!(table.keys(&prefix, &key, 30), ForeignRecords::keys(&model, &prefix, &key, 30));
            }
        }
    }
}
