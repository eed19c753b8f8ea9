//! Writes a snapshot of the present state into a file on this node.

use std::io;
use std::path::Path;

use futures_util::TryStreamExt;
use serde::{Deserialize, Serialize};

use crate::backup_path::BackupPath;
use crate::receive::receive_archive;
use crate::save::{open_checkpoint, stream_archive};
use holdfast_backend::logical::{Error, Result};
use holdfast_base::archive::{Ancestors, Reader};
use holdfast_base::limits::DISK_RESERVE;
use holdfast_base::records::schema::{self, Kind};
use holdfast_base::runtime::disk::FileOptions;
use holdfast_base::runtime::failpoint::plant;
use holdfast_core::Core;
use holdfast_node::state::UnsealedKeys;
use holdfast_raft::snapshot::CheckpointReader;
use holdfast_raft::state::{SetHash, State};

/// Bytes that are written between two checks of the free disk space.
const LOOK_BYTES: u64 = 64 << 20;

/// Hash of the record of the seal. It changes with the unseal keys, the recovery keys and the key of the KMS.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SealDigest(String);

impl SealDigest {
    pub(super) async fn of(state: &State) -> Result<SealDigest> {
        let record = state.get(&schema::key(Kind::SealConfig, b"")).await?;
        Ok(SealDigest::of_record(&record.map(|found| found.value).unwrap_or_default()))
    }

    fn of_record(record: &[u8]) -> SealDigest {
        SealDigest(hex::encode(&blake3::hash(record).as_bytes()[..16]))
    }
}

pub(super) struct SnapshotFile {
    pub(super) size: u64,
    pub(super) index: u64,
    /// Hash of the shared records.
    pub(super) content: SetHash,
    pub(super) seal: SealDigest,
}

/// Returns the free space with which [`write_snapshot`] can write this many bytes.
pub(super) fn space_for_snapshot(bytes: u64, keep_free: u64) -> u64 {
    keep_free.saturating_add(2 * DISK_RESERVE + LOOK_BYTES + bytes / LOOK_BYTES * LOOK_BYTES)
}

/// Writes and syncs the file. It leaves `keep_free` bytes on the disk, in addition to the space for the server's own
/// data, which may be on the same disk.
pub(super) async fn write_snapshot(
    core: &Core,
    unsealed: &UnsealedKeys,
    path: &Path,
    keep_free: u64,
    ancestors: Option<Ancestors>,
) -> Result<SnapshotFile> {
    write_contents(core, Some(unsealed), open_checkpoint(core), path, keep_free, ancestors).await
}

/// Like [`write_snapshot`], for any state of this node. Without keys, the file cannot prove its origin.
pub(super) async fn write_contents(
    core: &Core,
    unsealed: Option<&UnsealedKeys>,
    contents: impl Future<Output = Result<CheckpointReader>>,
    path: &Path,
    keep_free: u64,
    ancestors: Option<Ancestors>,
) -> Result<SnapshotFile> {
    let path = BackupPath::new(core, path);
    let file = path.create(FileOptions { truncate: true, ..FileOptions::WRITE }).await?;
    let contents = contents.await?;
    let seal = SealDigest::of_record(&contents.get(schema::key(Kind::SealConfig, b"")).await?.unwrap_or_default());
    let (index, content) = (contents.meta().index(), contents.site().await?.content);
    let mut parts = stream_archive(core, unsealed, contents, ancestors);
    let (mut reader, mut size, mut look_at) = (Reader::default(), 0, 0);
    while let Some(part) = parts.recv().await {
        if size >= look_at {
            look_at = size + LOOK_BYTES;
            let needed = space_for_snapshot(0, keep_free);
            if path.free_space().await.unwrap_or(u64::MAX) < needed {
                let text = format!("{}: too little free space for a snapshot", path.parent().display());
                return Err(Error::Unavailable(text));
            }
        }
        reader.push(&part).map_err(io::Error::other)?;
        let length = part.len() as u64;
        file.write_at(size, part).await?;
        size += length;
    }
    reader.finish().map_err(io::Error::other)?;
    let written = SnapshotFile { size, index, content, seal };
    plant!("snapshot-file-not-synced", return Ok(written));
    file.sync().await?;
    Ok(written)
}

/// Verifies a snapshot: receives it with all checks of a restore, and discards it.
pub(super) async fn verify_snapshot(core: &Core, unsealed: &UnsealedKeys, path: &Path) -> Result<()> {
    let file = BackupPath::new(core, path).open().await?;
    let received = receive_archive(core, file.into_stream().map_err(Error::from)).await?;
    let has_own_keys = received.has_own_keys(unsealed);
    received.discard().await;
    match has_own_keys {
        true => Ok(()),
        false => Err(Error::Internal("the snapshot cannot be restored: its checksums are wrong".into())),
    }
}
