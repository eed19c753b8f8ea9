//! `config/rotate-root`: replaces the access key of `config/client`. [`root_key`] has the steps.

use super::accounts;
use super::accounts::request_error;
use super::config::{self, Config};
use holdfast_backend::logical::Result;
use holdfast_backend::rotation::cloud_key::ListedKey;
use holdfast_backend::rotation::root_key::{self, RootKey};
use holdfast_backend::{Call, Effect, ExternalContext, MountTxn};
use holdfast_outbound::aws::{self, Iam, Service};

pub(super) async fn begin(call: Call<'_>) -> Result<Effect> {
    let config = config::load(call.txn).await?;
    if call.told.is_some() {
        config::store(call.txn, &config);
    }
    root_key::begin(call, &config).await
}

impl RootKey for Config {
    const PATH: &'static str = "config/client";
    const ID_FIELD: Option<&'static str> = Some("access_key");

    async fn load(txn: &mut dyn MountTxn) -> Result<Config> {
        config::load(txn).await
    }

    fn id(&self) -> Option<&str> {
        self.has_access_key().then_some(self.access_key.as_str())
    }

    async fn list(&self, outside: &mut ExternalContext<'_>) -> Result<Vec<ListedKey>> {
        let iam = connect(self, outside).await?;
        let keys = iam.list_access_keys(None).await.map_err(|error| request_error(Service::Iam, error))?;
        Ok(keys.into_iter().map(|key| (key.id, key.created)).collect())
    }

    async fn create(&self, outside: &mut ExternalContext<'_>) -> Result<(String, String)> {
        let iam = connect(self, outside).await?;
        let key = iam.create_access_key(None).await.map_err(|error| request_error(Service::Iam, error))?;
        Ok((key.id.danger_expose_text().to_string(), key.secret.danger_expose_text().to_string()))
    }

    async fn delete(&self, id: &str, outside: &mut ExternalContext<'_>) -> Result<()> {
        let iam = connect(self, outside).await?;
        iam.delete_access_key(None, id).await.map_err(|error| request_error(Service::Iam, error))
    }
}

async fn connect(config: &Config, outside: &mut ExternalContext<'_>) -> Result<Iam> {
    let region = Some(config.sts_region.as_str()).filter(|region| !region.is_empty()).or(config.region());
    let home = aws::iam_signing_region_for(region.unwrap_or_default());
    accounts::build_iam_client("", home, config, outside).await
}
