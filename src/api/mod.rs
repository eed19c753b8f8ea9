//! The endpoints that the server serves itself: `sys/`, `auth/token/` and `identity/`. `request::pipeline` calls them.
//!
//! An endpoint checks its input and calls lower modules. Logic that lower modules need does not belong here.

pub(crate) mod endpoint;
pub(crate) mod identity;
pub(crate) mod path_case;
pub(crate) mod sys;
pub(crate) mod token;

#[doc(hidden)]
pub use crate::request::pipeline::{BodyLimit, admit, process_request as handle, refuse};

use crate::logical::Operation;

use crate::logical::contract::Contract;
use crate::logical::endpoint::Row;
use crate::logical::route::Verb;

/// The endpoint of a request to one of the server's own mounts; `None` if the mount has no such path.
#[derive(Clone, Copy)]
pub(crate) enum Found {
    /// An endpoint of `sys/`.
    System(Option<&'static endpoint::Endpoint>),
    /// An endpoint of `auth/token/`.
    Token(Option<&'static endpoint::Endpoint>),
    /// An endpoint of `identity/`.
    Identity(Option<&'static endpoint::Endpoint>),
}

/// Finds the endpoint of a request; `None` if a backend serves the request. The server's own mounts have fixed paths,
/// so this needs no mount table, which a sealed node could not read.
pub(crate) fn find(path: &str) -> Option<Found> {
    let (first, rest) = path.split_once('/')?;
    match first {
        "sys" => Some(Found::System(sys::find(rest))),
        "identity" => Some(Found::Identity(identity::find(rest))),
        "auth" => rest.strip_prefix("token/").map(|rest| Found::Token(token::find(rest))),
        _ => None,
    }
}

/// Returns the server's own mounts: the path of each, with its endpoints.
pub fn rows() -> [(&'static str, Vec<Row>); 3] {
    [
        ("sys/", sys::rows().collect()),
        ("auth/token/", token::rows().collect()),
        ("identity/", identity::rows().collect()),
    ]
}

impl Found {
    pub fn endpoint(self) -> Option<&'static endpoint::Endpoint> {
        let (Found::System(endpoint) | Found::Token(endpoint) | Found::Identity(endpoint)) = self;
        endpoint
    }

    pub fn contract(self) -> Option<Contract> {
        Some(self.endpoint()?.contract())
    }

    /// Returns the properties of an operation on the endpoint, if the endpoint has this operation.
    pub fn verb(self, operation: Operation) -> Option<&'static Verb> {
        self.endpoint()?.verb(operation).map(|served| &served.verb)
    }
}
