//! Views are caches of decoded records from the replicated state. No other module caches such records. `apply` reports
//! each written key before readers can see the new index, so a view never returns older data than the reader's index. A
//! restored snapshot clears all views.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, MutexGuard};

use bytes::Bytes;

use crate::state::cache::WeightedCache;
use holdfast_backend::logical::Result;
use holdfast_base::limits::tenant::DECODED_FACTOR;
use holdfast_base::records::namespace::{NamespaceId, split_namespace};
use holdfast_base::records::schema;
use holdfast_base::runtime::delay::{DelayPoint, delay, misses_cache};
use holdfast_base::runtime::failpoint::{mark_if, plant};
use holdfast_base::runtime::shares::SemaphoreTable;
use holdfast_base::runtime::{meter, record_memory};
use holdfast_base::sync::Mutex;
use holdfast_raft::barrier::{BarrierError, BarrierTxn, Keyring};
use holdfast_raft::state::State;
use holdfast_raft::{in_scope, observe};

/// A decoded record and the revision it was decoded from.
pub struct VersionedRecord<T> {
    /// Log index of the record's last write.
    pub revision: u64,
    pub record: Arc<T>,
}

impl<T> Clone for VersionedRecord<T> {
    fn clone(&self) -> Self {
        VersionedRecord { revision: self.revision, record: Arc::clone(&self.record) }
    }
}

/// Decodes one kind of record from its storage key and its plain value.
pub type RecordDecoder<T> = fn(&[u8], &[u8]) -> Result<T>;

/// The memory of a decoded record whose size a client chooses.
#[derive(Clone, Copy, Default)]
pub struct RecordMemorySize {
    pub bytes: usize,
    /// The namespace of a record whose key names none.
    pub owner: Option<NamespaceId>,
}

/// Creates a view whose records count in the memory of their tenants.
pub fn measured_view<T: Send + Sync + 'static>(
    decode: RecordDecoder<T>,
    measure: fn(&T) -> RecordMemorySize,
    capacity: usize,
) -> View<T> {
    View { measure, ..View::new(decode, capacity) }
}

/// Returns the memory of the texts in a list or a map, in bytes.
pub fn memory_of_texts<'a>(texts: impl IntoIterator<Item = &'a String>) -> usize {
    // The allocator rounds sizes up, and lists and maps have unused places.
    texts.into_iter().map(|text| 2 * size_of::<String>() + text.len()).sum()
}

pub fn memory_of_map(map: &BTreeMap<String, String>) -> usize {
    memory_of_texts(map.keys().chain(map.values()))
}

/// A cache for records of one kind, by storage key, with a limit for its size.
pub struct View<T> {
    decode: RecordDecoder<T>,
    measure: fn(&T) -> RecordMemorySize,
    cache: Mutex<ViewCache<T>>,
}

type MeasuredRecord<T> = (VersionedRecord<T>, RecordMemorySize);

struct ViewCache<T> {
    /// The weight of a record is about its stored size in bytes, but at least its memory divided by [`MEMORY_PER_WEIGHT`].
    cached: WeightedCache<Bytes, MeasuredRecord<T>>,
    /// Loads in progress for each key: their number, and whether the key has been written since they started.
    loading: BTreeMap<Bytes, (usize, bool)>,
}

/// Ends a load whose future is dropped. Otherwise its key would stay in `loading`, and never be cached after a write.
struct LoadGuard<'a, T> {
    cache: &'a Mutex<ViewCache<T>>,
    key: &'a Bytes,
}

impl<T> Drop for LoadGuard<'_, T> {
    fn drop(&mut self) {
        self.cache.lock().finish_load(self.key);
    }
}

/// Approximate size of a decoded record in memory without its texts, in bytes.
const RECORD_ALLOWANCE: usize = 512;

/// Usual policies take about this many times their stored size.
const MEMORY_PER_WEIGHT: usize = 4;

/// Stored size of a usual mount, in bytes. Further bytes of a child's record may be lists of short texts.
const USUAL_RECORD_BYTES: usize = 256;

impl<T: Send + Sync + 'static> View<T> {
    /// `capacity` is the maximum size of all records in bytes. A single record may be larger.
    pub fn new(decode: RecordDecoder<T>, capacity: usize) -> View<T> {
        let cache = Mutex::new(ViewCache { cached: WeightedCache::new(capacity), loading: BTreeMap::new() });
        View { decode, measure: |_| RecordMemorySize::default(), cache }
    }

    /// Returns the record of `key` at the current index of the state; `None` if there is none.
    ///
    /// # Errors
    /// If the store or the barrier fails, or the record has an unknown format.
    pub async fn get(&self, state: &State, keyring: &Keyring, key: &Bytes) -> Result<Option<VersionedRecord<T>>> {
        self.get_stored(state, keyring, NamespaceId::ROOT, key).await
    }

    async fn get_stored(
        &self,
        state: &State,
        keyring: &Keyring,
        namespace: NamespaceId,
        key: &Bytes,
    ) -> Result<Option<VersionedRecord<T>>> {
        let found = match self.get_or_begin_load(key) {
            Some(found) => {
                observe!(record_hit(state, key, found.0.0.revision));
                Some(found)
            }
            None => {
                let guard = LoadGuard { cache: &self.cache, key };
                // Each request awaits several views, and seldom needs space for a load.
                Box::pin(self.load_and_cache(state, keyring, namespace, guard)).await?
            }
        };
        let Some(((found, size), weight)) = found else { return Ok(None) };
        let owner = size.owner.unwrap_or(namespace);
        record_memory::charge_cached(owner.number(), key, size.bytes).await.map_err(BarrierError::Io)?;
        meter::charge(weight).await;
        Ok(Some(found))
    }

    async fn load_and_cache(
        &self,
        state: &State,
        keyring: &Keyring,
        namespace: NamespaceId,
        guard: LoadGuard<'_, T>,
    ) -> Result<Option<(MeasuredRecord<T>, usize)>> {
        let key = guard.key;
        let loaded = self.load(state, keyring, namespace, key).await;
        delay(DelayPoint::View).await;
        // The load ends below, under the same lock as the insertion.
        std::mem::forget(guard);
        let mut cache = self.lock();
        let stale = mark_if("view-written-during-load", cache.finish_load(key));
        let Some((found, bytes)) = loaded? else { return Ok(None) };
        plant!("cache-stale-load", let stale = false);
        if !stale {
            cache.cached.insert(key.clone(), found.clone(), bytes);
        }
        Ok(Some((found, bytes)))
    }

    fn get_or_begin_load(&self, key: &Bytes) -> Option<(MeasuredRecord<T>, usize)> {
        let mut cache = self.lock();
        if misses_cache() {
            cache.cached.remove(key);
        }
        if let Some((found, bytes)) = cache.cached.get_with_weight(key) {
            return Some((found.clone(), bytes));
        }
        cache.loading.entry(key.clone()).or_insert((0, false)).0 += 1;
        None
    }

    /// Does the same as [`View::get`] for a record of a namespace.
    pub async fn get_in(
        &self,
        state: &State,
        keyring: &Keyring,
        namespace: NamespaceId,
        key: &Bytes,
    ) -> Result<Option<VersionedRecord<T>>> {
        match namespace.stored_key(key) {
            Cow::Borrowed(_) => self.get_stored(state, keyring, namespace, key).await,
            Cow::Owned(stored) => self.get_stored(state, keyring, namespace, &stored.into()).await,
        }
    }

    /// Returns the record and its weight.
    async fn load(
        &self,
        state: &State,
        keyring: &Keyring,
        namespace: NamespaceId,
        key: &Bytes,
    ) -> Result<Option<(MeasuredRecord<T>, usize)>> {
        let Some(stored) = state.get(key).await? else { return Ok(None) };
        record_memory::charge_stored(namespace.number(), stored.value.len()).await.map_err(BarrierError::Io)?;
        meter::charge(stored.value.len()).await;
        // Requests that miss the cache together have taken turns for a slot. Only the first one decodes the record.
        if let Some((cached, weight)) = self.lock().cached.get_with_weight(key)
            && cached.0.revision == stored.revision
        {
            return Ok(Some((cached.clone(), weight)));
        }
        let found = decode_record(self.decode, key, stored.revision, &keyring.open(key, &stored.value)?)?;
        let size = (self.measure)(&found.record);
        Ok(Some(((found, size), RECORD_ALLOWANCE + stored.value.len().max(size.bytes / MEMORY_PER_WEIGHT))))
    }

    /// Removes the record of `key`, or all records, from the cache.
    pub fn mark_dirty(&self, key: Option<&[u8]>) {
        let mut cache = self.lock();
        match key {
            Some(key) => {
                cache.cached.remove(key);
                if let Some((_, stale)) = cache.loading.get_mut(key) {
                    *stale = true;
                }
            }
            None => {
                cache.cached.clear();
                for (_, stale) in cache.loading.values_mut() {
                    *stale = true;
                }
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, ViewCache<T>> {
        #[cfg(test)]
        holdfast_raft::testing::threads::switch_point();
        self.cache.lock()
    }
}

impl<T> ViewCache<T> {
    /// Ends one load. Returns whether the key was written during the load.
    fn finish_load(&mut self, key: &Bytes) -> bool {
        let Some((count, stale)) = self.loading.get_mut(key) else { return true };
        let stale = *stale;
        *count -= 1;
        if *count == 0 {
            self.loading.remove(key);
        }
        stale
    }
}

/// Records of one kind by storage key.
pub type Table<T> = BTreeMap<Bytes, VersionedRecord<T>>;

/// A value that is built from all records of one kind, for tables that readers need as a whole.
pub struct TableView<T, D> {
    /// Beginning of the table's storage keys.
    prefix: Vec<u8>,
    /// One of these follows the prefix.
    names: &'static [&'static str],
    decode: RecordDecoder<T>,
    build: fn(Table<T>) -> D,
    cache: Mutex<TableCache<T, D>>,
    /// One request at a time loads the table of a child, whose size its tenant chooses. The others use the result.
    child_loads: SemaphoreTable<NamespaceId>,
}

struct TableCache<T, D> {
    /// Number of writes to the table.
    writes: u64,
    built: Option<Arc<D>>,
    /// The root's records at the last load. The next one decodes only those with another revision.
    decoded: Arc<Table<T>>,
    /// The root's keys that were written since that load; `None` if the next load must read all records.
    written: Option<BTreeSet<Bytes>>,
    /// The children whose tables were not written since their last load began.
    unchanged_children: BTreeSet<NamespaceId>,
    children: WeightedCache<NamespaceId, Arc<D>>,
}

/// With more written keys, a scan is as quick as reading each of them.
const WRITTEN_KEYS_MAX: usize = 32;

/// Memory for the tables of child namespaces, in bytes.
const CHILD_TABLES_BYTES: usize = 64 * 1024 * 1024;

impl<T: Send + Sync + 'static, D> TableView<T, D> {
    /// `build` creates the value for readers from all records of `kind`.
    pub fn new(kind: schema::Kind, decode: RecordDecoder<T>, build: fn(Table<T>) -> D) -> TableView<T, D> {
        let children = WeightedCache::new(CHILD_TABLES_BYTES);
        let cache = Mutex::new(TableCache {
            writes: 0,
            built: None,
            decoded: Arc::default(),
            written: None,
            unchanged_children: BTreeSet::new(),
            children,
        });
        TableView {
            prefix: vec![kind as u8],
            names: &[""],
            decode,
            build,
            cache,
            child_loads: SemaphoreTable::default(),
        }
    }

    /// Limits the table to the records whose names begin with `prefix`.
    #[must_use]
    pub fn with_prefix(mut self, prefix: &str) -> TableView<T, D> {
        self.prefix.extend_from_slice(prefix.as_bytes());
        self
    }

    /// Limits the table to the records whose names begin with one of `names`, so that other writes keep the cache.
    #[must_use]
    pub fn with_prefixes(self, names: &'static [&'static str]) -> TableView<T, D> {
        TableView { names, ..self }
    }

    fn stored_prefixes(&self, namespace: NamespaceId) -> Vec<Vec<u8>> {
        let prefixes = self.names.iter().map(|name| [self.prefix.as_slice(), name.as_bytes()].concat());
        prefixes.map(|prefix| namespace.stored_key(&prefix).into_owned()).collect()
    }

    fn has_key(&self, key: &[u8]) -> bool {
        let rest = key.strip_prefix(self.prefix.as_slice());
        rest.is_some_and(|rest| self.names.iter().any(|name| rest.starts_with(name.as_bytes())))
    }

    /// Returns the value from all records at the current index of the state.
    ///
    /// # Errors
    /// If the store or the barrier fails, or a record has an unknown format.
    pub async fn get(&self, state: &State, keyring: &Keyring) -> Result<Arc<D>> {
        observe!(read_table(state, &self.stored_prefixes(NamespaceId::ROOT)));
        let writes = {
            let cache = self.lock();
            if let Some(built) = &cache.built {
                observe!(table_hit(state, built, &self.stored_prefixes(NamespaceId::ROOT)));
                return Ok(Arc::clone(built));
            }
            cache.writes
        };
        observe!(let digest = table_digest(state, &self.stored_prefixes(NamespaceId::ROOT)));
        let table = in_scope!("table", Box::pin(self.load_root(state, keyring))).await?;
        let built = Arc::new((self.build)(table.clone()));
        observe!(table_built(&built, digest));
        delay(DelayPoint::View).await;
        let mut cache = self.lock();
        plant!("table-cached-after-write", let writes = cache.writes);
        if !mark_if("table-written-during-load", cache.writes != writes) {
            (cache.built, cache.decoded) = (Some(Arc::clone(&built)), Arc::new(table));
            cache.written = Some(BTreeSet::new());
        }
        Ok(built)
    }

    /// Reads only the records that were written since the last load, if it can.
    async fn load_root(&self, state: &State, keyring: &Keyring) -> Result<Table<T>> {
        let (applied, load_all) = (state.applied(), async || Ok(self.load(state, keyring, NamespaceId::ROOT).await?.0));
        let known = {
            let cache = self.lock();
            cache.written.clone().map(|written| (written, Arc::clone(&cache.decoded)))
        };
        let Some((written, decoded)) = known else { return load_all().await };
        let mut table = Table::clone(&decoded);
        for key in written {
            match state.get(&key).await? {
                // Its entry may have written other keys too, which the table would lack.
                Some(stored) if stored.revision > applied => return load_all().await,
                Some(stored) => {
                    let found = decode_record(self.decode, &key, stored.revision, &keyring.open(&key, &stored.value)?)?;
                    table.insert(key, found)
                }
                None => table.remove(&key),
            };
        }
        Ok(table)
    }

    /// Does the same as [`TableView::get`] for the records of a namespace.
    pub async fn get_in(&self, state: &State, keyring: &Keyring, namespace: NamespaceId) -> Result<Arc<D>> {
        match namespace.is_root() {
            true => self.get(state, keyring).await,
            false => match self.cached_of_child(state, namespace) {
                Some(built) => Ok(built),
                // Jobs, and requests from above, wait for this load too.
                None => Box::pin(meter::shared(self.load_child(state, keyring, namespace, async { Ok(()) }))).await,
            },
        }
    }

    #[allow(unused_variables, reason = "only the simulator's observer reads the state")]
    pub(crate) fn cached_of_child(&self, state: &State, namespace: NamespaceId) -> Option<Arc<D>> {
        observe!(read_table(state, &self.stored_prefixes(namespace)));
        let built = self.lock().children.get(&namespace).filter(|_| !misses_cache()).map(Arc::clone)?;
        observe!(table_hit(state, &built, &self.stored_prefixes(namespace)));
        Some(built)
    }

    /// Loads the table of a child, unless another request does so. It holds the result of `permit` during the load.
    pub(crate) async fn load_child<P>(
        &self,
        state: &State,
        keyring: &Keyring,
        namespace: NamespaceId,
        permit: impl Future<Output = Result<P>>,
    ) -> Result<Arc<D>> {
        let _turn = self.child_loads.acquire(namespace, 1).await;
        if let Some(built) = self.cached_of_child(state, namespace) {
            return Ok(built);
        }
        let _permit = permit.await?;
        self.lock().unchanged_children.insert(namespace);
        observe!(let digest = table_digest(state, &self.stored_prefixes(namespace)));
        let (table, bytes) = in_scope!("table", self.load(state, keyring, namespace)).await?;
        let built = Arc::new((self.build)(table));
        observe!(table_built(&built, digest));
        delay(DelayPoint::View).await;
        let mut cache = self.lock();
        if cache.unchanged_children.remove(&namespace) {
            cache.children.insert(namespace, Arc::clone(&built), bytes);
        }
        Ok(built)
    }

    /// Calls `read` with the root's value, if that is cached. `read` runs under a lock.
    pub fn with_cached<R>(&self, read: impl FnOnce(&D) -> R) -> Option<R> {
        self.lock().built.as_deref().map(read)
    }

    /// Returns the value from at most `limit` records of a transaction, which may belong to another state.
    pub async fn read_in_txn(&self, txn: &mut BarrierTxn, limit: u32) -> Result<D> {
        let mut table = Table::new();
        for (key, revision, plain) in txn.scan(&self.prefix, &schema::prefix_end(&self.prefix), limit).await? {
            if self.has_key(&key) {
                let found = decode_record(self.decode, &key, revision, &plain)?;
                table.insert(key, found);
            }
        }
        Ok((self.build)(table))
    }

    /// Returns the records and their approximate size in memory, in bytes.
    async fn load(&self, state: &State, keyring: &Keyring, namespace: NamespaceId) -> Result<(Table<T>, usize)> {
        let mut bytes = RECORD_ALLOWANCE;
        let (mut table, decoded) = (Table::new(), Arc::clone(&self.lock().decoded));
        for prefix in self.stored_prefixes(namespace) {
            let mut pages = state.pages(&prefix);
            while let Some(page) = pages.records().await? {
                meter::charge(page.iter().map(|(_, stored)| stored.value.len()).sum()).await;
                for (key, stored) in page {
                    let found = match decoded.get(&key).filter(|known| known.revision == stored.revision) {
                        Some(known) => known.clone(),
                        None => decode_record(self.decode, &key, stored.revision, &keyring.open(&key, &stored.value)?)?,
                    };
                    let usual = stored.value.len().min(USUAL_RECORD_BYTES);
                    bytes += RECORD_ALLOWANCE + usual + DECODED_FACTOR * (stored.value.len() - usual);
                    table.insert(namespace.local_key(key), found);
                }
            }
        }
        Ok((table, bytes))
    }

    /// Removes the cached value if `key` belongs to the table; `None` means all keys.
    pub fn mark_dirty(&self, key: Option<&[u8]>) {
        if key.is_none_or(|key| self.has_key(key)) {
            let mut cache = self.lock();
            cache.writes += 1;
            cache.built = None;
            let written = cache.written.take().filter(|written| written.len() < WRITTEN_KEYS_MAX);
            cache.written = written.zip(key).map(|(mut written, key)| {
                written.insert(Bytes::copy_from_slice(key));
                written
            });
            if key.is_none() {
                cache.decoded = Arc::default();
                cache.unchanged_children.clear();
                cache.children.clear();
            }
        } else if let Some((namespace, key)) = key.map(split_namespace)
            && self.has_key(&key)
        {
            let mut cache = self.lock();
            cache.unchanged_children.remove(&namespace);
            cache.children.remove(&namespace);
        }
    }

    fn lock(&self) -> MutexGuard<'_, TableCache<T, D>> {
        #[cfg(test)]
        holdfast_raft::testing::threads::switch_point();
        self.cache.lock()
    }
}

fn decode_record<T>(decode: RecordDecoder<T>, key: &[u8], revision: u64, plain: &[u8]) -> Result<VersionedRecord<T>> {
    Ok(VersionedRecord { revision, record: Arc::new(decode(key, plain)?) })
}

#[cfg(test)]
mod tests {
    use std::sync::LazyLock;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures_util::FutureExt;

    use super::*;
    use holdfast_backend::token::Entry;
    use holdfast_base::limits::Limits;
    use holdfast_raft::testing::threads::{for_each_order, run_threads, switch_point};

    /// The view is the only place that keeps tokens in memory.
    #[test]
    fn memory_for_each_of_100_000_tokens_is_under_200_bytes() {
        let typical = Entry {
            accessor: "x".repeat(24),
            policies: vec!["default".into(), "some-policy".into()],
            path: "auth/token/create".into(),
            display_name: "token-something".into(),
            ..Entry::default()
        };
        let heap = typical.encode().len() + typical.policies.len() * size_of::<String>();
        // The sizes of the record and its key, and the overhead of the table and the allocator.
        let takes = size_of::<Entry>() + heap + 200;
        let counted = RECORD_ALLOWANCE + typical.encode().len();
        let takes = Limits::PRODUCTION.view_bytes * takes / counted / 100_000;
        assert!(takes < 200, "{takes} bytes a record, {counted} counted");
    }

    static TABLE: LazyLock<TableView<Entry, usize>> = LazyLock::new(|| {
        let decode = |key: &[u8], plain: &[u8]| Ok(Entry::decode(key, plain)?);
        TableView::new(schema::Kind::Token, decode, |table| {
            // The first time, a record is written after the table was read.
            if LOADS.fetch_add(1, Ordering::SeqCst) == 0 {
                TABLE.mark_dirty(Some(&schema::key(schema::Kind::Token, &[9; 32])));
            }
            table.len()
        })
    });
    static LOADS: AtomicUsize = AtomicUsize::new(0);

    #[tokio::test]
    async fn a_write_while_a_table_is_loaded_is_not_missed() {
        let mut store = holdfast_raft::barrier::testing::Store::new().await;
        let mut txn = store.begin();
        txn.put_record(schema::key(schema::Kind::Token, &[1; 32]), &Entry::default());
        txn.put_record(schema::key(schema::Kind::Setting, b"a"), &Entry::default());
        store.commit(txn).await;
        for loads in [1, 2, 2] {
            assert_eq!(*TABLE.get(&store.state, &store.keyring).await.unwrap(), 1);
            assert_eq!(LOADS.load(Ordering::SeqCst), loads);
        }
        TABLE.mark_dirty(Some(&schema::key(schema::Kind::Setting, b"a")));
        TABLE.get(&store.state, &store.keyring).await.unwrap();
        assert_eq!(LOADS.load(Ordering::SeqCst), 2, "another kind of record");
    }

    #[tokio::test]
    async fn a_table_reads_only_the_written_keys_again() {
        let mut store = holdfast_raft::barrier::testing::Store::new().await;
        let table = TableView::<(), Table<()>>::new(schema::Kind::Token, |_, _| Ok(()), |table| table);
        let [deleted, added, unreported] = [1, 2, 3].map(|byte| schema::key(schema::Kind::Token, &[byte; 32]));
        let mut txn = store.begin();
        txn.put(deleted.clone(), b"");
        store.commit(txn).await;
        table.get(&store.state, &store.keyring).await.unwrap();
        let mut txn = store.begin();
        txn.delete(deleted.clone());
        txn.put(added.clone(), b"");
        txn.put(unreported.clone(), b"");
        store.commit(txn).await;
        let keys_after = async |written: &[Option<&[u8]>]| {
            written.iter().for_each(|key| table.mark_dirty(*key));
            Vec::from_iter(table.get(&store.state, &store.keyring).await.unwrap().keys().cloned())
        };
        assert_eq!(keys_after(&[Some(&deleted[..]), Some(&added[..])]).await, std::slice::from_ref(&added));
        assert_eq!(keys_after(&[None]).await, [added.clone(), unreported]);
    }

    #[cfg(feature = "mutants")]
    #[tokio::test]
    async fn a_cancelled_load_leaves_nothing_behind() {
        use futures_util::future::BoxFuture;

        struct EndlessLoads;
        impl holdfast_base::runtime::delay::DelaySource for EndlessLoads {
            fn delay(&self, point: DelayPoint) -> Option<BoxFuture<'static, ()>> {
                (point == DelayPoint::View).then(|| std::future::pending().boxed())
            }

            fn misses_cache(&self) -> bool {
                false
            }
        }

        let store = holdfast_raft::barrier::testing::Store::new().await;
        let view = View::new(|key, plain| Ok(Entry::decode(key, plain)?), 1 << 20);
        holdfast_base::runtime::delay::install(EndlessLoads);
        let key = schema::key(schema::Kind::Token, &[1; 32]);
        assert!(view.get(&store.state, &store.keyring, &key).now_or_never().is_none());
        assert!(view.lock().loading.is_empty());
    }

    /// Two threads load a record through a view or a table while a third thread writes it. The readers call `plant_bug`
    /// first.
    fn race_loads_with_a_write(uses_table: bool, plant_bug: fn()) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let store = runtime.block_on(holdfast_raft::barrier::testing::Store::new());
        let (state, keyring) = (store.state.clone(), Arc::clone(&store.keyring));
        let (store, key) = (Mutex::new(store), schema::key(schema::Kind::Token, &[1; 32]));
        let written_key = key.clone();
        let write = move || {
            let mut store = store.lock();
            let mut txn = store.begin();
            txn.put_record(written_key.clone(), &Entry::default());
            runtime.block_on(store.commit(txn));
        };
        write();
        for_each_order(move || {
            let view = View::<()>::new(|_, _| Ok(()), 1 << 20);
            let table = TableView::<(), Table<()>>::new(schema::Kind::Token, |_, _| Ok(()), |table| table);
            // The store is in memory, so no load waits.
            let read_revision = || match uses_table {
                true => table.get(&state, &keyring).now_or_never().unwrap().unwrap()[&key].revision,
                false => view.get(&state, &keyring, &key).now_or_never().unwrap().unwrap().unwrap().revision,
            };
            let reader = || {
                plant_bug();
                read_revision();
            };
            let writer = || {
                switch_point();
                write();
                match uses_table {
                    true => table.mark_dirty(Some(&key[..])),
                    false => view.mark_dirty(Some(&key[..])),
                }
            };
            run_threads(&[&reader, &reader, &writer]);
            assert_eq!(read_revision(), state.applied(), "an old record stays cached");
            assert!(view.lock().loading.is_empty());
        });
    }

    #[test]
    fn no_order_of_threads_caches_an_old_record() {
        race_loads_with_a_write(false, || {});
        race_loads_with_a_write(true, || {});
    }

    #[cfg(feature = "mutants")]
    #[test]
    #[should_panic = "an old record stays cached"]
    fn threads_find_a_stale_load() {
        race_loads_with_a_write(false, || holdfast_base::runtime::failpoint::activate_in_thread("cache-stale-load"));
    }

    #[cfg(feature = "mutants")]
    #[test]
    #[should_panic = "an old record stays cached"]
    fn threads_find_a_stale_table() {
        use holdfast_base::runtime::failpoint::activate_in_thread;
        race_loads_with_a_write(true, || activate_in_thread("table-cached-after-write"));
    }
}
