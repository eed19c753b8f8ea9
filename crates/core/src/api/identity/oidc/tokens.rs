//! Signs identity tokens and checks whether they are valid.

use jsonwebtoken::DecodingKey;
use jsonwebtoken::jwk::Jwk;
use serde_json::{Map, Value, json};

use crate::Core;
use crate::api::endpoint::EndpointContext;
use crate::api::identity::oidc::keys::{NamedKey, find_public_key, load_signing_key};
use crate::api::identity::oidc::{FOREIGN_ENTITY, find_role, issuer_url, template};
use crate::api::identity::optional_text;
use holdfast_backend::jws::{self, JwsHeader};
use holdfast_backend::lifetime::limit_lifetime;
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_backend::policy::template::TemplateBudget;
use holdfast_node::identity::store;
use holdfast_node::unseal::response_without_envelope;

/// Returns a token with these claims, signed by the key.
pub(super) fn sign_claims(key: &NamedKey, claims: &Map<String, Value>) -> Result<String> {
    key.signing.sign(&key.algorithm, claims)
}

/// Returns a token with the caller's identity.
pub(super) async fn sign_token(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let role = find_role(context).await?;
    let role = role.ok_or_else(|| Error::invalid(format!("role {:?} not found", context.param())))?;
    let found = load_signing_key(core, context, &role.key).await?;
    let key = found.ok_or_else(|| Error::invalid(format!("key {:?} not found", role.key)))?;
    if !key.allowed_client_ids.iter().any(|id| id == "*" || *id == role.client_id) {
        return Err(Error::invalid(format!(
            "the key {:?} does not list the client ID of the role {:?} as an allowed client ID",
            role.key,
            context.param()
        )));
    }
    let identity = &context.authorized.caller()?.identity;
    let entity =
        identity.entity.as_ref().ok_or_else(|| Error::invalid("no entity associated with the request's token"))?;
    if context.authorized.caller()?.namespace() != context.namespace() {
        return Err(Error::invalid(FOREIGN_ENTITY));
    }
    let mut claims = template::render_claims(&role.template, identity, context.now, &mut TemplateBudget::default())?;
    let ttl = i64::try_from(limit_lifetime(&context.mount_view(), role.ttl).as_secs()).unwrap_or(i64::MAX);
    for (name, value) in [
        ("iss", issuer_url(core, context).await?.into()),
        ("sub", entity.record.id.clone().into()),
        ("aud", role.client_id.clone().into()),
        ("iat", json!(context.now.seconds())),
        ("exp", json!(context.now.seconds().saturating_add(ttl))),
        ("namespace", context.authorized.namespace.public_id().into()),
    ] {
        claims.insert(name.into(), value);
    }
    let token = sign_claims(&key, &claims)?;
    Ok(Response::data(json!({ "client_id": role.client_id, "token": token, "ttl": ttl })))
}

/// Returns whether this server signed the token, it has not expired, and its entity still exists.
pub(super) async fn introspect(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let token = context.request.required_text("token")?;
    let audience = optional_text(context, "client_id")?;
    Ok(response_without_envelope(match check_token_active(core, context, &token, audience.as_deref()).await? {
        Ok(()) => json!({ "active": true }),
        Err(reason) => json!({ "active": false, "error": reason }),
    }))
}

/// Returns the claims of a token; `None` if it was not signed with a key of this server. The token may have
/// expired.
pub(super) async fn verified_claims(
    core: &Core,
    context: &mut EndpointContext<'_>,
    token: &str,
) -> Result<Option<Map<String, Value>>> {
    let Some(wanted) = JwsHeader::from_token(token).and_then(|head| head.key_id) else { return Ok(None) };
    Ok(find_public_key(core, context, &wanted).await?.and_then(|key| {
        // The algorithm comes from the key. The one in the token's header cannot be trusted.
        let algorithm = key["alg"].as_str()?.to_string();
        let key: Jwk = serde_json::from_value(key).ok()?;
        jws::verify(token, &algorithm, &DecodingKey::from_jwk(&key).ok()?)
    }))
}

/// Seconds by which the clock of the node that has signed a token may be ahead.
const NBF_LEEWAY: i64 = 60;

async fn check_token_active(
    core: &Core,
    context: &mut EndpointContext<'_>,
    token: &str,
    audience: Option<&str>,
) -> Result<Result<(), &'static str>> {
    if JwsHeader::from_token(token).is_none() {
        return Ok(Err("error parsing token"));
    }
    let Some(claims) = verified_claims(core, context, token).await? else {
        return Ok(Err("unable to validate the token signature"));
    };
    let text = |name: &str| claims.get(name).and_then(Value::as_str).unwrap_or_default();
    if claims.get("exp").and_then(Value::as_i64).is_none_or(|end| end <= context.now.seconds()) {
        return Ok(Err("token is expired"));
    }
    if claims.get("nbf").and_then(Value::as_i64).is_some_and(|start| start > context.now.seconds() + NBF_LEEWAY) {
        return Ok(Err("token not valid yet"));
    }
    if text("iss") != issuer_url(core, context).await? {
        return Ok(Err("the issuer is another one"));
    }
    if audience.is_some_and(|audience| audience != text("aud")) {
        return Ok(Err("the audience is another one"));
    }
    match store::entity(context.txn, text("sub")).await? {
        Some(entity) if !entity.disabled => Ok(Ok(())),
        _ => Ok(Err("entity was not found or is disabled")),
    }
}
