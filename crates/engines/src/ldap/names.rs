//! The names of roles and sets, and the owner of each existing account. Two owners would replace each other's passwords.

use futures_util::future::BoxFuture;
use sha2::{Digest, Sha256};

use super::loan;
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_backend::{Call, MountTxn, fields, json};

/// Folder with the path of the static role or set of each account.
pub(super) const OWNERS: &str = "owners/";

/// Returns the storage key of a role or set. Their names ignore case.
pub(super) fn storage_key(folder: &str, name: &str) -> String {
    format!("{folder}{}", name.to_lowercase())
}

/// A name may have folders. It becomes a part of distinguished names, so it has no character that has a meaning there.
pub(super) fn check_name(name: &str) -> Result<()> {
    let is_plain =
        |part: &str| !part.is_empty() && part.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
    match fields::check_write_path(name)?.split('/').all(is_plain) {
        true => Ok(()),
        false => Err(Error::field("name", "expected letters, digits and the characters - _ . /")),
    }
}

pub(super) fn exists<'a>(call: Call<'a>, folder: &str) -> BoxFuture<'a, Result<bool>> {
    let key = storage_key(folder, call.params.first().copied().unwrap_or_default());
    Box::pin(async move { Ok(call.txn.get(&key).await?.is_some()) })
}

pub(super) async fn list(call: Call<'_>, folder: &str, below: &str) -> Result<Response> {
    fields::serve_list(call, folder, &below.to_lowercase()).await
}

/// Returns a form of a user name or distinguished name that is equal for its usual spellings. Directories ignore case,
/// repeated spaces, and spaces around the separators.
pub(super) fn normalize_account(account: &str) -> String {
    let parts = account.split([',', '=']).map(|part| part.split_whitespace().collect::<Vec<_>>().join(" "));
    parts.collect::<Vec<_>>().join(",").to_lowercase()
}

/// Returns the storage key of an account, whose name may have any length and any character.
pub(super) fn account_key(folder: &str, account: &str) -> String {
    format!("{folder}{}", hex::encode(Sha256::digest(normalize_account(account))))
}

/// Refuses an account that a static role, a set or a borrower has. A set may take over its own reservations, so that a client can
/// repeat an interrupted write.
pub(super) async fn check_unowned(txn: &mut dyn MountTxn, account: &str, claimant: &str) -> Result<()> {
    if let Some(owner) = json::get::<String>(txn, &account_key(OWNERS, account)).await? {
        return Err(Error::invalid(format!("the account {account:?} belongs to {owner} already")));
    }
    match loan::load(txn, account).await?.filter(|loan| !loan.is_reservation_of(claimant)) {
        Some(_) => Err(Error::invalid(format!("the account {account:?} is checked out, or is being added to a set"))),
        None => Ok(()),
    }
}
