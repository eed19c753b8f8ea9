//! Serves requests on a standby node.
//!
//! A standby first gets a read index from the leader, so that its answer contains all writes that were acknowledged
//! before the request. It returns only answers that the active node would also return. The active node serves
//! everything else: writes, requests that use up a token, and refusals. It also counts reads for the rate limits.

use std::time::Duration;

use crate::Core;

use crate::request::external::NextStep;
use crate::request::pipeline::access::Access;
use crate::request::pipeline::attempt::{Attempt, AttemptResult};
use crate::request::pipeline::consistency::ReadProof;
use crate::request::pipeline::progress::RequestState;
use holdfast_backend::logical::{Error, Operation, Request, Result};
use holdfast_base::runtime::failpoint::plant;
use holdfast_base::telemetry::RequestStep;
use holdfast_node::state::UnsealedKeys;

/// Maximum wait for the read index. After that, the active node serves the request.
const PATIENCE: Duration = Duration::from_millis(200);

/// Waits until this standby has all acknowledged writes, and takes the keys that it has then.
///
/// # Errors
/// [`Error::Standby`] if the active node must serve the request.
pub(super) async fn catch_up(
    core: &Core,
    request: &Request,
    state: &mut RequestState,
    unsealed: &mut UnsealedKeys,
) -> Result<ReadProof> {
    require_any_node(core, request, state, unsealed).await?;
    let index = tokio::time::timeout(PATIENCE, take_read_index(core, request, state, unsealed)).await;
    let index = index.map_err(|_| Error::Standby)??;
    state.record_time(core, RequestStep::Quorum);
    plant!("standby-misses-seal", return Ok(ReadProof::OnStandby { index }));
    // The log entries that were applied in the meantime may have sealed the cluster, or changed the mount.
    *unsealed = core.node.require_unsealed().await?;
    require_any_node(core, request, state, unsealed).await?;
    Ok(ReadProof::OnStandby { index })
}

/// Gets a read index and waits until it is applied. If a rate limit matches the request, the active node also counts it.
async fn take_read_index(
    core: &Core,
    request: &Request,
    state: &mut RequestState,
    unsealed: &UnsealedKeys,
) -> Result<u64> {
    let all = core.limits.quota_rules(unsealed).await?;
    if !state.rate_counted && all.may_limit(request) {
        let routed = core.mounts.route_in(unsealed, state.namespace.id(), request).await?;
        let mut trial = Attempt::begin(core, request, state, unsealed, ReadProof::ByReadIndex);
        if !trial.find_rate_limits(&all, routed.as_ref()).await.map_err(|_| Error::Standby)?.is_empty() {
            // A client that is redirected after the count would count twice. This check may be outdated, so it only
            // chooses the node.
            check_may_serve(core, &trial.check_access(routed.as_ref()).await.map_err(|_| Error::Standby)?)?;
            let permit = core.limits.read_queue.count(&core.raft, request).await.ok_or(Error::Standby)?;
            trial.state.rate_counted = true;
            // The read index may have brought new options for headers and audit.
            let all = core.limits.quota_rules(&core.node.require_unsealed().await?).await?;
            return trial.apply_allowance(&all, permit.allowance).map(|()| permit.read_index);
        }
    }
    core.raft.read_index().await.map_err(|_| Error::Standby)
}

/// Checks that any node may serve the request, as far as this is known before its token is checked.
async fn require_any_node(
    core: &Core,
    request: &Request,
    state: &mut RequestState,
    unsealed: &UnsealedKeys,
) -> Result<()> {
    let is_able = core.settings.standby_reads && core.raft.conditions_allow_reads();
    let is_able = is_able && core.node.allows_standby_reads();
    let is_plain = request.token.is_some() && request.wrap_ttl.is_none() && state.target.source.is_live();
    // The active node audits all refusals, and may know a namespace that this node does not know yet.
    match is_able && is_plain && state.route(core, unsealed, request).await?.is_some() && state.target.is_for_any_node()
    {
        true => Ok(()),
        false => Err(Error::Standby),
    }
}

/// Returns the outcome of an attempt on a standby if the active node would have the same, else [`Error::Standby`].
pub(super) fn keep_if_final(attempt: &Attempt<'_>, done: Result<AttemptResult>) -> Result<AttemptResult> {
    match done.as_ref().map(|done| &done.next) {
        // The active node serves long lists: they are read while they are sent, so a standby would have to wait for
        // each page.
        Ok(NextStep::Respond(response)) if response.rest.is_none() && attempt.txn.is_read_only() => done,
        // An operation that fails here may succeed on the active node.
        Ok(_) | Err(Error::Internal(_) | Error::Unavailable(_)) => Err(Error::Standby),
        // Such a refusal may depend on this node's clock or audit devices, as in the lookup of another token.
        Err(Error::Denied(_) | Error::Forbidden(_) | Error::Invalid(_)) if attempt.state.target.endpoint.is_some() => {
            Err(Error::Standby)
        }
        Err(_) => done,
    }
}

/// Checks that a standby may serve a request. The active node must serve requests that are refused, that use up a use
/// of their token, or that create something.
///
/// # Errors
/// [`Error::Standby`] in these cases.
pub(super) fn check_may_serve(core: &Core, access: &Access) -> Result<()> {
    let is_ours = access.authorized.as_ref().is_ok_and(|authorized| {
        let takes_use = authorized.caller.as_ref().is_some_and(|caller| caller.entry.num_uses > 0);
        !takes_use && authorized.operation != Operation::Create && authorized.approval.is_none()
    });
    // With a clock that is behind, this node would accept expired tokens.
    if is_ours && !core.access.time.is_behind_leader() { Ok(()) } else { Err(Error::Standby) }
}
