//! `server -restore=FILE -rehearsal` beside production.

use std::io::{BufRead, BufReader};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::{Arc, Mutex};

use rustix::process::Signal;
use serde_json::{Value, json};

use super::copies::save_snapshot;
use crate::engines::database::{CREATE, Postgres};
use crate::replication::operator_commands::{connected, wait_in_step};
use crate::support::cloud::{Moto, TransitServer, serve};
use crate::support::listener::connections;
use crate::support::{Cluster, ExtraConfig, Node, assert_contains_all, poll_until, tested_program};

/// A path that only the clients of the rehearsal ask for.
const ONLY_REHEARSED: &str = "secret/data/only-rehearsed";

fn spawn_rehearsal(node: &mut Node, snapshot: &Path) {
    let config = format!("-config={}", node.config_path().display());
    node.spawn(&[&config, &format!("-restore={}", snapshot.display()), "-rehearsal"]);
}

#[track_caller]
fn write(cluster: &Cluster, path: &str, body: Value) -> Value {
    cluster.active().http("POST", path, &cluster.root, &body).ok()
}

fn wait_until_active(node: &Node) {
    poll_until("the rehearsal serves", 30, || (node.health() == 200).then_some(()));
}

/// Returns the text that audit devices send to this port.
fn start_collector(port: u16) -> Arc<Mutex<String>> {
    let (listener, text) = (TcpListener::bind(("127.0.0.1", port)).expect("a port"), Arc::<Mutex<String>>::default());
    let collected = Arc::clone(&text);
    let streams = connections(listener);
    std::thread::spawn(move || {
        for stream in streams {
            let (text, lines) = (Arc::clone(&text), BufReader::new(stream).lines().map_while(Result::ok));
            std::thread::spawn(move || lines.for_each(|line| text.lock().expect("a lock").push_str(&line)));
        }
    });
    collected
}

#[test]
fn a_rehearsal_changes_nothing_outside() {
    needs!("bao", "moto_server", "postgresql");
    let (mut production, second_site) = connected(&tested_program(), 1, &ExtraConfig::default());
    let (postgres, moto) = (Postgres::start(), Moto::start(production.ports.next(), production.folder.path()));
    let (audit_port, root) = (production.ports.next(), production.root.clone());
    let collected = start_collector(audit_port);
    let mut rehearsal = production.prepare_extra_node("spare", "");
    let set = |path: &str, body: Value| write(&production, path, body);
    set("sys/audit/socket", json!({ "type": "socket", "options": { "address": format!("127.0.0.1:{audit_port}") } }));
    set("sys/mounts/database", json!({ "type": "database" }));
    let url = format!("postgresql://root:first@127.0.0.1:{}/postgres", postgres.port);
    let plugin = "postgresql-database-plugin";
    set("database/config/main", json!({ "plugin_name": plugin, "connection_url": url, "allowed_roles": "*" }));
    set("database/roles/app", json!({ "db_name": "main", "creation_statements": CREATE, "default_ttl": "20s" }));
    postgres.sql("root", "first", "CREATE ROLE fixed LOGIN").expect("a user");
    set("database/static-roles/fixed", json!({ "db_name": "main", "username": "fixed", "rotation_period": "20s" }));
    let schedule = "sys/storage/raft/snapshot-auto/config/offsite";
    moto.call_s3("PUT", "/backups").ok();
    set(
        schedule,
        json!({
            "interval": "2s", "retain": 2, "path_prefix": "before", "storage_type": "aws-s3", "aws_s3_bucket": "backups",
            "aws_s3_region": "us-east-1", "aws_s3_endpoint": format!("http://127.0.0.1:{}", moto.port),
            "aws_access_key_id": "test", "aws_secret_access_key": "test-secret",
        }),
    );
    let objects = |prefix: &str| moto.call_s3("GET", &format!("/backups?list-type=2&prefix={prefix}")).text();
    poll_until("a backup", 60, || objects("before").contains("<Key>").then_some(()));
    let lease = production.active().get("database/creds/app", &root).ok();
    let snapshot = save_snapshot(&production);

    // From here on, only the snapshot asks for the revocation, the rotation and backups under the first prefix.
    set("sys/leases/renew", json!({ "lease_id": lease["lease_id"], "increment": "1h" }));
    set("database/static-roles/fixed", json!({ "db_name": "main", "username": "fixed", "rotation_period": "1h" }));
    set(schedule, json!({ "path_prefix": "after" }));
    poll_until("a backup under the new prefix", 60, || objects("after").contains("<Key>").then_some(()));
    let observe = || {
        let users =
            postgres.sql("root", "first", "SELECT rolname, rolpassword, rolvaliduntil FROM pg_authid ORDER BY 1");
        let site = second_site.nodes[0].get("sys/replication/dr/status", "").json()["data"].take();
        (users.expect("the users"), objects("before"), site["mode"].clone(), site["cluster_id"].clone())
    };
    let before = observe();

    spawn_rehearsal(&mut rehearsal, &snapshot);
    rehearsal.wait_for_api();
    production.unseal(&rehearsal);
    wait_until_active(&rehearsal);
    assert_eq!(rehearsal.get(ONLY_REHEARSED, &root).status, 404);
    rehearsal.kill();
    rehearsal.start();
    production.unseal(&rehearsal);
    wait_until_active(&rehearsal);
    for (method, path, body) in [
        ("GET", "database/creds/app", Value::Null),
        ("POST", "database/rotate-role/fixed", json!({})),
        ("POST", "sys/leases/revoke", json!({ "lease_id": lease["lease_id"] })),
        ("POST", "sys/replication/dr/primary/enable", json!({})),
        ("DELETE", "sys/mounts/database", Value::Null),
    ] {
        assert_contains_all(&rehearsal.http(method, path, &root, &body).status_and_body(), &["400", "is a rehearsal"]);
    }
    // The rehearsal runs for the whole life of another lease.
    production.active().get("database/creds/app", &root).ok();
    poll_until("production revokes the later lease", 90, || (postgres.made("first") == "1").then_some(()));
    assert_eq!(rehearsal.get(ONLY_REHEARSED, &root).status, 404);

    assert!(production.put(0, "last", "kept"));
    wait_in_step(&second_site, &production);
    assert_eq!(observe(), before);
    poll_until("the last entry", 30, || collected.lock().expect("a lock").contains("secret/data/last").then_some(()));
    assert!(!collected.lock().expect("a lock").contains(ONLY_REHEARSED));
}

#[test]
fn a_rehearsal_serves_reads_and_logins_and_leaves_the_files_of_production() {
    let shared = tempfile::tempdir().expect("a folder");
    let top = format!(
        "pid_file = \"{0}/pid\"\nnode_key_path = \"{0}/key\"\nlog_file = \"{0}/server.log\"\n\
         audit \"file\" \"main\" {{ options {{ file_path = \"{0}/audit.log\" }} }}",
        shared.path().display()
    );
    let mut production = Cluster::start_ready_with(1, &ExtraConfig { top, ..ExtraConfig::default() });
    let (root, github) = (production.root.clone(), production.ports.next());
    serve(github, |request| match &request.line {
        line if line.contains("/user/orgs") => (200, json!([{ "login": "shop", "id": 7 }])),
        line if line.contains("/user/teams") => (200, json!([])),
        _ => (200, json!({ "login": "ada", "id": 1 })),
    });
    write(&production, "sys/auth/github", json!({ "type": "github" }));
    let url = format!("http://127.0.0.1:{github}/");
    write(&production, "auth/github/config", json!({ "organization": "shop", "organization_id": 7, "base_url": url }));
    write(&production, "sys/mounts/transit", json!({ "type": "transit" }));
    let encrypted = write(&production, "transit/encrypt/app", json!({ "plaintext": "a2VwdA==" }));
    assert!(production.put(0, "app", "then"));
    let snapshot = save_snapshot(&production);
    let read = |name: &str| std::fs::read(shared.path().join(name)).expect("a file");
    let before = ["pid", "key"].map(read);

    let mut rehearsal = production.prepare_extra_node("spare", "");
    spawn_rehearsal(&mut rehearsal, &snapshot);
    rehearsal.wait_for_api();
    production.unseal(&rehearsal);
    wait_until_active(&rehearsal);
    rehearsal.signal(Signal::HUP);
    poll_until("the reload", 30, || rehearsal.log().contains("reload triggered").then_some(()));
    assert_eq!(rehearsal.get("secret/data/app", &root).ok()["data"]["data"]["value"], "then");
    let post = |path: &str, token: &str, body: Value| rehearsal.http("POST", path, token, &body);
    assert!(post("auth/github/login", "", json!({ "token": "t" })).ok()["auth"]["client_token"].is_string());
    let batch = post("auth/token/create-orphan", &root, json!({ "type": "batch", "policies": ["default"] })).ok();
    let batch = batch["auth"]["client_token"].as_str().expect("a token");
    assert_eq!(
        [&rehearsal, production.active()].map(|node| node.get("auth/token/lookup-self", batch).status),
        [200, 403]
    );
    let ciphertext = json!({ "ciphertext": encrypted["data"]["ciphertext"] });
    assert_eq!(post("transit/decrypt/app", &root, ciphertext).ok()["data"]["plaintext"], "a2VwdA==");
    for refused in [
        post(ONLY_REHEARSED, &root, json!({ "data": { "value": "lost" } })),
        post("sys/storage/raft/bootstrap/challenge", "", json!({})),
    ] {
        assert_contains_all(&refused.status_and_body(), &["400", "is a rehearsal"]);
    }
    assert!(TcpStream::connect(("127.0.0.1", rehearsal.cluster)).is_err(), "it has no cluster port");
    assert_eq!(rehearsal.get("sys/seal-status", "").json()["rehearsal"], true);
    assert_contains_all(&rehearsal.get("sys/health/ready", "").status_and_body(), &["503", "is a rehearsal"]);
    rehearsal.terminate();

    assert_eq!(["pid", "key"].map(read), before);
    assert!(["audit.log", "server.log"].map(read).iter().all(|log| !String::from_utf8_lossy(log).contains("rehears")));
    let audited = std::fs::read_to_string(rehearsal.data_dir().join("rehearsal-audit.log")).expect("a file");
    assert_contains_all(&audited, &[ONLY_REHEARSED]);
}

#[test]
fn a_rehearsal_issues_no_credential() {
    let mut production = Cluster::start_ready(1);
    let set = |path: &str, body: Value| write(&production, path, body);
    for engine in ["ssh", "pki", "transit", "totp"] {
        set(&format!("sys/mounts/{engine}"), json!({ "type": engine }));
    }
    let public_key = set("ssh/config/ca", json!({ "key_type": "ssh-ed25519" }))["data"]["public_key"].take();
    set("ssh/roles/all", json!({ "key_type": "ca", "allow_user_certificates": true, "allowed_users": "*" }));
    set("pki/root/generate/internal", json!({ "common_name": "ca", "key_type": "ec", "ttl": "48h" }));
    set("pki/roles/all", json!({ "allow_any_name": true, "no_store": true, "key_type": "ec", "ttl": "1h" }));
    set("transit/keys/app", json!({ "type": "ed25519" }));
    set("totp/keys/app", json!({ "generate": true, "issuer": "shop", "account_name": "app" }));
    set("identity/oidc/key/app", json!({ "allowed_client_ids": "*", "algorithm": "EdDSA" }));
    set("identity/oidc/role/app", json!({ "key": "app" }));
    set("sys/policies/acl/all", json!({ "policy": r#"path "*" { capabilities = ["read", "update"] }"# }));
    set("sys/auth/userpass", json!({ "type": "userpass" }));
    set("auth/userpass/users/left", json!({ "password": "p", "policies": "all" }));
    let token = set("auth/userpass/login/left", json!({ "password": "p" }))["auth"]["client_token"].take();
    let token = token.as_str().expect("a token");
    let signed = set("transit/sign/app", json!({ "input": "YQ==" }))["data"]["signature"].take();
    let snapshot = save_snapshot(&production);

    let mut rehearsal = production.prepare_extra_node("spare", "");
    spawn_rehearsal(&mut rehearsal, &snapshot);
    rehearsal.wait_for_api();
    production.unseal(&rehearsal);
    wait_until_active(&rehearsal);
    for (method, path, body) in [
        ("POST", "ssh/sign/all", json!({ "public_key": public_key, "valid_principals": "root" })),
        ("POST", "pki/issue/all", json!({ "common_name": "shop.test" })),
        ("POST", "transit/sign/app", json!({ "input": "YQ==" })),
        ("POST", "transit/hmac/app", json!({ "input": "YQ==" })),
        ("GET", "totp/code/app", Value::Null),
        ("GET", "pki/crl/rotate", Value::Null),
        ("GET", "identity/oidc/token/app", Value::Null),
    ] {
        production.active().http(method, path, token, &body).ok();
        assert_contains_all(&rehearsal.http(method, path, token, &body).status_and_body(), &["400", "is a rehearsal"]);
    }
    assert_contains_all(&rehearsal.get("pki/ocsp/MAA=", "").status_and_body(), &["400", "is a rehearsal"]);
    let verified =
        rehearsal.http("POST", "transit/verify/app", token, &json!({ "input": "YQ==", "signature": signed }));
    assert_eq!(verified.ok()["data"]["valid"], true);
}

#[test]
fn a_rehearsal_reaches_its_seal() {
    needs!("bao");
    let mut production = Cluster::prepare(1, &ExtraConfig::default());
    let kms = TransitServer::start(&mut production.ports, production.folder.path());
    kms.call("POST", "transit/keys/unseal", &json!({})).ok();
    let (port, token, file) = (kms.port, kms.create_seal_token("unseal"), production.nodes[0].config_path());
    let seal = format!(
        "seal \"transit\" {{\n address = \"http://127.0.0.1:{port}\"\n token = \"{token}\"\n key_name = \"unseal\"\n \
         mount_path = \"transit/\"\n}}\n"
    );
    std::fs::write(&file, std::fs::read_to_string(&file).expect("a file") + &seal).expect("a file");
    production.nodes[0].start();
    let keys =
        production.nodes[0].http("PUT", "sys/init", "", &json!({ "recovery_shares": 1, "recovery_threshold": 1 }));
    production.root = keys.ok()["root_token"].as_str().expect("a token").into();
    let mut rehearsal = production.prepare_extra_node("spare", "");
    spawn_rehearsal(&mut rehearsal, &save_snapshot(&production));
    wait_until_active(&rehearsal);
    rehearsal.get("sys/mounts", &production.root).ok();
}

#[test]
fn a_real_node_cannot_become_a_rehearsal() {
    let mut production = Cluster::start_ready(1);
    let snapshot = save_snapshot(&production);
    let node = &mut production.nodes[0];
    node.kill();
    spawn_rehearsal(node, &snapshot);
    assert!(!node.wait_for_exit(30).success());
    assert_contains_all(&node.log(), &["has the data of a real node"]);
    node.start();
    production.unseal_all();
    poll_until("it takes writes", 30, || production.put(0, "app", "kept").then_some(()));
}

#[test]
fn a_used_directory_refuses_another_snapshot() {
    let mut production = Cluster::start_ready(1);
    let (mut rehearsal, snapshot) = (production.prepare_extra_node("spare", ""), save_snapshot(&production));
    for _ in 0..2 {
        spawn_rehearsal(&mut rehearsal, &snapshot);
        rehearsal.wait_for_api();
        rehearsal.kill();
    }
    std::fs::write(&snapshot, "a broken backup").expect("a file");
    spawn_rehearsal(&mut rehearsal, &snapshot);
    assert!(!rehearsal.wait_for_exit(30).success());
    assert_contains_all(&rehearsal.log(), &["has the rehearsal of another snapshot"]);
}
