//! Versions of a key: creation, import and export.
//!
//! Ed25519 keys, ciphers and HMAC keys use the runtime's random source, so that a simulation can repeat them.
//! RSA and ECDSA keys and their signatures use the random source of aws-lc, which cannot be seeded, so
//! scenarios avoid such keys.

use std::sync::{Arc, OnceLock};

use aws_lc_rs::encoding::{AsDer, EcPrivateKeyRfc5915Der, Pkcs8V1Der, PublicKeyX509Der};
use aws_lc_rs::rsa::{KeySize, OaepPrivateDecryptingKey, PrivateDecryptingKey};
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_ASN1, ECDSA_P256_SHA256_ASN1_SIGNING, ECDSA_P384_SHA384_ASN1, ECDSA_P384_SHA384_ASN1_SIGNING,
    ECDSA_P521_SHA512_ASN1, ECDSA_P521_SHA512_ASN1_SIGNING, EcdsaKeyPair, EcdsaSigningAlgorithm, KeyPair,
    ParsedPublicKey, RSA_PKCS1_2048_8192_SHA256, RsaKeyPair, UnparsedPublicKey, VerificationAlgorithm,
};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ed25519_dalek::SigningKey;
use pkcs8::der::Encode;
use rustls::pki_types::PrivateKeyDer;
use serde::{Deserialize, Serialize};

use super::kind::KeyKind;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::runtime::{Entropy, UnixTime};
use holdfast_base::secret::Secret;
use holdfast_base::sync::Mutex;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct KeyVersion {
    pub created: UnixTime,
    /// Private key: raw bytes for ciphers and HMAC, seed and public key for Ed25519, PKCS #8 for RSA and ECDSA. Empty
    /// if only the public key is known.
    #[serde(with = "secret_text")]
    pub private: Secret,
    /// Public key: 32 bytes for Ed25519, else a SubjectPublicKeyInfo; empty for symmetric keys.
    #[serde(with = "bytes_text", default)]
    pub public: Vec<u8>,
    /// Key for HMACs.
    #[serde(with = "secret_text")]
    pub hmac: Secret,
    /// Certificate chain in PEM, starting with the key's own certificate.
    #[serde(default)]
    pub certificates: String,
    /// Parsed private key, cached because parsing takes longer than signing.
    #[serde(skip)]
    pub(super) parsed_private: Arc<OnceLock<ParsedKeyPair>>,
    /// Parsed public keys, one for each algorithm that checked signatures.
    #[serde(skip)]
    pub(super) parsed_public: Arc<Mutex<Vec<Arc<ParsedPublicKey>>>>,
}

/// Maximum number of cached public keys: one for each algorithm that may check an RSA signature of unknown form.
const CHECKS_KEPT: usize = 8;

pub(super) enum ParsedKeyPair {
    Ed25519(Box<SigningKey>),
    Ecdsa(EcdsaKeyPair),
    Rsa(Box<(RsaKeyPair, OaepPrivateDecryptingKey)>),
}

impl KeyVersion {
    /// Creates a version; `size` is the size of an HMAC key in bytes.
    pub fn generate(kind: KeyKind, size: usize, entropy: &Entropy, now: UnixTime) -> Result<KeyVersion> {
        let failed = |_| Error::Internal(format!("could not create a key of type {}", kind.name()));
        let private = match kind {
            KeyKind::Ed25519 => Secret::new(SigningKey::from_bytes(&entropy.bytes()).to_keypair_bytes().to_vec()),
            _ if kind.is_ecdsa() => {
                let pair = EcdsaKeyPair::generate(signing_curve(kind)).map_err(failed)?;
                Secret::new(pair.to_pkcs8v1().map_err(failed)?.as_ref().to_vec())
            }
            _ if kind.is_rsa() => {
                let pair = RsaKeyPair::generate(rsa_size(kind)).map_err(failed)?;
                let der: Pkcs8V1Der<'_> = pair.as_der().map_err(failed)?;
                Secret::new(der.as_ref().to_vec())
            }
            _ => {
                let mut key = vec![0; if kind == KeyKind::Hmac { size } else { kind.key_len() }];
                entropy.fill(&mut key);
                Secret::new(key)
            }
        };
        KeyVersion::from_private_key(kind, private, entropy, now)
    }

    /// Creates a version from a private key in the format of [`KeyVersion::private`].
    ///
    /// # Errors
    /// 400 if the key does not have this type.
    pub fn from_private_key(kind: KeyKind, private: Secret, entropy: &Entropy, now: UnixTime) -> Result<KeyVersion> {
        let made = KeyVersion::without_hmac_key(kind, private, now);
        let made = made.ok_or_else(|| Error::invalid(format!("the key is not of type {}", kind.name())))?;
        match kind {
            KeyKind::Hmac => Ok(KeyVersion { hmac: made.private.clone(), ..made }),
            _ => Ok(KeyVersion { hmac: Secret::new(entropy.bytes::<32>().to_vec()), ..made }),
        }
    }

    /// Creates a version without a key for HMACs. Returns `None` if the private key does not have this type.
    pub fn without_hmac_key(kind: KeyKind, private: Secret, created: UnixTime) -> Option<KeyVersion> {
        let public = derive_public_key(kind, &private)?;
        let (hmac, certificates, read, checks) = Default::default();
        Some(KeyVersion { created, private, public, hmac, certificates, parsed_private: read, parsed_public: checks })
    }

    /// Imports a key: raw bytes for ciphers and HMAC, else PKCS #8.
    ///
    /// # Errors
    /// 400 if the key does not have this type.
    pub fn import(kind: KeyKind, key: Secret, entropy: &Entropy, now: UnixTime) -> Result<KeyVersion> {
        let private = match kind {
            KeyKind::Ed25519 => {
                let wrong = || Error::invalid("error parsing asymmetric key: it is not an Ed25519 key in PKCS #8");
                let info = pkcs8::PrivateKeyInfo::try_from(key.danger_expose()).map_err(|_| wrong())?;
                // RFC 8410 nests the seed in two octet strings.
                let seed = info.private_key.strip_prefix(&[4, 32]).and_then(|seed| <[u8; 32]>::try_from(seed).ok());
                Secret::new(SigningKey::from_bytes(&seed.ok_or_else(wrong)?).to_keypair_bytes().to_vec())
            }
            _ if kind.is_rsa() || kind.is_ecdsa() => read_pkcs8(key)?,
            _ => key,
        };
        if kind.is_aead() && private.len() != kind.key_len() {
            let text = format!("invalid key size {} bytes for key type {}", private.len(), kind.name());
            return Err(Error::invalid(text));
        }
        KeyVersion::from_private_key(kind, private, entropy, now)
    }

    /// Imports a public key in PEM.
    ///
    /// # Errors
    /// 400 if the key does not have this type.
    pub fn from_public_pem(kind: KeyKind, text: &str, entropy: &Entropy, now: UnixTime) -> Result<KeyVersion> {
        let wrong = || Error::invalid(format!("error parsing public key: it is not a key of type {}", kind.name()));
        let block = pem::parse(text).map_err(|_| Error::invalid("error parsing public key: it is not PEM"))?;
        let info = block.into_contents();
        let public = match kind {
            KeyKind::Ed25519 => {
                let key = pkcs8::SubjectPublicKeyInfoRef::try_from(info.as_slice()).map_err(|_| wrong())?;
                key.subject_public_key.as_bytes().filter(|key| key.len() == 32).ok_or_else(wrong)?.to_vec()
            }
            _ => {
                let key = UnparsedPublicKey::new(verification_algorithm(kind).ok_or_else(wrong)?, &info).parse();
                key.map_err(|_| wrong())?;
                info
            }
        };
        let hmac = Secret::new(entropy.bytes::<32>().to_vec());
        let (private, certificates, read, checks) = Default::default();
        Ok(KeyVersion {
            created: now,
            private,
            public,
            hmac,
            certificates,
            parsed_private: read,
            parsed_public: checks,
        })
    }

    /// Returns the parsed private key; `None` if it is invalid, or if the type has none.
    pub(super) fn parsed_key_pair(&self, kind: KeyKind) -> Option<&ParsedKeyPair> {
        if let Some(pair) = self.parsed_private.get() {
            return Some(pair);
        }
        let private = self.private.danger_expose();
        let pair = if kind == KeyKind::Ed25519 {
            ParsedKeyPair::Ed25519(Box::new(SigningKey::from_bytes(private.first_chunk()?)))
        } else if kind.is_ecdsa() {
            ParsedKeyPair::Ecdsa(EcdsaKeyPair::from_pkcs8(signing_curve(kind), private).ok()?)
        } else if kind.is_rsa() {
            let decrypting = OaepPrivateDecryptingKey::new(PrivateDecryptingKey::from_pkcs8(private).ok()?).ok()?;
            ParsedKeyPair::Rsa(Box::new((RsaKeyPair::from_pkcs8(private).ok()?, decrypting)))
        } else {
            return None;
        };
        Some(self.parsed_private.get_or_init(|| pair))
    }

    /// Returns the parsed public key for an algorithm; `None` if it is invalid.
    pub(super) fn parsed_public_key(
        &self,
        algorithm: &'static dyn VerificationAlgorithm,
    ) -> Option<Arc<ParsedPublicKey>> {
        let mut kept = self.parsed_public.lock();
        // The same algorithm may have two addresses. This only costs a second parse.
        if let Some(known) = kept.iter().find(|known| std::ptr::addr_eq(known.algorithm(), algorithm)) {
            return Some(Arc::clone(known));
        }
        let read = Arc::new(ParsedPublicKey::new(algorithm, &self.public).ok()?);
        if kept.len() < CHECKS_KEPT {
            kept.push(Arc::clone(&read));
        }
        Some(read)
    }

    /// Returns the private key in the format for import: raw bytes, or PKCS #8.
    pub fn to_import_format(&self, kind: KeyKind) -> Secret {
        match kind {
            KeyKind::Ed25519 => {
                // RFC 8410: an Ed25519 key in PKCS #8 is a fixed prefix followed by the seed.
                const FRONT: [u8; 16] = [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];
                Secret::new([&FRONT, &self.private.danger_expose()[..32]].concat())
            }
            _ => self.private.clone(),
        }
    }

    /// Returns the private key as text: base64, or PEM in the older formats that other programs read (PKCS #1, SEC 1).
    ///
    /// # Errors
    /// 400 if the private key is unknown.
    pub fn export_private_key(&self, kind: KeyKind) -> Result<String> {
        if self.private.is_empty() {
            return Err(Error::invalid("the private key of this version is unknown: only the public key was imported"));
        }
        let unread = || Error::Internal(format!("a stored key of type {} is invalid", kind.name()));
        if kind.is_rsa() {
            let info = pkcs8::PrivateKeyInfo::try_from(self.private.danger_expose()).map_err(|_| unread())?;
            return Ok(encode_pem("RSA PRIVATE KEY", info.private_key));
        }
        if kind.is_ecdsa() {
            let pair = EcdsaKeyPair::from_pkcs8(signing_curve(kind), self.private.danger_expose());
            let pair = pair.map_err(|_| unread())?;
            let der: EcPrivateKeyRfc5915Der<'_> = pair.private_key().as_der().map_err(|_| unread())?;
            return Ok(encode_pem("EC PRIVATE KEY", der.as_ref()).trim_end().to_string());
        }
        Ok(STANDARD.encode(self.private.danger_expose()))
    }

    /// Returns the public key as text: base64 for Ed25519, else PEM; empty if there is none.
    pub fn export_public_key(&self, kind: KeyKind) -> String {
        match kind {
            KeyKind::Ed25519 => STANDARD.encode(&self.public),
            _ if self.public.is_empty() => String::new(),
            _ => encode_pem("PUBLIC KEY", &self.public),
        }
    }
}

/// Returns an ECDSA key in the format of [`KeyVersion::private`], from its private number and its public point.
pub(crate) fn encode_ecdsa_private(kind: KeyKind, number: &[u8], point: &[u8]) -> Option<Secret> {
    let pair = EcdsaKeyPair::from_private_key_and_public_key(signing_curve(kind), number, point).ok()?;
    Some(Secret::new(pair.to_pkcs8v1().ok()?.as_ref().to_vec()))
}

/// Reads a private key of a signing type, in any PEM format.
///
/// # Errors
/// 400 if the key is invalid or of another type.
pub(crate) fn read_pem(block: &pem::Pem, entropy: &Entropy, now: UnixTime) -> Result<(KeyKind, KeyVersion)> {
    let curves = [KeyKind::P256, KeyKind::P384, KeyKind::P521].into_iter();
    let pkcs8 = match block.tag() {
        "RSA PRIVATE KEY" => pkcs8::PrivateKeyInfo::new(pkcs1::ALGORITHM_ID, block.contents()).to_der().ok(),
        "EC PRIVATE KEY" => curves.map(signing_curve).find_map(|curve| {
            let pair = EcdsaKeyPair::from_private_key_der(curve, block.contents()).ok()?;
            Some(pair.to_pkcs8v1().ok()?.as_ref().to_vec())
        }),
        _ => Some(block.contents().to_vec()),
    };
    let pkcs8 = Secret::new(pkcs8.ok_or_else(|| Error::invalid("unable to parse the private key"))?);
    let rsa = [KeyKind::Rsa2048, KeyKind::Rsa3072, KeyKind::Rsa4096, KeyKind::OtherRsa];
    let mut kinds = rsa.into_iter().chain([KeyKind::P256, KeyKind::P384, KeyKind::P521, KeyKind::Ed25519]);
    let read = |kind| Some((kind, KeyVersion::import(kind, pkcs8.clone(), entropy, now).ok()?));
    let found = kinds.find_map(read);
    found.ok_or_else(|| Error::invalid("unsupported type of private key, expected RSA, ECDSA or Ed25519"))
}

/// Checks that a key is in PKCS #8. An RSA-PSS key becomes a plain RSA key, because each request chooses the padding.
fn read_pkcs8(key: Secret) -> Result<Secret> {
    const RSA_PSS: pkcs8::ObjectIdentifier = pkcs8::ObjectIdentifier::new_unwrap("1.2.840.113549.1.1.10");
    let bytes = key.danger_expose();
    let Ok(info) = pkcs8::PrivateKeyInfo::try_from(bytes) else {
        let found = match PrivateKeyDer::try_from(bytes) {
            Ok(PrivateKeyDer::Pkcs1(_)) => "in PKCS #1",
            Ok(PrivateKeyDer::Sec1(_)) => "in SEC 1",
            _ if pem::parse(bytes).is_ok() => "in PEM",
            _ => "damaged, encrypted or in an unknown format",
        };
        return Err(Error::invalid(format!(
            "error parsing asymmetric key: it is {found}; `openssl pkcs8 -topk8 -nocrypt -outform DER` gives PKCS #8"
        )));
    };
    if info.algorithm.oid != RSA_PSS {
        return Ok(key);
    }
    let plain = pkcs8::der::Encode::to_der(&pkcs8::PrivateKeyInfo::new(pkcs1::ALGORITHM_ID, info.private_key));
    plain.map(Secret::new).map_err(|error| Error::invalid(format!("error parsing asymmetric key: {error}")))
}

/// Returns the public key of a private key; `None` if the key does not have this type.
fn derive_public_key(kind: KeyKind, private: &Secret) -> Option<Vec<u8>> {
    let private = private.danger_expose();
    if kind == KeyKind::Ed25519 {
        let pair = SigningKey::from_keypair_bytes(private.try_into().ok()?).ok()?;
        return Some(pair.verifying_key().to_bytes().to_vec());
    }
    let der: PublicKeyX509Der<'_> = if kind.is_ecdsa() {
        EcdsaKeyPair::from_pkcs8(signing_curve(kind), private).ok()?.public_key().as_der().ok()?
    } else if kind.is_rsa() {
        let fits = |pair: &RsaKeyPair| kind == KeyKind::OtherRsa || pair.public_modulus_len() == rsa_size(kind).len();
        RsaKeyPair::from_pkcs8(private).ok().filter(fits)?.public_key().as_der().ok()?
    } else {
        return (!private.is_empty()).then(Vec::new);
    };
    Some(der.as_ref().to_vec())
}

/// Returns the aws-lc algorithm that parses public keys of this type, if aws-lc checks its signatures.
fn verification_algorithm(kind: KeyKind) -> Option<&'static dyn VerificationAlgorithm> {
    match kind {
        KeyKind::P256 => Some(&ECDSA_P256_SHA256_ASN1),
        KeyKind::P384 => Some(&ECDSA_P384_SHA384_ASN1),
        KeyKind::P521 => Some(&ECDSA_P521_SHA512_ASN1),
        _ if kind.is_rsa() => Some(&RSA_PKCS1_2048_8192_SHA256),
        _ => None,
    }
}

/// # Panics
/// If the type is not ECDSA, which is a bug in the caller.
pub(super) fn signing_curve(kind: KeyKind) -> &'static EcdsaSigningAlgorithm {
    match kind {
        KeyKind::P256 => &ECDSA_P256_SHA256_ASN1_SIGNING,
        KeyKind::P384 => &ECDSA_P384_SHA384_ASN1_SIGNING,
        KeyKind::P521 => &ECDSA_P521_SHA512_ASN1_SIGNING,
        _ => panic!("{} has no curve", kind.name()),
    }
}

fn rsa_size(kind: KeyKind) -> KeySize {
    match kind {
        KeyKind::Rsa2048 => KeySize::Rsa2048,
        KeyKind::Rsa3072 => KeySize::Rsa3072,
        _ => KeySize::Rsa4096,
    }
}

/// Formats PEM with Unix line ends.
pub(crate) fn encode_pem(label: &str, der: &[u8]) -> String {
    let block = pem::Pem::new(label, der);
    pem::encode_config(&block, pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF))
}

/// Serializes bytes as base64.
mod bytes_text {
    use super::*;

    pub fn serialize<S: serde::Serializer>(bytes: &[u8], to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&STANDARD.encode(bytes))
    }

    pub fn deserialize<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Vec<u8>, D::Error> {
        let text = <std::borrow::Cow<'de, str>>::deserialize(from)?;
        STANDARD.decode(text.as_bytes()).map_err(serde::de::Error::custom)
    }
}

/// Serializes secret bytes as base64. The barrier encrypts the records.
mod secret_text {
    use super::*;

    pub fn serialize<S: serde::Serializer>(secret: &Secret, to: S) -> Result<S::Ok, S::Error> {
        let text = zeroize::Zeroizing::new(STANDARD.encode(secret.danger_expose()));
        to.serialize_str(&text)
    }

    pub fn deserialize<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Secret, D::Error> {
        bytes_text::deserialize(from).map(Secret::new)
    }
}
