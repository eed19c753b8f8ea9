//! Settings of the whole mount.

use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::metadata_names;
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_backend::rotation::root_key;
use holdfast_backend::{Call, MountTxn, json as record};
use holdfast_base::url::UrlParts;
use holdfast_outbound::Address;
use holdfast_outbound::aws;

const KEY: &str = "config";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Config {
    pub access_key: String,
    pub secret_key: String,
    /// Stored and returned, but without effect, like `max_retries`.
    pub endpoint: String,
    pub max_retries: i64,
    pub iam_endpoint: String,
    pub sts_endpoint: String,
    pub sts_region: String,
    /// Whether a login goes to STS of the region that the caller has signed for, and not to `sts_endpoint`.
    pub use_sts_region_from_client: bool,
    /// The value of a header that the caller has to sign, so that a request that was signed for another server is
    /// refused.
    pub iam_server_id_header_value: String,
    pub allowed_sts_header_values: Vec<String>,
    pub iam_alias: String,
    pub iam_metadata: Vec<String>,
    /// The next two are for logins of EC2 instances, which are not supported. They are returned as they were written, since
    /// tools such as Terraform compare both.
    pub ec2_alias: String,
    pub ec2_metadata: Vec<String>,
}

impl Default for Config {
    fn default() -> Config {
        Config {
            access_key: String::new(),
            secret_key: String::new(),
            endpoint: String::new(),
            max_retries: -1,
            iam_endpoint: String::new(),
            sts_endpoint: String::new(),
            sts_region: String::new(),
            use_sts_region_from_client: false,
            iam_server_id_header_value: String::new(),
            allowed_sts_header_values: Vec::new(),
            iam_alias: "role_id".into(),
            iam_metadata: DEFAULT_METADATA.map(String::from).to_vec(),
            ec2_alias: "role_id".into(),
            ec2_metadata: DEFAULT_METADATA.map(String::from).to_vec(),
        }
    }
}

const DEFAULT_METADATA: [&str; 2] = ["account_id", "auth_type"];

/// Properties of a caller that can become metadata of the token. Only EC2 instances have the inferred ones.
const METADATA: [&str; 9] = [
    "account_id",
    "auth_type",
    "canonical_arn",
    "client_arn",
    "client_user_id",
    "inferred_aws_region",
    "inferred_entity_id",
    "inferred_entity_type",
    "inferred_hostname",
];

/// The same for EC2 instances.
const METADATA_OF_INSTANCES: [&str; 5] = ["account_id", "ami_id", "auth_type", "instance_id", "region"];

impl Config {
    /// The URL of STS.
    pub(super) fn sts_url(&self) -> &str {
        if self.sts_endpoint.is_empty() { "https://sts.amazonaws.com" } else { &self.sts_endpoint }
    }

    /// The region of [`Config::sts_url`]: the one in its name, else `sts_region`. `None` if neither has one.
    pub(super) fn region(&self) -> Option<&str> {
        let host = UrlParts::split(self.sts_url()).map(|url| url.host_and_port().0);
        match host.unwrap_or_default().split('.').collect::<Vec<_>>()[..] {
            ["sts", "amazonaws", "com"] => Some(aws::DEFAULT_REGION),
            // The name of a VPC endpoint has more labels before these.
            ref labels => labels
                .windows(2)
                .find(|pair| matches!(pair[0], "sts" | "sts-fips") && aws::is_region(pair[1]))
                .map(|pair| pair[1])
                .or(Some(self.sts_region.as_str()).filter(|region| !region.is_empty())),
        }
    }

    /// Returns the settings with the defaults for those of `config/client`.
    fn with_default_client_settings(self) -> Config {
        let Config { iam_alias, iam_metadata, ec2_alias, ec2_metadata, .. } = self;
        Config { iam_alias, iam_metadata, ec2_alias, ec2_metadata, ..Config::default() }
    }

    /// Whether there is an access key for questions to IAM.
    pub(super) fn has_access_key(&self) -> bool {
        !self.access_key.is_empty() && !self.secret_key.is_empty()
    }
}

pub(super) async fn load(txn: &mut dyn MountTxn) -> Result<Config> {
    let mut config: Config = record::get(txn, KEY).await?.unwrap_or_default();
    root_key::apply_new_key(txn, &mut config.access_key, &mut config.secret_key).await?;
    Ok(config)
}

pub(super) fn store(txn: &mut dyn MountTxn, config: &Config) {
    record::put(txn, KEY, config);
    root_key::clear_new_key(txn);
}

/// The record also has the settings of `config/identity`, so the client exists if one of its own settings is set.
pub(super) fn client_config_exists(call: Call<'_>) -> BoxFuture<'_, Result<bool>> {
    Box::pin(async move {
        let config = load(call.txn).await?;
        Ok(config.clone().with_default_client_settings() != config)
    })
}

pub(super) async fn read_client_config(call: Call<'_>) -> Result<Response> {
    let config = load(call.txn).await?;
    let response = Response::data(json!({
        "access_key": config.access_key,
        "allowed_sts_header_values": config.allowed_sts_header_values,
        "endpoint": config.endpoint,
        "iam_endpoint": config.iam_endpoint,
        "iam_server_id_header_value": config.iam_server_id_header_value,
        "max_retries": config.max_retries,
        "sts_endpoint": config.sts_endpoint,
        "sts_region": config.sts_region,
        "use_sts_region_from_client": config.use_sts_region_from_client,
    }));
    root_key::warn_of_unknown_keys(call.txn, response).await
}

pub(super) async fn write_client_config(call: Call<'_>) -> Result<Response> {
    let request = call.request;
    let mut config = load(call.txn).await?;
    for (field, text) in [
        ("access_key", &mut config.access_key),
        ("secret_key", &mut config.secret_key),
        ("endpoint", &mut config.endpoint),
        ("iam_endpoint", &mut config.iam_endpoint),
        ("sts_endpoint", &mut config.sts_endpoint),
        ("sts_region", &mut config.sts_region),
        ("iam_server_id_header_value", &mut config.iam_server_id_header_value),
    ] {
        if let Some(given) = request.text(field)? {
            *text = given;
        }
    }
    if let Some(is_on) = request.flag("use_sts_region_from_client")? {
        if is_on {
            aws::check_supported().map_err(|error| Error::field("use_sts_region_from_client", &error.to_string()))?;
        }
        config.use_sts_region_from_client = is_on;
    }
    config.max_retries = request.integer("max_retries")?.unwrap_or(config.max_retries);
    if let Some(names) = request.list("allowed_sts_header_values")? {
        config.allowed_sts_header_values = names;
    }
    Address::parse(config.sts_url()).map_err(|reason| Error::field("sts_endpoint", &reason))?;
    if !config.iam_endpoint.is_empty() {
        Address::parse(&config.iam_endpoint).map_err(|reason| Error::field("iam_endpoint", &reason))?;
    }
    store(call.txn, &config);
    root_key::forget_unknown_keys(call.txn);
    Ok(Response::empty())
}

pub(super) async fn delete_client_config(call: Call<'_>) -> Result<Response> {
    let config = load(call.txn).await?.with_default_client_settings();
    store(call.txn, &config);
    root_key::forget_unknown_keys(call.txn);
    Ok(Response::empty())
}

pub(super) async fn read_identity_config(call: Call<'_>) -> Result<Response> {
    let config = load(call.txn).await?;
    Ok(Response::data(json!({
        "iam_alias": config.iam_alias,
        "iam_metadata": config.iam_metadata,
        "ec2_alias": config.ec2_alias,
        "ec2_metadata": config.ec2_metadata,
    })))
}

pub(super) async fn write_identity_config(call: Call<'_>) -> Result<Response> {
    let request = call.request;
    let mut config = load(call.txn).await?;
    config.iam_alias = request.text("iam_alias")?.unwrap_or(config.iam_alias);
    config.ec2_alias = request.text("ec2_alias")?.unwrap_or(config.ec2_alias);
    for (field, known, names) in [
        ("ec2_metadata", &METADATA_OF_INSTANCES[..], &mut config.ec2_metadata),
        ("iam_metadata", &METADATA[..], &mut config.iam_metadata),
    ] {
        // Terraform sends null for a list that its resource leaves out, and then expects an empty list.
        if request.data.contains_key(field) {
            let chosen = metadata_names::parse(field, request.list(field)?.unwrap_or_default(), known)?;
            *names = chosen.unwrap_or_else(|| DEFAULT_METADATA.map(String::from).to_vec());
        }
    }
    store(call.txn, &config);
    Ok(Response::empty())
}
