//! Reads the files of audit logs, also rotated and compressed ones.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use flate2::write::MultiGzDecoder;

use crate::cli::progress::Progress;
use crate::runtime::Disk;
use crate::runtime::disk::FileOptions;

/// Adds the rotated files of each log, oldest first: `audit.log.2.gz`, `audit.log-20260323`, `audit.log.1`,
/// `audit.log`.
pub async fn with_archives(disk: &Disk, files: &[String]) -> Vec<PathBuf> {
    let mut all = Vec::new();
    for file in files {
        all.extend(find_archives(disk, Path::new(file)).await);
    }
    all
}

async fn find_archives(disk: &Disk, file: &Path) -> Vec<PathBuf> {
    let (Some(directory), Some(name)) = (file.parent(), file.file_name().and_then(|name| name.to_str())) else {
        return vec![file.to_path_buf()];
    };
    let directory = if directory.as_os_str().is_empty() { Path::new(".") } else { directory };
    let entries = disk.list(directory).await.unwrap_or_default();
    let mut archives: Vec<(bool, i64, PathBuf)> = entries
        .iter()
        .filter_map(|entry| {
            let end = entry.name.strip_prefix(name)?;
            let end = end.strip_suffix(".gz").unwrap_or(end);
            let (is_dated, digits) = match (end.strip_prefix('.'), end.strip_prefix('-')) {
                (Some(number), _) => (false, number),
                (_, date) => (true, date?),
            };
            let number: i64 = digits.replace('-', "").parse().ok()?;
            // A higher number is older, a higher date is newer.
            Some((is_dated, if is_dated { number } else { -number }, directory.join(&entry.name)))
        })
        .collect();
    archives.sort();
    archives.into_iter().map(|(_, _, path)| path).chain([file.to_path_buf()]).collect()
}

/// Passes each line of a file to `take`, with its newline if it has one, and counts the bytes read.
///
/// # Errors
/// If the file cannot be read or decompressed.
pub async fn for_each_line(
    disk: &Disk,
    path: &Path,
    progress: &Progress,
    mut take: impl FnMut(&[u8]),
) -> io::Result<()> {
    let file = disk.open(path, FileOptions::READ).await?;
    let (len, mut at) = (file.size().await?, 0);
    progress.set_total(len);
    let is_packed = len >= 2 && file.read_at(0, 2).await?[..] == [0x1f, 0x8b];
    let mut unpacked = MultiGzDecoder::new(Vec::new());
    let mut lines = LineSplitter::default();
    while at < len {
        let piece = file.read_at(at, usize::try_from((len - at).min(PIECE_BYTES)).unwrap_or(0)).await?;
        at += piece.len() as u64;
        progress.add(piece.len());
        match is_packed {
            true => {
                unpacked.write_all(&piece)?;
                lines.feed(&std::mem::take(unpacked.get_mut()), &mut take);
            }
            false => lines.feed(&piece, &mut take),
        }
    }
    if is_packed {
        lines.feed(&unpacked.finish()?, &mut take);
    }
    if !lines.rest.is_empty() {
        take(&lines.rest);
    }
    Ok(())
}

/// Builds lines from blocks of bytes.
#[derive(Default)]
struct LineSplitter {
    /// The start of a line whose end has not been read yet.
    rest: Vec<u8>,
}

impl LineSplitter {
    fn feed(&mut self, piece: &[u8], take: &mut impl FnMut(&[u8])) {
        for line in piece.split_inclusive(|byte| *byte == b'\n') {
            if !line.ends_with(b"\n") {
                self.rest.extend_from_slice(line);
            } else if self.rest.is_empty() {
                take(line);
            } else {
                self.rest.extend_from_slice(line);
                take(&std::mem::take(&mut self.rest));
            }
        }
    }
}

/// Number of bytes that are read at a time.
const PIECE_BYTES: u64 = 1 << 20;

// Programs written for 0.1.0 use these names.
#[doc(hidden)]
pub use self::for_each_line as each_line;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::Runtime;

    #[tokio::test]
    async fn rotated_and_compressed_files_are_read_in_order() {
        let folder = tempfile::tempdir().unwrap();
        let disk = Runtime::real().disk;
        let mut packed = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        packed.write_all(b"2\n3\n").unwrap();
        let files = [
            ("audit.log.2.gz", packed.finish().unwrap()),
            ("audit.log.10", b"1\n".to_vec()),
            ("audit.log-20260323-101530123", b"4\n".to_vec()),
            ("audit.log", b"5\n6".to_vec()),
            ("other.log", b"7\n".to_vec()),
        ];
        for (name, text) in files {
            disk.replace(&folder.path().join(name), text.into()).await.unwrap();
        }
        let mut read = Vec::new();
        for file in with_archives(&disk, &[folder.path().join("audit.log").display().to_string()]).await {
            for_each_line(&disk, &file, &Progress::default(), |line| read.extend_from_slice(line)).await.unwrap();
        }
        assert_eq!(read, b"1\n2\n3\n4\n5\n6");
    }
}
