//! The connection to Nomad, and the roles. The key of each record is its path.

use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::rest::{TlsSettings, check_url, without_private_key};
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_backend::{BoxResult, Call, deleted_settings, json as record};

pub(super) const ACCESS: &str = "config/access";
pub(super) const ROLES: &str = "role/";

/// Characters of the id at the start of a token's name.
pub(super) const ID_LENGTH: usize = 20;

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Access {
    pub address: String,
    pub token: String,
    /// 0 for Nomad's own limit.
    pub max_token_name_length: usize,
    pub tls: TlsSettings,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Role {
    pub policies: Vec<String>,
    pub global: bool,
    /// `client` or `management`.
    #[serde(rename = "type")]
    pub kind: String,
}

pub(super) fn exists(call: Call<'_>) -> BoxResult<'_, bool> {
    Box::pin(async move { Ok(call.txn.get(call.path).await?.is_some()) })
}

pub(super) fn no_access_error() -> Error {
    Error::invalid("the mount has no connection to Nomad: write config/access")
}

pub(super) async fn read_access(call: Call<'_>) -> Result<Response> {
    let Access { address, max_token_name_length, tls, .. } =
        record::get(call.txn, ACCESS).await?.ok_or(Error::Absent)?;
    Ok(Response::data(json!({
        "address": address,
        "max_token_name_length": max_token_name_length,
        "ca_cert": without_private_key(&tls.ca_cert),
        "client_cert": without_private_key(&tls.client_cert),
    })))
}

pub(super) async fn write_access(mut call: Call<'_>) -> Result<Response> {
    let before: Access = record::get(call.txn, ACCESS).await?.unwrap_or_default();
    let length =
        call.request.integer("max_token_name_length")?.map_or(Ok(before.max_token_name_length), usize::try_from);
    let too_short = || Error::field("max_token_name_length", &format!("expected 0, or at least {ID_LENGTH}"));
    let access = Access {
        address: call.request.text("address")?.unwrap_or(before.address),
        token: call.request.text("token")?.unwrap_or(before.token),
        max_token_name_length: length.ok().filter(|length| !(1..ID_LENGTH).contains(length)).ok_or_else(too_short)?,
        tls: before.tls.updated(&call)?,
    };
    check_url("address", &access.address, "the URL of Nomad, such as https://nomad.example.com:4646")?;
    if access.token.is_empty() {
        return Err(Error::invalid("missing token: run `nomad acl bootstrap` if Nomad has none yet"));
    }
    if let Some(former) = deleted_settings::load_present_or_deleted::<Access>(call.txn, ACCESS).await? {
        deleted_settings::keep_if_moved(&mut call, &former, &former.address, &access.address);
    }
    call.txn.delete(&deleted_settings::storage_key(ACCESS));
    record::put(call.txn, ACCESS, &access);
    Ok(Response::empty())
}

pub(super) async fn read_role(call: Call<'_>) -> Result<Response> {
    let Role { policies, global, kind } = record::get(call.txn, call.path).await?.ok_or(Error::Absent)?;
    Ok(Response::data(
        json!({ "policies": Some(policies).filter(|names| !names.is_empty()), "global": global, "type": kind }),
    ))
}

pub(super) async fn write_role(call: Call<'_>) -> Result<Response> {
    let before: Option<Role> = record::get(call.txn, call.path).await?;
    let before = before.unwrap_or(Role { kind: "client".into(), ..Role::default() });
    let role = Role {
        policies: call.request.list("policies")?.unwrap_or(before.policies),
        global: call.request.flag("global")?.unwrap_or(before.global),
        kind: call.request.text("type")?.unwrap_or(before.kind),
    };
    match (role.kind.as_str(), role.policies.is_empty()) {
        ("client", true) => return Err(Error::field("policies", "a client token needs at least one")),
        ("management", false) => {
            return Err(Error::field("policies", "a management token has all rights, so it takes none"));
        }
        _ => record::put(call.txn, call.path, &role),
    }
    Ok(Response::empty())
}
