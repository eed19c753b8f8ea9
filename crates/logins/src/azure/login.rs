//! The login of `azure`.

use std::collections::BTreeMap;

use serde_json::json;

use super::api::{Location, Question};
use super::config;
use super::place::{self, Place};
use super::role::{NO_IDENTITIES, Role};
use crate::cloud_api::{current_claims, read_reply, text};
use crate::roles;
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::{Alias, Call, Effect, Login};

pub(super) async fn log_in(call: Call<'_>) -> Result<Effect> {
    let request = call.request;
    let token = request.required_text("jwt")?.trim().to_string();
    let name = request.required_text("role")?.trim().to_lowercase();
    let role: Option<Role> = roles::get(call.txn, &name).await?;
    let role = role.ok_or_else(|| Error::invalid(format!("invalid role name {name:?}")))?;
    if !role.names_identities() {
        return Err(Error::invalid(NO_IDENTITIES));
    }
    let mut metadata = place::read_fields(request)?;
    let (claims, _) = current_claims(&token, call.now)?;
    let principal = text(&claims, "oid").to_string();
    if principal.is_empty() {
        return Err(Error::invalid("the token names no identity (oid)"));
    }
    let place = Place::new(&metadata, &claims);
    if role.needs_place() && !place.is_left_open_by(&claims) {
        place.check_claims(&claims)?;
    }
    // A skipped group would lose its `deny` and its second factor.
    let groups = serde_json::from_value::<Option<Vec<String>>>(claims["groups"].clone());
    let mut groups =
        groups.map_err(|_| Error::invalid("the groups of the token are not a list of texts"))?.unwrap_or_default();
    groups.retain(|group| !group.is_empty());
    // Only a caller with a valid signature learns this result, and only one who matches makes the server use its credentials.
    let matched = role.check_identity(&principal, &groups).and_then(|()| role.check_place(&place));
    let question = json!(Question::Caller {
        config: config::load_for_login(call.txn).await?,
        token,
        place: (role.needs_place() && matched.is_ok()).then(|| place.clone()),
    });
    let Some(Location { region, ids, is_only_group }) = read_reply(call.told, &question)? else {
        return Ok(Effect::Ask(question));
    };
    matched?;
    role.check_location(region.as_deref())?;

    // Templated policies read the alias, so it gets no name that only the caller has stated.
    let is_confirmed = role.needs_place() || place.check_claims(&claims).is_ok();
    let mut of_alias = if is_confirmed { place.to_fields(&claims, &ids) } else { BTreeMap::new() };
    if !role.needs_place() || is_only_group {
        of_alias.remove("resource_id");
    }
    if let Some(application) = claims["appid"].as_str() {
        for fields in [&mut metadata, &mut of_alias] {
            fields.insert("app_id".into(), application.to_string());
        }
    }
    for field in ["subscription_id", "resource_group_name"] {
        metadata.entry(field.into()).or_default();
    }
    metadata.insert("role".into(), name.clone());
    Ok(Effect::Login(Box::new(Login {
        alias: Some(Alias { name: principal.clone(), metadata: of_alias }),
        display_name: principal,
        metadata,
        groups,
        remembered: [("role".to_string(), name)].into(),
        token: role.token,
        ..Login::default()
    })))
}
