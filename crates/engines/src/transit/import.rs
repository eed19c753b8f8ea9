//! Keys from outside: `wrapping_key`, `import`, `import_version`; and `derive-key`, which agrees on a
//! key with another party.

use aws_lc_rs::agreement::{self, ECDH_P256, ECDH_P384, ECDH_P521, PrivateKey, UnparsedPublicKey};
use aws_lc_rs::key_wrap::{AES_256, AesKek, KeyWrapPadded};
use aws_lc_rs::rsa::{
    OAEP_SHA1_MGF1SHA1, OAEP_SHA256_MGF1SHA256, OAEP_SHA384_MGF1SHA384, OAEP_SHA512_MGF1SHA512, OaepAlgorithm,
    OaepPrivateDecryptingKey, PrivateDecryptingKey,
};
use serde_json::json;

use super::key::{Key, Purpose};
use super::kind::KeyKind;
use super::version::KeyVersion;
use super::{cipher, keys};
use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_backend::tools::decode_base64;
use holdfast_backend::{Call, json};
use holdfast_base::runtime::Pool;
use holdfast_base::secret::Secret;

/// Returns the public key for wrapping keys to import. Creates it on the first request.
pub(super) async fn read_wrapping_key(mut call: Call<'_>) -> Result<Response> {
    let key = load_wrapping_key(&mut call).await?;
    Ok(Response::data(json!({ "public_key": key.export_public_key(KeyKind::Rsa4096) })))
}

pub(super) async fn import(mut call: Call<'_>, name: &str) -> Result<Response> {
    let request = call.request;
    let kind = keys::parse_key_kind(request, "type")?;
    if Key::load(&mut call, name).await?.is_some() {
        let text = "the import path cannot be used with an existing key; use import-version to rotate an existing \
                    imported key";
        return Err(Error::invalid(text));
    }
    let flag = |field| Ok::<_, Error>(request.flag(field)?.unwrap_or(false));
    let (derived, rotatable) = (flag("derived")?, flag("allow_rotation")?);
    let rotates_after = keys::parse_rotation_period(request)?.unwrap_or(0);
    if rotates_after > 0 && !rotatable {
        return Err(Error::invalid("allow_rotation must be set to true if auto-rotation is enabled"));
    }
    let first = read_imported_version(&mut call, kind).await?;
    let key = Key {
        exportable: flag("exportable")?,
        plaintext_backup: flag("allow_plaintext_backup")?,
        rotates_after,
        size: if kind == KeyKind::Hmac { first.private.len() } else { 0 },
        imported: Some(rotatable),
        ..Key::new(kind, derived, false, first)?
    };
    key.store(call.txn, name);
    Ok(Response::empty())
}

/// Imports a new version, or the private key of a version that has only a public key.
pub(super) async fn import_version(mut call: Call<'_>, name: &str) -> Result<Response> {
    parse_oaep_hash(call.request)?;
    let found = Key::load(&mut call, name).await?;
    let missing =
        || Error::invalid(format!("no key found with name {name}; to import a new key, use the import/ endpoint"));
    let mut key = Key::clone(&*found.ok_or_else(missing)?);
    key.check_usable()?;
    if key.imported.is_none() {
        return Err(Error::invalid("the import_version endpoint can only be used with an imported key"));
    }
    let version = read_imported_version(&mut call, key.kind).await?;
    match call.request.integer("version")? {
        None => key.add_version(version),
        Some(number) => {
            let known = u32::try_from(number).ok().and_then(|number| key.versions.get_mut(&number));
            let known = known.ok_or_else(|| Error::invalid(format!("key version {number} does not exist")))?;
            if !known.private.is_empty() {
                return Err(Error::invalid("private key imported, key version cannot be updated"));
            }
            if known.public != version.public {
                return Err(Error::invalid("the private key does not match the public key of this version"));
            }
            known.private = version.private;
        }
    }
    key.store(call.txn, name);
    Ok(Response::empty())
}

/// Creates a key from an own ECDSA key and another party's public key (ECDH).
pub(super) async fn derive_key(mut call: Call<'_>, name: &str) -> Result<Response> {
    let request = call.request;
    let kind = keys::parse_key_kind(request, "derived_key_type")?;
    let peer = request.required_text("peer_public_key")?;
    let base = Key::load(&mut call, &request.text("base_key_name")?.unwrap_or_default()).await?;
    let base = base.ok_or_else(|| Error::invalid("specified base key not found"))?;
    base.check_usable()?;
    let curve = match base.kind {
        KeyKind::P256 => &ECDH_P256,
        KeyKind::P384 => &ECDH_P384,
        KeyKind::P521 => &ECDH_P521,
        other => return Err(Error::invalid(format!("base key type {} does not support key agreement", other.name()))),
    };
    if Key::load(&mut call, name).await?.is_some() {
        return Err(Error::invalid(format!("key {name:?} already exists")));
    }
    let (_, version) = base.select_version(request.integer("base_key_version")?.unwrap_or(0), Purpose::Encryption)?;
    let peer =
        pem::parse(peer).map_err(|_| Error::invalid("failed to parse supplied peer public key: it is not PEM"))?;
    let own = PrivateKey::from_private_key_der(curve, version.private.danger_expose());
    let own = own.map_err(|_| Error::invalid("the private key of the base key is not stored"))?;
    let wrong = || {
        let text = format!("base private key type {} does not match peer public key curve", base.kind.name());
        Error::invalid(text)
    };
    let agreed = |shared: &[u8]| Ok(cipher::derive_key_bytes(&Secret::new(shared.to_vec()), b"", kind.key_len()));
    let shared = agreement::agree(&own, UnparsedPublicKey::new(curve, peer.contents()), wrong(), agreed)?;
    let first = KeyVersion::from_private_key(kind, shared, call.entropy, call.now)?;
    let key = Key { imported: Some(false), ..Key::new(kind, false, false, first)? };
    key.store(call.txn, name);
    Ok(Response::empty())
}

/// Reads the key of the request: a wrapped key, or only a public key.
async fn read_imported_version(call: &mut Call<'_>, kind: KeyKind) -> Result<KeyVersion> {
    let request = call.request;
    let wrapped = request.text("ciphertext")?.filter(|text| !text.is_empty());
    let public = request.text("public_key")?.filter(|text| !text.is_empty());
    let importing = |error: Error| match error {
        Error::Invalid(texts) => Error::invalid(format!("error importing key: {}", texts.join("; "))),
        other => other,
    };
    match (wrapped, public) {
        (Some(wrapped), None) => {
            let key = unwrap_key(call, &decode_base64(&wrapped)?).await?;
            KeyVersion::import(kind, key, call.entropy, call.now).map_err(importing)
        }
        (None, Some(public)) if kind.can_sign() => {
            KeyVersion::from_public_pem(kind, &public, call.entropy, call.now).map_err(importing)
        }
        (Some(_), Some(_)) => {
            Err(Error::invalid("only one of the following fields, ciphertext and public_key, can be set"))
        }
        (None, _) => Err(Error::invalid("provided type does not support public_key import")),
    }
}

/// Unwraps a key to import: an AES key encrypted for [`load_wrapping_key`], and the key wrapped by that AES key (RFC 5649).
async fn unwrap_key(call: &mut Call<'_>, wrapped: &[u8]) -> Result<Secret> {
    const OUTER: usize = 512;
    if wrapped.len() <= OUTER {
        return Err(Error::invalid("provided ciphertext is too short"));
    }
    let (own, hash) = (load_wrapping_key(call).await?, parse_oaep_hash(call.request)?);
    let wrapped = wrapped.to_vec();
    let unwrap = move || {
        let failed = |_| Error::invalid("could not decrypt the key: wrap it for the wrapping_key of this mount");
        let unread = |_| Error::Internal("the stored wrapping key is invalid".into());
        let private = PrivateDecryptingKey::from_pkcs8(own.private.danger_expose()).map_err(unread)?;
        let private = OaepPrivateDecryptingKey::new(private)
            .map_err(|_| Error::Internal("the stored wrapping key is not an RSA key".into()))?;
        let mut between = zeroize::Zeroizing::new(vec![0; private.min_output_size()]);
        let between = private.decrypt(hash, &wrapped[..OUTER], &mut between, None).map_err(failed)?;
        let kek = AesKek::new(&AES_256, between).map_err(failed)?;
        let mut key = zeroize::Zeroizing::new(vec![0; wrapped.len() - OUTER]);
        let key = kek.unwrap_with_padding(&wrapped[OUTER..], &mut key).map_err(failed)?;
        Ok(Secret::new(key.to_vec()))
    };
    call.offload.run(Pool::Compute, unwrap).await
}

/// Returns the mount's wrapping key.
async fn load_wrapping_key(call: &mut Call<'_>) -> Result<KeyVersion> {
    if let Some(key) = json::get(call.txn, WRAPPING_KEY).await? {
        return Ok(key);
    }
    let key = keys::generate_version(call, KeyKind::Rsa4096, 0).await?;
    call.txn.put(WRAPPING_KEY, &zeroize::Zeroizing::new(json::encode(&key)));
    Ok(key)
}

/// Returns the OAEP hash function that the request names.
fn parse_oaep_hash(request: &Request) -> Result<&'static OaepAlgorithm> {
    Ok(match request.text("hash_function")?.unwrap_or_default().to_ascii_uppercase().as_str() {
        "SHA1" => &OAEP_SHA1_MGF1SHA1,
        "SHA384" => &OAEP_SHA384_MGF1SHA384,
        "SHA512" => &OAEP_SHA512_MGF1SHA512,
        _ => &OAEP_SHA256_MGF1SHA256,
    })
}

pub(super) const WRAPPING_KEY: &str = "wrapping-key";
