//! Moves a mount into another namespace. Values are bound to their storage keys, so the job encrypts each again.
//!
//! The request disables the source, and creates the target with a new UUID; the target serves nothing yet. The job waits
//! for the source's leases and intents, which still change its data, and then copies the data. The mark keeps the source's
//! data from deletion. The last commit removes the mark and opens the target. So no later request can make the move fail,
//! and one that deletes the target's namespace has the same result as after the move.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::Core;
use crate::jobs::leases::has_leases;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::records::codec::{self, Record};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema::{self, Kind};
use holdfast_base::runtime::delay::hold_point;
use holdfast_node::lease::{self, MountId};
use holdfast_node::mounts::table::{Mount, read_mount};
use holdfast_node::state::UnsealedKeys;
use holdfast_node::state::reference_cursor::ReferenceCursor;
use holdfast_raft::barrier::BarrierTxn;

/// The mark of a transfer, under the UUID of the source.
#[derive(Serialize, Deserialize)]
struct MountTransfer {
    source_namespace: u32,
    target_namespace: u32,
    target: MountId,
    /// The next key to copy, relative to the mount.
    position: Vec<u8>,
}

impl Record for MountTransfer {
    const NAME: &'static str = "mark of a mount's move between namespaces";
}

pub(super) fn mark_key(source: &MountId) -> Bytes {
    [&mark_prefix()[..], source.as_slice()].concat().into()
}

pub(super) fn mark_prefix() -> Bytes {
    schema::key(Kind::Pending, b"mount-transfer/")
}

/// Writes both mounts and the mark. The caller has the tables of both namespaces in the read set.
pub(crate) async fn begin_transfer(core: &Core, txn: &mut BarrierTxn, source: &Mount, target: Mount) -> Result<()> {
    // Nobody can repair the mount's connection during the move.
    let retries = [lease::keys::mount_prefix(Kind::LeaseRetry, &source.uuid).to_vec()];
    let has_retries = core.raft.state().are_prefixes_empty(vec![retries]).await? != [true];
    if source.upgrading || has_retries || core.mounts.has_intents(&source.uuid).await? {
        return Err(Error::invalid(format!(
            "\"{}\" has an unfinished upgrade, revocation or change in another service: move it when that has ended",
            source.path
        )));
    }
    check_record_sizes(core, source).await?;
    core.access.uses.note_copied_mount(&target);
    let (source_namespace, target_namespace) = (source.namespace, target.namespace);
    let mark = MountTransfer { source_namespace, target_namespace, target: target.uuid, position: Vec::new() };
    txn.put_record(mark_key(&source.uuid), &mark);
    Mount { disabling: true, ..source.clone() }.store(&mut txn.enter(NamespaceId::new(source_namespace)))?;
    target.with_moving(true).store(&mut txn.enter(NamespaceId::new(target_namespace)))
}

/// Refuses a mount whose copy or upgrade would never end, because `max_entry_size` was lowered after one of its writes.
pub(crate) async fn check_record_sizes(core: &Core, source: &Mount) -> Result<()> {
    /// Space for the conditions of the commit.
    const OVERHEAD: usize = 128;
    let mut pages = core.raft.state().pages(&schema::mount_prefix(source.namespace, &source.uuid));
    while let Some(page) = pages.records().await? {
        let largest = page.iter().map(|(key, stored)| key.len() + stored.value.len() + OVERHEAD).max().unwrap_or(0);
        if largest > core.raft.entry_bytes_max() {
            return Err(Error::invalid(format!(
                "\"{}\" has a record that needs {largest} bytes: raise max_entry_size or delete it first",
                source.path
            )));
        }
    }
    Ok(())
}

/// Takes one step, and returns the pause before the next one.
pub(super) async fn continue_transfer(
    core: &Core,
    unsealed: &UnsealedKeys,
    term: u64,
    source: &MountId,
    page: usize,
) -> Result<Option<Duration>> {
    // Unlike other jobs, the copy must not use the disk's reserve.
    let (key, mut txn) = (mark_key(source), core.state.begin_in(unsealed, NamespaceId::ROOT));
    txn.raw_txn().bind_to_term(term);
    let Some(stored) = txn.get(&key).await? else { return Ok(None) };
    let mut mark: MountTransfer = codec::decode(&key, &stored)?;
    let mut txn = txn.in_namespace(NamespaceId::new(mark.target_namespace));
    if let Some(target) = read_mount(&mut txn, &mark.target).await?.filter(|target| !target.disabling) {
        if core.mounts.has_intents(source).await? || has_leases(core, source).await? {
            return Ok(Some(core.runtime.limits.job_pause));
        }
        hold_point("mount-copy").await;
        if copy_page(core, &mut txn, source, &mut mark, page).await? {
            txn.put_record(key, &mark);
            core.state.commit(txn).await?;
            return Ok(Some(Duration::ZERO));
        }
        // The job that indexes old records may have passed the target before they arrived.
        if !core.mounts.describe(&target).reference_indexes.is_empty()
            && !ReferenceCursor::load(&mut txn).await?.is_complete
        {
            ReferenceCursor::default().store(&mut txn);
        }
        target.with_moving(false).store(&mut txn)?;
    }
    txn.raw_txn().allow_disk_reserve();
    txn.delete(key);
    core.state.commit(txn).await?;
    Ok(None)
}

/// Returns whether there was anything to copy.
async fn copy_page(
    core: &Core,
    txn: &mut BarrierTxn,
    source: &MountId,
    mark: &mut MountTransfer,
    page: usize,
) -> Result<bool> {
    let source = schema::mount_prefix(mark.source_namespace, source);
    let target = schema::mount_prefix(mark.target_namespace, &mark.target);
    let from = [source.as_slice(), mark.position.as_slice()].concat();
    let keys = core.raft.state().keys(&from, &schema::prefix_end(&source), page).await?;
    let mut bytes = 0;
    for key in &keys {
        // Nobody changes the source, and a check of its key would take space in the log entry.
        let (_, value) = txn.scan_untracked(key, &schema::key_after(key), 1).await?.pop().ok_or(Error::Conflict)?;
        let (name, size) = (&key[source.len()..], key.len() + value.len());
        let copy = Bytes::from([target.as_slice(), name].concat());
        // One value may fill a whole log entry, and leave no space for the mark.
        match size > core.raft.entry_bytes_max() / 4 {
            true => txn.put_in_prior_commit(copy, &value),
            false => txn.put(copy, &value),
        }
        mark.position = schema::key_after(name);
        bytes += size;
        if bytes > core.runtime.limits.upgrade_page_bytes {
            break;
        }
    }
    Ok(!keys.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes() {
        let mark = MountTransfer { source_namespace: 2, target_namespace: 3, target: [7; 16], position: vec![4] };
        codec::assert_stored_as(&mark, &format!("010203{}0104", "07".repeat(16)));
    }
}
