//! The authorization code flow (OpenID Connect Core, section 3.1): a user who is logged in gets a code at `authorize`,
//! which the client application exchanges for tokens.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};

use crate::Core;
use crate::api::endpoint::EndpointContext;
use crate::api::identity::oidc::keys::load_signing_key;
use crate::api::identity::oidc::provider::{
    Client, OPENID, Provider, SCOPES, Scope, access_token, client_by_id, find_provider, is_assigned, provider_issuer,
    read_record, record, response_without_envelope,
};
use crate::api::identity::oidc::{FOREIGN_ENTITY, template, tokens};
use crate::api::identity::optional_text;
use holdfast_backend::MountTxn;
use holdfast_backend::jws::half_hash;
use holdfast_backend::lifetime::limit_lifetime;
use holdfast_backend::logical::{Error, Response};
use holdfast_backend::policy::template::TemplateBudget;
use holdfast_backend::redirect_uri::matches_redirect_uri;
use holdfast_backend::token::Hash;
use holdfast_base::runtime::UnixTime;
use holdfast_base::secret::Secret;
use holdfast_node::identity::resolve::Identity;

/// Time until a code expires.
const PATIENCE: Duration = Duration::from_secs(300);

const CODES: &str = "oidc/code/";
const ENDS: &str = "oidc/ends/";

/// Number of expired codes that each new code deletes.
const SWEPT: usize = 10;

/// Record of a code: what the user has granted to a client. The code itself is not stored.
#[derive(Serialize, Deserialize)]
struct CodeGrant {
    provider: String,
    client_id: String,
    redirect_uri: String,
    entity: String,
    scopes: Vec<String>,
    nonce: String,
    /// Code challenge of PKCE; empty if PKCE is not used.
    challenge: String,
    is_hashed: bool,
    /// Time of the user's login.
    login: UnixTime,
    until: UnixTime,
    /// The token with which the code ends: the caller's, or the parent of a batch token.
    #[serde(default)]
    token: Option<Hash>,
}

/// Error of the flow.
enum FlowError {
    /// An OAuth error: HTTP status, code and description.
    Refused(u16, &'static str, String),
    /// Any other error, in the usual format of the API.
    Other(Error),
}

impl From<Error> for FlowError {
    fn from(error: Error) -> FlowError {
        FlowError::Other(error)
    }
}

type FlowResult<T> = std::result::Result<T, FlowError>;

fn oauth_error(code: &'static str, text: impl Into<String>) -> FlowError {
    FlowError::Refused(400, code, text.into())
}

/// Returns the error for a client that is not authenticated or not allowed.
fn invalid_client(text: &str) -> FlowError {
    FlowError::Refused(401, "invalid_client", text.into())
}

/// Returns the error for an invalid access token.
fn invalid_access_token(text: &str) -> FlowError {
    FlowError::Refused(401, "invalid_token", text.into())
}

/// Returns the answer to the client. An OAuth error is a normal answer, so that the transaction is committed: a used
/// code stays used. The answer contains the `state` of the request.
fn build_response(outcome: FlowResult<Value>, state: Option<String>) -> holdfast_backend::logical::Result<Response> {
    let (status, code, text) = match outcome {
        Ok(body) => return Ok(response_without_envelope(body)),
        Err(FlowError::Other(error)) => return Err(error),
        Err(FlowError::Refused(status, code, text)) => (status, code, text),
    };
    let mut body = json!({ "error": code, "error_description": text });
    if let Some(state) = state {
        body["state"] = state.into();
    }
    let mut response = response_without_envelope(body);
    if let Some(raw) = &mut response.raw {
        raw.status = status;
    }
    if status == 401 {
        let scheme = if code == "invalid_token" { "Bearer error=\"invalid_token\"" } else { "Basic" };
        response.headers.push(("WWW-Authenticate", scheme.into()));
    }
    Ok(response)
}

/// Returns the place of a code's record.
fn hash_code(code: &str) -> String {
    hex::encode(Sha256::digest(code))
}

fn expiry_index_key(until: UnixTime, place: &str) -> String {
    format!("{ENDS}{:012}.{place}", until.seconds())
}

/// Returns whether the challenge was made from the verifier (RFC 7636, section 4.6).
fn matches_pkce_challenge(challenge: &str, is_hashed: bool, verifier: &str) -> bool {
    let made = match is_hashed {
        true => URL_SAFE_NO_PAD.encode(Sha256::digest(verifier)),
        false => verifier.to_string(),
    };
    Secret::from(made.as_str()).constant_time_eq(challenge.as_bytes())
}

/// Returns a code, with which a client can get the caller's identity.
pub(super) async fn authorize(
    core: &Core,
    context: &mut EndpointContext<'_>,
) -> holdfast_backend::logical::Result<Response> {
    let outcome = grant_code(core, context).await;
    build_response(outcome, optional_text(context, "state")?)
}

/// Exchanges a code for tokens.
pub(super) async fn exchange_code(
    core: &Core,
    context: &mut EndpointContext<'_>,
) -> holdfast_backend::logical::Result<Response> {
    let outcome = tokens_for_code(core, context).await;
    let mut response = build_response(outcome, None)?;
    // Required by RFC 6749, section 5.1.
    response.headers.push(("Pragma", "no-cache".into()));
    Ok(response)
}

/// Returns the claims about the user that the client may know.
pub(super) async fn userinfo(
    core: &Core,
    context: &mut EndpointContext<'_>,
) -> holdfast_backend::logical::Result<Response> {
    let outcome = claims_for_token(core, context).await;
    build_response(outcome, None)
}

async fn require_provider(context: &mut EndpointContext<'_>) -> FlowResult<Provider> {
    let provider = find_provider(context, context.param()).await?;
    provider.ok_or_else(|| oauth_error("invalid_request", format!("there is no provider {:?}", context.param())))
}

async fn grant_code(core: &Core, context: &mut EndpointContext<'_>) -> FlowResult<Value> {
    let request = context.request;
    let text = |field: &str| request.text(field).map(Option::unwrap_or_default);
    let provider = require_provider(context).await?;
    let client = client_by_id(context, &text("client_id")?).await?;
    let client = client.ok_or_else(|| oauth_error("invalid_client_id", "there is no client with this client_id"))?;
    let redirect_uri = text("redirect_uri")?;
    if !client.redirect_uris.iter().any(|allowed| matches_redirect_uri(allowed, &redirect_uri)) {
        return Err(oauth_error("invalid_redirect_uri", "the redirect_uri is not one of the client's"));
    }
    if !provider.allows(&client.id) {
        return Err(oauth_error("unauthorized_client", "the client may not use this provider"));
    }
    if text("response_type")? != "code" {
        return Err(oauth_error("unsupported_response_type", "the only response_type is code"));
    }
    for (field, code) in [("request", "request_not_supported"), ("request_uri", "request_uri_not_supported")] {
        if !text(field)?.is_empty() {
            return Err(oauth_error(code, format!("the parameter {field} is not supported")));
        }
    }
    let asked = text("scope")?;
    if !asked.split_whitespace().any(|scope| scope == OPENID) {
        return Err(oauth_error("invalid_request", "the scope openid is missing"));
    }
    // Ignores scopes that the provider does not support, as the standard requires.
    let mut scopes: Vec<String> = asked.split_whitespace().map(String::from).collect();
    scopes.retain(|scope| provider.scopes_supported.contains(scope));
    scopes.sort();
    scopes.dedup();
    let (challenge, method) = (text("code_challenge")?, text("code_challenge_method")?);
    if challenge.is_empty() && client.is_public {
        return Err(oauth_error("invalid_request", "a public client needs a code_challenge"));
    }
    if !challenge.is_empty() && !(43..=128).contains(&challenge.len()) {
        return Err(oauth_error("invalid_request", "a code_challenge has 43 to 128 characters"));
    }
    if !["", "plain", "S256"].contains(&method.as_str()) {
        return Err(oauth_error("invalid_request", "the code_challenge_method must be S256 or plain"));
    }
    let caller = context.authorized.caller()?;
    let (identity, login) = (&caller.identity, caller.entry.created);
    let token = if caller.entry.batch { caller.entry.parent } else { Some(caller.hash) };
    let Some(entity) = identity.entity.as_ref().map(|entity| entity.record.id.clone()) else {
        return Err(oauth_error("access_denied", "the token has no entity: log in with an auth method"));
    };
    if caller.namespace() != context.namespace() {
        return Err(oauth_error("access_denied", FOREIGN_ENTITY));
    }
    if !is_assigned(context, &client, identity).await? {
        return Err(oauth_error("access_denied", "no assignment of the client includes the caller"));
    }
    let longest = request.integer("max_age")?.and_then(|seconds| u64::try_from(seconds).ok());
    if longest.is_some_and(|seconds| context.now.since(login) > Duration::from_secs(seconds)) {
        return Err(oauth_error("max_age_violation", "the caller's login is too long ago"));
    }
    // If several scopes set the same claim, the user gets the error now, instead of the client later.
    claims_of_scopes(context, &scopes, identity).await?;
    let (code, until) = (core.runtime.entropy.base62(32), context.now.plus(PATIENCE));
    let grant = CodeGrant {
        provider: context.param().to_string(),
        client_id: client.id,
        redirect_uri,
        entity,
        scopes,
        nonce: text("nonce")?,
        challenge,
        is_hashed: method == "S256",
        login,
        until,
        token,
    };
    let now = context.now.seconds();
    let mut data = context.mount_view();
    for name in data.list(ENDS, "", SWEPT).await? {
        let Some((seconds, place)) = name.split_once('.') else { continue };
        if seconds.parse().is_ok_and(|seconds: i64| seconds < now) {
            data.delete(&format!("{CODES}{place}"));
            data.delete(&format!("{ENDS}{name}"));
        }
    }
    let place = hash_code(&code);
    record::put(&mut data, &format!("{CODES}{place}"), &grant);
    data.put(&expiry_index_key(until, &place), b"");
    Ok(json!({ "code": code, "state": text("state")? }))
}

/// Returns the client of the request after a check of its secret, if it has one.
async fn authenticate_client(context: &mut EndpointContext<'_>, provider: &Provider) -> FlowResult<Client> {
    let id = context.request.text("client_id")?.unwrap_or_default();
    let secret = context.request.text("client_secret")?.unwrap_or_default();
    let client = client_by_id(context, &id).await?.filter(|client| {
        client.is_public && secret.is_empty()
            || !client.is_public && Secret::from(client.secret.as_str()).constant_time_eq(secret.as_bytes())
    });
    let client = client.ok_or_else(|| invalid_client("no client has this client_id and client_secret"))?;
    match provider.allows(&client.id) {
        true => Ok(client),
        false => Err(invalid_client("the client may not use this provider")),
    }
}

async fn tokens_for_code(core: &Core, context: &mut EndpointContext<'_>) -> FlowResult<Value> {
    let request = context.request;
    let text = |field: &str| request.text(field).map(Option::unwrap_or_default);
    let provider = require_provider(context).await?;
    let client = authenticate_client(context, &provider).await?;
    if text("grant_type")? != "authorization_code" {
        return Err(oauth_error("unsupported_grant_type", "the only grant_type is authorization_code"));
    }
    let code = text("code")?;
    if code.is_empty() {
        return Err(oauth_error("invalid_request", "the code is missing"));
    }
    let no_grant = |text: &str| oauth_error("invalid_grant", text);
    let place = hash_code(&code);
    let found: Option<CodeGrant> = read_record(context, CODES, &place).await?;
    // A code for another client is not deleted: only that client can use it.
    let grant = found.filter(|grant| grant.client_id == client.id && grant.provider == context.param());
    let grant = grant.ok_or_else(|| no_grant("the code is unknown or was already used"))?;
    let mut data = context.mount_view();
    data.delete(&expiry_index_key(grant.until, &place));
    data.delete(&format!("{CODES}{place}"));
    if grant.until <= context.now {
        return Err(no_grant("the code has expired"));
    }
    if grant.redirect_uri != text("redirect_uri")? {
        return Err(no_grant("the redirect_uri differs from the one in the request for the code"));
    }
    let verifier = text("code_verifier")?;
    if grant.challenge.is_empty() != verifier.is_empty()
        || !verifier.is_empty() && !matches_pkce_challenge(&grant.challenge, grant.is_hashed, &verifier)
    {
        return Err(no_grant("the code_verifier does not match the code_challenge"));
    }
    if let Some(hash) = &grant.token {
        // The request for the code may have taken the token's last use, which this lookup accepts.
        let found = core.access.token_with_parents(context.unsealed, context.txn, hash).await?;
        let ended = || no_grant("the token that asked for the code is no longer valid");
        if !core.access.are_sources_enabled(context.unsealed, context.txn, &found.ok_or_else(ended)?.sources).await? {
            return Err(ended());
        }
    }
    let identity = core.access.entities.load_identity(context.unsealed, context.txn, &grant.entity).await?;
    let identity = identity.ok_or_else(|| no_grant("the user's entity is disabled or deleted"))?;
    if !is_assigned(context, &client, &identity).await? {
        return Err(no_grant("no assignment of the client includes the user"));
    }
    let key = load_signing_key(core, context, &client.key).await?;
    let key = key.filter(|key| key.allowed_client_ids.iter().any(|id| id == "*" || *id == client.id));
    let key = key.ok_or_else(|| invalid_client("the client's key does not allow its client_id"))?;
    let (issuer, now) = (provider_issuer(core, context, context.param(), &provider), context.now.seconds());
    let subject = identity.entity.as_ref().map_or("", |entity| entity.record.id.as_str());
    let [id_ttl, access_ttl] =
        [client.id_token_ttl, client.access_token_ttl].map(|ttl| limit_lifetime(&context.mount_view(), ttl));
    let end = |ttl: Duration| now.saturating_add(i64::try_from(ttl.as_secs()).unwrap_or(i64::MAX));
    let mut claims = claims_of_scopes(context, &grant.scopes, &identity).await?;
    for (name, value) in [
        ("iss", json!(issuer)),
        ("sub", json!(subject)),
        ("aud", json!(client.id)),
        ("iat", json!(now)),
        ("exp", json!(end(id_ttl))),
        ("auth_time", json!(grant.login.seconds())),
        ("namespace", json!(context.authorized.namespace.public_id())),
    ] {
        claims.insert(name.into(), value);
    }
    if !grant.nonce.is_empty() {
        claims.insert("nonce".into(), grant.nonce.into());
    }
    // The audience is only `userinfo`, so that nobody accepts this token as an ID token.
    let access = Map::from_iter([
        ("iss".to_string(), json!(issuer)),
        ("sub".to_string(), json!(subject)),
        ("aud".to_string(), json!(format!("{issuer}/userinfo"))),
        ("client_id".to_string(), json!(client.id)),
        ("scope".to_string(), json!(grant.scopes.join(" "))),
        ("iat".to_string(), json!(now)),
        ("exp".to_string(), json!(end(access_ttl))),
    ]);
    let access_token = access_token::create(core, context, &key, access).await?;
    claims.insert("at_hash".into(), half_hash(&key.algorithm, &access_token).into());
    claims.insert("c_hash".into(), half_hash(&key.algorithm, &code).into());
    Ok(json!({
        "access_token": access_token,
        "expires_in": access_ttl.as_secs(),
        "id_token": tokens::sign_claims(&key, &claims)?,
        "token_type": "Bearer",
    }))
}

async fn claims_for_token(core: &Core, context: &mut EndpointContext<'_>) -> FlowResult<Value> {
    let provider = require_provider(context).await?;
    let request = context.request;
    let token = request.token.as_ref().map(Secret::danger_expose_text).unwrap_or_default();
    let said = access_token::verify(core, context, token)
        .await?
        .ok_or_else(|| invalid_access_token("this is not an access token"))?;
    let text = |name: &str| said.get(name).and_then(Value::as_str).unwrap_or_default();
    let issuer = provider_issuer(core, context, context.param(), &provider);
    if text("iss") != issuer || text("aud") != format!("{issuer}/userinfo") {
        return Err(invalid_access_token("the access token is not for this address"));
    }
    if said.get("exp").and_then(Value::as_i64).is_none_or(|end| end <= context.now.seconds()) {
        return Err(invalid_access_token("the access token has expired"));
    }
    let client = client_by_id(context, text("client_id")).await?.filter(|client| provider.allows(&client.id));
    let client = client.ok_or_else(|| invalid_access_token("the client may no longer use this provider"))?;
    let identity = core.access.entities.load_identity(context.unsealed, context.txn, text("sub")).await?;
    let identity = identity.ok_or_else(|| invalid_access_token("the user's entity is disabled or deleted"))?;
    if !is_assigned(context, &client, &identity).await? {
        return Err(invalid_access_token("no assignment of the client includes the user"));
    }
    let scopes: Vec<String> = text("scope").split_whitespace().map(String::from).collect();
    let mut claims = claims_of_scopes(context, &scopes, &identity).await?;
    claims.insert("sub".into(), text("sub").into());
    Ok(claims.into())
}

/// Returns the claims about a user for these scopes. Ignores scopes that were deleted.
async fn claims_of_scopes(
    context: &mut EndpointContext<'_>,
    scopes: &[String],
    identity: &Identity,
) -> FlowResult<Map<String, Value>> {
    let (mut claims, mut budget) = (Map::new(), TemplateBudget::default());
    for name in scopes {
        let Some(scope) = read_record::<Scope>(context, SCOPES, name).await? else { continue };
        for (claim, value) in template::render_claims(&scope.template, identity, context.now, &mut budget)? {
            if claims.insert(claim.clone(), value).is_some() {
                return Err(oauth_error("invalid_scope", format!("several of the scopes set the claim {claim:?}")));
            }
        }
    }
    Ok(claims)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example of RFC 7636, appendix B.
    #[test]
    fn a_verifier_matches_only_its_challenge() {
        let verifier = "dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk";
        let challenge = "E9Melhoa2OwvFrEMTJguCHaoeK1t8URWbuGJSstw-cM";
        assert!(matches_pkce_challenge(challenge, true, verifier) && matches_pkce_challenge(verifier, false, verifier));
        assert!(
            !matches_pkce_challenge(challenge, false, verifier)
                && !matches_pkce_challenge(challenge, true, "x")
                && !matches_pkce_challenge(verifier, true, verifier)
        );
    }

    #[test]
    fn refusals_are_those_of_oauth() {
        let response = build_response(Err(invalid_client("who?")), None).unwrap();
        let raw = response.raw.unwrap();
        let body: Value = serde_json::from_slice(&raw.body).unwrap();
        assert_eq!((raw.status, body), (401, json!({"error": "invalid_client", "error_description": "who?"})));
        assert_eq!(response.headers[0].0, "WWW-Authenticate");
        assert!(build_response(Err(Error::Conflict.into()), None).is_err());
    }
}
