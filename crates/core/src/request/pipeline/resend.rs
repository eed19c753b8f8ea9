//! Decides whether a standby sends a forwarded request again after its answer was lost.

use futures_util::future::BoxFuture;

use crate::Core;
use crate::request::pipeline::election::linearize_after_election;
use crate::request::pipeline::guards::check_access;
use crate::request::pipeline::namespace::locate;
use crate::request::pipeline::progress::RequestState;
use crate::request::pipeline::standby::check_standby_may_serve;
use crate::request::pipeline::target::Target;
use holdfast_backend::logical::{Operation, Request, Result, snapshot};
use holdfast_base::runtime::failpoint::mutant;

/// Returns whether the request only reads, and takes no use of its token. `is_plain_read` says that its HTTP method
/// is that of a read. The call may wait for an election, but not for a request that is known to write.
// The future is boxed so that this crate compiles it, and not the crate that awaits it.
#[inline(never)]
pub fn may_resend<'a>(core: &'a Core, request: &'a Request, is_plain_read: bool) -> BoxFuture<'a, bool> {
    Box::pin(async move {
        if !is_plain_read {
            return is_read_only_post(core, request).await.unwrap_or(false);
        }
        let token = request.token.as_ref();
        // This node may learn of the old leader's last tokens only from the next leader.
        core.has_unlimited_uses(token).await
            || linearize_after_election(core).await.is_ok() && core.has_unlimited_uses(token).await
    })
}

async fn is_read_only_post(core: &Core, request: &Request) -> Result<bool> {
    let is_plain =
        request.operation == Operation::Update && request.wrap_ttl.is_none() && snapshot::any_id(request).is_none();
    if !is_plain || mutant("read-only-post-not-resent") {
        return Ok(false);
    }
    let (namespace, inner) = locate(core, request).await?;
    let mut progress = RequestState { target: Target::from_request(core, &inner), ..RequestState::default() };
    let unsealed = core.node.require_unsealed().await?;
    let Some(known) = core.mounts.route_in(&unsealed, namespace.id(), &inner).await? else { return Ok(false) };
    if progress.target.endpoint.is_none() {
        progress.target.resolve_backend_endpoint(core, &known, request.operation);
    }
    if !progress.target.is_read_only(request) {
        return Ok(false);
    }
    // The old leader may have known another namespace or mount at this path, or a newer token.
    linearize_after_election(core).await?;
    let unsealed = core.node.require_unsealed().await?;
    let (namespace, inner) = locate(core, request).await?;
    let routed = core.mounts.route_in(&unsealed, namespace.id(), &inner).await?;
    if routed.as_ref().is_none_or(|routed| routed.mount.uuid != known.mount.uuid || routed.rest != known.rest) {
        return Ok(false);
    }
    let mut txn = core.state.begin_in(&unsealed, namespace.id());
    progress.namespace = namespace;
    let (_, authorized) = check_access(core, &unsealed, &mut txn, &inner, routed.as_ref(), &progress).await?;
    Ok(check_standby_may_serve(&authorized).is_ok())
}
