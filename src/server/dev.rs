//! `server -dev`: one node in memory, unsealed, with KV v2 at `secret/`; or three of them.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use tokio::signal::unix::Signal;

use super::process::{
    StopSignals, environment, load_for_reload, log_config_warnings, print_line, run_until_stopped, startup_line,
    write_pid_file, write_private,
};
use super::{Environment, Node, ServerArgs, Tuning};
use holdfast_backend::logical::{Operation, Request, Response};
use holdfast_backup::note_memory_disk;
use holdfast_base::runtime::Runtime;
use holdfast_base::runtime::mem_disk::MemDisk;
use holdfast_base::secret::Secret;
use holdfast_base::telemetry::{self, Metrics};
use holdfast_config::Config;
use holdfast_config::listener::Tls;
use holdfast_config::storage::Pem;
use holdfast_core::Core;
use holdfast_core::request::pipeline;
use holdfast_raft::state::EngineKind;

// The files of `-dev-tls`, with the names that scripts expect.
const CA_FILE: &str = "vault-ca.pem";
const CERT_FILE: &str = "vault-cert.pem";
const KEY_FILE: &str = "vault-key.pem";

/// Runs the development server.
pub(super) async fn serve(
    args: ServerArgs,
    mut config: Config,
    runtime: Runtime,
    hang_up: Signal,
) -> Result<(), String> {
    let (requests_level, administrative) = (config.log_requests_level, config.administrative_namespace.clone());
    super::node_headers::add(&mut config);
    let metrics = Metrics::new(runtime.clock.clone());
    let log = telemetry::log::init(&config.log, &runtime, &metrics).await;
    let log = log.map_err(|error| error.to_string())?;
    log_config_warnings(&config);
    let tls = match args.dev_tls {
        true => Some(DevTls::generate(&args, &runtime)?),
        false => None,
    };
    if let Some(tls) = &tls {
        tls.install(&mut config, &runtime).await?;
    }
    let pid_file = config.pid_file.clone();
    let mut members = match args.dev_three_node {
        true => three_node_configs(args.dev_address(), &runtime, tls.as_ref()).await?,
        false => vec![(config, runtime.clone())],
    };
    members.iter_mut().for_each(|(config, _)| config.ui = true);
    let others = members.split_off(1);
    let (config, own) = members.pop().ok_or("no node to start")?;
    let (environment, listeners) = (environment(), config.listeners.clone());
    let first = start_without_accepting(config, own, metrics, environment.clone()).await?;
    let secrets = prepare(first.core(), args.dev_root_token_id.as_deref(), args.dev_kv_version).await?;
    if let Some(path) = args.dev_token_file.as_ref().filter(|_| !args.dev_no_store_token) {
        // Containers and services often have no writable home directory.
        if let Err(error) = write_private(&runtime, path, secrets.root_token.clone()).await {
            tracing::warn!(error, "could not store the root token for the client on this machine: use the printed one");
        }
    }
    first.http.set_request_log(requests_level);
    first.core().set_administrative_namespace(&administrative.unwrap_or_default());
    note_memory_disk(first.core());
    first.accept_clients();
    let mut nodes = vec![first];
    for (config, own) in others {
        let node = Node::start(config, own, dev_tuning(environment.clone())).await;
        nodes.push(node.map_err(|error| error.to_string())?);
    }
    for node in &nodes[1..] {
        note_memory_disk(node.core());
        unseal(node.core(), &secrets.share).await?;
    }
    wait_for_voters(&nodes).await;
    let ca = tls.as_ref().map(|tls| tls.path(CA_FILE));
    let signals = StopSignals::listen()?;
    if let Some(path) = &args.dev_cluster_json {
        write_private(&runtime, path, format_cluster_json(&nodes, ca.as_deref(), &secrets)).await?;
    }
    if let Some(path) = &pid_file {
        write_pid_file(path, &runtime).await?;
    }
    print_banner(&nodes, args.product, ca.as_deref(), &secrets);
    let args = &args;
    let load = || async {
        let mut config = load_for_reload(args, &nodes[0], &runtime).await?;
        // The flags have chosen these settings, so no file has them.
        match config.listeners.first_mut().zip(listeners.first()) {
            Some((listener, started)) if !args.dev_three_node => listener.tls.clone_from(&started.tls),
            _ => config.listeners.clone_from(&listeners),
        }
        Ok(config)
    };
    run_until_stopped(&nodes[0], &log, args.product, hang_up, signals, load).await;
    for node in nodes {
        node.shutdown().await;
    }
    if let Some(path) = &pid_file {
        let _ = runtime.disk.remove(path).await;
    }
    if let Some(tls) = tls.filter(|_| args.dev_tls_cert_dir.is_none()) {
        let _ = runtime.disk.remove_all(&tls.directory).await;
    }
    Ok(())
}

/// Starts a server in memory for programs and tests that embed one. It is initialised and unsealed, has KV version 2 at
/// `secret/`, listens on free ports of the loopback interface, and sees no environment variables. Also returns its root
/// token.
///
/// # Errors
/// The reason as text.
pub async fn start_in_memory(runtime: Runtime) -> Result<(Node, String), String> {
    let config = Config::dev("127.0.0.1:0").map_err(|error| error.to_string())?;
    let metrics = Metrics::new(runtime.clock.clone());
    let node = start_without_accepting(config, runtime, metrics, Environment::default()).await?;
    let secrets = prepare(node.core(), None, "2").await?;
    node.accept_clients();
    Ok((node, secrets.root_token))
}

/// Accepts no client before the setup is complete: scripts that wait for the server would otherwise connect before the
/// token exists.
async fn start_without_accepting(
    config: Config,
    runtime: Runtime,
    metrics: Metrics,
    environment: Environment,
) -> Result<Node, String> {
    Node::start_without_accepting(config, runtime, dev_tuning(environment), metrics)
        .await
        .map_err(|error| error.to_string())
}

fn dev_tuning(environment: Environment) -> Tuning {
    Tuning { disk_engine: EngineKind::Memory, segment_bytes: 1 << 20, environment, ..Tuning::default() }
}

/// Starts three nodes at the address and the next two pairs of ports, each with its own disk in memory.
async fn three_node_configs(
    address: &str,
    runtime: &Runtime,
    tls: Option<&DevTls>,
) -> Result<Vec<(Config, Runtime)>, String> {
    let (host, port) = address.rsplit_once(':').ok_or("-dev-listen-address: expected HOST:PORT")?;
    let port: u16 = port.parse().map_err(|_| "-dev-listen-address: the port is not a number".to_string())?;
    let addresses: Vec<String> = (0..3).map(|node| format!("{host}:{}", port.saturating_add(2 * node))).collect();
    let mut members = Vec::new();
    for (number, own) in addresses.iter().enumerate() {
        let others: Vec<&str> = match number {
            0 => Vec::new(),
            _ => vec![addresses[0].as_str()],
        };
        let label = format!("node-{}", number + 1);
        let config = Config::dev_member(own, &label, Path::new("/data"), &others);
        let mut config = config.map_err(|error| error.to_string())?;
        let own = Runtime { disk: MemDisk::new().disk(), ..runtime.clone() };
        if let Some(tls) = tls {
            tls.install(&mut config, &own).await?;
        }
        members.push((config, own));
    }
    Ok(members)
}

pub(super) struct DevCredentials {
    pub(super) share: String,
    root_token: String,
}

/// Initialises and unseals a node, and waits until it is active.
pub(super) async fn initialize(core: &Core) -> Result<DevCredentials, String> {
    let body = json!({ "secret_shares": 1, "secret_threshold": 1 });
    let answer = call_core(core, Operation::Update, "sys/init", body, None).await?;
    let text = |value: &Value| value.as_str().map(String::from).ok_or("the initialization returned no keys");
    let (share, root_token) = (text(&answer["keys_base64"][0])?, text(&answer["root_token"])?);
    unseal(core, &share).await?;
    let mut changes = 0;
    while !core.node.is_active() {
        changes += 1;
        if changes > 1000 {
            return Err("the node did not become active".into());
        }
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    Ok(DevCredentials { share, root_token })
}

/// Initialises a node, mounts KV and creates the requested root token.
async fn prepare(core: &Core, root_token_id: Option<&str>, kv_version: &str) -> Result<DevCredentials, String> {
    let DevCredentials { share, mut root_token } = initialize(core).await?;
    let mount =
        json!({ "type": "kv", "options": { "version": kv_version }, "description": "key/value secret storage" });
    call_core(core, Operation::Update, "sys/mounts/secret", mount, Some(&root_token)).await?;
    if let Some(id) = root_token_id {
        let body = json!({ "id": id, "policies": ["root"], "no_parent": true });
        call_core(core, Operation::Update, "auth/token/create", body, Some(&root_token)).await?;
        call_core(core, Operation::Update, "auth/token/revoke-self", json!({}), Some(&root_token)).await?;
        root_token = id.to_string();
    }
    Ok(DevCredentials { share, root_token })
}

pub(super) async fn unseal(core: &Core, share: &str) -> Result<(), String> {
    for _ in 0..1000 {
        match call_core(core, Operation::Update, "sys/unseal", json!({ "key": share }), None).await {
            Ok(status) if status["sealed"] == json!(false) => return Ok(()),
            // A joining node accepts shares only after it has found its cluster.
            Ok(_) | Err(_) => tokio::time::sleep(std::time::Duration::from_millis(50)).await,
        }
    }
    Err("a node did not unseal".into())
}

/// Waits until all nodes vote, so that the cluster survives the loss of a node from the start. Returns false if they
/// do not within a minute.
pub(super) async fn wait_for_voters(nodes: &[Node]) -> bool {
    for _ in 0..1200 {
        if nodes[0].raft().members().iter().filter(|member| member.voter).count() >= nodes.len() {
            return true;
        }
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
    false
}

async fn call_core(
    core: &Core,
    operation: Operation,
    path: &str,
    body: Value,
    token: Option<&str>,
) -> Result<Value, String> {
    let request = Request {
        operation,
        data: body.as_object().cloned().unwrap_or_default(),
        token: token.map(Secret::from),
        ..Request::internal(path)
    };
    let response: Response =
        pipeline::process_request(core, &request).await.map_err(|error| format!("{path}: {error}"))?;
    Ok(match response.raw {
        Some(raw) => serde_json::from_slice(&raw.body).unwrap_or_default(),
        None => response.data.map(Value::Object).unwrap_or_default(),
    })
}

/// The certificate of `-dev-tls`, created at each start.
struct DevTls {
    directory: PathBuf,
    certificates: holdfast_http::SelfSignedCerts,
}

impl DevTls {
    fn generate(args: &ServerArgs, runtime: &Runtime) -> Result<DevTls, String> {
        let of_its_own = || std::env::temp_dir().join(format!("holdfast-tls-{}", runtime.entropy.uuid()));
        let directory = args.dev_tls_cert_dir.clone().unwrap_or_else(of_its_own);
        let names = ["localhost".to_string(), "127.0.0.1".to_string(), "::1".to_string()];
        let made = holdfast_http::self_signed(&runtime.entropy, &names).map_err(|error| error.to_string())?;
        Ok(DevTls { directory, certificates: made })
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    /// Writes the files to a node's disk and sets them in its configuration.
    async fn install(&self, config: &mut Config, runtime: &Runtime) -> Result<(), String> {
        let directory = &self.directory;
        runtime.disk.create_dir_all(directory).await.map_err(|error| format!("{}: {error}", directory.display()))?;
        for (name, text) in
            [(CA_FILE, &self.certificates.ca), (CERT_FILE, &self.certificates.cert), (KEY_FILE, &self.certificates.key)]
        {
            write_private(runtime, &self.path(name), text.clone()).await?;
        }
        // The first listener is the development server's; the others keep their settings.
        if let Some(listener) = config.listeners.first_mut() {
            listener.tls = Some(Tls::new(self.path(CERT_FILE), self.path(KEY_FILE)));
        }
        for target in &mut config.storage.retry_join {
            target.leader_api_addr.tls = true;
            target.ca_cert = Some(Pem::File(self.path(CA_FILE)));
        }
        config.api_addr.tls = true;
        Ok(())
    }
}

/// Returns the content of the file for `-dev-cluster-json`: addresses and credentials.
fn format_cluster_json(nodes: &[Node], ca: Option<&Path>, secrets: &DevCredentials) -> String {
    let api = |node: &Node| json!({ "api_address": node.core().node.api_addr() });
    let ca = ca.map(|ca| ca.display().to_string()).unwrap_or_default();
    let nodes: Vec<Value> = nodes.iter().map(api).collect();
    format!("{:#}\n", json!({ "nodes": nodes, "ca_cert_path": ca, "root_token": secrets.root_token }))
}

fn print_banner(nodes: &[Node], product: &str, ca: Option<&Path>, secrets: &DevCredentials) {
    let scheme = if ca.is_some() { "https" } else { "http" };
    print_line(&startup_line(product));
    print_line("    For development only: all data is in memory and is lost when the server stops.\n");
    if nodes.len() > 1 {
        print_line("    The files of audit devices are in memory too: use file_path=stdout to see the entries.\n");
    }
    for (number, node) in nodes.iter().enumerate() {
        for address in node.addresses().into_iter().take(1).flatten() {
            print_line(&format!("    Node {}: {scheme}://{address}", number + 1));
        }
    }
    if let Some(address) = nodes.first().and_then(|node| node.addresses().into_iter().flatten().next()) {
        print_line(&format!("\n    $ export VAULT_ADDR='{scheme}://{address}'"));
    }
    if let Some(ca) = ca {
        // An absolute path works in every directory.
        let ca = std::path::absolute(ca).unwrap_or_else(|_| ca.to_path_buf());
        print_line(&format!("    $ export VAULT_CACERT='{}'", ca.display()));
    }
    print_line(&format!("\nUnseal Key: {}\nRoot Token: {}\n", secrets.share, secrets.root_token));
    // Testcontainers waits for this line.
    print_line("Development mode should NOT be used in production installations!\n");
}
