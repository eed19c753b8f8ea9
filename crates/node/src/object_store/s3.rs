//! Amazon S3 and compatible stores. Google Cloud Storage is one of them, with tokens instead of signatures.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{HeaderName, HeaderValue, Method, StatusCode};
use md5::Md5;
use serde_json::Value;
use sha2::{Digest, Sha256};
use zeroize::Zeroizing;

use super::{ListPage, StoreError, StoredObject, escape_path, format_query, incomplete_list, parse_response};
use holdfast_base::runtime::Runtime;
use holdfast_base::secret::Secret;
use holdfast_outbound::address::Target;
use holdfast_outbound::aws::{self, Endpoint, Keys, Service};
use holdfast_outbound::cloud::google::{self, TokenProvider as GoogleTokens};
use holdfast_outbound::{Address, BufferedResponse, Http, Request, xml};

#[derive(Clone, Debug)]
pub struct S3Options {
    pub bucket: String,
    /// Address of the service, as a URL; by default the vendor's.
    pub endpoint: Option<String>,
    /// Whether the bucket's name is always in the path, and never in the host name.
    pub path_style: bool,
    pub access: S3Access,
    /// Encryption of the objects by the store; by default the bucket's setting.
    pub encryption: Option<S3Encryption>,
}

#[derive(Clone, Debug)]
pub enum S3Access {
    /// AWS signatures. Without keys, searches credentials in the same places as AWS's tools.
    Aws {
        /// Region of the bucket.
        region: String,
        keys: Option<Keys>,
    },
    /// Google tokens: for the service account with this key (JSON), or else for the file that the environment names,
    /// or else for the machine.
    Google(Option<Secret>),
}

/// Encryption by the store.
#[derive(Clone, Debug)]
pub enum S3Encryption {
    /// Encryption with a key that S3 manages.
    Aes256,
    /// Encryption with a KMS key; without a name, with the account's default key.
    Kms(Option<String>),
}

pub(super) struct S3Client {
    runtime: Runtime,
    http: Http,
    /// URL that includes the bucket.
    base: String,
    /// URL with the bucket in the host name, for a custom endpoint that may refuse `base`.
    other_base: Option<String>,
    /// The one of both URLs that the store has accepted.
    accepted: OnceLock<String>,
    bucket: String,
    access: Credentials,
    /// Headers for requests that create objects.
    encryption: Vec<(HeaderName, HeaderValue)>,
}

enum Credentials {
    Aws { client: Box<aws::Client>, endpoint: Endpoint },
    Google { tokens: Box<GoogleTokens>, account: Option<Value> },
}

impl S3Client {
    pub(super) async fn new(
        runtime: Runtime,
        http: Http,
        direct: Http,
        options: S3Options,
        env: Arc<BTreeMap<String, String>>,
    ) -> Result<S3Client, StoreError> {
        let S3Options { bucket, endpoint, path_style, access, encryption } = options;
        let (access, url) = match access {
            S3Access::Aws { region, keys } => {
                let own = aws::Options { region: Some(region.clone()), keys, ..aws::Options::default() };
                let client = Box::new(aws::Client::new(&runtime, http.clone(), &env, own)?);
                let endpoint = client.endpoint(Service::S3, &region, endpoint.as_deref()).await?;
                let url = endpoint.url.clone();
                (Credentials::Aws { client, endpoint }, url)
            }
            S3Access::Google(key) => {
                let no_json = |_| StoreError::permanent("the key of the service account is not JSON");
                let account =
                    key.map(|key| serde_json::from_slice(key.danger_expose()).map_err(no_json)).transpose()?;
                let file = google::credentials_from_env(&env);
                let tokens = GoogleTokens::new(runtime.clone(), http.clone(), direct, file, env);
                (
                    Credentials::Google { tokens: Box::new(tokens), account },
                    endpoint.unwrap_or_else(|| "https://storage.googleapis.com".into()),
                )
            }
        };
        let in_path = format!("{}/{}", url.trim_end_matches('/'), escape_path(&bucket));
        Address::parse(&in_path).map_err(|reason| StoreError::permanent(format!("{in_path}: {reason}")))?;
        let (base, other_base) = match (&access, virtual_host_url(&url, &bucket).filter(|_| !path_style)) {
            // Most compatible stores have no host names for their buckets.
            (Credentials::Aws { endpoint, .. }, in_host) if endpoint.is_custom => (in_path, in_host),
            (Credentials::Aws { .. }, Some(in_host)) => (in_host, None),
            _ => (in_path, None),
        };
        let unfit = |_| StoreError::permanent("the name of the KMS key has characters that a header cannot contain");
        let encryption = match encryption {
            None => Vec::new(),
            Some(S3Encryption::Aes256) => vec![(ENCRYPTION, HeaderValue::from_static("AES256"))],
            Some(S3Encryption::Kms(key)) => {
                let key = key.map(|key| HeaderValue::from_str(&key).map_err(unfit)).transpose()?;
                let by = (ENCRYPTION, HeaderValue::from_static("aws:kms"));
                std::iter::once(by).chain(key.map(|key| (ENCRYPTION_KEY, key))).collect()
            }
        };
        Ok(S3Client { runtime, http, base, other_base, accepted: OnceLock::new(), bucket, access, encryption })
    }

    pub(super) fn url(&self, name: &str) -> String {
        match &self.access {
            Credentials::Aws { .. } => format!("s3://{}/{name}", self.bucket),
            Credentials::Google { .. } => format!("gs://{}/{name}", self.bucket),
        }
    }

    pub(super) async fn put(&self, name: &str, body: Bytes) -> Result<(), StoreError> {
        let doing = format!("putting {}", self.url(name));
        self.send(&doing, Method::PUT, name, Vec::new(), body, &self.encryption).await.map(drop)
    }

    pub(super) async fn begin_upload(&self, name: &str) -> Result<String, StoreError> {
        let doing = format!("putting {}", self.url(name));
        let parameters = vec![("uploads", String::new())];
        let answer = self.send(&doing, Method::POST, name, parameters, Bytes::new(), &self.encryption).await?;
        let id = parse_response(&doing, &answer)?.text_of("UploadId");
        id.ok_or_else(|| StoreError::permanent(format!("{doing}: the store returned no upload id")))
    }

    pub(super) async fn put_part(
        &self,
        name: &str,
        upload: &str,
        number: u32,
        body: Bytes,
    ) -> Result<String, StoreError> {
        let doing = format!("putting part {number} of {}", self.url(name));
        let parameters = vec![("partNumber", number.to_string()), ("uploadId", upload.to_string())];
        let answer = self.send(&doing, Method::PUT, name, parameters, body, &[]).await?;
        let tag = answer.headers.get(http::header::ETAG).and_then(|tag| tag.to_str().ok()).map(str::to_string);
        tag.ok_or_else(|| StoreError::permanent(format!("{doing}: the store returned no ETag")))
    }

    pub(super) async fn complete_upload(&self, name: &str, upload: &str, parts: &[String]) -> Result<(), StoreError> {
        let listed = parts.iter().zip(1..).map(|(tag, number)| {
            format!("<Part><PartNumber>{number}</PartNumber><ETag>{}</ETag></Part>", xml::escape(tag))
        });
        let body = format!("<CompleteMultipartUpload>{}</CompleteMultipartUpload>", listed.collect::<String>());
        let doing = format!("putting {}", self.url(name));
        let parameters = vec![("uploadId", upload.to_string())];
        let answer = self.send(&doing, Method::POST, name, parameters, body.into(), &[]).await?;
        // S3 sends the status before the result is known, so check the body for an error.
        match xml::Element::parse(&answer.body).is_some_and(|root| root.name == "Error") {
            true => Err(StoreError { is_transient: true, ..StoreError::from_response(&doing, &answer) }),
            false => Ok(()),
        }
    }

    pub(super) async fn abort_upload(&self, name: &str, upload: &str) -> Result<(), StoreError> {
        let parameters = vec![("uploadId", upload.to_string())];
        self.send("aborting an upload", Method::DELETE, name, parameters, Bytes::new(), &[]).await.map(drop)
    }

    pub(super) async fn list(&self, prefix: &str, from: Option<&str>) -> Result<ListPage, StoreError> {
        let marker = from.and_then(|from| from.strip_prefix(MARKER));
        let parameters = match (marker, from) {
            (Some(marker), _) => vec![("prefix", prefix.to_string()), ("marker", marker.to_string())],
            (None, Some(token)) => [list_params(prefix), vec![("continuation-token", token.to_string())]].concat(),
            (None, None) => list_params(prefix),
        };
        let doing = format!("listing {}", self.url(prefix));
        let answer = self.send(&doing, Method::GET, "", parameters, Bytes::new(), &[]).await?;
        parse_page(&parse_response(&doing, &answer)?, marker).map_err(|reason| incomplete_list(&doing, reason))
    }

    pub(super) async fn get(&self, name: &str, range: HeaderValue) -> Result<Bytes, StoreError> {
        let doing = format!("getting {}", self.url(name));
        let headers = [(http::header::RANGE, range)];
        Ok(self.send(&doing, Method::GET, name, Vec::new(), Bytes::new(), &headers).await?.body)
    }

    pub(super) async fn delete(&self, name: &str) -> Result<(), StoreError> {
        let doing = format!("deleting {}", self.url(name));
        match self.send(&doing, Method::DELETE, name, Vec::new(), Bytes::new(), &[]).await {
            // Google reports a missing object, unlike S3.
            Err(error) if error.code.as_deref() == Some("NoSuchKey") => Ok(()),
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
        let query = format_query(parameters);
        let request = |base: &str| {
            let mut request = Request::new(method.clone(), with_query(object_url(base, name), &query), body.clone());
            headers.iter().for_each(|(name, value)| drop(request.headers.insert(name, value.clone())));
            request
        };
        let base = self.accepted.get().unwrap_or(&self.base);
        let refused = match self.send_signed(doing, request(base), body.clone()).await? {
            Ok(answer) => {
                self.accepted.get_or_init(|| base.clone());
                return Ok(answer);
            }
            Err(refused) => refused,
        };
        let Some(other) = self.other_base.as_ref().filter(|_| !refused.is_transient && self.accepted.get().is_none())
        else {
            return Err(refused);
        };
        // Only a list is tried there. A store that ignores the host name would take the first folder of an object's name
        // for the bucket.
        let list = Request::get(with_query(object_url(other, ""), &super::format_query(list_params(name))));
        match self.send_signed("with the bucket in the host name", list, Bytes::new()).await {
            Ok(Ok(answer)) if xml::Element::parse(&answer.body).is_some_and(|root| root.name == "ListBucketResult") => {
                self.accepted.get_or_init(|| other.clone());
                self.send_signed(doing, request(other), body.clone()).await?
            }
            Ok(Err(also)) => Err(StoreError { text: format!("{refused}; {also}"), ..also }),
            Ok(Ok(_)) | Err(_) => Err(refused),
        }
    }

    /// Sends a request with its checksums and credentials. The inner error is the store's refusal.
    async fn send_signed(
        &self,
        doing: &str,
        mut request: Request,
        body: Bytes,
    ) -> Result<Result<BufferedResponse, StoreError>, StoreError> {
        let unfit = |_| StoreError::permanent("a checksum that cannot be a header");
        let is_upload = request.method == Method::PUT;
        let offload = &self.runtime.offload;
        match &self.access {
            Credentials::Aws { client, endpoint } => {
                let (sha256, md5) =
                    offload.compute(body.len(), move || (Sha256::digest(&body), Md5::digest(&body))).await;
                // A bucket with Object Lock refuses uploads without a checksum, and not all stores know the newer ones.
                if is_upload {
                    request.headers.insert(CONTENT_MD5, HeaderValue::from_str(&STANDARD.encode(md5)).map_err(unfit)?);
                }
                client.sign(&mut request, endpoint, &sha256.into()).await?;
            }
            Credentials::Google { tokens, account } => {
                let token = match account {
                    Some(account) => tokens.service_account_token(account)?,
                    None => tokens.access_token().await?,
                };
                if is_upload {
                    let sum = offload.compute(body.len(), move || crc32c::crc32c(&body)).await;
                    let sum = format!("crc32c={}", STANDARD.encode(sum.to_be_bytes()));
                    request.headers.insert(GOOGLE_HASH, HeaderValue::from_str(&sum).map_err(unfit)?);
                }
                let bearer = Zeroizing::new(format!("Bearer {}", token.danger_expose_text()));
                request = request.with_secret(http::header::AUTHORIZATION, &bearer)?;
            }
        }
        let answer = match &self.access {
            Credentials::Aws { client, .. } => client.http().await.send_binary(request).await?,
            Credentials::Google { .. } => self.http.send_binary(request).await?,
        };
        if matches!(
            answer.status,
            StatusCode::OK | StatusCode::NO_CONTENT | StatusCode::CREATED | StatusCode::PARTIAL_CONTENT
        ) {
            return Ok(Ok(answer));
        }
        // The credentials may have expired, or may have been replaced at their source.
        match (&self.access, answer.status.as_u16()) {
            (Credentials::Aws { client, .. }, _) => client.clear_cache(),
            (Credentials::Google { tokens, .. }, 401 | 403) => tokens.clear_cache(),
            (Credentials::Google { .. }, _) => {}
        }
        Ok(Err(StoreError::from_response(doing, &answer)))
    }
}

/// Reads a page of a list. Some stores truncate a list without a token. Such a list continues after its last name, with
/// the first version of the API. `marker` is that name if this page continues such a list.
fn parse_page(body: &xml::Element, marker: Option<&str>) -> Result<ListPage, &'static str> {
    let truncated = body.child("IsTruncated");
    if body.name != "ListBucketResult" && truncated.is_none() {
        return Err("the response is another document");
    }
    let parse_object = |object: &xml::Element| {
        let size = object.text_of("Size")?.parse().ok()?;
        let is_cold = matches!(object.text_of("StorageClass").as_deref(), Some("GLACIER" | "DEEP_ARCHIVE"));
        Some(StoredObject { name: object.text_of("Key")?, size, etag: object.text_of("ETag"), is_cold })
    };
    let objects: Option<Vec<StoredObject>> = body.find_all("Contents").into_iter().map(parse_object).collect();
    let objects = objects.ok_or("an object has no name or size")?;
    if objects.iter().any(|object| Some(object.name.as_str()) == marker) {
        return Err("the store repeats a page");
    }
    let next = match body.text_of("NextContinuationToken") {
        None if truncated.is_some_and(|truncated| truncated.text().trim().eq_ignore_ascii_case("true")) => {
            let last = body.text_of("NextMarker").or_else(|| Some(objects.last()?.name.clone()));
            Some(format!("{MARKER}{}", last.ok_or("it is truncated, but names no next page")?))
        }
        token => token,
    };
    Ok((objects, next))
}

fn list_params(prefix: &str) -> Vec<(&'static str, String)> {
    vec![("list-type", "2".to_string()), ("prefix", prefix.to_string())]
}

fn with_query(url: String, query: &str) -> String {
    if query.is_empty() { url } else { format!("{url}?{query}") }
}

/// Returns the URL with the bucket in the host name, if that is possible. A certificate covers a single label below its
/// host, so the name of the bucket must be one.
pub(super) fn virtual_host_url(url: &str, bucket: &str) -> Option<String> {
    let address = Address::parse(url).ok()?;
    let Target::Tcp { host, .. } = address.target() else { return None };
    let is_name = host != "localhost" && host.parse::<std::net::IpAddr>().is_err();
    let is_label = bucket.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
    (is_name && is_label).then(|| address.text().replacen("://", &format!("://{bucket}."), 1))
}

/// Returns the URL of an object, or of the bucket if `name` is empty.
pub(super) fn object_url(base: &str, name: &str) -> String {
    match name {
        // A URL with only a host needs a path before the query.
        "" if base.matches('/').count() == 2 => format!("{base}/"),
        "" => base.to_string(),
        name => format!("{base}/{}", escape_path(name)),
    }
}

/// Begins a position in a list that is a name and not a token. XML cannot contain this character.
const MARKER: char = '\0';

const CONTENT_MD5: HeaderName = HeaderName::from_static("content-md5");
const ENCRYPTION: HeaderName = HeaderName::from_static("x-amz-server-side-encryption");
const ENCRYPTION_KEY: HeaderName = HeaderName::from_static("x-amz-server-side-encryption-aws-kms-key-id");
const GOOGLE_HASH: HeaderName = HeaderName::from_static("x-goog-hash");
