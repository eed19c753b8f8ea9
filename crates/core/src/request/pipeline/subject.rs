//! The requests that act in the namespace of their subject, such as a token or a lease, instead of the one that the
//! client has named. This only chooses the place: the caller's token and policies are then checked there.

use std::sync::Arc;

use serde_json::Value;

use crate::Core;
use crate::api::BuiltinRows;
use crate::api::endpoint::Subject;
use crate::request::namespaces::namespace_suffix;
use crate::request::wrap;
use holdfast_backend::logical::{Operation, Request, Result};
use holdfast_backend::token::Entry;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::runtime::meter::Meter;
use holdfast_base::runtime::slots::{Account, Owner};
use holdfast_node::namespace::Namespace;
use holdfast_node::state::UnsealedKeys;

/// The subject of a request, with the parameter of its path, which may be empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RequestSubject<'a> {
    kind: Subject,
    /// The path in front of the parameter.
    prefix: &'a str,
    parameter: &'a str,
}

/// The part of a request that names its namespace.
#[derive(Clone, Copy)]
pub(super) enum NamespaceSource<'a> {
    Unknown,
    Header(&'a Namespace),
    /// The path names it, or its lower levels.
    Path(&'a Namespace),
}

impl<'a> RequestSubject<'a> {
    /// Returns the subject for a path within a namespace.
    pub(super) fn of_path(rows: &BuiltinRows, path: &'a str) -> Option<RequestSubject<'a>> {
        // The mount may trim a slash at the end, which happens after the namespace is chosen.
        let bare = path.trim_end_matches('/');
        let rest = bare.strip_prefix("sys/").or_else(|| bare.strip_prefix("auth/token/"))?;
        let row = rows.find(bare)?.endpoint()?;
        let kind = row.verbs.iter().find_map(|served| served.subject)?;
        // A list has no subject.
        if bare != path && row.find_handler(Operation::List).is_some() {
            return None;
        }
        let parameter = row.params(rest)?.first().copied().unwrap_or_default();
        let prefix = bare.strip_suffix(parameter)?;
        let parameter = if kind == Subject::Mount { &path[prefix.len()..] } else { parameter };
        Some(RequestSubject { kind, prefix, parameter })
    }

    /// Returns the subject's namespace, with the request's path there if that differs.
    pub(super) async fn find(
        self,
        core: &Core,
        unsealed: &UnsealedKeys,
        request: &Request,
        named: NamespaceSource<'_>,
    ) -> Result<Option<(Namespace, Option<String>)>> {
        let (named, is_in_path) = match named {
            NamespaceSource::Unknown => (None, false),
            NamespaceSource::Header(named) => (Some(named), false),
            NamespaceSource::Path(named) => (Some(named), true),
        };
        let registry = &core.mounts.namespaces;
        if self.kind == Subject::Mount {
            let Some(named) = named else { return Ok(None) };
            let (namespace, rest) = core.mounts.split_path(unsealed, named.clone(), self.parameter).await?;
            return Ok(Some((namespace, Some([self.prefix, rest].concat()))));
        }
        let own_id = match self.kind {
            Subject::WrappingCaller => wrap::caller_token(&unsealed.secrets.salt, request),
            _ => request.token.clone(),
        };
        let Some(own_id) = own_id else { return Ok(None) };
        let Some(caller) = find_token(core, unsealed, request, own_id.danger_expose_text()).await? else {
            return Ok(None);
        };
        let own = NamespaceId::new(caller.namespace);
        let is_inside = named.is_some_and(|named| named.is_within(own));
        // A success would tell a stranger that the first name of the path is a namespace.
        if is_in_path && !is_inside {
            return Ok(None);
        }
        let id = match self.kind {
            Subject::Token => {
                let token = find_token(core, unsealed, request, self.parameter_or_field(request, "token")).await?;
                token.map(|token| NamespaceId::new(token.namespace))
            }
            Subject::Lease => match namespace_suffix(self.parameter_or_field(request, "lease_id")) {
                Some(suffix) => registry.number_of(unsealed, suffix).await?,
                None => None,
            },
            Subject::WrappingCaller if is_inside && caller.wraps.is_none() => None,
            _ => Some(own),
        };
        let Some(id) = id else { return Ok(None) };
        Ok(registry.get(unsealed, id).await?.map(|namespace| (namespace, None)))
    }

    fn parameter_or_field(self, request: &'a Request, field: &str) -> &'a str {
        match self.parameter {
            "" => request.data.get(field).and_then(Value::as_str).unwrap_or_default().trim(),
            parameter => parameter,
        }
    }
}

/// This runs before the request has a meter, and the token's parents may be many and large.
async fn find_token(core: &Core, unsealed: &UnsealedKeys, request: &Request, id: &str) -> Result<Option<Arc<Entry>>> {
    let account = Account { owner: Owner::Unchecked, caller: request.client.address.as_bytes() };
    Meter::new(&core.runtime, 0).run(account, Box::pin(load_token(core, unsealed, id)).as_mut()).await
}

async fn load_token(core: &Core, unsealed: &UnsealedKeys, id: &str) -> Result<Option<Arc<Entry>>> {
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
        let rows = BuiltinRows::new(&[]);
        for (path, subject) in [
            ("sys/revoke/db/1.a", Some((Subject::Lease, "db/1.a"))),
            ("sys/leases/revoke/db/1.a", Some((Subject::Lease, "db/1.a"))),
            ("sys/renew", Some((Subject::Lease, ""))),
            ("sys/leases/revoke-prefix/db", None),
            ("sys/leases/lookup/", None),
            ("sys/leases/lookup/db/", None),
            ("sys/internal/ui/mounts/a/kv/", Some((Subject::Mount, "a/kv/"))),
            ("auth/token/revoke-orphan/t", Some((Subject::Token, "t"))),
            ("auth/token/revoke/", Some((Subject::Token, ""))),
            ("auth/token/revoke/t/", Some((Subject::Token, "t"))),
            ("sys/leases/revoke/", Some((Subject::Lease, ""))),
            ("auth/token/revoke-accessor/t", None),
            ("sys/capabilities-self", None),
        ] {
            assert_eq!(
                RequestSubject::of_path(&rows, path).map(|found| (found.kind, found.parameter)),
                subject,
                "{path}"
            );
        }
        assert_eq!([namespace_suffix("db/1.a"), namespace_suffix("db.a/1")], [Some("a"), None]);
    }
}
