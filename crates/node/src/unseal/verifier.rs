//! The stored key and verifier of the present shares. A cluster that lacks the verifier learns it when operators next enter
//! enough shares.

use crate::Node;
use crate::seal::{ShareVerifier, SharesKey};
use holdfast_backend::logical::Result;
use holdfast_base::records::codec;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::plain::SealConfig;
use holdfast_base::records::schema::{self, Kind};

impl Node {
    pub(crate) async fn stored_shares_key(&self, config: &SealConfig) -> Result<Option<SharesKey>> {
        let name = schema::key(Kind::ClusterSecret, schema::SHARES_KEY);
        let Some(stored) = self.raft.state().get(&name).await? else { return Ok(None) };
        let people = SharesKey::decode(&self.barrier.keyring()?.open(&name, &stored.value)?);
        // An earlier release may have replaced the shares without this key.
        Ok(people.filter(|people| people.check_key == config.check_key))
    }

    /// Returns the verifier for the shares of `config`, if this node knows it.
    pub async fn share_verifier(&self, config: &SealConfig) -> Result<Option<ShareVerifier>> {
        let stored = self.stored_shares_key(config).await?.and_then(|people| people.verifier);
        let learned = self.unsealing.learned.lock().clone().filter(|people| people.check_key == config.check_key);
        Ok(stored.or(learned.and_then(|people| people.verifier)))
    }

    /// Keeps the verifier from shares that were just entered, until the cluster has stored one.
    pub fn learn_verifier(&self, people: SharesKey) {
        *self.unsealing.learned.lock() = Some(people);
    }

    /// Stores the learned verifier if the cluster needs it, this node is active, and the cluster's version allows it.
    pub(crate) async fn store_learned_verifier(&self, config: &SealConfig) -> Result<()> {
        let Some(learned) = self.unsealing.learned.lock().clone() else { return Ok(()) };
        let is_stored = self.stored_shares_key(config).await?.is_some_and(|people| people.verifier.is_some());
        if is_stored || learned.check_key != config.check_key {
            self.unsealing.learned.lock().take_if(|held| held.check_key == learned.check_key);
            return Ok(());
        }
        let version = self.raft.cluster_version();
        let Some(term) = self.active_term().filter(|_| version >= SharesKey::VERIFIER_VERSION) else { return Ok(()) };
        let mut txn = self.state.begin_job(&self.require_unsealed().await?, NamespaceId::ROOT, term);
        // A rekey may have replaced the shares meanwhile.
        let present = txn.raw_txn().get(&schema::key(Kind::SealConfig, b"")).await?;
        if present.is_some_and(|present| present.value == codec::encode(config)) {
            txn.put(schema::key(Kind::ClusterSecret, schema::SHARES_KEY), &learned.encode(version));
        }
        self.state.commit(txn).await
    }
}
