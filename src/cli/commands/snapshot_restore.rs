//! `operator raft snapshot restore`: replaces all data by that of a file, a time or an undo file.

use std::time::Duration;

use serde_json::{Value, json};

use super::exact_args_alt_message;
use super::restore_report::{show_changes, show_result, show_warnings};
use super::snapshot::{open, upload_file};
use super::snapshot_load::{PastState, active_client, text_field};
use crate::cli::context::Context;
use crate::cli::output::{self, Format};
use crate::cli::{Failure, Outcome, progress};
use crate::client::{ApiRequest, Client};

/// Longest wait for the answer. A restore of large data takes minutes.
const TIMEOUT: Duration = Duration::from_secs(6 * 3600);

/// Number of earlier undo files that an undo mentions.
const EARLIER_FILES_MAX: usize = 3;

#[derive(Debug, clap::Args)]
pub(crate) struct Restore {
    /// Instead of a file: restore the data of this time (RFC 3339 with its zone, or "latest") from the backups (preview).
    #[arg(long, value_name = "time")]
    at: Option<String>,
    /// Instead of a file: undo the last restore. With a name, restore that undo file (preview).
    #[arg(long, value_name = "name", num_args = 0..=1, require_equals = true, default_missing_value = "")]
    undo: Option<String>,
    /// Accept the snapshot of another cluster. If it has other unseal keys, those are needed afterwards.
    #[arg(long)]
    force: bool,
    /// For emergencies: restore even if the server cannot save the present data. That data is then lost.
    #[arg(long)]
    without_undo_file: bool,
    /// Only print what would change.
    #[arg(long)]
    dry_run: bool,
    #[arg(value_name = "[<file>]")]
    args: Vec<String>,
}

pub(super) async fn restore(context: &Context, mut restore: Restore) -> Outcome {
    let state = match (restore.at.take(), restore.undo.take(), restore.args.is_empty()) {
        (None, None, _) => return restore.upload(context).await,
        (Some(time), None, true) => Some(PastState::Time(time)),
        (None, Some(name), true) if name.is_empty() => None,
        // The report of a restore has the whole path.
        (None, Some(path), true) => Some(PastState::UndoFile(path.rsplit('/').next().unwrap_or(&path).into())),
        _ => return Err(Failure::local("Give only one of a snapshot file, -at=TIME and -undo[=NAME]")),
    };
    if context.is_dry_run() {
        return Err(Failure::local("This restore sends several requests: use -dry-run to see its effect"));
    }
    let client = context.client().await?.with(|config| config.wrap_ttl = None);
    let state = match state {
        Some(state) => state,
        None => PastState::UndoFile(find_last_undo_file(context, &client).await?),
    };
    let work = async |status: &_| restore.restore_loaded(context, &client, text_field(status, "snapshot_id")).await;
    state.while_loaded(context, &client, restore.force, work).await
}

impl Restore {
    async fn upload(mut self, context: &Context) -> Outcome {
        let [path] = exact_args_alt_message(std::mem::take(&mut self.args))?;
        let file = open(context, &path).await?;
        let client = context.client().await?;
        let name = if self.force { "snapshot-force" } else { "snapshot" };
        let mut request = ApiRequest::new(http::Method::POST, format!("sys/storage/raft/{name}"));
        request = request.query(if self.dry_run { "dry_run" } else { "report" }, "true");
        if self.without_undo_file {
            request = request.query("without_undo_file", "true");
        }
        context.check_dry_run(&client, &request)?;
        let failed = |error: &dyn std::fmt::Display| Failure::server(format!("Error installing the snapshot: {error}"));
        let answer = upload_file(&client, request, file, self.activity()).await;
        let answer = answer.map_err(|failure| failed(&failure.message))?;
        if self.dry_run {
            let answer: Value = answer.parse().map_err(|error| failed(&error))?;
            return show_changes(context, &answer["data"]).inspect(|_| show_warnings(&answer));
        }
        // Vault sends no report.
        show_result(context, &answer.parse().unwrap_or_default());
        Ok(0)
    }

    async fn restore_loaded(&self, context: &Context, client: &Client, id: &str) -> Outcome {
        // A second attempt would not find the snapshot, and so hide the outcome of the first.
        let client = active_client(client).await?.with(|config| (config.timeout, config.max_retries) = (TIMEOUT, 0));
        let mut body = json!({ "snapshot_id": id, "force": self.force, "dry_run": self.dry_run });
        if self.without_undo_file {
            body["without_undo_file"] = true.into();
        }
        let request = ApiRequest::post("sys/storage/raft/history/restore", body);
        let answer = progress::with_spinner(self.activity(), context.send(&client, request)).await;
        let answer = answer.map_err(|failure| failure.context("Error restoring the snapshot"));
        if self.dry_run {
            let answer: Value = answer?.parse().unwrap_or_default();
            return show_changes(context, &answer["data"]).inspect(|_| show_warnings(&answer));
        }
        let answer = answer.map_err(|failure| {
            let advice = "Before you repeat it, see whether it has happened: read sys/storage/raft/history";
            Failure { message: format!("{}\n{advice}", failure.message), ..failure }
        })?;
        let answer: Value = answer.parse().unwrap_or_default();
        show_result(context, &answer);
        if context.format == Format::Table { Ok(0) } else { output::print_structured(context, &answer["data"]) }
    }

    fn activity(&self) -> &'static str {
        if self.dry_run { "Comparing the snapshot" } else { "Restoring the snapshot" }
    }
}

/// Refuses a second undo, which would repeat the restore that the first one has undone.
async fn find_last_undo_file(context: &Context, client: &Client) -> Result<String, Failure> {
    let answer = context.send(client, ApiRequest::get("sys/storage/raft/history")).await;
    let answer: Value =
        answer.map_err(|failure| failure.context("Error reading the history"))?.parse().unwrap_or_default();
    let entries = answer["data"]["entries"].as_array().map(Vec::as_slice).unwrap_or_default();
    let last = entries.last().cloned().unwrap_or_default();
    let choices = entries.iter().rev().filter_map(|entry| {
        let [name, cause, time] = ["undo_file", "cause", "time"].map(|field| entry[field].as_str());
        Some(format!("\n  -undo={} has the data before the {} of {}", name?, cause?, time?))
    });
    let files = ["undo_files", "kept_undo_files"].into_iter().filter_map(|field| answer["data"][field].as_array());
    let forgotten = files
        .flatten()
        .filter_map(Value::as_str)
        .filter(|name| entries.iter().all(|entry| entry["undo_file"] != *name));
    let mut choices: Vec<String> = choices
        .chain(forgotten.map(|name| format!("\n  -undo={name} has the data before an earlier restore")))
        .collect();
    // The names begin with their times.
    choices.sort_by(|one, other| other.cmp(one));
    let choices = choices.into_iter();
    let reason = match last["undo_file"].as_str() {
        Some(name) if last["is_undo"] != true => {
            let earlier: String = choices.filter(|choice| !choice.contains(name)).take(EARLIER_FILES_MAX).collect();
            if !earlier.is_empty() {
                output::print_error(&format!("This undoes only the last restore. To go further back:{earlier}"));
            }
            return Ok(name.into());
        }
        Some(_) => "The last restore was an undo already",
        None => "The last event in this cluster's history has no undo file",
    };
    Err(Failure::local(format!("{reason}, so nothing was changed.{}", choices.collect::<String>())))
}
