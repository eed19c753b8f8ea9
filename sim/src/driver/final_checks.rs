//! The finale: all faults end, the cluster must converge, accept new writes and still have every acknowledged write
//! (L1, L2; TigerBeetle's liveness mode, openraft's three steps).

use std::time::Duration;

use super::steps::{DRIVER, UNSEAL};
use super::{Driver, StepResult, api::PAUSE};
use crate::base::outcome::Violation;
use crate::base::sites::Site;
use crate::cluster::{ClusterChange, ProcessStatus};
use crate::fault::{AuditFault, KmsFaultMode, ServiceFaultMode};
use crate::history::kv::{KvCall, KvOutcome, Phase};

/// Longest time until a node is active after all faults ended and all nodes were unsealed.
const ACTIVE_WITHIN: Duration = Duration::from_secs(15);
/// Longest time until every node serves.
const SERVE_WITHIN: Duration = Duration::from_secs(30);

impl Driver {
    pub(super) async fn run_final_checks(&mut self) -> StepResult {
        self.cluster.trace_event(format_args!("finale"));
        if self.operator.is_demoted {
            return Err(Violation::harness("the scenario ends without a primary: promote a site"));
        }
        if self.restore_began.is_some() {
            return Err(Violation::harness(
                "the outcome of `try-restore` is unknown: add a `restore-snapshot` after it",
            ));
        }
        self.heal_all().await?;
        let failed = |what: String| Violation::liveness("serves-again", what);
        for node in self.scenario.sites.all().flat_map(|site| self.members_at(site)) {
            self.unseal(node, if self.scenario.kms.is_some() { UNSEAL } else { SERVE_WITHIN }).await.map_err(failed)?;
        }
        self.wait_active(ACTIVE_WITHIN).await.map_err(failed)?;
        self.wait_until_all_nodes_serve(SERVE_WITHIN).await.map_err(failed)?;
        self.wait_voters(self.cluster.primary(), SERVE_WITHIN).await.map_err(failed)?;
        self.wait_correct_statuses(SERVE_WITHIN).await.map_err(failed)?;
        self.damage_budget.clear_damage();
        self.stop_load().await;
        self.make_final_calls().await;
        if self.scenario.self_init.is_some() {
            self.expect_fully_initialized().await?;
        }
        if let Some(objects) = &self.objects {
            let failed = objects.run_final_checks(&self.members()).await;
            self.violations.extend(failed);
        }
        if let Some(access) = &self.access {
            let has_other_tokens = self.has_generated_root
                || self.has_had_accident
                || self.dependencies.tokens.is_some()
                || self.subscribers.is_some()
                || self.requesters.is_some();
            let is_alone = self.lease_workload.is_none() && self.objects.is_none() && !has_other_tokens;
            let failed = access.run_final_checks(&self.http, &self.members(), is_alone).await;
            self.violations.extend(failed.into_iter().map(|what| Violation::liveness("serves-again", what)));
        }
        if let Some(lending) = &self.lease_workload {
            let failed = lending.run_final_checks(&self.http, &self.members()).await;
            self.violations.extend(failed.into_iter().map(|what| Violation::liveness("serves-again", what)));
        }
        // The load on secrets deletes nothing.
        if self.access.is_some() || self.lease_workload.is_some() || self.objects.is_some() || self.has_had_accident {
            self.expect_no_orphan_records().await?;
        }
        if self.operator.secondary.is_some() {
            self.expect_caught_up(SERVE_WITHIN).await?;
            self.expect_secondary(self.cluster.primary().other(), SERVE_WITHIN).await?;
        }
        self.report_unexpected_exits();
        Ok(())
    }

    /// Heals links and disks, continues suspended processes and starts nodes that are down. Restarts nodes whose disk
    /// failed, because only a new process uses such a disk again.
    async fn heal_all(&mut self) -> StepResult {
        self.report_unexpected_exits();
        self.repair_dependency().await?;
        self.cluster.apply_change(ClusterChange::HealLinks).await?;
        if self.scenario.kms.is_some() {
            self.cluster.apply_change(ClusterChange::Kms { number: None, mood: KmsFaultMode::Well }).await?;
        }
        if self.scenario.leases.is_some() {
            self.cluster.apply_change(ClusterChange::Services(ServiceFaultMode::Well)).await?;
        }
        for node in 0..self.cluster.size() {
            if self.cluster.is_paused(node) {
                self.cluster.apply_change(ClusterChange::Resume(vec![node])).await?;
            }
            let failing = self.cluster.has_disk_fault(node);
            if failing {
                self.cluster.apply_change(ClusterChange::HealDisk(node)).await?;
            }
            if !self.scenario.audit.is_empty() {
                self.cluster.apply_change(ClusterChange::Audit(node, AuditFault::None)).await?;
            }
            let running = self.cluster.status(node) == ProcessStatus::Running;
            if self.abandoned.contains(&node) || (running && !self.excused.contains(&node) && !failing) {
                continue;
            }
            if running && !self.damage_budget.is_damaged(node) {
                self.cluster.apply_change(ClusterChange::Crash(vec![node])).await?;
                self.cluster.apply_change(ClusterChange::Start(node)).await?;
            } else if !running {
                self.cluster.apply_change(ClusterChange::Start(node)).await?;
            }
        }
        Ok(())
    }

    /// Returns the nodes that must serve the clients.
    pub(super) fn members(&self) -> Vec<usize> {
        self.members_at(self.cluster.primary())
    }

    pub(super) fn members_at(&self, site: Site) -> Vec<usize> {
        self.scenario.sites.nodes(site).filter(|node| !self.abandoned.contains(node)).collect()
    }

    /// Waits until every node answers reads and writes.
    pub(super) async fn wait_until_all_nodes_serve(&self, within: Duration) -> Result<(), String> {
        let end = tokio::time::Instant::now() + within;
        for node in self.members() {
            loop {
                let path = "/v1/secret/data/ping";
                let answer = self.call(node, hyper::Method::GET, path, None).await;
                if answer.as_ref().is_some_and(|answer| matches!(answer.status, 200 | 404)) {
                    break;
                }
                if tokio::time::Instant::now() > end {
                    return Err(format!(
                        "n{} did not serve within {within:?}; its last answer was {answer:?}",
                        node + 1
                    ));
                }
                tokio::time::sleep(PAUSE).await;
            }
        }
        Ok(())
    }

    /// Writes through each node, then reads every key through each node.
    async fn make_final_calls(&mut self) {
        for node in self.members() {
            let ask = KvCall::Put { serial: self.kv.next_serial(), cas: None };
            let op = self.kv.call(&self.http, DRIVER, node, "final", ask, Phase::Final).await;
            if !matches!(op.outcome, KvOutcome::Written { .. }) {
                let what = format!("a new write on a healed cluster failed: {op}");
                self.violations.push(Violation::liveness("serves-again", what));
            }
        }
        let keys: Vec<String> = self.kv.keys().into_iter().chain(["probe".to_string(), "final".to_string()]).collect();
        for node in self.members() {
            for key in &keys {
                self.kv.call(&self.http, DRIVER, node, key, KvCall::Get, Phase::Final).await;
            }
        }
    }
}
