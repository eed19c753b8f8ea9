//! Copies a mount from the loaded snapshot, and encrypts its data again under a new UUID: the deletion of the old UUID's
//! data may still run.
//!
//! The request writes a mark, and every commit of the job reads it. The last commit replaces the mark by the mount. If
//! the copy cannot be finished, a disabled mount replaces the mark, and the job for such mounts deletes the data. So a
//! mount appears whole or leaves nothing.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::Core;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::limits::MOUNTS_MAX;
use holdfast_base::records::codec::{self, Record};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema::{self, Kind};
use holdfast_base::runtime::delay::hold_point;
use holdfast_base::runtime::failpoint::{mark, plant};
use holdfast_node::mounts::table::Mount;
use holdfast_node::namespace::{self, IndexedMount};
use holdfast_node::state::UnsealedKeys;
use holdfast_raft::barrier::BarrierTxn;

/// The mark of the one mount that is being recovered.
#[derive(Clone, Serialize, Deserialize)]
pub struct MountRecovery {
    pub snapshot_id: String,
    /// UUID of the mount in the snapshot.
    source: [u8; 16],
    /// The encoded record of the new mount, which has formats of its own.
    mount: Vec<u8>,
    /// The next key to copy, relative to the mount.
    position: Vec<u8>,
    pub copied_records: u64,
}

impl Record for MountRecovery {
    const NAME: &'static str = "mark of a mount's recovery";
}

impl MountRecovery {
    /// Writes the mark, which starts the job.
    pub(crate) async fn begin(txn: &mut BarrierTxn, snapshot_id: &str, source: [u8; 16], mount: &Mount) -> Result<()> {
        if MountRecovery::load(txn).await?.is_some() {
            return Err(Error::Unavailable("a mount is being recovered: try again when that has ended".into()));
        }
        let (snapshot_id, mount) = (snapshot_id.to_string(), mount.encode());
        txn.put_record(
            mark_key(),
            &MountRecovery { snapshot_id, source, mount, position: Vec::new(), copied_records: 0 },
        );
        Ok(())
    }

    pub async fn load(txn: &mut BarrierTxn) -> Result<Option<MountRecovery>> {
        let key = mark_key();
        Ok(txn.get(&key).await?.map(|stored| codec::decode(&key, &stored)).transpose()?)
    }

    pub fn mount(&self) -> Result<Mount> {
        Ok(Mount::decode(&mark_key(), &self.mount)?)
    }
}

fn mark_key() -> Bytes {
    schema::key(Kind::Pending, b"mount-recovery")
}

/// Checks that a mount can be added at `path`. The mount table joins the read set.
pub(crate) async fn check_room(core: &Core, txn: &mut BarrierTxn, path: &str) -> Result<()> {
    let router = core.mounts.table_in_txn(txn).await?;
    router.check_free(path)?;
    check_no_namespace(txn, path).await?;
    if router.count() >= MOUNTS_MAX as usize {
        return Err(Error::invalid(format!("there are already {MOUNTS_MAX} mounts, which is the maximum")));
    }
    Ok(())
}

/// Checks that the path of a mount does not begin with the name of a child namespace, also at the commit.
pub(crate) async fn check_no_namespace(txn: &mut BarrierTxn, path: &str) -> Result<()> {
    let name = path.split('/').next().unwrap_or_default();
    let key = namespace::keys::child(txn.namespace(), name);
    match txn.get(&key).await? {
        Some(_) => Err(Error::invalid(format!("existing mount at {name}/: this is the path of a namespace"))),
        None => Ok(()),
    }
}

/// Copies at most `page` records, or ends the recovery. Returns whether there was one.
pub(crate) async fn continue_recovery(core: &Core, unsealed: &UnsealedKeys, term: u64, page: usize) -> Result<bool> {
    let mut reader = core.state.begin_in(unsealed, NamespaceId::ROOT);
    let Some(recovery) = MountRecovery::load(&mut reader).await? else { return Ok(false) };
    if recovery.copied_records > 0 {
        hold_point("mount-copy").await;
    }
    let mount = recovery.mount()?;
    // Unlike other jobs, the copy must not use the disk's reserve.
    let [copying, mut ending] = [(); 2].map(|()| {
        let mut txn = core.state.begin_in(unsealed, NamespaceId::new(mount.namespace));
        txn.raw_txn().bind_to_term(term);
        txn.raw_txn().bind_to_epoch(reader.raw_txn().epoch());
        txn.raw_txn().expect_reads_of(reader.raw_txn());
        txn
    });
    let error = match copy_page(core, unsealed, copying, recovery.clone(), &mount, page).await {
        Err(error @ (Error::Invalid(_) | Error::Internal(_))) => error,
        Err(error @ Error::EntryTooLarge) if page == 1 => error,
        outcome => return outcome.map(|()| true),
    };
    mark("mount-recovery-abandoned");
    if let Ok(loaded) = core.loaded_snapshot(&recovery.snapshot_id) {
        loaded.set_mount_error(&error);
    }
    ending.raw_txn().allow_disk_reserve();
    ending.delete(mark_key());
    plant!("unfinished-copy-stays", return core.state.commit(ending).await.map(|()| true));
    let abandoned = Mount { disabling: true, ..mount.clone() };
    abandoned.store(&mut ending)?;
    core.state.commit(ending).await?;
    tracing::warn!(mount = mount.path, %error, "could not recover a mount; its unfinished copy will be deleted");
    Ok(true)
}

async fn copy_page(
    core: &Core,
    unsealed: &UnsealedKeys,
    mut txn: BarrierTxn,
    mut recovery: MountRecovery,
    mount: &Mount,
    page: usize,
) -> Result<()> {
    let mut old = core.loaded_snapshot(&recovery.snapshot_id)?.begin(core, unsealed, txn.namespace())?;
    // The index has only the mounts of child namespaces.
    let key = namespace::keys::mount(&recovery.source);
    let indexed: Option<IndexedMount> = old.get(&key).await?.map(|stored| codec::decode(&key, &stored)).transpose()?;
    let owner = indexed.map_or(NamespaceId::ROOT, |indexed| NamespaceId::new(indexed.namespace));
    let mut old = old.in_namespace(owner);
    let source = schema::mount_prefix(owner.number(), &recovery.source);
    let target = schema::mount_prefix(mount.namespace, &mount.uuid);
    let from = [source.as_slice(), recovery.position.as_slice()].concat();
    let keys = old.scan_keys(&from, &schema::prefix_end(&source), page as u32).await?;
    if keys.is_empty() {
        let path = mount.path.as_str();
        plant!("recovery-takes-used-path", let path = "unused/");
        check_room(core, &mut txn, path).await?;
        mount.store(&mut txn)?;
        txn.delete(mark_key());
        core.state.commit(txn).await?;
        core.access.uses.note_copied_mount(mount);
        tracing::info!(mount = mount.path, records = recovery.copied_records, "recovered a mount from a snapshot");
        return Ok(());
    }
    if recovery.copied_records > 0 {
        mark("mount-recovery-second-page");
    }
    let mut bytes = 0;
    for key in &keys {
        if bytes > core.runtime.limits.upgrade_page_bytes {
            break;
        }
        let value = old.get(key).await?.ok_or_else(|| Error::Internal("a record of the snapshot is missing".into()))?;
        let (name, size) = (&key[source.len()..], key.len() + value.len());
        let copy = Bytes::from([target.as_slice(), name].concat());
        // One value may fill a whole log entry, and leave no space for the mark.
        match size > core.raft.entry_bytes_max() / 4 {
            true => txn.put_in_prior_commit(copy, &value),
            false => txn.put(copy, &value),
        }
        bytes += size;
        recovery.position = schema::key_after(name);
        recovery.copied_records += 1;
    }
    txn.put_record(mark_key(), &recovery);
    core.state.commit(txn).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes() {
        let (mount, position) = (vec![2], vec![3]);
        let recovery = MountRecovery { snapshot_id: "a".into(), source: [7; 16], mount, position, copied_records: 4 };
        assert_eq!(hex::encode(codec::encode(&recovery)), format!("010161{}0102010304", "07".repeat(16)));
    }
}
