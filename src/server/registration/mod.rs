//! `service_registration`: publishes the node's role, so that clients can find the active node. Only a task of its own
//! talks to the registry, so no request waits for it.

pub(super) mod consul;
mod kubernetes;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::task::JoinHandle;

use holdfast_config::Config;
use holdfast_core::Core;

/// Interval at which the role is checked.
const ROLE_POLL: Duration = Duration::from_millis(500);

/// Deadline for a request to the registry.
const DEADLINE: Duration = Duration::from_secs(5);

/// A shorter deadline while the node stops.
const LEAVE: Duration = Duration::from_secs(2);

pub(super) struct Registration {
    registry: Registry,
    task: JoinHandle<()>,
}

enum Registry {
    Kubernetes(Arc<kubernetes::Pod>),
    Consul(Arc<consul::Service>),
}

impl Registration {
    /// Returns `None` if the configuration names no registry, or if something is missing, which is logged.
    pub(super) async fn start(
        config: &Config,
        core: &Core,
        environment: &BTreeMap<String, String>,
        is_draining: &Arc<AtomicBool>,
    ) -> Option<Registration> {
        let Some(settings) = &config.consul else {
            let pod = Arc::new(kubernetes::find_pod(config, &core.runtime, environment).await?);
            let task = tokio::spawn(Arc::clone(&pod).keep_labels_current(core.clone()));
            return Some(Registration { registry: Registry::Kubernetes(pod), task });
        };
        let service = Arc::new(consul::Service::new(settings, &config.api_addr.at, &core.runtime));
        let (core, metrics, is_draining) = (core.clone(), core.metrics.clone(), Arc::clone(is_draining));
        let status = move || consul::Status::new(&core.node.health(), is_draining.load(Ordering::Relaxed));
        let task = tokio::spawn(Arc::clone(&service).keep_current(metrics, status));
        Some(Registration { registry: Registry::Consul(service), task })
    }

    /// Tells the registry that this node serves no more requests.
    pub(super) async fn leave(self) {
        self.task.abort();
        match self.registry {
            Registry::Kubernetes(pod) => pod.mark_inactive().await,
            Registry::Consul(service) => service.deregister().await,
        }
    }
}
