//! Applies the limits of a tenant to its requests. Root tokens are exempt, so that an operator can repair a tenant.

use futures_util::future::BoxFuture;

use crate::Core;
use crate::request::authorize::AuthorizedRequest;
use crate::request::external::NextStep;
use crate::request::pipeline::attempt::{Attempt, AttemptResult};
use crate::request::pipeline::namespace::locate;
use crate::request::pipeline::progress::RequestState;
use crate::request::related_paths::is_transfer;
use crate::request::tenant_storage::{StorageRequest, admit_write};
use holdfast_backend::logical::route::WrappingUse;
use holdfast_backend::logical::{Error, Request, Result};
use holdfast_base::runtime::shares::TenantId;
use holdfast_node::mounts::table::MountClass;

/// Returns the tenant whose limits apply to a request.
pub(super) fn limited_tenant(authorized: &AuthorizedRequest) -> Option<TenantId> {
    let tenant = authorized.namespace.tenant()?;
    authorized.caller.as_ref().is_none_or(|caller| !caller.entry.is_root()).then_some(tenant.id)
}

/// Counts the request for its tenant until its end. It never waits, because a waiting request would keep its place at
/// the listener.
pub(super) fn take_request_share(core: &Core, state: &mut RequestState) -> Result<()> {
    if state.target.marks().is_urgent {
        return Ok(());
    }
    let Some(tenant) = state.namespace.tenant().filter(|_| state.tenant_share.is_none()) else { return Ok(()) };
    let most = tenant.limits.requests;
    let share = core.traffic.tenant_requests.try_take(tenant.id, 1, most).ok_or_else(|| Error::TooMany {
        message: format!("namespace quota exceeded: {most} requests are running, which is its max_requests"),
        headers: vec![("Retry-After", "1".to_string())],
    })?;
    state.tenant_share = Some(share);
    Ok(())
}

impl Attempt<'_> {
    /// Checks that the tenant has space for what the attempt is about to commit.
    pub(super) fn admit_commit(&self, AttemptResult { authorized, next }: &AttemptResult) -> Result<()> {
        let (request, target) = (self.request, &self.state.target);
        let bytes = match next {
            NextStep::Respond(_) => self.txn.written_bytes(),
            NextStep::QueryExternal(..) => 0,
            // The result of the change cannot be refused any more, so the largest lease counts now.
            NextStep::ChangeExternal(_) => self.txn.written_bytes() + holdfast_base::limits::LEASE_SECRET_BYTES,
        };
        // Nothing may stop a request that takes access away. A wrapped answer is new data, whatever the request does.
        if bytes == 0 || target.frees_space() && request.wrap_ttl.is_none() {
            return Ok(());
        }
        let is_engine = target.backend_endpoint.is_some() && authorized.mount.class == MountClass::Secret;
        // A read that rebuilds a CRL must still work in a full tenant.
        let is_for_engine = request.operation.writes() && is_engine || is_transfer(&request.path);
        admit_write(self.core, &authorized.namespace, StorageRequest { bytes, is_for_engine })
    }
}

/// Returns the tenant for which the memory of a request's body counts: that of its token, or else that of its path.
#[inline(never)]
pub fn tenant_of_body<'a>(core: &'a Core, request: &'a Request) -> BoxFuture<'a, Option<TenantId>> {
    Box::pin(async move {
        if core.node.cached_secrets().is_none() || core.mounts.namespaces.is_empty().await.ok()? {
            return None;
        }
        let unsealed = core.node.require_unsealed().await.ok()?;
        let (mut namespace, request) = locate(core, request).await.ok()?;
        let mut txn = core.state.begin_in(&unsealed, namespace.id());
        let caller = core.access.authenticate(&unsealed, &mut txn, &request, WrappingUse::None, false).await;
        if let Ok(Some(caller)) = caller
            && !caller.namespace().is_root()
        {
            namespace = core.mounts.namespaces.require(&unsealed, caller.namespace()).await.ok()?;
        }
        namespace.tenant().map(|tenant| tenant.id)
    })
}
