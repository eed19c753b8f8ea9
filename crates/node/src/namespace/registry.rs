//! Finds namespaces in the state that is applied on this node.

use std::sync::Arc;

use bytes::Bytes;

use crate::namespace::record::IndexedNumber;
use crate::namespace::{IndexedMount, Namespace, NamespaceRecord, keys};
use crate::state::views::{VersionedRecord, View};
use crate::state::{SharedState, UnsealedKeys};
use holdfast_backend::logical::namespace::{DEPTH_MAX, NAME_BYTES_MAX, ROOT, is_reserved, not_found_error};
use holdfast_backend::logical::{Error, Request, Result};
use holdfast_base::records::namespace::{NamespaceId, is_registry_key};
use holdfast_base::records::{codec, schema};
use holdfast_base::runtime::Runtime;
use holdfast_base::runtime::failpoint::is_reusing_namespace_numbers;
use holdfast_base::sync::Mutex;
use holdfast_raft::barrier::BarrierTxn;

/// Namespaces in one cluster. Creations that run at the same time can exceed it by their number.
pub const NAMESPACES_MAX: usize = 100_000;

/// Characters of the id that the API shows.
const ID_LENGTH: usize = 6;

/// Views of the registry. Their reads join no read set: see [`Namespace::expect_unchanged`].
pub struct Registry {
    runtime: Runtime,
    state: SharedState,
    records: View<NamespaceRecord>,
    numbers: View<IndexedNumber>,
    mounts: View<IndexedMount>,
    emptiness: Mutex<EmptinessCache>,
}

/// The result of [`Registry::is_empty`].
#[derive(Clone, Copy, Default)]
struct EmptinessCache {
    /// Number of writes to the registry.
    writes: u64,
    is_empty: Option<bool>,
}

impl Registry {
    pub fn new(runtime: Runtime, state: SharedState) -> Registry {
        let capacity = runtime.limits.view_bytes;
        Registry {
            runtime,
            state,
            emptiness: Mutex::default(),
            records: View::new(|key, bytes| Ok(codec::decode(key, bytes)?), capacity),
            numbers: View::new(|key, bytes| Ok(codec::decode(key, bytes)?), capacity),
            mounts: View::new(|key, bytes| Ok(codec::decode(key, bytes)?), capacity),
        }
    }

    /// Marks the cached record at `key` as outdated; `None` marks all.
    pub fn on_write(&self, key: Option<&[u8]>) {
        if key.is_none_or(is_registry_key) {
            self.records.mark_dirty(key);
            self.numbers.mark_dirty(key);
            self.mounts.mark_dirty(key);
            let mut cache = self.emptiness.lock();
            *cache = EmptinessCache { writes: cache.writes + 1, is_empty: None };
        }
    }

    /// Returns whether the root is the only namespace.
    pub async fn is_empty(&self) -> Result<bool> {
        let before = *self.emptiness.lock();
        if let Some(is_empty) = before.is_empty {
            return Ok(is_empty);
        }
        let is_empty = self.child_names(NamespaceId::ROOT, "", 1).await?.is_empty();
        let mut cache = self.emptiness.lock();
        if cache.writes == before.writes {
            cache.is_empty = Some(is_empty);
        }
        Ok(is_empty)
    }

    /// Returns the namespace with this number; `None` if it is deleted.
    pub async fn get(&self, unsealed: &UnsealedKeys, id: NamespaceId) -> Result<Option<Namespace>> {
        match id.is_root() {
            true => Ok(Some(Namespace::ROOT)),
            // The future is boxed, so that requests of the root need no space for it.
            false => Box::pin(self.load_lineage(unsealed, id)).await,
        }
    }

    /// Does the same as [`Registry::get`], with the error 404 for a deleted namespace.
    pub async fn require(&self, unsealed: &UnsealedKeys, id: NamespaceId) -> Result<Namespace> {
        self.get(unsealed, id).await?.ok_or_else(not_found_error)
    }

    /// Returns the namespace that the pipeline has found for a request.
    pub async fn of_request(&self, unsealed: &UnsealedKeys, request: &Request) -> Result<Namespace> {
        match request.namespace_id() {
            ROOT => Ok(Namespace::ROOT),
            id => Box::pin(self.by_public_id(unsealed, id)).await?.ok_or_else(not_found_error),
        }
    }

    pub async fn by_public_id(&self, unsealed: &UnsealedKeys, id: &str) -> Result<Option<Namespace>> {
        let Some(number) = self.number_of(unsealed, id).await? else { return Ok(None) };
        Ok(self.get(unsealed, number).await?.filter(|found| found.public_id() == id))
    }

    /// Returns the number for an id of the API, also while the namespace is being deleted.
    pub async fn number_of(&self, unsealed: &UnsealedKeys, id: &str) -> Result<Option<NamespaceId>> {
        match id {
            ROOT => Ok(Some(NamespaceId::ROOT)),
            _ => self.indexed_number(unsealed, &keys::public_id(id)).await,
        }
    }

    /// Returns the namespace of a child's mount, also while the namespace is being deleted.
    pub async fn of_mount(&self, unsealed: &UnsealedKeys, uuid: &[u8; 16]) -> Result<Option<NamespaceId>> {
        Ok(self.indexed_mount(unsealed, uuid).await?.map(|mount| NamespaceId::new(mount.namespace)))
    }

    pub async fn indexed_mount(&self, unsealed: &UnsealedKeys, uuid: &[u8; 16]) -> Result<Option<Arc<IndexedMount>>> {
        let found = self.mounts.get(self.state.replicated(), &unsealed.keyring, &keys::mount(uuid)).await?;
        Ok(found.map(|found| found.record))
    }

    pub async fn child(&self, unsealed: &UnsealedKeys, parent: &Namespace, name: &str) -> Result<Option<Namespace>> {
        if name.len() > NAME_BYTES_MAX || is_reserved(name) {
            return Ok(None);
        }
        let Some(id) = self.indexed_number(unsealed, &keys::child(parent.id(), name)).await? else { return Ok(None) };
        let found = self.record(unsealed, id).await?.filter(|found| found.record.name() == name);
        Ok(found.and_then(|found| parent.with_child(found)))
    }

    /// Follows the names at the beginning of `path`, each with its slash. Returns the deepest namespace that exists, and
    /// the rest of the path.
    pub async fn descend<'p>(
        &self,
        unsealed: &UnsealedKeys,
        from: &Namespace,
        mut path: &'p str,
    ) -> Result<(Namespace, &'p str)> {
        let mut namespace = from.clone();
        while let Some((name, rest)) = path.split_once('/') {
            let Some(child) = self.child(unsealed, &namespace, name).await? else { break };
            (namespace, path) = (child, rest);
        }
        Ok((namespace, path))
    }

    /// Returns the first `limit` names of children that sort after `after`. Each has its slash.
    pub async fn child_names(&self, parent: NamespaceId, after: &str, limit: usize) -> Result<Vec<String>> {
        let prefix = keys::children_prefix(parent);
        let from = schema::key_after(&[&prefix[..], after.as_bytes()].concat());
        let found = self.state.replicated().keys(&from, &schema::prefix_end(&prefix), limit).await?;
        Ok(found.iter().map(|key| String::from_utf8_lossy(&key[prefix.len()..]).into_owned()).collect())
    }

    /// Returns the record for a new child, with a number and an id that are free at the commit of `txn`. They are
    /// random, because the creations of all tenants would conflict on a counter.
    ///
    /// # Errors
    /// 400 at a limit.
    pub async fn new_record(&self, txn: &mut BarrierTxn, parent: &Namespace, name: &str) -> Result<NamespaceRecord> {
        let ancestors: Vec<u32> = parent.lineage().map(|record| record.number).collect();
        if ancestors.len() >= DEPTH_MAX {
            return Err(Error::invalid(format!("namespaces have at most {DEPTH_MAX} levels")));
        }
        if self.is_full().await? {
            return Err(Error::invalid(format!("a cluster has at most {NAMESPACES_MAX} namespaces")));
        }
        let entropy = &self.runtime.entropy;
        let mut of_name = is_reusing_namespace_numbers()
            .then(|| name.bytes().fold(0_u32, |sum, byte| (31 * sum + u32::from(byte)) % 61));
        loop {
            let number = of_name.take().unwrap_or_else(|| u32::from_be_bytes(entropy.bytes()));
            let (id, public_id) = (NamespaceId::new(number), entropy.base62(ID_LENGTH));
            let mut is_free = !id.is_root();
            for key in [keys::record(id), keys::deletion(id), keys::public_id(&public_id)] {
                is_free &= txn.get(&key).await?.is_none();
            }
            if is_free {
                let (path, uuid) = (format!("{}{name}/", parent.path()), entropy.bytes());
                return Ok(NamespaceRecord { number, ancestors, path, public_id, uuid, ..NamespaceRecord::default() });
            }
        }
    }

    async fn is_full(&self) -> Result<bool> {
        // Numbers are random, so a sample shows that the limit is far away without a count of all records.
        const SAMPLE_SHARE: u32 = 256;
        let (state, prefix) = (self.state.replicated(), keys::record_prefix());
        let sample_end = keys::record(NamespaceId::new(u32::MAX / SAMPLE_SHARE));
        let half_full = NAMESPACES_MAX / 2 / SAMPLE_SHARE as usize;
        Ok(state.keys(&prefix, &sample_end, half_full).await?.len() >= half_full
            && state.all_keys(&prefix).await?.len() >= NAMESPACES_MAX)
    }

    async fn load_lineage(&self, unsealed: &UnsealedKeys, id: NamespaceId) -> Result<Option<Namespace>> {
        let Some(own) = self.record(unsealed, id).await? else { return Ok(None) };
        let mut parent = Namespace::ROOT;
        for number in &own.record.ancestors {
            let found = self.record(unsealed, NamespaceId::new(*number)).await?;
            let Some(next) = found.and_then(|found| parent.with_child(found)) else { return Ok(None) };
            parent = next;
        }
        Ok(parent.with_child(own))
    }

    async fn record(
        &self,
        unsealed: &UnsealedKeys,
        id: NamespaceId,
    ) -> Result<Option<VersionedRecord<NamespaceRecord>>> {
        self.records.get(self.state.replicated(), &unsealed.keyring, &keys::record(id)).await
    }

    async fn indexed_number(&self, unsealed: &UnsealedKeys, key: &Bytes) -> Result<Option<NamespaceId>> {
        let found = self.numbers.get(self.state.replicated(), &unsealed.keyring, key).await?;
        Ok(found.map(|found| NamespaceId::new(found.record.0)))
    }
}
