//! The journal's file on a disk in memory, and the bundles of `operator incident`.

use std::io::{ErrorKind, Write};
use std::path::Path;

use holdfast_base::runtime::mem_disk::MemDisk;
use holdfast_core::journal::bundle::{BUNDLE_BYTES_MAX, Bundle, BundleError, Journal};
use holdfast_core::journal::event::{
    Activity, Event, Member, NodeDescription, Outcomes, PeerTiming, Record, Slot, Traffic,
};
use holdfast_core::journal::file::{HEADER, JournalFile, push_frame};

const DATA: &str = "/data";
const FILE: &str = "/data/journal/events";

/// A bundle of format 1 with each kind of event. Never change its lines.
const SAMPLE: &str = include_str!("../../../fuzz/corpus/incident/all-events");

fn encode(process: u32, uptime_ms: u64, event: Event) -> Vec<u8> {
    postcard::to_stdvec(&Record { process, time_ms: 1_800_000_000_000, uptime_ms, event }).expect("a record")
}

async fn start_process(memory: &MemDisk, process: u32) -> JournalFile {
    let node = NodeDescription { node_id: "n1".into(), ..NodeDescription::default() };
    let start = encode(process, 0, Event::Started(Box::new(node)));
    JournalFile::open(&memory.disk(), Path::new(DATA), 0, &start).await.expect("a journal")
}

/// Returns the process and the uptime of each record.
async fn read_times(memory: &MemDisk) -> Vec<(u32, u64)> {
    let journal = Journal::read(&memory.disk(), Path::new(DATA)).await.expect("a journal");
    assert_eq!(journal.node_id, "n1");
    journal.records.iter().map(|record| (record.process, record.uptime_ms)).collect()
}

fn gzip(text: &str) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(text.as_bytes()).expect("memory");
    encoder.finish().expect("memory")
}

/// Seven nodes with names as long as UUIDs have requests and calls to services in every slot.
#[tokio::test]
async fn the_ring_keeps_a_week_without_faults_in_16_mib() {
    const WEEK_MINUTES: usize = 7 * 24 * 60;
    let name = |number: u64| format!("{number:036}");
    let answers = [200, 204, 400, 403, 404].map(|status| (status, 1_000_000)).into();
    let traffic = Traffic { answers, slots: vec![Slot::Succeeded; 240] };
    let timing = PeerTiming { round_trip_ms: vec![100; 60], clock_offset_ms: 1000 };
    let activity = Activity {
        from_uptime_ms: 1 << 34,
        other_answers: traffic.answers.clone(),
        service_calls: traffic.slots.clone(),
        reads: traffic.clone(),
        writes: traffic,
        sync_ms: vec![100; 60],
        peers: (0..6).map(|number| (name(number), timing.clone())).collect(),
        outcomes: Outcomes {
            answers: vec![1_000_000; 12],
            error_percents: [400, 403, 404].map(|status| (status, vec![20; 12])).into(),
            ..Outcomes::default()
        },
    };
    let member = |number| Member { node_id: name(number), incarnation: u64::MAX, address: name(number), voter: true };
    let members = Event::Members { cluster_id: name(0), members: (0..7).map(member).collect() };
    // The other hourly states together are shorter than the members.
    let hourly_bytes = 2 * encode(u32::MAX, 1 << 34, members).len();
    let minute_bytes = encode(u32::MAX, 1 << 34, Event::Activity(Box::new(activity))).len() + hourly_bytes / 60;
    let memory = MemDisk::new();
    let mut file = start_process(&memory, 1).await;
    let minutes = WEEK_MINUTES as u64 + 1000;
    for minute in 1..=minutes {
        // A padded record has the same size, and is much faster to encode.
        let mut record = encode(1, minute, Event::QuorumRestored);
        record.extend_from_slice(&vec![0; minute_bytes - record.len()]);
        file.append(&record).await.expect("a write");
    }
    start_process(&memory, 2).await.append(&encode(2, 1, Event::Stopped)).await.expect("a write");
    let times = read_times(&memory).await;
    let oldest = times[1].1;
    assert!(oldest > 1 && oldest <= 1000, "the oldest minute is {oldest}, with {minute_bytes} bytes in each");
    let kept = (oldest..=minutes).map(|minute| (1, minute));
    assert!(times.into_iter().eq([(1, 0)].into_iter().chain(kept).chain([(2, 0), (2, 1)])));
    let files = memory.disk().list(Path::new("/data/journal")).await.expect("a folder");
    assert!(files.iter().map(|file| file.len).sum::<u64>() <= 16 << 20);
}

#[tokio::test]
async fn the_last_sign_of_life_outlasts_restarts() {
    let memory = MemDisk::new();
    for process in [9, 3] {
        let mut file = start_process(&memory, process).await;
        for uptime_ms in [500, 1000, 1500] {
            let record = encode(process, uptime_ms, Event::Activity(Box::default()));
            file.write_current_activity(&record).await.expect("a write");
        }
        memory.crash();
    }
    start_process(&memory, 5).await;
    assert_eq!(read_times(&memory).await, [(9, 0), (9, 1500), (3, 0), (3, 1500), (5, 0)]);
}

#[tokio::test]
async fn a_torn_write_loses_only_unsynced_records() {
    for pattern in 0..16_u64 {
        let memory = MemDisk::new();
        start_process(&memory, 1).await.append(&encode(1, 1, Event::Stopped)).await.expect("a write");
        let mut draws = 0;
        // This syncs all files.
        memory.crash();
        let mut file = start_process(&memory, 2).await;
        file.append(&encode(2, 1, Event::PeerFound { peer: "n".repeat(1200) })).await.expect("a write");
        memory.power_cut(&mut |bound| {
            draws += 1;
            (pattern >> (draws - 1)) % bound
        });
        start_process(&memory, 3).await.append(&encode(3, 1, Event::Stopped)).await.expect("a write");
        let times = read_times(&memory).await;
        assert!(times.contains(&(1, 1)) && times.ends_with(&[(3, 0), (3, 1)]), "{pattern}: {times:?}");
    }
}

#[tokio::test]
async fn a_power_cut_keeps_the_last_synced_sign_of_life() {
    let memory = MemDisk::new();
    start_process(&memory, 1).await;
    memory.crash();
    let mut file = start_process(&memory, 2).await;
    for second in 1..=9_u8 {
        let answers = (0..300).map(|status| (status, u64::from(second))).collect();
        let activity = Activity { other_answers: answers, ..Activity::default() };
        let record = encode(2, u64::from(second), Event::Activity(Box::new(activity)));
        file.write_current_activity(&record).await.expect("a write");
        if second <= 5 {
            file.sync_handle().sync().await.expect("a sync");
        }
    }
    // Every second sector is lost, which tears each unsynced record.
    let mut draws = 0_u64;
    memory.power_cut(&mut |bound| {
        draws += 1;
        draws % bound
    });
    assert_eq!(read_times(&memory).await, [(1, 0), (2, 0), (2, 5)]);
}

#[tokio::test]
async fn an_unknown_file_is_refused_by_readers_and_replaced_by_the_server() {
    for (offset, words) in [(0, "not a journal"), (HEADER.len() as u64 - 1, "newer format")] {
        let memory = MemDisk::new();
        start_process(&memory, 1).await;
        memory.flip_bits(Path::new(FILE), offset, 2).expect("a byte");
        let error = Journal::read(&memory.disk(), Path::new(DATA)).await.expect_err("a refusal");
        assert!(error.to_string().contains(words), "{error}");
        let mut file = start_process(&memory, 2).await;
        // An event of a later release.
        file.append(&[2, 0, 1, 127]).await.expect("a write");
        file.append(&encode(2, 2, Event::Stopped)).await.expect("a write");
        assert_eq!(read_times(&memory).await, [(2, 0), (2, 2)]);
    }
}

#[tokio::test]
async fn a_new_journal_leaves_the_disk_reserve_free() {
    let memory = MemDisk::new();
    let disk = memory.disk();
    let reserve = disk.free_space(Path::new("/")).await.expect("a number") - (1 << 20);
    let refusal = JournalFile::open(&disk, Path::new(DATA), reserve, b"").await.err();
    assert_eq!(refusal.map(|error| error.kind()), Some(ErrorKind::StorageFull));
    assert!(memory.paths().is_empty());
}

#[test]
fn records_keep_their_formats() {
    let bundle = Bundle::decode(&gzip(SAMPLE)).expect("a bundle");
    assert_eq!(Bundle::decode(&bundle.encode()).as_ref(), Ok(&bundle));
    let golden = std::fs::read_to_string(crate::support::root().join("tests/it/fixtures/journal-records.txt"));
    let (golden, records) = (golden.expect("a file"), &bundle.journals[0].records);
    assert_eq!(golden.lines().count(), records.len());
    let mut export = HEADER.to_vec();
    for (line, record) in golden.lines().zip(records) {
        // 0.3.0 has written the first lines. Its readers ignore the bytes that an activity has now at its end.
        let added = if matches!(&record.event, Event::Activity(it) if it.outcomes == Outcomes::default()) {
            "000000"
        } else {
            ""
        };
        assert_eq!(hex::encode(postcard::to_stdvec(record).expect("a record")), format!("{line}{added}"));
        push_frame(&mut export, 0, &hex::decode(line).expect("hex"));
    }
    let decoded = Journal::decode(&export).expect("a journal").records;
    assert!(records.iter().all(|record| decoded.contains(record)), "{decoded:?}");
}

#[test]
fn torn_foreign_and_oversized_bundles_are_refused() {
    let whole = gzip(SAMPLE);
    for length in (2..whole.len()).rev().step_by(7) {
        assert_eq!(Bundle::decode(&whole[..length]), Err(BundleError::Torn), "{length}");
    }
    let journal = "{\"journal\":{\"node_id\":\"n1\"}}\n";
    for (bytes, words) in [
        (Vec::new(), "not a bundle"),
        (SAMPLE.as_bytes().to_vec(), "not a bundle"),
        (gzip("meta.json\0\0"), "not a bundle"),
        (gzip(&SAMPLE.replace("holdfast-incident", "other")), "not a bundle"),
        (gzip(&SAMPLE.replace("\"version\":1", "\"version\":2")), "format version 2"),
        (gzip(&SAMPLE.replace(journal, "")), "is not valid"),
        (gzip(&SAMPLE.replace("\"duration_ms\":40", "\"duration_ms\":18446744073709551615")), "is not valid"),
        (gzip(&SAMPLE.replace("\"w\"", &["\"w\""; 240].join(","))), "is not valid"),
        (gzip(&format!("{SAMPLE}{}", journal.repeat(64))), "more than 64 journals"),
        (gzip(&format!("{SAMPLE}{}", " ".repeat(1 << 20))), "bytes in one line"),
        (vec![0; BUNDLE_BYTES_MAX + 1], "more than 268435456 bytes"),
    ] {
        let error = Bundle::decode(&bytes).expect_err(words).to_string();
        assert!(error.contains(words), "{words}: {error}");
    }
}

#[test]
fn texts_of_a_bundle_cannot_control_a_terminal() {
    let bundle = Bundle::decode(&gzip(&SAMPLE.replace("n2", "n\\u001b\\n2"))).expect("a bundle");
    assert_eq!(Ok(bundle), Bundle::decode(&gzip(&SAMPLE.replace("n2", "n  2"))));
}
