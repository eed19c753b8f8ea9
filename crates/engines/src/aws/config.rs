//! The settings of a mount: its own access to AWS (`config/root`), and the lifetime of IAM users (`config/lease`).

use std::time::Duration;

use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::connection::Connection;
use super::creds::{NameKind, NameSource};
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_backend::rotation::cloud_key::ListedKey;
use holdfast_backend::rotation::root_key::{self, RootKey};
use holdfast_backend::{Call, Effect, ExternalContext, MountTxn, json as record};
use holdfast_base::duration::format_like_go;
use holdfast_base::url::with_default_scheme;
use holdfast_outbound::Address;

pub(super) const ROOT: &str = "config/root";
const LEASE: &str = "config/lease";

/// Maximum number of fallbacks for STS. A request tries them one after the other.
const FALLBACKS_MAX: usize = 16;

/// The default of Vault's API, which Terraform compares. Policies at AWS rely on the prefix `vault-`.
pub(super) const DEFAULT_USERNAME_TEMPLATE: &str = r#"{{ if (eq .Type "STS") }}{{ printf "vault-%s-%s"  (unix_time) (random 20) | truncate 32 }}{{ else }}{{ printf "vault-%s-%s-%s" (printf "%s-%s" (.DisplayName) (.PolicyName) | truncate 42) (unix_time) (random 20) | truncate 64 }}{{ end }}"#;

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Config {
    pub access_key: String,
    pub secret_key: String,
    pub region: String,
    pub iam_endpoint: String,
    pub sts_endpoint: String,
    pub sts_region: String,
    /// Has one entry for each of `sts_fallback_regions`.
    pub sts_fallback_endpoints: Vec<String>,
    pub sts_fallback_regions: Vec<String>,
    /// Below 0 for the default.
    pub max_retries: i64,
    /// Empty for [`DEFAULT_USERNAME_TEMPLATE`].
    username_template: String,
    /// The next two are stored and returned, but without effect.
    identity_token_ttl: Duration,
    disable_automated_rotation: bool,
}

impl Default for Config {
    fn default() -> Config {
        Config {
            access_key: String::new(),
            secret_key: String::new(),
            region: String::new(),
            iam_endpoint: String::new(),
            sts_endpoint: String::new(),
            sts_region: String::new(),
            sts_fallback_endpoints: Vec::new(),
            sts_fallback_regions: Vec::new(),
            max_retries: -1,
            username_template: String::new(),
            identity_token_ttl: Duration::ZERO,
            disable_automated_rotation: false,
        }
    }
}

impl Config {
    pub fn username_template(&self) -> &str {
        if self.username_template.is_empty() { DEFAULT_USERNAME_TEMPLATE } else { &self.username_template }
    }

    fn check(&self, call: &Call<'_>) -> Result<()> {
        if self.sts_fallback_endpoints.len() != self.sts_fallback_regions.len() {
            return Err(Error::invalid("fallback endpoints and fallback regions must be the same length"));
        }
        if self.sts_fallback_regions.len() > FALLBACKS_MAX {
            return Err(Error::field("sts_fallback_regions", &format!("has more than {FALLBACKS_MAX} entries")));
        }
        let fallbacks = self.sts_fallback_endpoints.iter().map(|url| ("sts_fallback_endpoints", url));
        let endpoints = [("iam_endpoint", &self.iam_endpoint), ("sts_endpoint", &self.sts_endpoint)];
        for (field, url) in endpoints.into_iter().chain(fallbacks).filter(|(_, url)| !url.is_empty()) {
            Address::parse(&with_scheme(url)).map_err(|reason| Error::field(field, &reason))?;
        }
        for kind in [NameKind::User, NameKind::FederatedUser] {
            NameSource::example(call.entropy, call.now).render(self, kind)?;
        }
        Ok(())
    }
}

/// Like AWS's tools, the settings take the name of a host for an endpoint with TLS.
pub(super) fn with_scheme(endpoint: &str) -> String {
    if endpoint.is_empty() { String::new() } else { with_default_scheme("https", endpoint) }
}

/// Without settings, the engine acts with the identity that the server has at AWS.
pub(super) async fn load(txn: &mut dyn MountTxn) -> Result<Config> {
    let mut config: Config = record::get(txn, ROOT).await?.unwrap_or_default();
    root_key::apply_new_key(txn, &mut config.access_key, &mut config.secret_key).await?;
    Ok(config)
}

/// Returns the settings with the key that the last rotation has replaced, if they are still stored.
pub(super) async fn load_replaced(txn: &mut dyn MountTxn, present: &Config) -> Result<Option<Config>> {
    Ok(record::get::<Config>(txn, ROOT).await?.filter(|stored| stored.access_key != present.access_key))
}

fn store(txn: &mut dyn MountTxn, config: &Config) {
    record::put(txn, ROOT, config);
    root_key::clear_new_key(txn);
}

pub(super) fn root_exists(call: Call<'_>) -> BoxFuture<'_, Result<bool>> {
    Box::pin(async move { Ok(call.txn.get(ROOT).await?.is_some()) })
}

pub(super) async fn read_root(call: Call<'_>) -> Result<Response> {
    call.txn.get(ROOT).await?.ok_or(Error::Absent)?;
    let config = load(call.txn).await?;
    let response = Response::data(json!({
        "access_key": config.access_key,
        "disable_automated_rotation": config.disable_automated_rotation,
        "iam_endpoint": config.iam_endpoint,
        "identity_token_audience": "",
        "identity_token_ttl": config.identity_token_ttl.as_secs(),
        "max_retries": config.max_retries,
        "region": config.region,
        "role_arn": "",
        "rotation_period": 0,
        "rotation_policy": "",
        "rotation_schedule": "",
        "rotation_window": 0,
        "sts_endpoint": config.sts_endpoint,
        "sts_fallback_endpoints": config.sts_fallback_endpoints,
        "sts_fallback_regions": config.sts_fallback_regions,
        "sts_region": config.sts_region,
        "username_template": config.username_template(),
    }));
    root_key::warn_of_unknown_keys(call.txn, response).await
}

pub(super) async fn write_root(call: Call<'_>) -> Result<Response> {
    let (old, request) = (load(call.txn).await?, call.request);
    let config = Config {
        access_key: request.text("access_key")?.unwrap_or(old.access_key),
        secret_key: request.text("secret_key")?.unwrap_or(old.secret_key),
        region: request.text("region")?.unwrap_or(old.region),
        iam_endpoint: request.text("iam_endpoint")?.unwrap_or(old.iam_endpoint),
        sts_endpoint: request.text("sts_endpoint")?.unwrap_or(old.sts_endpoint),
        sts_region: request.text("sts_region")?.unwrap_or(old.sts_region),
        sts_fallback_endpoints: request.list("sts_fallback_endpoints")?.unwrap_or(old.sts_fallback_endpoints),
        sts_fallback_regions: request.list("sts_fallback_regions")?.unwrap_or(old.sts_fallback_regions),
        max_retries: request.integer("max_retries")?.unwrap_or(old.max_retries),
        username_template: request.text("username_template")?.unwrap_or(old.username_template),
        identity_token_ttl: request.duration("identity_token_ttl")?.unwrap_or(old.identity_token_ttl),
        disable_automated_rotation: request
            .flag("disable_automated_rotation")?
            .unwrap_or(old.disable_automated_rotation),
    };
    config.check(&call)?;
    store(call.txn, &config);
    root_key::forget_unknown_keys(call.txn);
    Ok(Response::empty())
}

pub(super) async fn rotate_root(call: Call<'_>) -> Result<Effect> {
    let config = load(call.txn).await?;
    if call.told.is_some() {
        store(call.txn, &config);
    }
    root_key::begin(call, &config).await
}

impl RootKey for Config {
    const PATH: &'static str = ROOT;
    const ID_FIELD: Option<&'static str> = Some("access_key");

    async fn load(txn: &mut dyn MountTxn) -> Result<Config> {
        load(txn).await
    }

    fn id(&self) -> Option<&str> {
        (!self.access_key.is_empty() && !self.secret_key.is_empty()).then_some(self.access_key.as_str())
    }

    async fn list(&self, outside: &mut ExternalContext<'_>) -> Result<Vec<ListedKey>> {
        let keys = Connection::for_rotation(self, outside).await?.list_keys(None).await?;
        Ok(keys.into_iter().map(|key| (key.id, key.created)).collect())
    }

    async fn create(&self, outside: &mut ExternalContext<'_>) -> Result<(String, String)> {
        Ok(Connection::for_rotation(self, outside).await?.create_key(None).await?)
    }

    async fn delete(&self, id: &str, outside: &mut ExternalContext<'_>) -> Result<()> {
        Ok(Connection::for_rotation(self, outside).await?.delete_key(None, id).await?)
    }
}

/// The lifetime of IAM users; 0 for the values of the mount.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct LeaseConfig {
    pub ttl: Duration,
    pub max_ttl: Duration,
}

pub(super) async fn load_lease(txn: &mut dyn MountTxn) -> Result<Option<LeaseConfig>> {
    record::get(txn, LEASE).await
}

pub(super) async fn read_lease(call: Call<'_>) -> Result<Response> {
    let lease = load_lease(call.txn).await?.ok_or(Error::Absent)?;
    Ok(Response::data(json!({ "lease": format_like_go(lease.ttl), "lease_max": format_like_go(lease.max_ttl) })))
}

pub(super) async fn write_lease(call: Call<'_>) -> Result<Response> {
    let given = |field: &str| call.request.duration(field).map(Option::unwrap_or_default);
    let lease = LeaseConfig { ttl: given("lease")?, max_ttl: given("lease_max")? };
    record::put(call.txn, LEASE, &lease);
    Ok(Response::empty())
}
