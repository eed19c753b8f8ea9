//! The rules of a restore in place: its permissions, its pause, its undo file, and the tokens of earlier rollbacks.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use holdfast_backend::logical::Error;
use holdfast_backend::logical::Operation::{Read, Update};
use holdfast_base::records::codec;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::runtime::{Runtime, UnixTime};
use holdfast_node::history::{self, Cause, Entry};
use holdfast_node::state::SharedState;
use holdfast_raft::conditions::NodeCondition;
use serde_json::{Value, json};

use super::recovery_rules::{live, upload};
use crate::support::clock::{end_pause, skewed_runtime, skipping_runtime};
use crate::support::{LocalNode, wait_until};

const RAFT: &str = "sys/storage/raft";
const RESTORE: &str = "sys/storage/raft/history/restore";

/// Loads a snapshot of the present state, and returns its id.
async fn load_present(node: &LocalNode) -> Value {
    let snapshot = node.save_snapshot(&node.root).await.expect("a snapshot");
    upload(node, &node.root, snapshot).await.expect("a load")["snapshot_id"].take()
}

async fn read_history(node: &LocalNode) -> Value {
    live(node, &format!("{RAFT}/history")).await.expect("a history")
}

async fn undo(node: &LocalNode) {
    let history = read_history(node).await;
    let last = history["entries"].as_array().and_then(|entries| entries.last()).expect("an entry");
    let status = node.write(&format!("{RAFT}/history/load"), json!({ "undo_file": last["undo_file"] })).await;
    let id = status["snapshot_id"].as_str().expect("an id");
    let path = format!("{RAFT}/snapshot-load/{id}");
    wait_until("the file is loaded", async || live(node, &path).await.expect("a status")["status"] == "ready").await;
    node.write(RESTORE, json!({ "snapshot_id": id })).await;
}

async fn is_accepted(node: &LocalNode, token: &str) -> bool {
    node.call(Read, "auth/token/lookup-self", token, json!({})).await.is_ok()
}

#[tokio::test]
async fn a_restore_pauses_the_expiry_of_its_leases_and_scheduled_rotations() {
    let data = tempfile::tempdir().expect("a folder");
    let node = LocalNode::start_on(skewed_runtime().0, Some(data.path()), &[], |_, _| {}).await;
    node.mount_one_time_passwords().await;
    node.write("sys/mounts/ssh/tune", json!({ "default_lease_ttl": "1h" })).await;
    node.write("sys/mounts/transit", json!({ "type": "transit" })).await;
    node.write("transit/keys/app", json!({ "auto_rotate_period": "1h" })).await;
    node.write(
        "identity/oidc/key/app",
        json!({ "algorithm": "EdDSA", "rotation_period": "1h", "verification_ttl": "1h", "allowed_client_ids": "*" }),
    )
    .await;
    node.write("identity/oidc/role/app", json!({ "key": "app", "ttl": "1m" })).await;
    node.write("auth/token/roles/app", json!({ "allowed_entity_aliases": "ann" })).await;
    let person = node.call(Update, "auth/token/create/app", &node.root, json!({ "entity_alias": "ann" })).await;
    let person = person.expect("a token").auth.expect("a token").client_token;
    // The header of a token names its key.
    let signing_key = async |node: &LocalNode| {
        let signed = node.call(Read, "identity/oidc/token/app", &person, json!({})).await.expect("a token");
        json!(signed.data)["token"].as_str().and_then(|jwt| jwt.split('.').next()).expect("a header").to_string()
    };
    let first_key = signing_key(&node).await;
    let (token, _) = node.create_token(&node.root, json!({ "ttl": "1h" })).await;
    let (held, revoked) = (node.create_lease(&token).await, node.create_lease(&node.root).await);
    let snapshot = node.save_snapshot(&node.root).await.expect("a snapshot");
    // A running node distrusts a jump of its clock.
    let restart_at = async |node: Arc<LocalNode>, minute: u64| {
        let (runtime, skipped) = skipping_runtime();
        skipped.store(60 * minute, Ordering::SeqCst);
        (node.restart_on(runtime, |_, _| {}).await, skipped)
    };
    let (node, _) = restart_at(node, 55).await;
    node.restore_snapshot(snapshot).await.expect("a restore");
    let (later_token, _) = node.create_token(&node.root, json!({ "ttl": "6m" })).await;
    let of_later_token = node.create_lease(&later_token).await;
    node.write("sys/mounts/ssh/tune", json!({ "default_lease_ttl": "6m" })).await;
    let later = node.create_lease(&node.root).await;
    node.write("sys/leases/revoke", json!({ "lease_id": revoked })).await;

    // By the dates, the pause would be over.
    let (node, skipped) = restart_at(node, 75).await;
    let version =
        async |node: &LocalNode| live(node, "transit/keys/app").await.expect("a key")["latest_version"].take();
    for lease in [later, of_later_token] {
        wait_until("a later lease ends", async || !node.has_key_with(&lease).await).await;
    }
    assert!(node.has_key_with(&held).await && !node.has_key_with(&revoked).await);
    assert!(!is_accepted(&node, &token).await);
    assert_eq!((version(&node).await, signing_key(&node).await), (json!(1), first_key.clone()));

    end_pause(node.core(), &skipped).await;
    wait_until("the held lease ends", async || !node.has_key_with(&held).await).await;
    assert_ne!(signing_key(&node).await, first_key);
    wait_until("the key is rotated", async || version(&node).await == 2).await;
    // By this clock the second version is from the future, and so due.
    let (node, _) = restart_at(node, 65).await;
    wait_until("a restart begins no pause", async || version(&node).await == 3).await;
}

#[tokio::test]
async fn the_restore_of_a_loaded_snapshot_obeys_the_rules_of_an_upload() {
    let node = LocalNode::start().await;
    let id = load_present(&node).await;
    let rule =
        |path: &str, capabilities: &str| format!("path \"{RAFT}/{path}\" {{ capabilities = [{capabilities}] }}\n");
    let (all, own) = (rule("*", r#""update", "sudo""#), rule("history/restore", r#""update", "sudo""#));
    let cases = [
        (rule("*", r#""update""#), [false, false]),
        (own, [true, false]),
        (all.clone() + &rule("snapshot", r#""deny""#), [false, false]),
        (all.clone() + &rule("snapshot", r#""read""#), [false, false]),
        (all.clone() + &rule("snapshot-force", r#""deny""#), [true, false]),
        (all, [true, true]),
    ];
    for (number, (policy, expected)) in cases.into_iter().enumerate() {
        let token = node.token_with_policy(&format!("operator-{number}"), &policy).await;
        for (force, is_allowed) in [false, true].into_iter().zip(expected) {
            let body = json!({ "snapshot_id": id, "dry_run": true, "force": force });
            match node.call(Update, RESTORE, &token, body).await {
                Ok(_) => assert!(is_allowed, "force={force}: {policy}"),
                Err(error) => assert!(
                    !is_allowed && matches!(error, Error::Denied(_) | Error::Forbidden(_)),
                    "{error:?}: {policy}"
                ),
            }
        }
    }
}

#[tokio::test]
async fn a_repeated_request_restores_once() {
    let node = LocalNode::start().await;
    let (body, epoch) = (json!({ "snapshot_id": load_present(&node).await }), node.epoch());
    let send = async || node.call(Update, RESTORE, &node.root, body.clone()).await;
    let (first, second) = tokio::join!(send(), send());
    assert!(first.is_ok() != second.is_ok(), "{:?}, {:?}", first.err(), second.err());
    assert!(matches!(send().await, Err(Error::Invalid(_))));
    assert_eq!(node.epoch(), epoch + 1);
    assert_eq!(read_history(&node).await["undo_files"].as_array().map(Vec::len), Some(1));
}

#[tokio::test]
async fn the_leader_keeps_the_undo_file_also_without_a_report() {
    let node = LocalNode::start().await;
    let snapshot = node.save_snapshot(&node.root).await.expect("a snapshot");
    node.write("sys/mounts/transit", json!({ "type": "transit" })).await;
    node.write("transit/keys/first", json!({})).await;
    node.restore_snapshot(snapshot).await.expect("a restore");
    let history = read_history(&node).await;
    assert_eq!(history["kept_undo_files"], json!([history["entries"][1]["undo_file"]]));

    // The undo removes this key, so its own file is kept too.
    node.write("sys/mounts/transit", json!({ "type": "transit" })).await;
    node.write("transit/keys/second", json!({})).await;
    undo(&node).await;
    assert!(live(&node, "transit/keys/first").await.is_ok());
    assert_eq!(read_history(&node).await["kept_undo_files"].as_array().map(Vec::len), Some(2));
}

#[tokio::test]
async fn no_restore_of_older_data_returns_a_batch_token_that_a_rollback_has_ended() {
    let (data, (runtime, skew)) = (tempfile::tempdir().expect("a folder"), skewed_runtime());
    let node = LocalNode::start_on(runtime, Some(data.path()), &[], |_, _| {}).await;
    let core = node.core();
    let create = async || {
        skew.fetch_add(2, Ordering::SeqCst);
        node.create_token(&node.root, json!({ "type": "batch", "policies": ["default"] })).await.0
    };
    let (earlier, snapshot) = (create().await, node.save_snapshot(&node.root).await.expect("a snapshot"));
    let (data_time, ended) = (Some(core.runtime.clock.now()), create().await);

    // The entry that release 0.5.0 writes.
    let before = core.node.history().await.expect("a history");
    let (cluster_id, time) = (before.last().cluster_id, core.runtime.clock.now());
    let entry = Entry { id: "r".into(), cluster_id, cause: Cause::Rollback, time, data_time, ..Entry::default() };
    let state = SharedState::new(core.runtime.clone(), core.raft.clone(), core.metrics.clone());
    let mut txn = state.begin_in(&core.node.require_unsealed().await.expect("keys"), NamespaceId::ROOT);
    txn.raw_txn().put_plain(history::key(), codec::encode(&before.with(entry)));
    state.commit(txn).await.expect("a commit");

    let tokens = [earlier, ended, create().await];
    let accepted = || futures_util::future::join_all(tokens.iter().map(|token| is_accepted(&node, token)));
    assert_eq!(accepted().await, [true, false, true]);
    for _ in 0..2 {
        node.restore_snapshot(snapshot.clone()).await.expect("a restore");
        assert_eq!(accepted().await, [true, false, true]);
    }
    undo(&node).await;
    assert_eq!(accepted().await, [true, false, true]);
}

#[tokio::test]
async fn a_standby_whose_clock_is_ahead_dates_its_backup_by_the_others() {
    let data = [(); 3].map(|()| tempfile::tempdir().expect("a folder"));
    let (wrong, error) = skewed_runtime();
    error.store(3600, Ordering::SeqCst);
    let node = LocalNode::start_on(Runtime::real(), Some(data[0].path()), &[], |_, _| {}).await;
    let _second = node.start_non_voter_on(Runtime::real(), "second", data[1].path()).await;
    let standby = node.start_non_voter_on(wrong, "third", data[2].path()).await;
    let has_noticed = async || standby.core().raft.is_condition_reported(NodeCondition::WrongClock);
    wait_until("the standby knows that its clock is wrong", has_noticed).await;
    let snapshot = standby.save_snapshot(&node.root).await.expect("a snapshot");
    let status = upload(&node, &node.root, snapshot).await.expect("a load");
    let time = status["time"].as_str().and_then(UnixTime::parse_rfc3339).expect("a time");
    assert!(time.seconds() < node.core().runtime.clock.now().seconds() + 30, "{status}");
}
