//! Logs slow requests with the time of each part, and sends the times to the tracing service.

use std::time::Duration;

use crate::core::Core;
use crate::logical::{Error, Request};
use crate::request::metrics::operation_name;
use crate::telemetry::log::without_tokens;
use crate::telemetry::otlp::{Parent, Span};
use crate::telemetry::{Part, Times};

/// Number of path segments in the name of a span. With the whole path, each secret would have its own name.
const NAMED_PARTS: usize = 2;

impl Core {
    /// Logs a slow request, and sends a span if the request is traced. `synced` is the total time of disk syncs before
    /// the request.
    pub(crate) fn tell_times(&self, request: &Request, times: &Times, synced: Duration, failure: Option<&Error>) {
        // The active node serves this request and logs it.
        if matches!(failure, Some(Error::Standby)) {
            return;
        }
        let is_slow = self.settings.log_slow_requests.is_some_and(|slow| times.whole() >= slow);
        let operation = operation_name(request.operation);
        if is_slow && self.traffic.slow_log.allows(&self.runtime.clock, &format!("{operation} {}", request.path)) {
            let ms = |part| times.of(part).as_millis();
            // Includes syncs for other requests, up to the time that this request waited for Raft.
            let sync = self.metrics.synced().saturating_sub(synced).min(times.of(Part::Raft));
            tracing::warn!(
                // Operators search for this name; docs/operations/monitoring.md shows it.
                target: "holdfast::core::slow",
                request_id = request.id,
                operation,
                path = request.path,
                client = &*request.client.address,
                queue_ms = ms(Part::Queue),
                quorum_ms = ms(Part::Quorum),
                policy_ms = ms(Part::Policy),
                audit_ms = ms(Part::Audit),
                engine_ms = ms(Part::Engine),
                outside_ms = ms(Part::Outside),
                raft_ms = ms(Part::Raft),
                sync_ms = sync.as_millis(),
                "a request took {} ms, most of it for {}",
                times.whole().as_millis(),
                times.longest().name(),
            );
        }
        if let Some(tracer) = self.metrics.tracer() {
            let parent = request.headers.get("traceparent").and_then(|header| Parent::parse(header));
            if is_slow || tracer.all || parent.as_ref().is_some_and(|parent| parent.sampled) {
                tracer.tell(self.span(request, times, parent, failure));
            }
        }
    }

    fn span(&self, request: &Request, times: &Times, parent: Option<Parent>, failure: Option<&Error>) -> Span {
        let operation = operation_name(request.operation);
        let begin: Vec<&str> = request.path.split('/').take(NAMED_PARTS).collect();
        let now = self.runtime.clock.now().0;
        let whole = i64::try_from(times.whole().as_nanos()).unwrap_or(0);
        Span {
            parent,
            name: format!("{operation} {}", begin.join("/")),
            began: crate::runtime::UnixTime(now.saturating_sub(whole)),
            times: times.clone(),
            attributes: vec![
                ("vault.request_id", request.id.clone()),
                ("vault.operation", operation.to_string()),
                ("vault.path", without_tokens(request.path.clone())),
                ("client.address", request.client.address.to_string()),
            ],
            failure: failure.filter(|failure| is_ours(failure)).map(|failure| without_tokens(failure.to_string())),
        }
    }
}

/// Returns whether an error is a failure of the server, not a mistake of the client.
fn is_ours(failure: &Error) -> bool {
    matches!(failure, Error::Sealed | Error::Unavailable(_) | Error::Unknown(_) | Error::Internal(_))
}
