//! Accounts that clients got with a lease, with the times at which they should and did end.

use std::time::Duration;

/// An account with a lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseRecord {
    /// Name of the account at the service.
    pub account: String,
    /// The call that created the account.
    pub made: LeaseCall,
    /// Renewals of the lease, including those of unknown outcome.
    pub renewals: Vec<LeaseCall>,
    /// Time of the first request to revoke the lease, even if that request failed.
    pub revoked_ns: Option<u64>,
}

/// A call that created or renewed a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseCall {
    /// Simulated start time in nanoseconds.
    pub start_ns: u64,
    /// Simulated end time in nanoseconds, or the largest number if the outcome is unknown.
    pub end_ns: u64,
    /// TTL that the lease got.
    pub ttl: Duration,
}

/// An account at a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Account {
    /// The unique name.
    pub name: String,
    /// Time of its creation.
    pub created_ns: u64,
    /// Time of its removal.
    pub removed_ns: Option<u64>,
}

/// A time during which the services failed to do what clients requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Outage {
    pub start_ns: u64,
    /// End, or the largest number while the outage lasts.
    pub end_ns: u64,
}
