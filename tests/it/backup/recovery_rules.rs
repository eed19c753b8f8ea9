//! Who may read and recover what in a loaded snapshot, and when the snapshot ends.

use std::sync::Arc;
use std::time::Duration;

use holdfast_backend::logical::Operation::{self, Delete, List, Read, Scan, Update};
use holdfast_backend::logical::snapshot::{RECOVER_HEADER, SOURCE_HEADER};
use holdfast_backend::logical::{Error, Request, Response, Upload};
use holdfast_base::limits::Limits;
use serde_json::{Value, json};

use crate::support::LocalNode;

const LOAD: &str = "sys/storage/raft/snapshot-load";

/// A node with a loaded snapshot of itself.
struct Loaded<'a> {
    node: &'a LocalNode,
    id: String,
}

impl Loaded<'_> {
    async fn now(node: &LocalNode) -> Loaded<'_> {
        let status = upload(node, &node.root, node.save_snapshot(&node.root).await.expect("a snapshot")).await;
        Loaded { node, id: status.expect("a load")["snapshot_id"].as_str().expect("an id").into() }
    }

    async fn read(&self, operation: Operation, path: &str, token: &str) -> Result<Value, Error> {
        self.node.call(operation, path, token, json!({ "read_snapshot_id": self.id })).await.map(data)
    }

    async fn recover(&self, path: &str) -> Result<Value, Error> {
        self.recover_as(&self.node.root, path, path, json!({})).await
    }

    async fn recover_as(&self, token: &str, source: &str, path: &str, body: Value) -> Result<Value, Error> {
        let headers = [(RECOVER_HEADER.to_string(), self.id.clone()), (SOURCE_HEADER.to_string(), source.to_string())];
        let request = Request { token: Some(token.into()), headers: headers.into(), ..Request::internal(path) };
        self.node.send(&request.with_data(body.as_object().cloned().expect("an object"))).await.map(data)
    }

    /// Waits until no mount is being recovered, and returns the status.
    async fn wait_for_mount(&self) -> Value {
        loop {
            let status = live(self.node, &format!("{LOAD}/{}", self.id)).await.expect("a status");
            if status["mount_recovery"].is_null() {
                return status;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    async fn export(&self) -> Vec<u8> {
        let path = format!("{LOAD}/{}/export", self.id);
        let response = self.node.call(Read, &path, &self.node.root, json!({})).await.expect("an export");
        let (mut parts, mut archive) = (response.rest.expect("a body"), Vec::new());
        while let Some(part) = parts.recv().await {
            archive.extend_from_slice(&part);
        }
        archive
    }
}

/// Starts a node with the secrets `a`, `b` and `team/c` at `kv/`.
async fn start() -> Arc<LocalNode> {
    let node = LocalNode::start_with_env(&[], Limits { scan_page: 2, ..Limits::PRODUCTION }).await;
    node.write("sys/mounts/kv", json!({ "type": "kv" })).await;
    for name in ["a", "b", "team/c"] {
        node.write(&format!("kv/{name}"), json!({ "v": name })).await;
    }
    node
}

pub(super) async fn upload(node: &LocalNode, token: &str, archive: Vec<u8>) -> Result<Value, Error> {
    let upload = Some(Upload::new(futures_util::stream::iter([Ok(archive.into())])));
    node.send(&Request { upload, token: Some(token.into()), ..Request::internal(LOAD) }).await.map(data)
}

pub(super) async fn live(node: &LocalNode, path: &str) -> Result<Value, Error> {
    node.call(Read, path, &node.root, json!({})).await.map(data)
}

pub(super) async fn delete(node: &LocalNode, path: &str) {
    node.call(Delete, path, &node.root, json!({})).await.expect(path);
}

fn data(response: Response) -> Value {
    response.data.map_or(Value::Null, Value::Object)
}

#[track_caller]
fn assert_refused(outcome: Result<Value, Error>, words: &str) {
    assert!(outcome.as_ref().is_err_and(|error| error.to_string().contains(words)), "{words}: {outcome:?}");
}

#[tokio::test]
async fn live_policies_decide() {
    let node = start().await;
    let token = node.token_with_policy("p", r#"path "*" { capabilities = ["read", "recover", "sudo"] }"#).await;
    let loaded = Loaded::now(&node).await;
    let rules = r#"
        path "*" { capabilities = ["read", "list", "scan", "create", "update"] }
        path "kv/b" { capabilities = ["recover"] }
        path "kv/copy" { capabilities = ["recover"] }
        path "kv/team/*" { capabilities = ["read", "list", "scan", "recover"] denied_parameters { read_snapshot_id = [] } }
        path "sys/policies/acl/copy" { capabilities = ["recover"] }
        path "sys/policies/acl/p" { capabilities = ["deny"] }
        path "sys/mounts/kv" { capabilities = ["read", "recover"] }
        path "sys/mounts/copy" { capabilities = ["recover", "sudo"] }"#;
    node.write("sys/policies/acl/p", json!({ "policy": rules })).await;
    for (operation, path) in [(Read, "kv/b"), (Read, "kv/team/c"), (List, "kv/team/"), (Scan, "kv/team/")] {
        assert_refused(loaded.read(operation, path, &token).await, "permission denied");
    }
    assert_eq!(loaded.read(Scan, "kv/", &token).await.unwrap()["keys"], json!(["a", "b"]));
    for (source, path, words) in [
        ("kv/a", "kv/a", "permission denied"),
        ("kv/b", "kv/copy", "permission denied"),
        ("kv/team/c", "kv/copy", "permission denied"),
        ("sys/policies/acl/P", "sys/policies/acl/copy", "permission denied"),
        ("sys/mounts/kv", "sys/mounts/kv", "permission denied"),
        ("sys/mounts/kv/", "sys/mounts/copy", "permission denied"),
        ("cubbyhole/a", "kv/copy", "same mount"),
        ("sys/mounts/kv", "sys/policies/acl/copy", "same kind"),
    ] {
        assert_refused(loaded.recover_as(&token, source, path, json!({})).await, words);
    }
    let refused = loaded.recover_as(&token, "kv/a", "kv/a", json!({})).await;
    assert!(
        matches!(&refused, Err(Error::Denied(words)) if words.concat().contains("capability recover")),
        "{refused:?}"
    );
    assert_refused(upload(&node, &token, Vec::new()).await, "permission denied");
    assert_refused(loaded.recover_as(&token, "kv/b", "kv/b", json!({ "v": "own" })).await, "takes only dry_run");
    assert_eq!(loaded.recover_as(&token, "kv/b", "kv/b", json!({})).await.unwrap()["changed"], false);
}

#[tokio::test]
async fn a_reader_without_recover_gets_no_deleted_secret() {
    let node = start().await;
    let rules = r#"
        path "kv/*" { capabilities = ["read"] }
        path "kv/b" { capabilities = ["read", "recover"] }
        path "kv/copy" { capabilities = ["read", "recover"] }"#;
    let (token, loaded) = (node.token_with_policy("p", rules).await, Loaded::now(&node).await);
    delete(&node, "kv/a").await;
    assert_refused(loaded.read(Read, "kv/a", &token).await, "permission denied");
    assert_refused(loaded.recover_as(&token, "kv/a", "kv/copy", json!({})).await, "permission denied");
    assert_eq!(loaded.read(Read, "kv/b", &token).await.unwrap()["v"], "b");
    assert_eq!(loaded.recover_as(&token, "kv/b", "kv/copy", json!({})).await.unwrap()["changed"], true);
    assert_eq!(live(&node, "kv/copy").await.unwrap()["v"], "b");
}

#[tokio::test]
async fn explain_and_who_agree_with_recoveries() {
    let node = start().await;
    node.write("kv/limited", json!({ "v": "forbidden" })).await;
    let rules = r#"
        path "kv/a" { capabilities = ["recover"] }
        path "kv/b" { capabilities = ["create", "update"] }
        path "kv/limited" { capabilities = ["update", "recover"] allowed_parameters { v = ["a"] } }
        path "kv/team/*" { capabilities = ["recover"] denied_parameters { read_snapshot_id = [] } }
        path "sys/mounts/kv" { capabilities = ["recover"] }"#;
    let (token, loaded) = (node.token_with_policy("p", rules).await, Loaded::now(&node).await);
    for (path, reason) in [
        ("kv/a", "granted"),
        ("kv/b", "missing_capability"),
        ("kv/limited", "refused_parameter"),
        ("kv/team/c", "granted"),
        ("sys/mounts/kv", "missing_sudo"),
    ] {
        let is_allowed = !matches!(loaded.recover_as(&token, path, path, json!({})).await, Err(Error::Denied(_)));
        assert_eq!(is_allowed, reason == "granted", "{path}");
        let answer =
            node.write("sys/policies/explain", json!({ "path": path, "operation": "recover", "token": token })).await;
        assert_eq!(json!([answer["allowed"], answer["reason"]]), json!([is_allowed, reason]), "{path}");
        let answer = node.write("sys/policies/who", json!({ "path": path, "operations": "recover" })).await;
        assert_eq!(answer["holders"][0]["name"] == "p", is_allowed, "{path}");
    }
}

#[tokio::test]
async fn a_reused_path_or_token_id_reveals_nothing() {
    let node = start().await;
    let chosen = json!({ "id": "chosen", "policies": ["default"] });
    let (token, _) = node.create_token(&node.root, chosen.clone()).await;
    node.call(Update, "cubbyhole/a", &token, json!({ "v": 1 })).await.unwrap();
    let loaded = Loaded::now(&node).await;
    assert_eq!(loaded.read(Read, "cubbyhole/a", &token).await.unwrap()["v"], 1);
    assert_eq!(loaded.read(Read, "cubbyhole/a", &node.root).await, Err(Error::Absent));
    node.write("auth/token/revoke", json!({ "token": token })).await;
    assert_refused(loaded.read(Read, "cubbyhole/a", &token).await, "permission denied");
    // The id is free when the revocation has ended.
    while node.call(Update, "auth/token/create", &node.root, chosen.clone()).await.is_err() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(loaded.read(Read, "cubbyhole/a", &token).await, Err(Error::Absent));

    delete(&node, "sys/mounts/kv").await;
    assert_refused(loaded.read(Read, "kv/a", &node.root).await, "recover a deleted mount");
    node.write("sys/mounts/kv", json!({ "type": "kv" })).await;
    assert_refused(loaded.read(Read, "kv/a", &node.root).await, "did not exist");
    assert_refused(loaded.recover("kv/a").await, "did not exist");
}

#[tokio::test]
async fn each_kind_of_object_comes_back() {
    let node = start().await;
    node.write("sys/mounts/v2", json!({ "type": "kv-v2" })).await;
    node.write("sys/mounts/ssh", json!({ "type": "ssh" })).await;
    node.write("v2/metadata/a", json!({ "custom_metadata": { "owner": "ann" } })).await;
    for (path, deleted, field, body) in [
        ("kv/a", "kv/a", "v", json!({ "v": 1 })),
        ("cubbyhole/a", "cubbyhole/a", "v", json!({ "v": 1 })),
        ("v2/data/a", "v2/metadata/a", "data", json!({ "data": { "v": 1 } })),
        ("v2/data/b", "v2/data/b", "data", json!({ "data": { "v": 1 } })),
        ("ssh/config/ca", "ssh/config/ca", "public_key", json!({ "key_type": "ed25519" })),
        ("sys/policies/acl/p", "sys/policies/acl/p", "expiration", json!({ "policy": "# none", "ttl": "1h" })),
    ] {
        node.write(path, body).await;
        let (before, loaded) = (live(&node, path).await.unwrap()[field].take(), Loaded::now(&node).await);
        delete(&node, deleted).await;
        node.write("sys/rotate", json!({})).await;
        assert_eq!(loaded.read(Read, path, &node.root).await.unwrap()[field], before, "{path}");
        for (dry_run, changed) in [(true, true), (false, true), (false, false)] {
            let answer = loaded.recover_as(&node.root, path, path, json!({ "dry_run": dry_run })).await;
            assert_eq!(answer, Ok(json!({ "changed": changed })), "{path}");
        }
        assert!(!before.is_null() && live(&node, path).await.unwrap()[field] == before, "{path}");
        delete(&node, &format!("{LOAD}/{}", loaded.id)).await;
    }
    assert_eq!(live(&node, "v2/metadata/a").await.unwrap()["custom_metadata"]["owner"], "ann");
    assert_eq!(live(&node, "v2/metadata/b").await.unwrap()["current_version"], 2);
}

#[tokio::test]
async fn a_mount_comes_back_at_a_free_path() {
    let node = start().await;
    for kind in ["transit", "pki", "database"] {
        node.write(&format!("sys/mounts/{kind}"), json!({ "type": kind })).await;
    }
    node.write("kv/large", json!({ "v": "x".repeat(900_000) })).await;
    let encrypted = node.write("transit/encrypt/k", json!({ "plaintext": "YQ==" })).await;
    let loaded = Loaded::now(&node).await;
    for (name, words) in [("kv", "in use"), ("pki", "force"), ("database", "only kv"), ("auth/token", "only kv")] {
        assert_refused(loaded.recover(&format!("sys/mounts/{name}")).await, words);
    }
    assert_refused(
        loaded.recover_as(&node.root, "sys/mounts/kv", "sys/mounts/auth/x", json!({})).await,
        "cannot mount",
    );
    assert_eq!(loaded.recover("sys/mounts/never").await, Err(Error::Absent));
    for path in ["sys/mounts/kv", "sys/mounts/transit", "sys/mounts/pki"] {
        let old = live(&node, path).await.unwrap();
        delete(&node, path).await;
        let new = loaded.recover_as(&node.root, path, path, json!({ "force": true })).await.unwrap();
        assert_eq!(loaded.wait_for_mount().await["mount_error"], Value::Null);
        assert!(new["uuid"] != old["uuid"] && live(&node, path).await.unwrap()["uuid"] == new["uuid"]);
    }
    assert_eq!(live(&node, "kv/large").await.unwrap()["v"].as_str().map(str::len), Some(900_000));
    assert_eq!(live(&node, "kv/team/c").await.unwrap()["v"], "team/c");
    let decrypted = node.write("transit/decrypt/k", json!({ "ciphertext": encrypted["ciphertext"] })).await;
    assert_eq!(decrypted["plaintext"], "YQ==");
}

#[tokio::test]
async fn one_sound_snapshot_stays_until_a_seal_or_a_restore() {
    let (node, other) = (start().await, start().await);
    let own = node.save_snapshot(&node.root).await.unwrap();
    assert_refused(upload(&other, &other.root, own.clone()).await, "another cluster");
    assert_refused(upload(&node, &node.root, own[..own.len() / 2].to_vec()).await, "snapshot");
    assert_eq!(node.call(List, &format!("{LOAD}/"), &node.root, json!({})).await.map(data), Err(Error::Absent));

    let loaded = Loaded::now(&node).await;
    assert_refused(upload(&node, &node.root, own.clone()).await, "already loaded");
    node.write("sys/seal", json!({})).await;
    node.unseal().await;
    assert_refused(loaded.read(Read, "kv/a", &node.root).await, "load it again");
    let loaded = Loaded::now(&node).await;
    node.restore_snapshot(own).await.unwrap();
    assert_refused(loaded.recover("kv/a").await, "load it again");
}

#[tokio::test]
async fn an_export_has_the_loaded_data_and_the_present_keyring() {
    let node = start().await;
    let (revoked, _) = node.create_token(&node.root, json!({})).await;
    let (batch, _) = node.create_token(&node.root, json!({ "type": "batch", "policies": ["default"] })).await;
    let loaded = Loaded::now(&node).await;
    node.write("sys/rotate", json!({})).await;
    node.write("auth/token/revoke", json!({ "token": revoked })).await;
    node.write("sys/rotate/batch-token-key", json!({})).await;
    let (later, _) = node.create_token(&node.root, json!({})).await;
    delete(&node, "kv/a").await;
    let export = loaded.export().await;

    // Another cluster has only the keys in the file.
    let other = LocalNode::start().await;
    other.restore_snapshot(export.clone()).await.unwrap();
    other.unseal_with(&node.share).await;
    node.restore_snapshot(export).await.unwrap();
    for restored in [&other, &node] {
        let read = async |path: &str, token: &str| restored.call(Read, path, token, json!({})).await.map(data);
        assert_eq!(read("kv/a", &revoked).await.unwrap()["v"], "a");
        assert_eq!(read("sys/key-status", &revoked).await.unwrap()["term"], 2);
        for (token, is_valid) in [(&batch, true), (&later, false)] {
            assert_eq!(read("auth/token/lookup-self", token).await.is_ok(), is_valid);
        }
    }
}
