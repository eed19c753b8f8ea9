//! Joins, removals and step-downs.

use serde_json::json;

use crate::support::{Cluster, Node, assert_contains_all, poll_until};

#[test]
fn a_leader_steps_down_and_a_removed_node_stays_out() {
    needs!("bao");
    let mut cluster = Cluster::start_ready(3);
    assert!(cluster.put(0, "app", "kept"));
    let old = cluster.active_index();
    cluster.bao(old).run("operator step-down").expect_success();
    poll_until("the log has the reason", 10, || cluster.nodes[old].log().contains("no longer active").then_some(()));
    // On a busy machine, the old leader may win the next election.
    poll_until("another leader", 40, || {
        let active = cluster.active_index();
        if active == old {
            cluster.bao(old).run("operator step-down");
        }
        (active != old).then_some(())
    });

    // The removed node reports its removal in its log and in its health, and serves nothing.
    let gone = cluster.standby_index();
    let name = cluster.nodes[gone].name.clone();
    let other = cluster.active_index();
    cluster.bao(other).run(&format!("operator raft remove-peer {name}")).expect_success();
    // A script may remove the node twice.
    cluster.bao(other).run(&format!("operator raft remove-peer {name}")).expect_success();
    assert_eq!(cluster.bao(other).run("operator raft remove-peer nobody").code, 2);
    assert!(!cluster.peers().iter().any(|(label, _, _)| *label == name));
    poll_until("the removed node reports its removal", 20, || (cluster.nodes[gone].health() == 530).then_some(()));
    poll_until("the log has the message", 10, || cluster.nodes[gone].log().contains("removed").then_some(()));
    tells_that_it_was_removed(&cluster, gone);
    let stood = cluster.nodes[gone].log().matches("starts an election").count();

    // With its old directory, the node cannot come back.
    cluster.nodes[gone].kill();
    cluster.nodes[gone].start();
    poll_until("the removed node still reports its removal", 20, || {
        (cluster.nodes[gone].health() == 530).then_some(())
    });
    poll_until("the log still has the message", 10, || {
        (cluster.nodes[gone].log().matches("removed").count() > 1).then_some(())
    });
    assert_eq!(cluster.peers().len(), 2);
    tells_that_it_was_removed(&cluster, gone);
    // The removed node does not disturb the others, and does not fill any log.
    let log = cluster.nodes[gone].log();
    assert_eq!(log.matches("starts an election").count(), stood, "{log}");
    let log = cluster.nodes[other].log();
    assert!(log.matches("a node was not admitted").count() <= 3 && !log.contains("SignatureBytes"), "{log}");

    // With an empty directory, the node joins again.
    cluster.nodes[gone].kill();
    std::fs::remove_dir_all(cluster.nodes[gone].data_dir()).expect("its data");
    cluster.nodes[gone].start();
    cluster.unseal(&cluster.nodes[gone]);
    cluster.wait_for_voters(3);
    poll_until("it is a standby", 20, || (cluster.nodes[gone].health() == 429).then_some(()));
    assert_eq!(cluster.read(gone, "app").as_deref(), Some("kept"));
}

/// Checks that the removed node explains its state and the remedy in each answer, and has no keys.
fn tells_that_it_was_removed(cluster: &Cluster, gone: usize) {
    let node = &cluster.nodes[gone];
    let text = "this node was removed from the cluster; to bring it back, stop it, move its data directory aside";
    poll_until("it has no keys", 10, || (node.get("sys/seal-status", "").json()["sealed"] == true).then_some(()));
    let share = json!({ "key": cluster.shares[0] });
    let target = json!({ "leader_api_addr": cluster.active().address() });
    for (answer, status) in [
        (node.get("secret/data/app", &cluster.root), 503),
        (node.get("sys/seal-status", ""), 200),
        (node.http("PUT", "sys/unseal", "", &share), 400),
        (node.http("POST", "sys/storage/raft/join", "", &target), 400),
    ] {
        assert_eq!(answer.status, status, "{}", answer.text());
        assert_contains_all(&answer.text(), &[text]);
    }
    node.wait_for_log(&[text]);
}

#[test]
fn a_wiped_node_comes_back_and_a_duplicate_node_is_refused() {
    let mut cluster = Cluster::start_ready(3);
    assert!(cluster.put(0, "app", "kept"));
    // Start second nodes with the names of running ones: of a standby, and of the active node itself.
    for of in [cluster.standby_index(), cluster.active_index()] {
        refuse_double(&mut cluster, of);
    }

    // `vault-2` loses its disk. The new node with its name joins as a new incarnation and replaces the old one.
    cluster.nodes[1].kill();
    std::fs::remove_dir_all(cluster.nodes[1].data_dir()).expect("its data");
    cluster.nodes[1].start();
    cluster.unseal(&cluster.nodes[1]);
    poll_until("the new incarnation has replaced the old one", 20, || {
        let peers = cluster.peers();
        (peers.len() == 3 && peers.iter().all(|(_, _, voter)| *voter)).then_some(())
    });
    assert_eq!(cluster.read(1, "app").as_deref(), Some("kept"));
}

/// Starts a node with the configuration and the `node_id` of another one, and checks that it is refused.
fn refuse_double(cluster: &mut Cluster, of: usize) {
    let name = format!("double-of-{}", cluster.nodes[of].name);
    let folder = cluster.folder.path().join(&name);
    let mut double = Node::new(&name, folder, cluster.ports.next(), cluster.ports.next());
    let node = &cluster.nodes[of];
    let text = std::fs::read_to_string(node.config_path())
        .expect("a file")
        .replace(&node.data_dir().display().to_string(), &double.data_dir().display().to_string())
        .replace(&format!("127.0.0.1:{}", node.api), &format!("127.0.0.1:{}", double.api))
        .replace(&format!("127.0.0.1:{}", node.cluster), &format!("127.0.0.1:{}", double.cluster));
    std::fs::write(double.config_path(), text).expect("a file");
    double.start();
    poll_until("the duplicate node knows the cluster", 20, || {
        (double.get("sys/seal-status", "").json()["t"].as_u64() > Some(0)).then_some(())
    });
    cluster.enter_shares(&double);
    let label = &cluster.nodes[of].name;
    poll_until("the duplicate node is refused with the reason", 20, || {
        let log = double.log();
        (log.contains(label.as_str()) && log.contains("connected")).then_some(())
    });
    assert!(matches!(double.health(), 501 | 503), "it does not serve");
    assert_eq!(cluster.peers().len(), 3);
    double.kill();
}

#[test]
fn a_node_joins_on_request() {
    needs!("bao");
    let mut cluster = Cluster::start_ready(1);
    assert!(cluster.put(0, "app", "kept"));
    let mut second = cluster.prepare_extra_node("vault-2", "");
    let first = &cluster.nodes[0];
    second.start();
    assert_eq!(second.health(), 501);
    // Without `-retry`, the node asks the target once and returns the result.
    let nobody = second.bao().run("operator raft join http://127.0.0.1:1");
    assert_eq!(nobody.code, 2);
    assert_contains_all(&nobody.stderr, &["failed to join raft cluster: failed to get raft challenge", "127.0.0.1:1"]);
    // The target may be ready soon. Clients repeat a request after this status.
    assert_contains_all(&nobody.stderr, &["Code: 503"]);
    let joined = second.bao().run(&format!("operator raft join {}", first.address()));
    assert_contains_all(joined.expect_success(), &["Joined", "true"]);
    cluster.unseal(&second);
    cluster.nodes.push(second);
    cluster.wait_for_voters(2);
    assert_eq!(cluster.read(1, "app").as_deref(), Some("kept"));
    // A member does not join another cluster. Scripts that join at each start still succeed.
    let elsewhere = json!({ "leader_api_addr": "http://127.0.0.1:1" });
    let again = cluster.nodes[1].http("POST", "sys/storage/raft/join", "", &elsewhere);
    assert_eq!(again.ok()["joined"], true);
    cluster.wait_for_voters(2);
}

#[test]
fn a_removal_whose_leader_dies_in_the_middle_is_finished_by_the_next() {
    let mut cluster = Cluster::start_ready(3);
    assert!(cluster.put(0, "app", "kept"));
    // Each node would die between the change of the members and the record of the removal.
    for node in 0..3 {
        cluster.nodes[node].kill();
        cluster.nodes[node].environment = vec![("HOLDFAST_TEST_DIE_AT".into(), "a removal's commits".into())];
        cluster.nodes[node].start();
        cluster.unseal(&cluster.nodes[node]);
    }
    let (active, gone) = (cluster.active_index(), cluster.standby_index());
    let name = cluster.nodes[gone].name.clone();
    cluster.nodes[active].http("POST", "sys/storage/raft/remove-peer", &cluster.root, &json!({ "server_id": name }));
    assert_eq!(cluster.nodes[active].wait_for_exit(20).code(), Some(99));
    cluster.nodes[active].environment.clear();
    cluster.nodes[active].start();
    cluster.unseal(&cluster.nodes[active]);
    poll_until("the removal is finished", 40, || (cluster.nodes[gone].health() == 530).then_some(()));
    let peers = cluster.peers();
    assert!(peers.len() == 2 && !peers.iter().any(|(label, _, _)| *label == name), "{peers:?}");
    assert_eq!(cluster.read(active, "app").as_deref(), Some("kept"));
}

#[test]
fn a_removal_that_would_cost_the_quorum_is_refused() {
    let mut cluster = Cluster::start_ready(3);
    assert!(cluster.put(0, "app", "kept"));
    let (active, dead) = (cluster.active_index(), cluster.standby_index());
    cluster.nodes[dead].kill();
    let names: Vec<String> = cluster.nodes.iter().map(|node| node.name.clone()).collect();
    let remove = |node: usize| {
        let body = json!({ "server_id": names[node] });
        cluster.nodes[active].http("POST", "sys/storage/raft/remove-peer", &cluster.root, &body)
    };
    // The operator named the wrong node: only one running node would be left.
    let refused = remove(3 - active - dead);
    assert_eq!(refused.status, 400, "{}", refused.text());
    assert_contains_all(&refused.text(), &["there would be no quorum", "Remove dead nodes first"]);
    assert!(cluster.put(active, "app", "still writable"));
    remove(dead).ok();
    assert_eq!(cluster.peers().len(), 2);
    assert!(cluster.put(active, "app", "and so it stays"));
}

/// The cluster can lose either node. Without both, one running and one dead node would be left.
#[test]
fn two_removals_at_once_leave_a_quorum() {
    let mut cluster = Cluster::start_ready(4);
    let (active, dead) = (cluster.active_index(), cluster.standby_index());
    cluster.nodes[dead].kill();
    assert!(cluster.put(active, "app", "kept"));
    let others: Vec<usize> = (0..4).filter(|node| *node != active && *node != dead).collect();
    let remove = |node: usize| {
        let body = json!({ "server_id": cluster.nodes[node].name });
        cluster.nodes[active].http("POST", "sys/storage/raft/remove-peer", &cluster.root, &body).status
    };
    let answers = std::thread::scope(|scope| {
        let both = [scope.spawn(|| remove(others[0])), scope.spawn(|| remove(others[1]))];
        both.map(|one| one.join().expect("an answer"))
    });
    assert!(cluster.put(active, "app", "still writable"), "{answers:?}");
    assert!(answers.contains(&400), "{answers:?}");
}

#[test]
fn a_dead_learner_does_not_block_other_nodes() {
    needs!("bao");
    let mut cluster = Cluster::start_ready(1);
    assert!(cluster.put(0, "app", "kept"));
    // Any node can request a challenge. The answer does not contain the wrapped root key.
    let asked = json!({ "label": "vault-9", "incarnation": 9 });
    let challenge = cluster.nodes[0].http("POST", "sys/storage/raft/bootstrap/challenge", "", &asked).ok();
    assert_eq!(challenge["seal_config"]["wrapped_root_key"], json!([]), "{challenge}");
    let mut added = Vec::new();
    for name in ["vault-2", "vault-3"] {
        let target = format!("retry_join {{ leader_api_addr = \"{}\" }}", cluster.nodes[0].address());
        let mut node = cluster.prepare_extra_node(name, &target);
        // The first node dies as soon as the cluster has accepted it.
        if added.is_empty() {
            node.environment = vec![("HOLDFAST_TEST_DIE_AT".into(), "granted".into())];
        }
        node.start();
        poll_until("it knows that there is a cluster", 20, || {
            (node.get("sys/seal-status", "").json()["t"].as_u64() > Some(0)).then_some(())
        });
        for share in &cluster.shares[..cluster.threshold] {
            node.http("PUT", "sys/unseal", "", &json!({ "key": share }));
        }
        if added.is_empty() {
            assert_eq!(node.wait_for_exit(20).code(), Some(99));
            poll_until("it is a learner", 10, || (cluster.peers().len() == 2).then_some(()));
            assert!(cluster.put(0, "app", "still writable"));
        }
        added.push(node);
    }
    cluster.wait_unsealed(&added[1]);
    cluster.wait_for_voters(2);
    let peers = cluster.peers();
    assert!(peers.iter().any(|(label, _, voter)| label == "vault-2" && !voter), "{peers:?}");
    cluster.bao(0).run("operator raft remove-peer vault-2").expect_success();
    assert_eq!(cluster.peers().len(), 2);
    assert_eq!(cluster.read(0, "app").as_deref(), Some("still writable"));
    // If the node starts later, it learns that it was removed.
    added[0].environment.clear();
    added[0].start();
    poll_until("the node reports that it was removed", 20, || {
        added[0].log().contains("was removed from the cluster").then_some(())
    });
}
