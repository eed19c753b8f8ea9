//! The configuration of server and agent, and templates.
//!
//! A module may use the modules in its own row and in the rows below, but none above. `tests/tidy/` checks this
//! table against the code.
//!
//! | module | what it is |
//! |---|---|
//! | this file and all others | parses HCL and JSON files to a typed, validated configuration |
//! | [`template`] | Go's template language: for the agent's files, names of database users, filters, addresses |
//!
//! The server's configuration: reads HCL and JSON files and environment variables into a typed, checked [`Config`].
//!
//! Each reader requests the keys that it supports from a [`section::Section`]. A key that no reader requested is an
//! error with file, line and the nearest known name. Keys of Vault or OpenBao without an effect are listed in
//! [`Config::later`], and logged at the start.
#![forbid(unsafe_code)]

pub mod address;
mod address_template;
pub mod agent;
pub mod audit;
pub mod auto_join;
mod check;
mod consequences;
pub mod consul;
mod error;
pub mod initialize;
pub mod kubeconfig;
pub mod listener;
pub mod lockout;
pub mod logging;
pub mod options;
pub mod plugins;
mod process;
mod registration;
mod response_headers;
pub mod seal;
mod section;
pub mod storage;
pub mod telemetry;
pub mod template;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

pub use address::{HostPort, Url};
pub use audit::AuditStanza;
pub use error::ConfigError;
pub use listener::{BindAddress, Listener, ServedPaths, Tls};
pub use logging::Log;
pub use registration::ServiceRegistration;
pub use seal::{SealKind, SealStanza};
pub use storage::{Autopilot, Pem, RetryJoin, Storage, StorageKind};
pub use telemetry::Telemetry;

use holdfast_base::hcl::{Body, Value};
use holdfast_base::runtime::Disk;
use holdfast_base::runtime::net::Interface;
use section::{ConfigWarnings, Environment, Section, Source};

/// The server's checked configuration. A new key is a field here and a line in `read`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Config {
    pub storage: Storage,
    /// Listeners for the API; never empty.
    pub listeners: Vec<Listener>,
    /// The API address that other nodes and redirected clients use.
    pub api_addr: Url,
    /// The cluster address that other nodes use. Its scheme is ignored: the port always uses TLS.
    pub cluster_addr: HostPort,
    /// The cluster's name; `None` for a generated one.
    pub cluster_name: Option<String>,
    /// File for this node's private key; `None` for one in the data directory.
    pub node_key_path: Option<PathBuf>,
    pub log: Log,
    /// Requests that take longer than this are logged; `None` for no limit.
    pub log_slow_requests: Option<Duration>,
    /// File for the process id.
    pub pid_file: Option<PathBuf>,
    /// If set, the process can write files only in the directories of this configuration and in these.
    pub landlock: Option<Vec<PathBuf>>,
    pub plugins: plugins::Plugins,
    /// The conditions under which failed logins lock a user out.
    pub user_lockout: lockout::Lockouts,
    /// True if memory may be swapped.
    pub disable_mlock: bool,
    /// True if the node answers reads as a standby.
    pub standby_reads: bool,
    /// TTL of leases and tokens for which the client requests none.
    pub default_lease_ttl: Duration,
    /// The longest TTL of leases and tokens.
    pub max_lease_ttl: Duration,
    /// The seals that unseal; empty if there are only Shamir shares.
    pub seals: Vec<SealStanza>,
    /// The requests with which a new cluster sets itself up.
    pub initialize: initialize::Initialize,
    /// The configuration's audit devices.
    pub audit: Vec<AuditStanza>,
    /// Directories for the files of audit devices that are enabled by the API; empty for any directory.
    pub audit_allowed_dirs: Vec<PathBuf>,
    /// True if these devices may write a prefix before each line.
    pub allow_audit_log_prefixing: bool,
    /// The directories from which the configuration was read.
    pub directories: Vec<PathBuf>,
    /// The service at which the node registers its role.
    pub service_registration: Option<ServiceRegistration>,
    /// The node's entry in Consul. [`ServiceRegistration`] is a closed type, so it lacks this kind.
    pub consul: Option<consul::ConsulRegistration>,
    /// True to serve the web console.
    pub ui: bool,
    pub telemetry: Telemetry,
    /// Positions in [`Config::listeners`] of the listeners that load changed TLS files without a signal.
    pub tls_auto_reload: BTreeSet<usize>,
    /// True if responses name this machine.
    pub hostname_header: bool,
    /// True if responses name this node.
    pub node_id_header: bool,
    /// The level at which completed requests are logged; `None` if they are not.
    pub log_requests_level: Option<logging::Level>,
    /// Time for which a stopping server keeps serving while its health check fails.
    pub shutdown_delay: Duration,
    /// The namespace that may also read the server's log and compute the hashes of audit devices.
    pub administrative_namespace: Option<String>,
    /// Known keys without an effect.
    pub later: Vec<String>,
    /// For each of these keys that changes what users get: its place, and what happens instead.
    pub consequences: Vec<String>,
    /// Warnings to log at the start.
    pub warnings: Vec<String>,
}

/// Reads files, and the `*.hcl` and `*.json` files of directories in the order of their names, then the variable
/// `LOCAL_CONFIG`. If several files have the same key, the last one counts; listeners are added up. `env` is the
/// environment of the process: variables with the prefix `HOLDFAST_`, `BAO_` or `VAULT_` (in this order) override the
/// files. Templates in addresses choose one of `interfaces`.
///
/// # Errors
/// The first problem, with file, line and key.
pub async fn load(
    disk: &Disk,
    paths: &[PathBuf],
    env: &BTreeMap<String, String>,
    interfaces: &[Interface],
) -> Result<Config, ConfigError> {
    let mut config = config_from_sources(&mut require_sources(disk, paths, env).await?, env, interfaces)?;
    check::check(&mut config)?;
    Ok(config)
}

/// Like [`load`], for a command that repairs or inspects a server. It ignores `shutdown_delay` and `tls_auto_reload`.
///
/// # Errors
/// Like [`load`].
pub async fn load_unsupervised(
    disk: &Disk,
    paths: &[PathBuf],
    env: &BTreeMap<String, String>,
    interfaces: &[Interface],
) -> Result<Config, ConfigError> {
    let mut config = read_unsupervised(&mut require_sources(disk, paths, env).await?, env, interfaces)?;
    check::check(&mut config)?;
    Ok(config)
}

async fn require_sources(
    disk: &Disk,
    paths: &[PathBuf],
    env: &BTreeMap<String, String>,
) -> Result<Vec<Source>, ConfigError> {
    let sources = load_sources(disk, paths, env).await?;
    match paths.first() {
        _ if !sources.is_empty() => Ok(sources),
        Some(directory) => {
            Err(ConfigError::Whole(format!("{}: no *.hcl or *.json file in this directory", directory.display())))
        }
        None => Err(ConfigError::Whole("no configuration: give -config=FILE, or -dev to try it out".to_string())),
    }
}

/// Reads the sources for a program that neither delays its stop nor watches its TLS files.
fn read_unsupervised(
    sources: &mut [Source],
    env: &BTreeMap<String, String>,
    interfaces: &[Interface],
) -> Result<Config, ConfigError> {
    let top = Section::top_level(sources);
    let mut ignored = top.given_keys(&[process::SHUTDOWN_DELAY]);
    for (_, listener) in top.labelled_blocks("listener")? {
        ignored.extend(listener.given_keys(&[process::AUTO_RELOAD]));
    }
    for source in &mut *sources {
        source.body.items.retain(|item| item.key() != process::SHUTDOWN_DELAY);
    }
    let mut env = env.clone();
    env.retain(|variable, _| !variable.ends_with("_SHUTDOWN_DELAY"));
    let mut config = config_from_sources(sources, &env, interfaces)?;
    config.tls_auto_reload.clear();
    config.later.extend(ignored);
    Ok(config)
}

/// Keeps a single listener at the development server's address. A listener of the files replaces the development
/// server's if it has the same address, or the same port on all interfaces. It keeps its settings but uses plain
/// text, because the server prints an `http://` address.
fn keep_dev_listener(config: &mut Config) {
    let own = config.listeners.remove(0);
    let BindAddress::Tcp { address: at, .. } = &own.bind else { return config.listeners.insert(0, own) };
    let is_same = |listener: &Listener| match &listener.bind {
        BindAddress::Tcp { address, .. } => {
            address.port == at.port && (address.host == at.host || address.is_unspecified())
        }
        BindAddress::Unix(_) => false,
    };
    let Some(place) = config.listeners.iter().position(is_same).filter(|_| at.port != 0) else {
        return config.listeners.insert(0, own);
    };
    let mut listener = config.listeners.remove(place);
    if listener.tls.take().is_some() {
        config.warnings.push(format!("the development server uses plain text at {at}; for TLS start it with -dev-tls"));
    }
    config.listeners.insert(0, listener);
}

/// Returns the configuration of `-dev`: [`Config::dev`] with the settings of the files. Their storage is ignored,
/// because a development server stores nothing on disk.
///
/// # Errors
/// Like [`load`].
pub async fn load_dev(
    disk: &Disk,
    paths: &[PathBuf],
    env: &BTreeMap<String, String>,
    interfaces: &[Interface],
    listen: &str,
) -> Result<Config, ConfigError> {
    let mut sources = load_sources(disk, paths, env).await?;
    let dev = Config::dev(listen)?;
    let mut left_out = Vec::new();
    for Source { file, body, .. } in &mut sources {
        let is_storage = |key: &str| matches!(key, "storage" | "backend" | "ha_storage");
        left_out.extend(body.items.iter().filter(|item| is_storage(item.key())).map(|item| {
            format!(
                "{file}:{}: {:?} is left out: a development server keeps everything in memory",
                item.line,
                item.key()
            )
        }));
        body.items.retain(|item| !is_storage(item.key()));
    }
    let own = format!(
        "storage \"inmem\" {{}}\ndisable_mlock = true\nlistener \"tcp\" {{ address = \"{listen}\" tls_disable = true }}"
    );
    sources.insert(0, parse_source("-dev".to_string(), &own)?);
    let mut config = read_unsupervised(&mut sources, env, interfaces)?;
    config.storage = dev.storage;
    if std::mem::take(&mut config.initialize) != initialize::Initialize::Absent {
        config.warnings.push("the initialize stanzas are left out: a development server sets itself up".to_string());
    }
    config.warnings.extend(left_out);
    keep_dev_listener(&mut config);
    check::check(&mut config)?;
    Ok(config)
}

/// Parses the files, directories and the variable of [`load`].
async fn load_sources(
    disk: &Disk,
    paths: &[PathBuf],
    env: &BTreeMap<String, String>,
) -> Result<Vec<Source>, ConfigError> {
    let mut sources = Vec::new();
    for path in paths {
        for file in list_config_files(disk, path).await {
            let bytes = disk.read(&file).await.map_err(|source| ConfigError::Read { path: file.clone(), source })?;
            let name = file.display().to_string();
            let text = holdfast_base::text::decode(&bytes).map_err(|error| ConfigError::At {
                file: name.clone(),
                line: error.line,
                message: holdfast_base::text::DecodeError::REASON.into(),
            })?;
            let read = parse_source(name, &text)?;
            // A file that is named twice counts once, in its last place: operators name a directory and a file in it,
            // and a mounted directory contains links.
            sources.retain(|known: &Source| known.body != read.body);
            sources.push(read);
        }
    }
    if let Some((variable, text)) = Environment(env).get("LOCAL_CONFIG") {
        let local = parse_source(variable, text)?;
        // The entry point of Vault's container writes the variable to a file of the directory that it then names.
        if sources.iter().all(|known| known.body != local.body) {
            sources.push(local);
        }
    }
    Ok(sources)
}

fn config_from_sources(
    sources: &mut [Source],
    env: &BTreeMap<String, String>,
    interfaces: &[Interface],
) -> Result<Config, ConfigError> {
    for source in &mut *sources {
        expand_address_templates(&source.file, &mut source.body, interfaces)?;
    }
    let env = Environment(env);
    let mut expanded = env.0.clone();
    for name in ["API_ADDR", "CLUSTER_ADDR"] {
        if let Some((variable, text)) = env.get(name) {
            let text = address_template::expand(text, interfaces)
                .map_err(|message| ConfigError::Environment { variable: variable.clone(), message })?;
            expanded.insert(variable, text);
        }
    }
    read(sources, &Environment(&expanded))
}

/// Replaces the templates of addresses in a body and all blocks below it.
fn expand_address_templates(file: &str, body: &mut Body, interfaces: &[Interface]) -> Result<(), ConfigError> {
    for item in &mut body.items {
        let is_address = item.keys.len() == 1 && TEMPLATED.contains(&item.key());
        let (key, line) = (item.key().to_string(), item.line);
        match &mut item.value.value {
            Value::Text(text) if is_address => {
                *text = address_template::expand(text, interfaces).map_err(|message| ConfigError::At {
                    file: file.to_string(),
                    line,
                    message: format!("{key:?}: {message}"),
                })?;
            }
            Value::Object(body) => expand_address_templates(file, body, interfaces)?,
            Value::List(nodes) => {
                for node in nodes {
                    if let Value::Object(body) = &mut node.value {
                        expand_address_templates(file, body, interfaces)?;
                    }
                }
            }
            _ => {}
        }
    }
    Ok(())
}

/// Keys whose values may be templates.
const TEMPLATED: &[&str] = &["address", "api_addr", "cluster_addr", "cluster_address", "redirect_addr"];

impl Config {
    /// Returns the values that `read` gives the keys which a configuration leaves out.
    fn defaults() -> Config {
        let text = "storage \"inmem\" {}\nlistener \"tcp\" { tls_disable = true }";
        let config =
            parse_source(String::new(), text).and_then(|source| read(&[source], &Environment(&BTreeMap::new())));
        Config { tls_auto_reload: BTreeSet::new(), directories: Vec::new(), ..config.expect("a constant text") }
    }

    /// Returns the configuration of `-dev`: one node in memory that serves the API in plain text at `listen`
    /// (`HOST:PORT`).
    ///
    /// # Errors
    /// If `listen` is not an address, or no port follows it for the cluster.
    pub fn dev(listen: &str) -> Result<Config, ConfigError> {
        let invalid = |message: String| ConfigError::Whole(format!("-dev-listen-address: {message}"));
        let address = HostPort::parse_listen(listen, Some(8200)).map_err(invalid)?;
        let cluster_addr = address.next_port().ok_or_else(|| invalid("leaves no port for the cluster".to_string()))?;
        Ok(Config {
            storage: Storage { performance_multiplier: 1, ..Storage::inmem() },
            api_addr: Url { tls: false, at: reachable_address(&address) },
            cluster_addr: reachable_address(&cluster_addr),
            listeners: vec![Listener::plain(BindAddress::Tcp { address, cluster_address: cluster_addr })],
            disable_mlock: true,
            ..Config::defaults()
        })
    }

    /// Returns a member of `-dev-three-node`: like [`Config::dev`], in the directory `path` of the server's disk. It
    /// joins by the API addresses of `others`.
    ///
    /// # Errors
    /// If an address is invalid.
    pub fn dev_member(listen: &str, node_id: &str, path: &Path, others: &[&str]) -> Result<Config, ConfigError> {
        let mut config = Config::dev(listen)?;
        config.storage.kind = StorageKind::Raft;
        config.storage.path = Some(path.to_path_buf());
        config.storage.node_id = Some(node_id.to_string());
        for other in others {
            let at = HostPort::parse(other, Some(8200)).map_err(ConfigError::Whole)?;
            let leader_api_addr = Url { tls: false, at };
            config.storage.retry_join.push(RetryJoin {
                leader_api_addr,
                ca_cert: None,
                client: None,
                tls_servername: None,
            });
        }
        Ok(config)
    }

    /// Returns the addresses for the cluster port, one for each TCP listener with the API.
    pub fn cluster_listen_addresses(&self) -> Vec<HostPort> {
        let cluster = |listener: &Listener| match &listener.bind {
            BindAddress::Tcp { cluster_address, .. } => Some(cluster_address.clone()),
            BindAddress::Unix(_) => None,
        };
        let with_api = self.listeners.iter().filter(|listener| listener.serves != ServedPaths::OnlyMetrics);
        with_api.filter_map(cluster).collect()
    }
}

/// Returns the file itself, or the configuration files of a directory.
async fn list_config_files(disk: &Disk, path: &Path) -> Vec<PathBuf> {
    // The path is not a directory. If it cannot be read as a file either, reading it returns the error.
    let Ok(entries) = disk.list(path).await else { return vec![path.to_path_buf()] };
    let is_config = |name: &str| !name.starts_with('.') && (name.ends_with(".hcl") || name.ends_with(".json"));
    let files = entries.iter().filter(|entry| !entry.is_dir && is_config(&entry.name));
    files.map(|entry| path.join(&entry.name)).collect()
}

fn parse_source(file: String, text: &str) -> Result<Source, ConfigError> {
    match holdfast_base::hcl::parse_file(text) {
        Ok((body, rest)) => {
            let warning = rest.map(|rest| {
                format!(
                    "{file}:{}: the JSON object has ended, so all text from column {} on is ignored",
                    rest.line, rest.column
                )
            });
            Ok(Source { file, body, warning })
        }
        Err(error) => Err(ConfigError::At { file, line: error.line, message: error.message }),
    }
}

fn read(sources: &[Source], env: &Environment<'_>) -> Result<Config, ConfigError> {
    let top = Section::top_level(sources);
    let mut notes = ConfigWarnings::default();
    notes.warnings.extend(sources.iter().filter_map(|source| source.warning.clone()));
    let storage = storage::read(&top, env, &mut notes)?;
    let (listeners, tls_auto_reload) = read_listeners(&top, &mut notes)?;
    let seals = seal::read(&top, env, &mut notes)?;
    let initialize = initialize::read(&top, env, &storage, &seals, &mut notes)?;
    let audit = audit::read(&top, &mut notes)?;
    let (service_registration, consul) = registration::read(&top, env, &mut notes)?;
    let log = logging::read(&top, env)?;
    let telemetry = telemetry::read(&top, &mut notes)?;
    let mut api_addr = top.url("api_addr")?;
    env.override_value("API_ADDR", &mut api_addr, |text| Url::parse(text).map(Some))?;
    // `redirect_addr` is the old name.
    let api_addr = match api_addr.or(top.url("redirect_addr")?) {
        Some(address) => address,
        None => default_api_addr(&listeners),
    };
    let mut cluster_addr = top.url("cluster_addr")?;
    env.override_value("CLUSTER_ADDR", &mut cluster_addr, |text| Url::parse(text).map(Some))?;
    let cluster_addr = match cluster_addr {
        Some(address) => address.at,
        None => api_addr
            .at
            .next_port()
            .ok_or_else(|| top.key_error("api_addr", "leaves no port for the cluster: set cluster_addr"))?,
    };
    let mut disable_mlock = top.flag("disable_mlock")?.unwrap_or(false);
    env.override_value("DISABLE_MLOCK", &mut disable_mlock, |text| {
        text.parse().map_err(|_| format!("expected true or false, got {text:?}"))
    })?;
    // The names in OpenBao and in Vault.
    let forwards_reads =
        [top.flag("disable_standby_reads")?, top.flag("disable_performance_standby")?].contains(&Some(true));
    // Zero means the default, as in Vault.
    let lease_ttl = |key| {
        let ttl = top.duration(key)?.filter(|ttl| !ttl.is_zero());
        Ok::<_, ConfigError>(ttl.unwrap_or(DEFAULT_LEASE_TTL))
    };
    let further = top.list("landlock_paths")?.into_iter().map(PathBuf::from).collect();
    let landlock = top.flag("landlock")?.unwrap_or(false).then_some(further);
    let mut config = Config {
        plugins: plugins::read(&top, landlock.is_some(), &mut notes)?,
        landlock,
        user_lockout: lockout::read(&top, env, &mut notes)?,
        storage,
        listeners,
        api_addr,
        cluster_addr,
        cluster_name: top.text("cluster_name")?,
        node_key_path: top.path("node_key_path")?,
        log,
        log_slow_requests: top.duration("log_slow_requests")?.or(Some(SLOW_REQUEST)).filter(|slow| !slow.is_zero()),
        pid_file: top.path("pid_file")?,
        disable_mlock,
        standby_reads: !forwards_reads,
        default_lease_ttl: lease_ttl("default_lease_ttl")?,
        max_lease_ttl: lease_ttl("max_lease_ttl")?,
        seals,
        initialize,
        audit,
        audit_allowed_dirs: top.list("audit_allowed_dirs")?.into_iter().map(PathBuf::from).collect(),
        allow_audit_log_prefixing: top.flag("allow_audit_log_prefixing")?.unwrap_or(false),
        directories: sources.iter().filter_map(|source| Some(Path::new(&source.file).parent()?.into())).collect(),
        service_registration,
        consul,
        ui: top.flag("ui")?.unwrap_or(false),
        telemetry,
        tls_auto_reload,
        hostname_header: top.flag("enable_response_header_hostname")?.unwrap_or(false),
        node_id_header: top.flag("enable_response_header_raft_node_id")?.unwrap_or(false),
        log_requests_level: process::read_requests_level(&top, &mut notes),
        shutdown_delay: process::read_shutdown_delay(&top, env, &mut notes)?,
        administrative_namespace: process::read_administrative_namespace(&top, &mut notes),
        later: Vec::new(),
        consequences: Vec::new(),
        warnings: Vec::new(),
    };
    check::check_lease_ttls(&top, &config)?;
    top.ignore_keys(LATER);
    top.ignore_flags(LATER_FLAGS)?;
    notes.consequences.extend(consequences::find(&top, consequences::TOP_LEVEL));
    top.finish(&mut notes)?;
    (config.later, config.consequences, config.warnings) = (notes.ignored_keys, notes.consequences, notes.warnings);
    Ok(config)
}

/// Returns the listeners, and the positions of those that reload their TLS files.
fn read_listeners(
    top: &Section<'_>,
    notes: &mut ConfigWarnings,
) -> Result<(Vec<Listener>, BTreeSet<usize>), ConfigError> {
    let default_duration = top.duration("default_max_request_duration")?;
    let (mut listeners, mut reloading) = (Vec::new(), BTreeSet::new());
    for (label, section) in top.labelled_blocks("listener")? {
        reloading.extend(process::reloads_tls(&section, notes).then_some(listeners.len()));
        listeners.push(listener::read(label, section, default_duration, notes)?);
    }
    restrict_unauthenticated_access(top, &mut listeners, notes)?;
    if listeners.is_empty() {
        return Err(ConfigError::Whole("no listener stanza: add listener \"tcp\" { address = \"...\" }".to_string()));
    }
    Ok((listeners, reloading))
}

/// Reads `enable_unauthenticated_access`. If it is set, all listeners refuse the endpoints that it does not name.
fn restrict_unauthenticated_access(
    top: &Section<'_>,
    listeners: &mut [Listener],
    notes: &mut ConfigWarnings,
) -> Result<(), ConfigError> {
    const KEY: &str = "enable_unauthenticated_access";
    const NAMES: [&str; 3] = ["rekey", "generate-root", "generate-operation-token"];
    if top.get(KEY).is_none() {
        return Ok(());
    }
    let open = top.list(KEY)?;
    for unknown in open.iter().filter(|name| !NAMES.contains(&name.as_str())) {
        let message = format!("{unknown:?} has no effect: expected one of {}", NAMES.join(", "));
        notes.warnings.push(top.key_error(KEY, &message).to_string());
    }
    let [rekey, root, operation_token] = NAMES.map(|name| !open.iter().any(|given| given == name));
    for listener in listeners {
        listener.disable_unauthed_rekey_endpoints |= rekey;
        listener.disable_unauthed_generate_root_endpoints |= root;
        listener.disable_unauthed_operation_token_endpoints |= operation_token;
    }
    Ok(())
}

/// Returns the address of the first TCP listener with the API, as this machine can reach it.
fn default_api_addr(listeners: &[Listener]) -> Url {
    listeners
        .iter()
        .filter(|listener| listener.serves != ServedPaths::OnlyMetrics)
        .find_map(|listener| match &listener.bind {
            BindAddress::Tcp { address, .. } => {
                Some(Url { tls: listener.tls.is_some(), at: reachable_address(address) })
            }
            BindAddress::Unix(_) => None,
        })
        .unwrap_or_else(|| Url { tls: false, at: HostPort { host: "127.0.0.1".to_string(), port: 8200 } })
}

/// Returns the address itself, or the loopback address for all interfaces.
fn reachable_address(address: &HostPort) -> HostPort {
    let host = match address.host.as_str() {
        _ if !address.is_unspecified() => &address.host,
        host if host.contains(':') => "::1",
        _ => "127.0.0.1",
    };
    HostPort { host: host.to_string(), port: address.port }
}

/// The default of both lease TTLs: 768 h.
pub const DEFAULT_LEASE_TTL: Duration = Duration::from_secs(768 * 3600);

/// The default of `log_slow_requests`, the same as in the alert on latency.
const SLOW_REQUEST: Duration = Duration::from_millis(500);

/// Known keys of the top level without an effect.
const LATER: &[&str] = &[
    "adaptive_overload_protection",
    "allow_unauthenticated_workflows",
    "cache_size",
    "cloud",
    "cluster_cipher_suites",
    "detect_deadlocks",
    "development",
    "disable_ssct_tokens",
    "enable_ui",
    "entropy",
    "experiments",
    "feature_flags",
    "ha_storage",
    "kms_library",
    "license_path",
    "observations",
    "plugin_oci_auth",
    "plugins",
    "plugin_download_behavior",
    "plugin_download_max_size",
    "plugin_file_permissions",
    "plugin_file_uid",
    "post_unseal_trace_directory",
    "remove_irrevocable_lease_after",
    "replication",
    "reporting",
    "request_limiter",
    "sentinel",
    "unsafe_cross_namespace_identity",
    "unsafe_relative_paths",
];

/// Known keys of the top level without an effect that are true or false.
const LATER_FLAGS: &[&str] = &[
    "disable_cache",
    "disable_clustering",
    "disable_indexing",
    "disable_printable_check",
    "disable_sealwrap",
    "disable_sentinel_trace",
    "enable_multiseal",
    "enable_post_unseal_trace",
    "imprecise_lease_role_tracking",
    "introspection_endpoint",
    "plugin_auto_download",
    "plugin_auto_register",
    "raw_storage_endpoint",
    "unsafe_allow_api_audit_creation",
];

#[cfg(test)]
mod tests;
