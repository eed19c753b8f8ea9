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

use futures_util::future::BoxFuture;
use serde_json::Value;

use holdfast_backend::endpoint::Endpoint;
use holdfast_backend::import::Importer;
use holdfast_backend::logical::Result;
use holdfast_backend::{Backend, Call, ExternalContext, ExternalIntent, RecordWrite, RenewalLimits};

pub struct Cert;

impl Backend for Cert {
    fn about(&self) -> &'static str {
        "Logs programs and people in by the client certificate of their TLS connection."
    }

    fn endpoints(&self) -> &'static [Endpoint] {
        routes::ENDPOINTS
    }

    fn importer(&self) -> Option<&'static dyn Importer> {
        Some(&Cert)
    }

    fn ask<'a>(&'a self, question: &'a Value, outside: ExternalContext<'a>) -> BoxFuture<'a, Result<Value>> {
        Box::pin(async move {
            match question.get("ocsp") {
                Some(_) => ocsp::query_responders(question, outside).await,
                None => crl::fetch(question, outside).await,
            }
        })
    }

    fn role_of_login<'a>(&'a self, call: Call<'a>) -> BoxFuture<'a, Result<Option<String>>> {
        Box::pin(std::future::ready(call.request.text("name")))
    }

    fn renew_login<'a>(
        &'a self,
        call: Call<'a>,
        remembered: &'a BTreeMap<String, String>,
    ) -> BoxFuture<'a, Result<RenewalLimits>> {
        Box::pin(login::renew(call, remembered))
    }

    fn due<'a>(&'a self, call: Call<'a>) -> BoxFuture<'a, Result<Vec<ExternalIntent>>> {
        Box::pin(crl_source::due_fetches(call))
    }

    fn undo<'a>(&'a self, intent: &'a Value, outside: ExternalContext<'a>) -> BoxFuture<'a, Result<Vec<RecordWrite>>> {
        Box::pin(crl_source::fetch(intent, outside))
    }

    fn is_idle<'a>(&'a self, call: Call<'a>) -> BoxFuture<'a, Result<bool>> {
        Box::pin(crl_source::is_idle(call))
    }

    fn tick<'a>(&'a self, call: Call<'a>) -> BoxFuture<'a, Result<bool>> {
        Box::pin(crl_source::store_fetched_crl(call))
    }
}

#[cfg(test)]
mod tests;
