//! Nodes that know no address of each other, and find their cluster by `auto_join`.

use std::process::Command;

use serde_json::json;

use crate::support::cluster::STATIC_SEAL;
use crate::support::discovery::{Directory, Provider};
use crate::support::{Cluster, ExtraConfig, NO_METADATA, Node, assert_contains_all, tested_program};

/// Starts three nodes before the provider lists them, and checks that they form one cluster.
fn form_cluster(provider: Provider) -> Option<(Cluster, Directory)> {
    let (mut cluster, directory) = Directory::prepare(provider, 3, &ExtraConfig::default())?;
    directory.publish_for("other", 3);
    cluster.nodes.iter_mut().rev().for_each(Node::start);
    // The system's resolver reports an unknown name as an error.
    let empty = if provider == Provider::SystemDns { "the search failed" } else { "found 0 addresses" };
    cluster.nodes[2].wait_for_log(&[&format!("auto_join: {empty}")]);
    cluster.init(3, 2);
    directory.publish_all();
    for node in &cluster.nodes {
        node.wait_for_log(&["auto_join: found 3 addresses"]);
    }
    cluster.unseal_all();
    cluster.wait_for_voters(3);
    let log = cluster.nodes[2].log();
    let is_found = |other: &str| log.contains(other);
    assert!(
        !is_found(&Directory::address(3).to_string()) && !is_found("node-3"),
        "the search found another application:\n{log}"
    );
    Some((cluster, directory))
}

fn diagnose_peers(node: &Node) -> String {
    let mut command = Command::new(tested_program());
    command.env_clear().envs(NO_METADATA).args(["operator", "diagnose", "-skip=limits,disk,storage,listen"]);
    let output = command.arg(format!("-config={}", node.config_path().display())).output().expect("it runs");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

#[test]
fn nodes_meet_by_the_addresses_of_a_name() {
    let (mut cluster, _directory) = form_cluster(Provider::Dns).expect("a name server");
    // The members also meet again after all their cluster addresses have changed.
    cluster.nodes.iter_mut().for_each(Node::kill);
    for node in &mut cluster.nodes {
        let text = std::fs::read_to_string(node.config_path()).expect("a file");
        let text = text.replace(&format!(":{}", node.cluster), &format!(":{}", cluster.ports.next()));
        std::fs::write(node.config_path(), text).expect("a file");
        node.start();
    }
    for node in &cluster.nodes {
        cluster.enter_shares(node);
    }
    cluster.nodes.iter().for_each(|node| cluster.wait_unsealed(node));
    cluster.wait_for_voters(3);
}

#[test]
fn nodes_meet_by_srv_records() {
    let (cluster, directory) = form_cluster(Provider::Srv).expect("a name server");
    let peer = format!("http://{}:{} answers", Directory::address(1), directory.port);
    assert_contains_all(&diagnose_peers(&cluster.nodes[0]), &[&peer]);
}

#[test]
fn nodes_meet_by_a_short_name_and_the_resolver_of_the_system() {
    in_own_network!();
    form_cluster(Provider::SystemDns).expect("a name server");
}

#[test]
fn nodes_meet_by_srv_records_and_the_resolver_of_the_system() {
    in_own_network!();
    form_cluster(Provider::SystemSrv).expect("a name server");
}

#[test]
fn pods_that_are_not_ready_meet_by_their_service_account() {
    in_own_network!();
    form_cluster(Provider::Pod);
}

#[test]
fn nodes_meet_as_instances_with_a_tag() {
    let Some((cluster, directory)) = form_cluster(Provider::Aws) else { return };
    drop(directory);
    let report = diagnose_peers(&cluster.nodes[0]);
    assert_contains_all(&report, &["the search for EC2 instances with the tag app=vault", "ec2:DescribeInstances"]);
    let shown = cluster.nodes[0].get("sys/config/state/sanitized", &cluster.root).ok().to_string();
    for text in [report, shown, cluster.nodes[0].log()] {
        assert!(!text.contains("secret-of-the-search"), "{text}");
    }
}

#[test]
fn a_discovered_cluster_needs_its_shares_like_a_written_one() {
    let (mut found, directory) = Directory::prepare(Provider::Dns, 2, &ExtraConfig::default()).expect("a name server");
    found.nodes.iter_mut().for_each(Node::start);
    found.init(3, 2);
    found.unseal(&found.nodes[0]);
    directory.publish(0);
    found.nodes[1].wait_for_log(&["joining: unseal this node"]);

    let mut other = Cluster::start(1, &ExtraConfig::default());
    other.init(3, 2);
    let enter = |share: &String| found.nodes[1].http("PUT", "sys/unseal", "", &json!({ "key": share })).status;
    assert_eq!(other.shares[..2].iter().map(enter).collect::<Vec<_>>(), [200, 400]);
    assert_eq!(found.peers().len(), 1);
}

/// The address of a former node may belong to another cluster by now.
#[test]
fn a_node_with_a_kms_does_not_stay_with_foreign_clusters() {
    let shape = ExtraConfig { top: STATIC_SEAL.into(), ..ExtraConfig::default() };
    let (mut cluster, directory) = Directory::prepare(Provider::Dns, 4, &shape).expect("a name server");
    let (shares, recovery) = (
        json!({ "secret_shares": 1, "secret_threshold": 1 }),
        json!({ "recovery_shares": 0, "recovery_threshold": 0 }),
    );
    let seals =
        [(String::new(), &shares), (STATIC_SEAL.replace("abab", "cdcd"), &recovery), (STATIC_SEAL.into(), &recovery)];
    for (node, (seal, init)) in cluster.nodes.iter_mut().zip(seals) {
        let text = std::fs::read_to_string(node.config_path()).expect("a file");
        std::fs::write(node.config_path(), text.replace(STATIC_SEAL, &seal)).expect("a file");
        node.start();
        if let Some(share) = node.http("PUT", "sys/init", "", init).ok()["keys"].get(0) {
            node.http("PUT", "sys/unseal", "", &json!({ "key": share })).ok();
        }
    }
    cluster.nodes[3].start();
    let (own, new) = (&cluster.nodes[2], &cluster.nodes[3]);
    directory.publish(0);
    new.wait_for_log(&["joining: unseal this node"]);
    directory.publish(1);
    new.wait_for_log(&["unseal failed, the KMS will be asked again"]);
    directory.publish(2);
    cluster.wait_unsealed(new);
    let cluster_id = |node: &Node| node.get("sys/seal-status", "").json()["cluster_id"].as_str().map(String::from);
    assert_eq!(cluster_id(new).expect("an id"), cluster_id(own).expect("an id"));
}

#[test]
fn a_client_cannot_start_a_search() {
    let cluster = Cluster::start(1, &ExtraConfig::default());
    let search = format!("provider=dns name=vault.test server=127.0.0.1:{}", cluster.nodes[0].api);
    let refused = cluster.nodes[0].http("POST", "sys/storage/raft/join", "", &json!({ "auto_join": search }));
    assert_contains_all(&refused.status_and_body(), &["400", "works only in the configuration"]);
}
