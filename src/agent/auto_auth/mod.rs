//! The agent's own token. The agent gets it by a login, renews it well before it expires, replaces it when the server
//! no longer renews or accepts it, and writes it to [`sink`]s.

mod encrypt;
mod method;
pub(super) mod metrics;
pub(super) mod sink;
mod watcher;

use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use tokio::sync::watch;
use tokio::time::Instant;

use self::method::Credentials;
use self::sink::SinkContent;
use self::watcher::CredentialWatcher;
use super::{AgentContext, Login, TaskResult};
use crate::client::secret::ApiAuth;
use crate::client::{ApiRequest, Client, ClientError};
use holdfast_base::runtime::Entropy;
use holdfast_base::secret::Secret;
use holdfast_config::agent::{AgentConfig, AutoAuth, Method, MethodKind, Purpose};

/// Channels through which the parts of the agent get each new token.
pub(super) struct TokenChannels {
    /// For the proxy and the templates.
    pub tokens: watch::Sender<Option<Login>>,
    /// For the token sinks.
    pub sinks: watch::Sender<Option<SinkContent>>,
}

/// The reason why the agent stops keeping a token alive.
#[derive(Debug, PartialEq, Eq)]
enum RenewalEnd {
    /// The agent is stopping.
    Stopped,
    /// The token will soon reach the end of its life.
    Due,
    /// The server no longer accepts the token.
    Refused,
    /// The agent has found other credentials than those of its login.
    NewCredentials,
}

/// Returns the context for a login, whose namespace may be above that of the secrets.
pub(super) fn at_login(shared: &AgentContext, method: &Method) -> AgentContext {
    let Some(namespace) = method.namespace.clone().filter(|name| !name.is_empty()) else { return shared.clone() };
    AgentContext { client: shared.client.with(|settings| settings.namespace = Some(namespace)), ..shared.clone() }
}

/// Renews a token as long as possible. Returns the reason for the end.
pub(super) async fn keep_token(shared: &AgentContext, token: &Secret) -> String {
    match method::look_up(&shared.client, token).await {
        Ok(auth) if keep_renewing(shared, &auth).await == RenewalEnd::Refused => "the server refuses it".into(),
        Ok(_) => "it expires soon".into(),
        Err(reason) => reason,
    }
}

/// Logs in whenever a new token is needed, until the agent is stopped; with `exit_after_auth` only once. The `former`
/// token of the agent's previous run is used again as long as the server accepts it.
///
/// # Errors
/// If a login fails and `exit_on_err` is set. For [`Purpose::Login`], if the first login fails.
pub(super) async fn run(
    shared: AgentContext,
    config: Arc<AgentConfig>,
    outlets: Arc<TokenChannels>,
    mut former: Option<Secret>,
) -> TaskResult {
    let Some(auto_auth @ AutoAuth { method, .. }) = &config.auto_auth else { return Ok(()) };
    let mut credentials = Credentials::default();
    let mut watcher = CredentialWatcher::new(&shared, auto_auth);
    // Number of consecutive failed logins, and of consecutive tokens that the server refused soon after the login.
    let (mut failed, mut refused) = (0, 0);
    let mut number = 0;
    loop {
        let answer = tokio::select! {
            biased;
            _ = shared.stop.wait() => return Ok(()),
            answer = async {
                watcher.note_credentials(&mut credentials).await;
                match resume_saved_token(&shared, method, &mut former).await? {
                    Some(auth) => Ok(method::LoginResult::Token(auth)),
                    None => credentials.log_in(&shared, method).await,
                }
            } => answer,
        };
        shared.logins.record(answer.is_ok());
        let gives_up = if config.purpose == Purpose::Login { number == 0 } else { method.exit_on_err };
        let granted = match answer {
            Ok(granted) => granted,
            Err(error) if gives_up => return Err(format!("the agent could not log in: {error}")),
            Err(error) => {
                let pause = backoff(method, failed, &shared.runtime.entropy);
                tracing::error!(
                    method = method.kind.name(),
                    "the agent could not log in, next attempt in {pause:?}: {error}"
                );
                failed += 1;
                if failed == RESUMES {
                    former = None;
                }
                if sleep_unless_stopped(&shared, pause).await { continue } else { return Ok(()) }
            }
        };
        let auth = match granted {
            method::LoginResult::Token(auth) => auth,
            method::LoginResult::Wrapped(text) => {
                tracing::info!(method = method.kind.name(), "the agent has logged in; its token is wrapped");
                outlets.sinks.send_replace(Some(SinkContent { text, login: None }));
                if config.exit_after_auth {
                    return Ok(());
                }
                // The agent cannot renew a wrapped token: only a client that unwraps it can.
                tokio::select! {
                    biased;
                    _ = shared.stop.wait() => return Ok(()),
                    () = watcher.wait_for_change(&mut credentials) => continue,
                }
            }
        };
        let is_new = shared
            .tokens
            .borrow()
            .as_ref()
            .is_none_or(|known| !known.token.constant_time_eq(auth.client_token.as_bytes()));
        if is_new {
            failed = 0;
            number += 1;
            tracing::info!(
                method = method.kind.name(),
                accessor = auth.accessor,
                ttl = auth.lease_duration,
                "the agent has logged in"
            );
            let token = auth.client_token.as_str().into();
            let login = Login { token, accessor: auth.accessor.clone(), number };
            outlets.sinks.send_replace(Some(SinkContent { text: login.token.clone(), login: Some(login.clone()) }));
            outlets.tokens.send_replace(Some(login));
        } else {
            // Only a token file can return the same token again.
            let pause = backoff(method, failed, &shared.runtime.entropy);
            tracing::warn!("the token file still contains the old token, reading it again in {pause:?}");
            failed += 1;
            if sleep_unless_stopped(&shared, pause).await { continue } else { return Ok(()) }
        }
        if config.exit_after_auth {
            return Ok(());
        }
        let began = Instant::now();
        let end = tokio::select! {
            biased;
            _ = shared.stop.wait() => RenewalEnd::Stopped,
            end = keep_renewing(&shared, &auth) => end,
            () = watcher.wait_for_change(&mut credentials) => RenewalEnd::NewCredentials,
        };
        match end {
            RenewalEnd::Stopped => return Ok(()),
            RenewalEnd::Due => tracing::info!("the agent's token expires soon, logging in again"),
            RenewalEnd::NewCredentials => tracing::info!("the agent has new credentials, logging in again"),
            RenewalEnd::Refused => {
                tracing::warn!(accessor = auth.accessor, "the server refused the agent's token, logging in again");
                shared.logins.record(false);
                outlets.tokens.send_replace(None);
                // If the server refuses each new token, the agent pauses between logins.
                refused = if began.elapsed() < method.max_backoff { refused + 1 } else { 0 };
                if refused > 1
                    && !sleep_unless_stopped(&shared, backoff(method, refused - 2, &shared.runtime.entropy)).await
                {
                    return Ok(());
                }
            }
        }
    }
}

/// Returns the token of the agent's previous run, if the server renews it.
///
/// # Errors
/// If the server cannot be asked. The caller asks again later, because the agent's leases depend on this token.
async fn resume_saved_token(
    shared: &AgentContext,
    method: &Method,
    former: &mut Option<Secret>,
) -> Result<Option<ApiAuth>, String> {
    // A token file may contain another token by now, so it is read again instead.
    let Some(token) = former.clone().filter(|_| !matches!(method.kind, MethodKind::TokenFile { .. })) else {
        return Ok(None);
    };
    let client = shared.client.with(|config| {
        (config.token, config.wrap_ttl) = (token.clone(), None);
        config.max_retries = 0;
    });
    match renew(&client).await {
        Ok(auth) => {
            *former = None;
            Ok(Some(ApiAuth { client_token: token.danger_expose_text().to_string(), ..auth }))
        }
        Err(error) if is_final(&error) => {
            tracing::info!(
                "could not renew the token of the agent's previous run, logging in again: {}",
                format_error(&error)
            );
            *former = None;
            Ok(None)
        }
        Err(error) => Err(format_error(&error)),
    }
}

/// Renews a token until it expires soon, the server refuses it, or a renewal makes it valid for a short time only.
async fn keep_renewing(shared: &AgentContext, auth: &ApiAuth) -> RenewalEnd {
    let client = shared.client.with(|config| {
        config.token = auth.client_token.as_str().into();
        config.wrap_ttl = None;
        // The loop below repeats failed renewals, so the client does not retry.
        config.max_retries = 0;
    });
    // The token's policies may not allow it to look itself up. Such a refusal must not later be taken for the token's
    // end.
    let denied = lookup_errors(&client).await;
    let is_refused = async || lookup_errors(&client).await.is_some_and(|words| denied.as_ref() != Some(&words));
    let mut full = token_ttl(auth);
    let (clock, entropy) = (&shared.runtime.clock, &shared.runtime.entropy);
    let mut life = RenewalSchedule::new(clock.boot(), full, auth.renewable, entropy);
    loop {
        let due = async {
            // Timers stop while the machine is suspended, but the boot clock does not. So the clock is checked
            // regularly.
            while let Some(left) = life.time_until_due(clock.boot()) {
                tokio::time::sleep(left.min(LOOK)).await;
            }
        };
        tokio::select! {
            biased;
            () = shared.token_refused.notified() => {
                if is_refused().await {
                    return RenewalEnd::Refused;
                }
                continue;
            }
            () = due => {}
        }
        if !life.is_renewable {
            return RenewalEnd::Due;
        }
        match renew(&client).await {
            Ok(renewed) => {
                let ttl = token_ttl(&renewed);
                tracing::debug!(ttl = ttl.as_secs(), "the agent's token has been renewed");
                // The token's maximum TTL limits the renewal.
                if ttl * 2 < full {
                    return RenewalEnd::Due;
                }
                full = full.max(ttl);
                life = RenewalSchedule::new(clock.boot(), ttl, renewed.renewable, entropy);
            }
            Err(error) if is_final(&error) => {
                if is_refused().await {
                    return RenewalEnd::Refused;
                }
                tracing::info!(
                    "could not renew the agent's token, logging in again before it expires: {}",
                    format_error(&error)
                );
                life.stop_renewing();
            }
            Err(error) => {
                tracing::warn!("could not renew the agent's token, will retry: {}", format_error(&error));
                if !life.schedule_retry(clock.boot()) {
                    return RenewalEnd::Due;
                }
            }
        }
    }
}

/// The times at which a token must be renewed and replaced, by the boot clock.
#[derive(Debug)]
struct RenewalSchedule {
    /// Time of the next renewal or replacement; `None` for never.
    next: Option<Duration>,
    /// Time at which the token is replaced, whether it was renewed or not.
    last: Duration,
    is_renewable: bool,
}

impl RenewalSchedule {
    /// Returns the times for a token that is valid for `ttl` from `now` on; zero means that it never expires. It is
    /// renewed after two thirds of `ttl`, a little earlier by chance, and replaced after nine tenths.
    fn new(now: Duration, ttl: Duration, is_renewable: bool, entropy: &Entropy) -> RenewalSchedule {
        let last = now + ttl * 9 / 10;
        let spread = u64::try_from((ttl / 20).as_millis()).unwrap_or(0);
        let early = Duration::from_millis(entropy.random_below(spread.max(1)));
        let next = if is_renewable { now + ttl * 2 / 3 - early } else { last };
        RenewalSchedule { next: (!ttl.is_zero()).then_some(next), last, is_renewable }
    }

    /// Returns the time until the next renewal or replacement, or `None` if it is due.
    fn time_until_due(&self, now: Duration) -> Option<Duration> {
        match self.next {
            Some(next) => next.checked_sub(now).filter(|left| !left.is_zero()),
            None => Some(LOOK),
        }
    }

    /// Cancels further renewals, so that the token is only replaced.
    fn stop_renewing(&mut self) {
        (self.is_renewable, self.next) = (false, Some(self.last));
    }

    /// Schedules another renewal after half of the remaining time. Returns false if there is not enough time.
    fn schedule_retry(&mut self, now: Duration) -> bool {
        let left = self.last.saturating_sub(now);
        self.next = Some(now + left / 2);
        left > Duration::from_secs(1)
    }
}

/// Number of attempts to renew the token of the previous run while the server does not answer.
const RESUMES: u32 = 10;

/// Maximum sleep between two checks of the clock.
const LOOK: Duration = Duration::from_secs(30);

fn token_ttl(auth: &ApiAuth) -> Duration {
    Duration::from_secs(u64::try_from(auth.lease_duration).unwrap_or(0))
}

async fn renew(client: &Client) -> Result<ApiAuth, ClientError> {
    let answer = client.send(ApiRequest::put("auth/token/renew-self", json!({}))).await?;
    let auth = answer.secret().and_then(|secret| secret.auth);
    auth.ok_or_else(|| ClientError::Body("the answer to a renewal has no token".to_string()))
}

/// Returns the server's messages if it refuses to look up the token, and `None` if it does not, or if it does not
/// answer.
async fn lookup_errors(client: &Client) -> Option<Vec<String>> {
    let answer = client.send(ApiRequest::get("auth/token/lookup-self")).await;
    answer.err().filter(|error| error.status() == Some(403)).map(|error| error.messages())
}

/// Returns whether the server's answer is final, so that another attempt would fail too.
fn is_final(error: &ClientError) -> bool {
    matches!(error.status(), Some(400 | 403 | 404))
}

/// Returns the pause after this number of earlier failures. It doubles each time, and is up to a quarter shorter by
/// chance, so that agents that failed at the same time do not retry at the same time.
fn backoff(method: &Method, failures: u32, entropy: &Entropy) -> Duration {
    let pause = method.min_backoff.saturating_mul(1 << failures.min(20)).min(method.max_backoff);
    let spread = u64::try_from((pause / 4).as_millis()).unwrap_or(0);
    pause.saturating_sub(Duration::from_millis(entropy.random_below(spread.max(1))))
}

/// Waits for the pause. Returns false if the agent is stopped meanwhile.
async fn sleep_unless_stopped(shared: &AgentContext, pause: Duration) -> bool {
    tokio::select! {
        biased;
        _ = shared.stop.wait() => false,
        () = tokio::time::sleep(pause) => true,
    }
}

/// Formats an error as one line.
fn format_error(error: &ClientError) -> String {
    match error {
        ClientError::Api(api) => {
            let messages = error.messages();
            let words = if messages.is_empty() { "no reason given".to_string() } else { messages.join(", ") };
            format!("{} {}: {}: {}", api.method, api.url, api.response.status.as_u16(), words.trim())
        }
        error => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_base::runtime::Runtime;

    #[test]
    fn pauses_grow_to_the_maximum() {
        let method = Method {
            kind: MethodKind::TokenFile { path: "/t".into() },
            mount_path: String::new(),
            wrap_ttl: None,
            min_backoff: Duration::from_secs(2),
            max_backoff: Duration::from_secs(60),
            exit_on_err: false,
            namespace: None,
            read_period: None,
        };
        let entropy = Runtime::real().entropy;
        for (failures, most) in [(0, 2), (1, 4), (4, 32), (5, 60), (u32::MAX, 60)] {
            let pause = backoff(&method, failures, &entropy);
            let most = Duration::from_secs(most);
            assert!(pause <= most && pause >= most * 3 / 4, "{failures}: {pause:?}");
        }
    }

    #[test]
    fn a_token_is_renewed_early_and_replaced_before_its_end() {
        let entropy = Runtime::real().entropy;
        let (now, hour) = (Duration::from_secs(1000), Duration::from_secs(3600));
        let left = |life: &RenewalSchedule, now| life.time_until_due(now).map(|left| left.as_secs());
        let mut life = RenewalSchedule::new(now, hour, true, &entropy);
        assert!(left(&life, now).is_some_and(|seconds| (2200..=2400).contains(&seconds)), "{life:?}");
        assert_eq!(left(&life, now + hour), None);
        life.stop_renewing();
        assert_eq!(left(&life, now), Some(3240));
        assert_eq!(left(&RenewalSchedule::new(now, hour, false, &entropy), now), Some(3240));
        // A token that never expires.
        assert!(left(&RenewalSchedule::new(now, Duration::ZERO, false, &entropy), now + hour * 9999).is_some());
        let mut life = RenewalSchedule::new(now, hour, true, &entropy);
        assert!(life.schedule_retry(now));
        assert_eq!(left(&life, now), Some(1620));
        assert!(!life.schedule_retry(now + hour));
    }
}
