//! The connection to the API server.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::Question;
use crate::rest::{check_url, without_private_key};
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_backend::{Call, Effect, deleted_settings, json as record};

pub(super) const KEY: &str = "config";

/// An empty setting comes from the server's own pod.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Config {
    pub host: String,
    pub ca_cert: String,
    pub token: String,
    pub ignores_pod: bool,
}

pub(super) fn missing_error() -> Error {
    Error::invalid("the mount has no connection to Kubernetes: write config")
}

pub(super) async fn read(call: Call<'_>) -> Result<Response> {
    let Config { host, ca_cert, ignores_pod, .. } = record::get(call.txn, KEY).await?.ok_or(Error::Absent)?;
    let ca_cert = without_private_key(&ca_cert);
    Ok(Response::data(
        json!({ "kubernetes_host": host, "kubernetes_ca_cert": ca_cert, "disable_local_ca_jwt": ignores_pod }),
    ))
}

pub(super) async fn write(mut call: Call<'_>) -> Result<Effect> {
    let before: Config = record::get(call.txn, KEY).await?.unwrap_or_default();
    let config = Config {
        host: call.request.text("kubernetes_host")?.unwrap_or(before.host),
        ca_cert: call.request.text("kubernetes_ca_cert")?.unwrap_or(before.ca_cert),
        token: call.request.text("service_account_jwt")?.unwrap_or(before.token),
        ignores_pod: call.request.flag("disable_local_ca_jwt")?.unwrap_or(before.ignores_pod),
    };
    match call.told {
        _ if !config.host.is_empty() => {
            check_url("kubernetes_host", &config.url(), "a URL such as https://kubernetes.default.svc")?
        }
        None => return Ok(Effect::Ask(json!(Question::MissingVariables))),
        Some(missing) => require_variables(missing)
            .map_err(|error| Error::field("kubernetes_host", &format!("is not set. {error}")))?,
    }
    let former = deleted_settings::load_present_or_deleted::<Config>(call.txn, KEY).await?;
    if let Some(former) = former.filter(|former| !former.host.is_empty()) {
        deleted_settings::keep_if_moved(&mut call, &former, &former.url(), &config.url());
    }
    call.txn.delete(&deleted_settings::storage_key(KEY));
    record::put(call.txn, KEY, &config);
    Ok(Response::empty().into())
}

impl Config {
    pub fn url(&self) -> String {
        if self.host.contains("://") { self.host.clone() } else { format!("https://{}", self.host) }
    }
}

/// `check`: whether the server runs in a pod.
pub(super) async fn check(call: Call<'_>) -> Result<Effect> {
    match call.told {
        None => Ok(Effect::Ask(json!(Question::MissingVariables))),
        Some(missing) => require_variables(missing).map(|()| Response::empty().into()),
    }
}

fn require_variables(missing: &Value) -> Result<()> {
    match missing.as_str().unwrap_or_default() {
        "" => Ok(()),
        names => Err(Error::invalid(format!("Missing environment variables: {names}"))),
    }
}
