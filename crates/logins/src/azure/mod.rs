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

use serde_json::Value;

use crate::roles;
use holdfast_backend::endpoint::Endpoint;
use holdfast_backend::rotation::root_key;
use holdfast_backend::{Backend, BoxResult, Call, Description, ExternalContext, Logins, RenewalLimits};

pub struct Azure;

impl Backend for Azure {
    fn about(&self) -> &'static str {
        "Logs managed identities and applications of Azure in."
    }

    fn endpoints(&self) -> &'static [Endpoint] {
        routes::ENDPOINTS
    }

    fn describe(&self) -> Description<'_> {
        Description {
            logins: Some(self),
            has_roles: true,
            importer: Some(&Azure),
            migrated_objects: import::KINDS,
            ..root_key::describe::<config::Config>()
        }
    }

    fn ask<'a>(&'a self, question: &'a Value, outside: ExternalContext<'a>) -> BoxResult<'a, Value> {
        match question == root_key::LIST_KEYS {
            true => Box::pin(rotation::list_key_ids(outside)),
            false => Box::pin(api::answer(question, outside)),
        }
    }
}

impl Logins for Azure {
    fn renew<'a>(&'a self, call: Call<'a>, remembered: &'a BTreeMap<String, String>) -> BoxResult<'a, RenewalLimits> {
        Box::pin(roles::renew_login::<role::Role>(call, remembered, "role"))
    }
}
