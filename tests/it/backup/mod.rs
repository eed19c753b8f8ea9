//! Snapshots: how they are saved, where they are stored, and how they are restored.

mod bucket_faults;
pub(crate) mod copies;
mod log_archive;
mod object_store;
mod ownership;
mod recovery;
mod recovery_rules;
mod rehearsal;
mod relatives;
mod restore;
mod restore_argument;
mod restore_rules;
mod schedules;
mod self_check;
pub mod snapshots;
mod undo;
