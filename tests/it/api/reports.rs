//! The reports of unused and expiring objects, and what each report hides from its caller.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use holdfast_backend::logical::Operation::{Delete, Read, Update};
use holdfast_base::records::schema::{self, Kind};
use holdfast_base::runtime::Runtime;
use serde_json::{Value, json};

use crate::support::clock::{end_pause, skipping_runtime};
use crate::support::{LocalNode, wait_until};

const UNUSED: &str = "sys/reports/unused";
const DAY: u64 = 24 * 3600;

/// Returns these fields of each row with this kind, or with any if `kind` is empty.
fn rows(report: &Value, kind: &str, fields: &[&str]) -> Vec<String> {
    let chosen = report["rows"].as_array().expect("rows").iter().filter(|row| kind.is_empty() || row["kind"] == kind);
    let line = |row: &Value| Vec::from_iter(fields.iter().filter_map(|field| row[field].as_str())).join(" ");
    let mut lines = Vec::from_iter(chosen.map(line));
    lines.sort();
    lines
}

async fn unused(node: &LocalNode, kind: &str) -> Vec<String> {
    rows(&node.report(&node.root, UNUSED, json!({ "period": "48h" })).await, kind, &["name", "status"])
}

/// Returns a node with the secrets `kv/idle`, `kv/used` and `kv/written`, which has begun to count.
async fn start_counting(data: &std::path::Path) -> (Arc<LocalNode>, Runtime, Arc<AtomicU64>) {
    let (runtime, skipped) = skipping_runtime();
    let node = LocalNode::start_on(runtime.clone(), Some(data), &[], |_, _| {}).await;
    node.write("sys/mounts/kv", json!({ "type": "kv-v2" })).await;
    for name in ["idle", "used", "written"] {
        node.write(&format!("kv/data/{name}"), json!({ "data": { "a": "b" } })).await;
    }
    assert!(unused(&node, "secret").await.is_empty());
    (node, runtime, skipped)
}

#[tokio::test(flavor = "multi_thread")]
async fn uses_count_at_each_node_and_across_an_orderly_restart() {
    let folders = [(); 2].map(|()| tempfile::tempdir().expect("a folder"));
    let (node, runtime, skipped) = start_counting(folders[0].path()).await;
    let standby = node.start_non_voter_on(runtime.clone(), "standby", folders[1].path()).await;
    node.write("sys/auth/approle", json!({ "type": "approle" })).await;
    for name in ["idle", "used"] {
        let rule = format!(r#"path "kv/data/{name}" {{ capabilities = ["read"] }}"#);
        node.write(&format!("sys/policies/acl/{name}"), json!({ "policy": rule })).await;
        let role = json!({ "token_policies": name, "role_id": name, "token_no_default_policy": true });
        node.write(&format!("auth/approle/role/{name}"), role).await;
    }
    let secret_id = node.write("auth/approle/role/used/secret-id", json!({})).await["secret_id"].take();
    let (_, idle_token) = node.create_token(&node.root, json!({ "policies": ["idle"] })).await;
    skipped.store(5 * DAY, Ordering::SeqCst);

    let login = node.call(Update, "auth/approle/login", "", json!({ "role_id": "used", "secret_id": secret_id })).await;
    let token = login.expect("a login").auth.expect("a token").client_token;
    wait_until("the standby serves", async || standby.call(Read, "kv/data/used", &token, json!({})).await.is_ok())
        .await;
    assert!(node.call(Read, "kv/data/idle", &token, json!({})).await.is_err(), "a denial is no use");
    // A secret that is rotated, but never read, is unused.
    node.write("kv/data/written", json!({ "data": { "a": "c" } })).await;
    let node = node.restart_on(runtime, |_, _| {}).await;

    let expected = ["kv/idle unused", "kv/written unused"];
    wait_until("the standby answers", async || unused(&node, "secret").await == expected).await;
    assert_eq!(unused(&node, "role").await, ["auth/approle/role/idle unused"]);
    assert_eq!(unused(&node, "token").await, [format!("{idle_token} unused")]);
    let policies = unused(&node, "policy").await.join(",");
    assert!(policies.contains("acl/idle unused") && !policies.contains("acl/used"), "{policies}");

    let before = node.applied_index();
    for _ in 0..20 {
        node.call(Read, "kv/data/used", &token, json!({})).await.expect("the secret");
    }
    unused(&node, "").await;
    assert!(node.applied_index() <= before + 2, "the second use of a day writes nothing");
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_gap_nothing_is_called_unused() {
    for gap in ["crash", "restore"] {
        let folder = tempfile::tempdir().expect("a folder");
        let (mut node, runtime, skipped) = start_counting(folder.path()).await;
        skipped.store(5 * DAY, Ordering::SeqCst);
        assert_eq!(unused(&node, "secret").await[0], "kv/idle unused");
        if gap == "crash" {
            // Only an orderly stop leaves this file.
            let forget = |_: &mut _, _: &mut _| std::fs::remove_file(folder.path().join("uses")).expect("the file");
            node = node.restart_on(runtime, forget).await;
        } else {
            node.restore_snapshot(node.save_snapshot(&node.root).await.expect("a snapshot")).await.expect("a restore");
            end_pause(node.core(), &skipped).await;
        }
        assert_eq!(unused(&node, "secret").await[0], "kv/idle unknown", "{gap}");
        skipped.fetch_add(3 * DAY, Ordering::SeqCst);
        wait_until("the period has no gap", async || unused(&node, "secret").await[0] == "kv/idle unused").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn all_that_expires_is_listed_across_namespaces() {
    let node = LocalNode::start().await;
    node.write("sys/namespaces/team", json!({})).await;
    let write = async |path: &str, body| node.write(&format!("team/{path}"), body).await;
    write("sys/mounts/pki", json!({ "type": "pki" })).await;
    write("sys/auth/approle", json!({ "type": "approle" })).await;
    write("pki/root/generate/internal", json!({ "common_name": "ca", "ttl": "100h", "key_type": "ec" })).await;
    write("pki/roles/web", json!({ "allow_any_name": true, "key_type": "ec" })).await;
    for (name, ttl) in [("soon", "2h"), ("late", "50h"), ("revoked", "2h")] {
        let issued = write("pki/issue/web", json!({ "common_name": name, "ttl": ttl })).await;
        if name == "revoked" {
            write("pki/revoke", json!({ "serial_number": issued["serial_number"] })).await;
            continue;
        }
        write(&format!("auth/approle/role/{name}"), json!({ "secret_id_ttl": ttl })).await;
        write(&format!("auth/approle/role/{name}/secret-id"), json!({})).await;
        write(&format!("sys/policies/acl/{name}"), json!({ "policy": "# none", "ttl": ttl })).await;
        write("auth/token/create", json!({ "policies": [name], "ttl": ttl })).await;
    }
    let within = async |time: &str| {
        rows(
            &node.report(&node.root, "sys/reports/expiring", json!({ "within": time })).await,
            "",
            &["namespace", "kind"],
        )
    };
    assert_eq!(within("1h").await, [""; 0]);
    assert_eq!(within("3h").await, ["team/ certificate", "team/ policy", "team/ secret ID", "team/ token"]);
    let all = within("101h").await;
    assert_eq!((all.len(), all[0].as_str()), (9, "team/ CA"), "{all:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_report_has_only_what_its_caller_may_see() {
    let folder = tempfile::tempdir().expect("a folder");
    let (node, _, skipped) = start_counting(folder.path()).await;
    node.write("sys/namespaces/hidden", json!({})).await;
    node.write("sys/auth/approle", json!({ "type": "approle" })).await;
    let rules = json!({ "policy": r#"path "kv/*" { policy = "read" }"#, "ttl": "400h" });
    for namespace in ["", "hidden/"] {
        node.write(&format!("{namespace}sys/policies/acl/hidden"), rules.clone()).await;
        node.person(namespace, "hidden", &["hidden"]).await;
    }
    node.write("auth/approle/role/hidden", json!({ "token_policies": "hidden", "secret_id_ttl": "400h" })).await;
    node.write("auth/approle/role/hidden/secret-id", json!({})).await;
    node.write("kv/data/hidden/a", json!({ "data": { "a": "b" } })).await;
    let rules = r#"path "sys/reports/*" { policy = "read" } path "kv/metadata/" { capabilities = ["list"] }"#;
    let auditor = node.token_with_policy("auditor", rules).await;
    skipped.store(5 * DAY, Ordering::SeqCst);
    for (name, query) in [("access", json!({})), ("expiring", json!({})), ("unused", json!({ "period": "48h" }))] {
        let path = format!("sys/reports/{name}");
        let (all, own) =
            (node.report(&node.root, &path, query.clone()).await, node.report(&auditor, &path, query).await);
        assert!(all["complete"] == true && all.to_string().contains("hidden"), "{all}");
        assert!(own["complete"] == false && !own.to_string().contains("hidden"), "{own}");
        assert_eq!(rows(&own, "", &["name"]).len(), if name == "unused" { 3 } else { 0 }, "{own}");
    }
    assert!(node.call(Read, "sys/reports/offboarding", &auditor, json!({ "entity": "hidden" })).await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_day_of_a_last_use_ends_with_its_object() {
    let folder = tempfile::tempdir().expect("a folder");
    let (node, _, skipped) = start_counting(folder.path()).await;
    let long = format!("old/{}", "x".repeat(300));
    node.write("sys/mounts/old", json!({ "type": "kv" })).await;
    node.write("sys/mounts/brief", json!({ "type": "kv" })).await;
    for path in ["old/kept", &long, "old/gone", "brief/secret", "auth/token/roles/kept", "auth/token/roles/gone"] {
        node.write(path, json!({ "orphan": true })).await;
    }
    let prefix = schema::key(Kind::Setting, schema::LAST_USES.as_bytes());
    let count = async || {
        unused(&node, "").await;
        node.core().raft.state().all_keys(&prefix).await.expect("the keys").len()
    };
    let before = count().await;
    for path in ["old/gone", "kv/metadata/used", "sys/mounts/brief", "auth/token/roles/gone"] {
        node.call(Delete, path, &node.root, json!({})).await.expect("the deletion");
    }
    node.write("sys/mounts/old/tune", json!({ "options": { "version": "2" } })).await;
    wait_until("the mount is upgraded", async || !node.has_key_with("v1/").await).await;
    skipped.store(5 * DAY, Ordering::SeqCst);
    // The root token is now older than a day, and gets a record.
    wait_until("four records are deleted", async || count().await == before + 1 - 4).await;
    let dated = rows(&node.report(&node.root, UNUSED, json!({ "period": "48h" })).await, "", &["last_used", "name"]);
    for name in ["old/kept", &long, "kv/idle", "auth/token/roles/kept"] {
        assert!(dated.iter().any(|row| row.ends_with(name) && row.starts_with('2')), "{name}: {dated:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_role_is_not_unused() {
    let node = LocalNode::start().await;
    node.mount_one_time_passwords().await;
    node.write("sys/mounts/pki", json!({ "type": "pki" })).await;
    node.write("pki/roles/web", json!({ "allow_any_name": true })).await;
    assert_eq!(unused(&node, "role").await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_position_behind_a_long_name_fits_into_a_url() {
    let node = LocalNode::start().await;
    node.write("sys/mounts/kv", json!({ "type": "kv" })).await;
    // The 5,000th name ends a step and the share of a page.
    let names = (0..5010).map(|n| format!("kv/{n:04}{}", "x".repeat(if n == 4999 { 4100 } else { 0 })));
    for names in Vec::from_iter(names).chunks(100) {
        futures_util::future::join_all(names.iter().map(|name| node.write(name, json!({ "a": 1 })))).await;
    }
    let page = node.data(Read, UNUSED, &node.root, json!({})).await.expect("a page");
    assert!(page["next"].as_str().is_some_and(|next| next.len() < 4096));
}

#[tokio::test(flavor = "multi_thread")]
async fn offboarding_ends_the_leases_of_batch_tokens() {
    let node = LocalNode::start().await;
    node.write("sys/namespaces/team", json!({})).await;
    for namespace in ["", "team/"] {
        let write = async |path: &str, body| node.write(&format!("{namespace}{path}"), body).await;
        let send = async |path: &str, token: &str, body| {
            node.call(Update, &format!("{namespace}{path}"), token, body).await.expect("an answer")
        };
        write("sys/mounts/ssh", json!({ "type": "ssh" })).await;
        write("ssh/roles/otp", json!({ "key_type": "otp", "default_user": "app", "cidr_list": "127.0.0.0/8" })).await;
        write("sys/policies/acl/dev", json!({ "policy": r#"path "*" { capabilities = ["update"] }"# })).await;
        write("sys/auth/userpass", json!({ "type": "userpass" })).await;
        let mut people = Vec::new();
        for name in ["ann", "bob"] {
            let user = json!({ "password": "p", "token_policies": "dev", "token_type": "batch" });
            write(&format!("auth/userpass/users/{name}"), user).await;
            let auth = send(&format!("auth/userpass/login/{name}"), "", json!({ "password": "p" })).await.auth;
            let auth = auth.expect("a token");
            let made = send("ssh/creds/otp", &auth.client_token, json!({ "ip": "127.0.0.1" })).await;
            people.push((auth.entity_id, made.lease.expect("a lease").id));
        }
        let (path, (entity, lease)) = (format!("{namespace}sys/reports/offboarding"), &people[1]);
        let report = node.report(&node.root, &path, json!({ "entity": entity })).await;
        assert_eq!(rows(&report, "lease", &["step", "name"]), [format!("end {lease}")]);
        let request = &report["rows"][0]["request"];
        write(request["path"].as_str().expect("a path"), request["data"].clone()).await;
        assert_eq!(rows(&node.report(&node.root, &path, json!({ "entity": entity })).await, "lease", &[]), [""; 0]);

        let rules = r#"path "+/entity/*" { policy = "read" } path "sys/reports/*" { policy = "read" }
                       path "team/identity/*" { policy = "read" } path "team/sys/reports/*" { policy = "read" }"#;
        let auditor = node.token_with_policy("auditor", rules).await;
        assert_eq!(rows(&node.report(&auditor, &path, json!({ "entity": people[0].0 })).await, "lease", &[]), [""; 0]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn offboarding_follows_all_policies_of_a_token() {
    let node = LocalNode::start().await;
    let names = Vec::from_iter((0..60).map(|n| format!("team-policy-with-a-long-name-{n:03}")));
    node.write(&format!("sys/policies/acl/{}", names[59]), json!({ "policy": r#"path "kv/a" { policy = "read" }"# }))
        .await;
    node.person("", "ann", &Vec::from_iter(names.iter().map(String::as_str))).await;
    let report = node.report(&node.root, "sys/reports/offboarding", json!({ "entity": "ann" })).await;
    assert!(report["complete"] == true && rows(&report, "path", &["name"]) == ["kv/a"], "{report}");
}
