//! The client, and its settings from the environment and the profile.
//!
//! `aws-config` reads the variables and files of the process without `Runtime`. A client that has keys, a region and a
//! custom endpoint, and no home directory, never calls it, so a simulation with these three can be repeated. Nor does a
//! client in a sandbox that may not use the server's identity.

mod ca_bundle;
mod calls;
mod credentials;
mod endpoints;
mod process;
mod query;
mod sign;
mod transport;

use std::collections::BTreeMap;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use aws_config::imds::region::ImdsRegionProvider;
use aws_config::meta::region::ProvideRegion;
use aws_config::profile::ProfileFileRegionProvider;
use aws_config::{BehaviorVersion, Region, SdkConfig};
use aws_runtime::env_config::file::{Builder, EnvConfigFileKind, EnvConfigFiles};

pub use endpoints::sts_hosts;

use super::{DEFAULT_REGION, Error, Options};
use crate::{Http, HttpOptions};
use ca_bundle::{BundleSource, CaBundle};
use credentials::SourcedCredentials;
use holdfast_base::runtime::Runtime;
use holdfast_base::sync::Mutex;
use transport::Transport;

/// Acts at AWS with one identity.
pub struct Client {
    transport: Transport,
    /// Uses no proxy, because only the machine itself can reach its metadata service.
    direct: Transport,
    env: Arc<BTreeMap<String, String>>,
    options: Options,
    /// The reason why this client may not use the settings and credentials of the process.
    identity_refusal: Option<String>,
    cache: Mutex<LookupCache>,
}

/// The results of earlier searches.
#[derive(Default)]
struct LookupCache {
    region: Option<Option<String>>,
    settings: Option<Arc<SdkConfig>>,
    credentials: Option<SourcedCredentials>,
    /// The source of the credentials in the last log line.
    logged: String,
}

/// Deadline of a request to a metadata service, which answers at once or does not exist.
const METADATA_DEADLINE: Duration = Duration::from_secs(3);

/// A newer version changes defaults of the crates, so it is chosen by hand.
fn behavior_version() -> BehaviorVersion {
    BehaviorVersion::v2026_12_14()
}

/// Checks that this build supports AWS.
///
/// # Errors
/// In a build without the feature `aws`.
pub fn check_supported() -> Result<(), Error> {
    Ok(())
}

impl Client {
    /// Creates a client. Sends no request and reads no file yet.
    ///
    /// # Errors
    /// In a build without the feature `aws`.
    pub fn new(
        runtime: &Runtime,
        http: Http,
        env: &Arc<BTreeMap<String, String>>,
        options: Options,
    ) -> Result<Client, Error> {
        let direct = Http::new(
            runtime.for_server_identity(),
            HttpOptions { deadline: METADATA_DEADLINE, ..HttpOptions::default() },
        );
        let mut client = Client {
            transport: Transport::new(http, runtime.clock.clone()),
            direct: Transport::new(direct, runtime.clock.clone()),
            identity_refusal: runtime.check_server_identity().err().map(|error| error.to_string()),
            env: Arc::clone(env),
            options,
            cache: Mutex::default(),
        };
        client.transport.bundle =
            client.bundle_source().map(|source| Arc::new(CaBundle::new(source, runtime.disk.clone())));
        Ok(client)
    }

    /// Returns the client for requests that [`Client::sign`] has signed. It trusts the CAs of `AWS_CA_BUNDLE` or of the
    /// profile's `ca_bundle`, if one is set.
    pub async fn http(&self) -> Http {
        self.transport.http().await
    }

    fn bundle_source(&self) -> Option<BundleSource> {
        if self.identity_refusal.is_some() {
            return None;
        }
        if let Some(file) = self.env_variable("AWS_CA_BUNDLE") {
            return Some(BundleSource::File(file.into()));
        }
        let place =
            self.env_variable("HOME").or(self.env_variable("AWS_CONFIG_FILE")).or(self.configured_credentials_file());
        place.map(|_| BundleSource::Profile { files: self.profile_files().build(), name: self.profile_name().into() })
    }

    /// Returns the region of the options, else of the environment, else of the profile, else of the machine.
    pub async fn region(&self) -> Option<String> {
        let named =
            self.option_or_env(&self.options.region, "AWS_REGION").or_else(|| self.env_variable("AWS_DEFAULT_REGION"));
        if named.is_some() || self.identity_refusal.is_some() {
            return named.map(String::from);
        }
        let known = self.lock_cache().region.clone();
        if let Some(region) = known {
            return region;
        }
        let profile = ProfileFileRegionProvider::builder().configure(&self.transport.to_provider_config());
        let profile = profile.profile_name(self.profile_name()).profile_files(self.profile_files().build()).build();
        let mut found = ProvideRegion::region(&profile).await;
        if found.is_none() && self.is_imds_enabled() {
            let machine = ImdsRegionProvider::builder().imds_client(self.metadata_client()).build();
            found = ProvideRegion::region(&machine).await;
        }
        let found = found.map(|region| region.as_ref().trim().to_string()).filter(|region| !region.is_empty());
        self.lock_cache().region = Some(found.clone());
        found
    }

    /// Drops the credentials and settings that were found, so that the next call searches again.
    pub fn clear_cache(&self) {
        let mut known = self.lock_cache();
        *known = LookupCache { logged: std::mem::take(&mut known.logged), ..LookupCache::default() };
    }

    /// Returns the settings of environment and profile: FIPS, dual stack and custom endpoints.
    async fn settings(&self) -> Arc<SdkConfig> {
        if self.identity_refusal.is_some() {
            return Arc::new(SdkConfig::builder().build());
        }
        let known = self.lock_cache().settings.clone();
        if let Some(settings) = known {
            return settings;
        }
        let loader = aws_config::defaults(behavior_version())
            .http_client(self.transport.clone())
            .time_source(self.transport.clone())
            .sleep_impl(self.transport.clone())
            .profile_name(self.profile_name())
            .profile_files(self.profile_files().build())
            // Without these two, the loader would start searches of its own.
            .region(Region::from_static(DEFAULT_REGION))
            .no_credentials();
        let settings = Arc::new(Box::pin(loader.load()).await);
        self.lock_cache().settings = Some(Arc::clone(&settings));
        settings
    }

    fn lock_cache(&self) -> MutexGuard<'_, LookupCache> {
        self.cache.lock()
    }

    /// An empty variable counts as missing, because templates of deployments leave such variables behind.
    fn env_variable(&self, name: &str) -> Option<&str> {
        self.env.get(name).map(String::as_str).filter(|text| !text.is_empty())
    }

    fn option_or_env<'a>(&'a self, option: &'a Option<String>, variable: &str) -> Option<&'a str> {
        option.as_deref().filter(|text| !text.is_empty()).or_else(|| self.env_variable(variable))
    }

    fn metadata_client(&self) -> aws_config::imds::Client {
        aws_config::imds::Client::builder().configure(&self.direct.to_provider_config()).max_attempts(1).build()
    }

    fn is_imds_enabled(&self) -> bool {
        !self.env_variable("AWS_EC2_METADATA_DISABLED").is_some_and(|text| text.eq_ignore_ascii_case("true"))
    }

    fn configured_profile(&self) -> Option<&str> {
        self.option_or_env(&self.options.profile, "AWS_PROFILE")
    }

    fn profile_name(&self) -> &str {
        self.configured_profile().unwrap_or("default")
    }

    fn configured_credentials_file(&self) -> Option<&str> {
        self.option_or_env(&self.options.credentials_file, FILE_VARIABLE)
    }

    /// A file that the options name must exist. AWS's tools accept a missing file in the variable.
    fn profile_files(&self) -> Builder {
        let files = EnvConfigFiles::builder().include_default_config_file(true);
        match self.configured_credentials_file().filter(|file| Some(*file) != self.env_variable(FILE_VARIABLE)) {
            Some(file) => files.with_file(EnvConfigFileKind::Credentials, file),
            None => files.include_default_credentials_file(true),
        }
    }
}

const FILE_VARIABLE: &str = "AWS_SHARED_CREDENTIALS_FILE";

/// Returns an error and its causes, the outermost first.
fn error_chain<'a>(
    error: &'a (dyn std::error::Error + 'static),
) -> impl Iterator<Item = &'a (dyn std::error::Error + 'static)> {
    std::iter::successors(Some(error), |error| error.source())
}

/// The crates panic on a header with other characters.
fn is_valid_header_value(text: &str) -> bool {
    text.bytes().all(|byte| byte == b' ' || byte.is_ascii_graphic())
}

#[cfg(test)]
mod tests;
