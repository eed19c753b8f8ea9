//! A rollback keeps the present passwords of the database accounts that the backup has too.

use futures_util::future::BoxFuture;

use super::config::{self, CONFIGS, Connection};
use super::role::{ROLES, STATIC_ROLES, StaticRole};
use crate::rotation::root_password::{self, ROOTS};
use crate::rotation::static_password::{self, STATIC_PASSWORDS};
use holdfast_backend::json;
use holdfast_backend::logical::Result;
use holdfast_backend::rollback::{RecordClass, RecordClasses, RecordMerge};

pub(super) const CLASSES: RecordClasses = &[
    (CONFIGS, RecordClass::Mixed(merge_connection)),
    (ROOTS, RecordClass::Mixed(merge_root_password)),
    (STATIC_PASSWORDS, RecordClass::Mixed(static_password::merge::<StaticRole>)),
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

fn merge_root_password(mut merge: RecordMerge<'_>) -> BoxFuture<'_, Result<()>> {
    Box::pin(async move {
        match merge.past.get(&config::connection_key(&merge.key[ROOTS.len()..])).await? {
            None => merge.take_present().await,
            Some(_) => root_password::merge::<Connection>(merge).await,
        }
    })
}
