//! Simulates an operator who only follows the advice in status messages. This checks that an unavailable node reports
//! the cause, and that its advice loses no acknowledged write.

use std::time::Duration;

use holdfast_raft::conditions::NodeCondition;
use hyper::Method;
use serde_json::json;
use tokio::time::Instant;

use super::rekey::json_body;
use super::{Driver, StepResult};
use crate::base::outcome::Violation;
use crate::cluster::http::SECONDARY;
use crate::cluster::{ClusterChange, ProcessStatus, node_name};

/// Time between two rounds over the nodes.
const ROUND_PAUSE: Duration = Duration::from_millis(500);

/// Number of rounds in a row in which all nodes must be healthy. An unanswered command may take effect after the first.
const HEALTHY_ROUNDS: usize = 3;

enum Advice {
    Wait,
    Restart,
    MoveDataAside,
    EnterShares,
    PromoteVoter,
}

impl Driver {
    pub(super) async fn follow_advice(&mut self, nodes: &[usize], within: Duration) -> StepResult {
        let (end, mut healthy_rounds) = (Instant::now() + within, 0);
        while healthy_rounds < HEALTHY_ROUNDS {
            self.report_unexpected_exits();
            let mut messages = Vec::new();
            for &node in nodes {
                if let Some((advice, message)) = self.read_advice(node).await {
                    messages.push(format!("{}: {message}", node_name(node)));
                    self.apply_advice(node, advice).await?;
                }
            }
            healthy_rounds = if messages.is_empty() { healthy_rounds + 1 } else { 0 };
            if !messages.is_empty() && Instant::now() > self.extended_deadline(end) {
                let what = format!("the nodes' advice did not help within {within:?}: {}", messages.join("; "));
                return Err(Violation::liveness("serves-again", what));
            }
            tokio::time::sleep(ROUND_PAUSE).await;
        }
        for node in nodes {
            self.excused.remove(node);
            self.damage_budget.record_repair(*node);
        }
        Ok(())
    }

    /// Returns the advice of a node and its message, or `None` if it is a healthy voter. Like an operator, this function
    /// has only the texts.
    async fn read_advice(&self, node: usize) -> Option<(Advice, String)> {
        match self.cluster.status(node) {
            ProcessStatus::Running => {}
            ProcessStatus::Down => return Some((Advice::Restart, "down".into())),
            ProcessStatus::Exited(message) if message.contains(" aside") => {
                return Some((Advice::MoveDataAside, message));
            }
            ProcessStatus::Exited(message) => return Some((Advice::Restart, message)),
        }
        let health = match self.call(node, Method::GET, "/v1/sys/health?standbyok=true", None).await {
            None => return Some((Advice::Wait, "no answer".into())),
            Some(health) if health.status == SECONDARY => return None,
            Some(health) if health.status == 200 => return self.read_membership(node).await,
            Some(health) => health,
        };
        let live = self.call(node, Method::GET, "/v1/sys/health/live", None).await;
        let seal = self.seal_status(node).await;
        let message = format!("status {}, {}, {}", health.status, health.body["reason"], seal["warnings"]);
        let wants_shares = seal["recovery_seal"] != true || message.contains("enter the recovery keys");
        let advice = if message.contains(" aside") {
            Advice::MoveDataAside
        } else if live.is_some_and(|answer| answer.status == 503) {
            Advice::Restart
        } else if seal["sealed"] == true && seal["pending"] != true && wants_shares && !self.keys.shares.is_empty() {
            Advice::EnterShares
        } else if message.contains(": restart ") {
            Advice::Restart
        } else {
            Advice::Wait
        };
        Some((advice, message))
    }

    async fn read_membership(&self, node: usize) -> Option<(Advice, String)> {
        let list = json_body(self.call(node, Method::GET, "/v1/sys/storage/raft/configuration", None).await);
        let (name, servers) = (node_name(node), list["config"]["servers"].as_array());
        let own = servers.into_iter().flatten().filter(|server| server["node_id"] == name.as_str());
        let votes: Vec<bool> = own.map(|server| server["voter"] == true).collect();
        match votes[..] {
            [true] => self.read_condition(node).await,
            [false] => Some((Advice::PromoteVoter, list.to_string())),
            _ => Some((Advice::Wait, list.to_string())),
        }
    }

    /// A standby with a condition may pass its health check. The operator looks up autopilot's reason in the manual's table.
    async fn read_condition(&self, node: usize) -> Option<(Advice, String)> {
        let state = json_body(self.call(node, Method::GET, "/v1/sys/storage/raft/autopilot/state", None).await);
        let (name, servers) = (node_name(node), state["servers"].as_object()?);
        let reason = servers.get(&name)?["reason"].as_str()?;
        let mut verdicts = NodeCondition::ALL.iter().map(|condition| condition.verdict());
        let remedy = verdicts.find(|verdict| reason.contains(verdict.summary))?.remedy;
        let are_others_healthy = servers.iter().all(|(other, server)| *other == name || server["healthy"] == true);
        let advice = if are_others_healthy { Advice::MoveDataAside } else { Advice::Wait };
        remedy.contains("once the other nodes are healthy, replace it").then(|| (advice, format!("{reason}: {remedy}")))
    }

    async fn apply_advice(&self, node: usize, advice: Advice) -> StepResult {
        match advice {
            Advice::Wait => {}
            Advice::Restart | Advice::MoveDataAside => {
                if self.cluster.status(node) != ProcessStatus::Down {
                    self.cluster.apply_change(ClusterChange::Crash(vec![node])).await?;
                }
                // The fault atlas does not limit this loss, because the server has asked for it.
                if matches!(advice, Advice::MoveDataAside) {
                    self.cluster.apply_change(ClusterChange::Wipe(node)).await?;
                }
                self.cluster.apply_change(ClusterChange::Start(node)).await?;
            }
            Advice::EnterShares => drop(self.enter_shares(node, false).await),
            Advice::PromoteVoter => {
                let member = json!({ "server_id": node_name(node) });
                self.call(node, Method::PUT, "/v1/sys/storage/raft/promote", Some(member)).await;
            }
        }
        Ok(())
    }
}
