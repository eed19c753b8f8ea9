//! Aliases that have left a restricted entity. A login would create a new entity for such a name, and so let its person in
//! again. Only an operator who creates the alias lifts that bar.

use bytes::Bytes;

use super::{Alias, Entity, alias};
use crate::record_writer::RecordWriter;
use holdfast_backend::token::id::Salt;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema::{self, Kind};
use holdfast_raft::barrier::{BarrierError, BarrierTxn};

/// Older nodes would admit the login.
pub const CLUSTER_VERSION: u32 = 8;

/// Call this for an alias that its owner loses. It has an effect only if the owner is disabled.
pub fn keep_disabled(txn: &mut BarrierTxn, owner: &Entity, lost: &Alias) {
    if owner.disabled {
        add(txn, lost);
    }
}

pub fn add(txn: &mut BarrierTxn, lost: &Alias) {
    txn.raw_txn().require_cluster_version(CLUSTER_VERSION);
    txn.put(key(txn, &lost.mount_accessor, &lost.name), b"");
}

pub fn lift(txn: &mut BarrierTxn, accessor: &str, name: &str) {
    txn.delete(key(txn, accessor, name));
}

/// # Errors
/// If the store or the barrier fails.
pub async fn contains(txn: &mut BarrierTxn, accessor: &str, name: &str) -> Result<bool, BarrierError> {
    let key = key(txn, accessor, name);
    Ok(txn.get(&key).await?.is_some())
}

/// Lets the bars of a mount follow it into another namespace.
///
/// # Errors
/// If the store or the barrier fails.
pub async fn copy_to(
    txn: &mut BarrierTxn,
    accessor: &str,
    from: NamespaceId,
    to: NamespaceId,
) -> Result<(), BarrierError> {
    let prefix = mount_prefix(accessor);
    let bars = txn.enter(from).scan_untracked(&prefix, &schema::prefix_end(&prefix), usize::MAX).await?;
    let mut txn = txn.enter(to);
    bars.into_iter().for_each(|(key, _)| txn.put(key, b""));
    Ok(())
}

fn mount_prefix(accessor: &str) -> Bytes {
    schema::key(Kind::EntityAlias, format!("!barred/{accessor}/").as_bytes())
}

/// The name may be a role id, so the key has only its hash.
fn key(txn: &impl RecordWriter, accessor: &str, name: &str) -> Bytes {
    let salt = Salt(txn.name_hashing().map(|hashing| hashing.salt).unwrap_or_default());
    let hash = salt.hash(&format!("barred\n{accessor}\n{}", alias::twin_name(name)));
    [&mount_prefix(accessor)[..], &hash].concat().into()
}
