//! Auto-unseal with the transit engine of OpenBao. OpenBao's own seal stanzas must work here too.

use std::process::{Command, Stdio};

use serde_json::{Value, json};

use super::{SEAL, all_open, failing_init, init, restart_all, started};
use crate::support::cloud::{Relay, TransitServer};
use crate::support::ports::Ports;
use crate::support::{assert_contains_all, bao, call, poll_until};

pub(super) fn stanza(address: &str, token: &str, key: &str) -> String {
    format!(
        "seal \"transit\" {{\n  address = \"{address}\"\n  token = \"{token}\"\n  mount_path = \"transit/\"\n  key_name = \"{key}\"\n}}"
    )
}

#[test]
fn the_transit_engine_unseals_and_nodes_wait_during_its_outage() {
    needs!("bao");
    let (mut ports, folder) = (Ports::reserve(), tempfile::tempdir().expect("a folder"));
    let server = TransitServer::start(&mut ports, folder.path());
    let relay = Relay::start(ports.next(), server.port);
    server.call("POST", "transit/keys/unseal", &json!({})).ok();
    let token = server.create_seal_token("unseal");
    let mut cluster = started(3, &stanza(&relay.address(), &token, "unseal"), &[]);
    init(&mut cluster);
    assert!(cluster.put(0, "app", "kept"));
    restart_all(&mut cluster);
    all_open(&cluster);

    relay.cut();
    restart_all(&mut cluster);
    for node in &cluster.nodes {
        let status = poll_until("the node reports why it is sealed", 30, || {
            let status = node.get("sys/seal-status", "").json();
            status["unseal_error"].is_string().then_some(status)
        });
        assert_eq!((&status["unseal_remedy"], node.health()), (&json!("passing"), 503), "{status}");
    }
    relay.reconnect();
    all_open(&cluster);

    // After a rotation, the nodes soon wrap with the new version, so that the old one can be deleted.
    server.call("POST", "transit/keys/unseal/rotate", &Value::Null);
    let active = cluster.active_index();
    cluster.nodes[active].signal(rustix::process::Signal::HUP);
    poll_until("the new version wraps", 60, || {
        let status = cluster.nodes[active].get("sys/seal-backend-status", "").json();
        (status["backends"][0]["key_id"] == "transit/unseal:v2").then_some(())
    });
    server.call("POST", "transit/keys/unseal/config", &json!({ "min_decryption_version": 2 })).ok();
    restart_all(&mut cluster);
    all_open(&cluster);
    poll_until("the data is there", 20, || (cluster.read(1, "app").as_deref() == Some("kept")).then_some(()));

    // The token is revoked, so an operator must configure another one.
    server.call("POST", "auth/token/revoke", &json!({ "token": token })).ok();
    cluster.nodes[active].kill();
    cluster.nodes[active].start();
    let status = poll_until("the node reports why it is sealed", 30, || {
        let status = cluster.nodes[active].get("sys/seal-status", "").json();
        status["unseal_error"].is_string().then_some(status)
    });
    assert_contains_all(
        status["unseal_error"].as_str().unwrap_or_default(),
        &["permission denied", "its token has expired"],
    );
    assert_eq!(status["unseal_remedy"], "person");
}

#[test]
fn a_failed_renewal_of_the_token_is_repeated_in_time() {
    needs!("bao");
    let (mut ports, folder) = (Ports::reserve(), tempfile::tempdir().expect("a folder"));
    let server = TransitServer::start(&mut ports, folder.path());
    let relay = Relay::start(ports.next(), server.port);
    server.call("POST", "transit/keys/unseal", &json!({})).ok();
    server.create_seal_token("unseal");
    let short = json!({ "policies": ["unseal"], "period": "50s", "no_parent": true });
    let token = server.call("POST", "auth/token/create", &short).ok()["auth"]["client_token"].take();
    let renewed = || server.call("POST", "auth/token/lookup", &json!({ "token": token })).ok()["data"].take();
    let mut cluster = started(1, &stanza(&relay.address(), token.as_str().expect("a token"), "unseal"), &[]);
    poll_until("a renewal by the sealed node", 30, || renewed()["last_renewal_time"].as_u64());
    init(&mut cluster);
    let node = &cluster.nodes[0];

    relay.cut();
    node.signal(rustix::process::Signal::HUP);
    poll_until("the check fails", 30, || {
        (node.get("sys/seal-backend-status", "").json()["healthy"] == false).then_some(())
    });
    let before = renewed()["last_renewal_time"].take();
    relay.reconnect();
    poll_until("the next renewal", 45, || (renewed()["last_renewal_time"] != before).then_some(()));
}

#[test]
fn a_mistyped_name_creates_no_key() {
    needs!("bao");
    let (mut ports, folder) = (Ports::reserve(), tempfile::tempdir().expect("a folder"));
    let server = TransitServer::start(&mut ports, folder.path());
    server.call("POST", "transit/keys/unseal", &json!({})).ok();
    // Use the root token, which is allowed to create keys.
    let cluster = started(1, &stanza(&format!("http://127.0.0.1:{}", server.port), &server.root, "unseall"), &[]);
    let said = failing_init(&cluster.nodes[0]);
    assert_contains_all(
        &said,
        &["400 ", "transit/unseall", "there is no key with this name", "key_name and mount_path"],
    );
    assert_eq!(server.call("LIST", "transit/keys", &Value::Null).ok()["data"]["keys"], json!(["unseal"]));
}

#[test]
fn openbaos_static_seal_stanza_works_here() {
    needs!("bao");
    let (mut ports, folder) = (Ports::reserve(), tempfile::tempdir().expect("a folder"));
    let (port, cluster_port) = (ports.next(), ports.next());
    let file = folder.path().join("peer.hcl");
    let text = format!(
        "storage \"inmem\" {{}}\nlistener \"tcp\" {{\n  address = \"127.0.0.1:{port}\"\n  tls_disable = true\n}}\napi_addr = \
         \"http://127.0.0.1:{port}\"\ncluster_addr = \"http://127.0.0.1:{cluster_port}\"\n{SEAL}\n"
    );
    std::fs::write(&file, text).expect("a file");
    let mut command = Command::new(bao::binary());
    command.env_clear().env("PATH", "/usr/bin:/bin").env("HOME", folder.path()).current_dir(folder.path());
    command.arg("server").arg(format!("-config={}", file.display()));
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    let mut peer = command.spawn().expect("the peer starts");
    let wanted = json!({ "recovery_shares": 3, "recovery_threshold": 2 }).to_string();
    let theirs = poll_until("the peer is initialised", 60, || {
        call(port, "PUT", "sys/init", &[], wanted.as_bytes()).ok().filter(|answer| answer.status == 200)
    });
    let _ = peer.kill();
    let _ = peer.wait();

    let cluster = started(1, SEAL, &[]);
    let own = call(cluster.nodes[0].api, "PUT", "sys/init", &[], wanted.as_bytes()).expect("an answer").ok();
    let theirs = theirs.json();
    let names = |answer: &Value| answer.as_object().expect("an object").keys().cloned().collect::<Vec<_>>();
    assert_eq!(names(&own), names(&theirs));
    for list in ["keys", "keys_base64", "recovery_keys", "recovery_keys_base64"] {
        let count = |answer: &Value| answer[list].as_array().map(Vec::len);
        assert_eq!(count(&own), count(&theirs), "{list}");
    }
}

#[test]
fn a_recreated_key_does_not_replace_the_seal_and_a_moved_one_unseals() {
    needs!("bao");
    let (mut ports, folder) = (Ports::reserve(), tempfile::tempdir().expect("a folder"));
    let server = TransitServer::start(&mut ports, folder.path());
    for path in ["transit/keys/unseal", "transit/keys/unseal/rotate"] {
        server.call("POST", path, &json!({})).ok();
    }
    let mut cluster = started(1, &stanza(&format!("http://127.0.0.1:{}", server.port), &server.root, "unseal"), &[]);
    init(&mut cluster);
    server.call("POST", "sys/remount", &json!({ "from": "transit", "to": "moved" })).ok();
    poll_until("the move", 60, || (server.call("GET", "moved/keys/unseal", &Value::Null).status == 200).then_some(()));
    server.call("POST", "sys/mounts/transit", &json!({ "type": "transit" })).ok();
    server.call("POST", "transit/keys/unseal", &json!({})).ok();
    cluster.nodes[0].signal(rustix::process::Signal::HUP);
    poll_until("the advice", 60, || cluster.nodes[0].log().contains("Restore the right key").then_some(()));
    // The next check begins only after the first one has acted.
    super::rewrite(&cluster, "transit/", "missing/");
    cluster.nodes[0].signal(rustix::process::Signal::HUP);
    poll_until("the next check", 60, || cluster.nodes[0].log().contains("missing/unseal").then_some(()));
    server.call("DELETE", "sys/mounts/transit", &Value::Null).ok();
    super::rewrite(&cluster, "missing/", "moved/");
    restart_all(&mut cluster);
    all_open(&cluster);
}
