//! Finds the rules of policies that stop matching after a change. The server never edits a policy's text.

use std::collections::BTreeSet;

use super::{MountChange, RankedWarnings, ReferenceUpdate, SEARCHED_RECORDS_MAX, warnings_or_failure};
use crate::Core;
use crate::api::endpoint::EndpointContext;
use crate::api::identity::records::RecordCursor;
use crate::request::restrictions::is_restricting;
use holdfast_backend::logical::Result;
use holdfast_backend::policy::pattern::Pattern;
use holdfast_backend::policy::{PathRule, Policy};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema::Kind;
use holdfast_node::mounts::table::MountClass;
use holdfast_node::state::UnsealedKeys;
use holdfast_node::state::policies::StoredPolicy;

impl ReferenceUpdate<'_, '_> {
    pub(super) async fn find_stranded_rules(&self) -> Result<Vec<String>> {
        let (core, unsealed, source, mount) = (self.core, self.context.unsealed, self.source, self.mount);
        let (target, path) = match self.change {
            MountChange::Move(path) => (source, path.to_string()),
            MountChange::Transfer(target, path) => (target, path.to_string()),
            MountChange::Upgrade => (source, format!("{}data/", mount.path)),
            MountChange::Disable if mount.class == MountClass::Auth => {
                return find_rules(core, unsealed, source.id(), &|rule| {
                    is_restricting(rule) && rule.path.contains(&mount.accessor)
                })
                .await;
            }
            MountChange::Disable => return Ok(Vec::new()),
        };
        // A caller must not learn about the policies above the namespace of its request.
        let top = self.context.namespace();
        let lower = source.lineage().rev().map(|record| record.id()).take_while(|id| *id != top);
        let (namespaces, mut warnings) = (Vec::from_iter(lower.chain([top])), Vec::new());
        for namespace in namespaces {
            let prefix = source.path_from(namespace).unwrap_or_default();
            let [from, settings @ ..] = ["", "sys/mounts/", "sys/"].map(|api| format!("{prefix}{api}{}", mount.path));
            // The tokens of a namespace cannot reach a mount that has left it.
            let Some(to) = target.path_from(namespace).map(|prefix| format!("{prefix}{path}")) else { continue };
            let settings = match (self.change, mount.class) {
                (MountChange::Upgrade, _) => &[],
                (_, MountClass::Auth) => &settings[..],
                _ => &settings[..1],
            };
            let is_stranded = |rule: &PathRule| {
                let folder = format!("{}/", rule.path.trim_end_matches('*'));
                is_left_behind(rule, &from, &to) || settings.iter().any(|path| folder.starts_with(path))
            };
            warnings.extend(find_rules(core, unsealed, namespace, &is_stranded).await?);
        }
        Ok(warnings)
    }
}

/// Returns the warnings for the new name of an `entity` or a `group`.
pub(crate) async fn rename_warnings(
    core: &Core,
    context: &EndpointContext<'_>,
    kind: &str,
    id: &str,
    old_name: &str,
) -> Vec<String> {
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
    warnings_or_failure(Box::pin(find_rules(core, context.unsealed, context.namespace(), &has_name)).await)
}

/// Returns the warnings for the entities with these ids, which a merge ends.
pub(crate) async fn merge_warnings(core: &Core, context: &EndpointContext<'_>, ids: &[String]) -> Vec<String> {
    const TEMPLATES: [&str; 3] = ["identity.entity.id", "identity.entity.name", "identity.entity.metadata"];
    let ids = BTreeSet::from_iter(ids.iter().map(String::as_str));
    let has_entity = |rule: &PathRule| {
        rule.path.split('/').any(|segment| ids.contains(segment))
            || is_restricting(rule) && TEMPLATES.iter().any(|template| rule.path.contains(template))
    };
    warnings_or_failure(Box::pin(find_rules(core, context.unsealed, context.namespace(), &has_entity)).await)
}

async fn find_rules(
    core: &Core,
    unsealed: &UnsealedKeys,
    namespace: NamespaceId,
    is_stranded: &(dyn Fn(&PathRule) -> bool + Sync),
) -> Result<Vec<String>> {
    let mut policies = RecordCursor::in_namespace(core, unsealed, namespace, Kind::Policy, "")?;
    let mut warnings = RankedWarnings::default();
    for _ in 0..SEARCHED_RECORDS_MAX {
        let Some(StoredPolicy { name, text, .. }) = policies.next().await? else { break };
        let Ok(policy) = Policy::parse_stored(&name, &text) else { continue };
        let rules = Vec::from_iter(policy.rules.iter().filter(|rule| is_stranded(rule)));
        if let Some(rule) = rules.iter().min_by_key(|rule| !is_restricting(rule)) {
            let (path, count) = (&rule.path, rules.len());
            let warning = format!(
                "The rules of the policy {name:?} do not follow the change: check \"{path:.200}\" (1 of {count})."
            );
            warnings.push(is_restricting(rule), warning);
        }
    }
    Ok(warnings.into_list())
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
