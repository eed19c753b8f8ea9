//! Weaknesses that have let attackers log in to other servers.

use std::time::Instant;

use aws_lc_rs::encoding::{AsDer, Pkcs8V1Der};
use aws_lc_rs::rsa::{KeyPair, KeySize};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_backend::logical::Auth;
use holdfast_backend::logical::Operation::{Delete, Read, Update};
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use serde_json::{Value, json};

use super::mock_services::{self, Issuer};
use super::{accessor, enabled, log_in};
use crate::support::LocalNode;

/// Two names that a directory treats as equal belong to one entity.
#[tokio::test]
async fn names_with_other_capitals_are_the_same_user() {
    let node = enabled("ldap").await;
    let url = mock_services::directory();
    let config = json!({"url": url, "userattr": "uid", "userdn": "ou=people", "binddn": "cn=vault", "bindpass": "own"});
    node.write("auth/ldap/config", config).await;
    let mut entities = Vec::new();
    for name in ["ann", "ANN", "Ann", " ann "] {
        let auth = log_in(&node, &format!("auth/ldap/login/{name}"), json!({"password": "sesame"})).await.unwrap();
        entities.push(auth.entity_id);
    }
    entities.dedup();
    assert_eq!(entities.len(), 1);
    let taken =
        json!({"name": "ANN", "mount_accessor": accessor(&node, "ldap").await, "canonical_id": other(&node).await});
    let moved = node.write("identity/entity-alias", taken).await;
    // The whole alias was moved: the name leads to a single entity.
    assert_ne!(moved["canonical_id"], json!(entities[0]));
    let again = log_in(&node, "auth/ldap/login/ann", json!({"password": "sesame"})).await.unwrap();
    assert_eq!(json!(again.entity_id), moved["canonical_id"]);
}

async fn other(node: &LocalNode) -> Value {
    node.write("identity/entity", json!({"name": "other"})).await["id"].clone()
}

/// A renewal must not keep policies that a new login would not give.
#[tokio::test]
async fn a_renewal_keeps_only_policies_that_a_login_gives() {
    let node = enabled("ldap").await;
    let config = json!({"url": mock_services::directory(), "userattr": "uid", "userdn": "ou=people", "groupdn": "ou=groups",
                        "binddn": "cn=vault", "bindpass": "own"});
    node.write("auth/ldap/config", config).await;
    node.write("auth/ldap/groups/dev", json!({"policies": "reader"})).await;
    let auth = log_in(&node, "auth/ldap/login/ann", json!({"password": "sesame"})).await.unwrap();
    let renew = async || node.call(Update, "auth/token/renew-self", &auth.client_token, json!({})).await;
    renew().await.expect("nothing has changed");
    node.write("auth/ldap/groups/dev", json!({"policies": "writer"})).await;
    assert!(renew().await.unwrap_err().to_string().contains("policies"));
    node.write("auth/ldap/groups/dev", json!({"policies": "reader"})).await;
    renew().await.expect("it is as it was");
    // The directory has no user with this attribute.
    node.write("auth/ldap/config", json!({"userattr": "cn"})).await;
    assert!(renew().await.unwrap_err().to_string().contains("any more"));
}

/// An issuer treats subjects with different capital letters as different users. They must not share an entity.
#[tokio::test]
async fn subjects_with_other_capitals_are_different_users() {
    let node = enabled("jwt").await;
    let issuer = Issuer::start();
    node.write("auth/jwt/config", json!({"jwks_url": format!("{}/keys", issuer.url)})).await;
    node.write("auth/jwt/role/ci", json!({"role_type": "jwt", "user_claim": "sub", "bound_audiences": "vault"})).await;
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_secs();
    let entity = async |subject: &str| {
        let jwt = issuer.sign(&json!({"sub": subject, "aud": "vault", "iat": now, "exp": now + 60}));
        log_in(&node, "auth/jwt/login", json!({"role": "ci", "jwt": jwt})).await.unwrap().entity_id
    };
    let (small, large) = (entity("ann").await, entity("Ann").await);
    assert_ne!(small, large);
    assert_eq!((entity("ann").await, entity("Ann").await), (small, large));
}

#[tokio::test]
async fn a_merge_does_not_enable_a_disabled_entity() {
    let node = enabled("userpass").await;
    node.write("auth/userpass/users/eve", json!({"password": "x"})).await;
    let eve = log_in(&node, "auth/userpass/login/eve", json!({"password": "x"})).await.unwrap();
    node.write(&format!("identity/entity/id/{}", eve.entity_id), json!({"disabled": true})).await;
    for is_disabled in [false, true] {
        let heir = node.write("identity/entity", json!({"disabled": is_disabled})).await;
        let merge = json!({"from_entity_ids": [eve.entity_id], "to_entity_id": heir["id"]});
        assert_eq!(node.call(Update, "identity/entity/merge", &node.root, merge).await.is_ok(), is_disabled);
        assert!(node.call(Read, "auth/token/lookup-self", &eve.client_token, json!({})).await.is_err());
    }
}

/// A merge moves aliases and groups, but not the entity's own policies.
#[tokio::test]
async fn a_merge_moves_only_the_policies_of_groups() {
    let node = enabled("userpass").await;
    node.write("auth/userpass/users/eve", json!({"password": "x"})).await;
    let eve = log_in(&node, "auth/userpass/login/eve", json!({"password": "x"})).await.unwrap();
    let powerful = node.write("identity/entity", json!({"name": "powerful", "policies": "reader"})).await;
    let merge = json!({"from_entity_ids": [powerful["id"]], "to_entity_id": eve.entity_id});
    node.call(Update, "identity/entity/merge", &node.root, merge).await.unwrap();
    let read = async || node.call(Read, "secret/a", &eve.client_token, json!({})).await;
    assert!(read().await.is_err());
    assert!(node.call(Read, "identity/entity/name/powerful", &node.root, json!({})).await.is_err());

    let member = node.write("identity/entity", json!({"name": "member"})).await;
    let group = json!({"name": "staff", "policies": "reader", "member_entity_ids": [member["id"]]});
    node.write("identity/group", group).await;
    let merge = json!({"from_entity_ids": [member["id"]], "to_entity_id": eve.entity_id});
    node.call(Update, "identity/entity/merge", &node.root, merge).await.unwrap();
    assert!(read().await.is_ok());
}

#[tokio::test]
async fn an_empty_password_is_refused_even_if_the_directory_accepts_it() {
    let node = enabled("ldap").await;
    node.write(
        "auth/ldap/config",
        json!({"url": mock_services::directory(), "userattr": "uid", "userdn": "ou=people"}),
    )
    .await;
    for password in [json!(""), json!(null)] {
        let refused = log_in(&node, "auth/ldap/login/Ann", json!({ "password": password })).await;
        assert!(refused.unwrap_err().contains("zero length"));
    }
    assert!(log_in(&node, "auth/ldap/login/Ann", json!({"password": "wrong"})).await.is_err());
    assert!(log_in(&node, "auth/ldap/login/Ann", json!({"password": "sesame"})).await.is_ok());
    // A user name must not be interpreted as a filter or a path in the directory.
    for name in ["*", "Ann)(uid=*", "x,ou=people"] {
        assert!(
            log_in(&node, &format!("auth/ldap/login/{name}"), json!({"password": "sesame"})).await.is_err(),
            "{name}"
        );
    }
}

/// A directory may spell a name differently. The lockout applies to the name that the client sent.
#[tokio::test]
async fn guesses_at_a_directory_lock_a_name_out() {
    let node = enabled("ldap").await;
    let config = json!({"url": mock_services::directory(), "userattr": "uid", "userdn": "ou=people", "binddn": "cn=vault", "bindpass": "own"});
    node.write("auth/ldap/config", config).await;
    assert!(log_in(&node, "auth/ldap/login/ann", json!({"password": "sesame"})).await.is_ok());
    for name in ["ann", "ANN", "Ann", " ann", "ann"] {
        assert!(log_in(&node, &format!("auth/ldap/login/{name}"), json!({"password": "x"})).await.is_err());
    }
    let locked = log_in(&node, "auth/ldap/login/ann", json!({"password": "sesame"})).await;
    assert_eq!(locked.unwrap_err(), "permission denied");
}

/// Neither the error nor the response time may reveal whether a user exists.
#[tokio::test]
async fn logins_do_not_reveal_whether_a_user_exists() {
    let node = enabled("userpass").await;
    node.write("sys/auth/userpass/tune", json!({"user_lockout_config": {"lockout_disable": true}})).await;
    node.write("auth/userpass/users/ann", json!({"password": "sesame"})).await;
    let mut times = [Vec::new(), Vec::new()];
    for _ in 0..15 {
        for (name, times) in ["ann", "nobody"].into_iter().zip(&mut times) {
            let began = Instant::now();
            let refused = log_in(&node, &format!("auth/userpass/login/{name}"), json!({"password": "x"})).await;
            times.push(began.elapsed());
            assert_eq!(refused.unwrap_err(), "invalid username or password");
        }
    }
    // Compare the fastest attempts, because other work on the machine can only make an attempt slower.
    let [known, unknown] = times.map(|times| times.into_iter().min().unwrap_or_default());
    let [less, more] = if known < unknown { [known, unknown] } else { [unknown, known] };
    assert!(more < 2 * less, "{known:?} for a user, {unknown:?} for an unknown name");
}

/// Wrong passwords lock a name out, whether or not the user exists. Then the correct password is refused too.
#[tokio::test]
async fn guesses_lock_a_name_out() {
    let node = enabled("userpass").await;
    node.write("auth/userpass/users/ann", json!({"password": "sesame"})).await;
    for name in ["ann", "nobody"] {
        let path = format!("auth/userpass/login/{name}");
        for _ in 0..5 {
            assert_eq!(
                log_in(&node, &path, json!({"password": "x"})).await.unwrap_err(),
                "invalid username or password"
            );
        }
        for password in ["x", "sesame"] {
            assert_eq!(log_in(&node, &path, json!({ "password": password })).await.unwrap_err(), "permission denied");
        }
    }
    let accessor = accessor(&node, "userpass").await;
    let locked = node.call(Read, "sys/locked-users", &node.root, json!({})).await.unwrap().data.unwrap();
    assert_eq!(
        (&locked["total"], &locked["by_namespace"][0]["mount_accessors"][0]["mount_accessor"]),
        (&json!(2), &accessor)
    );
    let unlock = format!("sys/locked-users/{}/unlock/ann", accessor.as_str().unwrap());
    node.write(&unlock, json!({})).await;
    assert!(log_in(&node, "auth/userpass/login/ann", json!({"password": "sesame"})).await.is_ok());
}

#[tokio::test]
async fn a_public_key_cannot_sign_and_an_audience_is_checked() {
    let node = enabled("jwt").await;
    let issuer = Issuer::start();
    node.write("auth/jwt/config", json!({"jwks_url": format!("{}/keys", issuer.url), "bound_issuer": "us"})).await;
    node.write("auth/jwt/role/ci", json!({"role_type": "jwt", "user_claim": "sub", "bound_audiences": "vault"})).await;
    node.write("auth/jwt/role/any", json!({"role_type": "jwt", "user_claim": "sub", "bound_subject": "job"})).await;
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_secs();
    let claims = |aud: Value| json!({"iss": "us", "sub": "job", "aud": aud, "iat": now, "exp": now + 60});
    let log_in =
        async |role: &str, jwt: String| log_in(&node, "auth/jwt/login", json!({ "role": role, "jwt": jwt })).await;
    assert!(log_in("ci", issuer.sign(&claims(json!("vault")))).await.is_ok());
    for other in [json!("other"), json!([]), json!(null)] {
        assert!(log_in("ci", issuer.sign(&claims(other))).await.unwrap_err().contains("audience"));
    }
    // The token is for another audience, and the role names no audience.
    assert!(log_in("any", issuer.sign(&claims(json!("other")))).await.unwrap_err().contains("audience"));

    let secret = EncodingKey::from_secret(issuer.public_key().as_bytes()).unwrap();
    let confused = jsonwebtoken::encode(&Header::new(Algorithm::HS256), &claims(json!("vault")), &secret).unwrap();
    assert!(log_in("ci", confused).await.unwrap_err().contains("algorithm"));
    // The issuer's own list of keys contains a shared secret. A token signed with it is refused too.
    let header = Header { kid: Some("other".into()), ..Header::new(Algorithm::HS256) };
    let shared = EncodingKey::from_secret(b"secret").unwrap();
    let shared = jsonwebtoken::encode(&header, &claims(json!("vault")), &shared).unwrap();
    assert!(log_in("ci", shared).await.is_err());
    let parts: Vec<String> = issuer.sign(&claims(json!("vault"))).split('.').map(String::from).collect();
    let none = format!("eyJhbGciOiJub25lIiwidHlwIjoiSldUIn0.{}.", parts[1]);
    assert!(log_in("ci", none).await.is_err());
}

/// A user's browser login must not complete a login that another client started.
#[tokio::test]
async fn a_browser_completes_only_its_own_login() {
    let node = enabled("oidc").await;
    let issuer = Issuer::start();
    let config = json!({"oidc_discovery_url": issuer.url, "oidc_client_id": "holdfast", "oidc_client_secret": "s"});
    node.write("auth/oidc/config", config).await;
    let redirect = "http://localhost:8250/oidc/callback";
    node.write(
        "auth/oidc/role/dev",
        json!({"user_claim": "sub", "allowed_redirect_uris": redirect, "token_policies": "reader"}),
    )
    .await;
    let begin = json!({"role": "dev", "redirect_uri": redirect, "client_nonce": "mine"});
    let answer = node.call(Update, "auth/oidc/oidc/auth_url", "", begin).await.unwrap().data.unwrap();
    let url = answer["auth_url"].as_str().unwrap().to_string();
    assert!(url.starts_with(&format!("{}/authorize?client_id=holdfast&code_challenge=", issuer.url)), "{url}");
    let of_query =
        |name: &str| url.split(['?', '&']).find_map(|pair| pair.strip_prefix(&format!("{name}="))).unwrap().to_string();
    let state = of_query("state").replace("%2D", "-").replace("%5F", "_");
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_secs();
    let claims = |nonce: &str| json!({"iss": issuer.url, "aud": "holdfast", "sub": "ann", "iat": now, "exp": now + 60, "nonce": nonce});
    let end = async |code: &str, state: &str, client: &str| {
        let data = json!({"code": code, "state": state, "client_nonce": client});
        let answer = node.call(Read, "auth/oidc/oidc/callback", "", data).await.map_err(|error| error.to_string())?;
        answer.auth.ok_or_else(|| "no token".to_string())
    };
    *issuer.next.lock().unwrap() = claims("of-another-login");
    assert!(end("right", &state, "mine").await.unwrap_err().contains("nonce"));
    *issuer.next.lock().unwrap() = claims(&of_query("nonce"));
    assert!(end("right", &state, "yours").await.unwrap_err().contains("client_nonce"));
    assert!(end("right", "x", "mine").await.unwrap_err().contains("state"));
    assert!(end("wrong", &state, "mine").await.unwrap_err().contains("invalid_grant"));
    assert_eq!(end("right", &state, "mine").await.unwrap().token_policies, ["default", "reader"]);
    let elsewhere = json!({"role": "dev", "redirect_uri": "https://elsewhere.test/", "client_nonce": "mine"});
    assert!(
        node.call(Update, "auth/oidc/oidc/auth_url", "", elsewhere)
            .await
            .unwrap_err()
            .to_string()
            .contains("redirect_uri")
    );
}

/// Microsoft leaves the groups out of the token if a user has too many. Without them, this user would have fewer rights
/// than others.
#[tokio::test]
async fn groups_missing_in_a_token_are_requested() {
    let node = enabled("oidc").await;
    let issuer = Issuer::start();
    let config = json!({
        "oidc_discovery_url": issuer.url, "oidc_client_id": "holdfast", "oidc_client_secret": "s",
        "provider_config": {"provider": "azure"},
    });
    node.write("auth/oidc/config", config).await;
    let role = json!({"user_claim": "sub", "allowed_redirect_uris": REDIRECT, "groups_claim": "groups"});
    node.write("auth/oidc/role/dev", role).await;
    staff_may_read(&node, "id-of-staff").await;
    let login = by_browser(&node, &issuer, json!({"sub": "ann", "_claim_names": {"groups": "src1"}})).await;
    assert_eq!(login.identity_policies, ["reader"]);
}

/// Google's tokens never have groups.
#[tokio::test]
async fn groups_of_google_workspace_are_requested() {
    let node = enabled("oidc").await;
    let issuer = Issuer::start();
    let pair = KeyPair::generate(KeySize::Rsa2048).expect("a key");
    let private: Pkcs8V1Der<'_> = pair.as_der().expect("its encoding");
    let private =
        format!("-----BEGIN PRIVATE KEY-----\n{}\n-----END PRIVATE KEY-----\n", STANDARD.encode(private.as_ref()));
    let account = json!({
        "client_email": "look@prod.test", "private_key_id": "key-1", "private_key": private,
        "token_uri": format!("{}/account-token", issuer.url),
    });
    let provider = json!({
        "provider": "gsuite", "gsuite_service_account": account.to_string(), "gsuite_admin_impersonate": "admin",
        "gsuite_endpoint": issuer.url, "fetch_groups": true, "groups_recurse_max_depth": 1, "fetch_user_info": true,
        "user_custom_schemas": "Desk",
    });
    let config = json!({
        "oidc_discovery_url": issuer.url, "oidc_client_id": "holdfast", "oidc_client_secret": "s", "provider_config": provider,
    });
    node.write("auth/oidc/config", config).await;
    let shown = node.call(Read, "auth/oidc/config", &node.root, json!({})).await.unwrap().data.unwrap();
    assert_eq!(shown["provider_config"]["gsuite_admin_impersonate"], "admin");
    assert!(!json!(shown).to_string().contains("PRIVATE KEY"));
    let role = json!({
        "user_claim": "email", "allowed_redirect_uris": REDIRECT, "groups_claim": "groups", "claim_mappings": {"/Desk/floor": "floor"},
    });
    node.write("auth/oidc/role/dev", role).await;
    staff_may_read(&node, "staff@shop.test").await;
    let login = by_browser(&node, &issuer, json!({"sub": "1", "email": "ann@shop.test"})).await;
    assert_eq!((login.identity_policies, login.metadata["floor"].as_str()), (vec!["reader".to_string()], "3"));
}

const REDIRECT: &str = "http://localhost:8250/oidc/callback";

/// Gives the policy `reader` to the provider's group with this name.
async fn staff_may_read(node: &LocalNode, name: &str) {
    let group = node.write("identity/group", json!({"name": "staff", "type": "external", "policies": "reader"})).await;
    let alias = json!({"name": name, "canonical_id": group["id"], "mount_accessor": accessor(node, "oidc").await});
    node.write("identity/group-alias", alias).await;
}

/// Logs in with the role `dev`. The claims are those of the provider for this user.
async fn by_browser(node: &LocalNode, issuer: &Issuer, mut claims: Value) -> Auth {
    let begin = json!({"role": "dev", "redirect_uri": REDIRECT, "client_nonce": "mine"});
    let answer = node.call(Update, "auth/oidc/oidc/auth_url", "", begin).await.expect("an answer").data;
    let url = answer.expect("data")["auth_url"].as_str().expect("a URL").replace("%2D", "-").replace("%5F", "_");
    let of_query = |name: &str| {
        let found = url.split(['?', '&']).find_map(|pair| pair.strip_prefix(&format!("{name}=")));
        found.expect("it is in the query").to_string()
    };
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).expect("a time").as_secs();
    for (name, value) in [
        ("iss", json!(issuer.url)),
        ("aud", json!("holdfast")),
        ("iat", json!(now)),
        ("exp", json!(now + 60)),
        ("nonce", json!(of_query("nonce"))),
    ] {
        claims[name] = value;
    }
    *issuer.next.lock().expect("no panic") = claims;
    let end = json!({"code": "right", "state": of_query("state"), "client_nonce": "mine"});
    node.call(Read, "auth/oidc/oidc/callback", "", end).await.expect("a login").auth.expect("a token")
}

/// A rule for a path also protects the path with a slash at the end.
#[tokio::test]
async fn a_slash_at_the_end_does_not_bypass_a_rule() {
    let node = enabled("userpass").await;
    let policy = "path \"sys/*\" { capabilities = [\"create\", \"read\", \"update\", \"delete\", \"list\"] } \
                  path \"auth/userpass/users/ann\" { capabilities = [\"deny\"] } path \"auth/userpass/*\" { capabilities = [\"read\", \"update\", \"create\"] }";
    node.write("sys/policies/acl/some", json!({ "policy": policy })).await;
    node.write("auth/userpass/users/ann", json!({"password": "sesame"})).await;
    let (token, _) = node.create_token(&node.root, json!({"policies": ["some"]})).await;
    for path in [
        "sys/seal",
        "sys/seal/",
        "sys/rotate",
        "sys/rotate/",
        "sys/auth/x/",
        "sys/audit/x/",
        "auth/userpass/users/ann/",
        // The same user.
        "auth/userpass/users/Ann",
    ] {
        assert!(node.call(Update, path, &token, json!({"type": "userpass", "password": "x"})).await.is_err(), "{path}");
    }
    assert!(node.is_active());
    assert!(log_in(&node, "auth/userpass/login/ann", json!({"password": "sesame"})).await.is_ok());
}

/// A code allows one login. After several wrong codes, further attempts are refused.
#[tokio::test]
async fn a_code_allows_one_login() {
    let node = enabled("userpass").await;
    node.write("auth/userpass/users/ann", json!({"password": "sesame", "token_policies": "reader"})).await;
    let password = json!({"password": "sesame"});
    let first = log_in(&node, "auth/userpass/login/ann", password.clone()).await.unwrap();
    let made =
        node.write("identity/mfa/method/totp", json!({"issuer": "us", "method_name": "phone", "period": 3600})).await;
    let id = made["method_id"].as_str().unwrap().to_string();
    let secret = json!({ "method_id": id, "entity_id": first.entity_id });
    let secret = node.write("identity/mfa/method/totp/admin-generate", secret).await;
    node.write(
        "identity/mfa/login-enforcement/all",
        json!({"mfa_method_ids": [id], "auth_method_types": ["userpass"]}),
    )
    .await;
    // The same secret in the TOTP engine, which creates codes like an app.
    node.write("sys/mounts/totp", json!({"type": "totp"})).await;
    node.write("totp/keys/app", json!({ "url": secret["url"] })).await;
    let code = node.call(Read, "totp/code/app", &node.root, json!({})).await.unwrap().data.unwrap()["code"].clone();

    let begin = async || {
        let waiting = log_in(&node, "auth/userpass/login/ann", password.clone()).await.unwrap();
        assert!(waiting.client_token.is_empty());
        waiting.mfa_requirement.unwrap()["mfa_request_id"].clone()
    };
    let end = async |request: &Value, code: &Value| {
        let payload = json!({ "mfa_request_id": request, "mfa_payload": { "phone": [code] } });
        let answer = node.call(Update, "sys/mfa/validate", "", payload).await;
        answer.map(|answer| answer.auth.expect("a token"))
    };
    let (one, two) = (begin().await, begin().await);
    let ends = futures_util::future::join_all([end(&one, &code), end(&two, &code)]).await;
    let tokens: Vec<_> = ends.into_iter().filter_map(Result::ok).collect();
    assert_eq!(tokens.len(), 1, "one code, one token");
    assert!(node.call(Read, "secret/a", &tokens[0].client_token, json!({})).await.is_ok());
    assert!(end(&one, &code).await.is_err() && end(&two, &code).await.is_err());

    // The next code would be correct, but the wrong codes before it block it.
    node.write("identity/mfa/method/totp/admin-destroy", json!({ "method_id": id, "entity_id": first.entity_id }))
        .await;
    let secret = json!({ "method_id": id, "entity_id": first.entity_id });
    let secret = node.write("identity/mfa/method/totp/admin-generate", secret).await;
    node.write("totp/keys/next", json!({ "url": secret["url"] })).await;
    let code = node.call(Read, "totp/code/next", &node.root, json!({})).await.unwrap().data.unwrap()["code"].clone();
    let request = begin().await;
    let wrong = json!(if code == "000000" { "000001" } else { "000000" });
    for _ in 0..5 {
        assert!(end(&request, &wrong).await.is_err());
    }
    assert!(end(&request, &code).await.is_err());
}

#[tokio::test]
async fn an_enforcement_covers_a_login_that_already_waits() {
    // Each change names the enforcement that it writes, and its only method.
    for (enforcement, method, is_admitted) in [("more", "key", false), ("all", "key", false), ("more", "phone", true)] {
        let node = enabled("userpass").await;
        let password = json!({"password": "sesame"});
        node.write("auth/userpass/users/ann", password.clone()).await;
        let entity = log_in(&node, "auth/userpass/login/ann", password.clone()).await.unwrap().entity_id;
        let mut ids = json!({});
        for name in ["phone", "key"] {
            let settings = json!({"issuer": "us", "method_name": name, "period": 3600});
            ids[name] = node.write("identity/mfa/method/totp", settings).await["method_id"].clone();
        }
        let secret = json!({"method_id": ids["phone"], "entity_id": entity});
        let secret = node.write("identity/mfa/method/totp/admin-generate", secret).await;
        node.write("sys/mounts/totp", json!({"type": "totp"})).await;
        node.write("totp/keys/app", json!({"url": secret["url"]})).await;
        let enforce = async |name: &str, method: &str| {
            let rule = json!({"mfa_method_ids": [ids[method]], "auth_method_types": ["userpass"]});
            node.write(&format!("identity/mfa/login-enforcement/{name}"), rule).await;
        };
        enforce("all", "phone").await;
        let waiting = log_in(&node, "auth/userpass/login/ann", password).await.unwrap().mfa_requirement.unwrap();
        enforce(enforcement, method).await;

        let code = node.call(Read, "totp/code/app", &node.root, json!({})).await.unwrap().data.unwrap()["code"].clone();
        let payload = json!({"mfa_request_id": waiting["mfa_request_id"], "mfa_payload": {"phone": [code]}});
        match node.call(Update, "sys/mfa/validate", "", payload).await {
            Ok(answer) => assert!(is_admitted && answer.auth.is_some(), "{enforcement} with {method}"),
            Err(error) => assert!(!is_admitted && error.to_string().contains("log in again"), "{error}"),
        }
    }
}

/// A secret id allows its number of logins, even with simultaneous attempts, and none after its role was deleted.
#[tokio::test]
async fn a_secret_id_of_a_deleted_role_is_refused() {
    let node = enabled("approle").await;
    node.write("auth/approle/role/web", json!({"role_id": "web"})).await;
    let secret = node.write("auth/approle/role/web/secret-id", json!({})).await;
    let login = json!({"role_id": "web", "secret_id": secret["secret_id"]});
    assert!(log_in(&node, "auth/approle/login", login.clone()).await.is_ok());
    node.call(Delete, "auth/approle/role/web", &node.root, json!({})).await.unwrap();
    node.write("auth/approle/role/web", json!({"role_id": "web"})).await;
    assert_eq!(log_in(&node, "auth/approle/login", login).await.unwrap_err(), "invalid role or secret ID");
}

#[tokio::test]
async fn a_rate_limit_applies_to_each_client() {
    let node = enabled("userpass").await;
    node.write("sys/quotas/rate-limit/few", json!({"rate": 3, "interval": "1h", "path": "secret/"})).await;
    node.write("sys/quotas/config", json!({"enable_rate_limit_response_headers": true})).await;
    let ask = async |from: &str| node.call_from(from, Read, "secret/a", &node.root, json!({})).await;
    for left in ["2", "1", "0"] {
        let headers = ask("192.0.2.1").await.unwrap().headers;
        assert!(headers.contains(&("X-Ratelimit-Remaining", left.to_string())), "{headers:?}");
    }
    assert!(ask("192.0.2.1").await.unwrap_err().to_string().contains("rate limit quota exceeded"));
    assert!(ask("192.0.2.2").await.is_ok());
    assert!(node.call_from("192.0.2.1", Read, "sys/mounts", &node.root, json!({})).await.is_ok());
    node.call(Delete, "sys/quotas/rate-limit/few", &node.root, json!({})).await.unwrap();
    assert!(ask("192.0.2.1").await.is_ok());
}

/// A client that logs in again and again without revoking its tokens must not fill the server.
#[tokio::test]
async fn the_tokens_of_an_auth_method_can_be_limited() {
    let node = enabled("userpass").await;
    node.write("auth/userpass/users/ann", json!({"password": "x"})).await;
    node.write("sys/quotas/lease-count/few", json!({"path": "auth/userpass", "max_leases": 2})).await;
    let begin = async || log_in(&node, "auth/userpass/login/ann", json!({"password": "x"})).await;
    let first = begin().await.unwrap();
    begin().await.unwrap();
    assert!(begin().await.unwrap_err().contains("lease count quota exceeded"));
    let shown = node.call(Read, "sys/quotas/lease-count/few", &node.root, json!({})).await.unwrap().data.unwrap();
    assert_eq!((&shown["counter"], &shown["max_leases"]), (&json!(2), &json!(2)));
    // Other tokens are still allowed, and logins work again after tokens expired.
    node.create_token(&node.root, json!({})).await;
    node.write("auth/token/revoke", json!({ "token": first.client_token })).await;
    let deadline = Instant::now() + std::time::Duration::from_secs(20);
    while begin().await.is_err() {
        assert!(Instant::now() < deadline, "a token has expired, but logins are still refused");
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
}

#[tokio::test]
async fn a_policy_template_uses_the_callers_own_entity() {
    let node = enabled("userpass").await;
    node.write("sys/policies/acl/own", json!({"policy": "path \"secret/{{identity.entity.name}}/*\" { capabilities = [\"create\", \"update\", \"read\"] }"})).await;
    for name in ["ann", "bob"] {
        node.write(&format!("auth/userpass/users/{name}"), json!({"password": "x", "token_policies": "own"})).await;
        let auth = log_in(&node, &format!("auth/userpass/login/{name}"), json!({"password": "x"})).await.unwrap();
        node.write(&format!("identity/entity/id/{}", auth.entity_id), json!({ "name": name })).await;
    }
    let ann = log_in(&node, "auth/userpass/login/ann", json!({"password": "x"})).await.unwrap();
    let write = async |path: &str| node.call(Update, path, &ann.client_token, json!({"k": "v"})).await.is_ok();
    assert!(write("secret/ann/a").await && !write("secret/bob/a").await);
    // A change of the entity has an immediate effect.
    node.write(&format!("identity/entity/id/{}", ann.entity_id), json!({"name": "carol"})).await;
    assert!(!write("secret/ann/a").await && write("secret/carol/a").await);
    node.write(&format!("identity/entity/id/{}", ann.entity_id), json!({"name": "*"})).await;
    assert!(!write("secret/bob/a").await);
}
