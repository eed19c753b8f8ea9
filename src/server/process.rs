//! The process around a node: log, locked memory, pid file, signals.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use tokio::signal::unix::{Signal, SignalKind, signal};

use super::reload::reload;
use super::{Environment, Node, ServerArgs, Tuning, dev, disk_errors, node_headers, rehearsal};
use holdfast_base::runtime::disk::FileOptions;
use holdfast_base::runtime::net::Interface;
use holdfast_base::runtime::{Pool, Runtime, path_advice};
use holdfast_base::telemetry::{self, LogHandle, Metrics};
use holdfast_config::{BindAddress, Config, Pem};
use holdfast_raft::data_dir;

/// Stack of a runtime thread. With locked memory a whole stack counts as soon as it is used.
const THREAD_STACK_BYTES: usize = 2 << 20;

/// Time for the last log lines to be written.
const LOG_FLUSH: Duration = Duration::from_secs(2);

/// Interval at which free memory returns to the system.
const PURGE_INTERVAL: Duration = Duration::from_millis(250);

/// Time for a look at an audit log, whose disk may hang.
const PATH_CHECK: Duration = Duration::from_secs(2);

/// Interval at which the node is checked for a fault.
const FAULT_POLL: Duration = Duration::from_secs(1);

/// Runs a server until it stops.
pub fn run(args: ServerArgs) -> ExitCode {
    exit_code(start(args, false))
}

/// Runs a server with `-rehearsal` until it stops.
pub(crate) fn run_rehearsal(args: ServerArgs) -> ExitCode {
    exit_code(if args.dev { Err("-rehearsal does not work with -dev".into()) } else { start(args, true) })
}

fn exit_code(result: Result<ExitCode, String>) -> ExitCode {
    match result {
        Ok(outcome) => outcome,
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "Error starting server: {error}");
            ExitCode::FAILURE
        }
    }
}

fn start(args: ServerArgs, rehearses: bool) -> Result<ExitCode, String> {
    if let Some(unknown) = args.unknown.first() {
        return Err(format!("{unknown:?} is not understood: the server takes flags only"));
    }
    // The restriction applies only to threads that start later, so this must come before the runtime.
    let config = load_and_confine(&args)?;
    let tokio = build_tokio_runtime()?;
    let outcome = tokio.block_on(serve(args, config, rehearses));
    // Tasks that still wait for a disk end with the process.
    tokio.shutdown_background();
    outcome
}

/// Starts one thread for each processor. Syncs, RocksDB and long computations have their own threads.
pub(super) fn build_tokio_runtime() -> Result<tokio::runtime::Runtime, String> {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder.enable_all().thread_stack_size(THREAD_STACK_BYTES);
    holdfast_base::runtime::real::separate_pool_threads(&mut builder);
    builder.build().map_err(|error| format!("the runtime cannot be started: {error}"))
}

/// Reads the configuration, and prevents this process from writing outside of the server's own directories if the
/// configuration says so. The files are read only once, because one of them may be a pipe.
fn load_and_confine(args: &ServerArgs) -> Result<Config, String> {
    let tokio =
        tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(|error| error.to_string())?;
    let read = tokio.block_on(async {
        drop(install_signal_handlers()?);
        let runtime = Runtime::real();
        let config = load(args, &runtime).await?;
        let places = match args.dev {
            true => None,
            false => writable_directories(&config, &runtime).await.map_err(|error| format!("landlock: {error}"))?,
        };
        Ok::<_, String>((config, places))
    });
    tokio.shutdown_background();
    let (config, places) = read?;
    if let Some(places) = places
        && !holdfast_base::runtime::real::restrict_writes_to(&places).map_err(|error| format!("landlock: {error}"))?
    {
        let _ =
            writeln!(std::io::stderr(), "landlock: this kernel does not support it, so the process is not restricted");
    }
    Ok(config)
}

/// Returns the directories in which a server writes; missing ones are created. `None` if it may write anywhere.
async fn writable_directories(config: &Config, runtime: &Runtime) -> Result<Option<Vec<PathBuf>>, String> {
    let Some(further) = &config.landlock else { return Ok(None) };
    let parent = |path: &Path| match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent.to_path_buf(),
        _ => PathBuf::from("."),
    };
    let mut places = further.clone();
    places.extend(config.storage.path.clone());
    let audit = config.audit.iter().filter_map(|device| device.options.text("file_path")).map(PathBuf::from);
    let files = [&config.log.file, &config.pid_file, &config.node_key_path].into_iter().flatten().cloned().chain(audit);
    places.extend(files.filter(|file| file.is_absolute() || file.components().count() > 1).map(|file| parent(&file)));
    places.extend(config.listeners.iter().filter_map(|listener| match &listener.bind {
        BindAddress::Unix(socket) => Some(parent(&socket.path)),
        BindAddress::Tcp { .. } => None,
    }));
    for place in &places {
        if runtime.disk.list(place).await.is_err() {
            let made = runtime.disk.create_dir_all(place).await;
            made.map_err(|error| format!("{}: {error}", place.display()))?;
        }
    }
    // Programs open `/dev/null`, and may open standard output by its name.
    places.push(PathBuf::from("/dev"));
    Ok(Some(places))
}

async fn serve(args: ServerArgs, mut config: Config, rehearses: bool) -> Result<ExitCode, String> {
    if args.migrate {
        print_line(
            "-migrate is not needed here: start the server, then give the shares with `operator unseal -migrate`.",
        );
    }
    let hang_up = install_signal_handlers()?;
    tokio::spawn(return_free_memory());
    let runtime = Runtime::real();
    if args.dev {
        return dev::serve(args, config, runtime, hang_up).await.map(|()| ExitCode::SUCCESS);
    }
    let rehearses = rehearses || rehearsal::find_directory(&config, &runtime).await?.is_some();
    if rehearses {
        // Production may run on this machine with the same files.
        (config.log.file, config.pid_file) = (args.log.file.clone(), None);
    }
    for (key, path) in
        [("storage", &config.storage.path), ("log_file", &config.log.file), ("pid_file", &config.pid_file)]
    {
        if let Some(path) = path {
            check_is_not_read_only(path, &runtime)
                .await
                .map_err(|error| format!("{key} {}: {error}", path.display()))?;
        }
    }
    let metrics = Metrics::new(runtime.clock.clone());
    let log = telemetry::log::init(&config.log, &runtime, &metrics).await;
    let log = log.map_err(|error| error.to_string())?;
    install_panic_hook();
    if let Some(path) = &config.storage.path {
        if !Tuning::default().disk_engine.is_built() {
            return Err(format!(
                "storage at {}: this program was built without RocksDB (cargo feature \"rocksdb\") and keeps nothing on disk; \
                 build it with its default features, or use `server -dev` or storage \"inmem\"",
                path.display()
            ));
        }
        check_is_directory(path, &runtime).await?;
        // This check comes before the server changes anything in the directory.
        data_dir::refuse_foreign_dir(&runtime, path).await.map_err(|error| error.to_string())?;
        check_owner(path, args.restore.is_some(), &runtime).await?;
    }
    if rehearses {
        let marked = rehearsal::mark_directory(&config, &runtime, args.restore.as_deref()).await;
        marked.map_err(|error| format!("-rehearsal: {error}"))?;
    }
    let exits_after_disk_error = disk_errors::is_exit_enabled()?;
    harden(&config)?;
    raise_file_limit(&config);
    log_config_warnings(&config);
    warn_of_readable_keys(&config, &runtime).await;
    warn_of_temporary_audit_logs(&config, &runtime).await;
    ensure_node_id(&mut config, &runtime).await?;
    let (tls_auto_reload, requests_level) = (config.tls_auto_reload.clone(), config.log_requests_level);
    let (shutdown_delay, administrative) = (config.shutdown_delay, config.administrative_namespace.clone());
    node_headers::add(&mut config);
    let (pid_file, directory) = (config.pid_file.clone(), config.storage.path.clone());
    let tuning = Tuning { environment: environment(), restore: args.restore.clone(), ..Tuning::default() };
    // `systemctl start` must return while the node waits for the nodes that a script starts next.
    let on_wait = || holdfast_base::runtime::real::notify_systemd(sd_notify::NotifyState::Ready);
    let node =
        Node::start_boxed(config, runtime.clone(), tuning, metrics, holdfast_http::Server::accept, on_wait).await;
    let node = node.map_err(|error| error.to_string())?;
    let signals = StopSignals::listen()?;
    if let Some(directory) = &directory {
        rehearsal::forget_failed_restore(directory, &runtime).await;
    }
    node.http.set_request_log(requests_level);
    node.core().set_administrative_namespace(&administrative.unwrap_or_default());
    if let Some(known) = node.raft().outdated_label().filter(|_| !node.raft().is_alone()) {
        tracing::warn!(
            "node_id: the cluster still calls this node {known:?}; to rename the node, remove it, move its data \
             directory aside and let it join again"
        );
    }
    // The pid file is written late, so that a failed start does not overwrite the file of a running process.
    if let Some(path) = &pid_file {
        write_pid_file(path, &runtime).await?;
    }
    print_summary(&node, args.product);
    let args = &args;
    let outcome = tokio::select! {
        biased;
        fault = wait_for_fault(&node), if args.exit_on_core_shutdown => {
            tracing::error!("stopping because of a fault (-exit-on-core-shutdown): {fault}");
            ExitCode::FAILURE
        }
        () = disk_errors::wait_for_repaired_disk(node.raft()), if exits_after_disk_error => ExitCode::FAILURE,
        stopped = run_until_stopped(&node, &log, args.product, hang_up, signals, || load_for_reload(args, &node, &runtime)) => {
            drain(&node, shutdown_delay, stopped).await;
            ExitCode::SUCCESS
        }
        never = node.http.watch_tls(&tls_auto_reload) => match never {},
    };
    node.shutdown().await;
    if let Some(path) = pid_file {
        let _ = runtime.disk.remove(&path).await;
    }
    log.flush(LOG_FLUSH).await;
    Ok(outcome)
}

async fn return_free_memory() {
    loop {
        tokio::time::sleep(PURGE_INTERVAL).await;
        holdfast_allocator::return_free_memory();
    }
}

/// Refuses a path on a read-only file system, with advice. Under the unit, most paths are on one.
async fn check_is_not_read_only(path: &Path, runtime: &Runtime) -> std::io::Result<()> {
    use rustix::io::Errno;
    let path = path.to_path_buf();
    let check = move || {
        let mut results = path.ancestors().map(|place| rustix::fs::access(place, rustix::fs::Access::WRITE_OK));
        match results.find(|result| *result != Err(Errno::NOENT)) {
            Some(Err(Errno::ROFS)) => Err(path_advice::with_remedy(Errno::ROFS.into(), &path)),
            _ => Ok(()),
        }
    };
    runtime.offload.run(Pool::Disk, check).await
}

/// Checks that the data directory is a directory, before its mode is changed or files are read there.
async fn check_is_directory(path: &Path, runtime: &Runtime) -> Result<(), String> {
    match runtime.disk.list(path).await {
        Err(error) if error.kind() == std::io::ErrorKind::NotADirectory => {
            Err(format!("storage: the path {} is a file: give a directory that only this server uses", path.display()))
        }
        // A missing directory is fine, and other problems show when it is used.
        _ => Ok(()),
    }
}

/// Refuses a restore by root into the data directory of another user, whose service could not start afterwards. Other
/// starts get only a warning, since some servers always run as root.
async fn check_owner(path: &Path, restores: bool, runtime: &Runtime) -> Result<(), String> {
    let directory = path.to_path_buf();
    let owner =
        runtime.offload.run(Pool::Disk, move || holdfast_base::runtime::real::owner_locked_out(&directory)).await;
    let Some(owner) = owner else { return Ok(()) };
    let text = format!(
        "{} belongs to {owner}, who cannot open files that root creates: run the server as that user (sudo -u {owner} ...)",
        path.display()
    );
    if restores {
        return Err(format!("-restore: nothing was changed: {text}"));
    }
    tracing::warn!("{text}");
    Ok(())
}

/// Waits until this node's log or state has failed permanently.
async fn wait_for_fault(node: &Node) -> String {
    loop {
        if let Some(fault) = node.raft().fault() {
            return fault;
        }
        tokio::time::sleep(FAULT_POLL).await;
    }
}

/// Prints a line. A closed standard output must not end the server.
pub(super) fn print_line(line: &str) {
    let _ = writeln!(std::io::stdout(), "{line}");
}

/// Logs the warnings of the configuration.
pub(super) fn log_config_warnings(config: &Config) {
    for warning in config.warnings.iter().chain(&config.consequences) {
        tracing::warn!("{warning}");
    }
    if !config.later.is_empty() {
        tracing::warn!("these configuration keys have no effect yet: {}", config.later.join(", "));
    }
}

/// Handles signals that end other programs, from the start on: SIGHUP, which reloads as soon as the server runs,
/// SIGUSR1, which log rotation sends, and SIGUSR2, which makes Vault print its threads.
///
/// # Errors
/// If the process cannot listen for signals.
pub fn install_signal_handlers() -> Result<Signal, String> {
    let listen = |kind| signal(kind).map_err(|error| error.to_string());
    // After the first call a signal never ends the process again, even if the listener is dropped.
    drop(listen(SignalKind::user_defined1())?);
    drop(listen(SignalKind::user_defined2())?);
    listen(SignalKind::hangup())
}

/// Returns the configuration that the arguments name, with the settings of the arguments.
pub(super) async fn load(args: &ServerArgs, runtime: &Runtime) -> Result<Config, String> {
    let environment = environment_variables();
    let interfaces = interfaces(runtime);
    let config = match args.dev {
        true => {
            holdfast_config::load_dev(&runtime.disk, &args.config, &environment, &interfaces, args.dev_address()).await
        }
        false => holdfast_config::load(&runtime.disk, &args.config, &environment, &interfaces).await,
    };
    let mut config = config.map_err(|error| error.to_string())?;
    let warnings = super::build::check_audit(&config).map_err(|error| error.to_string())?;
    config.warnings.extend(warnings);
    args.log.apply_to(&mut config.log)?;
    Ok(config)
}

/// Like [`load`], for a reload. Applies the settings of the process to `node`.
pub(super) async fn load_for_reload(args: &ServerArgs, node: &Node, runtime: &Runtime) -> Result<Config, String> {
    check_rereadable(&args.config)?;
    let mut config = load(args, runtime).await?;
    if config.node_id_header {
        ensure_node_id(&mut config, runtime).await?;
    }
    node.http.set_request_log(config.log_requests_level);
    node_headers::add(&mut config);
    Ok(config)
}

/// Checks that no file is a pipe. Reading a pipe again would return nothing, or wait forever.
///
/// # Errors
/// The error names the pipe.
pub fn check_rereadable(files: &[PathBuf]) -> Result<(), String> {
    match files.iter().find(|file| holdfast_base::runtime::real::is_pipe(file)) {
        Some(pipe) => Err(format!("{} is a pipe, which can be read only once", pipe.display())),
        None => Ok(()),
    }
}

/// Returns the environment of the process for a node.
pub(super) fn environment() -> Environment {
    Environment(Arc::new(environment_variables()))
}

/// Returns the environment variables. Those that are not UTF-8 are left out.
pub fn environment_variables() -> std::collections::BTreeMap<String, String> {
    let text = |(name, value): (std::ffi::OsString, std::ffi::OsString)| {
        Some((name.into_string().ok()?, value.into_string().ok()?))
    };
    std::env::vars_os().filter_map(text).collect()
}

/// Returns the addresses of this machine; empty if they cannot be read.
pub fn interfaces(runtime: &Runtime) -> Vec<Interface> {
    runtime.net.interfaces().unwrap_or_else(|error| {
        let _ = writeln!(std::io::stderr(), "could not read the addresses of this machine: {error}");
        Vec::new()
    })
}

/// Logs panics with their message and place. A panic ends only one request or task.
fn install_panic_hook() {
    std::panic::set_hook(Box::new(|panic| {
        let place = panic.location().map(ToString::to_string).unwrap_or_default();
        let words = panic.payload_as_str().unwrap_or("no words");
        tracing::error!(target: "panic", place, "a task panicked: {words}");
    }));
}

/// The soft limit is often 1024, for the sake of old programs.
fn raise_file_limit(config: &Config) {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let maximum = getrlimit(Resource::Nofile).maximum;
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    holdfast_http::listener::share_open_files(files, config.listeners.len());
}

/// Locks memory, so that no secret is swapped out, disables core dumps, and closes the data directory to other users.
fn harden(config: &Config) -> Result<(), String> {
    use rustix::process::{Resource, Rlimit, setrlimit};
    let _ = setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) });
    if let Some(path) = &config.storage.path
        && let Err(error) = holdfast_base::runtime::real::restrict_to_owner(path)
        // A pod's volume belongs to root and to the server's group. That is safe, because the files in it are closed.
        && !holdfast_base::runtime::real::file_mode(path).is_ok_and(|mode| mode & 0o002 == 0)
    {
        tracing::warn!(%error, "other users can access {}, and its permissions could not be changed", path.display());
    }
    if config.disable_mlock {
        tracing::warn!("memory is not locked (disable_mlock): secrets may reach the swap");
        return Ok(());
    }
    holdfast_allocator::lock_memory().map_err(|error| {
        format!(
            "memory cannot be locked: {error}. Raise the limit (LimitMEMLOCK=infinity in the unit, ulimit -l, or --ulimit \
             memlock=-1 for a container). If the host caps that limit, grant CAP_IPC_LOCK (in the unit: \
             AmbientCapabilities=CAP_IPC_LOCK, CapabilityBoundingSet=CAP_IPC_LOCK and PrivateUsers=no). Without swap, set \
             disable_mlock = true"
        )
    })
}

/// Warns of `audit` stanzas whose files would not outlast the service or the container.
async fn warn_of_temporary_audit_logs(config: &Config, runtime: &Runtime) {
    let Some(data_dir) = &config.storage.path else { return };
    let disk = runtime.disk.for_audit_logs();
    let files = config.audit.iter().filter_map(|device| device.options.text("file_path")).map(PathBuf::from);
    // The other paths name streams, such as `stdout`.
    for file in files.filter(|file| file.is_absolute() && file.parent() != Some(Path::new("/dev"))) {
        let warning = path_advice::temporary_path_warning(&disk, &file, data_dir);
        if let Ok(Some(warning)) = tokio::time::timeout(PATH_CHECK, warning).await {
            tracing::warn!("the audit log {warning}");
        }
    }
}

/// Warns of private keys that every user of this machine can read. Copied files often have such permissions. The server
/// starts anyway.
async fn warn_of_readable_keys(config: &Config, runtime: &Runtime) {
    let own = config.listeners.iter().filter_map(|listener| Some(listener.tls.as_ref()?.key_file.clone()));
    let written = config.storage.retry_join.iter().map(|join| &join.client);
    let clients = written.chain(config.storage.auto_join.iter().map(|search| &search.client));
    let shown = clients.filter_map(|client| match client {
        Some((_, Pem::File(key))) => Some(key.clone()),
        _ => None,
    });
    let keys: std::collections::BTreeSet<PathBuf> = own.chain(shown).chain(config.node_key_path.clone()).collect();
    for key in keys {
        let path = key.clone();
        let mode = runtime.offload.run(Pool::Disk, move || holdfast_base::runtime::real::file_mode(&path)).await;
        if mode.is_ok_and(|mode| mode & 0o007 != 0) {
            tracing::warn!("all users of this machine can read the private key {0}: run chmod o= {0}", key.display());
        }
    }
}

/// Generates a `node_id` and stores it next to the data, if the configuration has none.
pub(super) async fn ensure_node_id(config: &mut Config, runtime: &Runtime) -> Result<(), String> {
    let storage = &mut config.storage;
    let Some(directory) = storage.path.clone().filter(|_| storage.node_id.is_none()) else { return Ok(()) };
    let path = directory.join("node-id");
    let failed = |error: std::io::Error| format!("{}: {error}", path.display());
    if let Some(kept) = runtime.disk.read_if_exists(&path).await.map_err(failed)? {
        storage.node_id = Some(String::from_utf8_lossy(&kept).trim().to_string());
        return Ok(());
    }
    let made = runtime.entropy.uuid();
    runtime.disk.create_dir_all(&directory).await.map_err(failed)?;
    runtime.disk.replace(&path, made.clone().into_bytes().into()).await.map_err(failed)?;
    storage.node_id = Some(made);
    Ok(())
}

/// Writes the process id.
///
/// # Errors
/// The error names the file.
pub async fn write_pid_file(path: &Path, runtime: &Runtime) -> Result<(), String> {
    let pid = format!("{}\n", std::process::id());
    // The file is overwritten in place, because the server's user may own the file but not the directory.
    let written = async {
        let file = runtime.disk.open(path, FileOptions { truncate: true, ..FileOptions::WRITE }).await?;
        file.write_at(0, pid.into_bytes().into()).await
    };
    written.await.map_err(|error| format!("pid_file {}: {error}", path.display()))
}

fn print_summary(node: &Node, product: &str) {
    print_line(&startup_line(product));
    for (number, address) in node.addresses().into_iter().enumerate() {
        let address = address.map_or_else(|| "unix socket".to_string(), |address| address.to_string());
        print_line(&format!("    Listener {}: {address}", number + 1));
    }
}

/// Returns the line that scripts wait for, followed by the version.
pub(super) fn startup_line(product: &str) -> String {
    format!(
        "==> {product} server started! Log data will stream in below:\n    Version: Holdfast {}",
        holdfast_base::VERSION
    )
}

/// The signals that stop a server.
pub(super) struct StopSignals {
    terminate: Signal,
    interrupt: Signal,
}

impl StopSignals {
    /// Call this before the pid file and the startup line, after which a script may send a signal at once.
    pub(super) fn listen() -> Result<StopSignals, String> {
        let listen = |kind| signal(kind).map_err(|error| error.to_string());
        Ok(StopSignals { terminate: listen(SignalKind::terminate())?, interrupt: listen(SignalKind::interrupt())? })
    }

    async fn recv(&mut self) {
        tokio::select! {
            biased;
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
        }
    }
}

/// Keeps serving for `delay` or until a second signal, so that load balancers notice the stop in time.
async fn drain(node: &Node, delay: Duration, mut signals: StopSignals) {
    if delay.is_zero() {
        return;
    }
    tracing::info!("failing health checks, but serving for {delay:?} (shutdown_delay) or until a second signal");
    node.drain(async { tokio::time::timeout(delay, signals.recv()).await.unwrap_or_default() }).await;
}

/// Waits for the signal to stop, and reloads on SIGHUP. The result receives further signals to stop.
pub(super) async fn run_until_stopped<F>(
    node: &Node,
    log: &LogHandle,
    product: &str,
    mut hang_up: Signal,
    mut signals: StopSignals,
    load: impl Fn() -> F,
) -> StopSignals
where
    F: Future<Output = Result<Config, String>>,
{
    // The lines on standard output have no time, and are not in `log_file`.
    tracing::info!(node_id = node.raft().identity().label(), "server started");
    holdfast_base::runtime::real::notify_systemd(sd_notify::NotifyState::Ready);
    loop {
        tokio::select! {
            biased;
            () = signals.recv() => break,
            _ = hang_up.recv() => {
                holdfast_base::runtime::real::notify_systemd_reload();
                reload(node, log, load().await).await;
                holdfast_base::runtime::real::notify_systemd(sd_notify::NotifyState::Ready);
            }
        }
    }
    holdfast_base::runtime::real::notify_systemd(sd_notify::NotifyState::Stopping);
    print_line(&format!("==> {product} shutdown triggered"));
    tracing::info!("shutdown triggered");
    signals
}

/// Writes a file that only its owner can read.
pub(super) async fn write_private(runtime: &Runtime, path: &Path, text: String) -> Result<(), String> {
    let written = runtime.disk.replace_shared(path, text.into_bytes().into(), &runtime.entropy).await;
    written.map_err(|error| format!("{}: {error}", path.display()))
}
