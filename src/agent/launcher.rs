//! `holdfast run`: runs one program with the keys of secrets as its variables. Unlike an agent, it gives up at the first
//! failure before the start. After the start, no failure stops the program.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{LocalBoxFuture, join_all};
use serde_json::{Value, json};
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::JoinSet;

use super::auto_auth::{self, TokenChannels};
use super::events::{self, Notice};
use super::exec::{self, Program, Signals};
use super::template::fetch::{self, FetchError};
use super::template::response::{self, RefreshAction, RefreshSettings, SHORTEST};
use super::template::{Variables, backoff};
use super::{AgentContext, Login, StopSignal, TaskResult, variables};
use crate::client::{ApiRequest, Client};
use holdfast_base::secret::Secret;
use holdfast_config::agent::{AgentConfig, MethodKind, TemplateConfig};

/// Changes within this time cause one restart.
const GATHER: Duration = Duration::from_millis(200);

/// The exit code of the program waits for the revocations at most for this time.
const REVOCATION_TIME: Duration = Duration::from_secs(15);

/// The program gets these variables of its caller only if they are allowed.
const CREDENTIALS: [&str; 2] = ["TOKEN", "SECRET_ID"];

const TOKEN: &str = "VAULT_TOKEN";

pub struct Launch<'a> {
    /// Each path with the prefix of its variables. Later ones win.
    pub paths: Vec<(String, String)>,
    pub command: Vec<String>,
    pub allowed: Vec<String>,
    /// Whether the program restarts after a change.
    pub watches: bool,
    pub token: TokenSource<'a>,
}

pub enum TokenSource<'a> {
    /// The caller's token, which outlives the program.
    Given(Secret),
    /// The token of a login for this program, and that login, if it needs no person.
    Own(Secret, Option<LogIn<'a>>),
    AutoAuth(Box<AgentConfig>),
}

pub type LogIn<'a> = Box<dyn Fn() -> LocalBoxFuture<'a, Result<Secret, String>> + 'a>;

/// Returns the exit code of the program.
///
/// # Errors
/// If the program was not started.
pub async fn launch(client: Client, environment: BTreeMap<String, String>, launch: Launch<'_>) -> Result<u8, String> {
    let mut signals = Signals::listen(&client.runtime().disk, &exec::ALL_SIGNALS).await?;
    let (tokens, known) = watch::channel(None);
    let shared = AgentContext::new(client, environment, known, watch::channel(0).1, StopSignal::default());
    let channels = Arc::new(TokenChannels { tokens, sinks: watch::channel(None).0 });
    let mut sources = Vec::from_iter(launch.paths.iter().map(|(prefix, path)| Source::new(prefix, path)));
    let (sender, variables) = watch::channel(None);
    let is_inherited = |name: &str| {
        let setting = ["VAULT_", "BAO_", "HOLDFAST_"].iter().find_map(|prefix| name.strip_prefix(prefix));
        !setting.is_some_and(|setting| CREDENTIALS.contains(&setting)) || launch.allowed.iter().any(|it| it == name)
    };
    let program = Program {
        words: launch.command.clone(),
        inherits: &is_inherited,
        stop_signal: "SIGTERM",
        restarts: launch.watches,
    };
    let needs_token = Notify::new();
    let ended = tokio::select! {
        biased;
        ended = exec::supervise(&shared, &program, &mut signals, variables) => ended.map_err(|error| {
            shared.stop.trigger(if error.kind() == std::io::ErrorKind::NotFound { 127 } else { 126 });
            format!("cannot start {:?}: {error}", launch.command[0])
        }),
        Err(error) = provide_token(&shared, &launch, &channels, &needs_token) => Err(error),
        Err(error) = follow(&shared, &launch, &mut sources, &sender, &needs_token) => Err(error),
    };
    let login = shared.tokens.borrow().clone();
    if let Some(login) = login
        && tokio::time::timeout(REVOCATION_TIME, revoke(&client_of(&shared, &login), &launch, &sources)).await.is_err()
    {
        tracing::warn!("the server did not confirm the revocations in time: what is left ends with its TTL");
    }
    match ended {
        Err(error) if !shared.stop.is_triggered() => return Err(error),
        Err(error) => tracing::error!("{error}"),
        Ok(()) => {}
    }
    Ok(shared.stop.wait().await)
}

/// A token is renewed only once it `is_needed` after the start, because each request may cost one of its uses.
async fn provide_token(
    shared: &AgentContext,
    launch: &Launch<'_>,
    channels: &Arc<TokenChannels>,
    is_needed: &Notify,
) -> TaskResult {
    let (token, log_in) = match &launch.token {
        TokenSource::AutoAuth(config) => {
            let Some(stanza) = &config.auto_auth else { return Err("the configuration has no auto_auth".into()) };
            let at_login = auto_auth::at_login(shared, &stanza.method);
            return auto_auth::run(at_login, Arc::new((**config).clone()), Arc::clone(channels), None).await;
        }
        TokenSource::Given(token) => (token, None),
        TokenSource::Own(token, log_in) => (token, log_in.as_ref().filter(|_| launch.watches)),
    };
    let mut login = Login { token: token.clone(), accessor: String::new(), number: 1 };
    channels.tokens.send_replace(Some(login.clone()));
    is_needed.notified().await;
    loop {
        let reason = auto_auth::keep_token(shared, &login.token).await;
        let Some(log_in) = log_in else {
            tracing::warn!("cannot keep the token, whose leases end with it: {reason}");
            return Ok(());
        };
        for failures in 0.. {
            tokio::time::sleep(backoff(shared, failures)).await;
            match log_in().await {
                Ok(token) => {
                    login = Login { token, number: login.number + 1, ..login };
                    break;
                }
                Err(error) => tracing::warn!("could not replace the token ({reason}), will retry: {error}"),
            }
        }
        channels.tokens.send_replace(Some(login.clone()));
    }
}

fn client_of(shared: &AgentContext, login: &Login) -> Client {
    shared.client.with(|config| {
        config.token = login.token.clone();
        config.never_ask_for_approval();
    })
}

/// A path, and its latest answer.
struct Source {
    prefix: String,
    path: String,
    variables: BTreeMap<String, String>,
    lease: Option<String>,
    /// The program may use it until its restart. Earlier ones have ended.
    former_lease: Option<String>,
    is_kv: bool,
    next: RefreshAction,
    /// Time of the next action, by the boot clock.
    due: Duration,
    failures: u32,
}

impl Source {
    fn new(prefix: &str, path: &str) -> Source {
        Source {
            prefix: prefix.into(),
            path: path.into(),
            variables: BTreeMap::new(),
            lease: None,
            former_lease: None,
            is_kv: false,
            next: RefreshAction::Fetch,
            due: Duration::ZERO,
            failures: 0,
        }
    }

    async fn refresh(&mut self, client: &Client, launch: &Launch<'_>) -> Result<(), FetchError> {
        let (clock, times) = (&client.runtime().clock, RefreshSettings::of(&TemplateConfig::default()));
        let after;
        if let RefreshAction::Renew(lease, length) = &self.next {
            (self.next, after) = fetch::renew(client, lease, *length, times).await?;
        } else {
            // Unlike in a template, the path is that of `kv put`.
            let mount = fetch::kv2_mount(client, &self.path).await?;
            let versioned = mount.and_then(|mount| Some(format!("{mount}data/{}", self.path.strip_prefix(&mount)?)));
            let (is_versioned, path) = (versioned.is_some(), versioned.unwrap_or(self.path.clone()));
            let secret = fetch::read_existing(client, ApiRequest::get(path)).await?;
            let lease = Some(secret.lease_id.clone()).filter(|id| !id.is_empty());
            self.former_lease = std::mem::replace(&mut self.lease, lease);
            self.is_kv = secret.mount_type == "kv";
            let data = if is_versioned { secret.get("data").and_then(Value::as_object) } else { secret.data.as_ref() };
            let data = data.ok_or_else(|| "the answer has no keys".to_string())?;
            self.variables = variables::from_secret(data, &self.prefix, &launch.allowed)?;
            (self.next, after) = response::plan_refresh(&secret, clock.now(), times);
        }
        (self.due, self.failures) = (clock.boot() + after.max(SHORTEST), 0);
        Ok(())
    }

    /// Does the action that is due after the start.
    async fn keep(&mut self, shared: &AgentContext, client: &Client, launch: &Launch<'_>) {
        let (path, now) = (self.path.clone(), shared.runtime.clock.boot());
        if self.next == RefreshAction::Fetch && !launch.watches {
            if self.lease.is_some() {
                tracing::warn!(
                    "the lease of {path} cannot be renewed, and ends soon: -watch would restart the program"
                );
            }
            self.due = Duration::MAX;
        } else if let Err(error) = self.refresh(client, launch).await {
            if error.is_refused {
                shared.report_token_refused();
            }
            if error.is_final {
                self.next = RefreshAction::Fetch;
            }
            tracing::warn!("{path}: {}. The program keeps its variables, will retry", error.reason);
            (self.due, self.failures) = (now + backoff(shared, self.failures), self.failures + 1);
        }
    }
}

/// Sends the variables, renews their leases, and with `-watch` sends them again after each change.
async fn follow(
    shared: &AgentContext,
    launch: &Launch<'_>,
    sources: &mut [Source],
    sender: &watch::Sender<Variables>,
    needs_token: &Notify,
) -> TaskResult {
    let Some(mut login) = shared.token().await else { return Ok(()) };
    let mut client = client_of(shared, &login);
    let results = join_all(sources.iter_mut().map(|source| source.refresh(&client, launch))).await;
    for (source, result) in sources.iter().zip(results) {
        result.map_err(|error| format!("{}: {}", source.path, error.reason))?;
    }
    let mut tasks = JoinSet::new();
    let passes_token = launch.allowed.iter().any(|name| name == TOKEN);
    if launch.watches || passes_token || sources.iter().any(|source| source.lease.is_some()) {
        needs_token.notify_one();
    }
    let (changes, mut notices) = mpsc::channel(events::WAITING_MAX);
    if launch.watches {
        let pass_on = move |notice| matches!(notice, Notice::Heartbeat) || changes.try_send(notice).is_ok();
        tasks.spawn(events::follow(shared.clone(), pass_on));
    }
    let (clock, mut tokens) = (&shared.runtime.clock, shared.tokens.clone());
    let namespace = client.config().namespace.clone().unwrap_or_default();
    loop {
        let token = passes_token.then(|| (TOKEN.to_string(), login.token.danger_expose_text().to_string()));
        let all = Some(Arc::new(
            token.into_iter().chain(sources.iter().flat_map(|source| source.variables.clone())).collect(),
        ));
        sender.send_if_modified(|known| *known != all && std::mem::replace(known, all.clone()) != all);
        let due = sources.iter().map(|source| source.due).min().unwrap_or(Duration::MAX);
        tokio::select! {
            biased;
            // Timers stop while a laptop sleeps, so the clock is read again each minute.
            () = tokio::time::sleep(due.saturating_sub(clock.boot()).min(Duration::from_secs(60))) => {
                let now = clock.boot();
                let due = sources.iter_mut().filter(|source| source.due <= now);
                join_all(due.map(|source| source.keep(shared, &client, launch))).await;
            }
            Ok(()) = tokens.changed() => {
                let Some(new) = tokens.borrow_and_update().clone().filter(|new| new.number != login.number) else { continue };
                (client, login) = (client_of(shared, &new), new);
                // Leases end with the former token.
                for source in sources.iter_mut() {
                    (source.next, source.due) = (RefreshAction::Fetch, Duration::ZERO);
                }
            }
            Some(notice) = notices.recv() => {
                let is_changed = |source: &Source| match &notice {
                    Notice::Changed(secret) => secret.affects(&[&namespace, source.path.as_str()].concat(), false),
                    other => matches!(other, Notice::Opened),
                };
                let first = sources.iter().map(|source| source.due).fold(clock.boot() + GATHER, Duration::min);
                sources.iter_mut().filter(|source| source.is_kv && is_changed(source)).for_each(|source| source.due = first);
            }
        }
    }
}

/// Ends the leases, and a token that only the program had.
async fn revoke(client: &Client, launch: &Launch<'_>, sources: &[Source]) {
    let revoke_lease = async |lease: &String| {
        // A policy may allow either form. The first one can be limited to a role.
        let narrow = client.send(ApiRequest::put(format!("sys/leases/revoke/{lease}"), json!({}))).await;
        let answer = match narrow {
            Err(error) if error.status() == Some(403) => {
                client.send(ApiRequest::put("sys/leases/revoke", json!({ "lease_id": lease }))).await
            }
            answer => answer,
        };
        answer.err().map(|error| (lease.clone(), FetchError::from(error).reason))
    };
    let left =
        join_all(sources.iter().flat_map(|source| source.lease.iter().chain(&source.former_lease)).map(revoke_lease))
            .await;
    let is_own = match &launch.token {
        TokenSource::AutoAuth(config) => {
            config.auto_auth.as_ref().is_some_and(|auth| !matches!(auth.method.kind, MethodKind::TokenFile { .. }))
        }
        other => matches!(other, TokenSource::Own(..)),
    };
    // The leases of a token end with it.
    if is_own && client.send(ApiRequest::put("auth/token/revoke-self", json!({}))).await.is_ok() {
        return;
    }
    for (lease, reason) in left.into_iter().flatten() {
        tracing::warn!("could not revoke the lease {lease}, which ends with its TTL: {reason}");
    }
}
