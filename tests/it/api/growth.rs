//! Ordinary requests at the size of a large company. `rows/costs/growth.rs` looks for their siblings.

use std::sync::Arc;

use futures_util::future::join_all;
use holdfast_backend::logical::Operation::{self, Delete, List, Read, Update};
use holdfast_base::limits::Limits;
use holdfast_base::records::schema::Kind;
use holdfast_node::state::policies;
use holdfast_node::state::reference_cursor::ReferenceCursor;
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

async fn deletion_error(node: &LocalNode, path: &str) -> String {
    node.call(Delete, path, &node.root, json!({})).await.expect_err("the object is in use").to_string()
}

/// Creates the objects that [`assert_references_found`] expects.
async fn create_references(node: &LocalNode, namespace: &str) {
    let write = async |path: &str, body| node.write(&format!("{namespace}{path}"), body).await;
    write("sys/mounts/database", json!({ "type": "database" })).await;
    write("sys/auth/userpass", json!({ "type": "userpass" })).await;
    let accessor = data_of(node, Read, &format!("{namespace}sys/auth/userpass")).await["accessor"].take();
    let template = format!("{{{{identity.entity.aliases.{}.name}}}}", accessor.as_str().expect("an accessor"));
    write(
        "sys/policies/acl/own",
        json!({ "policy": format!(r#"path "kv/{template}" {{ capabilities = ["deny"] }}"#) }),
    )
    .await;
    for name in ["a", "b", "c"] {
        write(&format!("identity/oidc/key/{name}"), json!({ "algorithm": "ES256" })).await;
        write(&format!("identity/oidc/assignment/{name}"), json!({})).await;
        write(&format!("identity/oidc/scope/{name}"), json!({})).await;
        write(&format!("identity/oidc/provider/for-{name}"), json!({ "scopes_supported": name })).await;
        let connection = json!({
            "plugin_name": "postgresql-database-plugin", "verify_connection": false,
            "connection_url": "postgresql://127.0.0.1:1/app?sslmode=disable",
        });
        write(&format!("database/config/{name}"), connection).await;
    }
    for name in ["a", "b"] {
        write(&format!("identity/oidc/client/for-{name}"), json!({ "key": name, "assignments": name })).await;
    }
    write("identity/oidc/role/for-c", json!({ "key": "c" })).await;
}

async fn assert_references_found(node: &LocalNode, namespace: &str) {
    for (object, user) in [
        ("key/a", "clients: for-a"),
        ("key/c", "roles: for-c"),
        ("assignment/b", "clients: for-b"),
        ("scope/c", "providers: for-c"),
    ] {
        let error = deletion_error(node, &format!("{namespace}identity/oidc/{object}")).await;
        assert!(error.ends_with(user), "{namespace}{object}: {error}");
    }
    let keys =
        node.call(Read, &format!("{namespace}identity/oidc/provider/default/.well-known/keys"), "", json!({})).await;
    let keys: Value = serde_json::from_slice(&keys.expect("the keys").raw.expect("a body").body).expect("JSON");
    assert_eq!(keys["keys"].as_array().map(Vec::len), Some(4), "two keys have clients, and each has two pairs");
    let reloaded = node.write(&format!("{namespace}database/reload/postgresql-database-plugin"), json!({})).await;
    assert_eq!(reloaded["connections"], json!(["a", "b", "c"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn references_of_the_last_release_are_found_before_and_after_they_are_indexed() {
    let (data, limits) = (tempfile::tempdir().expect("a folder"), Limits { tick_page: 2, ..Limits::PRODUCTION });
    let node = LocalNode::start_with(Some(data.path()), &[], limits, |_, tuning| tuning.knows = 7).await;
    node.write("sys/namespaces/team", json!({})).await;
    let entries = async |node: &LocalNode| {
        let mut keys = node.core().raft.state().keys(&[], &[0xff; 8], usize::MAX).await.expect("the keys");
        keys.retain(|key| {
            ["-uses/", "policy-references/"].iter().any(|folder| String::from_utf8_lossy(key).contains(folder))
        });
        keys
    };
    for namespace in ["", "team/"] {
        create_references(&node, namespace).await;
    }
    // The last release wrote no entries.
    let written = entries(&node).await;
    node.change_records(Default::default(), async |txn| written.iter().for_each(|key| txn.delete(key.clone()))).await;
    for namespace in ["", "team/"] {
        assert_references_found(&node, namespace).await;
    }
    let node = node.upgrade().await;
    let is_complete = async || {
        let unsealed = node.core().node.require_unsealed().await.expect("the keys");
        let cursor = ReferenceCursor::load(&mut node.core().state.begin_in(&unsealed, Default::default())).await;
        cursor.expect("the cursor").is_complete
    };
    wait_until("the old records are indexed", is_complete).await;
    assert_eq!(entries(&node).await, written);
    for namespace in ["", "team/"] {
        assert_references_found(&node, namespace).await;
        let disabled = node.call(Delete, &format!("{namespace}sys/auth/userpass"), &node.root, json!({})).await;
        assert!(disabled.expect("the method is disabled").warnings.concat().contains("policy \"own\""));
        for path in ["sys/policies/acl/own", "identity/oidc/client/for-a", "identity/oidc/key/a", "database/config/a"] {
            node.call(Delete, &format!("{namespace}{path}"), &node.root, json!({})).await.expect(path);
        }
    }
    assert_eq!(entries(&node).await.len(), written.len() - 2 * 7);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_and_a_merge_read_no_other_policies() {
    let node = LocalNode::start().await;
    node.write("sys/mounts/old", json!({ "type": "kv" })).await;
    let ids = create_entities(&node, 2).await;
    for (name, path) in [("other", "other/*"), ("mount", "old/*"), ("entity", format!("kv/{}", ids[0]).as_str())] {
        let policy = format!(r#"path "{path}" {{ capabilities = ["read"] }}"#);
        node.write(&format!("sys/policies/acl/{name}"), json!({ "policy": policy })).await;
    }
    // A request that reads this record fails.
    node.change_records(Default::default(), async |txn| txn.put(policies::key("other"), b"")).await;
    for (path, body, name) in [
        ("sys/remount", json!({ "from": "old", "to": "new" }), "mount"),
        ("identity/entity/merge", json!({ "from_entity_ids": [ids[0]], "to_entity_id": ids[1] }), "entity"),
    ] {
        let warnings = node.call(Update, path, &node.root, body).await.expect(path).warnings.concat();
        assert!(warnings.contains(&format!("policy {name:?}")), "{warnings}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_setting_is_stored_again_only_for_a_new_key_or_a_quota() {
    let node = LocalNode::start().await;
    node.write("sys/mounts/transit", json!({ "type": "transit" })).await;
    node.write("sys/mounts/kv", json!({ "type": "kv" })).await;
    let commits = async |path: &str, body: &Value| {
        let before = node.applied_index();
        node.write(path, body.clone()).await;
        node.applied_index() > before
    };
    for (path, body, always_commits) in [
        ("sys/mounts/transit/tune", json!({ "description": "keys" }), false),
        ("transit/config/keys", json!({ "disable_upsert": true }), false),
        ("kv/app", json!({ "key": "value" }), true),
        ("sys/quotas/rate-limit/all", json!({ "rate": 100_000 }), true),
    ] {
        assert!(commits(path, &body).await, "{path}");
        match always_commits {
            true => assert!(commits(path, &body).await, "{path}"),
            // A job may commit at the same time.
            false => wait_until(path, async || !commits(path, &body).await).await,
        }
        node.write("sys/rotate", json!({})).await;
        assert!(commits(path, &body).await, "{path} keeps the old key");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_have_each_alias_once() {
    let node = LocalNode::start().await;
    let mut accessors = Vec::new();
    for kind in ["userpass", "approle"] {
        node.write(&format!("sys/auth/{kind}"), json!({ "type": kind })).await;
        accessors.push(data_of(&node, Read, &format!("sys/auth/{kind}")).await["accessor"].take());
    }
    let (mut of_entities, mut of_groups) = (Vec::new(), Vec::new());
    for (id, accessor) in
        create_entities(&node, 300).await.iter().skip(160).flat_map(|id| accessors.iter().map(move |it| (id, it)))
    {
        let alias = json!({ "name": id, "mount_accessor": accessor });
        of_groups.push(node.write("identity/group-alias", alias).await["id"].take());
        let alias = json!({ "name": id, "mount_accessor": accessor, "canonical_id": id });
        of_entities.push(node.write("identity/entity-alias", alias).await["id"].take());
    }
    for (path, mut ids) in [("identity/entity-alias/id", of_entities), ("identity/group-alias/id", of_groups)] {
        ids.sort_by_key(Value::to_string);
        assert_eq!(data_of(&node, List, path).await["keys"], json!(ids), "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_is_deleted_whatever_the_size_of_its_parents_and_members() {
    let node = LocalNode::start().await;
    let path = |name: &str| format!("identity/group/name/{name}");
    let large = Value::from_iter((0..60).map(|number| (number.to_string(), "x".repeat(500))));
    let person = create_entities(&node, 1).await;
    let mut members = Vec::new();
    for number in 0..40 {
        let group = json!({ "metadata": large, "member_entity_ids": person });
        members.push(node.write(&path(&format!("member-{number}")), group).await["id"].take());
    }
    let id = node.write(&path("middle"), json!({ "policies": "staff" })).await["id"].take();
    for count in [20, 40] {
        node.write(&path("middle"), json!({ "member_group_ids": members[..count] })).await;
    }
    for number in 0..40 {
        node.write(&path(&format!("parent-{number}")), json!({ "metadata": large, "member_group_ids": [id] })).await;
    }
    node.write("sys/policies/acl/staff", json!({ "policy": r#"path "sys/mounts" { capabilities = ["read"] }"# })).await;
    let token = log_in(&node, &person[0]).await;
    assert!(node.call(Read, "sys/mounts", &token, json!({})).await.is_ok());

    node.call(Delete, &path("middle"), &node.root, json!({})).await.expect("the deletion");
    assert!(node.call(Read, "sys/mounts", &token, json!({})).await.is_err());
    assert_eq!(count(&node, "identity/entity/name/person-0", "inherited_group_ids").await, 0);
    for number in 0..40 {
        assert_eq!(count(&node, &path(&format!("member-{number}")), "parent_group_ids").await, 0);
        assert_eq!(count(&node, &path(&format!("parent-{number}")), "member_group_ids").await, 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_without_a_token_share_a_large_list_of_mounts() {
    let node = LocalNode::start().await;
    let list = async || {
        let response = node.call(Read, "sys/internal/ui/mounts", "", json!({})).await;
        response.expect("the list").raw.expect("a body").body
    };
    let (config, description) = (json!({ "listing_visibility": "unauth" }), "x".repeat(100_000));
    for path in ["first", "second"] {
        node.write(
            &format!("sys/mounts/{path}"),
            json!({ "type": "kv", "config": config, "description": description }),
        )
        .await;
        let (one, other) = (list().await, list().await);
        assert_eq!(one.as_ptr(), other.as_ptr());
        let shown: Value = serde_json::from_slice(&one).expect("JSON");
        assert_eq!(shown["data"]["secret"][format!("{path}/")]["description"], description);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_headers_of_the_interface_stay_small() {
    let node = LocalNode::start().await;
    let header = json!({ "values": "x".repeat(1000) });
    for number in 0..70 {
        let written = node.call(Update, &format!("sys/config/ui/headers/x-{number}"), &node.root, header.clone()).await;
        assert_eq!(written.is_ok(), number < 64, "{number}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_with_many_roles_can_be_changed_but_not_deleted() {
    const KEY: &str = "identity/oidc/key/shared";
    let node = LocalNode::start().await;
    node.write(KEY, json!({ "algorithm": "ES256" })).await;
    for number in 100..200 {
        let ttl = if number == 199 { "3h" } else { "1h" };
        node.write(&format!("identity/oidc/role/{number}"), json!({ "key": "shared", "ttl": ttl })).await;
    }
    assert!(deletion_error(&node, KEY).await.ends_with("roles: 100, 101, 102, 103, 104, and others"));
    node.write(KEY, json!({ "verification_ttl": "3h" })).await;
    let shortened = node.call(Update, KEY, &node.root, json!({ "verification_ttl": "2h" })).await;
    assert!(shortened.expect_err("the last role's tokens live longer").to_string().ends_with(": 199"));
}
