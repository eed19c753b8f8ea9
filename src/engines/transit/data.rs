//! `encrypt/`, `decrypt/`, `rewrap/` and `datakey/`.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value, json};

use super::cipher::{self, Use};
use super::config::Config;
use super::items::{Answer, Item, Items};
use super::key_cache;
use super::key::{Key, Purpose};
use super::kind::Kind;
use super::versioned_text::{self, What};
use super::version::Version;
use crate::backend::Call;
use crate::logical::{Error, Response, Result};
use crate::runtime::Entropy;
use crate::secret::Secret;

/// Encrypts texts. Creates a missing key, if the settings allow it.
pub(super) async fn encrypt(mut call: Call<'_>, name: &str) -> Result<Response> {
    let found = key_cache::load(&mut call, name).await?;
    let kind = found.as_ref().map_or(Kind::Aes256, |key| key.kind);
    let items = Items::of(call.request, kind)?;
    if !items.is_batch() && is_missing(&call, "plaintext") {
        return Err(Error::invalid("missing plaintext to encrypt"));
    }
    let key = match found {
        Some(key) => key,
        None => {
            let key = first_use(&mut call, &items).await?;
            key.store(call.txn, name);
            Arc::new(key)
        }
    };
    able(&key, "encryption")?;
    let entropy = call.entropy.clone();
    let work = move |item: &Item| {
        let text = item.bytes_of("plaintext")?.ok_or_else(|| Error::invalid("missing plaintext to encrypt"))?;
        seal(&key, item, item.version()?, &text, &entropy)
    };
    items.answer(kind.public_work(), call.offload, json!({}), true, work).await
}

pub(super) async fn decrypt(mut call: Call<'_>, name: &str) -> Result<Response> {
    let (key, items) = sealed_items(&mut call, name).await?;
    let work = move |item: &Item| {
        let text = open(&key, item)?;
        Ok(Map::from_iter([("plaintext".to_string(), json!(STANDARD.encode(text.danger_expose())))]))
    };
    items.0.answer(items.1.private_work(), call.offload, json!({ "plaintext": "" }), true, work).await
}

/// Encrypts ciphertexts again with another version of the key, by default the latest, without returning the text.
pub(super) async fn rewrap(mut call: Call<'_>, name: &str) -> Result<Response> {
    let (key, items) = sealed_items(&mut call, name).await?;
    let entropy = call.entropy.clone();
    let work = move |item: &Item| {
        let text = open(&key, item)?;
        seal(&key, item, item.version()?, text.danger_expose(), &entropy)
    };
    items.0.answer(items.1.private_work(), call.offload, json!({}), false, work).await
}

/// Creates a data key and returns it encrypted; also in plain text, if the path says so.
pub(super) async fn data_key(mut call: Call<'_>, form: &str, name: &str) -> Result<Response> {
    if !["plaintext", "wrapped"].contains(&form) {
        return Err(Error::invalid("Invalid path, must be 'plaintext' or 'wrapped'"));
    }
    let key = key_cache::load(&mut call, name).await?.ok_or_else(|| Error::invalid("encryption key not found"))?;
    able(&key, "encryption")?;
    let length = match call.request.integer("bits")? {
        None | Some(256) => 32,
        Some(128) => 16,
        Some(512) => 64,
        Some(_) => return Err(Error::invalid("invalid bit length")),
    };
    let mut made = vec![0; length];
    call.entropy.fill(&mut made);
    let made = Secret::new(made);
    let items = Items::of(call.request, key.kind)?;
    let item = items.iter().next().ok_or_else(|| Error::Internal("the request has no item".into()))?;
    let mut answer = seal(&key, item, item.version()?, made.danger_expose(), call.entropy)?;
    if form == "plaintext" {
        answer.insert("plaintext".into(), json!(STANDARD.encode(made.danger_expose())));
    }
    Ok(Response { data: Some(answer), ..Response::default() })
}

/// Returns the key and the items of a request with ciphertexts.
async fn sealed_items(call: &mut Call<'_>, name: &str) -> Result<(Arc<Key>, (Items, Kind))> {
    let is_batch = !is_missing(call, "batch_input");
    if !is_batch && is_missing(call, "ciphertext") {
        return Err(missing_ciphertext());
    }
    let key = key_cache::load(call, name).await?.ok_or_else(|| Error::invalid("encryption key not found"))?;
    able(&key, "decryption")?;
    let kind = key.kind;
    Ok((key, (Items::of(call.request, kind)?, kind)))
}

/// Creates the key for its first encryption. With a context, the key is a derived one.
async fn first_use(call: &mut Call<'_>, items: &Items) -> Result<Key> {
    if Config::load(call.txn).await?.disable_upsert {
        return Err(Error::invalid("encryption key not found"));
    }
    let name = call.request.text("type")?.unwrap_or_else(|| Kind::Aes256.name().into());
    let kind = Kind::from_name(&name).filter(|kind| kind.is_aead());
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
    Key::new(kind, derived, convergent, Version::generate(kind, 0, call.entropy, call.now)?)
}

/// Encrypts the text of an item.
fn seal(key: &Key, item: &Item, version: i64, text: &[u8], entropy: &Entropy) -> Answer {
    let (context, associated) = (item.context(key)?, associated(key, item)?);
    let (number, version) = key.for_new(version, Purpose::Encryption)?;
    let how = Use { context: context.as_deref(), convergent: key.convergent, associated: &associated };
    let sealed = cipher::seal(key.kind, version, how, text, entropy)?;
    Ok(Map::from_iter([
        ("ciphertext".to_string(), json!(versioned_text::write(number, &STANDARD.encode(sealed)))),
        ("key_version".to_string(), json!(number)),
    ]))
}

/// Decrypts the ciphertext of an item.
fn open(key: &Key, item: &Item) -> Result<Secret> {
    let sealed = item.text("ciphertext")?.filter(|text| !text.is_empty()).ok_or_else(missing_ciphertext)?;
    let (context, associated) = (item.context(key)?, associated(key, item)?);
    let (_, version, sealed) = versioned_text::read(What::Ciphertext, key, sealed)?;
    let unread = |_| Error::invalid("invalid ciphertext: could not decode base64");
    let sealed = crate::backend::tools::base64(sealed).map_err(unread)?;
    let how = Use { context: context.as_deref(), convergent: key.convergent, associated: &associated };
    cipher::open(key.kind, version, how, &sealed)
}

fn associated(key: &Key, item: &Item) -> Result<Vec<u8>> {
    let associated = item.bytes_of("associated_data")?.unwrap_or_default();
    if !associated.is_empty() && !key.kind.is_aead() {
        let text = format!("'associated_data' provided for non-AEAD cipher suite {}", key.kind.name());
        return Err(Error::invalid(text));
    }
    Ok(associated)
}

/// # Errors
/// 400 if the key type does not encrypt, or the key is soft-deleted.
fn able(key: &Key, what: &str) -> Result<()> {
    if !key.kind.encrypts() {
        return Err(Error::invalid(format!("message {what} not supported for key type {}", key.kind.name())));
    }
    key.usable().map(drop)
}

fn is_missing(call: &Call<'_>, field: &str) -> bool {
    call.request.data.get(field).is_none_or(Value::is_null)
}

fn missing_ciphertext() -> Error {
    Error::invalid("missing ciphertext to decrypt")
}
