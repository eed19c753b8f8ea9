//! Keeps decoded records in the memory of their mount, because parsing a private key takes longer than signing with it.
//!
//! Each request still reads the stored record, and gets the cached value only if the bytes are equal. So the cache is never
//! stale, and needs no notice of a write.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use crate::logical::Result;
use crate::{MountCache, MountTxn};
use holdfast_base::limits;
use holdfast_base::sync::Mutex;

const NAME: &str = "decoded records";

/// The stored bytes and the decoded value, by storage key.
#[derive(Default)]
struct RecordCache(Mutex<BTreeMap<String, CachedRecord>>);

type CachedRecord = (Bytes, Arc<dyn Any + Send + Sync>);

/// Reads the record at `key`. `decode` gets the key and the bytes, and its result must depend on nothing else.
///
/// # Errors
/// If the storage fails, or if the record cannot be decoded.
pub async fn get<T: Any + Send + Sync>(
    txn: &mut dyn MountTxn,
    memory: &MountCache,
    key: &str,
    decode: fn(&str, &[u8]) -> Result<T>,
) -> Result<Option<Arc<T>>> {
    let Some(record) = txn.get(key).await? else { return Ok(None) };
    let cache = memory.get_or_default::<RecordCache>(NAME);
    let cached = cache.0.lock().get(key).cloned();
    if let Some(Ok(value)) = cached.filter(|(bytes, _)| *bytes == record).map(|(_, value)| value.downcast()) {
        return Ok(Some(value));
    }
    let value = Arc::new(decode(key, &record)?);
    let mut records = cache.0.lock();
    records.remove(key);
    if records.len() >= limits::DECODED_RECORDS_KEPT
        && let Some((evicted, _)) = records.pop_first()
    {
        memory.release(&evicted);
    }
    // The memory holds the record, the decoded value, and its parsed keys.
    if memory.reserve_optional(key, 3 * record.len()) {
        records.insert(key.to_string(), (record, Arc::clone(&value) as Arc<dyn Any + Send + Sync>));
    }
    Ok(Some(value))
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use crate::json;
    use crate::testing::MemTxn;

    #[test]
    fn a_value_is_kept_until_its_record_changes() {
        let (mut txn, memory) = (MemTxn::default(), MountCache::default());
        let read = |txn: &mut MemTxn| get(txn, &memory, "key", json::decode::<u32>).now_or_never().unwrap().unwrap();
        json::put(&mut txn, "key", &1);
        assert!(Arc::ptr_eq(&read(&mut txn).unwrap(), &read(&mut txn).unwrap()));
        json::put(&mut txn, "key", &2);
        assert_eq!(read(&mut txn).as_deref(), Some(&2));
        txn.delete("key");
        assert_eq!(read(&mut txn), None);
    }
}
