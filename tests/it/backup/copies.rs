//! A restored copy cannot harm its original, and a lost cluster does not return beside its successor.

use std::path::{Path, PathBuf};

use serde_json::json;

use crate::support::{Cluster, Node, assert_contains_all, call, poll_until};

pub(crate) fn save_snapshot(cluster: &Cluster) -> PathBuf {
    let (file, saved) =
        (cluster.folder.path().join("saved.snap"), cluster.active().get("sys/storage/raft/snapshot", &cluster.root));
    assert_eq!(saved.status, 200);
    std::fs::write(&file, saved.body).expect("a file");
    file
}

pub(crate) fn move_data_aside(node: &mut Node) {
    node.kill();
    let _ = std::fs::remove_dir_all(node.folder.join("old-data"));
    std::fs::rename(node.data_dir(), node.folder.join("old-data")).expect("its data");
}

pub(crate) fn restore_at_start(node: &mut Node, snapshot: &Path) {
    node.spawn(&[&format!("-config={}", node.config_path().display()), &format!("-restore={}", snapshot.display())]);
    node.wait_for_api();
}

/// Lets the node restore without its silent targets.
pub(crate) fn declare_targets_lost(node: &Node) {
    std::fs::create_dir_all(node.data_dir()).expect("a folder");
    std::fs::write(node.data_dir().join("restore-alone"), "").expect("a file");
}

/// A node that has found a cluster restores nothing, and refuses init.
pub(super) fn remove_targets(node: &Node) {
    let config = std::fs::read_to_string(node.config_path()).expect("a file");
    std::fs::write(node.config_path(), config.replace("retry_join", "# retry_join")).expect("a file");
}

fn restore_by_force(node: &mut Node, snapshot: &Path) {
    node.start();
    let keys = node.http("PUT", "sys/init", "", &json!({ "secret_shares": 1, "secret_threshold": 1 })).ok();
    node.http("PUT", "sys/unseal", "", &json!({ "key": keys["keys"][0] })).ok();
    let token = [("X-Vault-Token", keys["root_token"].as_str().expect("a token"))];
    let body = std::fs::read(snapshot).expect("a file");
    poll_until("the snapshot is restored", 30, || {
        call(node.api, "POST", "sys/storage/raft/snapshot-force", &token, &body).ok().filter(|done| done.status == 204)
    });
    poll_until("the copy is sealed", 30, || (node.health() == 503).then_some(()));
}

fn is_raised(cluster: &Cluster, node: usize, gauge: &str) -> bool {
    let metrics = cluster.nodes[node].get("sys/metrics?format=prometheus", &cluster.root).text();
    metrics.lines().any(|line| line == format!("{gauge} 1"))
}

fn request_join(node: &Node) -> String {
    node.http("POST", "sys/storage/raft/bootstrap/challenge", "", &json!({})).status_and_body()
}

/// Starts and unseals the first two nodes, which are a quorum.
fn restart_quorum(cluster: &mut Cluster) {
    cluster.nodes[..2].iter_mut().for_each(Node::kill);
    cluster.nodes[..2].iter_mut().for_each(Node::start);
    cluster.nodes[..2].iter().for_each(|node| cluster.unseal(node));
}

fn original_survives(restore: fn(&mut Node, &Path)) {
    let mut cluster = Cluster::start_ready(3);
    let snapshot = save_snapshot(&cluster);
    move_data_aside(&mut cluster.nodes[2]);
    remove_targets(&cluster.nodes[2]);
    restore(&mut cluster.nodes[2], &snapshot);
    cluster.unseal(&cluster.nodes[2]);

    let mut written = 0;
    poll_until("both nodes have met the copy", 90, || {
        written += usize::from(cluster.put(written % 2, &format!("key-{written}"), "kept"));
        assert!(cluster.nodes.iter().all(|node| node.health() != 530), "a node obeys the copy");
        let is_recorded = cluster.nodes.iter().any(|node| node.log().contains("recorded a restored copy"));
        let have_met = || (0..2).all(|node| is_raised(&cluster, node, "vault_core_copy_running"));
        (written >= 16 && is_recorded && have_met()).then_some(())
    });
    assert!(is_raised(&cluster, 2, "vault_core_original_running"));
    assert!(
        !is_raised(&cluster, 0, "vault_core_original_running") && !is_raised(&cluster, 2, "vault_core_copy_running")
    );
    assert_contains_all(&request_join(&cluster.nodes[2]), &["503", "its original still runs"]);
    let copy = cluster.nodes[2].get("sys/seal-status", "").json();
    cluster.nodes[0].wait_for_log(&[copy["cluster_id"].as_str().expect("an id")]);
    for (issuer, statuses) in [(0, [200, 200]), (2, [403, 200])] {
        let body = json!({ "type": "batch", "policies": ["default"] });
        let created = cluster.nodes[issuer].http("POST", "auth/token/create-orphan", &cluster.root, &body).ok();
        let token = created["auth"]["client_token"].as_str().expect("a token");
        let found = [0, 2].map(|node| cluster.nodes[node].get("auth/token/lookup-self", token).status);
        assert_eq!(found, statuses, "a batch token of node {issuer} at the original and at the copy");
    }

    restart_quorum(&mut cluster);
    poll_until("the original serves again", 30, || cluster.put(0, "last", "kept").then_some(()));
    for key in 0..written {
        assert_eq!(cluster.read(key % 2, &format!("key-{key}")).as_deref(), Some("kept"), "key {key}");
    }
}

#[test]
fn a_serving_cluster_ignores_a_node_started_with_restore() {
    original_survives(restore_at_start);
}

#[test]
fn a_serving_cluster_ignores_a_forced_restore() {
    original_survives(restore_by_force);
}

#[test]
fn returning_nodes_obey_a_successor_and_keep_their_data() {
    let mut cluster = Cluster::start_ready(3);
    let snapshot = save_snapshot(&cluster);
    assert!(cluster.put(0, "newest", "kept"));
    cluster.nodes[..2].iter_mut().for_each(Node::kill);
    move_data_aside(&mut cluster.nodes[2]);
    declare_targets_lost(&cluster.nodes[2]);
    restore_at_start(&mut cluster.nodes[2], &snapshot);
    cluster.unseal(&cluster.nodes[2]);
    poll_until("the successor serves", 30, || cluster.put(2, "recovered", "yes").then_some(()));

    for node in &mut cluster.nodes[..2] {
        node.start();
        // A node refuses the shares as soon as it obeys.
        cluster.shares.iter().for_each(|share| drop(node.http("PUT", "sys/unseal", "", &json!({ "key": share }))));
    }
    for node in &cluster.nodes[..2] {
        poll_until("the old node obeys", 60, || (node.health() == 530).then_some(()));
        assert_eq!(node.log().matches("vault is unsealed").count(), 1, "it was unsealed only before the loss");
        assert_contains_all(&node.get("secret/data/newest", &cluster.root).text(), &["may be newer", "aside"]);
    }
    assert!(!is_raised(&cluster, 2, "vault_core_original_running"));
    assert!(request_join(&cluster.nodes[2]).starts_with("200"));

    let saved = cluster.nodes[0].data_dir().join("yielded.snap");
    poll_until("the sealed node has saved its data", 60, || saved.exists().then_some(()));
    let kept = cluster.folder.path().join("kept.snap");
    std::fs::copy(&saved, &kept).expect("a file");
    for node in &cluster.nodes[..2] {
        poll_until("the node has stored that it obeys", 30, || node.data_dir().join("yielded").exists().then_some(()));
    }
    cluster.nodes.iter_mut().for_each(Node::kill);
    for node in &cluster.nodes[..2] {
        std::fs::remove_file(node.data_dir().join("yielded")).expect("a file");
    }
    restart_quorum(&mut cluster);
    assert_eq!(poll_until("the old cluster serves", 30, || cluster.read(0, "newest")), "kept");

    poll_until("the node deletes the file", 30, || (!saved.exists()).then_some(()));
    let mut spare = Cluster::prepare(1, &Default::default());
    (spare.shares, spare.threshold, spare.root) = (cluster.shares.clone(), cluster.threshold, cluster.root.clone());
    restore_at_start(&mut spare.nodes[0], &kept);
    spare.unseal_all();
    assert_eq!(poll_until("the saved data", 30, || spare.read(0, "newest")), "kept");
}

#[test]
fn a_spare_machine_at_a_target_does_not_stop_a_cluster_that_restarts() {
    let (mut cluster, mut spare) = (Cluster::start_ready(2), Cluster::prepare(1, &Default::default()));
    restore_at_start(&mut spare.nodes[0], &save_snapshot(&cluster));
    cluster.unseal(&spare.nodes[0]);
    poll_until("the spare serves", 30, || (spare.nodes[0].health() == 200).then_some(()));
    assert!(cluster.put(0, "app", "later"));
    let target = format!("retry_join {{ leader_api_addr = \"{}\" }}\n retry_join", spare.nodes[0].address());
    for node in &cluster.nodes {
        let config = std::fs::read_to_string(node.config_path()).expect("a file");
        std::fs::write(node.config_path(), config.replace("retry_join", &target)).expect("a file");
    }
    restart_quorum(&mut cluster);
    assert_eq!(poll_until("the cluster serves", 30, || cluster.read(0, "app")), "later");
    poll_until("it reports the spare", 60, || is_raised(&cluster, 0, "vault_core_copy_running").then_some(()));
}

#[test]
fn a_save_follows_a_link_and_replaces_no_pipe() {
    let cluster = Cluster::start_ready(1);
    let [link, target, pipe] = ["link.snap", "target.snap", "pipe"].map(|name| cluster.folder.path().join(name));
    std::os::unix::fs::symlink("target.snap", &link).expect("a link");
    assert!(std::process::Command::new("mkfifo").arg(&pipe).status().expect("a program").success());
    let save = |path: &Path| cluster.run_own_cli(0, &format!("operator raft snapshot save {}", path.display()));
    assert_eq!(save(&link).0, Some(0));
    assert!(link.is_symlink() && target.is_file());
    assert!(save(&pipe).1.contains("not a regular file"));
}
