//! `config/rotate-root`: replaces the access key of `config/client`. [`root_key`] has the steps.

use futures_util::future::BoxFuture;

use super::accounts;
use super::config::{self, Config};
use super::iam::request_error;
use crate::root_rotation::RootKeyConfig;
use holdfast_backend::logical::Result;
use holdfast_backend::rotation::root_key::{self, ListedKey, RootKey};
use holdfast_backend::{Call, Effect, ExternalContext, MountTxn};
use holdfast_outbound::aws::{self, Iam, Service};

pub(super) async fn begin(call: Call<'_>) -> Result<Effect> {
    let config = config::load(call.txn).await?;
    if call.told.is_some() {
        config::store(call.txn, &config);
    }
    root_key::begin(call, &config).await
}

impl RootKeyConfig for Config {
    const ID_FIELD: Option<&'static str> = Some("access_key");

    async fn load(txn: &mut dyn MountTxn) -> Result<Config> {
        config::load(txn).await
    }
}

impl RootKey for Config {
    fn path(&self) -> &'static str {
        "config/client"
    }

    fn id(&self) -> Option<&str> {
        self.has_access_key().then_some(self.access_key.as_str())
    }

    fn list<'a>(&'a self, outside: &'a mut ExternalContext<'_>) -> BoxFuture<'a, Result<Vec<ListedKey>>> {
        Box::pin(async move {
            let iam = connect(self, outside).await?;
            let keys = iam.list_access_keys(None).await.map_err(|error| request_error(Service::Iam, error))?;
            Ok(keys.into_iter().map(|key| (key.id, key.created)).collect())
        })
    }

    fn create<'a>(&'a self, outside: &'a mut ExternalContext<'_>) -> BoxFuture<'a, Result<(String, String)>> {
        Box::pin(async move {
            let iam = connect(self, outside).await?;
            let key = iam.create_access_key(None).await.map_err(|error| request_error(Service::Iam, error))?;
            Ok((key.id.danger_expose_text().to_string(), key.secret.danger_expose_text().to_string()))
        })
    }

    fn delete<'a>(&'a self, id: &'a str, outside: &'a mut ExternalContext<'_>) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let iam = connect(self, outside).await?;
            iam.delete_access_key(None, id).await.map_err(|error| request_error(Service::Iam, error))
        })
    }
}

async fn connect(config: &Config, outside: &mut ExternalContext<'_>) -> Result<Iam> {
    let region = Some(config.sts_region.as_str()).filter(|region| !region.is_empty()).or(config.region());
    let home = aws::iam_signing_region_for(region.unwrap_or_default());
    accounts::build_iam_client("", home, config, outside).await
}
