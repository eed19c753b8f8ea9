//! The connection to RabbitMQ, and the duration of leases.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::template::{REPEATED_NAMES, repeats_usernames};
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_backend::{Call, Effect, MountTxn, json as record};
use holdfast_base::url::UrlParts;
use holdfast_outbound::Address;

pub(super) const CONNECTION: &str = "config/connection";
pub(super) const LEASE: &str = "config/lease";

const DEFAULT_USERNAME_TEMPLATE: &str = "{{.DisplayName}}-{{uuid}}";

#[derive(Serialize, Deserialize)]
pub(super) struct Connection {
    /// URL of the management API, without a final slash.
    pub url: String,
    pub username: String,
    pub password: String,
    pub password_policy: String,
    pub username_template: String,
}

/// 0 stands for the value of the mount.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct LeaseConfig {
    pub ttl: Duration,
    pub max_ttl: Duration,
}

pub(super) async fn load_connection(txn: &mut dyn MountTxn) -> Result<Connection> {
    let found = record::get(txn, CONNECTION).await?;
    found.ok_or_else(|| Error::invalid("the mount has no connection to RabbitMQ: write config/connection"))
}

pub(super) async fn write_connection(call: Call<'_>) -> Result<Effect> {
    let optional = |field: &str| call.request.text(field).map(|text| text.filter(|text| !text.is_empty()));
    let username_template = optional("username_template")?.unwrap_or_else(|| DEFAULT_USERNAME_TEMPLATE.into());
    let connection = Connection {
        url: call.request.required_text("connection_uri")?.trim_end_matches('/').to_string(),
        username: call.request.required_text("username")?,
        password: call.request.required_text("password")?,
        password_policy: optional("password_policy")?.unwrap_or_default(),
        username_template,
    };
    let repeats_names = repeats_usernames(&connection.username_template, &call)?;
    let is_http = |url: UrlParts<'_>| ["http", "https"].iter().any(|scheme| url.scheme.eq_ignore_ascii_case(scheme));
    let url = &connection.url;
    if !UrlParts::split(url).is_some_and(is_http) || url.contains(['?', '#']) || Address::parse(url).is_err() {
        return Err(Error::field(
            "connection_uri",
            "expected the URL of the management API, such as https://HOST:15671",
        ));
    }
    if call.request.flag("verify_connection")? == Some(true) && call.told.is_none() {
        return Ok(Effect::Ask(json!(connection)));
    }
    record::put(call.txn, CONNECTION, &connection);
    Ok(if repeats_names { Response::empty().warn(REPEATED_NAMES) } else { Response::empty() }.into())
}

pub(super) async fn load_lease(txn: &mut dyn MountTxn) -> Result<Option<LeaseConfig>> {
    record::get(txn, LEASE).await
}

pub(super) async fn read_lease(call: Call<'_>) -> Result<Response> {
    let lease = load_lease(call.txn).await?.ok_or(Error::Absent)?;
    Ok(Response::data(json!({ "ttl": lease.ttl.as_secs(), "max_ttl": lease.max_ttl.as_secs() })))
}

pub(super) async fn write_lease(call: Call<'_>) -> Result<Response> {
    let duration = |field: &str| call.request.duration(field).map(Option::unwrap_or_default);
    record::put(call.txn, LEASE, &LeaseConfig { ttl: duration("ttl")?, max_ttl: duration("max_ttl")? });
    Ok(Response::empty())
}
