//! Settings of the whole cluster that can change while it runs: one record for each, by name.

use bytes::Bytes;
use holdfast_backend::logical::Result;
use holdfast_base::records::codec::{self, Record};
use holdfast_base::records::schema;
use holdfast_raft::barrier::BarrierTxn;

pub fn key(name: &str) -> Bytes {
    schema::key(schema::Kind::Setting, name.as_bytes())
}

/// Returns a setting; `None` if it is not set.
pub async fn get<T: Record>(txn: &mut BarrierTxn, name: &str) -> Result<Option<T>> {
    let key = key(name);
    let stored = txn.get(&key).await?;
    Ok(stored.map(|bytes| codec::decode(&key, &bytes)).transpose()?)
}

pub fn put<T: Record>(txn: &mut BarrierTxn, name: &str, value: &T) {
    txn.put_record(key(name), value);
}

/// Deletes a setting, if it exists.
pub fn delete(txn: &mut BarrierTxn, name: &str) {
    txn.delete(key(name));
}
