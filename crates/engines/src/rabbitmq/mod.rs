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

use futures_util::future::BoxFuture;
use serde_json::Value;

use holdfast_backend::endpoint::Endpoint;
use holdfast_backend::import::Importer;
use holdfast_backend::intent::decode;
use holdfast_backend::logical::Result;
use holdfast_backend::{Backend, ExternalContext, ExternalResult, MountTxn, RecordWrite, RenewalLimits};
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

    fn importer(&self) -> Option<&'static dyn Importer> {
        Some(&RabbitMq)
    }

    fn ask<'a>(&'a self, question: &'a Value, outside: ExternalContext<'a>) -> BoxFuture<'a, Result<Value>> {
        Box::pin(async move { ManagementApi::new(decode(question)?, &outside).verify().await.map(|()| true.into()) })
    }

    fn act<'a>(&'a self, intent: &'a Value, outside: ExternalContext<'a>) -> BoxFuture<'a, Result<ExternalResult>> {
        Box::pin(async move { decode::<NewUser>(intent)?.create(outside).await })
    }

    fn undo<'a>(&'a self, intent: &'a Value, outside: ExternalContext<'a>) -> BoxFuture<'a, Result<Vec<RecordWrite>>> {
        Box::pin(async move { decode::<NewUser>(intent)?.user.delete(outside).await.map(|()| Vec::new()) })
    }

    fn lease_limits<'a>(&'a self, _name: &'a str, txn: &'a mut dyn MountTxn) -> BoxFuture<'a, Result<RenewalLimits>> {
        Box::pin(async move {
            let lease = config::load_lease(txn).await?.unwrap_or_default();
            Ok(RenewalLimits { ttl: lease.ttl, max_ttl: lease.max_ttl, ..RenewalLimits::default() })
        })
    }

    fn revocation_setting(&self, _secret: &Value) -> Option<String> {
        Some(config::CONNECTION.into())
    }

    fn revoke<'a>(&'a self, secret: &'a Value, outside: ExternalContext<'a>) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move { decode::<LeasedUser>(secret)?.delete(outside).await })
    }

    fn has_periodic_work(&self) -> bool {
        false
    }
}
