//! `operator raft snapshot load` and `unload`: a snapshot beside the live data.

use std::path::Path;
use std::time::Duration;

use serde_json::{Map, Value, json};

use super::exact_args_alt_message;
use super::snapshot::{open, upload_file};
use crate::cli::context::{Context, to_failure};
use crate::cli::progress::{self, Progress};
use crate::cli::{Failure, Outcome, output};
use crate::client::{Address, ApiRequest, ApiResponse, ApiSecret, Client};
use holdfast_base::runtime::disk::FileOptions;

pub(in crate::cli) const PATH: &str = "sys/storage/raft/snapshot-load";

const HISTORY_LOAD: &str = "sys/storage/raft/history/load";

/// Pause between two reads of the status.
pub(super) const POLL_PAUSE: Duration = Duration::from_millis(250);

#[derive(Debug, clap::Args)]
pub(crate) struct Load {
    /// Load from the folder or bucket of this schedule, with -time or -url.
    #[arg(long, value_name = "string")]
    schedule: Option<String>,
    /// Load the data as of this time (RFC 3339, or "latest") from the schedule's log archive.
    #[arg(long, value_name = "string")]
    time: Option<String>,
    /// Timeline of the log archive, if several contain the time.
    #[arg(long, value_name = "string")]
    timeline: Option<String>,
    /// Load this snapshot of the schedule.
    #[arg(long, value_name = "string")]
    url: Option<String>,
    /// Also accept the snapshot of a clone or a rehearsal.
    #[arg(long)]
    force: bool,
    #[arg(value_name = "[<file>]")]
    args: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Unload {
    /// Also cancel the recovery of a mount.
    #[arg(long)]
    force: bool,
    #[arg(value_name = "<snapshot_id>")]
    args: Vec<String>,
}

pub(super) async fn load(context: &Context, load: Load) -> Outcome {
    let given = [("time", load.time), ("timeline", load.timeline), ("url", load.url)];
    let fields: Map<String, Value> =
        given.into_iter().filter_map(|(name, value)| Some((name.to_string(), Value::from(value?)))).collect();
    let failed = |failure: Failure| failure.context("Error loading the snapshot");
    let client = context.client().await?.with(|config| config.wrap_ttl = None);
    let response = match (load.schedule, &load.args[..]) {
        (None, [file]) if fields.is_empty() => upload(context, &client, file, load.force).await?,
        (Some(name), []) if !fields.is_empty() => {
            let path = format!("sys/storage/raft/snapshot-auto/snapshot-load/{name}");
            context.send(&client, with_force(ApiRequest::post(path, fields.into()), load.force)).await
        }
        _ => return Err(Failure::local("Give either a file, or -schedule with -time or -url")),
    };
    output::print_secret(context, &wait_until_ready(&client, response).await.map_err(failed)?)
}

/// A past state that a command loads by itself.
pub(super) enum PastState {
    Time(String),
    File(String),
    UndoFile(String),
}

impl PastState {
    /// Reads `TIME|FILE`. A text that names no file is a time, so that the server explains a malformed one.
    pub(super) async fn parse(context: &Context, text: &str) -> PastState {
        let is_file = context.runtime.disk.open(Path::new(text), FileOptions::READ).await.is_ok();
        match is_file && text != "latest" || text.ends_with(".snap") {
            true => PastState::File(text.into()),
            false => PastState::Time(text.into()),
        }
    }

    /// Loads the state, runs `work` with its id, and unloads it. The client must be that of the root namespace.
    pub(super) async fn while_loaded(
        &self,
        context: &Context,
        client: &Client,
        force: bool,
        work: impl AsyncFnOnce(&ApiSecret) -> Outcome,
    ) -> Outcome {
        let from_history =
            async |body: Value| context.send(client, with_force(ApiRequest::post(HISTORY_LOAD, body), force)).await;
        let response = match self {
            PastState::Time(time) => from_history(json!({ "time": time })).await,
            PastState::UndoFile(name) => from_history(json!({ "undo_file": name })).await,
            PastState::File(file) => upload(context, client, file, force).await?,
        };
        let status =
            wait_until_ready(client, response).await.map_err(|failure| failure.context("Error loading the backup"))?;
        let outcome = work(&status).await;
        // A restore has unloaded it already, and may have ended the token. Otherwise it expires by itself.
        let _ = client.send(ApiRequest::delete(format!("{PATH}/{}", text_field(&status, "snapshot_id")))).await;
        outcome
    }
}

fn with_force(mut request: ApiRequest, force: bool) -> ApiRequest {
    match request.body.as_mut().and_then(Value::as_object_mut) {
        Some(body) if force => drop(body.insert("force".into(), true.into())),
        None if force => request = request.query("force", "true"),
        _ => {}
    }
    request
}

/// Returns the server's answer, or a local failure.
async fn upload(
    context: &Context,
    client: &Client,
    file: &str,
    force: bool,
) -> Result<Result<ApiResponse, Failure>, Failure> {
    let request = with_force(ApiRequest::new(http::Method::POST, PATH), force);
    context.check_dry_run(client, &request)?;
    let file = open(context, file).await?;
    Ok(async { upload_file(&active_client(client).await?, request, file, "Loading the snapshot").await }.await)
}

async fn wait_until_ready(client: &Client, response: Result<ApiResponse, Failure>) -> Result<ApiSecret, Failure> {
    let mut status = response?.secret().unwrap_or_default();
    while text_field(&status, "status") == "loading" {
        status = wait_for_phase(client, &status).await?;
    }
    match text_field(&status, "status") {
        "ready" => Ok(status),
        _ => Err(Failure::server(text_field(&status, "error"))),
    }
}

/// Shows the progress of the present phase. Returns the first status after that phase.
async fn wait_for_phase(client: &Client, status: &ApiSecret) -> Result<ApiSecret, Failure> {
    let progress_of = |status: &ApiSecret| status.get("progress").cloned().unwrap_or_default();
    let (id, phase, bar) =
        (text_field(status, "snapshot_id"), progress_of(status)["phase"].take(), Progress::default());
    let wait = async {
        let mut shown = 0;
        loop {
            tokio::time::sleep(POLL_PAUSE).await;
            let status = read_status(client, id).await?;
            let status = status.ok_or_else(|| Failure::server("it was unloaded, or the active node has changed"))?;
            let progress = progress_of(&status);
            if text_field(&status, "status") != "loading" || progress["phase"] != phase {
                return Ok::<_, Failure>(status);
            }
            let done = progress["done_bytes"].as_u64().unwrap_or(0);
            bar.set_total(progress["total_bytes"].as_u64().unwrap_or(0));
            bar.add(done.saturating_sub(shown) as usize);
            shown = done;
        }
    };
    let what = if phase == "log" { "Replaying the log" } else { "Loading the snapshot" };
    progress::with_progress_bar(what, &bar, wait).await
}

pub(super) async fn unload(context: &Context, unload: Unload) -> Outcome {
    let [id] = exact_args_alt_message(unload.args)?;
    let mut request = ApiRequest::delete(format!("{PATH}/{id}"));
    if unload.force {
        request = request.query("force", "true");
    }
    let answer = context.write(&context.client().await?, request).await;
    let answer = answer.map_err(|failure| failure.context("Error unloading the snapshot"))?;
    output::print_write_result(
        context,
        answer.as_ref(),
        &format!("Success! Unloaded the snapshot (if it was loaded): {id}"),
    )
}

/// Returns `None` if the snapshot is no longer loaded.
pub(super) async fn read_status(client: &Client, id: &str) -> Result<Option<ApiSecret>, Failure> {
    client.logical(ApiRequest::get(format!("{PATH}/{id}"))).await.map_err(to_failure)
}

pub(super) fn text_field<'a>(answer: &'a ApiSecret, name: &str) -> &'a str {
    answer.get(name).and_then(Value::as_str).unwrap_or_default()
}

/// Returns a client of the active node, because a standby cannot forward a whole snapshot. The rules are those of a
/// redirect.
pub(super) async fn active_client(client: &Client) -> Result<Client, Failure> {
    let (leader, config) = (client.leader().await.map_err(to_failure)?, client.config());
    let is_tls = |address: &str| Address::parse(address).is_ok_and(|address| address.is_tls());
    let is_downgrade = is_tls(&config.address) && !is_tls(&leader.leader_address);
    Ok(match leader.is_self || leader.leader_address.is_empty() || config.disable_redirects || is_downgrade {
        true => client.clone(),
        false => client.with(|config| config.address = leader.leader_address),
    })
}
