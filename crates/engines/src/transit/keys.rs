//! `keys/`: creates, returns, configures, rotates, trims and deletes keys.

use super::key::{self, Key};
use super::kind::KeyKind;
use super::version::KeyVersion;
use futures_util::future::BoxFuture;
use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_backend::tools::decode_base64;
use holdfast_backend::{Bytes, timetable};
use holdfast_backend::{Call, fields};
use holdfast_base::runtime::Pool;

/// Returns whether the key exists. A caller who may only use keys must not create one by an encryption.
pub(super) fn exists(call: Call<'_>) -> BoxFuture<'_, Result<bool>> {
    Box::pin(async move {
        let name = call.params.first().copied().unwrap_or_default();
        // An invalid name is refused by the encryption itself.
        Ok(!key::is_valid_name(name) || call.txn.get(&key::storage_key(name)).await?.is_some())
    })
}

/// Creates a key. An existing key is returned unchanged.
pub(super) async fn create(mut call: Call<'_>, name: &str) -> Result<Response> {
    if let Some(key) = Key::load(&mut call, name).await? {
        return Ok(Response::data(key.to_json(name, None)?));
    }
    let request = call.request;
    let flag = |field| Ok::<_, Error>(request.flag(field)?.unwrap_or(false));
    let kind = parse_key_kind(request, "type")?;
    let size = match request.integer("key_size")?.unwrap_or(0) {
        0 if kind == KeyKind::Hmac => {
            return Err(Error::invalid("invalid key size for HMAC key, must be between 32 and 512 bytes"));
        }
        0 => 0,
        _ if kind != KeyKind::Hmac => {
            return Err(Error::invalid(format!("key_size is not valid for algorithm {}", kind.name())));
        }
        size => usize::try_from(size)
            .ok()
            .filter(|size| (32..=512).contains(size))
            .ok_or_else(|| Error::invalid(format!("invalid key_size {size}")))?,
    };
    let (derived, convergent) = (flag("derived")?, flag("convergent_encryption")?);
    if convergent && !derived {
        return Err(Error::invalid("convergent encryption requires derivation to be enabled"));
    }
    let rotates_after = parse_rotation_period(request)?.unwrap_or(0);
    let first = generate_version(&mut call, kind, size).await?;
    let mut key = Key {
        exportable: flag("exportable")?,
        plaintext_backup: flag("allow_plaintext_backup")?,
        rotates_after,
        size,
        ..Key::new(kind, derived, convergent, first)?
    };
    key.begin_full_nonces();
    key.store(call.txn, name);
    Ok(Response::data(key.to_json(name, None)?))
}

pub(super) async fn read(mut call: Call<'_>, name: &str) -> Result<Response> {
    let key = Key::load(&mut call, name).await?.ok_or(Error::Absent)?;
    let context = call.request.text("context")?.filter(|context| !context.is_empty());
    let context = context.map(|context| decode_base64(&context)).transpose();
    let context = context.map_err(|_| Error::invalid("failed to base64-decode context"))?;
    Ok(Response::data(key.to_json(name, context.as_deref())?))
}

pub(super) async fn list(call: Call<'_>) -> Result<Response> {
    fields::serve_list(call, key::KEYS, "").await
}

/// Deletes a key with all its versions, if its settings allow it.
pub(super) async fn delete(mut call: Call<'_>, name: &str) -> Result<Response> {
    let refuse = |why: &str| Err(Error::invalid(format!("error deleting policy {name}: {why}")));
    match Key::load(&mut call, name).await? {
        None => return refuse("could not delete key; not found"),
        Some(key) if !key.deletable => return refuse("deletion is not allowed for this key"),
        Some(_) => Key::delete(call.txn, name),
    }
    Ok(Response::empty())
}

/// Soft-deletes a key, or restores it.
pub(super) async fn mark_deleted(mut call: Call<'_>, name: &str, deleted: bool) -> Result<Response> {
    let Some(found) = Key::load(&mut call, name).await? else { return Ok(Response::empty()) };
    let key = Key { soft_deleted: deleted, ..Key::clone(&found) };
    if found.soft_deleted != deleted {
        key.store(call.txn, name);
        return Ok(Response::data(key.to_json(name, None)?));
    }
    let warning = if deleted { "key was already marked as soft deleted" } else { "key was already restored" };
    Ok(Response::data(key.to_json(name, None)?).warn(warning))
}

/// Changes the given settings.
pub(super) async fn configure(mut call: Call<'_>, name: &str) -> Result<Response> {
    let missing = || Error::invalid(format!("no existing key named {name} could be found"));
    let mut key = load_for_update(&mut call, name, missing).await?;
    let (request, latest) = (call.request, key.latest);
    let version = |field: &str, what: &str| match request.integer(field)? {
        None => Ok(None),
        Some(..0) => Err(Error::invalid(format!("min {what} version cannot be negative"))),
        Some(number) if number > i64::from(latest) => {
            Err(Error::invalid(format!("cannot set min {what} version of {number}, latest key version is {latest}")))
        }
        Some(number) => Ok(u32::try_from(number).ok()),
    };
    let mut warning = None;
    if let Some(number) = version("min_decryption_version", "decryption")? {
        if number == 0 {
            warning = Some("versions of keys start at 1, so the minimum was set to 1");
        }
        key.min_decryption = number.max(1);
    }
    if let Some(number) = version("min_encryption_version", "encryption")? {
        key.min_encryption = number;
    }
    if (1..key.min_decryption).contains(&key.min_encryption) {
        return Err(Error::invalid(format!(
            "cannot set min encryption/decryption values; min encryption version of {} must be greater than or equal \
             to min decryption version of {}",
            key.min_encryption, key.min_decryption
        )));
    }
    if key.min_decryption < key.min_available {
        let text = format!("cannot set min decryption version: versions before {} were removed", key.min_available);
        return Err(Error::invalid(text));
    }
    key.deletable = request.flag("deletion_allowed")?.unwrap_or(key.deletable);
    // These permissions cannot be withdrawn, because somebody may have used them already.
    key.exportable |= request.flag("exportable")?.unwrap_or(false);
    key.plaintext_backup |= request.flag("allow_plaintext_backup")?.unwrap_or(false);
    if let Some(seconds) = parse_rotation_period(request)? {
        key.rotates_after = seconds;
    }
    key.store(call.txn, name);
    let response = Response::data(key.to_json(name, None)?);
    Ok(match warning {
        Some(warning) => response.warn(warning),
        None => response,
    })
}

/// Creates a new version of a key.
pub(super) async fn rotate(mut call: Call<'_>, name: &str) -> Result<Response> {
    let mut key = load_for_update(&mut call, name, || Error::invalid("key not found")).await?;
    key.check_usable()?;
    if key.imported == Some(false) {
        return Err(Error::invalid(format!("imported key {name} does not allow rotation within Vault")));
    }
    key.add_version(generate_version(&mut call, key.kind, key.size).await?);
    key.begin_full_nonces();
    // After a rotation, the key counts as created by this server.
    key.imported = None;
    key.store(call.txn, name);
    Ok(Response::data(key.to_json(name, None)?))
}

/// Deletes old versions of a key.
pub(super) async fn trim(mut call: Call<'_>, name: &str) -> Result<Response> {
    let mut key = load_for_update(&mut call, name, || Error::invalid("invalid key name")).await?;
    let asked = call.request.integer("min_available_version")?.unwrap_or_default();
    let refuse = |why: &str| Err(Error::invalid(format!("minimum available version cannot be {why}")));
    let number = match u32::try_from(asked) {
        Err(_) if asked < 0 => return refuse("negative"),
        Ok(number) if number < key.min_available => return refuse("decremented"),
        _ if key.min_encryption == 0 => return refuse("set when minimum encryption version is not set"),
        Ok(number) if number <= key.min_encryption => number,
        _ => return refuse("greater than minimum encryption version"),
    };
    if number > key.min_decryption {
        return refuse("greater than minimum decryption version");
    }
    key.min_available = number;
    key.versions = key.versions.split_off(&number);
    key.store(call.txn, name);
    Ok(Response::data(key.to_json(name, None)?))
}

/// Rotates the most overdue key. Returns whether there was one.
pub(super) async fn rotate_if_due(mut call: Call<'_>) -> Result<bool> {
    let now = call.now;
    let due_time = |[key]: &[Option<Bytes>; 1]| {
        Ok(key.as_ref().map(|key| Key::decode(key::KEYS, key)).transpose()?.and_then(|key| key.rotation_time(now)))
    };
    // A key with many versions may fill a log entry.
    let Some(name) = timetable::find_due(&mut call, [key::KEYS], 1, due_time).await?.pop() else { return Ok(false) };
    let found = Key::load(&mut call, &name).await?;
    if let Some(found) = found.filter(|key| key.rotation_time(now).is_some_and(|time| time <= now)) {
        let mut key = Key::clone(&found);
        key.add_version(generate_version(&mut call, key.kind, key.size).await?);
        key.begin_full_nonces();
        key.imported = None;
        key.store(call.txn, &name);
    }
    Ok(true)
}

/// Returns true if no key awaits a rotation. It does not search more than one page.
pub(super) async fn is_idle(mut call: Call<'_>) -> Result<bool> {
    let names = call.txn.list(key::KEYS, "", call.limits.tick_page).await?;
    if names.len() == call.limits.tick_page {
        return Ok(false);
    }
    for name in &names {
        if Key::load(&mut call, name).await?.is_some_and(|key| key.rotation_time(call.now).is_some()) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Creates a version. RSA keys can take seconds, so they are created on another thread.
pub(super) async fn generate_version(call: &mut Call<'_>, kind: KeyKind, size: usize) -> Result<KeyVersion> {
    let (entropy, now) = (call.entropy.clone(), call.now);
    let make = move || KeyVersion::generate(kind, size, &entropy, now);
    if kind.is_rsa() { call.offload.run(Pool::Compute, make).await } else { make() }
}

/// Returns the key type that a field names.
pub(super) fn parse_key_kind(request: &Request, field: &str) -> Result<KeyKind> {
    let name = request.text(field)?.unwrap_or_else(|| KeyKind::Aes256.name().into());
    KeyKind::from_name(&name).ok_or_else(|| Error::invalid(format!("unknown key type {name}")))
}

/// Reads the field `auto_rotate_period`, in seconds.
pub(super) fn parse_rotation_period(request: &Request) -> Result<Option<u64>> {
    let Some(period) = request.duration("auto_rotate_period")? else { return Ok(None) };
    match period.as_secs() {
        1..3600 => Err(Error::invalid("auto rotate period must be 0 to disable or at least an hour")),
        seconds => Ok(Some(seconds)),
    }
}

/// Returns a copy of a key to change.
async fn load_for_update(call: &mut Call<'_>, name: &str, missing: impl FnOnce() -> Error) -> Result<Key> {
    Ok(Key::clone(&*Key::load(call, name).await?.ok_or_else(missing)?))
}
