//! Authentication and authorization: finds the token of a request, and checks its policies.

use std::borrow::Cow;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use crate::Core;
use crate::request::batch_key::{self, BatchKeyView};
use crate::request::cors::{self, CorsView};
use crate::request::imported_tokens::{self, ImportedKeysView};
use crate::request::policies::PolicyBudget;
use crate::request::record_sizes::{measure_policy, measure_token, memory_of_rules};
use crate::request::revocations::{self, RevokedPrefixes, RevokedPrefixesView};
use crate::request::source::Source;
use crate::request::source_entities::SourceEntities;
use crate::request::wrap;
use holdfast_backend::logical::contract::EndpointContract;
use holdfast_backend::logical::route::{Field, OperationSpec, WrappingUse};
use holdfast_backend::logical::{Error, Operation, Request, Result};
use holdfast_backend::policy::aliases::MountAliases;
use holdfast_backend::policy::{Acl, AclRequest, EndpointTerms, MountType, Policy, PolicyLayer, name};
use holdfast_backend::token::{Entry, Hash, cidr, keys};
use holdfast_base::limits;
use holdfast_base::records::namespace::{NamespaceId, has_kind};
use holdfast_base::records::schema::Kind;
use holdfast_base::runtime::failpoint::{mark_if, plant};
use holdfast_base::runtime::meter::Meter;
use holdfast_base::runtime::slots::{Account, Owner};
use holdfast_base::runtime::{Runtime, UnixTime};
use holdfast_base::secret::Secret;
use holdfast_base::sync::Mutex;
use holdfast_base::text::json::memory_of_text;
use holdfast_node::identity::Group;
use holdfast_node::identity::cache::EntityCache;
use holdfast_node::identity::lower_groups::LowerGroups;
use holdfast_node::identity::resolve::Identity;
use holdfast_node::lease::expiry_clock::ClusterTime;
use holdfast_node::mounts::Mounts;
use holdfast_node::mounts::view::MountView;
use holdfast_node::namespace::Namespace;
use holdfast_node::state::cache::WeightedCache;
use holdfast_node::state::policies::PolicyRecord;
use holdfast_node::state::views::{VersionedRecord, View, measured_view};
use holdfast_node::state::{SharedState, UnsealedKeys};
use holdfast_node::token_store::{self, batch};
use holdfast_raft::barrier::BarrierTxn;

pub(crate) use holdfast_node::mounts::table::{Mount, RouteMatch};

pub(super) const MOUNT_RECOVERY_IN_CHILD: &str =
    "a whole mount can be recovered only in the root namespace, from the source sys/mounts/NAMESPACE/PATH";

/// The valid token of a request.
#[derive(Clone)]
pub struct Caller {
    /// Id of the token, for responses that contain it.
    pub id: Arc<holdfast_base::secret::Secret>,
    /// Hash of the id, which storage keys contain.
    pub hash: Hash,
    pub entry: Arc<Entry>,
    /// Revision of the record.
    pub revision: u64,
    /// Number of its parents.
    pub depth: usize,
    pub sources: SourceEntities,
    /// Entity of the token, with its groups and policies.
    pub identity: Arc<Identity>,
    /// Groups of the entity on the way down to the request's namespace: see [`AccessControl::add_lower_groups`].
    pub lower_groups: Vec<LowerGroups>,
}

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

impl Caller {
    /// Returns the namespace of the token and of its policies.
    pub(crate) fn namespace(&self) -> NamespaceId {
        NamespaceId::new(self.entry.namespace)
    }

    /// Returns the policies of the token and of its identity.
    pub(crate) fn policies(&self) -> Vec<String> {
        merge_names(&self.entry.policies, &self.identity.policies)
    }

    /// Returns the lowest namespace that gives the caller policies for this request. Its administrators may have granted
    /// the request, which therefore must neither show nor override anything above it.
    pub(crate) fn granting_namespace(&self) -> NamespaceId {
        let lowest = self.lower_groups.iter().rfind(|level| !level.policies.is_empty());
        lowest.map_or(self.namespace(), |level| level.namespace)
    }

    /// Returns the caller's groups in a namespace below its own.
    pub(crate) fn groups_in(&self, namespace: NamespaceId) -> &[VersionedRecord<Group>] {
        let level = self.lower_groups.iter().find(|level| level.namespace == namespace);
        level.map(|level| level.groups.as_slice()).unwrap_or_default()
    }

    /// Returns the value of a template in a role of the request's namespace.
    pub(crate) fn template_value(&self, namespace: NamespaceId, name: &str) -> Option<String> {
        match namespace == self.namespace() {
            true => self.identity.template_value(name),
            false => self.identity.template_value_below(self.groups_in(namespace), name),
        }
    }
}

/// Proof that the policies allow the request.
#[derive(Clone)]
pub struct AuthorizedRequest {
    /// `None` for a path that needs no token.
    pub caller: Option<Caller>,
    /// Namespace in which the request acts.
    pub namespace: Namespace,
    /// Mount that serves the request.
    pub mount: Arc<Mount>,
    /// Path within the mount.
    pub rest: String,
    /// Operation of the request. For a write it is create or update, after the engine has checked whether the object
    /// exists.
    pub operation: Operation,
    /// Whether the policies grant `sudo` for this path.
    pub sudo: bool,
    /// Rules of all policies of the caller.
    pub acl: Arc<Acl>,
    /// Positions of the path's segments whose case the rules have ignored.
    pub caseless: Vec<usize>,
    pub source: Source,
}

impl AuthorizedRequest {
    /// Returns the caller, on paths that need a token.
    pub(crate) fn caller(&self) -> Result<&Caller> {
        self.caller.as_ref().ok_or_else(Error::denied)
    }
}

/// A request as the policies see it.
pub(crate) struct AccessRequest<'a> {
    pub request: &'a Request,
    pub source: &'a Source,
    pub namespace: &'a Namespace,
    /// The request's operation; a write is a create or an update.
    pub operation: Operation,
    /// Properties of the operation on the endpoint.
    pub operation_spec: Option<&'static OperationSpec>,
    pub wrapping: WrappingUse,
    pub route_match: Option<&'a RouteMatch>,
    /// Row of the path, if it has one.
    pub contract: Option<EndpointContract>,
    /// Positions of the path's segments whose case the endpoint ignores.
    pub caseless: &'a [usize],
    pub recovery_needs_sudo: bool,
}

/// Checks tokens and their permissions. Tokens, policies and entities are cached in memory, and each write to the state
/// marks the changed ones as outdated.
pub struct AccessControl {
    pub(in crate::request) runtime: Runtime,
    pub(in crate::request) state: SharedState,
    pub time: Arc<ClusterTime>,
    pub(crate) entities: Arc<EntityCache>,
    tokens: View<Entry>,
    pub(crate) policies: View<PolicyRecord>,
    acls: AclCache,
    pub(super) cors: CorsView,
    pub(super) batch_key: BatchKeyView,
    pub(super) imported_keys: ImportedKeysView,
    pub(super) revoked_prefixes: RevokedPrefixesView,
    pub(super) mounts: Arc<Mounts>,
}

impl AccessControl {
    /// Creates empty caches for the tokens and policies in `state`.
    pub(crate) fn new(
        runtime: Runtime,
        state: SharedState,
        entities: Arc<EntityCache>,
        mounts: Arc<Mounts>,
    ) -> AccessControl {
        let tokens =
            measured_view(|key, bytes| Ok(Entry::decode(key, bytes)?), measure_token, runtime.limits.view_bytes);
        let policies = measured_view(PolicyRecord::decode, measure_policy, runtime.limits.view_bytes);
        let acls = AclCache(Mutex::new(WeightedCache::new(runtime.limits.acl_rules)));
        AccessControl {
            time: Arc::clone(&state.time),
            runtime,
            state,
            entities,
            tokens,
            policies,
            acls,
            cors: cors::new_cache(),
            batch_key: batch_key::new_cache(),
            imported_keys: imported_tokens::new_cache(),
            revoked_prefixes: revocations::new_cache(),
            mounts,
        }
    }

    /// Marks the cached record at `key` as outdated; `None` marks all.
    pub(crate) fn on_write(&self, key: Option<&[u8]>) {
        let is = |kind: Kind| key.is_none_or(|key| has_kind(key, kind));
        self.entities.on_write(key);
        self.cors.mark_dirty(key);
        self.batch_key.mark_dirty(key);
        self.imported_keys.mark_dirty(key);
        self.revoked_prefixes.mark_dirty(key);
        if is(Kind::Token) {
            self.tokens.mark_dirty(key);
        }
        plant!("view-not-marked", return);
        if is(Kind::Policy) {
            self.policies.mark_dirty(key);
        }
    }

    /// Empties the caches, because the node is sealed.
    pub(crate) fn clear_caches(&self) {
        self.entities.on_write(None);
        self.tokens.mark_dirty(None);
        self.batch_key.mark_dirty(None);
        self.imported_keys.mark_dirty(None);
        self.revoked_prefixes.mark_dirty(None);
        self.policies.mark_dirty(None);
        self.acls.clear();
    }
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
        Ok(Some(Caller { id: Arc::new(id), hash, entry, revision, depth, sources, identity, lower_groups: Vec::new() }))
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
                Ok(identity.map(Arc::new))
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

    /// Checks the request against the caller's policies.
    pub(crate) async fn authorize(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        caller: Option<Caller>,
        asked: AccessRequest<'_>,
    ) -> Result<AuthorizedRequest> {
        let AccessRequest {
            request,
            source,
            namespace,
            operation,
            operation_spec: verb,
            wrapping,
            route_match: routed,
            contract,
            caseless,
            recovery_needs_sudo,
        } = asked;
        let caller = caller.ok_or_else(|| missing_caller_error(request, wrapping))?;
        // This also holds for the rows that need no policy.
        let is_inside = namespace.is_within(caller.namespace());
        plant!("ancestor-not-checked", let is_inside = true);
        if !is_inside {
            return Err(Error::denied());
        }
        expect_namespace(txn, namespace);
        let merged = (!caller.identity.policies.is_empty()).then(|| caller.policies());
        let names = merged.as_ref().unwrap_or(&caller.entry.policies);
        let acl = self
            .acl_with_groups(unsealed, caller.namespace(), namespace, names, &caller.identity, &caller.lower_groups)
            .await?;
        let ask = AclRequest { operation, path: &request.path, data: &request.data, wrap_ttl: request.wrap_ttl };
        let mount = routed.map(|routed| mount_type(&routed.mount));
        let terms = EndpointTerms::new(&request.path, verb, contract, mount, caseless);
        // Only lists have aliases in KV, so its frequent requests need no search for them.
        let with_aliases = routed.filter(|routed| operation.lists() || routed.mount.kind != "kv");
        let aliases = with_aliases.map(|routed| mount_aliases(&self.mounts, &routed.mount)).unwrap_or_default();
        let fields = contract.map(|row| row.fields).unwrap_or_default();
        let verdict = match source.is_recovery() {
            true => acl.decide_recovery(&ask, &terms, recovery_needs_sudo, aliases),
            false => acl.decide_with_fields(&ask, &terms, fields, aliases),
        };
        if !verdict.allowed {
            let of_templates = |error| Error::Forbidden(format!("permission denied: in the token's policies, {error}"));
            return Err(acl.template_error().map_or_else(|| denial_error(source), of_templates));
        }
        let RouteMatch { mount, revision, rest } = routed.ok_or_else(|| no_route_error(request, source))?;
        txn.expect_revision(&mount.key(), *revision);
        if acl.has_denials()
            && !aliases.table.is_empty()
            && let Some(backend) = self.mounts.backend(mount)
        {
            let mut view = MountView::new(txn, mount.namespace, &mount.uuid);
            let names = backend.object_names(rest, request, &mut view).await?;
            if names.is_some_and(|names| names.is_denied(&acl, &mount.path, operation)) {
                return Err(Error::denied());
            }
        }
        Ok(AuthorizedRequest {
            namespace: namespace.clone(),
            mount: Arc::clone(mount),
            rest: rest.clone(),
            operation,
            sudo: verdict.sudo,
            caller: Some(caller),
            acl,
            caseless: caseless.to_vec(),
            source: source.clone(),
        })
    }

    /// Refuses a running request that the rules `granted` allowed, and the caller's present rules do not.
    pub(super) async fn recheck_policies(
        &self,
        unsealed: &UnsealedKeys,
        namespace: &Namespace,
        caller: &Caller,
        granted: &Acl,
        request: &AclRequest<'_>,
        fields: &[Field],
        aliases: MountAliases,
    ) -> Result<()> {
        let present =
            self.acl_in(unsealed, caller.namespace(), namespace, &caller.policies(), &caller.identity).await?;
        let terms = EndpointTerms::new(request.path, None, None, None, &[]);
        let [before, now] = [granted, &*present].map(|acl| acl.decide_with_fields(request, &terms, fields, aliases));
        if before.allowed && !now.allowed || before.sudo && !now.sudo { Err(Error::denied()) } else { Ok(()) }
    }

    /// Returns the combined rules of these policies of `home`, and of the identity's groups below, for requests in
    /// `target`. Above or beside `home`, nothing is allowed.
    pub(crate) async fn acl_in(
        &self,
        unsealed: &UnsealedKeys,
        home: NamespaceId,
        target: &Namespace,
        names: &[String],
        identity: &Identity,
    ) -> Result<Arc<Acl>> {
        let mut lower = Vec::new();
        if home != target.id() && !names.iter().any(|policy| policy == name::ROOT) {
            let mut reads = self.state.begin_in(unsealed, home);
            lower = Box::pin(self.entities.load_lower_groups(unsealed, &mut reads, home, target, identity)).await?;
        }
        self.acl_with_groups(unsealed, home, target, names, identity, &lower).await
    }

    pub(crate) async fn acl_with_groups(
        &self,
        unsealed: &UnsealedKeys,
        home: NamespaceId,
        target: &Namespace,
        names: &[String],
        identity: &Identity,
        lower: &[LowerGroups],
    ) -> Result<Arc<Acl>> {
        let prefix = target.path_from(home);
        plant!("ancestor-not-checked" if prefix.is_none(), let prefix = Some(""));
        let Some(prefix) = prefix else {
            return Ok(Arc::default());
        };
        let (mut revisions, mut budget) = (Vec::with_capacity(names.len()), PolicyBudget::default());
        let own = self.load_policies(unsealed, home, names, &mut revisions, &mut budget).await?;
        let (mut key, mut below) = (Cow::Borrowed(names), Vec::new());
        for level in lower {
            let policies =
                Box::pin(self.load_policies(unsealed, level.namespace, &level.policies, &mut revisions, &mut budget))
                    .await?;
            below.push((level.path.get(target.path().len() - prefix.len()..).ok_or_else(Error::denied)?, policies));
            // No policy's name has a capital.
            key.to_mut().push(format!("Groups {}", level.namespace.number()));
            key.to_mut().extend_from_slice(&level.policies);
        }
        let own = [PolicyLayer { prefix: "", policies: &own }];
        let mut layers = Cow::Borrowed(own.as_slice());
        for (prefix, policies) in &below {
            layers.to_mut().push(PolicyLayer { prefix, policies });
        }
        let is_templated = layers.iter().flat_map(|layer| layer.policies).any(|policy| policy.templated);
        if let Some(entity) = identity.entity.as_ref().filter(|_| is_templated) {
            // Templated paths differ for each entity, and change with the entity and its groups.
            key.to_mut().push(format!("Entity {}", entity.record.id));
            revisions.push(entity.revision);
            let groups = identity.groups.iter().chain(lower.iter().flat_map(|level| &level.groups));
            revisions.extend(groups.map(|group| group.revision));
        }
        // A policy sees no group below its own namespace, whose administrators could choose the values.
        let value = |layer: usize, name: &str| match layer.checked_sub(1) {
            None => identity.template_value(name),
            Some(level) => identity.template_value_below(&lower.get(level)?.groups, name),
        };
        Ok(self.acls.get(home, prefix, &key, &revisions, self.time.for_access(), &layers, &value))
    }

    /// Returns the policies that exist, and adds a revision for each name.
    async fn load_policies(
        &self,
        unsealed: &UnsealedKeys,
        namespace: NamespaceId,
        names: &[String],
        revisions: &mut Vec<u64>,
        budget: &mut PolicyBudget,
    ) -> Result<Vec<Arc<Policy>>> {
        let mut policies = Vec::with_capacity(names.len());
        for name in names {
            if let Some(found) = self.policy(unsealed, namespace, name).await? {
                budget.spend(&found.record)?;
                revisions.push(found.revision);
                policies.push(Arc::clone(&found.record.parsed));
            } else {
                revisions.push(0);
            }
        }
        Ok(policies)
    }
}

/// Returns the error for a request without a valid token.
pub(super) fn missing_caller_error(request: &Request, wrapping: WrappingUse) -> Error {
    match wrapping {
        WrappingUse::Unwraps => wrap::unwrap_error(request),
        // Clients recognise these words and log in again.
        _ if request.token.is_some() => Error::Denied(vec!["invalid token".into()]),
        _ => Error::no_token(),
    }
}

fn expect_namespace(txn: &mut BarrierTxn, namespace: &Namespace) {
    if !namespace.is_root() {
        namespace.expect_unchanged(txn);
    }
}

/// Returns the names of both lists, sorted and without duplicates.
pub(crate) fn merge_names(one: &[String], other: &[String]) -> Vec<String> {
    let mut all: Vec<String> = one.iter().chain(other).cloned().collect();
    all.sort();
    all.dedup();
    all
}

pub(crate) fn mount_type(mount: &Mount) -> MountType<'_> {
    MountType { kind: &mount.kind, is_versioned_kv: mount.is_versioned_kv() }
}

pub(crate) fn mount_aliases(mounts: &Mounts, mount: &Mount) -> MountAliases {
    match mounts.backend(mount) {
        Some(backend) => MountAliases::new(&mount.path, backend.describe().path_aliases),
        None => MountAliases::builtin(&mount.path),
    }
}

/// Memory of a usual rule, which is the unit of weight in the [`AclCache`].
const RULE_BYTES: usize = 256;

/// Cache of combined rules, by the names of their policies.
pub(crate) struct AclCache(Mutex<WeightedCache<Vec<String>, CompiledAcl>>);

/// Combined rules.
struct CompiledAcl {
    /// Policies of two namespaces can have the same name and revision.
    namespace: NamespaceId,
    /// Revision of each policy. If one has changed, the rules are outdated.
    revisions: Vec<u64>,
    acl: Arc<Acl>,
}

impl AclCache {
    pub(crate) fn clear(&self) {
        self.0.lock().clear();
    }

    fn get(
        &self,
        namespace: NamespaceId,
        prefix: &str,
        names: &[String],
        revisions: &[u64],
        now: UnixTime,
        layers: &[PolicyLayer<'_>],
        value: &dyn Fn(usize, &str) -> Option<String>,
    ) -> Arc<Acl> {
        let is_plain = namespace.is_root() && prefix.is_empty();
        let key;
        let (names, prefix) = match is_plain {
            true => (names, ""),
            // Teams use the same names, and must not push each other's rules out. No policy's name has a capital.
            false => {
                key = [names, &[format!("Namespace {} {prefix}", namespace.number())]].concat();
                (key.as_slice(), prefix)
            }
        };
        if let Some(known) = self.0.lock().get(names)
            && known.namespace == namespace
            && known.acl.prefix() == prefix
            && known.revisions == revisions
            && known.acl.is_current(now)
        {
            return Arc::clone(&known.acl);
        }
        // Every request needs the lock, so the large policies of one caller are combined without it.
        let acl = Arc::new(Acl::from_layers(layers, now, value).below(prefix));
        let policies = layers.iter().flat_map(|layer| layer.policies);
        // The names count too, because a token may name thousands of policies that do not exist.
        let bytes = acl.template_bytes() + names.iter().map(|name| memory_of_text(name)).sum::<usize>();
        // Adds one for the memory of the cache entry itself.
        let rules = 1 + (policies.map(|policy| memory_of_rules(policy)).sum::<usize>() + bytes) / RULE_BYTES;
        self.0.lock().insert(
            names.to_vec(),
            CompiledAcl { namespace, revisions: revisions.to_vec(), acl: Arc::clone(&acl) },
            rules,
        );
        acl
    }
}

impl AccessControl {
    /// Takes one use of the caller's token, in a separate commit. `epoch` is that of the state which has the caller.
    pub(crate) async fn consume_token_use(
        &self,
        unsealed: &UnsealedKeys,
        caller: &Caller,
        epoch: u64,
        seals: bool,
    ) -> Result<()> {
        let mut txn = self.state.begin_in(unsealed, caller.namespace());
        txn.raw_txn().bind_to_epoch(epoch);
        if seals {
            txn.raw_txn().allow_for_seal();
        }
        txn.expect_revision(&keys::token(&caller.hash), caller.revision);
        let used = caller.entry.after_use(self.time.for_access(), limits::LAST_USE);
        token_store::update(&mut txn, &caller.hash, &caller.entry, &used);
        self.state.commit(txn).await
    }
}

impl Core {
    /// Checks that the caller of a streamed response still has access, as far as this node knows. `granted` are the
    /// rules that have allowed the request.
    pub(crate) async fn recheck_access(
        &self,
        caller: &Caller,
        granted: &Acl,
        request: &Request,
        aliases: MountAliases,
    ) -> Result<()> {
        let (access, unsealed) = (&self.access, self.node.require_unsealed().await?);
        let (mut txn, id) = (self.state.begin_in(&unsealed, caller.namespace()), Secret::clone(&caller.id));
        let caller = access.authenticate_token(&unsealed, &mut txn, request, id, true).await?;
        let Request { operation, path, data, wrap_ttl, .. } = request;
        let asked = AclRequest { operation: *operation, path, data, wrap_ttl: *wrap_ttl };
        let (caller, namespace) =
            (caller.ok_or_else(Error::denied)?, self.unlocked_namespace(&unsealed, request).await?);
        access.recheck_policies(&unsealed, &namespace, &caller, granted, &asked, &[], aliases).await
    }

    /// Returns whether a request with this token can safely be repeated: the token has no limited number of uses, as
    /// far as this node knows.
    pub async fn has_unlimited_uses(&self, token: Option<&Secret>) -> bool {
        let Some(id) = token else { return true };
        let Ok(unsealed) = self.node.require_unsealed().await else { return false };
        let mut txn = self.state.begin_in(&unsealed, NamespaceId::ROOT);
        let mut load = Box::pin(self.access.token_by_id(&unsealed, &mut txn, id.danger_expose_text()));
        let found =
            Meter::new(&self.runtime, 0).run(Account { owner: Owner::Unchecked, caller: b"" }, load.as_mut()).await;
        found.is_ok_and(|found| found.is_some_and(|found| found.entry.num_uses == 0))
    }

    /// Authorizes a request that needs no token, such as a login. If there is a token, it is ignored, because clients
    /// often send one that has just expired.
    pub(crate) fn authorize_anonymous(
        &self,
        txn: &mut BarrierTxn,
        namespace: &Namespace,
        routed: &RouteMatch,
        request: &Request,
        source: &Source,
    ) -> AuthorizedRequest {
        expect_namespace(txn, namespace);
        let RouteMatch { mount, revision, rest } = routed;
        txn.expect_revision(&mount.key(), *revision);
        AuthorizedRequest {
            namespace: namespace.clone(),
            mount: Arc::clone(mount),
            rest: rest.clone(),
            operation: request.operation,
            sudo: false,
            caller: None,
            acl: Arc::new(Acl::new(&[], self.runtime.clock.now())),
            caseless: Vec::new(),
            source: source.clone(),
        }
    }
}

/// Older admin policies lack `recover`, so the error names it. The text depends only on the request.
fn denial_error(source: &Source) -> Error {
    match source {
        Source::Recovery(_) => {
            Error::Denied(vec!["a recovery needs the capability recover on its path, and for a mount also sudo".into()])
        }
        Source::Live | Source::Snapshot(_) => Error::denied(),
    }
}

/// Returns the error for a path that no mount serves.
fn no_route_error(request: &Request, source: &Source) -> Error {
    let path = &request.path;
    // Clients would take a 404 for a secret that the snapshot lacks.
    if !source.is_live() {
        let remedy = match request.namespace() {
            "" => "recover a deleted mount from the loaded snapshot as a whole, at sys/mounts/PATH",
            _ => MOUNT_RECOVERY_IN_CHILD,
        };
        return Error::invalid(format!("no mount has the path \"{path}\" today: {remedy}"));
    }
    Error::NoRoute(format!("no handler for route \"{path}\". route entry not found."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_without_policies_fill_the_cache() {
        let cache = AclCache(Mutex::new(WeightedCache::new(100)));
        for token in 0..50 {
            let names = Vec::from_iter((0..100).map(|number| format!("{token}-{number}")));
            cache.get(NamespaceId::ROOT, "", &names, &[], UnixTime(0), &[], &|_, _| None);
        }
        let bytes: usize = cache.0.lock().iter().flat_map(|(names, _)| names).map(|name| memory_of_text(name)).sum();
        assert!(bytes <= 100 * RULE_BYTES, "{bytes}");
    }

    #[test]
    fn the_cache_serves_others_while_it_combines_policies() {
        let cache = AclCache(Mutex::new(WeightedCache::new(100)));
        let policies = [Arc::new(Policy::parse("p", r#"path "{{identity.entity.id}}" { policy = "deny" }"#).unwrap())];
        let value = |_: usize, _: &str| {
            cache.get(NamespaceId::ROOT, "", &[], &[], UnixTime(0), &[], &|_, _| None);
            Some("ann".to_string())
        };
        let layers = [PolicyLayer { prefix: "", policies: &policies }];
        assert!(cache.get(NamespaceId::new(7), "", &[], &[], UnixTime(0), &layers, &value).denies("ann"));
    }
}
