//! The processing of a request from its token to its answer. The order of the steps is enforced by types: a step that
//! needs an earlier check takes a value that only this check can create (`UnsealedKeys`, `Caller`, `AuthorizedRequest`,
//! `AuditReceipt`).
//!
//! Each function of this table calls the next one:
//!
//! | function | file | step |
//! |---|---|---|
//! | [`process_request`], `run_and_measure` | this one | sends most requests of the root past the next step |
//! | `resolve_and_run` | this one | finds the namespace, by `namespace.rs` |
//! | `run_in_namespace` | this one | finds the endpoint; reports the time of the request |
//! | `run_and_audit` | this one | serves endpoints without a token; writes the audit entry of the outcome |
//! | `retry_on_conflict` | this one | repeats the steps below |
//! | `run_attempt` | `guards.rs` | **all guards in their order**, the endpoint, and the commit |

mod access;
mod admission;
mod attempt;
mod commands;
mod consistency;
mod dispatch;
mod election;
mod guards;
mod lists;
mod namespace;
mod progress;
mod rates;
mod recovery;
mod rehearsal;
mod resend;
mod standby;
mod subject;
mod target;
mod tenants;
mod trailing_slash;

pub use admission::{BodyLimit, admit_body, refuse_body};
pub use election::ElectionWait;
pub use rates::serve_counted_reads;
pub use resend::may_resend;
pub use tenants::tenant_of_body;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;

use crate::Core;
use crate::api::endpoint::AnonymousAccess;
use crate::request::approvals::ApprovedRequest;
use crate::request::lease_counts::with_reservations;
use crate::request::pipeline::admission::{check_rate_limits_early, refuse_unresolved};
use crate::request::pipeline::consistency::explain_if_replaced;
use crate::request::pipeline::guards::run_attempt;
use crate::request::pipeline::progress::RequestState;
use crate::request::rate_limits::CountMode;
use holdfast_backend::logical::route::AuditMode;
use holdfast_backend::logical::{Error, Operation, Request, Response, Result};
use holdfast_base::runtime::box_in_place;
use holdfast_base::runtime::failpoint::{mark, mark_if};
use holdfast_base::telemetry::{RequestStep, RequestTimes};
use holdfast_config::initialize::RequestName;
use holdfast_node::replication::secondary_error;

/// Serves a request.
///
/// # Errors
/// [`Error::Standby`] if the active node must serve the request; otherwise the error for the client.
// An `async fn` would be compiled again, with all that it awaits, by each crate that calls it.
#[inline(never)]
pub fn process_request<'a>(core: &'a Core, request: &'a Request) -> BoxFuture<'a, Result<Response>> {
    holdfast_raft::in_scope!("request", boxed box_in_place(|| run_and_measure(core, request, Origin::Client, false)))
}

/// Like [`process_request`], for an answer that is only encoded and sent. Its data may be JSON text
/// ([`holdfast_backend::logical::data_text`]).
#[inline(never)]
pub fn process_http_request<'a>(core: &'a Core, request: &'a Request) -> BoxFuture<'a, Result<Response>> {
    holdfast_raft::in_scope!("request", boxed box_in_place(|| run_and_measure(core, request, Origin::Client, request.wrap_ttl.is_none())))
}

/// Serves a request of the `initialize` stanzas. If its transaction writes, it also stores that the request is done.
///
/// # Errors
/// Like [`process_request`].
#[inline(never)]
pub fn process_init_request<'a>(
    core: &'a Core,
    request: &'a Request,
    name: &RequestName,
) -> BoxFuture<'a, Result<Response>> {
    Box::pin(run_and_measure(core, request, Origin::Init(Box::new(name.clone())), false))
}

/// Runs the request whose wrapping token an unwrap has spent. It is never forwarded or sent again.
fn run_approved(core: &Core, approved: Arc<ApprovedRequest>) -> BoxFuture<'_, Result<Response>> {
    const SPENT: &str = "the approval is spent: ask again";
    Box::pin(async move {
        let outcome = run_and_measure(core, &approved.request, Origin::Approval(Arc::clone(&approved)), false).await;
        outcome.map_err(|error| match error {
            Error::Invalid(reasons) => Error::Invalid([reasons, vec![SPENT.into()]].concat()),
            Error::Denied(reasons) => Error::Denied([reasons, vec![SPENT.into()]].concat()),
            // After a 429 or a 503, clients would repeat the unwrap, and show only that its token is invalid.
            Error::Standby | Error::Conflict | Error::Sealed | Error::Unavailable(_) | Error::TooMany { .. } => {
                Error::invalid(format!("the request has not run: {error}; {SPENT}"))
            }
            error => error,
        })
    })
}

/// What has started a request.
enum Origin {
    Client,
    Init(Box<RequestName>),
    Approval(Arc<ApprovedRequest>),
}

/// Runs a request and reports the time of its parts. An error gets the headers of the rate limits.
async fn run_and_measure(core: &Core, request: &Request, origin: Origin, accepts_data_text: bool) -> Result<Response> {
    let began = core.runtime.clock.boot();
    let times = RequestTimes::begin(began);
    let mut state = RequestState { times, accepts_data_text, ..RequestState::default() };
    match origin {
        Origin::Client => {}
        Origin::Init(name) => state.init_name = Some(name),
        Origin::Approval(approved) => state.approved = Some(approved),
    }
    let in_root = match namespace::is_for_root(core, request) {
        true => run_in_namespace(core, request, began, &mut state).await,
        false => None,
    };
    let outcome = match in_root {
        Some(outcome) => outcome,
        None => box_in_place(|| resolve_and_run(core, request, began, &mut state)).await,
    };
    if let Some(approved) = state.unwrapped.take().filter(|_| outcome.is_ok()) {
        // The unwrap gives up its place among the requests of its tenant.
        (state.tenant_share, state.record_memory) = (None, None);
        drop(outcome);
        return run_approved(core, approved.into()).await;
    }
    match outcome {
        // These errors get no headers here. The caller of this function handles the first two: it forwards or retries
        // the request. The last one has its own headers.
        Err(error @ (Error::Standby | Error::Conflict | Error::TooMany { .. })) => Err(error),
        Err(error) if !state.rate_headers.is_empty() => {
            Err(Error::With { error: Box::new(error), headers: state.rate_headers })
        }
        outcome => outcome,
    }
}

/// Runs a request in its namespace, again if that has changed meanwhile.
async fn resolve_and_run(
    core: &Core,
    request: &Request,
    began: Duration,
    state: &mut RequestState,
) -> Result<Response> {
    const RESOLUTIONS_MAX: usize = 8;
    state.client_path = Some(request.path.clone());
    for _ in 0..RESOLUTIONS_MAX {
        let epoch = core.raft.state().epoch();
        let resolution = match namespace::resolve(core, request, &request.path).await {
            Ok(resolution) => resolution,
            Err(error) => {
                let error = explain_if_replaced(core, request, state, epoch, error);
                return Err(refuse_unresolved(core, request, core.node.explain_if_removed(error)).await);
            }
        };
        let inner = state.enter(resolution, request);
        if let Some(outcome) = run_in_namespace(core, &inner, began, state).await {
            return outcome;
        }
    }
    Err(refuse_unresolved(core, request, Error::Unavailable("the namespace changed too often".into())).await)
}

/// Runs a request whose path is within its namespace. Returns `None` if it must be resolved again.
async fn run_in_namespace(
    core: &Core,
    request: &Request,
    began: Duration,
    state: &mut RequestState,
) -> Option<Result<Response>> {
    let trimmed = match request.operation.writes() && request.path.ends_with('/') {
        true => Box::pin(trailing_slash::trim(core, request)).await,
        false => None,
    };
    let request = trimmed.as_deref().unwrap_or(request);
    state.select_target(core, request);
    let synced = core.metrics.total_sync_time();
    let epoch = core.raft.state().epoch();
    let outcome = run_and_audit(core, request, state).await;
    let outcome = outcome.map_err(|error| explain_if_replaced(core, request, state, epoch, error));
    let outcome = outcome.map_err(|error| core.node.explain_if_removed(error));
    if std::mem::take(&mut state.is_misrouted) {
        // The audit entry and the answer of another service belong to the old place.
        (state.audit_receipt, state.external_answer, state.tenant_share) = (None, None, None);
        return None;
    }
    core.report_timings(request, &state.times, synced, outcome.as_ref().err());
    commands::record_command(core, request, state, began, &outcome);
    if let Err(error) = &outcome {
        commands::record_refusal(core, &state.target, error);
    }
    Some(outcome)
}

/// Runs a request, in a transaction unless its endpoint needs neither token nor unsealed node, and writes the audit
/// entry of its outcome.
async fn run_and_audit(core: &Core, request: &Request, state: &mut RequestState) -> Result<Response> {
    let _in_flight = core.traffic.in_flight.register(request, core.runtime.clock.now());
    let open = state.target.anonymous_handler(request);
    if open.is_some() && !state.rate_counted && (state.target.is_for_this_node() || core.node.is_active()) {
        state.rate_headers = Box::pin(check_rate_limits_early(core, request, CountMode::Always)).await?;
        state.rate_counted = true;
    }
    let is_silent = open.is_some() && state.target.audit_mode() == AuditMode::Silent;
    let needs_entry = open.is_some_and(|open| open.access != AnonymousAccess::HandlerDecides) && !is_silent;
    if needs_entry && (state.target.is_for_this_node() || core.node.is_active()) {
        state.audit_receipt = Some(Box::pin(core.audit_before_auth(request, state.target.audit_mode(), None)).await?);
        state.record_time(core, RequestStep::Audit);
    }
    let answer = match open {
        // Without this check, a node that has just become active would serve the request without an audit entry.
        Some(_) if needs_entry && state.audit_receipt.is_none() => {
            Some(Err(core.node.require_unsealed().await.err().unwrap_or(Error::Standby)))
        }
        Some(_) if !core.replication.is_serving() && !state.target.is_for_secondary => Some(Err(secondary_error())),
        Some(_) if !state.target.source.is_live() => Some(Err(recovery::unsupported_error(None))),
        Some(open) => Box::pin(guards::run_anonymous(core, request, state, open)).await.transpose(),
        None if state.target.operation_spec.is_none() && state.target.path_needs_no_token(request) => {
            Some(Err(Error::Unsupported))
        }
        None => None,
    };
    state.record_time(core, RequestStep::Engine);
    let outcome = match answer {
        Some(answer) if is_silent => return answer,
        Some(answer) => answer,
        None => retry_on_conflict(core, request, state).await,
    };
    let outcome = outcome.map(|mut response| {
        response.headers.append(&mut state.rate_headers);
        response
    });
    if state.skips_audit || state.is_misrouted && state.audit_receipt.is_none() {
        return outcome;
    }
    let has_answer = outcome.is_ok();
    let outcome = core.audit_outcome(request, state.target.operation_spec, state.audit_receipt.as_ref(), outcome).await;
    state.record_time(core, RequestStep::Audit);
    match outcome {
        // The audit devices of this node refuse the entry, but those of the active node may accept it.
        Err(_) if state.on_standby && has_answer => Err(Error::Standby),
        outcome => outcome,
    }
}

/// Repeats the request until an attempt has no conflict with other requests.
async fn retry_on_conflict(core: &Core, request: &Request, state: &mut RequestState) -> Result<Response> {
    let (mut conflicts, whole) = (0, request.whole_path());
    // The creations of a tenant's namespaces conflict with each other, so they share a queue.
    let name = request.path.strip_prefix("sys/namespaces/").filter(|name| !name.contains('/'));
    let path = &whole[..whole.len() - name.map_or(0, str::len)];
    let (mut line, retries) = (None, core.runtime.limits.conflict_retries);
    let writes = request.operation.writes() || request.operation == Operation::Delete;
    loop {
        if line.is_none() && (writes || conflicts > 0) && core.traffic.conflicts.has_requests_for(path) {
            // The queue may wait for the tenant's database.
            tenants::take_request_share(core, state)?;
            // The future is boxed, because few requests need space for it.
            Box::pin(core.traffic.conflicts.wait_for_queued(path)).await;
            state.record_time(core, RequestStep::Queue);
        }
        let outcome = with_reservations(pin!(run_attempt(core, request, state))).await;
        match outcome {
            Ok(None) => continue,
            Err(error) if state.is_misrouted => return Err(error),
            Err(Error::Standby) if mark_if("deposed-after-use", state.use_epoch.is_some()) => {
                let text =
                    "this node lost its leadership: the request had no effect, but it counts as a use of its token";
                return Err(Error::Unavailable(text.into()));
            }
            Err(Error::Standby) if state.target.reads_local_data() => {
                let text = "this node cannot check the token: there is no active node, or the token has a limited \
                            number of uses, which only the active node counts";
                return Err(Error::Unavailable(text.into()));
            }
            Err(Error::Conflict) if conflicts < retries / 2 => {}
            Err(Error::Conflict) if line.is_none() => {
                mark("conflicts-queue");
                line = Some(Box::pin(core.traffic.conflicts.wait_for_turn(path)).await);
                state.record_time(core, RequestStep::Queue);
            }
            Err(Error::Conflict) if conflicts < 2 * retries => {}
            Err(Error::Conflict) => return Err(Error::Unavailable("too many conflicting writes".into())),
            Ok(Some(response)) => return Ok(response),
            Err(error) => return Err(error),
        }
        conflicts += 1;
    }
}
