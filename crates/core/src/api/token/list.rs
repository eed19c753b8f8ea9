//! `auth/token/list`: service tokens with their properties, filtered and in pages.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use crate::Core;
use crate::api::endpoint::EndpointContext;
use crate::api::visibility::{NameFilter, allows_request};
use holdfast_backend::fields;
use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_backend::logical::{Error, Operation, Request, Response, Result};
use holdfast_backend::policy::{self, AclRequest};
use holdfast_backend::token::{Entry, Hash, keys};
use holdfast_base::limits::PAGE_BYTES;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::runtime::UnixTime;
use holdfast_base::text::json::memory_of;
use holdfast_node::identity::store;
use holdfast_raft::barrier::Keyring;
use holdfast_raft::state::Pair;

pub(super) const FIELDS: &[Field] = &[
    Field::new("name", FieldKind::Text, "Text that the display name contains. Upper and lower case are the same."),
    Field::new("policy", FieldKind::Text, "A policy that the token has, also through its entity."),
    Field::new("login", FieldKind::Text, "The path that created the token, or a folder of it: `auth/userpass`."),
    Field::new(
        "entity_id",
        FieldKind::Text,
        "Id of the token's entity, or of an entity above that it is derived from.",
    ),
    Field::new("expires_before", FieldKind::Text, "A time (RFC 3339), or a duration from now."),
    Field::new("expires_after", FieldKind::Text, "A time or a duration. Tokens that never expire match too."),
    Field::new("after", FieldKind::Text, "The value `next` of the previous answer."),
    Field::new("limit", FieldKind::Integer, "Maximum number of tokens; at most and by default 1000."),
];

pub(super) const ANSWER: &[Field] = &[
    Field::new("tokens", FieldKind::Any, "The matching tokens. There may be none although `next` is set."),
    Field::new("next", FieldKind::Text, "The value `after` for the next request; empty at the end."),
];

/// Maximum number of tokens in one answer.
const TOKENS_MAX: usize = 1000;

/// Number of pages of records that one request reads.
const PAGES_MAX: usize = 10;

/// Number of tokens that are checked before other tasks get their turn.
const TOKENS_AT_ONCE: usize = 100;

/// The requests that this endpoint replaces.
const ACCESSORS: &str = "auth/token/accessors/";
const LOOKUP: &str = "auth/token/lookup-accessor";

/// The conditions that a token's own record decides.
#[derive(Clone)]
struct TokenFilter {
    namespace: NamespaceId,
    /// In lower case.
    name: String,
    login: Option<String>,
    /// The entity, and those that were merged into it; empty for any.
    entity_ids: BTreeSet<String>,
    expires_before: Option<UnixTime>,
    expires_after: Option<UnixTime>,
    now: UnixTime,
}

pub(super) async fn list_tokens(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let (request, unsealed, acl) = (context.request, context.unsealed, &context.authorized.acl);
    let may_look_up = |accessor: &str| {
        let data = Map::from_iter([("accessor".to_string(), accessor.into())]);
        acl.check(&AclRequest { operation: Operation::Update, path: LOOKUP, data: &data, wrap_ttl: request.wrap_ttl })
            .allowed
    };
    let has_lookup = acl.capabilities(LOOKUP).iter().any(|name| ["update", "root"].contains(name));
    if !has_lookup || !allows_request(acl, Operation::List, ACCESSORS, request.wrap_ttl) {
        return Err(Error::Denied(vec![format!("this needs list and sudo on {ACCESSORS}, and update on {LOOKUP}")]));
    }
    let rules = acl.list_rules(ACCESSORS).cloned().unwrap_or_default();
    let mut accessors = NameFilter::for_list(context.authorized, ACCESSORS, request.wrap_ttl, rules.filters);
    let (after, asked) = fields::parse_page_params(request)?;
    let limit = asked.min(TOKENS_MAX).min(rules.pagination_limit.unwrap_or(TOKENS_MAX));
    let mut filter = TokenFilter::from_request(request, context.namespace(), context.now)?;
    if let Some(id) = filter.entity_ids.first().cloned() {
        for level in context.authorized.namespace.lineage().map(|record| record.id()).chain([NamespaceId::ROOT]) {
            let entity = store::entity(&mut core.state.begin_in(unsealed, level), &id).await?;
            filter.entity_ids.extend(entity.into_iter().flat_map(|entity| entity.merged));
        }
    }
    let wanted_policy = given_text(request, "policy")?.map(|name| policy::name::normalize(&name));
    let (mut position, mut tokens, mut memory) = (parse_position(&after)?, Vec::new(), 0);
    let mut pages =
        core.state.reader(context.namespace()).token_pages(position.as_ref().map_or(&[][..], |hash| &hash[..]));
    for _ in 0..PAGES_MAX {
        let page = pages.records().await?.unwrap_or_default();
        position = page.last().filter(|_| !pages.is_at_end()).and_then(|(key, _)| keys::parse_token(key));
        let matching = filter.select(&page, &unsealed.keyring)?;
        // The request's transaction would keep the parents and entities of all pages.
        let mut txn = core.state.begin_in(unsealed, context.namespace());
        for (index, (hash, entry)) in matching.into_iter().enumerate() {
            if (index + 1).is_multiple_of(TOKENS_AT_ONCE) {
                tokio::task::yield_now().await;
            }
            let (identity, warning) = super::lookup::identity_or_warning(core, unsealed, &mut txn, &entry).await?;
            // Large groups must not hide a token from the filter.
            let (inherited, is_unknown) =
                (identity.policies, warning.as_deref() == Some(super::lookup::UNKNOWN_IDENTITY));
            let has_policy = |name: &String| is_unknown || entry.policies.contains(name) || inherited.contains(name);
            if !wanted_policy.as_ref().is_none_or(has_policy) || !may_look_up(&entry.accessor) {
                continue;
            }
            if let Some(accessors) = &mut accessors
                && !accessors.is_visible(core, unsealed, &entry.accessor).await?
            {
                continue;
            }
            let needs_source = !filter.matches_entity(&entry);
            if entry.parent.is_some() || needs_source {
                let found = core.access.valid_token_by_hash(unsealed, &mut txn, &hash).await?;
                if !found
                    .is_some_and(|found| !needs_source || filter.entity_ids.iter().any(|id| found.sources.contains(id)))
                {
                    continue;
                }
            }
            let token = token_to_json(&entry, &inherited);
            memory += memory_of(&token);
            tokens.push(token);
            if tokens.len() == limit || memory >= PAGE_BYTES {
                return Ok(response(tokens, Some(hash)));
            }
        }
        if position.is_none() {
            break;
        }
    }
    Ok(response(tokens, position))
}

impl TokenFilter {
    fn from_request(request: &Request, namespace: NamespaceId, now: UnixTime) -> Result<TokenFilter> {
        let time = |field: &str| -> Result<Option<UnixTime>> {
            let Some(text) = given_text(request, field)? else { return Ok(None) };
            let time = holdfast_base::duration::parse(&text)
                .map_or_else(|| holdfast_base::time::parse(&text), |duration| Ok(now.plus(duration)));
            time.map(Some).map_err(|error| Error::field(field, &format!("{error}; or use a duration such as \"24h\"")))
        };
        Ok(TokenFilter {
            namespace,
            name: given_text(request, "name")?.unwrap_or_default().to_lowercase(),
            login: given_text(request, "login")?.map(|path| path.trim_matches('/').to_string()),
            entity_ids: given_text(request, "entity_id")?.into_iter().collect(),
            expires_before: time("expires_before")?,
            expires_after: time("expires_after")?,
            now,
        })
    }

    /// Decrypts a page of records, and returns the matching tokens that have not ended.
    fn select(&self, page: &[Pair], keyring: &Keyring) -> Result<Vec<(Hash, Entry)>> {
        let mut matching = Vec::new();
        for (key, stored) in page {
            let entry = Entry::decode(key, &keyring.open(key, &stored.value)?)?;
            if !entry.is_expired(self.now) && !entry.is_used_up() && !entry.orphaning && self.matches(&entry) {
                matching.extend(keys::parse_token(key).map(|hash| (hash, entry)));
            }
        }
        Ok(matching)
    }

    fn matches_entity(&self, entry: &Entry) -> bool {
        self.entity_ids.is_empty() || self.entity_ids.contains(&entry.entity_id)
    }

    fn matches(&self, entry: &Entry) -> bool {
        let is_at =
            |login: &str| entry.path.strip_prefix(login).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
        // The caller finds the sources, for which it may need the token's parents.
        let may_have_sources = !self.namespace.is_root() && entry.login.is_none();
        entry.namespace == self.namespace.number()
            && entry.display_name.to_lowercase().contains(&self.name)
            && self.login.as_deref().is_none_or(is_at)
            && (self.matches_entity(entry) || may_have_sources)
            && self.expires_before.is_none_or(|time| entry.expires.is_some_and(|expires| expires < time))
            && self.expires_after.is_none_or(|time| entry.expires.is_none_or(|expires| expires > time))
    }
}

/// Refuses an empty filter: a script with an unset variable must not get all tokens, and then revoke them.
fn given_text(request: &Request, field: &str) -> Result<Option<String>> {
    match request.text(field)? {
        Some(text) if text.is_empty() => Err(Error::field(field, "must not be empty")),
        text => Ok(text),
    }
}

/// A position is the storage key of a token: an HMAC of its id, from which nobody can compute the id.
fn parse_position(after: &str) -> Result<Option<Hash>> {
    if after.is_empty() {
        return Ok(None);
    }
    let hash = hex::decode(after).ok().and_then(|bytes| Hash::try_from(bytes).ok());
    hash.map(Some).ok_or_else(|| Error::field("after", "expected the value \"next\" of an earlier answer"))
}

/// The fields have the same names as in the answer of a lookup.
fn token_to_json(entry: &Entry, inherited: &[String]) -> Value {
    json!({
        "accessor": entry.accessor,
        "display_name": entry.display_name,
        "entity_id": entry.entity_id,
        "expire_time": entry.expires.map(UnixTime::rfc3339),
        "identity_policies": inherited,
        "issue_time": entry.created.rfc3339(),
        "meta": entry.metadata,
        "path": entry.path,
        "policies": entry.policies,
    })
}

fn response(tokens: Vec<Value>, next: Option<Hash>) -> Response {
    Response::data(json!({ "tokens": tokens, "next": next.map(hex::encode).unwrap_or_default() }))
}
