//! The endpoints that the server serves itself: `sys/`, `auth/token/` and `identity/`. `request::pipeline` calls them.
//!
//! An endpoint checks its input and calls lower modules. Logic that lower modules need does not belong here.

pub mod endpoint;
pub mod identity;
pub(crate) mod marks;
pub(crate) mod path_case;
pub(crate) mod path_target;
mod references;
pub(crate) mod snapshot_rows;
pub mod sys;
pub(crate) mod token;
pub(crate) mod visibility;

use std::sync::Arc;

use crate::feature::Feature;
use holdfast_backend::logical::Operation;
use holdfast_backend::logical::contract::EndpointContract;
use holdfast_backend::logical::endpoint::EndpointInfo;
use holdfast_backend::logical::marks::Recovery;
use holdfast_backend::logical::route::OperationSpec;

/// A response names at most this many restrictions of one kind.
pub(crate) const WARNINGS_MAX: usize = 20;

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

/// The rows of the server's own mounts, including those of its features. Cheap to clone.
#[derive(Clone)]
pub struct BuiltinRows {
    system: Arc<[&'static endpoint::Endpoint]>,
}

impl BuiltinRows {
    pub fn new(features: &[Box<dyn Feature>]) -> BuiltinRows {
        BuiltinRows { system: sys::rows().chain(features.iter().flat_map(|feature| feature.rows())).collect() }
    }

    /// Returns the path of each mount, with its endpoints.
    pub fn by_mount(&self) -> [(&'static str, Vec<EndpointInfo>); 3] {
        [
            ("sys/", self.system().map(endpoint::Endpoint::to_info).collect()),
            ("auth/token/", token::endpoint_rows().collect()),
            ("identity/", identity::endpoint_rows().collect()),
        ]
    }

    /// Returns the rows of `sys/`.
    pub fn system(&self) -> impl Iterator<Item = &'static endpoint::Endpoint> {
        self.system.iter().copied()
    }

    /// Finds the endpoint of a request; `None` if a backend serves the request. The server's own mounts have fixed
    /// paths, so this needs no mount table, which a sealed node could not read.
    pub(crate) fn find(&self, path: &str) -> Option<BuiltinEndpoint> {
        let (first, rest) = path.split_once('/')?;
        match first {
            "sys" => Some(BuiltinEndpoint::System(self.find_system(rest))),
            "identity" => Some(BuiltinEndpoint::Identity(identity::find_endpoint(rest))),
            "auth" => rest.strip_prefix("token/").map(|rest| BuiltinEndpoint::Token(token::find_endpoint(rest))),
            _ => None,
        }
    }

    /// Finds the endpoint of a path below `sys/`.
    pub fn find_system(&self, rest: &str) -> Option<&'static endpoint::Endpoint> {
        let (endpoint, params) = endpoint::Endpoint::find(self.system(), rest)?;
        // The path `mounts/` names no mount. It is not the endpoint `mounts` either: a policy that denies `mounts` does
        // not deny `mounts/`.
        let is_named = params.first() != Some(&"") || endpoint.find_handler(Operation::List).is_some();
        is_named.then_some(endpoint)
    }

    pub fn operation_spec(&self, path: &str, operation: Operation) -> Option<&'static OperationSpec> {
        self.find(path)?.operation_spec(operation)
    }

    /// Returns whether the row of a path within a namespace demands sudo for a recovery from a loaded snapshot.
    pub fn recovery_needs_sudo(&self, path: &str) -> bool {
        self.find(path).is_some_and(BuiltinEndpoint::recovery_needs_sudo)
    }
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
