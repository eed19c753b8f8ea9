//! The login of `jwt`.

use jsonwebtoken::DecodingKey;
use jsonwebtoken::jwk::JwkSet;
use serde_json::{Map, Value};

use super::claims::{self, refused};
use super::config::Config;
use super::keys::Fetched;
use super::role::Role;
use super::{CONFIG, keys};
use crate::auth::roles;
use crate::backend::jws::{self, Head};
use crate::backend::{Alias, Call, Effect, Login, json};
use crate::logical::{Error, Result};

pub(super) async fn log_in(call: Call<'_>) -> Result<Effect> {
    let request = call.request;
    let config: Config =
        json::get(call.txn, CONFIG).await?.ok_or_else(|| Error::invalid("could not load configuration"))?;
    let name = request.text("role")?.filter(|name| !name.is_empty()).unwrap_or_else(|| config.default_role.clone());
    let name = name.to_lowercase();
    if name.is_empty() {
        return Err(Error::invalid("missing role"));
    }
    let role: Option<Role> = roles::get(call.txn, &name).await?;
    let role = role.ok_or_else(|| Error::invalid(format!("role {name:?} could not be found")))?;
    let token = request.text("jwt")?.filter(|token| !token.is_empty());
    let token = token.ok_or_else(|| Error::invalid("missing token"))?;
    jws::check_size("jwt", &token)?;

    if role.is_for_browsers() {
        return Err(Error::invalid("role with oidc role_type is not allowed"));
    }
    let mut claims = match (keys::question(&config), call.told) {
        (None, _) => {
            let given = config.jwt_validation_pubkeys.iter().filter_map(|pem| keys::of_pem(pem).ok()).collect();
            checked(&token, &config, given)?
        }
        // The configuration may have changed since the keys were requested. Then they are fetched again.
        (Some(question), Some(told))
            if told["keys"].is_array() && told.get(keys::ASKED).is_none_or(|asked| *asked == question) =>
        {
            verified_by(&token, &config, &*keys::keep(call.kept, told, call.now)?)?
        }
        (Some(question), told) => match keys::kept(call.kept, &question, head(&token)?.key_id.as_deref(), call.now) {
            Some(fetched) => verified_by(&token, &config, &fetched)?,
            None => match told.and_then(|told| keys::failure(told, &question)) {
                Some(error) => return Err(error),
                None => return Ok(Effect::Ask(keys::of_login(question))),
            },
        },
    };
    config.tidy_groups(&mut claims, &role.groups_claim, &Value::Null);
    claims::check(&claims, &role, &config.bound_issuer, call.now)?;
    answer(&claims, role, name)
}

fn head(token: &str) -> Result<Head> {
    Head::of(token.trim()).ok_or_else(|| refused("not a signed JWT"))
}

/// Like [`verified`]. If the keys of one of several issuers are missing, an unknown token may be from that issuer, so a
/// later attempt may succeed.
fn verified_by(token: &str, config: &Config, known: &Fetched) -> Result<Map<String, Value>> {
    let is_usable = keys::is_allowed(config, &head(token)?.algorithm);
    verified(token, config, &known.keys).map_err(|error| match &known.missing {
        Some(reason) if is_usable => Error::Unavailable(reason.clone()),
        _ => error,
    })
}

/// The claims of a token, whose signature is verified with the issuer's keys. If the token names a key id, only that
/// key counts.
pub(super) fn verified(token: &str, config: &Config, keys: &JwkSet) -> Result<Map<String, Value>> {
    let head = head(token)?;
    let named = |kid: Option<&str>| head.key_id.as_deref().is_none_or(|wanted| kid == Some(wanted));
    let fitting = keys.keys.iter().filter(|key| named(key.common.key_id.as_deref()));
    checked(token, config, fitting.filter_map(|key| DecodingKey::from_jwk(key).ok()).collect())
}

pub(super) fn checked(token: &str, config: &Config, given: Vec<DecodingKey>) -> Result<Map<String, Value>> {
    let algorithm = head(token)?.algorithm;
    if !keys::is_allowed(config, &algorithm) {
        return Err(refused("the algorithm of the signature is not allowed"));
    }
    // [`claims::check`] checks times and audiences, with the node's clock and the role's settings.
    let verified = given.iter().find_map(|key| jws::verified(token.trim(), &algorithm, key));
    verified.ok_or_else(|| refused("no known key verifies the signature"))
}

/// The login of the caller whom the claims identify.
pub(super) fn answer(claims: &Map<String, Value>, role: Role, name: String) -> Result<Effect> {
    let user = match claims::at(claims, role.claim_of_user()) {
        Some(Value::String(user)) if !user.is_empty() => user.clone(),
        Some(Value::Number(user)) => user.to_string(),
        _ => return Err(refused(&format!("claim {:?} not found in token", role.user_claim))),
    };
    let groups = match role.groups_claim.as_str() {
        "" => Vec::new(),
        // Some providers send the claim only for members of chosen groups, and operators rely on that.
        claim => match claims::at(claims, claim) {
            None | Some(Value::Null) => return Err(refused(&format!("claim {claim:?} not found in token"))),
            found @ Some(Value::String(_) | Value::Array(_)) => claims::list(found),
            Some(_) => return Err(refused(&format!("claim {claim:?} is neither a text nor a list"))),
        },
    };
    let mut metadata = claims::metadata(claims, &role)?;
    metadata.insert("role".into(), name.clone());
    Ok(Effect::Login(Box::new(Login {
        alias: Some(Alias { name: user.clone(), metadata: metadata.clone() }),
        display_name: user,
        metadata,
        groups,
        remembered: [("role".to_string(), name)].into(),
        token: role.token,
        ..Login::default()
    })))
}
