//! `config/rotate-root`: changes the password of `binddn`. [`RootAccount`] has the steps.

use serde_json::json;

use super::config::{self, Config};
use super::login::binddn_error;
use holdfast_backend::intent::build_record_write;
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::rotation::root_password::{RootAccount, RootPassword, RootRotation};
use holdfast_backend::{Call, Effect, ExternalContext, ExternalIntent, MountTxn, RecordWrite, passwords};
use holdfast_ldap::connection::{LdapConnection, PasswordChange};

/// The name of the mount's only connection.
pub(super) const ROOT_NAME: &str = "directory";

pub(super) async fn begin(mut call: Call<'_>) -> Result<Effect> {
    let config =
        config::load(call.txn).await?.filter(|config| !config.binddn.is_empty() && !config.bindpass.is_empty());
    let config = config.ok_or_else(|| Error::invalid("there is no password to rotate: set binddn and bindpass"))?;
    if !["", "openldap", "ad"].contains(&config.schema.as_str()) {
        return Err(Error::field("schema", "a rotation needs openldap or ad in the configuration"));
    }
    let rotation = RootRotation::begin(&mut call, ROOT_NAME, &config, config.root_password()).await?;
    Ok(Effect::Act(ExternalIntent(json!(rotation))))
}

impl RootAccount for Config {
    const RETRIES_UNSENT_CHANGE: bool = false;

    fn settings_key(_name: &str) -> String {
        config::KEY.into()
    }

    fn url(&self) -> &str {
        &self.connection.url
    }

    async fn load_password(txn: &mut dyn MountTxn, _name: &str) -> Result<RootPassword> {
        Ok(config::load(txn).await?.unwrap_or_default().root_password())
    }

    fn password_writes(&self, _name: &str, root: &RootPassword) -> Vec<RecordWrite> {
        let RootPassword { password: bindpass, next, unconfirmed: unconfirmed_bindpasses, former, .. } = root.clone();
        let config =
            Config { bindpass, next_bindpass: next.unwrap_or_default(), unconfirmed_bindpasses, ..self.clone() };
        let accepted = former.map(|_| build_record_write(config::ACCEPTED.into(), &config.bindpass));
        accepted.into_iter().chain([build_record_write(config::KEY.into(), &config)]).collect()
    }

    async fn generate_password(&self, call: &mut Call<'_>) -> Result<String> {
        passwords::generate_offloaded(call.txn, &self.password_policy, call.entropy, call.offload).await
    }

    async fn set_password(&self, outside: &mut ExternalContext<'_>, _name: &str, new_password: &str) -> Result<()> {
        let mut directory = self.connect_to_writable_server(outside).await?;
        let present = self.find_bindpass(&mut directory).await?.ok_or_else(binddn_error)?;
        if present == new_password {
            return Ok(());
        }
        outside.data.confirm_reads().await?;
        let (own_password, is_active_directory) = (Some(present.as_str()), self.schema == "ad");
        directory
            .set_password(&PasswordChange { dn: &self.binddn, own_password, new_password, is_active_directory })
            .await
    }

    async fn accepts_login(&self, outside: &mut ExternalContext<'_>, password: &str) -> Result<bool> {
        self.connect_to_writable_server(outside).await?.bind(&self.binddn, password).await
    }
}

impl Config {
    async fn connect_to_writable_server(&self, outside: &mut ExternalContext<'_>) -> Result<LdapConnection> {
        let mut connection = self.connection.clone();
        if !self.rotation_url.trim().is_empty() {
            connection.url.clone_from(&self.rotation_url);
        }
        LdapConnection::connect(outside.runtime, &connection).await
    }
}
