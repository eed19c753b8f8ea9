//! The load on tokens, policies, mounts and wrapped answers: clients create, use, renew and revoke them through random
//! nodes.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use hyper::Method;
use serde_json::json;
use tokio::task::JoinHandle;

use super::access_requests::{self, GROW, GROW_TEXT};
use crate::base::rng::SeededRng;
use crate::cluster::ClusterHandle;
use crate::cluster::http::{HttpClient, HttpResponse};
use crate::history::access::{AccessCall, AccessHistory, AccessOp, AccessOutcome, TokenParams};
use crate::history::kv::Phase;

/// Settings of the load.
#[derive(Clone, Debug)]
pub struct AccessConfig {
    /// Number of clients.
    pub clients: usize,
    /// Number of policies.
    pub policies: usize,
    /// Number of mounts.
    pub mounts: usize,
    /// Clients choose among this number of the newest tokens and wrapped answers, and sometimes among all.
    pub newest: usize,
    /// Number of requests that a token allows; 0 is no limit.
    pub uses: Range<u64>,
    /// TTL of tokens and wrapped answers, in whole seconds. The maximum TTL of a token is twice this time.
    pub ttl: Range<Duration>,
    /// Maximum pause of a client between two calls.
    pub pause_max: Duration,
    /// Time that a client waits for an answer.
    pub deadline: Duration,
    /// Kinds of calls and their relative frequency.
    pub acts: Vec<(AccessCallKind, u64)>,
}

/// Kinds of calls, as scenarios name them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccessCallKind {
    Create,
    Renew,
    Revoke,
    Use,
    SetPolicy,
    Wrap,
    Unwrap,
    Issue,
    LogIn,
    Enable,
    Disable,
    Store,
    Load,
}

impl AccessCallKind {
    /// Returns the kind with this name.
    pub fn from_name(name: &str) -> Option<AccessCallKind> {
        KINDS.iter().find(|(known, _)| *known == name).map(|(_, kind)| *kind)
    }
}

/// All kinds and their names.
pub const KINDS: &[(&str, AccessCallKind)] = &[
    ("create", AccessCallKind::Create),
    ("renew", AccessCallKind::Renew),
    ("revoke", AccessCallKind::Revoke),
    ("use", AccessCallKind::Use),
    ("set-policy", AccessCallKind::SetPolicy),
    ("wrap", AccessCallKind::Wrap),
    ("unwrap", AccessCallKind::Unwrap),
    ("issue", AccessCallKind::Issue),
    ("log-in", AccessCallKind::LogIn),
    ("enable", AccessCallKind::Enable),
    ("disable", AccessCallKind::Disable),
    ("store", AccessCallKind::Store),
    ("load", AccessCallKind::Load),
];

/// The token from which all others descend. It has every policy, is valid during the whole run, and is revoked in the
/// finale.
pub const STEM: usize = 0;

/// The load. Clones share its history, its stop switch and its tokens.
#[derive(Clone)]
pub struct AccessWorkload {
    cluster: ClusterHandle,
    config: AccessConfig,
    root: Arc<str>,
    history: AccessHistory,
    pool: Arc<Mutex<CredentialPool>>,
    stop: Arc<AtomicBool>,
}

/// Tokens and ids that all clients know.
#[derive(Default)]
struct CredentialPool {
    /// Ids and properties of the tokens whose creation was acknowledged.
    tokens: BTreeMap<usize, (String, TokenParams)>,
    /// Wrapping tokens that clients got.
    wraps: BTreeMap<usize, String>,
    /// Secret ids that clients got.
    secrets: BTreeMap<usize, String>,
    next_token: usize,
    next_wrap: usize,
    next_secret: usize,
    next_serial: u64,
}

impl AccessWorkload {
    /// Creates the load. `root` is the root token.
    pub fn new(hands: ClusterHandle, shape: AccessConfig, root: &str) -> AccessWorkload {
        let (acts, pool, stop) = Default::default();
        AccessWorkload { cluster: hands, config: shape, root: root.into(), history: acts, pool, stop }
    }

    /// Returns the clients' calls and their results.
    pub fn ops(&self) -> Vec<AccessOp> {
        self.history.all()
    }

    /// Writes the policies and secrets, and creates the token from which all others descend, through `node`.
    pub async fn set_up(&self, http: &HttpClient, node: usize) -> Result<(), String> {
        let grow = json!({ "policy": GROW_TEXT });
        self.post_until_success(http, node, &format!("sys/policies/acl/{GROW}"), grow).await?;
        for policy in 0..self.config.policies {
            self.post_until_success(
                http,
                node,
                &access_requests::secret_path(policy),
                json!({ "data": { "secret": policy } }),
            )
            .await?;
            let deed = AccessCall::SetPolicy { policy, open: true, cas: 0 };
            self.call_or_fail(http, node, deed).await?;
        }
        if self.has_call_kind(AccessCallKind::Issue) {
            // Clients try secret ids that have no uses left. This must not lock them out.
            let config = json!({ "user_lockout_config": { "lockout_disable": true } });
            self.post_until_success(http, node, "sys/auth/approle", json!({ "type": "approle" })).await?;
            self.post_until_success(http, node, "sys/auth/approle/tune", config).await?;
            self.post_until_success(http, node, access_requests::ROLE, json!({ "role_id": access_requests::ROLE_ID }))
                .await?;
        }
        self.call_or_fail(http, node, self.create_token_call(STEM, None, None, 0, Duration::from_secs(3600))).await
    }

    fn has_call_kind(&self, wanted: AccessCallKind) -> bool {
        self.config.acts.iter().any(|(kind, _)| *kind == wanted)
    }

    async fn post_until_success(
        &self,
        http: &HttpClient,
        node: usize,
        path: &str,
        body: serde_json::Value,
    ) -> Result<(), String> {
        let mut said = None;
        for _ in 0..100 {
            said = self.call_as_root(http, node, Method::POST, path, Some(body.clone())).await;
            if said.as_ref().is_some_and(|answer| answer.status < 300) {
                return Ok(());
            }
            tokio::time::sleep(PAUSE).await;
        }
        Err(format!("{path} failed: {said:?}"))
    }

    async fn call_or_fail(&self, http: &HttpClient, node: usize, deed: AccessCall) -> Result<(), String> {
        let act = self.call(http, DRIVER, node, deed, Phase::Load).await;
        if act.is_acknowledged() { Ok(()) } else { Err(format!("a call on a healthy cluster failed: {act}")) }
    }

    async fn call_as_root(
        &self,
        http: &HttpClient,
        node: usize,
        method: Method,
        path: &str,
        body: Option<serde_json::Value>,
    ) -> Option<HttpResponse> {
        let path = format!("/v1/{path}");
        let call = http.call(self.cluster.address(node), method, &path, &self.root, body.as_ref());
        tokio::time::timeout(PATIENCE, call).await.ok()?.ok()
    }

    pub fn start(&self) -> Vec<JoinHandle<()>> {
        (0..self.config.clients).map(|client| tokio::spawn(self.clone().run_client(client))).collect()
    }

    /// Ends each client after its present call.
    pub fn stop(&self) {
        self.stop.store(true, Ordering::Relaxed);
    }

    async fn run_client(self, client: usize) {
        let draw = SeededRng::new(self.cluster.seed(), &format!("access client {client}"));
        let http = self.cluster.new_client();
        while !self.stop.load(Ordering::Relaxed) {
            tokio::time::sleep(draw.duration(&(Duration::ZERO..self.config.pause_max))).await;
            let node = self.cluster.draw_node(self.cluster.primary(), &draw);
            if let Some(deed) = self.draw_call(&draw, &http, node).await {
                self.call(&http, client, node, deed, Phase::Load).await;
            }
        }
    }

    /// Draws a client's next call. Returns `None` if the call needs a token or another object that does not exist yet.
    async fn draw_call(&self, draw: &SeededRng, http: &HttpClient, node: usize) -> Option<AccessCall> {
        let mut at = draw.number_below(self.config.acts.iter().map(|(_, weight)| weight).sum());
        let (kind, _) = self.config.acts.iter().find(|(_, weight)| {
            let found = at < *weight;
            at = at.saturating_sub(*weight);
            found
        })?;
        let seconds = Duration::from_secs(draw.duration(&self.config.ttl).as_secs().max(1));
        let mount = draw.number_below(self.config.mounts as u64) as usize;
        Some(match kind {
            AccessCallKind::Create => {
                let uses = self.config.uses.start + draw.number_below(self.config.uses.end - self.config.uses.start);
                // A token with limited uses does not create tokens.
                let from_stem = draw.chance_percent(50) || self.config.uses.end > 1;
                let parent = if from_stem { STEM } else { self.draw_token(draw).unwrap_or(STEM) };
                let inherited = self.pool().tokens.get(&parent).and_then(|(_, terms)| terms.policy);
                let policy = inherited.unwrap_or_else(|| draw.index(self.config.policies));
                let token = self.new_token();
                self.create_token_call(token, Some(parent), Some(policy), uses, seconds)
            }
            AccessCallKind::Renew => AccessCall::Renew { token: self.draw_token(draw)? },
            AccessCallKind::Revoke => AccessCall::Revoke { token: self.draw_token(draw)? },
            AccessCallKind::Use => {
                let token = self.draw_token(draw)?;
                let own = self.pool().tokens.get(&token).and_then(|(_, terms)| terms.policy);
                let other = draw.index(self.config.policies);
                let policy = if draw.chance_percent(75) { own.unwrap_or(other) } else { other };
                AccessCall::Use { token, policy }
            }
            AccessCallKind::SetPolicy => {
                let policy = draw.index(self.config.policies);
                let path = format!("sys/policies/acl/{}", access_requests::policy_name(policy));
                let answer = self.call_as_root(http, node, Method::GET, &path, None).await?;
                AccessCall::SetPolicy {
                    policy,
                    open: draw.chance_percent(50),
                    cas: answer.body["data"]["version"].as_u64()?,
                }
            }
            AccessCallKind::Wrap => {
                let mut pool = self.pool();
                pool.next_wrap += 1;
                AccessCall::Wrap { wrap: pool.next_wrap, ttl: seconds }
            }
            AccessCallKind::Unwrap => {
                AccessCall::Unwrap { wrap: self.draw_from_pool(draw, |pool| pool.wraps.keys().copied().collect())? }
            }
            AccessCallKind::Issue => {
                let uses = self.config.uses.start + draw.number_below(self.config.uses.end - self.config.uses.start);
                let mut pool = self.pool();
                pool.next_secret += 1;
                AccessCall::Issue { secret: pool.next_secret, uses }
            }
            AccessCallKind::LogIn => {
                AccessCall::LogIn { secret: self.draw_from_pool(draw, |pool| pool.secrets.keys().copied().collect())? }
            }
            AccessCallKind::Enable => AccessCall::Enable { mount },
            AccessCallKind::Disable => AccessCall::Disable { mount },
            AccessCallKind::Store => {
                let mut pool = self.pool();
                pool.next_serial += 1;
                AccessCall::Store { mount, serial: pool.next_serial }
            }
            AccessCallKind::Load => AccessCall::Load { mount },
        })
    }

    fn create_token_call(
        &self,
        token: usize,
        parent: Option<usize>,
        policy: Option<usize>,
        uses: u64,
        ttl: Duration,
    ) -> AccessCall {
        AccessCall::Create { token, terms: TokenParams { parent, policy, uses, ttl, max: ttl * 2 } }
    }

    fn new_token(&self) -> usize {
        let mut pool = self.pool();
        pool.next_token += 1;
        pool.next_token
    }

    /// Draws a token, mostly one of the newest, valid or not.
    fn draw_token(&self, draw: &SeededRng) -> Option<usize> {
        self.draw_from_pool(draw, |pool| pool.tokens.keys().copied().filter(|token| *token != STEM).collect())
    }

    fn draw_from_pool(&self, draw: &SeededRng, from: impl Fn(&CredentialPool) -> Vec<usize>) -> Option<usize> {
        let all = from(&self.pool());
        // Clients also use old tokens, to find tokens that are still valid after their end.
        let newest =
            if draw.chance_percent(OLD_PERCENT) { &all } else { &all[all.len().saturating_sub(self.config.newest)..] };
        (!newest.is_empty()).then(|| newest[draw.index(newest.len())])
    }

    fn pool(&self) -> MutexGuard<'_, CredentialPool> {
        self.pool.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes a call and adds it to the history.
    pub async fn call(
        &self,
        http: &HttpClient,
        client: usize,
        node: usize,
        deed: AccessCall,
        phase: Phase,
    ) -> AccessOp {
        let trace = self.cluster.trace();
        let now_ns = || trace.now().as_nanos() as u64;
        let verdict = AccessOutcome::Unknown { why: "in flight".to_string() };
        let began = now_ns();
        let act =
            AccessOp { id: 0, client, node, call: deed, phase, start_ns: began, end_ns: u64::MAX, outcome: verdict };
        let deed = act.call.clone();
        let id = self.history.begin(act);
        let (by, about) = self.token_ids(&deed);
        let ask = access_requests::build_request(&deed, &about, self.config.policies);
        let path = format!("/v1/{}", ask.path);
        let wrap = ask.wrap.map(|ttl| ttl.as_secs().to_string());
        let call = http.call_wrapped(self.cluster.address(node), ask.method, &path, &by, ask.body.as_ref(), wrap);
        let deadline = if client == DRIVER { PATIENCE } else { self.config.deadline };
        let result = tokio::time::timeout(deadline, call).await;
        let verdict = access_requests::classify_response(&deed, &result);
        if let Ok(Ok(answer)) = &result {
            self.store_credentials(&deed, answer);
        }
        let took = now_ns() - began;
        trace.event("load", "act", format_args!("{id} c{client}->n{} {deed:?} {verdict:?} after {took}", node + 1));
        self.history.end(id, now_ns(), verdict)
    }

    /// Returns the id of the calling token, and the id of the token that the call is about.
    fn token_ids(&self, deed: &AccessCall) -> (String, String) {
        let pool = self.pool();
        let id = |token: &usize| pool.tokens.get(token).map_or(String::new(), |(id, _)| id.clone());
        match deed {
            AccessCall::Unwrap { wrap } => (pool.wraps.get(wrap).cloned().unwrap_or_default(), String::new()),
            AccessCall::Revoke { token } => (self.root.to_string(), id(token)),
            AccessCall::LogIn { secret } => (String::new(), pool.secrets.get(secret).cloned().unwrap_or_default()),
            _ => (deed.calling_token().map_or(self.root.to_string(), |token| id(&token)), String::new()),
        }
    }

    fn store_credentials(&self, deed: &AccessCall, answer: &HttpResponse) {
        let text = |value: &serde_json::Value| value.as_str().map(str::to_string);
        match deed {
            AccessCall::Create { token, terms } => {
                if let Some(id) = text(&answer.body["auth"]["client_token"]) {
                    self.pool().tokens.insert(*token, (id, terms.clone()));
                }
            }
            AccessCall::Wrap { wrap, .. } => {
                if let Some(id) = text(&answer.body["wrap_info"]["token"]) {
                    self.pool().wraps.insert(*wrap, id);
                }
            }
            AccessCall::Issue { secret, .. } => {
                if let Some(id) = text(&answer.body["data"]["secret_id"]) {
                    self.pool().secrets.insert(*secret, id);
                }
            }
            _ => {}
        }
    }

    /// Checks on the healed cluster that each node accepts a new token, that no node accepts tokens after their
    /// ancestor was revoked, and that all their records are removed in the end. Returns the failures as texts. The
    /// checkers judge the calls themselves. `is_alone` says that no other load creates tokens.
    pub async fn run_final_checks(&self, http: &HttpClient, nodes: &[usize], is_alone: bool) -> Vec<String> {
        let mut failed = Vec::new();
        let mut must = |act: AccessOp| {
            if !act.is_acknowledged() {
                failed.push(format!("a call on the healed cluster failed: {act}"));
            }
        };
        for policy in 0..self.config.policies {
            let path = format!("sys/policies/acl/{}", access_requests::policy_name(policy));
            let answer = self.call_as_root(http, nodes[0], Method::GET, &path, None).await;
            let cas = answer.and_then(|answer| answer.body["data"]["version"].as_u64()).unwrap_or(0);
            must(
                self.call(http, DRIVER, nodes[0], AccessCall::SetPolicy { policy, open: true, cas }, Phase::Final)
                    .await,
            );
        }
        for node in nodes {
            let (token, policy) = (self.new_token(), node % self.config.policies);
            let birth = self.create_token_call(token, Some(STEM), Some(policy), 0, Duration::from_secs(600));
            must(self.call(http, DRIVER, *node, birth, Phase::Final).await);
            for node in nodes {
                must(self.call(http, DRIVER, *node, AccessCall::Use { token, policy }, Phase::Final).await);
            }
        }
        must(self.call(http, DRIVER, nodes[0], AccessCall::Revoke { token: STEM }, Phase::Final).await);
        let known: Vec<(usize, usize)> = {
            let pool = self.pool();
            let newest = pool.tokens.iter().rev().take(nodes.len() + self.config.newest);
            newest.map(|(token, (_, terms))| (*token, terms.policy.unwrap_or(0))).collect()
        };
        for (at, (token, policy)) in known.into_iter().enumerate() {
            let node = nodes[at % nodes.len()];
            self.call(http, DRIVER, node, AccessCall::Use { token, policy }, Phase::Final).await;
        }
        if is_alone {
            failed.extend(self.wait_for_revocations(http, nodes[0]).await.err());
        }
        failed
    }

    /// Waits until only the root token is left. Returns at once if the load has wrapping tokens or logins: their tokens
    /// have no parent, so they stay.
    async fn wait_for_revocations(&self, http: &HttpClient, node: usize) -> Result<(), String> {
        if self.has_call_kind(AccessCallKind::Wrap) || self.has_call_kind(AccessCallKind::LogIn) {
            return Ok(());
        }
        let mut left = 0;
        for _ in 0..1200 {
            let path = "auth/token/accessors?list=true";
            let answer = self.call_as_root(http, node, Method::GET, path, None).await;
            left = answer.and_then(|answer| Some(answer.body["data"]["keys"].as_array()?.len())).unwrap_or(0);
            if left == 1 {
                return Ok(());
            }
            tokio::time::sleep(PAUSE).await;
        }
        Err(format!("{left} tokens are left although their common ancestor was revoked"))
    }
}

/// Time that the driver waits for an answer, and a client that prepares a write.
const PATIENCE: Duration = Duration::from_secs(5);
/// Time between two attempts of the driver.
const PAUSE: Duration = Duration::from_millis(50);
/// Percentage of draws among all tokens or wrapped answers, not only the newest.
const OLD_PERCENT: u64 = 10;
/// Number of the driver among the clients.
const DRIVER: usize = 99;
