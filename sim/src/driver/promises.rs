//! The judge of the promises *serving* and *honest* while a fault lasts (`docs/security/fault-model.md`). The checkers judge
//! *safe*, and `follow-advice` with the finale judges *healing*.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join, join_all};
use hyper::Method;
use serde_json::json;

use super::dependencies::BrokenDependency;
use super::{Driver, StepResult};
use crate::base::outcome::Violation;
use crate::cluster::node_name;
use crate::fault::dependencies::{Failure, Place};

const GRACE: Duration = Duration::from_secs(30);

/// The samples of each node take ten seconds.
const SAMPLES: u32 = 20;
const INTERVAL: Duration = Duration::from_millis(500);

/// A node serves if at most this share of its requests fails.
const FAILED_PERCENT_MAX: usize = 5;

const DEADLINE: Duration = Duration::from_secs(5);

/// One request, and the health check that stands for it.
struct Sample {
    is_healthy: bool,
    /// The answer, unless it was a success.
    failure: Option<String>,
}

impl Driver {
    pub(super) async fn expect_promises(&self, serving: Option<usize>) -> StepResult {
        tokio::time::sleep(GRACE).await;
        let nodes: Vec<usize> =
            self.members().into_iter().filter(|node| self.cluster.live_nodes().contains(node)).collect();
        let began = self.cluster.trace().now();
        let samples =
            join_all(nodes.iter().map(|node| join(self.sample(*node, false), self.sample(*node, true)))).await;
        self.expect_expired_token_refused(&nodes).await?;
        // A stall is a further fault, with 30 seconds of its own.
        if self.cluster.delays().is_some_and(|delays| delays.has_stalled_since(began)) {
            return Ok(());
        }
        let mut failing = Vec::new();
        for (node, (reads, writes)) in nodes.iter().zip(&samples) {
            let failures: Vec<&String> = reads.iter().chain(writes).filter_map(|it| it.failure.as_ref()).collect();
            let Some(last) = failures.last() else { continue };
            let (name, all) = (node_name(*node), reads.len() + writes.len());
            let summary = format!("{name} fails {} of {all} requests, such as with {last}", failures.len());
            let misleads = |samples: &[Sample]| {
                samples.iter().filter(|it| it.is_healthy && it.failure.is_some()).count() * 2 > samples.len()
            };
            if misleads(reads) || misleads(writes) {
                return Err(Violation::safety("honest", format!("{summary}, but passes its health check")));
            }
            failing.extend((failures.len() * 100 > all * FAILED_PERCENT_MAX).then_some(summary));
        }
        let needed =
            serving.unwrap_or_else(|| connected_majority(self.members().len(), &nodes, &self.dependencies.cuts));
        if nodes.len() - failing.len() < needed {
            let what = format!(
                "{needed} nodes must serve after {GRACE:?}, but {} run, and {}",
                nodes.len(),
                failing.join("; ")
            );
            return Err(Violation::liveness("serving", what));
        }
        match &self.dependencies.broken {
            Some(broken) => self.expect_named_part(broken).await,
            None => Ok(()),
        }
    }

    /// No request waits for an earlier one, so a node that hangs gets as many as the others.
    async fn sample(&self, node: usize, writes: bool) -> Vec<Sample> {
        let token = self.dependencies.tokens.as_ref().map_or(&self.keys.token, |[valid, _]| valid);
        let sample = async |turn: u32| {
            tokio::time::sleep(INTERVAL * turn).await;
            let (check, method) = if writes {
                ("/v1/sys/health/write", Method::POST)
            } else {
                ("/v1/sys/health?standbyok=true", Method::GET)
            };
            let (path, body) =
                (format!("/v1/secret/data/promise-{node}-{turn}"), writes.then(|| json!({ "data": { "turn": turn } })));
            // A balancer opens a connection for each check. That matters only while the node lacks files.
            let lacks_files = self.dependencies.broken.as_ref().is_some_and(|it| it.failure == Failure::UsedUp);
            let balancer = if lacks_files { self.cluster.new_client() } else { self.http.clone() };
            let health =
                tokio::time::timeout(DEADLINE, balancer.call(self.cluster.address(node), Method::GET, check, "", None));
            let (health, answer) = join(health, self.call_as(token, node, method, &path, body)).await;
            let is_success = answer.as_ref().is_some_and(|it| it.status == 200 || !writes && it.status == 404);
            let describe = || answer.map_or("no answer".into(), |it| format!("{} {}", it.status, it.body["errors"]));
            Sample {
                is_healthy: matches!(health, Ok(Ok(it)) if it.status == 200),
                failure: (!is_success).then(describe),
            }
        };
        join_all((0..SAMPLES).map(sample)).await
    }

    async fn expect_expired_token_refused(&self, nodes: &[usize]) -> StepResult {
        let Some([_, expired]) = &self.dependencies.tokens else { return Ok(()) };
        let answers = join_all(
            nodes.iter().map(|node| self.call_as(expired, *node, Method::GET, "/v1/auth/token/lookup-self", None)),
        )
        .await;
        match nodes.iter().zip(answers).find(|(_, answer)| answer.as_ref().is_some_and(|it| it.status == 200)) {
            Some((node, _)) => Err(Violation::safety("safe", format!("{} accepts an expired token", node_name(*node)))),
            None => Ok(()),
        }
    }

    /// One function of the server writes both the metric and the line in the log.
    async fn expect_named_part(
        &self,
        BrokenDependency { nodes, has_leader, dependency, failure }: &BrokenDependency,
    ) -> StepResult {
        let is_counted = !matches!(dependency.place, Place::Clock | Place::SealStanza | Place::State);
        let mut users: Vec<usize> =
            nodes.iter().copied().filter(|node| !is_counted || self.cluster.has_met_failure(*node)).collect();
        // Real processes do not count their calls, and only the active node makes these.
        if !has_leader && matches!(dependency.place, Place::Resolver | Place::BackupMount) {
            users.clear();
        }
        // A standby may well have no use for the dependency, and no node may need a new file.
        if users.is_empty() && *has_leader && *failure != Failure::NoInodes {
            return Err(Violation::harness(format!("no node has used `{}`: the scenario lacks it", dependency.name)));
        }
        let Some(part) =
            dependency.part.filter(|_| !users.is_empty() && dependency.reason_for_silence(*failure).is_none())
        else {
            return Ok(());
        };
        let label = format!("part=\"{}\"", part.label());
        for node in users {
            let call = self.http.call_raw(
                self.cluster.address(node),
                Method::GET,
                "/v1/sys/metrics?format=prometheus",
                "",
                Bytes::new(),
                None,
            );
            if matches!(tokio::time::timeout(DEADLINE, call).await, Ok(Ok((200, text))) if String::from_utf8_lossy(&text).contains(&label))
            {
                return Ok(());
            }
        }
        Err(Violation::liveness(
            "honest",
            format!("no node that has used `{}` shows a metric with {label}", dependency.name),
        ))
    }
}

/// Returns the size of a majority of the voters if one is running and fully connected, and otherwise 0.
fn connected_majority(voters: usize, running: &[usize], cuts: &[(usize, usize)]) -> usize {
    let majority = voters / 2 + 1;
    let is_connected = |set: u32| {
        let has = |node: &usize| running.iter().position(|it| it == node).is_some_and(|at| set >> at & 1 == 1);
        set.count_ones() as usize == majority && !cuts.iter().any(|(from, to)| has(from) && has(to))
    };
    if (0..1 << running.len()).any(is_connected) { majority } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_majority_needs_all_its_links_and_processes() {
        assert_eq!(connected_majority(3, &[0, 1, 2], &[(0, 1), (2, 0)]), 2);
        assert_eq!(connected_majority(3, &[0, 1], &[(0, 1)]), 0);
        assert_eq!(connected_majority(5, &[0, 1, 2, 3, 4], &[(0, 1), (1, 2), (2, 3), (3, 4), (4, 0)]), 0);
    }
}
