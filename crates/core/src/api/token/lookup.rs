//! `auth/token/lookup*`: looks up tokens.

use serde_json::{Value, json};

use super::*;
use crate::request::issued_token::token_type_name;
use holdfast_backend::logical::list_page::ListPage;
use holdfast_backend::token::{keys, ttl};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::runtime::{UnixTime, record_memory};
use holdfast_node::identity::resolve::Identity;
use holdfast_node::state::UnsealedKeys;
use holdfast_raft::barrier::BarrierTxn;
use holdfast_raft::barrier::Keyring;
use holdfast_raft::state::Pair;

/// Serves `lookup`: the token in the request, or else the caller's own.
pub(super) async fn lookup(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let (named, warning) = token_in_request(context)?;
    let Some(id) = named else { return lookup_self(core, context).await };
    match find_valid_token(core, context, &id).await? {
        Some(found) => Ok(with_warning(other_token_response(core, context, &found.entry, &id).await?, warning)),
        None => Err(Error::Forbidden("bad token".into())),
    }
}

/// Serves `lookup-self`.
pub(super) async fn lookup_self(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let caller = context.authorized.caller()?;
    lookup_response(core, context, &caller.entry, caller.id.danger_expose_text(), &caller.identity).await
}

/// Serves `lookup-accessor`, whose answer does not contain the token's id.
pub(super) async fn lookup_accessor(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let (accessor, warning) = accessor_in_request(core, context).await?;
    let (_, entry) = token_by_accessor(core, context, &accessor).await?;
    Ok(with_warning(other_token_response(core, context, &entry, "").await?, warning))
}

/// Serves `accessors`: the accessors of all tokens that have not expired. An accessor is only in its token's
/// record, and all records are encrypted. So this decrypts the records page by page.
pub(super) async fn list_accessors(core: &Core, context: &EndpointContext<'_>) -> Result<Response> {
    let after = hex::decode(context.list_position).map_err(|error| Error::Internal(error.to_string()))?;
    let mut pages = core.state.reader(context.namespace()).token_pages(&after);
    let mut list = ListPage::default();
    while let Some(page) = pages.records().await? {
        let last = page.last().and_then(|(key, _)| keys::parse_token(key));
        accessors_in_page(context, page)?.into_iter().for_each(|accessor| list.push_name(accessor));
        if let Some(last) = last.filter(|_| list.is_full()) {
            return list.continue_at(&hex::encode(last));
        }
    }
    list.finish(false)
}

/// Finds the accessor whose hash in the log of any audit device is `hash`. This reads all tokens.
pub(super) async fn accessor_of_hash(core: &Core, context: &EndpointContext<'_>, hash: &str) -> Result<Option<String>> {
    let redactors = core.auditing.broker.redactors();
    let is_it = |accessor: &String| redactors.iter().any(|(_, redactor)| redactor.hash(accessor.as_bytes()) == hash);
    let mut pages = core.state.reader(context.namespace()).token_pages(&[]);
    while let Some(page) = pages.records().await? {
        if let Some(found) = accessors_in_page(context, page)?.into_iter().find(is_it) {
            return Ok(Some(found));
        }
    }
    Ok(None)
}

/// Counts the service tokens of the request's namespace. This reads all their records.
pub(crate) async fn count_tokens(core: &Core, context: &EndpointContext<'_>) -> Result<usize> {
    let (mut pages, mut count) = (core.state.reader(context.namespace()).token_pages(&[]), 0);
    while let Some(page) = pages.records().await? {
        count += accessors_in_page(context, page)?.len();
    }
    Ok(count)
}

/// Returns the accessors of a page of token records.
fn accessors_in_page(context: &EndpointContext<'_>, page: Vec<Pair>) -> Result<Vec<String>> {
    decrypt_accessors(&page, &context.unsealed.keyring, context.namespace().number(), context.now)
}

/// Returns the answer to a lookup of another token than the caller's.
async fn other_token_response(
    core: &Core,
    context: &mut EndpointContext<'_>,
    entry: &Entry,
    id: &str,
) -> Result<Response> {
    let (identity, warning) = identity_or_warning(core, context.unsealed, context.txn, entry).await?;
    let mut response = lookup_response(core, context, entry, id, &identity).await?;
    response.warnings.extend(warning);
    Ok(response)
}

pub(super) const UNKNOWN_IDENTITY: &str =
    "The policies of this token's entity are missing, because its groups do not fit into max_memory_bytes.";

/// Returns the identity of a token. If the entity is in too many groups, returns an empty one and a warning: the token
/// is refused, but an operator must be able to find it.
pub(super) async fn identity_or_warning(
    core: &Core,
    unsealed: &UnsealedKeys,
    txn: &mut BarrierTxn,
    entry: &Entry,
) -> Result<(Identity, Option<String>)> {
    if entry.entity_id.is_empty() {
        return Ok((Identity::default(), None));
    }
    match record_memory::separately(Box::pin(core.access.entities.load_identity(unsealed, txn, &entry.entity_id))).await
    {
        Err(Error::TooMany { .. }) => Ok((Identity::default(), Some(UNKNOWN_IDENTITY.into()))),
        Err(Error::Forbidden(reason)) => {
            Ok((Identity::default(), Some(format!("Requests with this token fail: {reason}"))))
        }
        identity => Ok((identity?.unwrap_or_default(), None)),
    }
}

async fn lookup_response(
    core: &Core,
    context: &EndpointContext<'_>,
    entry: &Entry,
    id: &str,
    identity: &Identity,
) -> Result<Response> {
    let lower = core.lower_policies(context.unsealed, NamespaceId::new(entry.namespace), identity).await?;
    let (now, inherited) = (context.now, &identity.policies);
    let mut data = json!({
        "accessor": entry.accessor,
        "creation_time": entry.created.seconds(),
        "creation_ttl": entry.creation_ttl.as_secs(),
        "display_name": entry.display_name,
        "entity_id": entry.entity_id,
        "expire_time": entry.expires.map(UnixTime::rfc3339),
        "explicit_max_ttl": entry.explicit_max_ttl.as_secs(),
        "id": id,
        "issue_time": entry.created.rfc3339(),
        "meta": if entry.metadata.is_empty() { Value::Null } else { json!(entry.metadata) },
        "num_uses": entry.remaining_uses(),
        "orphan": entry.parent.is_none(),
        "path": entry.path,
        "policies": entry.policies,
        "renewable": entry.renewable,
        "ttl": ttl::round_to_seconds(entry.ttl(now)).as_secs(),
        "type": token_type_name(entry),
    });
    if let Some(namespace) = context.authorized.namespace.lineage().find(|one| one.number == entry.namespace) {
        data["namespace_path"] = json!(namespace.path);
    }
    if !inherited.is_empty() {
        data["identity_policies"] = json!(inherited);
    }
    for (namespace, policies) in &lower.by_namespace {
        data["external_namespace_policies"][namespace.public_id()] = json!(policies);
    }
    if !entry.bound_cidrs.is_empty() {
        data["bound_cidrs"] = entry.bound_cidrs.iter().map(ToString::to_string).collect();
    }
    if let Some(renewed) = entry.renewed {
        data["last_renewal"] = json!(renewed.rfc3339());
        data["last_renewal_time"] = json!(renewed.seconds());
    }
    if !entry.period.is_zero() {
        data["period"] = json!(entry.period.as_secs());
    }
    if let Some(role) = &entry.role {
        data["role"] = json!(role);
    }
    Ok(Response { warnings: lower.warning().into_iter().collect(), ..Response::data(data) })
}

/// Returns the accessors of a namespace's valid tokens in a page of records.
fn decrypt_accessors(page: &[Pair], keyring: &Keyring, namespace: u32, now: UnixTime) -> Result<Vec<String>> {
    let mut accessors = Vec::new();
    for (key, stored) in page {
        let entry = Entry::decode(key, &keyring.open(key, &stored.value)?)?;
        if entry.namespace == namespace && !entry.is_expired(now) && !entry.is_used_up() && !entry.orphaning {
            accessors.push(entry.accessor);
        }
    }
    Ok(accessors)
}
