//! `azurekeyvault`: wrapKey and unwrapKey of Azure Key Vault and Managed HSM.
//! `docs/adr/0014-clients-for-clouds.md` says why the vendor's crates are not used.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use futures_util::future::BoxFuture;
use http::{HeaderName, HeaderValue};
use serde_json::{Value, json};
use zeroize::Zeroizing;

use super::form::{encode_form, form_request};
use super::secret_setting::read_file;
use super::{Kms, KmsError, SecretSetting, WrappedKey, check_path_segment, response_excerpt, token};
use crate::outbound::{BufferedResponse, Http, Request, percent_encode};
use crate::runtime::Runtime;
use crate::secret::Secret;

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
    direct: Http,
    options: AzureOptions,
    env: Arc<BTreeMap<String, String>>,
    /// `https://NAME.vault.azure.net`.
    vault: String,
    /// The resource for which tokens are requested.
    resource: String,
    login: String,
    cached_token: token::TokenCache,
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
        let environment = options.environment.as_deref().filter(|name| !name.is_empty()).unwrap_or("AZUREPUBLICCLOUD");
        let (login, suffix) = match environment.to_ascii_uppercase().as_str() {
            "AZUREPUBLICCLOUD" => ("https://login.microsoftonline.com", "vault.azure.net"),
            "AZUREUSGOVERNMENTCLOUD" => ("https://login.microsoftonline.us", "vault.usgovcloudapi.net"),
            "AZURECHINACLOUD" => ("https://login.chinacloudapi.cn", "vault.azure.cn"),
            _ => return Err(KmsError::configuration(format!("environment: there is no Azure cloud {environment:?}"))),
        };
        let login = env.get("AZURE_AUTHORITY_HOST").map_or(login, String::as_str).trim_end_matches('/').to_string();
        let suffix = options.resource.as_deref().filter(|text| !text.is_empty()).unwrap_or(suffix);
        // A whole URL is used as it is; tests need that.
        let (vault, resource) = match suffix.contains("://") {
            true => (suffix.trim_end_matches('/').to_string(), suffix.trim_end_matches('/').to_string()),
            false => (format!("https://{}.{suffix}", options.vault_name), format!("https://{suffix}")),
        };
        Ok(AzureKeyVault {
            runtime,
            http,
            direct,
            options,
            env,
            vault,
            resource,
            login,
            cached_token: token::TokenCache::default(),
        })
    }

    fn env(&self, name: &str) -> Option<&str> {
        self.env.get(name).map(String::as_str).filter(|text| !text.is_empty())
    }

    /// Returns the present token, or a new one.
    pub(crate) async fn token(&self) -> Result<Secret, KmsError> {
        if let Some(token) = self.cached_token.get(&self.runtime.clock) {
            return Ok(token);
        }
        let (token, life) = self.new_token().await?;
        self.cached_token.store(&self.runtime.clock, &token, life);
        Ok(token)
    }

    /// Uses the application's secret, else the workload's token, else the identity of the machine.
    async fn new_token(&self) -> Result<(Secret, std::time::Duration), KmsError> {
        let AzureOptions { tenant_id, client_id, client_secret, .. } = &self.options;
        let tenant = tenant_id.as_deref().or_else(|| self.env("AZURE_TENANT_ID"));
        let client = client_id.as_deref().or_else(|| self.env("AZURE_CLIENT_ID"));
        let scope = format!("{}/.default", self.resource);
        let common = [("grant_type", "client_credentials"), ("scope", scope.as_str())];
        if let (Some(tenant), Some(client)) = (tenant, client) {
            let url = format!("{}/{tenant}/oauth2/v2.0/token", self.login);
            if let Some(secret) = client_secret {
                let secret = secret.get(&self.runtime.disk).await?;
                let own = [("client_id", client), ("client_secret", secret.danger_expose_text())];
                let answer = self.http.send(form_request(url, encode_form(&[&common[..], &own].concat()))).await?;
                return token::parse_token_response(&answer, &format!("the log-in of application {client}"));
            }
            if let Some(file) = self.env("AZURE_FEDERATED_TOKEN_FILE") {
                // The orchestrator replaces the file about every hour.
                let assertion = read_file(&self.runtime.disk, Path::new(file)).await?;
                let own = [
                    ("client_id", client),
                    ("client_assertion_type", "urn:ietf:params:oauth:client-assertion-type:jwt-bearer"),
                    ("client_assertion", assertion.danger_expose_text().trim()),
                ];
                let answer = self.http.send(form_request(url, encode_form(&[&common[..], &own].concat()))).await?;
                return token::parse_token_response(&answer, &format!("the log-in of application {client} by {file}"));
            }
        }
        let resource = percent_encode(&self.resource);
        let identity = client.map_or_else(String::new, |client| format!("&client_id={}", percent_encode(client)));
        if let (Some(endpoint), Some(header)) = (self.env("IDENTITY_ENDPOINT"), self.env("IDENTITY_HEADER")) {
            let url = format!("{endpoint}?api-version=2019-08-01&resource={resource}{identity}");
            let request = Request::get(url).with_secret(HeaderName::from_static("x-identity-header"), header)?;
            return token::parse_token_response(&self.direct.send(request).await?, "the identity of this service");
        }
        let host =
            self.env("AZURE_POD_IDENTITY_AUTHORITY_HOST").unwrap_or("http://169.254.169.254").trim_end_matches('/');
        let url = format!("{host}/metadata/identity/oauth2/token?api-version=2018-02-01&resource={resource}{identity}");
        let request =
            Request::get(url).with_header(HeaderName::from_static("metadata"), HeaderValue::from_static("true"));
        let answer = self.direct.send(request).await?;
        // The metadata service answers 404 while it is being updated.
        match answer.status.as_u16() {
            404 => Err(KmsError::transient(format!("the identity of this machine: {}", response_excerpt(&answer)))),
            _ => token::parse_token_response(&answer, "the identity of this machine"),
        }
    }

    /// Sends a request for a key: `NAME/VERSION`, or `NAME/` for the newest version.
    async fn call(&self, operation: &str, key: &str, value: &[u8]) -> Result<Value, KmsError> {
        let url = format!("{}/keys/{}/{operation}?api-version=2025-07-01", self.vault, check_path_segment(key)?);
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
                401 if !is_last => self.cached_token.clear(),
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

    fn unwrap<'a>(&'a self, wrapped: &'a WrappedKey) -> BoxFuture<'a, Result<Zeroizing<Vec<u8>>, KmsError>> {
        Box::pin(async move {
            let answer = self.call("unwrapkey", &wrapped.key_id, &wrapped.blob).await?;
            let plain = answer["value"].as_str().and_then(|value| URL_SAFE_NO_PAD.decode(value).ok());
            plain.map(Zeroizing::new).ok_or_else(|| KmsError::transient("the vault returned no key"))
        })
    }
}
