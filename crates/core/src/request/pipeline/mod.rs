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
//! | `run_transaction` | this one | begins and commits the transaction; a standby continues in `standby.rs` |
//! | `authorize_and_dispatch` | `guards.rs` | rate limits, token, policies, audit entry of the request, uses |
//! | `dispatch_and_wrap` | `dispatch.rs` | counts the request for the metrics; wraps the answer if the client asks |
//! | `call_endpoint` | `dispatch.rs` | calls the function of the endpoint, and carries out its effect |

mod admission;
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

use std::time::Duration;

use futures_util::future::BoxFuture;

use crate::Core;
use crate::api::endpoint::AnonymousAccess;
use crate::request::external::NextStep;
use crate::request::init_exchange;
use crate::request::pipeline::admission::{check_rate_limits_early, refuse_unresolved};
use crate::request::pipeline::consistency::{
    ReadProof, acquire_read_index, check_reads, ensure_linearizable, explain_if_replaced, has_no_effect, is_repeatable,
    is_single_commit,
};
use crate::request::pipeline::dispatch::AttemptResult;
use crate::request::pipeline::guards::authorize_and_dispatch;
use crate::request::pipeline::progress::RequestState;
use crate::request::pipeline::standby::read_on_standby;
use crate::request::rate_limits::CountMode;
use crate::request::upgrades::await_upgrades;
use crate::snapshots::loaded;
use holdfast_backend::logical::route::AuditMode;
use holdfast_backend::logical::{Error, Operation, Request, Response, Result, snapshot};
use holdfast_backend::policy::lists::CLUSTER_VERSION as SCAN_VERSION;
use holdfast_base::limits;
use holdfast_base::runtime::box_in_place;
use holdfast_base::runtime::delay::hold_point;
use holdfast_base::runtime::failpoint::{mark, mark_if, plant};
use holdfast_base::telemetry::{RequestStep, RequestTimes};
use holdfast_config::initialize::RequestName;
use holdfast_node::replication::secondary_error;
use holdfast_node::self_init::progress::put_exchange;

/// Serves a request.
///
/// # Errors
/// [`Error::Standby`] if the active node must serve the request; otherwise the error for the client.
// An `async fn` would be compiled again, with all that it awaits, by each crate that calls it.
#[inline(never)]
pub fn process_request<'a>(core: &'a Core, request: &'a Request) -> BoxFuture<'a, Result<Response>> {
    box_in_place(|| run_and_measure(core, request, None, false))
}

/// Like [`process_request`], for an answer that is only encoded and sent. Its data may be JSON text
/// ([`holdfast_backend::logical::data_text`]).
#[inline(never)]
pub fn process_http_request<'a>(core: &'a Core, request: &'a Request) -> BoxFuture<'a, Result<Response>> {
    box_in_place(|| run_and_measure(core, request, None, request.wrap_ttl.is_none()))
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
    Box::pin(run_and_measure(core, request, Some(Box::new(name.clone())), false))
}

/// Runs a request and reports the time of its parts. An error gets the headers of the rate limits.
async fn run_and_measure(
    core: &Core,
    request: &Request,
    init_name: Option<Box<RequestName>>,
    accepts_data_text: bool,
) -> Result<Response> {
    let began = core.runtime.clock.boot();
    let times = RequestTimes::begin(began);
    let mut progress = RequestState { times, init_name, accepts_data_text, ..RequestState::default() };
    let in_root = match namespace::is_for_root(core, request) {
        true => run_in_namespace(core, request, began, &mut progress).await,
        false => None,
    };
    let outcome = match in_root {
        Some(outcome) => outcome,
        None => box_in_place(|| resolve_and_run(core, request, began, &mut progress)).await,
    };
    match outcome {
        // These errors get no headers here. The caller of this function handles the first two: it forwards or retries
        // the request. The last one has its own headers.
        Err(error @ (Error::Standby | Error::Conflict | Error::TooMany { .. })) => Err(error),
        Err(error) if !progress.rate_headers.is_empty() => {
            Err(Error::With { error: Box::new(error), headers: progress.rate_headers })
        }
        outcome => outcome,
    }
}

/// Runs a request in its namespace, again if that has changed meanwhile.
async fn resolve_and_run(
    core: &Core,
    request: &Request,
    began: Duration,
    progress: &mut RequestState,
) -> Result<Response> {
    const RESOLUTIONS_MAX: usize = 8;
    progress.client_path = Some(request.path.clone());
    for _ in 0..RESOLUTIONS_MAX {
        let epoch = core.raft.state().epoch();
        let resolution = match namespace::resolve(core, request, &request.path).await {
            Ok(resolution) => resolution,
            Err(error) => {
                let error = explain_if_replaced(core, request, progress, epoch, error);
                return Err(refuse_unresolved(core, request, core.node.explain_if_removed(error)).await);
            }
        };
        let inner = progress.enter(resolution, request);
        if let Some(outcome) = run_in_namespace(core, &inner, began, progress).await {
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
    progress: &mut RequestState,
) -> Option<Result<Response>> {
    let trimmed = match request.operation.writes() && request.path.ends_with('/') {
        true => Box::pin(trailing_slash::trim(core, request)).await,
        false => None,
    };
    let request = trimmed.as_deref().unwrap_or(request);
    progress.select_target(core, request);
    let synced = core.metrics.total_sync_time();
    let epoch = core.raft.state().epoch();
    let outcome = run_and_audit(core, request, progress).await;
    let outcome = outcome.map_err(|error| explain_if_replaced(core, request, progress, epoch, error));
    let outcome = outcome.map_err(|error| core.node.explain_if_removed(error));
    if std::mem::take(&mut progress.is_misrouted) {
        // The audit entry and the answer of another service belong to the old place.
        (progress.audit_receipt, progress.external_answer, progress.tenant_share) = (None, None, None);
        return None;
    }
    core.report_timings(request, &progress.times, synced, outcome.as_ref().err());
    // A tenant must not push the operators' commands out of the journal.
    if progress.namespace.is_root() {
        commands::record_command(core, request, &progress.target, began, &outcome);
    }
    Some(outcome)
}

/// Runs a request, in a transaction unless its endpoint needs neither token nor unsealed node, and writes the audit
/// entry of its outcome.
async fn run_and_audit(core: &Core, request: &Request, progress: &mut RequestState) -> Result<Response> {
    let _in_flight = core.traffic.in_flight.register(request, core.runtime.clock.now());
    let open = progress.target.anonymous_handler(request);
    if open.is_some() && !progress.rate_counted && (progress.target.is_for_this_node() || core.node.is_active()) {
        progress.rate_headers = Box::pin(check_rate_limits_early(core, request, CountMode::Always)).await?;
        progress.rate_counted = true;
    }
    let is_silent = open.is_some() && progress.target.audit_mode() == AuditMode::Silent;
    let needs_entry = open.is_some_and(|open| open.access != AnonymousAccess::HandlerDecides) && !is_silent;
    if needs_entry && (progress.target.is_for_this_node() || core.node.is_active()) {
        progress.audit_receipt =
            Some(Box::pin(core.audit_before_auth(request, progress.target.audit_mode(), None)).await?);
        progress.record_time(core, RequestStep::Audit);
    }
    let answer = match open {
        // Without this check, a node that has just become active would serve the request without an audit entry.
        Some(_) if needs_entry && progress.audit_receipt.is_none() => {
            Some(Err(core.node.require_unsealed().await.err().unwrap_or(Error::Standby)))
        }
        Some(_) if !core.replication.is_serving() && !progress.target.is_for_secondary() => {
            Some(Err(secondary_error()))
        }
        Some(_) if snapshot::any_id(request).is_some() => Some(Err(recovery::unsupported_error(None))),
        Some(open) => Box::pin(open.run(progress.target.system_endpoint(), core, request)).await.transpose(),
        None if progress.target.operation_spec.is_none() && progress.target.path_needs_no_token(request) => {
            Some(Err(Error::Unsupported))
        }
        None => None,
    };
    progress.record_time(core, RequestStep::Engine);
    let outcome = match answer {
        Some(answer) if is_silent => return answer,
        Some(answer) => answer,
        None => retry_on_conflict(core, request, progress).await,
    };
    let outcome = outcome.map(|mut response| {
        response.headers.append(&mut progress.rate_headers);
        response
    });
    if progress.skips_audit || progress.is_misrouted && progress.audit_receipt.is_none() {
        return outcome;
    }
    let has_answer = outcome.is_ok();
    let outcome =
        core.audit_outcome(request, progress.target.operation_spec, progress.audit_receipt.as_ref(), outcome).await;
    progress.record_time(core, RequestStep::Audit);
    match outcome {
        // The audit devices of this node refuse the entry, but those of the active node may accept it.
        Err(_) if progress.on_standby && has_answer => Err(Error::Standby),
        outcome => outcome,
    }
}

/// Repeats the request until an attempt has no conflict with other requests.
async fn retry_on_conflict(core: &Core, request: &Request, progress: &mut RequestState) -> Result<Response> {
    let (mut conflicts, path) = (0, request.whole_path());
    let (mut line, retries) = (None, core.runtime.limits.conflict_retries);
    let writes = request.operation.writes() || request.operation == Operation::Delete;
    loop {
        if line.is_none() && (writes || conflicts > 0) && core.traffic.conflicts.has_requests_for(&path) {
            // The queue may wait for the tenant's database.
            tenants::take_request_share(core, progress)?;
            // The future is boxed, because few requests need space for it.
            Box::pin(core.traffic.conflicts.wait_for_queued(&path)).await;
            progress.record_time(core, RequestStep::Queue);
        }
        match run_transaction(core, request, progress).await {
            Ok(None) => continue,
            Err(error) if progress.is_misrouted => return Err(error),
            Err(Error::Standby) if mark_if("deposed-after-use", progress.use_consumed) => {
                let text =
                    "this node lost its leadership: the request had no effect, but it counts as a use of its token";
                return Err(Error::Unavailable(text.into()));
            }
            Err(Error::Standby) if progress.target.reads_local_data() => {
                let text = "this node cannot check the token: there is no active node, or the token has a limited \
                            number of uses, which only the active node counts";
                return Err(Error::Unavailable(text.into()));
            }
            Err(Error::Conflict) if conflicts < retries / 2 => {}
            Err(Error::Conflict) if line.is_none() => {
                mark("conflicts-queue");
                line = Some(Box::pin(core.traffic.conflicts.wait_for_turn(&path)).await);
                progress.record_time(core, RequestStep::Queue);
            }
            Err(Error::Conflict) if conflicts < 2 * retries => {}
            Err(Error::Conflict) => return Err(Error::Unavailable("too many conflicting writes".into())),
            Ok(Some(response)) => return Ok(response),
            Err(error) => return Err(error),
        }
        conflicts += 1;
    }
}

/// Makes one attempt, from the start of its transaction to the commit. Returns `None` if another service was asked: the
/// next attempt then has its answer.
async fn run_transaction(core: &Core, request: &Request, progress: &mut RequestState) -> Result<Option<Response>> {
    let unsealed = core.node.require_unsealed().await?;
    hold_point("request-keys-read").await;
    if progress.init_name.is_none() {
        core.node.self_init.require_finished()?;
    }
    if !core.replication.confirm_serving().await && !progress.target.is_for_secondary() {
        return Err(secondary_error());
    }
    // A standby must not forward an operation that an older leader cannot decode.
    if request.operation == Operation::Scan && core.raft.cluster_version() < SCAN_VERSION {
        return Err(Error::Unavailable(format!("a scan needs version {SCAN_VERSION} of the cluster")));
    }
    if snapshot::any_id(request).is_some() {
        loaded::require_cluster_version(core)?;
    }
    let term = core.node.active_term();
    progress.on_standby = term.is_none() && !progress.target.is_for_this_node();
    if progress.on_standby {
        return Box::pin(read_on_standby(core, &unsealed, request, progress)).await.map(Some);
    }
    let proof = match term.filter(|_| is_single_commit(request, progress.target.endpoint)) {
        Some(term) => Ok(ReadProof::ByCommit { term }),
        None => acquire_read_index(core, term, progress).await,
    };
    progress.record_time(core, RequestStep::Quorum);
    let mut proof = proof?;
    let mut txn = core.state.begin_in(&unsealed, progress.namespace.id());
    if let ReadProof::ByCommit { term } = proof {
        txn.raw_txn().bind_to_term(term);
    }
    let epoch = txn.raw_txn().epoch();
    // This future is large and seldom waits. On the heap, the next request reuses its memory while that is in the cache.
    let done = box_in_place(|| authorize_and_dispatch(core, &unsealed, &mut txn, request, &mut proof, progress)).await;
    let only_reads = txn.is_read_only() && is_repeatable(request, progress);
    if mark_if("restored-during-read", only_reads && core.raft.state().is_replaced_since(epoch)) {
        // A snapshot was restored during the request: the old state allowed the request, but the answer contains the
        // new state.
        return Err(Error::Conflict);
    }
    let mut checked = Ok(());
    if has_no_effect(&txn, request, &done, progress) {
        checked = check_reads(core, &mut txn, done.as_ref().err(), progress).await;
    }
    plant!("refusal-without-proof" if done.is_err(), proof = ReadProof::ByReadIndex);
    if done.is_err() || txn.is_read_only() {
        let proven = ensure_linearizable(core, &mut proof).await;
        progress.record_time(core, RequestStep::Quorum);
        proven?;
    }
    // The store may be ahead of the views. The proof has waited for them, so the next attempt finds the new records.
    checked?;
    let AttemptResult { authorized, next } = done?;
    let response = match next {
        NextStep::Respond(response) => {
            let init_name = progress.init_name.as_ref();
            plant!("init-progress-after-commit", let init_name = None);
            if let Some(name) = init_name
                && !txn.is_read_only()
                && response.partial.is_none()
            {
                Box::pin(put_exchange(&mut txn, name, &init_exchange(request, Some(&response)))).await?;
            }
            let committed = core.state.commit(txn).await;
            progress.record_time(core, RequestStep::Raft);
            committed?;
            response
        }
        NextStep::QueryExternal(mount, question) => {
            progress.external_questions += 1;
            if progress.external_questions > limits::QUESTIONS_MAX {
                // A backend asks again if its settings have changed while it waited for the answer.
                return Err(Error::Unavailable("the mount's settings changed too often during the request".into()));
            }
            // The future is boxed, because most requests ask no other service and do not need space for it.
            let service_answer = Box::pin(core.query_external(&unsealed, &mount, &question)).await;
            progress.record_time(core, RequestStep::Outside);
            progress.external_answer = Some(service_answer?);
            return Ok(None);
        }
        NextStep::ChangeExternal(intent) => {
            let done = Box::pin(core.run_external_change(&unsealed, txn, request, &authorized, intent)).await;
            progress.record_time(core, RequestStep::Outside);
            done?
        }
    };
    if response.upgrades {
        Box::pin(await_upgrades(core, &unsealed, progress.namespace.id())).await;
        progress.record_time(core, RequestStep::Raft);
    }
    Ok(Some(response))
}
