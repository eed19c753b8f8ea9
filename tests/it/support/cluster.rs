//! Clusters of real processes, with configuration files like those of the guide.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use tempfile::TempDir;

use super::ports::Ports;
use super::tls::TestCa;
use super::{Bao, Node, poll_until};

/// An auto-unseal that needs no service.
pub const STATIC_SEAL: &str = r#"seal "static" {
  current_key_id = "test"
  current_key    = "abababababababababababababababababababababababababababababababab"
}
"#;

/// Additional lines for the configuration.
#[derive(Clone, Debug, Default)]
pub struct ExtraConfig {
    pub top: String,
    pub storage: String,
    /// Uses the guide's timeouts, which are the shortest. The default timeouts are for a busy machine.
    pub quick: bool,
    pub listener: String,
}

/// Nodes with the keys of their cluster.
pub struct Cluster {
    pub nodes: Vec<Node>,
    pub shares: Vec<String>,
    pub threshold: usize,
    pub root: String,
    pub ports: Ports,
    pub folder: TempDir,
}

impl Cluster {
    /// Creates nodes with their configuration files, without starting them.
    pub fn prepare(count: usize, shape: &ExtraConfig) -> Cluster {
        let mut ports = Ports::reserve();
        let folder = tempfile::Builder::new().prefix("holdfast-it-").tempdir().expect("a folder");
        let mut nodes = Vec::new();
        for number in 1..=count {
            let name = format!("vault-{number}");
            nodes.push(Node::new(&name, folder.path().join(&name), ports.next(), ports.next()));
        }
        let targets: Vec<(String, String)> = nodes.iter().map(|node| (node.name.clone(), node.address())).collect();
        for node in &nodes {
            std::fs::write(node.config_path(), format_config(node, &targets, shape)).expect("a file");
        }
        Cluster { nodes, shares: Vec::new(), threshold: 0, root: String::new(), ports, folder }
    }

    /// Starts nodes without initialising them.
    pub fn start(count: usize, shape: &ExtraConfig) -> Cluster {
        let mut cluster = Cluster::prepare(count, shape);
        for node in &mut cluster.nodes {
            node.start();
        }
        cluster
    }

    /// Creates a running cluster that is initialised and unsealed. All nodes are voters, and KV v2 is at `secret/`.
    pub fn start_ready(count: usize) -> Cluster {
        Cluster::start_ready_with(count, &ExtraConfig::default())
    }

    /// Does the same as [`Cluster::start_ready`] with the shortest timeouts.
    pub fn start_ready_quick(count: usize) -> Cluster {
        Cluster::start_ready_with(count, &ExtraConfig { quick: true, ..ExtraConfig::default() })
    }

    /// Does the same as [`Cluster::start_ready`] with additional lines of configuration.
    pub fn start_ready_with(count: usize, shape: &ExtraConfig) -> Cluster {
        let mut cluster = Cluster::start(count, shape);
        cluster.init(3, 2);
        cluster.unseal_all();
        cluster.wait_for_voters(count);
        cluster.active().http("POST", "sys/mounts/secret", &cluster.root, &kv2_mount_body()).ok();
        // The commit has needed only a quorum, and a test may kill any node next.
        let applied = |node: &Node| node.get("sys/leader", "").json()["raft_applied_index"].as_u64();
        let mounted = applied(cluster.active()).expect("an index");
        poll_until("each node has the mount", 30, || {
            cluster.nodes.iter().all(|node| applied(node) >= Some(mounted)).then_some(())
        });
        cluster
    }

    /// Creates another node without starting it. It has the configuration of the first node with these `retry_join`
    /// blocks.
    pub fn prepare_extra_node(&mut self, name: &str, targets: &str) -> Node {
        let node = Node::new(name, self.folder.path().join(name), self.ports.next(), self.ports.next());
        let first = &self.nodes[0];
        let text = std::fs::read_to_string(first.config_path()).expect("a file");
        let text = text
            .replace(&first.name, name)
            .replace(&format!(":{}", first.api), &format!(":{}", node.api))
            .replace(&format!(":{}", first.cluster), &format!(":{}", node.cluster))
            .replace("performance_multiplier", &format!("{targets}\n  performance_multiplier"));
        std::fs::write(node.config_path(), text).expect("a file");
        node
    }

    /// Adds a listener with these lines to the first node, which must not run yet. Returns the listener's port.
    pub fn add_listener(&mut self, lines: &str) -> u16 {
        let (port, other) = (self.ports.next(), self.ports.next());
        let config = self.nodes[0].config_path();
        let text = std::fs::read_to_string(&config).expect("a file");
        let more = format!(
            "listener \"tcp\" {{\n address = \"127.0.0.1:{port}\"\n cluster_address = \"127.0.0.1:{other}\"\n {lines}\n}}\n"
        );
        std::fs::write(config, text + &more).expect("a file");
        port
    }

    /// Does the same as [`Cluster::add_listener`] with TLS. Also returns the path of the CA certificate.
    pub fn add_tls_listener(&mut self) -> (u16, PathBuf) {
        let tls = self.folder.path().join("tls");
        let ca = TestCa::new("test CA").write_files(&tls, "vault");
        let files = format!("tls_cert_file = \"{0}/vault.crt\"\n tls_key_file = \"{0}/vault.key\"", tls.display());
        (self.add_listener(&files), ca)
    }

    pub fn init(&mut self, shares: usize, threshold: usize) {
        let body = json!({ "secret_shares": shares, "secret_threshold": threshold });
        let answer = self.nodes[0].http("PUT", "sys/init", "", &body).ok();
        let keys = answer["keys_base64"].as_array().cloned().unwrap_or_default();
        self.shares = keys.iter().filter_map(|key| key.as_str().map(String::from)).collect();
        self.root = answer["root_token"].as_str().expect("a root token").to_string();
        self.threshold = threshold;
    }

    /// Enters shares on a node until it accepts no more. Returns its last answer.
    #[track_caller]
    pub fn enter_shares(&self, node: &Node) -> Value {
        let mut status = Value::Null;
        for share in &self.shares[..self.threshold] {
            status = node.http("PUT", "sys/unseal", "", &json!({ "key": share })).ok();
        }
        status
    }

    /// Unseals a node, even if its shares stay pending at first.
    #[track_caller]
    pub fn unseal(&self, node: &Node) {
        // A node that has not contacted a cluster yet refuses shares.
        poll_until(&format!("{} knows that there is a cluster", node.name), 20, || {
            let status = node.get("sys/seal-status", "").json();
            (status["initialized"] == true || status["t"].as_u64() > Some(0)).then_some(())
        });
        self.enter_shares(node);
        self.wait_unsealed(node);
    }

    #[track_caller]
    pub fn wait_unsealed(&self, node: &Node) {
        poll_until(&format!("{} is unsealed", node.name), 30, || {
            (node.get("sys/seal-status", "").json()["sealed"] == false).then_some(())
        });
    }

    pub fn unseal_all(&self) {
        for node in &self.nodes {
            self.unseal(node);
        }
    }

    /// Returns the active node, once there is one.
    #[track_caller]
    pub fn active(&self) -> &Node {
        &self.nodes[self.active_index()]
    }

    /// Returns the number of the active node, once there is one.
    #[track_caller]
    pub fn active_index(&self) -> usize {
        poll_until("an active node", 30, || self.nodes.iter().position(|node| node.health() == 200))
    }

    /// Returns the number of a node that says that it is a standby.
    #[track_caller]
    pub fn standby_index(&self) -> usize {
        poll_until("a standby", 30, || self.nodes.iter().position(|node| node.health() == 429))
    }

    /// Returns the stock client for a node, with the root token.
    pub fn bao(&self, node: usize) -> Bao {
        self.nodes[node].bao().token(&self.root)
    }

    /// Runs our own client for a node, with the root token. Returns its exit code and all its output.
    pub fn run_own_cli(&self, node: usize, line: &str) -> (Option<i32>, String) {
        let done = std::process::Command::new(env!("CARGO_BIN_EXE_holdfast"))
            .args(line.split(' '))
            .env("VAULT_ADDR", self.nodes[node].address())
            .env("VAULT_TOKEN", &self.root)
            .output()
            .expect("it runs");
        let text = [done.stdout, done.stderr].concat();
        (done.status.code(), String::from_utf8_lossy(&text).into_owned())
    }

    /// Returns the peers as the active node lists them: label, whether it is the leader, whether it votes.
    pub fn peers(&self) -> Vec<(String, bool, bool)> {
        let answer = self.active().get("sys/storage/raft/configuration", &self.root).json();
        let servers = answer["data"]["config"]["servers"].as_array().cloned().unwrap_or_default();
        let read = |server: &Value| {
            (
                server["node_id"].as_str().unwrap_or_default().to_string(),
                server["leader"] == true,
                server["voter"] == true,
            )
        };
        servers.iter().map(read).collect()
    }

    /// Waits until this number of nodes are voters.
    #[track_caller]
    pub fn wait_for_voters(&self, count: usize) {
        poll_until(&format!("{count} voters"), 40, || {
            (self.peers().iter().filter(|(_, _, voter)| *voter).count() == count).then_some(())
        });
    }

    /// Writes a KV v2 secret through a node. Returns whether the write was acknowledged.
    pub fn put(&self, node: usize, path: &str, value: &str) -> bool {
        let body = json!({ "data": { "value": value } });
        self.nodes[node].http("POST", &format!("secret/data/{path}"), &self.root, &body).status == 200
    }

    pub fn read(&self, node: usize, path: &str) -> Option<String> {
        let answer = self.nodes[node].get(&format!("secret/data/{path}"), &self.root).json();
        answer["data"]["data"]["value"].as_str().map(String::from)
    }
}

/// Returns the body of a request that mounts KV v2.
pub fn kv2_mount_body() -> Value {
    json!({ "type": "kv", "options": { "version": "2" } })
}

/// Returns a configuration like that of the guide, with loopback addresses.
fn format_config(node: &Node, targets: &[(String, String)], shape: &ExtraConfig) -> String {
    let others = targets.iter().filter(|(name, _)| *name != node.name);
    let joins: String =
        others.map(|(_, address)| format!("  retry_join {{ leader_api_addr = \"{address}\" }}\n")).collect();
    let Node { name, api, cluster, .. } = node;
    let data = display(&node.data_dir());
    let ExtraConfig { top, storage, listener, quick } = shape;
    let multiplier = if *quick { 1 } else { 3 };
    format!(
        r#"storage "raft" {{
  path    = "{data}"
  node_id = "{name}"
  performance_multiplier = {multiplier}
  {storage}
{joins}}}
listener "tcp" {{
  address         = "127.0.0.1:{api}"
  cluster_address = "127.0.0.1:{cluster}"
  tls_disable     = true
  {listener}
}}
api_addr      = "http://127.0.0.1:{api}"
cluster_addr  = "https://127.0.0.1:{cluster}"
cluster_name  = "vault-prod"
disable_mlock = true
{top}
"#
    )
}

fn display(path: &Path) -> String {
    path.display().to_string()
}
