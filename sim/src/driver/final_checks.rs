//! The finale: all faults end, the cluster must converge, accept new writes and still have every acknowledged write
//! (L1, L2; TigerBeetle's liveness mode, openraft's three steps).

use std::time::Duration;

use super::steps::DRIVER;
use super::{Carried, Driver, api::PAUSE};
use crate::cluster::{Change, Status};
use crate::outcome::Violation;
use crate::scenario::AuditFault;
use crate::sites::Site;
use crate::workload::history::{Ask, Outcome, Phase};
use crate::world::accounts;
use crate::world::kms::Mood;

/// Longest time until a node is active after all faults ended and all nodes were unsealed.
const ACTIVE_WITHIN: Duration = Duration::from_secs(15);
/// Longest time until every node serves.
const SERVE_WITHIN: Duration = Duration::from_secs(30);

impl Driver {
    pub(super) async fn finale(&mut self) -> Carried {
        self.hands.note(format_args!("finale"));
        if self.operator.is_demoted {
            return Err(Violation::harness("the scenario ends without a primary: promote a site"));
        }
        self.heal_all().await?;
        let failed = |what: String| Violation::liveness("serves-again", what);
        for node in self.scenario.sites.all().flat_map(|site| self.members_at(site)) {
            self.unseal(node, SERVE_WITHIN).await.map_err(failed)?;
        }
        self.wait_active(ACTIVE_WITHIN).await.map_err(failed)?;
        self.wait_all_serve(SERVE_WITHIN).await.map_err(failed)?;
        self.wait_voters(self.hands.primary(), SERVE_WITHIN).await.map_err(failed)?;
        self.wait_statuses(SERVE_WITHIN).await.map_err(failed)?;
        self.atlas.whole();
        self.stop_load().await;
        self.final_calls().await;
        if let Some(objects) = &self.objects {
            let failed = objects.finale(&self.members()).await;
            self.violations.extend(failed);
        }
        if let Some(access) = &self.access {
            let is_alone = self.lending.is_none() && self.objects.is_none();
            let failed = access.finale(&self.http, &self.members(), is_alone).await;
            self.violations.extend(failed.into_iter().map(|what| Violation::liveness("serves-again", what)));
        }
        if let Some(lending) = &self.lending {
            let failed = lending.finale(&self.http, &self.members()).await;
            self.violations.extend(failed.into_iter().map(|what| Violation::liveness("serves-again", what)));
        }
        // The load on secrets deletes nothing.
        if self.access.is_some() || self.lending.is_some() || self.objects.is_some() {
            self.expect_no_leftovers().await?;
        }
        if self.operator.secondary.is_some() {
            self.expect_in_step(SERVE_WITHIN).await?;
            self.expect_secondary(self.hands.primary().other(), SERVE_WITHIN).await?;
        }
        self.watch_exits();
        Ok(())
    }

    /// Heals links and disks, continues suspended processes and starts nodes that are down. Restarts nodes whose disk
    /// failed, because only a new process uses such a disk again.
    async fn heal_all(&mut self) -> Carried {
        self.watch_exits();
        self.hands.change(Change::HealLinks).await?;
        if self.scenario.kms.is_some() {
            self.hands.change(Change::Kms { number: None, mood: Mood::Well }).await?;
        }
        if self.scenario.leases.is_some() {
            self.hands.change(Change::Services(accounts::Mood::Well)).await?;
        }
        for node in 0..self.hands.size() {
            if self.hands.is_paused(node) {
                self.hands.change(Change::Resume(vec![node])).await?;
            }
            let failing = self.hands.has_disk_fault(node);
            if failing {
                self.hands.change(Change::HealDisk(node)).await?;
            }
            if !self.scenario.audit.is_empty() {
                self.hands.change(Change::Audit(node, AuditFault::None)).await?;
            }
            let running = self.hands.status(node) == Status::Running;
            if self.abandoned.contains(&node) || (running && !self.excused.contains(&node) && !failing) {
                continue;
            }
            if running && !self.atlas.is_damaged(node) {
                self.hands.change(Change::Crash(vec![node])).await?;
                self.hands.change(Change::Start(node)).await?;
            } else if !running {
                self.hands.change(Change::Start(node)).await?;
            }
        }
        Ok(())
    }

    /// Returns the nodes that must serve the clients.
    pub(super) fn members(&self) -> Vec<usize> {
        self.members_at(self.hands.primary())
    }

    pub(super) fn members_at(&self, site: Site) -> Vec<usize> {
        self.scenario.sites.nodes(site).filter(|node| !self.abandoned.contains(node)).collect()
    }

    /// Waits until every node answers reads and writes.
    pub(super) async fn wait_all_serve(&self, within: Duration) -> Result<(), String> {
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
    async fn final_calls(&mut self) {
        for node in self.members() {
            let ask = Ask::Put { serial: self.kv.next_serial(), cas: None };
            let op = self.kv.call(&self.http, DRIVER, node, "final", ask, Phase::Final).await;
            if !matches!(op.outcome, Outcome::Written { .. }) {
                let what = format!("a new write on a healed cluster failed: {op}");
                self.violations.push(Violation::liveness("serves-again", what));
            }
        }
        let keys: Vec<String> = self.kv.keys().into_iter().chain(["probe".to_string(), "final".to_string()]).collect();
        for node in self.members() {
            for key in &keys {
                self.kv.call(&self.http, DRIVER, node, key, Ask::Get, Phase::Final).await;
            }
        }
    }
}
