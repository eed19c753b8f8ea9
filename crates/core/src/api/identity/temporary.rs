//! `identity/membership`: memberships in a group that end by themselves.
//!
//! They stand apart from `member_entity_ids`. Otherwise a tool that reads that list and writes it back would make them permanent.

use std::time::Duration;

use serde_json::{Value, json};

use crate::Core;
use crate::api::endpoint::{Endpoint, EndpointContext, delete, read, serve, update};
use crate::api::identity::{check_not_denied, optional_text};
use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_base::limits;
use holdfast_node::identity::record::TemporaryMembership;
use holdfast_node::identity::{Entity, Group, store};

pub(super) static ENDPOINTS: &[Endpoint] = &[Endpoint {
    path: "membership/{group...}",
    about: "The members that a group has for a while. This is a preview.",
    fields: &[
        Field::new("group", FieldKind::Text, "Name of the group.").ignores_case().names_from("group/name"),
        Field::new("entity", FieldKind::Text, "Id or name of the entity; for a write, by default that of the caller.")
            .main(),
        Field::new("ttl", FieldKind::Duration, "How long the membership lasts; at most 90 days.")
            .required()
            .with_example("1h"),
        Field::new("reason", FieldKind::Text, "Why the entity needs it.").required().with_example("Incident 4711"),
    ],
    verbs: &[
        read("Returns the present members.", serve!(read_members)).with_response_fields(&[Field::new(
            "members",
            FieldKind::Any,
            MEMBERS,
        )]),
        update("Makes the entity a member, or replaces its end and its reason.", serve!(grant))
            .refusing_unknown_fields()
            .daily("Grant access for a while")
            .with_response_fields(&[
                Field::new("entity_id", FieldKind::Text, "Id of the entity."),
                Field::new("entity_name", FieldKind::Text, "Name of the entity."),
                Field::new("expire_time", FieldKind::Text, "When the membership ends (RFC 3339)."),
                Field::new("reason", FieldKind::Text, "Why the entity needs it."),
                Field::new("granted_by", FieldKind::Text, "The display name of the token that has granted it."),
            ]),
        delete("Ends the membership of the entity now.", serve!(revoke)),
    ],
}];

pub(super) const MEMBERS: &str =
    "The temporary members, each with `entity_id`, `entity_name`, `expire_time`, `reason` and `granted_by`.";

const TTL_MAX: Duration = Duration::from_secs(90 * 24 * 3600);
const REASON_BYTES_MAX: usize = 512;

/// Number of temporary memberships of one entity.
const PER_ENTITY_MAX: usize = 64;

async fn requested_group(context: &mut EndpointContext<'_>) -> Result<Option<Group>> {
    let group = store::group_by_name(context.txn, context.param()).await?;
    group.iter().try_for_each(|group| check_not_denied(context, "group", &group.id, &group.name))?;
    Ok(group)
}

async fn named_entity(context: &mut EndpointContext<'_>, name: &str) -> Result<Entity> {
    let found = match store::entity(context.txn, name).await? {
        None => store::entity_by_name(context.txn, name).await?,
        found => found,
    };
    found.ok_or_else(|| Error::field("entity", "no entity of this namespace has this id or name"))
}

async fn grant(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let group = requested_group(context).await?.ok_or_else(|| Error::invalid("no group has this name"))?;
    if group.external {
        return Err(Error::invalid("an auth method decides on the members of an external group"));
    }
    let ttl = context.request.duration("ttl")?.filter(|ttl| !ttl.is_zero() && *ttl <= TTL_MAX);
    let ttl = ttl.ok_or_else(|| Error::field("ttl", "must be more than zero, and at most 90 days"))?;
    let (reason, caller) = (context.request.required_text("reason")?, context.authorized.caller()?);
    if reason.len() > REASON_BYTES_MAX {
        return Err(Error::field("reason", &format!("is longer than {REASON_BYTES_MAX} bytes")));
    }
    // An empty value is refused: a script whose variable is not set must not make its own entity a member.
    let own = caller.identity.entity.as_ref().map(|own| own.record.id.clone());
    let name = context.request.text("entity")?.or(own).ok_or_else(|| Error::field("entity", "is missing"))?;
    let old = named_entity(context, &name).await?;
    Box::pin(super::twins::check_member(core, context, &group.id, &old)).await?;
    let mut new = old.clone();
    new.temporary.retain(|it| it.group != group.id && it.expires > context.now);
    if new.temporary.len() >= PER_ENTITY_MAX || new.groups.len() + new.temporary.len() >= limits::GROUPS_OF_AN_ENTITY {
        return Err(Error::invalid(format!("the entity has too many groups, or {PER_ENTITY_MAX} temporary ones")));
    }
    let (expires, granted_by) = (context.now.plus(ttl), caller.entry.display_name.clone());
    let membership = TemporaryMembership { group: group.id, expires, reason, granted_by };
    let shown = membership_to_json(&new, &membership);
    new.temporary.push(membership);
    store::change_entity(context.txn, Some(&old), Some(&new));
    Ok(Response::data(shown))
}

async fn revoke(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let group = requested_group(context).await?.ok_or_else(|| Error::invalid("no group has this name"))?;
    let name = optional_text(context, "entity")?.ok_or_else(|| Error::field("entity", "is missing in the query"))?;
    let old = named_entity(context, &name).await?;
    let mut new = old.clone();
    new.temporary.retain(|it| it.group != group.id);
    if new != old {
        store::change_entity(context.txn, Some(&old), Some(&new));
    }
    let is_permanent = holdfast_node::identity::pending_members::with_present_groups(context.txn, &old)
        .await?
        .groups
        .contains(&group.id);
    Ok(match is_permanent {
        true => Response::empty().warn("The entity is also a permanent member: remove it from member_entity_ids."),
        false => Response::empty(),
    })
}

async fn read_members(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let group = requested_group(context).await?.ok_or(Error::Absent)?;
    Ok(Response::data(json!({ "members": members(core, context, &group.id).await? })))
}

/// Returns the present temporary members of a group.
pub(super) async fn members(core: &Core, context: &EndpointContext<'_>, group: &str) -> Result<Vec<Value>> {
    let (from, to) = store::temporary_members_range(group, context.now);
    let mut members = Vec::new();
    for key in core.state.reader(context.namespace()).keys(&from, &to, usize::MAX).await? {
        let id = String::from_utf8_lossy(key.rsplit(|byte| *byte == b'/').next().unwrap_or_default());
        let entity = store::entity(&mut core.state.begin_in(context.unsealed, context.namespace()), &id).await?;
        if let Some(entity) = &entity {
            let present = entity.temporary.iter().filter(|it| it.group == group && it.expires > context.now);
            members.extend(present.max_by_key(|it| it.expires).map(|it| membership_to_json(entity, it)));
        }
    }
    Ok(members)
}

fn membership_to_json(entity: &Entity, membership: &TemporaryMembership) -> Value {
    json!({
        "entity_id": entity.id,
        "entity_name": entity.name,
        "expire_time": membership.expires.rfc3339(),
        "reason": membership.reason,
        "granted_by": membership.granted_by,
    })
}
