//! Renders templates with secrets into files and environment variables.
//!
//! All templates share the answers to their requests, so that a user name in one file and the password in another
//! belong together. One loop ([`Renderer::run`]) renders changed templates, requests missing data, and sleeps until
//! the next answer is due.

mod certificate;
pub(super) mod fetch;
mod output;
mod plugin;
pub(super) mod response;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use serde_json::Value as Json;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use self::fetch::{FetchError, FetchedData, Origin};
use self::response::{RefreshAction, RefreshSettings, SHORTEST};
use super::events::{self, Notice};
use super::files::{self, FileAccess};
use super::{AgentContext, TaskResult};
use crate::client::Client;
use holdfast_base::runtime::{Entropy, Pool};
use holdfast_config::agent::{self as config, AgentConfig, Command, TemplateSource, TemplateText};
use holdfast_config::template::{
    Functions, Host, Query, RenderContext, RenderError, RenderOutput, Syntax, Template, Value,
};

/// All variables for the program; `None` until each has been rendered once.
pub type Variables = Option<Arc<BTreeMap<String, String>>>;

/// The first and the longest pause after failures.
const BACKOFF: [Duration; 2] = [Duration::from_millis(250), Duration::from_secs(60)];

/// After an event, each agent waits a random part of this time, so that they do not all read at once.
const EVENT_SPREAD: Duration = Duration::from_millis(400);

/// Renders the files of the `template` stanzas, and renders them again when their secrets change.
pub async fn run(shared: AgentContext, config: Arc<AgentConfig>) -> TaskResult {
    let mut jobs = Vec::new();
    for template in &config.templates {
        jobs.push(RenderJob::load(&shared, &template.text, Target::File(Box::new(template.clone()))).await?);
    }
    let (variables, _) = watch::channel(None);
    Renderer::new(shared, &config, jobs, variables).run().await
}

/// Renders the variables of the `env_template` stanzas, and sends them after each change.
pub async fn run_variables(
    shared: AgentContext,
    config: Arc<AgentConfig>,
    variables: watch::Sender<Variables>,
) -> TaskResult {
    let mut jobs = Vec::new();
    for template in &config.env_templates {
        jobs.push(RenderJob::load(&shared, &template.text, Target::Variable(template.name.clone())).await?);
    }
    Renderer::new(shared, &config, jobs, variables).run().await
}

/// Parses all templates, so that their errors are reported before a login uses up its credentials.
pub async fn check(shared: &AgentContext, config: &AgentConfig) -> TaskResult {
    default_mode(shared)?;
    let files = config.templates.iter().map(|template| &template.text);
    for text in files.chain(config.env_templates.iter().map(|template| &template.text)) {
        RenderJob::load(shared, text, Target::Variable(String::new())).await?;
    }
    Ok(())
}

/// Returns the permissions that the environment gives a new destination without `perms`.
fn default_mode(shared: &AgentContext) -> Result<Option<u32>, String> {
    const VARIABLE: &str = "HOLDFAST_TEMPLATE_PERMS";
    let Some(text) = shared.environment.get(VARIABLE).filter(|text| !text.is_empty()) else { return Ok(None) };
    let mode = u32::from_str_radix(text, 8).ok().filter(|mode| *mode <= 0o777);
    mode.map(Some).ok_or_else(|| format!("{VARIABLE}: expected octal permissions such as 0640, got {text:?}"))
}

/// The file or variable for the text of a template.
enum Target {
    File(Box<config::Template>),
    Variable(String),
}

/// A template, and its state.
struct RenderJob {
    template: Arc<Template>,
    strict: bool,
    error_fatal: bool,
    /// Seed of the template's random values. It stays until a rendering is complete: a template that sends a random
    /// value to the server must ask the same question again when the answer is there.
    seed: [u8; 32],
    target: Target,
    /// The data that the template read the last time.
    used: BTreeSet<Query>,
    /// Files that were checked, and are within the sandbox.
    allowed: BTreeSet<Query>,
    /// The missing data that the template waits for.
    waits: Option<Query>,
    /// Time of the first change since the last rendering, and time of the next rendering (by the boot clock).
    due: Option<(Duration, Duration)>,
    failures: u32,
    /// Whether the template has been rendered once.
    is_done: bool,
    /// The last text of the destination. A second rendering could differ, by a random value or the time.
    written: Option<Bytes>,
    /// Set by each refresh, because another program may have deleted or edited the destination.
    needs_comparison: bool,
}

impl RenderJob {
    async fn load(shared: &AgentContext, text: &TemplateText, target: Target) -> Result<RenderJob, String> {
        let (name, source) = match &text.text {
            TemplateSource::Inline(source) => (format!("{} (contents)", text.origin), source.clone().into_bytes()),
            TemplateSource::File(path) => {
                let name = path.display().to_string();
                let bytes = shared.runtime.disk.read(path).await.map_err(|error| format!("{name}: {error}"))?;
                // The output has the bytes of its source, but in UTF-16 no delimiter would be found.
                if bytes.contains(&0) {
                    let source = holdfast_base::text::decode(&bytes).map_err(|error| format!("{name}: {error}"))?;
                    (name, source.as_bytes().to_vec())
                } else {
                    (name, bytes.to_vec())
                }
            }
        };
        let (left, right) = (text.left_delimiter.clone(), text.right_delimiter.clone());
        let denied = text.function_denylist.clone();
        let syntax = Syntax { name, left, right, denied, functions: Functions::ConsulTemplate };
        let template = Template::parse(&source, syntax).map_err(|error| error.to_string())?;
        Ok(RenderJob {
            template: Arc::new(template),
            strict: text.error_on_missing_key,
            error_fatal: text.error_fatal,
            seed: shared.runtime.entropy.bytes(),
            target,
            used: BTreeSet::new(),
            allowed: BTreeSet::new(),
            waits: None,
            due: Some((Duration::ZERO, Duration::ZERO)),
            failures: 0,
            is_done: false,
            written: None,
            needs_comparison: false,
        })
    }

    fn sandbox(&self) -> Option<&Path> {
        match &self.target {
            Target::File(template) => template.sandbox_path.as_deref(),
            Target::Variable(_) => None,
        }
    }

    /// Schedules a rendering because used data has changed. The setting `wait` determines how long further changes
    /// are collected.
    fn schedule_render(&mut self, now: Duration) {
        let wait = match &self.target {
            Target::File(template) if self.is_done => template.wait,
            _ => None,
        };
        let since = self.due.map_or(now, |(since, _)| since);
        let due = wait.map_or(now, |wait| (now + wait.min).min(since + wait.max));
        self.due = Some((since, due));
    }
}

/// Data that templates have requested.
struct QueryState {
    /// The latest answer.
    value: Option<Value>,
    fingerprint: Json,
    next: RefreshAction,
    /// Time of the next action (by the boot clock).
    due: Duration,
    failures: u32,
    /// `None` until the first answer.
    origin: Option<Origin>,
    /// Whether the data may have changed during the request that is in progress.
    is_outdated: bool,
}

struct Renderer {
    shared: AgentContext,
    jobs: Vec<RenderJob>,
    entries: BTreeMap<Query, QueryState>,
    /// Requests in progress.
    in_flight: FuturesUnordered<BoxFuture<'static, (Query, Result<RefreshResult, FetchError>)>>,
    /// Commands that wait for the end of the current one.
    commands: VecDeque<Command>,
    command: Option<BoxFuture<'static, Result<(), String>>>,
    variables: watch::Sender<Variables>,
    /// The variables that have been rendered so far.
    rendered_variables: BTreeMap<String, String>,
    times: RefreshSettings,
    /// Maximum number of requests at the same time.
    requests: usize,
    retries: u32,
    exits_on_failure: bool,
    exits_when_done: bool,
    follows_events: bool,
}

impl Renderer {
    fn new(
        shared: AgentContext,
        config: &AgentConfig,
        jobs: Vec<RenderJob>,
        variables: watch::Sender<Variables>,
    ) -> Renderer {
        let all = &config.template_config;
        Renderer {
            shared,
            jobs,
            entries: BTreeMap::new(),
            in_flight: FuturesUnordered::new(),
            commands: VecDeque::new(),
            command: None,
            variables,
            rendered_variables: BTreeMap::new(),
            times: RefreshSettings::of(all),
            requests: usize::try_from(all.max_connections_per_host).unwrap_or(usize::MAX).max(1),
            retries: config.vault.retries,
            exits_on_failure: all.exit_on_retry_failure,
            exits_when_done: config.exit_after_auth,
            follows_events: all.instant_updates && !config.exit_after_auth,
        }
    }

    fn now(&self) -> Duration {
        self.shared.runtime.clock.boot()
    }

    async fn run(mut self) -> TaskResult {
        let (mut number, mut client) = (0, self.shared.client.clone());
        let ((sender, mut notices), mut subscription) = (mpsc::channel(events::WAITING_MAX), JoinSet::new());
        if self.follows_events {
            let pass_on = move |notice| matches!(notice, Notice::Heartbeat) || sender.try_send(notice).is_ok();
            subscription.spawn(events::follow(self.shared.clone(), pass_on));
        }
        let mut reloads = self.shared.reloads.clone();
        while let Some(login) = self.shared.token().await {
            if login.number != number {
                self.refetch_all();
                number = login.number;
                client = self.shared.client.with(|config| {
                    config.never_ask_for_approval();
                    config.token = login.token.clone();
                    // Failed requests are repeated here after a pause, while other templates continue.
                    config.max_retries = 0;
                });
            }
            self.render_all().await?;
            self.restore_destinations().await?;
            if self.command.is_none()
                && let Some(command) = self.commands.pop_front()
            {
                self.command = Some(Box::pin(output::run_command(command, self.shared.stop.clone())));
            }
            if self.exits_when_done && self.command.is_none() && self.jobs.iter().all(|job| job.is_done) {
                return Ok(());
            }
            self.start_due_requests(&client);
            let pause = self.time_until_due();
            let mut tokens = self.shared.tokens.clone();
            let another = tokens.wait_for(|login| login.as_ref().is_none_or(|login| login.number != number));
            tokio::select! {
                biased;
                _ = self.shared.stop.wait() => break,
                _ = another => {}
                Some((query, step)) = self.in_flight.next() => {
                    self.apply_refresh(&query, step)?;
                    // Collects all answers that have already arrived, so that each template is rendered only once.
                    while let Some(Some((query, step))) = self.in_flight.next().now_or_never() {
                        self.apply_refresh(&query, step)?;
                    }
                }
                result = wait_for_command(&mut self.command) => {
                    self.command = None;
                    if let Err(reason) = result {
                        self.handle_failure(&reason)?;
                    }
                }
                Ok(()) = reloads.changed() => {
                    self.jobs.iter_mut().for_each(|job| job.needs_comparison = true);
                    self.refresh_early(Duration::ZERO, |_, origin| origin.is_none_or(|origin| origin <= Origin::Plain));
                }
                Some(notice) = notices.recv() => {
                    self.apply_notice(&notice);
                    while let Ok(notice) = notices.try_recv() {
                        self.apply_notice(&notice);
                    }
                }
                () = tokio::time::sleep(pause) => {}
            }
        }
        // The command also got the signal to end, so wait for it.
        if let Some(command) = self.command.take() {
            let _ = command.await;
        }
        Ok(())
    }

    fn apply_notice(&mut self, notice: &Notice) {
        let namespace = self.shared.client.config().namespace.clone().unwrap_or_default();
        let pause = EVENT_SPREAD.mul_f64(self.shared.runtime.entropy.random_below(1000) as f64 / 1000.0);
        self.refresh_early(pause, |query, origin| {
            let (Query::Read(path) | Query::List(path)) = query else { return false };
            match notice {
                Notice::Opened => origin.is_none_or(|origin| origin == Origin::Kv),
                Notice::Changed(secret) => secret
                    .affects(&[&namespace, path.trim_start_matches('/')].concat(), matches!(query, Query::List(_))),
                Notice::Heartbeat | Notice::Closed => false,
            }
        });
    }

    /// Makes the chosen data due after `pause`.
    fn refresh_early(&mut self, pause: Duration, is_chosen: impl Fn(&Query, Option<Origin>) -> bool) {
        let due = self.now() + pause;
        for (_, entry) in self.entries.iter_mut().filter(|(query, entry)| is_chosen(query, entry.origin)) {
            match entry.due {
                Duration::MAX => entry.is_outdated = true,
                _ => entry.due = entry.due.min(due),
            }
        }
    }

    /// Returns the time until the next action.
    fn time_until_due(&self) -> Duration {
        let now = self.now();
        // Requests that are overdue wait for the end of another request, not for a time.
        let steps = self.entries.values().map(|entry| entry.due).filter(|due| *due > now);
        let jobs = self.jobs.iter().filter(|job| job.waits.is_none()).filter_map(|job| Some(job.due?.1));
        steps.chain(jobs).min().map_or(BACKOFF[1], |due| due.saturating_sub(now)).min(BACKOFF[1])
    }

    /// Requests all data again, because the agent has a new token. Certificates and local data are kept.
    fn refetch_all(&mut self) {
        let now = self.now();
        self.in_flight = FuturesUnordered::new();
        self.entries.retain(|query, _| matches!(query, Query::Certificate(..) | Query::File(_) | Query::Plugin(..)));
        for entry in self.entries.values_mut().filter(|entry| entry.due == Duration::MAX) {
            entry.due = now;
        }
        for job in &mut self.jobs {
            job.waits = None;
            job.due = Some((now, now));
        }
    }

    /// Renders all templates that are due, and records which data they lack.
    async fn render_all(&mut self) -> TaskResult {
        let now = self.now();
        for at in 0..self.jobs.len() {
            let job = &self.jobs[at];
            if job.waits.is_some() || job.due.is_none_or(|(_, due)| due > now) {
                continue;
            }
            match self.render(at).await {
                Ok(None) => continue,
                Ok(Some(rendered)) => match self.write_output(at, rendered).await {
                    Ok(()) => {
                        let job = &mut self.jobs[at];
                        (job.due, job.failures, job.is_done) = (None, 0, true);
                    }
                    Err(reason) => {
                        self.handle_failure(&reason)?;
                        let job = &mut self.jobs[at];
                        job.due = Some((now, now + backoff(&self.shared, job.failures)));
                        job.failures += 1;
                    }
                },
                // The template is rendered again when its data changes.
                Err(reason) => {
                    self.jobs[at].due = None;
                    match self.jobs[at].error_fatal {
                        true => self.handle_failure(&reason)?,
                        false => tracing::error!("{reason}"),
                    }
                }
            }
        }
        self.publish_variables();
        if self.jobs.iter().all(|job| job.waits.is_none()) {
            let jobs = &self.jobs;
            self.entries.retain(|query, _| jobs.iter().any(|job| job.used.contains(query)));
        }
        Ok(())
    }

    async fn restore_destinations(&mut self) -> TaskResult {
        for at in 0..self.jobs.len() {
            let job = &mut self.jobs[at];
            if std::mem::take(&mut job.needs_comparison)
                && let Some(text) = job.written.clone()
                && let Err(reason) = self.write_destination(at, text, false).await
            {
                self.handle_failure(&reason)?;
            }
        }
        Ok(())
    }

    fn handle_failure(&self, reason: &str) -> TaskResult {
        if self.exits_on_failure {
            return Err(reason.to_string());
        }
        tracing::error!("{reason}");
        Ok(())
    }

    /// Renders a template with the available data. That happens on another thread, because a template may hash
    /// passwords or generate keys while the agent forwards requests.
    fn try_render(
        &self,
        job: &RenderJob,
    ) -> impl Future<Output = (BTreeSet<Query>, Result<RenderOutput, RenderError>)> + use<> {
        let is_open =
            |query: &Query| !matches!(query, Query::File(_)) || job.sandbox().is_none() || job.allowed.contains(query);
        let known = self.entries.iter().filter(|(query, _)| is_open(query));
        let known: BTreeMap<Query, Value> =
            known.filter_map(|(query, entry)| Some((query.clone(), entry.value.clone()?))).collect();
        let (template, seed, strict) = (Arc::clone(&job.template), job.seed, job.strict);
        let (runtime, environment) = (self.shared.runtime.clone(), Arc::clone(&self.shared.environment));
        let offload = runtime.offload.clone();
        let render = move || {
            let interfaces = || runtime.net.interfaces().map_err(|error| error.to_string());
            let context = RenderContext {
                known: &|query| known.get(query).cloned(),
                variable: &|name| environment.get(name).cloned(),
                now: runtime.clock.now(),
                strict,
            };
            template.render_on(&Host { entropy: &Entropy::seeded(seed), interfaces: &interfaces }, &context)
        };
        async move { offload.run(Pool::Compute, render).await }
    }

    /// Renders a template. Returns `None` if data is missing; the template then waits for that data.
    async fn render(&mut self, at: usize) -> Result<Option<RenderOutput>, String> {
        loop {
            let (used, result) = self.try_render(&self.jobs[at]).await;
            let job = &mut self.jobs[at];
            job.used = used;
            let missing = match result {
                Ok(rendered) => {
                    job.seed = self.shared.runtime.entropy.bytes();
                    return Ok(Some(rendered));
                }
                Err(RenderError::Failed(error)) => return Err(error.to_string()),
                Err(RenderError::Missing(query)) => query,
            };
            if let (Query::File(path), Some(sandbox)) = (&missing, job.sandbox())
                && !job.allowed.contains(&missing)
            {
                output::check_sandbox(&self.shared.runtime, sandbox, path).await?;
                job.allowed.insert(missing);
                continue;
            }
            let now = self.now();
            let new = || QueryState {
                value: None,
                fingerprint: Json::Null,
                next: RefreshAction::Fetch,
                due: now,
                failures: 0,
                origin: None,
                is_outdated: false,
            };
            self.entries.entry(missing.clone()).or_insert_with(new);
            self.jobs[at].waits = Some(missing);
            return Ok(None);
        }
    }

    async fn write_output(&mut self, at: usize, rendered: RenderOutput) -> TaskResult {
        let has_changed = output::write_extra_files(&self.shared.runtime, rendered.written).await?;
        match &self.jobs[at].target {
            Target::File(_) => self.write_destination(at, rendered.output.into(), has_changed).await?,
            Target::Variable(name) => {
                let text = String::from_utf8(rendered.output).ok().filter(|text| !text.contains('\0'));
                let text = text.ok_or_else(|| {
                    format!("env_template {name:?}: environment variables cannot contain binary data")
                })?;
                self.rendered_variables.insert(name.clone(), text);
            }
        }
        Ok(())
    }

    /// Queues the template's command if the destination or one of its further files has changed.
    async fn write_destination(&mut self, at: usize, text: Bytes, mut has_changed: bool) -> TaskResult {
        let Target::File(template) = &self.jobs[at].target else { return Ok(()) };
        if output::write(&self.shared.runtime, template, text.clone(), default_mode(&self.shared)?).await? {
            tracing::info!("wrote {}", template.destination.display());
            has_changed = true;
            self.write_receipts(&self.jobs[at], &template.destination).await;
        }
        // A command that several templates share runs once.
        if let Some(command) =
            template.command.as_ref().filter(|command| has_changed && !self.commands.contains(command))
        {
            self.commands.push_back(command.clone());
        }
        self.jobs[at].written = Some(text);
        Ok(())
    }

    fn write_receipts(&self, job: &RenderJob, destination: &Path) -> impl Future<Output = ()> + use<> {
        let receipts = job.used.iter().filter_map(|query| {
            let Query::Certificate(path, arguments) = query else { return None };
            Some((
                certificate::request_id(path, arguments),
                certificate::receipt(&self.entries.get(query)?.fingerprint),
            ))
        });
        let (receipts, runtime) = (serde_json::Map::from_iter(receipts), self.shared.runtime.clone());
        let (path, access) =
            (certificate::receipts_path(destination), FileAccess { default_mode: 0o644, ..FileAccess::default() });
        async move {
            if !receipts.is_empty()
                && let Err(error) =
                    files::write(&runtime, &path, Json::Object(receipts).to_string().into(), &access).await
            {
                tracing::warn!(%error, "could not write {}: the next start asks for a new certificate", path.display());
            }
        }
    }

    /// Sends the variables when all are rendered, and again after changes. Variables that change together are sent
    /// together.
    fn publish_variables(&self) {
        let is_ready = self.jobs.iter().all(|job| job.is_done && job.waits.is_none() && job.due.is_none());
        if self.rendered_variables.is_empty()
            || !is_ready
            || (!self.in_flight.is_empty() && self.variables.borrow().is_some())
        {
            return;
        }
        self.variables.send_if_modified(|known| {
            let has_changed = known.as_deref() != Some(&self.rendered_variables);
            if has_changed {
                *known = Some(Arc::new(self.rendered_variables.clone()));
            }
            has_changed
        });
    }

    /// Starts the next action for all data that is due.
    fn start_due_requests(&mut self, client: &Client) {
        let (now, times) = (self.now(), self.times);
        let room = self.requests.saturating_sub(self.in_flight.len());
        let due = self.entries.iter().filter(|(_, entry)| entry.due <= now).map(|(query, _)| query.clone());
        for query in due.take(room).collect::<Vec<Query>>() {
            let files = self.certificate_files(&query);
            let Some(entry) = self.entries.get_mut(&query) else { continue };
            entry.due = Duration::MAX;
            let (client, next) = (client.clone(), entry.next.clone());
            // Existing files are only used for the first answer after the agent's start.
            let files = if entry.value.is_none() { files } else { Vec::new() };
            self.in_flight.push(Box::pin(async move {
                let step = match &next {
                    RefreshAction::Renew(lease, length) => fetch::renew(&client, lease, *length, times)
                        .await
                        .map(|(next, after)| RefreshResult::Renewed(next, after)),
                    RefreshAction::Fetch => {
                        fetch::fetch(&client, &query, &files, times).await.map(RefreshResult::Fetched)
                    }
                };
                (query, step)
            }));
        }
    }

    /// Returns the files that are rendered from this certificate.
    fn certificate_files(&self, query: &Query) -> Vec<PathBuf> {
        let jobs = self.jobs.iter().filter(|job| matches!(query, Query::Certificate(..)) && job.used.contains(query));
        let files = jobs.filter_map(|job| match &job.target {
            Target::File(template) => Some(template.destination.clone()),
            Target::Variable(_) => None,
        });
        files.collect()
    }

    fn apply_refresh(&mut self, query: &Query, step: Result<RefreshResult, FetchError>) -> TaskResult {
        let now = self.now();
        // A random part of the time makes many agents that were started together spread their requests.
        let early = 1.0 - self.shared.runtime.entropy.random_below(50) as f64 / 1000.0;
        let Some(entry) = self.entries.get_mut(query) else { return Ok(()) };
        for job in self.jobs.iter_mut().filter(|job| job.used.contains(query)) {
            job.needs_comparison = true;
        }
        let is_outdated = std::mem::take(&mut entry.is_outdated);
        match step {
            Ok(RefreshResult::Renewed(next, after)) => {
                (entry.next, entry.due, entry.failures) = (next, now + after.mul_f64(early).max(SHORTEST), 0);
            }
            Ok(RefreshResult::Fetched(fetched)) => {
                let FetchedData { value, mark, next, after, origin } = fetched;
                let after = if after > self.times.every { after.mul_f64(early) } else { after };
                (entry.next, entry.due, entry.failures) = (next, now + after.max(SHORTEST), 0);
                entry.origin = Some(origin);
                if is_outdated && origin != Origin::Issued {
                    entry.due = now;
                }
                if entry.value.is_some() && entry.fingerprint == mark {
                    return Ok(());
                }
                (entry.value, entry.fingerprint) = (Some(value), mark);
                for job in self.jobs.iter_mut().filter(|job| job.used.contains(query)) {
                    job.waits = job.waits.take().filter(|waited| waited != query);
                    job.schedule_render(now);
                }
            }
            Err(trouble) => {
                if trouble.is_refused {
                    self.shared.report_token_refused();
                }
                // If the server refuses to renew a lease, the lease has ended or will end soon. So the secret is read
                // again.
                if trouble.is_final && matches!(entry.next, RefreshAction::Renew(..)) {
                    (entry.next, entry.due) = (RefreshAction::Fetch, now);
                    return Ok(());
                }
                let reason = format!("{query}: {}", trouble.reason);
                if entry.failures >= self.retries && self.exits_on_failure {
                    return Err(format!("{reason} (after {} attempts)", entry.failures + 1));
                }
                tracing::warn!("{reason}, will retry");
                entry.due = now + backoff(&self.shared, if is_outdated { 0 } else { entry.failures });
                entry.failures += 1;
            }
        }
        Ok(())
    }
}

/// The result of an action.
enum RefreshResult {
    Fetched(FetchedData),
    Renewed(RefreshAction, Duration),
}

/// Returns the pause after this number of failures. It is up to a quarter shorter by chance, so that agents that
/// failed in the same outage do not retry at the same time.
pub(super) fn backoff(shared: &AgentContext, failures: u32) -> Duration {
    let pause = BACKOFF[0].saturating_mul(2_u32.saturating_pow(failures)).min(BACKOFF[1]);
    pause.mul_f64(1.0 - shared.runtime.entropy.random_below(250) as f64 / 1000.0)
}

/// Waits for the end of the current command. Never returns if there is none.
async fn wait_for_command(command: &mut Option<BoxFuture<'static, Result<(), String>>>) -> Result<(), String> {
    match command {
        Some(command) => command.await,
        None => std::future::pending().await,
    }
}
