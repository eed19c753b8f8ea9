//! Writers for log lines. Between the server and the disk there is a queue of limited length. If the disk is slow,
//! lines are lost, counted and reported, but requests do not wait.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};

use crate::runtime::disk::FileOptions;
use crate::runtime::{Clock, Disk, File, Offload, Pool, Runtime};

use super::metrics::Metrics;
use super::table::Metric;
use crate::telemetry::log_settings::Log;

/// Digits of the time in the name of a rotated file.
const STAMP_DIGITS: usize = 19;

/// The queue of a writer.
#[derive(Clone)]
pub(super) struct LogSink {
    queue: mpsc::Sender<SinkMessage>,
    dropped: Arc<AtomicU64>,
    metrics: Metrics,
}

enum SinkMessage {
    Line(Box<str>),
    Reopen,
    Flush(oneshot::Sender<()>),
}

impl LogSink {
    /// Adds a line to the queue. If it is full, the line is dropped and counted.
    pub(super) fn push_line(&self, line: &str) {
        if self.queue.try_send(SinkMessage::Line(line.into())).is_err() {
            self.dropped.fetch_add(1, Ordering::Relaxed);
            self.metrics.add(Metric::LogLinesDropped, 1);
        }
    }

    /// Makes the writer reopen its file.
    pub(super) fn reopen(&self) {
        let queue = self.queue.clone();
        tokio::spawn(async move { queue.send(SinkMessage::Reopen).await });
    }

    /// Waits until all lines so far have been written.
    pub(super) async fn flush(&self) {
        let (sender, done) = oneshot::channel();
        if self.queue.send(SinkMessage::Flush(sender)).await.is_ok() {
            let _ = done.await;
        }
    }
}

pub(super) fn standard_error(runtime: &Runtime, metrics: &Metrics) -> LogSink {
    start(LogTarget::StandardError(runtime.offload.clone()), metrics)
}

pub(super) async fn file(path: &Path, options: &Log, runtime: &Runtime, metrics: &Metrics) -> io::Result<LogSink> {
    let path =
        if path.as_os_str().as_encoded_bytes().ends_with(b"/") { path.join(DEFAULT_NAME) } else { path.to_path_buf() };
    let mut log = LogFile {
        path,
        disk: runtime.disk.clone(),
        clock: runtime.clock.clone(),
        rotate_bytes: options.rotate_bytes,
        rotate_duration: options.rotate_duration,
        max_files: options.rotate_max_files,
        file: None,
        opened: runtime.clock.boot(),
    };
    log.open().await?;
    Ok(start(LogTarget::File(log), metrics))
}

fn start(target: LogTarget, metrics: &Metrics) -> LogSink {
    let (queue, receiver) = mpsc::channel(QUEUE_LINES);
    let dropped = Arc::new(AtomicU64::new(0));
    tokio::spawn(write_loop(receiver, target, Arc::clone(&dropped), metrics.clone()));
    LogSink { queue, dropped, metrics: metrics.clone() }
}

async fn write_loop(
    mut receiver: mpsc::Receiver<SinkMessage>,
    mut target: LogTarget,
    dropped: Arc<AtomicU64>,
    metrics: Metrics,
) {
    let mut batch = Vec::with_capacity(BATCH_LINES);
    loop {
        batch.clear();
        if receiver.recv_many(&mut batch, BATCH_LINES).await == 0 {
            return;
        }
        let (mut text, mut lines, mut waiting, mut reopen) = (String::new(), 0, Vec::new(), false);
        for message in batch.drain(..) {
            match message {
                SinkMessage::Line(line) => {
                    text.push_str(&line);
                    lines += 1;
                }
                SinkMessage::Reopen => reopen = true,
                SinkMessage::Flush(sender) => waiting.push(sender),
            }
        }
        let lost = dropped.swap(0, Ordering::Relaxed);
        if lost > 0 {
            text.push_str(&format!("{lost} log lines were dropped here: they could not be written in time\n"));
        }
        if reopen {
            target.reopen();
        }
        let failed = !text.is_empty() && target.write(text).await.is_err();
        for sender in waiting {
            let _ = sender.send(());
        }
        if failed {
            dropped.fetch_add(lost + lines, Ordering::Relaxed);
            metrics.add(Metric::LogLinesDropped, lines);
            tokio::time::sleep(ERROR_PAUSE).await;
        }
    }
}

enum LogTarget {
    StandardError(Offload),
    File(LogFile),
}

impl LogTarget {
    fn reopen(&mut self) {
        if let LogTarget::File(log) = self {
            log.file = None;
        }
    }

    async fn write(&mut self, text: String) -> io::Result<()> {
        match self {
            LogTarget::StandardError(offload) => {
                offload.run(Pool::Disk, move || io::stderr().lock().write_all(text.as_bytes())).await
            }
            LogTarget::File(log) => log.write(text).await,
        }
    }
}

/// A log file and its rotated files.
struct LogFile {
    path: PathBuf,
    disk: Disk,
    clock: Clock,
    rotate_bytes: u64,
    rotate_duration: Duration,
    max_files: Option<u32>,
    file: Option<File>,
    opened: Duration,
}

impl LogFile {
    async fn open(&mut self) -> io::Result<File> {
        if let Some(directory) = self.path.parent().filter(|directory| !directory.as_os_str().is_empty()) {
            self.disk.create_dir_all(directory).await?;
        }
        let file = self.disk.open(&self.path, FileOptions::APPEND).await?;
        self.file = Some(file.clone());
        // The same file keeps its age: otherwise a daily SIGHUP would prevent the rotation by age.
        if file.size().await? == 0 {
            self.opened = self.clock.boot();
        }
        Ok(file)
    }

    /// Rotates if necessary and appends. After an error the next write reopens the file.
    async fn write(&mut self, text: String) -> io::Result<()> {
        let result = self.append(text).await;
        if result.is_err() {
            self.file = None;
        }
        result
    }

    async fn append(&mut self, text: String) -> io::Result<()> {
        let mut file = match &self.file {
            Some(file) => file.clone(),
            None => self.open().await?,
        };
        // Reads the length each time, because logrotate's copytruncate may have emptied the file. A pipe has no length
        // and is never rotated.
        let len = file.size().await?;
        if len > 0 && self.is_rotation_due(len, text.len() as u64) {
            file = self.rotate().await?;
        }
        file.append(Bytes::from(text)).await
    }

    fn is_rotation_due(&self, len: u64, more: u64) -> bool {
        // `/dev/stdout` may be a file, but it must not be renamed. `/dev/shm` has ordinary files.
        let is_device = self.path.starts_with("/dev") && !self.path.starts_with("/dev/shm");
        if is_device || self.path.starts_with("/proc") {
            return false;
        }
        let too_large = self.rotate_bytes > 0 && len + more > self.rotate_bytes;
        let too_old =
            !self.rotate_duration.is_zero() && self.clock.boot().saturating_sub(self.opened) >= self.rotate_duration;
        too_large || too_old
    }

    /// Renames `holdfast.log` to `holdfast-1774260930123000000.log`, and removes the oldest files above the limit.
    async fn rotate(&mut self) -> io::Result<File> {
        let (stem, extension) = self.stem_and_extension();
        let stamp = self.clock.now().0.max(0);
        let archive = self.path.with_file_name(format!("{stem}-{stamp:0STAMP_DIGITS$}{extension}"));
        self.disk.rename(&self.path, &archive).await?;
        let file = self.open().await?;
        // If old files cannot be removed, logging continues.
        let _ = self.remove_oldest_files().await;
        Ok(file)
    }

    async fn remove_oldest_files(&self) -> io::Result<()> {
        let Some(keep) = self.max_files else { return Ok(()) };
        let (stem, extension) = self.stem_and_extension();
        let directory = self.path.parent().filter(|d| !d.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let is_archive = |name: &str| {
            let middle = name.strip_prefix(&format!("{stem}-")).and_then(|rest| rest.strip_suffix(&extension));
            // A shorter number, as in `holdfast-2.log`, is not from a rotation.
            middle
                .is_some_and(|digits| digits.len() == STAMP_DIGITS && digits.bytes().all(|byte| byte.is_ascii_digit()))
        };
        let entries = self.disk.list(directory).await?;
        let mut archives: Vec<String> = entries
            .into_iter()
            .filter(|entry| !entry.is_dir && is_archive(&entry.name))
            .map(|entry| entry.name)
            .collect();
        archives.sort();
        let surplus = archives.len().saturating_sub(keep as usize);
        for name in archives.into_iter().take(surplus) {
            self.disk.remove(&directory.join(name)).await?;
        }
        Ok(())
    }

    fn stem_and_extension(&self) -> (String, String) {
        let text = |part: Option<&std::ffi::OsStr>| part.map(|part| part.to_string_lossy().into_owned());
        let extension = text(self.path.extension()).map(|extension| format!(".{extension}")).unwrap_or_default();
        (text(self.path.file_stem()).unwrap_or_else(|| "holdfast".to_string()), extension)
    }
}

/// Maximum number of lines in a writer's queue.
const QUEUE_LINES: usize = 8192;

/// Maximum number of lines in one write.
const BATCH_LINES: usize = 512;

/// Pause after a failed write.
const ERROR_PAUSE: Duration = Duration::from_secs(1);

/// The name of the file if the configuration names a directory.
const DEFAULT_NAME: &str = "holdfast.log";
