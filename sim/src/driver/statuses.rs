//! What the nodes say about themselves and the cluster, without an active node and after all faults have ended. Load
//! balancers, dashboards and operators act on it.

use std::time::Duration;

use hyper::Method;
use serde_json::{Value, json};

use super::api::PAUSE;
use super::{Driver, StepResult};
use crate::base::outcome::Violation;

/// Time in which a standby must notice that no node is active. It is more than the longest election timeout.
const NOTICE: Duration = Duration::from_secs(10);

impl Driver {
    /// Checks that no node reports good health while no node is active.
    pub(super) async fn expect_nobody_ready(&self) -> StepResult {
        let end = tokio::time::Instant::now() + NOTICE;
        for node in self.live_nodes_at(self.cluster.primary()) {
            for path in ["/v1/sys/health?standbyok=true", "/v1/sys/health/ready", "/v1/sys/health/write"] {
                while self.call(node, Method::GET, path, None).await.is_some_and(|answer| answer.status == 200) {
                    if self.active_node().await.is_some() {
                        return Ok(());
                    }
                    if tokio::time::Instant::now() > self.extended_deadline(end) {
                        let what = format!("n{} answers {path} with 200 although no node is active", node + 1);
                        return Err(Violation::safety("honest-readiness", what));
                    }
                    tokio::time::sleep(PAUSE).await;
                }
            }
        }
        Ok(())
    }

    /// Checks that a node does not keep reporting good health while all reads or all writes through it fail.
    pub(super) async fn expect_true_health(&self, node: usize) -> StepResult {
        let write = Some(json!({ "data": { "v": 1 } }));
        for (path, method, body) in [
            ("/v1/sys/health?standbyok=true", Method::GET, None),
            ("/v1/sys/health/ready", Method::GET, None),
            ("/v1/sys/health/write", Method::POST, write),
        ] {
            let end = tokio::time::Instant::now() + NOTICE;
            while self.cluster.live_nodes().contains(&node)
                && self.call(node, Method::GET, path, None).await.is_some_and(|answer| answer.status == 200)
            {
                let is_late = tokio::time::Instant::now() > self.extended_deadline(end);
                let answer = self.call(node, method.clone(), "/v1/secret/data/health", body.clone()).await;
                if answer.as_ref().is_some_and(|answer| matches!(answer.status, 200 | 404)) {
                    break;
                }
                if is_late {
                    let what = format!(
                        "n{} has answered {path} with 200 for {NOTICE:?}, but clients get {answer:?}",
                        node + 1
                    );
                    return Err(Violation::safety("honest-readiness", what));
                }
                tokio::time::sleep(PAUSE).await;
            }
        }
        Ok(())
    }

    /// Waits until all nodes describe the cluster correctly. Returns the first wrong field after the time `within`. The
    /// toy server, which has none of these paths, is not asked.
    pub(super) async fn wait_correct_statuses(&self, within: Duration) -> Result<(), String> {
        let end = tokio::time::Instant::now() + within;
        while let Some(wrong) = self.find_wrong_status().await {
            if tokio::time::Instant::now() > end {
                return Err(format!("after {within:?}, {wrong}"));
            }
            tokio::time::sleep(PAUSE).await;
        }
        Ok(())
    }

    async fn find_wrong_status(&self) -> Option<String> {
        let Some(active) = self.active_node().await else { return Some("no node is active".into()) };
        let members = self.call(active, Method::GET, "/v1/sys/storage/raft/configuration", None).await;
        let first = self.call(active, Method::GET, "/v1/sys/leader", None).await;
        let (Some(members), Some(first)) = (members, first) else {
            return Some("the active node does not answer".into());
        };
        if members.status == 404 {
            return None;
        }
        let cluster = self.call(active, Method::GET, "/v1/sys/seal-status", None).await;
        let id = cluster.map_or(Value::Null, |answer| answer.body["cluster_id"].clone());
        let members = self.members();
        let mut wanted: Vec<(usize, &str, &str, Value)> = Vec::new();
        for node in &members {
            let (is_active, health, status, leader) =
                (*node == active, "/v1/sys/health?standbyok=true", "/v1/sys/seal-status", "/v1/sys/leader");
            let connected = if is_active { Value::Null } else { json!(true) };
            wanted.extend([
                (*node, health, "/initialized", json!(true)),
                (*node, health, "/sealed", json!(false)),
                (*node, health, "/standby", json!(!is_active)),
                (*node, health, "/ha_connection_healthy", connected),
                (*node, health, "/removed_from_cluster", Value::Null),
                (*node, health, "/reason", Value::Null),
                (*node, health, "/cluster_id", id.clone()),
                (*node, status, "/initialized", json!(true)),
                (*node, status, "/cluster_id", id.clone()),
                (*node, leader, "/is_self", json!(is_active)),
                (*node, leader, "/leader_address", first.body["leader_address"].clone()),
                (*node, leader, "/leader_cluster_address", first.body["leader_cluster_address"].clone()),
            ]);
        }
        let autopilot = "/v1/sys/storage/raft/autopilot/state";
        let spare = members.len() - members.len() / 2 - 1;
        wanted.push((active, autopilot, "/data/healthy", json!(true)));
        wanted.push((active, autopilot, "/data/failure_tolerance", json!(spare)));
        let mut last: Option<((usize, &str), Value)> = None;
        for (node, path, field, value) in wanted {
            let body = match last.take() {
                Some((asked, body)) if asked == (node, path) => body,
                _ => self.call(node, Method::GET, path, None).await.map_or(Value::Null, |answer| answer.body),
            };
            let found = body.pointer(field).cloned().unwrap_or_default();
            if found != value {
                return Some(format!("n{} answers {path} with {field} {found} instead of {value}", node + 1));
            }
            last = Some(((node, path), body));
        }
        None
    }
}
