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
    /// Time of each mount's next periodic work (boot time). A write of its data removes the entry, so the work is due at once.
    next_ticks: Mutex<BTreeMap<MountId, Duration>>,
}

impl EngineMemory {
    /// Deletes the engines' data in memory.
    pub fn clear(&self) {
        self.caches.lock().clear();
        self.next_ticks.lock().clear();
    }

    /// Deletes the data of the mount with this UUID.
    pub(super) fn forget(&self, uuid: &[u8]) {
        self.caches.lock().remove(uuid);
        self.next_ticks.lock().remove(uuid);
    }

    /// `key` in the data of the mount with this UUID was written or deleted.
    pub(super) fn on_write(&self, uuid: &[u8], key: &[u8]) {
        self.caches
            .lock()
            .get(uuid)
            .into_iter()
            .flat_map(BTreeMap::values)
            .for_each(|kept| kept.timetable.on_write(key));
        self.next_ticks.lock().remove(uuid);
    }

    /// Returns whether the periodic work of a mount is due. If so, the next one is due after `every`.
    pub fn begin_tick(&self, mount: MountId, every: Duration, now: Duration) -> bool {
        let mut next = self.next_ticks.lock();
        let is_due = next.get(&mount).is_none_or(|time| *time <= now);
        if is_due {
            next.insert(mount, now + every);
        }
        is_due
    }

    /// Changes the time of a mount's next periodic work, unless its data was written since [`EngineMemory::begin_tick`].
    pub fn set_next_tick(&self, mount: &MountId, time: Duration) {
        if let Some(next) = self.next_ticks.lock().get_mut(mount) {
            *next = time;
        }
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
        let (runtime, environment, plugins) = match self.sandbox_of(mount, kept) {
            Some(sandbox) => (&sandbox.runtime, &sandbox.environment, None),
            None => (&self.runtime, self.environment(), self.plugins.as_deref()),
        };
        let now = self.state.time.for_access();
        ExternalContext {
            runtime,
            data,
            mount: &mount.path,
            mount_id: mount.uuid,
            plugins,
            now,
            kept,
            environment,
            is_inherited: false,
        }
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
    fn periodic_work_is_due_once_in_each_interval_and_after_a_write() {
        let (memory, seconds) = (EngineMemory::default(), Duration::from_secs);
        let begin = |mount: u8, now: u64| memory.begin_tick([mount; 16], seconds(60), seconds(now));
        assert_eq!([begin(1, 10), begin(1, 69), begin(2, 69), begin(1, 70)], [true, false, true, true]);
        memory.on_write(&[1; 16], b"key");
        [1, 2].into_iter().for_each(|mount| memory.set_next_tick(&[mount; 16], Duration::MAX));
        assert_eq!([begin(1, 71), begin(2, 1000)], [true, false]);
    }
}
