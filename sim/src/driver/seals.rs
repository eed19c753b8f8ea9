//! Operators' steps for the seals of a cluster that a KMS unseals or will unseal.

use std::ops::Range;
use std::time::Duration;

use hyper::Method;
use serde_json::{Value, json};

use super::api::PAUSE;
use super::{Driver, StepResult};
use crate::base::outcome::Violation;
use crate::cluster::ClusterChange;
use crate::scenario::steps::{FlowAction, RaceAction, SealAction};
use crate::scenario::{Action, Step};
use crate::services::kms::SealConfig;

/// Time after the start of a seal migration at which nodes are killed.
const DYING: Range<Duration> = Duration::ZERO..Duration::from_millis(1500);

/// The same for `sys/change-seal`, which takes a few round trips.
const DYING_IN_REQUEST: Range<Duration> = Duration::ZERO..Duration::from_millis(100);

const CHANGE_PATH: &str = "/v1/sys/change-seal";

/// Time after which operators give up.
const PATIENCE: Duration = Duration::from_secs(60);

impl Driver {
    pub(super) async fn run_seal_step(&mut self, action: &SealAction, bind: Option<&str>) -> StepResult {
        match action {
            SealAction::Kms { number, mood } => {
                self.cluster.apply_change(ClusterChange::Kms { number: *number, mood: *mood }).await?;
            }
            SealAction::Configure { who, seal } => {
                for node in self.select_nodes(who, bind).await? {
                    self.cluster.apply_change(ClusterChange::Configure(node, *seal)).await?;
                }
            }
            SealAction::Reload(who) => {
                for node in self.select_nodes(who, bind).await? {
                    self.cluster.apply_change(ClusterChange::Reload(node)).await?;
                }
            }
            SealAction::Lift(who) => {
                for node in self.select_nodes(who, bind).await? {
                    self.enter_recovery_keys(node).await?;
                }
            }
            SealAction::Migrate(who) => {
                let dying = match who {
                    Some(who) => self.select_nodes(who, bind).await?,
                    None => Vec::new(),
                };
                self.migrate_seal(dying).await?;
            }
            SealAction::Change(None) => self.change_seal().await?,
            SealAction::Change(Some(who)) => {
                let dying = self.select_nodes(who, bind).await?;
                let (moment, cluster) = (self.draw.duration(&DYING_IN_REQUEST), self.cluster.clone());
                let active =
                    self.wait_active(PATIENCE).await.map_err(|what| Violation::liveness("serves-again", what))?;
                let kill = async {
                    tokio::time::sleep(moment).await;
                    cluster.apply_change(ClusterChange::Crash(dying)).await
                };
                tokio::join!(self.call(active, Method::POST, CHANGE_PATH, None), kill).1?;
            }
            SealAction::ExpectSeal { who, seal, within } => {
                for node in self.select_nodes(who, bind).await? {
                    self.expect_seal_config(node, *seal, *within).await?;
                }
            }
        }
        Ok(())
    }

    /// Returns whether a KMS unseals the clients' cluster, or `None` if that may change during the run.
    pub(super) fn has_kms(&self) -> Option<bool> {
        let [main, dr] = [self.scenario.kms, self.scenario.dr_kms].map(|kms| kms.is_some_and(SealConfig::is_auto));
        let sites_differ = self.scenario.sites.is_multi_site() && main != dr;
        (!sites_differ && !has_seal_config_step(&self.scenario.steps)).then_some(main)
    }

    /// Enters recovery keys until they have ended a deliberate seal. After that, the KMS unseals the node.
    pub(super) async fn enter_recovery_keys(&self, node: usize) -> StepResult {
        let end = tokio::time::Instant::now() + PATIENCE;
        let mut last = None;
        while tokio::time::Instant::now() < end {
            if self.seal_status(node).await["sealed"] == json!(false) {
                return Ok(());
            }
            last = self.enter_shares(node, false).await;
            tokio::time::sleep(PAUSE).await;
        }
        let what = format!("n{} was not unsealed by its recovery keys; its last answer was {last:?}", node + 1);
        Err(Violation::liveness("serves-again", what))
    }

    /// Enters shares on the active node until the seal migration is complete. The nodes `dying` are killed meanwhile.
    pub(super) async fn migrate_seal(&mut self, mut dying: Vec<usize>) -> StepResult {
        let failed = |what: String| Violation::liveness("serves-again", what);
        let end = tokio::time::Instant::now() + PATIENCE;
        while tokio::time::Instant::now() < end {
            let active = self.wait_active(Duration::from_secs(30)).await.map_err(failed)?;
            if self.seal_status(active).await["migration"] == json!(false) && dying.is_empty() {
                return Ok(());
            }
            let (moment, hands) = (self.draw.duration(&DYING), self.cluster.clone());
            let doomed = std::mem::take(&mut dying);
            let kill = async {
                if doomed.is_empty() {
                    return Ok(());
                }
                tokio::time::sleep(moment).await;
                hands.apply_change(ClusterChange::Crash(doomed)).await
            };
            let (_, killed) = tokio::join!(self.enter_shares(active, true), kill);
            killed?;
            tokio::time::sleep(PAUSE).await;
        }
        Err(failed(format!("the seal migration was not complete within {PATIENCE:?}")))
    }

    /// Repeats the request until all nodes have confirmed the seal.
    async fn change_seal(&self) -> StepResult {
        let end = tokio::time::Instant::now() + PATIENCE;
        loop {
            let mut answer = None;
            if let Some(active) = self.active_node().await {
                answer = self.call(active, Method::POST, CHANGE_PATH, None).await;
            }
            // A second error would name the nodes that have not confirmed it.
            let is_unchanged =
                |errors: &Value| errors[1].is_null() && errors[0].to_string().contains("nothing to change");
            if answer.as_ref().is_some_and(|answer| answer.status == 204 || is_unchanged(&answer.body["errors"])) {
                return Ok(());
            }
            if tokio::time::Instant::now() > self.extended_deadline(end) {
                let what = format!("the seal was not changed within {PATIENCE:?}; the last answer was {answer:?}");
                return Err(Violation::liveness("seal-changes", what));
            }
            self.wait_before_poll(end).await;
        }
    }

    /// Waits until the node is unsealed by the seals in its configuration.
    pub(super) async fn expect_seal_config(&self, node: usize, seal: SealConfig, within: Duration) -> StepResult {
        let end = tokio::time::Instant::now() + within;
        loop {
            let status = self.seal_status(node).await;
            let is_so = status["type"] == json!(seal.seal_type())
                && status["migration"] == json!(false)
                && status["sealed"] == json!(false);
            let backends = self.call(node, Method::GET, "/v1/sys/seal-backend-status", None).await;
            let backends = backends.map_or(Value::Null, |answer| answer.body);
            if is_so && (!seal.is_auto() || backends["fully_wrapped"] == json!(true)) {
                return Ok(());
            }
            if tokio::time::Instant::now() > self.extended_deadline(end) {
                let what =
                    format!("n{} did not use the seal {seal:?} within {within:?}: {status} {backends}", node + 1);
                return Err(Violation::liveness("seal-changes", what));
            }
            self.wait_before_poll(end).await;
        }
    }

    pub(super) async fn seal_status(&self, node: usize) -> Value {
        let answer = self.call(node, Method::GET, "/v1/sys/seal-status", None).await;
        answer.map_or(Value::Null, |answer| answer.body)
    }
}

fn has_seal_config_step(steps: &[Step]) -> bool {
    steps.iter().any(|step| match &step.action {
        Action::Flow(FlowAction::Repeat { steps, .. }) => has_seal_config_step(steps),
        Action::Race(RaceAction::Race { steps, rival }) => has_seal_config_step(steps) || has_seal_config_step(rival),
        action => matches!(action, Action::Seal(SealAction::Configure { .. })),
    })
}
