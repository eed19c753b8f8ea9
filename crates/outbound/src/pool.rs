//! The connections of [`crate::Http`], which are kept alive and reused.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_LENGTH, HOST, HeaderValue, PROXY_AUTHORIZATION, USER_AGENT};
use http::{HeaderMap, Method, StatusCode};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Limited};
use hyper::body::{Body as _, Incoming};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::address::{Address, Target};
use crate::body::Body;
use crate::proxy::{Proxies, Proxy};
use crate::tls::{self, TlsFiles, TlsMaterial};
use crate::{ConnectError, HttpOptions, TlsSetupError, TransportError};
use holdfast_base::runtime::delay::{DelayPoint, delay};
use holdfast_base::runtime::net::is_lookup_error;
use holdfast_base::runtime::{Runtime, Stream, answer_memory};
use holdfast_base::sync::Mutex;

/// A request in the form in which it is sent.
pub struct OutgoingRequest {
    pub method: Method,
    /// Path and query, percent-encoded.
    pub path: String,
    /// `Host` and `User-Agent` are added if they are missing.
    pub headers: HeaderMap,
    pub body: Body,
}

impl OutgoingRequest {
    /// Returns the same request again; `None` if its body is a stream.
    pub(crate) fn try_clone(&self) -> Option<OutgoingRequest> {
        let (method, path, headers) = (self.method.clone(), self.path.clone(), self.headers.clone());
        Some(OutgoingRequest { method, path, headers, body: self.body.try_clone()? })
    }
}

/// An answer with any status.
#[derive(Clone, Debug)]
pub struct BufferedResponse {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Bytes,
}

/// Idle connections by address, and the settings for new ones.
pub struct Pool {
    runtime: Runtime,
    tls_files: TlsFiles,
    proxies: Proxies,
    /// The current TLS configuration, and the content of the files from which it was made.
    tls: Mutex<Option<(Arc<TlsMaterial>, Arc<rustls::ClientConfig>)>>,
    /// Idle connections, and the time since boot at which each became idle.
    pub(crate) idle: Mutex<BTreeMap<Target, Vec<(Sender, Duration)>>>,
    answer_bytes_max: usize,
}

pub type Sender = http1::SendRequest<UnsyncBoxBody<Bytes, std::io::Error>>;

/// Another task reads the socket, so the stream of a sandbox cannot count these bytes for the call.
async fn read_body(body: Incoming, bytes_max: usize) -> Result<Bytes, String> {
    let (mut body, mut whole) = (Limited::new(body, bytes_max), Vec::<u8>::new());
    while let Some(frame) = body.frame().await {
        if let Ok(data) = frame.map_err(|error| error.to_string())?.into_data() {
            answer_memory::charge(data.len()).map_err(|error| error.to_string())?;
            whole.extend_from_slice(&data);
        }
    }
    Ok(whole.into())
}

impl Pool {
    /// Returns an empty pool.
    pub fn new(runtime: Runtime, options: HttpOptions) -> Pool {
        Pool {
            runtime,
            tls_files: options.tls,
            proxies: options.proxies,
            answer_bytes_max: options.answer_bytes_max,
            tls: Mutex::default(),
            idle: Mutex::default(),
        }
    }

    /// Returns an empty pool with the same settings that trusts only the CAs in this file.
    pub(crate) fn with_ca_file(&self, file: std::path::PathBuf) -> Pool {
        let tls = TlsFiles { ca_cert: Some(file), ca_cert_bytes: None, ..self.tls_files.clone() };
        let (proxies, answer_bytes_max) = (self.proxies.clone(), self.answer_bytes_max);
        Pool::new(self.runtime.clone(), HttpOptions { tls, proxies, answer_bytes_max, ..HttpOptions::default() })
    }

    /// Opens a connection and keeps it for the next request.
    pub async fn preconnect(&self, address: &Address) -> Result<(), ConnectError> {
        let proxy = self.proxies.proxy_for(address).map_err(ConnectError::Settings)?;
        self.put_idle(address, self.connect(address, proxy.as_ref()).await?);
        Ok(())
    }

    /// Sends one request and reads the whole answer.
    pub async fn send(&self, address: &Address, request: OutgoingRequest) -> Result<BufferedResponse, TransportError> {
        let (sender, response) = self.start_request(address, request).await?;
        self.read_response(address, sender, response).await
    }

    /// Sends one request and reads the head of the answer. The caller must keep the connection until the body is
    /// read. If a reused connection is closed before anything was sent, a new one replaces it.
    pub async fn start_request(
        &self,
        address: &Address,
        request: OutgoingRequest,
    ) -> Result<(Sender, http::Response<Incoming>), TransportError> {
        delay(DelayPoint::Outside).await;
        let proxy = self.proxies.proxy_for(address).map_err(TransportError::not_sent)?;
        let mut http = into_http(address, request, proxy.as_ref())?;
        while let Some(mut sender) = self.take_idle(address) {
            if sender.ready().await.is_err() {
                continue;
            }
            match sender.try_send_request(http).await {
                Ok(response) => return Ok((sender, response)),
                Err(mut error) => match error.take_message() {
                    Some(unsent) => http = unsent,
                    None => return Err(TransportError::unanswered(innermost_reason(&error.into_error()))),
                },
            }
        }
        let mut sender = self.connect(address, proxy.as_ref()).await?;
        match sender.try_send_request(http).await {
            Ok(response) => Ok((sender, response)),
            Err(mut error) => {
                let failure =
                    if error.take_message().is_some() { TransportError::not_sent } else { TransportError::unanswered };
                Err(failure(innermost_reason(&error.into_error())))
            }
        }
    }

    /// Reads the rest of an answer that [`Pool::start_request`] began, and keeps the connection for other requests.
    pub async fn read_response(
        &self,
        address: &Address,
        sender: Sender,
        response: http::Response<Incoming>,
    ) -> Result<BufferedResponse, TransportError> {
        let (head, body) = response.into_parts();
        let body = match read_body(body, self.answer_bytes_max).await {
            Ok(body) => body,
            Err(error) => return Err(TransportError::unanswered(format!("reading the response: {error}"))),
        };
        self.put_idle(address, sender);
        delay(DelayPoint::Outside).await;
        Ok(BufferedResponse { status: head.status, headers: head.headers, body })
    }

    /// Keeps a connection whose answer has been read to its end.
    pub fn put_idle(&self, address: &Address, sender: Sender) {
        if !sender.is_closed() {
            let now = self.runtime.clock.boot();
            let mut idle = self.idle.lock();
            // There may never be another request to the other hosts.
            idle.retain(|_, idle| {
                idle.retain(|connection| is_usable(connection, now));
                !idle.is_empty()
            });
            let idle = idle.entry(address.target().clone()).or_default();
            if idle.len() < IDLE_MAX {
                idle.push((sender, now));
            }
        }
    }

    fn take_idle(&self, address: &Address) -> Option<Sender> {
        let mut idle = self.idle.lock();
        let idle = idle.get_mut(address.target())?;
        let now = self.runtime.clock.boot();
        idle.retain(|connection| is_usable(connection, now));
        idle.pop().map(|(sender, _)| sender)
    }

    /// Returns the TLS configuration. If it depends on files, they are read again for each connection: certificates are
    /// renewed while the server runs. A file that cannot be read does not matter as long as there is an earlier
    /// configuration.
    pub async fn tls(&self) -> Result<Arc<rustls::ClientConfig>, TlsSetupError> {
        let known = self.tls.lock().clone();
        if let Some((_, config)) = known.as_ref().filter(|_| !self.tls_files.has_files()) {
            return Ok(Arc::clone(config));
        }
        let made = match TlsMaterial::read(&self.runtime, &self.tls_files).await {
            Ok(material) => match known.as_ref().filter(|(known, _)| **known == material) {
                Some((_, config)) => return Ok(Arc::clone(config)),
                None => material.config(&self.runtime).map(|config| (Arc::new(material), config)),
            },
            Err(reason) => Err(reason),
        };
        match (made, known) {
            (Ok((material, config)), _) => {
                *self.tls.lock() = Some((material, Arc::clone(&config)));
                Ok(config)
            }
            (Err(_), Some((_, config))) => Ok(config),
            (Err(reason), None) => Err(TlsSetupError(reason)),
        }
    }

    async fn connect(&self, address: &Address, proxy: Option<&Proxy>) -> Result<Sender, ConnectError> {
        let stream = self.open_stream(address, proxy).await?;
        let stream = match address.target() {
            Target::Tcp { tls: true, host, .. } => {
                let config = self.tls().await?;
                let name = self.tls_files.server_name.as_deref().unwrap_or(host);
                tls::try_handshake(config, name, stream).await?.stream
            }
            _ => stream,
        };
        let (sender, connection) = http1::handshake(TokioIo::new(stream))
            .await
            .map_err(|error| ConnectError::Handshake(innermost_reason(&error)))?;
        // This task ends when the sender is dropped or the peer closes the connection. The sender gets its error.
        tokio::spawn(async move {
            let _ = connection.await;
        });
        Ok(sender)
    }

    async fn open_stream(&self, address: &Address, proxy: Option<&Proxy>) -> Result<Stream, ConnectError> {
        match (address.target(), proxy) {
            (Target::Unix(path), _) => {
                let path = std::path::Path::new(path);
                let stream = self.runtime.net.connect_unix(path).await;
                let reason = |error| format!("dial unix {}: connect: {}", path.display(), format_io_error(&error));
                stream.map_err(reason).map_err(ConnectError::Unreachable)
            }
            (Target::Tcp { .. }, None) => self.dial(&address.authority()).await.map_err(ConnectError::Unreachable),
            (Target::Tcp { tls, .. }, Some(proxy)) => {
                let failed = |reason: String| ConnectError::Unreachable(reason).at_proxy();
                let target = address.authority();
                self.runtime
                    .check_proxy_target(&target)
                    .await
                    .map_err(|error| ConnectError::Unreachable(format!("dial tcp {target}: {error}")))?;
                let stream = self.dial(&proxy.address.authority()).await.map_err(failed)?;
                let stream = match proxy.address.target() {
                    Target::Tcp { tls: true, host, .. } => {
                        tls::try_handshake(self.tls().await?, host, stream)
                            .await
                            .map_err(ConnectError::at_proxy)?
                            .stream
                    }
                    _ => stream,
                };
                match tls {
                    true => open_tunnel(stream, &address.authority(), proxy).await.map_err(failed),
                    false => Ok(stream),
                }
            }
        }
    }

    async fn dial(&self, authority: &str) -> Result<Stream, String> {
        self.runtime.net.connect(authority).await.map_err(|error| {
            if is_lookup_error(&error) {
                let host = authority.rsplit_once(':').map_or(authority, |(host, _)| host);
                return format!("dial tcp: lookup {host}: no such host");
            }
            format!("dial tcp {authority}: connect: {}", format_io_error(&error))
        })
    }
}

fn is_usable((sender, since): &(Sender, Duration), now: Duration) -> bool {
    !sender.is_closed() && now.saturating_sub(*since) < IDLE_TIME
}

/// Converts a request to hyper's type. Without TLS a proxy needs the complete URL; with TLS it does not see the
/// request.
fn into_http(
    address: &Address,
    request: OutgoingRequest,
    proxy: Option<&Proxy>,
) -> Result<http::Request<UnsyncBoxBody<Bytes, std::io::Error>>, TransportError> {
    let proxy = proxy.filter(|_| !address.is_tls());
    let mut http = http::Request::new(request.body.boxed());
    *http.method_mut() = request.method;
    // Our own paths are already percent-encoded, but the path of a redirect may contain any characters.
    let uri = match proxy {
        Some(_) => format!("http://{}{}", address.authority(), request.path).parse(),
        None => request.path.parse(),
    };
    *http.uri_mut() = uri.map_err(|_| TransportError::not_sent(format!("invalid path {:?}", request.path)))?;
    *http.headers_mut() = request.headers;
    // hyper sends no length for an empty body. Google Cloud Storage refuses such a POST with status 411.
    if matches!(*http.method(), Method::POST | Method::PUT | Method::PATCH) && http.body().is_end_stream() {
        http.headers_mut().entry(CONTENT_LENGTH).or_insert(HeaderValue::from_static("0"));
    }
    if let Ok(host) = HeaderValue::from_str(&address.host_header()) {
        http.headers_mut().entry(HOST).or_insert(host);
    }
    http.headers_mut().entry(USER_AGENT).or_insert(HeaderValue::from_static(PRODUCT));
    let authorization = proxy.and_then(|proxy| HeaderValue::from_str(proxy.authorization.as_deref()?).ok());
    if let Some(authorization) = authorization {
        http.headers_mut().insert(PROXY_AUTHORIZATION, authorization);
    }
    Ok(http)
}

/// Asks an HTTP proxy for a connection to `authority` (RFC 9110, section 9.3.6).
async fn open_tunnel(mut stream: Stream, authority: &str, proxy: &Proxy) -> Result<Stream, String> {
    let authorization = proxy.authorization.as_ref();
    let authorization = authorization.map_or_else(String::new, |value| format!("Proxy-Authorization: {value}\r\n"));
    let request =
        format!("CONNECT {authority} HTTP/1.1\r\nHost: {authority}\r\nUser-Agent: {PRODUCT}\r\n{authorization}\r\n");
    let failed = |error: std::io::Error| format_io_error(&error);
    stream.write_all(request.as_bytes()).await.map_err(failed)?;
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        if head.len() >= PROXY_HEAD_BYTES_MAX {
            return Err("the proxy's answer is too long".to_string());
        }
        head.push(stream.read_u8().await.map_err(failed)?);
    }
    let head = String::from_utf8_lossy(&head);
    match head.split(' ').nth(1) {
        Some("200") => Ok(stream),
        _ => Err(head.lines().next().unwrap_or("no answer").to_string()),
    }
}

/// Returns the innermost reason of a hyper error.
pub fn innermost_reason(error: &hyper::Error) -> String {
    let mut reason: &dyn std::error::Error = error;
    while let Some(source) = reason.source() {
        reason = source;
    }
    match reason.downcast_ref::<std::io::Error>() {
        Some(error) => format_io_error(error),
        None if error.is_incomplete_message() || error.is_canceled() => "EOF".to_string(),
        None => reason.to_string(),
    }
}

/// Returns an I/O error in the words of Go's syscall package, without "(os error N)".
fn format_io_error(error: &std::io::Error) -> String {
    match error.kind() {
        std::io::ErrorKind::ConnectionRefused => "connection refused".to_string(),
        std::io::ErrorKind::ConnectionReset => "connection reset by peer".to_string(),
        std::io::ErrorKind::UnexpectedEof => "EOF".to_string(),
        std::io::ErrorKind::TimedOut => "i/o timeout".to_string(),
        std::io::ErrorKind::NotFound => "no such file or directory".to_string(),
        _ => error.to_string().split(" (os error").next().unwrap_or_default().to_lowercase(),
    }
}

/// The `User-Agent` of requests. Web application firewalls, such as that of AWS, block requests without one.
const PRODUCT: &str = concat!("holdfast/", env!("CARGO_PKG_VERSION"));

const IDLE_MAX: usize = 64;

/// Connections that were idle for longer are closed at the next request to any host. Many firewalls and load balancers
/// forget them after some minutes without telling either side.
const IDLE_TIME: Duration = Duration::from_secs(60);
const PROXY_HEAD_BYTES_MAX: usize = 16 * 1024;
