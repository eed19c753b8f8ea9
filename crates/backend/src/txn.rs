//! The access of a backend to the stored data of its mount.

use std::time::Duration;

use bytes::Bytes;
use serde_json::Value;

use crate::BoxResult;

/// The part of a transaction that belongs to one mount. Keys are relative to the mount. Values are plain text here;
/// lower layers encrypt them. Reads return the transaction's own writes.
pub trait MountTxn: Send {
    /// Returns the value of `key`.
    fn get<'a>(&'a mut self, key: &'a str) -> BoxResult<'a, Option<Bytes>>;
    /// Like [`MountTxn::get`], but the key does not join the read set. The transaction's own write may be missing.
    fn peek<'a>(&'a mut self, key: &'a str) -> BoxResult<'a, Option<Bytes>> {
        self.get(key)
    }
    /// Sets `key`.
    fn put(&mut self, key: &str, value: &[u8]);
    /// Deletes `key`, which may be absent.
    fn delete(&mut self, key: &str);
    /// Returns at most `limit` names directly below `prefix` and after `after`, in byte order. `prefix` is empty or
    /// ends with `/`. A folder ends with `/` and appears once. A list does not join the read set, so other writes cause
    /// no conflict with it.
    fn list<'a>(&'a mut self, prefix: &'a str, after: &'a str, limit: usize) -> BoxResult<'a, Vec<String>>;
    /// Returns the text of a password policy. These policies are the same for all mounts.
    fn password_policy<'a>(&'a mut self, name: &'a str) -> BoxResult<'a, Option<String>>;

    /// Returns whether a login with this alias at the auth mount `accessor` would find an entity, or be refused for
    /// a deleted one. Outside a request to an endpoint, it returns `false`.
    fn has_entity_alias<'a>(&'a mut self, accessor: &'a str, name: &'a str) -> BoxResult<'a, bool> {
        let _ = (accessor, name);
        Box::pin(std::future::ready(Ok(false)))
    }

    /// Returns at most `limit` records of a folder without subfolders, by their names after `after`. Like a list, they do
    /// not join the read set, which has no space for many thousand keys. They include the transaction's own writes.
    fn records<'a>(&'a mut self, folder: &'a str, after: &'a str, limit: usize) -> BoxResult<'a, Vec<(String, Bytes)>> {
        Box::pin(async move {
            let mut records = Vec::new();
            for name in self.list(folder, after, limit).await? {
                let value = self.get(&format!("{folder}{name}")).await?;
                records.extend(value.map(|value| (name, value)));
            }
            Ok(records)
        })
    }

    /// Returns at most `limit` names at any depth below `prefix` and after `after`, in byte order, without folders. They
    /// do not join the read set. The transaction's own writes may be missing.
    fn scan<'a>(&'a mut self, prefix: &'a str, after: &'a str, limit: usize) -> BoxResult<'a, Vec<String>> {
        Box::pin(async move {
            let (mut names, mut pending) = (Vec::new(), vec![String::new()]);
            while let Some(name) = pending.pop().filter(|_| names.len() < limit) {
                if name.is_empty() || name.ends_with('/') {
                    let children = self.list(&format!("{prefix}{name}"), "", usize::MAX).await?;
                    pending.extend(children.iter().rev().map(|child| format!("{name}{child}")));
                } else if name.as_str() > after {
                    names.push(name);
                }
            }
            Ok(names)
        })
    }

    /// Like [`MountTxn::scan`], but the commit fails if another request writes or deletes a key in this range meanwhile. That
    /// takes less room in the read set than a few keys do. `limit` is at most 65,536.
    fn scan_checked<'a>(&'a mut self, prefix: &'a str, after: &'a str, limit: u32) -> BoxResult<'a, Vec<String>> {
        self.scan(prefix, after, limit as usize)
    }

    /// Returns whether each [`ReferenceIndex`](crate::reference_index::ReferenceIndex) has all its records.
    fn has_complete_indexes(&mut self) -> BoxResult<'_, bool> {
        Box::pin(std::future::ready(Ok(false)))
    }

    /// Sets a new key in a separate commit before the transaction's, for data that does not fit into one log entry. The
    /// transaction must also write a record that refers to the key, and must not read the key. If the transaction fails,
    /// the key may stay: the backend must delete keys to which no record refers.
    fn put_ahead(&mut self, key: &str, value: &[u8]) {
        self.put(key, value);
    }

    /// Confirms with a quorum that this node leads, and that the records read so far are unchanged. Only the work of an
    /// intent or a revocation may call it. A [convergent](crate::Accounts::is_convergent) one should do so just before it sends a change.
    fn confirm_reads(&mut self) -> BoxResult<'_> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Returns whether the mount has an intent, or a lease whose secret `matches`. They do not join the read set.
    fn has_intent_or_lease<'a>(&'a mut self, matches: &'a (dyn Fn(&Value) -> bool + Sync)) -> BoxResult<'a, bool> {
        let _ = matches;
        Box::pin(std::future::ready(Ok(false)))
    }

    /// Makes the commit fail until the cluster has this version, because older nodes would misread what it writes.
    fn need_version(&mut self, version: u32) {
        let _ = version;
    }

    /// Returns whether the answer goes straight to a client, so that it may be a
    /// [`crate::logical::data_text::response`].
    fn accepts_data_text(&self) -> bool {
        false
    }

    /// Returns the tenant's limit for the lifetime of a certificate. Unlike [`crate::Call::max_lease`], no role overrides it.
    fn tenant_ttl_max(&self) -> Option<Duration> {
        None
    }
}
