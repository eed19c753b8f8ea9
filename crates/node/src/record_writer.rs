//! The target of new records. The functions that create a token, a lease or an entity with its index entries take this
//! trait, so that a transaction and the import of a foreign snapshot write the same keys.

use bytes::Bytes;

use holdfast_base::records::codec::{self, Record};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_raft::barrier::{BarrierTxn, NameHashing};

pub trait RecordWriter {
    /// Writes a value. `key` must be of an encrypted kind.
    fn put(&mut self, key: Bytes, value: &[u8]);

    /// Makes the writes fail unless the cluster has this version.
    fn require_cluster_version(&mut self, version: u32);

    fn name_hashing(&self) -> Option<NameHashing>;

    fn namespace(&self) -> NamespaceId {
        NamespaceId::ROOT
    }

    fn put_record<T: Record>(&mut self, key: Bytes, record: &T) {
        self.require_cluster_version(record.required_version());
        self.put(key, &codec::encode(record));
    }
}

impl RecordWriter for BarrierTxn {
    fn put(&mut self, key: Bytes, value: &[u8]) {
        BarrierTxn::put(self, key, value);
    }

    fn require_cluster_version(&mut self, version: u32) {
        self.raw_txn().require_cluster_version(version);
    }

    fn name_hashing(&self) -> Option<NameHashing> {
        BarrierTxn::name_hashing(self)
    }

    fn namespace(&self) -> NamespaceId {
        BarrierTxn::namespace(self)
    }
}
