//! A `deny`, a rate limit or a number of uses holds on each way to an object. `api/rows/aliases.rs` tests all aliases.

use serde_json::{Value, json};

use super::{token, token_with};
use crate::support::Cluster;

const ALL: &str = r#"["create", "read", "update", "delete", "list", "scan", "sudo"]"#;

fn start(mounts: &[&str]) -> Cluster {
    let cluster = Cluster::start_ready_quick(1);
    for mount in mounts {
        write(&cluster, &format!("sys/{mount}"), json!({ "type": mount.rsplit('/').next() }));
    }
    cluster
}

#[track_caller]
fn write(cluster: &Cluster, path: &str, body: Value) -> Value {
    cluster.nodes[0].http("POST", path, &cluster.root, &body).ok()["data"].clone()
}

/// Returns a token that may do everything except on one path.
fn token_without(cluster: &Cluster, denied: &str) -> String {
    let rules = format!("path \"*\" {{ capabilities = {ALL} }}\npath {denied:?} {{ capabilities = [\"deny\"] }}");
    token_with(&cluster.nodes[0], &cluster.root, "most", &rules)
}

#[test]
fn a_deny_holds_for_other_endpoints_of_its_object() {
    let cluster =
        start(&["mounts/aws", "mounts/database", "mounts/pki", "mounts/ssh", "mounts/transit", "auth/approle"]);
    let mut avoided = Vec::new();
    for (denied, method, path) in [
        ("ssh/config/*", "DELETE", "ssh/issuer/default"),
        ("transit/keys/k", "DELETE", "transit/keys/k/soft-delete"),
        ("secret/metadata/hr/*", "LIST", "secret/detailed-metadata/hr/x"),
        ("identity/entity*", "POST", "identity/alias"),
        ("aws/creds/d", "GET", "aws/sts/d"),
        ("database/rotate-root/*", "POST", "database/config/d/rotate-root"),
        ("transit/export/+/k", "GET", "transit/export/encryption-key/k/1"),
        ("pki/issue/admin", "POST", "pki/issuer/default/issue/admin"),
        ("sys/auth/*", "POST", "sys/mounts/auth/approle/tune"),
        ("auth/approle/role/Web/period", "POST", "auth/approle/role/wEB/token-period"),
    ] {
        let token = token_without(&cluster, denied);
        let status = cluster.nodes[0].http(method, path, &token, &json!({})).status;
        let question = json!({ "token": token, "path": path });
        let reported = write(&cluster, "sys/capabilities", question.clone());
        let explained = write(&cluster, "sys/policies/explain", question);
        if status != 403 || reported["capabilities"] != json!(["deny"]) || explained["allowed"] != false {
            avoided.push((path, status));
        }
    }
    assert!(avoided.is_empty(), "{avoided:?}");

    let rules = r#"path "sys/leases/revoke" { capabilities = ["deny"] }
                   path "sys/leases/revoke/own/*" { capabilities = ["update"] }"#;
    let narrow = token_with(&cluster.nodes[0], &cluster.root, "narrow", rules);
    assert_eq!(cluster.nodes[0].http("POST", "sys/leases/revoke/own/a", &narrow, &json!({})).status, 204);
}

#[test]
fn a_detailed_list_omits_denied_objects() {
    let cluster = start(&[]);
    let (node, root) = (&cluster.nodes[0], cluster.root.as_str());
    assert!(["hr/pay", "open", "shut"].iter().all(|name| cluster.put(0, name, "value")));
    let described = |method: &str, path: &str, token: &str| {
        let details = node.http(method, path, token, &json!({})).ok()["data"]["key_info"].clone();
        details.as_object().into_iter().flat_map(|all| all.keys().cloned()).collect::<Vec<_>>()
    };
    let (secrets, policies) = ("secret/detailed-metadata/", "sys/policies/detailed/acl");
    assert_eq!(described("SCAN", secrets, &token_without(&cluster, "secret/metadata/hr/")), ["open", "shut"]);
    assert_eq!(described("LIST", secrets, &token_without(&cluster, "secret/metadata/shut")), ["hr/", "open"]);
    for (listed, on_default, is_shown) in [
        ("sys/policies/*", "list", false),
        ("sys/policies/*", "read", true),
        (policies, "list", true),
        (policies, "deny", false),
    ] {
        let rules = format!(
            "path {listed:?} {{ capabilities = [\"list\"] }}
             path \"sys/policies/acl/default\" {{ capabilities = [{on_default:?}] }}"
        );
        let names = described("LIST", policies, &token_with(node, root, "lister", &rules));
        assert_eq!(names.iter().any(|name| name == "default"), is_shown, "{rules}");
    }
}

#[test]
fn a_deny_on_an_entity_or_group_holds_by_name_and_by_id() {
    let cluster = start(&[]);
    for kind in ["entity", "group"] {
        let folder = format!("identity/{kind}");
        let id = write(&cluster, &folder, json!({ "name": "Admin" }))["id"].as_str().expect("an id").to_string();
        let (by_id, by_name) = (format!("{folder}/id/{id}"), format!("{folder}/name/admin"));
        for denied in [&by_id, &by_name] {
            let token = token_without(&cluster, denied);
            let post = |path: &str, body: Value| cluster.nodes[0].http("POST", path, &token, &body).status;
            for path in [&by_id, &by_name, &folder, &format!("identity/lookup/{kind}")] {
                assert_eq!(post(path, json!({ "id": id })), 403, "{path} beside a deny on {denied}");
            }
            assert!(post(&folder, json!({ "name": "other" })) < 300);
            if kind == "entity" {
                assert_eq!(post("identity/entity/batch-delete", json!({ "entity_ids": [id] })), 403);
                assert_eq!(post("identity/entity/merge", json!({ "to_entity_id": id, "from_entity_ids": "x" })), 403);
            }
        }
    }
}

#[test]
fn a_denied_entity_or_group_keeps_its_aliases() {
    let cluster = start(&["auth/userpass"]);
    let (node, root) = (&cluster.nodes[0], cluster.root.as_str());
    let accessor = node.http("GET", "sys/auth/userpass", root, &json!({})).ok()["data"]["accessor"].clone();
    for (kind, owner) in
        [("entity", json!({ "name": "Admin" })), ("group", json!({ "name": "Admin", "type": "external" }))]
    {
        let id = write(&cluster, &format!("identity/{kind}"), owner)["id"].clone();
        let aliases = format!("identity/{kind}-alias");
        let alias = json!({ "name": "ann", "mount_accessor": accessor, "canonical_id": id });
        let token = |granted: &str, denied: &str| {
            let rules = format!(
                "path {granted:?} {{ capabilities = {ALL} }}
                 path \"identity/{kind}/{denied}\" {{ capabilities = [\"deny\"] }}"
            );
            token_with(node, root, "helpdesk", &rules)
        };
        let by_id = format!("id/{}", id.as_str().expect("an id"));
        for (granted, denied) in [("identity/*", "*"), ("identity/*", by_id.as_str()), (aliases.as_str(), "name/ADMIN")]
        {
            assert_eq!(node.http("POST", &aliases, &token(granted, denied), &alias).status, 403, "{kind} {denied}");
        }
        let created = node.http("POST", &aliases, &token(&aliases, "*"), &alias).ok()["data"]["id"].clone();
        let path = format!("{aliases}/id/{}", created.as_str().expect("an id"));
        for method in ["POST", "DELETE"] {
            assert_eq!(node.http(method, &path, &token("*", &by_id), &json!({ "name": "bob" })).status, 403);
        }
    }
}

#[test]
fn a_deny_on_an_issuer_or_key_holds_for_each_of_its_names() {
    let cluster = start(&["mounts/pki", "mounts/ssh"]);
    let ca = json!({ "common_name": "ca", "key_type": "ec", "issuer_name": "main", "key_name": "main" });
    let pki = write(&cluster, "pki/root/generate/internal", ca);
    write(&cluster, "ssh/config/ca", json!({ "key_type": "ed25519" }));
    let ssh = write(&cluster, "ssh/issuer/default", json!({ "issuer_name": "main" }));
    let status = |method: &str, path: &str, token: &str| cluster.nodes[0].http(method, path, token, &json!({})).status;
    for (folder, id) in
        [("pki/issuer", &pki["issuer_id"]), ("pki/key", &pki["key_id"]), ("ssh/issuer", &ssh["issuer_id"])]
    {
        let paths = ["main", "default", id.as_str().expect("an id")].map(|name| format!("{folder}/{name}"));
        for denied in &paths {
            let token = token_without(&cluster, denied);
            assert_eq!(paths.each_ref().map(|path| status("DELETE", path, &token)), [403; 3], "{denied}");
        }
        let rules = format!(
            "path \"{folder}/*\" {{ capabilities = [\"deny\"] }}
             path \"{folder}/main\" {{ capabilities = {ALL} }}"
        );
        assert_eq!(status("GET", &paths[0], &token_with(&cluster.nodes[0], &cluster.root, "one", &rules)), 200);
    }
    // Status 400 is the answer to the empty body.
    for (denied, expected) in [("pki/issuer/main/*", 403), ("pki/issuer/other/*", 400), ("pki/issuer/*", 400)] {
        let token = token_without(&cluster, denied);
        for path in ["pki/root/sign-intermediate", "pki/root/sign-self-issued", "pki/sign-verbatim"] {
            assert_eq!(status("POST", path, &token), expected, "{path} beside {denied}");
        }
    }
    let token = token_with(&cluster.nodes[0], &cluster.root, "no-sudo", r#"path "pki/*" { policy = "write" }"#);
    for path in ["pki/root/sign-self-issued", "pki/issuer/main/sign-self-issued"] {
        assert_eq!(status("POST", path, &token), 403, "{path}");
    }
    let token = token_without(&cluster, "pki/issuer/main/sign-verbatim");
    assert_eq!(status("POST", "pki/issuer/default/sign-verbatim/web", &token), 403);
}

#[test]
fn a_path_that_vault_lacks_avoids_no_exception_from_a_pattern() {
    let cluster = start(&["mounts/ssh", "mounts/transit", "auth/approle"]);
    let (node, root) = (&cluster.nodes[0], cluster.root.as_str());
    let read_only = r#"capabilities = ["read"]"#;
    let limited = "capabilities = [\"update\"]\n allowed_parameters = { period = [\"1h\"] }";
    for (primary, rule, method, path) in [
        ("ssh/config/ca", read_only, "DELETE", "ssh/issuer/default"),
        ("transit/keys/k", read_only, "DELETE", "transit/keys/k/soft-delete"),
        ("auth/approle/role/Web/period", limited, "POST", "auth/approle/role/wEB/token-period"),
    ] {
        for (granted, is_refused) in [("*", true), (path, false)] {
            let rules = format!("path {granted:?} {{ capabilities = {ALL} }}\npath {primary:?} {{\n{rule}\n}}");
            let status = node.http(method, path, &token_with(node, root, "most", &rules), &json!({})).status;
            assert_eq!(status == 403, is_refused, "{rules}");
        }
    }
}

#[test]
fn a_rate_limit_counts_each_way_to_its_path() {
    let cluster = start(&["auth/approle", "mounts/transit"]);
    let copy = json!({ "source": "secret/a", "destination": "secret/b" });
    let avoided = [
        ("auth/approle/role/r/secret-id", "auth/approle/role/R/secret-id"),
        ("transit/sign/k", "transit/sign/k/sha2-256"),
        ("secret/undelete/*", "sys/kv/copy"),
        ("secret/delete/*", "sys/kv/copy"),
    ]
    .map(|(limited, path)| {
        write(&cluster, "sys/quotas/rate-limit/one", json!({ "path": limited, "rate": 1, "interval": "1h" }));
        let is_refused = || cluster.nodes[0].http("POST", path, &cluster.root, &copy).status == 429;
        ([is_refused(), is_refused()] != [false, true]).then_some(limited)
    });
    assert_eq!(avoided, [None; 4]);
}

#[test]
fn one_use_moves_one_secret() {
    let cluster = start(&[]);
    assert!(cluster.put(0, "from/a", "1") && cluster.put(0, "from/b", "2"));
    let once = token(&cluster.nodes[0], &cluster.root, &json!({ "num_uses": 1 }));
    let body = json!({ "source": "secret/from/", "destination": "secret/to/" });
    assert_eq!(cluster.nodes[0].http("POST", "sys/kv/move", &once, &body).ok()["data"]["count"], 1);
}

#[test]
fn a_mount_of_batch_tokens_refuses_a_login_with_limited_uses() {
    let cluster = start(&["auth/userpass"]);
    write(&cluster, "sys/auth/userpass/tune", json!({ "token_type": "batch" }));
    for (uses, status) in [(1, 400), (0, 200)] {
        write(&cluster, "auth/userpass/users/ann", json!({ "password": "p", "token_num_uses": uses }));
        let login = cluster.nodes[0].http("POST", "auth/userpass/login/ann", "", &json!({ "password": "p" }));
        assert_eq!(login.status, status);
    }
}

#[test]
fn scan_changes_no_decision_about_a_list() {
    let cluster = start(&[]);
    let (node, root) = (&cluster.nodes[0], cluster.root.as_str());
    assert!(cluster.put(0, "team/a", "1"));
    for (below, beside, status) in [("list", "read", 403), ("read", "list", 200)] {
        for more in ["", ", \"scan\""] {
            let rules = format!(
                "path \"secret/metadata/*\" {{ capabilities = [{below:?}{more}] }}
                 path \"secret/metadata/+\" {{ capabilities = [{beside:?}] }}"
            );
            let token = token_with(node, root, "lister", &rules);
            assert_eq!(node.http("LIST", "secret/metadata/team/", &token, &json!({})).status, status, "{rules}");
        }
    }
}
