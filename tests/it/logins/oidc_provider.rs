//! Holdfast as an OpenID Connect provider: users log in to other programs with it.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use holdfast_backend::logical::Operation::{self, Read, Update};
use jsonwebtoken::jwk::JwkSet;
use jsonwebtoken::{Algorithm, DecodingKey, Validation, decode, decode_header};
use serde_json::{Value, json};

use super::{enabled, log_in};
use crate::support::LocalNode;

const PROVIDER: &str = "identity/oidc/provider/default";

/// Returns status and body of an answer without Vault's usual envelope.
async fn ask(node: &LocalNode, operation: Operation, path: &str, token: &str, data: Value) -> (u16, Value) {
    let answer = node.call(operation, &format!("{PROVIDER}/{path}"), token, data).await.expect("an answer");
    let raw = answer.raw.expect("a body of its own");
    (raw.status, serde_json::from_slice(&raw.body).expect("JSON"))
}

#[tokio::test]
async fn a_program_gets_the_identity_of_its_user() {
    let node = enabled("userpass").await;
    node.write("auth/userpass/users/ann", json!({"password": "sesame"})).await;
    let ann = log_in(&node, "auth/userpass/login/ann", json!({"password": "sesame"})).await.unwrap();
    let template = "{\"who\": {{identity.entity.id}}}";
    node.write("identity/oidc/scope/profile", json!({ "template": template })).await;
    node.write("identity/oidc/provider/default", json!({"scopes_supported": "profile"})).await;
    node.write("identity/oidc/key/k", json!({"algorithm": "ES256", "allowed_client_ids": "*"})).await;
    let redirect = "https://app.test/back";
    let app = json!({"key": "k", "redirect_uris": redirect, "id_token_ttl": "1h"});
    node.write("identity/oidc/client/app", app).await;
    let client = node.call(Read, "identity/oidc/client/app", &node.root, json!({})).await.unwrap().data.unwrap();
    let (id, secret) = (client["client_id"].as_str().unwrap(), client["client_secret"].as_str().unwrap());

    let wish = json!({"client_id": id, "redirect_uri": redirect, "response_type": "code", "scope": "openid profile other",
                      "state": "s", "nonce": "n"});
    let authorize = async |wish: &Value| ask(&node, Read, "authorize", &ann.client_token, wish.clone()).await;
    assert_eq!(authorize(&wish).await.1["error"], "access_denied", "no user is assigned yet");
    node.write("identity/oidc/client/app", json!({"assignments": "allow_all"})).await;
    for (field, value, error) in [
        ("client_id", "x", "invalid_client_id"),
        ("redirect_uri", "https://app.test/elsewhere", "invalid_redirect_uri"),
        ("response_type", "token", "unsupported_response_type"),
        ("scope", "profile", "invalid_request"),
    ] {
        let mut wrong = wish.clone();
        wrong[field] = value.into();
        let (status, answer) = authorize(&wrong).await;
        assert_eq!((status, answer["error"].as_str()), (400, Some(error)));
    }
    let (status, granted) = authorize(&wish).await;
    assert_eq!((status, &granted["state"]), (200, &json!("s")));

    let exchange = async |secret: &str| {
        let data = json!({"grant_type": "authorization_code", "code": granted["code"], "redirect_uri": redirect,
                          "client_id": id, "client_secret": secret});
        ask(&node, Update, "token", "", data).await
    };
    // A client with the code but without the secret is refused, and the code stays valid.
    let (status, answer) = exchange("x").await;
    assert_eq!((status, answer["error"].as_str()), (401, Some("invalid_client")));
    let (status, tokens) = exchange(secret).await;
    assert_eq!((status, tokens["token_type"].as_str()), (200, Some("Bearer")));
    let (status, answer) = exchange(secret).await;
    assert_eq!((status, answer["error"].as_str()), (400, Some("invalid_grant")), "a code can be used once");

    let token = tokens["id_token"].as_str().unwrap();
    let keys: JwkSet = serde_json::from_value(ask(&node, Read, ".well-known/keys", "", json!({})).await.1).unwrap();
    let key = keys.find(&decode_header(token).unwrap().kid.unwrap()).expect("a published key");
    let mut validation = Validation::new(Algorithm::ES256);
    validation.set_audience(&[id]);
    let claims = decode::<Value>(token.as_bytes(), &DecodingKey::from_jwk(key).unwrap(), &validation).unwrap().claims;
    assert_eq!(
        (&claims["sub"], &claims["nonce"], &claims["who"]),
        (&json!(ann.entity_id), &json!("n"), &claims["sub"])
    );
    let discovery = ask(&node, Read, ".well-known/openid-configuration", "", json!({})).await.1;
    assert_eq!(claims["iss"], discovery["issuer"]);

    let read_userinfo = async |token: &Value| ask(&node, Read, "userinfo", token.as_str().unwrap(), json!({})).await;
    assert_eq!(
        read_userinfo(&tokens["access_token"]).await,
        (200, json!({"sub": ann.entity_id, "who": ann.entity_id}))
    );
    assert_eq!(read_userinfo(&tokens["id_token"]).await.0, 401, "an id token is no access token");
    let mut altered = URL_SAFE_NO_PAD.decode(tokens["access_token"].as_str().unwrap()).unwrap();
    altered.push(b' ');
    assert_eq!(read_userinfo(&json!(URL_SAFE_NO_PAD.encode(altered))).await.0, 401);
    node.write(&format!("identity/entity/id/{}", ann.entity_id), json!({"disabled": true})).await;
    assert_eq!(read_userinfo(&tokens["access_token"]).await.0, 401);
}

/// A program without a secret uses a challenge, so that no other program can use its code.
#[tokio::test]
async fn a_public_client_proves_itself_by_its_challenge() {
    let node = enabled("userpass").await;
    node.write("auth/userpass/users/ann", json!({"password": "sesame"})).await;
    let ann = log_in(&node, "auth/userpass/login/ann", json!({"password": "sesame"})).await.unwrap();
    // The program may listen on any free port (RFC 8252, section 7.3).
    let (allowed, redirect) = ("http://127.0.0.1/back", "http://127.0.0.1:8251/back");
    node.write("identity/oidc/key/k", json!({"algorithm": "ES256", "allowed_client_ids": "*"})).await;
    let app = json!({"key": "k", "client_type": "public", "redirect_uris": allowed, "assignments": "allow_all"});
    node.write("identity/oidc/client/app", app).await;
    let client = node.call(Read, "identity/oidc/client/app", &node.root, json!({})).await.unwrap().data.unwrap();
    assert!(!client.contains_key("client_secret"));
    let mut wish =
        json!({"client_id": client["client_id"], "redirect_uri": redirect, "response_type": "code", "scope": "openid"});
    assert_eq!(ask(&node, Update, "authorize", &ann.client_token, wish.clone()).await.1["error"], "invalid_request");
    // The example of RFC 7636, appendix B.
    wish["code_challenge"] = "E9Melhoa2OwvFrEMTJguCHaoeK1t8URWbuGJSstw-cM".into();
    wish["code_challenge_method"] = "S256".into();
    for (verifier, status) in [("x", 400), ("", 400), ("dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk", 200)] {
        let code = ask(&node, Update, "authorize", &ann.client_token, wish.clone()).await.1["code"].clone();
        let data = json!({"grant_type": "authorization_code", "code": code, "redirect_uri": redirect,
                          "client_id": client["client_id"], "code_verifier": verifier});
        assert_eq!(ask(&node, Update, "token", "", data).await.0, status, "{verifier:?}");
    }
}

#[tokio::test]
async fn a_code_ends_with_the_token_that_asked_for_it() {
    let (node, redirect) = (enabled("userpass").await, "https://app.test/back");
    node.write("identity/oidc/key/k", json!({"algorithm": "ES256", "allowed_client_ids": "*"})).await;
    node.write("identity/oidc/client/app", json!({"key": "k", "redirect_uris": redirect, "assignments": "allow_all"}))
        .await;
    let client = node.call(Read, "identity/oidc/client/app", &node.root, json!({})).await.unwrap().data.unwrap();
    // The last use of a token is no revocation.
    for (uses, is_revoked, status) in [(0, true, 400), (0, false, 200), (1, false, 200)] {
        node.write("auth/userpass/users/ann", json!({"password": "sesame", "token_num_uses": uses})).await;
        let ann = log_in(&node, "auth/userpass/login/ann", json!({"password": "sesame"})).await.unwrap();
        let wish = json!({"client_id": client["client_id"], "redirect_uri": redirect, "response_type": "code", "scope": "openid"});
        let code = ask(&node, Update, "authorize", &ann.client_token, wish).await.1["code"].clone();
        if is_revoked {
            node.write("auth/token/revoke", json!({"token": ann.client_token})).await;
        }
        let data = json!({"grant_type": "authorization_code", "code": code, "redirect_uri": redirect,
                          "client_id": client["client_id"], "client_secret": client["client_secret"]});
        assert_eq!(ask(&node, Update, "token", "", data).await.0, status, "{uses} uses, revoked: {is_revoked}");
    }
}
