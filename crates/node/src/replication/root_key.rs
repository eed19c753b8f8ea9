//! Brings a primary's new root key to its secondaries. No record leads from the old key to the new one, so no step can
//! carry it. A secondary asks for it during a copy, and keeps it only in memory until its own seal has encrypted it.

use std::time::Duration;

use futures_util::StreamExt;
use serde_json::json;

use super::Replication;
use super::connection::Connection;
use super::messages::SiteRequest;
use super::records::{self, PeerCluster};
use crate::unseal::auto_unseal::members::offer_root_key;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::records::plain;
use holdfast_base::records::schema::{self, Kind};
use holdfast_raft::barrier::{Keyring, RootKey};
use holdfast_raft::log_steps::StepBatch;
use holdfast_raft::sites::ReplicatedStep;

const CONTEXT: &[u8] = b"holdfast replication 1: next root key";

/// A primary that has just admitted this site answers within this time.
const JOIN_WAIT: Duration = Duration::from_secs(3);

pub(super) fn replaces_root_key(batch: &StepBatch) -> bool {
    let key = schema::key(Kind::RootKey, b"");
    batch.steps.iter().any(|step| match step {
        ReplicatedStep::Write { writes, .. } => writes.iter().any(|write| *write.key() == key),
        ReplicatedStep::DeletePrefix { .. } => false,
    })
}

impl Replication {
    /// On a primary: answers [`SiteRequest::HasKeys`].
    pub(super) async fn has_keys_of(&self, root: &plain::RootKey, keyring: &plain::Keyring) -> Result<bool> {
        let held = self.node.require_unsealed().await?.keyring;
        let theirs = RootKey::unwrap_under(&held, root).and_then(|root| Keyring::decrypt(&root, keyring));
        Ok(theirs.is_ok_and(|theirs| theirs.fingerprints().is_subset(&held.fingerprints())))
    }

    /// On a primary: answers [`SiteRequest::RootKey`].
    pub(super) async fn hand_over_root_key(
        &self,
        cluster_id: &str,
        theirs: &plain::RootKey,
    ) -> Result<Option<Vec<u8>>> {
        let held = self.node.require_unsealed().await?.keyring;
        let Ok(former) = RootKey::unwrap_under(&held, theirs) else { return Ok(None) };
        let present = RootKey::unwrap_under(&held, &self.node.stored_root_key().await?)?;
        let is_asker = |peer: &PeerCluster| peer.cluster_id == cluster_id;
        let name = records::secondaries(&self.site()).find(|(_, known)| known.peer.as_ref().is_some_and(is_asker));
        let id = name.map(|(name, _)| name);
        (self.audit)(json!({ "event": "root-key-handover", "id": id, "cluster_id": cluster_id })).await?;
        tracing::info!(id, cluster = cluster_id, "replication: a secondary gets the new root key");
        Ok(Some(former.key().encrypt(&self.runtime.entropy, CONTEXT, present.key().danger_expose())))
    }

    /// Returns whether the primary's keyring decrypts all records of this site. A sealed node can ask that too.
    pub(super) async fn primary_has_own_keys(&self, line: &Connection) -> Result<bool> {
        line.call(&self.has_keys_request().await?).await
    }

    /// The same for a primary that this site does not follow yet. One that cannot answer counts as a stranger.
    pub(super) async fn new_primary_has_own_keys(&self, primary: PeerCluster) -> Result<bool> {
        let (request, peers) = (self.has_keys_request().await?, [primary]);
        let answers = self.call_all::<bool>(&peers, &request, JOIN_WAIT);
        Ok(answers.any(async |(_, answer)| answer.unwrap_or(false)).await)
    }

    /// Adds the primary's root key to those that [`crate::Node::root_keys`] returns, if the primary has had the one of this
    /// site. Before the first copy, the voucher takes its place.
    pub(super) async fn fetch_root_key(&self, line: &Connection, held: &Keyring) -> Result<()> {
        let (site, present) = (self.site(), self.node.stored_root_key().await?);
        let handed = site.record(schema::HANDED_ROOT_KEY)?.zip(site.record(records::VOUCHER)?);
        let (own, stored) = handed.filter(|_| !site.standing.has_copy).unwrap_or((present.clone(), present));
        let own = RootKey::unwrap_under(held, &own)?;
        let encrypted: Option<Vec<u8>> = line.call(&SiteRequest::RootKey(stored)).await?;
        let root = encrypted.and_then(|encrypted| RootKey::from_slice(&own.key().decrypt(CONTEXT, &encrypted)?));
        if let Some(root) = root {
            self.state.keep_offered_root_key(root.wrap_under(held, &self.runtime.entropy));
        }
        Ok(())
    }

    /// Gives this root key to the members if only this node has it. They then stay unsealed during the copy.
    pub(super) async fn share_fetched_key(&self, root: &RootKey, held: &Keyring) -> Result<()> {
        let is_root = |offer: &plain::RootKey| {
            RootKey::unwrap_under(held, offer).is_ok_and(|offered| offered.key().constant_time_eq(root.key()))
        };
        match self.state.offered_root_keys().into_iter().find(is_root) {
            Some(offer) => offer_root_key(&self.node, offer).await,
            None => Ok(()),
        }
    }

    async fn has_keys_request(&self) -> Result<SiteRequest> {
        let keyring = self.state.read_plain(Kind::Keyring).await?;
        let keyring = keyring.ok_or_else(|| Error::Internal("the keyring's record is missing".into()))?;
        Ok(SiteRequest::HasKeys(self.node.stored_root_key().await?, keyring))
    }
}
