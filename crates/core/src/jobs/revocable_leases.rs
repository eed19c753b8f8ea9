//! Nobody can repair the settings of a mount that is disabled, or that has moved to another namespace. So both steps first
//! check that the mount can still revoke its leases.

use std::collections::BTreeSet;

use crate::Core;
use holdfast_backend::MountTxn;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema::{self, Kind};
use holdfast_node::lease::{keys, store};
use holdfast_node::mounts::table::{Mount, MountClass};
use holdfast_node::mounts::view::MountView;
use holdfast_node::state::UnsealedKeys;
use holdfast_raft::barrier::BarrierTxn;

/// Refuses a mount that lacks a setting which one of its leases needs. The settings join the read set of `txn`.
pub(crate) async fn check_leases_revocable(
    core: &Core,
    unsealed: &UnsealedKeys,
    txn: &mut BarrierTxn,
    mount: &Mount,
) -> Result<()> {
    for setting in needed_settings(core, unsealed, mount).await? {
        let mut txn = txn.enter(NamespaceId::new(mount.namespace));
        if MountView::new(&mut txn, mount.namespace, &mount.uuid).get(&setting).await?.is_none() {
            let path = &mount.path;
            return Err(Error::invalid(format!(
                "cannot revoke the leases of \"{path}\", because {path}{setting} was deleted: write it again, or remove \
                 the accounts yourself and run `vault lease revoke -force -prefix {path}`"
            )));
        }
    }
    Ok(())
}

async fn needed_settings(core: &Core, unsealed: &UnsealedKeys, mount: &Mount) -> Result<BTreeSet<String>> {
    let mut settings = BTreeSet::new();
    let Some(backend) = core.mounts.backend(mount).filter(|_| mount.class == MountClass::Secret) else {
        return Ok(settings);
    };
    // A failed revocation moves its lease from the first index to the second.
    for index in [Kind::LeaseDue, Kind::LeaseRetry] {
        let mut from = keys::mount_prefix(index, &mount.uuid).to_vec();
        let to = schema::prefix_end(&from);
        loop {
            let page = core.raft.state().keys(&from, &to, core.runtime.limits.leases_page).await?;
            let Some(last) = page.last() else { break };
            from = schema::key_after(last);
            let ids: Vec<&str> = page.iter().filter_map(|key| Some(keys::parse_schedule_key(key)?.2)).collect();
            // All leases together would not fit into the read set of the request.
            let mut reads = core.state.begin_in(unsealed, NamespaceId::new(mount.namespace));
            reads.prefetch(ids.iter().copied().map(keys::record_key).collect()).await?;
            for id in ids {
                let Some(lease) = store::get(&mut reads, id).await? else { continue };
                let secret = serde_json::from_slice(&lease.secret).unwrap_or_default();
                let Some(setting) = backend.leases().revocation_setting(&secret) else { return Ok(settings) };
                settings.insert(setting);
            }
        }
    }
    Ok(settings)
}
