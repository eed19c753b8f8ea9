//! Entities and groups in namespaces, and the members of a group that come from above.

use serde_json::json;

use super::tree::{ALL, Tree, text};
use crate::support::wait_until;

/// Creates the user `ann` with the policy `own`. Returns her token and the id of her entity.
pub async fn log_in(tree: &Tree, namespace: &str) -> (String, String) {
    tree.ok(&format!(r#"[{namespace}] POST sys/auth/up {{"type":"userpass"}}"#)).await;
    tree.ok(&format!(r#"[{namespace}] POST auth/up/users/ann {{"password":"p","token_policies":"own"}}"#)).await;
    let login = tree.ok(&format!(r#"[{namespace}] POST auth/up/login/ann {{"password":"p"}}"#)).await;
    (text(&login["auth"]["client_token"]), text(&login["auth"]["entity_id"]))
}

/// Creates the group `g` with the policy `p` of these rules, and returns its id. `kind` is `entity` or `group`.
pub async fn create_group(tree: &Tree, namespace: &str, kind: &str, member: &str, rules: &[(&str, &str)]) -> String {
    tree.token(namespace, rules).await;
    let body = format!(r#"{{"name":"g","policies":"p","member_{kind}_ids":"{member}"}}"#);
    text(&tree.ok(&format!("[{namespace}] POST identity/group {body}")).await["data"]["id"])
}

#[tokio::test]
async fn a_group_gives_members_from_above_policies_only_in_its_namespace_and_below() {
    let tree = Tree::start().await;
    let (ann, entity) = log_in(&tree, "root").await;
    let staff = create_group(&tree, "root", "entity", &entity, &[("none", "read")]).await;
    let team = create_group(&tree, "a", "group", &staff, &[("kv/*", "read"), ("+/kv/t", "read")]).await;
    let before = r#"GET a/kv/s => 200 <a>
                    GET a/x/kv/t => 404
                    GET a/x/kv/s => 403
                    GET kv/s => 403
                    GET b/kv/t => 403
                    POST sys/capabilities-self {"paths":"a/kv/s"} => 200 ["read"]
                    GET sys/internal/ui/namespaces => 200 "keys":["a/"]"#;
    tree.check(&ann, before).await;
    create_group(&tree, "a/x", "group", &team, &[("kv/*", "read")]).await;
    let id = text(&tree.ok("GET a/sys/namespaces/x").await["data"]["id"]);
    tree.check(&ann, &format!("GET a/x/kv/s => 200\nGET auth/token/lookup-self => 200 {id:?}:[\"p\"]")).await;
    let changes = format!(
        r#"GET a/x/identity/group/name/g => 200 "namespace_id":"{id}"
           POST a/identity/group/name/g {{"member_entity_ids":[]}} => 204
           GET a/identity/group/name/g => 200 "member_group_ids":["{staff}"]
           GET a/identity/group/id/{staff} => 404
           POST a/identity/group/name/g {{"member_group_ids":[]}} => 204"#
    );
    tree.check(&tree.root, &changes).await;
    tree.check(&ann, "GET a/kv/s => 403\nGET a/x/kv/s => 403").await;
}

#[tokio::test]
async fn members_from_beside_or_below_and_the_mode_any_are_refused() {
    let tree = Tree::start().await;
    let (_, entity) = log_in(&tree, "a").await;
    let group = create_group(&tree, "a", "entity", &entity, &[("*", ALL)]).await;
    let (mode, field) = ("sys/config/group-policy-application", "group_policy_application_mode");
    let lines = format!(
        r#"POST identity/group {{"member_entity_ids":"{entity}"}} => 400 invalid entity ID
           POST b/identity/group {{"member_entity_ids":"{entity}"}} => 400 invalid entity ID
           POST b/identity/group {{"member_group_ids":"{group}"}} => 400 invalid group ID
           POST a/x/identity/group {{"member_group_ids":"{entity}"}} => 400 invalid group ID
           LIST a/identity/group/id => 200 "num_member_entities":1
           GET {mode} => 200 within_namespace_hierarchy
           POST {mode} {{"{field}":"within_namespace_hierarchy"}} => 204
           POST {mode} {{"{field}":"any"}} => 400
           GET a/{mode} => 400"#
    );
    tree.check(&tree.root, &lines).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_membership_follows_a_merge_and_ends_with_its_namespace() {
    let tree = Tree::start().await;
    let (ann, entity) = log_in(&tree, "root").await;
    for namespace in ["a", "b"] {
        create_group(&tree, namespace, "entity", &entity, &[("*", ALL)]).await;
    }
    let heir = text(&tree.ok("POST identity/entity").await["data"]["id"]);
    tree.ok(&format!(r#"POST identity/entity/merge {{"from_entity_ids":"{entity}","to_entity_id":"{heir}"}}"#)).await;
    tree.check(&ann, &format!(r#"GET b/identity/group/name/g => 200 "member_entity_ids":["{heir}"]"#)).await;
    let index = format!("member/{entity}/");
    assert!(tree.node.has_key_with(&index).await);
    for line in ["DELETE a/identity/group/name/g", "DELETE sys/namespaces/b", "POST sys/namespaces/b"] {
        tree.ok(line).await;
    }
    tree.admin("b").await;
    tree.check(&ann, "GET a/sys/mounts => 403\nGET b/sys/mounts => 403").await;
    wait_until("the index is deleted", async || !tree.node.has_key_with(&index).await).await;
}

#[tokio::test]
async fn members_from_above_are_limited_by_group_and_by_namespace() {
    let (tree, mut entities) = (Tree::start().await, Vec::new());
    for _ in 0..1001 {
        entities.push(text(&tree.ok("POST identity/entity").await["data"]["id"]));
    }
    let create = async |namespace: &str, count: usize| {
        let members = json!({ "member_entity_ids": entities[..count] });
        tree.send(&tree.root, &format!("[{namespace}] POST identity/group {members}")).await.0
    };
    assert_eq!(create("a", 1001).await, 400);
    for _ in 0..10 {
        assert_eq!(create("a", 1000).await, 200);
    }
    assert_eq!([create("a", 1).await, create("b", 1).await], [400, 200]);
}

#[tokio::test]
async fn a_template_sees_the_group_names_of_its_own_namespace() {
    let tree = Tree::start().await;
    let (ann, entity) = log_in(&tree, "root").await;
    let value = "{{identity.groups.names.g.metadata.k}}";
    for (namespace, rule) in [("root", format!("a/kv/above/{value}")), ("a", format!("kv/own/{value}"))] {
        create_group(&tree, namespace, "entity", &entity, &[(rule.as_str(), "read")]).await;
        tree.ok(&format!("[{namespace}] POST identity/group/name/g {}", json!({ "metadata": { "k": namespace } })))
            .await;
    }
    let lines = "GET a/kv/above/root => 404
                 GET a/kv/above/a => 403
                 GET a/kv/own/a => 404
                 GET a/kv/own/root => 403";
    tree.check(&ann, lines).await;
    tree.ok(r#"POST a/identity/group/name/g {"metadata":{"k":"new"}}"#).await;
    tree.check(&ann, "GET a/kv/own/a => 403\nGET a/kv/own/new => 404").await;
}

#[tokio::test]
async fn a_member_from_above_is_no_operator() {
    let tree = Tree::start().await;
    let (ann, entity) = log_in(&tree, "root").await;
    create_group(&tree, "a", "entity", &entity, &[("*", ALL)]).await;
    let other = tree.token("root", &[("a/new/*", "read")]).await;
    let (status, created) = tree.send(&ann, "POST a/sys/namespaces/new").await;
    assert!(status == 200 && !created.to_string().contains("namespace root"), "{created}");
    tree.check(&ann, &format!(r#"POST a/sys/capabilities {{"token":"{other}","paths":"new/s"}} => 400"#)).await;
    tree.ok("POST sys/namespaces/api-lock/lock/a").await;
    let lines = "[a] POST sys/namespaces/api-lock/unlock => 400 unlock_key
                 POST sys/namespaces/api-lock/unlock/a => 403";
    tree.check(&ann, lines).await;
}
