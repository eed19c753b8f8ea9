//! Finds the segments of a path whose case its endpoint ignores, so that policies decide on the object that the
//! endpoint will use.

use crate::Core;
use holdfast_backend::logical::Result;
use holdfast_backend::logical::contract::EndpointContract;
use holdfast_node::mounts::Mounts;
use holdfast_node::mounts::table::Mount;
use holdfast_node::mounts::view::MountView;
use holdfast_raft::barrier::BarrierTxn;

/// Returns the row for the whole `path`. `rest` is the part of the path behind its mount.
pub(crate) fn find_contract(core: &Core, path: &str, mount: &Mount, rest: &str) -> Option<EndpointContract> {
    match core.rows.find(path) {
        Some(found) => found.contract(),
        None => Some(core.mounts.find_row(mount, rest)?.contract()),
    }
}

/// Returns the positions of the segments whose case the endpoint ignores, with the present settings of its mount.
pub(crate) async fn caseless_segments(
    mounts: &Mounts,
    txn: &mut BarrierTxn,
    contract: Option<EndpointContract>,
    mount: &Mount,
    rest: &str,
) -> Result<Vec<usize>> {
    let segments = contract.map(|contract| contract.caseless_segments(&mount.path, rest)).unwrap_or_default();
    if !segments.is_empty()
        && let Some(backend) = mounts.backend(mount)
        && backend.keeps_case(&mut MountView::new(txn, mount.namespace, &mount.uuid)).await?
    {
        return Ok(Vec::new());
    }
    Ok(segments)
}
