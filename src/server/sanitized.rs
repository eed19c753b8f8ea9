//! The configuration without secrets, for `sys/config/state/sanitized`. Each visible key is listed here, so that a new
//! key stays hidden until someone decides that it is not secret.

use serde_json::{Map, Value, json};

use holdfast_config::listener::{BindAddress, ClientAuth, Listener, ProxyBehavior};
use holdfast_config::{Config, HostPort, StorageKind};

/// Returns the visible keys of a configuration.
pub(crate) fn to_json(config: &Config) -> Map<String, Value> {
    let seconds = |duration: std::time::Duration| duration.as_secs();
    let shown = json!({
        "api_addr": config.api_addr.to_string(),
        "cache_size": 0,
        "cluster_addr": format!("https://{}", config.cluster_addr),
        "cluster_cipher_suites": "",
        "cluster_name": config.cluster_name.clone().unwrap_or_default(),
        "default_lease_ttl": seconds(config.default_lease_ttl),
        "default_max_request_duration": 0,
        "disable_cache": false,
        "disable_clustering": false,
        "disable_indexing": false,
        "disable_mlock": config.disable_mlock,
        "disable_performance_standby": !config.standby_reads,
        "disable_printable_check": false,
        "disable_sealwrap": true,
        "enable_response_header_hostname": super::node_headers::is_sent(config, super::node_headers::HOSTNAME),
        "enable_response_header_raft_node_id": super::node_headers::is_sent(config, super::node_headers::NODE_ID),
        "enable_ui": config.ui,
        "listeners": config.listeners.iter().map(listener_to_json).collect::<Vec<_>>(),
        "log_format": config.log.format.name(),
        "log_level": config.log.level.name(),
        "max_lease_ttl": seconds(config.max_lease_ttl),
        "pid_file": config.pid_file.as_ref().map(|path| path.display().to_string()).unwrap_or_default(),
        "plugin_directory": config.plugins.directory.as_ref().map(|path| path.display().to_string()).unwrap_or_default(),
        "raw_storage_endpoint": false,
        "seals": seals_to_json(config),
        "storage": {
            "cluster_addr": format!("https://{}", config.cluster_addr),
            "disable_clustering": false,
            "raft": { "max_entry_size": config.storage.max_entry_size.to_string() },
            "redirect_addr": config.api_addr.to_string(),
            "type": match config.storage.kind {
                StorageKind::Raft => "raft",
                StorageKind::File => "file",
                StorageKind::Inmem => "inmem",
            },
        },
        "telemetry": {
            "add_lease_metrics_namespace_labels": config.telemetry.add_lease_metrics_namespace_labels,
            "disable_hostname": config.telemetry.disable_hostname,
            "dogstatsd_addr": format_address(&config.telemetry.dogstatsd_addr),
            "dogstatsd_tags": config.telemetry.dogstatsd_tags,
            "enable_hostname_label": config.telemetry.enable_hostname_label,
            "lease_metrics_epsilon": nanoseconds(config.telemetry.lease_metrics_epsilon.unwrap_or_default()),
            "maximum_gauge_cardinality": config.telemetry.maximum_gauge_cardinality,
            "metrics_prefix": config.telemetry.metrics_prefix.clone().unwrap_or_default(),
            "num_lease_metrics_buckets": config.telemetry.num_lease_metrics_buckets,
            "prometheus_retention_time": nanoseconds(config.telemetry.prometheus_retention_time),
            "statsd_address": format_address(&config.telemetry.statsd_address),
            "statsite_address": format_address(&config.telemetry.statsite_address),
            "usage_gauge_period": nanoseconds(config.telemetry.usage_gauge_period.unwrap_or_default()),
        },
    });
    match shown {
        Value::Object(shown) => shown,
        _ => Map::new(),
    }
}

/// Returns all seals without their options, which may be secrets.
fn seals_to_json(config: &Config) -> Vec<Value> {
    match config.seals.as_slice() {
        [] => vec![json!({ "disabled": false, "type": "shamir" })],
        seals => seals
            .iter()
            .map(|seal| {
                json!({ "disabled": seal.disabled, "name": seal.name, "priority": seal.priority, "type": seal.kind.name() })
            })
            .collect(),
    }
}

fn format_address(address: &Option<HostPort>) -> String {
    address.as_ref().map(ToString::to_string).unwrap_or_default()
}

/// Returns a duration in the form of Go's JSON.
fn nanoseconds(duration: std::time::Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

fn listener_to_json(listener: &Listener) -> Value {
    let mut config = Map::new();
    let kind = match &listener.bind {
        BindAddress::Tcp { address, cluster_address } => {
            config.insert("address".into(), address.to_string().into());
            config.insert("cluster_address".into(), cluster_address.to_string().into());
            "tcp"
        }
        BindAddress::Unix(file) => {
            config.insert("address".into(), file.path.display().to_string().into());
            "unix"
        }
    };
    match &listener.tls {
        None => drop(config.insert("tls_disable".into(), true.into())),
        Some(tls) => {
            config.insert("tls_cert_file".into(), tls.cert_file.display().to_string().into());
            config.insert("tls_key_file".into(), tls.key_file.display().to_string().into());
            if let ClientAuth::Optional(Some(ca)) | ClientAuth::Required(ca) = &tls.client_auth {
                let required = matches!(tls.client_auth, ClientAuth::Required(_));
                config.insert("tls_client_ca_file".into(), ca.display().to_string().into());
                config.insert("tls_require_and_verify_client_cert".into(), required.into());
            }
        }
    }
    if let Some(proxy) = &listener.proxy_protocol {
        let behavior = match proxy.behavior {
            ProxyBehavior::UseAlways => "use_always",
            ProxyBehavior::AllowAuthorized => "allow_authorized",
            ProxyBehavior::DenyUnauthorized => "deny_unauthorized",
        };
        config.insert("proxy_protocol_behavior".into(), behavior.into());
    }
    json!({ "type": kind, "config": config })
}
