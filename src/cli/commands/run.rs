//! `run`: the flags and the login; [`crate::agent::launcher`] runs the program.

use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::time::Duration;

use super::{agent, clean_path, login};
use crate::agent::launcher::{self, Launch, LogIn, TokenSource};
use crate::agent::variables;
use crate::cli::context::Context;
use crate::cli::{Failure, Outcome};
use crate::client::Client;
use holdfast_base::secret::Secret;
use holdfast_base::telemetry::log_settings::{Level, Log};
use holdfast_base::telemetry::{Metrics, log};
use holdfast_config::agent::Purpose;

const PATHS_MAX: usize = 100;

const EXIT_INTERRUPTED: u8 = 130;

#[derive(Debug, clap::Args)]
pub struct Run {
    /// A secret whose keys become variables. May be given several times; later ones win. With PREFIX=PATH, the names get
    /// this prefix and capitals.
    #[arg(long, value_name = "string")]
    path: Vec<String>,
    /// Restart the program when a secret changes, or when a lease cannot be renewed.
    #[arg(long)]
    watch: bool,
    /// Allow a variable that can load code, such as NODE_OPTIONS, or pass VAULT_TOKEN on. May be given several times.
    #[arg(long, value_name = "string")]
    allow: Vec<String>,
    /// Log in with this type of auth method, as "login" does. The default is approle if VAULT_ROLE_ID is set, else your token.
    #[arg(long, value_name = "string")]
    method: Option<String>,
    /// Path of the auth method. The default is its type.
    #[arg(long, value_name = "string")]
    auth_path: Option<String>,
    /// An argument of the login, such as role=web or jwt=@FILE. May be given several times.
    #[arg(long, value_name = "key=value")]
    auth: Vec<String>,
    /// Log in by the stanzas vault and auto_auth of an agent's configuration.
    #[arg(long, value_name = "string")]
    config: Vec<PathBuf>,
    #[arg(value_name = "-- COMMAND [ARGUMENT...]")]
    args: Vec<String>,
}

pub async fn run(context: &Context, run: Run) -> Outcome {
    if run.args.is_empty() || !(1..=PATHS_MAX).contains(&run.path.len()) {
        return Err(Failure::local(format!(
            "Give 1 to {PATHS_MAX} secrets and a program: run -path=secret/app -- COMMAND"
        )));
    }
    if context.is_dry_run() {
        return Err(Failure::local("run has no dry run: use \"kv get\" or \"read\" for each path"));
    }
    let options = Log { level: if run.watch { Level::Info } else { Level::Warn }, ..Log::default() };
    let log = log::init(&options, &context.runtime, &Metrics::new(context.runtime.clock.clone())).await;
    let log = log.map_err(|error| Failure::local(error.to_string()))?;
    let (client, token) =
        if run.config.is_empty() { log_in(context, &run).await? } else { configure(context, &run).await? };
    let paths = run.path.iter().map(|path| match path.split_once('=') {
        Some((prefix, path)) if variables::is_name(prefix) => (prefix.to_string(), clean_path(path)),
        _ => (String::new(), clean_path(path)),
    });
    let launch = Launch {
        paths: paths.collect(),
        command: run.args.clone(),
        allowed: run.allow.clone(),
        watches: run.watch,
        token,
    };
    let ended = launcher::launch(client, (*context.env.all()).clone(), launch).await;
    log.flush(Duration::from_secs(2)).await;
    if ended == Ok(EXIT_INTERRUPTED) {
        // A shell ends its script only if the command has died of the signal. A new program has no handler for it.
        let _ = std::process::Command::new("/bin/sh").args(["-c", "kill -INT $$; exit 130"]).exec();
    }
    ended.map_err(|error| Failure::server(format!("The program was not started: {error}")))
}

/// Returns a client without a token, and the token.
async fn log_in<'a>(context: &'a Context, run: &'a Run) -> Result<(Client, TokenSource<'a>), Failure> {
    let client = context.client().await?;
    let given = client.config().token.clone();
    let client = client.with(|config| (config.token, config.wrap_ttl) = (Secret::default(), None));
    let role_id = context.env.setting("ROLE_ID");
    let method = run.method.as_deref().or(role_id.as_ref().map(|_| "approle")).filter(|method| *method != "token");
    let Some(method) = method else {
        if !run.auth.is_empty() || run.auth_path.is_some() {
            return Err(Failure::local("-auth and -auth-path need -method"));
        }
        return Ok((client, TokenSource::Given(given)));
    };
    let token = authenticate(context, &client, method, run).await?;
    let has_password = run.auth.iter().any(|pair| pair.starts_with("password="));
    let needs_person = method == "oidc" || matches!(method, "userpass" | "ldap" | "radius") && !has_password;
    let at_login = client.clone();
    let again: LogIn<'a> = Box::new(move || {
        let client = at_login.clone();
        Box::pin(async move { authenticate(context, &client, method, run).await.map_err(|failure| failure.message) })
    });
    Ok((client, TokenSource::Own(token, (!needs_person).then_some(again))))
}

async fn authenticate(context: &Context, client: &Client, method: &str, run: &Run) -> Result<Secret, Failure> {
    let mut args = login::parse_arguments(context, method, &run.auth).await?;
    for (field, variable) in [("role_id", "ROLE_ID"), ("secret_id", "SECRET_ID")] {
        if let Some(value) = context.env.setting(variable).filter(|_| method == "approle") {
            args.entry(field).or_insert(value.into());
        }
    }
    let secret = login::authenticate(context, client, method, run.auth_path.as_deref(), args, false).await?;
    let token = secret.auth.map(|auth| auth.client_token).filter(|token| !token.is_empty());
    let token = token.ok_or_else(|| Failure::server("The login has no token yet: it needs a second factor"))?;
    Ok(token.as_str().into())
}

async fn configure<'a>(context: &Context, run: &Run) -> Result<(Client, TokenSource<'a>), Failure> {
    if run.method.is_some() || !run.auth.is_empty() || run.auth_path.is_some() {
        return Err(Failure::local("-config excludes -method, -auth and -auth-path"));
    }
    let (disk, variables) = (&context.runtime.disk, context.env.all());
    let config = holdfast_config::agent::load(disk, &run.config, &variables, &[], Purpose::Login).await;
    let config = agent::with_namespace(context, config.map_err(|error| Failure::local(error.to_string()))?);
    Ok((agent::connect(context, &config).await.map_err(Failure::local)?, TokenSource::AutoAuth(Box::new(config))))
}
