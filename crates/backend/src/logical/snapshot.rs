//! The parts of a request that name a loaded snapshot. A read has a parameter, which policies can deny. A recovery is an
//! update with a header, because its body could be mistaken for a secret.

use serde_json::{Map, Value};

use super::contract::EndpointContract;
use super::route::{Field, FieldKind};
use super::{Operation, Request};

pub const READ_PARAMETER: &str = "read_snapshot_id";

/// The listener converts this query parameter to [`RECOVER_HEADER`].
pub const RECOVER_PARAMETER: &str = "recover_snapshot_id";

pub const RECOVER_HEADER: &str = "x-vault-recover-snapshot-id";

/// The whole canonical path that a recovery reads, if that is not the path of the request.
pub const SOURCE_HEADER: &str = "x-vault-recover-source-path";

/// The fields of a recovery.
pub const DRY_RUN: &str = "dry_run";
pub const FORCE: &str = "force";
pub const OVERWRITE: &str = "overwrite";

/// A recovery has these fields in place of those of its row.
pub const RECOVERY: EndpointContract = EndpointContract {
    path: "",
    fields: &[
        Field::new(DRY_RUN, FieldKind::Flag, ""),
        Field::new(FORCE, FieldKind::Flag, ""),
        Field::new(OVERWRITE, FieldKind::Flag, ""),
    ],
};

/// Returns the id of the snapshot that a read, list or scan is for. A value that is no text matches no snapshot.
pub fn read_id(request: &Request) -> Option<&str> {
    let reads = request.operation == Operation::Read || request.operation.lists();
    read_parameter(&request.data).filter(|_| reads).map(|id| id.as_str().unwrap_or_default())
}

pub(crate) fn read_parameter(data: &Map<String, Value>) -> Option<&Value> {
    data.get(READ_PARAMETER)
}

/// Returns the id of the snapshot, if the request is a recovery.
pub fn recovery_id(request: &Request) -> Option<&str> {
    request.headers.get(RECOVER_HEADER).map(String::as_str).filter(|id| !id.is_empty())
}

/// Returns the path that a recovery reads, if it differs from the path that it writes.
pub fn recovery_source(request: &Request) -> Option<&str> {
    recovery_id(request)?;
    request.headers.get(SOURCE_HEADER).map(String::as_str).filter(|path| !path.is_empty() && *path != request.path)
}

/// Returns the id of the snapshot that the request uses in either way.
pub fn any_id(request: &Request) -> Option<&str> {
    recovery_id(request).or_else(|| read_id(request))
}
