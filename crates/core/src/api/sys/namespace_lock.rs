//! `sys/namespaces/api-lock/*`: stops all requests to a namespace and those below it. Tokens and leases still expire.

use serde_json::json;

use crate::Core;
use crate::api::endpoint::{Endpoint, EndpointContext, HandlerFunctions, serve, update};
use holdfast_backend::logical::endpoint::OperationHandler;
use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_backend::policy::path::with_trailing_slash;
use holdfast_node::namespace::{Namespace, NamespaceRecord};

/// The beginning of the only rows that a locked namespace serves.
pub(crate) const UNLOCK_ROW: &str = "namespaces/api-lock/unlock";

/// Characters of an unlock key.
const KEY_LENGTH: usize = 24;

const PATH: Field = Field::new("path", FieldKind::Text, "Path of a namespace below that of the request.");
const KEY: Field = Field::new("unlock_key", FieldKind::Text, "The key that the lock has returned.").secret();

const LOCK: &[OperationHandler<HandlerFunctions>] = &[update("Locks the namespace.", serve!(lock).urgent())
    .risky("All requests to the namespace and those below it fail.")
    .frees_space()
    .with_response_fields(&[KEY])];

const UNLOCK: &[OperationHandler<HandlerFunctions>] =
    &[update("Unlocks the namespace. A token from above with sudo needs no key.", serve!(unlock).urgent())
        .frees_space()];

pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint { path: "namespaces/api-lock/lock", about: "Lock of the request's namespace.", fields: &[], verbs: LOCK },
    Endpoint {
        path: "namespaces/api-lock/lock/{path...}",
        about: "Lock of a namespace.",
        fields: &[PATH],
        verbs: LOCK,
    },
    Endpoint { path: UNLOCK_ROW, about: "End of the lock of the request's namespace.", fields: &[KEY], verbs: UNLOCK },
    Endpoint {
        path: "namespaces/api-lock/unlock/{path...}",
        about: "End of the lock of a namespace.",
        fields: &[PATH, KEY],
        verbs: UNLOCK,
    },
];

async fn lock(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let (namespace, mut record) = find_target(core, context).await?;
    if let Some(locked) = namespace.locked_by() {
        let which = match locked.number == record.number {
            true => String::new(),
            false => format!("ancestor namespace {:?} ", locked.path),
        };
        return Err(Error::invalid(format!("cannot lock namespace {:?}: {which}is already locked", record.path)));
    }
    let key = core.runtime.entropy.base62(KEY_LENGTH);
    record.lock = Some(context.unsealed.secrets.salt.hash(&key));
    record.update(&mut *context.txn);
    Ok(Response::data(json!({ "unlock_key": key })))
}

async fn unlock(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let (namespace, mut record) = find_target(core, context).await?;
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
    let response = match context.request.text(KEY.name)?.filter(|key| !key.is_empty()) {
        Some(key) if record.lock == Some(context.unsealed.secrets.salt.hash(&key)) => Response::empty(),
        Some(_) => return Err(Error::invalid("incorrect unlock key")),
        None if may_force => Response::empty().warn("The namespace was unlocked with sudo, without its key."),
        None => {
            return Err(Error::invalid("unlock_key is required, unless a policy from above the namespace gives sudo"));
        }
    };
    record.lock = None;
    record.update(&mut *context.txn);
    Ok(response)
}

/// Returns the namespace in the path, or else that of the request. Its records join the read set.
async fn find_target(core: &Core, context: &mut EndpointContext<'_>) -> Result<(Namespace, NamespaceRecord)> {
    let path = with_trailing_slash(context.param().to_string());
    let (namespace, rest) =
        core.mounts.namespaces.descend(context.unsealed, &context.authorized.namespace, &path).await?;
    if !rest.is_empty() {
        return Err(Error::invalid("requested namespace does not exist"));
    }
    let record =
        namespace.record().cloned().ok_or_else(|| Error::invalid("root namespace cannot be locked/unlocked"))?;
    namespace.expect_unchanged(context.txn);
    Ok((namespace, record))
}
