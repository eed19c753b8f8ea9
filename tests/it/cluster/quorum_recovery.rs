//! Recovery of a cluster after nodes were lost permanently, with real processes.

use serde_json::json;

use crate::support::{Cluster, Node, assert_contains_all, poll_until};

/// Runs `operator raft recover` with the configuration of this node.
pub(super) fn recover(node: &Node) -> (Option<i32>, String) {
    let done = std::process::Command::new(env!("CARGO_BIN_EXE_holdfast"))
        .args(["operator", "raft", "recover", &format!("-config={}", node.config_path().display())])
        .output()
        .expect("it runs");
    (done.status.code(), String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned())
}

fn voters(cluster: &Cluster, node: usize) -> usize {
    let answer = cluster.nodes[node].get("sys/storage/raft/configuration", &cluster.root).json();
    let servers = answer["data"]["config"]["servers"].as_array().cloned().unwrap_or_default();
    servers.iter().filter(|server| server["voter"] == true).count()
}

#[test]
fn one_node_continues_without_a_quorum_and_the_lost_nodes_stay_out() {
    let mut cluster = Cluster::start_ready(3);
    assert!(cluster.put(0, "app", "kept"));
    poll_until("all nodes have the data", 20, || (0..3).all(|node| cluster.read(node, "app").is_some()).then_some(()));
    assert_contains_all(&recover(&cluster.nodes[0]).1, &["another process uses this data directory"]);
    cluster.nodes[0].kill();
    let (code, text) = recover(&cluster.nodes[0]);
    assert_eq!(code, Some(1), "{text}");
    assert_contains_all(&text, &["Nothing was changed", "a quorum of the cluster is running"]);

    cluster.nodes[1].kill();
    cluster.nodes[2].kill();
    let (code, text) = recover(&cluster.nodes[0]);
    assert_eq!(code, Some(0), "{text}");
    assert_contains_all(&text, &["only voter", "vault-2, vault-3"]);
    cluster.nodes[0].start();
    let (code, text) = recover(&cluster.nodes[1]);
    assert_eq!(code, Some(1), "{text}");
    assert_contains_all(&text, &["Nothing was changed", "has already been recovered"]);
    cluster.unseal(&cluster.nodes[0]);
    poll_until("it is active", 30, || (cluster.nodes[0].health() == 200).then_some(()));
    assert_eq!(cluster.read(0, "app").as_deref(), Some("kept"));
    assert!(cluster.put(0, "app", "new"));
    assert_eq!(voters(&cluster, 0), 1);

    for lost in [1, 2] {
        cluster.nodes[lost].start();
        poll_until("the node reports that it was removed", 40, || (cluster.nodes[lost].health() == 530).then_some(()));
        cluster.nodes[lost].kill();
        std::fs::remove_dir_all(cluster.nodes[lost].data_dir()).expect("its data");
        cluster.nodes[lost].start();
        cluster.unseal(&cluster.nodes[lost]);
    }
    poll_until("all vote again", 60, || (voters(&cluster, 0) == 3).then_some(()));
    assert_eq!(cluster.read(2, "app").as_deref(), Some("new"));
}

#[test]
fn a_node_without_a_quorum_shows_the_members_that_it_knows() {
    let mut cluster = Cluster::start_ready(3);
    let active = cluster.active_index();
    let others: Vec<usize> = (0..3).filter(|node| *node != active).collect();
    others.iter().for_each(|node| cluster.nodes[*node].kill());
    let node = &cluster.nodes[active];
    let ask = |path: &str| {
        let answer = node.get(&format!("sys/storage/raft/{path}"), &cluster.root);
        (answer.status == 200).then(|| answer.json()).filter(|answer| answer["warnings"].is_array())
    };
    let answer = poll_until("it answers with its own view", 60, || ask("configuration"));
    assert_contains_all(
        &answer["warnings"].to_string(),
        &["the quorum is lost: 2 of 3 voters", "only what node vault-"],
    );
    assert_eq!(answer["data"]["config"]["servers"].as_array().map(Vec::len), Some(3));
    let state = poll_until("it shows the health of the members", 60, || ask("autopilot/state"))["data"].take();
    let healthy = state["servers"].as_object().expect("members").values().filter(|member| member["healthy"] == true);
    assert_eq!((&state["healthy"], &state["leader"], healthy.count()), (&json!(false), &json!(""), 1), "{state}");
    // Other requests still need a quorum.
    assert_eq!(node.get("sys/mounts", &cluster.root).status, 503);
}

/// Follows the documents of other servers: all remaining nodes get the same `peers.json` and are started.
#[test]
fn two_of_five_continue_with_a_peers_file() {
    let mut cluster = Cluster::start_ready(5);
    assert!(cluster.put(0, "app", "kept"));
    poll_until("all nodes have the data", 20, || (0..5).all(|node| cluster.read(node, "app").is_some()).then_some(()));
    for node in &mut cluster.nodes {
        node.kill();
    }
    let left = json!([{ "id": "vault-1" }, { "id": "vault-2", "non_voter": false }]).to_string();
    for node in &mut cluster.nodes[..2] {
        std::fs::write(node.data_dir().join("raft/peers.json"), &left).expect("a file");
        node.spawn(&[&format!("-config={}", node.config_path().display())]);
    }
    for node in &mut cluster.nodes[..2] {
        node.wait_for_api();
    }
    // The node with the shorter log waits for the other one.
    for node in &cluster.nodes[..2] {
        cluster.enter_shares(node);
    }
    for node in &cluster.nodes[..2] {
        cluster.wait_unsealed(node);
        assert!(!node.data_dir().join("raft/peers.json").exists());
    }
    poll_until("both vote", 60, || (voters(&cluster, 0) == 2 || voters(&cluster, 1) == 2).then_some(()));
    for node in 0..2 {
        poll_until("it serves", 30, || (cluster.read(node, "app").as_deref() == Some("kept")).then_some(()));
    }
}

/// Returns a stopped cluster of three with one secret, whose nodes have new ports. Their `retry_join` blocks are gone,
/// or have the new addresses.
fn moved_cluster(has_targets: bool) -> Cluster {
    let mut cluster = Cluster::start_ready(3);
    assert!(cluster.put(0, "app", "kept"));
    let mut moves = Vec::new();
    for node in &mut cluster.nodes {
        node.kill();
        // The cluster port is the one after the API's, as by default.
        let ports = [cluster.ports.next(), cluster.ports.next()];
        assert_eq!(ports[0] + 1, ports[1]);
        moves.extend([(node.api, ports[0]), (node.cluster, ports[1])]);
        [node.api, node.cluster] = ports;
    }
    for node in &cluster.nodes {
        let text = std::fs::read_to_string(node.config_path()).expect("a file");
        let lines = text.lines().filter(|line| has_targets || !line.contains("retry_join"));
        let text = lines.collect::<Vec<_>>().join("\n");
        let text = moves.iter().fold(text, |text, (old, new)| text.replace(&format!(":{old}\""), &format!(":{new}\"")));
        std::fs::write(node.config_path(), text).expect("a file");
    }
    cluster
}

fn peers_text(nodes: &[Node]) -> String {
    let entry =
        |node: &Node| json!({ "id": node.name, "address": format!("127.0.0.1:{}", node.cluster), "non_voter": false });
    format!("{:#}\n", nodes.iter().map(entry).collect::<serde_json::Value>())
}

fn spawn_with_peers_file(node: &mut Node, content: impl AsRef<[u8]>) {
    std::fs::write(node.data_dir().join("raft/peers.json"), content).expect("a file");
    node.spawn(&[&format!("-config={}", node.config_path().display())]);
}

/// Unseals the nodes of [`moved_cluster`], and checks that they are one cluster with its data.
fn assert_one_cluster(cluster: &mut Cluster) {
    cluster.nodes.iter_mut().for_each(Node::wait_for_api);
    for node in &cluster.nodes {
        cluster.enter_shares(node);
    }
    // A standby can answer reads while the leader is still sealed, but only the active node lists the members.
    cluster.active();
    for (number, node) in cluster.nodes.iter().enumerate() {
        cluster.wait_unsealed(node);
        poll_until("it serves", 30, || (cluster.read(number, "app").as_deref() == Some("kept")).then_some(()));
        assert_eq!(voters(cluster, number), 3);
        assert!(!node.data_dir().join("raft/peers.json").exists());
    }
    assert!(cluster.put(0, "app", "new"));
    assert_eq!(cluster.read(2, "app").as_deref(), Some("new"));
}

#[test]
fn a_peers_file_gives_the_members_new_addresses() {
    let mut cluster = moved_cluster(false);
    let text = peers_text(&cluster.nodes);
    spawn_with_peers_file(&mut cluster.nodes[0], &text);
    spawn_with_peers_file(&mut cluster.nodes[1], text.replace("127.0.0.1", "https://127.0.0.1"));
    // Windows PowerShell saves a file like this.
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    spawn_with_peers_file(&mut cluster.nodes[2], windows.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>());
    assert_one_cluster(&mut cluster);
}

#[test]
fn nodes_whose_peers_files_list_only_themselves_meet_at_their_targets() {
    let mut cluster = moved_cluster(true);
    for node in &mut cluster.nodes {
        let text = peers_text(std::slice::from_ref(node));
        spawn_with_peers_file(node, text);
    }
    assert_one_cluster(&mut cluster);
}

#[test]
fn a_node_with_a_peers_file_answers_while_it_waits() {
    let mut cluster = moved_cluster(false);
    let text = peers_text(&cluster.nodes);
    spawn_with_peers_file(&mut cluster.nodes[0], &text);
    cluster.nodes[0].wait_for_api();
    let (first, second) = (&cluster.nodes[0], &cluster.nodes[1]);
    let status = first.get("sys/seal-status", "").ok();
    assert_eq!(json!([status["initialized"], status["sealed"], status["t"], status["n"]]), json!([true, true, 2, 3]));
    let awaited = ["waiting for", "vault-2", &format!("127.0.0.1:{}", second.cluster), "vault-3"];
    assert_contains_all(&status["warnings"].to_string(), &awaited);
    poll_until("it logs the wait", 20, || awaited.iter().all(|part| first.log().contains(part)).then_some(()));
    assert_eq!((first.health(), first.get("sys/health/live", "").status), (503, 200));
    assert_eq!(first.get("sys/init", "").ok()["initialized"], true);
    let init = first.http("PUT", "sys/init", "", &json!({ "secret_shares": 1, "secret_threshold": 1 }));
    assert_eq!((init.status, &init.json()["errors"][0]), (400, &json!("Vault is already initialized")));
    assert_eq!(first.get("secret/data/app", &cluster.root).status, 503);
    for node in &mut cluster.nodes[1..] {
        spawn_with_peers_file(node, &text);
        node.wait_for_api();
    }
    assert_one_cluster(&mut cluster);
}

#[test]
fn a_node_can_start_with_a_snapshot_or_test_one() {
    needs!("bao");
    let mut cluster = Cluster::start_ready(1);
    let saved = cluster.folder.path().join("saved.snap").display().to_string();
    assert!(cluster.put(0, "app", "then") && cluster.put(0, "gone", "then"));
    cluster.bao(0).run(&format!("operator raft snapshot save {saved}")).expect_success();
    assert!(cluster.put(0, "app", "now") && cluster.put(0, "new", "now"));
    cluster.nodes[0].http("DELETE", "secret/metadata/gone", &cluster.root, &json!(null));

    let line = format!("operator raft snapshot restore -dry-run {saved}");
    let tried = std::process::Command::new(env!("CARGO_BIN_EXE_holdfast"))
        .args(line.split(' '))
        .env("VAULT_ADDR", cluster.nodes[0].address())
        .env("VAULT_TOKEN", &cluster.root)
        .output()
        .expect("it runs");
    let text = String::from_utf8_lossy(&tried.stdout).into_owned();
    assert!(tried.status.success(), "{text}{}", String::from_utf8_lossy(&tried.stderr));
    assert_contains_all(&text, &["Would come back", "secret/"]);
    assert_eq!(cluster.read(0, "app").as_deref(), Some("now"), "nothing was changed");

    cluster.nodes[0].kill();
    std::fs::remove_dir_all(cluster.nodes[0].data_dir()).expect("its data");
    let flags = [format!("-config={}", cluster.nodes[0].config_path().display()), format!("-restore={saved}")];
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    for _ in 0..2 {
        // A service manager starts the node with the same flags again. The node keeps its data.
        cluster.nodes[0].spawn(&flags);
        cluster.nodes[0].wait_for_api();
        cluster.unseal(&cluster.nodes[0]);
        poll_until("it is active", 30, || (cluster.nodes[0].health() == 200).then_some(()));
        assert_eq!(cluster.read(0, "gone").as_deref(), Some("then"));
        assert!(cluster.put(0, "app", "after"));
        cluster.nodes[0].kill();
    }
}

#[test]
fn a_non_voter_has_all_data_and_can_be_promoted() {
    needs!("bao");
    let mut cluster = Cluster::start_ready(3);
    let target = format!(
        "retry_join {{ leader_api_addr = \"{}\" }}\n retry_join_as_non_voter = true",
        cluster.nodes[0].address()
    );
    let mut reader = cluster.prepare_extra_node("reader", &target);
    reader.start();
    cluster.unseal(&reader);
    cluster.nodes.push(reader);
    assert!(cluster.put(0, "app", "kept"));
    poll_until("it serves", 30, || (cluster.read(3, "app").as_deref() == Some("kept")).then_some(()));
    let voting = |name: &str| cluster.peers().iter().any(|(label, _, voter)| label == name && *voter);
    assert!(!voting("reader"));
    let bao = cluster.bao(0);
    bao.run("operator raft promote reader").expect_success();
    assert!(voting("reader"));
    bao.run("operator raft demote vault-2").expect_success();
    assert!(!voting("vault-2") && cluster.peers().len() == 4);
    assert!(cluster.put(1, "app", "through a node without a vote"));
    bao.run("operator raft demote nobody").expect_failure(2);
}

#[test]
fn health_checks_of_orchestrators_work() {
    let mut cluster = Cluster::start_ready(1);
    let probe = |cluster: &Cluster, what: &str| cluster.nodes[0].get(&format!("sys/health/{what}"), "").status;
    let all = |cluster: &Cluster| ["live", "ready", "write"].map(|what| probe(cluster, what));
    assert_eq!(all(&cluster), [200; 3]);
    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    assert_eq!(all(&cluster), [200, 503, 503], "it is sealed");
}
