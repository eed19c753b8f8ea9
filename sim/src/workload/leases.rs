//! The load on leases: clients get accounts in a database and at a service, renew and revoke them, and log in with
//! them.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use hyper::Method;
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use super::throttle;
use crate::base::rng::SeededRng;
use crate::check::support::rewind::Rewind;
use crate::cluster::ClusterHandle;
use crate::cluster::http::{HttpClient, HttpResponse};
use crate::history::leases::{LeaseCall, LeaseRecord};
use crate::services::accounts::{Accounts, LATE_MAX, ROOT, ROOT_PASSWORD};
use crate::services::{account_service, iam, postgres};

/// Settings of the load.
#[derive(Clone, Debug)]
pub struct LeaseConfig {
    /// Number of clients.
    pub clients: usize,
    /// TTL of a lease in whole seconds.
    pub ttl: Range<Duration>,
    /// Maximum pause of a client between two calls.
    pub pause_max: Duration,
    /// Time that a client waits for an answer.
    pub deadline: Duration,
    /// Percentage of calls that renew a lease.
    pub renew_percent: u64,
    /// Percentage of calls that revoke a lease.
    pub revoke_percent: u64,
    /// Whether clients get IAM users from the engine `aws` instead of database users.
    pub aws: bool,
}

/// The load. Clones share its leases.
#[derive(Clone)]
pub struct LeaseWorkload {
    cluster: ClusterHandle,
    accounts: Accounts,
    config: LeaseConfig,
    root: Arc<str>,
    state: Arc<Mutex<LeaseState>>,
    stop: Arc<AtomicBool>,
}

#[derive(Default)]
struct LeaseState {
    issued: Vec<IssuedLease>,
    tokens: Vec<LoginToken>,
    /// Start and end of each request that revoked all leases.
    revoke_all_times: Vec<(u64, u64)>,
}

/// Token of a login.
struct LoginToken {
    id: String,
    /// Time of the first request that revokes the token.
    revoked_ns: Option<u64>,
}

impl LeaseState {
    /// Returns the time of the first request that also revokes the lease which the call `made` created.
    fn revoked_ns(&self, made: &LeaseCall, token: Option<usize>) -> Option<u64> {
        let by_token = token.and_then(|token| self.tokens[token].revoked_ns);
        let mut sweeps = self
            .revoke_all_times
            .iter()
            .filter(|(from, to)| made.start_ns <= to.saturating_add(SKEW_NS) && *from <= made.end_ns);
        by_token.into_iter().chain(sweeps.next().map(|(from, _)| *from)).min()
    }
}

struct IssuedLease {
    record: LeaseRecord,
    lease: String,
    password: String,
    /// Token that requested the lease; `None` is the root token.
    token: Option<usize>,
}

/// Time that the driver waits for an answer.
const PATIENCE: Duration = Duration::from_secs(10);
/// Time between two attempts of the driver.
const PAUSE: Duration = Duration::from_millis(100);
/// Time until all accounts must be gone: the longest delay after which the server removes an account that a service
/// created late, and a minute for the rest.
const ALL_GONE_WITHIN: Duration = Duration::from_secs(420);
/// Largest difference between the nodes' clocks. A lease may be created this long after a request that revokes all
/// leases and still be revoked by it.
const SKEW_NS: u64 = 400_000_000;
/// Percentage of new accounts that are used for a login.
const LOGIN_PERCENT: u64 = 20;

impl LeaseWorkload {
    /// Creates the load. `root` is the root token.
    pub fn new(hands: ClusterHandle, accounts: Accounts, shape: LeaseConfig, root: &str) -> LeaseWorkload {
        let (known, stop) = Default::default();
        LeaseWorkload { cluster: hands, accounts, config: shape, root: root.into(), state: known, stop }
    }

    fn state(&self) -> MutexGuard<'_, LeaseState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the paths that create an account.
    fn paths(&self) -> [&'static str; 2] {
        [if self.config.aws { "aws/creds/app" } else { "database/creds/app" }, "service/creds"]
    }

    /// Returns the accounts that clients got.
    pub fn lease_records(&self) -> Vec<LeaseRecord> {
        self.state().issued.iter().map(|lent| lent.record.clone()).collect()
    }

    /// Mounts the engines and the auth method through `node`.
    pub async fn set_up(&self, http: &HttpClient, node: usize) -> Result<(), String> {
        let seed = self.cluster.seed();
        let ttl = SeededRng::new(seed, "lease").duration(&self.config.ttl).as_secs().max(1);
        let policy = format!("sys/policies/acl/{}", account_service::POLICY);
        let paths = self.paths().map(|path| format!("path \"{path}\" {{ capabilities = [\"read\"] }}\n")).concat();
        let config = json!({
            "plugin_name": "postgresql-database-plugin", "connection_url": postgres::URL, "allowed_roles": "*",
            "username": ROOT, "password": ROOT_PASSWORD,
        });
        let role = json!({ "db_name": "main", "creation_statements": postgres::CREATE, "default_ttl": ttl });
        let tuned = json!({ "type": "sample", "config": { "default_lease_ttl": format!("{ttl}s") } });
        for (path, body) in [
            ("sys/mounts/database", json!({ "type": "database" })),
            ("database/config/main", config),
            ("database/roles/app", role),
            ("sys/mounts/service", tuned),
            ("sys/auth/sample", json!({ "type": "sample-login" })),
            (policy.as_str(), json!({ "policy": paths })),
        ] {
            self.post_until_success(http, node, path, &body).await?;
        }
        if self.config.aws { self.set_up_aws(http, node, ttl).await } else { Ok(()) }
    }

    /// With a key, a region and an endpoint, the engine reads nothing of the host.
    async fn set_up_aws(&self, http: &HttpClient, node: usize, ttl: u64) -> Result<(), String> {
        let endpoint = format!("http://{}:80", std::net::Ipv4Addr::from(account_service::ADDRESS));
        let root = json!({
            "access_key": "simulated", "secret_key": "simulated", "region": "sim-1", "iam_endpoint": endpoint,
            "max_retries": 1,
        });
        let role = json!({ "credential_type": "iam_user", "policy_arns": "read", "policy_document": "{}", "iam_groups": "staff" });
        for (path, body) in [
            ("sys/mounts/aws", json!({ "type": "aws", "config": { "default_lease_ttl": format!("{ttl}s") } })),
            ("aws/config/root", root),
            ("aws/roles/app", role),
        ] {
            self.post_until_success(http, node, path, &body).await?;
        }
        Ok(())
    }

    async fn post_until_success(&self, http: &HttpClient, node: usize, path: &str, body: &Value) -> Result<(), String> {
        let mut said = None;
        for _ in 0..100 {
            said = self.call(http, node, Method::POST, path, &self.root, Some(body), PATIENCE).await;
            let is_done =
                |answer: &HttpResponse| answer.status < 300 || answer.body.to_string().contains("already in use");
            if said.as_ref().is_some_and(is_done) {
                return Ok(());
            }
            tokio::time::sleep(PAUSE).await;
        }
        Err(format!("{path} failed: {said:?}"))
    }

    async fn call(
        &self,
        http: &HttpClient,
        node: usize,
        method: Method,
        path: &str,
        token: &str,
        body: Option<&Value>,
        within: Duration,
    ) -> Option<HttpResponse> {
        let url = format!("/v1/{path}");
        let call = http.call(self.cluster.address(node), method, &url, token, body);
        let answer = tokio::time::timeout(within, call).await.ok().and_then(Result::ok);
        let status = answer.as_ref().map_or(0, |answer| answer.status);
        self.cluster.trace().event("load", "lease", format_args!("n{} {path} {status}", node + 1));
        answer
    }

    pub fn start(&self) -> Vec<JoinHandle<()>> {
        (0..self.config.clients).map(|client| tokio::spawn(self.clone().run_client(client))).collect()
    }

    /// Ends each client after its present call.
    pub fn stop(&self) {
        self.stop.store(true, Ordering::Relaxed);
    }

    async fn run_client(self, client: usize) {
        let draw = SeededRng::new(self.cluster.seed(), &format!("lease client {client}"));
        let http = self.cluster.new_client();
        while !self.stop.load(Ordering::Relaxed) {
            tokio::time::sleep(draw.duration(&(Duration::ZERO..self.config.pause_max))).await;
            if throttle::should_skip_call(&self.cluster, self.config.pause_max, &draw) {
                continue;
            }
            let node = self.cluster.draw_node(self.cluster.primary(), &draw);
            let chosen = draw.number_below(100);
            if chosen < self.config.renew_percent {
                self.renew_random_lease(&draw, &http, node).await;
            } else if chosen < self.config.renew_percent + self.config.revoke_percent {
                self.revoke_random_lease(&draw, &http, node).await;
            } else {
                let tokens = self.state().tokens.len();
                let token = if tokens > 0 && draw.chance_percent(50) { Some(draw.index(tokens)) } else { None };
                let made = self
                    .request_account(
                        &http,
                        node,
                        self.paths()[draw.index(self.paths().len())],
                        token,
                        self.config.deadline,
                    )
                    .await;
                if made.is_ok() && draw.chance_percent(LOGIN_PERCENT) {
                    self.log_in(&http, node).await;
                }
            }
        }
    }

    fn now_ns(&self) -> u64 {
        self.cluster.trace().now().as_nanos() as u64
    }

    /// Requests an account. Returns the answer if it has no account.
    async fn request_account(
        &self,
        http: &HttpClient,
        node: usize,
        path: &str,
        token: Option<usize>,
        within: Duration,
    ) -> Result<(), Option<HttpResponse>> {
        let by = token.map_or(self.root.to_string(), |token| self.state().tokens[token].id.clone());
        let start_ns = self.now_ns();
        let answer = self.call(http, node, Method::GET, path, &by, None, within).await;
        let end_ns = self.now_ns();
        let text = |value: &Value| value.as_str().unwrap_or_default().to_string();
        let Some(HttpResponse { status: 200, body }) = answer else { return Err(answer) };
        let ttl = Duration::from_secs(body["lease_duration"].as_u64().unwrap_or_default());
        let made = LeaseCall { start_ns, end_ns, ttl };
        let iam_user = body["data"]["access_key"].as_str().and_then(iam::owner_of_key);
        let account = iam_user.map_or_else(|| text(&body["data"]["username"]), String::from);
        let (lease, password) = (text(&body["lease_id"]), text(&body["data"]["password"]));
        let mut known = self.state();
        let revoked_ns = known.revoked_ns(&made, token);
        let loan = LeaseRecord { account, made, renewals: Vec::new(), revoked_ns };
        known.issued.push(IssuedLease { record: loan, lease, password, token });
        Ok(())
    }

    /// Draws a lease that may still be valid.
    fn draw_lease(&self, draw: &SeededRng) -> Option<usize> {
        let now = self.now_ns();
        let known = self.state();
        let is_living = |lent: &IssuedLease| {
            let last = lent.record.renewals.last().unwrap_or(&lent.record.made);
            lent.record.revoked_ns.is_none() && last.start_ns + last.ttl.as_nanos() as u64 > now
        };
        let living: Vec<usize> = (0..known.issued.len()).filter(|at| is_living(&known.issued[*at])).collect();
        (!living.is_empty()).then(|| living[draw.index(living.len())])
    }

    async fn renew_random_lease(&self, draw: &SeededRng, http: &HttpClient, node: usize) {
        let Some(at) = self.draw_lease(draw) else { return };
        let body = json!({ "lease_id": self.state().issued[at].lease });
        // Notes the call before its result is known.
        let ttl = self.state().issued[at].record.made.ttl;
        let begun = LeaseCall { start_ns: self.now_ns(), end_ns: u64::MAX, ttl };
        let renewal = {
            let mut known = self.state();
            known.issued[at].record.renewals.push(begun);
            known.issued[at].record.renewals.len() - 1
        };
        let within = self.config.deadline;
        let answer = self.call(http, node, Method::POST, "sys/leases/renew", &self.root, Some(&body), within).await;
        let (end_ns, mut known) = (self.now_ns(), self.state());
        let call = &mut known.issued[at].record.renewals[renewal];
        match answer {
            Some(HttpResponse { status: 200, body }) => {
                let ttl = Duration::from_secs(body["lease_duration"].as_u64().unwrap_or_default());
                *call = LeaseCall { end_ns, ttl, ..*call };
            }
            // The call had no effect.
            Some(answer) if answer.status < 500 => call.ttl = Duration::ZERO,
            _ => {}
        }
    }

    async fn revoke_random_lease(&self, draw: &SeededRng, http: &HttpClient, node: usize) {
        let Some(at) = self.draw_lease(draw) else { return };
        let now = self.now_ns();
        let (path, body) = {
            let mut known = self.state();
            // Sometimes revokes the token that requested the lease, which revokes all leases of that token.
            let token = known.issued[at].token.filter(|_| draw.chance_percent(50));
            let is_meant = |index: usize, lent: &IssuedLease| index == at || token.is_some() && lent.token == token;
            for (index, lent) in known.issued.iter_mut().enumerate() {
                if is_meant(index, lent) {
                    lent.record.revoked_ns.get_or_insert(now);
                }
            }
            match token {
                Some(token) => {
                    known.tokens[token].revoked_ns.get_or_insert(now);
                    ("auth/token/revoke", json!({ "token": known.tokens[token].id }))
                }
                None => (
                    "sys/leases/revoke",
                    json!({ "lease_id": known.issued[at].lease, "sync": draw.chance_percent(50) }),
                ),
            }
        };
        self.call(http, node, Method::POST, path, &self.root, Some(&body), self.config.deadline).await;
    }

    /// Logs in with the newest account of the service.
    async fn log_in(&self, http: &HttpClient, node: usize) {
        let newest = {
            let known = self.state();
            let lent = known.issued.iter().rev().find(|lent| lent.record.account.starts_with("s-"));
            lent.map(|lent| json!({ "name": lent.record.account, "password": lent.password }))
        };
        let Some(body) = newest else { return };
        let answer =
            self.call(http, node, Method::POST, "auth/sample/login", "", Some(&body), self.config.deadline).await;
        let token = answer.and_then(|answer| Some(answer.body["auth"]["client_token"].as_str()?.to_string()));
        self.state().tokens.extend(token.map(|id| LoginToken { id, revoked_ns: None }));
    }

    /// Revokes all leases of both mounts.
    pub async fn revoke_all(&self, http: &HttpClient, node: usize) -> Result<(), String> {
        let (now, sweep) = (self.now_ns(), self.state().revoke_all_times.len());
        self.state().revoke_all_times.push((now, u64::MAX));
        for lent in &mut self.state().issued {
            lent.record.revoked_ns.get_or_insert(now);
        }
        for mount in self.paths().map(|path| path.split('/').next().unwrap_or(path)) {
            let path = format!("sys/leases/revoke-prefix/{mount}");
            self.post_until_success(http, node, &path, &json!({ "sync": false })).await?;
        }
        self.state().revoke_all_times[sweep].1 = self.now_ns();
        Ok(())
    }

    /// Requests a new password for the database user that creates the accounts, without waiting for the answer. If the
    /// request fails, the server completes it later.
    pub fn rotate_root(&self, node: usize) {
        let lending = self.clone();
        tokio::spawn(async move {
            let paths = ["database/config/main/rotate-root", "database/rotate-root/main"];
            let (http, path) = (lending.cluster.new_client(), paths[(lending.cluster.seed() % 2) as usize]);
            let (root, within) = (Arc::clone(&lending.root), lending.config.deadline);
            lending.call(&http, node, Method::POST, path, &root, Some(&json!({})), within).await;
        });
    }

    /// Returns the existing accounts, except those whose lease or intent a rewind may have lost.
    fn accounts_to_remove(&self, rewind: Option<Rewind>) -> Vec<String> {
        let leases = self.lease_records();
        let mut accounts = self.accounts.all();
        accounts.retain(|account| {
            let (start_ns, end_ns) = match leases.iter().find(|lease| lease.account == account.name) {
                Some(lease) => (lease.made.start_ns, lease.made.end_ns),
                None => (account.created_ns.saturating_sub(LATE_MAX.as_nanos() as u64), account.created_ns),
            };
            account.removed_ns.is_none() && !rewind.is_some_and(|rewind| rewind.may_lose(start_ns, end_ns))
        });
        accounts.into_iter().map(|account| account.name).collect()
    }

    /// Checks on the healed cluster that each node creates accounts and accepts a login with an account. Then revokes
    /// all leases and waits until no account is left, including accounts whose answer no client got. Returns the
    /// failures as texts.
    pub async fn run_final_checks(&self, http: &HttpClient, nodes: &[usize]) -> Vec<String> {
        let mut failed = Vec::new();
        for node in nodes {
            for path in self.paths() {
                let mut made = Err(None);
                for _ in 0..100 {
                    made = self.request_account(http, *node, path, None, PATIENCE).await;
                    if made.is_ok() {
                        break;
                    }
                    tokio::time::sleep(PAUSE).await;
                }
                if let Err(answer) = made {
                    failed.push(format!("on the healed cluster {path} failed with {answer:?} on n{}", node + 1));
                }
            }
            let before = self.state().tokens.len();
            self.log_in(http, *node).await;
            if self.state().tokens.len() == before {
                failed.push(format!("on the healed cluster a login on n{} failed", node + 1));
            }
        }
        failed.extend(self.revoke_all(http, nodes[0]).await.err());
        let end = tokio::time::Instant::now() + ALL_GONE_WITHIN;
        let rewind = self.cluster.trace().with_events(Rewind::from_events);
        loop {
            let living = self.accounts_to_remove(rewind);
            if living.is_empty() {
                return failed;
            }
            if tokio::time::Instant::now() > end {
                failed.push(format!("{} accounts were never removed: {}", living.len(), living.join(", ")));
                return failed;
            }
            // A deposed node may create an account after its first rollback. Most scenarios end before the second one.
            let pause = Duration::from_secs(1);
            if !self.state().issued.iter().any(|lease| living.contains(&lease.record.account)) {
                self.cluster.extend_time_limit(pause);
            }
            tokio::time::sleep(pause).await;
        }
    }
}
