//! Object stores for snapshots. Backups use only put, list and delete; only loads and self-checks need the right to read. A
//! failed upload leaves no partial object. `docs/adr/0014-clients-for-clouds.md` explains why the vendors' crates
//! for stores are not used.

mod azure;
mod s3;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;

pub use azure::{AzureAccess, AzureOptions};
pub use s3::{S3Access, S3Encryption, S3Options};

use crate::seal::kms::KmsError;
use holdfast_base::runtime::Runtime;
use holdfast_base::runtime::disk::File;
use holdfast_outbound::budget::ListBudget;
use holdfast_outbound::{BufferedResponse, Http, HttpOptions, Proxies, TransportError, percent_encode, xml};

/// Settings of an object store.
#[derive(Clone, Debug)]
pub enum Options {
    /// Amazon S3 and compatible stores, including Google Cloud Storage.
    S3(S3Options),
    Azure(AzureOptions),
}

/// A client for one bucket or container.
pub struct Store {
    runtime: Runtime,
    api: StoreClient,
}

enum StoreClient {
    S3(Box<s3::S3Client>),
    Azure(Box<azure::AzureClient>),
}

/// Error of an object store.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct StoreError {
    /// Description, which never contains credentials.
    pub text: String,
    /// Whether the error is temporary.
    is_transient: bool,
    /// The error code in the store's response.
    code: Option<String>,
    /// Whether the store lacks the object, or the requested part of it.
    is_missing: bool,
}

/// An entry in the list of a store.
pub struct StoredObject {
    pub name: String,
    /// Size in bytes.
    pub size: u64,
    /// Changes with the content; `None` if the store lists none.
    pub etag: Option<String>,
    /// Whether the object is in a storage class from which an operator must fetch it before it can be read.
    pub is_cold: bool,
}

/// A page of objects, and the position of the next page.
type ListPage = (Vec<StoredObject>, Option<String>);

/// Size of an uploaded part. S3 allows shorter parts only at the end.
const PART_BYTES: u64 = 8 << 20;

/// Size of a downloaded part.
const DOWNLOAD_BYTES: u64 = 6 << 20;

/// Maximum number of parts on S3.
const PARTS_MAX: u64 = 10_000;

/// Longest timeout of a request, which allows a part at [`BYTES_PER_SECOND_MIN`].
const DEADLINE: Duration = Duration::from_secs(120);

/// Timeout of the first try of a request without a body. AWS advises to repeat a small request after this time.
const FIRST_DEADLINE: Duration = Duration::from_secs(2);

/// The slowest transfer for which the first try waits.
const BYTES_PER_SECOND_MIN: u64 = 70_000;

/// Usual size of a list of a thousand names.
const PAGE_BYTES: u64 = 400_000;

/// Error codes of Google and Azure for an object that a retention policy or a hold protects. S3 has none: with Object
/// Lock, it keeps the version and hides it.
const HELD_CODES: [&str; 4] =
    ["RetentionPolicyNotMet", "ObjectUnderActiveHold", "BlobImmutableDueToPolicy", "BlobImmutableDueToLegalHold"];

/// Number of tries before a temporary error is reported.
const ATTEMPTS: u32 = 5;

/// Pause before the second try. Doubles with each try.
const PAUSE: Duration = Duration::from_millis(500);

impl Store {
    /// Creates a client. Sends no request yet.
    ///
    /// # Errors
    /// If the settings contradict each other.
    pub async fn new(
        runtime: &Runtime,
        options: Options,
        env: &Arc<BTreeMap<String, String>>,
    ) -> Result<Store, StoreError> {
        let proxies = Proxies::from_env(|name| env.get(name).cloned());
        let own = HttpOptions { proxies, deadline: DEADLINE, answer_bytes_max: 8 << 20, ..HttpOptions::default() };
        let http = Http::new(runtime.clone(), own);
        let direct = holdfast_outbound::cloud::metadata_client(runtime);
        let (world, env) = (runtime.clone(), Arc::clone(env));
        let api = match options {
            Options::S3(options) => {
                StoreClient::S3(Box::new(s3::S3Client::new(world, http, direct, options, env).await?))
            }
            Options::Azure(options) => {
                StoreClient::Azure(Box::new(azure::AzureClient::new(world, http, direct, options, env)?))
            }
        };
        Ok(Store { runtime: runtime.clone(), api })
    }

    pub fn url(&self, name: &str) -> String {
        match &self.api {
            StoreClient::S3(s3) => s3.url(name),
            StoreClient::Azure(azure) => azure.url(name),
        }
    }

    /// Uploads a file, then checks that the store lists it with its full size.
    ///
    /// # Errors
    /// If the object may be missing or incomplete.
    pub async fn put(&self, name: &str, file: &File, len: u64) -> Result<(), StoreError> {
        let part = PART_BYTES.max(len.div_ceil(PARTS_MAX));
        if len <= part {
            self.put_bytes(name, read_exact(file, 0, len).await?).await?;
        } else {
            self.put_in_parts(name, file, len, part).await?;
        }
        match self.find_object(name).await?.map(|object| object.size) {
            Some(size) if size == len => Ok(()),
            Some(size) => {
                Err(StoreError::permanent(format!("{}: the store has only {size} of {len} bytes", self.url(name))))
            }
            None => Err(StoreError::permanent(format!(
                "{}: the upload succeeded, but the store does not list the object",
                self.url(name)
            ))),
        }
    }

    /// Uploads a small object in one request.
    ///
    /// # Errors
    /// If the object may be missing.
    pub async fn put_bytes(&self, name: &str, body: Bytes) -> Result<(), StoreError> {
        self.send_with_retries(body.len() as u64, || match &self.api {
            StoreClient::S3(s3) => Box::pin(s3.put(name, body.clone())),
            StoreClient::Azure(azure) => Box::pin(azure.put(name, body.clone())),
        })
        .await
    }

    /// Downloads a range of an object, or its first 6 MiB. The result is empty only for an empty range.
    ///
    /// # Errors
    /// If the store returns an error, or if the object ends within the range.
    pub async fn get(&self, name: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        let len = range.end.saturating_sub(range.start).min(DOWNLOAD_BYTES);
        if len == 0 {
            return Ok(Bytes::new());
        }
        let header = http::HeaderValue::from_str(&format!("bytes={}-{}", range.start, range.start + len - 1));
        let header = header.map_err(|_| StoreError::permanent("a range that cannot be a header"))?;
        let part = self.send_with_retries(len, || match &self.api {
            StoreClient::S3(s3) => Box::pin(s3.get(name, header.clone())),
            StoreClient::Azure(azure) => Box::pin(azure.get(name, header.clone())),
        });
        let part = part.await?;
        if part.len() as u64 != len {
            let text = format!("{}: the store returned {} bytes instead of {len}", self.url(name), part.len());
            return Err(StoreError { is_missing: (part.len() as u64) < len, ..StoreError::permanent(text) });
        }
        Ok(part)
    }

    async fn put_in_parts(&self, name: &str, file: &File, len: u64, part: u64) -> Result<(), StoreError> {
        let upload = self
            .send_with_retries(0, || match &self.api {
                StoreClient::S3(s3) => Box::pin(s3.begin_upload(name)),
                StoreClient::Azure(_) => Box::pin(std::future::ready(Ok(String::new()))),
            })
            .await?;
        let upload = upload.as_str();
        let done = async {
            let mut parts = Vec::new();
            let mut offset = 0;
            while offset < len {
                let body = read_exact(file, offset, part.min(len - offset)).await?;
                offset += body.len() as u64;
                let number = parts.len() as u32 + 1;
                let put = self.send_with_retries(body.len() as u64, || match &self.api {
                    StoreClient::S3(s3) => Box::pin(s3.put_part(name, upload, number, body.clone())),
                    StoreClient::Azure(azure) => Box::pin(azure.put_part(name, number, body.clone())),
                });
                parts.push(put.await?);
            }
            let parts = parts.as_slice();
            // The store joins the parts, which takes longer for a larger object.
            let tries = AtomicU32::new(0);
            let completed = self.send_with_retries(len, || {
                tries.fetch_add(1, Ordering::Relaxed);
                match &self.api {
                    StoreClient::S3(s3) => Box::pin(s3.complete_upload(name, upload, parts)),
                    StoreClient::Azure(azure) => Box::pin(azure.complete_upload(name, parts)),
                }
            });
            let completed = completed.await;
            match completed {
                // An earlier try may have completed the upload. The list that follows decides.
                Err(error) if error.code.as_deref() == Some("NoSuchUpload") && tries.load(Ordering::Relaxed) > 1 => {
                    Ok(())
                }
                completed => completed,
            }
        };
        let done = done.await;
        if let (Err(_), StoreClient::S3(s3)) = (&done, &self.api) {
            // The parts of an unfinished upload cost money until a lifecycle rule of the bucket deletes them.
            let _ = s3.abort_upload(name, upload).await;
        }
        done
    }

    /// Lists the objects whose names start with `prefix`, with their sizes in bytes.
    ///
    /// # Errors
    /// If the store returns an error.
    pub async fn list(&self, prefix: &str) -> Result<Vec<(String, u64)>, StoreError> {
        Ok(self.list_objects(prefix).await?.into_iter().map(|object| (object.name, object.size)).collect())
    }

    /// Returns one page of a list, and the position of the next page.
    ///
    /// # Errors
    /// If the store returns an error.
    pub async fn list_page(&self, prefix: &str, from: Option<&str>) -> Result<ListPage, StoreError> {
        self.send_with_retries(PAGE_BYTES, || match &self.api {
            StoreClient::S3(s3) => Box::pin(s3.list(prefix, from)),
            StoreClient::Azure(azure) => Box::pin(azure.list(prefix, from)),
        })
        .await
    }

    async fn list_objects(&self, prefix: &str) -> Result<Vec<StoredObject>, StoreError> {
        let mut found = Vec::new();
        let (mut from, mut budget) = (None::<String>, ListBudget::default());
        loop {
            let (objects, next) = self.list_page(prefix, from.as_deref()).await?;
            let spent = budget.spend_page(objects.iter().map(|object| &object.name));
            spent.map_err(|error| StoreError::permanent(format!("listing {prefix:?}: {error}")))?;
            found.extend(objects);
            match next {
                Some(next) => from = Some(next),
                None => return Ok(found),
            }
        }
    }

    /// Deletes an object. Succeeds if the object does not exist.
    ///
    /// # Errors
    /// If the store returns an error.
    pub async fn delete(&self, name: &str) -> Result<(), StoreError> {
        self.send_with_retries(0, || match &self.api {
            StoreClient::S3(s3) => Box::pin(s3.delete(name)),
            StoreClient::Azure(azure) => Box::pin(azure.delete(name)),
        })
        .await
    }

    /// Sends a request that transfers `bytes`, and retries after temporary errors. All requests to a store may be
    /// repeated. The timeout doubles with each try, so a silent connection is replaced soon and a slow store still works.
    async fn send_with_retries<'a, T>(
        &self,
        bytes: u64,
        work: impl Fn() -> BoxFuture<'a, Result<T, StoreError>> + Send + Sync,
    ) -> Result<T, StoreError> {
        let mut pause = PAUSE;
        let mut deadline = FIRST_DEADLINE + Duration::from_secs(bytes / BYTES_PER_SECOND_MIN);
        for _ in 1..ATTEMPTS {
            match self.send_within(deadline, work()).await {
                Err(error) if error.is_transient => tracing::debug!(%error, "an object store request failed, retrying"),
                done => return done,
            }
            // Add a random time, so that not all clients retry at the same moment.
            let more = self.runtime.entropy.random_below(u64::try_from(pause.as_millis()).unwrap_or(u64::MAX));
            tokio::time::sleep(pause + Duration::from_millis(more)).await;
            pause *= 2;
            deadline *= 2;
        }
        self.send_within(deadline, work()).await
    }

    async fn send_within<T>(
        &self,
        deadline: Duration,
        request: BoxFuture<'_, Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        let late = |_| StoreError::transient(format!("{}: no answer within {deadline:?}", self.url("")));
        tokio::time::timeout(deadline, request).await.map_err(late)?
    }

    /// Looks up one object in the store's list.
    ///
    /// # Errors
    /// If the store returns an error.
    pub async fn find_object(&self, name: &str) -> Result<Option<StoredObject>, StoreError> {
        Ok(self.list_objects(name).await?.into_iter().find(|object| object.name == name))
    }
}

/// Reads exactly `len` bytes.
async fn read_exact(file: &File, offset: u64, len: u64) -> Result<Bytes, StoreError> {
    let len = usize::try_from(len).map_err(|_| StoreError::permanent("a part is too long"))?;
    let mut bytes = BytesMut::with_capacity(len);
    while bytes.len() < len {
        let piece = file.read_at(offset + bytes.len() as u64, len - bytes.len()).await;
        let piece = piece.map_err(|error| StoreError::permanent(format!("reading the snapshot: {error}")))?;
        if piece.is_empty() {
            return Err(StoreError::permanent("the snapshot file became shorter during the upload"));
        }
        bytes.extend_from_slice(&piece);
    }
    Ok(bytes.freeze())
}

impl StoreError {
    /// Returns whether the same request may succeed later, without a change of the settings.
    pub fn is_transient(&self) -> bool {
        self.is_transient
    }

    fn permanent(text: impl Into<String>) -> StoreError {
        StoreError { text: text.into(), is_transient: false, code: None, is_missing: false }
    }

    fn transient(text: String) -> StoreError {
        StoreError { is_transient: true, ..StoreError::permanent(text) }
    }

    /// Returns the error of a store's response. All stores send XML with a code and a message.
    fn from_response(doing: &str, answer: &BufferedResponse) -> StoreError {
        let body = xml::Element::parse(&answer.body).unwrap_or_default();
        let code = body.text_of("Code");
        // S3 sends this code with status 400 if a part arrives too slowly.
        let is_late = code.as_deref() == Some("RequestTimeout");
        let details = [code.clone(), body.text_of("Message")].into_iter().flatten().collect::<Vec<_>>();
        let mut text = format!("{doing}: {}", answer.status);
        if !details.is_empty() {
            // Azure adds the id and time of the request on separate lines.
            let details = details.join(": ");
            text += &format!(": {}", details.lines().next().unwrap_or_default());
        }
        if let Some(region) = answer.headers.get("x-amz-bucket-region").and_then(|region| region.to_str().ok()) {
            text += &format!(" (the bucket is in region {region:?})");
        }
        let status = answer.status.as_u16();
        let is_transient = is_late || matches!(status, 408 | 429 | 500..);
        StoreError { text, is_transient, code, is_missing: matches!(status, 404 | 416) }
    }

    /// Returns whether the store refuses to delete or replace an object because a retention policy or a hold protects it.
    pub fn is_held(&self) -> bool {
        self.code.as_deref().is_some_and(|code| HELD_CODES.contains(&code))
    }

    /// Returns whether a download has failed because the object is missing or too short.
    pub fn is_missing(&self) -> bool {
        self.is_missing
    }
}

impl From<TransportError> for StoreError {
    fn from(broken: TransportError) -> StoreError {
        StoreError::transient(broken.reason)
    }
}

impl From<holdfast_outbound::cloud::TokenError> for StoreError {
    fn from(error: holdfast_outbound::cloud::TokenError) -> StoreError {
        KmsError::from(error).into()
    }
}

impl From<KmsError> for StoreError {
    fn from(error: KmsError) -> StoreError {
        let is_transient = error.remedy == crate::seal::kms::RetryClass::Wait;
        StoreError { is_transient, ..StoreError::permanent(error.text) }
    }
}

impl From<holdfast_outbound::aws::Error> for StoreError {
    fn from(error: holdfast_outbound::aws::Error) -> StoreError {
        KmsError::from(error).into()
    }
}

/// Reads the XML of a successful response.
fn parse_response(doing: &str, answer: &BufferedResponse) -> Result<xml::Element, StoreError> {
    xml::Element::parse(&answer.body)
        .ok_or_else(|| StoreError::transient(format!("{doing}: the store's response is not XML")))
}

/// Returns the error for a response that must not pass for a complete list.
fn incomplete_list(doing: &str, reason: &str) -> StoreError {
    StoreError::permanent(format!("{doing}: the store's list is incomplete: {reason}"))
}

/// Escapes a name for a URL, except for the slashes between its parts.
fn escape_path(name: &str) -> String {
    name.split('/').map(percent_encode).collect::<Vec<_>>().join("/")
}

/// Formats a query in the order that signatures require.
fn format_query(mut parameters: Vec<(&str, String)>) -> String {
    parameters.sort();
    let pairs = parameters.iter().map(|(name, value)| format!("{}={}", percent_encode(name), percent_encode(value)));
    pairs.collect::<Vec<_>>().join("&")
}

#[cfg(test)]
mod tests;
