//! `sys/policies/history`: the earlier versions of policies.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::policies::{EXPIRATION, NAME, SLASHES, TEXT, WILDCARDS};
use super::policy_analysis::Viewer;
use crate::Core;
use crate::api::endpoint::{Endpoint, EndpointContext, list, read, serve};
use holdfast_backend::fields;
use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_backend::policy::name::normalize;
use holdfast_base::runtime::UnixTime;
use holdfast_node::identity::store;
use holdfast_node::state::policies;
use holdfast_node::state::policy_history::{self, PolicyVersion};

pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "policies/history",
        about: "Deleted policies whose history is kept. This is a preview.",
        fields: &[],
        verbs: &[list("Lists the names of those that the caller could read.", serve!(list_deleted))
            .in_namespaces()
            .with_response_fields(&[fields::KEYS])],
    },
    Endpoint {
        path: "policies/history/{name...}",
        about: "The last 20 versions of a policy. The caller also needs the right to read the policy. This is a preview.",
        fields: &[NAME, VERSION],
        verbs: &[read("Returns the list of versions, or with `version` that one with its text.", serve!(read_history))
            .in_namespaces()
            .with_response_fields(&[
                Field::new("versions", FieldKind::Any, "The versions without their texts, the newest first."),
                VERSION,
                Field::new("time", FieldKind::Text, "When the version was written (RFC 3339)."),
                Field::new("author", FieldKind::Text, "The display name of the token that wrote it; empty if unknown."),
                Field::new("entity_id", FieldKind::Text, "The entity of that token."),
                Field::new("entity_name", FieldKind::Text, "The entity's name, if the caller may read it."),
                Field::new("deleted", FieldKind::Flag, "Whether this version is a deletion, which has no text."),
                Field::new("cas_required", FieldKind::Flag, "For a deletion: whether the policy had this setting."),
                TEXT,
                EXPIRATION,
                SLASHES,
                WILDCARDS,
            ])],
    },
];

const VERSION: Field = Field::new("version", FieldKind::Integer, "The number of a version.");

async fn list_deleted(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let (mut viewer, reader) = (Viewer::new(core, context)?, core.state.reader(context.namespace()));
    let (prefix, name_of) = policy_history::deletions();
    let deleted: BTreeSet<String> = reader.all_keys(&prefix).await?.iter().map(|key| name_of(key)).collect();
    let (exist, mut names) = (reader.have_keys(deleted.iter().map(|name| policies::key(name))).await?, Vec::new());
    for (name, exists) in deleted.into_iter().zip(exist) {
        if !exists && viewer.may_read_policy(&name).await? {
            names.push(name);
        }
    }
    if names.is_empty() { Err(Error::Absent) } else { Ok(Response::keys(names)) }
}

async fn read_history(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let (name, mut viewer) = (normalize(context.param()), Viewer::new(core, context)?);
    if name.is_empty() || !viewer.may_read_policy(&name).await? {
        return Err(Error::Denied(vec![format!("this needs read on sys/policies/acl/{name}")]));
    }
    let wanted = context.request.integer(VERSION.name)?;
    let is_wanted = |number: &u64| wanted.is_none_or(|wanted| u64::try_from(wanted) == Ok(*number));
    let (numbers, mut shown) = (policy_history::numbers(context.txn, &name).await?, Vec::new());
    if numbers.is_empty() {
        let live = core.access.policy_record(context.unsealed, context.namespace(), &name).await?;
        let first = live.filter(|live| live.revision > 0).map(|live| PolicyVersion::first(&live.record.stored));
        if let Some((number, version)) = first.filter(|(number, _)| is_wanted(number)) {
            shown.push(version_to_json(&mut viewer, number, version, wanted.is_some()).await?);
        }
    }
    for number in numbers.into_iter().rev().filter(is_wanted) {
        if let Some(version) = policy_history::get(context.txn, &name, number).await? {
            shown.push(version_to_json(&mut viewer, number, version, wanted.is_some()).await?);
        }
    }
    match (wanted, shown.is_empty()) {
        (_, true) => Err(Error::Absent),
        (Some(_), _) => Ok(Response::data(shown.remove(0))),
        (None, _) => Ok(Response::data(json!({ "versions": shown }))),
    }
}

async fn version_to_json(
    viewer: &mut Viewer<'_>,
    number: u64,
    version: PolicyVersion,
    has_text: bool,
) -> Result<Value> {
    let mut entity_name = String::new();
    if let Some(entity) = store::entity(&mut viewer.txn, &version.entity_id).await?
        && viewer.may_read_identity("entity", &entity.id, &entity.name).await?
    {
        entity_name = entity.name;
    }
    let mut shown = json!({
        "version": number,
        "time": version.time.rfc3339(),
        "author": version.author,
        "entity_id": version.entity_id,
        "entity_name": entity_name,
        "deleted": version.content.is_none(),
    });
    if let Some(content) = version.content {
        shown[EXPIRATION.name] = content.expires.map(UnixTime::rfc3339).unwrap_or_default().into();
        shown[SLASHES.name] = content.slashes_in_templates.into();
        shown[WILDCARDS.name] = content.wildcards_in_templates.into();
        if has_text {
            shown[TEXT.name] = content.text.into();
        }
    } else {
        shown["cas_required"] = version.had_cas_required.into();
    }
    Ok(shown)
}
