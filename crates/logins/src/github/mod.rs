//! `github`: members of an organization log in with a token of GitHub. Their teams and their name decide the policies.

mod api;
mod config;
mod import;
mod login;
mod mappings;
mod routes;

use std::collections::BTreeMap;

use serde_json::Value;

use holdfast_backend::endpoint::Endpoint;
use holdfast_backend::objects::ObjectKind;
use holdfast_backend::{Backend, BoxResult, Call, Description, ExternalContext, Logins, RenewalLimits};

pub struct GitHub;

impl Backend for GitHub {
    fn about(&self) -> &'static str {
        "Logs the members of an organization at GitHub in by their tokens."
    }

    fn endpoints(&self) -> &'static [Endpoint] {
        routes::ENDPOINTS
    }

    fn describe(&self) -> Description<'_> {
        Description {
            logins: Some(self),
            uses_host: true,
            named_records: &[("teams/", ObjectKind::Groups, "map/teams/"), ("users/", ObjectKind::Users, "map/users/")],
            importer: Some(&GitHub),
            migrated_objects: import::KINDS,
            ..Description::PLAIN
        }
    }

    fn ask<'a>(&'a self, question: &'a Value, outside: ExternalContext<'a>) -> BoxResult<'a, Value> {
        Box::pin(api::answer(question, outside))
    }
}

impl Logins for GitHub {
    fn role_of_login<'a>(&'a self, _: Call<'a>) -> BoxResult<'a, Option<String>> {
        Box::pin(std::future::ready(Ok(None)))
    }

    fn renew<'a>(&'a self, call: Call<'a>, remembered: &'a BTreeMap<String, String>) -> BoxResult<'a, RenewalLimits> {
        Box::pin(login::renew(call, remembered))
    }
}
