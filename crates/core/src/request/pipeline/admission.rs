//! Checks of a request before its body is read: rate limits, and the size of the body that the caller may send.
//!
//! These checks only refuse. The pipeline checks an admitted request again, and counts it for the rate limits.

use std::borrow::Cow;
use std::pin::pin;

use futures_util::future::BoxFuture;

use crate::Core;
use crate::request::authorize::Caller;
use crate::request::pipeline::election::linearize_after_election;
use crate::request::pipeline::namespace::locate;
use crate::request::rate_limits::{CountMode, RateDecision};
use crate::request::record_sizes::new_account;
use holdfast_backend::logical::route::{AccessRule, OperationSpec, WrappingUse};
use holdfast_backend::logical::{Error, Request, Result};
use holdfast_base::limits::http as limits;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::runtime::box_in_place;
use holdfast_base::runtime::meter::Meter;
use holdfast_base::runtime::slots::{Account, Owner};
use holdfast_node::replication::secondary_error;
use holdfast_node::state::UnsealedKeys;
use holdfast_raft::barrier::BarrierTxn;

/// A limit for the body of one request, below that of the listener.
#[derive(Debug)]
pub struct BodyLimit {
    pub bytes: usize,
    /// Error for a longer body.
    pub refusal: Error,
}

/// Decides whether the body of a request is read. `request` has no fields yet. `may_be_large` means that the body may
/// take much memory: then the result has a limit if the endpoint needs no token or the caller has no valid one.
///
/// # Errors
/// If the client has used up its rate limit.
// The future is boxed so that this crate compiles it, and not the crate that awaits it.
#[inline(never)]
pub fn admit_body<'a>(
    core: &'a Core,
    request: &'a Request,
    may_be_large: bool,
) -> BoxFuture<'a, Result<Option<BodyLimit>>> {
    // Most requests end here, before their namespace is resolved.
    if !may_be_large && !core.limits.may_have_rate_limits() {
        return Box::pin(std::future::ready(Ok(None)));
    }
    box_in_place(|| async move {
        let request = &*within_namespace(core, request).await;
        check_rate_limits_early(core, request, CountMode::OnlyIfRefused).await?;
        Ok(if may_be_large { Box::pin(body_limit(core, request)).await } else { None })
    })
}

/// Counts a request that is refused because of its body. Returns the error for the client.
pub async fn refuse_body(core: &Core, request: &Request, error: Error) -> Error {
    let request = &*within_namespace(core, request).await;
    if let Err(too_many) = check_rate_limits_early(core, request, CountMode::Always).await {
        return too_many;
    }
    match error {
        // The listener refuses such bodies whoever the caller is.
        Error::Invalid(_) | Error::TooLarge => error,
        _ => audit_refusal(core, request, error).await,
    }
}

/// Counts and audits a request whose namespace cannot be resolved. Returns the error for the client.
pub(super) async fn refuse_unresolved(core: &Core, request: &Request, error: Error) -> Error {
    match check_rate_limits_early(core, request, CountMode::Always).await {
        Ok(_) => core.audit_outcome(request, None, None, Err(error.clone())).await.err().unwrap_or(error),
        Err(too_many) => too_many,
    }
}

/// If the namespace cannot be resolved, the limits of the root apply, and the pipeline refuses the request.
async fn within_namespace<'a>(core: &Core, request: &'a Request) -> Cow<'a, Request> {
    locate(core, request).await.map_or(Cow::Borrowed(request), |(_, inner)| inner)
}

/// Applies the rate limits to a request without a look at its fields. Returns the headers for its answer.
pub(super) async fn check_rate_limits_early(
    core: &Core,
    request: &Request,
    counting: CountMode,
) -> Result<Vec<(&'static str, String)>> {
    // A sealed node cannot read the rules, and the operators of a DR secondary cannot change them.
    if core.node.cached_secrets().is_none() || !core.replication.is_serving() {
        return Ok(Vec::new());
    }
    let Ok(unsealed) = core.node.require_unsealed().await else { return Ok(Vec::new()) };
    match core.limits.count_unparsed_request(&unsealed, request, counting).await {
        Ok(Some(RateDecision::Allowed(headers))) => Ok(headers),
        Ok(Some(RateDecision::Refused { error, audited: true })) => {
            Err(Box::pin(audit_refusal(core, request, error)).await)
        }
        Ok(Some(RateDecision::Refused { error, .. })) => Err(error),
        // A node that cannot read its state must still report its status. All other requests fail in the pipeline.
        Ok(None) | Err(_) => Ok(Vec::new()),
    }
}

/// Writes the audit entries of a refused request. Returns the error for the client.
async fn audit_refusal(core: &Core, request: &Request, error: Error) -> Error {
    let verb = find_operation_spec(core, request).await;
    core.audit_outcome(request, verb, None, Err(error.clone())).await.err().unwrap_or(error)
}

async fn body_limit(core: &Core, request: &Request) -> Option<BodyLimit> {
    match find_operation_spec(core, request).await.filter(|verb| verb.access == AccessRule::Open) {
        Some(verb) => {
            let bytes = if verb.allows_large_body { limits::OPEN_BODY_WITH_KEYS } else { limits::OPEN_BODY };
            Some(BodyLimit { bytes, refusal: Error::TooLarge })
        }
        None => check_token(core, request).await.err().map(|refusal| BodyLimit { bytes: limits::OPEN_BODY, refusal }),
    }
}

async fn find_operation_spec(core: &Core, request: &Request) -> Option<&'static OperationSpec> {
    if let Some(endpoint) = core.rows.find(&request.path) {
        return endpoint.operation_spec(request.operation);
    }
    let unsealed = core.node.require_unsealed().await.ok()?;
    let routed = core.route_of(&unsealed, request).await?;
    let row = core.mounts.find_row(&routed.mount, &routed.rest)?;
    row.find_handler(request.operation).map(|served| &served.verb)
}

/// Returns the error that the pipeline has for a request without a valid token.
async fn check_token(core: &Core, request: &Request) -> Result<()> {
    let unsealed = core.node.require_unsealed().await?;
    if !core.replication.confirm_serving().await {
        return Err(secondary_error());
    }
    if request.token.is_none() {
        return Err(Error::no_token());
    }
    if has_valid_token(core, &unsealed, request).await? {
        return Ok(());
    }
    // The token may be newer than the state of this node.
    linearize_after_election(core).await?;
    match has_valid_token(core, &core.node.require_unsealed().await?, request).await? {
        true => Ok(()),
        false => Err(Error::Denied(vec!["invalid token".into()])),
    }
}

async fn has_valid_token(core: &Core, unsealed: &UnsealedKeys, request: &Request) -> Result<bool> {
    let mut txn = core.state.begin_in(unsealed, NamespaceId::ROOT);
    Ok(authenticate_early(core, unsealed, &mut txn, request).await?.is_some())
}

/// Checks the token of a request whose body is not read yet. The token and its groups may be large, as in an attempt.
pub(super) async fn authenticate_early(
    core: &Core,
    unsealed: &UnsealedKeys,
    txn: &mut BarrierTxn,
    request: &Request,
) -> Result<Option<Caller>> {
    let account = Account { owner: Owner::Unchecked, caller: request.client.address.as_bytes() };
    let check =
        pin!(new_account(core).scope(core.access.authenticate(unsealed, txn, request, WrappingUse::None, false)));
    Meter::new(&core.runtime, 0).run(account, check).await
}
