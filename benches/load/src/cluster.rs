//! A cluster of three nodes of one server program on loopback: starts, initialises, unseals, kills and restarts nodes,
//! and finds the active one.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::crypto::aws_lc_rs::default_provider;
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use crate::http::{Connection, Endpoint, format_request};

/// Number of nodes in a cluster.
pub const NODES: usize = 3;

/// Whether Holdfast can run with mlock, its default.
static CAN_LOCK_MEMORY: LazyLock<bool> = LazyLock::new(|| {
    let script = include_str!("../../../ci/lib/mlock-setting");
    let setting = Command::new("sh").args(["-c", script]).stderr(Stdio::inherit()).output();
    setting.expect("a shell").stdout.is_empty()
});

/// Longest time for each step of the cluster's start.
const PATIENCE: Duration = Duration::from_secs(60);

/// A running cluster. Its processes end when it is dropped.
pub struct Cluster {
    /// The name in reports, such as `holdfast` or `bao`.
    pub name: &'static str,
    pub token: String,
    /// A ciphertext or signature for each key of the transit engine. Empty until [`crate::load::prepare_transit`].
    pub transit_outputs: BTreeMap<&'static str, String>,
    program: PathBuf,
    directory: PathBuf,
    first_port: u16,
    key: String,
    multiplier: Option<u32>,
    /// `None` if the listeners have no TLS.
    tls: Option<TlsConnector>,
    /// Group of the processes that are started from now on, by which a firewall can recognise their packets.
    pub group: Option<u32>,
    nodes: [Option<Child>; NODES],
}

impl Cluster {
    /// Starts three nodes, initialises the first one with one key share, unseals all and mounts KV version 2 at
    /// `secret/`.
    pub async fn start(
        name: &'static str,
        program: &Path,
        directory: &Path,
        first_port: u16,
    ) -> Result<Cluster, String> {
        Cluster::start_with(name, program, directory, first_port, false).await
    }

    /// Like [`Cluster::start`]. With `is_production` the listeners have TLS, and a file audit device is enabled.
    pub async fn start_with(
        name: &'static str,
        program: &Path,
        directory: &Path,
        first_port: u16,
        is_production: bool,
    ) -> Result<Cluster, String> {
        let mut cluster = Cluster {
            name,
            token: String::new(),
            transit_outputs: BTreeMap::new(),
            program: program.to_path_buf(),
            directory: directory.join(name),
            first_port,
            key: String::new(),
            multiplier: None,
            tls: None,
            group: None,
            nodes: [const { None }; NODES],
        };
        if is_production {
            cluster.tls = Some(cluster.create_certificate().map_err(|error| format!("{name}: {error}"))?);
        }
        for node in 0..NODES {
            cluster.write_config(node).map_err(|error| format!("{name}: {error}"))?;
            cluster.start_node(node)?;
        }
        let shares = json!({ "secret_shares": 1, "secret_threshold": 1 });
        let answer = cluster.retry_until_status(0, "PUT", "sys/init", &shares, 200).await?;
        cluster.key = json_string(&answer["keys_base64"][0])?;
        cluster.token = json_string(&answer["root_token"])?;
        for node in 0..NODES {
            cluster.unseal(node).await?;
        }
        let active = cluster.active_node().await?;
        let mount = json!({ "type": "kv", "options": { "version": "2" } });
        cluster.retry_until_status(active, "POST", "sys/mounts/secret", &mount, 204).await?;
        cluster.retry_until_status(active, "POST", "secret/data/first", &json!({ "data": { "a": "b" } }), 200).await?;
        cluster.wait_for_voters(active).await?;
        if is_production {
            fs::create_dir_all(cluster.audit_dir()).map_err(|error| format!("{name}: {error}"))?;
            cluster.enable_audit(json!({})).await?;
        }
        Ok(cluster)
    }

    /// Enables the file device, with these options in addition to its path.
    pub async fn enable_audit(&self, mut options: Value) -> Result<(), String> {
        options["file_path"] = json!(self.audit_dir().join("log"));
        self.call_active("POST", "sys/audit/file", &json!({ "type": "file", "options": options })).await.map(drop)
    }

    /// Writes a certificate and its key for all nodes. Returns a client that trusts it.
    fn create_certificate(&self) -> Result<TlsConnector, Box<dyn std::error::Error>> {
        let created = rcgen::generate_simple_self_signed(["127.0.0.1".to_string()])?;
        fs::create_dir_all(&self.directory)?;
        fs::write(self.directory.join("cert.pem"), created.cert.pem())?;
        fs::write(self.directory.join("key.pem"), created.signing_key.serialize_pem())?;
        let mut roots = RootCertStore::empty();
        roots.add(created.cert.der().clone())?;
        let builder =
            ClientConfig::builder_with_provider(Arc::new(default_provider())).with_safe_default_protocol_versions()?;
        Ok(Arc::new(builder.with_root_certificates(roots).with_no_client_auth()).into())
    }

    /// Holdfast refuses a log in a folder with its own files.
    fn audit_dir(&self) -> PathBuf {
        self.directory.with_extension("audit")
    }

    /// Empties the audit log, if there is one: reads add some ten megabytes to it each second.
    pub fn empty_audit_log(&self) {
        let _ = File::options().write(true).truncate(true).open(self.audit_dir().join("log"));
    }

    pub fn endpoint(&self, node: usize) -> Endpoint {
        Endpoint { address: self.address(node), tls: self.tls.clone() }
    }

    /// Returns the API address of a node.
    pub fn address(&self, node: usize) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], self.first_port + node as u16 * 2))
    }

    /// Returns the version that the program prints.
    pub fn version(&self) -> Result<String, String> {
        let output = Command::new(&self.program).arg("version").output().map_err(|error| error.to_string())?;
        Ok(String::from_utf8_lossy(&output.stdout).lines().next().unwrap_or("").to_string())
    }

    /// Returns the active node, once there is one. Fails if there is none for a long time.
    pub async fn active_node(&self) -> Result<usize, String> {
        let deadline = Instant::now() + PATIENCE;
        while Instant::now() < deadline {
            for node in 0..NODES {
                if let Ok((200, _)) = self.call(node, "GET", "sys/health", &Value::Null).await {
                    return Ok(node);
                }
            }
            sleep_before_poll().await;
        }
        Err(format!("{}: no active node", self.name))
    }

    /// Kills a node with SIGKILL.
    pub fn kill(&mut self, node: usize) {
        if let Some(mut child) = self.nodes[node].take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// Freezes a node with SIGSTOP. Like a silent host, it closes no connection.
    pub fn freeze(&mut self, node: usize) {
        if let Some(child) = &self.nodes[node] {
            kill_process(Pid::from_child(child), Signal::STOP).expect("the process is a child");
        }
    }

    /// Restarts all nodes with this `performance_multiplier`.
    pub async fn set_multiplier(&mut self, multiplier: u32) -> Result<(), String> {
        self.multiplier = Some(multiplier);
        (0..NODES).try_for_each(|node| self.write_config(node)).map_err(|error| format!("{}: {error}", self.name))?;
        self.restart_all().await
    }

    /// Stops all nodes with SIGTERM. An instrumented program (`ci/pgo`) writes its profile only at a regular exit.
    pub async fn stop(mut self) -> Result<(), String> {
        let deadline = Instant::now() + PATIENCE;
        for child in self.nodes.iter_mut().flatten() {
            kill_process(Pid::from_child(child), Signal::TERM).map_err(|error| format!("{}: {error}", self.name))?;
            while child.try_wait().map_err(|error| format!("{}: {error}", self.name))?.is_none() {
                if Instant::now() > deadline {
                    return Err(format!("{}: a node did not stop after SIGTERM", self.name));
                }
                sleep_before_poll().await;
            }
        }
        Ok(())
    }

    /// Starts a killed node and waits until it is a standby again.
    pub async fn restart(&mut self, node: usize) -> Result<(), String> {
        self.start_node(node)?;
        self.unseal(node).await
    }

    /// Replaces all processes, one after another.
    pub async fn restart_all(&mut self) -> Result<(), String> {
        for node in 0..NODES {
            self.kill(node);
            self.restart(node).await?;
        }
        Ok(())
    }

    /// Returns the CPU time that all nodes have used.
    pub fn cpu_time(&self) -> Duration {
        (0..NODES).map(|node| self.node_cpu_time(node)).sum()
    }

    /// Returns how often the threads of all nodes have given up their processor to wait.
    pub fn thread_switches(&self) -> u64 {
        self.nodes.iter().flatten().filter_map(|child| voluntary_switches(child.id())).sum()
    }

    /// Returns the CPU time that one node has used.
    pub fn node_cpu_time(&self, node: usize) -> Duration {
        let ticks = self.nodes[node].as_ref().and_then(|child| cpu_ticks(child.id())).unwrap_or_default();
        Duration::from_millis(ticks * 1000 / rustix::param::clock_ticks_per_second())
    }

    /// Takes over the share and the root token of a primary, as its secondary does.
    pub fn adopt_primary_credentials(&mut self, primary: &Cluster) {
        self.key.clone_from(&primary.key);
        self.token.clone_from(&primary.token);
    }

    /// Gives one node the first processor for itself, as if it had its own machine, while the other nodes and this
    /// program share the others. With `None`, all share all processors. Needs `taskset` (util-linux).
    pub fn pin_to_own_cpu(&self, alone: Option<usize>) -> Result<(), String> {
        let nodes = self.nodes.iter().enumerate().filter_map(|(node, child)| Some((Some(node), child.as_ref()?.id())));
        for (node, process) in nodes.chain([(None, std::process::id())]) {
            let processors = match alone {
                None => "0-1023",
                Some(_) if node == alone => "0",
                Some(_) => "1-1023",
            };
            let set = Command::new("taskset").args(["-a", "-p", "-c", processors, &process.to_string()]).output();
            let set = set.map_err(|error| format!("taskset: {error}"))?;
            if !set.status.success() {
                return Err(format!("taskset: {}", String::from_utf8_lossy(&set.stderr).trim()));
            }
        }
        Ok(())
    }

    /// Returns the resident memory of each node in bytes.
    pub fn resident_bytes_per_node(&self) -> Vec<u64> {
        self.nodes.iter().flatten().filter_map(|child| resident_bytes(child.id())).collect()
    }

    /// Returns the highest resident memory of a node's process so far: 0 if it has ended, and `None` if it was killed.
    pub fn peak_resident_bytes(&self, node: usize) -> Option<u64> {
        let status =
            fs::read_to_string(format!("/proc/{}/status", self.nodes[node].as_ref()?.id())).unwrap_or_default();
        let kibibytes =
            status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.split_whitespace().next()?.parse().ok());
        Some(1024 * kibibytes.unwrap_or(0u64))
    }

    fn write_config(&self, node: usize) -> std::io::Result<()> {
        let (api, cluster) = (self.address(node), self.cluster_address(node));
        let data = self.data_dir(node);
        fs::create_dir_all(&data)?;
        let (cert, key) = (self.directory.join("cert.pem"), self.directory.join("key.pem"));
        let (scheme, tls, trust) = match self.tls {
            Some(_) => (
                "https",
                format!("tls_cert_file = {cert:?}\n  tls_key_file = {key:?}"),
                format!("    leader_ca_cert_file = {cert:?}\n"),
            ),
            None => ("http", "tls_disable = true".to_string(), String::new()),
        };
        // Otherwise OpenBao takes audit devices only from its configuration.
        let audit = if self.name == "bao" { "unsafe_allow_api_audit_creation = true\n" } else { "" };
        let joins: String = (0..NODES)
            .filter(|other| *other != node)
            .map(|other| self.address(other))
            .map(|other| format!("  retry_join {{\n    leader_api_addr = \"{scheme}://{other}\"\n{trust}  }}\n"))
            .collect();
        // Holdfast has its default timeouts, and the servers that it is compared with have their shortest ones.
        let is_peer = matches!(self.name, "bao" | "vault");
        let timeouts = self
            .multiplier
            .or(is_peer.then_some(1))
            .map_or(String::new(), |factor| format!("  performance_multiplier = {factor}\n"));
        // OpenBao has no mlock, and Vault would load its whole database with it.
        let mlock = if is_peer || !*CAN_LOCK_MEMORY { "disable_mlock = true\n" } else { "" };
        let text = format!(
            "storage \"raft\" {{\n  path = \"{}\"\n  node_id = \"n{node}\"\n{timeouts}{joins}}}\n\
             listener \"tcp\" {{\n  address = \"{api}\"\n  cluster_address = \"{cluster}\"\n  {tls}\n}}\n\
             api_addr = \"{scheme}://{api}\"\ncluster_addr = \"https://{cluster}\"\n{mlock}{audit}",
            data.display()
        );
        fs::write(self.config_path(node), text)
    }

    pub fn start_node(&mut self, node: usize) -> Result<(), String> {
        let log = File::options().create(true).append(true).open(self.directory.join(format!("n{node}.log")));
        let log = log.map_err(|error| error.to_string())?;
        let copy = log.try_clone().map_err(|error| error.to_string())?;
        let mut command = Command::new(&self.program);
        if let Some(group) = self.group {
            command.gid(group);
        }
        let child = command
            .arg("server")
            .arg(format!("-config={}", self.config_path(node).display()))
            .stdin(Stdio::null())
            .stdout(log)
            .stderr(copy)
            .spawn();
        self.nodes[node] = Some(child.map_err(|error| format!("{}: {error}", self.program.display()))?);
        Ok(())
    }

    /// Unseals a node and waits until it is active, a standby or part of a secondary.
    pub async fn unseal(&self, node: usize) -> Result<(), String> {
        let key = json!({ "key": self.key });
        let deadline = Instant::now() + PATIENCE;
        while Instant::now() < deadline {
            // These errors are normal: the node may not have joined yet, or may have just accepted the key without
            // reporting it yet.
            let _ = self.call(node, "PUT", "sys/unseal", &key).await;
            if let Ok((200 | 429 | 472, _)) = self.call(node, "GET", "sys/health", &Value::Null).await {
                return Ok(());
            }
            sleep_before_poll().await;
        }
        Err(format!("{}: node {node} was not unsealed", self.name))
    }

    /// Waits until all nodes are voters.
    async fn wait_for_voters(&self, active: usize) -> Result<(), String> {
        let deadline = Instant::now() + PATIENCE;
        while Instant::now() < deadline {
            if let Ok((200, answer)) = self.call(active, "GET", "sys/storage/raft/configuration", &Value::Null).await {
                let servers = answer["data"]["config"]["servers"].as_array().cloned().unwrap_or_default();
                if servers.iter().filter(|server| server["voter"] == json!(true)).count() == NODES {
                    return Ok(());
                }
            }
            sleep_before_poll().await;
        }
        Err(format!("{}: some nodes are no voters", self.name))
    }

    /// Sends a request to the active node, which must accept it.
    pub async fn call_active(&self, method: &str, path: &str, body: &Value) -> Result<(), String> {
        match self.call(self.active_node().await?, method, path, body).await? {
            (200..=299, _) => Ok(()),
            (status, answer) => Err(format!("{}: {method} {path}: {status} {answer}", self.name)),
        }
    }

    /// Repeats a request until its answer has the status `wanted`.
    pub async fn retry_until_status(
        &self,
        node: usize,
        method: &str,
        path: &str,
        body: &Value,
        wanted: u16,
    ) -> Result<Value, String> {
        let deadline = Instant::now() + PATIENCE;
        let mut last = String::from("no answer");
        while Instant::now() < deadline {
            match self.call(node, method, path, body).await {
                Ok((status, answer)) if status == wanted => return Ok(answer),
                Ok((status, answer)) => last = format!("{status} {answer}"),
                Err(error) => last = error,
            }
            sleep_before_poll().await;
        }
        Err(format!("{}: {method} {path}: {last}", self.name))
    }

    /// Sends a request. Returns status and answer, or an error if there is no answer in time.
    pub async fn call(&self, node: usize, method: &str, path: &str, body: &Value) -> Result<(u16, Value), String> {
        self.call_within(Duration::from_secs(10), node, method, path, body).await
    }

    /// Does the same as [`Cluster::call`] with another deadline.
    pub async fn call_within(
        &self,
        patience: Duration,
        node: usize,
        method: &str,
        path: &str,
        body: &Value,
    ) -> Result<(u16, Value), String> {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let mut connection =
            Connection::open_endpoint(&self.endpoint(node)).await.map_err(|error| error.to_string())?;
        let sent = format_request(method, path, &self.token, &body);
        let answer = tokio::time::timeout(patience, connection.send(&sent)).await;
        let answer = answer.map_err(|_| "no answer in time")?.map_err(|error| error.to_string())?;
        Ok((answer.status, serde_json::from_slice(answer.body).unwrap_or(Value::Null)))
    }

    pub fn cluster_address(&self, node: usize) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], self.first_port + node as u16 * 2 + 1))
    }

    /// Returns a node's data directory.
    pub fn data_dir(&self, node: usize) -> PathBuf {
        self.directory.join(format!("n{node}"))
    }

    fn config_path(&self, node: usize) -> PathBuf {
        self.directory.join(format!("n{node}.hcl"))
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for node in 0..NODES {
            self.kill(node);
        }
    }
}

pub async fn sleep_before_poll() {
    tokio::time::sleep(Duration::from_millis(50)).await;
}

pub fn json_string(value: &Value) -> Result<String, String> {
    value.as_str().map(str::to_string).ok_or_else(|| "an answer lacks a key or a token".to_string())
}

/// Returns the user and system time of a process in clock ticks, from `/proc/PID/stat` (fields 14 and 15).
fn cpu_ticks(pid: u32) -> Option<u64> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    Some(fields.get(11)?.parse::<u64>().ok()? + fields.get(12)?.parse::<u64>().ok()?)
}

/// Sums `voluntary_ctxt_switches` over the present threads of a process.
fn voluntary_switches(pid: u32) -> Option<u64> {
    let of_thread = |thread: fs::DirEntry| {
        let status = fs::read_to_string(thread.path().join("status")).ok()?;
        status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"))?.trim().parse::<u64>().ok()
    };
    Some(fs::read_dir(format!("/proc/{pid}/task")).ok()?.flatten().filter_map(of_thread).sum())
}

fn resident_bytes(pid: u32) -> Option<u64> {
    let pages: u64 = fs::read_to_string(format!("/proc/{pid}/statm")).ok()?.split(' ').nth(1)?.parse().ok()?;
    Some(pages * rustix::param::page_size() as u64)
}
