//! Decides by the path which part of the server answers a request: the API or the console.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::Response;
use axum::{Extension, Router};
use http_body_util::Either;
use tower_service::Service as _;

use holdfast_base::sync::RwLock;
use holdfast_config::logging::Level;

use crate::completeness::Completeness;
use crate::connection::RequestOrigin;
use crate::console;
use crate::reply::Reply;
use crate::request_log::RequestLogEntry;
use crate::service::Service;
use crate::websocket::Handshake;

/// The parts that a listener serves.
#[derive(Clone)]
pub struct App {
    pub service: Arc<Service>,
    router: Router,
    /// An additional path for metrics, for scrapers that cannot use a path of the API.
    metrics_path: Option<Arc<str>>,
    /// The level at which completed requests are logged.
    pub(crate) request_log: Arc<RwLock<Option<Level>>>,
}

impl App {
    /// Serves the API of `service`, and optionally the console and metrics at another path. The API checks all paths
    /// itself, because the paths of a mount are known only at run time, and because clients get a hint for a path with
    /// a typing mistake.
    pub fn new(service: Arc<Service>, console: bool, metrics_path: Option<String>) -> App {
        let router = if console { console::routes() } else { Router::new() };
        let router = router.fallback(api_handler).with_state(Arc::clone(&service));
        App { service, router, metrics_path: metrics_path.map(Arc::from), request_log: Arc::new(RwLock::new(None)) }
    }

    pub async fn route(&self, origin: RequestOrigin, mut request: http::Request<hyper::body::Incoming>) -> Response {
        let level = *self.request_log.read();
        let entry = level.map(|level| RequestLogEntry::begin(level, &origin.client, &request));
        if self.metrics_path.as_deref() == Some(request.uri().path()) {
            let query = request.uri().query().map(|query| format!("?{query}")).unwrap_or_default();
            *request.uri_mut() = format!("/v1/sys/metrics{query}").parse().unwrap_or_default();
        }
        // Most requests have such a path and bypass the router, which would also change the answer to a HEAD.
        let response = if request.uri().path().starts_with("/v1/") && request.method() != http::Method::HEAD {
            serve_api(&self.service, origin, request.map(Body::new)).await
        } else {
            request.extensions_mut().insert(origin);
            self.router.clone().call(request).await.unwrap_or_else(|never| match never {})
        };
        if let Some(entry) = entry {
            entry.write(response.status());
        }
        response
    }
}

/// Returns a complete answer, with the headers that all answers have.
pub(crate) fn to_http_response(service: &Service, reply: Reply) -> Response {
    service.headers.apply(reply).map(|body| match body {
        Either::Left(whole) => Body::new(whole),
        Either::Right(_) => Body::empty(),
    })
}

async fn api_handler(
    State(service): State<Arc<Service>>,
    Extension(origin): Extension<RequestOrigin>,
    request: Request,
) -> Response {
    serve_api(&service, origin, request).await
}

async fn serve_api(service: &Service, origin: RequestOrigin, mut request: Request) -> Response {
    let handshake = Handshake::take(&mut request);
    let answer = service.serve(origin.client.clone(), request, Some(Arc::clone(&origin.place))).await;
    let answer = match (handshake, answer.into_parts()) {
        (Some(handshake), (mut head, Either::Right(parts))) => {
            head.status = http::StatusCode::SWITCHING_PROTOCOLS;
            head.headers.remove(http::header::CONTENT_TYPE);
            head.headers.extend(handshake.headers.clone());
            origin.continue_after_upgrade(async move { drop(handshake.send_lines(parts).await) });
            return Response::from_parts(head, Body::empty());
        }
        (_, (head, body)) => http::Response::from_parts(head, body),
    };
    let media_type = answer.headers().get(http::header::CONTENT_TYPE).map(http::HeaderValue::as_bytes);
    let completeness = Completeness::of_media_type(media_type.unwrap_or_default());
    answer.map(|body| match body {
        Either::Left(whole) => Body::new(whole),
        Either::Right(parts) => Body::new(origin.stream_checked_body(parts, completeness)),
    })
}
