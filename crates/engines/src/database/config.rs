//! Connections to databases: their settings and the passwords of their users.

use std::fmt::Display;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::routes::VERIFY;
use super::sessions::{self, DatabaseKind, Protocol};
use super::{Question, mongodb, mysql, mysql_users, plugin, postgres_url, redis, statements};
use crate::template::REPEATED_NAMES;
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_backend::plugin::PLUGINS_VERSION;
use holdfast_backend::reference_index::ReferenceIndex;
pub(super) use holdfast_backend::rotation::root_password::{RootPassword, root_password_key};
use holdfast_backend::{Call, Effect, ExternalContext, MountTxn, deleted_settings, json, passwords};
use holdfast_base::duration;
use holdfast_base::text::glob::matches_glob;
use holdfast_base::url::{is_local_host, split_port};

/// Storage prefix of the connections.
pub(super) const CONFIGS: &str = "config/";

/// Finds the connections of a plugin.
pub(super) const BY_PLUGIN: ReferenceIndex = ReferenceIndex {
    records: CONFIGS,
    entries: "plugin-uses/",
    targets: |stored| Some(vec![json::decode::<Connection>(CONFIGS, stored).ok()?.kind]),
};

/// Settings that are stored and returned as sent. `disable_escaping` has no effect.
const SHOWN_ONLY: &[&str] = &["max_open_connections", "max_idle_connections", LIFETIME, "disable_escaping"];
const LIFETIME: &str = "max_connection_lifetime";

/// Older nodes would connect without TLS.
const TLS_DEFAULT_VERSION: u32 = 8;

/// Default number of sessions per connection. The maximum is `SESSIONS_MAX`.
const SESSIONS: usize = 4;
const SESSIONS_MAX: usize = 64;

/// Settings of a connection, without its password.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Connection {
    pub kind: String,
    pub url: String,
    pub username: String,
    pub allowed_roles: Vec<String>,
    pub root_rotation: Vec<String>,
    pub password_policy: String,
    pub username_template: String,
    pub tls_ca: String,
    pub tls_certificate: String,
    pub private_key: String,
    /// Certificate and private key in one text.
    pub tls_certificate_key: String,
    pub tls_server_name: String,
    pub tls_skip_verify: bool,
    /// Whether the database receives hashes of passwords (PostgreSQL only).
    pub hashes_passwords: bool,
    /// Settings that are stored and returned as sent.
    pub other: Map<String, Value>,
    /// Whether sessions have the settings in `url`. False for connections that a release stored which ignored them: a
    /// server may refuse these settings.
    pub sends_settings: bool,
    /// Whether `verify_connection` is false. An update without that field keeps it.
    pub is_unverified: bool,
    /// See [`Connection::implies_tls`]. False for imported connections and those from before 0.6.0, whose leases must still end.
    pub defaults_to_tls: bool,
    /// The servers before their first change. Imported leases and those from before 0.6.0 were created there.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub first_servers: String,
    /// How often the servers have changed. Each change keeps the connection before it under its [`former_name`].
    #[serde(skip_serializing_if = "is_zero")]
    pub moves: u32,
    /// Set if an external plugin has the name `kind`. `other` then has all its settings.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub plugin_version: Option<String>,
}

/// The servers that a connection string names.
pub(super) struct Servers {
    /// Each is `HOST:PORT`, or a path.
    pub addresses: Vec<String>,
    /// Whether the text says if and how to use TLS.
    pub names_tls: bool,
}

/// A connection with its password, as needed to log in.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct ConnectionLogin {
    pub name: String,
    pub connection: Connection,
    pub root: RootPassword,
}

/// The question whether new settings can log in.
#[derive(Serialize, Deserialize)]
pub(super) struct Verification {
    login: ConnectionLogin,
    /// Whether the settings use the stored password, which a rotation may replace at any time.
    keeps_password: bool,
    is_new_user: bool,
}

impl Verification {
    /// Returns the settings that a plugin has got, and those that it wants stored.
    pub async fn run(self, mut outside: ExternalContext<'_>) -> Result<Value> {
        let ConnectionLogin { connection, root, .. } = &self.login;
        if connection.plugin_version.is_none() {
            return self.log_in(outside).await.map(|()| Value::Null);
        }
        let opened = plugin::open(&mut outside, connection, &root.password, !connection.is_unverified).await;
        let failed = |error| Error::invalid(format!("error creating database object: {error}"));
        Ok(json!([connection.other, opened.map_err(failed)?.details()]))
    }

    async fn log_in(mut self, outside: ExternalContext<'_>) -> Result<()> {
        let verdict = sessions::verify_connection(outside.runtime, &self.login, self.is_new_user).await;
        if verdict.is_ok() || !self.keeps_password {
            return verdict;
        }
        let stored: Option<RootPassword> = json::get(outside.data, &root_password_key(&self.login.name)).await?;
        let newest = stored.map(|stored| stored.next.unwrap_or(stored.password));
        let Some(newest) = newest.filter(|newest| *newest != self.login.root.password) else { return verdict };
        self.login.root.password = newest;
        sessions::verify_connection(outside.runtime, &self.login, self.is_new_user).await
    }
}

/// Returns the storage key of a connection.
pub(super) fn connection_key(name: &str) -> String {
    format!("{CONFIGS}{name}")
}

/// Returns the name among the deleted connections of a connection as it was before the move with this number.
pub(super) fn former_name(name: &str, number: impl Display) -> String {
    format!("{name}/{number}")
}

pub(super) fn is_zero(number: &u32) -> bool {
    *number == 0
}

/// Loads a connection with its password.
pub(super) async fn load(txn: &mut dyn MountTxn, name: &str) -> Result<ConnectionLogin> {
    let connection: Option<Connection> = json::get(txn, &connection_key(name)).await?;
    let missing = || Error::invalid(format!("failed to find entry for connection with name: {name:?}"));
    let connection = connection.ok_or_else(missing)?;
    let root = json::get(txn, &root_password_key(name)).await?.unwrap_or_default();
    Ok(ConnectionLogin { name: name.to_string(), connection, root })
}

/// Like [`load`], but also finds a deleted connection that leases still need.
pub(super) async fn load_for_revocation(txn: &mut dyn MountTxn, name: &str) -> Result<ConnectionLogin> {
    match load(txn, name).await {
        Err(missing @ Error::Invalid(_)) => {
            let mut deleted: ConnectionLogin =
                deleted_settings::load(txn, &connection_key(name)).await?.ok_or(missing)?;
            // The account may live on under another name, which has rotated its password.
            for other in txn.list(CONFIGS, "", holdfast_base::limits::LIST_PAGE).await? {
                let ConnectionLogin { connection, root, .. } = load(txn, &other).await?;
                let is_same_place = connection.plugin_version.is_none() || connection.other == deleted.connection.other;
                if is_same_place
                    && (&connection.url, &connection.username)
                        == (&deleted.connection.url, &deleted.connection.username)
                {
                    deleted.root = root;
                }
            }
            Ok(deleted)
        }
        found => found,
    }
}

impl Connection {
    pub fn database_kind(&self) -> Result<&'static DatabaseKind> {
        let kind = if self.plugin_version.is_some() { Some(&plugin::KIND) } else { sessions::find_kind(&self.kind) };
        kind.ok_or_else(|| Error::field("plugin_name", &format!("unknown plugin {:?}", self.kind)))
    }

    /// Returns whether `username` and the password are settings of their own, and no part of a connection string.
    pub fn has_separate_login(&self) -> bool {
        self.database_kind().is_ok_and(|kind| matches!(kind.protocol, Protocol::Redis | Protocol::Plugin))
    }

    fn parse_servers(&self) -> Option<Servers> {
        match self.database_kind().ok()?.protocol {
            Protocol::Postgres => postgres_url::parse(&self.url).ok().map(|target| Servers {
                addresses: target.hosts.iter().map(|(host, port)| format!("{host}:{port}")).collect(),
                names_tls: target.names_mode,
            }),
            Protocol::Mysql => mysql::parse_servers(&self.url),
            Protocol::Mongodb => mongodb::url::MongoUrl::parse(&self.url)
                .ok()
                .map(|url| Servers { addresses: url.hosts, names_tls: url.has_tls.is_some() }),
            Protocol::Redis => Some(redis::servers(self)),
            Protocol::Plugin => None,
        }
    }

    pub fn servers(&self) -> String {
        self.parse_servers().map(|servers| servers.addresses.join(",")).unwrap_or_default()
    }

    /// Returns whether the connection still names all of an earlier result of [`Connection::servers`].
    pub fn reaches(&self, servers: &str) -> bool {
        let present = self.servers();
        servers.split_terminator(',').all(|server| present.split(',').any(|own| own == server))
    }

    /// Only in MongoDB does each database of a server have its own users.
    pub fn has_same_users(&self, other: &Connection) -> bool {
        let servers = self.servers();
        !servers.is_empty() && servers == other.servers() && (self.kind != mongodb::KIND.name || self.url == other.url)
    }

    /// Returns whether the connection verifies TLS because it leads to another host, and its URL makes no choice.
    pub fn implies_tls(&self) -> bool {
        let is_remote = |address: &String| !is_local_host(split_port(address).0);
        self.defaults_to_tls
            && self.parse_servers().is_some_and(|it| !it.names_tls && it.addresses.iter().any(is_remote))
    }

    /// # Errors
    /// If the role may not use this connection.
    pub fn check_role_allowed(&self, role: &str) -> Result<()> {
        match self.allowed_roles.iter().any(|allowed| matches_glob(allowed, role)) {
            true => Ok(()),
            false => Err(Error::invalid(format!("{role:?} is not an allowed role"))),
        }
    }

    /// # Errors
    /// If a rotation with these statements would change the password with which this connection logs in.
    pub fn check_other_user(&self, username: &str, rotation: &[String]) -> Result<()> {
        let url = self.url.replace("{{username}}", &self.username);
        let address = url.split_once("://").map_or(url.as_str(), |(_, rest)| rest);
        let in_address = address.rsplit_once('@').and_then(|(login, _)| login.split_once(':')).map(|(user, _)| user);
        let in_pairs = url.split([' ', '?', '&']).find_map(|pair| pair.strip_prefix("user="));
        let in_pairs = in_pairs.filter(|_| url.contains("password=")).map(|user| user.trim_matches('\''));
        // In MySQL, the same name at another host is another user.
        let own = if self.has_separate_login() { Some(self.username.as_str()) } else { in_pairs.or(in_address) };
        if own != Some(username) || mysql_users::has_specific_hosts(rotation) {
            return Ok(());
        }
        Err(Error::field("username", "the connection logs in as this user, and would lose its access: use rotate-root"))
    }

    /// Returns the maximum number of open sessions.
    pub fn max_open_sessions(&self) -> usize {
        let asked = self.integer_setting("max_open_connections").and_then(|asked| usize::try_from(asked).ok());
        asked.filter(|asked| *asked > 0).unwrap_or(SESSIONS).min(SESSIONS_MAX)
    }

    /// Returns the maximum number of open sessions that are not in use.
    pub fn max_idle_sessions(&self) -> usize {
        match self.integer_setting("max_idle_connections") {
            None | Some(0) => self.max_open_sessions(),
            Some(asked) => usize::try_from(asked).unwrap_or(0),
        }
    }

    /// Returns how long a session may be reused; `None` for any time.
    pub fn max_session_lifetime(&self) -> Option<Duration> {
        let lifetime = match self.other.get(LIFETIME)? {
            Value::String(text) => duration::parse(text)?,
            number => Duration::from_secs(number.as_u64()?),
        };
        Some(lifetime).filter(|lifetime| !lifetime.is_zero())
    }

    fn integer_setting(&self, field: &str) -> Option<i64> {
        match self.other.get(field)? {
            Value::String(text) => text.trim().parse().ok(),
            number => number.as_i64(),
        }
    }

    /// Returns whether a field has a certificate or a key. The connection then needs TLS, whatever its
    /// connection string says.
    pub fn requires_tls(&self) -> bool {
        [&self.tls_ca, &self.tls_certificate, &self.private_key, &self.tls_certificate_key]
            .iter()
            .any(|text| !text.is_empty())
    }

    /// Returns a message if the connection string has restrictions that this server cannot keep. Writes refuse them, but
    /// earlier releases stored them.
    pub fn unsupported_options_message(&self) -> Option<String> {
        let keys = match self.database_kind().ok()?.protocol {
            Protocol::Postgres => postgres_url::parse(&self.url).ok()?.unsupported.join(", "),
            Protocol::Mysql => mysql::unsupported_parameters(&self.url).join(", "),
            Protocol::Mongodb => mongodb::url::MongoUrl::parse(&self.url).ok()?.unsupported.join(", "),
            Protocol::Redis | Protocol::Plugin => return None,
        };
        (!keys.is_empty()).then(|| format!("these parameters are not supported, remove them: {keys}"))
    }

    /// Returns whether the connection string contains `{{password}}`, which a rotation needs.
    pub fn has_password_placeholder(&self) -> bool {
        self.url.contains("{{password}}") || self.has_separate_login()
    }
}

pub(super) async fn read(call: Call<'_>, name: &str) -> Result<Response> {
    let found: Connection = json::get(call.txn, &connection_key(name)).await?.ok_or(Error::Absent)?;
    let warnings =
        found.unsupported_options_message().map(|message| format!("connection_url: {message}")).into_iter().collect();
    let details =
        if found.plugin_version.is_some() { plugin::shown_details(&found) } else { shown_details(found.clone()) };
    let response = Response::data(json!({
        "plugin_name": found.kind,
        "plugin_version": found.plugin_version.unwrap_or_default(),
        "allowed_roles": found.allowed_roles,
        "connection_details": details,
        "password_policy": found.password_policy,
        "root_credentials_rotate_statements": found.root_rotation,
        "verify_connection": !found.is_unverified,
    }));
    Ok(Response { warnings, ..response })
}

fn shown_details(connection: Connection) -> Map<String, Value> {
    let is_redis = connection.has_separate_login();
    let mut details = connection.other;
    details.retain(|_, value| !value.as_str().is_some_and(|text| text.contains("PRIVATE KEY")));
    let texts = [
        ("connection_url", if is_redis { String::new() } else { statements::redact_url(&connection.url) }),
        ("username", connection.username),
        ("tls_ca", if details.contains_key("ca_cert") { String::new() } else { connection.tls_ca }),
        ("tls_certificate", connection.tls_certificate),
        ("tls_server_name", connection.tls_server_name),
        ("username_template", connection.username_template),
    ];
    // A certificate may have its private key in the same text.
    let shown = texts.into_iter().filter(|(_, text)| !text.is_empty() && !text.contains("PRIVATE KEY"));
    details.extend(shown.map(|(field, text)| (field.into(), json!(text))));
    if connection.tls_skip_verify && !details.contains_key("insecure_tls") {
        details.insert("tls_skip_verify".into(), json!(true));
    }
    if connection.hashes_passwords {
        details.insert(AUTHENTICATION.into(), json!(HASHED));
    }
    details
}

/// Deletes a connection. Its users stay until their leases end.
pub(super) async fn delete(mut call: Call<'_>, name: &str) -> Result<Response> {
    if call.txn.get(&connection_key(name)).await?.is_some() {
        let login = load(call.txn, name).await?;
        deleted_settings::keep(&mut call, &connection_key(name), &login);
    }
    BY_PLUGIN.store(call.txn, name, None).await?;
    call.txn.delete(&root_password_key(name));
    call.kept.forget(name);
    Ok(Response::empty())
}

pub(super) async fn reset(call: Call<'_>, name: &str) -> Result<Response> {
    load(call.txn, name).await?;
    call.kept.forget(name);
    Ok(Response::empty())
}

/// Closes the open sessions of all connections of a plugin.
pub(super) async fn reload(call: Call<'_>, plugin: &str) -> Result<Response> {
    let mut reloaded = Vec::new();
    let add = |name, stored: &[u8]| {
        reloaded.push(name);
        json::decode::<Connection>(CONFIGS, stored).map(|_| true)
    };
    BY_PLUGIN.for_each(call.txn, plugin, add).await?;
    reloaded.iter().for_each(|name| call.kept.forget(name));
    Ok(Response::data(json!({ "count": reloaded.len(), "connections": reloaded })))
}

/// Stores a connection. Logs in to the database first, unless `verify_connection` is false.
pub(super) async fn write(mut call: Call<'_>, name: &str) -> Result<Effect> {
    let request = call.request;
    let before: Option<Connection> = json::get(call.txn, &connection_key(name)).await?;
    let before = before.unwrap_or(Connection { defaults_to_tls: true, ..Connection::default() });
    let user_before = (before.url.clone(), before.username.clone());
    let mut root: RootPassword = json::get(call.txn, &root_password_key(name)).await?.unwrap_or_default();
    let plugin_name = statements::required_text(request, "plugin_name", &before.kind)?;
    let was_plugin = before.plugin_version.clone().filter(|_| before.kind == plugin_name);
    let kind = sessions::find_kind(&plugin_name).filter(|_| was_plugin.is_none()).unwrap_or(&plugin::KIND);
    let given_version = request.text("plugin_version")?;
    let or = |field: &str, before: String| Ok::<_, Error>(request.text(field)?.unwrap_or(before));
    // The settings of a plugin may be secrets that another kind would show.
    let keeps_settings = before.plugin_version.is_none() || kind.protocol == Protocol::Plugin;
    let mut other = if keeps_settings { before.other } else { Map::new() };
    for field in SHOWN_ONLY {
        if let Some(value) = request.data.get(*field) {
            other.insert((*field).to_string(), value.clone());
        }
    }
    // A lifetime below zero allows any time, like zero.
    if let Some(text) = request.text(LIFETIME)?.filter(|text| !text.is_empty() && !text.starts_with('-'))
        && duration::parse(&text).is_none()
    {
        return Err(Error::field(LIFETIME, "expected a duration such as 30s"));
    }
    let hashes_passwords = request.text(AUTHENTICATION)?.map_or(before.hashes_passwords, |form| form == HASHED);
    if let Some(given) = request.data.get(AUTHENTICATION) {
        other.insert(AUTHENTICATION.to_string(), given.clone());
    }
    if let Some(text) = request.text(mongodb::WRITE_CONCERN)? {
        other.insert(mongodb::WRITE_CONCERN.to_string(), text.into());
    }
    let mut connection = Connection {
        kind: plugin_name,
        url: match kind.protocol {
            Protocol::Redis | Protocol::Plugin => String::new(),
            _ => statements::required_text(request, "connection_url", &before.url)?,
        },
        username: or("username", before.username)?,
        allowed_roles: request.list("allowed_roles")?.unwrap_or(before.allowed_roles),
        root_rotation: statements::parse_statements(request, "root_rotation_statements")?
            .unwrap_or(before.root_rotation),
        password_policy: or("password_policy", before.password_policy)?,
        username_template: or("username_template", before.username_template)?,
        tls_ca: or("tls_ca", before.tls_ca)?,
        tls_certificate: or("tls_certificate", before.tls_certificate)?,
        private_key: or("private_key", before.private_key)?,
        tls_certificate_key: or("tls_certificate_key", before.tls_certificate_key)?,
        tls_server_name: or("tls_server_name", before.tls_server_name)?,
        tls_skip_verify: request.flag("tls_skip_verify")?.unwrap_or(before.tls_skip_verify),
        hashes_passwords,
        other,
        sends_settings: true,
        is_unverified: request.flag(VERIFY.name)?.map_or(before.is_unverified, |verifies| !verifies),
        defaults_to_tls: before.defaults_to_tls,
        first_servers: String::new(),
        moves: 0,
        plugin_version: (kind.protocol == Protocol::Plugin)
            .then(|| given_version.clone().or(was_plugin).unwrap_or_default()),
    };
    match kind.protocol {
        Protocol::Plugin => {
            call.txn.need_version(PLUGINS_VERSION);
            plugin::apply_fields(&mut connection, request);
        }
        Protocol::Redis => {
            call.txn.need_version(redis::VERSION);
            redis::apply_fields(&mut connection, request)?;
        }
        _ => {}
    }
    let is_plugin = connection.plugin_version.is_some();
    let is_new_user = (&user_before.0, &user_before.1) != (&connection.url, &connection.username);
    if connection.implies_tls() {
        call.txn.need_version(TLS_DEFAULT_VERSION);
    }
    if let Some(message) = connection.unsupported_options_message().filter(|_| connection.url != before.url) {
        return Err(Error::field("connection_url", &message));
    }
    if kind.protocol == Protocol::Mongodb {
        mongodb::write_concern(&connection)?;
    }
    // Check the template and the password policy now, not when a client requests credentials.
    let repeats_names =
        !is_plugin && statements::repeats_usernames(kind, &connection.username_template, call.entropy, call.now)?;
    passwords::generate_offloaded(call.txn, &connection.password_policy, call.entropy, call.offload).await?;
    let new_password = request.text("password")?;
    let keeps_password = new_password.is_none();
    if let Some(password) = new_password {
        root = root.replaced_by(password, connection.url == before.url);
    }
    let mut opening = ConnectionLogin { name: name.to_string(), connection, root };
    let is_outdated =
        |told: &Value| is_plugin && !told.is_null() && told[0].as_object() != Some(&opening.connection.other);
    if (is_plugin || !opening.connection.is_unverified) && call.told.is_none_or(is_outdated) {
        let verification = Verification { login: opening, keeps_password, is_new_user };
        return Ok(Effect::Ask(json!(Question::Verify(Box::new(verification)))));
    }
    if let Some(mut details) = call.told.and_then(|told| told[1].as_object().cloned()).filter(|_| is_plugin) {
        details.retain(|name, _| name != "username" && name != "password");
        opening.connection.other = details;
    }
    keep_former_servers(&mut call, name, &mut opening.connection).await?;
    call.txn.delete(&deleted_settings::storage_key(&connection_key(name)));
    BY_PLUGIN.store(call.txn, name, Some(&json::encode(&opening.connection))).await?;
    json::put(call.txn, &root_password_key(name), &opening.root);
    let has_password = statements::redact_url(&opening.connection.url) != opening.connection.url;
    let ignores_version = !is_plugin && given_version.is_some_and(|version| !version.is_empty());
    let warnings = [
        ignores_version.then_some(ONE_VERSION),
        has_password.then_some(PASSWORD_IN_URL),
        repeats_names.then_some(REPEATED_NAMES),
    ];
    Ok(warnings.into_iter().flatten().fold(Response::empty(), Response::warn).into())
}

/// Keeps the stored or deleted connection for its leases if `new` leaves its servers. The new ones may be a copy, so that a user
/// exists at both.
async fn keep_former_servers(call: &mut Call<'_>, name: &str, new: &mut Connection) -> Result<()> {
    let mut former = match load_for_revocation(call.txn, name).await {
        Err(Error::Invalid(_)) => return Ok(()),
        found => found?,
    };
    (new.first_servers, new.moves) = (former.connection.first_servers.clone(), former.connection.moves);
    let servers = former.connection.servers();
    let is_plugin = former.connection.plugin_version.is_some();
    let stays = if is_plugin { plugin::is_same_place(&former.connection, new) } else { new.reaches(&servers) };
    if stays {
        return Ok(());
    }
    if new.first_servers.is_empty() {
        new.first_servers = servers;
    }
    former.name = former_name(name, new.moves);
    former.connection.is_unverified = false;
    if !is_plugin {
        // An idle session would keep an operator from dropping the former database.
        former.connection.other.insert("max_idle_connections".into(), json!(-1));
    }
    deleted_settings::keep(call, &connection_key(&former.name), &former);
    new.moves += 1;
    Ok(())
}

const PASSWORD_IN_URL: &str = "connection_url contains a password, which cannot be rotated: replace it by \
                               {{password}}, and put it into the field password";

const ONE_VERSION: &str = "plugin_version has no effect: a built-in plugin has only one version";

const AUTHENTICATION: &str = "password_authentication";
const HASHED: &str = "scram-sha-256";
