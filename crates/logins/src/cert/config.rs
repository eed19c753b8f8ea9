//! Settings of the whole mount.

use serde::{Deserialize, Serialize};
use serde_json::json;

use holdfast_backend::logical::{Response, Result};
use holdfast_backend::{Call, MountTxn, json as record};

const KEY: &str = "config";

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Config {
    /// Tokens can be renewed without the certificate of their login.
    pub disable_binding: bool,
    /// Names and extensions of the certificate become metadata of the alias.
    pub enable_identity_alias_metadata: bool,
}

pub(super) async fn load(txn: &mut dyn MountTxn) -> Result<Config> {
    Ok(record::get(txn, KEY).await?.unwrap_or_default())
}

pub(super) async fn read(call: Call<'_>) -> Result<Response> {
    Ok(Response::data(json!(load(call.txn).await?)))
}

pub(super) async fn write(call: Call<'_>) -> Result<Response> {
    let mut config = load(call.txn).await?;
    config.disable_binding = call.request.flag("disable_binding")?.unwrap_or(config.disable_binding);
    if let Some(flag) = call.request.flag("enable_identity_alias_metadata")? {
        config.enable_identity_alias_metadata = flag;
    }
    record::put(call.txn, KEY, &config);
    Ok(Response::empty())
}
