//! `namespace`: create, list, change, lock and delete the children of the request's namespace.

use serde_json::{Map, Value, json};

use super::{clean_path, exact_args, optional_arg};
use crate::cli::context::Context;
use crate::cli::output::{self, Format};
use crate::cli::{Failure, Outcome};
use crate::client::{ApiRequest, ApiSecret};

const PATH: &str = "sys/namespaces";

#[derive(Debug, clap::Args)]
pub(crate) struct Namespace {
    #[command(subcommand)]
    command: NamespaceCommand,
}

#[derive(Debug, clap::Subcommand)]
enum NamespaceCommand {
    /// Create a namespace.
    Create(Create),
    /// Delete a namespace with all its data.
    Delete(Name),
    /// List the child namespaces.
    List(NoArguments),
    /// Refuse all requests to a namespace.
    Lock(LockPath),
    /// Display a namespace.
    Lookup(Name),
    /// Change the metadata of a namespace.
    Patch(Patch),
    /// List the namespaces at all levels below.
    Scan(NoArguments),
    /// Lift the lock of a namespace.
    Unlock(LockPath),
}

#[derive(Debug, clap::Args)]
struct Create {
    /// Metadata of the namespace, key=value. May be given several times.
    #[arg(long, value_name = "key=value", value_parser = crate::cli::args::parse_pair)]
    custom_metadata: Vec<(String, String)>,
    #[arg(value_name = "NAME")]
    args: Vec<String>,
}

#[derive(Debug, clap::Args)]
struct Patch {
    /// Metadata to add or replace, key=value. May be given several times.
    #[arg(long, value_name = "key=value", value_parser = crate::cli::args::parse_pair)]
    custom_metadata: Vec<(String, String)>,
    /// A key to remove from the metadata. May be given several times.
    #[arg(long, value_name = "string")]
    remove_custom_metadata: Vec<String>,
    #[arg(value_name = "NAME")]
    args: Vec<String>,
}

#[derive(Debug, clap::Args)]
struct Name {
    #[arg(value_name = "NAME")]
    args: Vec<String>,
}

#[derive(Debug, clap::Args)]
struct LockPath {
    #[arg(value_name = "[PATH]")]
    args: Vec<String>,
}

#[derive(Debug, clap::Args)]
struct NoArguments {
    #[arg(hide = true)]
    args: Vec<String>,
}

pub(super) async fn run(context: &Context, namespace: Namespace) -> Outcome {
    match namespace.command {
        NamespaceCommand::Create(args) => create(context, args).await,
        NamespaceCommand::Delete(name) => delete(context, name).await,
        NamespaceCommand::List(none) => list(context, none, "list").await,
        NamespaceCommand::Lock(path) => lock(context, path).await,
        NamespaceCommand::Lookup(name) => lookup(context, name).await,
        NamespaceCommand::Patch(args) => patch(context, args).await,
        NamespaceCommand::Scan(none) => list(context, none, "scan").await,
        NamespaceCommand::Unlock(path) => unlock(context, path).await,
    }
}

async fn create(context: &Context, create: Create) -> Outcome {
    let name = take_name(create.args)?;
    let metadata = to_map(create.custom_metadata);
    // Without this field, an existing namespace keeps its metadata.
    let body = if metadata.is_empty() { json!({}) } else { json!({ "custom_metadata": metadata }) };
    let answer = write(context, "creating", ApiRequest::put(format!("{PATH}/{name}"), body)).await?;
    output::print_secret(context, &answer.unwrap_or_default())
}

async fn patch(context: &Context, patch: Patch) -> Outcome {
    let name = take_name(patch.args)?;
    let mut metadata = to_map(patch.custom_metadata);
    metadata.extend(patch.remove_custom_metadata.into_iter().map(|key| (key, Value::Null)));
    let request = ApiRequest::merge_patch(format!("{PATH}/{name}"), json!({ "custom_metadata": metadata }));
    output::print_secret(context, &write(context, "patching", request).await?.unwrap_or_default())
}

async fn lookup(context: &Context, name: Name) -> Outcome {
    let request = ApiRequest::get(format!("{PATH}/{}", take_name(name.args)?));
    let answer = context.send_optional(&context.client().await?, request).await;
    let answer = answer.map_err(|failure| failure.context("Error looking up namespace"))?;
    output::print_secret(context, &answer.ok_or_else(|| Failure::server("Namespace not found"))?)
}

/// `operation` is `list` or `scan`.
async fn list(context: &Context, none: NoArguments, operation: &str) -> Outcome {
    exact_args::<0>(none.args)?;
    let answer = context.send_optional(&context.client().await?, ApiRequest::get(PATH).query(operation, "true")).await;
    match answer.map_err(|failure| failure.context("Error listing namespaces"))? {
        Some(answer) if answer.wrap_info.is_some() => output::print_secret(context, &answer),
        answer => output::print_list(context, answer.as_ref(), "No namespaces found"),
    }
}

async fn delete(context: &Context, name: Name) -> Outcome {
    // Only the server knows whether the path may have several names.
    let [given] = exact_args(name.args)?;
    let name = check_path(&given)?;
    let answer = write(context, "deleting", ApiRequest::delete(format!("{PATH}/{name}"))).await?;
    let is_for_person = context.format == Format::Table && context.field().is_none();
    // The answer for a missing namespace has only a warning.
    let answer = answer.filter(|it| !is_for_person || it.get("status").is_none() || !it.warnings().is_empty());
    output::print_write_result(context, answer.as_ref(), &format!("Success! Namespace deleted at: {name}/"))
}

async fn lock(context: &Context, path: LockPath) -> Outcome {
    let request = ApiRequest::put(lock_endpoint("lock", path)?, json!({}));
    output::print_secret(context, &write(context, "locking", request).await?.unwrap_or_default())
}

async fn unlock(context: &Context, path: LockPath) -> Outcome {
    let body = context.global.unlock_key.as_ref().map_or_else(|| json!({}), |key| json!({ "unlock_key": key }));
    let answer = write(context, "unlocking", ApiRequest::put(lock_endpoint("unlock", path)?, body)).await?;
    output::print_write_result(context, answer.as_ref(), "Success! The namespace is unlocked.")
}

async fn write(context: &Context, doing: &str, request: ApiRequest) -> Result<Option<ApiSecret>, Failure> {
    let answer = context.write(&context.client().await?, request).await;
    answer.map_err(|failure| failure.context(format!("Error {doing} namespace")))
}

fn lock_endpoint(action: &str, path: LockPath) -> Result<String, Failure> {
    Ok(match optional_arg(path.args, "0-1")? {
        Some(path) => format!("{PATH}/api-lock/{action}/{}", check_path(&path)?),
        None => format!("{PATH}/api-lock/{action}"),
    })
}

fn take_name(args: Vec<String>) -> Result<String, Failure> {
    let [given] = exact_args(args)?;
    let path = check_path(&given)?;
    match path.rsplit_once('/') {
        Some((parent, name)) => Err(Failure::local(format!(
            "A name cannot contain /. Give the parent as a flag: -namespace={parent} {name}"
        ))),
        None => Ok(path),
    }
}

/// The client would resolve dots, and reach another endpoint. An unset variable of a script would lock the parent.
fn check_path(given: &str) -> Result<String, Failure> {
    let path = clean_path(given);
    match path.split('/').any(|name| matches!(name, "" | "." | "..")) {
        true => Err(Failure::local(format!("{given:?} is not the name of a namespace"))),
        false => Ok(path),
    }
}

fn to_map(pairs: Vec<(String, String)>) -> Map<String, Value> {
    pairs.into_iter().map(|(key, value)| (key, Value::from(value))).collect()
}
