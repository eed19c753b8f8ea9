//! Snapshots: files with the whole state, which are saved, restored, and uploaded on a schedule.
//!
//! It uses `node`, `mounts` and `state`.

pub(crate) mod startup_restore;
pub(crate) mod changes;
pub(crate) mod failback;
pub(crate) mod records;
pub(crate) mod restore;
pub(crate) mod save;
pub(crate) mod schedule;
#[cfg(test)]
mod testing;
