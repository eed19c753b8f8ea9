//! Clusters that initialise themselves by `initialize` stanzas.

use std::process::{Command, Stdio};

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::support::cluster::STATIC_SEAL;
use crate::support::discovery::{Directory, Provider};
use crate::support::{Cluster, ExtraConfig, Node, assert_contains_all, bao, poll_until};

/// An audit device, a login for an operator, a secret, and an AppRole that may read it.
pub(super) const STANZAS: &str = r#"
initialize "setup" {
  request "audit" {
    operation = "update"
    path      = "sys/audit/out"
    data      = { type = "file", options = { file_path = "stdout" } }
  }
  request "kv" { operation = "update" path = "sys/mounts/secret" data = { type = "kv-v2" } }
  request "secret" {
    operation = "update"
    path      = "secret/data/app"
    data      = { options = { cas = 0 }, data = { value = "for the application" } }
  }
  request "approle" { operation = "update" path = "sys/auth/approle" data = { type = "approle" } }
  request "app-policy" {
    operation = "update"
    path      = "sys/policies/acl/app"
    data = { policy = <<POLICY
path "secret/data/app" { capabilities = ["read"] }
path "sys/rotate/recovery/init" { capabilities = ["update"] }
POLICY
    }
  }
  request "admin-policy" {
    operation = "update"
    path      = "sys/policies/acl/admin"
    data      = { policy = "path \"*\" { capabilities = [\"create\", \"read\", \"update\", \"list\", \"sudo\"] }" }
  }
}
initialize "roles" {
  request "app" { operation = "update" path = "auth/approle/role/app" data = { role_id = "app", token_policies = "app", token_ttl = 3600.0 } }
  request "app-secret" {
    operation = "update"
    path      = "auth/approle/role/app/custom-secret-id"
    data      = { secret_id = { eval_source = "env", eval_type = "string", env_var = "SECRET_ID", require_present = true } }
  }
  request "admin" {
    operation = "update"
    path      = "auth/approle/role/admin"
    data      = { role_id = "admin", token_policies = "admin", bind_secret_id = false, token_bound_cidrs = "127.0.0.0/8" }
  }
}
"#;

const SECRET_ID: &str = "secret-of-the-application";

/// A last request that fails until the file `late` exists in the node's folder.
const LATE: &str = r#"
initialize "late" {
  request "file" {
    operation = "update"
    path      = "secret/data/late"
    data      = { data = { value = { eval_source = "file", eval_type = "string", path = "late" } } }
  }
}
"#;

fn shape(more: &str) -> ExtraConfig {
    ExtraConfig { top: format!("{STATIC_SEAL}{STANZAS}{more}\n"), ..ExtraConfig::default() }
}

pub(super) fn prepare(count: usize, more: &str) -> Cluster {
    let mut cluster = Cluster::prepare(count, &shape(more));
    give_secret_id(&mut cluster);
    cluster
}

fn give_secret_id(cluster: &mut Cluster) {
    for node in &mut cluster.nodes {
        node.environment.push(("SECRET_ID".into(), SECRET_ID.into()));
    }
}

pub(super) fn edit_config(node: &Node, from: &str, to: &str) {
    let text = std::fs::read_to_string(node.config_path()).expect("a file");
    assert!(text.contains(from), "{from:?} is not in:\n{text}");
    std::fs::write(node.config_path(), text.replacen(from, to, 1)).expect("a file");
}

/// Waits until the node is not initialised for this reason.
#[track_caller]
pub(super) fn wait_for_reason(node: &Node, reason: &str) {
    poll_until(&format!("{} reports {reason:?}", node.name), 40, || {
        let health = node.get("sys/health", "");
        (health.status == 501 && health.json()["reason"].as_str()?.contains(reason)).then_some(())
    });
}

#[track_caller]
pub(super) fn log_in(node: &Node, role: &str) -> String {
    let body = json!({ "role_id": role, "secret_id": SECRET_ID });
    poll_until(&format!("{role} logs in at {}", node.name), 60, || {
        Some(node.http("POST", "auth/approle/login", "", &body).json()["auth"]["client_token"].as_str()?.to_string())
    })
}

/// Checks that all nodes form one cluster, which serves the application. Returns the cluster's id.
#[track_caller]
pub(super) fn assert_one_cluster(cluster: &mut Cluster) -> Value {
    cluster.root = log_in(&cluster.nodes[0], "admin");
    cluster.wait_for_voters(cluster.nodes.len());
    let id = cluster.active().get("sys/health", "").json()["cluster_id"].clone();
    for node in &cluster.nodes {
        let token = log_in(node, "app");
        let secret = poll_until("the secret is read", 30, || {
            Some(node.get("secret/data/app", &token)).filter(|answer| answer.status < 500)
        });
        assert_eq!(secret.ok()["data"]["data"]["value"], "for the application");
        assert_eq!(node.get("sys/health", "").json()["cluster_id"], id, "{}", node.name);
    }
    id
}

fn count_founders(cluster: &Cluster) -> usize {
    cluster.nodes.iter().map(|node| node.log().matches("has founded the cluster").count()).sum()
}

#[test]
fn three_nodes_with_written_addresses_form_one_cluster() {
    let mut cluster = prepare(3, "");
    cluster.nodes[2].start();
    cluster.nodes[0].start();
    wait_for_reason(&cluster.nodes[2], "1 of the addresses in retry_join do not answer");
    let by_hand = cluster.nodes[2].http("PUT", "sys/init", "", &json!({})).status_and_body();
    assert_contains_all(&by_hand, &["400", "initializes its cluster by itself"]);
    let target = json!({ "leader_api_addr": cluster.nodes[1].address(), "retry": true });
    let by_hand = cluster.nodes[2].http("PUT", "sys/storage/raft/join", "", &target).status_and_body();
    assert_contains_all(&by_hand, &["400", "finds its cluster by retry_join"]);
    cluster.nodes[1].start();
    let id = assert_one_cluster(&mut cluster);

    // A node with an empty disk waits for the others, and then joins their cluster.
    cluster.nodes.iter_mut().for_each(Node::kill);
    std::fs::remove_dir_all(cluster.nodes[0].data_dir()).expect("a folder");
    cluster.nodes[0].start();
    wait_for_reason(&cluster.nodes[0], "2 of the addresses in retry_join do not answer");
    cluster.nodes[1..].iter_mut().for_each(Node::start);
    assert_eq!(assert_one_cluster(&mut cluster), id);
    assert_eq!(count_founders(&cluster), 1);
}

/// A reload takes the stanzas, but not the addresses of the other nodes.
#[test]
fn a_reload_with_new_addresses_founds_no_cluster() {
    let mut cluster = prepare(2, "");
    for node in &mut cluster.nodes {
        let complete = std::fs::read_to_string(node.config_path()).expect("a file");
        edit_config(node, STANZAS, "");
        edit_config(node, "retry_join {", "# retry_join {");
        node.start();
        std::fs::write(node.config_path(), complete).expect("a file");
        node.signal(Signal::HUP);
        wait_for_reason(node, "retry_join has changed");
    }
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes.iter_mut().for_each(Node::start);
    assert_one_cluster(&mut cluster);
}

/// Starts and lists three nodes in this order.
fn form_cluster_by(provider: Provider, order: [usize; 3]) {
    let Some((mut cluster, directory)) = Directory::prepare(provider, 3, &shape("")) else {
        return;
    };
    for node in &mut cluster.nodes {
        node.environment.push(("HOLDFAST_BOOTSTRAP_EXPECT".into(), "3".into()));
    }
    give_secret_id(&mut cluster);
    for (started, number) in order.into_iter().enumerate() {
        if started > 0 {
            wait_for_reason(&cluster.nodes[order[0]], &format!("only {started} of 3 nodes answer"));
        }
        directory.publish(number);
        cluster.nodes[number].start();
    }
    assert_one_cluster(&mut cluster);
    assert_eq!(count_founders(&cluster), 1);
}

#[test]
fn three_nodes_form_one_cluster_by_dns() {
    form_cluster_by(Provider::Dns, [1, 2, 0]);
}

#[test]
fn three_nodes_form_one_cluster_by_kubernetes() {
    form_cluster_by(Provider::Kubernetes, [2, 1, 0]);
}

#[test]
fn three_nodes_form_one_cluster_by_aws() {
    form_cluster_by(Provider::Aws, [0, 2, 1]);
}

#[test]
fn more_nodes_than_expected_form_one_cluster_and_count_once() {
    let prepared = Directory::prepare(Provider::Dns, 4, &shape("bootstrap_expect = 2"));
    let (mut cluster, directory) = prepared.expect("DNS needs no program");
    give_secret_id(&mut cluster);
    // The first node is now at a written and at a discovered address.
    let written = format!("retry_join {{ leader_api_addr = {:?} }}\nretry_join {{", cluster.nodes[0].address());
    cluster.nodes.iter().for_each(|node| edit_config(node, "retry_join {", &written));
    directory.publish_all();
    cluster.nodes[0].start();
    wait_for_reason(&cluster.nodes[0], "only 1 of 2 nodes answer");
    for node in &mut cluster.nodes[1..] {
        node.spawn(&[&format!("-config={}", node.config_path().display())]);
    }
    assert_one_cluster(&mut cluster);
    assert_eq!(count_founders(&cluster), 1);
}

/// Starts the first of three nodes while the search also finds a running cluster with this seal. Returns that cluster's
/// node and the answer to its init.
fn start_beside_foreign_cluster(seal: &str, init: &Value) -> (Cluster, Node, Value) {
    let prepared = Directory::prepare(Provider::Dns, 4, &shape("bootstrap_expect = 3"));
    let (mut cluster, directory) = prepared.expect("DNS needs no program");
    give_secret_id(&mut cluster);
    let mut foreign = cluster.nodes.pop().expect("a node");
    edit_config(&foreign, &format!("{STATIC_SEAL}{STANZAS}"), seal);
    foreign.start();
    let made = foreign.http("PUT", "sys/init", "", init).ok();
    if let Some(share) = made["keys"].get(0) {
        foreign.http("PUT", "sys/unseal", "", &json!({ "key": share })).ok();
    }
    poll_until("the foreign cluster serves", 30, || (foreign.health() == 200).then_some(()));
    directory.publish_all();
    cluster.nodes[0].start();
    (cluster, foreign, made)
}

#[test]
fn the_shares_of_a_foreign_cluster_do_not_move_a_node_there() {
    let (mut cluster, mut foreign, made) =
        start_beside_foreign_cluster("", &json!({ "secret_shares": 1, "secret_threshold": 1 }));
    let node = &cluster.nodes[0];
    wait_for_reason(node, "a cluster exists already");
    poll_until("the challenge is refused", 40, || node.log().contains("that cluster has no auto-unseal").then_some(()));
    let status = node.http("PUT", "sys/unseal", "", &json!({ "key": made["keys"][0], "migrate": true })).ok();
    assert_eq!((&status["initialized"], &status["sealed"]), (&json!(false), &json!(true)));
    foreign.kill();
    cluster.nodes[1..].iter_mut().for_each(Node::start);
    assert_one_cluster(&mut cluster);
}

#[test]
fn a_foreign_cluster_that_is_gone_does_not_prevent_the_founding() {
    let init = json!({ "recovery_shares": 0, "recovery_threshold": 0 });
    let (mut cluster, mut foreign, _) = start_beside_foreign_cluster(&STATIC_SEAL.replace("abab", "cdcd"), &init);
    poll_until("the seal fails", 40, || cluster.nodes[0].log().contains("unseal failed, the KMS").then_some(()));
    foreign.kill();
    cluster.nodes[1..].iter_mut().for_each(Node::start);
    assert_one_cluster(&mut cluster);
}

#[test]
fn an_operator_can_remove_the_claim_of_a_lost_node() {
    let mut cluster = prepare(2, "");
    // A node without stanzas stores any claim.
    edit_config(&cluster.nodes[0], STANZAS, "# stanzas");
    cluster.nodes[0].start();
    let claim = json!({ "incarnation": "07", "node_id": "lost" });
    cluster.nodes[0].http("PUT", "sys/storage/raft/bootstrap/claim", "", &claim).ok();
    edit_config(&cluster.nodes[0], "# stanzas", STANZAS);
    cluster.nodes[0].signal(Signal::HUP);
    cluster.nodes[1].start();
    cluster.nodes.iter().for_each(|node| wait_for_reason(node, "the node \"lost\" may have founded the cluster"));
    cluster.nodes[0].wait_for_log(&["another node claims the founding"]);
    std::fs::remove_file(cluster.nodes[0].data_dir().join("founding")).expect("a file");
    assert_one_cluster(&mut cluster);
}

#[test]
fn no_root_token_stays_and_recovery_shares_need_sudo() {
    let mut cluster = prepare(1, "");
    cluster.nodes[0].start();
    let (node, admin) = (&cluster.nodes[0], log_in(&cluster.nodes[0], "admin"));
    let accessors = node.get("auth/token/accessors?list=true", &admin).ok();
    assert_eq!(accessors["data"]["keys"].as_array().map(Vec::len), Some(1), "only the operator has a token");
    node.wait_for_log(&["auth/approle/role/app/custom-secret-id", "the root token is revoked"]);
    assert!(!node.log().contains(SECRET_ID));

    let shares = json!({ "secret_shares": 3, "secret_threshold": 2 });
    for path in ["sys/rekey-recovery-key/init", "sys/rekey/init"] {
        assert_eq!(node.http("PUT", path, "", &shares).status, 400, "{path}");
    }
    let nonce = node.http("PUT", "sys/generate-root/attempt", "", &json!({})).ok()["nonce"].clone();
    let guess = json!({ "nonce": nonce, "key": "ab".repeat(32) });
    let refused = node.http("PUT", "sys/generate-root/update", "", &guess).status_and_body();
    assert_contains_all(&refused, &["400", "no recovery keys yet"]);
    assert_eq!(node.http("PUT", "sys/rotate/recovery/init", &log_in(node, "app"), &shares).status, 403);
    let made = node.http("PUT", "sys/rotate/recovery/init", &admin, &shares).ok();
    assert_eq!(made["data"]["keys"].as_array().map(Vec::len), Some(3));
}

#[test]
fn a_failed_request_is_reported_and_repeated() {
    let wrong = "initialize \"last\" { request \"typo\" { operation = \"update\" path = \"sys/nothing\" } }";
    let mut cluster = prepare(1, &format!("{LATE}{wrong}"));
    let node = &mut cluster.nodes[0];
    node.start();
    wait_for_reason(node, "initialize \"late\": request \"file\" failed");
    poll_until("the log has the cause", 10, || node.log().contains("No such file").then_some(()));
    let login = json!({ "role_id": "app", "secret_id": SECRET_ID });
    for path in ["auth/approle/login", "sys/storage/raft/bootstrap/challenge"] {
        assert_contains_all(&node.http("POST", path, "", &login).status_and_body(), &["503", "has not finished"]);
    }

    // The earlier requests would fail if they ran again.
    node.kill();
    std::fs::write(node.folder.join("late"), "from a file").expect("a file");
    node.start();
    wait_for_reason(node, "request \"typo\" failed");
    edit_config(node, "\"update\" path = \"sys/nothing\"", "\"read\" path = \"sys/mounts\"");
    node.signal(Signal::HUP);
    assert_one_cluster(&mut cluster);
    assert_eq!(cluster.read(0, "late").as_deref(), Some("from a file"));
}

#[test]
fn a_cluster_does_not_serve_if_all_requests_are_left_out() {
    let mut cluster = prepare(1, "");
    let node = &mut cluster.nodes[0];
    let stanzas = ["initialize \"setup\" {", "initialize \"roles\" {"];
    stanzas.iter().for_each(|start| edit_config(node, start, &format!("{start} when = false")));
    node.start();
    wait_for_reason(node, "all requests are left out");
    stanzas.iter().for_each(|start| edit_config(node, &format!("{start} when = false"), start));
    node.signal(Signal::HUP);
    assert_one_cluster(&mut cluster);
}

#[test]
fn nodes_start_again_if_the_unfinished_founder_loses_its_disk() {
    let mut cluster = prepare(3, LATE);
    cluster.nodes.iter_mut().for_each(Node::start);
    let has_founded = |node: &Node| node.log().contains("has founded the cluster");
    let founder = poll_until("a founder", 40, || cluster.nodes.iter().position(has_founded));
    wait_for_reason(&cluster.nodes[founder], "request \"file\" failed");
    cluster.nodes[founder].kill();
    std::fs::remove_dir_all(cluster.nodes[founder].data_dir()).expect("a folder");
    for node in &cluster.nodes {
        std::fs::write(node.folder.join("late"), "there").expect("a file");
    }
    cluster.nodes[founder].start();
    assert_one_cluster(&mut cluster);
}

/// A cluster that served with its founder alone could be lost with one disk, and then be founded again.
#[test]
fn the_cluster_serves_only_with_a_majority_of_its_nodes() {
    let mut cluster = prepare(3, "");
    // These nodes accept the claim, but cannot join.
    for node in &cluster.nodes[1..] {
        edit_config(node, STANZAS, "");
        edit_config(node, "\"abab", "\"cdcd");
    }
    cluster.nodes.iter_mut().for_each(Node::start);
    wait_for_reason(&cluster.nodes[0], "serves when more nodes have joined: 1 missing");
    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    wait_for_reason(&cluster.nodes[0], "serves when more nodes have joined: 1 missing");
    let login = cluster.nodes[0].http("POST", "auth/approle/login", "", &json!({ "role_id": "admin" }));
    assert_contains_all(&login.status_and_body(), &["503", "has not finished"]);

    cluster.nodes[1].kill();
    edit_config(&cluster.nodes[1], "\"cdcd", "\"abab");
    cluster.nodes[1].start();
    cluster.root = log_in(&cluster.nodes[1], "admin");
    assert_eq!(cluster.peers().iter().filter(|(_, _, votes)| *votes).count(), 2);
}

#[test]
fn a_non_voter_founds_nothing_and_counts_for_the_majority() {
    let mut cluster = prepare(2, "");
    edit_config(&cluster.nodes[0], "performance_multiplier", "retry_join_as_non_voter = true\nperformance_multiplier");
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.root = log_in(&cluster.nodes[0], "admin");
    let mut peers = cluster.peers();
    peers.sort();
    assert_eq!(peers, [("vault-1".into(), false, false), ("vault-2".into(), true, true)]);
}

/// OpenBao stands for an older release, which does not know the question either.
#[test]
fn a_server_that_may_have_a_cluster_prevents_the_founding() {
    needs!("bao");
    let other = prepare_fixture();
    let _server = start_openbao(&other.nodes[0]);
    assert_values_of_fixture(&other.nodes[0]);
    let mut cluster = prepare(2, "bootstrap_expect = 2");
    let written = format!("retry_join {{ leader_api_addr = {:?} }}\nretry_join {{", other.nodes[0].address());
    cluster.nodes.iter().for_each(|node| edit_config(node, "retry_join {", &written));
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.nodes.iter().for_each(|node| wait_for_reason(node, "does not say whether it has a cluster"));
    assert_eq!(count_founders(&cluster), 0);
}

#[test]
fn a_claim_outlives_a_restart_and_has_limits() {
    let mut cluster = Cluster::start(1, &ExtraConfig::default());
    let claim = |node: &Node, body: Value| node.http("PUT", "sys/storage/raft/bootstrap/claim", "", &body);
    let (node, name) = (&mut cluster.nodes[0], json!({ "incarnation": "07", "node_id": "other" }));
    claim(node, name.clone()).ok();
    node.kill();
    node.start();
    assert_eq!(claim(node, json!({})).ok()["claimants"], json!([name]));
    assert_eq!(claim(node, json!({ "node_id": "half" })).status, 400);
    assert_eq!(claim(node, json!({ "incarnation": "07", "node_id": "n".repeat(129) })).status, 400);
    let accepted = |number: &usize| claim(node, json!({ "incarnation": "08", "node_id": number.to_string() })).status;
    assert_eq!((0..130).filter(|number| accepted(number) == 200).count(), 127);
    cluster.init(1, 1);
    assert_eq!(claim(&cluster.nodes[0], name).ok(), json!({ "state": "has_cluster" }));
}

#[test]
fn unusable_stanzas_must_be_removed_before_a_manual_init() {
    let mut cluster = Cluster::start(1, &ExtraConfig { top: STANZAS.into(), ..ExtraConfig::default() });
    wait_for_reason(&cluster.nodes[0], "the initialize stanzas are not usable");
    cluster.nodes[0].wait_for_log(&["needs a seal stanza"]);
    let node = &mut cluster.nodes[0];
    let refused = node.http("PUT", "sys/init", "", &json!({ "secret_shares": 1, "secret_threshold": 1 }));
    assert_contains_all(&refused.status_and_body(), &["400", "remove the initialize stanzas"]);
    node.kill();
    edit_config(node, STANZAS, "");
    node.start();
    cluster.init(1, 1);
    cluster.unseal_all();
    assert_eq!(cluster.active().get("sys/health/ready", "").status, 200);
}

/// Writes a configuration with the stanzas of the fixture, and the sources of their values.
fn prepare_fixture() -> Cluster {
    let mut cluster = Cluster::prepare(1, &ExtraConfig::default());
    let node = &mut cluster.nodes[0];
    let listener = format!("listener \"tcp\" {{ address = \"127.0.0.1:{}\" tls_disable = true }}", node.api);
    let stanzas = include_str!("../fixtures/initialize.hcl");
    let text = format!("storage \"inmem\" {{}}\ndisable_mlock = true\n{listener}\n{STATIC_SEAL}{stanzas}");
    std::fs::write(node.config_path(), text).expect("a file");
    std::fs::write(node.folder.join("password"), "from a file").expect("a file");
    node.environment = vec![("NUMBER".into(), "7".into()), ("FRACTION".into(), "1.5".into())];
    cluster
}

fn assert_values_of_fixture(node: &Node) {
    let values = poll_until("the last request is done", 60, || {
        let login = node.http("POST", "auth/userpass/login/app", "", &json!({ "password": "from a file" })).json();
        Some(node.get("secret/values", login["auth"]["client_token"].as_str()?)).filter(|answer| answer.status == 200)
    });
    let expected = json!({
        "text": "7", "number": 7, "list": ["7"], "missing": "", "nested": { "fraction": 1.5 }, "users": ["app"],
        "filled": "HELLO auth/userpass/users/app",
    });
    assert_eq!(values.json()["data"], expected);
}

#[test]
fn values_come_from_all_sources() {
    let mut cluster = prepare_fixture();
    cluster.nodes[0].start();
    assert_values_of_fixture(&cluster.nodes[0]);
}

struct OpenBao(std::process::Child);

impl Drop for OpenBao {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Starts OpenBao with the configuration and the environment of a node of [`prepare_fixture`].
fn start_openbao(node: &Node) -> OpenBao {
    edit_config(node, "disable_mlock = true", "");
    let mut command = Command::new(bao::binary());
    command.args(["server", "-config=vault.hcl"]).current_dir(&node.folder).stdout(Stdio::null());
    command.env_clear().env("HOME", &node.folder).envs(node.environment.iter().cloned());
    OpenBao(command.spawn().expect("it starts"))
}

#[test]
fn openbao_gives_the_same_values() {
    needs!("bao");
    let cluster = prepare_fixture();
    let _server = start_openbao(&cluster.nodes[0]);
    assert_values_of_fixture(&cluster.nodes[0]);
}

#[test]
fn requests_set_up_a_namespace() {
    let team = r#"
initialize "team" {
  request "namespace" { operation = "update" path = "sys/namespaces/team" }
  request "approle" { operation = "update" path = "team/sys/auth/approle" data = { type = "approle" } }
  request "role" {
    operation = "update"
    path      = "auth/approle/role/of-team"
    headers   = { "X-Vault-Namespace" = ["team"] }
    data      = { token_policies = "app" }
  }
}
"#;
    let mut cluster = prepare(1, team);
    cluster.nodes[0].start();
    let node = &cluster.nodes[0];
    let admin = log_in(node, "admin");
    let status = |prefix: &str| node.get(&format!("{prefix}auth/approle/role/of-team"), &admin).status;
    assert_eq!(["team/", ""].map(status), [200, 404]);
    // Only the root has this policy.
    poll_until("the node warns", 30, || node.log().contains("no request creates the policy").then_some(()));
}
