//! Checks of a secondary: it keeps up with its primary, reports that correctly, and gets nothing after its revocation.

use std::time::Duration;

use hyper::Method;
use serde_json::{Value, json};

use super::replication::wait_or_time_out;
use super::{Driver, StepResult};
use crate::base::outcome::Violation;
use crate::base::sites::Site;
use crate::check::raft::RaftEvent;
use crate::check::support::failovers::{HistoryPosition, REPLICATION, parse_position};
use crate::cluster::http::SECONDARY;
use crate::cluster::node_name;

/// Time for which a revoked secondary is watched.
const WATCHED: Duration = Duration::from_secs(3);

/// Longest time until the primary accepts a write.
const WRITE_WITHIN: Duration = Duration::from_secs(20);

impl Driver {
    /// Waits until each running node of the secondary has everything that the primary has applied now.
    pub(super) async fn expect_caught_up(&mut self, within: Duration) -> StepResult {
        let end = tokio::time::Instant::now() + within;
        let (site, head) = (self.cluster.primary().other(), self.primary_position().await?);
        let nodes = self.live_nodes_at(site);
        if nodes.is_empty() {
            return Err(Violation::harness(format!("no node of {site} runs")));
        }
        for node in &nodes {
            while let Some(what) = self.describe_lag(*node, head).await {
                wait_or_time_out(self.extended_deadline(end), || {
                    format!("n{} was not in step with {head:?} within {within:?}: {what}", node + 1)
                })
                .await?;
            }
        }
        if nodes.len() == self.scenario.sites.nodes(site).len() {
            self.operator.own_keys.clear();
        }
        Ok(())
    }

    /// Returns the position of the primary.
    async fn primary_position(&self) -> Result<HistoryPosition, Violation> {
        let status = self.site_status(self.cluster.primary()).await?;
        let head = status["reign"].as_u64().zip(status["last_wal"].as_u64());
        head.ok_or_else(|| Violation::liveness("replicates", format!("the primary reports no position: {status}")))
    }

    /// Returns what shows that a node is behind `head`. A sealed node is judged by its events alone.
    async fn describe_lag(&self, node: usize, head: HistoryPosition) -> Option<String> {
        // A node that gets a snapshot from its leader emits no event for the steps in it.
        let copied = self.site_position(self.scenario.sites.site_of(node));
        if copied < Some(head) {
            return Some(format!("its site is at {copied:?}, and it reports {:?}", self.node_status(node).await));
        }
        match self.health_status(node).await {
            Some(503) if self.node_position(node) >= Some(head) => return None,
            Some(SECONDARY) => {}
            other => return Some(format!("sys/health answers {other:?}")),
        }
        let status = self.node_status(node).await.unwrap_or_default();
        let reported = status["reign"].as_u64().zip(status["last_remote_wal"].as_u64());
        let wanted: [(&str, Value); 3] =
            [("mode", json!("secondary")), ("state", json!("stream-wals")), ("diverged", json!(false))];
        let is_so = reported >= Some(head) && wanted.iter().all(|(field, value)| status[field] == *value);
        (!is_so).then(|| format!("it reports {status}"))
    }

    fn site_position(&self, site: Site) -> Option<HistoryPosition> {
        self.scenario.sites.nodes(site).filter_map(|node| self.node_position(node)).max()
    }

    /// Returns the position of the last step that a node of a secondary has applied.
    fn node_position(&self, node: usize) -> Option<HistoryPosition> {
        let name = node_name(node);
        self.cluster.trace().with_events(|events| {
            let own = events.iter().rev().filter(|event| event.kind == REPLICATION && event.node == name);
            parse_position(&own.map(RaftEvent::from_event).find(|event| event.name == "follow")?)
        })
    }

    async fn health_status(&self, node: usize) -> Option<u16> {
        self.call_as("", node, Method::GET, "/v1/sys/health", None).await.map(|answer| answer.status)
    }

    /// Waits until no running node of a site offers itself to load balancers, and all say that they are a secondary.
    pub(super) async fn expect_secondary(&self, site: Site, within: Duration) -> StepResult {
        let end = tokio::time::Instant::now() + within;
        for node in self.live_nodes_at(site) {
            while let Some(health) = Some(self.health_status(node).await).filter(|health| *health != Some(SECONDARY)) {
                let what = || format!("n{} was no secondary within {within:?}: sys/health says {health:?}", node + 1);
                wait_or_time_out(self.extended_deadline(end), what).await?;
            }
        }
        Ok(())
    }

    /// Reads through each running node of a former primary until it refuses as a secondary. No read may succeed,
    /// unless a task has stalled.
    pub(super) async fn expect_fenced(&self, site: Site, within: Duration) -> StepResult {
        let began = self.cluster.trace().now();
        let end = tokio::time::Instant::now() + within;
        for node in self.live_nodes_at(site) {
            loop {
                let answer = self.call(node, Method::GET, "/v1/secret/data/k0", None).await;
                // A primary serves if its secondaries do not answer within a second, and a stall takes longer.
                let has_stalled = self.cluster.delays().is_some_and(|delays| delays.has_stalled_since(began));
                match &answer {
                    Some(answer) if answer.is_secondary_refusal() => break,
                    Some(answer) if matches!(answer.status, 200 | 404) && !has_stalled => {
                        let what = format!("n{} served a read although the other site was promoted", node + 1);
                        return Err(Violation::safety("one-primary", what));
                    }
                    _ => {
                        wait_or_time_out(self.extended_deadline(end), || {
                            format!("n{} was no secondary within {within:?}: {answer:?}", node + 1)
                        })
                        .await?
                    }
                }
            }
        }
        Ok(())
    }

    /// Checks that the other site gets neither the primary's last entry, which is its revocation or later, nor any after it.
    pub(super) async fn expect_replication_stopped(&self) -> StepResult {
        let (primary, head) = (self.cluster.primary(), self.primary_position().await?);
        self.expect_write_accepted(self.leader_at(primary).await?, WRITE_WITHIN).await?;
        tokio::time::sleep(WATCHED).await;
        let copied = self.site_position(primary.other());
        if copied >= Some(head) {
            let what = format!("the secondary was revoked by {head:?}, but it copied up to {copied:?}");
            return Err(Violation::safety("revoked-gets-nothing", what));
        }
        Ok(())
    }
}
