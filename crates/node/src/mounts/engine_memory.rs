//! The memory of mounts' backends, and the context that a backend gets for its work.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::lease::MountId;
use crate::mounts::Mounts;
use crate::mounts::table::Mount;
use crate::mounts::view::MountView;
use crate::state::UnsealedKeys;
use holdfast_backend::logical::{Error, Request, Result};
use holdfast_backend::token::ttl::TtlBounds;
use holdfast_backend::{Call, ExternalContext, MountCache, MountTxn};
use holdfast_base::limits;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::runtime::delay::{DelayPoint, delay};
use holdfast_base::sync::Mutex;

/// Data that this node keeps in memory for the engines of mounts, by the mount's UUID.
#[derive(Default)]
pub struct EngineMemory {
    /// Also by the namespace: a mount that moves must not keep clients with the permissions of its former one.
    caches: Mutex<BTreeMap<MountId, BTreeMap<u32, Arc<MountCache>>>>,
    /// Time of each mount's last periodic work (boot time).
    last_ticks: Mutex<BTreeMap<MountId, Duration>>,
}

impl EngineMemory {
    /// Deletes the engines' data in memory.
    pub fn clear(&self) {
        self.caches.lock().clear();
    }

    /// Deletes the data of the mount with this UUID.
    pub(super) fn forget(&self, uuid: &[u8]) {
        self.caches.lock().remove(uuid);
        self.last_ticks.lock().remove(uuid);
    }

    /// Returns whether the periodic work of a mount is due.
    pub fn is_tick_due(&self, mount: &MountId, every: Duration, now: Duration) -> bool {
        let ticked = self.last_ticks.lock();
        ticked.get(mount).is_none_or(|last| now.saturating_sub(*last) >= every)
    }

    /// Records that the periodic work of a mount was done.
    pub fn record_tick(&self, mount: MountId, now: Duration) {
        self.last_ticks.lock().insert(mount, now);
    }
}

/// Runs a backend's work with another service, with a timeout.
pub async fn run_with_timeout<T>(mount: &Mount, work: impl Future<Output = Result<T>>) -> Result<T> {
    delay(DelayPoint::Outside).await;
    let done = tokio::time::timeout(limits::OUTSIDE, work).await;
    delay(DelayPoint::Outside).await;
    match done {
        Ok(done) => done,
        Err(_) => Err(Error::Unavailable(format!("{} got no answer in time", mount.path))),
    }
}

impl Mounts {
    /// Returns the data that the backend of a mount keeps in memory.
    pub fn mount_cache(&self, mount: &Mount) -> Arc<MountCache> {
        let mut kept = self.memory.caches.lock();
        Arc::clone(kept.entry(mount.uuid).or_default().entry(mount.namespace).or_default())
    }

    /// Returns the context in which a backend reaches other services.
    pub fn external_context<'a>(
        &'a self,
        mount: &'a Mount,
        data: &'a mut dyn MountTxn,
        kept: &'a MountCache,
    ) -> ExternalContext<'a> {
        let (runtime, environment) = match self.sandbox_of(mount, kept) {
            Some(sandbox) => (&sandbox.runtime, &sandbox.environment),
            None => (&self.runtime, self.environment()),
        };
        ExternalContext { runtime, data, mount: &mount.path, now: self.state.time.for_access(), kept, environment }
    }

    /// Returns the context of a request for its mount's engine, without a caller.
    pub fn call_context<'a>(
        &'a self,
        request: &'a Request,
        mount: &'a Mount,
        rest: &'a str,
        txn: &'a mut MountView<'_>,
        kept: &'a MountCache,
    ) -> Call<'a> {
        let bounds = self.lease_bounds(mount);
        Call {
            request,
            path: rest,
            mount: &mount.path,
            accessor: &mount.accessor,
            options: &mount.options,
            default_lease: bounds.default,
            max_lease: bounds.max,
            caller: None,
            cubbyhole: None,
            identity: &|_| None,
            told: None,
            params: Vec::new(),
            txn,
            now: self.state.time.for_access(),
            entropy: &self.runtime.entropy,
            offload: self.sandbox_of(mount, kept).map_or(&self.runtime.offload, |sandbox| &sandbox.runtime.offload),
            limits: self.runtime.limits,
            kept,
        }
    }

    /// Returns the TTL limits for leases and tokens of a mount.
    pub async fn lease_bounds_in_tenant(&self, unsealed: &UnsealedKeys, mount: &Mount) -> Result<TtlBounds> {
        let namespace = self.namespaces.require(unsealed, NamespaceId::new(mount.namespace)).await?;
        Ok(namespace.limit_ttls(self.lease_bounds(mount)))
    }

    /// Returns the mount's own limits, or else those of the server, without regard to its tenant.
    pub fn lease_bounds(&self, mount: &Mount) -> TtlBounds {
        let or = |own: Duration, system: Duration| if own.is_zero() { system } else { own };
        TtlBounds {
            default: or(mount.default_lease_ttl, self.bounds.default),
            max: or(mount.max_lease_ttl, self.bounds.max),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn periodic_work_of_a_mount_is_due_once_in_each_interval() {
        let (memory, seconds) = (EngineMemory::default(), Duration::from_secs);
        let is_due = |mount: u8, now: u64| memory.is_tick_due(&[mount; 16], seconds(60), seconds(now));
        assert!(is_due(1, 0));
        memory.record_tick([1; 16], seconds(10));
        assert!(!is_due(1, 10) && !is_due(1, 69) && is_due(1, 70));
        assert!(is_due(2, 10), "each mount has its own time");
    }
}
