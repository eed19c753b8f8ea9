//! Metrics with the names that dashboards, alert rules and templates for Vault use.

use std::net::UdpSocket;
use std::time::Duration;

use holdfast_backend::logical::Operation::{Delete, List, Read, Update};
use serde_json::json;

use crate::support::local::LocalNode;
use crate::support::mock_server::MockServer;
use crate::support::{Cluster, ExtraConfig, assert_contains_all, poll_until};

/// Metrics that Zabbix's template "HashiCorp Vault by HTTP", the Grafana dashboard 12904 and the Prometheus mixin read,
/// as far as a single node without audit devices has them. Each is the first word of a line of `sys/metrics`, or its
/// start.
const NAMES: &[&str] = &[
    "process_cpu_seconds_total ",
    "process_max_fds ",
    "process_open_fds ",
    "process_resident_memory_bytes ",
    "process_start_time_seconds ",
    "process_virtual_memory_bytes ",
    "process_virtual_memory_max_bytes ",
    "vault_barrier_delete_count ",
    "vault_barrier_get_count ",
    "vault_barrier_list_count ",
    "vault_barrier_put_count ",
    "vault_core_active{cluster=",
    "vault_core_check_token_count ",
    "vault_core_fetch_acl_and_token_count ",
    "vault_core_handle_login_request_count ",
    "vault_core_post_unseal_count ",
    "vault_core_unseal_count ",
    "vault_core_unsealed{cluster=",
    "vault_expire_fetch_lease_times_by_token_count ",
    "vault_expire_register_auth_count ",
    "vault_expire_renew_token_count ",
    "vault_expire_revoke_by_token_count ",
    "vault_policy_delete_policy_count ",
    "vault_policy_get_policy_count ",
    "vault_policy_list_policies_count ",
    "vault_policy_set_policy_count ",
    "vault_raft_apply ",
    "vault_raft_commitTime{quantile=\"0.99\"} ",
    "vault_raft_storage_stats_applied_index{cluster=",
    "vault_raft_storage_stats_commit_index{cluster=",
    "vault_raft_storage_stats_fsm_pending{cluster=",
    "vault_route_read_secret__count ",
    "vault_route_update_auth_userpass__count ",
    "vault_runtime_alloc_bytes ",
    "vault_runtime_num_goroutines ",
    "vault_runtime_sys_bytes ",
    "vault_runtime_total_gc_pause_ns ",
    "vault_runtime_total_gc_runs ",
    "vault_token_createAccessor_count ",
    "vault_token_create_count ",
    "vault_token_creation{cluster=",
    "vault_token_lookup_count ",
    "vault_token_revoke_tree_count ",
    "vault_token_store_count ",
];

#[tokio::test]
async fn dashboards_for_vault_find_their_metrics() {
    let node = LocalNode::start().await;
    let ask = async |operation, path: &str, data| match node.call(operation, path, &node.root, data).await {
        Ok(response) => response,
        Err(error) => panic!("{path}: {error}"),
    };
    let secret = json!({ "type": "kv" });
    ask(Update, "sys/mounts/secret", secret).await;
    ask(Update, "secret/a", json!({ "a": "b" })).await;
    ask(Read, "secret/a", json!({})).await;
    ask(List, "secret/", json!({})).await;
    ask(Update, "sys/policies/acl/a", json!({ "policy": "path \"a\" { capabilities = [\"read\"] }" })).await;
    ask(Read, "sys/policies/acl/a", json!({})).await;
    ask(List, "sys/policies/acl", json!({})).await;
    ask(Delete, "sys/policies/acl/a", json!({})).await;
    ask(Update, "sys/auth/userpass", json!({ "type": "userpass" })).await;
    ask(Update, "auth/userpass/users/ann", json!({ "password": "a long one" })).await;
    let login = ask(Update, "auth/userpass/login/ann", json!({ "password": "a long one" })).await;
    let token = json!({ "token": login.auth.expect("a token").client_token });
    ask(Update, "auth/token/lookup", token.clone()).await;
    ask(Update, "auth/token/renew", token.clone()).await;
    ask(Update, "auth/token/revoke", token).await;
    let shown = ask(Read, "sys/metrics", json!({ "format": "prometheus" })).await.raw.expect("a text");
    let text = String::from_utf8(shown.body.to_vec()).expect("text");
    let missing: Vec<&&str> = NAMES.iter().filter(|name| !text.lines().any(|line| line.starts_with(**name))).collect();
    assert!(missing.is_empty(), "{missing:?} in\n{text}");
    for name in ["vault_barrier_delete_count ", "vault_barrier_list_count ", "vault_expire_revoke_by_token_count "] {
        let count = text.lines().find_map(|line| line.strip_prefix(name)?.parse::<f64>().ok());
        assert!(count.is_some_and(|count| count > 0.0), "{name}: {count:?}");
    }
    let by_method = text.lines().find(|line| line.starts_with("vault_token_creation{")).unwrap_or_default();
    assert!(by_method.contains("auth_method=\"userpass\",mount_point=\"auth/userpass/\""), "{by_method}");
    assert!(by_method.contains("namespace=\"root\""), "{by_method}");
}

#[tokio::test]
async fn the_number_of_leases_follows_each_write() {
    let node = LocalNode::start().await;
    let leases = async || {
        let shown = node.call(Read, "sys/metrics", &node.root, json!({ "format": "prometheus" })).await;
        let text = String::from_utf8(shown.expect("an answer").raw.expect("a text").body.to_vec()).expect("text");
        let line = text.lines().find_map(|line| line.strip_prefix("vault_expire_num_leases ")?.parse::<f64>().ok());
        line.unwrap_or(-1.0)
    };
    let counted = async {
        while leases().await != 0.0 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), counted).await.expect("all leases are counted");
    // From then on, the number is right at once.
    let (first, _) = node.create_token(&node.root, json!({ "policies": "default", "ttl": "1h" })).await;
    node.create_token(&node.root, json!({ "policies": "default", "ttl": "1h" })).await;
    assert_eq!(leases().await, 2.0);
    node.write("auth/token/renew", json!({ "token": first })).await;
    assert_eq!(leases().await, 2.0);
    node.write("auth/token/revoke", json!({ "token": first })).await;
    let ended = async {
        while leases().await != 1.0 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), ended).await.expect("the lease of the revoked token is gone");
}

/// Metrics in the guide's table and alert rules, and those that only listeners count.
const OF_THE_GUIDE: &[&str] = &[
    "vault_core_in_flight_requests{cluster=",
    "vault_core_handle_request_duration_seconds_bucket{le=\"0.5\"} ",
    "vault_expire_num_leases ",
    "vault_expire_num_irrevocable_leases 0",
    "vault_runtime_alloc_bytes ",
    "vault_audit_log_response_duration_seconds_bucket{le=\"0.1\"} ",
    "vault_raft_leader_lastContact_seconds ",
    "vault_core_unsealed{cluster=\"vault-prod\"} 1",
    "vault_raft_apply ",
    "vault_raft_commitTime{quantile=\"0.99\"} ",
    "vault_raft_snapshot_last_time ",
    "vault_token_count{cluster=\"vault-prod\",namespace=\"root\"} ",
    "vault_barrier_get_duration_seconds_bucket{le=\"0.01\"} ",
];

#[test]
fn a_cluster_has_the_metrics_of_the_guide() {
    let statsd = UdpSocket::bind("127.0.0.1:0").expect("a port");
    statsd.set_read_timeout(Some(Duration::from_secs(20))).expect("a socket");
    let collector = MockServer::start(&[(200, "{}"); 40]);
    let top = format!(
        "log_slow_requests = \"1us\"\ntelemetry {{\n usage_gauge_period = \"1s\"\n statsd_address = \"{}\"\n otlp_endpoint = \"{}\"\n}}",
        statsd.local_addr().expect("an address"),
        collector.address
    );
    let cluster = Cluster::start_ready_with(3, &ExtraConfig { top, ..ExtraConfig::default() });
    let active = cluster.active();
    let file = json!({ "type": "file", "options": { "file_path": cluster.folder.path().join("audit.log") } });
    active.http("PUT", "sys/audit/file", &cluster.root, &file).ok();
    let standby = cluster.standby_index();
    assert!(cluster.put(standby, "app", "a"));
    assert_eq!(active.get("sys/storage/raft/snapshot", &cluster.root).status, 200);
    let text = poll_until("all metrics of the guide are there", 20, || {
        let text = active.get("sys/metrics?format=prometheus", &cluster.root).text();
        let is_there = |name: &&str| text.lines().any(|line| line.starts_with(*name));
        OF_THE_GUIDE.iter().all(is_there).then_some(text)
    });
    let value = |name: &str| {
        let line = text.lines().find(|line| line.starts_with(name)).expect("a line");
        line.rsplit(' ').next().and_then(|value| value.parse::<f64>().ok()).expect("a number")
    };
    assert!(value("vault_raft_leader_lastContact_seconds ") < 1.0 && value("vault_token_count{") >= 1.0);

    // The log line of a request through a standby has the request id that the client got.
    let answer = cluster.nodes[standby].get("sys/mounts", &cluster.root);
    let id = answer.json()["request_id"].as_str().expect("an id").to_string();
    let line =
        poll_until("a line about it", 10, || active.log().lines().find(|line| line.contains(&id)).map(String::from));
    assert_contains_all(&line, &["core.slow: a request took", "operation=read", "path=sys/mounts", "quorum_ms="]);

    let mut datagram = [0; 2000];
    let length = statsd.recv(&mut datagram).expect("figures");
    assert!(datagram[..length].starts_with(b"vault."), "{:?}", String::from_utf8_lossy(&datagram[..length]));
    poll_until("the collector has metrics and traces", 20, || {
        let seen = collector.requests();
        let has = |path: &str, word: &str| seen.iter().any(|sent| sent.starts_with(path) && sent.contains(word));
        (has("POST /v1/metrics", "vault.raft.apply") && has("POST /v1/traces", &id)).then_some(())
    });
}

#[test]
fn metrics_pass_a_proxy_and_are_repeated_while_the_collector_is_busy() {
    let proxy = MockServer::start(&[(429, ""), (503, ""), (200, "{}")]);
    // Requests for loopback pass no proxy. This address leads to the same server if the proxy is ignored.
    let endpoint = proxy.address.replace("127.0.0.1", "0.0.0.0");
    let top = format!("telemetry {{\n otlp_endpoint = \"{endpoint}\"\n otlp_interval = \"1h\"\n}}");
    let mut cluster = Cluster::prepare(1, &ExtraConfig { top, ..ExtraConfig::default() });
    cluster.nodes[0]
        .environment
        .extend([("HTTP_PROXY".into(), proxy.address.clone()), ("NO_PROXY".into(), "none".into())]);
    cluster.nodes[0].start();
    let seen = poll_until("the third attempt", 20, || Some(proxy.requests()).filter(|seen| seen.len() == 3));
    assert!(seen.iter().all(|sent| sent.starts_with(&format!("POST {endpoint}/v1/metrics "))), "{seen:?}");
}

#[test]
fn gauges_for_statsd_have_the_host_name() {
    let statsd = UdpSocket::bind("127.0.0.1:0").expect("a port");
    statsd.set_read_timeout(Some(Duration::from_secs(20))).expect("a socket");
    let top = format!("telemetry {{\n statsd_address = \"{}\"\n}}", statsd.local_addr().expect("an address"));
    let _cluster = Cluster::start(1, &ExtraConfig { top, ..ExtraConfig::default() });
    let gauge = poll_until("a gauge", 20, || {
        let mut datagram = [0; 2000];
        let length = statsd.recv(&mut datagram).expect("figures");
        let lines = String::from_utf8_lossy(&datagram[..length]).into_owned();
        lines.lines().find(|line| line.starts_with("vault.") && line.ends_with("|g")).map(String::from)
    });
    assert!(gauge.starts_with(&format!("vault.{}.", holdfast_base::runtime::real::host_name())), "{gauge}");
}
