//! KV version 2: objects with versions. Each key has one metadata record, which lists its versions, and one data record
//! per version. A write reads the metadata, then stores both records in one transaction.

mod authors;
pub mod changes;
pub mod custom_metadata;
mod data;
mod import;
mod metadata;
mod record;
mod routes;
mod subkeys;
pub mod transfer;
pub mod upgrade;
mod versions;

pub use metadata::load_custom_metadata;
pub use record::METADATA;

use crate::kv1::Kv1;
use holdfast_backend::endpoint::Endpoint;
use holdfast_backend::logical::{Operation, Response, Result};
use holdfast_backend::{Backend, BoxResult, Call, Description, MountTxn, Recover};
use record::Config;

pub struct Kv2;

impl Backend for Kv2 {
    fn about(&self) -> &'static str {
        "Stores objects by path, with versions: a write adds a version, and older versions can be read, deleted and \
         restored."
    }

    fn endpoints(&self) -> &'static [Endpoint] {
        routes::ENDPOINTS
    }

    fn describe(&self) -> Description<'_> {
        Description {
            recovery: Some(self),
            path_aliases: routes::PATH_ALIASES,
            snapshot_advice: Some("KV version 2 has its secrets below data/, and lists them below metadata/"),
            importer: Some(&Kv2),
            migrated_objects: import::KINDS,
            ..Kv1.describe()
        }
    }

    fn unknown_path(&self, path: &str, operation: Operation) -> Result<Response> {
        Ok(unknown_path_response(path, operation))
    }
}

impl Recover for Kv2 {
    fn recover<'a>(&'a self, call: Call<'a>, source: &'a str, snapshot: &'a mut dyn MountTxn) -> BoxResult<'a> {
        Box::pin(data::recover(call, source, snapshot))
    }

    fn has_live_object<'a>(&'a self, call: Call<'a>) -> BoxResult<'a, bool> {
        Box::pin(data::has_readable_version(call))
    }
}

async fn read_config(call: Call<'_>) -> Result<Response> {
    Ok(Response::data(Config::load(call.txn).await?.to_json()))
}

/// Returns the key of a read or a delete. A key never ends in a slash.
fn strip_trailing_slash(path: &str) -> &str {
    path.strip_suffix('/').unwrap_or(path)
}

/// Changes the given settings of the mount.
async fn write_config(call: Call<'_>) -> Result<Response> {
    let mut config = Config::load(call.txn).await?;
    if let Some(max_versions) = record::parse_max_versions(call.request)? {
        config.max_versions = max_versions;
    }
    if let Some(cas_required) = record::parse_flag(call.request, "cas_required")? {
        config.cas_required = cas_required;
    }
    if let Some(required) = record::parse_flag(call.request, "metadata_cas_required")? {
        config.metadata_cas_required = required;
    }
    if let Some(seconds) = record::parse_delete_version_after(call.request)? {
        // Any negative duration stops versions from expiring, for all keys.
        config.delete_version_after = seconds.max(-1);
    }
    config.store(call.txn);
    Ok(Response::empty())
}

/// Answers a path that no endpoint has, usually a path of KV version 1. Clients show the warning.
fn unknown_path_response(path: &str, operation: Operation) -> Response {
    let response = Response { absent: true, ..Response::default() };
    if !operation.lists() && ["data", "metadata", "delete", "undelete", "destroy"].contains(&path) {
        return response.warn("Non-listing operations on the root of a K/V v2 mount are not supported.");
    }
    let command = match operation {
        Operation::Read => "get",
        Operation::List => "list",
        Operation::Scan => "scan",
        Operation::Delete => "delete",
        Operation::Patch => "patch",
        _ => "put",
    };
    response.warn(format!(
        "Invalid path for a versioned K/V secrets engine. See the API docs for the appropriate API endpoints to use. If \
         using the Vault CLI, use 'vault kv {command}' for this operation."
    ))
}

#[cfg(test)]
mod tests;
