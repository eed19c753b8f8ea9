//! `gcp`: programs log in with their identity at Google Cloud. A role of the type `iam` takes a token of a service account,
//! one of the type `gce` the identity token of an instance. The server then asks Google about the account and the instance.

mod api;
mod config;
mod import;
mod login;
mod role;
mod rotation;
mod routes;

use std::collections::BTreeMap;

use futures_util::future::BoxFuture;
use serde_json::Value;

use crate::root_rotation;
use holdfast_backend::endpoint::Endpoint;
use holdfast_backend::import::Importer;
use holdfast_backend::logical::Result;
use holdfast_backend::policy::aliases::PathAlias;
use holdfast_backend::rotation::root_key;
use holdfast_backend::{Backend, Call, ExternalContext, RenewalLimits};

pub struct Gcp;

impl Backend for Gcp {
    fn about(&self) -> &'static str {
        "Logs service accounts and instances of Google Cloud in."
    }

    fn endpoints(&self) -> &'static [Endpoint] {
        routes::ENDPOINTS
    }

    fn path_aliases(&self) -> &'static [PathAlias] {
        routes::PATH_ALIASES
    }

    fn importer(&self) -> Option<&'static dyn Importer> {
        Some(&Gcp)
    }

    fn ask<'a>(&'a self, question: &'a Value, outside: ExternalContext<'a>) -> BoxFuture<'a, Result<Value>> {
        match question == root_key::LIST_KEYS {
            true => Box::pin(root_key::list_key_ids::<config::Config>(outside)),
            false => Box::pin(api::answer(question, outside)),
        }
    }

    root_rotation::backend_methods!(config::Config);

    fn renew_login<'a>(
        &'a self,
        call: Call<'a>,
        remembered: &'a BTreeMap<String, String>,
    ) -> BoxFuture<'a, Result<RenewalLimits>> {
        Box::pin(login::renew(call, remembered))
    }
}
