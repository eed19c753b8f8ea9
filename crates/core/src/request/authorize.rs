//! Authorization: checks a request against the policies of its caller.

use std::borrow::Cow;
use std::sync::Arc;

use crate::Core;
use crate::request::acl_cache::AclCache;
use crate::request::approvals::{Approval, ApprovedRequest};
use crate::request::batch_key::{self, BatchKeyView};
use crate::request::cors::{self, CorsView};
use crate::request::imported_tokens::{self, ImportedKeysView};
use crate::request::policies::PolicyBudget;
use crate::request::record_sizes::{measure_policy, measure_token};
use crate::request::revocations::{self, RevokedPrefixesView};
use crate::request::source::Source;
use crate::request::source_entities::SourceEntities;
use crate::request::uses::UseLog;
use crate::request::wrap;
use holdfast_backend::logical::contract::EndpointContract;
use holdfast_backend::logical::route::{Field, OperationSpec, WrappingUse};
use holdfast_backend::logical::{Error, Operation, Request, Result};
use holdfast_backend::policy::aliases::MountAliases;
use holdfast_backend::policy::{Acl, AclRequest, EndpointTerms, MountType, Policy, PolicyLayer, name};
use holdfast_backend::token::{Entry, Hash};
use holdfast_base::records::namespace::{NamespaceId, has_kind};
use holdfast_base::records::schema::Kind;
use holdfast_base::runtime::Runtime;
use holdfast_base::runtime::failpoint::plant;
use holdfast_node::identity::Group;
use holdfast_node::identity::cache::EntityCache;
use holdfast_node::identity::lower_groups::LowerGroups;
use holdfast_node::identity::resolve::Identity;
use holdfast_node::lease::expiry_clock::ClusterTime;
use holdfast_node::mounts::Mounts;
use holdfast_node::mounts::view::MountView;
use holdfast_node::namespace::Namespace;
use holdfast_node::state::policies::PolicyRecord;
use holdfast_node::state::views::{VersionedRecord, View, measured_view};
use holdfast_node::state::{SharedState, UnsealedKeys};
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
    pub(crate) approval: Option<Arc<Approval>>,
}

impl AuthorizedRequest {
    /// Returns the caller, on paths that need a token.
    pub fn caller(&self) -> Result<&Caller> {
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
    /// Set if an unwrap has started the request.
    pub approved: Option<&'a Arc<ApprovedRequest>>,
}

/// Checks tokens and their permissions. Tokens, policies and entities are cached in memory, and each write to the state
/// marks the changed ones as outdated.
pub struct AccessControl {
    pub(in crate::request) runtime: Runtime,
    pub(in crate::request) state: SharedState,
    pub time: Arc<ClusterTime>,
    pub(crate) entities: Arc<EntityCache>,
    pub(super) tokens: View<Entry>,
    pub(crate) policies: View<PolicyRecord>,
    acls: AclCache,
    pub(super) cors: CorsView,
    pub(super) batch_key: BatchKeyView,
    pub(super) imported_keys: ImportedKeysView,
    pub(super) revoked_prefixes: RevokedPrefixesView,
    pub(super) mounts: Arc<Mounts>,
    pub uses: UseLog,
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
        let acls = AclCache::new(runtime.limits.acl_rules);
        AccessControl {
            uses: UseLog::new(Arc::clone(&state.time)),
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
        if key.is_none() {
            self.uses.forget_noted();
        }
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
            approved: _,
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
        let mut acl = self
            .acl_with_groups(unsealed, caller.namespace(), namespace, names, &caller.identity, &caller.lower_groups)
            .await?;
        let ask = AclRequest { operation, path: &request.path, data: &request.data, wrap_ttl: request.wrap_ttl };
        let mount = routed.map(|routed| mount_type(&routed.mount));
        let terms = EndpointTerms::new(&request.path, verb, contract, mount, caseless);
        // Only lists have aliases in KV, so its frequent requests need no search for them.
        let with_aliases = routed.filter(|routed| operation.lists() || routed.mount.kind != "kv");
        let aliases = with_aliases.map(|routed| mount_aliases(&self.mounts, &routed.mount)).unwrap_or_default();
        let fields = contract.map(|row| row.fields).unwrap_or_default();
        let decide = |acl: &Acl| match source.is_recovery() {
            true => acl.decide_recovery(&ask, &terms, recovery_needs_sudo, aliases),
            false => acl.decide_with_fields(&ask, &terms, fields, aliases),
        };
        let mut verdict = decide(&acl);
        let factors = if verdict.allowed { Vec::new() } else { acl.factors(&ask, &terms) };
        if !factors.is_empty() {
            acl = Arc::new(acl.with_approval(&factors));
            verdict = decide(&acl);
        }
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
        let approval = match factors.is_empty() {
            true => None,
            false => Some(Arc::new(Box::pin(self.require_approval(unsealed, txn, &caller, &asked, &factors)).await?)),
        };
        Ok(AuthorizedRequest {
            approval,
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
        let mut present =
            self.acl_in(unsealed, caller.namespace(), namespace, &caller.policies(), &caller.identity).await?;
        if !granted.approved().is_empty() {
            present = Arc::new(present.with_approval(granted.approved()));
        }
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
        let (mut policies, today) = (Vec::with_capacity(names.len()), self.uses.today());
        for name in names {
            if let Some(found) = self.policy(unsealed, namespace, name).await? {
                budget.spend(&found.record)?;
                if found.record.is_first_use(today) {
                    self.uses.note_policy(namespace, name);
                }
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
    MountType { path: &mount.path, kind: &mount.kind, is_versioned_kv: mount.is_versioned_kv() }
}

pub(crate) fn mount_aliases(mounts: &Mounts, mount: &Mount) -> MountAliases {
    match mounts.backend(mount) {
        Some(backend) => MountAliases::new(&mount.path, backend.describe().path_aliases),
        None => MountAliases::builtin(&mount.path),
    }
}

impl Core {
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
            approval: None,
        }
    }
}

/// Older admin policies lack `recover`, so the error names it. The text depends only on the request.
fn denial_error(source: &Source) -> Error {
    match source {
        Source::Recovery(_) => {
            Error::Denied(vec!["a recovery needs the capability recover on its path, and for a mount also sudo".into()])
        }
        Source::Snapshot(_) => {
            Error::Denied(vec!["the read of a secret in a loaded snapshot also needs the capability recover".into()])
        }
        Source::Live => Error::denied(),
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
