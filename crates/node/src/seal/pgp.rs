//! Encrypts shares and root tokens with PGP, so that only their recipient can read them, not the person who passes them
//! on.
//!
//! A key is checked when it is read, before any share is created for it. People compare its fingerprint, which covers
//! only the primary key; so a subkey is used only if the primary key has signed it. A trial encryption shows that the
//! key can encrypt.

use std::io::Read;

use ::pgp::armor::Dearmor;
use ::pgp::composed::{Deserializable, MessageBuilder, SignedPublicKey};
use ::pgp::crypto::sym::SymmetricKeyAlgorithm;
use ::pgp::packet::{KeyFlags, PublicKey, PublicSubkey, Signature, SignatureType};
use ::pgp::types::{KeyDetails, KeyVersion, PublicParams, Tag, Timestamp};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use rand_core::{CryptoRng, RngCore};
use zeroize::Zeroizing;

use holdfast_base::limits;
use holdfast_base::runtime::{Entropy, UnixTime};
use holdfast_base::secret::Secret;

/// The reason why a PGP key is refused. The texts begin like those that clients of the Vault API know.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PgpError {
    #[error("count mismatch between number of provided PGP keys and number of shares")]
    Count,
    #[error("error decoding given PGP key: illegal base64 data at input byte {0}")]
    NotBase64(usize),
    /// The bytes are not a public key, or the kind of key is not supported.
    #[error("error parsing given PGP key: {0}")]
    Malformed(String),
    /// The key cannot encrypt.
    #[error(
        "error setting up encryption for PGP message: cannot encrypt a message to key id {id} because it has no valid \
         encryption keys: {why}"
    )]
    Unusable {
        /// Key id of the primary key.
        id: String,
        why: String,
    },
    #[error("{problem} (PGP key {number} of {count})")]
    OneOf {
        /// Number of the key, from 1.
        number: usize,
        count: usize,
        problem: Box<PgpError>,
    },
}

impl From<PgpError> for holdfast_base::error::Error {
    fn from(error: PgpError) -> Self {
        Self::invalid(error.to_string())
    }
}

type Result<T> = std::result::Result<T, PgpError>;

/// The recipient of an encrypted text.
#[derive(Clone, Debug)]
pub struct Recipient {
    fingerprint: String,
    key: EncryptionKey,
}

/// The part of a PGP key that encrypts.
#[derive(Clone, Debug)]
enum EncryptionKey {
    Primary(PublicKey),
    Sub(PublicSubkey),
}

impl Recipient {
    /// Reads a binary public key in base64.
    ///
    /// # Errors
    /// If the key is malformed, too long, expired or revoked, or cannot encrypt.
    pub fn read(key: &str, now: UnixTime, entropy: &Entropy) -> Result<Recipient> {
        let mut left = limits::PGP_SIGNATURES;
        Recipient::read_with_budget(&mut left, key, now, entropy)
    }

    /// Like [`Recipient::read`]. Checks at most `left` signatures, and subtracts those that it checked.
    fn read_with_budget(left: &mut usize, key: &str, now: UnixTime, entropy: &Entropy) -> Result<Recipient> {
        let key = parse(&decode(key)?)?;
        let unusable = |why| PgpError::Unusable { id: key.primary_key.legacy_key_id().to_string(), why };
        let signatures = count_self_signatures(&key);
        *left = left.checked_sub(signatures).ok_or_else(|| {
            let most = limits::PGP_SIGNATURES;
            PgpError::Malformed(format!("more than {most} signatures: {SMALLER}"))
        })?;
        let mut why = "none of its keys is for encryption, or they have expired".to_string();
        for found in encryption_keys(&key, now).map_err(unusable)? {
            if found.encrypt(b"a trial", entropy).is_ok() {
                return Ok(Recipient { fingerprint: key.fingerprint().to_string(), key: found });
            }
            why = format!("the server cannot encrypt with {}: {SUPPORTED}", found.algorithm_name());
        }
        Err(unusable(why))
    }

    pub fn fingerprint(&self) -> &str {
        &self.fingerprint
    }

    /// Returns a binary PGP message.
    ///
    /// # Errors
    /// Not expected: reading the key has checked that it can encrypt.
    pub fn encrypt(&self, text: &[u8], entropy: &Entropy) -> Result<Vec<u8>> {
        let message = self.key.encrypt(text, entropy);
        message.map_err(|error| PgpError::Malformed(format!("{}: {error}", self.fingerprint)))
    }
}

/// One recipient for each share, or none if the shares are not encrypted.
#[derive(Clone, Debug, Default)]
pub struct Recipients(Vec<Recipient>);

impl Recipients {
    /// Reads one key for each share; an empty list gives no recipients.
    ///
    /// # Errors
    /// If the numbers of keys and shares differ. If a key is refused (see [`Recipient::read`]), with the number of that
    /// key.
    pub fn read(keys: &[String], shares: u8, now: UnixTime, entropy: &Entropy) -> Result<Recipients> {
        if !keys.is_empty() && keys.len() != usize::from(shares) {
            return Err(PgpError::Count);
        }
        let mut left = limits::PGP_SIGNATURES;
        let read = |(at, key): (usize, &String)| {
            Recipient::read_with_budget(&mut left, key, now, entropy).map_err(|problem| PgpError::OneOf {
                number: at + 1,
                count: keys.len(),
                problem: Box::new(problem),
            })
        };
        keys.iter().enumerate().map(read).collect::<Result<_>>().map(Recipients)
    }

    /// Returns whether the shares are not encrypted.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the fingerprints of the keys, in the order of the shares.
    pub fn fingerprints(&self) -> Vec<&str> {
        self.0.iter().map(Recipient::fingerprint).collect()
    }

    /// Returns the shares as the operators get them: unchanged, or as the hex of a PGP message for each recipient.
    ///
    /// # Errors
    /// Like [`Recipient::encrypt`].
    pub fn encrypt_shares(&self, shares: &[Secret], entropy: &Entropy) -> Result<Vec<Secret>> {
        if self.is_empty() {
            return Ok(shares.to_vec());
        }
        let encrypt = |(share, recipient): (&Secret, &Recipient)| {
            let text = Zeroizing::new(hex::encode(share.danger_expose()));
            recipient.encrypt(text.as_bytes(), entropy).map(Secret::new)
        };
        shares.iter().zip(&self.0).map(encrypt).collect()
    }
}

/// Reads a public key from a file in binary, armoured or base64 form, and returns its binary form.
///
/// # Errors
/// If the file has another format, or contains a private key.
pub fn read_key_file(file: &[u8]) -> Result<Vec<u8>> {
    let key = match holdfast_base::text::decode(file) {
        Err(_) if file.first().copied().is_some_and(is_binary) => file.to_vec(),
        Err(error) => return Err(PgpError::Malformed(error.to_string())),
        Ok(text) if text.matches(ARMOUR).count() > 1 => return Err(PgpError::Malformed(SEVERAL.into())),
        Ok(text) if text.contains(ARMOUR) => {
            let mut key = Vec::new();
            let read = Dearmor::new(text.as_bytes()).read_to_end(&mut key);
            read.map_err(|_| PgpError::Malformed("its armour is damaged".into()))?;
            key
        }
        Ok(text) => decode(&text)?,
    };
    // A server of an earlier release would take the first of several keys.
    check_packets(&key).map(|()| key)
}

fn decode(key: &str) -> Result<Vec<u8>> {
    if key.len() / 4 * 3 > limits::PGP_KEY_BYTES {
        return Err(PgpError::Malformed(format!("longer than {} bytes: {SMALLER}", limits::PGP_KEY_BYTES)));
    }
    let key: String = key.split_ascii_whitespace().collect();
    STANDARD.decode(&key).map_err(|error| match error {
        base64::DecodeError::InvalidByte(at, _) | base64::DecodeError::InvalidLastSymbol(at, _) => {
            PgpError::NotBase64(at)
        }
        // Position of the incomplete group of four characters.
        _ => PgpError::NotBase64(key.len().saturating_sub(1) / 4 * 4),
    })
}

fn parse(key: &[u8]) -> Result<SignedPublicKey> {
    check_packets(key)?;
    // The parser's errors are dumps of its own state.
    SignedPublicKey::from_bytes(key).map_err(|_| PgpError::Malformed("it is damaged, or no public key".into()))
}

/// Checks that the packets are those of one public key.
fn check_packets(key: &[u8]) -> Result<()> {
    let malformed = |why: &str| Err(PgpError::Malformed(why.into()));
    match key.first() {
        None => malformed("it is empty"),
        Some(first) if !is_binary(*first) => {
            malformed("it is not the binary form, which `gpg --export KEY | base64 -w0` gives")
        }
        Some(first) if packet_type(*first) == u8::from(Tag::SecretKey) => {
            malformed("it is a private key, which you must not share: give the public key")
        }
        Some(first) if packet_type(*first) != u8::from(Tag::PublicKey) => malformed("it is not a public key"),
        // `gpg --export ops@example.com` also exports the key of `hr-ops@example.com`.
        Some(_) if SignedPublicKey::from_bytes_many(key).is_ok_and(|mut keys| keys.nth(1).is_some()) => {
            malformed(SEVERAL)
        }
        Some(_) => Ok(()),
    }
}

fn is_binary(first: u8) -> bool {
    first & 0x80 != 0
}

/// Returns the type of a packet from its first byte, in the new or the old format.
fn packet_type(first: u8) -> u8 {
    if first & 0x40 != 0 { first & 0x3f } else { first >> 2 & 0x0f }
}

/// Returns the parts of a key that can encrypt now, the newest subkey first.
fn encryption_keys(key: &SignedPublicKey, now: UnixTime) -> std::result::Result<Vec<EncryptionKey>, String> {
    let (primary, details) = (&key.primary_key, &key.details);
    if primary.version() < KeyVersion::V4 {
        return Err("its format is too old: its fingerprint cannot be trusted".into());
    }
    let own = |signature: &&Signature| is_self_signature(key, signature);
    if details.revocation_signatures.iter().filter(own).any(|signature| signature.verify_key(primary).is_ok()) {
        return Err("it was revoked".into());
    }
    let direct = details.direct_signatures.iter().filter(own).filter(|signature| signature.verify_key(primary).is_ok());
    let certified = details.users.iter().flat_map(|user| {
        let certifies = |signature: &&Signature| {
            signature.typ() != Some(SignatureType::CertRevocation)
                && signature.verify_certification(primary, Tag::UserId, &user.id).is_ok()
        };
        user.signatures.iter().filter(own).filter(certifies)
    });
    let about: Vec<&Signature> = newest_signature(direct).into_iter().chain(newest_signature(certified)).collect();
    if about.is_empty() {
        let name = algorithm_name(primary);
        return Err(format!("it has not signed itself, or the server cannot verify signatures of {name}: {SUPPORTED}"));
    }
    if about.iter().any(|signature| is_expired(primary, signature, now)) {
        return Err("it has expired".into());
    }
    let mut subkeys: Vec<&PublicSubkey> = Vec::new();
    for subkey in &key.public_subkeys {
        let valid = |signature: &&Signature| signature.verify_subkey_binding(primary, &subkey.key).is_ok();
        let (bound, revoked): (Vec<&Signature>, Vec<&Signature>) = subkey
            .signatures
            .iter()
            .filter(own)
            .filter(valid)
            .partition(|signature| signature.typ() == Some(SignatureType::SubkeyBinding));
        let holds = |binding: &&Signature| is_for_encryption(binding) && !is_expired(&subkey.key, binding, now);
        if revoked.is_empty() && newest_signature(bound.into_iter()).as_ref().is_some_and(holds) {
            subkeys.push(&subkey.key);
        }
    }
    subkeys.sort_by_key(|subkey| std::cmp::Reverse(subkey.created_at()));
    let primary =
        about.iter().all(|signature| is_for_encryption(signature)).then(|| EncryptionKey::Primary(primary.clone()));
    Ok(subkeys.into_iter().cloned().map(EncryptionKey::Sub).chain(primary).collect())
}

/// Returns the number of signatures to check. Those by other keys are ignored.
fn count_self_signatures(key: &SignedPublicKey) -> usize {
    let details = &key.details;
    let users = details.users.iter().flat_map(|user| &user.signatures);
    let subkeys = key.public_subkeys.iter().flat_map(|subkey| &subkey.signatures);
    let all = details.revocation_signatures.iter().chain(&details.direct_signatures).chain(users).chain(subkeys);
    all.filter(|signature| is_self_signature(key, signature)).count()
}

/// Returns whether the signature names the primary key as its issuer, or no issuer.
fn is_self_signature(key: &SignedPublicKey, signature: &Signature) -> bool {
    let (id, fingerprint) = (key.legacy_key_id(), key.fingerprint());
    signature.issuer_key_id().into_iter().all(|issuer| *issuer == id)
        && signature.issuer_fingerprint().into_iter().all(|issuer| *issuer == fingerprint)
}

fn newest_signature<'a>(signatures: impl Iterator<Item = &'a Signature>) -> Option<&'a Signature> {
    signatures.max_by_key(|signature| signature.created().map(Timestamp::as_secs))
}

/// Returns whether the signature says that the key has expired.
fn is_expired(key: &impl KeyDetails, signature: &Signature, now: UnixTime) -> bool {
    let life = signature.key_expiration_time().map(|life| std::time::Duration::from(life).as_secs());
    let end = |life: u64| i64::from(key.created_at().as_secs()).saturating_add_unsigned(life);
    life.is_some_and(|life| life > 0 && end(life) <= now.seconds())
}

/// Returns whether the signature allows the key to encrypt. Old signatures say nothing about this, and allow it.
fn is_for_encryption(signature: &Signature) -> bool {
    let flags = signature.key_flags();
    flags.encrypt_comms() || flags.encrypt_storage() || flags == KeyFlags::default()
}

/// Returns the name of a key's curve, or else of its algorithm.
fn algorithm_name(key: &impl KeyDetails) -> String {
    match key.public_params() {
        PublicParams::ECDSA(params) => params.curve().name().to_string(),
        PublicParams::ECDH(params) => params.curve().name().to_string(),
        PublicParams::EdDSALegacy(params) => params.curve().name().to_string(),
        _ => format!("{:?}", key.algorithm()),
    }
}

impl EncryptionKey {
    fn algorithm_name(&self) -> String {
        match self {
            EncryptionKey::Primary(key) => algorithm_name(key),
            EncryptionKey::Sub(key) => algorithm_name(key),
        }
    }

    fn encrypt(&self, text: &[u8], entropy: &Entropy) -> ::pgp::errors::Result<Vec<u8>> {
        let random = || EntropyRng(entropy);
        let text = Bytes::from_owner(Zeroizing::new(text.to_vec()));
        let mut message = MessageBuilder::from_bytes("", text).seipd_v1(random(), SymmetricKeyAlgorithm::AES256);
        match self {
            EncryptionKey::Primary(key) => message.encrypt_to_key(random(), key)?,
            EncryptionKey::Sub(key) => message.encrypt_to_key(random(), key)?,
        };
        message.to_vec(random())
    }
}

/// Passes the node's entropy to the library.
struct EntropyRng<'a>(&'a Entropy);

impl RngCore for EntropyRng<'_> {
    fn next_u32(&mut self) -> u32 {
        u32::from_le_bytes(self.0.bytes())
    }

    fn next_u64(&mut self) -> u64 {
        self.0.next_u64()
    }

    fn fill_bytes(&mut self, bytes: &mut [u8]) {
        self.0.fill(bytes);
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> std::result::Result<(), rand_core::Error> {
        self.0.fill(bytes);
        Ok(())
    }
}

impl CryptoRng for EntropyRng<'_> {}

const ARMOUR: &str = "-----BEGIN PGP ";

const SEVERAL: &str = "it has more than one key: export one by its fingerprint";

const SUPPORTED: &str = "use RSA, Curve25519 or a NIST curve";

const SMALLER: &str = "`gpg --export-options export-minimal --export KEY` gives a smaller one";

#[cfg(test)]
mod tests;
