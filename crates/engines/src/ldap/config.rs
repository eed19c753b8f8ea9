//! The directory, and the account with which the engine logs in.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::Intent;
use super::directory::Directory;
use super::routes::LOGIN_FIELDS;
use holdfast_backend::logical::route::FieldKind;
use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_backend::rotation::root_password::{self, RootAccount, RootPassword, RootRotation, root_password_key};
use holdfast_backend::{Call, Effect, ExternalContext, MountTxn, deleted_settings, json as record, passwords};
use holdfast_base::runtime::{Entropy, Offload};
use holdfast_ldap::connection::LdapConnection;
use holdfast_ldap::ldif::is_attribute_name;
use holdfast_ldap::settings::ConnectionSettings;

pub(super) const KEY: &str = "config";

/// The name of the mount's only connection, for [`root_password`].
pub(super) const ROOT_NAME: &str = "directory";

/// Length of a password without a policy, as in Vault.
pub(super) const PASSWORD_LENGTH: usize = 64;
const PASSWORD_LENGTH_MAX: usize = 1024;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(90);

/// The settings, without `bindpass`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Config {
    pub connection: ConnectionSettings,
    pub binddn: String,
    pub upndomain: String,
    pub userdn: String,
    pub userattr: String,
    pub is_active_directory: bool,
    pub password_policy: String,
    /// Length of passwords without a policy; 0 for [`PASSWORD_LENGTH`].
    pub length: usize,
    pub defers_first_rotation: bool,
    /// The given values of [`LOGIN_FIELDS`], which only a read uses.
    pub login_settings: Map<String, Value>,
}

impl Config {
    pub fn bind_name(&self) -> String {
        self.qualified_name(&self.binddn)
    }

    /// Adds `upndomain` to a name that is no distinguished name and has no domain.
    pub fn qualified_name(&self, name: &str) -> String {
        match self.upndomain.is_empty() || name.contains(['=', '@']) {
            true => name.to_string(),
            false => format!("{name}@{}", self.upndomain),
        }
    }

    pub fn user_attribute(&self) -> &str {
        match self.userattr.as_str() {
            "" if self.is_active_directory => "userPrincipalName",
            "" => "cn",
            given => given,
        }
    }

    pub async fn new_password(&self, txn: &mut dyn MountTxn, entropy: &Entropy, offload: &Offload) -> Result<String> {
        match self.password_policy.as_str() {
            "" => Ok(mixed_password(entropy, if self.length == 0 { PASSWORD_LENGTH } else { self.length })),
            policy => passwords::generate_offloaded(txn, policy, entropy, offload).await,
        }
    }

    fn apply_fields(&mut self, request: &Request) -> Result<()> {
        self.connection.apply_fields(request)?;
        let certificate = &self.connection.certificate;
        if !certificate.is_empty() && !certificate.contains("BEGIN CERTIFICATE") || certificate.contains("PRIVATE KEY")
        {
            return Err(Error::field("certificate", "expected certificates in PEM, without a private key"));
        }
        for (field, text) in [
            ("binddn", &mut self.binddn),
            ("upndomain", &mut self.upndomain),
            ("userdn", &mut self.userdn),
            ("userattr", &mut self.userattr),
            ("password_policy", &mut self.password_policy),
        ] {
            *text = request.text(field)?.unwrap_or(std::mem::take(text));
        }
        if !is_attribute_name(self.user_attribute()) {
            return Err(Error::field("userattr", "expected the name of an attribute, such as uid"));
        }
        self.is_active_directory = request.text("schema")?.map_or(self.is_active_directory, |schema| schema == "ad");
        if let Some(length) = request.integer("length")? {
            let length = usize::try_from(length).ok().filter(|length| *length <= PASSWORD_LENGTH_MAX);
            self.length =
                length.ok_or_else(|| Error::field("length", &format!("expected 0 to {PASSWORD_LENGTH_MAX}")))?;
            if self.length > 0 && !self.password_policy.is_empty() {
                return Err(Error::field("length", "give either length or password_policy, not both"));
            }
        } else if !self.password_policy.is_empty() {
            self.length = 0;
        }
        self.defers_first_rotation =
            request.flag("skip_static_role_import_rotation")?.unwrap_or(self.defers_first_rotation);
        for field in LOGIN_FIELDS {
            let given = match field.kind {
                FieldKind::Flag => request.flag(field.name)?.map(Value::from),
                _ => request.text(field.name)?.map(Value::from),
            };
            self.login_settings.extend(given.map(|value| (field.name.to_string(), value)));
        }
        Ok(())
    }
}

impl RootAccount for Config {
    const SHOWS_ROTATION_TIME: bool = true;

    fn settings_key(_name: &str) -> String {
        KEY.into()
    }

    fn url(&self) -> &str {
        &self.connection.url
    }

    async fn generate_password(&self, call: &mut Call<'_>) -> Result<String> {
        self.new_password(call.txn, call.entropy, call.offload).await
    }

    async fn set_password(&self, outside: &mut ExternalContext<'_>, _name: &str, password: &str) -> Result<()> {
        Directory::open(outside).await?.set_own_password(outside.data, password).await
    }

    async fn accepts_login(&self, outside: &mut ExternalContext<'_>, password: &str) -> Result<bool> {
        LdapConnection::connect(outside.runtime, &self.connection).await?.bind(&self.bind_name(), password).await
    }
}

/// Returns random letters and digits. Active Directory refuses a password that lacks one of the three kinds.
pub(super) fn mixed_password(entropy: &Entropy, length: usize) -> String {
    let (entropy, kinds) = (entropy.fork(), [u8::is_ascii_lowercase, u8::is_ascii_uppercase, u8::is_ascii_digit]);
    loop {
        let password = entropy.base62(length);
        if length < kinds.len() || kinds.iter().all(|kind| password.as_bytes().iter().any(kind)) {
            return password;
        }
    }
}

pub(super) async fn load(txn: &mut dyn MountTxn) -> Result<Config> {
    record::get(txn, KEY).await?.ok_or_else(|| Error::invalid("the mount has no LDAP directory: write config"))
}

pub(super) async fn load_present_or_deleted(txn: &mut dyn MountTxn) -> Result<Option<(Config, RootPassword)>> {
    match record::get::<Config>(txn, KEY).await? {
        Some(config) => Ok(Some((config, root_password::load(txn, ROOT_NAME).await?))),
        None => deleted_settings::load(txn, KEY).await,
    }
}

pub(super) async fn read(call: Call<'_>) -> Result<Response> {
    let config: Config = record::get(call.txn, KEY).await?.ok_or(Error::Absent)?;
    let rotated = root_password::load(call.txn, ROOT_NAME).await?.rotated;
    let mut response = Response::data(json!({
        "binddn": config.binddn,
        "upndomain": config.upndomain,
        "userdn": config.userdn,
        "userattr": config.userattr,
        "schema": if config.is_active_directory { "ad" } else { "openldap" },
        "credential_type": "password",
        "skip_static_role_import_rotation": config.defers_first_rotation,
        "password_policy": Some(config.password_policy).filter(|policy| !policy.is_empty()),
        "length": Some(config.length).filter(|length| *length > 0),
        "last_bind_password_rotation": rotated.map(|time| time.rfc3339()),
        "rotation_period": 0,
        "rotation_window": 0,
        "rotation_schedule": "",
        "rotation_policy": "",
    }));
    let data = response.data.get_or_insert_default();
    data.retain(|_, value| !value.is_null());
    config.connection.add_to_json(data);
    for field in LOGIN_FIELDS {
        let default = field.default.unwrap_or_default();
        let default = if field.kind == FieldKind::Flag { json!(default == "true") } else { json!(default) };
        data.insert(field.name.into(), default);
    }
    data.extend(config.login_settings);
    Ok(response)
}

pub(super) async fn write(mut call: Call<'_>) -> Result<Response> {
    let found: Option<Config> = record::get(call.txn, KEY).await?;
    let url_before = found.as_ref().map(|config| config.connection.url.clone());
    let user_before = found.as_ref().map(Config::bind_name);
    let connection = ConnectionSettings { request_timeout: REQUEST_TIMEOUT, ..ConnectionSettings::default() };
    let mut config = found.unwrap_or(Config { connection, ..Config::default() });
    config.apply_fields(call.request)?;
    if url_before.is_none() && call.request.text("userattr")?.is_none() {
        config.userattr = config.user_attribute().to_string();
    }
    let mut root = root_password::load(call.txn, ROOT_NAME).await?;
    if let Some(password) = call.request.text("bindpass")? {
        // A setup script that runs again writes the first password. The rotated one exists nowhere else.
        if root.former.is_some() && user_before == Some(config.bind_name()) {
            root.add_unconfirmed(&root.password.clone());
        }
        root = root.replaced_by(password, url_before.as_ref() == Some(&config.connection.url));
    }
    if config.binddn.is_empty() || root.password.is_empty() {
        return Err(Error::invalid("missing binddn or bindpass: the engine needs an account that may set passwords"));
    }
    if let Some(former) = load_present_or_deleted(call.txn).await? {
        deleted_settings::keep_if_moved(&mut call, &former, &former.0.connection.url, &config.connection.url);
    }
    call.txn.delete(&deleted_settings::storage_key(KEY));
    record::put(call.txn, KEY, &config);
    record::put(call.txn, &root_password_key(ROOT_NAME), &root);
    Ok(Response::empty())
}

pub(super) async fn delete(mut call: Call<'_>) -> Result<Response> {
    if let Some(config) = record::get::<Config>(call.txn, KEY).await? {
        let root = root_password::load(call.txn, ROOT_NAME).await?;
        deleted_settings::keep(&mut call, KEY, &(config, root));
    }
    call.txn.delete(KEY);
    call.txn.delete(&root_password_key(ROOT_NAME));
    Ok(Response::empty())
}

pub(super) async fn rotate_root(mut call: Call<'_>) -> Result<Effect> {
    let (config, root) = (load(call.txn).await?, root_password::load(call.txn, ROOT_NAME).await?);
    Ok(Intent::RotateRoot(RootRotation::begin(&mut call, ROOT_NAME, &config, root).await?).into())
}
