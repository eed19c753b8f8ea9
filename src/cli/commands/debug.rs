//! `debug`: collects diagnostic data of a server over some time in one archive, for support. The archive contains no
//! secrets: the endpoints return none, and everything that looks like a token is removed.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use serde_json::{Map, Value, json};

use super::{exact_args, incident};
use crate::cli::context::Context;
use crate::cli::{EXIT_LOCAL, EXIT_SERVER, Failure, Outcome, output};
use crate::client::{ApiRequest, Client, ClientError};
use holdfast_base::runtime::disk::FileOptions;

#[derive(Debug, clap::Args)]
pub struct Debug {
    /// Write a directory instead of a compressed archive: -compress=false.
    #[arg(long, value_name = "bool", value_parser = crate::cli::args::parse_boolean, num_args = 0..=1, default_missing_value = "true")]
    compress: Option<bool>,
    /// Configuration file or directory of the server, read instead of asking the server. Works without a quorum.
    #[arg(long, value_name = "string")]
    config: Vec<PathBuf>,
    /// Log file of the server, read instead of asking the server. Works without a quorum.
    #[arg(long, value_name = "string")]
    log_file: Option<PathBuf>,
    /// Time for which data is collected.
    #[arg(long, value_name = "duration", value_parser = crate::cli::args::parse_duration, default_value = "2m")]
    duration: Duration,
    /// Interval for everything except metrics.
    #[arg(long, value_name = "duration", value_parser = crate::cli::args::parse_duration, default_value = "30s")]
    interval: Duration,
    /// Interval for metrics.
    #[arg(long, value_name = "duration", value_parser = crate::cli::args::parse_duration, default_value = "10s")]
    metrics_interval: Duration,
    /// Format of log lines: standard or json.
    #[arg(long, value_name = "string", default_value = "standard")]
    log_format: String,
    /// File or directory to write.
    #[arg(long, value_name = "string")]
    output: Option<PathBuf>,
    /// Data to collect: config, host, journal, log, metrics, pprof, replication-status or server-status. May be given several
    /// times; the default is all.
    #[arg(long, value_name = "string")]
    target: Vec<String>,
    #[arg(hide = true)]
    args: Vec<String>,
}

/// A target, its file, and the requests whose answers are written there.
type Target = (&'static str, &'static str, &'static [(&'static str, &'static str)]);

const TARGETS: &[Target] = &[
    (CONFIG.0, CONFIG.1, &[("config", "sys/config/state/sanitized")]),
    ("host", "host_info.json", &[("host", "sys/host-info")]),
    ("metrics", "metrics.json", &[("metrics", "sys/metrics")]),
    ("replication-status", "replication_status.json", &[("replication", "sys/replication/status")]),
    (
        "server-status",
        "server_status.json",
        &[
            ("health", "sys/health"),
            ("seal", "sys/seal-status"),
            ("leader", "sys/leader"),
            ("nodes", "sys/ha-status"),
            ("raft", "sys/storage/raft/configuration"),
        ],
    ),
];

/// The configuration's target and file.
const CONFIG: (&str, &str) = ("config", "config.json");

/// The log's target and file.
const LOG: (&str, &str) = ("log", "vault.log");

/// Target and file of the nodes' journals.
const JOURNAL: (&str, &str) = ("journal", "incident.jsonl.gz");

/// Target and file of the CPU profile.
const PROFILE: (&str, &str) = ("pprof", "profile.prof");

/// Maximum duration of the profile: the client waits until it is complete.
const PROFILE_MAX: Duration = Duration::from_secs(30);

/// Maximum size of the collected log in bytes. The start of a stream is kept, and the end of a file.
const LOG_BYTES_MAX: usize = 64 << 20;

pub async fn run(context: &Context, mut debug: Debug) -> Outcome {
    exact_args::<0>(std::mem::take(&mut debug.args))?;
    let known = || TARGETS.iter().map(|(name, ..)| *name).chain([JOURNAL.0, LOG.0, PROFILE.0]);
    let asked = crate::cli::args::list_entries(&debug.target);
    if let Some(unknown) = asked.iter().find(|name| !known().any(|known| known == name.as_str())) {
        let names: Vec<&str> = known().collect();
        return Err(Failure::local(format!("{unknown:?} is not a target: expected {}", names.join(", "))));
    }
    let is_local =
        |name: &str| name == CONFIG.0 && !debug.config.is_empty() || name == LOG.0 && debug.log_file.is_some();
    let wanted = |name: &str| !is_local(name) && (asked.is_empty() || asked.iter().any(|asked| *asked == name));
    let started = context.runtime.clock.now();
    let stamp = started.rfc3339().split('.').next().unwrap_or_default().trim_end_matches('Z').replace(':', "-");
    let name = format!("{}-debug-{stamp}Z", context.brand.program);
    let client = context.client().await?;
    output::print_error(&format!(
        "Collecting data from {} for {}",
        client.config().address,
        holdfast_base::duration::format_like_go(debug.duration)
    ));
    let mut bundle = Bundle::default();
    let mut data_dir = None;
    if !debug.config.is_empty() {
        let config = read_config(context, &debug.config).await?;
        data_dir.clone_from(&config.storage.path);
        let config = crate::server::sanitized::to_json(&config);
        bundle.samples.insert(CONFIG.1, vec![json!({ "timestamp": started.rfc3339(), "config": { "data": config } })]);
    }
    let mut log = Vec::new();
    if let Some(path) = &debug.log_file {
        let end = read_log_end(context, path).await;
        log = end.map_err(|error| Failure::local(format!("-log-file: {}: {error}", path.display())))?.to_vec();
    }
    let looks = async {
        let profile =
            async { if wanted(PROFILE.0) { take_profile(&client, debug.duration).await } else { Ok(Bytes::new()) } };
        tokio::join!(collect(context, &client, &mut bundle, &wanted, &debug), profile).1
    };
    let request = ApiRequest::get("sys/monitor")
        .query("log_level", "debug")
        .query("log_format", debug.log_format.clone())
        .query("recent", "true");
    let (mut log_error, mut profile) = (None, Ok(Bytes::new()));
    tokio::select! {
        biased;
        taken = looks => profile = taken,
        // Writes what was collected until then.
        _ = tokio::signal::ctrl_c() => {}
        () = async {
            if wanted(LOG.0) {
                let take = |part: &[u8]| {
                    log.extend_from_slice(part);
                    log.len() < LOG_BYTES_MAX
                };
                log_error = client.follow(request, take).await.err();
            }
            std::future::pending::<()>().await;
        } => {}
    }
    bundle.has_outage |= log_error.as_ref().is_some_and(|error| !is_refusal(error));
    let log_error = log_error.map(|error| error.to_string());
    // A node without a quorum may take longer for its refusal than the command runs.
    let is_silent = wanted(LOG.0) && log.is_empty();
    if let Some(error) = log_error.or_else(|| is_silent.then(|| "the server sent no log lines".to_string())) {
        bundle.errors.push(json!({ "target": LOG.0, "error": error }));
    }
    let profile = profile.unwrap_or_else(|error| {
        bundle.errors.push(json!({ "target": PROFILE.0, "error": error }));
        Bytes::new()
    });
    let journals = match wanted(JOURNAL.0) {
        true => tokio::select! {
            biased;
            journals = collect_journals(context, &client, data_dir, &mut bundle) => journals,
            _ = tokio::signal::ctrl_c() => None,
        },
        false => None,
    };
    let mut files = bundle.to_files(&client, &debug, started.rfc3339(), context.runtime.clock.now().rfc3339());
    if !log.is_empty() {
        files.insert(LOG.1.to_string(), String::from_utf8_lossy(&log).into_owned());
    }
    for text in files.values_mut() {
        *text = incident::without_credentials(text);
    }
    let mut files: BTreeMap<String, Bytes> = files.into_iter().map(|(name, text)| (name, text.into())).collect();
    if !profile.is_empty() {
        files.insert(PROFILE.1.to_string(), profile);
    }
    files.extend(journals.map(|bytes| (JOURNAL.1.to_string(), bytes)));
    let written = write_bundle(context, &debug, &name, files).await;
    let path = written
        .map_err(|error| Failure::local(format!("Error writing the bundle: {error}")).with_exit_code(EXIT_LOCAL))?;
    for error in &bundle.errors {
        let [target, reason] = ["target", "error"].map(|field| error[field].as_str().unwrap_or_default());
        let reason = incident::without_credentials(reason).split_whitespace().collect::<Vec<_>>().join(" ");
        output::print_error(&format!("WARNING! Could not collect {target}: {reason}"));
    }
    let verdict = if bundle.errors.is_empty() { "Success!" } else { "Incomplete!" };
    output::print_line(&format!("{verdict} Bundle written to: {}", path.display()));
    if bundle.has_outage && (wanted(CONFIG.0) || wanted(LOG.0) || wanted(JOURNAL.0) && debug.config.is_empty()) {
        output::print_error("On the server's machine, -config and -log-file read these parts from its files.");
    }
    Ok(if bundle.has_outage { EXIT_SERVER } else { 0 })
}

fn is_refusal(error: &ClientError) -> bool {
    matches!(error, ClientError::Api(error) if error.response.status.is_client_error())
}

/// Returns the bundle of `operator incident`. If the server does not deliver it, reads the journal in `data_dir`.
async fn collect_journals(
    context: &Context,
    client: &Client,
    data_dir: Option<PathBuf>,
    bundle: &mut Bundle,
) -> Option<Bytes> {
    let collected = match (incident::collect_from_cluster(context, client).await, data_dir) {
        (Ok(collected), _) => collected,
        (Err(_), Some(data_dir)) => incident::collect_from_directories(context, &[data_dir]).await,
        (Err(error), None) => {
            bundle.has_outage |= !is_refusal(&error);
            bundle.errors.push(json!({ "target": JOURNAL.0, "error": error.to_string() }));
            return None;
        }
    };
    for missing in &collected.missing {
        bundle.errors.push(json!({ "target": JOURNAL.0, "error": format!("{}: {}", missing.source, missing.reason) }));
    }
    (!collected.journals.is_empty()).then(|| collected.encode().into())
}

async fn read_config(context: &Context, files: &[PathBuf]) -> Result<holdfast_config::Config, Failure> {
    let (runtime, environment) = (&context.runtime, crate::server::environment_variables());
    let interfaces = runtime.net.interfaces().unwrap_or_default();
    let config = holdfast_config::load_unsupervised(&runtime.disk, files, &environment, &interfaces).await;
    config.map_err(|error| Failure::local(format!("-config: {error}")))
}

async fn read_log_end(context: &Context, path: &Path) -> std::io::Result<Bytes> {
    let file = context.runtime.disk.open(path, FileOptions::READ).await?;
    let size = file.size().await?;
    if size == 0 {
        return Err(std::io::Error::other("it is empty, or not a regular file"));
    }
    let length = usize::try_from(size).unwrap_or(usize::MAX).min(LOG_BYTES_MAX);
    file.read_at(size - length as u64, length).await
}

/// Requests a CPU profile. It contains the names of functions and how often they ran, and no data.
async fn take_profile(client: &Client, duration: Duration) -> Result<Bytes, String> {
    let seconds = duration.min(PROFILE_MAX).as_secs().max(1);
    let request = ApiRequest::get("sys/pprof/profile").query("seconds", seconds.to_string());
    match client.send_any(request).await {
        Ok(answer) if answer.status.is_success() => Ok(answer.raw),
        Ok(answer) => Err(answer.status.to_string()),
        Err(error) => Err(error.to_string()),
    }
}

/// The collected data by file, and errors.
#[derive(Default)]
struct Bundle {
    samples: BTreeMap<&'static str, Vec<Value>>,
    errors: Vec<Value>,
    /// Whether the server failed to deliver a part. A part that the token may not read does not count.
    has_outage: bool,
}

async fn collect(
    context: &Context,
    client: &Client,
    bundle: &mut Bundle,
    wanted: &impl Fn(&str) -> bool,
    debug: &Debug,
) {
    let client = client.with(|config| config.wrap_ttl = None);
    let end = tokio::time::Instant::now() + debug.duration;
    let pause = |name: &str| if name == "metrics" { debug.metrics_interval } else { debug.interval }.max(SHORTEST);
    let mut due: Vec<(tokio::time::Instant, &Target)> =
        TARGETS.iter().filter(|(name, ..)| wanted(name)).map(|target| (tokio::time::Instant::now(), target)).collect();
    loop {
        due.sort_by_key(|(at, _)| *at);
        let Some((at, target)) = due.first_mut() else { return tokio::time::sleep_until(end).await };
        let (name, file, questions) = **target;
        if *at > end {
            return tokio::time::sleep_until(end).await;
        }
        tokio::time::sleep_until(*at).await;
        *at += pause(name);
        let mut seen = Map::new();
        seen.insert("timestamp".to_string(), context.runtime.clock.now().rfc3339().into());
        for (key, path) in questions {
            let mut request = ApiRequest::get(*path);
            if name == "metrics" {
                request = request.query("format", "json");
            }
            // A sealed or standby node answers with another status; such answers are useful too.
            match client.send_any(request).await {
                Ok(answer) if answer.status.is_success() || path.ends_with("health") => {
                    drop(seen.insert((*key).to_string(), answer.parse().unwrap_or_default()));
                }
                Ok(answer) => {
                    bundle.has_outage |= answer.status.is_server_error();
                    let body: Value = answer.parse().unwrap_or_default();
                    let reason = body["errors"][0].as_str().map(|text| format!(": {text}")).unwrap_or_default();
                    bundle.add_error(name, path, &format!("{}{reason}", answer.status));
                }
                Err(error) => {
                    bundle.has_outage = true;
                    bundle.add_error(name, path, &error.to_string());
                }
            }
        }
        bundle.samples.entry(file).or_default().push(Value::Object(seen));
    }
}

impl Bundle {
    fn add_error(&mut self, target: &str, path: &str, error: &str) {
        let error = json!({ "target": target, "path": path, "error": error });
        if !self.errors.contains(&error) {
            self.errors.push(error);
        }
    }

    fn to_files(&self, client: &Client, debug: &Debug, from: String, to: String) -> BTreeMap<String, String> {
        let names: Vec<&str> = self.samples.keys().copied().collect();
        let index = json!({
            "version": 1,
            "vault_address": client.config().address,
            "client_version": holdfast_base::VERSION,
            "timestamp": from,
            "end": to,
            "duration_seconds": debug.duration.as_secs(),
            "interval_seconds": debug.interval.as_secs(),
            "metrics_interval_seconds": debug.metrics_interval.as_secs(),
            "output": names,
            "errors": self.errors,
        });
        let mut files = BTreeMap::from([("index.json".to_string(), format!("{index:#}\n"))]);
        files.extend(self.samples.iter().map(|(name, seen)| {
            let seen = Value::Array(seen.clone());
            ((*name).to_string(), format!("{seen:#}\n"))
        }));
        files
    }
}

async fn write_bundle(
    context: &Context,
    debug: &Debug,
    name: &str,
    files: BTreeMap<String, Bytes>,
) -> std::io::Result<PathBuf> {
    let disk = &context.runtime.disk;
    if debug.compress == Some(false) {
        let directory = debug.output.clone().unwrap_or_else(|| PathBuf::from(name));
        disk.create_dir_all(&directory).await?;
        for (file, bytes) in files {
            disk.replace(&directory.join(file), bytes).await?;
        }
        return Ok(directory);
    }
    let path = match &debug.output {
        Some(path) if path.to_string_lossy().ends_with(".gz") => path.clone(),
        Some(path) => PathBuf::from(format!("{}.tar.gz", path.display())),
        None => PathBuf::from(format!("{name}.tar.gz")),
    };
    let seconds = u64::try_from(context.runtime.clock.now().seconds()).unwrap_or(0);
    disk.replace(&path, build_archive(name, &files, seconds)?.into()).await?;
    Ok(path)
}

fn build_archive(name: &str, files: &BTreeMap<String, Bytes>, seconds: u64) -> std::io::Result<Vec<u8>> {
    let mut archive = tar::Builder::new(flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default()));
    for (file, bytes) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(bytes.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(seconds);
        archive.append_data(&mut header, format!("{name}/{file}"), &bytes[..])?;
    }
    archive.into_inner()?.finish()
}

/// Minimum interval. A shorter one would put load on the server.
const SHORTEST: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    #[test]
    fn an_archive_contains_all_files_and_no_tokens() {
        let token = holdfast_backend::token::id::new_service_id(&holdfast_base::runtime::Runtime::real().entropy);
        let text = incident::without_credentials(&format!(
            "{{\"a\": \"{token}\", \"b\": \"s.3jnbMAKl1i4YS3QoKdbHzGXq\", \"c\": \"sys.x\"}}"
        ));
        assert_eq!(text, r#"{"a": "[redacted]", "b": "[redacted]", "c": "sys.x"}"#);
        let files = BTreeMap::from([("index.json".to_string(), text.clone().into())]);
        let packed = build_archive("d", &files, 1).unwrap();
        let mut archive = tar::Archive::new(flate2::read::GzDecoder::new(packed.as_slice()));
        let mut file = archive.entries().unwrap().next().unwrap().unwrap();
        assert_eq!(file.path().unwrap().to_str(), Some("d/index.json"));
        let mut back = String::new();
        file.read_to_string(&mut back).unwrap();
        assert_eq!(back, text);
    }
}
