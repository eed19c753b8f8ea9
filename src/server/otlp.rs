//! Sends metrics and traces to an OpenTelemetry collector: OTLP over HTTP, in JSON.

use std::sync::Arc;
use std::time::Duration;

use http::{HeaderName, HeaderValue};
use serde_json::Value;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout_at};

use crate::config::telemetry::Otlp;
use crate::core::Core;
use crate::core::jobs::gauges::update_gauges;
use crate::outbound::{Http, HttpOptions, Request, TlsFiles};
use crate::runtime::Runtime;
use crate::telemetry::otlp::{self, Resource, Span, Tracer};
use crate::telemetry::{LogThrottle, Metrics};

/// Deadline for each request.
const DEADLINE: Duration = Duration::from_secs(10);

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
) -> Vec<tokio::task::JoinHandle<()>> {
    let tls = TlsFiles { ca_cert: config.ca_file.clone(), ..TlsFiles::default() };
    let http = Http::new(runtime.clone(), HttpOptions { tls, deadline: DEADLINE, ..HttpOptions::default() });
    let resource = vec![
        ("service.name", "holdfast".to_string()),
        ("service.version", crate::VERSION.to_string()),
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

    /// Sends a message. Data that the collector does not accept is lost, which is logged now and then.
    async fn post(&self, path: &str, message: &Value) {
        let endpoint = &self.config.endpoint;
        let mut request = Request::json(format!("{endpoint}{path}"), message);
        for (name, value) in &self.config.headers {
            let header = (HeaderName::from_bytes(name.as_bytes()), HeaderValue::from_str(value));
            if let (Ok(name), Ok(mut value)) = header {
                value.set_sensitive(true);
                request = request.with_header(name, value);
            }
        }
        let problem = match self.http.send(request).await {
            Ok(answer) if answer.status.is_success() => return,
            Ok(answer) => {
                let words: String = String::from_utf8_lossy(&answer.body).chars().take(200).collect();
                format!("it answered {}: {words}", answer.status)
            }
            Err(broken) => broken.to_string(),
        };
        if self.throttle.allows(&self.runtime.clock, path) {
            tracing::warn!(target: "telemetry", endpoint, "could not send {path} to the OpenTelemetry collector: {problem}");
        }
    }
}
