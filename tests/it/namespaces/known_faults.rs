//! Faults that the namespaces of other servers have had, and their likely siblings here.

use std::time::Duration;

use holdfast_backend::logical::Operation::Read;
use holdfast_base::limits::Limits;
use holdfast_base::records::namespace::split_namespace;
use holdfast_base::runtime::clock::ClockSource;
use holdfast_base::runtime::{Clock, Runtime, UnixTime};
use holdfast_node::mounts::table::Mount;
use holdfast_node::namespace::Namespace;
use holdfast_node::state::SharedState;
use serde_json::json;

use super::groups::{create_group, log_in};
use super::tree::{ALL, Tree, text};
use crate::support::{LocalNode, wait_until};

/// Mounts `ssh/` in a namespace, and returns the id of a lease there.
pub(super) async fn create_lease(tree: &Tree, name: &str) -> String {
    let role = json!({ "key_type": "otp", "default_user": "app", "cidr_list": "127.0.0.0/8" });
    tree.ok(&format!(r#"[{name}] POST sys/mounts/ssh {{"type":"ssh"}}"#)).await;
    tree.ok(&format!("[{name}] POST ssh/roles/otp {role}")).await;
    text(&tree.ok(&format!(r#"[{name}] POST ssh/creds/otp {{"ip":"127.0.0.1"}}"#)).await["lease_id"])
}

/// CVE-2026-40264.
#[tokio::test(flavor = "multi_thread")]
async fn no_tenant_reaches_a_token_above_or_beside() {
    let tree = Tree::start().await;
    let admin = tree.admin("b").await;
    for owner in ["root", "a"] {
        let (token, accessor) = tree.create_token(owner, json!({ "policies": "default", "ttl": "1h" })).await;
        for verb in ["lookup", "renew", "revoke", "revoke-orphan"] {
            tree.check(
                &admin,
                &format!(
                    r#"[b] POST auth/token/{verb} {{"token":"{token}"}} => 403
                       [b] POST auth/token/{verb}/{token} => 403"#
                ),
            )
            .await;
        }
        tree.check(
            &admin,
            &format!(
                r#"[b] POST auth/token/lookup-accessor {{"accessor":"{accessor}"}} => 400
                   [b] POST auth/token/renew-accessor {{"accessor":"{accessor}"}} => 400
                   [b] POST auth/token/revoke-accessor {{"accessor":"{accessor}"}} => 200 No token found
                   [b] POST sys/capabilities-accessor {{"accessor":"{accessor}","path":"kv/s"}} => 400
                   [b] POST sys/capabilities {{"token":"{token}","path":"kv/s"}} => 400"#
            ),
        )
        .await;
        tree.check(&token, "GET auth/token/lookup-self => 200").await;
    }
    // A number does not move the request to its token's namespace, so the endpoint must check that too.
    tree.create_token("root", json!({ "id": "12345", "policies": "default", "ttl": "1h" })).await;
    for (verb, status) in [("lookup", 403), ("renew", 400), ("revoke", 200), ("revoke-orphan", 400)] {
        tree.check(&admin, &format!(r#"[b] POST auth/token/{verb} {{"token":12345}} => {status}"#)).await;
    }
    tree.check("12345", "GET auth/token/lookup-self => 200").await;
    // The other direction needs a rule for the child.
    let above = tree.token("root", &[("auth/token/*", "update sudo")]).await;
    let accessor = text(&tree.send(&admin, "GET auth/token/lookup-self").await.1["data"]["accessor"]);
    for verb in ["lookup", "renew", "revoke", "revoke-orphan"] {
        tree.check(&above, &format!(r#"POST auth/token/{verb} {{"token":"{admin}"}} => 403"#)).await;
        tree.check(&above, &format!("POST auth/token/{verb}/{admin} => 403")).await;
    }
    for (verb, answer) in [("lookup", "400"), ("renew", "400"), ("revoke", "400 namespace b/")] {
        tree.check(&above, &format!(r#"POST auth/token/{verb}-accessor {{"accessor":"{accessor}"}} => {answer}"#))
            .await;
    }
    tree.check(&admin, &format!(r#"[b] POST auth/token/lookup-accessor {{"accessor":"{accessor}"}} => 200"#)).await;
    tree.check(&tree.root, &format!(r#"POST auth/token/revoke {{"token":"{admin}"}} => 204"#)).await;
    tree.check(&admin, "GET auth/token/lookup-self => 403").await;
}

/// CVE-2026-45808.
#[tokio::test(flavor = "multi_thread")]
async fn no_tenant_reaches_a_lease_above_or_beside() {
    let tree = Tree::start().await;
    let (admin, lease, of_root) =
        (tree.admin("b").await, create_lease(&tree, "a").await, create_lease(&tree, "root").await);
    let (bare, _) = lease.rsplit_once('.').expect("the id of the namespace");
    for path in ["sys/leases/renew", "sys/renew", "sys/leases/revoke", "sys/revoke"] {
        tree.check(
            &admin,
            &format!(
                r#"[b] POST {path} {{"lease_id":"{lease}"}} => 403
                   [b] POST {path}/{lease} => 403"#
            ),
        )
        .await;
    }
    tree.check(&admin, &format!(r#"[b] POST sys/leases/lookup {{"lease_id":"{lease}"}} => 403"#)).await;
    // These ids name no namespace, or the caller's own, so the requests are allowed. They must find nothing.
    let forged = format!("{bare}.{}", text(&tree.ok("GET sys/namespaces/b").await["data"]["id"]));
    create_lease(&tree, "b").await;
    for id in [bare, of_root.as_str(), forged.as_str()] {
        tree.check(&admin, &format!(r#"[b] POST sys/leases/lookup {{"lease_id":"{id}"}} => 400"#)).await;
        for folder in ["sys", "sys/leases"] {
            let lines = format!(
                r#"[b] POST {folder}/renew {{"lease_id":"{id}"}} => 400 not found
                   [b] POST {folder}/renew/{id} => 400 not found
                   [b] POST {folder}/revoke {{"lease_id":"{id}"}} => 204
                   [b] POST {folder}/revoke/{id} => 204"#
            );
            tree.check(&admin, &lines).await;
        }
    }
    let (sibling, _) = tree.create_token("a", json!({})).await;
    tree.check(
        &admin,
        &format!(
            "[b] POST sys/leases/revoke-force/{lease} => 204
             [b] POST sys/leases/revoke-prefix/ssh => 204"
        ),
    )
    .await;
    tree.check(
        &tree.root,
        &format!(
            r#"POST sys/leases/lookup {{"lease_id":"{of_root}"}} => 200
               POST sys/leases/revoke-prefix/ssh => 204
               [b] POST sys/leases/revoke-prefix/auth/token => 204
               [b] POST sys/leases/lookup {{"lease_id":"{lease}"}} => 200"#
        ),
    )
    .await;
    tree.check(&admin, "GET auth/token/lookup-self => 403").await;
    tree.check(&sibling, "GET auth/token/lookup-self => 200").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revocation_in_an_ancestor_reports_no_false_success() {
    let tree = Tree::start().await;
    let lease = create_lease(&tree, "a/x").await;
    let (_, accessor) = tree.create_token("a/x", json!({ "policies": "default" })).await;
    let lines = format!(
        r#"POST a/x/sys/auth/up {{"type":"userpass"}} => 204
           POST auth/token/revoke-accessor {{"accessor":"{accessor}"}} => 400 namespace a/x/
           POST sys/leases/revoke-prefix/a => 400 namespace a/
           POST sys/leases/revoke-prefix/a/x/ssh => 400 namespace a/x/
           [a] POST sys/leases/revoke-force/x/auth/up => 400 namespace a/x/
           [a] POST sys/leases/revoke-prefix/{lease} => 400 namespace a/x/
           POST sys/leases/revoke {{"lease_id":"a/x/{lease}"}} => 400 without a/x/ in front
           [a] POST sys/revoke/x/{lease} => 400 without x/ in front
           [a/x] POST sys/leases/revoke-force/a/x/{lease} => 400 without a/x/ in front
           DELETE sys/mounts/a/x/ssh => 400 namespace a/x/
           DELETE sys/auth/a/x/up => 400 namespace a/x/
           [a] DELETE sys/auth/x/auth/up => 400 namespace a/x/
           DELETE sys/auth/a/gone => 204
           DELETE sys/mounts/a => 204
           [a/x] POST auth/token/revoke-accessor {{"accessor":"{accessor}"}} => 204
           [a/x] POST auth/token/revoke-accessor {{"accessor":"{accessor}"}} => 200 No token found
           [a/x] POST sys/leases/revoke-prefix/{lease} => 204"#
    );
    tree.check(&tree.root, &lines).await;
}

/// GHSA-mwr2-wmgp-crj6.
#[tokio::test(flavor = "multi_thread")]
async fn no_spelling_leaves_a_namespace() {
    let tree = Tree::start().await;
    let admin = tree.admin("a").await;
    for method in ["GET", "POST", "PATCH", "DELETE"] {
        for name in ["root", "sys", "audit", "auth", "cubbyhole", "identity"] {
            tree.check(&admin, &format!("[a] {method} sys/namespaces/{name} => 400 reserved")).await;
        }
        tree.check(&admin, &format!("[a] {method} sys/namespaces/root/ => 400")).await;
    }
    for header in ["root", "root/", "/", ""] {
        tree.check(&tree.root, &format!("[{header}] GET kv/s => 200 <root>")).await;
        tree.check(&admin, &format!("[{header}] GET kv/s => 403")).await;
    }
    tree.check(
        &admin,
        "[a/x] POST sys/namespaces/api-lock/lock/root => 400 does not exist
         [a/root] GET kv/s => 404
         [a] GET root/kv/s => 404
         [a/../b] GET kv/s => 400
         [a//x] GET kv/s => 400
         [a,b] GET kv/s => 400
         [a,a/] GET kv/s => 200 <a>",
    )
    .await;
}

/// CVE-2026-42186 and CVE-2020-7220. The scenario `namespace-deletion-steps` has a database, and a crash after each step.
#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_ends_despite_restarts() {
    let (data, limits) = (tempfile::tempdir().expect("a folder"), Limits { delete_page: 1, ..Limits::PRODUCTION });
    let mut tree = Tree::create_on(LocalNode::start_in(Some(data.path()), &[], limits).await).await;
    let (admin, lease) = (tree.admin("b").await, create_lease(&tree, "b").await);
    for path in ["a/sys/namespaces/x", "sys/namespaces/b", "sys/namespaces/b", "sys/namespaces/a"] {
        tree.ok(&format!("DELETE {path}")).await;
        tree.node = tree.node.restart_with(|_| {}).await;
    }
    tree.check(&admin, "GET auth/token/lookup-self => 403").await;
    let is_clean = async || {
        let keys = tree.node.core().raft.state().keys(&[], &[0xff; 8], usize::MAX).await.expect("the keys");
        keys.iter().all(|key| split_namespace(key).0.is_root()) && !tree.node.has_key_with("holdfast-system").await
    };
    wait_until("no record of a child is left", is_clean).await;
    assert!(!tree.node.has_key_with(&lease).await);
}

/// CVE-2020-10661.
#[tokio::test(flavor = "multi_thread")]
async fn a_creation_names_the_policies_that_reach_it() {
    let tree = Tree::start().await;
    tree.ok(r#"POST sys/mounts/team {"type":"kv"}"#).await;
    let reader = tree.token("root", &[("team/*", "read"), ("b/team/*", "read")]).await;
    tree.ok("DELETE sys/mounts/team").await;
    let warning = r#"The policy \"p\" of the namespace root has rules below team/"#;
    tree.check(&tree.root, &format!("POST sys/namespaces/team => 200 {warning}")).await;
    // The rule applies, because policies may be written before their namespace.
    tree.check(&reader, "[team] GET sys/mounts => 200").await;
    let admin = tree.admin("b").await;
    tree.check(&admin, r#"[b] POST sys/namespaces/team => 200 "warnings":null"#).await;
}

/// CVE-2024-9180, CVE-2025-5999 and CVE-2025-64761.
#[tokio::test(flavor = "multi_thread")]
async fn a_child_has_no_root_policy() {
    let tree = Tree::start().await;
    let admin = tree.admin("a").await;
    tree.check(
        &admin,
        r#"[a] POST sys/auth/up {"type":"userpass"} => 204
           [a] POST sys/policies/acl/response-wrapping {"policy":"path \"a\" { policy = \"read\" }"} => 400
           [a] POST sys/policy/root {"policy":"path \"a\" { policy = \"read\" }"} => 400
           [a] POST identity/entity/name/e => 200
           [a] POST identity/group/name/g => 200
           [a] POST auth/token/roles/any {"allowed_policies_glob":"*"} => 204
           [a] POST sys/policies/acl/ROOT {"policy":"path \"a\" { policy = \"read\" }"} => 400"#,
    )
    .await;
    let (child, _) = tree.create_token("a", json!({})).await;
    tree.check(&child, r#"GET auth/token/lookup-self => 200 "policies":["default"]"#).await;
    for name in ["root", " ROOT "] {
        tree.check(&tree.root, &format!(r#"[a] POST auth/token/create {{"policies":["{name}"]}} => 400 root tokens"#))
            .await;
        tree.check(
            &admin,
            &format!(
                r#"[a] POST auth/token/create {{"policies":["{name}"]}} => 400
                   [a] POST auth/token/create-orphan {{"policies":["{name}"]}} => 400
                   [a] POST auth/token/create/any {{"policies":["{name}"]}} => 400
                   [a] POST identity/entity/name/e {{"policies":"default,{name}"}} => 400
                   [a] POST identity/group/name/g {{"policies":"default,{name}"}} => 400
                   [a] POST identity/entity {{"policies":["{name}"]}} => 400
                   [a] POST identity/group {{"policies":["{name}"]}} => 400"#
            ),
        )
        .await;
        // Either the setting or its use is refused.
        let (role, user) =
            (json!({ "allowed_policies": [name] }), json!({ "password": "p", "token_policies": [name] }));
        tree.send(&admin, &format!("[a] POST auth/token/roles/r {role}")).await;
        tree.send(&admin, &format!("[a] POST auth/up/users/ann {user}")).await;
        for line in ["[a] POST auth/token/create/r", r#"[a] POST auth/up/login/ann {"password":"p"}"#] {
            let (status, body) = tree.send(&tree.root, line).await;
            assert!(matches!(status, 400 | 403), "{line}: {status} {body}");
        }
    }
}

/// CVE-2023-3775.
#[tokio::test(flavor = "multi_thread")]
async fn rules_of_one_namespace_refuse_nothing_in_another() {
    let tree = Tree::start().await;
    let (reader, denied) = (tree.token("a", &[("kv/*", "read")]).await, tree.token("b", &[("*", "deny")]).await);
    for name in ["a", "b"] {
        tree.check(
            &tree.root,
            &format!(
                r#"[{name}] POST sys/auth/up {{"type":"userpass"}} => 204
                   [{name}] POST auth/up/users/ann {{"password":"p"}} => 204"#
            ),
        )
        .await;
    }
    let method = text(&tree.ok(r#"[b] POST identity/mfa/method/totp {"issuer":"b"}"#).await["data"]["method_id"]);
    let rule = json!({ "mfa_method_ids": [method], "auth_method_types": ["userpass"] });
    tree.ok(&format!("[b] POST identity/mfa/login-enforcement/all {rule}")).await;
    for _ in 0..5 {
        tree.check("", r#"[b] POST auth/up/login/ann {"password":"wrong"} => 400"#).await;
    }
    tree.check(
        "",
        r#"[b] POST auth/up/login/ann {"password":"p"} => 403
           [a] POST auth/up/login/ann {"password":"p"} => 200 "client_token":"hvs."#,
    )
    .await;
    tree.check(
        &tree.root,
        r#"POST sys/quotas/rate-limit/b {"path":"b/kv/","rate":1,"interval":"1h"} => 204
           POST sys/quotas/rate-limit/top {"path":"kv/","rate":1,"interval":"1h"} => 204"#,
    )
    .await;
    for status in [403, 429] {
        tree.check(&denied, &format!("[b] GET kv/s => {status}")).await;
        tree.check(&reader, "[a] GET kv/s => 200 <a>").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stranger_cannot_tell_which_namespaces_exist() {
    let tree = Tree::start().await;
    let admin = tree.admin("b").await;
    for token in ["", "wrong", admin.as_str()] {
        for path in ["kv/s", "sys/audit", "auth/token/lookup-self", "sys/internal/ui/mounts/kv"] {
            for form in [format!("[NAME] GET {path}"), format!("GET NAME/{path}")] {
                let (status, body) = tree.send(token, &form.replace("NAME", "a")).await;
                let (other_status, other) = tree.send(token, &form.replace("NAME", "nope")).await;
                assert_eq!((status, &body["errors"]), (other_status, &other["errors"]), "{form}");
            }
        }
    }
    for token in ["", admin.as_str()] {
        tree.check(token, "GET sys/internal/ui/namespaces => 403").await;
    }
    let reader = tree.token("root", &[("a/kv/*", "read")]).await;
    tree.check(&reader, r#"GET sys/internal/ui/namespaces => 200 "keys":["a/"]"#).await;
}

/// A clock that is an hour behind.
struct LateClock(Clock);

impl ClockSource for LateClock {
    fn now(&self) -> UnixTime {
        UnixTime(self.0.now().0 - 3_600_000_000_000)
    }

    fn boot(&self) -> Duration {
        self.0.boot()
    }
}

/// `cluster.rs` has the rotation on another node.
#[tokio::test(flavor = "multi_thread")]
async fn a_due_key_rotates_in_its_own_namespace_in_a_later_term() {
    let (data, real) = (tempfile::tempdir().expect("a folder"), Runtime::real());
    let runtime = Runtime { clock: Clock::new(LateClock(real.clock.clone())), ..real };
    let mut tree = Tree::create_on(LocalNode::start_on(runtime, Some(data.path()), &[], |_, _| {}).await).await;
    let key =
        json!({ "algorithm": "EdDSA", "allowed_client_ids": "*", "rotation_period": "30m", "verification_ttl": "1h" });
    let mut before = Vec::new();
    for name in ["root", "a", "b"] {
        tree.ok(&format!("[{name}] POST identity/oidc/key/k {key}")).await;
        tree.ok(&format!(r#"[{name}] POST identity/oidc/role/r {{"key":"k","ttl":"1m"}}"#)).await;
        before.push((name, tree.ok(&format!("[{name}] GET identity/oidc/.well-known/keys")).await));
    }
    // The new process has the real time.
    tree.node = tree.node.restart_with(|_| {}).await;
    let (ann, entity) = log_in(&tree, "a").await;
    create_group(&tree, "a", "entity", &entity, &[("identity/oidc/token/r", "read")]).await;
    tree.check(&ann, "[a] GET identity/oidc/token/r => 200").await;
    for (name, keys) in before {
        let present = tree.ok(&format!("[{name}] GET identity/oidc/.well-known/keys")).await;
        assert_eq!(present != keys, name == "a", "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn denials_and_sudo_of_an_ancestor_hold_for_every_spelling() {
    let tree = Tree::start().await;
    let token = tree.token("root", &[("a/*", "read update"), ("a/sys/policies/acl/All", "deny")]).await;
    tree.check(
        &token,
        "[a] GET sys/policies/acl/default => 200
         [a] GET sys/policies/acl/all => 403
         GET a/sys/policies/acl/ALL => 403
         GET a/sys/policy/All => 403
         POST a/sys/leases/revoke-prefix/kv => 403",
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_successor_gets_nothing_of_a_deleted_namespace() {
    let tree = Tree::start().await;
    let service = tree.admin("b").await;
    let (batch, _) = tree.create_token("b", json!({ "policies": "p", "type": "batch" })).await;
    let wrapped = tree.node.call_wrapped(Read, "b/kv/s", &batch, json!({})).await;
    tree.check(
        &tree.root,
        &format!(
            r#"[b] POST identity/entity {{"name":"ann"}} => 200
               [b] POST cubbyhole/note {{"v":"1"}} => 204
               [b] LIST identity/entity/name => 200 ann
               [b] GET sys/internal/specs/openapi => 200 "/kv/
               [b] POST identity/oidc/key/k {{"algorithm":"EdDSA","allowed_client_ids":"*"}} => 204
               [b] POST identity/oidc/role/r {{"key":"k"}} => 204
               [b] GET identity/oidc/.well-known/keys => 200 EdDSA
               DELETE sys/namespaces/b => 200
               POST sys/namespaces/b => 200
               [b] LIST identity/entity/name => 404
               [b] GET identity/oidc/.well-known/keys => 200 "keys":[]
               [b] GET kv/s => 404 no handler
               [b] GET identity/entity/name/ann => 404
               [b] GET cubbyhole/note => 404
               [b] GET sys/policies/acl/p => 404
               [b] LIST auth/token/accessors => 404
               [b] POST sys/wrapping/unwrap {{"token":"{wrapped}"}} => 400"#
        ),
    )
    .await;
    assert!(!tree.ok("[b] GET sys/internal/specs/openapi").await.to_string().contains("\"/kv/"));
    tree.admin("b").await;
    for token in [service, batch] {
        tree.check(&token, "[b] GET sys/mounts => 403 invalid token").await;
    }
}

/// After a restore, all records have one revision.
#[tokio::test(flavor = "multi_thread")]
async fn policies_of_one_name_and_revision_share_no_rules() {
    let data = tempfile::tempdir().expect("a folder");
    let tree = Tree::create_on(LocalNode::start_in(Some(data.path()), &[], Limits::PRODUCTION).await).await;
    let (reader, denied) = (tree.token("a", &[("kv/*", "read")]).await, tree.token("b", &[("kv/*", "deny")]).await);
    let snapshot = tree.node.save_snapshot(&tree.root).await.expect("a snapshot");
    tree.node.restore_snapshot(snapshot).await.expect("a restore");
    wait_until("the node serves", async || tree.send(&reader, "[a] GET kv/s").await.0 == 200).await;
    tree.check(&denied, "[b] GET kv/s => 403").await;
    tree.check(&reader, "[a/x] GET kv/s => 403").await;
}

/// Changes the record of a namespace's mount in a way that the API cannot.
pub(super) async fn change_mount(tree: &Tree, prefix: &str, path: &str, change: impl FnOnce(&mut Mount)) {
    let core = tree.node.core();
    let unsealed = core.node.require_unsealed().await.expect("the keys");
    let (namespace, _) = core.mounts.split_path(&unsealed, Namespace::ROOT, prefix).await.expect("a namespace");
    let router = core.mounts.table_of(&unsealed, namespace.id()).await.expect("the mounts");
    let mut mount = Mount::clone(&router.by_path(path).expect("a mount").record);
    change(&mut mount);
    let state = SharedState::new(core.runtime.clone(), core.raft.clone(), core.metrics.clone());
    let mut txn = state.begin_in(&unsealed, namespace.id());
    mount.store(&mut txn).expect("a record");
    state.commit(txn).await.expect("a commit");
}

#[tokio::test(flavor = "multi_thread")]
async fn mounts_with_one_accessor_share_no_entity_lockout_or_enforcement() {
    const ACCESSOR: &str = "auth_userpass_00000000";
    let (tree, mut entities) = (Tree::start().await, Vec::new());
    let login = r#"auth/up/login/ann {"password":"p"}"#;
    for prefix in ["", "a/", "b/"] {
        tree.ok(&format!(r#"POST {prefix}sys/auth/up {{"type":"userpass"}}"#)).await;
        change_mount(&tree, prefix, "auth/up/", |mount| mount.accessor = ACCESSOR.into()).await;
        tree.ok(&format!(r#"POST {prefix}auth/up/users/ann {{"password":"p"}}"#)).await;
        let entity = text(&tree.ok(&format!("POST {prefix}{login}")).await["auth"]["entity_id"]);
        tree.check(&tree.root, &format!("GET {prefix}identity/entity/id/{entity} => 200 {ACCESSOR}")).await;
        assert!(!entities.contains(&entity), "{prefix}");
        entities.push(entity);
    }
    let method = text(&tree.ok(r#"POST b/identity/mfa/method/totp {"issuer":"b"}"#).await["data"]["method_id"]);
    let rule = json!({ "mfa_method_ids": method, "auth_method_accessors": ACCESSOR });
    tree.ok(&format!("POST b/identity/mfa/login-enforcement/e {rule}")).await;
    tree.check("", &format!("POST b/{login} => 200 mfa_request_id")).await;
    for _ in 0..5 {
        tree.check("", r#"POST b/auth/up/login/ann {"password":"wrong"} => 400"#).await;
    }
    for prefix in ["", "a/"] {
        tree.check("", &format!(r#"POST {prefix}{login} => 200 "client_token":"hvs."#)).await;
        tree.ok(&format!("POST {prefix}sys/locked-users/{ACCESSOR}/unlock/ann")).await;
    }
    tree.check("", &format!("POST b/{login} => 403")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reset_of_a_childs_user_in_an_ancestor_reports_no_false_success() {
    let tree = Tree::start().await;
    let (_, entity) = super::groups::log_in(&tree, "b").await;
    let accessor = text(&tree.ok("GET b/sys/auth/up").await["data"]["accessor"]);
    for _ in 0..5 {
        tree.check("", r#"POST b/auth/up/login/ann {"password":"wrong"} => 400"#).await;
    }
    let method = text(&tree.ok(r#"POST identity/mfa/method/totp {"issuer":"top"}"#).await["data"]["method_id"]);
    let ids = json!({ "method_id": method, "entity_id": entity });
    let lines = format!(
        r#"POST sys/locked-users/{accessor}/unlock/ann => 400 namespace b/
           POST a/sys/locked-users/{accessor}/unlock/ann => 204
           POST b/auth/up/login/ann {{"password":"p"}} => 403
           POST b/sys/locked-users/{accessor}/unlock/ann => 204
           POST b/auth/up/login/ann {{"password":"p"}} => 200
           POST b/identity/mfa/method/totp/admin-generate {ids} => 200 otpauth
           POST identity/mfa/method/totp/admin-destroy {ids} => 400 no such entity
           POST b/identity/mfa/method/totp/admin-destroy {ids} => 204"#
    );
    tree.check(&tree.root, &lines).await;
}

#[tokio::test]
async fn a_pattern_grants_no_administration_below_that_it_lacks_above() {
    let tree = Tree::start().await;
    let rules = [("*", ALL), ("sys/mounts*", "deny"), ("sys/policies/acl/*", "deny"), ("kv/*", "deny"), ("b/*", ALL)];
    let lines = r#"GET a/sys/mounts => 403
        [a/x] GET sys/mounts => 403
        GET a/sys/policy/default => 403
        POST sys/capabilities-self {"paths":"a/sys/mounts"} => 200 ["deny"]
        GET a/sys/auth => 200
        GET a/kv/s => 200
        GET b/sys/mounts => 200"#;
    tree.check(&tree.token("root", &rules).await, lines).await;
    let token = tree.token("root", &[("a/*", ALL), ("a/auth/*", "deny")]).await;
    tree.check(&token, "POST a/x/auth/token/create => 403\nGET a/x/sys/mounts => 200").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_exception_to_a_deny_grants_no_more_below() {
    let tree = Tree::start().await;
    let token = tree.token("root", &[("*", ALL), ("sys/*", "deny"), ("sys/policies/acl/*", "read")]).await;
    let lines = r#"GET a/sys/policies/acl/default => 200
        POST a/sys/policies/acl/new {"policy":"path \"a\" { capabilities = [\"read\"] }"} => 403
        DELETE a/x/sys/policies/acl/new => 403"#;
    tree.check(&token, lines).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deny_from_above_covers_the_other_paths_of_its_object() {
    let tree = Tree::start().await;
    let denied = ["identity/group/name/admins", "auth/token/accessors*"].map(|path| (path, "deny"));
    let token = tree.token("root", &[("*", ALL), denied[0], denied[1]]).await;
    let lines = r#"POST a/identity/group {"name":"admins"} => 403
        POST a/identity/group {"name":"others"} => 200
        GET a/auth/token/list => 403"#;
    tree.check(&token, lines).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_limits_of_an_exception_hold_below() {
    let tree = Tree::start().await;
    let rules = r#"path "*" { capabilities = ["create", "read", "update"] }
        path "sys/mounts/*" { capabilities = ["deny"] }
        path "sys/mounts/app*" { capabilities = ["update"] allowed_parameters = { type = ["kv"] } }
        path "identity/entity*" { capabilities = ["deny"] }
        path "identity/entity-alias" { capabilities = ["update"] denied_parameters = { canonical_id = [] } }"#;
    let lines = r#"POST a/sys/mounts/app {"type":"transit"} => 403
        POST a/x/sys/mounts/app {"type":"kv","description":"d"} => 403
        POST a/sys/mounts/app {"type":"kv"} => 204
        POST a/identity/alias {"canonical_id":"e"} => 403
        POST a/identity/alias {"name":"n"} => 400"#;
    tree.check(&tree.node.token_with_policy("limited", rules).await, lines).await;
}
