//! `export/` returns keys; `byok-export/` wraps a key for the `import` of another server.

use std::collections::BTreeMap;

use aws_lc_rs::key_wrap::{AES_256, AesKek, KeyWrapPadded};
use aws_lc_rs::rsa::{OAEP_SHA256_MGF1SHA256, OaepPublicEncryptingKey, PublicEncryptingKey};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use super::key::Key;
use super::kind::KeyKind;
use super::version::KeyVersion;
use holdfast_backend::Call;
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_base::runtime::Entropy;

/// Returns keys as text.
pub(super) async fn export(mut call: Call<'_>, what: &str, name: &str, asked: Option<&str>) -> Result<Response> {
    const TYPES: [&str; 5] = ["encryption-key", "signing-key", "hmac-key", "public-key", "certificate-chain"];
    if !TYPES.contains(&what) {
        return Err(Error::invalid(format!("invalid export type: {what}")));
    }
    let key = Key::load(&mut call, name).await?.ok_or(Error::Absent)?;
    key.check_usable()?;
    let kind = key.kind;
    if !key.exportable && !["public-key", "certificate-chain"].contains(&what) {
        return Err(Error::invalid("private key material is not exportable"));
    }
    match what {
        "encryption-key" if !kind.can_encrypt() => return Err(Error::invalid("encryption not supported for the key")),
        "signing-key" if !kind.can_sign() => return Err(Error::invalid("signing not supported for the key")),
        "public-key" if !kind.can_sign() => {
            return Err(Error::invalid(format!("unknown key type {} for export type public-key", kind.name())));
        }
        "certificate-chain" if !kind.can_sign() => {
            return Err(Error::invalid("certificate chain not supported for keys that do not support signing"));
        }
        _ => {}
    }
    let text = |version: &KeyVersion| match what {
        "hmac-key" => Ok(STANDARD.encode(version.hmac.danger_expose())),
        // Vault omits the final line end only for ECDSA keys.
        "public-key" if kind.is_ecdsa() => Ok(version.export_public_key(kind).trim_end().to_string()),
        "public-key" => Ok(version.export_public_key(kind)),
        "certificate-chain" if version.certificates.is_empty() => {
            Err(Error::invalid("selected key version does not have a certificate chain imported"))
        }
        "certificate-chain" => Ok(version.certificates.clone()),
        _ => version.export_private_key(kind),
    };
    let shown =
        select_versions(&key, asked)?.into_iter().map(|(number, version)| Ok((number.to_string(), text(version)?)));
    let shown = shown.collect::<Result<BTreeMap<_, _>>>()?;
    Ok(Response::data(json!({ "name": name, "type": kind.name(), "keys": shown })))
}

/// Returns keys encrypted for the public key of another key.
pub(super) async fn export_wrapped(mut call: Call<'_>, to: &str, name: &str, asked: Option<&str>) -> Result<Response> {
    let missing = |what: &str| Error::invalid(format!("no such {what}"));
    let target = Key::load(&mut call, to).await?.ok_or_else(|| missing("destination key to export to"))?;
    let key = Key::load(&mut call, name).await?.ok_or_else(|| missing("source key for export"))?;
    key.check_usable()?;
    if !target.kind.is_rsa() {
        return Err(Error::invalid("the destination key must be an RSA key"));
    }
    if !key.exportable {
        return Err(Error::invalid("key is not exportable"));
    }
    let latest = target.versions.get(&target.latest).ok_or_else(|| missing("destination key to export to"))?;
    let mut shown = BTreeMap::new();
    for (number, version) in select_versions(&key, asked)? {
        shown.insert(number.to_string(), STANDARD.encode(wrap_version(latest, key.kind, version, call.entropy)?));
    }
    Ok(Response::data(json!({ "name": name, "type": key.kind.name(), "keys": shown })))
}

/// Returns the versions that the path names: all that may still decrypt, `latest`, or a single number.
fn select_versions<'a>(key: &'a Key, asked: Option<&str>) -> Result<Vec<(u32, &'a KeyVersion)>> {
    let missing = || Error::invalid("version does not exist or cannot be found");
    let number = match asked {
        None => {
            return Ok(key.versions.range(key.min_decryption..).map(|(number, version)| (*number, version)).collect());
        }
        Some("latest") => key.latest,
        Some(text) => text.parse::<u32>().map_err(|_| Error::invalid("invalid key version"))?,
    };
    if number < key.min_decryption {
        return Err(Error::invalid("version for export is below minimum decryption version"));
    }
    Ok(vec![(number, key.versions.get(&number).ok_or_else(missing)?)])
}

/// Wraps a version in the format that `import` accepts.
fn wrap_version(target: &KeyVersion, kind: KeyKind, version: &KeyVersion, entropy: &Entropy) -> Result<Vec<u8>> {
    if version.private.is_empty() {
        return Err(Error::invalid("only the public key of a version is stored"));
    }
    let wrapped = wrap_key(&target.public, version.to_import_format(kind).danger_expose(), entropy);
    wrapped.ok_or_else(|| Error::Internal("could not wrap a key".into()))
}

/// Wraps a key in the format that `import` accepts: an AES key encrypted by RSA, and the key wrapped by that AES key
/// (RFC 5649). Returns `None` if `public` is not an RSA key in DER.
pub fn wrap_key(public: &[u8], key: &[u8], entropy: &Entropy) -> Option<Vec<u8>> {
    let between = zeroize::Zeroizing::new(entropy.bytes::<32>());
    let public = OaepPublicEncryptingKey::new(PublicEncryptingKey::from_der(public).ok()?).ok()?;
    let mut wrapped = vec![0; public.ciphertext_size()];
    public.encrypt(&OAEP_SHA256_MGF1SHA256, &*between, &mut wrapped, None).ok()?;
    let mut inner = vec![0; key.len() + 15];
    let kek = AesKek::new(&AES_256, &*between).ok()?;
    wrapped.extend_from_slice(kek.wrap_with_padding(key, &mut inner).ok()?);
    Some(wrapped)
}
