//! Deletes the content of a deleted namespace. No request can add to it, because each has the namespace's record in its
//! read set.
//!
//! The job disables all mounts, so each ends its leases on its own, and a database that is down holds back only its mount.
//! Every commit reads the mark of the deletion: after the mark, a new namespace can get the same number.

use std::time::Duration;

use crate::Core;
use crate::jobs::mounts::store_disabled;
use crate::jobs::tokens::revoke_namespace_tokens;
use holdfast_backend::logical::Result;
use holdfast_base::records::codec;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema::{self, Kind};
use holdfast_node::identity::upper_members;
use holdfast_node::mounts::table::{Mount, MountClass};
use holdfast_node::namespace::{NamespaceRecord, keys};
use holdfast_node::state::UnsealedKeys;
use holdfast_node::state::policies::{StoredPolicy, expiry_key_in};
use holdfast_node::state::policy_references::update_references;
use holdfast_raft::barrier::BarrierTxn;

/// Policies in one step. Each may be as large as a log entry.
const POLICIES_PAGE: usize = 16;

/// Returns the last record of a namespace whose deletion is unfinished.
pub(crate) async fn find_deleted(txn: &mut BarrierTxn, id: NamespaceId) -> Result<Option<NamespaceRecord>> {
    let key = keys::deletion(id);
    Ok(txn.get(&key).await?.map(|stored| codec::decode(&key, &stored)).transpose()?)
}

/// Takes one step, and returns the pause before the next one.
pub(super) async fn continue_deletion(
    core: &Core,
    unsealed: &UnsealedKeys,
    term: u64,
    id: NamespaceId,
    page: usize,
) -> Result<Option<Duration>> {
    let mut txn = core.state.begin_job(unsealed, id, term);
    let Some(record) = find_deleted(&mut txn, id).await?.filter(|_| !id.is_root()) else { return Ok(None) };
    let is_busy = disable_mounts(core, unsealed, &mut txn, page).await?
        || revoke_namespace_tokens(core, unsealed, &mut txn, page).await?
        || upper_members::remove_next(&mut txn).await?
        || delete_policies(&mut txn, page.min(POLICIES_PAGE)).await?;
    let mounts = [Kind::Mount as u8];
    if !is_busy && !txn.scan_keys(&mounts, &schema::prefix_end(&mounts), 1).await?.is_empty() {
        return Ok(Some(core.runtime.limits.job_pause));
    }
    if is_busy || delete_other_records(core, &mut txn, page).await? {
        core.state.commit(txn).await?;
        return Ok(Some(Duration::ZERO));
    }
    record.finish_deletion(&mut txn);
    core.state.commit(txn).await?;
    tracing::info!(namespace = record.path, id = record.public_id, "finished the deletion of a namespace");
    Ok(None)
}

async fn disable_mounts(core: &Core, unsealed: &UnsealedKeys, txn: &mut BarrierTxn, page: usize) -> Result<bool> {
    let router = core.mounts.table_of(unsealed, txn.namespace()).await?;
    for found in router.all(MountClass::Secret).chain(router.all(MountClass::Auth)).take(page) {
        txn.expect_revision(&found.record.key(), found.revision);
        // With its description, the record may fill a whole log entry.
        store_disabled(core, txn, Mount { description: String::new(), ..Mount::clone(&found.record) })?;
    }
    Ok(!txn.is_read_only())
}

/// Deletes policies with their index entries, and then their history.
async fn delete_policies(txn: &mut BarrierTxn, page: usize) -> Result<bool> {
    let (all, namespace) = ([Kind::Policy as u8], txn.namespace());
    for (key, stored) in txn.scan_untracked(&all, &schema::prefix_end(&all), page).await? {
        let policy: StoredPolicy = codec::decode(&key, &stored)?;
        if let Some(at) = policy.expires {
            txn.delete(expiry_key_in(namespace, at, &policy.name));
        }
        update_references(txn, Some(&policy), None);
        txn.delete(key);
    }
    if txn.is_read_only() {
        let history = schema::key(Kind::Setting, schema::POLICY_HISTORY.as_bytes());
        for key in txn.scan_keys(&history, &schema::prefix_end(&history), page as u32).await? {
            txn.delete(key);
        }
    }
    Ok(!txn.is_read_only())
}

async fn delete_other_records(core: &Core, txn: &mut BarrierTxn, page: usize) -> Result<bool> {
    for kind in [Kind::Data, Kind::Lease, Kind::TokenRole] {
        let prefix = schema::key(kind, &txn.namespace().number().to_be_bytes());
        for key in core.raft.state().keys(&prefix, &schema::prefix_end(&prefix), page).await? {
            txn.delete(key);
        }
    }
    Ok(!txn.is_read_only())
}
