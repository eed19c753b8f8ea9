//! Commits a new seal key together with a new root key and a new term of the keyring (protocol.md, section 5). No record
//! leads from the old keys to the new ones, so the members get the new root key in a message before the commit.

use super::attempts::new_shares::SealReplacement;
use super::auto_unseal::members::offer_root_key;
use crate::Node;
use crate::seal::{self, ChallengeKey, SharesKey};
use holdfast_backend::logical::{Error, Result};
use holdfast_base::records::codec;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::plain::{self, SealConfig};
use holdfast_base::records::schema::{self, Kind};
use holdfast_base::runtime::failpoint::plant;
use holdfast_raft::barrier::{BarrierTxn, RootKey};
use holdfast_raft::sites::Mode;

/// The cluster version from which members take a root key from a message.
const OFFER_VERSION: u32 = 8;

/// The keys that change together with the record of the seal.
#[derive(Default)]
pub(super) struct NewKeys<'a> {
    pub root: Option<&'a RootKey>,
    pub challenge: Option<&'a ChallengeKey>,
    pub shares: Option<&'a SharesKey>,
}

impl Node {
    /// Returns the root key for a new seal key, or `None` if the present one must stay.
    pub fn next_root_key(&self) -> Option<RootKey> {
        self.may_replace_root_key().then(|| RootKey::generate(&self.runtime.entropy))
    }

    /// The sites of a replication set share their root key.
    fn may_replace_root_key(&self) -> bool {
        self.raft.cluster_version() >= OFFER_VERSION && self.raft.state().mode() == Mode::Disabled
    }

    /// Replaces the seal that the old shares belong to, in one commit.
    pub async fn replace_shares(&self, term: u64, new: &SealReplacement) -> Result<()> {
        let mut txn = self.state.begin_job(&self.require_unsealed().await?, NamespaceId::ROOT, term);
        let key = schema::key(Kind::SealConfig, b"");
        let present = txn.raw_txn().get(&key).await?;
        let present = present.map(|present| codec::decode::<SealConfig>(&key, &present.value)).transpose()?;
        let present = present.filter(|present| present.check_key == new.replaces);
        let config = present.map(|present| new.seal.config_after(&present)).transpose()?.flatten();
        let Some(config) = config else {
            return Err(Error::invalid("the unseal shares were replaced in the meantime: start again"));
        };
        plant!("old-shares-stay", let config = self.seal_config().await?.unwrap_or(config));
        txn.raw_txn().put_plain(key, codec::encode(&config));
        if let Some(backup) = &new.backup {
            backup.store(&mut txn);
        }
        let (root, challenge) = (new.seal.root.as_ref(), new.seal.challenge_key.as_ref());
        self.commit_with_keys(txn, NewKeys { root, challenge, shares: Some(&new.seal.shares_key) }).await?;
        let SealConfig { shares, threshold, .. } = new.seal.config;
        tracing::warn!(shares, threshold, "the unseal shares were replaced: the old ones are no longer valid");
        // Services that keep the seal key may need a copy of the new one.
        self.seals.wake();
        Ok(())
    }

    /// Adds the keys to a transaction that replaces the record of the seal, and commits it.
    pub(super) async fn commit_with_keys(&self, mut txn: BarrierTxn, new: NewKeys<'_>) -> Result<()> {
        let (entropy, held) = (&self.runtime.entropy, txn.keyring());
        let next = new.root.map(|root| (root, held.rotate(entropy, self.runtime.clock.now())));
        let keyring = next.as_ref().map_or(&*held, |(_, next)| next);
        let mut secrets = Vec::new();
        if let Some(challenge) = new.challenge {
            secrets.push((schema::CHALLENGE_KEY, seal::init::encode(challenge.danger_expose())));
            // Makes the challenges invalid that joining nodes got for the old seal.
            secrets.push((schema::COOKIE_KEY, seal::init::encode(&entropy.bytes())));
        }
        secrets.extend(new.shares.map(|shares| (schema::SHARES_KEY, shares.encode(self.raft.cluster_version()))));
        for (name, value) in secrets {
            let key = schema::key(Kind::ClusterSecret, name);
            txn.raw_txn().put(key.clone(), keyring.seal(entropy, &key, &value));
        }
        if let Some((root, next)) = &next {
            let key = schema::key(Kind::Keyring, b"");
            let stored = txn.raw_txn().get(&key).await?;
            let stored = stored.map(|stored| codec::decode::<plain::Keyring>(&key, &stored.value)).transpose()?;
            // A keyring made from an older one would lose a key, and the values that it has encrypted.
            if stored.is_none_or(|stored| stored.active != held.active()) {
                return Err(Error::Conflict);
            }
            txn.raw_txn().put_plain(key, codec::encode(&next.encrypt(root, entropy)));
            txn.raw_txn().put_plain(schema::key(Kind::RootKey, b""), codec::encode(&root.wrap_under(next, entropy)));
            offer_root_key(self, root.wrap_under(&held, entropy)).await?;
            if !self.may_replace_root_key() {
                return Err(Error::invalid("replication was enabled in the meantime: start again"));
            }
        }
        self.state.commit(txn).await
    }
}
