//! Fields that many endpoints have in common. They are parsed as leniently as in Vault's API.

use serde_json::Value;

use crate::logical::route::{Field, FieldKind};
use crate::logical::{Error, Request, Response, Result};
use crate::policy::path::with_trailing_slash;
use crate::{Call, MountTxn};

/// Name after which a list starts.
pub const AFTER: Field =
    Field::new("after", FieldKind::Text, "Name after which the list starts. It does not have to exist.");

/// Maximum length of a list.
pub const LIMIT: Field = Field::new("limit", FieldKind::Integer, "Maximum number of names; by default all.");

/// Names in the answer to a list operation.
pub const KEYS: Field = Field::new("keys", FieldKind::List, "Names in byte order. Names of folders end with a slash.");

/// Any field, for writes that store the whole body.
pub const FREE: Field = Field::new("*", FieldKind::Any, "Any fields to store.");

/// Fields with which Vault Enterprise rotates a mount's own password by time.
pub const ROOT_ROTATION: [Field; 3] = {
    const REFUSAL: &str = "this password cannot be rotated automatically: leave the field out";
    [
        Field::unsupported("rotation_period", REFUSAL),
        Field::unsupported("rotation_schedule", REFUSAL),
        Field::unsupported("rotation_policy", REFUSAL),
    ]
};

/// Returns the path of a write, which must be neither empty nor a folder.
pub fn check_write_path(path: &str) -> Result<&str> {
    if path.is_empty() || path.ends_with('/') {
        return Err(Error::invalid("cannot write to a path ending in '/'"));
    }
    Ok(path)
}

/// Returns a duration that may be negative, in whole seconds. Fractions are cut off.
pub fn parse_signed_seconds(request: &Request, field: &str) -> Result<Option<i64>> {
    let Some(text) = request.text(field)? else { return Ok(None) };
    let text = text.trim();
    if text.is_empty() {
        return Ok(None);
    }
    let (sign, digits) = text.strip_prefix('-').map_or((1, text), |rest| (-1, rest));
    match holdfast_base::duration::parse(digits) {
        Some(duration) => Ok(Some(sign * i64::try_from(duration.as_secs()).unwrap_or(i64::MAX))),
        None => Err(Error::field(field, "expected a duration such as 300, \"300s\" or \"1h\"")),
    }
}

/// Returns the fields `after` and `limit` of a list request.
pub fn parse_page_params(request: &Request) -> Result<(String, usize)> {
    let after = request.text("after")?.unwrap_or_default();
    if request.field("limit").is_some_and(|limit| limit == "max") {
        return Ok((after, usize::MAX));
    }
    let limit = match request.integer("limit")? {
        Some(limit @ 1..) => usize::try_from(limit).unwrap_or(usize::MAX),
        _ => usize::MAX,
    };
    Ok((after, limit))
}

/// Returns one page of the names at any depth below `root` + `folder`. The core asks for further pages, and removes the
/// names that the caller may not see.
pub async fn scan_names(call: &mut Call<'_>, root: &str, folder: &str) -> Result<Vec<String>> {
    let (after, limit) = parse_page_params(call.request)?;
    let folder = with_trailing_slash(folder.to_string());
    call.txn.scan(&format!("{root}{folder}"), &after, limit.min(call.limits.list_page)).await
}

/// Serves a scan with [`scan_names`].
pub async fn serve_scan(mut call: Call<'_>, root: &str, folder: &str) -> Result<Response> {
    scan_names(&mut call, root, folder).await.map(Response::keys)
}

/// Returns the names below `root` + `folder`, one page at a time.
pub async fn serve_list(mut call: Call<'_>, root: &str, folder: &str) -> Result<Response> {
    let (names, more) = page_of_names(&mut call, root, folder).await?;
    Ok(Response { more, ..Response::keys(names) })
}

/// Returns the requested page of the names below `root` + `folder`, and whether the core must ask for the next one.
pub async fn page_of_names(call: &mut Call<'_>, root: &str, folder: &str) -> Result<(Vec<String>, bool)> {
    let (after, asked) = parse_page_params(call.request)?;
    let limit = asked.min(call.limits.list_page);
    let names = list_names(call.txn, root, folder, &after, limit).await?;
    let has_more = names.len() == limit && limit < asked;
    Ok((names, has_more))
}

/// Returns the names below `root` + `folder`, or status 404 if there are none.
pub async fn list_names(
    txn: &mut dyn MountTxn,
    root: &str,
    folder: &str,
    after: &str,
    limit: usize,
) -> Result<Vec<String>> {
    let slash = if folder.is_empty() || folder.ends_with('/') { "" } else { "/" };
    let names = txn.list(&format!("{root}{folder}{slash}"), after, limit).await?;
    if names.is_empty() { Err(Error::Absent) } else { Ok(names) }
}

/// Encodes a JSON value as a record: a format byte, and the JSON text with all numbers as they were sent.
pub fn encode_json(value: &Value) -> Vec<u8> {
    encode_record(value)
}

/// Like [`encode_json`], for the fields of an object.
pub fn encode_json_object(object: &serde_json::Map<String, Value>) -> Vec<u8> {
    encode_record(object)
}

fn encode_record(value: &impl serde::Serialize) -> Vec<u8> {
    // Most secrets fit, so the buffer seldom grows.
    let mut bytes = Vec::with_capacity(512);
    bytes.push(JSON);
    serde_json::to_writer(&mut bytes, value).expect("a JSON value always encodes");
    bytes
}

/// Decodes the result of [`encode_json`].
pub fn decode_json(bytes: &[u8]) -> Result<Value> {
    serde_json::from_str(json_text(bytes)?).map_err(|_| unknown_format_error())
}

/// Returns the JSON text in the result of [`encode_json`].
pub fn json_text(bytes: &[u8]) -> Result<&str> {
    bytes.strip_prefix(&[JSON]).and_then(|text| std::str::from_utf8(text).ok()).ok_or_else(unknown_format_error)
}

fn unknown_format_error() -> Error {
    Error::Internal("a record of an unknown format".to_string())
}

const JSON: u8 = 1;
