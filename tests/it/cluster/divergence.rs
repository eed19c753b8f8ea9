//! Replicas that differ after a disk was rolled back, with real processes.

use std::path::Path;

use rustix::process::Signal;
use serde_json::json;

use super::quorum_recovery::recover;
use crate::support::{Cluster, ExtraConfig, Node, assert_contains_all, poll_until};

fn copy(from: &Path, to: &Path) {
    assert!(std::process::Command::new("cp").arg("-a").arg(from).arg(to).status().expect("cp").success());
}

fn write(cluster: &Cluster, node: usize, path: &str) {
    poll_until("a write is acknowledged", 30, || cluster.put(node, path, "value").then_some(()));
}

/// Waits until the node reports its divergence, and checks that it never accepts the token meanwhile.
fn wait_until_diverged(node: &Node, revoked: &str) {
    let reason = poll_until("the node reports its divergence", 30, || {
        assert_ne!(node.get("auth/token/lookup-self", revoked).status, 200, "it accepts a revoked token");
        let health = node.get("sys/health", "");
        let reason = health.json()["reason"].as_str().unwrap_or_default().to_string();
        (health.status == 503 && reason.contains("has diverged")).then_some(reason)
    });
    assert_contains_all(&reason, &["the leader vault-", "move this data directory aside", "operator raft recover"]);
    let status = poll_until("it is sealed", 10, || {
        Some(node.get("sys/seal-status", "").json()).filter(|status| status["sealed"] == true)
    });
    assert_eq!((&status["diverged"], &status["warnings"]), (&json!(true), &json!([reason])));
    poll_until("the log has the reason", 10, || node.log().contains(&reason).then_some(()));
    assert_eq!(node.http("PUT", "sys/seal", revoked, &json!({})).status, 503);
    assert_contains_all(&node.http("PUT", "sys/unseal", "", &json!({ "key": "00" })).text(), &["has diverged"]);
}

#[test]
fn a_node_that_the_leader_contradicts_stops_and_keeps_its_data() {
    let top = "telemetry { prometheus_retention_time = \"1m\" }".to_string();
    let mut cluster = Cluster::start_ready_with(3, &ExtraConfig { top, ..Default::default() });
    let created = cluster.active().http("POST", "auth/token/create", &cluster.root, &json!({})).ok();
    let token = created["auth"]["client_token"].as_str().expect("a token").to_string();
    let keeper = cluster.active_index();
    let (old, absent) = ((keeper + 1) % 3, (keeper + 2) % 3);

    // Like a snapshot of a virtual machine, this copy is from the node's latest start.
    let image = cluster.folder.path().join("image");
    cluster.nodes[old].pause();
    copy(&cluster.nodes[old].data_dir(), &image);
    cluster.nodes[old].signal(Signal::CONT);
    cluster.nodes[absent].kill();
    (0..10).for_each(|number| write(&cluster, keeper, &format!("lost/{number}")));
    cluster.nodes[keeper].kill();
    cluster.nodes[old].kill();
    std::fs::remove_dir_all(cluster.nodes[old].data_dir()).expect("its data");
    copy(&image, &cluster.nodes[old].data_dir());
    for node in [old, absent] {
        cluster.nodes[node].start();
    }
    for node in [old, absent] {
        cluster.unseal(&cluster.nodes[node]);
    }
    write(&cluster, old, "new/first");
    cluster.active().http("POST", "auth/token/revoke", &cluster.root, &json!({ "token": token })).ok();
    (0..20).for_each(|number| write(&cluster, old, &format!("new/{number}")));
    // The former leader may have stored what this node had acknowledged. That counts only until a start in a later term.
    cluster.nodes[old].terminate();
    cluster.nodes[old].start();
    cluster.unseal(&cluster.nodes[old]);
    write(&cluster, old, "new/last");

    cluster.nodes[keeper].start();
    for share in &cluster.shares[..cluster.threshold] {
        // The node refuses shares once it has met the leader.
        cluster.nodes[keeper].http("PUT", "sys/unseal", "", &json!({ "key": share }));
    }
    wait_until_diverged(&cluster.nodes[keeper], &token);
    let metrics = cluster.nodes[keeper].get("sys/metrics?format=prometheus&sealedok=true", "").text();
    assert_contains_all(&metrics, &["vault_raft_diverged 1"]);
    write(&cluster, absent, "new/beside");
    assert_eq!(cluster.read(absent, "lost/0"), None);
    // A standby compares its state for each read, including this one.
    let metrics = cluster.nodes[cluster.standby_index()].get("sys/metrics?format=prometheus", &cluster.root).text();
    assert_contains_all(&metrics, &["\nvault_raft_diverged 0\n", "\nvault_raft_compared_index "]);
    assert!(!metrics.contains("\nvault_raft_compared_index 0\n"), "{metrics}");

    // It needs no leader to stay out.
    let verdict = cluster.nodes[keeper].data_dir().join("diverged");
    poll_until("the verdict is stored", 10, || verdict.exists().then_some(()));
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes[keeper].start();
    wait_until_diverged(&cluster.nodes[keeper], &token);

    cluster.nodes[keeper].terminate();
    let (code, text) = recover(&cluster.nodes[keeper]);
    assert_eq!(code, Some(0), "{text}");
    cluster.nodes[keeper].start();
    cluster.unseal(&cluster.nodes[keeper]);
    write(&cluster, keeper, "recovered");
    assert_eq!(cluster.read(keeper, "lost/0").as_deref(), Some("value"));
    assert_eq!(cluster.read(keeper, "new/0"), None);
}
