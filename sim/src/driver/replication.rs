//! The operator's steps for two sites, which follow the runbook: set up replication, switch, fail over and fail back.

use std::collections::BTreeMap;
use std::time::Duration;

use hyper::Method;
use serde_json::{Value, json};

use super::api::PAUSE;
use super::{Driver, InitKeys, StepResult};
use crate::base::outcome::Violation;
use crate::base::sites::Site;
use crate::check::support::failovers::PROMOTION;
use crate::cluster::ClusterChange;
use crate::cluster::http::HttpResponse;
use crate::scenario::steps::SiteAction;

/// The operator's knowledge of the two sites.
#[derive(Clone, Default)]
pub(super) struct ReplicationState {
    /// The keys of a secondary's own `operator init`, until all its nodes have the first copy.
    pub own_keys: BTreeMap<Site, InitKeys>,
    /// Whether `dr` was made a secondary.
    pub is_replicated: bool,
    /// Whether the free operator has acted. The checks of the runbook's steps cannot follow its history.
    pub is_free: bool,
    /// Whether the site of the clients was demoted, so that there is no primary.
    pub is_demoted: bool,
    /// The name under which the primary knows its secondary, while it has one.
    pub secondary: Option<String>,
    /// Activation tokens, DR operation tokens and `dr`'s own keys.
    pub secrets: Vec<String>,
    /// Number of activation tokens that were asked for.
    tokens: usize,
}

pub(super) const DR: &str = "/v1/sys/replication/dr";

/// Time after which the operator gives up a step.
pub(super) const PATIENCE: Duration = Duration::from_secs(30);

/// Time that the operator waits for one answer. `promote` may wait 10 s for the last entries.
const DEADLINE: Duration = Duration::from_secs(15);

impl Driver {
    pub(super) async fn run_site_step(&mut self, action: &SiteAction) -> StepResult {
        match *action {
            _ if self.operator.is_free => Err(Violation::harness("no step for two sites may follow `operate-freely`")),
            SiteAction::OperateFreely { least, most } => {
                self.run_random_operator(least + self.draw.number_below(most - least + 1)).await
            }
            SiteAction::Replicate => self.set_up_replication().await,
            SiteAction::Demote(site) => self.demote(site).await,
            SiteAction::Promote { site, force } => self.promote(site, force).await,
            SiteAction::Follow(site) => self.follow_primary(site).await,
            SiteAction::RevokeSecondary => self.revoke_secondary().await,
            SiteAction::CutSites => {
                let [main, dr]: [Vec<usize>; 2] = Site::ALL.map(|site| self.scenario.sites.nodes(site).collect());
                self.cluster.apply_change(ClusterChange::Cut { from: main.clone(), to: dr.clone() }).await?;
                self.cluster.apply_change(ClusterChange::Cut { from: dr, to: main }).await
            }
            SiteAction::ExpectInStep(within) => self.expect_caught_up(within).await,
            SiteAction::ExpectSecondary { site, within } => self.expect_secondary(site, within).await,
            SiteAction::ExpectFenced { site, within } => self.expect_fenced(site, within).await,
            SiteAction::ExpectNoPromotion(site) => self.expect_no_promotion(site).await,
        }
    }

    async fn set_up_replication(&mut self) -> StepResult {
        if self.operator.is_replicated {
            return Err(Violation::harness("`replicate` works once; a secondary gets a new primary with `follow`"));
        }
        let root = self.keys.token.clone();
        self.change_mode(Site::Main, "primary/enable", &root, json!({}), "primary").await?;
        let token = self.create_activation_token().await?;
        let own = self.operator.own_keys.get(&Site::Dr).cloned().unwrap_or_default().token;
        self.change_mode(Site::Dr, "secondary/enable", &own, json!({ "token": token }), "secondary").await?;
        self.operator.is_replicated = true;
        Ok(())
    }

    async fn demote(&mut self, site: Site) -> StepResult {
        self.change_mode(site, "primary/demote", &self.keys.token, json!({}), "secondary").await?;
        self.operator.is_demoted |= site == self.cluster.primary();
        Ok(())
    }

    /// Promotes a site and sends the clients there.
    async fn promote(&mut self, site: Site, force: bool) -> StepResult {
        let is_planned = self.operator.is_demoted;
        let token = self.generate_operation_token(site).await?;
        let lag = self.site_status(site).await?["lag_seconds"].as_f64();
        let lag = lag.map_or("-".to_string(), |seconds| format!("{:.0}", seconds * 1e3));
        self.cluster.trace_event(format_args!("{PROMOTION} site={site} planned={is_planned} lag_ms={lag}"));
        let body = json!({ "dr_operation_token": token, "force": force });
        self.change_mode(site, "secondary/promote", "", body, "primary").await?;
        self.cluster.send_clients_to(site);
        (self.operator.is_demoted, self.operator.secondary) = (false, None);
        Ok(())
    }

    /// Checks that a secondary is not promoted without `force` while its primary serves.
    async fn expect_no_promotion(&mut self, site: Site) -> StepResult {
        let body = json!({ "dr_operation_token": self.generate_operation_token(site).await? });
        let answer = self.post(site, "secondary/promote", "", &body).await?;
        let is_refused = answer.as_ref().is_some_and(|it| it.status == 400 && it.body.to_string().contains("force"));
        if is_refused && self.site_status(site).await?["mode"] == "secondary" {
            return Ok(());
        }
        Err(Violation::safety("one-primary", format!("{site} did not refuse a promotion without force: {answer:?}")))
    }

    /// Makes a secondary follow the present primary.
    async fn follow_primary(&mut self, site: Site) -> StepResult {
        if site == self.cluster.primary() {
            return Err(Violation::harness(format!(
                "{site} has the clients, so it cannot follow: promote the other site"
            )));
        }
        let (token, end) = (self.create_activation_token().await?, tokio::time::Instant::now() + PATIENCE);
        loop {
            // A call whose answer was lost has ended its operation token.
            let body = json!({ "dr_operation_token": self.generate_operation_token(site).await?, "token": token });
            let answer = self.post(site, "secondary/update-primary", "", &body).await?;
            if is_success(answer.as_ref()) {
                return Ok(());
            }
            wait_or_time_out(end, || format!("secondary/update-primary failed at {site}: {answer:?}")).await?;
        }
    }

    async fn revoke_secondary(&mut self) -> StepResult {
        let id = self.operator.secondary.take().ok_or_else(|| Violation::harness("the primary has no secondary"))?;
        self.post_until_success(
            self.cluster.primary(),
            "primary/revoke-secondary",
            &self.keys.token,
            &json!({ "id": id }),
        )
        .await?;
        self.expect_replication_stopped().await
    }

    /// Asks the primary for a token with which the other site can follow it.
    async fn create_activation_token(&mut self) -> Result<String, Violation> {
        let (primary, end) = (self.cluster.primary(), tokio::time::Instant::now() + PATIENCE);
        loop {
            // A token whose answer was lost has used up its name.
            self.operator.tokens += 1;
            let id = format!("{}-{}", primary.other(), self.operator.tokens);
            let answer = self.post(primary, "primary/secondary-token", &self.keys.token, &json!({ "id": id })).await?;
            if let Some(token) = answer.as_ref().and_then(|answer| answer.body["wrap_info"]["token"].as_str()) {
                self.operator.secrets.push(token.to_string());
                self.operator.secondary = Some(id);
                return Ok(token.to_string());
            }
            wait_or_time_out(end, || format!("{primary} made no activation token: {answer:?}")).await?;
        }
    }

    /// Makes a DR operation token on a secondary, from the primary's shares.
    pub(super) async fn generate_operation_token(&mut self, site: Site) -> Result<String, Violation> {
        let end = tokio::time::Instant::now() + PATIENCE;
        loop {
            let node = self.leader_at(site).await?;
            match self.try_operation_token(node).await {
                Ok(token) => return Ok(token),
                Err(answers) => {
                    wait_or_time_out(end, || format!("{site} made no DR operation token: {answers}")).await?
                }
            }
        }
    }

    /// Makes one attempt. The error has the node's answers.
    pub(super) async fn try_operation_token(&mut self, node: usize) -> Result<String, String> {
        self.try_token_from_shares(node, "", &format!("{DR}/secondary/generate-operation-token")).await
    }

    /// Repeats a call until it succeeds, or until the site has this mode, because an answer may be lost.
    async fn change_mode(&self, site: Site, path: &str, token: &str, body: Value, mode: &str) -> StepResult {
        let end = tokio::time::Instant::now() + PATIENCE;
        loop {
            let answer = self.post(site, path, token, &body).await?;
            if is_success(answer.as_ref()) || self.site_status(site).await?["mode"] == mode {
                return Ok(());
            }
            wait_or_time_out(end, || format!("{path} failed at {site}: {answer:?}")).await?;
        }
    }

    /// Repeats a call until it succeeds.
    async fn post_until_success(&self, site: Site, path: &str, token: &str, body: &Value) -> StepResult {
        let end = tokio::time::Instant::now() + PATIENCE;
        loop {
            let answer = self.post(site, path, token, body).await?;
            // The answer to an earlier revocation may have been lost.
            let is_gone = answer.as_ref().is_some_and(|it| it.body.to_string().contains("no secondary has this id"));
            if is_success(answer.as_ref()) || is_gone {
                return Ok(());
            }
            wait_or_time_out(end, || format!("{path} failed at {site}: {answer:?}")).await?;
        }
    }

    /// Calls a path below `sys/replication/dr` on the leader of a site.
    async fn post(&self, site: Site, path: &str, token: &str, body: &Value) -> Result<Option<HttpResponse>, Violation> {
        let node = self.leader_at(site).await?;
        Ok(self.call_within(DEADLINE, token, node, Method::POST, &format!("{DR}/{path}"), Some(body)).await)
    }

    /// Returns the status of replication on the leader of a site.
    pub(super) async fn site_status(&self, site: Site) -> Result<Value, Violation> {
        let end = tokio::time::Instant::now() + PATIENCE;
        loop {
            if let Some(status) = self.node_status(self.leader_at(site).await?).await {
                return Ok(status);
            }
            wait_or_time_out(end, || format!("{site} does not report the status of replication")).await?;
        }
    }

    pub(super) async fn node_status(&self, node: usize) -> Option<Value> {
        let answer = self.call_as("", node, Method::GET, &format!("{DR}/status"), None).await;
        answer.filter(|answer| answer.status == 200).map(|answer| answer.body["data"].clone())
    }
}

fn is_success(answer: Option<&HttpResponse>) -> bool {
    answer.is_some_and(|answer| answer.status < 300)
}

/// Waits before the next attempt, or fails with the text of `what` if `end` has passed.
pub(super) async fn wait_or_time_out(end: tokio::time::Instant, what: impl FnOnce() -> String) -> StepResult {
    if tokio::time::Instant::now() > end {
        return Err(Violation::liveness("replicates", what()));
    }
    tokio::time::sleep(PAUSE).await;
    Ok(())
}
