//! The calls to IAM and STS with the settings of a mount: their endpoints, their retries and their errors.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::config::{self, Config, with_scheme};
use holdfast_backend::ExternalContext;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::runtime::failpoint::mark;
use holdfast_base::runtime::{Entropy, UnixTime};
use holdfast_outbound::aws::{self, AccessKeyInfo, Client, Iam, Keys, Service, Session, SessionRequest};
use holdfast_outbound::budget::ListBudget;
use holdfast_outbound::{Http, HttpOptions, Proxies, TransportError, xml};

/// Name of the connection in the mount's memory.
const CACHED: &str = "connection";

/// A new connection replaces the old one after this time, since the CAs of the system may have changed.
const FRESH: Duration = Duration::from_secs(3600);

/// Deadline of one call. A request makes several within `limits::OUTSIDE`.
const DEADLINE: Duration = Duration::from_secs(15);

const RETRIES_DEFAULT: u32 = 3;

/// Default for a throttled call to IAM, whose failure would cost further calls for a rollback. The pauses take up to 26 s.
const RETRIES_THROTTLED: u32 = 8;

/// Maximum number of a mount's parallel calls to IAM. A call keeps its place during pauses, so throttling slows all calls.
const IAM_CALLS_MAX: usize = 8;

/// Name of [`IamPlaces`] in the mount's memory.
const PLACES: &str = "iam-places";

/// More retries would not fit into the time of a request.
const RETRIES_MAX: u32 = 10;

/// Longest pause before the first retry. It doubles with each retry, up to [`PAUSE_MAX`].
const PAUSE_FIRST: Duration = Duration::from_millis(400);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// Maximum number of pages of a list. IAM's quotas allow far fewer entries.
const PAGES_MAX: usize = 100;

/// IAM is eventually consistent: for this time after a creation, `NoSuchEntity` may be an outdated answer.
pub(super) const PROPAGATION: Duration = Duration::from_secs(180);

/// The codes with which AWS refuses a call that may succeed a moment later.
const THROTTLED: &[&str] = &[
    "Throttling",
    "ThrottlingException",
    "RequestLimitExceeded",
    "ConcurrentModification",
    "EntityTemporarilyUnmodifiable",
];

pub(super) struct Connection {
    config: Config,
    created: UnixTime,
    region: String,
    iam: Iam,
    sts: Client,
    entropy: Entropy,
    places: Arc<IamPlaces>,
    /// The connection with the key before the last rotation. It serves until AWS knows the new key.
    replaced: Option<Box<Connection>>,
}

struct IamPlaces(Semaphore);

impl Default for IamPlaces {
    fn default() -> IamPlaces {
        IamPlaces(Semaphore::new(IAM_CALLS_MAX))
    }
}

#[derive(Clone, Copy)]
enum SigningKey {
    Present,
    Replaced,
}

/// A failed call.
pub(super) struct CallError {
    action: &'static str,
    error: aws::Error,
    /// Whether other attempts came before the one with this error.
    is_retry: bool,
}

pub(super) type CallResult<T> = std::result::Result<T, CallError>;

impl Connection {
    /// Returns the connection for the present settings of the mount.
    pub async fn open(outside: &mut ExternalContext<'_>) -> Result<Arc<Connection>> {
        let config = config::load(outside.data).await?;
        Connection::with_config(&config, outside).await
    }

    pub async fn with_config(config: &Config, outside: &mut ExternalContext<'_>) -> Result<Arc<Connection>> {
        let now = outside.now;
        let cached = outside.kept.get::<Connection>(CACHED);
        if let Some(cached) = cached.filter(|cached| cached.config == *config && now.abs_diff(cached.created) < FRESH) {
            return Ok(cached);
        }
        let mut connection = Connection::for_rotation(config, outside).await?;
        let replaced = config::load_replaced(outside.data, config).await?;
        if let Some(replaced) = replaced {
            connection.replaced = Some(Box::new(Connection::for_rotation(&replaced, outside).await?));
        }
        let connection = Arc::new(connection);
        outside.kept.put(CACHED, Arc::clone(&connection));
        Ok(connection)
    }

    /// Returns a connection that signs only with the key of `config`. So a rotation deletes the old key only once the new
    /// one works.
    pub async fn for_rotation(config: &Config, outside: &mut ExternalContext<'_>) -> Result<Connection> {
        let (runtime, environment, now) = (outside.runtime, outside.environment, outside.now);
        let regions = [Some(&config.region), environment.get("AWS_REGION"), environment.get("AWS_DEFAULT_REGION")];
        let region = regions.into_iter().flatten().find(|region| !region.is_empty());
        let region = region.map_or(aws::DEFAULT_REGION, String::as_str);
        let proxies = Proxies::from_env(|name| environment.get(name).cloned());
        let http = Http::new(runtime.clone(), HttpOptions { proxies, deadline: DEADLINE, ..HttpOptions::default() });
        let invalid = |error: aws::Error| Error::invalid(format!("cannot use config/root: {error}"));
        let given = |text: &str| (!text.is_empty()).then(|| text.into());
        let keys = Keys::from_settings(given(&config.access_key), given(&config.secret_key), None).map_err(invalid)?;
        let options = aws::Options { region: Some(region.into()), keys, ..aws::Options::default() };
        let client = || Client::new(runtime, http.clone(), environment, options.clone()).map_err(invalid);
        // Another service with IAM's API may have regions of its own.
        let iam_region = if config.iam_endpoint.is_empty() { aws::iam_signing_region_for(region) } else { region };
        let iam = Iam::new(client()?, iam_region, &with_scheme(&config.iam_endpoint)).await.map_err(invalid)?;
        Ok(Connection {
            config: config.clone(),
            created: now,
            region: region.into(),
            iam,
            sts: client()?,
            entropy: runtime.entropy.clone(),
            places: outside.kept.get_or_default::<IamPlaces>(PLACES),
            replaced: None,
        })
    }

    fn with_key(&self, key: SigningKey) -> &Connection {
        match key {
            SigningKey::Present => self,
            SigningKey::Replaced => self.replaced.as_deref().unwrap_or(self),
        }
    }

    /// Calls IAM and returns the XML of its answer.
    pub async fn call(&self, action: &'static str, parameters: &[(&str, &str)]) -> CallResult<String> {
        self.retry(action, Service::Iam, |key| self.with_key(key).iam.call(action, parameters)).await
    }

    /// Returns the texts at this path in all pages of a list.
    pub async fn list(&self, action: &'static str, parameter: (&str, &str), path: &[&str]) -> CallResult<Vec<String>> {
        self.list_with(action, parameter, |answer| xml::texts(answer, path)).await
    }

    /// `read_page` returns the entries of one answer, or `None` if it is malformed.
    async fn list_with(
        &self,
        action: &'static str,
        parameter: (&str, &str),
        read_page: impl Fn(&str) -> Option<Vec<String>>,
    ) -> CallResult<Vec<String>> {
        let (mut all, mut marker, mut budget) = (Vec::new(), None::<String>, ListBudget::default());
        for _ in 0..PAGES_MAX {
            let mut parameters = vec![parameter];
            parameters.extend(marker.as_deref().map(|marker| ("Marker", marker)));
            let answer = self.call(action, &parameters).await?;
            let Some(texts) = read_page(&answer).filter(|texts| budget.spend_page(texts).is_ok()) else { break };
            all.extend(texts);
            match xml::only_text(&answer, &["IsTruncated"]).as_deref() {
                Some("true") => marker = xml::only_text(&answer, &["Marker"]),
                _ => return Ok(all),
            }
        }
        Err(CallError::malformed(action))
    }

    /// Without a name, the calls about keys apply to the user who owns the key of the settings.
    pub async fn list_keys(&self, user: Option<&str>) -> CallResult<Vec<AccessKeyInfo>> {
        self.retry("ListAccessKeys", Service::Iam, |key| self.with_key(key).iam.list_access_keys(user)).await
    }

    pub async fn list_inactive_keys(&self, user: &str) -> CallResult<Vec<String>> {
        let read_page = |answer: &str| {
            let texts = |name: &str| xml::texts(answer, &["AccessKeyMetadata", "member", name]);
            let keys = texts("AccessKeyId")?.into_iter().zip(texts("Status")?);
            Some(keys.filter(|(_, status)| status == "Inactive").map(|(id, _)| id).collect())
        };
        self.list_with("ListAccessKeys", ("UserName", user), read_page).await
    }

    /// Returns the id and the secret of a new key.
    pub async fn create_key(&self, user: Option<&str>) -> CallResult<(String, String)> {
        let key =
            self.retry("CreateAccessKey", Service::Iam, |key| self.with_key(key).iam.create_access_key(user)).await?;
        Ok((key.id.danger_expose_text().to_string(), key.secret.danger_expose_text().to_string()))
    }

    /// Succeeds also if the key or its user does not exist.
    pub async fn delete_key(&self, user: Option<&str>, id: &str) -> CallResult<()> {
        self.retry("DeleteAccessKey", Service::Iam, |key| self.with_key(key).iam.delete_access_key(user, id)).await
    }

    /// Asks the endpoints of STS in their order, until one answers.
    pub async fn create_session(&self, action: &'static str, request: &SessionRequest) -> CallResult<Session> {
        let config = &self.config;
        let mut result = self.create_session_at(&config.sts_endpoint, &config.sts_region, action, request).await;
        for (url, region) in config.sts_fallback_endpoints.iter().zip(&config.sts_fallback_regions) {
            let Some(failure) = result.as_ref().err().filter(|failure| failure.is_outage()) else { break };
            tracing::warn!(error = %failure.error, next = url, "an endpoint of AWS STS has failed, trying the next one");
            result = self.create_session_at(url, region, action, request).await;
        }
        result
    }

    async fn create_session_at(
        &self,
        url: &str,
        region: &str,
        action: &'static str,
        request: &SessionRequest,
    ) -> CallResult<Session> {
        let region = if region.is_empty() { &self.region } else { region };
        let endpoint = self.sts.endpoint(Service::Sts, region, Some(&with_scheme(url))).await;
        let mut endpoint = endpoint.map_err(|error| CallError { action, error, is_retry: false })?;
        // Sessions from the global endpoint are invalid in opt-in regions, and no VPC endpoint serves its name.
        if !endpoint.is_custom && endpoint.url == "https://sts.amazonaws.com" {
            endpoint.url = format!("https://sts.{}.amazonaws.com", aws::DEFAULT_REGION);
        }
        self.retry(action, Service::Sts, |key| self.with_key(key).sts.create_session(&endpoint, request)).await
    }

    /// Repeats a call that AWS has throttled, and one that has failed there if a second one would do no harm.
    async fn retry<T, F>(&self, action: &'static str, service: Service, call: impl Fn(SigningKey) -> F) -> CallResult<T>
    where
        F: Future<Output = std::result::Result<T, aws::Error>>,
    {
        let is_iam = service == Service::Iam;
        let _place = if is_iam { self.places.0.acquire().await.ok() } else { None };
        let (began, mut retries, mut pause) = (Instant::now(), 0, PAUSE_FIRST);
        loop {
            let mut failure = match call(SigningKey::Present).await {
                Ok(answer) => return Ok(answer),
                Err(error) => CallError { action, error, is_retry: retries > 0 },
            };
            if self.replaced.is_some() && failure.is("InvalidClientTokenId") {
                failure = match call(SigningKey::Replaced).await {
                    Ok(answer) => return Ok(answer),
                    Err(error) => CallError { action, error, is_retry: retries > 0 },
                };
            }
            // After a timeout at STS, the remaining time belongs to the fallback endpoints.
            let may_repeat = match is_iam {
                true => failure.is_throttled() || failure.status() >= 500 && !action.starts_with("Create"),
                false => failure.is_outage() && began.elapsed() < DEADLINE,
            };
            let default = if is_iam && failure.is_throttled() { RETRIES_THROTTLED } else { RETRIES_DEFAULT };
            if !may_repeat || retries >= u32::try_from(self.config.max_retries).unwrap_or(default).min(RETRIES_MAX) {
                return Err(failure);
            }
            mark("aws-call-repeated");
            // Many revocations are throttled at the same moment, and must not return together.
            let jitter = Duration::from_millis(self.entropy.random_below(pause.as_millis() as u64 / 2));
            tokio::time::sleep(pause - jitter).await;
            (retries, pause) = (retries + 1, (pause * 2).min(PAUSE_MAX));
        }
    }
}

/// Returns the outcome of the deletion of a user or key with this age. A missing one counts as deleted only if it is so old
/// that all of IAM must know it.
pub(super) fn confirm_deletion(deleted: CallResult<()>, name: &str, age: Duration) -> Result<()> {
    match deleted {
        Err(failure) if !failure.is("NoSuchEntity") => Err(failure.into()),
        Err(_) if may_still_appear(age) => {
            Err(Error::Unavailable(format!("AWS IAM does not find {name:?}, which is so new that it may still appear")))
        }
        _ => Ok(()),
    }
}

/// Returns whether IAM may answer `NoSuchEntity` for an existing object of this age.
pub(super) fn may_still_appear(age: Duration) -> bool {
    age < PROPAGATION
}

impl CallError {
    pub fn malformed(action: &'static str) -> CallError {
        let reason = "the answer has an unknown format".into();
        CallError { action, error: aws::Error::Unanswered(TransportError::unanswered(reason)), is_retry: false }
    }

    /// Returns whether AWS has refused the call with this code.
    pub fn is(&self, code: &str) -> bool {
        matches!(&self.error, aws::Error::Refused(refusal) if refusal.code == code)
    }

    /// Returns the status of a refusal; 0 for other errors.
    fn status(&self) -> u16 {
        match &self.error {
            aws::Error::Refused(refusal) => refusal.status,
            _ => 0,
        }
    }

    pub fn is_throttled(&self) -> bool {
        self.status() == 429 || THROTTLED.iter().any(|code| self.is(code))
    }

    fn is_outage(&self) -> bool {
        self.is_throttled() || self.status() >= 500 || matches!(self.error, aws::Error::Unanswered(_))
    }
}

/// The kind of the error says whether the call may have had an effect: see `Accounts::act`.
impl From<CallError> for Error {
    fn from(failure: CallError) -> Error {
        let CallError { action, error, is_retry } = &failure;
        match error {
            // An earlier attempt may have reached IAM twice, and only its second copy was throttled.
            _ if *is_retry && action.starts_with("Create") => {
                Error::Unknown(format!("AWS has throttled {action}, and its retry has failed: {error}"))
            }
            aws::Error::Settings(_) => Error::invalid(format!("cannot use config/root: {error}")),
            aws::Error::Credentials { passes, .. } => {
                let text = format!("config/root has no access_key, and the server has no identity at AWS: {error}");
                if *passes { Error::Unavailable(text) } else { Error::invalid(text) }
            }
            aws::Error::Unanswered(failure) => {
                let text = format!("AWS did not answer {action}: {error}");
                if failure.was_sent() { Error::Unknown(text) } else { Error::Unavailable(text) }
            }
            aws::Error::Refused(_) if failure.is_throttled() => {
                Error::Unavailable(format!("AWS has throttled {action}: {error}"))
            }
            aws::Error::Refused(refusal) if refusal.status >= 500 => {
                Error::Unknown(format!("{action} has failed at AWS with status {}: {error}", refusal.status))
            }
            aws::Error::Refused(_) => Error::invalid(format!("AWS has refused {action}: {error}")),
        }
    }
}
