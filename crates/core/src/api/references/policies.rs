//! Finds the restricting rules of policies that stop matching after a change. The server never edits a policy's text.

use super::{MountChange, ReferenceUpdate, SEARCHED_RECORDS_MAX, WARNINGS_MAX, warnings_or_failure};
use crate::Core;
use crate::api::endpoint::EndpointContext;
use crate::api::identity::records::RecordCursor;
use crate::request::restrictions::is_restricting;
use holdfast_backend::logical::Result;
use holdfast_backend::policy::Policy;
use holdfast_backend::policy::pattern::Pattern;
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
                return find_rules(core, unsealed, source.id(), &|rule, _| rule.contains(&mount.accessor)).await;
            }
            MountChange::Disable => return Ok(Vec::new()),
        };
        // A caller must not learn about the policies above the namespace of its request.
        let top = self.context.namespace();
        let lower = source.lineage().rev().map(|record| record.id()).take_while(|id| *id != top);
        let (namespaces, mut warnings) = (Vec::from_iter(lower.chain([top])), Vec::new());
        for namespace in namespaces {
            let from = format!("{}{}", source.path_from(namespace).unwrap_or_default(), mount.path);
            // The tokens of a namespace cannot reach a mount that has left it.
            let Some(to) = target.path_from(namespace).map(|prefix| format!("{prefix}{path}")) else { continue };
            let is_stranded = |rule: &str, all: &[&str]| is_left_behind(rule, all, &from, &to);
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
    let path = format!("identity/{kind}/name/{old_name}");
    let templates = match kind {
        "entity" => vec!["identity.entity.name".to_string()],
        _ => vec![format!("identity.groups.names.{old_name}."), format!("identity.groups.ids.{id}.name")],
    };
    let has_name = |rule: &str, _: &[&str]| {
        rule.eq_ignore_ascii_case(&path) || templates.iter().any(|template| rule.contains(template))
    };
    warnings_or_failure(Box::pin(find_rules(core, context.unsealed, context.namespace(), &has_name)).await)
}

/// Takes the path of a restricting rule, and the sorted paths of all such rules of its policy.
type RuleFilter<'a> = dyn Fn(&str, &[&str]) -> bool + Sync + 'a;

async fn find_rules(
    core: &Core,
    unsealed: &UnsealedKeys,
    namespace: NamespaceId,
    is_stranded: &RuleFilter<'_>,
) -> Result<Vec<String>> {
    let (mut policies, mut warnings) =
        (RecordCursor::in_namespace(core, unsealed, namespace, Kind::Policy, "")?, Vec::new());
    for _ in 0..SEARCHED_RECORDS_MAX {
        let Some(StoredPolicy { name, text, .. }) = policies.next().await? else { break };
        let Ok(policy) = Policy::parse_stored(&name, &text) else { continue };
        let mut paths = Vec::from_iter(policy.rules.iter().filter(|rule| is_restricting(rule)).map(|rule| &*rule.path));
        paths.sort_unstable();
        if let Some(path) = paths.iter().find(|path| is_stranded(path, &paths)) {
            warnings.push(format!(
                "The policy {name:?} restricts \"{path:.200}\". This rule does not follow the change: adapt it."
            ));
        }
        if warnings.len() == WARNINGS_MAX {
            break;
        }
    }
    Ok(warnings)
}

/// Returns whether a rule restricts paths below `from`, while its policy does not restrict them below `to`.
fn is_left_behind(rule: &str, all: &[&str], from: &str, to: &str) -> bool {
    let pattern = Pattern::parse(rule);
    match rule.strip_prefix(from) {
        // The operator has prepared this rule for the upgrade of a KV mount.
        Some(_) if rule.starts_with(to) => false,
        Some(rest) => {
            let moved = format!("{to}{rest}");
            all.binary_search(&moved.as_str()).is_err() && !pattern.is_some_and(|pattern| pattern.matches(&moved))
        }
        None => pattern.is_some_and(|pattern| pattern.can_match_below(from) && !pattern.can_match_below(to)),
    }
}
