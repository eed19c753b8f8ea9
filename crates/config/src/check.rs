//! Checks rules between several keys.

use crate::section::Section;
use crate::storage::StorageKind;
use crate::{BindAddress, Config, ConfigError, HostPort, ServedPaths};

/// Refuses contradictions and adds warnings.
pub(crate) fn check(config: &mut Config) -> Result<(), ConfigError> {
    check_sockets(config)?;
    check_advertised_address(config)?;
    check_node_id(config)
}

/// Refuses TTLs that contradict each other; the error names the line.
pub(crate) fn check_lease_ttls(top: &Section<'_>, config: &Config) -> Result<(), ConfigError> {
    if config.default_lease_ttl > config.max_lease_ttl {
        return Err(match top.get("default_lease_ttl") {
            Some(_) => top.key_error("default_lease_ttl", "is longer than max_lease_ttl"),
            None => {
                top.key_error("max_lease_ttl", "is shorter than default_lease_ttl, which is 768h if it is left out")
            }
        });
    }
    Ok(())
}

fn check_sockets(config: &Config) -> Result<(), ConfigError> {
    let mut seen = Vec::new();
    let is_raft = config.storage.kind == StorageKind::Raft;
    for listener in &config.listeners {
        if let BindAddress::Tcp { address, cluster_address } = &listener.bind {
            let has_cluster_port = is_raft && listener.serves != ServedPaths::OnlyMetrics;
            for one in std::iter::once(address).chain(has_cluster_port.then_some(cluster_address)) {
                if seen.contains(&one) && one.port != 0 {
                    return refuse_config(&format!("two listeners use the address {one}"));
                }
                seen.push(one);
            }
        }
    }
    if is_raft && config.cluster_listen_addresses().is_empty() {
        return refuse_config("storage \"raft\" needs a listener \"tcp\": the cluster port belongs to it");
    }
    Ok(())
}

/// Checks that other nodes can use this node's address. If not, they could not replicate: the cluster would form and
/// then fail, so the start is refused.
fn check_advertised_address(config: &mut Config) -> Result<(), ConfigError> {
    let is_alone = config.storage.kind != StorageKind::Raft || !config.storage.has_join_targets();
    for (key, variable, address) in [
        ("cluster_addr", "VAULT_CLUSTER_ADDR", &mut config.cluster_addr),
        ("api_addr", "VAULT_API_ADDR", &mut config.api_addr.at),
    ] {
        if !address.is_unspecified() {
            continue;
        }
        let message =
            format!("{key} {address} is not an address that other machines can use: set {key} (or {variable})");
        if !is_alone {
            return refuse_config(&message);
        }
        // A single node needs the address only for redirects.
        *address = crate::reachable_address(address);
        config.warnings.push(format!("{message}; until then it is {address}"));
    }
    let cluster = &config.cluster_addr;
    if config.storage.kind != StorageKind::Raft {
        return Ok(());
    }
    let listen = config.cluster_listen_addresses();
    if !cluster.is_loopback() && listen.iter().all(HostPort::is_loopback) {
        let warning = format!(
            "cluster_addr is {cluster}, but the cluster port listens at {} only: other machines reach it through a proxy or not \
             at all (see cluster_address of the listener)",
            listen.iter().map(ToString::to_string).collect::<Vec<_>>().join(" and ")
        );
        config.warnings.push(warning);
    }
    let remote =
        config.storage.retry_join.iter().map(|join| &join.leader_api_addr).find(|target| !target.at.is_loopback());
    let only_searches = config.storage.retry_join.is_empty() && !config.storage.auto_join.is_empty();
    match remote {
        Some(target) if cluster.is_loopback() => refuse_config(&format!(
            "cluster_addr {cluster} is a loopback address, but retry_join names {target}: set cluster_addr (or \
             VAULT_CLUSTER_ADDR) to an address that the other nodes can reach"
        )),
        Some(target) if config.api_addr.at.is_loopback() => {
            let warning = format!(
                "api_addr {} is a loopback address, but retry_join names {target}: redirected clients will not find this node",
                config.api_addr
            );
            config.warnings.push(warning);
            Ok(())
        }
        // A node that listens only at loopback addresses searches for nodes on its own machine.
        None if cluster.is_loopback() && only_searches && !listen.iter().all(HostPort::is_loopback) => {
            refuse_config(&format!(
                "cluster_addr {cluster} is not an address that other machines can use, but auto_join searches for them: \
                 set cluster_addr (or VAULT_CLUSTER_ADDR)"
            ))
        }
        // The packaged configuration is such a single node, which is closed to other machines on purpose.
        None if is_alone && listen.iter().all(HostPort::is_loopback) => Ok(()),
        None if cluster.is_loopback() => {
            let warning = format!("cluster_addr {cluster} is a loopback address: nodes on other machines cannot join");
            config.warnings.push(warning);
            Ok(())
        }
        _ => Ok(()),
    }
}

fn check_node_id(config: &Config) -> Result<(), ConfigError> {
    match config.storage.node_id.as_deref() {
        Some(id) if id.len() > 128 || id.chars().any(|c| c.is_control() || c.is_whitespace()) => {
            refuse_config(&format!("node_id {id:?} must not be longer than 128 bytes or contain white space"))
        }
        _ => Ok(()),
    }
}

fn refuse_config(message: &str) -> Result<(), ConfigError> {
    Err(ConfigError::Whole(message.to_string()))
}
