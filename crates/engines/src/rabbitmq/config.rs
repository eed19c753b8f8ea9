//! The connection to RabbitMQ.

use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::rest::check_url;
use crate::template::{REPEATED_NAMES, repeats_usernames};
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_backend::{Call, Effect, MountTxn, deleted_settings, json as record};

pub(super) const CONNECTION: &str = "config/connection";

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

pub(super) async fn load_connection(txn: &mut dyn MountTxn) -> Result<Connection> {
    let found = record::get(txn, CONNECTION).await?;
    found.ok_or_else(|| Error::invalid("the mount has no connection to RabbitMQ: write config/connection"))
}

pub(super) async fn write_connection(mut call: Call<'_>) -> Result<Effect> {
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
    check_url("connection_uri", &connection.url, "the URL of the management API, such as https://HOST:15671")?;
    if call.request.flag("verify_connection")? == Some(true) && call.told.is_none() {
        return Ok(Effect::Ask(json!(connection)));
    }
    if let Some(former) = record::get::<Connection>(call.txn, CONNECTION).await? {
        deleted_settings::keep_if_moved(&mut call, &former, &former.url, &connection.url);
    }
    record::put(call.txn, CONNECTION, &connection);
    Ok(if repeats_names { Response::empty().warn(REPEATED_NAMES) } else { Response::empty() }.into())
}
