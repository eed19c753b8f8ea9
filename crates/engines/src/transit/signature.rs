//! Signatures with one version of a key, in all forms that a request can choose.

use std::sync::LazyLock;

use aws_lc_rs::digest::{self, Digest};
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_ASN1, ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_ASN1, ECDSA_P384_SHA384_FIXED,
    ECDSA_P521_SHA512_ASN1, ECDSA_P521_SHA512_FIXED, RSA_PKCS1_2048_8192_SHA1_FOR_LEGACY_USE_ONLY,
    RSA_PKCS1_2048_8192_SHA256, RSA_PKCS1_2048_8192_SHA384, RSA_PKCS1_2048_8192_SHA512, RSA_PKCS1_SHA256,
    RSA_PKCS1_SHA384, RSA_PKCS1_SHA512, RSA_PSS_2048_8192_SHA256, RSA_PSS_2048_8192_SHA384, RSA_PSS_2048_8192_SHA512,
    RSA_PSS_SHA256, RSA_PSS_SHA384, RSA_PSS_SHA512, RsaEncoding, RsaParameters, RsaPssSaltLength, RsaSignatureEncoding,
    VerificationAlgorithm,
};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use ed25519_dalek::{Signer, SigningKey, Verifier, VerifyingKey};
use pkcs8::der::Decode;
use pkcs8::der::asn1::{SequenceOf, UintRef};

use super::cipher;
use super::hash::Hash;
use super::kind::KeyKind;
use super::version::{KeyVersion, ParsedKeyPair};
use holdfast_backend::logical::{Error, Result};

/// Form of a signature.
#[derive(Clone, Copy, Debug)]
pub(super) struct SignatureForm {
    pub hash: Hash,
    /// Whether the input is already a hash.
    pub prehashed: bool,
    pub padding: Padding,
    pub marshaling: Marshaling,
}

/// Padding of RSA signatures.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Padding {
    Pss(SaltLength),
    Pkcs1,
}

/// Salt length of PSS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SaltLength {
    /// The maximum length for signing; any usual length for checking.
    Auto,
    /// The length of the hash.
    Hash,
    Bytes(u16),
}

/// Encoding of a signature.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Marshaling {
    /// ECDSA in ASN.1; base64.
    Asn1,
    /// As in JSON Web Signatures: ECDSA as two numbers of fixed length; base64url without padding.
    Jws,
}

/// Salt lengths that other programs use, in addition to the maximum: no salt, and the lengths of hashes.
const USUAL_SALTS: [u16; 5] = [0, 20, 32, 48, 64];

/// Maximum salt length: for a 4096-bit key with SHA-256.
const LONGEST_SALT: u16 = 512 - 32 - 2;

impl Marshaling {
    pub fn encode(self, signature: &[u8]) -> String {
        match self {
            Marshaling::Asn1 => STANDARD.encode(signature),
            Marshaling::Jws => URL_SAFE_NO_PAD.encode(signature),
        }
    }

    pub fn decode(self, text: &str) -> Result<Vec<u8>> {
        let bytes = match self {
            Marshaling::Asn1 => STANDARD.decode(text),
            Marshaling::Jws => URL_SAFE_NO_PAD.decode(text),
        };
        bytes.map_err(|_| Error::invalid("invalid base64 signature value"))
    }
}

/// Signs `input`. With a `context`, the key is derived from it.
///
/// # Errors
/// 400 if the form does not fit the key or the input.
pub(super) fn sign(
    kind: KeyKind,
    version: &KeyVersion,
    context: Option<&[u8]>,
    form: SignatureForm,
    input: &[u8],
) -> Result<Vec<u8>> {
    if version.private.is_empty() {
        return Err(Error::invalid("cannot sign: only the public key of this version was imported"));
    }
    if kind == KeyKind::Ed25519 {
        // Ed25519 hashes the input itself, and signs a hash like any other text.
        let made = match (context, version.parsed_key_pair(kind)) {
            // Reading the key takes as long as signing.
            (None, Some(ParsedKeyPair::Ed25519(key))) => key.sign(input),
            _ => ed25519_signing_key(version, context)?.sign(input),
        };
        return Ok(made.to_bytes().to_vec());
    }
    let hashed = if form.prehashed { input.to_vec() } else { form.hash.digest(input) };
    let failed = || Error::Internal(format!("could not sign with a key of type {}", kind.name()));
    let pair = version.parsed_key_pair(kind).ok_or_else(failed)?;
    if let ParsedKeyPair::Ecdsa(pair) = pair {
        let signature = pair.sign_digest(&to_ecdsa_digest(kind, &hashed)?).map_err(|_| failed())?;
        return match form.marshaling {
            Marshaling::Asn1 => Ok(signature.as_ref().to_vec()),
            Marshaling::Jws => to_fixed_width(kind, signature.as_ref()).ok_or_else(failed),
        };
    }
    let ParsedKeyPair::Rsa(pair) = pair else { return Err(failed()) };
    let (pair, encoding) = (&pair.0, rsa_signing_algorithm(form)?);
    let digest = to_rsa_digest(form.hash, &hashed)?;
    if let Padding::Pss(SaltLength::Bytes(salt)) = form.padding
        && usize::from(salt) + hashed.len() + 2 > pair.public_modulus_len()
    {
        return Err(Error::invalid(format!("requested salt length {salt} is invalid")));
    }
    let mut signature = vec![0; pair.public_modulus_len()];
    pair.sign_digest(encoding, &digest, &mut signature).map_err(|_| failed())?;
    Ok(signature)
}

/// Signs as certificates do: an ECDSA key with the hash of its curve, an RSA key with SHA-2 of `rsa_bits` bits, or else
/// SHA-256. The salt of PSS is as long as the hash.
pub(crate) fn sign_message(
    kind: KeyKind,
    version: &KeyVersion,
    rsa_bits: u32,
    pss: bool,
    text: &[u8],
) -> Result<Vec<u8>> {
    let hash = match (kind, rsa_bits) {
        (KeyKind::P256, _) => Hash::Sha256,
        (KeyKind::P384, _) => Hash::Sha384,
        (KeyKind::P521, _) | (_, 512) => Hash::Sha512,
        (_, 384) => Hash::Sha384,
        _ => Hash::Sha256,
    };
    let padding = if pss { Padding::Pss(SaltLength::Hash) } else { Padding::Pkcs1 };
    sign(kind, version, None, SignatureForm { hash, prehashed: false, padding, marshaling: Marshaling::Asn1 }, text)
}

/// Returns whether `signature` is valid for `input`.
///
/// # Errors
/// 400 if the form does not fit the key or the input, or if the text cannot be a signature of any key.
pub(super) fn verify(
    kind: KeyKind,
    version: &KeyVersion,
    context: Option<&[u8]>,
    form: SignatureForm,
    input: &[u8],
    signature: &[u8],
) -> Result<bool> {
    if kind == KeyKind::Ed25519 {
        let key = match (context, version.parsed_key_pair(kind)) {
            (Some(_), _) => ed25519_signing_key(version, context)?.verifying_key(),
            (None, Some(ParsedKeyPair::Ed25519(pair))) => pair.verifying_key(),
            (None, _) => VerifyingKey::try_from(version.public.as_slice())
                .map_err(|_| Error::Internal("a stored public Ed25519 key is invalid".into()))?,
        };
        return Ok(ed25519_dalek::Signature::from_slice(signature).is_ok_and(|it| key.verify(input, &it).is_ok()));
    }
    let hashed = if form.prehashed { input.to_vec() } else { form.hash.digest(input) };
    let is_valid = |algorithm: &'static dyn VerificationAlgorithm, digest: &Digest| {
        version.parsed_public_key(algorithm).is_some_and(|key| key.verify_digest_sig(digest, signature).is_ok())
    };
    if kind.is_ecdsa() {
        let algorithm: &'static dyn VerificationAlgorithm = match (form.marshaling, kind) {
            (Marshaling::Asn1, KeyKind::P256) => &ECDSA_P256_SHA256_ASN1,
            (Marshaling::Asn1, KeyKind::P384) => &ECDSA_P384_SHA384_ASN1,
            (Marshaling::Asn1, _) => &ECDSA_P521_SHA512_ASN1,
            (Marshaling::Jws, KeyKind::P256) => &ECDSA_P256_SHA256_FIXED,
            (Marshaling::Jws, KeyKind::P384) => &ECDSA_P384_SHA384_FIXED,
            (Marshaling::Jws, _) => &ECDSA_P521_SHA512_FIXED,
        };
        if form.marshaling == Marshaling::Asn1 && !is_asn1_signature(signature) {
            return Err(Error::invalid("supplied signature is invalid"));
        }
        return Ok(is_valid(algorithm, &to_ecdsa_digest(kind, &hashed)?));
    }
    let digest = to_rsa_digest(form.hash, &hashed)?;
    Ok(rsa_verify_algorithms(form)?.into_iter().any(|algorithm| is_valid(algorithm, &digest)))
}

/// Returns the public key of an Ed25519 key that is derived from a context.
pub(super) fn derive_public_key(version: &KeyVersion, context: &[u8]) -> Result<Vec<u8>> {
    Ok(ed25519_signing_key(version, Some(context))?.verifying_key().to_bytes().to_vec())
}

fn ed25519_signing_key(version: &KeyVersion, context: Option<&[u8]>) -> Result<SigningKey> {
    let seed = match context {
        // Without a private key, the derived key would be known to everybody.
        Some(_) if version.private.is_empty() => {
            return Err(Error::invalid("cannot derive a key: only the public key of this version was imported"));
        }
        Some(context) => cipher::derive_key_bytes(&version.private, context, 32),
        None => version.private.clone(),
    };
    let seed = seed.danger_expose().first_chunk::<32>();
    seed.map(SigningKey::from_bytes).ok_or_else(|| Error::Internal("a stored Ed25519 key is invalid".into()))
}

/// Returns the two numbers of an ECDSA signature, each padded to the length of the curve.
fn to_fixed_width(kind: KeyKind, signature: &[u8]) -> Option<Vec<u8>> {
    let length = match kind {
        KeyKind::P256 => 32,
        KeyKind::P384 => 48,
        _ => 66,
    };
    let numbers = SequenceOf::<UintRef<'_>, 2>::from_der(signature).ok()?;
    let mut written = Vec::with_capacity(2 * length);
    for number in numbers.iter().map(|number| number.as_bytes()) {
        written.resize(written.len() + length.checked_sub(number.len())?, 0);
        written.extend_from_slice(number);
    }
    Some(written)
}

/// Returns whether the bytes are an ECDSA signature in ASN.1.
fn is_asn1_signature(signature: &[u8]) -> bool {
    SequenceOf::<UintRef<'_>, 2>::from_der(signature).is_ok_and(|numbers| numbers.len() == 2)
}

/// Converts a hash to the length that the curve's library function expects. ECDSA uses only as many leading
/// bits as the curve has (FIPS 186-5, section 6.4.1), so cutting a longer hash, or padding a shorter one with
/// leading zeros, changes nothing.
fn to_ecdsa_digest(kind: KeyKind, hashed: &[u8]) -> Result<Digest> {
    let (algorithm, length) = match kind {
        KeyKind::P256 => (&digest::SHA256, 32),
        KeyKind::P384 => (&digest::SHA384, 48),
        _ => (&digest::SHA512, 64),
    };
    // P-521 has more bits than any hash, so a longer input cannot be a hash.
    if kind == KeyKind::P521 && hashed.len() > length {
        return Err(Error::invalid(format!("the input has {} bytes, but a hash has at most {length}", hashed.len())));
    }
    let taken = &hashed[..hashed.len().min(length)];
    let mut number = vec![0; length - taken.len()];
    number.extend_from_slice(taken);
    Digest::import_less_safe(&number, algorithm).map_err(|_| Error::Internal("a hash has an invalid length".into()))
}

/// Converts a hash to the type that aws-lc signs with RSA.
fn to_rsa_digest(hash: Hash, hashed: &[u8]) -> Result<Digest> {
    let algorithm = match hash {
        Hash::Sha1 => &digest::SHA1_FOR_LEGACY_USE_ONLY,
        Hash::Sha256 => &digest::SHA256,
        Hash::Sha384 => &digest::SHA384,
        Hash::Sha512 => &digest::SHA512,
        _ => return Err(unsupported_hash_error()),
    };
    let wrong = |_| Error::invalid("crypto/rsa: input must be hashed with given hash");
    Digest::import_less_safe(hashed, algorithm).map_err(wrong)
}

/// Returns the error for other hashes. aws-lc does not support them with RSA, and other RSA libraries leak the
/// private key through timing.
fn unsupported_hash_error() -> Error {
    Error::invalid("with RSA keys, signatures are made with sha2-256, sha2-384 and sha2-512 only")
}

/// Returns the aws-lc algorithm that signs in this form.
fn rsa_signing_algorithm(form: SignatureForm) -> Result<&'static dyn RsaEncoding> {
    static SALTED: LazyLock<[Vec<RsaSignatureEncoding>; 3]> = LazyLock::new(|| {
        let lengths = || (0..=LONGEST_SALT).map(RsaPssSaltLength::Custom);
        [
            lengths().map(|length| RSA_PSS_SHA256.with_pss_salt_length(length)).collect(),
            lengths().map(|length| RSA_PSS_SHA384.with_pss_salt_length(length)).collect(),
            lengths().map(|length| RSA_PSS_SHA512.with_pss_salt_length(length)).collect(),
        ]
    });
    const MAX: RsaPssSaltLength = RsaPssSaltLength::Max;
    let table = match form.hash {
        Hash::Sha256 => 0,
        Hash::Sha384 => 1,
        Hash::Sha512 => 2,
        _ => return Err(unsupported_hash_error()),
    };
    Ok(match (form.padding, table) {
        (Padding::Pkcs1, 0) => &RSA_PKCS1_SHA256,
        (Padding::Pkcs1, 1) => &RSA_PKCS1_SHA384,
        (Padding::Pkcs1, _) => &RSA_PKCS1_SHA512,
        (Padding::Pss(SaltLength::Auto), 0) => const { &RSA_PSS_SHA256.with_pss_salt_length(MAX) },
        (Padding::Pss(SaltLength::Auto), 1) => const { &RSA_PSS_SHA384.with_pss_salt_length(MAX) },
        (Padding::Pss(SaltLength::Auto), _) => const { &RSA_PSS_SHA512.with_pss_salt_length(MAX) },
        (Padding::Pss(SaltLength::Hash), 0) => &RSA_PSS_SHA256,
        (Padding::Pss(SaltLength::Hash), 1) => &RSA_PSS_SHA384,
        (Padding::Pss(SaltLength::Hash), _) => &RSA_PSS_SHA512,
        (Padding::Pss(SaltLength::Bytes(length)), table) => SALTED[table]
            .get(usize::from(length))
            .ok_or_else(|| Error::invalid(format!("requested salt length {length} is invalid")))?,
    })
}

/// Returns the aws-lc algorithms that may verify a signature of this form.
fn rsa_verify_algorithms(form: SignatureForm) -> Result<Vec<&'static dyn VerificationAlgorithm>> {
    static SALTED: LazyLock<[Vec<RsaParameters>; 3]> = LazyLock::new(|| {
        let lengths = || (0..=LONGEST_SALT).map(RsaPssSaltLength::Custom);
        [
            lengths().map(|length| RSA_PSS_2048_8192_SHA256.with_pss_salt_length(length)).collect(),
            lengths().map(|length| RSA_PSS_2048_8192_SHA384.with_pss_salt_length(length)).collect(),
            lengths().map(|length| RSA_PSS_2048_8192_SHA512.with_pss_salt_length(length)).collect(),
        ]
    });
    const MAX: RsaPssSaltLength = RsaPssSaltLength::Max;
    let (table, pkcs1, longest): (usize, &'static RsaParameters, &'static RsaParameters) = match form.hash {
        Hash::Sha1 if form.padding == Padding::Pkcs1 => {
            return Ok(vec![&RSA_PKCS1_2048_8192_SHA1_FOR_LEGACY_USE_ONLY]);
        }
        Hash::Sha256 => (0, &RSA_PKCS1_2048_8192_SHA256, const { &RSA_PSS_2048_8192_SHA256.with_pss_salt_length(MAX) }),
        Hash::Sha384 => (1, &RSA_PKCS1_2048_8192_SHA384, const { &RSA_PSS_2048_8192_SHA384.with_pss_salt_length(MAX) }),
        Hash::Sha512 => (2, &RSA_PKCS1_2048_8192_SHA512, const { &RSA_PSS_2048_8192_SHA512.with_pss_salt_length(MAX) }),
        _ => return Err(unsupported_hash_error()),
    };
    let salted =
        |length: u16| SALTED[table].get(usize::from(length)).map(|it| it as &'static dyn VerificationAlgorithm);
    Ok(match form.padding {
        Padding::Pkcs1 => vec![pkcs1],
        Padding::Pss(SaltLength::Auto) => {
            let usual = USUAL_SALTS.into_iter().filter_map(salted);
            std::iter::once(longest as &'static dyn VerificationAlgorithm).chain(usual).collect()
        }
        Padding::Pss(SaltLength::Hash) => salted([32, 48, 64][table]).into_iter().collect(),
        Padding::Pss(SaltLength::Bytes(length)) => salted(length).into_iter().collect(),
    })
}
