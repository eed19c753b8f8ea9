//! The checks of one attempt before its endpoint runs: rate limits, token, policies, audit entry, uses of the token.

use std::sync::Arc;

use crate::Core;
use crate::api::path_target::object_exists;
use crate::api::{BuiltinEndpoint, path_case};
use crate::request::audit::AuditReceipt;
use crate::request::authorize::{AccessRequest, AuthorizedRequest, Caller, RouteMatch};
use crate::request::login::SEAL_PATH;
use crate::request::pipeline::consistency::{ReadProof, check_reads, ensure_linearizable};
use crate::request::pipeline::dispatch::{AttemptResult, dispatch_and_wrap};
use crate::request::pipeline::namespace::{self, NamespaceRefusal};
use crate::request::pipeline::progress::RequestState;
use crate::request::pipeline::rates::check_rate_limits;
use crate::request::pipeline::recovery;
use crate::request::pipeline::standby::check_standby_may_serve;
use crate::request::wrap::consumes_caller_token;
use holdfast_backend::logical::route::WrappingUse;
use holdfast_backend::logical::{Error, Operation, Request, Result, snapshot};

use holdfast_base::runtime::failpoint::{mark_if, plant};
use holdfast_base::telemetry::{Metric, RequestStep};
use holdfast_node::mounts::table::Mount;
use holdfast_node::replication::secondary_error;
use holdfast_node::state::UnsealedKeys;
use holdfast_raft::barrier::BarrierTxn;

/// Serves a request from the check of its token to its answer, without the commit.
pub(super) async fn authorize_and_dispatch(
    core: &Core,
    unsealed: &UnsealedKeys,
    txn: &mut BarrierTxn,
    request: &Request,
    proof: &mut ReadProof,
    progress: &mut RequestState,
) -> Result<AttemptResult> {
    // The read index may have brought a demotion.
    if mark_if("demoted-during-request", !core.replication.is_serving() && !progress.target.is_for_secondary()) {
        return Err(secondary_error());
    }
    let began = core.runtime.clock.boot();
    let routed = progress.route(core, unsealed, request).await?;
    // A mount of the root proves that no namespace has the path.
    if routed.is_none() || progress.client_path.is_some() {
        Box::pin(namespace::confirm(core, request, progress)).await?;
    }
    if !progress.rate_counted {
        check_rate_limits(core, unsealed, txn, request, routed.as_ref(), progress).await?;
        progress.rate_counted = true;
    }
    if let Some(refusal) = progress.namespace_refusal {
        return Err(Box::pin(refuse_in_namespace(core, unsealed, txn, request, routed, refusal, progress)).await?);
    }
    if let Some(routed) = routed.as_ref().filter(|_| progress.target.is_login()) {
        let (authorized, mount) =
            (Ok(core.authorize_anonymous(txn, &progress.namespace, routed, request)), Some(&routed.mount));
        ensure_audited(core, unsealed, request, None, mount, &authorized, progress).await?;
        return dispatch_and_wrap(core, unsealed, txn, request, progress, authorized?).await;
    }
    let (caller, mut authorized) = check_access(core, unsealed, txn, request, routed.as_ref(), progress).await?;
    let took = progress.record_time(core, RequestStep::Policy).saturating_sub(began);
    for figure in [Metric::CheckToken, Metric::FetchAclAndToken] {
        core.metrics.observe(figure, took);
    }
    let mount = routed.as_ref().map(|routed| &routed.mount);
    if progress.on_standby {
        check_standby_may_serve(&authorized)?;
    }
    // The audit entry names the refusal, so outdated reads must be found before it is written.
    if let Err(refusal) = &authorized {
        check_reads(core, txn, Some(refusal), progress).await?;
    }
    progress.is_refused = authorized.is_err();
    ensure_audited(core, unsealed, request, caller.as_ref(), mount, &authorized, progress).await?;
    // An allowed unwrap needs no separate count of uses: its commit deletes the token together with the wrapped answer.
    let ends_with_it =
        |caller: &Caller| progress.target.wrapping_use() != WrappingUse::None && consumes_caller_token(caller, request);
    let free = progress.target.needs_no_policy() || authorized.is_ok() && caller.as_ref().is_some_and(ends_with_it);
    plant!("free-denied-use" if authorized.is_err(), let free = true);
    let is_counted = progress.use_consumed;
    plant!("use-taken-each-attempt", let is_counted = false);
    let seals = authorized.is_ok() && request.path == SEAL_PATH;
    if !is_counted
        && !free
        && consume_token_use(core, unsealed, caller.as_ref(), seals, progress.audit_receipt()?, proof).await?
    {
        progress.use_consumed = true;
        progress.record_time(core, RequestStep::Raft);
        // The count of uses has changed the token's record, so this reads everything again for a complete read set.
        *txn = core.state.begin_in(unsealed, progress.namespace.id());
        (_, authorized) = check_access(core, unsealed, txn, request, routed.as_ref(), progress).await?;
        // Before the check this bug would only cause a conflict, because the root lacks the mount's record.
        plant!("second-transaction-in-root" if !progress.namespace.is_root(), {
            *txn = core.state.begin_in(unsealed, holdfast_base::records::namespace::NamespaceId::ROOT);
        });
        progress.is_refused &= authorized.is_err();
        ensure_audited(core, unsealed, request, caller.as_ref(), mount, &authorized, progress).await?;
    }
    dispatch_and_wrap(core, unsealed, txn, request, progress, authorized?).await
}

/// Writes the audit entry of a request that its namespace does not serve. Returns the error for the client.
async fn refuse_in_namespace(
    core: &Core,
    unsealed: &UnsealedKeys,
    txn: &mut BarrierTxn,
    request: &Request,
    routed: Option<RouteMatch>,
    refusal: NamespaceRefusal,
    progress: &mut RequestState,
) -> Result<Error> {
    let caller = core.access.authenticate(unsealed, txn, request, WrappingUse::None, progress.use_consumed).await?;
    let error = refusal.error(&progress.namespace, request, caller.as_ref());
    let mount = routed.as_ref().map(|routed| &routed.mount);
    progress.is_refused = true;
    ensure_audited(core, unsealed, request, caller.as_ref(), mount, &Err(error.clone()), progress).await?;
    Ok(error)
}

/// Checks the token of a request and the permissions of its caller.
pub(super) async fn check_access(
    core: &Core,
    unsealed: &UnsealedKeys,
    txn: &mut BarrierTxn,
    request: &Request,
    routed: Option<&RouteMatch>,
    progress: &RequestState,
) -> Result<(Option<Caller>, Result<AuthorizedRequest>)> {
    let mut caller = match progress.target.operation_spec.is_some_and(|verb| verb.needs_operation_token)
        && core.replication.is_secondary()
    {
        true => match Box::pin(core.authenticate_dr_operator(unsealed, txn, request)).await {
            Ok(operator) => Some(operator),
            Err(refusal) => return Ok((None, Err(refusal))),
        },
        false => {
            core.access
                .authenticate(unsealed, txn, request, progress.target.wrapping_use(), progress.use_consumed)
                .await?
        }
    };
    let mut added = core.access.add_lower_groups(unsealed, txn, &progress.namespace, caller.as_mut()).await;
    if let Some(member) = caller.as_ref().filter(|caller| added.is_ok() && !caller.lower_groups.is_empty()) {
        added = Box::pin(core.check_lower_enforcements(unsealed, txn, &member.lower_groups)).await;
    }
    if let Err(refusal) = added {
        return Ok((caller, Err(refusal)));
    }
    // The error of an engine's existence check must not reach a token from outside the namespace.
    let operation = match caller.as_ref().filter(|caller| progress.namespace.is_within(caller.namespace())) {
        Some(caller) => resolve_write_operation(core, txn, request, routed, caller, progress).await,
        None => Ok(request.operation),
    };
    let authorized = match operation {
        Ok(operation) => {
            let contract = progress
                .target
                .endpoint
                .map_or(progress.target.backend_endpoint.map(|row| row.contract()), BuiltinEndpoint::contract);
            let caseless = match routed.filter(|_| caller.is_some()) {
                Some(RouteMatch { mount, rest, .. }) => {
                    path_case::caseless_segments(&core.mounts, txn, contract, mount, rest).await?
                }
                None => Vec::new(),
            };
            let (verb, wrapping) = (progress.target.operation_spec, progress.target.wrapping_use());
            let asked = AccessRequest {
                request,
                namespace: &progress.namespace,
                operation,
                operation_spec: verb,
                wrapping,
                route_match: routed,
                contract,
                caseless: &caseless,
                recovery_needs_sudo: progress.target.endpoint.is_some_and(BuiltinEndpoint::recovery_needs_sudo),
            };
            core.access.authorize(unsealed, txn, caller.clone(), asked).await
        }
        Err(error) => Err(error),
    };
    if let Ok(allowed) = &authorized
        && snapshot::recovery_id(request).is_some()
        && let Err(refusal) = Box::pin(recovery::authorize(core, txn, allowed, request, &progress.target)).await
    {
        return Ok((caller, Err(refusal)));
    }
    Ok((caller, authorized))
}

/// Returns the operation that the policies must allow. On some endpoints a write is a `create` if its object does not exist.
async fn resolve_write_operation(
    core: &Core,
    txn: &mut BarrierTxn,
    request: &Request,
    routed: Option<&RouteMatch>,
    caller: &Caller,
    progress: &RequestState,
) -> Result<Operation> {
    let creates =
        request.operation == Operation::Update && progress.target.operation_spec.is_some_and(|verb| verb.creates);
    let Some(routed) = routed.filter(|_| creates && snapshot::recovery_id(request).is_none()) else {
        return Ok(request.operation);
    };
    let (builtin, row) = (progress.target.endpoint, progress.target.backend_endpoint);
    let exists = object_exists(core, txn, request, routed, builtin, row, caller).await?;
    Ok(if exists { Operation::Update } else { Operation::Create })
}

/// Writes the audit entry of the request, unless an earlier check has written it. A request that was refused and is
/// allowed now gets another entry, so that nothing is served under the entry of a refusal.
async fn ensure_audited(
    core: &Core,
    unsealed: &UnsealedKeys,
    request: &Request,
    caller: Option<&Caller>,
    mount: Option<&Arc<Mount>>,
    authorized: &Result<AuthorizedRequest>,
    progress: &mut RequestState,
) -> Result<()> {
    match authorized {
        _ if progress.audit_receipt.as_ref().is_some_and(|receipt| !receipt.names_refusal() || authorized.is_err()) => {
        }
        // No entry yet: another node or the next attempt will decide about this request.
        Err(error @ (Error::Standby | Error::Conflict)) => return Err(error.clone()),
        _ => {
            let audited = core
                .audit_request(Some(unsealed), request, progress.target.audit_mode(), caller, mount, authorized)
                .await;
            progress.skips_audit = audited.is_err();
            progress.record_time(core, RequestStep::Audit);
            progress.audit_receipt = Some(match audited {
                // The audit devices of this node refuse the entry, but those of the active node may accept it.
                Err(_) if progress.on_standby => return Err(Error::Standby),
                audited => audited?,
            });
        }
    }
    Ok(())
}

/// Counts one use of a token with a limited number of uses, in a separate commit. The use is not given back, even if
/// the request is then denied. Returns whether a use was counted.
async fn consume_token_use(
    core: &Core,
    unsealed: &UnsealedKeys,
    caller: Option<&Caller>,
    seals: bool,
    _audited: &AuditReceipt,
    proof: &mut ReadProof,
) -> Result<bool> {
    plant!("uses-not-taken", return Ok(false));
    match caller {
        Some(caller) if caller.entry.num_uses > 0 => {
            ensure_linearizable(core, proof).await?;
            Box::pin(core.access.consume_token_use(unsealed, caller, seals)).await?;
            Ok(true)
        }
        _ => Ok(false),
    }
}
