//! Logins by browser (OpenID Connect): the first request returns the address of the provider's login page, the second
//! takes the code that the provider gave to the browser. Between the two the browser carries the state of the login,
//! encrypted. So the server stores nothing, however many logins strangers begin.

use std::time::Duration;

use aes_gcm::aead::{Aead, KeyInit};
use aes_gcm::{Aes256Gcm, Nonce};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use jsonwebtoken::jwk::JwkSet;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};

use super::claims::{self, invalid_claims};
use super::config::{Config, FORM_POST};
use super::role::Role;
use super::{CONFIG, keys, login, providers, workspace};
use crate::roles;
use holdfast_backend::jws::{JwsHeader, half_hash};
use holdfast_backend::logical::{Error, RawBody, Response, Result};
use holdfast_backend::redirect_uri::matches_redirect_uri;
use holdfast_backend::{Call, Effect, ExternalContext, json as record};
use holdfast_base::runtime::{Entropy, UnixTime};
use holdfast_base::secret::Secret;
use holdfast_outbound::{BufferedResponse, Request, TransportError, percent_encode};

/// Time that a user has at the provider's pages.
const PATIENCE: Duration = Duration::from_secs(600);

/// Comes between the state and a namespace. The client's page reads that to address the callback; the server ignores it.
const NAMESPACE_IN_STATE: &str = ",ns=";

/// The state of a login, which the browser carries.
#[derive(Serialize, Deserialize)]
struct LoginState {
    role: String,
    redirect_uri: String,
    /// A secret of the client that began the login. It is not in the provider's address.
    client_nonce: String,
    /// The provider copies this value into the token.
    nonce: String,
    /// Proves to the provider that this server began the login (RFC 7636).
    verifier: String,
    until: UnixTime,
}

impl LoginState {
    fn encrypt(&self, config: &Config, entropy: &Entropy) -> Result<String> {
        let failed = || Error::Internal("cannot encrypt the state of a login".into());
        let nonce: [u8; 12] = entropy.bytes();
        let text = serde_json::to_vec(self).map_err(|_| failed())?;
        let sealed = cipher(config)?.encrypt(&nonce.into(), text.as_slice()).map_err(|_| failed())?;
        Ok(URL_SAFE_NO_PAD.encode([&nonce[..], &sealed].concat()))
    }

    fn decrypt(text: &str, config: &Config) -> Result<Option<LoginState>> {
        let cipher = cipher(config)?;
        let text = text.split_once(NAMESPACE_IN_STATE).map_or(text, |(state, _)| state);
        let bytes = URL_SAFE_NO_PAD.decode(text).unwrap_or_default();
        let opened = bytes
            .split_at_checked(12)
            .and_then(|(nonce, sealed)| cipher.decrypt(&Nonce::try_from(nonce).ok()?, sealed).ok());
        Ok(opened.and_then(|text| serde_json::from_slice(&text).ok()))
    }
}

fn cipher(config: &Config) -> Result<Aes256Gcm> {
    let key = STANDARD.decode(&config.state_key).unwrap_or_default();
    Aes256Gcm::new_from_slice(&key)
        .map_err(|_| Error::invalid("the configuration was written by an older version: write it again"))
}

/// The configuration, if it allows logins by browser.
async fn load_oidc_config(call: &mut Call<'_>) -> Result<Config> {
    let config: Option<Config> = record::get(call.txn, CONFIG).await?;
    let config = config.ok_or_else(|| Error::invalid("could not load configuration"))?;
    match config.oidc_discovery_url.is_empty() || config.oidc_client_id.is_empty() {
        true => Err(Error::invalid("OIDC login is not configured for this mount")),
        false => Ok(config),
    }
}

async fn load_oidc_role(call: &mut Call<'_>, name: &str) -> Result<Role> {
    let role: Option<Role> = roles::get(call.txn, name).await?;
    let role = role.ok_or_else(|| Error::invalid(format!("role {name:?} could not be found")))?;
    match role.is_for_browsers() {
        true => Ok(role),
        false => Err(Error::invalid("role with jwt role_type is not allowed")),
    }
}

/// Returns the address of the provider's login page.
pub(super) async fn build_auth_url(mut call: Call<'_>) -> Result<Effect> {
    let config = load_oidc_config(&mut call).await?;
    let text = |field: &str| Ok::<_, Error>(call.request.text(field)?.unwrap_or_default());
    let (name, redirect_uri, client_nonce) = (text("role")?, text("redirect_uri")?, text("client_nonce")?);
    let name = if name.is_empty() { config.default_role.clone() } else { name.to_lowercase() };
    if name.is_empty() {
        return Err(Error::invalid("missing role"));
    }
    let role = load_oidc_role(&mut call, &name).await?;
    let is_allowed = |uri: &str| role.allowed_redirect_uris.iter().any(|allowed| matches_redirect_uri(allowed, uri));
    let moved =
        split_namespace(&redirect_uri).filter(|(uri, _)| config.namespace_in_state != Some(false) && is_allowed(uri));
    let (redirect_uri, state_suffix) = moved.unwrap_or((redirect_uri, String::new()));
    if !is_allowed(&redirect_uri) {
        return Err(Error::invalid(format!("unauthorized redirect_uri: {redirect_uri:?}")));
    }
    let Some(reply) = call.told else {
        return Ok(Effect::Ask(json!({ "provider": config.oidc_discovery_url, "ca": config.oidc_discovery_ca_pem })));
    };
    let by_form = config.oidc_response_mode == FORM_POST;
    let redirect_uri =
        if by_form { redirect_uri.replacen(OF_PAGE, &api_prefix(call.request.namespace()), 1) } else { redirect_uri };
    let endpoint = reply["authorization_endpoint"].as_str();
    let endpoint =
        endpoint.ok_or_else(|| Error::invalid("the provider's configuration has no authorization_endpoint"))?;
    let (nonce, verifier) = (call.entropy.base62(24), call.entropy.base62(64));
    let challenge = URL_SAFE_NO_PAD.encode(Sha256::digest(&verifier));
    let scopes: Vec<&str> = std::iter::once("openid").chain(role.oidc_scopes.iter().map(String::as_str)).collect();
    let until = call.now.plus(PATIENCE);
    let state = LoginState {
        role: name,
        redirect_uri: redirect_uri.clone(),
        client_nonce,
        nonce: nonce.clone(),
        verifier,
        until,
    };
    let mut query = vec![
        ("client_id", config.oidc_client_id.clone()),
        ("code_challenge", challenge),
        ("code_challenge_method", "S256".into()),
        ("nonce", nonce),
        ("redirect_uri", redirect_uri),
        ("response_type", "code".into()),
        ("scope", scopes.join(" ")),
        ("state", state.encrypt(&config, call.entropy)? + state_suffix.as_str()),
    ];
    if let Some(age) = role.max_age {
        query.push(("max_age", age.as_secs().to_string()));
    }
    if by_form {
        query.push(("response_mode", FORM_POST.into()));
    }
    let joint = if endpoint.contains('?') { '&' } else { '?' };
    Ok(Response::data(json!({ "auth_url": format!("{endpoint}{joint}{}", encode_form(&query)) })).into())
}

/// Returns a URI without its parameter `namespace`, and the end of a state that names the namespace instead.
fn split_namespace(uri: &str) -> Option<(String, String)> {
    let (base, query) = uri.split_once('?')?;
    let (named, others): (Vec<&str>, Vec<&str>) = query.split('&').partition(|pair| pair.starts_with("namespace="));
    let (_, namespace) = named.first()?.split_once('=')?;
    let namespace = percent_encoding::percent_decode_str(namespace).decode_utf8().ok()?;
    let uri = if others.is_empty() { base.to_string() } else { format!("{base}?{}", others.join("&")) };
    Some((uri, format!("{NAMESPACE_IN_STATE}{namespace}")))
}

/// Beginning of the console's page to which the provider sends the browser. A page cannot read a form, so the form goes
/// to the API, which then opens the page.
const OF_PAGE: &str = "/ui/vault/auth/";

/// Returns the beginning of the path that takes the form. A form has no header for the namespace.
fn api_prefix(namespace: &str) -> String {
    format!("/v1/{}auth/", namespace.split('/').map(percent_encode).collect::<Vec<_>>().join("/"))
}

/// Takes the provider's answer as a form, and sends the browser on to the page that completes the login. Programs on the
/// user's machine get the form themselves.
pub(super) async fn handle_form_post(mut call: Call<'_>) -> Result<Response> {
    let config = load_oidc_config(&mut call).await?;
    if config.oidc_response_mode != FORM_POST {
        return Err(Error::Unsupported);
    }
    let mut given = Vec::new();
    for field in ["state", "code", "error", "error_description"] {
        given.extend(call.request.text(field)?.filter(|text| !text.is_empty()).map(|text| (field, text)));
    }
    let state = given.first().filter(|(field, _)| *field == "state").map_or("", |(_, state)| state.as_str());
    let state = LoginState::decrypt(state, &config)?.filter(|state| state.until > call.now);
    let of_api = api_prefix(call.request.namespace());
    // A role chooses the URI. A `javascript:` link would run in the origin of the console, which has the visitor's token.
    let is_web_page = |uri: &str| {
        uri.split_once("://")
            .is_some_and(|(scheme, _)| matches!(scheme.to_ascii_lowercase().as_str(), "http" | "https"))
    };
    let page = state.filter(|state| state.redirect_uri.contains(&of_api) && is_web_page(&state.redirect_uri));
    let (status, body) = match page.map(|state| state.redirect_uri.replacen(&of_api, OF_PAGE, 1)) {
        Some(page) => {
            let joint = if page.contains('?') { '&' } else { '?' };
            let page = format!("{page}{joint}{}", encode_form(&given)).replace('&', "&amp;").replace('"', "&quot;");
            let next = format!("<meta http-equiv=\"refresh\" content=\"0; url={page}\">");
            (200, format!("{next}<p><a href=\"{page}\">Complete the login</a>"))
        }
        None => (400, "<p>The login has expired, or it does not belong to a page of this server. Log in again.".into()),
    };
    let body = format!("<!doctype html><meta charset=\"utf-8\"><title>Holdfast</title>{body}").into();
    Ok(Response {
        raw: Some(RawBody { content_type: "text/html; charset=utf-8", body, status }),
        ..Response::default()
    })
}

/// Completes a login with the code that the provider gave to the browser.
pub(super) async fn handle_callback(mut call: Call<'_>) -> Result<Effect> {
    let config = load_oidc_config(&mut call).await?;
    let text = |field: &str| Ok::<_, Error>(call.request.text(field)?.unwrap_or_default());
    let (state, code, client_nonce) = (text("state")?, text("code")?, text("client_nonce")?);
    let state = LoginState::decrypt(&state, &config)?.filter(|state| state.until > call.now);
    let state = state.ok_or_else(|| Error::invalid("Expired or missing OAuth state."))?;
    if !Secret::from(state.client_nonce.as_str()).constant_time_eq(client_nonce.as_bytes()) {
        return Err(Error::invalid("invalid client_nonce"));
    }
    if code.is_empty() {
        return Err(Error::invalid("OAuth code parameter not provided"));
    }
    let role = load_oidc_role(&mut call, &state.role).await?;
    let Some(reply) = call.told else {
        return Ok(Effect::Ask(json!({
            "provider": config.oidc_discovery_url,
            "ca": config.oidc_discovery_ca_pem,
            "client": config.oidc_client_id,
            "secret": config.oidc_client_secret,
            "groups_claim": config.external_groups_claim(&role.groups_claim),
            "workspace": config.workspace_query(&role),
            "form": encode_form(&[
                ("code", code),
                ("code_verifier", state.verifier.clone()),
                ("grant_type", "authorization_code".into()),
                ("redirect_uri", state.redirect_uri.clone()),
            ]),
        })));
    };
    let found: JwkSet = serde_json::from_value(reply["keys"].clone())
        .map_err(|error| Error::Internal(format!("cannot read the provider's keys: {error}")))?;
    let token = reply["id_token"].as_str().ok_or_else(|| invalid_claims("the provider returned no id_token"))?;
    let mut claims = login::verify_with_jwks(token, &config, &found)?;
    check_id_token(&claims, &config, &state, &role, call.now)?;
    check_hash_claim(token, &claims, "at_hash", reply["access_token"].as_str().unwrap_or_default())?;
    check_hash_claim(token, &claims, "c_hash", &code)?;
    add_userinfo(&mut claims, &reply["userinfo"]);
    merge_claims(&mut claims, &reply["fields"]);
    config.normalize_groups(&mut claims, &role.groups_claim, &reply["groups"]);
    // Otherwise the login would take the user out of groups, and change the metadata.
    if let Some(reason) = reply[OUTAGE].as_str()
        && let Some(claim) = role.used_claims().find(|claim| claims::find_claim(&claims, claim).is_none())
    {
        return Err(userinfo_error(claim, reason));
    }
    // The audience of the token is this server's client id, unless the role names another audience.
    let mut bound = role;
    if bound.bound_audiences.is_empty() {
        bound.bound_audiences = vec![config.oidc_client_id.clone()];
    }
    claims::check(&claims, &bound, &config, call.now)?;
    login::build_login(&claims, bound, state.role)
}

/// Adds the claims of the provider's userinfo endpoint, if they are about the same user of the same issuer.
fn add_userinfo(claims: &mut Map<String, Value>, userinfo: &Value) {
    let issuer = userinfo["iss"].as_str().filter(|issuer| !issuer.is_empty());
    let is_same_issuer = issuer.is_none_or(|issuer| claims.get("iss").is_some_and(|own| own == issuer));
    if is_same_issuer && userinfo.get("sub") == claims.get("sub") {
        merge_claims(claims, userinfo);
    }
}

/// These claims say whether the ID token is valid, so only the token can have them.
const TOKEN_CLAIMS: [&str; 5] = ["iss", "aud", "exp", "nbf", "iat"];

/// Adds further claims about the user. They replace those of the token, because roles from Vault rely on that.
fn merge_claims(claims: &mut Map<String, Value>, more: &Value) {
    // The token's verdict on its own address says nothing about another address.
    for (name, is_verified) in [("email", "email_verified"), ("phone_number", "phone_number_verified")] {
        if claims.get(name).zip(more.get(name)).is_some_and(|(old, new)| old != new) {
            claims.remove(is_verified);
        }
    }
    for (name, value) in more.as_object().into_iter().flatten() {
        if !TOKEN_CLAIMS.contains(&name.as_str()) && !claims.get(name).is_some_and(|own| is_encoded_copy(value, own)) {
            claims.insert(name.clone(), value.clone());
        }
    }
}

/// Returns whether a claim is JSON in a text, which would match no role and no group, and encodes the token's value. Any list
/// counts for the token's list, whose order may differ. Cognito sends `"true"`, and version 1 of Entra ID sends lists in this way.
fn is_encoded_copy(value: &Value, own: &Value) -> bool {
    let text = match value.as_array().map(Vec::as_slice) {
        Some([only]) => only.as_str(),
        _ => value.as_str(),
    };
    let decoded = text.and_then(|text| serde_json::from_str::<Value>(text).ok());
    decoded.is_some_and(|decoded| decoded == *own || decoded.is_array() && own.is_array())
}

/// Makes the checks that OpenID Connect requires for a token (Core, section 3.1.3.7), except for the signature and the
/// times.
fn check_id_token(
    claims: &Map<String, Value>,
    config: &Config,
    state: &LoginState,
    role: &Role,
    now: UnixTime,
) -> Result<()> {
    let text = |name: &str| claims.get(name).and_then(Value::as_str).unwrap_or_default();
    if text("iss").trim_end_matches('/') != keys::split_discovery_url(&config.oidc_discovery_url).0 {
        return Err(invalid_claims("the issuer is not the provider"));
    }
    if !claims.get("exp").and_then(Value::as_f64).is_some_and(|seconds| seconds > 0.0) {
        return Err(invalid_claims("the ID token has no exp"));
    }
    if text("sub").is_empty() {
        return Err(invalid_claims("the ID token has no sub"));
    }
    let audiences = claims::claim_strings(claims.get("aud"));
    if !audiences.contains(&config.oidc_client_id) {
        return Err(invalid_claims("the audience is another client"));
    }
    if (claims.contains_key("azp") || audiences.len() > 1) && text("azp") != config.oidc_client_id {
        return Err(invalid_claims("the authorized party is another client, or azp is missing"));
    }
    // Otherwise, a token of another login would be accepted.
    if text("nonce") != state.nonce {
        return Err(invalid_claims("the nonce belongs to another login"));
    }
    let logged_in = claims.get("auth_time").and_then(Value::as_i64);
    match role.max_age.map(|age| i64::try_from(age.as_secs()).unwrap_or(i64::MAX)) {
        Some(age) if logged_in.is_none_or(|at| at.saturating_add(age).saturating_add(60) < now.seconds()) => {
            Err(invalid_claims("the user's login at the provider is older than max_age"))
        }
        _ => Ok(()),
    }
}

/// Checks a claim that binds the ID token to `value`, if the token has that claim. The standard names no hash for EdDSA.
fn check_hash_claim(token: &str, claims: &Map<String, Value>, name: &str, value: &str) -> Result<()> {
    let header = JwsHeader::from_token(token.trim()).filter(|header| header.algorithm != "EdDSA");
    match header.zip(claims.get(name).filter(|hash| !hash.is_null())) {
        Some((header, hash)) if *hash != half_hash(&header.algorithm, value) => {
            Err(invalid_claims(&format!("{name} belongs to another login")))
        }
        _ => Ok(()),
    }
}

/// Asks the provider for its configuration or, if the question has a code, for the token.
pub(super) async fn query_provider(question: &Value, outside: ExternalContext<'_>) -> Result<Value> {
    let http = keys::build_http_client(question, &outside);
    let text = |name: &str| question[name].as_str().unwrap_or_default();
    let provider = keys::fetch_discovery_document(&http, text("provider")).await?;
    if question.get("form").is_none() {
        return Ok(provider);
    }
    let endpoint = |name: &str| {
        let url = provider[name].as_str().map(str::to_string);
        url.ok_or_else(|| Error::invalid(format!("the provider's configuration has no {name}")))
    };
    let methods = claims::claim_strings(provider.get("token_endpoint_auth_methods_supported"));
    let takes = |method: &str| methods.is_empty() || methods.iter().any(|known| known == method);
    let (client, secret, code) = (text("client"), text("secret"), text("form"));
    let tokens_at = endpoint("token_endpoint")?;
    let by_header = !secret.is_empty() && takes("client_secret_basic");
    let failed = |error: TransportError| Error::Unavailable(format!("the OpenID provider did not answer: {error}"));
    let mut answer = http.send(build_token_request(&tokens_at, code, client, secret, by_header).map_err(failed)?).await;
    // Some providers do not decode the id and the secret in the header. The code stays valid: the provider has not come to
    // it yet.
    if by_header && takes("client_secret_post") && answer.as_ref().is_ok_and(is_client_refused) {
        answer = http.send(build_token_request(&tokens_at, code, client, secret, false).map_err(failed)?).await;
    }
    let answer = answer.map_err(failed)?;
    let tokens: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
    if !answer.status.is_success() {
        let reason = tokens["error"].as_str().unwrap_or("no reason");
        let text = format!("error exchanging oidc code: the provider returned status {}: {reason}", answer.status);
        return Err(if keys::is_outage(answer.status) { Error::Unavailable(text) } else { Error::invalid(text) });
    }
    let found = keys::fetch_json(&http, &endpoint("jwks_uri")?).await?;
    let (mut userinfo, mut outage) = (Value::Null, None);
    if let (Some(url), Some(token)) = (provider["userinfo_endpoint"].as_str(), tokens["access_token"].as_str()) {
        let request = Request::get(url).with_secret(http::header::AUTHORIZATION, &format!("Bearer {token}"));
        match http.send_idempotent(request.map_err(failed)?).await {
            Ok(answer) if answer.status.is_success() => {
                userinfo = serde_json::from_slice(&answer.body).unwrap_or_default();
            }
            // Most providers have all claims in the token.
            Ok(BufferedResponse { status, .. }) => {
                tracing::warn!(mount = outside.mount, %status, "{NO_USERINFO}");
                outage = keys::is_outage(status).then(|| format!("status {status}"));
            }
            Err(error) => {
                tracing::warn!(mount = outside.mount, %error, "{NO_USERINFO}");
                outage = Some(error.to_string());
            }
        }
    }
    let groups = match question["groups_claim"].as_str() {
        Some(claim) => providers::fetch_azure_groups(&http, &provider, &tokens, claim).await?,
        None => Value::Null,
    };
    let mut reply = json!({
        "id_token": tokens["id_token"], "keys": keys::retain_usable_keys(found), "userinfo": userinfo, "groups": groups,
        "access_token": tokens["access_token"], OUTAGE: outage,
    });
    if let Some(claim) = question["workspace"]["user_claim"].as_str() {
        let mut claims = providers::unverified_claims(&tokens);
        add_userinfo(&mut claims, &userinfo);
        let user = claims::find_claim(&claims, claim).and_then(Value::as_str);
        let user = user.ok_or_else(|| match &outage {
            Some(reason) => userinfo_error(claim, reason),
            None => invalid_claims(&format!("claim {claim:?} not found in token")),
        })?;
        let found = workspace::query_directory(&http, &question["workspace"]["config"], user, outside.runtime).await?;
        (reply["groups"], reply["fields"]) = (found["groups"].clone(), found["fields"].clone());
    }
    Ok(reply)
}

const NO_USERINFO: &str = "cannot get the OpenID provider's userinfo, the login goes on with the claims of the token";

/// Name of the reason in the answer of [`ask`] why the provider's userinfo is away.
const OUTAGE: &str = "outage";

/// The error for a claim that may be in the provider's userinfo, which is away.
fn userinfo_error(claim: &str, reason: &str) -> Error {
    Error::Unavailable(format!(
        "claim {claim:?} not found in token, and the OpenID provider's userinfo is unavailable: {reason}"
    ))
}

/// The request that exchanges a code for the user's token. The server's own id and secret are in the header or in the body
/// (RFC 6749, section 2.3.1).
fn build_token_request(
    url: &str,
    code: &str,
    client: &str,
    secret: &str,
    by_header: bool,
) -> Result<Request, TransportError> {
    let own = encode_form(&[("client_id", client.to_string()), ("client_secret", secret.to_string())]);
    let body = if by_header { code.to_string() } else { format!("{code}&{own}") };
    let request = Request::new(http::Method::POST, url, bytes::Bytes::from(body))
        .with_header(http::header::CONTENT_TYPE, http::HeaderValue::from_static("application/x-www-form-urlencoded"));
    let pair = STANDARD.encode(format!("{}:{}", percent_encode(client), percent_encode(secret)));
    match by_header {
        true => request.with_secret(http::header::AUTHORIZATION, &format!("Basic {pair}")),
        false => Ok(request),
    }
}

/// Whether the provider does not accept the server's own id and secret.
fn is_client_refused(answer: &BufferedResponse) -> bool {
    let said: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
    answer.status == http::StatusCode::UNAUTHORIZED || !answer.status.is_success() && said["error"] == "invalid_client"
}

pub(super) fn encode_form(pairs: &[(&str, String)]) -> String {
    pairs.iter().map(|(name, value)| format!("{name}={}", percent_encode(value))).collect::<Vec<_>>().join("&")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_verifies_no_address_from_userinfo() {
        let mut claims = Map::from_iter([("email_verified".to_string(), true.into())]);
        merge_claims(&mut claims, &json!({ "email": "a@example.com", "email_verified": false }));
        assert_eq!(claims["email_verified"], false);
        for (address, is_verified) in [("a@example.com", Some(&json!(true))), ("b@example.com", None)] {
            claims.insert("email_verified".into(), true.into());
            merge_claims(&mut claims, &json!({ "email": address }));
            assert_eq!(claims.get("email_verified"), is_verified, "{address}");
        }
    }

    #[test]
    fn userinfo_replaces_only_claims_about_the_same_user() {
        let token = json!({ "iss": "a", "sub": "ann", "aud": "shop", "exp": 9, "team": "web" });
        for (userinfo, team) in [
            (json!({ "sub": "ann", "team": "ops" }), "ops"),
            (json!({ "sub": "ann", "team": "ops", "iss": "a", "aud": "other", "exp": 99, "nbf": 99 }), "ops"),
            (json!({ "sub": "ann", "team": "ops", "iss": "b" }), "web"),
            (json!({ "sub": "bob", "team": "ops" }), "web"),
            (Value::Null, "web"),
        ] {
            let (mut claims, mut expected) = (token.as_object().unwrap().clone(), token.clone());
            add_userinfo(&mut claims, &userinfo);
            expected["team"] = team.into();
            assert_eq!(Value::Object(claims), expected, "{userinfo}");
        }
    }

    #[test]
    fn a_claim_as_json_in_a_text_does_not_replace_the_original() {
        for (own, other, is_kept) in [
            (json!(true), json!("true"), true),
            (json!(true), json!("false"), false),
            (json!(["pwd", "mfa"]), json!(r#"["pwd","mfa"]"#), true),
            (json!(["a", "b"]), json!([r#"["b","a"]"#]), true),
            (json!([r#"["admins"]"#]), json!([r#"["admins"]"#]), true),
            (json!(["a", "b"]), json!(["a"]), false),
            (json!(["a", "b"]), json!(["7"]), false),
        ] {
            let mut claims = Map::from_iter([("claim".to_string(), own.clone())]);
            merge_claims(&mut claims, &json!({ "claim": other }));
            assert_eq!(&claims["claim"], if is_kept { &own } else { &other }, "{own} {other}");
        }
    }

    #[test]
    fn a_state_opens_only_with_its_own_key() {
        let entropy = Entropy::seeded_u64(1);
        let config = |byte: u8| Config { state_key: STANDARD.encode([byte; 32]), ..Config::default() };
        let text = String::new;
        let state = LoginState {
            role: "dev".into(),
            redirect_uri: text(),
            client_nonce: text(),
            nonce: text(),
            verifier: text(),
            until: UnixTime(5),
        };
        let sealed = state.encrypt(&config(1), &entropy).unwrap();
        assert_eq!(LoginState::decrypt(&sealed, &config(1)).unwrap().unwrap().role, "dev");
        assert!(LoginState::decrypt(&sealed, &config(2)).unwrap().is_none());
        assert!(
            LoginState::decrypt("", &config(1)).unwrap().is_none()
                && LoginState::decrypt("x", &Config::default()).is_err()
        );
    }
}
