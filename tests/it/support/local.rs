//! A node in the test's own process, used without HTTP. It starts in milliseconds, and tests can send simultaneous
//! requests.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use holdfast::server::{Environment, Node, Tuning};
use holdfast_backend::logical::{Client, Error, Operation, Request, Response, Upload};
use holdfast_base::limits::Limits;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::runtime::Runtime;
use holdfast_base::secret::Secret;
use holdfast_config::Config;
use holdfast_node::state::SharedState;
use holdfast_raft::barrier::BarrierTxn;
use holdfast_raft::state::EngineKind;
use serde_json::{Value, json};

use super::ports::Ports;

/// An unsealed node in memory with its root token.
pub struct LocalNode {
    node: Node,
    pub root: String,
    /// The only unseal share.
    pub share: String,
    config: Config,
    tuning: Tuning,
    _ports: Ports,
}

impl LocalNode {
    pub async fn start() -> Arc<LocalNode> {
        LocalNode::start_with_env(&[], Limits::PRODUCTION).await
    }

    /// Does the same as [`LocalNode::start`] with these environment variables and limits.
    pub async fn start_with_env(variables: &[(&str, &str)], limits: Limits) -> Arc<LocalNode> {
        LocalNode::start_in(None, variables, limits).await
    }

    /// Does the same as [`LocalNode::start_with_env`]. With `data`, the node keeps its files in that directory.
    pub async fn start_in(data: Option<&Path>, variables: &[(&str, &str)], limits: Limits) -> Arc<LocalNode> {
        LocalNode::start_with(data, variables, limits, |_, _| {}).await
    }

    /// Does the same as [`LocalNode::start_in`], after `adjust` has changed the node's settings.
    pub async fn start_with(
        data: Option<&Path>,
        variables: &[(&str, &str)],
        limits: Limits,
        adjust: impl FnOnce(&mut Config, &mut Tuning),
    ) -> Arc<LocalNode> {
        let runtime = Runtime { limits: Box::leak(Box::new(limits)), ..Runtime::real() };
        LocalNode::start_on(runtime, data, variables, adjust).await
    }

    /// Does the same as [`LocalNode::start_with`] on this runtime.
    pub async fn start_on(
        runtime: Runtime,
        data: Option<&Path>,
        variables: &[(&str, &str)],
        adjust: impl FnOnce(&mut Config, &mut Tuning),
    ) -> Arc<LocalNode> {
        let mut ports = Ports::reserve();
        // The cluster port is the next one after the API port.
        let (api, _cluster) = (ports.next(), ports.next());
        let listen = format!("127.0.0.1:{api}");
        let config = data.map_or_else(|| Config::dev(&listen), |data| Config::dev_member(&listen, "local", data, &[]));
        let mut config = config.expect("a configuration");
        let variables = super::NO_METADATA
            .iter()
            .chain(variables)
            .map(|(name, value)| (name.to_string(), value.to_string()))
            .collect();
        let mut tuning = Tuning {
            disk_engine: EngineKind::Memory,
            segment_bytes: 1 << 20,
            environment: Environment(Arc::new(variables)),
            ..Tuning::default()
        };
        adjust(&mut config, &mut tuning);
        let node = Node::start(config.clone(), runtime, tuning.clone()).await.expect("the node starts");
        let mut local = LocalNode { node, root: String::new(), share: String::new(), config, tuning, _ports: ports };
        let made = local.write_unauthenticated("sys/init", json!({ "secret_shares": 1, "secret_threshold": 1 })).await;
        local.root = made["root_token"].as_str().expect("a token").to_string();
        local.share = made["keys"][0].as_str().expect("a share").to_string();
        local.unseal().await;
        Arc::new(local)
    }

    /// Does the same as [`LocalNode::start_non_voter_on`], with the real runtime and the name `standby`.
    #[cfg(feature = "mutants")]
    pub async fn start_non_voter(&self, data: &Path) -> Arc<LocalNode> {
        self.start_non_voter_on(Runtime::real(), "standby", data).await
    }

    /// Adds an unsealed non-voter to the cluster of this node, which needs a data directory too.
    pub async fn start_non_voter_on(&self, runtime: Runtime, name: &str, data: &Path) -> Arc<LocalNode> {
        let mut ports = Ports::reserve();
        let listen = format!("127.0.0.1:{}", ports.next());
        let leader = self.config.api_addr.at.to_string();
        let mut config = Config::dev_member(&listen, name, data, &[&leader]).expect("a configuration");
        config.storage.retry_join_as_non_voter = true;
        config.storage.performance_multiplier = self.config.storage.performance_multiplier;
        let runtime = Runtime { limits: self.node.core().runtime.limits, ..runtime };
        let (root, share, tuning) = (self.root.clone(), self.share.clone(), self.tuning.clone());
        let node = Node::start(config.clone(), runtime, tuning.clone()).await.expect("the node starts");
        let standby = LocalNode { node, root, share, config, tuning, _ports: ports };
        let unseal =
            async || standby.call(Operation::Update, "sys/unseal", "", json!({ "key": self.share })).await.is_ok();
        super::wait_until("the standby accepts the share", unseal).await;
        super::wait_until("the standby is unsealed", async || standby.node.core().node.cached_secrets().is_some())
            .await;
        Arc::new(standby)
    }

    pub async fn stop(self: Arc<LocalNode>) {
        Arc::into_inner(self).expect("nobody else has the node").node.shutdown().await;
    }

    /// Starts a node with a data directory again, as a program that supports the next cluster version, and unseals it.
    pub async fn upgrade(self: Arc<LocalNode>) -> Arc<LocalNode> {
        self.restart_with(|tuning| tuning.knows += 1).await
    }

    /// Starts a node with a data directory again, after `adjust` has changed its settings, and unseals it.
    pub async fn restart_with(self: Arc<LocalNode>, adjust: impl FnOnce(&mut Tuning)) -> Arc<LocalNode> {
        self.restart_with_config(|_, tuning| adjust(tuning)).await
    }

    /// Does the same as [`LocalNode::restart_with`], and also changes the configuration.
    pub async fn restart_with_config(
        self: Arc<LocalNode>,
        adjust: impl FnOnce(&mut Config, &mut Tuning),
    ) -> Arc<LocalNode> {
        self.restart_on(Runtime::real(), adjust).await
    }

    pub async fn restart_on(
        self: Arc<LocalNode>,
        runtime: Runtime,
        adjust: impl FnOnce(&mut Config, &mut Tuning),
    ) -> Arc<LocalNode> {
        let mut old = Arc::into_inner(self).expect("nobody else has the node");
        old.node.shutdown().await;
        let mut tuning = old.tuning.clone();
        adjust(&mut old.config, &mut tuning);
        let node = Node::start(old.config.clone(), runtime, tuning).await.expect("the node starts");
        let local = LocalNode { node, ..old };
        local.unseal().await;
        Arc::new(local)
    }

    /// Changes records directly, to get data that only an earlier release wrote.
    pub async fn change_records(&self, namespace: NamespaceId, change: impl AsyncFnOnce(&mut BarrierTxn)) {
        let core = self.core();
        let unsealed = core.node.require_unsealed().await.expect("the keys");
        let state = SharedState::new(core.runtime.clone(), core.raft.clone(), core.metrics.clone());
        let mut txn = state.begin_in(&unsealed, namespace);
        change(&mut txn).await;
        state.commit(txn).await.expect("a commit");
    }

    /// Returns whether a storage key contains this text.
    pub async fn has_key_with(&self, text: &str) -> bool {
        let keys = self.node.raft().state().keys(&[], &[0xff; 8], usize::MAX).await.expect("the keys");
        keys.iter().any(|key| String::from_utf8_lossy(key).contains(text))
    }

    /// Enters the share and waits until the node is active.
    pub async fn unseal(&self) {
        self.unseal_with(&self.share).await;
    }

    pub async fn unseal_with(&self, share: &str) {
        let status = self.write_unauthenticated("sys/unseal", json!({ "key": share })).await;
        // A node with other members may answer before its election, and then unseals by itself.
        assert!(status["sealed"] == false || status["pending"] == true, "{status}");
        while !self.is_active() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Returns how often the node's whole state was replaced.
    pub fn epoch(&self) -> u64 {
        self.node.raft().state().epoch()
    }

    pub fn applied_index(&self) -> u64 {
        self.node.raft().state().applied()
    }

    pub fn cluster_version(&self) -> u32 {
        self.node.raft().cluster_version()
    }

    pub fn core(&self) -> &holdfast_core::Core {
        self.node.core()
    }

    pub fn is_active(&self) -> bool {
        self.node.core().node.is_active()
    }

    /// Sends a request and returns the answer.
    pub async fn call(&self, operation: Operation, path: &str, token: &str, data: Value) -> Result<Response, Error> {
        holdfast_core::request::pipeline::process_request(
            self.node.core(),
            &build_request(operation, path, token, data),
        )
        .await
    }

    /// Does the same as [`LocalNode::call`] for any request.
    pub async fn send(&self, request: &Request) -> Result<Response, Error> {
        holdfast_core::request::pipeline::process_request(self.node.core(), request).await
    }

    /// Does the same as [`LocalNode::call`] for a client with this address.
    pub async fn call_from(
        &self,
        address: &str,
        operation: Operation,
        path: &str,
        token: &str,
        data: Value,
    ) -> Result<Response, Error> {
        let client = Client { address: address.into(), port: 1, ..Client::default() };
        holdfast_core::request::pipeline::process_request(
            self.node.core(),
            &Request { client, ..build_request(operation, path, token, data) },
        )
        .await
    }

    /// Returns a snapshot.
    pub async fn save_snapshot(&self, token: &str) -> Result<Vec<u8>, Error> {
        let response = self.call(Operation::Read, "sys/storage/raft/snapshot", token, json!({})).await?;
        let (mut parts, mut archive) = (response.rest.expect("a body"), Vec::new());
        while let Some(part) = parts.recv().await {
            archive.extend_from_slice(&part);
        }
        Ok(archive)
    }

    /// Restores the snapshot of any cluster.
    pub async fn restore_snapshot(&self, archive: Vec<u8>) -> Result<Response, Error> {
        let upload = Some(Upload::new(futures_util::stream::iter([Ok(archive.into())])));
        let request = build_request(Operation::Update, "sys/storage/raft/snapshot-force", &self.root, json!({}));
        holdfast_core::request::pipeline::process_request(self.node.core(), &Request { upload, ..request }).await
    }

    /// Sends a request with a wrapped answer and returns the wrapping token.
    pub async fn call_wrapped(&self, operation: Operation, path: &str, token: &str, data: Value) -> String {
        let wrap_ttl = Some(Duration::from_secs(60));
        let request = Request { wrap_ttl, ..build_request(operation, path, token, data) };
        let response =
            holdfast_core::request::pipeline::process_request(self.node.core(), &request).await.expect("an answer");
        response.wrap_info.expect("it was wrapped").token
    }

    /// Sends a write with the root token and a wrapped answer. Returns the wrapping token as a JWT, which is valid for
    /// a minute.
    pub async fn write_wrapped_jwt(&self, path: &str, data: Value) -> String {
        let mut request = Request {
            wrap_ttl: Some(Duration::from_secs(60)),
            ..build_request(Operation::Update, path, &self.root, data)
        };
        request.headers.insert("x-vault-wrap-format".into(), "jwt".into());
        let response =
            holdfast_core::request::pipeline::process_request(self.node.core(), &request).await.expect("an answer");
        response.wrap_info.expect("it was wrapped").token
    }

    /// Sends a write with the root token, which must succeed, and returns the answer's data.
    pub async fn write(&self, path: &str, data: Value) -> Value {
        let response = self.call(Operation::Update, path, &self.root, data).await;
        response.unwrap_or_else(|error| panic!("{path}: {error}")).data.map_or(Value::Null, Value::Object)
    }

    /// Creates a token and returns its id and accessor.
    pub async fn create_token(&self, parent: &str, data: Value) -> (String, String) {
        let made = self.call(Operation::Update, "auth/token/create", parent, data).await.expect("a token");
        let auth = made.auth.expect("a token");
        (auth.client_token, auth.accessor)
    }

    /// Mounts `ssh/` for [`LocalNode::create_lease`]. Its leases need no other service.
    pub async fn mount_one_time_passwords(&self) {
        self.write("sys/mounts/ssh", json!({ "type": "ssh" })).await;
        self.write("ssh/roles/otp", json!({ "key_type": "otp", "default_user": "app", "cidr_list": "127.0.0.0/8" }))
            .await;
    }

    /// Creates a one-time password, and returns the id of its lease.
    pub async fn create_lease(&self, token: &str) -> String {
        let answer = self.call(Operation::Update, "ssh/creds/otp", token, json!({ "ip": "127.0.0.1" })).await;
        answer.expect("a password").lease.expect("a lease").id
    }

    /// Writes a policy, and returns a token that has only this policy.
    pub async fn token_with_policy(&self, name: &str, text: &str) -> String {
        self.write(&format!("sys/policies/acl/{name}"), json!({ "policy": text })).await;
        self.create_token(&self.root, json!({ "policies": [name], "no_default_policy": true })).await.0
    }

    async fn write_unauthenticated(&self, path: &str, data: Value) -> Value {
        let response = self.call(Operation::Update, path, "", data).await.expect("an answer");
        serde_json::from_slice(&response.raw.expect("a bare answer").body).expect("JSON")
    }
}

fn build_request(operation: Operation, path: &str, token: &str, data: Value) -> Request {
    Request {
        id: "test".into(),
        operation,
        path: path.into(),
        data: data.as_object().cloned().unwrap_or_default(),
        token: Some(token).filter(|token| !token.is_empty()).map(Secret::from),
        wrap_ttl: None,
        client: Client::default(),
        headers: Default::default(),
        ..Request::internal("")
    }
}
