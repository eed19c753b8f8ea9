//! Finds what a subject may do at one path, or with each of its rules at all paths with a given beginning.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::Map;

use super::viewer::{Subject, Viewer};
use super::{ACTIONS, Action, CREATE, RECOVER};
use crate::api::path_target::PathTarget;
use holdfast_backend::logical::{Operation, Result};
use holdfast_backend::policy::explanation::{Explanation, Reason};
use holdfast_backend::policy::folder::{self, Overlap};
use holdfast_backend::policy::path::{lowercase_policy_name, with_trailing_slash};
use holdfast_backend::policy::rule_set::{RuleQuery, RuleSet, SourceRule};
use holdfast_backend::policy::{AclRequest, name};
use holdfast_base::runtime::UnixTime;

/// What a subject may do at a path or a pattern. Without operations, a rule excepts the pattern from a wider one.
#[derive(Default)]
pub struct Access {
    pub certain: BTreeSet<&'static str>,
    /// These depend on parameters, on approvals, or on the values of templates.
    pub conditional: BTreeSet<&'static str>,
    pub policies: BTreeSet<String>,
}

impl Access {
    pub fn is_some(&self) -> bool {
        !self.certain.is_empty() || !self.conditional.is_empty()
    }

    pub(super) fn merge(&mut self, other: &Access) {
        self.certain.extend(&other.certain);
        self.conditional = &(&self.conditional | &other.conditional) - &self.certain;
        self.policies.extend(other.policies.iter().cloned());
    }

    /// Adds one action. `deciding` are the rules of its explanation, and `open` those whose templates may match.
    fn add(&mut self, action: Action, explanation: &Explanation, deciding: &[&SourceRule], open: &[&SourceRule]) {
        let is_possible = explanation.allowed || explanation.is_conditional;
        let granting = deciding.iter().filter(|_| is_possible).chain(open);
        let granting = granting.filter(|rule| rule.rule().capabilities.has(action.capability));
        let mut found = Access { policies: granting.map(|rule| rule.policy_name()).collect(), ..Access::default() };
        if explanation.allowed && !explanation.is_conditional && open.is_empty() {
            found.certain.insert(action.name());
        } else if is_possible || !found.policies.is_empty() {
            found.conditional.insert(action.name());
        }
        found.policies.extend((explanation.reason == Reason::Root).then(|| name::ROOT.to_string()));
        self.merge(&found);
    }
}

/// A question about the paths of one namespace.
pub struct Inquiry<'a> {
    /// The caller's view of that namespace.
    pub viewer: Viewer<'a>,
    /// A path within it. With a `*` at its end, it stands for all paths with this beginning.
    path: String,
    actions: Vec<Action>,
    targets: BTreeMap<String, Arc<PathTarget>>,
    now: UnixTime,
}

impl<'a> Inquiry<'a> {
    pub(super) fn with_actions(viewer: Viewer<'a>, path: &str, actions: Vec<Action>) -> Inquiry<'a> {
        let now = viewer.core.access.time.for_access();
        Inquiry { viewer, path: lowercase_policy_name(path), actions, targets: BTreeMap::new(), now }
    }

    pub fn new(viewer: Viewer<'a>, path: &str) -> Inquiry<'a> {
        Inquiry::with_actions(viewer, path, ACTIONS.to_vec())
    }

    /// Returns the access by path or pattern. `prefix` leads from the subject's namespace to that of the question.
    pub async fn examine(&mut self, subject: &Subject, prefix: &str) -> Result<BTreeMap<String, Access>> {
        let rules = subject.rules(self.now).below(prefix);
        let path = self.path.clone();
        match path.strip_suffix('*') {
            Some(start) if !rules.acl.is_root() => self.examine_folder(subject, &rules, start).await,
            _ => Ok(BTreeMap::from([(path.clone(), self.examine_path(subject, &rules, &path).await?)])),
        }
    }

    async fn examine_path(&mut self, subject: &Subject, rules: &RuleSet, path: &str) -> Result<Access> {
        let mut access = Access::default();
        for action in self.actions.clone() {
            let Some(target) = self.served_target(path, action).await? else { continue };
            let explanation = explain(rules, action, &target);
            let deciding = Vec::from_iter(rules.deciding_rules(&explanation, &target.caseless));
            // Only an entity has values for templates. For other objects, each token may have other values.
            let needs_rule = !matches!(explanation.reason, Reason::Root | Reason::Open | Reason::AnyToken);
            let query = RuleQuery { path: &target.path, operation: action.operation, caseless: &target.caseless };
            let open = Vec::from_iter(rules.open_templates(query).filter(|_| needs_rule && subject.entity.is_none()));
            access.add(action, &explanation, &deciding, &open);
        }
        Ok(access)
    }

    async fn examine_folder(
        &mut self,
        subject: &Subject,
        rules: &RuleSet,
        start: &str,
    ) -> Result<BTreeMap<String, Access>> {
        let overlaps = rules.overlaps(start, subject.entity.is_none());
        let depths = Vec::from_iter(BTreeSet::from_iter(overlaps.iter().map(|(_, overlap)| overlap.depth())));
        let mut found: BTreeMap<String, Access> = BTreeMap::new();
        for (rule, overlap) in &overlaps {
            let Some(pattern) = self.own_pattern(rules, overlap).await? else { continue };
            let is_granted = |action: &&Action| rule.rule().capabilities.has(action.capability);
            // A rule that grants none of the actions may still take them from a wider rule.
            let mut actions = Vec::from_iter(self.actions.iter().filter(is_granted).copied());
            actions.extend(self.actions.first().filter(|_| actions.is_empty()));
            for action in actions {
                for example in overlap.examples(&depths) {
                    self.viewer.work += 1;
                    let example = &example[rules.acl.prefix().len()..];
                    let Some(target) = self.served_target(example, action).await? else { continue };
                    let explanation = explain(rules, action, &target);
                    let deciding = Vec::from_iter(rules.deciding_rules(&explanation, &target.caseless));
                    let open = Vec::from_iter(rule.filled_path.is_none().then_some(*rule));
                    if !open.is_empty() || deciding.iter().any(|other| std::ptr::eq(*other, *rule)) {
                        found.entry(pattern.clone()).or_default().add(action, &explanation, &deciding, &open);
                        break;
                    }
                }
            }
            tokio::task::yield_now().await;
        }
        Ok(found)
    }

    /// Returns the pattern within the namespace; `None` if its paths belong to a child, or if no request can have them.
    async fn own_pattern(&mut self, rules: &RuleSet, overlap: &Overlap) -> Result<Option<String>> {
        let example = overlap.examples(&[]).next().unwrap_or_default().split_off(rules.acl.prefix().len());
        let (core, namespace) = (self.viewer.core, self.viewer.namespace());
        let target = self.target(&example).await?;
        let is_served = match &target.routed {
            // Such a rule was written for KV version 1.
            Some(routed) if routed.mount.is_versioned_kv() && !target.has_endpoint() => {
                routed.rest.split('/').next().is_some_and(folder::is_wildcard)
            }
            Some(_) => true,
            None => {
                core.mounts.split_path(self.viewer.unsealed, namespace.clone(), &example).await?.0.id()
                    == namespace.id()
            }
        };
        Ok(is_served.then(|| overlap.pattern().split_off(rules.acl.prefix().len())))
    }

    async fn target(&mut self, path: &str) -> Result<Arc<PathTarget>> {
        if !self.targets.contains_key(path) {
            self.targets.insert(path.to_string(), Arc::new(self.viewer.target(path).await?));
        }
        Ok(Arc::clone(&self.targets[path]))
    }

    /// Returns the target of a request with this action, unless the path's endpoint lacks that.
    async fn served_target(&mut self, path: &str, action: Action) -> Result<Option<Arc<PathTarget>>> {
        let has_endpoint = self.target(path).await?.has_endpoint();
        let path = if action.operation.lists() { with_trailing_slash(path.to_string()) } else { path.to_string() };
        let target = self.target(&path).await?;
        let is_served = match action {
            RECOVER => target.is_recoverable(),
            CREATE => target.distinguishes_create(),
            _ => target.operation_spec(action.operation).is_some(),
        };
        // The policies alone decide about a path whose mount does not exist yet.
        Ok((is_served || !has_endpoint).then_some(target))
    }
}

fn explain(rules: &RuleSet, action: Action, target: &PathTarget) -> Explanation {
    let operation: Operation = action.operation;
    action.explain(&rules.acl, &AclRequest { operation, path: &target.path, data: &Map::new(), wrap_ttl: None }, target)
}
