//! Scans, filtered lists and searches show only what the caller could list by hand.

use std::sync::Arc;

use holdfast_backend::logical::{Error, Operation, Response};
use holdfast_base::limits::Limits;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_node::state::policies::{self, StoredPolicy};
use serde_json::{Value, json};

use crate::support::LocalNode;

const NAMES: [&str; 9] = ["a", "a-x", "a/b", "a/c/d", "a/c/e/f", "b/e", "b/f", "m", "z"];
const FILTER: &str = r#"list_scan_response_keys_filter_path = "{{ .path | replace `metadata` `data` }}{{ .key }}""#;

/// Starts a node with [`NAMES`] in `kv/` (version 2) and `old/`. Its pages have `page` names.
async fn start(page: usize) -> Arc<LocalNode> {
    let node = LocalNode::start_with_env(&[], Limits { list_page: page, scan_page: page, ..Limits::PRODUCTION }).await;
    node.write("sys/mounts/kv", json!({ "type": "kv-v2" })).await;
    node.write("sys/mounts/old", json!({ "type": "kv" })).await;
    for name in NAMES {
        node.write(&format!("kv/data/{name}"), json!({ "data": { "password": "sesame" } })).await;
        node.write(&format!("old/{name}"), json!({ "password": "sesame" })).await;
    }
    node
}

async fn names(answer: Result<Response, Error>) -> Vec<String> {
    match answer {
        Err(Error::Absent) => Vec::new(),
        Ok(Response { data: Some(data), .. }) if data.is_empty() => Vec::new(),
        Ok(Response { data: Some(data), .. }) => serde_json::from_value(data["keys"].clone()).expect("names"),
        answer => super::kv::sent(answer.expect("a list")).await,
    }
}

async fn scan(node: &LocalNode, path: &str, token: &str, data: Value) -> Vec<String> {
    names(node.call(Operation::Scan, path, token, data).await).await
}

async fn list(node: &LocalNode, path: &str, token: &str, data: Value) -> Vec<String> {
    names(node.call(Operation::List, path, token, data).await).await
}

/// Returns the matches of all pages, each with its matching metadata.
async fn search(node: &LocalNode, token: &str, path: &str, text: &str) -> Value {
    let (mut all, mut after) = (json!({}), json!(""));
    loop {
        let data = json!({ "path": path, "text": text, "after": after, "limit": 2 });
        let page = node.call(Operation::Read, "sys/kv/search", token, data).await.expect("a page").data.expect("data");
        for (name, found) in page["key_info"].as_object().expect("matches") {
            all[name] = found["custom_metadata"].clone();
        }
        after = page["next"].clone();
        if after == "" {
            return all;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scan_has_all_names_in_order_and_in_pages() {
    for page in [1, 2, 1000] {
        let node = start(page).await;
        for path in ["kv/metadata/", "kv/detailed-metadata/", "old/"] {
            assert_eq!(scan(&node, path, &node.root, json!({})).await, NAMES, "{path} {page}");
            assert_eq!(scan(&node, &format!("{path}a/"), &node.root, json!({})).await, ["b", "c/d", "c/e/f"]);
            assert_eq!(scan(&node, path, &node.root, json!({ "after": "a/b", "limit": 3 })).await, NAMES[3..6]);
            assert!(scan(&node, path, &node.root, json!({ "after": "z" })).await.is_empty());
        }
        let detailed = node.call(Operation::Scan, "kv/detailed-metadata/a/", &node.root, json!({})).await;
        assert_eq!(detailed.expect("a scan").data.expect("data")["key_info"]["c/e/f"]["current_version"], 1);
        let token = node.call_wrapped(Operation::Scan, "old/", &node.root, json!({})).await;
        let wrapped = node.call(Operation::Update, "sys/wrapping/unwrap", &token, json!({})).await.expect("an answer");
        let wrapped: Value = serde_json::from_slice(&wrapped.raw.expect("a body").body).expect("an envelope");
        assert_eq!(wrapped["data"]["keys"], json!(NAMES));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scan_and_a_search_hide_folders_that_the_caller_may_not_list() {
    for page in [1, 2, 1000] {
        let node = start(page).await;
        for (rule, hidden) in [
            (r#"path "kv/+/a/*" { capabilities = ["deny"] }"#, &NAMES[2..5]),
            (r#"path "kv/+/a/c" { capabilities = ["deny"] }"#, &NAMES[3..5]),
            (r#"path "kv/+/b/*" { capabilities = ["read"] }"#, &NAMES[5..7]),
            (r#"path "kv/+/b/*" { capabilities = ["list"] min_wrapping_ttl = "1s" }"#, &NAMES[5..7]),
            (r#"path "kv/+/b/*" { capabilities = ["list"] }"#, &[]),
        ] {
            // The general rule must have the lower priority.
            let text = format!("path \"+/*\" {{ capabilities = [\"scan\"] }}\n{rule}");
            let token = node.token_with_policy("p", &text).await;
            let visible: Vec<&str> = NAMES.into_iter().filter(|name| !hidden.contains(name)).collect();
            for path in ["kv/metadata/", "kv/detailed-metadata/"] {
                assert_eq!(scan(&node, path, &token, json!({})).await, visible, "{rule} {page}");
                assert_eq!(scan(&node, path, &token, json!({ "limit": 4 })).await, visible[..4], "{rule} {page}");
            }
            let found = search(&node, &token, "kv", "/").await;
            let found: Vec<&String> = found.as_object().expect("matches").keys().collect();
            assert_eq!(found, visible.iter().filter(|name| name.contains('/')).collect::<Vec<_>>(), "{rule} {page}");
        }
        let lister = node.token_with_policy("p", r#"path "kv/*" { capabilities = ["list"] }"#).await;
        assert_eq!(node.call(Operation::Scan, "kv/metadata/", &lister, json!({})).await.err(), Some(Error::denied()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_filter_leaves_the_names_that_the_caller_may_open() {
    for page in [1, 2, 1000] {
        let node = start(page).await;
        let readable = r#"path "kv/data/a/c/*" { capabilities = ["read"] }
                          path "kv/data/b/*" { capabilities = ["list"] }
                          path "kv/data/z" { capabilities = ["read"] }"#;
        let text = format!("{readable} path \"kv/metadata/*\" {{ capabilities = [\"list\", \"scan\"] {FILTER} }}");
        let token = node.token_with_policy("p", &text).await;
        assert_eq!(list(&node, "kv/metadata/", &token, json!({})).await, ["b/", "z"]);
        assert_eq!(list(&node, "kv/metadata/", &token, json!({ "limit": 1 })).await, ["b/"]);
        assert!(list(&node, "kv/metadata/b/", &token, json!({})).await.is_empty());
        assert_eq!(scan(&node, "kv/metadata/", &token, json!({})).await, ["a/c/d", "a/c/e/f", "z"]);
        assert_eq!(search(&node, &token, "kv/", "e").await, json!({ "a/c/e/f": {} }));

        // The filter of a subfolder applies to a scan from above.
        let text = format!(
            "{readable} path \"kv/*\" {{ capabilities = [\"scan\"] }}
             path \"kv/metadata/a/*\" {{ capabilities = [\"list\", \"scan\"] {FILTER} }}"
        );
        let token = node.token_with_policy("p", &text).await;
        let all_but_one: Vec<&str> = NAMES.into_iter().filter(|name| *name != "a/b").collect();
        assert_eq!(scan(&node, "kv/metadata/", &token, json!({})).await, all_but_one);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_filter_removes_hidden_names_from_all_fields() {
    let node = start(2).await;
    let rule = |path: &str, filter: &str| {
        format!("path {path:?} {{ capabilities = [\"list\"] list_scan_response_keys_filter_path = {filter:?} }}\n")
    };
    let text = rule("kv/detailed-metadata", "kv/metadata/{{ .key }}")
        + &rule("sys/policy", "sys/policies/acl/{{ .key }}")
        + &rule("auth/userpass/users", "{{ .path }}{{ .key }}")
        + r#"path "kv/metadata/m" { capabilities = ["read"] }
             path "sys/policies/acl/p" { capabilities = ["read"] }
             path "auth/userpass/users/+" { capabilities = ["read"] }
             path "auth/userpass/users/Ann" { capabilities = ["deny"] }"#;
    let token = node.token_with_policy("p", &text).await;
    let data =
        async |path: &str| json!(node.call(Operation::List, path, &token, json!({})).await.expect("a list").data);
    let detailed = data("kv/detailed-metadata/").await;
    assert_eq!((&detailed["keys"], detailed["key_info"].as_object().map(|info| info.len())), (&json!(["m"]), Some(1)));
    assert_eq!(data("sys/policy/").await, json!({ "keys": ["p"], "policies": ["p"] }));
    node.write("sys/auth/userpass", json!({ "type": "userpass" })).await;
    for user in ["ann", "bob"] {
        node.write(&format!("auth/userpass/users/{user}"), json!({ "password": "sesame" })).await;
    }
    assert_eq!(list(&node, "auth/userpass/users/", &token, json!({})).await, ["bob"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pagination_limit_applies_to_every_list() {
    let node = start(2).await;
    let token =
        node.token_with_policy("p", r#"path "*" { capabilities = ["list", "scan"] pagination_limit = 3 }"#).await;
    node.write("sys/policies/acl/q", json!({ "policy": "# empty" })).await;
    for limit in [json!({}), json!({ "limit": "max" }), json!({ "limit": "0" })] {
        assert_eq!(list(&node, "old/", &token, limit.clone()).await, ["a", "a-x", "a/"]);
        assert_eq!(scan(&node, "kv/metadata/", &token, limit).await, NAMES[..3]);
    }
    assert_eq!(list(&node, "sys/policies/acl/", &token, json!({})).await, ["default", "p", "q"]);
    assert_eq!(list(&node, "sys/policies/acl/", &token, json!({ "after": "q" })).await, ["root"]);
    for operation in [Operation::List, Operation::Scan] {
        assert_eq!(node.call(operation, "old/", &token, json!({ "limit": "4" })).await.err(), Some(Error::denied()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_answer_ends_at_the_pagination_limit_of_a_subfolder() {
    for page in [1, 1000] {
        let node = start(page).await;
        let text = r#"path "*" { capabilities = ["scan", "read"] }
                      path "kv/metadata/a/c/*" { capabilities = ["scan"] pagination_limit = 1 }"#;
        let token = node.token_with_policy("p", text).await;
        assert_eq!(scan(&node, "kv/metadata/", &token, json!({})).await, NAMES[..4]);
        assert_eq!(scan(&node, "kv/metadata/", &token, json!({ "after": NAMES[3] })).await, NAMES[4..]);
        let first = node.call(Operation::Read, "sys/kv/search", &token, json!({ "path": "kv", "text": "c/" })).await;
        assert_eq!(first.expect("a page").data.expect("data")["keys"], json!(["a/c/d"]));
        assert_eq!(search(&node, &token, "kv", "c/").await, json!({ "a/c/d": {}, "a/c/e/f": {} }));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_path_with_too_many_filters_cannot_be_listed() {
    let node = start(1000).await;
    let rule = |index| {
        let filter = format!(r#"list_scan_response_keys_filter_path = "{index}/{{{{ .key }}}}""#);
        format!(r#"path "*" {{ capabilities = ["list", "read"] {filter} }} "#)
    };
    for (count, error) in [(100, None), (101, Some(Error::denied()))] {
        let token = node.token_with_policy("p", &(0..count).map(rule).collect::<String>()).await;
        assert_eq!(node.call(Operation::List, "old/", &token, json!({})).await.err(), error);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_search_finds_names_and_readable_metadata_but_no_values() {
    let node = start(2).await;
    for name in ["m", "b/e"] {
        let custom = json!({ "custom_metadata": { "Owner": "Team-X", "other": "1" } });
        node.write(&format!("kv/metadata/{name}"), custom).await;
    }
    let owner = json!({ "Owner": "Team-X" });
    assert_eq!(search(&node, &node.root, "kv", "-X").await, json!({ "a-x": {}, "b/e": owner, "m": owner }));
    assert_eq!(search(&node, &node.root, "kv/b", "owner").await, json!({ "e": owner }));
    assert_eq!(search(&node, &node.root, "old", "-x").await, json!({ "a-x": {} }));
    for (path, text) in [("kv", "sesame"), ("kv", "password"), ("old", "sesame")] {
        assert_eq!(search(&node, &node.root, path, text).await, json!({}));
    }
    let text = r#"path "kv/metadata/*" { capabilities = ["list"] } path "kv/metadata/m" { capabilities = ["read"] }"#;
    let token = node.token_with_policy("p", text).await;
    assert_eq!(search(&node, &token, "kv", "team").await, json!({ "m": owner }));
    assert_eq!(search(&node, &token, "kv", "b/e").await, json!({ "b/e": {} }));
    for path in ["old", "missing"] {
        let refused = node.call(Operation::Read, "sys/kv/search", &token, json!({ "path": path, "text": "a" })).await;
        assert_eq!(refused.err(), Some(Error::denied()));
    }
    for (path, text) in [("kv", ""), ("", "a"), ("sys", "a"), ("kv/../old", "a")] {
        let refused =
            node.call(Operation::Read, "sys/kv/search", &node.root, json!({ "path": path, "text": text })).await;
        assert!(matches!(refused, Err(Error::Invalid(_))), "{path} {text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upgrade_adds_no_right_to_a_stored_policy() {
    const TEXT: &str = r#"path "kv/*" { capabilities = ["scan"] }"#;
    let node = LocalNode::start().await;
    node.write("sys/mounts/kv", json!({ "type": "kv" })).await;
    node.write("kv/a", json!({ "a": 1 })).await;
    let token = node.token_with_policy("p", TEXT).await;
    let old = StoredPolicy::new("p", TEXT, node.core().runtime.clock.now());
    node.change_records(NamespaceId::ROOT, async |txn| txn.put_record(policies::key("p"), &old)).await;
    node.call(Operation::Patch, "sys/policies/acl/p", &node.root, json!({ "ttl": "1h" })).await.expect("a patch");
    assert_eq!(node.call(Operation::Scan, "kv/", &token, json!({})).await.err(), Some(Error::denied()));
    let read = node.call(Operation::Read, "sys/policies/acl/p", &node.root, json!({})).await.expect("the policy");
    assert!(read.warnings[0].contains("grants nothing"));
    node.write("sys/policies/acl/p", json!({ "policy": TEXT })).await;
    assert_eq!(scan(&node, "kv/", &token, json!({})).await, ["a"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_checks_a_limited_number_of_hidden_names() {
    let node = start(1).await;
    node.write("old/many/0/a", json!({ "a": 1 })).await;
    // Each round doubles the folder.
    for round in 0..10 {
        for (verb, source, destination) in [("copy", "old/many/", "old/copy/"), ("move", "old/copy/", "old/many/")] {
            let destination = format!("{destination}{round}{verb}/");
            let mut body = json!({ "source": source, "destination": destination, "after": "" });
            loop {
                let step = node.call(Operation::Update, &format!("sys/kv/{verb}"), &node.root, body.clone()).await;
                body["after"] = step.expect("a step").data.expect("data")["next"].clone();
                if body["after"] == "" {
                    break;
                }
            }
        }
    }
    let text =
        r#"path "old/*" { capabilities = ["list", "scan"] list_scan_response_keys_filter_path = "x/{{ .key }}" }"#;
    let token = node.token_with_policy("p", text).await;
    for (operation, path, data) in [
        (Operation::Scan, "old/many/", json!({})),
        (Operation::Read, "sys/kv/search", json!({ "path": "old/many", "text": "a" })),
        (Operation::Update, "sys/kv/copy", json!({ "source": "old/many/", "destination": "old/b/" })),
    ] {
        let refused = node.call(operation, path, &token, data).await;
        assert!(matches!(&refused, Err(Error::Invalid(texts)) if texts[0].contains("more than 1000 names")), "{path}");
    }
    assert!(scan(&node, "old/many/9move/", &token, json!({})).await.is_empty());
}
