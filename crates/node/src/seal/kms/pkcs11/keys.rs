//! Finds, creates and uses the key in a session. AES-GCM gives the nonce, the ciphertext and the tag. RSA-OAEP has no
//! associated data, because many HSMs refuse its label.

use aws_lc_rs::rsa::{self, OaepPublicEncryptingKey, PublicEncryptingKey, PublicKeyComponents};
use cryptoki::mechanism::aead::GcmParams;
use cryptoki::mechanism::rsa::{PkcsMgfType, PkcsOaepParams, PkcsOaepSource};
use cryptoki::mechanism::{Mechanism, MechanismType};
use cryptoki::object::{Attribute, AttributeType, KeyType, ObjectClass, ObjectHandle};
use cryptoki::session::Session;
use zeroize::Zeroizing;

use super::options::{Algorithm, HsmOptions, KeyName, OaepHash};
use crate::seal::kms::{KmsError, RetryClass};
use holdfast_base::runtime::Entropy;

const NONCE_BYTES: usize = 12;
const TAG_BYTES: usize = 16;

/// Size of the nonce that a Thales Luna chooses in FIPS mode.
const LONG_NONCE_BYTES: usize = 16;

/// Size of each value that a seal encrypts. So the size of a ciphertext gives the size of its nonce.
const PLAIN_BYTES: usize = 32;

/// Maximum number of keys with one name that are tried.
const KEYS_MAX: usize = 16;

/// The start of the id of a generated key, if the stanza names no id. Random bytes follow.
const GENERATED_ID: &[u8] = b"hf-seal-";

/// Encrypts with the key of the configuration. Returns the algorithm and the name of this key, and the ciphertext.
pub(super) fn encrypt(
    session: &Session,
    options: &HsmOptions,
    entropy: &Entropy,
    associated: &[u8],
    plain: &[u8],
) -> Result<(Algorithm, KeyName, Vec<u8>), KmsError> {
    let (algorithm, name, handle) = choose_key(session, options)?.ok_or_else(|| missing_key_error(&options.key))?;
    let key = TokenKey { session, name: &name, algorithm, handle };
    let ciphertext = key.encrypt(options.encrypts_locally, entropy, associated, plain)?;
    Ok((algorithm, name, ciphertext))
}

/// Tries all keys with the name: a new key may have got the label of the one that has encrypted the value.
pub(super) fn decrypt(
    session: &Session,
    name: &KeyName,
    algorithm: Algorithm,
    entropy: &Entropy,
    associated: &[u8],
    blob: &[u8],
) -> Result<Zeroizing<Vec<u8>>, KmsError> {
    let mut failures = Vec::new();
    for handle in find_keys(session, name, algorithm)? {
        let key = TokenKey { session, name, algorithm, handle };
        let plain = match key.decrypt(associated, blob) {
            // Some libraries report a wrong key like a broken device. The active node replaces its copy of the seal key
            // only if it can tell them apart.
            Err(error) if error.remedy == RetryClass::Wait && key.works(entropy) => {
                let text = format!("the key {} works, but has not encrypted the seal key", describe(name));
                key.decrypt(associated, blob).map_err(|_| KmsError::configuration(text))
            }
            plain => plain,
        };
        match plain {
            Ok(plain) => return Ok(plain),
            Err(error) => failures.push(error),
        }
    }
    Err(failures.into_iter().min_by_key(|error| error.remedy).unwrap_or_else(|| missing_key_error(name)))
}

/// An AES key or a private RSA key that was found in a session.
struct TokenKey<'a> {
    session: &'a Session,
    name: &'a KeyName,
    algorithm: Algorithm,
    handle: ObjectHandle,
}

impl TokenKey<'_> {
    fn encrypt(&self, locally: bool, entropy: &Entropy, associated: &[u8], plain: &[u8]) -> Result<Vec<u8>, KmsError> {
        let Algorithm::RsaOaep(hash) = self.algorithm else {
            return encrypt_with_nonce(entropy.bytes(), |nonce| {
                Ok(self.session.encrypt(&gcm_mechanism(nonce, associated)?, self.handle, plain)?)
            });
        };
        if locally && let Some(ciphertext) = encrypt_locally(self.session, self.handle, hash, plain) {
            return Ok(ciphertext);
        }
        let public = find_objects(self.session, self.name, ObjectClass::PUBLIC_KEY, KeyType::RSA)?;
        let missing = || KmsError::needs_operator(format!("the token has no public key {}", describe(self.name)));
        Ok(self.session.encrypt(&oaep_mechanism(hash), *public.first().ok_or_else(missing)?, plain)?)
    }

    fn decrypt(&self, associated: &[u8], blob: &[u8]) -> Result<Zeroizing<Vec<u8>>, KmsError> {
        let plain = match self.algorithm {
            Algorithm::RsaOaep(hash) => self.session.decrypt(&oaep_mechanism(hash), self.handle, blob),
            Algorithm::AesGcm => {
                let too_short = || KmsError::configuration("the encrypted seal key is too short");
                let (nonce, ciphertext) = split_nonce(blob).ok_or_else(too_short)?;
                let mut nonce = nonce.to_vec();
                self.session.decrypt(&gcm_mechanism(&mut nonce, associated)?, self.handle, ciphertext)
            }
        };
        Ok(Zeroizing::new(plain?))
    }

    /// Returns whether the key decrypts a value that it has just encrypted.
    fn works(&self, entropy: &Entropy) -> bool {
        let (associated, plain) = (b"test", [0; PLAIN_BYTES]);
        let blob = self.encrypt(true, entropy, associated, &plain);
        blob.and_then(|blob| self.decrypt(associated, &blob)).is_ok_and(|back| *back == plain)
    }
}

/// Returns the nonce that the HSM has used, followed by ciphertext and tag. Some HSMs choose the nonce themselves: they
/// overwrite ours, or append theirs to the tag. AWS CloudHSM also requires that ours consists of zeros, and a Luna in
/// FIPS mode that it is empty.
fn encrypt_with_nonce(
    random: [u8; NONCE_BYTES],
    encrypt: impl Fn(&mut [u8]) -> Result<Vec<u8>, KmsError>,
) -> Result<Vec<u8>, KmsError> {
    let attempt = |nonce: &mut [u8]| -> Result<Vec<u8>, KmsError> {
        let mut output = encrypt(nonce)?;
        match output.len().checked_sub(PLAIN_BYTES + TAG_BYTES) {
            Some(appended @ (NONCE_BYTES | LONG_NONCE_BYTES)) => output.rotate_right(appended),
            _ => output = [&nonce[..], &output[..]].concat(),
        }
        Ok(output)
    };
    // GCM is broken by a repeated nonce, so a result with unchanged zeros or without a nonce is discarded.
    let has_own_nonce =
        |blob: &Vec<u8>| split_nonce(blob).is_some_and(|(nonce, _)| nonce.iter().any(|byte| *byte != 0));
    let chosen_by_hsm = |nonce: &mut [u8]| attempt(nonce).ok().filter(has_own_nonce);
    attempt(&mut { random })
        .or_else(|refusal| chosen_by_hsm(&mut [0; NONCE_BYTES]).or_else(|| chosen_by_hsm(&mut [])).ok_or(refusal))
}

/// Returns the nonce, and the ciphertext with its tag.
fn split_nonce(blob: &[u8]) -> Option<(&[u8], &[u8])> {
    let is_long = blob.len() == LONG_NONCE_BYTES + PLAIN_BYTES + TAG_BYTES;
    let size = if is_long { LONG_NONCE_BYTES } else { NONCE_BYTES };
    blob.split_at_checked(size).filter(|(_, ciphertext)| ciphertext.len() >= PLAIN_BYTES + TAG_BYTES)
}

/// Several nodes may have generated a key at the same time. All of them then choose the one with the lowest id, and its
/// name has that id, so that an operator can tell which key to keep.
fn choose_key(session: &Session, options: &HsmOptions) -> Result<Option<(Algorithm, KeyName, ObjectHandle)>, KmsError> {
    let name = &options.key;
    for algorithm in &options.algorithms {
        let mut keys = Vec::new();
        for handle in find_keys(session, name, *algorithm)? {
            keys.push((generated_id(session, handle)?.unwrap_or_else(|| name.id.clone()), handle));
        }
        if keys.len() > 1 && !options.generates_key && keys.iter().any(|(id, _)| id.is_empty()) {
            return Err(KmsError::configuration(format!("the token has several keys {}: add key_id", describe(name))));
        }
        if let Some((id, handle)) = keys.into_iter().min_by(|one, other| one.0.cmp(&other.0)) {
            return Ok(Some((*algorithm, KeyName { id, ..name.clone() }, handle)));
        }
    }
    Ok(None)
}

pub(super) fn is_missing(session: &Session, options: &HsmOptions) -> Result<bool, KmsError> {
    Ok(choose_key(session, options)?.is_none())
}

pub(super) fn create_if_missing(session: &Session, options: &HsmOptions, entropy: &Entropy) -> Result<(), KmsError> {
    let is_missing = is_missing(session, options)?;
    let Some(algorithm) = options.algorithms.first().filter(|_| is_missing) else { return Ok(()) };
    let mut name = options.key.clone();
    if name.id.is_empty() {
        name.id = [GENERATED_ID, &entropy.bytes::<8>()].concat();
    }
    generate_key(session, &name, *algorithm)?;
    tracing::warn!("seal: created the key {} in the HSM: back it up", describe(&name));
    Ok(())
}

/// Returns the id of a key if a node has chosen it.
fn generated_id(session: &Session, key: ObjectHandle) -> Result<Option<Vec<u8>>, KmsError> {
    Ok(match session.get_attributes(key, &[AttributeType::Id])?.pop() {
        Some(Attribute::Id(id)) if id.starts_with(GENERATED_ID) => Some(id),
        _ => None,
    })
}

/// Creates a key that cannot leave the HSM.
fn generate_key(session: &Session, name: &KeyName, algorithm: Algorithm) -> Result<ObjectHandle, KmsError> {
    let template = |more: &[Attribute]| [&name_attributes(name)[..], &[Attribute::Token(true)], more].concat();
    let mut secret = template(&[Attribute::Private(true), Attribute::Sensitive(true), Attribute::Extractable(false)]);
    secret.push(Attribute::Decrypt(true));
    if algorithm == Algorithm::AesGcm {
        secret.extend([Attribute::Encrypt(true), Attribute::ValueLen(32.into())]);
        return Ok(session.generate_key(&Mechanism::AesKeyGen, &secret)?);
    }
    let exponent = Attribute::PublicExponent(vec![1, 0, 1]);
    let public = template(&[Attribute::Encrypt(true), Attribute::ModulusBits(3072.into()), exponent]);
    Ok(session.generate_key_pair(&Mechanism::RsaPkcsKeyPairGen, &public, &secret)?.1)
}

/// Returns `None` if the HSM does not show the public part of the key, or if only the HSM supports the key or the hash.
fn encrypt_locally(session: &Session, key: ObjectHandle, hash: OaepHash, plain: &[u8]) -> Option<Vec<u8>> {
    let padding = match hash {
        OaepHash::Sha1 => &rsa::OAEP_SHA1_MGF1SHA1,
        OaepHash::Sha224 => return None,
        OaepHash::Sha256 => &rsa::OAEP_SHA256_MGF1SHA256,
        OaepHash::Sha384 => &rsa::OAEP_SHA384_MGF1SHA384,
        OaepHash::Sha512 => &rsa::OAEP_SHA512_MGF1SHA512,
    };
    let parts = session.get_attributes(key, &[AttributeType::Modulus, AttributeType::PublicExponent]).ok()?;
    let [Attribute::Modulus(n), Attribute::PublicExponent(e)] = &parts[..] else { return None };
    let without_zeros = |number: &[u8]| Vec::from_iter(number.iter().copied().skip_while(|byte| *byte == 0));
    let public: PublicEncryptingKey =
        PublicKeyComponents { n: without_zeros(n), e: without_zeros(e) }.try_into().ok()?;
    let public = OaepPublicEncryptingKey::new(public).ok()?;
    let mut ciphertext = vec![0; public.ciphertext_size()];
    Some(public.encrypt(padding, plain, &mut ciphertext, None).ok()?.to_vec())
}

/// Returns the keys that can decrypt with an algorithm.
fn find_keys(session: &Session, name: &KeyName, algorithm: Algorithm) -> Result<Vec<ObjectHandle>, KmsError> {
    match algorithm {
        Algorithm::AesGcm => find_objects(session, name, ObjectClass::SECRET_KEY, KeyType::AES),
        Algorithm::RsaOaep(_) => find_objects(session, name, ObjectClass::PRIVATE_KEY, KeyType::RSA),
    }
}

fn find_objects(
    session: &Session,
    name: &KeyName,
    class: ObjectClass,
    key_type: KeyType,
) -> Result<Vec<ObjectHandle>, KmsError> {
    let mut template = name_attributes(name);
    template.extend([Attribute::Class(class), Attribute::KeyType(key_type)]);
    let mut found = session.find_objects(&template)?;
    found.truncate(KEYS_MAX);
    Ok(found)
}

fn name_attributes(name: &KeyName) -> Vec<Attribute> {
    let label = (!name.label.is_empty()).then(|| Attribute::Label(name.label.clone().into_bytes()));
    label.into_iter().chain((!name.id.is_empty()).then(|| Attribute::Id(name.id.clone()))).collect()
}

fn gcm_mechanism<'a>(nonce: &'a mut [u8], associated: &'a [u8]) -> Result<Mechanism<'a>, KmsError> {
    let tag_bits = 128;
    Ok(Mechanism::AesGcm(GcmParams::new(nonce, associated, tag_bits.into())?))
}

fn oaep_mechanism(hash: OaepHash) -> Mechanism<'static> {
    let (digest, mask) = match hash {
        OaepHash::Sha1 => (MechanismType::SHA1, PkcsMgfType::MGF1_SHA1),
        OaepHash::Sha224 => (MechanismType::SHA224, PkcsMgfType::MGF1_SHA224),
        OaepHash::Sha256 => (MechanismType::SHA256, PkcsMgfType::MGF1_SHA256),
        OaepHash::Sha384 => (MechanismType::SHA384, PkcsMgfType::MGF1_SHA384),
        OaepHash::Sha512 => (MechanismType::SHA512, PkcsMgfType::MGF1_SHA512),
    };
    Mechanism::RsaPkcsOaep(PkcsOaepParams::new(digest, mask, PkcsOaepSource::empty()))
}

fn missing_key_error(name: &KeyName) -> KmsError {
    KmsError::needs_operator(format!(
        "the token has no key {} for this mechanism: create or restore it",
        describe(name)
    ))
}

/// Returns the name for a message.
fn describe(name: &KeyName) -> String {
    match (name.label.as_str(), hex::encode(&name.id).as_str()) {
        (label, "") => format!("{label:?}"),
        ("", id) => format!("0x{id}"),
        (label, id) => format!("{label:?} (0x{id})"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CIPHERTEXT: [u8; PLAIN_BYTES + TAG_BYTES] = [9; PLAIN_BYTES + TAG_BYTES];

    #[test]
    fn an_hsm_may_choose_any_nonce_but_zeros() {
        let expected = [&[7; NONCE_BYTES][..], &CIPHERTEXT].concat();
        let appended = encrypt_with_nonce([1; NONCE_BYTES], |_| Ok([&CIPHERTEXT[..], &[7; NONCE_BYTES]].concat()));
        assert_eq!(appended.ok(), Some(expected.clone()));
        for (chosen, expected) in [(7, Some(expected)), (0, None)] {
            let blob = encrypt_with_nonce([1; NONCE_BYTES], |nonce| {
                if nonce.contains(&1) {
                    return Err(KmsError::configuration("expected zeros"));
                }
                nonce.fill(chosen);
                Ok(CIPHERTEXT.to_vec())
            });
            assert_eq!(blob.ok(), expected);
        }
    }

    #[test]
    fn an_hsm_may_take_no_nonce_and_append_a_long_one() {
        let blob = encrypt_with_nonce([1; NONCE_BYTES], |nonce| match nonce.is_empty() {
            true => Ok([&CIPHERTEXT[..], &[7; LONG_NONCE_BYTES]].concat()),
            false => Err(KmsError::configuration("expected no nonce")),
        });
        assert_eq!(split_nonce(&blob.unwrap()), Some((&[7; LONG_NONCE_BYTES][..], &CIPHERTEXT[..])));
    }
}
