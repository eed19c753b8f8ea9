//! Disaster recovery replication between real processes, as an operator sees it: the commands of the guide with our
//! client and Vault's, operation tokens, `operator diagnose` and the console.

use std::path::Path;

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::security::unseal_interference::complete_despite_stranger;
use crate::support::cluster::STATIC_SEAL;
use crate::support::{Bao, Cluster, ExtraConfig, HttpResponse, Node, assert_contains_all, find_program, poll_until};

pub(super) const OURS: &str = env!("CARGO_BIN_EXE_holdfast");
const ATTEMPT: &str = "sys/replication/dr/secondary/generate-operation-token/attempt";

fn status(node: &Node) -> Value {
    node.get("sys/replication/dr/status", "").json()["data"].take()
}

pub fn wait_in_step(secondary: &Cluster, primary: &Cluster) {
    poll_until("the secondary has the primary's data", 60, || {
        let (own, theirs) = (status(&secondary.nodes[0]), status(&primary.nodes[0]));
        let is_shown = secondary.nodes.iter().all(|node| node.health() == 472);
        (is_shown && own["state"] == "stream-wals" && own["merkle_root"] == theirs["merkle_root"]).then_some(())
    });
}

/// Returns a primary with the secret `before`, and its secondary with this number of nodes.
pub fn connected(client: &Path, nodes: usize, shape: &ExtraConfig) -> (Cluster, Cluster) {
    connect(client, Cluster::start_ready_with(1, shape), Cluster::start_ready_with(nodes, shape))
}

pub(super) fn connect(client: &Path, a: Cluster, b: Cluster) -> (Cluster, Cluster) {
    assert!(a.put(0, "before", "kept"));
    let at_a = a.bao(0).with_program(client);
    at_a.run("write -f sys/replication/dr/primary/enable").expect_success();
    let made = at_a.run("write sys/replication/dr/primary/secondary-token id=dr-secondary");
    let token =
        made.expect_success().lines().find_map(|line| line.strip_prefix("wrapping_token:")).expect("a token").trim();
    b.bao(b.nodes.len() - 1)
        .with_program(client)
        .run(&format!("write sys/replication/dr/secondary/enable token={token}"))
        .expect_success();
    wait_in_step(&b, &a);
    (a, b)
}

/// Creates an operation token from shares. Vault's client refuses a share without the nonce by itself.
fn operation_token(client: &Bao, shares: &[String], with_nonce: bool) -> String {
    let text = |value: &Value| value.as_str().expect("a text").to_string();
    let begun = client.run("operator generate-root -dr-token -init -format=json").json();
    let nonce = if with_nonce { format!("-nonce={}", text(&begun["nonce"])) } else { String::new() };
    let mut done = Value::Null;
    for share in shares {
        done = client.run(&format!("operator generate-root -dr-token -format=json {nonce} {share}")).json();
    }
    let (encoded, otp) = (text(&done["encoded_token"]), text(&begun["otp"]));
    client
        .run(&format!("operator generate-root -dr-token -decode={encoded} -otp={otp}"))
        .expect_success()
        .trim()
        .to_string()
}

/// Calls an endpoint of a secondary, with a new operation token from these shares.
pub(super) fn operate(node: &Node, shares: &[String], path: &str, body: &Value) -> HttpResponse {
    let token = operation_token(&node.bao().with_program(Path::new(OURS)), shares, false);
    node.http("POST", &format!("sys/replication/dr/secondary/{path}"), &token, body)
}

fn follow_the_guide(client: &Path, with_nonce: bool) {
    let (mut a, b) = connected(client, 3, &ExtraConfig::default());
    let token = a.bao(0).run("token create -field=token").expect_success().trim().to_string();
    wait_in_step(&b, &a);
    let operator = b.nodes[1].bao().with_program(client);
    assert_contains_all(
        operator.run("read sys/replication/dr/status").expect_success(),
        &["secondary", "stream-wals", "dr-secondary"],
    );
    assert_contains_all(
        b.bao(0).with_program(client).run("secrets list").expect_failure(2),
        &["400", "path disabled in replication DR secondary"],
    );
    let operation = operation_token(&operator, &a.shares[..2], with_nonce);
    let raft = |command: &str| operator.run(&format!("operator raft {command} -dr-token={operation}"));
    assert_contains_all(raft("list-peers").expect_success(), &["vault-3", "leader"]);
    assert_contains_all(raft("autopilot state").expect_success(), &["vault-3"]);
    raft("autopilot set-config -max-trailing-logs=4321").expect_success();
    assert_contains_all(raft("autopilot get-config").expect_success(), &["4321"]);
    let promote = format!("write sys/replication/dr/secondary/promote dr_operation_token={operation}");
    assert_contains_all(operator.run(&promote).expect_failure(2), &["has not been demoted"]);

    a.nodes[0].kill();
    operator.run(&promote).expect_success();
    for node in &b.nodes {
        let read = node.bao().with_program(client).token(&token).run("kv get -field=value secret/before");
        assert_eq!(read.expect_success().trim(), "kept");
    }

    // The old primary serves nothing when it returns, and then follows the new one.
    a.nodes[0].start();
    a.unseal(&a.nodes[0]);
    assert!(!a.put(0, "late", "lost"));
    poll_until("the old primary is a secondary", 30, || (status(&a.nodes[0])["mode"] == "secondary").then_some(()));
    assert_eq!(a.nodes[0].health(), 472);
    let at_a = a.nodes[0].bao().with_program(client);
    let invite = "write -field=wrapping_token sys/replication/dr/primary/secondary-token id=first";
    let activation = operator.token(&a.root).run(invite).expect_success().trim().to_string();
    let operation = operation_token(&at_a, &a.shares[1..], with_nonce);
    let path = "sys/replication/dr/secondary/update-primary";
    at_a.run(&format!("write {path} dr_operation_token={operation} token={activation}")).expect_success();
    wait_in_step(&a, &b);
    assert_eq!(a.nodes[0].get("sys/ha-status", &operation).status, 403, "a new primary ends the token");
}

#[test]
fn the_guide_works_with_our_client() {
    needs!("bao");
    follow_the_guide(Path::new(OURS), false);
}

#[test]
fn the_guide_works_with_the_client_of_vault() {
    needs!("bao");
    if let Some(vault) = find_program("vault") {
        follow_the_guide(&vault, true);
    }
}

#[test]
fn a_secondary_obeys_only_operation_tokens() {
    needs!("bao");
    let (a, mut b) = connected(Path::new(OURS), 1, &ExtraConfig::default());
    let (primary, node) = (&a.nodes[0], &b.nodes[0]);
    let log = a.folder.path().join("audit.log");
    a.bao(0).run(&format!("audit enable file file_path={}", log.display())).expect_success();
    a.bao(0)
        .run_with_stdin("policy write peers -", r#"path "sys/storage/raft/configuration" { capabilities = ["read"] }"#)
        .expect_success();
    let batch =
        a.bao(0).run("token create -type=batch -orphan -policy=peers -field=token").expect_success().trim().to_string();
    wait_in_step(&b, &a);
    let call = |path: &str, token: &str| {
        let body = json!({ "dr_operation_token": token, "force": true });
        let answer = node.http("POST", &format!("sys/replication/dr/secondary/{path}"), "", &body);
        format!("{} {}", answer.status, answer.text())
    };
    assert_contains_all(&call("promote", ""), &["400", "DR operation token was not provided"]);
    for token in [a.root.as_str(), b.root.as_str(), "hvb.nonsense"] {
        assert_contains_all(&call("promote", token), &["403", "invalid dr operation token: permission denied"]);
    }
    assert_contains_all(&call("promote", &batch), &["403", "permission denied"]);
    assert_eq!(node.get("sys/storage/raft/configuration", &batch).status, 200);
    assert_eq!(node.get("sys/metrics", &a.root).status, 200);
    assert_contains_all(&primary.http("POST", ATTEMPT, "", &json!({})).text(), &["not a DR secondary"]);

    // The former shares of the secondary no longer count.
    let client = node.bao().with_program(Path::new(OURS));
    let otp = client.run("operator generate-root -dr-token -init -format=json").json()["otp"].take();
    client.run(&format!("operator generate-root -dr-token {}", b.shares[0])).expect_failure(2);
    client
        .run(&format!("operator generate-root -dr-token -cancel -otp={}", otp.as_str().expect("a password")))
        .expect_success();
    complete_despite_stranger(node, ATTEMPT, &ATTEMPT.replace("attempt", "update"), &a.shares);
    // An operation token cancels the attempts of others.
    let token = operation_token(&client, &a.shares[..2], false);
    node.http("PUT", ATTEMPT, "", &json!({})).ok();
    assert_eq!(node.http("DELETE", ATTEMPT, &token, &Value::Null).status, 204);
    assert_eq!(node.get(ATTEMPT, "").ok()["started"], false);

    let (deleted, kept) =
        (operation_token(&client, &a.shares[..2], false), operation_token(&client, &a.shares[1..], false));
    assert_contains_all(&call("operation-token/delete", &deleted), &["204"]);
    assert_contains_all(&call("promote", &deleted), &["403"]);
    assert_eq!(node.get("secret/data/before", &kept).status, 400);
    assert_contains_all(&call("promote", &kept), &["200"]);
    assert_eq!(node.get("secret/data/before", &kept).status, 403);
    node.http("POST", "sys/replication/dr/primary/demote", &a.root, &json!({})).ok();
    assert_contains_all(&call("promote", &kept), &["403"]);
    let log = std::fs::read_to_string(log).expect("an audit log");
    assert!(log.contains("dr-operation-token") && !log.contains(&kept) && !log.contains(&a.shares[1]), "{log}");

    b.nodes[0].terminate();
    let config = std::fs::read_to_string(b.nodes[0].config_path()).expect("a file");
    let closed = config.replace("tls_disable", "disable_unauthed_generate_root_endpoints = true\n  tls_disable");
    std::fs::write(b.nodes[0].config_path(), closed).expect("a file");
    b.nodes[0].start();
    assert_eq!(b.nodes[0].http("POST", ATTEMPT, "", &json!({})).status, 405);
}

#[test]
fn diagnose_and_the_console_show_the_other_site() {
    let (mut a, b) = connected(Path::new(OURS), 1, &ExtraConfig { top: "ui = true".into(), ..ExtraConfig::default() });
    let diagnose = |node: &Node| {
        let command = format!("operator diagnose -skip=listen -skip=disk -config={}", node.config_path().display());
        node.bao().with_program(Path::new(OURS)).run(&command).stdout
    };
    let port = format!("the primary's cluster port 127.0.0.1:{}", a.nodes[0].cluster);
    assert_contains_all(&diagnose(&b.nodes[0]), &[&format!("{port} accepts")]);
    assert_contains_all(&diagnose(&a.nodes[0]), &["the secondary's cluster port"]);
    if let Some(mut person) = crate::console::browser("tests/sites.mjs") {
        person.env("PRIMARY", a.nodes[0].address()).env("SECONDARY", b.nodes[0].address()).env("VAULT_TOKEN", &a.root);
        let output = person.output().expect("node");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }
    a.nodes[0].kill();
    assert_contains_all(&diagnose(&b.nodes[0]), &[&format!("{port} cannot be reached")]);
}

#[test]
fn a_rehearsal_does_not_stop_the_primary() {
    let (mut a, b) = connected(Path::new(OURS), 1, &ExtraConfig::default());
    let (shares, second) = (a.shares[..2].to_vec(), &b.nodes[0]);
    a.nodes[0].kill();
    operate(second, &shares, "promote", &json!({ "force": true })).ok();
    second.http("POST", "sys/replication/dr/primary/demote", &a.root, &json!({})).ok();
    a.nodes[0].start();
    a.unseal(&a.nodes[0]);
    assert!(a.put(a.active_index(), "after", "kept"));
    assert_contains_all(&operate(second, &shares, "promote", &json!({})).text(), &["has not been demoted"]);

    let made =
        a.nodes[0].http("POST", "sys/replication/dr/primary/secondary-token", &a.root, &json!({ "id": "again" }));
    operate(second, &shares, "update-primary", &json!({ "token": made.ok()["wrap_info"]["token"] })).ok();
    wait_in_step(&b, &a);
    assert_eq!((&status(second)["role"], &status(second)["promotable"]), (&json!("following"), &json!(true)));
    assert_eq!(a.read(0, "after").as_deref(), Some("kept"));
}

#[test]
fn a_node_that_missed_the_end_of_a_rehearsal_does_not_stop_the_primary() {
    let (mut a, mut b) = connected(Path::new(OURS), 3, &ExtraConfig::default());
    a.nodes[0].kill();
    operate(&b.nodes[0], &a.shares[..2], "promote", &json!({ "force": true })).ok();
    poll_until("all nodes know of the promotion", 60, || b.nodes.iter().all(|node| node.health() != 472).then_some(()));
    let (active, stale) = (b.active_index(), b.standby_index());
    b.nodes[stale].terminate();
    b.nodes[active].http("POST", "sys/replication/dr/primary/demote", &a.root, &json!({})).ok();
    b.nodes.iter_mut().for_each(Node::kill);
    b.nodes[stale].start();
    assert_eq!(status(&b.nodes[stale])["mode"], "primary");
    a.nodes[0].start();
    a.unseal(&a.nodes[0]);
    assert!(a.put(a.active_index(), "after", "kept"));
}

#[test]
fn the_handover_of_the_root_key_and_a_demotion_by_a_claim_are_audited() {
    needs!("bao");
    let (a, b) = (Cluster::start_ready(1), Cluster::start_ready(1));
    let log = a.folder.path().join("audit.log");
    a.bao(0).run(&format!("audit enable file file_path={}", log.display())).expect_success();
    let (mut a, b) = connect(Path::new(OURS), a, b);
    let event = |name: &str| {
        let text = std::fs::read_to_string(&log).expect("an audit log");
        let mut entries = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        entries.find(|entry| entry["replication"]["event"] == name).map(|mut entry| entry["replication"].take())
    };
    let handover = event("root-key-handover").expect("an entry");
    assert_eq!(handover["id"], "dr-secondary");

    // The claim reaches the old primary while it is sealed.
    a.nodes[0].kill();
    operate(&b.nodes[0], &a.shares[..2], "promote", &json!({ "force": true })).ok();
    a.nodes[0].start();
    poll_until("the old primary yields", 60, || (status(&a.nodes[0])["role"] == "superseded").then_some(()));
    a.unseal(&a.nodes[0]);
    let demotion = poll_until("the demotion is audited", 60, || event("demotion"));
    assert_eq!((&demotion["cluster_id"], &demotion["reign"]), (&handover["cluster_id"], &json!(2)));
}

#[test]
fn an_old_primary_reports_that_two_of_its_secondaries_serve() {
    let ((mut a, b), c) = (connected(Path::new(OURS), 1, &ExtraConfig::default()), Cluster::start_ready(1));
    let made = a.nodes[0].http("POST", "sys/replication/dr/primary/secondary-token", &a.root, &json!({ "id": "c" }));
    let activation = json!({ "token": made.ok()["wrap_info"]["token"] });
    c.nodes[0].http("POST", "sys/replication/dr/secondary/enable", &c.root, &activation).ok();
    wait_in_step(&c, &a);
    a.nodes[0].kill();
    for site in [&b, &c] {
        operate(&site.nodes[0], &a.shares[..2], "promote", &json!({ "force": true })).ok();
    }
    a.nodes[0].start();
    a.unseal(&a.nodes[0]);
    poll_until("the old primary raises the alert", 60, || {
        let metrics = a.nodes[0].get("sys/metrics?format=prometheus", &a.root).text();
        let is_raised = |line: &str| line.starts_with("vault_replication_two_primaries") && line.ends_with(" 1");
        (a.nodes[0].log().contains("several secondaries") && metrics.lines().any(is_raised)).then_some(())
    });
}

#[test]
fn a_claim_that_reaches_one_standby_stops_all_nodes() {
    let (a, b) = connect(Path::new(OURS), Cluster::start_ready(3), Cluster::start_ready(1));
    let (standby, second) = (&a.nodes[a.standby_index()], &b.nodes[0]);
    let token = operation_token(&second.bao().with_program(Path::new(OURS)), &a.shares[..2], false);
    let call =
        |path: &str, body: Value| second.http("POST", &format!("sys/replication/dr/secondary/{path}"), &token, &body);
    // A primary that answers would tell the secondary all its addresses again.
    a.nodes.iter().for_each(Node::pause);
    call("update-primary", json!({ "update_primary_addrs": [format!("127.0.0.1:{}", standby.cluster)] })).ok();
    call("promote", json!({ "force": true })).ok();
    a.nodes.iter().for_each(|node| node.signal(Signal::CONT));
    for node in &a.nodes {
        poll_until("the old primary's node is a secondary", 60, || {
            (status(node)["role"] == "superseded").then_some(())
        });
        assert_eq!((node.health(), node.get("sys/health/ready", "").status), (472, 503));
    }
}

#[test]
fn a_secondary_with_retired_shares_is_not_promotable_until_it_has_a_kms() {
    let (mut a, mut b) = connected(Path::new(OURS), 1, &ExtraConfig::default());
    let old = a.shares[..2].to_vec();
    let migrate = |site: &mut Cluster| {
        let node = &mut site.nodes[0];
        node.terminate();
        let seal =
            format!("\nseal \"static\" {{\n  current_key_id = \"k\"\n  current_key = \"{}\"\n}}", "ab".repeat(32));
        std::fs::write(node.config_path(), std::fs::read_to_string(node.config_path()).expect("a file") + &seal)
            .expect("a file");
        node.start();
        poll_until("the migration begins", 30, || {
            (node.get("sys/seal-status", "").json()["migration"] == true).then_some(())
        });
        for share in &old {
            node.http("PUT", "sys/unseal", "", &json!({ "key": share, "migrate": true })).ok();
        }
        poll_until("the migration ends", 60, || {
            let seal = node.get("sys/seal-status", "").json();
            (seal["migration"] == false && seal["sealed"] == false).then_some(())
        });
    };
    migrate(&mut a);
    let (primary, wanted) = (a.active(), json!({ "secret_shares": 1, "secret_threshold": 1 }));
    let begun = primary.http("PUT", "sys/rekey-recovery-key/init", "", &wanted).ok();
    let give = |share| json!({ "key": share, "nonce": begun["nonce"] });
    let answers: Vec<Value> =
        old.iter().map(|share| primary.http("PUT", "sys/rekey-recovery-key/update", "", &give(share)).ok()).collect();
    let new = [answers[1]["keys"][0].as_str().expect("a share").to_string()];
    poll_until("the secondary knows that its shares are retired", 60, || {
        status(&b.nodes[0])["not_promotable_reason"].to_string().contains("retired shares").then_some(())
    });
    let of_old_shares = operation_token(&b.nodes[0].bao().with_program(Path::new(OURS)), &old, false);

    migrate(&mut b);
    poll_until("the secondary has the new shares", 60, || (status(&b.nodes[0])["promotable"] == true).then_some(()));
    assert_eq!(b.nodes[0].get("sys/ha-status", &of_old_shares).status, 403);
    assert_eq!(operate(&b.nodes[0], &new, "operation-token/delete", &json!({})).status, 204);
}

#[test]
fn the_status_hides_addresses_if_the_listener_says_so() {
    let (a, b) = connected(
        Path::new(OURS),
        1,
        &ExtraConfig { listener: "redact_addresses = true".into(), ..ExtraConfig::default() },
    );
    for node in [&a.nodes[0], &b.nodes[0]] {
        for path in ["sys/replication/status", "sys/replication/dr/status"] {
            let text = node.get(path, "").text();
            assert!(text.contains("cluster_address") && !text.contains("127.0.0.1"), "{text}");
        }
    }
}

#[test]
fn sites_report_missing_shares_and_a_lost_secondary() {
    let [a, mut b] = [(); 2].map(|()| {
        let mut site = Cluster::start(1, &ExtraConfig { top: STATIC_SEAL.into(), ..ExtraConfig::default() });
        let made = site.nodes[0].http("PUT", "sys/init", "", &json!({ "recovery_shares": 0, "recovery_threshold": 0 }));
        site.root = made.ok()["root_token"].as_str().expect("a token").into();
        site
    });
    let activate = |site: &Cluster, path: &str, body: Value| {
        let answer = site.active().http("POST", &format!("sys/replication/dr/{path}"), &site.root, &body).ok();
        assert_contains_all(&answer["warnings"].to_string(), &["no recovery shares"]);
        answer
    };
    activate(&a, "primary/enable", json!({}));
    let made = activate(&a, "primary/secondary-token", json!({ "id": "far" }));
    activate(&b, "secondary/enable", json!({ "token": made["wrap_info"]["token"] }));
    poll_until("the secondary names the missing shares", 60, || {
        let status = status(&b.nodes[0]);
        (status["promotable"] == false && status["not_promotable_reason"].to_string().contains("no recovery shares"))
            .then_some(())
    });
    for (flag, expected) in [("-init", 2), ("-status", 0)] {
        poll_until("generate-root names the missing shares", 30, || {
            let (code, output) = b.run_own_cli(0, &format!("operator generate-root -dr-token {flag}"));
            (code == Some(expected) && output.contains("no recovery shares")).then_some(())
        });
    }
    let wanted = json!({ "secret_shares": 1, "secret_threshold": 1 });
    a.active().http("POST", "sys/rotate/recovery/init", &a.root, &wanted).ok();
    poll_until("the secondary has the shares", 60, || (status(&b.nodes[0])["promotable"] == true).then_some(()));

    let wait_for_gauge = |value: u8| {
        let line = format!("vault_replication_secondary_connected{{secondary=\"far\"}} {value}");
        poll_until(&line, 60, || {
            a.nodes[0].get("sys/metrics?format=prometheus", &a.root).text().contains(&line).then_some(())
        });
    };
    wait_for_gauge(1);
    b.nodes[0].kill();
    wait_for_gauge(0);
}
