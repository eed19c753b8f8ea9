//! `telemetry { ... }`.

use std::path::PathBuf;
use std::time::Duration;

use crate::address::HostPort;
use crate::consequences;
use crate::error::ConfigError;
use crate::options::Options;
use crate::section::{ConfigWarnings, Section};
use holdfast_base::url::UrlParts;

/// The available metrics, and the servers that receive them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Telemetry {
    /// Zero to refuse Prometheus at `sys/metrics`. Any other value has no effect: counters never expire.
    pub prometheus_retention_time: Duration,
    /// The setting as written; see `hostname_in_gauges` for its effect.
    pub disable_hostname: bool,
    /// Whether the names of gauges for statsd and statsite contain the host name.
    pub hostname_in_gauges: bool,
    /// True to add the host name as a label.
    pub enable_hostname_label: bool,
    /// Replaces the prefix `vault` of all names.
    pub metrics_prefix: Option<String>,
    /// Interval at which tokens, entities and others are counted; `None` for never.
    pub usage_gauge_period: Option<Duration>,
    /// Maximum number of series of one metric.
    pub maximum_gauge_cardinality: u32,
    /// Leases are counted by expiry, in steps of this length; `None` to disable this.
    pub lease_metrics_epsilon: Option<Duration>,
    /// Number of time steps in which leases are counted.
    pub num_lease_metrics_buckets: u32,
    /// True to add the namespace as a label to these counts.
    pub add_lease_metrics_namespace_labels: bool,
    /// True to show metrics that `prefix_filter` does not name.
    pub filter_default: bool,
    /// Metrics to show (`true`) or hide, by the start of their names.
    pub prefix_filter: Vec<(bool, String)>,
    /// A statsd server (UDP).
    pub statsd_address: Option<HostPort>,
    /// A statsite server (TCP).
    pub statsite_address: Option<HostPort>,
    /// A DogStatsD server (UDP).
    pub dogstatsd_addr: Option<HostPort>,
    /// Tags `NAME:VALUE` that are sent with each metric.
    pub dogstatsd_tags: Vec<String>,
    /// An OpenTelemetry collector (HTTP).
    pub otlp: Option<Otlp>,
    /// The keys `circonus_*` and `stackdriver_*`.
    pub others: Options,
}

/// Settings for OTLP.
#[derive(Clone, PartialEq, Eq)]
pub struct Otlp {
    /// `http://HOST:4318` or `https://HOST`; `/v1/metrics` and `/v1/traces` are added.
    pub endpoint: String,
    /// Trusted authorities instead of those of the system.
    pub ca_file: Option<PathBuf>,
    /// Headers of each request; they may contain secrets.
    pub headers: Vec<(String, String)>,
    /// Interval at which metrics are sent.
    pub interval: Duration,
    /// True to trace all requests, not only slow ones and those that clients trace.
    pub trace_all: bool,
}

impl std::fmt::Debug for Otlp {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Otlp to {}", self.endpoint)
    }
}

impl Default for Telemetry {
    fn default() -> Telemetry {
        Telemetry {
            prometheus_retention_time: Duration::from_secs(24 * 3600),
            disable_hostname: false,
            hostname_in_gauges: true,
            enable_hostname_label: false,
            metrics_prefix: None,
            usage_gauge_period: Some(Duration::from_secs(600)),
            maximum_gauge_cardinality: 500,
            lease_metrics_epsilon: Some(Duration::from_secs(3600)),
            num_lease_metrics_buckets: 168,
            add_lease_metrics_namespace_labels: false,
            filter_default: true,
            prefix_filter: Vec::new(),
            statsd_address: None,
            statsite_address: None,
            dogstatsd_addr: None,
            dogstatsd_tags: Vec::new(),
            otlp: None,
            others: Options::default(),
        }
    }
}

pub(crate) fn read(top: &Section<'_>, notes: &mut ConfigWarnings) -> Result<Telemetry, ConfigError> {
    let stanzas = top.blocks("telemetry")?.into_iter().map(|section| ((), section)).collect();
    let default = Telemetry::default();
    let Some(((), section)) = Section::last_block(stanzas)? else { return Ok(default) };
    let flag = |key| Ok::<_, ConfigError>(section.flag(key)?.unwrap_or(false));
    // Zero means the default, as in Vault.
    let count = |key, default| {
        let count = section.number(key, 0, i64::from(u32::MAX))?.and_then(|count| u32::try_from(count).ok());
        Ok::<_, ConfigError>(count.filter(|count| *count > 0).unwrap_or(default))
    };
    let server = |key| section.parse_with(key, |text| HostPort::parse(text, Some(STATSD_PORT)));
    let (statsd_address, statsite_address) = (server("statsd_address")?, server("statsite_address")?);
    let is_plain = statsd_address.is_some() || statsite_address.is_some();
    let (disable_hostname, has_label) = (section.flag("disable_hostname")?, flag("enable_hostname_label")?);
    let telemetry = Telemetry {
        prometheus_retention_time: section
            .duration("prometheus_retention_time")?
            .unwrap_or(default.prometheus_retention_time),
        disable_hostname: disable_hostname.unwrap_or(false),
        hostname_in_gauges: disable_hostname != Some(true) && !has_label,
        enable_hostname_label: has_label,
        metrics_prefix: section.text("metrics_prefix")?,
        usage_gauge_period: read_period(&section, "usage_gauge_period", default.usage_gauge_period)?,
        maximum_gauge_cardinality: count("maximum_gauge_cardinality", default.maximum_gauge_cardinality)?,
        lease_metrics_epsilon: read_period(&section, "lease_metrics_epsilon", default.lease_metrics_epsilon)?,
        num_lease_metrics_buckets: count("num_lease_metrics_buckets", default.num_lease_metrics_buckets)?,
        add_lease_metrics_namespace_labels: flag("add_lease_metrics_namespace_labels")?,
        filter_default: section.flag("filter_default")?.unwrap_or(default.filter_default),
        prefix_filter: read_prefix_filter(&section, notes)?,
        statsd_address,
        statsite_address,
        dogstatsd_addr: server("dogstatsd_addr")?,
        dogstatsd_tags: section.list("dogstatsd_tags")?,
        otlp: read_otlp(&section)?,
        others: section.options(OTHERS)?,
    };
    if disable_hostname == Some(false) && !is_plain {
        let message = "has no effect: only the names of gauges for statsd and statsite contain the host name; \
                       enable_hostname_label = true adds it as a label";
        notes.warnings.push(section.key_error("disable_hostname", message).to_string());
    }
    section.ignore_flags(LATER)?;
    section.ignore_keys(OTHERS);
    notes.consequences.extend(consequences::find(&section, consequences::TELEMETRY));
    section.finish(notes)?;
    Ok(telemetry)
}

fn read_otlp(section: &Section<'_>) -> Result<Option<Otlp>, ConfigError> {
    let endpoint = section.parse_with("otlp_endpoint", |text| match UrlParts::split_http(text) {
        Some(url) if !url.after_scheme.is_empty() => Ok(text.trim_end_matches('/').to_string()),
        _ => Err(format!("expected an address such as \"http://127.0.0.1:4318\", got {text:?}")),
    })?;
    let mut headers = Vec::new();
    for header in section.list("otlp_headers")? {
        match header.split_once('=') {
            Some((name, value)) => headers.push((name.trim().to_string(), value.trim().to_string())),
            // The value may be a secret, so the error does not repeat it.
            None => return Err(section.key_error("otlp_headers", "expected NAME=VALUE for each header")),
        }
    }
    let ca_file = section.path("otlp_ca_file")?;
    let interval = section.duration("otlp_interval")?.filter(|interval| !interval.is_zero());
    let trace_all = section.flag("otlp_trace_all")?.unwrap_or(false);
    let interval = interval.unwrap_or(Duration::from_secs(15));
    Ok(endpoint.map(|endpoint| Otlp { endpoint, ca_file, headers, interval, trace_all }))
}

/// Returns an interval; `None` for `none` and zero.
fn read_period(
    section: &Section<'_>,
    key: &'static str,
    default: Option<Duration>,
) -> Result<Option<Duration>, ConfigError> {
    if section.text(key)?.as_deref() == Some("none") {
        return Ok(None);
    }
    Ok(section.duration(key)?.or(default).filter(|period| !period.is_zero()))
}

/// Reads the rules `+PREFIX` and `-PREFIX`. Any other value causes a warning and has no effect.
fn read_prefix_filter(section: &Section<'_>, notes: &mut ConfigWarnings) -> Result<Vec<(bool, String)>, ConfigError> {
    let mut filter = Vec::new();
    for rule in section.list("prefix_filter")? {
        match (rule.strip_prefix('+'), rule.strip_prefix('-')) {
            (Some(prefix), _) => filter.push((true, prefix.to_string())),
            (_, Some(prefix)) => filter.push((false, prefix.to_string())),
            _ => {
                let message = format!("{rule:?} has no effect: a rule begins with + or -");
                notes.warnings.push(section.key_error("prefix_filter", &message).to_string());
            }
        }
    }
    Ok(filter)
}

const STATSD_PORT: u16 = 8125;

/// Known keys without an effect.
const LATER: &[&str] = &["add_mount_point_rollback_metrics", "disable_dispersed_rollback"];

/// Options for services that can receive metrics.
const OTHERS: &[&str] = &[
    "circonus_api_app",
    "circonus_api_token",
    "circonus_api_url",
    "circonus_broker_id",
    "circonus_broker_select_tag",
    "circonus_check_display_name",
    "circonus_check_force_metric_activation",
    "circonus_check_id",
    "circonus_check_instance_id",
    "circonus_check_search_tag",
    "circonus_check_tags",
    "circonus_submission_interval",
    "circonus_submission_url",
    "stackdriver_debug_logs",
    "stackdriver_location",
    "stackdriver_namespace",
    "stackdriver_project_id",
];
