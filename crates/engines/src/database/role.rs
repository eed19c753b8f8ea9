//! Roles, which describe users to create, and static roles, which are existing users.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::{Question, config, creds, empty_effect, mysql_users, sessions, statements};
use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_backend::rotation::static_password::StaticRotation;
pub(super) use holdfast_backend::rotation::static_password::{
    STATIC_ROLES, StaticPassword, static_password_key, static_role_key,
};
use holdfast_backend::rotation::timing::RotationTiming;
use holdfast_backend::{Call, Effect, ExternalContext, MountTxn, deleted_settings, json};

/// Storage prefix of the roles.
pub(super) const ROLES: &str = "roles/";

/// A type of credentials that a role may have, as in Vault, although neither PostgreSQL nor MySQL can use it.
const RSA_KEY: &str = "rsa_private_key";

pub(super) const RSA_KEY_UNSUPPORTED: &str =
    "unsupported credential_type: \"rsa_private_key\": connections to PostgreSQL and MySQL issue only passwords";

/// A role, which describes users to create on demand.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Role {
    pub database: String,
    pub creation: Vec<String>,
    pub revocation: Vec<String>,
    pub renewal: Vec<String>,
    pub rollback: Vec<String>,
    /// TTL of the leases; 0 for the mount's default.
    pub ttl: Duration,
    /// Maximum TTL of the leases; 0 for the mount's maximum.
    pub max_ttl: Duration,
    /// Password policy; empty for the connection's policy.
    pub password_policy: String,
    /// Size of the keys if the role has the type [`RSA_KEY`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rsa_key_bits: Option<u32>,
}

/// A static role: an existing database user whose password is rotated.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct StaticRole {
    pub database: String,
    pub username: String,
    #[serde(flatten)]
    pub timing: RotationTiming,
    pub rotation: Vec<String>,
    /// Password policy; empty for the connection's policy.
    pub password_policy: String,
}

pub(super) fn role_key(name: &str) -> String {
    format!("{ROLES}{name}")
}

/// Returns the key among the deleted settings of a role that has stopped using a connection.
pub(super) fn former_role_key(database: &str, name: &str) -> String {
    format!("{ROLES}{database}/{name}")
}

/// Returns the role as it was when it last named this connection.
pub(super) async fn load_latest(txn: &mut dyn MountTxn, database: &str, name: &str) -> Result<Option<Role>> {
    let present: Option<Role> = json::get(txn, &role_key(name)).await?;
    if let Some(role) = present.filter(|role| role.database == database) {
        return Ok(Some(role));
    }
    deleted_settings::load(txn, &former_role_key(database, name)).await
}

/// Keeps a role for the leases of its connection. Their own statements may have been corrected since.
async fn keep_for_leases(call: &mut Call<'_>, name: &str, role: &Role) -> Result<()> {
    let connection = config::connection_key(&role.database);
    if deleted_settings::load_present_or_deleted::<Value>(call.txn, &connection).await?.is_some() {
        deleted_settings::keep(call, &former_role_key(&role.database, name), role);
    }
    Ok(())
}

pub(super) async fn read(call: Call<'_>, name: &str) -> Result<Response> {
    let role: Role = json::get(call.txn, &role_key(name)).await?.ok_or(Error::Absent)?;
    let mut shown = json!({
        "db_name": role.database,
        "creation_statements": role.creation,
        "revocation_statements": role.revocation,
        "renew_statements": role.renewal,
        "rollback_statements": role.rollback,
        "default_ttl": role.ttl.as_secs(),
        "max_ttl": role.max_ttl.as_secs(),
        "credential_type": "password",
    });
    if let Some(bits) = role.rsa_key_bits {
        shown["credential_type"] = json!(RSA_KEY);
        shown["credential_config"] = json!({ "format": "pkcs8", "key_bits": bits });
    }
    Ok(build_role_response(&role.password_policy, shown))
}

/// Returns a role as a response, with its password policy if it has one.
fn build_role_response(policy: &str, mut shown: Value) -> Response {
    if !policy.is_empty() {
        shown["credential_config"] = json!({ "password_policy": policy });
    }
    Response::data(shown)
}

pub(super) async fn delete(mut call: Call<'_>, name: &str) -> Result<Response> {
    if let Some(role) = json::get::<Role>(call.txn, &role_key(name)).await? {
        keep_for_leases(&mut call, name, &role).await?;
    }
    call.txn.delete(&role_key(name));
    Ok(Response::empty())
}

pub(super) async fn write(mut call: Call<'_>, name: &str) -> Result<Response> {
    let request = call.request;
    let before: Role = json::get(call.txn, &role_key(name)).await?.unwrap_or_default();
    let database = statements::required_text(request, "db_name", &before.database)?;
    if !before.database.is_empty() && database != before.database {
        keep_for_leases(&mut call, name, &before).await?;
    }
    let statements = |field: &str, before: Vec<String>| {
        Ok::<_, Error>(statements::parse_statements(request, field)?.unwrap_or(before))
    };
    let rsa_key_bits = parse_rsa_key_bits(request, before.rsa_key_bits)?;
    let role = Role {
        database,
        creation: statements("creation_statements", before.creation)?,
        revocation: statements("revocation_statements", before.revocation)?,
        renewal: statements("renew_statements", before.renewal)?,
        rollback: statements("rollback_statements", before.rollback)?,
        ttl: request.duration("default_ttl")?.unwrap_or(before.ttl),
        max_ttl: request.duration("max_ttl")?.unwrap_or(before.max_ttl),
        password_policy: match rsa_key_bits {
            Some(_) => String::new(),
            None => statements::parse_password_policy(request, before.password_policy)?,
        },
        rsa_key_bits,
    };
    json::put(call.txn, &role_key(name), &role);
    if rsa_key_bits.is_some() {
        return Ok(Response::empty().warn(RSA_KEY_UNSUPPORTED));
    }
    match !role.max_ttl.is_zero() && role.ttl > role.max_ttl {
        true => Ok(Response::empty().warn("default_ttl is longer than max_ttl: leases end after max_ttl")),
        false => Ok(Response::empty()),
    }
}

/// Returns `None` unless the role has the type [`RSA_KEY`] after this request.
fn parse_rsa_key_bits(request: &Request, before: Option<u32>) -> Result<Option<u32>> {
    let kind = request.text("credential_type")?.filter(|kind| !kind.is_empty());
    if !kind.map_or(before.is_some(), |kind| kind == RSA_KEY) {
        return Ok(None);
    }
    let mut bits = before.or(Some(2048));
    for (key, value) in request.text_map("credential_config")?.unwrap_or_default() {
        match (key.as_str(), value.as_str()) {
            ("format", "pkcs8") => {}
            ("key_bits", "2048" | "3072" | "4096") => bits = value.parse().ok(),
            _ => {
                return Err(Error::field(
                    "credential_config",
                    "expected format=pkcs8, and key_bits of 2048, 3072 or 4096",
                ));
            }
        }
    }
    Ok(bits)
}

pub(super) async fn read_static_role(call: Call<'_>, name: &str) -> Result<Response> {
    let role: StaticRole = json::get(call.txn, &static_role_key(name)).await?.ok_or(Error::Absent)?;
    let held: Option<StaticPassword> = json::get(call.txn, &static_password_key(name)).await?;
    let held = held.filter(|held| !held.password.is_empty());
    let mut shown = json!({
        "db_name": role.database,
        "username": role.username,
        "rotation_statements": role.rotation,
        "last_vault_rotation": held.map(|held| held.rotated.rfc3339()),
        "credential_type": "password",
    });
    role.timing.add_rotation_to_json(&mut shown);
    Ok(build_role_response(&role.password_policy, shown))
}

/// Deletes a static role. The user and its password in the database do not change.
pub(super) async fn delete_static_role(call: Call<'_>, name: &str) -> Result<Response> {
    call.txn.delete(&static_role_key(name));
    call.txn.delete(&static_password_key(name));
    Ok(Response::empty())
}

/// Refuses a second static role for a user of a server: each rotation would invalidate the other role's password.
async fn claim_user(call: &mut Call<'_>, role: &StaticRole, connection: &config::Connection) -> Result<()> {
    // The search does not join the read set, so two claims of one user conflict on this key. There are 256 such keys.
    let lock = format!("locks/{:02x}", Sha256::digest(role.username.as_bytes())[0]);
    call.txn.get(&lock).await?;
    call.txn.put(&lock, b"{}");
    let mut after = String::new();
    loop {
        let page = call.txn.records(STATIC_ROLES, &after, call.limits.list_page).await?;
        if page.is_empty() {
            return Ok(());
        }
        for (name, stored) in page {
            let other: StaticRole = json::decode(&static_role_key(&name), &stored)?;
            // In MySQL, the same name at another host is another user.
            let names_host =
                mysql_users::has_specific_hosts(&role.rotation) || mysql_users::has_specific_hosts(&other.rotation);
            let is_same_host = !names_host || other.rotation == role.rotation;
            if other.username == role.username
                && is_same_host
                && (other.database == role.database
                    || json::get::<config::Connection>(call.txn, &config::connection_key(&other.database))
                        .await?
                        .is_some_and(|other| connection.has_same_users(&other)))
            {
                return Err(Error::field("username", &format!("this user has the static role {name:?} already")));
            }
            after = name;
        }
    }
}

/// The default statement of MySQL changes the password only at the host `%`. Without the right to list the users, the
/// connection cannot check that.
pub(super) async fn check_one_host(database: &str, username: &str, mut outside: ExternalContext<'_>) -> Result<()> {
    let query = mysql_users::hosts_query(username);
    let hosts = match sessions::run_command(&mut outside, database, sessions::Command::Query(&query)).await {
        Err(failure) if failure.is_refusal() => return Ok(()),
        hosts => hosts?,
    };
    hosts.iter().find(|host| *host != "%").map_or(Ok(()), |host| {
        let reason =
            format!("this user would keep its password at the host {host:?}: name the hosts in rotation_statements");
        Err(Error::field("username", &reason))
    })
}

/// Stores a static role. Changes the password of a new role at once, so that only this server knows it.
pub(super) async fn write_static_role(mut call: Call<'_>, name: &str) -> Result<Effect> {
    let request = call.request;
    let found: Option<StaticRole> = json::get(call.txn, &static_role_key(name)).await?;
    let is_new = found.is_none();
    let before = found.unwrap_or_default();
    let mut role = StaticRole {
        database: statements::required_text(request, "db_name", &before.database)?,
        username: statements::required_text(request, "username", &before.username)?,
        timing: before.timing,
        rotation: statements::parse_statements(request, "rotation_statements")?.unwrap_or(before.rotation),
        password_policy: statements::parse_password_policy(request, before.password_policy)?,
    };
    if !is_new && role.username != before.username {
        return Err(Error::invalid("cannot update static account username"));
    }
    role.timing.apply_rotation_fields(request)?;
    let connection = config::load(call.txn, &role.database).await?.connection;
    connection.check_role_allowed(name)?;
    statements::safe_username(connection.database_kind()?, &role.username, &role.rotation)?;
    if role.database != before.database {
        connection.check_other_user(&role.username, &role.rotation)?;
        let is_mysql = connection.database_kind()?.protocol == sessions::Protocol::Mysql;
        if is_new && is_mysql && statements::are_blank(&role.rotation) && call.told.is_none() {
            return Ok(Effect::Ask(json!(Question::HasOneHost { database: role.database, username: role.username })));
        }
        claim_user(&mut call, &role, &connection).await?;
    }
    json::put(call.txn, &static_role_key(name), &role);
    // A role without its first password may still be rolled back, so this write must not succeed before it has one.
    let held: Option<StaticPassword> = json::get(call.txn, &static_password_key(name)).await?;
    match is_new || held.is_some_and(|held| held.is_being_created()) {
        false => Ok(empty_effect()),
        true => Ok(Effect::Act(creds::static_intent(StaticRotation::begin(&mut call, name, &role, is_new).await?))),
    }
}
