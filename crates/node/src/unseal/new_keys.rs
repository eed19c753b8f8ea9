//! Commits a new seal key together with a new root key and a new term of the keyring (protocol.md, section 5). No record
//! leads from the old keys to the new ones, so the members get the new root key in a message before the commit.

use bytes::Bytes;

use super::attempts::new_shares::SealReplacement;
use super::auto_unseal::change::SealRequest;
use super::auto_unseal::members::offer_root_key;
use crate::Node;
use crate::seal::auto::AutoSeal;
use crate::seal::{self, ChallengeKey, SharesKey};
use holdfast_backend::logical::{Error, Result};
use holdfast_base::records::codec;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::plain::{self, SealConfig};
use holdfast_base::records::schema::{self, Kind};
use holdfast_base::runtime::failpoint::plant;
use holdfast_raft::barrier::{BarrierTxn, EncryptedValue, Keyring, RootKey};
use holdfast_raft::sites::Mode;

/// The cluster version from which members take a root key from a message.
const OFFER_VERSION: u32 = 8;

/// The keys that change together with the record of the seal.
#[derive(Default)]
pub(crate) struct NewKeys<'a> {
    pub root: Option<&'a RootKey>,
    pub challenge: Option<&'a ChallengeKey>,
    pub shares: Option<&'a SharesKey>,
}

impl Node {
    /// Returns the root key for a new seal key, or `None` if the present one must stay. A secondary has its primary's.
    pub fn next_root_key(&self) -> Option<RootKey> {
        let may_replace = self.raft.cluster_version() >= OFFER_VERSION && self.raft.state().mode() != Mode::Secondary;
        may_replace.then(|| RootKey::generate(&self.runtime.entropy))
    }

    pub(crate) async fn stored_root_key(&self) -> Result<plain::RootKey> {
        let stored = self.state.read_plain(Kind::RootKey).await?;
        stored.ok_or_else(|| Error::Internal("the root key's record is missing".into()))
    }

    /// Replaces the seal that the old shares belong to, in one commit.
    pub async fn replace_shares(&self, term: u64, new: &SealReplacement) -> Result<()> {
        let mut txn = self.state.begin_job(&self.require_unsealed().await?, NamespaceId::ROOT, term);
        let key = schema::key(Kind::SealConfig, b"");
        let present = txn.raw_txn().get(&key).await?;
        let present = present.map(|present| codec::decode::<SealConfig>(&key, &present.value)).transpose()?;
        let present = present.filter(|present| present.check_key == new.replaces);
        let config = present.map(|present| new.seal.config_after(&present)).transpose()?.flatten();
        let Some(mut config) = config else {
            return Err(Error::invalid("the unseal shares were replaced in the meantime: start again"));
        };
        let (root, challenge, people) = (new.seal.root.as_ref(), new.seal.challenge_key.as_ref(), &new.seal.shares_key);
        let mut keys = NewKeys { root, challenge, shares: Some(people) };
        let (next_root, prepared);
        // Shares that unseal beside a KMS, here or at a secondary, would find the present keys in any old snapshot.
        let is_primary = self.raft.state().mode() == Mode::Primary;
        if AutoSeal::from_config(&config)?.is_some_and(|auto| auto.has_shares_copy() || is_primary) {
            next_root = self.next_root_key();
            prepared = self.prepare_seal(&config, SealRequest::NewKey, next_root.as_ref(), Some(people)).await?;
            (config, keys.root, keys.challenge) = (prepared.config, next_root.as_ref(), prepared.challenge.as_ref());
        }
        plant!("old-shares-stay", let config = self.seal_config().await?.unwrap_or(config));
        txn.raw_txn().put_plain(key, codec::encode(&config));
        if let Some(backup) = &new.backup {
            backup.store(&mut txn);
        }
        self.commit_with_keys(txn, keys).await?;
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
        for (key, value) in self.encrypt_secrets(&new, next.as_ref().map_or(&*held, |(_, next)| next)) {
            txn.raw_txn().put(key, value);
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
        }
        self.state.commit(txn).await
    }

    /// Returns the records of the secrets that belong to a new seal key or to new shares.
    pub(crate) fn encrypt_secrets(
        &self,
        new: &NewKeys<'_>,
        keyring: &Keyring,
    ) -> impl Iterator<Item = (Bytes, EncryptedValue)> {
        let (entropy, mut secrets) = (&self.runtime.entropy, Vec::new());
        if let Some(challenge) = new.challenge {
            secrets.push((schema::CHALLENGE_KEY, seal::init::encode(challenge.danger_expose())));
            // Makes the challenges invalid that joining nodes got for the old seal.
            secrets.push((schema::COOKIE_KEY, seal::init::encode(&entropy.bytes())));
        }
        secrets.extend(new.shares.map(|shares| (schema::SHARES_KEY, shares.encode(self.raft.cluster_version()))));
        secrets.into_iter().map(move |(name, value)| {
            let key = schema::key(Kind::ClusterSecret, name);
            (key.clone(), keyring.seal(entropy, &key, &value))
        })
    }
}
