//! HTTP requests to other services, and access to clouds.
//!
//! A module may use the modules in its own row and in the rows below, but none above. `tests/tidy/` checks this
//! table against the code.
//!
//! | module | what it is |
//! |---|---|
//! | [`aws`] | credentials, endpoints, signatures and calls of AWS, by AWS's own crates |
//! | [`cloud`] | credentials of Google and Azure |
//! | [`dns`] | queries to name servers |
//! | this file and all others | HTTP to other services |
//!
//! HTTP requests to other services: KMS, object stores, JWKS, webhooks, other Vault servers.
//!
//! [`Http`] sends requests over the node's [`Runtime`], so that it works in a simulation. It keeps connections alive,
//! uses proxies, and limits the size of every answer and the time of every wait. [`Http::send`] repeats no request and
//! follows no redirect: only the caller knows which requests may be sent twice, and which servers may get its credentials.
//! [`Http::send_idempotent`] is for requests that may be sent twice, [`Http::fetch`] for public files.
#![forbid(unsafe_code)]

pub mod address;
pub mod aws;
pub mod body;
pub mod budget;
pub mod cache;
pub mod cloud;
pub mod dns;
mod error;
pub mod error_text;
mod escape;
pub mod kubernetes;
pub mod pool;
pub mod proxy;
pub mod tls;
pub mod xml;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};

pub use address::Address;
pub use body::{Body, BodyReader};
pub use error::{ConnectError, TlsSetupError, TransportError, TransportErrorKind};
pub use escape::{percent_encode, percent_encode_into};
pub use pool::BufferedResponse;
pub use proxy::Proxies;
pub use tls::TlsFiles;

use holdfast_base::runtime::Runtime;
use holdfast_base::url::UrlParts;
use pool::{OutgoingRequest, Pool};

/// Maximum number of redirects that a fetch follows.
const REDIRECTS_MAX: usize = 10;

/// Seconds by which the issue time of a token is earlier than this server's clock. Google refuses a time that is ahead of
/// its own clock.
pub const GOOGLE_CLOCK_MARGIN: i64 = 10;

/// Settings of an [`Http`].
#[derive(Clone, Debug)]
pub struct HttpOptions {
    /// The trusted authorities and the client's own certificate. Files are read again for each connection.
    pub tls: TlsFiles,
    /// The proxies to use. There are none by default, because requests for instance metadata must never pass a proxy.
    pub proxies: Proxies,
    /// Deadline of a request with its complete answer. For a streamed answer, it applies to the head, and then to
    /// each part.
    pub deadline: Duration,
    /// Maximum size of an answer in bytes; a longer answer is an error. A streamed answer has no limit.
    pub answer_bytes_max: usize,
}

impl Default for HttpOptions {
    fn default() -> HttpOptions {
        HttpOptions {
            tls: TlsFiles::default(),
            proxies: Proxies::default(),
            deadline: Duration::from_secs(30),
            answer_bytes_max: 1024 * 1024,
        }
    }
}

/// A handle that sends requests. Cheap to clone; clones share connections.
#[derive(Clone)]
pub struct Http(Arc<HttpState>);

struct HttpState {
    pool: Pool,
    deadline: Duration,
    answer_bytes_max: usize,
}

pub struct Request {
    pub method: Method,
    /// `http://`, `https://` or `unix://`, with path and query, percent-encoded.
    pub url: String,
    /// The headers. The length of the body is added, and `Host` and `User-Agent` if they are missing.
    pub headers: HeaderMap,
    pub body: Body,
}

/// An answer whose body is read in parts.
pub struct StreamedResponse {
    pub status: StatusCode,
    pub headers: HeaderMap,
    /// The body. Its connection closes when the body is dropped.
    pub body: BodyReader,
}

impl Http {
    /// Creates a handle. It sends nothing and reads no file yet.
    pub fn new(runtime: Runtime, options: HttpOptions) -> Http {
        let HttpOptions { deadline, answer_bytes_max, .. } = options;
        Http(Arc::new(HttpState { pool: Pool::new(runtime, options), deadline, answer_bytes_max }))
    }

    /// Returns a handle with the same settings that trusts only the CAs in this file. It has its own connections.
    pub fn with_ca_file(&self, file: std::path::PathBuf) -> Http {
        Http(Arc::new(HttpState { pool: self.0.pool.with_ca_file(file), ..*self.0 }))
    }

    /// Sends a request and reads the whole answer, whatever its status.
    ///
    /// # Errors
    /// If the answer is not complete in time, if it is too long, or if its JSON would take too much memory.
    pub async fn send(&self, request: Request) -> Result<BufferedResponse, TransportError> {
        let (address, outgoing) = request.into_outgoing()?;
        let answer = with_deadline(self.0.deadline, self.0.pool.send(&address, outgoing)).await?;
        budget::check_json(answer, self.0.answer_bytes_max)
    }

    /// Like [`Http::send`], for binary data that may begin like JSON. The caller must not parse it as JSON.
    ///
    /// # Errors
    /// If the answer is not complete in time, or if it is too long.
    pub async fn send_binary(&self, request: Request) -> Result<BufferedResponse, TransportError> {
        let (address, outgoing) = request.into_outgoing()?;
        with_deadline(self.0.deadline, self.0.pool.send(&address, outgoing)).await
    }

    /// Sends a request that changes nothing at the service, and reads the whole answer. If the connection breaks, the
    /// request is sent once more: the service may have closed an idle connection just when it was reused.
    ///
    /// # Errors
    /// As [`Http::send`].
    pub async fn send_idempotent(&self, request: Request) -> Result<BufferedResponse, TransportError> {
        let (address, outgoing) = request.into_outgoing()?;
        with_deadline(self.0.deadline, self.send_with_retry(&address, outgoing)).await
    }

    async fn send_with_retry(
        &self,
        address: &Address,
        outgoing: OutgoingRequest,
    ) -> Result<BufferedResponse, TransportError> {
        let again = outgoing.try_clone();
        let answer = match (self.0.pool.send(address, outgoing).await, again) {
            (Err(broken), Some(again)) if broken.was_sent() => self.0.pool.send(address, again).await,
            (result, _) => result,
        };
        budget::check_json(answer?, self.0.answer_bytes_max)
    }

    /// Gets a public file, without credentials. Follows redirects, but never from TLS to plain text.
    ///
    /// # Errors
    /// As [`Http::send`], or if a redirect cannot be followed.
    pub async fn fetch(&self, url: &str) -> Result<BufferedResponse, TransportError> {
        let (mut address, mut outgoing) = Request::get(url).into_outgoing()?;
        with_deadline(self.0.deadline, async {
            for _ in 0..=REDIRECTS_MAX {
                let asked = outgoing.path.clone();
                let answer = self.send_with_retry(&address, outgoing).await?;
                let location = answer.headers.get(http::header::LOCATION).and_then(|value| value.to_str().ok());
                let Some(location) = location.filter(|_| matches!(answer.status.as_u16(), 301..=303 | 307 | 308))
                else {
                    return Ok(answer);
                };
                let (next, path) = resolve_redirect(&address, &asked, location)?;
                address = next;
                outgoing =
                    OutgoingRequest { method: Method::GET, path, headers: HeaderMap::new(), body: Bytes::new().into() };
            }
            Err(TransportError::unanswered(format!("stopped after {REDIRECTS_MAX} redirects")))
        })
        .await
    }

    /// Sends a request and reads the head of the answer. The deadline also includes sending the body: use an [`Http`]
    /// with a longer deadline for a long upload.
    ///
    /// # Errors
    /// If no head arrives in time.
    pub async fn stream(&self, request: Request) -> Result<StreamedResponse, TransportError> {
        let (address, outgoing) = request.into_outgoing()?;
        let (sender, response) = with_deadline(self.0.deadline, self.0.pool.start_request(&address, outgoing)).await?;
        let (head, body) = response.into_parts();
        let body = BodyReader::new(sender, body, self.0.deadline);
        Ok(StreamedResponse { status: head.status, headers: head.headers, body })
    }
}

impl std::fmt::Debug for Http {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Http")
    }
}

/// Returns the status and the start of an answer in one line, for a message.
pub fn response_excerpt(status: impl std::fmt::Display, body: &[u8]) -> String {
    let text = String::from_utf8_lossy(body);
    let line: String = text.split_whitespace().collect::<Vec<_>>().join(" ").chars().take(300).collect();
    format!("{status}: {line}")
}

/// Returns the target of a redirect.
fn resolve_redirect(from: &Address, path: &str, location: &str) -> Result<(Address, String), TransportError> {
    let broken = TransportError::unanswered;
    let target = from
        .resolve_from(path, location)
        .ok_or_else(|| broken(format!("cannot follow the redirect to {location:?}")))?;
    match from.is_tls() && !target.0.is_tls() {
        true => Err(broken("redirect would cause protocol downgrade".into())),
        false => Ok(target),
    }
}

async fn with_deadline<T>(
    deadline: Duration,
    work: impl Future<Output = Result<T, TransportError>>,
) -> Result<T, TransportError> {
    match tokio::time::timeout(deadline, work).await {
        Ok(done) => done,
        Err(_) => Err(TransportError::unanswered(format!("no answer within {deadline:?}"))),
    }
}

impl Request {
    /// Returns a request without headers.
    pub fn new(method: Method, url: impl Into<String>, body: impl Into<Body>) -> Request {
        Request { method, url: url.into(), headers: HeaderMap::new(), body: body.into() }
    }

    /// Returns the request `GET url`.
    pub fn get(url: impl Into<String>) -> Request {
        Request::new(Method::GET, url, Bytes::new())
    }

    /// Returns the request `POST url` with a JSON body.
    pub fn json(url: impl Into<String>, body: &serde_json::Value) -> Request {
        let request = Request::new(Method::POST, url, Bytes::from(body.to_string()));
        request.with_header(http::header::CONTENT_TYPE, HeaderValue::from_static("application/json"))
    }

    pub fn with_header(mut self, name: HeaderName, value: HeaderValue) -> Request {
        self.headers.append(name, value);
        self
    }

    /// Adds a header that no log shows, such as a token.
    ///
    /// # Errors
    /// If the value contains bytes that are not allowed in a header. The error does not contain the value.
    pub fn with_secret(self, name: HeaderName, value: &str) -> Result<Request, TransportError> {
        let unfit = |_| {
            TransportError::not_sent(format!(
                "the value for the header {name} contains characters that are not allowed"
            ))
        };
        let mut value = HeaderValue::from_str(value).map_err(unfit)?;
        value.set_sensitive(true);
        Ok(self.with_header(name, value))
    }

    fn into_outgoing(self) -> Result<(Address, OutgoingRequest), TransportError> {
        let not_sent = TransportError::not_sent;
        let address = Address::parse(&self.url).map_err(not_sent)?;
        let path = path_and_query(&self.url).to_string();
        Ok((address, OutgoingRequest { method: self.method, path, headers: self.headers, body: self.body }))
    }
}

/// Returns the path and query of a URL; empty for a Unix socket.
fn path_and_query(url: &str) -> &str {
    let url = UrlParts::split(url).filter(|url| !url.scheme.eq_ignore_ascii_case("unix"));
    match url.unwrap_or_default().path_and_query() {
        "" => "/",
        path => path,
    }
}

#[cfg(test)]
mod sandbox_tests;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
