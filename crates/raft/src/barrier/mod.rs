//! Encryption at rest. The [`Barrier`] has the keyring while the node is unsealed, and no keys while it is sealed.
//! Callers read and write plain values in a [`BarrierTxn`]; the [`Txn`] below it only gets ciphertext.
//!
//! The root key encrypts the [`Keyring`] (one AES-256-GCM key for each term), and the keyring encrypts the values. The
//! root key itself is not kept in memory. It is also stored encrypted by the keyring ([`RootKey::wrap_under`]), and
//! decrypted only for a rotation.

pub mod cipher;
pub mod keyring;
mod listing;
pub mod root;
mod storage_txn;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod txn;

use std::sync::Arc;

pub use keyring::{KeyInfo, Keyring};
pub use root::RootKey;
pub use storage_txn::{EncryptedValue, Txn};
pub use txn::{BarrierTxn, Change, NameHashing};

use holdfast_base::records::plain;
use holdfast_base::runtime::failpoint::mark;
use holdfast_base::runtime::{Entropy, UnixTime};
use holdfast_base::sync::RwLock;

/// The keyring of an unsealed node. Clones share the state.
#[derive(Clone, Default)]
pub struct Barrier(Arc<RwLock<Option<Arc<Keyring>>>>);

impl Barrier {
    pub fn new() -> Barrier {
        Barrier::default()
    }

    /// Returns the keyring. A caller can use it even after the node was sealed, so keep it only for one request.
    ///
    /// # Errors
    /// [`BarrierError::Sealed`].
    pub fn keyring(&self) -> Result<Arc<Keyring>, BarrierError> {
        self.0.read().clone().ok_or(BarrierError::Sealed)
    }

    /// Unseals the node, or replaces the keyring after a rotation.
    pub fn unseal(&self, keyring: Keyring) {
        *self.0.write() = Some(Arc::new(keyring));
    }

    /// Replaces the keyring by any other one, unless the node is sealed.
    pub fn replace(&self, keyring: Keyring) {
        if let Some(held) = &mut *self.0.write() {
            *held = Arc::new(keyring);
        }
    }

    /// Seals the node. Its keys are wiped when the last request that uses them ends.
    pub fn seal(&self) {
        *self.0.write() = None;
    }

    /// Takes the keyring after a rotation, unless the node was sealed or another thread has loaded a newer one meanwhile.
    pub fn advance(&self, newer: Keyring) {
        match &mut *self.0.write() {
            None => {}
            Some(present) if present.active() >= newer.active() => mark("newer-keyring-loaded-first"),
            Some(present) => *present = Arc::new(newer),
        }
    }
}

/// Returns `keyring` with a new active term, and the record to commit for it.
///
/// Only the record of the keyring changes, and the record of the root key must stay. A node with the present keyring
/// needs that record to decrypt the next keyring, and does not have the new term yet.
///
/// # Errors
/// Like [`Keyring::open`], if `root` is not the present record of the root key.
pub fn rotate(
    keyring: &Keyring,
    root: &plain::RootKey,
    entropy: &Entropy,
    now: UnixTime,
) -> Result<(Keyring, plain::Keyring), BarrierError> {
    let root = RootKey::unwrap_under(keyring, root)?;
    let next = keyring.rotate(entropy, now);
    let record = next.encrypt(&root, entropy);
    Ok((next, record))
}

/// The reason why the barrier did not encrypt or decrypt a value.
#[derive(Debug, thiserror::Error)]
pub enum BarrierError {
    /// The node is sealed.
    #[error("Vault is sealed")]
    Sealed,
    /// This node's keyring lacks the term, because the node has not applied the rotation yet.
    #[error("the keyring has no key for term {0}")]
    UnknownTerm(u32),
    /// The value is too short, or this build does not know its format.
    #[error("an encrypted record has an unknown format")]
    Format,
    /// The value was changed, belongs to another storage key, or the key is wrong.
    #[error("an encrypted record cannot be decrypted: it was changed, moved, or encrypted with another key")]
    Tampered,
    /// The value was decrypted, but this build cannot read the record.
    #[error(transparent)]
    Unreadable(#[from] holdfast_base::records::codec::UnreadableRecord),
    /// The storage engine failed.
    #[error(transparent)]
    Io(#[from] std::io::Error),
}

impl From<BarrierError> for holdfast_base::error::Error {
    fn from(error: BarrierError) -> Self {
        match error {
            BarrierError::Sealed => Self::Sealed,
            // The key was changed after the request began. The repeated request gets the new key.
            BarrierError::UnknownTerm(_) => {
                mark("key-rotated-during-request");
                Self::Conflict
            }
            BarrierError::Io(error) if holdfast_base::runtime::record_memory::is_refusal(&error) => {
                Self::TooMany { message: error.to_string(), headers: vec![("Retry-After", "1".to_string())] }
            }
            error => Self::Internal(error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_standby_follows_rotations_only_forward_and_while_unsealed() {
        let entropy = Entropy::seeded_u64(1);
        let root = RootKey::generate(&entropy);
        let first = Keyring::generate(&entropy, UnixTime(1));
        let barrier = Barrier::new();
        assert!(matches!(barrier.keyring(), Err(BarrierError::Sealed)));
        let wrapped = root.wrap_under(&first, &entropy);
        let (second, record) = rotate(&first, &wrapped, &entropy, UnixTime(2)).unwrap();
        let (third, _) = rotate(&second, &wrapped, &entropy, UnixTime(3)).unwrap();
        let load_second = || barrier.advance(Keyring::decrypt(&root, &record).unwrap());
        barrier.unseal(first);

        load_second();
        assert_eq!(barrier.keyring().unwrap().active(), 2);
        barrier.advance(third);
        load_second();
        assert_eq!(barrier.keyring().unwrap().active(), 3, "a late load does not replace a newer keyring");

        barrier.seal();
        load_second();
        assert!(barrier.keyring().is_err());
    }
}
