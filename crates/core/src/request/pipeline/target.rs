//! The endpoint that a request is for, and the rules that its row gives for the request.

use std::sync::Arc;

use crate::Core;
use crate::api::endpoint::{AnonymousHandler, HandlerFunctions, needs_no_token};
use crate::api::{self, BuiltinEndpoint};
use crate::request::authorize::RouteMatch;
use crate::request::source::Source;
use holdfast_backend::endpoint;
use holdfast_backend::logical::contract::EndpointContract;
use holdfast_backend::logical::route::{AccessRule, AuditMode, OperationSpec, ServingNode, WrappingUse};
use holdfast_backend::logical::{Operation, Request};
use holdfast_base::runtime::failpoint::plant;
use holdfast_node::mounts::table::Mount;

/// The endpoint and operation of a request.
#[derive(Default)]
pub(super) struct Target {
    pub(super) source: Source,
    /// Endpoint, if it is one of the server's own.
    pub(super) endpoint: Option<BuiltinEndpoint>,
    /// Endpoint, if it belongs to a backend. It is known as soon as the mount is known.
    pub(super) backend_endpoint: Option<&'static endpoint::Endpoint>,
    /// Mount of `backend_endpoint`.
    pub(super) mount: Option<Arc<Mount>>,
    /// Properties of the operation on the endpoint.
    pub(super) operation_spec: Option<&'static OperationSpec>,
    /// Functions of the operation, if the endpoint is one of the server's own.
    handler: Option<&'static HandlerFunctions>,
    /// Whether a DR secondary serves the request.
    pub(super) is_for_secondary: bool,
    /// Whether the function may run on the worker threads.
    pub(super) is_inline: bool,
    /// Whether this node answers with its own view, because the cluster has no quorum.
    is_alone: bool,
}

impl Target {
    /// Finds the endpoint of a request to the server's own mounts. [`Target::resolve_backend_endpoint`] finds that of a backend.
    pub(super) fn from_request(core: &Core, request: &Request) -> Target {
        let endpoint = core.rows.find(&request.path);
        let served = endpoint.and_then(|builtin| builtin.endpoint()?.find_handler(request.operation));
        let (verb, handler) = (served.map(|served| &served.verb), served.map(|served| &served.serve));
        let is_alone = verb.is_some_and(|verb| verb.without_quorum) && core.node.quorum_loss_reason().is_some();
        let is_for_secondary = verb.is_some_and(|verb| verb.on_secondary);
        plant!("secondary-serves-reads" if request.operation == Operation::Read, let is_for_secondary = true);
        Target {
            endpoint,
            operation_spec: verb,
            handler,
            is_for_secondary,
            is_inline: verb.is_some_and(|verb| verb.is_inline),
            is_alone,
            ..Target::without_endpoint(request)
        }
    }

    pub(super) fn without_endpoint(request: &Request) -> Target {
        Target { source: Source::of(request), ..Target::default() }
    }

    /// Finds the endpoint of a request to a backend. Later calls for the same mount do nothing.
    pub(super) fn resolve_backend_endpoint(&mut self, core: &Core, routed: &RouteMatch, operation: Operation) {
        if self.mount.as_ref().is_some_and(|mount| Arc::ptr_eq(mount, &routed.mount)) {
            return;
        }
        self.mount = Some(Arc::clone(&routed.mount));
        if core.mounts.backend(&routed.mount).is_none() {
            return;
        }
        self.backend_endpoint = core.mounts.find_row(&routed.mount, &routed.rest);
        self.operation_spec =
            self.backend_endpoint.and_then(|row| row.find_handler(operation)).map(|served| &served.verb);
        self.is_inline = self.backend_endpoint.is_none() || self.marks().is_inline;
    }

    /// Returns whether the node that gets the request must serve it, even if it is not the active one.
    pub(super) fn is_for_this_node(&self) -> bool {
        self.is_alone || self.operation_spec.is_some_and(|verb| verb.node == ServingNode::This)
    }

    /// Returns whether any unsealed node may serve the request.
    pub(super) fn is_for_any_node(&self) -> bool {
        self.operation_spec.is_some_and(|verb| verb.node == ServingNode::Any)
    }

    /// Returns whether the row says that the operation only reads, unless it has to create its object.
    pub(super) fn is_read_only(&self) -> bool {
        self.is_for_any_node() || self.marks().is_read_only
    }

    pub(super) fn contract(&self) -> Option<EndpointContract> {
        self.endpoint.map_or(self.backend_endpoint.map(|row| row.contract()), BuiltinEndpoint::contract)
    }

    /// Returns the marks of the operation. An operation that the path lacks has none.
    pub(super) fn marks(&self) -> &'static OperationSpec {
        self.operation_spec.unwrap_or(&OperationSpec::UNMARKED)
    }

    /// Returns whether the request reads information that only this node has.
    pub(super) fn reads_local_data(&self) -> bool {
        self.operation_spec.is_some_and(|verb| verb.node == ServingNode::This && verb.operation == Operation::Read)
    }

    /// Returns the endpoint of a request to `sys/`.
    pub(super) fn system_endpoint(&self) -> Option<&'static api::endpoint::Endpoint> {
        match self.endpoint {
            Some(BuiltinEndpoint::System(endpoint)) => endpoint,
            _ => None,
        }
    }

    /// Returns the function that serves the request without a check of its token, if there is one.
    pub(super) fn anonymous_handler(&self, request: &Request) -> Option<AnonymousHandler> {
        self.handler?.open.filter(|open| open.accepts_request(request))
    }

    /// Returns whether all operations of the path work without a token. Then an unsupported operation is refused
    /// without a check of the token.
    pub(super) fn path_needs_no_token(&self, request: &Request) -> bool {
        request.operation != Operation::Help && self.system_endpoint().is_some_and(needs_no_token)
    }

    /// Returns whether the request needs no token but runs in a transaction, like a login.
    pub(super) fn is_login(&self) -> bool {
        let has_function = self.handler.is_some_and(|handler| handler.open.is_some());
        self.operation_spec.is_some_and(|verb| verb.access == AccessRule::Open) && !has_function
    }

    /// Returns whether the request deletes data. Such requests are served even if the disk is nearly full, because they
    /// free space and because a revocation cannot wait.
    pub(super) fn frees_space(&self) -> bool {
        self.operation_spec.is_some_and(|verb| verb.frees_space)
    }

    /// Returns what the endpoint does with a wrapping token, whatever the operation is.
    pub(super) fn wrapping_use(&self) -> WrappingUse {
        let served = self.system_endpoint().and_then(|endpoint| endpoint.find_handler(Operation::Update));
        served.map_or(WrappingUse::None, |served| served.wrapping)
    }

    pub(super) fn audit_mode(&self) -> AuditMode {
        self.operation_spec.map_or(AuditMode::Strict, |verb| verb.audit)
    }

    /// Returns whether any valid token is sufficient, without a policy. The request then does not count as a use of the
    /// token.
    pub(super) fn needs_no_policy(&self) -> bool {
        self.operation_spec.is_some_and(|verb| matches!(verb.access, AccessRule::AnyToken | AccessRule::Open))
    }
}
