//! Key pairs of issuers and certificates, and their signatures.

use pkcs1::{RsaPssParams, TrailerField};
use serde::{Deserialize, Serialize};
use x509_cert::der::asn1::{Any, AnyRef, BitString, Null, ObjectIdentifier};
use x509_cert::der::{Decode, Encode};
use x509_cert::spki::{
    AlgorithmIdentifier, AlgorithmIdentifierOwned, AlgorithmIdentifierRef, SubjectPublicKeyInfoOwned,
};

use crate::transit::{KeyKind, KeyVersion, encode_pem, read_pem, sign_message};
use holdfast_backend::logical::{Error, Result};
pub(super) use holdfast_backend::signature::is_signed;
use holdfast_backend::signature::{
    ECDSA_SHA256, ECDSA_SHA384, ECDSA_SHA512, ED25519, RSA_PSS, RSA_SHA256, RSA_SHA384, RSA_SHA512,
};
use holdfast_base::runtime::{Entropy, UnixTime};

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct PkiKeyPair {
    pub kind: KeyKind,
    version: KeyVersion,
}

/// Signature form of an RSA key. Other keys have a single form.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RsaSignatureForm {
    /// Bits of the hash; 0 for the default.
    pub bits: u32,
    /// Whether to use PSS instead of PKCS #1 v1.5.
    pub pss: bool,
}

/// Returns the key type for the API's names.
pub(super) fn parse_key_kind(kind: &str, bits: i64) -> Result<KeyKind> {
    let unsupported = |what: &str| Err(Error::invalid(format!("unsupported bit length for {what} key: {bits}")));
    match (kind, bits) {
        ("rsa" | "", 0 | 2048) => Ok(KeyKind::Rsa2048),
        ("rsa" | "", 3072) => Ok(KeyKind::Rsa3072),
        ("rsa" | "", 4096) => Ok(KeyKind::Rsa4096),
        ("rsa" | "", _) => unsupported("RSA"),
        ("ec", 0 | 256) => Ok(KeyKind::P256),
        ("ec", 384) => Ok(KeyKind::P384),
        ("ec", 521) => Ok(KeyKind::P521),
        ("ec", _) => unsupported("EC"),
        ("ed25519", _) => Ok(KeyKind::Ed25519),
        _ => Err(Error::invalid(format!("unknown key type {kind}"))),
    }
}

/// Returns the name of a key type, without its length.
pub(super) fn kind_name(kind: KeyKind) -> &'static str {
    match kind {
        KeyKind::Ed25519 => "ed25519",
        _ if kind.is_rsa() => "rsa",
        _ => "ec",
    }
}

/// Returns the length of a key type; 0 if it has a single length.
pub(super) fn key_bits(kind: KeyKind) -> u32 {
    match kind {
        KeyKind::Rsa2048 => 2048,
        KeyKind::Rsa3072 => 3072,
        KeyKind::Rsa4096 => 4096,
        KeyKind::P256 => 256,
        KeyKind::P384 => 384,
        KeyKind::P521 => 521,
        _ => 0,
    }
}

impl PkiKeyPair {
    /// Creates a key pair. RSA can take seconds.
    pub fn generate(kind: KeyKind, entropy: &Entropy, now: UnixTime) -> Result<PkiKeyPair> {
        Ok(PkiKeyPair { kind, version: KeyVersion::generate(kind, 0, entropy, now)? })
    }

    /// Reads a private key in any PEM format.
    ///
    /// # Errors
    /// 400 if the key type is not supported.
    pub fn from_pem(block: &pem::Pem, entropy: &Entropy, now: UnixTime) -> Result<PkiKeyPair> {
        read_pem(block, entropy, now).map(|(kind, version)| PkiKeyPair { kind, version })
    }

    /// Returns the public key in the format of certificates.
    pub fn public_key_info(&self) -> Result<SubjectPublicKeyInfoOwned> {
        let unread = |_| Error::Internal("the public key is invalid".into());
        match self.kind {
            KeyKind::Ed25519 => Ok(SubjectPublicKeyInfoOwned {
                algorithm: AlgorithmIdentifierOwned { oid: ED25519, parameters: None },
                subject_public_key: BitString::from_bytes(&self.version.public).map_err(unread)?,
            }),
            _ => SubjectPublicKeyInfoOwned::from_der(&self.version.public).map_err(unread),
        }
    }

    /// Returns the private key in PEM, or in base64 of DER; in PKCS #8 or in the older format of its type.
    pub fn export_private_key(&self, pkcs8: bool, der: bool) -> Result<String> {
        let text = match pkcs8 || self.kind == KeyKind::Ed25519 {
            true => encode_pem("PRIVATE KEY", self.version.to_import_format(self.kind).danger_expose()),
            false => self.version.export_private_key(self.kind)?,
        };
        Ok(if der { pem_body(&text) } else { text.trim_end().to_string() })
    }

    /// Returns the signature algorithm.
    pub fn algorithm(&self, form: RsaSignatureForm) -> Result<AlgorithmIdentifierOwned> {
        let bits = form.bits;
        let oid = match (self.kind, bits) {
            (KeyKind::Ed25519, _) => ED25519,
            (KeyKind::P256, _) => ECDSA_SHA256,
            (KeyKind::P384, _) => ECDSA_SHA384,
            (KeyKind::P521, _) => ECDSA_SHA512,
            (_, 0 | 256) => RSA_SHA256,
            (_, 384) => RSA_SHA384,
            (_, 512) => RSA_SHA512,
            _ => return Err(Error::invalid(format!("unsupported signature_bits: {bits}"))),
        };
        if form.pss && self.kind.is_rsa() {
            return pss_algorithm_id(bits);
        }
        let parameters = self.kind.is_rsa().then(|| Any::from(Null));
        Ok(AlgorithmIdentifierOwned { oid, parameters })
    }

    /// Signs with the algorithm from [`PkiKeyPair::algorithm`].
    pub fn sign(&self, text: &[u8], form: RsaSignatureForm) -> Result<BitString> {
        let signature = sign_message(self.kind, &self.version, form.bits, form.pss, text)?;
        BitString::from_bytes(&signature).map_err(|_| Error::Internal("could not encode the signature".into()))
    }
}

/// Returns the algorithm identifier of PSS signatures. Its parameters name the hash twice (RFC 4055, section 3.1). The
/// salt is as long as the hash.
fn pss_algorithm_id(bits: u32) -> Result<AlgorithmIdentifierOwned> {
    let (oid, salt_len) = match bits {
        384 => (SHA384, 48),
        512 => (SHA512, 64),
        _ => (SHA256, 32),
    };
    let hash = AlgorithmIdentifierRef { oid, parameters: Some(AnyRef::NULL) };
    let mask_gen = AlgorithmIdentifier { oid: MGF1, parameters: Some(hash) };
    let parameters = RsaPssParams { hash, mask_gen, salt_len, trailer_field: TrailerField::BC };
    let unwritable = |_| Error::Internal("could not encode the parameters of a signature".into());
    let parameters = Some(Any::encode_from(&parameters).map_err(unwritable)?);
    Ok(AlgorithmIdentifierOwned { oid: RSA_PSS, parameters })
}

/// Returns the base64 content of a PEM text as one line.
pub(super) fn pem_body(text: &str) -> String {
    text.lines().filter(|line| !line.starts_with("-----")).collect()
}

const MGF1: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.1.8");
const SHA256: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.101.3.4.2.1");
const SHA384: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.101.3.4.2.2");
const SHA512: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.101.3.4.2.3");

/// Returns the type and length of a public key.
pub(super) fn key_type_and_bits(public: &SubjectPublicKeyInfoOwned) -> (&'static str, i64) {
    let oid = public.algorithm.oid.to_string();
    match oid.as_str() {
        "1.2.840.113549.1.1.1" => {
            let bits = public.to_der().ok().and_then(|der| {
                let (_, read) =
                    <x509_parser::x509::SubjectPublicKeyInfo<'_> as x509_parser::prelude::FromDer<_>>::from_der(&der)
                        .ok()?;
                match read.parsed().ok()? {
                    x509_parser::public_key::PublicKey::RSA(key) => i64::try_from(key.key_size()).ok(),
                    _ => None,
                }
            });
            ("rsa", bits.unwrap_or(0))
        }
        "1.2.840.10045.2.1" => {
            // An uncompressed point: the byte 04 and two numbers.
            let bits = match public.subject_public_key.raw_bytes().len() {
                65 => 256,
                97 => 384,
                133 => 521,
                _ => 0,
            };
            ("ec", bits)
        }
        "1.3.101.112" => ("ed25519", 0),
        _ => ("", 0),
    }
}
