//! `operator raft snapshot load` and `unload`: a snapshot beside the live data.

use std::time::Duration;

use serde_json::{Map, Value};

use super::exact_args_alt_message;
use super::snapshot::{open, upload_file};
use crate::cli::context::{Context, to_failure};
use crate::cli::progress::{self, Progress};
use crate::cli::{Failure, Outcome, output};
use crate::client::{Address, ApiRequest, ApiSecret, Client};

pub(in crate::cli) const PATH: &str = "sys/storage/raft/snapshot-load";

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
        (None, [file]) if fields.is_empty() => {
            let request = ApiRequest::new(http::Method::POST, PATH);
            context.check_dry_run(&client, &request)?;
            let file = open(context, file).await?;
            let active = active_client(&client).await.map_err(failed)?;
            upload_file(&active, request, file, "Loading the snapshot").await
        }
        (Some(name), []) if !fields.is_empty() => {
            let path = format!("sys/storage/raft/snapshot-auto/snapshot-load/{name}");
            context.send(&client, ApiRequest::post(path, fields.into())).await
        }
        _ => return Err(Failure::local("Give either a file, or -schedule with -time or -url")),
    };
    let mut status = response.map_err(failed)?.secret().unwrap_or_default();
    while text_field(&status, "status") == "loading" {
        status = wait_for_phase(&client, &status).await.map_err(failed)?;
    }
    match text_field(&status, "status") {
        "ready" => output::print_secret(context, &status),
        _ => Err(failed(Failure::server(text_field(&status, "error")))),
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
