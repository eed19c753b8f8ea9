//! Breaks and repairs a dependency, and lets clients use it.

use std::time::Duration;

use futures_util::future::join_all;
use holdfast_base::telemetry::dependencies::Part;
use hyper::Method;
use serde_json::json;
use tokio::task::JoinSet;

use super::{Driver, StepResult};
use crate::base::outcome::Violation;
use crate::cluster::{ClusterChange, node_name};
use crate::fault::dependencies::{Dependency, Failure, Place};
use crate::scenario::steps::DependencyAction;
use crate::services::kms::SealConfig;
use crate::services::providers::{self, keys::USERS};

/// The client does not wait for answers, so hundreds of logins pile up at a silent provider.
const LOGIN_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Default)]
pub(super) struct DependencyState {
    pub(super) broken: Option<BrokenDependency>,
    /// A token that outlasts the run, and one that expires as the failure begins.
    pub(super) tokens: Option<[String; 2]>,
    /// The links that are cut, as (from, to).
    pub(super) cuts: Vec<(usize, usize)>,
    logins: JoinSet<()>,
}

pub(super) struct BrokenDependency {
    pub(super) nodes: Vec<usize>,
    /// Whether one of them was active when the failure began.
    pub(super) has_leader: bool,
    pub(super) dependency: &'static Dependency,
    pub(super) failure: Failure,
}

impl DependencyState {
    pub(super) fn add_cuts(&mut self, from: &[usize], to: &[usize]) {
        self.cuts.extend(from.iter().flat_map(|from| to.iter().filter(move |to| *to != from).map(|to| (*from, *to))));
    }
}

impl Driver {
    pub(super) async fn run_dependency_step(&mut self, action: &DependencyAction, bind: Option<&str>) -> StepResult {
        match action {
            DependencyAction::Use(dependency) => self.use_dependency(dependency).await,
            DependencyAction::Break { .. } if self.dependencies.broken.is_some() => Err(Violation::harness(
                "only one dependency can be broken at a time: add `repair-dependency` before this step",
            )),
            DependencyAction::Break { who, dependency, failure } => {
                let nodes = self.select_nodes(who, bind).await?;
                let health =
                    join_all(nodes.iter().map(|node| self.call_as("", *node, Method::GET, "/v1/sys/health", None)))
                        .await;
                let has_leader = health.iter().flatten().any(|answer| answer.body["standby"] == false);
                let broken = BrokenDependency { nodes, has_leader, dependency, failure: *failure };
                if dependency.part == Some(Part::DataDisk) {
                    self.excused.extend(&broken.nodes);
                }
                self.switch_dependency(&broken, true).await?;
                self.dependencies.broken = Some(broken);
                Ok(())
            }
            DependencyAction::Repair => self.repair_dependency().await,
            DependencyAction::ExpectPromises { serving } => self.expect_promises(*serving).await,
        }
    }

    pub(super) async fn repair_dependency(&mut self) -> StepResult {
        self.dependencies.logins.abort_all();
        match self.dependencies.broken.take() {
            Some(broken) => self.switch_dependency(&broken, false).await,
            None => Ok(()),
        }
    }

    async fn switch_dependency(&self, broken: &BrokenDependency, fails: bool) -> StepResult {
        let BrokenDependency { nodes, dependency, failure, .. } = broken;
        if let Some(accounts) = self.cluster.accounts().filter(|_| dependency.part == Some(Part::AccountService)) {
            accounts.record_outage(fails);
        }
        if let Some(delays) = self.cluster.delays().filter(|_| dependency.place == Place::State) {
            match fails {
                true => delays.task_holds().add("apply", nodes.iter().copied().map(node_name).collect(), usize::MAX),
                false => delays.task_holds().release(Some("apply")),
            }
        }
        for &node in nodes {
            let change = match (dependency.place, *failure) {
                (_, Failure::Offset(seconds) | Failure::OffsetAtStart(seconds)) => {
                    ClusterChange::MoveClock { node, ns: if fails { seconds } else { -seconds } * 1_000_000_000 }
                }
                (Place::SealStanza, _) if !fails => {
                    ClusterChange::Configure(node, self.scenario.kms.unwrap_or(SealConfig::Shares))
                }
                (Place::SealStanza, Failure::Deleted) => ClusterChange::Configure(node, SealConfig::Shares),
                (Place::SealStanza, _) => ClusterChange::Configure(node, SealConfig::Second),
                _ if fails => ClusterChange::Break(node, dependency, *failure),
                _ => ClusterChange::Repair(node),
            };
            self.cluster.apply_change(change).await?;
        }
        Ok(())
    }

    async fn use_dependency(&mut self, dependency: &Dependency) -> StepResult {
        let mut tokens = [String::new(), String::new()];
        for (token, ttl) in tokens.iter_mut().zip(["30m", "2s"]) {
            let created = self.call_leader(Method::POST, "/v1/auth/token/create", Some(json!({ "ttl": ttl }))).await?;
            *token = created["auth"]["client_token"].as_str().unwrap_or_default().to_string();
        }
        self.dependencies.tokens = Some(tokens);
        match dependency.part {
            Some(Part::Consul) => self.cluster.apply_change(ClusterChange::AddConsul).await,
            // Nothing listens there. The logins only need to look the name up.
            _ if dependency.place == Place::Resolver => self.start_logins("http://localhost:8080").await,
            Some(Part::IdentityProvider) => self.start_logins(providers::URL).await,
            _ => Ok(()),
        }
    }

    async fn start_logins(&mut self, url: &str) -> StepResult {
        let config = json!({ "base_url": format!("{url}/github"), "organization": USERS[0], "organization_id": 1, "token_type": "batch" });
        self.call_leader(Method::POST, "/v1/sys/auth/provider", Some(json!({ "type": "github" }))).await?;
        self.call_leader(Method::POST, "/v1/auth/provider/config", Some(config)).await?;
        let cluster = self.cluster.clone();
        self.dependencies.logins.spawn(async move {
            let (http, mut running) = (cluster.new_client(), JoinSet::new());
            for node in (0..cluster.size()).cycle() {
                let (http, address, body) = (http.clone(), cluster.address(node), json!({ "token": USERS[0] }));
                running.spawn(async move {
                    http.call(address, Method::POST, "/v1/auth/provider/login", "", Some(&body)).await.is_ok()
                });
                tokio::time::sleep(LOGIN_INTERVAL).await;
            }
        });
        Ok(())
    }
}
