//! Background work in child namespaces: leases, mounts, the deletion of a namespace, and metrics.

use std::time::Duration;

use holdfast_backend::token::{Entry, keys};
use holdfast_base::limits::Limits;
use holdfast_base::limits::tenant::UNFINISHED_CHANGES;
use holdfast_base::records::namespace::{is_registry_key, split_namespace};
use holdfast_base::records::schema;
use holdfast_base::runtime::{Network, Runtime, UnixTime};
use holdfast_node::lease::{self, Lease};
use holdfast_node::mounts::intents::IntentGuard;
use holdfast_node::namespace::Namespace;
use holdfast_node::state::SharedState;
use holdfast_node::token_store::{self, queues};
use serde_json::{Value, json};

use super::host_access::{FakeNetwork, SILENT, postgres};
use super::known_faults::create_lease;
use super::tree::{Tree, text};
use crate::support::{LocalNode, wait_until};

/// Each job needs several pages.
pub(super) const SMALL_PAGES: Limits =
    Limits { revoke_page: 2, delete_page: 2, tick_page: 2, job_pause: Duration::from_millis(50), ..Limits::PRODUCTION };

pub(super) async fn start() -> Tree {
    Tree::create_on(LocalNode::start_with_env(&[], SMALL_PAGES).await).await
}

pub(super) async fn wait_until_no_key_has(tree: &Tree, part: &str) {
    wait_until(&format!("no key has {part}"), async || !tree.node.has_key_with(part).await).await;
}

/// Stores a lease that the engine cannot revoke, at the mount `db/` of a namespace, and returns its id.
pub(super) async fn store_broken_lease(tree: &Tree, name: &str, failures: u32) -> String {
    tree.ok(&format!(r#"[{name}] POST sys/mounts/db {{"type":"database"}}"#)).await;
    store_lease(tree, name, "db/", json!(0), failures).await
}

/// Stores a lease of the mount `db/` that has expired. The job does not find it, as during a backlog.
pub(super) async fn store_expired_lease(tree: &Tree, name: &str, failures: u32) {
    store_lease_until(tree, name, "db/", json!(0), failures, Some(UnixTime(1000))).await;
}

async fn store_lease(tree: &Tree, name: &str, mount: &str, secret: Value, failures: u32) -> String {
    store_lease_until(tree, name, mount, secret, failures, None).await
}

async fn store_lease_until(
    tree: &Tree,
    name: &str,
    mount: &str,
    secret: Value,
    failures: u32,
    expires: Option<UnixTime>,
) -> String {
    let (core, path) = (tree.node.core(), format!("{name}/{mount}"));
    let unsealed = core.node.require_unsealed().await.expect("the keys");
    let (namespace, _) = core.mounts.split_path(&unsealed, Namespace::ROOT, &path).await.expect("a namespace");
    let router = core.mounts.table_of(&unsealed, namespace.id()).await.expect("the mounts");
    let (mount, id) =
        (router.by_path(mount).expect("a mount").record.uuid, namespace.with_suffix(format!("{mount}creds/app/1")));
    let later = core.runtime.clock.now().plus(Duration::from_secs(3600));
    let record = Lease {
        mount,
        secret: secret.to_string().into_bytes(),
        failures,
        expires: expires.unwrap_or(later),
        retry: later,
        ..Lease::default()
    };
    let state = SharedState::new(core.runtime.clone(), core.raft.clone(), core.metrics.clone());
    let mut txn = state.begin_in(&unsealed, namespace.id());
    lease::store::create(&mut txn, &id, &record);
    if expires.is_some() {
        txn.delete(lease::keys::schedule_key(&record, &id));
    }
    state.commit(txn).await.expect("a commit");
    id
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lease_ends_by_id_prefix_token_time_and_mount() {
    let tree = start().await;
    let kept = [create_lease(&tree, "root").await, create_lease(&tree, "a/x").await];
    let (first, admin) = (create_lease(&tree, "a").await, tree.admin("a").await);
    let create =
        async |token: &str| text(&tree.send(token, r#"[a] POST ssh/creds/otp {"ip":"127.0.0.1"}"#).await.1["lease_id"]);
    let lines = format!(
        r#"POST sys/leases/lookup {{"lease_id":"{first}"}} => 200 "namespace_path":"a/"
           POST sys/leases/revoke/{first} => 204"#
    );
    tree.check(&tree.root, &lines).await;
    assert!(!tree.node.has_key_with(&first).await);
    let of_token = create(&admin).await;
    tree.check(&admin, "POST auth/token/revoke-self => 204").await;
    wait_until_no_key_has(&tree, &of_token).await;

    let below_prefix = create(&tree.root).await;
    tree.ok(r#"[a] POST sys/leases/revoke-prefix/ssh {"sync":false}"#).await;
    wait_until_no_key_has(&tree, &below_prefix).await;
    wait_until_no_key_has(&tree, "revoke-prefix/").await;

    let of_mount = create(&tree.root).await;
    tree.ok(r#"[a] POST sys/mounts/ssh/tune {"default_lease_ttl":"1s"}"#).await;
    wait_until_no_key_has(&tree, &create(&tree.root).await).await;
    tree.ok("[a] DELETE sys/mounts/ssh").await;
    wait_until_no_key_has(&tree, &of_mount).await;
    for id in kept {
        tree.ok(&format!(r#"POST sys/leases/lookup {{"lease_id":"{id}"}}"#)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leases_of_tokens_stay_in_their_namespace() {
    let tree = start().await;
    let (of_a, of_b) = (tree.admin("a").await, [tree.admin("b").await, tree.admin("b").await, tree.admin("b").await]);
    let names = tree.ok("[a] LIST sys/leases/lookup/auth/token/create").await["data"]["keys"].clone();
    assert_eq!(names.as_array().map(Vec::len), Some(1));
    let id = format!("auth/token/create/{}", text(&names[0]));
    let (bare, _) = id.rsplit_once('.').expect("the id of the namespace");
    let b = text(&tree.ok("GET sys/namespaces/b").await["data"]["id"]);
    let lines = format!(
        "LIST sys/leases/lookup/auth/token/create => 404
         POST sys/leases/revoke/{bare} => 204
         [b] POST sys/leases/revoke/{bare}.{b} => 204
         POST sys/leases/revoke-prefix/auth/token/create => 204
         [b] POST sys/leases/revoke-prefix/auth/token/create => 204"
    );
    tree.check(&tree.root, &lines).await;
    for token in of_b {
        tree.check(&token, "GET auth/token/lookup-self => 403").await;
    }
    tree.check(&of_a, &format!("[a] POST sys/leases/revoke/{id} => 204\nGET auth/token/lookup-self => 403")).await;
}

/// Returns a new token of a namespace that has the mount of [`create_lease`], and a lease of that token.
async fn create_token_with_lease(tree: &Tree, name: &str) -> (String, String) {
    let token = tree.admin(name).await;
    let (_, made) = tree.send(&token, &format!(r#"[{name}] POST ssh/creds/otp {{"ip":"127.0.0.1"}}"#)).await;
    (token, text(&made["lease_id"]))
}

#[tokio::test(flavor = "multi_thread")]
async fn many_ended_tokens_delay_only_their_tenant() {
    let limits = Limits { revoke_page: 1, children_page: 1, ..SMALL_PAGES };
    let tree = Tree::create_on(LocalNode::start_with_env(&[], limits).await).await;
    let core = tree.node.core();
    let unsealed = core.node.require_unsealed().await.unwrap();
    let state = SharedState::new(core.runtime.clone(), core.raft.clone(), core.metrics.clone());
    let busy = core.mounts.split_path(&unsealed, Namespace::ROOT, "a/kv").await.unwrap().0.id();
    let (salt, mut leases) = (&unsealed.secrets.salt, Vec::new());
    for name in ["root", "b"] {
        create_lease(&tree, name).await;
        leases.push(create_token_with_lease(&tree, name).await);
    }
    let sample = salt.hash(&tree.admin("a").await);
    let sample = token_store::get(&mut state.begin_in(&unsealed, busy), &sample).await.unwrap().unwrap();
    // In a shared queue, these expired and revoked tokens would come first: they have the earliest time and the smallest hashes.
    for batch in 0..40 {
        let mut txn = state.begin_in(&unsealed, busy);
        for number in 0..250 {
            let mut hash = [0; 32];
            hash[30..].copy_from_slice(&[batch, number]);
            let entry = Entry { accessor: hex::encode(hash), expires: Some(UnixTime(1)), ..sample.clone() };
            match number % 2 {
                0 => token_store::create(&mut txn, salt, &hash, &entry),
                _ => token_store::begin_revocation(&mut txn, busy, &hash),
            }
        }
        state.commit(txn).await.unwrap();
    }
    for (token, lease) in leases {
        let (hash, mut txn) = (salt.hash(&token), state.begin_in(&unsealed, Namespace::ROOT.id()));
        let old = token_store::get(&mut txn, &hash).await.unwrap().unwrap();
        token_store::update(&mut txn, &hash, &old, &Entry { expires: Some(UnixTime(2)), ..old.clone() });
        state.commit(txn).await.unwrap();
        wait_until_no_key_has(&tree, &lease).await;
    }
    let expired = token_store::list_expired(&mut state.begin_in(&unsealed, busy), UnixTime(1), 1).await.unwrap();
    let marks = queues::key_in(busy, keys::revocation_prefix());
    let revoked = core.raft.state().keys(&marks, &schema::prefix_end(&marks), 1).await.unwrap();
    assert_eq!((expired.len(), revoked.len()), (1, 1), "the others have waited for the busy tenant");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hanging_database_delays_only_the_leases_of_its_tenant() {
    const ONE_SLOT: Limits = Limits { lease_mounts_at_once: 1, ..SMALL_PAGES };
    let network = FakeNetwork::default();
    let runtime = Runtime { net: Network::new(network.clone()), limits: &ONE_SLOT, ..Runtime::real() };
    let tree = Tree::create_on(LocalNode::start_on(runtime, None, &[], |_, _| {}).await).await;
    let others = [create_lease(&tree, "root").await, create_lease(&tree, "b").await];
    let (mut config, mut hanging) = (postgres(&format!("postgres://u:p@{SILENT}/db")), Vec::new());
    config["verify_connection"] = json!(false);
    for number in 0..6 {
        tree.ok(&format!(r#"[a] POST sys/mounts/db{number} {{"type":"database"}}"#)).await;
        tree.ok(&format!("[a] POST db{number}/config/db {config}")).await;
        let user = json!({ "database": "db", "username": "app", "revocation": [], "renewal": [] });
        hanging.push(store_lease(&tree, "a", &format!("db{number}/"), user, 0).await);
    }
    for id in hanging {
        tree.ok(&format!(r#"POST sys/leases/revoke/{id} {{"sync":false}}"#)).await;
    }
    wait_until("a revocation connects", async || network.has_reached(SILENT)).await;
    for id in others {
        tree.check(&tree.root, &format!("POST sys/leases/revoke/{id} => 204")).await;
    }
    let failed = tree.node.core().raft.state().all_keys(&[schema::Kind::LeaseRetry as u8]).await.unwrap();
    assert!(failed.is_empty(), "the others have waited until the database timed out");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_has_a_limit_of_unfinished_changes() {
    let runtime = Runtime { net: Network::new(FakeNetwork::default()), limits: &SMALL_PAGES, ..Runtime::real() };
    let tree = Tree::create_on(LocalNode::start_on(runtime, None, &[], |_, _| {}).await).await;
    let mut config = postgres("postgres://u:p@192.0.2.1/db");
    config["verify_connection"] = json!(false);
    config["allowed_roles"] = json!("*");
    let role = json!({ "db_name": "db", "creation_statements": "CREATE ROLE \"{{name}}\"" });
    for name in ["a", "a/x", "b"] {
        tree.ok(&format!(r#"[{name}] POST sys/mounts/db {{"type":"database"}}"#)).await;
        tree.ok(&format!("[{name}] POST db/config/db {config}")).await;
        tree.ok(&format!("[{name}] POST db/roles/app {role}")).await;
    }
    let core = tree.node.core();
    let unsealed = core.node.require_unsealed().await.unwrap();
    let state = SharedState::new(core.runtime.clone(), core.raft.clone(), core.metrics.clone());
    let busy = core.mounts.split_path(&unsealed, Namespace::ROOT, "a/x/db").await.unwrap().0.id();
    let mount = core.mounts.table_of(&unsealed, busy).await.unwrap().by_path("db/").unwrap().record.uuid;
    let intents = Vec::from_iter((0..UNFINISHED_CHANGES).map(|_| core.mounts.new_intent_key(&mount)));
    let _running = Vec::from_iter(intents.iter().map(|key| IntentGuard::new(&core.mounts.intents, key.clone())));
    for batch in intents.chunks(1000) {
        let mut txn = state.begin_in(&unsealed, busy);
        batch.iter().for_each(|key| txn.put(key.clone(), b""));
        state.commit(txn).await.unwrap();
    }
    let status = async |name: &str| tree.send(&tree.root, &format!("[{name}] GET db/creds/app")).await.0;
    wait_until("the tenant is refused", async || status("a").await == 429).await;
    assert_eq!(status("b").await, 503, "the database refuses the connection");

    let mut txn = state.begin_in(&unsealed, busy);
    intents[..1000].iter().for_each(|key| txn.delete(key.clone()));
    state.commit(txn).await.unwrap();
    wait_until("the tenant is admitted", async || status("a").await == 503).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_with_many_children_is_revoked_alone() {
    let tree = start().await;
    create_lease(&tree, "a").await;
    let ((parent, lease), mut child) = (create_token_with_lease(&tree, "a").await, String::new());
    for _ in 0..5 {
        child = text(&tree.send(&parent, "[a] POST auth/token/create {}").await.1["auth"]["client_token"]);
    }
    tree.ok(&format!("[a] POST auth/token/revoke-orphan/{parent}")).await;
    wait_until_no_key_has(&tree, &lease).await;
    wait_until_no_key_has(&tree, "revoked/").await;
    tree.check(&child, r#"[a] GET auth/token/lookup-self => 200 "orphan":true"#).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mounts_are_upgraded_ticked_and_deleted() {
    let tree = start().await;
    tree.ok(r#"[a/x] POST kv/marker {"a":"b"}"#).await;
    tree.ok(r#"[a/x] POST sys/mounts/kv/tune {"options":{"version":"2"}}"#).await;
    wait_until("the upgrade ends", async || tree.send(&tree.root, "[a/x] GET kv/data/marker").await.0 == 200).await;
    tree.ok("[a/x] DELETE sys/mounts/kv").await;
    wait_until_no_key_has(&tree, "marker").await;

    // The deletion of a role leaves work to an idle mount.
    tree.ok(r#"[a] POST sys/auth/approle {"type":"approle"}"#).await;
    tree.ok("[a] POST auth/approle/role/app {}").await;
    tree.ok("[a] POST auth/approle/role/app/secret-id {}").await;
    tree.ok("[a] DELETE auth/approle/role/app").await;
    wait_until_no_key_has(&tree, "removed/").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stuck_lease_holds_back_only_its_mount_until_the_root_forces_it() {
    const LIST: &str = "GET sys/leases?type=irrevocable&include_child_namespaces=true";
    let tree = start().await;
    let (stuck, other) =
        (store_broken_lease(&tree, "a/x", lease::IRREVOCABLE_AFTER).await, create_lease(&tree, "a/x").await);
    let policy = json!({ "policy": r#"path "a" { capabilities = ["read"] }"#, "ttl": "1h" });
    tree.ok(&format!("[a/x] POST sys/policies/acl/marker {policy}")).await;
    tree.check(&tree.admin("a/x").await, r#"[a/x] POST cubbyhole/marker {"a":"b"} => 204"#).await;
    let lines = format!(
        r#"[a/x] POST kv/marker {{"a":"b"}} => 204
           [a/x] POST identity/entity {{}} => 200
           GET sys/leases?type=irrevocable => 200 "lease_count":0
           [b] {LIST} => 200 "lease_count":0
           [a] GET sys/leases/count?type=irrevocable&include_child_namespaces=true => 200 "x/db/":1
           POST sys/leases/revoke-force/{stuck} => 400 namespace a/x/
           DELETE a/sys/namespaces/x => 200
           [a] POST sys/leases/revoke-force/{stuck} => 204
           DELETE sys/namespaces/a => 200
           DELETE sys/namespaces/b => 200"#
    );
    tree.check(&tree.root, &lines).await;
    wait_until_no_key_has(&tree, &other).await;
    wait_until_no_key_has(&tree, "marker").await;
    tree.check(&tree.root, &format!("{LIST} => 200 {stuck}\nPOST sys/leases/revoke-force/{stuck} => 204")).await;
    let is_clean = async || {
        let keys = tree.node.core().raft.state().keys(&[], &[0xff; 8], usize::MAX).await.expect("the keys");
        keys.iter().all(|key| split_namespace(key).0.is_root() && !is_registry_key(key))
    };
    wait_until("no record of a child is left", is_clean).await;
    tree.check(&tree.root, "GET kv/s => 200 <root>").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_name_the_namespace() {
    let period = Some(Duration::from_millis(50));
    let node = LocalNode::start_with(None, &[], SMALL_PAGES, |config, _| config.telemetry.usage_gauge_period = period);
    let tree = Tree::create_on(node.await).await;
    tree.admin("a/x").await;
    tree.ok("[a/x] POST identity/entity {}").await;
    create_lease(&tree, "b").await;
    for (name, namespace) in [
        ("vault_token_count{", "root"),
        ("vault_token_count{", "a/x"),
        ("vault_token_creation{", "a/x"),
        ("vault_identity_entity_count{", "a/x"),
        ("vault_secret_kv_count{", "a"),
        ("vault_secret_lease_creation{", "b"),
    ] {
        let label = format!("namespace=\"{namespace}\"");
        let is_one = |line: &str| line.starts_with(name) && line.contains(&label) && line.ends_with(" 1");
        wait_until(name, async || tree.node.core().metrics.render_prometheus().lines().any(is_one)).await;
    }
}
