//! Small pages and large records: work that is done page by page must still be complete.

use holdfast_backend::logical::Operation;
use holdfast_base::limits::Limits;
use serde_json::{Value, json};

use crate::support::{LocalNode, wait_until};

#[tokio::test(flavor = "multi_thread")]
async fn each_group_counts_all_its_members() {
    for scan_page in [1, 4, 1000] {
        let local = LocalNode::start_with_env(&[], Limits { scan_page, ..Limits::PRODUCTION }).await;
        let mut members = Vec::new();
        for size in 0..7 {
            local.write("identity/group", json!({ "name": size.to_string(), "member_entity_ids": members })).await;
            members.push(local.write("identity/entity", json!({})).await["id"].clone());
        }
        let (data, _) = list(&local, "identity/group/id", &local.root, json!({})).await;
        let groups = data["key_info"].as_object().expect("groups");
        assert_eq!(groups.len(), 7);
        for group in groups.values() {
            assert_eq!(group["name"], group["num_member_entities"].to_string(), "pages of {scan_page}");
        }
    }
}

/// Returns the data of a list, and whether it was sent while it was read.
async fn list(local: &LocalNode, path: &str, token: &str, data: Value) -> (Value, bool) {
    let answer = local.call(Operation::List, path, token, data).await.expect("a list");
    let Some(mut rest) = answer.rest else { return (json!(answer.data), false) };
    let mut text = Vec::new();
    while let Some(part) = rest.recv().await {
        text.extend_from_slice(&part);
    }
    (serde_json::from_slice::<Value>(&text).expect("an envelope")["data"].take(), true)
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_of_large_entities_and_groups_are_complete() {
    let local = LocalNode::start().await;
    let limited = local.token_with_policy("p", r#"path "*" { capabilities = ["list"] pagination_limit = 2 }"#).await;
    let names: Vec<String> = (0..100).map(|index| format!("{index:03}{}", "n".repeat(200_000))).collect();
    for path in ["identity/entity", "identity/group"] {
        let mut ids = Vec::new();
        for name in &names {
            ids.push(local.write(path, json!({ "name": name })).await["id"].as_str().expect("an id").to_string());
        }
        let (data, is_streamed) = list(&local, &format!("{path}/id/"), &local.root, json!({})).await;
        assert!(is_streamed && ids.iter().zip(&names).all(|(id, name)| data["key_info"][id]["name"] == *name));
        ids.sort();
        assert_eq!(data["keys"], json!(ids));
        let (data, is_streamed) = list(&local, &format!("{path}/name/"), &local.root, json!({})).await;
        assert_eq!((data["keys"].as_array().map(Vec::len), is_streamed), (Some(100), true));
        let (data, _) = list(&local, &format!("{path}/name/"), &limited, json!({ "after": "050" })).await;
        assert!(data == json!({ "keys": names[50..52] }));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_of_large_policies_is_complete() {
    let local = LocalNode::start().await;
    for index in 0..10 {
        local.write(&format!("sys/policies/acl/z{index}"), json!({ "policy": "#".repeat(500_000) })).await;
    }
    let (data, _) = list(&local, "sys/policies/detailed/acl/", &local.root, json!({})).await;
    assert_eq!((&data["keys"][1], &data["keys"][11]), (&json!("root"), &json!("z9")));
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_with_details_continue_after_a_page() {
    let local = LocalNode::start_with_env(&[], Limits { list_page: 2, ..Limits::PRODUCTION }).await;
    for kind in ["ssh", "pki", "kv-v2"] {
        local.write(&format!("sys/mounts/{kind}"), json!({ "type": kind })).await;
    }
    for name in ["a", "b", "c", "d"] {
        local.write(&format!("ssh/roles/{name}"), json!({ "key_type": "otp", "default_user": "u" })).await;
        local.write("pki/root/generate/internal", json!({ "common_name": name, "key_type": "ec" })).await;
        local.write(&format!("kv-v2/data/{name}"), json!({ "data": {} })).await;
    }
    for path in ["ssh/roles/", "pki/certs/detailed/", "kv-v2/detailed-metadata/"] {
        for (limit, count) in [(0, 4), (3, 3)] {
            let (data, _) = list(&local, path, &local.root, json!({ "limit": limit })).await;
            let described: Vec<&String> = data["key_info"].as_object().expect("details").keys().collect();
            assert_eq!((described.len(), &json!(described)), (count, &data["keys"]), "{path}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn large_children_become_orphans_in_several_commits() {
    let local = LocalNode::start().await;
    let (parent, _) = local.create_token(&local.root, json!({})).await;
    let mut children = Vec::new();
    for _ in 0..6 {
        children.push(local.create_token(&parent, json!({ "meta": { "a": "m".repeat(250_000) } })).await.0);
    }
    local.write("auth/token/revoke-orphan", json!({ "token": parent })).await;
    assert!(local.call(Operation::Read, "auth/token/lookup-self", &parent, json!({})).await.is_err());
    for child in children {
        while local.write("auth/token/lookup", json!({ "token": child })).await["orphan"] != true {
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
    }
}

#[tokio::test]
async fn children_count_as_orphans_before_the_job_reaches_them() {
    let local = LocalNode::start_with_env(&[], Limits { orphans: 1, job_steps: 0, ..Limits::PRODUCTION }).await;
    let parent = "parent";
    local.write("auth/token/create-orphan", json!({ "id": parent })).await;
    let mut children = Vec::new();
    for _ in 0..3 {
        children.push(local.create_token(parent, json!({})).await.0);
    }
    local.write("auth/token/revoke-orphan", json!({ "token": parent })).await;
    // This prefix covers only the parent.
    local.write("sys/leases/revoke-prefix/auth/token/create-orphan", json!({ "sync": false })).await;
    for child in children {
        assert_eq!(local.call(Operation::Read, "auth/token/lookup-self", &child, json!({})).await.err(), None);
    }
}

#[tokio::test]
async fn a_revoked_token_leaves_no_cubbyhole_and_no_lease() {
    let local = LocalNode::start_with_env(&[], Limits { delete_page: 1, leases_marked: 1, ..Limits::PRODUCTION }).await;
    local.mount_one_time_passwords().await;
    let (token, _) = local.create_token(&local.root, json!({})).await;
    for path in ["cubbyhole/private-a", "cubbyhole/private-b", "cubbyhole/private-c"] {
        local.call(Operation::Update, path, &token, json!({ "a": 1 })).await.expect("a write");
        local.create_lease(&token).await;
    }
    let stored = async || [local.has_key_with("private-").await, local.has_key_with("ssh/creds/").await];
    assert_eq!(stored().await, [true; 2]);
    local.write("auth/token/revoke", json!({ "token": token })).await;
    wait_until("the cubbyhole and the leases are deleted", async || stored().await == [false; 2]).await;
}

#[tokio::test]
async fn an_upgrade_of_large_secrets_takes_several_entries() {
    let local =
        LocalNode::start_with(None, &[], Limits::PRODUCTION, |config, _| config.storage.max_entry_size = 1 << 20).await;
    local.write("sys/mounts/kv", json!({ "type": "kv" })).await;
    let secret = json!({ "value": "v".repeat(200_000) });
    for number in 0..8 {
        local.write(&format!("kv/{number}"), secret.clone()).await;
    }
    local.write("sys/mounts/kv/tune", json!({ "options": { "version": "2" } })).await;
    let read =
        async |number: u32| local.call(Operation::Read, &format!("kv/data/{number}"), &local.root, json!({})).await;
    wait_until("the upgrade has ended", async || read(0).await.is_ok()).await;
    for number in 0..8 {
        assert!(read(number).await.expect("a secret").data.expect("data")["data"] == secret, "{number}");
    }
}

#[tokio::test]
async fn a_prefix_revokes_the_tokens_of_all_pages() {
    let local = LocalNode::start_with_env(&[], Limits { revoke_page: 1, ..Limits::PRODUCTION }).await;
    let mut tokens = Vec::new();
    for _ in 0..3 {
        tokens.push(local.create_token(&local.root, json!({})).await.0);
    }
    local.write("sys/leases/revoke-prefix/auth/token/create", json!({ "sync": true })).await;
    for token in tokens {
        assert!(local.call(Operation::Read, "auth/token/lookup-self", &token, json!({})).await.is_err());
    }
}

#[tokio::test]
async fn the_tokens_outside_a_prefix_cost_no_commits() {
    let local = LocalNode::start_with_env(&[], Limits { revoke_page: 1, ..Limits::PRODUCTION }).await;
    for _ in 0..20 {
        local.create_token(&local.root, json!({})).await;
    }
    let before = local.applied_index();
    local.write("sys/leases/revoke-prefix/auth/other", json!({ "sync": true })).await;
    let commits = local.applied_index() - before;
    assert!(commits < 10, "{commits}");
}

#[tokio::test]
async fn a_list_continues_after_its_first_read() {
    let local = LocalNode::start_with_env(&[], Limits { list_keys_min: 2, ..Limits::PRODUCTION }).await;
    local.write("sys/mounts/kv", json!({ "type": "kv" })).await;
    for name in ["a", "b/1", "b/2", "c"] {
        local.write(&format!("kv/{name}"), json!({ "a": 1 })).await;
    }
    assert_eq!(list(&local, "kv/", &local.root, json!({})).await.0["keys"], json!(["a", "b/", "c"]));
}
