//! The state that a request keeps from one attempt to the next.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;

use crate::Core;
use crate::request::approvals::ApprovedRequest;
use crate::request::audit::AuditReceipt;
use crate::request::authorize::RouteMatch;
use crate::request::pipeline::target::Target;
use holdfast_backend::logical::{Error, Request, Result};
use holdfast_base::runtime::answer_memory::AnswerMemory;
use holdfast_base::runtime::record_memory::RecordMemory;
use holdfast_base::runtime::shares::Share;
use holdfast_base::telemetry::{RequestStep, RequestTimes};
use holdfast_config::initialize::RequestName;
use holdfast_node::namespace::Namespace;
use holdfast_node::state::UnsealedKeys;

/// The reason why a namespace does not serve a request, whatever the policies say.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NamespaceRefusal {
    Unknown,
    Locked,
    /// The row is closed in this namespace.
    RootOnly,
}

/// The place of a request.
pub(super) struct Resolution {
    /// For an unknown namespace, its deepest ancestor.
    pub(super) namespace: Namespace,
    /// The canonical path within the namespace.
    pub(super) path: String,
    pub(super) refusal: Option<NamespaceRefusal>,
}

/// State of a request that is kept from one attempt to the next.
#[derive(Default)]
pub(super) struct RequestState {
    pub(super) target: Target,
    pub(super) namespace: Namespace,
    pub(super) namespace_refusal: Option<NamespaceRefusal>,
    /// The path that the client has sent, if the request needed a resolution.
    pub(super) client_path: Option<String>,
    /// Time that each part of the request took.
    pub(super) times: RequestTimes,
    /// The name of the request, if it is one of the `initialize` stanzas.
    pub(super) init_name: Option<Box<RequestName>>,
    /// Whether the answer may have its data as JSON text.
    pub(super) accepts_data_text: bool,
    /// Set if an unwrap has started this request.
    pub(super) approved: Option<Arc<ApprovedRequest>>,

    // Steps that happen only once, even if the request runs again after a conflict.
    /// Whether the rate limits have counted the request.
    pub(super) rate_counted: bool,
    /// Headers of the answer from the rate limits.
    pub(super) rate_headers: Vec<(&'static str, String)>,
    /// Proof that an audit device has accepted the request's entry.
    pub(super) audit_receipt: Option<AuditReceipt>,
    /// Whether the request gets no further audit entry: no device has accepted the first one, or a rate limit without
    /// audit has refused the request.
    pub(super) skips_audit: bool,
    /// The epoch of the state in which a use of the token was counted.
    pub(super) use_epoch: Option<u64>,
    /// Whether the request has counted for the backlogs of the jobs.
    pub(super) has_met_backlog: bool,
    /// The request's place among those of its tenant.
    pub(super) tenant_share: Option<Share>,

    // Results of earlier attempts.
    /// Answer of another service.
    pub(super) external_answer: Option<(Value, AnswerMemory)>,
    /// Number of questions to other services.
    pub(super) external_questions: usize,
    /// Number of attempts whose reads were outdated before their answer.
    pub(super) outdated_attempts: u32,

    // Results of the latest attempt.
    pub(super) record_memory: Option<RecordMemory>,
    /// Whether this node serves the request as a standby.
    pub(super) on_standby: bool,
    /// Whether the resolution of the namespace was outdated, so that the request must start again.
    pub(super) is_misrouted: bool,
    /// The approved request whose wrapping token this one has spent.
    pub(super) unwrapped: Option<Box<ApprovedRequest>>,
}

impl RequestState {
    /// Moves to the namespace of `resolution`. Returns the client's request with its path within that namespace.
    pub(super) fn enter<'a>(&mut self, resolution: Resolution, request: &'a Request) -> Cow<'a, Request> {
        let inner = resolution.inner_request(request);
        (self.namespace, self.namespace_refusal) = (resolution.namespace, resolution.refusal);
        inner
    }

    /// Finds the endpoint, as far as that needs no mount table.
    pub(super) fn select_target(&mut self, core: &Core, request: &Request) {
        // A refused request has no endpoint, so no function without a token serves it.
        self.target = match self.namespace_refusal {
            None => Target::from_request(core, request),
            Some(_) => Target::without_endpoint(request),
        };
    }

    /// Finds the mount, and completes the target with its row. A request that its namespace refuses gets no row, but its
    /// audit entry and its rate limit need the mount.
    pub(super) async fn route(
        &mut self,
        core: &Core,
        unsealed: &UnsealedKeys,
        request: &Request,
    ) -> Result<Option<RouteMatch>> {
        if self.namespace_refusal == Some(NamespaceRefusal::Unknown) {
            return Ok(None);
        }
        let routed = core.mounts.route_in(unsealed, self.namespace.id(), request).await?;
        if let Some(routed) =
            routed.as_ref().filter(|_| self.target.endpoint.is_none() && self.namespace_refusal.is_none())
        {
            self.target.resolve_backend_endpoint(core, routed, request.operation);
        }
        Ok(routed)
    }

    pub(super) fn service_answer(&self) -> Option<&Value> {
        self.external_answer.as_ref().map(|(answer, _)| answer)
    }

    /// Returns the proof that an audit device has accepted the request's entry.
    pub(super) fn audit_receipt(&self) -> Result<&AuditReceipt> {
        self.audit_receipt.as_ref().ok_or_else(|| Error::Internal("a request continued without its audit entry".into()))
    }

    /// Adds the time since the last step of the request to this part. Returns the boot time.
    pub(super) fn record_time(&mut self, core: &Core, part: RequestStep) -> Duration {
        let now = core.runtime.clock.boot();
        self.times.record_step(part, now);
        now
    }
}
