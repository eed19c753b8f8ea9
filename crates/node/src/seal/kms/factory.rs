//! Creates seals from the stanzas of the configuration.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use super::pkcs11::{Hsm, HsmOptions};
use super::retry::Retrying;
use super::{
    AwsKms, AwsOptions, AzureKeyVault, AzureOptions, GoogleKms, GoogleOptions, Kms, KmsError, SecretSetting,
    StaticKeys, Transit, TransitOptions,
};
use holdfast_base::runtime::Runtime;
use holdfast_base::secret::Secret;
use holdfast_config::{ConfigError, SealKind, SealStanza};
use holdfast_outbound::aws::{self, Keys};
use holdfast_outbound::{Http, HttpOptions, Proxies, TlsFiles};

/// Deadline of one call. A service that takes longer counts as unreachable.
const DEADLINE: Duration = Duration::from_secs(15);

/// Creates the seal of a stanza, or returns `None` for shares. Sends no request yet.
///
/// # Errors
/// If a setting is missing or wrong.
pub async fn create_kms(
    stanza: &SealStanza,
    runtime: &Runtime,
    env: &Arc<BTreeMap<String, String>>,
) -> Result<Option<Arc<dyn Kms>>, ConfigError> {
    let options = &stanza.options;
    let text = |key: &str| options.text(key).map(str::to_string);
    let secret = |key: &str| options.text(key).map(|value| SecretSetting::read(value, env)).transpose();
    let fault = |error: KmsError| options.stanza_error(&error.text);
    let http = |tls: TlsFiles| {
        let proxies = Proxies::from_env(|name| env.get(name).cloned());
        Http::new(runtime.clone(), HttpOptions { tls, proxies, deadline: DEADLINE, ..HttpOptions::default() })
    };
    let direct = || holdfast_outbound::cloud::metadata_client(runtime);
    let (runtime, env) = (runtime.clone(), Arc::clone(env));
    Ok(Some(match stanza.kind {
        SealKind::Shamir => return Ok(None),
        SealKind::Static => {
            let read = async |key: &str| match secret(key).map_err(fault)? {
                Some(setting) => setting.get(&runtime.disk).await.map(Some).map_err(fault),
                None => Ok::<_, ConfigError>(None),
            };
            let key = read("current_key").await?.ok_or_else(|| options.stanza_error("\"current_key\" is missing"))?;
            let current = (options.required("current_key_id")?.to_string(), &key);
            let previous: Option<Secret> = read("previous_key").await?;
            let previous = match &previous {
                Some(key) => Some((options.required("previous_key_id")?.to_string(), key)),
                None => None,
            };
            Arc::new(StaticKeys::new(current, previous, runtime.entropy.clone()).map_err(fault)?)
        }
        SealKind::Pkcs11 => Arc::new(Retrying(Hsm::new(runtime, HsmOptions::read(options, &env)?, DEADLINE))),
        SealKind::Transit => {
            let path = |key: &str| text(key).map(|path| PathBuf::from(path.trim_start_matches("file://")));
            let tls = TlsFiles {
                ca_cert: path("tls_ca_cert"),
                ca_path: path("tls_ca_path"),
                client_cert: path("tls_client_cert"),
                client_key: path("tls_client_key"),
                server_name: text("tls_server_name"),
                skip_verify: options.flag("tls_skip_verify")?.unwrap_or(false),
                ..TlsFiles::default()
            };
            let own = TransitOptions {
                address: options.required("address")?.to_string(),
                token: secret("token").map_err(fault)?,
                mount_path: options.required("mount_path")?.to_string(),
                key_name: options.required("key_name")?.to_string(),
                namespace: text("namespace"),
                renews: !options.flag("disable_renewal")?.unwrap_or(false),
            };
            Arc::new(Retrying(Transit::new(runtime, http(tls), own)))
        }
        SealKind::AwsKms => {
            let read = async |key: &str| match secret(key).map_err(fault)? {
                Some(setting) => setting.get(&runtime.disk).await.map(Some).map_err(fault),
                None => Ok::<_, ConfigError>(None),
            };
            let keys =
                Keys::from_settings(read("access_key").await?, read("secret_key").await?, read("session_token").await?);
            let access = aws::Options {
                region: text("region"),
                keys: keys.map_err(|error| fault(error.into()))?,
                credentials_file: text("shared_creds_filename"),
                profile: text("shared_creds_profile"),
                role_arn: text("role_arn"),
                role_session_name: text("role_session_name"),
                web_identity_token_file: text("web_identity_token_file"),
            };
            let kms_key_id = options.required("kms_key_id")?.to_string();
            let own = AwsOptions { kms_key_id, endpoint: text("endpoint"), access };
            Arc::new(Retrying(AwsKms::new(&runtime, http(TlsFiles::default()), own, &env).map_err(fault)?))
        }
        SealKind::AzureKeyVault => {
            let own = AzureOptions {
                tenant_id: text("tenant_id"),
                client_id: text("client_id"),
                client_secret: secret("client_secret").map_err(fault)?,
                environment: text("environment"),
                vault_name: options.required("vault_name")?.to_string(),
                key_name: options.required("key_name")?.to_string(),
                resource: text("resource"),
            };
            Arc::new(Retrying(
                AzureKeyVault::new(runtime, http(TlsFiles::default()), direct(), own, env).map_err(fault)?,
            ))
        }
        SealKind::GcpCkms => {
            let own = GoogleOptions {
                credentials: text("credentials"),
                project: options.required("project")?.to_string(),
                region: options.required("region")?.to_string(),
                key_ring: options.required("key_ring")?.to_string(),
                crypto_key: options.required("crypto_key")?.to_string(),
                endpoint: env.get("GOOGLE_KMS_ENDPOINT").cloned(),
            };
            Arc::new(Retrying(GoogleKms::new(runtime, http(TlsFiles::default()), direct(), own, env)))
        }
    }))
}
