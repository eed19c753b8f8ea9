//! Identity tokens, the OIDC provider, certificates and passwords that a namespace issues.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};

use super::groups::{create_group, log_in};
use super::tree::{ALL, Tree, text};

fn claims(token: &Value) -> Value {
    let payload = URL_SAFE_NO_PAD.decode(text(token).split('.').nth(1).expect("a payload")).expect("base64");
    serde_json::from_slice(&payload).expect("JSON")
}

#[tokio::test]
async fn an_issuer_has_the_address_the_keys_and_the_entities_of_its_namespace() {
    let tree = Tree::start().await;
    let ((own, entity), (above, upper_entity)) = (log_in(&tree, "a").await, log_in(&tree, "root").await);
    create_group(&tree, "a", "entity", &format!("{entity},{upper_entity}"), &[("*", ALL)]).await;
    let (provider, back) = ("identity/oidc/provider/default", "http://app.test/");
    let set_up = format!(
        r#"POST a/identity/oidc/key/k {{"algorithm":"ES256","allowed_client_ids":"*"}} => 204
           POST a/identity/oidc/role/r {{"key":"k"}} => 204
           POST a/identity/oidc/client/c {{"key":"k","assignments":"allow_all","redirect_uris":"{back}"}} => 204
           GET a/identity/oidc/.well-known/keys => 200 ES256
           GET identity/oidc/.well-known/keys => 200 "keys":[]
           POST sys/namespaces/%C3%BC => 200
           GET %C3%BC/{provider}/.well-known/openid-configuration => 200 /ui/vault/%C3%BC/{provider}/authorize"#
    );
    tree.check(&tree.root, &set_up).await;
    let signed = tree.send(&own, "[a] GET identity/oidc/token/r").await.1["data"]["token"].take();
    let introspect = format!(r#"POST identity/oidc/introspect {{"token":{signed}}}"#);
    tree.check(&tree.root, &format!("[a] {introspect} => 200 true\n[b] {introspect} => 200 false")).await;

    let client = tree.ok("GET a/identity/oidc/client/c").await["data"].take();
    let wish =
        json!({ "client_id": client["client_id"], "redirect_uri": back, "response_type": "code", "scope": "openid" });
    let authorize = format!("POST a/{provider}/authorize {wish}");
    for line in [authorize.as_str(), "GET a/identity/oidc/token/r"] {
        tree.check(&above, &format!("{line} => 400 another namespace")).await;
    }
    let (_, granted) = tree.send(&own, &authorize).await;
    let exchange = json!({
        "client_id": client["client_id"], "client_secret": client["client_secret"], "redirect_uri": back,
        "grant_type": "authorization_code", "code": granted["code"],
    });
    tree.check("", &format!("POST b/{provider}/token {exchange} => 401")).await;
    let (_, tokens) = tree.send("", &format!("POST a/{provider}/token {exchange}")).await;
    let userinfo = format!("GET a/{provider}/userinfo => 200 {entity}\nGET {provider}/userinfo => 401");
    tree.check(&text(&tokens["access_token"]), &userinfo).await;

    let id = tree.ok("GET sys/namespaces/a").await["data"]["id"].take();
    for (claims, issuer) in [(claims(&signed), "identity/oidc"), (claims(&tokens["id_token"]), provider)] {
        assert!(text(&claims["iss"]).ends_with(&format!("/v1/a/{issuer}")) && claims["namespace"] == id, "{claims}");
    }
}

#[tokio::test]
async fn acme_and_revocation_lists_need_no_header() {
    let tree = Tree::start().await;
    let set_up = r#"[a] POST sys/mounts/pki {"type":"pki"} => 204
                    [a] POST pki/root/generate/internal {"common_name":"ca","key_type":"ec"} => 200
                    [a] POST pki/config/cluster {"path":"https://vault.test/v1/a/pki"} => 200
                    [a] POST pki/config/acme {"enabled":true,"default_directory_policy":"sign-verbatim"} => 200"#;
    tree.check(&tree.root, set_up).await;
    let lines = "GET a/pki/acme/directory => 200 https://vault.test/v1/a/pki/acme/new-order
                 GET a/pki/acme/new-nonce => 204
                 GET a/pki/crl => 200
                 GET a/pki/ca => 200";
    tree.check("", lines).await;
}

#[tokio::test]
async fn a_password_policy_belongs_to_one_namespace() {
    let tree = Tree::start().await;
    for (namespace, charset) in [("root", "01"), ("a", "xy")] {
        let policy = json!({ "policy": format!("length = 20\nrule \"charset\" {{ charset = {charset:?} }}") });
        tree.ok(&format!("[{namespace}] POST sys/policies/password/p {policy}")).await;
    }
    for (namespace, charset) in [("root", "01"), ("a", "xy")] {
        let made = tree.ok(&format!("[{namespace}] GET sys/policies/password/p/generate")).await;
        assert!(text(&made["data"]["password"]).chars().all(|letter| charset.contains(letter)), "{made}");
    }
    tree.check(&tree.root, "GET a/x/sys/policies/password/p/generate => 404\nLIST b/sys/policies/password => 404")
        .await;
}
