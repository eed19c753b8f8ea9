//! Special treatment of some OpenID providers, which `provider_config` selects.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Map, Value, json};

use super::config::Config;
use super::role::Role;
use super::workspace::Settings;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::text::split_list;
use holdfast_base::url::with_default_scheme;
use holdfast_outbound::{Http, Request, TransportError};

/// Microsoft. Its tokens leave out the groups of a user who is in many groups.
const AZURE: &str = "azure";

/// SecureAuth. Its tokens have the groups in one text with commas.
const SECUREAUTH: &str = "secureauth";

/// Google. Its tokens have no groups.
const GSUITE: &str = "gsuite";

/// Known values of `provider`. The last needs no special treatment.
const KNOWN: [&str; 4] = [AZURE, SECUREAUTH, GSUITE, "ibmisam"];

impl Config {
    pub(super) fn provider(&self) -> &str {
        self.provider_config.get("provider").and_then(Value::as_str).unwrap_or_default()
    }

    /// The warning about an unknown provider.
    pub(super) fn unknown_provider_warning(&self) -> Option<String> {
        let provider = self.provider();
        let is_known = provider.is_empty() || KNOWN.contains(&provider);
        (!is_known)
            .then(|| format!("provider_config has no effect: the provider {provider:?} needs no special treatment"))
    }

    /// # Errors
    /// 400 if the settings of the provider are incomplete.
    pub(super) fn check_provider(&self) -> Result<()> {
        match self.provider() {
            GSUITE => Settings::parse(&json!(self.provider_config)).map(|_| ()),
            _ => Ok(()),
        }
    }

    /// The part of the question about Google's directory; null if the directory is not asked.
    pub(super) fn workspace_query(&self, role: &Role) -> Value {
        let config = json!(self.provider_config);
        let is_asked =
            self.provider() == GSUITE && Settings::parse(&config).is_ok_and(|settings| settings.needs_directory());
        match is_asked {
            true => json!({ "config": config, "user_claim": role.user_claim_name() }),
            false => Value::Null,
        }
    }

    /// The claim of the groups, if the provider may have to be asked for them.
    pub(super) fn external_groups_claim<'a>(&self, groups_claim: &'a str) -> Option<&'a str> {
        (self.provider() == AZURE && !groups_claim.is_empty()).then_some(groups_claim)
    }

    /// Makes the claim of the groups a list, and adds the groups that were fetched.
    pub(super) fn normalize_groups(&self, claims: &mut Map<String, Value>, groups_claim: &str, fetched: &Value) {
        if [AZURE, GSUITE].contains(&self.provider()) && !groups_claim.is_empty() && fetched.is_array() {
            claims.insert(groups_claim.to_string(), fetched.clone());
        }
        if let (SECUREAUTH, Some(Value::String(text))) = (self.provider(), claims.get(groups_claim)) {
            let groups = split_list(text);
            let groups = json!(groups.collect::<Vec<_>>());
            claims.insert(groups_claim.to_string(), groups);
        }
    }
}

/// The claims of the token that a provider returned for a code. The signature is not verified yet, so use these claims
/// only to choose the next question.
pub(super) fn unverified_claims(tokens: &Value) -> Map<String, Value> {
    let token = tokens["id_token"].as_str().and_then(|token| URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok());
    token.and_then(|text| holdfast_base::text::json::parse(&text).ok()).unwrap_or_default()
}

/// Asks Microsoft's directory for the user's groups if the token says that it leaves them out; else returns null.
/// `provider` is the provider's configuration, `tokens` its answer to the code.
pub(super) async fn fetch_azure_groups(
    http: &Http,
    provider: &Value,
    tokens: &Value,
    groups_claim: &str,
) -> Result<Value> {
    if unverified_claims(tokens).get("_claim_names").is_none_or(|names| names[groups_claim].is_null()) {
        return Ok(Value::Null);
    }
    // The token also contains an address for the groups. It is ignored, because the user's access token must not be
    // sent to an unchecked address.
    let host = provider["msgraph_host"].as_str().unwrap_or("graph.microsoft.com");
    let graph = with_default_scheme("https", host);
    let bearer = format!("Bearer {}", tokens["access_token"].as_str().unwrap_or_default());
    let failed = |error: TransportError| Error::Unavailable(format!("Microsoft Graph did not answer: {error}"));
    let request = Request::json(format!("{graph}/v1.0/me/getMemberObjects"), &json!({ "securityEnabledOnly": false }));
    let request = request.with_secret(http::header::AUTHORIZATION, &bearer).map_err(failed)?;
    let answer = http.send(request).await.map_err(failed)?;
    let found: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
    match answer.status.is_success() && found["value"].is_array() {
        true => Ok(found["value"].clone()),
        false => Err(Error::invalid(format!(
            "the user is in too many groups for a token, and Microsoft Graph returned status {} to the request for \
             them: the role needs oidc_scopes=https://graph.microsoft.com/.default, and the application needs the \
             permission User.Read",
            answer.status
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_become_a_list() {
        let config = |provider: &str| Config {
            provider_config: Map::from_iter([("provider".to_string(), json!(provider))]),
            ..Config::default()
        };
        let tidied = |provider: &str, groups: Value, fetched: Value| {
            let mut claims = Map::from_iter([("groups".to_string(), groups)]);
            config(provider).normalize_groups(&mut claims, "groups", &fetched);
            claims["groups"].clone()
        };
        assert_eq!(tidied(SECUREAUTH, json!("a, b,"), Value::Null), json!(["a", "b"]));
        assert_eq!(tidied("", json!("a, b"), json!(["c"])), json!("a, b"));
        assert_eq!(tidied(AZURE, json!(["a"]), Value::Null), json!(["a"]));
        assert_eq!(tidied(AZURE, Value::Null, json!(["c"])), json!(["c"]));
        assert_eq!(tidied(GSUITE, Value::Null, json!(["c"])), json!(["c"]));
        assert!(
            config("other").unknown_provider_warning().is_some() && config(AZURE).unknown_provider_warning().is_none()
        );
    }

    #[test]
    fn googles_directory_is_asked_with_a_key() {
        let config = |settings: Value| {
            let Value::Object(provider_config) = settings else { panic!("no object") };
            Config { provider_config, ..Config::default() }
        };
        let role = Role { user_claim: "email".into(), ..Role::default() };
        let key = json!({"provider": GSUITE, "gsuite_service_account": "/key.json", "fetch_groups": true});
        assert!(config(key.clone()).check_provider().is_ok());
        assert_eq!(config(key).workspace_query(&role)["user_claim"], "email");
        assert!(config(json!({"provider": GSUITE, "fetch_groups": true})).check_provider().is_err());
        assert!(config(json!({"provider": GSUITE, "groups_recurse_max_depth": -1})).check_provider().is_err());
        let elsewhere =
            json!({"provider": GSUITE, "gsuite_service_account": "/key.json", "gsuite_endpoint": "http://a"});
        assert!(config(elsewhere).check_provider().is_err());
        let nothing = config(json!({"provider": GSUITE}));
        assert!(nothing.check_provider().is_ok() && nothing.workspace_query(&role).is_null());
    }
}
