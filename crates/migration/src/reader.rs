//! Reads the archive of a foreign snapshot, and checks its layout and its checksums.

use std::path::Path;

use bytes::Bytes;

use super::files::Workspace;
use super::keys::ForeignSeal;
use super::sorted::Table;
use super::{ProgressFn, required};
use holdfast_backend::import::{ImportError, ImportResult};
use holdfast_base::archive::pairs::PairReader;
use holdfast_base::archive::{ArchiveError, ArchivePart, Meta, Reader};
use holdfast_base::runtime::disk::FileOptions;

/// The only version of `meta.json`.
const ARCHIVE_VERSION: u32 = 1;

/// Longest storage key, as in the old servers' storage.
const KEY_BYTES_MAX: usize = 32 << 10;

/// Compressed bytes to process at once. They can expand to a thousand times as many.
const PIECE: usize = 16 << 10;

/// Bytes of one read of the file.
const READ_BYTES: u64 = 1 << 20;

/// A snapshot of Vault or OpenBao with correct checksums. Its values are still encrypted.
pub struct ForeignSnapshot {
    pub seal: ForeignSeal,
    pub(super) workspace: Workspace,
    pub(super) records: Table,
    pub(super) checksums: String,
    /// The checksums, encrypted by the seal.
    pub(super) sealed_checksums: Bytes,
}

impl ForeignSnapshot {
    /// Copies the records of the file to a temporary one, in which they can be found by their keys.
    ///
    /// # Errors
    /// If the disk fails, or the file is not a complete snapshot of Vault or OpenBao.
    pub fn read(workspace: Workspace, path: &Path, progress: ProgressFn<'_>) -> ImportResult<ForeignSnapshot> {
        let file = workspace.open(path, FileOptions::READ)?;
        let (mut reader, mut records, size) = (SnapshotReader::default(), Table::new(&workspace)?, file.size()?);
        for offset in (0..size).step_by(READ_BYTES as usize) {
            let bytes = file.read_at(offset, READ_BYTES.min(size - offset))?;
            reader.push(&bytes, &mut |key, value| records.append(key.as_bytes(), value))?;
            progress(bytes.len());
        }
        let (checksums, sealed_checksums) = reader.finish()?;
        records.flush()?;
        let seal = required("the seal", ForeignSeal::read(&records))?;
        Ok(ForeignSnapshot { seal, workspace, records, checksums, sealed_checksums })
    }

    /// Returns the size of the records in bytes.
    pub fn size(&self) -> u64 {
        self.records.size()
    }
}

/// Reads a foreign snapshot in pieces, without I/O. Its records count only after [`SnapshotReader::finish`].
#[derive(Default)]
pub struct SnapshotReader {
    archive: Reader,
    pairs: PairReader,
    has_meta: bool,
    last_key: String,
}

impl SnapshotReader {
    /// Takes the next bytes of the file, and calls `visit` for each record that they complete.
    ///
    /// # Errors
    /// If the bytes are not a foreign snapshot, or `visit` fails.
    pub fn push(&mut self, bytes: &[u8], visit: &mut dyn FnMut(&str, &[u8]) -> ImportResult<()>) -> ImportResult<()> {
        for piece in bytes.chunks(PIECE) {
            for part in self.archive.push(piece).map_err(damaged)? {
                match part {
                    ArchivePart::Meta(meta) => self.check_meta(&meta)?,
                    ArchivePart::State(state) => self.read_records(&state, visit)?,
                }
            }
        }
        Ok(())
    }

    /// Returns the checksums, as text and encrypted by the seal.
    ///
    /// # Errors
    /// If the file is cut off, or a checksum is wrong.
    pub fn finish(self) -> ImportResult<(String, Bytes)> {
        let checksums = self.archive.finish().map_err(damaged)?;
        match self.pairs.is_empty() {
            true => Ok(checksums),
            false => Err(damaged(ArchiveError::State("the last record is cut off".into()))),
        }
    }

    fn check_meta(&mut self, meta: &Meta) -> ImportResult<()> {
        self.has_meta = true;
        if meta.holdfast.is_some() {
            return Err(ImportError::Failed("this snapshot is one of Holdfast: restore it as it is".into()));
        }
        match meta.version {
            ARCHIVE_VERSION => Ok(()),
            version => Err(ImportError::Failed(format!(
                "the snapshot has the format version {version}, and this release reads only version {ARCHIVE_VERSION}"
            ))),
        }
    }

    fn read_records(
        &mut self,
        state: &[u8],
        visit: &mut dyn FnMut(&str, &[u8]) -> ImportResult<()>,
    ) -> ImportResult<()> {
        if !self.has_meta {
            return Err(damaged(ArchiveError::Layout("state.bin before meta.json".into())));
        }
        self.pairs.push(state);
        while let Some((key, value)) = self.pairs.next_pair().map_err(damaged)? {
            let key = std::str::from_utf8(&key).ok().filter(|key| key.len() <= KEY_BYTES_MAX);
            let key = key.ok_or_else(|| damaged(ArchiveError::State("a malformed key".into())))?;
            if key <= self.last_key.as_str() {
                return Err(damaged(ArchiveError::State("its keys are not in order".into())));
            }
            visit(key, &value)?;
            key.clone_into(&mut self.last_key);
        }
        Ok(())
    }
}

fn damaged(error: ArchiveError) -> ImportError {
    ImportError::Failed(format!("the file is damaged, or is not a snapshot: {error}"))
}
