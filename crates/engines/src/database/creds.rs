//! Creates users and changes passwords in databases, and undoes both.

use std::time::Duration;

use postgres_protocol::password::scram_sha_256;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::config::{self, Connection, RootPassword};
use super::leased_user::{GRACE, LeasedUser};
use super::role::{self, Role, StaticPassword, StaticRole};
use super::sessions::{self, Command, DatabaseError, DatabaseKind};
use super::{mongodb, mysql, mysql_users, plugin, redis, statements};
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_backend::plugin::UserChange;
use holdfast_backend::rotation::root_password::{self, RootAccount, RootRotation};
use holdfast_backend::rotation::static_password::{StaticAccount, StaticRotation};
use holdfast_backend::rotation::timing::RotationTiming;
use holdfast_backend::token::ttl::min_nonzero;
use holdfast_backend::{
    Call, Effect, ExternalContext, ExternalIntent, ExternalResult, NewLease, RecordWrite, json, passwords,
};
use holdfast_base::runtime::UnixTime;

#[derive(Debug, Serialize, Deserialize)]
#[allow(clippy::large_enum_variant, reason = "a request has one task")]
pub(super) enum DatabaseTask {
    Create {
        user: LeasedUser,
        #[serde(default)]
        role: String,
        password: String,
        creation: Vec<String>,
        /// TTL of the lease; 0 for the mount's default.
        ttl: Duration,
        max_ttl: Duration,
        until: UnixTime,
    },
    CreateByPlugin(plugin::NewUser),
    /// Changes the password of a connection's user. The new password is stored already.
    RotateRoot {
        database: String,
        /// Releases up to 0.3.0 do not store it, and ignore it.
        #[serde(default)]
        rotation: Option<RootRotation>,
    },
    /// Changes the password of a static role. The new password is stored already.
    RotateStatic(StaticRotation),
}

pub(super) fn to_json<T: Serialize>(of: &T) -> Result<Value> {
    serde_json::to_value(of).map_err(|error| Error::Internal(error.to_string()))
}

/// `creds/{name}`: creates a user of a role.
pub(super) async fn create_user(call: Call<'_>, name: &str) -> Result<Effect> {
    let role: Option<Role> = json::get(call.txn, &role::role_key(name)).await?;
    let role = role.ok_or_else(|| Error::invalid(format!("unknown role: {name}")))?;
    let connection = config::load(call.txn, &role.database).await?.connection;
    connection.check_role_allowed(name)?;
    if role.rsa_key_bits.is_some() {
        return Err(Error::invalid(role::RSA_KEY_UNSUPPORTED));
    }
    if statements::are_blank(&role.creation) && !connection.has_separate_login() {
        return Err(Error::invalid("the role has no creation_statements"));
    }
    let (kind, template) = (connection.database_kind()?, &connection.username_template);
    if kind.protocol == sessions::Protocol::Mysql
        && statements::are_blank(&role.revocation)
        && mysql_users::has_specific_hosts(&role.creation)
    {
        let text =
            "creation_statements create users for hosts other than '%': add revocation_statements to remove them";
        return Err(Error::invalid(text));
    }
    if kind.protocol == sessions::Protocol::Mongodb {
        mongodb::Statement::parse_creation(&role.creation)?;
    }
    let display_name = call.caller.map_or("", |caller| caller.display_name.as_str());
    let life = if role.ttl.is_zero() { call.default_lease } else { role.ttl };
    let life = life.min(min_nonzero(role.max_ttl, call.max_lease));
    let policy = if role.password_policy.is_empty() { &connection.password_policy } else { &role.password_policy };
    let password = passwords::generate_offloaded(call.txn, policy, call.entropy, call.offload).await?;
    let until = call.now.plus(life);
    if kind.protocol == sessions::Protocol::Plugin {
        let (role_name, display_name, id) = (name.into(), display_name.into(), call.entropy.uuid());
        let user = plugin::NewUser { role_name, role, display_name, password, ttl: life, until, id };
        return Ok(Effect::Act(ExternalIntent(to_json(&DatabaseTask::CreateByPlugin(user))?)));
    }
    if kind.protocol == sessions::Protocol::Redis {
        redis::parse_rules(&role.creation)?;
    }
    let generate_username = |now| statements::generate_username(kind, template, call.entropy, display_name, name, now);
    let (username, is_mysql) = (generate_username(call.now)?, kind.protocol == sessions::Protocol::Mysql);
    // `truncate` can cut the random part off a long name.
    let may_be_shared = !template.is_empty() && username == generate_username(call.now)?;
    let user = LeasedUser {
        may_be_shared: Some(may_be_shared),
        has_time_in_name: may_be_shared && username != generate_username(call.now.plus(Duration::from_secs(1)))?,
        username,
        database: role.database,
        role: name.to_string(),
        revocation: role.revocation,
        renewal: role.renewal,
        hosts: if is_mysql { mysql_users::named_hosts(&role.creation) } else { Vec::new() },
        has_unknown_hosts: is_mysql && !mysql_users::creates_user(&role.creation),
        auth_databases: mongodb::user_databases(&[&role.creation]),
        may_define_objects: is_mysql && mysql_users::grants_definitions(&role.creation),
        servers: connection.servers(),
        moves: connection.moves,
    };
    let (creation, max_ttl) = (role.creation, role.max_ttl);
    Ok(Effect::Act(ExternalIntent(to_json(&DatabaseTask::Create {
        user,
        role: name.to_string(),
        password,
        creation,
        ttl: life,
        max_ttl,
        until,
    })?)))
}

/// `rotate-root/{name}`: stores the new password with the intent, before the database receives it.
pub(super) async fn rotate_root(mut call: Call<'_>, name: &str) -> Result<Effect> {
    let config::ConnectionLogin { connection, root, .. } = config::load(call.txn, name).await?;
    if connection.username.is_empty() {
        return Err(Error::invalid("unable to rotate root credentials: no username in configuration"));
    }
    if connection.plugin_version.is_some() && !plugin::uses_password(&connection, &root.password) {
        return Err(Error::invalid(
            "unable to rotate root credentials: the connection does not use the field password",
        ));
    }
    if !connection.has_password_placeholder() {
        let text =
            "unable to rotate root credentials: connection_url must have {{password}} where the password belongs";
        return Err(Error::invalid(text));
    }
    let rotation = Some(RootRotation::begin(&mut call, name, &connection, root).await?);
    Ok(Effect::Act(ExternalIntent(to_json(&DatabaseTask::RotateRoot { database: name.to_string(), rotation })?)))
}

/// `rotate-role/{name}`: changes the password of a static role.
pub(super) async fn rotate_static_role(mut call: Call<'_>, name: &str) -> Result<Effect> {
    load_allowed_static_role(&mut call, name).await?;
    Ok(Effect::Act(static_intent(StaticRotation::begin_by_name::<StaticRole>(&mut call, name).await?)))
}

/// Fails if the role's connection has dropped it from `allowed_roles`.
async fn load_allowed_static_role(call: &mut Call<'_>, name: &str) -> Result<Option<StaticRole>> {
    let role: Option<StaticRole> = json::get(call.txn, &role::static_role_key(name)).await?;
    let Some(role) = role else { return Ok(None) };
    let connection: Option<Connection> = json::get(call.txn, &config::connection_key(&role.database)).await?;
    connection.map_or(Ok(()), |connection| connection.check_role_allowed(name))?;
    Ok(Some(role))
}

pub(super) fn static_intent(rotation: StaticRotation) -> ExternalIntent {
    ExternalIntent(json!(DatabaseTask::RotateStatic(rotation)))
}

/// `static-creds/{name}`: returns the password of a static role.
pub(super) async fn read_static_credentials(mut call: Call<'_>, name: &str) -> Result<Response> {
    let role = load_allowed_static_role(&mut call, name).await?;
    let role = role.ok_or_else(|| Error::invalid(format!("unknown role: {name}")))?;
    let held: Option<StaticPassword> = json::get(call.txn, &role::static_password_key(name)).await?;
    let held = held.filter(|held| !held.password.is_empty());
    let held = held.ok_or_else(|| Error::invalid("the password of this role is not set yet"))?;
    held.check_not_rewound(&call, name)?;
    let mut shown = json!({
        "username": role.username,
        "password": held.password,
        "last_vault_rotation": held.rotated.rfc3339(),
        "ttl": held.time_until_rotation(&role.timing, call.now).as_secs(),
    });
    role.timing.add_rotation_to_json(&mut shown);
    Ok(Response::data(shown))
}

impl DatabaseTask {
    /// Makes the change in the database. A user is created once; a rotation may run again.
    pub async fn execute(self, outside: &mut ExternalContext<'_>) -> Result<ExternalResult> {
        match self {
            DatabaseTask::Create { user, password, creation, ttl, max_ttl, until, .. } => {
                let (name, until) = (user.username.clone(), until.plus(GRACE).rfc3339());
                let connection = config::load(outside.data, &user.database).await?.connection;
                let kind = connection.database_kind()?;
                let escapes = sessions::find_escapes(outside, &user.database, kind, &[&password]).await?;
                let literal = password_literal(escapes, &connection, &password);
                let values = [("name", &*name), ("username", &*name), ("password", &*literal), ("expiration", &*until)];
                let done = if kind.protocol == sessions::Protocol::Mongodb {
                    let statement = &mongodb::Statement::parse_creation(&creation)?;
                    let command = mongodb::UserCommand::Create { user: &name, password: &password, statement };
                    sessions::run_command(outside, &user.database, Command::Mongodb(command)).await.map(drop)
                } else if kind.protocol == sessions::Protocol::Redis {
                    create_at_redis(outside, &user, &password, &redis::parse_rules(&creation)?).await
                } else {
                    sessions::run_statements(outside, &user.database, |_| {
                        statements::fill_placeholders(&creation, &values)
                    })
                    .await
                };
                if matches!(done, Err(DatabaseError::Exists(_))) && user.may_be_shared == Some(true) {
                    return Err(Error::Unavailable(format!(
                        "the database user {name:?} exists already: revoke its lease, or add a random part to \
                         username_template"
                    )));
                }
                done.map_err(|failure| redact_error(failure, &literal))?;
                let data = json!({ "username": name, "password": password }).as_object().cloned();
                let lease = NewLease { secret: to_json(&user)?, ttl, max_ttl, renewable: true };
                Ok(ExternalResult { data, lease: Some(lease), ..ExternalResult::default() })
            }
            DatabaseTask::CreateByPlugin(user) => user.create(outside).await,
            DatabaseTask::RotateRoot { database, rotation } => {
                root_password::execute::<Connection>(outside, &database, rotation).await
            }
            DatabaseTask::RotateStatic(rotation) => rotation.execute::<StaticRole>(outside).await,
        }
    }

    /// Makes the database and the stored records agree again. A change of a password is completed, not reverted,
    /// because its statement may still reach the database.
    pub async fn undo(self, outside: &mut ExternalContext<'_>) -> Result<Vec<RecordWrite>> {
        match self {
            DatabaseTask::Create { user, role, .. } => {
                user.with_present_role(&role, outside.data).await?.roll_back(outside).await.map(|()| Vec::new())
            }
            DatabaseTask::CreateByPlugin(user) => user.roll_back(outside).await.map(|()| Vec::new()),
            DatabaseTask::RotateRoot { database, rotation } => {
                root_password::resume::<Connection>(outside, &database, rotation.as_ref()).await
            }
            DatabaseTask::RotateStatic(rotation) => rotation.resume::<StaticRole>(outside).await,
        }
    }
}

/// Redis would add the password to an existing user.
async fn create_at_redis(
    outside: &mut ExternalContext<'_>,
    leased: &LeasedUser,
    password: &str,
    rules: &[String],
) -> Result<(), DatabaseError> {
    let user = leased.username.as_str();
    let mut send = async |command| sessions::run_command(outside, &leased.database, Command::Redis(command)).await;
    if leased.may_be_shared == Some(true) && !send(redis::UserCommand::Find { user }).await?.is_empty() {
        return Err(DatabaseError::Exists(String::new()));
    }
    send(redis::UserCommand::Create { user, password, rules }).await.map(drop)
}

impl RootAccount for Connection {
    fn settings_key(name: &str) -> String {
        config::connection_key(name)
    }

    fn url(&self) -> &str {
        &self.url
    }

    async fn generate_password(&self, call: &mut Call<'_>) -> Result<String> {
        passwords::generate_offloaded(call.txn, &self.password_policy, call.entropy, call.offload).await
    }

    async fn set_password(&self, outside: &mut ExternalContext<'_>, name: &str, password: &str) -> Result<()> {
        let is_mysql = self.database_kind()?.protocol == sessions::Protocol::Mysql;
        if is_mysql && statements::are_blank(&self.root_rotation) {
            let own = sessions::run_command(outside, name, Command::Query(mysql_users::OWN_ACCOUNT)).await;
            // Nothing has changed yet.
            let own = own.map_err(|failure| Error::Unavailable(Error::from(failure).to_string()))?.concat();
            let (user, host) = own.rsplit_once('@').ok_or_else(|| Error::invalid("the database names no account"))?;
            let usual = mysql::KIND.set_password.replace("'%'", &format!("'{}'", mysql::quote(host)));
            set_password(outside, name, self, user, PasswordStatements::Default(&usual), password).await?;
        } else {
            set_password(outside, name, self, &self.username, PasswordStatements::Own(&self.root_rotation), password)
                .await?;
        }
        outside.kept.forget(name);
        Ok(())
    }

    async fn accepts_login(&self, outside: &mut ExternalContext<'_>, password: &str) -> Result<bool> {
        match self.plugin_version {
            Some(_) => plugin::accepts_password(outside, self, password).await,
            None => sessions::accepts_password(outside.runtime, self, password).await,
        }
    }
}

impl StaticAccount for StaticRole {
    fn timing(&self) -> &RotationTiming {
        &self.timing
    }

    async fn generate_password(&self, call: &mut Call<'_>, name: &str) -> Result<String> {
        let connection = config::load(call.txn, &self.database).await?.connection;
        connection.check_role_allowed(name)?;
        connection.check_other_user(&self.username, &self.rotation)?;
        let policy = if self.password_policy.is_empty() { &connection.password_policy } else { &self.password_policy };
        passwords::generate_offloaded(call.txn, policy, call.entropy, call.offload).await
    }

    async fn set_password(&self, outside: &mut ExternalContext<'_>, password: &str) -> Result<()> {
        let connection = config::load(outside.data, &self.database).await?.connection;
        set_password(
            outside,
            &self.database,
            &connection,
            &self.username,
            PasswordStatements::Own(&self.rotation),
            password,
        )
        .await
    }

    async fn accepts_login(&self, outside: &mut ExternalContext<'_>, password: &str) -> Result<bool> {
        accepts_login(outside, self, password).await
    }
}

/// Returns whether this node can log in as the role's user. The database may admit that user only from other hosts.
async fn accepts_login(outside: &mut ExternalContext<'_>, role: &StaticRole, password: &str) -> Result<bool> {
    let found: Option<Connection> = json::get(outside.data, &config::connection_key(&role.database)).await?;
    let found = found.filter(|found| {
        found.has_separate_login() || found.has_password_placeholder() && found.url.contains("{{username}}")
    });
    let Some(mut connection) = found else { return Ok(false) };
    connection.username.clone_from(&role.username);
    if connection.plugin_version.is_some() {
        return Ok(plugin::accepts_password(outside, &connection, password).await.is_ok());
    }
    if connection.kind == mongodb::KIND.name {
        connection = mongodb::for_static_user(connection);
    }
    let root = RootPassword { password: password.to_string(), ..RootPassword::default() };
    let login = config::ConnectionLogin { name: role.database.clone(), connection, root };
    Ok(sessions::verify_connection(outside.runtime, &login, false).await.is_ok())
}

/// Returns the password for a statement, between single quotes: as a hash if the connection requires it, otherwise with
/// escaped characters.
fn password_literal(kind: &DatabaseKind, connection: &Connection, password: &str) -> String {
    match connection.hashes_passwords && kind.protocol == sessions::Protocol::Postgres {
        true => scram_sha_256(password.as_bytes()),
        false => (kind.quote)(password),
    }
}

#[derive(Clone, Copy)]
enum PasswordStatements<'a> {
    /// Those of an operator; blank for the default of the database.
    Own(&'a [String]),
    /// Takes the place of that default.
    Default(&'a str),
}

async fn set_password(
    outside: &mut ExternalContext<'_>,
    database: &str,
    connection: &Connection,
    username: &str,
    chosen: PasswordStatements<'_>,
    password: &str,
) -> Result<()> {
    let kind = connection.database_kind()?;
    let (own, usual) = match chosen {
        PasswordStatements::Own(own) => (own, kind.set_password),
        PasswordStatements::Default(usual) => (&[][..], usual),
    };
    let command = match kind.protocol {
        sessions::Protocol::Plugin => {
            let sent =
                plugin::send(outside, database, UserChange::SetPassword { user: username, password, statements: own })
                    .await;
            return sent.map(drop).map_err(|failure| redact_error(failure, password));
        }
        sessions::Protocol::Mongodb => {
            Some(Command::Mongodb(mongodb::UserCommand::SetPassword { user: username, password }))
        }
        sessions::Protocol::Redis => Some(Command::Redis(redis::UserCommand::SetPassword { user: username, password })),
        sessions::Protocol::Postgres | sessions::Protocol::Mysql => None,
    };
    if let Some(command) = command {
        return sessions::run_fenced(outside, database, command)
            .await
            .map_err(|failure| redact_error(failure, password));
    }
    let kind = sessions::find_escapes(outside, database, kind, &[username, password]).await?;
    let (name, literal) =
        (statements::safe_username(kind, username, own)?, password_literal(kind, connection, password));
    let values = [("name", &*name), ("username", &*name), ("password", &*literal)];
    let text = statements::fill_statements_or_default(own, usual, &values);
    let text = text.map_err(|failure| redact_error(failure, &literal))?;
    if text.is_empty() {
        return Err(Error::invalid("the rotation statements are empty, so the database would not get the password"));
    }
    let done = sessions::run_fenced(outside, database, Command::Statements(&text)).await;
    done.map_err(|failure| redact_error(failure, &literal))
}

/// Returns the error for a failure of statements with this password. The error goes to the client and into the log.
pub(super) fn redact_error(failure: DatabaseError, password: &str) -> Error {
    let hide = |reason: String| statements::redact_password(password, &reason);
    Error::from(match failure {
        DatabaseError::Refused(reason) => DatabaseError::Refused(hide(reason)),
        DatabaseError::Missing(reason) => DatabaseError::Missing(hide(reason)),
        DatabaseError::Exists(reason) => DatabaseError::Exists(hide(reason)),
        DatabaseError::Conflict(reason) => DatabaseError::Conflict(hide(reason)),
        DatabaseError::LockTimeout(reason) => DatabaseError::LockTimeout(hide(reason)),
        DatabaseError::ReadOnly(reason) => DatabaseError::ReadOnly(hide(reason)),
        DatabaseError::ConnectionLost(reason) => DatabaseError::ConnectionLost(hide(reason)),
        // No statement was sent.
        failure @ (DatabaseError::Login(_) | DatabaseError::Unreachable(_) | DatabaseError::NotSent(_)) => failure,
    })
}
