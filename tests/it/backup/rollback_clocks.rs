//! The pause after a restore, and rollbacks of credentials whose times do not show their order.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use holdfast_backend::logical::Operation::{Read, Update};
use holdfast_base::runtime::Runtime;
use holdfast_raft::conditions::{self, NodeCondition};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::recovery_rules::{delete, live, upload};
use crate::support::clock::skewed_runtime;
use crate::support::{LocalNode, wait_until};

const RAFT: &str = "sys/storage/raft";
const USER: &str = "auth/userpass/users/ann";

/// Starts a node whose clock is an hour ahead.
async fn start() -> (TempDir, Arc<LocalNode>, Arc<AtomicU64>) {
    let (data, (runtime, skew)) = (tempfile::tempdir().expect("a folder"), skewed_runtime());
    let node = LocalNode::start_on(runtime, Some(data.path()), &[], |_, _| {}).await;
    for kind in ["userpass", "approle"] {
        node.write(&format!("sys/auth/{kind}"), json!({ "type": kind })).await;
    }
    node.write("auth/approle/role/app", json!({ "role_id": "app" })).await;
    skew.store(3600, Ordering::SeqCst);
    (data, node, skew)
}

async fn roll_back_to_loaded(node: &LocalNode, status: Value) {
    let id = status["snapshot_id"].as_str().expect("an id");
    let path = format!("{RAFT}/snapshot-load/{id}");
    wait_until("the backup is loaded", async || live(node, &path).await.expect("a status")["status"] == "ready").await;
    node.write(&format!("{RAFT}/rollback"), json!({ "snapshot_id": id })).await;
}

async fn roll_back(node: &LocalNode, snapshot: Vec<u8>) {
    roll_back_to_loaded(node, upload(node, &node.root, snapshot).await.expect("a load")).await;
}

async fn undo(node: &LocalNode) {
    let history = live(node, &format!("{RAFT}/history")).await.expect("a history");
    let last = history["entries"].as_array().and_then(|entries| entries.last()).expect("an entry");
    let status = node.write(&format!("{RAFT}/history/load"), json!({ "undo_file": last["undo_file"] })).await;
    roll_back_to_loaded(node, status).await;
}

async fn create_batch_token(node: &LocalNode) -> String {
    node.create_token(&node.root, json!({ "type": "batch", "policies": ["default"] })).await.0
}

async fn logs_in(node: &LocalNode, user: &str, password: &str) -> bool {
    node.call(Update, &format!("auth/userpass/login/{user}"), "", json!({ "password": password })).await.is_ok()
}

#[derive(Clone, Copy, Debug)]
enum Credential {
    User,
    SecretId,
    Token,
}

impl Credential {
    async fn create(self, node: &LocalNode, name: &str) {
        match self {
            Credential::User => node.write(&format!("auth/userpass/users/{name}"), json!({ "password": "p" })).await,
            Credential::SecretId => {
                node.write("auth/approle/role/app/custom-secret-id", json!({ "secret_id": name })).await
            }
            Credential::Token => node.write("auth/token/create", json!({ "id": name, "policies": ["default"] })).await,
        };
    }

    async fn revoke(self, node: &LocalNode, name: &str) {
        match self {
            Credential::User => delete(node, &format!("auth/userpass/users/{name}")).await,
            Credential::SecretId => {
                drop(node.write("auth/approle/role/app/secret-id/destroy", json!({ "secret_id": name })).await)
            }
            Credential::Token => drop(node.write("auth/token/revoke", json!({ "token": name })).await),
        }
    }

    async fn is_accepted(self, node: &LocalNode, name: &str) -> bool {
        let login = json!({ "role_id": "app", "secret_id": name });
        match self {
            Credential::User => logs_in(node, name, "p").await,
            Credential::SecretId => node.call(Update, "auth/approle/login", "", login).await.is_ok(),
            Credential::Token => node.call(Read, "auth/token/lookup-self", name, json!({})).await.is_ok(),
        }
    }
}

#[tokio::test]
async fn a_restore_pauses_the_expiry_of_its_leases_and_scheduled_rotations() {
    check_pause(false).await;
}

#[tokio::test]
async fn a_rollback_neither_ends_the_pause_nor_extends_it_to_later_leases() {
    check_pause(true).await;
}

async fn check_pause(has_rollback: bool) {
    let data = tempfile::tempdir().expect("a folder");
    let node = LocalNode::start_on(skewed_runtime().0, Some(data.path()), &[], |_, _| {}).await;
    node.mount_one_time_passwords().await;
    node.write("sys/mounts/ssh/tune", json!({ "default_lease_ttl": "1h" })).await;
    node.write("sys/mounts/transit", json!({ "type": "transit" })).await;
    node.write("transit/keys/app", json!({ "auto_rotate_period": "1h" })).await;
    let (token, _) = node.create_token(&node.root, json!({ "ttl": "1h" })).await;
    let (held, revoked) = (node.create_lease(&token).await, node.create_lease(&node.root).await);
    let snapshot = node.save_snapshot(&node.root).await.expect("a snapshot");
    // A running node distrusts a jump of its clock.
    let restart_at = async |node: Arc<LocalNode>, minute: u64| {
        let (runtime, skew) = skewed_runtime();
        skew.store(60 * minute, Ordering::SeqCst);
        node.restart_on(runtime, |_, _| {}).await
    };
    let node = restart_at(node, 55).await;
    node.restore_snapshot(snapshot).await.expect("a restore");
    let (later_token, _) = node.create_token(&node.root, json!({ "ttl": "6m" })).await;
    let of_later_token = node.create_lease(&later_token).await;
    node.write("sys/mounts/ssh/tune", json!({ "default_lease_ttl": "6m" })).await;
    let later = node.create_lease(&node.root).await;
    node.write("sys/leases/revoke", json!({ "lease_id": revoked })).await;
    if has_rollback {
        roll_back(&node, node.save_snapshot(&node.root).await.expect("a snapshot")).await;
    }

    let node = restart_at(node, 65).await;
    let version =
        async |node: &LocalNode| live(node, "transit/keys/app").await.expect("a key")["latest_version"].take();
    for lease in [later, of_later_token] {
        wait_until("a later lease ends", async || !node.has_key_with(&lease).await).await;
    }
    assert!(node.has_key_with(&held).await && !node.has_key_with(&revoked).await);
    assert!(!Credential::Token.is_accepted(&node, &token).await);
    assert_eq!(version(&node).await, 1);

    let node = restart_at(node, 75).await;
    wait_until("the end of the pause", async || !node.has_key_with(&held).await && version(&node).await == 2).await;
}

#[tokio::test]
async fn an_undo_returns_the_credentials_of_a_clock_that_was_set_back() {
    // Each kind has its own node, because the period of one would also cover the others.
    for kind in [Credential::User, Credential::SecretId, Credential::Token] {
        let (_data, node, skew) = start().await;
        let accepted = async || [kind.is_accepted(&node, "earlier").await, kind.is_accepted(&node, "later").await];
        kind.create(&node, "earlier").await;
        let snapshot = node.save_snapshot(&node.root).await.expect("a snapshot");
        skew.store(0, Ordering::SeqCst);
        kind.create(&node, "later").await;
        roll_back(&node, snapshot).await;
        assert_eq!(accepted().await, [true, false], "{kind:?}");

        kind.revoke(&node, "earlier").await;
        undo(&node).await;
        assert_eq!(accepted().await, [false, true], "{kind:?}");
    }
}

#[tokio::test]
async fn a_user_who_was_created_again_loses_both_passwords_and_stays_deleted() {
    for (later_skew, restores_between) in [(0, false), (0, true), (3600, false)] {
        let (_data, node, skew) = start().await;
        node.write(USER, json!({ "password": "leaked" })).await;
        let snapshot = node.save_snapshot(&node.root).await.expect("a snapshot");
        if restores_between {
            roll_back(&node, snapshot.clone()).await;
        }
        skew.store(later_skew, Ordering::SeqCst);
        delete(&node, USER).await;
        node.write(USER, json!({ "password": "p" })).await;
        roll_back(&node, snapshot).await;
        assert!(!logs_in(&node, "ann", "leaked").await && !logs_in(&node, "ann", "p").await, "{later_skew}");

        delete(&node, USER).await;
        undo(&node).await;
        assert!(!logs_in(&node, "ann", "p").await, "{later_skew}");
    }
}

#[tokio::test]
async fn an_undo_refuses_both_passwords_of_a_discarded_user_who_was_created_again() {
    let (_data, node, skew) = start().await;
    let snapshot = node.save_snapshot(&node.root).await.expect("a snapshot");
    node.write(USER, json!({ "password": "leaked" })).await;
    roll_back(&node, snapshot).await;
    skew.store(0, Ordering::SeqCst);
    node.write(USER, json!({ "password": "p" })).await;
    undo(&node).await;
    assert!(!logs_in(&node, "ann", "leaked").await && !logs_in(&node, "ann", "p").await);
}

#[tokio::test]
async fn a_rollback_ends_later_batch_tokens_and_its_undo_returns_them() {
    let (_data, node, skew) = start().await;
    let create = async || {
        skew.fetch_add(2, Ordering::SeqCst);
        create_batch_token(&node).await
    };
    let (earlier, snapshot, later) =
        (create().await, node.save_snapshot(&node.root).await.expect("a snapshot"), create().await);
    roll_back(&node, snapshot).await;
    let tokens = [earlier, later, create().await];
    let accepted =
        || futures_util::future::join_all(tokens.iter().map(|token| Credential::Token.is_accepted(&node, token)));
    assert_eq!(accepted().await, [true, false, true]);
    undo(&node).await;
    assert_eq!(accepted().await, [true, true, false]);
}

#[tokio::test]
async fn a_backup_that_is_dated_before_its_own_rollback_revives_no_batch_token() {
    let (_data, node, skew) = start().await;
    let create = async || create_batch_token(&node).await;
    let (earlier, first) = (create().await, node.save_snapshot(&node.root).await.expect("a snapshot"));
    skew.store(4000, Ordering::SeqCst);
    let later = create().await;
    skew.store(6000, Ordering::SeqCst);
    roll_back(&node, first).await;
    skew.store(5000, Ordering::SeqCst);
    let second = node.save_snapshot(&node.root).await.expect("a snapshot");
    skew.store(7000, Ordering::SeqCst);
    roll_back(&node, second).await;
    assert!(Credential::Token.is_accepted(&node, &earlier).await);
    assert!(!Credential::Token.is_accepted(&node, &later).await);
}

#[tokio::test]
async fn a_rollback_that_was_dated_ahead_spares_no_batch_token_of_the_next_one() {
    let (_data, node, skew) = start().await;
    let first = node.save_snapshot(&node.root).await.expect("a snapshot");
    skew.store(90_000, Ordering::SeqCst);
    roll_back(&node, first).await;
    skew.store(4000, Ordering::SeqCst);
    undo(&node).await;
    let create = async || {
        skew.fetch_add(2, Ordering::SeqCst);
        create_batch_token(&node).await
    };
    let (earlier, second, later) =
        (create().await, node.save_snapshot(&node.root).await.expect("a snapshot"), create().await);
    roll_back(&node, second).await;
    assert!(Credential::Token.is_accepted(&node, &earlier).await);
    assert!(!Credential::Token.is_accepted(&node, &later).await);
}

#[tokio::test]
async fn the_backup_of_a_standby_whose_clock_is_ahead_spares_no_later_batch_token() {
    let data = [(); 3].map(|()| tempfile::tempdir().expect("a folder"));
    let ((right, skew), (wrong, error)) = (skewed_runtime(), skewed_runtime());
    error.store(3600, Ordering::SeqCst);
    let other = Runtime { clock: right.clock.clone(), ..Runtime::real() };
    let node = LocalNode::start_on(right, Some(data[0].path()), &[], |_, _| {}).await;
    let _second = node.start_non_voter_on(other, "second", data[1].path()).await;
    let standby = node.start_non_voter_on(wrong, "third", data[2].path()).await;
    let has_noticed = async || conditions::is_reported(&standby.core().raft, NodeCondition::WrongClock);
    wait_until("the standby knows that its clock is wrong", has_noticed).await;
    let snapshot = standby.save_snapshot(&node.root).await.expect("a snapshot");
    // The standby knows the others' time only up to a round trip.
    skew.store(30, Ordering::SeqCst);
    let later = create_batch_token(&node).await;
    assert!(Credential::Token.is_accepted(&node, &later).await);
    roll_back(&node, snapshot).await;
    assert!(!Credential::Token.is_accepted(&node, &later).await);
}

#[tokio::test]
async fn a_leader_whose_clock_is_behind_ends_later_batch_tokens() {
    let data = [(); 3].map(|()| tempfile::tempdir().expect("a folder"));
    let (others, skew) = skewed_runtime();
    let node = LocalNode::start_on(Runtime::real(), Some(data[0].path()), &[], |_, _| {}).await;
    let mut members = Vec::new();
    for (name, data) in ["second", "third"].into_iter().zip(&data[1..]) {
        let runtime = Runtime { clock: others.clock.clone(), ..Runtime::real() };
        members.push(node.start_non_voter_on(runtime, name, data.path()).await);
    }
    let create = async || create_batch_token(&node).await;
    let fall_behind = async |seconds: u64| {
        skew.store(seconds, Ordering::SeqCst);
        wait_until("the leader dates tokens by the other clocks", async || {
            let token = node.write("auth/token/lookup", json!({ "token": create().await })).await;
            token["creation_time"].as_i64().expect("a time").abs_diff(others.clock.now().seconds()) < 60
        })
        .await;
    };
    let snapshot = node.save_snapshot(&node.root).await.expect("a snapshot");
    fall_behind(3600).await;
    let later = create().await;
    // Each probe measures a slightly different offset, so the rollback needs a clear distance from the token.
    fall_behind(7200).await;
    assert!(Credential::Token.is_accepted(&node, &later).await);
    roll_back(&node, snapshot).await;
    assert!(!Credential::Token.is_accepted(&node, &later).await);
}
