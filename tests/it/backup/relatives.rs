//! Clusters with the same data: after `server -restore` on several nodes, beside a clone, and after two recoveries.

use std::path::Path;

use rustix::process::Signal;
use serde_json::json;

use super::copies::{move_data_aside, remove_targets, restore_at_start, save_snapshot};
use super::log_archive::{post, start_archive, status, write_and_archive};
use super::recovery::run;
use crate::support::bucket::MockBucket;
use crate::support::{Cluster, Node, assert_contains_all, poll_until};

/// Lets `-restore` reach the bucket of a schedule.
pub(super) fn give_access(node: &mut Node, schedule: &serde_json::Value) {
    let endpoint = schedule["aws_s3_endpoint"].as_str().expect("a URL");
    let variables = [
        ("AWS_REGION", "us-east-1"),
        ("AWS_ACCESS_KEY_ID", "a"),
        ("AWS_SECRET_ACCESS_KEY", "b"),
        ("AWS_ENDPOINT_URL_S3", endpoint),
    ];
    node.environment.extend(variables.map(|(name, value)| (name.to_string(), value.to_string())));
}

pub(super) fn spawn_with_restore(node: &mut Node, argument: &str) {
    node.spawn(&[&format!("-config={}", node.config_path().display()), &format!("-restore={argument}")]);
}

fn cluster_id(node: &Node) -> String {
    node.get("sys/seal-status", "").json()["cluster_id"].as_str().expect("an id").into()
}

fn run_raft_recover(node: &Node) -> String {
    let mut command = std::process::Command::new(crate::support::tested_program());
    let done = command
        .args(["operator", "raft", "recover", &format!("-config={}", node.config_path().display())])
        .output()
        .expect("it runs");
    let text = String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned();
    assert!(done.status.success(), "{text}");
    text
}

#[test]
fn one_command_on_all_nodes_brings_one_cluster_back_from_the_bucket() {
    let mut cluster = Cluster::start_ready(3);
    let bucket = MockBucket::start(cluster.ports.next());
    let mut schedule = bucket.schedule("1h", "1s");
    schedule["path_prefix"] = "raft".into();
    start_archive(&cluster, &schedule);
    let (earlier, lost) = (write_and_archive(&cluster, "earlier"), cluster_id(&cluster.nodes[0]));
    write_and_archive(&cluster, "last");
    cluster.nodes.iter_mut().for_each(move_data_aside);
    for node in &mut cluster.nodes {
        give_access(node, &schedule);
        spawn_with_restore(node, "s3://backups/raft@latest");
    }
    cluster.nodes.iter_mut().for_each(Node::wait_for_api);
    let has_founded = |node: &&Node| node.log().contains("the new cluster starts from");
    let founder = poll_until("a founder", 60, || cluster.nodes.iter().find(has_founded));
    cluster.unseal(founder);
    cluster.unseal_all();
    cluster.wait_for_voters(3);
    assert_eq!(cluster.nodes.iter().filter(has_founded).count(), 1);
    assert_eq!(cluster.read(0, "app").as_deref(), Some("last"));

    // The new cluster reads the archive of the lost one.
    run(&cluster, 0, &format!("recover -at={} -from=secret/app secret/copy", earlier.rfc3339()));
    assert_eq!(cluster.read(0, "copy").as_deref(), Some("earlier"));

    // The flag stays in the unit: one node restarts, and another one loses its disk.
    write_and_archive(&cluster, "new");
    for (number, end) in [Node::kill, move_data_aside].into_iter().enumerate() {
        end(&mut cluster.nodes[number]);
        poll_until("a leader", 30, || cluster.put(2, "other", "a").then_some(()));
        restore_at_start(&mut cluster.nodes[number], Path::new("s3://backups/raft@latest"));
        cluster.unseal(&cluster.nodes[number]);
        assert_eq!(poll_until("a read", 30, || cluster.read(number, "app")), "new");
    }

    let second = cluster_id(&cluster.nodes[0]);
    cluster.nodes.iter_mut().for_each(move_data_aside);
    let node = &mut cluster.nodes[0];
    remove_targets(node);
    spawn_with_restore(node, "s3://backups/raft@latest");
    assert!(!node.wait_for_exit(60).success());
    assert_contains_all(
        &node.log(),
        &["2 clusters", &format!("raft/archive/{lost}@"), &format!("raft/archive/{second}@"), "ago)"],
    );
}

#[test]
fn an_emptied_standby_with_the_flag_joins_its_cluster_and_no_other() {
    let (mut cluster, stranger) = (Cluster::start_ready(3), Cluster::start_ready(1));
    let (snapshot, standby) = (save_snapshot(&cluster), cluster.standby_index());
    assert!(cluster.put(standby, "app", "later"));
    move_data_aside(&mut cluster.nodes[standby]);
    let node = &mut cluster.nodes[standby];
    spawn_with_restore(node, &save_snapshot(&stranger).display().to_string());
    assert!(!node.wait_for_exit(30).success());
    assert_contains_all(&node.log(), &["the backup is from another one"]);

    restore_at_start(node, &snapshot);
    cluster.unseal(&cluster.nodes[standby]);
    assert_eq!(poll_until("a read", 30, || cluster.read(standby, "app")), "later");
}

#[test]
fn a_forgotten_flag_waits_for_a_cluster_without_a_leader() {
    let mut cluster = Cluster::start_ready(3);
    let snapshot = save_snapshot(&cluster);
    assert!(cluster.put(0, "app", "later"));
    cluster.nodes.iter_mut().for_each(Node::kill);
    move_data_aside(&mut cluster.nodes[2]);
    cluster.nodes[0].start();
    let node = &mut cluster.nodes[2];
    spawn_with_restore(node, &snapshot.display().to_string());
    poll_until("the wait", 30, || node.log().contains("-restore: waiting for this node").then_some(()));
    cluster.nodes[1].start();
    cluster.nodes[2].wait_for_api();
    cluster.unseal_all();
    assert_eq!(poll_until("a read", 60, || cluster.read(2, "app")), "later");
}

/// Starts all nodes without their data, each with the latest backup of its own folder `backups`.
fn spawn_from_own_folders(cluster: &mut Cluster) {
    cluster.nodes.iter_mut().for_each(move_data_aside);
    cluster.nodes.iter_mut().for_each(|node| spawn_with_restore(node, "backups@latest"));
}

/// Lets a schedule of `cluster` write a snapshot into the folder `backups` of a node.
fn back_up_into(cluster: &Cluster, node: &Node) {
    let (folder, path) = (node.folder.join("backups"), format!("sys/storage/raft/snapshot-auto/config/{}", node.name));
    let schedule = json!({ "interval": "1s", "verify_interval": 0, "storage_type": "local", "local_max_space": 0, "path_prefix": folder });
    post(cluster, &path, &schedule);
    let is_snapshot = |entry: std::fs::DirEntry| entry.path().extension().is_some_and(|ending| ending == "snap");
    poll_until("a snapshot", 30, || std::fs::read_dir(&folder).ok()?.flatten().any(is_snapshot).then_some(()));
    cluster.active().http("DELETE", &path, &cluster.root, &json!(null));
}

#[test]
fn the_node_with_the_newest_backup_restores() {
    let mut cluster = Cluster::start_ready(3);
    // The third node has never led, and the node with the older backup starts first.
    for node in 0..2 {
        assert!(cluster.put(0, "app", &node.to_string()));
        back_up_into(&cluster, &cluster.nodes[node]);
    }
    spawn_from_own_folders(&mut cluster);
    cluster.nodes.iter_mut().for_each(Node::wait_for_api);
    assert!(cluster.nodes[1].log().contains("the new cluster starts from"));
    cluster.unseal(&cluster.nodes[1]);
    assert_eq!(poll_until("a read", 30, || cluster.read(1, "app")), "1");
}

#[test]
fn a_node_that_has_joined_with_an_older_backup_restarts_with_its_flag() {
    let mut cluster = Cluster::start_ready(2);
    let older = cluster.folder.path().join("older.snap");
    std::fs::rename(save_snapshot(&cluster), &older).expect("a file");
    assert!(cluster.put(0, "app", "later"));
    let arguments = [older, save_snapshot(&cluster)].map(|path| path.display().to_string());
    cluster.nodes.iter_mut().for_each(move_data_aside);
    cluster.nodes.iter_mut().zip(&arguments).for_each(|(node, argument)| spawn_with_restore(node, argument));
    cluster.nodes.iter_mut().for_each(Node::wait_for_api);
    cluster.unseal(&cluster.nodes[1]);
    cluster.unseal_all();
    assert_eq!(poll_until("a read", 60, || cluster.read(0, "app")), "later");

    cluster.nodes[0].terminate();
    restore_at_start(&mut cluster.nodes[0], Path::new(&arguments[0]));
    cluster.unseal(&cluster.nodes[0]);
    assert_eq!(poll_until("a read", 60, || cluster.read(0, "app")), "later");
}

#[test]
fn nodes_with_the_backups_of_different_clusters_restore_nothing() {
    let (mut cluster, other) = (Cluster::start_ready(2), Cluster::start_ready(1));
    back_up_into(&cluster, &cluster.nodes[0]);
    back_up_into(&other, &cluster.nodes[1]);
    spawn_from_own_folders(&mut cluster);
    let refuses = |node: &&Node| node.log().contains("are from another cluster than those here");
    poll_until("a refusal", 60, || cluster.nodes.iter().find(refuses));
    assert!(cluster.nodes.iter().all(|node| !node.log().contains("-restore: reading a snapshot")));
}

#[test]
fn a_folder_that_one_node_cannot_read_stops_the_restore() {
    let mut cluster = Cluster::start_ready(2);
    back_up_into(&cluster, &cluster.nodes[0]);
    // Unlike a missing right, this also stops root.
    std::os::unix::fs::symlink("backups", cluster.nodes[1].folder.join("backups")).expect("a link");
    spawn_from_own_folders(&mut cluster);
    assert!(!cluster.nodes[0].wait_for_exit(60).success());
    assert_contains_all(&cluster.nodes[0].log(), &["nothing was restored", "cannot read"]);
}

#[test]
fn a_node_that_lists_itself_behind_a_balancer_restores() {
    let mut cluster = Cluster::start_ready(1);
    let (snapshot, node) = (save_snapshot(&cluster), &mut cluster.nodes[0]);
    move_data_aside(node);
    let (address, text) = (node.address(), std::fs::read_to_string(node.config_path()).expect("a file"));
    let target = format!("storage \"raft\" {{\n  retry_join {{ leader_api_addr = \"{address}\" }}");
    let text = text.replace(&address, "http://balancer.invalid:8200").replace("storage \"raft\" {", &target);
    std::fs::write(node.config_path(), text).expect("a file");
    spawn_with_restore(node, &snapshot.display().to_string());
    node.wait_for_log(&["the new cluster starts from"]);
}

#[test]
fn a_forgotten_flag_waits_beside_a_sealed_cluster() {
    let mut cluster = Cluster::start_ready(3);
    let (snapshot, standby) = (save_snapshot(&cluster), cluster.standby_index());
    assert!(cluster.put(0, "app", "later"));
    cluster.active().http("PUT", "sys/seal", &cluster.root, &json!({})).ok();
    move_data_aside(&mut cluster.nodes[standby]);
    spawn_with_restore(&mut cluster.nodes[standby], &snapshot.display().to_string());
    cluster.nodes[standby].wait_for_log(&["which may have newer data"]);
    (0..3).filter(|node| *node != standby).for_each(|node| cluster.unseal(&cluster.nodes[node]));
    cluster.nodes[standby].wait_for_log(&["this node joins it"]);
}

#[test]
fn a_corrected_argument_is_not_ignored() {
    let mut cluster = Cluster::start_ready(1);
    let wrong = cluster.folder.path().join("wrong.snap");
    std::fs::rename(save_snapshot(&cluster), &wrong).expect("a file");
    assert!(cluster.put(0, "app", "right"));
    let (right, renamed) = (save_snapshot(&cluster), cluster.folder.path().join("renamed.snap"));
    std::fs::copy(&wrong, &renamed).expect("a file");
    let node = &mut cluster.nodes[0];
    move_data_aside(node);
    for argument in [&wrong, &wrong, &renamed, Path::new("/missing.snap")] {
        restore_at_start(node, argument);
        node.kill();
    }
    spawn_with_restore(node, &right.display().to_string());
    assert!(!node.wait_for_exit(30).success());
    assert_contains_all(&node.log(), &["wrong.snap has restored", "remove the flag"]);
}

#[test]
fn the_snapshot_of_a_clone_needs_force() {
    let (cluster, mut staging) = (Cluster::start_ready(1), Cluster::prepare(1, &Default::default()));
    (staging.shares, staging.threshold, staging.root) =
        (cluster.shares.clone(), cluster.threshold, cluster.root.clone());
    let original = save_snapshot(&cluster);
    restore_at_start(&mut staging.nodes[0], &original);
    staging.unseal_all();
    poll_until("the clone serves", 30, || staging.put(0, "app", "staging").then_some(()));
    let file = save_snapshot(&staging);
    for command in ["operator raft snapshot restore ", "operator raft snapshot load "] {
        let (code, said) = cluster.run_own_cli(0, &format!("{command}{}", file.display()));
        assert_ne!(code, Some(0), "{command}: {said}");
        assert_contains_all(&said, &[&cluster_id(&staging.nodes[0]), "force"]);
    }
    let id = run(&cluster, 0, &format!("operator raft snapshot load -force -field=snapshot_id {}", file.display()));
    let restore = format!("write sys/storage/raft/history/restore snapshot_id={id}");
    assert_contains_all(&cluster.run_own_cli(0, &restore).1, &[&cluster_id(&staging.nodes[0]), "force"]);
    assert_eq!(cluster.read(0, "app"), None);
    run(&staging, 0, &format!("operator raft snapshot restore {}", original.display()));
    run(&cluster, 0, &format!("{restore} force=true"));
    assert_eq!(cluster.read(0, "app").as_deref(), Some("staging"));
    run(&cluster, 0, "operator raft snapshot restore -undo");
    assert_eq!(cluster.read(0, "app"), None);
}

#[test]
fn of_two_recovered_nodes_only_one_serves() {
    let mut cluster = Cluster::start_ready(3);
    cluster.nodes.iter_mut().for_each(Node::kill);
    for node in 0..2 {
        run_raft_recover(&cluster.nodes[node]);
    }
    cluster.nodes[0].start();
    cluster.unseal(&cluster.nodes[0]);
    poll_until("the first one serves", 30, || cluster.put(0, "app", "first").then_some(()));
    cluster.nodes[1].start();
    for share in &cluster.shares {
        cluster.nodes[1].http("PUT", "sys/unseal", "", &json!({ "key": share }));
    }
    poll_until("the second one stops", 60, || (cluster.nodes[1].health() == 530).then_some(()));
    assert!(cluster.put(0, "app", "first"));
    let saved = cluster.nodes[1].data_dir().join("yielded.snap");
    poll_until("it has saved its data", 60, || saved.exists().then_some(()));
    run(&cluster, 0, &format!("operator raft snapshot load {}", saved.display()));

    // It stays stopped, until the operator chooses it.
    cluster.nodes[..2].iter_mut().for_each(Node::kill);
    cluster.nodes[1].start();
    poll_until("it is still stopped", 30, || (cluster.nodes[1].health() == 530).then_some(()));
    assert_contains_all(&cluster.nodes[1].get("secret/data/app", &cluster.root).text(), &["raft recover", "aside"]);
    cluster.nodes[1].kill();
    run_raft_recover(&cluster.nodes[1]);
    cluster.nodes[1].start();
    cluster.unseal(&cluster.nodes[1]);
    poll_until("it serves", 30, || cluster.put(1, "app", "second").then_some(()));
}

#[test]
fn a_recovery_of_a_node_that_was_only_cut_off_leaves_the_quorum_serving() {
    let mut cluster = Cluster::start_ready(3);
    cluster.nodes[2].kill();
    poll_until("a write", 30, || cluster.put(0, "app", "later").then_some(()));
    cluster.nodes[..2].iter().for_each(Node::pause);
    run_raft_recover(&cluster.nodes[2]);
    cluster.nodes[..2].iter().for_each(|node| node.signal(Signal::CONT));
    poll_until("the quorum serves", 30, || cluster.put(0, "other", "a").then_some(()));
    cluster.nodes[2].start();
    for share in &cluster.shares {
        cluster.nodes[2].http("PUT", "sys/unseal", "", &json!({ "key": share }));
    }
    poll_until("the recovered node stops", 60, || (cluster.nodes[2].health() == 530).then_some(()));

    // A sealed member would get the notice of its removal at once.
    cluster.nodes[1].kill();
    cluster.nodes[1].start();
    cluster.unseal(&cluster.nodes[1]);
    assert_eq!(poll_until("a read", 30, || cluster.read(1, "app")), "later");
}

#[test]
fn a_stale_survivor_keeps_the_snapshot_with_the_lost_writes() {
    let mut cluster = Cluster::start_ready(3);
    let (folder, stale) = (cluster.folder.path().join("backup"), cluster.standby_index());
    let schedule = json!({ "interval": "1s", "verify_interval": 0, "storage_type": "local", "local_max_space": 0, "path_prefix": folder });
    post(&cluster, "sys/storage/raft/snapshot-auto/config/log", &schedule);
    let last_url = |cluster: &Cluster| {
        status(cluster)["last_snapshot_url"].as_str().filter(|url| !url.is_empty()).map(String::from)
    };
    let next_url = |cluster: &Cluster, before: Option<String>| {
        poll_until("a snapshot", 30, || last_url(cluster).filter(|url| Some(url) != before.as_ref()))
    };
    next_url(&cluster, None);
    assert!(cluster.put(stale, "known", "a") && cluster.read(stale, "known").is_some());
    cluster.nodes[stale].terminate();
    assert!(cluster.put(cluster.active_index(), "app", "lost"));
    (0..2).fold(last_url(&cluster), |before, _| Some(next_url(&cluster, before)));
    cluster.nodes.iter_mut().for_each(Node::kill);
    let files = std::fs::read_dir(&folder).expect("a folder").map(|entry| entry.expect("a file").path());
    let newest =
        files.filter(|path| path.extension().is_some_and(|ending| ending == "snap")).max().expect("a snapshot");

    assert_contains_all(&run_raft_recover(&cluster.nodes[stale]), &["ago)", "is newer, restore that"]);
    cluster.nodes[stale].start();
    cluster.unseal(&cluster.nodes[stale]);
    (0..3).fold(None, |before, _| Some(next_url(&cluster, before)));
    assert!(newest.exists() && status(&cluster)["foreign_snapshots"] != 0, "{}", status(&cluster));
    run(&cluster, stale, &format!("recover -at={} secret/app", newest.display()));
    assert_eq!(cluster.read(stale, "app").as_deref(), Some("lost"));
}
