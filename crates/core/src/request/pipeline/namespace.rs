//! Finds the namespace in which a request acts, from its header and its path. All later steps get a request with the
//! path within that namespace.
//!
//! The first resolution reads the state of this node, which may be behind. Each attempt repeats it after its read index,
//! and the request starts again if the result differs.

use std::borrow::Cow;

use super::progress::{NamespaceRefusal, Resolution};
use crate::Core;
use crate::api::endpoint::needs_no_token;
use crate::api::marks::is_in_scope;
use crate::api::sys::RowScope;
use crate::request::authorize::{Caller, missing_caller_error};
use crate::request::pipeline::progress::RequestState;
use crate::request::pipeline::subject::{NamespaceSource, RequestSubject};
use holdfast_backend::logical::namespace::{HEADER, ResolvedNamespace, is_reserved, not_found_error, parse_path};
use holdfast_backend::logical::route::WrappingUse;
use holdfast_backend::logical::snapshot::SOURCE_HEADER;
use holdfast_backend::logical::{Error, Request, Result};
use holdfast_backend::policy::path::lowercase_policy_name;
use holdfast_node::namespace::Namespace;
use holdfast_node::replication::secondary_error;
use holdfast_node::state::UnsealedKeys;

/// Returns true if a request needs no resolution. This is all that most requests of the root pay.
pub(super) fn is_for_root(core: &Core, request: &Request) -> bool {
    let path = request.path.as_str();
    request.resolved_namespace.is_none()
        && !request.headers.contains_key(HEADER)
        && match path.split_once('/') {
            Some((first, _)) if is_reserved(first) => RequestSubject::of_path(&core.rows, path).is_none(),
            Some(_) => core.mounts.is_root_path(path),
            None => true,
        }
}

/// Resolves the header of `request` and `path`, which is the path that the client has sent.
///
/// # Errors
/// If the request has a header, and this node serves no namespaces now. Such a request must not be forwarded.
pub(super) async fn resolve(core: &Core, request: &Request, path: &str) -> Result<Resolution> {
    let header = request.headers.get(HEADER).map(|text| parse_path(text)).transpose()?.unwrap_or_default();
    let row = path.strip_prefix("sys/").and_then(|rest| core.rows.find_system(rest));
    let scope = row.map(RowScope::of);
    let in_root = || Ok(Resolution { namespace: Namespace::ROOT, path: path.to_string(), refusal: None });
    if header.is_empty() || scope == Some(RowScope::IgnoresNamespace) {
        let stays = row.is_some() && RequestSubject::of_path(&core.rows, path).is_none();
        if stays || !core.replication.is_serving() || matches!(core.mounts.namespaces.is_empty().await, Ok(true)) {
            return in_root();
        }
        // The pipeline has the answers of a sealed node.
        let Ok(unsealed) = core.node.require_unsealed().await else { return in_root() };
        return resolve_names(core, &unsealed, request, "", path).await;
    }
    // An operator who unseals with VAULT_NAMESPACE set needs a better answer than "sealed".
    if scope == Some(RowScope::Root) && row.is_some_and(needs_no_token) {
        return Err(Error::invalid("operation unavailable in namespaces"));
    }
    let unsealed = core.node.require_unsealed().await?;
    if !core.replication.confirm_serving().await {
        return Err(secondary_error());
    }
    resolve_names(core, &unsealed, request, &header, path).await
}

async fn resolve_names(
    core: &Core,
    unsealed: &UnsealedKeys,
    request: &Request,
    header: &str,
    path: &str,
) -> Result<Resolution> {
    let (top, unknown) = core.mounts.namespaces.descend(unsealed, &Namespace::ROOT, header).await?;
    let (named, inner) = match unknown {
        "" => core.mounts.split_path(unsealed, top, path).await?,
        _ => (top, path),
    };
    let elsewhere = match RequestSubject::of_path(&core.rows, inner) {
        Some(subject) if !unknown.is_empty() => subject.find(core, unsealed, request, NamespaceSource::Unknown).await?,
        Some(subject) if inner == path => {
            subject.find(core, unsealed, request, NamespaceSource::Header(&named)).await?
        }
        Some(subject) => subject.find(core, unsealed, request, NamespaceSource::Path(&named)).await?,
        None => None,
    };
    let (namespace, path) = match elsewhere {
        Some((namespace, path)) => (namespace, path.unwrap_or_else(|| inner.to_string())),
        None if unknown.is_empty() => (named, lowercase_policy_name(inner)),
        None => {
            let refusal = Some(NamespaceRefusal::Unknown);
            return Ok(Resolution { namespace: named, path: format!("{unknown}{path}"), refusal });
        }
    };
    Ok(Resolution { refusal: find_refusal(core, &namespace, &path), namespace, path })
}

fn find_refusal(core: &Core, namespace: &Namespace, path: &str) -> Option<NamespaceRefusal> {
    if namespace.is_root() {
        return None;
    }
    let row = path.strip_prefix("sys/").and_then(|rest| core.rows.find_system(rest));
    let unlocks = row.is_some_and(|row| row.verbs.iter().all(|served| served.while_locked));
    if namespace.locked_by().is_some() && !unlocks {
        return Some(NamespaceRefusal::Locked);
    }
    (!is_in_scope(core, namespace, RowScope::of(row?))).then_some(NamespaceRefusal::RootOnly)
}

/// Returns the namespace of a request as this node knows it, and the request within it.
pub(super) async fn locate<'a>(core: &Core, request: &'a Request) -> Result<(Namespace, Cow<'a, Request>)> {
    if is_for_root(core, request) {
        return Ok((Namespace::ROOT, Cow::Borrowed(request)));
    }
    let resolution = Box::pin(resolve(core, request, &request.path)).await?;
    let inner = resolution.inner_request(request);
    Ok((resolution.namespace, inner))
}

/// Repeats the resolution of a request that is within its namespace, and keeps the present records of that.
///
/// # Errors
/// [`Error::Conflict`] if the request must start again; `state` says so then.
pub(super) async fn confirm(core: &Core, request: &Request, state: &mut RequestState) -> Result<()> {
    let now = resolve(core, request, state.client_path.as_deref().unwrap_or(&request.path)).await?;
    let uuid = |namespace: &Namespace| namespace.record().map(|record| record.uuid);
    state.is_misrouted = uuid(&now.namespace) != uuid(&state.namespace)
        || now.refusal != state.namespace_refusal
        || now.path.trim_end_matches('/') != request.path.trim_end_matches('/');
    if state.is_misrouted {
        return Err(Error::Conflict);
    }
    state.namespace = now.namespace;
    Ok(())
}

impl Resolution {
    /// Returns the client's request with the path within its namespace, and with the names of that namespace.
    pub(super) fn inner_request<'a>(&self, request: &'a Request) -> Cow<'a, Request> {
        if self.namespace.is_root() && self.path == request.path && request.resolved_namespace.is_none() {
            return Cow::Borrowed(request);
        }
        let namespace = ResolvedNamespace { path: self.namespace.path().into(), id: self.namespace.public_id().into() };
        let mut inner =
            Request { path: self.path.clone(), resolved_namespace: Some(namespace.into()), ..request.clone() };
        // The source of a recovery begins with the same names as its path. Any other source matches no mount.
        let in_path = inner.namespace_below_header().to_string();
        if let Some(source) = inner.headers.get_mut(SOURCE_HEADER).filter(|source| !source.is_empty()) {
            *source = source.strip_prefix(in_path.as_str()).map_or_else(|| format!("/{source}"), lowercase_policy_name);
        }
        Cow::Owned(inner)
    }
}

impl NamespaceRefusal {
    /// Returns the error for the client. A caller from outside gets the same error as in any other namespace, so it
    /// cannot guess names.
    pub(super) fn error(self, namespace: &Namespace, request: &Request, caller: Option<&Caller>) -> Error {
        if let (NamespaceRefusal::Locked, Err(locked)) = (self, namespace.require_unlocked()) {
            return locked;
        }
        match caller {
            None => missing_caller_error(request, WrappingUse::None),
            Some(caller) if !namespace.is_within(caller.namespace()) => Error::denied(),
            Some(_) if self == NamespaceRefusal::Unknown => not_found_error(),
            // OpenBao serves these paths in a namespace with a seal of its own.
            Some(_) if request.path == "sys/key-status" || request.path.starts_with("sys/rotate") => {
                Error::invalid("namespace is not sealable: operation only available in root namespace")
            }
            Some(_) => Error::invalid("operation only available in root namespace"),
        }
    }
}
