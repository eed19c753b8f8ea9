//! Auto-unseal: services encrypt the seal key, so that a node unseals itself without the shares of operators.
//!
//! The operators then have shares of a *recovery key*. It cannot unseal. It only proves that they may create a root
//! token, end an emergency seal or change the seals. If the configuration lists shares as one of several seals, the
//! shares also unseal.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::key::SHAMIR;
use super::kms::WrappedKey;
use super::{SealError, SealKey, ShareParams, SharesKey};
use holdfast_base::records::codec::{self, Record};
use holdfast_base::records::plain::SealConfig;
use holdfast_base::records::schema::{self, Kind};
use holdfast_base::runtime::Entropy;
use holdfast_raft::barrier::RootKey;

/// The record of a cluster that services unseal, stored in [`SealConfig::wrapped_root_key`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AutoSeal {
    pub check_key: [u8; 32],
    /// The root key, encrypted by the seal key. Empty on a node that has not joined yet.
    pub root_key: Bytes,
    /// The seal key, encrypted once by each seal.
    pub copies: Vec<SealKeyCopy>,
}

impl Record for AutoSeal {
    const NAME: &'static str = "record of the seals";
}

/// The seal key, encrypted by one seal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealKeyCopy {
    /// The seal's name in the configuration.
    pub name: String,
    pub kind: String,
    /// The key or version that encrypted the copy.
    pub key_id: String,
    /// Associated data of the encryption.
    pub context: String,
    /// The ciphertext that the service returned.
    pub blob: Bytes,
}

impl SealKeyCopy {
    pub fn new(name: &str, kind: &str, wrapped: WrappedKey) -> SealKeyCopy {
        let WrappedKey { key_id, context, blob } = wrapped;
        SealKeyCopy { name: name.into(), kind: kind.into(), key_id, context, blob }
    }

    /// Returns the copy that the operators' shares can decrypt, if shares are one of several seals.
    pub fn by_shares(key: &SealKey, people: &SharesKey, cluster_version: u32, entropy: &Entropy) -> SealKeyCopy {
        let blob = people.wrap(key, cluster_version, entropy);
        let (key_id, context) = (hex::encode(people.check_key), String::new());
        SealKeyCopy { name: SHAMIR.into(), kind: SHAMIR.into(), key_id, context, blob }
    }

    pub fn wrapped(&self) -> WrappedKey {
        WrappedKey { key_id: self.key_id.clone(), context: self.context.clone(), blob: self.blob.clone() }
    }
}

/// The recovery shares: they prove the rights of operators where services unseal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecoveryConfig {
    pub shares: u8,
    pub threshold: u8,
    /// The check key of the recovery key, or of the seal key if there are no shares.
    pub check_key: [u8; 32],
}

impl RecoveryConfig {
    /// Takes over the shares of the present seal: shares that unsealed become recovery shares, and the other way round.
    pub fn from_config(config: &SealConfig) -> RecoveryConfig {
        RecoveryConfig { shares: config.shares, threshold: config.threshold, check_key: config.check_key }
    }

    /// Returns the record for shares of a recovery key.
    pub fn from_key(key: &SealKey, params: ShareParams) -> RecoveryConfig {
        RecoveryConfig { shares: params.shares, threshold: params.threshold, check_key: key.check_key() }
    }

    /// Returns the record for a cluster without shares: every operator with access to the services may do everything.
    pub fn none(seal_key: &SealKey) -> RecoveryConfig {
        RecoveryConfig { shares: 0, threshold: 0, check_key: seal_key.check_key() }
    }
}

impl AutoSeal {
    /// Creates the record. `copies` are the copies of `key` that services have encrypted.
    pub fn new(key: &SealKey, root: &RootKey, copies: Vec<SealKeyCopy>, entropy: &Entropy) -> AutoSeal {
        AutoSeal { check_key: key.check_key(), root_key: key.wrap(root, entropy), copies }
    }

    /// Returns `None` if the operators' shares unseal.
    ///
    /// # Errors
    /// [`SealError::Record`] if the record cannot be read.
    pub fn from_config(config: &SealConfig) -> Result<Option<AutoSeal>, SealError> {
        if config.kind == SHAMIR {
            return Ok(None);
        }
        let key = schema::key(Kind::SealConfig, b"");
        codec::decode(&key, &config.wrapped_root_key).map(Some).map_err(|error| SealError::Record(error.to_string()))
    }

    /// Returns the configuration to store.
    pub fn config(&self, recovery: RecoveryConfig) -> SealConfig {
        SealConfig {
            kind: self.copies.first().map_or_else(|| "auto".to_string(), |copy| copy.kind.clone()),
            shares: recovery.shares,
            threshold: recovery.threshold,
            check_key: recovery.check_key,
            wrapped_root_key: codec::encode(self),
        }
    }

    /// Returns the seal key if the shares unseal, and `None` if they only recover. `recovery` is the key from the
    /// operators' shares.
    pub fn open_by_shares(&self, recovery: &SealKey) -> Option<SealKey> {
        let copy = self.copies.iter().find(|copy| copy.kind == SHAMIR)?;
        recovery.unwrap_key(&copy.blob).filter(|key| key.check_key() == self.check_key)
    }

    /// Returns whether shares are one of the seals.
    pub(crate) fn has_shares_copy(&self) -> bool {
        self.copies.iter().any(|copy| copy.kind == SHAMIR)
    }

    /// Empties the copy of the shares, if there is one. It keeps the place, and the active node fills it.
    pub(crate) fn clear_shares_copy(mut self) -> AutoSeal {
        for copy in self.copies.iter_mut().filter(|copy| copy.kind == SHAMIR) {
            (copy.key_id, copy.blob) = Default::default();
        }
        self
    }

    /// Checks the seal key that a service has decrypted.
    ///
    /// # Errors
    /// If the key belongs to another seal.
    pub fn verify_seal_key(&self, unwrapped: &Zeroizing<Vec<u8>>) -> Result<SealKey, SealError> {
        let key = SealKey::from_slice(unwrapped)?;
        if key.check_key() == self.check_key { Ok(key) } else { Err(SealError::WrongKey) }
    }
}

/// Returns the check key of the seal key, which encrypts the root key. It changes together with the seal key.
///
/// # Errors
/// [`SealError::Record`] if the configuration cannot be read.
pub fn seal_check_key(config: &SealConfig) -> Result<[u8; 32], SealError> {
    Ok(AutoSeal::from_config(config)?.map_or(config.check_key, |auto| auto.check_key))
}

/// Returns the configuration for a node that is joining: it says how to decrypt the seal key, but lacks the root key.
///
/// # Errors
/// Like [`AutoSeal::from_config`].
pub fn without_root_key(config: &SealConfig) -> Result<SealConfig, SealError> {
    let wrapped_root_key = match AutoSeal::from_config(config)? {
        Some(auto) => codec::encode(&AutoSeal { root_key: Bytes::new(), ..auto }),
        None => Bytes::new(),
    };
    Ok(SealConfig { wrapped_root_key, ..config.clone() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seal::UnsealProgress;

    fn copy(key: &SealKey) -> SealKeyCopy {
        let blob = Bytes::copy_from_slice(key.danger_expose());
        SealKeyCopy::new("a", "static", WrappedKey { key_id: "k1".into(), context: "cluster".into(), blob })
    }

    #[test]
    fn recovery_shares_prove_rights_but_do_not_unseal() {
        let entropy = Entropy::seeded_u64(1);
        let (key, root) = (SealKey::generate(&entropy), RootKey::generate(&entropy));
        let (people, params) = (SealKey::generate(&entropy), ShareParams { shares: 3, threshold: 2 });
        let shares = crate::seal::init::split_seal_key(&people, params, &entropy);
        let config =
            AutoSeal::new(&key, &root, vec![copy(&key)], &entropy).config(RecoveryConfig::from_key(&people, params));
        assert_eq!((config.kind.as_str(), config.shares, config.threshold), ("static", 3, 2));
        let mut progress = UnsealProgress::new();
        for share in &shares[1..] {
            progress.add(&hex::encode(share.danger_expose()), &entropy).expect("a share");
        }
        let recovered = progress.combine(&config).expect("they fit").expect("they are enough");
        assert_eq!(recovered.unwrap_root(&config).err(), Some(SealError::WrongKey));
        assert!(key.unwrap_root(&config).expect("it opens").key().constant_time_eq(root.key()));
        assert_eq!(seal_check_key(&config), Ok(key.check_key()));
    }

    #[test]
    fn shares_as_one_of_several_seals_unseal_until_they_are_replaced() {
        let entropy = Entropy::seeded_u64(3);
        let [key, old, new] = std::array::from_fn(|_| SealKey::generate(&entropy));
        let stored = SharesKey::decode(&old.shares_key().encode(7)).expect("readable");
        for version in [7, 8] {
            let copies = vec![copy(&key), SealKeyCopy::by_shares(&key, &stored, version, &entropy)];
            let auto = AutoSeal::new(&key, &RootKey::generate(&entropy), copies, &entropy);
            assert!(auto.open_by_shares(&old).is_some() && auto.open_by_shares(&new).is_none());
            let auto = auto.clear_shares_copy();
            assert!(auto.open_by_shares(&old).is_none() && auto.has_shares_copy());
        }
        assert!(SharesKey::decode(&new.shares_key().encode(7)[1..]).is_none());
    }

    #[test]
    fn a_joiner_gets_the_seal_key_copies_but_not_the_root_key() {
        let entropy = Entropy::seeded_u64(2);
        let (key, root) = (SealKey::generate(&entropy), RootKey::generate(&entropy));
        let recovery = RecoveryConfig::none(&key);
        let auto = AutoSeal::new(&key, &root, vec![copy(&key)], &entropy);
        let parsed_seal = AutoSeal::from_config(&without_root_key(&auto.config(recovery)).expect("readable"));
        let parsed_seal = parsed_seal.expect("readable").expect("it is none of Shamir's");
        assert_eq!((parsed_seal.root_key.len(), &parsed_seal.copies), (0, &auto.copies));
        let unwrapped = Zeroizing::new(parsed_seal.copies[0].blob.to_vec());
        assert!(parsed_seal.verify_seal_key(&unwrapped).is_ok());
        let damaged = SealConfig { wrapped_root_key: Bytes::from_static(b"\x01\x02"), ..auto.config(recovery) };
        assert!(matches!(AutoSeal::from_config(&damaged), Err(SealError::Record(_))));
    }
}
