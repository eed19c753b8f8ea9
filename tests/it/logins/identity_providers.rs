//! Logins by browser at services that answer like GitLab, authentik and Keycloak, directly and through a proxy.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use aws_lc_rs::encoding::{AsDer, Pkcs8V1Der};
use aws_lc_rs::rsa::{KeyPair, KeySize};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use holdfast::client::encode;
use holdfast_backend::logical::Operation::{Read, Update};
use holdfast_base::limits::Limits;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::accessor;
use super::http_proxy::Proxy;
use super::mock_services::{ReceivedRequest, serve};
use crate::support::LocalNode;

const CLIENT: &str = "my-app";

/// GitLab's secrets begin like this. The last characters change when a form encodes them.
const SECRET: &str = "gloas-0123_ab+/=";

/// The differences between the providers.
#[derive(Clone, Copy)]
struct Provider {
    name: &'static str,
    /// Path of the issuer. Its name ends as the path does.
    issuer: &'static str,
    token: &'static str,
    keys: &'static str,
    userinfo: &'static str,
    /// Whether the provider decodes the id and the secret in the header, as RFC 6749 (section 2.3.1) wants it.
    decodes: bool,
    /// The answer to a wrong id or secret.
    refusal: (u16, &'static str),
    /// Whether the groups are only in the userinfo.
    groups_apart: bool,
    /// The name of the group `staff`.
    group: &'static str,
    form_post: bool,
}

const PROVIDERS: [Provider; 3] = [
    // docs.gitlab.com/integration/openid_connect_provider; github.com/doorkeeper-gem/doorkeeper, `client_secret_basic.rb`.
    Provider {
        name: "gitlab",
        issuer: "",
        token: "/oauth/token",
        keys: "/oauth/discovery/keys",
        userinfo: "/oauth/userinfo",
        decodes: false,
        refusal: (401, "invalid_client"),
        groups_apart: true,
        group: "shop/staff",
        form_post: false,
    },
    // github.com/goauthentik/authentik, `providers/oauth2/utils.py` and `views/provider.py`.
    Provider {
        name: "authentik",
        issuer: "/application/o/vault/",
        token: "/application/o/token/",
        keys: "/application/o/vault/jwks/",
        userinfo: "/application/o/userinfo/",
        decodes: false,
        refusal: (400, "invalid_client"),
        groups_apart: false,
        group: "staff",
        form_post: false,
    },
    // github.com/keycloak/keycloak, `ClientIdAndSecretAuthenticator.java` and `OIDCWellKnownProvider.java`.
    Provider {
        name: "keycloak",
        issuer: "/realms/shop",
        token: "/realms/shop/protocol/openid-connect/token",
        keys: "/realms/shop/protocol/openid-connect/certs",
        userinfo: "/realms/shop/protocol/openid-connect/userinfo",
        decodes: true,
        refusal: (401, "unauthorized_client"),
        groups_apart: false,
        group: "/staff",
        form_post: true,
    },
];

type Query = BTreeMap<String, String>;

fn query(text: &str) -> Query {
    encode::pairs(text).into_iter().collect()
}

/// A running provider. The last login that a browser began is in `begun`.
struct Service {
    port: String,
    begun: Arc<Mutex<Query>>,
}

impl Service {
    fn start(provider: Provider, key: &EncodingKey) -> Service {
        let begun = Arc::new(Mutex::new(Query::new()));
        let (last, key) = (Arc::clone(&begun), key.clone());
        let address = serve(move |asked| {
            let answer = provider.answer(asked, &last.lock().expect("no panic"), &key);
            let (status, body) = answer.unwrap_or((404, Value::Null));
            (status, body.to_string())
        });
        Service { port: address.rsplit(':').next().expect("a port").to_string(), begun }
    }
}

impl Provider {
    fn answer(&self, asked: &ReceivedRequest, begun: &Query, key: &EncodingKey) -> Option<(u16, Value)> {
        let at = format!("http://{}", asked.header("host"));
        let issuer = format!("{at}{}", self.issuer);
        let (method, path) = asked.line.split_once(' ')?;
        match (method, path) {
            ("GET", path)
                if path == format!("{}/.well-known/openid-configuration", self.issuer.trim_end_matches('/')) =>
            {
                Some((
                    200,
                    json!({
                        "issuer": issuer,
                        "authorization_endpoint": format!("{at}/authorize"),
                        "token_endpoint": format!("{at}{}", self.token),
                        "userinfo_endpoint": format!("{at}{}", self.userinfo),
                        "jwks_uri": format!("{at}{}", self.keys),
                        "token_endpoint_auth_methods_supported": ["private_key_jwt", "client_secret_basic", "client_secret_post"],
                        "id_token_signing_alg_values_supported": ["RS256"],
                        "response_modes_supported": ["query", "fragment", "form_post"],
                    }),
                ))
            }
            ("GET", path) if path == self.keys => {
                let mut own = json!(Jwk::from_encoding_key(key, Algorithm::RS256).expect("a key"));
                (own["kid"], own["use"]) = ("sign".into(), "sig".into());
                let mut other = own.clone();
                (other["kid"], other["use"], other["alg"]) = ("encrypt".into(), "enc".into(), "RSA-OAEP".into());
                Some((200, json!({ "keys": [other, own] })))
            }
            ("POST", path) if path == self.token => Some(self.exchange(asked, begun, &issuer, key)),
            ("GET", path) if path == self.userinfo => {
                let user = json!({ "sub": "7", "nickname": "ann", "email": "ann@shop.test", "groups": [self.group] });
                Some(if asked.header("authorization") == "Bearer access" { (200, user) } else { (401, Value::Null) })
            }
            _ => None,
        }
    }

    /// Exchanges a code for tokens, if the client proves who it is and that it has begun the login.
    fn exchange(&self, asked: &ReceivedRequest, begun: &Query, issuer: &str, key: &EncodingKey) -> (u16, Value) {
        if asked.header("content-type") != "application/x-www-form-urlencoded" {
            return (400, json!({ "error": "invalid_request" }));
        }
        let form = query(&asked.body);
        if self.client(asked, &form) != Some((CLIENT.into(), SECRET.into())) {
            return (self.refusal.0, json!({ "error": self.refusal.1 }));
        }
        let verifier = form.get("code_verifier").map_or("", String::as_str);
        let is_right = form.get("grant_type").is_some_and(|kind| kind == "authorization_code")
            && form.get("code").is_some_and(|code| code == "a/code+1")
            && form.get("redirect_uri") == begun.get("redirect_uri")
            && begun.get("code_challenge") == Some(&URL_SAFE_NO_PAD.encode(Sha256::digest(verifier)));
        if !is_right {
            return (400, json!({ "error": "invalid_grant" }));
        }
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).expect("a time").as_secs();
        let mut claims = json!({
            "iss": issuer, "sub": "7", "aud": CLIENT, "azp": CLIENT, "iat": now, "exp": now + 60, "auth_time": now,
            "nonce": begun.get("nonce"), "preferred_username": "ann", "email_verified": true, "acr": "1",
        });
        if !self.groups_apart {
            claims["groups"] = json!([self.group]);
        }
        let header = Header { kid: Some("sign".into()), ..Header::new(Algorithm::RS256) };
        let token = jsonwebtoken::encode(&header, &claims, key).expect("a token");
        (200, json!({ "access_token": "access", "token_type": "Bearer", "expires_in": 60, "id_token": token }))
    }

    /// Returns the id and the secret of the client as the provider reads them.
    fn client(&self, asked: &ReceivedRequest, form: &Query) -> Option<(String, String)> {
        let Some(pair) = asked.header("authorization").strip_prefix("Basic ") else {
            return Some((form.get("client_id")?.clone(), form.get("client_secret")?.clone()));
        };
        let pair = String::from_utf8(STANDARD.decode(pair).ok()?).ok()?;
        let (id, secret) = pair.split_once(':')?;
        if !self.decodes {
            return Some((id.into(), secret.into()));
        }
        let decoded = |text: &str| encode::pairs(&format!("a={text}")).pop().map(|(_, value)| value);
        Some((decoded(id)?, decoded(secret)?))
    }
}

/// Logs in like the console, and returns the token.
async fn log_in(
    node: &LocalNode,
    provider: Provider,
    service: &Service,
) -> Result<holdfast_backend::logical::Auth, String> {
    let mount = format!("auth/{}", provider.name);
    let page = format!("https://vault.test/ui/vault/{mount}/oidc/callback");
    let begin = json!({ "role": "staff", "redirect_uri": page, "client_nonce": "mine" });
    let begun =
        node.call(Update, &format!("{mount}/oidc/auth_url"), "", begin).await.map_err(|error| error.to_string())?;
    let url = begun.data.expect("data")["auth_url"].as_str().expect("a URL").to_string();
    let sent = query(url.split_once('?').expect("a query").1);
    let mut back = json!({ "state": sent["state"], "code": "a/code+1" });
    *service.begun.lock().expect("no panic") = sent;
    let callback = format!("{mount}/oidc/callback");
    if provider.form_post {
        let answer = node.call(Update, &callback, "", back).await.expect("a page").raw.expect("a page");
        let html = String::from_utf8(answer.body.to_vec()).expect("text");
        let next = html.split("url=").nth(1).and_then(|rest| rest.split('"').next()).expect("an address");
        let next = next.replace("&amp;", "&");
        let (place, given) = next.split_once('?').expect("a query");
        assert_eq!((answer.status, place), (200, page.as_str()));
        back = json!(query(given));
    }
    back["client_nonce"] = "mine".into();
    let answer = node.call(Read, &callback, "", back).await.map_err(|error| error.to_string())?;
    answer.auth.ok_or_else(|| "no token".into())
}

#[tokio::test]
async fn people_log_in_at_gitlab_authentik_and_keycloak() {
    let pair = KeyPair::generate(KeySize::Rsa2048).expect("a key");
    let private: Pkcs8V1Der<'_> = pair.as_der().expect("its encoding");
    let private =
        format!("-----BEGIN PRIVATE KEY-----\n{}\n-----END PRIVATE KEY-----\n", STANDARD.encode(private.as_ref()));
    let key = EncodingKey::from_rsa_pem(private.as_bytes()).expect("a key");
    let proxy = Proxy::start();
    let node = LocalNode::start_with_env(&[("HTTP_PROXY", &proxy.url)], Limits::PRODUCTION).await;
    let reader = json!({"policy": "path \"secret/*\" { capabilities = [\"read\"] }"});
    node.write("sys/policies/acl/reader", reader).await;
    for provider in PROVIDERS {
        let (name, service) = (provider.name, Service::start(provider, &key));
        node.write(&format!("sys/auth/{name}"), json!({"type": "oidc"})).await;
        // The alias creates its group.
        let alias = json!({ "name": provider.group, "mount_accessor": accessor(&node, name).await });
        let group = node.write("identity/group-alias", alias).await["canonical_id"].clone();
        node.write("identity/group", json!({ "id": group, "policies": "reader" })).await;
        let outside = format!("{name}.test");
        for (host, connections) in [("127.0.0.1", 0), (outside.as_str(), 1)] {
            let configure = async |secret: &str| {
                let config = json!({
                    "oidc_discovery_url": format!("http://{host}:{}{}", service.port, provider.issuer),
                    "oidc_client_id": CLIENT, "oidc_client_secret": secret,
                    "oidc_response_mode": if provider.form_post { "form_post" } else { "query" },
                });
                node.write(&format!("auth/{name}/config"), config).await;
            };
            configure(SECRET).await;
            let role = json!({
                "user_claim": "preferred_username", "groups_claim": "groups", "bound_claims": {"email_verified": true},
                "claim_mappings": {"email": "email"}, "oidc_scopes": "profile,email",
                "allowed_redirect_uris": format!("https://vault.test/ui/vault/auth/{name}/oidc/callback"),
            });
            node.write(&format!("auth/{name}/role/staff"), role).await;
            let login =
                log_in(&node, provider, &service).await.unwrap_or_else(|error| panic!("{name} {host}: {error}"));
            assert_eq!(login.metadata["email"], "ann@shop.test");
            let shown =
                node.call(Read, "auth/token/lookup-self", &login.client_token, json!({})).await.unwrap().data.unwrap();
            assert_eq!(shown["identity_policies"], json!(["reader"]), "{name} {host}");
            assert_eq!(shown["display_name"], format!("{name}-ann"));
            assert!(proxy.connections_to(host) >= connections, "{name} {host}");
            configure("wrong").await;
            let refused = log_in(&node, provider, &service).await.unwrap_err();
            assert!(refused.contains(provider.refusal.1), "{name}: {refused}");
        }
        assert_eq!(proxy.connections_to("127.0.0.1"), 0);
        if provider.form_post {
            assert_no_link_to_script(&node, &format!("auth/{name}")).await;
        }
    }
}

async fn assert_no_link_to_script(node: &LocalNode, mount: &str) {
    let script = format!("javascript://vault.test/ui/vault/{mount}/oidc/callback");
    node.write(&format!("{mount}/role/script"), json!({ "user_claim": "sub", "allowed_redirect_uris": script })).await;
    let begun =
        node.write(&format!("{mount}/oidc/auth_url"), json!({ "role": "script", "redirect_uri": script })).await;
    let sent = query(begun["auth_url"].as_str().expect("a URL").split_once('?').expect("a query").1);
    let back = json!({ "state": sent["state"], "code": "any" });
    let answer = node.call(Update, &format!("{mount}/oidc/callback"), "", back).await.expect("an answer");
    assert_eq!(answer.raw.expect("a page").status, 400);
}
