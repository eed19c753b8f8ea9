//! The cluster's version, which determines the data formats that may be written. The version rises when all members
//! run a program that can read the new formats, and it never falls. So nodes of two releases can work together during
//! an upgrade, and none of them receives data that it cannot read. A program that does not support the version is not
//! admitted, and does not start with data of that version.
//!
//! Only versions after [`OLDEST`] wait for the members. No peer below it is admitted, so older data rises to it at once.

use holdfast_base::records::schema;

/// Version of data that has no record of its version, and of a peer that names none.
pub(crate) const FIRST: u32 = 1;

/// The version of the previous release. This build works with no peer that supports less, and always writes its formats.
pub const OLDEST: u32 = 7;

/// The first release that supports [`OLDEST`].
const OLDEST_RELEASE: &str = "0.5.0";

/// The latest version that this build supports.
pub const KNOWN: u32 = 8;

/// Returns the oldest version that a program works with if it supports versions up to `knows`. That is [`OLDEST`], unless
/// a test imitates an older program.
pub(crate) fn oldest_for(knows: u32) -> u32 {
    OLDEST.min(knows)
}

/// Returns the reason and the remedy for a node that supports only versions up to `knows`, which is below [`OLDEST`].
pub(crate) fn format_too_old(node: &str, knows: u32) -> String {
    format!(
        "{node} runs a release before {OLDEST_RELEASE} (cluster version {knows}), from which there is no rolling upgrade: \
         stop all nodes that run such a release, upgrade them, and start them"
    )
}

pub(crate) fn key() -> bytes::Bytes {
    schema::key(schema::Kind::ClusterVersion, &[])
}
