//! Clusters with auto-unseal, as real processes.

mod aws;
mod azure;
mod bad_input;
mod changes;
mod google;
mod pkcs11;
mod recovery;
mod transit;

use serde_json::{Value, json};

use crate::support::{Cluster, ExtraConfig, HttpResponse, Node, poll_until};

const SEAL: &str = "seal \"static\" {\n  current_key_id = \"k1\"\n  current_key = \"abababababababababababababababababababababababababababababababab\"\n}";

fn is_open(node: &Node) -> bool {
    node.get("sys/seal-status", "").json()["sealed"] == false
}

/// Starts nodes with these lines of configuration and environment variables.
fn started(count: usize, top: &str, environment: &[(&str, &str)]) -> Cluster {
    let mut cluster = Cluster::prepare(count, &ExtraConfig { top: top.into(), ..ExtraConfig::default() });
    for node in &mut cluster.nodes {
        node.environment = environment.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        node.start();
    }
    cluster
}

/// Initialises a cluster with auto-unseal. Two of its three recovery keys are needed.
#[track_caller]
fn init(cluster: &mut Cluster) {
    let wanted = json!({ "recovery_shares": 3, "recovery_threshold": 2 });
    let made = cluster.nodes[0].http("PUT", "sys/init", "", &wanted).ok();
    cluster.root = made["root_token"].as_str().expect("a token").to_string();
    let keys = made["recovery_keys"].as_array().expect("recovery keys").iter();
    cluster.shares = keys.map(|key| key.as_str().expect("a key").to_string()).collect();
    cluster.threshold = 2;
    assert_eq!(made["keys"], json!([]), "auto-unseal has no unseal shares");
    all_open(cluster);
    cluster.wait_for_voters(cluster.nodes.len());
    cluster.active().http("POST", "sys/mounts/secret", &cluster.root, &crate::support::cluster::kv2_mount_body()).ok();
}

/// Tries to initialise a cluster while the KMS fails, and returns the error. There is no cluster afterwards.
#[track_caller]
fn failing_init(node: &Node) -> String {
    let answer = node.http("PUT", "sys/init", "", &json!({ "recovery_shares": 1, "recovery_threshold": 1 }));
    assert!([400, 503].contains(&answer.status), "{}", answer.status_and_body());
    assert_eq!(node.get("sys/init", "").ok()["initialized"], false);
    answer.status_and_body()
}

/// Waits until all nodes have unsealed themselves and one is active.
#[track_caller]
fn all_open(cluster: &Cluster) {
    for node in &cluster.nodes {
        poll_until(&format!("{} unseals by itself", node.name), 60, || is_open(node).then_some(()));
    }
    cluster.active();
}

fn restart_all(cluster: &mut Cluster) {
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes.iter_mut().for_each(Node::start);
}

/// Changes the configuration file of each node.
#[track_caller]
fn rewrite(cluster: &Cluster, from: &str, to: &str) {
    for node in &cluster.nodes {
        let text = std::fs::read_to_string(node.config_path()).expect("a file");
        assert!(text.contains(from), "{text}");
        std::fs::write(node.config_path(), text.replace(from, to)).expect("a file");
    }
}

/// Makes each running node read its configuration, and waits until it has.
fn reload(nodes: &[Node]) {
    for node in nodes {
        let reloads = || node.log().matches("reload triggered").count();
        // The second reload begins when the first has ended.
        for _ in 0..2 {
            let before = reloads();
            node.signal(rustix::process::Signal::HUP);
            poll_until("the node reloads", 30, || (reloads() > before).then_some(()));
        }
    }
}

fn change_seal(cluster: &Cluster) -> HttpResponse {
    cluster.active().http("POST", "sys/change-seal", &cluster.root, &Value::Null)
}

/// Returns the type of the seal, whether a seal migration is running, and whether the node is sealed.
fn seal_of(node: &Node) -> (String, bool, bool) {
    let status = node.get("sys/seal-status", "").json();
    (status["type"].as_str().unwrap_or_default().into(), status["migration"] == true, status["sealed"] == true)
}

/// Waits until a seal of this type has unsealed the node.
#[track_caller]
fn opened_by(node: &Node, kind: &str) {
    let wanted = (kind.to_string(), false, false);
    poll_until(&format!("{} is unsealed by {kind}", node.name), 60, || (seal_of(node) == wanted).then_some(()));
}

#[test]
fn nodes_unseal_by_themselves_but_not_after_an_emergency_seal() {
    let mut cluster = started(3, SEAL, &[]);
    init(&mut cluster);
    restart_all(&mut cluster);
    all_open(&cluster);

    // After sys/seal, nodes stay sealed over a restart. The recovery keys unseal all of them.
    cluster.nodes[0].http("PUT", "sys/seal", &cluster.root, &Value::Null);
    for node in &cluster.nodes {
        poll_until("it is sealed", 20, || (!is_open(node)).then_some(()));
    }
    cluster.nodes[1].kill();
    cluster.nodes[1].start();
    let why = poll_until("the node reports why it is sealed", 20, || {
        let status = cluster.nodes[1].get("sys/seal-status", "").json();
        status["unseal_error"].as_str().map(String::from)
    });
    assert_eq!(why, "an operator sealed the cluster: enter the recovery keys to lift the seal (operator unseal)");
    let share = |share: &str| cluster.nodes[1].http("PUT", "sys/unseal", "", &json!({ "key": share })).ok();
    assert_eq!(share(&cluster.shares[0])["sealed"], true);
    share(&cluster.shares[1]);
    all_open(&cluster);
}

#[test]
fn resets_without_a_token_do_not_prevent_auto_unseal() {
    let mut cluster = started(1, SEAL, &[]);
    init(&mut cluster);
    restart_all(&mut cluster);
    let node = &cluster.nodes[0];
    poll_until("the node unseals itself despite the resets", 30, || {
        node.http("PUT", "sys/unseal", "", &json!({ "reset": true }));
        is_open(node).then_some(())
    });
}

#[test]
fn a_cluster_migrates_from_auto_unseal_to_shares_and_back() {
    let mut cluster = started(3, SEAL, &[]);
    init(&mut cluster);
    let disabled = SEAL.replacen("{\n", "{\n  disabled = \"true\"\n", 1);
    let give = |cluster: &Cluster, node: usize| {
        for share in &cluster.shares[..2] {
            cluster.nodes[node].http("PUT", "sys/unseal", "", &json!({ "key": share, "migrate": true })).ok();
        }
    };

    rewrite(&cluster, SEAL, &disabled);
    restart_all(&mut cluster);
    assert_eq!(seal_of(&cluster.nodes[0]), ("static".into(), true, true));
    let refused = cluster.nodes[0].http("PUT", "sys/unseal", "", &json!({ "key": cluster.shares[0] }));
    assert_eq!(refused.status, 400, "a share is refused without `migrate`");
    (0..3).for_each(|node| give(&cluster, node));
    cluster.nodes.iter().for_each(|node| opened_by(node, "shamir"));

    rewrite(&cluster, &disabled, SEAL);
    restart_all(&mut cluster);
    // The node learns the last committed seal from another node.
    poll_until("the change is known", 30, || {
        (seal_of(&cluster.nodes[0]) == ("static".into(), true, true)).then_some(())
    });
    // Enter the shares on one node. The others unseal themselves after the migration is committed.
    give(&cluster, 0);
    cluster.nodes.iter().for_each(|node| opened_by(node, "static"));
}
