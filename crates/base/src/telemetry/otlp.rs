//! Converts metrics and requests to the JSON form of OTLP 1 (opentelemetry.io/docs/specs/otlp).

use std::time::Duration;

use serde_json::{Value, json};
use tokio::sync::mpsc;

use super::metrics::{BOUNDS, MetricReading, Metrics};
use super::request_times::RequestTimes;
use super::table::{ALL, Metric, MetricKind};
use super::window::QUANTILES;
use crate::runtime::{Entropy, UnixTime};

/// Attributes of the node, such as `service.name`.
pub type Resource = Vec<(&'static str, String)>;

/// A served request with its steps.
#[derive(Debug)]
pub struct Span {
    /// The client's span; `None` if the client sent none.
    pub parent: Option<TraceParent>,
    /// Operation and mount, so that there are few different names.
    pub name: String,
    /// Start of the request.
    pub began: UnixTime,
    pub times: RequestTimes,
    pub attributes: Vec<(&'static str, String)>,
    /// The reason of a failure that the server has caused.
    pub failure: Option<String>,
}

/// The caller's span from the header `traceparent` (W3C Trace Context).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraceParent {
    trace: String,
    span: String,
    /// True if the caller records this trace.
    pub sampled: bool,
}

impl TraceParent {
    /// Parses the header. Returns `None` if it is malformed.
    pub fn parse(header: &str) -> Option<TraceParent> {
        let mut parts = header.trim().split('-');
        let (version, trace, span, flags) = (parts.next()?, parts.next()?, parts.next()?, parts.next()?);
        let is_hex = |text: &str, length: usize| {
            text.len() == length && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
        };
        let is_id = |text: &str, length: usize| is_hex(text, length) && text.bytes().any(|byte| byte != b'0');
        // A later version may have more parts.
        let is_known = is_hex(version, 2) && version != "ff" && (version != "00" || parts.next().is_none());
        if !is_known || !is_id(trace, 32) || !is_id(span, 16) || !is_hex(flags, 2) {
            return None;
        }
        let sampled = u8::from_str_radix(flags, 16).is_ok_and(|flags| flags & 1 == 1);
        Some(TraceParent { trace: trace.to_string(), span: span.to_string(), sampled })
    }
}

/// Passes spans to the sender. If its queue is full, spans are dropped, so that no request waits.
#[derive(Clone, Debug)]
pub struct Tracer {
    /// True to trace all requests, not only slow ones and those that clients trace.
    pub all: bool,
    spans: mpsc::Sender<Span>,
}

/// Maximum number of spans in the queue.
const WAITING: usize = 2048;

impl Tracer {
    /// Returns a tracer and its queue.
    pub fn new(all: bool) -> (Tracer, mpsc::Receiver<Span>) {
        let (spans, span_receiver) = mpsc::channel(WAITING);
        (Tracer { all, spans }, span_receiver)
    }

    pub fn send_span(&self, span: Span) {
        let _ = self.spans.try_send(span);
    }
}

/// Returns an `ExportTraceServiceRequest`.
pub fn render_traces(resource: &Resource, spans: &[Span], entropy: &Entropy) -> Value {
    let spans: Vec<Value> = spans.iter().flat_map(|span| span_json(span, entropy)).collect();
    json!({ "resourceSpans": [{
        "resource": { "attributes": attributes_json(resource) },
        "scopeSpans": [{ "scope": { "name": "holdfast" }, "spans": spans }],
    }] })
}

/// Returns a span for the request and one for each of its steps.
fn span_json(span: &Span, entropy: &Entropy) -> Vec<Value> {
    let own = hex::encode(entropy.bytes::<8>());
    let trace = span.parent.as_ref().map_or_else(|| hex::encode(entropy.bytes::<16>()), |parent| parent.trace.clone());
    let at = |after: Duration| format_nanos(span.began.plus(after));
    let mut request = json!({
        "traceId": trace,
        "spanId": own,
        "name": span.name,
        "kind": 2,
        "startTimeUnixNano": at(Duration::ZERO),
        "endTimeUnixNano": at(span.times.total()),
        "attributes": attributes_json(&span.attributes),
        "status": match &span.failure {
            Some(reason) => json!({ "code": 2, "message": reason }),
            None => json!({}),
        },
    });
    if let Some(parent) = &span.parent {
        request["parentSpanId"] = parent.span.clone().into();
    }
    let steps = span.times.steps().filter(|(_, from, to)| from < to).map(|(part, from, to)| {
        json!({
            "traceId": trace,
            "spanId": hex::encode(entropy.bytes::<8>()),
            "parentSpanId": own,
            "name": part.name(),
            "kind": 1,
            "startTimeUnixNano": at(from),
            "endTimeUnixNano": at(to),
        })
    });
    std::iter::once(request).chain(steps).collect()
}

impl Metrics {
    /// Returns an `ExportMetricsServiceRequest` with the present values of all metrics.
    pub fn render_otlp(&self, resource: &Resource) -> Value {
        let (now, since) = (format_nanos(self.clock().now()), format_nanos(self.start_time()));
        let mut metrics: Vec<Value> = Vec::new();
        for figure in ALL {
            self.for_each_series(*figure, |(name, labels), shown| {
                let (kind, data, mut point) = data_point(*figure, &shown);
                point["attributes"] = attributes_json(labels);
                point["startTimeUnixNano"] = since.as_str().into();
                point["timeUnixNano"] = now.as_str().into();
                // Series with the same name belong to one metric.
                if metrics.last().is_none_or(|last| last["name"] != name.as_ref()) {
                    let unit = match figure.spec().kind {
                        MetricKind::Summary => "ms",
                        MetricKind::Histogram => "s",
                        _ => "",
                    };
                    let mut metric = json!({ "name": name, "description": figure.spec().help, "unit": unit });
                    metric[kind] = data;
                    metrics.push(metric);
                }
                if let Some(Value::Array(points)) = metrics.last_mut().map(|last| &mut last[kind]["dataPoints"]) {
                    points.push(point);
                }
            });
        }
        json!({ "resourceMetrics": [{
            "resource": { "attributes": attributes_json(resource) },
            "scopeMetrics": [{ "scope": { "name": "holdfast" }, "metrics": metrics }],
        }] })
    }
}

/// Returns the kind of a metric, its fields without points, and the point of one series.
fn data_point(figure: Metric, shown: &MetricReading) -> (&'static str, Value, Value) {
    // 2 is "cumulative": since the start.
    let total = || json!({ "aggregationTemporality": 2, "isMonotonic": true, "dataPoints": [] });
    match shown {
        MetricReading::Counter(count) => ("sum", total(), json!({ "asInt": count.to_string() })),
        MetricReading::Gauge(value) if figure.spec().kind == MetricKind::Total => {
            ("sum", total(), json!({ "asDouble": value }))
        }
        MetricReading::Gauge(value) => ("gauge", json!({ "dataPoints": [] }), json!({ "asDouble": value })),
        MetricReading::Summary(seen) => {
            let quantile = |(quantile, value)| json!({ "quantile": quantile, "value": value });
            let quantiles: Vec<Value> =
                seen.quantiles.iter().flat_map(|values| QUANTILES.iter().zip(values).map(quantile)).collect();
            let point =
                json!({ "count": seen.total_count.to_string(), "sum": seen.total_sum, "quantileValues": quantiles });
            ("summary", json!({ "dataPoints": [] }), point)
        }
        MetricReading::Histogram(cumulative, count, sum) => {
            let ends = cumulative.iter().copied().chain([*count]);
            let buckets = ends.scan(0, |below, end| Some((end - std::mem::replace(below, end)).to_string()));
            let buckets: Vec<String> = buckets.collect();
            let point =
                json!({ "bucketCounts": buckets, "explicitBounds": BOUNDS, "count": count.to_string(), "sum": sum });
            ("histogram", json!({ "aggregationTemporality": 2, "dataPoints": [] }), point)
        }
    }
}

fn attributes_json<K: AsRef<str>, V: AsRef<str>>(labels: &[(K, V)]) -> Value {
    let attribute = |(key, value): &(K, V)| json!({ "key": key.as_ref(), "value": { "stringValue": value.as_ref() } });
    labels.iter().map(attribute).collect()
}

/// Formats nanoseconds. In JSON, 64-bit numbers are strings.
fn format_nanos(time: UnixTime) -> String {
    time.0.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::Runtime;
    use crate::telemetry::request_times::RequestStep;

    #[test]
    fn incomplete_parents_are_ignored() {
        let parse = TraceParent::parse;
        let (trace, span) = ("4bf92f3577b34da6a3ce929d0e0e4736", "00f067aa0ba902b7");
        let parent = parse(&format!("00-{trace}-{span}-01")).unwrap();
        assert!(parent.sampled && parent.trace == trace && parent.span == span);
        assert!(!parse(&format!("00-{trace}-{span}-00")).unwrap().sampled);
        assert!(parse(&format!("01-{trace}-{span}-01-more")).is_some());
        let zeros = "0".repeat(32);
        for wrong in [
            format!("00-{trace}-{span}-01-more"),
            format!("ff-{trace}-{span}-01"),
            format!("00-{zeros}-{span}-01"),
            format!("00-{}-{span}-01", trace.to_uppercase()),
            format!("00-{trace}-{span}"),
            String::new(),
        ] {
            assert_eq!(parse(&wrong), None, "{wrong}");
        }
    }

    #[test]
    fn a_request_becomes_a_span_with_a_span_for_each_step() {
        let mut times = RequestTimes::begin(Duration::ZERO);
        times.record_step(RequestStep::Policy, Duration::from_micros(3));
        times.record_step(RequestStep::Audit, Duration::from_micros(10));
        let parent = TraceParent::parse("00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01");
        let span = Span {
            parent,
            name: "read secret/".into(),
            began: UnixTime(5_000),
            times,
            attributes: vec![("path", "secret/a".into())],
            failure: None,
        };
        let sent = render_traces(&vec![("service.name", "holdfast".into())], &[span], &Entropy::seeded_u64(1));
        let spans = sent["resourceSpans"][0]["scopeSpans"][0]["spans"].as_array().unwrap();
        let span_names: Vec<String> =
            spans.iter().map(|span| format!("{} {}", span["name"], span["endTimeUnixNano"])).collect();
        assert_eq!(span_names, [r#""read secret/" "15000""#, r#""policy" "8000""#, r#""audit" "15000""#]);
        assert_eq!(spans[0]["parentSpanId"], "00f067aa0ba902b7");
        assert_eq!(spans[1]["parentSpanId"], spans[0]["spanId"]);
        assert!(spans.iter().all(|span| span["traceId"] == "4bf92f3577b34da6a3ce929d0e0e4736"));
    }

    #[test]
    fn each_kind_of_metric_is_converted() {
        let metrics = Metrics::new(Runtime::real().clock);
        metrics.add(Metric::RaftApply, 3);
        metrics.set_flag(Metric::Unsealed, true);
        metrics.observe_request(Duration::from_millis(2));
        let sent = metrics.render_otlp(&Vec::new());
        let all = sent["resourceMetrics"][0]["scopeMetrics"][0]["metrics"].as_array().unwrap();
        let find = |name: &str| all.iter().find(|metric| metric["name"] == name).unwrap();
        assert_eq!(find("vault.raft.apply")["sum"]["dataPoints"][0]["asInt"], "3");
        assert_eq!(find("vault.core.unsealed")["gauge"]["dataPoints"][0]["asDouble"], json!(1.0));
        assert_eq!(find("vault.core.handle_request")["summary"]["dataPoints"][0]["count"], "1");
        let histogram = &find("vault.core.handle_request.duration_seconds")["histogram"]["dataPoints"][0];
        let buckets = histogram["bucketCounts"].as_array().unwrap();
        assert_eq!((buckets.len(), buckets.iter().filter(|count| *count == "1").count()), (BOUNDS.len() + 1, 1));
    }
}
