//! Automated snapshots into a directory of the active node.

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use crate::support::network::hide_folder;
use crate::support::{Cluster, ExtraConfig, HttpResponse, assert_contains_all, poll_until};

const CONFIG: &str = "sys/storage/raft/snapshot-auto/config/daily";

fn schedule(cluster: &Cluster, directory: &Path, space: u64) -> HttpResponse {
    let body =
        json!({ "interval": "24h", "storage_type": "local", "path_prefix": directory, "local_max_space": space });
    cluster.active().http("POST", CONFIG, &cluster.root, &body)
}

/// Waits until the status has a text in this field.
fn status_with(cluster: &Cluster, field: &str) -> Value {
    poll_until(field, 60, || {
        let status = cluster.active().get("sys/storage/raft/snapshot-auto/status/daily", &cluster.root).json();
        status["data"][field].as_str().is_some_and(|text| !text.is_empty()).then(|| status["data"].clone())
    })
}

fn count_snapshots(directory: &Path) -> usize {
    let names = std::fs::read_dir(directory).expect("a folder").map(|file| file.expect("a file").file_name());
    names.filter(|name| name.to_string_lossy().ends_with(".snap")).count()
}

#[test]
fn a_lowered_limit_keeps_the_earlier_backups_until_an_adoption() {
    let cluster = Cluster::start_ready(1);
    let post = |path: &str, body: Value| cluster.active().http("POST", path, &cluster.root, &body);
    let limits = [("retain", 1), ("local_max_space", 100_000), ("retain_days", 1), ("again", 100_000)];
    assert!(cluster.put(0, "app", &"x".repeat(50_000)));
    for (name, _) in limits {
        let directory = cluster.folder.path().join(name);
        let body = json!({ "interval": "1s", "retain": 30, "storage_type": "local", "path_prefix": directory, "local_max_space": 0 });
        post(&format!("{CONFIG}-{name}"), body).ok();
    }
    let wait_for = |name: &str, holds: fn(usize) -> bool| {
        poll_until(name, 60, || holds(count_snapshots(&cluster.folder.path().join(name))).then_some(()));
    };
    for (name, value) in limits {
        wait_for(name, |count| count >= 3);
        if name == "again" {
            let (path, directory) = (format!("{CONFIG}-{name}"), cluster.folder.path().join(name));
            cluster.active().http("DELETE", &path, &cluster.root, &json!({})).ok();
            let body = json!({ "interval": "1s", "retain": 30, "storage_type": "local", "path_prefix": directory, "local_max_space": value });
            post(&path, body).ok();
            continue;
        }
        assert_contains_all(
            &post(&format!("{CONFIG}-{name}"), json!({ name: value })).text(),
            &["stay for seven days"],
        );
    }
    for (name, _) in [limits[0], limits[1], limits[3]] {
        let (path, mut urls) = (format!("{CONFIG}-{name}"), std::collections::BTreeSet::new());
        poll_until("two further snapshots", 60, || {
            let status = cluster.active().get(&path.replace("/config/", "/status/"), &cluster.root).json();
            urls.insert(status["data"]["last_snapshot_url"].to_string());
            (urls.len() > 2).then_some(())
        });
        // A new schedule keeps the space that it has found, which later snapshots share with the earlier ones.
        let kept = if name == "again" { 3 } else { 4 };
        assert!(count_snapshots(&cluster.folder.path().join(name)) >= kept, "{name}");
        post(&path.replace("/config/", "/adopt/"), json!({ "expire_now": true })).ok();
        wait_for(name, |count| count <= 2);
    }
}

#[test]
fn adopted_snapshots_stay_after_a_repeated_adoption() {
    let cluster = Cluster::start_ready(1);
    let post = |path: &str, body: Value| cluster.active().http("POST", path, &cluster.root, &body).ok();
    let (directory, adoption) = (cluster.folder.path().join("backup"), CONFIG.replace("/config/", "/adopt/"));
    let mut body = json!({ "interval": "1s", "retain": 1, "verify_interval": 0, "storage_type": "local" });
    (body["path_prefix"], body["local_max_space"]) = (json!(directory), json!(100_000));
    post(CONFIG, body);
    let foreign = directory.join("vault-snapshot-1700000000000000000.snap");
    std::fs::write(&foreign, vec![0; 200_000]).expect("a file");
    for count in [1, 0] {
        assert_eq!(post(&adoption, json!({}))["data"]["snapshots"].as_array().map(Vec::len), Some(count));
    }
    let mut urls = std::collections::BTreeSet::new();
    poll_until("further snapshots", 60, || {
        let status = cluster.active().get(&CONFIG.replace("/config/", "/status/"), &cluster.root).json();
        urls.insert(status["data"]["last_snapshot_url"].to_string());
        (urls.len() > 3).then_some(())
    });
    assert!(foreign.exists());
    post(&adoption, json!({ "expire_now": true }));
    poll_until("the expiry", 60, || (!foreign.exists()).then_some(()));
}

#[test]
fn a_directory_that_cannot_be_written_is_refused() {
    let cluster = Cluster::start_ready(1);
    let below_a_file = cluster.nodes[0].config_path().join("backup");
    let refused = schedule(&cluster, &below_a_file, 0);
    assert_eq!(refused.status, 400, "{}", refused.status_and_body());
    assert_contains_all(&refused.text(), &["path_prefix", "node vault-1 cannot write to", "vault.hcl/backup"]);
    assert_eq!(cluster.active().get(CONFIG, &cluster.root).status, 404);
}

#[test]
fn a_directory_within_the_data_is_refused() {
    let cluster = Cluster::start_ready(1);
    let (data, link) = (cluster.nodes[0].data_dir(), cluster.folder.path().join("link"));
    std::os::unix::fs::symlink(&data, &link).unwrap();
    for directory in [data.clone(), data.join("raft/log"), link.join("new")] {
        assert_contains_all(
            &schedule(&cluster, &directory, 0).status_and_body(),
            &["400", "outside the data directory"],
        );
    }
    assert!(!data.join("new").exists());
    schedule(&cluster, &data.with_extension("backup"), 0).ok();
}

#[test]
fn a_failed_snapshot_is_tried_again_soon_and_at_once_after_a_change() {
    let cluster = Cluster::start_ready(1);
    let directory = cluster.folder.path().join("backup");
    schedule(&cluster, &directory, 1).ok();
    let failed = status_with(&cluster, "last_snapshot_error");
    let second = |field: &str| failed[field].as_str().unwrap().parse::<jiff::Timestamp>().unwrap().as_second();
    assert_eq!(second("next_snapshot_start") - second("last_snapshot_start"), 60, "{failed}");

    schedule(&cluster, &directory, 0).ok();
    let good = status_with(&cluster, "last_snapshot_url");
    assert_eq!(good["last_snapshot_error"], "");
    assert_eq!(std::fs::read_dir(&directory).unwrap().count(), 2, "only the snapshot and the directory's id are left");

    // A change does not repeat a good snapshot, which would replace an older one.
    schedule(&cluster, &directory, 1 << 30).ok();
    let later = status_with(&cluster, "last_verified_time");
    assert!(["last_snapshot_url", "next_snapshot_start"].iter().all(|field| later[field] == good[field]), "{later}");
}

#[test]
fn a_hung_folder_stops_no_other_schedule_and_reports_its_deadline() {
    let cluster = Cluster::start_ready(1);
    let [hung, sound] = ["hung", "sound"].map(|name| cluster.folder.path().join(name));
    std::fs::create_dir(&hung).unwrap();
    // Retention opens a file of this age to find its owner, and blocks as on a lost NFS server.
    let pipe = hung.join("vault-snapshot-0000000000000000000.snap");
    assert!(Command::new("mkfifo").arg(pipe).status().unwrap().success());
    for (suffix, directory) in [("", &hung), ("-other", &sound)] {
        let body = json!({ "interval": "2s", "retain": 9, "storage_type": "local", "path_prefix": directory, "local_max_space": 0 });
        cluster.active().http("POST", &format!("{CONFIG}{suffix}"), &cluster.root, &body).ok();
    }
    poll_until("further snapshots", 90, || (count_snapshots(&sound) >= 9).then_some(()));
    let error = status_with(&cluster, "last_snapshot_error")["last_snapshot_error"].to_string();
    assert_contains_all(&error, &["has not ended after 30s"]);
}

#[test]
fn a_snapshot_that_is_deleted_during_a_failover_fails_the_check() {
    let mut cluster = Cluster::start_ready_quick(3);
    schedule(&cluster, &cluster.folder.path().join("backup"), 0).ok();
    let url = status_with(&cluster, "last_verified_time")["last_snapshot_url"].take();
    let (url, active) = (url.as_str().unwrap(), cluster.active_index());
    cluster.nodes[active].kill();
    std::fs::remove_file(url.strip_prefix("file://").unwrap()).unwrap();
    cluster.active().http("POST", CONFIG, &cluster.root, &json!({ "verify_interval": "1s" })).ok();
    assert_contains_all(
        &status_with(&cluster, "last_verify_failure")["last_verify_failure"].to_string(),
        &[url, "is missing"],
    );
}

#[test]
fn a_temporary_directory_is_refused_and_fails_an_existing_schedule() {
    in_own_network!();
    // The server takes an overlay below the root for a disk, whatever file systems this machine has.
    hide_folder("/mnt");
    ["lower", "upper", "work", "disk"].iter().for_each(|name| std::fs::create_dir(format!("/mnt/{name}")).unwrap());
    let layers = "lowerdir=/mnt/lower,upperdir=/mnt/upper,workdir=/mnt/work";
    let mount = Command::new("mount").args(["--no-mtab", "-t", "overlay", "disk", "-o", layers, "/mnt/disk"]).status();
    assert!(mount.unwrap().success());
    let mut cluster = Cluster::prepare(1, &ExtraConfig::default());
    let node = &mut cluster.nodes[0];
    let config = std::fs::read_to_string(node.config_path()).unwrap();
    std::fs::write(node.config_path(), config.replace(node.data_dir().to_str().unwrap(), "/mnt/disk/data")).unwrap();
    node.start();
    cluster.init(1, 1);
    cluster.unseal_all();

    let refused = schedule(&cluster, Path::new("/mnt/memory"), 0).status_and_body();
    assert_contains_all(&refused, &["400", "/mnt/memory is temporary"]);
    schedule(&cluster, Path::new("/mnt/disk/backup"), 0).ok();
    assert_eq!(status_with(&cluster, "last_verified_time")["last_snapshot_error"], "");
    hide_folder("/mnt/disk/backup");
    let failed = status_with(&cluster, "last_snapshot_error");
    assert_contains_all(&failed["last_snapshot_error"].to_string(), &["is temporary"]);
    assert_contains_all(
        &schedule(&cluster, Path::new("/mnt/disk/backup"), 1 << 30).ok().to_string(),
        &["is temporary"],
    );
}
