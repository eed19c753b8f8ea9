//! DR operation tokens, which let an operator act on a disaster recovery secondary.
//!
//! There are two kinds. The shares of the primary create a token that only this site knows, and that ends with the
//! promotion, with new shares, or with a new primary. A batch token of the primary works with its policies until it
//! expires. Service tokens do not work: they are in the hands of many programs, and a secondary can neither count their
//! uses nor revoke them.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::Core;
use crate::request::authorize::Caller;
use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_backend::logical::{Error, Request, Result};
use holdfast_backend::token::{Entry, Hash};
use holdfast_base::records::codec::{self, Record};
use holdfast_base::records::schema;
use holdfast_base::runtime::UnixTime;
use holdfast_base::runtime::failpoint::mark;
use holdfast_base::secret::Secret;
use holdfast_node::state::UnsealedKeys;
use holdfast_node::token_store::batch;
use holdfast_node::unseal::init::root_token_entry;
use holdfast_raft::barrier::BarrierTxn;

/// The field with the token. Without it, the request's ordinary token counts.
pub(crate) const FIELD: Field =
    Field::new("dr_operation_token", FieldKind::Text, "DR operation token, which a DR secondary needs.").secret();

/// A token that was made from shares. The record is plain, because a copy replaces the keyring.
#[derive(Serialize, Deserialize)]
struct OperationToken {
    accessor: String,
    created: UnixTime,
}

impl Record for OperationToken {
    const NAME: &'static str = "DR operation token";
}

fn storage_key(hash: &Hash) -> Bytes {
    schema::key(schema::Kind::Replication, &[schema::OPERATION_TOKENS, hash].concat())
}

/// Returns the error for a cluster that has no operation tokens.
pub(crate) fn not_secondary_error() -> Error {
    Error::invalid("this cluster is not a DR secondary")
}

/// Stores a new token under the hash of its id.
pub(crate) fn create(txn: &mut BarrierTxn, hash: &Hash, entry: &Entry) {
    let token = OperationToken { accessor: entry.accessor.clone(), created: entry.created };
    txn.raw_txn().put_plain(storage_key(hash), codec::encode(&token));
}

/// Deletes the caller's token.
pub(crate) fn delete(txn: &mut BarrierTxn, caller: &Caller) -> Result<()> {
    if caller.entry.batch {
        return Err(Error::invalid("a batch token cannot be deleted: it is valid until it expires"));
    }
    txn.raw_txn().delete(storage_key(&caller.hash));
    Ok(())
}

impl Core {
    /// Returns the operator who sent a request to a secondary.
    ///
    /// # Errors
    /// If the request has no valid operation token.
    pub(crate) async fn authenticate_dr_operator(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        request: &Request,
    ) -> Result<Caller> {
        holdfast_base::runtime::delay::hold_point("operation-token-check").await;
        // A copy may have replaced the keys before the transaction began. A later copy fails its commit.
        if !Arc::ptr_eq(&self.node.require_unsealed().await?.keyring, &unsealed.keyring) {
            mark("keys-copied-during-operation");
            return Err(Error::Conflict);
        }
        let in_field = request.text(FIELD.name)?.filter(|id| !id.is_empty()).map(|id| Secret::new(id.into_bytes()));
        let id = in_field.or_else(|| request.token.clone());
        let id = id.ok_or_else(|| Error::invalid("DR operation token was not provided"))?;
        let caller = match batch::is_batch(id.danger_expose_text()) {
            true => self.access.authenticate_token(unsealed, txn, request, id, false).await?,
            false => find_token_holder(unsealed, txn, id).await?,
        };
        caller.ok_or_else(|| Error::Forbidden("invalid dr operation token: permission denied".into()))
    }
}

/// Returns the holder of a token that was made from shares. It may call every endpoint that a secondary serves.
async fn find_token_holder(unsealed: &UnsealedKeys, txn: &mut BarrierTxn, id: Secret) -> Result<Option<Caller>> {
    let hash = unsealed.secrets.salt.hash(id.danger_expose_text());
    let Some(stored) = txn.raw_txn().get(&storage_key(&hash)).await? else { return Ok(None) };
    let OperationToken { accessor, created } = codec::decode(&storage_key(&hash), &stored.value)?;
    let entry = Arc::new(Entry { display_name: "dr-operation-token".into(), ..root_token_entry(accessor, created) });
    Ok(Some(Caller {
        id: Arc::new(id),
        hash,
        entry,
        revision: stored.revision,
        depth: 0,
        sources: Default::default(),
        identity: Arc::default(),
        lower_groups: Vec::new(),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes() {
        codec::assert_stored_as(&OperationToken { accessor: "a".into(), created: UnixTime(1) }, "01016102");
    }
}
