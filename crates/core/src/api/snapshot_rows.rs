//! The rows that can be read in a loaded snapshot, or recovered from it. All others refuse such requests.

use crate::Core;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_node::mounts::table::Mount;

const POLICY_LIST_ROW: &str = "policies/acl";
const POLICY_ROW: &str = "policies/acl/{name...}";
pub(crate) const MOUNT_ROW: &str = "mounts/{path...}";

/// `row` is the path of a row of the mount.
pub(crate) fn is_readable(core: &Core, mount: &Mount, row: &str) -> bool {
    match mount.kind.as_str() {
        "system" => [POLICY_LIST_ROW, POLICY_ROW].contains(&row),
        _ => core.mounts.backend(mount).is_some_and(|backend| backend.snapshot_rows().contains(&row)),
    }
}

/// The cluster copies one mount at a time, and a child's copy could outlast the deletion of its namespace.
pub(crate) fn recovers_whole_mounts(namespace: NamespaceId) -> bool {
    namespace.is_root()
}

pub(crate) fn is_recoverable(core: &Core, mount: &Mount, row: &str) -> bool {
    match mount.kind.as_str() {
        "system" => row == POLICY_ROW || row == MOUNT_ROW && recovers_whole_mounts(NamespaceId::new(mount.namespace)),
        _ => core.mounts.backend(mount).is_some_and(|backend| backend.recovery_rows().contains(&row)),
    }
}
