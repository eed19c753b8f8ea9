//! `github`: members of an organization log in with a token of GitHub. Their teams and their name decide the policies.

mod api;
mod config;
mod import;
mod login;
mod mappings;
mod routes;

use std::collections::BTreeMap;

use futures_util::future::BoxFuture;
use serde_json::Value;

use holdfast_backend::endpoint::Endpoint;
use holdfast_backend::import::Importer;
use holdfast_backend::logical::Result;
use holdfast_backend::{Backend, Call, ExternalContext, RenewalLimits};

pub struct GitHub;

impl Backend for GitHub {
    fn about(&self) -> &'static str {
        "Logs the members of an organization at GitHub in by their tokens."
    }

    fn endpoints(&self) -> &'static [Endpoint] {
        routes::ENDPOINTS
    }

    fn importer(&self) -> Option<&'static dyn Importer> {
        Some(&GitHub)
    }

    fn ask<'a>(&'a self, question: &'a Value, outside: ExternalContext<'a>) -> BoxFuture<'a, Result<Value>> {
        Box::pin(api::answer(question, outside))
    }

    fn role_of_login<'a>(&'a self, _: Call<'a>) -> BoxFuture<'a, Result<Option<String>>> {
        Box::pin(std::future::ready(Ok(None)))
    }

    fn renew_login<'a>(
        &'a self,
        call: Call<'a>,
        remembered: &'a BTreeMap<String, String>,
    ) -> BoxFuture<'a, Result<RenewalLimits>> {
        Box::pin(login::renew(call, remembered))
    }

    fn has_periodic_work(&self) -> bool {
        false
    }
}
