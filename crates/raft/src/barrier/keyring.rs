//! The keyring contains one AES-256-GCM key for each term. The active term encrypts new values; older terms only
//! decrypt.
//!
//! An encrypted value is a format byte, the term (u32, big-endian), a random nonce of 96 bits, the ciphertext and the
//! tag. The whole storage key is associated data, so a value can only be decrypted under the key that it was written
//! to.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use aes_gcm::Aes256Gcm;
use bytes::Bytes;
use zeroize::Zeroizing;

use super::cipher::{self, Key};
use super::{BarrierError, RootKey};
use crate::barrier::EncryptedValue;
use holdfast_base::records::plain;
use holdfast_base::records::schema::{self, Kind};
use holdfast_base::runtime::{Entropy, UnixTime};

/// The keyring. It has no `Debug`, and its keys are wiped when dropped.
pub struct Keyring {
    active: u32,
    terms: BTreeMap<u32, Arc<TermKey>>,
}

/// A term, with its key already expanded.
struct TermKey {
    key: Key,
    cipher: Aes256Gcm,
    installed: UnixTime,
}

/// Public facts about the active key (`sys/key-status`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyInfo {
    pub term: u32,
    pub installed: UnixTime,
}

impl Keyring {
    /// Returns a keyring with a random key for term 1.
    pub fn generate(entropy: &Entropy, now: UnixTime) -> Keyring {
        Keyring { active: 1, terms: BTreeMap::from([(1, Arc::new(TermKey::new(Key::generate(entropy), now)))]) }
    }

    /// Returns a copy of this keyring with a new active term.
    ///
    /// # Panics
    /// After 2^32 rotations.
    #[must_use]
    pub fn rotate(&self, entropy: &Entropy, now: UnixTime) -> Keyring {
        let active = self.active.checked_add(1).expect("fewer than 2^32 rotations");
        let mut terms = self.terms.clone();
        terms.insert(active, Arc::new(TermKey::new(Key::generate(entropy), now)));
        Keyring { active, terms }
    }

    pub fn active(&self) -> u32 {
        self.active
    }

    pub fn info(&self) -> KeyInfo {
        KeyInfo { term: self.active, installed: self.terms[&self.active].installed }
    }

    /// Returns the public fingerprint of the active key. The term is no such name: a recovery may use it again.
    pub fn active_fingerprint(&self) -> u64 {
        self.terms[&self.active].fingerprint()
    }

    /// Returns the fingerprints of all keys.
    pub fn fingerprints(&self) -> BTreeSet<u64> {
        self.terms.values().map(|term| term.fingerprint()).collect()
    }

    /// Encrypts a value with the active term; `key` is its storage key.
    pub fn seal(&self, entropy: &Entropy, key: &[u8], plaintext: &[u8]) -> EncryptedValue {
        let mut header = [FORMAT; HEADER];
        header[1..].copy_from_slice(&self.active.to_be_bytes());
        let bytes = cipher::encrypt(&self.terms[&self.active].cipher, entropy, key, plaintext, &header);
        EncryptedValue { term: self.active, bytes: bytes.into() }
    }

    /// Returns whether `stored` is `plaintext`, encrypted with the active term.
    pub(super) fn is_sealed_now(&self, key: &[u8], stored: &[u8], plaintext: &[u8]) -> bool {
        stored.get(1..HEADER) == Some(&self.active.to_be_bytes()[..])
            && stored.len() == HEADER + cipher::NONCE + cipher::TAG + plaintext.len()
            && self.open(key, stored).is_ok_and(|opened| opened[..] == *plaintext)
    }

    /// Decrypts the value that is stored under `key`.
    ///
    /// # Errors
    /// If the format or the term is unknown, or the value was changed or encrypted for another storage key.
    pub fn open(&self, key: &[u8], stored: &[u8]) -> Result<Zeroizing<Vec<u8>>, BarrierError> {
        let (header, rest) = stored.split_at_checked(HEADER).ok_or(BarrierError::Format)?;
        if header[0] != FORMAT {
            return Err(BarrierError::Format);
        }
        let term = u32::from_be_bytes([header[1], header[2], header[3], header[4]]);
        let term = self.terms.get(&term).ok_or(BarrierError::UnknownTerm(term))?;
        cipher::decrypt(&term.cipher, key, rest).ok_or(BarrierError::Tampered)
    }

    /// Encrypts the keyring with the root key, for storage.
    pub fn encrypt(&self, root: &RootKey, entropy: &Entropy) -> plain::Keyring {
        let encrypted = root.key().encrypt(entropy, &associated_data(self.active), &self.serialize());
        plain::Keyring { active: self.active, encrypted: encrypted.into() }
    }

    /// Reverses [`Keyring::encrypt`].
    ///
    /// # Errors
    /// [`BarrierError::Tampered`] if the root key is another one or the record was changed; [`BarrierError::Format`] if
    /// this build does not know the format of the keyring.
    pub fn decrypt(root: &RootKey, stored: &plain::Keyring) -> Result<Keyring, BarrierError> {
        let bytes =
            root.key().decrypt(&associated_data(stored.active), &stored.encrypted).ok_or(BarrierError::Tampered)?;
        Keyring::deserialize(&bytes).filter(|keyring| keyring.active == stored.active).ok_or(BarrierError::Format)
    }

    /// Encodes the keyring: format byte, active term, and then term, installation time and key of each term, all
    /// big-endian. Allocates only once, so that no copy of the keys is left in memory.
    fn serialize(&self) -> Zeroizing<Vec<u8>> {
        let mut out = Zeroizing::new(Vec::with_capacity(HEADER + self.terms.len() * TERM));
        out.push(FORMAT);
        out.extend_from_slice(&self.active.to_be_bytes());
        for (number, term) in &self.terms {
            out.extend_from_slice(&number.to_be_bytes());
            out.extend_from_slice(&term.installed.0.to_be_bytes());
            out.extend_from_slice(term.key.danger_expose());
        }
        out
    }

    fn deserialize(bytes: &[u8]) -> Option<Keyring> {
        let (header, rest) = bytes.split_at_checked(HEADER)?;
        if header[0] != FORMAT || rest.len() % TERM != 0 {
            return None;
        }
        let active = u32::from_be_bytes(header[1..].try_into().ok()?);
        let mut terms = BTreeMap::new();
        for entry in rest.chunks_exact(TERM) {
            let number = u32::from_be_bytes(entry[..4].try_into().ok()?);
            let installed = UnixTime(i64::from_be_bytes(entry[4..12].try_into().ok()?));
            terms.insert(number, Arc::new(TermKey::new(Key::from_slice(&entry[12..])?, installed)));
        }
        terms.contains_key(&active).then_some(Keyring { active, terms })
    }
}

impl TermKey {
    fn new(key: Key, installed: UnixTime) -> TermKey {
        let cipher = key.cipher();
        TermKey { key, cipher, installed }
    }

    fn fingerprint(&self) -> u64 {
        let hash = blake3::derive_key("holdfast 1: fingerprint of a keyring term", self.key.danger_expose());
        u64::from_be_bytes(std::array::from_fn(|at| hash[at]))
    }
}

/// Returns the associated data of the encrypted keyring: its storage key and its active term.
fn associated_data(active: u32) -> Bytes {
    schema::key(Kind::Keyring, &active.to_be_bytes())
}

const FORMAT: u8 = 1;
const HEADER: usize = 1 + 4;
const TERM: usize = 4 + 8 + 32;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn entropy() -> Entropy {
        Entropy::seeded_u64(42)
    }

    #[test]
    fn values_of_older_terms_can_still_be_decrypted() {
        let first = Keyring::generate(&entropy(), UnixTime(5));
        let old = first.seal(&entropy(), b"k", b"v");
        let second = first.rotate(&entropy(), UnixTime(9));
        assert_eq!(second.info(), KeyInfo { term: 2, installed: UnixTime(9) });
        assert_eq!(second.open(b"k", &old.bytes).unwrap().as_slice(), b"v");
        let new = second.seal(&entropy(), b"k", b"v");
        assert_eq!(new.term, 2);
        assert!(matches!(first.open(b"k", &new.bytes), Err(BarrierError::UnknownTerm(2))));
    }

    #[test]
    fn the_encrypted_keyring_is_bound_to_root_key_and_term() {
        let root = RootKey::generate(&entropy());
        let keyring = Keyring::generate(&entropy(), UnixTime(5)).rotate(&entropy(), UnixTime(6));
        let value = keyring.seal(&entropy(), b"k", b"v");
        let stored = keyring.encrypt(&root, &entropy());
        let back = Keyring::decrypt(&root, &stored).unwrap();
        assert_eq!(back.info(), keyring.info());
        assert_eq!(back.open(b"k", &value.bytes).unwrap().as_slice(), b"v");

        let other = Entropy::seeded_u64(1);
        assert!(matches!(Keyring::decrypt(&RootKey::generate(&other), &stored), Err(BarrierError::Tampered)));
        let lowered = plain::Keyring { active: 1, ..stored };
        assert!(matches!(Keyring::decrypt(&root, &lowered), Err(BarrierError::Tampered)));
    }

    proptest! {
        #[test]
        fn encrypted_values_can_be_decrypted(key: Vec<u8>, value: Vec<u8>, seed: u64) {
            let entropy = Entropy::seeded_u64(seed);
            let keyring = Keyring::generate(&entropy, UnixTime(0));
            let sealed = keyring.seal(&entropy, &key, &value);
            prop_assert_eq!(sealed.bytes.len(), HEADER + cipher::NONCE + value.len() + cipher::TAG);
            let opened = keyring.open(&key, &sealed.bytes).unwrap();
            prop_assert_eq!(opened.as_slice(), value.as_slice());
        }

        #[test]
        fn a_changed_value_cannot_be_decrypted(value: Vec<u8>, at: prop::sample::Index, bit in 0..8u32) {
            let keyring = Keyring::generate(&entropy(), UnixTime(0));
            let mut bytes = keyring.seal(&entropy(), b"key", &value).bytes.to_vec();
            let at = at.index(bytes.len());
            bytes[at] ^= 1 << bit;
            prop_assert!(keyring.open(b"key", &bytes).is_err());
        }

        #[test]
        fn a_value_cannot_be_decrypted_under_another_storage_key(a: Vec<u8>, b: Vec<u8>, value: Vec<u8>) {
            prop_assume!(a != b);
            let keyring = Keyring::generate(&entropy(), UnixTime(0));
            let sealed = keyring.seal(&entropy(), &a, &value);
            prop_assert!(matches!(keyring.open(&b, &sealed.bytes), Err(BarrierError::Tampered)));
        }

        #[test]
        fn garbage_is_an_error(key: Vec<u8>, bytes: Vec<u8>) {
            let keyring = Keyring::generate(&entropy(), UnixTime(0));
            prop_assert!(keyring.open(&key, &bytes).is_err());
            prop_assert!(Keyring::deserialize(&bytes).is_none() || bytes.len() >= HEADER + TERM);
        }
    }
}
