//! Finds the tokens of a Vault or an OpenBao whose data this cluster has taken over.

use std::sync::Arc;

use crate::request::authorize::AccessControl;
use holdfast_backend::logical::Result;
use holdfast_backend::token::{Entry, Hash};
use holdfast_base::records::{codec, schema};
use holdfast_base::runtime::UnixTime;
use holdfast_node::state::views::TableView;
use holdfast_node::state::{UnsealedKeys, settings};
use holdfast_node::token_store::imported::{self, ImportedKeys, SETTING};
use holdfast_raft::barrier::BarrierTxn;

/// Cache of the old cluster's keys. It also remembers that there are none.
pub(crate) type ImportedKeysView = TableView<Option<Arc<ImportedKeys>>, Option<Arc<ImportedKeys>>>;

pub(crate) fn new_cache() -> ImportedKeysView {
    ImportedKeysView::new(
        schema::Kind::Setting,
        |key, bytes| {
            Ok((key == settings::key(SETTING)).then(|| codec::decode(key, bytes).map(Arc::new)).transpose()?)
        },
        |all| Option::clone(&all.get(&settings::key(SETTING))?.record),
    )
    .with_prefixes(&[SETTING])
}

/// Deletes the old keyring in the transaction. That ends all batch tokens of the old cluster.
pub(crate) async fn forget_batch_keys(txn: &mut BarrierTxn) -> Result<()> {
    if let Some(mut keys) = settings::get::<ImportedKeys>(txn, SETTING).await? {
        keys.batch_keys.clear();
        settings::put(txn, SETTING, &keys);
    }
    Ok(())
}

impl AccessControl {
    /// Returns the hash under which the token of a client is stored.
    pub(crate) async fn token_hash(&self, unsealed: &UnsealedKeys, token: &str) -> Result<Hash> {
        let salt = &unsealed.secrets.salt;
        let keys = match imported::may_be_signed(token) {
            true => Box::pin(self.load_imported_keys(unsealed)).await?,
            false => None,
        };
        Ok(keys.map_or_else(|| salt.hash(token), |keys| keys.hash(salt, token)))
    }

    /// Returns the record of a batch token of the old cluster.
    pub(super) async fn imported_batch_token(&self, unsealed: &UnsealedKeys, token: &str) -> Result<Option<Entry>> {
        let Some(keys) = self.load_imported_keys(unsealed).await? else { return Ok(None) };
        let salt = &unsealed.secrets.salt;
        let Some(id) = token.split('.').nth(2) else { return Ok(keys.open_batch(salt, token)) };
        let namespace = Box::pin(self.mounts.namespaces.by_public_id(unsealed, id)).await?;
        Ok(namespace
            .and_then(|namespace| keys.open_batch_in(namespace.id(), &namespace.record()?.public_id, salt, token)))
    }

    /// Returns whether a batch token of the old cluster may be valid at `now`.
    pub(crate) async fn accepts_imported_batch_tokens(&self, unsealed: &UnsealedKeys, now: UnixTime) -> Result<bool> {
        let keys = self.load_imported_keys(unsealed).await?;
        Ok(keys.is_some_and(|keys| !keys.batch_keys.is_empty() && now <= keys.batch_until))
    }

    async fn load_imported_keys(&self, unsealed: &UnsealedKeys) -> Result<Option<Arc<ImportedKeys>>> {
        Ok(Option::clone(&*self.imported_keys.get(self.state.replicated(), &unsealed.keyring).await?))
    }
}
