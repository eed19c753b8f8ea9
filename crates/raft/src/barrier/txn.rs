//! A transaction above the barrier: callers read and write plain values, which are encrypted at the commit.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::listing::NameLister;
use super::{BarrierError, Keyring};
use crate::barrier::Txn;
use crate::command::Batch;
use crate::state::VersionedValue;
use holdfast_base::limits::tenant::DECODED_FACTOR;
use holdfast_base::records::codec::{self, Record};
use holdfast_base::records::namespace::{NamespaceId, has_kind};
use holdfast_base::records::schema::{self, Kind};
use holdfast_base::runtime::failpoint::mark_if;
use holdfast_base::runtime::{Clock, Entropy, meter, record_memory};

/// Size of the values that a transaction keeps after it has read them, in bytes. It reads further keys from the store each
/// time. The read set has their first revision, so a change in between is a conflict.
const KEPT_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Size from which a record of the core counts until its transaction ends, in bytes. A request may collect a thousand groups
/// or entities. A scan of smaller records, or of an engine's data, may be of any length.
const COLLECTED_BYTES_MIN: usize = 4096;

/// A [`Txn`] that encrypts and decrypts. Reads see the transaction's own writes.
/// The transaction belongs to one namespace: callers use the keys of the root, and it maps them.
pub struct BarrierTxn {
    txn: Txn,
    namespace: NamespaceId,
    keyring: Arc<Keyring>,
    entropy: Entropy,
    /// By stored key.
    cached: BTreeMap<Bytes, CachedValue>,
    kept_bytes: usize,
    /// Size of all values that were put, including replaced ones.
    put_bytes: usize,
    /// See [`COLLECTED_BYTES_MIN`].
    collected_bytes: usize,
    /// Keys and plain values of [`BarrierTxn::put_in_prior_commit`].
    ahead: Vec<(Bytes, Bytes)>,
    name_hashing: Option<NameHashing>,
    /// Measures reads of the store; `None` if the times are not needed.
    clock: Option<Clock>,
    read_times: Vec<Duration>,
    list_times: Vec<Duration>,
}

/// How secret names are hashed in storage keys, which are not encrypted.
#[derive(Clone, Copy)]
pub struct NameHashing {
    /// The cluster's salt.
    pub salt: [u8; 32],
}

/// A plain value that this transaction has read or written. The bytes are wiped when the last handle is dropped.
enum CachedValue {
    Read(Option<Bytes>),
    /// With [`Change::before`].
    Written(Option<Bytes>, usize),
}

/// A key that a transaction sets or deletes. A size is that of the key and its plain value, or zero without a value.
pub struct Change<'a> {
    pub stored_key: &'a [u8],
    /// Also zero if the transaction has not read the old value.
    pub before: usize,
    pub after: usize,
}

fn size_of_pair(key: &[u8], value: Option<&Bytes>) -> usize {
    value.map_or(0, |value| key.len() + value.len())
}

fn total_and_largest<'a>(values: impl Iterator<Item = &'a VersionedValue>) -> (usize, usize) {
    values.fold((0, 0), |(total, largest), found| (total + found.value.len(), largest.max(found.value.len())))
}

impl BarrierTxn {
    /// Wraps `txn`, which must not have written anything yet.
    pub fn new(txn: Txn, keyring: Arc<Keyring>, entropy: Entropy) -> BarrierTxn {
        BarrierTxn {
            txn,
            namespace: NamespaceId::ROOT,
            keyring,
            entropy,
            cached: BTreeMap::new(),
            kept_bytes: 0,
            put_bytes: 0,
            collected_bytes: 0,
            ahead: Vec::new(),
            name_hashing: None,
            clock: None,
            read_times: Vec::new(),
            list_times: Vec::new(),
        }
    }

    /// Moves a new transaction from the root into `namespace`.
    #[must_use]
    pub fn in_namespace(self, namespace: NamespaceId) -> BarrierTxn {
        BarrierTxn { namespace, ..self }
    }

    pub fn namespace(&self) -> NamespaceId {
        self.namespace
    }

    /// Maps keys into another namespace until the result is dropped. The reads and writes of both share one commit.
    pub fn enter(&mut self, namespace: NamespaceId) -> NamespaceGuard<'_> {
        NamespaceGuard { previous: std::mem::replace(&mut self.namespace, namespace), txn: self }
    }

    /// Adds a record from a view to the read set.
    pub fn expect_revision(&mut self, key: &[u8], revision: u64) {
        self.txn.expect_revision(&self.namespace.stored_key(key), revision);
    }

    /// Measures how long each read takes.
    #[must_use]
    pub fn with_read_timing(self, clock: Clock) -> BarrierTxn {
        BarrierTxn { clock: Some(clock), ..self }
    }

    #[must_use]
    pub fn with_name_hashing(self, hashing: NameHashing) -> BarrierTxn {
        BarrierTxn { name_hashing: Some(hashing), ..self }
    }

    pub fn name_hashing(&self) -> Option<NameHashing> {
        self.name_hashing
    }

    /// Returns the duration of each read since the last call.
    pub fn take_read_durations(&mut self) -> Vec<Duration> {
        std::mem::take(&mut self.read_times)
    }

    /// Returns the duration of each list since the last call.
    pub fn take_list_durations(&mut self) -> Vec<Duration> {
        std::mem::take(&mut self.list_times)
    }

    /// Returns the time since `begun`; `None` if times are not measured.
    fn elapsed_since(&self, begun: Option<Duration>) -> Option<Duration> {
        Some(self.clock.as_ref()?.boot().saturating_sub(begun?))
    }

    /// Returns the plain value of `key`, which becomes part of the read set. `key` must be of an encrypted kind.
    ///
    /// # Errors
    /// If the store fails or the value cannot be decrypted.
    pub async fn get(&mut self, key: &[u8]) -> Result<Option<Bytes>, BarrierError> {
        let key = &*self.namespace.stored_key(key);
        if let Some(CachedValue::Read(value) | CachedValue::Written(value, _)) = self.cached.get(key) {
            return Ok(value.clone());
        }
        let begun = self.clock.as_ref().map(Clock::boot);
        let found = self.txn.get(key).await?;
        let bytes = found.as_ref().map_or(0, |found| found.value.len());
        if bytes >= COLLECTED_BYTES_MIN && !has_kind(key, Kind::Data) {
            self.collected_bytes += bytes;
        }
        self.charge((bytes, bytes)).await?;
        let value = self.decrypt_and_cache(Bytes::copy_from_slice(key), found);
        self.read_times.extend(self.elapsed_since(begun));
        value
    }

    /// Returns the plain value of `key`, without this transaction's own write. It does not become part of the read set.
    ///
    /// # Errors
    /// Like [`BarrierTxn::get`].
    pub async fn get_untracked(&mut self, key: &[u8]) -> Result<Option<Bytes>, BarrierError> {
        let key = &*self.namespace.stored_key(key);
        let Some(found) = self.txn.state().get(key).await? else { return Ok(None) };
        self.charge((found.value.len(), found.value.len())).await?;
        Ok(Some(Bytes::from_owner(self.keyring.open(key, &found.value)?)))
    }

    /// Adds the records below `prefix` to the read set, given their revisions from a view.
    pub fn expect_all(&mut self, prefix: &[u8], limit: u32, revisions: impl Iterator<Item = u64>) {
        let (count, latest) = revisions.fold((0, 0), |(count, latest), revision| (count + 1, revision.max(latest)));
        let prefix = self.namespace.stored_key(prefix);
        self.txn.expect_range(&prefix, &schema::prefix_end(&prefix), limit, count, latest);
    }

    /// Reads many keys at once, for later calls of [`BarrierTxn::get`].
    ///
    /// # Errors
    /// Like [`BarrierTxn::get`].
    pub async fn prefetch(&mut self, keys: Vec<Bytes>) -> Result<(), BarrierError> {
        self.prefetch_until(keys, KEPT_BYTES_MAX).await.map(drop)
    }

    /// Like [`BarrierTxn::prefetch`], for the step of a job: stops when the transaction keeps a mebibyte. Returns the number of
    /// keys before that point, which is at least one in a new transaction.
    ///
    /// # Errors
    /// Like [`BarrierTxn::get`].
    pub async fn prefetch_page(&mut self, keys: Vec<Bytes>) -> Result<usize, BarrierError> {
        self.prefetch_until(keys, 1 << 20).await
    }

    async fn prefetch_until(&mut self, keys: Vec<Bytes>, bytes_max: usize) -> Result<usize, BarrierError> {
        let count = keys.len();
        let stored = keys.into_iter().map(|key| self.namespace.into_stored_key(key)).enumerate();
        let (positions, keys): (Vec<usize>, Vec<Bytes>) =
            stored.filter(|(_, key)| !self.cached.contains_key(key)).unzip();
        let found = self.txn.state().get_first(keys.clone(), bytes_max.saturating_sub(self.kept_bytes)).await?;
        let count = positions.get(found.len()).copied().unwrap_or(count);
        self.charge(total_and_largest(found.iter().flatten())).await?;
        for (key, found) in keys.into_iter().zip(found) {
            self.txn.expect_revision(&key, found.as_ref().map_or(0, |found| found.revision));
            self.decrypt_and_cache(key, found)?;
        }
        Ok(count)
    }

    /// Counts `read` bytes for the request's meter and its tenant's memory. The caller decodes `decoded` of them at a time.
    async fn charge(&mut self, (read, decoded): (usize, usize)) -> Result<(), BarrierError> {
        let memory = self.kept_bytes + self.put_bytes + read + DECODED_FACTOR * decoded.max(self.collected_bytes);
        record_memory::charge_transaction(self.namespace.number(), memory).await?;
        meter::charge(read).await;
        Ok(())
    }

    /// Decrypts and keeps a value that was read.
    fn decrypt_and_cache(&mut self, key: Bytes, found: Option<VersionedValue>) -> Result<Option<Bytes>, BarrierError> {
        let value = match found {
            Some(found) => Some(Bytes::from_owner(self.keyring.open(&key, &found.value)?)),
            None => None,
        };
        if self.kept_bytes < KEPT_BYTES_MAX {
            self.kept_bytes += value.as_ref().map_or(0, Bytes::len);
            self.cached.insert(key, CachedValue::Read(value.clone()));
        }
        Ok(value)
    }

    /// Writes a value. `key` must be of an encrypted kind.
    pub fn put(&mut self, key: Bytes, value: &[u8]) {
        assert!(schema::is_encrypted(&key), "a value to be sealed under a plain key");
        self.put_bytes += value.len();
        let value = Bytes::from_owner(zeroize::Zeroizing::new(value.to_vec()));
        self.write(key, Some(value));
    }

    fn write(&mut self, key: Bytes, value: Option<Bytes>) {
        let key = self.namespace.into_stored_key(key);
        let known = self.cached.entry(key.clone()).or_insert(CachedValue::Read(None));
        let before = match known {
            CachedValue::Read(old) => size_of_pair(&key, old.as_ref()),
            CachedValue::Written(_, before) => *before,
        };
        *known = CachedValue::Written(value, before);
    }

    /// Writes a value in a separate commit before this transaction's, and on the same conditions. The value stays if
    /// this transaction fails afterwards. Reads of this transaction do not return it.
    pub fn put_in_prior_commit(&mut self, key: Bytes, value: &[u8]) {
        assert!(schema::is_encrypted(&key), "a value to be sealed under a plain key");
        self.ahead
            .push((self.namespace.into_stored_key(key), Bytes::from_owner(zeroize::Zeroizing::new(value.to_vec()))));
    }

    /// Removes one value of [`BarrierTxn::put_in_prior_commit`], and returns the batch that writes it.
    pub fn take_prior_batch(&mut self) -> Option<Batch> {
        let (key, value) = self.ahead.pop()?;
        let mut txn = self.txn.fork();
        txn.put(key.clone(), self.keyring.seal(&self.entropy, &key, &value));
        Some(txn.into_batch())
    }

    /// Writes a record. `key` must be of an encrypted kind.
    pub fn put_record<T: Record>(&mut self, key: Bytes, record: &T) {
        self.txn.require_cluster_version(record.required_version());
        self.put(key, &codec::encode(record));
    }

    /// Deletes a key, which may be absent. It must be of an encrypted kind.
    pub fn delete(&mut self, key: Bytes) {
        self.write(key, None);
    }

    /// Lists at most `limit` names directly below `prefix`, after `after`, in byte order. A folder ends with `/` and
    /// is listed once. The list includes this transaction's own writes, and is not part of the read set.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn list(&mut self, prefix: &[u8], after: &str, limit: usize) -> Result<Vec<String>, BarrierError> {
        let begun = self.clock.as_ref().map(Clock::boot);
        let prefix = &*self.namespace.stored_key(prefix);
        let mut names = NameLister::new(prefix.to_vec(), after, limit);
        let limits = self.txn.state().limits();
        let mut size = limits.list_keys_min;
        while let Some((from, to)) = names.next_range() {
            let before = names.len();
            let page = self.txn.state().keys(&from, &to, size).await?;
            let complete = !mark_if("list-second-page", page.len() >= size);
            names.add_keys(page.iter().map(AsRef::as_ref), complete, |key| {
                matches!(self.cached.get(key), Some(CachedValue::Written(None, _)))
            });
            // A folder needs only one of its keys, but each name needs its own key. So pages grow only while most keys
            // are used.
            let is_useful = names.len() - before > size / 2;
            size = if is_useful { (2 * size).min(limits.list_keys_max) } else { limits.list_keys_min };
        }
        self.list_times.extend(self.elapsed_since(begun));
        let own = self.cached.range(Bytes::copy_from_slice(prefix)..);
        Ok(names.finish(
            own.take_while(|(key, _)| key.starts_with(prefix))
                .filter(|(_, known)| matches!(known, CachedValue::Written(Some(_), _)))
                .map(|(key, _)| key.as_ref()),
        ))
    }

    /// Lists at most `limit` keys of `from..to`, without this transaction's own writes. The range becomes part of the
    /// read set.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn scan_keys(&mut self, from: &[u8], to: &[u8], limit: u32) -> Result<Vec<Bytes>, BarrierError> {
        let (from, to) = self.namespace.stored_range(from, to);
        Ok(self.txn.list_keys(&from, &to, limit).await?.into_iter().map(|key| self.namespace.local_key(key)).collect())
    }

    /// Lists at most `limit` records of `from..to` in order, with revision and plain value, without this transaction's
    /// own writes. The range becomes part of the read set.
    ///
    /// # Errors
    /// Like [`BarrierTxn::get`].
    pub async fn scan(&mut self, from: &[u8], to: &[u8], limit: u32) -> Result<Vec<(Bytes, u64, Bytes)>, BarrierError> {
        let (from, to) = self.namespace.stored_range(from, to);
        let pairs = self.txn.list(&from, &to, limit).await?;
        let (bytes, _) = total_and_largest(pairs.iter().map(|(_, found)| found));
        self.charge((bytes, bytes)).await?;
        let open = |(key, found): (Bytes, VersionedValue)| {
            let plain = self.keyring.open(&key, &found.value)?;
            Ok((self.namespace.local_key(key), found.revision, Bytes::from_owner(plain)))
        };
        pairs.into_iter().map(open).collect()
    }

    /// Returns at most `limit` keys of `from..to` in order, with their plain values, without this transaction's own
    /// writes. Nothing becomes part of the read set, and the transaction keeps no copy.
    ///
    /// # Errors
    /// Like [`BarrierTxn::get`].
    pub async fn scan_untracked(
        &mut self,
        from: &[u8],
        to: &[u8],
        limit: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, BarrierError> {
        let (from, to) = self.namespace.stored_range(from, to);
        let pairs = self.txn.state().scan(&from, &to, limit).await?;
        self.charge(total_and_largest(pairs.iter().map(|(_, found)| found))).await?;
        let open = |(key, found): (Bytes, VersionedValue)| {
            let plain = self.keyring.open(&key, &found.value)?;
            Ok((self.namespace.local_key(key), Bytes::from_owner(plain)))
        };
        pairs.into_iter().map(open).collect()
    }

    /// Like [`BarrierTxn::scan_untracked`], with this transaction's own writes.
    ///
    /// # Errors
    /// Like [`BarrierTxn::get`].
    pub async fn scan_with_writes(
        &mut self,
        from: &[u8],
        to: &[u8],
        limit: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, BarrierError> {
        let (first, end) = self.namespace.stored_range(from, to);
        let cached = self.cached.range(Bytes::copy_from_slice(&first)..).take_while(|(key, _)| key[..] < end[..]);
        let written = Vec::from_iter(cached.filter_map(|(key, known)| match known {
            CachedValue::Written(value, _) => Some((self.namespace.local_key(key.clone()), value.clone())),
            CachedValue::Read(_) => None,
        }));
        let stored = self.scan_untracked(from, to, limit.saturating_add(written.len())).await?;
        if written.is_empty() {
            return Ok(stored);
        }
        let mut all = BTreeMap::from_iter(stored.into_iter().map(|(key, value)| (key, Some(value))));
        all.extend(written);
        Ok(all.into_iter().filter_map(|(key, value)| Some((key, value?))).take(limit).collect())
    }

    /// Returns the transaction below the barrier, for data that is not encrypted: plain records and the Raft term. It
    /// maps no key into the namespace.
    pub fn raw_txn(&mut self) -> &mut Txn {
        &mut self.txn
    }

    /// Returns true if there is nothing to commit.
    pub fn is_read_only(&self) -> bool {
        self.txn.is_read_only() && !self.cached.values().any(|known| matches!(known, CachedValue::Written(..)))
    }

    /// Forgets the writes if none of them changes its record. `last_index` is the end of the log. It must have no entry that
    /// the transaction has not seen: a client may be taking back a write whose outcome is still unknown.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn drop_repeated_writes(&mut self, last_index: u64) -> Result<(), BarrierError> {
        if !self.txn.is_read_only() || !self.ahead.is_empty() || !self.txn.has_seen_all_until(last_index) {
            return Ok(());
        }
        for (key, known) in &self.cached {
            let CachedValue::Written(value, _) = known else { continue };
            let is_repeated = match (self.txn.get(key).await?, value) {
                (Some(stored), Some(value)) => self.keyring.is_sealed_now(key, &stored.value, value),
                (stored, value) => stored.is_none() && value.is_none(),
            };
            if !is_repeated {
                return Ok(());
            }
        }
        if self.txn.has_seen_all_until(last_index) {
            self.cached.retain(|_, known| matches!(known, CachedValue::Read(_)));
        }
        Ok(())
    }

    pub fn changes(&self) -> impl Iterator<Item = Change<'_>> {
        let own = self.cached.iter().filter_map(|(key, known)| match known {
            CachedValue::Written(value, before) => Some((key, value.as_ref(), *before)),
            CachedValue::Read(_) => None,
        });
        let all = own.chain(self.ahead.iter().map(|(key, value)| (key, Some(value), 0)));
        all.map(|(key, value, before)| Change { stored_key: key, before, after: size_of_pair(key, value) })
    }

    /// Returns the stored keys of the records that the transaction has found or sets.
    pub fn touched_keys(&self) -> impl Iterator<Item = &[u8]> {
        self.txn.found_keys().chain(self.changes().filter(|change| change.after > 0).map(|change| change.stored_key))
    }

    /// Returns the size of the keys and plain values that the transaction sets, in bytes.
    pub fn written_bytes(&self) -> usize {
        self.changes().map(|change| change.after).sum()
    }

    /// Returns true if the transaction deletes a key.
    pub fn has_deletes(&self) -> bool {
        self.cached.values().any(|known| matches!(known, CachedValue::Written(None, _)))
    }

    /// Encrypts the written values, in the order of their keys, and returns the batch to propose.
    pub fn into_batch(mut self) -> Batch {
        for (key, known) in self.cached {
            match known {
                CachedValue::Read(_) => {}
                CachedValue::Written(None, _) => self.txn.delete(key),
                CachedValue::Written(Some(value), _) => {
                    let sealed = self.keyring.seal(&self.entropy, &key, &value);
                    self.txn.put(key, sealed);
                }
            }
        }
        self.txn.into_batch()
    }

    /// Returns the keyring that encrypts the transaction's values.
    pub fn keyring(&self) -> Arc<Keyring> {
        Arc::clone(&self.keyring)
    }
}

/// A transaction that works in another namespace than its own: see [`BarrierTxn::enter`].
pub struct NamespaceGuard<'a> {
    previous: NamespaceId,
    txn: &'a mut BarrierTxn,
}

impl std::ops::Deref for NamespaceGuard<'_> {
    type Target = BarrierTxn;

    fn deref(&self) -> &BarrierTxn {
        self.txn
    }
}

impl std::ops::DerefMut for NamespaceGuard<'_> {
    fn deref_mut(&mut self) -> &mut BarrierTxn {
        self.txn
    }
}

impl Drop for NamespaceGuard<'_> {
    fn drop(&mut self) {
        self.txn.namespace = self.previous;
    }
}

#[cfg(test)]
mod tests {
    use crate::barrier::testing::{Store, TERM};
    use crate::command::Outcome;
    use holdfast_base::records::namespace::NamespaceId;
    use holdfast_base::records::schema::{Kind, key, prefix_end};

    #[tokio::test]
    async fn a_commit_fails_if_a_view_disagrees_with_an_earlier_read() {
        let (mut store, name) = (Store::new().await, key(Kind::Policy, b"a"));
        let mut viewed = 0;
        for value in [Some(b"created"), Some(b"changed"), None] {
            let mut change = store.begin();
            match value {
                Some(value) => change.put(name.clone(), value),
                None => change.delete(name.clone()),
            }
            assert!(matches!(store.commit(change).await, Outcome::Done { .. }));

            let mut txn = store.begin();
            let present = txn.raw_txn().get(&name).await.unwrap().map_or(0, |found| found.revision);
            txn.expect_revision(&name, std::mem::replace(&mut viewed, present));
            txn.put(name.clone(), b"from the view");
            assert_eq!(store.commit(txn).await, Outcome::Conflict { key: name.clone() }, "{value:?}");
        }
    }

    #[tokio::test]
    async fn a_repeated_write_is_kept_while_the_log_has_an_unseen_entry() {
        let (mut store, name) = (Store::new().await, key(Kind::Setting, b"a"));
        let begin = |store: &Store| {
            let mut txn = store.begin();
            txn.put(name.clone(), b"same");
            txn
        };
        let (first, mut outdated) = (begin(&store), begin(&store));
        store.commit(first).await;
        outdated.drop_repeated_writes(0).await.unwrap();
        assert!(!outdated.is_read_only());
        for (unapplied, is_dropped) in [(0, true), (1, false)] {
            let mut txn = begin(&store);
            txn.drop_repeated_writes(store.state.applied() + unapplied).await.unwrap();
            assert_eq!(txn.is_read_only(), is_dropped);
        }
    }

    #[tokio::test]
    async fn each_namespace_has_its_own_records() {
        let mut store = Store::new().await;
        for prefix in [key(Kind::Policy, b""), key(Kind::TokenRole, &[0; 4])] {
            let (name, end) = (bytes::Bytes::from([&prefix[..], b"a"].concat()), prefix_end(&prefix));
            for number in 0..3 {
                let mut txn = store.begin().in_namespace(NamespaceId::new(number));
                assert_eq!(txn.get(&name).await.unwrap(), None);
                txn.expect_revision(&name, 0);
                txn.put(name.clone(), &number.to_be_bytes());
                assert!(matches!(store.commit(txn).await, Outcome::Done { .. }));
            }
            for number in 0..3 {
                let mut txn = store.begin().in_namespace(NamespaceId::new(number));
                let own = [(name.clone(), bytes::Bytes::copy_from_slice(&number.to_be_bytes()))];
                assert_eq!(txn.scan_untracked(&prefix, &end, 9).await.unwrap(), own);
                assert_eq!(txn.scan_keys(&prefix, &end, 9).await.unwrap(), std::slice::from_ref(&name));
                assert_eq!(txn.list(&prefix, "", 9).await.unwrap(), ["a"]);
                txn.delete(name.clone());
                assert!(matches!(store.commit(txn).await, Outcome::Done { .. }));
            }
        }
    }

    #[tokio::test]
    async fn a_transaction_fails_in_another_term_and_after_another_write() {
        let mut store = Store::new().await;
        let name = key(Kind::Setting, b"a");
        let is_done = |outcome| matches!(outcome, Outcome::Done { .. });
        for (term, works) in [(TERM, true), (TERM - 1, false), (TERM + 1, false)] {
            let mut txn = store.begin();
            txn.raw_txn().bind_to_term(term);
            txn.put(name.clone(), b"1");
            assert_eq!(is_done(store.commit(txn).await), works, "term {term}");
        }
        let (mut first, mut second) = (store.begin(), store.begin());
        for txn in [&mut first, &mut second] {
            assert_eq!(txn.get(&name).await.unwrap().as_deref(), Some(b"1".as_slice()));
            txn.put(name.clone(), b"2");
            assert_eq!(txn.get(&name).await.unwrap().as_deref(), Some(b"2".as_slice()), "its own write");
        }
        assert!(is_done(store.commit(first).await));
        assert!(!is_done(store.commit(second).await), "the value was changed after the read");
    }
}
