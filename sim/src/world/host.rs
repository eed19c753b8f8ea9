//! The software of a node. Only this file knows the server's entry point.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use crate::fault::dependencies::CONSUL_ADDRESS;
use crate::services::{plugin, providers};
use bytes::Bytes;
use holdfast::server::{Environment, Node, Tuning};
use holdfast_base::runtime::{Disk, Programs, Runtime};
use holdfast_config::Config;
use holdfast_http::health::reply_for_path;
use holdfast_raft::state::EngineKind;
use tokio::sync::Notify;

use super::node::SharedSealConfig;
use super::toy_server;
use crate::check::true_health::{self, Verdict};
use crate::config::installation::{CONFIG_FILE, ETC, NodeInstallation};
use crate::config::self_init;
use crate::config::tls::Tls;
use crate::fault::gate::IoGate;

/// Settings of a node's process.
#[derive(Clone)]
pub struct ProcessSpec {
    /// The `node_id` of the configuration.
    pub label: String,
    pub address: IpAddr,
    /// The present addresses of the other nodes (`retry_join`).
    pub others: Vec<IpAddr>,
    /// Disk for the configuration and the certificates: the node's disk without its faults.
    pub disk: Disk,
    /// The cluster's certificates; `None` for the toy server.
    pub tls: Option<Arc<Tls>>,
    /// The seals in the configuration.
    pub seals: SharedSealConfig,
    pub sigterm: Arc<Notify>,
    /// Closed while the process is suspended.
    pub gate: IoGate,
    /// `bootstrap_expect`, if the configuration has `initialize` stanzas.
    pub self_init: Option<usize>,
    /// Directory on the real file system for RocksDB's state. Without it, the state is in memory and is written to the
    /// simulated disk.
    pub rocks: Option<PathBuf>,
    /// The snapshot of `-restore`.
    pub restore: Option<PathBuf>,
    pub audit: Vec<String>,
    pub has_consul: bool,
    pub has_plugin: bool,
    pub performance_multiplier: u32,
    /// Size of a log segment in bytes.
    pub segment_bytes: u64,
    /// Length of the log since the last checkpoint at which the node takes a new one, in bytes.
    pub checkpoint_log_bytes: u64,
    /// The latest cluster version that this program supports.
    pub max_cluster_version: u32,
}

/// Runs the server until it stops by itself. The error is the reason why it stopped.
pub async fn run(spec: ProcessSpec, runtime: Runtime) -> Result<(), String> {
    let Some(tls) = spec.tls.clone() else {
        return toy_server::run(spec, runtime).await.map_err(|error| error.to_string());
    };
    let runtime = Runtime { programs: Programs::new(plugin::Launcher(runtime.clone())), ..runtime };
    let files = install_files(&spec, &tls).await.map_err(|error| error.to_string())?;
    let config = holdfast_config::load_unsupervised(&runtime.disk, &files, &BTreeMap::new(), &[])
        .await
        .map_err(|error| error.to_string())?;
    let mut environment = providers::environment();
    environment.extend(spec.self_init.map(|_| self_init::environment()).unwrap_or_default());
    let tuning = Tuning {
        disk_engine: if spec.rocks.is_some() { EngineKind::Rocks } else { EngineKind::Memory },
        engine_dir: spec.rocks.clone(),
        restore: spec.restore.clone(),
        background_flush: false,
        segment_bytes: spec.segment_bytes,
        checkpoint_log_bytes: spec.checkpoint_log_bytes,
        knows: spec.max_cluster_version,
        environment: Environment(Arc::new(environment)),
        ..Tuning::default()
    };
    let node = Node::start(config, runtime.clone(), tuning).await.map_err(|error| error.to_string())?;
    loop {
        tokio::select! {
            biased;
            () = spec.sigterm.notified() => break,
            () = spec.seals.wait_for_sighup() => {}
            () = trace_health(&node, &spec.gate, &runtime) => {}
        }
        let config = load_config(&spec, &tls, &runtime).await?;
        node.apply_seals(&config).await.map_err(|error| error.to_string())?;
    }
    runtime.trace.event(true_health::EVENT, format_args!("{}", Verdict::Absent.name()));
    node.shutdown().await;
    Ok(())
}

/// Traces each change of the answers to the health checks, forever. It sends no message, so it does not change the run.
async fn trace_health(node: &Node, gate: &IoGate, runtime: &Runtime) {
    let mut traced = None;
    loop {
        let health = node.core().node.health();
        let passes = |path| reply_for_path(path, &health, &[], runtime.clock.now()).status == 200;
        let verdict = if gate.is_closed() {
            Verdict::Absent
        } else if passes("sys/health/write") {
            Verdict::Writable
        } else if passes("sys/health/ready") {
            Verdict::ReadOnly
        } else {
            Verdict::Unready
        };
        if traced.replace(verdict) != Some(verdict) {
            runtime.trace.event(true_health::EVENT, format_args!("{}", verdict.name()));
        }
        tokio::time::sleep(HEALTH_INTERVAL).await;
    }
}

const HEALTH_INTERVAL: Duration = Duration::from_millis(250);

/// Writes the configuration, and reads it with the server's parser.
async fn load_config(spec: &ProcessSpec, tls: &Tls, runtime: &Runtime) -> Result<Config, String> {
    let files = install_files(spec, tls).await.map_err(|error| error.to_string())?;
    holdfast_config::load(&runtime.disk, &files, &BTreeMap::new(), &[]).await.map_err(|error| error.to_string())
}

/// Writes the files that an operator would write: the configuration, whose path it returns, and the certificates.
async fn install_files(spec: &ProcessSpec, tls: &Tls) -> std::io::Result<[PathBuf; 1]> {
    spec.disk.create_dir_all(Path::new(ETC)).await?;
    let collector = format!("collector:{COLLECTOR_PORT}");
    let ProcessSpec { label, address, others, audit, seals, .. } = spec;
    let consul =
        spec.has_consul.then(|| format!("service_registration \"consul\" {{\n  address = \"{CONSUL_ADDRESS}\"\n}}\n"));
    let plugins = spec.has_plugin.then(|| format!("plugin_directory = \"{ETC}\"\n"));
    let stanzas = [Some(seals.to_hcl()), consul, plugins, spec.self_init.map(self_init::to_hcl)];
    let seal = &String::from_iter(stanzas.into_iter().flatten());
    let node = NodeInstallation {
        label,
        address: *address,
        others,
        root: "",
        performance_multiplier: spec.performance_multiplier,
        audit,
        collector: &collector,
        seal,
    };
    for (name, text) in node.files(tls).into_iter().chain(spec.has_plugin.then(|| (plugin::NAME, String::new()))) {
        spec.disk.replace(&Path::new(ETC).join(name), Bytes::from(text)).await?;
    }
    spec.disk.sync_dir(Path::new("/")).await?;
    Ok([Path::new(ETC).join(CONFIG_FILE)])
}

/// Port of the collector of audit entries. Each node has its own collector.
pub const COLLECTOR_PORT: u16 = 9200;
