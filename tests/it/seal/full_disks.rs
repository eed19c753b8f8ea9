//! Emergency seals, logins and statuses of real processes whose disks are full.

use serde_json::{Value, json};

use crate::support::cluster::{STATIC_SEAL, kv2_mount_body};
use crate::support::network::SmallDisk;
use crate::support::{Cluster, ExtraConfig, Node, assert_contains_all, poll_until};

/// Starts a cluster with auto-unseal, one recovery share and the secret `app`.
fn start_on_small_disks(nodes: usize) -> (Cluster, Vec<SmallDisk>) {
    let mut cluster = Cluster::prepare(nodes, &ExtraConfig { top: STATIC_SEAL.into(), ..ExtraConfig::default() });
    let disks = cluster.nodes.iter().map(|node| SmallDisk::mount(node.data_dir())).collect();
    cluster.nodes.iter_mut().for_each(Node::start);
    let shares = json!({ "recovery_shares": 1, "recovery_threshold": 1 });
    let made = cluster.nodes[0].http("PUT", "sys/init", "", &shares).ok();
    cluster.root = made["root_token"].as_str().expect("a token").into();
    (cluster.shares, cluster.threshold) = (vec![made["recovery_keys"][0].as_str().expect("a share").into()], 1);
    cluster.wait_for_voters(nodes);
    cluster.nodes.iter().for_each(|node| cluster.wait_unsealed(node));
    cluster.active().http("POST", "sys/mounts/secret", &cluster.root, &kv2_mount_body()).ok();
    assert!(cluster.put(0, "app", "kept"));
    (cluster, disks)
}

fn wait_until_unwritable(cluster: &Cluster) {
    for node in &cluster.nodes {
        poll_until("the status names the full disk", 20, || {
            let answer = node.get("sys/health/write", "");
            (answer.status == 503 && answer.text().contains("disk")).then_some(())
        });
    }
}

fn assert_sealed(cluster: &Cluster) {
    for node in &cluster.nodes {
        assert_eq!(node.get("sys/seal-status", "").json()["sealed"], true, "{}", node.name);
        assert_eq!(node.get("secret/data/app", &cluster.root).status, 503, "{}", node.name);
    }
}

fn lift_seal(cluster: &Cluster) {
    poll_until("the share lifts the seal", 60, || {
        let answer = cluster.nodes[0].http("PUT", "sys/unseal", "", &json!({ "key": cluster.shares[0] }));
        (answer.json()["sealed"] == false).then_some(())
    });
    for node in 0..cluster.nodes.len() {
        assert_eq!(poll_until("the node serves again", 60, || cluster.read(node, "app")), "kept");
    }
}

#[test]
fn a_seal_reaches_standbys_whose_logs_are_full() {
    in_own_network!();
    let (mut cluster, disks) = start_on_small_disks(3);
    let active = cluster.active_index();
    let (first, second) = ((active + 1) % 3, (active + 2) % 3);
    // The log of the first standby takes two more segments of 16 MiB.
    disks[first].fill();
    let large = "x".repeat(512 << 10);
    for number in 0..66 {
        poll_until("a write", 60, || cluster.put(active, &format!("large-{number}"), &large).then_some(()));
    }
    disks[second].fill();
    wait_until_unwritable(&cluster);
    assert!(!cluster.put(active, "app", "refused"));

    // Without the second standby, nothing can be committed.
    cluster.nodes[second].kill();
    let answer = cluster.nodes[active].http("PUT", "sys/seal", &cluster.root, &json!({})).ok();
    assert_eq!(answer["warnings"], json!([format!("not confirmed sealed yet: {}", cluster.nodes[second].name)]));
    assert_eq!(cluster.nodes[first].get("sys/seal-status", "").json()["sealed"], true);
    let file = cluster.nodes[first].data_dir().join("pending-seal");
    poll_until("the full disk has the seal", 20, || file.exists().then_some(()));

    // Only that file tells the two standbys of the seal.
    cluster.nodes.iter_mut().for_each(Node::kill);
    for standby in [first, second] {
        disks[standby].free();
        cluster.nodes[standby].start();
    }
    poll_until("the seal is committed", 60, || (!file.exists()).then_some(()));
    cluster.nodes[active].start();
    assert_sealed(&cluster);
    lift_seal(&cluster);
    assert!(cluster.read(first, "large-65") == Some(large));
}

#[test]
fn an_administrator_logs_in_and_seals_on_full_disks() {
    in_own_network!();
    let (cluster, disks) = start_on_small_disks(3);
    let write = |path: &str, body: Value| cluster.active().http("POST", path, &cluster.root, &body).ok();
    write("sys/auth/userpass", json!({ "type": "userpass" }));
    for (name, capabilities) in [("admin", r#"["update", "sudo"]"#), ("other", r#"["update"]"#)] {
        let policy = format!("path \"sys/seal\" {{ capabilities = {capabilities} }}");
        write(&format!("sys/policies/acl/{name}"), json!({ "policy": policy }));
        let user = json!({ "password": "secret", "token_policies": name, "token_num_uses": 2 });
        write(&format!("auth/userpass/users/{name}"), user);
    }
    disks.iter().for_each(SmallDisk::fill);
    wait_until_unwritable(&cluster);
    poll_until("all nodes have noticed", 20, || {
        cluster.nodes.iter().all(|node| node.log().contains("the disk is nearly full")).then_some(())
    });

    let log_in = |name: &str| {
        cluster.active().http("POST", &format!("auth/userpass/login/{name}"), "", &json!({ "password": "secret" }))
    };
    assert_contains_all(&log_in("other").text(), &["nearly full"]);
    let login = log_in("admin").ok();
    let token = login["auth"]["client_token"].as_str().expect("a token");
    cluster.active().http("PUT", "sys/seal", token, &json!({})).ok();
    assert_sealed(&cluster);
    lift_seal(&cluster);
}

#[test]
fn a_snapshot_on_a_full_disk_is_refused() {
    in_own_network!();
    let (cluster, disks) = start_on_small_disks(1);
    let save = || cluster.nodes[0].get("sys/storage/raft/snapshot", &cluster.root);
    disks[0].fill();
    let refused = save();
    assert_eq!(refused.status, 503);
    assert_contains_all(&refused.text(), &["no space for a snapshot on the disk of vault-1"]);
    disks[0].free();
    assert_eq!(save().status, 200);
    assert!(cluster.nodes[0].log().matches("no disk space for a snapshot").count() <= 1);
}

#[test]
fn a_returning_node_does_not_repeat_the_second_of_two_seals() {
    let mut cluster = Cluster::start_ready(3);
    cluster.active().http("PUT", "sys/seal", &cluster.root, &json!({})).ok();
    // A second seal has reached every node, but not the log.
    for node in &mut cluster.nodes {
        node.kill();
        std::fs::write(node.data_dir().join("pending-seal"), [2; 16]).expect("a file");
    }
    let start_and_unseal = |cluster: &mut Cluster, nodes: std::ops::Range<usize>| {
        for node in &mut cluster.nodes[nodes.clone()] {
            node.start();
        }
        for node in &cluster.nodes[nodes.clone()] {
            poll_until("no seal is pending", 30, || (!node.data_dir().join("pending-seal").exists()).then_some(()));
        }
        cluster.nodes[nodes].iter().for_each(|node| cluster.unseal(node));
    };
    start_and_unseal(&mut cluster, 0..2);
    poll_until("the second seal is recorded", 30, || {
        cluster.nodes.iter().any(|node| node.log().contains("recorded concurrent seals")).then_some(())
    });
    cluster.nodes[0].kill();
    cluster.nodes[1].kill();
    start_and_unseal(&mut cluster, 0..2);
    poll_until("the cluster serves", 30, || cluster.put(0, "app", "kept").then_some(()));

    start_and_unseal(&mut cluster, 2..3);
    for node in 0..3 {
        assert_eq!(poll_until("the node serves", 30, || cluster.read(node, "app")), "kept");
    }
}

#[test]
fn a_full_disk_is_named_in_the_health_and_deletions_free_its_space() {
    in_own_network!();
    let (cluster, _disks) = start_on_small_disks(1);
    let (node, large) = (&cluster.nodes[0], "x".repeat(512 << 10));
    assert!((0..70).all(|number| cluster.put(0, &format!("large-{number}"), &large)));
    // The fourth flush starts a compaction, whose copy would take the space that is reserved for deletions.
    poll_until("the flushed files are merged", 60, || {
        let files = std::fs::read_dir(node.data_dir().join("state/1")).expect("the state").flatten();
        let sizes = files.filter_map(|file| Some(file.metadata().ok()?.len())).filter(|size| *size > 4 << 20);
        matches!(sizes.collect::<Vec<_>>()[..], [size] if size > 30 << 20).then_some(())
    });
    let mut filler = std::fs::File::create(node.data_dir().join("filler")).expect("a file");
    poll_until("the disk is nearly full", 60, || {
        let disk = rustix::fs::statvfs(node.data_dir()).expect("a disk");
        let surplus = (disk.f_bavail * disk.f_frsize).saturating_sub(60 << 20);
        std::io::copy(&mut std::io::Read::take(std::io::repeat(0), surplus), &mut filler).expect("space");
        node.get("sys/health", "").ok()["reason"].as_str()?.contains("nearly full").then_some(())
    });
    for number in 0..70 {
        node.http("DELETE", &format!("secret/metadata/large-{number}"), &cluster.root, &Value::Null).ok();
    }
    poll_until("writes work again", 60, || cluster.put(0, "later", "written").then_some(()));
    assert_eq!(cluster.read(0, "app").as_deref(), Some("kept"));
}
