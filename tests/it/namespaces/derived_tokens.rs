//! The tokens that a member from above creates end with its entity.

use holdfast_backend::logical::Operation::Read;
use holdfast_backend::token::Entry;
use holdfast_node::namespace::Namespace;
use holdfast_node::token_store;
use holdfast_raft::barrier::BarrierTxn;
use serde_json::{Value, json};

use super::groups::{create_group, log_in};
use super::tree::{ALL, Tree, text};
use crate::support::{Cluster, call, poll_until};

/// Returns the token and the entity of a member of the root who administers `a`.
async fn add_member(tree: &Tree) -> (String, String) {
    let (ann, entity) = log_in(tree, "root").await;
    create_group(tree, "a", "entity", &entity, &[("*", ALL)]).await;
    tree.admin("a/x").await;
    (ann, entity)
}

/// Creates a token with the policy `p`, and returns the answer.
async fn create(tree: &Tree, creator: &str, namespace: &str, mut fields: Value) -> Value {
    fields["policies"] = json!(["p"]);
    let (status, answer) = tree.send(creator, &format!("[{namespace}] POST auth/token/create {fields}")).await;
    assert_eq!((status, &answer["auth"]["policies"]), (200, &json!(["default", "p"])), "{answer}");
    answer
}

fn id(answer: &Value) -> String {
    text(&answer["auth"]["client_token"])
}

async fn set_disabled(tree: &Tree, entity: &str, is_disabled: bool) {
    tree.ok(&format!(r#"POST identity/entity/id/{entity} {{"disabled":{is_disabled}}}"#)).await;
}

async fn check_reads(tree: &Tree, tokens: &[String], status: u16) {
    for (index, token) in tokens.iter().enumerate() {
        assert_eq!(tree.send(token, "GET a/x/kv/s").await.0, status, "token {index}");
    }
}

async fn count_listed(tree: &Tree, namespace: &str, entity: &str) -> usize {
    let listed = tree.ok(&format!("[{namespace}] GET auth/token/list?entity_id={entity}")).await;
    listed["data"]["tokens"].as_array().expect("a list").len()
}

#[tokio::test]
async fn all_derived_tokens_follow_the_entity() {
    let tree = Tree::start().await;
    let ((ann, entity), mut tokens) = (add_member(&tree).await, Vec::new());
    let (child, unrelated) = (create(&tree, &ann, "a", json!({})).await, tree.admin("a").await);
    let orphan = create(&tree, &ann, "a", json!({ "no_parent": true })).await;
    assert!(orphan["warnings"].to_string().contains("stops working") && child["warnings"].is_null());
    for creator in [ann.clone(), id(&child), id(&orphan)] {
        for (namespace, kind, no_parent) in
            [("a", "batch", false), ("a", "batch", true), ("a/x", "service", false), ("a/x", "service", true)]
        {
            tokens.push(id(&create(&tree, &creator, namespace, json!({ "type": kind, "no_parent": no_parent })).await));
        }
    }
    tokens.extend([id(&child), id(&orphan)]);
    check_reads(&tree, &tokens, 200).await;
    tree.check(&id(&child), r#"POST auth/token/renew-self => 200 "policies":["default","p"]"#).await;

    set_disabled(&tree, &entity, true).await;
    check_reads(&tree, &tokens, 403).await;
    check_reads(&tree, &[unrelated], 200).await;
    tree.check(&id(&child), "POST a/auth/token/create-orphan => 403").await;
    assert_eq!([count_listed(&tree, "a", &entity).await, count_listed(&tree, "a/x", &entity).await], [2, 6]);
    let lines = format!(
        r#"POST auth/token/lookup {{"token":"{token}"}} => 200
           POST a/sys/capabilities {{"token":"{token}","paths":"kv/s"}} => 400 invalid token
           POST a/sys/policies/explain {{"token":"{token}","path":"kv/s"}} => 400"#,
        token = id(&orphan)
    );
    tree.check(&tree.root, &lines).await;

    set_disabled(&tree, &entity, false).await;
    let heir = text(&tree.ok("POST identity/entity").await["data"]["id"]);
    tree.ok(&format!(r#"POST identity/entity/merge {{"from_entity_ids":"{entity}","to_entity_id":"{heir}"}}"#)).await;
    tree.ok(&format!(r#"POST auth/token/revoke-orphan {{"token":"{ann}"}}"#)).await;
    // This batch token has ended with its parent.
    tokens.remove(0);
    check_reads(&tree, &tokens, 200).await;
    tree.ok(&format!("DELETE identity/entity/id/{heir}")).await;
    check_reads(&tree, &tokens, 403).await;
    tree.ok(&format!(r#"POST auth/token/revoke {{"token":"{}"}}"#, id(&orphan))).await;
    assert_eq!(count_listed(&tree, "a", &entity).await, 1);
}

#[tokio::test]
async fn a_wrapped_answer_follows_the_entity() {
    let tree = Tree::start().await;
    let (ann, entity) = add_member(&tree).await;
    let wrapped = tree.node.call_wrapped(Read, "a/kv/s", &ann, json!({})).await;
    let rewrapped = tree.ok(&format!(r#"[b] POST sys/wrapping/rewrap {{"token":"{wrapped}"}}"#)).await;
    let wrapped = text(&rewrapped["wrap_info"]["token"]);
    set_disabled(&tree, &entity, true).await;
    tree.check(&wrapped, "POST sys/wrapping/unwrap => 400 not valid\nGET cubbyhole/response => 403").await;
    tree.check(&tree.root, &format!(r#"POST sys/wrapping/unwrap {{"token":"{wrapped}"}} => 400 not valid"#)).await;
    set_disabled(&tree, &entity, false).await;
    tree.check(&wrapped, "POST sys/wrapping/unwrap => 200 <a>").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens_without_stored_sources_follow_the_entity_through_their_parents() {
    let tree = Tree::start().await;
    let (ann, entity) = add_member(&tree).await;
    let child = id(&create(&tree, &ann, "a", json!({})).await);
    let core = tree.node.core();
    let unsealed = core.node.require_unsealed().await.unwrap();
    let namespace = core.mounts.namespaces.child(&unsealed, &Namespace::ROOT, "a").await.unwrap().unwrap().id();
    // Releases before 0.4.0 stored no sources.
    let hash = unsealed.secrets.salt.hash(&child);
    let remove_sources = async |txn: &mut BarrierTxn| {
        let entry = token_store::get(txn, &hash).await.unwrap().unwrap();
        assert_eq!(entry.identity_policies.len(), 1);
        token_store::update(txn, &hash, &entry, &Entry { identity_policies: Vec::new(), ..entry.clone() });
    };
    tree.node.change_records(namespace, remove_sources).await;
    let batch = id(&create(&tree, &child, "a/x", json!({ "type": "batch" })).await);
    set_disabled(&tree, &entity, true).await;
    check_reads(&tree, &[child, batch], 403).await;
    assert_eq!(count_listed(&tree, "a", &entity).await, 1);
}

#[test]
fn a_standby_refuses_the_tokens_of_a_disabled_member() {
    let cluster = Cluster::start_ready(2);
    let (active, standby, root) = (cluster.active(), &cluster.nodes[cluster.standby_index()], cluster.root.as_str());
    let post = |path: &str, token: &str, body: Value| active.http("POST", path, token, &body).ok();
    post("sys/namespaces/a", root, json!({}));
    post(
        "a/sys/policies/acl/p",
        root,
        json!({ "policy": r#"path "*" { capabilities = ["read", "update", "sudo"] }"# }),
    );
    post("auth/token/roles/r", root, json!({ "allowed_entity_aliases": "ann" }));
    let member = post("auth/token/create/r", root, json!({ "entity_alias": "ann", "policies": ["default"] }));
    let entity = text(&member["auth"]["entity_id"]);
    post("a/identity/group", root, json!({ "policies": "p", "member_entity_ids": entity }));
    let tokens = ["create", "create-orphan"]
        .map(|path| id(&post(&format!("a/auth/token/{path}"), &id(&member), json!({ "policies": ["p"] }))));
    let read = |token: &str| {
        let headers = [("X-Vault-Token", token), ("X-Vault-No-Request-Forwarding", "true")];
        call(standby.api, "GET", "a/sys/policies/acl/p", &headers, b"").expect("an answer").status
    };
    poll_until("the standby answers by itself", 20, || tokens.iter().all(|token| read(token) == 200).then_some(()));
    post(&format!("identity/entity/id/{entity}"), root, json!({ "disabled": true }));
    assert_eq!(tokens.each_ref().map(|token| standby.get("a/sys/policies/acl/p", token).status), [403, 403]);
}
