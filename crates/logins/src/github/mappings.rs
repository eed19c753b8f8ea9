//! The policies of teams and users.

use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use serde_json::json;

use holdfast_backend::logical::{Error, Response, Result};
use holdfast_backend::{Call, MountTxn, fields, json as record};
use holdfast_base::text::split_list;

/// The folders of the records.
pub(super) const TEAMS: &str = "teams/";
pub(super) const USERS: &str = "users/";

/// The name whose policies all members get.
const DEFAULT: &str = "default";

/// Both fields are as the client wrote them, since tools such as Terraform compare both.
#[derive(Serialize, Deserialize)]
struct Mapping {
    key: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<String>,
}

/// Returns the policies of these names and of `default`.
pub(super) async fn policies(txn: &mut dyn MountTxn, folder: &str, names: &[String]) -> Result<Vec<String>> {
    let keys: Vec<String> =
        names.iter().map(String::as_str).chain([DEFAULT]).map(|name| storage_key(folder, name)).collect();
    let mut policies = Vec::new();
    for key in keys {
        let value = record::get::<Mapping>(txn, &key).await?.and_then(|mapping| mapping.value).unwrap_or_default();
        policies.extend(split_list(&value).map(String::from));
    }
    Ok(policies)
}

pub(super) async fn list(call: Call<'_>, folder: &str) -> Result<Response> {
    fields::serve_list(call, folder, "").await
}

/// Serves the list to a read, for which no names are no error.
pub(super) async fn read_names(call: Call<'_>, folder: &str) -> Result<Response> {
    match list(call, folder).await {
        Err(Error::Absent) => Ok(Response::data(json!({}))),
        listed => listed,
    }
}

/// A missing name has status 200 as in Vault, because Terraform's provider expects a body.
pub(super) async fn read(call: Call<'_>, folder: &str, name: &str) -> Result<Response> {
    let mapping: Option<Mapping> = record::get(call.txn, &storage_key(folder, name)).await?;
    Ok(Response::data(mapping.map_or_else(|| json!({}), |mapping| json!(mapping))))
}

pub(super) async fn write(call: Call<'_>, folder: &str, name: &str) -> Result<Response> {
    let mapping = Mapping { key: name.to_string(), value: call.request.text("value")? };
    record::put(call.txn, &storage_key(folder, name), &mapping);
    Ok(Response::empty())
}

pub(super) async fn delete(call: Call<'_>, folder: &str, name: &str) -> Result<Response> {
    call.txn.delete(&storage_key(folder, name));
    Ok(Response::empty())
}

pub(super) fn exists<'a>(call: Call<'a>, folder: &'static str) -> BoxFuture<'a, Result<bool>> {
    let key = storage_key(folder, call.params.first().copied().unwrap_or_default());
    Box::pin(async move { Ok(call.txn.get(&key).await?.is_some()) })
}

fn storage_key(folder: &str, name: &str) -> String {
    format!("{folder}{}", name.to_lowercase())
}
