//! Replaces the shares, and with them the seal key. If services unseal the cluster, the shares are those of the recovery
//! key, and the seal key is not part of the result.

use bytes::Bytes;

use super::auto::{AutoSeal, RecoveryConfig};
use super::{ChallengeKey, SealKey, ShareParams, SharesKey, init};
use holdfast_base::records::plain::SealConfig;
use holdfast_base::runtime::Entropy;
use holdfast_base::secret::Secret;
use holdfast_raft::barrier::RootKey;

/// The result of a rekey. Only the client that requested it gets the shares.
pub struct RekeyResult {
    pub shares: Vec<Secret>,
    /// Records of the new seal, to be committed.
    pub seal: NewSeal,
}

pub struct NewSeal {
    /// The seal configuration, with the encrypted root key.
    pub config: SealConfig,
    /// The root key in `config`; `None` if the present one stays.
    pub root: Option<RootKey>,
    /// The encrypted root key of the seal that this one replaces.
    replaced_root: Bytes,
    /// Encrypts the challenges for joining nodes from now on; `None` if the seal key stays.
    pub challenge_key: Option<ChallengeKey>,
    /// Encrypts seal keys for the new shares from now on.
    pub shares_key: SharesKey,
}

impl NewSeal {
    /// Returns the configuration that replaces `present`. New shares may wait up to a day for their verification. If
    /// services have encrypted the seal key again meanwhile, their copies are kept. Returns `None` if the cluster has
    /// meanwhile changed from shares to services or back.
    ///
    /// # Errors
    /// If a record cannot be read.
    pub fn config_after(&self, present: &SealConfig) -> Result<Option<SealConfig>, super::SealError> {
        Ok(match (AutoSeal::from_config(present)?, AutoSeal::from_config(&self.config)?) {
            (None, None) => (present.wrapped_root_key == self.replaced_root).then(|| self.config.clone()),
            (Some(present), Some(_)) => {
                Some(present.clear_shares_copy().config(RecoveryConfig::from_config(&self.config)))
            }
            _ => None,
        })
    }
}

/// Creates a new seal key, which encrypts `root`, or else the root key of `present`. `key` is the present seal key.
///
/// # Errors
/// [`super::SealError::WrongKey`] if `key` is not the present seal key.
pub fn rekey(
    key: &SealKey,
    present: &SealConfig,
    root: Option<RootKey>,
    params: ShareParams,
    entropy: &Entropy,
) -> Result<RekeyResult, super::SealError> {
    let new = SealKey::generate(entropy);
    if let Some(auto) = AutoSeal::from_config(present)? {
        key.verify(present)?;
        return Ok(build_recovery_rekey(&auto, &new, params, entropy));
    }
    let present_root = key.unwrap_root(present)?;
    let config = new.wrap_root(root.as_ref().unwrap_or(&present_root), params, entropy);
    let shares = init::split_seal_key(&new, params, entropy);
    let (replaced_root, challenge_key) = (present.wrapped_root_key.clone(), Some(new.challenge_key()));
    let seal = NewSeal { config, root, replaced_root, challenge_key, shares_key: new.shares_key_for(&shares) };
    Ok(RekeyResult { shares, seal })
}

/// Creates the first recovery shares of a cluster that services unseal and that was initialised without any.
///
/// # Errors
/// [`super::SealError::WrongKey`] if operators' shares unseal the cluster.
pub fn create_recovery_shares(
    present: &SealConfig,
    params: ShareParams,
    entropy: &Entropy,
) -> Result<RekeyResult, super::SealError> {
    let auto = AutoSeal::from_config(present)?.ok_or(super::SealError::WrongKey)?;
    Ok(build_recovery_rekey(&auto, &SealKey::generate(entropy), params, entropy))
}

fn build_recovery_rekey(auto: &AutoSeal, new: &SealKey, params: ShareParams, entropy: &Entropy) -> RekeyResult {
    let config = auto.config(RecoveryConfig::from_key(new, params));
    let shares = init::split_seal_key(new, params, entropy);
    let seal = NewSeal {
        config,
        root: None,
        replaced_root: Bytes::new(),
        challenge_key: None,
        shares_key: new.shares_key_for(&shares),
    };
    RekeyResult { shares, seal }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seal::auto::SealKeyCopy;
    use crate::seal::kms::WrappedKey;
    use crate::seal::{SealError, UnsealProgress};

    #[test]
    fn only_the_new_shares_decrypt_the_root_key() {
        let entropy = Entropy::seeded_u64(1);
        let (old, root) = (SealKey::generate(&entropy), RootKey::generate(&entropy));
        let present = old.wrap_root(&root, ShareParams { shares: 1, threshold: 1 }, &entropy);
        for (shares, threshold) in [(1, 1), (3, 2), (5, 5)] {
            let made = rekey(&old, &present, None, ShareParams { shares, threshold }, &entropy).expect("it opens");
            let config = &made.seal.config;
            assert_eq!((made.shares.len(), config.shares, config.threshold), (shares.into(), shares, threshold));
            let mut progress = UnsealProgress::new();
            for share in made.shares.iter().rev().take(threshold.into()) {
                progress.add(&hex::encode(share.danger_expose()), &entropy).expect("a share");
            }
            let key = progress.combine(config).expect("they fit").expect("they are enough");
            assert!(key.unwrap_root(config).expect("it opens").key().constant_time_eq(root.key()));
            let challenge_key = made.seal.challenge_key.expect("another one");
            assert_eq!(key.challenge_key().danger_expose(), challenge_key.danger_expose());
            assert_eq!(old.unwrap_root(config).err(), Some(SealError::WrongKey));
            assert_eq!(
                rekey(&old, config, None, ShareParams { shares, threshold }, &entropy).err(),
                Some(SealError::WrongKey)
            );
        }
    }

    #[test]
    fn new_recovery_shares_keep_the_latest_copies_of_the_seal_key() {
        let entropy = Entropy::seeded_u64(2);
        let [key, next] = std::array::from_fn(|_| SealKey::generate(&entropy));
        let (root, params) = (RootKey::generate(&entropy), ShareParams { shares: 3, threshold: 2 });
        let copy = |key_id: &str| {
            let wrapped = WrappedKey { key_id: key_id.into(), context: String::new(), blob: Bytes::new() };
            SealKeyCopy::new("a", "static", wrapped)
        };
        let present = AutoSeal::new(&key, &root, vec![copy("k1")], &entropy).config(RecoveryConfig::none(&key));
        let made = create_recovery_shares(&present, params, &entropy).expect("services open it");
        let renewed = AutoSeal::new(&next, &root, vec![copy("k2")], &entropy).config(RecoveryConfig::none(&key));
        let stored = made.seal.config_after(&renewed).expect("readable").expect("services still open it");
        let auto = AutoSeal::from_config(&stored).expect("readable").expect("services open it");
        assert_eq!((auto.copies[0].key_id.as_str(), auto.check_key), ("k2", next.check_key()));
        assert_eq!((stored.shares, stored.threshold, stored.check_key), (3, 2, made.seal.config.check_key));
        let by_people = key.wrap_root(&root, params, &entropy);
        assert!(made.seal.config_after(&by_people).expect("readable").is_none());
        assert!(create_recovery_shares(&by_people, params, &entropy).is_err());
    }
}
