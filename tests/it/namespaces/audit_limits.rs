//! A tenant's long requests, at an audit device and at the commands that read its log.

use std::io::Read;
use std::net::TcpListener;
use std::time::Duration;

use serde_json::{Value, json};

use super::audit::logged_requests;
use super::tree::text;
use crate::support::Cluster;

#[test]
fn a_long_denied_request_does_not_block_a_socket_device() {
    let collector = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = collector.local_addr().expect("an address").to_string();
    std::thread::spawn(move || {
        for mut stream in collector.incoming().flatten() {
            std::thread::spawn(move || {
                let mut piece = vec![0; 16 << 10];
                // The pause makes a slow receiver, which reads at most 1.6 MB a second.
                while stream.read(&mut piece).is_ok_and(|count| count > 0) {
                    std::thread::sleep(Duration::from_millis(10));
                }
            });
        }
    });
    let cluster = Cluster::start_ready(1);
    let (node, root) = (cluster.active(), cluster.root.as_str());
    node.http("POST", "sys/namespaces/a", root, &json!({})).ok();
    let tenant = text(&node.http("POST", "a/auth/token/create", root, &json!({})).ok()["auth"]["client_token"]);
    node.http("POST", "sys/audit/socket", root, &json!({ "type": "socket", "options": { "address": address } })).ok();
    let denied = node.http("POST", "a/kv/x", &tenant, &json!({ "n".repeat(16 << 20): "" })).status;
    assert_eq!([denied, node.get("sys/mounts", root).status], [403, 200]);
}

#[test]
fn a_tenant_that_fills_its_share_of_the_queue_gets_429() {
    let collector = TcpListener::bind("127.0.0.1:0").expect("a port");
    let options = json!({ "address": collector.local_addr().expect("an address").to_string(), "write_timeout": "30s" });
    let cluster = Cluster::start_ready(1);
    let (node, root) = (cluster.active(), cluster.root.as_str());
    node.http("POST", "sys/namespaces/a", root, &json!({})).ok();
    let tenant = text(&node.http("POST", "a/auth/token/create", root, &json!({})).ok()["auth"]["client_token"]);
    // Until the collector accepts the connections, only the kernel's buffers take entries.
    node.http("POST", "sys/audit/socket", root, &json!({ "type": "socket", "options": options })).ok();
    let (body, (sender, statuses)) = (json!({ "n".repeat(900_000): "" }), std::sync::mpsc::channel());
    std::thread::scope(|scope| {
        for _ in 0..24 {
            let (sender, tenant, body) = (sender.clone(), &tenant, &body);
            scope.spawn(move || sender.send(node.http("POST", "a/kv/x", tenant, body).status));
        }
        drop(sender);
        assert!(statuses.iter().any(|status| status == 429));
        let operator = scope.spawn(|| node.get("sys/mounts", root).status);
        std::thread::spawn(move || {
            for mut stream in collector.incoming().flatten() {
                std::thread::spawn(move || std::io::copy(&mut stream, &mut std::io::sink()));
            }
        });
        assert_eq!(operator.join().expect("an answer"), 200);
    });
    assert_eq!(node.get("a/auth/token/lookup-self", &tenant).status, 200);
}

#[test]
fn readers_of_the_log_draw_no_conclusion_from_a_shortened_part() {
    let cluster = Cluster::start_ready(1);
    let (node, root, folder) = (cluster.active(), cluster.root.as_str(), cluster.folder.path());
    let (log, file) = (folder.join("audit.log"), folder.join("new.hcl"));
    let rules = |limit: &str| {
        format!(r#"path "kv/open" {{ policy = "write" }} path "kv/limited" {{ policy = "write" {limit} }}"#)
    };
    let post = |path: &str, token: &str, body: Value| node.http("POST", path, token, &body).ok();
    post("sys/mounts/kv", root, json!({ "type": "kv" }));
    post("sys/policies/acl/p", root, json!({ "policy": rules(r#"required_parameters = ["a"]"#) }));
    let padding = "n".repeat(9000);
    let [usual, padded] = [json!(["p"]), json!(["p", padding])].map(|policies| {
        text(&post("auth/token/create", root, json!({ "policies": policies }))["auth"]["client_token"])
    });
    post("sys/audit/file", root, json!({ "type": "file", "options": { "file_path": log, "max_entry_bytes": "8192" } }));
    post("kv/open", &usual, json!({ &padding: "" }));
    post("kv/limited", &usual, json!({ "a": "", &padding: "" }));
    post("kv/open", &padded, json!({ "a": "" }));
    node.http("DELETE", "sys/audit/file", root, &Value::Null).ok();

    std::fs::write(&file, rules(r#"required_parameters = ["b"]"#)).expect("a file");
    let (code, printed) =
        cluster.run_own_cli(0, &format!("policy rehearse -format=json p {} {}", file.display(), log.display()));
    let report: Value = serde_json::from_str(&printed).expect("JSON");
    assert_eq!((code, &report["unknown_reasons"]), (Some(4), &json!({ "shortened": 2 })), "{report}");
    assert_eq!((&report["requests_with_policy"], &report["differing_from_log"]), (&json!(3), &json!(0)), "{report}");

    let mut entries = logged_requests(&log);
    entries.retain(|entry| entry["request"]["mount_type"] == "kv");
    let explain = |entry: &Value| {
        cluster
            .run_own_cli(0, &format!("policy explain -request={} {}", text(&entry["request"]["id"]), log.display()))
            .0
    };
    assert_eq!(Vec::from_iter(entries.iter().map(explain)), [Some(0), Some(4), Some(4)]);

    let (_, printed) = cluster.run_own_cli(0, &format!("audit query -count -policy=p {}", log.display()));
    assert!(printed.contains("2 kv/open") && printed.contains("3 of these entries are shortened"), "{printed}");
}
