//! Values that were read recently, in front of an engine: a lookup in RocksDB takes a sixth of a read's time, and each
//! write checks the same few keys on every node. The values are kept as they are stored, so secrets stay encrypted.
//!
//! **A kept value equals the engine's value at every moment.** A commit removes its keys before the engine has the
//! writes, and a value that was read while a commit ran is not kept. So a commit stays atomic for readers: none of them
//! sees one new value and then another old one.

use std::io;
use std::sync::{RwLockReadGuard, RwLockWriteGuard};

use super::VersionedValue;
use super::cache::WeightedCache;
use super::engine::Changes;
use holdfast_base::runtime::failpoint::plant;
use holdfast_base::sync::RwLock;

/// Size of key and value above which a pair is not kept, in bytes.
const PAIR_BYTES_MAX: usize = 4096;

/// Memory of a pair in addition to its bytes: its place in the map, and the overhead of its allocations.
const PAIR_ALLOWANCE: usize = 200;

/// Least capacity of a shard, in bytes. It keeps a shard's tree about two levels deep, so a full cache is almost as
/// fast as an empty one.
const SHARD_BYTES: usize = 4 * PAIR_BYTES_MAX;

/// Limits the memory of an empty cache whose capacity is huge.
const SHARDS_MAX: usize = 1024;

/// Holds keys with their values, or `None` if absent. The map is ordered by a checksum of the key, because keys have
/// long common prefixes and are slow to compare. A key replaces another one with the same checksum.
type Shard = WeightedCache<u32, (Box<[u8]>, Option<VersionedValue>)>;

/// The recent values of one generation of the state.
pub(super) struct RecentValues(RwLock<RecentPairs>);

struct RecentPairs {
    shards: Vec<Shard>,
    /// Rises at the start and at the end of each commit, so it is odd during a commit.
    generation: u64,
}

impl RecentValues {
    /// `capacity` is the memory of all pairs in bytes.
    pub(super) fn new(capacity: usize) -> RecentValues {
        let count = (capacity / SHARD_BYTES).clamp(1, SHARDS_MAX);
        let shards = (0..count).map(|_| Shard::new(capacity / count)).collect();
        RecentValues(RwLock::new(RecentPairs { shards, generation: 0 }))
    }

    /// Returns `None` if only the engine knows the value of `key`.
    pub(super) fn get(&self, key: &[u8]) -> Option<Option<VersionedValue>> {
        self.read().get(key).cloned()
    }

    /// Returns the kept value of `key`, or the one that `load` reads from the engine.
    pub(super) fn get_or_load(
        &self,
        key: &[u8],
        load: impl FnOnce() -> io::Result<Option<VersionedValue>>,
    ) -> io::Result<Option<VersionedValue>> {
        let generation = {
            let pairs = self.read();
            if let Some(found) = pairs.get(key) {
                return Ok(found.clone());
            }
            pairs.generation
        };
        let found = load()?;
        let mut pairs = self.write();
        let is_unchanged = pairs.generation == generation;
        plant!("recent-ignores-generation", let is_unchanged = true);
        if is_unchanged && generation % 2 == 0 {
            pairs.insert(key, found.clone());
        }
        Ok(found)
    }

    /// Calls `commit`, which writes `changes` to the engine, and replaces the kept values. Only one commit may run at a
    /// time.
    pub(super) fn commit(&self, changes: &Changes, commit: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let mut pairs = self.write();
        pairs.generation += 1;
        let mut replaced = Vec::new();
        for (key, change) in changes {
            if pairs.remove(key) {
                replaced.push((key, change));
            }
        }
        drop(pairs);
        let committed = commit();
        let mut pairs = self.write();
        pairs.generation += 1;
        committed?;
        for (key, change) in replaced.into_iter().filter(|(_, change)| change.is_some()) {
            pairs.insert(key, change.clone());
        }
        Ok(())
    }

    fn read(&self) -> RwLockReadGuard<'_, RecentPairs> {
        #[cfg(test)]
        crate::testing::threads::switch_point();
        self.0.read()
    }

    fn write(&self) -> RwLockWriteGuard<'_, RecentPairs> {
        #[cfg(test)]
        crate::testing::threads::switch_point();
        self.0.write()
    }
}

impl RecentPairs {
    /// Returns the index of the key's shard, and the key's checksum.
    fn locate(&self, key: &[u8]) -> (usize, u32) {
        let checksum = crc32c::crc32c(key);
        (checksum as usize % self.shards.len(), checksum)
    }

    fn get(&self, key: &[u8]) -> Option<&Option<VersionedValue>> {
        let (shard, checksum) = self.locate(key);
        let (kept_key, found) = self.shards[shard].get(&checksum)?;
        (**kept_key == *key).then_some(found)
    }

    fn insert(&mut self, key: &[u8], found: Option<VersionedValue>) {
        let bytes = key.len() + found.as_ref().map_or(0, |found| found.value.len());
        if bytes <= PAIR_BYTES_MAX {
            let (shard, checksum) = self.locate(key);
            self.shards[shard].insert(checksum, (key.into(), found), PAIR_ALLOWANCE + bytes);
        }
    }

    /// Returns whether the key was kept.
    fn remove(&mut self, key: &[u8]) -> bool {
        let was_kept = self.get(key).is_some();
        if was_kept {
            let (shard, checksum) = self.locate(key);
            self.shards[shard].remove(&checksum);
        }
        was_kept
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::testing::threads::{for_each_order, run_threads, switch_point};

    fn value(revision: u64) -> Option<VersionedValue> {
        Some(VersionedValue { revision, value: Bytes::from_static(b"value") })
    }

    fn load(recent: &RecentValues, key: &[u8], found: Option<VersionedValue>) -> Option<VersionedValue> {
        recent.get_or_load(key, || Ok(found)).unwrap()
    }

    #[test]
    fn a_commit_replaces_kept_values_and_adds_none() {
        let recent = RecentValues::new(1 << 20);
        for (key, found) in [(b"a", value(1)), (b"b", None), (b"c", value(1))] {
            assert_eq!(load(&recent, key, found.clone()), found);
            assert_eq!(load(&recent, key, value(9)), found, "the engine is not asked again");
        }
        let changes = [("a", value(2)), ("b", value(2)), ("c", None), ("d", value(2))];
        recent.commit(&changes.map(|(key, change)| (key.into(), change)).into(), || Ok(())).unwrap();
        assert_eq!([b"a", b"b", b"c", b"d"].map(|key| recent.get(key)), [Some(value(2)), Some(value(2)), None, None]);
    }

    #[test]
    fn no_old_value_is_returned_during_a_commit() {
        let (recent, changes) = (RecentValues::new(1 << 20), Changes::from([("a".into(), value(2))]));
        load(&recent, b"a", value(1));
        let commit = || {
            // One reader comes before the engine has the write, and one after.
            assert_eq!(load(&recent, b"a", value(1)), value(1));
            assert_eq!(load(&recent, b"a", value(2)), value(2));
            Ok(())
        };
        recent.commit(&changes, commit).unwrap();
    }

    #[test]
    fn a_value_from_before_a_commit_is_not_kept() {
        let (recent, changes) = (RecentValues::new(1 << 20), Changes::from([("a".into(), value(2))]));
        let slow_load = || recent.commit(&changes, || Ok(())).map(|()| value(1));
        assert_eq!(recent.get_or_load(b"a", slow_load).unwrap(), value(1));
        assert_eq!(recent.get(b"a"), None);
    }

    #[test]
    fn a_failed_commit_leaves_no_new_value() {
        let (recent, changes) = (RecentValues::new(1 << 20), Changes::from([("a".into(), value(2))]));
        load(&recent, b"a", value(1));
        assert!(recent.commit(&changes, || Err(io::ErrorKind::WouldBlock.into())).is_err());
        assert_eq!(load(&recent, b"a", value(1)), value(1));
        assert_eq!(recent.get(b"a"), Some(value(1)));
    }

    #[test]
    fn keys_with_the_same_checksum_keep_their_values() {
        // Each text that is followed by its own checksum has the same checksum.
        let [one, other] = [b"a", b"b"].map(|text| [&text[..], &crc32c::crc32c(text).to_le_bytes()].concat());
        assert_eq!(crc32c::crc32c(&one), crc32c::crc32c(&other));
        let recent = RecentValues::new(1 << 20);
        load(&recent, &one, value(1));
        assert_eq!(load(&recent, &other, value(2)), value(2));
        assert_eq!(load(&recent, &one, value(1)), value(1));
    }

    #[test]
    fn memory_is_bounded() {
        let recent = RecentValues::new(10 * (PAIR_ALLOWANCE + 1));
        (0..=255).for_each(|key| drop(load(&recent, &[key], None)));
        assert_eq!((0..=255).filter(|key| recent.get(&[*key]).is_some()).count(), 10);
        let recent = RecentValues::new(1 << 20);
        load(&recent, b"a", Some(VersionedValue { revision: 1, value: vec![0; PAIR_BYTES_MAX].into() }));
        assert_eq!(recent.get(b"a"), None);
    }

    #[test]
    fn shards_share_the_capacity() {
        let (recent, keys) = (RecentValues::new(8 * SHARD_BYTES), (0..10_000u32).map(u32::to_be_bytes));
        keys.clone().for_each(|key| drop(load(&recent, &key, None)));
        assert_eq!(keys.filter(|key| recent.get(key).is_some()).count(), 8 * (SHARD_BYTES / (PAIR_ALLOWANCE + 4)));
    }

    /// One thread commits two keys while another thread reads them. The reader calls `plant_bug` first.
    fn race_reads_with_a_commit(plant_bug: fn()) {
        for kept_keys in ["", "a", "b", "ab"] {
            let changes = Changes::from([("a".into(), value(2)), ("b".into(), value(2))]);
            for_each_order(move || {
                let (recent, engine) = (RecentValues::new(1 << 20), RwLock::new(1u64));
                let read_engine = || {
                    switch_point();
                    Ok(value(*engine.read()))
                };
                let write_engine = || {
                    switch_point();
                    *engine.write() = 2;
                    Ok(())
                };
                let read = |key: u8| recent.get_or_load(&[key], read_engine).unwrap().unwrap().revision;
                assert!(kept_keys.bytes().all(|key| read(key) == 1));
                let reader = || {
                    plant_bug();
                    let revisions = [b'a', b'b', b'a'].map(read);
                    assert!(revisions.is_sorted(), "an old value follows a new one: {revisions:?}");
                };
                run_threads(&[&reader, &|| recent.commit(&changes, write_engine).unwrap()]);
                assert_eq!([b'a', b'b'].map(read), [2, 2], "an old value stays cached");
            });
        }
    }

    #[test]
    fn a_commit_is_atomic_in_every_order_of_threads() {
        race_reads_with_a_commit(|| {});
    }

    #[cfg(feature = "mutants")]
    #[test]
    #[should_panic = "an old value"]
    fn threads_find_an_ignored_generation() {
        race_reads_with_a_commit(|| holdfast_base::runtime::failpoint::activate_in_thread("recent-ignores-generation"));
    }
}
