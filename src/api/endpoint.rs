//! The type of the server's own endpoints, which are rows in tables:
//! `Endpoint { path, about, fields, verbs: &[update("Adds a key.", serve!(rotate))] }`.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use serde_json::Value;

use crate::api::Found;
use crate::barrier::BarrierTxn;
use crate::core::Core;
use crate::logical::endpoint::{self, Served};
use crate::logical::{Error, Operation, Request, Response, Result};
use crate::mounts::table::Mount;
use crate::mounts::view::MountView;
use crate::request::authorize::Authorized;
use crate::request::external::Next;
use crate::runtime::UnixTime;
use crate::state::Unsealed;

pub(crate) use crate::logical::endpoint::{delete, list, patch, read, update};
use crate::logical::route::{Access, Params};

/// One of the server's own paths, with the functions that serve it.
pub(crate) type Endpoint = endpoint::Endpoint<Serve>;

/// The functions that serve an operation. [`serve`] creates this value.
#[derive(Clone, Copy)]
pub(crate) struct Serve {
    /// Serves a request after its token and policies were checked.
    pub checked: Option<Checked>,
    /// Serves a request without a check of its token.
    pub open: Option<Open>,
}

/// A function that serves a request in the request's transaction.
pub(crate) type Checked = for<'a, 'b> fn(&'a Core, &'a mut EndpointContext<'b>) -> BoxFuture<'a, Result<Response>>;

/// A function that also works if the node is sealed or has no cluster.
#[derive(Clone, Copy)]
pub(crate) struct Open {
    /// The requests that the function serves.
    pub door: Door,
    /// The function. It returns `None` if the request needs a token after all.
    pub serve: for<'a> fn(&'a Core, &'a Request) -> BoxFuture<'a, Result<Option<Response>>>,
}

/// The requests that are served without a check of their token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Door {
    /// All requests.
    Anybody,
    /// All requests, but the function may decide that a token is needed.
    Unsure,
    /// Requests without a token.
    WithoutToken,
    /// Requests from a listener that allows access to the list of requests in progress without a token.
    InFlight,
}

impl Open {
    /// Runs the function with the fields that its endpoint declares.
    pub async fn run(self, endpoint: Option<&Endpoint>, core: &Core, request: &Request) -> Result<Option<Response>> {
        let contract = endpoint.ok_or_else(Error::unsupported_path)?.contract();
        let admitted = contract.admit(request)?;
        contract.watch(&admitted, (self.serve)(core, &admitted)).await
    }

    /// Returns whether the function serves the request.
    pub fn lets(&self, request: &Request) -> bool {
        match self.door {
            Door::Anybody | Door::Unsure => true,
            Door::WithoutToken => request.token.is_none(),
            Door::InFlight => request.client.access.in_flight_requests,
        }
    }
}

/// An authorized request to one of the server's own endpoints, with all that is needed to serve it.
pub(crate) struct EndpointContext<'a> {
    pub unsealed: &'a Unsealed,
    pub txn: &'a mut BarrierTxn,
    /// The caller and the permissions from its policies.
    pub authorized: &'a Authorized,
    pub request: &'a Request,
    /// Parameters of the path, in order.
    pub params: Params<'a>,
    /// Time at which the endpoint was called.
    pub now: UnixTime,
    /// Answer of another service to the `question` of an earlier attempt.
    pub external_answer: Option<&'a Value>,
    /// Question that the backend of a mount must ask another service before the request can be served. If it is set,
    /// the answer of this attempt is ignored.
    pub question: Option<(Arc<Mount>, Value)>,
}

impl<'a> EndpointContext<'a> {
    /// Returns the first parameter of the path; empty if there is none.
    pub fn param(&self) -> &'a str {
        self.params.first().copied().unwrap_or_default()
    }

    /// Returns the stored data of the request's mount.
    pub fn mount_view(&mut self) -> MountView<'_> {
        let mount = &self.authorized.mount;
        MountView::new(self.txn, mount.namespace, &mount.uuid)
    }
}

/// Creates the [`Serve`] of an operation from the names of its functions.
///
/// - `serve!(rotate)`: `rotate(core, context)` serves authorized callers.
/// - `serve!(revoke, true)`: `revoke(core, context, true)` serves authorized callers.
/// - `serve!(openly init)`: `init(core, request)` serves all callers, without a token.
/// - `serve!(mounts; WithoutToken mounts_for_all)`: `mounts_for_all(core, request)` serves requests of this [`Door`].
/// - `serve!(cancel; unsure cancel_own)`: `cancel_own(core, request)` returns `None` if the request needs a token.
macro_rules! serve {
    ($checked:path $(, $more:expr)*) => {
        $crate::api::endpoint::Serve {
            checked: Some(|core, context| Box::pin($checked(core, context $(, $more)*))),
            open: None,
        }
    };
    (openly $open:path $(, $more:expr)*) => {
        $crate::api::endpoint::Serve {
            checked: None,
            open: Some($crate::api::endpoint::Open {
                door: $crate::api::endpoint::Door::Anybody,
                serve: |core, request| Box::pin(async move { $open(core, request $(, $more)*).await.map(Some) }),
            }),
        }
    };
    ($checked:path $(, $more:expr)*; unsure $open:path) => {
        $crate::api::endpoint::Serve {
            checked: Some(|core, context| Box::pin($checked(core, context $(, $more)*))),
            open: Some($crate::api::endpoint::Open {
                door: $crate::api::endpoint::Door::Unsure,
                serve: |core, request| Box::pin($open(core, request $(, $more)*)),
            }),
        }
    };
    ($checked:path; $door:ident $open:path) => {
        $crate::api::endpoint::Serve {
            checked: Some(|core, context| Box::pin($checked(core, context))),
            open: Some($crate::api::endpoint::Open {
                door: $crate::api::endpoint::Door::$door,
                serve: |core, request| Box::pin(async move { $open(core, request).await.map(Some) }),
            }),
        }
    };
}
pub(crate) use serve;

/// Serves an authorized request to one of the server's own mounts within the request's transaction.
///
/// # Errors
/// If the path has no endpoint, its endpoint has no such operation, or the function fails.
pub(crate) async fn call(
    core: &Core,
    found: Found,
    unsealed: &Unsealed,
    txn: &mut BarrierTxn,
    authorized: &Authorized,
    request: &Request,
    external_answer: Option<&Value>,
) -> Result<Next> {
    let (path, operation) = (authorized.rest.as_str(), authorized.operation);
    if operation.writes() && path.ends_with('/') {
        return Err(Error::invalid("cannot write to a path ending in '/'"));
    }
    let endpoint = found.endpoint().ok_or_else(Error::unsupported_path)?;
    let served = endpoint.verb(operation).ok_or_else(|| match found {
        // Vault has no path that ends with a slash here, as lists do.
        Found::Token(_) if operation == Operation::List => Error::unsupported_path(),
        _ => Error::Unsupported,
    })?;
    let params = endpoint.params(path).ok_or_else(Error::unsupported_path)?;
    let serve = served.serve.checked.ok_or(Error::Unsupported)?;
    let now = core.runtime.clock.now();
    let admitted = endpoint.contract().admit(request)?;
    let mut context =
        EndpointContext { unsealed, txn, authorized, request: &admitted, params, now, external_answer, question: None };
    let response = endpoint.contract().watch(&admitted, serve(core, &mut context)).await?;
    Ok(match context.question {
        Some((mount, question)) => Next::Ask(mount, question),
        None => Next::Answer(endpoint.warn(request, response)),
    })
}

/// Returns whether all operations of the endpoint work without a token.
pub(crate) fn is_for_all(endpoint: &Endpoint) -> bool {
    endpoint.verbs.iter().all(|served| served.access == Access::Open)
}

/// Makes operations work without a token, with answers that have no envelope.
pub(crate) const fn open_and_bare<const N: usize>(mut verbs: [Served<Serve>; N]) -> [Served<Serve>; N] {
    let mut at = 0;
    while at < N {
        verbs[at] = verbs[at].open().bare();
        at += 1;
    }
    verbs
}
