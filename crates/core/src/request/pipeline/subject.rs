//! The requests that act in the namespace of their subject, such as a token or a lease, instead of the one that the
//! client has named. This only chooses the place: the caller's token and policies are then checked there.

use std::sync::Arc;

use serde_json::Value;

use crate::Core;
use crate::request::namespaces::namespace_suffix;
use crate::request::wrap;
use holdfast_backend::logical::{Request, Result};
use holdfast_backend::token::Entry;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_node::namespace::Namespace;
use holdfast_node::state::UnsealedKeys;

const MOUNT_LOOKUP: &str = "sys/internal/ui/mounts/";

/// The object that decides about the namespace. A text is the end of the path, and may be empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Subject<'a> {
    OwnToken,
    /// The caller's token, if it is a wrapping token or cannot act in the named namespace.
    WrappingCaller,
    Token(&'a str),
    Lease(&'a str),
    /// The mount of a path, which may begin with the names of namespaces.
    Mount(&'a str),
}

impl<'a> Subject<'a> {
    /// Returns the subject for a path within a namespace.
    pub(super) fn of_path(path: &'a str) -> Option<Subject<'a>> {
        let split = |rest: &'a str| rest.split_once('/').unwrap_or((rest, ""));
        if let Some(rest) = path.strip_prefix("auth/token/") {
            return match split(rest) {
                ("lookup-self" | "renew-self" | "revoke-self", "") => Some(Subject::OwnToken),
                ("lookup" | "renew" | "revoke" | "revoke-orphan", id) => Some(Subject::Token(id)),
                _ => None,
            };
        }
        let rest = path.strip_prefix("sys/")?;
        match rest {
            "wrapping/lookup" | "wrapping/unwrap" | "wrapping/rewrap" => Some(Subject::WrappingCaller),
            "leases/lookup" => Some(Subject::Lease("")),
            _ => match split(rest.strip_prefix("leases/").unwrap_or(rest)) {
                ("renew" | "revoke", id) => Some(Subject::Lease(id)),
                _ => path.strip_prefix(MOUNT_LOOKUP).map(Subject::Mount),
            },
        }
    }

    /// Returns the subject's namespace, with the request's path there if that differs. `named` is the namespace that the
    /// client has named, if it exists; `is_in_path` says whether the path names a part of it.
    pub(super) async fn find(
        self,
        core: &Core,
        unsealed: &UnsealedKeys,
        request: &Request,
        named: Option<&Namespace>,
        is_in_path: bool,
    ) -> Result<Option<(Namespace, Option<String>)>> {
        let registry = &core.mounts.namespaces;
        if let Subject::Mount(path) = self {
            let Some(named) = named else { return Ok(None) };
            let (namespace, rest) = core.mounts.split_path(unsealed, named.clone(), path).await?;
            return Ok(Some((namespace, Some(format!("{MOUNT_LOOKUP}{rest}")))));
        }
        let own_id = match self {
            Subject::WrappingCaller => wrap::caller_token(&unsealed.secrets.salt, request),
            _ => request.token.clone(),
        };
        let Some(own_id) = own_id else { return Ok(None) };
        let Some(caller) = find_token(core, unsealed, own_id.danger_expose_text()).await? else { return Ok(None) };
        let own = NamespaceId::new(caller.namespace);
        let is_inside = named.is_some_and(|named| named.is_within(own));
        // A success would tell a stranger that the first name of the path is a namespace.
        if is_in_path && !is_inside {
            return Ok(None);
        }
        let id = match self {
            Subject::Token(in_path) => {
                let token = find_token(core, unsealed, path_or_field(in_path, request, "token")).await?;
                token.map(|token| NamespaceId::new(token.namespace))
            }
            Subject::Lease(in_path) => match namespace_suffix(path_or_field(in_path, request, "lease_id")) {
                Some(suffix) => registry.number_of(unsealed, suffix).await?,
                None => None,
            },
            Subject::WrappingCaller if is_inside && caller.wraps.is_none() => None,
            _ => Some(own),
        };
        let Some(id) = id else { return Ok(None) };
        Ok(registry.get(unsealed, id).await?.map(|namespace| (namespace, None)))
    }
}

fn path_or_field<'a>(in_path: &'a str, request: &'a Request, field: &str) -> &'a str {
    match in_path {
        "" => request.data.get(field).and_then(Value::as_str).unwrap_or_default(),
        _ => in_path,
    }
}

async fn find_token(core: &Core, unsealed: &UnsealedKeys, id: &str) -> Result<Option<Arc<Entry>>> {
    // A token that becomes an orphan between the reads of its record and of its parent's looks revoked.
    for _ in 0..=core.runtime.limits.conflict_retries {
        let mut reads = core.state.begin_in(unsealed, NamespaceId::ROOT);
        let found = core.access.token_by_id(unsealed, &mut reads, id).await?;
        if found.is_some() || !reads.raw_txn().is_outdated().await? {
            return Ok(found.map(|found| found.entry));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_and_new_paths_have_the_same_subject() {
        for (path, subject) in [
            ("sys/revoke/db/1.a", Some(Subject::Lease("db/1.a"))),
            ("sys/leases/revoke/db/1.a", Some(Subject::Lease("db/1.a"))),
            ("sys/renew", Some(Subject::Lease(""))),
            ("sys/leases/revoke-prefix/db", None),
            ("sys/leases/lookup/db/", None),
            ("auth/token/revoke-orphan/t", Some(Subject::Token("t"))),
            ("auth/token/revoke-accessor/t", None),
            ("sys/capabilities-self", None),
        ] {
            assert_eq!(Subject::of_path(path), subject, "{path}");
        }
        assert_eq!([namespace_suffix("db/1.a"), namespace_suffix("db.a/1")], [Some("a"), None]);
    }
}
