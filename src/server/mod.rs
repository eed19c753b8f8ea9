//! Builds a running node from a configuration and a runtime. `main` and the simulator start the same [`Node`].

pub mod args;
pub mod audit_override;
pub mod bench;
mod build;
mod dev;
pub mod diagnose;
mod disk_errors;
mod failed_start;
mod forwarding;
mod join;
pub(crate) mod local_access;
mod metrics_export;
mod node_headers;
mod otlp;
mod process;
pub mod recover;
mod registration;
mod rehearsal;
mod reload;
pub(crate) mod sanitized;
mod seals;
mod self_init;
mod waiting;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::{BoxFuture, OptionFuture};

use holdfast_backend::logical::Error;
use holdfast_backup::log_archive::flush::{FormerWriter, flush_before_exit, flush_before_handover};
use holdfast_backup::startup_restore::StartupOutcome;
use holdfast_backup::undo::expire_undo_files;
use holdfast_backup::yielded::save_after_yield;
use holdfast_base::runtime::Runtime;
use holdfast_base::runtime::mem_disk::MemDisk;
use holdfast_base::telemetry::Metrics;
use holdfast_config::{Config, StorageKind};
use holdfast_core::Core;
use holdfast_core::journal::JournalTasks;
use holdfast_http::Handler;
use holdfast_node::discovery::JoinTargets;
use holdfast_raft::Raft;
use holdfast_raft::barrier::Barrier;
use holdfast_raft::data_dir::StartError;
use holdfast_raft::recover::PEERS;
use holdfast_raft::transport::MessageKind;

use forwarding::{CoreHandler, ForwardCounter, serve_cluster_port};

pub use args::{LogArgs, ServerArgs};
pub use build::{Environment, Tuning};
pub use dev::start_in_memory;
pub(crate) use process::run_rehearsal;
pub use process::{check_rereadable, environment_variables, install_signal_handlers, interfaces, run, write_pid_file};

/// Maximum time that a stopping node waits for running requests.
const DRAIN: Duration = Duration::from_secs(10);

/// Time for the audit devices to write the last entries.
const AUDIT_DRAIN: Duration = Duration::from_secs(2);

pub struct Node {
    core: Core,
    raft: Raft,
    http: holdfast_http::Server,
    forwards: ForwardCounter,
    tasks: Vec<tokio::task::JoinHandle<()>>,
    runtime: Runtime,
    environment: build::Environment,
    registration: Option<registration::Registration>,
    self_init: Arc<self_init::SelfInit>,
    journal: JournalTasks,
    is_draining: Arc<AtomicBool>,
}

/// The reason why a node did not start. Each error names the file, address or key.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    #[error(transparent)]
    Raft(#[from] StartError),
    #[error(transparent)]
    Seal(#[from] holdfast_config::ConfigError),
    #[error("the state cannot be read: {0}")]
    State(Error),
    /// The snapshot for the first start could not be restored.
    #[error("-restore: {0}")]
    Restore(String),
    #[error(transparent)]
    Listen(#[from] holdfast_http::ListenError),
}

impl Node {
    /// Starts a node: Raft first, then the core, and the listeners last.
    ///
    /// # Errors
    /// If the node cannot start.
    pub async fn start(config: Config, runtime: Runtime, tuning: Tuning) -> std::result::Result<Node, ServerError> {
        let metrics = Metrics::new(runtime.clock.clone());
        Node::start_boxed(config, runtime, tuning, metrics, holdfast_http::Server::accept, || {}).await
    }

    /// Starts a node whose listeners are bound but accept no client before [`Node::accept_clients`].
    async fn start_without_accepting(
        config: Config,
        runtime: Runtime,
        tuning: Tuning,
        metrics: Metrics,
    ) -> std::result::Result<Node, ServerError> {
        Node::start_boxed(config, runtime, tuning, metrics, |_| {}, || {}).await
    }

    /// Calls `on_wait` if the API opens early, because the node waits for the members in `peers.json`.
    ///
    /// The future is boxed so that this crate compiles it. Otherwise the simulator and each test program would compile
    /// most of the server again.
    #[inline(never)]
    fn start_boxed(
        config: Config,
        runtime: Runtime,
        tuning: Tuning,
        metrics: Metrics,
        open: fn(&holdfast_http::Server),
        on_wait: fn(),
    ) -> BoxFuture<'static, std::result::Result<Node, ServerError>> {
        Box::pin(async move {
            let data_dir = config.storage.path.clone();
            let started = Node::assemble(config, runtime.clone(), tuning, metrics, open, on_wait).await;
            if let (Err(error), Some(data_dir)) = (&started, data_dir) {
                failed_start::record(&runtime, &data_dir, error).await;
            }
            started
        })
    }

    async fn assemble(
        mut config: Config,
        mut runtime: Runtime,
        tuning: Tuning,
        metrics: Metrics,
        open: fn(&holdfast_http::Server),
        on_wait: fn(),
    ) -> std::result::Result<Node, ServerError> {
        let unreadable = |error| ServerError::State(Error::Unavailable(error));
        if let Some(directory) = rehearsal::find_directory(&config, &runtime).await.map_err(unreadable)? {
            tracing::warn!("{}", holdfast_node::REHEARSAL);
            rehearsal::strip_config(&mut config);
            runtime = runtime.for_rehearsal(&directory);
        }
        // Certificates are always files, whatever the storage is.
        let data = match config.storage.kind {
            StorageKind::Inmem => Runtime { disk: MemDisk::new().disk(), ..runtime.clone() },
            StorageKind::Raft | StorageKind::File => runtime.clone(),
        };
        let (environment, archive) = (tuning.environment.clone(), tuning.restore.clone());
        let reserve_bytes = tuning.reserve_bytes;
        let setup = build::raft_setup(&config, &runtime, tuning);
        let targets = JoinTargets::new(&config.storage, &runtime, &environment.0)?;
        let bind = |handler: Arc<dyn Handler>| {
            let listeners = config.listeners.iter().map(|listener| build::listener_options(listener, config.ui));
            holdfast_http::Server::bind(&runtime, listeners.collect(), handler, metrics.clone())
        };
        // The recovery reads the file again, and reports an error then.
        let early_api = match data.disk.read_if_exists(&setup.options.data_dir.join(PEERS)).await {
            Ok(None) => None,
            _ => {
                let handler = Arc::new(waiting::WaitingHandler::default());
                let api = recover::EarlyApi { http: bind(handler.clone()).await?, handler };
                recover::start_with_peers_file(&data, &setup, &targets, &api, on_wait).await?;
                api.handler.set_reason("the recovery has ended, and this node is starting");
                Some(api)
            }
        };
        let raft = Raft::start(&data, setup).await?;
        let mut settings = build::core_settings(&config);
        settings.audit.stand_in = audit_override::load_device(&config, &data).await;
        let core = Core::new(
            crate::catalog::all(),
            crate::features::all(),
            runtime.clone(),
            settings,
            raft.clone(),
            Barrier::new(),
            metrics.clone(),
        );
        if config.storage.kind == StorageKind::Inmem {
            holdfast_backup::note_memory_disk(&core);
        }
        let (syncs, recorder) = (metrics.clone(), Arc::clone(&core.journal));
        raft.observe_syncs(move |took| {
            syncs.observe_fsync(took);
            recorder.observe_sync(took);
        });
        // No target is known to be a member before the first contact.
        raft.transport().set_has_vacancy(config.storage.has_join_targets());
        core.node.load_cluster_state().await.map_err(ServerError::State)?;
        core.node.set_challenge_fetcher(join::request_challenge);
        core.mounts.set_environment(Arc::clone(&environment.0));
        let configured = seals::build(&config, &runtime, &environment).await?;
        for error in configured.errors {
            tracing::error!(%error, "a seal is unusable: this node unseals by the others");
        }
        core.node.set_seals(configured.seals);
        if config.storage.has_join_targets() {
            core.node.expect_to_join();
        }
        join::share_targets(&core.node, &targets);
        core.node.set_has_search(!config.storage.auto_join.is_empty());
        let self_init = Arc::new(self_init::SelfInit::new(core.clone(), &config, targets.clone(), environment.clone()));
        let is_draining = Arc::new(AtomicBool::new(false));
        let handler: Arc<dyn Handler> =
            Arc::new(CoreHandler { core: core.clone(), raft: raft.clone(), is_draining: Arc::clone(&is_draining) });
        let mut has_restored = false;
        // The snapshot must be restored before the node looks for a cluster to join.
        if let Some(archive) = archive {
            let failed = |error: Error| ServerError::Restore(format!("{}: {error}", archive.display()));
            let restored = join::restore_with_targets(&core, &archive, &targets).await;
            if restored.is_err() && raft.identity().cluster().is_none() {
                rehearsal::record_failed_restore(&config, &data).await;
            }
            let (outcome, name) = (restored.map_err(failed)?, archive.display());
            has_restored = outcome == StartupOutcome::Restored;
            match outcome {
                StartupOutcome::Restored => tracing::info!(
                    "the new cluster starts from the snapshot {name}: unseal it with the keys of the cluster that the \
                     snapshot is from"
                ),
                StartupOutcome::HasData => {
                    tracing::warn!("-restore: did not restore {name}, since this node already has data")
                }
                StartupOutcome::Joins => {}
            }
        }
        if runtime.is_rehearsal() && core.node.seal_config().await.map_err(ServerError::State)?.is_none() {
            return Err(ServerError::Restore(
                "the data directory is that of a rehearsal, which needs a snapshot".into(),
            ));
        }
        core.node.set_searching_successor(core.node.is_in_cluster() && config.storage.has_join_targets());
        let forwards = ForwardCounter::default();
        serve_cluster_port(&core, &raft, &handler, &metrics, &forwards);
        let mut tasks = metrics_export::start(&config.telemetry, &runtime, &metrics, &core, &environment.0);
        let http = match early_api {
            Some(api) => {
                api.handler.pass_requests_to(handler);
                api.http
            }
            None => bind(handler).await?,
        };
        let journal = JournalTasks::start(&core, config.storage.performance_multiplier, reserve_bytes);
        if has_restored {
            journal.record_startup_restore();
        }
        open(&http);
        tasks.extend([
            tokio::spawn(core.node.clone().follow_role()),
            tokio::spawn(core.node.clone().run_seal_driver()),
            tokio::spawn(core.node.clone().watch_seals()),
            tokio::spawn(core.replication.clone().run()),
            tokio::spawn(join::run_join_loop(core.node.clone(), runtime.clone(), targets.clone())),
            tokio::spawn(Arc::clone(&self_init).run()),
            tokio::spawn(expire_undo_files(core.clone())),
            tokio::spawn(save_after_yield(core.clone())),
        ]);
        if !config.storage.auto_join.is_empty() {
            tasks.push(tokio::spawn(targets.clone().run()));
        }
        let registration = registration::Registration::start(&config, &core, &environment.0, &is_draining).await;
        Ok(Node {
            core,
            raft,
            http,
            forwards,
            tasks,
            runtime,
            environment,
            registration,
            self_init,
            journal,
            is_draining,
        })
    }

    /// Accepts clients, including those that have connected since the start.
    fn accept_clients(&self) {
        self.http.accept();
    }

    /// Returns the core, for `-dev`, which sets up the node.
    pub fn core(&self) -> &Core {
        &self.core
    }

    /// Returns Raft, for benchmarks.
    pub fn raft(&self) -> &Raft {
        &self.raft
    }

    /// Returns the bound API addresses, in the order of the configuration.
    pub fn addresses(&self) -> Vec<Option<std::net::SocketAddr>> {
        self.http.addresses()
    }

    /// Sends clients to other nodes, but serves them until `delay` completes.
    async fn drain(&self, delay: impl Future<Output = ()>) {
        self.is_draining.store(true, Ordering::Relaxed);
        tokio::join!(self.hand_over(), delay);
    }

    async fn hand_over(&self) -> FormerWriter {
        let writer = flush_before_handover(&self.core).await;
        if self.raft.leader_term().is_some()
            && let Err(error) = self.raft.step_down().await
        {
            tracing::info!(error, "stopping, but could not hand leadership over: the other nodes elect a leader");
        }
        writer
    }

    /// Transfers the leadership, completes running requests, and stops Raft.
    pub async fn shutdown(mut self) {
        self.journal.record_stopping();
        let writer = self.hand_over().await;
        // Other members then look for the new leader.
        self.raft.transport().decline(MessageKind::Forward);
        let leave = OptionFuture::from(self.registration.take().map(registration::Registration::leave));
        tokio::join!(self.http.shutdown(DRAIN), self.forwards.drain(DRAIN), leave);
        let features = tokio::time::timeout(AUDIT_DRAIN, self.core.stop_features());
        let _ = tokio::join!(self.core.drain_audit(AUDIT_DRAIN), flush_before_exit(&self.core, writer), features);
        self.journal.stop().await;
        for task in &self.tasks {
            task.abort();
        }
        self.core.node.stop();
        // A disk that does not answer must not delay the exit: acknowledged writes are on disk.
        if tokio::time::timeout(DRAIN, self.raft.stop()).await.is_err() {
            tracing::warn!("stopping without closing the log, since the disk does not answer");
        }
    }
}
