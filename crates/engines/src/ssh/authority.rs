//! Issuers: the keys that sign SSH certificates.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use ssh_key::public::{EcdsaPublicKey, Ed25519PublicKey, KeyData, RsaPublicKey};
use ssh_key::{Algorithm, EcdsaCurve, HashAlg, Mpint, PublicKey, Signature};
use x509_parser::prelude::FromDer;
use x509_parser::public_key::PublicKey as Parsed;
use x509_parser::x509::SubjectPublicKeyInfo;

use crate::reference::find_by_reference;
use crate::transit::{KeyKind, KeyVersion, sign_message};
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::{Call, MountTxn, json, record_cache};

/// Issuers of the mount, and the id of the default one.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Authority {
    pub issuers: BTreeMap<String, Issuer>,
    pub default: String,
}

/// A key that signs certificates.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Issuer {
    pub name: String,
    pub kind: KeyKind,
    pub version: KeyVersion,
    /// The public key as it was imported, with its comment. Terraform replaces a CA whose text differs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    imported_line: Option<String>,
}

/// A key in the form that `ssh_key` signs with.
pub(super) struct Signer {
    kind: KeyKind,
    public: KeyData,
    version: KeyVersion,
    /// Hash of RSA signatures.
    hash: HashAlg,
}

impl Authority {
    pub async fn load(txn: &mut dyn MountTxn) -> Result<Authority> {
        Ok(json::get(txn, AUTHORITY).await?.unwrap_or_default())
    }

    /// Like [`Authority::load`], for a request that changes no issuer. Its keys are parsed only once.
    pub async fn cached(call: &mut Call<'_>) -> Result<Arc<Authority>> {
        Ok(record_cache::get(call.txn, call.kept, AUTHORITY, json::decode).await?.unwrap_or_default())
    }

    pub fn store(&self, txn: &mut dyn MountTxn) {
        txn.put(AUTHORITY, &zeroize::Zeroizing::new(json::encode(self)));
    }

    /// Finds an issuer by id or name. `default` is the mount's default issuer.
    ///
    /// # Errors
    /// 400 if the issuer does not exist.
    pub fn issuer(&self, reference: &str) -> Result<(&str, &Issuer)> {
        let found = find_by_reference(&self.issuers, &self.default, reference, |issuer| &issuer.name);
        found.ok_or_else(|| match reference {
            // Consoles of Vault know this text, and then offer to create the key.
            "default" => Error::invalid("keys haven't been configured yet"),
            _ => Error::invalid(format!("unable to find issuer for reference: {reference}")),
        })
    }
}

impl Issuer {
    /// Keeps the text of `public_key` only if it is one line with this key, because hosts trust every line of it.
    pub fn new(name: String, kind: KeyKind, version: KeyVersion, public_key: &str) -> Result<Issuer> {
        let is_kept = public_key.len() <= PUBLIC_KEY_LINE_MAX
            && !public_key.trim().contains(['\n', '\r'])
            && is_public_key_of(public_key, kind, &version)?;
        Ok(Issuer { name, kind, version, imported_line: is_kept.then(|| public_key.to_string()) })
    }

    pub fn public_key_line(&self) -> Result<String> {
        match &self.imported_line {
            Some(line) => Ok(line.clone()),
            None => format_public_key(public_key_data(self.kind, &self.version)?),
        }
    }

    /// Returns the key for signing. Only RSA keys have a choice of the hash.
    pub fn signer(&self, hash: HashAlg) -> Result<Signer> {
        let public = public_key_data(self.kind, &self.version)?;
        Ok(Signer { kind: self.kind, public, version: self.version.clone(), hash })
    }
}

/// Returns whether the text begins with the public part of a key.
pub(super) fn is_public_key_of(text: &str, kind: KeyKind, version: &KeyVersion) -> Result<bool> {
    let own = format_public_key(public_key_data(kind, version)?)?;
    Ok(own.split_whitespace().eq(text.split_whitespace().take(2)))
}

/// Formats a public key as one line, with a line end.
pub(super) fn format_public_key(key: KeyData) -> Result<String> {
    let text = PublicKey::new(key, "").to_openssh();
    text.map(|text| format!("{}\n", text.trim_end())).map_err(|_| encoding_error())
}

/// Returns the public part of a key.
pub(super) fn public_key_data(kind: KeyKind, version: &KeyVersion) -> Result<KeyData> {
    if kind == KeyKind::Ed25519 {
        let bytes = <[u8; 32]>::try_from(version.public.as_slice()).map_err(|_| encoding_error())?;
        return Ok(KeyData::Ed25519(Ed25519PublicKey(bytes)));
    }
    let (_, info) = SubjectPublicKeyInfo::from_der(&version.public).map_err(|_| encoding_error())?;
    match info.parsed().map_err(|_| encoding_error())? {
        Parsed::RSA(key) => {
            let number = |bytes: &[u8]| Mpint::from_bytes(bytes).map_err(|_| encoding_error());
            RsaPublicKey::new(number(key.exponent)?, number(key.modulus)?)
                .map(KeyData::Rsa)
                .map_err(|_| encoding_error())
        }
        Parsed::EC(point) => {
            EcdsaPublicKey::from_sec1_bytes(point.data()).map(KeyData::Ecdsa).map_err(|_| encoding_error())
        }
        _ => Err(encoding_error()),
    }
}

impl signature::Signer<Signature> for Signer {
    fn try_sign(&self, text: &[u8]) -> Result<Signature, signature::Error> {
        let bits = if self.hash == HashAlg::Sha512 { 512 } else { 256 };
        let signed = sign_message(self.kind, &self.version, bits, false, text).map_err(|_| signature::Error::new())?;
        let (algorithm, bytes) = match self.kind {
            KeyKind::Ed25519 => (Algorithm::Ed25519, signed),
            KeyKind::P256 => (
                Algorithm::Ecdsa { curve: EcdsaCurve::NistP256 },
                encode_ecdsa_signature(&signed).ok_or_else(signature::Error::new)?,
            ),
            KeyKind::P384 => (
                Algorithm::Ecdsa { curve: EcdsaCurve::NistP384 },
                encode_ecdsa_signature(&signed).ok_or_else(signature::Error::new)?,
            ),
            KeyKind::P521 => (
                Algorithm::Ecdsa { curve: EcdsaCurve::NistP521 },
                encode_ecdsa_signature(&signed).ok_or_else(signature::Error::new)?,
            ),
            _ => (Algorithm::Rsa { hash: Some(self.hash) }, signed),
        };
        Signature::new(algorithm, bytes).map_err(|_| signature::Error::new())
    }
}

impl From<&Signer> for KeyData {
    fn from(signer: &Signer) -> KeyData {
        signer.public.clone()
    }
}

/// Encodes the two numbers of an ECDSA signature for SSH (RFC 5656, section 3.1.2): each with its length in front.
fn encode_ecdsa_signature(der: &[u8]) -> Option<Vec<u8>> {
    use pkcs8::der::Decode;
    use pkcs8::der::asn1::{SequenceOf, UintRef};
    let numbers = SequenceOf::<UintRef<'_>, 2>::from_der(der).ok()?;
    let mut written = Vec::new();
    for number in numbers.iter() {
        let bytes = number.as_bytes();
        // Add a zero byte if the first bit is set, which would make the number negative.
        let sign = bytes.first().is_some_and(|first| *first >= 0x80);
        written.extend_from_slice(&u32::try_from(bytes.len() + usize::from(sign)).ok()?.to_be_bytes());
        written.extend(sign.then_some(0));
        written.extend_from_slice(bytes);
    }
    Some(written)
}

fn encoding_error() -> Error {
    Error::Internal("could not encode a key in the OpenSSH format".into())
}

pub(super) const AUTHORITY: &str = "authority";

/// Bytes of an imported public key above which its comment is dropped. All issuers share one record.
const PUBLIC_KEY_LINE_MAX: usize = 4096;
