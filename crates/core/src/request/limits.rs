//! Limits of clients: rate limits, lease count quotas, and the lockout of users after wrong passwords.

use std::sync::Arc;

use tokio::sync::Notify;

use crate::request::counted_reads::{ReadQueue, RecentCounts};
use crate::request::lease_counts::Counters;
use crate::request::lockout::Lockouts;
use crate::request::rate_limits::{self, QuotaView, RateCounters};
use crate::request::tenant_storage::StorageCounters;
use holdfast_base::runtime::Runtime;
use holdfast_config::lockout::Lockouts as LockoutRules;
use holdfast_node::mounts::Mounts;
use holdfast_node::state::SharedState;

/// Counters of the active node for the limits of clients.
pub struct ClientLimits {
    pub(super) runtime: Runtime,
    pub(super) state: SharedState,
    pub(super) mounts: Arc<Mounts>,
    pub(super) quotas: QuotaView,
    pub(super) rates: RateCounters,
    pub(super) read_queue: ReadQueue,
    pub(super) recent_counts: RecentCounts,
    pub(super) lease_counts: Counters,
    pub(crate) storage: StorageCounters,
    pub(super) lockouts: Lockouts,
    /// Lockout settings for mounts without their own.
    pub(super) lockout_rules: LockoutRules,
    /// Wakes the background jobs, which store the locked users.
    pub(super) wake_jobs: Arc<Notify>,
}

impl ClientLimits {
    /// Creates the counters. The rules for them are read from `state`.
    pub fn new(
        runtime: Runtime,
        state: SharedState,
        mounts: Arc<Mounts>,
        lockout_rules: LockoutRules,
        wake_jobs: Arc<Notify>,
    ) -> ClientLimits {
        ClientLimits {
            runtime,
            state,
            mounts,
            quotas: rate_limits::new_cache(),
            rates: RateCounters::default(),
            read_queue: ReadQueue::default(),
            recent_counts: RecentCounts::default(),
            lease_counts: Counters::default(),
            storage: StorageCounters::default(),
            lockouts: Lockouts::default(),
            lockout_rules,
            wake_jobs,
        }
    }

    /// Reads the rules again after a write to `key`; `None` means any key.
    pub(crate) fn on_write(&self, key: Option<&[u8]>) {
        self.quotas.mark_dirty(key);
    }
}
