//! Forwards requests through the agent to the server.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{self, HeaderName};
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use hyper::body::Incoming;

use super::agent_api::{agent_endpoint, error_response};
use super::body::{ProxyBody, buffer_body, chain_body};
use super::cache::{CachedResponse, Entry};
use super::redaction::{redact_token, returns_token};
use super::renewable::Renewable;
use super::request::{Digest, ProxyRequest, RevocationTarget, header_namespace};
use super::single_flight::FlightGuard;
use super::static_secrets::Lookup;
use super::{Proxy, SharedCache};
use crate::client::forward::{Passed, PassedAnswer, PassedBody, TransportError};
use holdfast_base::limits::agent as limits;
use holdfast_base::secret::Secret;
use holdfast_config::agent::{AgentListener, UseToken};
use holdfast_config::listener::ServedPaths;

impl Proxy {
    /// Answers a request from a listener, or, without `options`, from the agent itself.
    pub(super) async fn handle_request(
        self: &Arc<Self>,
        options: Option<&AgentListener>,
        request: http::Request<Incoming>,
    ) -> Response<ProxyBody> {
        let Some(options) = options else { return self.forward_request(request, true).await };
        let path = request.uri().path();
        let only_metrics = options.listener.serves == ServedPaths::OnlyMetrics;
        if only_metrics && agent_endpoint(path) != Some("metrics") {
            return error_response(StatusCode::NOT_FOUND, "this listener only serves /agent/v1/metrics");
        }
        let marked = request.headers().get(REQUEST).is_some_and(|value| value == "true");
        if options.listener.require_request_header && !only_metrics && !marked {
            return error_response(StatusCode::PRECONDITION_FAILED, "missing \"X-Vault-Request\" header");
        }
        if agent_endpoint(path).is_some() {
            return self.serve_agent_api(options, request).await;
        }
        let answer = self.forward_request(request, false).await;
        let counter = match answer.status().as_u16() {
            502 if answer.extensions().get::<ServerUnreachable>().is_some() => &self.metrics.error,
            400.. => &self.metrics.client_error,
            _ => &self.metrics.success,
        };
        counter.increment();
        answer
    }

    async fn forward_request(self: &Arc<Self>, request: http::Request<Incoming>, is_own: bool) -> Response<ProxyBody> {
        let (head, body) = request.into_parts();
        let target = head.uri.path_and_query().map_or("/", |target| target.as_str()).to_string();
        let (mut headers, is_subscription) = (head.headers, target.contains("/sys/events/subscribe/"));
        if is_subscription && headers.contains_key(header::UPGRADE) {
            let advice = "the agent forwards no WebSocket: connect to the server, or read the events without Upgrade";
            return error_response(StatusCode::BAD_REQUEST, advice);
        }
        remove_hop_headers(&mut headers);
        if !is_own {
            self.prepend_namespace(&mut headers);
        }
        let is_lent = !is_own && self.lends_token(&headers);
        let lacks_token = is_lent && !self.add_agent_token(&mut headers, &target).await;
        let token = token_from_headers(&headers);
        let login = self
            .current_login()
            .filter(|login| token.as_ref().is_some_and(|token| token.constant_time_eq(login.token.danger_expose())));
        let hidden = token_from_headers(&headers).filter(|_| is_lent && returns_token(&target));
        if hidden.is_some() {
            if headers.get_all(WRAP_TTL).iter().any(|ttl| !ttl.is_empty()) {
                let reason = "a wrapped response would reveal the agent's token: send no X-Vault-Wrap-TTL";
                return error_response(StatusCode::BAD_REQUEST, reason);
            }
            headers.remove(header::ACCEPT_ENCODING);
        }
        let answer = match buffer_body(body).await {
            Err(error) => return error_response(StatusCode::BAD_REQUEST, &format!("failed to read the body: {error}")),
            Ok((first, Some(rest))) => {
                let asked = ProxyRequest { method: head.method, target, headers, token, body: Bytes::new() };
                let request = Passed { body: PassedBody::Parts(chain_body(first, rest)), ..to_proxied_request(&asked) };
                let answer = self.shared.client.pass(request).await.map(to_client_response);
                self.forget_written(&asked);
                answer
            }
            Ok((body, None)) => {
                // The body is sent as a whole, so the client library sets the length.
                headers.remove(header::CONTENT_LENGTH);
                let asked = Arc::new(ProxyRequest { method: head.method, target, headers, token, body });
                // The templates have their own subscription, which may be ahead of the cache's.
                match if is_own { Lookup::NotCached } else { self.find_static_secret(&asked) } {
                    Lookup::Hit(answer) => {
                        self.metrics.hit.increment();
                        Ok(answer)
                    }
                    Lookup::Miss(miss) => match self.send_buffered(&asked, login.is_some()).await {
                        Ok(answer) => self.keep_static_secret(miss, mark_cache_miss(answer)).await,
                        broken => broken,
                    },
                    Lookup::NotCached => {
                        let answer = self.send_buffered(&asked, login.is_some()).await;
                        self.forget_written(&asked);
                        answer
                    }
                }
            }
        };
        let refused = |answer: &Response<ProxyBody>| matches!(answer.status().as_u16(), 400 | 401 | 403);
        match answer {
            Ok(answer) if lacks_token && refused(&answer) => error_response(
                StatusCode::SERVICE_UNAVAILABLE,
                "the agent has no token yet: see its log for the reason",
            ),
            Ok(answer) => {
                if login.is_some() && answer.status() == StatusCode::FORBIDDEN {
                    self.shared.report_token_refused();
                }
                if is_subscription {
                    let stop = self.shared.stop.clone();
                    return answer.map(|body| body.until(Box::pin(async move { stop.wait().await })));
                }
                let Some(token) = hidden else { return answer };
                redact_token(answer, &token)
                    .await
                    .unwrap_or_else(|error| self.bad_gateway_response(&TransportError::unanswered(error.to_string())))
            }
            Err(broken) => self.bad_gateway_response(&broken),
        }
    }

    /// `is_own`: whether the request uses the agent's own token.
    async fn send_buffered(
        self: &Arc<Self>,
        asked: &Arc<ProxyRequest>,
        is_own: bool,
    ) -> Result<Response<ProxyBody>, TransportError> {
        let Some(store) = &self.cache else {
            return self.shared.client.pass(to_proxied_request(asked)).await.map(to_client_response);
        };
        let answer = self.serve_with_cache(store, asked, is_own).await?;
        self.recheck_after_refusal(store, asked, answer.status()).await;
        Ok(answer)
    }

    fn bad_gateway_response(&self, broken: &TransportError) -> Response<ProxyBody> {
        let server = &self.shared.client.config().address;
        if self.throttle.allows(&self.shared.runtime.clock, "unreached") {
            tracing::warn!(%server, error = %broken, "could not reach the server, clients get an error");
        }
        let outcome = if broken.was_sent() { "; it may have been carried out" } else { "" };
        let message = format!("the agent got no answer from {server}: {broken}{outcome}");
        let mut answer = error_response(StatusCode::BAD_GATEWAY, &message);
        answer.extensions_mut().insert(ServerUnreachable);
        answer
    }

    /// Returns whether a client's request gets the agent's token.
    fn lends_token(&self, headers: &HeaderMap) -> bool {
        match self.config.api_proxy.use_auto_auth_token {
            UseToken::Never => false,
            UseToken::IfNone => token_from_headers(headers).is_none(),
            UseToken::Always => true,
        }
    }

    /// Replaces the request's token by the agent's. Returns false if the request needs one, but the agent has none.
    async fn add_agent_token(&self, headers: &mut HeaderMap, target: &str) -> bool {
        headers.remove(TOKEN);
        headers.remove(header::AUTHORIZATION);
        let login = match self.current_login() {
            None if target.starts_with("/v1/auth/") && target.contains("/login") => return true,
            // Health checks and similar requests must not wait for a login.
            None if target.starts_with("/v1/sys/") => None,
            None => {
                let login = tokio::time::timeout(limits::LOGIN_WAIT, self.shared.token()).await;
                login.ok().flatten().and_then(|_| self.current_login())
            }
            login => login,
        };
        let token = login.and_then(|login| HeaderValue::from_bytes(login.token.danger_expose()).ok());
        let Some(mut token) = token else { return false };
        token.set_sensitive(true);
        headers.insert(TOKEN, token);
        true
    }

    /// Puts the agent's own namespace in front of the request's, if the configuration says so.
    fn prepend_namespace(&self, headers: &mut HeaderMap) {
        let own = self.shared.client.config().namespace.as_deref().unwrap_or_default().trim_matches('/');
        if !self.config.api_proxy.prepend_configured_namespace || own.is_empty() {
            return;
        }
        let asked = header_namespace(headers);
        if let Ok(namespace) = HeaderValue::from_str(format!("{own}/{asked}").trim_matches('/')) {
            headers.insert(NAMESPACE, namespace);
        }
    }

    /// Answers a request from the cache, or forwards it and updates the cache. `is_own`: whether the request uses the
    /// agent's own token.
    async fn serve_with_cache(
        self: &Arc<Self>,
        store: &SharedCache,
        asked: &Arc<ProxyRequest>,
        is_own: bool,
    ) -> Result<Response<ProxyBody>, TransportError> {
        if let Some(ends) = asked.revoked_target() {
            let answer = self.shared.client.pass(to_proxied_request(asked)).await;
            // After some errors the outcome is unknown. The entry is removed then too, so that the next client gets a
            // new token or lease.
            let has_ended = match &answer {
                Ok(answer) => !matches!(answer.status.as_u16(), 400..500 | 503),
                Err(broken) => broken.was_sent(),
            };
            if has_ended {
                store.lock().evict(&ends);
                // The request may have revoked the agent's own token.
                if !matches!(ends, RevocationTarget::Lease(_)) {
                    self.shared.report_token_refused();
                }
            }
            return answer.map(to_client_response).map(mark_cache_miss);
        }
        let path = asked.path().into_owned();
        let is_managed = is_own || asked.token.as_ref().is_some_and(|token| store.lock().manages_token(token));
        let may_be_kept = asked.is_cacheable() && (is_managed || path.starts_with("auth/"));
        if !may_be_kept && !asked.is_renewal() {
            return self
                .shared
                .client
                .pass(to_proxied_request(asked))
                .await
                .map(to_client_response)
                .map(mark_cache_miss);
        }
        let key = asked.cache_key();
        let mut turn = None;
        if may_be_kept {
            if let Some(hit) = self.cached_response(store, &key) {
                return Ok(hit);
            }
            if !store.single_flight.is_uncacheable(&path) {
                match store.single_flight.try_acquire(key) {
                    Ok(mine) => turn = Some(mine),
                    Err(mut other) => {
                        let _ = other.changed().await;
                        if let Some(hit) = self.cached_response(store, &key) {
                            return Ok(hit);
                        }
                    }
                }
            }
        }
        self.metrics.miss.increment();
        // This runs as a separate task: the new token or lease is cached even if the client disconnects.
        let (proxy, asked) = (Arc::clone(self), Arc::clone(asked));
        let fetched = tokio::spawn(async move { proxy.fetch_and_cache(asked, path, may_be_kept, turn).await }).await;
        fetched.unwrap_or_else(|error| Err(TransportError::unanswered(error.to_string()))).map(mark_cache_miss)
    }

    fn cached_response(&self, store: &SharedCache, key: &Digest) -> Option<Response<ProxyBody>> {
        let (kept, age) = store.lock().find(key, self.shared.runtime.clock.boot())?;
        self.metrics.hit.increment();
        let mut answer = kept.to_response(age);
        answer.headers_mut().insert(header::AGE, HeaderValue::from(age.as_secs()));
        answer.headers_mut().insert(CACHE, HeaderValue::from_static("HIT"));
        Some(answer)
    }

    /// Forwards a request. If the answer contains a token or a lease, stores it in the cache.
    async fn fetch_and_cache(
        &self,
        asked: Arc<ProxyRequest>,
        path: String,
        may_be_kept: bool,
        turn: Option<FlightGuard>,
    ) -> Result<Response<ProxyBody>, TransportError> {
        let Some(store) = &self.cache else {
            return self.shared.client.pass(to_proxied_request(&asked)).await.map(to_client_response);
        };
        let upheavals = store.lock().invalidation_count();
        let answer = self.shared.client.pass(to_proxied_request(&asked)).await?;
        if answer.status != StatusCode::OK || !is_json(&answer.headers) {
            return Ok(to_client_response(answer));
        }
        let (body, rest) =
            buffer_body(answer.body).await.map_err(|error| TransportError::unanswered(error.to_string()))?;
        let granted = Some(&body).filter(|_| rest.is_none()).and_then(|body| Renewable::from_response(body));
        let mut headers = answer.headers;
        remove_hop_headers(&mut headers);
        let now = self.shared.runtime.clock.boot();
        match granted {
            Some(granted) if !may_be_kept => {
                store.lock().record_client_renewal(&granted, asked.requests_max_ttl(), now);
                store.changed.notify_one();
            }
            Some(granted) => {
                store.single_flight.set_uncacheable(&path, false);
                let owner = asked.token.clone().map(Arc::new);
                let (namespace, path) = asked.namespace_and_path(&granted.kind);
                let entry = Entry {
                    key: asked.cache_key(),
                    path: path.into(),
                    namespace: namespace.into(),
                    response: CachedResponse::new(answer.status, &headers, &body),
                    owner: owner.filter(|_| !granted.is_orphan),
                    kind: granted.kind,
                    ttl: granted.ttl,
                    expires_at: now + granted.ttl,
                    is_last: false,
                };
                let is_kept = store.lock().insert(entry, upheavals);
                tracing::debug!(is_kept, "the agent received a token or lease for a client");
                store.changed.notify_one();
            }
            None if may_be_kept => store.single_flight.set_uncacheable(&path, true),
            None => {}
        }
        drop(turn);
        let mut response = Response::new(ProxyBody::new(body, rest));
        *response.status_mut() = answer.status;
        *response.headers_mut() = headers;
        Ok(response)
    }
}

/// Marks an answer that the agent gives because the server could not be reached.
#[derive(Clone)]
struct ServerUnreachable;

impl CachedResponse {
    fn new(status: StatusCode, headers: &HeaderMap, body: &Bytes) -> CachedResponse {
        let mut head = Vec::new();
        for (name, value) in headers.iter().filter(|(name, _)| *name != header::CONTENT_LENGTH) {
            head.extend_from_slice(name.as_str().as_bytes());
            head.extend_from_slice(b": ");
            head.extend_from_slice(value.as_bytes());
            head.push(b'\n');
        }
        CachedResponse { status: status.as_u16(), head: head.into(), body: Secret::new(body.to_vec()) }
    }

    /// Returns the answer for a client that asks `age` later, with the remaining TTL.
    fn to_response(&self, age: Duration) -> Response<ProxyBody> {
        let mut response =
            Response::new(ProxyBody::from(reduce_lease_durations(self.body.danger_expose(), age.as_secs())));
        *response.status_mut() = StatusCode::from_u16(self.status).unwrap_or_default();
        for line in self.head.split(|byte| *byte == b'\n') {
            let colon = line.windows(2).position(|two| two == b": ").unwrap_or(0);
            let name = HeaderName::from_bytes(&line[..colon]);
            if let (Ok(name), Ok(value)) = (name, HeaderValue::from_bytes(line.get(colon + 2..).unwrap_or_default())) {
                response.headers_mut().append(name, value);
            }
        }
        response
    }
}

/// Returns the body with all values of `lease_duration` reduced by `seconds`.
fn reduce_lease_durations(body: &[u8], seconds: u64) -> Bytes {
    let mut aged = Vec::with_capacity(body.len());
    let mut is_time = false;
    for part in body.split_inclusive(|byte| *byte == b':') {
        let digits = part.iter().take_while(|byte| byte.is_ascii_digit()).count();
        let number = std::str::from_utf8(&part[..digits]).ok().and_then(|digits| digits.parse::<u64>().ok());
        match number.filter(|_| is_time) {
            Some(time) => {
                aged.extend_from_slice(time.saturating_sub(seconds).to_string().as_bytes());
                aged.extend_from_slice(&part[digits..]);
            }
            None => aged.extend_from_slice(part),
        }
        is_time = part.ends_with(b"\"lease_duration\":");
    }
    aged.into()
}

fn to_proxied_request(asked: &ProxyRequest) -> Passed {
    Passed {
        method: asked.method.clone(),
        path: asked.target.clone(),
        headers: asked.headers.clone(),
        body: PassedBody::Whole(asked.body.clone()),
    }
}

fn to_client_response(answer: PassedAnswer) -> Response<ProxyBody> {
    let mut response = Response::new(ProxyBody::new(Bytes::new(), Some(answer.body)));
    *response.status_mut() = answer.status;
    *response.headers_mut() = answer.headers;
    remove_hop_headers(response.headers_mut());
    response
}

/// Marks an answer as not from the cache. Errors get no mark.
fn mark_cache_miss(mut answer: Response<ProxyBody>) -> Response<ProxyBody> {
    if answer.status().as_u16() < 400 {
        answer.headers_mut().insert(CACHE, HeaderValue::from_static("MISS"));
    }
    answer
}

/// Removes the headers that are only for one connection (RFC 9110, section 7.6.1), and those that the next connection
/// sets itself.
fn remove_hop_headers(headers: &mut HeaderMap) {
    let named = headers.get_all(header::CONNECTION).iter().filter_map(|value| value.to_str().ok());
    let named = Vec::from_iter(named.flat_map(|names| names.split(',')).map(|name| name.trim().to_ascii_lowercase()));
    for name in named {
        headers.remove(name);
    }
    for name in BETWEEN_NEIGHBOURS {
        headers.remove(name);
    }
}

fn is_json(headers: &HeaderMap) -> bool {
    let kind = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    kind.is_some_and(|kind| kind.starts_with("application/json")) && !headers.contains_key(header::CONTENT_ENCODING)
}

/// Returns the token of a request, from either of the two headers that servers accept.
fn token_from_headers(headers: &HeaderMap) -> Option<Secret> {
    let own = headers.get(TOKEN).map(HeaderValue::as_bytes);
    let bearer = || headers.get(header::AUTHORIZATION)?.as_bytes().strip_prefix(b"Bearer ");
    own.filter(|token| !token.is_empty()).or_else(bearer).map(|token| Secret::new(token.trim_ascii().to_vec()))
}

const TOKEN: &str = "x-vault-token";
const NAMESPACE: &str = "x-vault-namespace";
const REQUEST: &str = "x-vault-request";
const WRAP_TTL: &str = "x-vault-wrap-ttl";
const CACHE: &str = "x-cache";

const BETWEEN_NEIGHBOURS: [&str; 11] = [
    "connection",
    "expect",
    "host",
    "keep-alive",
    "proxy-authenticate",
    "proxy-authorization",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cached_answer_contains_the_remaining_ttl() {
        let body =
            br#"{"lease_id":"a:1","lease_duration":3600,"data":{"x":"lease_duration: 7"},"auth":{"lease_duration":5}}"#;
        let expected =
            r#"{"lease_id":"a:1","lease_duration":3590,"data":{"x":"lease_duration: 7"},"auth":{"lease_duration":0}}"#;
        assert_eq!(reduce_lease_durations(body, 10), expected.as_bytes());
        let mut headers = HeaderMap::new();
        headers.insert(header::CONTENT_LENGTH, HeaderValue::from_static("7"));
        headers.append("x-a", HeaderValue::from_static("1: 2"));
        headers.append("x-a", HeaderValue::from_static(""));
        let kept =
            CachedResponse::new(StatusCode::OK, &headers, &Bytes::from_static(b"{}")).to_response(Duration::ZERO);
        let values = Vec::from_iter(kept.headers().get_all("x-a").iter().map(HeaderValue::as_bytes));
        assert_eq!((kept.status(), values, kept.headers().len()), (StatusCode::OK, vec![&b"1: 2"[..], b""], 2));
    }

    #[test]
    fn headers_for_one_connection_are_not_forwarded() {
        let mut headers = HeaderMap::new();
        for (name, value) in [("connection", "close, X-Own"), ("x-own", "1"), ("te", "trailers"), ("accept", "*/*")] {
            headers.insert(name, HeaderValue::from_static(value));
        }
        remove_hop_headers(&mut headers);
        assert_eq!(Vec::from_iter(headers.keys()), ["accept"]);
    }
}
