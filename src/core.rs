//! The core of the crate `holdfast-core`, with the engines and auth methods of the [`catalog`].

use crate::barrier::Barrier;
use crate::catalog;
use crate::raft::Raft;
use crate::runtime::Runtime;
use crate::telemetry::Metrics;

pub use holdfast_core::core::*;

/// The parts of the server on one node. Cheap to clone. The type that it wraps cannot have this `new`, because that
/// crate does not know the catalog.
#[derive(Clone)]
pub struct Core(holdfast_core::core::Core);

impl Core {
    /// Creates the core on top of a running Raft, with all backends of the catalog.
    pub fn new(runtime: Runtime, settings: Settings, raft: Raft, barrier: Barrier, metrics: Metrics) -> Core {
        Core(holdfast_core::core::Core::with_catalog(&catalog::ALL, runtime, settings, raft, barrier, metrics))
    }
}

impl std::ops::Deref for Core {
    type Target = holdfast_core::core::Core;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

// Programs written for 0.1.0 may name these methods by their paths, for which `Deref` does not help.
#[doc(hidden)]
impl Core {
    pub fn reload_audit(&self, settings: AuditSettings) {
        self.0.reload_audit(settings);
    }

    pub fn reopen_audit(&self) {
        self.0.reopen_audit();
    }

    pub async fn drain_audit(&self, within: std::time::Duration) {
        self.0.drain_audit(within).await;
    }

    pub async fn takes_no_use(&self, token: Option<&crate::secret::Secret>) -> bool {
        self.0.has_unlimited_uses(token).await
    }
}
