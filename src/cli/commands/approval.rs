//! `approval`: lists, shows, approves and denies the requests that wait for approvals.

use serde_json::{Value, json};

use super::exact_args;
use crate::cli::context::Context;
use crate::cli::output::{self, Format};
use crate::cli::{Failure, Outcome};
use crate::client::{ApiRequest, ApiSecret};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Approval {
    /// Approve a request.
    Approve(Accessor),
    /// End a request.
    Deny(Accessor),
    /// List the requests that you have made or can approve.
    List(List),
    /// Show a request with its fields.
    Show(Accessor),
}

#[derive(Debug, clap::Args)]
pub(crate) struct Accessor {
    #[arg(value_name = "ACCESSOR")]
    args: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct List {
    #[arg(hide = true)]
    args: Vec<String>,
}

pub(super) async fn run(context: &Context, approval: Approval) -> Outcome {
    match approval {
        Approval::Approve(args) => {
            let answer = send(context, "authorize", args).await?.unwrap_or_default();
            if context.format != Format::Table || context.field().is_some() {
                return output::print_secret(context, &answer);
            }
            output::print_line(match answer.get("approved") == Some(&Value::Bool(true)) {
                true => "Success! The request has all its approvals. Its requester can run it now.",
                false => "Success! The request needs further approvals.",
            });
            Ok(0)
        }
        Approval::Deny(args) => output::print_write_result(
            context,
            send(context, "deny", args).await?.as_ref(),
            "Success! The request has ended.",
        ),
        Approval::Show(args) => {
            output::print_secret(context, &send(context, "request", args).await?.unwrap_or_default())
        }
        Approval::List(list) => list_requests(context, list).await,
    }
}

async fn send(context: &Context, action: &str, args: Accessor) -> Result<Option<ApiSecret>, Failure> {
    let [accessor] = exact_args(args.args)?;
    let request = ApiRequest::put(format!("sys/control-group/{action}"), json!({ "accessor": accessor }));
    context.write(&context.client().await?, request).await
}

async fn list_requests(context: &Context, list: List) -> Outcome {
    exact_args::<0>(list.args)?;
    let answer =
        context.send_optional(&context.client().await?, ApiRequest::list("sys/control-group/requests")).await?;
    let requests = answer.as_ref().and_then(|answer| answer.get("key_info")?.as_object());
    let mut rows = Vec::from_iter(requests.into_iter().flatten().map(|(accessor, request)| {
        let factor =
            |it: &Value| format!("{} {}/{}", it["name"].as_str().unwrap_or_default(), it["approvals"], it["needed"]);
        let factors = Vec::from_iter(request["factors"].as_array().into_iter().flatten().map(factor)).join(", ");
        let status = match () {
            () if request["approved"] == true => "approved",
            () if request["can_approve"] == true => "waits for you",
            () => "waits for others",
        };
        let fields = [&request["request_entity"]["name"], &request["request_operation"], &request["request_path"]];
        let last = [factors.into(), status.into(), request["expire_time"].clone()];
        Vec::from_iter([accessor.as_str().into()].into_iter().chain(fields.map(Value::clone)).chain(last))
    }));
    rows.sort_by_key(|row| row.last().map(Value::to_string));
    let header = ["accessor", "requester", "operation", "path", "approvals", "status", "expires"].map(String::from);
    output::print_rows(context, &header, rows)
}
