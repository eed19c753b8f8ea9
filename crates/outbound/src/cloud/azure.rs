//! Azure: its clouds, the ids of its resources, and credentials of an application, a federated workload or the machine.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use http::{HeaderName, HeaderValue};
use serde_json::Value;

use super::{TokenCache, TokenError, describe, fetch_metadata, form_request, parse_token_response, read_secret_file};
use crate::{Http, Request, percent_encode};
use holdfast_base::runtime::Runtime;
use holdfast_base::secret::Secret;

/// The addresses of the services in one cloud, without a slash at the end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cloud {
    /// Microsoft Entra ID.
    pub login: String,
    pub resource_manager: String,
    pub graph: String,
    /// DNS suffix of key vaults.
    pub vault_suffix: &'static str,
    /// DNS suffix of the blob services of storage accounts.
    pub blob_suffix: &'static str,
}

impl Cloud {
    /// Returns the cloud with this name, or the public one for an empty name. Variables replace its addresses.
    ///
    /// # Errors
    /// If the name is unknown.
    pub fn find(name: &str, env: &BTreeMap<String, String>) -> Result<Cloud, TokenError> {
        // The second names are those of Azure's CLI.
        let [login, resource_manager, graph, vault_suffix, blob_suffix] = match name.to_ascii_uppercase().as_str() {
            "" | "AZUREPUBLICCLOUD" | "AZURECLOUD" => [
                "login.microsoftonline.com",
                "management.azure.com",
                "graph.microsoft.com",
                "vault.azure.net",
                "blob.core.windows.net",
            ],
            "AZUREUSGOVERNMENTCLOUD" | "AZUREUSGOVERNMENT" => [
                "login.microsoftonline.us",
                "management.usgovcloudapi.net",
                "graph.microsoft.us",
                "vault.usgovcloudapi.net",
                "blob.core.usgovcloudapi.net",
            ],
            "AZURECHINACLOUD" => [
                "login.chinacloudapi.cn",
                "management.chinacloudapi.cn",
                "microsoftgraph.chinacloudapi.cn",
                "vault.azure.cn",
                "blob.core.chinacloudapi.cn",
            ],
            _ => return Err(TokenError::Settings(format!("environment: there is no Azure cloud {name:?}"))),
        };
        let address = |name: &str, host: &str| match variable(env, name) {
            Some(url) => url.trim_end_matches('/').to_string(),
            None => format!("https://{host}"),
        };
        Ok(Cloud {
            login: address("AZURE_AUTHORITY_HOST", login),
            resource_manager: address("AZURE_RESOURCE_MANAGER_ENDPOINT", resource_manager),
            graph: address("AZURE_GRAPH_ENDPOINT", graph),
            vault_suffix,
            blob_suffix,
        })
    }
}

/// `/subscriptions/ID/resourceGroups/NAME/providers/NAMESPACE/TYPE/NAME`, with a further `TYPE/NAME` for each level below.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResourceId<'a> {
    pub subscription: &'a str,
    pub group: &'a str,
    pub namespace: &'a str,
    /// Type and name at each level; never empty.
    pub levels: Vec<(&'a str, &'a str)>,
}

impl<'a> ResourceId<'a> {
    pub fn parse(text: &'a str) -> Option<ResourceId<'a>> {
        let parts: Vec<&str> = text.strip_prefix('/')?.split('/').collect();
        let [first, subscription, second, group, third, namespace, ref rest @ ..] = parts[..] else { return None };
        let labels = [(first, "subscriptions"), (second, "resourceGroups"), (third, "providers")];
        let is_valid = labels.iter().all(|(found, label)| found.eq_ignore_ascii_case(label))
            && parts.iter().all(|part| is_name(part))
            && !rest.is_empty()
            && rest.len().is_multiple_of(2);
        let levels = is_valid.then(|| rest.chunks(2).map(|level| (level[0], level[1])).collect())?;
        Some(ResourceId { subscription, group, namespace, levels })
    }

    /// Returns the name at the first level, if the resource has this type. Azure ignores case in all names.
    pub fn name_if(&self, namespace: &str, kind: &str) -> Option<&'a str> {
        let (own, name) = *self.levels.first()?;
        (self.namespace.eq_ignore_ascii_case(namespace) && own.eq_ignore_ascii_case(kind)).then_some(name)
    }

    pub fn machine_name(&self) -> Option<&'a str> {
        self.name_if("Microsoft.Compute", "virtualMachines")
    }

    pub fn scale_set_name(&self) -> Option<&'a str> {
        self.name_if("Microsoft.Compute", "virtualMachineScaleSets")
    }

    /// Returns whether the resource is a user-assigned identity, which any number of resources can share.
    pub fn is_identity(&self) -> bool {
        self.name_if("Microsoft.ManagedIdentity", "userAssignedIdentities").is_some()
    }
}

/// Returns whether a text can be the name of a resource. Such a text is one segment of a path, and never `..`.
pub fn is_name(text: &str) -> bool {
    let is_allowed = |letter: char| letter.is_alphanumeric() || "-_.()".contains(letter);
    (1..=260).contains(&text.len()) && text.chars().all(is_allowed) && !text.ends_with('.')
}

/// The identity that gets tokens. Variables stand in for a missing tenant and client.
#[derive(Clone, Debug, Default)]
pub struct Identity {
    pub tenant_id: Option<String>,
    /// An application, or a user-assigned identity.
    pub client_id: Option<String>,
    /// A user-assigned identity, by the id of its principal.
    pub object_id: Option<String>,
}

/// Gets tokens for one resource, such as `https://vault.azure.net`.
pub struct TokenProvider {
    runtime: Runtime,
    http: Http,
    direct: Http,
    identity: Identity,
    login: String,
    resource: String,
    env: Arc<BTreeMap<String, String>>,
    cached_token: TokenCache,
}

impl TokenProvider {
    /// Sends no request yet. `direct` sends without a proxy.
    pub fn new(
        runtime: Runtime,
        http: Http,
        direct: Http,
        cloud: &Cloud,
        identity: Identity,
        resource: String,
        env: Arc<BTreeMap<String, String>>,
    ) -> TokenProvider {
        let or_variable = |own: Option<String>, name: &str| own.or_else(|| variable(&env, name).map(String::from));
        let identity = Identity {
            tenant_id: or_variable(identity.tenant_id, "AZURE_TENANT_ID"),
            client_id: or_variable(identity.client_id, "AZURE_CLIENT_ID"),
            object_id: identity.object_id,
        };
        let (login, cached_token) = (cloud.login.clone(), TokenCache::default());
        TokenProvider {
            runtime: runtime.for_server_identity(),
            http,
            direct,
            identity,
            login,
            resource,
            env,
            cached_token,
        }
    }

    pub fn clear_cache(&self) {
        self.cached_token.clear();
    }

    pub fn cached_token(&self) -> Option<Secret> {
        self.cached_token.get(&self.runtime.clock)
    }

    /// Returns whether tenant and client are known. Otherwise a secret has no effect.
    pub fn has_application(&self) -> bool {
        self.application().is_some()
    }

    /// Returns the present token, or a new one. It uses the application's secret, else the workload's token, else the
    /// identity of the service or the machine.
    ///
    /// # Errors
    /// If the chosen source gives no token.
    pub async fn access_token(&self, secret: Option<&Secret>) -> Result<Secret, TokenError> {
        if let Some(token) = self.cached_token() {
            return Ok(token);
        }
        let (token, life) = match self.application_token(secret).await? {
            Some(found) => found,
            None => self.managed_token().await?,
        };
        self.cached_token.store(&self.runtime.clock, &token, life);
        Ok(token)
    }

    /// Returns `compute` of this machine's metadata; `None` if the tokens do not come from the machine.
    ///
    /// # Errors
    /// If the metadata service refuses, or does not answer.
    pub async fn machine(&self, secret: Option<&Secret>) -> Result<Option<Value>, TokenError> {
        let has_proof = secret.is_some() || variable(&self.env, TOKEN_FILE).is_some();
        if has_proof && self.has_application() || self.service_endpoint().is_some() {
            return Ok(None);
        }
        let answer = fetch_metadata(&self.direct, self.metadata_request("instance?api-version=2021-02-01")).await?;
        match serde_json::from_slice::<Value>(&answer.body) {
            Ok(body) if answer.status == 200 => Ok(Some(body["compute"].clone())),
            _ => Err(TokenError::Busy(describe(&answer, "the metadata of this machine"))),
        }
    }

    fn application(&self) -> Option<(&str, &str)> {
        self.identity.tenant_id.as_deref().zip(self.identity.client_id.as_deref())
    }

    async fn application_token(&self, secret: Option<&Secret>) -> Result<Option<(Secret, Duration)>, TokenError> {
        let Some((tenant, client)) = self.application() else { return Ok(None) };
        let (url, scope) =
            (format!("{}/{tenant}/oauth2/v2.0/token", self.login), format!("{}/.default", self.resource));
        let request = |proof: &[(&str, &str)]| {
            let common = [("grant_type", "client_credentials"), ("scope", scope.as_str()), ("client_id", client)];
            form_request(&url, &[&common[..], proof].concat())
        };
        let source = format!("the log-in of application {client}");
        let (request, source) = match (secret, variable(&self.env, TOKEN_FILE)) {
            (Some(secret), _) => (request(&[("client_secret", secret.danger_expose_text())]), source),
            (None, Some(file)) => {
                // The orchestrator replaces the file about every hour.
                let assertion = read_secret_file(&self.runtime.disk, Path::new(file)).await?;
                let proof = [
                    ("client_assertion_type", "urn:ietf:params:oauth:client-assertion-type:jwt-bearer"),
                    ("client_assertion", assertion.danger_expose_text().trim()),
                ];
                (request(&proof), format!("{source} by {file}"))
            }
            (None, None) if variable(&self.env, CERTIFICATE_FILE).is_some() => {
                return Err(unsupported(CERTIFICATE_FILE));
            }
            (None, None) => return Ok(None),
        };
        parse_token_response(&self.http.send(request).await?, &source, &self.runtime.clock).map(Some)
    }

    async fn managed_token(&self) -> Result<(Secret, Duration), TokenError> {
        self.runtime.check_server_identity().map_err(|error| TokenError::Settings(error.to_string()))?;
        let mut query = format!("resource={}", percent_encode(&self.resource));
        match (&self.identity.object_id, &self.identity.client_id) {
            (Some(id), _) => query += &format!("&object_id={}", percent_encode(id)),
            (None, Some(id)) => query += &format!("&client_id={}", percent_encode(id)),
            (None, None) => {}
        }
        if let Some((endpoint, header)) = self.service_endpoint() {
            let request = Request::get(format!("{endpoint}?api-version=2019-08-01&{query}"));
            let request = request.with_secret(HeaderName::from_static("x-identity-header"), header)?;
            return parse_token_response(
                &fetch_metadata(&self.direct, request).await?,
                "the identity of this service",
                &self.runtime.clock,
            );
        }
        if variable(&self.env, "IDENTITY_ENDPOINT").and(variable(&self.env, "IMDS_ENDPOINT")).is_some() {
            return Err(unsupported("the identity of Azure Arc (IMDS_ENDPOINT)"));
        }
        let request = self.metadata_request(&format!("identity/oauth2/token?api-version=2018-02-01&{query}"));
        let (answer, source) = (fetch_metadata(&self.direct, request).await?, "the identity of this machine");
        // The metadata service answers 404 while it is being updated.
        match answer.status.as_u16() {
            404 => Err(TokenError::Busy(describe(&answer, source))),
            _ => parse_token_response(&answer, source, &self.runtime.clock),
        }
    }

    /// Returns the address and the secret header that App Service and Container Apps give to a program.
    fn service_endpoint(&self) -> Option<(&str, &str)> {
        variable(&self.env, "IDENTITY_ENDPOINT").zip(variable(&self.env, "IDENTITY_HEADER"))
    }

    fn metadata_request(&self, path: &str) -> Request {
        let host = variable(&self.env, "AZURE_POD_IDENTITY_AUTHORITY_HOST").unwrap_or("http://169.254.169.254");
        let request = Request::get(format!("{}/metadata/{path}", host.trim_end_matches('/')));
        request.with_header(HeaderName::from_static("metadata"), HeaderValue::from_static("true"))
    }
}

const TOKEN_FILE: &str = "AZURE_FEDERATED_TOKEN_FILE";
const CERTIFICATE_FILE: &str = "AZURE_CLIENT_CERTIFICATE_PATH";

fn unsupported(credential: &str) -> TokenError {
    TokenError::Settings(format!("{credential} is not supported: use a client secret or {TOKEN_FILE}"))
}

fn variable<'a>(env: &'a BTreeMap<String, String>, name: &str) -> Option<&'a str> {
    env.get(name).map(String::as_str).filter(|text| !text.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resource_id_has_only_names() {
        let id = "/subscriptions/1/resourcegroups/Shop(1)/providers/microsoft.compute/virtualMachineScaleSets/web";
        let below = format!("{id}/virtualMachines/0");
        let found = ResourceId::parse(&below).unwrap();
        assert_eq!((found.group, found.scale_set_name(), found.machine_name()), ("Shop(1)", Some("web"), None));
        for end in ["/", "/a", "/../b", "/a/.", "?a=b", "#a", "%2Fa", "/a/b c", "\\a"] {
            assert_eq!(ResourceId::parse(&format!("{id}{end}")), None, "{end}");
        }
        assert_eq!(ResourceId::parse("/subscriptions/1/resourceGroups/a/providers/b"), None);
    }

    proptest::proptest! {
        #[test]
        fn never_panics(rest in "[a-z./]{0,40}") {
            let _ = ResourceId::parse(&format!("/subscriptions/1/resourceGroups/a/providers/{rest}"));
        }
    }
}
