//! `auth/token/list` shows what lookups of all accessors would show.

use holdfast_backend::logical::{Error, Operation};
use holdfast_base::limits::Limits;
use serde_json::{Value, json};

use crate::support::LocalNode;

/// Returns the tokens of all pages.
async fn list(node: &LocalNode, token: &str, mut filter: Value) -> Vec<Value> {
    let mut all = Vec::new();
    loop {
        let page = node.call(Operation::Read, "auth/token/list", token, filter.clone()).await.expect("a page");
        let page = page.data.expect("data");
        all.extend(page["tokens"].as_array().expect("tokens").iter().cloned());
        if page["next"] == "" {
            return all;
        }
        filter["after"] = page["next"].clone();
    }
}

async fn names(node: &LocalNode, token: &str, filter: Value) -> Vec<String> {
    let tokens = list(node, token, filter).await;
    let mut names: Vec<String> =
        tokens.iter().map(|token| token["display_name"].as_str().expect("a name").into()).collect();
    names.sort();
    names
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens_are_filtered_by_each_property() {
    let node = LocalNode::start_with_env(&[], Limits { scan_page: 1, ..Limits::PRODUCTION }).await;
    let (id, _) =
        node.create_token(&node.root, json!({ "display_name": "Short", "ttl": "1h", "policies": ["app"] })).await;
    for _ in 0..12 {
        node.create_token(&node.root, json!({ "display_name": "long", "ttl": "100h", "policies": ["other"] })).await;
    }
    node.write("sys/auth/userpass", json!({ "type": "userpass" })).await;
    node.write("auth/userpass/users/ann", json!({ "password": "sesame", "token_ttl": "10h" })).await;
    let login = node.call(Operation::Update, "auth/userpass/login/ann", "", json!({ "password": "sesame" })).await;
    let entity = login.expect("a login").auth.expect("a token").entity_id;
    node.write(&format!("identity/entity/id/{entity}"), json!({ "policies": ["app"] })).await;
    for (filter, expected) in [
        (json!({ "name": "SHO" }), &["token-Short"][..]),
        (json!({ "policy": "App" }), &["token-Short", "userpass-ann"]),
        (json!({ "login": "auth/userpass/" }), &["userpass-ann"]),
        (json!({ "login": "auth/user" }), &[]),
        (json!({ "entity_id": entity }), &["userpass-ann"]),
        (json!({ "expires_after": "2h", "expires_before": "20h" }), &["userpass-ann"]),
        (json!({ "expires_after": "2200-01-01 00:00:00 +0000" }), &["root"]),
        (json!({ "expires_after": "2200-01-01T00:00:00Z" }), &["root"]),
    ] {
        assert_eq!(names(&node, &node.root, filter.clone()).await, expected, "{filter}");
    }
    let all = list(&node, &node.root, json!({})).await;
    assert_eq!(all.len(), 15);
    assert_eq!(list(&node, &node.root, json!({ "limit": 2 })).await, all);
    assert!([&id, &node.root].iter().all(|id| !json!(all).to_string().contains(id.as_str())));
    for filter in [json!({ "after": "zz" }), json!({ "name": "" }), json!({ "expires_before": "soon" })] {
        assert!(matches!(
            node.call(Operation::Read, "auth/token/list", &node.root, filter).await,
            Err(Error::Invalid(_))
        ));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_list_needs_the_rights_of_lookups() {
    const ACCESSORS: &str = r#"path "auth/token/accessors" { capabilities = ["list", "sudo"] }"#;
    const LOOKUP: &str = r#"path "auth/token/lookup-accessor" { capabilities = ["update"] }"#;
    let node = LocalNode::start().await;
    let without_sudo = format!("{LOOKUP} {}", ACCESSORS.replace(", \"sudo\"", ""));
    for text in [ACCESSORS, LOOKUP, &without_sudo, r#"path "auth/token/list" { capabilities = ["read", "sudo"] }"#] {
        let token = node.token_with_policy("p", text).await;
        let refused = node.call(Operation::Read, "auth/token/list", &token, json!({})).await;
        assert!(matches!(refused, Err(Error::Denied(_))), "{text}");
    }
    let (_, accessor) = node.create_token(&node.root, json!({ "display_name": "only" })).await;
    let only = LOOKUP.replace('}', &format!("allowed_parameters = {{ accessor = [{accessor:?}] }} }}"));
    let token = node.token_with_policy("p", &format!("{ACCESSORS} {only}")).await;
    assert_eq!(names(&node, &token, json!({})).await, ["token-only"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn children_of_a_revoked_token_are_not_listed() {
    let node = LocalNode::start().await;
    let (parent, _) = node.create_token(&node.root, json!({})).await;
    node.create_token(&parent, json!({ "display_name": "child" })).await;
    assert_eq!(names(&node, &node.root, json!({ "name": "child" })).await, ["token-child"]);
    node.write("auth/token/revoke", json!({ "token": parent })).await;
    assert_eq!(names(&node, &node.root, json!({})).await, ["root"]);
}
