//! Writes `tracing` events as log lines to standard error and optionally to a file.
//!
//! Without this setup, as in simulations, events are dropped at almost no cost.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::{self, Write};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::subscriber::Interest;
use tracing::{Event, Metadata, Subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

use crate::runtime::{Clock, Runtime, UnixTime};
use crate::sync::{Mutex, RwLock};
use crate::telemetry::log_settings::{Level, Log, LogFormat};

use super::follow::{LogSubscribers, LogSubscription};
use super::log_file::{self, LogSink};
use super::metrics::Metrics;

/// The reason why the log could not be set up.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// The file could not be opened.
    #[error("log_file {}: {error}", path.display())]
    File { path: PathBuf, error: std::io::Error },
    /// The process already has another logger.
    #[error("logging is already set up in this process")]
    Twice,
}

impl Level {
    fn filter(self) -> LevelFilter {
        match self {
            Level::Error => LevelFilter::ERROR,
            Level::Warn => LevelFilter::WARN,
            Level::Info => LevelFilter::INFO,
            Level::Debug => LevelFilter::DEBUG,
            Level::Trace => LevelFilter::TRACE,
        }
    }

    /// Libraries log more than Holdfast's own code.
    fn library_filter(self) -> LevelFilter {
        match self {
            Level::Error => LevelFilter::ERROR,
            Level::Warn | Level::Info => LevelFilter::WARN,
            Level::Debug => LevelFilter::INFO,
            Level::Trace => LevelFilter::TRACE,
        }
    }

    fn from_byte(byte: u8) -> Level {
        [Level::Error, Level::Warn, Level::Info, Level::Debug, Level::Trace]
            .into_iter()
            .nth(byte.into())
            .unwrap_or(Level::Info)
    }
}

/// Changes the log while the server runs.
#[derive(Clone)]
pub struct LogHandle {
    levels: Arc<LogLevels>,
    sinks: Vec<LogSink>,
    followers: Arc<LogSubscribers>,
    recent: Arc<Mutex<RecentEvents>>,
}

/// Set once the log of the process is set up.
static OF_PROCESS: OnceLock<LogHandle> = OnceLock::new();

impl LogHandle {
    /// Returns `None` if the process has no log, as in a simulation.
    pub fn global() -> Option<LogHandle> {
        OF_PROCESS.get().cloned()
    }

    /// Changes the configured level, and removes all levels that were set at run time.
    pub fn set_level(&self, level: Level) {
        self.levels.configured.store(level as u8, Ordering::Relaxed);
        self.override_level(None, None);
    }

    /// Sets the level of a part, or of all parts if `part` is `None`. The level `None` restores the configured one.
    pub fn override_level(&self, part: Option<&str>, level: Option<Level>) {
        let configured = Level::from_byte(self.levels.configured.load(Ordering::Relaxed));
        let mut parts = self.levels.parts.write();
        match part {
            None => {
                parts.clear();
                self.levels.base.store(level.unwrap_or(configured) as u8, Ordering::Relaxed);
            }
            Some(part) => drop(parts.insert(part.to_string(), level.unwrap_or(configured))),
        }
        drop(parts);
        tracing::callsite::rebuild_interest_cache();
    }

    pub fn levels(&self) -> Vec<(&'static str, Level)> {
        PARTS.iter().map(|part| (*part, self.levels.level_for(part))).collect()
    }

    /// Follows the log from now on with the given level and format. Returns `None` if there are too many followers.
    pub fn follow(&self, level: Level, format: LogFormat) -> Option<LogSubscription> {
        self.followers.add(level, format)
    }

    /// Returns the latest lines of the server's own log that have at least this level.
    pub fn recent_lines(&self, level: Level, format: LogFormat) -> String {
        let recent = self.recent.lock();
        let shown = recent.events.iter().filter(|event| is_streamed_at(level, event.metadata));
        shown.map(|event| format_line(format, event.time, event.metadata, &event.fields)).collect()
    }

    /// Reopens the file at its path, after logrotate has moved it (SIGHUP).
    pub fn reopen(&self) {
        for sink in &self.sinks {
            sink.reopen();
        }
    }

    /// Waits until all lines so far have been written, at most for the time `deadline`.
    pub async fn flush(&self, deadline: Duration) {
        for sink in &self.sinks {
            let _ = tokio::time::timeout(deadline, sink.flush()).await;
        }
    }
}

/// Sets up the log of the whole process. Call it once, before anything else, and never in a simulation.
///
/// # Errors
/// If the file cannot be opened, or the log was set up before.
pub async fn init(options: &Log, runtime: &Runtime, metrics: &Metrics) -> Result<LogHandle, LogError> {
    let (layer, handle) = start(options, runtime, metrics, true).await?;
    let subscriber = tracing_subscriber::registry().with(layer);
    tracing::subscriber::set_global_default(subscriber).map_err(|_| LogError::Twice)?;
    let _ = OF_PROCESS.set(handle.clone());
    Ok(handle)
}

/// Returns the layer and its handle; the caller installs the layer.
///
/// # Errors
/// If the file cannot be opened.
pub async fn start(
    options: &Log,
    runtime: &Runtime,
    metrics: &Metrics,
    standard_error: bool,
) -> Result<(LogLayer, LogHandle), LogError> {
    let mut sinks = Vec::new();
    if standard_error {
        sinks.push(log_file::standard_error(runtime, metrics));
    }
    if let Some(path) = &options.file {
        let sink = log_file::file(path, options, runtime, metrics).await;
        sinks.push(sink.map_err(|error| LogError::File { path: path.clone(), error })?);
    }
    let levels = Arc::new(LogLevels::new(options.level));
    let followers = Arc::<LogSubscribers>::default();
    let recent = Arc::<Mutex<RecentEvents>>::default();
    let handle = LogHandle {
        levels: Arc::clone(&levels),
        sinks: sinks.clone(),
        followers: Arc::clone(&followers),
        recent: Arc::clone(&recent),
    };
    Ok((LogLayer { levels, format: options.format, clock: runtime.clock.clone(), sinks, followers, recent }, handle))
}

/// Parts of the server whose level can be set separately, and the library that logs most.
const PARTS: [&str; 9] = ["barrier", "config", "core", "http", "openraft", "raft", "seal", "server", "storage"];

/// The names of modules in the log. Operators set levels and filter lines by these names, so a module that moves needs
/// a row here. The longest path that contains a module applies. A module without a row logs its path within its crate.
const LOG_NAMES: &[(&str, &str)] = &[
    ("holdfast_backend", "backend"),
    ("holdfast_backend::logical", "logical"),
    ("holdfast_backend::policy", "policy"),
    ("holdfast_backend::rotation", "engines::rotation"),
    ("holdfast_backend::rotation::root_key", "backend::root_key"),
    ("holdfast_backend::token", "token"),
    ("holdfast_backup", "core::snapshots"),
    ("holdfast_backup::api", "api::sys"),
    ("holdfast_backup::receive", "core::snapshots::restore"),
    ("holdfast_backup::restore", "core::restore"),
    ("holdfast_events", "core::events"),
    ("holdfast_plugins", "core::plugins"),
    ("holdfast_reports", "core::reports"),
    ("holdfast_config", "config"),
    ("holdfast_config::template", "template"),
    ("holdfast_core", "core"),
    ("holdfast_core::api", "api"),
    ("holdfast_core::request::audit_devices", "core::request::audit"),
    ("holdfast_core::request::pipeline", "api::pipeline"),
    ("holdfast_engines", "engines"),
    ("holdfast_http", "http"),
    ("holdfast_kv", "engines"),
    ("holdfast_logins", "auth"),
    ("holdfast_migration", "migration"),
    ("holdfast_node", "node"),
    ("holdfast_node::audit", "audit"),
    ("holdfast_node::discovery", "discovery"),
    ("holdfast_node::identity", "identity"),
    ("holdfast_node::identity::cache", "core::identity"),
    ("holdfast_node::identity::resolve", "core::identity::resolve"),
    ("holdfast_node::lease", "lease"),
    ("holdfast_node::mounts", "mounts"),
    ("holdfast_node::object_store", "objects"),
    ("holdfast_node::record_writer", "record_writer"),
    ("holdfast_node::replication", "replication"),
    ("holdfast_node::seal", "seal"),
    ("holdfast_node::state", "state"),
    ("holdfast_node::token_store", "token_store"),
    ("holdfast_node::unseal", "node::seal"),
    ("holdfast_node::unseal::shares", "node::seal::unseal"),
    ("holdfast_outbound", "outbound"),
    ("holdfast_outbound::aws", "aws"),
    ("holdfast_outbound::cloud", "cloud"),
    ("holdfast_raft", "raft"),
    ("holdfast_raft::barrier", "barrier"),
    ("holdfast_raft::barrier::storage_txn", "storage::txn"),
];

/// Crates of the tools for tests. Their lines keep the crate's name, because they belong to no part of the server.
const TOOL_CRATES: [&str; 3] = ["holdfast_chaos", "holdfast_load", "holdfast_sim"];

/// Returns the name of a target in the log, as a start and a rest that follows it directly.
fn split_log_name(target: &str) -> (&str, &str) {
    let rows = LOG_NAMES.iter().filter_map(|(path, name)| {
        let rest = target.strip_prefix(path)?;
        (rest.is_empty() || rest.starts_with("::")).then_some((*name, rest))
    });
    let is_of_server = |name: &str| name == "holdfast" || name.starts_with("holdfast_") && !TOOL_CRATES.contains(&name);
    rows.min_by_key(|(_, rest)| rest.len()).unwrap_or_else(|| match target.split_once("::") {
        Some((crate_name, module)) if is_of_server(crate_name) => (module, ""),
        _ => (target, ""),
    })
}

/// Returns the part to which a target belongs.
fn subsystem_of_target(target: &str) -> &str {
    let (start, _) = split_log_name(target);
    start.split("::").next().unwrap_or(start)
}

struct LogLevels {
    configured: AtomicU8,
    base: AtomicU8,
    parts: RwLock<BTreeMap<String, Level>>,
}

impl LogLevels {
    fn new(level: Level) -> LogLevels {
        let level = level as u8;
        LogLevels { configured: AtomicU8::new(level), base: AtomicU8::new(level), parts: RwLock::default() }
    }

    fn base(&self) -> Level {
        Level::from_byte(self.base.load(Ordering::Relaxed))
    }

    fn level_for(&self, part: &str) -> Level {
        let parts = self.parts.read();
        parts.get(part).copied().unwrap_or_else(|| self.base())
    }

    /// Returns the most detailed level of all parts.
    fn most_verbose(&self) -> Level {
        let parts = self.parts.read();
        parts.values().copied().fold(self.base(), Level::max)
    }
}

/// Converts events to lines and passes them to the writers, without waiting.
pub struct LogLayer {
    levels: Arc<LogLevels>,
    format: LogFormat,
    clock: Clock,
    sinks: Vec<LogSink>,
    followers: Arc<LogSubscribers>,
    recent: Arc<Mutex<RecentEvents>>,
}

impl LogLayer {
    /// Returns whether the server's own log contains the event.
    fn is_logged(&self, metadata: &Metadata<'_>) -> bool {
        is_enabled_at(self.levels.level_for(subsystem_of_target(metadata.target())), metadata)
    }

    fn is_logged_or_streamed(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event()
            && (self.is_logged(metadata)
                || !self.followers.buffers_matching(|level| is_streamed_at(level, metadata)).is_empty())
    }
}

/// Returns whether a log of this level contains the event.
fn is_enabled_at(level: Level, metadata: &Metadata<'_>) -> bool {
    let filter = match crate_name(metadata) {
        // openraft warns about each attempt to reach a node that is down, many times a second.
        "openraft" if level < Level::Debug => LevelFilter::ERROR,
        // AWS's crates log requests, answers and the output of programs, which contain keys. Our own lines have their errors.
        name if name.starts_with("aws_") => LevelFilter::OFF,
        name if LIBRARIES.contains(&name) => level.library_filter(),
        _ => level.filter(),
    };
    *metadata.level() <= filter
}

/// Like [`is_enabled_at`], for a client that follows the log. Sending log lines to it causes trace events of libraries, which
/// must not cause further lines.
fn is_streamed_at(level: Level, metadata: &Metadata<'_>) -> bool {
    match LIBRARIES.contains(&crate_name(metadata)) {
        true => is_enabled_at(level.min(Level::Debug), metadata),
        false => is_enabled_at(level, metadata),
    }
}

fn crate_name<'a>(metadata: &Metadata<'a>) -> &'a str {
    metadata.target().split("::").next().unwrap_or("")
}

impl<S: Subscriber> Layer<S> for LogLayer {
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        if self.is_logged_or_streamed(metadata) { Interest::always() } else { Interest::never() }
    }

    fn enabled(&self, metadata: &Metadata<'_>, _: Context<'_, S>) -> bool {
        self.is_logged_or_streamed(metadata)
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        let followed = self.followers.buffers_matching(|_| true).iter().map(|follower| follower.level).max();
        Some(followed.map_or(self.levels.most_verbose(), |level| level.max(self.levels.most_verbose())).filter())
    }

    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut fields = EventFields::default();
        event.record(&mut fields);
        let (now, metadata) = (self.clock.now(), event.metadata());
        for follower in self.followers.buffers_matching(|level| is_streamed_at(level, metadata)) {
            follower.push_line(&format_line(follower.format, now, metadata, &fields));
        }
        if self.is_logged(metadata) {
            let line = format_line(self.format, now, metadata, &fields);
            self.sinks.iter().for_each(|sink| sink.push_line(&line));
            let event = RecentEvent { time: now, metadata, fields, bytes: line.len() };
            self.recent.lock().push(event);
        }
    }
}

/// Maximum size of the lines in [`RecentEvents`], in bytes.
const RECENT_BYTES_MAX: usize = 128 << 10;

/// The end of the log, for an operator who asks for it after a problem has begun.
#[derive(Default)]
struct RecentEvents {
    events: VecDeque<RecentEvent>,
    bytes: usize,
}

struct RecentEvent {
    time: UnixTime,
    metadata: &'static Metadata<'static>,
    fields: EventFields,
    bytes: usize,
}

impl RecentEvents {
    fn push(&mut self, event: RecentEvent) {
        self.bytes += event.bytes;
        self.events.push_back(event);
        while self.bytes > RECENT_BYTES_MAX
            && let Some(oldest) = self.events.pop_front()
        {
            self.bytes -= oldest.bytes;
        }
    }
}

#[derive(Default)]
struct EventFields {
    message: String,
    others: Vec<(&'static str, String)>,
}

impl Visit for EventFields {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.add_field(field, value.to_string());
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.add_field(field, format!("{value:?}"));
    }
}

impl EventFields {
    fn add_field(&mut self, field: &Field, value: String) {
        let value = redact_tokens(value);
        match field.name() {
            "message" => self.message = value,
            name => self.others.push((name, value)),
        }
    }
}

fn format_line(format: LogFormat, now: UnixTime, metadata: &Metadata<'_>, fields: &EventFields) -> String {
    let module = module_name(metadata.target());
    match format {
        LogFormat::Standard => format_standard_line(now, metadata.level(), &module, fields),
        LogFormat::Json => format_json_line(now, metadata.level(), &module, fields),
    }
}

fn format_standard_line(now: UnixTime, level: &tracing::Level, module: &str, fields: &EventFields) -> String {
    let mut line = format!("{} {:<7} {module}: ", format_time(now, "%Y-%m-%dT%H:%M:%S%.3fZ"), format!("[{level}]"));
    write_escaped(&mut line, &fields.message);
    for (index, (name, value)) in fields.others.iter().enumerate() {
        line.push_str(if index == 0 { ": " } else { " " });
        let _ = write!(line, "{name}=");
        if value.is_empty() || value.contains([' ', '"', '=']) {
            line.push('"');
            write_escaped(&mut line, &value.replace('"', "\\\""));
            line.push('"');
        } else {
            write_escaped(&mut line, value);
        }
    }
    line.push('\n');
    line
}

fn format_json_line(now: UnixTime, level: &tracing::Level, module: &str, fields: &EventFields) -> String {
    let text = |text: &str| serde_json::Value::from(text).to_string();
    let mut line = format!(
        "{{\"@level\":\"{}\",\"@message\":{},\"@module\":{},\"@timestamp\":\"{}\"",
        level.as_str().to_ascii_lowercase(),
        text(&fields.message),
        text(module),
        format_time(now, "%Y-%m-%dT%H:%M:%S%.6fZ"),
    );
    for (name, value) in &fields.others {
        let _ = write!(line, ",{}:{}", text(name), text(value));
    }
    line.push_str("}\n");
    line
}

/// Converts `holdfast::core::seal` to `core.seal`.
fn module_name(target: &str) -> String {
    let (start, rest) = split_log_name(target);
    [start, rest].concat().replace("::", ".")
}

fn format_time(now: UnixTime, format: &str) -> String {
    match jiff::Timestamp::from_nanosecond(i128::from(now.0)) {
        Ok(time) => time.strftime(format).to_string(),
        Err(_) => "0001-01-01T00:00:00.000Z".to_string(),
    }
}

/// Escapes newlines and other control characters, which clients can put into a path.
fn write_escaped(line: &mut String, text: &str) {
    for c in text.chars() {
        match c {
            '\n' => line.push_str("\\n"),
            c if c.is_control() => drop(write!(line, "\\u{{{:x}}}", u32::from(c))),
            c => line.push(c),
        }
    }
}

/// Removes tokens from a text for others, such as a log line or a path. No code should put a token there; if it happens
/// anyway, the token's prefix or its place in a path reveals it.
pub fn redact_tokens(text: String) -> String {
    let mut from = 0;
    let mut text = redact_token_in_path(text);
    while let Some(found) = text[from..].find("hv") {
        let start = from + found;
        from = start + 2;
        let rest = &text[start..];
        if !TOKEN_PREFIXES.iter().any(|prefix| rest.starts_with(prefix)) {
            continue;
        }
        let body =
            rest[4..].find(|c: char| !c.is_ascii_alphanumeric() && c != '_' && c != '-').unwrap_or(rest.len() - 4);
        if body >= 16 {
            text.replace_range(start + 4..start + 4 + body, "[redacted]");
        }
    }
    text
}

/// Hides the end of a path of [`IN_PATH`], also within a longer text. A token with a chosen id has no known prefix.
pub fn redact_token_in_path(mut text: String) -> String {
    let Some(begin) = text.find("auth/token/") else { return text };
    let Some(family) = IN_PATH.iter().find(|family| text[begin..].starts_with(**family)) else { return text };
    let from = begin + family.len();
    // The id in a text that is only a path may contain any character.
    let length = text[from..].find(": ").filter(|_| begin > 0).unwrap_or(text.len() - from);
    if length > 0 {
        text.replace_range(from..from + length, "[hidden]");
    }
    text
}

/// Paths that end with a token or an accessor. `api::token` has a test that no endpoint is missing here.
pub const IN_PATH: [&str; 7] = [
    "auth/token/lookup/",
    "auth/token/lookup-accessor/",
    "auth/token/renew/",
    "auth/token/renew-accessor/",
    "auth/token/revoke/",
    "auth/token/revoke-accessor/",
    "auth/token/revoke-orphan/",
];

const TOKEN_PREFIXES: [&str; 3] = ["hvs.", "hvb.", "hvr."];

/// Crates whose events are filtered more strictly.
const LIBRARIES: [&str; 11] =
    ["h2", "hyper", "hyper_util", "mio", "openraft", "rustls", "tokio", "tokio_rustls", "tokio_util", "tower", "want"];

#[cfg(test)]
#[path = "log_tests.rs"]
mod tests;
