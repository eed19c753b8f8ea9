//! Checks the accounts of a set out and in.
//!
//! A check-out sets a new password, and a check-in sets one that nobody knows. So no password is stored, and neither a lost
//! answer nor a restore can give one to two borrowers. Each loan has an id: a lease outlives its check-in, and must not end
//! the loan of the next borrower.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Map, json};
use sha2::{Digest, Sha256};

use super::directory::Directory;
use super::library::{self, ACCOUNTS_FIELD, SETS};
use super::names::{self, account_key, normalize_account};
use super::{Intent, LeaseSecret, config, lowered_limit};
use holdfast_backend::intent::{build_deletion, build_record_write};
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_backend::rotation::timing::unless_future;
use holdfast_backend::token::ttl::min_nonzero;
use holdfast_backend::{
    Call, Effect, ExternalContext, ExternalResult, MountTxn, NewLease, RecordWrite, json as record,
};
use holdfast_base::limits;
use holdfast_base::runtime::{TaskLock, UnixTime};

const LOANS: &str = "loans/";

/// Folder with the time until which an account is not lent: a change with an unknown outcome may still replace its password.
pub(super) const RESTING: &str = "resting/";

/// This name in the mount's memory says that a check-out has failed at its account.
const REFUSAL_NOTE: &str = "refused-check-out";

/// The record of an account that is not available.
#[derive(Serialize, Deserialize)]
pub(super) struct Loan {
    id: String,
    /// Storage key of the set.
    set: String,
    borrower: Borrower,
    /// The entry whose password the borrower has.
    #[serde(default)]
    dn: Option<String>,
    /// The setting `url` at the check-out.
    #[serde(default)]
    url: String,
    /// Whether the check-out is still under way. Its intent completes or releases the loan, so no check-in sees it.
    #[serde(default)]
    is_pending: bool,
}

impl Loan {
    pub fn is_reservation_of(&self, set: &str) -> bool {
        self.set == set && self.borrower.token.is_empty()
    }

    fn store(self, txn: &mut dyn MountTxn, account: &str) -> LoanId {
        record::put(txn, &storage_key(account), &self);
        LoanId { account: account.into(), id: self.id }
    }
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Borrower {
    pub entity_id: String,
    /// A hash that identifies the token only within this mount.
    pub token: String,
}

impl Borrower {
    fn of(call: &Call<'_>) -> Borrower {
        let hash = call.cubbyhole.map(|token| Sha256::new().chain_update(call.accessor).chain_update(token).finalize());
        Borrower {
            entity_id: call.caller.map(|caller| caller.entity_id.clone()).unwrap_or_default(),
            token: hash.map(|hash| hex::encode(&hash[..20])).unwrap_or_default(),
        }
    }

    fn is_same(&self, other: &Borrower) -> bool {
        !self.entity_id.is_empty() && self.entity_id == other.entity_id
            || !self.token.is_empty() && self.token == other.token
    }
}

/// Names one loan of an account.
#[derive(Serialize, Deserialize)]
pub(super) struct LoanId {
    pub account: String,
    pub id: String,
}

impl LoanId {
    pub async fn is_open(&self, txn: &mut dyn MountTxn) -> Result<bool> {
        Ok(load(txn, &self.account).await?.is_some_and(|loan| loan.id == self.id))
    }

    /// Ends the borrower's access. The commit that deletes the lease makes the account available.
    pub async fn revoke(&self, outside: &mut ExternalContext<'_>) -> Result<()> {
        let lock = self.password_lock(outside);
        let _turn = lock.lock().await;
        if !self.is_open(outside.data).await? {
            return Ok(());
        }
        self.end_at_former(outside).await?;
        let mut directory = Directory::open_for_revocation(outside).await?;
        let dn = self.require_entry(&mut directory, outside.data).await?;
        // The next leader may have lent the account again.
        outside.data.confirm_reads().await?;
        // The note also stays if this attempt is cut off.
        let (key, until) = (self.resting_key(), outside.now.plus(limits::OUTSIDE_EFFECT));
        let had_note = outside.kept.get::<UnixTime>(&key).is_some();
        outside.kept.put(&key, Arc::new(until));
        let discarded = directory.discard_password(outside, &dn).await;
        if !had_note && !matches!(discarded, Err(Error::Unknown(_))) {
            outside.kept.forget(&key);
        }
        discarded
    }

    /// Ends the access at the directory that has lent the account, if the settings name another one now. This comes first, so
    /// that the present directory has the last word if the two replicate.
    async fn end_at_former(&self, outside: &mut ExternalContext<'_>) -> Result<()> {
        let Some(Loan { dn: Some(dn), url, .. }) = load(outside.data, &self.account).await? else { return Ok(()) };
        let Some(mut former) = Directory::open_former(outside, &url).await? else { return Ok(()) };
        outside.data.confirm_reads().await?;
        match former.discard_password(outside, &dn).await {
            Err(error @ Error::Unknown(_)) => {
                outside.kept.put(&self.resting_key(), Arc::new(outside.now.plus(limits::OUTSIDE_EFFECT)));
                return Err(error);
            }
            // A replica refuses each change, and gets the new password from the present directory.
            Err(error) => {
                tracing::warn!(url, dn, %error, "a former directory has refused to end a loan, going on without it")
            }
            Ok(()) => {}
        }
        Ok(())
    }

    /// Ends the loan together with its lease.
    pub fn close(&self, call: Call<'_>) {
        call.txn.delete(&storage_key(&self.account));
        if let Some(until) = call.kept.get::<UnixTime>(&self.resting_key()).filter(|until| **until > call.now) {
            record::put(call.txn, &self.resting_key(), &*until);
        }
    }

    fn resting_key(&self) -> String {
        account_key(RESTING, &self.account)
    }

    fn rest(&self, now: UnixTime) -> RecordWrite {
        build_record_write(self.resting_key(), &now.plus(limits::OUTSIDE_EFFECT))
    }

    /// Returns the lent entry. After a change of `userdn` or `userattr`, the account's name may lead to another one.
    async fn find_entry(&self, directory: &mut Directory, txn: &mut dyn MountTxn) -> Result<Option<String>> {
        let found = directory.find_user(&self.account).await;
        match load(txn, &self.account).await?.and_then(|loan| loan.dn) {
            Some(lent) if !matches!(&found, Ok(Some(dn)) if *dn == lent) && directory.has_entry(&lent).await? => {
                Ok(Some(lent))
            }
            _ => found,
        }
    }

    async fn require_entry(&self, directory: &mut Directory, txn: &mut dyn MountTxn) -> Result<String> {
        self.find_entry(directory, txn).await?.ok_or_else(|| directory.missing_user_error(&self.account))
    }

    /// Without this lock, a revocation that overlaps a check-in could replace the password of the next borrower. Accounts
    /// share 256 locks, which limits the memory.
    fn password_lock(&self, outside: &ExternalContext<'_>) -> Arc<TaskLock> {
        outside.kept.get_or_default(&storage_key(&self.account)[..LOANS.len() + 2])
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct LeasedLoan {
    pub loan: LoanId,
    pub set: String,
    pub issued: UnixTime,
    pub max_ttl: Duration,
    /// As in the loan's record. The settings with this URL stay until the lease ends.
    #[serde(default)]
    pub url: String,
}

impl LeasedLoan {
    /// See [`lowered_limit`]. A check-in ends the renewals of the lease.
    pub async fn lowered_max_ttl(&self, txn: &mut dyn MountTxn) -> Result<Option<Duration>> {
        if !self.loan.is_open(txn).await? {
            return Err(Error::invalid(format!("the account {:?} was checked in: check out again", self.loan.account)));
        }
        Ok(lowered_limit(self.max_ttl, library::require(txn, &self.set).await?.max_ttl))
    }
}

/// The intent to give an account a password for its borrower. The loan is stored already.
#[derive(Serialize, Deserialize)]
pub(super) struct CheckOut {
    pub lease: LeasedLoan,
    ttl: Duration,
}

impl CheckOut {
    pub async fn execute(self, outside: &mut ExternalContext<'_>) -> Result<ExternalResult> {
        let (note, id) = (self.attempt_note(), self.lease.loan.id.clone());
        let had_open_attempt = self.is_answered(outside) == Some(false);
        outside.kept.put(&note, Arc::new((id.clone(), false)));
        let done = self.set_password(outside).await;
        if !had_open_attempt && !matches!(done, Err(Error::Unknown(_) | Error::Conflict)) {
            outside.kept.put(&note, Arc::new((id, true)));
        }
        done
    }

    /// No client has received the new password, so it may stay.
    pub async fn roll_back(self, outside: &mut ExternalContext<'_>) -> Result<Vec<RecordWrite>> {
        let is_answered = self.is_answered(outside) == Some(true);
        let mut writes = release(outside.data, std::slice::from_ref(&self.lease.loan)).await?;
        if !writes.is_empty() && !is_answered {
            writes.push(self.lease.loan.rest(outside.now));
        }
        Ok(writes)
    }

    /// Returns the name, in the mount's memory, of the account's latest check-out and of whether that was answered.
    fn attempt_note(&self) -> String {
        account_key("answered/", &self.lease.loan.account)
    }

    /// Returns whether the directory has answered each attempt, so that none has a later effect; `None` if none is known.
    fn is_answered(&self, outside: &ExternalContext<'_>) -> Option<bool> {
        let note = outside.kept.get::<(String, bool)>(&self.attempt_note())?;
        (note.0 == self.lease.loan.id).then_some(note.1)
    }

    async fn set_password(self, outside: &mut ExternalContext<'_>) -> Result<ExternalResult> {
        let (loan, runtime) = (&self.lease.loan, outside.runtime);
        let lock = loan.password_lock(outside);
        let _turn = lock.lock().await;
        if !loan.is_open(outside.data).await? {
            return Err(Error::Unavailable("the account was released meanwhile".into()));
        }
        // Each run has its own password, because a password history would refuse a repetition.
        let config = config::load(outside.data).await?;
        let password = config.new_password(outside.data, &runtime.entropy, &runtime.offload).await?;
        let mut directory = Directory::open(outside).await?;
        let kept = outside.kept;
        let note_refusal = |_: &Error| kept.put(REFUSAL_NOTE, Arc::new(()));
        let dn = directory.require_user(&loan.account).await.inspect_err(note_refusal)?;
        directory.set_password(outside.data, &dn, &password).await.inspect_err(note_refusal)?;
        let data = json!({ "service_account_name": loan.account, "password": password }).as_object().cloned();
        let url = directory.url().to_string();
        let writes = Vec::from_iter(load(outside.data, &loan.account).await?.map(|stored| {
            let lent = Loan { dn: Some(dn), url: url.clone(), is_pending: false, ..stored };
            build_record_write(storage_key(&loan.account), &lent)
        }));
        let (ttl, max_ttl) = (self.ttl, self.lease.max_ttl);
        let secret = json!(LeaseSecret::Loan(LeasedLoan { url, ..self.lease }));
        let lease = NewLease { secret, ttl, max_ttl, renewable: true };
        Ok(ExternalResult { data, lease: Some(lease), writes, ..ExternalResult::default() })
    }
}

/// The intent to end loans before their leases.
#[derive(Serialize, Deserialize)]
pub(super) struct CheckIn {
    loans: Vec<LoanId>,
    is_forced: bool,
}

impl CheckIn {
    /// The loans stay open, and the next check-in must not make them available at once.
    pub async fn roll_back(self, outside: &mut ExternalContext<'_>) -> Result<Vec<RecordWrite>> {
        let mut writes = Vec::new();
        for loan in &self.loans {
            if loan.is_open(outside.data).await? && outside.data.get(&loan.resting_key()).await?.is_none() {
                writes.push(loan.rest(outside.now));
            }
        }
        Ok(writes)
    }

    pub async fn execute(self, outside: &mut ExternalContext<'_>) -> Result<ExternalResult> {
        let (mut directory, mut result, mut accounts) =
            (Directory::open(outside).await?, ExternalResult::default(), Vec::new());
        for loan in self.loans {
            let lock = loan.password_lock(outside);
            let _turn = lock.lock().await;
            if !loan.is_open(outside.data).await? {
                continue;
            }
            loan.end_at_former(outside).await?;
            // A missing account may have moved, and still work. So only an operator may give it up.
            let found = match self.is_forced {
                true => loan.find_entry(&mut directory, outside.data).await?,
                false => Some(loan.require_entry(&mut directory, outside.data).await?),
            };
            outside.data.confirm_reads().await?;
            match found {
                Some(dn) => directory.discard_password(outside, &dn).await?,
                None => {
                    result.warnings.push(format!("{:?} is not below userdn: its password is unchanged", loan.account))
                }
            }
            result.writes.push(build_deletion(storage_key(&loan.account)));
            accounts.push(loan.account);
        }
        Ok(ExternalResult { data: json!({ "check_ins": accounts }).as_object().cloned(), ..result })
    }
}

pub(super) fn storage_key(account: &str) -> String {
    account_key(LOANS, account)
}

pub(super) async fn load(txn: &mut dyn MountTxn, account: &str) -> Result<Option<Loan>> {
    record::get(txn, &storage_key(account)).await
}

/// Makes an account unavailable. `set` is a storage key.
pub(super) fn open(txn: &mut dyn MountTxn, account: &str, set: &str, id: String, borrower: Borrower) -> LoanId {
    Loan { id, set: set.into(), borrower, dn: None, url: String::new(), is_pending: false }.store(txn, account)
}

/// Returns a deletion for each of these loans that is still open.
pub(super) async fn release(txn: &mut dyn MountTxn, loans: &[LoanId]) -> Result<Vec<RecordWrite>> {
    let mut writes = Vec::new();
    for loan in loans {
        if loan.is_open(txn).await? {
            writes.push(build_deletion(storage_key(&loan.account)));
        }
    }
    Ok(writes)
}

pub(super) async fn check_out(call: Call<'_>, name: &str) -> Result<Effect> {
    let set = library::require(call.txn, name).await?;
    let ttl = min_nonzero(call.request.duration("ttl")?.unwrap_or_default(), set.ttl);
    // An account that the directory refuses must not be the choice of every attempt.
    let start = call.kept.get::<()>(REFUSAL_NOTE).map(|_| call.entropy.random_below(set.accounts.len().max(1) as u64));
    let (last, first) = set.accounts.split_at(start.unwrap_or(0) as usize);
    let mut is_resting = false;
    for account in first.iter().chain(last) {
        let resting = account_key(RESTING, account);
        if load(call.txn, account).await?.is_none() {
            let until: UnixTime = record::get(call.txn, &resting).await?.unwrap_or_default();
            if unless_future(until, call.now) > call.now {
                is_resting = true;
                continue;
            }
            call.txn.delete(&resting);
            let (id, key, borrower) = (call.entropy.uuid(), names::storage_key(SETS, name), Borrower::of(&call));
            let loan = Loan { id, set: key, borrower, dn: None, url: String::new(), is_pending: true }
                .store(call.txn, account);
            let lease =
                LeasedLoan { loan, set: name.into(), issued: call.now, max_ttl: set.max_ttl, url: String::new() };
            return Ok(Intent::CheckOut(CheckOut { lease, ttl }).into());
        }
    }
    Err(match is_resting {
        true => Error::Unavailable(
            "no service accounts available: an interrupted change may still reach the directory".into(),
        ),
        false => Error::invalid("no service accounts available: all accounts of this set are checked out"),
    })
}

/// Without names, checks in the only account that the caller may check in.
pub(super) async fn check_in(call: Call<'_>, name: &str, is_forced: bool) -> Result<Effect> {
    let set = library::require(call.txn, name).await?;
    let (named, caller) = (call.request.list(ACCOUNTS_FIELD)?.unwrap_or_default(), Borrower::of(&call));
    let (mut remaining, mut loans) = (set.normalized_accounts(), Vec::new());
    for account in if named.is_empty() { &set.accounts } else { &named } {
        if !remaining.remove(&normalize_account(account)) {
            return Err(Error::field(ACCOUNTS_FIELD, &format!("{account:?} is not in this set, or is named twice")));
        }
        let Some(loan) = load(call.txn, account).await?.filter(|loan| !loan.is_pending) else { continue };
        if is_forced || set.allows_any_check_in || loan.borrower.is_same(&caller) {
            loans.push(LoanId { account: account.clone(), id: loan.id });
        } else if !named.is_empty() {
            return Err(Error::invalid(format!("the account {account:?} was checked out by another client")));
        }
    }
    match loans.len() {
        0 => Ok(Response::data(json!({ "check_ins": [] })).into()),
        2.. if named.is_empty() => Err(Error::field(ACCOUNTS_FIELD, "several accounts are checked out: name them")),
        _ => Ok(Intent::CheckIn(CheckIn { loans, is_forced }).into()),
    }
}

pub(super) async fn read_status(call: Call<'_>, name: &str) -> Result<Response> {
    let mut data = Map::new();
    for account in library::require(call.txn, name).await?.accounts {
        let loan = load(call.txn, &account).await?;
        let mut status = json!({ "available": loan.is_none() });
        let Borrower { entity_id, token } = loan.map(|loan| loan.borrower).unwrap_or_default();
        for (field, text) in [("borrower_entity_id", entity_id), ("borrower_client_token", token)] {
            if !text.is_empty() {
                status[field] = text.into();
            }
        }
        data.insert(account, status);
    }
    Ok(Response::data(data.into()))
}
