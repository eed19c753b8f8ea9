//! Roles of `jwt`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::roles;
use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_backend::token_params::OLDER;
use holdfast_backend::{Call, Effect, TokenParams, fields};

/// The stored record of a role.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Role {
    pub role_type: String,
    pub user_claim: String,
    pub user_claim_json_pointer: bool,
    pub bound_audiences: Vec<String>,
    pub bound_subject: String,
    /// The allowed values of each claim.
    pub bound_claims: BTreeMap<String, Vec<Value>>,
    /// The claims whose only value was written as a list. A read returns that form.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub claims_in_lists: BTreeSet<String>,
    pub globs: bool,
    pub claim_mappings: BTreeMap<String, String>,
    pub groups_claim: String,
    /// The next three are `None` for the default.
    pub clock_skew_leeway: Option<Duration>,
    pub expiration_leeway: Option<Duration>,
    pub not_before_leeway: Option<Duration>,
    pub allowed_redirect_uris: Vec<String>,
    pub oidc_scopes: Vec<String>,
    /// Maximum age of the user's login at the provider.
    pub max_age: Option<Duration>,
    /// Stored and returned, but without effect.
    pub verbose_oidc_logging: bool,
    pub token: TokenParams,
}

impl Role {
    /// Whether the role is for logins by browser.
    pub(super) fn is_for_browsers(&self) -> bool {
        self.role_type != "jwt"
    }

    /// The claim with the caller's name, for [`claims::find_claim`](super::claims::at).
    pub(super) fn user_claim_name(&self) -> &str {
        match self.user_claim_json_pointer {
            true => &self.user_claim,
            false => self.user_claim.trim_start_matches('/'),
        }
    }

    /// All claims that a login by this role reads, for [`claims::find_claim`](super::claims::at).
    pub(super) fn used_claims(&self) -> impl Iterator<Item = &str> {
        let own = [self.user_claim_name(), self.groups_claim.as_str()].into_iter().filter(|claim| !claim.is_empty());
        own.chain(self.bound_claims.keys().chain(self.claim_mappings.keys()).map(String::as_str))
    }
}

impl roles::Role for Role {
    const FOLDER: &'static str = "role/";

    fn add_to_json(&mut self, data: &mut Map<String, Value>) {
        let claims: Map<String, Value> = (self.bound_claims.iter())
            .map(|(name, values)| match &values[..] {
                [only] if !self.claims_in_lists.contains(name) => (name.clone(), only.clone()),
                _ => (name.clone(), json!(values)),
            })
            .collect();
        let seconds = |age: Option<Duration>| age.map_or(0, |age| age.as_secs());
        let leeway = |leeway: Option<Duration>| match leeway {
            Some(Duration::ZERO) => json!(-1),
            other => json!(seconds(other)),
        };
        let or_null = |empty: bool, value: Value| if empty { Value::Null } else { value };
        let own = json!({
            "role_type": self.role_type,
            "user_claim": self.user_claim,
            "user_claim_json_pointer": self.user_claim_json_pointer,
            "bound_audiences": or_null(self.bound_audiences.is_empty(), json!(self.bound_audiences)),
            "bound_subject": self.bound_subject,
            "bound_claims": or_null(claims.is_empty(), claims.clone().into()),
            "bound_claims_type": if self.globs { "glob" } else { "string" },
            "claim_mappings": or_null(self.claim_mappings.is_empty(), json!(self.claim_mappings)),
            "groups_claim": self.groups_claim,
            "clock_skew_leeway": leeway(self.clock_skew_leeway),
            "expiration_leeway": leeway(self.expiration_leeway),
            "not_before_leeway": leeway(self.not_before_leeway),
            "allowed_redirect_uris": or_null(self.allowed_redirect_uris.is_empty(), json!(self.allowed_redirect_uris)),
            "oidc_scopes": or_null(self.oidc_scopes.is_empty(), json!(self.oidc_scopes)),
            "callback_mode": "client",
            "max_age": seconds(self.max_age),
            "verbose_oidc_logging": self.verbose_oidc_logging,
        });
        if let Value::Object(own) = own {
            data.extend(own);
        }
    }

    fn token_params(&self) -> &TokenParams {
        &self.token
    }

    async fn write(call: Call<'_>, name: &str, found: Option<Role>) -> Result<Effect> {
        let mut role = found.unwrap_or_default();
        apply_fields(&mut role, call.request)?;
        check(&mut role)?;
        roles::put(call.txn, name, &role);
        Ok(Response::empty().into())
    }
}

fn check(role: &mut Role) -> Result<()> {
    if role.role_type.is_empty() {
        role.role_type = "oidc".into();
    }
    if role.user_claim.is_empty() {
        return Err(Error::invalid("a user claim must be defined on the role"));
    }
    let is_bound = !role.bound_audiences.is_empty()
        || !role.bound_subject.is_empty()
        || !role.bound_claims.is_empty()
        || !role.token.bound_cidrs.is_empty();
    if role.is_for_browsers() && role.allowed_redirect_uris.is_empty() {
        return Err(Error::invalid("'allowed_redirect_uris' must be set if 'role_type' is 'oidc' or unspecified."));
    }
    if !is_bound && !role.is_for_browsers() {
        return Err(Error::invalid("must have at least one bound constraint when creating/updating a role"));
    }
    Ok(())
}

fn apply_fields(role: &mut Role, request: &Request) -> Result<()> {
    for (field, text) in [
        ("role_type", &mut role.role_type),
        ("user_claim", &mut role.user_claim),
        ("bound_subject", &mut role.bound_subject),
        ("groups_claim", &mut role.groups_claim),
    ] {
        if let Some(given) = request.text(field)? {
            *text = given;
        }
    }
    for (field, list) in [
        ("bound_audiences", &mut role.bound_audiences),
        ("allowed_redirect_uris", &mut role.allowed_redirect_uris),
        ("oidc_scopes", &mut role.oidc_scopes),
    ] {
        if let Some(given) = request.list(field)? {
            *list = given;
        }
    }
    for (field, leeway) in [
        ("clock_skew_leeway", &mut role.clock_skew_leeway),
        ("expiration_leeway", &mut role.expiration_leeway),
        ("not_before_leeway", &mut role.not_before_leeway),
    ] {
        // A negative number turns the leeway off.
        if let Some(given) = fields::parse_signed_seconds(request, field)? {
            *leeway = (given != 0).then(|| Duration::from_secs(u64::try_from(given).unwrap_or(0)));
        }
    }
    if let Some(age) = request.duration("max_age")? {
        role.max_age = Some(age).filter(|age| !age.is_zero());
    }
    for (field, flag) in [
        ("user_claim_json_pointer", &mut role.user_claim_json_pointer),
        ("verbose_oidc_logging", &mut role.verbose_oidc_logging),
    ] {
        *flag = request.flag(field)?.unwrap_or(*flag);
    }
    role.globs = request.text("bound_claims_type")?.map_or(role.globs, |kind| kind == "glob");
    if let Some(given) = request.text_map("claim_mappings")? {
        role.claim_mappings = given;
    }
    if request.data.contains_key("bound_claims") {
        let values = |value: Value| match value {
            Value::Array(values) => values,
            value => vec![value],
        };
        let claims = request.map("bound_claims")?.unwrap_or_default();
        let in_lists = claims.iter().filter(|(_, value)| value.as_array().is_some_and(|values| values.len() == 1));
        role.claims_in_lists = in_lists.map(|(name, _)| name.clone()).collect();
        role.bound_claims = claims.into_iter().map(|(name, value)| (name, values(value))).collect();
    }
    let is_simple = |value: &Value| matches!(value, Value::String(_) | Value::Bool(_) | Value::Number(_));
    if let Some((name, _)) = role.bound_claims.iter().find(|(_, values)| !values.iter().all(is_simple)) {
        return Err(Error::field("bound_claims", &format!("{name:?} is neither a simple value nor a list of them")));
    }
    role.token.apply_fields_with_legacy_names(request, &OLDER)
}
