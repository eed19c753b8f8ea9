//! The faults that a scenario can give to a disk, an audit device or an outside service.

use std::ops::Range;
use std::time::Duration;

/// Fault of a disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DiskFault {
    /// Each sync takes this time.
    SlowSync(Range<Duration>),
    /// Syncs hang.
    StuckSync,
    /// Syncs fail with EIO.
    FailSync,
    /// Writes fail with EIO.
    FailWrite,
    /// Reads fail with EIO.
    FailRead,
    /// Calls that need space fail with ENOSPC.
    Full,
    /// There is less free space than the server requires for writes.
    NearlyFull,
}

/// Fault of an audit device.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuditFault {
    /// All faults end.
    None,
    /// The disk of the audit file is full.
    FullDisk,
    /// The collector does not read from the socket.
    DeafCollector,
}

/// Behaviour of a KMS.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum KmsFaultMode {
    /// The KMS answers.
    #[default]
    Well,
    /// The KMS does not answer.
    Down,
    /// The KMS answers after the callers' deadlines.
    Slow,
    /// The KMS refuses all calls because there are too many.
    Throttling,
    /// Two of three calls fail.
    Flapping,
    /// The nodes have no rights in the KMS.
    Refusing,
    /// The key is disabled.
    Disabled,
    /// The key was replaced by another one: old ciphertext cannot be decrypted.
    Replaced,
}

/// Behaviour of the services that hand out accounts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ServiceFaultMode {
    /// The services work.
    #[default]
    Well,
    /// The services are slow, and break connections before or after they make a change.
    Shaky,
    /// The services do not answer.
    Down,
}
