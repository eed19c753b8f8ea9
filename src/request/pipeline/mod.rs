//! The processing of a request from its token to its answer. The order of the steps is enforced by types: a step that
//! needs an earlier check takes a value that only this check can create (`Unsealed`, `Caller`, `Authorized`,
//! `Audited`).

mod admission;
mod consistency;
mod dispatch;
mod guards;
mod progress;
mod standby;

pub use admission::{BodyLimit, admit, refuse};

use crate::api;
use crate::api::endpoint::Door;
use crate::core::Core;
use crate::limits;
use crate::logical::route::Audit;
use crate::logical::{Error, Operation, Request, Response, Result};
use crate::replication::refusal;
use crate::request::external::Next;
use crate::request::pipeline::admission::keep_to_rate;
use crate::request::pipeline::consistency::{Proof, check_reads, commits, has_no_effect, prove, read_first};
use crate::request::pipeline::dispatch::Carried;
use crate::request::pipeline::guards::carry_out;
use crate::request::pipeline::progress::{Progress, spent};
use crate::request::pipeline::standby::serve_as_standby;
use crate::request::rate_limits::Counting;
use crate::request::upgrades::await_upgrades;
use crate::runtime::point::{mark, marked};
use crate::telemetry::{Part, Times};

/// Serves a request.
///
/// # Errors
/// [`Error::Standby`] if the active node must serve the request; otherwise the error for the client.
pub async fn handle(core: &Core, request: &Request) -> Result<Response> {
    let endpoint = api::find(&request.path);
    let verb = endpoint.and_then(|endpoint| endpoint.verb(request.operation));
    let times = Times::begin(core.runtime.clock.boot());
    let is_alone = verb.is_some_and(|verb| verb.alone_too) && core.node.no_quorum().is_some();
    let mut progress = Progress { endpoint, verb, times, is_alone, ..Progress::default() };
    let synced = core.metrics.synced();
    let outcome = serve(core, request, &mut progress).await.map_err(|error| core.node.explain_if_removed(error));
    core.tell_times(request, &progress.times, synced, outcome.as_ref().err());
    match outcome {
        // These errors get no headers here. The caller of this function handles the first two: it forwards or retries
        // the request. The last one has its own headers.
        Err(error @ (Error::Standby | Error::Conflict | Error::TooMany { .. })) => Err(error),
        Err(error) if !progress.headers.is_empty() => {
            Err(Error::With { error: Box::new(error), headers: progress.headers })
        }
        outcome => outcome,
    }
}

async fn serve(core: &Core, request: &Request, progress: &mut Progress) -> Result<Response> {
    let _in_flight = core.traffic.in_flight.begin(request, core.runtime.clock.now());
    let open = progress.open(request);
    if open.is_some() && (progress.is_for_this_node() || core.node.is_active()) {
        progress.headers = Box::pin(keep_to_rate(core, request, Counting::Always)).await?;
        progress.counted = true;
    }
    let is_silent = open.is_some() && progress.audit() == Audit::Silent;
    let needs_entry = open.is_some_and(|open| open.door != Door::Unsure) && !is_silent;
    if needs_entry && (progress.is_for_this_node() || core.node.is_active()) {
        progress.audited = Some(Box::pin(core.audit_early(request, progress.audit(), None)).await?);
        spent(core, progress, Part::Audit);
    }
    let answer = match open {
        // Without this check, a node that has just become active would serve the request without an audit entry.
        Some(_) if needs_entry && progress.audited.is_none() => {
            Some(Err(core.node.unsealed().await.err().unwrap_or(Error::Standby)))
        }
        Some(_) if !core.replication.serves_now() && !progress.is_for_secondary(request) => Some(Err(refusal())),
        Some(open) => Box::pin(open.run(progress.system_endpoint(), core, request)).await.transpose(),
        None if progress.verb.is_none() && progress.is_for_all(request) => Some(Err(Error::Unsupported)),
        None => None,
    };
    spent(core, progress, Part::Engine);
    let outcome = match answer {
        Some(answer) if is_silent => return answer,
        Some(answer) => answer,
        None => attempts(core, request, progress).await,
    };
    let outcome = outcome.map(|mut response| {
        response.headers.append(&mut progress.headers);
        response
    });
    if progress.unaudited {
        return outcome;
    }
    let has_answer = outcome.is_ok();
    let outcome = core.audit_outcome(request, progress.verb, progress.audited.as_ref(), outcome).await;
    spent(core, progress, Part::Audit);
    match outcome {
        // The audit devices of this node refuse the entry, but those of the active node may accept it.
        Err(_) if progress.stands_in && has_answer => Err(Error::Standby),
        outcome => outcome,
    }
}

/// Repeats the request until an attempt has no conflict with other requests.
async fn attempts(core: &Core, request: &Request, progress: &mut Progress) -> Result<Response> {
    let (mut line, retries) = (None, core.runtime.limits.conflict_retries);
    let mut conflicts = 0;
    loop {
        match attempt(core, request, progress).await {
            Ok(None) => continue,
            Err(Error::Standby) if marked("deposed-after-use", progress.spent) => {
                let text =
                    "this node lost its leadership: the request had no effect, but it counts as a use of its token";
                return Err(Error::Unavailable(text.into()));
            }
            Err(Error::Standby) if progress.asks_this_node() => {
                let text = "this node cannot check the token: there is no active node, or the token has a limited \
                            number of uses, which only the active node counts";
                return Err(Error::Unavailable(text.into()));
            }
            Err(Error::Conflict) if conflicts < retries => {}
            Err(Error::Conflict) if line.is_none() => {
                mark("conflicts-queue");
                line = Some(core.traffic.conflicts.wait(&request.path).await);
                spent(core, progress, Part::Queue);
            }
            Err(Error::Conflict) if conflicts < 2 * retries => {}
            Err(Error::Conflict) => return Err(Error::Unavailable("too many conflicting writes".into())),
            Ok(Some(response)) => return Ok(response),
            Err(error) => return Err(error),
        }
        conflicts += 1;
    }
}

/// Makes one attempt. Returns `None` if another service was asked: the next attempt then has its answer.
async fn attempt(core: &Core, request: &Request, progress: &mut Progress) -> Result<Option<Response>> {
    let unsealed = core.node.unsealed().await?;
    if !core.replication.serves().await && !progress.is_for_secondary(request) {
        return Err(refusal());
    }
    let term = core.node.active_in();
    progress.stands_in = term.is_none() && !progress.is_for_this_node();
    if progress.stands_in {
        return Box::pin(serve_as_standby(core, &unsealed, request, progress)).await.map(Some);
    }
    let proof = match term.filter(|_| commits(request, progress.endpoint)) {
        Some(term) => Ok(Proof::ByCommit { term }),
        None => read_first(core, progress).await,
    };
    spent(core, progress, Part::Quorum);
    let mut proof = proof?;
    let mut txn = core.state.begin(&unsealed);
    if let Proof::ByCommit { term } = proof {
        txn.below().bind_to_term(term);
    }
    let epoch = txn.below().epoch();
    let done = carry_out(core, &unsealed, &mut txn, request, &mut proof, progress).await;
    let only_reads = matches!(request.operation, Operation::Read | Operation::List) && txn.is_read_only();
    if marked("restored-during-read", only_reads && core.raft.state().is_replaced_since(epoch)) {
        // A snapshot was restored during the request: the old state allowed the request, but the answer contains the
        // new state.
        return Err(Error::Conflict);
    }
    let mut checked = Ok(());
    if has_no_effect(&txn, request, &done, progress) {
        let has_failed = matches!(done, Err(Error::Internal(_)));
        checked = check_reads(core, &mut txn, has_failed, progress).await;
    }
    let skips_proof = done.is_err() && crate::runtime::point::mutant("refusal-without-proof");
    if (done.is_err() || txn.is_read_only()) && !skips_proof {
        let proven = prove(core, &mut proof).await;
        spent(core, progress, Part::Quorum);
        proven?;
    }
    // The store may be ahead of the views. The proof has waited for them, so the next attempt finds the new records.
    checked?;
    let Carried { authorized, next } = done?;
    let response = match next {
        Next::Answer(response) => {
            let committed = core.state.commit(txn).await;
            spent(core, progress, Part::Raft);
            committed?;
            response
        }
        Next::Ask(mount, question) => {
            progress.questions += 1;
            if progress.questions > limits::QUESTIONS_MAX {
                return Err(Error::Internal("a backend has asked other services too many questions".into()));
            }
            // The future is boxed, because most requests ask no other service and do not need space for it.
            let told = Box::pin(core.ask_outside(&unsealed, &mount, &question)).await;
            spent(core, progress, Part::Outside);
            progress.told = Some(told?);
            return Ok(None);
        }
        Next::Act(intent) => {
            let done = Box::pin(core.act_outside(&unsealed, txn, request, &authorized, intent)).await;
            spent(core, progress, Part::Outside);
            done?
        }
    };
    if response.upgrades {
        Box::pin(await_upgrades(core, &unsealed)).await;
        spent(core, progress, Part::Raft);
    }
    Ok(Some(response))
}
