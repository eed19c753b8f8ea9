//! The answer with a new or renewed token, and the facts about the token that only its audit entry has.
//!
//! [`Response`] and [`Auth`] can get no new field, so these facts travel as headers, which [`take`] removes.

use std::time::Duration;

use crate::request::authorize::merge_names;
use crate::request::source_entities::identity_policies;
use holdfast_backend::logical::{Auth, Response};
use holdfast_backend::token::Entry;
use holdfast_node::audit::entry::IssuedToken;

const DISPLAY_NAME: &str = "holdfast-display-name";
const NEW_ENTITY: &str = "holdfast-new-entity";

/// Returns the answer for a token with this lifetime.
pub(crate) fn response(entry: Entry, id: String, life: Duration, warnings: Vec<String>) -> Response {
    let auth = Auth {
        client_token: id,
        policies: merge_names(&entry.policies, identity_policies(&entry)),
        identity_policies: identity_policies(&entry).to_vec(),
        token_type: token_type_name(&entry),
        accessor: entry.accessor,
        token_policies: entry.policies,
        entity_id: entry.entity_id,
        metadata: entry.metadata,
        lease_duration: life,
        renewable: entry.renewable,
        orphan: entry.parent.is_none(),
        num_uses: entry.num_uses,
        mfa_requirement: None,
    };
    Response { auth: Some(auth), warnings, headers: vec![(DISPLAY_NAME, entry.display_name)], ..Response::default() }
}

/// Notes that the login of this answer has created its entity.
pub(crate) fn mark_new_entity(response: &mut Response) {
    response.headers.push((NEW_ENTITY, String::new()));
}

pub(crate) fn has_new_entity(response: &Response) -> bool {
    response.headers.iter().any(|(name, _)| *name == NEW_ENTITY)
}

/// Removes the facts from an answer. If `is_audited`, returns them with a copy of the token, which a wrapped answer lacks.
pub(crate) fn take(response: &mut Response, is_audited: bool) -> Option<Box<IssuedToken>> {
    let auth = response.auth.as_ref()?;
    let mut remove = |wanted: &str| {
        let at = response.headers.iter().position(|(name, _)| *name == wanted)?;
        Some(response.headers.remove(at).1)
    };
    let has_new_entity = remove(NEW_ENTITY).is_some();
    let display_name = remove(DISPLAY_NAME).filter(|_| is_audited)?;
    Some(Box::new(IssuedToken { auth: auth.clone(), display_name, has_new_entity }))
}

pub(crate) fn token_type_name(entry: &Entry) -> &'static str {
    if entry.batch { "batch" } else { "service" }
}
