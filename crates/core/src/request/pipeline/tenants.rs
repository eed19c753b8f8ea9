//! Applies the limits of a tenant to its requests. Root tokens are exempt, so that an operator can repair a tenant.

use std::time::Duration;

use futures_util::future::BoxFuture;

use crate::Core;
use crate::jobs::backlog::Queue;
use crate::request::authorize::{AuthorizedRequest, Caller};
use crate::request::external::NextStep;
use crate::request::lease_counts::LeaseRequest;
use crate::request::pipeline::admission::authenticate_early;
use crate::request::pipeline::attempt::{Attempt, AttemptResult};
use crate::request::pipeline::namespace::locate;
use crate::request::pipeline::progress::RequestState;
use crate::request::pipeline::target::Target;
use crate::request::related_paths::is_transfer;
use crate::request::tenant_storage::{Purpose, StorageRequest, admit_write};
use crate::request::wrap::is_wrappable;
use holdfast_backend::logical::namespace::ROOT;
use holdfast_backend::logical::{Error, Request, Result};
use holdfast_base::limits::MOUNTS_MAX;
use holdfast_base::limits::tenant as limits;
use holdfast_base::records::namespace::{has_kind, split_namespace};
use holdfast_base::records::schema::{Kind, prefix_end};
use holdfast_base::runtime::record_memory::Priority;
use holdfast_base::runtime::shares::TenantId;
use holdfast_base::runtime::slots::Owner;
use holdfast_base::telemetry::Metric;
use holdfast_node::mounts::table::MountClass;
use holdfast_node::state::UnsealedKeys;
use holdfast_raft::barrier::{BarrierTxn, Change};

/// Growth that is too small for a certificate, and enough for the time or the flag of a deletion, in bytes.
const MARK_BYTES: usize = 128;

/// Growth of a token by the times of a renewal, in bytes.
const RENEWAL_BYTES: usize = 32;

const LONG_COMPUTATION: Duration = Duration::from_secs(1);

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

/// Returns the group whose slots the checks of a request use.
pub(super) fn brief_owner(state: &RequestState) -> Owner {
    Owner::Brief(state.namespace.tenant().map(|tenant| tenant.id).unwrap_or_default())
}

/// Returns the group whose slots the function of a request uses.
pub(super) fn slot_owner(state: &RequestState, caller: Option<&Caller>) -> Owner {
    let target = &state.target;
    match state.namespace.tenant() {
        _ if caller.is_some_and(|caller| caller.entry.is_root()) => Owner::Operators,
        _ if target.marks().is_urgent || target.endpoint.is_some() && target.frees_space() => brief_owner(state),
        Some(tenant) => Owner::Tenant(tenant.id),
        None => Owner::Root,
    }
}

/// Returns how far a request may exceed the memory of the tenants whose records it loads.
pub(super) fn memory_priority(target: &Target, caller: Option<&Caller>) -> Priority {
    let is_urgent = target.marks().is_urgent || target.frees_space();
    match caller {
        Some(caller) if caller.entry.is_root() => Priority::RootToken,
        Some(caller) if caller.namespace().is_root() && is_urgent => Priority::UrgentOperator,
        Some(caller) if caller.namespace().is_root() => Priority::Operator,
        _ if is_urgent => Priority::Urgent,
        _ => Priority::Ordinary,
    }
}

/// Counts a wrapping token for the lease count quotas. That of an external change counts before the change.
pub(super) async fn admit_wrapping(
    core: &Core,
    unsealed: &UnsealedKeys,
    request: &Request,
    AuthorizedRequest { caller, mount, .. }: &AuthorizedRequest,
    next: &NextStep,
) -> Result<()> {
    let creates_token = match next {
        // An unwrap or a rewrap has replaced its token already.
        NextStep::Respond(response) => is_wrappable(request, response),
        NextStep::QueryExternal(..) | NextStep::RunApproved(_) => false,
        NextStep::ChangeExternal(_) | NextStep::CallPlugin => request.requested_wrap_ttl().is_some(),
    };
    if !creates_token || caller.as_ref().is_some_and(|caller| caller.entry.is_root()) {
        return Ok(());
    }
    let given = LeaseRequest { path: &request.path, mount, role: None, counts: true, wraps: true };
    core.limits.enforce_lease_counts(unsealed, given).await
}

/// Refuses a write with a field that only a tenant with `large_inputs` may send.
pub(super) fn check_small_fields(request: &Request, target: &Target) -> Result<()> {
    match target.contract().filter(|_| request.operation.writes() && !target.frees_space()) {
        Some(contract) => contract.check_fields(request, limits::SMALL_FIELD),
        None => Ok(()),
    }
}

pub(super) fn name_the_setting(error: Error) -> Error {
    Error::invalid(format!("{error}, because large_inputs is false in sys/quotas/namespace"))
}

/// Refuses a change that enlarges one of the records that are decoded for many requests.
async fn check_small_records(core: &Core, unsealed: &UnsealedKeys, txn: &BarrierTxn) -> Result<Result<()>> {
    let large: Vec<_> = txn.changes().filter_map(|change| Some((limit_error(&change)?, change))).collect();
    for (error, change) in large {
        // A renewal changes only the times of a token, so this room cannot add up.
        let room = if has_kind(change.stored_key, Kind::Token) { RENEWAL_BYTES } else { 0 };
        if change.after > stored_size(core, unsealed, change.stored_key).await? + room {
            return Ok(Err(error));
        }
    }
    Ok(Ok(()))
}

/// Returns the size of a key and its plain value. Tokens and mounts come from views, so a transaction lacks their old size.
async fn stored_size(core: &Core, unsealed: &UnsealedKeys, key: &[u8]) -> Result<usize> {
    let Some(stored) = core.raft.state().get(key).await? else { return Ok(0) };
    Ok(key.len() + unsealed.keyring.open(key, &stored.value)?.len())
}

/// Refuses to enlarge a large mount if the mounts of its namespace would not fit into the tenant's memory. No request
/// in a namespace works without them, so their load cannot be refused.
async fn check_mount_table(txn: &mut BarrierTxn, memory_bytes: usize) -> Result<()> {
    let is_large =
        |change: &Change<'_>| change.after > limits::SMALL_MOUNT_BYTES && has_kind(change.stored_key, Kind::Mount);
    let large = txn.changes().filter(is_large).map(|change| {
        let (namespace, key) = split_namespace(change.stored_key);
        (namespace, key.to_vec(), change.after - change.stored_key.len())
    });
    let (prefix, limit) = ([Kind::Mount as u8], memory_bytes / limits::MOUNT_TABLE_DIVISOR);
    for (namespace, key, size) in Vec::from_iter(large) {
        let table = txn.enter(namespace).scan(&prefix, &prefix_end(&prefix), MOUNTS_MAX).await?;
        let before = table.iter().find(|(own, ..)| *own == key).map_or(0, |(.., value)| value.len());
        if size > before && table.iter().map(|(.., value)| value.len()).sum::<usize>() - before + size > limit {
            let message = format!(
                "namespace quota exceeded: the mounts would store more than {limit} bytes, their part of max_memory_bytes"
            );
            return Err(Error::TooMany { message, headers: Vec::new() });
        }
    }
    Ok(())
}

fn limit_error(&Change { stored_key, before, after }: &Change<'_>) -> Option<Error> {
    const LIMITS: [(Kind, &str, usize); 5] = [
        (Kind::Mount, "mount", limits::SMALL_MOUNT_BYTES),
        (Kind::Token, "token", limits::SMALL_RECORD_BYTES),
        (Kind::TokenRole, "role", limits::SMALL_RECORD_BYTES),
        (Kind::Entity, "entity", limits::SMALL_RECORD_BYTES),
        (Kind::Group, "group", limits::SMALL_RECORD_BYTES),
    ];
    if after <= before.max(limits::SMALL_MOUNT_BYTES) {
        return None;
    }
    let first = split_namespace(stored_key).1.first().copied();
    let (_, name, limit) = LIMITS.iter().find(|(kind, _, limit)| first == Some(*kind as u8) && after > *limit)?;
    Some(Error::invalid(format!("the {name} exceeds the limit of {limit} bytes")))
}

impl Attempt<'_> {
    /// Checks that the tenant has space for what the attempt is about to commit.
    pub(super) async fn admit_commit(&mut self, AttemptResult { authorized, next }: &mut AttemptResult) -> Result<()> {
        let (request, target) = (self.request, &self.state.target);
        let bytes = match next {
            NextStep::Respond(_) => self.txn.written_bytes(),
            NextStep::QueryExternal(..) | NextStep::RunApproved(_) | NextStep::CallPlugin => 0,
            // The result of the change cannot be refused any more, so the largest lease counts now.
            NextStep::ChangeExternal(_) => self.txn.written_bytes() + holdfast_base::limits::LEASE_SECRET_BYTES,
        };
        if bytes == 0 {
            return Ok(());
        }
        let is_engine = target.backend_endpoint.is_some() && authorized.mount.class == MountClass::Secret;
        // A wrapped answer is new data, whatever the request does.
        if target.frees_space() && request.wrap_ttl.is_none() {
            let replaced: usize = self.txn.changes().map(|change| change.before).sum();
            let bytes = self.txn.written_bytes().saturating_sub(replaced);
            // Nothing may stop the core from taking access away, or an engine from marking its records as deleted.
            let adds_record = self.txn.changes().any(|change| change.before == 0 && change.after > 0);
            let only_marks = bytes <= MARK_BYTES || !adds_record && bytes <= replaced;
            let purpose = if is_engine && !only_marks { Purpose::Revocation } else { Purpose::Urgent };
            return admit_write(self.core, &authorized.namespace, StorageRequest { bytes, purpose });
        }
        let records = check_small_records(self.core, self.unsealed, &self.txn).await?;
        if authorized.namespace.tenant().is_some_and(|tenant| tenant.top.has_small_inputs) {
            records.map_err(name_the_setting)?;
        } else if let NextStep::Respond(response) = next
            && let Err(error) = check_small_fields(request, target).and(records)
        {
            response.warnings.push(format!("This write will fail if the operator sets large_inputs=false: {error}"));
        }
        if let Some(tenant) = authorized.namespace.tenant().filter(|_| bytes > limits::SMALL_MOUNT_BYTES) {
            Box::pin(check_mount_table(&mut self.txn, tenant.limits.memory_bytes)).await?;
        }
        // A read that rebuilds a CRL must still work in a full tenant.
        let is_for_engine = request.operation.writes() && is_engine || is_transfer(&request.path);
        let purpose = if is_for_engine { Purpose::Engine } else { Purpose::Other };
        admit_write(self.core, &authorized.namespace, StorageRequest { bytes, purpose })
    }

    /// Delays a request that adds work to a job which cannot keep pace.
    pub(super) async fn wait_for_cleanup(&self, AttemptResult { authorized, next }: &AttemptResult) {
        let adds = |kind: Kind| self.txn.changes().any(|change| change.after > 0 && change.stored_key[0] == kind as u8);
        let (namespace, mount, target) = (authorized.namespace.id(), authorized.mount.uuid, &self.state.target);
        let mut queues = Vec::new();
        if adds(Kind::Accessor) {
            queues.extend([Queue::Tokens(namespace), Queue::Revocations(namespace)]);
        }
        if adds(Kind::Lease) || matches!(next, NextStep::ChangeExternal(_)) {
            queues.push(Queue::Leases(mount));
        }
        if adds(Kind::Data) && !target.is_login() {
            queues.push(Queue::Mount(namespace, mount));
        }
        if !target.frees_space() && !target.marks().is_urgent {
            self.core.backlogs.admit(&queues).await;
        }
    }

    pub(super) fn report_slot_time(&self, time: Duration) {
        if time.is_zero() {
            return;
        }
        let Attempt { core, state, .. } = self;
        let tenant = state.namespace.tenant().map_or(ROOT, |tenant| tenant.top.path.trim_end_matches('/'));
        let microseconds = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        core.metrics.add_with_labels(Metric::SlotTime, &[tenant], microseconds);
        if time >= LONG_COMPUTATION && core.traffic.slow_log.allows(&core.runtime.clock, tenant) {
            let row = state.target.contract().map_or("", |row| row.path);
            let client = &*self.request.client.address;
            tracing::warn!(
                tenant,
                row,
                client,
                ?time,
                "a request has computed for long, and delayed others of its tenant"
            );
        }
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
        let caller = authenticate_early(core, &unsealed, &mut txn, &request).await;
        if let Ok(Some(caller)) = caller
            && !caller.namespace().is_root()
        {
            namespace = core.mounts.namespaces.require(&unsealed, caller.namespace()).await.ok()?;
        }
        namespace.tenant().map(|tenant| tenant.id)
    })
}
