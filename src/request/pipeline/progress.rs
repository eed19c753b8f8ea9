//! The state that a request keeps from one attempt to the next.

use std::sync::Arc;

use serde_json::Value;

use crate::api::endpoint::{Open, is_for_all};
use crate::api::{self, Found};
use crate::backend::endpoint;
use crate::catalog;
use crate::core::Core;
use crate::logical::route::{Access, Audit, Node, Verb, Wrapping};
use crate::logical::{Error, Operation, Request, Result};
use crate::mounts::table::Mount;
use crate::request::audit::Audited;
use crate::request::authorize::Routed;
use crate::telemetry::{Part, Times};

/// State of a request that is kept from one attempt to the next.
#[derive(Default)]
pub(super) struct Progress {
    /// Endpoint, if it is one of the server's own.
    pub(super) endpoint: Option<Found>,
    /// Endpoint, if it belongs to a backend. It is known as soon as the mount is known.
    pub(super) row: Option<&'static endpoint::Endpoint>,
    /// Mount of `row`.
    pub(super) mount: Option<Arc<Mount>>,
    /// Properties of the operation on the endpoint.
    pub(super) verb: Option<&'static Verb>,
    /// Whether a use of the token was counted. This happens only once, even if the request is retried after conflicts.
    pub(super) spent: bool,
    /// Answer of another service.
    pub(super) told: Option<Value>,
    /// Number of questions to other services.
    pub(super) questions: usize,
    /// Number of attempts whose reads were outdated before their answer.
    pub(super) outdated: u32,
    /// Whether the check of the token and its policies has refused this attempt. Its reads were checked then.
    pub(super) is_refused: bool,
    /// Proof that an audit device has accepted the request's entry. This also happens only once.
    pub(super) audited: Option<Audited>,
    /// Whether the request gets no further audit entry: no device has accepted the first one, or a rate limit without
    /// audit has refused the request.
    pub(super) unaudited: bool,
    /// Whether the rate limits have counted the request. This also happens only once.
    pub(super) counted: bool,
    /// Whether this node serves the request as a standby.
    pub(super) stands_in: bool,
    /// Whether this node answers with its own view, because the cluster has no quorum.
    pub(super) is_alone: bool,
    /// Headers of the answer from the rate limits.
    pub(super) headers: Vec<(&'static str, String)>,
    /// Time that each part of the request took.
    pub(super) times: Times,
}

impl Progress {
    /// Finds the endpoint of a request to a backend. Later calls for the same mount do nothing.
    pub(super) fn route(&mut self, routed: &Routed, operation: Operation) {
        if self.mount.as_ref().is_some_and(|mount| Arc::ptr_eq(mount, &routed.mount)) {
            return;
        }
        self.mount = Some(Arc::clone(&routed.mount));
        let Some(backend) = catalog::find(&routed.mount.kind, &routed.mount.options) else { return };
        self.row = backend.find(&routed.rest);
        self.verb = self.row.and_then(|row| row.verb(operation)).map(|served| &served.verb);
    }

    /// Returns whether the node that gets the request must serve it, even if it is not the active one.
    pub(super) fn is_for_this_node(&self) -> bool {
        self.is_alone || self.verb.is_some_and(|verb| verb.node == Node::This)
    }

    /// Returns whether any unsealed node may serve the request.
    pub(super) fn is_for_any_node(&self) -> bool {
        self.verb.is_some_and(|verb| verb.node == Node::Any)
    }

    /// Returns whether the request reads information that only this node has.
    pub(super) fn asks_this_node(&self) -> bool {
        self.verb.is_some_and(|verb| verb.node == Node::This && verb.operation == Operation::Read)
    }

    /// Returns the proof that an audit device has accepted the request's entry.
    pub(super) fn audited(&self) -> Result<&Audited> {
        self.audited.as_ref().ok_or_else(|| Error::Internal("a request continued without its audit entry".into()))
    }

    /// Returns the endpoint of a request to `sys/`.
    pub(super) fn system_endpoint(&self) -> Option<&'static api::endpoint::Endpoint> {
        match self.endpoint {
            Some(Found::System(endpoint)) => endpoint,
            _ => None,
        }
    }

    /// Returns the function that serves the request without a check of its token, if there is one.
    pub(super) fn open(&self, request: &Request) -> Option<Open> {
        self.system_endpoint()?.verb(request.operation)?.serve.open.filter(|open| open.lets(request))
    }

    /// Returns whether all operations of the path work without a token. Then an unsupported operation is refused
    /// without a check of the token.
    pub(super) fn is_for_all(&self, request: &Request) -> bool {
        request.operation != Operation::Help && self.system_endpoint().is_some_and(is_for_all)
    }

    /// Returns whether the request needs no token but runs in a transaction, like a login.
    pub(super) fn is_login(&self, request: &Request) -> bool {
        let served = self.system_endpoint().and_then(|endpoint| endpoint.verb(request.operation));
        let has_function = served.is_some_and(|served| served.serve.open.is_some());
        self.verb.is_some_and(|verb| verb.access == Access::Open) && !has_function
    }

    /// Returns whether the request deletes data. Such requests are served even if the disk is nearly full, because they
    /// free space and because a revocation cannot wait.
    pub(super) fn frees_space(&self) -> bool {
        self.verb.is_some_and(|verb| verb.frees_space)
    }

    /// Returns what the endpoint does with a wrapping token, whatever the operation is.
    pub(super) fn wrapping(&self) -> Wrapping {
        let served = self.system_endpoint().and_then(|endpoint| endpoint.verb(Operation::Update));
        served.map_or(Wrapping::None, |served| served.wrapping)
    }

    /// Returns whether a DR secondary serves the request.
    pub(super) fn is_for_secondary(&self, request: &Request) -> bool {
        let reads = request.operation == Operation::Read;
        self.verb.is_some_and(|verb| verb.on_secondary)
            || reads && crate::runtime::point::mutant("secondary-serves-reads")
    }

    pub(super) fn audit(&self) -> Audit {
        self.verb.map_or(Audit::Strict, |verb| verb.audit)
    }

    /// Returns whether any valid token is sufficient, without a policy. The request then does not count as a use of the
    /// token.
    pub(super) fn is_free(&self) -> bool {
        self.verb.is_some_and(|verb| matches!(verb.access, Access::AnyToken | Access::Open))
    }
}

/// Adds the time since the last step of the request to this part.
pub(super) fn spent(core: &Core, progress: &mut Progress, part: Part) {
    progress.times.spent(part, core.runtime.clock.boot());
}
