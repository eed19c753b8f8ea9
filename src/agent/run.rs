//! Runs the parts of the agent, and decides when the agent ends.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::watch;
use tokio::task::{JoinError, JoinSet};

use super::auto_auth::{self, TokenChannels, sink};
use super::proxy::Proxy;
use super::{AgentContext, DRAIN, StopSignal, TaskResult, exec, template};
use crate::client::Client;
use holdfast_base::runtime::Runtime;
use holdfast_base::secret::Secret;
use holdfast_config::agent::AgentConfig;

/// The data to start an agent.
pub struct StartParams {
    pub runtime: Runtime,
    /// A client for the server, without a token.
    pub client: Client,
    /// The environment variables of the process.
    pub environment: BTreeMap<String, String>,
    pub config: AgentConfig,
    /// Number of signals to reload files.
    pub reloads: watch::Receiver<u64>,
    pub stop: StopSignal,
}

/// Runs an agent until it is stopped, a part fails, or, with `exit_after_auth`, all parts have done their work once.
/// Returns the exit code.
pub async fn run(start: StartParams) -> u8 {
    let StartParams { runtime, client, environment, config, reloads, stop } = start;
    let (tokens, known) = watch::channel(None);
    let (sinks, written) = watch::channel(None);
    let shared = AgentContext { runtime, ..AgentContext::new(client, environment, known, reloads, stop.clone()) };
    let config = Arc::new(config);

    let proxy = Proxy::new(shared.clone(), Arc::clone(&config));
    // Parts that serve clients until the agent ends.
    let mut servers: JoinSet<TaskResult> = JoinSet::new();
    let former = match prepare(&shared, &config, &proxy, &mut servers).await {
        Ok(former) => former,
        Err(error) => {
            tracing::error!("{error}");
            return 1;
        }
    };

    // Parts that end by themselves with `exit_after_auth`.
    let mut makers: JoinSet<TaskResult> = JoinSet::new();
    let outlets = Arc::new(TokenChannels { tokens, sinks });
    if let Some(stanza) = &config.auto_auth {
        let at_login = auto_auth::at_login(&shared, &stanza.method);
        makers.spawn(auto_auth::run(at_login.clone(), Arc::clone(&config), Arc::clone(&outlets), former));
        makers.spawn(sink::run(at_login, Arc::clone(&config), written));
    }
    // Leases for templates and variables are cached too, and so survive a restart.
    let through_cache = AgentContext { client: proxy.client(), ..shared.clone() };
    if !config.templates.is_empty() {
        makers.spawn(template::run(through_cache.clone(), Arc::clone(&config)));
    }
    if config.exec.is_some() {
        makers.spawn(exec::run(through_cache, Arc::clone(&config)));
    }

    loop {
        let ended = tokio::select! {
            biased;
            _ = stop.wait() => break,
            Some(ended) = servers.join_next() => ended,
            ended = makers.join_next(), if config.exit_after_auth || !makers.is_empty() => match ended {
                Some(ended) => ended,
                None => {
                    stop.trigger(0);
                    break;
                }
            },
        };
        if let Err(error) = flatten_join_result(ended) {
            tracing::error!("{error}");
            stop.trigger(1);
        }
    }
    let code = stop.wait().await;
    let parts = async {
        while servers.join_next().await.is_some() {}
        while makers.join_next().await.is_some() {}
    };
    if tokio::time::timeout(DRAIN, parts).await.is_err() {
        tracing::warn!("the agent is stopping, but some of its tasks are still running");
    }
    drop((outlets, shared));
    code
}

/// Does everything that can fail before the first login. A login may use up a secret id, which must not be lost in a
/// start that fails. Returns the token of the agent's previous run, if there is one.
async fn prepare(
    shared: &AgentContext,
    config: &Arc<AgentConfig>,
    proxy: &Arc<Proxy>,
    servers: &mut JoinSet<TaskResult>,
) -> Result<Option<Secret>, String> {
    template::check(shared, config).await?;
    let former = proxy.restore().await?;
    if !config.listeners.is_empty() || config.cache.is_some() {
        servers.spawn(Arc::clone(proxy).run());
        tokio::select! {
            biased;
            Some(ended) = servers.join_next() => flatten_join_result(ended)?,
            () = proxy.wait_until_listening() => {}
        }
    }
    Ok(former.map(|former| former.token))
}

fn flatten_join_result(ended: Result<TaskResult, JoinError>) -> TaskResult {
    ended.unwrap_or_else(|panic| Err(format!("a part of the agent failed: {panic}")))
}
