//! Checks of a request before its body is read: rate limits, and the size of the body that the caller may send.
//!
//! These checks only refuse. The pipeline checks an admitted request again, and counts it for the rate limits.

use futures_util::future::BoxFuture;

use crate::api;
use crate::core::Core;
use crate::limits::http as limits;
use crate::logical::route::{Access, Verb, Wrapping};
use crate::logical::{Error, Request, Result};
use crate::replication::refusal;
use crate::request::rate_limits::{Counted, Counting};
use crate::state::Unsealed;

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
pub fn admit<'a>(core: &'a Core, request: &'a Request, may_be_large: bool) -> BoxFuture<'a, Result<Option<BodyLimit>>> {
    Box::pin(async move {
        check_rate_limits_early(core, request, Counting::OnlyIfRefused).await?;
        Ok(if may_be_large { Box::pin(body_limit(core, request)).await } else { None })
    })
}

/// Counts a request that is refused because of its body. Returns the error for the client.
pub async fn refuse(core: &Core, request: &Request, error: Error) -> Error {
    if let Err(too_many) = check_rate_limits_early(core, request, Counting::Always).await {
        return too_many;
    }
    match error {
        // The listener refuses such bodies whoever the caller is.
        Error::Invalid(_) | Error::TooLarge => error,
        _ => audited(core, request, error).await,
    }
}

/// Applies the rate limits to a request without a look at its fields. Returns the headers for its answer.
pub(super) async fn check_rate_limits_early(
    core: &Core,
    request: &Request,
    counting: Counting,
) -> Result<Vec<(&'static str, String)>> {
    // A sealed node cannot read the rules, and the operators of a DR secondary cannot change them.
    if core.node.secrets_now().is_none() || !core.replication.serves_now() {
        return Ok(Vec::new());
    }
    let Ok(unsealed) = core.node.unsealed().await else { return Ok(Vec::new()) };
    match core.limits.count_without_fields(&unsealed, request, counting).await {
        Ok(Some(Counted::Allowed(headers))) => Ok(headers),
        Ok(Some(Counted::Refused { error, audited: true })) => Err(Box::pin(audited(core, request, error)).await),
        Ok(Some(Counted::Refused { error, .. })) => Err(error),
        // A node that cannot read its state must still report its status. All other requests fail in the pipeline.
        Ok(None) | Err(_) => Ok(Vec::new()),
    }
}

/// Writes the audit entries of a refused request. Returns the error for the client.
async fn audited(core: &Core, request: &Request, error: Error) -> Error {
    let verb = verb_of(core, request).await;
    core.audit_outcome(request, verb, None, Err(error.clone())).await.err().unwrap_or(error)
}

async fn body_limit(core: &Core, request: &Request) -> Option<BodyLimit> {
    match verb_of(core, request).await.filter(|verb| verb.access == Access::Open) {
        Some(verb) => {
            let bytes = if verb.takes_keys { limits::OPEN_BODY_WITH_KEYS } else { limits::OPEN_BODY };
            Some(BodyLimit { bytes, refusal: Error::TooLarge })
        }
        None => check_token(core, request).await.err().map(|refusal| BodyLimit { bytes: limits::OPEN_BODY, refusal }),
    }
}

async fn verb_of(core: &Core, request: &Request) -> Option<&'static Verb> {
    if let Some(endpoint) = api::find(&request.path) {
        return endpoint.verb(request.operation);
    }
    let unsealed = core.node.unsealed().await.ok()?;
    let routed = core.mounts.routed(&unsealed, request).await.ok()??;
    let row = core.mounts.backend(&routed.mount)?.find(&routed.rest)?;
    row.verb(request.operation).map(|served| &served.verb)
}

/// Returns the error that the pipeline has for a request without a valid token.
async fn check_token(core: &Core, request: &Request) -> Result<()> {
    let unsealed = core.node.unsealed().await?;
    if !core.replication.serves().await {
        return Err(refusal());
    }
    if request.token.is_none() {
        return Err(Error::no_token());
    }
    if has_valid_token(core, &unsealed, request).await? {
        return Ok(());
    }
    // The token may be newer than the state of this node.
    core.state.linearize().await?;
    match has_valid_token(core, &core.node.unsealed().await?, request).await? {
        true => Ok(()),
        false => Err(Error::Denied(vec!["invalid token".into()])),
    }
}

async fn has_valid_token(core: &Core, unsealed: &Unsealed, request: &Request) -> Result<bool> {
    let mut txn = core.state.begin(unsealed);
    Ok(core.access.authenticate(unsealed, &mut txn, request, Wrapping::None, false).await?.is_some())
}
