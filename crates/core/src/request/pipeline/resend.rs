//! Decides whether a standby sends a forwarded request again after its answer was lost.

use std::borrow::Cow;

use futures_util::future::BoxFuture;

use crate::Core;
use crate::request::authorize::RouteMatch;
use crate::request::pipeline::attempt::Attempt;
use crate::request::pipeline::consistency::ReadProof;
use crate::request::pipeline::election::linearize_after_election;
use crate::request::pipeline::namespace::resolve;
use crate::request::pipeline::progress::RequestState;
use crate::request::pipeline::standby;
use holdfast_backend::logical::{Operation, Request, Result};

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
        // This node may learn of the old leader's last tokens and mounts only from the next leader.
        let may_repeat = async || core.has_unlimited_uses(token).await && !is_for_plugin(core, request).await;
        core.settings.plugins.directory.is_none() && may_repeat().await
            || linearize_after_election(core).await.is_ok() && may_repeat().await
    })
}

/// A read of a plugin may create a credential that no intent names, so nothing would undo the first one.
async fn is_for_plugin(core: &Core, request: &Request) -> bool {
    let Ok(unsealed) = core.node.require_unsealed().await else { return true };
    let Ok(resolution) = resolve(core, request, &request.path).await else { return false };
    let routed = core.route_of(&unsealed, &resolution.inner_request(request)).await;
    routed.is_some_and(|routed| routed.mount.plugin.is_some())
}

async fn is_read_only_post(core: &Core, request: &Request) -> Result<bool> {
    let is_plain = request.operation == Operation::Update && request.wrap_ttl.is_none();
    // A setting of the mount decides which row serves a path with a slash at its end.
    if !is_plain || request.path.ends_with('/') {
        return Ok(false);
    }
    let mut state = RequestState::default();
    let Some((_, known)) = route_if_read_only(core, request, &mut state).await? else { return Ok(false) };
    // The old leader may have known another namespace or mount at this path, or a newer token.
    linearize_after_election(core).await?;
    let Some((inner, routed)) = route_if_read_only(core, request, &mut state).await? else { return Ok(false) };
    if routed.mount.uuid != known.mount.uuid || routed.rest != known.rest {
        return Ok(false);
    }
    let unsealed = core.node.require_unsealed().await?;
    let mut trial = Attempt::begin(core, &inner, &mut state, &unsealed, ReadProof::ByReadIndex);
    Ok(standby::check_may_serve(core, &trial.check_access(Some(&routed)).await?).is_ok())
}

/// Returns the request within its namespace and its mount, if its row only reads.
async fn route_if_read_only<'a>(
    core: &Core,
    request: &'a Request,
    state: &mut RequestState,
) -> Result<Option<(Cow<'a, Request>, RouteMatch)>> {
    let resolution = resolve(core, request, &request.path).await?;
    let inner = state.enter(resolution, request);
    state.select_target(core, &inner);
    let unsealed = core.node.require_unsealed().await?;
    let routed = state.route(core, &unsealed, &inner).await?;
    Ok(routed.filter(|_| state.target.is_read_only() && state.target.source.is_live()).map(|routed| (inner, routed)))
}
