//! Leases of the secrets that engines create: records, storage keys and transactions.
//!
//! Everything about a lease is in storage, ordered by mount and time, so a new active node has nothing to load.
//! `crates/core/src/jobs/leases.rs` revokes expired leases through their engines.

mod clock_skew;
pub mod expiry_clock;
pub mod keys;
pub mod locks;
pub mod store;

use std::time::Duration;

use serde::{Deserialize, Serialize};

use holdfast_backend::token::Hash;
use holdfast_base::records::codec::{AddedFields, Record};
use holdfast_base::runtime::{Entropy, UnixTime};

/// The UUID of a mount.
pub type MountId = [u8; 16];

/// Random characters at the end of a lease's id.
const RANDOM_CHARACTERS: usize = 24;

/// The record of a lease, stored under its id.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    /// The mount that created the lease. It stays the same if the mount moves.
    pub mount: MountId,
    /// The lease ends with this token; `None` if the lease was created without a token.
    pub token: Option<Hash>,
    /// Data of the engine as JSON, returned to the engine when the lease is renewed or revoked.
    pub secret: Vec<u8>,
    pub issued: UnixTime,
    pub renewed: Option<UnixTime>,
    pub expires: UnixTime,
    /// The first lifetime, also used by a renewal that asks for no other.
    pub ttl: Duration,
    /// The longest lifetime including renewals; zero means that the mount's limit applies.
    pub max_ttl: Duration,
    pub renewable: bool,
    /// Number of failed attempts to revoke the lease.
    pub failures: u32,
    /// The error of the last attempt.
    pub error: String,
    /// Time of the next attempt; ignored if `failures` is 0.
    pub retry: UnixTime,
    /// For the lease of a batch token, which nobody can list: the entities with which that token ends. Format 2.
    pub entities: Vec<String>,
}

impl Record for Lease {
    const NAME: &'static str = "lease";
    const ADDED: &'static [AddedFields] = &[AddedFields { empty_bytes: 1 }];

    fn format(&self) -> u8 {
        if self.entities.is_empty() { 1 } else { 2 }
    }

    fn required_version(&self) -> u32 {
        if self.entities.is_empty() { 0 } else { Lease::ENTITIES_VERSION }
    }
}

/// After this many failed attempts a lease is listed as irrevocable. The attempts continue.
pub const IRREVOCABLE_AFTER: u32 = 6;

impl Lease {
    /// The cluster version from which leases record [`Lease::entities`].
    pub const ENTITIES_VERSION: u32 = 8;

    /// Returns whether an operator must check the lease, because the leased secret may still be valid.
    pub fn is_irrevocable(&self) -> bool {
        self.failures >= IRREVOCABLE_AFTER
    }

    /// Returns the remaining lifetime at `now`.
    pub fn ttl_left(&self, now: UnixTime) -> Duration {
        self.expires.since(now)
    }
}

/// Creates the id of a lease for a secret that was read at `path`.
pub fn new_id(entropy: &Entropy, path: &str) -> String {
    format!("{}/{}", path.trim_end_matches('/'), entropy.base62(RANDOM_CHARACTERS))
}

/// Returns the last part of the path that gave a lease, which is usually its role.
pub fn role_name(id: &str) -> &str {
    id.rsplit('/').nth(1).unwrap_or_default()
}

/// Returns the path at which the secret of this lease was read.
pub fn path_of(id: &str) -> &str {
    id.rsplit_once('/').map_or("", |(path, _)| path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_base::records::codec::assert_stored_as;

    #[test]
    fn golden_bytes() {
        let now = UnixTime(1_700_000_000_000_000_000);
        let lease = Lease {
            mount: [7; 16],
            token: Some([9; 32]),
            secret: b"{}".to_vec(),
            issued: now,
            renewed: Some(now),
            expires: now,
            ttl: Duration::from_secs(3600),
            max_ttl: Duration::from_secs(7200),
            renewable: true,
            failures: 300,
            error: "down".into(),
            retry: now,
            entities: Vec::new(),
        };
        assert_stored_as(
            &lease,
            "0107070707070707070707070707070707010909090909090909090909090909090909090909090909090909090909090909027b7d8080d0e2c6bfce972f018080d0e2c6bfce972f8080d0e2c6bfce972f901c00a0380001ac0204646f776e8080d0e2c6bfce972f",
        );
        let of_batch_token = Lease { entities: vec!["e".into()], ..Lease::default() };
        assert_stored_as(&of_batch_token, &format!("02{}010165", "00".repeat(29)));
    }
}
