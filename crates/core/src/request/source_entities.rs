//! Binds a token to the entities from which it is derived.
//!
//! A token that a caller from above creates cannot have the caller's entity, which belongs to another namespace. That
//! entity becomes a *source* of the token instead, and of all tokens that this one creates, including orphans and wrapping
//! tokens. A token is refused while one of its sources is disabled or deleted. Operators can still find and revoke it.
//!
//! [`Entry`] is a released type and cannot get a field, and a batch token can have no second record. So the sources stand
//! at the beginning of `identity_policies`, which grants nothing. Only this file knows their form there. A token that was
//! created before 0.4.0 has only the sources that its parents show.

use crate::request::authorize::{AccessControl, Caller};
use holdfast_backend::logical::Result;
use holdfast_backend::token::Entry;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::runtime::failpoint::plant;
use holdfast_node::state::UnsealedKeys;
use holdfast_raft::barrier::BarrierTxn;

/// Begins a stored source, before the number of the namespace and the id. No policy's name has a capital.
const PREFIX: &str = "Source ";

/// The sources of a token: at most one for each namespace above its own, and the creator of an orphan batch token or of a
/// wrapping token.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceEntities(Vec<(NamespaceId, String)>);

impl SourceEntities {
    /// Returns the sources that a token's own record names.
    pub(super) fn stored_in(entry: &Entry) -> SourceEntities {
        let parse = |text: &String| {
            let (number, id) = text.strip_prefix(PREFIX)?.split_once(' ')?;
            Some((NamespaceId::new(number.parse().ok()?), id.to_string()))
        };
        SourceEntities(entry.identity_policies.iter().map_while(parse).collect())
    }

    /// Returns the sources of a token that the caller creates in `namespace`.
    pub(crate) fn of_new_token(caller: &Caller, namespace: NamespaceId) -> SourceEntities {
        let mut sources = caller.sources.clone();
        sources.add_creator(&caller.entry, namespace.number());
        sources
    }

    /// Adds the entity of a token that has created another one in `namespace`, unless that is its own namespace.
    pub(super) fn add_creator(&mut self, creator: &Entry, namespace: u32) {
        if creator.namespace != namespace {
            self.add_entity_of(creator);
        }
    }

    /// Returns the sources of a wrapping token. It has no parent, but its content must not outlive the caller's access.
    pub(crate) fn of_wrapping_token(caller: &Caller) -> SourceEntities {
        let mut sources = caller.sources.clone();
        sources.add_entity_of(&caller.entry);
        sources
    }

    /// Nobody can list or revoke an orphan batch token, so only its creator's entity can end it.
    pub(crate) fn add_batch_creator(&mut self, creator: &Entry, orphan: &Entry) {
        if creator.entity_id != orphan.entity_id {
            self.add_entity_of(creator);
        }
    }

    fn add_entity_of(&mut self, creator: &Entry) {
        if !creator.entity_id.is_empty() && !self.contains(&creator.entity_id) {
            self.0.push((NamespaceId::new(creator.namespace), creator.entity_id.clone()));
        }
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = &String> {
        self.0.iter().map(|(_, id)| id)
    }

    pub(crate) fn contains(&self, entity_id: &str) -> bool {
        self.0.iter().any(|(_, id)| id == entity_id)
    }

    /// Writes the sources into the record of a new token, after its identity policies were set. Returns whether it wrote any.
    pub(crate) fn store_in(&self, entry: &mut Entry) -> bool {
        if self.0.is_empty() {
            return false;
        }
        let stored = self.0.iter().map(|(namespace, id)| format!("{PREFIX}{} {id}", namespace.number()));
        entry.identity_policies.splice(0..0, stored);
        true
    }
}

/// Returns the policies that the token's entity had at the token's creation.
pub(super) fn identity_policies(entry: &Entry) -> &[String] {
    &entry.identity_policies[entry.identity_policies.iter().take_while(|name| name.starts_with(PREFIX)).count()..]
}

impl AccessControl {
    /// Returns whether all these entities exist and are enabled. Their records join the read set.
    pub(crate) async fn are_sources_enabled(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        sources: &SourceEntities,
    ) -> Result<bool> {
        plant!("source-entity-not-checked", return Ok(true));
        for (namespace, id) in &sources.0 {
            let mut txn = txn.enter(*namespace);
            if Box::pin(self.entities.enabled_entity(unsealed, &mut txn, id)).await?.is_none() {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
