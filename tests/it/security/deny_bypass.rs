//! A `deny` rule must not be bypassed by another spelling, a list or a longer glob. Property tests compare the matcher
//! itself with a simple one (`policy/acl/tests.rs`). These tests send HTTP requests for existing data.

use serde_json::json;

use super::token_with;
use crate::support::{Cluster, call};

const RULES: &str = r#"
path "secret/*"                        { capabilities = ["create", "read", "update", "patch", "delete", "list"] }
path "secret/data/denied/*"            { capabilities = ["deny"] }
path "secret/metadata/denied/"         { capabilities = ["deny"] }
path "secret/metadata/shut"            { capabilities = ["deny"] }
path "secret/data/exact"               { capabilities = ["deny"] }
path "secret/data/+/segment"           { capabilities = ["deny"] }
path "secret/metadata/glob*"           { capabilities = ["deny"] }
path "secret/data/mixed/*"             { capabilities = ["deny", "read", "sudo"] }
"#;

#[test]
fn a_deny_holds_for_every_method_list_and_spelling() {
    let cluster = Cluster::start_ready(1);
    let (node, root) = (&cluster.nodes[0], cluster.root.as_str());
    let secrets = ["denied/one", "shut/one", "exact", "any/segment", "globular/one", "mixed/one", "open/one"];
    for secret in secrets {
        assert!(cluster.put(0, secret, "kept"));
    }
    let token = token_with(node, root, "mostly", RULES);
    let ask = |method: &str, path: &str| {
        let body: &[u8] = if ["POST", "PUT"].contains(&method) { b"{\"data\":{\"value\":\"stolen\"}}" } else { b"" };
        call(node.api, method, path, &[("X-Vault-Token", token.as_str())], body).expect("an answer").status
    };
    // Allowed paths work, so the refusals below are meaningful.
    for (method, path) in
        [("GET", "secret/data/open/one"), ("LIST", "secret/metadata/open"), ("LIST", "secret/metadata/")]
    {
        assert_eq!(ask(method, path), 200, "{method} {path}");
    }
    for path in [
        "secret/data/denied/one",
        "secret/data/denied/",
        "secret/data/denied/new",
        "secret/data/exact",
        "secret/data/any/segment",
        "secret/data/new/segment",
        "secret/data/mixed/one",
        "secret/data/%64enied/one",
        "secret/data/denied/%6fne",
        "secret/data/denied%2fone",
        "secret/data/exac%74",
    ] {
        assert_eq!(ask("HEAD", path), 405, "{path}");
        for method in ["GET", "POST", "PUT", "DELETE", "LIST"] {
            let status = ask(method, path);
            // A LIST request names a folder. A rule that denies an exact path does not apply to the folder of that
            // name.
            let folder = method == "LIST" && !path.contains("denied") && !path.contains("mixed");
            assert!(status == 403 || (folder && status != 200), "{method} {path}: {status}");
        }
    }
    // A rule for a list denies it with and without a slash at the end, in the rule and in the request.
    for path in ["denied", "denied/", "shut", "shut/", "globular", "globular/", "glob", "glob/", "%73hut", "shut%2f"] {
        let path = format!("secret/metadata/{path}");
        for (method, path) in
            [("LIST", path.clone()), ("GET", format!("{path}?list=true")), ("GET", format!("{path}?list=1"))]
        {
            assert_eq!(ask(method, &path), 403, "{method} {path}");
        }
    }
    // The server's own reports about these paths agree.
    let paths = ["secret/data/denied/one", "secret/data/mixed/one", "secret/data/any/segment", "secret/metadata/shut"];
    let reply = node.http("POST", "sys/capabilities-self", &token, &json!({ "paths": paths }));
    // No rule grants this path itself.
    assert_eq!(reply.status, 403);
    let reply = node.http("POST", "sys/capabilities", root, &json!({ "token": token, "paths": paths })).ok();
    for path in paths {
        assert_eq!(reply["data"][path], json!(["deny"]), "{path}: {reply}");
    }
    for secret in secrets {
        assert_eq!(cluster.read(0, secret).as_deref(), Some("kept"), "{secret}");
    }
}

const SYSTEM_RULES: &str = r#"
path "auth/token/*"            { capabilities = ["create", "read", "update", "sudo"] }
path "auth/token/lookup"       { capabilities = ["deny"] }
path "auth/token/create"       {
  capabilities      = ["create", "update", "sudo"]
  denied_parameters = { "policies" = ["admin"], "no_parent" = [true] }
}
path "sys/*"                   { capabilities = ["create", "read", "update", "sudo"] }
path "sys/leases/*"            { capabilities = ["deny"] }
path "sys/policies/acl/Admin"  { capabilities = ["deny"] }
"#;

#[test]
fn a_deny_holds_for_old_paths_other_letters_and_values_in_lists() {
    let cluster = Cluster::start_ready(1);
    let (node, root) = (&cluster.nodes[0], cluster.root.as_str());
    let token = token_with(node, root, "system", SYSTEM_RULES);
    let other = super::token(node, root, &json!({ "policies": ["default"] }));
    let ask = |path: &str, body: serde_json::Value| node.http("POST", path, &token, &body).status;
    for path in ["auth/token/lookup", &format!("auth/token/lookup/{other}")] {
        assert_eq!(ask(path, json!({ "token": other })), 403, "{path}");
    }
    for path in ["sys/leases/revoke-prefix/auth", "sys/revoke-prefix/auth", "sys/revoke", "sys/renew"] {
        assert_eq!(ask(path, json!({ "lease_id": "auth/token/create/x" })), 403, "{path}");
    }
    for name in ["admin", "Admin", "ADMIN", "%20admin"] {
        assert_eq!(ask(&format!("sys/policies/acl/{name}"), json!({ "policy": "" })), 403, "{name}");
        assert_eq!(ask(&format!("sys/policy/{name}"), json!({ "policy": "" })), 403, "{name} with the old path");
    }
    for policies in [json!("admin"), json!(["admin"]), json!(["x", " Admin "]), json!("x,admin")] {
        assert_eq!(ask("auth/token/create", json!({ "policies": policies })), 403, "{policies}");
    }
    for flag in [json!(true), json!("true"), json!("T"), json!("t"), json!(1), json!("1"), json!("TRUE")] {
        assert_eq!(ask("auth/token/create", json!({ "no_parent": flag })), 403, "{flag}");
    }
    // Requests that are not denied still work.
    assert_eq!(ask("auth/token/create", json!({ "no_parent": "f" })), 200);
    assert_eq!(ask("auth/token/create", json!({ "policies": ["x"] })), 200);
    assert_eq!(ask(&format!("auth/token/renew/{other}"), json!({})), 200);
    let text = "path \"a\" { capabilities = [\"read\"] }";
    assert_eq!(ask("sys/policies/acl/other", json!({ "policy": text })), 204);
}

const SECRET_ID_RULES: &str = r#"
path "auth/approle/role/*"           { capabilities = ["update"] }
path "auth/approle/role/+/secret-id" { capabilities = ["deny"] }
"#;

#[test]
fn a_slash_does_not_avoid_a_deny_on_secret_ids() {
    let cluster = Cluster::start_ready(1);
    let (node, root) = (&cluster.nodes[0], cluster.root.as_str());
    assert_eq!(node.http("POST", "sys/auth/approle", root, &json!({ "type": "approle" })).status, 204);
    assert_eq!(node.http("POST", "auth/approle/role/web", root, &json!({})).status, 204);
    let token = token_with(node, root, "roles", SECRET_ID_RULES);
    assert_eq!(node.http("POST", "auth/approle/role/web/secret-id", &token, &json!({})).status, 403);
    assert!([400, 403].contains(&node.http("POST", "auth/approle/role/web/secret-id/", &token, &json!({})).status));
    assert_eq!(node.http("POST", "auth/approle/role/web/secret-id/", root, &json!({})).status, 400);
    assert_eq!(node.http("LIST", "auth/approle/role/web/secret-id", root, &json!({})).status, 404);
}

#[test]
fn the_path_of_one_setting_changes_no_other_setting() {
    let cluster = Cluster::start_ready(1);
    let (node, root) = (&cluster.nodes[0], cluster.root.as_str());
    let write = |path: &str, body: serde_json::Value| node.http("POST", path, root, &body).status;
    let read = |path: &str| node.http("GET", path, root, &json!({})).ok()["data"].clone();
    for kind in ["approle", "userpass"] {
        assert_eq!(write(&format!("sys/auth/{kind}"), json!({ "type": kind })), 204);
    }
    assert_eq!(write("auth/approle/role/web", json!({ "token_policies": "web" })), 204);
    let mut role = read("auth/approle/role/web");
    let body = json!({ "role_id": "mine", "token_policies": "admin", "token_ttl": 60 });
    assert_eq!(write("auth/approle/role/web/role-id", body.clone()), 204);
    assert_eq!(read("auth/approle/role/web/role-id")["role_id"], "mine");
    assert_eq!(read("auth/approle/role/web"), role);
    assert_eq!(write("auth/approle/role/web/token-max-ttl", body.clone()), 400);
    assert_eq!(write("auth/approle/role/web/token-ttl", body), 204);
    role["token_ttl"] = json!(60);
    assert_eq!(read("auth/approle/role/web"), role);

    assert_eq!(write("auth/userpass/users/ann", json!({ "password": "p", "token_bound_cidrs": "10.0.0.0/8" })), 204);
    let mut user = read("auth/userpass/users/ann");
    let body = json!({ "token_policies": "dev", "token_bound_cidrs": "", "token_period": 60 });
    assert_eq!(write("auth/userpass/users/ann/policies", body), 204);
    user["token_policies"] = json!(["dev"]);
    assert_eq!(read("auth/userpass/users/ann"), user);
}

#[test]
fn the_body_names_no_other_lease_than_the_path() {
    let cluster = Cluster::start_ready(1);
    let (node, root) = (&cluster.nodes[0], cluster.root.as_str());
    let token = token_with(node, root, "own", "path \"sys/leases/revoke/own/*\" { capabilities = [\"update\"] }");
    let revoke =
        |id: &str| node.http("POST", "sys/leases/revoke/own/creds/a", &token, &json!({ "lease_id": id })).status;
    assert_eq!((revoke("other/creds/b"), revoke("own/creds/a")), (400, 204));
}
