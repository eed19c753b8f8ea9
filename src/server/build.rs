//! Builds the settings of the server's parts from the configuration.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use holdfast_backend::logical::ListenerAccess;
use holdfast_base::runtime::Runtime;
use holdfast_config::audit::AuditStanza;
use holdfast_config::listener::{BindAddress, Listener, ServedPaths};
use holdfast_config::storage::StorageKind;
use holdfast_config::{Config, ConfigError};
use holdfast_core::{AuditSettings, Settings};
use holdfast_http::{Address, ListenerOptions};
use holdfast_node::audit::{self, Definition, DeviceLimits, EntryFilter};
use holdfast_raft::data_dir::Setup;
use holdfast_raft::log;
use holdfast_raft::settings::Options;
use holdfast_raft::settings::Timing;
use holdfast_raft::state::EngineKind;
use holdfast_raft::transport::TransportConfig;
use holdfast_raft::version::KNOWN;

/// The size of the log since the last checkpoint at which the next one is taken.
const CHECKPOINT_LOG_BYTES: u64 = 64 << 20;

/// Settings that differ between production and a simulation, in addition to the runtime.
#[derive(Clone, Debug)]
pub struct Tuning {
    /// The storage engine for the state.
    pub disk_engine: EngineKind,
    /// A real directory for RocksDB, if the data directory is simulated.
    pub engine_dir: Option<PathBuf>,
    /// Whether to flush large writes of the state in the background.
    pub background_flush: bool,
    /// Size of a log segment in bytes.
    pub segment_bytes: u64,
    /// The size of the log since the last checkpoint at which the next one is taken.
    pub checkpoint_log_bytes: u64,
    /// The log refuses writes if less disk space than this is free.
    pub reserve_bytes: u64,
    /// The latest cluster version that this node supports. Tests change it to imitate another release.
    pub knows: u32,
    /// The environment of the process, for cloud credentials and proxies.
    pub environment: Environment,
    /// The archive with which a node without data starts.
    pub restore: Option<PathBuf>,
}

/// Environment variables. They may contain secrets, so `Debug` prints none.
#[derive(Clone, Default)]
pub struct Environment(pub Arc<BTreeMap<String, String>>);

impl std::fmt::Debug for Environment {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Environment")
    }
}

impl Default for Tuning {
    fn default() -> Tuning {
        Tuning {
            disk_engine: EngineKind::Rocks,
            engine_dir: None,
            background_flush: true,
            segment_bytes: 16 << 20,
            checkpoint_log_bytes: CHECKPOINT_LOG_BYTES,
            reserve_bytes: holdfast_base::limits::DISK_RESERVE,
            knows: KNOWN,
            environment: Environment::default(),
            restore: None,
        }
    }
}

/// Returns the settings for Raft.
pub(super) fn raft_setup(config: &Config, runtime: &Runtime, tuning: Tuning) -> Setup {
    let storage = &config.storage;
    let engine = match storage.kind {
        StorageKind::Inmem => EngineKind::Memory,
        StorageKind::Raft | StorageKind::File => tuning.disk_engine,
    };
    let data_dir = storage.path.clone().unwrap_or_else(|| PathBuf::from("/data"));
    let listen = match storage.kind {
        _ if runtime.is_rehearsal() => Vec::new(),
        StorageKind::Raft => cluster_listen_addresses(config),
        // No node joins a single node, so it takes any free port.
        StorageKind::Inmem | StorageKind::File => vec!["127.0.0.1:0".to_string()],
    };
    let timing = Timing::new(storage.performance_multiplier);
    let entry_bytes_max = usize::try_from(storage.max_entry_size).unwrap_or(holdfast_base::limits::ENTRY_BYTES_MAX);
    Setup {
        options: Options {
            data_dir,
            timing,
            entry_bytes_max,
            checkpoint_log_bytes: tuning.checkpoint_log_bytes,
            knows: tuning.knows,
        },
        label: storage.node_id.clone().unwrap_or_else(|| runtime.entropy.uuid()),
        node_key_path: config.node_key_path.clone(),
        listen,
        advertise: config.cluster_addr.to_string(),
        engine,
        log: log::Options {
            segment_bytes: tuning.segment_bytes,
            reserve_bytes: tuning.reserve_bytes,
            ..log::Options::default()
        },
        engine_dir: tuning.engine_dir,
        background_flush: tuning.background_flush,
        transport: TransportConfig {
            suspect_after: timing.heartbeat * 4,
            dead_after: timing.max_leaderless_time() * 2,
            knows: tuning.knows,
            is_founding: tuning.restore.is_some(),
            ..TransportConfig::default()
        },
    }
}

/// Returns the addresses for the cluster port: first the advertised one, then those of the listeners. Addresses that
/// an API listener needs are left out.
fn cluster_listen_addresses(config: &Config) -> Vec<String> {
    let apis: Vec<u16> = config
        .listeners
        .iter()
        .filter_map(|listener| match &listener.bind {
            BindAddress::Tcp { address, .. } => Some(address.port),
            BindAddress::Unix(_) => None,
        })
        .collect();
    let mut listen = config.cluster_listen_addresses();
    if let Some(advertised) = listen.iter().position(|at| *at == config.cluster_addr) {
        listen.swap(0, advertised);
    }
    let others = listen.split_off(1);
    listen.extend(others.into_iter().filter(|at| !apis.contains(&at.port)));
    listen.iter().map(ToString::to_string).collect()
}

/// Returns the settings for the core.
pub(super) fn core_settings(config: &Config) -> Settings {
    Settings {
        node: holdfast_node::Settings {
            cluster_name: config.cluster_name.clone().unwrap_or_default(),
            api_addr: config.api_addr.to_string(),
            cluster_addr: format!("https://{}", config.cluster_addr),
            storage_type: match config.storage.kind {
                StorageKind::Raft => "raft",
                StorageKind::File => "file",
                StorageKind::Inmem => "inmem",
            }
            .into(),
            reconcile_interval: config.storage.autopilot.reconcile_interval,
            non_voter: config.storage.retry_join_as_non_voter,
        },
        default_lease_ttl: config.default_lease_ttl,
        max_lease_ttl: config.max_lease_ttl,
        user_lockout: config.user_lockout.clone(),
        usage_gauge_period: config.telemetry.usage_gauge_period,
        lease_steps: config
            .telemetry
            .lease_metrics_epsilon
            .map(|step| (step, config.telemetry.num_lease_metrics_buckets)),
        serves_scrapers: !config.telemetry.prometheus_retention_time.is_zero(),
        log_slow_requests: config.log_slow_requests,
        audit: audit_settings(config),
        standby_reads: config.standby_reads,
        plugins: config.plugins.clone(),
        sanitized: super::sanitized::to_json(config),
    }
}

/// Returns this node's audit devices, and the directories for those that the API enables.
pub(super) fn audit_settings(config: &Config) -> AuditSettings {
    let device = |stanza: &AuditStanza| Definition {
        path: format!("{}/", stanza.path),
        kind: stanza.kind.name().to_string(),
        description: stanza.description.clone(),
        options: stanza.options.iter().map(|(name, setting)| (name.to_string(), setting.value.clone())).collect(),
        ..Definition::default()
    };
    let mut closed: Vec<PathBuf> = config.storage.path.iter().cloned().collect();
    let keys = config.listeners.iter().filter_map(|listener| listener.tls.as_ref());
    closed.extend(
        keys.flat_map(|tls| [&tls.cert_file, &tls.key_file])
            .chain(&config.node_key_path)
            .filter_map(|file| Some(file.parent()?.to_path_buf())),
    );
    closed.extend(config.directories.iter().chain(&config.plugins.directory).cloned());
    // A path without a directory is in the working directory.
    closed.retain(|directory| !directory.as_os_str().is_empty());
    AuditSettings {
        devices: config.audit.iter().map(device).collect(),
        confines: DeviceLimits {
            allowed: config.audit_allowed_dirs.clone(),
            closed,
            prefix: config.allow_audit_log_prefixing,
        },
        stand_in: None,
    }
}

/// Checks the audit devices of the configuration. Returns a warning for each option without an effect.
///
/// # Errors
/// The error names the stanza with file and line.
pub(super) fn check_audit(config: &Config) -> Result<Vec<String>, ConfigError> {
    let (mut fallback, mut warnings, mut files) = (None, Vec::new(), Vec::new());
    for (stanza, device) in config.audit.iter().zip(audit_settings(config).devices) {
        let options = audit::Options::parse(&device.kind, &device.options, audit::DefinitionSource::Config);
        let options = options.map_err(|error| stanza.options.stanza_error(&error))?;
        if options.choice == EntryFilter::Rest
            && let Some(other) = fallback.replace(&stanza.path)
        {
            return Err(stanza.options.stanza_error(&format!("{other:?} is already the fallback device")));
        }
        if let Some(file) = options.file() {
            if files.iter().any(|(other, has_chain): &(PathBuf, bool)| other == file && (*has_chain || options.chain)) {
                // A reload refuses this. A node whose earlier release has accepted it must still start.
                warnings.push(stanza.options.stanza_error(audit::options::SHARED_CHAIN).to_string());
            }
            files.push((file.to_path_buf(), options.chain));
        }
        warnings
            .extend(options.unknown.iter().map(|name| stanza.options.option_error(name, "has no effect").to_string()));
    }
    Ok(warnings)
}

/// Returns the settings for a listener.
pub(super) fn listener_options(listener: &Listener, console: bool) -> ListenerOptions {
    let address = match &listener.bind {
        BindAddress::Tcp { address, .. } => Address::Tcp(address.to_string()),
        BindAddress::Unix(file) => Address::Unix(file.clone()),
    };
    let bytes = listener.max_request_size.map_or(usize::MAX, |size| usize::try_from(size).unwrap_or(usize::MAX));
    ListenerOptions {
        tls: listener.tls.clone(),
        http2: listener.http2,
        max_request_size: bytes,
        max_request_duration: listener.max_request_duration,
        idle_time: listener.http_idle_timeout,
        head_time: listener.http_read_header_timeout,
        headers: listener.response_headers.clone(),
        proxy: listener.proxy_protocol.clone(),
        forwarded_for: Some(listener.forwarded_for.clone()).filter(|forwarded| !forwarded.authorized.is_empty()),
        access: ListenerAccess {
            metrics: listener.unauthenticated_metrics_access,
            in_flight_requests: listener.unauthenticated_in_flight_requests_access,
        },
        console: console && listener.serves != ServedPaths::OnlyMetrics,
        serves: listener.serves,
        metrics_path: listener.metrics_path.clone(),
        hidden: listener.hidden.clone(),
        closed: closed_paths(listener),
        requires_header: listener.require_request_header,
        ..ListenerOptions::new(address)
    }
}

/// Returns the paths that this listener does not serve without a token.
fn closed_paths(listener: &Listener) -> Vec<&'static str> {
    let families = [
        (listener.disable_unauthed_generate_root_endpoints, "sys/generate-root/"),
        (listener.disable_unauthed_operation_token_endpoints, "sys/replication/dr/secondary/generate-operation-token/"),
        (listener.disable_unauthed_rekey_endpoints, "sys/rekey/"),
        (listener.disable_unauthed_rekey_endpoints, "sys/rekey-recovery-key/"),
        (listener.disable_replication_status_endpoints, "sys/replication/status/"),
        (listener.disable_replication_status_endpoints, "sys/replication/dr/status/"),
    ];
    families.into_iter().filter(|(closed, _)| *closed).map(|(_, family)| family).collect()
}
