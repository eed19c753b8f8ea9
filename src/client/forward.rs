//! Forwards requests of other clients, for the agent's proxy.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::BoxStream;
use http::{HeaderMap, Method, StatusCode};
use hyper::body::{Body as _, Frame, Incoming, SizeHint};

use super::Client;
use holdfast_outbound::pool::{OutgoingRequest, Sender, innermost_reason};
use holdfast_outbound::{Address, Body};

pub use holdfast_outbound::TransportError;

/// A request of another client.
pub struct Passed {
    pub method: Method,
    /// Path and query, percent-encoded.
    pub path: String,
    /// All headers are sent except `Host`; nothing from the client's own settings is added.
    pub headers: HeaderMap,
    pub body: PassedBody,
}

/// The body of a [`Passed`] request.
pub enum PassedBody {
    /// The whole body. Only a request with such a body can be sent again.
    Whole(Bytes),
    /// The body as it arrives.
    Parts(BoxStream<'static, io::Result<Bytes>>),
}

/// The server's answer.
pub struct PassedAnswer {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Rest,
}

/// The body of an answer as it arrives. Read it to its end, so that the connection can be used again.
pub struct Rest {
    client: Client,
    address: Address,
    sender: Option<Sender>,
    body: Incoming,
}

impl Client {
    /// Forwards a request, and returns when the headers of the answer have arrived. A request that did not reach the
    /// server is repeated within [`super::ClientConfig::max_retries`], and so is a read whose connection broke. An
    /// answer of any status is returned: the other client decides about retries. One redirect of the API is followed.
    ///
    /// # Errors
    /// If no answer starts within the client's timeout.
    pub async fn pass(&self, request: Passed) -> Result<PassedAnswer, TransportError> {
        let address = self.0.address.clone().map_err(TransportError::not_sent)?;
        let Passed { method, path, headers, body } = request;
        let path = format!("{}{path}", address.path());
        let body = match body {
            PassedBody::Whole(body) => body,
            PassedBody::Parts(parts) => {
                let outgoing = OutgoingRequest { method, path, headers, body: Body::stream(parts) };
                return self.start_request(&address, outgoing).await;
            }
        };
        let outgoing = |path: &str| OutgoingRequest {
            method: method.clone(),
            path: path.to_string(),
            headers: headers.clone(),
            body: body.clone().into(),
        };
        let passed = async {
            let reads = method == Method::GET || method == Method::HEAD;
            let mut retries = 0;
            let answer = loop {
                match self.start_request(&address, outgoing(&path)).await {
                    Err(broken) if (reads || !broken.was_sent()) && retries < self.0.config.max_retries => {
                        retries += 1;
                        tokio::time::sleep(PAUSE).await;
                    }
                    answer => break answer?,
                }
            };
            match standby_redirect(&address, &path, &answer) {
                Some((target, path)) => self.start_request(&target, outgoing(&path)).await,
                None => Ok(answer),
            }
        };
        match tokio::time::timeout(self.0.config.timeout, passed).await {
            Ok(answer) => answer,
            Err(_) => Err(TransportError::unanswered("no answer in time".to_string())),
        }
    }

    async fn start_request(
        &self,
        address: &Address,
        outgoing: OutgoingRequest,
    ) -> Result<PassedAnswer, TransportError> {
        let (sender, response) = self.0.pool.start_request(address, outgoing).await?;
        let (head, body) = response.into_parts();
        let body = Rest { client: self.clone(), address: address.clone(), sender: Some(sender), body };
        Ok(PassedAnswer { status: head.status, headers: head.headers, body })
    }
}

/// Pause before a retry. It is short because a client is waiting, and a server that restarts is soon back.
const PAUSE: Duration = Duration::from_millis(250);

/// Returns the address to which a standby redirects API clients. Redirects for browsers are returned to the client,
/// and a redirect from TLS to plain text is not followed.
fn standby_redirect(address: &Address, path: &str, answer: &PassedAnswer) -> Option<(Address, String)> {
    let is_api = path.contains("/v1/") && matches!(answer.status.as_u16(), 307 | 308);
    let location = answer.headers.get(http::header::LOCATION).filter(|_| is_api)?;
    let (target, path) = address.resolve_from(path, location.to_str().ok()?)?;
    (target.is_tls() || !address.is_tls()).then_some((target, path))
}

impl hyper::body::Body for Rest {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let frame = Pin::new(&mut self.body).poll_frame(cx);
        frame.map(|frame| frame.map(|frame| frame.map_err(|error| io::Error::other(innermost_reason(&error)))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for Rest {
    fn drop(&mut self) {
        if let Some(sender) = self.sender.take().filter(|_| self.body.is_end_stream()) {
            self.client.0.pool.put_idle(&self.address, sender);
        }
    }
}
