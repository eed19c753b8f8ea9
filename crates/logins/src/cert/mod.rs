//! `cert`: programs and people log in with the client certificate of their TLS connection.

mod client_cert;
mod config;
mod crl;
mod crl_der;
mod crl_source;
mod crl_store;
mod import;
mod login;
mod name_constraints;
mod ocsp;
mod role;
mod routes;
mod trust;

use std::collections::BTreeMap;

use serde_json::Value;

use holdfast_backend::endpoint::Endpoint;
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::objects::ObjectKind;
use holdfast_backend::{
    Accounts, Backend, BoxResult, Call, Description, ExternalContext, ExternalIntent, ExternalResult, Logins, Periodic,
    RecordWrite, RenewalLimits,
};

pub struct Cert;

impl Backend for Cert {
    fn about(&self) -> &'static str {
        "Logs programs and people in by the client certificate of their TLS connection."
    }

    fn endpoints(&self) -> &'static [Endpoint] {
        routes::ENDPOINTS
    }

    fn describe(&self) -> Description<'_> {
        Description {
            accounts: Some(&CrlFetches),
            logins: Some(self),
            periodic: Some(self),
            has_roles: true,
            named_records: &[("cert/", ObjectKind::Roles, "certs/"), ("crl/", ObjectKind::Certificates, "crls/")],
            unnamed_records: &["crl-part/", "crl-version", "crl-fetched/"],
            importer: Some(&Cert),
            migrated_objects: import::KINDS,
            ..Description::PLAIN
        }
    }

    fn ask<'a>(&'a self, question: &'a Value, outside: ExternalContext<'a>) -> BoxResult<'a, Value> {
        Box::pin(async move {
            match question.get("ocsp") {
                Some(_) => ocsp::query_responders(question, outside).await,
                None => crl::fetch(question, outside).await,
            }
        })
    }
}

struct CrlFetches;

impl Accounts for CrlFetches {
    type Intent = crl_source::Fetch;

    async fn act(&self, _: crl_source::Fetch, _: ExternalContext<'_>) -> Result<ExternalResult> {
        Err(Error::Internal("only the periodic work has this intent".into()))
    }

    async fn undo(&self, intent: crl_source::Fetch, outside: ExternalContext<'_>) -> Result<Vec<RecordWrite>> {
        crl_source::fetch(intent, outside).await
    }
}

impl Logins for Cert {
    fn role_of_login<'a>(&'a self, call: Call<'a>) -> BoxResult<'a, Option<String>> {
        Box::pin(std::future::ready(call.request.text("name")))
    }

    fn renew<'a>(&'a self, call: Call<'a>, remembered: &'a BTreeMap<String, String>) -> BoxResult<'a, RenewalLimits> {
        Box::pin(login::renew(call, remembered))
    }
}

impl Periodic for Cert {
    fn due<'a>(&'a self, call: Call<'a>) -> BoxResult<'a, Vec<ExternalIntent>> {
        Box::pin(crl_source::due_fetches(call))
    }

    fn is_idle<'a>(&'a self, call: Call<'a>) -> BoxResult<'a, bool> {
        Box::pin(crl_source::is_idle(call))
    }

    fn tick<'a>(&'a self, call: Call<'a>) -> BoxResult<'a, bool> {
        Box::pin(crl_source::store_fetched_crl(call))
    }
}

#[cfg(test)]
mod tests;
