//! The free operator's calls. Each goes to a random running node of its site, and is made once: any answer is allowed,
//! and the checkers judge what follows from it.

use std::time::Duration;

use hyper::Method;
use serde_json::{Value, json};

use super::{LOOK, RandomOperator, pick};
use crate::base::outcome::Violation;
use crate::base::rng::SeededRng;
use crate::base::sites::Site;
use crate::check::operator::FOLDER;
use crate::cluster::http::HttpResponse;
use crate::driver::Driver;
use crate::driver::api::json_strings;
use crate::driver::rekey::{RekeyOutcome, UNSEAL_FORMS};
use crate::driver::replication::{DR, PATIENCE, wait_or_time_out};

/// Time that the operator waits for an answer. It is longer than all waits of the server.
const DEADLINE: Duration = Duration::from_secs(30);

/// Number of attempts to list the writes of a promoted site.
const LIST_ATTEMPTS: usize = 8;

const POLICY: &str = r#"
path "sys/replication/dr/secondary/*" { capabilities = ["update"] }
path "sys/step-down" { capabilities = ["update", "sudo"] }
"#;

impl Driver {
    /// Creates a DR operation token at the primary, as the runbook does.
    pub(super) async fn create_batch_operation_token(&self) -> Result<String, Violation> {
        let end = tokio::time::Instant::now() + PATIENCE;
        let wanted = json!({ "type": "batch", "policies": ["dr-operator"], "ttl": "24h" });
        loop {
            let (node, policy) = (self.leader_at(Site::Main).await?, json!({ "policy": POLICY }));
            let written = self.call(node, Method::PUT, "/v1/sys/policies/acl/dr-operator", Some(policy)).await;
            let answer = self.call(node, Method::POST, "/v1/auth/token/create-orphan", Some(wanted.clone())).await;
            let token = answer.as_ref().and_then(|answer| answer.body["auth"]["client_token"].as_str());
            if let Some(token) = token.filter(|_| written.as_ref().is_some_and(|answer| answer.status < 300)) {
                return Ok(token.to_string());
            }
            wait_or_time_out(end, || format!("main made no DR operation token: {written:?}, {answer:?}")).await?;
        }
    }
}

impl RandomOperator<'_> {
    /// Reads the status, promotes the site, and lists the writes that it has then.
    pub(super) async fn promote(&self, site: Site, force: bool, draw: &SeededRng) -> Option<HttpResponse> {
        let (asked, before) = (self.now_ns(), self.replication_status(site, draw).await);
        let body = json!({ "force": force, "primary_cluster_addr": self.balancer_endpoint(site) });
        let (began, answer) = (self.now_ns(), self.post(site, "secondary/promote", body, draw).await);
        let warnings = answer.iter().flat_map(|answer| json_strings(&answer.body["warnings"]));
        let loss: Vec<String> = warnings.filter(|warning| warning.contains("missing")).collect();
        let lag = loss.iter().find_map(|warning| warning.split_once("in the last ")?.1.split(' ').next()?.parse().ok());
        let fields = format!("force={force} warns={} lag_ms={}", !loss.is_empty(), format_millis(lag));
        self.trace_call("promote", site, began, answer.as_ref(), &fields);
        match &answer {
            Some(answer) if answer.status == 400 => {
                let is_for_role = ["force=true", "cannot be promoted"].map(|it| answer.body.to_string().contains(it));
                let after = self.replication_status(site, draw).await;
                let is_promotable = before["promotable"] == true && after["promotable"] == true;
                if is_for_role.contains(&true) && is_promotable && before["role"] == after["role"] {
                    self.trace_event(format_args!("refusal site={site} began={asked} {}", answer.body["errors"]));
                }
            }
            _ => self.list_writes(site, draw).await,
        }
        answer
    }

    async fn list_writes(&self, site: Site, draw: &SeededRng) {
        let path = format!("/v1/secret/metadata/{FOLDER}?list=true");
        for _ in 0..LIST_ATTEMPTS {
            let Some(node) = self.draw_node_at(site, draw) else { return };
            let (began, token) = (self.now_ns(), &self.driver.keys.token);
            let answer = self.driver.call_as(token, node, Method::GET, &path, None).await;
            if let Some(answer) = answer.filter(|answer| matches!(answer.status, 200 | 404)) {
                let writes = json_strings(&answer.body["data"]["keys"]).join(",");
                return self.trace_event(format_args!("list site={site} began={began} writes={writes}"));
            }
            tokio::time::sleep(LOOK).await;
        }
    }

    /// Returns the status of replication, or null if the site does not answer.
    pub(super) async fn replication_status(&self, site: Site, draw: &SeededRng) -> Value {
        let Some(node) = self.draw_node_at(site, draw) else { return Value::Null };
        let (began, status) = (self.now_ns(), self.driver.node_status(node).await.unwrap_or_default());
        if status["mode"] == "secondary" {
            let (role, lag) = (status["role"].as_str().unwrap_or("-"), format_millis(status["lag_seconds"].as_f64()));
            self.trace_event(format_args!(
                "status site={site} began={began} role={role} lag_ms={lag} {}",
                format_lagging_secondaries(&status)
            ));
        }
        status
    }

    pub(super) async fn demote(&self, site: Site, draw: &SeededRng) {
        let (began, answer) = (self.now_ns(), self.post(site, "primary/demote", json!({}), draw).await);
        let fields = answer.as_ref().map(|answer| format_lagging_secondaries(&answer.body["data"])).unwrap_or_default();
        self.trace_call("demote", site, began, answer.as_ref(), &fields);
        if draw.one_in(2) {
            self.replication_status(site, draw).await;
        }
    }

    pub(super) async fn join_primary(&self, site: Site, primary: Site, draw: &SeededRng) {
        let id = {
            let mut state = self.state();
            state.ids += 1;
            format!("{site}-{}", state.ids)
        };
        let made = self.post(primary, "primary/secondary-token", json!({ "id": id }), draw).await;
        let Some(token) = made.as_ref().and_then(|answer| answer.body["wrap_info"]["token"].as_str()) else { return };
        self.state().activation_tokens.push(token.to_string());
        let is_disabled = self.replication_status(site, draw).await["mode"] == "disabled";
        let path = if is_disabled { "secondary/enable" } else { "secondary/update-primary" };
        let (began, answer) = (self.now_ns(), self.post(site, path, json!({ "token": token }), draw).await);
        self.trace_call("join", site, began, answer.as_ref(), &format!("other={primary}"));
    }

    pub(super) async fn forget_primary(&self, site: Site, draw: &SeededRng) {
        let (began, body) = (self.now_ns(), json!({ "token": "" }));
        let answer = self.post(site, "secondary/update-primary", body, draw).await;
        self.trace_call("forget", site, began, answer.as_ref(), "");
    }

    pub(super) async fn update_primary_address(&self, site: Site, primary: Site, draw: &SeededRng) {
        self.state().misdirected.insert(site);
        let (began, body) = (self.now_ns(), json!({ "update_primary_addrs": self.cluster_addresses(primary) }));
        let answer = self.post(site, "secondary/update-primary", body, draw).await;
        self.trace_call("move", site, began, answer.as_ref(), &format!("other={primary}"));
    }

    pub(super) async fn enable_primary(&self, site: Site, draw: &SeededRng) {
        self.post(site, "primary/enable", json!({ "primary_cluster_addr": self.balancer_endpoint(site) }), draw).await;
    }

    pub(super) async fn disable_replication(&self, site: Site, draw: &SeededRng) {
        let is_primary = self.replication_status(site, draw).await["mode"] == "primary";
        self.post(site, if is_primary { "primary/disable" } else { "secondary/disable" }, json!({}), draw).await;
    }

    pub(super) async fn revoke_random_secondary(&self, site: Site, draw: &SeededRng) {
        let ids = json_strings(&self.replication_status(site, draw).await["known_secondaries"]);
        if !ids.is_empty() {
            self.revoke_secondary(site, &ids[draw.index(ids.len())], draw).await;
        }
    }

    pub(super) async fn revoke_secondary(&self, site: Site, id: &str, draw: &SeededRng) {
        let (began, body) = (self.now_ns(), json!({ "id": id }));
        let answer = self.post(site, "primary/revoke-secondary", body, draw).await;
        self.trace_call("revoke", site, began, answer.as_ref(), &format!("other={}", site_of_token_id(id)));
    }

    /// Replaces the shares of a site. The operator keeps all earlier shares, because other sites may need them.
    pub(super) async fn rekey(&self, site: Site, draw: &SeededRng) {
        let Some(node) = self.draw_node_at(site, draw) else { return };
        let sets = self.state().shares.clone();
        for shares in sets.iter().rev() {
            match self.driver.try_rekey_at(node, UNSEAL_FORMS[0], shares).await {
                RekeyOutcome::OldSharesInvalid => {}
                RekeyOutcome::AttemptLost => return,
                RekeyOutcome::New(shares) => {
                    self.state().shares.push(shares.clone());
                    let path = "/v1/sys/rekey/verify";
                    let begun = self.driver.call(node, Method::GET, path, None).await;
                    self.driver
                        .submit_shares(node, path, &shares, &begun.map_or(Value::Null, |it| it.body["nonce"].clone()))
                        .await;
                    return;
                }
            }
        }
    }

    pub(super) async fn step_down(&self, site: Site, draw: &SeededRng) {
        if let Some(node) = self.draw_node_at(site, draw) {
            self.driver.call_as(&self.token, node, Method::PUT, "/v1/sys/step-down", None).await;
        }
    }

    /// Calls a path below `sys/replication/dr` with the token that it needs.
    async fn post(&self, site: Site, path: &str, body: Value, draw: &SeededRng) -> Option<HttpResponse> {
        let own = self.driver.operator.own_keys.get(&site).filter(|_| self.state().never_joined.contains(&site));
        let needs_root = path.starts_with("primary/") || path == "secondary/enable";
        let token = if needs_root { &own.unwrap_or(&self.driver.keys).token } else { &self.token };
        let (node, path) = (self.draw_node_at(site, draw)?, format!("{DR}/{path}"));
        self.driver.call_within(DEADLINE, token, node, Method::POST, &path, Some(&body)).await
    }

    fn draw_node_at(&self, site: Site, draw: &SeededRng) -> Option<usize> {
        let live = self.driver.live_nodes_at(site);
        (!live.is_empty()).then(|| pick(draw, &live))
    }

    fn trace_call(&self, name: &str, site: Site, began: u64, answer: Option<&HttpResponse>, fields: &str) {
        // A call without a running node has ended at once. It was never sent, so it cannot take effect later.
        if answer.is_some() || self.now_ns() > began {
            let (status, errors) = answer.map_or((0, &Value::Null), |answer| (answer.status, &answer.body["errors"]));
            self.trace_event(format_args!("{name} site={site} began={began} status={status} {fields} errors={errors}"));
        }
    }
}

/// Returns the fields for a demoted site's report about its secondaries, if `data` has one.
fn format_lagging_secondaries(data: &Value) -> String {
    let ids = json_strings(&data["lagging_secondaries"]);
    let sites: Vec<&str> = ids.iter().map(|id| site_of_token_id(id)).collect();
    match data["lagging_secondaries"].is_array() {
        true => format!("last_wal={} lagging={}", data["last_wal"], sites.join(",")),
        false => String::new(),
    }
}

/// Returns the name of the site for which the activation token with this id was made.
fn site_of_token_id(id: &str) -> &str {
    id.split('-').next().unwrap_or(id)
}

fn format_millis(seconds: Option<f64>) -> String {
    seconds.map_or("-".to_string(), |seconds| format!("{:.0}", seconds * 1e3))
}
