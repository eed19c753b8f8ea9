//! Response headers that show which node behind a load balancer has received a request.

use holdfast_config::Config;
use holdfast_config::listener::StatusPattern;

pub(super) const HOSTNAME: &str = "X-Vault-Hostname";
pub(super) const NODE_ID: &str = "X-Vault-Raft-Node-ID";

/// Adds the enabled headers to all listeners.
pub(super) fn add(config: &mut Config) {
    let hostname = config.hostname_header.then(holdfast_base::runtime::real::host_name);
    let node_id = config.storage.node_id.clone().filter(|_| config.node_id_header);
    for (name, value) in [(HOSTNAME, hostname), (NODE_ID, node_id)] {
        let Some(value) = value else { continue };
        for listener in &mut config.listeners {
            listener.response_headers.push((StatusPattern::Any, name.into(), value.clone()));
        }
    }
}

pub(super) fn is_sent(config: &Config, header: &str) -> bool {
    config.listeners.iter().flat_map(|listener| &listener.response_headers).any(|(_, name, _)| name == header)
}
