//! `ldap`: people log in with their name and password in an LDAP directory.

mod config;
mod import;
mod login;
mod mappings;
mod names;
mod refused_passwords;
mod rotation;
mod routes;

use std::collections::BTreeMap;

use futures_util::future::BoxFuture;
use serde_json::Value;

use config::Config;
use holdfast_backend::endpoint::Endpoint;
use holdfast_backend::import::Importer;
use holdfast_backend::intent::decode;
use holdfast_backend::logical::Result;
use holdfast_backend::rotation::FAILURE_NOTICE;
use holdfast_backend::rotation::root_password::{self, RootRotation};
use holdfast_backend::{Backend, Call, ExternalContext, ExternalResult, MountTxn, RecordWrite, RenewalLimits};
use rotation::ROOT_NAME;

pub struct Ldap;

impl Backend for Ldap {
    fn about(&self) -> &'static str {
        "Logs people in by the names and passwords of an LDAP directory."
    }

    fn endpoints(&self) -> &'static [Endpoint] {
        routes::ENDPOINTS
    }

    fn importer(&self) -> Option<&'static dyn Importer> {
        Some(&Ldap)
    }

    fn keeps_case<'a>(&'a self, txn: &'a mut dyn MountTxn) -> BoxFuture<'a, Result<bool>> {
        Box::pin(async move { Ok(config::load(txn).await?.is_some_and(|config| config.case_sensitive_names)) })
    }

    fn ask<'a>(&'a self, question: &'a Value, outside: ExternalContext<'a>) -> BoxFuture<'a, Result<Value>> {
        Box::pin(login::query_directory(question, outside))
    }

    fn act<'a>(&'a self, intent: &'a Value, mut outside: ExternalContext<'a>) -> BoxFuture<'a, Result<ExternalResult>> {
        Box::pin(async move { root_password::execute::<Config>(&mut outside, ROOT_NAME, decode(intent)?).await })
    }

    fn undo<'a>(
        &'a self,
        intent: &'a Value,
        mut outside: ExternalContext<'a>,
    ) -> BoxFuture<'a, Result<Vec<RecordWrite>>> {
        Box::pin(async move {
            // The intents of releases up to 0.5.0 are `null`.
            let rotation: Option<RootRotation> = decode(intent)?;
            root_password::resume::<Config>(&mut outside, ROOT_NAME, rotation.as_ref()).await
        })
    }

    fn is_convergent(&self, _: &Value) -> bool {
        true
    }

    fn failure_notice(&self, _: &Value) -> Option<&'static str> {
        Some(FAILURE_NOTICE)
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

#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
