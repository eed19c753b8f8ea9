//! Namespaces in the audit log.

use std::path::Path;

use holdfast_node::mounts::table::TuneValue;
use serde_json::{Value, json};

use super::known_faults::change_mount;
use super::tree::Tree;

/// Returns the entries of requests in a log.
pub fn logged_requests(log: &Path) -> Vec<Value> {
    let text = std::fs::read_to_string(log).expect("the log");
    let entries = text.lines().map(|line| serde_json::from_str::<Value>(line).expect("an entry"));
    entries.filter(|entry| entry["type"] == "request").collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn entries_name_both_namespaces_and_filters_select_by_them() {
    let tree = Tree::start().await;
    let (admin, folder) = (tree.admin("a").await, tempfile::tempdir().expect("a folder"));
    let id = tree.ok("[a] GET sys/namespaces/x").await["data"]["id"].clone();
    let (all, own) = (folder.path().join("all"), folder.path().join("own"));
    tree.node.write("sys/audit/all", json!({ "type": "file", "options": { "file_path": all } })).await;
    let options = json!({ "file_path": own, "filter": "namespace == \"a/x\"" });
    tree.node.write("sys/audit/own", json!({ "type": "file", "options": options })).await;
    tree.check(
        &admin,
        "[a] GET x/kv/s => 200
         GET kv/s => 403
         [a/nope] POST auth/token/revoke/chosen-id => 404",
    )
    .await;
    tree.node.core().drain_audit(std::time::Duration::from_secs(20)).await;
    let entries = logged_requests(&all);
    let [.., below, above, unknown] = &entries[..] else { panic!("{entries:?}") };
    assert_eq!(below["request"]["namespace"], json!({ "id": id, "path": "a/x/" }));
    assert_eq!(below["request"]["path"], "kv/s");
    assert_eq!(below["request"]["mount_point"], "a/x/kv/");
    assert_eq!(below["auth"]["namespace"]["path"], "a/");
    let granting = &below["auth"]["policy_results"]["granting_policies"][0];
    assert_eq!(
        (&granting["namespace_id"], &granting["namespace_path"]),
        (&below["auth"]["namespace"]["id"], &json!("a/"))
    );
    assert_eq!(above["request"]["namespace"], json!({ "id": "root" }));
    assert!(unknown.to_string().contains("nope/auth/token/revoke/hmac-sha256:"), "{unknown}");
    // A new device gets a test entry, whatever its filter is.
    let paths: Vec<Value> = logged_requests(&own).iter().map(|entry| entry["request"]["path"].clone()).collect();
    assert_eq!(paths, ["sys/audit/test", "kv/s"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_cannot_have_an_operators_token_logged() {
    let (tree, folder) = (Tree::start().await, tempfile::tempdir().expect("a folder"));
    let lines = r#"POST a/sys/auth/token/tune {"audit_non_hmac_response_keys":"id"} => 400 only the root
                   POST a/sys/mounts/auth/token/tune {"audit_non_hmac_request_keys":"a,token"} => 400 only the root
                   POST a/sys/auth/token/tune {"audit_non_hmac_response_keys":"display_name"} => 204
                   POST a/sys/mounts/kv/tune {"audit_non_hmac_request_keys":"id,token"} => 204"#;
    tree.check(&tree.admin("a").await, lines).await;
    // A migration can bring such a tuning.
    change_mount(&tree, "a/", "auth/token/", |mount| {
        for (setting, field) in [("audit_non_hmac_request_keys", "token"), ("audit_non_hmac_response_keys", "id")] {
            mount.tune.insert(setting.into(), TuneValue::List(vec![field.into()]));
        }
    })
    .await;
    let log = folder.path().join("log");
    tree.node.write("sys/audit/all", json!({ "type": "file", "options": { "file_path": log } })).await;
    tree.check(&tree.root, &format!("GET a/auth/token/lookup => 200 {}", tree.root)).await;
    tree.check("expired", &format!(r#"POST a/auth/token/revoke {{"token":"{}"}} => 403"#, tree.root)).await;
    tree.node.core().drain_audit(std::time::Duration::from_secs(20)).await;
    let text = std::fs::read_to_string(log).expect("the log");
    assert!(text.contains("auth/token/revoke") && !text.contains(&tree.root), "{text}");
}
