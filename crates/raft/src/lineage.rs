//! Removes the nodes of a lost cluster whose snapshot was restored into another cluster (protocol.md, section 6).
//! Such nodes may still run with their old data: without this they would form the old cluster again and serve old
//! data.
//!
//! The snapshot contains the old cluster's key. As soon as the new cluster is unsealed, its active node uses that key
//! to sign a grant of the old cluster for each member of the new one. When a node of the old cluster finds these
//! members among its `retry_join` targets, they prove with these grants that they have restored its snapshot. The node
//! obeys only if its own cluster does not serve (`node/relatives/`).

use bytes::Bytes;
use ed25519_dalek::SigningKey;
use serde::{Deserialize, Serialize};

use crate::grant::{Grant, PublicKey};
use crate::state::VersionedValue;
use crate::state::engine::Changes;
use crate::types::{Incarnation, Member};
use holdfast_base::records::codec::{self, Record};
use holdfast_base::records::plain::Init;
use holdfast_base::records::schema::{self, Kind};
use holdfast_base::runtime::UnixTime;

/// `Kind::Lineage`, key: the id of a cluster that this cluster has replaced.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplacedCluster {
    /// Public keys of the old cluster.
    pub keys: Vec<PublicKey>,
    /// Grants of the old cluster for the members of this cluster.
    pub grants: Vec<Grant>,
}

impl Record for ReplacedCluster {
    const NAME: &'static str = "record of a cluster that this one has succeeded";
}

/// Under `Kind::Lineage`: the name of the [`ServiceRecord`].
pub const SERVICE: &str = "service";

/// The origin of a cluster, which it compares with that of its relatives (`node/relatives/`). Only release 0.5.0 reads the times.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceRecord {
    /// The cluster's id, or a random id after a recovery without a quorum.
    pub founding: String,
    /// The public cluster key to which the times belong; `None` until a recovered cluster serves.
    pub key: Option<PublicKey>,
    pub first_served: UnixTime,
    pub serves_since: UnixTime,
    /// The foundings of the relatives that the cluster has outlived under release 0.5.0 or earlier.
    pub mistakes: Vec<String>,
    /// The relative for which this cluster has stopped.
    pub stopped_by: Option<String>,
    /// The last log index before a recovery, and its time, until the history has them.
    pub recovery: Option<(u64, UnixTime)>,
    /// The members that recoveries have removed. They may still be a quorum of the earlier cluster.
    pub lost_members: Vec<Incarnation>,
}

impl Record for ServiceRecord {
    const NAME: &'static str = "record of the cluster's service";
}

pub fn key(cluster_id: &str) -> Bytes {
    schema::key(Kind::Lineage, cluster_id.as_bytes())
}

/// Merges the record of the cluster that a snapshot comes from into the record of this cluster. Grants that its key
/// signs later are valid, and earlier ones stay valid.
pub(crate) fn merge_lineage(changes: &mut Changes, theirs: &[u8], revision: u64) {
    let own_key = schema::key(Kind::Init, b"");
    let own =
        changes.get(&own_key).and_then(Option::as_ref).and_then(|own| codec::decode::<Init>(&own_key, &own.value).ok());
    let (Some(mut own), Some(theirs)) = (own, codec::decode::<Init>(&own_key, theirs).ok()) else { return };
    if own.cluster_id == theirs.cluster_id {
        return;
    }
    let known = std::mem::replace(&mut own.cluster_keys, theirs.cluster_keys.clone());
    for known in known {
        if !own.cluster_keys.contains(&known) {
            own.cluster_keys.push(known);
        }
    }
    let succeeded = ReplacedCluster { keys: theirs.cluster_keys, grants: Vec::new() };
    let mut put = |key: Bytes, value: Bytes| drop(changes.insert(key, Some(VersionedValue { revision, value })));
    put(own_key, codec::encode(&own));
    put(key(&theirs.cluster_id), codec::encode(&succeeded));
}

impl ReplacedCluster {
    /// Signs grants of the old cluster for members that have none yet. Returns whether it signed any. `cluster_key`
    /// may belong to another cluster.
    pub fn sign_missing_grants<'a>(
        &mut self,
        cluster_id: &str,
        cluster_key: &SigningKey,
        members: impl Iterator<Item = (Incarnation, &'a Member)>,
    ) -> bool {
        if !self.keys.contains(&cluster_key.verifying_key().to_bytes()) {
            return false;
        }
        let before = self.grants.len();
        for (id, member) in members {
            if !self.grants.iter().any(|grant| grant.incarnation == id) {
                self.grants.push(Grant::sign(cluster_key, cluster_id, id, member.public_key, &member.label));
            }
        }
        self.grants.len() > before
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::Cluster;
    use crate::transport::RemovalNotice;
    use holdfast_base::runtime::Runtime;

    fn init(id: &str, key: u8) -> Init {
        let keys = vec![SigningKey::from_bytes(&[key; 32]).verifying_key().to_bytes()];
        Init { cluster_id: id.into(), cluster_name: id.into(), cluster_keys: keys, created: UnixTime(0) }
    }

    #[tokio::test]
    async fn a_node_of_the_old_cluster_gets_proof_of_its_removal() {
        let (old, new) = (init("old", 1), init("new", 2));
        let own = VersionedValue { revision: 1, value: codec::encode(&new) };
        let mut changes = Changes::from([(schema::key(Kind::Init, b""), Some(own))]);
        merge_lineage(&mut changes, &codec::encode(&old), 9);
        let read = |key: Bytes| changes[&key].clone().expect("a record").value;
        let joined: Init = codec::decode(b"", &read(schema::key(Kind::Init, b""))).expect("a record");
        assert_eq!((joined.cluster_id.as_str(), joined.cluster_keys.len()), ("new", 2));
        let mut succeeded: ReplacedCluster = codec::decode(b"", &read(key("old"))).expect("a record");

        let directory = tempfile::tempdir().expect("a directory");
        let identity =
            crate::identity::Identity::open(&Runtime::real(), directory.path(), None, "a", crate::version::KNOWN).await;
        let identity = identity.expect("an identity");
        let me = Member { label: "a".into(), address: String::new(), public_key: identity.public_key() };
        let members = || std::iter::once((identity.incarnation(), &me));
        assert!(!succeeded.sign_missing_grants("old", &SigningKey::from_bytes(&[2; 32]), members()));
        assert!(succeeded.sign_missing_grants("old", &SigningKey::from_bytes(&[1; 32]), members()));
        assert!(!succeeded.sign_missing_grants("old", &SigningKey::from_bytes(&[1; 32]), members()));
        let survivor = Cluster { id: "old".into(), keys: old.cluster_keys, grant: succeeded.grants[0].clone() };
        assert!(RemovalNotice::sign_as(&identity, &succeeded.grants[0], 77, 9).verify(&survivor, 77));
    }
}
