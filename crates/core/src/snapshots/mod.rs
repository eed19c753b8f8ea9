//! Snapshots: files with the whole state, which are saved, restored, and uploaded on a schedule.
//!
//! It uses `node`, `mounts` and `state`.

mod backup_path;
mod file;
mod ledger;
pub(crate) mod loaded;
pub mod log_archive;
pub(crate) mod protection;
pub(crate) mod records;
pub(crate) mod restore;
pub(crate) mod retention;
pub(crate) mod save;
pub(crate) mod schedule;
pub(crate) mod scratch;
pub(crate) mod self_check;
pub mod startup_restore;
#[cfg(test)]
pub(crate) mod testing;
pub mod undo;

/// Records that the node's disk is in memory. A schedule with a directory then warns that no file appears there.
pub fn note_memory_disk(core: &crate::Core) {
    core.has_memory_disk.store(true, std::sync::atomic::Ordering::Relaxed);
}
