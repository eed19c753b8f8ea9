//! `rotate-root`: replaces the client secret of `config` by Microsoft Graph. [`root_key`] has the steps.

use serde_json::{Value, json};

use super::api::connect;
use super::config::{self, ClientSecret, Config};
use crate::cloud_api::{entries, path_segment, text};
use crate::cloud_client::CloudClient;
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::rotation::cloud_key::ListedKey;
use holdfast_backend::rotation::root_key::{self, RootKey};
use holdfast_backend::{Call, Effect, ExternalContext, MountTxn};
use holdfast_base::runtime::UnixTime;

/// The display name of the secrets that this server creates.
const DISPLAY_NAME: &str = "holdfast-rotate-root";

const APPLICATION: &str = "the application of client_id";

pub(super) async fn begin(call: Call<'_>) -> Result<Effect> {
    let config = config::load(call.txn).await?.filter(|config| !config.secret.text.is_empty());
    let mut config =
        config.ok_or_else(|| Error::invalid("there is no secret to rotate: set client_secret in config"))?;
    let Some(own) = call.told.and_then(|ids| ids[0].as_str()) else {
        return Ok(Effect::Ask(root_key::LIST_KEYS.into()));
    };
    if config.secret_id.is_empty() {
        config.secret_id = own.to_string();
    }
    config::store(call.txn, &config);
    root_key::begin(call, &config).await
}

/// Returns the ids of the application's secrets, beginning with that of the configured one.
pub(super) async fn list_key_ids(mut outside: ExternalContext<'_>) -> Result<Value> {
    let config = Config::load(outside.data).await?;
    let secrets = Application::find(&config, &mut outside).await?.secrets;
    let own = find_own(&config, &secrets)?;
    let others = secrets.iter().map(|secret| text(secret, "keyId")).filter(|id| *id != own);
    Ok([own].into_iter().chain(others).collect())
}

/// Returns the id of the configured secret. Graph shows the first characters of each secret as its `hint`.
fn find_own<'a>(config: &Config, secrets: &'a [Value]) -> Result<&'a str> {
    let is_own = |secret: &&Value| match (config.secret_id.as_str(), text(secret, "hint")) {
        ("", hint) => !hint.is_empty() && config.secret.text.starts_with(hint),
        (id, _) => text(secret, "keyId") == id,
    };
    match secrets.iter().filter(is_own).collect::<Vec<_>>()[..] {
        [own] => Ok(text(own, "keyId")),
        _ => Err(Error::invalid("cannot find client_secret among the secrets of the application: write a new one")),
    }
}

/// The application of the settings, at Graph.
struct Application {
    api: CloudClient,
    url: String,
    secrets: Vec<Value>,
}

impl Application {
    async fn find(config: &Config, outside: &mut ExternalContext<'_>) -> Result<Application> {
        let (config, cloud) = config.resolve(outside.environment)?;
        let api = connect(&config, &cloud, &cloud.graph, outside);
        let url = format!("{}/v1.0/applications(appId='{}')", cloud.graph, path_segment(&config.client_id)?);
        let found = api.get(&url, APPLICATION).await?;
        let url = format!("{}/v1.0/applications/{}", cloud.graph, path_segment(text(&found, "id"))?);
        Ok(Application { api, url, secrets: entries(&found["passwordCredentials"]).to_vec() })
    }

    async fn call(&self, action: &str, body: Value) -> Result<Value> {
        self.api.change(&format!("{}/{action}", self.url), &body, APPLICATION).await
    }
}

impl RootKey for Config {
    const PATH: &'static str = "config";
    const ID_FIELD: Option<&'static str> = None;
    const ALLOWS_OTHER_KEYS: bool = true;

    async fn load(txn: &mut dyn MountTxn) -> Result<Config> {
        Ok(config::load(txn).await?.unwrap_or_default())
    }

    fn id(&self) -> Option<&str> {
        Some(self.secret_id.as_str()).filter(|id| !id.is_empty())
    }

    async fn list(&self, outside: &mut ExternalContext<'_>) -> Result<Vec<ListedKey>> {
        let secrets = Application::find(self, outside).await?.secrets;
        find_own(self, &secrets)?;
        // A secret without a time never counts as that of a failed rotation.
        let listed = |secret: &Value| {
            let is_rotated = text(secret, "displayName") == DISPLAY_NAME;
            let created = UnixTime::parse_rfc3339(text(secret, "startDateTime")).filter(|_| is_rotated);
            (text(secret, "keyId").to_string(), created)
        };
        Ok(secrets.iter().map(listed).collect())
    }

    async fn create(&self, outside: &mut ExternalContext<'_>) -> Result<(String, String)> {
        let end = outside.now.plus(self.secret_ttl).rfc3339();
        let body = json!({ "passwordCredential": { "displayName": DISPLAY_NAME, "endDateTime": end } });
        let created = Application::find(self, outside).await?.call("addPassword", body).await?;
        let (id, secret) = (text(&created, "keyId"), text(&created, "secretText"));
        if id.is_empty() || secret.is_empty() {
            return Err(Error::Unknown("the answer of Azure has no secret".into()));
        }
        let secret = ClientSecret { text: secret.into(), expires: created["endDateTime"].as_str().map(String::from) };
        Ok((id.to_string(), json!(secret).to_string()))
    }

    async fn delete(&self, id: &str, outside: &mut ExternalContext<'_>) -> Result<()> {
        Application::find(self, outside).await?.call("removePassword", json!({ "keyId": id })).await.map(drop)
    }
}
