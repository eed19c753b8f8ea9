//! Runs a scenario: the set-up, the steps, and the finale, in which all faults end and the cluster must serve again.

mod api;
mod final_checks;
mod free;
mod races;
mod rekey;
mod replication;
mod root_token;
mod seals;
mod secondary;
mod snapshots;
mod statuses;
mod steps;
mod selector;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::task::JoinHandle;

pub use api::Keys;

use crate::check::plaintext::mark;
use crate::cluster::{Hands, Status, name_of};
use crate::rng::Draw;
use crate::fault::damage_budget::Atlas;
use crate::outcome::Violation;
use crate::scenario::{Scenario, Step};
use crate::sites::Site;
use crate::workload::access::Access;
use crate::workload::access_history::Act;
use crate::workload::throttle;
use crate::workload::history::Op;
use crate::workload::http::Http;
use crate::workload::kv::Kv;
use crate::workload::leases::Lending;
use crate::workload::lease_history::Loan;
use crate::workload::objects::Objects;
use crate::workload::object_history::Round;

/// Results of the driver. Clones share them.
#[derive(Clone, Default)]
pub struct Report(Arc<Mutex<Seen>>);

/// History of a run.
#[derive(Default)]
pub struct Seen {
    /// Violations that the driver itself found.
    pub violations: Vec<Violation>,
    /// The clients' calls for secrets.
    pub ops: Vec<Op>,
    /// The clients' calls for tokens, policies, mounts and wrapped answers.
    pub acts: Vec<Act>,
    /// The clients' calls for objects.
    pub rounds: Vec<Round>,
    /// Accounts that clients got with a lease.
    pub loans: Vec<Loan>,
    /// Texts that no file, log or traffic may contain: unseal shares, the root token, and the mark of all values.
    pub secrets: Vec<String>,
}

impl Report {
    /// Returns the results and leaves empty ones.
    pub fn take(&self) -> Seen {
        std::mem::take(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn put(&self, seen: Seen) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = seen;
    }
}

pub struct Driver {
    hands: Hands,
    scenario: Scenario,
    draw: Draw,
    http: Http,
    /// The keys of `main`. A secondary has them too.
    keys: Keys,
    operator: replication::Operator,
    kv: Kv,
    access: Option<Access>,
    lending: Option<Lending>,
    objects: Option<Objects>,
    clients: Vec<JoinHandle<()>>,
    bound: BTreeMap<String, Vec<usize>>,
    /// The node of each copied disk.
    images: BTreeMap<String, usize>,
    snapshots: BTreeMap<String, bytes::Bytes>,
    atlas: Atlas,
    abandoned: BTreeSet<usize>,
    /// Nodes that reported that they were removed. Wiping their disk does not harm the cluster.
    removed: BTreeSet<usize>,
    /// Nodes that may end by themselves, because their disk failed or was damaged.
    excused: BTreeSet<usize>,
    addresses: u8,
    /// The time of the trace at which the present step began.
    step_began: Duration,
    violations: Vec<Violation>,
}

/// Time before a step in which the clients make all their calls again.
const RESUMING: Range<Duration> = Duration::from_millis(100)..Duration::from_millis(600);

/// Result of a step. The error ends the run.
type Carried = Result<(), Violation>;

impl Driver {
    pub fn new(hands: Hands, scenario: Scenario) -> Driver {
        let seed = hands.seed();
        let kv = Kv::new(hands.clone(), scenario.load.clone(), "");
        Driver {
            draw: Draw::new(seed, "driver"),
            http: hands.http(),
            atlas: Atlas::new(scenario.sites),
            addresses: 1,
            step_began: Duration::ZERO,
            hands,
            scenario,
            kv,
            access: None,
            lending: None,
            objects: None,
            keys: Keys::default(),
            operator: replication::Operator::default(),
            clients: Vec::new(),
            bound: BTreeMap::new(),
            images: BTreeMap::new(),
            snapshots: BTreeMap::new(),
            abandoned: BTreeSet::new(),
            removed: BTreeSet::new(),
            excused: BTreeSet::new(),
            violations: Vec::new(),
        }
    }

    /// Runs the scenario from the set-up to the finale, and writes the results into `report`.
    pub async fn run(mut self, report: Report) {
        if let Err(violation) = self.all().await {
            self.violations.push(violation);
        }
        self.kv.stop();
        let acts = self.access.as_ref().map(Access::acts).unwrap_or_default();
        let loans = self.lending.as_ref().map(Lending::loans).unwrap_or_default();
        let rounds = self.objects.as_ref().map(Objects::rounds).unwrap_or_default();
        let Keys { shares, void, token } = self.keys;
        let secrets = [shares, void, vec![token, mark(self.hands.seed())], self.operator.secrets].concat();
        report.put(Seen { violations: self.violations, ops: self.kv.history().ops(), acts, rounds, loans, secrets });
    }

    async fn all(&mut self) -> Carried {
        if !self.scenario.bare {
            self.set_up().await?;
        }
        let steps = self.scenario.steps.clone();
        if let Some(delays) = self.hands.delays() {
            delays.begin_stalls();
        }
        self.steps(&steps).await?;
        if let Some(delays) = self.hands.delays() {
            delays.end_stalls().await;
        }
        self.step_began = self.hands.trace().now();
        self.finale().await
    }

    /// Initialises and unseals the cluster, mounts KV and starts the load, unless the scenario has steps for this.
    async fn set_up(&mut self) -> Carried {
        let failed = |what: String| Violation::liveness("serves-again", format!("set-up: {what}"));
        self.found(Site::Main).await.map_err(failed)?;
        self.mount().await.map_err(failed)?;
        self.wait_all_serve(Duration::from_secs(20)).await.map_err(failed)?;
        self.wait_voters(Site::Main, Duration::from_secs(20)).await.map_err(failed)?;
        for site in self.scenario.sites.all().skip(1) {
            self.found(site).await.map_err(failed)?;
            self.wait_voters(site, Duration::from_secs(20)).await.map_err(failed)?;
        }
        self.start_load().await
    }

    /// Initialises and unseals the cluster of a site.
    async fn found(&mut self, site: Site) -> Result<(), String> {
        let nodes = self.scenario.sites.nodes(site);
        self.init(site).await?;
        self.unseal(nodes.start, Duration::from_secs(20)).await?;
        self.wait_active_at(site, Duration::from_secs(20)).await?;
        for node in nodes.skip(1) {
            self.unseal(node, Duration::from_secs(20)).await?;
        }
        Ok(())
    }

    async fn start_load(&mut self) -> Carried {
        self.kv = Kv::new(self.hands.clone(), self.scenario.load.clone(), &self.keys.token);
        self.clients = self.kv.start();
        let first = self.scenario.sites.nodes(self.hands.primary()).start;
        if let Some(shape) = self.scenario.access.clone() {
            let access = Access::new(self.hands.clone(), shape, &self.keys.token);
            let failed = |what: String| Violation::liveness("serves-again", format!("set-up: {what}"));
            access.set_up(&self.http, first).await.map_err(failed)?;
            self.clients.extend(access.start());
            self.access = Some(access);
        }
        if let Some(shape) = self.scenario.leases.clone() {
            let accounts = self.hands.accounts().cloned();
            let accounts =
                accounts.ok_or_else(|| Violation::harness("this cluster has no service that hands out accounts"))?;
            let lending = Lending::new(self.hands.clone(), accounts, shape, &self.keys.token);
            let failed = |what: String| Violation::liveness("serves-again", format!("set-up: {what}"));
            lending.set_up(&self.http, first).await.map_err(failed)?;
            self.clients.extend(lending.start());
            self.lending = Some(lending);
        }
        let (shape, has_kms) = (self.scenario.objects.clone(), self.has_kms());
        self.objects = shape.map(|shape| Objects::new(self.hands.clone(), shape, &self.keys.token, has_kms));
        self.clients.extend(self.objects.iter().flat_map(Objects::start));
        Ok(())
    }

    async fn stop_load(&mut self) {
        self.kv.stop();
        self.access.iter().for_each(Access::stop);
        self.lending.iter().for_each(Lending::stop);
        self.objects.iter().for_each(Objects::stop);
        for client in std::mem::take(&mut self.clients) {
            if let Err(error) = client.await {
                self.violations.push(Violation::harness(format!("a client failed: {error}")));
            }
        }
    }

    async fn steps(&mut self, steps: &[Step]) -> Carried {
        for step in steps {
            if !self.clients.is_empty() && throttle::duration(&self.hands).is_some() {
                // The step must find the clients in the middle of their calls.
                self.hands.trace().disturb();
                tokio::time::sleep(self.draw.duration(&RESUMING)).await;
            }
            self.hands.note(format_args!("step line={} {}", step.line, step.words));
            self.step_began = self.hands.trace().now();
            Box::pin(self.step(step)).await?;
            self.watch_exits();
        }
        Ok(())
    }

    /// Reports processes that ended by themselves although their disk had no fault.
    fn watch_exits(&mut self) {
        for node in 0..self.hands.size() {
            let Status::Exited(said) = self.hands.status(node) else { continue };
            if self.excused.insert(node) {
                let what = format!("{} ended by itself: {said}", name_of(node));
                // The disk was not damaged, so the node itself lost data that it had reported as durable.
                let lost = said.contains("damaged") && !self.atlas.is_damaged(node);
                self.violations.push(match lost {
                    true => Violation::safety("honest-recovery", what),
                    false => Violation::liveness("serves-again", what),
                });
            }
        }
    }
}
