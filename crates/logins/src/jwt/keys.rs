//! The keys that verify tokens: those in the configuration, or those fetched from the issuer, which stay in memory for
//! a while.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use http::StatusCode;
use jsonwebtoken::DecodingKey;
use jsonwebtoken::jwk::JwkSet;
use serde_json::{Value, json};

use super::config::{Config, JwksPair};
use crate::http_client;
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::{ExternalContext, MountCache, jws};
use holdfast_base::runtime::UnixTime;
use holdfast_outbound::Http;

/// Name of the fetched keys in the mount's memory.
pub(super) const KEPT: &str = "jwks";

/// Field of the answer that contains the question, next to the keys.
pub(super) const ASKED: &str = "asked";

/// Keys are fetched again after this time, so that a key that the issuer withdrew does not stay trusted.
const FRESH: Duration = Duration::from_secs(3600);

/// Minimum time between two fetches that tokens with an unknown key cause, since anybody can send such tokens.
const PAUSE: Duration = Duration::from_secs(10);

/// How long keys are used while the issuer does not answer. Otherwise an outage of the issuer would end all logins.
const OLDEST: Duration = Duration::from_secs(24 * 3600);

/// Time between two attempts while the issuer does not answer. The login that makes the attempt waits for it.
const RETRY: Duration = Duration::from_secs(60);

/// Marks the question of a login, which can go on with earlier keys.
const OF_LOGIN: &str = "login";

/// Name of the reason for a failed fetch in the answer. If the answer also has keys, only those of one of several issuers
/// are missing.
const FAILED: &str = "failed";

pub(super) struct FetchedKeys {
    pub keys: JwkSet,
    /// Why the keys of one of several issuers are missing.
    pub missing: Option<String>,
    fetched_at: UnixTime,
    /// Time of the last attempt to fetch newer keys, in nanoseconds since 1970.
    last_attempt: AtomicI64,
    /// The question that was asked. After a change of the configuration the question is another one.
    query: Value,
}

/// Algorithms of signatures with a public key. Algorithms with a shared secret are missing on purpose: an attacker
/// could sign with the public key as the secret.
pub(super) const ALGORITHMS: [&str; 10] =
    ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", jws::ES512, "EdDSA"];

/// Whether the configuration allows the algorithm.
pub(super) fn is_algorithm_allowed(config: &Config, algorithm: &str) -> bool {
    let allowed = &config.jwt_supported_algs;
    ALGORITHMS.contains(&algorithm) && (allowed.is_empty() || allowed.iter().any(|allowed| allowed == algorithm))
}

/// The RSA, EC or Ed25519 key in a PEM text.
pub(super) fn parse_pem_key(pem: &str) -> std::result::Result<DecodingKey, jsonwebtoken::errors::Error> {
    let pem = pem.as_bytes();
    DecodingKey::from_rsa_pem(pem).or_else(|_| DecodingKey::from_ec_pem(pem)).or_else(|_| DecodingKey::from_ed_pem(pem))
}

/// The question for [`fetch`]; `None` if the configuration contains the keys.
pub(super) fn build_query(config: &Config) -> Option<Value> {
    let source = |pair: &JwksPair| json!({ "url": pair.jwks_url, "ca": pair.jwks_ca_pem });
    if !config.jwks_pairs.is_empty() {
        return Some(json!({ "sources": config.jwks_pairs.iter().map(source).collect::<Vec<_>>() }));
    }
    match (config.jwks_url.as_str(), config.oidc_discovery_url.as_str()) {
        ("", "") => None,
        ("", issuer) => Some(json!({ "issuer": issuer, "ca": config.oidc_discovery_ca_pem })),
        (url, _) => Some(json!({ "url": url, "ca": config.jwks_ca_pem })),
    }
}

/// The keys in memory; `None` if they must be fetched for a token with this key id.
pub(super) fn cached_keys(
    kept: &MountCache,
    question: &Value,
    kid: Option<&str>,
    now: UnixTime,
) -> Option<Arc<FetchedKeys>> {
    let fetched = kept.get::<FetchedKeys>(KEPT).filter(|fetched| fetched.query == *question)?;
    let age = now.abs_diff(fetched.fetched_at);
    let knows = kid.is_none_or(|kid| kid.is_empty() || fetched.keys.find(kid).is_some());
    let is_away = now.abs_diff(UnixTime(fetched.last_attempt.load(Ordering::Relaxed))) < RETRY;
    let fresh = if fetched.missing.is_some() { RETRY } else { FRESH };
    (age < PAUSE || knows && (age < fresh || is_away && age < OLDEST)).then_some(fetched)
}

/// The question of a login for keys.
pub(super) fn mark_as_login_query(mut question: Value) -> Value {
    question[OF_LOGIN] = true.into();
    question
}

/// The reason in the answer to [`mark_as_login_query`] why there are no newer keys.
pub(super) fn error_from_fetch(reply: &Value, question: &Value) -> Option<Error> {
    let reason = reply[FAILED].as_str().filter(|_| reply[ASKED] == *question)?;
    Some(Error::Unavailable(reason.to_string()))
}

/// Keeps the answer of [`fetch`] in memory.
pub(super) fn cache_keys(kept: &MountCache, reply: &Value, now: UnixTime) -> Result<Arc<FetchedKeys>> {
    let keys = serde_json::from_value(reply.clone());
    let keys = keys.map_err(|error| Error::Internal(format!("cannot read the fetched keys: {error}")))?;
    let missing = reply[FAILED].as_str().map(String::from);
    let fetched = FetchedKeys {
        keys,
        missing,
        fetched_at: now,
        last_attempt: AtomicI64::new(now.0),
        query: reply[ASKED].clone(),
    };
    let fetched = Arc::new(fetched);
    keep_if_room(kept, KEPT, Arc::clone(&fetched), estimate_memory(reply));
    Ok(fetched)
}

/// Without room in the tenant's memory, each login fetches the keys.
fn keep_if_room<T: Send + Sync + 'static>(kept: &MountCache, name: &str, keys: Arc<T>, bytes: usize) {
    match kept.reserve(name, bytes) {
        Ok(()) => kept.put(name, keys),
        Err(_) => kept.forget(name),
    }
}

fn estimate_memory(value: &Value) -> usize {
    let text = value.to_string();
    holdfast_base::text::json::estimate_memory(text.as_bytes()).unwrap_or(0).max(text.len())
}

/// An HTTP client for the issuer. It trusts the CA in the question, if there is one.
pub(super) fn build_http_client(question: &Value, outside: &ExternalContext<'_>) -> Http {
    let ca = question["ca"].as_str().filter(|pem| !pem.is_empty());
    http_client::client(outside, ca.map(|pem| pem.as_bytes().to_vec()))
}

/// Returns the issuer, and the query with its `?`. Entra needs `?appid=` for an application with its own signing key.
pub(super) fn split_discovery_url(url: &str) -> (&str, &str) {
    let (issuer, query) = url.split_at(url.find('?').unwrap_or(url.len()));
    (issuer.trim_end_matches('/'), query)
}

/// The configuration of an OpenID issuer.
pub(super) async fn fetch_discovery_document(http: &Http, issuer: &str) -> Result<Value> {
    // The configuration has the URL as the client wrote it, since tools such as Terraform compare both.
    let (issuer, query) = split_discovery_url(issuer);
    let found = fetch_json(http, &format!("{issuer}/.well-known/openid-configuration{query}")).await?;
    // Otherwise, an issuer could make this server trust the keys of another issuer.
    match found["issuer"].as_str().map(|name| name.trim_end_matches('/')) == Some(issuer) {
        true => Ok(found),
        false => Err(Error::invalid("the issuer's configuration names another issuer")),
    }
}

/// Fetches the issuer's keys. If the issuer is away at a login, and there are earlier keys, the answer has only the reason.
pub(super) async fn fetch(question: &Value, outside: ExternalContext<'_>) -> Result<Value> {
    let mut question = question.clone();
    let is_login = question.as_object_mut().and_then(|question| question.remove(OF_LOGIN)).is_some();
    let known = outside.kept.get::<FetchedKeys>(KEPT).filter(|known| is_login && known.query == question);
    let (kept, mount) = (outside.kept, outside.mount);
    if let Some(known) = &known {
        // Other logins do not wait for this attempt.
        known.last_attempt.store(outside.now.0, Ordering::Relaxed);
    }
    let found = match question["sources"].as_array() {
        Some(sources) => fetch_from_sources(sources, outside, is_login).await,
        None => fetch_key_set(&question, &build_http_client(&question, &outside)).await.map(|keys| (keys, None)),
    };
    let found = found.map(|(keys, missing)| json!({ "keys": keys, FAILED: missing, ASKED: question }));
    match (found, known) {
        (Err(error @ Error::Unavailable(_)), Some(_)) => {
            tracing::warn!(
                mount,
                %error,
                "cannot fetch the keys of the issuer, will retry: logins with its last keys go on for a day"
            );
            Ok(json!({ FAILED: error.to_string(), ASKED: question }))
        }
        (found, known) => {
            // The issuer has answered that it has no such keys any more.
            if found.is_err() && known.is_some() {
                kept.forget(KEPT);
            }
            found
        }
    }
}

/// Returns the keys at a URL for a token with this key id: those in memory, or else new ones. For other auth methods, which
/// check a token while they ask their service.
pub(super) async fn current_keys(
    url: &str,
    key_id: Option<&str>,
    outside: &mut ExternalContext<'_>,
) -> Result<Arc<FetchedKeys>> {
    let (question, kept, now) = (json!({ "url": url }), outside.kept, outside.now);
    if let Some(known) = cached_keys(kept, &question, key_id, now) {
        return Ok(known);
    }
    let context = ExternalContext { data: &mut *outside.data, ..*outside };
    let reply = fetch(&mark_as_login_query(question.clone()), context).await?;
    match error_from_fetch(&reply, &question) {
        Some(error) => cached_keys(kept, &question, key_id, now).ok_or(error),
        None => cache_keys(kept, &reply, now),
    }
}

/// The last keys of each of several issuers by URL, with the time of the fetch.
struct KeysBySource(BTreeMap<String, (UnixTime, Vec<Value>)>);

/// Name of [`KeysBySource`] in the mount's memory.
const OF_SOURCES: &str = "jwks of sources";

/// The keys of several issuers. At a login, the outage of one issuer must not end the logins of the others: its last keys are
/// used for a day. If there are none, also returns why.
async fn fetch_from_sources(
    sources: &[Value],
    outside: ExternalContext<'_>,
    is_login: bool,
) -> Result<(Vec<Value>, Option<String>)> {
    let clients: Vec<Http> = sources.iter().map(|source| build_http_client(source, &outside)).collect();
    let (kept, now, mount) = (outside.kept, outside.now, outside.mount);
    let found = join_all(sources.iter().zip(&clients).map(|(source, http)| fetch_key_set(source, http))).await;
    let before = kept.get::<KeysBySource>(OF_SOURCES);
    let (mut known, mut failed, mut missing) = (BTreeMap::new(), None, None);
    for (source, found) in sources.iter().zip(found) {
        let url = source["url"].as_str().unwrap_or_default();
        match found {
            Ok(keys) => drop(known.insert(url.to_string(), (now, keys))),
            Err(error) if !is_login => return Err(error),
            Err(error) => {
                tracing::warn!(mount, %error, "cannot fetch the keys of an issuer, will retry: tokens of other issuers log in");
                let is_away = matches!(error, Error::Unavailable(_));
                let last = before.as_ref().and_then(|before| before.0.get(url));
                let last = last.filter(|(at, _)| is_away && now.abs_diff(*at) < OLDEST);
                if is_away && last.is_none() {
                    missing = Some(error.to_string());
                }
                known.extend(last.map(|last| (url.to_string(), last.clone())));
                failed = Some(error);
            }
        }
    }
    let keys: Vec<Value> = known.values().flat_map(|(_, keys)| keys).cloned().collect();
    keep_if_room(kept, OF_SOURCES, Arc::new(KeysBySource(known)), keys.iter().map(estimate_memory).sum());
    match failed.filter(|_| keys.is_empty()) {
        Some(error) => Err(error),
        None => Ok((keys, missing)),
    }
}

/// The keys of an issuer without those that this server cannot use.
async fn fetch_key_set(question: &Value, http: &Http) -> Result<Vec<Value>> {
    let url = match question["url"].as_str() {
        Some(url) => url.to_string(),
        None => {
            let found = fetch_discovery_document(http, question["issuer"].as_str().unwrap_or_default()).await?;
            let url = found["jwks_uri"].as_str();
            url.ok_or_else(|| Error::invalid("the issuer's configuration has no jwks_uri"))?.to_string()
        }
    };
    match retain_usable_keys(fetch_json(http, &url).await?)["keys"].take() {
        Value::Array(keys) if keys.is_empty() => {
            Err(Error::invalid(format!("{url} has no key that this server can use")))
        }
        Value::Array(keys) => Ok(keys),
        _ => Err(Error::invalid(format!("{url} returned no JWK set"))),
    }
}

/// A JWK set without the keys that this server cannot read.
pub(super) fn retain_usable_keys(mut found: Value) -> Value {
    if let Some(keys) = found["keys"].as_array_mut() {
        keys.retain(|key| serde_json::from_value::<jsonwebtoken::jwk::Jwk>(key.clone()).is_ok());
    }
    found
}

/// Fetches JSON.
///
/// # Errors
/// [`Error::Unavailable`] only if the service is away or busy, so that a later attempt may succeed.
pub(crate) async fn fetch_json(http: &Http, url: &str) -> Result<Value> {
    let answer = http.fetch(url).await;
    let answer = answer.map_err(|error| Error::Unavailable(format!("error fetching keys from {url}: {error}")))?;
    if !answer.status.is_success() {
        let reason = format!("error fetching keys: {url} returned status {}", answer.status);
        return Err(match is_outage(answer.status) {
            true => Error::Unavailable(reason),
            false => Error::invalid(reason),
        });
    }
    // A proxy may answer an outage with a page and status 200.
    serde_json::from_slice(&answer.body).map_err(|_| Error::Unavailable(format!("{url} returned no JSON")))
}

/// Whether a service with this answer is away or busy, so that a later attempt may succeed.
pub(crate) fn is_outage(status: StatusCode) -> bool {
    status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS
}
