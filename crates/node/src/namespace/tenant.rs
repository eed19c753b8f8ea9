//! Tenants. A namespace shares the limits of its parent, so that an administrator gains nothing by creating namespaces.
//! A new tenant begins at each child of the root, and at each namespace to which the root has given limits.

use serde::{Deserialize, Serialize};

use crate::namespace::{Namespace, NamespaceRecord, Registry};
use crate::state::UnsealedKeys;
use holdfast_backend::logical::Result;
use holdfast_backend::token::ttl::TtlBounds;
use holdfast_base::limits::tenant as defaults;
use holdfast_base::runtime::shares::TenantId;

/// The maximum of each resource. [`holdfast_base::limits::tenant`] describes them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantLimits {
    pub requests: usize,
    pub connections: usize,
    pub memory_bytes: usize,
    pub storage_bytes: usize,
    pub namespaces: usize,
}

impl Default for TenantLimits {
    fn default() -> TenantLimits {
        TenantLimits {
            requests: defaults::REQUESTS,
            connections: defaults::CONNECTIONS,
            memory_bytes: defaults::MEMORY_BYTES,
            storage_bytes: defaults::STORAGE_BYTES,
            namespaces: defaults::NAMESPACES,
        }
    }
}

#[derive(Clone, Copy)]
pub struct Tenant<'a> {
    pub id: TenantId,
    /// The tenant's topmost namespace.
    pub top: &'a NamespaceRecord,
    pub limits: TenantLimits,
}

impl Namespace {
    /// Returns `None` for the root, which has no limits.
    pub fn tenant(&self) -> Option<Tenant<'_>> {
        let top = self.lineage().rfind(|record| record.limits.is_some() || record.ancestors.is_empty())?;
        Some(Tenant { id: TenantId(top.number), top, limits: top.limits.unwrap_or_default() })
    }

    /// Returns the bounds of one of the namespace's mounts, within the `max_lease_ttl` of its tenant.
    pub fn limit_ttls(&self, bounds: TtlBounds) -> TtlBounds {
        match self.tenant().map(|tenant| tenant.top.max_lease_ttl).filter(|max| !max.is_zero()) {
            Some(max) => TtlBounds { default: bounds.default.min(max), max: bounds.max.min(max) },
            None => bounds,
        }
    }
}

impl Registry {
    /// Returns `top` and the namespaces below it. Skips those that `include` refuses, with all below them.
    pub async fn subtree_where(
        &self,
        unsealed: &UnsealedKeys,
        top: Namespace,
        include: fn(&NamespaceRecord) -> bool,
    ) -> Result<Vec<Namespace>> {
        let (mut found, mut pending) = (Vec::new(), vec![top]);
        while let Some(parent) = pending.pop() {
            for name in self.child_names(parent.id(), "", super::NAMESPACES_MAX).await? {
                let child = self.child(unsealed, &parent, name.trim_end_matches('/')).await?;
                pending.extend(child.filter(|child| child.record().is_some_and(include)));
            }
            found.push(parent);
        }
        Ok(found)
    }

    /// Returns all namespaces that share the limits of a tenant.
    pub async fn of_tenant(&self, unsealed: &UnsealedKeys, tenant: Tenant<'_>) -> Result<Vec<Namespace>> {
        let top = self.require(unsealed, tenant.top.id()).await?;
        self.subtree_where(unsealed, top, |record| record.limits.is_none()).await
    }
}
