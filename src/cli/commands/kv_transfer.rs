//! `kv move` and `kv copy`. The server takes a folder in steps, and this client sends them.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::exact_args;
use super::kv::MountFlag;
use crate::cli::context::{Context, to_failure};
use crate::cli::output::{self, Format};
use crate::cli::{EXIT_SERVER, Failure, Outcome, progress};
use crate::client::{ApiRequest, Client, ClientError};

/// Number of attempts for a step of a folder, and the pause between them. Together they outlast a failover.
const ATTEMPTS: usize = 30;
const PAUSE: Duration = Duration::from_secs(1);

/// The endpoint, and two words for messages.
pub(super) type TransferKind = (&'static str, &'static str, &'static str);
pub(super) const MOVE: TransferKind = ("sys/kv/move", "moving", "Moved");
pub(super) const COPY: TransferKind = ("sys/kv/copy", "copying", "Copied");

#[derive(Debug, clap::Args)]
pub struct Transfer {
    #[command(flatten)]
    mount: MountFlag,
    /// Replace secrets at the destination, with all their versions.
    #[arg(long)]
    overwrite: bool,
    /// For one secret: the version that must be the newest at the destination.
    #[arg(long, value_name = "int", value_parser = crate::cli::args::parse_integer)]
    cas: Option<i64>,
    #[arg(value_name = "SOURCE DESTINATION")]
    args: Vec<String>,
}

#[derive(Deserialize)]
struct Answer {
    data: Report,
}

#[derive(Default, Deserialize, Serialize)]
struct Report {
    done: Vec<SecretResult>,
    refused: Vec<SecretResult>,
    #[serde(skip_serializing)]
    next: String,
    /// Whether the answer to a step was lost, so that `done` may lack some secrets.
    #[serde(default)]
    lost_answers: bool,
}

#[derive(Deserialize, Serialize)]
struct SecretResult {
    source: String,
    destination: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    error: String,
}

pub(super) async fn run(context: &Context, transfer: Transfer, (endpoint, doing, done): TransferKind) -> Outcome {
    let [source, destination] = exact_args::<2>(transfer.args)?.map(|path| transfer.mount.full_path(&path));
    let mut body = json!({ "source": source, "destination": destination, "overwrite": transfer.overwrite });
    if let Some(cas) = transfer.cas {
        body["cas"] = cas.into();
    }
    let (client, mut all) = (context.client().await?, Report::default());
    // A single secret is not sent again: the second attempt would report that the first has taken it away.
    let attempts = if source.ends_with('/') { ATTEMPTS } else { 1 };
    loop {
        let request = ApiRequest::post(endpoint, body.clone());
        context.check_dry_run(&client, &request)?;
        let step = progress::with_spinner(
            "Waiting for the server",
            send_step(&client, request, attempts, &mut all.lost_answers),
        );
        let mut step = step
            .await
            .map_err(|error| explain(error, &source, all.done.len()).context(format!("Error {doing} {source}")))?;
        if context.format == Format::Table {
            step.done
                .iter()
                .for_each(|one| output::print_line(&format!("{done} {} to {}", one.source, one.destination)));
            step.refused
                .iter()
                .for_each(|one| output::print_error(&format!("Error {doing} {}: {}", one.source, one.error)));
        }
        all.done.append(&mut step.done);
        all.refused.append(&mut step.refused);
        if step.next.is_empty() {
            break;
        }
        body["after"] = step.next.into();
    }
    let is_empty = all.done.is_empty() && all.refused.is_empty() && !all.lost_answers;
    if context.format != Format::Table {
        output::print_structured(context, &all)?;
        return Ok(if is_empty || !all.refused.is_empty() { EXIT_SERVER } else { 0 });
    }
    if all.lost_answers {
        output::print_error("An answer of the server was lost, so this output may lack some secrets of its step.");
    }
    match all.refused.len() {
        0 if is_empty => Err(Failure::server(format!("No value found at {source}"))),
        0 => Ok(0),
        refused => Err(Failure::server(format!("{done} {} of {} secrets", all.done.len(), all.done.len() + refused))),
    }
}

/// Sends a step, and repeats it while the cluster has no active node.
async fn send_step(
    client: &Client,
    request: ApiRequest,
    attempts: usize,
    was_lost: &mut bool,
) -> Result<Report, ClientError> {
    let mut attempt = 1;
    loop {
        let error = match client.send(request.clone()).await {
            Ok(response) => return response.parse::<Answer>().map(|answer| answer.data),
            Err(error) => error,
        };
        let may_pass =
            matches!(error, ClientError::Transport { .. }) || matches!(error.status(), Some(429 | 500 | 502..=504));
        if !may_pass || attempt == attempts {
            return Err(error);
        }
        if attempt == 1 {
            output::print_error(&format!("A step has failed, and is tried again for {attempts} seconds: {error}"));
        }
        *was_lost |= error.outcome_unknown();
        attempt += 1;
        tokio::time::sleep(PAUSE).await;
    }
}

fn explain(error: ClientError, source: &str, done: usize) -> Failure {
    if error.status() == Some(404) && error.messages().is_empty() {
        return Failure::server("no secret has this path. The path of a folder needs a slash at its end");
    }
    let may_have_effect = error.outcome_unknown() || done > 0;
    let mut failure = to_failure(error);
    if may_have_effect {
        failure.message +=
            &format!("\n\nNo secret is lost. Run the command again to continue with what is left at {source}");
    }
    failure
}
