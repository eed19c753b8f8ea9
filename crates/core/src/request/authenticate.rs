//! Authentication: finds a token, and decides whether it is still valid.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use crate::request::authorize::{AccessControl, Caller};
use crate::request::deleted_users::has_lost_its_user;
use crate::request::revocations::RevokedPrefixes;
use crate::request::source_entities::SourceEntities;
use crate::request::wrap;
use holdfast_backend::logical::route::WrappingUse;
use holdfast_backend::logical::{Request, Result};
use holdfast_backend::token::{Entry, Hash, cidr, keys};
use holdfast_base::limits;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::runtime::failpoint::{mark_if, plant};
use holdfast_base::secret::Secret;
use holdfast_node::identity::resolve::Identity;
use holdfast_node::namespace::Namespace;
use holdfast_node::state::UnsealedKeys;
use holdfast_node::state::views::VersionedRecord;
use holdfast_node::token_store::batch;
use holdfast_raft::barrier::BarrierTxn;

/// Identity of tokens without an entity.
static NOBODY: LazyLock<Arc<Identity>> = LazyLock::new(Arc::default);

/// A valid token, with only valid parents.
pub(crate) struct ValidToken {
    /// Hash of the id, which storage keys contain.
    pub hash: Hash,
    pub entry: Arc<Entry>,
    /// Revision of the record; 0 for a batch token, which is not stored.
    pub revision: u64,
    /// Number of its parents.
    pub depth: usize,
    /// The token gives no access while one of these entities is disabled or deleted.
    pub sources: SourceEntities,
}

impl AccessControl {
    /// Returns the caller, or `None` if the token or one of its parents is invalid, or if the token is not allowed from
    /// this address. The records join the read set, so that the commit fails if the token or a parent is revoked in the
    /// meantime. `spent` means that this request has already taken a use of the token, which may have been the last
    /// one.
    pub(crate) async fn authenticate(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        request: &Request,
        wrapping: WrappingUse,
        spent: bool,
    ) -> Result<Option<Caller>> {
        let id = match wrapping {
            WrappingUse::None => request.token.clone(),
            WrappingUse::Rewraps | WrappingUse::Unwraps => wrap::caller_token(&unsealed.secrets.salt, request),
        };
        let Some(id) = id else { return Ok(None) };
        self.authenticate_token(unsealed, txn, request, id, spent).await
    }

    /// Does the same as [`AccessControl::authenticate`] for the token `id`.
    pub(super) async fn authenticate_token(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        request: &Request,
        id: Secret,
        spent: bool,
    ) -> Result<Option<Caller>> {
        let found = self.token_by_id(unsealed, txn, id.danger_expose_text()).await?;
        let Some(ValidToken { hash, entry, revision, depth, sources }) = found else { return Ok(None) };
        if entry.is_used_up() && !spent || !cidr::allows_client(&entry.bound_cidrs, &request.client.address) {
            return Ok(None);
        }
        let Some(identity) = self.token_identity(unsealed, txn, &entry, &sources).await? else { return Ok(None) };
        if self.uses.note_token(&hash, &entry) {
            Box::pin(self.note_ancestors(unsealed, entry.parent)).await?;
        }
        Ok(Some(Caller { id: Arc::new(id), hash, entry, revision, depth, sources, identity, lower_groups: Vec::new() }))
    }

    /// A revocation of a token would end its descendants, so their use counts as its own.
    async fn note_ancestors(&self, unsealed: &UnsealedKeys, mut next: Option<Hash>) -> Result<()> {
        while let Some(hash) = next {
            let found = self.tokens.get(self.state.replicated(), &unsealed.keyring, &keys::token(&hash)).await?;
            next =
                found.and_then(|found| found.record.parent).filter(|it| self.uses.note_token_on(it, self.uses.today()));
        }
        Ok(())
    }

    /// Completes a caller for a request in `target`. A root token gets no groups, so no tenant can get it refused.
    pub(super) async fn add_lower_groups(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        target: &Namespace,
        caller: &mut Caller,
    ) -> Result<()> {
        if caller.namespace() != target.id() && !caller.entry.is_root() {
            let (home, identity) = (caller.namespace(), Arc::clone(&caller.identity));
            caller.lower_groups =
                Box::pin(self.entities.load_lower_groups(unsealed, txn, home, target, &identity)).await?;
        }
        Ok(())
    }

    /// Returns the present identity of a token, or `None` if its entity or one of its sources is disabled or deleted.
    pub(crate) async fn token_identity(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        entry: &Entry,
        sources: &SourceEntities,
    ) -> Result<Option<Arc<Identity>>> {
        if !self.are_sources_enabled(unsealed, txn, sources).await? {
            return Ok(None);
        }
        match entry.entity_id.as_str() {
            "" => Ok(Some(Arc::clone(&NOBODY))),
            entity => {
                let mut txn = txn.enter(NamespaceId::new(entry.namespace));
                let identity = Box::pin(self.entities.load_identity(unsealed, &mut txn, entity)).await?;
                let is_deleted =
                    |it: &Identity| it.entity.as_ref().is_some_and(|own| has_lost_its_user(entry, &own.record));
                Ok(identity.filter(|identity| !is_deleted(identity)).map(Arc::new))
            }
        }
    }

    /// Returns the service token with this hash, or `None` if it or one of its parents is invalid.
    pub(crate) async fn valid_token_by_hash(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        hash: &Hash,
    ) -> Result<Option<ValidToken>> {
        Ok(self.token_with_parents(unsealed, txn, hash).await?.filter(|found| !found.entry.is_used_up()))
    }

    pub async fn is_valid_token(&self, unsealed: &UnsealedKeys, txn: &mut BarrierTxn, hash: &Hash) -> Result<bool> {
        Ok(self.valid_token_by_hash(unsealed, txn, hash).await?.is_some())
    }

    /// Returns the service or batch token with this id, or `None` if it or one of its parents is invalid.
    pub(crate) async fn valid_token_by_id(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        id: &str,
    ) -> Result<Option<ValidToken>> {
        Ok(self.token_by_id(unsealed, txn, id).await?.filter(|found| !found.entry.is_used_up()))
    }

    /// Does the same as [`AccessControl::valid_token_by_id`], but also accepts a token whose last use was taken.
    pub(crate) async fn token_by_id(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        id: &str,
    ) -> Result<Option<ValidToken>> {
        let hash = self.token_hash(unsealed, id).await?;
        if !batch::is_batch(id) {
            return self.token_with_parents(unsealed, txn, &hash).await;
        }
        let key = self.batch_key(unsealed).await?;
        let mut token = batch::decrypt(&key, id);
        if token.is_none() {
            token = Box::pin(self.restored_batch_token(&key, txn, id)).await?;
        }
        let (entry, precision) = match token {
            Some(token) => {
                let present = self.mounts.namespaces.get(unsealed, NamespaceId::new(token.entry.namespace)).await?;
                let is_same = present.is_some_and(|present| present.record().map(|own| own.uuid) == token.namespace);
                (is_same.then_some(token.entry), Duration::ZERO)
            }
            // Vault and OpenBao note only the second in which a batch token was created.
            None => (Box::pin(self.imported_batch_token(unsealed, id)).await?, Duration::from_secs(1)),
        };
        let Some(entry) = entry.filter(|entry| !self.is_expired(entry)) else { return Ok(None) };
        let prefixes = self.revoked_prefixes(unsealed).await?;
        let checked = self.check_parents(unsealed, txn, &prefixes, &entry, precision).await?;
        Ok(checked.map(|(depth, sources)| ValidToken { hash, entry: Arc::new(entry), revision: 0, depth, sources }))
    }

    pub(crate) async fn token_with_parents(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        hash: &Hash,
    ) -> Result<Option<ValidToken>> {
        let prefixes = self.revoked_prefixes(unsealed).await?;
        let key = keys::token(hash);
        let found = self.tokens.get(self.state.replicated(), &unsealed.keyring, &key).await?;
        let Some(found) = found else { return Ok(None) };
        if self.is_expired(&found.record) || found.record.orphaning {
            return Ok(None);
        }
        txn.expect_revision(&key, found.revision);
        let VersionedRecord { record: entry, revision } = found;
        let checked = self.check_parents(unsealed, txn, &prefixes, &entry, Duration::ZERO).await?;
        Ok(checked.map(|(depth, sources)| ValidToken { hash: *hash, entry, revision, depth, sources }))
    }

    /// Returns the number of a token's parents, and its sources. Returns `None` if a parent is invalid, or if the token has
    /// ended with its namespace, its prefix or its auth method. `precision` is that of the token's creation time.
    async fn check_parents(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        prefixes: &RevokedPrefixes,
        entry: &Entry,
        precision: Duration,
    ) -> Result<Option<(usize, SourceEntities)>> {
        // The parents are of the same namespace or of its ancestors.
        let namespace = self.mounts.namespaces.get(unsealed, NamespaceId::new(entry.namespace)).await?;
        if namespace.is_none() || self.is_revoked_by_origin(unsealed, txn, prefixes, entry).await? {
            return Ok(None);
        }
        let mut next = entry.parent;
        let (mut depth, mut sources, mut child_namespace) = (0, SourceEntities::stored_in(entry), entry.namespace);
        while let Some(hash) = next {
            let key = keys::token(&hash);
            let found = self.tokens.get(self.state.replicated(), &unsealed.keyring, &key).await?;
            let Some(found) = found else { return Ok(None) };
            depth += 1;
            // A later token may have the same chosen id as the deleted parent of a batch token. It is not the parent.
            let is_stranger = entry.batch && depth == 1 && found.record.created > entry.created.plus(precision);
            if self.is_expired(&found.record) || is_stranger || depth >= limits::TOKEN_DEPTH_MAX {
                return Ok(None);
            }
            txn.expect_revision(&key, found.revision);
            // If the parent was revoked without its children, they are orphans, even before their records say so.
            let is_orphaning = mark_if("parent-being-orphaned", found.record.orphaning);
            if !is_orphaning && self.is_revoked_by_origin(unsealed, txn, prefixes, &found.record).await? {
                return Ok(None);
            }
            sources.add_creator(&found.record, child_namespace);
            child_namespace = found.record.namespace;
            next = found.record.parent.filter(|_| !is_orphaning);
        }
        Ok(Some((depth, sources)))
    }

    fn is_expired(&self, entry: &Entry) -> bool {
        plant!("late-expiry", return false);
        entry.is_expired(self.time.for_access())
    }
}
