//! A small HTTP/1.1 client with TLS over the runtime's network. It keeps one connection to each node and repeats no
//! request.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use holdfast_base::runtime::{Clock, Runtime, Stream};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::SendRequest;
use hyper::{Method, Request, Response};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use serde_json::Value;
use tokio_rustls::TlsConnector;

use crate::config::installation::API_PORT;

#[derive(Clone, Debug, PartialEq)]
pub struct HttpResponse {
    pub status: u16,
    /// The body as JSON, or null if it is no JSON.
    pub body: Value,
}

impl HttpResponse {
    /// Whether a node refused the request because its site is a secondary.
    pub fn is_secondary_refusal(&self) -> bool {
        self.status == 400 && self.body.to_string().contains("path disabled in replication DR secondary mode")
    }
}

/// Status of `sys/health` on a secondary.
pub const SECONDARY: u16 = 472;

/// The reason why there is no answer.
#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    /// There was no connection, so the request was not sent.
    #[error("connect: {0}")]
    Connect(io::Error),
    /// The connection broke after the request may have been sent.
    #[error("broken: {0}")]
    Broken(String),
}

/// A client. Clones share its connections.
#[derive(Clone)]
pub struct HttpClient {
    runtime: Runtime,
    tls: Option<Arc<ClientConfig>>,
    namespace: Option<String>,
    connections: Arc<Mutex<BTreeMap<IpAddr, SendRequest<Full<Bytes>>>>>,
}

/// A time in the year 2286.
#[derive(Debug)]
struct FarFuture;

impl rustls::time_provider::TimeProvider for FarFuture {
    fn current_time(&self) -> Option<rustls::pki_types::UnixTime> {
        Some(rustls::pki_types::UnixTime::since_unix_epoch(std::time::Duration::from_secs(10_000_000_000)))
    }
}

impl HttpClient {
    /// Creates a client without connections. Without `tls`, it uses plain HTTP.
    pub fn new(runtime: Runtime, tls: Option<Arc<ClientConfig>>) -> HttpClient {
        HttpClient { runtime, tls, namespace: None, connections: Arc::default() }
    }

    /// Returns a client without connections that refuses every certificate as expired.
    pub fn after_all_expiries(&self) -> HttpClient {
        let tls = self.tls.as_deref().cloned().map(|mut tls| {
            tls.time_provider = Arc::new(FarFuture);
            Arc::new(tls)
        });
        HttpClient { tls, connections: Arc::default(), ..self.clone() }
    }

    /// Returns a client without connections that presents this certificate.
    pub fn with_certificate(&self, certificate: &CertifiedKey) -> HttpClient {
        let tls = self.tls.as_deref().cloned().map(|mut tls| {
            tls.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(certificate.clone()));
            Arc::new(tls)
        });
        HttpClient { tls, connections: Arc::default(), ..self.clone() }
    }

    /// Returns a client with the same connections that names this namespace in a header.
    pub fn with_namespace(&self, namespace: &str) -> HttpClient {
        HttpClient { namespace: Some(namespace.to_string()), ..self.clone() }
    }

    pub fn runtime(&self) -> &Runtime {
        &self.runtime
    }

    /// Returns the address of a node for the program's own client.
    pub fn url(&self, node: IpAddr) -> String {
        format!("{}://{node}:{API_PORT}", if self.tls.is_some() { "https" } else { "http" })
    }

    pub fn clock(&self) -> Clock {
        self.runtime.clock.clone()
    }

    /// Sends a request. The caller sets the deadline: a dropped call closes its connection. The [`HttpError`] says
    /// whether the request may have had an effect.
    pub async fn call(
        &self,
        to: IpAddr,
        method: Method,
        path: &str,
        token: &str,
        body: Option<&Value>,
    ) -> Result<HttpResponse, HttpError> {
        self.call_wrapped(to, method, path, token, body, None).await
    }

    /// Does the same as [`HttpClient::call`]. With `wrap`, it asks for a wrapped answer with this TTL.
    pub async fn call_wrapped(
        &self,
        to: IpAddr,
        method: Method,
        path: &str,
        token: &str,
        body: Option<&Value>,
        wrap: Option<String>,
    ) -> Result<HttpResponse, HttpError> {
        let body = Bytes::from(body.map(Value::to_string).unwrap_or_default());
        let (status, bytes) = self.call_raw(to, method, path, token, body, wrap).await?;
        Ok(HttpResponse { status, body: serde_json::from_slice(&bytes).unwrap_or(Value::Null) })
    }

    /// Does the same as [`HttpClient::call_wrapped`] with bodies that need not be JSON.
    pub async fn call_raw(
        &self,
        to: IpAddr,
        method: Method,
        path: &str,
        token: &str,
        body: Bytes,
        wrap: Option<String>,
    ) -> Result<(u16, Bytes), HttpError> {
        let response = self.call_with_headers(to, method, path, token, body, wrap).await?;
        Ok((response.status().as_u16(), response.into_body()))
    }

    /// Does the same as [`HttpClient::call_raw`], and also returns the headers.
    pub async fn call_with_headers(
        &self,
        to: IpAddr,
        method: Method,
        path: &str,
        token: &str,
        body: Bytes,
        wrap: Option<String>,
    ) -> Result<Response<Bytes>, HttpError> {
        let (sender, response) = self.begin_call(to, method, path, token, body, wrap).await?;
        let (head, body) = response.into_parts();
        let bytes = body.collect().await.map_err(|error| HttpError::Broken(error.to_string()))?.to_bytes();
        self.connections.lock().unwrap_or_else(PoisonError::into_inner).insert(to, sender);
        Ok(Response::from_parts(head, bytes))
    }

    /// Returns the connection and the answer as soon as its head has arrived.
    pub async fn begin_call(
        &self,
        to: IpAddr,
        method: Method,
        path: &str,
        token: &str,
        body: Bytes,
        wrap: Option<String>,
    ) -> Result<(SendRequest<Full<Bytes>>, Response<Incoming>), HttpError> {
        let mut sender = match self.take_connection(to) {
            Some(sender) => sender,
            None => self.connect(to).await?,
        };
        let (is_patch, is_read) = (method == Method::PATCH, method == Method::GET);
        let mut request = Request::builder().method(method).uri(path).header("Host", format!("{to}:{API_PORT}"));
        if !token.is_empty() {
            request = request.header("X-Vault-Token", token);
        }
        if let Some(namespace) = &self.namespace {
            request = request.header("X-Vault-Namespace", namespace.as_str());
        }
        if is_patch {
            request = request.header("Content-Type", "application/merge-patch+json");
        }
        if !is_read {
            request = request.header("X-Holdfast-Approval", "ask");
        }
        if let Some(ttl) = wrap {
            request = request.header("X-Vault-Wrap-TTL", ttl);
        }
        let request = request.header("X-Vault-Request", "true").body(Full::new(body));
        let request = request.map_err(|error| HttpError::Broken(error.to_string()))?;
        let response = sender.send_request(request).await.map_err(|error| HttpError::Broken(error.to_string()))?;
        Ok((sender, response))
    }

    fn take_connection(&self, to: IpAddr) -> Option<SendRequest<Full<Bytes>>> {
        let sender = self.connections.lock().unwrap_or_else(PoisonError::into_inner).remove(&to)?;
        (sender.is_ready() && !sender.is_closed()).then_some(sender)
    }

    async fn connect(&self, to: IpAddr) -> Result<SendRequest<Full<Bytes>>, HttpError> {
        let stream = self.runtime.net.connect(&format!("{to}:{API_PORT}")).await.map_err(HttpError::Connect)?;
        let stream: Stream = match &self.tls {
            None => stream,
            Some(tls) => {
                let connector = TlsConnector::from(Arc::clone(tls));
                Box::new(connector.connect(ServerName::from(to), stream).await.map_err(HttpError::Connect)?)
            }
        };
        let (sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream))
            .await
            .map_err(|error| HttpError::Connect(io::Error::other(error)))?;
        tokio::spawn(async move {
            let _ = connection.await;
        });
        Ok(sender)
    }
}
