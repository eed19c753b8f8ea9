//! The files of the log: their names, and how they are prepared, so that later writes change no metadata.

use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use tokio::sync::oneshot;

use super::frame;
use holdfast_base::runtime::disk::{DirEntry, FileOptions};
use holdfast_base::runtime::{Disk, File};

const SUFFIX: &str = ".wal";

/// The suffix in the data of 0.4.0 and earlier. Cleaners of log files delete such files.
const OLD_SUFFIX: &str = ".log";

pub(super) fn path(dir: &Path, sequence: u64) -> PathBuf {
    dir.join(format!("{sequence:012}{SUFFIX}"))
}

/// Gives all segments the present suffix. After a crash, any mix of the two names opens.
pub(super) async fn rename_old(disk: &Disk, dir: &Path, entries: &[DirEntry]) -> io::Result<()> {
    for entry in entries.iter().filter(|entry| entry.name.ends_with(OLD_SUFFIX)) {
        if let Some(sequence) = parse_sequence(&entry.name) {
            disk.rename(&dir.join(&entry.name), &path(dir, sequence)).await?;
        }
    }
    Ok(())
}

/// Returns the sequence number in a segment's name; `None` for any other name.
pub(super) fn parse_sequence(name: &str) -> Option<u64> {
    let digits = name.strip_suffix(SUFFIX).or_else(|| name.strip_suffix(OLD_SUFFIX))?;
    (digits.len() == 12 && digits.bytes().all(|byte| byte.is_ascii_digit())).then(|| digits.parse().ok())?
}

/// Returns the path of the file that becomes the next segment.
pub(super) fn spare_path(dir: &Path) -> PathBuf {
    dir.join("next.new")
}

/// A file prepared in advance.
pub(super) struct SpareSegment {
    pub(super) file: File,
    pub(super) len: u64,
}

/// Starts to prepare the next segment while the current one is written. Calls `on_full` if there is no space for it.
pub(super) fn spawn_spare_creation(
    disk: &Disk,
    dir: &Path,
    len: u64,
    on_full: impl FnOnce() + Send + 'static,
) -> oneshot::Receiver<io::Result<SpareSegment>> {
    let (sender, receiver) = oneshot::channel();
    let (disk, dir) = (disk.clone(), dir.to_path_buf());
    tokio::spawn(async move {
        let created = create_spare_segment(&disk, &dir, len).await;
        if created.as_ref().is_err_and(is_disk_full) {
            on_full();
        }
        // If the log was closed meanwhile, nobody receives the segment.
        let _ = sender.send(created);
    });
    receiver
}

/// Creates a file of `len` zeros. The zeros are written to the disk: on most file systems the first write to a block
/// that is only reserved changes metadata, and each commit would then cost a second write to the file system's
/// journal.
pub(super) async fn create_spare_segment(disk: &Disk, dir: &Path, len: u64) -> io::Result<SpareSegment> {
    let len = frame::align(len);
    let path = spare_path(dir);
    // Creates a new file each time: an earlier attempt may still be writing to the old one.
    match disk.remove(&path).await {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let file = disk.open(&path, FileOptions::NEW).await?;
    file.preallocate(len).await?;
    let zeros = Bytes::from(vec![0; usize::try_from(len.min(ZEROS)).map_err(io::Error::other)?]);
    let mut offset = 0;
    while offset < len {
        let piece = zeros.len().min(usize::try_from(len - offset).unwrap_or(usize::MAX));
        file.write_at(offset, zeros.slice(..piece)).await?;
        offset += piece as u64;
    }
    file.sync().await?;
    Ok(SpareSegment { file, len })
}

/// Returns whether the error means that the disk is full.
pub(super) fn is_disk_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Number of zeros that are written at once.
const ZEROS: u64 = 1 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_names_decode_to_their_sequence() {
        assert_eq!(path(Path::new(""), 42), Path::new("000000000042.wal"));
        for name in ["000000000042.log", "000000000042.wal"] {
            assert_eq!(parse_sequence(name), Some(42));
        }
        for name in ["next.new", "42.log", "00000000004x.log", "000000000042.log.new", ".log"] {
            assert_eq!(parse_sequence(name), None);
        }
    }
}
