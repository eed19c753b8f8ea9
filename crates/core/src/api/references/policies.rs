//! Finds the rules of policies that stop matching after a change. The server never edits a policy's text, so it refuses the
//! change until each such restriction has a counterpart in its policy. The other rules get a warning.

use std::cell::Cell;
use std::collections::BTreeSet;

use super::policy_cursor::PolicyCursor;
use super::{MountChange, RankedWarnings, ReferenceUpdate, SEARCHED_RECORDS_MAX, warnings_or_failure};
use crate::Core;
use crate::api::endpoint::EndpointContext;
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::policy::parse::is_restricting;
use holdfast_backend::policy::pattern::Pattern;
use holdfast_backend::policy::template::{self, AllowedChars, TemplateBudget};
use holdfast_backend::policy::{Capability, PathRule, Policy};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_node::identity::{Alias, Entity};
use holdfast_node::mounts::table::MountClass;
use holdfast_node::state::UnsealedKeys;
use holdfast_node::state::policies::StoredPolicy;
use holdfast_node::state::policy_references::Topic;

const LIFTS_FROM_ABOVE: &str =
    "the change would lift the restriction of a policy in a namespace above: ask its administrator to make it";

const IDENTITY_PATHS: Topic<'_> = Topic::Folder("identity/");

impl ReferenceUpdate<'_, '_> {
    pub(super) async fn find_stranded_rules(&self) -> Result<Vec<String>> {
        let (core, unsealed, source, mount) = (self.core, self.context.unsealed, self.source, self.mount);
        let (target, path) = match self.change {
            MountChange::Move(path) => (source, path.to_string()),
            MountChange::Transfer(target, path) => (target, path.to_string()),
            MountChange::Upgrade => (source, format!("{}data/", mount.path)),
            MountChange::Disable if mount.class == MountClass::Auth => {
                return Ok(warnings_or_failure(self.find_rules_with_accessor().await));
            }
            MountChange::Disable => return Ok(Vec::new()),
        };
        let namespaces = Vec::from_iter(source.lineage().rev().map(|record| record.id()).chain([NamespaceId::ROOT]));
        let mut warnings = Vec::new();
        for namespace in namespaces {
            let prefix = source.path_from(namespace).unwrap_or_default();
            let [from, settings @ ..] = ["", "sys/mounts/", "sys/"].map(|api| format!("{prefix}{api}{}", mount.path));
            // The tokens of a namespace cannot reach a mount that has left it.
            let Some(to) = target.path_from(namespace).map(|prefix| format!("{prefix}{path}")) else { continue };
            let new_settings =
                ["sys/mounts/", "sys/"].map(|api| format!("{}{api}{path}", &to[..to.len() - path.len()]));
            let settings = match (self.change, mount.class) {
                (MountChange::Upgrade, _) => &[],
                (_, MountClass::Auth) => &settings[..],
                _ => &settings[..1],
            };
            let is_stranded = |rule: &PathRule| {
                let folder = format!("{}/", rule.path.trim_end_matches('*'));
                is_left_behind(rule, &from, &to) || settings.iter().any(|path| folder.starts_with(path))
            };
            let new_paths = |rule: &PathRule, all: &[PathRule]| match self.change {
                _ if !is_stranded(rule) => Vec::new(),
                MountChange::Upgrade => paths_after_upgrade(rule, all, &from),
                _ => {
                    let folder = format!("{}/", rule.path.trim_end_matches('*'));
                    let moved = settings.iter().zip(&new_settings).find(|(old, _)| folder.starts_with(*old));
                    let (old, new) = moved.unwrap_or((&from, &to));
                    vec![path_after_move(&rule.path, old, new)]
                }
            };
            let topics = [Topic::Folder(&from)];
            let checked = check_counterparts(core, unsealed, namespace, &topics, &new_paths).await;
            let own = &self.context.authorized.namespace;
            if namespace != own.id() && own.is_within(namespace) {
                checked.map_err(hide_policy)?;
                continue;
            }
            checked?;
            warnings.extend(find_rules(core, unsealed, namespace, &topics, &is_stranded).await?);
        }
        Ok(warnings)
    }

    async fn find_rules_with_accessor(&self) -> Result<Vec<String>> {
        let has_accessor = |rule: &PathRule| is_restricting(rule) && rule.path.contains(&self.mount.accessor);
        find_rules(self.core, self.context.unsealed, self.source.id(), &[Topic::Accessor], &has_accessor).await
    }
}

/// Checks the new name of an `entity` or a `group`, and returns the warnings for it.
pub(crate) async fn check_rename(
    core: &Core,
    context: &EndpointContext<'_>,
    kind: &str,
    id: &str,
    [old_name, new_name]: [&str; 2],
) -> Result<Vec<String>> {
    let (folder, name) = (format!("identity/{kind}/name/"), old_name.to_lowercase());
    let templates = match kind {
        "entity" => vec!["identity.entity.name".to_string()],
        _ => vec![format!("identity.groups.names.{old_name}."), format!("identity.groups.ids.{id}.name")],
    };
    let covers_name = |pattern: &str| match pattern.strip_suffix('*') {
        Some(start) => !start.is_empty() && name.starts_with(start),
        None => pattern == name,
    };
    let has_name = |rule: &PathRule| {
        rule.path.to_lowercase().strip_prefix(&folder).is_some_and(covers_name)
            || is_restricting(rule) && templates.iter().any(|template| rule.path.contains(template))
    };
    let [old_template, new_template] = [old_name, new_name].map(|name| format!("identity.{kind}s.names.{name}."));
    let inserting = match kind {
        "entity" if has_generated_name(id, old_name) => Vec::new(),
        "entity" => templates.clone(),
        _ => vec![format!("{old_template}name"), format!("identity.groups.ids.{id}.name")],
    };
    let new_paths = |rule: &PathRule, all: &[PathRule]| {
        let left = inserting.iter().find_map(|template| path_with_value(rule, all, template, old_name));
        if let Some(path) = left.filter(|path| !has_counterpart(rule, all, path)) {
            return vec![path];
        }
        if rule.path.contains(&old_template) {
            return vec![rule.path.replace(&old_template, &new_template)];
        }
        let by_id = format!("identity/{kind}/id/{id}");
        let names_it = rule.path.to_lowercase().strip_prefix(&folder).is_some_and(covers_name);
        let is_lifted = names_it && !has_counterpart(rule, all, &by_id) && name != new_name.to_lowercase();
        let spellings = [new_name.to_string(), new_name.to_lowercase()].map(|name| format!("{folder}{name}"));
        let is_adapted = spellings.iter().any(|path| has_counterpart(rule, all, path));
        Vec::from_iter(spellings.into_iter().take(usize::from(is_lifted && !is_adapted)))
    };
    let topics = [IDENTITY_PATHS, Topic::IdentityTemplate];
    Box::pin(check_identity_rules(core, context, &new_paths)).await?;
    Box::pin(find_rules(core, context.unsealed, context.namespace(), &topics, &has_name)).await
}

/// Refuses another name for an entity's alias if a restriction would move away from the path with its old name.
pub(crate) async fn check_alias_rename(core: &Core, context: &EndpointContext<'_>, old: &Alias) -> Result<()> {
    let template = format!("identity.entity.aliases.{}.name", old.mount_accessor);
    let new_paths =
        |rule: &PathRule, all: &[PathRule]| Vec::from_iter(path_with_value(rule, all, &template, &old.name));
    check_counterparts(core, context.unsealed, context.namespace(), &[Topic::Accessor], &new_paths).await
}

/// Such a name is only a placeholder until an operator chooses one.
fn has_generated_name(id: &str, name: &str) -> bool {
    name.strip_prefix("entity_").is_some_and(|start| start.len() >= 8 && id.starts_with(start))
}

/// Returns the path that a rule no longer restricts once `template` loses this value. The paths of `identity/` follow their
/// object, and a limit on parameters is lifted only by a wider rule.
fn path_with_value(rule: &PathRule, all: &[PathRule], template: &str, value: &str) -> Option<String> {
    let (is_used, budget) = (Cell::new(false), TemplateBudget::default());
    let insert = |name: &str| {
        is_used.set(is_used.get() || name == template);
        budget.look_up(|| Some(if name == template { value.to_string() } else { ["{{", name, "}}"].concat() }))
    };
    let path = template::fill(&rule.path, AllowedChars::default(), &insert)?.path;
    let is_wider =
        |other: &PathRule| !is_restricting(other) && Pattern::parse(&other.path).is_some_and(|it| it.matches(&path));
    let is_lifted = is_used.get() && (rule.capabilities.has(Capability::Deny) || all.iter().any(is_wider));
    (is_lifted && !path.starts_with("identity/")).then_some(path)
}

/// Checks the counterparts in the request's namespace, and those of the rules above that name a path in it.
async fn check_identity_rules(core: &Core, context: &EndpointContext<'_>, new_paths: NewPaths<'_>) -> Result<()> {
    let own = &context.authorized.namespace;
    check_counterparts(core, context.unsealed, own.id(), &[IDENTITY_PATHS, Topic::IdentityTemplate], new_paths).await?;
    let levels = Vec::from_iter(own.lineage().rev().map(|record| record.id()).chain([NamespaceId::ROOT]).skip(1));
    for namespace in levels {
        let prefix = own.path_from(namespace).unwrap_or_default();
        // A template above has the values of another entity.
        let within = |rule: &PathRule| {
            let path = prefix.split_inclusive('/').try_fold(rule.path.as_str(), |rest, name| {
                rest.strip_prefix(name).or_else(|| rest.strip_prefix("+/"))
            })?;
            (!rule.templated).then(|| PathRule { path: path.to_string(), ..rule.clone() })
        };
        let from_above = |rule: &PathRule, all: &[PathRule]| {
            let Some(inner) = within(rule).filter(|inner| inner.path.starts_with("identity/")) else {
                return Vec::new();
            };
            let all = Vec::from_iter(all.iter().filter_map(within));
            let missing = new_paths(&inner, &all).into_iter().filter(|path| !has_counterpart(&inner, &all, path));
            missing.map(|path| format!("{prefix}{path}")).collect()
        };
        let folder = format!("{prefix}identity/");
        check_counterparts(core, context.unsealed, namespace, &[Topic::Folder(&folder)], &from_above)
            .await
            .map_err(hide_policy)?;
    }
    Ok(())
}

/// A caller must not learn about the policies above the namespace of its request.
fn hide_policy(error: Error) -> Error {
    if matches!(error, Error::Invalid(_)) { Error::invalid(LIFTS_FROM_ABOVE) } else { error }
}

/// Refuses a merge after which a rule on the name or the id of an ended entity would no longer restrict.
pub(crate) async fn check_merge(
    core: &Core,
    context: &EndpointContext<'_>,
    ended: &[Entity],
    heir: &Entity,
) -> Result<()> {
    let paths = |entity: &Entity| {
        [format!("identity/entity/name/{}", entity.name), format!("identity/entity/id/{}", entity.id)]
    };
    let (old, new) = (BTreeSet::from_iter(ended.iter().flat_map(paths).map(|path| path.to_lowercase())), paths(heir));
    let new_paths = |rule: &PathRule, all: &[PathRule]| {
        let is_lifted = old.contains(&rule.path.to_lowercase()) && !has_counterpart(rule, all, &new[1]);
        let left = ended.iter().filter(|_| rule.templated).flat_map(|Entity { id, name, .. }| {
            let by_name = path_with_value(rule, all, "identity.entity.name", name);
            [path_with_value(rule, all, "identity.entity.id", id), by_name.filter(|_| !has_generated_name(id, name))]
        });
        Vec::from_iter(left.chain([is_lifted.then(|| new[0].clone())]).flatten())
    };
    Box::pin(check_identity_rules(core, context, &new_paths)).await
}

/// Returns the warnings for the entities with these ids, which a merge ends.
pub(crate) async fn merge_warnings(core: &Core, context: &EndpointContext<'_>, ids: &[String]) -> Vec<String> {
    const TEMPLATES: [&str; 3] = ["identity.entity.id", "identity.entity.name", "identity.entity.metadata"];
    let ids = BTreeSet::from_iter(ids.iter().map(String::as_str));
    let has_entity = |rule: &PathRule| {
        rule.path.split('/').any(|segment| ids.contains(segment))
            || is_restricting(rule) && TEMPLATES.iter().any(|template| rule.path.contains(template))
    };
    let topics: Vec<Topic<'_>> = ids.iter().copied().map(Topic::Id).chain([Topic::IdentityTemplate]).collect();
    warnings_or_failure(Box::pin(find_rules(core, context.unsealed, context.namespace(), &topics, &has_entity)).await)
}

/// Returns the paths at which a restricting rule must hold after the change. It also gets all rules of that policy.
type NewPaths<'a> = &'a (dyn Fn(&PathRule, &[PathRule]) -> Vec<String> + Sync);

async fn check_counterparts(
    core: &Core,
    unsealed: &UnsealedKeys,
    namespace: NamespaceId,
    topics: &[Topic<'_>],
    new_paths: NewPaths<'_>,
) -> Result<()> {
    let mut policies = PolicyCursor::new(core, unsealed, namespace, topics).await?;
    while let Some(StoredPolicy { name, text, .. }) = policies.next().await? {
        let Ok(Policy { rules, .. }) = Policy::parse_stored(&name, &text) else { continue };
        for rule in rules.iter().filter(|rule| is_restricting(rule)) {
            let missing: Vec<String> =
                new_paths(rule, &rules).into_iter().filter(|path| !has_counterpart(rule, &rules, path)).collect();
            if !missing.is_empty() {
                return Err(Error::invalid(format!(
                    "the change would lift the restriction of the policy {name:?} on \"{:.200}\": first add the same rule for \
                     {missing:?}",
                    rule.path
                )));
            }
        }
    }
    Ok(())
}

/// Returns whether one of `all` restricts `path` as `rule` does. A wider pattern does not count, because a grant of any other
/// policy may outrank it. Wildcards and templates in `path` count as ordinary text.
fn has_counterpart(rule: &PathRule, all: &[PathRule], path: &str) -> bool {
    let is_as_strict = |other: &PathRule| {
        other.capabilities.has(Capability::Deny)
            || !rule.capabilities.has(Capability::Deny) && other.parameters == rule.parameters
    };
    let lasts_as_long = |other: &PathRule| other.expires.is_none_or(|end| rule.expires.is_some_and(|own| own <= end));
    Pattern::parse(&rule.path).is_some_and(|pattern| pattern.matches(path))
        || all.iter().any(|other| other.path == path && is_as_strict(other) && lasts_as_long(other))
}

/// Replaces the segments of a rule's path that match the folder `from`.
fn path_after_move(path: &str, from: &str, to: &str) -> String {
    match path.splitn(from.matches('/').count() + 1, '/').nth(from.matches('/').count()) {
        Some(rest) => format!("{to}{rest}"),
        None if path.ends_with('*') => format!("{to}*"),
        None => to.trim_end_matches('/').to_string(),
    }
}

/// The folders through which version 2 of KV reaches a secret.
const KV2_FOLDERS: [&str; 6] = ["data/", "metadata/", "subkeys/", "delete/", "undelete/", "destroy/"];

fn paths_after_upgrade(rule: &PathRule, all: &[PathRule], mount: &str) -> Vec<String> {
    let rest = path_after_move(&rule.path, mount, "");
    let is_counterpart = |rest: &str| all.iter().any(|other| path_after_move(&other.path, mount, "") == rest);
    let is_for_version_2 = KV2_FOLDERS.iter().chain(&["detailed-metadata/"]).any(|folder| rest.starts_with(folder))
        || rest.strip_prefix("+/").is_some_and(is_counterpart);
    let folders = if rule.capabilities.has(Capability::Deny) { &KV2_FOLDERS[..] } else { &KV2_FOLDERS[..1] };
    let folders = folders.iter().filter(|_| !rest.is_empty() && !is_for_version_2);
    folders.map(|folder| format!("{mount}{folder}{rest}")).collect()
}

async fn find_rules(
    core: &Core,
    unsealed: &UnsealedKeys,
    namespace: NamespaceId,
    topics: &[Topic<'_>],
    is_stranded: &(dyn Fn(&PathRule) -> bool + Sync),
) -> Result<Vec<String>> {
    let mut policies = PolicyCursor::new(core, unsealed, namespace, topics).await?;
    let mut warnings = RankedWarnings::default();
    for _ in 0..SEARCHED_RECORDS_MAX {
        let Some(policy) = policies.next().await? else { break };
        warn_of_rules(&policy, is_stranded, &mut warnings);
    }
    Ok(warnings.into_list())
}

fn warn_of_rules(stored: &StoredPolicy, is_stranded: &dyn Fn(&PathRule) -> bool, warnings: &mut RankedWarnings) {
    let name = &stored.name;
    let Ok(policy) = Policy::parse_stored(name, &stored.text) else { return };
    let rules = Vec::from_iter(policy.rules.iter().filter(|rule| is_stranded(rule)));
    if let Some(rule) = rules.iter().min_by_key(|rule| !is_restricting(rule)) {
        let (path, count) = (&rule.path, rules.len());
        let warning =
            format!("The rules of the policy {name:?} do not follow the change: check \"{path:.200}\" (1 of {count}).");
        warnings.push(is_restricting(rule), warning);
    }
}

/// Returns whether a rule may mean something else once the paths below `from` are below `to`. Any rule can be a
/// restriction, because it outranks a wider one.
fn is_left_behind(rule: &PathRule, from: &str, to: &str) -> bool {
    let start = rule.path.split(['*', '+', '{']).next().unwrap_or_default();
    if from.starts_with(start) && to.starts_with(start) && &rule.path[start.len()..] == "*" {
        // The upgrade of a KV mount also moves the parameters, into `data`.
        return to.starts_with(from) && !rule.parameters.is_empty();
    }
    start.starts_with(from)
        || rule.templated && from.starts_with(start)
        || Pattern::parse(&rule.path).is_some_and(|pattern| pattern.can_match_below(from))
}
