//! The file `journal/failed-starts`, which is an export with the last failed starts. A process that cannot start may lack
//! the lock of the data directory, so it must not write to the ring.

use std::io;
use std::path::{Path, PathBuf};

use super::event::{Event, Record};
use super::file::{DIRECTORY, HEADER, push_frame, split_export};
use holdfast_base::runtime::{Disk, Runtime};
use holdfast_base::telemetry::dependencies::Part;

const RECORDS_MAX: usize = 256;

/// Adds a record. `reason` is the label of a reason.
///
/// # Errors
/// If the file cannot be written, as on a node that has never run.
pub async fn record(runtime: &Runtime, data_dir: &Path, part: Part, reason: &'static str) -> io::Result<()> {
    let event = Event::StartFailed { part: part.label().into(), reason: reason.into() };
    let record = Record {
        process: runtime.entropy.next_u64() as u32,
        time_ms: runtime.clock.now().0 / 1_000_000,
        uptime_ms: 0,
        event,
    };
    let mut export = HEADER.to_vec();
    append_to(&mut export, &runtime.disk, data_dir).await;
    push_frame(&mut export, 0, &postcard::to_stdvec(&record).map_err(io::Error::other)?);
    runtime.disk.replace(&file_path(data_dir), export.into()).await
}

/// Appends the newest records to an export. An unreadable file must not cost the rest of the journal.
pub(super) async fn append_to(export: &mut Vec<u8>, disk: &Disk, data_dir: &Path) {
    let stored = disk.read(&file_path(data_dir)).await.unwrap_or_default();
    let records = split_export(&stored).unwrap_or_default();
    records[records.len().saturating_sub(RECORDS_MAX)..].iter().for_each(|record| push_frame(export, 0, record));
}

fn file_path(data_dir: &Path) -> PathBuf {
    data_dir.join(DIRECTORY).join("failed-starts")
}
