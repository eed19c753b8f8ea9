//! Checks a single share, so that a wrong one does not spoil those that others have entered.

use sha2::{Digest, Sha256};
use subtle::{Choice, ConstantTimeEq};

use holdfast_base::secret::Secret;

const DIGEST_BYTES: usize = 16;

/// A hash of each valid share. A share has 256 random bits, so its hash helps no more to guess it than the public check
/// key helps to guess the seal key. It is stored behind the barrier anyway.
#[derive(Clone)]
pub struct ShareVerifier(Vec<[u8; DIGEST_BYTES]>);

impl ShareVerifier {
    pub(super) fn new(shares: &[Secret]) -> ShareVerifier {
        ShareVerifier(shares.iter().map(|share| digest(share.danger_expose())).collect())
    }

    pub fn accepts(&self, share: &[u8]) -> bool {
        let found = digest(share);
        self.0.iter().fold(Choice::from(0), |any, known| any | known[..].ct_eq(&found[..])).into()
    }

    pub(super) fn as_bytes(&self) -> &[u8] {
        self.0.as_flattened()
    }

    pub(super) fn from_bytes(bytes: &[u8]) -> Option<ShareVerifier> {
        let (digests, rest) = bytes.as_chunks();
        (rest.is_empty() && !digests.is_empty()).then(|| ShareVerifier(digests.to_vec()))
    }
}

fn digest(share: &[u8]) -> [u8; DIGEST_BYTES] {
    let hash = Sha256::new().chain_update(b"holdfast seal 1: share verifier").chain_update(share).finalize();
    std::array::from_fn(|at| hash[at])
}
