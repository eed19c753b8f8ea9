//! Nobody can repair the settings of a mount that is disabled, or that has moved to another namespace. So both steps first
//! check that the mount can still revoke its leases. An import, or a deletion by an earlier release, may have left them
//! without their setting.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::Core;
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::{MountTxn, deleted_settings};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_node::lease::store;
use holdfast_node::mounts::table::{Mount, MountClass};
use holdfast_node::mounts::view::MountView;
use holdfast_raft::barrier::BarrierTxn;

/// Refuses a mount that lacks a setting which one of its leases needs. The settings join the read set of `txn`.
pub(crate) async fn check_leases_revocable(core: &Core, txn: &mut BarrierTxn, mount: &Mount) -> Result<()> {
    let Some(backend) = core.mounts.backend(mount).filter(|_| mount.class == MountClass::Secret) else {
        return Ok(());
    };
    let (mut txn, mut settings) = (txn.enter(NamespaceId::new(mount.namespace)), BTreeSet::new());
    // If one secret needs no setting, none does.
    let needs_none =
        |secret: &Value| backend.leases().revocation_setting(secret).map(|it| settings.insert(it)).is_none();
    store::any_secret(&mut txn, &mount.uuid, needs_none).await?;
    let mut view = MountView::new(&mut txn, mount.namespace, &mount.uuid);
    for setting in settings {
        if view.get(&setting).await?.is_none() && view.get(&deleted_settings::storage_key(&setting)).await?.is_none() {
            let path = &mount.path;
            return Err(Error::invalid(format!(
                "cannot revoke the leases of \"{path}\", because {path}{setting} was deleted: write it again, or remove \
                 the accounts yourself and run `vault lease revoke -force -prefix {path}`"
            )));
        }
    }
    Ok(())
}
