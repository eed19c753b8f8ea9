//! `policy`: write, read, list, delete, fmt. The others have their own files.

use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};

use super::{exact_args, policy_explain, policy_history, policy_rehearse, policy_who};
use crate::cli::context::Context;
use crate::cli::output::{self, Format};
use crate::cli::{Failure, Outcome, data, policy_format};
use crate::client::ApiRequest;
use holdfast_base::runtime::disk::FileOptions;

/// This command groups the subcommands for policies. Users can write, read, and list policies.
#[derive(Debug, clap::Subcommand)]
pub enum Policy {
    /// Delete a policy by name.
    Delete(Args),
    /// Show what has changed between two versions of a policy.
    Diff(policy_history::DiffArgs),
    /// Say whether the policies allow a request, and why.
    Explain(policy_explain::ExplainArgs),
    /// Format a policy on disk.
    Fmt(FmtArgs),
    /// List the versions of a policy.
    History(policy_history::HistoryArgs),
    /// List the installed policies.
    List(NoArgs),
    /// Print the contents of a policy.
    Read(Args),
    /// Try a new text of a policy on the requests of an audit log.
    Rehearse(policy_rehearse::RehearseArgs),
    /// Return to an earlier version of a policy.
    Rollback(policy_history::RollbackArgs),
    /// List the policies, roles, groups and entities that may use a path.
    Who(policy_who::WhoArgs),
    /// Upload a named policy from a file, or from standard input for "-".
    Write(WriteArgs),
}

#[derive(Debug, clap::Args)]
pub struct Args {
    #[arg(value_name = "NAME")]
    args: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub struct FmtArgs {
    #[arg(value_name = "PATH")]
    args: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub struct NoArgs {
    #[arg(hide = true)]
    args: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub struct WriteArgs {
    /// Let the policy expire after this time. Without it, the policy never expires.
    #[arg(long, value_name = "duration", value_parser = crate::cli::args::parse_duration)]
    ttl: Option<Duration>,
    #[arg(value_name = "NAME PATH")]
    args: Vec<String>,
}

pub async fn run(context: &Context, policy: Policy) -> Outcome {
    match policy {
        Policy::Write(args) => write(context, exact_args(args.args)?, args.ttl).await,
        Policy::Read(args) => read(context, exact_args(args.args)?).await,
        Policy::List(args) => list(context, args.args).await,
        Policy::Delete(args) => delete(context, exact_args(args.args)?).await,
        Policy::Fmt(args) => format(context, exact_args(args.args)?).await,
        Policy::History(args) => policy_history::history(context, args).await,
        Policy::Diff(args) => policy_history::diff(context, args).await,
        Policy::Rollback(args) => policy_history::rollback(context, args).await,
        Policy::Explain(args) => policy_explain::run(context, args).await,
        Policy::Who(args) => policy_who::run(context, args).await,
        Policy::Rehearse(args) => policy_rehearse::run(context, args).await,
    }
}

async fn write(context: &Context, [given, path]: [String; 2], ttl: Option<Duration>) -> Outcome {
    let name = given.trim().to_lowercase();
    let text = match path.trim() {
        "-" => data::Stdin::default().take().map_err(|reason| format!("Error reading stdin: {reason}")),
        path => data::read_file_or_stdin(&context.runtime, path)
            .await
            .map_err(|reason| format!("Error opening policy file: {reason}")),
    };
    let text = text.map_err(Failure::server)?;
    let text = holdfast_base::text::decode(&text)
        .map_err(|error| Failure::server(format!("Error reading policy: {error}")))?;
    // Other servers do not treat a single carriage return as the end of a line. With them, a comment would hide the
    // rest of the policy.
    let text = holdfast_base::text::normalize_line_ends(&text);
    let client = context.client().await?;
    let mut body = json!({ "policy": text });
    if let Some(ttl) = ttl {
        body["ttl"] = ttl.as_secs().into();
    }
    let request = ApiRequest::put(format!("sys/policies/acl/{name}"), body);
    let answer = context.write(&client, request).await;
    let answer = answer.map_err(|failure| failure.context("Error uploading policy"))?;
    if name != given {
        output::print_error(&format!("Policy name was converted from {given:?} to {name:?}"));
    }
    if let Some(answer) = answer.filter(|answer| !answer.warnings().is_empty()) {
        output::print_error(&output::format_warnings(answer.warnings(), &context.brand));
    }
    output::print_line(&format!("Success! Uploaded policy: {name}"));
    Ok(0)
}

async fn read(context: &Context, [name]: [String; 1]) -> Outcome {
    let name = name.trim().to_lowercase();
    let client = context.client().await?;
    let answer = context.send_optional(&client, ApiRequest::get(format!("sys/policies/acl/{name}"))).await;
    let answer = answer.map_err(|failure| failure.context(format!("Error reading policy named {name}")))?;
    let text = answer.as_ref().and_then(|answer| answer.get("policy").or(answer.get("rules"))?.as_str());
    let Some(text) = text else {
        return Err(Failure::server(format!("No policy named: {name}")));
    };
    match context.format {
        Format::Table => {
            output::print_line(text.trim());
            Ok(0)
        }
        _ => output::print_structured(context, &json!({ "policy": text })),
    }
}

async fn list(context: &Context, args: Vec<String>) -> Outcome {
    exact_args::<0>(args)?;
    let client = context.client().await?;
    let answer = context.send_optional(&client, ApiRequest::list("sys/policies/acl")).await;
    let answer = answer.map_err(|failure| failure.context("Error listing policies"))?;
    let names = answer.and_then(|answer| answer.get("keys").and_then(Value::as_array).cloned()).unwrap_or_default();
    match context.format {
        Format::Table => {
            names.iter().filter_map(Value::as_str).for_each(output::print_line);
            Ok(0)
        }
        _ => output::print_structured(context, &names),
    }
}

async fn delete(context: &Context, [name]: [String; 1]) -> Outcome {
    let name = name.trim().to_lowercase();
    let client = context.client().await?;
    let done = context.send(&client, ApiRequest::delete(format!("sys/policies/acl/{name}"))).await;
    done.map_err(|failure| failure.context(format!("Error deleting {name}")))?;
    output::print_line(&format!("Success! Deleted policy: {name}"));
    Ok(0)
}

async fn format(context: &Context, [path]: [String; 1]) -> Outcome {
    let path = path.trim().to_string();
    let text = data::read_file_or_stdin(&context.runtime, &path).await;
    let text = text.map_err(|reason| Failure::local(format!("Error reading source file: {reason}")))?;
    let text = holdfast_base::text::decode(&text);
    let text = text.map_err(|error| Failure::local(format!("failed to parse policy: {error}")))?;
    let formatted = policy_format::format(&holdfast_base::text::normalize_line_ends(&text));
    let formatted = formatted.map_err(Failure::local)?;
    let written = overwrite(context, Path::new(&path), formatted).await;
    written.map_err(|error| Failure::local(format!("Error writing result: {}", data::open_error(&path, &error))))?;
    output::print_line(&format!("Success! Formatted policy: {path}"));
    Ok(0)
}

/// Overwrites the file in place, so that it keeps its owner, mode and links.
async fn overwrite(context: &Context, path: &Path, text: String) -> std::io::Result<()> {
    let file = context.runtime.disk.open(path, FileOptions { truncate: true, ..FileOptions::default() }).await?;
    file.write_at(0, text.into()).await?;
    file.sync().await
}
