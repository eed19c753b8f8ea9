//! The private keys of CAs: generates, imports, renames and deletes them.

use serde_json::{Map, Value, json};

use super::authority::{Authority, Key};
use super::certificate::{format_key_id, key_id};
use super::key_pair::{self, PkiKeyPair, kind_name};
use super::output::add_private_key;
use holdfast_backend::Call;
use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_base::runtime::Pool;

pub(super) async fn list_keys(mut call: Call<'_>) -> Result<Response> {
    let authority = Authority::cached(&mut call).await?;
    if authority.keys.is_empty() {
        return Err(Error::Absent);
    }
    let shown = |(id, key): (&String, &Key)| {
        (id.clone(), json!({ "is_default": *id == authority.default_key, "key_name": key.name }))
    };
    let info: Map<String, Value> = authority.keys.iter().map(shown).collect();
    Ok(Response::data(json!({ "keys": info.keys().collect::<Vec<_>>(), "key_info": info })))
}

/// Imports a private key without a certificate.
pub(super) async fn import_key(call: Call<'_>) -> Result<Response> {
    let request = call.request;
    let text = request.text("pem_bundle")?.unwrap_or_default();
    let block = pem::parse(text).map_err(|_| Error::field("pem_bundle", "expected a private key in PEM"))?;
    let mut authority = Authority::load(call.txn).await?;
    let name = request.text("key_name")?.unwrap_or_default();
    let pair = PkiKeyPair::from_pem(&block, call.entropy, call.now)?;
    let count = authority.keys.len();
    let id = authority.add_key(call.entropy.uuid(), "", pair)?;
    let is_new = authority.keys.len() > count;
    if is_new {
        authority.check_key_name(&name, &id)?;
        authority.keys.get_mut(&id).ok_or(Error::Absent)?.name = name;
    }
    let key = &authority.keys[&id];
    let response = Response::data(json!({
        "key_id": id,
        "key_name": key.name,
        "key_type": kind_name(key.pair.kind),
    }));
    authority.store(call.txn);
    Ok(if is_new { response } else { response.warn("Key already imported, use key/ endpoint to update name.") })
}

/// Returns the name and type of a key.
pub(super) async fn read_key(mut call: Call<'_>, reference: &str) -> Result<Response> {
    let authority = Authority::cached(&mut call).await?;
    let (id, key) = authority.key(reference)?;
    Ok(Response::data(json!({
        "key_id": id,
        "key_name": key.name,
        "key_type": kind_name(key.pair.kind),
        "subject_key_id": format_key_id(&key_id(&key.pair.public_key_info()?)),
    })))
}

/// Changes the name of a key.
pub(super) async fn update_key(call: Call<'_>, reference: &str) -> Result<Response> {
    let mut authority = Authority::load(call.txn).await?;
    let id = authority.key(reference)?.0.to_string();
    let name = call.request.text("key_name")?.unwrap_or_default();
    authority.check_key_name(&name, &id)?;
    let key = authority.keys.get_mut(&id).ok_or(Error::Absent)?;
    key.name = name.clone();
    let kind = kind_name(key.pair.kind);
    authority.store(call.txn);
    Ok(Response::data(json!({ "key_id": id, "key_name": name, "key_type": kind })))
}

/// Deletes a key, unless an issuer uses it.
pub(super) async fn delete_key(call: Call<'_>, reference: &str) -> Result<Response> {
    let mut authority = Authority::load(call.txn).await?;
    let id = authority.key(reference)?.0.to_string();
    if let Some((issuer, _)) = authority.issuers.iter().find(|(_, issuer)| issuer.key == id) {
        return Err(Error::invalid(format!("Failed to delete key {id}: still in use by issuer {issuer}")));
    }
    authority.keys.remove(&id);
    if authority.default_key == id {
        authority.default_key.clear();
    }
    authority.store(call.txn);
    Ok(Response::empty())
}

/// Creates a key without an issuer.
pub(super) async fn generate_key(mut call: Call<'_>, is_exported: bool) -> Result<Response> {
    let mut authority = Authority::load(call.txn).await?;
    let (id, pair) =
        find_or_generate_key(&mut call, &mut authority, if is_exported { "exported" } else { "internal" }).await?;
    let mut answer = Map::from_iter([
        ("key_id".to_string(), json!(id)),
        ("key_name".to_string(), json!(authority.keys[&id].name)),
        ("key_type".to_string(), json!(kind_name(pair.kind))),
    ]);
    if is_exported {
        answer.insert("private_key".into(), json!(pair.export_private_key(false, false)?));
    }
    authority.store(call.txn);
    Ok(Response { data: Some(answer), ..Response::default() })
}

/// Adds the fields of a key to a response, with its private key if it is exported.
pub(super) fn add_key_fields(
    answer: &mut Map<String, Value>,
    request: &Request,
    authority: &Authority,
    id: &str,
    is_exported: bool,
) -> Result<()> {
    let key = &authority.keys[id];
    answer.insert("key_id".into(), json!(id));
    answer.insert("key_name".into(), json!(key.name));
    if is_exported {
        add_private_key(answer, request, &key.pair)?;
    }
    Ok(())
}

/// Returns the key for a new CA: a new one, or an existing one.
pub(super) async fn find_or_generate_key(
    call: &mut Call<'_>,
    authority: &mut Authority,
    exported: &str,
) -> Result<(String, PkiKeyPair)> {
    let request = call.request;
    match exported {
        "existing" => {
            let reference = request.text("key_ref")?.unwrap_or_else(|| "default".into());
            let (id, key) = authority.key(&reference)?;
            return Ok((id.to_string(), key.pair.clone()));
        }
        "internal" | "exported" => {}
        _ => {
            let text = "the \"exported\" path parameter must be \"internal\", \"existing\" or \"exported\"";
            return Err(Error::invalid(text));
        }
    }
    let name = request.text("key_name")?.unwrap_or_default();
    authority.check_key_name(&name, "")?;
    let kind = request.text("key_type")?.unwrap_or_default();
    let kind = key_pair::parse_key_kind(&kind, request.integer("key_bits")?.unwrap_or(0))?;
    let pair = generate_key_pair(call, kind).await?;
    let id = authority.add_key(call.entropy.uuid(), &name, pair.clone())?;
    authority.keys.entry(id.clone()).and_modify(|key| key.has_all_certificates = exported == "internal");
    Ok((id, pair))
}

/// Creates a key. RSA keys can take seconds, so they are created on another thread.
pub(super) async fn generate_key_pair(call: &mut Call<'_>, kind: crate::transit::KeyKind) -> Result<PkiKeyPair> {
    let (entropy, now) = (call.entropy.clone(), call.now);
    let make = move || PkiKeyPair::generate(kind, &entropy, now);
    if kind.is_rsa() { call.offload.run(Pool::Compute, make).await } else { make() }
}
