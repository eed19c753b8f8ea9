//! Tells which rows can be read in a loaded snapshot, or recovered from it. All others refuse such requests.

use crate::Core;
use crate::api::BuiltinEndpoint;
use crate::api::marks::Recovery;
use holdfast_backend::endpoint::Endpoint;
use holdfast_backend::logical::Operation;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_node::mounts::table::Mount;

/// A path has either a `builtin` endpoint or a `row` of its mount's backend.
pub(crate) fn is_readable(
    core: &Core,
    mount: &Mount,
    builtin: Option<BuiltinEndpoint>,
    row: Option<&Endpoint>,
    operation: Operation,
) -> bool {
    match (builtin, row.zip(core.mounts.backend(mount))) {
        (Some(builtin), _) => builtin.marks(operation).reads_snapshots,
        (None, found) => found.is_some_and(|(row, backend)| backend.snapshot_rows().contains(&row.path)),
    }
}

/// The cluster copies one mount at a time, and a child's copy could outlast the deletion of its namespace.
pub(crate) fn recovers_whole_mounts(namespace: NamespaceId) -> bool {
    namespace.is_root()
}

pub(crate) fn is_recoverable(
    core: &Core,
    mount: &Mount,
    builtin: Option<BuiltinEndpoint>,
    row: Option<&Endpoint>,
) -> bool {
    match builtin.map(|builtin| builtin.marks(Operation::Update).recovery) {
        Some(Some(Recovery::Policy)) => true,
        Some(Some(Recovery::Mount)) => recovers_whole_mounts(NamespaceId::new(mount.namespace)),
        Some(None) => false,
        None => row
            .zip(core.mounts.backend(mount))
            .is_some_and(|(row, backend)| backend.recovery_rows().contains(&row.path)),
    }
}
