//! Audit log files.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;

use super::chain_state::ChainState;
use super::pieces::concat_lines;
use crate::audit::chain;
use crate::audit::options::FileTarget;
use holdfast_base::limits;
use holdfast_base::runtime::disk::{AppendError, LogFileOptions, StandardStream};
use holdfast_base::runtime::path_advice::with_remedy;
use holdfast_base::runtime::{Disk, File, UnixTime};

pub(super) struct LogFile {
    disk: Disk,
    target: FileTarget,
    file: Option<File>,
    /// Whether to open the path again before the next write.
    is_reopen_due: bool,
    /// Whether that has failed, so that `file` is the log from before a rotation.
    is_outdated: bool,
    /// The stream that the path is a link to.
    stream: Option<StandardStream>,
    /// Position to cut the file to before the next write, because an incomplete entry begins there.
    cut_to: Option<u64>,
    /// Size of the file, unless another process has cut it.
    len: u64,
    /// Time of the first entry.
    first_entry_time: Option<UnixTime>,
    /// Path to which the log was last rotated.
    archive: PathBuf,
    /// Hash chain of the log, if enabled.
    chain_state: Option<ChainState>,
    /// Whether the end of an earlier process's log was checked.
    is_tail_checked: bool,
    /// Free bytes of the disk at the last check.
    free: Option<u64>,
    /// Free bytes of the disk at the last warning.
    free_at_warning: Option<u64>,
}

impl LogFile {
    pub(super) fn new(disk: Disk, target: &FileTarget, chained: Option<ChainState>) -> LogFile {
        LogFile {
            disk,
            target: target.clone(),
            file: None,
            is_reopen_due: false,
            is_outdated: false,
            stream: None,
            cut_to: None,
            len: 0,
            first_entry_time: None,
            archive: PathBuf::new(),
            chain_state: chained,
            is_tail_checked: false,
            free: None,
            free_at_warning: None,
        }
    }

    /// Reopens the file at the next write, after a rotation.
    pub(super) fn reopen(&mut self) {
        (self.is_reopen_due, self.stream) = (true, None);
    }

    /// Returns the stream that gets the entries, if an operator has replaced the file by a link to one.
    pub(super) async fn linked_stream(&mut self) -> Option<StandardStream> {
        if (self.file.is_none() || self.is_reopen_due) && self.stream.is_none() && !self.target.careful {
            self.stream = self.disk.stream_at(&self.target.path).await;
            if self.stream == Some(StandardStream::Null) {
                tracing::warn!(
                    "the audit log {} is a link to /dev/null: discarding its entries",
                    self.target.path.display()
                );
            }
        }
        self.stream
    }

    /// Returns the free bytes of the disk at the last check.
    pub(super) fn free_bytes(&self) -> Option<u64> {
        self.free
    }

    fn directory(&self) -> &Path {
        self.target.path.parent().filter(|directory| !directory.as_os_str().is_empty()).unwrap_or(Path::new("."))
    }

    /// Opens the file if necessary. An open file stays in use until its successor works.
    async fn open(&mut self) -> io::Result<File> {
        let is_due = std::mem::take(&mut self.is_reopen_due);
        match self.file.clone() {
            Some(file) if !is_due => Ok(file),
            Some(file) => self.open_path().await.or_else(|error| {
                if !std::mem::replace(&mut self.is_outdated, true) {
                    let path = self.target.path.display();
                    tracing::error!(%error, "could not reopen the audit log {path}: writing to the old file, will retry");
                }
                Ok(file)
            }),
            None => self.open_path().await,
        }
    }

    async fn open_path(&mut self) -> io::Result<File> {
        // Do not change an existing file before it is known to be an audit log.
        let look = LogFileOptions { mode: None, follow_link: !self.target.careful };
        let advise = |error| with_remedy(error, &self.target.path);
        let mut file = match self.disk.open_log(&self.target.path, look).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                self.disk.create_dir_all(self.directory()).await.map_err(advise)?;
                for above in self.directory().ancestors().skip(1) {
                    self.sync_directory(above).await?;
                }
                self.disk.open_log(&self.target.path, look).await?
            }
            opened => opened.map_err(advise)?,
        };
        let head = read_first_line(&file).await?;
        if self.target.careful && !is_log(&head) {
            return Err(io::Error::other("the file exists and is not an audit log"));
        }
        if self.target.mode.is_some() {
            let open = LogFileOptions { mode: self.target.mode, ..look };
            file = self.disk.open_log(&self.target.path, open).await?;
        }
        // Syncing the file does not sync its name.
        self.sync_directory(self.directory()).await?;
        self.len = file.size().await?;
        self.first_entry_time = first_entry_time(&head);
        if !self.is_tail_checked {
            self.check_tail(&file, is_log(&head)).await?;
            self.is_tail_checked = true;
        }
        (self.file, self.is_outdated) = (Some(file.clone()), false);
        Ok(file)
    }

    /// Skips a directory that the server may not read, or that is read-only: the name in it is then an administrator's work.
    async fn sync_directory(&self, directory: &Path) -> io::Result<()> {
        if !self.target.sync {
            return Ok(());
        }
        match self.disk.sync_dir(if directory.as_os_str().is_empty() { Path::new(".") } else { directory }).await {
            Err(error)
                if matches!(error.kind(), io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem) =>
            {
                Ok(())
            }
            synced => ignore_missing_support(synced),
        }
    }

    /// Finds an incomplete entry that a crash left at the end of the file, so that the next write removes it. The hash
    /// chain continues after the last complete entry.
    async fn check_tail(&mut self, file: &File, is_log: bool) -> io::Result<()> {
        let mut end = end_of_entries(file, self.len).await?;
        while end < self.len {
            // The previous device at this path may still be writing, so wait until the file stops growing.
            tokio::time::sleep(STILL).await;
            let known = std::mem::replace(&mut self.len, file.size().await?);
            if known == self.len {
                break;
            }
            end = end_of_entries(file, self.len).await?;
        }
        if end < self.len && !is_log && !is_incomplete_entry(file, end, self.len).await? {
            // Another program has written this text.
            file.append_whole(Bytes::from_static(b"\n"), None).await.map_err(|failed| failed.error)?;
            self.len += 1;
        } else if end < self.len {
            tracing::warn!("the audit log {} ends with an incomplete entry: removing it", self.target.path.display());
            self.cut_to = Some(end);
        }
        if is_log && let Some((from, whole)) = entries_after_hole(file, end).await? {
            tracing::warn!(
                "the audit log {} has a gap of zeros near its end: removing the gap",
                self.target.path.display()
            );
            file.append_whole(whole.clone(), Some(from)).await.map_err(|failed| failed.error)?;
            end = from + whole.len() as u64;
            (self.len, self.cut_to) = (end, None);
        }
        if let Some(chained) = &mut self.chain_state {
            chained.resume_after(&read_before(file, end, chain::TAIL_BYTES).await?);
        }
        Ok(())
    }

    /// Checks that the file can be opened and that its disk has free space.
    pub(super) async fn check_writable(&mut self, now: UnixTime) -> io::Result<()> {
        self.is_reopen_due |= self.is_outdated;
        self.open().await?;
        self.rotate_if_due(0, now).await;
        self.open().await?;
        if self.chain_state.as_ref().is_some_and(ChainState::has_unsigned_lines) {
            self.write(&[], now).await?;
        }
        let free = self.disk.free_space(self.directory()).await?;
        self.free = Some(free);
        if free == 0 {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.free_at_warning = self.free_at_warning.filter(|_| free < self.target.low_space);
        if should_warn_of_space(free, self.target.low_space, self.free_at_warning) {
            let (path, mib) = (self.target.path.display(), free >> 20);
            tracing::warn!("the disk of the audit log {path} is nearly full: {mib} MiB free");
            self.free_at_warning = Some(free);
        }
        Ok(())
    }

    /// Appends all lines or none. Creates the file if it was deleted.
    pub(super) async fn write(&mut self, lines: &[Bytes], now: UnixTime) -> io::Result<()> {
        self.open().await?;
        let (text, chained) = match &self.chain_state {
            None => (concat_lines(lines), None),
            Some(chained) => {
                let (text, next) = chained.link_lines(lines, now);
                (text, Some(next))
            }
        };
        let len = text.len() as u64;
        self.rotate_if_due(len, now).await;
        let syncs = self.target.sync;
        let append = async |file: File, text, cut_to| match syncs {
            true => file.append_and_sync(text, cut_to).await,
            false => file.append_whole(text, cut_to).await.map(Ok),
        };
        let appended = match append(self.open().await?, text.clone(), self.cut_to).await {
            Err(AppendError { error, .. }) if error.kind() == io::ErrorKind::NotFound => {
                self.file = None;
                self.cut_to = None;
                append(self.open().await?, text, None).await
            }
            appended => appended,
        };
        self.cut_to = appended.as_ref().err().and_then(|failed| failed.cut_to);
        let synced = appended.map_err(|failed| failed.error)?;
        self.chain_state = chained;
        self.len += len;
        self.first_entry_time = self.first_entry_time.or(Some(now));
        ignore_missing_support(synced)
    }

    /// Rotates the log if it is too old, or too long with `more` bytes: renames `audit.log` to
    /// `audit.log-20260323-101530123`. If the rename fails, the log stays in use.
    async fn rotate_if_due(&mut self, more: u64, now: UnixTime) {
        let rotation = self.target.rotation;
        let is_long = rotation.bytes.is_some_and(|most| self.len > 0 && self.len.saturating_add(more) > most);
        let is_old = rotation.age.zip(self.first_entry_time).is_some_and(|(most, begun)| now.since(begun) >= most);
        // Remove an incomplete entry first.
        if !is_long && !is_old || self.cut_to.is_some() || self.is_outdated {
            return;
        }
        let mut archive = self.target.path.clone().into_os_string();
        archive.push(format!("-{}", now.file_stamp()));
        let archive = PathBuf::from(archive);
        if archive == self.archive {
            return;
        }
        match self.disk.rename(&self.target.path, &archive).await {
            Ok(()) => {
                self.archive = archive;
                self.file = None;
                if let Err(error) = self.remove_old_archives().await {
                    tracing::warn!(%error, "could not remove old audit logs of {}", self.target.path.display());
                }
            }
            Err(error) => {
                tracing::warn!(%error, "could not rotate the audit log {}, will retry later", self.target.path.display());
                // Retry only when the next rotation is due.
                (self.len, self.first_entry_time) = (0, Some(now));
            }
        }
    }

    /// Deletes the oldest rotated logs above the configured number.
    async fn remove_old_archives(&self) -> io::Result<()> {
        let Some(keep) = self.target.rotation.keep else { return Ok(()) };
        let name = self.target.path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
        let is_ours = |stamp: &str| {
            stamp.len() == STAMP.len()
                && stamp
                    .bytes()
                    .zip(STAMP.bytes())
                    .all(|(byte, form)| byte == form || form == b'0' && byte.is_ascii_digit())
        };
        let entries = self.disk.list(self.directory()).await?;
        let archives = entries.into_iter().map(|entry| entry.name);
        let mut archives: Vec<_> =
            archives.filter(|archive| archive.strip_prefix(&name).is_some_and(is_ours)).collect();
        archives.sort();
        let surplus = archives.len().saturating_sub(keep as usize);
        for archive in archives.into_iter().take(surplus) {
            self.disk.remove(&self.directory().join(archive)).await?;
        }
        Ok(())
    }
}

/// Some network and FUSE file systems have no sync. Their logs must still work.
fn ignore_missing_support(synced: io::Result<()>) -> io::Result<()> {
    match synced {
        Err(error) if matches!(error.kind(), io::ErrorKind::InvalidInput | io::ErrorKind::Unsupported) => Ok(()),
        synced => synced,
    }
}

/// Returns whether to warn about low disk space: below `mark`, and again each time the free space has halved.
fn should_warn_of_space(free: u64, mark: u64, warned_at: Option<u64>) -> bool {
    free < mark && warned_at.is_none_or(|warned_at| free <= warned_at / 2)
}

/// Returns the end of the last complete entry in the file.
async fn end_of_entries(file: &File, len: u64) -> io::Result<u64> {
    let mut end = len;
    while end > 0 {
        let last = read_before(file, end, END_BYTES).await?;
        let whole = last.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        end -= (last.len() - whole) as u64;
        if whole > 0 {
            break;
        }
    }
    Ok(end)
}

/// Returns whether the bytes from `from` to `len` begin like an entry, or like a hole.
async fn is_incomplete_entry(file: &File, from: u64, len: u64) -> io::Result<bool> {
    let start = file.read_at(from, usize::try_from(len - from).unwrap_or(usize::MAX).min(TIME.len())).await?;
    Ok(TIME.starts_with(&start) || start.contains(&0))
}

/// Returns the start of the first entry with a hole, and the complete entries after it. After a power failure, unsynced
/// data may be missing in the middle of the file and reads as zeros. Entries never contain zeros.
async fn entries_after_hole(file: &File, end: u64) -> io::Result<Option<(u64, Bytes)>> {
    let last = read_before(file, end, UNSYNCED_BYTES).await?;
    let Some(hole) = last.iter().position(|byte| *byte == 0) else { return Ok(None) };
    let begin = last[..hole].iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
    let lines = last[begin..].split_inclusive(|byte| *byte == b'\n');
    let whole: Vec<u8> = lines.filter(|line| !line.contains(&0)).flatten().copied().collect();
    Ok(Some((end - (last.len() - begin) as u64, whole.into())))
}

/// Reads at most `bytes` bytes before `end`.
async fn read_before(file: &File, end: u64, bytes: usize) -> io::Result<Bytes> {
    let begin = end.saturating_sub(bytes as u64);
    file.read_at(begin, usize::try_from(end - begin).unwrap_or(0)).await
}

/// Reads the first line of a file, or as much of it as is needed to recognize a log.
async fn read_first_line(file: &File) -> io::Result<Bytes> {
    let len = file.size().await?.min(HEAD_BYTES);
    let head = file.read_at(0, usize::try_from(len).unwrap_or(0)).await?;
    let end = head.iter().position(|byte| *byte == b'\n').map_or(head.len(), |end| end + 1);
    Ok(head.slice(..end))
}

/// Returns whether a file with this first line is empty or an audit log. Entries may have a prefix.
fn is_log(first_line: &[u8]) -> bool {
    // Vault 2 sorts the keys of an entry. The last mark is the note of `newsyslog`.
    const MARKS: [&[u8]; 5] = [TIME, b"<json:object", b"{\"auth\":{\"", b"{\"request\":{\"", b": logfile turned over"];
    first_line.is_empty() || MARKS.iter().any(|mark| bytes_after(first_line, mark).is_some())
}

/// Returns the time of the first entry.
fn first_entry_time(first_line: &[u8]) -> Option<UnixTime> {
    let time = bytes_after(first_line, TIME)?.split(|byte| *byte == b'"').next()?;
    UnixTime::parse_rfc3339(std::str::from_utf8(time).ok()?)
}

fn bytes_after<'a>(line: &'a [u8], part: &[u8]) -> Option<&'a [u8]> {
    let at = line.windows(part.len()).position(|here| here == part)?;
    line.get(at + part.len()..)
}

/// If an incomplete entry does not grow for this time, nobody is writing it.
const STILL: Duration = Duration::from_millis(50);

/// Bytes to read at once when searching for the last complete entry.
const END_BYTES: usize = 64 << 10;

/// Bytes at the end of a log to search for holes. More than a few unsynced writes.
const UNSYNCED_BYTES: usize = 4 * limits::AUDIT_BATCH_BYTES;

/// Start of every entry.
const TIME: &[u8] = b"{\"time\":\"";

/// Format of the suffix of a rotated log, with zeros for digits.
const STAMP: &str = "-00000000-000000000";

/// Bytes of the first line to read.
const HEAD_BYTES: u64 = 512;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::audit::options::Rotation;
    use holdfast_base::runtime::Runtime;
    use holdfast_base::runtime::disk::FileOptions;

    #[test]
    fn a_log_of_vault_is_continued() {
        assert!(is_log(br#"{"request":{"id":"1"},"time":"2026-01-01T00:00:00Z"}"#) && is_log(br#"{"auth":{"a":1}}"#));
        assert!(!is_log(br#"{"auths":{"registry":{"auth":"c2VjcmV0"}}}"#));
    }

    #[test]
    fn a_disk_that_fills_up_causes_several_warnings() {
        let mut warned_at = None;
        let free = [100, 99, 60, 50, 49, 25, 24, 12];
        let seen: Vec<u64> = free
            .into_iter()
            .filter(|free| {
                let tells = should_warn_of_space(*free, 100, warned_at);
                warned_at = if tells { Some(*free) } else { warned_at };
                tells
            })
            .collect();
        assert_eq!(seen, [99, 49, 24, 12]);
    }

    #[tokio::test]
    async fn a_device_never_cuts_off_the_entry_of_another() {
        let (folder, disk) = (tempfile::tempdir().expect("a folder"), Runtime::real().disk.for_audit_logs());
        let path = folder.path().join("audit.log");
        let open = || disk.open_log(&path, LogFileOptions { mode: None, follow_link: true });
        let (one, other) = (open().await.expect("a log"), open().await.expect("the same"));
        let line = |text: &'static str| Bytes::from_static(text.as_bytes());
        one.append_whole(line("1\n"), None).await.expect("written");
        one.append(line("torn")).await.expect("half an entry");
        other.append_whole(line("2\n"), Some(2)).await.expect("written in its place");
        one.append_whole(line("3\n"), Some(2)).await.expect("written behind it");
        assert_eq!(disk.read(&path).await.expect("the log")[..], *b"1\n2\n3\n");

        // After another process has emptied the file, the old positions are invalid.
        disk.open(&path, FileOptions { truncate: true, ..FileOptions::WRITE }).await.expect("an empty log");
        one.append(line("torn")).await.expect("half an entry");
        one.append_whole(line("4\n"), Some(0)).await.expect("written in its place");
        assert_eq!(disk.read(&path).await.expect("the log")[..], *b"4\n");
    }

    #[tokio::test]
    async fn only_abandoned_entries_are_cut_off() {
        let (folder, disk) = (tempfile::tempdir().expect("a folder"), Runtime::real().disk);
        let path = folder.path().join("audit.log");
        disk.replace(&path, Bytes::from_static(b"{\"time\":1}\n{\"time\"")).await.expect("a file");
        let rotation = Rotation::default();
        let target = FileTarget { path: path.clone(), mode: None, careful: false, sync: false, rotation, low_space: 0 };
        let other = disk.open_log(&path, LogFileOptions { mode: None, follow_link: true }).await.expect("a log");
        let go_on = async {
            tokio::time::sleep(STILL / 5).await;
            other.append_whole(Bytes::from_static(b":2}\n"), None).await
        };
        let mut log = LogFile::new(disk.clone(), &target, None);
        let line = [Bytes::from_static(b"{\"time\":3}\n")];
        let (written, gone_on) = tokio::join!(log.write(&line, UnixTime(0)), go_on);
        assert!(written.is_ok() && gone_on.is_ok());
        assert_eq!(disk.read(&path).await.expect("the log")[..], *b"{\"time\":1}\n{\"time\":2}\n{\"time\":3}\n");

        let crashed = disk.open(&path, FileOptions::APPEND).await.expect("the log");
        crashed.append(Bytes::from_static(b"{\"time\"")).await.expect("half an entry");
        LogFile::new(disk.clone(), &target, None).write(&line, UnixTime(0)).await.expect("written");
        let end = b":2}\n{\"time\":3}\n{\"time\":3}\n";
        assert!(disk.read(&path).await.expect("the log").ends_with(end));

        disk.replace(&path, Bytes::from_static(b"{foreign}")).await.expect("a file");
        LogFile::new(disk.clone(), &target, None).write(&line, UnixTime(0)).await.expect("written");
        assert_eq!(disk.read(&path).await.expect("the log")[..], *b"{foreign}\n{\"time\":3}\n");
    }

    #[tokio::test]
    async fn an_entry_with_a_hole_is_removed() {
        let (folder, disk) = (tempfile::tempdir().expect("a folder"), Runtime::real().disk);
        let path = folder.path().join("audit.log");
        let left = b"{\"time\":\"1\"}\n{\"time\":\"2\"\0\0\0\0}\n{\"time\":\"3\"}\n{\"time";
        disk.replace(&path, Bytes::from_static(left)).await.expect("a file");
        let rotation = Rotation::default();
        let target = FileTarget { path: path.clone(), mode: None, careful: true, sync: true, rotation, low_space: 0 };
        let line = [Bytes::from_static(b"{\"time\":\"4\"}\n")];
        LogFile::new(disk.clone(), &target, None).write(&line, UnixTime(0)).await.expect("written");
        let log = disk.read(&path).await.expect("the log");
        assert_eq!(log[..], *b"{\"time\":\"1\"}\n{\"time\":\"3\"}\n{\"time\":\"4\"}\n");
    }
}
