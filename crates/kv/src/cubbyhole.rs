//! The cubbyhole: each token's own objects, which are deleted with the token.

use crate::kv1;
use holdfast_backend::endpoint::{Endpoint, serve};
use holdfast_backend::logical::route::add_unknown_fields_warning;
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_backend::objects::ObjectKind;
use holdfast_backend::token::Hash;
use holdfast_backend::{Backend, BoxResult, Call, Description, MountTxn, Recover, fields};

pub struct Cubbyhole;

impl Backend for Cubbyhole {
    fn about(&self) -> &'static str {
        "Stores objects that only the calling token can read. They are deleted with the token."
    }

    fn endpoints(&self) -> &'static [Endpoint] {
        ENDPOINTS
    }

    fn describe(&self) -> Description<'_> {
        Description { recovery: Some(self), named_records: &[("", ObjectKind::Secrets, "")], ..Description::PLAIN }
    }
}

impl Recover for Cubbyhole {
    fn recover<'a>(&'a self, call: Call<'a>, source: &'a str, snapshot: &'a mut dyn MountTxn) -> BoxResult<'a> {
        Box::pin(async move {
            let root = caller_prefix(&call)?;
            kv1::recover(call, &root, source, snapshot).await
        })
    }

    fn has_live_object<'a>(&'a self, call: Call<'a>) -> BoxResult<'a, bool> {
        exists(call)
    }
}

static ENDPOINTS: &[Endpoint] = &[Endpoint {
    path: "{path...}",
    about: "An object at any path. Only the calling token can read it, and it is deleted with the token.",
    fields: &[fields::FREE, fields::AFTER, fields::LIMIT],
    verbs: &kv1::object_operations(exists, serve!(read), serve!(write), serve!(delete), serve!(list)),
}];

fn exists(call: Call<'_>) -> BoxResult<'_, bool> {
    Box::pin(async move {
        let key = format!("{}{}", storage_root(&call)?, call.path);
        Ok(call.txn.get(&key).await?.is_some())
    })
}

async fn read(call: Call<'_>) -> Result<Response> {
    let (root, request) = (caller_prefix(&call)?, call.request);
    let is_wrapped = call.path == "response";
    let mut response = kv1::load(call, &root).await?;
    if is_wrapped {
        response = response.warn(
            "Reading from 'cubbyhole/response' is deprecated. Please use sys/wrapping/unwrap to unwrap responses, \
             as it provides additional security checks and other benefits.",
        );
    }
    Ok(add_unknown_fields_warning(request, response, |_| false))
}

async fn write(call: Call<'_>) -> Result<Response> {
    let root = caller_prefix(&call)?;
    kv1::store(call, &root).await
}

async fn delete(call: Call<'_>) -> Result<Response> {
    let root = caller_prefix(&call)?;
    kv1::remove(call, &root).await
}

async fn list(call: Call<'_>) -> Result<Response> {
    let (root, request) = (caller_prefix(&call)?, call.request);
    let response = kv1::list_objects(call, &root).await?;
    Ok(add_unknown_fields_warning(request, response, |name| ["after", "limit"].contains(&name)))
}

/// Returns the storage prefix of a token's objects, which are deleted with the token.
pub fn prefix(salted_id: &Hash) -> String {
    hex::encode(salted_id) + "/"
}

/// Returns the folder in front of [`prefix`] for a token's cubbyhole in a lower namespace, whose mount has this UUID.
pub fn lower_folder(token: &Hash, mount: &[u8; 16]) -> String {
    format!("{}.{}/", hex::encode(token), hex::encode(mount))
}

/// Encodes an object for storage.
pub fn encode(object: serde_json::Value) -> Vec<u8> {
    fields::encode_json(&object)
}

/// Decodes a stored object.
///
/// # Errors
/// If the stored format is unknown.
pub fn decode(bytes: &[u8]) -> Result<serde_json::Value> {
    fields::decode_json(bytes)
}

/// Returns the storage prefix of the calling token's objects. Refuses batch tokens: they are not stored, so nothing
/// would delete their objects.
fn caller_prefix(call: &Call<'_>) -> Result<String> {
    match call.caller.is_some_and(|caller| caller.batch) {
        true => Err(Error::invalid("cubbyhole operations are only supported by 'service' type tokens")),
        false => storage_root(call),
    }
}

fn storage_root(call: &Call<'_>) -> Result<String> {
    call.cubbyhole.map(prefix).ok_or_else(Error::denied)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use holdfast_backend::testing::TestMount;

    #[test]
    fn each_token_has_its_own_objects() {
        let mut mount = TestMount::new(Cubbyhole);
        assert_eq!(mount.read("a", json!({})).unwrap_err(), Error::denied());
        mount.cubbyhole = Some([1; 32]);
        mount.update("a", json!({"x": 1, "ttl": "1h"})).unwrap();
        mount.update("d/e", json!({"x": 2})).unwrap();
        let read = mount.read("a", json!({})).unwrap();
        assert_eq!((read.data.unwrap()["x"].clone(), read.lease_duration), (json!(1), None));
        assert_eq!(mount.list("", json!({})).unwrap(), ["a", "d/"]);
        assert_eq!(mount.exists("a"), Some(true));
        mount.cubbyhole = Some([2; 32]);
        assert_eq!(mount.read("a", json!({})).unwrap_err(), Error::Absent);
        assert_eq!(mount.list("", json!({})).unwrap_err(), Error::Absent);
        assert!(mount.keys().iter().all(|key| key.starts_with(&prefix(&[1; 32]))));
    }
}
