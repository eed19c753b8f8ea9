//! A rollback keeps the present passwords of the database accounts that the backup has too.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::BoxFuture;

use super::config::{self, CONFIGS, Connection, ROOTS, RootPassword};
use super::role::{self, ROLES, STATIC_ROLES, StaticRole};
use holdfast_backend::logical::Result;
use holdfast_backend::rollback::{RecordClass, RecordClasses, RecordMerge};
use holdfast_backend::{MountCache, MountTxn, json};

const STATIC_PASSWORDS: &str = "static-passwords/";

pub(super) const CLASSES: RecordClasses = &[
    (CONFIGS, RecordClass::Mixed(merge_connection)),
    (ROOTS, RecordClass::Mixed(merge_root_password)),
    (STATIC_PASSWORDS, RecordClass::Mixed(merge_static_password)),
    (STATIC_ROLES, RecordClass::Data),
    (ROLES, RecordClass::Data),
    ("locks/", RecordClass::Data),
];

/// A later connection stays so that its leases can end, but serves no role.
fn merge_connection(mut merge: RecordMerge<'_>) -> BoxFuture<'_, Result<()>> {
    Box::pin(async move {
        if let (None, Some(later)) = merge.load::<Connection>().await? {
            json::put(merge.past, merge.key, &Connection { allowed_roles: Vec::new(), ..later });
        }
        Ok(())
    })
}

/// A password that a client wrote is a setting. A rotated one exists nowhere else.
fn merge_root_password(mut merge: RecordMerge<'_>) -> BoxFuture<'_, Result<()>> {
    Box::pin(async move {
        let key = config::connection_key(&merge.key[ROOTS.len()..]);
        let Some(then) = json::get::<Connection>(merge.past, &key).await? else { return merge.take_present().await };
        let Some(now) = json::get::<Connection>(merge.present, &key).await? else { return Ok(()) };
        let (past, Some(present)) = merge.load::<RootPassword>().await? else { return Ok(()) };
        let has_rotated = present.former.is_some() || present.next.is_some();
        let (is_same_user, is_same_url) = ((then.kind, then.username) == (now.kind, now.username), then.url == now.url);
        if is_same_user && is_same_url && has_rotated {
            return merge.take_present().await;
        }
        if has_rotated {
            merge.report_loss();
        }
        // Nobody knows which of the passwords the database has, so a refused login tries the others.
        if let Some(mut past) = past.filter(|_| is_same_user && (is_same_url || has_rotated)) {
            present.unconfirmed.iter().rev().chain([&present.password]).for_each(|other| past.add_unconfirmed(other));
            json::put(merge.past, merge.key, &past);
        }
        Ok(())
    })
}

/// A password follows its user, whose role may have another name at present.
fn merge_static_password(mut merge: RecordMerge<'_>) -> BoxFuture<'_, Result<()>> {
    Box::pin(async move {
        let key = role::static_role_key(&merge.key[STATIC_PASSWORDS.len()..]);
        let [then, now] = [json::get(merge.past, &key).await?, json::get(merge.present, &key).await?]
            .map(|role| role.map(account_of));
        if then.is_some() && then == now {
            return merge.take_present().await;
        }
        if let Some(then) = then
            && let Some(name) = roles_by_account(merge.present, merge.cache, "present").await?.get(&then)
            && let Some(password) = merge.present.get(&role::static_password_key(name)).await?
        {
            merge.past.put(merge.key, &password);
        }
        if let Some(now) = now
            && !roles_by_account(merge.past, merge.cache, "past").await?.contains_key(&now)
        {
            merge.report_loss();
        }
        Ok(())
    })
}

/// The connection, the user, and the statements if they name its host: in MySQL, another host means another user.
type Account = (String, String, Option<Vec<String>>);

fn account_of(role: StaticRole) -> Account {
    (
        role.database,
        role.username,
        Some(role.rotation).filter(|statements| super::mysql::has_specific_hosts(statements)),
    )
}

/// Reads the static roles of one side only once, however many were renamed.
async fn roles_by_account(
    txn: &mut dyn MountTxn,
    cache: &MountCache,
    side: &str,
) -> Result<Arc<BTreeMap<Account, String>>> {
    if let Some(known) = cache.get(side) {
        return Ok(known);
    }
    let mut roles = BTreeMap::new();
    for (name, stored) in txn.records(STATIC_ROLES, "", usize::MAX).await? {
        roles.insert(account_of(json::decode(STATIC_ROLES, &stored)?), name);
    }
    Ok(cache.get_or_make(side, || roles))
}
