//! The argument and the result of an endpoint's function.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;

use crate::logical::pattern::Params;
use crate::logical::{Error, Request, Response};
use crate::{ExternalIntent, Login, MountCache, MountTxn, NewLease, token};
use holdfast_base::limits::Limits;
use holdfast_base::runtime::{Entropy, Offload, UnixTime};

/// A request to a backend, with everything that the backend needs to serve it.
pub struct Call<'a> {
    /// The request with its full path.
    pub request: &'a Request,
    /// Canonical path relative to the mount.
    pub path: &'a str,
    /// Path of the mount with a slash at the end. That of an auth method begins with `auth/`.
    pub mount: &'a str,
    /// Accessor of the mount.
    pub accessor: &'a str,
    /// Options of the mount, such as `version`.
    pub options: &'a BTreeMap<String, String>,
    /// TTL of a lease if the backend sets none.
    pub default_lease: Duration,
    /// Maximum TTL of a lease.
    pub max_lease: Duration,
    /// Record of the caller's token; `None` if the path needs no token.
    pub caller: Option<&'a token::Entry>,
    /// HMAC of the caller's token id, for data that belongs to the token; `None` without a token.
    pub cubbyhole: Option<&'a token::Hash>,
    /// Returns the value of a template's placeholder, such as `identity.entity.name`, for the caller's entity.
    pub identity: &'a (dyn Fn(&str) -> Option<String> + Send + Sync),
    /// Parameters of the path, in order.
    pub params: Params<'a>,
    /// Answer of [`crate::Backend::ask`] for this request; `None` before the first question.
    pub told: Option<&'a Value>,
    /// The mount's part of the transaction.
    pub txn: &'a mut dyn MountTxn,
    /// Wall time of the request, which was read once.
    pub now: UnixTime,
    /// Source of random ids and nonces.
    pub entropy: &'a Entropy,
    /// Thread pools for slow computations, such as password hashes and RSA keys.
    pub offload: &'a Offload,
    /// Sizes of pages.
    pub limits: &'static Limits,
    /// Memory of the backend for this mount.
    pub kept: &'a MountCache,
}

/// Result of a request to a backend.
#[derive(Debug)]
pub enum Effect {
    /// The answer to the client.
    Answer(Response),
    /// A successful login: the core creates a token and returns it.
    Login(Box<Login>),
    /// A failed login. The core returns the error and counts the failure. After several failures in a row, the name is
    /// locked out.
    Refuse {
        /// Name of the alias that a successful login would have, even if the user does not exist.
        name: String,
        /// Error for the client.
        error: Error,
    },
    /// Like [`Effect::Refuse`], if the method knows that the name does not exist. The client sees no difference, but
    /// the failures of such names never take the place of a user's.
    RefuseUnknown {
        /// Name that the client has tried.
        name: String,
        /// Error for the client.
        error: Error,
    },
    /// The empty answer to the deletion of a user. The core ends the user's tokens, and removes its alias, so that a new user
    /// of that name inherits nothing.
    DeleteUser {
        alias: String,
        /// Path of the user's logins, relative to the mount.
        login_path: String,
    },
    /// An answer whose secret is valid until its lease ends.
    Lease(Response, NewLease),
    /// A question to another service. The writes of this transaction are discarded.
    Ask(Value),
    /// A planned change in another service. The core commits it together with the writes of this transaction.
    Act(ExternalIntent),
}

impl From<Response> for Effect {
    fn from(response: Response) -> Effect {
        Effect::Answer(response)
    }
}

impl From<(Response, Option<NewLease>)> for Effect {
    fn from((response, lease): (Response, Option<NewLease>)) -> Effect {
        match lease {
            Some(lease) => Effect::Lease(response, lease),
            None => Effect::Answer(response),
        }
    }
}
