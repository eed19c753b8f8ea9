//! Seals protect the root key. A [`SealKey`] encrypts the root key. Operators have shares of this seal key, or
//! services store it encrypted ([`auto`]). So both keys can be replaced while all encrypted values stay as they are.
//!
//! Only [`kms`] does I/O: [`init::init`] creates a cluster's first records, [`UnsealProgress`] collects shares.

pub mod auto;
pub mod foreign;
pub mod init;
pub mod key;
pub mod kms;
pub mod params;
pub mod pgp;
pub mod rekey;
pub mod shamir;
pub mod unseal;
mod verifier;

pub use init::{ClusterKey, InitResult, init};
pub use key::{ChallengeKey, SealKey, SharesKey};
pub use params::ShareParams;
pub use rekey::rekey;
pub use unseal::UnsealProgress;
pub use verifier::ShareVerifier;

use shamir::ShamirError;

/// Errors of seals. Clients of the Vault API know these texts.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SealError {
    /// The parameters of an init are invalid.
    #[error("{0}")]
    Params(String),
    /// The record of the encrypted seal keys cannot be read.
    #[error("{0}")]
    Record(String),
    /// A request to unseal without a share.
    #[error("'key' must be specified in request body as JSON, or 'reset' set to true")]
    NoShare,
    #[error("'key' must be a valid hex or base64 string")]
    NotHexOrBase64,
    #[error("invalid key: key is shorter than minimum {} bytes", unseal::SHARE_MIN)]
    TooShort,
    #[error("invalid key: key is longer than maximum {} bytes", unseal::SHARE_MAX)]
    TooLong,
    #[error("invalid key: failed to compute combined key: {0}")]
    Combine(#[from] ShamirError),
    /// The combined shares do not have the size of a seal key.
    #[error("invalid key: failed to setup unseal key: invalid key size {0}")]
    KeySize(usize),
    /// The key is not the present seal key of this cluster.
    #[error(
        "unable to retrieve stored keys: invalid key: failed to decrypt keys from storage: cipher: message \
         authentication failed: a share is mistyped, replaced by a rekey, or of another cluster"
    )]
    WrongKey,
}

impl From<SealError> for holdfast_base::error::Error {
    fn from(error: SealError) -> Self {
        Self::invalid(error.to_string())
    }
}
