//! This version serves all data that an older release stored, and programs written for that release still work.
//! `tests/releases/` has data directories of each release with requests and their answers. It also has a list of the
//! paths, fields, commands and flags of the newest release, which include those of earlier releases.

use std::process::Command;

use serde_json::{Value, json};

use crate::support::ports::Ports;
use crate::support::root;
use crate::support::{Cluster, Node, assert_contains_all, poll_until};

#[test]
fn data_of_one_node_of_9ed32c6_is_served_whole() {
    run("check", &[env!("CARGO_BIN_EXE_holdfast"), "9ed32c6-one.tar.xz"]);
}

#[test]
fn data_of_three_nodes_of_9ed32c6_is_served_whole() {
    run("check", &[env!("CARGO_BIN_EXE_holdfast"), "9ed32c6-three.tar.xz"]);
}

#[test]
fn data_of_all_engines_of_d7c4f37_is_served_whole() {
    run("check", &[env!("CARGO_BIN_EXE_holdfast"), "d7c4f37-all.tar.xz"]);
}

#[test]
fn data_of_all_engines_of_aafa7ad4_is_served_whole() {
    run("check", &[env!("CARGO_BIN_EXE_holdfast"), "aafa7ad4-all.tar.xz"]);
}

#[test]
fn data_of_all_engines_of_0b31eeeb_is_served_whole() {
    run("check", &[env!("CARGO_BIN_EXE_holdfast"), "0b31eeeb-all.tar.xz"]);
}

#[test]
fn data_of_all_engines_of_c26d4490_is_served_whole() {
    run("check", &[env!("CARGO_BIN_EXE_holdfast"), "c26d4490-all.tar.xz"]);
}

#[test]
fn data_of_all_engines_of_52cc872c_is_served_whole() {
    run("check", &[env!("CARGO_BIN_EXE_holdfast"), "52cc872c-all.tar.xz"]);
}

#[test]
fn the_log_archive_of_52cc872c_is_restored() {
    run("log-archive", &[env!("CARGO_BIN_EXE_holdfast"), "52cc872c-log-archive.txz"]);
}

#[test]
fn the_log_archive_of_c26d4490_is_restored() {
    run("log-archive", &[env!("CARGO_BIN_EXE_holdfast"), "c26d4490-log-archive.txz"]);
}

#[test]
fn two_sites_of_52cc872c_follow_and_switch() {
    let _ports = Ports::reserve_fixed();
    run("sites", &["check", env!("CARGO_BIN_EXE_holdfast"), "52cc872c-sites.txz"]);
}

#[test]
fn two_sites_of_c26d4490_follow_and_switch() {
    let _ports = Ports::reserve_fixed();
    run("sites", &["check", env!("CARGO_BIN_EXE_holdfast"), "c26d4490-sites.txz"]);
}

#[test]
fn two_sites_of_0b31eeeb_follow_and_switch() {
    let _ports = Ports::reserve_fixed();
    run("sites", &["check", env!("CARGO_BIN_EXE_holdfast"), "0b31eeeb-sites.txz"]);
}

#[test]
fn two_sites_of_aafa7ad4_follow_and_switch() {
    // Each site has stored the other's address.
    let _ports = Ports::reserve_fixed();
    run("sites", &["check", env!("CARGO_BIN_EXE_holdfast"), "aafa7ad4-sites.txz"]);
}

#[test]
#[ignore = "needs the program of release aafa7ad4: `ci/upgrade aafa7ad4` builds it"]
fn nodes_of_aafa7ad4_and_a_primary_of_this_version_replicate() {
    replicate_to_old_secondary("aafa7ad4-sites.txz");
}

#[test]
#[ignore = "needs the program of release 0b31eeeb: `ci/upgrade 0b31eeeb` builds it"]
fn nodes_of_0b31eeeb_and_a_primary_of_this_version_replicate() {
    replicate_to_old_secondary("0b31eeeb-sites.txz");
}

#[test]
#[ignore = "needs the program of release c26d4490: `ci/upgrade c26d4490` builds it"]
fn nodes_of_c26d4490_and_a_primary_of_this_version_replicate() {
    replicate_to_old_secondary("c26d4490-sites.txz");
}

#[test]
#[ignore = "needs the program of release 52cc872c: `ci/upgrade 52cc872c` builds it"]
fn nodes_of_52cc872c_and_a_primary_of_this_version_replicate() {
    replicate_to_old_secondary("52cc872c-sites.txz");
}

fn replicate_to_old_secondary(archive: &str) {
    needs!("curl", "jq", "xz");
    let old = std::env::var("HOLDFAST_OLD_PROGRAM").expect("HOLDFAST_OLD_PROGRAM names a program of the release");
    let _ports = Ports::reserve_fixed();
    let folder = root().join("tests/releases");
    let mut sites = Command::new(folder.join("sites"));
    sites.current_dir(&folder).args(["check", env!("CARGO_BIN_EXE_holdfast"), archive]);
    assert!(sites.env("OLD_SECONDARY", old).status().expect("bash is there").success());
}

/// The keys in this snapshot are bytes. Today they are text.
#[test]
fn a_snapshot_of_d7c4f37_is_restored_whole() {
    run("check", &[env!("CARGO_BIN_EXE_holdfast"), "d7c4f37-all.tar.xz", "--snapshot", "d7c4f37-all.snap"]);
}

#[test]
fn every_path_field_command_and_flag_of_52cc872c_is_there() {
    run("surface", &["check", env!("CARGO_BIN_EXE_holdfast"), "52cc872c-surface.json"]);
}

fn run(program: &str, arguments: &[&str]) {
    needs!("curl", "jq", "python3", "xz");
    let folder = root().join("tests/releases");
    let mut ports = Ports::reserve();
    let port = ports.next().to_string();
    let mut command = Command::new(folder.join(program));
    let output =
        command.current_dir(&folder).args(arguments).args(["--port", &port]).output().expect("python3 is there");
    let said = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "\n{said}");
}

/// A member that is down may come back with the older program and become the leader. It would ignore audit devices.
#[test]
fn new_features_wait_until_all_members_have_this_release() {
    needs!("xz");
    let folder = tempfile::tempdir().expect("a folder");
    let archive = root().join("tests/releases/9ed32c6-three.tar.xz");
    let unpacked = Command::new("tar").arg("-xf").arg(archive).arg("-C").arg(folder.path()).status();
    assert!(unpacked.expect("tar is there").success());
    let text = |name: &str| std::fs::read_to_string(folder.path().join(name)).expect("a file of the archive");
    let keys: Value = serde_json::from_str(&text("keys.json")).expect("JSON");
    let shares = keys["keys_base64"].as_array().expect("shares").iter();
    let shares = shares.map(|share| share.as_str().expect("a share").to_string()).collect();

    let mut ports = Ports::reserve();
    let mut nodes: Vec<Node> = Vec::new();
    for name in ["n1", "n2", "n3"] {
        nodes.push(Node::new(name, folder.path().join(name), ports.next(), ports.next()));
    }
    for node in &nodes {
        let data = folder.path().join("data").join(&node.name).display().to_string();
        let mut config = text(&format!("{}.hcl", node.name)).replace(&format!("data/{}", node.name), &data);
        for (other, number) in nodes.iter().zip(1..) {
            config = config.replace(&format!("221{number}0"), &other.api.to_string());
            config = config.replace(&format!("221{number}1"), &other.cluster.to_string());
        }
        std::fs::write(node.config_path(), config).expect("a file");
    }
    let token = keys["root_token"].as_str().expect("a token").to_string();
    let mut cluster = Cluster { nodes, shares, threshold: 3, root: token, ports, folder };
    for node in 0..2 {
        cluster.nodes[node].start();
    }
    for node in &cluster.nodes[..2] {
        cluster.enter_shares(node);
    }
    let device = json!({ "type": "file", "options": { "file_path": cluster.folder.path().join("audit.log") } });
    let enable = |cluster: &Cluster| cluster.active().http("PUT", "sys/audit/file", &cluster.root, &device);
    let refused = enable(&cluster);
    assert_eq!(refused.status, 503, "{}", refused.status_and_body());
    let away = "this needs version 2 of the cluster, which has 1: start or remove the nodes that are away: n3";
    assert_contains_all(&refused.text(), &[away]);
    cluster.active().http("PUT", "sys/mounts/new", &cluster.root, &json!({ "type": "kv" })).ok();

    cluster.nodes[2].start();
    poll_until("the cluster version is upgraded", 30, || (enable(&cluster).status == 204).then_some(()));
}
