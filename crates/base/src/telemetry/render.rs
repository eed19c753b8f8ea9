//! Prints the metrics for `sys/metrics`: Prometheus' text format 0.0.4, OpenMetrics 1.0 (prometheus.io/docs/specs/om),
//! and the JSON of go-metrics' in-memory sink.

use std::collections::BTreeMap;
use std::fmt::{Display, Write};

use serde_json::{Map, Value, json};

use super::metrics::{BOUNDS, MetricReading, Metrics};
use super::naming::SeriesName;
use super::table::{self, ALL, Metric, MetricKind};
use super::window::{INTERVAL, QUANTILES, WindowStats};

/// The media type of [`Metrics::render_prometheus`].
pub const PROMETHEUS_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The media type of [`Metrics::render_openmetrics`].
pub const OPENMETRICS_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Returns the text format that the header `Accept` prefers, as a value for `format`; `None` if it names neither.
pub fn preferred_format(accept: &str) -> Option<&'static str> {
    let mut best = (None, 0.0);
    for kind in accept.split(',') {
        let format = if kind.contains("application/openmetrics-text") {
            "openmetrics"
        } else if ["openmetrics", "prometheus/telemetry", "version=0.0.4"].iter().any(|part| kind.contains(part)) {
            // Prometheus' own formats. All its versions can read the text format.
            "prometheus"
        } else {
            continue;
        };
        let quality = kind.split(';').find_map(|part| part.trim().strip_prefix("q=")?.parse().ok()).unwrap_or(1.0);
        if quality > best.1 {
            best = (Some(format), quality);
        }
    }
    best.0
}

/// Prints the lines for name, type and help of a metric.
type HeaderFormatter = fn(&str, Metric) -> String;

impl Metrics {
    pub fn render_prometheus(&self) -> String {
        self.render_text(format_prometheus_header)
    }

    /// Prints the metrics in the format OpenMetrics, with the same series as Prometheus' text format, so that no
    /// series is lost when a scraper changes the format.
    pub fn render_openmetrics(&self) -> String {
        self.render_text(format_openmetrics_header) + "# EOF\n"
    }

    /// Prints some gauges for Prometheus, without their labels: these have the name of the cluster.
    pub fn render_unlabelled(&self, gauges: &[Metric]) -> String {
        gauges.iter().map(|gauge| self.render_unlabelled_gauge(*gauge)).collect()
    }

    fn render_text(&self, head: HeaderFormatter) -> String {
        let mut out = String::with_capacity(32 * 1024);
        for figure in ALL {
            // If a label is a part of the name, each series has its own name. No two may have the same.
            let mut families: BTreeMap<String, String> = BTreeMap::new();
            let in_name = figure.spec().name.contains('{');
            self.for_each_series(*figure, |(name, labels), shown| {
                let name = table::prometheus_name(name);
                match families.get_mut(&name) {
                    Some(_) if in_name => {}
                    Some(family) => write_series(family, &name, labels, &shown),
                    None => write_series(families.entry(name.clone()).or_default(), &name, labels, &shown),
                }
            });
            for (name, series) in families.iter().filter(|(_, series)| !series.is_empty()) {
                out.push_str(&head(name, *figure));
                out.push_str(series);
            }
        }
        out
    }

    /// Returns the JSON that `sys/metrics` returns without `format=prometheus`: `Timestamp`, `Gauges`, `Points`,
    /// `Counters`, `Samples`, and `Summaries`, which are the samples with their quantiles.
    pub fn render_json(&self) -> Map<String, Value> {
        let (mut gauges, mut counters) = (Vec::new(), Vec::new());
        let (mut samples, mut summaries) = (Vec::new(), Vec::new());
        for figure in ALL {
            self.for_each_series(*figure, |named, shown| match shown {
                MetricReading::Counter(count) => counters.push(counter_json(named, count)),
                MetricReading::Gauge(value) => {
                    gauges.push(json!({ "Name": named.0, "Value": value, "Labels": labels_json(named) }));
                }
                MetricReading::Summary(seen) if seen.count > 0 => {
                    samples.push(sample_json(named, &seen));
                    summaries.push(summary_json(named, &seen));
                }
                MetricReading::Summary(_) | MetricReading::Histogram(..) => {}
            });
        }
        let mut shown = Map::new();
        shown.insert("Timestamp".into(), Value::String(self.timestamp()));
        shown.insert("Gauges".into(), Value::Array(gauges));
        shown.insert("Points".into(), Value::Array(Vec::new()));
        shown.insert("Counters".into(), Value::Array(counters));
        shown.insert("Samples".into(), Value::Array(samples));
        shown.insert("Summaries".into(), Value::Array(summaries));
        shown
    }

    /// Calls `show` for each visible series of a metric, with its name.
    pub(super) fn for_each_series(&self, figure: Metric, mut show: impl FnMut(&SeriesName<'_>, MetricReading)) {
        for (values, shown) in self.read_series(figure) {
            let values: Vec<&str> = values.iter().map(String::as_str).collect();
            if let Some(named) = self.naming().name(figure, self.cluster(), &values) {
                show(&named, shown);
            }
        }
    }

    /// Returns the start of the interval as Go prints a time: `2006-01-02 15:04:05 +0000 UTC`.
    fn timestamp(&self) -> String {
        let interval = i64::try_from(INTERVAL.as_secs()).unwrap_or(1);
        let seconds = self.clock().now().seconds();
        match jiff::Timestamp::from_second(seconds - seconds.rem_euclid(interval)) {
            Ok(time) => time.strftime("%Y-%m-%d %H:%M:%S +0000 UTC").to_string(),
            Err(_) => String::new(),
        }
    }

    /// Prints one gauge like [`Metrics::render_unlabelled`].
    pub fn render_unlabelled_gauge(&self, gauge: Metric) -> String {
        let mut out = String::new();
        self.for_each_series(gauge, |(name, _), shown| {
            let name = table::prometheus_name(name);
            out.push_str(&format_prometheus_header(&name, gauge));
            write_series(&mut out, &name, &[], &shown);
        });
        out
    }
}

fn format_prometheus_header(name: &str, figure: Metric) -> String {
    format!("# HELP {name} {}\n# TYPE {name} {}\n", figure.spec().help, metric_type_name(figure))
}

/// Returns the head of a metric in OpenMetrics. There the series of a counter must end with `_total`. Vault's
/// counters do not, and alerts and dashboards use their names. So they keep their names and get the type `unknown`,
/// which needs no ending. Prometheus can calculate the rate of both.
fn format_openmetrics_header(name: &str, figure: Metric) -> String {
    let (family, kind) = match (metric_type_name(figure), name.strip_suffix("_total")) {
        ("counter", Some(family)) => (family, "counter"),
        ("counter", None) => (name, "unknown"),
        (kind, _) => (name, kind),
    };
    format!("# TYPE {family} {kind}\n# HELP {family} {}\n", figure.spec().help)
}

fn write_series(out: &mut String, name: &str, labels: &[Label<'_>], shown: &MetricReading) {
    let plain = format_labels(labels, None);
    match shown {
        MetricReading::Counter(count) => drop(writeln!(out, "{name}{plain} {count}")),
        MetricReading::Gauge(value) => drop(writeln!(out, "{name}{plain} {value}")),
        MetricReading::Summary(seen) if seen.total_count == 0 => {}
        MetricReading::Summary(seen) => {
            for (index, quantile) in QUANTILES.iter().enumerate() {
                let labels = format_labels(labels, Some(("quantile", quantile)));
                let value = seen.quantiles.map_or(f64::NAN, |values| values[index]);
                let _ = writeln!(out, "{name}{labels} {value}");
            }
            let _ = writeln!(out, "{name}_sum{plain} {}\n{name}_count{plain} {}", seen.total_sum, seen.total_count);
        }
        MetricReading::Histogram(cumulative, count, sum) => {
            for (bound, below) in BOUNDS.iter().zip(cumulative) {
                let _ = writeln!(out, "{name}_bucket{} {below}", format_labels(labels, Some(("le", bound))));
            }
            let _ = writeln!(out, "{name}_bucket{} {count}", format_labels(labels, Some(("le", &"+Inf"))));
            let _ = writeln!(out, "{name}_sum{plain} {sum}\n{name}_count{plain} {count}");
        }
    }
}

type Label<'a> = (&'static str, std::borrow::Cow<'a, str>);

/// Labels in Prometheus' format, with one more if given; empty without any.
fn format_labels(labels: &[Label<'_>], more: Option<(&str, &dyn Display)>) -> String {
    let escaped = |value: &str| value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
    let mut parts: Vec<String> = labels.iter().map(|(name, value)| format!("{name}=\"{}\"", escaped(value))).collect();
    parts.extend(more.map(|(name, value)| format!("{name}=\"{value}\"")));
    if parts.is_empty() { String::new() } else { format!("{{{}}}", parts.join(",")) }
}

fn labels_json((_, labels): &SeriesName<'_>) -> Value {
    labels.iter().map(|(name, value)| (name.to_string(), json!(value))).collect()
}

fn metric_type_name(figure: Metric) -> &'static str {
    match figure.spec().kind {
        MetricKind::Counter | MetricKind::Total => "counter",
        MetricKind::Gauge => "gauge",
        MetricKind::Summary => "summary",
        MetricKind::Histogram => "histogram",
    }
}

fn counter_json(named: &SeriesName<'_>, count: u64) -> Value {
    json!({
        "Name": named.0, "Count": count, "Rate": 0, "Sum": count as f64, "Min": 0, "Max": 0, "Mean": 0, "Stddev": 0,
        "Labels": labels_json(named),
    })
}

fn sample_json(named: &SeriesName<'_>, seen: &WindowStats) -> Value {
    json!({
        "Name": named.0, "Count": seen.count, "Rate": seen.sum / (2.0 * INTERVAL.as_secs_f64()), "Sum": seen.sum,
        "Min": seen.min, "Max": seen.max, "Mean": seen.mean, "Stddev": seen.deviation, "Labels": labels_json(named),
    })
}

fn summary_json(named: &SeriesName<'_>, seen: &WindowStats) -> Value {
    let mut summary = sample_json(named, seen);
    if let (Value::Object(fields), Some(values)) = (&mut summary, seen.quantiles) {
        let quantiles = QUANTILES.iter().zip(values).map(|(quantile, value)| (quantile.to_string(), json!(value)));
        fields.insert("Quantiles".into(), Value::Object(quantiles.collect()));
    }
    summary
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::runtime::clock::ClockSource;
    use crate::runtime::{Clock, UnixTime};

    struct FixedClock;

    impl ClockSource for FixedClock {
        fn now(&self) -> UnixTime {
            UnixTime(1_774_260_937_123_000_000)
        }
        fn boot(&self) -> Duration {
            Duration::from_secs(5)
        }
    }

    fn metrics() -> Metrics {
        let metrics = Metrics::new(Clock::new(FixedClock));
        metrics.set_cluster("c\"1");
        metrics.set_flag(Metric::Unsealed, true);
        metrics.add(Metric::RaftApply, 3);
        metrics.observe_request(Duration::from_millis(2));
        metrics.observe_request(Duration::from_millis(4));
        metrics.observe_commit(Duration::from_micros(800));
        metrics.observe_last_contact(Duration::from_millis(20));
        metrics.set(Metric::TokenCount, 7.0);
        metrics.clear(Metric::TokenCount);
        metrics
    }

    #[test]
    fn prometheus_text() {
        let text = metrics().render_prometheus();
        let lines: Vec<&str> = text
            .lines()
            .filter(|line| line.contains("handle_request") || line.contains("_unsealed"))
            .filter(|line| !line.contains("_bucket") || line.contains("0.0025") || line.contains("Inf"))
            .collect();
        insta::assert_snapshot!(lines.join("\n"), @r#"
        # HELP vault_core_handle_request Time to serve a request.
        # TYPE vault_core_handle_request summary
        vault_core_handle_request{quantile="0.5"} 2.048
        vault_core_handle_request{quantile="0.9"} 4
        vault_core_handle_request{quantile="0.99"} 4
        vault_core_handle_request_sum 6
        vault_core_handle_request_count 2
        # HELP vault_core_handle_request_duration_seconds Time to serve a request.
        # TYPE vault_core_handle_request_duration_seconds histogram
        vault_core_handle_request_duration_seconds_bucket{le="0.0025"} 1
        vault_core_handle_request_duration_seconds_bucket{le="+Inf"} 2
        vault_core_handle_request_duration_seconds_sum 0.006
        vault_core_handle_request_duration_seconds_count 2
        # HELP vault_core_unsealed 1 while this node is unsealed.
        # TYPE vault_core_unsealed gauge
        vault_core_unsealed{cluster="c\"1"} 1
        "#);
        // An unused summary is not printed. An unused histogram is, so that rates have a start.
        assert!(!text.contains("vault_barrier_get{") && text.contains("vault_raft_log_fsync_duration_seconds_count 0"));
        assert!(text.contains("vault_raft_leader_lastContact_seconds 0.02\n"));
        // An unset or removed gauge is not printed.
        assert!(!text.contains("vault_expire_num_leases") && !text.contains("vault_token_count"));
        assert!(text.ends_with('\n') && !text.contains("\n\n"));
    }

    #[test]
    fn openmetrics_has_the_same_series() {
        let metrics = metrics();
        metrics.set(Metric::ProcessCpu, 1.5);
        let text = metrics.render_openmetrics();
        let lines: Vec<&str> =
            text.lines().filter(|line| line.contains("_cpu_") || line.contains("raft_apply")).collect();
        insta::assert_snapshot!(lines.join("\n"), @r#"
        # TYPE vault_raft_apply unknown
        # HELP vault_raft_apply Writes that this node has committed as the leader.
        vault_raft_apply 3
        # TYPE process_cpu_seconds counter
        # HELP process_cpu_seconds Processor time used, in seconds.
        process_cpu_seconds_total 1.5
        "#);
        assert!(text.ends_with("\n# EOF\n") && !text.contains("\n\n"));
        let series =
            |text: &str| text.lines().filter(|line| !line.starts_with('#')).map(str::to_string).collect::<Vec<_>>();
        assert_eq!(series(&text), series(&metrics.render_prometheus()));
    }

    #[test]
    fn scrapers_get_their_preferred_format() {
        for (accept, format) in [
            // Prometheus 2.42; then one that prefers the old text format.
            (
                "application/openmetrics-text;version=1.0.0,application/openmetrics-text;version=0.0.1;q=0.75,\
                 text/plain;version=0.0.4;q=0.5,*/*;q=0.1",
                Some("openmetrics"),
            ),
            (
                "text/plain;version=0.0.4;q=0.6,application/openmetrics-text;version=1.0.0;q=0.5,*/*;q=0.4",
                Some("prometheus"),
            ),
            ("application/json;schema=\"prometheus/telemetry\"", Some("prometheus")),
            ("application/openmetrics-text;q=0, */*", None),
            ("text/plain, */*", None),
            ("", None),
        ] {
            assert_eq!(preferred_format(accept), format, "{accept}");
        }
    }

    #[test]
    fn json_in_the_shape_of_go_metrics() {
        let shown = metrics().render_json();
        assert_eq!(shown["Timestamp"], json!("2026-03-23 10:15:30 +0000 UTC"));
        assert_eq!(shown["Points"], json!([]));
        let find = |list: &str, name: &str| {
            shown[list].as_array().unwrap().iter().find(|entry| entry["Name"] == name).cloned().unwrap_or_default()
        };
        assert_eq!(
            find("Gauges", "vault.core.unsealed"),
            json!({"Name": "vault.core.unsealed", "Value": 1.0, "Labels": { "cluster": "c\"1" }})
        );
        assert_eq!(find("Counters", "vault.raft.apply")["Count"], json!(3));
        assert_eq!(find("Samples", "vault.core.handle_request")["Mean"], json!(3.0));
        let summary = find("Summaries", "vault.raft.commitTime");
        assert_eq!((&summary["Count"], &summary["Max"]), (&json!(1), &json!(0.8)));
        assert!(summary["Quantiles"]["0.99"].is_number());
    }

    #[test]
    fn running_requests_are_counted_even_if_they_panic() {
        let metrics = Metrics::new(Clock::new(FixedClock));
        let first = metrics.request_started();
        let second = metrics.request_started();
        assert_eq!(metrics.read_series(Metric::InFlightRequests), [(vec![], MetricReading::Gauge(2.0))]);
        drop(first);
        second.record_duration();
        assert_eq!(metrics.read_series(Metric::InFlightRequests), [(vec![], MetricReading::Gauge(0.0))]);
        let [(_, MetricReading::Summary(seen))] = &metrics.read_series(Metric::HandleRequest)[..] else { panic!() };
        assert_eq!(seen.count, 1);
    }
}
