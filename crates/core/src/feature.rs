//! A feature is a part of the server in a crate above this one, such as the backups. It names its rows, its jobs and its
//! listeners in one `impl Feature`, and the program gives all features to [`Core::new`].

use std::any::Any;
use std::path::Path;
use std::sync::Arc;

use futures_util::future::BoxFuture;

use crate::Core;
use crate::api::endpoint::Endpoint;
use crate::request::plugin::PluginRunner;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_node::state::UnsealedKeys;
use holdfast_raft::barrier::BarrierTxn;

/// The value is the feature's state in the memory of one node. Its functions reach it by [`Core::feature`].
pub trait Feature: Any + Send + Sync {
    /// Returns the feature's rows below `sys/`.
    fn rows(&self) -> Vec<&'static Endpoint> {
        Vec::new()
    }

    /// Runs once, before the node serves. Keep only [`Core::downgrade`], or the core would never be dropped.
    fn start(&self, _core: &Core) {}

    /// Runs at an orderly stop, after the last request. The node stops after a few seconds anyway.
    fn stop<'a>(&'a self, _core: &'a Core) -> BoxFuture<'a, ()> {
        Box::pin(async {})
    }

    /// Returns the jobs of the active node in `term`. A DR secondary and a rehearsal run none. If one job ends, all do.
    fn jobs<'a>(&self, _core: &'a Core, _term: u64) -> Vec<BoxFuture<'a, ()>> {
        Vec::new()
    }

    /// `apply` calls this for each changed key, before readers see the write. `None` stands for all keys. `index` is not
    /// below that of the write's entry.
    fn on_write(&self, _key: Option<&[u8]>, _index: u64) {}

    /// Drops what was decrypted, because the node was sealed.
    fn on_seal(&self) {}

    /// Runs before somebody reads the metrics.
    fn update_gauges(&self, _core: &Core) {}

    fn as_snapshots(&self) -> Option<&dyn Snapshots> {
        None
    }

    fn as_plugins(&self) -> Option<Arc<dyn PluginRunner>> {
        None
    }
}

/// The snapshots that the pipeline and the replication need from the backups.
pub trait Snapshots: Send + Sync {
    /// # Errors
    /// 400 for an unknown id. Clients would take a 404 for a secret that the snapshot lacks.
    fn find_loaded(&self, core: &Core, id: &str) -> Result<Arc<dyn SnapshotView>>;

    /// Writes the present state to a file on this node, before other data replaces it.
    fn save_state<'a>(&self, core: &'a Core, path: &'a Path) -> BoxFuture<'a, Result<()>>;
}

/// A snapshot that is loaded beside the live data.
pub trait SnapshotView: Send + Sync {
    /// Begins a transaction on the snapshot, which must never be committed.
    fn begin(&self, core: &Core, unsealed: &UnsealedKeys, namespace: NamespaceId) -> Result<BarrierTxn>;

    /// Records for the snapshot's status why the recovery of a mount has failed.
    fn set_mount_error(&self, error: &Error);
}

impl Core {
    /// # Panics
    /// If the program has not given this feature to the core. No row or job of the feature runs then.
    pub fn feature<F: Feature>(&self) -> &F {
        let mut features = self.features.iter().map(|feature| &**feature as &dyn Any);
        features.find_map(<dyn Any>::downcast_ref).expect("a feature of this core")
    }

    pub async fn stop_features(&self) {
        futures_util::future::join_all(self.features.iter().map(|feature| feature.stop(self))).await;
    }

    pub(crate) fn snapshots(&self) -> Result<&dyn Snapshots> {
        self.features.iter().find_map(|feature| feature.as_snapshots()).ok_or(Error::Unsupported)
    }

    pub(crate) fn loaded_snapshot(&self, id: &str) -> Result<Arc<dyn SnapshotView>> {
        self.snapshots()?.find_loaded(self, id)
    }
}
