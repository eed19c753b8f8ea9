//! `auth/token/revoke*`: revokes tokens. A token and all its descendants become invalid immediately; a background job
//! removes their data.

use super::*;
use holdfast_base::records::schema;
use holdfast_base::runtime::failpoint::mark_if;
use holdfast_node::state::UnsealedKeys;
use holdfast_node::token_store;

/// Serves `revoke`.
pub(super) async fn revoke(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let (id, warning) = required_token(context)?;
    let hash = revocable_token_hash(core, context.unsealed, &id).await?;
    Ok(with_warning(revoke_by_hash(context, &hash).await?, warning))
}

/// Serves `revoke-self`.
pub(super) async fn revoke_self(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let id = context.authorized.caller()?.id.danger_expose_text().to_string();
    let hash = revocable_token_hash(core, context.unsealed, &id).await?;
    revoke_by_hash(context, &hash).await
}

/// Serves `revoke-accessor`.
pub(super) async fn revoke_accessor(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let (accessor, warning) = accessor_in_request(core, context).await?;
    let response = match token_store::find_by_accessor(context.txn, &context.unsealed.secrets.salt, &accessor).await? {
        None => {
            core.check_no_lower_suffix(context.unsealed, context.namespace(), "accessor", &accessor).await?;
            Response::empty().warn("No token found with this accessor")
        }
        Some((hash, _)) => revoke_by_hash(context, &hash).await?,
    };
    Ok(with_warning(response, warning))
}

/// Serves `revoke-orphan`: revokes the token, but not its children, which become orphans.
pub(super) async fn revoke_orphan(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let (id, warning) = required_token(context)?;
    if !context.authorized.sudo {
        return Err(Error::invalid("root or sudo privileges required to revoke and orphan"));
    }
    let hash = revocable_token_hash(core, context.unsealed, &id).await?;
    // A revoked token may still have its record until its descendants are removed. Those are revoked too, and would
    // be valid again if they became orphans.
    let Some(ValidToken { entry, .. }) = find_valid_token(core, context, &id).await? else {
        return Err(Error::invalid("token to revoke not found"));
    };
    let salt = &context.unsealed.secrets.salt;
    let from = keys::children_prefix(&hash);
    let most = core.runtime.limits.orphans;
    let children = context.txn.scan_keys(&from, &schema::prefix_end(&from), most + 1).await?;
    let bytes_max = core.raft.entry_bytes_max();
    if mark_if("orphans-second-page", children.len() > most as usize)
        || token_store::orphans_per_commit(context.txn, &children, bytes_max).await? < children.len()
    {
        token_store::revoke_before_orphaning(context.txn, salt, &hash, &entry);
    } else {
        token_store::make_orphans(context.txn, &children).await?;
        token_store::revoke(context.txn, salt, &hash, &entry);
    }
    Ok(with_warning(Response::empty(), warning))
}

/// Returns the hash of a token that may be revoked.
async fn revocable_token_hash(core: &Core, unsealed: &UnsealedKeys, id: &str) -> Result<Hash> {
    match batch::is_batch(id) {
        true => Err(Error::invalid("batch tokens cannot be revoked")),
        false => core.access.token_hash(unsealed, id).await,
    }
}

async fn revoke_by_hash(context: &mut EndpointContext<'_>, hash: &Hash) -> Result<Response> {
    if let Some(entry) = token_store::get(context.txn, hash).await? {
        // The pipeline moves a request only to the namespace of a valid token.
        if !is_in_namespace(context, &entry) {
            return Ok(Response::empty().warn("No token found in this namespace"));
        }
        token_store::revoke(context.txn, &context.unsealed.secrets.salt, hash, &entry);
    }
    Ok(Response::empty())
}
