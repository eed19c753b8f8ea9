//! Connections that an external plugin serves. It gets the settings and the statements as they were written, and chooses the
//! names of users.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::config::{self, Connection, ConnectionLogin};
use super::leased_user::{GRACE, LeasedUser};
use super::role::Role;
use super::sessions::{DatabaseError, DatabaseKind, Protocol};
use holdfast_backend::logical::{Error, Request, Result};
use holdfast_backend::plugin::{DatabaseSettings, PluginDatabase, PluginHost, PluginUse, UserChange};
use holdfast_backend::{BoxResult, ExternalContext, ExternalResult, MountTxn, NewLease, deleted_settings, json};
use holdfast_base::runtime::{TaskLock, UnixTime};

pub(super) const KIND: DatabaseKind = DatabaseKind {
    name: "",
    protocol: Protocol::Plugin,
    username: "",
    username_max: 0,
    renew: "",
    set_password: "",
    quote: str::to_string,
    quote_name: str::to_string,
};

/// The fields of a connection that the engine keeps for itself.
const OWN_FIELDS: &str = "* name plugin_name plugin_version allowed_roles verify_connection root_rotation_statements password_policy \
    username password rotation_period rotation_schedule rotation_policy";

/// A read leaves out each setting whose name has one of these words.
const SECRET_WORDS: [&str; 6] = ["password", "secret", "token", "key", "pem_", "service_account"];

const PUBLIC_SETTINGS: [&str; 2] = ["keyspace", "public_key"];

/// Users that a rollback on this node can still find.
const RECENT_USERS: usize = 1024;

/// Takes all settings that the engine does not use itself.
pub(super) fn apply_fields(connection: &mut Connection, request: &Request) {
    let fields = request.data.iter().chain(request.other_fields());
    let settings = fields.filter(|(name, _)| !OWN_FIELDS.split_whitespace().any(|own| own == *name));
    connection.other.extend(settings.map(|(name, value)| (name.clone(), value.clone())));
}

pub(super) fn shown_details(connection: &Connection) -> Map<String, Value> {
    let mut details = details(connection, "");
    let is_secret = |name: &str| SECRET_WORDS.iter().any(|word| name.to_lowercase().contains(word));
    details.retain(|name, value| {
        (PUBLIC_SETTINGS.contains(&name.as_str()) || !is_secret(name)) && !value.to_string().contains("PRIVATE KEY")
    });
    for (name, value) in &mut details {
        if let Some(url) = as_url(name, value) {
            *value = if has_inline_password(url) { "xxxxx".into() } else { super::redact_url(url).into() };
        }
    }
    details
}

/// Returns whether two connections surely lead to the same users. Only the plugin knows which settings are addresses.
pub(super) fn is_same_place(one: &Connection, other: &Connection) -> bool {
    let place = |connection: &Connection| {
        let mut settings = connection.other.clone();
        settings.retain(|name, _| !name.starts_with("max_") && !name.starts_with("username"));
        settings
    };
    one.kind == other.kind && place(one) == place(other)
}

fn as_url<'a>(name: &str, value: &'a Value) -> Option<&'a str> {
    value.as_str().filter(|_| name.ends_with("url"))
}

/// Each database has its own syntax, such as `user/password@host` or `PWD=password;`.
fn has_inline_password(url: &str) -> bool {
    let url = url.to_lowercase();
    let login = url.rsplit_once('@').map_or("", |(start, _)| start.split_once("://").map_or(start, |(_, login)| login));
    !url.contains("{{password}}") && (login.contains([':', '/']) || url.contains("password") || url.contains("pwd"))
}

/// Returns whether the plugin logs in with the stored password, and not with a key or with a password in its URL.
pub(super) fn uses_password(connection: &Connection, password: &str) -> bool {
    !password.is_empty()
        && !connection.other.iter().filter_map(|(name, value)| as_url(name, value)).any(has_inline_password)
}

pub(super) fn details(connection: &Connection, password: &str) -> Map<String, Value> {
    let login = [("username", connection.username.as_str()), ("password", password)]
        .into_iter()
        .filter(|(_, text)| !text.is_empty());
    connection.other.clone().into_iter().chain(login.map(|(name, text)| (name.into(), text.into()))).collect()
}

/// Returns the connections of a plugin, including the deleted ones.
pub(super) fn find_uses<'a>(txn: &'a mut dyn MountTxn, plugin: &'a str) -> BoxResult<'a, Vec<PluginUse>> {
    Box::pin(async move {
        let mut found: Vec<(String, Connection, bool)> = Vec::new();
        let add = |name, stored: &[u8]| {
            found.push((name, json::decode(config::CONFIGS, stored)?, false));
            Ok(true)
        };
        config::BY_PLUGIN.for_each(txn, plugin, add).await?;
        for name in txn.scan(&deleted_settings::storage_key(config::CONFIGS), "", usize::MAX).await? {
            let deleted: Option<ConnectionLogin> = deleted_settings::load(txn, &config::connection_key(&name)).await?;
            found.extend(deleted.filter(|it| it.connection.kind == plugin).map(|it| (name, it.connection, true)));
        }
        let uses = found.into_iter().filter_map(|(name, connection, is_deleted)| {
            Some(PluginUse { setting: config::connection_key(&name), version: connection.plugin_version?, is_deleted })
        });
        Ok(uses.collect())
    })
}

fn plugin_host<'a>(outside: &ExternalContext<'a>) -> Result<&'a dyn PluginHost> {
    outside.plugins.ok_or_else(|| Error::Unavailable("only the root namespace can use external plugins".into()))
}

/// Starts a process. `verifies` makes it log in.
pub(super) async fn open(
    outside: &mut ExternalContext<'_>,
    connection: &Connection,
    password: &str,
    verifies: bool,
) -> Result<Arc<dyn PluginDatabase>> {
    let host = plugin_host(outside)?;
    let version = connection.plugin_version.as_deref().unwrap_or_default();
    host.open_database(DatabaseSettings {
        plugin: &connection.kind,
        version,
        details: details(connection, password),
        verifies,
    })
    .await
}

/// The process of a connection, with the settings and the password that it has got.
type OpenProcess = (Connection, String, Arc<dyn PluginDatabase>);

/// The other passwords that the database may have are tried too, so their logins are verified.
pub(super) async fn find_process(
    outside: &mut ExternalContext<'_>,
    login: ConnectionLogin,
) -> Result<Arc<dyn PluginDatabase>> {
    let ConnectionLogin { name, connection, root } = login;
    let shared = outside.kept.get_or_default::<TaskLock<Option<OpenProcess>>>(&name);
    let mut known = shared.lock().await;
    known.take_if(|(settings, password, process)| {
        *settings != connection || *password != root.password || !process.is_running()
    });
    if let Some((_, _, process)) = &*known {
        return Ok(Arc::clone(process));
    }
    let others = root.alternatives();
    let mut opened = open(outside, &connection, &root.password, !connection.is_unverified || !others.is_empty()).await;
    for other in others {
        if matches!(opened, Err(Error::Invalid(_))) {
            opened = open(outside, &connection, other, true).await.or(opened);
        }
    }
    Ok(Arc::clone(&known.insert((connection, root.password, opened?)).2))
}

/// A new password is sent only if this node still leads, and the password is still the stored one.
pub(super) async fn send(
    outside: &mut ExternalContext<'_>,
    database: &str,
    change: UserChange<'_>,
) -> Result<String, DatabaseError> {
    let login = config::load_for_revocation(outside.data, database).await?;
    if login.connection.plugin_version.is_none() {
        return Err(DatabaseError::Refused("the connection now leads to another kind of database".into()));
    }
    let process = find_process(outside, login).await.map_err(|error| DatabaseError::Unreachable(error.to_string()))?;
    let sets_password = matches!(change, UserChange::SetPassword { .. });
    if sets_password {
        outside.data.confirm_reads().await?;
    }
    process.change(change).await.map_err(|error| match error {
        Error::Unavailable(reason) => DatabaseError::Unreachable(reason),
        Error::Invalid(reasons) if !sets_password => DatabaseError::Refused(reasons.concat()),
        // A plugin does not say whether the database has refused, or has not answered. The process may have an outdated password.
        error => {
            outside.kept.forget(database);
            DatabaseError::ConnectionLost(error.to_string())
        }
    })
}

/// Returns whether the database accepts a password. A plugin gives the same error for a refusal and for an outage, so this
/// is never false.
pub(super) async fn accepts_password(
    outside: &mut ExternalContext<'_>,
    connection: &Connection,
    password: &str,
) -> Result<bool> {
    match open(outside, connection, password, true).await {
        Err(Error::Invalid(reasons)) => Err(Error::Unavailable(reasons.concat())),
        opened => opened.map(|_| true),
    }
}

/// The intent to create a user.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct NewUser {
    pub role_name: String,
    pub role: Role,
    pub display_name: String,
    pub password: String,
    pub ttl: Duration,
    pub until: UnixTime,
    /// Names the intent in [`PluginHost::recent_users`].
    pub id: String,
}

impl NewUser {
    pub async fn create(self, outside: &mut ExternalContext<'_>) -> Result<ExternalResult> {
        let (role, password) = (&self.role, self.password.as_str());
        let change = UserChange::Create {
            display_name: &self.display_name,
            role: &self.role_name,
            password,
            until: self.until.plus(GRACE),
            statements: &role.creation,
            rollback: &role.rollback,
        };
        let moves = config::load_for_revocation(outside.data, &role.database).await?.connection.moves;
        let username = send(outside, &role.database, change)
            .await
            .map_err(|failure| super::creds::redact_error(failure, password))?;
        if username.is_empty() {
            return Err(Error::Unknown("the plugin did not name the new user".into()));
        }
        let mut recent = plugin_host(outside)?.recent_users().lock();
        recent.truncate(RECENT_USERS);
        recent.push_front((self.id.clone(), username.clone()));
        let data = json!({ "username": username, "password": password }).as_object().cloned();
        let lease = NewLease {
            secret: json!(LeasedUser { moves, ..self.leased_user(username) }),
            ttl: self.ttl,
            max_ttl: role.max_ttl,
            renewable: true,
        };
        Ok(ExternalResult { data, lease: Some(lease), ..ExternalResult::default() })
    }

    /// Only the node that got the plugin's answer knows the name. Nobody has the password of such a user.
    pub async fn roll_back(self, outside: &mut ExternalContext<'_>) -> Result<()> {
        let known = outside.plugins.map(|host| host.recent_users()).and_then(|recent| {
            recent.lock().iter().find(|(id, _)| *id == self.id).map(|(_, name)| (recent, name.clone()))
        });
        let Some((recent, name)) = known else {
            let (mount, role) = (outside.mount, self.role_name);
            tracing::warn!(
                mount,
                role,
                "a plugin's creation of a user has failed: if the user exists, it has no lease and stays"
            );
            return Ok(());
        };
        self.leased_user(name).revoke(outside).await?;
        recent.lock().retain(|(id, _)| *id != self.id);
        Ok(())
    }

    fn leased_user(&self, username: String) -> LeasedUser {
        let Role { database, revocation, renewal, .. } = self.role.clone();
        LeasedUser { database, username, role: self.role_name.clone(), revocation, renewal, ..LeasedUser::default() }
    }
}
