//! The records of an unfinished cluster. They are secrets of the cluster, so no other site copies them.
//!
//! 1. The first commit stores the root token and the quorum. Each request that is carried out adds its response.
//! 2. [`Node::finish_self_init_requests`] revokes the token and deletes it with the responses. The cluster now admits nodes.
//! 3. [`Node::finish_self_init_if_quorum`] deletes the quorum when so many nodes have joined. The cluster now serves clients.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::Node;
use crate::non_voters::is_non_voter;
use crate::token_store;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::records::codec::{self, Record};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema::{self, Kind};
use holdfast_base::secret::Secret;
use holdfast_config::initialize::RequestName;
use holdfast_raft::barrier::BarrierTxn;

/// Under `Kind::ClusterSecret`: the key of [`RootToken`], and the start of the keys of [`StoredExchange`].
const PREFIX: &str = "initialize/";

/// Under `Kind::ClusterSecret`: the key of [`Quorum`].
const QUORUM: &[u8] = b"founding-quorum";

/// Number of records that one commit deletes.
const DELETE_PAGE: u32 = 10_000;

#[derive(Serialize, Deserialize)]
struct RootToken(String);

impl Record for RootToken {
    const NAME: &'static str = "root token of the initialization";
}

/// Number of members that the cluster needs before it serves.
#[derive(Serialize, Deserialize)]
struct Quorum(usize);

impl Record for Quorum {
    const NAME: &'static str = "quorum of the initialization";
}

/// An [`Exchange`] in JSON.
#[derive(Serialize, Deserialize)]
struct StoredExchange(String);

impl Record for StoredExchange {
    const NAME: &'static str = "request of the initialization";
}

/// A request that was carried out, as later requests see it.
#[derive(Clone, Serialize, Deserialize)]
pub struct Exchange {
    pub request: Value,
    /// `None` if the request failed and was allowed to.
    pub response: Option<Value>,
}

fn quorum_key() -> Bytes {
    schema::key(Kind::ClusterSecret, QUORUM)
}

fn root_token_key() -> Bytes {
    schema::key(Kind::ClusterSecret, PREFIX.as_bytes())
}

fn exchange_key(name: &RequestName) -> Bytes {
    schema::key(Kind::ClusterSecret, format!("{PREFIX}{}/{}", name.stanza, name.request).as_bytes())
}

/// Marks the cluster that this transaction creates as unfinished.
pub(super) fn begin(txn: &mut BarrierTxn, root_token: String, quorum: usize) {
    txn.put(root_token_key(), &codec::encode(&RootToken(root_token)));
    txn.put(quorum_key(), &codec::encode(&Quorum(quorum)));
}

impl Node {
    /// Reads whether the cluster is unfinished. A node must call this before it serves with new keys.
    ///
    /// # Errors
    /// If the state cannot be read.
    pub async fn refresh_self_init(&self) -> Result<()> {
        let is_unfinished = self.raft.state().get(&quorum_key()).await?.is_some();
        if !self.self_init.is_unfinished.swap(is_unfinished, Ordering::SeqCst) && is_unfinished {
            self.self_init.changed.notify_one();
        }
        Ok(())
    }

    /// Returns the root token; `None` if all requests are done.
    ///
    /// # Errors
    /// If this node is not the active one.
    pub async fn self_init_root_token(&self) -> Result<Option<Secret>> {
        let key = root_token_key();
        let Some(bytes) = begin_txn(self).await?.get(&key).await? else { return Ok(None) };
        Ok(Some(Secret::new(codec::decode::<RootToken>(&key, &bytes)?.0.into_bytes())))
    }

    /// Returns a request if it was carried out.
    ///
    /// # Errors
    /// If this node is not the active one.
    pub async fn find_self_init_exchange(&self, name: &RequestName) -> Result<Option<Exchange>> {
        let key = exchange_key(name);
        let Some(bytes) = begin_txn(self).await?.get(&key).await? else { return Ok(None) };
        let StoredExchange(text) = codec::decode(&key, &bytes)?;
        serde_json::from_str(&text).map(Some).map_err(|error| Error::Internal(format!("{name}: {error}")))
    }

    /// Stores a request whose own transaction wrote nothing.
    ///
    /// # Errors
    /// If the commit fails.
    pub async fn commit_self_init_exchange(&self, name: &RequestName, exchange: &Exchange) -> Result<()> {
        let mut txn = begin_txn(self).await?;
        put_exchange(&mut txn, name, exchange).await?;
        self.state.commit(txn).await
    }

    /// Revokes the root token and deletes the records of the requests.
    ///
    /// # Errors
    /// If the commit fails.
    pub async fn finish_self_init_requests(&self, root_token: &Secret) -> Result<()> {
        let unsealed = self.require_unsealed_active().await?;
        let (mut txn, salt) = (self.state.begin_in(&unsealed, NamespaceId::ROOT), &unsealed.secrets.salt);
        let hash = salt.hash(root_token.danger_expose_text());
        // A request may have revoked the token already.
        if let Some(entry) = token_store::get(&mut txn, &hash).await? {
            token_store::revoke(&mut txn, salt, &hash, &entry);
        }
        let from = root_token_key();
        for key in txn.scan_keys(&from, &schema::prefix_end(&from), DELETE_PAGE).await? {
            txn.delete(key);
        }
        self.state.commit(txn).await?;
        self.work_signal.notify_one();
        Ok(())
    }

    /// Lets the cluster serve if it has a quorum of the founding's nodes. Returns the number of members that it still lacks.
    /// The requests must be done.
    ///
    /// # Errors
    /// If this node is not the active one, or the commit fails.
    pub async fn finish_self_init_if_quorum(&self) -> Result<usize> {
        let (mut txn, key) = (begin_txn(self).await?, quorum_key());
        let Some(bytes) = txn.get(&key).await? else { return Ok(0) };
        let Quorum(mut missing) = codec::decode(&key, &bytes)?;
        for member in self.raft.settled_members().await {
            if member.voter || is_non_voter(&mut txn, &member).await? {
                missing = missing.saturating_sub(1);
            }
        }
        if missing > 0 {
            return Ok(missing);
        }
        txn.delete(key);
        self.state.commit(txn).await?;
        self.runtime.trace.event("founding", format_args!("serves"));
        tracing::info!("initialize: the cluster is ready");
        Ok(0)
    }
}

/// # Errors
/// While requests remain. The founder then admits no node, because another node may lack its files and variables.
pub(crate) async fn require_requests_done(node: &Node) -> Result<()> {
    if node.self_init.is_unfinished() && node.raft.state().get(&root_token_key()).await?.is_some() {
        return node.self_init.require_finished();
    }
    Ok(())
}

/// Begins a transaction that sees all commits so far.
async fn begin_txn(node: &Node) -> Result<BarrierTxn> {
    Ok(node.state.begin_in(&node.require_unsealed_active().await?, NamespaceId::ROOT))
}

/// Adds a request to the transaction that carries it out, so that a crash leaves both or neither.
///
/// # Errors
/// If an earlier attempt, whose outcome was unknown, has carried the request out.
pub async fn put_exchange(txn: &mut BarrierTxn, name: &RequestName, exchange: &Exchange) -> Result<()> {
    let key = exchange_key(name);
    if txn.get(&key).await?.is_some() {
        return Err(Error::Unavailable("an earlier attempt has carried this request out".into()));
    }
    let text = serde_json::to_string(exchange).map_err(|error| Error::Internal(error.to_string()))?;
    txn.put_record(key, &StoredExchange(text));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes() {
        assert_eq!(&codec::encode(&RootToken("t".into()))[..], b"\x01\x01t");
        assert_eq!(&codec::encode(&Quorum(2))[..], b"\x01\x02");
        assert_eq!(&quorum_key()[..], b"\x40founding-quorum");
        assert_eq!(&codec::encode(&StoredExchange("{}".into()))[..], b"\x01\x02{}");
        let name = RequestName { stanza: "a".into(), request: "b".into() };
        assert_eq!(&exchange_key(&name)[..], b"\x40initialize/a/b");
        assert!(schema::is_site_local(&exchange_key(&name)) && schema::is_encrypted(&root_token_key()));
    }
}
