//! One mistake of an operator locks nobody out, and opens nothing.

use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::process::Signal;
use serde_json::{Value, json};

use super::self_init::{STANZAS, assert_one_cluster, edit_config, log_in, prepare, wait_for_reason};
use crate::support::cluster::STATIC_SEAL;
use crate::support::tls::TestCa;
use crate::support::{Cluster, ExtraConfig, NO_METADATA, Node, assert_contains_all, poll_until, tested_program};
use holdfast_base::runtime::{Entropy, Runtime};
use holdfast_node::seal::SealKey;
use holdfast_node::seal::auto::AutoSeal;
use holdfast_node::self_init::claimants::Claim;
use holdfast_node::self_init::claimants::NodeName;
use holdfast_node::unseal::local_access::{AccessChallenge, AccessProof};

const LOCAL: &str = "sys/generate-root/local";

/// Runs `operator` with a configuration file, against a node. Returns the output.
fn run_operator(node: &Node, config: &Path, line: &str) -> Result<String, String> {
    let mut command = Command::new(tested_program());
    command.arg("operator").args(line.split(' ')).arg(format!("-config={}", config.display()));
    command.env_clear().envs(NO_METADATA).env("HOME", &node.folder).env("USER", "ann");
    let done = command.env("VAULT_ADDR", node.address()).output().expect("it runs");
    let text =
        String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).split_whitespace().collect::<Vec<_>>().join(" ");
    if done.status.success() { Ok(text) } else { Err(text) }
}

fn diagnose(node: &Node) -> String {
    run_operator(node, &node.config_path(), "diagnose -skip=limits,disk,listen").unwrap_or_else(|text| text)
}

fn start_self_initialized() -> Cluster {
    let mut cluster = prepare(3, "");
    cluster.nodes.iter_mut().for_each(Node::start);
    assert_one_cluster(&mut cluster);
    cluster
}

fn all_logs(cluster: &Cluster) -> String {
    cluster.nodes.iter().map(Node::log).collect()
}

fn wait_for_missing_keys(cluster: &Cluster, are_missing: bool) {
    let gauge = format!("vault_core_recovery_keys_missing {}", u8::from(are_missing));
    for node in &cluster.nodes {
        poll_until(&gauge, 30, || {
            node.get("sys/metrics?format=prometheus", &cluster.root)
                .text()
                .lines()
                .any(|line| line == gauge)
                .then_some(())
        });
        assert_eq!(node.get("sys/seal-status", "").text().contains("no recovery keys"), are_missing);
    }
}

#[test]
fn misspelt_stanzas_keep_init_and_join_closed() {
    let mut cluster = prepare(3, "");
    let typos = [("operation", "operaton"), ("\"kv\" {", "\"kv\" { alow_failure = true"), ("initialize", "self_init")];
    let target = json!({ "leader_api_addr": cluster.nodes[0].address(), "retry": true });
    for (node, (right, wrong)) in cluster.nodes.iter_mut().zip(typos) {
        edit_config(node, STANZAS, &STANZAS.replace(right, wrong));
        node.start();
        let init = json!({ "recovery_shares": 1, "recovery_threshold": 1 });
        for (path, body) in [("sys/init", &init), ("sys/storage/raft/join", &target)] {
            assert_contains_all(&node.http("PUT", path, "", body).status_and_body(), &["400", "initialize stanzas"]);
        }
        wait_for_reason(node, "the initialize stanzas are not usable");
    }
    // One correct file is enough.
    edit_config(&cluster.nodes[1], "alow_failure = true", "");
    cluster.nodes[1].signal(Signal::HUP);
    assert_one_cluster(&mut cluster);
}

#[test]
fn a_claim_for_an_invented_node_is_refused() {
    let mut cluster = prepare(3, "");
    cluster.nodes[0].start();
    let name = NodeName { incarnation: "07".into(), node_id: "invented".into() };
    // The encrypted keys of a cluster with the same seal are public, but the stranger cannot sign with them.
    let mut other = prepare(1, "");
    other.nodes[0].start();
    assert_one_cluster(&mut other);
    let config = serde_json::from_value(other.nodes[0].get(LOCAL, "").ok()["data"]["seal_config"].take());
    let auto = AutoSeal::from_config(&config.expect("a seal")).expect("valid").expect("auto-unseal");
    let wrong_key = json!(Claim::sign(name.clone(), &SealKey::generate(&Entropy::seeded_u64(1)), auto.copies));
    let mut wrong_signature = wrong_key.clone();
    wrong_signature["seal_proof"]["check_key"] = json!(auto.check_key);
    for claim in [json!(name), wrong_key, wrong_signature] {
        let refused = cluster.nodes[0].http("PUT", "sys/storage/raft/bootstrap/claim", "", &claim);
        assert_contains_all(&refused.status_and_body(), &["400", "none of this node's retry_join targets"]);
    }
    cluster.nodes[1..].iter_mut().for_each(Node::start);
    assert_one_cluster(&mut cluster);
}

#[test]
fn a_node_with_wrong_targets_does_not_prevent_the_founding() {
    let mut cluster = prepare(3, "");
    for target in [0, 1] {
        let closed = format!("http://127.0.0.1:{}", cluster.ports.next());
        let wrong = format!("{closed}\" leader_ca_cert_file = \"missing.pem");
        edit_config(&cluster.nodes[2], &cluster.nodes[target].address(), &wrong);
    }
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.root = log_in(&cluster.nodes[0], "admin");
    cluster.nodes[2].kill();
    cluster.nodes.truncate(2);
    assert_one_cluster(&mut cluster);
}

#[test]
fn a_login_without_rights_is_reported_and_repaired_on_a_node() {
    let mut cluster = prepare(3, "");
    let correct = diagnose(&cluster.nodes[0]);
    assert!(!correct.contains("unknown field") && !correct.contains("no request creates"), "{correct}");
    for node in &cluster.nodes {
        edit_config(node, "token_policies = \"admin\"", "token_polices = \"admin\"");
        edit_config(node, "token_policies = \"app\"", "token_policies = \"App,reader\"");
    }
    let warnings = ["unknown field \"token_polices\"", "no request creates the policy \"reader\""];
    assert_contains_all(&diagnose(&cluster.nodes[0]), &warnings);
    cluster.nodes.iter_mut().for_each(Node::start);
    let admin = log_in(&cluster.nodes[0], "admin");
    assert_eq!(cluster.active().get("sys/mounts", &admin).status, 403);
    assert_contains_all(&all_logs(&cluster), &warnings);
    assert_eq!(all_logs(&cluster).matches("no request creates").count(), 1);

    let standby = &cluster.nodes[cluster.standby_index()];
    let root = run_operator(standby, &standby.config_path(), "generate-root").expect("a token");
    let policies = json!({ "token_policies": "admin" });
    cluster.active().http("POST", "auth/approle/role/admin", &root, &policies).ok();
    let logs = all_logs(&cluster);
    let audit: Vec<Value> = logs.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
    let is_creation = |entry: &&Value| entry["request"]["path"] == LOCAL && entry["request"]["operation"] == "update";
    assert_eq!(
        audit.iter().filter(is_creation).map(|entry| &entry["type"]).collect::<Vec<_>>(),
        ["request", "response"]
    );
    let origin = json!({ "local_node_id": standby.name, "local_user": "ann" });
    assert!(audit.iter().any(|entry| entry["auth"]["metadata"] == origin));
    assert!(!logs.contains(&root));
    assert_one_cluster(&mut cluster);
}

#[test]
fn a_rate_limit_for_all_paths_does_not_block_local_access() {
    let mut cluster = prepare(1, "");
    cluster.nodes[0].start();
    assert_one_cluster(&mut cluster);
    let node = &cluster.nodes[0];
    node.http("PUT", "sys/quotas/rate-limit/all", &cluster.root, &json!({ "rate": 1, "interval": "1h" })).ok();
    let root = run_operator(node, &node.config_path(), "generate-root").expect("a token");
    assert_eq!(node.http("DELETE", "sys/quotas/rate-limit/all", &root, &Value::Null).status, 204);
}

#[test]
fn local_access_to_a_rehearsal_does_not_open_production() {
    let keys = tempfile::tempdir().expect("a folder");
    let mut cluster = prepare(1, &format!("node_key_path = {:?}", keys.path().join("key")));
    cluster.nodes[0].start();
    assert_one_cluster(&mut cluster);
    let restore = format!("-restore={}", crate::backup::copies::save_snapshot(&cluster).display());
    let mut rehearsal = cluster.prepare_extra_node("spare", "");
    let config = rehearsal.config_path();
    rehearsal.spawn(&[&format!("-config={}", config.display()), &restore, "-rehearsal"]);
    rehearsal.wait_for_api();
    log_in(&rehearsal, "admin");
    let root = run_operator(&rehearsal, &config, "generate-root").expect("a token");
    assert_eq!([&rehearsal, cluster.active()].map(|node| node.get("sys/mounts", &root).status), [200, 403]);
    let refusal = run_operator(cluster.active(), &config, "generate-root").expect_err("no token");
    assert_contains_all(&refusal, &["belongs to no member"]);
}

/// Signs the current challenge with the node's key, and with this seal key or else the cluster's.
fn sign_challenge(node: &Node, seal_key: Option<SealKey>) -> Value {
    let challenge: AccessChallenge =
        serde_json::from_value(node.get(LOCAL, "").ok()["data"].take()).expect("a challenge");
    tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime").block_on(async {
        let (runtime, environment) = (Runtime::real(), std::sync::Arc::new(std::collections::BTreeMap::new()));
        let config = holdfast_config::load(&runtime.disk, &[node.config_path()], &environment, &[]).await;
        let kms = holdfast_node::seal::kms::create_kms(&config.expect("valid").seals[0], &runtime, &environment).await;
        let auto = AutoSeal::from_config(&challenge.seal_config).expect("valid").expect("auto-unseal");
        let plain = kms.expect("valid").expect("a KMS").unwrap(&auto.copies[0].wrapped()).await.expect("its key");
        let seal_key = seal_key.unwrap_or_else(|| auto.verify_seal_key(&plain).expect("the seal key"));
        let node_key = holdfast_raft::identity::read_node_key(&runtime, &node.data_dir(), None).await.expect("a key");
        json!(AccessProof::sign(&challenge.nonce, "ann".into(), &node_key, &seal_key))
    })
}

#[test]
fn local_access_needs_a_member_and_the_seal_and_ends_with_recovery_keys() {
    let cluster = start_self_initialized();
    wait_for_missing_keys(&cluster, true);
    let node = cluster.active();
    let refusal = |config: &Path| run_operator(node, config, "generate-root").expect_err("no token");
    let outsider = Cluster::start(1, &ExtraConfig { top: STATIC_SEAL.into(), ..ExtraConfig::default() });
    assert_contains_all(&refusal(&outsider.nodes[0].config_path()), &["belongs to no member"]);
    edit_config(node, "\"abab", "\"cdcd");
    assert_contains_all(&refusal(&node.config_path()), &["no seal of this configuration"]);
    edit_config(node, "\"cdcd", "\"abab");

    let redeem = |proof: &Value| node.http("PUT", LOCAL, "", proof).status_and_body();
    let without_seal = sign_challenge(node, Some(SealKey::generate(&Entropy::seeded_u64(1))));
    assert_contains_all(&redeem(&without_seal), &["400", "the seal key has not signed"]);
    let proof = sign_challenge(node, None);
    assert_contains_all(&redeem(&proof), &["200", "encrypted_token"]);
    let unused = sign_challenge(node, None);
    assert_contains_all(&redeem(&proof), &["400", "the current nonce"]);

    let shares = json!({ "secret_shares": 1, "secret_threshold": 1 });
    node.http("PUT", "sys/rotate/recovery/init", &cluster.root, &shares).ok();
    assert_contains_all(&redeem(&unused), &["400", "only their holders"]);
    assert_contains_all(&refusal(&node.config_path()), &["only their holders"]);
    wait_for_missing_keys(&cluster, false);
}

#[test]
fn a_secondary_without_recovery_keys_is_promoted_by_local_access() {
    let [mut a, b] = [(); 2].map(|()| {
        let mut site = prepare(1, "");
        site.nodes[0].start();
        assert_one_cluster(&mut site);
        site
    });
    let post = |site: &Cluster, token: &str, path: &str, body: Value| {
        site.nodes[0].http("POST", &format!("sys/replication/dr/{path}"), token, &body).ok()
    };
    let generate = |site: &Cluster, line| run_operator(&site.nodes[0], &site.nodes[0].config_path(), line);
    post(&a, &a.root, "primary/enable", json!({}));
    let made = post(&a, &a.root, "primary/secondary-token", json!({ "id": "far" }));
    post(&b, &b.root, "secondary/enable", json!({ "token": made["wrap_info"]["token"] }));
    poll_until("the secondary has the primary's data", 60, || {
        (b.nodes[0].get("sys/replication/dr/status", "").json()["data"]["state"] == "stream-wals").then_some(())
    });
    assert_contains_all(&generate(&a, "generate-root -dr-token").expect_err("a primary"), &["not a DR secondary"]);
    a.nodes[0].kill();
    generate(&b, "generate-root").expect_err("a secondary has no root token");
    post(&b, &generate(&b, "generate-root -dr-token").expect("a token"), "secondary/promote", json!({ "force": true }));
    b.active().get("secret/data/app", &a.root).ok();
}

#[test]
fn the_first_recovery_keys_wait_for_their_verification() {
    let cluster = start_self_initialized();
    let node = cluster.active();
    let wanted = json!({ "secret_shares": 3, "secret_threshold": 2, "require_verification": true });
    let made = node.http("PUT", "sys/rotate/recovery/init", &cluster.root, &wanted).ok()["data"].take();
    for number in 0..2 {
        assert_eq!(node.get("sys/seal-status", "").json()["t"], 0);
        let share = json!({ "key": made["keys"][number], "nonce": made["verification_nonce"] });
        node.http("PUT", "sys/rotate/recovery/verify", &cluster.root, &share).ok();
    }
    assert_eq!(node.get("sys/seal-status", "").json()["t"], 2);
}

/// Stops a writer even if the test fails.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

#[test]
fn emptied_nodes_without_a_node_id_replace_their_predecessors() {
    let mut cluster = prepare(3, "");
    cluster.nodes.iter().for_each(|node| edit_config(node, "node_id", "# node_id"));
    cluster.nodes.iter_mut().for_each(Node::start);
    assert_one_cluster(&mut cluster);
    let (active, token, stop) = (cluster.active_index(), cluster.root.clone(), AtomicBool::new(false));
    let client = Node::new("client", cluster.folder.path().join("client"), cluster.nodes[active].api, 0);
    let write = |number: &usize| {
        // A slow client leaves the processors to the servers.
        std::thread::sleep(std::time::Duration::from_millis(50));
        client.http("POST", &format!("secret/data/{number}"), &token, &json!({ "data": { "value": "kept" } })).status
            == 200
    };
    let written: Vec<usize> = std::thread::scope(|scope| {
        let writer = scope.spawn(|| (0..).take_while(|_| !stop.load(Ordering::SeqCst)).filter(write).collect());
        let guard = StopOnDrop(&stop);
        for number in [(active + 1) % 3, (active + 2) % 3] {
            let node = &mut cluster.nodes[number];
            let old_name = std::fs::read_to_string(node.data_dir().join("node-id")).expect("a name");
            node.kill();
            std::fs::remove_dir_all(node.data_dir()).expect("a folder");
            node.start();
            poll_until("the new node has replaced the old one", 60, || {
                let peers = cluster.peers();
                (peers.len() == 3 && peers.iter().all(|(name, _, votes)| *votes && *name != old_name)).then_some(())
            });
        }
        drop(guard);
        writer.join().expect("no panic")
    });
    assert!(cluster.put(active, "last", "kept") && !written.is_empty());
    cluster.nodes[active].kill();
    let successor = cluster.active_index();
    for number in written {
        assert_eq!(cluster.read(successor, &number.to_string()).as_deref(), Some("kept"), "{number}");
    }
}

#[test]
fn a_refused_certificate_stops_a_join() {
    let mut cluster = Cluster::prepare(2, &ExtraConfig::default());
    // The cluster port of each added listener follows its API port, where a joining node looks for it.
    let (port, ca) = cluster.add_tls_listener();
    let files = ["vault.crt", "vault.key"].map(|name| ca.with_file_name(name));
    let mutual = cluster.add_listener(&format!(
        "tls_cert_file = {:?}\ntls_key_file = {:?}\ntls_client_ca_file = {ca:?}\ntls_require_and_verify_client_cert = true",
        files[0], files[1]
    ));
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.init(1, 1);
    cluster.unseal_all();
    cluster.wait_for_voters(2);
    // A standby must pass the join on by itself.
    poll_until("the target is a standby", 60, || {
        let is_standby = cluster.active_index() == 1;
        if !is_standby {
            cluster.nodes[0].http("PUT", "sys/step-down", &cluster.root, &json!({}));
        }
        is_standby.then_some(())
    });

    let mut third = Cluster::prepare(1, &ExtraConfig::default());
    let node = &mut third.nodes[0];
    edit_config(node, "node_id = \"vault-1\"", "node_id = \"vault-3\"\n# target");
    let template = std::fs::read_to_string(node.config_path()).expect("a file");
    let restart = |node: &mut Node, port: u16, ca: &Path| {
        let target =
            format!("retry_join {{ leader_api_addr = \"https://127.0.0.1:{port}\" leader_ca_cert_file = {ca:?} }}");
        node.kill();
        std::fs::write(node.config_path(), template.replace("# target", &target)).expect("a file");
        std::fs::write(node.folder.join("output"), "").expect("a file");
        node.start();
    };
    let other_ca = TestCa::new("other CA").write_files(&node.folder.join("tls"), "other");
    for (port, ca, remedy) in [
        (port, &other_ca, "must contain the CA"),
        (port, &other_ca.with_file_name("missing.pem"), "correct the file's name"),
        (mutual, &ca, "leader_client_cert_file"),
    ] {
        restart(node, port, ca);
        let log = poll_until("the first attempt ends", 30, || Some(node.log()).filter(|log| log.contains("joining:")));
        assert_contains_all(&log, &["could not join through this retry_join target"]);
        assert_contains_all(&diagnose(node), &[remedy]);
        assert_eq!(node.get("sys/seal-status", "").json()["t"], 0, "{remedy}");
    }
    restart(node, port, &ca);
    cluster.unseal(node);
    cluster.wait_for_voters(3);
}

#[test]
fn a_node_joins_by_the_cluster_port_if_the_api_is_unreachable() {
    let mut cluster = Cluster::prepare(1, &ExtraConfig::default());
    let (closed, open) = (cluster.add_listener("tls_disable = true"), cluster.ports.next());
    edit_config(&cluster.nodes[0], &format!(":{closed}"), &format!(":{open}"));
    cluster.nodes[0].start();
    cluster.init(1, 1);
    cluster.unseal_all();
    let storage = format!("retry_join {{ leader_api_addr = \"https://127.0.0.1:{closed}\" }}");
    let mut second = Cluster::prepare(1, &ExtraConfig { storage, ..ExtraConfig::default() });
    edit_config(&second.nodes[0], "\"vault-1\"", "\"vault-2\"");
    second.nodes[0].start();
    cluster.unseal(&second.nodes[0]);
    cluster.wait_for_voters(2);
}
