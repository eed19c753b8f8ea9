//! `sys/policies/explain`: whether the policies allow a request, and why.

use std::sync::Arc;

use serde_json::{Map, Value, json};

use super::viewer::{Subject, Viewer};
use super::{Action, CREATE, RECOVER, UPDATE, WRITE, requested_path};
use crate::Core;
use crate::api::endpoint::EndpointContext;
use crate::api::path_target::{PathTarget, is_other_name_denied};
use crate::request::authenticate::ValidToken;
use crate::request::authorize::Caller;
use holdfast_backend::logical::{Error, Operation, Request, Response, Result};
use holdfast_backend::policy::explanation::Reason;
use holdfast_backend::policy::rule_set::{RuleQuery, SourceRule};
use holdfast_backend::policy::{Acl, AclRequest, Policy, name};
use holdfast_backend::token::Entry;
use holdfast_node::token_store;

/// Maximum number of rules in each list of an answer.
const RULES_MAX: usize = 20;

/// The name of the policy in the field `draft`. Stored policies have lower-case names, so none has this one.
const DRAFT: &str = "Draft";

/// The token that the question is about.
struct AskedToken {
    subject: Subject,
    /// The source of the token's own policies, for the answer.
    source: Value,
    is_caller: bool,
    has_bound_cidrs: bool,
}

pub(super) async fn explain(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let EndpointContext { request, authorized, now, .. } = *context;
    let mut viewer = Viewer::new(core, context)?;
    let word = request.text("operation")?.filter(|word| !word.is_empty()).unwrap_or_else(|| "read".to_string());
    let asked = if word == WRITE { UPDATE } else { Action::parse("operation", &word)? };
    let path = requested_path(request, asked.operation)?;
    let (mut inner, prefix) = viewer.follow(&path).await?;
    let target = inner.target_behind(&prefix, &path).await?;
    let (data, wrap_ttl) = (request.map("parameters")?.unwrap_or_default(), request.duration("wrap_ttl")?);
    let explained = Request { operation: asked.operation, data, wrap_ttl, ..Request::internal(&target.path) };
    let token = find_token(&mut viewer, request, authorized.caller()?).await?;

    let mut warnings: Vec<String> = inner.path_warning(&target).await?.into_iter().collect();
    let action = match asked {
        CREATE if target.has_endpoint() && !target.distinguishes_create() => UPDATE,
        UPDATE if word == WRITE && target.distinguishes_create() => {
            let exists = find_object(&mut inner, &target, &explained, authorized.caller()?, token.is_caller).await?;
            if exists.is_none() {
                warnings
                    .push("You may not see whether the object exists. If it does not, the write is a create.".into());
            }
            if exists == Some(false) { CREATE } else { UPDATE }
        }
        other => other,
    };
    let spans_namespaces = !prefix.is_empty() || token.is_caller && !authorized.acl.prefix().is_empty();
    if spans_namespaces && token.subject.has_hidden_parts {
        warnings.push("The policies and groups of other namespaces count as hidden.".into());
    }
    if action == RECOVER && inner.may_see_mount(&target).await? && !target.is_recoverable() {
        warnings.push("This path cannot be recovered from a snapshot.".into());
    }
    if token.has_bound_cidrs {
        warnings.push("The token is valid only from the addresses of its bound_cidrs.".into());
    }
    let sees_mount = inner.may_see_mount(&target).await?;
    let mount = target.routed.as_ref().map(|routed| &routed.mount);
    let kv_mount = mount.filter(|mount| sees_mount && mount.is_versioned_kv()).map(|mount| mount.path.as_str());

    let (subject, operation) = (&token.subject, action.operation);
    let question = AclRequest { operation, path: &target.path, data: &explained.data, wrap_ttl };
    let rules = subject.rules(now).below(&prefix);
    let explanation = action.explain(&rules.acl, &question, &target);
    warnings.extend(rules.acl.template_error().map(|error| format!("The policies deny every path: {error}.")));
    let is_open = explanation.reason == Reason::Open;
    let allowed = match subject.has_hidden_parts && !is_open {
        false => Some(explanation.allowed && (is_open || !subject.is_refused)),
        // Callers can learn the decision about their own token by sending the request.
        true => token.is_caller.then(|| action.explain(&inner.acl, &question, &target).allowed),
    };
    // With the patterns of a draft, the caller could guess the names of objects that it may not read.
    let has_denied_name = match &target.routed {
        Some(routed) if allowed == Some(true) && !is_open && request.field("draft").is_none() => {
            let acl: &Acl = if subject.has_hidden_parts { &inner.acl } else { &rules.acl };
            let object = (&*routed.mount, routed.rest.as_str());
            Box::pin(is_other_name_denied(core, &mut inner.txn, acl, object, &explained)).await?
        }
        _ => false,
    };
    if let Some(limits) = rules.acl.list_rules(&target.path).filter(|_| operation.lists() && explanation.allowed) {
        warnings.extend(limits.pagination_limit.map(|most| format!("The rule limits an answer to {most} names.")));
        if !limits.filters.is_empty() {
            warnings.push("The rule hides each name whose path the caller may not read or list.".into());
        }
    }
    let (mut deciding, mut close) = (Vec::new(), Vec::new());
    let (reason, message) = if subject.is_refused && !is_open {
        (
            "entity_refused",
            "The entity is disabled, deleted or in too many groups, or the policies are too large.".into(),
        )
    } else if has_denied_name {
        (Reason::Denied.code(), "A rule denies another name or the id of this object.".into())
    } else if allowed.is_some_and(|allowed| allowed != explanation.allowed) {
        ("hidden", "A policy, entity or group that you may not read has decided.".into())
    } else {
        let found = rules.deciding_rules(&explanation, &target.caseless).take(RULES_MAX);
        deciding.extend(found.map(|rule| rule_to_json(rule, &token)));
        let query = RuleQuery { path: &target.path, operation, caseless: &target.caseless };
        let misses =
            rules.near_misses(action.capability, query, &explanation, kv_mount).filter(|_| !explanation.allowed);
        for (rule, miss) in misses.take(RULES_MAX) {
            let mut shown = rule_to_json(rule, &token);
            shown["reason"] = miss.code().into();
            shown["message"] = miss.message().into();
            close.push(shown);
        }
        (explanation.reason.code(), explanation.message())
    };
    let data = json!({
        "allowed": allowed.map(|allowed| allowed && !has_denied_name),
        "complete": !subject.has_hidden_parts,
        "conditional": explanation.is_conditional && !deciding.is_empty(),
        "path": format!("{prefix}{}", target.path),
        "operation": action.name(),
        "reason": reason,
        "message": message,
        "rules": deciding,
        "close_rules": close,
    });
    Ok(Response { warnings, ..Response::data(data) })
}

/// A token whose source is disabled counts as invalid: the viewer must learn nothing else about an entity from above.
async fn require_usable(viewer: &mut Viewer<'_>, found: Option<ValidToken>, field: &str) -> Result<Arc<Entry>> {
    let found = found.ok_or_else(|| Error::field(field, INVALID))?;
    match viewer.core.access.are_sources_enabled(viewer.unsealed, &mut viewer.txn, &found.sources).await? {
        true => Ok(found.entry),
        false => Err(Error::field(field, INVALID)),
    }
}

async fn find_token(viewer: &mut Viewer<'_>, request: &Request, caller: &Caller) -> Result<AskedToken> {
    // An empty value is refused below: a script whose variable is not set must not get the answer for its own token.
    let (id, accessor, entity) = (request.text("token")?, request.text("accessor")?, request.text("entity_id")?);
    let policies = request.list("policies")?;
    let draft = request.text("draft")?;
    let is_described = entity.is_some() || policies.is_some() || draft.is_some();
    let is_caller = id.is_none() && accessor.is_none();
    let (core, unsealed) = (viewer.core, viewer.unsealed);
    let entry: Arc<Entry> = match (id, accessor, is_described) {
        (None, None, false) => Arc::clone(&caller.entry),
        (None, None, true) => {
            if entity.as_deref() == Some("") {
                return Err(Error::field("entity_id", "must not be empty"));
            }
            let policies = name::normalize_list(policies.unwrap_or_default());
            let mut subject = viewer.token_subject(policies, &entity.unwrap_or_default()).await?;
            if let Some(text) = draft {
                let parsed = Policy::parse(DRAFT, &text).map_err(|error| Error::field("draft", &error.to_string()))?;
                subject.add_policy(parsed);
            }
            return Ok(AskedToken {
                subject,
                source: json!({ "kind": "token" }),
                is_caller: false,
                has_bound_cidrs: false,
            });
        }
        (Some(id), None, false) => {
            require_lookup(viewer, "auth/token/lookup", "token", &id).await?;
            let found = core.access.valid_token_by_id(unsealed, &mut viewer.txn, &id).await?;
            let own = viewer.txn.namespace().number();
            require_usable(viewer, found.filter(|found| found.entry.namespace == own), "token").await?
        }
        (None, Some(accessor), false) => {
            require_lookup(viewer, "auth/token/lookup-accessor", "accessor", &accessor).await?;
            let found = token_store::find_by_accessor(&mut viewer.txn, &unsealed.secrets.salt, &accessor).await?;
            let (hash, _) = found.ok_or_else(|| Error::field("accessor", INVALID))?;
            let found = core.access.valid_token_by_hash(unsealed, &mut viewer.txn, &hash).await?;
            require_usable(viewer, found, "accessor").await?
        }
        _ => {
            return Err(Error::invalid(
                "token and accessor exclude each other, and also entity_id, policies and draft",
            ));
        }
    };
    let subject = match is_caller && caller.namespace() != viewer.txn.namespace() {
        true => viewer.subject_from_above(caller).await?,
        false => viewer.token_subject(entry.policies.clone(), &entry.entity_id).await?,
    };
    Ok(AskedToken {
        subject,
        source: json!({ "kind": "token", "path": entry.path }),
        is_caller,
        has_bound_cidrs: !entry.bound_cidrs.is_empty(),
    })
}

const INVALID: &str = "the token does not exist, has expired or was revoked, so all its requests are denied; or it \
                       is of another namespace";

/// Requires the right to look up this token. A rule may allow the lookup for only some values of `field`.
async fn require_lookup(viewer: &mut Viewer<'_>, path: &str, field: &str, value: &str) -> Result<()> {
    let data: Map<String, Value> = Map::from_iter([(field.to_string(), Value::from(value))]);
    match viewer.may_send(Operation::Update, path, &data).await? {
        true => Ok(()),
        false => {
            Err(Error::Denied(vec![format!("a question about another token needs the capability update on {path}")]))
        }
    }
}

/// Returns whether the object of a write exists; `None` if the caller could not find that out with own requests.
async fn find_object(
    viewer: &mut Viewer<'_>,
    target: &PathTarget,
    write: &Request,
    caller: &Caller,
    is_caller: bool,
) -> Result<Option<bool>> {
    // Each token has its own cubbyhole.
    if !is_caller && target.routed.as_ref().is_some_and(|routed| routed.mount.kind == "cubbyhole") {
        return Ok(None);
    }
    for operation in [Operation::Read, Operation::Create, Operation::Update] {
        if target.operation_spec(operation).is_some() && viewer.may(operation, &target.path).await? {
            return target.exists(viewer.core, &mut viewer.txn, write, caller).await.map(Some);
        }
    }
    Ok(None)
}

fn rule_to_json(rule: &SourceRule, token: &AskedToken) -> Value {
    json!({
        "policy": rule.policy_name(),
        "path": rule.rule().path,
        "capabilities": rule.rule().capabilities.names(),
        "sources": token.subject.part(&rule.prefix).sources(&rule.policy.name, &token.source),
    })
}
