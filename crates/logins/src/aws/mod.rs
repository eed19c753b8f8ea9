//! `aws`: programs log in with their identity at AWS (IAM users and roles). The caller signs a request to AWS for its
//! own identity (`GetCallerIdentity`), but sends it to this server, which forwards it to AWS. The answer identifies the
//! caller.

mod accounts;
mod config;
mod iam;
mod import;
mod login;
mod principal;
mod role;
mod rotation;
mod routes;
mod signed_request;

use std::collections::BTreeMap;

use futures_util::future::BoxFuture;
use serde_json::Value;

use crate::{roles, root_rotation};
use holdfast_backend::endpoint::Endpoint;
use holdfast_backend::import::Importer;
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::policy::aliases::PathAlias;
use holdfast_backend::rotation::root_key;
use holdfast_backend::{Backend, Call, ExternalContext, RenewalLimits};
use role::{Caller, Role};

pub struct Aws;

impl Backend for Aws {
    fn about(&self) -> &'static str {
        "Logs programs in by their identity at AWS (IAM)."
    }

    fn endpoints(&self) -> &'static [Endpoint] {
        routes::ENDPOINTS
    }

    fn path_aliases(&self) -> &'static [PathAlias] {
        routes::PATH_ALIASES
    }

    fn importer(&self) -> Option<&'static dyn Importer> {
        Some(&Aws)
    }

    fn ask<'a>(&'a self, question: &'a Value, outside: ExternalContext<'a>) -> BoxFuture<'a, Result<Value>> {
        Box::pin(async move {
            match question.get(role::RESOLVE) {
                Some(arns) => iam::fetch_unique_ids(arns, outside).await,
                None if question == root_key::LIST_KEYS => root_key::list_key_ids::<config::Config>(outside).await,
                None => signed_request::send_to_sts(question, outside).await,
            }
        })
    }

    root_rotation::backend_methods!(config::Config);

    fn renew_login<'a>(
        &'a self,
        call: Call<'a>,
        remembered: &'a BTreeMap<String, String>,
    ) -> BoxFuture<'a, Result<RenewalLimits>> {
        Box::pin(async move {
            let of = |name: &str| remembered.get(name).map(String::as_str).unwrap_or_default();
            let role: Role = roles::load_for_renewal(call.txn, remembered, "role").await?;
            // The role's bound principals may have changed since the login.
            let whole_arn = remembered.get("whole_arn").map(String::as_str);
            match role.allows(&Caller { canonical: of("canonical_arn"), unique_id: of("unique_id"), whole_arn }) {
                true => Ok(role.token.renewal_limits()),
                false => Err(Error::invalid("the role does not allow this IAM principal any more")),
            }
        })
    }
}

#[cfg(test)]
mod tests;
