//! The login of `jwt`.

use jsonwebtoken::DecodingKey;
use jsonwebtoken::jwk::JwkSet;
use serde_json::{Map, Value};

use super::claims::{self, invalid_claims};
use super::config::Config;
use super::keys::FetchedKeys;
use super::role::Role;
use super::{CONFIG, keys};
use crate::roles;
use holdfast_backend::jws::{self, JwsHeader};
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::{Alias, Call, Effect, Login, json};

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
    let token = request.required_text("jwt")?;
    jws::check_size("jwt", &token)?;

    if role.is_for_browsers() {
        return Err(Error::invalid("role with oidc role_type is not allowed"));
    }
    let mut claims = match (keys::build_query(&config), call.told) {
        (None, _) => {
            let given = config.jwt_validation_pubkeys.iter().filter_map(|pem| keys::parse_pem_key(pem).ok()).collect();
            verify_with_keys(&token, &config, given)?
        }
        // The configuration may have changed since the keys were requested. Then they are fetched again.
        (Some(question), Some(reply))
            if reply["keys"].is_array() && reply.get(keys::ASKED).is_none_or(|asked| *asked == question) =>
        {
            verify_with_fetched_keys(&token, &config, &*keys::cache_keys(call.kept, reply, call.now)?)?
        }
        (Some(question), reply) => {
            match keys::cached_keys(call.kept, &question, parse_header(&token)?.key_id.as_deref(), call.now) {
                Some(fetched) => verify_with_fetched_keys(&token, &config, &fetched)?,
                None => match reply.and_then(|reply| keys::error_from_fetch(reply, &question)) {
                    Some(error) => return Err(error),
                    None => return Ok(Effect::Ask(keys::mark_as_login_query(question))),
                },
            }
        }
    };
    config.normalize_groups(&mut claims, &role.groups_claim, &Value::Null);
    claims::check(&claims, &role, &config, call.now)?;
    build_login(&claims, role, name)
}

fn parse_header(token: &str) -> Result<JwsHeader> {
    JwsHeader::from_token(token.trim()).ok_or_else(|| invalid_claims("not a signed JWT"))
}

/// Like [`verified`]. If the keys of one of several issuers are missing, an unknown token may be from that issuer, so a
/// later attempt may succeed.
fn verify_with_fetched_keys(token: &str, config: &Config, known: &FetchedKeys) -> Result<Map<String, Value>> {
    let is_usable = keys::is_algorithm_allowed(config, &parse_header(token)?.algorithm);
    verify_with_jwks(token, config, &known.keys).map_err(|error| match &known.missing {
        Some(reason) if is_usable => Error::Unavailable(reason.clone()),
        _ => error,
    })
}

/// The claims of a token, whose signature is verified with the issuer's keys. If the token names a key id, only that
/// key counts.
pub(super) fn verify_with_jwks(token: &str, config: &Config, keys: &JwkSet) -> Result<Map<String, Value>> {
    let head = parse_header(token)?;
    let named =
        |kid: Option<&str>| head.key_id.as_deref().is_none_or(|wanted| wanted.is_empty() || kid == Some(wanted));
    let fitting = keys.keys.iter().filter(|key| named(key.common.key_id.as_deref()));
    let usable = fitting.filter_map(|key| DecodingKey::from_jwk(&jws::without_leading_zeros(key.clone())).ok());
    verify_with_keys(token, config, usable.collect())
}

pub(super) fn verify_with_keys(token: &str, config: &Config, given: Vec<DecodingKey>) -> Result<Map<String, Value>> {
    let algorithm = parse_header(token)?.algorithm;
    if !keys::is_algorithm_allowed(config, &algorithm) {
        return Err(invalid_claims("the algorithm of the signature is not allowed"));
    }
    // [`claims::check`] checks times and audiences, with the node's clock and the role's settings.
    let verified = given.iter().find_map(|key| jws::verify(token.trim(), &algorithm, key));
    verified.ok_or_else(|| invalid_claims("no known key verifies the signature"))
}

/// The login of the caller whom the claims identify.
pub(super) fn build_login(claims: &Map<String, Value>, role: Role, name: String) -> Result<Effect> {
    let user = match claims::find_claim(claims, role.user_claim_name()) {
        Some(Value::String(user)) if !user.is_empty() => user.clone(),
        Some(Value::Number(user)) => user.to_string(),
        _ => return Err(invalid_claims(&format!("claim {:?} not found in token", role.user_claim))),
    };
    let groups = match role.groups_claim.as_str() {
        "" => Vec::new(),
        // Some providers send the claim only for members of chosen groups, and operators rely on that.
        claim => match claims::find_claim(claims, claim) {
            None | Some(Value::Null) => return Err(invalid_claims(&format!("claim {claim:?} not found in token"))),
            // A skipped group would lose its `deny` and its second factor.
            Some(Value::Array(groups)) if !groups.iter().all(Value::is_string) => {
                return Err(invalid_claims(&format!("claim {claim:?} has a group that is not a text")));
            }
            found @ Some(Value::String(_) | Value::Array(_)) => claims::claim_strings(found),
            Some(_) => return Err(invalid_claims(&format!("claim {claim:?} is neither a text nor a list"))),
        },
    };
    let mut metadata = claims::claims_to_metadata(claims, &role)?;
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
