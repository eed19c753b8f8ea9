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

use std::time::Duration;

use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use holdfast_backend::endpoint::Endpoint;
use holdfast_backend::import::Importer;
use holdfast_backend::intent::{decode, require_undo};
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::policy::aliases::PathAlias;
use holdfast_backend::rotation::root_key;
use holdfast_backend::{
    Backend, Call, Effect, ExternalContext, ExternalIntent, ExternalResult, MountTxn, RecordWrite, RenewalLimits,
};
use holdfast_base::runtime::UnixTime;

pub use config::DEFAULT_USERNAME_TEMPLATE;

pub struct AwsEngine;

/// A question to AWS, apart from that of [`root_key`].
#[derive(Serialize, Deserialize)]
enum Question {
    CreateSession(Box<session::NewSession>),
    DescribeUser(String),
}

/// A change at AWS, apart from those of [`root_key`].
#[derive(Serialize, Deserialize)]
enum Intent {
    CreateUser(Box<user::NewUser>),
    /// Only the periodic work has this intent.
    DeleteUser(String),
    ChangeStaticRole(static_role::Attempt),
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

    fn path_aliases(&self) -> &'static [PathAlias] {
        routes::PATH_ALIASES
    }

    fn importer(&self) -> Option<&'static dyn Importer> {
        Some(&AwsEngine)
    }

    fn ask<'a>(&'a self, question: &'a Value, mut outside: ExternalContext<'a>) -> BoxFuture<'a, Result<Value>> {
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

    fn act<'a>(&'a self, intent: &'a Value, mut outside: ExternalContext<'a>) -> BoxFuture<'a, Result<ExternalResult>> {
        Box::pin(async move {
            if root_key::is_intent(intent) {
                return root_key::create_key::<config::Config>(intent, outside).await;
            }
            match decode(intent)? {
                Intent::CreateUser(user) => user.create(&mut outside).await,
                Intent::DeleteUser(_) => Err(Error::Internal("no request deletes a user by an intent".into())),
                Intent::ChangeStaticRole(attempt) => attempt.run(&mut outside).await.map_err(require_undo),
            }
        })
    }

    fn creates_lease(&self, intent: &Value) -> bool {
        matches!(decode(intent), Ok(Intent::CreateUser(_)))
    }

    fn undo<'a>(
        &'a self,
        intent: &'a Value,
        mut outside: ExternalContext<'a>,
    ) -> BoxFuture<'a, Result<Vec<RecordWrite>>> {
        Box::pin(async move {
            if root_key::is_intent(intent) {
                return root_key::delete_unused_key::<config::Config>(intent, outside).await;
            }
            match decode(intent)? {
                Intent::CreateUser(user) => user.roll_back(&mut outside).await.map(|()| Vec::new()),
                Intent::DeleteUser(name) => user::delete(&name, UnixTime(0), &mut outside).await.map(|()| Vec::new()),
                Intent::ChangeStaticRole(attempt) => attempt.finish(&mut outside).await,
            }
        })
    }

    fn failure_notice(&self, intent: &Value) -> Option<&'static str> {
        let is_new_role = matches!(decode(intent).ok()?, Intent::ChangeStaticRole(attempt) if attempt.creates_role());
        is_new_role.then_some("the role is rolled back, but if the user had two keys, one of them may be deleted")
    }

    fn lease_limits<'a>(&'a self, _name: &'a str, txn: &'a mut dyn MountTxn) -> BoxFuture<'a, Result<RenewalLimits>> {
        Box::pin(async move {
            let config::LeaseConfig { ttl, max_ttl } = config::load_lease(txn).await?.unwrap_or_default();
            Ok(RenewalLimits { ttl, max_ttl, ..RenewalLimits::default() })
        })
    }

    fn revoke<'a>(&'a self, secret: &'a Value, outside: ExternalContext<'a>) -> BoxFuture<'a, Result<()>> {
        self.revoke_issued_at(secret, UnixTime(0), outside)
    }

    fn revoke_issued_at<'a>(
        &'a self,
        secret: &'a Value,
        issued: UnixTime,
        mut outside: ExternalContext<'a>,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            match decode(secret)? {
                LeaseSecret::User(name) => user::delete(&name, issued, &mut outside).await,
                LeaseSecret::Session => Ok(()),
            }
        })
    }

    fn is_idle<'a>(&'a self, call: Call<'a>) -> BoxFuture<'a, Result<bool>> {
        Box::pin(async move {
            Ok(call.txn.list(static_role::STATIC_ROLES, "", 1).await?.is_empty()
                && call.txn.list(user::ORPHANS, "", 1).await?.is_empty()
                && root_key::is_idle(call).await?)
        })
    }

    fn rotates_by_schedule(&self) -> bool {
        true
    }

    fn due<'a>(&'a self, mut call: Call<'a>) -> BoxFuture<'a, Result<Vec<ExternalIntent>>> {
        Box::pin(async move {
            let mut due = static_role::begin_due_rotations(&mut call).await?;
            due.extend(user::begin_deleting_orphans(&mut call).await?);
            due.extend(root_key::begin_due_deletion(call).await?);
            Ok(due)
        })
    }

    /// Each rotation deletes a key that a lagging secondary may still have as its newest one.
    fn waits_for_secondaries(&self) -> bool {
        true
    }

    fn tick_every(&self) -> Duration {
        Duration::from_secs(5)
    }
}
