//! `auth/token/*`: tokens and their roles, with one file for each area. [`routes`] is the table of all paths.

mod create;
mod lookup;
mod renew;
mod revoke;
mod roles;
mod routes;
mod tidy;

use std::sync::Arc;

use futures_util::future::BoxFuture;
use serde_json::Value;

use crate::api::endpoint::function;
use crate::audit::redact::HASH_PREFIX;
use crate::barrier::BarrierTxn;
use crate::core::Core;
use crate::limits;
use crate::logical::endpoint::{self, Row};
use crate::logical::{Error, Operation, Request, Response, Result};
use crate::mounts::table::Mount;
use crate::request::authorize::{Authorized, Caller, Live};
use crate::request::external::Next;
use crate::state::Unsealed;
use crate::token::Role;
use crate::token::ttl::Bounds;
use crate::token::{self, Entry, Hash, batch, keys, role};

/// A request to the token mount, with all that is needed to serve it.
pub(crate) struct Tokens<'a> {
    pub(crate) core: &'a Core,
    pub(crate) unsealed: &'a Unsealed,
    pub(crate) txn: &'a mut BarrierTxn,
    pub(crate) authorized: &'a Authorized,
    request: &'a Request,
    /// Parameters of the path, in order.
    params: Vec<&'a str>,
    /// Answer of another service to the `question` of an earlier attempt.
    told: Option<&'a Value>,
    /// Question that a backend must ask another service before the request can be served. If it is set, the answer of
    /// this attempt is ignored.
    question: Option<(Arc<Mount>, Value)>,
}

pub(crate) type Endpoint = endpoint::Endpoint<Serve>;

/// A method of [`Tokens`].
pub(crate) type Serve = for<'a, 'b> fn(&'a mut Tokens<'b>) -> BoxFuture<'a, Result<Response>>;

/// Refers to the method of [`Tokens`] that serves an operation, with the rest of its arguments.
macro_rules! serve {
    ($method:ident $(, $more:expr)*) => {{
        const SERVE: $crate::api::token::Serve = |tokens| Box::pin(tokens.$method($($more),*));
        SERVE
    }};
}
use serve;

/// Returns all endpoints of the token mount, without their functions.
pub(crate) fn rows() -> impl Iterator<Item = Row> {
    routes::ENDPOINTS.iter().map(Endpoint::row)
}

/// Finds the endpoint for a path within the token mount.
pub(crate) fn find(path: &str) -> Option<&'static Endpoint> {
    let (endpoint, params) = Endpoint::find(routes::ENDPOINTS.iter(), path)?;
    let is_folder = endpoint.verb(Operation::List).is_some();
    let is_named = !endpoint.path.contains("{role_name}") || params.first().copied().is_some_and(role::is_name);
    // Only the path of a list may end with a slash.
    (is_named && (is_folder || !path.ends_with('/'))).then_some(endpoint)
}

/// Serves the token auth method within a request's transaction.
pub(crate) async fn serve_request(
    core: &Core,
    endpoint: Option<&'static Endpoint>,
    unsealed: &Unsealed,
    txn: &mut BarrierTxn,
    authorized: &Authorized,
    request: &Request,
    told: Option<&Value>,
) -> Result<Next> {
    let (endpoint, serve, params) = function(endpoint, authorized).map_err(|error| match error {
        // Vault has no path that ends with a slash here, as lists do.
        Error::Unsupported if authorized.operation == Operation::List => Error::unsupported_path(),
        error => error,
    })?;
    let admitted = endpoint.contract().admit(request)?;
    let mut tokens = Tokens { core, unsealed, txn, authorized, request: &admitted, params, told, question: None };
    let response = endpoint.contract().watch(&admitted, serve(&mut tokens)).await?;
    Ok(match tokens.question {
        Some((mount, question)) => Next::Ask(mount, question),
        None => Next::Answer(endpoint.warn(request, response)),
    })
}

/// Returns whether the role in the path of a write to a token role exists.
pub(crate) async fn role_exists(endpoint: &'static Endpoint, txn: &mut BarrierTxn, path: &str) -> Result<bool> {
    let params = endpoint.params(path).ok_or_else(Error::unsupported_path)?;
    Ok(txn.get(&Role::key(params.first().copied().unwrap_or_default())).await?.is_some())
}

impl Tokens<'_> {
    fn caller(&self) -> Result<&Caller> {
        self.authorized.caller()
    }

    /// Returns the limits for TTLs: those of the mount, or else of the server.
    fn bounds(&self) -> Bounds {
        self.core.mounts.lease_bounds(&self.authorized.mount)
    }

    /// Returns the token in the request's path or body, with a warning if it is in the path.
    fn named(&self) -> Result<(Option<String>, Option<&'static str>)> {
        match self.params.first().filter(|token| !token.is_empty()) {
            Some(token) => Ok((Some((*token).to_string()), Some(TOKEN_IN_PATH))),
            None => Ok((self.request.text("token")?.filter(|token| !token.is_empty()), None)),
        }
    }

    /// Like [`Tokens::named`], but fails if the request has no token.
    fn required(&self) -> Result<(String, Option<&'static str>)> {
        let (id, warning) = self.named()?;
        Ok((id.ok_or_else(|| Error::invalid("missing token ID"))?, warning))
    }

    /// Returns the accessor in the request's path or body, with a warning if it is in the path. The request may also
    /// have the accessor's hash from an audit log.
    async fn accessor(&self) -> Result<(String, Option<&'static str>)> {
        let (accessor, warning) = match self.params.first() {
            Some(accessor) => ((*accessor).to_string(), Some(ACCESSOR_IN_PATH)),
            None => {
                let accessor = self.request.text("accessor")?.filter(|accessor| !accessor.is_empty());
                let missing = || Error::invalid("1 error occurred:\n\t* missing accessor\n\n");
                (accessor.ok_or_else(missing)?, None)
            }
        };
        if !accessor.starts_with(HASH_PREFIX) {
            return Ok((accessor, warning));
        }
        if !self.authorized.sudo {
            return Err(Error::invalid("root or sudo privileges required to find a token by a hashed accessor"));
        }
        match self.of_hash(&accessor).await? {
            Some(found) => Ok((found, warning)),
            None => Err(Error::invalid(UNKNOWN_HASH)),
        }
    }

    async fn live(&mut self, id: &str) -> Result<Option<Live>> {
        self.core.access.live_token_of(self.unsealed, self.txn, id).await
    }

    /// Returns the valid token with this accessor.
    async fn by_accessor(&mut self, accessor: &str) -> Result<(Hash, Arc<Entry>)> {
        let invalid = || Error::invalid("1 error occurred:\n\t* invalid accessor\n\n");
        let found = token::store::by_accessor(self.txn, &self.unsealed.secrets.salt, accessor).await?;
        let (hash, _) = found.ok_or_else(invalid)?;
        let entry = self.core.access.live_token(self.unsealed, self.txn, &hash).await?.ok_or_else(invalid)?;
        Ok((hash, entry))
    }
}

fn warned(response: Response, warning: Option<&'static str>) -> Response {
    match warning {
        Some(warning) => response.warn(warning),
        None => response,
    }
}

const TOKEN_IN_PATH: &str = "Using a token in the path is unsafe as the token can be logged in many places. Please use \
                             POST or PUT with the token passed in via the \"token\" parameter.";

/// A success would hide that a stolen token stays valid.
const UNKNOWN_HASH: &str = "no valid token has an accessor with this hash. Either the token has expired or was revoked, \
                            or the audit device that logged the hash was disabled later: a device that is enabled \
                            again has other hashes. To find the accessor, list auth/token/accessors, and compare what \
                            auth/token/lookup-accessor returns with the name and the times in the audit log";

const ACCESSOR_IN_PATH: &str = "Using an accessor in the path is unsafe as the accessor can be logged in many places. \
                                Please use POST or PUT with the accessor passed in via the \"accessor\" parameter.";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::telemetry::log::IN_PATH;

    /// Otherwise the audit log would have the token or accessor in plain text.
    #[test]
    fn audit_hashes_tokens_in_paths() {
        let mut found = 0;
        for row in rows() {
            if let Some((begin, _)) = row.path.split_once("{token}").or(row.path.split_once("{accessor}")) {
                let path = format!("auth/token/{begin}");
                assert!(IN_PATH.contains(&path.as_str()), "telemetry::log::IN_PATH lacks {path}");
                found += 1;
            }
        }
        assert!(found > 0, "no endpoint has a token in its path any more: IN_PATH can go");
    }
}
