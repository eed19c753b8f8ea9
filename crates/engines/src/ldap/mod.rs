//! `ldap`: accounts in OpenLDAP and Active Directory.
//!
//! | file | job |
//! |---|---|
//! | `config.rs` | the directory, and the engine's own account |
//! | `directory.rs` | all calls to the directory |
//! | `dynamic_role.rs`, `dynamic_account.rs` | accounts that LDIF creates for a lease |
//! | `static_role.rs` | existing accounts whose passwords are rotated |
//! | `library.rs`, `loan.rs` | sets of existing accounts, which clients check out |
//! | `names.rs` | the names of roles and sets, and the owner of each existing account |

mod config;
mod directory;
mod dynamic_account;
mod dynamic_role;
mod import;
mod library;
mod loan;
mod names;
mod routes;
mod static_role;
#[cfg(test)]
mod tests;

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::json;

use config::{Config, ROOT_NAME};
use holdfast_backend::endpoint::Endpoint;
use holdfast_backend::intent::require_undo;
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::objects::ObjectKind;
use holdfast_backend::rotation::root_password::{self, RootRotation};
use holdfast_backend::rotation::static_password::{self, StaticRotation};
use holdfast_backend::rotation::{FAILURE_NOTICE, timing};
use holdfast_backend::{
    Accounts, Backend, BoxResult, Call, Description, Effect, ExternalContext, ExternalIntent, ExternalResult, Leases,
    MountTxn, Periodic, RecordWrite, deleted_settings,
};
use holdfast_base::runtime::UnixTime;
use static_role::StaticRole;

pub struct LdapEngine;

/// A change in the directory.
#[derive(Serialize, Deserialize)]
enum Intent {
    CreateAccount(dynamic_account::NewAccount),
    RotateRoot(RootRotation),
    RotateStatic(StaticRotation),
    ExtendSet(library::SetChange),
    CheckOut(loan::CheckOut),
    CheckIn(loan::CheckIn),
}

/// The secret of a lease.
#[derive(Serialize, Deserialize)]
enum LeaseSecret {
    Account(dynamic_account::LeasedAccount),
    Loan(loan::LeasedLoan),
}

impl From<Intent> for Effect {
    fn from(intent: Intent) -> Effect {
        Effect::Act(ExternalIntent(json!(intent)))
    }
}

impl Backend for LdapEngine {
    fn about(&self) -> &'static str {
        "Makes and lends accounts of an LDAP directory, and rotates their passwords. This engine is a preview."
    }

    fn endpoints(&self) -> &'static [Endpoint] {
        routes::ENDPOINTS
    }

    fn describe(&self) -> Description<'_> {
        Description {
            accounts: Some(&DirectoryAccounts),
            leases: Some(&DirectoryAccounts),
            periodic: Some(self),
            tick_every: timing::ROTATION_MIN,
            rotates_by_schedule: true,
            uses_host: true,
            named_records: &[
                ("root/", ObjectKind::RotatedPasswords, "config"),
                ("static-passwords/", ObjectKind::RotatedPasswords, "static-cred/"),
                ("static-roles/", ObjectKind::Roles, "static-role/"),
                ("library/", ObjectKind::Roles, "library/"),
                ("loans/", ObjectKind::Credentials, "library"),
            ],
            unnamed_records: &["owners/", loan::RESTING, deleted_settings::FOLDER],
            importer: Some(&LdapEngine),
            migrated_objects: import::KINDS,
            ..Description::PLAIN
        }
    }
}

struct DirectoryAccounts;

impl Accounts for DirectoryAccounts {
    type Intent = Intent;

    async fn act(&self, intent: Intent, mut outside: ExternalContext<'_>) -> Result<ExternalResult> {
        let outside = &mut outside;
        match intent {
            Intent::CreateAccount(account) => account.create(outside).await,
            Intent::RotateRoot(rotation) => root_password::execute::<Config>(outside, ROOT_NAME, Some(rotation)).await,
            Intent::RotateStatic(rotation) => rotation.execute::<StaticRole>(outside).await,
            // These two have reserved accounts, which only the rollback releases.
            Intent::ExtendSet(change) => change.execute(outside).await.map_err(require_undo),
            Intent::CheckOut(check_out) => check_out.execute(outside).await.map_err(require_undo),
            Intent::CheckIn(check_in) => check_in.execute(outside).await,
        }
    }

    async fn undo(&self, intent: Intent, mut outside: ExternalContext<'_>) -> Result<Vec<RecordWrite>> {
        let outside = &mut outside;
        match intent {
            Intent::CreateAccount(account) => account.roll_back(outside).await.map(|()| Vec::new()),
            Intent::RotateRoot(rotation) => root_password::resume::<Config>(outside, ROOT_NAME, Some(&rotation)).await,
            Intent::RotateStatic(rotation) => rotation.resume::<StaticRole>(outside).await,
            Intent::ExtendSet(change) => loan::release(outside.data, &change.reservations).await,
            Intent::CheckOut(check_out) => check_out.roll_back(outside).await,
            Intent::CheckIn(check_in) => check_in.roll_back(outside).await,
        }
    }

    fn creates_lease(&self, intent: &Intent) -> bool {
        matches!(intent, Intent::CreateAccount(_) | Intent::CheckOut(_))
    }

    fn is_convergent(&self, intent: &Intent) -> bool {
        !matches!(intent, Intent::CreateAccount(_))
    }

    fn failure_notice(&self, intent: &Intent) -> Option<&'static str> {
        Some(match intent {
            Intent::CreateAccount(_) | Intent::CheckOut(_) => return None,
            Intent::RotateStatic(rotation) if rotation.is_new => "the new role stays only if its password can be set",
            Intent::RotateStatic(_) | Intent::RotateRoot(_) => FAILURE_NOTICE,
            Intent::ExtendSet(_) => "the set is unchanged, but its new accounts may have lost their passwords",
            Intent::CheckIn(_) => "the accounts stay checked out, but may have lost their passwords",
        })
    }
}

impl Leases for DirectoryAccounts {
    type Secret = LeaseSecret;

    async fn with_present_role(&self, secret: LeaseSecret, _: &str, txn: &mut dyn MountTxn) -> Result<LeaseSecret> {
        match secret {
            LeaseSecret::Account(account) => account.with_present_role(txn).await.map(LeaseSecret::Account),
            loan @ LeaseSecret::Loan(_) => Ok(loan),
        }
    }

    async fn renew(&self, secret: LeaseSecret, until: UnixTime, outside: ExternalContext<'_>) -> Result<()> {
        // `limits` cannot serve here: it gets only the last part of a name with slashes.
        let (issued, max_ttl) = match secret {
            LeaseSecret::Account(account) => (account.issued, account.lowered_max_ttl(outside.data).await?),
            LeaseSecret::Loan(loan) => (loan.issued, loan.lowered_max_ttl(outside.data).await?),
        };
        match max_ttl.filter(|max_ttl| until > issued.plus(*max_ttl)) {
            Some(max_ttl) => Err(Error::invalid(format!(
                "max_ttl was lowered to {} seconds: ask for a shorter increment, or get new credentials",
                max_ttl.as_secs()
            ))),
            None => Ok(()),
        }
    }

    async fn revoke(&self, secret: LeaseSecret, _: UnixTime, mut outside: ExternalContext<'_>) -> Result<()> {
        match secret {
            LeaseSecret::Account(account) => account.delete(&mut outside).await,
            LeaseSecret::Loan(lease) => lease.loan.revoke(&mut outside).await,
        }
    }

    fn revocation_setting(&self, _: &LeaseSecret) -> Option<String> {
        Some(config::KEY.into())
    }

    fn uses_deleted_role(&self, secret: &LeaseSecret, key: &str) -> bool {
        match secret {
            LeaseSecret::Account(account) => {
                account.role_key() == key || deleted_settings::former_key(&account.url) == key
            }
            LeaseSecret::Loan(lease) => deleted_settings::former_key(&lease.url) == key,
        }
    }

    async fn ended(&self, secret: LeaseSecret, call: Call<'_>) -> Result<()> {
        if let LeaseSecret::Loan(lease) = secret
            && lease.loan.is_open(call.txn).await?
        {
            lease.loan.close(call);
        }
        Ok(())
    }
}

impl Periodic for LdapEngine {
    fn due<'a>(&'a self, call: Call<'a>) -> BoxResult<'a, Vec<ExternalIntent>> {
        Box::pin(async move {
            let due = static_password::begin_due_rotations::<StaticRole>(call).await?;
            Ok(due.into_iter().map(|rotation| ExternalIntent(json!(Intent::RotateStatic(rotation)))).collect())
        })
    }

    fn is_idle<'a>(&'a self, call: Call<'a>) -> BoxResult<'a, bool> {
        Box::pin(async move {
            Ok(deleted_settings::are_none_left(call.txn).await? && static_password::is_idle(call).await?)
        })
    }

    fn tick<'a>(&'a self, call: Call<'a>) -> BoxResult<'a, bool> {
        Box::pin(deleted_settings::remove_next_unneeded(call, &DirectoryAccounts))
    }
}

/// Returns the present `max_ttl` of a role or set if it is below that of a lease. 0 is no limit.
fn lowered_limit(granted: Duration, present: Duration) -> Option<Duration> {
    (!present.is_zero() && (granted.is_zero() || present < granted)).then_some(present)
}
