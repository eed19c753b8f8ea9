//! Reads the policies and entities of logged callers from the server, and keeps a limited number of them.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::Value;

use super::changed_rules::ChangedRules;
use crate::cli::Failure;
use crate::cli::context::Context;
use crate::client::{ApiRequest, ApiSecret, Client};
use holdfast_backend::policy::rule_set::RuleSet;
use holdfast_backend::policy::template::AllowedChars;
use holdfast_backend::policy::{Policy, builtin};
use holdfast_base::runtime::UnixTime;
use holdfast_node::identity::template::resolve_placeholder;
use holdfast_node::identity::{Alias, Entity, Group};

/// The reason why a request cannot be decided.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Doubt {
    HashedParameter,
    HashedPath,
    Policy,
    Entity,
    Mount,
    Operation,
    Objects,
    Namespace,
    Shortened,
}

/// The caches are emptied when they have this number of rules and records, about 50 MiB.
const WEIGHT_MAX: usize = 200_000;

pub(super) struct Loader {
    client: Client,
    now: UnixTime,
    /// The policy as the server has it; `None` if it does not exist.
    present: Option<Arc<Policy>>,
    new: Arc<Policy>,
    policies: BTreeMap<String, LookupResult<Arc<Policy>>>,
    groups: BTreeMap<String, LookupResult<Arc<Group>>>,
    /// By the names of the policies, the id of the entity, and the path down to the namespace of the requests.
    rule_sets: BTreeMap<(Vec<String>, String, String), Arc<RuleSets>>,
    weight: usize,
}

/// The rules of a caller with the present text of the policy, and with the new one.
pub(super) struct RuleSets {
    pub present: RuleSet,
    pub new: RuleSet,
    /// Set if a part of the rules could not be read.
    pub doubt: Option<Doubt>,
}

#[derive(Clone)]
enum LookupResult<T> {
    Found(T),
    Absent,
    Unreadable,
}

impl Loader {
    /// Reads the present text of the policy.
    pub async fn new(context: &Context, mut new: Policy) -> Result<Loader, Failure> {
        let client = context.client().await?;
        let name = new.name.clone();
        let answer = context.send_optional(&client, ApiRequest::get(format!("sys/policies/acl/{name}"))).await;
        let answer = answer.map_err(|failure| failure.context(format!("Error reading policy named {name}")))?;
        let invalid = || Failure::server(format!("The server's policy {name} has no text that this program can parse"));
        let present = answer.map(|answer| parse_policy(&name, &answer).ok_or_else(invalid)).transpose()?;
        // These settings are not a part of the text.
        new.in_templates = present.as_ref().map(|present| present.in_templates).unwrap_or_default();
        Ok(Loader {
            client,
            now: context.runtime.clock.now(),
            present,
            new: Arc::new(new),
            policies: BTreeMap::new(),
            groups: BTreeMap::new(),
            rule_sets: BTreeMap::new(),
            weight: 0,
        })
    }

    /// Returns the path of the policy's namespace; empty for the root.
    pub fn namespace(&self) -> &str {
        self.client.config().namespace.as_deref().unwrap_or_default()
    }

    pub fn changed_rules(&self) -> ChangedRules {
        ChangedRules::new(self.present.as_deref(), &self.new)
    }

    /// Returns the rules of these policies, with the templates filled for an entity unless `entity_id` is empty.
    pub async fn rule_sets(
        &mut self,
        names: &[String],
        entity_id: &str,
        prefix: &str,
    ) -> Result<Arc<RuleSets>, Failure> {
        let key = (names.to_vec(), entity_id.to_string(), prefix.to_string());
        if let Some(known) = self.rule_sets.get(&key) {
            return Ok(Arc::clone(known));
        }
        if self.weight > WEIGHT_MAX {
            self.policies.clear();
            self.groups.clear();
            self.rule_sets.clear();
            self.weight = 0;
        }
        let (mut present, mut new, mut doubt) =
            (Vec::from_iter(self.present.clone()), vec![Arc::clone(&self.new)], None);
        for name in names {
            if *name == self.new.name {
                continue;
            }
            match self.policy(name).await? {
                LookupResult::Found(policy) => {
                    present.push(Arc::clone(&policy));
                    new.push(policy);
                }
                LookupResult::Absent => {}
                LookupResult::Unreadable => doubt = Some(Doubt::Policy),
            }
        }
        let mut identity = None;
        if !entity_id.is_empty() {
            let mut rules = present.iter().chain(new.first()).flat_map(|policy| &policy.rules);
            let needs_groups = rules.any(|rule| rule.path.contains("identity.groups."));
            identity = self.identity(entity_id, needs_groups).await?;
            doubt = doubt.or(identity.is_none().then_some(Doubt::Entity));
        }
        let value = |name: &str| {
            let (entity, groups) = identity.as_ref()?;
            resolve_placeholder(name, entity, groups.iter().map(|group| &**group))
        };
        let (present, new) = (
            RuleSet::new(&present, self.now, &value).below(prefix),
            RuleSet::new(&new, self.now, &value).below(prefix),
        );
        self.weight += 1 + names.len() + present.rule_count() + new.rule_count();
        let rules = Arc::new(RuleSets { present, new, doubt });
        self.rule_sets.insert(key, Arc::clone(&rules));
        Ok(rules)
    }

    async fn policy(&mut self, name: &str) -> Result<LookupResult<Arc<Policy>>, Failure> {
        if let Some(known) = self.policies.get(name) {
            return Ok(known.clone());
        }
        let loaded = match builtin::find_unstored(name) {
            Some(policy) => LookupResult::Found(Arc::new(policy)),
            None => self.read(format!("sys/policies/acl/{name}"), |answer| parse_policy(name, answer)).await?,
        };
        if let LookupResult::Found(policy) = &loaded {
            self.weight += policy.text.len() / 128;
        }
        self.policies.insert(name.to_string(), loaded.clone());
        Ok(loaded)
    }

    /// Returns an entity with its groups; `None` if a part cannot be read.
    async fn identity(&mut self, id: &str, needs_groups: bool) -> Result<Option<(Entity, Vec<Arc<Group>>)>, Failure> {
        let LookupResult::Found(entity) = self.read(format!("identity/entity/id/{id}"), parse_entity).await? else {
            return Ok(None);
        };
        let mut groups = Vec::new();
        for id in entity.groups.iter().filter(|_| needs_groups) {
            if !self.groups.contains_key(id) {
                let loaded = self.read(format!("identity/group/id/{id}"), parse_group).await?;
                self.groups.insert(id.clone(), loaded);
                self.weight += 4;
            }
            match self.groups.get(id) {
                Some(LookupResult::Found(group)) => groups.push(Arc::clone(group)),
                Some(LookupResult::Absent) => {}
                _ => return Ok(None),
            }
        }
        Ok(Some((entity, groups)))
    }

    async fn read<T>(
        &self,
        path: String,
        parse: impl FnOnce(&ApiSecret) -> Option<T>,
    ) -> Result<LookupResult<T>, Failure> {
        match self.client.logical(ApiRequest::get(path.as_str())).await {
            Ok(Some(answer)) => Ok(parse(&answer).map_or(LookupResult::Unreadable, LookupResult::Found)),
            Ok(None) => Ok(LookupResult::Absent),
            // A name from the log may not be valid in a path.
            Err(error) if matches!(error.status(), Some(400 | 403)) => Ok(LookupResult::Unreadable),
            Err(error) => Err(Failure::server(format!("Error reading {path}: {error}"))),
        }
    }
}

fn parse_policy(name: &str, answer: &ApiSecret) -> Option<Arc<Policy>> {
    let is_set = |field: &str| answer.get(field).is_some_and(|value| *value == true);
    let in_templates = AllowedChars {
        slashes: is_set("allow_slashes_in_identity_templates"),
        wildcards: is_set("allow_wildcards_in_identity_templates"),
    };
    Some(Arc::new(Policy { in_templates, ..Policy::parse_stored(name, answer.get("policy")?.as_str()?).ok()? }))
}

/// Returns the fields that templates use. `groups` also has the indirect groups.
fn parse_entity(answer: &ApiSecret) -> Option<Entity> {
    let parse_alias = |alias: &Value| Alias {
        id: parse_or_default(alias.get("id")),
        name: parse_or_default(alias.get("name")),
        mount_accessor: parse_or_default(alias.get("mount_accessor")),
        metadata: parse_or_default(alias.get("metadata")),
        custom_metadata: parse_or_default(alias.get("custom_metadata")),
        ..Alias::default()
    };
    Some(Entity {
        id: answer.get("id")?.as_str()?.to_string(),
        name: parse_or_default(answer.get("name")),
        metadata: parse_or_default(answer.get("metadata")),
        aliases: answer.get("aliases").and_then(Value::as_array).into_iter().flatten().map(parse_alias).collect(),
        groups: parse_or_default(answer.get("group_ids")),
        ..Entity::default()
    })
}

fn parse_group(answer: &ApiSecret) -> Option<Arc<Group>> {
    Some(Arc::new(Group {
        id: answer.get("id")?.as_str()?.to_string(),
        name: parse_or_default(answer.get("name")),
        metadata: parse_or_default(answer.get("metadata")),
        ..Group::default()
    }))
}

/// Answers have null in place of an empty map or list.
fn parse_or_default<T: serde::de::DeserializeOwned + Default>(value: Option<&Value>) -> T {
    value.and_then(|value| T::deserialize(value).ok()).unwrap_or_default()
}
