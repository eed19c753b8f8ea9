//! Moves of mounts between namespaces.

use serde_json::json;

use super::jobs::{SMALL_PAGES, start, store_broken_lease, wait_until_no_key_has};
use super::known_faults::create_lease;
use super::tree::{ALL, Tree, text};
use crate::support::{LocalNode, wait_until};

/// Starts a move, and returns the request for its status.
async fn begin_move(tree: &Tree, from: &str, to: &str) -> String {
    let answer = tree.ok(&format!("POST sys/remount {}", json!({ "from": from, "to": to }))).await;
    format!("GET sys/remount/status/{}", text(&answer["data"]["migration_id"]))
}

async fn wait_for_move(tree: &Tree, status: &str) {
    wait_until(status, async || tree.ok(status).await["data"]["migration_info"]["status"] == "success").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn data_moves_in_every_direction() {
    let tree = start().await;
    for (name, size) in [1, 1, 1, 400_000].into_iter().enumerate() {
        tree.ok(&format!("POST a/kv/marker{name} {}", json!({ "v": "x".repeat(size) }))).await;
    }
    for pair in ["a/kv", "b/moved", "b/renamed", "moved", "a/kv"].windows(2) {
        let (from, to) = (pair[0], pair[1]);
        let status = begin_move(&tree, from, to).await;
        wait_for_move(&tree, &status).await;
        let lines = format!(
            r#"GET {to}/s => 200 <a>
               GET {to}/marker3 => 200 xxx
               LIST {to} => 200 ["marker0","marker1","marker2","marker3","s"]
               GET {from}/s => 404
               [a] {status} => 404"#
        );
        tree.check(&tree.root, &lines).await;
    }
    tree.ok("DELETE a/sys/mounts/kv").await;
    wait_until_no_key_has(&tree, "marker").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens_and_leases_end_and_entities_stay_behind() {
    let tree = start().await;
    let lease = create_lease(&tree, "a").await;
    wait_for_move(&tree, &begin_move(&tree, "a/ssh", "b/ssh").await).await;
    assert!(!tree.node.has_key_with(&lease).await);
    tree.ok(r#"POST a/sys/auth/up {"type":"userpass"}"#).await;
    tree.ok(r#"POST a/auth/up/users/ann {"password":"p"}"#).await;
    let (_, login) = tree.send("", r#"POST a/auth/up/login/ann {"password":"p"}"#).await;
    let status = begin_move(&tree, "a/auth/up", "b/auth/up").await;
    tree.check(&text(&login["auth"]["client_token"]), "GET auth/token/lookup-self => 403").await;
    wait_for_move(&tree, &status).await;
    tree.check(&tree.root, "LIST a/identity/entity/id => 200\nLIST b/identity/entity/id => 404").await;
    tree.check("", r#"POST b/auth/up/login/ann {"password":"p"} => 200"#).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_needs_sudo_and_room_in_each_namespace() {
    let tree = start().await;
    for (below, status) in [("read", 403), ("update", 403), ("update sudo", 200)] {
        let token = tree.token("a", &[("sys/remount", ALL), ("x/sys/remount", below)]).await;
        tree.check(&token, &format!(r#"[a] POST sys/remount {{"from":"x/kv","to":"taken"}} => {status}"#)).await;
    }
    store_broken_lease(&tree, "a", 1).await;
    tree.check(
        &tree.root,
        r#"[a] POST sys/remount {"from":"b/kv","to":"new"} => 400 no matching mount
           POST sys/remount {"from":"a/kv","to":"b/kv"} => 400 in use
           POST sys/remount {"from":"a/kv","to":"b"} => 400 namespace
           POST sys/remount {"from":"a/identity","to":"b/new"} => 400 cannot remount
           POST sys/remount {"from":"a/db","to":"b/db"} => 400 unfinished
           POST sys/namespaces/api-lock/lock/b => 200
           POST sys/remount {"from":"b/kv","to":"a/new"} => 503 locked
           POST sys/remount {"from":"a/kv","to":"b/new"} => 503 locked"#,
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_outlives_a_restart_and_the_namespace_of_its_source() {
    let data = tempfile::tempdir().expect("a folder");
    let mut tree = Tree::create_on(LocalNode::start_in(Some(data.path()), &[], SMALL_PAGES).await).await;
    let lease = store_broken_lease(&tree, "b", 0).await;
    tree.ok(r#"POST b/db/roles/app {"db_name":"shop","creation_statements":"SELECT 1"}"#).await;
    let status = begin_move(&tree, "b/db", "db").await;
    tree.ok("DELETE sys/namespaces/b").await;
    tree.node = tree.node.restart_with(|_| {}).await;
    let lines = format!(
        r#"{status} => 200 in-progress
           GET db/roles/app => 503 moving
           POST sys/mounts/db/tune {{"description":"d"}} => 503 moving
           POST sys/remount {{"from":"db","to":"a/db"}} => 503 moving
           DELETE sys/mounts/db => 400 moving
           POST sys/leases/revoke-force/{lease} => 204"#
    );
    tree.check(&tree.root, &lines).await;
    wait_for_move(&tree, &status).await;
    tree.check(&tree.root, "GET db/roles/app => 200 SELECT 1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_that_could_never_end_is_refused() {
    let data = tempfile::tempdir().expect("a folder");
    let mut tree = Tree::create_on(LocalNode::start_in(Some(data.path()), &[], SMALL_PAGES).await).await;
    tree.ok(&format!("POST a/kv/large {}", json!({ "v": "x".repeat(900_000) }))).await;
    tree.node = tree.node.restart_with_config(|config, _| config.storage.max_entry_size = 500_000).await;
    let lines = r#"POST sys/remount {"from":"a/kv","to":"b/moved"} => 400 raise max_entry_size
                   GET a/kv/s => 200 <a>
                   DELETE a/kv/large => 204"#;
    tree.check(&tree.root, lines).await;
    wait_for_move(&tree, &begin_move(&tree, "a/kv", "b/moved").await).await;
}
