//! Deletes, restores and destroys versions.

use std::collections::BTreeSet;

use serde_json::Value;

use super::authors::Author;
use super::record::{self, Config, Metadata, Version};
use super::strip_trailing_slash;
use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_backend::{Call, fields};
use holdfast_base::runtime::UnixTime;

/// Marks the latest version as deleted.
pub(super) async fn delete_latest(call: Call<'_>, path: &str) -> Result<Response> {
    let path = strip_trailing_slash(path);
    let Some(metadata) = Metadata::load(call.txn, path).await? else { return Ok(Response::empty()) };
    let latest = BTreeSet::from([metadata.current]);
    Ok(delete_versions(call, path, metadata, &latest, "delete"))
}

/// Marks versions as deleted.
pub(super) async fn delete(call: Call<'_>, path: &str) -> Result<Response> {
    let path = fields::check_write_path(path)?;
    let numbers = parse_version_numbers(call.request)?;
    let Some(metadata) = Metadata::load(call.txn, path).await? else { return Ok(Response::empty()) };
    Ok(delete_versions(call, path, metadata, &numbers, "update"))
}

/// Restores deleted versions. Their time to live starts again.
pub(super) async fn undelete(call: Call<'_>, path: &str) -> Result<Response> {
    let path = fields::check_write_path(path)?;
    let numbers = parse_version_numbers(call.request)?;
    let Some(mut metadata) = Metadata::load(call.txn, path).await? else { return Ok(Response::empty()) };
    let after = Config::load(call.txn).await?.version_lifetime(&metadata);
    let author = Author::of_call(&call, "undelete");
    for number in numbers.iter().filter(|number| metadata.versions.get(number).is_some_and(|it| !it.destroyed)) {
        metadata.authors.set_deleter(*number, None);
        metadata.authors.set_last(author.as_ref());
    }
    Ok(update_versions(call, path, metadata, &numbers, |version, now| {
        if !version.destroyed {
            version.deleted = after.map(|after| now.plus(after));
        }
    }))
}

/// Removes the data of versions. They cannot be restored.
pub(super) async fn destroy(call: Call<'_>, path: &str) -> Result<Response> {
    let path = fields::check_write_path(path)?;
    let numbers = parse_version_numbers(call.request)?;
    let Some(metadata) = Metadata::load(call.txn, path).await? else { return Ok(Response::empty()) };
    for number in numbers.iter().filter(|number| metadata.versions.contains_key(number)) {
        record::delete_data(call.txn, path, *number);
    }
    Ok(update_versions(call, path, metadata, &numbers, |version, _| version.destroyed = true))
}

/// Marks the readable ones of the given versions as deleted by the caller.
fn delete_versions(
    call: Call<'_>,
    path: &str,
    mut metadata: Metadata,
    numbers: &BTreeSet<u64>,
    operation: &str,
) -> Response {
    let author = Author::of_call(&call, operation);
    for number in
        numbers.iter().filter(|number| metadata.versions.get(number).is_some_and(|it| it.is_readable(call.now)))
    {
        metadata.authors.set_deleter(*number, author.as_ref());
        metadata.authors.set_last(author.as_ref());
    }
    update_versions(call, path, metadata, numbers, mark_deleted)
}

/// Changes the given versions, and ignores numbers of versions that do not exist.
fn update_versions(
    call: Call<'_>,
    path: &str,
    mut metadata: Metadata,
    numbers: &BTreeSet<u64>,
    change: impl Fn(&mut Version, UnixTime),
) -> Response {
    for number in numbers {
        if let Some(version) = metadata.versions.get_mut(number) {
            change(version, call.now);
            metadata.updated = call.now;
        }
    }
    metadata.authors.remove_unused();
    metadata.store(call.txn, path);
    Response::empty()
}

fn mark_deleted(version: &mut Version, now: UnixTime) {
    if version.is_readable(now) {
        version.deleted = Some(now);
    }
}

/// Reads the field `versions`: an array, a text with commas, or one number. Ignores negative numbers.
fn parse_version_numbers(request: &Request) -> Result<BTreeSet<u64>> {
    let wrong = || Error::field("versions", "expected a list of version numbers");
    let numbers: Vec<i64> = match request.data.get("versions") {
        Some(Value::Number(number)) => vec![number.as_i64().ok_or_else(wrong)?],
        _ => (request.list("versions")?.unwrap_or_default().iter())
            .map(|text| text.parse().map_err(|_| wrong()))
            .collect::<Result<_>>()?,
    };
    Ok(numbers.into_iter().filter_map(|number| u64::try_from(number).ok()).collect())
}
