//! Runs a scenario: the set-up, the steps, and the finale, in which all faults end and the cluster must serve again.

mod advice;
mod api;
mod dependencies;
mod divergence;
mod final_checks;
mod free;
mod loaded_snapshots;
mod log_archive;
mod mistakes;
mod outages;
mod promises;
mod races;
mod recovery;
mod rekey;
mod relatives;
mod replication;
mod root_token;
mod seals;
mod secondary;
mod selector;
mod self_init;
mod snapshots;
mod statuses;
mod steps;
mod undo;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::task::JoinHandle;

pub use api::InitKeys;
pub use outages::EXPECTED_OUTAGE;

use crate::base::outcome::{FailedStep, Violation};
use crate::base::rng::SeededRng;
use crate::base::sites::Site;
use crate::base::trace::STEP_EVENT;
use crate::check::plaintext::secret_marker;
use crate::cluster::http::HttpClient;
use crate::cluster::{ClusterHandle, ProcessStatus, node_name};
use crate::fault::damage_budget::DamageBudget;
use crate::history::access::AccessOp;
use crate::history::approvals::ApprovalRound;
use crate::history::events::EventHistory;
use crate::history::kv::KvOp;
use crate::history::leases::LeaseRecord;
use crate::history::objects::ObjectRound;
use crate::scenario::{Scenario, Step};
use crate::workload::access::AccessWorkload;
use crate::workload::approvals::ApprovalWorkload;
use crate::workload::events::EventWorkload;
use crate::workload::kv::KvWorkload;
use crate::workload::leases::LeaseWorkload;
use crate::workload::objects::ObjectWorkload;
use crate::workload::plugins::PluginWorkload;
use crate::workload::probe::WriteProbe;
use crate::workload::throttle;

/// Results of the driver. Clones share them.
#[derive(Clone, Default)]
pub struct DriverReport(Arc<Mutex<RunHistory>>);

/// History of a run.
#[derive(Default)]
pub struct RunHistory {
    /// Violations that the driver itself found.
    pub violations: Vec<Violation>,
    /// The clients' calls for secrets.
    pub ops: Vec<KvOp>,
    /// The clients' calls for tokens, policies, mounts and wrapped answers.
    pub access_ops: Vec<AccessOp>,
    /// The clients' calls for objects.
    pub rounds: Vec<ObjectRound>,
    /// Accounts that clients got with a lease.
    pub leases: Vec<LeaseRecord>,
    pub subscribers: EventHistory,
    pub approvals: Vec<ApprovalRound>,
    /// Texts that no file, log or traffic may contain: unseal shares, the root token, and the mark of all values.
    pub secrets: Vec<String>,
}

impl DriverReport {
    /// Returns the results and leaves empty ones.
    pub fn take(&self) -> RunHistory {
        std::mem::take(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn set_history(&self, seen: RunHistory) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = seen;
    }
}

pub struct Driver {
    cluster: ClusterHandle,
    scenario: Scenario,
    draw: SeededRng,
    http: HttpClient,
    /// The keys of `main`. A secondary has them too.
    keys: InitKeys,
    operator: replication::ReplicationState,
    kv: KvWorkload,
    access: Option<AccessWorkload>,
    lease_workload: Option<LeaseWorkload>,
    objects: Option<ObjectWorkload>,
    subscribers: Option<EventWorkload>,
    requesters: Option<ApprovalWorkload>,
    plugin_clients: Option<PluginWorkload>,
    probe: Option<WriteProbe>,
    dependencies: dependencies::DependencyState,
    clients: Vec<JoinHandle<()>>,
    bound: BTreeMap<String, Vec<usize>>,
    /// The node of each copied disk, and the time of the copy.
    images: BTreeMap<String, (usize, Duration)>,
    snapshots: BTreeMap<String, bytes::Bytes>,
    /// The keys at the time of each snapshot. They unseal a new cluster that starts from it.
    snapshot_keys: BTreeMap<String, InitKeys>,
    /// The keys of the nodes that run a copy or a rehearsal.
    copy_keys: BTreeMap<usize, InitKeys>,
    /// The automatic snapshots of lost clusters, each with the node that sees it.
    foreign_backups: Vec<(usize, std::path::PathBuf)>,
    archive: log_archive::ArchiveHistory,
    damage_budget: DamageBudget,
    abandoned: BTreeSet<usize>,
    /// Nodes that reported that they were removed. Wiping their disk does not harm the cluster.
    removed: BTreeSet<usize>,
    /// Nodes that may end by themselves, because their disk failed or was damaged.
    excused: BTreeSet<usize>,
    addresses: u8,
    /// Whether a step has cut or degraded a link between nodes since the last `heal-links`.
    has_link_faults: bool,
    /// Whether `generate-root` has left a token that the loads do not know.
    has_generated_root: bool,
    /// The last `delete-by-mistake`, until its `finish-recovery`.
    accident: Option<loaded_snapshots::Accident>,
    /// Whether that step has run. It leaves tokens, and a mount to delete.
    has_had_accident: bool,
    /// Time of the first `try-restore` that no `restore-snapshot` has followed. Any later write may be lost.
    restore_began: Option<Duration>,
    /// The time of the trace at which the present step began.
    step_began: Duration,
    /// Sum of the `wait` steps so far.
    waited: Duration,
    violations: Vec<Violation>,
}

/// Time before a step in which the clients make all their calls again.
const RESUMING: Range<Duration> = Duration::from_millis(100)..Duration::from_millis(600);

/// Result of a step. The error ends the run.
type StepResult = Result<(), Violation>;

impl Driver {
    pub fn new(hands: ClusterHandle, scenario: Scenario) -> Driver {
        let seed = hands.seed();
        let kv = KvWorkload::new(hands.clone(), scenario.load.clone(), "");
        Driver {
            draw: SeededRng::new(seed, "driver"),
            http: hands.new_client(),
            damage_budget: DamageBudget::new(scenario.sites),
            archive: log_archive::ArchiveHistory::default(),
            addresses: 1,
            has_link_faults: false,
            has_generated_root: false,
            accident: None,
            has_had_accident: false,
            restore_began: None,
            step_began: Duration::ZERO,
            waited: Duration::ZERO,
            cluster: hands,
            scenario,
            kv,
            access: None,
            lease_workload: None,
            objects: None,
            subscribers: None,
            requesters: None,
            plugin_clients: None,
            probe: None,
            dependencies: dependencies::DependencyState::default(),
            keys: InitKeys::default(),
            operator: replication::ReplicationState::default(),
            clients: Vec::new(),
            bound: BTreeMap::new(),
            images: BTreeMap::new(),
            snapshots: BTreeMap::new(),
            snapshot_keys: BTreeMap::new(),
            copy_keys: BTreeMap::new(),
            foreign_backups: Vec::new(),
            abandoned: BTreeSet::new(),
            removed: BTreeSet::new(),
            excused: BTreeSet::new(),
            violations: Vec::new(),
        }
    }

    /// Runs the scenario from the set-up to the finale, and writes the results into `report`.
    pub async fn run(mut self, report: DriverReport) {
        if let Err(violation) = self.run_phases().await {
            self.violations.push(violation);
        }
        self.kv.stop();
        let acts = self.access.as_ref().map(AccessWorkload::ops).unwrap_or_default();
        let loans = self.lease_workload.as_ref().map(LeaseWorkload::lease_records).unwrap_or_default();
        let rounds = self.objects.as_ref().map(ObjectWorkload::rounds).unwrap_or_default();
        let InitKeys { shares, invalid_shares: void, token } = self.keys;
        let secrets = [shares, void, vec![token, secret_marker(self.cluster.seed())], self.operator.secrets].concat();
        report.set_history(RunHistory {
            violations: self.violations,
            ops: self.kv.history().ops(),
            access_ops: acts,
            rounds,
            leases: loans,
            approvals: self.requesters.map(|load| load.history().clone()).unwrap_or_default(),
            subscribers: self.subscribers.map(|load| load.history().clone()).unwrap_or_default(),
            secrets,
        });
    }

    async fn run_phases(&mut self) -> StepResult {
        if self.scenario.self_init.is_some() {
            self.keys.token = crate::config::self_init::TOKEN.to_string();
        }
        if !self.scenario.bare {
            self.set_up().await?;
        }
        let steps = self.scenario.steps.clone();
        if let Some(delays) = self.cluster.delays() {
            delays.begin_stalls();
        }
        self.run_steps(&steps).await?;
        self.probe = None;
        if let Some(delays) = self.cluster.delays() {
            delays.end_stalls().await;
        }
        self.step_began = self.cluster.trace().now();
        self.run_final_checks().await
    }

    /// Initialises and unseals the cluster, mounts KV and starts the load, unless the scenario has steps for this.
    async fn set_up(&mut self) -> StepResult {
        let failed = |what: String| Violation::liveness("serves-again", format!("set-up: {what}"));
        self.bootstrap_site(Site::Main).await.map_err(failed)?;
        self.mount_kv().await.map_err(failed)?;
        self.wait_until_all_nodes_serve(Duration::from_secs(20)).await.map_err(failed)?;
        self.wait_voters(Site::Main, Duration::from_secs(20)).await.map_err(failed)?;
        for site in self.scenario.sites.all().skip(1) {
            self.bootstrap_site(site).await.map_err(failed)?;
            self.wait_voters(site, Duration::from_secs(20)).await.map_err(failed)?;
        }
        self.start_load().await
    }

    /// Initialises and unseals the cluster of a site.
    async fn bootstrap_site(&mut self, site: Site) -> Result<(), String> {
        let nodes = self.scenario.sites.nodes(site);
        self.init(site).await?;
        self.unseal(nodes.start, Duration::from_secs(20)).await?;
        self.wait_active_at(site, Duration::from_secs(20)).await?;
        for node in nodes.skip(1) {
            self.unseal(node, Duration::from_secs(20)).await?;
        }
        Ok(())
    }

    async fn start_load(&mut self) -> StepResult {
        self.kv = KvWorkload::new(self.cluster.clone(), self.scenario.load.clone(), &self.keys.token);
        self.clients = self.kv.start();
        let first = self.scenario.sites.nodes(self.cluster.primary()).start;
        if let Some(shape) = self.scenario.access.clone() {
            let access = AccessWorkload::new(self.cluster.clone(), shape, &self.keys.token);
            let failed = |what: String| Violation::liveness("serves-again", format!("set-up: {what}"));
            access.set_up(&self.http, first).await.map_err(failed)?;
            self.clients.extend(access.start());
            self.access = Some(access);
        }
        if let Some(shape) = self.scenario.leases.clone() {
            let accounts = self.cluster.accounts().cloned();
            let accounts =
                accounts.ok_or_else(|| Violation::harness("this cluster has no service that hands out accounts"))?;
            let lending = LeaseWorkload::new(self.cluster.clone(), accounts, shape, &self.keys.token);
            let failed = |what: String| Violation::liveness("serves-again", format!("set-up: {what}"));
            lending.set_up(&self.http, first).await.map_err(failed)?;
            self.clients.extend(lending.start());
            self.lease_workload = Some(lending);
        }
        let (shape, has_kms) = (self.scenario.objects.clone(), self.has_kms());
        self.objects = shape.map(|shape| ObjectWorkload::new(self.cluster.clone(), shape, &self.keys.token, has_kms));
        self.clients.extend(self.objects.iter().flat_map(ObjectWorkload::start));
        let shape = Some(self.scenario.load.events.clone()).filter(|shape| shape.subscribers + shape.agents > 0);
        self.subscribers = shape.map(|shape| EventWorkload::new(self.cluster.clone(), shape, &self.keys.token));
        self.clients.extend(self.subscribers.iter().flat_map(EventWorkload::start));
        let count = Some(self.scenario.load.requesters).filter(|count| *count > 0);
        self.requesters = count.map(|count| ApprovalWorkload::new(self.cluster.clone(), count, &self.keys.token));
        self.clients.extend(self.requesters.iter().flat_map(ApprovalWorkload::start));
        let count = Some(self.scenario.load.plugin_clients).filter(|count| *count > 0);
        self.plugin_clients = count.map(|count| PluginWorkload::new(self.cluster.clone(), count, &self.keys.token));
        self.clients.extend(self.plugin_clients.iter().flat_map(PluginWorkload::start));
        Ok(())
    }

    async fn stop_load(&mut self) {
        self.kv.stop();
        self.access.iter().for_each(AccessWorkload::stop);
        self.lease_workload.iter().for_each(LeaseWorkload::stop);
        self.objects.iter().for_each(ObjectWorkload::stop);
        self.subscribers.iter().for_each(EventWorkload::stop);
        self.requesters.iter().for_each(ApprovalWorkload::stop);
        self.plugin_clients.iter().for_each(PluginWorkload::stop);
        for client in std::mem::take(&mut self.clients) {
            if let Err(error) = client.await {
                self.violations.push(Violation::harness(format!("a client failed: {error}")));
            }
        }
    }

    async fn run_steps(&mut self, steps: &[Step]) -> StepResult {
        for step in steps {
            if !self.clients.is_empty() && throttle::idle_time(&self.cluster).is_some() {
                // The step must find the clients in the middle of their calls.
                self.cluster.trace().reset_idle_time();
                tokio::time::sleep(self.draw.duration(&RESUMING)).await;
            }
            self.cluster.trace_event(format_args!("{STEP_EVENT}{} {}", step.line, step.summary));
            self.step_began = self.cluster.trace().now();
            let earlier = self.violations.len();
            let mut result = Box::pin(self.run_step(step)).await;
            let failed = FailedStep { line: step.line, time: self.cluster.trace().now() };
            for violation in self.violations.iter_mut().skip(earlier).chain(result.as_mut().err()) {
                // A step within this one is the more exact place.
                violation.step.get_or_insert(failed);
            }
            result?;
            self.report_unexpected_exits();
        }
        Ok(())
    }

    /// Reports processes that ended by themselves although their disk had no fault.
    fn report_unexpected_exits(&mut self) {
        for node in 0..self.cluster.size() {
            let ProcessStatus::Exited(said) = self.cluster.status(node) else { continue };
            if self.excused.insert(node) {
                let what = format!("{} ended by itself: {said}", node_name(node));
                // The disk was not damaged, so the node itself lost data that it had reported as durable.
                let lost = said.contains("damaged") && !self.damage_budget.is_damaged(node);
                self.violations.push(match lost {
                    true => Violation::safety("honest-recovery", what),
                    false => Violation::liveness("serves-again", what),
                });
            }
        }
    }
}
