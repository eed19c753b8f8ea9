//! `kubernetes`: tokens of service accounts. A role may also create the account, its binding and its Kubernetes role, which are
//! deleted when the lease ends.
//!
//! These objects share one name, which the intent has before the API server gets it.

mod api;
mod config;
mod creds;
mod import;
mod role;
mod routes;
#[cfg(test)]
mod tests;

use serde_json::Value;

use creds::{LeasedObjects, NewToken};
use holdfast_backend::endpoint::Endpoint;
use holdfast_backend::intent::decode;
use holdfast_backend::logical::Result;
use holdfast_backend::{
    Accounts, Backend, BoxResult, Call, Description, ExternalContext, ExternalResult, Leases, Periodic, RecordWrite,
    deleted_settings,
};
use holdfast_base::runtime::UnixTime;

pub struct KubernetesEngine;

#[derive(serde::Serialize, serde::Deserialize)]
enum Question {
    /// The names of the missing variables of a pod.
    MissingVariables,
    NamespaceLabels(String),
}

impl Backend for KubernetesEngine {
    fn about(&self) -> &'static str {
        "Makes tokens of Kubernetes service accounts, with accounts and roles that end with their lease. This engine is a preview."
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
            importer: Some(&KubernetesEngine),
            migrated_objects: import::KINDS,
            ..Description::PLAIN
        }
    }

    fn ask<'a>(&'a self, question: &'a Value, mut outside: ExternalContext<'a>) -> BoxResult<'a, Value> {
        Box::pin(async move {
            match decode(question)? {
                Question::MissingVariables => Ok(api::missing_variables(&outside).into()),
                Question::NamespaceLabels(name) => api::Api::connect(&mut outside).await?.namespace_labels(&name).await,
            }
        })
    }
}

impl Periodic for KubernetesEngine {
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

    fn creates_lease(&self, _: &NewToken) -> bool {
        true
    }
}

impl Leases for Tokens {
    type Secret = LeasedObjects;

    async fn revoke(&self, secret: LeasedObjects, _: UnixTime, outside: ExternalContext<'_>) -> Result<()> {
        secret.delete(outside).await
    }

    fn revocation_setting(&self, _: &LeasedObjects) -> Option<String> {
        Some(config::KEY.into())
    }

    fn uses_deleted_role(&self, secret: &LeasedObjects, key: &str) -> bool {
        key == deleted_settings::former_key(&secret.url)
    }
}
