//! `agent` and `proxy`: only the flags; [`crate::agent`] is the agent itself.

use std::path::PathBuf;

use super::generate_config::{self, GenerateConfig};
use super::server::LogFlags;
use crate::agent;
use crate::cli::context::Context;
use crate::cli::{Failure, Outcome};
use crate::client::Client;
use crate::server;
use holdfast_config::agent::AgentConfig;

#[derive(Debug, clap::Args)]
pub struct Agent {
    #[command(flatten)]
    flags: Flags,
    #[command(subcommand)]
    command: Option<AgentCommand>,
}

#[derive(Debug, clap::Subcommand)]
pub enum AgentCommand {
    /// Write a configuration file for the agent.
    GenerateConfig(GenerateConfig),
}

/// The flags of `agent` and `proxy`.
#[derive(Debug, clap::Args)]
pub struct Flags {
    /// A configuration file, or a directory whose .hcl and .json files are loaded. May be given several times. Also from
    /// VAULT_AGENT_CONFIG_PATH.
    #[arg(long, value_name = "string")]
    config: Vec<PathBuf>,
    /// Exit with code 0 after the login, when all sinks and templates are written.
    #[arg(long)]
    exit_after_auth: bool,
    #[command(flatten)]
    log: LogFlags,
    #[arg(hide = true)]
    args: Vec<String>,
}

pub async fn run(context: &Context, agent: Agent) -> Outcome {
    match agent.command {
        Some(AgentCommand::GenerateConfig(args)) => generate_config::run(context, args).await,
        None => serve(context, agent.flags, "agent", |config| config).await,
    }
}

/// Runs `proxy`: an agent that only logs in and forwards requests.
pub async fn run_proxy(context: &Context, flags: Flags) -> Outcome {
    serve(context, flags, "proxy", AgentConfig::for_proxy).await
}

async fn serve(context: &Context, flags: Flags, name: &str, limit: impl Fn(AgentConfig) -> AgentConfig) -> Outcome {
    if let Some(unknown) = flags.args.first() {
        return Err(Failure::local(format!("unexpected argument {unknown:?}: the {name} takes flags only")));
    }
    let mut files = flags.config;
    if files.is_empty() {
        files.extend(context.env.setting("AGENT_CONFIG_PATH").map(PathBuf::from));
    }
    let (log, variables) = (flags.log.into_args(&context.env), context.env.all());
    let failed = |error: String| Failure::local(format!("Error starting {name}: {error}"));
    let adjust = |config| limit(with_namespace(context, config));
    let load = || async { agent::load(&context.runtime, &files, &log, &variables).await.map(&adjust) };
    let mut config = load().await.map_err(failed)?;
    config.exit_after_auth |= flags.exit_after_auth;
    let client = connect(context, &config).await.map_err(failed)?;
    let load_again = || async {
        server::check_rereadable(&files)?;
        load().await
    };
    agent::serve(config, client, (*variables).clone(), load_again).await.map_err(failed)
}

/// The flag and the variable for the namespace also replace that of the login.
pub(super) fn with_namespace(context: &Context, mut config: AgentConfig) -> AgentConfig {
    let has_namespace = context.global.namespace.is_some() || context.env.setting("NAMESPACE").is_some();
    if let Some(auto_auth) = config.auto_auth.as_mut().filter(|_| has_namespace) {
        auto_auth.method.namespace = None;
    }
    config
}

/// Returns a client for the server of a configuration, without a token.
pub(super) async fn connect(context: &Context, config: &AgentConfig) -> Result<Client, String> {
    let settings =
        context.agent_settings(|name| vault_stanza_setting(config, name)).map_err(|failure| failure.message)?;
    let client = Client::new(context.runtime.clone(), settings);
    client.prepare().await.map_err(|error| error.to_string())?;
    Ok(client)
}

/// Returns a setting of the `vault` stanza, by the name of the environment variable for it.
fn vault_stanza_setting(config: &AgentConfig, name: &str) -> Option<String> {
    let vault = &config.vault;
    let path = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
    match name {
        "ADDR" => vault.address.clone(),
        "CACERT" => path(&vault.ca_cert),
        "CAPATH" => path(&vault.ca_path),
        "CLIENT_CERT" => path(&vault.client_cert),
        "CLIENT_KEY" => path(&vault.client_key),
        "SKIP_VERIFY" => vault.tls_skip_verify.then(|| "true".to_string()),
        "TLS_SERVER_NAME" => vault.tls_server_name.clone(),
        "MAX_RETRIES" => Some(vault.retries.to_string()),
        "NAMESPACE" => vault.namespace.clone().or_else(|| config.auto_auth.as_ref()?.method.namespace.clone()),
        _ => None,
    }
}
