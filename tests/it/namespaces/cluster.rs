//! Namespaces at a standby, over HTTP.

use serde_json::json;

use super::audit::logged_requests;
use crate::support::{Cluster, ExtraConfig, call, poll_until};

#[test]
fn a_standby_keeps_the_namespace() {
    let top = "administrative_namespace_path = \"a/\"".to_string();
    let cluster = Cluster::start_ready_with(2, &ExtraConfig { top, ..ExtraConfig::default() });
    let (active, standby, root) = (cluster.active(), &cluster.nodes[cluster.standby_index()], cluster.root.as_str());
    let headers = [("X-Vault-Token", root), ("X-Vault-Namespace", "/a"), ("X-Vault-No-Request-Forwarding", "true")];
    let post = |path: &str, body: &str| {
        call(standby.api, "POST", path, &headers[..2], body.as_bytes()).expect("an answer").ok()
    };
    active.http("POST", "sys/namespaces/a", root, &json!({})).ok();
    post("sys/mounts/kv", r#"{"type":"kv"}"#);
    post("sys/auth/cert", r#"{"type":"cert"}"#);
    post("kv/s", r#"{"of":"a"}"#);
    assert_eq!(active.get("kv/s", root).status, 404);
    let read = poll_until("the standby answers by itself", 20, || {
        call(standby.api, "GET", "kv/s", &headers, b"").ok().filter(|answer| answer.status == 200)
    });
    assert_eq!(read.json()["data"]["of"], "a");
    assert_eq!(read.header("x-vault-namespace"), Some("/a"));

    let log = cluster.folder.path().join("audit.log");
    active.http("POST", "sys/audit/file", root, &json!({ "type": "file", "options": { "file_path": log } })).ok();
    post("sys/audit-hash/file", r#"{"input":"a"}"#);
    let quota = json!({ "path": "a/", "rate": 3, "interval": "1h" });
    active.http("POST", "sys/quotas/rate-limit/a", root, &quota).ok();
    // Each request without a token is audited once and counted once.
    for (method, path) in
        [("POST", "sys/wrapping/lookup"), ("GET", "sys/internal/ui/mounts"), ("POST", "auth/cert/login")]
    {
        let answer = call(standby.api, method, &format!("a/{path}"), &[], b"").expect("an answer");
        assert!(matches!(answer.status, 200 | 400 | 403), "{path}: {}", answer.status_and_body());
        let mut entries = logged_requests(&log);
        entries.retain(|entry| entry["request"]["path"] == path);
        assert!(entries.len() == 1 && entries[0]["request"]["namespace"]["path"] == "a/", "{entries:?}");
    }
    assert_eq!(standby.get("a/kv/s", root).status, 429);
    active.http("DELETE", "sys/namespaces/a", root, &json!({})).ok();
    assert_eq!(standby.get("a/kv/s", root).status, 404);
}

/// With so many series, the metrics show all names that the count has held in memory.
#[test]
fn the_count_of_tokens_keeps_a_bounded_number_of_policy_names() {
    let top = "telemetry {\n usage_gauge_period = \"1s\"\n maximum_gauge_cardinality = 1000000\n}".to_string();
    let cluster = Cluster::start_ready_with(1, &ExtraConfig { top, ..ExtraConfig::default() });
    let post = |path: &str, body| cluster.active().http("POST", path, &cluster.root, &body).ok();
    post("sys/namespaces/a", json!({}));
    post("sys/namespaces/b", json!({}));
    post("a/auth/token/create", json!({ "policies": ["n".repeat(200_000)] }));
    for token in 0..6 {
        let policies = Vec::from_iter((0..800).map(|number| format!("{token}-{number:0>1000}")));
        post("a/auth/token/create", json!({ "policies": policies }));
    }
    for _ in 0..2 {
        post("b/auth/token/create", json!({ "policies": ["usual"] }));
    }
    let metrics = poll_until("the tokens are counted", 60, || {
        let text = cluster.active().get("sys/metrics?format=prometheus", &cluster.root).text();
        let has_usual = text.lines().any(|line| line.contains("policy=\"usual\"") && line.ends_with(" 2"));
        // A count that overlaps the requests can find the last tokens and miss an earlier one.
        let mut totals = text.lines().filter(|line| line.starts_with("vault_token_count{"));
        let has_tenant = totals.any(|line| line.contains("namespace=\"a\"") && line.ends_with(" 7"));
        (has_usual && has_tenant).then_some(text)
    });
    let of_tenant = Vec::from_iter(metrics.lines().filter(|line| line.contains("namespace=\"a\"")));
    let lengths = Vec::from_iter(of_tenant.iter().map(|line| line.len()));
    assert!(lengths.len() < 2500 && lengths.iter().all(|bytes| *bytes < 2000), "{} series", lengths.len());
}

#[test]
fn a_key_rotates_in_its_own_namespace_after_a_failover() {
    let cluster = Cluster::start_ready_quick(2);
    cluster.wait_for_voters(2);
    let (first, second, root) = (cluster.active(), &cluster.nodes[cluster.standby_index()], cluster.root.as_str());
    first.http("POST", "sys/namespaces/a", root, &json!({})).ok();
    let issuers = ["identity/oidc", "a/identity/oidc"];
    for issuer in issuers {
        let key = json!({ "algorithm": "EdDSA", "allowed_client_ids": "*" });
        first.http("POST", &format!("{issuer}/key/k"), root, &key).ok();
        first.http("POST", &format!("{issuer}/role/r"), root, &json!({ "key": "k" })).ok();
    }
    let read_keys = || issuers.map(|issuer| second.get(&format!("{issuer}/.well-known/keys"), root).ok());
    let before = read_keys();
    first.http("POST", "sys/step-down", root, &json!({})).ok();
    poll_until("the standby takes over", 30, || (second.health() == 200).then_some(()));
    second.http("POST", "a/identity/oidc/key/k/rotate", root, &json!({})).ok();
    let after = read_keys();
    assert_eq!(after[0], before[0]);
    assert_ne!(after[1], before[1]);
}
