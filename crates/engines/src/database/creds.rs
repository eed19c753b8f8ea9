//! Creates users and changes passwords in databases, and undoes both.

use std::sync::Arc;
use std::time::Duration;

use postgres_protocol::password::scram_sha_256;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::config::{self, Connection, RootPassword};
use super::leased_user::{GRACE, LeasedUser};
use super::role::{self, Role, StaticPassword, StaticRole};
use super::sessions::{self, Command, DatabaseError, DatabaseKind};
use super::{mongodb, mysql, statements};
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_backend::token::ttl::min_nonzero;
use holdfast_backend::{
    Call, Effect, ExternalContext, ExternalIntent, ExternalResult, NewLease, RecordWrite, json, passwords,
};
use holdfast_base::runtime::TaskLock;
use holdfast_base::runtime::UnixTime;
use holdfast_base::runtime::failpoint::{mark_if, plant};

/// Pause before the next try after a failed change of a static role's password.
const REST: Duration = Duration::from_secs(300);

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum DatabaseTask {
    Create {
        user: LeasedUser,
        password: String,
        creation: Vec<String>,
        /// TTL of the lease; 0 for the mount's default.
        ttl: Duration,
        max_ttl: Duration,
        until: UnixTime,
    },
    /// Changes the password of a connection's user. The new password is stored already.
    RotateRoot {
        database: String,
        /// Releases up to 0.3.0 do not store it, and ignore it.
        #[serde(default)]
        rotation: Option<RootRotation>,
    },
    /// Changes the password of a static role. The new password is stored already.
    RotateStatic {
        role: String,
        /// Whether the same request has created the role.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_new: bool,
        /// The password that this rotation sets. Earlier releases did not store it here.
        #[serde(default)]
        password: Option<String>,
    },
}

/// The only password that a [`DatabaseTask::RotateRoot`] may send. So each statement with an unknown outcome is followed by
/// a rollback that knows its password.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct RootRotation {
    password: String,
    /// The connection string when the rotation began.
    url: String,
}

pub(super) fn to_json<T: Serialize>(of: &T) -> Result<Value> {
    serde_json::to_value(of).map_err(|error| Error::Internal(error.to_string()))
}

/// Reads a value from JSON; the reverse of [`value`].
pub(super) fn from_json<T: DeserializeOwned>(value: &Value) -> Result<T> {
    T::deserialize(value)
        .map_err(|error| Error::Internal(format!("the stored record of a database user is invalid: {error}")))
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
    if statements::are_blank(&role.creation) {
        return Err(Error::invalid("the role has no creation_statements"));
    }
    let (kind, template) = (sessions::find_kind(&connection.kind)?, &connection.username_template);
    if kind.protocol == sessions::Protocol::Mysql
        && statements::are_blank(&role.revocation)
        && mysql::has_specific_hosts(&role.creation)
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
    let user = LeasedUser {
        username: statements::generate_username(kind, template, call.entropy, display_name, name, call.now)?,
        database: role.database,
        revocation: role.revocation,
        renewal: role.renewal,
        hosts: if kind.protocol == sessions::Protocol::Mysql { mysql::named_hosts(&role.creation) } else { Vec::new() },
        auth_databases: mongodb::user_databases(&[&role.creation]),
        may_define_objects: kind.protocol == sessions::Protocol::Mysql && mysql::grants_definitions(&role.creation),
    };
    let policy = if role.password_policy.is_empty() { connection.password_policy } else { role.password_policy };
    let password = passwords::generate_offloaded(call.txn, &policy, call.entropy, call.offload).await?;
    let (creation, max_ttl, until) = (role.creation, role.max_ttl, call.now.plus(life));
    Ok(Effect::Act(ExternalIntent(to_json(&DatabaseTask::Create {
        user,
        password,
        creation,
        ttl: life,
        max_ttl,
        until,
    })?)))
}

/// `rotate-root/{name}`: stores the new password with the intent, before the database receives it.
pub(super) async fn rotate_root(call: Call<'_>, name: &str) -> Result<Effect> {
    let config::ConnectionLogin { connection, mut root, .. } = config::load(call.txn, name).await?;
    if connection.username.is_empty() {
        return Err(Error::invalid("unable to rotate root credentials: no username in configuration"));
    }
    if !connection.has_password_placeholder() {
        let text =
            "unable to rotate root credentials: connection_url must have {{password}} where the password belongs";
        return Err(Error::invalid(text));
    }
    // Finish a rotation that is under way: the database may have its password already.
    if root.next.is_none() {
        root.next = Some(
            passwords::generate_offloaded(call.txn, &connection.password_policy, call.entropy, call.offload).await?,
        );
        json::put(call.txn, &config::root_password_key(name), &root);
    }
    let rotation = root.next.map(|password| RootRotation { password, url: connection.url });
    Ok(Effect::Act(ExternalIntent(to_json(&DatabaseTask::RotateRoot { database: name.to_string(), rotation })?)))
}

/// `rotate-role/{name}`: changes the password of a static role.
pub(super) async fn rotate_static_role(mut call: Call<'_>, name: &str) -> Result<Effect> {
    let found: Option<StaticRole> = json::get(call.txn, &role::static_role_key(name)).await?;
    let role = found.ok_or_else(|| Error::invalid(format!("no static role found for role name {name:?}")))?;
    Ok(Effect::Act(begin_rotation(&mut call, name, &role, false).await?))
}

/// Stores the next password of a static role, unless a rotation is under way.
pub(super) async fn begin_rotation(
    call: &mut Call<'_>,
    name: &str,
    role: &StaticRole,
    is_new: bool,
) -> Result<ExternalIntent> {
    let mut held: StaticPassword = json::get(call.txn, &role::static_password_key(name)).await?.unwrap_or_default();
    if held.next.is_none() {
        let connection = config::load(call.txn, &role.database).await?.connection;
        connection.check_other_user(&role.username, &role.rotation)?;
        let policy = match role.password_policy.as_str() {
            "" => connection.password_policy,
            own => own.to_string(),
        };
        held.next = Some(passwords::generate_offloaded(call.txn, &policy, call.entropy, call.offload).await?);
        json::put(call.txn, &role::static_password_key(name), &held);
    }
    Ok(ExternalIntent(to_json(&DatabaseTask::RotateStatic { role: name.to_string(), is_new, password: held.next })?))
}

/// Starts the rotation of all static roles whose passwords are due.
pub(super) async fn begin_due_rotations(mut call: Call<'_>) -> Result<Vec<ExternalIntent>> {
    let (mut due, mut after) = (Vec::new(), String::new());
    loop {
        let names = call.txn.list(role::STATIC_ROLES, &after, call.limits.list_page).await?;
        let Some(last) = names.last().cloned() else { return Ok(due) };
        for name in names {
            let role: Option<StaticRole> = json::get(call.txn, &role::static_role_key(&name)).await?;
            let held: Option<StaticPassword> = json::get(call.txn, &role::static_password_key(&name)).await?;
            let (Some(role), Some(held)) = (role, held) else { continue };
            let is_old = held.rests_until <= call.now && role.is_rotation_due(held.period_start(&role), call.now);
            if held.next.is_some() || !is_old {
                continue;
            }
            match begin_rotation(&mut call, &name, &role, false).await {
                Ok(intent) => due.push(intent),
                // The role's connection or password policy is missing. The other roles do not depend on it.
                Err(error @ Error::Invalid(_)) => {
                    tracing::warn!(
                        role = name,
                        %error,
                        "could not change the password of a static role, retrying in 5 minutes"
                    );
                    let rests_until = call.now.plus(REST);
                    json::put(call.txn, &role::static_password_key(&name), &StaticPassword { rests_until, ..held });
                }
                Err(error) => return Err(error),
            }
            if mark_if("static-roles-second-page", due.len() == call.limits.intents_page) {
                return Ok(due);
            }
        }
        after = last;
    }
}

pub(super) async fn is_idle(call: Call<'_>) -> Result<bool> {
    Ok(call.txn.list(role::STATIC_ROLES, "", 1).await?.is_empty())
}

/// `static-creds/{name}`: returns the password of a static role.
pub(super) async fn read_static_credentials(call: Call<'_>, name: &str) -> Result<Response> {
    let role: Option<StaticRole> = json::get(call.txn, &role::static_role_key(name)).await?;
    let role = role.ok_or_else(|| Error::invalid(format!("unknown role: {name}")))?;
    let held: Option<StaticPassword> = json::get(call.txn, &role::static_password_key(name)).await?;
    let held = held.filter(|held| !held.password.is_empty());
    let held = held.ok_or_else(|| Error::invalid("the password of this role is not set yet"))?;
    let mut shown = json!({
        "username": role.username,
        "password": held.password,
        "last_vault_rotation": held.rotated.rfc3339(),
        "ttl": role.time_until_rotation(held.period_start(&role), call.now).as_secs(),
    });
    role.add_rotation_to_json(&mut shown);
    Ok(Response::data(shown))
}

impl DatabaseTask {
    /// Makes the change in the database. A user is created once; a rotation may run again.
    pub async fn execute(self, outside: &mut ExternalContext<'_>) -> Result<ExternalResult> {
        match self {
            DatabaseTask::Create { user, password, creation, ttl, max_ttl, until } => {
                let (name, until) = (user.username.clone(), until.plus(GRACE).rfc3339());
                let connection = config::load(outside.data, &user.database).await?.connection;
                let kind = sessions::find_kind(&connection.kind)?;
                let escapes = sessions::find_escapes(outside, &user.database, kind, &[&password]).await?;
                let literal = password_literal(escapes, &connection, &password);
                let values = [("name", &*name), ("username", &*name), ("password", &*literal), ("expiration", &*until)];
                let done = if kind.protocol == sessions::Protocol::Mongodb {
                    let statement = &mongodb::Statement::parse_creation(&creation)?;
                    let command = mongodb::UserCommand::Create { user: &name, password: &password, statement };
                    sessions::run_command(outside, &user.database, Command::Mongodb(command)).await
                } else {
                    sessions::run_statements(outside, &user.database, |_| {
                        statements::fill_placeholders(&creation, &values)
                    })
                    .await
                };
                let (template, entropy) = (&connection.username_template, &outside.runtime.entropy);
                if matches!(done, Err(DatabaseError::Exists(_)))
                    && statements::repeats_usernames(kind, template, entropy, outside.now)?
                {
                    // Any other error would be undone, which removes the user of another lease.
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
            DatabaseTask::RotateRoot { database, rotation } => {
                let changed = set_root_password(outside, &database, rotation.as_ref()).await;
                if let (Err(Error::Invalid(_)), Some(rotation)) = (&changed, rotation) {
                    outside.kept.put(&refused_note(&database), Arc::new(rotation.password));
                }
                finish_rotation(changed.map(|root| root_writes(&database, root)))
            }
            DatabaseTask::RotateStatic { role, is_new, password } => {
                outside.kept.forget(&unsent_note(&role));
                let changed = set_static_password(outside, &role, password.as_deref(), false).await;
                if changed.as_ref().is_ok_and(Vec::is_empty)
                    && outside.data.get(&role::static_role_key(&role)).await?.is_none()
                {
                    return Err(Error::Unavailable("the static role was deleted meanwhile".into()));
                }
                if is_new && matches!(changed, Err(Error::Unavailable(_))) {
                    let held: Option<StaticPassword> =
                        json::get(outside.data, &role::static_password_key(&role)).await?;
                    if let Some(first) = held.filter(|held| held.password.is_empty()).and_then(|held| held.next) {
                        outside.kept.put(&unsent_note(&role), Arc::new(first));
                    }
                }
                finish_rotation(changed)
            }
        }
    }

    /// Makes the database and the stored records agree again. A change of a password is completed, not reverted,
    /// because its statement may still reach the database.
    pub async fn undo(self, outside: &mut ExternalContext<'_>) -> Result<Vec<RecordWrite>> {
        match self {
            DatabaseTask::Create { user, .. } => user.revoke(outside).await.map(|()| Vec::new()),
            DatabaseTask::RotateRoot { database, rotation } => {
                resume_root_rotation(outside, &database, rotation.as_ref()).await
            }
            DatabaseTask::RotateStatic { role, password, .. } => {
                let resumed = resume_static_rotation(outside, &role, password.as_deref()).await;
                plant!("static-password-given-up", let resumed = {
                    resumed.map_err(|error| Error::invalid(error.to_string()))
                });
                match resumed {
                    Err(error @ Error::Invalid(_)) => {
                        tracing::warn!(
                            role,
                            %error,
                            "could not change the password of a static role: deleting the role if it is new, else keeping \
                             the password that works"
                        );
                        end_refused_rotation(outside, &role).await
                    }
                    done => done,
                }
            }
        }
    }
}

/// Completes the rotation of a connection's password, and keeps that password for a statement that arrives late.
async fn resume_root_rotation(
    outside: &mut ExternalContext<'_>,
    database: &str,
    rotation: Option<&RootRotation>,
) -> Result<Vec<RecordWrite>> {
    // A deleted connection has no stored password to correct.
    if outside.data.get(&config::connection_key(database)).await?.is_none() {
        return Ok(Vec::new());
    }
    // The note holds for one attempt, because this one may have an unknown outcome too.
    let refused = outside.kept.get::<String>(&refused_note(database));
    outside.kept.forget(&refused_note(database));
    let changed = match set_root_password(outside, database, rotation).await {
        Err(error @ Error::Invalid(_)) => {
            tracing::warn!(database, %error, "could not rotate the root password, keeping the one that works");
            let opening = config::load(outside.data, database).await?;
            Some(sessions::find_working_password(outside.runtime, opening).await?)
        }
        changed => changed?,
    };
    plant!("unconfirmed-password-forgotten", return Ok(root_writes(database, changed)));
    let stored = config::load(outside.data, database).await?;
    let mut root = changed.unwrap_or_else(|| stored.root.clone());
    if let Some(RootRotation { password, url }) = rotation
        && refused.as_deref() != Some(password)
        && *url == stored.connection.url
        && outside.data.has_version(config::UNCONFIRMED_VERSION)
    {
        root.add_unconfirmed(password);
    }
    Ok(root_writes(database, (root != stored.root).then_some(root)))
}

fn root_writes(database: &str, changed: Option<RootPassword>) -> Vec<RecordWrite> {
    changed.iter().map(|root| build_record_write(config::root_password_key(database), root)).collect()
}

/// Returns the name, in the mount's memory, of the root password that the database has just refused.
fn refused_note(database: &str) -> String {
    format!("refused/{database}")
}

/// Returns the name, in the mount's memory, of a new role's first password if it has not reached the database.
fn unsent_note(role: &str) -> String {
    format!("unsent/{role}")
}

/// Completes a rotation, but refuses a creation that has changed nothing: its caller was told that it failed.
async fn resume_static_rotation(
    outside: &mut ExternalContext<'_>,
    name: &str,
    own: Option<&str>,
) -> Result<Vec<RecordWrite>> {
    let unsent = outside.kept.get::<String>(&unsent_note(name));
    if let Some(unsent) = unsent.filter(|unsent| own.is_none_or(|own| own == unsent.as_str())) {
        outside.kept.forget(&unsent_note(name));
        let held: Option<StaticPassword> = json::get(outside.data, &role::static_password_key(name)).await?;
        if held.is_some_and(|held| held.next.as_deref() == Some(unsent.as_str())) {
            return Err(Error::invalid("the database was unreachable when the role was created"));
        }
    }
    set_static_password(outside, name, own, true).await
}

/// Ends a rotation whose statements were refused. The database may have the new password anyway: a password history
/// refuses the repetition of an attempt that has succeeded, and MySQL keeps the effects of earlier statements.
async fn end_refused_rotation(outside: &mut ExternalContext<'_>, name: &str) -> Result<Vec<RecordWrite>> {
    let (role_key, key) = (role::static_role_key(name), role::static_password_key(name));
    let mut held: StaticPassword = json::get(outside.data, &key).await?.unwrap_or_default();
    // The first change failed, so the role was never usable: delete it.
    if held.password.is_empty() {
        return Ok(vec![RecordWrite { key: role_key, value: None }, RecordWrite { key, value: None }]);
    }
    let role: Option<StaticRole> = json::get(outside.data, &role_key).await?;
    let (Some(role), Some(next)) = (role, held.next.take()) else { return Ok(Vec::new()) };
    let rests_until = outside.now.plus(REST);
    plant!("refused-password-dropped", {
        return Ok(vec![build_record_write(key, &StaticPassword { rests_until, is_unverified: false, ..held })]);
    });
    plant!("static-password-given-up", {
        return Ok(vec![build_record_write(key, &StaticPassword { rests_until, is_unverified: false, ..held })]);
    });
    // The old password comes first: it usually works, and failed logins may lock the user.
    let held = if accepts_login(outside, &role, &held.password).await? {
        StaticPassword { rests_until, is_unverified: false, ..held }
    } else if accepts_login(outside, &role, &next).await? {
        StaticPassword { password: next, rotated: outside.now, ..StaticPassword::default() }
    } else {
        tracing::warn!(role = name, "could not log in as the user of a static role, will rotate to a new password");
        // Clients may be locked out, so the first retry does not wait.
        let rests_until = if held.is_unverified { rests_until } else { UnixTime(0) };
        StaticPassword { rests_until, is_unverified: true, ..held }
    };
    plant!("unverified-password-stays", let held = StaticPassword { is_unverified: false, ..held });
    Ok(vec![build_record_write(key, &held)])
}

/// Returns whether this node can log in as the role's user. The database may admit that user only from other hosts.
async fn accepts_login(outside: &mut ExternalContext<'_>, role: &StaticRole, password: &str) -> Result<bool> {
    let found: Option<Connection> = json::get(outside.data, &config::connection_key(&role.database)).await?;
    let found = found.filter(|found| found.has_password_placeholder() && found.url.contains("{{username}}"));
    let Some(mut connection) = found else { return Ok(false) };
    connection.username.clone_from(&role.username);
    let root = RootPassword { password: password.to_string(), ..RootPassword::default() };
    let login = config::ConnectionLogin { name: role.database.clone(), connection, root };
    Ok(sessions::verify_connection(outside.runtime, &login).await.is_ok())
}

/// Keeps a rotation under way if the database was unreachable, so that it is completed later.
fn finish_rotation(changed: Result<Vec<RecordWrite>>) -> Result<ExternalResult> {
    match changed {
        Ok(writes) => Ok(ExternalResult { writes, ..ExternalResult::default() }),
        Err(Error::Unavailable(reason)) => Err(Error::Unknown(reason)),
        Err(error) => Err(error),
    }
}

/// Returns the password for a statement, between single quotes: as a hash if the connection requires it, otherwise with
/// escaped characters.
fn password_literal(kind: &DatabaseKind, connection: &Connection, password: &str) -> String {
    match connection.hashes_passwords && kind.protocol == sessions::Protocol::Postgres {
        true => scram_sha_256(password.as_bytes()),
        false => (kind.quote)(password),
    }
}

/// Changes the password of a connection's user to the stored next password. Returns the new record, or `None` if
/// `rotation` has ended.
async fn set_root_password(
    outside: &mut ExternalContext<'_>,
    database: &str,
    rotation: Option<&RootRotation>,
) -> Result<Option<RootPassword>> {
    // One change at a time, so that the database and the record end with the same password.
    let line: Arc<TaskLock> = outside.kept.get_or_default(&format!("line/{database}"));
    let _turn = line.lock().await;
    let config::ConnectionLogin { connection, root, .. } = config::load(outside.data, database).await?;
    // A later rotation has its own intent.
    let next = root.next.clone().filter(|next| rotation.is_none_or(|own| own.password == *next));
    let Some(next) = next else { return Ok(None) };
    set_password(outside, database, &connection, &connection.username, &connection.root_rotation, &next).await?;
    outside.kept.forget(database);
    Ok(Some(root.rotated_to(next)))
}

/// Changes the password of a static role to the stored next password. Without one, sets the current password again,
/// because an older statement may have reached the database late. If the role's window has passed (`is_late`), drops
/// the next password until the next scheduled time. `own` is the password of the rotation that calls.
async fn set_static_password(
    outside: &mut ExternalContext<'_>,
    name: &str,
    own: Option<&str>,
    is_late: bool,
) -> Result<Vec<RecordWrite>> {
    let line: Arc<TaskLock> = outside.kept.get_or_default(&format!("line/static/{name}"));
    let _turn = line.lock().await;
    let role: Option<StaticRole> = json::get(outside.data, &role::static_role_key(name)).await?;
    let held: Option<StaticPassword> = json::get(outside.data, &role::static_password_key(name)).await?;
    let (Some(role), Some(mut held)) = (role, held) else { return Ok(Vec::new()) };
    let is_needless = own.is_some_and(|own| match &held.next {
        // A late statement of this rotation would set the current password.
        None => held.password == own,
        // A later rotation is under way, and has its own intent.
        Some(next) => is_late && next != own,
    });
    if is_needless {
        return Ok(Vec::new());
    }
    let is_missed = is_late && !role.window.is_zero() && !held.password.is_empty();
    let is_missed = is_missed && !role.is_rotation_due(held.rotated, outside.now);
    // The database may have the new password already, so the old one is set again.
    let gave_up = held.next.take_if(|_| is_missed).is_some();
    let connection = config::load(outside.data, &role.database).await?.connection;
    let password = held.next.as_ref().unwrap_or(&held.password);
    if password.is_empty() {
        return Ok(Vec::new());
    }
    set_password(outside, &role.database, &connection, &role.username, &role.rotation, password).await?;
    Ok(match held.next {
        None if gave_up => vec![build_record_write(role::static_password_key(name), &held)],
        None => Vec::new(),
        Some(password) => {
            let changed = StaticPassword { password, rotated: outside.now, ..StaticPassword::default() };
            vec![build_record_write(role::static_password_key(name), &changed)]
        }
    })
}

async fn set_password(
    outside: &mut ExternalContext<'_>,
    database: &str,
    connection: &Connection,
    username: &str,
    own: &[String],
    password: &str,
) -> Result<()> {
    let kind = sessions::find_kind(&connection.kind)?;
    if kind.protocol == sessions::Protocol::Mongodb {
        let command = Command::Mongodb(mongodb::UserCommand::SetPassword { user: username, password });
        return sessions::run_fenced(outside, database, command)
            .await
            .map_err(|failure| redact_error(failure, password));
    }
    let kind = sessions::find_escapes(outside, database, kind, &[username, password]).await?;
    let (name, literal) =
        (statements::safe_username(kind, username, own)?, password_literal(kind, connection, password));
    let values = [("name", &*name), ("username", &*name), ("password", &*literal)];
    let text = statements::fill_statements_or_default(own, kind.set_password, &values);
    let text = text.map_err(|failure| redact_error(failure, &literal))?;
    if text.is_empty() {
        return Err(Error::invalid("the rotation statements are empty, so the database would not get the password"));
    }
    let done = sessions::run_fenced(outside, database, Command::Statements(&text)).await;
    done.map_err(|failure| redact_error(failure, &literal))
}

/// Returns the error for a failure of statements with this password. The error goes to the client and into the log.
fn redact_error(failure: DatabaseError, password: &str) -> Error {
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

fn build_record_write<T: Serialize>(key: String, record: &T) -> RecordWrite {
    RecordWrite { key, value: Some(json::encode(record)) }
}
