//! A tenant exhausts only itself. Quotas and lockouts go by the whole path.

use std::sync::atomic::{AtomicUsize, Ordering};

use holdfast_backend::logical::Operation::{Delete, Read, Update};
use holdfast_backend::logical::{Error, Request, Response};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_core::request::pipeline::tenant_of_body;
use holdfast_node::lease::IRREVOCABLE_AFTER;
use holdfast_node::mounts::intents::StoredIntent;
use holdfast_node::state::SharedState;
use serde_json::{Value, json};

use super::host_access::{SILENT, administrator, postgres, start};
use super::jobs;
use crate::logins::upgrades::revocations;
use crate::support::local::LocalNode;
use crate::support::wait_until;

const NAMESPACES: [&str; 4] = ["", "a/", "a/x/", "b/"];

async fn mount_everywhere(node: &LocalNode, table: &str, kind: &str) {
    for namespace in NAMESPACES {
        node.write(&format!("{namespace}sys/{table}/{kind}"), json!({ "type": kind })).await;
    }
}

async fn read(node: &LocalNode, path: &str) -> Value {
    node.call(Read, path, &node.root, json!({})).await.expect(path).data.expect(path).into()
}

/// Returns whether this limit has refused a request, which must otherwise succeed.
#[track_caller]
fn is_refused(result: Result<Response, Error>, limit: &str) -> bool {
    match result {
        Ok(_) => false,
        Err(Error::TooMany { message, .. }) if message.contains(limit) => true,
        Err(error) => panic!("{error}"),
    }
}

#[tokio::test]
async fn a_slow_database_blocks_only_its_tenant() {
    let (node, network) = start(&[]).await;
    mount_everywhere(&node, "mounts", "database").await;
    let admin = administrator(&node, "").await;
    node.write("sys/quotas/namespace/a", json!({ "max_requests": 1, "max_connections": 1 })).await;
    // This request is not polled again, so no timeout ends it.
    let url = format!("postgres://u:p@{SILENT}/db");
    let mut slow = Box::pin(node.call(Update, "a/x/database/config/db", &admin, postgres(&url)));
    tokio::select! {
        biased;
        () = wait_until("the request connects", async || network.has_reached(SILENT)) => {}
        ended = &mut slow => panic!("{ended:?}"),
    }
    for namespace in NAMESPACES {
        let is_of_tenant = namespace.starts_with("a/");
        let listed = node.call(Read, &format!("{namespace}sys/mounts"), &admin, json!({})).await;
        assert_eq!(is_refused(listed, "max_requests"), is_of_tenant, "{namespace}");
        let path = format!("{namespace}database/config/other");
        let error = node.call(Update, &path, &node.root, postgres("host=192.0.2.1 user=u")).await.unwrap_err();
        assert_eq!(error.to_string().contains("max_connections"), is_of_tenant, "{namespace}: {error}");
    }
    let revoked = administrator(&node, "a/").await;
    node.call(Update, "a/auth/token/revoke-self", &revoked, json!({})).await.unwrap();
    drop(slow);
    let shown = read(&node, "sys/quotas/namespace/a/x").await;
    assert!(
        shown["tenant"] == "a/" && shown["usage"]["requests"] == 0 && shown["usage"]["connections"] == 0,
        "{shown}"
    );
}

#[tokio::test]
async fn a_full_tenant_can_delete_and_others_can_write() {
    let (node, _) = start(&[]).await;
    mount_everywhere(&node, "mounts", "kv").await;
    let (admin, other) = (administrator(&node, "a/").await, administrator(&node, "b/").await);
    node.write("sys/quotas/namespace/a", json!({ "max_storage_bytes": 100_000 })).await;
    let value = json!({ "v": "x".repeat(30_000) });
    let is_full = async |path: &str, token: &str| {
        is_refused(node.call(Update, path, token, value.clone()).await, "max_storage_bytes")
    };
    for folder in ["a/x/kv", "a/cubbyhole"] {
        let count = AtomicUsize::new(0);
        let write_next = async || is_full(&format!("{folder}/{}", count.fetch_add(1, Ordering::Relaxed)), &admin).await;
        // The estimate may still include deleted data, so only a refusal of a really full tenant ends the writes.
        let stored = async || read(&node, "sys/quotas/namespace/a").await["usage"]["storage_bytes"].as_u64().unwrap();
        wait_until("the tenant is full", async || write_next().await && stored().await >= 100_000).await;
        assert!(stored().await < 300_000);
        assert!(!is_full("b/kv/s", &other).await);
        for number in 0..count.load(Ordering::Relaxed) {
            node.call(Delete, &format!("{folder}/{number}"), &admin, json!({})).await.unwrap();
        }
        wait_until("the tenant has room", async || !is_full("a/kv/s", &admin).await).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn simultaneous_creations_keep_max_namespaces() {
    let (node, _) = start(&[]).await;
    let admin = administrator(&node, "a/").await;
    node.write("sys/quotas/namespace/a", json!({ "max_namespaces": 41 })).await;
    let paths = Vec::from_iter((0..50).map(|number| format!("a/sys/namespaces/n{number}")));
    let answers =
        futures_util::future::join_all(paths.iter().map(|path| node.call(Update, path, &admin, json!({})))).await;
    let refusals = Vec::from_iter(answers.into_iter().filter_map(|answer| Some(answer.err()?.to_string())));
    assert!(refusals.len() == 10 && refusals.iter().all(|said| said.contains("max_namespaces")), "{refusals:?}");
}

#[tokio::test]
async fn children_count_for_their_tenant() {
    let (node, _) = start(&[]).await;
    let admin = administrator(&node, "a/").await;
    node.write("sys/quotas/namespace/a", json!({ "max_namespaces": 2 })).await;
    let create = async |path: &str| node.call(Update, path, &admin, json!({})).await;
    create("a/x/sys/namespaces/y").await.unwrap();
    assert!(create("a/sys/namespaces/z").await.unwrap_err().to_string().contains("max_namespaces"));
    node.write("sys/quotas/namespace/a/x", json!({})).await;
    create("a/sys/namespaces/z").await.unwrap();
}

#[tokio::test]
async fn a_misspelled_limit_or_permission_is_refused() {
    let tree = jobs::start().await;
    let lines = r#"POST sys/quotas/namespace/a {"max_request":1} => 400 max_request
        POST sys/config/host-access/a {"allow_file":false} => 400 allow_file"#;
    tree.check(&tree.root, lines).await;
}

#[tokio::test]
async fn a_quota_covers_the_children_of_its_namespace_by_default() {
    let tree = jobs::start().await;
    for (kind, limit) in [("rate-limit", r#""rate":1000"#), ("lease-count", r#""max_leases":1000"#)] {
        let lines = format!(
            r#"POST sys/quotas/{kind}/q {{{limit},"namespace":"a"}} => 400 beginning of `path`
               GET sys/quotas/{kind}/q => 404
               POST sys/quotas/{kind}/q {{{limit},"path":"a","inheritible":true}} => 204
               GET sys/quotas/{kind}/q => 200 "inheritable":true
               POST sys/quotas/{kind}/q {{"inheritable":false}} => 204
               POST sys/quotas/{kind}/q {{{limit},"path":"a/"}} => 204
               GET sys/quotas/{kind}/q => 200 "inheritable":false
               POST sys/quotas/{kind}/q {{"path":"a/kv"}} => 204
               POST sys/quotas/{kind}/q {{"path":"a/"}} => 204
               POST sys/quotas/{kind}/q {{{limit}}} => 204
               GET sys/quotas/{kind}/q => 200 "inheritable":true"#
        );
        tree.check(&tree.root, &lines).await;
    }
}

#[tokio::test]
async fn unfinished_deletions_and_rollbacks_count_for_their_tenant() {
    let tree = jobs::start().await;
    let (node, admin) = (&tree.node, tree.admin("a").await);
    node.write("sys/quotas/namespace/a", json!({ "max_namespaces": 1 })).await;
    for _ in 0..2 {
        tree.check(&admin, "POST a/sys/namespaces/x => 200").await;
        jobs::store_broken_lease(&tree, "a/x", IRREVOCABLE_AFTER).await;
        store_intent(node, "a/x/sys/mounts/db", 100_000).await;
        tree.check(&admin, "DELETE a/sys/namespaces/x => 200").await;
    }
    tree.check(&admin, "POST a/sys/namespaces/x => 400 2 deletions are unfinished").await;
    for (name, expected) in [("a", 200_000..300_000), ("b", 0..100_000)] {
        let shown = read(node, &format!("sys/quotas/namespace/{name}")).await;
        assert!(expected.contains(&shown["usage"]["storage_bytes"].as_u64().unwrap()), "{shown}");
    }
}

/// Stores an intent of this size, which the mount cannot roll back.
async fn store_intent(node: &LocalNode, mount: &str, bytes: usize) {
    let uuid = read(node, mount).await["uuid"].as_str().expect("a UUID").replace('-', "");
    let uuid: [u8; 16] = hex::decode(uuid).expect("hex").try_into().expect("a UUID");
    let core = node.core();
    let unsealed = core.node.require_unsealed().await.expect("the keys");
    let state = SharedState::new(core.runtime.clone(), core.raft.clone(), core.metrics.clone());
    let mut txn = state.begin_in(&unsealed, NamespaceId::ROOT);
    let intent = StoredIntent { intent: vec![b' '; bytes], late_until: core.runtime.clock.now(), given_up: true };
    txn.put_record(core.mounts.new_intent_key(&uuid), &intent);
    state.commit(txn).await.expect("a commit");
}

#[tokio::test]
async fn a_body_counts_for_the_tenant_of_its_token_or_else_of_its_path() {
    let (node, _) = start(&[]).await;
    let tenant = async |path: &str, token: Option<&str>| {
        let request = Request { token: token.map(Into::into), ..Request::internal(path) };
        tenant_of_body(node.core(), &request).await
    };
    let (a, b) = (tenant("a/kv/s", None).await, tenant("b/kv/s", None).await);
    assert!(a.is_some() && b.is_some() && a != b);
    let of_x = administrator(&node, "a/x/").await;
    for (path, of_path) in [("kv/s", None), ("a/x/kv/s", a), ("b/kv/s", b)] {
        assert_eq!(tenant(path, Some(node.root.as_str())).await, of_path, "{path}");
        assert_eq!(tenant(path, Some(of_x.as_str())).await, a, "{path}");
    }
}

#[tokio::test]
async fn an_unread_openapi_document_delays_only_its_tenant() {
    let (node, _) = start(&[]).await;
    let fetch = async |namespace: &str| {
        node.call(Read, &format!("{namespace}sys/internal/specs/openapi"), &node.root, json!({})).await
    };
    let unread = fetch("a/").await.unwrap();
    let others = async {
        for namespace in ["b/", "", "b/"] {
            fetch(namespace).await.unwrap();
        }
    };
    let second = async { while fetch("a/x/").await.is_err() {} };
    tokio::select! {
        biased;
        () = second => panic!("the tenant has two documents"),
        () = others => drop(unread),
    }
    fetch("a/x/").await.unwrap();
}

#[tokio::test]
async fn crls_that_do_not_fit_are_an_error_and_not_ignored() {
    let (node, _) = start(&[]).await;
    node.write("sys/quotas/namespace/a", json!({ "max_memory_bytes": 1000 })).await;
    for (name, fits) in [("a", false), ("b", true)] {
        node.write(&format!("{name}/sys/auth/cert"), json!({ "type": "cert" })).await;
        let path = format!("{name}/auth/cert/crls/list");
        node.write(&path, revocations(100)).await;
        // The first failure must leave no empty set in memory.
        for _ in 0..2 {
            match node.call(Read, &path, &node.root, json!({})).await {
                Ok(_) => assert!(fits),
                Err(error) => assert!(!fits && error.to_string().contains("max_memory_bytes"), "{error}"),
            }
        }
        assert_eq!(read(&node, &format!("sys/quotas/namespace/{name}")).await["usage"]["memory_bytes"] != 0, fits);
    }
}

#[tokio::test]
async fn transit_works_without_room_in_memory() {
    let (node, _) = start(&[]).await;
    node.write("sys/quotas/namespace/a", json!({ "max_memory_bytes": 1 })).await;
    for (name, is_cached) in [("a", false), ("b", true)] {
        node.write(&format!("{name}/sys/mounts/transit"), json!({ "type": "transit" })).await;
        node.write(&format!("{name}/transit/keys/key"), json!({})).await;
        node.write(&format!("{name}/transit/encrypt/key"), json!({ "plaintext": "YQ==" })).await;
        assert_eq!(read(&node, &format!("sys/quotas/namespace/{name}")).await["usage"]["memory_bytes"] != 0, is_cached);
    }
}

#[tokio::test]
async fn rate_limits_go_by_the_whole_path() {
    let (node, _) = start(&[]).await;
    mount_everywhere(&node, "mounts", "kv").await;
    let cases: [(&str, bool, &[&str]); 5] = [
        ("kv", false, &[""]),
        ("a/kv", false, &["a/"]),
        ("a/x/kv/*", false, &["a/x/"]),
        ("a", false, &["a/"]),
        ("a/", true, &["a/", "a/x/"]),
    ];
    for (path, inheritable, limited) in cases {
        let rule = json!({ "path": path, "inheritable": inheritable, "rate": 1, "interval": "1h" });
        node.write("sys/quotas/rate-limit/rule", rule).await;
        for namespace in NAMESPACES {
            let write = async || node.call(Update, &format!("{namespace}kv/s"), &node.root, json!({ "k": "v" })).await;
            let _ = write().await;
            assert_eq!(is_refused(write().await, "rate limit"), limited.contains(&namespace), "{path} in {namespace}");
        }
    }
}

#[tokio::test]
async fn lease_counts_go_by_the_whole_path() {
    let (node, _) = start(&[]).await;
    let mut admins = Vec::new();
    for namespace in NAMESPACES {
        admins.push(administrator(&node, namespace).await);
    }
    for (path, inheritable, count) in [("", true, 4), ("auth/token", false, 1), ("a/", false, 1), ("a/", true, 2)] {
        let rule = json!({ "path": path, "inheritable": inheritable, "max_leases": 2 });
        node.write("sys/quotas/lease-count/rule", rule).await;
        assert_eq!(read(&node, "sys/quotas/lease-count/rule").await["counter"], count, "{path}");
    }
    for (namespace, admin) in NAMESPACES.into_iter().zip(admins) {
        let made = node.call(Update, &format!("{namespace}auth/token/create"), &admin, json!({})).await;
        assert_eq!(is_refused(made, "lease count"), namespace.starts_with("a/"), "{namespace}");
    }
}

#[tokio::test]
async fn a_lockout_stays_in_its_namespace() {
    let (node, _) = start(&[]).await;
    let mount = json!({ "type": "userpass" });
    let log_in = async |namespace: &str, password: &str| {
        let path = format!("{namespace}auth/userpass/login/ann");
        node.call(Update, &path, "", json!({ "password": password })).await.is_ok()
    };
    for namespace in ["a/", "b/"] {
        node.write(&format!("{namespace}sys/auth/userpass"), mount.clone()).await;
        node.write(&format!("{namespace}auth/userpass/users/ann"), json!({ "password": "sesame" })).await;
    }
    for _ in 0..5 {
        assert!(!log_in("a/", "wrong").await);
    }
    assert!(log_in("b/", "sesame").await);
    for (namespace, total) in NAMESPACES.into_iter().zip([1, 1, 0, 0]) {
        assert_eq!(read(&node, &format!("{namespace}sys/locked-users")).await["total"], total, "{namespace}");
    }
    let shown = read(&node, "a/sys/locked-users").await;
    let accessor = shown["by_namespace"][0]["mount_accessors"][0]["mount_accessor"].as_str().unwrap();
    for (namespace, is_unlocked) in [("b/", false), ("a/x/", false), ("a/", true)] {
        node.write(&format!("{namespace}sys/locked-users/{accessor}/unlock/ann"), json!({})).await;
        assert_eq!(log_in("a/", "sesame").await, is_unlocked, "{namespace}");
    }
}
