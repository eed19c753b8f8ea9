//! Settings of the whole mount.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::api::Question;
use crate::cloud_api::{path_segment, read_reply};
use crate::cloud_client::RetryPolicy;
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_backend::rotation::root_key;
use holdfast_backend::{Call, Effect, MountTxn, json as record};
use holdfast_outbound::cloud::azure::Cloud;

pub(super) const KEY: &str = "config";

const SECRET_TTL_DEFAULT: Duration = Duration::from_secs(4380 * 3600);

#[derive(Clone, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Config {
    pub tenant_id: String,
    pub resource: String,
    pub environment: String,
    pub client_id: String,
    pub secret: ClientSecret,
    /// Only [`load_for_login`] sets it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replaced_secret: Option<String>,
    /// Azure's id of the secret; empty until a rotation needs it.
    pub secret_id: String,
    pub secret_ttl: Duration,
    /// A negative number means no retries, like 0. A read returns it as it was written, since Terraform compares both.
    max_retries: i64,
    retry_delay: Duration,
    max_retry_delay: Duration,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct ClientSecret {
    pub text: String,
    /// The end of a secret that this server has created (RFC 3339).
    pub expires: Option<String>,
}

impl Default for Config {
    fn default() -> Config {
        Config {
            tenant_id: String::new(),
            resource: String::new(),
            environment: String::new(),
            client_id: String::new(),
            secret: ClientSecret::default(),
            replaced_secret: None,
            secret_id: String::new(),
            secret_ttl: SECRET_TTL_DEFAULT,
            max_retries: 3,
            retry_delay: Duration::from_secs(4),
            max_retry_delay: Duration::from_secs(60),
        }
    }
}

impl Config {
    /// Returns the settings with the server's variables in place of empty ones, and their cloud.
    ///
    /// # Errors
    /// If tenant or resource are still missing.
    pub(super) fn resolve(&self, env: &BTreeMap<String, String>) -> Result<(Config, Cloud)> {
        let mut config = self.clone();
        // The secret of the environment belongs to the application of the environment.
        let is_own_client = config.client_id.is_empty() || env.get("AZURE_CLIENT_ID") == Some(&config.client_id);
        for (variable, text) in [
            ("AZURE_TENANT_ID", &mut config.tenant_id),
            ("AZURE_AD_RESOURCE", &mut config.resource),
            ("AZURE_ENVIRONMENT", &mut config.environment),
            ("AZURE_CLIENT_ID", &mut config.client_id),
            ("AZURE_CLIENT_SECRET", &mut config.secret.text),
        ] {
            if text.is_empty() && (is_own_client || variable != "AZURE_CLIENT_SECRET") {
                *text = env.get(variable).cloned().unwrap_or_default();
            }
        }
        for (field, text) in [("tenant_id", &config.tenant_id), ("resource", &config.resource)] {
            if text.is_empty() {
                return Err(Error::invalid(format!("{field} is required in the config")));
            }
        }
        let cloud = find_cloud(&config.environment, env)?;
        Ok((config, cloud))
    }

    pub(super) fn retry_policy(&self) -> RetryPolicy {
        let (first_pause, longest_pause) = (self.retry_delay, self.max_retry_delay);
        RetryPolicy { retries: self.max_retries.try_into().unwrap_or(0), first_pause, longest_pause }
    }
}

fn find_cloud(name: &str, env: &BTreeMap<String, String>) -> Result<Cloud> {
    Cloud::find(name, env).map_err(|error| Error::invalid(error.to_string()))
}

pub(super) async fn load(txn: &mut dyn MountTxn) -> Result<Option<Config>> {
    let Some(mut config) = record::get::<Config>(txn, KEY).await? else { return Ok(None) };
    let mut rotated = String::new();
    root_key::apply_new_key(txn, &mut config.secret_id, &mut rotated).await?;
    if !rotated.is_empty() {
        let damaged = |_| Error::Internal("cannot read the rotated client secret".into());
        config.secret = serde_json::from_str(&rotated).map_err(damaged)?;
    }
    Ok(Some(config))
}

/// Also returns the secret before the last rotation, because Azure may refuse a new secret for a minute or longer. A rotation
/// must not use that secret: it deletes the old secret once the new one works.
pub(super) async fn load_for_login(txn: &mut dyn MountTxn) -> Result<Config> {
    let stored = record::get::<Config>(txn, KEY).await?.map(|stored| stored.secret.text);
    let config = load(txn).await?.unwrap_or_default();
    Ok(Config { replaced_secret: stored.filter(|secret| *secret != config.secret.text), ..config })
}

pub(super) fn store(txn: &mut dyn MountTxn, config: &Config) {
    record::put(txn, KEY, config);
    root_key::clear_new_key(txn);
}

pub(super) fn exists(call: Call<'_>) -> BoxFuture<'_, Result<bool>> {
    Box::pin(async move { Ok(call.txn.get(KEY).await?.is_some()) })
}

pub(super) async fn read(call: Call<'_>) -> Result<Response> {
    let config = load(call.txn).await?.ok_or(Error::Absent)?;
    let nanos = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
    let mut data = json!({
        "tenant_id": config.tenant_id,
        "resource": config.resource,
        "environment": config.environment,
        "client_id": config.client_id,
        "root_password_ttl": config.secret_ttl.as_secs(),
        "max_retries": config.max_retries,
        "retry_delay": nanos(config.retry_delay),
        "max_retry_delay": nanos(config.max_retry_delay),
    });
    if let Some(end) = config.secret.expires {
        data["root_password_expiration_date"] = end.into();
    }
    root_key::warn_of_unknown_keys(call.txn, Response::data(data)).await
}

pub(super) async fn write(call: Call<'_>) -> Result<Effect> {
    let request = call.request;
    let mut config = load(call.txn).await?.unwrap_or_default();
    for (field, text) in [
        ("tenant_id", &mut config.tenant_id),
        ("resource", &mut config.resource),
        ("environment", &mut config.environment),
        ("client_id", &mut config.client_id),
    ] {
        if let Some(given) = request.text(field)? {
            *text = given;
        }
    }
    if let Some(text) = request.text("client_secret")? {
        (config.secret, config.secret_id) = (ClientSecret { text, expires: None }, String::new());
    }
    for (field, time) in [
        ("root_password_ttl", &mut config.secret_ttl),
        ("retry_delay", &mut config.retry_delay),
        ("max_retry_delay", &mut config.max_retry_delay),
    ] {
        *time = request.duration(field)?.unwrap_or(*time);
    }
    if config.secret_ttl.is_zero() {
        config.secret_ttl = SECRET_TTL_DEFAULT;
    }
    config.max_retries = request.integer("max_retries")?.unwrap_or(config.max_retries);
    find_cloud(&config.environment, &BTreeMap::new())?;
    if !config.tenant_id.is_empty() {
        path_segment(&config.tenant_id).map_err(|_| Error::field("tenant_id", "expected an id or a domain"))?;
    }
    let is_import = call.told.is_some_and(|reply| reply.is_null());
    if (config.tenant_id.is_empty() || config.resource.is_empty()) && !is_import {
        let question = json!(Question::IsComplete(config.clone()));
        if read_reply::<bool>(call.told, &question)?.is_none() {
            return Ok(Effect::Ask(question));
        }
    }
    store(call.txn, &config);
    root_key::forget_unknown_keys(call.txn);
    Ok(Response::empty().into())
}

pub(super) async fn delete(call: Call<'_>) -> Result<Response> {
    call.txn.delete(KEY);
    root_key::clear_new_key(call.txn);
    root_key::forget_unknown_keys(call.txn);
    Ok(Response::empty())
}
