//! The methods of a node that take the released configuration.

use holdfast_base::runtime::Runtime;
use holdfast_base::telemetry::Metrics;
use holdfast_config::ConfigError;
use holdfast_config::compat::Config;
use holdfast_http::{ListenError, Server};

use crate::server::{Node, ServerError, Tuning};

impl Node {
    /// Starts a node: Raft first, then the core, and the listeners last.
    pub async fn start(config: Config, runtime: Runtime, tuning: Tuning) -> Result<Node, ServerError> {
        Node::launch(config.into(), runtime, tuning).await
    }

    /// Starts a node with existing metrics.
    pub async fn start_with(
        config: Config,
        runtime: Runtime,
        tuning: Tuning,
        metrics: Metrics,
    ) -> Result<Node, ServerError> {
        Node::start_boxed(config.into(), runtime, tuning, metrics, Server::accept, || {}).await
    }

    /// Sets the custom headers of a configuration that was read again.
    ///
    /// # Errors
    /// The error names the listener and the header.
    pub fn set_headers(&self, config: &Config) -> Result<(), ListenError> {
        self.apply_headers(&config.clone().into())
    }

    /// Sets the audit devices of a configuration that was read again.
    pub async fn reload_audit(&self, config: &Config) {
        self.apply_audit(&config.clone().into()).await;
    }

    /// Sets the `initialize` stanzas of a configuration that was read again. They have no effect on a finished cluster.
    pub fn set_initialize(&self, config: &Config) {
        self.apply_initialize(&config.clone().into());
    }

    /// Sets the seals of a configuration that was read again. The active node then changes the cluster's seals.
    ///
    /// # Errors
    /// The error names the stanza. The current seals stay.
    pub async fn set_seals(&self, config: &Config) -> Result<(), ConfigError> {
        self.apply_seals(&config.clone().into()).await
    }
}
