//! The configuration of `jwt`: the issuer whose tokens are trusted.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::{CONFIG, keys, workspace};
use crate::private_keys;
use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_backend::{Call, Effect, json as record};

/// The mode in which the provider's page sends its answer as a form.
pub(super) const FORM_POST: &str = "form_post";

/// A source of keys. It has the fields as the client wrote them, since tools such as Terraform compare both.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct JwksPair {
    pub jwks_url: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub jwks_ca_pem: Option<String>,
}

/// The stored configuration.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Config {
    pub jwks_url: String,
    pub jwks_ca_pem: String,
    /// Several issuers with their own CAs, instead of `jwks_url`.
    pub jwks_pairs: Vec<JwksPair>,
    pub jwt_validation_pubkeys: Vec<String>,
    pub oidc_discovery_url: String,
    pub oidc_discovery_ca_pem: String,
    pub bound_issuer: String,
    pub jwt_supported_algs: Vec<String>,
    pub default_role: String,
    pub oidc_client_id: String,
    pub oidc_client_secret: String,
    /// How the provider returns to this server: [`FORM_POST`], or else by the query of an address.
    pub oidc_response_mode: String,
    /// Has no effect. It is returned as it was written, since tools such as Terraform compare it.
    pub oidc_response_types: Vec<String>,
    pub namespace_in_state: Option<bool>,
    /// Settings for providers that need special treatment.
    pub provider_config: Map<String, Value>,
    /// The key, in base64, that encrypts the state of logins by browser.
    pub state_key: String,
}

pub(super) async fn read(call: Call<'_>) -> Result<Response> {
    let config: Config = record::get(call.txn, CONFIG).await?.ok_or(Error::Absent)?;
    let mut shown = json!(config);
    if let Some(shown) = shown.as_object_mut() {
        shown.remove("oidc_client_secret");
        shown.remove("state_key");
        if let Some(provider) = shown.get_mut("provider_config").and_then(Value::as_object_mut) {
            provider.remove(workspace::ACCOUNT);
        }
        shown.insert("namespace_in_state".into(), config.namespace_in_state.unwrap_or(true).into());
        shown.insert("status".into(), "valid".into());
    }
    Ok(Response::data(private_keys::strip_from_json(shown)))
}

pub(super) async fn write(call: Call<'_>) -> Result<Effect> {
    let request = call.request;
    let text = |field: &str| Ok::<_, Error>(request.text(field)?.unwrap_or_default());
    // A script that only replaces a key must not lift a restriction.
    let old: Config = record::get(call.txn, CONFIG).await?.unwrap_or_default();
    let (jwks_url, oidc_discovery_url) = (text("jwks_url")?, text("oidc_discovery_url")?.trim().to_string());
    let text_or = |field: &str, kept: Option<String>| Ok::<_, Error>(request.text(field)?.or(kept).unwrap_or_default());
    let is_other_provider =
        !old.oidc_discovery_url.is_empty() && !["", &old.oidc_discovery_url].contains(&&*oidc_discovery_url);
    if is_other_provider && !old.bound_issuer.is_empty() && request.text("bound_issuer")?.is_none() {
        return Err(Error::field("bound_issuer", "still names the former provider: give it again, or an empty value"));
    }
    let config = Config {
        jwks_ca_pem: text_or(
            "jwks_ca_pem",
            (jwks_url == old.jwks_url && !jwks_url.is_empty()).then_some(old.jwks_ca_pem),
        )?,
        jwks_url,
        jwks_pairs: parse_jwks_pairs(call.request)?,
        jwt_validation_pubkeys: non_empty_pems(call.request.list("jwt_validation_pubkeys")?),
        oidc_discovery_ca_pem: text_or(
            "oidc_discovery_ca_pem",
            (oidc_discovery_url == old.oidc_discovery_url).then_some(old.oidc_discovery_ca_pem),
        )?,
        oidc_discovery_url,
        bound_issuer: text_or("bound_issuer", Some(old.bound_issuer))?,
        jwt_supported_algs: request.list("jwt_supported_algs")?.unwrap_or(old.jwt_supported_algs),
        default_role: text("default_role")?.to_lowercase(),
        oidc_client_id: text("oidc_client_id")?,
        oidc_client_secret: text("oidc_client_secret")?,
        oidc_response_mode: text("oidc_response_mode")?,
        oidc_response_types: request.list("oidc_response_types")?.unwrap_or_default(),
        namespace_in_state: request.flag("namespace_in_state")?,
        provider_config: request.map("provider_config")?.unwrap_or_default(),
        state_key: STANDARD.encode(call.entropy.bytes::<32>()),
    };
    if !config.oidc_client_id.is_empty() && config.oidc_discovery_url.is_empty() {
        return Err(Error::field("oidc_client_id", "needs oidc_discovery_url"));
    }
    let sources = [
        !config.jwks_url.is_empty(),
        !config.jwks_pairs.is_empty(),
        !config.jwt_validation_pubkeys.is_empty(),
        !config.oidc_discovery_url.is_empty(),
    ];
    if sources.iter().filter(|given| **given).count() != 1 {
        return Err(Error::invalid(
            "exactly one of 'jwt_validation_pubkeys', 'jwks_url', 'jwks_pairs' or 'oidc_discovery_url' must be set",
        ));
    }
    if !config.jwks_pairs.is_empty() {
        if !config.jwks_ca_pem.is_empty() {
            return Err(Error::field("jwks_ca_pem", "cannot be used with jwks_pairs: write it into each pair"));
        }
        if !config.bound_issuer.is_empty() {
            return Err(Error::field(
                "bound_issuer",
                "cannot be used with jwks_pairs: clear it, and use bound_claims of the roles",
            ));
        }
    }
    config.check_provider()?;
    for pem in &config.jwt_validation_pubkeys {
        keys::parse_pem_key(pem).map_err(|error| Error::invalid(format!("error parsing public key: {error}")))?;
    }
    // The keys are fetched now, so that a wrong URL shows at once and not at the first login.
    if let (Some(question), None) = (keys::build_query(&config), call.told) {
        return Ok(Effect::Ask(question));
    }
    record::put(call.txn, CONFIG, &config);
    call.kept.forget(keys::KEPT);
    Ok(match config.unknown_provider_warning() {
        Some(warning) => Response::empty().warn(warning).into(),
        None => Response::empty().into(),
    })
}

/// The field `jwks_pairs`: a list of objects, also as a JSON text, which the command line sends.
fn parse_jwks_pairs(request: &Request) -> Result<Vec<JwksPair>> {
    let given = match request.data.get("jwks_pairs") {
        None | Some(Value::Null) => return Ok(Vec::new()),
        Some(Value::String(text)) if text.trim().is_empty() => return Ok(Vec::new()),
        Some(Value::String(text)) => holdfast_base::text::json::parse_field(text).unwrap_or_default(),
        Some(given) => given.clone(),
    };
    let given = if given.is_object() { json!([given]) } else { given };
    let pairs: Option<Vec<JwksPair>> = serde_json::from_value(given).ok();
    pairs.filter(|pairs| pairs.iter().all(|pair| !pair.jwks_url.is_empty())).ok_or_else(|| {
        Error::field("jwks_pairs", "expected a list of objects, each with a jwks_url and, if needed, a jwks_ca_pem")
    })
}

/// The keys without empty texts, which clients send to clear the list.
fn non_empty_pems(given: Option<Vec<String>>) -> Vec<String> {
    given.unwrap_or_default().into_iter().filter(|pem| !pem.trim().is_empty()).collect()
}
