//! Calls the endpoint of an authorized request, and turns the effect that a backend returns into the next step.

use std::sync::Arc;

use crate::Core;
use crate::api;
use crate::api::sys::help::help;
use crate::request::audit::AuditReceipt;
use crate::request::authorize::AuthorizedRequest;
use crate::request::external::NextStep;
use crate::request::lease_counts::LeaseRequest;
use crate::request::pipeline::progress::RequestState;
use crate::request::pipeline::{lists, recovery, rehearsal, tenants};
use holdfast_backend::logical::{Error, Operation, Request, Result, snapshot};
use holdfast_backend::{Call, Effect, endpoint};
use holdfast_base::runtime::box_in_place;
use holdfast_base::runtime::offload::on_behalf_of;
use holdfast_base::telemetry::RequestStep;
use holdfast_node::mounts::table::MountClass;
use holdfast_node::state::UnsealedKeys;
use holdfast_raft::barrier::BarrierTxn;

/// Result of an attempt before its commit.
pub(super) struct AttemptResult {
    pub(super) authorized: AuthorizedRequest,
    pub(super) next: NextStep,
}

/// Serves an authorized request, without the commit.
pub(super) async fn dispatch_and_wrap(
    core: &Core,
    unsealed: &UnsealedKeys,
    txn: &mut BarrierTxn,
    request: &Request,
    progress: &mut RequestState,
    authorized: AuthorizedRequest,
) -> Result<AttemptResult> {
    holdfast_base::runtime::failpoint::panic_at(&request.path);
    if progress.target.frees_space() {
        txn.raw_txn().allow_disk_reserve();
    }
    let began = core.runtime.clock.boot();
    let tenant = tenants::limited_tenant(&authorized);
    if tenant.is_some() {
        tenants::take_request_share(core, progress)?;
    }
    let done = match tenant {
        None => call_endpoint(core, unsealed, txn, &authorized, request, progress, progress.audit_receipt()?).await,
        Some(tenant) => {
            let (txn, authorized, progress) = (&mut *txn, &authorized, &*progress);
            let audited = progress.audit_receipt()?;
            let call = box_in_place(move || call_endpoint(core, unsealed, txn, authorized, request, progress, audited));
            on_behalf_of(tenant, call).await
        }
    };
    let response = if let Ok(NextStep::Respond(response)) = &done { Some(response) } else { None };
    let took = progress.record_time(core, RequestStep::Engine).saturating_sub(began);
    core.record_request_metrics(request, progress.target.operation_spec, &authorized.mount, took, response);
    let next = match done? {
        NextStep::Respond(mut response) => {
            if response.is_plain() && !progress.target.needs_no_policy() {
                response.mount_type = authorized.mount.api_type();
            }
            let response = core.wrap_if_requested(unsealed, txn, request, authorized.caller.as_ref(), response).await?;
            // Only the active node can store a wrapped answer, and it would answer with its own data.
            if response.wrap_info.is_some() && progress.target.reads_local_data() && !core.node.is_active() {
                return Err(Error::invalid("a standby cannot wrap data about itself: read it without wrapping"));
            }
            NextStep::Respond(response)
        }
        next => next,
    };
    if tenant.is_some() {
        let bytes = match &next {
            NextStep::Respond(_) => txn.written_bytes(),
            NextStep::QueryExternal(..) => 0,
            // The result of the change cannot be refused any more, so the largest lease counts now.
            NextStep::ChangeExternal(_) => txn.written_bytes() + holdfast_base::limits::LEASE_SECRET_BYTES,
        };
        tenants::admit_commit(core, &authorized, request, progress, bytes)?;
    }
    Ok(AttemptResult { authorized, next })
}

/// Calls the function that serves the request.
async fn call_endpoint(
    core: &Core,
    unsealed: &UnsealedKeys,
    txn: &mut BarrierTxn,
    authorized: &AuthorizedRequest,
    request: &Request,
    progress: &RequestState,
    _audited: &AuditReceipt,
) -> Result<NextStep> {
    let service_answer = progress.external_answer.as_ref().map(|(answer, _)| answer);
    let mount = &authorized.mount;
    if request.operation == Operation::Help {
        return help(&core.mounts, authorized).map(NextStep::Respond);
    }
    if let Some(id) = snapshot::recovery_id(request) {
        let recovery = Box::pin(recovery::recover(core, unsealed, txn, authorized, request, &progress.target, id));
        return recovery.await.map(NextStep::Respond);
    }
    let mut snapshot_txn = match snapshot::read_id(request) {
        Some(id) => Some(Box::pin(recovery::begin_read(core, unsealed, authorized, &progress.target, id)).await?),
        None => None,
    };
    let in_snapshot = snapshot_txn.is_some();
    let txn = snapshot_txn.as_deref_mut().unwrap_or(txn);
    // A request may reach a new active node before its jobs have loaded the lockouts.
    let uses_lockouts =
        progress.target.marks().uses_lockouts || mount.class == MountClass::Auth && progress.target.is_login();
    if uses_lockouts && let Some(term) = core.node.active_term() {
        Box::pin(core.limits.load_lockouts(unsealed, term)).await?;
    }
    if request.operation.lists() {
        let target = &progress.target;
        if let Some(response) = Box::pin(lists::serve_checked(core, unsealed, txn, authorized, request, target)).await?
        {
            return Ok(NextStep::Respond(response));
        }
    }
    let next = match progress.target.endpoint {
        Some(found) => {
            if core.runtime.is_rehearsal() {
                rehearsal::check_builtin(request, &progress.target)?;
            }
            Box::pin(api::endpoint::call_builtin(core, found, unsealed, txn, authorized, request, service_answer, ""))
                .await?
        }
        None => {
            let Some(row) = progress.target.backend_endpoint else {
                let backend = core.mounts.backend(mount).ok_or_else(Error::unsupported_path)?;
                return backend.unknown_path(&authorized.rest, request.operation).map(NextStep::Respond);
            };
            if mount.upgrading {
                return Err(crate::request::upgrades::upgrading_error(mount));
            }
            let caller = authorized.caller.as_ref();
            if caller.is_none() {
                Box::pin(core.check_presented_lease(unsealed, txn, authorized, request)).await?;
            }
            let kept = if in_snapshot { Arc::default() } else { core.mounts.open_cache(unsealed, mount).await? };
            let identity =
                |name: &str| caller.and_then(|caller| caller.template_value(authorized.namespace.id(), name));
            let mut view = core.view_for_caller(txn, mount, caller).await?.with_data_text(progress.accepts_data_text);
            let offload = core.runtime.offload.for_client(&request.client.address);
            let call = Call {
                offload: &offload,
                caller: caller.map(|caller| &*caller.entry),
                cubbyhole: caller.map(|caller| &caller.hash),
                identity: &identity,
                told: service_answer,
                ..core.mounts.call_context(request, mount, &authorized.rest, &mut view, &kept)
            };
            let effect = endpoint::run(row, call).await?;
            if core.runtime.is_rehearsal() {
                rehearsal::check_effect(request, mount, progress.target.is_login(), txn, &effect)?;
            }
            match effect {
                Effect::Answer(response) => NextStep::Respond(response),
                _ if in_snapshot => return Err(recovery::unsupported_error(None)),
                Effect::Refuse { name, error } => {
                    return Err(core.limits.record_failure(&authorized.namespace, mount, &name, true, error));
                }
                Effect::RefuseUnknown { name, error } => {
                    return Err(core.limits.record_failure(&authorized.namespace, mount, &name, false, error));
                }
                Effect::Login(login) => {
                    if let Some(name) = login.tried.as_ref().or(login.alias.as_ref().map(|alias| &alias.name)) {
                        core.limits.clear_failures(&authorized.namespace, mount, name)?;
                    }
                    NextStep::Respond(Box::pin(core.log_in(unsealed, txn, mount, request, *login)).await?)
                }
                Effect::Lease(response, lease) => {
                    Box::pin(check_new_lease(core, unsealed, request, authorized)).await?;
                    NextStep::Respond(
                        Box::pin(core.create_lease(unsealed, txn, authorized, request, response, lease)).await?,
                    )
                }
                Effect::Ask(question) => NextStep::QueryExternal(Arc::clone(mount), question),
                Effect::Act(intent) => {
                    // A read that creates something in another service returns it with a lease.
                    if request.operation == Operation::Read
                        || core.mounts.backend(mount).is_some_and(|backend| backend.creates_lease(&intent.0))
                    {
                        Box::pin(check_new_lease(core, unsealed, request, authorized)).await?;
                    }
                    NextStep::ChangeExternal(intent)
                }
            }
        }
    };
    match next {
        NextStep::Respond(first) if first.more => {
            Box::pin(lists::serve_long(core, unsealed, authorized, request, &progress.target, first))
                .await
                .map(NextStep::Respond)
        }
        next => Ok(next),
    }
}

/// Refuses a new lease that an unfinished revocation would end at once, or that exceeds a limit for the number of leases.
/// Root tokens are exempt from the limit, so that they can fix the problem.
async fn check_new_lease(
    core: &Core,
    unsealed: &UnsealedKeys,
    request: &Request,
    authorized: &AuthorizedRequest,
) -> Result<()> {
    if core.access.revoked_prefixes(unsealed).await?.covers(authorized.namespace.id(), &request.path, core.lease_time())
    {
        return Err(Error::Unavailable("the leases of this path are being revoked: try again".into()));
    }
    if authorized.caller.as_ref().is_some_and(|caller| caller.entry.is_root()) {
        return Ok(());
    }
    let given = LeaseRequest { path: &request.path, mount: &authorized.mount, role: None, counts: true };
    core.limits.enforce_lease_counts(unsealed, given).await
}
