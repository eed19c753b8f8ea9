//! Ties the memory of a mount in a child namespace to its sandbox. Pools and clients in that memory were made with the
//! sandbox's runtime, so a change of the rules replaces both together.

use crate::MountCache;
use crate::logical::{Error, Result};
use holdfast_base::runtime::answer_memory::AnswerMemory;
use holdfast_base::runtime::sandbox::Sandbox;

impl MountCache {
    pub fn sandbox(&self) -> Option<&Sandbox> {
        self.sandbox.get()
    }

    /// Returns the sandbox of this memory. The first call sets it.
    pub fn sandbox_or_init(&self, make: impl FnOnce() -> Sandbox) -> &Sandbox {
        self.sandbox.get_or_init(make)
    }

    /// Returns the account for one call of the mount's backend to another service.
    pub fn answer_memory(&self) -> AnswerMemory {
        self.sandbox().map(AnswerMemory::new).unwrap_or_default()
    }

    /// Counts a large value for the mount's tenant, in place of the earlier value with this name. The root namespace has
    /// no limit.
    ///
    /// # Errors
    /// If the tenant has no room. The caller must then keep neither value.
    pub fn reserve(&self, name: &str, bytes: usize) -> Result<()> {
        let full = || Error::Unavailable("the mounts of this namespace have used up its max_memory_bytes".into());
        self.reserve_within(name, bytes, 1).then_some(()).ok_or_else(full)
    }

    /// Like [`MountCache::reserve`], for a value that only saves time. Such values leave half of the limit to the others.
    pub fn reserve_optional(&self, name: &str, bytes: usize) -> bool {
        self.reserve_within(name, bytes, 2)
    }

    /// Ends the reservation with this name.
    pub fn release(&self, name: &str) {
        self.reserved.lock().remove(name);
    }

    fn reserve_within(&self, name: &str, bytes: usize, divisor: usize) -> bool {
        let Some(Sandbox { rules, accounts, .. }) = self.sandbox() else { return true };
        let mut reserved = self.reserved.lock();
        reserved.remove(name);
        // The request that fills a cache has loaded its records, and they end with it.
        let most = (rules.max_memory_bytes / divisor).saturating_add(accounts.records.held_by(rules.tenant));
        let Some(share) = accounts.memory.try_take(rules.tenant, bytes, most) else {
            return false;
        };
        reserved.insert(name.to_string(), share);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_base::runtime::Runtime;
    use holdfast_base::runtime::sandbox::{SandboxAccounts, SandboxRules};
    use holdfast_base::runtime::shares::TenantId;

    #[test]
    fn the_mounts_of_a_tenant_share_its_memory() {
        let accounts = SandboxAccounts::default();
        let [first, second, foreign] = [1, 1, 2].map(|tenant| {
            let rules = SandboxRules { tenant: TenantId(tenant), max_memory_bytes: 10, ..SandboxRules::default() };
            let cache = MountCache::default();
            cache.sandbox_or_init(|| Sandbox::new(&Runtime::real(), &Default::default(), rules, &accounts));
            cache
        });
        let request = [&accounts.memory, &accounts.records].map(|table| table.try_take(TenantId(1), 50, 50));
        assert!(first.reserve("a", 6).is_ok() && first.reserve("a", 7).is_ok() && first.reserve("b", 4).is_err());
        drop(request);
        assert!(second.reserve("a", 4).is_err() && !second.reserve_optional("a", 1));
        assert!(foreign.reserve("a", 10).is_ok() && MountCache::default().reserve("a", 11).is_ok());
        drop(first);
        assert!(second.reserve_optional("a", 5));
        second.forget("a");
        assert_eq!(accounts.memory.held_by(TenantId(1)), 0);
    }
}
