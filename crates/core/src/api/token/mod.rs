//! `auth/token/*`: tokens and their roles, with one file for each area. [`routes`] is the table of all paths.

mod create;
mod list;
mod lookup;
mod renew;
mod revoke;
mod roles;
mod routes;
mod tidy;

pub(crate) use lookup::count_tokens;

use std::sync::Arc;

use crate::Core;
use crate::api::endpoint::{Endpoint, EndpointContext};
use crate::api::token::lookup::accessor_of_hash;
use crate::request::authenticate::ValidToken;
use holdfast_backend::logical::endpoint::EndpointInfo;
use holdfast_backend::logical::{Error, Operation, Request, Response, Result};
use holdfast_backend::token::Role;
use holdfast_backend::token::ttl::TtlBounds;
use holdfast_backend::token::{self, Entry, Hash, keys, role};
use holdfast_base::limits;
use holdfast_node::audit::redact::HASH_PREFIX;
use holdfast_node::mounts::table::Mount;
use holdfast_node::token_store::{self, batch};
use holdfast_raft::barrier::BarrierTxn;

pub(crate) fn rows() -> impl Iterator<Item = &'static Endpoint> {
    routes::ENDPOINTS.iter()
}

/// Returns all endpoints of the token mount, without their functions.
pub(crate) fn endpoint_rows() -> impl Iterator<Item = EndpointInfo> {
    rows().map(Endpoint::to_info)
}

/// Finds the endpoint for a path within the token mount.
pub(crate) fn find_endpoint(path: &str) -> Option<&'static Endpoint> {
    let (endpoint, params) = Endpoint::find(routes::ENDPOINTS.iter(), path)?;
    let is_folder = endpoint.find_handler(Operation::List).is_some();
    let is_named = !endpoint.path.contains("{role_name}") || params.first().copied().is_some_and(role::is_valid_name);
    // Only the path of a list may end with a slash.
    (is_named && (is_folder || !path.ends_with('/'))).then_some(endpoint)
}

/// Returns whether the role in the path of a write to a token role exists.
pub(crate) async fn role_exists(endpoint: &'static Endpoint, txn: &mut BarrierTxn, path: &str) -> Result<bool> {
    let params = endpoint.params(path).ok_or_else(Error::unsupported_path)?;
    Ok(txn.get(&Role::key(params.first().copied().unwrap_or_default())).await?.is_some())
}

fn ttl_bounds<'a>(core: &'a Core, context: &EndpointContext<'a>) -> impl Future<Output = Result<TtlBounds>> + use<'a> {
    core.mounts.lease_bounds_in_tenant(context.unsealed, &context.authorized.mount)
}

/// Returns the token in the request's path or body, with a warning if it is in the path.
fn token_in_request(context: &EndpointContext<'_>) -> Result<(Option<String>, Option<&'static str>)> {
    match context.params.first().filter(|token| !token.is_empty()) {
        Some(token) => Ok((Some((*token).to_string()), Some(TOKEN_IN_PATH))),
        None => Ok((context.request.text("token")?.filter(|token| !token.is_empty()), None)),
    }
}

const NO_TOKEN: &str = "missing token ID";

/// Like [`token_in_request`], but fails if the request has no token.
fn required_token(context: &EndpointContext<'_>) -> Result<(String, Option<&'static str>)> {
    let (id, warning) = token_in_request(context)?;
    Ok((id.ok_or_else(|| Error::invalid(NO_TOKEN))?, warning))
}

/// Returns the accessor in the request's path or body, with a warning if it is in the path. The request may also
/// have the accessor's hash from an audit log.
async fn accessor_in_request(core: &Core, context: &EndpointContext<'_>) -> Result<(String, Option<&'static str>)> {
    let (accessor, warning) = match context.params.first() {
        Some(accessor) => ((*accessor).to_string(), Some(ACCESSOR_IN_PATH)),
        None => (context.request.required_text("accessor")?, None),
    };
    if !accessor.starts_with(HASH_PREFIX) {
        return Ok((accessor, warning));
    }
    if !context.authorized.sudo {
        return Err(Error::invalid("root or sudo privileges required to find a token by a hashed accessor"));
    }
    match accessor_of_hash(core, context, &accessor).await? {
        Some(found) => Ok((found, warning)),
        None => Err(Error::invalid(UNKNOWN_HASH)),
    }
}

async fn find_valid_token(core: &Core, context: &mut EndpointContext<'_>, id: &str) -> Result<Option<ValidToken>> {
    let found = core.access.valid_token_by_id(context.unsealed, context.txn, id).await?;
    Ok(found.filter(|found| is_in_namespace(context, &found.entry)))
}

/// The pipeline has moved the request to the namespace of the token that it names. Policies were asked only there.
fn is_in_namespace(context: &EndpointContext<'_>, entry: &Entry) -> bool {
    entry.namespace == context.namespace().number()
}

/// Returns the valid token with this accessor.
async fn token_by_accessor(
    core: &Core,
    context: &mut EndpointContext<'_>,
    accessor: &str,
) -> Result<(Hash, Arc<Entry>)> {
    let invalid = || Error::invalid("1 error occurred:\n\t* invalid accessor\n\n");
    let found = token_store::find_by_accessor(context.txn, &context.unsealed.secrets.salt, accessor).await?;
    let (hash, _) = found.ok_or_else(invalid)?;
    let found = core.access.valid_token_by_hash(context.unsealed, context.txn, &hash).await?.ok_or_else(invalid)?;
    Ok((hash, found.entry))
}

fn with_warning(response: Response, warning: Option<&'static str>) -> Response {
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
    use holdfast_base::telemetry::log::IN_PATH;

    /// Otherwise the audit log would have the token or accessor in plain text.
    #[test]
    fn audit_hashes_tokens_in_paths() {
        let mut found = 0;
        for row in endpoint_rows() {
            if let Some((begin, _)) = row.path.split_once("{token}").or(row.path.split_once("{accessor}")) {
                let path = format!("auth/token/{begin}");
                assert!(IN_PATH.contains(&path.as_str()), "telemetry::log::IN_PATH lacks {path}");
                found += 1;
            }
        }
        assert!(found > 0, "no endpoint has a token in its path any more: IN_PATH can go");
    }
}
