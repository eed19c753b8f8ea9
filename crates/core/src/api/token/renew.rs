//! `auth/token/renew*`: renews tokens.

use std::time::Duration;

use super::*;
use crate::api::token::roles::find_role;
use crate::request::authorize::merge_names;
use crate::request::issued_token;
use crate::request::login::login_policies;
use holdfast_backend::token::{Role, ttl};
use holdfast_backend::{Call, Login};
use holdfast_node::mounts::view::MountView;
use holdfast_node::token_store;

/// Serves `renew`.
pub(super) async fn renew(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let (id, warning) = required_token(context)?;
    let found = find_valid_token(core, context, &id).await?.ok_or_else(token_not_found_error)?;
    Ok(with_warning(renew_token(core, context, &found.hash, &found.entry, &id).await?, warning))
}

/// Serves `renew-self`.
pub(super) async fn renew_self(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let id = context.authorized.caller()?.id.danger_expose_text().to_string();
    let found = find_valid_token(core, context, &id).await?.ok_or_else(token_not_found_error)?;
    renew_token(core, context, &found.hash, &found.entry, &id).await
}

/// Serves `renew-accessor`, whose answer does not contain the token's id.
pub(super) async fn renew_accessor(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let (accessor, warning) = accessor_in_request(core, context).await?;
    let (hash, entry) = token_by_accessor(core, context, &accessor).await?;
    if !can_be_renewed(&entry) {
        return Err(Error::invalid("1 error occurred:\n\t* invalid request\n\n"));
    }
    Ok(with_warning(renew_token(core, context, &hash, &entry, "").await?, warning))
}

async fn renew_token(
    core: &Core,
    context: &mut EndpointContext<'_>,
    hash: &Hash,
    old: &Entry,
    id: &str,
) -> Result<Response> {
    let increment =
        roles::parse_seconds(context.request, "increment", "Field validation failed: ")?.unwrap_or_default();
    if old.batch {
        return Err(Error::invalid("batch tokens cannot be renewed"));
    }
    if !can_be_renewed(old) {
        return Err(Error::invalid("lease is not renewable"));
    }
    let role = match &old.role {
        None => None,
        Some(name) => Some(find_role(context, name).await?.ok_or_else(|| missing_role_error(name))?),
    };
    let mut response = match &old.login {
        Some(login) => renew_login(core, context, hash, old, login, increment, id).await,
        None => renew_by_role(core, context, hash, old, role.as_ref(), increment, id).await,
    }?;
    if let Some(auth) = &mut response.auth
        && !old.entity_id.is_empty()
    {
        auth.identity_policies = Box::pin(current_identity_policies(core, context, old)).await?;
        auth.policies = merge_names(&old.policies, &auth.identity_policies);
    }
    Ok(response)
}

/// The token's record has only the policies that its entity had at the creation, and an imported record has none.
async fn current_identity_policies(
    core: &Core,
    context: &mut EndpointContext<'_>,
    entry: &Entry,
) -> Result<Vec<String>> {
    // The answer of an identity provider may have changed the groups in this transaction.
    if context.external_answer.is_some()
        && let Some(entity) = holdfast_node::identity::store::entity(context.txn, &entry.entity_id).await?
    {
        return core.access.entities.policies_in_txn(context.txn, &entity).await;
    }
    Ok(super::lookup::identity_or_warning(core, context.unsealed, context.txn, entry).await?.0.policies)
}

/// Renews a token from a login. The auth method decides whether and for how long.
async fn renew_login(
    core: &Core,
    context: &mut EndpointContext<'_>,
    hash: &Hash,
    old: &Entry,
    login: &token::entry::Login,
    increment: Duration,
    id: &str,
) -> Result<Response> {
    let gone = || Error::invalid("the auth method of this token is no longer mounted");
    let mount = core.mounts.mount_by_uuid(context.unsealed, &login.mount).await?.ok_or_else(gone)?;
    let backend = core.mounts.backend(&mount).ok_or_else(gone)?;
    let renewal = {
        let kept = core.mounts.mount_cache(&mount);
        let mut view = MountView::new(context.txn, mount.namespace, &mount.uuid);
        let call = Call {
            told: context.external_answer,
            ..core.mounts.call_context(context.request, &mount, "", &mut view, &kept)
        };
        backend.logins().renew(call, &login.data).await?
    };
    if let Some(question) = renewal.question {
        context.question = Some((mount, question));
        return Ok(Response::empty());
    }
    if let Some(login) = renewal.login {
        Box::pin(check_same_policies(core, context, &mount, old, *login)).await?;
    }
    let bounds = core.mounts.lease_bounds_in_tenant(context.unsealed, &mount).await?;
    let bounds = TtlBounds { max: ttl::min_nonzero(renewal.max_ttl, bounds.max), ..bounds };
    // The period comes from the present settings of the auth method, and so does the TTL if the request has no
    // increment.
    let as_now = Entry { period: renewal.period, ..old.clone() };
    let increment = if increment.is_zero() { renewal.ttl } else { increment };
    let (life, warning) = bounds.renew(&as_now, None, context.now, increment);
    store_renewal(context, hash, old, life, warning, id)
}

/// Checks that a login now would give the token the same policies, and updates the groups that the auth method
/// reports.
async fn check_same_policies(
    core: &Core,
    context: &mut EndpointContext<'_>,
    mount: &Mount,
    old: &Entry,
    now: Login,
) -> Result<()> {
    if login_policies(now.policies, &now.token)? != old.policies {
        return Err(Error::invalid(
            "the policies of this login have changed since the token was created: log in again",
        ));
    }
    // The caller may have another alias by now, but the token keeps the rights of its own entity.
    if !old.entity_id.is_empty() {
        core.access.entities.refresh_groups(context.txn, mount, &old.entity_id, &now.groups).await?;
    }
    Ok(())
}

async fn renew_by_role(
    core: &Core,
    context: &mut EndpointContext<'_>,
    hash: &Hash,
    old: &Entry,
    role: Option<&Role>,
    increment: Duration,
    id: &str,
) -> Result<Response> {
    let (life, warning) = ttl_bounds(core, context).await?.renew(old, role, context.now, increment);
    store_renewal(context, hash, old, life, warning, id)
}

fn store_renewal(
    context: &mut EndpointContext<'_>,
    hash: &Hash,
    old: &Entry,
    life: Duration,
    warning: Option<String>,
    id: &str,
) -> Result<Response> {
    let new = Entry { expires: Some(context.now.plus(life)), renewed: Some(context.now), ..old.clone() };
    token_store::update(context.txn, hash, old, &new);
    let warnings = Vec::from_iter(warning);
    // The TTL is rounded, because a limit may have shortened it by some milliseconds. The client expects the exact
    // number of seconds.
    Ok(issued_token::response(new, id.to_string(), ttl::round_to_seconds(life), warnings))
}

fn can_be_renewed(entry: &Entry) -> bool {
    entry.renewable && entry.expires.is_some()
}

fn token_not_found_error() -> Error {
    Error::invalid("token not found")
}

fn missing_role_error(name: &str) -> Error {
    let text = format!("failed to renew entry: original token role {name:?} could not be found, not renewing");
    Error::invalid(format!("1 error occurred:\n\t* {text}\n\n"))
}
