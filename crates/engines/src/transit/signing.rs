//! `sign/`, `verify/` and `hmac/`.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value, json};

use super::hash::Hash;
use super::items::{Item, Items};
use super::key::{Key, Purpose};
use super::kind::KeyKind;
use super::signature::{self, Marshaling, Padding, SaltLength, SignatureForm};
use super::versioned_text::{self, TextKind};
use holdfast_backend::Call;
use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_backend::tools::decode_base64;

pub(super) async fn sign(mut call: Call<'_>, name: &str, algorithm: Option<&str>) -> Result<Response> {
    let asked = call.request.integer("key_version")?.unwrap_or(0);
    let key = Key::load(&mut call, name).await?.ok_or_else(|| Error::invalid("signing key not found"))?;
    if !key.kind.can_sign() {
        return Err(Error::invalid(format!("key type {} does not support signing", key.kind.name())));
    }
    key.check_usable()?;
    let (kind, items) = (key.kind, Items::with_shared_fields(call.request, key.kind, &["key_version"])?);
    let form = parse_signature_form(call.request, algorithm, kind)?;
    let is_batch = items.is_batch();
    let work = move |item: &Item| {
        let input = match (item.input()?, is_batch) {
            (Some(input), _) => input,
            (None, false) => Vec::new(),
            (None, true) => return Err(Error::invalid("missing input")),
        };
        let (number, version) = key.select_version(asked, Purpose::Signing)?;
        let context = item.context(&key)?;
        let made = signature::sign(kind, version, context.as_deref(), form, &input)?;
        let mut answer = Map::new();
        answer.insert("signature".into(), json!(versioned_text::encode(number, &form.marshaling.encode(&made))));
        answer.insert("key_version".into(), json!(number));
        if let Some(context) = context {
            let public = json!(STANDARD.encode(signature::derive_public_key(version, &context)?));
            // Vault spells the field differently in a batch.
            if is_batch {
                answer.insert("publickey".into(), public.clone());
            }
            answer.insert("public_key".into(), public);
        }
        Ok(answer)
    };
    items.process(kind.private_key_cost(), call.offload, json!({ "key_version": 0 }), false, work).await
}

/// Checks signatures or HMACs.
pub(super) async fn verify(mut call: Call<'_>, name: &str, algorithm: Option<&str>) -> Result<Response> {
    let is_hmac = has_hmac_input(call.request)?;
    let key = Key::load(&mut call, name).await?;
    if is_hmac {
        let key = key.ok_or_else(|| Error::invalid("encryption key not found"))?;
        let hash = Hash::from_name(&requested_hash_name(call.request, algorithm, &["hash_algorithm", "algorithm"])?)?;
        return verify_hmac(call, key, hash).await;
    }
    let key = key.ok_or_else(|| Error::invalid("signature verification key not found"))?;
    if !key.kind.can_sign() {
        return Err(Error::invalid(format!("key type {} does not support verification", key.kind.name())));
    }
    key.check_usable()?;
    let (kind, items) = (key.kind, Items::from_request(call.request, key.kind)?);
    let form = parse_signature_form(call.request, algorithm, kind)?;
    let work = move |item: &Item| {
        let input = item.input()?.unwrap_or_default();
        let (_, version, given) =
            versioned_text::decode(TextKind::Signature, &key, item.text("signature")?.unwrap_or_default())?;
        let given = form.marshaling.decode(given)?;
        let context = item.context(&key)?;
        let valid = signature::verify(kind, version, context.as_deref(), form, &input, &given)?;
        Ok(Map::from_iter([("valid".to_string(), json!(valid))]))
    };
    items.process(kind.public_key_cost(), call.offload, json!({ "valid": false }), false, work).await
}

async fn verify_hmac(call: Call<'_>, key: Arc<Key>, hash: Hash) -> Result<Response> {
    key.check_usable()?;
    let items = Items::from_request(call.request, key.kind)?;
    let work = move |item: &Item| {
        let input = item.input()?.unwrap_or_default();
        let (_, version, given) = versioned_text::decode(TextKind::Hmac, &key, item.text("hmac")?.unwrap_or_default())?;
        let wrong = |error| Error::invalid(format!("unable to decode verification HMAC as base64: {error}"));
        let given = decode_base64(given).map_err(wrong)?;
        let valid = hash.verify_hmac(version.hmac.danger_expose(), &input, &given)?;
        Ok(Map::from_iter([("valid".to_string(), json!(valid))]))
    };
    items.process(0, call.offload, json!({}), false, work).await
}

/// Computes HMACs. Each version has a separate key for them.
pub(super) async fn hmac(mut call: Call<'_>, name: &str, algorithm: Option<&str>) -> Result<Response> {
    let hash = Hash::from_name(&requested_hash_name(call.request, algorithm, &["algorithm"])?)?;
    let asked = call.request.integer("key_version")?.unwrap_or(0);
    let key = Key::load(&mut call, name).await?.ok_or_else(|| Error::invalid("encryption key not found"))?;
    key.check_usable()?;
    let latest = i64::from(key.latest);
    let number = match asked {
        ..0 => return Err(Error::invalid("key version does not exist (cannot be negative)")),
        0 => key.latest,
        _ if asked > latest => {
            return Err(Error::invalid(format!("key version does not exist; latest key version is {latest}")));
        }
        _ => u32::try_from(asked).unwrap_or(key.latest),
    };
    let items = Items::with_shared_fields(call.request, key.kind, &["key_version"])?;
    let work = move |item: &Item| {
        let input = item.input()?.ok_or_else(|| Error::invalid("missing input for HMAC"))?;
        let (_, version) = key.select_version(i64::from(number), Purpose::Encryption)?;
        let tag = hash.hmac(version.hmac.danger_expose(), &input)?;
        Ok(Map::from_iter([("hmac".to_string(), json!(versioned_text::encode(number, &STANDARD.encode(tag))))]))
    };
    items.process(0, call.offload, json!({}), false, work).await
}

/// Returns whether a request to verify contains HMACs instead of signatures.
fn has_hmac_input(request: &Request) -> Result<bool> {
    let is_given = |text: Option<&Value>| text.is_some_and(|text| !text.is_null() && text != "");
    let neither = "neither a 'signature' nor an 'hmac' were given to verify";
    let Some(Value::Array(batch)) = request.data.get("batch_input") else {
        return match (is_given(request.data.get("signature")), is_given(request.data.get("hmac"))) {
            (true, _) => Ok(false),
            (false, true) => Ok(true),
            (false, false) => Err(Error::invalid(neither)),
        };
    };
    let count = |field: &str| batch.iter().filter(|item| is_given(item.get(field))).count();
    match (count("signature"), count("hmac")) {
        _ if batch.is_empty() => Err(Error::invalid("missing batch input to process")),
        (0, 0) => Err(Error::invalid("no batch_input elements have 'signature' or 'hmac'")),
        (signatures, 0) if signatures == batch.len() => Ok(false),
        (0, hmacs) if hmacs == batch.len() => Ok(true),
        _ => Err(Error::invalid("elements of batch_input must all provide 'signature' or all provide 'hmac'")),
    }
}

/// Returns the hash algorithm of a request: from the path, or from the first of the fields that is given.
fn requested_hash_name(request: &Request, in_path: Option<&str>, fields: &[&str]) -> Result<String> {
    if let Some(name) = in_path {
        return Ok(name.to_string());
    }
    for field in fields {
        if let Some(name) = request.text(field)?.filter(|name| !name.is_empty()) {
            return Ok(name);
        }
    }
    Ok("sha2-256".to_string())
}

/// Returns the signature form that a request chooses.
fn parse_signature_form(request: &Request, in_path: Option<&str>, kind: KeyKind) -> Result<SignatureForm> {
    let hash = Hash::from_name(&requested_hash_name(request, in_path, &["hash_algorithm", "algorithm"])?)?;
    let is_jws = request.required_text("marshaling_algorithm")? == "jws";
    let marshaling = if is_jws { Marshaling::Jws } else { Marshaling::Asn1 };
    let salt = match request.text("salt_length")?.unwrap_or_default().as_str() {
        "" | "auto" => SaltLength::Auto,
        "hash" => SaltLength::Hash,
        text => match text.parse::<i64>() {
            Err(_) => {
                return Err(Error::invalid(format!("salt length neither 'auto', 'hash', nor an int: {text}")));
            }
            // Go's name for the length of the hash.
            Ok(-1) => SaltLength::Hash,
            Ok(length @ ..0) => return Err(Error::invalid(format!("salt length is invalid: {length}"))),
            Ok(length) => SaltLength::Bytes(u16::try_from(length).unwrap_or(u16::MAX)),
        },
    };
    let padding = match request.text("signature_algorithm")?.unwrap_or_default().as_str() {
        "" | "pss" => Padding::Pss(salt),
        "pkcs1v15" => Padding::Pkcs1,
        other if kind.is_rsa() => {
            return Err(Error::invalid(format!("unsupported rsa signature algorithm {other}")));
        }
        _ => Padding::Pss(salt),
    };
    let prehashed = request.flag("prehashed")?.unwrap_or(false);
    if prehashed && kind == KeyKind::Ed25519 {
        return Err(Error::field(
            "prehashed",
            "an Ed25519 key signs the message itself, and Ed25519ph is not supported",
        ));
    }
    if hash == Hash::None && kind != KeyKind::Ed25519 && !(prehashed && padding == Padding::Pkcs1) {
        let text = "hash_algorithm=none requires both prehashed=true and signature_algorithm=pkcs1v15";
        return Err(Error::invalid(text));
    }
    Ok(SignatureForm { hash, prehashed, padding, marshaling })
}
