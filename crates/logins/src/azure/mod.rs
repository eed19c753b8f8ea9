//! `azure`: programs log in with an access token of Microsoft Entra ID. If the role restricts where the caller runs, the
//! server asks Azure Resource Manager whether the identity belongs to that resource.

mod api;
mod config;
mod import;
mod login;
mod place;
mod role;
mod rotation;
mod routes;

use std::collections::BTreeMap;

use futures_util::future::BoxFuture;
use serde_json::Value;

use crate::{roles, root_rotation};
use holdfast_backend::endpoint::Endpoint;
use holdfast_backend::import::Importer;
use holdfast_backend::logical::Result;
use holdfast_backend::rotation::root_key;
use holdfast_backend::{Backend, Call, ExternalContext, RenewalLimits};

pub struct Azure;

impl Backend for Azure {
    fn about(&self) -> &'static str {
        "Logs managed identities and applications of Azure in."
    }

    fn endpoints(&self) -> &'static [Endpoint] {
        routes::ENDPOINTS
    }

    fn importer(&self) -> Option<&'static dyn Importer> {
        Some(&Azure)
    }

    fn ask<'a>(&'a self, question: &'a Value, outside: ExternalContext<'a>) -> BoxFuture<'a, Result<Value>> {
        match question == root_key::LIST_KEYS {
            true => Box::pin(rotation::list_key_ids(outside)),
            false => Box::pin(api::answer(question, outside)),
        }
    }

    root_rotation::backend_methods!(config::Config);

    fn renew_login<'a>(
        &'a self,
        call: Call<'a>,
        remembered: &'a BTreeMap<String, String>,
    ) -> BoxFuture<'a, Result<RenewalLimits>> {
        Box::pin(roles::renew_login::<role::Role>(call, remembered, "role"))
    }
}
