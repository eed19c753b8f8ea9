//! Finds the entries of a person or a token in audit logs, with those of the tokens that descend from them.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::cli::Failure;
use crate::cli::context::Context;
use crate::client::ApiRequest;
use holdfast_node::audit::redact::HASH_PREFIX;

#[derive(Default)]
pub(super) struct Callers {
    entities: BTreeSet<String>,
    /// Tokens and accessors, as the logs have them.
    tokens: BTreeSet<String>,
    /// The tokens that each other token has created, until [`Callers::add_descendants`].
    children: BTreeMap<String, Vec<String>>,
}

impl Callers {
    /// Asks the server only for a name, and for the hashes of a token or an accessor.
    pub async fn find(context: &Context, entity: Option<&str>, credential: Option<&str>) -> Result<Callers, Failure> {
        let mut callers = Callers::default();
        match (entity.map(str::trim), credential.map(str::trim)) {
            (Some(""), _) | (_, Some("")) => return Err(Failure::local("the entity, token or accessor is empty")),
            (Some(id), _) if is_uuid(id) => callers.entities.extend([id.to_string()]),
            (Some(name), _) => callers.entities = entity_ids(context, name).await?,
            (_, Some(hash)) if hash.starts_with(HASH_PREFIX) => callers.tokens.extend([hash.to_string()]),
            (_, Some(credential)) => callers.tokens = hashes(context, credential).await?,
            (None, None) => {}
        }
        Ok(callers)
    }

    /// Notes the token that an entry has created. The logs of several nodes have no common order, so this is a pass of its own.
    pub fn note(&mut self, entry: &Value) {
        let (caller, response) = (&entry["auth"], &entry["response"]);
        let wrapped = response["wrap_info"]["wrapped_accessor"].as_str();
        // A renewal has the token in its response too.
        let is_creation = entry["request"]["path"].as_str().is_some_and(|path| path.starts_with("auth/token/create"));
        let created = Vec::from_iter(names(&response["auth"]).chain(wrapped).filter(|_| is_creation).map(String::from));
        if self.includes(entry) {
            self.tokens.extend(created);
        } else if !created.is_empty() {
            names(caller).for_each(|name| self.children.entry(name.into()).or_default().extend(created.clone()));
        }
    }

    pub fn add_descendants(&mut self) {
        let mut next = Vec::from_iter(self.tokens.clone());
        while let Some(parent) = next.pop() {
            let children = self.children.remove(&parent).unwrap_or_default();
            next.extend(children.into_iter().filter(|child| self.tokens.insert(child.clone())));
        }
    }

    pub fn includes(&self, entry: &Value) -> bool {
        let auth = &entry["auth"];
        auth["entity_id"].as_str().is_some_and(|id| self.entities.contains(id))
            || names(auth).any(|name| self.tokens.contains(name))
    }
}

/// A batch token has no accessor.
fn names(auth: &Value) -> impl Iterator<Item = &str> {
    ["client_token", "accessor"].into_iter().filter_map(|field| auth[field].as_str().filter(|name| !name.is_empty()))
}

fn is_uuid(text: &str) -> bool {
    text.len() == 36 && text.chars().all(|c| c.is_ascii_hexdigit() || c == '-')
}

/// Returns the id of an entity, and those of the entities that were merged into it.
async fn entity_ids(context: &Context, name: &str) -> Result<BTreeSet<String>, Failure> {
    let client = context.client().await?;
    let found = context.send_optional(&client, ApiRequest::get(format!("identity/entity/name/{name}"))).await;
    let data =
        found.map_err(|failure| failure.context(format!("Error reading the entity {name}")))?.and_then(|it| it.data);
    let data = Value::from(data.ok_or_else(|| Failure::server(format!("No entity has the name {name}: give its ID")))?);
    let merged = data["merged_entity_ids"].as_array().into_iter().flatten();
    Ok(merged.chain([&data["id"]]).filter_map(Value::as_str).map(String::from).collect())
}

/// Returns a credential as each audit device writes it. A device may leave accessors unhashed.
async fn hashes(context: &Context, credential: &str) -> Result<BTreeSet<String>, Failure> {
    let client = context.client().await?.with(|config| (config.namespace, config.wrap_ttl) = (None, None));
    let failed = |failure: Failure| failure.context("Error asking for the hashes of the audit devices");
    let devices = context.send_optional(&client, ApiRequest::get("sys/audit")).await.map_err(failed)?;
    let mut found = BTreeSet::from([credential.to_string()]);
    for device in devices.and_then(|devices| devices.data).unwrap_or_default().keys() {
        let request = ApiRequest::post(
            format!("sys/audit-hash/{}", device.trim_end_matches('/')),
            json!({ "input": credential }),
        );
        let answer = context.write(&client, request).await.map_err(failed)?;
        found.extend(answer.as_ref().and_then(|answer| answer.get("hash")?.as_str()).map(String::from));
    }
    Ok(found)
}
