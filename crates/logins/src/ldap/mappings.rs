//! Users and groups of the directory to which this server gives policies.

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::config;
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_backend::{Call, MountTxn, fields, json as record};

/// Whether a name belongs to a user or to a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MappingKind {
    User,
    Group,
}

impl MappingKind {
    /// The folder of the records.
    pub(super) fn folder(self) -> &'static str {
        match self {
            MappingKind::User => "user/",
            MappingKind::Group => "group/",
        }
    }
}

/// The stored record of a user or a group.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct PolicyMapping {
    pub policies: Vec<String>,
    /// Groups of a user in addition to those in the directory.
    pub groups: Vec<String>,
}

/// Reads a record. The configuration has folded the name already.
pub(super) async fn get(txn: &mut dyn MountTxn, kind: MappingKind, name: &str) -> Result<Option<PolicyMapping>> {
    record::get(txn, &format!("{}{name}", kind.folder())).await
}

/// The storage key of a record. The configuration says whether upper and lower case differ.
async fn storage_key(txn: &mut dyn MountTxn, kind: MappingKind, name: &str) -> Result<String> {
    let config = config::load(txn).await?.unwrap_or_default();
    Ok(format!("{}{}", kind.folder(), config.normalize_name(name)))
}

pub(super) async fn list(call: Call<'_>, kind: MappingKind) -> Result<Response> {
    // A name may have slashes, which a list of keys would take for folders.
    let (after, asked) = fields::parse_page_params(call.request)?;
    let limit = asked.min(call.limits.list_page);
    let names = call.txn.scan(kind.folder(), &after, limit).await?;
    match names.is_empty() {
        true => Err(Error::Absent),
        false => Ok(Response { more: names.len() == limit && limit < asked, ..Response::keys(names) }),
    }
}

pub(super) async fn read(call: Call<'_>, name: &str, kind: MappingKind) -> Result<Response> {
    let key = storage_key(call.txn, kind, name).await?;
    let known: PolicyMapping = record::get(call.txn, &key).await?.ok_or(Error::Absent)?;
    Ok(Response::data(match kind {
        MappingKind::User => json!({ "policies": known.policies, "groups": known.groups.join(",") }),
        MappingKind::Group => json!({ "policies": known.policies }),
    }))
}

pub(super) async fn write(call: Call<'_>, name: &str, kind: MappingKind) -> Result<Response> {
    let key = storage_key(call.txn, kind, fields::check_write_path(name)?).await?;
    // As in Vault, a grant that the write leaves out ends.
    let policies = call.request.list("policies")?.unwrap_or_default();
    let groups = if kind == MappingKind::User { call.request.list("groups")?.unwrap_or_default() } else { Vec::new() };
    let known = PolicyMapping { policies: holdfast_backend::policy::name::normalize_for_token(&policies), groups };
    record::put(call.txn, &key, &known);
    Ok(Response::empty())
}

pub(super) async fn delete(call: Call<'_>, name: &str, kind: MappingKind) -> Result<Response> {
    let key = storage_key(call.txn, kind, fields::check_write_path(name)?).await?;
    call.txn.delete(&key);
    Ok(Response::empty())
}
