//! Backups in a bucket that truncates its lists, refuses deletions, or is slow.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde_json::json;

use super::copies::{move_data_aside, save_snapshot};
use super::log_archive::{
    BackgroundWriter, local_schedule, now, open_restored, post, read_at, release_backups, spawn_restore, start_archive,
    status, write_and_archive,
};
use crate::support::bucket::MockBucket;
use crate::support::{Cluster, ExtraConfig, Node, poll_until};

/// A timeline whose segments only make the archive large.
const OLD_TIMELINE: &str = "0000000000000000";

const CONFIG: &str = "sys/storage/raft/snapshot-auto/config/log";

fn start_with_bucket() -> (Cluster, MockBucket) {
    let mut cluster = Cluster::start_ready(1);
    let bucket = MockBucket::start(cluster.ports.next());
    (cluster, bucket)
}

/// Starts three nodes whose archive has 60,000 files, in a bucket that takes 200 ms for a page. The only regular upload
/// during a test is the first one of each leader.
fn start_with_large_archive(config: &str) -> (Cluster, MockBucket) {
    let mut cluster = Cluster::start_ready_with(3, &ExtraConfig { top: config.into(), ..ExtraConfig::default() });
    let bucket = MockBucket::start(cluster.ports.next());
    let mut schedule = bucket.schedule("1h", "5m");
    schedule["verify_interval"] = 0.into();
    let url = start_archive(&cluster, &schedule).display().to_string();
    let (folder, time) = (url.strip_prefix("s3://backups/").expect("a URL"), now().0);
    let name = |index: u64| format!("{folder}/{OLD_TIMELINE}/{index:016}-{:016}-0-{}.seg", index + 1, time);
    bucket.state().objects.extend((0..60_000).map(|index| (name(index), Vec::new())));
    bucket.state().page_time = Duration::from_millis(200);
    (cluster, bucket)
}

/// Starts a new cluster from the end of the timeline that has this snapshot.
fn restore_timeline(cluster: &mut Cluster, bucket: &MockBucket, snapshot: &str) -> Node {
    let (timeline, copy) = (snapshot.rsplit_once('/').expect("a folder").0, cluster.folder.path().join("timeline"));
    std::fs::create_dir(&copy).expect("a folder");
    for name in bucket.names(timeline, "") {
        std::fs::write(copy.join(&name[timeline.len() + 1..]), &bucket.state().objects[&name]).expect("a file");
    }
    let mut node = cluster.prepare_extra_node("restored", "");
    spawn_restore(&mut node, &copy, "latest", &["-rehearsal"]);
    node
}

fn stop_together(cluster: &mut Cluster) {
    let mut running: Vec<&mut Node> =
        cluster.nodes.iter_mut().filter_map(|node| node.is_running().then_some(node)).collect();
    running.iter().for_each(|node| node.signal(Signal::TERM));
    running.iter_mut().for_each(|node| assert!(node.wait_for_exit(60).success()));
}

#[test]
fn a_large_archive_has_all_writes_after_a_stop_of_all_nodes() {
    let (mut cluster, bucket) = start_with_large_archive("shutdown_delay = \"2s\"");
    let snapshot = bucket.names("archive/", ".snap").remove(0);
    assert!(cluster.put(0, "app", "last"));
    let writer = BackgroundWriter::start(&cluster);
    stop_together(&mut cluster);
    let mut restored = restore_timeline(&mut cluster, &bucket, &snapshot);
    assert_eq!(open_restored(&cluster, &mut restored), "last");
    let writes = writer.finish();
    assert!(!writes.is_empty());
    for (path, _) in writes {
        assert_eq!(restored.get(&format!("secret/data/{path}"), &cluster.root).status, 200, "{path}");
    }
}

#[test]
fn a_leader_that_stops_after_its_quorum_archives_the_last_write() {
    let mut cluster = Cluster::start_ready(3);
    let bucket = MockBucket::start(cluster.ports.next());
    start_archive(&cluster, &bucket.schedule("1h", "5m"));
    let (snapshot, leader) = (bucket.names("archive/", ".snap").remove(0), cluster.active_index());
    assert!(cluster.put(leader, "app", "last"));
    (1..3).for_each(|offset| cluster.nodes[(leader + offset) % 3].kill());
    stop_together(&mut cluster);
    let mut restored = restore_timeline(&mut cluster, &bucket, &snapshot);
    assert_eq!(open_restored(&cluster, &mut restored), "last");
}

#[test]
fn a_large_archive_continues_at_once_after_a_failover() {
    let (mut cluster, bucket) = start_with_large_archive("");
    // So no upload can wait for a full list, however slow the machine is.
    bucket.state().fails_last_page = true;
    let (snapshot, leader) = (bucket.names("archive/", ".snap").remove(0), cluster.active_index());
    let (timeline, _) = snapshot.rsplit_once('/').expect("a folder");
    assert!(cluster.put(leader, "app", "last"));
    let count = bucket.names(timeline, ".seg").len();
    cluster.nodes[leader].kill();
    poll_until("the first segment", 60, || (bucket.names(timeline, ".seg").len() > count).then_some(()));
    cluster.nodes.iter_mut().for_each(Node::kill);
    let mut restored = restore_timeline(&mut cluster, &bucket, &snapshot);
    assert_eq!(open_restored(&cluster, &mut restored), "last");
}

#[test]
fn a_large_archive_has_the_writes_that_a_restore_on_a_standby_discards() {
    let (mut cluster, bucket) = start_with_large_archive("");
    // So no upload can wait for a full list, however slow the machine is.
    bucket.state().fails_last_page = true;
    let snapshot = bucket.names("archive/", ".snap").remove(0);
    let restore = format!("operator raft snapshot restore {}", save_snapshot(&cluster).display());
    assert!(cluster.put(0, "app", "discarded"));
    let (code, output) = cluster.run_own_cli(cluster.standby_index(), &restore);
    assert_eq!(code, Some(0), "{output}");
    poll_until("the next timeline's snapshot", 60, || (bucket.names("archive/", ".snap").len() > 1).then_some(()));
    cluster.nodes.iter_mut().for_each(Node::kill);
    let mut restored = restore_timeline(&mut cluster, &bucket, &snapshot);
    assert_eq!(open_restored(&cluster, &mut restored), "discarded");
}

#[test]
fn a_directory_has_all_writes_after_a_stop_before_its_first_listing() {
    let mut cluster = Cluster::start_ready(3);
    let folder = start_archive(&cluster, &local_schedule(&cluster, "1s"));
    write_and_archive(&cluster, "first");
    // No full list can succeed with a name that is not UTF-8.
    let old = folder.join(OLD_TIMELINE);
    std::fs::create_dir(&old).and_then(|()| std::fs::write(old.join(OsStr::from_bytes(b"\xff")), "")).expect("a file");
    let leader = cluster.active_index();
    cluster.nodes[leader].kill();
    poll_until("a write", 30, || cluster.put((leader + 1) % 3, "app", "last").then_some(()));
    poll_until("the listing", 30, || status(&cluster)["archive_error"].to_string().contains("UTF-8").then_some(()));
    stop_together(&mut cluster);
    std::fs::remove_dir_all(old).expect("a folder");
    let mut restored = cluster.prepare_extra_node("restored", "");
    spawn_restore(&mut restored, &folder, "latest", &["-rehearsal"]);
    assert_eq!(open_restored(&cluster, &mut restored), "last");
}

#[test]
fn a_clone_that_has_found_the_same_end_leaves_the_timeline() {
    let (mut cluster, bucket) = start_with_bucket();
    start_archive(&cluster, &bucket.schedule("1h", "1s"));
    write_and_archive(&cluster, "shared");
    cluster.nodes[0].terminate();
    let (data, image) = (cluster.nodes[0].data_dir(), cluster.folder.path().join("image"));
    assert!(std::process::Command::new("cp").arg("-a").args([&data, &image]).status().expect("cp").success());
    let shared = bucket.state().objects.clone();
    let snapshot = bucket.names("archive/", ".snap").remove(0);
    let (timeline, _) = snapshot.rsplit_once('/').expect("a folder");
    cluster.nodes[0].start();
    cluster.unseal_all();
    write_and_archive(&cluster, "original");
    move_data_aside(&mut cluster.nodes[0]);
    let segments = bucket.names(timeline, ".seg");

    // The segments of the original appear after the clone has found the end, and before its first upload.
    let of_original = std::mem::replace(&mut bucket.state().objects, shared);
    bucket.state().forbidden_methods = vec!["PUT"];
    std::fs::rename(image, data).expect("the image");
    cluster.nodes[0].start();
    cluster.unseal_all();
    poll_until("an upload", 30, || status(&cluster)["archive_error"].to_string().contains("a segment").then_some(()));
    bucket.state().objects = of_original;
    bucket.state().forbidden_methods.clear();
    poll_until("the clone's own timeline", 60, || (bucket.names("archive/", ".snap").len() > 1).then_some(()));
    assert_eq!(bucket.names(timeline, ".seg"), segments);
    let mut restored = restore_timeline(&mut cluster, &bucket, &snapshot);
    assert_eq!(open_restored(&cluster, &mut restored), "original");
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
    (schedule["retain"], schedule["verify_interval"]) = (1000.into(), 0.into());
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
    release_backups(&cluster);
    poll_until("the other files expire", 60, || ([are_stored(0), are_stored(2)] == [[false; 3]; 2]).then_some(()));
    poll_until("the refusals", 60, || reports().iter().all(|text| text.contains("AccessDenied")).then_some(()));

    refuse("RetentionPolicyNotMet");
    poll_until("no failure", 60, || reports().iter().all(|text| !text.contains("403")).then_some(()));
    cluster.nodes[0].wait_for_log(&["held by the bucket"]);
    assert_eq!(are_stored(1), [true; 3]);

    bucket.state().refusals.clear();
    poll_until("the released files expire", 60, || (are_stored(1) == [false; 3]).then_some(()));
}

#[test]
fn a_truncated_upload_does_not_stay_as_a_backup() {
    let (cluster, bucket) = start_with_bucket();
    bucket.state().truncates_uploads = true;
    post(&cluster, CONFIG, &bucket.schedule("1h", "0")).ok();
    poll_until("the failure", 60, || {
        status(&cluster)["last_snapshot_error"].as_str()?.contains("the store has only").then_some(())
    });
    poll_until("no file is left", 30, || bucket.names("vault-snapshot-", ".snap").is_empty().then_some(()));
}

#[test]
fn a_truncated_upload_that_stays_displaces_no_backup() {
    let (cluster, bucket) = start_with_bucket();
    bucket.state().forbidden_methods = vec!["DELETE"];
    bucket.state().truncates_uploads = true;
    let mut schedule = bucket.schedule("1s", "0");
    schedule["retain"] = 1000.into();
    post(&cluster, CONFIG, &schedule).ok();
    poll_until("the failure", 60, || cluster.nodes[0].log().contains("delete it by hand").then_some(()));
    bucket.state().truncates_uploads = false;
    poll_until("the file counts as foreign", 60, || {
        status(&cluster)["last_snapshot_warning"].as_str()?.contains("has not recorded").then_some(())
    });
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
