//! The self-check of a schedule, with backups that are damaged in a bucket.

use serde_json::{Value, json};

use super::copies::save_snapshot;
use super::log_archive::{post, release_backups, start_archive, status, write_and_archive};
use crate::support::bucket::MockBucket;
use crate::support::{Cluster, assert_contains_all, poll_until};

const CONFIG: &str = "sys/storage/raft/snapshot-auto/config/log";

const DATED: &str = "vault-snapshot-";

/// Starts a node whose schedule has passed its first check. Later checks run only when the test asks for them.
fn start_verified(archive_interval: &str) -> (Cluster, MockBucket) {
    let mut cluster = Cluster::start_ready(1);
    let bucket = MockBucket::start(cluster.ports.next());
    let schedule = bucket.schedule("1h", archive_interval);
    match archive_interval {
        "0" => drop(post(&cluster, CONFIG, &schedule).ok()),
        _ => drop(start_archive(&cluster, &schedule)),
    }
    wait_for(&cluster, "verified");
    (cluster, bucket)
}

fn check_often(cluster: &Cluster) {
    post(cluster, CONFIG, &json!({ "verify_interval": "1s" })).ok();
}

fn wait_for(cluster: &Cluster, word: &str) -> Value {
    poll_until(word, 60, || Some(status(cluster)).filter(|status| status["verify_status"] == word))
}

/// Waits until a check has found damage with these words, and a later one has passed.
fn expect_damage_and_repair(cluster: &Cluster, after: &Value, words: &[&str]) -> Value {
    let repaired = poll_until("damage and its repair", 60, || {
        let status = status(cluster);
        (status["last_verify_failure_time"] != *after && status["verify_status"] == "verified").then_some(status)
    });
    assert_contains_all(repaired["last_verify_failure"].as_str().expect("a text"), words);
    repaired["last_verify_failure_time"].clone()
}

fn rekey(cluster: &mut Cluster) {
    let begun = post(cluster, "sys/rekey/init", &json!({ "secret_shares": 1, "secret_threshold": 1 })).ok();
    let give = |key: &String| post(cluster, "sys/rekey/update", &json!({ "key": key, "nonce": begun["nonce"] })).ok();
    let done = cluster.shares.iter().map(give).find(|answer| answer["complete"] == true).expect("new keys");
    (cluster.shares, cluster.threshold) = (vec![done["keys"][0].as_str().expect("a key").into()], 1);
}

#[test]
fn each_damage_of_a_snapshot_is_named() {
    let (cluster, bucket) = start_verified("0");
    let first = bucket.names(DATED, ".snap").remove(0);
    let oldest = bucket.state().objects[&first].clone();
    assert!(cluster.put(0, "app", "later"));
    check_often(&cluster);
    type Damage<'a> = &'a dyn Fn(Vec<u8>) -> Option<Vec<u8>>;
    let change_byte = |mut file: Vec<u8>| {
        // It is in the first record, after two headers of tar and `meta.json`.
        let at = file.windows(9).position(|name| name == b"state.bin").expect("a state") + 512 + 30;
        file[at] ^= 1;
        Some(file)
    };
    let damages: [(Damage<'_>, &str); 4] = [
        (&|_| None, "is missing"),
        (&|file| Some(file[..file.len() / 2].to_vec()), "cut off"),
        (&change_byte, "the checksum of state.bin is wrong"),
        (&|_| Some(oldest.clone()), "has other data than the cluster had"),
    ];
    damages.into_iter().fold(Value::Null, |after, (damage, words)| {
        let name = bucket.names(DATED, ".snap").pop().expect("a snapshot");
        {
            let objects = &mut bucket.state().objects;
            let damaged = damage(objects.remove(&name).expect("an object"));
            objects.extend(damaged.map(|file| (name.clone(), file)));
        }
        expect_damage_and_repair(&cluster, &after, &[&name, words])
    });
}

#[test]
fn a_missing_or_changed_segment_is_named() {
    let (cluster, bucket) = start_verified("1s");
    // A change of the schedule restarts the archive, which then stores a lost last segment again.
    let verified = status(&cluster)["last_verified_time"].take();
    check_often(&cluster);
    poll_until("a later check", 60, || (status(&cluster)["last_verified_time"] != verified).then_some(()));
    let mut after = Value::Null;
    for (is_deleted, words) in [(true, "is missing"), (false, "its checksum is wrong")] {
        write_and_archive(&cluster, words);
        let name = bucket.names("archive/", ".seg").pop().expect("a segment");
        match is_deleted {
            true => drop(bucket.state().objects.remove(&name)),
            false => *bucket.state().objects.get_mut(&name).and_then(|file| file.last_mut()).expect("a byte") ^= 1,
        }
        after = expect_damage_and_repair(&cluster, &after, &[&name, words]);
    }
}

#[test]
fn a_rekey_takes_a_snapshot_or_fails_the_check() {
    let (mut cluster, bucket) = start_verified("1s");
    let before = status(&cluster);
    rekey(&mut cluster);
    let after = poll_until("the check of a new snapshot", 60, || {
        Some(status(&cluster)).filter(|status| status["last_verified_time"] != before["last_verified_time"])
    });
    assert!(after["last_snapshot_url"] != before["last_snapshot_url"] && after["last_verify_failure"] == "", "{after}");

    bucket.state().forbidden_methods = vec!["PUT"];
    rekey(&mut cluster);
    assert_contains_all(&wait_for(&cluster, "failed")["verify_error"].to_string(), &[DATED, "needs a retired key"]);
}

#[test]
fn retention_deletes_nothing_until_a_check_passes() {
    let (cluster, bucket) = start_verified("1s");
    bucket.state().damages_downloads = true;
    check_often(&cluster);
    wait_for(&cluster, "failed");
    let (files, count) = (bucket.names("", ""), bucket.names("archive/", ".snap").len());
    post(&cluster, CONFIG, &json!({ "interval": "1s" })).ok();
    release_backups(&cluster);
    poll_until("more snapshots", 60, || (bucket.names("archive/", ".snap").len() > count + 4).then_some(()));
    assert!(files.iter().all(|name| bucket.state().objects.contains_key(name)));
    let metrics = cluster.active().get("sys/metrics?format=prometheus", &cluster.root).text();
    assert_contains_all(&metrics, &["vault_autosnapshots_verify_failing{snapshot_config_name=\"log\"} 1"]);

    bucket.state().damages_downloads = false;
    poll_until("the old files expire", 60, || {
        cluster.put(0, "app", "later");
        files.iter().all(|name| !bucket.state().objects.contains_key(name)).then_some(())
    });
}

#[test]
fn the_last_verified_snapshot_outlasts_damaged_uploads() {
    let mut cluster = Cluster::start_ready(1);
    let bucket = MockBucket::start(cluster.ports.next());
    post(&cluster, CONFIG, &bucket.schedule("1s", "0")).ok();
    wait_for(&cluster, "verified");
    bucket.state().damages_uploads = true;
    let mut seen = std::collections::BTreeSet::new();
    poll_until("further snapshots", 60, || {
        seen.extend(bucket.names(DATED, ".snap"));
        (seen.len() > 5).then_some(())
    });
    let good =
        poll_until("retention", 30, || Some(bucket.names(DATED, ".snap")).filter(|names| names.len() <= 2)).remove(0);
    assert!(bucket.state().objects[&good].starts_with(&[0x1f, 0x8b]), "{good} is damaged too");

    bucket.state().damages_uploads = false;
    check_often(&cluster);
    poll_until("a later one replaces it", 60, || (!bucket.state().objects.contains_key(&good)).then_some(()));
}

#[test]
fn a_missing_right_to_read_changes_only_the_status() {
    let (cluster, bucket) = start_verified("1s");
    bucket.state().forbidden_methods = vec!["GET"];
    let first = bucket.names(DATED, ".snap").remove(0);
    post(&cluster, CONFIG, &json!({ "interval": "1s", "verify_interval": "1s" })).ok();
    release_backups(&cluster);
    poll_until("the refusal", 60, || status(&cluster)["verify_error"].as_str()?.contains("AccessDenied").then_some(()));
    let newest = bucket.names(DATED, ".snap").pop().expect("a snapshot");
    poll_until("retention", 60, || {
        let names = bucket.names(DATED, ".snap");
        (names.len() == 2 && names[0] == first && names[1] > newest).then_some(())
    });
    let status = status(&cluster);
    assert!(status["verify_status"] == "not verified" && status["last_verify_failure"] == "", "{status}");
}

#[test]
fn a_restore_does_not_hide_a_damage() {
    let (cluster, bucket) = start_verified("0");
    let (snapshot, name) = (save_snapshot(&cluster), bucket.names(DATED, ".snap").remove(0));
    bucket.state().objects.insert(name.clone(), b"junk".to_vec());
    let (code, output) = cluster.run_own_cli(0, &format!("operator raft snapshot restore {}", snapshot.display()));
    assert_eq!(code, Some(0), "{output}");
    // The earlier result no longer counts, and each restore is followed by a new snapshot.
    let verified = wait_for(&cluster, "verified");
    assert!(verified["last_snapshot_url"].as_str().is_some_and(|url| !url.ends_with(&name)), "{verified}");
}

#[test]
fn a_new_process_names_a_gap_in_the_archive() {
    let (mut cluster, bucket) = start_verified("1s");
    write_and_archive(&cluster, "lost");
    let name = bucket.names("archive/", ".seg").pop().expect("a segment");
    write_and_archive(&cluster, "later");
    cluster.nodes[0].terminate();
    bucket.state().objects.remove(&name);
    cluster.nodes[0].start();
    cluster.unseal_all();
    poll_until("the damage", 60, || status(&cluster)["last_verify_failure_time"].as_str().map(drop));
    let start = name.split_once('-').expect("a name with numbers").0;
    assert_contains_all(&status(&cluster)["last_verify_failure"].to_string(), &[start, "is missing"]);
}

#[test]
fn the_copy_for_scripts_is_checked_too() {
    let mut cluster = Cluster::start_ready(1);
    let bucket = MockBucket::start(cluster.ports.next());
    let mut schedule = bucket.schedule("1h", "0");
    schedule["latest"] = true.into();
    post(&cluster, CONFIG, &schedule).ok();
    wait_for(&cluster, "verified");
    bucket.state().objects.insert("latest.snap".into(), b"junk".to_vec());
    check_often(&cluster);
    expect_damage_and_repair(&cluster, &Value::Null, &["latest.snap"]);
}
