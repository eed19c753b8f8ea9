//! The namespaces of OpenBao move in, by a snapshot and through the API.

use serde_json::{Value, json};

use super::examples::{self, Example, arguments, convert_and_start, from_snapshot, take_over};
use super::live_snapshot::start_peer_with;
use super::servers::{DevServer, Proxy, Treatment, Values, findings};
use crate::support::{Node, assert_contains_all, bao, call};

const TREE: &str = r#"
    sys/namespaces/a {"custom_metadata": {"owner": "ann"}}
    sys/namespaces/b {}
    a/sys/namespaces/x {}
    a/x/sys/mounts/kv {"type": "kv"}
    a/x/kv/app {"password": "hush"}
    a/sys/policies/acl/reader {"policy": "path \"x/kv/*\" { capabilities = [\"read\"] }"}
    a/sys/auth/approle {"type": "approle"}
    a/auth/approle/role/app {"role_id": "app", "bind_secret_id": false, "secret_id_bound_cidrs": "127.0.0.0/8"}
    ENTITY=/auth/entity_id a/auth/approle/login {"role_id": "app"}
    a/identity/group {"name": "readers", "policies": ["reader"], "member_entity_ids": ["<ENTITY>"]}
    a/sys/auth/userpass {"type": "userpass"}
    METHOD=/data/method_id identity/mfa/method/totp {"issuer": "all"}
    a/identity/mfa/login-enforcement/people {"mfa_method_ids": ["<METHOD>"], "auth_method_types": ["userpass"]}
    sys/quotas/rate-limit/of-x {"path": "a/x/kv/", "rate": 5000}"#;

/// Returns the flags with the keys of the namespace `closed`.
fn namespace_keys(example: &Example) -> Vec<String> {
    let keys = example.facts["namespace_unseal_keys"].as_object().and_then(|all| all.values().next()?.as_array());
    keys.expect("keys")
        .iter()
        .filter_map(Value::as_str)
        .map(|key| format!("-namespace-unseal-key=closed={key}"))
        .collect()
}

#[test]
fn a_snapshot_gives_all_its_answers() {
    let example = Example::load("openbao-namespaces");
    let (keys, config) = (example.keys("unseal_keys"), "max_lease_ttl = \"876000h\"");
    let (cluster, report) = convert_and_start(&example.file, &keys, config, &namespace_keys(&example), &[]);
    assert_eq!(examples::findings(&report, "left_out"), [""; 0]);
    assert_eq!(examples::findings(&report, "changed"), ["closed/", "sys/quotas/namespace/"]);
    assert_eq!(report["imported"]["team/inner/auth/token/"]["tokens"], 2);
    let node = cluster.active();
    example.assert_old_answers(node, 10);

    let status = |token| node.get("team/secret/data/x", example.token(token)).status;
    assert_eq!(status("ann of team/inner"), 403);
    node.http("POST", "auth/token/renew-self", example.token("ann of team"), &json!({})).ok();
    node.http("POST", "auth/token/revoke-self", example.token("root"), &json!({})).ok();
    assert_eq!(["ann of team", "made in team"].map(status), [200, 403], "a token ends with its parent in the root");
}

#[test]
fn a_namespace_with_a_seal_needs_its_keys() {
    let (example, folder) = (Example::load("openbao-namespaces"), tempfile::tempdir().expect("a folder"));
    let run = |flags: &[&str]| {
        let flags = [&["-dry-run"][..], flags].concat();
        from_snapshot(folder.path(), "", &arguments(&example.keys("unseal_keys"), &flags, &example.file))
    };
    let keys = namespace_keys(&example);
    assert_contains_all(&run(&[]).1, &["closed/: it has a seal of its own", "team/inner/secret/"]);
    assert_contains_all(&run(&[keys[0].as_str()]).2, &["\"closed/\"", "needs 2 different unseal keys"]);
    assert_contains_all(&run(&[keys[0].replace("=a5", "=b5").as_str(), keys[1].as_str()]).2, &["do not open"]);
    assert_contains_all(&run(&[keys[0].replace("closed", "team").as_str()]).2, &["names no namespace with a seal"]);
    let lines = keys.join("\n").replace("-namespace-unseal-key=closed=", "");
    std::fs::write(folder.path().join("keys"), lines).expect("a file");
    assert_contains_all(&run(&["-namespace-unseal-key=closed=@keys"]).1, &["Left out: nothing", "closed/below/kv/"]);
}

#[test]
fn tokens_leases_and_locks_of_a_real_openbao_live_on() {
    needs!("bao");
    let (old, peer) = start_peer_with(bao::binary(), "unsafe_cross_namespace_identity = true");
    let (root, source) = (old.root.as_str(), old.active());
    let post = |node: &Node, path: &str, body: Value| node.http("POST", path, root, &body).ok();
    let text = |value: &Value| value.as_str().expect("a text").to_string();
    for path in ["sys/namespaces/a", "sys/namespaces/b", "a/sys/namespaces/x"] {
        post(source, path, json!({}));
    }
    let all = r#"path "*" { capabilities = ["create", "read", "update", "sudo"] }"#;
    post(source, "a/sys/policies/acl/all", json!({ "policy": all }));
    post(source, "a/sys/auth/userpass", json!({ "type": "userpass" }));
    post(source, "a/auth/userpass/users/ann", json!({ "password": "first", "token_policies": "all" }));
    let login = post(source, "a/auth/userpass/login/ann", json!({ "password": "first" }));
    let ann = text(&login["auth"]["client_token"]);
    let as_ann = |path: &str, body: Value| source.http("POST", path, &ann, &body).ok();
    let batch = text(&as_ann("a/auth/token/create", json!({ "type": "batch" }))["auth"]["client_token"]);
    // OpenBao refuses a token that has inherited an entity from above, so this parent has none.
    let parent = text(&post(source, "a/auth/token/create", json!({ "policies": ["all"] }))["auth"]["client_token"]);
    let child = source.http("POST", "a/x/auth/token/create", &parent, &json!({ "policies": ["default"] })).ok();
    let child = text(&child["auth"]["client_token"]);
    for namespace in ["a", "a/x"] {
        as_ann(&format!("{namespace}/cubbyhole/own"), json!({ "in": namespace }));
    }
    let headers = [("X-Vault-Token", root), ("X-Vault-Wrap-TTL", "1h")];
    let wrapped = call(source.api, "POST", "a/sys/wrapping/wrap", &headers, br#"{"k":"v"}"#).expect("an answer").ok();
    post(source, "a/x/sys/policies/acl/less", json!({ "policy": r#"path "sys/auth" { capabilities = ["deny"] }"# }));
    post(
        source,
        "a/x/identity/group",
        json!({ "policies": ["less"], "member_entity_ids": [login["auth"]["entity_id"]] }),
    );
    let staff = post(source, "a/identity/group", json!({ "member_entity_ids": [login["auth"]["entity_id"]] }));
    let policy = r#"path "sys/policy" { capabilities = ["deny"] }"#;
    post(source, "a/x/sys/policies/acl/of-staff", json!({ "policy": policy }));
    post(source, "a/x/identity/group", json!({ "policies": ["of-staff"], "member_group_ids": [staff["data"]["id"]] }));
    post(source, "a/sys/mounts/pki", json!({ "type": "pki" }));
    post(source, "a/pki/root/generate/internal", json!({ "common_name": "a", "key_type": "ec", "ttl": "24h" }));
    post(
        source,
        "a/pki/roles/r",
        json!({ "allow_any_name": true, "generate_lease": true, "key_type": "ec", "ttl": "1h" }),
    );
    let issued = post(source, "a/pki/issue/r", json!({ "common_name": "x" }));
    post(source, "sys/quotas/rate-limit/q", json!({ "path": "a/pki/", "rate": 5000 }));
    let lock = post(source, "sys/namespaces/api-lock/lock/b", json!({}));
    let access = |node: &Node| {
        [
            ("a/x/sys/mounts", &ann),
            ("a/x/sys/auth", &ann),
            ("a/x/sys/policy", &ann),
            ("a/sys/mounts", &batch),
            ("sys/mounts", &batch),
        ]
        .map(|(path, token)| node.get(path, token).status)
    };
    assert_eq!(access(source), [200, 403, 403, 200, 403]);

    let method = post(source, "a/x/identity/mfa/method/totp", json!({ "issuer": "x" }));
    let enforced = text(&post(source, "a/x/identity/group", json!({ "name": "enforced" }))["data"]["id"]);
    let groups = [enforced.clone(), text(&staff["data"]["id"])];
    let enforcement = json!({ "mfa_method_ids": [method["data"]["method_id"]], "identity_group_ids": groups });
    post(source, "a/x/identity/mfa/login-enforcement/all", enforcement);

    let file = old.folder.path().join("old.snap");
    std::fs::write(&file, source.get("sys/storage/raft/snapshot", root).body).expect("a file");
    drop(peer);
    let (new, report) = take_over(&file, &old.shares[1..], "");
    assert_eq!(examples::findings(&report, "left_out"), [""; 0]);
    let announced = ["a/x/identity/mfa/login-enforcement/all", &format!("a/x/identity/group/id/{enforced}")];
    assert_contains_all(&examples::findings(&report, "changed").join("\n"), &announced);
    let node = new.active();
    assert_eq!(access(node), [200, 403, 403, 200, 403]);
    for namespace in ["a", "a/x"] {
        assert_eq!(node.get(&format!("{namespace}/cubbyhole/own"), &ann).ok()["data"]["in"], namespace);
    }
    assert_eq!(post(node, "sys/wrapping/unwrap", json!({ "token": wrapped["wrap_info"]["token"] }))["data"]["k"], "v");
    assert_eq!(node.get("sys/quotas/rate-limit/q", root).ok()["data"]["path"], "a/pki/");
    assert_eq!(node.get("b/sys/mounts", root).status, 503);
    post(node, "sys/namespaces/api-lock/unlock/b", lock["data"].clone());
    post(node, "sys/leases/revoke", json!({ "lease_id": issued["lease_id"], "sync": true }));
    let certificate = node.get(&format!("a/pki/cert/{}", text(&issued["data"]["serial_number"])), root).ok();
    assert_ne!(certificate["data"]["revocation_time"], 0);
    let again = post(node, "a/auth/userpass/login/ann", json!({ "password": "first" }));
    assert_eq!(again["auth"]["entity_id"], login["auth"]["entity_id"]);

    let statuses = || [&batch, &child].map(|token| node.get("auth/token/lookup-self", token).status);
    assert_eq!(statuses(), [200; 2]);
    post(node, "a/auth/token/revoke-accessor", json!({ "accessor": login["auth"]["accessor"] }));
    post(node, "a/auth/token/revoke", json!({ "token": parent }));
    assert_eq!(statuses(), [403; 2]);
}

#[test]
fn a_copy_and_its_comparison_walk_the_tree() {
    needs!("bao");
    let (old, new) = (DevServer::openbao(), DevServer::holdfast());
    old.fill(TREE, &mut Values::new());
    let copy = |flags: &str| new.client().run(&format!("migrate from-server -format=json {flags} {}", old.address()));
    let compare = |flags: &str| {
        new.client().run(&format!("migrate compare -copy -format=json {flags} {} {}", old.address(), new.address()))
    };
    assert_eq!(copy("-dry-run").json()["counts"]["to_copy"]["namespaces"], 3);
    assert_eq!(new.get("sys/namespaces/a").status, 404);
    copy("-exclude=b").expect_success();
    assert_eq!(findings(&compare(""), 3), ["only_old sys/namespaces/b"]);
    assert_eq!(copy("").json()["counts"]["present"]["namespaces"], 2);
    assert_eq!(findings(&compare(""), 0), [""; 0]);

    let login = new.post("a/auth/approle/login", json!({ "role_id": "app" }));
    let token = login["auth"]["client_token"].as_str().expect("a token");
    assert_eq!(new.request("GET", "a/x/kv/app", token, "").ok()["data"]["password"], "hush");

    new.post("a/x/kv/app", json!({ "password": "other" }));
    assert_eq!(findings(&compare(""), 3), ["different a/x/kv/app data"]);
    old.post("sys/namespaces/api-lock/lock/b", json!({}));
    assert_eq!(findings(&compare("-exclude=a/x/kv"), 2), ["unreadable b/", "different sys/namespaces/b locked"]);
}

#[test]
fn a_conflict_holds_back_secrets_and_related_logins() {
    let (old, new) = (DevServer::holdfast(), DevServer::holdfast());
    old.fill(TREE, &mut Values::new());
    let policy = |capability: &str| json!({ "policy": format!("path \"*\" {{ capabilities = [{capability:?}] }}") });
    old.post("a/x/sys/policies/acl/less", policy("deny"));
    old.post("b/sys/auth/approle", json!({ "type": "approle" }));
    old.post("b/auth/approle/role/app", json!({ "role_id": "app" }));
    let copy = || findings(&new.client().run(&format!("migrate from-server -format=json {}", old.address())), 3);

    new.post("sys/namespaces/a", json!({ "custom_metadata": { "owner": "bob" } }));
    assert!(copy().contains(&"conflict sys/namespaces/a custom_metadata".to_string()));
    assert_eq!(new.get("a/sys/policies/acl/reader").status, 404);

    new.post("sys/namespaces/a", json!({ "custom_metadata": { "owner": "ann" } }));
    new.post("a/sys/namespaces/x", json!({}));
    new.post("a/x/sys/policies/acl/less", policy("read"));
    new.request("DELETE", "b/auth/approle/role/app", "root", "").ok();
    assert!(copy().contains(&"left_out a/auth/approle/role/app".to_string()));
    assert_eq!(["a", "b"].map(|name| new.get(&format!("{name}/auth/approle/role/app")).status), [404, 200]);
}

#[test]
fn a_copy_reports_a_member_from_beside() {
    needs!("bao");
    let (old, _peer) = start_peer_with(bao::binary(), "unsafe_cross_namespace_identity = true");
    let (source, new) = (old.active(), DevServer::holdfast());
    let post = |path: &str, body: Value| source.http("POST", path, &old.root, &body).ok();
    post("auth/token/create", json!({ "id": "root" }));
    post("sys/namespaces/a", json!({}));
    post("sys/namespaces/b", json!({}));
    post("b/sys/auth/approle", json!({ "type": "approle" }));
    post("b/auth/approle/role/app", json!({ "role_id": "app" }));
    let member = post("b/identity/group", json!({ "name": "inner" }));
    post("a/identity/group", json!({ "name": "outer", "member_group_ids": [member["data"]["id"]] }));
    let output = new.client().run(&format!("migrate from-server -format=json http://127.0.0.1:{}", source.api));
    let expected = ["left_out a/identity/group/name/outer", "left_out b/auth/approle/role/app"];
    assert_contains_all(&findings(&output, 3).join("\n"), &expected);

    let entity = post("b/identity/entity", json!({ "name": "bob" }));
    post("a/identity/group/name/outer", json!({ "member_group_ids": [], "member_entity_ids": [entity["data"]["id"]] }));
    let output = new.client().run(&format!("migrate from-server -format=json http://127.0.0.1:{}", source.api));
    assert_contains_all(&findings(&output, 3).join("\n"), &expected);
}

#[test]
fn a_copy_reports_the_rules_of_the_root_that_it_lacks() {
    let (old, new) = (DevServer::holdfast(), DevServer::holdfast());
    old.fill(TREE, &mut Values::new());
    old.post("sys/config/host-access/a/x", json!({ "allow_proxy": true }));
    old.post("sys/quotas/namespace/b", json!({ "max_namespaces": 0 }));
    let proxy = Proxy::start(&old, |_, path| match path {
        "sys/config/group-policy-application" => {
            Treatment::Answer(r#"{"data":{"group_policy_application_mode":"any"}}"#)
        }
        _ => Treatment::Pass,
    });
    let settings = ["sys/config/host-access/a/x allow_proxy", "sys/quotas/namespace/b max_namespaces"];
    let copy =
        findings(&new.client().run(&format!("migrate from-server -format=json {}", proxy.address)), 3).join("\n");
    assert_contains_all(&copy, &settings);
    assert_contains_all(&copy, &["left_out sys/config/group-policy-application", "left_out a/auth/approle/role/app"]);
    let compare = format!("migrate compare -copy -format=json {} {}", old.address(), new.address());
    assert_contains_all(&findings(&new.client().run(&compare), 3).join("\n"), &settings);
    let subtree = new.client().run(&format!("migrate from-server -format=json -namespace=b {}", old.address()));
    assert_contains_all(&findings(&subtree, 0).join("\n"), &["by_hand ../"]);
}
