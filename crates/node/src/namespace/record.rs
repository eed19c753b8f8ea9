//! The records of the registry, and the writes that keep its indexes complete.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::namespace::{TenantLimits, keys};
use crate::record_writer::RecordWriter;
use holdfast_backend::logical::Result;
use holdfast_base::records::codec::{self, AddedFields, Record};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::runtime::sandbox::HostAccess;
use holdfast_raft::barrier::BarrierTxn;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamespaceRecord {
    /// The number in storage keys. Another namespace can get it after the deletion of this one.
    pub number: u32,
    /// Numbers of the ancestors from the top down, without the root.
    pub ancestors: Vec<u32>,
    /// The whole path, with a slash behind each name.
    pub path: String,
    /// The id that the API shows. Accessors and lease ids end with it.
    pub public_id: String,
    /// Identifies the namespace forever.
    pub uuid: [u8; 16],
    pub custom_metadata: BTreeMap<String, String>,
    /// While the namespace is locked: the HMAC of the unlock key, with the salt of tokens.
    pub lock: Option<[u8; 32]>,
    /// Only the root namespace sets this field and the next one. Children do not inherit this one.
    pub host_access: HostAccess,
    /// If set, the namespace is a tenant of its own.
    pub limits: Option<TenantLimits>,
    /// Whether `large_inputs` is off. This field and the next one are set only together with `limits`.
    pub has_small_inputs: bool,
    /// The longest TTL of the tenant's tokens and leases; zero for no limit beyond those of the mounts.
    pub max_lease_ttl: Duration,
}

impl Record for NamespaceRecord {
    const NAME: &'static str = "namespace";
    const ADDED: &'static [AddedFields] = &[AddedFields { empty_bytes: 3 }];

    fn format(&self) -> u8 {
        if self.has_small_inputs || !self.max_lease_ttl.is_zero() { 2 } else { 1 }
    }
}

impl NamespaceRecord {
    pub fn id(&self) -> NamespaceId {
        NamespaceId::new(self.number)
    }

    pub fn parent(&self) -> NamespaceId {
        self.ancestors.last().copied().map_or(NamespaceId::ROOT, NamespaceId::new)
    }

    /// Returns the last name of the path, without a slash.
    pub fn name(&self) -> &str {
        self.path.trim_end_matches('/').rsplit('/').next().unwrap_or_default()
    }

    /// Writes the record of a new namespace, with its index entries.
    pub fn create(&self, txn: &mut impl RecordWriter) {
        self.update(txn);
        txn.put_record(keys::child(self.parent(), self.name()), &IndexedNumber(self.number));
        txn.put_record(keys::public_id(&self.public_id), &IndexedNumber(self.number));
    }

    /// Makes the creations below this namespace conflict with each other, so that a later count holds at the commit. It
    /// rewrites an index entry, because each request of the namespace has the record itself in its read set.
    pub async fn exclude_other_creations(&self, txn: &mut BarrierTxn) -> Result<()> {
        let key = keys::public_id(&self.public_id);
        txn.get(&key).await?;
        txn.put_record(key, &IndexedNumber(self.number));
        Ok(())
    }

    /// Replaces the record. Its numbers, ids and path must be unchanged.
    pub fn update(&self, txn: &mut impl RecordWriter) {
        txn.put_record(keys::record(self.id()), self);
    }

    /// Frees the name, ends the namespace's tokens and routes, and leaves a mark for the job that deletes its content.
    pub fn begin_deletion(&self, txn: &mut BarrierTxn) {
        txn.delete(keys::record(self.id()));
        txn.delete(keys::child(self.parent(), self.name()));
        txn.put_record(keys::deletion(self.id()), self);
    }

    /// Frees the number and the id. No token and no record of the namespace may be left.
    pub fn finish_deletion(&self, txn: &mut BarrierTxn) {
        txn.delete(keys::public_id(&self.public_id));
        txn.delete(keys::deletion(self.id()));
    }
}

/// Returns the deepest namespace that the beginning of a whole path names, and the rest of the path. Unlike the
/// registry, it reads `txn`, which may belong to a loaded snapshot.
pub async fn descend_in_txn<'p>(txn: &mut BarrierTxn, mut path: &'p str) -> Result<(NamespaceId, &'p str)> {
    let mut namespace = NamespaceId::ROOT;
    while let Some((name, rest)) = path.split_once('/') {
        let key = keys::child(namespace, name);
        let Some(stored) = txn.get(&key).await? else { break };
        let child: IndexedNumber = codec::decode(&key, &stored)?;
        (namespace, path) = (NamespaceId::new(child.0), rest);
    }
    Ok((namespace, path))
}

/// The value in the indexes of names and ids.
#[derive(Serialize, Deserialize)]
pub(super) struct IndexedNumber(pub(super) u32);

impl Record for IndexedNumber {
    const NAME: &'static str = "index entry of a namespace";
}

/// The entry of a child's mount in the index by UUID. Leases and intents know only the UUID.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexedMount {
    pub namespace: u32,
    /// The mount's type, so that jobs need not load the mounts that have no work for them.
    pub kind: String,
    pub is_auth: bool,
}

impl Record for IndexedMount {
    const NAME: &'static str = "index entry of a mount";
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes() {
        let record = NamespaceRecord {
            number: 7,
            ancestors: vec![3],
            path: "a/x/".into(),
            public_id: "id".into(),
            ..NamespaceRecord::default()
        };
        assert_eq!((record.name(), record.parent()), ("x", NamespaceId::new(3)));
        codec::assert_stored_as(&record, &format!("0107010304612f782f026964{}", "00".repeat(24)));
        let limited =
            NamespaceRecord { has_small_inputs: true, max_lease_ttl: Duration::from_secs(9), ..record.clone() };
        codec::assert_stored_as(&limited, &format!("0207010304612f782f026964{}010900", "00".repeat(24)));
        codec::assert_stored_as(&IndexedNumber(7), "0107");
        codec::assert_stored_as(&IndexedMount { namespace: 7, kind: "kv".into(), is_auth: false }, "0107026b7600");
        assert_eq!(&keys::child(record.parent(), "x")[..], b"\x80\0\0\0\0\0holdfast-systemname/\0\0\0\x03x/");
        assert_eq!(&keys::deletion(record.id())[..], b"\x47namespace/\0\0\0\x07");
    }
}
