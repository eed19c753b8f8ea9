//! Builds the seals from their stanzas.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use zeroize::Zeroizing;

use super::build::Environment;
use holdfast_base::runtime::Runtime;
use holdfast_config::{Config, ConfigError, SealKind, SealStanza};
use holdfast_node::seal::kms::{Kms, KmsError, WrappedKey, create_kms};
use holdfast_node::unseal::auto_unseal::{CheckSchedule, Seal};

pub(super) struct ConfiguredSeals {
    /// The seals with their priorities.
    pub seals: Vec<(u32, Seal)>,
    /// The errors of the seals that fail every call, such as one whose key file is lost. Another seal is usable.
    pub errors: Vec<ConfigError>,
}

/// # Errors
/// The error names the stanza. This does not contact the services.
pub(super) async fn build(
    config: &Config,
    runtime: &Runtime,
    environment: &Environment,
) -> Result<ConfiguredSeals, ConfigError> {
    // A rehearsal needs the KMS too, which only encrypts and decrypts for it.
    let runtime = &runtime.with_open_network();
    let (mut seals, mut errors) = (Vec::new(), Vec::new());
    let (own, enabled) = (config.api_addr.to_string(), config.seals.iter().filter(|stanza| !stanza.disabled).count());
    for stanza in &config.seals {
        let address = stanza.options.text("address").unwrap_or_default();
        if stanza.kind == SealKind::Transit && !stanza.disabled && address.trim_end_matches('/') == own {
            return Err(stanza
                .options
                .option_error("address", "is the address of this server itself, which cannot unseal itself"));
        }
        let kms = match create_kms(stanza, runtime, &environment.0).await {
            Err(error) if !stanza.disabled && errors.len() + 1 < enabled => {
                let text = format!("{error}; send SIGHUP after the repair");
                errors.push(error);
                Some(Arc::new(UnusableKms(KmsError::needs_operator(text))) as Arc<dyn Kms>)
            }
            created => created?,
        };
        let checks = seal_check_schedule(stanza)?;
        let seal = Seal { name: stanza.name.clone(), kind: stanza.kind, disabled: stanza.disabled, kms, checks };
        seals.push((stanza.priority, seal));
    }
    Ok(ConfiguredSeals { seals, errors })
}

/// Returns the interval at which a seal is checked.
fn seal_check_schedule(stanza: &SealStanza) -> Result<CheckSchedule, ConfigError> {
    let (options, usual) = (&stanza.options, CheckSchedule::default());
    let time = |key: &str, usual: Duration| match options.duration(key)? {
        Some(Duration::ZERO) => Err(options.option_error(key, "must be more than 0")),
        given => Ok(given.unwrap_or(usual)),
    };
    let working = time("health_check_interval", usual.working.unwrap_or_default())?;
    Ok(CheckSchedule {
        working: options.flag("health_check_enabled")?.unwrap_or(true).then_some(working),
        failing: time("health_check_interval_unhealthy", usual.failing)?,
        timeout: time("health_check_timeout", usual.timeout)?,
    })
}

/// Keeps the place of a seal, so that its status shows the error, and no change of the seals deletes its copy.
struct UnusableKms(KmsError);

impl Kms for UnusableKms {
    fn key_id(&self) -> String {
        String::new()
    }

    fn wrap<'a>(&'a self, _: &'a [u8], _: &'a str) -> BoxFuture<'a, Result<WrappedKey, KmsError>> {
        Box::pin(std::future::ready(Err(self.0.clone())))
    }

    fn unwrap<'a>(&'a self, _: &'a WrappedKey) -> BoxFuture<'a, Result<Zeroizing<Vec<u8>>, KmsError>> {
        Box::pin(std::future::ready(Err(self.0.clone())))
    }
}
