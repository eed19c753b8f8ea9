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

use serde_json::Value;

use holdfast_backend::endpoint::Endpoint;
use holdfast_backend::rotation::root_key;
use holdfast_backend::{Backend, BoxResult, Call, Description, ExternalContext, Logins, RenewalLimits};

pub struct Gcp;

impl Backend for Gcp {
    fn about(&self) -> &'static str {
        "Logs service accounts and instances of Google Cloud in."
    }

    fn endpoints(&self) -> &'static [Endpoint] {
        routes::ENDPOINTS
    }

    fn describe(&self) -> Description<'_> {
        Description {
            logins: Some(self),
            path_aliases: routes::PATH_ALIASES,
            has_roles: true,
            importer: Some(&Gcp),
            migrated_objects: import::KINDS,
            ..root_key::describe::<config::Config>()
        }
    }

    fn ask<'a>(&'a self, question: &'a Value, outside: ExternalContext<'a>) -> BoxResult<'a, Value> {
        match question == root_key::LIST_KEYS {
            true => Box::pin(root_key::list_key_ids::<config::Config>(outside)),
            false => Box::pin(api::answer(question, outside)),
        }
    }
}

impl Logins for Gcp {
    fn renew<'a>(&'a self, call: Call<'a>, remembered: &'a BTreeMap<String, String>) -> BoxResult<'a, RenewalLimits> {
        Box::pin(login::renew(call, remembered))
    }
}
