//! `sys/namespaces/api-lock/*`: stops all requests to a namespace and those below it. Tokens and leases still expire.

use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::Core;
use crate::api::endpoint::{Endpoint, EndpointContext, HandlerFunctions, serve, update};
use holdfast_backend::logical::endpoint::OperationHandler;
use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_backend::policy::AclRequest;
use holdfast_backend::policy::aliases::find_denial;
use holdfast_backend::policy::path::with_trailing_slash;
use holdfast_base::records::codec::{self, Record};
use holdfast_node::namespace::{Namespace, NamespaceRecord};

/// Characters of an unlock key.
const KEY_LENGTH: usize = 24;

/// Vault's command line sends this text if its user gives no key.
const NO_KEY: &str = "(not set)";

const PATH: Field = Field::new("path", FieldKind::Text, "Path of a namespace below that of the request.");
const KEY: Field = Field::new("unlock_key", FieldKind::Text, "The key that the lock has returned.").secret();

const LOCK: &[OperationHandler<HandlerFunctions>] = &[update("Locks the namespace.", serve!(lock))
    .in_namespaces()
    .urgent()
    .risky("All requests to the namespace and those below it fail.")
    .frees_space()
    .with_response_fields(&[KEY])];

const UNLOCK: &[OperationHandler<HandlerFunctions>] =
    &[update("Unlocks the namespace. A token from above with sudo needs no key.", serve!(unlock))
        .in_namespaces()
        .while_locked()
        .urgent()
        .frees_space()];

pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint { path: "namespaces/api-lock/lock", about: "Lock of the request's namespace.", fields: &[], verbs: LOCK },
    Endpoint {
        path: "namespaces/api-lock/lock/{path...}",
        about: "Lock of a namespace.",
        fields: &[PATH],
        verbs: LOCK,
    },
    Endpoint {
        path: "namespaces/api-lock/unlock",
        about: "End of the lock of the request's namespace.",
        fields: &[KEY],
        verbs: UNLOCK,
    },
    Endpoint {
        path: "namespaces/api-lock/unlock/{path...}",
        about: "End of the lock of a namespace.",
        fields: &[PATH, KEY],
        verbs: UNLOCK,
    },
];

/// The level from which a namespace was locked. Earlier releases neither wrote nor deleted it, so it names the lock that it belongs to.
#[derive(Serialize, Deserialize)]
struct LockOwner {
    lock: Option<[u8; 32]>,
    /// The [`level`] of the caller.
    level: u32,
}

impl Record for LockOwner {
    const NAME: &'static str = "owner of a namespace's lock";
}

/// Returns the depth of the highest namespace whose policies, with those above it, allow the request: 0 for the root. The
/// administrators of a namespace can add anybody from above to their groups. That neither raises nor lowers a caller.
async fn level(core: &Core, context: &mut EndpointContext<'_>, needs_sudo: bool) -> Result<u32> {
    let EndpointContext { unsealed, request, authorized, .. } = *context;
    let (caller, target) = (authorized.caller()?, &authorized.namespace);
    let (home, policies, operation) = (caller.namespace(), caller.policies(), authorized.operation);
    let ask = AclRequest { operation, path: &request.path, data: &request.data, wrap_ttl: request.wrap_ttl };
    let mut granting = caller.granting_namespace();
    for groups in (0..caller.lower_groups.len()).map(|count| &caller.lower_groups[..count]) {
        let acl = core.access.acl_with_groups(unsealed, home, target, &policies, &caller.identity, groups).await?;
        let verdict = acl.check(&ask);
        if verdict.allowed && (verdict.sudo || !needs_sudo) {
            granting = groups.last().map_or(home, |lowest| lowest.namespace);
            break;
        }
    }
    let found = target.lineage().zip(1..).find(|(record, _)| record.id() == granting);
    Ok(found.map_or(0, |(_, level)| level))
}

/// Returns the level of the caller that has locked a namespace; `None` for no lock, or one of an older release or an import.
async fn owner_level(context: &mut EndpointContext<'_>, record: &NamespaceRecord) -> Result<Option<u32>> {
    if record.lock.is_none() {
        return Ok(None);
    }
    let key = holdfast_node::namespace::keys::lock_owner(record.id());
    let Some(stored) = context.txn.get(&key).await? else { return Ok(None) };
    let owner: LockOwner = codec::decode(&key, &stored)?;
    Ok((owner.lock == record.lock).then_some(owner.level))
}

/// Refuses a caller who would end a lock from a higher namespace without its key.
pub(super) async fn check_may_end_lock(
    core: &Core,
    context: &mut EndpointContext<'_>,
    record: &NamespaceRecord,
) -> Result<()> {
    if let Some(owner) = owner_level(context, record).await?
        && owner < level(core, context, true).await?
    {
        let path = &record.path;
        return Err(Error::Forbidden(format!("permission denied: a higher namespace has locked {path:?}")));
    }
    Ok(())
}

async fn lock(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let (namespace, mut record) = find_target(core, context, "lock").await?;
    // Otherwise a tenant could prevent an operator's lock with one of its own, whose key it has.
    for locked in namespace.lineage().filter(|locked| locked.lock.is_some()) {
        let is_own = locked.number == record.number;
        let may_pass = match owner_level(context, locked).await? {
            Some(owner) if context.authorized.sudo || !is_own => owner > level(core, context, is_own).await?,
            _ => false,
        };
        if !may_pass {
            let which = if is_own { String::new() } else { format!("ancestor namespace {:?} ", locked.path) };
            return Err(Error::invalid(format!("cannot lock namespace {:?}: {which}is already locked", record.path)));
        }
    }
    let level = level(core, context, false).await?;
    let key = core.runtime.entropy.base62(KEY_LENGTH);
    record.lock = Some(context.unsealed.secrets.salt.hash(&key));
    record.update(&mut *context.txn);
    context
        .txn
        .put_record(holdfast_node::namespace::keys::lock_owner(record.id()), &LockOwner { lock: record.lock, level });
    Ok(Response::data(json!({ "unlock_key": key })))
}

async fn unlock(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let (namespace, mut record) = find_target(core, context, "unlock").await?;
    let path = &record.path;
    match namespace.locked_by() {
        None => return Err(Error::invalid(format!("namespace {path:?} is not locked"))),
        Some(locked) if locked.number != record.number => {
            return Err(Error::invalid(format!("cannot unlock namespace {path:?}: unlock {:?} first", locked.path)));
        }
        Some(_) => {}
    }
    // The namespace's own administrators can give sudo to any member of their groups. So sudo replaces the key only if
    // none of the caller's policies comes from this namespace.
    let may_force = context.authorized.sudo && context.authorized.caller()?.granting_namespace() != record.id();
    let response = match context.request.text(KEY.name)?.filter(|key| !key.is_empty() && key != NO_KEY) {
        Some(key) if record.lock == Some(context.unsealed.secrets.salt.hash(&key)) => Response::empty(),
        Some(_) => return Err(Error::invalid("incorrect unlock key")),
        None if may_force => {
            check_may_end_lock(core, context, &record).await?;
            Response::empty().warn("The namespace was unlocked with sudo, without its key.")
        }
        None => {
            return Err(Error::invalid("unlock_key is required, unless a policy from above the namespace gives sudo"));
        }
    };
    record.lock = None;
    context.txn.delete(holdfast_node::namespace::keys::lock_owner(record.id()));
    record.update(&mut *context.txn);
    Ok(response)
}

/// Returns the namespace in the path, or else that of the request. Its records join the read set.
async fn find_target(
    core: &Core,
    context: &mut EndpointContext<'_>,
    action: &str,
) -> Result<(Namespace, NamespaceRecord)> {
    let path = with_trailing_slash(context.param().to_string());
    let (namespace, rest) =
        core.mounts.namespaces.descend(context.unsealed, &context.authorized.namespace, &path).await?;
    if !rest.is_empty() {
        return Err(Error::invalid("requested namespace does not exist"));
    }
    let record =
        namespace.record().cloned().ok_or_else(|| Error::invalid("root namespace cannot be locked/unlocked"))?;
    check_other_paths(context, &namespace, action)?;
    namespace.expect_unchanged(context.txn);
    Ok((namespace, record))
}

/// Each namespace on the way down to the target has a path for the same lock. A `deny` on one of them counts only if it
/// names the lock: an operator must be able to lock a tenant without the right to read it.
fn check_other_paths(context: &EndpointContext<'_>, target: &Namespace, action: &str) -> Result<()> {
    let (request, own) = (context.request, &context.authorized.namespace);
    for record in target.lineage().skip(own.lineage().count()) {
        let (in_front, rest) = (&record.path[own.path().len()..], &target.path()[record.path.len()..]);
        let path = format!("{in_front}sys/namespaces/api-lock/{action}/{rest}");
        let denial = |path: &str| find_denial(&context.authorized.acl, request.operation, path, &[], &request.path);
        if [&path, path.trim_end_matches('/')].into_iter().filter_map(denial).any(|rule| rule.path.contains("api-lock"))
        {
            return Err(Error::denied());
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes() {
        codec::assert_stored_as(&LockOwner { lock: Some([7; 32]), level: 2 }, &format!("0101{}02", "07".repeat(32)));
    }
}
