//! The longest life of a credential that stays valid without the server, such as a certificate or a session at a cloud.
//! The core limits each lease itself, but the end of a lease does not end such a credential.

use std::time::Duration;

use crate::MountTxn;

/// Shortens a lifetime to the tenant's `max_lease_ttl`. A role may override the limit of its mount, but not this one.
pub fn limit_lifetime(txn: &dyn MountTxn, wanted: Duration) -> Duration {
    txn.tenant_ttl_max().map_or(wanted, |longest| wanted.min(longest))
}
