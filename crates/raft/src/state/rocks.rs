//! The RocksDB engine. RocksDB does its own file I/O, so every call that may touch a file runs in `offload`. Only
//! [`RocksEngine::get_cached`] and a commit with [`Blocking::No`] may be called on a runtime thread.
//!
//! **RocksDB must never flush by itself.** After a flush that is ahead of the log, a power cut would leave a state
//! that is newer than its own log. These are the causes of a flush in RocksDB, and the reason why none applies here:
//! - a full memtable: [`MEMTABLE_LIMIT`] is out of reach. The state machine flushes each time it has committed a few
//!   MiB (which it counts itself, with an allowance per pair), and limits the size of one commit. RocksDB allocates
//!   memory only as needed;
//! - a write buffer manager or a limit for all databases: none is set; a WAL over its limit: the WAL is off;
//! - closing: prevented by `avoid_flush_during_shutdown`; recovery from a background error: prevented by
//!   `max_bgerror_resume_count = 0`, except in the case below;
//! - scans that pass many deletions, range deletions, periodic flushes: off by default, and switched off explicitly
//!   where there is an option;
//! - a checkpoint: created only after our own flush, with no commits since then.
//!
//! **One flush cannot be prevented.** When a compaction or a flush finds the disk full, RocksDB checks every five
//! seconds whether there is space again, and then flushes everything; no setting prevents that. Such a flush may
//! contain the latest commits, which are not synced in the log yet. If the power fails at that moment, the node does
//! not start with this directory, and reports the reason
//! ([`is_ahead_of`](crate::state_machine::StateMachine::outruns)). To make this unlikely, the state machine checks
//! the free space before each flush. If another program takes the space at that moment, the flush fails, and the node
//! is faulted until its next start.
//!
//! **Applying entries never waits for RocksDB's background work.** A caller that flushes waits, and so does a writer
//! while RocksDB delays writes. RocksDB does that when level 0 has too many files, or when too many memtables or
//! bytes wait for their flush or compaction. These limits are so high here that they are not reached. Instead, reads
//! become slower until the compactions have caught up.

use std::io;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use rocksdb::checkpoint::Checkpoint;
use rocksdb::{
    BlockBasedOptions, BlockBasedTablePinningTier, Cache, ColumnFamily, ColumnFamilyDescriptor, DB, DBCompressionType,
    Env, ErrorKind, FlushOptions, LogLevel, Options, ReadOptions, ReadTier, WriteBatch, WriteOptions,
};

use super::VersionedValue;
use super::engine::{Blocking, Changes, StateMeta, Visitor};

/// An open database with one generation of the state.
pub(crate) struct RocksEngine {
    db: DB,
    directory: PathBuf,
    filling: ReadOptions,
    once: ReadOptions,
    cached: ReadOptions,
    unlogged: WriteOptions,
    /// Like `unlogged`, but fails instead of waiting for a flush.
    unlogged_now: WriteOptions,
    /// Whether the database is read only once, from beginning to end.
    is_read_through: bool,
}

impl RocksEngine {
    /// Creates an empty database in `directory`.
    pub(super) fn create(directory: &Path, compaction: bool) -> io::Result<RocksEngine> {
        let rocks = RocksEngine::open_with(directory, true, compaction, CACHE)?;
        rocks.commit(&Changes::new(), &StateMeta::default(), Blocking::Yes)?;
        rocks.flush(true)?;
        Ok(rocks)
    }

    /// Creates an empty database that is never opened again.
    pub(super) fn create_scratch(directory: &Path, compaction: bool) -> io::Result<RocksEngine> {
        RocksEngine::open_with(directory, true, compaction, SCRATCH_CACHE)
    }

    /// Opens a database as of its last flush.
    pub(super) fn open(directory: &Path, compaction: bool) -> io::Result<RocksEngine> {
        RocksEngine::open_with(directory, false, compaction, CACHE)
    }

    fn open_with(directory: &Path, create: bool, compaction: bool, cache_bytes: usize) -> io::Result<RocksEngine> {
        // RocksDB creates files with mode 0644 and directories with 0755, minus the umask, and has no setting for
        // this.
        rustix::process::umask(rustix::fs::Mode::RWXG | rustix::fs::Mode::RWXO);
        let error = |error| io_error(directory, error);
        let cache = Cache::new_lru_cache(cache_bytes);
        let mut options = options(&cache, compaction).map_err(error)?;
        options.create_if_missing(create);
        options.create_missing_column_families(create);
        options.set_error_if_exists(create);
        let db = DB::open_cf_descriptors(&options, directory, column_families(&cache, compaction).map_err(error)?)
            .map_err(error)?;
        Ok(RocksEngine::from_db(db, directory))
    }

    /// Opens the checkpoint in `directory` to read all of it.
    pub(super) fn open_read_only(directory: &Path) -> io::Result<RocksEngine> {
        let error = |error| io_error(directory, error);
        // Data that is read only once needs no larger cache.
        let cache = Cache::new_lru_cache(READ_CACHE);
        let options = options(&cache, false).map_err(error)?;
        let families = column_families(&cache, false).map_err(error)?;
        let db = DB::open_cf_descriptors_read_only(&options, directory, families, false).map_err(error)?;
        Ok(RocksEngine { is_read_through: true, ..RocksEngine::from_db(db, directory) })
    }

    fn from_db(db: DB, directory: &Path) -> RocksEngine {
        let mut once = ReadOptions::default();
        once.fill_cache(false);
        let mut cached = ReadOptions::default();
        cached.set_read_tier(ReadTier::BlockCache);
        let mut unlogged = WriteOptions::default();
        unlogged.disable_wal(true);
        let mut unlogged_now = WriteOptions::default();
        unlogged_now.disable_wal(true);
        unlogged_now.set_no_slowdown(true);
        RocksEngine {
            db,
            directory: directory.to_path_buf(),
            filling: ReadOptions::default(),
            once,
            cached,
            unlogged,
            unlogged_now,
            is_read_through: false,
        }
    }

    /// Reads the metadata of the checkpoint in `directory`.
    pub(super) fn checkpoint_meta(directory: &Path) -> io::Result<StateMeta> {
        let error = |error| io_error(directory, error);
        let cache = Cache::new_lru_cache(0);
        let options = options(&cache, false).map_err(error)?;
        let families = column_families(&cache, false).map_err(error)?;
        let db = DB::open_cf_descriptors_read_only(&options, directory, families, false).map_err(error)?;
        read_meta(&db, directory)
    }

    pub(super) fn meta(&self) -> io::Result<StateMeta> {
        read_meta(&self.db, &self.directory)
    }

    pub(super) fn get(&self, key: &[u8]) -> io::Result<Option<VersionedValue>> {
        self.read(key, &self.filling)
    }

    /// Like [`RocksEngine::get`], but does not keep the data in the cache.
    pub(super) fn get_uncached(&self, key: &[u8]) -> io::Result<Option<VersionedValue>> {
        self.read(key, &self.once)
    }

    fn read(&self, key: &[u8], options: &ReadOptions) -> io::Result<Option<VersionedValue>> {
        match self.db.get_pinned_opt(key, options) {
            Ok(Some(stored)) => Ok(Some(self.decode(&stored)?)),
            Ok(None) => Ok(None),
            Err(error) => Err(io_error(&self.directory, error)),
        }
    }

    /// Returns the value of `key` from memtable and block cache, or `None` if a file would have to be read.
    pub(super) fn get_cached(&self, key: &[u8]) -> Option<io::Result<Option<VersionedValue>>> {
        match self.db.get_pinned_opt(key, &self.cached) {
            Ok(Some(stored)) => Some(self.decode(&stored).map(Some)),
            Ok(None) => Some(Ok(None)),
            Err(error) if error.kind() == ErrorKind::Incomplete => None,
            Err(error) => Some(Err(io_error(&self.directory, error))),
        }
    }

    pub(super) fn visit(&self, from: &[u8], to: &[u8], visitor: &mut Visitor<'_>) -> io::Result<()> {
        let mut read = ReadOptions::default();
        read.set_iterate_lower_bound(from);
        read.set_iterate_upper_bound(to);
        if self.is_read_through {
            read.set_readahead_size(READ_AHEAD);
        }
        let mut pairs = self.db.raw_iterator_opt(read);
        pairs.seek_to_first();
        while let Some((key, stored)) = pairs.item() {
            let (revision, value) = self.split_revision(stored)?;
            if visitor(key, revision, value) == ControlFlow::Break(()) {
                return Ok(());
            }
            pairs.next();
        }
        pairs.status().map_err(|error| io_error(&self.directory, error))
    }

    pub(super) fn commit(&self, changes: &Changes, meta: &StateMeta, blocking: Blocking) -> io::Result<()> {
        // The batch uses the C library's single arena, so each reallocation takes a lock.
        let sizes =
            changes.iter().map(|(key, change)| key.len() + change.as_ref().map_or(0, |found| found.value.len()));
        let meta = meta.encode();
        let mut batch =
            WriteBatch::with_capacity_bytes(sizes.chain([meta.len()]).map(|size| size + BATCH_ALLOWANCE).sum());
        let mut stored = Vec::new();
        for (key, change) in changes {
            match change {
                Some(found) => {
                    stored.clear();
                    stored.extend_from_slice(&found.revision.to_le_bytes());
                    stored.extend_from_slice(&found.value);
                    batch.put(key, &stored);
                }
                None => batch.delete(key),
            }
        }
        batch.put_cf(meta_family(&self.db, &self.directory)?, META_KEY, meta);
        let options = match blocking {
            Blocking::Yes => &self.unlogged,
            Blocking::No => &self.unlogged_now,
        };
        self.db.write_opt(batch, options).map_err(|error| io_error(&self.directory, error))
    }

    /// Flushes both column families together. Without `wait`, this only closes the memtables, which are then written
    /// in the background; later commits are not part of the flush. A failed write is then reported by a later call.
    pub(super) fn flush(&self, wait: bool) -> io::Result<()> {
        let data = self.db.cf_handle(DATA).ok_or_else(|| missing_family_error(&self.directory))?;
        let mut flush = FlushOptions::default();
        flush.set_wait(wait);
        let families = [data, meta_family(&self.db, &self.directory)?];
        self.db.flush_cfs_opt(&families, &flush).map_err(|error| io_error(&self.directory, error))
    }

    /// Rewrites all files, unless the records take more than `room` bytes.
    pub(super) fn compact(&self, room: u64) -> io::Result<()> {
        let mut bytes = 0;
        self.visit(&[], &[u8::MAX], &mut |key, _, value| {
            bytes += (key.len() + value.len() + BATCH_ALLOWANCE) as u64;
            if bytes > room { std::ops::ControlFlow::Break(()) } else { std::ops::ControlFlow::Continue(()) }
        })?;
        if bytes <= room {
            self.db.compact_range(None::<&[u8]>, None::<&[u8]>);
        }
        Ok(())
    }

    /// Hard-links the flushed state to `target`, which must not exist.
    pub(super) fn checkpoint(&self, target: &Path) -> io::Result<()> {
        let error = |error| io_error(target, error);
        Checkpoint::new(&self.db).map_err(error)?.create_checkpoint(target).map_err(error)
    }

    fn decode(&self, stored: &[u8]) -> io::Result<VersionedValue> {
        let (revision, value) = self.split_revision(stored)?;
        Ok(VersionedValue { revision, value: Bytes::copy_from_slice(value) })
    }

    fn split_revision<'a>(&self, stored: &'a [u8]) -> io::Result<(u64, &'a [u8])> {
        let (revision, value) = stored.split_first_chunk().ok_or_else(|| {
            let message = format!("{}: a stored value without revision", self.directory.display());
            io::Error::new(io::ErrorKind::InvalidData, message)
        })?;
        Ok((u64::from_le_bytes(*revision), value))
    }
}

fn read_meta(db: &DB, directory: &Path) -> io::Result<StateMeta> {
    let stored = db.get_cf(meta_family(db, directory)?, META_KEY).map_err(|error| io_error(directory, error))?;
    StateMeta::decode(stored.as_deref().unwrap_or_default())
        .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", directory.display())))
}

fn meta_family<'a>(db: &'a DB, directory: &Path) -> io::Result<&'a ColumnFamily> {
    db.cf_handle(META).ok_or_else(|| missing_family_error(directory))
}

fn missing_family_error(directory: &Path) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("{}: a column family is missing", directory.display()))
}

/// Converts an error and adds the directory to its message. RocksDB's message also contains the file, if it is known.
fn io_error(directory: &Path, error: rocksdb::Error) -> io::Error {
    let kind = match error.kind() {
        ErrorKind::Corruption => io::ErrorKind::InvalidData,
        // A file is missing.
        _ if ["No such file", "does not exist"].iter().any(|words| error.as_ref().contains(words)) => {
            io::ErrorKind::InvalidData
        }
        // Only calls that must not block return this status.
        ErrorKind::Incomplete => io::ErrorKind::WouldBlock,
        ErrorKind::IOError if error.as_ref().contains("No space left") => io::ErrorKind::StorageFull,
        _ => io::ErrorKind::Other,
    };
    io::Error::new(kind, format!("{}: {error}", directory.display()))
}

fn options(cache: &Cache, compaction: bool) -> Result<Options, rocksdb::Error> {
    // These two options have no setter. This call starts from defaults, so it must come first.
    let mut options = family_options(cache, "avoid_flush_during_shutdown=true;max_bgerror_resume_count=0", compaction)?;
    options.set_atomic_flush(true);
    options.set_paranoid_checks(true);
    options.set_max_open_files(256);
    options.set_max_background_jobs(2);
    options.set_max_file_opening_threads(1);
    options.set_skip_stats_update_on_db_open(true);
    options.set_stats_dump_period_sec(0);
    options.set_stats_persist_period_sec(0);
    options.set_log_level(LogLevel::Warn);
    options.set_keep_log_file_num(2);
    options.set_max_log_file_size(1024 * 1024);
    options.set_use_fsync(false);
    // Compactions run with low priority. Otherwise those that follow a million writes make the next writes take half
    // as long again.
    let mut env = Env::new()?;
    env.lower_thread_pool_cpu_priority();
    options.set_env(&env);
    Ok(options)
}

fn column_families(cache: &Cache, compaction: bool) -> Result<[ColumnFamilyDescriptor; 2], rocksdb::Error> {
    let family = |name| {
        Ok(ColumnFamilyDescriptor::new(name, family_options(cache, &[NO_SCAN_FLUSH, UNCACHE].join(";"), compaction)?))
    };
    Ok([family(DATA)?, family(META)?])
}

fn family_options(cache: &Cache, extra: &str, compaction: bool) -> Result<Options, rocksdb::Error> {
    let mut options = Options::default().get_options_from_string(extra)?;
    let mut table = BlockBasedOptions::default();
    table.set_format_version(TABLE_FORMAT);
    table.set_block_cache(cache);
    table.set_cache_index_and_filter_blocks(true);
    table.set_pin_l0_filter_and_index_blocks_in_cache(true);
    if compaction {
        // `get_uncached` puts nothing into the cache, not even a filter or an index. So those of the lower levels must stay
        // in memory too: otherwise each applied write would read megabytes after a restart.
        table.set_unpartitioned_pinning_tier(BlockBasedTablePinningTier::All);
    }
    // The filter has a false positive rate of one in a thousand. Most written keys are new, and each false positive
    // costs a file read on another thread.
    table.set_bloom_filter(15.0, false);
    options.set_block_based_table_factory(&table);
    options.set_compression_type(DBCompressionType::None);
    options.set_bottommost_compression_type(DBCompressionType::None);
    options.set_write_buffer_size(MEMTABLE_LIMIT);
    // A write looks up keys that are new or old, and so seldom in a memtable. The filter spares it the search there.
    options.set_memtable_whole_key_filtering(true);
    options.set_memtable_prefix_bloom_ratio(MEMTABLE_FILTER as f64 / MEMTABLE_LIMIT as f64);
    options.set_arena_block_size(256 * 1024);
    options.set_max_write_buffer_number(MEMTABLES);
    options.set_target_file_size_base(64 * 1024 * 1024);
    options.set_max_bytes_for_level_base(256 * 1024 * 1024);
    options.set_level_zero_file_num_compaction_trigger(4);
    options.set_level_zero_slowdown_writes_trigger(HELD_BACK_FILES);
    options.set_level_zero_stop_writes_trigger(2 * HELD_BACK_FILES);
    // Zero switches the limit off.
    options.set_soft_pending_compaction_bytes_limit(0);
    options.set_hard_pending_compaction_bytes_limit(0);
    options.set_disable_auto_compactions(!compaction);
    Ok(options)
}

const DATA: &str = "default";
const META: &str = "meta";
const META_KEY: &[u8] = b"meta";

/// Bytes that a write batch needs for a pair in addition to its key and value, at most.
const BATCH_ALLOWANCE: usize = 32;

/// Fixed version of the table format: an update of RocksDB must not change the format that older builds read.
const TABLE_FORMAT: i32 = 6;

/// Size of the block cache, including indexes and filters. Those of open files always stay in it; they need about 3 % of
/// the data if the secrets are small. The memory is allocated only as the cache fills. Data outside the cache is
/// read on another thread.
const CACHE: usize = 256 * 1024 * 1024;

/// Size of the block cache of a scratch state. Its indexes and filters stay in memory even if they are larger.
const SCRATCH_CACHE: usize = 16 * 1024 * 1024;

/// Size of the block cache for a checkpoint, which is read once.
const READ_CACHE: usize = 8 * 1024 * 1024;

/// Number of bytes that are read from a file at once; its blocks have 4 KiB.
const READ_AHEAD: usize = 256 * 1024;

/// The size at which RocksDB would flush by itself. It is never reached (see above).
const MEMTABLE_LIMIT: usize = 512 * 1024 * 1024;

/// Size of a memtable's filter in bytes: 16 bits for each of the 32,000 small pairs that are written between two flushes.
const MEMTABLE_FILTER: usize = 64 * 1024;

/// Maximum number of memtables that wait to be written. The state machine limits the size of each.
const MEMTABLES: i32 = 8;

/// Number of files at level 0 at which RocksDB begins to delay writes. To reach it, the compactions must be several
/// GiB behind.
const HELD_BACK_FILES: i32 = 400;

const NO_SCAN_FLUSH: &str = "memtable_op_scan_flush_trigger=0;memtable_avg_op_scan_flush_trigger=0";

/// Removes the blocks of deleted files from the cache. Otherwise even a tiny state fills it within hours. With a low
/// number, RocksDB gives up on a file whose first blocks were never read.
const UNCACHE: &str = "uncache_aggressiveness=10000";

#[cfg(test)]
mod tests {
    use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};

    use super::*;

    #[test]
    fn a_memtable_is_not_searched_for_keys_that_it_lacks() {
        let folder = tempfile::tempdir().unwrap();
        let key = |number: u32| Bytes::from(format!("key {number:08}"));
        let value = VersionedValue { revision: 1, value: Bytes::new() };
        let changes: Changes = (0..1000).map(|number| (key(2 * number), Some(value.clone()))).collect();
        let rocks = RocksEngine::create(folder.path(), true).unwrap();
        rocks.commit(&changes, &StateMeta::default(), Blocking::Yes).unwrap();
        set_perf_stats(PerfStatsLevel::EnableCount);
        let mut counters = PerfContext::default();
        counters.reset();
        for number in 0..2000 {
            assert_eq!(rocks.get_uncached(&key(number)).unwrap().is_some(), number % 2 == 0);
        }
        assert!(counters.metric(PerfMetric::BloomMemtableMissCount) > 990);
    }

    #[test]
    fn a_deleted_file_leaves_the_cache_even_if_only_its_end_was_read() {
        let folder = tempfile::tempdir().unwrap();
        let key = |number: u32| Bytes::from(format!("key {number:08}"));
        let value = VersionedValue { revision: 1, value: Bytes::from_static(&[7; 1000]) };
        let changes: Changes = (0..4000).map(|number| (key(number), Some(value.clone()))).collect();
        let rocks = RocksEngine::create(folder.path(), false).unwrap();
        let cached_bytes = || rocks.db.property_int_value("rocksdb.block-cache-usage").unwrap().unwrap();
        // A single file would be moved, not rewritten.
        for _ in 0..2 {
            rocks.commit(&changes, &StateMeta::default(), Blocking::Yes).unwrap();
            rocks.flush(true).unwrap();
        }
        assert!((3000..4000).all(|number| rocks.get(&key(number)).unwrap().is_some()));
        assert!(cached_bytes() > 1_000_000);
        rocks.db.compact_range(None::<&[u8]>, None::<&[u8]>);
        // The files are deleted after the compaction has reported its end.
        rocks.db.wait_for_compact(&rocksdb::WaitForCompactOptions::default()).unwrap();
        assert!(cached_bytes() < 100_000, "{} bytes are still cached", cached_bytes());
    }

    #[test]
    fn reads_after_a_restart_do_not_load_filters_and_indexes_again() {
        let folder = tempfile::tempdir().unwrap();
        let key = |number: u32| Bytes::from(format!("key {number:08}"));
        let value = VersionedValue { revision: 1, value: Bytes::from_static(&[7; 100]) };
        let changes: Changes = (0..50_000).map(|number| (key(2 * number), Some(value.clone()))).collect();
        let rocks = RocksEngine::create(folder.path(), true).unwrap();
        rocks.commit(&changes, &StateMeta::default(), Blocking::Yes).unwrap();
        rocks.flush(true).unwrap();
        rocks.db.compact_range(None::<&[u8]>, None::<&[u8]>);
        drop(rocks);

        let rocks = RocksEngine::open(folder.path(), true).unwrap();
        set_perf_stats(PerfStatsLevel::EnableCount);
        let mut counters = PerfContext::default();
        counters.reset();
        for number in 1000..1100 {
            assert_eq!(rocks.get_uncached(&key(number)).unwrap().is_some(), number % 2 == 0);
        }
        // Each of the 50 stored keys needs one block of 4 KiB. The filter alone has 90 KiB.
        let read = counters.metric(PerfMetric::BlockReadByte);
        assert!((200_000..300_000).contains(&read), "{read} bytes were read");
    }
}
