//! Bearer tokens of Google and Azure, for seals, object stores and logins. `docs/adr/0014-clients-for-clouds.md` says why
//! the vendors' crates are not used.

pub mod azure;
pub mod google;

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, Method};
use serde_json::Value;
use zeroize::Zeroizing;

use crate::{BufferedResponse, Http, HttpOptions, Request, TransportError, percent_encode_into};
use holdfast_base::runtime::{Clock, Disk, Runtime};
use holdfast_base::secret::Secret;
use holdfast_base::sync::Mutex;

/// Time before their expiry at which tokens are replaced.
const MARGIN: Duration = Duration::from_secs(240);

/// Deadline of a request to a metadata service, which may have to fetch a token first.
const METADATA_DEADLINE: Duration = Duration::from_secs(30);

/// Pauses before the retries at a busy metadata service.
const METADATA_PAUSES: [Duration; 3] = [Duration::from_millis(200), Duration::from_millis(600), Duration::from_secs(2)];

/// The reason why there is no token. It never contains a credential.
#[derive(Clone, Debug, thiserror::Error)]
pub enum TokenError {
    #[error("{0}")]
    Unanswered(TransportError),
    /// The service is busy or broken.
    #[error("{0}")]
    Busy(String),
    /// An operator has to change a credential or a permission.
    #[error("{0}")]
    Refused(String),
    #[error("{0}")]
    Settings(String),
}

impl From<TransportError> for TokenError {
    fn from(error: TransportError) -> TokenError {
        TokenError::Unanswered(error)
    }
}

/// Returns a client for the metadata service of this machine. It uses no proxy.
pub fn metadata_client(runtime: &Runtime) -> Http {
    Http::new(runtime.for_server_identity(), HttpOptions { deadline: METADATA_DEADLINE, ..HttpOptions::default() })
}

/// Sends a GET request to a metadata service, and repeats it while the service is busy.
async fn fetch_metadata(direct: &Http, request: Request) -> Result<BufferedResponse, TransportError> {
    for pause in METADATA_PAUSES {
        let copy = Request { headers: request.headers.clone(), ..Request::get(request.url.clone()) };
        let answer = direct.send_idempotent(copy).await?;
        if !is_busy(&answer) {
            return Ok(answer);
        }
        tokio::time::sleep(pause).await;
    }
    direct.send_idempotent(request).await
}

fn is_busy(answer: &BufferedResponse) -> bool {
    matches!(answer.status.as_u16(), 408 | 410 | 429 | 500..)
}

/// Reads a file that contains a secret. One newline at the end is removed, because `echo` adds it.
///
/// # Errors
/// If the file cannot be read.
pub async fn read_secret_file(disk: &Disk, path: &Path) -> Result<Secret, TokenError> {
    let read = disk.read(path).await;
    let bytes = read.map_err(|error| TokenError::Refused(format!("{}: {error}", path.display())))?;
    let end = bytes.strip_suffix(b"\n").map_or(bytes.len(), |rest| rest.strip_suffix(b"\r").unwrap_or(rest).len());
    Ok(Secret::new(bytes[..end].to_vec()))
}

/// The present token, and the boot time until which it is used.
#[derive(Default)]
struct TokenCache(Mutex<Option<(Secret, Duration)>>);

impl TokenCache {
    fn get(&self, clock: &Clock) -> Option<Secret> {
        let held = self.0.lock();
        held.as_ref().filter(|(_, until)| *until > clock.boot()).map(|(token, _)| token.clone())
    }

    fn store(&self, clock: &Clock, token: &Secret, life: Duration) {
        let until = clock.boot().saturating_add(life.saturating_sub(MARGIN));
        *self.0.lock() = Some((token.clone(), until));
    }

    fn clear(&self) {
        *self.0.lock() = None;
    }
}

/// Returns a POST request with a form, the format that the token services of all vendors accept.
fn form_request(url: &str, fields: &[(&str, &str)]) -> Request {
    let mut form = Zeroizing::new(String::new());
    for (name, value) in fields {
        if !form.is_empty() {
            form.push('&');
        }
        percent_encode_into(name, &mut form);
        form.push('=');
        percent_encode_into(value, &mut form);
    }
    let request = Request::new(Method::POST, url, Bytes::copy_from_slice(form.as_bytes()));
    request.with_header(http::header::CONTENT_TYPE, HeaderValue::from_static("application/x-www-form-urlencoded"))
}

/// Reads token and lifetime from the answer of a token service. Some services send numbers as text.
fn parse_token_response(
    answer: &BufferedResponse,
    source: &str,
    clock: &Clock,
) -> Result<(Secret, Duration), TokenError> {
    let body: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
    let number = |name: &str| body[name].as_u64().or_else(|| body[name].as_str()?.parse().ok());
    // Azure caches its tokens, and counts `expires_in` from their issue.
    let left = number("expires_on").map(|end| end.saturating_sub(u64::try_from(clock.now().seconds()).unwrap_or(0)));
    let seconds = number("expires_in").into_iter().chain(left).min().unwrap_or(0);
    match body["access_token"].as_str() {
        Some(token) if answer.status == 200 => Ok((token.into(), Duration::from_secs(seconds))),
        _ => Err(response_error(answer, source)),
    }
}

/// Returns the error for an answer without a token.
fn response_error(answer: &BufferedResponse, source: &str) -> TokenError {
    match answer.status.as_u16() {
        200 => TokenError::Busy(format!("{source} returned no token")),
        _ if is_busy(answer) => TokenError::Busy(describe(answer, source)),
        _ => TokenError::Refused(describe(answer, source)),
    }
}

fn describe(answer: &BufferedResponse, source: &str) -> String {
    format!("{source}: {}", crate::response_excerpt(answer.status, &answer.body))
}
