//! Locks leases on this node, so that a lease is never renewed while its engine revokes it.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

/// Ids of the locked leases.
#[derive(Default)]
pub struct Claims(Mutex<BTreeSet<String>>);

/// Lock on a lease. Dropping it unlocks the lease.
pub struct Claim<'a> {
    claims: &'a Claims,
    id: String,
}

impl Claims {
    /// Locks the lease; `None` if it is locked already.
    pub fn take(&self, id: &str) -> Option<Claim<'_>> {
        let is_free = self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(id.to_string());
        is_free.then(|| Claim { claims: self, id: id.to_string() })
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.claims.0.lock().unwrap_or_else(PoisonError::into_inner).remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_is_claimed_once() {
        let claims = Claims::default();
        let claim = claims.take("a");
        assert!(claim.is_some() && claims.take("a").is_none() && claims.take("b").is_some());
        drop(claim);
        assert!(claims.take("a").is_some());
    }
}
