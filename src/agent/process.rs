//! The process of an agent: log, PID file, signals.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use super::{StartParams, StopSignal, run};
use crate::client::Client;
use crate::server::{self, LogArgs};
use holdfast_base::runtime::Runtime;
use holdfast_base::telemetry::{LogHandle, Metrics, log};
use holdfast_config::agent::{self, AgentConfig};

/// Reads an agent's configuration. The flags in `args` have priority.
///
/// # Errors
/// The error names file, line and key, or the flag.
pub async fn load(
    runtime: &Runtime,
    files: &[PathBuf],
    args: &LogArgs,
    variables: &BTreeMap<String, String>,
) -> Result<AgentConfig, String> {
    let config =
        agent::load(&runtime.disk, files, variables, &server::interfaces(runtime), agent::Purpose::Agent).await;
    let mut config = config.map_err(|error| error.to_string())?;
    args.apply_to(&mut config.log)?;
    Ok(config)
}

/// Runs an agent until it ends, and returns its exit code. `load` reads the configuration again.
///
/// # Errors
/// If the log, the signals or the PID file cannot be set up.
pub async fn serve<F>(
    config: AgentConfig,
    client: Client,
    environment: BTreeMap<String, String>,
    load: impl Fn() -> F,
) -> Result<u8, String>
where
    F: Future<Output = Result<AgentConfig, String>>,
{
    let runtime = client.runtime().clone();
    let mut hang_up = server::install_signal_handlers()?;
    let listen = |kind| signal(kind).map_err(|error| error.to_string());
    let (mut terminate, mut interrupt) = (listen(SignalKind::terminate())?, listen(SignalKind::interrupt())?);
    let log = log::init(&config.log, &runtime, &Metrics::new(runtime.clock.clone())).await;
    let log = log.map_err(|error| error.to_string())?;
    for warning in &config.warnings {
        tracing::warn!("{warning}");
    }
    if !config.later.is_empty() {
        tracing::warn!("these configuration keys have no effect: {}", config.later.join(", "));
    }
    let pid_file = config.pid_file.clone();
    if let Some(path) = &pid_file {
        server::write_pid_file(path, &runtime).await?;
    }
    tracing::info!(server = client.config().address, version = holdfast_base::VERSION, "the agent is starting");
    let (reloaded, reloads) = watch::channel(0);
    let stop = StopSignal::default();
    let started = StartParams { runtime: runtime.clone(), client, environment, config, reloads, stop: stop.clone() };
    let mut running = std::pin::pin!(run(started));
    holdfast_base::runtime::real::notify_systemd(sd_notify::NotifyState::Ready);
    let code = loop {
        tokio::select! {
            biased;
            code = &mut running => break code,
            _ = terminate.recv() => stop.trigger(0),
            _ = interrupt.recv() => stop.trigger(0),
            _ = hang_up.recv() => {
                reload(&log, load().await);
                reloaded.send_modify(|count| *count += 1);
            }
        }
    };
    holdfast_base::runtime::real::notify_systemd(sd_notify::NotifyState::Stopping);
    tracing::info!(code, "the agent has stopped");
    if let Some(path) = pid_file {
        let _ = runtime.disk.remove(&path).await;
    }
    log.flush(LOG_FLUSH).await;
    Ok(code)
}

fn reload(log: &LogHandle, config: Result<AgentConfig, String>) {
    tracing::info!("reload triggered");
    log.reopen();
    match config {
        Ok(config) => log.set_level(config.log.level),
        Err(error) => tracing::error!(error, "could not reload the configuration, keeping the old one"),
    }
}

/// Time that the last log lines have to reach their file.
const LOG_FLUSH: Duration = Duration::from_secs(2);
