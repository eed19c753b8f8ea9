//! `ldap`: people log in with their name and password in an LDAP directory.

mod config;
mod entries;
mod import;
mod login;
mod mappings;
mod names;
mod refused_passwords;
mod rotation;
mod routes;

use std::collections::BTreeMap;

use serde_json::Value;

use config::Config;
use holdfast_backend::endpoint::Endpoint;
use holdfast_backend::logical::Result;
use holdfast_backend::objects::{ObjectKind, Objects};
use holdfast_backend::rotation::FAILURE_NOTICE;
use holdfast_backend::rotation::root_password::{self, RootRotation};
use holdfast_backend::{
    Accounts, Backend, BoxResult, Call, Description, ExternalContext, ExternalResult, Logins, MountTxn, RecordWrite,
    RenewalLimits,
};
use rotation::ROOT_NAME;

pub struct Ldap;

impl Backend for Ldap {
    fn about(&self) -> &'static str {
        "Logs people in by the names and passwords of an LDAP directory."
    }

    fn endpoints(&self) -> &'static [Endpoint] {
        routes::ENDPOINTS
    }

    fn describe(&self) -> Description<'_> {
        Description {
            accounts: Some(&BindAccount),
            logins: Some(self),
            locks_out_users: true,
            uses_host: true,
            named_records: &[
                ("accepted-bindpass", ObjectKind::RotatedPasswords, "config"),
                ("user/", ObjectKind::Users, "users/"),
                ("group/", ObjectKind::Groups, "groups/"),
            ],
            unnamed_records: &[entries::FOLDER],
            split_record: |record| {
                // The directory may have the password of an unfinished rotation already.
                let (config, name) =
                    (record.below("config").map(|_| record.json())?, format!("{}config", record.mount));
                let next = config["next_bindpass"].as_str().filter(|next| !next.is_empty())?;
                let mut objects = Objects::of(ObjectKind::RotatedPasswords, name.clone(), next);
                objects.add(ObjectKind::Settings, name, record.plain);
                Some(objects)
            },
            importer: Some(&Ldap),
            migrated_objects: import::KINDS,
            ..Description::PLAIN
        }
    }

    fn keeps_case<'a>(&'a self, txn: &'a mut dyn MountTxn) -> BoxResult<'a, bool> {
        Box::pin(async move { Ok(config::load(txn).await?.is_some_and(|config| config.case_sensitive_names)) })
    }

    fn ask<'a>(&'a self, question: &'a Value, outside: ExternalContext<'a>) -> BoxResult<'a, Value> {
        Box::pin(login::query_directory(question, outside))
    }
}

struct BindAccount;

impl Accounts for BindAccount {
    /// The intents of releases up to 0.5.0 are `null`.
    type Intent = Option<RootRotation>;

    async fn act(&self, intent: Option<RootRotation>, mut outside: ExternalContext<'_>) -> Result<ExternalResult> {
        root_password::execute::<Config>(&mut outside, ROOT_NAME, intent).await
    }

    async fn undo(&self, intent: Option<RootRotation>, mut outside: ExternalContext<'_>) -> Result<Vec<RecordWrite>> {
        root_password::resume::<Config>(&mut outside, ROOT_NAME, intent.as_ref()).await
    }

    fn is_convergent(&self, _: &Option<RootRotation>) -> bool {
        true
    }

    fn failure_notice(&self, _: &Option<RootRotation>) -> Option<&'static str> {
        Some(FAILURE_NOTICE)
    }
}

impl Logins for Ldap {
    fn renew<'a>(&'a self, call: Call<'a>, remembered: &'a BTreeMap<String, String>) -> BoxResult<'a, RenewalLimits> {
        Box::pin(login::renew(call, remembered))
    }
}

#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
