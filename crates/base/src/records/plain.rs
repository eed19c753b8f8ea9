//! Plain records, which a sealed node must be able to read. `apply` reads and writes them in the same way on every
//! node, so a new format of a record needs a cluster version that all members support.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::records::codec::Record;
use crate::runtime::UnixTime;

macro_rules! records {
    ($($record:ty: $name:literal,)*) => { $(impl Record for $record { const NAME: &'static str = $name; })* };
}

records! {
    Init: "record of the cluster",
    SealConfig: "record of the seal",
    Keyring: "keyring",
    RootKey: "root key",
    SealRecord: "seal record",
    LiftedSeals: "list of removed seal records",
    RemovedMember: "record of a removed member",
    EncryptionCount: "count of encrypted values",
    ClusterVersion: "cluster version",
}

/// `Kind::Init`, without a rest of the key: the cluster exists.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Init {
    pub cluster_id: String,
    /// Name of the cluster, which is chosen by the operator or generated.
    pub cluster_name: String,
    /// Public halves of the cluster key, newest first.
    pub cluster_keys: Vec<[u8; 32]>,
    /// Time of the initialization.
    pub created: UnixTime,
}

/// `Kind::SealConfig`, without a rest of the key: the configuration of the seal, and the encrypted root key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealConfig {
    /// `shamir`, or the type of the first service that unseals.
    pub kind: String,
    /// Number of shares of the seal key or of a recovery key.
    pub shares: u8,
    /// Number of shares needed.
    pub threshold: u8,
    /// The public half of the Ed25519 key that is derived (HKDF) from the key of the shares. It verifies shares, and
    /// signatures that remove a seal record.
    pub check_key: [u8; 32],
    /// For the kind `shamir`, the root key, encrypted by the seal key: nonce, ciphertext, tag. For other kinds, the
    /// record `seal::auto::AutoSeal`.
    pub wrapped_root_key: Bytes,
}

/// `Kind::Keyring`, without a rest of the key: the keys of all terms, encrypted by the root key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Keyring {
    /// The term that encrypts new values.
    pub active: u32,
    /// Nonce, ciphertext, tag.
    pub encrypted: Bytes,
}

/// `Kind::RootKey`, without a rest of the key: the root key, encrypted by the keyring's active term, so that unsealed
/// standbys can load the next keyring.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RootKey {
    /// The term that encrypted the root key.
    pub term: u32,
    /// An encrypted value: version, term, nonce, ciphertext, tag.
    pub sealed: Bytes,
}

/// `Kind::SealRecord`, without a rest of the key: an operator has sealed the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealRecord {
    /// Random id, created by the node that sealed the cluster.
    pub id: [u8; 16],
}

/// `Kind::SealRecord`, key [`LIFTED`](crate::records::schema::LIFTED): the ids of the latest removed seal records,
/// the newest at the end. A late proposal to seal with one of these ids is ignored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LiftedSeals(pub Vec<[u8; 16]>);

/// `Kind::Removed`, key: the incarnation as eight big-endian bytes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemovedMember {
    pub label: String,
    pub public_key: [u8; 32],
}

/// `Kind::SealedCount`, key: the term as four big-endian bytes. Number of values that the term has encrypted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EncryptionCount(pub u64);

/// `Kind::ClusterVersion`, without a rest of the key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterVersion(pub u32);

/// Returns the message whose signature removes a seal record.
pub fn unseal_message(cluster_id: &str, id: &[u8; 16]) -> Vec<u8> {
    [b"holdfast unseal\0".as_slice(), cluster_id.as_bytes(), b"\0", id].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::codec::assert_stored_as;

    #[test]
    fn golden_bytes() {
        let created = UnixTime(1_700_000_000_000_000_000);
        let bytes = Bytes::from_static(&[1, 2]);
        let init = Init { cluster_id: "id".into(), cluster_name: "name".into(), cluster_keys: vec![[7; 32]], created };
        assert_stored_as(
            &init,
            "01026964046e616d650107070707070707070707070707070707070707070707070707070707070707078080d0e2c6bfce972f",
        );
        let (kind, wrapped_root_key) = ("shamir".into(), bytes.clone());
        let seal = SealConfig { kind, shares: 5, threshold: 3, check_key: [7; 32], wrapped_root_key };
        assert_stored_as(
            &seal,
            "01067368616d697205030707070707070707070707070707070707070707070707070707070707070707020102",
        );
        assert_stored_as(&Keyring { active: 300, encrypted: bytes.clone() }, "01ac02020102");
        assert_stored_as(&RootKey { term: 300, sealed: bytes }, "01ac02020102");
        assert_stored_as(&SealRecord { id: [7; 16] }, "0107070707070707070707070707070707");
        assert_stored_as(&LiftedSeals(vec![[7; 16]]), "010107070707070707070707070707070707");
        assert_stored_as(
            &RemovedMember { label: "a".into(), public_key: [7; 32] },
            "0101610707070707070707070707070707070707070707070707070707070707070707",
        );
        assert_stored_as(&EncryptionCount(300), "01ac02");
        assert_stored_as(&ClusterVersion(2), "0102");
    }
}
