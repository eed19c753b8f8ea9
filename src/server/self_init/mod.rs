//! The task that initializes a cluster without an operator (ADR 23): it founds the cluster if this node wins the claim,
//! carries out the requests of the `initialize` stanzas, and waits for a quorum of the nodes.

pub(super) mod lint;
mod requests;
pub(super) mod sources;
mod values;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::{join, join_all};
use serde_json::json;

use super::Environment;
use super::join::{JoinClient, failure_reason};
use crate::client::{ApiRequest, ClientError};
use holdfast_backend::logical::Error;
use holdfast_base::runtime::delay::hold_point;
use holdfast_base::runtime::failpoint::{mark, mark_if, plant};
use holdfast_base::sync::Mutex;
use holdfast_base::telemetry::LogThrottle;
use holdfast_config::initialize::{InitPlan, Initialize};
use holdfast_config::{Config, RetryJoin, SealKind, Storage};
use holdfast_core::Core;
use holdfast_node::discovery::JoinTargets;
use holdfast_node::self_init::claimants::Claim;
use holdfast_node::self_init::founding::{FoundingStatus, Survey};

/// Least pause between two rounds of questions. A random time up to the same length is added, so that two nodes whose
/// claims have met do not meet again.
const SURVEY_PAUSE: Duration = Duration::from_millis(400);

/// Pause while a node waits for its unseal, or for the last commit of the initialization.
const POLL_PAUSE: Duration = Duration::from_millis(50);

/// Pause after the first failure. It doubles with each further one.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(15);

pub(super) struct SelfInit {
    core: Core,
    targets: JoinTargets,
    environment: Environment,
    stanzas: Mutex<Arc<Initialize>>,
    /// The settings at the start, from which `targets` come.
    storage: Storage,
    /// Whether a reload has found other `retry_join` blocks. The node would found a cluster without asking their nodes.
    has_outdated_targets: AtomicBool,
    throttle: LogThrottle,
}

/// The reason why the initialization does not continue now.
struct Setback {
    /// For `sys/health`, which needs no token.
    summary: String,
    /// For the log.
    detail: String,
    /// Whether something has failed. Otherwise the node only waits for other nodes.
    is_failure: bool,
}

impl Setback {
    fn failure(summary: impl Into<String>, detail: impl ToString) -> Setback {
        Setback { summary: summary.into(), detail: detail.to_string(), is_failure: true }
    }

    fn waiting(reason: impl std::fmt::Display, details: &[String]) -> Setback {
        let summary = format!("this node does not found a cluster now: {reason}");
        Setback { summary, detail: details.join("; "), is_failure: false }
    }
}

impl From<Error> for Setback {
    fn from(error: Error) -> Setback {
        Setback::failure("this node could not initialize the cluster", error)
    }
}

/// The reason why an address gave no status.
enum AskError {
    /// Nothing answers there, or a server of another kind.
    Silent(String),
    /// A server with the Vault API returned an error. It may be an older release with a cluster.
    Refused(String),
}

impl SelfInit {
    pub(super) fn new(core: Core, config: &Config, targets: JoinTargets, environment: Environment) -> SelfInit {
        let storage = config.storage.clone();
        let (stanzas, has_outdated_targets, throttle) = Default::default();
        let task = SelfInit { core, targets, environment, stanzas, storage, has_outdated_targets, throttle };
        task.set_stanzas(config);
        task
    }

    /// Takes the stanzas of a configuration, and repeats a failed step at once.
    pub(super) fn set_stanzas(&self, config: &Config) {
        let (old, new) = (&self.storage, &config.storage);
        let is_changed = old.retry_join != new.retry_join || old.auto_join != new.auto_join;
        self.has_outdated_targets.store(is_changed, Ordering::SeqCst);
        *self.stanzas.lock() = Arc::new(config.initialize.clone());
        let has_stanzas = config.initialize != Initialize::Absent;
        let has_auto_unseal = config.seals.iter().any(|seal| !seal.disabled && seal.kind != SealKind::Shamir);
        self.core.node.self_init.set_has_stanzas(has_stanzas);
        self.core.node.self_init.set_configured(has_stanzas && has_auto_unseal);
    }

    /// Runs until the node stops.
    pub(super) async fn run(self: Arc<Self>) {
        join(self.take_steps(), self.search_claimants()).await;
    }

    /// Asks all targets for their names when an unknown node claims the founding.
    async fn search_claimants(&self) {
        loop {
            self.core.node.wait_for_unknown_claimant().await;
            let targets = self.targets.current().targets;
            join_all(targets.iter().map(|target| self.ask_node(target, None))).await;
            // A claim needs no token, so the rate of searches has a limit.
            tokio::time::sleep(SURVEY_PAUSE).await;
        }
    }

    async fn take_steps(&self) {
        let (state, runtime) = (&self.core.node.self_init, &self.core.runtime);
        let mut retry_pause = RETRY_PAUSE;
        loop {
            let stanzas = Arc::clone(&self.stanzas.lock());
            let outcome = self.take_step(&stanzas).await;
            state.set_obstacle(outcome.as_ref().err().map(|setback| setback.summary.clone()));
            let pause = match outcome {
                Ok(pause) => pause,
                Err(Setback { summary, detail, is_failure: true }) => {
                    if self.throttle.allows(&runtime.clock, &format!("{summary} {detail}")) {
                        tracing::error!(error = detail, "initialize: {summary}, will retry");
                    }
                    let pause = retry_pause;
                    retry_pause = (2 * pause).min(RETRY_PAUSE_MAX);
                    Some(pause)
                }
                Err(Setback { summary, detail, .. }) => {
                    if self.throttle.allows(&runtime.clock, &summary) {
                        tracing::info!(detail, "initialize: {summary}");
                    }
                    let extra = runtime.entropy.random_below(SURVEY_PAUSE.as_millis() as u64);
                    Some(SURVEY_PAUSE + Duration::from_millis(extra))
                }
            };
            match pause {
                Some(pause) => drop(tokio::time::timeout(pause, state.wait_for_change()).await),
                None => state.wait_for_change().await,
            }
        }
    }

    /// Returns the pause before the next step; `None` if only a change gives this task new work.
    async fn take_step(&self, stanzas: &Initialize) -> Result<Option<Duration>, Setback> {
        let node = &self.core.node;
        if node.self_init.is_unfinished() {
            if node.is_active() {
                self.finish_cluster(stanzas).await?;
            }
            node.refresh_self_init().await?;
            return Ok(Some(POLL_PAUSE));
        }
        if node.raft.identity().cluster().is_some() {
            return Ok(None);
        }
        match usable_plan(stanzas)? {
            // A non-voter answers other nodes, but never founds a cluster.
            Some(plan) if !self.storage.retry_join_as_non_voter => {
                self.found_cluster(plan).await.map(|()| Some(POLL_PAUSE))
            }
            _ => Ok(None),
        }
    }

    /// Only the founder carries out requests. Any node that it has admitted may be the active one afterwards.
    async fn finish_cluster(&self, stanzas: &Initialize) -> Result<(), Setback> {
        let node = &self.core.node;
        if let Some(root_token) = node.self_init_root_token().await? {
            // Without stanzas, an operator has given up the remaining requests.
            let requests = usable_plan(stanzas)?.map_or(&[][..], |plan| plan.requests.as_slice());
            requests::run_all(&self.core, requests, &self.environment, &root_token).await?;
        }
        match node.finish_self_init_if_quorum().await? {
            0 => Ok(()),
            missing => {
                let summary = format!("the new cluster serves when more nodes have joined: {missing} missing");
                Err(Setback { summary, detail: String::new(), is_failure: false })
            }
        }
    }

    async fn found_cluster(&self, plan: &InitPlan) -> Result<(), Setback> {
        let node = &self.core.node;
        if mark_if("founding-resumed", node.is_founding_interrupted().await?) {
            return Ok(node.found_cluster(&node.create_founding_keys().await?).await?);
        }
        // This node has founded a cluster or joins one, and waits for its seal.
        if node.founding_status(None).await? == FoundingStatus::HasCluster {
            return Ok(());
        }
        // The first round claims nothing, so that a node that is lost while it waits for others holds nobody up.
        #[allow(unused_variables, reason = "only the planted bug needs this count")]
        let node_count = self.ask_nodes(plan, None).await?;
        // For the same reason, the KMS is asked before the claim.
        let (keys, claim) = node.create_keys_and_claim().await?;
        hold_point("claim").await;
        node.self_init.set_claiming(true);
        let claimed = async {
            plant!("founds-without-claim", return Ok(node.store_founding_node_count(node_count).await?));
            let node_count = self.ask_nodes(plan, Some(&claim)).await?;
            Ok::<_, Setback>(node.store_founding_node_count(node_count).await?)
        };
        if let Err(setback) = claimed.await {
            mark("claim-withdrawn");
            node.self_init.set_claiming(false);
            return Err(setback);
        }
        // The claim is never withdrawn from here on: even after an error, the cluster may be on disk.
        Ok(node.found_cluster(&keys).await?)
    }

    /// Asks all addresses at once. Returns the number of nodes if their answers allow this node to found the cluster.
    async fn ask_nodes(&self, plan: &InitPlan, claim: Option<&Claim>) -> Result<usize, Setback> {
        let node = &self.core.node;
        if self.has_outdated_targets.load(Ordering::SeqCst) {
            return Err(Setback::waiting("retry_join has changed, which needs a restart", &[]));
        }
        let candidates = self.targets.current();
        if !candidates.failures.is_empty() {
            return Err(Setback::waiting("auto_join has no current result", &candidates.failures));
        }
        let (targets, mut answers, mut silent) = (candidates.targets, Vec::new(), Vec::new());
        let replies = join_all(targets.iter().map(|target| self.ask_node(target, claim))).await;
        for (target, reply) in targets.iter().zip(replies) {
            match reply {
                Ok(status) => answers.push(status),
                Err(AskError::Silent(error)) => silent.push(format!("{}: {error}", target.leader_api_addr)),
                Err(AskError::Refused(error)) => {
                    let detail = format!("{}: {error}", target.leader_api_addr);
                    let reason = match claim {
                        Some(_) => "a server does not accept its claim",
                        None => "a server does not say whether it has a cluster",
                    };
                    return Err(Setback::waiting(reason, &[detail]));
                }
            }
        }
        let survey = Survey { own: node.founding_status(None).await?, answers, silent };
        let found = survey.judge(plan.expected_nodes).map_err(|obstacle| Setback::waiting(obstacle, &survey.silent))?;
        // The address may be a load balancer, which has chosen this node among several.
        let is_foreign = |target: &RetryJoin| target.leader_api_addr.to_string() != node.api_addr();
        if plan.expected_nodes.is_none() && found == 1 && targets.iter().any(is_foreign) {
            return Err(Setback::waiting("retry_join leads only to this node: set bootstrap_expect", &[]));
        }
        Ok(found)
    }

    async fn ask_node(&self, target: &RetryJoin, claim: Option<&Claim>) -> Result<FoundingStatus, AskError> {
        let body = claim.map_or_else(|| json!({}), |claim| json!(claim));
        let request = ApiRequest::put("sys/storage/raft/bootstrap/claim", body).anonymous();
        let client = JoinClient::new(&self.core.runtime, target).await.map_err(AskError::Silent)?;
        let status: FoundingStatus =
            client.0.send(request).await.and_then(|answer| answer.parse()).map_err(|error| match &error {
                ClientError::Api(refusal) if refusal.messages().is_some() => AskError::Refused(failure_reason(&error)),
                _ => AskError::Silent(failure_reason(&error)),
            })?;
        if let FoundingStatus::NoCluster { node, .. } = &status {
            self.core.node.record_founding_peer(node);
        }
        Ok(status)
    }
}

fn usable_plan(stanzas: &Initialize) -> Result<Option<&InitPlan>, Setback> {
    match stanzas {
        Initialize::Plan(plan) => Ok(Some(plan)),
        Initialize::Absent => Ok(None),
        Initialize::Unusable(error) => Err(Setback::failure("the initialize stanzas are not usable", error)),
    }
}
