//! Accounts of a resource that several users share. A table has entries only for the users that hold a part of it.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::sync::Mutex;

/// A namespace and those below it, which share one set of limits. The number is that of the topmost namespace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TenantId(pub u32);

/// The amount of one resource that each tenant holds. Clones share the accounts.
#[derive(Clone, Debug, Default)]
pub struct ShareTable(Arc<Mutex<BTreeMap<TenantId, usize>>>);

/// A part of a resource, which is released on drop.
#[derive(Debug)]
pub struct Share {
    table: ShareTable,
    tenant: TenantId,
    amount: usize,
}

impl ShareTable {
    /// Returns `None` if the tenant would hold more than `limit`.
    pub fn try_take(&self, tenant: TenantId, amount: usize, limit: usize) -> Option<Share> {
        let mut all = self.0.lock();
        let total = all.get(&tenant).copied().unwrap_or(0).checked_add(amount).filter(|total| *total <= limit)?;
        all.insert(tenant, total);
        Some(Share { table: self.clone(), tenant, amount })
    }

    pub fn held_by(&self, tenant: TenantId) -> usize {
        self.0.lock().get(&tenant).copied().unwrap_or(0)
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let mut all = self.table.0.lock();
        let left = all.remove(&self.tenant).unwrap_or(0).saturating_sub(self.amount);
        if left > 0 {
            all.insert(self.tenant, left);
        }
    }
}

/// One semaphore for each user, for a resource that is worth a wait.
#[derive(Debug)]
pub struct SemaphoreTable<K>(Mutex<BTreeMap<K, Weak<Semaphore>>>);

impl<K> Default for SemaphoreTable<K> {
    fn default() -> SemaphoreTable<K> {
        SemaphoreTable(Mutex::new(BTreeMap::new()))
    }
}

impl<K: Ord> SemaphoreTable<K> {
    /// Waits for one of the user's `permits`.
    pub async fn acquire(&self, user: K, permits: usize) -> OwnedSemaphorePermit {
        self.acquire_many(user, 1, permits).await
    }

    /// Waits for `wanted` of the user's `permits`.
    pub async fn acquire_many(&self, user: K, wanted: u32, permits: usize) -> OwnedSemaphorePermit {
        let semaphore = {
            let mut all = self.0.lock();
            let known = all.get(&user).and_then(Weak::upgrade);
            known.unwrap_or_else(|| {
                all.retain(|_, semaphore| semaphore.strong_count() > 0);
                let semaphore = Arc::new(Semaphore::new(permits));
                all.insert(user, Arc::downgrade(&semaphore));
                semaphore
            })
        };
        match Arc::clone(&semaphore).try_acquire_many_owned(wanted) {
            Ok(permit) => permit,
            Err(_) => semaphore.acquire_many_owned(wanted).await.expect("the semaphore is never closed"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_tenant_has_its_own_limit() {
        let (table, one, other) = (ShareTable::default(), TenantId(1), TenantId(2));
        let held = table.try_take(one, 2, 3).unwrap();
        assert!(table.try_take(one, 2, 3).is_none() && table.try_take(one, usize::MAX, usize::MAX).is_none());
        assert!(table.try_take(one, 1, 3).is_some() && table.try_take(other, 3, 3).is_some());
        assert_eq!((table.held_by(one), table.held_by(other)), (2, 0));
        drop(held);
        assert!(table.0.lock().is_empty());
    }
}
