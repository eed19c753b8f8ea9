//! Merges the mount `identity/` in a rollback. Other systems trust its signing keys, and a code works only once.

use futures_util::future::BoxFuture;
use serde_json::Value;

use holdfast_backend::logical::Result;
use holdfast_backend::rollback::{Denials, RecordClass, RecordClasses, RecordMerge};

/// Folder with the hashes of the credentials that rollbacks have discarded, by their keys. An undo needs them to tell such a
/// credential from one that an operator has deleted.
const DISCARDED: &str = "discarded/";

/// All other records are data. [`DISCARDED`] comes first, because the merge of a credential changes it.
pub(super) const CLASSES: RecordClasses = &[
    (DISCARDED, RecordClass::Operations),
    ("oidc/key/", RecordClass::Mixed(merge_key)),
    ("oidc/client/", RecordClass::Mixed(|merge| merge_credential(merge, "id", &[]))),
    ("oidc/code/", RecordClass::Mixed(merge_code)),
    ("mfa/secret/", RecordClass::Mixed(|merge| merge_credential(merge, "secret", &["used"]))),
    ("mfa/login/", RecordClass::Mixed(merge_code)),
];

fn merge_key(mut merge: RecordMerge<'_>) -> BoxFuture<'_, Result<()>> {
    Box::pin(async move {
        match merge.past.get(merge.key).await? {
            Some(_) => merge.take_fields(&["algorithm", "signing", "next", "old"]).await,
            None => merge.take_present().await,
        }
    })
}

/// A used code stays used. A later one ends, because it has the rights of the discarded state.
fn merge_code(mut merge: RecordMerge<'_>) -> BoxFuture<'_, Result<()>> {
    Box::pin(async move {
        match (merge.past.get(merge.key).await?, merge.present.get(merge.key).await?) {
            (Some(_), Some(_)) => merge.take_present().await,
            (past, present) => {
                merge.denials = if merge.denials == Denials::Lift { Denials::Keep } else { merge.denials.clone() };
                separate(merge, past.map(|it| it.to_vec()), present.map(|it| it.to_vec())).await
            }
        }
    })
}

/// A credential stays if the field `identity` is the same on both sides. It then has the present `counters`.
fn merge_credential<'a>(
    mut merge: RecordMerge<'a>,
    identity: &'a str,
    counters: &'a [&'a str],
) -> BoxFuture<'a, Result<()>> {
    Box::pin(async move {
        let records: [Option<Value>; 2] = merge.load().await?.into();
        match records.map(|record| Some(record?[identity].to_string().into_bytes())) {
            [past, present] if past == present => merge.take_fields(counters).await,
            [past, present] => separate(merge, past, present).await,
        }
    })
}

/// Discards the present credential, and refuses the other one of the backup.
async fn separate(mut merge: RecordMerge<'_>, past: Option<Vec<u8>>, present: Option<Vec<u8>>) -> Result<()> {
    let mark = format!("{DISCARDED}{}", merge.key);
    if let Some(past) = past {
        let is_discarded = matches!(merge.denials, Denials::Undo { .. })
            && present.is_none()
            && merge.present.get(&mark).await?.is_some_and(|hash| blake3::hash(&past) == *hash);
        let stays = is_discarded || !merge.keeps_denial(None);
        merge.past.delete(if stays { &mark } else { merge.key });
    }
    if let Some(present) = present {
        merge.past.put(&mark, blake3::hash(&present).as_bytes());
    }
    Ok(())
}
