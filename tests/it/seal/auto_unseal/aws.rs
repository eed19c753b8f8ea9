//! Auto-unseal with AWS KMS, simulated by `moto`.

use std::time::{Duration, Instant};

use serde_json::json;

use super::{all_open, change_seal, init, is_open, opened_by, reload, restart_all, rewrite, seal_of, started};
use crate::support::cloud::{Moto, Relay};
use crate::support::discovery::{Directory, Provider};
use crate::support::ports::Ports;
use crate::support::{Cluster, ExtraConfig, assert_contains_all, poll_until};

/// The simulated KMS behind a relay that the test can cut.
struct Service {
    moto: Moto,
    relay: Relay,
    _ports: Ports,
    _folder: tempfile::TempDir,
}

impl Service {
    fn start() -> Service {
        let (mut ports, folder) = (Ports::reserve(), tempfile::tempdir().expect("a folder"));
        let moto = Moto::start(ports.next(), folder.path());
        let relay = Relay::start(ports.next(), moto.port);
        Service { moto, relay, _ports: ports, _folder: folder }
    }

    /// Returns the seal stanza for a key, with additional lines.
    fn stanza(&self, key: &str, lines: &str) -> String {
        let endpoint = self.relay.address();
        format!(
            "seal \"awskms\" {{\n  region = \"eu-west-1\"\n  kms_key_id = \"{key}\"\n  endpoint = \"{endpoint}\"\n  access_key = \
             \"test\"\n  secret_key = \"test\"\n{lines}}}"
        )
    }
}

/// The credentials of the new node may decrypt with both keys.
#[test]
fn a_node_does_not_join_a_discovered_cluster_with_another_key() {
    needs!("moto_server");
    let service = Service::start();
    let (foreign, own) = (service.moto.create_key(), service.moto.create_key());
    let shape = ExtraConfig { top: service.stanza(&foreign, ""), ..ExtraConfig::default() };
    let (mut cluster, directory) = Directory::prepare(Provider::Dns, 2, &shape).expect("a name server");
    directory.publish_all();
    cluster.nodes[0].start();
    let made =
        cluster.nodes[0].http("PUT", "sys/init", "", &json!({ "recovery_shares": 0, "recovery_threshold": 0 })).ok();
    cluster.root = made["root_token"].as_str().expect("a token").into();
    rewrite(&cluster, &foreign, &own);
    cluster.nodes[1].start();
    poll_until("the node refuses the key", 60, || {
        cluster.nodes[1].get("sys/seal-status", "").text().contains("the key of its own stanza").then_some(())
    });

    // The node joins when the cluster has moved to its key.
    reload(&cluster.nodes[..1]);
    change_seal(&cluster).ok();
    all_open(&cluster);
}

#[test]
fn nodes_wait_for_the_kms_and_then_unseal() {
    needs!("moto_server");
    let service = Service::start();
    let mut cluster = started(3, &service.stanza(&service.moto.create_key(), ""), &[]);
    init(&mut cluster);
    assert!(cluster.put(0, "app", "kept"));
    restart_all(&mut cluster);
    all_open(&cluster);
    poll_until("the data is there", 20, || (cluster.read(0, "app").as_deref() == Some("kept")).then_some(()));

    // Unsealed nodes do not notice the outage. A restarted node keeps running and reports what it waits for.
    service.relay.cut();
    let down = cluster.standby_index();
    cluster.nodes[down].kill();
    cluster.nodes[down].start();
    let status = poll_until("the node reports why it is sealed", 30, || {
        let status = cluster.nodes[down].get("sys/seal-status", "").json();
        status["unseal_error"].is_string().then_some(status)
    });
    assert_contains_all(status["unseal_error"].as_str().unwrap_or_default(), &["awskms", "connection refused"]);
    assert_eq!((&status["unseal_remedy"], &status["sealed"]), (&json!("passing"), &json!(true)));
    assert!(status["unseal_next_try"].is_string(), "{status}");
    assert_eq!(cluster.nodes[down].health(), 503);
    let health = cluster.nodes[down].get("sys/health", "").text();
    assert!(health.contains("connection refused"), "{health}");
    let backends = cluster.nodes[down].get("sys/seal-backend-status", "").ok();
    assert_eq!((&backends["healthy"], &backends["fully_wrapped"]), (&json!(false), &json!(false)), "{backends}");
    assert!(cluster.put(cluster.active_index(), "app", "still"));

    // All nodes restart during the outage.
    restart_all(&mut cluster);
    for node in &cluster.nodes {
        poll_until("the node reports why it is sealed", 30, || {
            node.get("sys/seal-status", "").json()["unseal_error"].is_string().then_some(())
        });
        assert_eq!(node.health(), 503);
    }
    service.relay.reconnect();
    let since = Instant::now();
    all_open(&cluster);
    assert!(since.elapsed() < Duration::from_secs(15), "{:?}", since.elapsed());
    poll_until("the data is there", 20, || (cluster.read(down, "app").as_deref() == Some("still")).then_some(()));
}

#[test]
fn a_running_cluster_migrates_to_a_kms_to_another_key_and_back() {
    needs!("bao", "moto_server");
    let service = Service::start();
    let mut cluster = Cluster::start_ready(3);
    assert!(cluster.put(0, "app", "kept"));
    let restart = |cluster: &mut Cluster, node: usize| {
        cluster.nodes[node].kill();
        cluster.nodes[node].start();
    };

    let old = service.moto.create_key();
    let stanza = service.stanza(&old, "");
    rewrite(&cluster, "cluster_name ", &format!("{stanza}\ncluster_name "));
    reload(&cluster.nodes);
    change_seal(&cluster).ok();
    cluster.nodes.iter().for_each(|node| opened_by(node, "awskms"));
    let down = cluster.standby_index();
    restart(&mut cluster, down);
    opened_by(&cluster.nodes[down], "awskms");
    assert!(cluster.put(down, "app", "by the service"));

    // Snapshots encrypted with the same key would be lost together with the cluster.
    let path = "sys/storage/raft/snapshot-auto/config/offsite";
    let schedule = json!({
        "interval": "24h", "storage_type": "aws-s3", "aws_s3_bucket": "backups", "aws_s3_region": "eu-west-1",
        "aws_s3_endpoint": service.relay.address(), "aws_access_key_id": "test", "aws_secret_access_key": "test",
        "aws_s3_enable_kms": true, "aws_s3_kms_key": old,
    });
    let answer = cluster.active().http("POST", path, &cluster.root, &schedule).ok();
    assert_contains_all(&answer["warnings"].to_string(), &["also unseals the cluster"]);
    cluster.active().http("DELETE", path, &cluster.root, &json!({})).ok();

    // The guide's lost key: as long as one node is unsealed, another key can replace it.
    service.moto.call("DisableKey", &json!({ "KeyId": old }));
    let (other, before) = (service.moto.create_key(), stanza);
    let stanza = service.stanza(&other, "");
    rewrite(&cluster, &before, &stanza);
    reload(&cluster.nodes);
    change_seal(&cluster).ok();
    let wraps = |node: &crate::support::Node| {
        node.get("sys/seal-backend-status", "").json()["backends"][0]["key_id"] == json!(other)
    };
    cluster.nodes.iter().for_each(|node| poll_until("the new key wraps", 60, || wraps(node).then_some(())));
    restart_all(&mut cluster);
    all_open(&cluster);

    // Back to shares, which needs the recovery keys. They are the former unseal keys.
    rewrite(&cluster, &stanza, &service.stanza(&other, "  disabled = \"true\"\n"));
    reload(&cluster.nodes);
    let active = cluster.active_index();
    poll_until("it waits for the keys", 20, || {
        (seal_of(&cluster.nodes[active]) == ("awskms".into(), true, false)).then_some(())
    });
    for share in &cluster.shares[..2] {
        let output = cluster.bao(active).run(&format!("operator unseal -migrate {share}"));
        // An operator who reads `shamir` removes the stanza. Before the change is stored, the node would then stay sealed.
        let is_shown =
            output.expect_success().lines().any(|line| line.starts_with("Seal Type") && line.ends_with("shamir"));
        let status = cluster.nodes[active].get("sys/seal-status", "").json();
        assert!(!is_shown || status["migration"] == false, "{output}\n{status}");
    }
    cluster.nodes.iter().for_each(|node| opened_by(node, "shamir"));
    service.relay.cut();
    let down = cluster.standby_index();
    restart(&mut cluster, down);
    assert!(!is_open(&cluster.nodes[down]));
    cluster.unseal(&cluster.nodes[down]);
    poll_until("the data is there", 20, || {
        (cluster.read(down, "app").as_deref() == Some("by the service")).then_some(())
    });
}

/// Follows the eight steps of the guide with the stock client.
#[test]
fn the_guides_migration_works_as_written() {
    needs!("bao", "moto_server");
    let service = Service::start();
    let mut cluster = Cluster::start_ready(3);
    assert!(cluster.put(0, "app", "kept"));
    let first = cluster.active_index();
    rewrite(&cluster, "cluster_name ", &format!("{}\ncluster_name ", service.stanza(&service.moto.create_key(), "")));
    for node in &mut cluster.nodes {
        node.terminate();
    }
    cluster.nodes[first].start();
    poll_until("it is in a migration state", 20, || {
        (seal_of(&cluster.nodes[first]) == ("awskms".into(), true, true)).then_some(())
    });
    for share in &cluster.shares[..2] {
        let since = Instant::now();
        cluster.bao(first).run(&format!("operator unseal -migrate {share}")).expect_success();
        // The command waits for no other node, because they start later. The client alone takes seconds on a busy
        // machine.
        assert!(since.elapsed() < Duration::from_secs(20), "{:?}", since.elapsed());
    }
    assert!(!is_open(&cluster.nodes[first]), "there is no quorum yet");
    for node in (0..3).filter(|node| *node != first) {
        cluster.nodes[node].start();
    }
    cluster.nodes.iter().for_each(|node| opened_by(node, "awskms"));
    assert_contains_all(cluster.bao(0).run("status").expect_success(), &["awskms", "Recovery Seal"]);
    poll_until("the data is there", 20, || (cluster.read(1, "app").as_deref() == Some("kept")).then_some(()));
    restart_all(&mut cluster);
    all_open(&cluster);
}

#[test]
fn a_disabled_key_is_reported_and_two_seals_survive_a_lost_key() {
    needs!("moto_server");
    let service = Service::start();
    let keys = [service.moto.create_key(), service.moto.create_key()];
    let seal = |number: usize| {
        service.stanza(&keys[number], &format!("  name = \"kms-{number}\"\n  priority = {}\n", number + 1))
    };
    let mut cluster = started(1, &[seal(0), seal(1)].join("\n"), &[]);
    init(&mut cluster);
    let status = cluster.nodes[0].get("sys/seal-backend-status", "").ok();
    assert_eq!((&status["fully_wrapped"], &status["healthy"]), (&json!(true), &json!(true)), "{status}");
    service.moto.call("DisableKey", &json!({ "KeyId": keys[0] }));
    restart_all(&mut cluster);
    all_open(&cluster);
    service.moto.call("DisableKey", &json!({ "KeyId": keys[1] }));
    restart_all(&mut cluster);
    let status = poll_until("the node reports why it is sealed", 30, || {
        let status = cluster.nodes[0].get("sys/seal-status", "").json();
        status["unseal_error"].is_string().then_some(status)
    });
    assert_eq!(status["unseal_remedy"], "person");
    assert_contains_all(
        status["unseal_error"].as_str().unwrap_or_default(),
        &["kms-0", "kms-1", "the key is in the state Disabled", "enable the key"],
    );
    service.moto.call("EnableKey", &json!({ "KeyId": keys[1] }));
    all_open(&cluster);
}
