//! The seal key, and the keys derived from it (HKDF-SHA-256, RFC 5869). One encrypts the root key. An Ed25519 key
//! lets sealed nodes verify shares, and signatures that remove a seal record. One encrypts the challenges for joining
//! nodes.

use bytes::Bytes;
use ed25519_dalek::{Signer, SigningKey, VerifyingKey};
use hkdf::Hkdf;
use sha2::Sha256;
use zeroize::Zeroizing;

use super::auto::AutoSeal;
use super::{SealError, ShareParams, ShareVerifier};
use holdfast_base::records::plain::{self, SealConfig};
use holdfast_base::runtime::Entropy;
use holdfast_base::secret::Secret;
use holdfast_raft::barrier::RootKey;
use holdfast_raft::barrier::cipher::Key;
use holdfast_raft::grant::SignatureBytes;

/// The 32 bytes that are split into shares. The key has no `Debug`, and is wiped when dropped.
#[derive(Clone)]
pub struct SealKey(Key);

impl SealKey {
    pub fn generate(entropy: &Entropy) -> SealKey {
        SealKey(Key::generate(entropy))
    }

    /// Reads the combined shares.
    ///
    /// # Errors
    /// [`SealError::KeySize`] unless there are 32 bytes.
    pub fn from_slice(bytes: &[u8]) -> Result<SealKey, SealError> {
        Key::from_slice(bytes).map(SealKey).ok_or(SealError::KeySize(bytes.len()))
    }

    /// Returns the bytes, for splitting the key into shares.
    pub(crate) fn danger_expose(&self) -> &[u8; 32] {
        self.0.danger_expose()
    }

    /// Encrypts `root`, and returns the seal configuration to store.
    pub fn wrap_root(&self, root: &RootKey, params: ShareParams, entropy: &Entropy) -> SealConfig {
        SealConfig {
            kind: SHAMIR.to_string(),
            shares: params.shares,
            threshold: params.threshold,
            check_key: self.check_key(),
            wrapped_root_key: self.wrap(root, entropy),
        }
    }

    /// Encrypts `root`.
    pub(super) fn wrap(&self, root: &RootKey, entropy: &Entropy) -> Bytes {
        let context = wrap_context(&self.check_key());
        self.derive(WRAP).encrypt(entropy, &context, root.key().danger_expose()).into()
    }

    /// Returns the key that encrypts other seal keys for the holders of this key's shares.
    pub fn shares_key(&self) -> SharesKey {
        SharesKey { key: self.derive(COPY), check_key: self.check_key(), verifier: None }
    }

    /// Like [`SealKey::shares_key`], with a verifier for these shares of this key.
    pub(super) fn shares_key_for(&self, shares: &[Secret]) -> SharesKey {
        SharesKey { verifier: Some(ShareVerifier::new(shares)), ..self.shares_key() }
    }

    /// Reverses [`SharesKey::wrap`]. Returns `None` if another key encrypted it.
    pub(super) fn unwrap_key(&self, wrapped: &[u8]) -> Option<SealKey> {
        let key = self.decrypt_agreed(COPY, wrapped).or_else(|| self.derive(COPY).decrypt(COPY, wrapped))?;
        SealKey::from_slice(&key).ok()
    }

    /// Reverses [`SharesKey::encrypt_agreed`].
    fn decrypt_agreed(&self, context: &[u8], bytes: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
        let (sender, encrypted) = bytes.split_first_chunk()?;
        agree(&self.derive(COPY), &self.signing_key(), sender, sender)?.decrypt(context, encrypted)
    }

    /// Decrypts the root key of `config`.
    ///
    /// # Errors
    /// [`SealError::WrongKey`] if this is not the seal key of `config`, or the record was changed.
    pub fn unwrap_root(&self, config: &SealConfig) -> Result<RootKey, SealError> {
        let (check_key, wrapped) = match AutoSeal::from_config(config)? {
            Some(auto) => (auto.check_key, auto.root_key),
            None => (config.check_key, config.wrapped_root_key.clone()),
        };
        if self.check_key() != check_key {
            return Err(SealError::WrongKey);
        }
        let context = wrap_context(&check_key);
        let root = self.derive(WRAP).decrypt(&context, &wrapped).or_else(|| self.decrypt_agreed(&context, &wrapped));
        root.and_then(|root| RootKey::from_slice(&root)).ok_or(SealError::WrongKey)
    }

    /// Checks that this is the key whose shares `config` describes. A sealed node can check that too.
    ///
    /// # Errors
    /// [`SealError::WrongKey`].
    pub fn verify(&self, config: &SealConfig) -> Result<(), SealError> {
        if self.check_key() == config.check_key { Ok(()) } else { Err(SealError::WrongKey) }
    }

    /// Returns the public half of the Ed25519 key that is derived from this key.
    pub fn check_key(&self) -> [u8; 32] {
        self.signing_key().verifying_key().to_bytes()
    }

    /// Signs the removal of the seal record `id` ([`plain::unseal_message`]).
    pub fn sign_unseal(&self, cluster_id: &str, id: &[u8; 16]) -> Bytes {
        let signature = self.signing_key().sign(&plain::unseal_message(cluster_id, id));
        Bytes::copy_from_slice(&signature.to_bytes())
    }

    /// Signs a message that begins with the name of its purpose.
    pub(crate) fn sign(&self, message: &[u8]) -> SignatureBytes {
        SignatureBytes::sign(&self.signing_key(), message)
    }

    /// Returns the key for the challenges of joining nodes.
    pub fn challenge_key(&self) -> ChallengeKey {
        ChallengeKey(self.derive(CHALLENGE))
    }

    fn signing_key(&self) -> SigningKey {
        SigningKey::from_bytes(self.derive(SIGN).danger_expose())
    }

    fn derive(&self, purpose: &[u8]) -> Key {
        let mut key = Key::zero();
        Hkdf::<Sha256>::new(None, self.danger_expose())
            .expand(purpose, key.danger_expose_mut())
            .expect("HKDF gives 32 bytes");
        key
    }
}

/// Encrypts challenges for joining nodes. This key is derived from the seal key, and decrypts no stored data. The
/// active node stores it behind the barrier, so that it does not need the seal key itself.
#[derive(Clone)]
pub struct ChallengeKey(Key);

impl ChallengeKey {
    /// Reads the stored form. Returns `None` unless it has 32 bytes.
    pub fn from_slice(bytes: &[u8]) -> Option<ChallengeKey> {
        Key::from_slice(bytes).map(ChallengeKey)
    }

    /// Returns the bytes, for storing the key behind the barrier.
    pub fn danger_expose(&self) -> &[u8; 32] {
        self.0.danger_expose()
    }

    /// Encrypts 32 random bytes, which only a node that can unseal can decrypt.
    pub fn seal(&self, challenge: &[u8; 32], entropy: &Entropy) -> Vec<u8> {
        self.0.encrypt(entropy, CHALLENGE, challenge)
    }

    /// Encrypts a new token for the holder of the seal.
    pub(crate) fn encrypt_token(&self, token: &str, entropy: &Entropy) -> Vec<u8> {
        self.0.encrypt(entropy, TOKEN, token.as_bytes())
    }

    pub(crate) fn decrypt_token(&self, encrypted: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
        self.0.decrypt(TOKEN, encrypted)
    }

    /// Decrypts a challenge.
    ///
    /// # Errors
    /// [`SealError::WrongKey`] if another seal encrypted it.
    pub fn open(&self, sealed: &[u8]) -> Result<Key, SealError> {
        self.0.decrypt(CHALLENGE, sealed).and_then(|bytes| Key::from_slice(&bytes)).ok_or(SealError::WrongKey)
    }
}

/// Encrypts the seal key so that the unseal shares can decrypt it. This key is stored behind the barrier. So the server
/// can replace the seal key, or add the shares to a KMS, while no operator enters shares.
#[derive(Clone)]
pub struct SharesKey {
    key: Key,
    /// The check key of the key that the shares form.
    pub check_key: [u8; 32],
    /// `None` if the shares are of an earlier release or another server, and were not entered since.
    pub verifier: Option<ShareVerifier>,
}

impl SharesKey {
    /// The cluster version from which the record may have a verifier.
    pub const VERIFIER_VERSION: u32 = 8;

    /// The cluster version from which members decrypt what [`SharesKey::encrypt_agreed`] returns.
    pub const AGREEMENT_VERSION: u32 = 8;

    /// Encrypts a seal key.
    pub(super) fn wrap(&self, key: &SealKey, cluster_version: u32, entropy: &Entropy) -> Bytes {
        match cluster_version >= SharesKey::AGREEMENT_VERSION {
            true => self.encrypt_agreed(COPY, key.danger_expose(), entropy),
            false => self.key.encrypt(entropy, COPY, key.danger_expose()).into(),
        }
    }

    /// Returns the seal of these unseal shares around another root key.
    pub(crate) fn wrap_root(&self, root: &RootKey, config: SealConfig, entropy: &Entropy) -> SealConfig {
        let wrapped_root_key = self.encrypt_agreed(&wrap_context(&self.check_key), root.key().danger_expose(), entropy);
        SealConfig { wrapped_root_key, ..config }
    }

    /// Returns the public half of a new key pair, and a ciphertext that only the shares decrypt. The stored key alone must
    /// not, because a retired KMS finds it in any old snapshot.
    fn encrypt_agreed(&self, context: &[u8], plaintext: &[u8], entropy: &Entropy) -> Bytes {
        let secret = SigningKey::from_bytes(Key::generate(entropy).danger_expose());
        let sender = secret.verifying_key().to_bytes();
        let key = agree(&self.key, &secret, &self.check_key, &sender).expect("a check key is a public key");
        [&sender[..], &key.encrypt(entropy, context, plaintext)].concat().into()
    }

    /// Returns the key in the form in which it is stored behind the barrier.
    pub fn encode(&self, cluster_version: u32) -> Zeroizing<Vec<u8>> {
        let verifier = self.verifier.as_ref().filter(|_| cluster_version >= SharesKey::VERIFIER_VERSION);
        let (format, verifier) = verifier.map_or((SHARES_FORMAT, &[][..]), |it| (VERIFIER_FORMAT, it.as_bytes()));
        Zeroizing::new([[format].as_slice(), &self.check_key, self.key.danger_expose(), verifier].concat())
    }

    /// Reverses [`SharesKey::encode`]. Returns `None` if the bytes are malformed.
    pub fn decode(bytes: &[u8]) -> Option<SharesKey> {
        let (format, rest) = bytes.split_first()?;
        let (check_key, rest) = rest.split_first_chunk()?;
        let (key, rest) = rest.split_first_chunk::<32>()?;
        let verifier = match *format {
            SHARES_FORMAT if rest.is_empty() => None,
            VERIFIER_FORMAT => Some(ShareVerifier::from_bytes(rest)?),
            _ => return None,
        };
        Some(SharesKey { key: Key::from_slice(key)?, check_key: *check_key, verifier })
    }
}

const SHARES_FORMAT: u8 = 1;
const VERIFIER_FORMAT: u8 = 2;

/// Derives a key from `stored` and from X25519 between two Ed25519 keys. The check key is the only public key that all
/// earlier shares have. With `stored`, a break of the curve alone reveals nothing.
fn agree(stored: &Key, secret: &SigningKey, public: &[u8; 32], sender: &[u8; 32]) -> Option<Key> {
    let public = VerifyingKey::from_bytes(public).ok()?.to_montgomery();
    let (shared, mut key) = (Zeroizing::new(public.mul_clamped(secret.to_scalar_bytes()).to_bytes()), Key::zero());
    let hkdf = Hkdf::<Sha256>::new(Some(stored.danger_expose()), &*shared);
    hkdf.expand_multi_info(&[AGREE, sender], key.danger_expose_mut()).ok().map(|()| key)
}

/// Returns the associated data of the encrypted root key.
fn wrap_context(check_key: &[u8; 32]) -> Vec<u8> {
    [WRAP, b"\0", check_key.as_slice()].concat()
}

pub const SHAMIR: &str = "shamir";

const WRAP: &[u8] = b"holdfast seal 1: wrap root key";
const COPY: &[u8] = b"holdfast seal 1: wrap seal key";
const AGREE: &[u8] = b"holdfast seal 1: agree with shares";
const SIGN: &[u8] = b"holdfast seal 1: check key";
const CHALLENGE: &[u8] = b"holdfast seal 1: join challenge";
const TOKEN: &[u8] = b"holdfast seal 1: token of local access";

#[cfg(test)]
mod tests {
    use ed25519_dalek::Signature;

    use super::*;

    const PARAMS: ShareParams = ShareParams { shares: 5, threshold: 3 };

    #[test]
    fn decrypts_only_its_own_root_key() {
        let entropy = Entropy::seeded_u64(1);
        let (seal, root) = (SealKey::generate(&entropy), RootKey::generate(&entropy));
        let config = seal.wrap_root(&root, PARAMS, &entropy);
        assert_eq!((config.kind.as_str(), config.shares, config.threshold), ("shamir", 5, 3));
        assert!(seal.unwrap_root(&config).unwrap().key().constant_time_eq(root.key()));

        let other = SealKey::generate(&entropy);
        assert_eq!(other.unwrap_root(&config).err(), Some(SealError::WrongKey));
        let forged = SealConfig { check_key: other.check_key(), ..config.clone() };
        assert_eq!(other.unwrap_root(&forged).err(), Some(SealError::WrongKey));
        let mut altered = config.wrapped_root_key.to_vec();
        altered[20] ^= 1;
        let altered = SealConfig { wrapped_root_key: altered.into(), ..config };
        assert_eq!(seal.unwrap_root(&altered).err(), Some(SealError::WrongKey));
    }

    #[test]
    fn the_stored_key_of_the_shares_decrypts_nothing_that_it_encrypts() {
        let entropy = Entropy::seeded_u64(4);
        let [people, seal, other] = std::array::from_fn(|_| SealKey::generate(&entropy));
        let (stored, root) = (people.shares_key(), RootKey::generate(&entropy));
        let copy = stored.wrap(&seal, SharesKey::AGREEMENT_VERSION, &entropy);
        assert_eq!(people.unwrap_key(&copy).map(|key| key.check_key()), Some(seal.check_key()));
        assert!(other.unwrap_key(&copy).is_none());
        assert!([&copy[..], &copy[32..]].iter().all(|bytes| stored.key.decrypt(COPY, bytes).is_none()));

        let config =
            stored.wrap_root(&root, people.wrap_root(&RootKey::generate(&entropy), PARAMS, &entropy), &entropy);
        assert!(people.unwrap_root(&config).unwrap().key().constant_time_eq(root.key()));
    }

    #[test]
    fn golden_bytes_of_the_shares_key() {
        let verifier = ShareVerifier::new(&[Secret::new(vec![7; 33])]);
        let key = SharesKey { key: Key::from_slice(&[4; 32]).unwrap(), check_key: [3; 32], verifier: Some(verifier) };
        let keys = "03".repeat(32) + &"04".repeat(32);
        for (version, bytes) in [(7, format!("01{keys}")), (8, format!("02{keys}cc5659dda84a25678f42c601e950e121"))] {
            assert_eq!(hex::encode(&*key.encode(version)), bytes);
            let read = SharesKey::decode(&key.encode(version)).unwrap();
            assert_eq!(read.verifier.map(|verifier| verifier.accepts(&[7; 33])), (version == 8).then_some(true));
        }
    }

    #[test]
    fn signs_the_removal_of_a_seal_record() {
        let seal = SealKey::generate(&Entropy::seeded_u64(2));
        let signature = Signature::from_slice(&seal.sign_unseal("cluster", &[7; 16])).unwrap();
        let key = VerifyingKey::from_bytes(&seal.check_key()).unwrap();
        assert!(key.verify_strict(&plain::unseal_message("cluster", &[7; 16]), &signature).is_ok());
        assert!(key.verify_strict(&plain::unseal_message("cluster", &[8; 16]), &signature).is_err());
        assert!(key.verify_strict(&plain::unseal_message("other", &[7; 16]), &signature).is_err());
    }

    #[test]
    fn only_the_same_seal_decrypts_a_challenge() {
        let entropy = Entropy::seeded_u64(3);
        let seal = SealKey::generate(&entropy);
        let sealed = seal.challenge_key().seal(&[9; 32], &entropy);
        assert_eq!(seal.challenge_key().open(&sealed).unwrap().danger_expose(), &[9; 32]);
        let stored = ChallengeKey::from_slice(seal.challenge_key().danger_expose()).unwrap();
        assert_eq!(stored.open(&sealed).unwrap().danger_expose(), &[9; 32]);
        assert_eq!(SealKey::generate(&entropy).challenge_key().open(&sealed).err(), Some(SealError::WrongKey));
        assert_eq!(seal.challenge_key().open(&sealed[1..]).err(), Some(SealError::WrongKey));
    }
}
