//! A typed client of the HTTP API, for the command line, sidecars, chaos tests and the simulator's workloads.
//!
//! It uses a [`Runtime`] and has no global state, so it also runs in a simulation. [`Client::request`] sends one
//! request like Vault's client: with keep-alive, one redirect that keeps the token, and a limited number of retries.
//! [`api`] adds typed helpers.
//!
//! # Retries
//!
//! A request is repeated at most [`ClientConfig::max_retries`] times. A read is repeated after a broken
//! connection and after 412, 429 and every 5xx except 501. A write is repeated only if the server certainly has not
//! carried it out: if there was no connection, and after 412, 429 and 503. After a 500, or if the connection broke
//! after the request was sent, the outcome is unknown, and the caller gets the error. The client waits as long as
//! `Retry-After` says.

pub mod api;
pub mod config;
pub mod encode;
pub mod error;
mod events;
pub mod forward;
pub mod login;
pub mod rate;
pub mod secret;
mod transfer;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{HeaderName, HeaderValue};
use http::{HeaderMap, Method, StatusCode};
use http_body_util::BodyExt;
use serde_json::Value;

use holdfast_base::runtime::Runtime;
use holdfast_outbound::pool::{self, OutgoingRequest, Pool};
use holdfast_outbound::{BufferedResponse, ConnectError, HttpOptions, TlsSetupError, TransportError};

pub use config::ClientConfig;
pub use error::{ApiError, ClientError};
pub use holdfast_outbound::{Address, TlsFiles};
pub use secret::ApiSecret;

/// A client for one server address. Clones are cheap and share connections.
#[derive(Clone)]
pub struct Client(Arc<ClientState>);

struct ClientState {
    runtime: Runtime,
    config: ClientConfig,
    address: Result<Address, String>,
    rate_limiter: Option<rate::Gate>,
    pool: Pool,
}

/// A request without the headers that the client adds.
#[derive(Clone, Debug)]
pub struct ApiRequest {
    pub method: Method,
    pub path: String,
    pub query: Vec<(String, String)>,
    pub body: Option<Value>,
    /// Whether the body is sent as a JSON merge patch (RFC 7396), with its content type.
    pub merge_patch: bool,
    /// Whether the request is sent without a token.
    pub anonymous: bool,
    /// Whether the request is never repeated.
    pub once: bool,
    /// Whether the answer may have a body that is not JSON.
    pub takes_any: bool,
    /// Whether the request waits if it needs approval. By default only a read does.
    pub may_wait: Option<bool>,
}

impl ApiRequest {
    pub fn new(method: Method, path: impl Into<String>) -> ApiRequest {
        ApiRequest {
            method,
            path: path.into(),
            query: Vec::new(),
            body: None,
            merge_patch: false,
            may_wait: None,
            anonymous: false,
            once: false,
            takes_any: false,
        }
    }

    /// Returns the request `GET path`.
    pub fn get(path: impl Into<String>) -> ApiRequest {
        ApiRequest::new(Method::GET, path)
    }

    /// Returns the request `GET path?list=true`.
    pub fn list(path: impl Into<String>) -> ApiRequest {
        ApiRequest::get(path).query("list", "true")
    }

    /// Returns the request `PUT path` with a body.
    pub fn put(path: impl Into<String>, body: Value) -> ApiRequest {
        ApiRequest::new(Method::PUT, path).body(body)
    }

    /// Returns the request `POST path` with a body.
    pub fn post(path: impl Into<String>, body: Value) -> ApiRequest {
        ApiRequest::new(Method::POST, path).body(body)
    }

    /// Returns the request `DELETE path`.
    pub fn delete(path: impl Into<String>) -> ApiRequest {
        ApiRequest::new(Method::DELETE, path)
    }

    /// Returns the request `PATCH path` with a JSON merge patch.
    pub fn merge_patch(path: impl Into<String>, body: Value) -> ApiRequest {
        ApiRequest { merge_patch: true, ..ApiRequest::new(Method::PATCH, path).body(body) }
    }

    pub fn query(mut self, key: impl Into<String>, value: impl Into<String>) -> ApiRequest {
        self.query.push((key.into(), value.into()));
        self
    }

    pub fn body(mut self, body: Value) -> ApiRequest {
        self.body = Some(body);
        self
    }

    pub fn without_retries(mut self) -> ApiRequest {
        self.once = true;
        self
    }

    pub fn anonymous(mut self) -> ApiRequest {
        self.anonymous = true;
        self
    }
}

/// An answer of any status.
#[derive(Clone, Debug)]
pub struct ApiResponse {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Option<Value>,
    /// The unparsed body.
    pub raw: Bytes,
}

impl ApiResponse {
    /// Returns the body in the API's envelope; `None` if it is not a JSON object or has only errors. An object
    /// without any field of the envelope (`sys/seal-status`) counts as the data.
    pub fn secret(&self) -> Option<ApiSecret> {
        let body = self.body.as_ref()?.as_object()?;
        let secret: Result<ApiSecret, _> = serde_json::from_value(Value::Object(body.clone()));
        match secret {
            Ok(secret) if !secret.is_blank() => Some(secret),
            _ if body.keys().all(|key| key == "errors") => None,
            _ => Some(ApiSecret { data: Some(body.clone()), ..ApiSecret::default() }),
        }
    }

    /// Parses the body as `T`.
    pub fn parse<T: serde::de::DeserializeOwned>(&self) -> Result<T, ClientError> {
        serde_json::from_slice(&self.raw).map_err(|error| match self.raw.trim_ascii().first() {
            // This answer is not from the API, but from a proxy or another service.
            Some(first) if self.body.is_none() && !b"{[\"-0123456789tfn".contains(first) => {
                ClientError::Body(format!("invalid character {:?} looking for beginning of value", char::from(*first)))
            }
            _ => ClientError::Body(format!("error parsing the response: {error}")),
        })
    }
}

impl Client {
    /// Creates a client. It sends nothing and reads no file yet, so a wrong address or TLS file is reported by the
    /// first request.
    pub fn new(runtime: Runtime, config: ClientConfig) -> Client {
        let address = Address::parse(&config.address);
        let gate = config.rate_limit.map(rate::Gate::new);
        let options = HttpOptions {
            tls: config.tls.clone(),
            proxies: config.proxies.clone(),
            deadline: config.timeout,
            answer_bytes_max: config.answer_bytes_max,
        };
        Client(Arc::new(ClientState {
            pool: Pool::new(runtime.clone(), options),
            runtime,
            config,
            address,
            rate_limiter: gate,
        }))
    }

    pub fn config(&self) -> &ClientConfig {
        &self.0.config
    }

    pub fn runtime(&self) -> &Runtime {
        &self.0.runtime
    }

    /// Creates a client with changed settings, which shares nothing with this one.
    pub fn with(&self, change: impl FnOnce(&mut ClientConfig)) -> Client {
        let mut config = self.0.config.clone();
        change(&mut config);
        Client::new(self.0.runtime.clone(), config)
    }

    /// Reads the TLS files if there are any or the address needs TLS, so that their errors are reported before the
    /// first request.
    pub async fn prepare(&self) -> Result<(), ClientError> {
        self.load_tls().await.map_err(|error| ClientError::Setup(error.to_string()))
    }

    pub(crate) async fn load_tls(&self) -> Result<(), TlsSetupError> {
        match &self.0.address {
            Ok(address) if address.is_tls() || self.0.config.tls.has_files() => self.0.pool.tls().await.map(drop),
            _ => Ok(()),
        }
    }

    /// Opens the connection for the next request, for callers that act on the kind of a failure.
    pub(crate) async fn preconnect(&self) -> Result<(), ConnectError> {
        let address = self.0.address.clone().map_err(ConnectError::Settings)?;
        let connected = tokio::time::timeout(self.0.config.timeout, self.0.pool.preconnect(&address)).await;
        connected.unwrap_or_else(|_| Err(ConnectError::Unreachable("context deadline exceeded".into())))
    }

    /// Sends a request. Every status below 400 counts as success.
    pub async fn request(
        &self,
        method: Method,
        path: &str,
        query: &[(&str, &str)],
        body: Option<Value>,
    ) -> Result<ApiResponse, ClientError> {
        let query = query.iter().map(|(k, v)| (k.to_string(), v.to_string())).collect();
        self.send(ApiRequest { query, body, ..ApiRequest::new(method, path) }).await
    }

    /// Sends a request. A status of 400 or higher is a [`ClientError::Api`]. A body that is not JSON is a
    /// [`ClientError::Body`], because another service may answer with 200.
    pub async fn send(&self, request: ApiRequest) -> Result<ApiResponse, ClientError> {
        let (url, method, takes_any) = (self.url(&request), request.method.clone(), request.takes_any);
        let response = self.send_any(request).await?;
        if response.status.as_u16() >= 400 {
            return Err(api_error(method, url, response));
        }
        if response.body.is_none() && !response.raw.is_empty() && !takes_any {
            response.parse::<Value>()?;
        }
        Ok(response)
    }

    /// Sends a request whose answer has no known end, and passes each part of the body to `take` until the server ends
    /// it or `take` returns false. There are no retries and no redirects. The timeout applies to the start of the
    /// answer.
    pub async fn follow(&self, request: ApiRequest, mut take: impl FnMut(&[u8]) -> bool) -> Result<(), ClientError> {
        let (url, method) = (self.url(&request), request.method.clone());
        let broken = |reason: String| ClientError::Transport {
            method: method.clone(),
            url: url.clone(),
            reason,
            outcome_unknown: false,
        };
        let address = self.0.address.clone().map_err(broken)?;
        let mut http = self.http_request(&request)?;
        http.path.insert_str(0, address.path());
        let begun = self.0.pool.start_request(&address, http.into());
        let begun = tokio::time::timeout(self.0.config.timeout, begun).await;
        let (sender, response) = match begun {
            Ok(begun) => begun.map_err(|error| broken(error.reason))?,
            Err(_) => return Err(broken("context deadline exceeded".to_string())),
        };
        if response.status() != StatusCode::OK {
            let response = self.0.pool.read_response(&address, sender, response).await;
            return Err(api_error(method.clone(), url.clone(), response.map_err(|error| broken(error.reason))?.into()));
        }
        let mut body = response.into_body();
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|error| broken(pool::innermost_reason(&error)))?;
            if frame.into_data().is_ok_and(|part| !take(&part)) {
                break;
            }
        }
        Ok(())
    }

    /// Sends a request and returns an answer of any status, after redirect and retries.
    pub async fn send_any(&self, request: ApiRequest) -> Result<ApiResponse, ClientError> {
        let broken = |reason: String, unknown: bool| ClientError::Transport {
            method: request.method.clone(),
            url: self.url(&request),
            reason,
            outcome_unknown: unknown,
        };
        let address = self.0.address.clone().map_err(|reason| broken(reason, false))?;
        let mut http = self.http_request(&request)?;
        http.path.insert_str(0, address.path());
        let retries = if request.once { 0 } else { self.0.config.max_retries };
        if let Some(gate) = &self.0.rate_limiter {
            gate.pass().await;
        }
        match tokio::time::timeout(self.0.config.timeout, self.send_with_retries(&address, http, retries)).await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(error)) => Err(broken(error.to_string(), error.was_sent())),
            Err(_) => Err(broken("context deadline exceeded".to_string(), true)),
        }
    }

    /// Returns the URL for messages.
    pub fn url(&self, request: &ApiRequest) -> String {
        let base = match &self.0.address {
            Ok(address) => address.text(),
            Err(_) => self.0.config.address.trim_end_matches('/'),
        };
        format!("{base}{}", path_and_query(request))
    }

    /// Returns the headers that the client adds, in no particular order.
    pub fn headers(&self, request: &ApiRequest) -> Vec<(String, String)> {
        let config = &self.0.config;
        let mut headers = vec![("X-Vault-Request".to_string(), "true".to_string())];
        let mut add = |name: &str, value: String| headers.push((name.to_string(), value));
        if !config.token.is_empty() && !request.anonymous {
            add("X-Vault-Token", config.token.danger_expose_text().to_string());
        }
        if let Some(namespace) = &config.namespace {
            add("X-Vault-Namespace", namespace.clone());
        }
        // `sys/wrapping/wrap` needs a TTL.
        let wraps = request.path == "sys/wrapping/wrap" && [Method::POST, Method::PUT].contains(&request.method);
        if let Some(ttl) = config.wrap_ttl.clone().or_else(|| wraps.then(|| "5m".to_string())) {
            add("X-Vault-Wrap-Ttl", ttl);
        }
        for mfa in &config.mfa {
            add("X-Vault-Mfa", mfa.clone());
        }
        if config.policy_override {
            add("X-Vault-Policy-Override", "true".to_string());
        }
        let approval = holdfast_base::limits::approvals::HEADER;
        if let Some(may_wait) = request.may_wait
            && !config.headers.iter().any(|(name, _)| name.eq_ignore_ascii_case(approval))
        {
            add(approval, if may_wait { "ask" } else { "never" }.to_string());
        }
        if request.merge_patch {
            add("Content-Type", "application/merge-patch+json".to_string());
        }
        headers.extend(config.headers.iter().cloned());
        headers
    }

    fn http_request(&self, request: &ApiRequest) -> Result<HttpRequest, ClientError> {
        let mut headers = HeaderMap::new();
        for (name, value) in self.headers(request) {
            let header = HeaderName::from_bytes(name.as_bytes()).ok().zip(HeaderValue::from_str(&value).ok());
            let (name, value) =
                header.ok_or_else(|| ClientError::Setup(format!("net/http: invalid header field for {name:?}")))?;
            headers.append(name, value);
        }
        let body = match &request.body {
            Some(body) => Bytes::from(serde_json::to_vec(body).map_err(|e| ClientError::Body(e.to_string()))?),
            None => Bytes::new(),
        };
        if request.body.is_some() && !request.merge_patch {
            headers.insert(http::header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        }
        Ok(HttpRequest { method: request.method.clone(), path: path_and_query(request), headers, body })
    }

    async fn send_with_retries(
        &self,
        address: &Address,
        request: HttpRequest,
        max: u32,
    ) -> Result<ApiResponse, TransportError> {
        let reads = request.method == Method::GET || request.method == Method::HEAD;
        let mut retries = 0;
        loop {
            let result = self.send_with_redirect(address, &request).await;
            let again = match &result {
                Ok(response) => is_retryable_status(response.status, reads),
                Err(broken) => reads || !broken.was_sent(),
            };
            if !again || retries >= max {
                return result;
            }
            retries += 1;
            let pause = result.as_ref().ok().and_then(retry_after).unwrap_or_else(|| self.backoff(retries));
            tokio::time::sleep(pause).await;
        }
    }

    /// Sends a request and follows one redirect with all headers, because the node that reports the active node's
    /// address is trusted. A redirect from TLS to plain text is refused.
    async fn send_with_redirect(
        &self,
        address: &Address,
        request: &HttpRequest,
    ) -> Result<ApiResponse, TransportError> {
        let response = ApiResponse::from(self.0.pool.send(address, request.clone().into()).await?);
        if !matches!(response.status.as_u16(), 301 | 302 | 307 | 308) || self.0.config.disable_redirects {
            return Ok(response);
        }
        let Some(location) = response.headers.get(http::header::LOCATION).and_then(|value| value.to_str().ok()) else {
            return Ok(response);
        };
        let Some((target, path)) = address.resolve_from(&request.path, location) else {
            return Err(TransportError::not_sent(format!("cannot follow the redirect to {location:?}")));
        };
        if address.is_tls() && !target.is_tls() {
            return Err(TransportError::not_sent("redirect would cause protocol downgrade".to_string()));
        }
        self.0.pool.send(&target, HttpRequest { path, ..request.clone() }.into()).await.map(ApiResponse::from)
    }

    fn backoff(&self, attempt: u32) -> Duration {
        let wait = self.0.config.retry_wait;
        let spread = u64::try_from(wait.as_millis() / 2).unwrap_or(0).max(1);
        (wait + Duration::from_millis(self.0.runtime.entropy.random_below(spread))) * attempt
    }
}

/// A request that can be sent again.
#[derive(Clone)]
struct HttpRequest {
    method: Method,
    path: String,
    headers: HeaderMap,
    body: Bytes,
}

impl From<HttpRequest> for OutgoingRequest {
    fn from(request: HttpRequest) -> OutgoingRequest {
        let HttpRequest { method, path, mut headers, body } = request;
        // As in Go's client, `-header` cannot replace the host.
        headers.remove(http::header::HOST);
        OutgoingRequest { method, path, headers, body: body.into() }
    }
}

impl From<BufferedResponse> for ApiResponse {
    fn from(BufferedResponse { status, headers, body: raw }: BufferedResponse) -> ApiResponse {
        ApiResponse { status, headers, body: serde_json::from_slice(&raw).ok(), raw }
    }
}

fn api_error(method: Method, url: String, response: ApiResponse) -> ClientError {
    let namespace =
        response.headers.get("x-vault-namespace").and_then(|value| std::str::from_utf8(value.as_bytes()).ok());
    let namespace = namespace.filter(|name| !name.is_empty()).map(str::to_string);
    ClientError::Api(Box::new(ApiError { method, url, namespace, response }))
}

fn path_and_query(request: &ApiRequest) -> String {
    let mut text = format!("/v1/{}", encode::path(&clean_path(&request.path)));
    if !request.query.is_empty() {
        text.push('?');
        text.push_str(&encode::query(&request.query));
    }
    text
}

/// Cleans a path like Vault's client: removes the slash at the end, doubled slashes and relative segments. The server
/// refuses all of these in a write.
fn clean_path(path: &str) -> String {
    let mut segments = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => drop(segments.pop()),
            segment => segments.push(segment),
        }
    }
    segments.join("/")
}

fn is_retryable_status(status: StatusCode, reads: bool) -> bool {
    match status.as_u16() {
        412 | 429 | 503 => true,
        501 => false,
        status => reads && status >= 500,
    }
}

fn retry_after(response: &ApiResponse) -> Option<Duration> {
    if !matches!(response.status.as_u16(), 429 | 503) {
        return None;
    }
    let seconds = response.headers.get(http::header::RETRY_AFTER)?.to_str().ok()?.trim().parse().ok()?;
    Some(Duration::from_secs(seconds))
}

#[cfg(test)]
pub(crate) mod tests;
