//! The simulated world: a turmoil host for each node, each service and the load. turmoil runs the hosts in steps, and
//! the driver's changes (crash, cut, heal) are made between the steps.

use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::net::IpAddr;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

use futures_util::future::BoxFuture;
use holdfast_base::limits::Limits;
use holdfast_base::runtime::{Clock, Entropy, Network, Offload, Runtime, raft_rt};
use holdfast_raft::settings::Timing;
use holdfast_raft::version::KNOWN;
use tokio::sync::oneshot;

use super::clock::{ClockSkew, EPOCH, SimClock};
use super::host;
use super::links::{LinkFaults, link_pairs};
use super::net::{AddressTable, SimNetwork};
use super::node::Node;
use super::offload::SimOffload;
use super::rules::RuleObserver;
use crate::base::outcome::Violation;
use crate::base::rng::{SeededRng, stream_seed};
use crate::base::server_log;
use crate::base::sites::{Site, SiteLayout};
use crate::base::trace::TraceLog;
use crate::check::plaintext::{PlaintextScanner, secret_marker};
use crate::check::true_health::{self, Verdict};
use crate::cluster::http::HttpClient;
use crate::cluster::{Cluster, ClusterChange, ProcessStatus, STOP_TIMEOUT};
use crate::config::installation::{AUDIT, BACKUP, CLUSTER_PORT, JOURNAL, RESTORE_FILE, all_addresses, node_address};
use crate::config::limits;
use crate::config::tls::Tls;
use crate::fault::delays::{DelayLevel, Delays};
use crate::fault::disk::{FaultDisk, MemDisk};
use crate::fault::gate::IoGate;
use crate::fault::{AuditFault, KmsFaultMode, ServiceFaultMode, damage};
use crate::history::leases::Outage;
use crate::services::accounts::Accounts;
use crate::services::bucket::{self, Bucket};
use crate::services::kms::{self, Kms, SealConfig};
use crate::services::{account_service, postgres};

/// Settings of a simulated cluster.
#[derive(Clone, Debug)]
pub struct WorldSettings {
    pub seed: u64,
    pub sites: SiteLayout,
    /// Simulated time after which the run ends as failed.
    pub limit: Duration,
    /// Maximum latency of a message on a healthy link.
    pub latency_max: Duration,
    /// Bytes of log after which a node takes a snapshot. If missing, the seed draws a number.
    pub log_kept: Option<u64>,
    pub performance_multiplier: u32,
    pub audit: Vec<String>,
    /// Whether the nodes start as programs that know only the cluster version `old_version`.
    pub old_release: bool,
    pub old_version: u32,
    /// The seals in the nodes' first configurations, or `None` if there is no KMS.
    pub kms: Option<SealConfig>,
    /// The same for the site `dr`.
    pub dr_kms: Option<SealConfig>,
    /// `bootstrap_expect` of nodes that initialise their cluster themselves.
    pub self_init: Option<usize>,
    /// Whether there are a database and a service that hand out accounts.
    pub accounts: bool,
    /// Whether the nodes have a `plugin_directory` with the simulated plugin.
    pub has_plugin: bool,
    /// Whether the toy server of [`super::toy_server`] runs on the nodes instead of Holdfast.
    pub stand_in: bool,
    pub delays: DelayLevel,
    /// The limits of all nodes. If missing, the seed draws them for each node.
    pub limits: Option<&'static Limits>,
}

impl WorldSettings {
    /// Returns the duration of a step. turmoil runs every host in every step, so idle time costs processor time, and
    /// long scenarios get longer steps. Timers stay exact, but messages arrive only at the start of a step.
    fn step_duration(&self) -> Duration {
        let whole_ms = Duration::from_millis(self.latency_max.as_millis() as u64);
        if self.limit > LONG_SCENARIO { whole_ms.clamp(STEP, LONG_STEP) } else { STEP }
    }

    /// Returns the least latency of a message. In a long step, a message without latency could reach a host whose clock
    /// is still before the time of sending.
    fn latency_min(&self) -> Duration {
        if self.step_duration() > STEP { STEP } else { Duration::ZERO }
    }
}

#[derive(Clone)]
enum Service {
    Kms(Kms),
    Bucket(Bucket),
    Database(Accounts),
    Accounts(Accounts),
}

impl Service {
    fn address(&self) -> IpAddr {
        match self {
            Service::Kms(kms) => kms.address(),
            Service::Bucket(_) => IpAddr::from(bucket::ADDRESS),
            Service::Database(_) => IpAddr::from(postgres::ADDRESS),
            Service::Accounts(_) => IpAddr::from(account_service::ADDRESS),
        }
    }

    async fn serve(self, runtime: Runtime) -> std::io::Result<()> {
        match self {
            Service::Kms(kms) => kms.serve(runtime).await,
            Service::Bucket(bucket) => bucket.serve(runtime).await,
            Service::Database(accounts) => postgres::serve(accounts, runtime).await,
            Service::Accounts(accounts) => account_service::serve(accounts, runtime).await,
        }
    }
}

/// The simulated cluster. Any task of the load may use clones of it.
#[derive(Clone)]
pub struct SimCluster(Arc<ClusterInner>);

struct ClusterInner {
    settings: WorldSettings,
    nodes: Vec<Arc<Node>>,
    names: AddressTable,
    trace: TraceLog,
    tls: Option<Arc<Tls>>,
    kms: Vec<Kms>,
    accounts: Accounts,
    delays: Delays,
    rules: RuleObserver,
    /// The sum of [`SimCluster::jump_clocks`].
    jumps: ClockSkew,
    commands: Mutex<VecDeque<(WorldCommand, oneshot::Sender<()>)>>,
    faults: Mutex<LinkFaults>,
    /// See [`SimCluster::slow_quorums`].
    slow_quorums: Mutex<Vec<Outage>>,
    /// Searches for secrets in all bytes that leave a machine.
    wire: Arc<PlaintextScanner>,
    images: Mutex<BTreeMap<String, Arc<damage::NodeImage>>>,
    /// See [`Cluster::extend_time_limit`].
    extra_time: Mutex<Duration>,
}

enum WorldCommand {
    Crash(Vec<usize>),
    PowerCut(Vec<usize>),
    Start(usize),
    Links,
    /// Adds the hosts of the KMS that these seals name.
    Kms(SealConfig),
    Bucket,
}

pub struct World {
    sim: turmoil::Sim<'static>,
    /// The names of all hosts so far.
    hosts: Vec<Arc<str>>,
    cluster: SimCluster,
}

impl World {
    /// Creates a world and starts its nodes. Fails if the nodes' directories on the real file system or the
    /// certificates cannot be created.
    pub fn new(settings: WorldSettings, trace: TraceLog) -> Result<World, String> {
        let draw = SeededRng::new(settings.seed, "world");
        let nodes: std::io::Result<Vec<_>> =
            (0..settings.sites.node_count()).map(|index| Node::new(index, &draw).map(Arc::new)).collect();
        let nodes = nodes.map_err(|error| error.to_string())?;
        for node in &nodes {
            trace.mask_path(&node.real_root());
        }
        if uses_rocksdb(settings.seed) {
            trace.mask_snapshot_hashes();
        }
        let tls = if settings.stand_in { None } else { Some(Arc::new(create_certificates(&settings, &trace)?)) };
        let (names, orders, faults, images) = Default::default();
        // The toy server has no secrets and uses plain HTTP.
        let marked = if settings.stand_in { Vec::new() } else { vec![secret_marker(settings.seed)] };
        let wire = Arc::new(PlaintextScanner::new(&marked));
        let kms: Vec<Kms> = settings.kms.iter().flat_map(|_| 1..=kms::COUNT).map(Kms::new).collect();
        for (site, stanza) in [(Site::Main, settings.kms), (Site::Dr, settings.dr_kms)] {
            let Some(stanza) = stanza else { continue };
            nodes[settings.sites.nodes(site)].iter().for_each(|node| node.seals.set(stanza));
        }
        let accounts = Accounts::new(settings.seed, trace.clone());
        let (sim, stanzas) = (turmoil_builder(&settings).build(), [settings.kms, settings.dr_kms]);
        let gates = nodes.iter().map(|node| (node.name.clone(), node.gate.clone())).collect();
        let timing = Timing::new(settings.performance_multiplier);
        let delays = Delays::new(settings.seed, settings.delays, timing, gates, trace.clone());
        holdfast_base::runtime::delay::install(delays.clone());
        holdfast_base::runtime::failpoint::reuse_namespace_numbers();
        let rules = RuleObserver::new(trace.clone());
        holdfast_raft::observer::add_observer(rules.clone());
        let inner = ClusterInner {
            rules,
            jumps: ClockSkew::default(),
            nodes,
            names,
            trace,
            tls,
            kms,
            accounts,
            delays,
            commands: orders,
            faults,
            wire,
            images,
            slow_quorums: Mutex::default(),
            extra_time: Mutex::default(),
            settings,
        };
        let hands = SimCluster(Arc::new(inner));
        let mut world = World { sim, hosts: Vec::new(), cluster: hands.clone() };
        holdfast::catalog::register_backends(account_service::BACKENDS);
        for node in hands.nodes() {
            let (hands, own) = (hands.clone(), Arc::clone(node));
            let software = move || run_process(hands.clone(), Arc::clone(&own));
            world.add_host(&node.name, node_address(1, node.index), software);
        }
        stanzas.into_iter().flatten().for_each(|stanza| world.add_kms(stanza));
        if hands.0.settings.accounts {
            world.add_service(DATABASE, Service::Database(hands.0.accounts.clone()));
            world.add_service(SERVICE, Service::Accounts(hands.0.accounts.clone()));
        }
        Ok(world)
    }

    /// Adds a host that runs `software` now and after each restart.
    fn add_host<F>(&mut self, name: &str, address: IpAddr, software: impl Fn() -> F + 'static)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let name = self.register_host(name, address);
        self.sim.host(name.to_string(), move || run_on_host(Arc::clone(&name), software()));
    }

    fn register_host(&mut self, name: &str, address: IpAddr) -> Arc<str> {
        self.cluster.0.names.assign(name, address);
        let name = Arc::from(name);
        self.hosts.push(Arc::clone(&name));
        name
    }

    /// Adds the missing hosts of the KMS that `stanza` names. A host costs time in each step, even if nobody calls it.
    fn add_kms(&mut self, stanza: SealConfig) {
        for (name, kms) in KMS.into_iter().zip(self.cluster.0.kms.clone()) {
            if stanza.uses_kms(kms.number()) && !self.hosts.iter().any(|host| **host == *name) {
                self.add_service(name, Service::Kms(kms));
            }
        }
    }

    fn add_service(&mut self, name: &'static str, service: Service) {
        let hands = self.cluster.clone();
        self.add_host(name, service.address(), move || {
            let seed = hands.0.settings.seed;
            let runtime = hands.build_runtime(name, 0, SimDisk::None, IoGate::default(), seed);
            let serving = service.clone().serve(runtime);
            async move { serving.await.expect("the port of a service is free") }
        });
    }

    pub fn cluster(&self) -> SimCluster {
        self.cluster.clone()
    }

    /// Runs until `load` has ended. Returns a liveness violation if the time limit passes first.
    pub fn run(&mut self, load: impl Future<Output = ()> + Send + 'static) -> Result<(), Violation> {
        let name = self.register_host(LOAD, IpAddr::from([10, 0, 0, 200]));
        self.sim.client(LOAD, run_on_host(name, load));
        loop {
            if self.sim.step().map_err(|error| Violation::crash(error.to_string()))? {
                return Ok(());
            }
            let limit = self.cluster.0.settings.limit
                + *self.cluster.0.extra_time.lock().unwrap_or_else(PoisonError::into_inner);
            if self.sim.elapsed() > limit {
                return Err(Violation::liveness("bounded-run", format!("the run did not end within {limit:?}")));
            }
            // All events of a step have the time of its start, so that the trace is in the order of time.
            self.cluster.0.trace.set_now(self.sim.elapsed());
            self.run_commands();
            self.clean_up_exited();
        }
    }

    fn run_commands(&mut self) {
        loop {
            let order = self.cluster.0.commands.lock().unwrap_or_else(PoisonError::into_inner).pop_front();
            let Some((order, done)) = order else { return };
            match order {
                WorldCommand::Crash(nodes) => {
                    for node in nodes {
                        self.crash(node);
                        self.cluster.0.names.set_refusing(&self.cluster.nodes()[node].name, true);
                    }
                }
                WorldCommand::PowerCut(nodes) => self.power_cut(&nodes),
                WorldCommand::Start(node) => self.start(node),
                WorldCommand::Links => self.apply_link_faults(),
                WorldCommand::Kms(stanza) => self.add_kms(stanza),
                WorldCommand::Bucket if self.hosts.iter().any(|host| **host == *BUCKET) => {}
                WorldCommand::Bucket => self.add_service(BUCKET, Service::Bucket(Bucket::new(self.cluster.seed()))),
            }
            self.record_slow_quorum();
            let _ = done.send(());
        }
    }

    /// Begins or ends an entry of [`SimCluster::slow_quorums`].
    fn record_slow_quorum(&self) {
        let ClusterInner { faults, nodes, settings, slow_quorums, trace, .. } = &*self.cluster.0;
        let faults = faults.lock().unwrap_or_else(PoisonError::into_inner);
        let election_timeout = Timing::new(settings.performance_multiplier).election_min;
        let is_slow = settings.sites.all().map(|site| settings.sites.nodes(site)).any(|site| {
            let running: Vec<usize> =
                site.clone().filter(|node| nodes[*node].status() == ProcessStatus::Running).collect();
            faults.is_quorum_slow(&running, site.len(), election_timeout)
        });
        let (mut periods, now) =
            (slow_quorums.lock().unwrap_or_else(PoisonError::into_inner), trace.now().as_nanos() as u64);
        match periods.last_mut().filter(|last| last.end_ns == u64::MAX) {
            Some(open) if !is_slow => open.end_ns = now,
            None if is_slow => periods.push(Outage { start_ns: now, end_ns: u64::MAX }),
            _ => {}
        }
    }

    /// Removes the tasks and sockets of processes that ended by themselves.
    fn clean_up_exited(&mut self) {
        for node in &self.cluster.0.nodes {
            if node.has_exited() && self.sim.is_host_running(node.name.as_str()) {
                self.sim.crash(node.name.as_str());
                self.cluster.0.names.set_refusing(&node.name, true);
            }
        }
    }

    /// Kills a process. Its tasks end immediately, its sockets close, and its written data stays. Data that was not
    /// synced stays unsynced: a later power cut still loses it, even if the next process runs already.
    fn crash(&mut self, index: usize) {
        let node = Arc::clone(&self.cluster.nodes()[index]);
        self.sim.crash(node.name.as_str());
        node.gate.open();
        node.set_status(ProcessStatus::Down);
        self.cluster.0.trace.event(&node.name, true_health::EVENT, format_args!("{}", Verdict::Absent.name()));
        node.skip_events(&self.cluster.0.trace);
    }

    /// Cuts the power of the machines: they send nothing more, not even the end of a connection, and unsynced data is
    /// lost.
    fn power_cut(&mut self, indexes: &[usize]) {
        let nodes: Vec<_> = indexes.iter().map(|index| Arc::clone(&self.cluster.nodes()[*index])).collect();
        for node in &nodes {
            self.hosts.iter().for_each(|other| self.sim.partition(node.name.as_str(), &**other));
        }
        for node in &nodes {
            self.crash(node.index);
            node.record_power_cut(self.sim.elapsed());
            let draw = SeededRng::new(
                self.cluster.0.settings.seed,
                &format!("power-cut {} {}", node.name, node.start_count()),
            );
            node.disk.power_cut(&mut |bound| draw.number_below(bound));
        }
        self.apply_link_faults();
    }

    fn start(&mut self, index: usize) {
        let node = Arc::clone(&self.cluster.nodes()[index]);
        node.set_status(ProcessStatus::Running);
        node.skip_events(&self.cluster.0.trace);
        self.cluster.0.names.set_refusing(&node.name, false);
        self.sim.bounce(node.name.as_str());
    }

    /// Applies the present faults to all links.
    fn apply_link_faults(&mut self) {
        let ClusterInner { names, faults, nodes, settings, .. } = &*self.cluster.0;
        let LinkFaults { cut, latency_max, loss_millionths } =
            faults.lock().unwrap_or_else(PoisonError::into_inner).clone();
        names.set_cut_links(cut.iter().map(|(a, b)| (nodes[*a].name.clone(), nodes[*b].name.clone())).collect());
        for node in nodes {
            self.hosts.iter().for_each(|other| self.sim.repair(node.name.as_str(), &**other));
        }
        for (from, to) in &cut {
            self.sim.partition_oneway(nodes[*from].name.as_str(), nodes[*to].name.as_str());
        }
        let all: Vec<usize> = (0..nodes.len()).collect();
        for pair @ (a, b) in link_pairs(&all, &all).into_iter().filter(|(a, b)| a < b) {
            let (first, second) = (nodes[a].name.as_str(), nodes[b].name.as_str());
            let latency = latency_max.get(&pair).copied().unwrap_or(settings.latency_max);
            self.sim.set_link_max_message_latency(first, second, latency.max(settings.latency_min()));
            // turmoil loses a message by a short break of the link, whose end would also end a cut in one direction.
            let is_cut = cut.contains(&(a, b)) || cut.contains(&(b, a));
            let loss = if is_cut { 0 } else { loss_millionths.get(&pair).copied().unwrap_or(0) };
            self.sim.set_link_fail_rate(first, second, loss as f64 / 1e6);
        }
    }
}

impl SimCluster {
    pub fn nodes(&self) -> &[Arc<Node>] {
        &self.0.nodes
    }

    pub fn settings(&self) -> &WorldSettings {
        &self.0.settings
    }

    /// Returns the places where traffic contained a marked secret in plain text.
    pub fn plaintext_leaks(&self) -> Vec<String> {
        self.0.wire.leaks()
    }

    /// Returns the accounts of the database and the service.
    pub fn accounts(&self) -> &Accounts {
        &self.0.accounts
    }

    /// Returns the times at which the links of a site were too slow for each of its majorities.
    pub fn slow_quorums(&self) -> Vec<Outage> {
        self.0.slow_quorums.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Lets this time pass at once on all machines. Timers that are running do not notice it.
    pub fn jump_clocks(&self, time: Duration) {
        self.0.trace.event("world", "world", format_args!("all clocks jump by {time:?}"));
        self.0.jumps.move_by_ns(time.as_nanos() as i64);
    }

    /// Returns a runtime for the machine of the load.
    pub fn new_runtime(&self) -> Runtime {
        self.build_runtime(LOAD, 0, SimDisk::None, IoGate::default(), self.0.settings.seed)
    }

    /// Changes the behaviour of one KMS or of all.
    fn set_kms_fault_mode(&self, number: Option<u8>, mood: KmsFaultMode) {
        for (name, kms) in KMS.into_iter().zip(&self.0.kms) {
            if number.is_none_or(|number| kms.number() == number) {
                kms.set_fault_mode(mood);
                self.0.names.set_refusing(name, mood == KmsFaultMode::Down);
            }
        }
    }

    async fn degrade_links(&self, nodes: &[usize], loss_millionths: u64, latency_max: Option<Duration>) {
        let all: Vec<usize> = (0..self.0.nodes.len()).collect();
        self.change_links(|links| {
            for (a, b) in link_pairs(nodes, &all) {
                let pair = (a.min(b), a.max(b));
                links.loss_millionths.insert(pair, loss_millionths);
                match latency_max {
                    Some(latency) => links.latency_max.insert(pair, latency),
                    None => links.latency_max.remove(&pair),
                };
            }
        })
        .await;
    }

    async fn change_links(&self, change: impl FnOnce(&mut LinkFaults)) {
        change(&mut self.0.faults.lock().unwrap_or_else(PoisonError::into_inner));
        self.queue_command(WorldCommand::Links).await;
    }

    async fn stop_process(&self, index: usize) {
        let (node, end) = (&self.0.nodes[index], tokio::time::Instant::now() + STOP_TIMEOUT);
        while node.status() == ProcessStatus::Running && tokio::time::Instant::now() < end {
            // The signal is repeated for a process that still starts. A stored one could reach the next process.
            node.sigterm.notify_waiters();
            tokio::time::sleep(LONG_STEP).await;
        }
        self.queue_command(WorldCommand::Crash(vec![index])).await;
    }

    async fn queue_command(&self, order: WorldCommand) {
        let (done, carried_out) = oneshot::channel();
        self.0.commands.lock().unwrap_or_else(PoisonError::into_inner).push_back((order, done));
        let _ = carried_out.await;
    }

    fn build_runtime(&self, name: &str, start: u64, disk: SimDisk<'_>, gate: IoGate, seed: u64) -> Runtime {
        let trace = self.0.trace.for_node(name);
        let draw = |what: &str| SeededRng::new(seed, &format!("{what} {name} {start}"));
        let clock = match &disk {
            SimDisk::None => SimClock::new(self.0.trace.clone(), ClockSkew::default(), Duration::ZERO),
            SimDisk::Of(node) => node.clock(self.0.trace.clone()),
        };
        let disk = match disk {
            SimDisk::None => MemDisk::new().disk(),
            SimDisk::Of(node) => {
                let faults = node.faults.clone();
                let all = FaultDisk::new(node.disk.disk(), faults, draw("disk"), gate.clone(), trace.clone());
                all.with_second_disk(AUDIT, node.audit_faults.clone()).with_journal(JOURNAL, draw("journal")).disk()
            }
        };
        let node = self.0.nodes.iter().find(|node| node.name == name);
        let names = self.0.names.clone();
        let (collector, outage) =
            node.map(|node| (node.collector.clone(), node.faults.outage.clone())).unwrap_or_default();
        let (host, wire) = (name.to_string(), Arc::clone(&self.0.wire));
        let net = SimNetwork { host, names, gate: gate.clone(), collector, outage, trace: trace.clone(), wire };
        Runtime {
            net: Network::new(net),
            programs: Default::default(),
            disk,
            clock: Clock::new(clock.with_jumps(self.0.jumps.clone())),
            entropy: Entropy::seeded(stream_seed(seed, &format!("entropy {name} {start}"))),
            offload: Offload::new(SimOffload::new(draw("offload"), gate)),
            trace,
            limits: self.0.settings.limits.unwrap_or_else(|| limits::draw_limits(seed, name)),
        }
    }
}

impl Cluster for SimCluster {
    fn seed(&self) -> u64 {
        self.0.settings.seed
    }

    fn size(&self) -> usize {
        self.0.nodes.len()
    }

    fn sites(&self) -> SiteLayout {
        self.0.settings.sites
    }

    fn trace(&self) -> &TraceLog {
        &self.0.trace
    }

    fn new_client(&self) -> HttpClient {
        HttpClient::new(self.new_runtime(), self.0.tls.as_ref().map(|tls| Arc::clone(&tls.client)))
    }

    fn address(&self, node: usize) -> IpAddr {
        self.0.names.address(&self.0.nodes[node].name)
    }

    fn status(&self, node: usize) -> ProcessStatus {
        self.0.nodes[node].status()
    }

    fn is_paused(&self, node: usize) -> bool {
        self.0.nodes[node].gate.is_closed()
    }

    fn has_disk_fault(&self, node: usize) -> bool {
        self.0.nodes[node].faults.has_fault()
    }

    fn can_rot(&self, node: usize, path: &str) -> bool {
        damage::can_flip_bits(&self.0.nodes[node].storage(), path)
    }

    fn is_degraded(&self) -> bool {
        let faults = self.0.faults.lock().unwrap_or_else(PoisonError::into_inner);
        let has_slow_link = !faults.latency_max.is_empty() || !faults.loss_millionths.is_empty();
        has_slow_link || self.0.nodes.iter().any(|node| node.faults.has_fault() || node.faults.outage.lasts())
    }

    fn has_met_failure(&self, node: usize) -> bool {
        self.0.nodes[node].faults.outage.was_hit()
    }

    fn file_content(&self, node: usize, path: &std::path::Path) -> Option<Vec<u8>> {
        self.0.nodes[node].storage().disk.bytes(path)
    }

    fn snapshot_files(&self, node: usize) -> Vec<std::path::PathBuf> {
        self.0.nodes[node].storage().disk.paths().into_iter().filter(|path| path.starts_with(BACKUP)).collect()
    }

    fn scan_scratch_files(&self) {
        for node in &self.0.nodes {
            node.for_each_file(&mut |path, bytes| {
                if path.contains("scratch/") {
                    self.0.wire.scan(&format!("the scratch state of {}", node.name), bytes);
                }
            });
        }
    }

    fn refuses_to_join(&self, node: usize) -> bool {
        self.0.nodes[node].has_event(&self.0.trace, "refuse")
    }

    fn accounts(&self) -> Option<&Accounts> {
        self.0.settings.accounts.then_some(&self.0.accounts)
    }

    fn extend_time_limit(&self, by: Duration) {
        *self.0.extra_time.lock().unwrap_or_else(PoisonError::into_inner) += by;
    }

    fn delays(&self) -> Option<&Delays> {
        Some(&self.0.delays)
    }

    fn apply_change(&self, change: ClusterChange) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            let nodes = self.nodes();
            let failed = |error: std::io::Error| format!("damage: {error}");
            if change.may_begin_second_history() {
                self.0.rules.allow_second_history();
            }
            match change {
                ClusterChange::Crash(nodes) => self.queue_command(WorldCommand::Crash(nodes)).await,
                ClusterChange::PowerCut(nodes) => self.queue_command(WorldCommand::PowerCut(nodes)).await,
                ClusterChange::Stop(node) => self.stop_process(node).await,
                ClusterChange::Start(node) => self.queue_command(WorldCommand::Start(node)).await,
                ClusterChange::Pause(paused) => paused.iter().for_each(|node| nodes[*node].gate.close()),
                ClusterChange::Resume(paused) => paused.iter().for_each(|node| nodes[*node].gate.open()),
                ClusterChange::Cut { from, to } => {
                    self.change_links(|links| links.cut.extend(link_pairs(&from, &to))).await
                }
                ClusterChange::Reset { from, to, rejects } => {
                    for (a, b) in link_pairs(&from, &to) {
                        self.0.names.reset_connections(&nodes[a].name, &nodes[b].name, rejects);
                    }
                }
                ClusterChange::BlockPort(blocked) => {
                    blocked.iter().for_each(|node| self.0.names.port_gate(&nodes[*node].name, CLUSTER_PORT).close())
                }
                ClusterChange::HealLinks => {
                    self.0.names.open_firewalls();
                    self.change_links(|links| *links = LinkFaults::default()).await
                }
                ClusterChange::Routes(routes) => self.0.names.set_routes(routes),
                ClusterChange::Degrade { nodes, loss_millionths, latency_max } => {
                    self.degrade_links(&nodes, loss_millionths, latency_max).await;
                }
                ClusterChange::Disk(node, fault) => nodes[node].inject_disk_fault(&fault),
                ClusterChange::Break(_, dependency, _) if !dependency.is_simulated() => {
                    return Err(format!("only real processes have `{}`: use `holdfast-chaos`", dependency.name));
                }
                ClusterChange::Break(node, dependency, failure) => {
                    nodes[node].break_dependency(dependency.place, failure).await.map_err(failed)?
                }
                ClusterChange::Repair(node) => nodes[node].faults.outage.end(),
                ClusterChange::AddConsul => {
                    nodes.iter().for_each(|node| node.has_consul.store(true, Ordering::Relaxed))
                }
                ClusterChange::HealDisk(node) => nodes[node].faults.heal(),
                ClusterChange::Audit(node, AuditFault::None) => nodes[node].heal_audit(),
                ClusterChange::Audit(node, AuditFault::FullDisk) => {
                    nodes[node].audit_faults.change(|faults| faults.full = true)
                }
                ClusterChange::Audit(node, AuditFault::DeafCollector) => nodes[node].collector.gate.close(),
                ClusterChange::Rot(node, path, draw) => {
                    let place = damage::flip_bits(&nodes[node].storage(), &path, &draw).map_err(failed)?;
                    self.0.trace.event("world", "world", format_args!("rotten {} {place}", nodes[node].name));
                }
                ClusterChange::Wipe(node) => {
                    nodes[node].collect_journal();
                    damage::wipe(&nodes[node].storage()).await.map_err(failed)?
                }
                ClusterChange::Image(node, name) => {
                    let copy = damage::take_image(&nodes[node].storage()).map_err(failed)?;
                    self.0.images.lock().unwrap_or_else(PoisonError::into_inner).insert(name, Arc::new(copy));
                }
                ClusterChange::RestoreImage(node, name) => {
                    let copy = self.0.images.lock().unwrap_or_else(PoisonError::into_inner).get(&name).cloned();
                    let copy = copy.ok_or_else(|| format!("there is no image with the name `{name}`"))?;
                    damage::restore_image(&nodes[node].storage(), &copy).await.map_err(failed)?;
                }
                ClusterChange::Readdress(node, generation) => {
                    self.0.names.assign(&nodes[node].name, node_address(generation, node));
                }
                ClusterChange::Upgrade(node) => nodes[node].upgrade(),
                ClusterChange::Rehearse(node, snapshot) => {
                    damage::prepare_rehearsal(&nodes[node].storage(), snapshot).await.map_err(failed)?
                }
                ClusterChange::Restore(node, snapshot, is_alone) => {
                    damage::prepare_restore(&nodes[node].storage(), snapshot, is_alone).await.map_err(failed)?
                }
                ClusterChange::SetTargets(node, has_targets) => {
                    damage::set_targets(&nodes[node].storage(), has_targets).await.map_err(failed)?
                }
                ClusterChange::AddBucket => self.queue_command(WorldCommand::Bucket).await,
                ClusterChange::Recover(node) => {
                    damage::write_peers_file(&nodes[node].storage()).await.map_err(failed)?
                }
                ClusterChange::Kms { number, mood } => self.set_kms_fault_mode(number, mood),
                ClusterChange::Configure(node, stanza) => {
                    self.queue_command(WorldCommand::Kms(stanza)).await;
                    nodes[node].seals.set(stanza);
                }
                ClusterChange::Reload(node) => nodes[node].seals.send_sighup(),
                ClusterChange::Services(mood) => {
                    self.0.accounts.set_fault_mode(mood);
                    for service in [DATABASE, SERVICE] {
                        self.0.names.set_refusing(service, mood == ServiceFaultMode::Down);
                    }
                }
                ClusterChange::MoveClock { node, ns } => nodes[node].move_clock(ns),
            }
            Ok(())
        })
    }
}

enum SimDisk<'a> {
    None,
    Of(&'a Node),
}

/// Runs `software` as an ordinary task of the present host. At a crash, turmoil drops its own task outside of the
/// host's runtime, where destructors would read the real clock and could not spawn tasks.
async fn run_on_host(name: Arc<str>, software: impl Future<Output = ()> + Send + 'static) -> turmoil::Result {
    server_log::set_current_host(&name);
    Ok(tokio::spawn(software).await?)
}

/// Runs one process of `node` from its start until it is killed.
async fn run_process(hands: SimCluster, node: Arc<Node>) {
    let before = node.real_dir();
    let start = node.count_start();
    // RocksDB stays open in the simulator's process after its node was killed, and keeps its lock. So the next process
    // gets a copy of the files.
    damage::copy_tree(&before, &node.real_dir()).expect("RocksDB's files can be copied");
    let seed = hands.0.settings.seed;
    let runtime = hands.build_runtime(&node.name, start, SimDisk::Of(&node), node.gate.clone(), seed);
    let trace = runtime.trace.clone();
    trace.event("node", format_args!("start {start}"));
    let sizes = SeededRng::new(seed, "sizes");
    let (segment_bytes, checkpoint_log_bytes) = (1 << (15 + sizes.number_below(5)), 1 << (13 + sizes.number_below(6)));
    let own_site = hands.sites().nodes(hands.sites().site_of(node.index));
    let has_targets = !node.disk.paths().iter().any(|path| path.as_os_str() == damage::NO_TARGETS_FILE);
    let spec = host::ProcessSpec {
        label: node.name.clone(),
        address: hands.address(node.index),
        others: own_site.filter(|i| *i != node.index && has_targets).map(|i| hands.address(i)).collect(),
        disk: node.disk.disk(),
        tls: hands.0.tls.clone(),
        audit: hands.0.settings.audit.clone(),
        has_consul: node.has_consul.load(Ordering::Relaxed),
        has_plugin: hands.0.settings.has_plugin,
        performance_multiplier: hands.0.settings.performance_multiplier,
        seals: node.seals.clone(),
        sigterm: Arc::clone(&node.sigterm),
        gate: node.gate.clone(),
        // The server refuses a configuration that expects other nodes and names none.
        self_init: hands.0.settings.self_init.map(|expected| if has_targets { expected } else { 1 }),
        restore: node.disk.paths().into_iter().find(|path| path.as_os_str() == RESTORE_FILE),
        rocks: uses_rocksdb(seed).then(|| node.real_dir()),
        segment_bytes,
        checkpoint_log_bytes: hands.0.settings.log_kept.unwrap_or(checkpoint_log_bytes),
        max_cluster_version: match hands.0.settings.old_release {
            true => hands.0.settings.old_version + u32::from(node.is_upgraded()),
            false => KNOWN,
        },
    };
    let raft_seed = SeededRng::new(seed, &format!("raft {} {start}", node.name)).next_u64();
    let said = match raft_rt::with_seed(raft_seed, host::run(spec, runtime)).await {
        Ok(()) => "stopped".to_string(),
        Err(error) => error,
    };
    trace.event("node", format_args!("exit {said}"));
    node.set_status(ProcessStatus::Exited(said));
    // The step loop ends the rest of the process. If this future returned, it would freeze the process instead.
    std::future::pending().await
}

/// Creates certificates for all addresses that the nodes may get.
fn create_certificates(settings: &WorldSettings, trace: &TraceLog) -> Result<Tls, String> {
    let addresses = all_addresses(settings.sites.node_count());
    let clock = Clock::new(SimClock::new(trace.clone(), ClockSkew::default(), Duration::ZERO));
    Tls::new(settings.seed, &addresses, clock)
}

fn turmoil_builder(settings: &WorldSettings) -> turmoil::Builder {
    let mut builder = turmoil::Builder::new();
    builder
        .rng_seed(SeededRng::new(settings.seed, "turmoil").next_u64())
        .enable_random_order()
        .epoch(UNIX_EPOCH + Duration::from_nanos(EPOCH.0 as u64))
        .tick_duration(settings.step_duration())
        // `World::run` checks the limit, which may grow.
        .simulation_duration(Duration::MAX)
        .min_message_latency(settings.latency_min())
        .max_message_latency(settings.latency_max)
        // turmoil panics when more connections than this wait for a listener, as they do at a suspended process.
        .tcp_capacity(65536)
        // turmoil never frees the port of a connect that failed.
        .ephemeral_ports(10_000..=u16::MAX);
    builder
}

/// Whether the nodes of this seed keep their state in RocksDB. Those of other seeds, and of a build without RocksDB,
/// keep it in memory.
fn uses_rocksdb(seed: u64) -> bool {
    cfg!(feature = "rocksdb") && seed.is_multiple_of(ROCKS_SHARE)
}

/// RocksDB is used for one of this number of seeds.
const ROCKS_SHARE: u64 = 8;
/// Host of the clients and the driver.
const LOAD: &str = "load";
const KMS: [&str; kms::COUNT as usize] = ["kms-1", "kms-2"];
const BUCKET: &str = "bucket";
const DATABASE: &str = "database";
const SERVICE: &str = "service";
/// Duration of a step, which is the resolution of tokio's timers.
const STEP: Duration = Duration::from_millis(1);
/// Longest step of a long scenario.
const LONG_STEP: Duration = Duration::from_millis(4);
/// A scenario is long if its `limit` is above this time, which is the default.
const LONG_SCENARIO: Duration = Duration::from_secs(180);

#[cfg(test)]
pub(super) mod tests;
