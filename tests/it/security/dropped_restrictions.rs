//! A restriction that the server accepts, and then ignores.

use serde_json::json;

use crate::migrate::servers::DevServer;
use crate::namespaces::tree::Tree;
use crate::support::call;

#[test]
fn all_parts_of_a_repeated_key_hold() {
    let server = DevServer::holdfast();
    let hcl = |keys: &str| format!(r#"path "cubbyhole/a" {{ policy = "write" {keys} }}"#);
    let json =
        |keys: &str| format!(r#"{{"path": {{"cubbyhole/a": {{"capabilities": ["create", "update"], {keys}}}}}}}"#);
    for (policy, allowed) in [
        (hcl("denied_parameters { x = [] } denied_parameters { y = [] }"), "z1"),
        (hcl(r#"denied_parameters { x = ["1"] } denied_parameters { X = ["2"] }"#), "y1 z1"),
        (hcl(r#"denied_parameters { x = [] } denied_parameters { x = ["2"] }"#), "y1 z1"),
        (hcl("allowed_parameters { x = [] } allowed_parameters {}"), "x1 x2"),
        (hcl(r#"allowed_parameters { x = ["1"] } allowed_parameters { x = [] y = [] }"#), "x1 y1"),
        (json(r#""denied_parameters": {"x": []}, "denied_parameters": {"y": []}"#), "z1"),
        (json(r#""denied_parameters": [{"x": ["1"], "x": ["2"]}, {"y": []}]"#), "z1"),
        (json(r#""required_parameters": ["y"], "required_parameters": []"#), "y1"),
        (json(r#""capabilities": ["deny"], "capabilities": ["update"]"#), ""),
    ] {
        let token = server.token_with(&policy);
        let passes = |pair: &&str| {
            let (name, value) = pair.split_at(1);
            server.request("PUT", "cubbyhole/a", &token, &json!({ name: value }).to_string()).status == 204
        };
        assert_eq!(
            ["x1", "x2", "y1", "z1"].into_iter().filter(passes).collect::<Vec<_>>().join(" "),
            allowed,
            "{policy}"
        );
    }
}

#[test]
fn requests_for_a_snapshot_do_not_reach_live_data() {
    let server = DevServer::holdfast();
    server.post("cubbyhole/a", json!({ "v": "live" }));
    let (body, headers) = (r#"{"v": "lost"}"#, [("X-Vault-Token", "root"), ("X-Vault-Recover-Snapshot-Id", "x")]);
    for answer in [
        server.get("cubbyhole/a?read_snapshot_id=x"),
        server.get("cubbyhole/?list=true&read_snapshot_id=x"),
        server.request("PUT", "cubbyhole/a?recover_snapshot_id=x", "root", body),
        server.request("PUT", "cubbyhole/a?recover_snapshot_id=", "root", body),
        call(server.port, "PUT", "cubbyhole/a", &headers, body.as_bytes()).expect("an answer"),
    ] {
        assert!(answer.status == 400 && answer.text().contains("loaded snapshot"), "{}", answer.status_and_body());
    }
    assert_eq!(server.get("cubbyhole/a?read_snapshot_id=").status, 400);
    assert_eq!(server.get("cubbyhole/a").ok()["data"]["v"], "live");
}

#[test]
fn a_mistyped_scope_seals_nothing() {
    let server = DevServer::holdfast();
    for (path, body) in [
        ("sys/seal?scope=Node", ""),
        ("sys/seal", r#"{"scope": "nodes"}"#),
        ("sys/seal?scope=", ""),
        ("sys/seal", r#"{"scope": ""}"#),
        ("sys/seal?scopes=node", ""),
        ("sys/seal", r#"{"scopes": "node"}"#),
    ] {
        let answer = server.request("PUT", path, "root", body);
        assert!(answer.status == 400 && answer.text().contains("scope"), "{}", answer.status_and_body());
        assert_eq!(server.get("sys/seal-status").ok()["sealed"], false);
    }
}

#[test]
fn an_option_in_the_wrong_place_changes_nothing() {
    let server = DevServer::holdfast();
    server.post("sys/mounts/sys-kv/sys", json!({ "type": "kv" }));
    server.post("sys-kv/sys/a", json!({ "dry_run": true, "version": "" }));
    for value in 1..=2 {
        server.post("secret/data/a", json!({ "data": { "v": value } }));
    }
    for (method, path, body) in [
        ("PUT", "sys-kv/sys/a?dry_run=true", r#"{"v": 3}"#),
        ("DELETE", "sys-kv/sys/a?dry_run=true", ""),
        ("DELETE", "secret/metadata/a", r#"{"dry_run": true}"#),
        ("DELETE", "secret/metadata/a", "{dry_run: true}"),
        ("DELETE", "secret/metadata/a", "\n{\"dry_run\": true,}"),
        ("DELETE", "secret/data/a?version=1", ""),
        ("PUT", "secret/data/a?version=1", r#"{"data": {"v": 3}}"#),
        ("PUT", "auth/token/create?ttl=1m", r#"{"ttl": "2h"}"#),
        ("PUT", "secret/data/a?cas=1", r#"{"data": {"v": 3}}"#),
        ("PUT", "secret/data/a", r#"{"data": {"v": 3}, "cas": 1}"#),
        ("PUT", "secret/data/a", r#"{"data": {"v": 3}, "cas": 1, "options": null}"#),
        ("PUT", "secret/data/a?recover_snapshot_id=a&dry_run=", ""),
        ("PUT", "auth/token/create?num_uses=1", ""),
        ("GET", "secret/data/a?version=", ""),
    ] {
        assert_eq!(server.request(method, path, "root", body).status, 400, "{method} {path} {body}");
    }
    assert_eq!(server.get("sys-kv/sys/a").ok()["data"], json!({ "dry_run": true, "version": "" }));
    assert_eq!(server.get("secret/data/a").ok()["data"]["data"]["v"], 2);
    assert_eq!(server.request("GET", "secret/data/a", "root", r#"{"version": 1}"#).ok()["data"]["data"]["v"], 1);
    let of_terraform = r#"{"data": {"v": 3}, "cas": 1, "options": {}}"#;
    let written = server.request("PUT", "secret/data/a", "root", of_terraform).ok();
    assert_eq!(written["warnings"], json!(["Endpoint ignored these unrecognized parameters: [cas]"]));
}

#[test]
fn rules_judge_an_option_in_the_wrong_place_and_the_default_of_a_blank() {
    let server = DevServer::holdfast();
    server.post("sys/auth/approle", json!({ "type": "approle" }));
    server.post("secret/data/a", json!({ "data": { "v": 1 } }));
    let policy = r#"path "secret/data/a" { capabilities = ["read"] denied_parameters { version = [] } }
        path "auth/approle/role/a" { capabilities = ["create"] denied_parameters { token_type = ["default"] } }
        path "sys/mounts/secret/tune" { capabilities = ["update"] denied_parameters { listing_visibility = ["hidden"] } }
        path "auth/token/create" { capabilities = ["update"] denied_parameters { type = ["batch"] } }"#;
    server.post("sys/policies/acl/limited", json!({ "policy": policy }));
    let made = server.request("POST", "auth/token/create", "root", r#"{"policies": ["limited"]}"#).ok();
    let token = made["auth"]["client_token"].as_str().expect("a token");
    for (method, path, body, status) in [
        ("GET", "secret/data/a", "", 200),
        ("GET", "secret/data/a", r#"{"version": 1}"#, 403),
        ("PUT", "auth/approle/role/a", r#"{"token_type": ""}"#, 403),
        ("PUT", "auth/approle/role/a", r#"{"token_type": "service"}"#, 204),
        ("PUT", "sys/mounts/secret/tune", r#"{"listing_visibility": ""}"#, 403),
        ("PUT", "auth/token/create", r#"{"type": ""}"#, 200),
    ] {
        assert_eq!(server.request(method, path, token, body).status, status, "{method} {path} {body}");
    }
}

#[test]
fn rules_read_a_value_as_the_endpoint_does() {
    let server = DevServer::holdfast();
    server.post("sys/auth/approle", json!({ "type": "approle" }));
    let teams = r#"allowed_parameters { token_policies = ["team-*"] "*" = [] }"#;
    let limits =
        r#"denied_parameters { token_policies = ["admin", ["a", "b"]] token_ttl = ["0", "1h"] token_num_uses = [0] }"#;
    let one_name = r#"denied_parameters { policies = [] token_policies = ["admin"] }"#;
    let mut faults = Vec::new();
    for (keys, body, is_allowed) in [
        (teams, json!({ "token_policies": "team-a,admin" }), false),
        (teams, json!({ "token_policies": ["team-a,admin"] }), false),
        (teams, json!({ "token_policies": ["team-a", "admin"] }), false),
        (teams, json!({ "policies": "admin" }), false),
        (teams, json!({ "token_policies": ["team-a"] }), true),
        (teams, json!({ "token_policies": "team-a, team-b" }), true),
        (limits, json!({ "policies": "admin" }), false),
        (limits, json!({ "token_policies": "b,a" }), false),
        (limits, json!({ "token_ttl": "0s" }), false),
        (limits, json!({ "token_ttl": 3600 }), false),
        (limits, json!({ "token_num_uses": "+0" }), false),
        (limits, json!({ "policies": "a", "token_ttl": "2h", "token_num_uses": 1 }), true),
        ("denied_parameters { token_policies = [] }", json!({ "policies": "a" }), false),
        (one_name, json!({ "token_policies": "a" }), true),
        (one_name, json!({ "policies": "a" }), false),
    ] {
        let (path, token) =
            ("auth/approle/role/r", server.token_with(&format!(r#"path "auth/*" {{ policy = "write" {keys} }}"#)));
        let question = json!({ "token": token, "path": path, "operation": "update", "parameters": body });
        let explained = server.post("sys/policies/explain", question)["data"]["allowed"].take();
        let status = server.request("POST", path, &token, &body.to_string()).status;
        if (status != 403) != is_allowed || explained != is_allowed {
            faults.push(format!("{keys} {body}: {status}, explained as {explained}"));
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[tokio::test]
async fn empty_values_fail_closed() {
    let tree = Tree::start().await;
    let lines = r#"POST sys/mounts/pki {"type":"pki"} => 204
        POST pki/roles/r {"allow_any_name":true} => 200
        PATCH pki/roles/r {"allow_any_name":null} => 200 "allow_any_name":false
        POST sys/auth/jwt {"type":"jwt"} => 204
        POST auth/jwt/role/r {"role_type":"jwt","user_claim":"sub","bound_audiences":"a","bound_claims":""} => 400 bound_claims
        POST sys/auth/approle {"type":"approle"} => 204
        POST auth/approle/role/r {"token_period":"1h"} => 204
        POST auth/approle/role/r {"token_period":""} => 204
        GET auth/approle/role/r => 200 "token_period":0"#;
    tree.check(&tree.root, lines).await;
    let policy = r#"path "pki/roles/r" { policy = "write" required_parameters = ["allow_ip_sans"]
        denied_parameters { allow_ip_sans = [true] } }"#;
    let lines = r#"POST pki/roles/r {"allow_ip_sans":null} => 403
        POST pki/roles/r {"allow_ip_sans":""} => 200 "allow_ip_sans":false"#;
    tree.check(&tree.node.token_with_policy("roles", policy).await, lines).await;
}

#[tokio::test]
async fn blanks_lift_no_restriction() {
    let tree = Tree::start().await;
    let lines = r#"POST sys/mounts/ssh {"type":"ssh"} => 204
        POST ssh/roles/r {"key_type":"ca","allow_user_certificates":true,"allowed_user_key_lengths":""} => 400 expected an object
        POST ssh/roles/r {"key_type":"otp","default_user":"a","exclude_cidr_list":","} => 400 only blank
        POST identity/mfa/login-enforcement/e {"identity_group_ids":","} => 400 only blank
        POST sys/policies/acl/p {"policy":"\n","ttl":""} => 400 must not be blank
        POST sys/policy/p {"policy":"\n","expiration":""} => 400 must not be blank
        POST sys/auth/gcp {"type":"gcp"} => 204
        POST auth/gcp/role/r {"type":"gce","bound_projects":"p","bound_labels":","} => 400 only blank
        POST sys/auth/kubernetes {"type":"kubernetes"} => 204
        POST auth/kubernetes/config {"kubernetes_host":"http://127.0.0.1:1","pem_keys":","} => 400 pem_keys
        POST sys/mounts/pki {"type":"pki"} => 204
        POST pki/roles/r {"allow_localhost":null} => 200 "allow_localhost":false
        POST auth/token/roles/r {"token_period":"1h","token_num_uses":3,"token_explicit_max_ttl":7200} => 204
        POST auth/token/roles/r {"token_period":"","token_num_uses":"","token_explicit_max_ttl":""} => 204
        GET auth/token/roles/r => 200 "token_num_uses":3
        GET auth/token/roles/r => 200 "token_explicit_max_ttl":7200
        GET auth/token/roles/r => 200 "token_period":0"#;
    tree.check(&tree.root, lines).await;
    let policy = r#"path "auth/token/roles/r" { policy = "write" denied_parameters { token_period = [0] } }"#;
    let lines = r#"POST auth/token/roles/r {"token_period":1} => 204
        POST auth/token/roles/r {"token_period":""} => 403"#;
    tree.check(&tree.node.token_with_policy("roles", policy).await, lines).await;
}

#[tokio::test]
async fn harmless_blanks_of_earlier_releases_get_a_warning() {
    let tree = Tree::start().await;
    let lines = r#"POST sys/auth/jwt {"type":"jwt"} => 204
        POST auth/jwt/role/r {"role_type":"jwt","user_claim":"sub","bound_subject":"a","claim_mappings":""} => 200 in claim_mappings
        POST auth/jwt/role/r {"role_type":"jwt","alias_metadata":""} => 200 in alias_metadata
        POST identity/entity {"metadata":""} => 200 in metadata"#;
    tree.check(&tree.root, lines).await;
}

#[test]
fn a_token_keeps_the_networks_of_its_creator_with_a_warning() {
    let server = DevServer::holdfast();
    server.post("auth/token/roles/bound", json!({ "token_bound_cidrs": "127.0.0.0/8" }));
    let creator = server.post("auth/token/create/bound", json!({ "ttl": "1h" }))["auth"]["client_token"].take();
    for (of_role, of_token) in [("", "127.0.0.0/8"), ("0.0.0.0/0", "0.0.0.0/0")] {
        server.post("auth/token/roles/worker", json!({ "token_bound_cidrs": of_role }));
        let created =
            server.request("POST", "auth/token/create/worker", creator.as_str().unwrap(), r#"{"ttl":"1m"}"#).json();
        assert_eq!(created["warnings"].to_string().contains("networks of its creator"), of_role.is_empty());
        let found = server.post("auth/token/lookup", json!({ "token": created["auth"]["client_token"] }));
        assert_eq!(found["data"]["bound_cidrs"], json!([of_token]));
    }
}

#[tokio::test]
async fn sign_verbatim_takes_no_usage_of_a_ca_from_its_role() {
    let tree = Tree::start().await;
    tree.ok(r#"POST sys/mounts/pki {"type":"pki"}"#).await;
    tree.ok(r#"POST pki/root/generate/internal {"common_name":"ca","key_type":"ec"}"#).await;
    tree.ok(r#"POST pki/roles/r {"key_usage":"DigitalSignature,KeyUsageCertSign,crlsign","ttl":"1h"}"#).await;
    let request =
        tree.node.write("pki/intermediate/generate/internal", json!({ "common_name": "a", "key_type": "ec" })).await;
    let signed = tree.node.write("pki/sign-verbatim/r", json!({ "csr": request["csr"] })).await;
    let (_, pem) = x509_parser::pem::parse_x509_pem(signed["certificate"].as_str().unwrap().as_bytes()).unwrap();
    let usage = *pem.parse_x509().unwrap().key_usage().unwrap().unwrap().value;
    assert!(usage.digital_signature() && !usage.key_cert_sign() && !usage.crl_sign(), "{usage}");
}

#[tokio::test]
async fn a_quota_follows_its_mount_or_is_named() {
    let tree = Tree::start().await;
    let lines = r#"POST sys/quotas/rate-limit/q {"path":"a/kv/s","rate":100} => 204
        POST sys/remount {"from":"a/kv","to":"a/x/moved"} => 200
        GET sys/quotas/rate-limit/q => 200 "path":"a/x/moved/s"
        POST sys/quotas/rate-limit/single {"path":"kv/s","rate":100} => 204
        POST sys/mounts/kv/tune {"options":{"version":"2"}} => 200 single"#;
    tree.check(&tree.root, lines).await;
}

#[tokio::test]
async fn only_a_rule_that_depends_on_the_path_refuses_a_move() {
    const UPGRADE: &str = r#"sys/mounts/kv/tune {"options":{"version":"2"}}"#;
    for (denied, request, answer) in [
        ("a/kv/s", r#"sys/remount {"from":"a/kv","to":"a/new"}"#, "400 of the policy"),
        ("a/kv/s a/new/s", r#"sys/remount {"from":"a/kv","to":"a/new"}"#, "200"),
        ("a/* a/kv2/s a/new/s b/kv/s", r#"sys/remount {"from":"a/kv","to":"a/new"}"#, "200"),
        ("kv/*", UPGRADE, "200"),
        // A rule for the new path can be incomplete: this one leaves `kv/metadata/s` open.
        ("kv/s kv/data/s", UPGRADE, "400 kv/metadata/s"),
        ("a/kv/s", r#"a/sys/remount {"from":"kv","to":"new"}"#, "400 would lift"),
    ] {
        let tree = Tree::start().await;
        tree.token("root", &Vec::from_iter(denied.split(' ').map(|path| (path, "deny")))).await;
        tree.check(&tree.root, &format!("POST {request} => {answer}")).await;
    }
}

#[tokio::test]
async fn a_dry_run_is_never_ignored() {
    let tree = Tree::start().await;
    let lines = r#"POST sys/storage/raft/snapshot-auto/adopt/a {"dry-run":true} => 400 expected dry_run
        POST sys/namespaces/c {"dry_run":true} => 400 no dry run
        POST sys/mounts/versioned {"type":"kv-v2"} => 204
        POST versioned/data/s {"data":{},"options":{"dry_run":true}} => 400 would be ignored
        POST versioned/data/s {"data":{},"options":{"CAS":1}} => 400 would be ignored
        POST kv/s {"dry_run":true} => 204"#;
    tree.check(&tree.root, lines).await;
}

#[tokio::test]
async fn a_restore_without_a_name_obeys_the_deny_of_its_key() {
    let tree = Tree::start().await;
    let token = tree.token("root", &[("transit/*", "update"), ("transit/restore/prod", "deny")]).await;
    tree.ok(r#"POST sys/mounts/transit {"type":"transit"}"#).await;
    for (name, status) in [("prod", 403), ("test", 204)] {
        tree.ok(&format!(r#"POST transit/keys/{name} {{"exportable":true,"allow_plaintext_backup":true}}"#)).await;
        let backup = tree.ok(&format!("GET transit/backup/{name}")).await["data"]["backup"].take();
        tree.check(&token, &format!("POST transit/restore {} => {status}", json!({ "backup": backup, "force": true })))
            .await;
    }
}

#[tokio::test]
async fn quotas_follow_their_mount() {
    let tree = Tree::start().await;
    let lines = r#"POST a/sys/mounts/old {"type":"kv"} => 204
        POST sys/quotas/rate-limit/r {"path":"a/old/app*","rate":5} => 204
        POST sys/quotas/lease-count/l {"path":"a/old/","max_leases":5} => 204
        POST a/sys/remount {"from":"old","to":"new"} => 200
        GET sys/quotas/rate-limit/r => 200 "path":"a/new/app*"
        GET sys/quotas/lease-count/l => 200 "path":"a/new/""#;
    tree.check(&tree.root, lines).await;
}
