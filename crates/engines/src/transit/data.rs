//! `encrypt/`, `decrypt/`, `rewrap/` and `datakey/`.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};

use super::cipher::{self, CipherParams};
use super::config::Config;
use super::items::{Item, ItemResult, Items};
use super::key::{Key, Purpose};
use super::kind::KeyKind;
use super::routes::NONCE;
use super::version::KeyVersion;
use super::versioned_text::{self, TextKind};
use holdfast_backend::Call;
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_base::runtime::Entropy;
use holdfast_base::secret::Secret;

/// Encrypts texts. Creates a missing key, if the settings allow it.
pub(super) async fn encrypt(mut call: Call<'_>, name: &str) -> Result<Response> {
    let found = Key::load(&mut call, name).await?;
    let kind = found.as_ref().map_or(KeyKind::Aes256, |key| key.kind);
    let items = Items::from_request(call.request, kind)?;
    if !items.is_batch() && is_field_missing(&call, "plaintext") {
        return Err(Error::invalid("missing plaintext to encrypt"));
    }
    let key = match found {
        Some(key) => key,
        None => {
            let key = upsert_key(&mut call, &items).await?;
            key.store(call.txn, name);
            Arc::new(key)
        }
    };
    check_can_encrypt(&key, "encryption")?;
    count_encryptions(&mut call, name, &key, &items);
    let entropy = call.entropy.clone();
    let work = move |item: &Item| {
        let text = item.base64_field("plaintext")?.ok_or_else(|| Error::invalid("missing plaintext to encrypt"))?;
        encrypt_item(&key, item, item.version()?, &text, &entropy)
    };
    items.process(kind.public_key_cost(), call.offload, json!({}), true, work).await
}

pub(super) async fn decrypt(mut call: Call<'_>, name: &str) -> Result<Response> {
    let (key, items) = load_ciphertext_items(&mut call, name).await?;
    let work = move |item: &Item| {
        let text = decrypt_item(&key, item)?;
        Ok(Map::from_iter([("plaintext".to_string(), json!(STANDARD.encode(text.danger_expose())))]))
    };
    items.0.process(items.1.private_key_cost(), call.offload, json!({ "plaintext": "" }), true, work).await
}

/// Encrypts ciphertexts again with another version of the key, by default the latest, without returning the text.
pub(super) async fn rewrap(mut call: Call<'_>, name: &str) -> Result<Response> {
    let (key, items) = load_ciphertext_items(&mut call, name).await?;
    count_encryptions(&mut call, name, &key, &items.0);
    let entropy = call.entropy.clone();
    let work = move |item: &Item| {
        let text = decrypt_item(&key, item)?;
        encrypt_item(&key, item, item.version()?, text.danger_expose(), &entropy)
    };
    items.0.process(items.1.private_key_cost(), call.offload, json!({}), false, work).await
}

/// Creates a data key and returns it encrypted; also in plain text, if the path says so.
pub(super) async fn generate_data_key(mut call: Call<'_>, form: &str, name: &str) -> Result<Response> {
    if !["plaintext", "wrapped"].contains(&form) {
        return Err(Error::invalid("Invalid path, must be 'plaintext' or 'wrapped'"));
    }
    let key = Key::load(&mut call, name).await?.ok_or_else(|| Error::invalid("encryption key not found"))?;
    check_can_encrypt(&key, "encryption")?;
    let length = match call.request.integer("bits")?.unwrap_or_default() {
        128 => 16,
        256 => 32,
        512 => 64,
        _ => return Err(Error::invalid("invalid bit length")),
    };
    let mut made = vec![0; length];
    call.entropy.fill(&mut made);
    let made = Secret::new(made);
    let items = Items::from_request(call.request, key.kind)?;
    count_encryptions(&mut call, name, &key, &items);
    let item = items.iter().next().ok_or_else(|| Error::Internal("the request has no item".into()))?;
    let mut answer = encrypt_item(&key, item, item.version()?, made.danger_expose(), call.entropy)?;
    if form == "plaintext" {
        answer.insert("plaintext".into(), json!(STANDARD.encode(made.danger_expose())));
    }
    Ok(Response { data: Some(answer), ..Response::default() })
}

/// One encryption in this many is counted for all, so that the others need no write. At the limit of a key, the standard error
/// of the count is about 2%.
pub(super) const SAMPLE_SIZE: u64 = 1 << 20;

fn count_encryptions(call: &mut Call<'_>, name: &str, key: &Key, items: &Items) {
    if key.has_short_random_nonces() && is_sampled(&call.request.id, items.iter().count()) {
        Key { encryptions: key.encryptions.saturating_add(SAMPLE_SIZE), ..key.clone() }.store(call.txn, name);
    }
}

/// Decides by the request's random id, so that a retry and the active node agree with the standby that has forwarded it.
pub(super) fn is_sampled(request_id: &str, items: usize) -> bool {
    let draw = Sha256::digest(request_id).iter().take(8).fold(0, |draw, byte| (draw << 8) | u64::from(*byte));
    draw % SAMPLE_SIZE < items as u64
}

/// Returns the key and the items of a request with ciphertexts.
async fn load_ciphertext_items(call: &mut Call<'_>, name: &str) -> Result<(Arc<Key>, (Items, KeyKind))> {
    let is_batch = !is_field_missing(call, "batch_input");
    if !is_batch && is_field_missing(call, "ciphertext") {
        return Err(missing_ciphertext_error());
    }
    let key = Key::load(call, name).await?.ok_or_else(|| Error::invalid("encryption key not found"))?;
    check_can_encrypt(&key, "decryption")?;
    let kind = key.kind;
    Ok((key, (Items::from_request(call.request, kind)?, kind)))
}

/// Creates the key for its first encryption. With a context, the key is a derived one.
async fn upsert_key(call: &mut Call<'_>, items: &Items) -> Result<Key> {
    if Config::load(call.txn).await?.disable_upsert {
        return Err(Error::invalid("encryption key not found"));
    }
    let name = call.request.text("type")?.unwrap_or_else(|| KeyKind::Aes256.name().into());
    let kind = KeyKind::from_name(&name).filter(|kind| kind.is_aead());
    let kind = kind.ok_or_else(|| Error::invalid(format!("unknown key type {name}")))?;
    let has_context = |item: &Item| Ok(item.text("context")?.is_some_and(|context| !context.is_empty()));
    let contexts = items.iter().map(has_context).collect::<Result<Vec<bool>>>()?;
    let derived = contexts.first() == Some(&true);
    if contexts.iter().any(|has| *has != derived) {
        return Err(Error::invalid("context should be set either in all the request blocks or in none"));
    }
    let convergent = call.request.flag("convergent_encryption")?.unwrap_or(false);
    if convergent && !derived {
        let text = "convergent encryption requires derivation to be enabled, so context is required";
        return Err(Error::invalid(text));
    }
    let mut key = Key::new(kind, derived, convergent, KeyVersion::generate(kind, 0, call.entropy, call.now)?)?;
    key.begin_full_nonces();
    Ok(key)
}

/// Encrypts the text of an item.
fn encrypt_item(key: &Key, item: &Item, version: i64, text: &[u8], entropy: &Entropy) -> ItemResult {
    NONCE.check_supported(&item.text(NONCE.name)?.into())?;
    let (context, associated) = (item.context(key)?, associated_data(key, item)?);
    let (number, version) = key.select_version(version, Purpose::Encryption)?;
    if key.convergent && !associated.is_empty() && key.full_nonces_from.is_none_or(|first| number < first) {
        return Err(Error::invalid(format!(
            "version {number} of this convergent key may have used the nonce of this plaintext already, so it cannot \
             encrypt with associated_data: rotate the key, and use its new version"
        )));
    }
    let how = CipherParams {
        context: context.as_deref(),
        counter_kdf: key.counter_kdf,
        convergent: key.convergent,
        associated: &associated,
    };
    let sealed = cipher::encrypt(key.kind, version, how, text, entropy)?;
    Ok(Map::from_iter([
        ("ciphertext".to_string(), json!(versioned_text::encode(number, &STANDARD.encode(sealed)))),
        ("key_version".to_string(), json!(number)),
    ]))
}

/// Decrypts the ciphertext of an item.
fn decrypt_item(key: &Key, item: &Item) -> Result<Secret> {
    let sealed = item.text("ciphertext")?.filter(|text| !text.is_empty()).ok_or_else(missing_ciphertext_error)?;
    let (context, associated) = (item.context(key)?, associated_data(key, item)?);
    let (_, version, sealed) = versioned_text::decode(TextKind::Ciphertext, key, sealed)?;
    let unread = |_| Error::invalid("invalid ciphertext: could not decode base64");
    let sealed = holdfast_backend::tools::decode_base64(sealed).map_err(unread)?;
    let how = CipherParams {
        context: context.as_deref(),
        counter_kdf: key.counter_kdf,
        convergent: key.convergent,
        associated: &associated,
    };
    cipher::decrypt(key.kind, version, how, &sealed)
}

fn associated_data(key: &Key, item: &Item) -> Result<Vec<u8>> {
    let associated = item.base64_field("associated_data")?.unwrap_or_default();
    if !associated.is_empty() && !key.kind.is_aead() {
        let text = format!("'associated_data' provided for non-AEAD cipher suite {}", key.kind.name());
        return Err(Error::invalid(text));
    }
    Ok(associated)
}

/// # Errors
/// 400 if the key type does not encrypt, or the key is soft-deleted.
fn check_can_encrypt(key: &Key, what: &str) -> Result<()> {
    if !key.kind.can_encrypt() {
        return Err(Error::invalid(format!("message {what} not supported for key type {}", key.kind.name())));
    }
    key.check_usable().map(drop)
}

fn is_field_missing(call: &Call<'_>, field: &str) -> bool {
    call.request.data.get(field).is_none_or(Value::is_null)
}

fn missing_ciphertext_error() -> Error {
    Error::invalid("missing ciphertext to decrypt")
}
