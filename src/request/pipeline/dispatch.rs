//! Calls the endpoint of an authorized request, and turns the effect that a backend returns into the next step.

use std::sync::Arc;

use crate::api;
use crate::api::sys::help::help;
use crate::backend::{Call, Effect, endpoint};
use crate::barrier::BarrierTxn;
use crate::core::Core;
use crate::logical::{Error, Operation, Request, Result};
use crate::mounts::view::MountView;
use crate::request::audit::Audited;
use crate::request::authorize::Authorized;
use crate::request::external::Next;
use crate::request::lease_counts::Given;
use crate::request::pipeline::progress::Progress;
use crate::state::Unsealed;
use crate::telemetry::Part;

/// Result of an attempt before its commit.
pub(super) struct AttemptResult {
    pub(super) authorized: Authorized,
    pub(super) next: Next,
}

/// Serves an authorized request, without the commit.
pub(super) async fn dispatch_and_wrap(
    core: &Core,
    unsealed: &Unsealed,
    txn: &mut BarrierTxn,
    request: &Request,
    progress: &mut Progress,
    authorized: Authorized,
) -> Result<AttemptResult> {
    crate::runtime::failpoint::panic_at(&request.path);
    if progress.target.frees_space() {
        txn.below().use_reserve();
    }
    let began = core.runtime.clock.boot();
    let done = call_endpoint(core, unsealed, txn, &authorized, request, progress, progress.audited()?).await;
    let response = if let Ok(Next::Answer(response)) = &done { Some(response) } else { None };
    core.count_served(request, progress.target.verb, &authorized.mount, began, response);
    progress.record_time(core, Part::Engine);
    let next = match done? {
        Next::Answer(mut response) => {
            if response.is_plain() && !progress.target.is_free() {
                response.mount_type.clone_from(&authorized.mount.kind);
            }
            Next::Answer(core.wrap_if_asked(unsealed, txn, request, response).await?)
        }
        next => next,
    };
    Ok(AttemptResult { authorized, next })
}

/// Calls the function that serves the request.
async fn call_endpoint(
    core: &Core,
    unsealed: &Unsealed,
    txn: &mut BarrierTxn,
    authorized: &Authorized,
    request: &Request,
    progress: &Progress,
    _audited: &Audited,
) -> Result<Next> {
    let told = progress.external_answer.as_ref();
    let mount = &authorized.mount;
    if request.operation == Operation::Help {
        return help(&core.mounts, authorized).map(Next::Answer);
    }
    match progress.target.endpoint {
        Some(found) => Box::pin(api::endpoint::call(core, found, unsealed, txn, authorized, request, told)).await,
        None => {
            let Some(row) = progress.target.row else {
                let backend = core.mounts.backend(mount).ok_or_else(Error::unsupported_path)?;
                return backend.unknown_path(&authorized.rest, request.operation).map(Next::Answer);
            };
            if mount.upgrading {
                return Err(crate::request::upgrades::unavailable());
            }
            let caller = authorized.caller.as_ref();
            let kept = core.mounts.kept(mount);
            let identity = |name: &str| caller.and_then(|caller| caller.identity.value(name));
            let mut view = MountView::new(txn, mount.namespace, &mount.uuid);
            let offload = core.runtime.offload.for_client(&request.client.address);
            let call = Call {
                offload: &offload,
                caller: caller.map(|caller| &*caller.entry),
                cubbyhole: caller.map(|caller| &caller.hash),
                identity: &identity,
                told,
                ..core.mounts.call(request, mount, &authorized.rest, &mut view, &kept)
            };
            Ok(match endpoint::run(row, call).await? {
                Effect::Answer(response) if response.more => {
                    Next::Answer(core.send_list(authorized, request, response)?)
                }
                Effect::Answer(response) => Next::Answer(response),
                Effect::Refuse { name, error } => return Err(core.limits.record_failure(mount, &name, true, error)),
                Effect::RefuseUnknown { name, error } => {
                    return Err(core.limits.record_failure(mount, &name, false, error));
                }
                Effect::Login(login) => {
                    if let Some(name) = login.tried.as_ref().or(login.alias.as_ref().map(|alias| &alias.name)) {
                        core.limits.clear_failures(mount, name)?;
                    }
                    Next::Answer(Box::pin(core.log_in(unsealed, txn, mount, request, *login)).await?)
                }
                Effect::Lease(response, lease) => {
                    Box::pin(check_lease_count(core, unsealed, request, authorized)).await?;
                    Next::Answer(Box::pin(core.lease(unsealed, txn, authorized, request, response, lease)).await?)
                }
                Effect::Ask(question) => Next::Ask(Arc::clone(mount), question),
                Effect::Act(intent) => {
                    // A read that creates something in another service returns it with a lease.
                    if request.operation == Operation::Read {
                        Box::pin(check_lease_count(core, unsealed, request, authorized)).await?;
                    }
                    Next::Act(intent)
                }
            })
        }
    }
}

/// Refuses a new lease if a limit for the number of leases is reached. Root tokens are exempt, so that they can fix the
/// problem.
async fn check_lease_count(core: &Core, unsealed: &Unsealed, request: &Request, authorized: &Authorized) -> Result<()> {
    if authorized.caller.as_ref().is_some_and(|caller| caller.entry.is_root()) {
        return Ok(());
    }
    let given = Given { path: &request.path, mount: &authorized.mount, role: None, counts: true };
    core.limits.keep_to_lease_counts(unsealed, given).await
}
