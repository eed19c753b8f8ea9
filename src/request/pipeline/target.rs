//! The endpoint that a request is for, and the rules that its row gives for the request.

use std::sync::Arc;

use crate::api::endpoint::{Open, is_for_all};
use crate::api::{self, Found};
use crate::backend::endpoint;
use crate::core::Core;
use crate::logical::route::{Access, Audit, Node, Verb, Wrapping};
use crate::logical::{Operation, Request};
use crate::mounts::table::Mount;
use crate::request::authorize::Routed;

/// The endpoint and operation of a request.
#[derive(Default)]
pub(super) struct Target {
    /// Endpoint, if it is one of the server's own.
    pub(super) endpoint: Option<Found>,
    /// Endpoint, if it belongs to a backend. It is known as soon as the mount is known.
    pub(super) row: Option<&'static endpoint::Endpoint>,
    /// Mount of `row`.
    mount: Option<Arc<Mount>>,
    /// Properties of the operation on the endpoint.
    pub(super) verb: Option<&'static Verb>,
    /// Whether this node answers with its own view, because the cluster has no quorum.
    is_alone: bool,
}

impl Target {
    /// Finds the endpoint of a request to the server's own mounts. [`Target::route`] finds that of a backend.
    pub(super) fn of(core: &Core, request: &Request) -> Target {
        let endpoint = api::find(&request.path);
        let verb = endpoint.and_then(|endpoint| endpoint.verb(request.operation));
        let is_alone = verb.is_some_and(|verb| verb.alone_too) && core.node.no_quorum().is_some();
        Target { endpoint, verb, is_alone, ..Target::default() }
    }

    /// Finds the endpoint of a request to a backend. Later calls for the same mount do nothing.
    pub(super) fn route(&mut self, core: &Core, routed: &Routed, operation: Operation) {
        if self.mount.as_ref().is_some_and(|mount| Arc::ptr_eq(mount, &routed.mount)) {
            return;
        }
        self.mount = Some(Arc::clone(&routed.mount));
        let Some(backend) = core.mounts.backend(&routed.mount) else { return };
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
            || reads && crate::runtime::failpoint::mutant("secondary-serves-reads")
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
