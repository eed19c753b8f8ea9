//! Sets of existing accounts that clients can check out.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::directory::Directory;
use super::loan::{self, Borrower, LoanId};
use super::names::{self, OWNERS, account_key, normalize_account};
use super::{Intent, config};
use holdfast_backend::intent::{build_deletion, build_record_write};
use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_backend::{Call, Effect, ExternalContext, ExternalResult, MountTxn, json as record};

pub(super) const SETS: &str = "library/";

pub(super) const ACCOUNTS_FIELD: &str = "service_account_names";

const DEFAULT_TTL: Duration = Duration::from_secs(24 * 3600);

/// Maximum number of accounts in a set. One request may read or change all of them.
const ACCOUNTS_MAX: usize = 1000;

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct AccountSet {
    pub accounts: Vec<String>,
    /// Both durations are 0 for those of the mount.
    pub ttl: Duration,
    pub max_ttl: Duration,
    /// Whether a client may check in the accounts of other borrowers.
    pub allows_any_check_in: bool,
}

impl Default for AccountSet {
    fn default() -> AccountSet {
        AccountSet { accounts: Vec::new(), ttl: DEFAULT_TTL, max_ttl: DEFAULT_TTL, allows_any_check_in: false }
    }
}

impl AccountSet {
    fn with_fields(self, request: &Request) -> Result<AccountSet> {
        let set = AccountSet {
            accounts: request.list(ACCOUNTS_FIELD)?.unwrap_or(self.accounts),
            ttl: request.duration("ttl")?.unwrap_or(self.ttl),
            max_ttl: request.duration("max_ttl")?.unwrap_or(self.max_ttl),
            allows_any_check_in: request.flag("disable_check_in_enforcement")?.unwrap_or(self.allows_any_check_in),
        };
        let (count, distinct) = (set.accounts.len(), set.normalized_accounts());
        if !(1..=ACCOUNTS_MAX).contains(&count) || distinct.len() < count || distinct.contains("") {
            return Err(Error::field(ACCOUNTS_FIELD, &format!("expected 1 to {ACCOUNTS_MAX} different names")));
        }
        if !set.max_ttl.is_zero() && set.ttl > set.max_ttl {
            return Err(Error::field("max_ttl", &format!("is shorter than the ttl of {} seconds", set.ttl.as_secs())));
        }
        Ok(set)
    }

    pub fn normalized_accounts(&self) -> BTreeSet<String> {
        self.accounts.iter().map(|account| normalize_account(account)).collect()
    }

    fn accounts_outside(&self, other: &AccountSet) -> Vec<&String> {
        let others = other.normalized_accounts();
        self.accounts.iter().filter(|account| !others.contains(&normalize_account(account))).collect()
    }

    /// Returns the keys to delete for the accounts that `next` lacks. The key of each loan is among them, so that the result
    /// of an intent conflicts with a check-out.
    async fn keys_of_removed(&self, next: &AccountSet, txn: &mut dyn MountTxn) -> Result<Vec<String>> {
        let mut keys = Vec::new();
        for account in self.accounts_outside(next) {
            if loan::load(txn, account).await?.is_some() {
                return Err(Error::invalid(format!("the account {account:?} is checked out: check it in first")));
            }
            keys.extend([
                account_key(OWNERS, account),
                loan::storage_key(account),
                account_key(loan::RESTING, account),
            ]);
        }
        Ok(keys)
    }
}

/// The intent to store a set with new accounts. It is stored only after their former users have lost the passwords.
#[derive(Serialize, Deserialize)]
pub(super) struct SetChange {
    key: String,
    before: AccountSet,
    after: AccountSet,
    /// Loans without a borrower, which keep other owners away from the new accounts.
    pub reservations: Vec<LoanId>,
}

impl SetChange {
    pub async fn execute(self, outside: &mut ExternalContext<'_>) -> Result<ExternalResult> {
        let mut writes = loan::release(outside.data, &self.reservations).await?;
        let stored: AccountSet = record::get(outside.data, &self.key).await?.unwrap_or_default();
        if stored != self.before || writes.len() < self.reservations.len() {
            return Err(Error::Unavailable("another request has changed the set meanwhile".into()));
        }
        writes.extend(self.before.keys_of_removed(&self.after, outside.data).await?.into_iter().map(build_deletion));
        // All searches come first, so that a wrong name costs no account its password.
        let (mut directory, mut entries) = (Directory::open(outside).await?, Vec::new());
        for LoanId { account, .. } in &self.reservations {
            let dn = directory.require_user(account).await?;
            directory.check_other_account(&dn).await?;
            names::check_unowned(outside.data, &dn, &self.key).await?;
            entries.push(dn);
            writes.push(build_record_write(account_key(OWNERS, account), &self.key));
        }
        for dn in entries {
            outside.data.confirm_reads().await?;
            directory.discard_password(outside, &dn).await?;
        }
        writes.push(build_record_write(self.key, &self.after));
        Ok(ExternalResult { writes, ..ExternalResult::default() })
    }
}

pub(super) async fn require(txn: &mut dyn MountTxn, name: &str) -> Result<AccountSet> {
    let found = record::get(txn, &names::storage_key(SETS, name)).await?;
    found.ok_or_else(|| Error::invalid(format!("unknown set: {name}")))
}

pub(super) async fn read(call: Call<'_>, name: &str) -> Result<Response> {
    let set: AccountSet = record::get(call.txn, &names::storage_key(SETS, name)).await?.ok_or(Error::Absent)?;
    Ok(Response::data(json!({
        ACCOUNTS_FIELD: set.accounts,
        "ttl": set.ttl.as_secs(),
        "max_ttl": set.max_ttl.as_secs(),
        "disable_check_in_enforcement": set.allows_any_check_in,
    })))
}

pub(super) async fn write(call: Call<'_>, name: &str) -> Result<Effect> {
    names::check_name(name)?;
    let key = names::storage_key(SETS, name);
    let before: AccountSet = record::get(call.txn, &key).await?.unwrap_or_default();
    let after = before.clone().with_fields(call.request)?;
    let removed = before.keys_of_removed(&after, call.txn).await?;
    let mut reservations = Vec::new();
    for account in after.accounts_outside(&before) {
        names::check_unowned(call.txn, account, &key).await?;
        reservations.push(loan::open(call.txn, account, &key, call.entropy.uuid(), Borrower::default()));
    }
    if reservations.is_empty() {
        removed.iter().for_each(|key| call.txn.delete(key));
        record::put(call.txn, &key, &after);
        return Ok(Response::empty().into());
    }
    config::load(call.txn).await?;
    Ok(Intent::ExtendSet(SetChange { key, before, after, reservations }).into())
}

pub(super) async fn delete(call: Call<'_>, name: &str) -> Result<Response> {
    names::check_name(name)?;
    let key = names::storage_key(SETS, name);
    let set: AccountSet = record::get(call.txn, &key).await?.unwrap_or_default();
    set.keys_of_removed(&AccountSet::default(), call.txn).await?.iter().for_each(|key| call.txn.delete(key));
    call.txn.delete(&key);
    Ok(Response::empty())
}
