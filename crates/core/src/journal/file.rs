//! The file `journal/events`. It has a fixed size, so a full disk still accepts its writes.
//!
//! | part | content |
//! |---|---|
//! | page 0 | [`HEADER`], which ends with the version of the format |
//! | page 1 | the newest `Started` record, which must outlast the ring |
//! | pages 2 to 4 | the `Activity` of the unfinished minute. One is durable, one is being synced, and one is written |
//! | blocks | a ring. A block has a frame with its sequence number, and then the frames of records |
//!
//! A frame is a length, a checksum, and a record in postcard. The checksum includes the block's sequence number, so the
//! frames of the previous round are invalid without being erased. A reader takes the frames up to the first invalid one.
//!
//! An *export* is the header and the frames of all records, with the sequence number 0.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;

use holdfast_base::runtime::disk::FileOptions;
use holdfast_base::runtime::{Disk, File};

/// The journal's folder in the data directory.
pub const DIRECTORY: &str = "journal";

pub const HEADER: &[u8] = b"holdfast journal\x01";

const PAGE_BYTES: usize = 16 << 10;
const START_PAGE: u64 = 1;
const ACTIVITY_PAGES: [u64; 3] = [2, 3, 4];
const BLOCK_BYTES: usize = 256 << 10;
const BLOCKS: u64 = 63;
const RING_OFFSET: u64 = 5 * PAGE_BYTES as u64;
const FRAME_HEAD_BYTES: usize = 8;
const BLOCK_HEAD_BYTES: usize = FRAME_HEAD_BYTES + 8;

/// Slightly less than 16 MiB, which leaves room for the folder and the file system's own blocks.
const FILE_BYTES: u64 = RING_OFFSET + BLOCKS * BLOCK_BYTES as u64;

pub(super) const RECORD_BYTES_MAX: usize = PAGE_BYTES - FRAME_HEAD_BYTES;

/// Reads the journal of a data directory as an export. It takes no lock and writes nothing, so the server may run.
///
/// # Errors
/// `InvalidData` if the file is not a journal of a known version.
pub async fn export(disk: &Disk, data_dir: &Path) -> io::Result<Vec<u8>> {
    let file = disk.open(&file_path(data_dir), FileOptions::READ).await?;
    check_file(&file).await?;
    // The pages are read first: a minute that ends meanwhile is then in the ring.
    let pages = read_pages(&file).await?;
    let mut export = HEADER.to_vec();
    super::failed_starts::append_to(&mut export, disk, data_dir).await;
    for sequence in list_blocks(&file).await? {
        let block = file.read_at(block_offset(sequence), BLOCK_BYTES).await?;
        frames(&block[BLOCK_HEAD_BYTES..], sequence).for_each(|record| push_frame(&mut export, 0, record));
    }
    for record in pages {
        push_frame(&mut export, 0, &record);
    }
    Ok(export)
}

/// Returns the encoded records of an export.
pub(super) fn split_export(export: &[u8]) -> io::Result<Vec<&[u8]>> {
    let body = strip_header(export)?;
    let records: Vec<&[u8]> = frames(body, 0).collect();
    let length: usize = records.iter().map(|record| FRAME_HEAD_BYTES + record.len()).sum();
    if length == body.len() { Ok(records) } else { Err(invalid_data("the journal is cut off or damaged")) }
}

/// The file, open for writing.
pub struct JournalFile {
    file: File,
    /// The newest block, and the number of its bytes that are in use.
    sequence: u64,
    used: usize,
    activity_page: usize,
    /// Whether a sync has begun since the last write to that page.
    has_sync_begun: Arc<AtomicBool>,
}

/// Syncs a [`JournalFile`] while its writes continue.
pub struct SyncHandle {
    file: File,
    has_sync_begun: Arc<AtomicBool>,
}

impl SyncHandle {
    pub async fn sync(&self) -> io::Result<()> {
        self.has_sync_begun.store(true, Ordering::Relaxed);
        self.file.sync().await
    }
}

impl JournalFile {
    /// Opens the journal for a new process. It replaces a missing or invalid file, if `reserve_bytes` stay free.
    pub async fn open(
        disk: &Disk,
        data_dir: &Path,
        reserve_bytes: u64,
        start_record: &[u8],
    ) -> io::Result<JournalFile> {
        let journal = match JournalFile::resume(disk, data_dir).await {
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::InvalidData) => {
                if error.kind() == io::ErrorKind::InvalidData {
                    tracing::warn!(%error, "could not read {}, starting a new journal", file_path(data_dir).display());
                    disk.remove(&file_path(data_dir)).await?;
                }
                JournalFile::create(disk, data_dir, reserve_bytes).await?
            }
            resumed => resumed?,
        };
        journal.write_page(START_PAGE, start_record).await?;
        Ok(journal)
    }

    async fn create(disk: &Disk, data_dir: &Path, reserve_bytes: u64) -> io::Result<JournalFile> {
        let directory = data_dir.join(DIRECTORY);
        disk.create_dir_all(&directory).await?;
        if disk.free_space(&directory).await.is_ok_and(|free| free < reserve_bytes.saturating_add(FILE_BYTES)) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        // Readers must not see a file without its header.
        let temporary = file_path(data_dir).with_extension("new");
        let file = disk.open(&temporary, FileOptions { truncate: true, ..FileOptions::WRITE }).await?;
        file.preallocate(FILE_BYTES).await?;
        file.write_at(0, Bytes::from_static(HEADER)).await?;
        disk.rename(&temporary, &file_path(data_dir)).await?;
        Ok(JournalFile::without_blocks(file))
    }

    async fn resume(disk: &Disk, data_dir: &Path) -> io::Result<JournalFile> {
        let file = disk.open(&file_path(data_dir), FileOptions::default()).await?;
        check_file(&file).await?;
        let mut journal = JournalFile::without_blocks(file.clone());
        if let Some(sequence) = list_blocks(&file).await?.pop() {
            let block = file.read_at(block_offset(sequence), BLOCK_BYTES).await?;
            let lengths = frames(&block[BLOCK_HEAD_BYTES..], sequence).map(|record| FRAME_HEAD_BYTES + record.len());
            (journal.sequence, journal.used) = (sequence, BLOCK_HEAD_BYTES + lengths.sum::<usize>());
        }
        // The new process overwrites the pages, which have the description and the last sign of life of the old one.
        for record in read_pages(&file).await? {
            journal.append(&record).await?;
        }
        Ok(journal)
    }

    fn without_blocks(file: File) -> JournalFile {
        JournalFile { file, sequence: 0, used: BLOCK_BYTES, activity_page: 0, has_sync_begun: Arc::default() }
    }

    pub fn sync_handle(&self) -> SyncHandle {
        SyncHandle { file: self.file.clone(), has_sync_begun: Arc::clone(&self.has_sync_begun) }
    }

    /// Adds a record to the ring. After an error, the next call writes to the same place.
    pub async fn append(&mut self, record: &[u8]) -> io::Result<()> {
        let (mut sequence, mut used, mut bytes) = (self.sequence, self.used, Vec::new());
        if used + FRAME_HEAD_BYTES + record.len() > BLOCK_BYTES {
            (sequence, used) = (sequence.wrapping_add(1), 0);
            push_frame(&mut bytes, 0, &sequence.to_le_bytes());
        }
        push_frame(&mut bytes, sequence, record);
        let end = used + bytes.len();
        self.file.write_at(block_offset(sequence) + used as u64, bytes.into()).await?;
        (self.sequence, self.used) = (sequence, end);
        Ok(())
    }

    pub async fn write_current_activity(&mut self, record: &[u8]) -> io::Result<()> {
        if self.has_sync_begun.swap(false, Ordering::Relaxed) {
            self.activity_page = (self.activity_page + 1) % ACTIVITY_PAGES.len();
        }
        self.write_page(ACTIVITY_PAGES[self.activity_page], record).await
    }

    async fn write_page(&self, page: u64, record: &[u8]) -> io::Result<()> {
        let mut bytes = Vec::new();
        push_frame(&mut bytes, 0, record);
        self.file.write_at(page * PAGE_BYTES as u64, bytes.into()).await
    }
}

fn file_path(data_dir: &Path) -> PathBuf {
    data_dir.join(DIRECTORY).join("events")
}

async fn check_file(file: &File) -> io::Result<()> {
    let size = file.size().await?;
    strip_header(&file.read_at(0, size.min(HEADER.len() as u64) as usize).await?)?;
    if size == FILE_BYTES { Ok(()) } else { Err(invalid_data("the journal's file has a wrong size")) }
}

fn strip_header(bytes: &[u8]) -> io::Result<&[u8]> {
    bytes.strip_prefix(HEADER).ok_or_else(|| match bytes.starts_with(&HEADER[..HEADER.len() - 1]) {
        true => invalid_data("the journal has a newer format: use the release that wrote it"),
        false => invalid_data("this is not a journal of Holdfast"),
    })
}

async fn read_pages(file: &File) -> io::Result<Vec<Vec<u8>>> {
    let mut records = Vec::new();
    for page in START_PAGE..=ACTIVITY_PAGES[2] {
        let bytes = file.read_at(page * PAGE_BYTES as u64, PAGE_BYTES).await?;
        records.extend(frames(&bytes, 0).next().map(<[u8]>::to_vec));
    }
    Ok(records)
}

/// Returns the sequence numbers of the blocks in use, from the oldest.
async fn list_blocks(file: &File) -> io::Result<Vec<u64>> {
    let mut sequences = Vec::new();
    for position in 0..BLOCKS {
        let head = file.read_at(block_offset(position), BLOCK_HEAD_BYTES).await?;
        let sequence = frames(&head, 0).next().and_then(|bytes| bytes.try_into().ok()).map(u64::from_le_bytes);
        sequences.extend(sequence.filter(|sequence| sequence % BLOCKS == position));
    }
    sequences.sort_unstable();
    Ok(sequences)
}

fn block_offset(sequence: u64) -> u64 {
    RING_OFFSET + sequence % BLOCKS * BLOCK_BYTES as u64
}

pub fn push_frame(output: &mut Vec<u8>, sequence: u64, record: &[u8]) {
    output.extend_from_slice(&(record.len() as u32).to_le_bytes());
    output.extend_from_slice(&checksum(sequence, record).to_le_bytes());
    output.extend_from_slice(record);
}

/// Returns the contents of the valid frames at the start of `bytes`.
fn frames(mut bytes: &[u8], sequence: u64) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (length, rest) = bytes.split_first_chunk::<4>()?;
        let (sum, rest) = rest.split_first_chunk::<4>()?;
        let (record, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        if record.len() > RECORD_BYTES_MAX || checksum(sequence, record) != u32::from_le_bytes(*sum) {
            return None;
        }
        bytes = rest;
        Some(record)
    })
}

fn checksum(sequence: u64, record: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&sequence.to_le_bytes()), record)
}

pub(super) fn invalid_data(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}
