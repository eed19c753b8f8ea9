//! The type of the server's own endpoints, which are rows in tables:
//! `Endpoint { path, about, fields, verbs: &[update("Adds a key.", serve!(rotate))] }`.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use serde_json::Value;

use crate::Core;
use crate::api::BuiltinEndpoint;
use crate::api::marks::is_in_scope;
use crate::request::approvals::ApprovedRequest;
use crate::request::authorize::AuthorizedRequest;
use crate::request::external::NextStep;
use holdfast_backend::endpoint::{RequestTarget, admit};
use holdfast_backend::logical::endpoint::{self, OperationHandler};
use holdfast_backend::logical::{Error, Operation, Request, Response, Result};
use holdfast_backend::policy::AclRequest;
use holdfast_backend::policy::aliases::{exceeds_limit_of, find_denial};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::runtime::UnixTime;
use holdfast_node::mounts::table::Mount;
use holdfast_node::mounts::view::{MountView, within_tenant};
use holdfast_node::state::UnsealedKeys;
use holdfast_raft::barrier::BarrierTxn;

pub use holdfast_backend::logical::endpoint::{delete, list, patch, read, update};
pub use holdfast_backend::logical::marks::{Recovery, RowScope, Subject};
use holdfast_backend::logical::route::{AccessRule, Params};

/// One of the server's own paths, with the functions that serve it.
pub type Endpoint = endpoint::Endpoint<HandlerFunctions>;

/// The functions that serve an operation. [`serve`] creates this value.
#[derive(Clone, Copy)]
pub struct HandlerFunctions {
    /// Serves a request after its token and policies were checked.
    pub checked: Option<AuthorizedHandler>,
    /// Serves a request without a check of its token.
    pub open: Option<AnonymousHandler>,
}

/// A function that serves a request in the request's transaction.
pub type AuthorizedHandler = for<'a, 'b> fn(&'a Core, &'a mut EndpointContext<'b>) -> BoxFuture<'a, Result<Response>>;

/// A function that also works if the node is sealed or has no cluster.
#[derive(Clone, Copy)]
pub struct AnonymousHandler {
    /// The requests that the function serves.
    pub access: AnonymousAccess,
    /// The function. It returns `None` if the request needs a token after all.
    pub serve: for<'a> fn(&'a Core, &'a Request) -> BoxFuture<'a, Result<Option<Response>>>,
}

/// The requests that are served without a check of their token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AnonymousAccess {
    /// All requests.
    Always,
    /// All requests, but the function may decide that a token is needed.
    HandlerDecides,
    /// Requests without a token.
    WithoutToken,
    /// Requests from a listener that allows access to the list of requests in progress without a token.
    InFlight,
}

impl AnonymousHandler {
    /// Runs the function with the fields that its endpoint declares.
    pub(crate) async fn run(
        self,
        endpoint: Option<&'static Endpoint>,
        core: &Core,
        request: &Request,
    ) -> Result<Option<Response>> {
        let endpoint = endpoint.filter(|row| request.namespace().is_empty() || RowScope::of(row) == RowScope::All);
        let endpoint = endpoint.ok_or_else(Error::unsupported_path)?;
        let (admitted, _) = admit(endpoint, request, RequestTarget::Action)?;
        endpoint.contract().run_with_field_check(&admitted, (self.serve)(core, &admitted)).await
    }

    /// Returns whether the function serves the request.
    pub fn accepts_request(&self, request: &Request) -> bool {
        match self.access {
            AnonymousAccess::Always | AnonymousAccess::HandlerDecides => true,
            AnonymousAccess::WithoutToken => request.token.is_none(),
            AnonymousAccess::InFlight => request.client.access.in_flight_requests,
        }
    }
}

/// An authorized request to one of the server's own endpoints, with all that is needed to serve it.
pub struct EndpointContext<'a> {
    pub unsealed: &'a UnsealedKeys,
    pub txn: &'a mut BarrierTxn,
    /// The caller and the permissions from its policies.
    pub authorized: &'a AuthorizedRequest,
    pub request: &'a Request,
    /// Parameters of the path, in order.
    pub params: Params<'a>,
    /// Time at which the endpoint was called, by the clock that dates and refuses tokens and policies.
    pub now: UnixTime,
    /// Answer of another service to the `question` of an earlier attempt.
    pub external_answer: Option<&'a Value>,
    /// Position at which the previous page of a list has ended; empty for the first page.
    pub list_position: &'a str,
    /// Question that the backend of a mount must ask another service before the request can be served. If it is set,
    /// the answer of this attempt is ignored.
    pub question: Option<(Arc<Mount>, Value)>,
    /// A request that runs after the commit of this one. Its answer replaces that of this one.
    pub(crate) approved: Option<Box<ApprovedRequest>>,
}

impl<'a> EndpointContext<'a> {
    /// Returns the first parameter of the path; empty if there is none.
    pub fn param(&self) -> &'a str {
        self.params.first().copied().unwrap_or_default()
    }

    /// Refuses the request if a policy denies `path`, which is another path of the request's object.
    pub fn check_path_not_denied(&self, path: &str, caseless: &[usize]) -> Result<()> {
        match find_denial(&self.authorized.acl, self.request.operation, path, caseless, &self.request.path) {
            Some(_) => Err(Error::denied()),
            None => Ok(()),
        }
    }

    /// Refuses a write whose fields a policy forbids at `path`, which is another path of the written object.
    pub fn check_limits_of(&self, path: &str, caseless: &[usize]) -> Result<()> {
        let Request { operation, path: own, data, wrap_ttl, .. } = self.request;
        let request = AclRequest { operation: *operation, path: own, data, wrap_ttl: *wrap_ttl };
        if exceeds_limit_of(&self.authorized.acl, &request, path, caseless) { Err(Error::denied()) } else { Ok(()) }
    }

    pub fn namespace(&self) -> NamespaceId {
        self.authorized.namespace.id()
    }

    /// Returns the stored data of the request's mount.
    pub fn mount_view(&mut self) -> MountView<'_> {
        let mount = &self.authorized.mount;
        within_tenant(MountView::new(self.txn, mount.namespace, &mount.uuid), &self.authorized.namespace)
    }
}

/// Creates the [`HandlerFunctions`] of an operation from the names of its functions.
///
/// - `serve!(rotate)`: `rotate(core, context)` serves authorized callers.
/// - `serve!(revoke, value(true))`: `revoke(core, context, true)` serves authorized callers.
/// - `serve!(anonymous = init)`: `init(core, request)` serves all callers, without a token.
/// - `serve!(mounts, anonymous(WithoutToken) = mounts_for_all)`: `mounts_for_all(core, request)` serves requests of
///   this [`AnonymousAccess`].
/// - `serve!(cancel, anonymous(HandlerDecides) = cancel_own)`: `cancel_own(core, request)` returns `None` if the
///   request needs a token.
#[macro_export]
macro_rules! serve_builtin {
    (@checked $checked:path $(, $more:expr)*) => {
        Some(|core, context| {
            let name = concat!(module_path!(), "::", stringify!($checked));
            holdfast_backend::logical::probe::unless_probing(name, Box::pin($checked(core, context $(, $more)*)))
        })
    };
    ($checked:path $(, value($more:expr))*) => {
        $crate::api::endpoint::HandlerFunctions {
            checked: $crate::api::endpoint::serve!(@checked $checked $(, $more)*),
            open: None,
        }
    };
    (anonymous = $open:path $(, value($more:expr))*) => {
        $crate::api::endpoint::HandlerFunctions {
            checked: None,
            open: Some($crate::api::endpoint::AnonymousHandler {
                access: $crate::api::endpoint::AnonymousAccess::Always,
                serve: |core, request| Box::pin(async move { $open(core, request $(, $more)*).await.map(Some) }),
            }),
        }
    };
    ($checked:path $(, value($more:expr))*, anonymous(HandlerDecides) = $open:path) => {
        $crate::api::endpoint::HandlerFunctions {
            checked: $crate::api::endpoint::serve!(@checked $checked $(, $more)*),
            open: Some($crate::api::endpoint::AnonymousHandler {
                access: $crate::api::endpoint::AnonymousAccess::HandlerDecides,
                serve: |core, request| Box::pin($open(core, request $(, $more)*)),
            }),
        }
    };
    ($checked:path, anonymous($access:ident) = $open:path) => {
        $crate::api::endpoint::HandlerFunctions {
            checked: $crate::api::endpoint::serve!(@checked $checked),
            open: Some($crate::api::endpoint::AnonymousHandler {
                access: $crate::api::endpoint::AnonymousAccess::$access,
                serve: |core, request| Box::pin(async move { $open(core, request).await.map(Some) }),
            }),
        }
    };
}
pub use serve_builtin as serve;

/// Serves an authorized request to one of the server's own mounts within the request's transaction.
///
/// # Errors
/// If the path has no endpoint, its endpoint has no such operation, or the function fails.
pub(crate) async fn call_builtin(
    core: &Core,
    found: BuiltinEndpoint,
    unsealed: &UnsealedKeys,
    txn: &mut BarrierTxn,
    authorized: &AuthorizedRequest,
    request: &Request,
    external_answer: Option<&Value>,
    list_position: &str,
) -> Result<NextStep> {
    let (path, operation) = (authorized.rest.as_str(), authorized.operation);
    if operation.writes() && path.ends_with('/') {
        return Err(Error::invalid("cannot write to a path ending in '/'"));
    }
    let endpoint = found.endpoint().ok_or_else(Error::unsupported_path)?;
    // The pipeline has refused closed rows. This check holds even if a later step has changed the path.
    if matches!(found, BuiltinEndpoint::System(_)) && !is_in_scope(core, &authorized.namespace, RowScope::of(endpoint))
    {
        return Err(Error::unsupported_path());
    }
    let served = endpoint.find_handler(operation).ok_or_else(|| match found {
        // Vault has no path that ends with a slash here, as lists do.
        BuiltinEndpoint::Token(_) if operation == Operation::List => Error::unsupported_path(),
        _ => Error::Unsupported,
    })?;
    let params = endpoint.params(path).ok_or_else(Error::unsupported_path)?;
    let serve = served.serve.checked.ok_or(Error::Unsupported)?;
    let now = core.access.time.for_access();
    // Identity also changes its objects at paths without a read, by an id in the body.
    let is_stored = endpoint.find_handler(Operation::Read).is_some() || matches!(found, BuiltinEndpoint::Identity(_));
    let target = match operation {
        _ if !is_stored => RequestTarget::Action,
        Operation::Create if served.creates => RequestTarget::NewObject,
        _ => RequestTarget::Object,
    };
    let (admitted, warnings) = admit(endpoint, request, target)?;
    let mut context = EndpointContext {
        unsealed,
        txn,
        authorized,
        request: &admitted,
        params,
        now,
        external_answer,
        list_position,
        question: None,
        approved: None,
    };
    let response = endpoint.contract().run_with_field_check(&admitted, serve(core, &mut context)).await?;
    if let Some(approved) = context.approved {
        return Ok(NextStep::RunApproved(approved));
    }
    Ok(match context.question {
        Some((mount, question)) => NextStep::QueryExternal(mount, question),
        None => NextStep::Respond(
            warnings.into_iter().fold(endpoint.with_field_warnings(request, response), Response::warn),
        ),
    })
}

/// Returns whether all operations of the endpoint work without a token.
pub(crate) fn needs_no_token(endpoint: &Endpoint) -> bool {
    endpoint.verbs.iter().all(|served| served.access == AccessRule::Open)
}

/// Makes operations work without a token, with answers that have no envelope.
pub(crate) const fn without_token_or_envelope<const N: usize>(
    mut verbs: [OperationHandler<HandlerFunctions>; N],
) -> [OperationHandler<HandlerFunctions>; N] {
    let mut at = 0;
    while at < N {
        verbs[at] = verbs[at].without_authentication().without_envelope();
        at += 1;
    }
    verbs
}
