//! The namespace in which a request acts, and the tokens and policies that reach it.

use holdfast_backend::logical::Operation::Read;
use holdfast_backend::logical::{Request, namespace};
use holdfast_core::request::pipeline::may_resend;
use serde_json::json;

use super::tree::{ALL, Tree, text};
use crate::support::wait_until;

#[tokio::test(flavor = "multi_thread")]
async fn header_and_path_name_the_namespace() {
    let tree = Tree::start().await;
    tree.check(
        &tree.root,
        r#"[/a/] GET kv/s => 200 <a>
           GET a/x/kv/s => 200 <a/x>
           [a] GET x/kv/s => 200 <a/x>
           [root/] GET kv/s => 200 <root>
           [a] GET a/kv/s => 404 no handler
           [a/kv] GET s => 404 namespace not found
           [sys] GET seal-status => 404 namespace not found
           GET sys/internal/ui/mounts/a/kv/s => 200 "path":"a/kv/"
           [a] GET sys/internal/ui/mounts/x/kv/s => 200 "path":"x/kv/"
           POST sys/namespaces/%C3%BC => 200
           [ü] GET sys/mounts => 200 ns_system"#,
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_of_the_cluster_are_closed_in_children() {
    let tree = Tree::start().await;
    tree.node.core().set_administrative_namespace("b");
    let folder = tempfile::tempdir().expect("a folder");
    let device = json!({ "type": "file", "options": { "file_path": folder.path().join("log") } });
    tree.check(
        &tree.root,
        &format!(
            r#"POST sys/audit/file {device} => 204
               [a] POST sys/seal => 400 only available in root
               GET a/sys/audit => 400 only available in root
               GET a/sys/leader => 400
               [a] POST sys/unseal => 400 unavailable in namespaces
               [nope] GET sys/seal-status => 200
               [a] POST sys/audit-hash/file {{"input":"a"}} => 400 only available in root
               [b] POST sys/audit-hash/file {{"input":"a"}} => 200 hmac-sha256
               [b] GET sys/audit => 400"#
        ),
    )
    .await;
    let document = tree.ok("[a] GET sys/internal/specs/openapi").await;
    assert!(document["paths"]["/sys/mounts"].is_object() && document["paths"]["/sys/seal"].is_null());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_acts_only_in_its_namespace_and_below() {
    let tree = Tree::start().await;
    tree.admin("a").await;
    for fields in [
        json!({ "policies": "p" }),
        json!({ "policies": "p", "type": "batch" }),
        json!({ "policies": "p", "num_uses": 20 }),
    ] {
        let (token, _) = tree.create_token("a", fields).await;
        tree.check(
            &token,
            r#"[a] GET kv/s => 200 <a>
               GET a/x/kv/s => 200 <a/x>
               [a] POST sys/policies/acl/own {"policy":"path \"a\" { policy = \"read\" }"} => 204
               GET kv/s => 403
               [b] GET kv/s => 403
               GET sys/internal/ui/mounts => 403
               [b] GET kv/s?help=1 => 403
               GET sys/internal/ui/mounts/a/kv/s => 200
               [b] GET auth/token/lookup-self => 200 "namespace_path":"a/""#,
        )
        .await;
    }
    tree.check(&tree.root, "GET sys/policies/acl/own => 404").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn paths_of_a_policy_begin_in_its_namespace() {
    let tree = Tree::start().await;
    for (owner, rule, reached) in [
        ("root", "kv/*", "root"),
        ("root", "+/kv/*", "a b"),
        ("root", "a/*", "a a/x"),
        ("a", "x/kv/*", "a/x"),
        ("a", "a/kv/*", ""),
    ] {
        let token = tree.token(owner, &[(rule, "read")]).await;
        for name in ["root", "a", "a/x", "b"] {
            let (status, word) = if reached.split(' ').any(|one| one == name) { (200, "read") } else { (403, "deny") };
            tree.check(&token, &format!("[{name}] GET kv/s => {status}")).await;
            tree.check(
                &tree.root,
                &format!(r#"[{name}] POST sys/capabilities {{"token":"{token}","path":"kv/s"}} => 200 ["{word}"]"#),
            )
            .await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_from_above_needs_sudo_to_create_one_and_takes_it_along() {
    let tree = Tree::start().await;
    let parent = tree.token("root", &[("a/*", "update"), ("b/*", ALL)]).await;
    tree.check(
        &parent,
        r#"[a] POST auth/token/create => 400 sudo
           [b] POST auth/token/create {"id":"chosen"} => 400 only be manually specified"#,
    )
    .await;
    let (_, made) = tree.send(&parent, "[b] POST auth/token/create").await;
    assert_eq!(made["auth"]["policies"], json!(["default"]), "the name p means another policy there");
    let (child, id) = (text(&made["auth"]["client_token"]), text(&tree.ok("GET sys/namespaces/b").await["data"]["id"]));
    assert!(text(&made["auth"]["accessor"]).ends_with(&format!(".{id}")));
    tree.check(&child, "GET auth/token/lookup-self => 200").await;
    tree.check(&parent, "POST auth/token/revoke-self => 204").await;
    tree.check(&child, "GET auth/token/lookup-self => 403").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_of_tokens_stay_in_their_namespace() {
    let tree = Tree::start().await;
    let (_, accessor) = tree.create_token("a", json!({})).await;
    tree.check(
        &tree.root,
        &format!(
            r#"[a] LIST auth/token/accessors => 200 "keys":["{accessor}"]
               [a] GET auth/token/list => 200 {accessor}
               [b] LIST auth/token/accessors => 404
               GET sys/internal/counters/tokens => 200 {{"total":1}}"#
        ),
    )
    .await;
    for line in ["LIST auth/token/accessors", "GET auth/token/list"] {
        assert!(!tree.ok(line).await.to_string().contains(&accessor), "{line}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_has_a_cubbyhole_in_each_namespace_until_its_end() {
    let tree = Tree::start().await;
    let admin = tree.admin("a").await;
    tree.check(
        &admin,
        r#"[a] POST cubbyhole/note-up {"v":"1"} => 204
           [a/x] POST cubbyhole/note-down {"v":"2"} => 204
           [a] LIST cubbyhole => 200 "keys":["note-up"]
           [a/x] LIST cubbyhole => 200 "keys":["note-down"]"#,
    )
    .await;
    assert!(tree.node.has_key_with("/note-down").await);
    tree.check(&admin, "POST auth/token/revoke-self => 204").await;
    wait_until("both cubbyholes are deleted", async || !tree.node.has_key_with("/note-").await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_holder_of_a_wrapping_token_gets_the_answer_anywhere() {
    let tree = Tree::start().await;
    let (stranger, wrapped) =
        (tree.admin("b").await, tree.node.call_wrapped(Read, "a/kv/s", &tree.root, json!({})).await);
    tree.check("", &format!(r#"POST sys/wrapping/lookup {{"token":"{wrapped}"}} => 200 "creation_path":"kv/s""#)).await;
    let moved = tree.ok(&format!("[a] POST sys/wrapping/rewrap {}", json!({ "token": wrapped }))).await;
    let wrapped = text(&moved["wrap_info"]["token"]);
    tree.check(
        &stranger,
        &format!(
            r#"POST sys/wrapping/unwrap {{"token":"{wrapped}"}} => 200 <a>
               POST sys/wrapping/unwrap {{"token":"{wrapped}"}} => 400"#
        ),
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_policy_is_deleted_in_its_own_namespace() {
    let tree = Tree::start().await;
    let policy = r#"path "a" { policy = "read" }"#;
    tree.node.write("sys/policies/acl/short", json!({ "policy": policy })).await;
    tree.node.write("a/sys/policies/acl/short", json!({ "policy": policy, "ttl": 1 })).await;
    let is_deleted = async || tree.ok("[a] LIST sys/policies/acl").await["data"]["keys"] == json!(["default"]);
    wait_until("the policy is deleted", is_deleted).await;
    tree.check(&tree.root, "GET sys/policies/acl/short => 200").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trimmed_slash_opens_no_row_of_the_root() {
    let tree = Tree::start().await;
    let admin = tree.admin("a").await;
    // The result must not depend on whether the setting is accepted for this mount.
    tree.send(&admin, r#"[a] POST sys/mounts/sys/tune {"trim_request_trailing_slashes":true}"#).await;
    tree.check(&admin, "[a] POST sys/rotate/ => 400").await;
    assert_eq!(tree.ok("GET sys/key-status").await["data"]["term"], 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revocation_with_a_trimmed_slash_reaches_the_namespace_of_its_token() {
    let tree = Tree::start().await;
    for name in ["root", "a"] {
        tree.ok(&format!(r#"[{name}] POST sys/auth/token/tune {{"trim_request_trailing_slashes":true}}"#)).await;
    }
    let token = tree.admin("a").await;
    tree.check(&tree.root, &format!(r#"POST auth/token/revoke/ {{"token":"{token}"}} => 204"#)).await;
    tree.check(&token, "[a] GET auth/token/lookup-self => 403").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_post_is_resent_only_if_it_reads_in_its_own_namespace() {
    let tree = Tree::start().await;
    for (name, kind) in [("root", "transit"), ("a", "transit"), ("a/x", "transit"), ("b", "kv")] {
        tree.ok(&format!(r#"[{name}] POST sys/mounts/t {{"type":"{kind}"}}"#)).await;
    }
    for line in ["POST t/keys/k", "POST a/t/keys/k"] {
        tree.ok(line).await;
    }
    for (header, path, only_reads) in [
        ("", "t/encrypt/k", true),
        ("a", "t/encrypt/k", true),
        ("", "a/t/encrypt/k", true),
        ("", "a/sys/tools/random", true),
        // The first two would create a key, and the third would write a secret.
        ("a/x", "t/encrypt/k", false),
        ("a", "x/t/encrypt/k", false),
        ("b", "t/encrypt/k", false),
        ("", "b/t/sys/tools/random", false),
        ("t", "encrypt/k", false),
        ("a", "sys/audit-hash/file", false),
    ] {
        let headers = [(namespace::HEADER.to_string(), header.to_string())].into();
        let request = Request { token: Some(tree.root.as_str().into()), headers, ..Request::internal(path) };
        assert_eq!(may_resend(tree.node.core(), &request, false).await, only_reads, "[{header}] {path}");
    }
}
