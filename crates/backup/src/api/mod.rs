//! The endpoints of the backups, one file for each area.

mod history;
mod raft_snapshot;
mod snapshot_auto;
mod snapshot_export;
mod snapshot_load;

use holdfast_core::api::endpoint::Endpoint;

pub(crate) static TABLES: &[&[Endpoint]] =
    &[raft_snapshot::ENDPOINTS, snapshot_load::ENDPOINTS, snapshot_auto::ENDPOINTS, history::ENDPOINTS];
