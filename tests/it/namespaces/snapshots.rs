//! Namespaces in restored and loaded snapshots.

use holdfast_backend::logical::snapshot::{RECOVER_HEADER, SOURCE_HEADER};
use holdfast_backend::logical::{Request, Upload};
use serde_json::{Value, json};

use super::jobs::{start, wait_until_no_key_has};
use super::known_faults::create_lease;
use super::tree::{Tree, text};
use crate::support::wait_until;

async fn upload(tree: &Tree, path: &str, query: Value, archive: Vec<u8>) -> Value {
    let upload = Some(Upload::new(futures_util::stream::iter([Ok(archive.into())])));
    let request = Request::internal(path).with_data(query.as_object().cloned().expect("an object"));
    let request = Request { token: Some(tree.root.as_str().into()), upload, ..request };
    Value::Object(tree.node.send(&request).await.expect(path).data.expect("data"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_brings_a_namespace_back_with_its_tokens_and_jobs() {
    let tree = start().await;
    let (old, lease) = (tree.admin("b").await, create_lease(&tree, "b").await);
    tree.ok(r#"[b] POST sys/mounts/ssh/tune {"default_lease_ttl":"2s"}"#).await;
    tree.ok(r#"[a/x] POST kv/marker {"a":"b"}"#).await;
    tree.ok("DELETE a/sys/namespaces/x").await;
    let archive = tree.node.save_snapshot(&tree.root).await.expect("a snapshot");
    tree.ok("DELETE sys/namespaces/b").await;
    wait_until_no_key_has(&tree, "namespace/").await;
    tree.ok("POST sys/namespaces/b").await;
    let new = tree.admin("b").await;

    let changes =
        upload(&tree, "sys/storage/raft/snapshot", json!({ "dry_run": true }), archive.clone()).await.to_string();
    for name in ["b/kv/", "b/sys/policy", "b/sys/expire/id", "sys/namespaces"] {
        assert!(changes.contains(&format!("\"{name}\"")), "{name}: {changes}");
    }
    assert!(!changes.contains("a/kv/"), "{changes}");

    tree.node.restore_snapshot(archive).await.expect("a restore");
    // The restore pauses the expiry of its own leases, so a later one shows that the job runs.
    let later = text(&tree.ok(r#"[b] POST ssh/creds/otp {"ip":"127.0.0.1"}"#).await["lease_id"]);
    wait_until_no_key_has(&tree, &later).await;
    wait_until_no_key_has(&tree, "marker").await;
    tree.check(&new, "[b] GET kv/s => 403").await;
    tree.check(&old, "[b] GET kv/s => 200 <b>").await;
    tree.ok(&format!(r#"POST sys/leases/lookup {{"lease_id":"{lease}"}}"#)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_child_recovers_its_own_secrets_but_not_those_of_its_predecessor() {
    let tree = start().await;
    tree.admin("b").await;
    let archive = tree.node.save_snapshot(&tree.root).await.expect("a snapshot");
    let id = text(&upload(&tree, "sys/storage/raft/snapshot-load", json!({}), archive).await["snapshot_id"]);
    let lines = format!(
        r#"DELETE a/kv/s => 204
           [a] GET kv/s?read_snapshot_id={id} => 200 <a>
           DELETE sys/namespaces/b => 200
           POST sys/namespaces/b => 200
           POST b/sys/mounts/kv {{"type":"kv"}} => 204
           [b] GET kv/s?read_snapshot_id={id} => 400 did not exist
           [b] GET sys/policies/acl/p?read_snapshot_id={id} => 400 did not exist"#
    );
    tree.check(&tree.root, &lines).await;
    for (path, is_recovered) in [("a/kv/s", true), ("b/kv/s", false), ("b/sys/policies/acl/p", false)] {
        let headers = [(RECOVER_HEADER.to_string(), id.clone())].into();
        let request = Request { token: Some(tree.root.as_str().into()), headers, ..Request::internal(path) };
        assert_eq!(tree.node.send(&request).await.is_ok(), is_recovered, "{path}");
    }
    tree.check(&tree.root, "GET a/kv/s => 200 <a>\nGET kv/s => 200 <root>").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_root_recovers_the_mounts_of_a_deleted_namespace() {
    let tree = start().await;
    let archive = tree.node.save_snapshot(&tree.root).await.expect("a snapshot");
    let id = text(&upload(&tree, "sys/storage/raft/snapshot-load", json!({}), archive).await["snapshot_id"]);
    for line in ["DELETE a/sys/namespaces/x", "POST a/sys/namespaces/x", "POST sys/namespaces/api-lock/lock/b"] {
        tree.ok(line).await;
    }
    let rules = [("sys/mounts/*", "read recover sudo"), ("a/x/sys/mounts/kv", "recover sudo"), ("a/sys/*", "recover")];
    let operator = tree.token("root", &rules).await;
    for (token, source, expected) in [
        (&operator, "a/kv", "sudo on a/sys/mounts/kv"),
        (&tree.root, "b/kv", "locked"),
        (&operator, "a/x/kv", "accepted"),
    ] {
        let headers =
            [(RECOVER_HEADER.to_string(), id.clone()), (SOURCE_HEADER.to_string(), format!("sys/mounts/{source}"))]
                .into();
        let request = Request { token: Some(token.as_str().into()), headers, ..Request::internal("sys/mounts/old") };
        let outcome = tree.node.send(&request).await.map_or_else(|error| error.to_string(), |_| "accepted".to_string());
        assert!(outcome.contains(expected), "{source}: {outcome}");
    }
    wait_until("the copy", async || tree.send(&tree.root, "GET old/s").await.0 == 200).await;
    tree.ok(r#"POST sys/remount {"from":"old","to":"a/x/kv"}"#).await;
    wait_until("the move", async || tree.send(&tree.root, "GET a/x/kv/s").await.0 == 200).await;
    tree.check(&tree.root, "GET a/x/kv/s => 200 <a/x>\nGET kv/s => 200 <root>").await;
}
