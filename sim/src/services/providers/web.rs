//! The providers that speak HTTP: an OpenID issuer, Kubernetes, GitHub, Google, Azure, AWS, and a CA's distribution point.
//! A user's opaque token is the user's name. Below `accounts/`, the same server stands in for any service with a REST API for
//! its users. Below `consul/`, `nomad/` and `cluster/` it has the tokens and objects that the engines of these services create.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use holdfast_base::runtime::{Clock, Stream, UnixTime};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::{Method, Request, Response};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};

use super::keys::{FixedKey, USERS, crl_pem};
use super::{ProviderState, URL, aws, cloud_keys, delay_answer, draw_throttling};
use crate::services::accounts::Accounts;

pub(super) async fn serve_connection(stream: Stream, accounts: Accounts, clock: Clock) {
    let service = hyper::service::service_fn(move |request| handle_request(accounts.clone(), clock.now(), request));
    let mut connection = hyper::server::conn::http1::Builder::new();
    let _ = connection.auto_date_header(false).serve_connection(TokioIo::new(stream), service).await;
}

async fn handle_request(
    accounts: Accounts,
    now: UnixTime,
    request: Request<Incoming>,
) -> io::Result<Response<Full<Bytes>>> {
    let (head, body) = request.into_parts();
    let body = body.collect().await.map_err(io::Error::other)?.to_bytes();
    let body = String::from_utf8_lossy(&body);
    let authorization = head.headers.get("authorization").and_then(|value| value.to_str().ok()).unwrap_or_default();
    let path: Vec<&str> = head.uri.path().split('/').skip(1).collect();
    if let Some(target) = head.uri.path().strip_prefix("/redirect/") {
        let redirect = Response::builder().status(302).header("location", format!("http://{target}"));
        return redirect.body(Full::new(Bytes::new())).map_err(io::Error::other);
    }
    let (status, text) = match (path.as_slice(), draw_throttling(&accounts)?) {
        ([""], true) => aws::error_response(400, "Throttling"),
        (["github", ..], true) => (403, json!({ "message": "API rate limit exceeded" }).to_string()),
        (_, true) => (429, "{}".to_string()),
        ([""], false) => aws::answer(&accounts, authorization, &parse_form(&body), now),
        (["accounts", path @ ..], false) => answer_for_accounts(&accounts, &head.method, path),
        (["consul", "v1", "acl", path @ ..], false) => answer_consul(&accounts, &head.method, path, &body),
        (["nomad", "v1", "acl", path @ ..], false) => answer_nomad(&accounts, &head.method, path, &body),
        (["cluster", path @ ..], false) => answer_cluster(&accounts, &head.method, path, &body),
        // The first user's certificate is revoked once the owner of the list has left.
        (["crl", owner], false) => {
            let revoked = if accounts.providers().has_user(owner) { "nobody" } else { USERS[0] };
            (200, crl_pem(&[revoked], now.seconds(), Duration::from_secs(10)))
        }
        (path, false) => {
            let token = authorization.trim_start_matches("Bearer ");
            let answer = match path {
                ["v1", "projects", _, "serviceAccounts", user, "keys", rest @ ..] => {
                    cloud_keys::answer_google(&accounts, &head.method, user, rest, token, now)
                }
                [_, "oauth2", "v2.0", "token"] => cloud_keys::issue_azure_token(&accounts, &body, now),
                ["v1.0", .., action] => cloud_keys::answer_graph(&accounts, token, action, &body, now),
                _ => answer_json(&accounts.providers(), path, token, &body, now),
            };
            answer.map_or_else(|status| (status, "{}".to_string()), |body| (200, body.to_string()))
        }
    };
    delay_answer(&accounts).await?;
    Response::builder().status(status).body(Full::new(Bytes::from(text))).map_err(io::Error::other)
}

/// A path that ends with `users/NAME` is an account. Each other `PUT`, such as that of a permission, succeeds.
fn answer_for_accounts(accounts: &Accounts, method: &Method, path: &[&str]) -> (u16, String) {
    match (method.as_str(), path) {
        ("GET", [.., "users", name]) => return (200, json!({ "name": name }).to_string()),
        ("PUT", [.., "users", name]) => accounts.create(name, ""),
        ("DELETE", [.., "users", name]) => accounts.remove(name),
        ("PUT", _) => {}
        _ => return (404, String::new()),
    }
    (204, String::new())
}

fn live_names(accounts: &Accounts) -> Vec<String> {
    accounts.all().into_iter().filter(|account| account.removed_ns.is_none()).map(|account| account.name).collect()
}

/// A token is an account with the name of its accessor.
fn answer_consul(accounts: &Accounts, method: &Method, path: &[&str], body: &str) -> (u16, String) {
    let request: Value = serde_json::from_str(body).unwrap_or_default();
    match (method.as_str(), path) {
        ("PUT", ["token"]) => {
            let accessor = request["AccessorID"].as_str().unwrap_or_default();
            accounts.create(accessor, "");
            (200, json!({ "AccessorID": accessor, "SecretID": format!("secret-1-{accessor}") }).to_string())
        }
        ("GET", ["token", "self"]) => (200, json!({ "AccessorID": "management" }).to_string()),
        ("DELETE", ["token", accessor]) if live_names(accounts).contains(&accessor.to_string()) => {
            accounts.remove(accessor);
            (200, "true".to_string())
        }
        ("DELETE", ["token", _]) => (404, "Cannot find token to delete".to_string()),
        _ => (404, String::new()),
    }
}

/// A token is an account. Its accessor is its name in Base64. The list ignores filters, as that of an older Nomad does.
fn answer_nomad(accounts: &Accounts, method: &Method, path: &[&str], body: &str) -> (u16, String) {
    let request: Value = serde_json::from_str(body).unwrap_or_default();
    let describe = |name: &str| {
        let accessor = URL_SAFE_NO_PAD.encode(name);
        json!({ "Name": name, "AccessorID": accessor, "SecretID": format!("secret-1-{accessor}") })
    };
    let names = live_names(accounts);
    match (method.as_str(), path) {
        ("PUT", ["token"]) => {
            let name = request["Name"].as_str().unwrap_or_default();
            accounts.create(name, "");
            (200, describe(name).to_string())
        }
        ("GET", ["tokens"]) => (200, Value::Array(names.iter().map(|name| describe(name)).collect()).to_string()),
        ("DELETE", ["token", accessor]) => match names.iter().find(|name| URL_SAFE_NO_PAD.encode(name) == *accessor) {
            Some(name) => {
                accounts.remove(name);
                (200, String::new())
            }
            None => (400, "Cannot delete nonexistent tokens".to_string()),
        },
        _ => (404, String::new()),
    }
}

/// The API server of Kubernetes. Each service account, role and binding is an account with the name of its path.
fn answer_cluster(accounts: &Accounts, method: &Method, path: &[&str], body: &str) -> (u16, String) {
    let request: Value = serde_json::from_str(body).unwrap_or_default();
    let (whole, names) = (path.join("/"), live_names(accounts));
    let (status, answer): (u16, Value) = match (method.as_str(), path) {
        ("GET", ["api", "v1", "namespaces", name]) => (200, json!({ "metadata": { "labels": { "team": name } } })),
        ("POST", [.., "serviceaccounts", name, "token"]) => {
            (201, json!({ "spec": request["spec"], "status": { "token": format!("token-1-{name}") } }))
        }
        ("POST", _) => {
            let object = format!("{whole}/{}", request["metadata"]["name"].as_str().unwrap_or_default());
            if names.contains(&object) {
                return (409, json!({ "kind": "Status", "message": "already exists" }).to_string());
            }
            accounts.create(&object, "");
            (201, json!({ "metadata": { "uid": object } }))
        }
        ("DELETE", [.., name]) => {
            accounts.remove(&whole);
            let status = if names.contains(&whole) { 200 } else { 404 };
            (status, json!({ "kind": "Status", "details": { "name": name } }))
        }
        _ => (404, json!({})),
    };
    (status, answer.to_string())
}

/// The load's names need no percent-encoding.
pub(super) fn parse_form(body: &str) -> BTreeMap<&str, &str> {
    body.split('&').filter_map(|pair| pair.split_once('=')).collect()
}

fn answer_json(state: &ProviderState, path: &[&str], token: &str, body: &str, now: UnixTime) -> Result<Value, u16> {
    let organization = json!({ "login": token, "id": if token.ends_with(USERS[0]) { 1 } else { 2 } });
    Ok(match path {
        [.., "openid-configuration"] => json!({
            "issuer": URL,
            "jwks_uri": format!("{URL}/certs"),
            "authorization_endpoint": format!("{URL}/authorize"),
            "token_endpoint": format!("{URL}/token"),
        }),
        [.., "certs"] => {
            let mut key = FixedKey::Trusted.jwk();
            key["kid"] = "key".into();
            json!({ "keys": [key] })
        }
        // A code has the user and the nonce of the login.
        ["token"] => {
            let (user, nonce) =
                parse_form(body).get("code").copied().and_then(|code| code.split_once('.')).ok_or(400_u16)?;
            let claims = json!({
                "iss": URL, "aud": "client", "sub": user, "nonce": nonce, "iat": now.seconds(), "exp": now.seconds() + 300,
            });
            json!({ "id_token": FixedKey::Trusted.sign_jwt(&claims) })
        }
        [.., "tokenreviews"] => {
            let review: Value = serde_json::from_str(body).map_err(|_| 400_u16)?;
            let (user, audiences) =
                (review["spec"]["token"].as_str().unwrap_or_default(), &review["spec"]["audiences"]);
            let is_valid = state.has_user(user) && (audiences.is_null() || audiences[0] == user);
            let account = json!({ "username": format!("system:serviceaccount:{user}:{user}"), "uid": user });
            json!({ "status": { "authenticated": is_valid, "audiences": [user], "user": account } })
        }
        ["api", "v1", "namespaces", name] => json!({ "metadata": { "labels": { "team": name, "stage": "test" } } }),
        ["github", ..] if !state.has_user(token) => return Err(401),
        ["github", "user"] => json!({ "login": token }),
        ["github", "user", "orgs"] => json!([organization]),
        ["github", "user", "teams"] => json!([
            { "name": "staff", "slug": "staff", "organization": organization },
            { "name": "strangers", "slug": "strangers", "organization": { "id": 3 } },
        ]),
        ["computeMetadata", ..] => json!({ "access_token": "server", "expires_in": 3600, "token_type": "Bearer" }),
        [.., "serviceAccounts", user] => {
            json!({ "uniqueId": user, "email": user, "projectId": user, "disabled": !state.has_user(user) })
        }
        _ => return Err(404),
    })
}
