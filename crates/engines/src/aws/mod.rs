//! `aws`: access keys for AWS that live as long as their leases.
//!
//! | file | job |
//! |---|---|
//! | `creds.rs` | chooses the kind of credentials for a request |
//! | `user.rs` | IAM users. An intent names each user before IAM creates it, and then a lease does |
//! | `session.rs` | temporary keys from STS, which end by themselves |
//! | `static_role.rs` | the keys of existing IAM users, which are replaced after a period |
//! | `config.rs` | the engine's own key and its rotation |
//! | `connection.rs` | all calls to AWS, their retries and their errors |

mod config;
mod connection;
mod creds;
mod import;
mod role;
mod routes;
mod session;
mod static_role;
#[cfg(test)]
mod tests;
mod user;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use holdfast_backend::endpoint::Endpoint;
use holdfast_backend::intent::{decode, require_undo};
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::objects::{ObjectKind, Objects};
use holdfast_backend::rotation::root_key;
use holdfast_backend::{
    Accounts, Backend, BoxResult, Call, Description, Effect, ExternalContext, ExternalIntent, ExternalResult, Leases,
    MountTxn, Periodic, RecordWrite, RenewalLimits,
};
use holdfast_base::runtime::UnixTime;

pub struct AwsEngine;

/// A question to AWS, apart from that of [`root_key`].
#[derive(Serialize, Deserialize)]
enum Question {
    CreateSession(Box<session::NewSession>),
    DescribeUser(String),
}

/// A change at AWS.
#[derive(Serialize, Deserialize)]
enum Intent {
    CreateUser(Box<user::NewUser>),
    /// Only the periodic work has this intent.
    DeleteUser(String),
    ChangeStaticRole(static_role::Attempt),
    /// This and the next one are the variants of [`root_key::Intent`].
    Create(root_key::Attempt),
    Delete(root_key::UnusedKeys),
}

/// The secret of a lease.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
enum LeaseSecret {
    User(String),
    /// AWS cannot revoke a single session.
    Session,
}

impl From<Question> for Effect {
    fn from(question: Question) -> Effect {
        Effect::Ask(json!(question))
    }
}

impl From<Intent> for ExternalIntent {
    fn from(intent: Intent) -> ExternalIntent {
        ExternalIntent(json!(intent))
    }
}

impl Backend for AwsEngine {
    fn about(&self) -> &'static str {
        "Makes access keys for AWS that end with their lease, and rotates the keys of IAM users."
    }

    fn endpoints(&self) -> &'static [Endpoint] {
        routes::ENDPOINTS
    }

    fn describe(&self) -> Description<'_> {
        Description {
            accounts: Some(&IamUsers),
            leases: Some(&IamUsers),
            periodic: Some(self),
            path_aliases: routes::PATH_ALIASES,
            named_records: &[
                ("role/", ObjectKind::Roles, "roles/"),
                ("static-role/", ObjectKind::Roles, "static-roles/"),
            ],
            unnamed_records: &["static-user/"],
            split_record: |record| {
                let (name, mount, role) = (record.below("static-role")?, record.mount, record.json());
                let settings = format!("{}{}", role["user_id"], role["period"]);
                let mut objects = Objects::of(ObjectKind::Roles, format!("{mount}static-roles/{name}"), settings);
                let key = role["access_key"].to_string();
                objects.add(ObjectKind::RotatedPasswords, format!("{mount}static-creds/{name}"), key);
                Some(objects)
            },
            importer: Some(&AwsEngine),
            migrated_objects: import::KINDS,
            ..root_key::describe::<config::Config>()
        }
    }

    fn ask<'a>(&'a self, question: &'a Value, mut outside: ExternalContext<'a>) -> BoxResult<'a, Value> {
        Box::pin(async move {
            let answer = if question == root_key::LIST_KEYS {
                root_key::list_key_ids::<config::Config>(outside).await
            } else {
                match decode(question)? {
                    Question::CreateSession(session) => session.create(&mut outside).await,
                    Question::DescribeUser(name) => static_role::describe_user(&name, &mut outside).await,
                }
            };
            // A question changes nothing, so the client may always repeat its request.
            answer.map_err(|error| match error {
                Error::Unknown(reason) => Error::Unavailable(reason),
                error => error,
            })
        })
    }
}

struct IamUsers;

impl Accounts for IamUsers {
    type Intent = Intent;

    async fn act(&self, intent: Intent, mut outside: ExternalContext<'_>) -> Result<ExternalResult> {
        match intent {
            Intent::CreateUser(user) => user.create(&mut outside).await,
            Intent::Create(attempt) => {
                root_key::create_key::<config::Config>(root_key::Intent::Create(attempt), outside).await
            }
            Intent::DeleteUser(_) | Intent::Delete(_) => Err(Error::Internal("no request has this intent".into())),
            Intent::ChangeStaticRole(attempt) => attempt.run(&mut outside).await.map_err(require_undo),
        }
    }

    async fn undo(&self, intent: Intent, mut outside: ExternalContext<'_>) -> Result<Vec<RecordWrite>> {
        let undo_root = root_key::delete_unused_key::<config::Config>;
        match intent {
            Intent::CreateUser(user) => user.roll_back(&mut outside).await.map(|()| Vec::new()),
            Intent::DeleteUser(name) => user::delete(&name, UnixTime(0), &mut outside).await.map(|()| Vec::new()),
            Intent::ChangeStaticRole(attempt) => attempt.finish(&mut outside).await,
            Intent::Create(attempt) => undo_root(root_key::Intent::Create(attempt), outside).await,
            Intent::Delete(keys) => undo_root(root_key::Intent::Delete(keys), outside).await,
        }
    }

    fn creates_lease(&self, intent: &Intent) -> bool {
        matches!(intent, Intent::CreateUser(_))
    }

    fn failure_notice(&self, intent: &Intent) -> Option<&'static str> {
        let is_new_role = matches!(intent, Intent::ChangeStaticRole(attempt) if attempt.creates_role());
        is_new_role.then_some("the role is rolled back, but if the user had two keys, one of them may be deleted")
    }
}

impl Leases for IamUsers {
    type Secret = LeaseSecret;

    async fn limits(&self, _: &str, txn: &mut dyn MountTxn) -> Result<RenewalLimits> {
        let config::LeaseConfig { ttl, max_ttl } = config::load_lease(txn).await?.unwrap_or_default();
        Ok(RenewalLimits { ttl, max_ttl, ..RenewalLimits::default() })
    }

    async fn revoke(&self, secret: LeaseSecret, issued: UnixTime, mut outside: ExternalContext<'_>) -> Result<()> {
        match secret {
            LeaseSecret::User(name) => user::delete(&name, issued, &mut outside).await,
            LeaseSecret::Session => Ok(()),
        }
    }
}

impl Periodic for AwsEngine {
    fn is_idle<'a>(&'a self, call: Call<'a>) -> BoxResult<'a, bool> {
        Box::pin(async move {
            Ok(call.txn.list(static_role::STATIC_ROLES, "", 1).await?.is_empty()
                && call.txn.list(user::ORPHANS, "", 1).await?.is_empty()
                && root_key::is_idle(call).await?)
        })
    }

    fn due<'a>(&'a self, mut call: Call<'a>) -> BoxResult<'a, Vec<ExternalIntent>> {
        Box::pin(async move {
            let mut due = static_role::begin_due_rotations(&mut call).await?;
            due.extend(user::begin_deleting_orphans(&mut call).await?);
            due.extend(root_key::begin_due_deletion(call).await?);
            Ok(due)
        })
    }

    fn close<'a>(&'a self, mut call: Call<'a>) -> BoxResult<'a, Option<Vec<ExternalIntent>>> {
        Box::pin(async move {
            let orphans = user::begin_deleting_orphans(&mut call).await?;
            if !orphans.is_empty() {
                return Ok(Some(orphans));
            }
            match static_role::begin_deleting_all(&mut call).await? {
                None => root_key::close(call).await,
                deletions => Ok(deletions),
            }
        })
    }
}
