//! The processes of database plugins: one for each connection.

use std::sync::{Arc, Weak};

use prost_types::value::Kind;
use prost_types::{ListValue, Struct};
use serde_json::{Map, Value};

use crate::catalog::{self, PluginKind};
use crate::process::{Client, Process};
use crate::storage::Tenure;
use crate::wire::database::{DeleteUser, Initialize, NameParts, NewExpiration, NewPassword, NewUser, UpdateUser};
use crate::wire::{Text, Texts, timestamp};
use holdfast_backend::BoxResult;
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::plugin::{DatabaseSettings, PluginDatabase, UserChange};
use holdfast_base::sync::Mutex;
use holdfast_core::Core;

/// The engine owns the processes. This list can end them earlier.
#[derive(Default)]
pub(crate) struct Databases(Mutex<Vec<Weak<Database>>>);

pub(crate) struct Database {
    plugin: String,
    details: Map<String, Value>,
    client: Arc<Client>,
    process: Mutex<Option<Process>>,
}

impl Databases {
    pub async fn open(&self, core: &Core, settings: DatabaseSettings<'_>) -> Result<Arc<Database>> {
        let DatabaseSettings { plugin, version, details, verifies } = settings;
        let (kind, tenure) = (PluginKind::Database, Tenure::of(core));
        let start = async {
            let mut txn = tenure.ok_or(Error::Standby)?.begin(core).await?;
            Process::start(core, kind, plugin, &catalog::resolve(core, &mut txn, kind, plugin, version).await?.1).await
        };
        let unavailable = |error: Error| Error::Unavailable(error.to_string());
        let process = start.await.map_err(unavailable)?;
        let request = Initialize { details: Some(to_struct(details)), verifies };
        let reply = process.client.try_call("/dbplugin.v5.Database/Initialize", request).await.map_err(unavailable)?;
        let Initialize { details, .. } = reply.map_err(|status| Error::invalid(status.message()))?;
        let (details, client) = (from_struct(details.unwrap_or_default()), Arc::clone(&process.client));
        let database =
            Arc::new(Database { plugin: plugin.into(), details, client, process: Mutex::new(Some(process)) });
        let mut all = self.0.lock();
        // The end of a tenure must find the process in the list.
        if Tenure::of(core) != tenure {
            return Err(unavailable(Error::Standby));
        }
        all.retain(|known| known.strong_count() > 0);
        all.push(Arc::downgrade(&database));
        Ok(database)
    }

    /// Takes the processes of one plugin, or all, from their connections. The next request starts another.
    pub fn take(&self, plugin: Option<&str>) -> Vec<Process> {
        let all: Vec<_> = self.0.lock().iter().filter_map(Weak::upgrade).collect();
        let chosen = all.iter().filter(|database| plugin.is_none_or(|plugin| database.plugin == plugin));
        chosen.filter_map(|database| database.process.lock().take()).collect()
    }
}

impl PluginDatabase for Database {
    fn details(&self) -> &Map<String, Value> {
        &self.details
    }

    fn is_running(&self) -> bool {
        self.process.lock().is_some() && self.client.is_running()
    }

    fn change<'a>(&'a self, change: UserChange<'a>) -> BoxResult<'a, String> {
        const UPDATE: &str = "/dbplugin.v5.Database/UpdateUser";
        let texts = |statements: &[String]| Some(Texts { texts: statements.to_vec() });
        Box::pin(async move {
            let reply = match change {
                UserChange::Create { display_name, role, password, until, statements, rollback } => {
                    let request = NewUser {
                        name_parts: Some(NameParts { display_name: display_name.into(), role: role.into() }),
                        password: password.into(),
                        expiration: timestamp(until),
                        statements: texts(statements),
                        rollback: texts(rollback),
                    };
                    self.client.try_call("/dbplugin.v5.Database/NewUser", request).await
                }
                UserChange::SetPassword { user, password, statements } => {
                    let password = Some(NewPassword { password: password.into(), statements: texts(statements) });
                    self.client.try_call(UPDATE, UpdateUser { user: user.into(), password, expiration: None }).await
                }
                UserChange::Renew { user, until, statements } => {
                    let expiration =
                        Some(NewExpiration { expiration: timestamp(until), statements: texts(statements) });
                    self.client.try_call(UPDATE, UpdateUser { user: user.into(), password: None, expiration }).await
                }
                UserChange::Delete { user, statements } => {
                    let request = DeleteUser { user: user.into(), statements: texts(statements) };
                    self.client.try_call("/dbplugin.v5.Database/DeleteUser", request).await
                }
            };
            // The process may hang. The next request starts another.
            let reply = reply.inspect_err(|error| {
                if matches!(error, Error::Unknown(_)) {
                    self.process.lock().take();
                }
            })?;
            reply.map(|Text { text }| text).map_err(|status| Error::invalid(status.message()))
        })
    }
}

fn to_struct(fields: Map<String, Value>) -> Struct {
    Struct { fields: fields.into_iter().map(|(name, value)| (name, to_value(value))).collect() }
}

fn to_value(value: Value) -> prost_types::Value {
    let kind = match value {
        Value::Null => Kind::NullValue(0),
        Value::Bool(flag) => Kind::BoolValue(flag),
        Value::Number(number) => Kind::NumberValue(number.as_f64().unwrap_or(f64::NAN)),
        Value::String(text) => Kind::StringValue(text),
        Value::Array(items) => Kind::ListValue(ListValue { values: items.into_iter().map(to_value).collect() }),
        Value::Object(fields) => Kind::StructValue(to_struct(fields)),
    };
    prost_types::Value { kind: Some(kind) }
}

fn from_struct(message: Struct) -> Map<String, Value> {
    message.fields.into_iter().map(|(name, value)| (name, from_value(value))).collect()
}

fn from_value(value: prost_types::Value) -> Value {
    match value.kind {
        None | Some(Kind::NullValue(_)) => Value::Null,
        Some(Kind::BoolValue(flag)) => flag.into(),
        // Rust prints a whole number without a fraction.
        Some(Kind::NumberValue(number)) => number.to_string().parse().unwrap_or_default(),
        Some(Kind::StringValue(text)) => text.into(),
        Some(Kind::ListValue(list)) => list.values.into_iter().map(from_value).collect(),
        Some(Kind::StructValue(fields)) => from_struct(fields).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_come_back_as_they_were_sent() {
        let sent =
            serde_json::json!({ "port": 6379, "a": [0.5, null, true, { "b": "c" }] }).as_object().cloned().unwrap();
        assert_eq!(from_struct(to_struct(sent.clone())), sent);
    }
}
