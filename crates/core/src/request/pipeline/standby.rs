//! Serves requests on a standby node.
//!
//! A standby first gets a read index from the leader, so that its answer contains all writes that were acknowledged
//! before the request. It returns only answers that the active node would also return. The active node serves
//! everything else: writes, requests that use up a token, and refusals. It also counts reads for the rate limits.

use std::time::Duration;

use crate::Core;
use crate::request::authorize::AuthorizedRequest;
use crate::request::external::NextStep;
use crate::request::pipeline::consistency::{ReadProof, check_reads, has_no_effect};
use crate::request::pipeline::dispatch::AttemptResult;
use crate::request::pipeline::guards::{authorize_and_dispatch, check_access};
use crate::request::pipeline::progress::RequestState;
use crate::request::pipeline::rates::{apply_allowance, find_rules};
use holdfast_backend::logical::{Error, Operation, Request, Response, Result, snapshot};
use holdfast_base::runtime::failpoint::{mark_if, plant};
use holdfast_base::telemetry::RequestStep;
use holdfast_node::state::UnsealedKeys;

/// Maximum wait for the read index. After that, the active node serves the request.
const PATIENCE: Duration = Duration::from_millis(200);

/// Makes one attempt to serve a request on this standby node.
///
/// # Errors
/// [`Error::Standby`] if the active node must serve the request; otherwise the same errors as on the active node.
pub(super) async fn read_on_standby(
    core: &Core,
    unsealed: &UnsealedKeys,
    request: &Request,
    progress: &mut RequestState,
) -> Result<Response> {
    if !can_any_node_serve(core, unsealed, request, progress).await? {
        return Err(Error::Standby);
    }
    let index = tokio::time::timeout(PATIENCE, take_read_index(core, unsealed, request, progress))
        .await
        .map_err(|_| Error::Standby)??;
    progress.record_time(core, RequestStep::Quorum);
    // The log entries that were applied in the meantime may have sealed the cluster.
    let present = core.node.require_unsealed().await;
    plant!("standby-misses-seal", let present = Ok(UnsealedKeys::clone(unsealed)));
    let unsealed = present?;
    if !can_any_node_serve(core, &unsealed, request, progress).await? {
        return Err(Error::Standby);
    }
    let mut txn = core.state.begin_in(&unsealed, progress.namespace.id());
    let epoch = txn.raw_txn().epoch();
    let done = authorize_and_dispatch(core, &unsealed, &mut txn, request, &mut ReadProof::ByReadIndex, progress).await;
    if mark_if("restored-during-standby-read", core.raft.state().is_replaced_since(epoch)) {
        // A snapshot was restored during the request: the permission came from the old state, the answer from the new
        // one.
        return Err(Error::Conflict);
    }
    if has_no_effect(&txn, request, &done, progress) {
        check_reads(core, &mut txn, done.as_ref().err(), progress).await?;
    }
    plant!("standbys-ahead", let index = u64::MAX);
    if mark_if("standby-ahead-of-read-index", core.raft.state().observed_index() > index) {
        // The answer may contain writes that the leader has not applied yet, so it must wait for the leader.
        core.state.linearize().await?;
        progress.record_time(core, RequestStep::Quorum);
    }
    match done {
        // The active node serves long lists: they are read while they are sent, so a standby would have to wait for
        // each page.
        Ok(AttemptResult { next: NextStep::Respond(response), .. })
            if response.rest.is_none() && txn.is_read_only() =>
        {
            core.state.commit(txn).await?;
            Ok(response)
        }
        // An operation that fails here may succeed on the active node.
        Ok(_) | Err(Error::Internal(_) | Error::Unavailable(_)) => Err(Error::Standby),
        // Such a refusal may depend on this node's clock or audit devices, as in the lookup of another token.
        Err(Error::Denied(_) | Error::Forbidden(_) | Error::Invalid(_)) if progress.target.endpoint.is_some() => {
            Err(Error::Standby)
        }
        Err(error) => Err(error),
    }
}

/// Gets a read index and waits until it is applied. If a rate limit matches the request, the active node also counts it.
async fn take_read_index(
    core: &Core,
    unsealed: &UnsealedKeys,
    request: &Request,
    progress: &mut RequestState,
) -> Result<u64> {
    plant!("standbys-ask-nobody", return Ok(0));
    let all = core.limits.quota_rules(unsealed).await?;
    if !progress.rate_counted && all.may_limit(request) {
        let routed = core.mounts.route_in(unsealed, progress.namespace.id(), request).await?;
        let mut txn = core.state.begin_in(unsealed, progress.namespace.id());
        let rules = find_rules(core, &all, unsealed, &mut txn, request, routed.as_ref()).await;
        if !rules.map_err(|_| Error::Standby)?.is_empty() {
            // A client that is redirected after the count would count twice. This check may be outdated, so it only
            // chooses the node.
            let access = check_access(core, unsealed, &mut txn, request, routed.as_ref(), progress).await;
            check_standby_may_serve(&access.and_then(|(_, authorized)| authorized))?;
            let permit = core.limits.read_queue.count(&core.raft, request).await.ok_or(Error::Standby)?;
            progress.rate_counted = true;
            // The read index may have brought new options for headers and audit.
            let all = core.limits.quota_rules(&core.node.require_unsealed().await?).await?;
            apply_allowance(&all, request, permit.allowance, progress)?;
            return Ok(permit.read_index);
        }
    }
    core.raft.read_index().await.map_err(|_| Error::Standby)
}

/// Returns whether any node may serve the request, as far as this is known before its token is checked.
async fn can_any_node_serve(
    core: &Core,
    unsealed: &UnsealedKeys,
    request: &Request,
    progress: &mut RequestState,
) -> Result<bool> {
    // An older leader could refuse a follow-up request if it has not yet applied the write that this answer shows.
    let is_able = core.settings.standby_reads && core.raft.cluster_version() >= 2 && core.raft.fault().is_none();
    if !is_able || request.token.is_none() || request.wrap_ttl.is_some() || snapshot::any_id(request).is_some() {
        return Ok(false);
    }
    // The active node audits all refusals, and may know a namespace that this node does not know yet.
    Ok(progress.route(core, unsealed, request).await?.is_some() && progress.target.is_for_any_node())
}

/// Checks that a standby may serve a request. The active node must serve requests that are refused, that use up a use
/// of their token, or that create something.
///
/// # Errors
/// [`Error::Standby`] in these cases.
pub(super) fn check_standby_may_serve(authorized: &Result<AuthorizedRequest>) -> Result<()> {
    let is_ours = authorized.as_ref().is_ok_and(|authorized| {
        let takes_use = authorized.caller.as_ref().is_none_or(|caller| caller.entry.num_uses > 0);
        !takes_use && authorized.operation != Operation::Create
    });
    if is_ours { Ok(()) } else { Err(Error::Standby) }
}
