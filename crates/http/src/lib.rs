//! Listeners, TLS, routes, limits of requests and the format of answers: everything about HTTP, and nothing else.
//!
//! The steps of a request: [`listener`] accepts the connection and does the handshake ([`tls`]), [`connections`] counts
//! it, [`app`] chooses the API or the console by the path, [`service`] answers for the API, [`body`] reads the body,
//! [`router`] and [`fields`] build a [`core::Request`](holdfast_backend::logical::Request) within the [`limits`], the [`Handler`]
//! serves it, [`response`] and [`error`] convert the result to a [`reply`], and [`headers`] adds headers. A standby
//! forwards the request ([`forward`]) or redirects the client.
#![forbid(unsafe_code)]
// The second simulator has no listeners.
#![cfg(not(madsim))]

pub mod app;
pub mod body;
mod completeness;
pub mod connection;
pub mod connections;
mod console;
pub mod cors;
mod detach;
pub mod error;
pub mod fields;
pub mod forward;
pub mod forwarded_for;
mod header_names;
pub mod headers;
pub mod health;
pub mod listener;
pub mod proxy_protocol;
pub mod reply;
mod request_log;
pub mod response;
pub mod router;
pub mod self_signed;
pub mod service;
mod snapshot_params;
pub mod tls;
mod websocket;

use std::sync::Arc;

use futures_util::future::BoxFuture;

use holdfast_backend::logical::{Error, Operation, Request, Response, Result};
use holdfast_base::runtime::shares::TenantId;
use holdfast_core::journal::counters::AnswerCounters;
use holdfast_core::request::cors::Cors;
use holdfast_core::request::pipeline::BodyLimit;

pub use holdfast_node::node_info::HealthStatus;

pub use error::Refusal;
pub use forward::{ForwardedReply, ForwardedRequest};
pub use listener::{Address, ListenError, ListenerOptions, Server};
pub use reply::Reply;
pub use self_signed::{SelfSignedCerts, self_signed};
pub use tls::{Tls, TlsError};

/// Serves the requests; the core implements it.
pub trait Handler: Send + Sync + 'static {
    /// Serves a request. For [`Error::Standby`] the listener forwards the request or redirects the client. The future
    /// runs to its end even if the client disconnects, and a panic in it ends only this request.
    fn handle(&self, request: Request) -> BoxFuture<'static, Result<Response>>;

    /// Decides whether the body of a request is read; see [`holdfast_core::request::pipeline::admit`].
    fn admit<'a>(&'a self, request: &'a Request, may_be_large: bool) -> BoxFuture<'a, Result<Option<BodyLimit>>> {
        let _ = (request, may_be_large);
        Box::pin(std::future::ready(Ok(None)))
    }

    /// Returns the tenant for which the memory of a large body counts.
    fn tenant_of<'a>(&'a self, request: &'a Request) -> BoxFuture<'a, Option<TenantId>> {
        let _ = request;
        Box::pin(std::future::ready(None))
    }

    /// Returns the client's error for a request whose body was refused; see [`holdfast_core::request::pipeline::refuse`].
    fn refuse<'a>(&'a self, request: &'a Request, error: Error) -> BoxFuture<'a, Error> {
        let _ = request;
        Box::pin(std::future::ready(error))
    }

    /// Returns true if the request reads its body as a stream ([`Upload`](holdfast_backend::logical::Upload)).
    fn takes_upload(&self, path: &str, operation: Operation) -> bool {
        let _ = (path, operation);
        false
    }

    /// Returns the facts for `sys/health`.
    fn health(&self) -> HealthStatus;

    /// Returns true if the node stops soon. Its health check then fails, and each connection ends after its next answer.
    fn is_draining(&self) -> bool {
        false
    }

    /// Returns the counters of the node's journal, if there is one.
    fn answer_counters(&self) -> Option<&AnswerCounters> {
        None
    }

    /// Returns the CORS settings; `None` if CORS is disabled. Called for requests with the header `Origin`.
    fn cors(&self) -> BoxFuture<'_, Option<Arc<Cors>>> {
        Box::pin(std::future::ready(None))
    }

    /// Forwards a request to the active node. An error before the request was sent is [`Error::Unavailable`], any later
    /// one is [`Error::Unknown`].
    fn forward(&self, request: ForwardedRequest) -> BoxFuture<'static, Result<ForwardedReply>> {
        let _ = request;
        Box::pin(std::future::ready(Err(Error::Standby)))
    }

    /// Waits for the end of an election, so that no client is redirected to a dead node.
    fn wait_for_active_node(&self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::ready(()))
    }

    /// Returns the active node's API address (`https://host:8200`); `None` if unknown.
    fn active_api_address(&self) -> Option<String> {
        None
    }
}
