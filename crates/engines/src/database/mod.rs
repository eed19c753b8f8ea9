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
mod postgres;
mod postgres_url;
mod role;
mod routes;
mod sessions;
mod split;
mod statements;
#[cfg(test)]
mod tests;

use std::time::Duration;

use futures_util::future::BoxFuture;
use serde_json::Value;

use creds::DatabaseTask;
use holdfast_backend::endpoint::Endpoint;
use holdfast_backend::import::Importer;
use holdfast_backend::logical::{Response, Result};
use holdfast_backend::policy::aliases::PathAlias;
use holdfast_backend::rotation::{self, static_password};
use holdfast_backend::{
    Backend, Call, Effect, ExternalContext, ExternalIntent, ExternalResult, MountTxn, RecordWrite, RenewalLimits, json,
};
use holdfast_base::runtime::UnixTime;
use leased_user::LeasedUser;

pub use statements::redact_url;

pub struct Database;

/// Returns whether the connection or role at this path exists. Its storage key is the path.
fn exists(call: Call<'_>) -> BoxFuture<'_, Result<bool>> {
    Box::pin(async move { Ok(call.txn.get(call.path).await?.is_some()) })
}

impl Backend for Database {
    fn about(&self) -> &'static str {
        "Makes users in databases that are removed when their lease ends, and changes passwords."
    }

    fn endpoints(&self) -> &'static [Endpoint] {
        routes::ENDPOINTS
    }

    fn path_aliases(&self) -> &'static [PathAlias] {
        routes::PATH_ALIASES
    }

    fn importer(&self) -> Option<&'static dyn Importer> {
        Some(&Database)
    }

    fn ask<'a>(&'a self, question: &'a Value, outside: ExternalContext<'a>) -> BoxFuture<'a, Result<Value>> {
        Box::pin(async move {
            creds::from_json::<config::Verification>(question)?.run(outside).await?;
            Ok(Value::Bool(true))
        })
    }

    fn act<'a>(&'a self, intent: &'a Value, mut outside: ExternalContext<'a>) -> BoxFuture<'a, Result<ExternalResult>> {
        Box::pin(async move { creds::from_json::<DatabaseTask>(intent)?.execute(&mut outside).await })
    }

    fn undo<'a>(
        &'a self,
        intent: &'a Value,
        mut outside: ExternalContext<'a>,
    ) -> BoxFuture<'a, Result<Vec<RecordWrite>>> {
        Box::pin(async move { creds::from_json::<DatabaseTask>(intent)?.undo(&mut outside).await })
    }

    fn is_convergent(&self, intent: &Value) -> bool {
        creds::from_json::<DatabaseTask>(intent).is_ok_and(|task| !matches!(task, DatabaseTask::Create { .. }))
    }

    fn failure_notice(&self, intent: &Value) -> Option<&'static str> {
        match creds::from_json::<DatabaseTask>(intent).ok()? {
            DatabaseTask::Create { .. } => None,
            DatabaseTask::RotateStatic(rotation) if rotation.is_new => {
                Some("the new role is rolled back if no statement could be sent, and may be completed otherwise")
            }
            DatabaseTask::RotateStatic { .. } | DatabaseTask::RotateRoot { .. } => Some(rotation::FAILURE_NOTICE),
        }
    }

    fn tick_every(&self) -> Duration {
        rotation::timing::ROTATION_MIN
    }

    fn is_idle<'a>(&'a self, call: Call<'a>) -> BoxFuture<'a, Result<bool>> {
        Box::pin(static_password::is_idle(call))
    }

    fn rotates_by_schedule(&self) -> bool {
        true
    }

    fn due<'a>(&'a self, call: Call<'a>) -> BoxFuture<'a, Result<Vec<ExternalIntent>>> {
        Box::pin(async move {
            let due = static_password::begin_due_rotations::<role::StaticRole>(call).await?;
            Ok(due.into_iter().map(creds::static_intent).collect())
        })
    }

    fn lease_limits<'a>(&'a self, name: &'a str, txn: &'a mut dyn MountTxn) -> BoxFuture<'a, Result<RenewalLimits>> {
        Box::pin(async move {
            let role: Option<role::Role> = json::get(txn, &role::role_key(name)).await?;
            let (ttl, max_ttl) = role.map(|role| (role.ttl, role.max_ttl)).unwrap_or_default();
            Ok(RenewalLimits { ttl, max_ttl, ..RenewalLimits::default() })
        })
    }

    fn renew<'a>(
        &'a self,
        secret: &'a Value,
        until: UnixTime,
        mut outside: ExternalContext<'a>,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move { creds::from_json::<LeasedUser>(secret)?.renew(&mut outside, until).await })
    }

    fn revocation_setting(&self, secret: &Value) -> Option<String> {
        Some(config::connection_key(&creds::from_json::<LeasedUser>(secret).ok()?.database))
    }

    fn revoke<'a>(&'a self, secret: &'a Value, mut outside: ExternalContext<'a>) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move { creds::from_json::<LeasedUser>(secret)?.revoke(&mut outside).await })
    }
}

fn empty_effect() -> Effect {
    Response::empty().into()
}
