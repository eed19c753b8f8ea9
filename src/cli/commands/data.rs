//! `read`, `write`, `patch`, `delete`, `list`, `scan`, `unwrap`: any path of the API.

use serde_json::{Map, Value, json};

use super::{clean_path, exact_args, optional_arg, split_first_arg};
use crate::cli::context::Context;
use crate::cli::output::{self, Format};
use crate::cli::{Failure, Outcome, data};
use crate::client::{ApiRequest, ApiSecret};
use holdfast_backend::logical::snapshot::READ_PARAMETER;

#[derive(Debug, clap::Args)]
pub struct Read {
    /// Read in the loaded snapshot with this id.
    #[arg(long, value_name = "string")]
    snapshot_id: Option<String>,
    #[arg(value_name = "PATH [DATA K=V...]")]
    args: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub struct Write {
    /// Continue without data, for paths that need none.
    #[arg(long, alias = "f")]
    force: bool,
    #[arg(value_name = "PATH [DATA K=V...]")]
    args: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub struct Patch {
    /// Continue without data, for paths that need none.
    #[arg(long, alias = "f")]
    force: bool,
    #[arg(value_name = "PATH [DATA K=V...]")]
    args: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub struct Delete {
    #[arg(value_name = "PATH [DATA K=V...]")]
    args: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub struct List {
    /// List only the names after this one, if the path supports that.
    #[arg(long, value_name = "string")]
    after: Option<String>,
    /// List at most this number of names, if the path supports that.
    #[arg(long, value_name = "int", value_parser = crate::cli::args::parse_integer)]
    limit: Option<i64>,
    /// List in the loaded snapshot with this id.
    #[arg(long, value_name = "string")]
    snapshot_id: Option<String>,
    #[arg(value_name = "PATH")]
    args: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub struct Unwrap {
    #[arg(value_name = "[TOKEN]")]
    args: Vec<String>,
}

/// The server ignores an empty id, so a script whose load has failed would take the live data for the old.
fn snapshot_parameter(id: Option<String>) -> Result<Option<(String, String)>, Failure> {
    match id {
        Some(id) if id.is_empty() => Err(Failure::local("-snapshot-id must not be empty")),
        id => Ok(id.map(|id| (READ_PARAMETER.to_string(), id))),
    }
}

pub async fn read(context: &Context, read: Read) -> Outcome {
    let (path, rest) = split_first_arg(read.args, "1")?;
    let path = clean_path(&path);
    let mut query = to_query_pairs(&data::parse_kv(&context.runtime, &rest).await?);
    query.extend(snapshot_parameter(read.snapshot_id)?);
    let client = context.client().await?;
    let request = ApiRequest { query, ..ApiRequest::get(path.clone()) };
    let failed = |failure: Failure| failure.context(format!("Error reading {path}"));
    if context.format == Format::Raw {
        let response = context.send(&client, ApiRequest { takes_any: true, ..request }).await.map_err(failed)?;
        output::print_line(&String::from_utf8_lossy(&response.raw));
        return Ok(0);
    }
    match context.send_optional(&client, request).await.map_err(failed)? {
        Some(answer) => output::print_secret(context, &answer),
        None => Err(Failure::server(format!("No value found at {path}"))),
    }
}

pub async fn write(context: &Context, write: Write) -> Outcome {
    write_or_patch(context, write.args, write.force, ApiRequest::put).await
}

pub async fn patch(context: &Context, patch: Patch) -> Outcome {
    write_or_patch(context, patch.args, patch.force, ApiRequest::merge_patch).await
}

async fn write_or_patch(
    context: &Context,
    args: Vec<String>,
    force: bool,
    request: impl Fn(String, Value) -> ApiRequest,
) -> Outcome {
    let (path, rest) = split_first_arg(args, "1")?;
    if rest.is_empty() && !force {
        return Err(Failure::local("Must supply data or use -force"));
    }
    let path = clean_path(&path);
    let data = data::parse_for_path(&context.runtime, &rest, &path).await;
    let data = data.map_err(|failure| failure.context(data::PARSE_FAILED))?;
    let body = if force && rest.is_empty() { Value::Null } else { Value::Object(data) };
    let client = context.client().await?;
    let answer = context.write(&client, request(path.clone(), body)).await;
    let answer = answer.map_err(|failure| failure.context(format!("Error writing data to {path}")))?;
    output::print_write_result(context, answer.as_ref(), &format!("Success! Data written to: {path}"))
}

pub async fn delete(context: &Context, delete: Delete) -> Outcome {
    let (path, rest) = split_first_arg(delete.args, "at least 1")?;
    let path = clean_path(&path);
    let query = to_query_pairs(&data::parse_kv(&context.runtime, &rest).await?);
    let client = context.client().await?;
    let answer = context.write(&client, ApiRequest { query, ..ApiRequest::delete(path.clone()) }).await;
    let answer = answer.map_err(|failure| failure.context(format!("Error deleting {path}")))?;
    output::print_write_result(context, answer.as_ref(), &format!("Success! Data deleted (if it existed) at: {path}"))
}

pub async fn list(context: &Context, list: List) -> Outcome {
    list_names(context, list, ("list", "listing", "value")).await
}

/// Runs `scan`: a list of all names below a path.
pub async fn scan(context: &Context, scan: List) -> Outcome {
    list_names(context, scan, ("scan", "scanning", "entries")).await
}

/// The parameter of the request, and two words for messages.
pub type ListingKind = (&'static str, &'static str, &'static str);

async fn list_names(context: &Context, list: List, (operation, doing, what): ListingKind) -> Outcome {
    let [path] = exact_args(list.args)?;
    let path = clean_path(&path);
    let mut request = ApiRequest::get(path.clone()).query(operation, "true");
    request.query.extend(list.after.map(|after| ("after".to_string(), after)));
    request.query.extend(snapshot_parameter(list.snapshot_id)?);
    let limit = list.limit.filter(|limit| *limit >= 0);
    request.query.extend(limit.map(|limit| ("limit".to_string(), limit.to_string())));
    let client = context.client().await?;
    let answer = context.send_optional(&client, request).await;
    let answer = answer.map_err(|failure| failure.context(format!("Error {doing} {path}")))?;
    if let Some(answer) = answer.as_ref().filter(|answer| answer.wrap_info.is_some()) {
        return output::print_secret(context, answer);
    }
    output::print_list(context, answer.as_ref(), &empty_listing_message(answer.as_ref(), what, &path))
}

/// Like Vault's client, this distinguishes a listing without names from an answer without data.
pub fn empty_listing_message(answer: Option<&ApiSecret>, what: &str, path: &str) -> String {
    let what = if answer.is_some_and(|answer| answer.data.is_some()) { what } else { "value" };
    format!("No {what} found at {path}")
}

pub async fn unwrap(context: &Context, unwrap: Unwrap) -> Outcome {
    let wrapped = optional_arg(unwrap.args, "0-1")?;
    let client = context.client().await?;
    let wrapped = wrapped.filter(|token| !client.config().token.constant_time_eq(token.as_bytes()));
    let (client, body) = match wrapped {
        None => (client, Value::Null),
        // Without a token of its own the client sends the wrapping token.
        Some(token) if client.config().token.is_empty() => {
            (client.with(|config| config.token = token.as_str().into()), Value::Null)
        }
        Some(token) => (client, json!({ "token": token })),
    };
    let client = client.with(|config| config.wrap_ttl = None);
    let answer = context.write(&client, ApiRequest::put("sys/wrapping/unwrap", body)).await;
    match answer.map_err(|failure| failure.context("Error unwrapping"))? {
        Some(answer) => output::print_secret(context, &answer),
        None => Err(Failure::server("Could not find wrapped response")),
    }
}

fn to_query_pairs(data: &Map<String, Value>) -> Vec<(String, String)> {
    let mut query = Vec::new();
    for (key, value) in data {
        match value {
            Value::Array(values) => query.extend(values.iter().map(|value| (key.clone(), to_query_value(value)))),
            value => query.push((key.clone(), to_query_value(value))),
        }
    }
    query
}

fn to_query_value(value: &Value) -> String {
    crate::cli::value::format_like_go(value)
}
