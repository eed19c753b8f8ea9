//! Namespaces in the audit log.

use std::path::Path;

use serde_json::{Value, json};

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
    assert_eq!(above["request"]["namespace"], json!({ "id": "root" }));
    assert!(unknown.to_string().contains("nope/auth/token/revoke/hmac-sha256:"), "{unknown}");
    // A new device gets a test entry, whatever its filter is.
    let paths: Vec<Value> = logged_requests(&own).iter().map(|entry| entry["request"]["path"].clone()).collect();
    assert_eq!(paths, ["sys/audit/test", "kv/s"]);
}
