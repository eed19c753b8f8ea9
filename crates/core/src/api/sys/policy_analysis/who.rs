//! `sys/policies/who`: the policies, roles, groups and entities that may use a path, in pages.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use super::holders::{self, Holder, Lookup};
use super::viewer::Viewer;
use super::{ACTIONS, Action, CREATE, RECOVER, WRITE, requested_path};
use crate::Core;
use crate::api::endpoint::EndpointContext;
use crate::api::path_target::PathTarget;
use holdfast_backend::logical::{Error, Operation, Request, Response, Result};
use holdfast_backend::policy::explanation::Reason;
use holdfast_backend::policy::rule_set::{RuleQuery, SourceRule};
use holdfast_backend::policy::{AclRequest, name};
use holdfast_base::limits::PAGE_BYTES;
use holdfast_base::runtime::UnixTime;
use holdfast_base::text::json::memory_of;

/// Maximum number of objects that one request examines.
const PAGE_OBJECTS: usize = 500;

/// A page also ends after the object with which [`Viewer::work`] reaches this number.
const PAGE_WORK: usize = 50_000;

pub(super) async fn who(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let EndpointContext { request, authorized, now, .. } = *context;
    let mut viewer = Viewer::new(core, context);
    let asked_path = requested_path(request, Operation::Read)?;
    let (mut inner, prefix) = viewer.follow(authorized.caller()?, &asked_path).await?;
    let target = inner.target_behind(&prefix, &asked_path).await?;
    let questions = find_questions(&mut inner, &prefix, request, target.has_endpoint()).await?;
    let mut warnings: Vec<String> = inner.path_warning(&target).await?.into_iter().collect();
    if !authorized.namespace.is_root() {
        warnings.push("Tokens of the namespaces above may have access too, also as members of these groups.".into());
    }
    if !prefix.is_empty() {
        warnings.push(format!("The path is in the namespace {prefix}: ask in each namespace down to that one, too."));
    }
    let after = request.text("after")?.unwrap_or_default();
    let mut left = match request.integer("limit")?.map(usize::try_from) {
        None | Some(Ok(0)) => PAGE_OBJECTS,
        Some(Ok(limit)) => limit.min(PAGE_OBJECTS),
        Some(Err(_)) => return Err(Error::field("limit", "must not be negative")),
    };
    let (mut found, mut next, mut is_complete) = (Vec::new(), String::new(), true);
    let mut memory = 0;
    'page: for collection in holders::collections(&mut viewer).await? {
        let mut position = after.strip_prefix(&collection.prefix).map(String::from);
        if position.is_none() && collection.prefix < after {
            continue;
        }
        if !collection.is_visible(&mut viewer).await? {
            is_complete = false;
            continue;
        }
        loop {
            let keys = collection.keys(&mut viewer, position.as_deref(), left).await?;
            if keys.is_empty() {
                break;
            }
            for key in keys {
                let path = format!("{}{key}", collection.prefix);
                match collection.load(&mut viewer, &key).await? {
                    Lookup::Absent => {}
                    Lookup::Hidden => is_complete = false,
                    Lookup::Found(holder) => {
                        is_complete &= !has_hidden_parts(&holder);
                        let access = describe_access(&holder, &path, &prefix, &questions, now);
                        memory += access.as_ref().map_or(0, memory_of);
                        found.extend(access);
                    }
                }
                left -= 1;
                if left == 0 || viewer.work >= PAGE_WORK || memory >= PAGE_BYTES {
                    next = path;
                    break 'page;
                }
                position = Some(key);
                // Cached records need no await, and other requests must not wait for a whole page.
                tokio::task::yield_now().await;
            }
        }
    }
    Ok(Response { warnings, ..Response::data(json!({ "holders": found, "next": next, "complete": is_complete })) })
}

/// Returns the requested operations that the endpoint has, each with its path.
async fn find_questions(
    viewer: &mut Viewer<'_>,
    prefix: &str,
    request: &Request,
    has_endpoint: bool,
) -> Result<Vec<(Action, PathTarget)>> {
    let mut asked = BTreeSet::new();
    for word in request.list("operations")?.unwrap_or_default() {
        if word == WRITE {
            asked.extend(ACTIONS.iter().copied().filter(|action| action.operation.writes()));
        } else {
            asked.insert(Action::parse("operations", &word)?);
        }
    }
    let mut questions = Vec::new();
    for &action in ACTIONS {
        if !asked.is_empty() && !asked.contains(&action) {
            continue;
        }
        let target = viewer.target_behind(prefix, &requested_path(request, action.operation)?).await?;
        let is_served = match action {
            RECOVER => target.is_recoverable(),
            CREATE => target.distinguishes_create(),
            _ => target.operation_spec(action.operation).is_some(),
        };
        // The policies alone decide about a path whose mount does not exist yet.
        if is_served || !has_endpoint {
            questions.push((action, target));
        }
    }
    Ok(questions)
}

fn has_hidden_parts(holder: &Holder) -> bool {
    holder.subjects.iter().any(|subject| subject.has_hidden_parts)
}

/// Returns the entry of the answer for an object; `None` if the object has no access.
fn describe_access(
    holder: &Holder,
    path: &str,
    prefix: &str,
    questions: &[(Action, PathTarget)],
    now: UnixTime,
) -> Option<Value> {
    let (mut certain, mut conditional, mut policies) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
    for subject in &holder.subjects {
        let rules = subject.rules(now).below(prefix);
        for (action, target) in questions {
            let (operation, caseless) = (action.operation, target.caseless.as_slice());
            let request = AclRequest { operation, path: &target.path, data: &Map::new(), wrap_ttl: None };
            let explanation = action.explain(&rules.acl, &request, target);
            let is_possible = explanation.allowed || explanation.is_conditional;
            let mut granting: Vec<&SourceRule> = Vec::new();
            if is_possible {
                granting.extend(rules.deciding_rules(&explanation, caseless));
            }
            // Only an entity has values for templates. For other objects, each token may have other values.
            let mut depends_on_entity = false;
            if subject.entity.is_none() && !matches!(explanation.reason, Reason::Root | Reason::Open | Reason::AnyToken)
            {
                for rule in rules.open_templates(RuleQuery { path: &target.path, operation, caseless }) {
                    depends_on_entity = true;
                    granting.push(rule);
                }
            }
            granting.retain(|rule| rule.rule().capabilities.has(action.capability));
            if explanation.allowed && !explanation.is_conditional && !depends_on_entity {
                certain.insert(action.name());
            } else if is_possible || !granting.is_empty() {
                conditional.insert(action.name());
            }
            policies.extend(granting.iter().map(|rule| rule.policy.name.clone()));
            policies.extend((explanation.reason == Reason::Root).then(|| name::ROOT.to_string()));
        }
    }
    let conditional = &conditional - &certain;
    (!certain.is_empty() || !conditional.is_empty()).then(|| {
        json!({
            "kind": holder.kind,
            "name": holder.name,
            "path": path,
            "operations": certain,
            "conditional_operations": conditional,
            "policies": policies,
            "complete": !has_hidden_parts(holder),
        })
    })
}
