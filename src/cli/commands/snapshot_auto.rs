//! `operator raft snapshot auto`: schedules for snapshots by the active node, and their results.

use serde_json::{Map, Value};

use super::{clean_path, exact_args, optional_arg, split_first_arg};
use crate::cli::context::Context;
use crate::cli::output::{self, Format};
use crate::cli::{Failure, Outcome, data, table};
use crate::client::ApiRequest;

/// This command groups the subcommands for schedules, by which the active node takes snapshots.
#[derive(Debug, clap::Subcommand)]
pub enum Auto {
    /// Delete a schedule. Its snapshots stay.
    Delete(NameArg),
    /// Show the settings of a schedule.
    Read(NameArg),
    /// Show when each schedule last took a snapshot, or why it failed.
    Status(Status),
    /// Create or change a schedule.
    Write(Write),
}

#[derive(Debug, clap::Args)]
pub struct NameArg {
    #[arg(value_name = "NAME")]
    args: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub struct Status {
    #[arg(value_name = "[NAME]")]
    args: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub struct Write {
    #[arg(value_name = "NAME SETTING=VALUE...")]
    args: Vec<String>,
}

const CONFIG: &str = "sys/storage/raft/snapshot-auto/config";
const STATUS: &str = "sys/storage/raft/snapshot-auto/status";

pub async fn run(context: &Context, auto: Auto) -> Outcome {
    match auto {
        Auto::Delete(args) => delete(context, args).await,
        Auto::Read(args) => {
            let [name] = exact_args(args.args)?;
            show(context, CONFIG, &name).await
        }
        Auto::Status(args) => match optional_arg(args.args, "0-1")? {
            Some(name) => show(context, STATUS, &name).await,
            None => show_all(context).await,
        },
        Auto::Write(args) => write(context, args).await,
    }
}

async fn show(context: &Context, below: &str, name: &str) -> Outcome {
    let client = context.client().await?;
    let path = format!("{below}/{}", clean_path(name));
    match context.send_optional(&client, ApiRequest::get(path)).await? {
        Some(answer) => output::print_secret(context, &answer),
        None => Err(Failure::server(format!("There is no schedule {name:?}"))),
    }
}

async fn show_all(context: &Context) -> Outcome {
    let client = context.client().await?;
    let listed = context.send_optional(&client, ApiRequest::list(CONFIG)).await?;
    let names = listed.as_ref().and_then(|listed| listed.get("keys")).and_then(Value::as_array);
    let Some(names) = names.filter(|names| !names.is_empty()) else {
        return output::print_list(context, listed.as_ref(), "There are no schedules");
    };
    let mut found = Map::new();
    for name in names.iter().filter_map(Value::as_str) {
        // A schedule may have been deleted since the list.
        if let Some(answer) = context.send_optional(&client, ApiRequest::get(format!("{STATUS}/{name}"))).await? {
            found.insert(name.to_string(), Value::Object(answer.data.unwrap_or_default()));
        }
    }
    if context.format != Format::Table {
        return output::print_structured(context, &found);
    }
    let rows: Vec<Vec<String>> = found.iter().map(|(name, status)| schedule_row(name, status)).collect();
    output::print_line(&table::format_table(&["Schedule", "Last Snapshot", "Next Snapshot", "Result"], &rows));
    Ok(0)
}

/// Returns the table's row for a schedule.
fn schedule_row(name: &str, status: &Value) -> Vec<String> {
    let text = |field: &str| status[field].as_str().unwrap_or_default().to_string();
    // Removes fractions of a second.
    let moment = |field: &str| match text(field).split_once('.') {
        Some((seconds, _)) => format!("{seconds}Z"),
        None => text(field),
    };
    let (error, warning) = (text("last_snapshot_error"), text("last_snapshot_warning"));
    let result = match (error.is_empty(), warning.is_empty()) {
        _ if text("last_snapshot_start").is_empty() => String::new(),
        (false, _) => error,
        _ if text("verify_status") == "failed" => format!("damaged backup: {}", text("verify_error")),
        _ if !text("archive_error").is_empty() => format!("log archive: {}", text("archive_error")),
        (true, false) => format!("ok, but {warning}"),
        (true, true) => "ok".to_string(),
    };
    vec![name.to_string(), moment("last_snapshot_start"), moment("next_snapshot_start"), result]
}

async fn write(context: &Context, write: Write) -> Outcome {
    let (name, settings) = split_first_arg(write.args, "at least 2")?;
    if settings.is_empty() {
        return Err(Failure::local("Not enough arguments (expected at least 2, got 1)"));
    }
    let settings = data::parse_kv(&context.runtime, &settings).await?;
    let client = context.client().await?;
    let request = ApiRequest::put(format!("{CONFIG}/{}", clean_path(&name)), Value::Object(settings));
    let answer = context.write(&client, request).await;
    let answer = answer.map_err(|failure| failure.context("Error setting the schedule"))?;
    output::print_write_result(context, answer.as_ref(), &format!("Success! Set the schedule: {name}"))
}

async fn delete(context: &Context, args: NameArg) -> Outcome {
    let [name] = exact_args(args.args)?;
    let client = context.client().await?;
    let answer = context.write(&client, ApiRequest::delete(format!("{CONFIG}/{}", clean_path(&name)))).await;
    let answer = answer.map_err(|failure| failure.context("Error deleting the schedule"))?;
    output::print_write_result(
        context,
        answer.as_ref(),
        &format!("Success! Deleted the schedule (if it existed): {name}"),
    )
}
