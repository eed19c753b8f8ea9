//! Builds a running node from a configuration and a runtime. `main` and the simulator start the same [`Node`].

pub mod args;
pub mod audit_override;
pub mod bench;
mod build;
mod dev;
pub mod diagnose;
mod disk_errors;
mod failed_start;
mod join;
pub(crate) mod local_access;
mod metrics_export;
mod node_headers;
mod otlp;
mod process;
pub mod recover;
mod registration;
mod rehearsal;
pub(crate) mod sanitized;
mod self_init;
mod waiting;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::{BoxFuture, OptionFuture};

use holdfast_backend::logical::{Error, Operation, Request, Response, Result};
use holdfast_base::limits;
use holdfast_base::runtime::Runtime;
use holdfast_base::runtime::mem_disk::MemDisk;
use holdfast_base::telemetry::{Metric, Metrics};
use holdfast_config::{Config, StorageKind};
use holdfast_core::AuditSettings;
use holdfast_core::Core;
use holdfast_core::api;
use holdfast_core::journal::JournalTasks;
use holdfast_core::journal::counters::AnswerCounters;
use holdfast_core::request::cors::Cors;
use holdfast_core::request::pipeline::{self, ElectionWait};
use holdfast_core::snapshots::log_archive::flush::{FormerWriter, flush_before_exit, flush_before_handover};
use holdfast_core::snapshots::startup_restore::StartupOutcome;
use holdfast_core::snapshots::undo::expire_undo_files;
use holdfast_http::forward::ForwardServer;
use holdfast_http::{ForwardedReply, ForwardedRequest, Handler, HealthStatus};
use holdfast_node::discovery::JoinTargets;
use holdfast_raft::Raft;
use holdfast_raft::barrier::Barrier;
use holdfast_raft::recover::PEERS;
use holdfast_raft::start::StartError;
use holdfast_raft::transport::{CallError, MessageKind};
use holdfast_raft::types::Incarnation;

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
        let core =
            Core::new(&crate::catalog::ALL, runtime.clone(), settings, raft.clone(), Barrier::new(), metrics.clone());
        if config.storage.kind == StorageKind::Inmem {
            holdfast_core::snapshots::note_memory_disk(&core);
        }
        let (syncs, recorder) = (metrics.clone(), Arc::clone(&core.journal));
        raft.observe_syncs(move |took| {
            syncs.observe_fsync(took);
            recorder.observe_sync(took);
        });
        core.node.load_cluster_state().await.map_err(ServerError::State)?;
        core.node.set_challenge_fetcher(join::request_challenge);
        core.mounts.set_environment(Arc::clone(&environment.0));
        core.node.set_seals(build::build_seals(&config, &runtime, &environment).await?);
        core.node.seals.note_stanzas(&config.seals);
        if config.storage.has_join_targets() {
            core.node.expect_to_join();
        }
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
            tokio::spawn(core.node.clone().watch_copies()),
            tokio::spawn(core.node.clone().run_seal_driver()),
            tokio::spawn(core.node.clone().watch_seals()),
            tokio::spawn(core.replication.clone().run()),
            tokio::spawn(join::run_join_loop(core.node.clone(), runtime.clone(), targets.clone())),
            tokio::spawn(Arc::clone(&self_init).run()),
            tokio::spawn(expire_undo_files(core.clone())),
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

    /// Reads certificates, keys and client CAs again, all or none.
    ///
    /// # Errors
    /// The error names the listener and the file.
    pub async fn reload_tls(&self) -> Result<(), holdfast_http::ListenError> {
        self.http.reload_tls().await
    }

    /// Sets the custom headers of a configuration that was read again.
    ///
    /// # Errors
    /// The error names the listener and the header.
    fn apply_headers(&self, config: &Config) -> Result<(), holdfast_http::ListenError> {
        let headers: Vec<_> = config.listeners.iter().map(|listener| listener.response_headers.as_slice()).collect();
        self.http.set_headers(&headers)
    }

    /// Reopens all audit files after a log rotation.
    pub fn reopen_audit(&self) {
        self.core.reopen_audit();
    }

    /// Sets the audit devices of a configuration that was read again.
    async fn apply_audit(&self, config: &Config) {
        if self.runtime.is_rehearsal() {
            return;
        }
        let stand_in = audit_override::load_device(config, &self.runtime).await;
        self.core.reload_audit(AuditSettings { stand_in, ..build::audit_settings(config) });
    }

    /// Sets the `initialize` stanzas of a configuration that was read again. They have no effect on a finished cluster.
    fn apply_initialize(&self, config: &Config) {
        self.self_init.set_stanzas(config);
    }

    /// Sets the seals of a configuration that was read again. The active node then changes the cluster's seals.
    ///
    /// # Errors
    /// The error names the stanza. The current seals stay.
    pub async fn apply_seals(&self, config: &Config) -> Result<(), holdfast_config::ConfigError> {
        let seals = build::build_seals(config, &self.runtime, &self.environment).await?;
        self.core.node.seals.note_stanzas(&config.seals);
        self.core.node.set_seals(seals);
        Ok(())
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
        tokio::join!(self.core.drain_audit(AUDIT_DRAIN), flush_before_exit(&self.core, writer));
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

/// Counts forwarded requests that this node serves.
#[derive(Clone, Default)]
struct ForwardCounter(Arc<tokio::sync::watch::Sender<usize>>);

/// A forwarded request; ends on drop.
struct ForwardGuard(ForwardCounter);

impl ForwardCounter {
    fn begin(&self) -> ForwardGuard {
        self.0.send_modify(|under_way| *under_way += 1);
        ForwardGuard(self.clone())
    }

    /// Waits until all forwarded requests are answered, at most for `within`.
    async fn drain(&self, within: Duration) {
        let mut under_way = self.0.subscribe();
        if tokio::time::timeout(within, under_way.wait_for(|under_way| *under_way == 0)).await.is_err() {
            tracing::warn!("stopping, but some requests of other members are unanswered");
        }
    }
}

impl Drop for ForwardGuard {
    fn drop(&mut self) {
        self.0.0.send_modify(|under_way| *under_way -= 1);
    }
}

/// Gives the listeners access to the core.
struct CoreHandler {
    core: Core,
    raft: Raft,
    is_draining: Arc<AtomicBool>,
}

impl Handler for CoreHandler {
    fn handle(&self, request: Request) -> BoxFuture<'static, Result<Response>> {
        let core = self.core.clone();
        Box::pin(async move { pipeline::process_http_request(&core, &request).await })
    }

    fn admit<'a>(
        &'a self,
        request: &'a Request,
        may_be_large: bool,
    ) -> BoxFuture<'a, Result<Option<pipeline::BodyLimit>>> {
        pipeline::admit_body(&self.core, request, may_be_large)
    }

    fn tenant_of<'a>(
        &'a self,
        request: &'a Request,
    ) -> BoxFuture<'a, Option<holdfast_base::runtime::shares::TenantId>> {
        pipeline::tenant_of_body(&self.core, request)
    }

    fn refuse<'a>(&'a self, request: &'a Request, error: Error) -> BoxFuture<'a, Error> {
        Box::pin(pipeline::refuse_body(&self.core, request, error))
    }

    fn takes_upload(&self, path: &str, operation: Operation) -> bool {
        api::sys::find_operation_spec(path, operation).is_some_and(|verb| verb.has_streamed_body)
    }

    fn health(&self) -> HealthStatus {
        self.core.node.health()
    }

    fn is_draining(&self) -> bool {
        self.is_draining.load(Ordering::Relaxed)
    }

    fn answer_counters(&self) -> Option<&AnswerCounters> {
        Some(&self.core.journal.answers)
    }

    fn cors(&self) -> BoxFuture<'_, Option<Arc<Cors>>> {
        Box::pin(async move {
            let unsealed = self.core.node.require_unsealed().await.ok()?;
            self.core.access.cors(&unsealed).await
        })
    }

    fn forward(&self, request: ForwardedRequest) -> BoxFuture<'static, Result<ForwardedReply>> {
        let (core, raft) = (self.core.clone(), self.raft.clone());
        Box::pin(async move {
            let began = core.runtime.clock.boot();
            let answer = forward(&core, &raft, request).await;
            core.metrics.observe(Metric::ForwardTime, core.runtime.clock.boot().saturating_sub(began));
            if matches!(answer, Err(Error::Unavailable(_) | Error::Unknown(_))) {
                core.metrics.add(Metric::ForwardErrors, 1);
            }
            answer
        })
    }

    fn wait_for_active_node(&self) -> BoxFuture<'_, ()> {
        let is_known = move || {
            let leader = self.raft.leader().and_then(|leader| self.raft.transport().peer(leader));
            self.core.node.is_active()
                || leader.is_some_and(|peer| peer.connected) && self.active_api_address().is_some()
        };
        Box::pin(async move {
            let wait = ElectionWait::begin(&self.core);
            while !is_known() && wait.pause().await {}
        })
    }

    fn active_api_address(&self) -> Option<String> {
        Some(self.core.node.leader_addresses().0).filter(|address| !address.is_empty())
    }
}

/// Forwards a request to the active node, and waits until there is one. The request is sent again only if it certainly
/// had no effect.
async fn forward(core: &Core, raft: &Raft, request: ForwardedRequest) -> Result<ForwardedReply> {
    // A faulted node reports that it is sealed. It forwards only until its last proof expires, while load balancers notice.
    if let Some(health) = raft.fault().map(|_| core.node.health()).filter(|health| health.ha_unhealthy) {
        return Err(Error::Unavailable(health.reason));
    }
    let is_plain_read = request.is_plain_read();
    let offload = &core.runtime.offload;
    let bytes = bytes::Bytes::from(offload.compute(request.size(), move || request.encode()).await);
    if bytes.len() > raft.transport().config().max_message {
        return Err(Error::TooLarge);
    }
    let decode = |bytes: bytes::Bytes| offload.compute(bytes.len(), move || ForwardedRequest::decode(&bytes));
    let mut wait = ElectionWait::begin(core);
    loop {
        let asked = tokio::time::Instant::now();
        let own = raft.identity().incarnation();
        if core.node.is_active() {
            let request = decode(bytes.clone()).await?;
            let id = request.id.clone();
            match pipeline::process_request(core, &request).await {
                Err(Error::Standby) => {}
                Ok(response) => return Ok(holdfast_http::response::buffered_reply(response, &id).await),
                Err(error) => return Err(error),
            }
        } else if let Some(leader) = raft.leader().filter(|leader| *leader != own) {
            let call = raft.transport().call(leader, MessageKind::Forward, bytes.clone(), limits::FORWARD_DEADLINE);
            // The connection to a silent leader lasts longer than the election. A write keeps waiting for its outcome.
            let may_abandon = async {
                wait_until_replaced(raft, leader).await;
                let Ok(request) = decode(bytes.clone()).await else { return false };
                pipeline::may_resend(core, &request, is_plain_read).await
            };
            let result = tokio::select! {
                biased;
                result = call => result,
                true = may_abandon => {
                    wait.extend(asked.elapsed());
                    continue;
                }
            };
            match result {
                Ok(answer) => {
                    if let Some(answer) = holdfast_http::forward::decode_reply(&answer)? {
                        return Ok(answer);
                    }
                    // The request may have waited at the old leader until another node became the leader. The time to
                    // find the new leader starts now.
                    wait.extend(asked.elapsed());
                }
                Err(CallError::Unknown(reason)) => {
                    let request = decode(bytes.clone()).await?;
                    if !pipeline::may_resend(core, &request, is_plain_read).await {
                        return Err(Error::Unknown(reason));
                    }
                    wait.extend(asked.elapsed());
                }
                // The request was carried out, but its answer cannot be forwarded.
                Err(CallError::Remote(reason)) => {
                    return Err(Error::Unknown(format!("{reason}: ask the active node itself")));
                }
                // A connection to a silent host may fail only after the election.
                Err(CallError::NotSent(_)) if raft.leader() != Some(leader) => wait.extend(asked.elapsed()),
                Err(CallError::NotSent(_)) => {}
            }
        }
        if !wait.pause().await {
            return Err(Error::Unavailable(
                if core.node.is_self_removed() { core.node.removal_message() } else { "there is no active node" }
                    .into(),
            ));
        }
    }
}

/// Waits until `leader` is silent and another node leads. A leader that has handed over still answers its requests.
async fn wait_until_replaced(raft: &Raft, leader: Incarnation) {
    let timing = raft.timing();
    loop {
        tokio::time::sleep(timing.heartbeat).await;
        if raft.leader().is_some_and(|present| present != leader) {
            let silence = raft.transport().peer(leader).and_then(|peer| peer.last_heard);
            if silence.is_none_or(|silence| silence >= timing.election_max) {
                return;
            }
        }
    }
}

/// Serves the requests of other members.
fn serve_cluster_port(
    core: &Core,
    raft: &Raft,
    handler: &Arc<dyn Handler>,
    metrics: &Metrics,
    forwards: &ForwardCounter,
) {
    let (server, forwards) = (ForwardServer::new(handler, metrics, &core.runtime.offload), forwards.clone());
    raft.transport().register(
        MessageKind::Forward,
        Arc::new(move |_, bytes| {
            let (server, under_way) = (Arc::clone(&server), forwards.begin());
            Box::pin(async move {
                let answer = server.serve(bytes).await;
                drop(under_way);
                Ok(answer.into())
            })
        }),
    );
    pipeline::serve_counted_reads(core);
    core.node.serve_cluster_port();
    core.replication.serve_cluster_port();
}
