//! `kv metadata`: the metadata of a KV version 2 store.

use std::time::Duration;

use serde_json::{Map, Value, json};

use super::exact_args;
use super::kv::{MountFlag, print_path_header, print_section};
use super::kv_path::KvPath;
use crate::cli::context::Context;
use crate::cli::output::{self, Format};
use crate::cli::{Failure, Outcome};
use crate::client::{ApiRequest, ApiSecret, Client};
use holdfast_base::duration::format_like_go;

/// This command has subcommands for the metadata of a key: its versions, its settings, its custom metadata.
#[derive(Debug, clap::Subcommand)]
pub enum Metadata {
    /// Delete all versions and metadata for a key in the KV store.
    Delete(KeyArgs),
    /// Retrieve key metadata from the KV store.
    Get(KeyArgs),
    /// Patch key settings in the KV store.
    Patch(PatchArgs),
    /// Set or update key settings in the KV store.
    Put(PutArgs),
}

/// A single key.
#[derive(Debug, clap::Args)]
pub struct KeyArgs {
    #[command(flatten)]
    mount: MountFlag,
    #[arg(value_name = "KEY")]
    args: Vec<String>,
}

/// A key's settings.
#[derive(Debug, clap::Args)]
pub struct Settings {
    /// Whether every write of the key needs check-and-set. The default is the mount's setting.
    #[arg(long, value_name = "bool", num_args = 0..=1, require_equals = true, default_missing_value = "true",
        value_parser = crate::cli::args::parse_boolean)]
    cas_required: Option<bool>,
    /// A key=value to keep with the key. May be given several times.
    #[arg(long, value_name = "key=value", value_parser = crate::cli::args::parse_pair)]
    custom_metadata: Vec<(String, String)>,
    /// Time after which a version is deleted. The default is the mount's setting.
    #[arg(long, value_name = "duration", value_parser = crate::cli::args::parse_duration)]
    delete_version_after: Option<Duration>,
    /// Number of versions to keep. The default is the mount's setting.
    #[arg(long, value_name = "int", value_parser = crate::cli::args::parse_integer)]
    max_versions: Option<i64>,
}

#[derive(Debug, clap::Args)]
pub struct PutArgs {
    #[command(flatten)]
    settings: Settings,
    #[command(flatten)]
    key: KeyArgs,
}

#[derive(Debug, clap::Args)]
pub struct PatchArgs {
    #[command(flatten)]
    settings: Settings,
    /// A custom metadata key to remove. May be given several times.
    #[arg(long, value_name = "string")]
    remove_custom_metadata: Vec<String>,
    #[command(flatten)]
    key: KeyArgs,
}

pub async fn run(context: &Context, metadata: Metadata) -> Outcome {
    match metadata {
        Metadata::Get(args) => get(context, args).await,
        Metadata::Put(args) => put(context, args).await,
        Metadata::Patch(args) => patch(context, args).await,
        Metadata::Delete(args) => delete(context, args).await,
    }
}

async fn resolve_metadata_path(context: &Context, key: KeyArgs) -> Result<(Client, String), Failure> {
    let [path] = exact_args(key.args)?;
    let client = context.client().await?;
    let place = KvPath::find(context, &client, &key.mount, &path).await?;
    if !place.v2 {
        return Err(Failure::local("Metadata not supported on KV Version 1"));
    }
    Ok((client, place.path("metadata")))
}

async fn get(context: &Context, key: KeyArgs) -> Outcome {
    let (client, path) = resolve_metadata_path(context, key).await?;
    let answer = context.send_optional(&client, ApiRequest::get(path.clone())).await;
    let answer = answer.map_err(|failure| failure.context(format!("Error reading {path}")))?;
    let Some(secret) = answer else {
        return Err(Failure::server(format!("No value found at {path}")));
    };
    if context.format != Format::Table || secret.wrap_info.is_some() || context.field().is_some() {
        return output::print_secret(context, &secret);
    }
    print_metadata(&secret, &path)
}

fn print_metadata(secret: &ApiSecret, path: &str) -> Outcome {
    let mut metadata = secret.data.clone().unwrap_or_default();
    let Some(Value::Object(versions)) = metadata.remove("versions") else {
        return Err(Failure::server(format!("No value found at {path}")));
    };
    print_path_header(path, "Metadata Path");
    print_section("Metadata", &metadata);
    let mut versions: Vec<(u64, &Map<String, Value>)> =
        versions.iter().filter_map(|(number, version)| Some((number.parse().ok()?, version.as_object()?))).collect();
    versions.sort_by_key(|(number, _)| *number);
    for (number, version) in versions {
        output::print_line("");
        print_section(&format!("Version {number}"), version);
    }
    Ok(0)
}

fn settings_body(settings: &Settings) -> Map<String, Value> {
    let mut body = Map::new();
    if let Some(required) = settings.cas_required {
        body.insert("cas_required".to_string(), required.into());
    }
    if let Some(versions) = settings.max_versions.filter(|versions| *versions >= 0) {
        body.insert("max_versions".to_string(), versions.into());
    }
    if let Some(after) = settings.delete_version_after {
        body.insert("delete_version_after".to_string(), format_like_go(after).into());
    }
    if !settings.custom_metadata.is_empty() {
        body.insert("custom_metadata".to_string(), custom_metadata_json(settings));
    }
    body
}

fn custom_metadata_json(settings: &Settings) -> Value {
    settings
        .custom_metadata
        .iter()
        .map(|(key, value)| (key.clone(), Value::from(value.clone())))
        .collect::<Map<_, _>>()
        .into()
}

async fn put(context: &Context, args: PutArgs) -> Outcome {
    let body = settings_body(&args.settings);
    let (client, path) = resolve_metadata_path(context, args.key).await?;
    write_and_print(context, &client, ApiRequest::put(path, body.into())).await
}

async fn patch(context: &Context, args: PatchArgs) -> Outcome {
    let mut body = settings_body(&args.settings);
    let mut custom = custom_metadata_json(&args.settings);
    for key in &args.remove_custom_metadata {
        custom[key.as_str()] = Value::Null;
    }
    body.insert("custom_metadata".to_string(), custom);
    let (client, path) = resolve_metadata_path(context, args.key).await?;
    write_and_print(context, &client, ApiRequest::merge_patch(path, json!(body))).await
}

async fn write_and_print(context: &Context, client: &Client, request: ApiRequest) -> Outcome {
    let path = request.path.clone();
    let answer = context.write(client, request).await;
    let answer = answer.map_err(|failure| failure.context(format!("Error writing data to {path}")))?;
    output::print_write_result(context, answer.as_ref(), &format!("Success! Data written to: {path}"))
}

async fn delete(context: &Context, key: KeyArgs) -> Outcome {
    let (client, path) = resolve_metadata_path(context, key).await?;
    let done = context.send(&client, ApiRequest::delete(path.clone())).await;
    done.map_err(|failure| failure.context(format!("Error deleting {path}")))?;
    output::print_line(&format!("Success! Data deleted (if it existed) at: {path}"));
    Ok(0)
}
