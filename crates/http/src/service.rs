//! Serves an HTTP request.

use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::body::Body;
use futures_util::FutureExt;
use http::request::Parts;
use hyper::body::Body as _;
use serde_json::Value;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout_at;

use holdfast_backend::logical::Upload;
use holdfast_backend::logical::{Client, Error, Operation, Request, Response, Result};
use holdfast_base::limits::http as limits;
use holdfast_base::runtime::{Clock, Entropy, Offload, Pool};
use holdfast_base::telemetry::{LogThrottle, Metric, Metrics};
use holdfast_config::listener::{ForwardedFor, ServedPaths};
use holdfast_core::journal::counters::PendingAnswer;
use holdfast_core::journal::event::HandshakeFailure;
use holdfast_core::request::pipeline::BodyLimit;

use crate::body::{BodyBudget, BufferedBody, ParsedSize};
use crate::detach::DetachOnDrop;
use crate::error::{self, Refusal};
use crate::forwarded_for;
use crate::headers::{ResponseBody, ResponseHeaders};
use crate::reply::{Reply, StreamingReply};
use crate::{Handler, cors, fields, header_names, health, response, router};

/// State that all requests of a listener share.
pub struct Service {
    pub handler: Arc<dyn Handler>,
    pub metrics: Metrics,
    /// Wall clock for `sys/health`.
    pub clock: Clock,
    /// Creates request ids without a system call for each.
    pub ids: Entropy,
    /// Threads for parsing long bodies.
    pub offload: Offload,
    pub budget: BodyBudget,
    pub max_request_size: usize,
    pub max_request_duration: Duration,
    pub headers: ResponseHeaders,
    /// `X-Forwarded-For` settings.
    pub forwarded_for: Option<ForwardedFor>,
    /// Whether this listener serves metrics, the rest of the API, or both.
    pub serves: ServedPaths,
    /// Fields that are empty in answers to clients without a token.
    pub hidden: Vec<&'static str>,
    /// Paths that end with a slash; requests for them or below them are refused.
    pub closed: Vec<&'static str>,
    /// Whether requests need `X-Vault-Request: true`, except health checks and metrics.
    pub requires_header: bool,
    /// Number of running requests.
    pub under_way: InFlightCounter,
    /// Limits the log lines about failed handshakes.
    pub throttle: LogThrottle,
}

/// Counts running requests.
#[derive(Debug, Default)]
pub struct InFlightCounter(AtomicUsize);

impl InFlightCounter {
    fn begin(&self) -> InFlightGuard<'_> {
        self.0.fetch_add(1, Ordering::Relaxed);
        InFlightGuard(&self.0)
    }
}

/// A counted request; ends on drop.
struct InFlightGuard<'a>(&'a AtomicUsize);

impl InFlightGuard<'_> {
    fn count(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    /// Lets other requests that are ready complete first. A read index or a commit makes many requests ready at once.
    /// If their answers are written together, a client wakes up once instead of once for each answer, which saves more
    /// than a third of the cost of a read (docs/performance.md).
    async fn yield_to_others(&self) {
        if self.count() > 1 {
            tokio::task::yield_now().await;
        }
    }
}

impl Drop for InFlightGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Service {
    /// Logs why a TLS handshake failed. The client often gets no reason.
    pub fn log_handshake_failure(&self, client: &Client, error: &str) {
        if self.throttle.allows(&self.clock, &client.address) {
            tracing::info!(target: "http", "TLS handshake error from {}:{}: {error}", client.address, client.port);
        }
    }

    /// Counts and logs a failed handshake, and explains the errors that have a known cause.
    pub(crate) fn report_handshake_error(&self, client: &Client, error: &std::io::Error) {
        match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
            // Only other nodes offer a raw key instead of a certificate. They know only the API address from `retry_join`.
            Some(rustls::Error::PeerIncompatible(rustls::PeerIncompatible::IncorrectCertificateTypeExtension)) => {
                let address = &client.address;
                tracing::debug!(target: "http", "a node at {address} looked for the cluster port at the API port");
            }
            Some(error) => {
                self.count_failed_handshake(crate::tls::classify_tls_error(error));
                self.log_handshake_failure(client, &crate::tls::explain_tls_error(error));
            }
            None => {
                self.count_failed_handshake(HandshakeFailure::Other);
                self.log_handshake_failure(client, &error.to_string());
            }
        }
    }

    pub(crate) fn count_failed_handshake(&self, reason: HandshakeFailure) {
        if let Some(counters) = self.handler.answer_counters() {
            counters.count_failed_handshake(reason);
        }
    }

    /// Serves a request; never panics. `place` is released when the request has ended completely.
    pub async fn serve(
        &self,
        client: Client,
        request: http::Request<Body>,
        place: Option<Arc<OwnedSemaphorePermit>>,
    ) -> http::Response<ResponseBody> {
        let counters = self.handler.answer_counters();
        let mut pending =
            counters.map(|counters| counters.begin_request(request.method().as_str(), request.uri().path()));
        let id = self.ids.uuid();
        let counted = self.under_way.begin();
        // Refuses only connections with many requests, so that a few busy clients do not block others or the health
        // checks.
        if counted.count() > limits::REQUESTS && place.as_deref().is_some_and(exceeds_fair_share) {
            let busy = Refusal::Core(Error::Unavailable("too many requests at once".to_string()));
            let reply = busy.reply(&id);
            count_answer(pending, reply.status);
            return self.headers.apply(reply);
        }
        let named_namespace =
            request.headers().get(&header_names::NAMESPACE).filter(|value| !value.is_empty()).cloned();
        let answer = match AssertUnwindSafe(self.serve_with_cors(&id, client, request, place, &mut pending))
            .catch_unwind()
            .await
        {
            Ok(answer) => answer,
            Err(_) => self.report_panic(&id).into(),
        };
        let status = http::StatusCode::from_u16(answer.reply.status);
        let status = status.unwrap_or(http::StatusCode::INTERNAL_SERVER_ERROR);
        let class = ["", "1xx", "2xx", "3xx", "4xx", "5xx"].get(usize::from(status.as_u16() / 100)).copied();
        self.metrics.add_with_labels(Metric::ResponseStatus, &[status.as_str(), class.unwrap_or("")], 1);
        count_answer(pending, status.as_u16());
        counted.yield_to_others().await;
        let mut response = self.headers.apply(answer);
        // Clients name the namespace in their errors.
        if let Some(value) = named_namespace {
            response.headers_mut().insert(&header_names::NAMESPACE, value);
        }
        response
    }

    /// Answers a request, and checks the CORS settings for cross-origin requests.
    async fn serve_with_cors(
        &self,
        id: &str,
        client: Client,
        request: http::Request<Body>,
        place: Option<Arc<OwnedSemaphorePermit>>,
        pending: &mut Option<PendingAnswer<'_>>,
    ) -> StreamingReply {
        let cors = if cors::has_origin_header(&request) { self.handler.cors().await } else { None };
        let permission = match cors.map(|cors| cors::check_origin(&cors, &request, id)) {
            None => Vec::new(),
            Some(Ok(permission)) => permission,
            Some(Err(reply)) => return (*reply).into(),
        };
        let asks_for_nonce = request.method() == http::Method::HEAD && router::is_nonce_path(request.uri().path());
        let answer = self.serve_request(id, client, request, place, pending).await;
        let mut answer = answer.unwrap_or_else(|refusal| refusal.reply(id).into());
        if asks_for_nonce && answer.reply.status == 204 {
            // RFC 8555 requires this status for new nonces.
            answer.reply.status = 200;
        }
        answer.reply.headers.extend(permission);
        answer
    }

    async fn serve_request(
        &self,
        id: &str,
        client: Client,
        request: http::Request<Body>,
        place: Option<Arc<OwnedSemaphorePermit>>,
        pending: &mut Option<PendingAnswer<'_>>,
    ) -> Result<StreamingReply, Refusal> {
        let (parts, mut body) = request.into_parts();
        let begun = self.read_head(&parts, client);
        // These answers do not depend on the body.
        if begun.as_ref().map_or(true, |(_, head, _)| is_health(head)) {
            set_uploading(pending, true);
            crate::body::discard(Pin::new(&mut body)).await;
        }
        // The share is held as long as the headers.
        let (client, head, _share) = begun?;
        let is_open = is_health(&head) || OPEN.contains(&head.path.trim_end_matches('/'));
        let hides = !self.hidden.is_empty() && is_open;
        if is_health(&head) {
            if !head.is_get {
                return Err(Refusal::NoSuchMethod);
            }
            let (facts, now) = (self.handler.health(), self.clock.now());
            let reply = match self.handler.is_draining() {
                true => health::draining_reply(&head.path, facts, &head.query, now),
                false => health::reply_for_path(&head.path, &facts, &head.query, now),
            };
            return Ok(self.redact_reply(hides, reply).into());
        }
        if self.handler.takes_upload(&head.path, head.operation) {
            return self.serve_upload(id, &parts, head, client, body, place).await;
        }
        let no_forwarding = head.no_forwarding;
        let deadline = tokio::time::Instant::now() + self.max_request_duration;
        let mut request = head.request_without_fields(id.to_string(), &parts.headers, client.clone());
        let body = match timeout_at(deadline, self.read_body(&request, body, pending)).await {
            Ok(body) => Arc::new(body?.with_permit(place)),
            Err(_) => return Err(Refusal::SlowBody),
        };
        (request.data, request.misplaced) = match self.parse_fields(&head, &parts.headers, &body, &client).await {
            Err(Refusal::Core(error)) => return Err(self.handler.refuse(&request, error).await.into()),
            fields => fields?,
        };
        let reply =
            match timeout_at(deadline, run_handler(&self.handler, &self.metrics, request, Some(Arc::clone(&body))))
                .await
            {
                Err(_) => error::timeout_reply(id),
                Ok(Err(HandlerPanic)) => error::panic_reply(id),
                Ok(Ok(Ok(mut response))) => {
                    let rest = response.rest.take();
                    let tenant = async {
                        let request = head.request_without_fields(id.to_string(), &parts.headers, client.clone());
                        self.handler.tenant_of(&request).await
                    };
                    let reply = response::offloaded_reply(&self.offload, tenant, response, id).await;
                    return Ok(StreamingReply { reply: self.redact_reply(hides, reply), rest });
                }
                Ok(Ok(Err(Error::Standby))) => {
                    self.forward_or_redirect(id, &parts, &body, client, no_forwarding, deadline).await?
                }
                Ok(Ok(Err(failure))) => error::error_reply(&failure, id),
            };
        Ok(reply.into())
    }

    /// Reads the body if the handler admits the request, and reserves the memory for its parsed values.
    async fn read_body(
        &self,
        request: &Request,
        mut body: Body,
        pending: &mut Option<PendingAnswer<'_>>,
    ) -> Result<BufferedBody, Refusal> {
        if body.is_end_stream() {
            return Ok(BufferedBody::default());
        }
        let size = body.size_hint();
        let may_be_large = size.upper().is_none_or(|bytes| bytes > limits::BODY_UNCHECKED as u64);
        let admission = self.handler.admit(request, may_be_large).await;
        set_uploading(pending, true);
        let limit = match admission {
            Ok(limit) => limit,
            Err(error) => {
                crate::body::discard(Pin::new(&mut body)).await;
                return Err(error.into());
            }
        };
        let tenant = if may_be_large { self.handler.tenant_of(request).await } else { None };
        let mut budget = self.budget.for_caller(limit.is_some(), tenant);
        // A body above the listener's limit gets the same error for all callers.
        let fits_listener = size.lower() <= self.max_request_size as u64;
        let limit = limit.filter(|limit| fits_listener && limit.bytes < self.max_request_size);
        let BodyLimit { bytes, refusal } =
            limit.unwrap_or(BodyLimit { bytes: self.max_request_size, refusal: Error::TooLarge });
        let mut held = match crate::body::read(body, bytes, &budget).await {
            Err(Refusal::Core(Error::TooLarge)) => return Err(self.handler.refuse(request, refusal).await.into()),
            held => held?,
        };
        set_uploading(pending, false);
        let parsed = match Offload::is_small_input(held.bytes.len()) {
            true => ParsedSize::of(&held.bytes),
            false => {
                let (offload, bytes) = (self.offload.for_client(&request.client.address), held.bytes.clone());
                offload.run(Pool::Compute, move || ParsedSize::of(&bytes)).await
            }
        };
        // A short text may have many values.
        if !may_be_large && !parsed.is_free() {
            budget = self.budget.for_request(&*self.handler, request).await?;
        }
        budget.reserve_parsed(&mut held, parsed).await?;
        Ok(held)
    }

    /// Serves a request that reads its body as a stream, without limits for size and time. A standby redirects the
    /// client to the active node, because forwarding would send the body through two nodes.
    async fn serve_upload(
        &self,
        id: &str,
        parts: &Parts,
        head: router::RequestHead,
        client: Client,
        body: Body,
        place: Option<Arc<OwnedSemaphorePermit>>,
    ) -> Result<StreamingReply, Refusal> {
        let pieces = crate::body::stream_body(body, &parts.headers);
        // The body contains no fields.
        let data = fields::from_query(&head.query);
        let request = head.request_without_fields(id.to_string(), &parts.headers, client);
        let request = Request { data, upload: Some(Upload::new(pieces)), ..request };
        let held = Arc::new(BufferedBody::default().with_permit(place));
        match run_handler(&self.handler, &self.metrics, request, Some(held)).await {
            Err(HandlerPanic) => Ok(error::panic_reply(id).into()),
            Ok(Ok(mut response)) => {
                let rest = response.rest.take();
                Ok(StreamingReply { reply: response::success_reply(response, id), rest })
            }
            Ok(Err(Error::Standby)) => self.redirect(parts).await.map(StreamingReply::from),
            Ok(Err(failure)) => Ok(error::error_reply(&failure, id).into()),
        }
    }

    /// Empties the hidden fields of an answer if `hides` is true.
    fn redact_reply(&self, hides: bool, reply: Reply) -> Reply {
        if !hides {
            return reply;
        }
        let Ok(mut body) = serde_json::from_slice::<Value>(&reply.body) else { return reply };
        clear_fields(&mut body, &self.hidden);
        Reply { body: format!("{body}\n").into(), ..reply }
    }

    /// Reads the client's address and the head, and takes a share for long headers.
    fn read_head(
        &self,
        parts: &Parts,
        client: Client,
    ) -> Result<(Client, router::RequestHead, Option<OwnedSemaphorePermit>), Refusal> {
        let client = match &self.forwarded_for {
            None => client,
            Some(options) => {
                forwarded_for::resolve_client(client, &parts.headers, options).map_err(Refusal::invalid)?
            }
        };
        let head = router::parse_head(parts)?;
        let share = self.budget.reserve_headers(&parts.headers)?;
        let is_of = |family: &&str| head.path.starts_with(family) || family.strip_suffix('/') == Some(&*head.path);
        if self.closed.iter().any(is_of) {
            return Err(Refusal::NoSuchMethod);
        }
        let is_metrics = head.path.trim_end_matches('/') == "sys/metrics";
        let is_marked = || parts.headers.get("x-vault-request").is_some_and(|value| value == "true");
        if self.requires_header && !is_metrics && !is_health(&head) && !is_marked() {
            return Err(Refusal::Unmarked);
        }
        match self.serves {
            ServedPaths::AllButMetrics if is_metrics => Err(Refusal::Core(Error::denied())),
            ServedPaths::OnlyMetrics if !is_metrics => Err(Refusal::NoSuchPath),
            _ => Ok((client, head, share)),
        }
    }

    /// Returns the fields of a request. Long bodies are parsed on another thread, because heartbeats share the threads of
    /// the runtime.
    async fn parse_fields(
        &self,
        head: &router::RequestHead,
        headers: &http::HeaderMap,
        body: &Arc<BufferedBody>,
        client: &Client,
    ) -> Result<router::ParsedFields, Refusal> {
        if Offload::is_small_input(body.bytes.len()) {
            return head.parse_fields(headers, &body.bytes);
        }
        let (head, headers, body) = (head.clone(), headers.clone(), Arc::clone(body));
        self.offload
            .for_client(&client.address)
            .run(Pool::Compute, move || head.parse_fields(&headers, &body.bytes))
            .await
    }

    /// Runs on a standby: forwards the request to the active node, or redirects the client if it asked for that.
    async fn forward_or_redirect(
        &self,
        id: &str,
        parts: &Parts,
        body: &Arc<BufferedBody>,
        client: Client,
        no_forwarding: bool,
        deadline: tokio::time::Instant,
    ) -> Result<Reply, Refusal> {
        if no_forwarding {
            return self.redirect(parts).await;
        }
        // Builds the request again from its parts, so that requests on the active node need no copy.
        let head = router::parse_head(parts)?;
        let (data, misplaced) = self.parse_fields(&head, &parts.headers, body, &client).await?;
        let offload = self.offload.for_client(&client.address);
        let request =
            Request { data, misplaced, ..head.request_without_fields(id.to_string(), &parts.headers, client) };
        let request = offload.compute(body.bytes.len(), move || request.into()).await;
        let (handler, held) = (Arc::clone(&self.handler), Arc::clone(body));
        let forwarded = tokio::spawn(async move {
            let answer = handler.forward(request).await;
            drop(held);
            answer
        });
        match timeout_at(deadline, forwarded).await {
            Err(_) => Ok(error::timeout_reply(id)),
            Ok(Err(_)) => Ok(self.report_panic(id)),
            Ok(Ok(Ok(answer))) => Ok(answer),
            Ok(Ok(Err(failure))) => Ok(error::error_reply(&failure, id)),
        }
    }

    async fn redirect(&self, parts: &Parts) -> Result<Reply, Refusal> {
        let _ = tokio::time::timeout(self.max_request_duration, self.handler.wait_for_active_node()).await;
        let address = self.handler.active_api_address().ok_or(Refusal::Core(Error::Standby))?;
        let path = parts.uri.path_and_query().map_or("/", |text| text.as_str());
        Ok(Reply::redirect(&address, path))
    }

    /// Counts a panic in the listener's own code; [`run`] counts those of the handler.
    fn report_panic(&self, id: &str) -> Reply {
        self.metrics.add(Metric::HttpPanics, 1);
        error::panic_reply(id)
    }
}

/// Paths whose answers describe the node and its cluster to clients without a token.
const OPEN: [&str; 6] = [
    "sys/health",
    "sys/leader",
    "sys/seal-status",
    "sys/unseal",
    "sys/replication/status",
    "sys/replication/dr/status",
];

/// Empties the fields with these names, at any depth.
fn clear_fields(value: &mut Value, names: &[&str]) {
    match value {
        Value::Object(fields) => fields.iter_mut().for_each(|(name, value)| match names.contains(&name.as_str()) {
            true if value.is_array() => *value = Value::Array(Vec::new()),
            true => *value = Value::from(""),
            false => clear_fields(value, names),
        }),
        Value::Array(values) => values.iter_mut().for_each(|value| clear_fields(value, names)),
        _ => {}
    }
}

/// The error after a panic in the code that served a request.
#[derive(Debug)]
pub struct HandlerPanic;

/// Serves a request to its end, even if the caller stops waiting. The share for its body is held until then.
///
/// # Errors
/// [`HandlerPanic`] after a panic.
pub async fn run_handler(
    handler: &Arc<dyn Handler>,
    metrics: &Metrics,
    request: Request,
    held: Option<Arc<BufferedBody>>,
) -> Result<Result<Response>, HandlerPanic> {
    let client = &*request.client.address;
    tracing::debug!(target: "http", request_id = request.id, client, operation = ?request.operation, "request");
    let (handler, counted) = (Arc::clone(handler), metrics.clone());
    let served = DetachOnDrop::new(async move {
        let under_way = counted.request_started();
        let outcome = handler.handle(request).await;
        under_way.record_duration();
        drop(held);
        outcome
    });
    served.await.map_err(|_| {
        metrics.add(Metric::HttpPanics, 1);
        HandlerPanic
    })
}

/// Returns true if this connection has more than its fair share of running requests.
fn exceeds_fair_share(place: &OwnedSemaphorePermit) -> bool {
    let free = place.semaphore().available_permits();
    (limits::HTTP2_STREAMS as usize).saturating_sub(free) > limits::REQUESTS / limits::CONNECTIONS
}

fn count_answer(pending: Option<PendingAnswer<'_>>, status: u16) {
    if let Some(pending) = pending {
        pending.finish(status);
    }
}

fn set_uploading(pending: &mut Option<PendingAnswer<'_>>, is_uploading: bool) {
    if let Some(pending) = pending {
        pending.set_uploading(is_uploading);
    }
}

/// Returns whether the listener answers the path itself, so that it works even if nothing else does.
fn is_health(head: &router::RequestHead) -> bool {
    health::is_health_path(&head.path) && head.operation != Operation::Help
}
