//! The recorder on a clock that the test moves. `tests/it/cluster/journal_formats.rs` tests the formats.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use super::bundle::Journal;
use super::event::{Event, HandshakeFailure, NodeDescription, SLOT_MS, Slot, WINDOW_MS};
use super::file::JournalFile;
use super::recorder::{BUFFER_BYTES_MAX, Recorder};
use super::writer::write_buffer;
use holdfast_base::runtime::clock::ClockSource;
use holdfast_base::runtime::mem_disk::MemDisk;
use holdfast_base::runtime::{Clock, UnixTime};

#[derive(Clone, Default)]
struct ManualClock(Arc<AtomicU64>);

impl ManualClock {
    fn advance(&self, ms: u64) {
        self.0.fetch_add(ms, Ordering::Relaxed);
    }
}

impl ClockSource for ManualClock {
    fn now(&self) -> UnixTime {
        UnixTime(0).plus(self.boot())
    }

    fn boot(&self) -> Duration {
        Duration::from_millis(self.0.load(Ordering::Relaxed))
    }
}

fn start_recorder() -> (Recorder, ManualClock) {
    let clock = ManualClock::default();
    let recorder = Recorder::new(Clock::new(clock.clone()), 1);
    recorder.record_start(NodeDescription::default());
    (recorder, clock)
}

async fn unwritten_journal(recorder: &Recorder) -> Journal {
    Journal::decode(&recorder.export(&MemDisk::new().disk(), Path::new("/data")).await).unwrap()
}

#[tokio::test]
async fn slots_show_waiting_and_abandoned_requests() {
    let (recorder, clock) = start_recorder();
    let write = || recorder.answers.begin_request("POST", "/v1/secret/data/a");
    let sample = || {
        clock.advance(SLOT_MS);
        assert_eq!(recorder.sample_counters(), None);
    };
    write().finish(200);
    let waiting = write();
    sample();
    sample();
    drop(waiting);
    sample();
    write().finish(403);
    recorder.answers.begin_request("GET", "/v1/sys/health").finish(200);
    sample();
    write().finish(503);
    write().finish(204);
    sample();
    let last = unwritten_journal(&recorder).await.records.pop().unwrap();
    let Event::Activity(activity) = last.event else { panic!("the last record is no activity") };
    assert_eq!(activity.writes.slots, [Slot::Succeeded, Slot::Waiting, Slot::Failed, Slot::Idle, Slot::Mixed]);
    assert_eq!(activity.writes.answers, BTreeMap::from([(200, 1), (204, 1), (403, 1), (499, 1), (503, 1)]));
    assert_eq!(activity.other_answers, BTreeMap::from([(200, 1)]));
    assert!(activity.reads.slots.is_empty());
}

#[tokio::test]
async fn a_pause_is_not_a_slow_disk() {
    let (recorder, clock) = start_recorder();
    clock.advance(5000);
    recorder.observe_sync(Duration::from_secs(5));
    assert_eq!(recorder.sample_counters(), Some(5000 - SLOT_MS));
    recorder.observe_sync(Duration::from_secs(5));
    clock.advance(10);
    recorder.observe_sync(Duration::from_micros(2500));
    let last = unwritten_journal(&recorder).await.records.pop().unwrap();
    let Event::Activity(activity) = last.event else { panic!("the last record is no activity") };
    assert_eq!(activity.sync_ms, [0, 0, 0, 0, 0, 3]);
}

#[tokio::test]
async fn outcomes_date_refusals_and_failed_handshakes() {
    let (recorder, clock) = start_recorder();
    for statuses in [[200; 4], [200, 403, 403, 403], [200; 4]] {
        for status in statuses {
            recorder.answers.begin_request("GET", "/v1/secret/data/a").finish(status);
            for _ in 0..WINDOW_MS / SLOT_MS / 4 {
                clock.advance(SLOT_MS);
                recorder.sample_counters();
            }
        }
        recorder.answers.count_failed_handshake(HandshakeFailure::PlainHttp);
    }
    let last = unwritten_journal(&recorder).await.records.pop().unwrap();
    let Event::Activity(activity) = last.event else { panic!("the last record is no activity") };
    assert_eq!(activity.outcomes.answers, [4, 4, 4]);
    assert_eq!(activity.outcomes.error_percents, BTreeMap::from([(403, vec![0, 75])]));
    assert_eq!(activity.outcomes.failed_handshakes, BTreeMap::from([(HandshakeFailure::PlainHttp, vec![0, 1, 1])]));
}

#[tokio::test]
async fn tenants_do_not_displace_the_changes_of_the_root() {
    let (recorder, _) = start_recorder();
    for in_namespace in [true, false] {
        (0..100).for_each(|number| recorder.record_change(format!("sys/{number}"), false, in_namespace));
    }
    let records = unwritten_journal(&recorder).await.records;
    let count = |wanted| {
        records
            .iter()
            .filter(|it| matches!(it.event, Event::Change { in_namespace, .. } if in_namespace == wanted))
            .count()
    };
    assert_eq!([count(true), count(false)], [5, 20]);
}

#[tokio::test]
async fn repeated_commands_are_limited_in_each_minute() {
    let (recorder, clock) = start_recorder();
    // A minute and a half.
    for _ in 0..360 {
        clock.advance(SLOT_MS);
        recorder.sample_counters();
        recorder.record_command("sys/unseal".into(), Duration::ZERO, true);
    }
    let journal = unwritten_journal(&recorder).await;
    assert_eq!(journal.records.iter().filter(|record| matches!(record.event, Event::Command { .. })).count(), 10);
    // The start and the two minutes.
    assert_eq!(journal.records.len(), 13);
    // A full bundle keeps the start and the newest records.
    let lines: Vec<String> =
        journal.newest_lines(usize::MAX, 2).into_iter().map(|line| String::from_utf8(line).unwrap()).collect();
    assert_eq!(lines.len(), 4);
    assert!(lines[0].contains("started") && lines[1].contains(r#"{"count":10}"#), "{lines:?}");
}

#[tokio::test]
async fn a_failing_disk_loses_only_the_records_beyond_the_buffer() {
    let ((recorder, clock), memory, data_dir) = (start_recorder(), MemDisk::new(), Path::new("/data"));
    let (disk, start) = (memory.disk(), recorder.start_record());
    let mut file = JournalFile::open(&disk, data_dir, 0, &start).await.unwrap();
    // All calls on the open file fail from now on.
    memory.crash();
    // With the bytes around the name, 127 of these records fit.
    for _ in 0..130 {
        clock.advance(1);
        recorder.record(Event::PeerFound { peer: "n".repeat(BUFFER_BYTES_MAX / 128) });
        assert!(write_buffer(&recorder, &mut file).await.is_err());
    }
    let mut file = JournalFile::open(&disk, data_dir, 0, &start).await.unwrap();
    write_buffer(&recorder, &mut file).await.unwrap();
    let records = Journal::read(&disk, data_dir).await.unwrap().records;
    assert_eq!(records.iter().filter(|record| matches!(record.event, Event::PeerFound { .. })).count(), 127);
    assert!(records.iter().any(|record| record.event == Event::RecordsDropped { count: 3 }));
}
