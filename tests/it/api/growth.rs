//! Ordinary requests at the size of a large company. `rows/costs/growth.rs` looks for their siblings.

use std::sync::Arc;

use futures_util::future::join_all;
use holdfast_backend::logical::Operation::{self, Delete, List, Read, Update};
use holdfast_base::limits::Limits;
use holdfast_base::records::schema::Kind;
use serde_json::{Value, json};

use crate::support::local::LocalNode;
use crate::support::wait_until;

async fn create_entities(node: &LocalNode, count: usize) -> Vec<String> {
    let mut ids = Vec::new();
    for page in (0..count).collect::<Vec<_>>().chunks(100) {
        let paths: Vec<_> = page.iter().map(|number| format!("identity/entity/name/person-{number}")).collect();
        let made = join_all(paths.iter().map(|path| node.write(path, json!({})))).await;
        ids.extend(made.iter().map(|entity| entity["id"].as_str().expect("an id").to_string()));
    }
    ids
}

async fn data_of(node: &LocalNode, operation: Operation, path: &str) -> Value {
    let response = node.call(operation, path, &node.root, json!({})).await;
    response.ok().and_then(|response| response.data).map_or(Value::Null, Value::Object)
}

async fn count(node: &LocalNode, path: &str, field: &str) -> usize {
    data_of(node, Read, path).await[field].as_array().map_or(0, Vec::len)
}

/// Logs in as the first entity.
async fn log_in(node: &LocalNode, entity: &str) -> String {
    node.write("sys/auth/userpass", json!({ "type": "userpass" })).await;
    node.write("auth/userpass/users/ann", json!({ "password": "sesame" })).await;
    let accessor = &data_of(node, Read, "sys/auth/userpass").await["accessor"];
    node.write("identity/entity-alias", json!({ "name": "ann", "canonical_id": entity, "mount_accessor": accessor }))
        .await;
    let login = node.call(Update, "auth/userpass/login/ann", "", json!({ "password": "sesame" })).await;
    login.expect("a login").auth.expect("a token").client_token
}

#[tokio::test(flavor = "multi_thread")]
async fn the_other_groups_of_members_do_not_limit_a_change() {
    let node = LocalNode::start().await;
    let ids = create_entities(&node, 1000).await;
    for number in 0..12 {
        node.write(&format!("identity/group/name/team-{number}"), json!({ "member_entity_ids": ids })).await;
    }
    assert_eq!(count(&node, "identity/entity/name/person-999", "direct_group_ids").await, 12);
    node.write("identity/group/name/team-0", json!({ "member_entity_ids": [] })).await;
    node.call(Delete, "identity/group/name/team-1", &node.root, json!({})).await.expect("the deletion");
    assert_eq!(count(&node, "identity/group/name/team-0", "member_entity_ids").await, 0);
    assert_eq!(count(&node, "identity/entity/name/person-999", "direct_group_ids").await, 10);
    wait_until("the entities have their groups", async || !node.has_key_with("~pending/").await).await;
    assert_eq!(count(&node, "identity/group/name/team-11", "member_entity_ids").await, 1000);
    assert_eq!(count(&node, "identity/entity/name/person-999", "direct_group_ids").await, 10);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_change_of_members_takes_effect_at_once_or_not_at_all() {
    const GROUP: &str = "identity/group/name/staff";
    let node = LocalNode::start().await;
    let ids = create_entities(&node, 5000).await;
    let token = log_in(&node, &ids[0]).await;
    node.write("sys/policies/acl/staff", json!({ "policy": r#"path "sys/mounts" { capabilities = ["read"] }"# })).await;
    let is_allowed = async || node.call(Read, "sys/mounts", &token, json!({})).await.is_ok();

    node.write(GROUP, json!({ "policies": "staff" })).await;
    let with_unknown = [ids.as_slice(), &["unknown".to_string()]].concat();
    let refused = node.call(Update, GROUP, &node.root, json!({ "member_entity_ids": with_unknown })).await;
    assert!(refused.expect_err("one id is unknown").to_string().contains("unknown"));
    assert_eq!((count(&node, GROUP, "member_entity_ids").await, is_allowed().await), (0, false));
    for (members, allowed) in [(&ids[..], true), (&ids[2500..], false), (&ids[..1], true), (&[], false)] {
        node.write(GROUP, json!({ "member_entity_ids": members })).await;
        assert_eq!((count(&node, GROUP, "member_entity_ids").await, is_allowed().await), (members.len(), allowed));
    }
    wait_until("the entities have their groups", async || !node.has_key_with("~pending/").await).await;
    assert_eq!((count(&node, GROUP, "member_entity_ids").await, is_allowed().await), (0, false));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_namespace_takes_more_than_a_thousand_mounts() {
    let node = LocalNode::start().await;
    for number in 0..1100 {
        node.write(&format!("sys/mounts/team-{number}"), json!({ "type": "kv" })).await;
    }
    node.write("sys/auth/userpass", json!({ "type": "userpass" })).await;
    node.write("team-1099/app", json!({ "key": "value" })).await;
    assert_eq!(data_of(&node, Read, "team-1099/app").await["key"], "value");
    let below = node.call(Update, "sys/mounts/team-7/inner", &node.root, json!({ "type": "kv" })).await;
    assert!(below.expect_err("the path is taken").to_string().contains("team-7/"));
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens_of_the_last_release_are_found_by_their_paths_before_and_after_they_are_indexed() {
    let (data, limits) = (tempfile::tempdir().expect("a folder"), Limits { scan_page: 4, ..Limits::PRODUCTION });
    let node = LocalNode::start_with(Some(data.path()), &[], limits, |_, tuning| tuning.knows = 7).await;
    let mut tokens = Vec::new();
    for role in ["first", "second", "third"] {
        node.write(&format!("auth/token/roles/{role}"), json!({ "allowed_policies": "default" })).await;
        for _ in 0..5 {
            let made =
                node.call(Update, &format!("auth/token/create/{role}"), &node.root, json!({ "ttl": "1h" })).await;
            tokens.push(made.expect("a token").auth.expect("a token").client_token);
        }
    }
    // The last release wrote no index.
    let index = node.core().raft.state().all_keys(&[Kind::TokenPath as u8]).await.expect("the keys");
    node.change_records(Default::default(), async |txn| index.into_iter().for_each(|key| txn.delete(key))).await;
    let revoke = async |node: &Arc<LocalNode>, role: &str, left: Value, valid: usize| {
        node.write(&format!("sys/leases/revoke-prefix/auth/token/create/{role}"), json!({})).await;
        assert_eq!(data_of(node, List, "sys/leases/lookup/auth/token/create/").await["keys"], left);
        let lookups = tokens.iter().map(|token| node.call(Read, "auth/token/lookup-self", token, json!({})));
        assert_eq!(join_all(lookups).await.iter().filter(|found| found.is_ok()).count(), valid);
    };
    revoke(&node, "first", json!(["second/", "third/"]), 10).await;
    let node = node.upgrade().await;
    // The index has the ten tokens, the root token and its own mark.
    let indexed = async || node.core().raft.state().all_keys(&[Kind::TokenPath as u8]).await.expect("keys").len() == 12;
    wait_until("the old tokens are indexed", indexed).await;
    revoke(&node, "second", json!(["third/"]), 5).await;
}
