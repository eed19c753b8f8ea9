//! `offboard`: takes all access from a person, and lists what is left to review and to rotate.

use serde_json::{Value, json};

use super::exact_args;
use super::policy_explain::print_warnings;
use super::report::{EXIT_INCOMPLETE, INCOMPLETE, Pages};
use crate::cli::context::Context;
use crate::cli::{EXIT_SERVER, Failure, Outcome, output};
use crate::client::{ApiRequest, Client};

#[derive(Debug, clap::Args)]
pub(crate) struct Offboard {
    /// Only show what would happen.
    #[arg(long)]
    dry_run: bool,
    /// Also end the orphan tokens and secret IDs that the person has created. Applications may depend on them.
    #[arg(long)]
    end_created: bool,
    #[arg(value_name = "ENTITY")]
    args: Vec<String>,
}

pub(super) async fn run(context: &Context, offboard: Offboard) -> Outcome {
    let [name] = exact_args(offboard.args)?;
    let client = context.client().await?;
    let mut report = Pages::read(context, &client, "offboarding", ("entity", name.trim())).await?;
    let [id, name] = ["id", "name"].map(|field| report.entity[field].as_str().unwrap_or_default().to_string());
    if !offboard.dry_run {
        let request = ApiRequest::put(format!("identity/entity/id/{id}"), json!({ "disabled": true }));
        context.write(&client, request).await.map_err(|failure| failure.context("Error disabling the entity"))?;
        output::print_error(&format!("The entity {name} is disabled: its tokens and logins are refused."));
        // Until now, the person could still create credentials.
        report = Pages::read(context, &client, "offboarding", ("entity", &id)).await?;
    }
    report.rows.sort_by_key(|row| ["end", "review", "rotate"].iter().position(|step| row["step"] == *step));
    let (root, mut failures) = (client.with(|config| config.namespace = None), 0);
    for row in &mut report.rows {
        if row["step"] == "end" || row["step"] == "review" && offboard.end_created {
            row["step"] = match offboard.dry_run {
                true => "would end",
                false if end(context, &root, row).await => "ended",
                false => "failed",
            }
            .into();
            failures += usize::from(row["step"] == "failed");
        }
    }
    let is_disabled = report.entity["disabled"] == true;
    let step = if is_disabled { "disabled" } else { "would disable" };
    let namespace = client.config().namespace.clone().unwrap_or_default();
    report.rows.insert(0, json!({ "step": step, "namespace": namespace, "kind": "entity", "name": name, "label": id }));
    report.print(context)?;
    let mut notes = std::mem::take(&mut report.warnings);
    notes.push(format!("To list the secrets that were really read: audit query -entity={id} -reads FILE"));
    if report.rows.iter().any(|row| row["step"] == "review") {
        notes.push(
            "The credentials to review still work. Give their applications new ones, then repeat with -end-created."
                .into(),
        );
    }
    notes.extend((!report.complete).then(|| INCOMPLETE.to_string()));
    print_warnings(context, &notes);
    Ok(if failures > 0 {
        EXIT_SERVER
    } else if report.complete {
        0
    } else {
        EXIT_INCOMPLETE
    })
}

/// Sends the request of a row, and returns whether it has succeeded. One failure must not keep the other credentials alive.
async fn end(context: &Context, root: &Client, row: &Value) -> bool {
    let [namespace, path, name] =
        [&row["namespace"], &row["request"]["path"], &row["name"]].map(|it| it.as_str().unwrap_or_default());
    let sent = context.write(root, ApiRequest::put(format!("{namespace}{path}"), row["request"]["data"].clone())).await;
    sent.inspect_err(|Failure { message, .. }| output::print_error(&format!("Error ending {name}: {message}"))).is_ok()
}
