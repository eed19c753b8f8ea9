//! A transaction contains everything that a request has read and written. It is committed as one command, which fails
//! if any of the read data has changed since (protocol.md, section 7).

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;

use crate::command::{Batch, KeyCheck, RangeCheck, Write};
use crate::node::DiskAllowance;
use crate::state::{Pair, State, VersionedValue};
use holdfast_base::records::schema;

/// No record has this revision, so a check for it always fails.
const IMPOSSIBLE_REVISION: u64 = u64::MAX;

/// Bytes that the barrier has encrypted for one key. Only `barrier/` creates them, so the storage never gets a plain
/// value of an encrypted kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EncryptedValue {
    pub(crate) term: u32,
    pub(crate) bytes: Bytes,
}

impl EncryptedValue {
    pub fn into_bytes(self) -> Bytes {
        self.bytes
    }
}

pub struct Txn {
    state: State,
    epoch: u64,
    /// Index of the last applied entry when the transaction began.
    began: u64,
    term: Option<u64>,
    checks: BTreeMap<Bytes, u64>,
    ranges: Vec<RangeCheck>,
    writes: BTreeMap<Bytes, Option<Bytes>>,
    sealed: BTreeMap<u32, u32>,
    needs_version: u32,
    allowance: DiskAllowance,
    #[cfg(feature = "mutants")]
    first_read: u64,
}

impl Txn {
    pub fn new(state: State) -> Txn {
        let now = state.fingerprint();
        Txn {
            state,
            epoch: now.epoch,
            began: now.applied,
            term: None,
            checks: BTreeMap::new(),
            ranges: Vec::new(),
            writes: BTreeMap::new(),
            sealed: BTreeMap::new(),
            needs_version: 0,
            allowance: DiskAllowance::Ordinary,
            #[cfg(feature = "mutants")]
            first_read: crate::observer::next_read(),
        }
    }

    /// Returns a transaction without writes whose commit has the same conditions as this one's.
    pub fn fork(&self) -> Txn {
        let (epoch, began, term) = (self.epoch, self.began, self.term);
        Txn {
            epoch,
            began,
            term,
            checks: self.checks.clone(),
            ranges: self.ranges.clone(),
            ..Txn::new(self.state.clone())
        }
    }

    /// Returns the state, for reads that are not part of the read set.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// Makes the commit fail in any other Raft term, so that background work of an earlier leadership changes nothing.
    pub fn bind_to_term(&mut self, term: u64) {
        self.term = Some(term);
    }

    /// Makes the commit fail if an archive was restored after this epoch. Pass the epoch in which the decision to
    /// write was made.
    pub fn bind_to_epoch(&mut self, epoch: u64) {
        self.epoch = epoch;
    }

    /// Returns the epoch in which the transaction started.
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Allows the commit when the disk is nearly full, for deletions that free space and for urgent writes.
    pub fn allow_disk_reserve(&mut self) {
        self.allowance = self.allowance.max(DiskAllowance::Reserve);
    }

    /// Allows the commit on a full disk, for the writes that an operator needs to seal the cluster.
    pub fn allow_last_disk_space(&mut self) {
        self.allowance = DiskAllowance::LastSpace;
    }

    /// Also allows the commit while a restore has paused the writes. The restore then discards it.
    pub fn allow_for_seal(&mut self) {
        self.allowance = DiskAllowance::Seal;
    }

    pub fn disk_allowance(&self) -> DiskAllowance {
        self.allowance
    }

    /// Makes the commit fail until the cluster has this version, because older members cannot read what it writes.
    pub fn require_cluster_version(&mut self, version: u32) {
        self.needs_version = self.needs_version.max(version);
    }

    /// Returns the cluster version that the commit needs; 0 for any.
    pub fn required_cluster_version(&self) -> u32 {
        self.needs_version
    }

    /// Returns the stored bytes of `key`, which becomes part of the read set. A key that this transaction has written
    /// cannot be read again: keep the value.
    pub async fn get(&mut self, key: &[u8]) -> io::Result<Option<VersionedValue>> {
        debug_assert!(!self.writes.contains_key(key), "a transaction reads a key it has written");
        let found = self.state.get(key).await?;
        self.expect_revision(key, found.as_ref().map_or(0, |found| found.revision));
        Ok(found)
    }

    /// Like [`Txn::get`], for many keys at once.
    pub async fn get_all(&mut self, keys: &[Bytes]) -> io::Result<Vec<Option<VersionedValue>>> {
        let found = self.state.get_all(keys.to_vec()).await?;
        for (key, found) in keys.iter().zip(&found) {
            self.expect_revision(key, found.as_ref().map_or(0, |found| found.revision));
        }
        Ok(found)
    }

    /// Adds a key that was read elsewhere (in a view) to the read set. If two reads of a key disagree, the commit fails:
    /// a view may lag behind the state, so the outdated read can be either one.
    pub fn expect_revision(&mut self, key: &[u8], revision: u64) {
        let expected = self.checks.entry(Bytes::copy_from_slice(key)).or_insert(revision);
        if *expected != revision {
            *expected = IMPOSSIBLE_REVISION;
        }
    }

    /// Adds the keys that another transaction has read to the read set.
    pub fn expect_reads_of(&mut self, other: &Txn) {
        for (key, revision) in &other.checks {
            self.expect_revision(key, *revision);
        }
    }

    /// Removes the keys that `keep` refuses from the read set.
    pub fn retain_reads(&mut self, keep: impl Fn(&[u8]) -> bool) {
        self.checks.retain(|key, _| keep(key));
    }

    /// Returns whether a key of the read set has changed. If none has, all were read as they are at one moment. This
    /// reads nothing if no entry was applied during the transaction.
    pub async fn is_outdated(&mut self) -> io::Result<bool> {
        if self.state.observed_index() <= self.began {
            return Ok(false);
        }
        for (key, revision) in &self.checks {
            if self.state.get(key).await?.map_or(0, |found| found.revision) != *revision {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Like [`Txn::is_outdated`], for the ranges of the read set.
    pub async fn has_outdated_range(&mut self) -> io::Result<bool> {
        if self.state.observed_index() <= self.began {
            return Ok(false);
        }
        for range in &self.ranges {
            let (keys, revision) = self.state.keys_and_revision(&range.from, &range.to, range.limit as usize).await?;
            if (keys.len(), revision) != (range.count as usize, range.revision) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns whether the transaction began after the entry `index`, and no later entry has been applied.
    pub(super) fn has_seen_all_until(&self, index: u64) -> bool {
        index.max(self.state.observed_index()) <= self.began
    }

    /// Empties the read set. Only deliberate bugs of the simulator do that.
    pub fn forget_reads(&mut self) {
        self.checks.clear();
        self.ranges.clear();
    }

    /// Returns at most `limit` pairs of `from..to`; the range becomes part of the read set.
    pub async fn list(&mut self, from: &[u8], to: &[u8], limit: u32) -> io::Result<Vec<Pair>> {
        let pairs = self.state.scan(from, to, limit as usize).await?;
        let revision = pairs.iter().map(|(_, found)| found.revision).max().unwrap_or(0);
        self.expect_range(from, to, limit, pairs.len(), revision);
        Ok(pairs)
    }

    /// Like [`Txn::list`], without the values.
    pub(super) async fn list_keys(&mut self, from: &[u8], to: &[u8], limit: u32) -> io::Result<Vec<Bytes>> {
        let (keys, revision) = self.state.keys_and_revision(from, to, limit as usize).await?;
        self.expect_range(from, to, limit, keys.len(), revision);
        Ok(keys)
    }

    /// Makes the commit fail if a key begins with `prefix`.
    pub fn expect_empty(&mut self, prefix: &[u8]) {
        self.expect_range(prefix, &schema::prefix_end(prefix), 1, 0, 0);
    }

    pub(super) fn expect_range(&mut self, from: &[u8], to: &[u8], limit: u32, count: usize, revision: u64) {
        let (from, to) = (Bytes::copy_from_slice(from), Bytes::copy_from_slice(to));
        self.ranges.push(RangeCheck { from, to, limit, count: count as u32, revision });
    }

    /// Writes an encrypted value. It must have been encrypted for `key`.
    pub fn put(&mut self, key: Bytes, value: EncryptedValue) {
        debug_assert!(schema::is_encrypted(&key), "a sealed value under a plain key");
        *self.sealed.entry(value.term).or_insert(0) += 1;
        self.writes.insert(key, Some(value.bytes));
    }

    /// Writes a plain record, which sealed nodes can read.
    pub fn put_plain(&mut self, key: Bytes, value: Bytes) {
        assert!(!schema::is_encrypted(&key), "a plain value under a sealed key");
        self.writes.insert(key, Some(value));
    }

    pub fn delete(&mut self, key: Bytes) {
        self.writes.insert(key, None);
    }

    /// Returns the stored keys of the records that the transaction has found.
    pub(super) fn found_keys(&self) -> impl Iterator<Item = &[u8]> {
        self.checks.iter().filter(|(_, revision)| **revision > 0).map(|(key, _)| &key[..])
    }

    pub fn is_read_only(&self) -> bool {
        self.writes.is_empty()
    }

    #[allow(clippy::let_and_return, reason = "only a simulation looks at the batch")]
    pub fn into_batch(self) -> Batch {
        let batch = Batch {
            epoch: self.epoch,
            term: self.term,
            checks: self.checks.into_iter().map(|(key, revision)| KeyCheck { key, revision }).collect(),
            ranges: self.ranges,
            writes: self
                .writes
                .into_iter()
                .map(|(key, value)| match value {
                    Some(value) => Write::Put { key, value },
                    None => Write::Delete { key },
                })
                .collect(),
            sealed: self.sealed.into_iter().collect(),
        };
        crate::observe!(prepared(self.first_read, &batch));
        batch
    }
}
