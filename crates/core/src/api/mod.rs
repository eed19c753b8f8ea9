//! The endpoints that the server serves itself: `sys/`, `auth/token/` and `identity/`. `request::pipeline` calls them.
//!
//! An endpoint checks its input and calls lower modules. Logic that lower modules need does not belong here.

pub(crate) mod endpoint;
pub(crate) mod identity;
pub(crate) mod marks;
pub(crate) mod path_case;
pub(crate) mod path_target;
mod references;
pub(crate) mod snapshot_rows;
pub mod sys;
pub(crate) mod token;
pub(crate) mod visibility;

use holdfast_backend::logical::Operation;
use holdfast_backend::logical::contract::EndpointContract;
use holdfast_backend::logical::endpoint::EndpointInfo;
use holdfast_backend::logical::marks::Recovery;
use holdfast_backend::logical::route::OperationSpec;

/// The endpoint of a request to one of the server's own mounts; `None` if the mount has no such path.
#[derive(Clone, Copy)]
pub(crate) enum BuiltinEndpoint {
    /// An endpoint of `sys/`.
    System(Option<&'static endpoint::Endpoint>),
    /// An endpoint of `auth/token/`.
    Token(Option<&'static endpoint::Endpoint>),
    /// An endpoint of `identity/`.
    Identity(Option<&'static endpoint::Endpoint>),
}

/// Finds the endpoint of a request; `None` if a backend serves the request. The server's own mounts have fixed paths,
/// so this needs no mount table, which a sealed node could not read.
pub(crate) fn find_endpoint(path: &str) -> Option<BuiltinEndpoint> {
    let (first, rest) = path.split_once('/')?;
    match first {
        "sys" => Some(BuiltinEndpoint::System(sys::find_endpoint(rest))),
        "identity" => Some(BuiltinEndpoint::Identity(identity::find_endpoint(rest))),
        "auth" => rest.strip_prefix("token/").map(|rest| BuiltinEndpoint::Token(token::find_endpoint(rest))),
        _ => None,
    }
}

/// Returns the server's own mounts: the path of each, with its endpoints.
pub fn builtin_endpoint_rows() -> [(&'static str, Vec<EndpointInfo>); 3] {
    [
        ("sys/", sys::endpoint_rows().collect()),
        ("auth/token/", token::endpoint_rows().collect()),
        ("identity/", identity::endpoint_rows().collect()),
    ]
}

/// Returns whether the row of a path within a namespace demands sudo for a recovery from a loaded snapshot.
pub fn recovery_needs_sudo(path: &str) -> bool {
    find_endpoint(path).is_some_and(BuiltinEndpoint::recovery_needs_sudo)
}

impl BuiltinEndpoint {
    pub fn endpoint(self) -> Option<&'static endpoint::Endpoint> {
        let (BuiltinEndpoint::System(endpoint)
        | BuiltinEndpoint::Token(endpoint)
        | BuiltinEndpoint::Identity(endpoint)) = self;
        endpoint
    }

    pub fn recovery_needs_sudo(self) -> bool {
        self.operation_spec(Operation::Update).is_some_and(|spec| spec.recovery == Some(Recovery::Mount))
    }

    pub fn contract(self) -> Option<EndpointContract> {
        Some(self.endpoint()?.contract())
    }

    /// Returns the properties of an operation on the endpoint, if the endpoint has this operation.
    pub fn operation_spec(self, operation: Operation) -> Option<&'static OperationSpec> {
        self.endpoint()?.find_handler(operation).map(|served| &served.verb)
    }
}
