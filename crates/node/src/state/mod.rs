//! Reads and writes the replicated state: transactions, cached views of records, the settings of the cluster.
//!
//! It decides what a transaction sees and when a cached record is stale. It does not use `mounts`, `node`, `core` or
//! `api`.

pub mod commit;
pub mod conflicts;
mod keyring_check;
pub mod policies;
pub mod policy_history;
pub mod policy_references;
pub mod reader;
pub mod reference_cursor;
pub mod settings;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod unsealed;
pub mod views;

use std::sync::Arc;

use crate::lease::expiry_clock::ClusterTime;
use holdfast_base::runtime::Runtime;
use holdfast_base::sync::Mutex;
use holdfast_base::telemetry::Metrics;
use holdfast_raft::Raft;
use holdfast_raft::state::State;

pub use holdfast_raft::state::cache;
pub use unsealed::{Secrets, UnsealedKeys};

/// Access to the replicated state for all other modules. Cheap to clone.
#[derive(Clone)]
pub struct SharedState {
    runtime: Runtime,
    raft: Raft,
    metrics: Metrics,
    pub time: Arc<ClusterTime>,
    /// The epoch, and the fingerprint of the active key that was last found in it.
    checked_keyring: Arc<Mutex<(u64, u64)>>,
    /// Root keys that an active node was about to commit. They must never reach a disk.
    offered_roots: Arc<Mutex<Vec<holdfast_base::records::plain::RootKey>>>,
}

impl SharedState {
    pub fn new(runtime: Runtime, raft: Raft, metrics: Metrics) -> SharedState {
        let time = Arc::new(ClusterTime::new(runtime.clock.clone()));
        SharedState { runtime, raft, metrics, time, checked_keyring: Arc::default(), offered_roots: Arc::default() }
    }

    /// Returns the state that is applied on this node.
    pub fn replicated(&self) -> &State {
        self.raft.state()
    }

    pub fn cluster_version(&self) -> u32 {
        self.raft.cluster_version()
    }

    pub fn metrics(&self) -> &Metrics {
        &self.metrics
    }
}
