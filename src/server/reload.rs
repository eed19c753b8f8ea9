//! Applies a configuration that was read again, after SIGHUP.

use std::collections::BTreeSet;

use super::{Node, audit_override, build};
use holdfast_base::telemetry::dependencies::Part;
use holdfast_base::telemetry::{LogHandle, Metric};
use holdfast_config::Config;
use holdfast_core::AuditSettings;

pub(super) async fn reload(node: &Node, log: &LogHandle, config: Result<Config, String>) {
    tracing::info!("reload triggered");
    log.reopen();
    node.reopen_audit();
    let mut failures = Vec::new();
    // Without a configuration, the listeners read their present files again.
    let (mut listeners, mut watched) = (Vec::new(), BTreeSet::new());
    match config {
        Ok(config) => {
            log.set_level(config.log.level);
            if let Err(error) = node.apply_audit(&config).await {
                tracing::error!(error, "could not reload the audit devices: the old devices stay");
                failures.push("the audit devices");
            }
            node.apply_initialize(&config);
            listeners.extend(config.listeners.iter().map(|listener| build::listener_options(listener, config.ui)));
            watched.clone_from(&config.tls_auto_reload);
            if let Err(error) = node.http.check_same_listeners(&listeners) {
                tracing::error!(%error, "could not reload the listeners: the old ones stay");
                failures.push("the listeners");
            }
            if let Err(error) = node.http.set_headers(&listeners) {
                tracing::error!(%error, "could not reload custom_response_headers: the old headers stay");
                failures.push("custom_response_headers");
            }
            if let Err(error) = node.apply_seals(&config).await {
                tracing::error!(%error, "could not reload the seal stanzas: the old seals stay");
                node.core.node.seals.record_failed_reload();
                failures.push("the seal stanzas");
            }
        }
        Err(error) => {
            tracing::error!(error, "could not reload the configuration: the old one stays");
            node.core.node.seals.record_failed_reload();
            failures.push("the configuration");
        }
    }
    if let Err(error) = node.http.reload_tls(&listeners, &watched).await {
        tracing::error!(%error, "could not reload TLS: the old certificates stay, and the old settings");
        node.core.metrics.report_dependency_failure(Part::TlsFiles, "reload", &error);
        failures.push("the TLS files");
    }
    tracing::info!(failures = failures.len(), "reload finished");
    node.journal.record_reload(failures.is_empty());
    node.core().metrics.set(Metric::ReloadFailed, f64::from(u8::from(!failures.is_empty())));
    // `systemctl reload` only sends a signal, so it succeeds in any case.
    let status = match failures.is_empty() {
        true => String::new(),
        false => format!("could not reload {}: see the log, because a restart may fail", failures.join(" and ")),
    };
    holdfast_base::runtime::real::notify_systemd(sd_notify::NotifyState::Status(&status));
}

impl Node {
    /// Reopens all audit files after a log rotation.
    pub fn reopen_audit(&self) {
        self.core.reopen_audit();
    }

    /// Sets the audit devices of a configuration that was read again.
    async fn apply_audit(&self, config: &Config) -> Result<(), String> {
        if self.runtime.is_rehearsal() {
            return Ok(());
        }
        let stand_in = audit_override::load_device(config, &self.runtime).await;
        self.core.reload_audit(AuditSettings { stand_in, ..build::audit_settings(config) }).await
    }

    /// Sets the `initialize` stanzas of a configuration that was read again. They have no effect on a finished cluster.
    fn apply_initialize(&self, config: &Config) {
        self.self_init.set_stanzas(config);
    }

    /// Sets the seals of a configuration that was read again. The cluster's seal stays as it is.
    ///
    /// # Errors
    /// The error names the stanza. The current seals stay.
    pub async fn apply_seals(&self, config: &Config) -> Result<(), holdfast_config::ConfigError> {
        let configured = super::seals::build(config, &self.runtime, &self.environment).await?;
        if let Some(error) = configured.errors.into_iter().next() {
            return Err(error);
        }
        self.core.node.set_seals(configured.seals);
        Ok(())
    }
}
