//! Limits the stored data of each tenant. A stored counter would make all writes of a tenant conflict. So the active node
//! counts in the background: at the tenant's first write, and again when the writes since then could reach the limit.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::Core;
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::token;
use holdfast_base::limits::tenant::UNFINISHED_CHANGES;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema::{self, Kind};
use holdfast_base::runtime::shares::TenantId;
use holdfast_base::runtime::{TaskLock, UnixTime};
use holdfast_base::sync::Mutex;
use holdfast_kv::cubbyhole;
use holdfast_node::lease::keys::DueTime;
use holdfast_node::lease::{self, MountId};
use holdfast_node::namespace::{Namespace, Tenant, keys};
use holdfast_node::state::UnsealedKeys;
use holdfast_node::token_store::queues;

/// Shortest pause between two counts of a tenant. After a slow count, the pause is five times as long as the count.
const PAUSE: Duration = Duration::from_secs(1);

/// Age at which the next write starts a count anyway, because jobs and remounts add data too.
const COUNT_LIFE: Duration = Duration::from_secs(3600);

/// Number of expired tokens of a namespace, and of expired leases of a mount, that a count leaves out.
const EXPIRED_MAX: usize = 100_000;

/// The kinds of writes, in the order in which a tenant loses them.
#[derive(Clone, Copy)]
pub(crate) enum Purpose {
    /// A write to a secret engine ends at the limit.
    Engine,
    /// Other writes end at twice the limit. Until then, the administrator can still log in and delete data.
    Other,
    /// An engine's revocation that adds data ends at three times the limit. That leaves room to revoke all certificates.
    Revocation,
    Urgent,
}

/// The data that a request is about to store.
#[derive(Clone, Copy)]
pub(crate) struct StorageRequest {
    pub bytes: usize,
    pub purpose: Purpose,
}

#[derive(Default)]
pub(crate) struct StorageCounters {
    usage: Mutex<BTreeMap<TenantId, Usage>>,
    /// Held for each read of a count, so that all counts together take one thread of the state, in turns.
    reading: TaskLock,
    /// The tenants that had too many intents at the last search of the rollback job.
    pub(crate) tenants_at_intent_limit: Mutex<BTreeSet<TenantId>>,
}

/// A count is valid only as long as all of these stay the same.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct CountBasis {
    term: u64,
    epoch: u64,
    uuid: [u8; 16],
    limit: usize,
}

#[derive(Default)]
struct Usage {
    basis: CountBasis,
    counted: usize,
    /// Bytes that were written since the last finished count began. They may have replaced others.
    written: usize,
    is_counting: bool,
    /// Boot times before which no count starts, and from which each write starts one.
    paused_until: Duration,
    outdated_at: Duration,
}

impl Usage {
    fn admit(&mut self, request: StorageRequest) -> bool {
        let limit = self.basis.limit;
        let is_full = match request.purpose {
            Purpose::Engine => self.counted >= limit || self.estimate() / 2 >= limit,
            Purpose::Other => self.estimate() / 2 >= limit,
            Purpose::Revocation => self.estimate() / 3 >= limit,
            Purpose::Urgent => false,
        };
        if is_full {
            return false;
        }
        self.written = self.written.saturating_add(request.bytes);
        true
    }

    fn estimate(&self) -> usize {
        self.counted.saturating_add(self.written)
    }

    /// If a count must start now, returns the part of `written` that it will include.
    fn begin_count(&mut self, now: Duration) -> Option<usize> {
        let is_needed = now >= self.outdated_at || self.estimate() >= self.basis.limit;
        if !is_needed || self.is_counting || now < self.paused_until {
            return None;
        }
        (self.is_counting, self.outdated_at) = (true, now + COUNT_LIFE);
        Some(self.written)
    }

    fn finish_count(&mut self, counted: Option<usize>, included: usize, paused_until: Duration) {
        (self.is_counting, self.paused_until) = (false, paused_until);
        match counted {
            Some(counted) => (self.counted, self.written) = (counted, self.written.saturating_sub(included)),
            None => self.outdated_at = Duration::ZERO,
        }
    }
}

/// Notes a write in a namespace.
///
/// # Errors
/// 429 if its tenant has no room.
pub(crate) fn admit_write(core: &Core, namespace: &Namespace, request: StorageRequest) -> Result<()> {
    // A node that is not active commits nothing.
    let Some((tenant, term)) = namespace.tenant().zip(core.node.active_term()) else { return Ok(()) };
    let limit = tenant.limits.storage_bytes;
    let basis = CountBasis { term, epoch: core.raft.state().epoch(), uuid: tenant.top.uuid, limit };
    let (is_admitted, count) = {
        let mut all = core.limits.storage.usage.lock();
        let usage = all.entry(tenant.id).or_default();
        if usage.basis != basis {
            *usage = Usage { basis, ..Usage::default() };
        }
        // The count may miss this write, which is not committed yet.
        let count = usage.begin_count(core.runtime.clock.boot());
        (usage.admit(request), count)
    };
    if let Some(included) = count {
        tokio::spawn(recount(core.clone(), namespace.clone(), basis, included));
    }
    if is_admitted {
        return Ok(());
    }
    let message = format!("namespace quota exceeded: max_storage_bytes is {limit}; delete data, or ask the operator");
    Err(Error::TooMany { message, headers: Vec::new() })
}

/// Refuses a further intent of a tenant whose service leaves too many unfinished.
pub(crate) fn admit_intent(core: &Core, tenant: TenantId) -> Result<()> {
    if !core.limits.storage.tenants_at_intent_limit.lock().contains(&tenant) {
        return Ok(());
    }
    let message = format!(
        "namespace quota exceeded: {UNFINISHED_CHANGES} changes in other services are unfinished; repair the connections"
    );
    Err(Error::TooMany { message, headers: Vec::new() })
}

async fn recount(core: Core, namespace: Namespace, basis: CountBasis, included: usize) {
    let Some(tenant) = namespace.tenant() else { return };
    let began = core.runtime.clock.boot();
    let counted = count_bytes(&core, tenant).await;
    if let Err(error @ Error::Internal(_)) = &counted {
        tracing::warn!(namespace = tenant.top.path, %error, "cannot count the data of a namespace, will retry");
    }
    let now = core.runtime.clock.boot();
    let mut all = core.limits.storage.usage.lock();
    if let Some(usage) = all.get_mut(&tenant.id).filter(|usage| usage.basis == basis) {
        usage.finish_count(counted.ok(), included, now + (5 * now.saturating_sub(began)).max(PAUSE));
    }
}

/// Returns the size of a tenant's keys and values, with its leases, intents, tokens, cubbyholes and deleted namespaces.
/// Expired tokens and leases do not count: their jobs keep pace. A lease whose revocation has failed counts, because it
/// can stay forever.
pub(crate) async fn count_bytes(core: &Core, tenant: Tenant<'_>) -> Result<usize> {
    // The count needs no keys, and must not keep them after a seal.
    let (namespaces, cubbyholes) = {
        let unsealed = core.node.require_unsealed().await?;
        let router = core.mounts.table_of(&unsealed, NamespaceId::ROOT).await?;
        let cubbyholes =
            router.by_path("cubbyhole/").map(|found| schema::mount_prefix(found.record.namespace, &found.record.uuid));
        let living = core.mounts.namespaces.of_tenant(&unsealed, tenant).await?;
        let mut namespaces: BTreeSet<NamespaceId> = living.iter().map(Namespace::id).collect();
        namespaces.extend(deleted_namespaces(core, &unsealed, tenant.id).await?);
        (namespaces, cubbyholes)
    };
    let (now, mut bytes) = (core.lease_time(), 0);
    for namespace in namespaces {
        for kind in [Kind::Data, Kind::Lease, Kind::TokenRole] {
            bytes += bytes_below(core, &schema::key(kind, &namespace.number().to_be_bytes())).await?;
        }
        for key in core.state.reader(namespace).all_keys(&[Kind::Mount as u8]).await? {
            let uuid = &key[1..];
            bytes += bytes_below(core, &schema::key(Kind::Intent, uuid)).await?;
            let Ok(mount) = MountId::try_from(uuid) else { continue };
            // Requested revocations have the times 0 and 1.
            let due = lease::keys::due_key(&mount, DueTime::At(UnixTime(2)), "");
            let due = core
                .raft
                .state()
                .keys(&due, &lease::keys::due_range_end(Kind::LeaseDue, &mount, now), EXPIRED_MAX)
                .await?;
            for (.., id) in due.iter().filter_map(|key| lease::keys::parse_schedule_key(key)) {
                let record = namespace.into_stored_key(lease::keys::record_key(id));
                bytes = bytes.saturating_sub(bytes_below(core, &record).await?);
            }
        }
        let [from, to] = [token::keys::expiry(UnixTime(0), &[0; 32]), token::keys::expiry_upper_bound(now)]
            .map(|key| queues::key_in(namespace, key));
        let expired = core.raft.state().keys(&from, &to, EXPIRED_MAX).await?;
        let expired: BTreeSet<_> = expired.iter().filter_map(|key| Some(queues::parse_expiry(key)?.1)).collect();
        let mut index = core.raft.state().pages(&token::keys::namespace_prefix(namespace));
        while let Some(page) = index.keys().await? {
            for key in page {
                let Some(hash) = token::keys::parse_of_namespace(&key).filter(|hash| !expired.contains(hash)) else {
                    continue;
                };
                bytes += bytes_below(core, &token::keys::token(&hash)).await?;
                if let Some(mount) = &cubbyholes {
                    let own = [mount.as_slice(), cubbyhole::prefix(&hash).trim_end_matches('/').as_bytes()].concat();
                    bytes += bytes_below(core, &own).await?;
                }
            }
        }
    }
    Ok(bytes)
}

/// Returns the namespaces of a tenant whose deletion is unfinished. Its own database can delay that forever.
pub(crate) async fn deleted_namespaces(
    core: &Core,
    unsealed: &UnsealedKeys,
    tenant: TenantId,
) -> Result<Vec<NamespaceId>> {
    let mut found = Vec::new();
    for key in core.raft.state().all_keys(&keys::deletion_prefix()).await? {
        if let Some(id) = keys::parse_deletion(&key)
            && core.mounts.tenant_of(unsealed, id).await? == tenant
        {
            found.push(id);
        }
    }
    Ok(found)
}

async fn bytes_below(core: &Core, prefix: &[u8]) -> Result<usize> {
    let (mut pages, mut bytes) = (core.raft.state().pages(prefix), 0);
    while !pages.is_at_end() {
        let _turn = core.limits.storage.reading.lock().await;
        if !core.node.is_active() {
            return Err(Error::Standby);
        }
        let page = pages.records().await?.unwrap_or_default();
        bytes += page.iter().map(|(key, stored)| key.len() + stored.value.len()).sum::<usize>();
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: StorageRequest = StorageRequest { bytes: 60, purpose: Purpose::Engine };
    const LOGIN: StorageRequest = StorageRequest { purpose: Purpose::Other, ..SECRET };

    /// Returns a tenant with a limit of 100 bytes after its first count.
    fn usage_with(counted: usize) -> Usage {
        let mut usage = Usage { basis: CountBasis { limit: 100, ..CountBasis::default() }, ..Usage::default() };
        assert_eq!([usage.begin_count(Duration::ZERO), usage.begin_count(Duration::ZERO)], [Some(0), None]);
        usage.finish_count(Some(counted), 0, PAUSE);
        usage
    }

    #[test]
    fn overwrites_start_a_count_and_are_not_refused() {
        let mut usage = usage_with(60);
        assert_eq!(usage.begin_count(PAUSE), None);
        assert!(usage.admit(SECRET));
        assert_eq!([usage.begin_count(PAUSE / 2), usage.begin_count(PAUSE)], [None, Some(60)]);
        assert!(usage.admit(SECRET));
        usage.finish_count(Some(60), 60, PAUSE);
        assert_eq!(usage.estimate(), 120, "the count may have missed the second write");
    }

    #[test]
    fn logins_continue_up_to_twice_the_limit() {
        let mut usage = usage_with(100);
        assert_eq!([SECRET, LOGIN, LOGIN, LOGIN].map(|request| usage.admit(request)), [false, true, true, false]);
        let included = usage.begin_count(PAUSE).unwrap();
        usage.finish_count(Some(10), included, PAUSE);
        assert!(usage.admit(SECRET));
    }
}
