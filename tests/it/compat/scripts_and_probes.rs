//! Scripts, probes and generated files that were written for the servers of Vault and OpenBao.

use holdfast_backend::logical::Operation::Update;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::support::ports::Ports;
use crate::support::{Cluster, ExtraConfig, LocalNode, Node, poll_until};

#[test]
fn a_development_server_reads_loose_json_and_prints_the_awaited_lines() {
    let (folder, mut ports) = (tempfile::tempdir().expect("a folder"), Ports::reserve());
    let mut dev = Node::new("dev", folder.path().join("dev"), ports.next(), ports.next());
    let config = r#"{"enable_response_header_hostname": true, "experiments": ["a",],}, "ui": true}"#;
    dev.environment.push(("VAULT_LOCAL_CONFIG".into(), config.into()));
    let address = format!("-dev-listen-address=127.0.0.1:{}", dev.api);
    dev.spawn(&["-dev", &address]);
    dev.wait_for_api();
    for line in [
        " server started! Log data will stream in below:\n",
        "Development mode should NOT be used in production",
        "core: post-unseal setup complete",
        "VAULT_LOCAL_CONFIG:1: the JSON object has ended",
    ] {
        poll_until(line, 20, || dev.log().contains(line).then_some(()));
    }
    assert!(dev.log().find("Root Token") < dev.log().find("Development mode"));
    assert!(dev.get("sys/health", "").header("x-vault-hostname").is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_policy_may_have_a_trailing_comma() {
    let text = r#"{"path": {"a": {"capabilities": ["read",]},}}"#;
    let node = LocalNode::start().await;
    node.write("sys/policies/acl/a", json!({ "policy": text })).await;
    let with_rest = json!({ "policy": format!("{text}, \"path\": {{}}") });
    node.call(Update, "sys/policies/acl/a", &node.root, with_rest).await.expect_err("the rest might deny something");
}

#[test]
fn a_probe_gets_status_204_without_a_body() {
    needs!("curl");
    let (folder, mut ports) = (tempfile::tempdir().expect("a folder"), Ports::reserve());
    let mut dev = Node::new("dev", folder.path().join("dev"), ports.next(), ports.next());
    let address = format!("-dev-listen-address=127.0.0.1:{}", dev.api);
    dev.spawn(&["-dev-tls", "-dev-tls-cert-dir=tls", &address]);
    poll_until("it is ready", 20, || dev.log().contains("Root Token").then_some(()));
    let url = format!("https://127.0.0.1:{}/v1/sys/health?activecode=204", dev.api);
    for method in ["--get", "--head"] {
        let mut curl = std::process::Command::new("curl");
        let done = curl.args(["-sSki", "--noproxy", "*", "--http2", method, &url]).output().expect("curl runs");
        assert!(done.status.success() && done.stdout.starts_with(b"HTTP/2 204"), "{done:?}");
    }
}

#[test]
fn responses_name_their_node_and_requests_are_logged() {
    let top = "enable_response_header_hostname = true\nenable_response_header_raft_node_id = true\nlog_requests_level = \"info\"";
    let cluster = Cluster::start(1, &ExtraConfig { top: top.into(), ..ExtraConfig::default() });
    let node = &cluster.nodes[0];
    let answer = node.http("GET", "auth/token/lookup/sesame?password=sesame", "", &Value::Null);
    assert_eq!(answer.header("x-vault-hostname"), Some(holdfast_base::runtime::real::host_name().as_str()));
    let wait_for_line = |path: &str, level: &str| {
        poll_until("the request is logged", 20, || {
            node.get(&format!("{path}sesame?password=sesame"), "");
            node.log()
                .lines()
                .any(|line| line.contains(path) && line.contains(level) && line.contains("completed_request"))
                .then_some(())
        });
    };
    wait_for_line("auth/token/lookup/", "[INFO]");
    assert!(!node.log().lines().any(|line| line.contains("completed_request") && line.contains("sesame")));
    let config = std::fs::read_to_string(node.config_path()).expect("a file");
    std::fs::write(node.config_path(), config.replace("requests_level = \"info\"", "requests_level = \"warn\""))
        .expect("a file");
    node.signal(Signal::HUP);
    wait_for_line("secret/", "[WARN]");
    assert_eq!(node.get("sys/health", "").header("x-vault-raft-node-id"), Some(node.name.as_str()));
}
