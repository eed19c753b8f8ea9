//! Finds credentials with the providers of `aws-config`, in this order: the options, the environment, a profile that a
//! setting names, a web identity (EKS), the default profile, the container, the machine. The last two assume the role
//! of the options, if there is one.
//!
//! The crate's own chain cannot take a web identity from the options, prefers a stray default profile to it, and would
//! send requests for metadata through the proxy.

use std::net::Ipv4Addr;
use std::time::Duration;

use aws_config::Region;
use aws_config::ecs::EcsCredentialsProvider;
use aws_config::imds::credentials::ImdsCredentialsProvider;
use aws_config::profile::{ProfileFileCredentialsProvider, ProfileSet};
use aws_config::provider_config::ProviderConfig;
use aws_config::web_identity_token::{StaticConfiguration, WebIdentityTokenCredentialsProvider};
use aws_credential_types::Credentials;
use aws_credential_types::provider::ProvideCredentials;
use aws_credential_types::provider::error::CredentialsError;
use aws_runtime::env_config::file::Builder;
use aws_smithy_async::time::TimeSource;
use aws_smithy_runtime_api::client::dns::{DnsFuture, ResolveDns, ResolveDnsError};
use aws_types::os_shim_internal::{Env, Fs};

use super::endpoints::{EndpointVariant, choose_variant};
use super::{Client, error_chain, is_valid_header_value, process};
use crate::aws::{DEFAULT_REGION, Error, Service};

#[derive(Clone)]
pub(super) struct SourcedCredentials {
    pub credentials: Credentials,
    /// The place where the credentials were found, for messages.
    pub source: String,
}

/// Time before their expiry at which credentials are replaced.
const MARGIN: Duration = Duration::from_secs(300);

/// Deadline of a search. A profile's `credential_process` may wait for a person.
const DEADLINE: Duration = Duration::from_secs(60);

/// Deadline of a search while the present credentials are still valid.
const RENEWAL_DEADLINE: Duration = Duration::from_secs(5);

/// The name of sessions of assumed roles, unless a setting has another one.
pub(super) const SESSION_NAME: &str = "holdfast";

impl Client {
    /// Returns the present credentials, or searches new ones.
    pub(super) async fn credentials(&self) -> Result<SourcedCredentials, Error> {
        let lasts = |found: &SourcedCredentials, time: Duration| {
            found.credentials.expiry().is_none_or(|expiry| expiry > self.transport.now() + time)
        };
        let held = self.lock_cache().credentials.clone();
        if let Some(held) = held.as_ref().filter(|held| lasts(held, MARGIN)) {
            return Ok(held.clone());
        }
        let is_valid = held.as_ref().is_some_and(|held| lasts(held, Duration::ZERO));
        let deadline = if is_valid { RENEWAL_DEADLINE } else { DEADLINE };
        let late =
            || Error::Credentials { text: format!("found no AWS credentials within {deadline:?}"), passes: true };
        let found = match tokio::time::timeout(deadline, Box::pin(self.search_credentials()))
            .await
            .unwrap_or_else(|_| Err(late()))
        {
            Ok(found) => found,
            Err(error) => return held.filter(|held| lasts(held, Duration::ZERO)).ok_or(error),
        };
        let access_key = found.credentials.access_key_id();
        if !is_valid_header_value(access_key) || !found.credentials.session_token().is_none_or(is_valid_header_value) {
            return Err(permanent_error(format!(
                "the AWS credentials from {} contain invalid characters",
                found.source
            )));
        }
        let mut known = self.lock_cache();
        if known.logged != found.source {
            tracing::info!(access_key, source = found.source, "using these AWS credentials");
            if let Some(role) = self.configured_role().filter(|role| !found.source.contains(role)) {
                tracing::warn!(role, "role_arn is not used, using the credentials from {}", found.source);
            }
            known.logged.clone_from(&found.source);
        }
        known.credentials = Some(found.clone());
        Ok(found)
    }

    async fn search_credentials(&self) -> Result<SourcedCredentials, Error> {
        if let Some(found) = self.static_credentials() {
            return Ok(found);
        }
        if let Some(refusal) = &self.identity_refusal {
            return Err(permanent_error(format!("the mount has no access key, and {refusal}")));
        }
        let is_profile_named = self.configured_profile().or(self.configured_credentials_file()).is_some();
        if is_profile_named && let Some(found) = self.profile_credentials().await? {
            return Ok(found);
        }
        if let Some(found) = self.web_identity_credentials().await? {
            return Ok(found);
        }
        if is_profile_named {
            return self.role_or_host_credentials().await;
        }
        match self.profile_credentials().await {
            Ok(Some(found)) => Ok(found),
            Ok(None) => self.role_or_host_credentials().await,
            // A default profile may be meant for a person who once worked on this machine.
            Err(error @ Error::Credentials { passes: false, .. }) => {
                let found = self.role_or_host_credentials().await.map_err(|_| error.clone())?;
                tracing::warn!(%error, "the default AWS profile is unusable, using {}", found.source);
                Ok(found)
            }
            Err(error) => Err(error),
        }
    }

    fn configured_role(&self) -> Option<&str> {
        self.options.role_arn.as_deref().filter(|role| !role.is_empty())
    }

    /// Assumes the role of the options as the container or the machine. If that fails, returns their own credentials,
    /// as Vault does.
    async fn role_or_host_credentials(&self) -> Result<SourcedCredentials, Error> {
        let host = self.host_credentials().await?;
        let Some(role) = self.configured_role() else { return Ok(host) };
        let assumed = async {
            let region = self.region().await.unwrap_or_else(|| DEFAULT_REGION.into());
            let sts = self.endpoint(Service::Sts, &region, None).await?;
            self.assume_role_as(host.clone(), &sts, role, self.session_name(), None).await
        };
        match assumed.await {
            Ok(credentials) => {
                Ok(SourcedCredentials { credentials, source: format!("role {role} by {}", host.source) })
            }
            Err(error) => {
                tracing::warn!(role, %error, "could not assume the AWS role, using {}", host.source);
                Ok(host)
            }
        }
    }

    fn session_name(&self) -> &str {
        self.option_or_env(&self.options.role_session_name, "AWS_ROLE_SESSION_NAME").unwrap_or(SESSION_NAME)
    }

    /// Returns the role of the container, or else of the machine.
    async fn host_credentials(&self) -> Result<SourcedCredentials, Error> {
        let container = ["AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "AWS_CONTAINER_CREDENTIALS_FULL_URI"];
        if container.iter().any(|name| self.env_variable(name).is_some()) {
            let source = match self.env.get("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE") {
                Some(file) => format!("the container's role, with the token in {file:?}"),
                None => "the container's role".into(),
            };
            return attach_source(self.container_provider().provide_credentials().await, source);
        }
        const NONE: &str =
            "no AWS credentials in the configuration, the environment, a profile, a web identity or a container";
        if !self.is_imds_enabled() {
            return Err(permanent_error(NONE.into()));
        }
        match self.imds_provider().provide_credentials().await {
            Ok(credentials) => Ok(SourcedCredentials { credentials, source: "the machine's role".into() }),
            Err(error) => Err(Error::Credentials {
                text: format!(
                    "{NONE}, and the machine's metadata service returned none: {} (the machine needs a role, and a \
                     container needs a hop limit of 2)",
                    format_causes(&error)
                ),
                passes: true,
            }),
        }
    }

    /// Returns the keys of the options or of the environment.
    fn static_credentials(&self) -> Option<SourcedCredentials> {
        let (id, secret, token, source) = match &self.options.keys {
            Some(keys) => (
                keys.id.danger_expose_text(),
                keys.secret.danger_expose_text(),
                keys.session_token.as_ref().map(|token| token.danger_expose_text()),
                "the configuration",
            ),
            None => (
                self.env_variable("AWS_ACCESS_KEY_ID")?,
                self.env_variable("AWS_SECRET_ACCESS_KEY")?,
                self.env_variable("AWS_SESSION_TOKEN"),
                "the environment",
            ),
        };
        let token = token.filter(|token| !token.is_empty()).map(str::to_string);
        Some(SourcedCredentials {
            credentials: Credentials::new(id, secret, token, None, source),
            source: source.into(),
        })
    }

    async fn profile_credentials(&self) -> Result<Option<SourcedCredentials>, Error> {
        let (name, files) = (self.profile_name(), self.profile_files());
        let profiles = match (load_with_profile(&files, name).await?, self.configured_profile()) {
            (Some(profiles), _) => profiles,
            (None, None) => return Ok(None),
            // After a typing error, the client must not act with another identity.
            (None, Some(_)) => {
                let file = self.configured_credentials_file().unwrap_or("~/.aws/credentials");
                return Err(permanent_error(format!("there is no AWS profile {name:?}: {file} has no line [{name}]")));
            }
        };
        let provider = ProfileFileCredentialsProvider::builder()
            .configure(&self.sts_provider_config().await)
            .profile_name(name)
            .with_custom_provider("EcsContainer", self.container_provider())
            .with_custom_provider("Ec2InstanceMetadata", self.imds_provider());
        let provider = process::add_profiles(provider, files, &profiles).build();
        match provider.provide_credentials().await {
            // A profile without credentials gives no reason. With a reason it is incomplete, such as a role without its source.
            Err(CredentialsError::CredentialsNotLoaded(_)) if self.configured_profile().is_none() => Ok(None),
            Err(error @ CredentialsError::CredentialsNotLoaded(_)) if error_chain(&error).count() == 1 => Ok(None),
            result => attach_source(result, format!("the AWS profile {name:?}")).map(Some),
        }
    }

    async fn web_identity_credentials(&self) -> Result<Option<SourcedCredentials>, Error> {
        const FILE: &str = "AWS_WEB_IDENTITY_TOKEN_FILE";
        const ROLE: &str = "AWS_ROLE_ARN";
        let file = self.option_or_env(&self.options.web_identity_token_file, FILE);
        let Some((file, role)) = file.zip(self.option_or_env(&self.options.role_arn, ROLE)) else { return Ok(None) };
        let identity = StaticConfiguration {
            web_identity_token_file: file.into(),
            role_arn: role.into(),
            session_name: self.session_name().into(),
        };
        let config = self.sts_provider_config().await;
        let provider =
            WebIdentityTokenCredentialsProvider::builder().configure(&config).static_configuration(identity).build();
        let source = format!("role {role} by the web identity in {file}");
        attach_source(provider.provide_credentials().await, source).map(Some)
    }

    fn container_provider(&self) -> EcsCredentialsProvider {
        EcsCredentialsProvider::builder().configure(&self.direct.to_provider_config()).dns(LocalhostResolver).build()
    }

    fn imds_provider(&self) -> ImdsCredentialsProvider {
        let provider = ImdsCredentialsProvider::builder().configure(&self.direct.to_provider_config());
        provider.imds_client(self.metadata_client()).build()
    }

    /// Returns the settings for providers that call STS or SSO.
    async fn sts_provider_config(&self) -> ProviderConfig {
        let settings = self.settings().await;
        let region = self.region().await.filter(|region| is_valid_header_value(region));
        let region = region.unwrap_or_else(|| DEFAULT_REGION.into());
        // The crates refuse a custom endpoint together with FIPS or dual stack.
        let variant = match self.custom_url(&settings, Service::Sts) {
            Some(_) => EndpointVariant::default(),
            None => choose_variant(&settings, Service::Sts, &region),
        };
        self.transport
            .to_provider_config()
            .with_region(Some(Region::new(region)))
            .with_use_fips(Some(variant.fips))
            .with_use_dual_stack(Some(variant.dual_stack))
    }
}

/// Returns all profiles of the files, if one has this name.
async fn load_with_profile(files: &Builder, name: &str) -> Result<Option<ProfileSet>, Error> {
    let profiles = aws_config::profile::load(&Fs::real(), &Env::real(), &files.clone().build(), None).await;
    let profiles = profiles.map_err(|error| permanent_error(format!("AWS profiles: {}", format_causes(&error))))?;
    Ok(profiles.get_profile(name).is_some().then_some(profiles))
}

fn attach_source(result: Result<Credentials, CredentialsError>, source: String) -> Result<SourcedCredentials, Error> {
    match result {
        Ok(credentials) => Ok(SourcedCredentials { credentials, source }),
        Err(error) => {
            let passes = !error_chain(&error).any(is_permanent_failure);
            Err(Error::Credentials { text: format!("{source}: {}", format_causes(&error)), passes })
        }
    }
}

fn is_permanent_failure(error: &(dyn std::error::Error + 'static)) -> bool {
    use CredentialsError::{CredentialsNotLoaded, InvalidConfiguration, NonRecoverable, SourceExpired};
    // Errors of the network are texts, so an I/O error is that of a file.
    error.is::<std::io::Error>()
        || matches!(
            error.downcast_ref(),
            Some(CredentialsNotLoaded(_) | InvalidConfiguration(_) | NonRecoverable(_) | SourceExpired(_))
        )
}

fn permanent_error(text: String) -> Error {
    Error::Credentials { text, passes: false }
}

/// Returns the causes of an error in one line. `sys/seal-status` shows it without a token, so it lacks the crates'
/// debug output, which contains answers.
fn format_causes(error: &(dyn std::error::Error + 'static)) -> String {
    let mut texts: Vec<String> =
        error_chain(error).filter(|cause| !cause.is::<CredentialsError>()).map(|cause| cause.to_string()).collect();
    texts.dedup();
    texts.join(": ").split_whitespace().collect::<Vec<_>>().join(" ").chars().take(500).collect()
}

/// The container's provider accepts a host without TLS only if its addresses are local. `Runtime` cannot list the
/// addresses of a name, so only `localhost` passes.
#[derive(Debug)]
struct LocalhostResolver;

impl ResolveDns for LocalhostResolver {
    fn resolve_dns<'a>(&'a self, name: &'a str) -> DnsFuture<'a> {
        DnsFuture::ready(match name {
            "localhost" => Ok(vec![Ipv4Addr::LOCALHOST.into()]),
            _ => Err(ResolveDnsError::new("without TLS, the host must be localhost or an IP address")),
        })
    }
}
