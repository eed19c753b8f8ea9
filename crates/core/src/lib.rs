//! The pipeline of a request, the endpoints of the server itself, and background jobs.
//!
//! A module may use the modules in its own row and in the rows below, but none above. `tests/tidy/` checks this
//! table against the code.
//!
//! | module | what it is |
//! |---|---|
//! | [`request::pipeline`] | takes a request through its steps to its endpoint |
//! | [`api`], [`feature`] | the endpoints that the server serves itself; the trait by which crates above add rows and jobs |
//! | [`jobs`] | background jobs of the active node: expiry, revocation, rotation |
//! | [`request`] | the steps of a request: permissions, the audit log, limits, logins, leases |
//! | [`journal`] | the flight recorder of this node, and the bundles of `operator incident` |
//!
//! All of them work on a [`Core`], which holds the parts of the server and connects them.
#![forbid(unsafe_code)]

pub mod api;
pub mod feature;
pub mod jobs;
pub mod journal;
pub mod request;

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::task::AbortHandle;

use crate::api::BuiltinRows;
use crate::feature::Feature;
use crate::request::authorize::AccessControl;
use crate::request::lease::LeaseState;
use crate::request::limits::ClientLimits;
use crate::request::plugin::PluginRunner;
use crate::request::{RequestTracking, audit_devices};
use holdfast_backend::catalog::Catalog;
use holdfast_backend::logical::Error;
use holdfast_backend::token::ttl::TtlBounds;
use holdfast_base::runtime::Runtime;
use holdfast_base::runtime::failpoint::plant;
use holdfast_node::Node;
use holdfast_node::identity::cache::EntityCache;
use holdfast_node::mounts::Mounts;
use holdfast_node::replication::{self, Replication, SnapshotSaver};
use holdfast_node::state::SharedState;
use holdfast_raft::Raft;
use holdfast_raft::barrier::Barrier;

pub use crate::request::audit_devices::AuditSettings;

/// Settings of the core, from the configuration.
#[derive(Clone, Debug)]
pub struct Settings {
    /// This node as a member of its cluster.
    pub node: holdfast_node::Settings,
    /// Lifetime of a token or lease whose request names none.
    pub default_lease_ttl: Duration,
    /// Longest lifetime of a token or lease.
    pub max_lease_ttl: Duration,
    /// Lockout of users after failed logins, for mounts without settings of their own.
    pub user_lockout: holdfast_config::lockout::Lockouts,
    /// Time between two counts of tokens and leases for the metrics; `None` turns them off.
    pub usage_gauge_period: Option<Duration>,
    /// Width and number of the time steps in which the metrics count leases by expiry; `None` turns this count off.
    pub lease_steps: Option<(Duration, u32)>,
    /// Whether `sys/metrics` also answers in the text format of Prometheus, not only in JSON.
    pub serves_scrapers: bool,
    /// Requests that take longer than this are logged; `None` logs none.
    pub log_slow_requests: Option<Duration>,
    pub audit: AuditSettings,
    /// Whether this node answers reads while it is a standby.
    pub standby_reads: bool,
    pub plugins: holdfast_config::plugins::Plugins,
    /// The configuration without its secrets, as `sys/config/state/sanitized` returns it.
    pub sanitized: serde_json::Map<String, serde_json::Value>,
}

/// The parts of the server on one node. Cheap to clone.
#[derive(Clone)]
pub struct Core(Arc<CoreInner>);

/// The parts that all clones of a [`Core`] share.
pub struct CoreInner {
    pub runtime: Runtime,
    pub settings: Arc<Settings>,
    pub raft: Raft,
    pub metrics: holdfast_base::telemetry::Metrics,
    pub state: SharedState,
    pub mounts: Arc<Mounts>,
    /// This node in its cluster: its seal, its role, and the other members.
    pub node: Node,
    /// This cluster as a primary or a secondary.
    pub replication: Replication,
    pub(crate) leases: LeaseState,
    pub(crate) job_signals: jobs::signals::JobSignals,
    pub(crate) backlogs: jobs::backlog::Backlogs,
    pub access: AccessControl,
    pub(crate) limits: ClientLimits,
    pub(crate) auditing: audit_devices::AuditDevices,
    features: Vec<Box<dyn Feature>>,
    plugins: Option<Arc<dyn PluginRunner>>,
    pub rows: BuiltinRows,
    pub(crate) traffic: RequestTracking,
    /// The canonical `administrative_namespace_path`.
    pub(crate) administrative_namespace: OnceLock<String>,
    pub journal: Arc<journal::recorder::Recorder>,
}

impl std::ops::Deref for Core {
    type Target = CoreInner;

    fn deref(&self) -> &CoreInner {
        &self.0
    }
}

impl Core {
    /// Creates the core on top of a running Raft. It serves mounts with the backends of `catalog`.
    pub fn new(
        catalog: Arc<Catalog>,
        features: Vec<Box<dyn Feature>>,
        runtime: Runtime,
        settings: Settings,
        raft: Raft,
        barrier: Barrier,
        metrics: holdfast_base::telemetry::Metrics,
    ) -> Core {
        let auditing = audit_devices::AuditDevices::new(&runtime, &metrics, settings.audit.clone());
        let state = SharedState::new(runtime.clone(), raft.clone(), metrics.clone());
        let bounds = TtlBounds { default: settings.default_lease_ttl, max: settings.max_lease_ttl };
        let plugins = features.iter().find_map(|feature| feature.as_plugins());
        let mounts = Mounts::new(runtime.clone(), state.clone(), bounds).with_catalog(catalog);
        let mounts = Arc::new(mounts.with_plugins(plugins.clone().map(|runner| runner as _)));
        let entities = Arc::new(EntityCache::new(runtime.clone(), state.clone()));
        let access = AccessControl::new(runtime.clone(), state.clone(), entities, Arc::clone(&mounts));
        let work_came = Arc::new(tokio::sync::Notify::new());
        let lockout_rules = settings.user_lockout.clone();
        let limits =
            ClientLimits::new(runtime.clone(), state.clone(), mounts.clone(), lockout_rules, work_came.clone());
        let settings = Arc::new(settings);
        let journal = Arc::new(journal::recorder::Recorder::new(runtime.clock.clone(), raft.identity().nonce() as u32));
        let below = holdfast_node::NodeDeps {
            runtime: runtime.clone(),
            settings: settings.node.clone(),
            raft: raft.clone(),
            barrier,
            metrics: metrics.clone(),
            state: state.clone(),
            mounts: Arc::clone(&mounts),
        };
        let inner = Arc::new_cyclic(|core| {
            let node = Node::new(below, Box::new(CoreNodeHooks(Weak::clone(core))), work_came);
            CoreInner {
                replication: Replication::new(
                    node.clone(),
                    state.clone(),
                    metrics.clone(),
                    failback_snapshot_hook(core),
                    replication_audit_hook(core),
                ),
                node,
                auditing,
                state,
                mounts,
                runtime,
                settings,
                raft,
                metrics,
                leases: LeaseState::default(),
                job_signals: jobs::signals::JobSignals::default(),
                backlogs: jobs::backlog::Backlogs::default(),
                access,
                limits,
                rows: BuiltinRows::new(&features),
                features,
                plugins,
                traffic: RequestTracking::default(),
                administrative_namespace: OnceLock::new(),
                journal,
            }
        });
        let core = Core(inner);
        core.features.iter().for_each(|feature| feature.start(&core));
        let weak = Arc::downgrade(&core.0);
        core.raft.state().on_change(Arc::new(move |key: Option<&[u8]>| {
            if let Some(inner) = weak.upgrade() {
                inner.mark_dirty(key);
            }
        }));
        core
    }

    pub fn downgrade(&self) -> WeakCore {
        WeakCore(Arc::downgrade(&self.0))
    }
}

/// A reference that does not keep the core alive.
pub struct WeakCore(Weak<CoreInner>);

impl WeakCore {
    pub fn upgrade(&self) -> Option<Core> {
        self.0.upgrade().map(Core)
    }
}

impl CoreInner {
    /// Marks cached data that was read from `key` as outdated; `None` marks all of it. `apply` calls this before
    /// readers see the write.
    fn mark_dirty(&self, key: Option<&[u8]>) {
        self.access.on_write(key);
        self.limits.on_write(key);
        self.mounts.on_write(key);
        self.auditing.mark_dirty(key);
        // The job for leases must find its work when the next call wakes it.
        self.job_signals.on_write(key);
        self.leases.on_write(key);
        let index = self.raft.state().observed_index();
        self.features.iter().for_each(|feature| feature.on_write(key, index));
        self.node.on_write(key);
    }
}

/// Returns the function with which `replication` writes a snapshot before a failback.
fn failback_snapshot_hook(core: &Weak<CoreInner>) -> SnapshotSaver {
    let core = Weak::clone(core);
    Box::new(move |path| {
        let core = core.upgrade().map(Core);
        Box::pin(async move {
            let core = core.ok_or(Error::Sealed)?;
            core.snapshots()?.save_state(&core, &path).await
        })
    })
}

/// Returns the function with which `replication` writes the audit entries of events that no client has asked for.
fn replication_audit_hook(core: &Weak<CoreInner>) -> replication::AuditWriter {
    let core = Weak::clone(core);
    Box::new(move |event| {
        let core = core.upgrade().map(Core);
        Box::pin(async move {
            let core = core.ok_or(Error::Sealed)?;
            core.sync_audit_devices(Some(&core.node.require_unsealed().await?)).await?;
            let written = core.auditing.broker.log_event("replication", "sys/replication/dr", &event).await;
            written.map_err(|refused| Error::Unavailable(refused.to_string()))
        })
    })
}

/// Calls from `node` into the modules above it. They do nothing after the core was dropped.
struct CoreNodeHooks(Weak<CoreInner>);

impl holdfast_node::NodeHooks for CoreNodeHooks {
    fn can_audit(&self) -> BoxFuture<'_, bool> {
        let core = self.0.upgrade().map(Core);
        Box::pin(async move {
            match core {
                Some(core) => core.can_audit().await,
                None => false,
            }
        })
    }

    fn start_jobs(&self, term: u64) -> Option<AbortHandle> {
        let core = self.0.upgrade().map(Core)?;
        Some(tokio::spawn(jobs::run_jobs(core, term)).abort_handle())
    }

    fn serves_clients(&self) -> bool {
        let Some(core) = self.0.upgrade() else { return true };
        plant!("claim-stays-on-standby", return !core.replication.is_secondary());
        core.replication.is_serving()
    }

    fn clear_decrypted_caches(&self) {
        if let Some(core) = self.0.upgrade() {
            core.access.clear_caches();
            core.mounts.clear_tables();
            core.features.iter().for_each(|feature| feature.on_seal());
        }
    }
}
