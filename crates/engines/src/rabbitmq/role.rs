//! Roles: the tags and the permissions of new users.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_backend::{Call, MountTxn, json as record};
use holdfast_base::text::json::parse_field;

pub(super) const VHOSTS_EXAMPLE: &str = r#"{"/": {"configure": "", "write": ".*", "read": ".*"}}"#;

pub(super) const TOPICS_EXAMPLE: &str = r#"{"/": {"amq.topic": {"write": "^orders", "read": ".*"}}}"#;

pub(super) const ROLES: &str = "roles/";

/// Maximum number of permissions of a role. Each one costs a request to RabbitMQ while the client waits.
const PERMISSIONS_MAX: usize = 1000;

#[derive(Serialize, Deserialize)]
pub(super) struct Role {
    /// Separated by commas.
    pub tags: String,
    pub vhosts: BTreeMap<String, Permission>,
    /// By virtual host and exchange.
    pub vhost_topics: BTreeMap<String, BTreeMap<String, TopicPermission>>,
}

/// Regular expressions for the names of queues and exchanges. An empty one allows nothing.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Permission {
    #[serde(alias = "Configure")]
    configure: String,
    #[serde(alias = "Write")]
    write: String,
    #[serde(alias = "Read")]
    read: String,
}

/// Regular expressions for routing keys.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct TopicPermission {
    #[serde(alias = "Write")]
    pub write: String,
    #[serde(alias = "Read")]
    pub read: String,
}

pub(super) async fn load(txn: &mut dyn MountTxn, name: &str) -> Result<Option<Role>> {
    record::get(txn, &format!("{ROLES}{name}")).await
}

pub(super) async fn read(call: Call<'_>, name: &str) -> Result<Response> {
    Ok(Response::data(json!(load(call.txn, name).await?.ok_or(Error::Absent)?)))
}

pub(super) async fn write(call: Call<'_>, name: &str) -> Result<Response> {
    let tags = call.request.text("tags")?.unwrap_or_default();
    let vhosts = parse_object(call.request, "vhosts", VHOSTS_EXAMPLE)?;
    if tags.is_empty() && vhosts.is_none() {
        return Err(Error::invalid("a role needs tags or vhosts"));
    }
    let vhost_topics = parse_object(call.request, "vhost_topics", TOPICS_EXAMPLE)?.unwrap_or_default();
    let role = Role { tags, vhosts: vhosts.unwrap_or_default(), vhost_topics };
    let topics: usize = role.vhost_topics.values().map(|exchanges| exchanges.len().max(1)).sum();
    if role.vhosts.len() + topics > PERMISSIONS_MAX {
        return Err(Error::invalid(format!("vhosts and vhost_topics have more than {PERMISSIONS_MAX} permissions")));
    }
    record::put(call.txn, &format!("{ROLES}{name}"), &role);
    Ok(Response::empty())
}

pub(super) async fn delete(call: Call<'_>, name: &str) -> Result<Response> {
    call.txn.delete(&format!("{ROLES}{name}"));
    Ok(Response::empty())
}

/// Vault takes JSON in a text, and returns an object. A write takes both, so that a client can send back what it has read.
fn parse_object<T: DeserializeOwned>(request: &Request, field: &str, example: &str) -> Result<Option<T>> {
    let parsed = match request.field(field).filter(|value| *value != "") {
        None => return Ok(None),
        Some(Value::String(text)) => parse_field(text).ok(),
        Some(object) => Deserialize::deserialize(object).ok(),
    };
    parsed.ok_or_else(|| Error::field(field, &format!("expected JSON such as {example}")))
}
