//! Reports the seals in `sys/seal-status` and `sys/seal-backend-status`.

use std::time::Duration;

use serde_json::{Value, json};

use super::checks::{CopyState, SealCheck, current_checks};
use super::{Migration, Seal, lock};
use crate::Node;
use crate::seal::auto::{AutoSeal, SealKeyCopy};
use crate::unseal::{add_warning, response_without_envelope};
use holdfast_backend::logical::{Response, Result};
use holdfast_base::limits;
use holdfast_base::records::plain::SealConfig;
use holdfast_config::SealKind;

/// Time that the status waits for a running check, so that the rotation of logs does not look like a fault.
const CHECK_WAIT: Duration = Duration::from_secs(2);

const NOT_APPLIED: &str = "a seal stanza of this node has no copy of the cluster's key: keep the present seal until \
    `operator change-seal` has succeeded";

impl Node {
    /// Returns fields of `sys/seal-status`: the type of the seal, and whether a migration is prepared.
    pub(crate) fn seal_status_fields(&self, config: Option<&SealConfig>) -> Result<(String, bool)> {
        let migration = config.map(|config| self.seals.migration(config)).transpose()?.flatten();
        // As in Vault, a sealed node names the KMS for which it expects the shares.
        let expects_kms = migration == Some(Migration::ToAuto) && self.cached_secrets().is_none();
        let kind = match config.filter(|_| !expects_kms) {
            Some(config) => config.kind.as_str(),
            None => self.seals.enabled().first().map_or(SealKind::Shamir, |seal| seal.kind).name(),
        };
        Ok((kind.to_string(), migration.is_some()))
    }

    /// Adds to `sys/seal-status` why a node with a KMS is sealed, and a warning about stanzas without effect.
    pub(crate) fn add_seal_warnings(&self, status: &mut Value, config: Option<&SealConfig>) {
        if let Some(waits) = &*lock(&self.seals.sealed_reason) {
            status["unseal_error"] = json!(waits.error.text);
            status["unseal_remedy"] = json!(waits.error.remedy.name());
            if let Some(next) = waits.next {
                status["unseal_next_try"] = json!(next.rfc3339());
            }
            // Other clients do not know these fields, but print warnings.
            add_warning(status, &format!("this node {waits}"));
        }
        let checks = config.and_then(|config| current_checks(self, config)).unwrap_or_default();
        if checks.iter().any(|(seal, check)| !seal.disabled && check.copy == CopyState::Missing) {
            add_warning(status, NOT_APPLIED);
        }
    }

    /// Serves `sys/seal-backend-status`. A flag is true only if this node has verified it for its present files.
    pub async fn seal_backend_status(&self) -> Result<Response> {
        let config = self.seal_config().await?;
        let auto = config.as_ref().map(AutoSeal::from_config).transpose()?.flatten();
        let (seals, reload) = (self.seals.all_seals(), self.seals.require_current());
        let checks = match &config {
            _ if seals.is_empty() => Some(Vec::new()),
            Some(config) => self.wait_for_checks(config).await,
            None => None,
        };
        let is_verified = checks.is_some() && reload.is_ok() && self.cached_secrets().is_some();
        let unchecked = || seals.iter().map(|seal| (seal.clone(), SealCheck::default())).collect();
        let (checks, failures) = (checks.unwrap_or_else(unchecked), lock(&self.seals.failures).clone());
        let own_copy = |seal: &Seal| seal.own_copy(auto.as_ref()?);
        let mut backends = Vec::new();
        for (seal, check) in &checks {
            let mut backend = json!({
                "name": seal.name,
                "type": seal.kind.name(),
                "configured": true,
                "disabled": seal.disabled,
                "healthy": is_verified && check.failure.is_none(),
                "wrapped": check.copy == CopyState::Opens,
                "key_id": own_copy(seal).map_or("", |copy| copy.key_id.as_str()),
            });
            if let Some((since, _)) = failures.get(&seal.name) {
                backend["unhealthy_since"] = json!(since.rfc3339());
            }
            backends.push(backend);
        }
        let has_stanza = |copy: &&SealKeyCopy| seals.iter().any(|seal| own_copy(seal) == Some(*copy));
        let without_stanza = auto.iter().flat_map(|auto| &auto.copies).filter(|copy| !has_stanza(copy));
        backends.extend(without_stanza.map(|copy| {
            json!({
                "name": copy.name, "type": copy.kind, "configured": false, "disabled": false, "healthy": false,
                "wrapped": false, "key_id": copy.key_id,
            })
        }));
        let are_wrapped = checks.iter().all(|(seal, check)| seal.disabled || check.copy == CopyState::Opens);
        let mut status = json!({
            "healthy": is_verified && super::checks::are_healthy(&checks, auto.is_some()),
            "fully_wrapped": is_verified && are_wrapped && backends.len() == checks.len(),
            "backends": backends,
        });
        if let Some(since) = failures.values().map(|(since, _)| *since).min() {
            status["unhealthy_since"] = json!(since.rfc3339());
        }
        if let Err(error) = reload {
            add_warning(&mut status, &error.text);
        }
        Ok(response_without_envelope(status))
    }

    async fn wait_for_checks(&self, config: &SealConfig) -> Option<Vec<(Seal, SealCheck)>> {
        let end = tokio::time::Instant::now() + CHECK_WAIT;
        loop {
            let checks = current_checks(self, config);
            if checks.is_some() || self.cached_secrets().is_none() || tokio::time::Instant::now() >= end {
                return checks;
            }
            tokio::time::sleep(limits::ACTIVE_POLL).await;
        }
    }
}
