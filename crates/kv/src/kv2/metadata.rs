//! `metadata/`: settings and custom metadata of a key, deletion of a key, and lists of keys.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::custom_metadata;
use super::record::{self, Config, METADATA, Metadata};
use super::strip_trailing_slash;
use futures_util::future::BoxFuture;
use holdfast_backend::logical::list_page::ListPage;
use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_backend::{Call, MountTxn, fields};
use holdfast_base::runtime::UnixTime;

/// Returns whether the secret exists, also if all its versions are deleted.
pub(super) fn exists(call: Call<'_>) -> BoxFuture<'_, Result<bool>> {
    Box::pin(async move {
        let path = call.params.first().copied().unwrap_or_default();
        Ok(Metadata::load(call.txn, path).await?.is_some())
    })
}

/// Returns the settings, custom metadata and versions of a key.
pub(super) async fn read(call: Call<'_>, path: &str) -> Result<Response> {
    let path = strip_trailing_slash(path);
    let metadata = Metadata::load(call.txn, path).await?.ok_or(Error::Absent)?;
    Ok(Response::data(metadata.to_json()))
}

/// Changes the settings of a key, or creates the key. Replaces its custom metadata as a whole.
pub(super) async fn write(call: Call<'_>, path: &str) -> Result<Response> {
    let path = fields::check_write_path(path)?;
    let found = Metadata::load(call.txn, path).await?;
    apply_settings(call, path, found, |metadata, request| {
        if let Some(replacement) = request.text_map("custom_metadata")? {
            custom_metadata::check(&replacement)?;
            metadata.custom = replacement;
        }
        Ok(())
    })
    .await
}

/// Changes the settings of an existing key by a merge patch.
pub(super) async fn patch(call: Call<'_>, path: &str) -> Result<Response> {
    let path = fields::check_write_path(path)?;
    let found = Metadata::load(call.txn, path).await?.ok_or(Error::Absent)?;
    apply_settings(call, path, Some(found), |metadata, request| {
        // In a merge patch, null resets this setting. In other requests, null leaves it unchanged.
        if request.data.get("delete_version_after") == Some(&Value::Null) {
            metadata.delete_version_after = 0;
        }
        match request.data.contains_key("custom_metadata") {
            true => custom_metadata::patch(&mut metadata.custom, request.map("custom_metadata")?),
            false => Ok(()),
        }
    })
    .await
}

/// Deletes a key with all its versions. They cannot be restored.
pub(super) async fn delete(call: Call<'_>, path: &str) -> Result<Response> {
    let path = strip_trailing_slash(path);
    if let Some(metadata) = Metadata::load(call.txn, path).await? {
        for number in metadata.versions.keys() {
            record::delete_data(call.txn, path, *number);
        }
        record::delete_metadata(call.txn, path);
    }
    Ok(Response::empty())
}

/// Lists keys and folders.
pub(super) async fn list(call: Call<'_>, folder: &str) -> Result<Response> {
    if !call.request.flag("exclude_deleted")?.unwrap_or(false) {
        return fields::serve_list(call, METADATA, folder).await;
    }
    let (mut after, asked) = fields::parse_page_params(call.request)?;
    let limit = asked.min(call.limits.list_page);
    let folder = if folder.is_empty() || folder.ends_with('/') { folder.to_string() } else { format!("{folder}/") };
    let (prefix, mut kept) = (format!("{METADATA}{folder}"), Vec::new());
    while kept.len() < limit {
        let names = call.txn.list(&prefix, &after, call.limits.list_page.min(limit)).await?;
        let Some(last) = names.last() else { break };
        after.clone_from(last);
        for name in names {
            if name.ends_with('/') || !is_latest_deleted(call.txn, &folder, &name, call.now).await? {
                kept.push(name);
            }
        }
    }
    kept.truncate(limit);
    match kept.is_empty() {
        true => Err(Error::Absent),
        false => Ok(Response { more: kept.len() == limit && limit < asked, ..Response::keys(kept) }),
    }
}

async fn is_latest_deleted(txn: &mut dyn MountTxn, folder: &str, name: &str, now: UnixTime) -> Result<bool> {
    let found = Metadata::load(txn, &format!("{folder}{name}")).await?;
    Ok(found.is_some_and(|found| {
        found.versions.get(&found.current).is_some_and(|latest| latest.is_deleted(found.time(now)))
    }))
}

/// Lists keys and folders, with the metadata of each key.
pub(super) async fn list_detailed(mut call: Call<'_>, folder: &str) -> Result<Response> {
    let (keys, has_more) = fields::page_of_names(&mut call, METADATA, folder).await?;
    with_metadata(call.txn, folder, keys).await?.finish(has_more)
}

/// Lists the keys of a folder and its subfolders.
pub(super) async fn scan(call: Call<'_>, folder: &str) -> Result<Response> {
    if call.request.flag("exclude_deleted")?.unwrap_or(false) {
        return Err(Error::field("exclude_deleted", "is supported only for lists"));
    }
    fields::serve_scan(call, METADATA, folder).await
}

/// Lists the keys of a folder and its subfolders, with the metadata of each key.
pub(super) async fn scan_detailed(mut call: Call<'_>, folder: &str) -> Result<Response> {
    let keys = fields::scan_names(&mut call, METADATA, folder).await?;
    with_metadata(call.txn, folder, keys).await?.finish(false)
}

/// Returns the custom metadata of a key, or `None` if the key does not exist.
///
/// # Errors
/// If the record cannot be read.
pub async fn load_custom_metadata(txn: &mut dyn MountTxn, path: &str) -> Result<Option<BTreeMap<String, String>>> {
    Ok(Metadata::load(txn, path).await?.map(|metadata| metadata.custom))
}

async fn with_metadata(txn: &mut dyn MountTxn, folder: &str, keys: Vec<String>) -> Result<ListPage> {
    let folder = folder.trim_end_matches('/');
    let mut page = ListPage::default();
    for key in &keys {
        let path = if folder.is_empty() { key.clone() } else { format!("{folder}/{key}") };
        let shown = if key.ends_with('/') { None } else { Metadata::load(txn, &path).await? };
        page.push(key, shown.map_or_else(|| json!({}), |metadata| metadata.to_json()));
        if page.is_full() {
            break;
        }
    }
    Ok(page)
}

/// Applies the settings of the request, then `more`. A request without settings changes nothing.
async fn apply_settings(
    call: Call<'_>,
    path: &str,
    found: Option<Metadata>,
    more: impl FnOnce(&mut Metadata, &Request) -> Result<()> + Send,
) -> Result<Response> {
    let request = call.request;
    if !SETTINGS.iter().any(|field| request.data.contains_key(*field)) {
        return Ok(Response::empty());
    }
    let config = Config::load(call.txn).await?;
    check_cas(record::parse_integer(request, "metadata_cas")?, &config, found.as_ref())?;
    let mut metadata = found.unwrap_or_else(|| Metadata::new(call.now));
    let mut response = Response::empty();
    if let Some(max_versions) = record::parse_max_versions(request)? {
        metadata.max_versions = max_versions;
    }
    if let Some(cas_required) = record::parse_flag(request, "cas_required")? {
        metadata.cas_required = cas_required;
        if config.cas_required && !cas_required {
            response = response.warn(mandated_by_mount_warning("cas_required"));
        }
    }
    if let Some(required) = record::parse_flag(request, "metadata_cas_required")? {
        metadata.metadata_cas_required = required;
        if config.metadata_cas_required && !required {
            response = response.warn(mandated_by_mount_warning("metadata_cas_required"));
        }
    }
    if let Some(seconds) = record::parse_delete_version_after(request)? {
        if seconds < 0 {
            return Err(Error::invalid(format!(
                "error converting input for field \"delete_version_after\": cannot provide negative value '{seconds}'"
            )));
        }
        metadata.delete_version_after = seconds;
    }
    more(&mut metadata, request)?;
    metadata.metadata_version += 1;
    metadata.updated = call.now;
    metadata.store(call.txn, path);
    Ok(response)
}

fn check_cas(cas: Option<i64>, config: &Config, found: Option<&Metadata>) -> Result<()> {
    let is_required = config.metadata_cas_required || found.is_some_and(|metadata| metadata.metadata_cas_required);
    let problem = match (cas, found) {
        (None, _) if is_required => "metadata check-and-set parameter required for this call",
        (Some(cas), None) if cas != 0 => "metadata_cas must be 0 when creating new metadata",
        (Some(cas), Some(metadata)) if u64::try_from(cas) != Ok(metadata.metadata_version) => {
            "metadata check-and-set parameter does not match the current version"
        }
        _ => return Ok(()),
    };
    Err(Error::invalid(problem))
}

fn mandated_by_mount_warning(field: &str) -> String {
    format!("\"{field}\" set to false, but is mandated by backend config. This value will be ignored.")
}

/// Fields that change the metadata.
pub(super) const SETTINGS: [&str; 5] =
    ["max_versions", "cas_required", "metadata_cas_required", "delete_version_after", "custom_metadata"];
