//! New unseal shares on real nodes, with OpenBao's client.

use serde_json::{Value, json};

use crate::support::{Cluster, Node, call, poll_until};

/// Returns the shares in a client's output.
fn keys(printed: &str) -> Vec<String> {
    printed.lines().filter_map(|line| Some(line.strip_prefix("Key ")?.split_once(": ")?.1.to_string())).collect()
}

/// Enters shares on a sealed node. Returns whether it refused any.
fn refuses(node: &Node, shares: &[String]) -> bool {
    node.http("PUT", "sys/unseal", "", &json!({ "reset": true })).ok();
    let give = |share| node.http("PUT", "sys/unseal", "", &json!({ "key": share })).status;
    shares.iter().map(give).filter(|status| *status == 400).count() > 0
}

fn is_open(node: &Node) -> bool {
    node.get("sys/seal-status", "").json()["sealed"] == false
}

/// Starts a rekey and enters the old shares. Returns the nonce of the verification and the new shares.
fn remade(node: &Node, root: &str, old: &[String], wanted: &Value) -> (String, Vec<String>) {
    let begun = node.http("POST", "sys/rotate/root/init", root, wanted).ok();
    let nonce = begun["data"]["nonce"].as_str().expect("a nonce").to_string();
    let mut last = Value::Null;
    for share in old {
        last = node.http("POST", "sys/rotate/root/update", root, &json!({ "key": share, "nonce": nonce })).ok();
    }
    let data = &last["data"];
    assert_eq!(data["complete"], true, "{last}");
    let keys = data["keys_base64"].as_array().expect("keys").iter();
    let keys = keys.map(|key| key.as_str().expect("a key").to_string()).collect();
    (data["verification_nonce"].as_str().unwrap_or_default().to_string(), keys)
}

#[test]
fn new_shares_replace_the_old_ones_on_every_node() {
    needs!("bao");
    let mut cluster = Cluster::start_ready(3);
    assert!(cluster.put(cluster.active_index(), "app", "kept"));
    let old = cluster.shares[..2].to_vec();
    let down = cluster.standby_index();
    cluster.nodes[down].kill();
    poll_until("a leader", 20, || cluster.nodes.iter().any(|node| node.health() == 200).then_some(()));
    let up = (0..3).find(|node| *node != down).expect("one");

    // OpenBao's client works with any node.
    let bao = cluster.bao(up);
    let begun = bao.run("operator rotate-keys -init -key-shares=5 -key-threshold=3 -format=json").json();
    let nonce = begun["nonce"].as_str().expect("a nonce");
    bao.run(&format!("operator rotate-keys -nonce={nonce} {}", old[0])).expect_success();
    let printed = bao.run_with_stdin(&format!("operator rotate-keys -nonce={nonce} -"), &old[1]);
    let new = keys(printed.expect_success());
    assert_eq!(new.len(), 5, "{}", printed.expect_success());
    assert!(cluster.put(up, "app", "still"), "requests are served during a rekey");

    // Only the new shares unseal a restarted node, and the one that was down.
    cluster.nodes[up].kill();
    cluster.nodes[up].start();
    cluster.nodes[down].start();
    for node in [up, down] {
        let node = &cluster.nodes[node];
        // A node that has not caught up keeps the shares that it gets, and drops them once it has.
        refuses(node, &old);
        assert!(!is_open(node), "the old shares unsealed the node");
        refuses(node, &new[..3]);
        poll_until("the new shares unseal the node", 30, || is_open(node).then_some(()));
    }
    poll_until("it serves", 20, || (cluster.read(down, "app").as_deref() == Some("still")).then_some(()));

    // A node that joins now.
    cluster.shares = new;
    cluster.threshold = 3;
    let mut fourth = cluster.prepare_extra_node("vault-9", "");
    fourth.start();
    cluster.unseal(&fourth);
    poll_until("it serves", 30, || ([200, 429].contains(&fourth.health())).then_some(()));
}

#[test]
fn the_old_shares_are_valid_until_the_new_ones_are_verified() {
    needs!("bao");
    let mut cluster = Cluster::start_ready(1);
    let old = cluster.shares[..2].to_vec();
    let bao = cluster.bao(0);
    // The endpoints without a token, which `vault operator rekey` uses.
    let begun = bao.run("operator rekey -init -verify -key-shares=3 -key-threshold=3 -format=json").json();
    let nonce = begun["nonce"].as_str().expect("a nonce");
    bao.run(&format!("operator rekey -nonce={nonce} {}", old[0])).expect_success();
    let new = keys(bao.run(&format!("operator rekey -nonce={nonce} {}", old[1])).expect_success());
    assert_eq!(new.len(), 3);
    let proof =
        bao.run("operator rekey -verify -status -format=json").json()["nonce"].as_str().expect("one").to_string();
    bao.run(&format!("operator rekey -verify -nonce={proof} {}", new[0])).expect_success();

    // The node ends, which ends the attempt. The old shares unseal it.
    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    let node = &cluster.nodes[0];
    assert!(refuses(node, &new), "the new shares were not verified");
    refuses(node, &old);
    poll_until("the old shares unseal the node", 20, || (node.health() == 200).then_some(()));
    assert_eq!(node.get("sys/rekey/init", "").ok()["started"], false);

    // Wrapped shares are refused, because they could be lost after the old shares became invalid.
    let begun =
        node.http("POST", "sys/rotate/root/init", &cluster.root, &json!({ "secret_shares": 1, "secret_threshold": 1 }));
    let share = json!({ "key": old[0], "nonce": begun.ok()["data"]["nonce"] }).to_string();
    let headers = [("X-Vault-Token", cluster.root.as_str()), ("X-Vault-Wrap-TTL", "60")];
    let answer = call(node.api, "POST", "sys/rotate/root/update", &headers, share.as_bytes()).expect("an answer");
    assert_eq!(answer.status, 400, "{}", answer.text());
    assert_eq!(node.get("sys/rotate/root/init", &cluster.root).ok()["data"]["progress"], 0);
    node.http("DELETE", "sys/rotate/root/init", &cluster.root, &json!(null)).ok();

    // A complete rekey with verification.
    let wanted = json!({ "secret_shares": 2, "secret_threshold": 2, "require_verification": true });
    let (proof, new) = remade(node, &cluster.root, &old, &wanted);
    let verify = |share: &str| {
        node.http("POST", "sys/rotate/root/verify", &cluster.root, &json!({ "key": share, "nonce": proof })).ok()
    };
    assert_eq!(verify(&new[0])["data"]["progress"], 1);
    assert_eq!(verify(&new[1])["data"]["complete"], true);
    node.http("PUT", "sys/seal", &cluster.root, &json!({})).ok();
    assert!(refuses(node, &old), "the old shares must not end a deliberate seal");
    refuses(node, &new);
    poll_until("the new shares end the seal", 20, || (node.health() == 200).then_some(()));
}

#[test]
fn an_emergency_seal_ends_a_rekey() {
    let cluster = Cluster::start_ready(1);
    let (node, wanted) =
        (&cluster.nodes[0], json!({ "secret_shares": 1, "secret_threshold": 1, "require_verification": true }));
    let (nonce, new) = remade(node, &cluster.root, &cluster.shares[..2], &wanted);
    node.http("PUT", "sys/seal", &cluster.root, &Value::Null);
    poll_until("the node is sealed", 20, || (!is_open(node)).then_some(()));
    cluster.unseal(node);
    let verified = cluster.active().http(
        "POST",
        "sys/rotate/root/verify",
        &cluster.root,
        &json!({ "key": new[0], "nonce": nonce }),
    );
    assert_eq!(verified.status, 400, "{}", verified.status_and_body());
}

#[test]
fn a_power_cut_leaves_the_old_shares_or_the_new_ones() {
    let mut cluster = Cluster::start_ready_quick(3);
    let mut shares = cluster.shares[..2].to_vec();
    let mut outcomes = [0, 0];
    for milliseconds in [0, 1, 2, 4, 8, 16] {
        let active = cluster.active_index();
        let wanted = json!({ "secret_shares": 2, "secret_threshold": 2, "require_verification": true });
        let (proof, new) = remade(&cluster.nodes[active], &cluster.root, &shares, &wanted);
        let give_one = |node: &Node, share: &str| {
            node.http("POST", "sys/rotate/root/verify", &cluster.root, &json!({ "key": share, "nonce": proof }))
        };
        give_one(&cluster.nodes[active], &new[0]).ok();
        let (port, root) = (cluster.nodes[active].api, cluster.root.clone());
        let body = json!({ "key": new[1], "nonce": proof }).to_string();
        let last = std::thread::spawn(move || {
            let headers = [("X-Vault-Token", root.as_str())];
            crate::support::call(port, "POST", "sys/rotate/root/verify", &headers, body.as_bytes())
        });
        // This is no wait for a condition: it varies the moment of the power cut within the commit.
        std::thread::sleep(std::time::Duration::from_millis(milliseconds));
        for node in &mut cluster.nodes {
            node.kill();
        }
        let acknowledged = last.join().expect("joined").is_ok_and(|answer| answer.status == 200);
        for node in &mut cluster.nodes {
            node.start();
        }
        // All nodes must get the same shares: a node that they unseal makes them valid for the others.
        let holds = poll_until("one set of shares unseals the nodes", 60, || {
            [&new, &shares].into_iter().position(|set| {
                for node in &cluster.nodes {
                    refuses(node, set);
                }
                // The wrong set never opens the nodes, so this wait gives up early and the other set gets its turn.
                (0..40).any(|_| {
                    std::thread::sleep(std::time::Duration::from_millis(50));
                    cluster.nodes.iter().all(is_open)
                })
            })
        });
        outcomes[holds] += 1;
        assert!(holds == 0 || !acknowledged, "an acknowledged rekey was lost");
        if holds == 0 {
            shares = new;
        }
        poll_until("it serves", 30, || cluster.nodes.iter().any(|node| node.health() == 200).then_some(()));
    }
    println!("new {} old {}", outcomes[0], outcomes[1]);
}

#[test]
fn the_old_shares_are_valid_until_our_client_has_printed_the_new_ones() {
    let cluster = Cluster::start_ready(1);
    let (node, old) = (&cluster.nodes[0], &cluster.shares[..2]);
    let begun = node.http("PUT", "sys/rekey/init", "", &json!({ "secret_shares": 1, "secret_threshold": 1 })).ok();
    let enter = |share: &str| format!("operator rekey -nonce={} {share}", begun["nonce"].as_str().expect("a nonce"));
    let required = || node.get("sys/seal-status", "").json()["t"].take();

    assert_eq!(cluster.run_own_cli(0, &enter(&old[0])).0, Some(0));
    let mut lost = std::process::Command::new(env!("CARGO_BIN_EXE_holdfast"));
    lost.args(enter(&old[1]).split(' ')).env("VAULT_ADDR", node.address());
    let (reader, writer) = std::io::pipe().expect("a pipe");
    drop(reader);
    assert!(!lost.stdout(writer).output().expect("it runs").status.success());
    assert_eq!(node.http("PUT", "sys/rekey/update", "", &json!({ "receipt": begun["nonce"] })).status, 400);
    assert_eq!(required(), 2);

    cluster.run_own_cli(0, &enter(&old[0]));
    let (code, printed) = cluster.run_own_cli(0, &enter(&old[1]));
    assert_eq!((code, required()), (Some(0), json!(1)), "{printed}");
    node.http("PUT", "sys/seal", &cluster.root, &json!({})).ok();
    refuses(node, &keys(&printed));
    poll_until("the printed share unseals", 20, || (node.health() == 200).then_some(()));
}

#[test]
fn a_standby_stays_unsealed_after_a_rekey() {
    let mut cluster = Cluster::start_ready(3);
    let (active, paused) = (cluster.active_index(), cluster.standby_index());
    let follower = 3 - active - paused;
    cluster.nodes[paused].pause();
    let wanted = json!({ "secret_shares": 2, "secret_threshold": 2 });
    (_, cluster.shares) = remade(&cluster.nodes[active], &cluster.root, &cluster.shares[..2], &wanted);
    assert!(cluster.put(active, "app", "new"));
    cluster.nodes[active].kill();
    cluster.nodes[paused].signal(rustix::process::Signal::CONT);
    poll_until("the standby serves", 30, || (cluster.read(follower, "app").as_deref() == Some("new")).then_some(()));
    // The paused node may still find the message in its socket.
    poll_until("the paused node serves", 30, || {
        for share in &cluster.shares {
            cluster.nodes[paused].http("PUT", "sys/unseal", "", &json!({ "key": share }));
        }
        (cluster.read(paused, "app").as_deref() == Some("new")).then_some(())
    });
}
