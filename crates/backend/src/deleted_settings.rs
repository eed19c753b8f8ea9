//! Keeps a deleted connection or role, hidden from clients, as long as a lease needs it for its revocation. A refusal of the
//! deletion would break `terraform destroy`.

use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::intent::decode;
use crate::logical::{Response, Result};
use crate::{Call, ExternalContext, Leases, MountTxn, json as record};
use holdfast_base::limits;
use holdfast_base::runtime::UnixTime;

pub const FOLDER: &str = "deleted/";

/// A check may read all leases of the mount. Before the first one, the requests that were under way have ended.
const CHECK_INTERVAL: Duration = limits::OUTSIDE_EFFECT.saturating_mul(2);

#[derive(Serialize, Deserialize)]
struct DeletedSetting {
    setting: Value,
    next_check: UnixTime,
}

/// `key` is that of [`Leases::revocation_setting`] or [`Leases::uses_deleted_role`].
pub fn storage_key(key: &str) -> String {
    format!("{FOLDER}{key}")
}

pub fn keep(call: &mut Call<'_>, key: &str, setting: &impl Serialize) {
    let deleted = DeletedSetting { setting: json!(setting), next_check: call.now.plus(CHECK_INTERVAL) };
    record::put(call.txn, &storage_key(key), &deleted);
}

/// Returns the key of the connection that has named this address before it got another one.
pub fn former_key(address: &str) -> String {
    format!("former/{}", hex::encode(Sha256::digest(address.trim_end_matches('/'))))
}

/// Keeps a connection for its leases if it gets another address. That may lead to a copy, so that their accounts exist at both.
pub fn keep_if_moved(call: &mut Call<'_>, setting: &impl Serialize, address: &str, new_address: &str) {
    if !address.is_empty() && former_key(address) != former_key(new_address) {
        keep(call, &former_key(address), setting);
    }
}

/// Returns the connection that has had this address. A staging copy has left it to spare the accounts of production.
pub async fn load_former<T: DeserializeOwned>(outside: &mut ExternalContext<'_>, address: &str) -> Result<Option<T>> {
    if outside.is_inherited { Ok(None) } else { load(outside.data, &former_key(address)).await }
}

/// A former server keeps no lease while it is out of service, because after a failover it never returns.
pub fn log_unreached_former(address: &str) {
    tracing::warn!(
        address,
        "a former server of a connection is out of service: if it returns, remove the revoked accounts there"
    );
}

pub async fn load<T: DeserializeOwned>(txn: &mut dyn MountTxn, key: &str) -> Result<Option<T>> {
    let deleted: Option<DeletedSetting> = record::get(txn, &storage_key(key)).await?;
    deleted.map(|deleted| decode(&deleted.setting)).transpose()
}

/// Serves the deletion of the setting whose key is the path of the request.
pub async fn serve_delete(mut call: Call<'_>) -> Result<Response> {
    let key = call.path;
    if let Some(setting) = record::get::<Value>(call.txn, key).await? {
        keep(&mut call, key, &setting);
        call.txn.delete(key);
    }
    Ok(Response::empty())
}

/// Returns a setting for a revocation: the present one, or else the deleted one.
pub async fn load_present_or_deleted<T: DeserializeOwned>(txn: &mut dyn MountTxn, key: &str) -> Result<Option<T>> {
    if let Some(present) = txn.get(key).await? {
        return record::decode(key, &present).map(Some);
    }
    load(txn, key).await
}

pub async fn are_none_left(txn: &mut dyn MountTxn) -> Result<bool> {
    Ok(txn.list(FOLDER, "", 1).await?.is_empty())
}

/// Checks one setting that is due, and removes it unless it is needed. Returns whether there was one.
pub async fn remove_next_unneeded(call: Call<'_>, leases: &impl Leases) -> Result<bool> {
    for key in call.txn.scan(FOLDER, "", call.limits.list_page).await? {
        let deleted: Option<DeletedSetting> = record::get(call.txn, &storage_key(&key)).await?;
        let Some(deleted) = deleted.filter(|deleted| deleted.next_check <= call.now) else { continue };
        let needs_setting = |secret: &Value| {
            decode(secret).is_ok_and(|secret| {
                leases.revocation_setting(&secret).as_ref() == Some(&key) || leases.uses_deleted_role(&secret, &key)
            })
        };
        if call.txn.has_intent_or_lease(&needs_setting).await? {
            let next_check = call.now.plus(CHECK_INTERVAL);
            record::put(call.txn, &storage_key(&key), &DeletedSetting { next_check, ..deleted });
        } else {
            call.txn.delete(&storage_key(&key));
        }
        return Ok(true);
    }
    Ok(false)
}
