//! `rabbitmq`: users of RabbitMQ that live as long as their leases.
//!
//! An intent names each user before RabbitMQ creates it, and then a lease does. Only `management.rs` calls RabbitMQ.

mod config;
mod import;
mod management;
mod role;
mod routes;
#[cfg(test)]
mod tests;
mod user;

use serde_json::Value;

use crate::rest::LeaseConfig;
use holdfast_backend::endpoint::Endpoint;
use holdfast_backend::intent::decode;
use holdfast_backend::logical::Result;
use holdfast_backend::{
    Accounts, Backend, BoxResult, Call, Description, ExternalContext, ExternalResult, Leases, MountTxn, Periodic,
    RecordWrite, RenewalLimits, deleted_settings,
};
use holdfast_base::runtime::UnixTime;
use management::ManagementApi;
use user::{LeasedUser, NewUser};

pub struct RabbitMq;

impl Backend for RabbitMq {
    fn about(&self) -> &'static str {
        "Makes users of RabbitMQ that are deleted when their lease ends. This engine is a preview."
    }

    fn endpoints(&self) -> &'static [Endpoint] {
        routes::ENDPOINTS
    }

    fn describe(&self) -> Description<'_> {
        Description {
            accounts: Some(&Users),
            leases: Some(&Users),
            periodic: Some(self),
            uses_host: true,
            unnamed_records: &[deleted_settings::FOLDER],
            importer: Some(&RabbitMq),
            migrated_objects: import::KINDS,
            ..Description::PLAIN
        }
    }

    fn ask<'a>(&'a self, question: &'a Value, outside: ExternalContext<'a>) -> BoxResult<'a, Value> {
        Box::pin(async move { ManagementApi::new(decode(question)?, &outside).verify().await.map(|()| true.into()) })
    }
}

impl Periodic for RabbitMq {
    fn is_idle<'a>(&'a self, call: Call<'a>) -> BoxResult<'a, bool> {
        Box::pin(deleted_settings::are_none_left(call.txn))
    }

    fn tick<'a>(&'a self, call: Call<'a>) -> BoxResult<'a, bool> {
        Box::pin(deleted_settings::remove_next_unneeded(call, &Users))
    }
}

struct Users;

impl Accounts for Users {
    type Intent = NewUser;

    async fn act(&self, intent: NewUser, outside: ExternalContext<'_>) -> Result<ExternalResult> {
        intent.create(outside).await
    }

    async fn undo(&self, intent: NewUser, outside: ExternalContext<'_>) -> Result<Vec<RecordWrite>> {
        intent.roll_back(outside).await.map(|()| Vec::new())
    }
}

impl Leases for Users {
    type Secret = LeasedUser;

    async fn limits(&self, _: &str, txn: &mut dyn MountTxn) -> Result<RenewalLimits> {
        Ok(LeaseConfig::load(txn).await?.to_limits())
    }

    async fn revoke(&self, secret: LeasedUser, _: UnixTime, outside: ExternalContext<'_>) -> Result<()> {
        secret.delete(outside).await
    }

    fn revocation_setting(&self, _: &LeasedUser) -> Option<String> {
        Some(config::CONNECTION.into())
    }

    fn uses_deleted_role(&self, secret: &LeasedUser, key: &str) -> bool {
        key == deleted_settings::former_key(&secret.url)
    }
}
