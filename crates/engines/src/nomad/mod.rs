//! `nomad`: ACL tokens of Nomad that live as long as their leases.
//!
//! Nomad chooses the accessor of a token. So the intent has an id that begins the token's name, and a rollback searches for it.

mod import;
mod routes;
mod settings;
#[cfg(test)]
mod tests;
mod token;

use crate::rest::LeaseConfig;
use holdfast_backend::endpoint::Endpoint;
use holdfast_backend::logical::Result;
use holdfast_backend::{
    Accounts, Backend, BoxResult, Call, Description, ExternalContext, ExternalResult, Leases, MountTxn, Periodic,
    RecordWrite, RenewalLimits, deleted_settings,
};
use holdfast_base::runtime::UnixTime;
use token::{LeasedToken, NewToken};

pub struct Nomad;

impl Backend for Nomad {
    fn about(&self) -> &'static str {
        "Makes ACL tokens of Nomad that are deleted when their lease ends. This engine is a preview."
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
            importer: Some(&Nomad),
            migrated_objects: import::KINDS,
            ..Description::PLAIN
        }
    }
}

impl Periodic for Nomad {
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
        intent.roll_back(outside).await.map(|()| Vec::new())
    }
}

impl Leases for Tokens {
    type Secret = LeasedToken;

    async fn limits(&self, _: &str, txn: &mut dyn MountTxn) -> Result<RenewalLimits> {
        Ok(LeaseConfig::load(txn).await?.to_limits())
    }

    async fn revoke(&self, secret: LeasedToken, issued: UnixTime, outside: ExternalContext<'_>) -> Result<()> {
        secret.delete(issued, outside).await
    }

    fn revocation_setting(&self, _: &LeasedToken) -> Option<String> {
        Some(settings::ACCESS.into())
    }

    fn uses_deleted_role(&self, secret: &LeasedToken, key: &str) -> bool {
        key == deleted_settings::former_key(&secret.url)
    }
}
