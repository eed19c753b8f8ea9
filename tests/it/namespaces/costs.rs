//! The work and the data that a tenant causes stay within its own limits.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use holdfast_backend::logical::Operation::{Delete, Read, Update};
use holdfast_backend::logical::{Error, Request};
use holdfast_backend::token::Entry;
use holdfast_base::limits::Limits;
use holdfast_base::runtime::offload::{Job, OffloadSource};
use holdfast_base::runtime::{Offload, Pool, Runtime, UnixTime};
use holdfast_base::secret::Secret;
use holdfast_core::request::pipeline::process_request;
use holdfast_node::namespace::Namespace;
use holdfast_node::state::SharedState;
use holdfast_node::token_store;
use serde_json::{Value, json};

use super::groups::log_in;
use super::host_access::{SILENT, administrator, postgres, start};
use super::jobs::store_expired_lease;
use super::tree::Tree;
use crate::support::local::LocalNode;
use crate::support::{assert_contains_all, wait_until};

fn names(count: usize) -> Vec<String> {
    (0..count).map(|number| format!("policy-{number}")).collect()
}

async fn read(node: &LocalNode, path: &str) -> Value {
    node.call(Read, path, &node.root, json!({})).await.expect(path).data.expect(path).into()
}

tokio::task_local! {
    /// Is set in the tasks whose computations take long.
    static COMPUTATION: Arc<Computation>;
}

#[derive(Default)]
struct Computation {
    threads: AtomicUsize,
    ends: AtomicBool,
}

/// Threads on which the polls of a [`Computation`] last until it ends.
struct SlowThreads;

impl OffloadSource for SlowThreads {
    fn run(&self, _: Pool, job: Job) -> BoxFuture<'static, ()> {
        job();
        Box::pin(std::future::ready(()))
    }

    #[allow(clippy::disallowed_methods, reason = "this is the runtime of the test")]
    fn run_in_place(&self, job: &mut dyn FnMut()) {
        let Ok(computation) = COMPUTATION.try_with(Arc::clone) else { return job() };
        tokio::task::block_in_place(|| {
            computation.threads.fetch_add(1, Ordering::SeqCst);
            while !computation.ends.load(Ordering::SeqCst) {
                std::thread::sleep(Duration::from_millis(1));
            }
            job();
        });
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn long_computations_delay_only_their_tenant() {
    let runtime = Runtime { offload: Offload::new(SlowThreads), ..Runtime::real() };
    let node = LocalNode::start_on(runtime, None, &[], |_, _| {}).await;
    let mut admins = Vec::new();
    for namespace in ["", "a/", "b/"] {
        if !namespace.is_empty() {
            node.write(&format!("sys/namespaces/{}", namespace.trim_end_matches('/')), json!({})).await;
        }
        node.write(&format!("{namespace}auth/token/roles/r"), json!({ "allowed_policies_glob": "*" })).await;
        admins.push(administrator(&node, namespace).await);
    }
    let stolen = administrator(&node, "a/").await;
    let (computation, body) = (Arc::new(Computation::default()), || json!({ "policies": ["default"] }));
    let begin = |_| {
        let (node, token) = (Arc::clone(&node), admins[1].clone());
        let request = async move { node.call(Update, "a/auth/token/create/r", &token, body()).await };
        tokio::spawn(COMPUTATION.scope(Arc::clone(&computation), request))
    };
    let slow: Vec<_> = (0..8).map(begin).collect();
    let are_running = async || read(&node, "sys/quotas/namespace/a").await["usage"]["requests"] == 8;
    wait_until("the tenant's requests run", are_running).await;
    for (namespace, token) in [("", &admins[0]), ("b/", &admins[2]), ("a/", &node.root)] {
        node.call(Update, &format!("{namespace}auth/token/create/r"), token, body()).await.expect(namespace);
    }
    node.call(Update, "auth/token/revoke", &admins[0], json!({ "token": stolen })).await.unwrap();
    let threads = computation.threads.load(Ordering::SeqCst);
    computation.ends.store(true, Ordering::SeqCst);
    assert_eq!(threads, 1);
    for request in slow {
        request.await.unwrap().unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_search_for_the_namespace_of_a_large_token_leaves_the_workers() {
    let runtime = Runtime { offload: Offload::new(SlowThreads), ..Runtime::real() };
    let node = LocalNode::start_on(runtime, None, &[], |_, _| {}).await;
    let create = async |body: Value| {
        node.call(Update, "auth/token/create", &node.root, body).await.unwrap().auth.unwrap().client_token
    };
    let (stranger, mut polls) = (create(json!({ "policies": ["default"] })).await, Vec::new());
    node.write("sys/namespaces/a", json!({})).await;
    for bytes in [1, 100_000] {
        let token = create(json!({ "meta": { "a": "x".repeat(bytes) } })).await;
        let computation = Arc::new(Computation { ends: true.into(), ..Computation::default() });
        let lookup = node.call(Update, "auth/token/lookup", &stranger, json!({ "token": token }));
        COMPUTATION.scope(Arc::clone(&computation), lookup).await.unwrap_err();
        polls.push(computation.threads.load(Ordering::SeqCst));
    }
    assert!(polls[1] > polls[0], "{polls:?}");
}

#[tokio::test]
async fn wrapping_tokens_count_for_the_quota_that_counts_them() {
    let (node, _) = start(&[]).await;
    let admin = administrator(&node, "a/").await;
    node.write("a/sys/mounts/kv", json!({ "type": "kv" })).await;
    node.write("a/kv/s", json!({ "v": "1" })).await;
    node.write("sys/quotas/lease-count/tenant", json!({ "path": "a/", "max_leases": 3 })).await;
    node.write("sys/quotas/lease-count/engine", json!({ "path": "a/kv/", "max_leases": 100 })).await;
    let wrapped = async |operation, path: &str, body: Value| {
        let (token, data) = (Some(Secret::from(admin.as_str())), body.as_object().cloned().unwrap());
        let wrap_ttl = Some(Duration::from_secs(600));
        process_request(node.core(), &Request { operation, token, data, wrap_ttl, ..Request::internal(path) }).await
    };
    let first = wrapped(Read, "a/kv/s", json!({})).await.unwrap().wrap_info.unwrap().token;
    wrapped(Update, "a/sys/wrapping/wrap", json!({ "v": 1 })).await.unwrap();
    for (operation, path) in [(Read, "a/kv/s"), (Update, "a/sys/wrapping/wrap")] {
        let refused = wrapped(operation, path, json!({ "v": 1 })).await;
        assert!(matches!(refused, Err(Error::TooMany { .. })), "{path}: {refused:?}");
    }
    wrapped(Update, "a/sys/wrapping/rewrap", json!({ "token": first })).await.unwrap();
}

#[tokio::test]
async fn revocations_cannot_store_without_limit() {
    let (node, _) = start(&[]).await;
    let admin = administrator(&node, "a/").await;
    node.write("a/sys/mounts/pki", json!({ "type": "pki" })).await;
    node.write("a/pki/root/generate/internal", json!({ "common_name": "root", "key_type": "ec" })).await;
    let role = json!({ "allow_any_name": true, "key_type": "ec", "no_store": true, "ttl": "1h" });
    node.write("a/pki/roles/r", role).await;
    node.write("a/sys/mounts/kv", json!({ "type": "kv", "options": { "version": "2" } })).await;
    node.write("a/kv/data/s", json!({ "data": { "v": "1" } })).await;
    node.write("sys/quotas/namespace/a", json!({ "max_storage_bytes": 20_000 })).await;
    let request = json!({ "common_name": "a", "alt_names": names(500).join(",") });
    let mut revoked = 0;
    loop {
        let certificate = node.write("a/pki/issue/r", request.clone()).await["certificate"].take();
        match node.call(Update, "a/pki/revoke", &admin, json!({ "certificate": certificate })).await {
            Ok(_) => revoked += 1,
            Err(Error::TooMany { .. }) => break,
            Err(error) => panic!("{error}"),
        }
        assert!(revoked < 30, "the tenant has stored ten times its limit");
    }
    assert!(revoked > 2, "a full tenant must still revoke");
    for path in ["a/kv/data/s", "a/kv/metadata/s"] {
        node.call(Delete, path, &admin, json!({})).await.expect(path);
    }
    node.call(Update, "a/auth/token/revoke-self", &admin, json!({})).await.unwrap();
}

#[tokio::test]
async fn a_small_tenant_keeps_its_large_records_but_gets_no_new_ones() {
    let (node, _) = start(&[]).await;
    let admin = administrator(&node, "a/").await;
    let write = async |path: &str, body: Value| node.call(Update, &format!("a/{path}"), &admin, body).await;
    let long = |count| names(count).iter().map(|name| name.repeat(10)).collect::<Vec<_>>();
    let writes = [
        ("identity/group/name/many", json!({ "policies": names(1001) })),
        ("identity/group/name/long", json!({ "policies": long(660), "metadata": { "a": "x".repeat(500) } })),
        ("sys/mounts/kv", json!({ "type": "kv", "description": "x".repeat(9000) })),
    ];
    let warned = write("identity/group/name/old", json!({ "policies": names(9000) })).await.unwrap();
    assert_contains_all(&warned.warnings.concat(), &["large_inputs=false", "65536 bytes"]);
    let large = write("auth/token/create", json!({ "meta": { "a": "x".repeat(100_000) } })).await.unwrap();
    node.write("sys/quotas/namespace/a", json!({ "large_inputs": false })).await;
    assert_eq!(read(&node, "sys/quotas/namespace/a/x").await["large_inputs"], false);
    for (path, body) in writes {
        let error = write(path, body).await.expect_err(path).to_string();
        assert_contains_all(&error, &["exceeds the limit", "large_inputs is false"]);
    }
    write("identity/group/name/old", json!({ "metadata": { "a": "b" } })).await.unwrap_err();
    write("identity/group/name/old", json!({ "policies": ["one"] })).await.unwrap();
    write("auth/token/renew", json!({ "token": large.auth.unwrap().client_token })).await.unwrap();
    write("cubbyhole/s", json!({ "v": "x".repeat(100_000) })).await.unwrap();
}

#[tokio::test]
async fn the_lifetime_of_a_tenants_tokens_has_a_limit() {
    let (node, _) = start(&[]).await;
    let admin = administrator(&node, "a/x/").await;
    node.write("a/x/sys/auth/token/tune", json!({ "max_lease_ttl": "99999h" })).await;
    node.write("sys/quotas/namespace/a", json!({ "max_lease_ttl": "1h" })).await;
    let made = node.call(Update, "a/x/auth/token/create", &admin, json!({ "ttl": "9999h" })).await.unwrap();
    let token = made.auth.unwrap().client_token;
    node.call(Update, "a/x/auth/token/renew-self", &token, json!({ "increment": "9999h" })).await.unwrap();
    let shown = node.call(Read, "a/x/auth/token/lookup-self", &token, json!({})).await.unwrap().data.unwrap();
    assert!(shown["creation_ttl"] == 3600 && shown["ttl"].as_u64().unwrap() <= 3600, "{shown:?}");
    node.write("a/x/sys/mounts/pki", json!({ "type": "pki" })).await;
    let root = json!({ "common_name": "ca", "key_type": "ec", "not_after": "2099-01-01T00:00:00Z" });
    let end = node.write("a/x/pki/root/generate/internal", root).await["expiration"].as_i64().unwrap();
    assert!(end <= node.core().runtime.clock.now().seconds() + 3600, "{end}");
}

#[tokio::test]
async fn the_lifetime_of_a_tenants_signed_tokens_and_sessions_has_a_limit() {
    let tree = super::tree::Tree::start().await;
    tree.admin("a").await;
    let lines = r#"POST sys/quotas/namespace/a {"max_lease_ttl":"10m"} => 204
        POST a/sys/mounts/aws {"type":"aws"} => 204
        POST a/aws/config/root {"access_key":"a","secret_key":"a","sts_endpoint":"http://127.0.0.1:0"} => 204
        POST a/aws/roles/r {"credential_type":"session_token","max_sts_ttl":"9h"} => 204
        POST a/aws/sts/r {"ttl":"9h"} => 400 at least 15 minutes
        POST a/identity/oidc/key/k {"algorithm":"EdDSA","allowed_client_ids":"*"} => 204
        POST a/identity/oidc/role/r {"key":"k","ttl":"9h"} => 204
        POST a/auth/token/roles/r {"allowed_entity_aliases":"*"} => 204"#;
    tree.check(&tree.root, lines).await;
    let created = tree.ok(r#"POST a/auth/token/create/r {"entity_alias":"ann","policies":["p"]}"#).await;
    tree.check(created["auth"]["client_token"].as_str().unwrap(), r#"GET a/identity/oidc/token/r => 200 "ttl":600"#)
        .await;
}

#[tokio::test]
async fn the_deletion_of_an_mfa_method_names_the_children_that_use_it() {
    let (node, _) = start(&[]).await;
    let method = node.write("identity/mfa/method/totp", json!({ "issuer": "shop" })).await["method_id"].take();
    let enforcement = json!({ "mfa_method_ids": [method], "auth_method_types": ["userpass"] });
    node.write("a/x/identity/mfa/login-enforcement/all", enforcement).await;
    node.write("a/x/sys/auth/up", json!({ "type": "userpass" })).await;
    node.write("a/x/auth/up/users/ann", json!({ "password": "p" })).await;
    let method = method.as_str().unwrap();
    let deleted = node.call(Delete, &format!("identity/mfa/method/totp/{method}"), &node.root, json!({})).await;
    assert_contains_all(&deleted.unwrap().warnings.concat(), &["such as a/x/"]);
    let mut login = Request::internal("a/x/auth/up/login/ann");
    login.data.insert("password".into(), "p".into());
    login.headers.insert("x-vault-mfa".into(), format!("{method}:123456"));
    let error = format!("{:?}", process_request(node.core(), &login).await.unwrap_err());
    assert_contains_all(&error, &[&format!("the method {method} was deleted")]);
}

/// Adds an entity to large groups of a namespace.
async fn add_to_groups(tree: &Tree, namespace: &str, entity: &str, groups: usize) {
    for number in 0..groups {
        let group = json!({ "policies": names(9000), "member_entity_ids": [entity] });
        tree.ok(&format!("[{namespace}] POST identity/group/name/{number} {group}")).await;
    }
}

#[tokio::test]
async fn the_groups_of_a_tenant_hide_no_policies_of_another() {
    let tree = Tree::start().await;
    let (token, entity) = log_in(&tree, "root").await;
    add_to_groups(&tree, "a", &entity, 2).await;
    // The search visits namespaces in a random order.
    for name in ["c", "d", "e", "f"] {
        tree.ok(&format!("POST sys/namespaces/{name}")).await;
        tree.ok(&format!(r#"[{name}] POST identity/group {{"policies":"of-{name}","member_entity_ids":"{entity}"}}"#))
            .await;
    }
    let answer = tree.send(&token, "GET auth/token/lookup-self").await.1.to_string();
    assert_contains_all(&answer, &["of-c", "of-d", "of-e", "of-f", "lacks some of them"]);
    assert!(answer.len() < 10_000, "{} bytes", answer.len());
}

#[tokio::test]
async fn the_records_of_running_requests_count_for_their_owner() {
    let (node, network) = start(&[]).await;
    let tree = Tree { root: node.root.clone(), node };
    let (admin, other) = (administrator(&tree.node, "a/").await, administrator(&tree.node, "b/").await);
    let (member, entity) = log_in(&tree, "a").await;
    add_to_groups(&tree, "a", &entity, 2).await;
    tree.ok(r#"[a] POST sys/policies/acl/own {"policy":"path \"db/*\" { policy = \"sudo\" }"}"#).await;
    tree.ok(r#"[a] POST sys/mounts/db {"type":"database"}"#).await;
    let large =
        json!({ "type": "userpass", "description": "x".repeat(60_000), "config": { "listing_visibility": "unauth" } });
    tree.ok(&format!("[a] POST sys/auth/large {large}")).await;
    let too_long = json!({ "audit_non_hmac_request_keys": names(257) });
    tree.check(&admin, &format!("[a] POST sys/auth/large/tune {too_long} => 400 256 names")).await;
    // JSON has six bytes for each of these characters.
    let escaped = json!({ "meta": { "a": "\u{1}".repeat(50_000) } });
    let escaped = tree.node.call(Update, "a/auth/token/create", &admin, escaped).await.unwrap().auth.unwrap();
    tree.ok(r#"POST sys/quotas/namespace/a {"max_memory_bytes":1000}"#).await;
    tree.check(&member, "[a] GET auth/token/lookup-self => 200").await;

    let (node, token) = (Arc::clone(&tree.node), member.clone());
    let config = postgres(&format!("postgres://a:b@{SILENT}/c"));
    let waiting = tokio::spawn(async move { node.call(Update, "a/db/config/silent", &token, config).await });
    wait_until("one request exceeds the limit", async || network.has_reached(SILENT)).await;
    let usage = async || read(&tree.node, "sys/quotas/namespace/a").await["usage"]["memory_bytes"].take();
    assert!(usage().await.as_u64() > Some(1000));
    tree.check(&member, "[a] GET auth/token/lookup-self => 429 max_memory_bytes\n[b] GET kv/s => 429").await;
    tree.check(&admin, "[a] GET identity/group/name/0 => 429\n[a] GET sys/mounts => 200").await;
    let of_mounts = "[a] GET sys/auth => 429\n[a] GET sys/auth/large => 429\n[a] GET sys/internal/ui/mounts => 429";
    tree.check(&admin, of_mounts).await;
    tree.check("", "[a] GET sys/internal/ui/mounts => 429").await;
    tree.check(&escaped.client_token, "[a] GET auth/token/lookup-self => 429").await;
    tree.check(&other, "[b] GET sys/mounts => 200").await;
    let operator = administrator(&tree.node, "").await;
    tree.check(&operator, "[a] GET identity/group/name/0 => 200").await;
    tree.check(&member, "[a] POST auth/token/revoke-self => 204").await;
    waiting.abort();
    wait_until("the memory is free", async || usage().await == 0).await;
}

#[tokio::test]
async fn the_mounts_of_a_namespace_fit_into_its_memory() {
    let tree = Tree::start().await;
    tree.ok(r#"POST sys/quotas/namespace/a {"max_memory_bytes":3200000}"#).await;
    let mount = |bytes: usize| json!({ "type": "kv", "description": "x".repeat(bytes) });
    let (large, smaller, small) = (mount(60_000), mount(50_000), mount(7000));
    let lines = format!(
        "[a] POST sys/mounts/first {large} => 200
         [a] POST sys/mounts/second {large} => 429 max_memory_bytes
         [a] POST sys/mounts/kv/tune {large} => 429 max_memory_bytes
         [a/x] POST sys/mounts/second {large} => 200
         [a] POST sys/mounts/small {small} => 204"
    );
    let admin = tree.admin("a").await;
    tree.check(&admin, &lines).await;
    tree.ok(r#"POST sys/quotas/namespace/a {"max_memory_bytes":1}"#).await;
    tree.check(&admin, &format!("[a] POST sys/mounts/first/tune {smaller} => 204\n[a] DELETE sys/mounts/first => 204"))
        .await;
}

#[tokio::test]
async fn an_expired_lease_counts_for_no_quota_until_its_revocation_fails() {
    let tree = Tree::start().await;
    let admin = tree.admin("a").await;
    tree.ok(r#"[a] POST sys/mounts/db {"type":"database"}"#).await;
    store_expired_lease(&tree, "a", 0).await;
    tree.ok(r#"POST sys/quotas/lease-count/a {"path":"a/","max_leases":2}"#).await;
    tree.check(&tree.root, r#"GET sys/quotas/lease-count/a => 200 "counter":1"#).await;
    tree.check(&admin, "[a] POST auth/token/create => 200\n[a] POST auth/token/create => 429").await;
    store_expired_lease(&tree, "a", 1).await;
    tree.ok(r#"POST sys/quotas/lease-count/a {"path":"a/","max_leases":9}"#).await;
    tree.check(&tree.root, r#"GET sys/quotas/lease-count/a => 200 "counter":3"#).await;
}

#[tokio::test]
async fn an_expired_token_counts_for_no_storage() {
    let limits = Limits { job_pause: Duration::from_secs(3600), ..Limits::PRODUCTION };
    let tree = Tree::create_on(LocalNode::start_with_env(&[], limits).await).await;
    let stored = async || read(&tree.node, "sys/quotas/namespace/a").await["usage"]["storage_bytes"].as_u64().unwrap();
    let before = stored().await;
    let (core, hash) = (tree.node.core(), [7; 32]);
    let unsealed = core.node.require_unsealed().await.unwrap();
    let namespace = core.mounts.namespaces.child(&unsealed, &Namespace::ROOT, "a").await.unwrap().unwrap().id();
    let state = SharedState::new(core.runtime.clone(), core.raft.clone(), core.metrics.clone());
    let mut txn = state.begin_in(&unsealed, namespace);
    let expires = Some(UnixTime(core.runtime.clock.now().0 - 1_000_000_000));
    let entry = Entry { namespace: namespace.number(), display_name: "x".repeat(100_000), expires, ..Entry::default() };
    token_store::create(&mut txn, &unsealed.secrets.salt, &hash, &entry);
    state.commit(txn).await.unwrap();
    assert!(stored().await < before + 10_000);
}

#[tokio::test]
async fn large_groups_neither_fail_the_list_of_tokens_nor_hide_one() {
    let (node, _) = start(&[]).await;
    let admin = administrator(&node, "a/").await;
    node.write("a/auth/token/roles/r", json!({ "allowed_entity_aliases": "ann" })).await;
    let body = json!({ "entity_alias": "ann", "policies": ["default"] });
    let auth = node.call(Update, "a/auth/token/create/r", &admin, body).await.unwrap().auth.unwrap();
    for group in 0..50 {
        let policies: Vec<String> = (0..8000).map(|number| format!("{group}-{number:0>100}")).collect();
        node.write("a/identity/group", json!({ "member_entity_ids": [auth.entity_id], "policies": policies })).await;
    }
    node.write("sys/quotas/namespace/a", json!({ "max_memory_bytes": 1 })).await;
    let listed = node.call(Read, "a/auth/token/list", &admin, json!({ "policy": "other" })).await.unwrap();
    assert_contains_all(&Value::from(listed.data.unwrap()).to_string(), &[&auth.accessor]);
}
