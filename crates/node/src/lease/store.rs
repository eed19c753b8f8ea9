//! Creates, changes and removes leases within a transaction.

use super::keys::{self, DueTime};
use super::{Lease, MountId};
use crate::record_writer::RecordWriter;
use holdfast_base::records::codec;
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
