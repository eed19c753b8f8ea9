//! The argument of `server -restore`: the names that the scripts of users choose, and the choice among a schedule's files.

use std::path::{Path, PathBuf};

use serde_json::json;

use super::copies::{declare_targets_lost, move_data_aside, remove_targets, restore_at_start, save_snapshot};
use super::log_archive::{open_restored, post, status};
use super::relatives::{give_access, spawn_with_restore};
use crate::support::bucket::MockBucket;
use crate::support::{Cluster, assert_contains_all, poll_until};

#[test]
fn the_store_decides_what_a_name_is_and_a_refusal_says_what_was_found() {
    let mut cluster = Cluster::start_ready(1);
    assert!(cluster.put(0, "app", "saved"));
    let (bucket, snapshot) = (MockBucket::start(cluster.ports.next()), std::fs::read(save_snapshot(&cluster)).unwrap());
    let names = ["cron/monday.snapshot", "cron/vault.snap.gz", "cron/host@night"];
    bucket.state().objects.extend(names.map(|name| (name.to_string(), snapshot.clone())));
    give_access(&mut cluster.nodes[0], &bucket.schedule("1h", "0"));
    remove_targets(&cluster.nodes[0]);
    for (scheme, name) in ["s3", "S3", "s3"].into_iter().zip(names) {
        move_data_aside(&mut cluster.nodes[0]);
        restore_at_start(&mut cluster.nodes[0], format!("{scheme}://backups/{name}").as_ref());
        cluster.unseal(&cluster.nodes[0]);
        assert_eq!(poll_until(name, 30, || cluster.read(0, "app")), "saved");
    }

    let node = &mut cluster.nodes[0];
    move_data_aside(node);
    for (argument, words) in [
        ("s3://backups/cron@latest", r#"The last names are ["host@night", "monday.snapshot""#),
        ("s3://backups/cron/monday", "no file was found there"),
        ("http://127.0.0.1:9/backups/a.snap", "must begin with s3://"),
    ] {
        spawn_with_restore(node, argument);
        assert!(!node.wait_for_exit(60).success());
        assert!(node.log().contains(words), "{}", node.log());
    }
    spawn_with_restore(node, "");
    node.wait_for_log(&["-restore has an empty value"]);
}

/// Starts a node that stores a snapshot each second, and keeps three. Returns their directory too.
fn start_with_schedule(archive_interval: &str) -> (Cluster, PathBuf) {
    let cluster = Cluster::start_ready(1);
    let folder = cluster.folder.path().join("backup");
    let schedule = json!({
        "interval": "1s", "retain": 3, "archive_interval": archive_interval,
        "storage_type": "local", "local_max_space": 0, "path_prefix": folder,
    });
    post(&cluster, "sys/storage/raft/snapshot-auto/config/log", &schedule).ok();
    (cluster, folder)
}

/// Writes the secret `app`, waits for `count` snapshots that have it, and stops the node. Returns the last file.
fn write_and_stop(cluster: &mut Cluster, folder: &Path, value: &str, count: usize) -> PathBuf {
    poll_until("a write", 30, || cluster.put(0, "app", value).then_some(()));
    let mut urls = std::collections::BTreeSet::new();
    poll_until("further snapshots", 60, || {
        urls.insert(status(cluster)["last_snapshot_url"].to_string());
        (urls.len() > count + 1).then_some(())
    });
    cluster.nodes[0].terminate();
    snapshots_in(folder).pop().expect("a snapshot")
}

fn snapshots_in(folder: &Path) -> Vec<PathBuf> {
    let mut files = crate::support::node::list_tree(folder);
    files.retain(|path| path.parent() == Some(folder) && path.extension().is_some_and(|ending| ending == "snap"));
    files.sort();
    files
}

#[track_caller]
fn assert_refused(cluster: &mut Cluster, argument: &str, words: &[&str]) {
    let node = &mut cluster.nodes[0];
    move_data_aside(node);
    let earlier = node.log().len();
    spawn_with_restore(node, argument);
    assert!(!node.wait_for_exit(60).success());
    assert_contains_all(&node.log()[earlier..], words);
}

#[test]
fn a_clone_keeps_the_snapshots_of_its_original_and_latest_asks() {
    let (mut cluster, folder) = start_with_schedule("1s");
    write_and_stop(&mut cluster, &folder, "shared", 1);
    let (data, image) = (cluster.nodes[0].data_dir(), cluster.folder.path().join("image"));
    assert!(std::process::Command::new("cp").arg("-a").args([&data, &image]).status().expect("cp").success());
    cluster.nodes[0].start();
    cluster.unseal_all();
    let original = write_and_stop(&mut cluster, &folder, "original", 1);
    let mut segments = crate::support::node::list_tree(&folder);
    segments.retain(|path| path.extension().is_some_and(|ending| ending == "seg"));
    let segment = segments.into_iter().max_by_key(|path| path.file_name().map(ToOwned::to_owned)).expect("a segment");

    move_data_aside(&mut cluster.nodes[0]);
    std::fs::rename(image, data).expect("the image");
    cluster.nodes[0].start();
    cluster.unseal_all();
    let clone = write_and_stop(&mut cluster, &folder, "clone", 7);
    assert!(original.exists() && segment.exists() && cluster.nodes[0].log().contains("has not recorded"));
    std::fs::remove_dir_all(folder.join("archive")).expect("an archive");
    let [original, clone] = [original, clone].map(|path| format!("-restore={} ", path.display()));
    assert_refused(&mut cluster, &format!("{}@latest", folder.display()), &["may be a clone", &original, &clone]);
}

#[test]
fn a_forgotten_flag_does_not_restore_its_backup_again() {
    let (mut cluster, folder) = start_with_schedule("0");
    let old = write_and_stop(&mut cluster, &folder, "old", 1);
    let restore = |cluster: &mut Cluster| {
        restore_at_start(&mut cluster.nodes[0], &old);
        cluster.unseal_all();
        assert_eq!(poll_until("a read", 30, || cluster.read(0, "app")), "old");
    };
    move_data_aside(&mut cluster.nodes[0]);
    restore(&mut cluster);
    write_and_stop(&mut cluster, &folder, "newer", 1);
    let advice = format!("-restore={}@latest", folder.display());
    assert_refused(&mut cluster, &old.display().to_string(), &["has already restored this backup", &advice]);
    declare_targets_lost(&cluster.nodes[0]);
    restore(&mut cluster);
}

#[test]
fn latest_accepts_a_folder_that_was_moved() {
    let (mut cluster, folder) = start_with_schedule("0");
    write_and_stop(&mut cluster, &folder, "before", 1);
    let moved = cluster.folder.path().join("moved");
    std::fs::rename(&folder, &moved).expect("a folder");
    cluster.nodes[0].start();
    cluster.unseal_all();
    let schedule =
        json!({ "interval": "1s", "retain": 3, "storage_type": "local", "local_max_space": 0, "path_prefix": moved });
    post(&cluster, "sys/storage/raft/snapshot-auto/config/log", &schedule).ok();
    write_and_stop(&mut cluster, &moved, "after", 5);
    let mut node = cluster.prepare_extra_node("restored", "");
    spawn_with_restore(&mut node, &format!("{}@latest", moved.display()));
    assert_eq!(open_restored(&cluster, &mut node), "after");
}

#[test]
fn latest_accepts_a_copy_that_has_kept_the_deleted_snapshots() {
    let (mut cluster, folder) = start_with_schedule("0");
    let copy = cluster.folder.path().join("copy");
    std::fs::create_dir(&copy).expect("a folder");
    assert!(cluster.put(0, "app", "saved"));
    poll_until("ten snapshots", 60, || {
        for file in snapshots_in(&folder) {
            // The link exists already, or retention was faster.
            let _ = std::fs::hard_link(&file, copy.join(file.file_name().expect("a name")));
        }
        (snapshots_in(&copy).len() >= 10).then_some(())
    });
    let mut node = cluster.prepare_extra_node("restored", "");
    spawn_with_restore(&mut node, &format!("{}@latest", copy.display()));
    assert_eq!(open_restored(&cluster, &mut node), "saved");
}

#[test]
fn a_cut_snapshot_is_named_with_the_url_of_the_one_before() {
    let (mut cluster, folder) = start_with_schedule("0");
    let newest = write_and_stop(&mut cluster, &folder, &"saved".repeat(20_000), 2);
    let file = std::fs::File::options().write(true).open(&newest).expect("a file");
    let before = format!("file://{}", snapshots_in(&folder).iter().rev().nth(1).expect("a snapshot").display());
    let words = [&*format!("{}: ", newest.display()), "cut off", &format!("-restore={before}")];
    for length in [file.metadata().expect("a size").len() * 4 / 5, 100] {
        file.set_len(length).expect("a shorter file");
        assert_refused(&mut cluster, &format!("file://{}@latest", folder.display()), &words);
    }

    let mut node = cluster.prepare_extra_node("restored", "");
    spawn_with_restore(&mut node, &before);
    assert_eq!(open_restored(&cluster, &mut node), "saved".repeat(20_000));
}

#[test]
fn a_rehearsal_reads_its_backup_from_a_bucket() {
    let mut cluster = Cluster::start_ready(1);
    assert!(cluster.put(0, "app", "saved"));
    let (bucket, snapshot) = (MockBucket::start(cluster.ports.next()), std::fs::read(save_snapshot(&cluster)).unwrap());
    bucket.state().objects.insert("a.snap".into(), snapshot);
    let mut node = cluster.prepare_extra_node("rehearsal", "");
    give_access(&mut node, &bucket.schedule("1h", "0"));
    node.spawn(&[&format!("-config={}", node.config_path().display()), "-restore=s3://backups/a.snap", "-rehearsal"]);
    assert_eq!(open_restored(&cluster, &mut node), "saved");
}
