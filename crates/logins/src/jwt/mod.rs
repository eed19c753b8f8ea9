//! `jwt` and `oidc`: programs log in with a signed token of a trusted issuer (a CI system, a cloud, an identity
//! provider), and people log in at an identity provider with their browser.

mod browser;
mod claims;
mod config;
mod import;
mod keys;
mod login;
mod providers;
mod role;
mod routes;
mod workspace;

use std::collections::BTreeMap;

use serde_json::Value;

use crate::roles;
use holdfast_backend::endpoint::Endpoint;
use holdfast_backend::logical::Result;
use holdfast_backend::{Backend, BoxResult, Call, Description, ExternalContext, Logins, RenewalLimits};
pub(crate) use keys::{fetch_json, is_outage};
use role::Role;

pub struct Jwt;

const CONFIG: &str = "config";

/// Whether one of these public keys in PEM verifies the token's signature.
pub(crate) fn is_signed(token: &str, pems: &[String]) -> bool {
    let keys = pems.iter().filter_map(|pem| keys::parse_pem_key(pem).ok()).collect();
    login::verify_with_keys(token, &config::Config::default(), keys).is_ok()
}

/// Whether a key of the set at this URL verifies the token's signature. The keys stay in the mount's memory.
pub(crate) async fn is_signed_by_key_set(token: &str, url: &str, outside: &mut ExternalContext<'_>) -> Result<bool> {
    let Some(head) = holdfast_backend::jws::JwsHeader::from_token(token) else { return Ok(false) };
    let known = keys::current_keys(url, head.key_id.as_deref(), outside).await?;
    Ok(login::verify_with_jwks(token, &config::Config::default(), &known.keys).is_ok())
}

/// Whether [`is_signed`] can use a text as a public key in PEM.
pub(crate) fn is_public_key_pem(pem: &str) -> bool {
    keys::parse_pem_key(pem).is_ok()
}

impl Backend for Jwt {
    fn about(&self) -> &'static str {
        "Logs programs in by signed tokens (JWT) of issuers that are trusted, and people by their browser (OpenID \
         Connect)."
    }

    fn endpoints(&self) -> &'static [Endpoint] {
        routes::ENDPOINTS
    }

    fn describe(&self) -> Description<'_> {
        Description {
            logins: Some(self),
            has_roles: true,
            groups_ignore_case: true,
            uses_host: true,
            importer: Some(&Jwt),
            migrated_objects: import::KINDS,
            ..Description::PLAIN
        }
    }

    fn ask<'a>(&'a self, question: &'a Value, outside: ExternalContext<'a>) -> BoxResult<'a, Value> {
        Box::pin(async move {
            match question.get("provider") {
                Some(_) => browser::query_provider(question, outside).await,
                None => keys::fetch(question, outside).await,
            }
        })
    }
}

impl Logins for Jwt {
    fn renew<'a>(&'a self, call: Call<'a>, remembered: &'a BTreeMap<String, String>) -> BoxResult<'a, RenewalLimits> {
        Box::pin(roles::renew_login::<Role>(call, remembered, "role"))
    }
}

#[cfg(test)]
mod tests;
