//! Adds the records of earlier releases and of imports to each [`ReferenceIndex`], one namespace after another.

use std::collections::BTreeMap;

use crate::Core;
use crate::jobs::mount_transfer;
use crate::request::oidc_references;
use holdfast_backend::logical::Result;
use holdfast_backend::reference_index::ReferenceIndex;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema;
use holdfast_node::mounts::table::{Mount, MountClass};
use holdfast_node::mounts::view::MountView;
use holdfast_node::namespace::keys;
use holdfast_node::state::reference_cursor::{CLUSTER_VERSION, ReferenceCursor};
use holdfast_node::state::{UnsealedKeys, policy_references};
use holdfast_raft::barrier::BarrierTxn;

/// Indexes at most `page` records. Returns whether there was any work.
pub(super) async fn index_references(core: &Core, unsealed: &UnsealedKeys, term: u64, page: usize) -> Result<bool> {
    if core.raft.cluster_version() < CLUSTER_VERSION {
        return Ok(false);
    }
    let mut txn = core.state.begin_job(unsealed, NamespaceId::ROOT, term);
    let cursor = ReferenceCursor::load(&mut txn).await?;
    if cursor.is_complete {
        return Ok(false);
    }
    let mut txn = txn.in_namespace(NamespaceId::new(cursor.namespace));
    let next = match index_page(core, unsealed, &mut txn, &cursor, page).await? {
        Some(next) => Some(next),
        None => after_namespace(core, &mut txn).await?,
    };
    // The records of a moving mount are in no table. Its last step lets the job begin again.
    let Some(next) = next else { return Ok(false) };
    txn.raw_txn().require_cluster_version(CLUSTER_VERSION);
    next.store(&mut txn);
    core.state.commit(txn).await.map(|()| true)
}

/// Returns the next position in the transaction's namespace; `None` at its end. The namespace and each mount join the read set,
/// so that no entry outlives their deletion.
async fn index_page(
    core: &Core,
    unsealed: &UnsealedKeys,
    txn: &mut BarrierTxn,
    cursor: &ReferenceCursor,
    mut page: usize,
) -> Result<Option<ReferenceCursor>> {
    let namespace = txn.namespace();
    if !namespace.is_root() && txn.get(&keys::record(namespace)).await?.is_none() {
        return Ok(None);
    }
    let router = core.mounts.table_of(unsealed, namespace).await?;
    let policies = &policy_references::INDEX;
    let mut indexes = BTreeMap::from([(([0; 16], policies.entries), (policies, None))]);
    for found in router.all(MountClass::Secret).chain(router.all(MountClass::Auth)) {
        for index in indexes_of(core, &found.record) {
            indexes.insert((found.record.uuid, index.entries), (index, Some(found)));
        }
    }
    let position = (cursor.index.0, cursor.index.1.as_str());
    for ((uuid, entries), (index, mount)) in indexes.into_iter().filter(|(place, _)| *place >= position) {
        let after = if (uuid, entries) == position { cursor.after.as_str() } else { "" };
        let mut view = match mount {
            Some(found) => {
                txn.expect_revision(&found.record.key(), found.revision);
                MountView::new(txn, namespace.number(), &uuid)
            }
            None => MountView::of_namespace(txn),
        };
        let mut names = if page > 0 { index.add_page(&mut view, after, page).await? } else { Vec::new() };
        if names.len() == page {
            let (index, after) = ((uuid, entries.to_string()), names.pop().unwrap_or_default());
            return Ok(Some(ReferenceCursor { index, after, ..cursor.clone() }));
        }
        page -= names.len().max(1);
    }
    Ok(None)
}

/// Returns the position after the transaction's namespace; `None` if the job must wait.
async fn after_namespace(core: &Core, txn: &mut BarrierTxn) -> Result<Option<ReferenceCursor>> {
    let (from, to) = (schema::key_after(&keys::record(txn.namespace())), schema::prefix_end(&keys::record_prefix()));
    if let Some(number) = core.raft.state().keys(&from, &to, 1).await?.first().and_then(|key| key.last_chunk()) {
        return Ok(Some(ReferenceCursor { namespace: u32::from_be_bytes(*number), ..ReferenceCursor::default() }));
    }
    let marks = mount_transfer::mark_prefix();
    let transfers = txn.scan_keys(&marks, &schema::prefix_end(&marks), 1).await?;
    Ok(transfers.is_empty().then(ReferenceCursor::complete))
}

fn indexes_of(core: &Core, mount: &Mount) -> &'static [ReferenceIndex] {
    if mount.kind == "identity" { &oidc_references::ALL } else { core.mounts.describe(mount).reference_indexes }
}
