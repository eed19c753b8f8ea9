//! The roles of `azure`: their fields, and which callers they allow.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::place::{Place, Resource};
use crate::cloud_api::is_same;
use crate::roles;
use holdfast_backend::logical::route::{Field, field_named};
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_backend::token_params::OLDER_FIELDS;
use holdfast_backend::{Call, Effect, TokenParams};

/// All older names but `bound_cidrs`.
pub(super) const OLDER_ROLE_FIELDS: [Field; 5] = [
    field_named(&OLDER_FIELDS, "max_ttl"),
    field_named(&OLDER_FIELDS, "num_uses"),
    field_named(&OLDER_FIELDS, "period"),
    field_named(&OLDER_FIELDS, "policies"),
    field_named(&OLDER_FIELDS, "ttl"),
];

pub(super) const NO_IDENTITIES: &str =
    "the role lets nobody in: it needs bound_service_principal_ids or bound_group_ids, which may be `*`";

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Role {
    principals: Vec<String>,
    groups: Vec<String>,
    subscriptions: Vec<String>,
    resource_groups: Vec<String>,
    locations: Vec<String>,
    scale_sets: Vec<String>,
    pub token: TokenParams,
}

impl roles::Role for Role {
    const FOLDER: &'static str = "role/";

    fn add_to_json(&mut self, data: &mut Map<String, Value>) {
        data.extend(self.bounds().map(|(field, names)| (field.to_string(), json!(names))));
    }

    fn token_params(&self) -> &TokenParams {
        &self.token
    }

    async fn write(call: Call<'_>, name: &str, found: Option<Role>) -> Result<Effect> {
        let mut role = found.unwrap_or_default();
        for (field, names) in role.bounds() {
            if let Some(given) = call.request.list(field)? {
                *names = given;
            }
        }
        if role.bounds().iter().all(|(_, names)| names.is_empty()) {
            return Err(Error::invalid("a role needs at least one bound_* restriction"));
        }
        if is_any(&role.principals) && is_any(&role.groups) {
            return Err(Error::invalid("bound_service_principal_ids and bound_group_ids cannot both be `*`"));
        }
        role.token.apply_fields_with_legacy_names(call.request, &OLDER_ROLE_FIELDS.map(|field| field.name))?;
        roles::put(call.txn, name, &role);
        let response = Response::empty();
        Ok(if role.names_identities() { response } else { response.warn(NO_IDENTITIES) }.into())
    }
}

impl Role {
    /// Returns whether the role restricts where the caller runs.
    pub(super) fn needs_place(&self) -> bool {
        [&self.subscriptions, &self.resource_groups, &self.locations, &self.scale_sets]
            .iter()
            .any(|names| !names.is_empty())
    }

    /// Vault stores a role without principals and groups, but refuses its logins. Such a role must stay closed after an import.
    pub(super) fn names_identities(&self) -> bool {
        !self.principals.is_empty() || !self.groups.is_empty()
    }

    pub(super) fn check_identity(&self, principal: &str, groups: &[String]) -> Result<()> {
        let is_member = self.groups.is_empty() || groups.iter().any(|group| allows(&self.groups, Some(group)));
        check(&[
            ("bound_service_principal_ids", is_any(&self.principals) || allows(&self.principals, Some(principal))),
            ("bound_group_ids", is_any(&self.groups) || is_member),
        ])
    }

    pub(super) fn check_place(&self, place: &Place) -> Result<()> {
        let scale_set = if let Resource::ScaleSet(name) = &place.resource { Some(name.as_str()) } else { None };
        check(&[
            ("bound_subscription_ids", allows(&self.subscriptions, Some(&place.subscription))),
            ("bound_resource_groups", allows(&self.resource_groups, Some(&place.group))),
            ("bound_scale_sets", allows(&self.scale_sets, scale_set)),
        ])
    }

    /// `location` is that of the resource; an identity alone has none.
    pub(super) fn check_location(&self, location: Option<&str>) -> Result<()> {
        // Some services write `West Europe` for `westeurope`.
        let locations: Vec<String> = self.locations.iter().map(|name| name.replace(' ', "")).collect();
        check(&[("bound_locations", allows(&locations, location.map(|name| name.replace(' ', "")).as_deref()))])
    }

    fn bounds(&mut self) -> [(&'static str, &mut Vec<String>); 6] {
        [
            ("bound_service_principal_ids", &mut self.principals),
            ("bound_group_ids", &mut self.groups),
            ("bound_subscription_ids", &mut self.subscriptions),
            ("bound_resource_groups", &mut self.resource_groups),
            ("bound_locations", &mut self.locations),
            ("bound_scale_sets", &mut self.scale_sets),
        ]
    }
}

fn is_any(bound: &[String]) -> bool {
    bound == ["*"]
}

fn allows(bound: &[String], name: Option<&str>) -> bool {
    bound.is_empty() || name.is_some_and(|name| bound.iter().any(|allowed| is_same(allowed, name)))
}

fn check(restrictions: &[(&str, bool)]) -> Result<()> {
    match restrictions.iter().find(|(_, holds)| !holds) {
        Some((field, _)) => Err(Error::invalid(format!("the caller does not match {field} of the role"))),
        None => Ok(()),
    }
}
