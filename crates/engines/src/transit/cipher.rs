//! Encryption with one version of a key. Ciphertexts consist of nonce, encrypted text and tag; RSA
//! uses OAEP with SHA-256.

use aes_gcm::aead::{Aead, KeyInit, Nonce, Payload};
use aes_gcm::{Aes128Gcm, Aes256Gcm};
use aws_lc_rs::rsa::{OAEP_SHA256_MGF1SHA256, OaepPublicEncryptingKey, PublicEncryptingKey};
use chacha20poly1305::{ChaCha20Poly1305, XChaCha20Poly1305};
use hkdf::Hkdf;
use sha2::Sha256;

use super::hash::Hash;
use super::kind::KeyKind;
use super::version::{KeyVersion, ParsedKeyPair};
use holdfast_backend::logical::{Error, Result};
use holdfast_base::runtime::Entropy;
use holdfast_base::secret::Secret;

/// Parameters of an encryption or decryption.
#[derive(Clone, Copy, Default)]
pub(super) struct CipherParams<'a> {
    /// Context from which the key is derived; `None` uses the stored key.
    pub context: Option<&'a [u8]>,
    /// Whether to derive the key by HMAC in counter mode instead of HKDF.
    pub counter_kdf: bool,
    /// Whether the nonce is derived from the text, so that equal texts give equal ciphertexts.
    pub convergent: bool,
    /// Additional data that is authenticated, but not encrypted.
    pub associated: &'a [u8],
}

/// Encrypts a text.
///
/// # Errors
/// 400 if the text is too long for an RSA key.
pub(super) fn encrypt(
    kind: KeyKind,
    version: &KeyVersion,
    how: CipherParams<'_>,
    text: &[u8],
    entropy: &Entropy,
) -> Result<Vec<u8>> {
    if kind.is_rsa() {
        return encrypt_rsa(version, text);
    }
    let (key, for_nonce) = derive_cipher_keys(kind, version, how)?;
    let mut nonce = vec![0; nonce_len(kind)];
    match for_nonce {
        Some(secret) => {
            let mut tag = Hash::Sha256.hmac(secret.danger_expose(), text)?;
            if !how.associated.is_empty() {
                // Two ciphertexts with one nonce would let their readers forge others. Clients see only the first bytes of this key.
                tag = Hash::Sha256.hmac(&tag, how.associated)?;
            }
            let length = nonce.len();
            nonce.copy_from_slice(&tag[..length]);
        }
        None => entropy.fill(&mut nonce),
    }
    let key = key.danger_expose();
    let payload = Payload { msg: text, aad: how.associated };
    let sealed = match kind {
        KeyKind::Aes128 => encrypt_aead::<Aes128Gcm>(key, &nonce, payload),
        KeyKind::Aes256 => encrypt_aead::<Aes256Gcm>(key, &nonce, payload),
        KeyKind::ChaCha20 => encrypt_aead::<ChaCha20Poly1305>(key, &nonce, payload),
        KeyKind::XChaCha20 => encrypt_aead::<XChaCha20Poly1305>(key, &nonce, payload),
        _ => None,
    };
    let sealed = sealed.ok_or_else(|| Error::Internal("could not encrypt a text".into()))?;
    nonce.extend_from_slice(&sealed);
    Ok(nonce)
}

/// Decrypts a ciphertext.
///
/// # Errors
/// 400 if [`encrypt`] did not create it with this key, context and associated data.
pub(super) fn decrypt(kind: KeyKind, version: &KeyVersion, how: CipherParams<'_>, sealed: &[u8]) -> Result<Secret> {
    if kind.is_rsa() {
        return decrypt_rsa(kind, version, sealed);
    }
    if sealed.len() < nonce_len(kind) {
        return Err(Error::invalid("invalid ciphertext length"));
    }
    let (key, _) = derive_cipher_keys(kind, version, how)?;
    let (nonce, text) = sealed.split_at(nonce_len(kind));
    let key = key.danger_expose();
    let payload = Payload { msg: text, aad: how.associated };
    let opened = match kind {
        KeyKind::Aes128 => decrypt_aead::<Aes128Gcm>(key, nonce, payload),
        KeyKind::Aes256 => decrypt_aead::<Aes256Gcm>(key, nonce, payload),
        KeyKind::ChaCha20 => decrypt_aead::<ChaCha20Poly1305>(key, nonce, payload),
        KeyKind::XChaCha20 => decrypt_aead::<XChaCha20Poly1305>(key, nonce, payload),
        _ => None,
    };
    opened.map(Secret::new).ok_or_else(|| Error::invalid("cipher: message authentication failed"))
}

/// Returns the encryption key, and for convergent encryption the key for nonces. Both are derived from the stored key
/// and the context.
fn derive_cipher_keys(kind: KeyKind, version: &KeyVersion, how: CipherParams<'_>) -> Result<(Secret, Option<Secret>)> {
    let Some(context) = how.context else { return Ok((version.private.clone(), None)) };
    let length = kind.key_len();
    if how.counter_kdf {
        // One round of NIST SP 800-108: the counter, the context, and the bits of the output.
        let input = [0_u32.to_be_bytes().as_slice(), context, 256_u32.to_be_bytes().as_slice()].concat();
        let derived = Secret::new(Hash::Sha256.hmac(version.private.danger_expose(), &input)?);
        return Ok((Secret::new(derived.danger_expose()[..length].to_vec()), None));
    }
    let derived = derive_key_bytes(&version.private, context, if how.convergent { length + 32 } else { length });
    let (key, rest) = derived.danger_expose().split_at(length);
    Ok((Secret::new(key.to_vec()), how.convergent.then(|| Secret::new(rest.to_vec()))))
}

/// Derives `length` bytes from a key and a context.
pub(super) fn derive_key_bytes(key: &Secret, context: &[u8], length: usize) -> Secret {
    let mut derived = vec![0; length];
    let expanded = Hkdf::<Sha256>::new(None, key.danger_expose()).expand(context, &mut derived);
    expanded.expect("HKDF gives up to 8160 bytes");
    Secret::new(derived)
}

fn nonce_len(kind: KeyKind) -> usize {
    if kind == KeyKind::XChaCha20 { 24 } else { 12 }
}

fn encrypt_aead<C: Aead + KeyInit>(key: &[u8], nonce: &[u8], payload: Payload<'_, '_>) -> Option<Vec<u8>> {
    C::new_from_slice(key).ok()?.encrypt(&Nonce::<C>::try_from(nonce).ok()?, payload).ok()
}

fn decrypt_aead<C: Aead + KeyInit>(key: &[u8], nonce: &[u8], payload: Payload<'_, '_>) -> Option<Vec<u8>> {
    C::new_from_slice(key).ok()?.decrypt(&Nonce::<C>::try_from(nonce).ok()?, payload).ok()
}

fn encrypt_rsa(version: &KeyVersion, text: &[u8]) -> Result<Vec<u8>> {
    let unread = |_| Error::Internal("a stored public RSA key is invalid".into());
    let key = PublicEncryptingKey::from_der(&version.public).map_err(unread)?;
    let key = OaepPublicEncryptingKey::new(key)
        .map_err(|_| Error::Internal("a stored public RSA key cannot encrypt".into()))?;
    let longest = key.max_plaintext_size(&OAEP_SHA256_MGF1SHA256);
    if text.len() > longest {
        let text = format!("failed to RSA encrypt the plaintext: it has {} bytes, at most {longest} fit", text.len());
        return Err(Error::invalid(text));
    }
    let mut sealed = vec![0; key.ciphertext_size()];
    let length = key.encrypt(&OAEP_SHA256_MGF1SHA256, text, &mut sealed, None).map(|sealed| sealed.len());
    sealed.truncate(length.map_err(|_| Error::Internal("could not encrypt a text".into()))?);
    Ok(sealed)
}

fn decrypt_rsa(kind: KeyKind, version: &KeyVersion, sealed: &[u8]) -> Result<Secret> {
    if version.private.is_empty() {
        return Err(Error::invalid("cannot decrypt: only the public key of this version was imported"));
    }
    let Some(ParsedKeyPair::Rsa(pair)) = version.parsed_key_pair(kind) else {
        return Err(Error::Internal("a stored private RSA key is invalid".into()));
    };
    let key = &pair.1;
    let mut text = zeroize::Zeroizing::new(vec![0; key.min_output_size()]);
    let opened = key.decrypt(&OAEP_SHA256_MGF1SHA256, sealed, &mut text, None);
    let opened =
        opened.map_err(|_| Error::invalid("failed to RSA decrypt the ciphertext: crypto/rsa: decryption error"))?;
    Ok(Secret::new(opened.to_vec()))
}
