//! The memory of a mount. In a child namespace it is tied to a sandbox: its pools and clients were made with the
//! sandbox's runtime, so a change of the rules replaces both together.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use crate::logical::{Error, Result};
use crate::timetable::Timetable;
use holdfast_base::runtime::answer_memory::AnswerMemory;
use holdfast_base::runtime::sandbox::Sandbox;
use holdfast_base::runtime::shares::Share;
use holdfast_base::sync::Mutex;

/// Memory of a backend for one mount: connection pools, key sets and decoded records by name. It is cleared when the
/// node is sealed and when mounts change, and it is not replicated. A backend must check that a value is still valid
/// before it uses the value, and must limit the size of all values. It reports large ones to [`MountCache::reserve`].
#[derive(Default)]
pub struct MountCache {
    values: Mutex<BTreeMap<String, Arc<dyn Any + Send + Sync>>>,
    /// Only mounts of child namespaces have one.
    sandbox: OnceLock<Sandbox>,
    reserved: Mutex<BTreeMap<String, Share>>,
    pub timetable: Timetable,
}

impl MountCache {
    /// Returns the value with this name, if it has the type `T`.
    pub fn get<T: Any + Send + Sync>(&self, name: &str) -> Option<Arc<T>> {
        let kept = self.values.lock().get(name).cloned()?;
        kept.downcast().ok()
    }

    /// Stores a value under this name.
    pub fn put<T: Any + Send + Sync>(&self, name: &str, value: Arc<T>) {
        self.values.lock().insert(name.to_string(), value);
    }

    /// Returns the value with this name. If there is no value of the type `T`, it stores the default value first.
    pub fn get_or_default<T: Any + Send + Sync + Default>(&self, name: &str) -> Arc<T> {
        self.get_or_make(name, T::default)
    }

    /// Returns the value with this name. If there is none, it stores the result of `make` first. Concurrent callers get
    /// the same value.
    pub fn get_or_make<T: Any + Send + Sync>(&self, name: &str, make: impl FnOnce() -> T) -> Arc<T> {
        let mut all = self.values.lock();
        if let Some(Ok(known)) = all.get(name).cloned().map(Arc::downcast) {
            return known;
        }
        let made = Arc::new(make());
        all.insert(name.to_string(), Arc::clone(&made) as Arc<dyn Any + Send + Sync>);
        made
    }

    /// Removes the value with this name.
    pub fn forget(&self, name: &str) {
        self.values.lock().remove(name);
        self.release(name);
    }

    /// Returns the number of values.
    pub fn len(&self) -> usize {
        self.values.lock().len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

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
