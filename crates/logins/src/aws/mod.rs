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

use serde_json::Value;

use crate::roles;
use holdfast_backend::endpoint::Endpoint;
use holdfast_backend::logical::Error;
use holdfast_backend::rotation::root_key;
use holdfast_backend::{Backend, BoxResult, Call, Description, ExternalContext, Logins, RenewalLimits};
use role::{Caller, Role};

pub struct Aws;

impl Backend for Aws {
    fn about(&self) -> &'static str {
        "Logs programs in by their identity at AWS (IAM)."
    }

    fn endpoints(&self) -> &'static [Endpoint] {
        routes::ENDPOINTS
    }

    fn describe(&self) -> Description<'_> {
        Description {
            logins: Some(self),
            path_aliases: routes::PATH_ALIASES,
            has_roles: true,
            importer: Some(&Aws),
            migrated_objects: import::KINDS,
            ..root_key::describe::<config::Config>()
        }
    }

    fn ask<'a>(&'a self, question: &'a Value, outside: ExternalContext<'a>) -> BoxResult<'a, Value> {
        Box::pin(async move {
            match question.get(role::RESOLVE) {
                Some(arns) => iam::fetch_unique_ids(arns, outside).await,
                None if question == root_key::LIST_KEYS => root_key::list_key_ids::<config::Config>(outside).await,
                None => signed_request::send_to_sts(question, outside).await,
            }
        })
    }
}

impl Logins for Aws {
    fn renew<'a>(&'a self, call: Call<'a>, remembered: &'a BTreeMap<String, String>) -> BoxResult<'a, RenewalLimits> {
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
