//! The root key encrypts the keyring. It is stored encrypted twice: by the seal, and by the keyring.

use super::cipher::Key;
use super::{BarrierError, Keyring};
use holdfast_base::records::plain;
use holdfast_base::records::schema::{self, Kind};
use holdfast_base::runtime::Entropy;

/// The root key. Keep it only while you use it.
pub struct RootKey(Key);

impl RootKey {
    pub fn generate(entropy: &Entropy) -> RootKey {
        RootKey(Key::generate(entropy))
    }

    /// Makes a key of 32 bytes. Returns `None` for any other length.
    pub fn from_slice(bytes: &[u8]) -> Option<RootKey> {
        Key::from_slice(bytes).map(RootKey)
    }

    pub fn key(&self) -> &Key {
        &self.0
    }

    /// Encrypts the root key with the keyring's active term. With this record an unsealed node can load the
    /// next keyring without its seal. The record is written by an init and together with a new root key;
    /// a rotation of the keyring does not change it ([`super::rotate`]).
    pub fn wrap_under(&self, keyring: &Keyring, entropy: &Entropy) -> plain::RootKey {
        let sealed = keyring.seal(entropy, &schema::key(Kind::RootKey, b""), self.0.danger_expose());
        plain::RootKey { term: sealed.term, sealed: sealed.bytes }
    }

    /// Reverses [`RootKey::wrap_under`].
    ///
    /// # Errors
    /// Like [`Keyring::open`].
    pub fn unwrap_under(keyring: &Keyring, stored: &plain::RootKey) -> Result<RootKey, BarrierError> {
        let bytes = keyring.open(&schema::key(Kind::RootKey, b""), &stored.sealed)?;
        RootKey::from_slice(&bytes).ok_or(BarrierError::Format)
    }
}
