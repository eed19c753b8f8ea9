//! Reads the files of audit logs, also rotated and compressed ones.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::ops::Range;
use std::path::{Component, Path, PathBuf};

use flate2::write::MultiGzDecoder;

use crate::cli::progress::Progress;
use holdfast_base::runtime::Disk;
use holdfast_base::runtime::disk::{File, FileOptions};

/// Adds the rotated files of each log, oldest first: `audit.log.2.gz`, `audit.log-20260323`, `audit.log.1`,
/// `audit.log`. Returns each file once, even if `audit.log*` has named the rotated ones too.
pub async fn with_archives(disk: &Disk, files: &[String]) -> Vec<PathBuf> {
    let plain = |path: &Path| PathBuf::from_iter(path.components().filter(|part| *part != Component::CurDir));
    let mut logs = Vec::new();
    for file in files {
        logs.push(find_archives(disk, Path::new(file)).await);
    }
    let archives = BTreeSet::from_iter(logs.iter().flat_map(|log| log.iter().rev().skip(1)).map(|path| plain(path)));
    logs.retain(|log| log.last().is_some_and(|named| !archives.contains(&plain(named))));
    let mut seen = BTreeSet::new();
    logs.into_iter().flatten().filter(|path| seen.insert(plain(path))).collect()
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
    let mut lines = LineReader::open(disk, path, progress, usize::MAX).await?;
    while let Some(line) = lines.next_line().await? {
        take(line);
    }
    Ok(())
}

/// Reads the lines of a file, which may be compressed.
pub(super) struct LineReader<'a> {
    file: File,
    progress: &'a Progress,
    /// The part of the file that has not been read.
    unread: Range<u64>,
    /// `None` for a plain file, and after the end of a compressed one.
    decoder: Option<MultiGzDecoder<Vec<u8>>>,
    /// The lines from `start` on have not been returned. There is no newline from `start` to `searched`.
    text: Vec<u8>,
    start: usize,
    searched: usize,
    line_bytes_max: usize,
}

impl<'a> LineReader<'a> {
    /// Opens a file. A line of more than `line_bytes_max` may be returned in parts.
    pub async fn open(
        disk: &Disk,
        path: &Path,
        progress: &'a Progress,
        line_bytes_max: usize,
    ) -> io::Result<LineReader<'a>> {
        let file = disk.open(path, FileOptions::READ).await?;
        let len = file.size().await?;
        progress.set_total(len);
        let is_packed = len >= 2 && file.read_at(0, 2).await?[..] == [0x1f, 0x8b];
        let decoder = is_packed.then(|| MultiGzDecoder::new(Vec::new()));
        Ok(LineReader {
            file,
            progress,
            unread: 0..len,
            decoder,
            text: Vec::new(),
            start: 0,
            searched: 0,
            line_bytes_max,
        })
    }

    /// Returns the next line, with its newline if it has one.
    pub async fn next_line(&mut self) -> io::Result<Option<&[u8]>> {
        let end = loop {
            if let Some(at) = self.text[self.searched..].iter().position(|byte| *byte == b'\n') {
                break self.searched + at + 1;
            }
            self.text.drain(..std::mem::take(&mut self.start));
            self.searched = self.text.len();
            if self.text.len() > self.line_bytes_max || !self.read_piece().await? {
                break self.text.len();
            }
        };
        let line = &self.text[self.start..end];
        (self.start, self.searched) = (end, end);
        Ok(Some(line).filter(|line| !line.is_empty()))
    }

    /// Appends the next piece of the file to the text. Returns false at the end of the file.
    async fn read_piece(&mut self) -> io::Result<bool> {
        if self.unread.is_empty() {
            let Some(decoder) = self.decoder.take() else { return Ok(false) };
            self.text.append(&mut decoder.finish()?);
            return Ok(true);
        }
        let most = if self.decoder.is_some() { PACKED_PIECE_BYTES } else { PIECE_BYTES };
        let size = usize::try_from((self.unread.end - self.unread.start).min(most)).unwrap_or(0);
        let piece = self.file.read_at(self.unread.start, size).await?;
        self.unread.start += size as u64;
        self.progress.add(size);
        match &mut self.decoder {
            Some(decoder) => {
                decoder.write_all(&piece)?;
                self.text.append(decoder.get_mut());
            }
            None => self.text.extend_from_slice(&piece),
        }
        Ok(true)
    }
}

/// Number of bytes that are read at a time.
const PIECE_BYTES: u64 = 1 << 20;

/// The same for a compressed file, whose text can be a thousand times as long.
const PACKED_PIECE_BYTES: u64 = 32 << 10;

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_base::runtime::Runtime;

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
        let named = ["audit.log.2.gz", "audit.log", "audit.log.10", "audit.log"];
        let named = named.map(|name| folder.path().join(name).display().to_string());
        assert_eq!(with_archives(&disk, &named).await, with_archives(&disk, &named[1..2]).await);
    }

    #[tokio::test]
    async fn only_a_line_past_the_limit_is_split() {
        let (folder, disk, progress) = (tempfile::tempdir().unwrap(), Runtime::real().disk, Progress::default());
        let (path, piece) = (folder.path().join("audit.log"), PIECE_BYTES as usize);
        let text = ["a".repeat(piece + 9), "b".repeat(3 * piece), "c".to_string()].join("\n");
        disk.replace(&path, text.into_bytes().into()).await.unwrap();
        let mut lines = LineReader::open(&disk, &path, &progress, piece + 10).await.unwrap();
        let mut lengths = Vec::new();
        while let Some(line) = lines.next_line().await.unwrap() {
            lengths.push(line.len());
        }
        assert_eq!(lengths, [piece + 10, 2 * piece - 10, piece + 11, 1]);
    }
}
