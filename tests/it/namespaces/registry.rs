//! `sys/namespaces`: names, metadata, lists, deletion and locks.

use futures_util::future::join_all;
use holdfast_backend::logical::Operation::Read;
use holdfast_base::limits::Limits;
use serde_json::json;

use super::groups::{create_group, log_in};
use super::tree::{ALL, Tree, text};
use crate::support::LocalNode;

#[tokio::test(flavor = "multi_thread")]
async fn a_namespace_is_created_changed_and_deleted() {
    let tree = Tree::start().await;
    tree.check(
        &tree.root,
        r#"POST sys/namespaces/c {"custom_metadata":{"k":"v"}} => 200 "path":"c/"
           POST sys/namespaces/c {} => 200 {"k":"v"}
           PATCH sys/namespaces/c {"custom_metadata":{"n":"1","k":null}} => 200 {"n":"1"}
           PATCH sys/namespaces/c {"custom_metadata":{"n":1}} => 400 string or null
           POST sys/namespaces/c {"custom_metadata":{"n":1}} => 400 must be strings
           PATCH sys/namespaces/c {"custom_metadata":null} => 200 "custom_metadata":{}
           POST sys/namespaces/d {"seal":"shamir"} => 400 seal
           [c] GET sys/mounts => 200 "type":"ns_cubbyhole"
           [c] LIST sys/policies/acl => 200 "keys":["default"]
           POST sys/quotas/rate-limit/c {"path":"c/sys/","rate":1000} => 204
           DELETE sys/namespaces/a => 400 child namespaces
           DELETE sys/namespaces/c => 200 in-progress
           GET sys/namespaces/c => 404
           GET sys/quotas/rate-limit/c => 404
           DELETE sys/namespaces/c => 200 does not exist"#,
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mount_and_a_namespace_never_share_a_name() {
    let tree = Tree::start().await;
    tree.check(
        &tree.root,
        r#"POST sys/mounts/team/kv {"type":"kv"} => 204
           POST sys/namespaces/team => 400 existing mount: team/kv/
           POST sys/mounts/b/kv2 {"type":"kv"} => 400 existing mount at b/
           POST sys/auth/b {"type":"userpass"} => 204
           POST sys/namespaces/a/y => 400 cannot contain /
           POST sys/namespaces/a* => 400 wildcard"#,
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_tree_has_sixteen_levels() {
    let tree = Tree::start().await;
    for depth in 0..=16 {
        let (status, body) = tree.send(&tree.root, &format!("POST {}sys/namespaces/n", "n/".repeat(depth))).await;
        assert_eq!(status, if depth < 16 { 200 } else { 400 }, "{depth}: {body}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn simultaneous_creations_make_each_namespace_once() {
    let tree = Tree::start().await;
    let lines: Vec<String> = (0..20).map(|at| format!("POST b/sys/namespaces/n{}", at / 2)).collect();
    for pair in join_all(lines.iter().map(|line| tree.ok(line))).await.chunks(2) {
        assert_eq!(text(&pair[0]["data"]["id"]), text(&pair[1]["data"]["id"]));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_and_scans_continue_over_pages() {
    let tree =
        Tree::create_on(LocalNode::start_with_env(&[], Limits { list_page: 2, ..Limits::PRODUCTION }).await).await;
    tree.check(
        &tree.root,
        r#"POST sys/namespaces/a-b => 200
           LIST sys/namespaces => 200 "keys":["a-b/","a/","b/"]
           LIST sys/namespaces?after=a/ => 200 "keys":["b/"]
           SCAN sys/namespaces?after=a/&limit=1 => 200 "keys":["a/x/"]
           [a] LIST sys/namespaces => 200 "keys":["x/"]
           [a/x] LIST sys/namespaces => 404"#,
    )
    .await;
    let scanner = tree.token("root", &[("sys/namespaces", "scan")]).await;
    tree.check(&scanner, r#"SCAN sys/namespaces => 200 "keys":["a-b/","a/","a/x/","b/"]"#).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_holds_below_and_against_its_own_administrators() {
    let tree = Tree::start().await;
    let admin = tree.admin("a").await;
    let wrapped = tree.node.call_wrapped(Read, "a/kv/s", &admin, json!({})).await;
    let key = text(&tree.ok("POST sys/namespaces/api-lock/lock/a").await["data"]["unlock_key"]);
    tree.check(
        &tree.root,
        &format!(
            r#"GET a/x/kv/s => 503 must be unlocked
               GET b/kv/s => 200
               POST sys/wrapping/unwrap {{"token":"{wrapped}"}} => 503
               POST sys/namespaces/api-lock/lock/a/x => 400 ancestor namespace
               POST sys/namespaces/api-lock/lock => 400 root namespace"#
        ),
    )
    .await;
    tree.check(&wrapped, "POST sys/wrapping/unwrap => 503").await;
    tree.check("", "[a] GET sys/internal/ui/mounts => 503").await;
    tree.check(
        &admin,
        &format!(
            r#"GET auth/token/lookup-self => 503
               POST auth/token/renew-self => 503
               [a] POST sys/namespaces/api-lock/unlock => 400 unlock_key is required
               [a] POST sys/namespaces/api-lock/unlock {{"unlock_key":"wrong"}} => 400 incorrect
               [a] POST sys/namespaces/api-lock/unlock {{"unlock_key":"{key}"}} => 204
               [a] POST sys/namespaces/api-lock/lock => 200"#
        ),
    )
    .await;
    tree.check(&tree.root, "POST sys/namespaces/api-lock/unlock/a => 200 sudo").await;
    tree.check(&wrapped, "POST sys/wrapping/unwrap => 200 <a>").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_removes_a_locked_tenant_from_above() {
    let tree = Tree::start().await;
    let (operator, entity) = log_in(&tree, "root").await;
    create_group(&tree, "a", "entity", &entity, &[("*", "deny")]).await;
    let admin = tree.admin("a").await;
    tree.ok("POST a/x/sys/namespaces/y").await;
    tree.check(&tree.root, "DELETE sys/namespaces/a/x/y => 400 to the namespace a/x/").await;
    tree.ok("POST sys/namespaces/api-lock/lock/a").await;
    tree.check(&admin, "DELETE sys/namespaces/a/x/y => 403\n[a] DELETE sys/namespaces/x/y => 503").await;
    let without_sudo = tree.token("root", &[("*", "delete")]).await;
    tree.check(&without_sudo, "DELETE sys/namespaces/a/x/y => 403 needs sudo").await;
    let excluded = tree.token("root", &[("*", ALL), ("a/*", "deny")]).await;
    tree.check(&excluded, "DELETE sys/namespaces/a/x/y => 403").await;

    create_group(&tree, "root", "entity", &entity, &[("*", ALL)]).await;
    let lines = r#"SCAN sys/namespaces => 200 "keys":["a/","a/x/","a/x/y/","b/"]
                   DELETE sys/namespaces/a => 400 as a/NAME
                   DELETE sys/namespaces/a/x/ => 400 as a/x/NAME
                   POST sys/namespaces/a/z => 400 cannot contain /
                   DELETE sys/namespaces/a/z/y => 400 cannot contain /
                   DELETE sys/namespaces/a/x/y => 200 in-progress
                   DELETE sys/namespaces/a/x/y => 200 does not exist
                   DELETE sys/namespaces/a/x => 200 in-progress
                   DELETE sys/namespaces/a => 200 in-progress
                   SCAN sys/namespaces => 200 "keys":["b/"]"#;
    tree.check(&operator, lines).await;
}
