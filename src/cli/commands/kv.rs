//! `kv`: the key-value store, version 1 or 2 depending on the mount.

use serde_json::{Map, Value, json};

use super::data::{ListingKind, empty_listing_message};
use super::kv_compare::{self, Diff, Promote};
use super::kv_metadata::{self, Metadata};
use super::kv_path::KvPath;
use super::kv_transfer::{self, Transfer};
use super::kv_tree::{self, Search};
use super::{exact_args, mount, split_first_arg};
use crate::agent::variables;
use crate::cli::args::list_entries;
use crate::cli::context::Context;
use crate::cli::data::FileFormat;
use crate::cli::output::{self, Format};
use crate::cli::{Failure, Outcome, data, env_file, table};
use crate::client::{ApiRequest, ApiSecret, Client};

/// Interact with the key-value store.
#[derive(Debug, clap::Subcommand)]
pub enum Kv {
    /// Copy a secret or a folder, with all versions and metadata.
    Copy(Transfer),
    /// Delete versions in the KV store.
    Delete(Delete),
    /// Permanently remove one or more versions in the KV store.
    Destroy(VersionsArgs),
    /// Compare two secrets, versions or folders.
    Diff(Diff),
    /// Turn on versioning for a KV store.
    EnableVersioning(EnableVersioning),
    /// Retrieve data from the KV store.
    Get(Get),
    /// List data or secrets.
    List(List),
    /// Interact with metadata of the KV store.
    #[command(subcommand)]
    Metadata(Metadata),
    /// Move a secret or a folder, with all versions and metadata.
    Move(Transfer),
    /// Set or update data in the KV store without overwriting.
    Patch(Patch),
    /// Write keys of one secret into a new version of another.
    Promote(Promote),
    /// Set or update data in the KV store.
    Put(Put),
    /// Roll back to a previous version of data.
    Rollback(Rollback),
    /// List all names below a path, however deep.
    Scan(List),
    /// Find secrets by their names and custom metadata.
    Search(Search),
    /// Undelete versions in the KV store.
    Undelete(VersionsArgs),
}

#[derive(Debug, Default, clap::Args)]
pub struct MountFlag {
    /// Path at which the KV store is mounted. The argument is then a path inside the store; without this flag it begins with
    /// the mount.
    #[arg(long, value_name = "string", default_value = "")]
    pub mount: String,
}

#[derive(Debug, clap::Args)]
pub struct Get {
    #[command(flatten)]
    mount: MountFlag,
    /// With -format=env: allow a variable that can load code, such as NODE_OPTIONS. May be given several times.
    #[arg(long, value_name = "string")]
    allow: Vec<String>,
    /// The version to read. The default is the newest.
    #[arg(long, value_name = "int", value_parser = crate::cli::args::parse_integer)]
    version: Option<i64>,
    #[arg(value_name = "KEY")]
    args: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub struct Put {
    #[command(flatten)]
    mount: MountFlag,
    /// Write only if this is the current version; 0 means that the secret must not exist.
    #[arg(long, value_name = "int", value_parser = crate::cli::args::parse_integer)]
    cas: Option<i64>,
    /// The format of @FILE and of standard input: "json" or "env".
    #[arg(long, value_name = "string", default_value = "json", value_parser = FileFormat::parse)]
    format_in: FileFormat,
    #[arg(value_name = "KEY [DATA]")]
    args: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub struct Patch {
    #[command(flatten)]
    mount: MountFlag,
    /// Patch only if this is the current version.
    #[arg(long, value_name = "int", value_parser = crate::cli::args::parse_integer)]
    cas: Option<i64>,
    /// "patch": one PATCH request; "rw": read, change here, write. The default tries the first, then the second.
    #[arg(long, value_name = "string", default_value = "")]
    method: String,
    /// A key to remove. May be given several times.
    #[arg(long, value_name = "string")]
    remove_data: Vec<String>,
    /// The format of @FILE and of standard input: "json" or "env".
    #[arg(long, value_name = "string", default_value = "json", value_parser = FileFormat::parse)]
    format_in: FileFormat,
    #[arg(value_name = "KEY [DATA]")]
    args: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub struct Delete {
    #[command(flatten)]
    mount: MountFlag,
    /// The versions to delete, separated by commas. The default is the newest.
    #[arg(long, value_name = "string")]
    versions: Vec<String>,
    #[arg(value_name = "PATH")]
    args: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub struct VersionsArgs {
    #[command(flatten)]
    mount: MountFlag,
    /// The versions, separated by commas.
    #[arg(long, value_name = "string")]
    versions: Vec<String>,
    #[arg(value_name = "KEY")]
    args: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub struct EnableVersioning {
    #[arg(value_name = "PATH")]
    args: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub struct List {
    #[command(flatten)]
    mount: MountFlag,
    /// Show the secrets of all subfolders too, as a tree.
    #[arg(long)]
    tree: bool,
    #[arg(value_name = "PATH")]
    args: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub struct Rollback {
    #[command(flatten)]
    mount: MountFlag,
    /// The version to make current again.
    #[arg(long, value_name = "int", value_parser = crate::cli::args::parse_integer)]
    version: Option<i64>,
    #[arg(value_name = "KEY")]
    args: Vec<String>,
}

pub async fn run(context: &Context, kv: Kv) -> Outcome {
    match kv {
        Kv::Get(args) => get(context, args).await,
        Kv::Put(args) => put(context, args).await,
        Kv::Patch(args) => patch(context, args).await,
        Kv::Delete(args) => delete(context, args).await,
        Kv::Undelete(args) => change_versions(context, args, "undelete").await,
        Kv::Destroy(args) => change_versions(context, args, "destroy").await,
        Kv::Metadata(metadata) => kv_metadata::run(context, metadata).await,
        Kv::EnableVersioning(args) => {
            let [path] = exact_args(args.args)?;
            mount::enable_versioning(context, &path).await
        }
        Kv::List(args) => list(context, args, ("list", "listing", "value")).await,
        Kv::Scan(args) => list(context, args, ("scan", "scanning", "entries")).await,
        Kv::Search(args) => kv_tree::search(context, args).await,
        Kv::Move(args) => kv_transfer::run(context, args, kv_transfer::MOVE).await,
        Kv::Copy(args) => kv_transfer::run(context, args, kv_transfer::COPY).await,
        Kv::Diff(args) => kv_compare::diff(context, args).await,
        Kv::Promote(args) => kv_compare::promote(context, args).await,
        Kv::Rollback(args) => rollback(context, args).await,
    }
}

async fn get(context: &Context, get: Get) -> Outcome {
    let [path] = exact_args(get.args)?;
    let client = context.client().await?;
    let place = KvPath::find(context, &client, &get.mount, &path).await?;
    let path = place.path("data");
    let mut request = ApiRequest::get(path.clone());
    if let Some(version) = get.version.filter(|version| *version > 0 && place.v2) {
        request = request.query("version", version.to_string());
    }
    let answer = context.send_optional(&client, request).await;
    let answer = answer.map_err(|failure| failure.context(format!("Error reading {path}")))?;
    let Some(secret) = answer else {
        return Err(Failure::server(format!("No value found at {path}")));
    };
    let data = if place.v2 { secret.get("data").and_then(Value::as_object) } else { secret.data.as_ref() };
    if context.format == Format::Env {
        let data = data.ok_or_else(|| Failure::server(format!("No data found at {path}")))?;
        return print_variables(context, data, &get.allow).map_err(|failure| failure.context(&path));
    }
    if let Some(name) = context.field() {
        return get_field(context, &secret, name, &place, &path);
    }
    if secret.wrap_info.is_some() || context.format != Format::Table {
        return output::print_secret(context, &secret);
    }
    if !secret.warnings().is_empty() {
        output::print_error(&output::format_warnings(secret.warnings(), &context.brand));
    }
    if place.v2 {
        print_path_header(&path, "Secret Path");
    }
    if let Some(metadata) = secret.get("metadata").and_then(Value::as_object).filter(|_| place.v2) {
        print_section("Metadata", metadata);
        output::print_line("");
    }
    if let Some(data) = data {
        print_section("Data", data);
    }
    Ok(0)
}

fn print_variables(context: &Context, data: &Map<String, Value>, allowed: &[String]) -> Outcome {
    let mut data = data.clone();
    if let Some(field) = context.field() {
        let pair = data.remove_entry(field).ok_or_else(|| Failure::local(format!("Field {field:?} not present")))?;
        data = Map::from_iter([pair]);
    }
    let variables = variables::from_secret(&data, "", allowed).map_err(Failure::local)?;
    output::print_text(&String::from_iter(
        variables.iter().map(|(name, value)| env_file::format_line(name, value) + "\n"),
    ));
    Ok(0)
}

fn get_field(context: &Context, secret: &ApiSecret, name: &str, place: &KvPath, path: &str) -> Outcome {
    if !place.v2 {
        return output::print_secret(context, secret);
    }
    let Some(data) = secret.get("data").and_then(Value::as_object) else {
        return Err(Failure::server(format!("No data found at {path}")));
    };
    // `-field=data` is the field `data` if there is one, else all data.
    let value = match data.get(name) {
        None if name == "data" => Some(Value::Object(data.clone())),
        value => value.cloned(),
    };
    output::print_field(context, value, name, if context.brand.follows_vault() { "secret" } else { "map" })
}

async fn put(context: &Context, put: Put) -> Outcome {
    let (path, rest) = split_first_arg(put.args, ">1")?;
    let data = data::parse_secret(&context.runtime, &rest, put.format_in).await?;
    if rest.is_empty() {
        return Err(Failure::local("Must supply data"));
    }
    let client = context.client().await?;
    let place = KvPath::find(context, &client, &put.mount, &path).await?;
    let path = place.path("data");
    let cas = put.cas.filter(|cas| *cas >= 0);
    if let Some(cas) = cas.filter(|_| !place.v2) {
        check_v1_cas(context, &client, &path, cas).await?;
    }
    let body = if place.v2 { v2_write_body(data, cas) } else { Value::Object(data) };
    let answer = write(context, &client, ApiRequest::put(path.clone(), body)).await?;
    show_written(context, answer, &path, place.v2)
}

/// Checks for a store of version 1 that a secret does not exist. Such a store cannot compare versions, so a write at
/// the same moment stays unnoticed.
async fn check_v1_cas(context: &Context, client: &Client, path: &str, cas: i64) -> Result<(), Failure> {
    if cas > 0 {
        return Err(Failure::local("-cas needs a KV store of version 2; this store has version 1"));
    }
    let present = context.send_optional(client, ApiRequest { may_wait: Some(false), ..ApiRequest::get(path) }).await;
    match present.map_err(|failure| failure.context(format!("Error checking whether {path} exists (-cas=0)")))? {
        Some(_) => Err(Failure::server(format!("{path} already exists: nothing was written, because of -cas=0"))),
        None => Ok(()),
    }
}

/// Returns the body of a write to version 2.
fn v2_write_body(data: Map<String, Value>, cas: Option<i64>) -> Value {
    let options = cas.map_or_else(|| json!({}), |cas| json!({ "cas": cas }));
    json!({ "data": data, "options": options })
}

async fn write(context: &Context, client: &Client, request: ApiRequest) -> Result<Option<ApiSecret>, Failure> {
    let path = request.path.clone();
    let answer = context.write(client, request).await;
    answer.map_err(|failure| write_failure(failure, &path))
}

fn write_failure(failure: Failure, path: &str) -> Failure {
    failure.context(format!("Error writing data to {path}"))
}

fn show_written(context: &Context, answer: Option<ApiSecret>, path: &str, v2: bool) -> Outcome {
    let success = format!("Success! Data written to: {path}");
    let Some(secret) = answer else {
        return output::print_write_result(context, None, &success);
    };
    if context.field().is_some() || secret.wrap_info.is_some() || context.format != Format::Table || !v2 {
        return output::print_secret(context, &secret);
    }
    if !secret.warnings().is_empty() {
        output::print_error(&output::format_warnings(secret.warnings(), &context.brand));
    }
    print_path_header(path, "Secret Path");
    if let Some(metadata) = &secret.data {
        print_section("Metadata", metadata);
    }
    Ok(0)
}

async fn patch(context: &Context, patch: Patch) -> Outcome {
    let (path, rest) = split_first_arg(patch.args, ">1")?;
    let mut data = data::parse_secret(&context.runtime, &rest, patch.format_in).await?;
    if data.is_empty() && patch.remove_data.is_empty() {
        return Err(Failure::local("Must supply data"));
    }
    data.extend(patch.remove_data.into_iter().map(|key| (key, Value::Null)));
    let client = context.client().await?;
    let place = KvPath::find(context, &client, &patch.mount, &path).await?;
    if !place.v2 {
        return Err(Failure::server("K/V engine mount must be version 2 for patch support"));
    }
    let path = place.path("data");
    let cas = patch.cas.filter(|cas| *cas > 0);
    let answer = match patch.method.as_str() {
        "rw" => read_then_write(context, &client, &path, data, cas).await?,
        "" | "patch" => {
            let request = ApiRequest::merge_patch(path.clone(), v2_write_body(data.clone(), cas));
            match context.try_send(&client, request).await? {
                // PATCH is not allowed, but reading and writing may be.
                Err(error) if patch.method.is_empty() && matches!(error.status(), Some(403 | 405)) => {
                    let answer = read_then_write(context, &client, &path, data, cas).await?;
                    output::print_error(&format!(
                        "Data was written to {path} but we recommend that you add the \"patch\" capability to your ACL \
                         policy in order to use HTTP PATCH in the future."
                    ));
                    answer
                }
                answer => context.finish_write(answer).map_err(|failure| write_failure(failure, &path))?,
            }
        }
        other => return Err(Failure::server(format!("Unsupported method provided to -method flag: {other}"))),
    };
    show_written(context, answer, &path, true)
}

/// Reads the newest version, changes it and writes it back with check-and-set.
async fn read_then_write(
    context: &Context,
    client: &Client,
    path: &str,
    changes: Map<String, Value>,
    cas: Option<i64>,
) -> Result<Option<ApiSecret>, Failure> {
    context.check_dry_run_of_all(client, &[ApiRequest::get(path), ApiRequest::put(path, Value::Null)])?;
    let (mut data, version) = read_version(context, client, ApiRequest::get(path)).await?;
    if cas.is_some_and(|cas| cas != version) {
        return Err(Failure::server(format!("check-and-set parameter did not match the current version of {path}")));
    }
    for (key, value) in changes {
        match value {
            Value::Null => drop(data.remove(&key)),
            value => drop(data.insert(key, value)),
        }
    }
    write(context, client, ApiRequest::put(path, v2_write_body(data, Some(version)))).await
}

/// Returns the data and number of a version.
async fn read_version(
    context: &Context,
    client: &Client,
    request: ApiRequest,
) -> Result<(Map<String, Value>, i64), Failure> {
    let (secret, version) = read_existing(context, client, request.clone()).await?;
    let path = &request.path;
    let data = secret.get("data").and_then(Value::as_object).cloned();
    let data = data.ok_or_else(|| {
        Failure::server(format!("No existing data found at {path}; patch only works on existing data"))
    })?;
    Ok((data, version))
}

/// Returns the data at a path, even if it is deleted, and its version.
async fn read_existing(context: &Context, client: &Client, request: ApiRequest) -> Result<(ApiSecret, i64), Failure> {
    let path = request.path.clone();
    let answer = context.send_optional(client, ApiRequest { may_wait: Some(false), ..request }).await;
    let answer = answer.map_err(|failure| failure.context(format!("Error doing pre-read at {path}")))?;
    let secret = answer.ok_or_else(|| Failure::server(format!("No value found at {path}")))?;
    let version = secret.get("metadata").and_then(|metadata| metadata.get("version")).and_then(Value::as_i64);
    let version = version.ok_or_else(|| {
        Failure::server(format!("No existing metadata found at {path}; patch only works on existing data"))
    })?;
    Ok((secret, version))
}

async fn delete(context: &Context, delete: Delete) -> Outcome {
    let [path] = exact_args(delete.args)?;
    let client = context.client().await?;
    let place = KvPath::find(context, &client, &delete.mount, &path).await?;
    let path = place.path("data");
    let request = match delete.versions.is_empty() || !place.v2 {
        true => ApiRequest::delete(path.clone()),
        false => ApiRequest::put(place.path("delete"), json!({ "versions": list_entries(&delete.versions) })),
    };
    let answer = context.write(&client, request).await;
    let answer = answer.map_err(|failure| failure.context(format!("Error deleting {path}")))?;
    output::print_write_result(context, answer.as_ref(), &format!("Success! Data deleted (if it existed) at: {path}"))
}

async fn change_versions(context: &Context, args: VersionsArgs, what: &str) -> Outcome {
    let [path] = exact_args(args.args)?;
    if args.versions.is_empty() {
        return Err(Failure::local(format!(
            "No versions provided, use the \"-versions\" flag to specify the version to {what}."
        )));
    }
    let client = context.client().await?;
    let place = KvPath::find(context, &client, &args.mount, &path).await?;
    if !place.v2 {
        let (first, rest) = what.split_at(1);
        return Err(Failure::local(format!("{}{rest} not supported on KV Version 1", first.to_uppercase())));
    }
    let path = place.path(what);
    let answer =
        write(context, &client, ApiRequest::put(path.clone(), json!({ "versions": list_entries(&args.versions) })))
            .await?;
    output::print_write_result(context, answer.as_ref(), &format!("Success! Data written to: {path}"))
}

async fn list(context: &Context, list: List, (operation, doing, what): ListingKind) -> Outcome {
    let path = match (list.args.is_empty(), list.mount.mount.is_empty()) {
        // With -mount alone the whole mount is listed.
        (true, false) => String::new(),
        _ => {
            let [path] = exact_args(list.args)?;
            path
        }
    };
    let client = context.client().await?;
    let place = KvPath::find(context, &client, &list.mount, &path).await?;
    let path = place.path("metadata");
    if list.tree {
        return kv_tree::list(context, &client, &path).await;
    }
    let answer = context.send_optional(&client, ApiRequest::get(path.clone()).query(operation, "true")).await;
    let answer = answer.map_err(|failure| failure.context(format!("Error {doing} {path}")))?;
    if let Some(answer) = answer.as_ref().filter(|answer| answer.wrap_info.is_some()) {
        return output::print_secret(context, answer);
    }
    let message = empty_listing_message(answer.as_ref(), what, &path);
    // Unlike `list` this fails even if there are warnings.
    let answer = answer.filter(|answer| !answer.is_empty());
    output::print_list(context, answer.as_ref(), &message)
}

async fn rollback(context: &Context, rollback: Rollback) -> Outcome {
    let [path] = exact_args(rollback.args)?;
    let version = match rollback.version {
        None => return Err(Failure::local("Version flag must be specified")),
        Some(version) if version <= 0 => {
            return Err(Failure::local(format!("Invalid value {version} for the version flag")));
        }
        Some(version) => version,
    };
    let client = context.client().await?;
    let place = KvPath::find(context, &client, &rollback.mount, &path).await?;
    if !place.v2 {
        return Err(Failure::server("K/V engine mount must be version 2 for rollback support"));
    }
    let path = place.path("data");
    context.check_dry_run_of_all(&client, &[ApiRequest::get(&path), ApiRequest::put(&path, Value::Null)])?;
    let (_, current) = read_existing(context, &client, ApiRequest::get(path.clone())).await?;
    let request = ApiRequest::get(path.clone()).query("version", version.to_string());
    let (old, _) = read_existing(context, &client, request).await?;
    let metadata = old.get("metadata");
    let deleted = metadata.and_then(|m| m.get("deletion_time")).and_then(Value::as_str).is_some_and(|t| !t.is_empty());
    if deleted {
        return Err(Failure::server("Cannot roll back to a version that has been deleted"));
    }
    if metadata.and_then(|m| m.get("destroyed")).and_then(Value::as_bool) == Some(true) {
        return Err(Failure::server("Cannot roll back to a version that has been destroyed"));
    }
    let data = old.get("data").and_then(Value::as_object).cloned();
    let data = data.ok_or_else(|| Failure::server(format!("No data found at {path}")))?;
    let answer = write(context, &client, ApiRequest::put(path.clone(), v2_write_body(data, Some(current)))).await?;
    output::print_write_result(context, answer.as_ref(), &format!("Success! Data written to: {path}"))
}

/// Prints the path below its title.
pub fn print_path_header(path: &str, title: &str) {
    output::print_line(&table::pad_title(title, path.len()));
    output::print_line(&format!("{path}\n"));
}

/// Prints a map below its title.
pub fn print_section(title: &str, map: &Map<String, Value>) {
    output::print_line(&table::map_header(title, map));
    if !map.is_empty() {
        output::print_line(&table::format_map(map));
    }
}
