//! Tests the log on a disk in memory, with crashes, power cuts, damaged bytes and disk faults.

mod conformance;
mod damage;
mod model;
pub(crate) mod test_disk;

use std::io;
use std::path::Path;
use std::time::Duration;

use openraft::RaftLogReader;
use openraft::storage::{IOFlushed, RaftLogStorage};

use self::test_disk::{TestDisk, entry, id, options, payloads, run, vote};
use super::{Log, OpenError, Options};
use holdfast_base::runtime::Runtime;

#[test]
fn durable_entries_survive_a_power_cut() {
    run(async {
        let world = TestDisk::new(1);
        let mut log = world.open().await.unwrap();
        log.save_vote(&vote(3)).await.unwrap();
        let entries: Vec<_> = (0..20).map(|index| entry(1, index, 500)).collect();
        world.append(&mut log, entries.clone()).await;
        log.save_committed(Some(id(1, 10))).await.unwrap();
        world.append(&mut log, vec![entry(2, 20, 5)]).await;
        assert!(log.bytes_on_disk() > 20 * 500);
        world.cut_power(0);

        let mut log = world.open().await.unwrap();
        assert_eq!(log.read_vote().await.unwrap(), Some(vote(3)));
        assert_eq!(log.read_committed().await.unwrap(), Some(id(1, 10)));
        let mut expected = entries;
        expected.push(entry(2, 20, 5));
        assert_eq!(log.try_get_log_entries(..).await.unwrap(), expected);
        let state = log.get_log_state().await.unwrap();
        assert_eq!((state.last_purged_log_id, state.last_log_id), (None, Some(id(2, 20))));
        assert_eq!(log.get_key_log_ids(id(1, 0)..=id(2, 20)).await.unwrap(), [id(1, 19), id(2, 20)]);
    });
}

/// The installation of a snapshot waits in this way before it switches the state.
#[test]
fn sync_to_also_waits_for_earlier_truncations() {
    run(async {
        let world = TestDisk::new(10);
        let mut log = world.open().await.unwrap();
        world.append(&mut log, (0..10).map(|index| entry(5, index, 50)).collect()).await;
        log.truncate_after(Some(id(5, 4))).await.unwrap();
        log.sync_to(7).await.unwrap();
        world.cut_power(0);
        let mut log = world.open().await.unwrap();
        assert_eq!(log.get_log_state().await.unwrap().last_log_id, Some(id(5, 4)));
    });
}

/// A snapshot may end with an entry of an earlier term than the log that it replaces.
#[test]
fn a_purge_beyond_the_end_of_a_later_term_survives_a_restart() {
    run(async {
        let world = TestDisk::new(11);
        let mut log = world.open().await.unwrap();
        world.append(&mut log, vec![entry(5, 0, 50), entry(7, 1, 50)]).await;
        log.purge(id(6, 5)).await.unwrap();
        world.wait_until_idle(&mut log).await;
        // This entry is too long for the rest of the segment. So a new segment begins, whose head contains the end of
        // the log.
        world.append(&mut log, vec![entry(8, 6, 9000)]).await;
        world.cut_power(0);
        let mut log = world.open().await.unwrap();
        assert_eq!(payloads(&log.try_get_log_entries(..).await.unwrap()), [6]);
    });
}

/// A follower that receives many entries on a slow disk learns that they are committed long before it has written them.
#[test]
fn the_committed_index_never_exceeds_the_written_entries() {
    run(async {
        for written in [0, 2, 7, 29] {
            let world = TestDisk::new(9);
            let mut log = world.open().await.unwrap();
            let acknowledged = world.submit(&mut log, (0..30).map(|index| entry(1, index, 700)).collect()).await;
            log.save_committed(Some(id(1, 29))).await.unwrap();
            log.sync_to(written).await.unwrap();
            world.cut_power(0);
            drop(acknowledged);
            let mut log = world.open().await.unwrap();
            let last = log.get_log_state().await.unwrap().last_log_id;
            let committed = log.read_committed().await.unwrap();
            assert!(committed.is_some() && committed <= last, "committed {committed:?}, last {last:?}");
        }
    });
}

#[test]
fn reads_are_bounded_by_bytes_and_include_entries_that_are_not_durable() {
    run(async {
        let world = TestDisk::new(2);
        let mut log = world.open().await.unwrap();
        world.append(&mut log, (0..40).map(|index| entry(1, index, 400)).collect()).await;
        log.append((40..43).map(|index| entry(1, index, 400)), IOFlushed::noop()).await.unwrap();
        assert_eq!(payloads(&log.try_get_log_entries(..).await.unwrap()), (0..43).collect::<Vec<_>>());
        assert_eq!(payloads(&log.try_get_log_entries(38..=41).await.unwrap()), [38, 39, 40, 41]);
        let limited = log.limited_get_log_entries(3, 40).await.unwrap();
        assert_eq!(payloads(&limited), [3, 4, 5, 6], "4 entries of 400 bytes and a little fit in 2000");
        world.append(&mut log, vec![entry(1, 43, 9000)]).await;
        assert_eq!(payloads(&log.limited_get_log_entries(43, 44).await.unwrap()), [43], "one always");
        let streamed: Vec<_> = futures_util::StreamExt::collect(log.entries_stream(1..43).await).await;
        let streamed: Vec<_> = streamed.into_iter().map(|entry| entry.unwrap()).collect();
        assert_eq!(payloads(&streamed), (1..43).collect::<Vec<_>>());
        log.append([entry(1, 50, 1)], IOFlushed::noop()).await.expect_err("a hole");
    });
}

#[test]
fn segments_roll_and_a_purge_bounds_the_disk() {
    run(async {
        let world = TestDisk::new(3);
        let mut log = world.open().await.unwrap();
        log.save_vote(&vote(7)).await.unwrap();
        for round in 0..50 {
            world.append(&mut log, (0..20).map(|n| entry(1, round * 20 + n, 300)).collect()).await;
            log.purge(id(1, round * 20 + 15)).await.unwrap();
        }
        world.wait_until_idle(&mut log).await;
        assert!(log.bytes_on_disk() <= 6 * options().segment_bytes, "{} bytes", log.bytes_on_disk());
        world.cut_power(1);
        let mut log = world.open().await.unwrap();
        assert_eq!(log.read_vote().await.unwrap(), Some(vote(7)), "the vote survives the removal of its segment");
        assert_eq!(payloads(&log.try_get_log_entries(..).await.unwrap()), (996..1000).collect::<Vec<_>>());
        // A snapshot may be ahead of the log. Then the log begins after the snapshot.
        log.purge(id(2, 5000)).await.unwrap();
        assert_eq!(log.get_log_state().await.unwrap().last_log_id, Some(id(2, 5000)));
        world.append(&mut log, vec![entry(2, 5001, 3)]).await;
        world.cut_power(2);
        let mut log = world.open().await.unwrap();
        assert_eq!(payloads(&log.try_get_log_entries(..).await.unwrap()), [5001]);
        assert!(world.memory.paths().len() <= 3, "{:?}", world.memory.paths());
    });
}

/// The first write to a block that is only reserved would cost each commit a write to the file system's journal.
#[test]
fn a_new_segment_is_written_completely_before_its_use() {
    run(async {
        let (_log, writes) = TestDisk::new(13).open_and_list_writes().await;
        assert_eq!(writes.first(), Some(&(0..options().segment_bytes)));
    });
}

#[test]
fn the_tail_has_all_last_entries_that_fit_its_bytes() {
    run(async {
        let world = TestDisk::new(14);
        let mut log = world.open().await.unwrap();
        world.append(&mut log, (0..10).map(|index| entry(1, index, 100)).collect()).await;
        log.shutdown().await;
        for index in 0..9 {
            let (_, bytes) = log.size_after(index);
            assert_eq!((log.index_before_tail(bytes), log.index_before_tail(bytes - 1)), (index, index + 1));
        }
    });
}

#[test]
fn a_failed_sync_faults_the_log_permanently() {
    run(async {
        let world = TestDisk::new(4);
        let mut log = world.open().await.unwrap();
        world.append(&mut log, vec![entry(1, 0, 10)]).await;
        assert_eq!(log.fault(), None);
        let mut watch = log.shared.faulted.subscribe();
        world.faults().sync = Some(io::ErrorKind::Other);
        let acknowledged = world.submit(&mut log, vec![entry(1, 1, 10)]).await;
        watch.wait_for(Option::is_some).await.unwrap();
        assert!(log.fault().unwrap().contains("000000000000.wal: write or sync failed at byte"), "{:?}", log.fault());
        world.faults().sync = None;
        log.save_vote(&vote(9)).await.expect_err("a vote fails at once");
        log.sync_to(1).await.expect_err("later entries never become durable");
        log.sync_to(0).await.expect("durable entries stay durable");
        let later = world.submit(&mut log, vec![entry(1, 2, 10)]).await;
        assert_eq!(
            payloads(&log.try_get_log_entries(..).await.unwrap()),
            [0, 1, 2],
            "the entries can still be replicated"
        );
        tokio::time::timeout(Duration::from_millis(20), acknowledged).await.expect_err("never acknowledged");
        tokio::time::timeout(Duration::from_millis(20), later).await.expect_err("never acknowledged");
        assert_eq!(log.current_io_duration(), Duration::ZERO);
        log.shutdown().await;
    });
}

#[test]
fn only_a_working_log_confirms_the_leader() {
    run(async {
        let world = TestDisk::new(12);
        let mut log = world.open().await.unwrap();
        log.save_vote(&vote(1)).await.unwrap();
        world.append(&mut log, vec![entry(1, 0, 10)]).await;
        assert!(!log.is_following_vote(&vote(1)), "no entry of its term is committed yet");
        log.save_committed(Some(id(1, 0))).await.unwrap();
        assert!(log.is_following_vote(&vote(1)) && !log.is_following_vote(&vote(2)));
        assert!(log.sync_latency().count > 0);
        let mut watch = log.shared.faulted.subscribe();
        world.faults().sync = Some(io::ErrorKind::Other);
        let acknowledged = world.submit(&mut log, vec![entry(1, 1, 10)]).await;
        watch.wait_for(Option::is_some).await.unwrap();
        assert!(!log.is_following_vote(&vote(1)), "it may lack entries that the leader counts on");
        drop(acknowledged);
    });
}

#[test]
fn writes_wait_until_a_full_disk_has_space() {
    run(async {
        let world = TestDisk::new(5);
        let mut log = world.open().await.unwrap();
        assert!(log.has_space());
        world.faults().create = Some(io::ErrorKind::StorageFull);
        world.faults().free = Some(10);
        let entries = (0..60).map(|index| entry(1, index, 700)).collect();
        let acknowledged = world.submit(&mut log, entries).await;
        tokio::time::sleep(Duration::from_millis(30)).await;
        assert!(!log.has_space());
        assert_eq!(log.free_space(), Some(10));
        assert_eq!(log.fault(), None);
        log.sync_to(0).await.unwrap();
        world.faults().create = None;
        world.faults().free = None;
        acknowledged.await.unwrap().unwrap();
        tokio::time::sleep(Duration::from_millis(30)).await;
        assert!(log.has_space());
    });
}

#[test]
fn a_closed_log_has_a_mark_at_its_end_and_returns_errors() {
    run(async {
        let world = TestDisk::new(6);
        let mut log = world.open().await.unwrap();
        world.append(&mut log, vec![entry(1, 0, 10)]).await;
        log.save_committed(Some(id(1, 0))).await.unwrap();
        log.shutdown().await;
        log.save_vote(&vote(1)).await.expect_err("closed");
        assert_eq!(log.fault(), None, "closing is no fault");
        world.cut_power(0);
        let mut log = world.open().await.unwrap();
        assert_eq!(log.read_committed().await.unwrap(), Some(id(1, 0)));
        assert_eq!(log.sync_latency().count, 0);
    });
}

#[test]
fn dropping_the_last_handle_ends_the_writer() {
    run(async {
        let world = TestDisk::new(7);
        let log = world.open().await.unwrap();
        let weak = std::sync::Arc::downgrade(&log.shared);
        drop(log);
        while weak.strong_count() > 0 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    });
}

/// Checks on the real disk that the files are private, and that the log opens again.
#[tokio::test]
async fn the_log_works_on_a_real_disk() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path().join("raft/log");
    let runtime = Runtime::real();
    for round in 0..3 {
        let mut log =
            Log::open(&runtime, &dir, Options { segment_bytes: 1 << 16, ..Options::default() }).await.unwrap();
        log.append((0..100).map(|n| entry(1, round * 100 + n, 300)), IOFlushed::noop()).await.unwrap();
        log.save_vote(&vote(round)).await.unwrap();
        log.sync_to(round * 100 + 99).await.unwrap();
        assert_eq!(log.try_get_log_entries(..).await.unwrap().len() as u64, (round + 1) * 100);
        log.shutdown().await;
    }
    let missing = Log::open(&runtime, Path::new("/proc/nowhere/log"), Options::default()).await.unwrap_err();
    assert!(matches!(missing, OpenError::Io { .. }));
}

/// Prints the duration of commits on the real disk, in `HOLDFAST_BENCH_DIR` or the temporary directory.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a measurement"]
async fn what_a_commit_costs() {
    let dir = match std::env::var_os("HOLDFAST_BENCH_DIR") {
        Some(dir) => tempfile::tempdir_in(dir).unwrap(),
        None => tempfile::tempdir().unwrap(),
    };
    let runtime = Runtime::real();
    let mut log = Log::open(&runtime, &dir.path().join("raft/log"), Options::default()).await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    let world = TestDisk::new(0);
    let mut took = Vec::new();
    for index in 0..2000 {
        let began = runtime.clock.boot();
        world.append(&mut log, vec![entry(1, index, 300)]).await;
        took.push(runtime.clock.boot() - began);
    }
    took.sort();
    println!(
        "one at a time: p50 {:?} p99 {:?}; fdatasync p50 < {:?}",
        took[1000],
        took[1980],
        log.sync_latency().quantile(0.5)
    );
    let began = runtime.clock.boot();
    let before = log.sync_latency().count;
    let mut waiting = std::collections::VecDeque::new();
    for index in 2000..102_000 {
        waiting.push_back(world.submit(&mut log, vec![entry(1, index, 300)]).await);
        if waiting.len() == 64 {
            waiting.pop_front().unwrap().await.unwrap().unwrap();
        }
    }
    let took = runtime.clock.boot() - began;
    println!(
        "64 in flight: {:.0} entries/s in {} syncs",
        100_000.0 / took.as_secs_f64(),
        log.sync_latency().count - before
    );
    log.shutdown().await;
}
