//! `operator rollback`: returns the whole cluster to a time or a snapshot, or undoes the last restore.

use std::io::IsTerminal;
use std::time::Duration;

use serde_json::{Value, json};

use super::exact_args;
use super::restore_report::{show_changes, show_result, show_warnings};
use super::snapshot_load::{PastState, active_client, text_field};
use crate::cli::context::Context;
use crate::cli::output::{self, Format};
use crate::cli::{Failure, Outcome, progress};
use crate::client::{ApiRequest, Client};

/// Longest wait for the answer. A rollback of large data takes minutes.
const TIMEOUT: Duration = Duration::from_secs(6 * 3600);

/// Number of earlier undo files that an undo mentions.
const EARLIER_FILES_MAX: usize = 3;

#[derive(Debug, clap::Args)]
pub(crate) struct Rollback {
    /// A time with its zone (RFC 3339), or a snapshot file.
    #[arg(long, value_name = "time|file")]
    to: Option<String>,
    /// Undo the last rollback or restore. With a name, return to that undo file.
    #[arg(long, value_name = "name", num_args = 0..=1, require_equals = true, default_missing_value = "")]
    undo: Option<String>,
    /// Let the tokens and other credentials that were revoked since then work again.
    #[arg(long)]
    keep_tokens: bool,
    /// Only print what would change.
    #[arg(long)]
    dry_run: bool,
    /// Also accept a backup from which the present data does not descend. It then replaces everything.
    #[arg(long)]
    force: bool,
    #[arg(hide = true)]
    args: Vec<String>,
}

pub(super) async fn run(context: &Context, mut rollback: Rollback) -> Outcome {
    exact_args::<0>(std::mem::take(&mut rollback.args))?;
    if context.is_dry_run() {
        return Err(Failure::local("A rollback sends several requests: use -dry-run to see its effect"));
    }
    let client = context.client().await?.with(|config| config.wrap_ttl = None);
    let state = match (rollback.to.as_deref(), rollback.undo.as_deref()) {
        (Some(text), None) => PastState::parse(context, text).await,
        (None, Some("")) => PastState::UndoFile(find_last_undo_file(context, &client).await?),
        // The report of a restore has the whole path.
        (None, Some(path)) => PastState::UndoFile(path.rsplit('/').next().unwrap_or(path).into()),
        _ => return Err(Failure::local("Give either -to=TIME, -to=FILE or -undo")),
    };
    let work = async |status: &_| rollback.carry_out(context, &client, text_field(status, "snapshot_id")).await;
    state.while_loaded(context, &client, rollback.force, work).await
}

impl Rollback {
    async fn carry_out(&self, context: &Context, client: &Client, id: &str) -> Outcome {
        // A second attempt would not find the snapshot, and so hide the outcome of the first.
        let client = active_client(client).await?.with(|config| (config.timeout, config.max_retries) = (TIMEOUT, 0));
        let send = async |dry_run: bool, what: &str| {
            let body =
                json!({ "snapshot_id": id, "keep_tokens": self.keep_tokens, "force": self.force, "dry_run": dry_run });
            let answer = progress::with_spinner(
                what,
                context.send(&client, ApiRequest::post("sys/storage/raft/rollback", body)),
            )
            .await;
            let answer = answer.map_err(|failure| failure.context("Error rolling back"))?;
            Ok::<Value, Failure>(answer.parse().unwrap_or_default())
        };
        let asks = std::io::stdin().is_terminal() && !context.global.non_interactive;
        if self.dry_run || asks {
            let answer = send(true, "Comparing the backup").await?;
            show_changes(context, &answer["data"])?;
            show_warnings(&answer);
            if self.dry_run {
                return Ok(0);
            }
            output::print_error(match answer["data"]["locks_out_caller"] == true {
                true => "\nType yes to roll back, and to lock yourself out:",
                false => "\nType yes to roll back:",
            });
            if !matches!(std::io::stdin().lines().next(), Some(Ok(answer)) if answer.trim() == "yes") {
                return Err(Failure::local("Nothing was changed"));
            }
        }
        let answer = send(false, "Rolling back; writes wait").await.map_err(|failure| {
            let advice = "Before you repeat it, see whether it has happened: read sys/storage/raft/history";
            Failure { message: format!("{}\n{advice}", failure.message), ..failure }
        })?;
        show_result(context, &answer);
        if context.format == Format::Table { Ok(0) } else { output::print_structured(context, &answer["data"]) }
    }
}

/// Refuses a second undo, which would repeat the rollback.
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
    let files = answer["data"]["undo_files"].as_array().into_iter().flatten().rev().filter_map(Value::as_str);
    let forgotten = files.filter(|name| entries.iter().all(|entry| entry["undo_file"] != *name));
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
