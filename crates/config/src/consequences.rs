//! Keys without an effect whose users get something else than from Vault or OpenBao. Most other keys without an effect
//! only tune the inside of those servers.

use crate::section::Section;
use holdfast_base::hcl::Value;

/// Keys of one stanza, and what happens instead.
pub(crate) type Table = &'static [(&'static [&'static str], &'static str)];

pub(crate) const TOP_LEVEL: Table = &[
    (&["adaptive_overload_protection", "request_limiter"], "only this server's own limits and quotas refuse requests"),
    (&["allow_unauthenticated_workflows"], "workflows are not served"),
    (&["cloud"], "the cluster is not linked to HashiCorp's cloud"),
    (&["cluster_cipher_suites"], "the cluster port uses its own cipher suites"),
    (&["disable_clustering"], "standbys forward requests to the active node, and do not redirect the client"),
    (&["disable_printable_check"], "a path with characters that are not printable is refused"),
    (&["enable_ui"], "only ui = true serves the console"),
    (&["entropy"], "all keys come from the random numbers of the operating system, not from the seal"),
    (&["experiments", "feature_flags"], "experimental features are not served"),
    (&["ha_storage"], "only nodes with storage \"raft\" form a cluster, and only service_registration registers them"),
    (&["introspection_endpoint"], "sys/internal/inspect is not served"),
    (&["kms_library"], "managed keys are not served"),
    (&["observations", "reporting"], "no such records are written or sent"),
    (
        &["plugin_file_permissions", "plugin_file_uid"],
        "only the registered SHA-256 decides whether a plugin's file may run",
    ),
    (&["plugins", "plugin_auto_download", "plugin_oci_auth"], "plugins are not downloaded"),
    (&["raw_storage_endpoint"], "sys/raw is not served"),
    (&["remove_irrevocable_lease_after"], "a lease that cannot be revoked stays until an operator removes it"),
    (&["replication"], "performance replication is not served, and only the API sets up a second site"),
    (&["sentinel"], "Sentinel policies are not enforced"),
    (&["unsafe_relative_paths"], "a path with . or .. is refused"),
];

pub(crate) const LISTENER: Table = &[
    (&["cors_enabled"], "only sys/config/cors allows requests from other origins"),
    (&["http_write_timeout"], "max_request_duration limits the time of a request"),
    (
        &[
            "max_json_array_element_count",
            "max_json_depth",
            "max_json_object_entry_count",
            "max_json_string_value_length",
            "max_request_json_memory",
            "max_request_json_strings",
        ],
        "the server's own limits for JSON apply",
    ),
    (&["tls_acme_ca_directory", "tls_acme_domains"], "the listener uses only the certificate in tls_cert_file"),
    (&["tls_key_exchange_preferences"], "the listener accepts its own key exchanges"),
];

pub(crate) const RAFT: Table = &[
    (&["autopilot_redundancy_zone"], "autopilot knows no zones, so it replaces no voter by a node of the same zone"),
    (&["autopilot_upgrade_version"], "autopilot does not move the votes to upgraded nodes"),
];

pub(crate) const TELEMETRY: Table = &[
    (&["add_mount_point_rollback_metrics"], "there are no metrics of rollbacks for each mount"),
    (&["circonus_api_token", "circonus_submission_url"], "no metrics are sent to Circonus"),
    (&["stackdriver_project_id"], "no metrics are sent to Google Cloud Monitoring"),
];

/// Returns a message with file and line for each key of the table that the section turns on.
pub(crate) fn find(section: &Section<'_>, table: Table) -> Vec<String> {
    let is_off = |value: &Value| {
        let is_off_text = |text: String| text.is_empty() || holdfast_base::flag::parse(&text) == Some(false);
        matches!(value, Value::Null) || value.text().is_some_and(is_off_text)
    };
    let mut messages = Vec::new();
    for (keys, consequence) in table {
        for found in keys.iter().filter_map(|key| section.get(key)).filter(|found| !is_off(&found.item().value.value)) {
            messages.push(section.item_error(found, &format!("has no effect: {consequence}")).to_string());
        }
    }
    messages
}
