//! Tells which rows can be read in a loaded snapshot, or recovered from it. All others refuse such requests.

use crate::api::BuiltinEndpoint;
use holdfast_backend::endpoint::Endpoint;
use holdfast_backend::logical::Operation;
use holdfast_backend::logical::marks::Recovery;
use holdfast_backend::logical::route::OperationSpec;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_node::mounts::table::Mount;

/// A path has either a `builtin` endpoint or a `row` of its mount's backend.
pub(crate) fn is_readable(
    builtin: Option<BuiltinEndpoint>,
    row: Option<&'static Endpoint>,
    operation: Operation,
) -> bool {
    match (builtin, row) {
        (Some(builtin), _) => builtin.operation_spec(operation).is_some_and(|spec| spec.reads_snapshots),
        // If a readable row lacks the operation, it refuses it as it does outside a snapshot.
        (None, Some(row)) => match row.find_handler(operation) {
            Some(served) => served.reads_snapshots,
            None => row.verbs.iter().any(|served| served.reads_snapshots),
        },
        (None, None) => false,
    }
}

/// The cluster copies one mount at a time, and a child's copy could outlast the deletion of its namespace.
pub(crate) fn recovers_whole_mounts(namespace: NamespaceId) -> bool {
    namespace.is_root()
}

pub(crate) fn is_recoverable(mount: &Mount, update: Option<&OperationSpec>) -> bool {
    match update.and_then(|update| update.recovery) {
        Some(Recovery::Object | Recovery::Policy) => true,
        Some(Recovery::Mount) => recovers_whole_mounts(NamespaceId::new(mount.namespace)),
        None => false,
    }
}
