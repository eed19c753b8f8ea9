//! Runs the plugins of Vault and OpenBao: secret engines, auth methods and databases.
//!
//! Only the active node runs them, and only for the root namespace. `supervisor.rs` keeps one process for each mount, and
//! `storage.rs` refuses the writes of a process that has been replaced. `request/plugin.rs` of the core sends each request once.
#![forbid(unsafe_code)]
// hyper does not run under madsim.
#![cfg(not(madsim))]

mod api;
mod backend;
mod callbacks;
pub mod catalog;
mod database;
mod file_check;
pub mod import;
mod instance;
mod lease;
mod login;
mod output;
mod process;
mod request;
mod response;
mod storage;
mod supervisor;
mod unwrap;
pub mod wire;

use std::sync::{Arc, OnceLock};

use futures_util::future::BoxFuture;

use catalog::PluginKind;
use database::Databases;
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::plugin::{DatabaseSettings, PluginDatabase, PluginHost, RecentUsers};
use holdfast_backend::{Backend, BoxResult};
use holdfast_base::records::schema::Kind;
use holdfast_base::runtime::TaskLock;
use holdfast_core::api::endpoint::Endpoint;
use holdfast_core::feature::Feature;
use holdfast_core::request::plugin::{PluginInstance, PluginRunner};
use holdfast_core::{Core, WeakCore};
use holdfast_node::lease::MountId;
use holdfast_node::mounts::plugin::MountPlugin;
use holdfast_node::mounts::table::Mount;
use holdfast_raft::barrier::BarrierTxn;
use instance::Instance;
use supervisor::Supervisor;

pub use process::parse_greeting;

#[derive(Default)]
pub struct Plugins(Arc<Host>);

#[derive(Default)]
struct Host {
    core: OnceLock<WeakCore>,
    supervisor: Arc<Supervisor>,
    databases: Databases,
    recent_users: RecentUsers,
    /// The job of a term may end only after the next one has begun.
    job: TaskLock,
}

/// Ends what the job of a term has left.
struct EndOfTerm<'a>(&'a Host);

impl Drop for EndOfTerm<'_> {
    fn drop(&mut self) {
        self.0.supervisor.clear();
        drop(self.0.databases.take(None));
    }
}

impl Feature for Plugins {
    fn rows(&self) -> Vec<&'static Endpoint> {
        api::ENDPOINTS.iter().collect()
    }

    fn start(&self, core: &Core) {
        let _ = self.0.core.set(core.downgrade());
        tokio::spawn(file_check::check_files(core.downgrade()));
    }

    fn jobs<'a>(&self, core: &'a Core, _term: u64) -> Vec<BoxFuture<'a, ()>> {
        if core.settings.plugins.directory.is_none() {
            return Vec::new();
        }
        let host = Arc::clone(&self.0);
        vec![Box::pin(async move {
            let _turn = host.job.lock().await;
            let _end = EndOfTerm(&host);
            host.supervisor.run(core).await
        })]
    }

    fn on_write(&self, key: Option<&[u8]>, _index: u64) {
        if key.is_none_or(|key| key.first() == Some(&(Kind::Mount as u8))) {
            self.0.supervisor.changed.notify_one();
        }
        if let Some([kind, name @ ..]) = key
            && *kind == Kind::Setting as u8
            && name.starts_with(catalog::FOLDER.as_bytes())
        {
            self.0.supervisor.retry_failed();
        }
    }

    fn as_plugins(&self) -> Option<Arc<dyn PluginRunner>> {
        Some(Arc::clone(&self.0) as _)
    }
}

impl Host {
    fn core(&self) -> Result<Core> {
        self.core.get().and_then(WeakCore::upgrade).ok_or(Error::Sealed)
    }

    async fn wait_for(&self, mount: &Mount) -> Result<Arc<Instance>> {
        let failed =
            |_| Error::Unavailable(format!("the plugin of {} is not running: the server's log says why", mount.path));
        self.supervisor.wait_for(&self.core()?, mount).await?.map_err(failed)
    }

    async fn instance_by_id(&self, uuid: &MountId) -> Result<Arc<Instance>> {
        let core = self.core()?;
        let mount = core.mounts.mount_by_uuid(&core.node.require_unsealed().await?, uuid).await?;
        self.wait_for(&*mount.ok_or(Error::Conflict)?).await
    }
}

impl PluginHost for Host {
    fn backend(&self) -> &dyn Backend {
        self
    }

    fn open_database<'a>(&'a self, settings: DatabaseSettings<'a>) -> BoxResult<'a, Arc<dyn PluginDatabase>> {
        Box::pin(async move { Ok(self.databases.open(&self.core()?, settings).await? as _) })
    }

    fn recent_users(&self) -> &RecentUsers {
        &self.recent_users
    }
}

impl PluginRunner for Host {
    fn attach<'a>(&'a self, txn: &'a mut BarrierTxn, mount: &'a mut Mount, version: String) -> BoxResult<'a> {
        Box::pin(async move {
            let (core, kind) = (self.core()?, PluginKind::of_class(mount.class));
            if !txn.namespace().is_root()
                || mount.plugin.is_none() && catalog::is_reserved(&core.mounts.catalog, kind, &mount.kind)
            {
                return Err(catalog::not_found_error(&mount.kind, &version));
            }
            let chosen = catalog::resolve(&core, txn, kind, &mount.kind, &version).await?;
            if !version.is_empty() && catalog::canonical_version(&version)? != chosen.0 {
                return Err(Error::field(
                    "plugin_version",
                    &format!("all mounts of this plugin are pinned to {}", chosen.0),
                ));
            }
            let backend_uuid = mount.plugin.take().map_or_else(|| core.runtime.entropy.uuid(), |old| old.backend_uuid);
            let mut plugin = MountPlugin { version: chosen.0.clone(), backend_uuid, ..MountPlugin::default() };
            let trial =
                Instance::start(&core, Mount { plugin: Some(plugin.clone()), ..mount.clone() }, &chosen, None).await;
            plugin.running = trial.map_err(|error| Error::invalid(error.to_string()))?.0.running;
            mount.plugin = Some(plugin);
            Ok(())
        })
    }

    fn instance<'a>(&'a self, mount: &'a Mount) -> BoxResult<'a, Arc<dyn PluginInstance>> {
        Box::pin(async move { Ok(self.wait_for(mount).await? as _) })
    }
}
