//! The mount table, which maps paths to engines and auth methods, and the engines' data in memory.
//!
//! This module uses `state`.

pub mod engine_memory;
pub mod intents;
pub mod plugin;
mod sandbox;
pub mod table;
pub mod view;

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, OnceLock};

use futures_util::future::BoxFuture;

use crate::mounts::engine_memory::EngineMemory;
use crate::mounts::intents::IntentTracker;
use crate::mounts::table::{Mount, MountClass, Router};
use crate::namespace::Registry;
use crate::state::SharedState;
use crate::state::UnsealedKeys;
use crate::state::views::TableView;
use holdfast_backend::catalog::Catalog;
use holdfast_backend::endpoint::Endpoint;
use holdfast_backend::logical::Result;
use holdfast_backend::plugin::PluginHost;
use holdfast_backend::token::ttl::TtlBounds;
use holdfast_backend::{Backend, Description};
use holdfast_base::limits;
use holdfast_base::records::namespace::{NamespaceId, split_namespace};
use holdfast_base::records::schema::{self, Kind};
use holdfast_base::runtime::Runtime;
use holdfast_base::runtime::meter::{self, Meter};
use holdfast_base::runtime::sandbox::{Sandbox, SandboxAccounts, SandboxRules};
use holdfast_base::runtime::shares::{SemaphoreTable, TenantId};
use holdfast_raft::barrier::BarrierTxn;

/// The mounts of the cluster, and this node's data in memory for them.
pub struct Mounts {
    runtime: Runtime,
    state: SharedState,
    table: TableView<Mount, Router>,
    table_loads: SemaphoreTable<TenantId>,
    /// TTL limits for tokens and leases of mounts that have none of their own.
    bounds: TtlBounds,
    pub catalog: Arc<Catalog>,
    plugins: Option<Arc<dyn PluginHost>>,
    pub namespaces: Registry,
    pub memory: EngineMemory,
    pub intents: IntentTracker,
    /// Environment variables of the process, which may have credentials for cloud services.
    environment: OnceLock<Arc<BTreeMap<String, String>>>,
    /// Allows nothing. All other sandboxes share its accounts.
    closed_sandbox: Sandbox,
}

impl Mounts {
    /// `bounds` are the TTL limits for mounts that have none of their own.
    pub fn new(runtime: Runtime, state: SharedState, bounds: TtlBounds) -> Mounts {
        let table = TableView::new(Kind::Mount, |key, bytes| Ok(Mount::decode(key, bytes)?), Router::new);
        let (memory, intents) = (EngineMemory::default(), IntentTracker::default());
        Mounts {
            closed_sandbox: Sandbox::new(
                &runtime,
                &BTreeMap::new(),
                SandboxRules::default(),
                &SandboxAccounts::default(),
            ),
            namespaces: Registry::new(runtime.clone(), state.clone()),
            runtime,
            state,
            table,
            table_loads: SemaphoreTable::default(),
            bounds,
            catalog: Default::default(),
            plugins: None,
            memory,
            intents,
            environment: OnceLock::new(),
        }
    }

    /// Sets the backends that serve the mounts.
    pub fn with_catalog(self, catalog: Arc<Catalog>) -> Mounts {
        Mounts { catalog, ..self }
    }

    pub fn with_plugins(self, plugins: Option<Arc<dyn PluginHost>>) -> Mounts {
        Mounts { plugins, ..self }
    }

    /// Returns the backend of a mount; `None` if the core serves the mount itself.
    pub fn backend(&self, mount: &Mount) -> Option<&dyn Backend> {
        match mount.plugin {
            Some(_) => self.plugins.as_deref().map(PluginHost::backend),
            None => self.catalog.find(&mount.kind, mount.class == MountClass::Auth, &mount.options),
        }
    }

    /// Returns the row of a backend for a path within its mount. The backend of plugins has one row for each access rule.
    pub fn find_row(&self, mount: &Mount, path: &str) -> Option<&'static Endpoint> {
        let backend = self.backend(mount)?;
        let Some(plugin) = &mount.plugin else { return backend.find(path) };
        let rule = plugin.running.access_rule(path);
        backend.endpoints().iter().find(|row| row.verbs.iter().all(|verb| verb.access == rule))
    }

    /// Returns the description of a mount's backend. That of the core's own mounts is plain.
    pub fn describe(&self, mount: &Mount) -> Description<'_> {
        self.backend(mount).map_or(Description::PLAIN, |backend| backend.describe())
    }

    /// Returns the mount table from the state that is applied on this node.
    pub async fn table_of(&self, unsealed: &UnsealedKeys, namespace: NamespaceId) -> Result<Arc<Router>> {
        if namespace.is_root() {
            return self.table.get(self.state.replicated(), &unsealed.keyring).await;
        }
        match self.table.cached_of_child(self.state.replicated(), namespace) {
            Some(router) => Ok(router),
            None => self.load_child_table(unsealed, namespace).await,
        }
    }

    /// Jobs and operators wait for this load too, and a request needs it before its caller is known. So the load waits for
    /// no slot and is never refused. Instead, each tenant loads one table at a time.
    fn load_child_table<'a>(
        &'a self,
        unsealed: &'a UnsealedKeys,
        namespace: NamespaceId,
    ) -> BoxFuture<'a, Result<Arc<Router>>> {
        Box::pin(meter::shared(async move {
            let permit = async { Ok(self.table_loads.acquire(self.tenant_of(unsealed, namespace).await?, 1).await) };
            let load = pin!(self.table.load_child(self.state.replicated(), &unsealed.keyring, namespace, permit));
            Meter::new(&self.runtime, 0).run_without_slots(load).await
        }))
    }

    /// Returns true if the cached table of the root shows that no namespace has the first name of `path`.
    pub fn is_root_path(&self, path: &str) -> bool {
        self.table.with_cached(|router| router.shares_first_name(path)).unwrap_or(false)
    }

    /// Empties the caches of namespaces and mount tables, because the node is sealed.
    pub fn clear_tables(&self) {
        self.table.mark_dirty(None);
        self.namespaces.on_write(None);
    }

    /// Returns the mount table of the transaction's namespace. The commit fails if any of its mounts has changed.
    pub async fn table_in_txn(&self, txn: &mut BarrierTxn) -> Result<Arc<Router>> {
        let router = self.table.get_in(self.state.replicated(), &txn.keyring(), txn.namespace()).await?;
        // An import may have brought more mounts than the limit.
        let limit = u32::try_from(router.count() + 1).unwrap_or(u32::MAX);
        txn.expect_all(&[Kind::Mount as u8], limit, router.revisions());
        Ok(router)
    }

    /// Reads the mount table of a loaded snapshot.
    pub async fn table_in_snapshot(&self, snapshot: &mut BarrierTxn) -> Result<Router> {
        self.table.read_in_txn(snapshot, limits::MOUNTS_MAX).await
    }

    /// Removes cached data of a record that has changed; `None` means all records.
    pub fn on_write(&self, key: Option<&[u8]>) {
        self.table.mark_dirty(key);
        self.namespaces.on_write(key);
        match key.map(|key| split_namespace(key).1).as_deref() {
            Some(key) if key.first() != Some(&(Kind::Mount as u8)) => {
                if let Some((uuid, rest)) = schema::split_data_key(key) {
                    self.memory.on_write(uuid, rest);
                }
            }
            // Other mounts keep their memory, which may have work in progress, such as a fetched CRL.
            Some([_, uuid @ ..]) => {
                self.memory.forget(uuid);
            }
            _ => self.memory.clear(),
        }
    }

    /// Sets the environment variables of the process. Only the first call has an effect.
    pub fn set_environment(&self, variables: Arc<BTreeMap<String, String>>) {
        let _ = self.environment.set(variables);
    }

    pub fn environment(&self) -> &Arc<BTreeMap<String, String>> {
        self.environment.get_or_init(Arc::default)
    }
}
