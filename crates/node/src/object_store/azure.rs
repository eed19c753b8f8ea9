//! Azure Blob Storage.

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use hmac::{Hmac, KeyInit, Mac};
use http::{HeaderName, HeaderValue, Method, StatusCode};
use sha2::Sha256;
use zeroize::Zeroizing;

use super::{ListPage, StoreError, StoredObject, escape_path, format_query, incomplete_list, parse_response};
use crate::seal::kms::{AzureKeyVault, AzureOptions as TokenOptions, SecretSetting};
use holdfast_base::runtime::Runtime;
use holdfast_base::secret::Secret;
use holdfast_outbound::cloud::azure::Cloud;
use holdfast_outbound::{Address, BufferedResponse, Http, Request};

#[derive(Clone, Debug)]
pub struct AzureOptions {
    pub container: String,
    /// Name of the storage account.
    pub account: String,
    /// Address of the service, as a URL with everything before the container; by default Azure's.
    pub endpoint: Option<String>,
    /// Azure cloud, with the names that the seal `azurekeyvault` uses.
    pub environment: Option<String>,
    pub access: AzureAccess,
}

#[derive(Clone, Debug)]
pub enum AzureAccess {
    /// Key of the storage account, in base64.
    Shared(Secret),
    /// Tokens of the workload that the environment names, or else of the machine.
    Tokens {
        /// The application, or a user-assigned identity.
        client_id: Option<String>,
        /// Whether an application's secret in the environment comes first.
        takes_secret: bool,
    },
}

pub(super) struct AzureClient {
    runtime: Runtime,
    http: Http,
    base: String,
    account: String,
    container: String,
    access: Credentials,
}

enum Credentials {
    Shared(Secret),
    Tokens(Box<AzureKeyVault>),
}

/// Protocol version. Emulators refuse versions that are newer than they are.
const VERSION: HeaderValue = HeaderValue::from_static("2021-08-06");

impl AzureClient {
    pub(super) fn new(
        runtime: Runtime,
        http: Http,
        direct: Http,
        options: AzureOptions,
        env: Arc<BTreeMap<String, String>>,
    ) -> Result<AzureClient, StoreError> {
        let AzureOptions { container, account, endpoint, environment, access } = options;
        let endpoint = match endpoint {
            Some(endpoint) => endpoint,
            None => {
                let cloud = Cloud::find(environment.as_deref().unwrap_or_default(), &env)?;
                format!("https://{account}.{}", cloud.blob_suffix)
            }
        };
        let base = format!("{}/{}", endpoint.trim_end_matches('/'), escape_path(&container));
        Address::parse(&base).map_err(|reason| StoreError::permanent(format!("{base}: {reason}")))?;
        let access = match access {
            AzureAccess::Shared(key) => {
                let key = STANDARD.decode(key.danger_expose_text().trim());
                let key = key.map_err(|_| StoreError::permanent("the account's key is not base64"))?;
                Credentials::Shared(Secret::new(key))
            }
            AzureAccess::Tokens { client_id, takes_secret } => {
                let secret = env.get("AZURE_CLIENT_SECRET").filter(|secret| takes_secret && !secret.is_empty());
                let client_secret = secret.map(|secret| SecretSetting::Given(secret.as_str().into()));
                let resource = Some("https://storage.azure.com".to_string());
                let own = TokenOptions { client_id, client_secret, environment, resource, ..TokenOptions::default() };
                Credentials::Tokens(Box::new(AzureKeyVault::new(runtime.clone(), http.clone(), direct, own, env)?))
            }
        };
        Ok(AzureClient { runtime, http, base, account, container, access })
    }

    pub(super) fn url(&self, name: &str) -> String {
        format!("azure://{}/{}/{name}", self.account, self.container)
    }

    pub(super) async fn put(&self, name: &str, body: Bytes) -> Result<(), StoreError> {
        let doing = format!("putting {}", self.url(name));
        let kind = [(BLOB_TYPE, HeaderValue::from_static("BlockBlob"))];
        self.send(&doing, Method::PUT, name, Vec::new(), body, &kind).await.map(drop)
    }

    pub(super) async fn put_part(&self, name: &str, number: u32, body: Bytes) -> Result<String, StoreError> {
        let doing = format!("putting part {number} of {}", self.url(name));
        let id = STANDARD.encode(format!("{number:08}"));
        let parameters = vec![("comp", "block".to_string()), ("blockid", id.clone())];
        self.send(&doing, Method::PUT, name, parameters, body, &[]).await.map(|_| id)
    }

    pub(super) async fn complete_upload(&self, name: &str, parts: &[String]) -> Result<(), StoreError> {
        let listed: String = parts.iter().map(|id| format!("<Latest>{id}</Latest>")).collect();
        let body = format!("<?xml version=\"1.0\" encoding=\"utf-8\"?><BlockList>{listed}</BlockList>");
        let doing = format!("putting {}", self.url(name));
        let parameters = vec![("comp", "blocklist".to_string())];
        self.send(&doing, Method::PUT, name, parameters, body.into(), &[]).await.map(drop)
    }

    pub(super) async fn list(&self, prefix: &str, from: Option<&str>) -> Result<ListPage, StoreError> {
        let mut parameters = vec![("restype", "container".to_string()), ("comp", "list".to_string())];
        parameters.push(("prefix", prefix.to_string()));
        parameters.extend(from.map(|from| ("marker", from.to_string())));
        let doing = format!("listing {}", self.url(prefix));
        let answer = self.send(&doing, Method::GET, "", parameters, Bytes::new(), &[]).await?;
        let body = parse_response(&doing, &answer)?;
        if body.name != "EnumerationResults" {
            return Err(incomplete_list(&doing, "the response is another document"));
        }
        let blobs = body.find_all("Blob").into_iter().map(|blob| {
            let size = blob.text_of("Content-Length")?.parse().ok()?;
            let is_cold = blob.text_of("AccessTier").as_deref() == Some("Archive");
            Some(StoredObject { name: blob.text_of("Name")?, size, etag: blob.text_of("Etag"), is_cold })
        });
        let blobs =
            blobs.collect::<Option<_>>().ok_or_else(|| incomplete_list(&doing, "a blob has no name or size"))?;
        Ok((blobs, body.text_of("NextMarker")))
    }

    pub(super) async fn get(&self, name: &str, range: HeaderValue) -> Result<Bytes, StoreError> {
        let doing = format!("getting {}", self.url(name));
        let headers = [(RANGE, range)];
        Ok(self.send(&doing, Method::GET, name, Vec::new(), Bytes::new(), &headers).await?.body)
    }

    pub(super) async fn delete(&self, name: &str) -> Result<(), StoreError> {
        let doing = format!("deleting {}", self.url(name));
        match self.send(&doing, Method::DELETE, name, Vec::new(), Bytes::new(), &[]).await {
            Err(error) if error.code.as_deref() == Some("BlobNotFound") => Ok(()),
            deleted => deleted.map(drop),
        }
    }

    async fn send(
        &self,
        doing: &str,
        method: Method,
        name: &str,
        parameters: Vec<(&str, String)>,
        body: Bytes,
        headers: &[(HeaderName, HeaderValue)],
    ) -> Result<BufferedResponse, StoreError> {
        let path = if name.is_empty() { String::new() } else { format!("/{}", escape_path(name)) };
        let length = body.len();
        let mut url = format!("{}{path}", self.base);
        if !parameters.is_empty() {
            url += &format!("?{}", format_query(parameters.clone()));
        }
        let mut request = Request::new(method, url, body);
        headers.iter().for_each(|(name, value)| drop(request.headers.insert(name, value.clone())));
        let unfit = |_| StoreError::permanent("a date that cannot be a header");
        request.headers.insert(DATE, HeaderValue::from_str(&self.runtime.clock.now().http_date()).map_err(unfit)?);
        request.headers.insert(VERSION_HEADER, VERSION);
        let authorization = match &self.access {
            Credentials::Tokens(tokens) => {
                Zeroizing::new(format!("Bearer {}", tokens.token().await?.danger_expose_text()))
            }
            Credentials::Shared(key) => {
                let text = string_to_sign(&request, &self.account, length, parameters)?;
                let mut mac = Hmac::<Sha256>::new_from_slice(key.danger_expose()).expect("a key of any length does");
                mac.update(text.as_bytes());
                let signature = STANDARD.encode(mac.finalize().into_bytes());
                Zeroizing::new(format!("SharedKey {}:{signature}", self.account))
            }
        };
        let answer = self.http.send_binary(request.with_secret(http::header::AUTHORIZATION, &authorization)?).await?;
        if let (Credentials::Tokens(tokens), 401 | 403) = (&self.access, answer.status.as_u16()) {
            tokens.forget_token();
        }
        match answer.status {
            StatusCode::OK | StatusCode::CREATED | StatusCode::ACCEPTED | StatusCode::PARTIAL_CONTENT => Ok(answer),
            _ => Err(StoreError::from_response(doing, &answer)),
        }
    }
}

/// Returns the text that the account's key signs
/// (learn.microsoft.com/rest/api/storageservices/authorize-with-shared-key).
pub(super) fn string_to_sign(
    request: &Request,
    account: &str,
    length: usize,
    mut parameters: Vec<(&str, String)>,
) -> Result<String, StoreError> {
    let address = Address::parse(&request.url).map_err(StoreError::permanent)?;
    let length = if length == 0 { String::new() } else { length.to_string() };
    let mut own: Vec<(&str, &str)> = request
        .headers
        .iter()
        .filter(|(name, _)| name.as_str().starts_with("x-ms-"))
        .map(|(name, value)| (name.as_str(), value.to_str().unwrap_or_default()))
        .collect();
    own.sort_unstable();
    let own: String = own.into_iter().map(|(name, value)| format!("{name}:{value}\n")).collect();
    parameters.sort();
    let parameters: String = parameters.into_iter().map(|(name, value)| format!("\n{name}:{value}")).collect();
    // Encoding, language, length, MD5, type, date, four conditions and a range. Only the length is sent.
    Ok(format!("{}\n\n\n{length}\n\n\n\n\n\n\n\n\n{own}/{account}{}{parameters}", request.method, address.path()))
}

const DATE: HeaderName = HeaderName::from_static("x-ms-date");
const VERSION_HEADER: HeaderName = HeaderName::from_static("x-ms-version");
const RANGE: HeaderName = HeaderName::from_static("x-ms-range");
const BLOB_TYPE: HeaderName = HeaderName::from_static("x-ms-blob-type");

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_outbound::HttpOptions;
    use holdfast_outbound::testing::{FakeWebServer, make_response};

    #[tokio::test]
    async fn the_name_of_the_cloud_chooses_the_host() {
        let web = FakeWebServer::new(|_| make_response(200, ""));
        for (name, base) in [
            ("AzureCloud", Some("https://a.blob.core.windows.net/c")),
            ("AzureUSGovernment", Some("https://a.blob.core.usgovcloudapi.net/c")),
            ("AzureUSGovernmentCloud", Some("https://a.blob.core.usgovcloudapi.net/c")),
            ("AzureMoon", None),
        ] {
            let options = AzureOptions {
                container: "c".into(),
                account: "a".into(),
                endpoint: None,
                environment: Some(name.into()),
                access: AzureAccess::Shared("a2V5".into()),
            };
            let http = Http::new(web.runtime(), HttpOptions::default());
            let client = AzureClient::new(web.runtime(), http.clone(), http, options, Arc::default());
            assert_eq!(client.ok().map(|client| client.base).as_deref(), base, "{name}");
        }
    }
}
