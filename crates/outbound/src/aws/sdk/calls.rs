//! The calls to KMS and STS. There are no others, so that operators never have to grant further rights.

use aws_config::identity::IdentityCache;
use aws_config::stalled_stream_protection::StalledStreamProtectionConfig;
use aws_config::{Region, SdkConfig};
use aws_credential_types::Credentials;
use aws_credential_types::provider::SharedCredentialsProvider;
use aws_sdk_sts::types::{PolicyDescriptorType, Tag};
use aws_smithy_runtime_api::client::orchestrator::HttpResponse;
use aws_smithy_runtime_api::client::result::SdkError;
use aws_smithy_types::Blob;
use aws_smithy_types::error::metadata::ProvideErrorMetadata;
use aws_smithy_types::retry::RetryConfig;
use aws_smithy_types::timeout::TimeoutConfig;
use zeroize::Zeroizing;

use super::credentials::{SESSION_NAME, SourcedCredentials};
use super::{Client, behavior_version, error_chain};
use crate::aws::{Endpoint, Error, KeyState, Keys, Refusal, Session, SessionKind, SessionRequest};
use crate::{TransportError, response_excerpt};
use holdfast_base::runtime::UnixTime;

impl Client {
    /// Encrypts with a key of KMS and one pair as the context. Returns the ARN of the key, and the ciphertext.
    ///
    /// # Errors
    /// If there are no credentials, or if KMS refuses or does not answer.
    pub async fn encrypt(
        &self,
        to: &Endpoint,
        key: &str,
        plain: &[u8],
        context: (&str, &str),
    ) -> Result<(String, Vec<u8>), Error> {
        let (config, identity) = self.build_call_config(to, self.credentials().await?);
        let call = aws_sdk_kms::Client::new(&config).encrypt().key_id(key).plaintext(Blob::new(plain));
        let answer = Box::pin(call.encryption_context(context.0, context.1).send()).await;
        let answer = answer.map_err(|error| from_sdk_error(&error, identity))?;
        answer
            .key_id
            .zip(answer.ciphertext_blob.map(Blob::into_inner))
            .ok_or_else(|| missing_field_error(to, "ciphertext"))
    }

    /// Decrypts the result of [`Client::encrypt`].
    ///
    /// # Errors
    /// As [`Client::encrypt`].
    pub async fn decrypt(
        &self,
        to: &Endpoint,
        key: &str,
        ciphertext: &[u8],
        context: (&str, &str),
    ) -> Result<Zeroizing<Vec<u8>>, Error> {
        let (config, identity) = self.build_call_config(to, self.credentials().await?);
        let call = aws_sdk_kms::Client::new(&config).decrypt().key_id(key).ciphertext_blob(Blob::new(ciphertext));
        // Vault and OpenBao encrypt without a context.
        let call = if context.1.is_empty() { call } else { call.encryption_context(context.0, context.1) };
        let answer = Box::pin(call.send()).await;
        let answer = answer.map_err(|error| from_sdk_error(&error, identity))?;
        answer
            .plaintext
            .map(|plain| Zeroizing::new(plain.into_inner()))
            .ok_or_else(|| missing_field_error(to, "plaintext"))
    }

    /// Returns the state of a key of KMS. This call works in every state.
    ///
    /// # Errors
    /// As [`Client::encrypt`].
    pub async fn describe_key(&self, to: &Endpoint, key: &str) -> Result<KeyState, Error> {
        let (config, identity) = self.build_call_config(to, self.credentials().await?);
        let answer = Box::pin(aws_sdk_kms::Client::new(&config).describe_key().key_id(key).send()).await;
        let key = answer
            .map_err(|error| from_sdk_error(&error, identity))?
            .key_metadata
            .ok_or_else(|| missing_field_error(to, "key"))?;
        Ok(KeyState {
            name: key.key_state.map(|state| state.as_str().to_string()).unwrap_or_default(),
            deletion: key.deletion_date.map(|date| from_unix_seconds(date.secs())),
        })
    }

    /// Returns temporary keys of a role, from STS.
    ///
    /// # Errors
    /// If there are no credentials, or if STS refuses or does not answer.
    pub async fn assume_role(&self, to: &Endpoint, role: &str, external_id: Option<&str>) -> Result<Keys, Error> {
        let keys = self.assume_role_as(self.credentials().await?, to, role, SESSION_NAME, external_id).await?;
        Ok(Keys {
            id: keys.access_key_id().into(),
            secret: keys.secret_access_key().into(),
            session_token: keys.session_token().map(Into::into),
        })
    }

    /// Returns temporary keys for a client of this server, from STS.
    ///
    /// # Errors
    /// As [`Client::assume_role`].
    pub async fn create_session(&self, to: &Endpoint, request: &SessionRequest) -> Result<Session, Error> {
        let (config, identity) = self.build_call_config(to, self.credentials().await?);
        let sts = aws_sdk_sts::Client::new(&config);
        let seconds = i32::try_from(request.duration.as_secs()).unwrap_or(i32::MAX);
        let arns = request.policy_arns.iter().map(|arn| PolicyDescriptorType::builder().arn(arn).build());
        let arns = Some(arns.collect::<Vec<_>>()).filter(|arns| !arns.is_empty());
        let (keys, arn) = match &request.kind {
            SessionKind::AssumedRole { role_arn, name, external_id, tags } => {
                let mut call = sts.assume_role().role_arn(role_arn).role_session_name(name).duration_seconds(seconds);
                for (key, value) in tags {
                    let tag = Tag::builder().key(key).value(value).build();
                    call = call.tags(tag.map_err(|error| Error::Settings(error.to_string()))?);
                }
                let call = call.set_policy(request.policy.clone()).set_policy_arns(arns);
                let answer = Box::pin(call.set_external_id(external_id.clone()).send()).await;
                let answer = answer.map_err(|error| from_sdk_error(&error, identity))?;
                (answer.credentials, answer.assumed_role_user.map(|user| user.arn))
            }
            SessionKind::Federation { name } => {
                let call = sts.get_federation_token().name(name).duration_seconds(seconds);
                let answer = Box::pin(call.set_policy(request.policy.clone()).set_policy_arns(arns).send()).await;
                (answer.map_err(|error| from_sdk_error(&error, identity))?.credentials, None)
            }
            SessionKind::Caller { mfa_serial_number, mfa_code } => {
                let call = sts.get_session_token().duration_seconds(seconds);
                let call = call.set_serial_number(mfa_serial_number.clone()).set_token_code(mfa_code.clone());
                let answer = Box::pin(call.send()).await;
                (answer.map_err(|error| from_sdk_error(&error, identity))?.credentials, None)
            }
        };
        // The crate fills missing elements with empty texts.
        let keys = keys.filter(|keys| !keys.access_key_id.is_empty() && !keys.secret_access_key.is_empty());
        let keys = keys.ok_or_else(|| missing_field_error(to, "credentials"))?;
        Ok(Session {
            keys: Keys {
                id: keys.access_key_id.as_str().into(),
                secret: keys.secret_access_key.as_str().into(),
                session_token: Some(keys.session_token.as_str().into()),
            },
            expires: from_unix_seconds(keys.expiration.secs()),
            arn,
        })
    }

    pub(super) async fn assume_role_as(
        &self,
        caller: SourcedCredentials,
        to: &Endpoint,
        role: &str,
        session: &str,
        external_id: Option<&str>,
    ) -> Result<Credentials, Error> {
        let (config, identity) = self.build_call_config(to, caller);
        let call = aws_sdk_sts::Client::new(&config).assume_role().role_arn(role).role_session_name(session);
        let answer = Box::pin(call.set_external_id(external_id.map(str::to_string)).send()).await;
        let keys = answer.map_err(|error| from_sdk_error(&error, identity))?.credentials;
        let keys = keys.ok_or_else(|| missing_field_error(to, "credentials"))?;
        let expiry = keys.expiration.try_into().ok();
        Ok(Credentials::new(keys.access_key_id, keys.secret_access_key, Some(keys.session_token), expiry, "role"))
    }

    /// Returns the settings of one call, and the source of its credentials. Retries, caches and timers of the crates are
    /// off: they draw random numbers without `Runtime`, and the callers have their own.
    fn build_call_config(&self, to: &Endpoint, found: SourcedCredentials) -> (SdkConfig, String) {
        let config = SdkConfig::builder()
            .behavior_version(behavior_version())
            .region(Region::new(to.region.clone()))
            .endpoint_url(&to.url)
            .credentials_provider(SharedCredentialsProvider::new(found.credentials))
            .http_client(self.transport.clone())
            .time_source(self.transport.clone())
            .sleep_impl(self.transport.clone())
            .identity_cache(IdentityCache::no_cache())
            .retry_config(RetryConfig::disabled())
            .timeout_config(TimeoutConfig::disabled())
            .stalled_stream_protection(StalledStreamProtectionConfig::disabled())
            .disable_clock_skew_correction(true);
        (config.build(), found.source)
    }
}

fn from_sdk_error<E>(error: &SdkError<E, HttpResponse>, identity: String) -> Error
where
    E: ProvideErrorMetadata + std::error::Error + 'static,
{
    let Some(answer) = error.raw_response() else {
        return no_response_error(error_chain(error).last().map(ToString::to_string).unwrap_or_default());
    };
    let status = answer.status().as_u16();
    match error.code() {
        Some(code) => {
            let date = answer.headers().get("date").and_then(|date| jiff::fmt::rfc2822::parse(date).ok());
            let date = date.map(|date| from_unix_seconds(date.timestamp().as_second()));
            let message = error.message().unwrap_or_default().to_string();
            Error::Refused(Refusal { status, code: code.to_string(), message, date, identity })
        }
        // The body may contain a key.
        None if answer.status().is_success() => no_response_error("the answer of AWS has an unknown format".into()),
        None => no_response_error(response_excerpt(status, answer.body().bytes().unwrap_or_default())),
    }
}

fn missing_field_error(from: &Endpoint, what: &str) -> Error {
    no_response_error(format!("{} returned no {what}", from.service.id()))
}

fn no_response_error(reason: String) -> Error {
    Error::Unanswered(TransportError::unanswered(reason))
}

fn from_unix_seconds(second: i64) -> UnixTime {
    UnixTime(second.saturating_mul(1_000_000_000))
}
