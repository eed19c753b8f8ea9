//! The operator's calls, which use the Vault API.

use std::time::Duration;

use hyper::Method;
use serde_json::{Value, json};

use super::Driver;
use crate::base::sites::Site;
use crate::check::sealed::SEAL;
use crate::cluster::http::HttpResponse;
use crate::cluster::node_name;
use crate::services::kms::SealConfig;
use crate::workload::throttle;

/// Time that the operator waits for one answer.
const DEADLINE: Duration = Duration::from_secs(5);
/// Time between two attempts of the operator.
pub const PAUSE: Duration = Duration::from_millis(50);

/// Keys that `operator init` returned.
#[derive(Clone, Debug, Default)]
pub struct InitKeys {
    pub shares: Vec<String>,
    /// Invalid shares: they were replaced, or they are new and not verified yet.
    pub invalid_shares: Vec<String>,
    pub token: String,
}

impl InitKeys {
    /// Makes the new shares the valid ones, and the old shares invalid.
    pub fn swap_shares(&mut self) {
        std::mem::swap(&mut self.shares, &mut self.invalid_shares);
    }
}

impl Driver {
    /// Waits before the next look at something that may take minutes. The pause is longer in calm times, but the last
    /// look is at most one short pause after `end`.
    pub(super) async fn wait_before_poll(&self, end: tokio::time::Instant) {
        let pause = throttle::idle_time(&self.cluster).map_or(PAUSE, |_| 10 * PAUSE);
        tokio::time::sleep_until((tokio::time::Instant::now() + pause).min(self.extended_deadline(end) + PAUSE)).await;
    }

    /// Returns the deadline of the present step, which is later than `end` if the step has met unusually many stalls.
    pub(super) fn extended_deadline(&self, end: tokio::time::Instant) -> tokio::time::Instant {
        end + self.cluster.delays().map(|delays| delays.excess_stall_time(self.step_began)).unwrap_or_default()
    }

    /// Calls a node with the root token. Returns `None` if it does not answer in time.
    pub async fn call(&self, node: usize, method: Method, path: &str, body: Option<Value>) -> Option<HttpResponse> {
        self.call_as(&self.keys_of(node)[0].token, node, method, path, body).await
    }

    /// Does the same as [`Driver::call`], but repeats a call that the server could not serve during a stall. Use it for
    /// an idempotent request whose single answer decides a step.
    pub(super) async fn call_despite_stalls(
        &self,
        node: usize,
        method: Method,
        path: &str,
        body: Option<Value>,
    ) -> Option<HttpResponse> {
        let allowance = self.cluster.delays().map(|delays| delays.extra_timeout()).unwrap_or_default();
        let end = tokio::time::Instant::now() + allowance;
        loop {
            let began = self.cluster.trace().now();
            let answer = self.call(node, method.clone(), path, body.clone()).await;
            let is_served = answer.as_ref().is_some_and(|answer| answer.status < 500);
            let has_stalled = self.cluster.delays().is_some_and(|delays| delays.has_stalled_since(began));
            if is_served || !has_stalled || tokio::time::Instant::now() > self.extended_deadline(end) {
                return answer;
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Does the same as [`Driver::call`] with another token, or with none if it is empty.
    pub(super) async fn call_as(
        &self,
        token: &str,
        node: usize,
        method: Method,
        path: &str,
        body: Option<Value>,
    ) -> Option<HttpResponse> {
        self.call_within(DEADLINE, token, node, method, path, body.as_ref()).await
    }

    pub(super) async fn call_within(
        &self,
        deadline: Duration,
        token: &str,
        node: usize,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Option<HttpResponse> {
        let began = self.cluster.trace().now();
        if path == "/v1/sys/unseal" {
            self.cluster.trace().event("load", SEAL, format_args!("share node={}", node_name(node)));
        }
        let mut call = Box::pin(self.http.call(self.cluster.address(node), method.clone(), path, token, body));
        let mut answer = tokio::time::timeout(deadline, &mut call).await;
        if let Some(delays) = self.cluster.delays().filter(|delays| answer.is_err() && delays.has_stalled_since(began))
        {
            answer = tokio::time::timeout(delays.extra_timeout(), &mut call).await;
        }
        let answer = answer.ok().and_then(Result::ok);
        let status = answer.as_ref().map_or(0, |answer| answer.status);
        self.cluster.trace().event("load", "api", format_args!("n{} {method} {path} {status}", node + 1));
        answer
    }

    /// Returns the keys that may be valid on a node. During the first copy, `dr` changes from its own to those of `main`.
    pub(super) fn keys_of(&self, node: usize) -> Vec<&InitKeys> {
        match self.operator.own_keys.get(&self.scenario.sites.site_of(node)) {
            None => vec![self.copy_keys.get(&node).unwrap_or(&self.keys)],
            Some(own) if self.operator.is_replicated => vec![&self.keys, own],
            Some(own) => vec![own],
        }
    }

    /// Runs `operator init` on the first node of a site as soon as it answers.
    pub async fn init(&mut self, site: Site) -> Result<(), String> {
        let kms = if site == Site::Main { self.scenario.kms } else { self.scenario.dr_kms };
        let first = self.scenario.sites.nodes(site).start;
        let (body, keys) = match kms.is_some_and(SealConfig::is_auto) {
            true => (json!({"recovery_shares": SHARES, "recovery_threshold": THRESHOLD}), "recovery_keys"),
            false => (json!({"secret_shares": SHARES, "secret_threshold": THRESHOLD}), "keys"),
        };
        for _ in 0..400 {
            match self.call(first, Method::PUT, "/v1/sys/init", Some(body.clone())).await {
                Some(answer) if answer.status == 200 => {
                    let shares = json_strings(&answer.body[keys]);
                    let token = answer.body["root_token"].as_str().unwrap_or_default().to_string();
                    let keys = InitKeys { shares, invalid_shares: Vec::new(), token };
                    if site == Site::Main {
                        self.keys = keys;
                    } else {
                        self.operator.secrets.extend(keys.shares.iter().chain([&keys.token]).cloned());
                        self.operator.own_keys.insert(site, keys);
                    }
                    return Ok(());
                }
                _ => tokio::time::sleep(PAUSE).await,
            }
        }
        Err("the first node did not initialise the cluster".to_string())
    }

    /// Enters shares on `node` until it is unsealed or has enough pending shares, and fails after `within`. A node with
    /// a KMS unseals itself.
    pub async fn unseal(&self, node: usize, within: Duration) -> Result<(), String> {
        let end = tokio::time::Instant::now() + within;
        let mut last = None;
        while tokio::time::Instant::now() < end {
            let migrates = match self.call(node, Method::GET, "/v1/sys/seal-status", None).await {
                Some(answer) if answer.body["sealed"] == json!(false) => return Ok(()),
                Some(answer) if answer.body["migration"] == json!(true) => true,
                Some(answer) if answer.body["recovery_seal"] != json!(true) => false,
                _ => {
                    tokio::time::sleep(PAUSE).await;
                    continue;
                }
            };
            last = self.enter_shares(node, migrates).await;
            let pending = last.as_ref().is_some_and(|answer| !answer.body["pending"].is_null());
            let unsealed = last.as_ref().is_some_and(|answer| answer.body["sealed"] == json!(false));
            if pending || unsealed {
                return Ok(());
            }
            tokio::time::sleep(PAUSE).await;
        }
        Err(match last {
            None => format!("n{} was not unsealed within {within:?}", node + 1),
            Some(_) => format!("n{} did not accept its unseal shares; its last answer was {last:?}", node + 1),
        })
    }

    /// Enters shares on `node` until it accepts no more, and returns its last answer.
    pub(super) async fn enter_shares(&self, node: usize, migrates: bool) -> Option<HttpResponse> {
        let mut last = None;
        for keys in self.keys_of(node) {
            for share in keys.shares.iter().take(THRESHOLD) {
                let body = match migrates {
                    true => json!({"key": share, "migrate": true}),
                    false => json!({"key": share}),
                };
                last = self.call(node, Method::PUT, "/v1/sys/unseal", Some(body)).await;
            }
            if last.as_ref().is_none_or(|answer| answer.status != 400) {
                break;
            }
        }
        last
    }

    /// Returns the node of the primary that says that it is active. If several do, it is the first one asked.
    pub async fn active_node(&self) -> Option<usize> {
        self.active_node_at(self.cluster.primary()).await
    }

    async fn active_node_at(&self, site: Site) -> Option<usize> {
        for node in self.live_nodes_at(site) {
            let answer = self.call(node, Method::GET, "/v1/sys/health", None).await;
            // An active node that fails its requests is still the one that steps must find.
            let is_failing = |body: &Value| body["standby"] == false && body["reason"] != "this node is stopping";
            if answer.is_some_and(|answer| answer.status == 200 || answer.status == 503 && is_failing(&answer.body)) {
                return Some(node);
            }
        }
        None
    }

    /// Waits for an active node of the primary, and fails after `within`.
    pub async fn wait_active(&self, within: Duration) -> Result<usize, String> {
        self.wait_active_at(self.cluster.primary(), within).await
    }

    pub(super) async fn wait_active_at(&self, site: Site, within: Duration) -> Result<usize, String> {
        let search = async {
            loop {
                if let Some(node) = self.active_node_at(site).await {
                    return node;
                }
                tokio::time::sleep(PAUSE).await;
            }
        };
        let (mut search, end) = (std::pin::pin!(search), tokio::time::Instant::now() + within);
        loop {
            match tokio::time::timeout_at(self.extended_deadline(end), &mut search).await {
                Ok(node) => return Ok(node),
                Err(_) if tokio::time::Instant::now() < self.extended_deadline(end) => {}
                Err(_) => return Err(format!("no node was active within {within:?}")),
            }
        }
    }

    /// Waits until all nodes are voters and there are no other voters, because before that one dead node may cost the
    /// cluster its quorum. Does not wait for the toy server, which has no list of voters.
    pub async fn wait_voters(&self, site: Site, within: Duration) -> Result<(), String> {
        let node = self.wait_active_at(site, within).await?;
        let votes = |server: &&Value| server["voter"] == json!(true);
        let search = async {
            loop {
                let path = "/v1/sys/storage/raft/configuration";
                if let Some(answer) = self.call(node, Method::GET, path, None).await {
                    let servers = answer.body["data"]["config"]["servers"].as_array();
                    let voters = servers.into_iter().flatten().filter(votes).count();
                    if voters == self.members_at(site).len() || answer.status == 404 {
                        return;
                    }
                }
                tokio::time::sleep(PAUSE).await;
            }
        };
        tokio::time::timeout(within, search).await.map_err(|_| format!("some nodes were no voters after {within:?}"))
    }

    /// Mounts KV v2 at `secret/` unless it is mounted already.
    pub async fn mount_kv(&self) -> Result<(), String> {
        let node = self.wait_active(Duration::from_secs(20)).await?;
        // The checker of the audit log recognises a write by its serial.
        let config = json!({"audit_non_hmac_request_keys": ["serial"]});
        let body = json!({"type": "kv", "options": {"version": "2"}, "config": config});
        let mut said = None;
        for _ in 0..100 {
            let answer = self.call(node, Method::POST, "/v1/sys/mounts/secret", Some(body.clone())).await;
            if answer.as_ref().is_some_and(|answer| answer.status < 300 || answer.body.to_string().contains("in use")) {
                return Ok(());
            }
            said = answer;
            tokio::time::sleep(PAUSE).await;
        }
        Err(format!("kv could not be mounted: {said:?}"))
    }
}

/// Number of unseal shares.
pub const SHARES: usize = 3;
/// Number of shares that unseal a node.
pub const THRESHOLD: usize = 2;

/// Returns the texts of a JSON list.
pub(super) fn json_strings(list: &Value) -> Vec<String> {
    list.as_array().into_iter().flatten().filter_map(|text| Some(text.as_str()?.to_string())).collect()
}
