//! Sends metrics and traces to an OpenTelemetry collector: OTLP over HTTP, in JSON.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use http::{HeaderName, HeaderValue};
use serde_json::Value;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout_at};

use holdfast_base::runtime::Runtime;
use holdfast_base::telemetry::otlp::{self, Resource, Span, Tracer};
use holdfast_base::telemetry::{LogThrottle, Metrics};
use holdfast_config::telemetry::Otlp;
use holdfast_core::Core;
use holdfast_core::jobs::gauges::update_gauges;
use holdfast_outbound::{BufferedResponse, Http, HttpOptions, Proxies, Request, TlsFiles};

/// Deadline for each request.
const DEADLINE: Duration = Duration::from_secs(10);

/// Maximum number of attempts to send a message.
const ATTEMPTS: u32 = 4;

/// Pause before the second attempt. It doubles with each attempt.
const PAUSE: Duration = Duration::from_millis(500);

/// Maximum pause that a collector can ask for.
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// Maximum number of spans in a message.
const SPANS: usize = 256;

/// Time that a span waits for others, to be sent together.
const GATHER: Duration = Duration::from_secs(2);

/// Starts to send, and returns the tasks.
pub(super) fn start(
    config: &Otlp,
    runtime: &Runtime,
    metrics: &Metrics,
    core: &Core,
    environment: &BTreeMap<String, String>,
) -> Vec<tokio::task::JoinHandle<()>> {
    let tls = TlsFiles { ca_cert: config.ca_file.clone(), ..TlsFiles::default() };
    let proxies = Proxies::from_env(|name| environment.get(name).cloned());
    let http = Http::new(runtime.clone(), HttpOptions { tls, proxies, deadline: DEADLINE, ..HttpOptions::default() });
    let resource = vec![
        ("service.name", "holdfast".to_string()),
        ("service.version", holdfast_base::VERSION.to_string()),
        ("service.instance.id", core.raft.identity().label()),
    ];
    let (tracer, spans) = Tracer::new(config.trace_all);
    metrics.set_tracer(tracer);
    let collector = Collector {
        config: config.clone(),
        http,
        runtime: runtime.clone(),
        throttle: LogThrottle::default(),
        resource,
    };
    let collector = Arc::new(collector);
    vec![
        tokio::spawn(Arc::clone(&collector).send_metrics(metrics.clone(), core.clone())),
        tokio::spawn(collector.send_spans(spans)),
    ]
}

struct Collector {
    config: Otlp,
    http: Http,
    runtime: Runtime,
    throttle: LogThrottle,
    resource: Resource,
}

impl Collector {
    async fn send_metrics(self: Arc<Self>, metrics: Metrics, core: Core) {
        loop {
            update_gauges(&core);
            self.post("/v1/metrics", &metrics.render_otlp(&self.resource)).await;
            sleep(self.config.interval).await;
        }
    }

    async fn send_spans(self: Arc<Self>, mut spans: mpsc::Receiver<Span>) {
        while let Some(first) = spans.recv().await {
            let (mut gathered, until) = (vec![first], Instant::now() + GATHER);
            while gathered.len() < SPANS
                && let Ok(Some(span)) = timeout_at(until, spans.recv()).await
            {
                gathered.push(span);
            }
            self.post("/v1/traces", &otlp::render_traces(&self.resource, &gathered, &self.runtime.entropy)).await;
        }
    }

    /// Sends a message, and repeats it while the collector is busy or unreachable. Data that the collector does not accept
    /// is lost, which is logged now and then.
    async fn post(&self, path: &str, message: &Value) {
        let mut attempt = 1;
        let problem = loop {
            let (problem, wanted_pause) = match self.http.send(self.build_request(path, message)).await {
                Ok(answer) if answer.status.is_success() => return,
                Ok(answer) => {
                    let words: String = String::from_utf8_lossy(&answer.body).chars().take(200).collect();
                    (format!("it answered {}: {words}", answer.status), retry_after(&answer))
                }
                Err(broken) => (broken.to_string(), Some(Duration::ZERO)),
            };
            let Some(wanted_pause) = wanted_pause.filter(|_| attempt < ATTEMPTS) else { break problem };
            // A random part, so that all nodes do not come back at the same time.
            let spread = Duration::from_millis(self.runtime.entropy.random_below(250));
            sleep(wanted_pause.clamp(PAUSE * 2_u32.pow(attempt - 1), PAUSE_MAX) + spread).await;
            attempt += 1;
        };
        if self.throttle.allows(&self.runtime.clock, path) {
            let endpoint = &self.config.endpoint;
            tracing::warn!(target: "telemetry", endpoint, "could not send {path} to the OpenTelemetry collector: {problem}");
        }
    }

    fn build_request(&self, path: &str, message: &Value) -> Request {
        let mut request = Request::json(format!("{}{path}", self.config.endpoint), message);
        for (name, value) in &self.config.headers {
            let header = (HeaderName::from_bytes(name.as_bytes()), HeaderValue::from_str(value));
            if let (Ok(name), Ok(mut value)) = header {
                value.set_sensitive(true);
                request = request.with_header(name, value);
            }
        }
        request
    }
}

/// Returns the pause that the collector asks for, or `None` if OTLP forbids to repeat a request after this status.
fn retry_after(answer: &BufferedResponse) -> Option<Duration> {
    let seconds = answer.headers.get(http::header::RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
    matches!(answer.status.as_u16(), 429 | 502..=504).then(|| Duration::from_secs(seconds.unwrap_or(0)))
}
