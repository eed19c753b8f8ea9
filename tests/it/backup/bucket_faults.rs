//! Backups in a bucket that truncates its lists, refuses deletions, or is slow.

use std::time::{Duration, Instant};

use serde_json::json;

use super::log_archive::{post, read_at, start_archive, status, write_and_archive};
use crate::support::bucket::MockBucket;
use crate::support::{Cluster, poll_until};

const CONFIG: &str = "sys/storage/raft/snapshot-auto/config/log";

fn start_with_bucket() -> (Cluster, MockBucket) {
    let mut cluster = Cluster::start_ready(1);
    let bucket = MockBucket::start(cluster.ports.next());
    (cluster, bucket)
}

#[test]
fn a_list_that_is_truncated_without_a_token_is_continued() {
    let (cluster, bucket) = start_with_bucket();
    bucket.state().page_size = Some(2);
    bucket.state().omits_token = true;
    start_archive(&cluster, &bucket.schedule("1h", "1s"));
    write_and_archive(&cluster, "first");
    let time = write_and_archive(&cluster, "second");
    // Without its job, the archive has only the list.
    post(&cluster, CONFIG, &json!({ "archive_interval": 0 })).ok();
    assert_eq!(read_at(&cluster, time).as_deref(), Ok("second"));
    assert_eq!(bucket.names("archive/", ".snap").len(), 1);
}

#[test]
fn lost_snapshots_are_replaced_after_growing_pauses() {
    let (cluster, bucket) = start_with_bucket();
    bucket.state().hides_segments = true;
    post(&cluster, CONFIG, &bucket.schedule("1h", "1s")).ok();
    let wait_for = |count: usize| {
        poll_until("another snapshot", 90, || (bucket.names("archive/", ".snap").len() >= count).then(Instant::now))
    };
    let (second, third, fourth) = (wait_for(2), wait_for(3), wait_for(4));
    // The test may notice a snapshot late.
    assert!(third - second > Duration::from_secs(5) && fourth - third > Duration::from_secs(15));
    poll_until("the error", 30, || status(&cluster)["archive_error"].as_str()?.contains("does not list").then_some(()));
}

#[test]
fn retention_continues_after_held_and_refused_files() {
    let (cluster, bucket) = start_with_bucket();
    let mut schedule = bucket.schedule("1s", "1s");
    schedule["retain"] = 1000.into();
    start_archive(&cluster, &schedule);
    let kinds = [("archive/", ".snap"), ("archive/", ".seg"), ("vault-snapshot-", ".snap")];
    let files = poll_until("three files of each kind", 60, || {
        Some(kinds.map(|(start, end)| bucket.names(start, end))).filter(|files| files.iter().all(|kind| kind.len() > 2))
    });
    let refuse = |code| bucket.state().refusals = files.iter().map(|kind| (kind[1].clone(), code)).collect();
    let are_stored = |at: usize| files.each_ref().map(|kind| bucket.state().objects.contains_key(&kind[at]));
    let reports = || ["archive_error", "last_snapshot_warning"].map(|field| status(&cluster)[field].to_string());

    refuse("AccessDenied");
    post(&cluster, CONFIG, &json!({ "retain": 1 })).ok();
    poll_until("the other files expire", 60, || ([are_stored(0), are_stored(2)] == [[false; 3]; 2]).then_some(()));
    poll_until("the refusals", 60, || reports().iter().all(|text| text.contains("AccessDenied")).then_some(()));

    refuse("RetentionPolicyNotMet");
    poll_until("no failure", 60, || reports().iter().all(|text| !text.contains("403")).then_some(()));
    assert!(cluster.nodes[0].log().contains("held by the bucket"));
    assert_eq!(are_stored(1), [true; 3]);

    bucket.state().refusals.clear();
    poll_until("the released files expire", 60, || (are_stored(1) == [false; 3]).then_some(()));
}

#[test]
fn the_status_names_times_in_cold_storage() {
    let (cluster, bucket) = start_with_bucket();
    start_archive(&cluster, &bucket.schedule("2s", "1s"));
    assert_eq!(status(&cluster)["archive_periods_in_cold_storage"], json!([]));
    bucket.state().has_cold_snapshots = true;
    poll_until("all times are in cold storage", 60, || {
        let status = status(&cluster);
        (status["archive_periods"][0].is_object()
            && status["archive_periods_in_cold_storage"] == status["archive_periods"])
            .then_some(())
    });
}
