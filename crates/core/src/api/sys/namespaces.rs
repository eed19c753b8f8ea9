//! `sys/namespaces`: creates, lists and deletes the children of the request's namespace.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::Core;
use crate::api::endpoint::{Endpoint, EndpointContext, delete, list, patch, read, serve, update};
use crate::api::sys::{namespace_lock, quotas};
use crate::request::policies::PolicyBudget;
use holdfast_backend::fields;
use holdfast_backend::logical::endpoint::scan;
use holdfast_backend::logical::list_page::ListPage;
use holdfast_backend::logical::namespace::check_name;
use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_backend::logical::{Error, Operation, Request, Response, Result};
use holdfast_backend::policy::path::with_trailing_slash;
use holdfast_backend::policy::{self, builtin};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema;
use holdfast_kv::kv2::custom_metadata;
use holdfast_node::mounts::table::uuid_text;
use holdfast_node::namespace::{Namespace, NamespaceRecord, keys};
use holdfast_node::state::policies::{self, StoredPolicy};
use holdfast_node::unseal::init::builtin_mounts;

/// Policies of each ancestor that a creation searches for rules on the new path.
const SEARCHED_POLICIES_MAX: usize = 1000;

const METADATA: Field = Field::new("custom_metadata", FieldKind::Map, "Notes about the namespace, such as its owner.");

const SHOWN: &[Field] = &[
    METADATA,
    Field::new("id", FieldKind::Text, "Id with which the namespace's accessors and lease ids end."),
    Field::new("locked", FieldKind::Flag, "Whether the namespace itself is locked."),
    Field::new("path", FieldKind::Text, "The whole path, with a slash at its end."),
    Field::new("tainted", FieldKind::Flag, "Always false: a deleted namespace is gone at once."),
    Field::new("uuid", FieldKind::Text, "Id that no other namespace ever has."),
];

const LISTED: &[Field] = &[
    Field::new("keys", FieldKind::List, "Paths from the request's namespace, each with a slash at its end."),
    Field::new("key_info", FieldKind::Any, "The fields of each namespace."),
];

pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "namespaces",
        about: "Namespaces below that of the request.",
        fields: &[fields::AFTER, fields::LIMIT],
        verbs: &[
            list("Lists the children.", serve!(list_namespaces)).in_namespaces().with_response_fields(LISTED),
            scan("Lists the namespaces of all levels.", serve!(list_namespaces))
                .in_namespaces()
                .with_response_fields(LISTED),
        ],
    },
    Endpoint {
        path: "namespaces/{path...}",
        about: "A child of the request's namespace, with its own mounts, policies, tokens and identities.",
        fields: &[
            Field::new("path", FieldKind::Text, "Name of the namespace."),
            METADATA.main(),
            Field::unsupported("seal", "a namespace cannot have a seal of its own"),
        ],
        verbs: &[
            read("Returns the namespace.", serve!(read_namespace)).in_namespaces().with_response_fields(SHOWN),
            update("Creates the namespace, or replaces its metadata.", serve!(write_namespace))
                .in_namespaces()
                .with_response_fields(SHOWN),
            patch("Changes single keys of the metadata.", serve!(patch_namespace))
                .in_namespaces()
                .with_response_fields(SHOWN),
            delete("Deletes the namespace, which must have no children.", serve!(delete_namespace))
                .in_namespaces()
                .risky("All data of the namespace is deleted, and its tokens and leases are revoked.")
                .with_response_fields(&[Field::new(
                    "status",
                    FieldKind::Text,
                    "`in-progress`: a job deletes the data.",
                )]),
        ],
    },
];

async fn read_namespace(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    Ok(Response::data(to_json(&find_child(core, context).await?.ok_or(Error::Absent)?)))
}

async fn write_namespace(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let metadata = requested_metadata(context.request)?;
    let Some(mut record) = find_child(core, context).await? else {
        return create_namespace(core, context, metadata.unwrap_or_default()).await;
    };
    if let Some(metadata) = metadata.filter(|metadata| *metadata != record.custom_metadata) {
        record.custom_metadata = metadata;
        record.update(&mut *context.txn);
    }
    Ok(Response::data(to_json(&record)))
}

async fn create_namespace(
    core: &Core,
    context: &mut EndpointContext<'_>,
    custom_metadata: BTreeMap<String, String>,
) -> Result<Response> {
    super::tenants::check_namespace_count(core, context).await?;
    let (parent, name) = (&context.authorized.namespace, requested_name(context)?);
    let router = core.mounts.table_in_txn(context.txn).await?;
    if let Some(taken) = router.conflicting_path(&format!("{name}/")) {
        return Err(Error::invalid(format!("new namespace conflicts with existing mount: {taken}")));
    }
    let record = core.mounts.namespaces.new_record(context.txn, parent, name).await?;
    let record = NamespaceRecord { custom_metadata, ..record };
    let warnings = policy_warnings(core, context, name).await?;
    record.create(&mut *context.txn);
    let default = StoredPolicy::new(policy::name::DEFAULT, builtin::DEFAULT_TEXT, context.now);
    let mut txn = context.txn.enter(record.id());
    txn.put_record(policies::key(&default.name), &default);
    for mount in builtin_mounts(&core.runtime.entropy, record.id()) {
        mount.store(&mut txn)?;
    }
    Ok(Response { warnings, ..Response::data(to_json(&record)) })
}

/// Names the policies that have rules below the new namespace's path. They may have been written for a mount that is
/// gone. The caller learns of none above its own namespace.
async fn policy_warnings(core: &Core, context: &EndpointContext<'_>, name: &str) -> Result<Vec<String>> {
    let (parent, own) = (&context.authorized.namespace, context.authorized.caller()?.granting_namespace());
    let mut owners = vec![(NamespaceId::ROOT, "")];
    owners.extend(parent.lineage().map(|record| (record.id(), record.path.as_str())));
    let first = owners.iter().position(|(id, _)| *id == own).unwrap_or(owners.len());
    let (prefix, mut budget, mut warnings) = (policies::key(""), PolicyBudget::default(), Vec::new());
    for (id, owner) in owners.split_off(first) {
        let folder = format!("{}{name}/", &parent.path()[owner.len()..]);
        for key in core.state.reader(id).keys(&prefix, &schema::prefix_end(&prefix), SEARCHED_POLICIES_MAX).await? {
            let policy = String::from_utf8_lossy(&key[prefix.len()..]);
            let Some(found) = core.access.policy(context.unsealed, id, &policy).await? else { continue };
            if budget.spend(&found.record).is_err() {
                return Ok(warnings);
            }
            if found.record.parsed.rules.iter().any(|rule| rule.path.starts_with(folder.as_str())) {
                let place = if owner.is_empty() { "root" } else { owner };
                warnings.push(format!(
                    "The policy {policy:?} of the namespace {place} has rules below {folder}: they now apply to the new \
                     namespace."
                ));
            }
            // A policy that is not in the cache was parsed on this thread.
            tokio::task::yield_now().await;
        }
    }
    Ok(warnings)
}

async fn patch_namespace(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let mut record = find_child(core, context).await?.ok_or_else(|| Error::invalid("namespace not found"))?;
    if context.request.field(METADATA.name).is_some() {
        let changes = context.request.map(METADATA.name)?;
        if changes.iter().flatten().any(|(_, value)| !value.is_string() && !value.is_null()) {
            return Err(Error::invalid("metadata patch can only have string or null values"));
        }
        custom_metadata::patch(&mut record.custom_metadata, changes)?;
        record.update(&mut *context.txn);
    }
    Ok(Response::data(to_json(&record)))
}

/// One commit frees the name and ends the tokens. A job then revokes the leases and deletes the data.
async fn delete_namespace(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let (parent, name) = locate_for_deletion(core, context).await?;
    let Some(record) = find_child_of(core, context, &parent, name).await? else {
        return Ok(Response::empty().warn("requested namespace does not exist"));
    };
    for locked in parent.lineage().chain([&record]) {
        namespace_lock::check_may_end_lock(core, context, locked).await?;
    }
    let children = keys::children_prefix(record.id());
    // Terraform tries again only after status 400.
    if !context.txn.scan_keys(&children, &schema::prefix_end(&children), 1).await?.is_empty() {
        let remedy = match record.lock.is_some() || parent.locked_by().is_some() {
            true => format!(
                ": it is locked, so delete each child here, as {}NAME",
                with_trailing_slash(context.param().into())
            ),
            false => String::new(),
        };
        return Err(Error::invalid(format!("unable to delete namespace containing child namespaces{remedy}")));
    }
    record.begin_deletion(context.txn);
    quotas::delete_of_namespace(core, context, &record.path).await?;
    Ok(Response::data(json!({ "status": "in-progress" })))
}

/// Returns the parent and the name of the namespace to delete. A locked namespace serves no request, so the path may lead
/// through it. Otherwise an operator would have to unlock a tenant to remove it.
async fn locate_for_deletion<'a>(core: &Core, context: &mut EndpointContext<'a>) -> Result<(Namespace, &'a str)> {
    let (own, path) = (&context.authorized.namespace, requested_path(context));
    let (parent, name) = core.mounts.namespaces.descend(context.unsealed, own, path).await?;
    check_name(name)?;
    if parent.id() == own.id() {
        return Ok((parent, name));
    }
    if parent.locked_by().is_none() {
        let text = format!("namespace name cannot contain /: send the request to the namespace {}", parent.path());
        return Err(Error::invalid(text));
    }
    if !context.authorized.sudo {
        return Err(Error::Forbidden("permission denied: a deletion in a locked namespace needs sudo".into()));
    }
    let in_front = parent.path_from(own.id()).unwrap_or_default();
    context.check_path_not_denied(&format!("{in_front}sys/namespaces/{name}"), &[])?;
    parent.expect_unchanged(context.txn);
    Ok((parent, name))
}

/// Walks the tree depth first, which is the order of the paths.
async fn list_namespaces(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let (registry, top) = (&core.mounts.namespaces, &context.authorized.namespace);
    let (after, limit) = fields::parse_page_params(context.request)?;
    let is_scan = context.request.operation == Operation::Scan;
    // For each level: its namespace, and the last child that was visited.
    let mut levels: Vec<(Namespace, String)> = Vec::new();
    let mut next = Some(top.clone());
    let mut names = after.split_inclusive('/');
    while let Some(parent) = next.take() {
        let last = names.next().unwrap_or_default();
        if let Some(name) = last.strip_suffix('/').filter(|_| is_scan) {
            next = registry.child(context.unsealed, &parent, name).await?;
        }
        levels.push((parent, last.to_string()));
    }
    let (mut page, mut count) = (ListPage::default(), 0);
    while count < limit.min(core.runtime.limits.list_page) && !page.is_full() {
        let Some((parent, last)) = levels.pop() else { break };
        let Some(name) = registry.child_names(parent.id(), &last, 1).await?.pop() else { continue };
        let child = registry.child(context.unsealed, &parent, name.trim_end_matches('/')).await?;
        levels.push((parent, name));
        if let Some(record) = child.as_ref().and_then(Namespace::record) {
            page.push(&record.path[top.path().len()..], to_json(record));
            count += 1;
        }
        levels.extend(child.filter(|_| is_scan).map(|child| (child, String::new())));
    }
    page.finish(!levels.is_empty() && count < limit)
}

/// Returns the child that the path names.
async fn find_child(core: &Core, context: &mut EndpointContext<'_>) -> Result<Option<NamespaceRecord>> {
    let (parent, name) = (&context.authorized.namespace, requested_name(context)?);
    find_child_of(core, context, parent, name).await
}

/// The child's record, or its absence, joins the read set.
async fn find_child_of(
    core: &Core,
    context: &mut EndpointContext<'_>,
    parent: &Namespace,
    name: &str,
) -> Result<Option<NamespaceRecord>> {
    let child = core.mounts.namespaces.child(context.unsealed, parent, name).await?;
    match &child {
        Some(child) => child.expect_unchanged(context.txn),
        None => context.txn.expect_revision(&keys::child(parent.id(), name), 0),
    }
    Ok(child.and_then(|child| child.record().cloned()))
}

fn requested_path<'a>(context: &EndpointContext<'a>) -> &'a str {
    context.param().strip_suffix('/').unwrap_or(context.param())
}

fn requested_name<'a>(context: &EndpointContext<'a>) -> Result<&'a str> {
    let name = requested_path(context);
    check_name(name).map(|()| name)
}

fn requested_metadata(request: &Request) -> Result<Option<BTreeMap<String, String>>> {
    let Some(given) = request.map(METADATA.name)? else { return Ok(None) };
    if !given.values().all(Value::is_string) {
        return Err(Error::invalid("custom_metadata values must be strings"));
    }
    let mut metadata = BTreeMap::new();
    custom_metadata::patch(&mut metadata, Some(given))?;
    Ok(Some(metadata))
}

fn to_json(record: &NamespaceRecord) -> Value {
    json!({
        "custom_metadata": record.custom_metadata,
        "id": record.public_id,
        "locked": record.lock.is_some(),
        "path": record.path,
        "tainted": false,
        "uuid": uuid_text(&record.uuid),
    })
}
