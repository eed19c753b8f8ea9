//! The key of batch tokens. It is the salt of token ids until an operator replaces it. Every site that ever had a copy
//! knows the salt, and could create batch tokens with it.
//!
//! A cluster that has restored another's snapshot derives a key from its own id. So it accepts the batch tokens of its
//! original, but the original accepts no login that the copy has judged by old data.

use serde::{Deserialize, Serialize};
use zeroize::ZeroizeOnDrop;

use crate::request::authorize::AccessControl;
use holdfast_backend::logical::Result;
use holdfast_backend::token::{Entry, Salt};
use holdfast_base::records::codec::{self, Record};
use holdfast_base::records::plain::Init;
use holdfast_base::records::schema;
use holdfast_base::runtime::Entropy;
use holdfast_node::state::views::TableView;
use holdfast_node::state::{UnsealedKeys, settings};
use holdfast_node::token_store::batch::{self, BatchToken};
use holdfast_raft::barrier::BarrierTxn;

/// Name of the setting.
pub const NAME: &str = "batch-token-key";

/// Name of the setting with the [`RestoredIssuers`].
pub const ISSUERS: &str = "batch-token-issuers";

const COPY_CONTEXT: &str = "holdfast 1: batch tokens of a restored cluster";
const REHEARSAL_CONTEXT: &str = "holdfast 1: batch tokens of a rehearsal";

#[derive(Serialize, Deserialize, ZeroizeOnDrop)]
pub(crate) struct BatchKey([u8; 32]);

impl Record for BatchKey {
    const NAME: &'static str = "key of batch tokens";
}

/// Ids of the restored clusters that have issued batch tokens. Their secondaries and successors learn the keys from it.
#[derive(Default, Serialize, Deserialize)]
struct RestoredIssuers(Vec<String>);

impl Record for RestoredIssuers {
    const NAME: &'static str = "list of restored clusters that issue batch tokens";
}

/// Cache of the key. It also remembers that there is none.
pub(crate) type BatchKeyView = TableView<Option<BatchKey>, Option<Salt>>;

/// Creates an empty cache.
pub(crate) fn new_cache() -> BatchKeyView {
    BatchKeyView::new(
        schema::Kind::Setting,
        // Other settings have the same kind of key; they are skipped.
        |key, bytes| Ok((key == settings::key(NAME)).then(|| codec::decode(key, bytes)).transpose()?),
        |all| Option::as_ref(&all.get(&settings::key(NAME))?.record).map(|key| Salt(key.0)),
    )
    .with_prefixes(&[NAME])
}

/// Replaces the key in the transaction. That ends all batch tokens.
pub(crate) fn replace_key(txn: &mut BarrierTxn, entropy: &Entropy) {
    settings::put(txn, NAME, &BatchKey(entropy.bytes()));
}

fn key_of_copy(key: &Salt, cluster_id: &str) -> Salt {
    Salt(blake3::Hasher::new_derive_key(COPY_CONTEXT).update(&key.0).update(cluster_id.as_bytes()).finalize().into())
}

impl AccessControl {
    /// Returns a new batch token. The first one of a restored cluster writes to the transaction.
    pub(crate) async fn encrypt_batch_token(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        entry: &Entry,
    ) -> Result<String> {
        let mut key = self.batch_key(unsealed).await?;
        if let Some(id) = self.restored_cluster_id().await? {
            key = key_of_copy(&key, &id);
            let mut issuers: RestoredIssuers = settings::get(txn, ISSUERS).await?.unwrap_or_default();
            if !issuers.0.contains(&id) {
                issuers.0.push(id);
                settings::put(txn, ISSUERS, &issuers);
            }
        }
        let namespace = self.mounts.namespaces.require(unsealed, txn.namespace()).await?;
        Ok(match namespace.record() {
            Some(child) => batch::encrypt_in_child(&key, &self.runtime.entropy, entry, &child.uuid),
            None => batch::encrypt(&key, &self.runtime.entropy, entry),
        })
    }

    /// Returns the record of a batch token that this cluster, or one whose data it has, issued after a restore.
    pub(super) async fn restored_batch_token(
        &self,
        key: &Salt,
        txn: &mut BarrierTxn,
        token: &str,
    ) -> Result<Option<BatchToken>> {
        let decrypt = |id: &String| batch::decrypt(&key_of_copy(key, id), token);
        if let Some(entry) = self.restored_cluster_id().await?.as_ref().and_then(decrypt) {
            return Ok(Some(entry));
        }
        let issuers: RestoredIssuers = settings::get(txn, ISSUERS).await?.unwrap_or_default();
        Ok(issuers.0.iter().rev().find_map(decrypt))
    }

    /// Returns the cluster's id if it has restored the snapshot of another cluster, which adds that cluster's public key.
    async fn restored_cluster_id(&self) -> Result<Option<String>> {
        let key = schema::key(schema::Kind::Init, b"");
        let Some(stored) = self.state.replicated().get(&key).await? else { return Ok(None) };
        let init: Init = codec::decode(&key, &stored.value)?;
        Ok((init.cluster_keys.len() > 1).then_some(init.cluster_id))
    }

    /// Returns the secret from which the keys of batch tokens are derived.
    pub(crate) async fn batch_key(&self, unsealed: &UnsealedKeys) -> Result<Salt> {
        let stored = self.batch_key.get(self.state.replicated(), &unsealed.keyring).await?;
        let key = Option::as_ref(&stored).unwrap_or(&unsealed.secrets.salt);
        // Production has the same key, and must not accept a login that a rehearsal has judged by old data.
        Ok(if self.runtime.is_rehearsal() { Salt(blake3::derive_key(REHEARSAL_CONTEXT, &key.0)) } else { key.clone() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes() {
        assert_eq!(hex::encode(codec::encode(&BatchKey([7; 32]))), format!("01{}", "07".repeat(32)));
        assert_eq!(hex::encode(codec::encode(&RestoredIssuers(vec!["a".into()]))), "01010161");
    }
}
