//! Loads the policies, entities and groups that the caller of an endpoint may read, and leaves out all others.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Map, Value, json};

use crate::Core;
use crate::api::endpoint::EndpointContext;
use crate::api::marks::is_in_scope;
use crate::api::path_target::PathTarget;
use crate::api::sys::RowScope;
use crate::api::visibility::NameFilter;
use crate::request::authorize::{AuthorizedRequest, Caller};
use crate::request::policies::PolicyBudget;
use holdfast_backend::logical::{Error, Operation, Result};
use holdfast_backend::policy::name::{normalize, normalize_list};
use holdfast_backend::policy::path::lowercase_policy_name;
use holdfast_backend::policy::rule_set::RuleSet;
use holdfast_backend::policy::{Acl, AclRequest, Policy, PolicyLayer};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::runtime::UnixTime;
use holdfast_node::identity::pending_members::with_present_groups;
use holdfast_node::identity::resolve::Identity;
use holdfast_node::identity::{Entity, Group, template};
use holdfast_node::namespace::Namespace;
use holdfast_node::state::UnsealedKeys;
use holdfast_node::state::views::VersionedRecord;
use holdfast_raft::barrier::BarrierTxn;

/// The caller's view of the state.
pub struct Viewer<'a> {
    pub core: &'a Core,
    pub unsealed: &'a UnsealedKeys,
    pub caller: &'a Caller,
    authorized: &'a AuthorizedRequest,
    namespace: Namespace,
    /// Never committed: a write to one of many examined records must not make the request run again.
    pub txn: BarrierTxn,
    /// Number of checks, records and rules so far.
    pub work: usize,
    pub acl: Arc<Acl>,
    /// The namespace of the path in question: that of `txn`, or one below it.
    path_namespace: Namespace,
    wrap_ttl: Option<Duration>,
    /// Whether the caller may read a path.
    readable: BTreeMap<String, bool>,
    /// The views of the namespaces on the way down to the path in question.
    lower: BTreeMap<NamespaceId, Viewer<'a>>,
}

/// The visible policies of a token, a role, a group or an entity.
#[derive(Default)]
pub struct Subject {
    pub policies: Vec<Arc<Policy>>,
    /// Whether the caller may not read a policy, the entity or a group.
    pub has_hidden_parts: bool,
    /// Whether the server refuses all tokens of the subject.
    pub is_refused: bool,
    pub entity: Option<Arc<Entity>>,
    /// Names of the policies that do not come from the entity or a group.
    direct: Vec<String>,
    /// Each group, with the position of the group through which the subject belongs to it.
    groups: Vec<(Arc<Group>, Option<usize>)>,
    /// The groups and policies in the namespaces below, each with the path to there.
    lower: Vec<(String, Subject)>,
}

impl<'a> Viewer<'a> {
    pub fn new(core: &'a Core, context: &EndpointContext<'a>) -> Result<Viewer<'a>> {
        let EndpointContext { unsealed, authorized, request, .. } = *context;
        Ok(Viewer {
            core,
            unsealed,
            caller: authorized.caller()?,
            authorized,
            namespace: authorized.namespace.clone(),
            txn: core.state.begin_in(unsealed, context.namespace()),
            work: 0,
            acl: Arc::clone(&authorized.acl),
            path_namespace: authorized.namespace.clone(),
            wrap_ttl: request.wrap_ttl,
            readable: BTreeMap::new(),
            lower: BTreeMap::new(),
        })
    }

    pub fn namespace(&self) -> Namespace {
        self.namespace.clone()
    }

    /// Returns the caller's view of another namespace, for questions about paths there.
    pub async fn at(&self, namespace: Namespace) -> Result<Viewer<'a>> {
        let Viewer { core, unsealed, caller, authorized, wrap_ttl, .. } = *self;
        let acl = match namespace.id() == authorized.namespace.id() {
            true => Arc::clone(&authorized.acl),
            false => {
                core.access
                    .acl_in(unsealed, caller.namespace(), &namespace, &caller.policies(), &caller.identity)
                    .await?
            }
        };
        let (txn, path_namespace) = (core.state.begin_in(unsealed, namespace.id()), namespace.clone());
        let (readable, lower) = Default::default();
        Ok(Viewer {
            core,
            unsealed,
            caller,
            authorized,
            namespace,
            txn,
            work: 0,
            acl,
            path_namespace,
            wrap_ttl,
            readable,
            lower,
        })
    }

    /// Returns the view of this namespace or of an ancestor, for questions about paths here.
    pub async fn above(&self, id: NamespaceId) -> Result<Viewer<'a>> {
        let namespace = self.core.mounts.namespaces.require(self.unsealed, id).await?;
        Ok(Viewer { path_namespace: self.namespace(), ..self.at(namespace).await? })
    }

    /// Follows the names of namespaces with which the path in question begins. Returns the caller's view of the last one,
    /// and that beginning of the path.
    pub(super) async fn follow(&mut self, path: &str) -> Result<(Viewer<'a>, String)> {
        let (path_namespace, rest) = self.core.mounts.split_path(self.unsealed, self.namespace(), path).await?;
        path_namespace.require_unlocked()?;
        self.path_namespace.clone_from(&path_namespace);
        Ok((self.at(path_namespace).await?, path[..path.len() - rest.len()].to_string()))
    }

    /// Returns those of these sorted names below a KV folder that the caller could find by lists.
    pub async fn visible_names(&self, folder: &str, names: Vec<String>) -> Result<Vec<String>> {
        let here =
            AuthorizedRequest { namespace: self.namespace(), acl: Arc::clone(&self.acl), ..self.authorized.clone() };
        let (mut visible, mut filter) = (Vec::new(), None::<(usize, NameFilter, String)>);
        for name in names {
            // A caller who may not list a folder may still list one below it.
            let starts = [0].into_iter().chain(name.match_indices('/').map(|(at, _)| at + 1));
            for start in starts.take(FOLDERS_TRIED) {
                if !filter.as_ref().is_some_and(|(known, _, path)| *known == start && name.starts_with(path)) {
                    let Ok(new) = NameFilter::for_tree(&here, &format!("{folder}{}", &name[..start]), self.wrap_ttl)
                    else {
                        continue;
                    };
                    filter = Some((start, new, name[..start].to_string()));
                }
                if let Some((_, filter, _)) = &mut filter
                    && filter.is_visible(self.core, self.unsealed, &name[start..]).await?
                {
                    visible.push(name);
                }
                break;
            }
        }
        Ok(visible)
    }

    /// Returns the target of the path in question, in the view and with the prefix from [`Viewer::follow`].
    pub(super) async fn target_behind(&mut self, prefix: &str, path: &str) -> Result<PathTarget> {
        self.target(&lowercase_policy_name(path.strip_prefix(prefix).unwrap_or(path))).await
    }

    pub(super) async fn target(&mut self, path: &str) -> Result<PathTarget> {
        PathTarget::find(self.core, self.unsealed, &mut self.txn, path).await
    }

    /// Returns whether the caller may send this request without parameters.
    pub async fn may(&mut self, operation: Operation, path: &str) -> Result<bool> {
        self.may_send(operation, path, &Map::new()).await
    }

    /// Returns whether the caller may send this request with these parameters.
    pub async fn may_send(&mut self, operation: Operation, path: &str, data: &Map<String, Value>) -> Result<bool> {
        self.work += 1;
        let target = self.target(path).await?;
        let request = AclRequest { operation, path, data, wrap_ttl: self.wrap_ttl };
        Ok(self.acl.decide_with_fields(&request, &target.terms(operation), target.fields(), target.aliases).allowed)
    }

    /// Returns whether the caller may see all names in a folder.
    pub async fn may_list(&mut self, folder: &str) -> Result<bool> {
        let is_filtered = self.acl.list_rules(folder).is_some_and(|rules| !rules.filters.is_empty());
        Ok(!is_filtered && self.may(Operation::List, folder).await?)
    }

    pub async fn may_read(&mut self, path: String) -> Result<bool> {
        if let Some(known) = self.readable.get(&path) {
            return Ok(*known);
        }
        let allowed = self.may(Operation::Read, &path).await?;
        self.readable.insert(path, allowed);
        Ok(allowed)
    }

    pub async fn may_read_policy(&mut self, name: &str) -> Result<bool> {
        Ok(self.may_read(format!("sys/policies/acl/{name}")).await?
            || self.may_read(format!("sys/policy/{name}")).await?)
    }

    /// `kind` is `entity` or `group`.
    pub async fn may_read_identity(&mut self, kind: &str, id: &str, name: &str) -> Result<bool> {
        Ok(self.may_read(format!("identity/{kind}/id/{id}")).await?
            || self.may_read(format!("identity/{kind}/name/{name}")).await?)
    }

    /// Returns whether the caller can learn from the API which mount serves the path, if any.
    pub(super) async fn may_see_mount(&mut self, target: &PathTarget) -> Result<bool> {
        let is_used = target.routed.as_ref().is_some_and(|routed| self.acl.allows_any_below(&routed.mount.path));
        Ok(is_used || self.may_read("sys/mounts".to_string()).await?)
    }

    /// Returns a warning if no endpoint has the path. Policies may allow such a path, but a request would fail.
    pub(super) async fn path_warning(&mut self, target: &PathTarget) -> Result<Option<String>> {
        let scope =
            target.path.strip_prefix("sys/").and_then(|rest| self.core.rows.find_system(rest)).map(RowScope::of);
        if scope.is_some_and(|scope| {
            scope != RowScope::IgnoresNamespace && !is_in_scope(self.core, &self.path_namespace, scope)
        }) {
            return Ok(Some("Only the root namespace serves this path.".to_string()));
        }
        if target.has_endpoint() || !self.may_see_mount(target).await? {
            return Ok(None);
        }
        Ok(Some(match &target.routed {
            Some(routed) if routed.mount.is_versioned_kv() => format!(
                "No endpoint has this path. The mount is KV version 2: a secret is read and written at {0}data/{1}, and \
                 a folder is listed at {0}metadata/{1}",
                routed.mount.path, routed.rest
            ),
            _ => "No endpoint has this path.".to_string(),
        }))
    }

    /// Returns the subject of a token with these policies and this entity. `entity_id` is empty for none.
    pub async fn token_subject(&mut self, policies: Vec<String>, entity_id: &str) -> Result<Subject> {
        let mut subject = Subject { direct: policies, ..Subject::default() };
        if !entity_id.is_empty() {
            self.add_entity(&mut subject, entity_id).await?;
        }
        self.load_policies(subject).await
    }

    /// Returns the subject of a member of this group, who has no other policies.
    pub async fn group_subject(&mut self, id: &str) -> Result<Subject> {
        let direct = vec![id.to_string()];
        let mut subject = Subject::default();
        match holdfast_node::identity::resolve::groups_with_ancestors(&mut self.txn, direct.clone()).await {
            Ok(all) => {
                self.add_groups(&mut subject, &direct, all.into_iter().map(Arc::new).collect()).await?;
                self.add_lower_parts(&mut subject).await?;
            }
            // The members are in too many groups.
            Err(Error::Forbidden(_)) => subject.is_refused = true,
            Err(error) => return Err(error),
        }
        self.load_policies(subject).await
    }

    /// Returns the subject of a caller from above: its groups in this namespace. Its other policies are hidden.
    pub(super) async fn subject_from_above(&mut self, caller: &Caller) -> Result<Subject> {
        let groups: Vec<Arc<Group>> =
            caller.groups_in(self.txn.namespace()).iter().map(|group| Arc::clone(&group.record)).collect();
        let ids: Vec<String> = groups.iter().map(|group| group.id.clone()).collect();
        let mut subject = Subject { has_hidden_parts: true, ..Subject::default() };
        self.add_groups(&mut subject, &ids, groups).await?;
        self.load_policies(subject).await
    }

    /// Returns the subject of a token with these policies and this readable entity, as if that were not disabled.
    pub async fn subject_if_enabled(&mut self, entity: &Entity, policies: Vec<String>) -> Result<Subject> {
        let groups = self.core.access.entities.groups_in_txn(&mut self.txn, entity).await?;
        let direct = with_present_groups(&mut self.txn, entity).await?.groups_at(self.core.access.time.for_access());
        let mut subject = Subject { direct: policies, entity: Some(Arc::new(entity.clone())), ..Subject::default() };
        self.add_groups(&mut subject, &direct, groups.into_iter().map(Arc::new).collect()).await?;
        self.add_lower_parts(&mut subject).await?;
        self.load_policies(subject).await
    }

    /// Adds the groups that the subject's visible parts have on the way down to the path in question, up to the first
    /// namespace in which one of them is hidden.
    async fn add_lower_parts(&mut self, subject: &mut Subject) -> Result<()> {
        if self.namespace.id() == self.path_namespace.id() {
            return Ok(());
        }
        let identity = Identity {
            policies: Vec::new(),
            entity: Some(VersionedRecord { revision: 0, record: subject.entity.clone().unwrap_or_default() }),
            groups: subject
                .groups
                .iter()
                .map(|(group, _)| VersionedRecord { revision: 0, record: Arc::clone(group) })
                .collect(),
        };
        let (entities, home) = (&self.core.access.entities, self.txn.namespace());
        let levels =
            match entities.load_lower_groups(self.unsealed, &mut self.txn, home, &self.path_namespace, &identity).await
            {
                // The members are in too many groups.
                Err(Error::Forbidden(_)) => {
                    subject.has_hidden_parts = true;
                    return Ok(());
                }
                loaded => loaded?,
            };
        for level in levels {
            let mut viewer = match self.lower.remove(&level.namespace) {
                Some(viewer) => viewer,
                None => self.at(self.core.mounts.namespaces.require(self.unsealed, level.namespace).await?).await?,
            };
            let groups = Vec::from_iter(level.groups.into_iter().map(|group| group.record));
            let (ids, mut part) = (Vec::from_iter(groups.iter().map(|group| group.id.clone())), Subject::default());
            viewer.add_groups(&mut part, &ids, groups).await?;
            let has_hidden_groups = part.has_hidden_parts;
            let part = viewer.load_policies(part).await?;
            self.work += std::mem::take(&mut viewer.work);
            self.lower.insert(level.namespace, viewer);
            subject.has_hidden_parts |= part.has_hidden_parts;
            if has_hidden_groups {
                break;
            }
            subject.is_refused |= part.is_refused;
            subject.lower.push((level.path[self.namespace.path().len()..].to_string(), part));
        }
        Ok(())
    }

    async fn add_entity(&mut self, subject: &mut Subject, id: &str) -> Result<()> {
        let identity = match self.core.access.entities.load_identity(self.unsealed, &mut self.txn, id).await {
            // The entity is in too many groups.
            Err(Error::Forbidden(_)) => None,
            loaded => loaded?,
        };
        let Some((entity, groups)) = identity.and_then(|identity| Some((identity.entity?.record, identity.groups)))
        else {
            subject.is_refused = self.may_read(format!("identity/entity/id/{id}")).await?;
            subject.has_hidden_parts = !subject.is_refused;
            return Ok(());
        };
        if !self.may_read_identity("entity", &entity.id, &entity.name).await? {
            subject.has_hidden_parts = true;
            return Ok(());
        }
        let direct = entity.groups_at(self.core.access.time.for_access());
        self.add_groups(subject, &direct, groups.into_iter().map(|group| group.record).collect()).await?;
        subject.entity = Some(entity);
        Box::pin(self.add_lower_parts(subject)).await
    }

    /// Adds the groups that are reached from `direct` through readable groups, each by its shortest way.
    async fn add_groups(&mut self, subject: &mut Subject, direct: &[String], all: Vec<Arc<Group>>) -> Result<()> {
        self.work += all.len();
        let mut left: BTreeMap<String, Arc<Group>> = all.into_iter().map(|group| (group.id.clone(), group)).collect();
        let mut next: VecDeque<(String, Option<usize>)> = direct.iter().map(|id| (id.clone(), None)).collect();
        while let Some((id, through)) = next.pop_front() {
            let Some(group) = left.remove(&id) else { continue };
            if !self.may_read_identity("group", &group.id, &group.name).await? {
                subject.has_hidden_parts = true;
                continue;
            }
            let position = subject.groups.len();
            next.extend(group.parents.iter().map(|parent| (parent.clone(), Some(position))));
            subject.groups.push((group, through));
        }
        Ok(())
    }

    async fn load_policies(&mut self, mut subject: Subject) -> Result<Subject> {
        let mut names: BTreeSet<String> = subject.direct.iter().cloned().collect();
        names.extend(subject.entity.iter().flat_map(|entity| normalize_list(&entity.policies)));
        names.extend(subject.groups.iter().flat_map(|(group, _)| normalize_list(&group.policies)));
        self.work += names.len();
        let mut budget = PolicyBudget::default();
        for name in names {
            if !self.may_read_policy(&name).await? {
                subject.has_hidden_parts = true;
            } else if let Some(found) = self.core.access.policy(self.unsealed, self.txn.namespace(), &name).await? {
                self.work += found.record.parsed.rules.len();
                if budget.spend(&found.record).is_err() {
                    return Ok(Subject { is_refused: true, policies: Vec::new(), ..subject });
                }
                subject.policies.push(Arc::clone(&found.record.parsed));
            }
        }
        Ok(subject)
    }
}

impl Subject {
    /// Adds a policy that is not stored.
    pub fn add_policy(&mut self, policy: Policy) {
        self.direct.push(policy.name.clone());
        self.policies.push(Arc::new(policy));
    }

    pub fn rules(&self, now: UnixTime) -> RuleSet {
        // As in `Identity::template_value_below`.
        let value = |layer: usize, name: &str| {
            let lower = layer.checked_sub(1).and_then(|level| self.lower.get(level)).map(|(_, part)| &part.groups);
            let own = self.groups.iter().filter(|_| lower.is_none() || name.starts_with("identity.groups.ids."));
            let groups = lower.into_iter().flatten().chain(own).map(|(group, _)| &**group);
            template::resolve_placeholder(name, self.entity.as_ref()?, groups)
        };
        let lower = self.lower.iter().map(|(prefix, part)| PolicyLayer { prefix, policies: &part.policies });
        let layers = Vec::from_iter([PolicyLayer { prefix: "", policies: &self.policies }].into_iter().chain(lower));
        RuleSet::from_layers(&layers, now, &value)
    }

    /// Returns the part of the subject in the namespace to which `prefix` leads.
    pub(super) fn part(&self, prefix: &str) -> &Subject {
        self.lower.iter().find(|(own, _)| own == prefix).map_or(self, |(_, part)| part)
    }

    /// Returns how the subject got a policy. `direct` describes the source that is neither the entity nor a group.
    pub fn sources(&self, policy: &str, direct: &Value) -> Vec<Value> {
        let has = |names: &[String]| names.iter().any(|name| normalize(name) == normalize(policy));
        let own = has(&self.direct).then(|| direct.clone());
        let entity = self.entity.iter().filter(|entity| has(&entity.policies));
        let entity = entity.map(|entity| json!({ "kind": "entity", "name": entity.name }));
        let groups = self.groups.iter().filter(|(group, _)| has(&group.policies)).map(|(group, through)| {
            let below = std::iter::successors(*through, |position| self.groups[*position].1);
            let mut through: Vec<&str> = below.map(|position| self.groups[position].0.name.as_str()).collect();
            through.reverse();
            json!({ "kind": "group", "name": group.name, "through": through })
        });
        own.into_iter().chain(entity).chain(groups).take(SOURCES_MAX).collect()
    }
}

/// Maximum number of sources that an answer names for one policy.
const SOURCES_MAX: usize = 10;

/// Number of folders on the way to a name among which the first one is searched that the caller may list.
const FOLDERS_TRIED: usize = 8;
