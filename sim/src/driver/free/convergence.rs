//! The end of a round, and the way back to one primary. Whatever the operator has done, the runbook's commands must
//! bring all sites into step again.

use std::collections::BTreeSet;
use std::time::Duration;

use hyper::Method;
use serde_json::Value;
use tokio::time::Instant;

use super::{LOOK, RandomOperator};
use crate::base::outcome::Violation;
use crate::base::rng::SeededRng;
use crate::base::sites::Site;
use crate::check::operator::{NodeSurvey, OperatorJournal, honest_readiness, one_site_serves};
use crate::driver::StepResult;
use crate::driver::api::json_strings;

/// Longest time until the sites have settled. A promoted site that its former primary has refused pauses for 30 s.
const SETTLE_WITHIN: Duration = Duration::from_secs(60);

/// Longest time until all sites follow one primary.
const ORDER_WITHIN: Duration = Duration::from_secs(120);

/// Number of ids at a primary from which on the operator revokes the unused ones. A primary has at most eight.
const MANY_IDS: usize = 6;

impl RandomOperator<'_> {
    /// Heals the links, and waits until the answers of all nodes fit together. Firewalls and balancers stay.
    pub(super) async fn heal_and_wait(&self) -> StepResult {
        let end = Instant::now() + SETTLE_WITHIN;
        loop {
            // The second operator may have caused another fault.
            self.heal_links_and_start_nodes().await?;
            tokio::time::sleep(2 * LOOK).await;
            let (survey, evidence) = (self.survey_nodes().await, self.evidence());
            let mut nodes = 0..self.sites.node_count();
            let silent = nodes.find(|node| !survey.serving.contains(node) && !survey.refusing.contains(node));
            let silent = silent.map(|node| format!("n{} neither serves nor refuses as a secondary", node + 1));
            let wrong = honest_readiness::check_readiness(&survey)
                .or_else(|| {
                    one_site_serves::check_survey(&OperatorJournal::from_evidence(&evidence), &survey, self.now_ns())
                })
                .or_else(|| silent.map(|what| Violation::liveness("serves-again", what)));
            match wrong {
                None => return Ok(()),
                Some(violation) if Instant::now() > end => return Err(violation),
                Some(_) => {}
            }
        }
    }

    async fn survey_nodes(&self) -> NodeSurvey {
        let (closed, guarded) = self.state().network.firewall_rules();
        let mut survey = NodeSurvey { closed, guarded, ..NodeSurvey::default() };
        for node in self.driver.cluster.live_nodes() {
            let read = self.driver.call_as(&self.driver.keys.token, node, Method::GET, "/v1/secret/data/ping", None);
            match read.await {
                Some(answer) if answer.is_secondary_refusal() => survey.refusing.insert(node),
                Some(answer) if answer.status == 404 => survey.serving.insert(node),
                _ => self.state().sealed.insert(node),
            };
            let ready = self.driver.call_as("", node, Method::GET, "/v1/sys/health/ready", None).await;
            survey.ready.extend(ready.filter(|answer| answer.status == 200).map(|_| node));
        }
        survey
    }

    /// Makes one site the primary, and waits until the others are in step with it. Returns that site.
    pub(super) async fn restore_single_primary(&self, draw: &SeededRng) -> Result<Site, Violation> {
        self.open_routes().await?;
        let (drawn, is_first) = (self.draw_sites(draw).0, !self.state().never_joined.is_empty());
        let primary = if is_first { Site::Main } else { drawn };
        self.driver.cluster.trace_event(format_args!("order primary={primary}"));
        let (draw, end) = (SeededRng::new(draw.next_u64(), "order"), Instant::now() + ORDER_WITHIN);
        let mut head = None;
        while let Some(what) = self.advance_to_single_primary(primary, &mut head, &draw).await {
            if Instant::now() > end {
                let what = format!("the sites did not follow {primary} within {ORDER_WITHIN:?}: {what}");
                return Err(Violation::liveness("replicates", what));
            }
            tokio::time::sleep(LOOK).await;
        }
        self.state().never_joined.clear();
        Ok(primary)
    }

    /// Makes the next calls on the way to order. Returns the status of a site that is not yet as it should be. `head`
    /// is the position that the secondaries must reach.
    async fn advance_to_single_primary(
        &self,
        primary: Site,
        head: &mut Option<u64>,
        draw: &SeededRng,
    ) -> Option<String> {
        let mut others = Vec::new();
        for site in self.sites.all().filter(|site| *site != primary) {
            let status = self.replication_status(site, draw).await;
            if status["mode"] == "primary" {
                self.demote(site, draw).await;
            }
            others.push((site, status));
        }
        let own = self.replication_status(primary, draw).await;
        match own["role"].as_str().or(own["mode"].as_str()) {
            Some("primary") => {}
            role => {
                match role {
                    Some("disabled") => self.enable_primary(primary, draw).await,
                    Some("empty") => self.disable_replication(primary, draw).await,
                    _ => drop(self.promote(primary, true, draw).await),
                }
                *head = None;
                return Some(format!("{primary} reports {own}"));
            }
        }
        *head = head.or(own["last_wal"].as_u64());
        let admitted = own["secondaries"].as_array().into_iter().flatten();
        let admitted: BTreeSet<&str> = admitted.filter_map(|secondary| secondary["node_id"].as_str()).collect();
        let ids = json_strings(&own["known_secondaries"]);
        for id in ids.iter().filter(|id| ids.len() >= MANY_IDS && !admitted.contains(id.as_str())) {
            self.revoke_secondary(primary, id, draw).await;
        }
        let mut wrong = None;
        for (site, status) in others {
            let is_misled = self.state().misdirected.remove(&site);
            let is_admitted = status["secondary_id"].as_str().is_some_and(|id| admitted.contains(id));
            if is_misled || !is_admitted {
                // The new token replaces the old one, so a join that fails here is repeated.
                self.join_primary(site, primary, draw).await;
            }
            if is_misled || !is_admitted || !is_caught_up(&status, *head) {
                wrong = Some(format!("{site} reports {status}"));
            }
        }
        wrong
    }
}

fn is_caught_up(status: &Value, head: Option<u64>) -> bool {
    status["role"] == "following"
        && status["state"] == "stream-wals"
        && status["promotable"] == true
        && status["last_remote_wal"].as_u64() >= head
}
