//! `azurekeyvault`: wrapKey and unwrapKey of Azure Key Vault and Managed HSM.
//! `docs/adr/0014-clients-for-clouds.md` says why the vendor's crates are not used.

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use futures_util::future::BoxFuture;
use serde_json::{Value, json};
use zeroize::Zeroizing;

use super::{Kms, KmsError, SecretSetting, WrappedKey, check_path_segment, require_own_key, response_excerpt};
use holdfast_base::runtime::Runtime;
use holdfast_base::secret::Secret;
use holdfast_outbound::cloud::azure::{Cloud, Identity, TokenProvider};
use holdfast_outbound::{BufferedResponse, Http, Request};

#[derive(Clone, Debug, Default)]
pub struct AzureOptions {
    /// The directory (tenant) of the application.
    pub tenant_id: Option<String>,
    /// The application, or a user-assigned identity.
    pub client_id: Option<String>,
    /// The application's secret; without it the identity of the workload or of the machine is used.
    pub client_secret: Option<SecretSetting>,
    /// `AZUREPUBLICCLOUD`, `AZUREUSGOVERNMENTCLOUD` or `AZURECHINACLOUD`.
    pub environment: Option<String>,
    pub vault_name: String,
    pub key_name: String,
    /// The DNS suffix of the vault, such as `managedhsm.azure.net`.
    pub resource: Option<String>,
}

pub struct AzureKeyVault {
    runtime: Runtime,
    http: Http,
    options: AzureOptions,
    /// `https://NAME.vault.azure.net`.
    vault: String,
    tokens: TokenProvider,
}

impl AzureKeyVault {
    /// Creates the client, and sends no request yet. `direct` sends without a proxy.
    ///
    /// # Errors
    /// If the environment is unknown.
    pub fn new(
        runtime: Runtime,
        http: Http,
        direct: Http,
        options: AzureOptions,
        env: Arc<BTreeMap<String, String>>,
    ) -> Result<AzureKeyVault, KmsError> {
        let cloud = Cloud::find(options.environment.as_deref().unwrap_or_default(), &env)?;
        let suffix = options.resource.as_deref().filter(|text| !text.is_empty()).unwrap_or(cloud.vault_suffix);
        // A whole URL is used as it is; tests need that.
        let (vault, resource) = match suffix.contains("://") {
            true => (suffix.trim_end_matches('/').to_string(), suffix.trim_end_matches('/').to_string()),
            false => (format!("https://{}.{suffix}", options.vault_name), format!("https://{suffix}")),
        };
        let identity =
            Identity { tenant_id: options.tenant_id.clone(), client_id: options.client_id.clone(), object_id: None };
        let tokens = TokenProvider::new(runtime.clone(), http.clone(), direct, &cloud, identity, resource, env);
        Ok(AzureKeyVault { runtime, http, options, vault, tokens })
    }

    /// Returns the present token, or a new one.
    pub(crate) async fn token(&self) -> Result<Secret, KmsError> {
        if let Some(token) = self.tokens.cached_token() {
            return Ok(token);
        }
        let secret = match &self.options.client_secret {
            Some(secret) if self.tokens.has_application() => Some(secret.get(&self.runtime.disk).await?),
            _ => None,
        };
        Ok(self.tokens.access_token(secret.as_ref()).await?)
    }

    pub(crate) fn forget_token(&self) {
        self.tokens.clear_cache();
    }

    /// Sends a request for a key: `NAME/VERSION`, or `NAME/` for the newest version.
    async fn call(&self, operation: &str, key: &str, value: &[u8]) -> Result<Value, KmsError> {
        // Government clouds and Azure Stack get new versions of the API late.
        let url = format!("{}/keys/{}/{operation}?api-version=7.4", self.vault, check_path_segment(key)?);
        let value = Zeroizing::new(URL_SAFE_NO_PAD.encode(value));
        for is_last in [false, true] {
            let body = json!({ "alg": "RSA-OAEP-256", "value": *value });
            let token = Zeroizing::new(format!("Bearer {}", self.token().await?.danger_expose_text()));
            let request = Request::json(&url, &body).with_secret(http::header::AUTHORIZATION, &token)?;
            let answer = self.http.send(request).await?;
            match answer.status.as_u16() {
                200 => {
                    let read = serde_json::from_slice(&answer.body);
                    return read
                        .map_err(|_| KmsError::transient(format!("the response of {} is not JSON", self.vault)));
                }
                401 if !is_last => self.tokens.clear_cache(),
                _ => return Err(classify_error(&answer, operation)),
            }
        }
        Err(KmsError::transient("the vault did not answer"))
    }
}

fn classify_error(answer: &BufferedResponse, operation: &str) -> KmsError {
    let body: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
    let error = &body["error"];
    let text = match (error["code"].as_str(), error["message"].as_str()) {
        (Some(code), Some(message)) => format!("{operation}: {code}: {message}"),
        _ => format!("{operation}: {}", response_excerpt(answer)),
    };
    match answer.status.as_u16() {
        401 => KmsError::needs_operator(format!("{text}: the token belongs to another tenant or cloud")),
        403 => KmsError::needs_operator(format!(
            "{text}: the identity needs the rights wrapKey and unwrapKey, the vault's firewall must let this node in, and \
             the key must be enabled and not expired"
        )),
        404 => KmsError::configuration(format!(
            "{text}: check vault_name and key_name; a deleted key can be recovered for some time"
        )),
        400 => KmsError::configuration(format!(
            "{text}: the key must be an RSA key, and the same one that encrypted the \
                                                seal key"
        )),
        _ => KmsError::transient(text),
    }
}

impl Kms for AzureKeyVault {
    fn key_id(&self) -> String {
        format!("{}/keys/{}", self.vault, self.options.key_name)
    }

    fn unwrap_foreign<'a>(
        &'a self,
        version: &'a str,
        blob: &'a [u8],
    ) -> BoxFuture<'a, Result<Zeroizing<Vec<u8>>, KmsError>> {
        // Older versions store the service's text, and not its bytes.
        let blob = URL_SAFE_NO_PAD.decode(blob).unwrap_or_else(|_| blob.to_vec()).into();
        let wrapped =
            WrappedKey { key_id: format!("{}/{version}", self.options.key_name), context: String::new(), blob };
        Box::pin(async move { self.unwrap(&wrapped).await })
    }

    fn wrap<'a>(&'a self, key: &'a [u8], _context: &'a str) -> BoxFuture<'a, Result<WrappedKey, KmsError>> {
        Box::pin(async move {
            let name = &self.options.key_name;
            let answer = self.call("wrapkey", &format!("{name}/"), key).await?;
            let blob = answer["value"].as_str().and_then(|value| URL_SAFE_NO_PAD.decode(value).ok());
            // The exact version that encrypted: the next version cannot decrypt.
            let version =
                answer["kid"].as_str().and_then(|kid| kid.rsplit('/').next()).filter(|version| !version.is_empty());
            match (blob, version) {
                (Some(blob), Some(version)) => {
                    Ok(WrappedKey { key_id: format!("{name}/{version}"), context: String::new(), blob: blob.into() })
                }
                _ => Err(KmsError::transient("the vault returned no wrapped key")),
            }
        })
    }

    fn check_offered_key<'a>(&'a self, key_id: &'a str) -> BoxFuture<'a, Result<(), KmsError>> {
        let is_own = key_id.split_once('/').is_some_and(|(name, version)| {
            name.eq_ignore_ascii_case(&self.options.key_name)
                && version.bytes().all(|byte| byte.is_ascii_alphanumeric())
        });
        Box::pin(std::future::ready(require_own_key(key_id, is_own)))
    }

    fn unwrap<'a>(&'a self, wrapped: &'a WrappedKey) -> BoxFuture<'a, Result<Zeroizing<Vec<u8>>, KmsError>> {
        Box::pin(async move {
            let answer = self.call("unwrapkey", &wrapped.key_id, &wrapped.blob).await?;
            let plain = answer["value"].as_str().and_then(|value| URL_SAFE_NO_PAD.decode(value).ok());
            plain.map(Zeroizing::new).ok_or_else(|| KmsError::transient("the vault returned no key"))
        })
    }
}
