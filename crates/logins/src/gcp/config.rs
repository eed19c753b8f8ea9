//! Settings of the whole mount.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::metadata_names;
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_backend::rotation::root_key;
use holdfast_backend::{Call, MountTxn, json as record};
use holdfast_base::text::json::parse_field;
use holdfast_outbound::Address;

const KEY: &str = "config";

/// Properties of a service account that can become metadata.
const IAM_METADATA: &[&str] = &["project_id", "role", "service_account_id", "service_account_email"];

/// The same for an instance.
const GCE_METADATA: &[&str] = &[
    "instance_creation_timestamp",
    "instance_id",
    "instance_name",
    "project_id",
    "project_number",
    "role",
    "service_account_id",
    "service_account_email",
    "zone",
];

/// The names in `custom_endpoint`, with Google's URLs.
pub(super) const KEYS_API: Service = ("api", "https://www.googleapis.com");
pub(super) const IAM: Service = ("iam", "https://iam.googleapis.com");
pub(super) const PROJECTS: Service = ("crm", "https://cloudresourcemanager.googleapis.com");
pub(super) const COMPUTE: Service = ("compute", "https://compute.googleapis.com/compute/v1");
pub(super) const SERVICES: [Service; 4] = [KEYS_API, IAM, PROJECTS, COMPUTE];

pub(super) type Service = (&'static str, &'static str);

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Config {
    /// Without a private key, the server uses its own identity.
    pub credentials: AccountKey,
    /// Only [`load_for_login`] sets it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replaced_key: Option<AccountKey>,
    pub iam_alias: String,
    pub gce_alias: String,
    /// `None` for all properties.
    iam_metadata: Option<Vec<String>>,
    gce_metadata: Option<Vec<String>>,
    custom_endpoint: BTreeMap<String, String>,
    service_account_email: String,
}

/// The fields of a service account's key file. Other types of credentials name files and URLs, which a client must not choose.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct AccountKey {
    pub client_email: String,
    client_id: String,
    project_id: String,
    pub private_key_id: String,
    pub private_key: String,
}

impl AccountKey {
    pub(super) fn parse(text: &str) -> Option<AccountKey> {
        let file: Value = parse_field(text).ok()?;
        let key = AccountKey::deserialize(&file).ok()?;
        (file.is_object() && !key.private_key.is_empty() && !key.private_key_id.is_empty()).then_some(key)
    }
}

impl Config {
    /// Returns the URL of a service, without a slash at the end.
    pub(super) fn url(&self, (name, default): Service) -> &str {
        self.custom_endpoint.get(name).map_or(default, |url| url.trim_end_matches('/'))
    }

    /// Returns the names of the properties that become metadata.
    pub(super) fn metadata_names(&self, of_instance: bool) -> Vec<&str> {
        let (chosen, all) = match of_instance {
            true => (&self.gce_metadata, GCE_METADATA),
            false => (&self.iam_metadata, IAM_METADATA),
        };
        chosen.as_ref().map_or(all.to_vec(), |names| names.iter().map(String::as_str).collect())
    }
}

pub(super) async fn load(txn: &mut dyn MountTxn) -> Result<Config> {
    let mut config: Config = record::get(txn, KEY).await?.unwrap_or_default();
    let key = &mut config.credentials;
    root_key::apply_new_key(txn, &mut key.private_key_id, &mut key.private_key).await?;
    Ok(config)
}

/// Also returns the key before the last rotation, because Google may refuse a new key for a minute or longer. A rotation must
/// not use that key: it deletes the old key once the new one works.
pub(super) async fn load_for_login(txn: &mut dyn MountTxn) -> Result<Config> {
    let stored = record::get::<Config>(txn, KEY).await?.map(|stored| stored.credentials);
    let config = load(txn).await?;
    let replaced_key = stored.filter(|key| key.private_key_id != config.credentials.private_key_id);
    Ok(Config { replaced_key, ..config })
}

pub(super) fn store(txn: &mut dyn MountTxn, config: &Config) {
    record::put(txn, KEY, config);
    root_key::clear_new_key(txn);
}

pub(super) async fn read(call: Call<'_>) -> Result<Response> {
    let config = load(call.txn).await?;
    let mut data = json!({ "iam_metadata": config.metadata_names(false), "gce_metadata": config.metadata_names(true) });
    for (name, text) in [
        ("client_email", &config.credentials.client_email),
        ("client_id", &config.credentials.client_id),
        ("private_key_id", &config.credentials.private_key_id),
        ("project_id", &config.credentials.project_id),
        ("iam_alias", &config.iam_alias),
        ("gce_alias", &config.gce_alias),
        ("service_account_email", &config.service_account_email),
    ] {
        if !text.is_empty() {
            data[name] = json!(text);
        }
    }
    if !config.custom_endpoint.is_empty() {
        data["custom_endpoint"] = json!(config.custom_endpoint);
    }
    root_key::warn_of_unknown_keys(call.txn, Response::data(data)).await
}

pub(super) async fn write(call: Call<'_>) -> Result<Response> {
    let request = call.request;
    let mut config = load(call.txn).await?;
    match request.text("credentials")?.as_deref().map(str::trim) {
        None => {}
        Some("") => config.credentials = AccountKey::default(),
        Some(text) => {
            let refusal = || Error::field("credentials", "expected the key file of a service account, in JSON");
            config.credentials = AccountKey::parse(text).ok_or_else(refusal)?;
        }
    }
    config.iam_alias = request.text("iam_alias")?.unwrap_or(config.iam_alias);
    config.gce_alias = request.text("gce_alias")?.unwrap_or(config.gce_alias);
    for (field, known, names) in [
        ("iam_metadata", IAM_METADATA, &mut config.iam_metadata),
        ("gce_metadata", GCE_METADATA, &mut config.gce_metadata),
    ] {
        if let Some(given) = request.list(field)? {
            *names = metadata_names::parse(field, given, known)?;
        }
    }
    for (name, url) in request.text_map("custom_endpoint")?.unwrap_or_default() {
        if SERVICES.iter().all(|(known, _)| *known != name) {
            return Err(Error::field("custom_endpoint", &format!("{name:?} is none of api, iam, crm and compute")));
        }
        if url.is_empty() {
            config.custom_endpoint.remove(&name);
        } else {
            Address::parse(&url).map_err(|reason| Error::field("custom_endpoint", &reason))?;
            config.custom_endpoint.insert(name, url);
        }
    }
    config.service_account_email = request.text("service_account_email")?.unwrap_or(config.service_account_email);
    store(call.txn, &config);
    root_key::forget_unknown_keys(call.txn);
    Ok(Response::empty())
}
