//! `database`: database users that live as long as their leases.
//!
//! An intent is committed before each change in a database, so that a node that stops leaves nothing behind. A
//! new password is stored before the database receives it. Only `sessions.rs` and the file of each kind of
//! database talk to databases.

mod config;
mod creds;
mod import;
mod leased_user;
pub mod mongodb;
mod mysql;
mod mysql_users;
mod plugin;
mod postgres;
mod postgres_url;
pub mod redis;
mod role;
mod routes;
mod sessions;
mod shared_step;
mod split;
mod statements;
#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use creds::DatabaseTask;
use holdfast_backend::endpoint::Endpoint;
use holdfast_backend::intent::decode;
use holdfast_backend::logical::{Response, Result};
use holdfast_backend::objects::ObjectKind;
use holdfast_backend::rotation::{self, static_password};
use holdfast_backend::{
    Accounts, Backend, BoxResult, Call, Description, Effect, ExternalContext, ExternalIntent, ExternalResult, Leases,
    MountTxn, Periodic, RecordWrite, RenewalLimits, deleted_settings, json,
};
use holdfast_base::runtime::UnixTime;
use leased_user::LeasedUser;

pub use statements::redact_url;

pub struct Database;

#[derive(Serialize, Deserialize)]
enum Question {
    Verify(Box<config::Verification>),
    HasOneHost { database: String, username: String },
}

/// Returns whether the connection or role at this path exists. Its storage key is the path.
fn exists(call: Call<'_>) -> BoxResult<'_, bool> {
    Box::pin(async move { Ok(call.txn.get(call.path).await?.is_some()) })
}

impl Backend for Database {
    fn about(&self) -> &'static str {
        "Makes users in databases that are removed when their lease ends, and changes passwords."
    }

    fn endpoints(&self) -> &'static [Endpoint] {
        routes::ENDPOINTS
    }

    fn describe(&self) -> Description<'_> {
        Description {
            accounts: Some(&DatabaseUsers),
            leases: Some(&DatabaseUsers),
            periodic: Some(self),
            tick_every: rotation::timing::ROTATION_MIN,
            rotates_by_schedule: true,
            path_aliases: routes::PATH_ALIASES,
            uses_host: true,
            snapshot_advice: Some("the passwords in a snapshot are outdated"),
            named_records: &[
                ("root/", ObjectKind::RotatedPasswords, "config/"),
                ("static-passwords/", ObjectKind::RotatedPasswords, "static-creds/"),
                ("static-roles/", ObjectKind::Roles, "static-roles/"),
            ],
            unnamed_records: &["locks/", deleted_settings::FOLDER, config::BY_PLUGIN.entries],
            reference_indexes: &[config::BY_PLUGIN],
            database_plugins: &sessions::KIND_NAMES,
            find_plugin_uses: Some(plugin::find_uses),
            importer: Some(&Database),
            migrated_objects: import::KINDS,
            ..Description::PLAIN
        }
    }

    fn ask<'a>(&'a self, question: &'a Value, outside: ExternalContext<'a>) -> BoxResult<'a, Value> {
        Box::pin(async move {
            match decode(question)? {
                Question::Verify(verification) => return verification.run(outside).await,
                Question::HasOneHost { database, username } => {
                    role::check_one_host(&database, &username, outside).await?
                }
            }
            Ok(Value::Bool(true))
        })
    }
}

struct DatabaseUsers;

impl Accounts for DatabaseUsers {
    type Intent = DatabaseTask;

    async fn act(&self, intent: DatabaseTask, mut outside: ExternalContext<'_>) -> Result<ExternalResult> {
        intent.execute(&mut outside).await
    }

    async fn undo(&self, intent: DatabaseTask, mut outside: ExternalContext<'_>) -> Result<Vec<RecordWrite>> {
        intent.undo(&mut outside).await
    }

    fn is_convergent(&self, intent: &DatabaseTask) -> bool {
        !matches!(intent, DatabaseTask::Create { .. } | DatabaseTask::CreateByPlugin(_))
    }

    fn failure_notice(&self, intent: &DatabaseTask) -> Option<&'static str> {
        match intent {
            DatabaseTask::Create { .. } | DatabaseTask::CreateByPlugin(_) => None,
            DatabaseTask::RotateStatic(rotation) if rotation.is_new => {
                Some("the new role is rolled back if no statement could be sent, and may be completed otherwise")
            }
            DatabaseTask::RotateStatic { .. } | DatabaseTask::RotateRoot { .. } => Some(rotation::FAILURE_NOTICE),
        }
    }
}

impl Leases for DatabaseUsers {
    type Secret = LeasedUser;

    async fn limits(&self, name: &str, txn: &mut dyn MountTxn) -> Result<RenewalLimits> {
        let role: Option<role::Role> = json::get(txn, &role::role_key(name)).await?;
        let (ttl, max_ttl) = role.map(|role| (role.ttl, role.max_ttl)).unwrap_or_default();
        Ok(RenewalLimits { ttl, max_ttl, ..RenewalLimits::default() })
    }

    async fn with_present_role(&self, secret: LeasedUser, name: &str, txn: &mut dyn MountTxn) -> Result<LeasedUser> {
        secret.with_present_role(name, txn).await
    }

    async fn renew(&self, secret: LeasedUser, until: UnixTime, mut outside: ExternalContext<'_>) -> Result<()> {
        secret.renew(&mut outside, until).await
    }

    async fn revoke(&self, secret: LeasedUser, _: UnixTime, mut outside: ExternalContext<'_>) -> Result<()> {
        secret.revoke(&mut outside).await
    }

    fn revocation_setting(&self, secret: &LeasedUser) -> Option<String> {
        Some(config::connection_key(&secret.database))
    }

    fn uses_deleted_role(&self, secret: &LeasedUser, key: &str) -> bool {
        let name = key.strip_prefix(&role::former_role_key(&secret.database, ""));
        let number = key.strip_prefix(&config::connection_key(&config::former_name(&secret.database, "")));
        name.is_some_and(|name| secret.role.is_empty() || secret.role == name)
            || number.is_some_and(|number| number.parse().is_ok_and(|number: u32| number >= secret.moves))
    }
}

impl Periodic for Database {
    fn is_idle<'a>(&'a self, call: Call<'a>) -> BoxResult<'a, bool> {
        Box::pin(async move {
            Ok(deleted_settings::are_none_left(call.txn).await? && static_password::is_idle(call).await?)
        })
    }

    fn tick<'a>(&'a self, call: Call<'a>) -> BoxResult<'a, bool> {
        Box::pin(deleted_settings::remove_next_unneeded(call, &DatabaseUsers))
    }

    fn due<'a>(&'a self, call: Call<'a>) -> BoxResult<'a, Vec<ExternalIntent>> {
        Box::pin(async move {
            let due = static_password::begin_due_rotations::<role::StaticRole>(call).await?;
            Ok(due.into_iter().map(creds::static_intent).collect())
        })
    }
}

fn empty_effect() -> Effect {
    Response::empty().into()
}
