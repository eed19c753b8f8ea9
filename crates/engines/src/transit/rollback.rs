//! A rollback keeps every version of a transit key, because clients have its ciphertexts.

use futures_util::future::BoxFuture;

use super::import::WRAPPING_KEY;
use super::key::{KEYS, Key};
use holdfast_backend::logical::Result;
use holdfast_backend::rollback::{RecordClass, RecordClasses, RecordMerge};

pub(super) const CLASSES: RecordClasses =
    &[(KEYS, RecordClass::Mixed(merge_key)), (WRAPPING_KEY, RecordClass::Outside), ("config", RecordClass::Data)];

fn merge_key(mut merge: RecordMerge<'_>) -> BoxFuture<'_, Result<()>> {
    Box::pin(async move {
        let (mut key, present) = match merge.load::<Key>().await? {
            (Some(past), Some(present)) => (past, present),
            (None, _) => return merge.take_present().await,
            (Some(_), None) => return Ok(()),
        };
        if !is_same_key(&key, &present) {
            merge.report_loss();
            return Ok(());
        }
        let has_retired = present.min_decryption > key.min_decryption || present.min_encryption > key.min_encryption;
        if has_retired && merge.keeps_denial(None) {
            key.min_decryption = key.min_decryption.max(present.min_decryption);
            key.min_encryption = match key.min_encryption.max(present.min_encryption) {
                0 => 0,
                version => version.max(key.min_decryption),
            };
        }
        key.latest = key.latest.max(present.latest);
        key.min_available = key.min_available.min(present.min_available);
        // The present record of a version may have a private key or certificates that were imported later.
        key.versions.extend(present.versions);
        key.store(merge.past, &merge.key[KEYS.len()..]);
        Ok(())
    })
}

/// Returns false if the name was given to another key meanwhile.
fn is_same_key(past: &Key, present: &Key) -> bool {
    let mut shared =
        past.versions.iter().filter_map(|(number, old)| Some((old, present.versions.get(number)?))).peekable();
    let is_continued = shared.peek().is_some() || present.min_available > past.latest;
    past.kind == present.kind
        && is_continued
        && shared.all(|(old, new)| old.hmac.constant_time_eq(new.hmac.danger_expose()))
}
