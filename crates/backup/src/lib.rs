//! Backups: snapshots with the whole state, their schedules, the log archive, and restores.
//!
//! A module may use the modules in its own row and in the rows below, but none above. `tests/tidy/` checks this
//! table against the code.
//!
//! | module | what it is |
//! |---|---|
//! | `api` | the endpoints below `sys/storage/raft/` |
//! | `restore` | restores in place: replaces the present state by a backup, and reports the changes |
//! | all others | save, check, keep and load snapshots |
#![forbid(unsafe_code)]

mod api;
mod backup_path;
mod file;
mod ledger;
mod loaded;
pub mod log_archive;
mod protection;
mod receive;
mod records;
mod restore;
mod retention;
mod save;
mod schedule;
mod scratch;
mod self_check;
pub mod startup_restore;
#[cfg(test)]
mod testing;
pub mod undo;
pub mod yielded;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::BoxFuture;

use holdfast_backend::logical::Result;
use holdfast_base::telemetry::Metric;
use holdfast_core::Core;
use holdfast_core::api::endpoint::Endpoint;
use holdfast_core::feature::{Feature, SnapshotView, Snapshots};
use holdfast_raft::ProposeError;

/// The state of the backups in the memory of a node.
#[derive(Default)]
pub struct Backups {
    log_archive: log_archive::ArchiveState,
    loaded_snapshot: loaded::SnapshotSlot,
    has_memory_disk: AtomicBool,
}

impl Backups {
    fn of(core: &Core) -> &Backups {
        core.feature()
    }
}

/// Records that the node's disk is in memory. A schedule with a directory then warns that no file appears there.
pub fn note_memory_disk(core: &Core) {
    Backups::of(core).has_memory_disk.store(true, Ordering::Relaxed);
}

impl Feature for Backups {
    fn rows(&self) -> Vec<&'static Endpoint> {
        api::TABLES.iter().copied().flatten().collect()
    }

    fn start(&self, core: &Core) {
        undo::serve_cluster_port(core);
        let weak = core.downgrade();
        // The leader carries out the restores of all members.
        core.raft.set_restore_order_handler(Box::new(move |order| {
            let core = weak.upgrade();
            Box::pin(async move { restore::handle_order(&core.ok_or(ProposeError::NotLeader)?, order).await })
        }));
    }

    fn jobs<'a>(&self, core: &'a Core, term: u64) -> Vec<BoxFuture<'a, ()>> {
        vec![Box::pin(schedule::run_schedules(core, term)), Box::pin(log_archive::job::run_archive(core, term))]
    }

    fn on_write(&self, key: Option<&[u8]>, index: u64) {
        self.log_archive.on_write(key, index);
    }

    fn on_seal(&self) {
        self.loaded_snapshot.unload(None, "the node was sealed");
    }

    fn update_gauges(&self, core: &Core) {
        // Only the active node reports these metrics.
        if !core.node.is_active() {
            core.metrics.clear(Metric::SnapshotsForeign);
            core.metrics.clear(Metric::SnapshotLatestStale);
            self_check::update_gauges(core, &[]);
        }
    }

    fn as_snapshots(&self) -> Option<&dyn Snapshots> {
        Some(self)
    }
}

impl Snapshots for Backups {
    fn find_loaded(&self, core: &Core, id: &str) -> Result<Arc<dyn SnapshotView>> {
        Ok(loaded::find(core, id)?)
    }

    fn save_state<'a>(&self, core: &'a Core, path: &'a Path) -> BoxFuture<'a, Result<()>> {
        Box::pin(undo::save_before_failback(core, path))
    }
}
