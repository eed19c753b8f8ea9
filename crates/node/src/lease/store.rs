//! Creates, changes and removes leases within a transaction.

use serde_json::Value;

use super::keys::{self, DueTime};
use super::{Lease, MountId};
use crate::record_writer::RecordWriter;
use holdfast_backend::logical::Result;
use holdfast_base::records::codec;
use holdfast_base::records::schema::{self, Kind};
use holdfast_raft::barrier::{BarrierError, BarrierTxn};

/// Creates a lease. The caller has checked that the token is valid, and has the token in the read set.
pub fn create(txn: &mut impl RecordWriter, id: &str, lease: &Lease) {
    txn.put_record(keys::record_key(id), lease);
    txn.put(keys::schedule_key(lease, id), b"");
    if let Some(token) = &lease.token {
        txn.put(keys::token_index_key(token, &lease.mount, id), b"");
    }
}

/// # Errors
/// If the store or the barrier fails, or the record cannot be read.
pub async fn get(txn: &mut BarrierTxn, id: &str) -> Result<Option<Lease>, BarrierError> {
    let key = keys::record_key(id);
    let stored = txn.get(&key).await?;
    Ok(stored.map(|stored| codec::decode(&key, &stored)).transpose()?)
}

/// Returns whether the secret of one of a mount's leases `matches`. The leases do not join the read set, which has no room
/// for them.
///
/// # Errors
/// If the store or the barrier fails, or a record cannot be read.
pub async fn any_secret(
    txn: &mut BarrierTxn,
    mount: &MountId,
    mut matches: impl FnMut(&Value) -> bool + Send,
) -> Result<bool> {
    const PAGE: usize = 256;
    // A failed revocation moves its lease from the first index to the second.
    for index in [Kind::LeaseDue, Kind::LeaseRetry] {
        let mut from = keys::mount_prefix(index, mount).to_vec();
        let to = schema::prefix_end(&from);
        loop {
            let page = txn.raw_txn().state().keys(&from, &to, PAGE).await?;
            let Some(last) = page.last() else { break };
            from = schema::key_after(last);
            for key in page.iter().filter_map(|key| Some(keys::record_key(keys::parse_schedule_key(key)?.2))) {
                for (key, stored) in txn.scan_untracked(&key, &schema::key_after(&key), 1).await? {
                    let lease: Lease = codec::decode(&key, &stored)?;
                    if matches(&serde_json::from_slice(&lease.secret).unwrap_or_default()) {
                        return Ok(true);
                    }
                }
            }
        }
    }
    Ok(false)
}

/// Returns whether a client or an operator has asked to end the lease.
///
/// # Errors
/// If the store or the barrier fails.
pub async fn is_revocation_requested(txn: &mut BarrierTxn, id: &str, lease: &Lease) -> Result<bool, BarrierError> {
    for due in [DueTime::Now, DueTime::Forced] {
        if txn.get(&keys::due_key(&lease.mount, due, id)).await?.is_some() {
            return Ok(true);
        }
    }
    Ok(lease.failures > 0)
}

/// Replaces the record, and moves the lease in the index by time.
pub fn update(txn: &mut BarrierTxn, id: &str, old: &Lease, new: &Lease) {
    let (from, to) = (keys::schedule_key(old, id), keys::schedule_key(new, id));
    if from != to {
        txn.delete(from);
        txn.put(to, b"");
    }
    txn.put_record(keys::record_key(id), new);
}

/// Asks for the end of a lease: [`DueTime::Now`] or [`DueTime::Forced`]. The record stays until the engine has revoked the
/// secret.
pub fn request_revocation(txn: &mut BarrierTxn, mount: &MountId, id: &str, due: DueTime) {
    txn.put(keys::due_key(mount, due, id), b"");
}

/// Removes a lease that has ended.
pub fn remove(txn: &mut BarrierTxn, id: &str, lease: &Lease) {
    txn.delete(keys::record_key(id));
    txn.delete(keys::schedule_key(lease, id));
    if let Some(token) = &lease.token {
        txn.delete(keys::token_index_key(token, &lease.mount, id));
    }
}
