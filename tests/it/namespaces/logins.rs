//! Logins and second factors in namespaces. `logins::clouds` has those of GitHub, Google and Azure.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_backend::logical::{Client, Operation, Request};
use serde_json::{Value, json};

use super::groups::{create_group, log_in};
use super::tree::{Tree, text};
use crate::logins::mock_services::{self, Issuer};

/// Enables these auth methods in `a`, and lets them reach the services of the test.
pub async fn enable_methods(tree: Tree, kinds: &[&str]) -> Tree {
    tree.ok(r#"POST sys/config/host-access/a {"allowed_addresses":"127.0.0.0/8"}"#).await;
    for namespace in ["root", "a", "b"] {
        tree.admin(namespace).await;
    }
    for kind in kinds {
        tree.ok(&format!(r#"POST a/sys/auth/{kind} {{"type":"{kind}"}}"#)).await;
    }
    tree
}

/// Logs in at a path below `auth/` of `a`, and checks that the token and its entity belong there.
pub async fn check_login(tree: &Tree, path: &str, body: Value) {
    let (status, login) = tree.send("", &format!("[a] POST auth/{path} {body}")).await;
    assert_eq!(status, 200, "{path}: {login}");
    check_token(tree, &text(&login["auth"]["client_token"]), &text(&login["auth"]["entity_id"])).await;
    tree.check(&text(&login["auth"]["client_token"]), "POST auth/token/renew-self => 200").await;
}

async fn check_token(tree: &Tree, token: &str, entity: &str) {
    tree.check(&tree.root, &format!("GET identity/entity/id/{entity} => 404")).await;
    tree.ok(&format!(r#"POST a/identity/entity/id/{entity} {{"policies":"p"}}"#)).await;
    tree.check(token, "GET a/kv/s => 200\nGET kv/s => 403\nGET b/kv/s => 403").await;
}

fn claims_of_ann() -> Value {
    let now = holdfast_base::runtime::Runtime::real().clock.now().seconds();
    json!({ "sub": "ann", "iat": now, "exp": now + 3600 })
}

#[tokio::test(flavor = "multi_thread")]
async fn each_method_gives_a_token_and_an_entity_of_its_namespace() {
    let kinds = ["userpass", "approle", "jwt", "kubernetes", "ldap", "aws", "cert"];
    let tree = enable_methods(Tree::start().await, &kinds).await;
    let (issuer, sts, directory) = (Issuer::start(), mock_services::sts(), mock_services::directory());
    let kubernetes = mock_services::kubernetes("r");
    let certificate = rcgen::generate_simple_self_signed(["web".to_string()]).expect("a certificate").cert;
    let arn = "arn:aws:iam::123456789012:role/web";
    for (path, body) in [
        ("userpass/users/ann", json!({ "password": "p" })),
        ("approle/role/r", json!({ "role_id": "id" })),
        ("approle/role/r/custom-secret-id", json!({ "secret_id": "secret" })),
        ("jwt/config", json!({ "jwt_validation_pubkeys": issuer.public_key() })),
        ("jwt/role/r", json!({ "role_type": "jwt", "user_claim": "sub", "bound_subject": "ann" })),
        (
            "kubernetes/config",
            json!({ "kubernetes_host": kubernetes, "token_reviewer_jwt": "r", "disable_local_ca_jwt": true }),
        ),
        (
            "kubernetes/role/r",
            json!({ "bound_service_account_names": "web", "bound_service_account_namespaces": "shop", "audience": "v" }),
        ),
        (
            "ldap/config",
            json!({ "url": directory, "userattr": "uid", "userdn": "ou=people", "binddn": "cn=vault", "bindpass": "own" }),
        ),
        ("aws/config/client", json!({ "sts_endpoint": sts })),
        ("aws/role/r", json!({ "auth_type": "iam", "bound_iam_principal_arn": arn, "resolve_aws_unique_ids": false })),
        ("cert/certs/r", json!({ "certificate": certificate.pem() })),
    ] {
        tree.node.write(&format!("a/auth/{path}"), body).await;
    }
    let signed = json!({
        "role": "r",
        "iam_http_request_method": "POST",
        "iam_request_url": STANDARD.encode(&sts),
        "iam_request_body": STANDARD.encode("Action=GetCallerIdentity&Version=2011-06-15"),
        "iam_request_headers": { "Authorization": "AWS4-HMAC-SHA256 Credential=a, SignedHeaders=host, Signature=right" },
    });
    check_login(&tree, "userpass/login/ann", json!({ "password": "p" })).await;
    check_login(&tree, "approle/login", json!({ "role_id": "id", "secret_id": "secret" })).await;
    check_login(&tree, "jwt/login", json!({ "role": "r", "jwt": issuer.sign(&claims_of_ann()) })).await;
    check_login(&tree, "kubernetes/login", json!({ "role": "r", "jwt": "v/shop/web" })).await;
    check_login(&tree, "ldap/login/ann", json!({ "password": "sesame" })).await;
    check_login(&tree, "aws/login", signed).await;
    let client = Client { certificates: Arc::from([certificate.der().to_vec()]), ..Client::default() };
    let request = Request { operation: Operation::Update, client, ..Request::internal("a/auth/cert/login") };
    let auth = tree.node.send(&request).await.expect("a login").auth.expect("a token");
    check_token(&tree, &auth.client_token, &auth.entity_id).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_browser_returns_to_the_namespace_of_its_login() {
    let (tree, issuer) = (enable_methods(Tree::start().await, &["oidc"]).await, Issuer::start());
    let page = "http://vault.test/ui/vault/auth/oidc/oidc/callback";
    let mut config = json!({
        "oidc_discovery_url": issuer.url, "oidc_client_id": "holdfast", "oidc_client_secret": "s",
        "oidc_response_mode": "form_post",
    });
    tree.node.write("a/auth/oidc/config", config.clone()).await;
    tree.node.write("a/auth/oidc/role/r", json!({ "user_claim": "sub", "allowed_redirect_uris": page })).await;
    let begin = format!(r#"[a] POST auth/oidc/oidc/auth_url {{"role":"r","redirect_uri":"{page}?namespace=a"}}"#);
    let url = text(&tree.ok(&begin).await["data"]["auth_url"]);
    let parameter = |name: &str| url.split('&').find_map(|pair| pair.strip_prefix(name)).expect("a parameter");
    assert!(parameter("redirect_uri=").ends_with("%2Fv1%2Fa%2Fauth%2Foidc%2Foidc%2Fcallback"), "{url}");
    let state = parameter("state=").strip_suffix("%2Cns%3Da").expect("the namespace");
    tree.check("", &format!(r#"POST a/auth/oidc/oidc/callback {{"state":"{state},ns=a","code":"right"}} => 200"#))
        .await;

    let mut claims = claims_of_ann();
    (claims["iss"], claims["aud"], claims["nonce"]) =
        (json!(issuer.url), json!("holdfast"), json!(parameter("nonce=")));
    *issuer.next.lock().expect("no panic") = claims;
    let login = tree.ok(&format!("[a] GET auth/oidc/oidc/callback?code=right&state={state}")).await;
    check_token(&tree, &text(&login["auth"]["client_token"]), &text(&login["auth"]["entity_id"])).await;

    let script = page.replace("http", "javascript");
    tree.node.write("a/auth/oidc/role/s", json!({ "user_claim": "sub", "allowed_redirect_uris": script })).await;
    let other = tree.node.write("a/auth/oidc/oidc/auth_url", json!({ "role": "s", "redirect_uri": script })).await;
    let other = text(&other["auth_url"]);
    let state = other.split('&').find_map(|pair| pair.strip_prefix("state=")).expect("a state");
    tree.check("", &format!(r#"POST a/auth/oidc/oidc/callback {{"state":"{state}","code":"right"}} => 400"#)).await;

    config["namespace_in_state"] = json!(false);
    tree.node.write("a/auth/oidc/config", config).await;
    tree.check("", &format!("{begin} => 400 unauthorized redirect_uri")).await;
}

#[tokio::test]
async fn an_enforcement_holds_below_and_a_child_cannot_replace_it() {
    let tree = Tree::start().await;
    let (_, entity) = log_in(&tree, "a/x").await;
    let method = tree.ok(r#"POST a/identity/mfa/method/totp {"issuer":"us","period":3600}"#).await;
    let method = text(&method["data"]["method_id"]);
    let enforce = format!(r#"POST identity/mfa/login-enforcement/e {{"mfa_method_ids":"{method}","auth_method_types""#);
    let set_up = format!(
        r#"[a] {enforce}:"userpass"}} => 204
           [a/x] {enforce}:"ldap"}} => 204
           [b] {enforce}:"userpass"}} => 400 no MFA method
           GET a/identity/mfa/method/totp/{method} => 200 "namespace_path":"a/"
           GET a/x/identity/mfa/method/totp/{method} => 404
           POST sys/mounts/totp {{"type":"totp"}} => 204"#
    );
    tree.check(&tree.root, &set_up).await;
    for namespace in ["root", "b"] {
        tree.check(&log_in(&tree, namespace).await.0, "GET auth/token/lookup-self => 200").await;
    }
    let secret = json!({ "method_id": method, "entity_id": entity });
    let secret = tree.node.write("a/x/identity/mfa/method/totp/admin-generate", secret).await;
    tree.node.write("totp/keys/app", json!({ "url": secret["url"] })).await;
    let code = text(&tree.ok("GET totp/code/app").await["data"]["code"]);
    let login = tree.ok(r#"POST a/x/auth/up/login/ann {"password":"p"}"#).await;
    let id = text(&login["auth"]["mfa_requirement"]["mfa_request_id"]);
    let validate =
        format!(r#"POST sys/mfa/validate {{"mfa_request_id":"{id}","mfa_payload":{{"{method}":"{code}"}}}}"#);
    tree.check("", &format!("[a] {validate} => 400 invalid request ID\n[a/x] {validate} => 200 {entity}")).await;
}

#[tokio::test]
async fn a_revocation_writes_no_fence_that_the_logins_of_other_namespaces_read() {
    let tree = Tree::start().await;
    let ((revoked, _), (kept, _)) = (log_in(&tree, "a").await, log_in(&tree, "b").await);
    tree.ok("POST a/sys/leases/revoke-prefix/auth/up").await;
    assert!(tree.node.has_key_with("revocation-fence").await);
    assert!(!tree.node.has_key_with("revoke-prefix-fence").await);
    tree.check(&revoked, "GET auth/token/lookup-self => 403").await;
    tree.check(&kept, "GET auth/token/lookup-self => 200").await;
    tree.check(&tree.admin("a").await, "GET a/kv/s => 200").await;
}

#[tokio::test]
async fn no_member_from_above_passes_an_enforcement_without_its_factor() {
    let tree = Tree::start().await;
    let (ann, entity) = log_in(&tree, "root").await;
    let staff = create_group(&tree, "root", "entity", &entity, &[("kv/*", "read")]).await;
    let team = create_group(&tree, "a", "group", &staff, &[("kv/*", "read")]).await;
    let outer = text(&tree.ok(r#"POST a/identity/group {"name":"outer"}"#).await["data"]["id"]);
    let accessor = text(&tree.ok("GET sys/auth/up").await["data"]["accessor"]);
    let method = text(&tree.ok(r#"POST a/identity/mfa/method/totp {"issuer":"a"}"#).await["data"]["method_id"]);
    let path = "a/identity/mfa/login-enforcement/e";
    for (field, id, expected) in [
        ("identity_entity_ids", &entity, "400 log in above"),
        ("identity_group_ids", &staff, "400 log in above"),
        ("identity_group_ids", &team, "400 log in above"),
        ("auth_method_accessors", &accessor, "400 not of this namespace"),
        ("identity_group_ids", &outer, "204"),
    ] {
        let rule = json!({ "mfa_method_ids": method, field: id });
        tree.check(&tree.root, &format!("POST {path} {rule} => {expected}")).await;
    }
    tree.check(&ann, "GET a/kv/s => 200").await;
    tree.ok(&format!(r#"POST a/identity/group/name/outer {{"member_group_ids":"{team}"}}"#)).await;
    tree.check(&ann, "GET a/kv/s => 403 second factor\nGET a/x/kv/s => 403 second factor\nGET kv/s => 200").await;
    tree.check(&ann, r#"POST sys/capabilities-self {"paths":"a/kv/s"} => 200 ["deny"]"#).await;
    tree.ok(&format!("DELETE {path}")).await;
    tree.check(&ann, "GET a/kv/s => 200").await;
}
