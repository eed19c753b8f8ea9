//! The file of `operator incident`: lines of JSON in gzip, so that an operator can read it before passing it on.
//!
//! The first line has the format and its version. Each other line begins a journal, adds a record to that journal, or
//! names a missing journal. The checksum of gzip reveals a torn file.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::event::{ACTIVITY_MS, Activity, Event, Outcomes, Record, SLOT_MS, WINDOW_MS};
use super::file;
use holdfast_base::runtime::Disk;

/// Limit of the compressed file.
pub const BUNDLE_BYTES_MAX: usize = 256 << 20;

/// Limit of the journals in a bundle, and of the missing ones.
pub const JOURNALS_MAX: usize = 64;

/// Limits after decompression. They hold the full journals of seven nodes.
const TEXT_BYTES_MAX: usize = 512 << 20;
const RECORDS_MAX: usize = 2_000_000;
const LINE_BYTES_MAX: usize = 256 << 10;

/// Limit of times, durations and counts, so that their sums cannot overflow. As a time, it is after the year 4000.
const NUMBER_MAX: u64 = 1 << 46;

const FORMAT: &str = "holdfast-incident";
const VERSION: u32 = 1;

/// The journals of some nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Bundle {
    /// The wall clock of the first journal's machine, in milliseconds since 1970.
    pub collected_ms: i64,
    pub journals: Vec<Journal>,
    pub missing: Vec<MissingJournal>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Journal {
    pub node_id: String,
    /// Process by process, each in the order of its uptime.
    pub records: Vec<Record>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissingJournal {
    /// A `node_id` or a data directory.
    pub source: String,
    pub reason: String,
}

/// The reason why a bundle was refused. It quotes no text of the bundle.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BundleError {
    #[error("this is not a bundle of `operator incident`; from an archive of `debug`, extract incident.jsonl.gz")]
    Foreign,
    #[error("the bundle has format version {0}, which this program cannot read: use the release that wrote it")]
    Version(u32),
    #[error("the bundle is cut off or damaged: copy or collect it again")]
    Torn,
    #[error("the bundle is too large: it has more than {limit} {unit}")]
    Oversized { limit: usize, unit: &'static str },
    #[error("the bundle is damaged: line {0} is not valid")]
    InvalidLine(usize),
}

#[derive(Serialize, Deserialize)]
struct BundleHeader {
    format: String,
    version: u32,
    #[serde(default)]
    collected_ms: i64,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum BundleLine {
    Journal { node_id: String },
    Record(Record),
    Missing(MissingJournal),
}

impl Bundle {
    /// Returns the file. A journal that exceeds its share of the limits loses its oldest records, and begins with
    /// [`Event::RecordsDropped`].
    pub fn encode(&self) -> Vec<u8> {
        let mut output = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
        let mut write = |line: Vec<u8>| output.write_all(&line).expect("memory accepts all writes");
        write(to_line(&BundleHeader { format: FORMAT.into(), version: VERSION, collected_ms: self.collected_ms }));
        for missing in &self.missing {
            write(to_line(&BundleLine::Missing(missing.clone())));
        }
        for journal in &self.journals {
            write(to_line(&BundleLine::Journal { node_id: journal.node_id.clone() }));
            // One percent is left for the other lines.
            let share = |limit: usize| limit / 100 * 99 / self.journals.len();
            journal.newest_lines(share(TEXT_BYTES_MAX), share(RECORDS_MAX)).into_iter().for_each(&mut write);
        }
        output.finish().expect("memory accepts all writes")
    }

    /// Reads a file that may come from anywhere. Control characters in its texts become spaces.
    ///
    /// # Errors
    /// If the file is torn or foreign, or exceeds a limit.
    pub fn decode(bytes: &[u8]) -> Result<Bundle, BundleError> {
        check_limit(bytes.len(), BUNDLE_BYTES_MAX, "bytes")?;
        if !bytes.starts_with(&[0x1f, 0x8b]) {
            return Err(BundleError::Foreign);
        }
        Bundle::decode_text(BufReader::new(flate2::bufread::MultiGzDecoder::new(bytes)))
    }

    /// Like [`Bundle::decode`], after decompression.
    pub fn decode_text(mut text: impl BufRead) -> Result<Bundle, BundleError> {
        let header: BundleHeader = serde_json::from_slice(&read_line(&mut text)?).map_err(|_| BundleError::Foreign)?;
        if header.format != FORMAT {
            return Err(BundleError::Foreign);
        }
        if header.version != VERSION {
            return Err(BundleError::Version(header.version));
        }
        if header.collected_ms.unsigned_abs() > NUMBER_MAX {
            return Err(BundleError::InvalidLine(1));
        }
        let mut bundle = Bundle { collected_ms: header.collected_ms, ..Bundle::default() };
        let (mut number, mut text_bytes) = (1, 0);
        loop {
            let line = read_line(&mut text)?;
            if line.is_empty() {
                return Ok(bundle);
            }
            (number, text_bytes) = (number + 1, text_bytes + line.len());
            check_limit(line.len(), LINE_BYTES_MAX, "bytes in one line")?;
            check_limit(text_bytes, TEXT_BYTES_MAX, "bytes after decompression")?;
            check_limit(number, RECORDS_MAX, "lines")?;
            bundle.add_line(&line).ok_or(BundleError::InvalidLine(number))?;
            check_limit(bundle.journals.len().max(bundle.missing.len()), JOURNALS_MAX, "journals")?;
        }
    }

    fn add_line(&mut self, line: &[u8]) -> Option<()> {
        match serde_json::from_slice::<BundleLine>(line).ok()? {
            BundleLine::Journal { mut node_id } => {
                replace_controls(&mut node_id);
                self.journals.push(Journal { node_id, records: Vec::new() });
            }
            BundleLine::Record(record) => self.journals.last_mut()?.records.push(validate(record)?),
            BundleLine::Missing(mut missing) => {
                [&mut missing.source, &mut missing.reason].into_iter().for_each(replace_controls);
                self.missing.push(missing);
            }
        }
        Some(())
    }
}

impl Journal {
    /// Reads the journal of a data directory. It takes no lock and writes nothing, so the server may run.
    pub async fn read(disk: &Disk, data_dir: &Path) -> io::Result<Journal> {
        Journal::decode(&file::export(disk, data_dir).await?)
    }

    /// Reads the answer of `sys/journal`. It skips the events that only later releases know.
    ///
    /// # Errors
    /// `InvalidData` if the bytes are torn or foreign, or name no node.
    pub fn decode(export: &[u8]) -> io::Result<Journal> {
        let (mut records, mut seen, mut process_order) = (Vec::new(), BTreeSet::new(), BTreeMap::new());
        for bytes in file::split_export(export)? {
            if seen.insert(bytes)
                && let Some(record) = decode_record(bytes).and_then(validate)
            {
                process_order.entry(record.process).or_insert(records.len());
                records.push(record);
            }
        }
        records
            .sort_by_key(|record| (process_order[&record.process], record.uptime_ms, record.event == Event::Stopped));
        // A minute is stored several times while it grows. Only its last record counts.
        let mut minutes = BTreeSet::new();
        records.reverse();
        records.retain(|record| match &record.event {
            Event::Activity(activity) => minutes.insert((record.process, activity.from_uptime_ms)),
            _ => true,
        });
        let node_id = records.iter().find_map(|record| match &record.event {
            Event::Started(node) => Some(node.node_id.clone()),
            _ => None,
        });
        records.reverse();
        Ok(Journal {
            node_id: node_id.ok_or_else(|| file::invalid_data("the journal has no start of a node"))?,
            records,
        })
    }

    /// Returns the lines of the newest records within the limits, after the start of their first process.
    pub(super) fn newest_lines(&self, bytes_max: usize, records_max: usize) -> Vec<Vec<u8>> {
        let record_line = |record: &Record| to_line(&BundleLine::Record(record.clone()));
        let (mut lines, mut bytes) = (Vec::new(), 0);
        for line in self.records.iter().rev().take(records_max).map(record_line) {
            bytes += line.len();
            if bytes > bytes_max {
                break;
            }
            lines.push(line);
        }
        let dropped = &self.records[..self.records.len() - lines.len()];
        if let Some(last) = dropped.last() {
            let start = dropped.iter().rfind(|record| matches!(record.event, Event::Started(_)));
            let count = dropped.len() as u64 - u64::from(start.is_some());
            lines.push(record_line(&Record { event: Event::RecordsDropped { count }, ..*last }));
            lines.extend(start.map(record_line));
        }
        lines.reverse();
        lines
    }
}

/// An `Activity` of 0.3.0 ends before its [`Outcomes`], whose three empty lists are three zeros.
fn decode_record(bytes: &[u8]) -> Option<Record> {
    postcard::from_bytes(bytes).or_else(|_| postcard::from_bytes(&[bytes, &[0; 3]].concat())).ok()
}

fn to_line(value: &impl Serialize) -> Vec<u8> {
    let mut line = serde_json::to_vec(value).expect("all keys are strings or numbers");
    line.push(b'\n');
    line
}

/// Reads at most one byte more than a line may have. The line is empty at the end of the text.
fn read_line(text: &mut impl BufRead) -> Result<Vec<u8>, BundleError> {
    let mut line = Vec::new();
    Read::take(text, LINE_BYTES_MAX as u64 + 1).read_until(b'\n', &mut line).map_err(|_| BundleError::Torn)?;
    Ok(line)
}

fn check_limit(value: usize, limit: usize, unit: &'static str) -> Result<(), BundleError> {
    if value <= limit { Ok(()) } else { Err(BundleError::Oversized { limit, unit }) }
}

/// Returns the record without control characters, or `None` if no node can have measured its numbers.
fn validate(mut record: Record) -> Option<Record> {
    let (texts, number): (Vec<&mut String>, u64) = match &mut record.event {
        Event::Started(node) => {
            let node = &mut **node;
            let texts = [&mut node.node_id, &mut node.version, &mut node.cluster_address, &mut node.configuration];
            (texts.into_iter().chain(&mut node.kms_seals).collect(), node.machine_uptime_ms)
        }
        Event::Activity(activity) => (Vec::new(), validate_activity(activity, record.uptime_ms)?),
        Event::Members { cluster_id, members } => {
            let texts = members.iter_mut().flat_map(|member| [&mut member.node_id, &mut member.address]);
            (texts.chain([cluster_id]).collect(), 0)
        }
        Event::AuditDevices { devices } => {
            (devices.iter_mut().flat_map(|device| [&mut device.name, &mut device.kind]).collect(), 0)
        }
        Event::Role { leader, .. } => (leader.iter_mut().collect(), 0),
        Event::QuorumLost { missing } => (missing.iter_mut().collect(), 0),
        Event::PeerLost { peer, silent_ms } => (vec![peer], silent_ms.unwrap_or(0)),
        Event::PeerFound { peer } | Event::PeerHealth { peer, .. } => (vec![peer], 0),
        Event::KmsFailed { seal, remedy } => (vec![seal, remedy], 0),
        Event::DependencyFailed { part, reason } | Event::StartFailed { part, reason } => (vec![part, reason], 0),
        Event::ProbeFailed { peer, waited_ms } => (vec![peer], *waited_ms),
        Event::KmsRecovered { seal } => (vec![seal], 0),
        Event::Command { name, took_ms, .. } => (vec![name], *took_ms),
        Event::Change { name, .. } | Event::Refusal { name, .. } => (vec![name], 0),
        Event::Certificate { listener, expires } => (vec![listener], expires.unsigned_abs()),
        Event::ClockJumped { by_ms } => (Vec::new(), by_ms.unsigned_abs()),
        Event::Paused { duration_ms: number }
        | Event::DiskSlow { waited_ms: number }
        | Event::RecordsDropped { count: number } => (Vec::new(), *number),
        Event::Stopping
        | Event::Stopped
        | Event::Seal { .. }
        | Event::Epoch { .. }
        | Event::QuorumRestored
        | Event::DiskResponsive
        | Event::DiskSpace { .. }
        | Event::DiskFailed { .. }
        | Event::DiskRecovered { .. }
        | Event::StorageFailed
        | Event::Reloaded { .. }
        | Event::OutdatedDirectory
        | Event::Diverged
        | Event::SiteContact { .. }
        | Event::FileUnreadable => (Vec::new(), 0),
    };
    texts.into_iter().for_each(replace_controls);
    (number.max(record.uptime_ms).max(record.time_ms.unsigned_abs()) <= NUMBER_MAX).then_some(record)
}

/// Returns the largest count or offset, or `None` if the lists are longer than a minute or begin after the record.
fn validate_activity(activity: &mut Activity, uptime_ms: u64) -> Option<u64> {
    let Activity { from_uptime_ms, reads, writes, other_answers, service_calls, sync_ms, peers, outcomes } = activity;
    let Outcomes { answers, error_percents, failed_handshakes } = outcomes;
    let lengths = error_percents.values().map(Vec::len).chain(failed_handshakes.values().map(Vec::len));
    if lengths.fold(answers.len(), usize::max) as u64 * WINDOW_MS > ACTIVITY_MS
        || error_percents
            .iter()
            .any(|(status, percents)| !(400..600).contains(status) || percents.iter().any(|it| *it > 100))
    {
        return None;
    }
    for (mut name, timing) in std::mem::take(peers) {
        replace_controls(&mut name);
        peers.insert(name, timing);
    }
    let slots = reads.slots.len().max(writes.slots.len()).max(service_calls.len()) as u64;
    let seconds = peers.values().map(|peer| peer.round_trip_ms.len()).fold(sync_ms.len(), usize::max) as u64;
    let counts = reads.answers.values().chain(writes.answers.values()).chain(other_answers.values()).copied();
    let largest = counts.chain(peers.values().map(|peer| peer.clock_offset_ms.unsigned_abs())).max().unwrap_or(0);
    (*from_uptime_ms <= uptime_ms && (slots * SLOT_MS).max(seconds * 1000) <= ACTIVITY_MS).then_some(largest)
}

fn replace_controls(text: &mut String) {
    if text.contains(char::is_control) {
        *text = text.replace(char::is_control, " ");
    }
}
