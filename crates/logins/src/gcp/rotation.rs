//! `config/rotate-root`: replaces the key in the credentials of `config`. [`root_key`] has the steps.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::api::{account_url, connect};
use super::config::{self, AccountKey, Config};
use crate::cloud_api::{entries, path_segment, text};
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::rotation::cloud_key::ListedKey;
use holdfast_backend::rotation::root_key::{self, RootKey};
use holdfast_backend::{Call, Effect, ExternalContext, MountTxn};
use holdfast_base::runtime::UnixTime;

const ACCOUNT: &str = "the service account of the credentials";

pub(super) async fn begin(call: Call<'_>) -> Result<Effect> {
    let config = config::load(call.txn).await?;
    if config.id().is_none() {
        return Err(Error::invalid("there is no key to rotate: set credentials in config"));
    }
    config::store(call.txn, &config);
    root_key::begin(call, &config).await
}

impl Config {
    fn keys_url(&self) -> Result<String> {
        Ok(account_url(self, &self.credentials.client_email)? + "/keys")
    }
}

impl RootKey for Config {
    const PATH: &'static str = "config";
    const ID_FIELD: Option<&'static str> = Some("private_key_id");
    const ALLOWS_OTHER_KEYS: bool = true;

    async fn load(txn: &mut dyn MountTxn) -> Result<Config> {
        config::load(txn).await
    }

    fn id(&self) -> Option<&str> {
        Some(self.credentials.private_key_id.as_str()).filter(|id| !id.is_empty())
    }

    async fn list(&self, outside: &mut ExternalContext<'_>) -> Result<Vec<ListedKey>> {
        let url = self.keys_url()? + "?keyTypes=USER_MANAGED";
        let client = connect(self, outside);
        let found = client.get(&url, ACCOUNT).await?;
        let listed = |key: &Value| {
            let id = text(key, "name").rsplit('/').next().unwrap_or_default();
            (id.to_string(), UnixTime::parse_rfc3339(text(key, "validAfterTime")))
        };
        let keys: Vec<ListedKey> = entries(&found["keys"]).iter().map(listed).collect();
        match keys.iter().any(|(id, _)| Some(id.as_str()) == self.id()) {
            true => Ok(keys),
            false => Err(Error::invalid("Google does not list the key of the credentials")),
        }
    }

    async fn create(&self, outside: &mut ExternalContext<'_>) -> Result<(String, String)> {
        let body = json!({ "keyAlgorithm": "KEY_ALG_RSA_2048", "privateKeyType": "TYPE_GOOGLE_CREDENTIALS_FILE" });
        let client = connect(self, outside);
        let created = client.change(&self.keys_url()?, &body, ACCOUNT).await?;
        let file = STANDARD.decode(text(&created, "privateKeyData")).unwrap_or_default();
        let key = AccountKey::parse(&String::from_utf8_lossy(&file));
        let key = key.ok_or_else(|| Error::Unknown("the answer of Google has no key".into()))?;
        Ok((key.private_key_id, key.private_key))
    }

    async fn delete(&self, id: &str, outside: &mut ExternalContext<'_>) -> Result<()> {
        let url = format!("{}/{}", self.keys_url()?, path_segment(id)?);
        let client = connect(self, outside);
        client.delete(&url).await
    }
}
