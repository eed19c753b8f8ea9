//! Locks leases on this node, so that a lease is never renewed while its engine revokes it.

use std::collections::BTreeSet;

use tokio::sync::Notify;

use holdfast_base::sync::Mutex;

#[derive(Default)]
pub struct LeaseLocks {
    /// Ids of the locked leases.
    locked: Mutex<BTreeSet<String>>,
    released: Notify,
}

/// Lock on a lease. Dropping it unlocks the lease.
pub struct LeaseGuard<'a> {
    locks: &'a LeaseLocks,
    id: String,
}

impl LeaseLocks {
    /// Locks the lease; `None` if it is locked already.
    pub fn try_lock(&self, id: &str) -> Option<LeaseGuard<'_>> {
        let is_free = self.locked.lock().insert(id.to_string());
        is_free.then(|| LeaseGuard { locks: self, id: id.to_string() })
    }

    /// Waits until the lease is free, and locks it.
    pub async fn lock(&self, id: &str) -> LeaseGuard<'_> {
        loop {
            let released = self.released.notified();
            if let Some(guard) = self.try_lock(id) {
                return guard;
            }
            released.await;
        }
    }
}

impl Drop for LeaseGuard<'_> {
    fn drop(&mut self) {
        self.locks.locked.lock().remove(&self.id);
        self.locks.released.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_is_claimed_once() {
        let claims = LeaseLocks::default();
        let claim = claims.try_lock("a");
        assert!(claim.is_some() && claims.try_lock("a").is_none() && claims.try_lock("b").is_some());
        drop(claim);
        assert!(claims.try_lock("a").is_some());
    }
}
