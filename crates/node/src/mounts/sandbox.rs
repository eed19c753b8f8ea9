//! Gives each mount of a child namespace the sandbox that the root has configured.

use std::sync::Arc;

use crate::mounts::Mounts;
use crate::mounts::table::Mount;
use crate::namespace::{NamespaceRecord, TenantLimits, keys};
use crate::state::UnsealedKeys;
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::{Backend, MountCache};
use holdfast_base::records::codec;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::runtime::sandbox::{Sandbox, SandboxAccounts, SandboxRules};
use holdfast_base::runtime::shares::TenantId;
use holdfast_raft::barrier::BarrierTxn;

impl Mounts {
    /// Returns a mount's backend, its memory and a transaction, for work with another service.
    pub async fn open_external_work(
        &self,
        unsealed: &UnsealedKeys,
        mount: &Mount,
    ) -> Result<(&dyn Backend, Arc<MountCache>, BarrierTxn)> {
        let backend = self.backend(mount).ok_or_else(Error::unsupported_path)?;
        let cache = self.open_cache(unsealed, mount).await?;
        Ok((backend, cache, self.state.begin_in(unsealed, NamespaceId::new(mount.namespace))))
    }

    /// Returns the memory of a mount, with the sandbox of its namespace. If the rules have changed, the memory is
    /// replaced, because it has connections that the old rules allowed.
    pub async fn open_cache(&self, unsealed: &UnsealedKeys, mount: &Mount) -> Result<Arc<MountCache>> {
        let namespace = NamespaceId::new(mount.namespace);
        if namespace.is_root() {
            return Ok(self.mount_cache(mount));
        }
        let rules = Box::pin(self.sandbox_rules(unsealed, namespace)).await?;
        loop {
            let cache = self.mount_cache(mount);
            let make = || Sandbox::new(&self.runtime, self.environment(), rules.clone(), self.sandbox_accounts());
            let is_current = *cache.sandbox_or_init(make).rules == rules;
            if is_current {
                return Ok(cache);
            }
            self.memory.forget(&mount.uuid);
        }
    }

    /// Returns the tenant of a namespace, also during its deletion. The root gets the number 0.
    pub async fn tenant_of(&self, unsealed: &UnsealedKeys, namespace: NamespaceId) -> Result<TenantId> {
        Ok(self.sandbox_rules(unsealed, namespace).await?.tenant)
    }

    pub fn sandbox_accounts(&self) -> &SandboxAccounts {
        &self.closed_sandbox.accounts
    }

    /// Returns `None` only for a mount of the root. Memory that [`Mounts::open_cache`] has not returned allows nothing.
    pub(super) fn sandbox_of<'a>(&'a self, mount: &Mount, cache: &'a MountCache) -> Option<&'a Sandbox> {
        let is_trusted = NamespaceId::new(mount.namespace).is_root();
        (!is_trusted).then(|| cache.sandbox().unwrap_or(&self.closed_sandbox))
    }

    async fn sandbox_rules(&self, unsealed: &UnsealedKeys, id: NamespaceId) -> Result<SandboxRules> {
        if let Some(namespace) = self.namespaces.get(unsealed, id).await?
            && let Some((record, tenant)) = namespace.record().zip(namespace.tenant())
        {
            return Ok(rules_of(record, tenant.id, tenant.limits));
        }
        // A deleted namespace keeps its last permissions, which the revocation of its leases needs.
        let (key, mut txn) = (keys::deletion(id), self.state.begin_in(unsealed, NamespaceId::ROOT));
        let Some(stored) = txn.get(&key).await? else { return Ok(SandboxRules::default()) };
        let record: NamespaceRecord = codec::decode(&key, &stored)?;
        // Otherwise each deletion would give its tenant a new share.
        for number in record.ancestors.iter().rev() {
            if record.limits.is_none()
                && let Some(ancestor) = self.namespaces.get(unsealed, NamespaceId::new(*number)).await?
                && let Some(tenant) = ancestor.tenant()
            {
                return Ok(rules_of(&record, tenant.id, tenant.limits));
            }
        }
        Ok(rules_of(&record, TenantId(record.number), record.limits.unwrap_or_default()))
    }
}

fn rules_of(record: &NamespaceRecord, tenant: TenantId, limits: TenantLimits) -> SandboxRules {
    let access = record.host_access.clone();
    SandboxRules { access, tenant, max_connections: limits.connections, max_memory_bytes: limits.memory_bytes }
}
