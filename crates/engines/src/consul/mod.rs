//! `consul`: ACL tokens of Consul that live as long as their leases.
//!
//! The engine chooses the accessor of each token, so an intent names the token before Consul creates it.

mod import;
mod routes;
mod settings;
#[cfg(test)]
mod tests;
mod token;

use holdfast_backend::endpoint::Endpoint;
use holdfast_backend::logical::Result;
use holdfast_backend::{
    Accounts, Backend, BoxResult, Call, Description, ExternalContext, ExternalResult, Leases, MountTxn, Periodic,
    RecordWrite, RenewalLimits, deleted_settings,
};
use holdfast_base::runtime::UnixTime;
use token::{LeasedToken, NewToken};

pub struct Consul;

impl Backend for Consul {
    fn about(&self) -> &'static str {
        "Makes ACL tokens of Consul that are deleted when their lease ends. This engine is a preview."
    }

    fn endpoints(&self) -> &'static [Endpoint] {
        routes::ENDPOINTS
    }

    fn describe(&self) -> Description<'_> {
        Description {
            accounts: Some(&Tokens),
            leases: Some(&Tokens),
            periodic: Some(self),
            uses_host: true,
            unnamed_records: &[deleted_settings::FOLDER],
            importer: Some(&Consul),
            migrated_objects: import::KINDS,
            ..Description::PLAIN
        }
    }
}

impl Periodic for Consul {
    fn is_idle<'a>(&'a self, call: Call<'a>) -> BoxResult<'a, bool> {
        Box::pin(deleted_settings::are_none_left(call.txn))
    }

    fn tick<'a>(&'a self, call: Call<'a>) -> BoxResult<'a, bool> {
        Box::pin(deleted_settings::remove_next_unneeded(call, &Tokens))
    }
}

struct Tokens;

impl Accounts for Tokens {
    type Intent = NewToken;

    async fn act(&self, intent: NewToken, outside: ExternalContext<'_>) -> Result<ExternalResult> {
        intent.create(outside).await
    }

    async fn undo(&self, intent: NewToken, outside: ExternalContext<'_>) -> Result<Vec<RecordWrite>> {
        intent.token.delete(outside).await.map(|()| Vec::new())
    }
}

impl Leases for Tokens {
    type Secret = LeasedToken;

    async fn limits(&self, name: &str, txn: &mut dyn MountTxn) -> Result<RenewalLimits> {
        Ok(settings::load_role(txn, name).await?.map(|role| role.lease).unwrap_or_default().to_limits())
    }

    async fn revoke(&self, secret: LeasedToken, _: UnixTime, outside: ExternalContext<'_>) -> Result<()> {
        secret.delete(outside).await
    }

    fn revocation_setting(&self, _: &LeasedToken) -> Option<String> {
        Some(settings::ACCESS.into())
    }

    fn uses_deleted_role(&self, secret: &LeasedToken, key: &str) -> bool {
        key == deleted_settings::former_key(&secret.url)
    }
}
