//! Collects shares until they unseal the node.
//!
//! A node accepts shares before it can use them: before it has joined, or while it does not know the present seal
//! configuration because it is behind the cluster. The shares stay here (a *pending unseal*) until
//! [`UnsealProgress::combine`] can check them. A reset or the end of the process deletes them.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use zeroize::Zeroizing;

use super::{SealError, SealKey, ShareVerifier, SharesKey, shamir};
use holdfast_base::records::plain::SealConfig;
use holdfast_base::runtime::Entropy;
use holdfast_base::secret::Secret;

/// The shares of one attempt to unseal.
#[derive(Default)]
pub struct UnsealProgress {
    shares: Vec<Secret>,
    nonce: String,
}

impl UnsealProgress {
    pub fn new() -> UnsealProgress {
        UnsealProgress::default()
    }

    /// Adds a share in hex or base64. The first share of an attempt creates its nonce. A share that was added before
    /// changes nothing.
    ///
    /// # Errors
    /// If the text cannot be a share; the attempt continues.
    pub fn add(&mut self, text: &str, entropy: &Entropy) -> Result<(), SealError> {
        let share = decode(text)?;
        if self.shares.iter().any(|known| known.constant_time_eq(share.danger_expose())) {
            return Ok(());
        }
        // Limits the memory that requests can take: a seal has at most 255 shares.
        if self.shares.len() >= usize::from(u8::MAX) {
            self.reset();
        }
        if self.shares.is_empty() {
            self.nonce = entropy.uuid();
        }
        self.shares.push(share);
        Ok(())
    }

    /// Checks a share without adding it.
    ///
    /// # Errors
    /// If the text is no valid share.
    pub fn verify(text: &str, verifier: &ShareVerifier) -> Result<(), SealError> {
        if verifier.accepts(decode(text)?.danger_expose()) { Ok(()) } else { Err(SealError::WrongKey) }
    }

    pub fn reset(&mut self) {
        *self = UnsealProgress::default();
    }

    pub fn count(&self) -> usize {
        self.shares.len()
    }

    /// Returns the id of this attempt; empty if there are no shares.
    pub fn nonce(&self) -> &str {
        &self.nonce
    }

    /// Decodes a share of any size.
    ///
    /// # Errors
    /// If the text is empty, or neither hex nor base64.
    pub fn decode_share(text: &str) -> Result<Zeroizing<Vec<u8>>, SealError> {
        let text = text.trim();
        if text.is_empty() {
            return Err(SealError::NoShare);
        }
        let bytes = hex::decode(text).or_else(|_| STANDARD.decode(text)).map_err(|_| SealError::NotHexOrBase64)?;
        Ok(Zeroizing::new(bytes))
    }

    /// Returns whether there are enough shares for `config`. If `config` may be out of date, use this only to decide
    /// whether to report a pending unseal.
    pub fn is_complete(&self, config: &SealConfig) -> bool {
        self.shares.len() >= usize::from(config.threshold.max(1))
    }

    /// Combines the shares. Returns `None` if there are not enough of them. `config` must be up to date. Call this
    /// after each share once the node has caught up with the cluster, and also when the node has just caught up and
    /// shares are pending.
    ///
    /// # Errors
    /// If there are enough shares but they do not unseal. After an error, as after a success, the attempt is over.
    pub fn combine(&mut self, config: &SealConfig) -> Result<Option<SealKey>, SealError> {
        Ok(self.combine_with_verifier(config)?.map(|(key, _)| key))
    }

    /// Like [`UnsealProgress::combine`]. Also returns a verifier that accepts the shares which were not entered.
    ///
    /// # Errors
    /// As [`UnsealProgress::combine`].
    pub fn combine_with_verifier(&mut self, config: &SealConfig) -> Result<Option<(SealKey, SharesKey)>, SealError> {
        if !self.is_complete(config) {
            return Ok(None);
        }
        let shares = std::mem::take(self).shares;
        let is_whole = shares.len() == 1 && config.threshold <= 1;
        let key = match is_whole {
            true => SealKey::from_slice(shares[0].danger_expose())?,
            false => SealKey::from_slice(shamir::combine(&shares)?.danger_expose())?,
        };
        key.verify(config)?;
        let shares_key = key.shares_key_for(&if is_whole { shares } else { shamir::all_shares(&shares) });
        Ok(Some((key, shares_key)))
    }
}

fn decode(text: &str) -> Result<Secret, SealError> {
    let bytes = UnsealProgress::decode_share(text)?;
    match bytes.len() {
        ..SHARE_MIN => Err(SealError::TooShort),
        SHARE_MIN..=SHARE_MAX => Ok(Secret::new(bytes.to_vec())),
        _ => Err(SealError::TooLong),
    }
}

/// Minimum number of bytes of a share; shorter texts are refused at once.
pub(super) const SHARE_MIN: usize = 16;
/// Maximum number of bytes of a share: one for each byte of the seal key, and x.
pub(super) const SHARE_MAX: usize = 33;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seal::ShareParams;
    use holdfast_raft::barrier::RootKey;

    struct Cluster {
        config: SealConfig,
        shares: Vec<String>,
    }

    fn cluster(seed: u64, shares: u8, threshold: u8) -> Cluster {
        let entropy = Entropy::seeded_u64(seed);
        let key = SealKey::generate(&entropy);
        let config = key.wrap_root(&RootKey::generate(&entropy), ShareParams { shares, threshold }, &entropy);
        let parts = crate::seal::init::split_seal_key(&key, ShareParams { shares, threshold }, &entropy);
        Cluster { config, shares: parts.iter().map(|part| hex::encode(part.danger_expose())).collect() }
    }

    /// Adds a share and resolves at once, like a node that has caught up.
    fn add_and_combine(progress: &mut UnsealProgress, share: &str, cluster: &Cluster) -> Result<bool, String> {
        progress.add(share, &Entropy::seeded_u64(9)).map_err(|error| error.to_string())?;
        progress.combine(&cluster.config).map(|key| key.is_some()).map_err(|error| error.to_string())
    }

    #[test]
    fn enough_different_shares_unseal() {
        let a = cluster(1, 5, 3);
        let mut progress = UnsealProgress::new();
        assert_eq!((progress.count(), progress.nonce()), (0, ""));
        assert_eq!(add_and_combine(&mut progress, &a.shares[4], &a), Ok(false));
        let nonce = progress.nonce().to_string();
        assert_eq!(nonce.len(), 36);
        assert_eq!(add_and_combine(&mut progress, &a.shares[4].to_uppercase(), &a), Ok(false));
        assert_eq!((progress.count(), progress.nonce()), (1, nonce.as_str()));
        let base64 = STANDARD.encode(hex::decode(&a.shares[0]).unwrap());
        assert_eq!(add_and_combine(&mut progress, &base64, &a), Ok(false));
        assert_eq!(progress.count(), 2);
        assert_eq!(add_and_combine(&mut progress, &a.shares[2], &a), Ok(true));
        assert_eq!((progress.count(), progress.nonce()), (0, ""));
    }

    #[test]
    fn enough_shares_give_a_verifier_for_all_shares() {
        for (shares, threshold) in [(1, 1), (2, 2), (5, 3), (255, 7)] {
            let (own, other) = (cluster(1, shares, threshold), cluster(2, shares, threshold));
            let mut progress = UnsealProgress::new();
            own.shares[..threshold.into()]
                .iter()
                .for_each(|share| progress.add(share, &Entropy::seeded_u64(9)).unwrap());
            let verifier = progress.combine_with_verifier(&own.config).unwrap().unwrap().1.verifier.unwrap();
            assert!(own.shares.iter().all(|share| UnsealProgress::verify(share, &verifier).is_ok()));
            assert!(other.shares.iter().all(|share| UnsealProgress::verify(share, &verifier).is_err()));
        }
    }

    #[test]
    fn a_single_share_is_the_key() {
        let a = cluster(2, 1, 1);
        assert_eq!(a.shares[0].len(), 64);
        assert_eq!(add_and_combine(&mut UnsealProgress::new(), &a.shares[0], &a), Ok(true));
        assert!(
            add_and_combine(&mut UnsealProgress::new(), &"ab".repeat(32), &a).unwrap_err().contains("another cluster")
        );
    }

    #[test]
    fn wrong_shares_end_the_attempt_with_the_error_of_the_api() {
        let (a, b) = (cluster(1, 3, 2), cluster(2, 3, 2));
        let end = |shares: [&str; 2]| {
            let mut progress = UnsealProgress::new();
            assert_eq!(add_and_combine(&mut progress, shares[0], &a), Ok(false));
            let error = add_and_combine(&mut progress, shares[1], &a).unwrap_err();
            assert_eq!(progress.count(), 0);
            error
        };
        assert!(end([&a.shares[0], &b.shares[0]]).starts_with(
            "unable to retrieve stored keys: invalid key: failed to decrypt keys from storage: cipher: message \
             authentication failed"
        ));
        assert_eq!(
            end([&a.shares[0], &"ab".repeat(20)]),
            "invalid key: failed to compute combined key: all parts must be the same length"
        );
        let same_x = format!("{}{}", "11".repeat(32), &a.shares[0][64..]);
        assert_eq!(
            end([&a.shares[0], &same_x]),
            "invalid key: failed to compute combined key: duplicate part detected"
        );
        assert_eq!(
            end([&"ab".repeat(32), &"ac".repeat(32)]),
            "invalid key: failed to setup unseal key: invalid key size 31"
        );
    }

    #[test]
    fn bad_texts_do_not_end_the_attempt() {
        let a = cluster(1, 3, 2);
        let mut progress = UnsealProgress::new();
        add_and_combine(&mut progress, &a.shares[0], &a).unwrap();
        for (text, error) in [
            ("", "'key' must be specified in request body as JSON, or 'reset' set to true"),
            ("zz!", "'key' must be a valid hex or base64 string"),
            ("abababab", "invalid key: key is shorter than minimum 16 bytes"),
            (&"ab".repeat(34), "invalid key: key is longer than maximum 33 bytes"),
        ] {
            assert_eq!(add_and_combine(&mut progress, text, &a), Err(error.to_string()));
        }
        assert_eq!(add_and_combine(&mut progress, &a.shares[1], &a), Ok(true));
    }

    #[test]
    fn pending_shares_wait_for_the_present_configuration() {
        let (old, new) = (cluster(1, 3, 2), cluster(2, 5, 3));
        let mut progress = UnsealProgress::new();
        let entropy = Entropy::seeded_u64(5);
        for share in &new.shares[..2] {
            progress.add(share, &entropy).unwrap();
        }
        // The node's own configuration is out of date, with a threshold of two.
        assert!(progress.is_complete(&old.config));
        assert!(!progress.is_complete(&new.config));
        assert!(progress.combine(&new.config).unwrap().is_none());
        progress.add(&new.shares[2], &entropy).unwrap();
        progress.add(&new.shares[3], &entropy).unwrap();
        let key = progress.combine(&new.config).unwrap().unwrap();
        assert!(key.unwrap_root(&new.config).is_ok());

        progress.add(&old.shares[0], &entropy).unwrap();
        progress.reset();
        assert_eq!((progress.count(), progress.nonce()), (0, ""));
    }
}
