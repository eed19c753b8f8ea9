//! `sys/leases/*` and their older forms: leases of secrets and of tokens. The id of a token's lease consists of the
//! path that created the token and the token's HMAC. These endpoints revoke such a lease, but only the token endpoints
//! renew it.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Value, json};

use crate::Core;
use crate::api::endpoint::{Endpoint, EndpointContext, HandlerFunctions, Subject, list, read, serve, update};
use crate::jobs::namespaces::find_deleted;
use crate::jobs::prefix_revocation::{list_token_leases, prefix_cutoff, revoke_prefix_page};
use crate::request::namespaces::lower_namespace_error;
use crate::request::revocations::PrefixRevocation;
use holdfast_backend::logical::endpoint::OperationHandler;
use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_backend::token::{Entry, Hash};
use holdfast_base::limits;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::{codec, schema};
use holdfast_base::runtime::UnixTime;
use holdfast_base::runtime::failpoint::mark_if;
use holdfast_base::telemetry::Metric;
use holdfast_node::lease::keys::DueTime;
use holdfast_node::lease::{self, Lease};
use holdfast_node::namespace::Namespace;
use holdfast_node::state::UnsealedKeys;
use holdfast_node::token_store;
use holdfast_raft::barrier::BarrierTxn;

const LEASE_ID: Field = Field::new("lease_id", FieldKind::Text, "Id of the lease.").trimmed();
const URL_LEASE_ID: Field = Field::new("url_lease_id", FieldKind::Text, "Id of the lease.").trimmed();
const INCREMENT: Field = Field::new("increment", FieldKind::Duration, "Requested time until the lease expires.");
const SYNC: Field = Field::new(
    "sync",
    FieldKind::Flag,
    "Whether the answer waits for the end of the revocation, which is the default.",
);
const PREFIX: Field = Field::new("prefix", FieldKind::Text, "Prefix of the lease ids.").trimmed();
const NO_LEASE: &str = "lease_id must be specified";
const TYPE: Field =
    Field::new("type", FieldKind::Text, "Must be `irrevocable`.").one_of(&["irrevocable"]).checked_by_function();
const WITH_CHILDREN: Field = Field::new(
    "include_child_namespaces",
    FieldKind::Flag,
    "Whether to include the namespaces below; in the root, also deleted ones.",
);
const RENEW: &[OperationHandler<HandlerFunctions>] = &[update("Renews the lease.", serve!(renew_lease))
    .in_namespaces()
    .acts_on(Subject::Lease)
    .renews()
    .with_duration_metrics(&[Metric::LeaseRenew])];
const REVOKE: &[OperationHandler<HandlerFunctions>] = &[update("Revokes the lease.", serve!(revoke_lease))
    .in_namespaces()
    .acts_on(Subject::Lease)
    .risky("The secret of the lease stops working.")
    .frees_space()
    .with_duration_metrics(&[Metric::LeaseRevoke])];
const LIST: OperationHandler<HandlerFunctions> =
    list("Lists the names directly below the prefix.", serve!(list_leases)).in_namespaces().with_response_fields(&[
        Field::new("keys", FieldKind::List, "Names of leases and folders; names of folders end with a slash."),
    ]);

const fn renewal_endpoint(path: &'static str, fields: &'static [Field]) -> Endpoint {
    Endpoint {
        path,
        about: "Renewal of a lease. The lease of a token is refused: renew it with `auth/token/renew`.",
        fields,
        verbs: RENEW,
    }
}

const fn revocation_endpoint(path: &'static str, fields: &'static [Field]) -> Endpoint {
    Endpoint { path, about: "Revocation of a lease and its secret.", fields, verbs: REVOKE }
}

const fn prefix_revocation_endpoint(
    path: &'static str,
    verbs: &'static [OperationHandler<HandlerFunctions>],
) -> Endpoint {
    Endpoint { path, about: "Revocation of all leases below a path.", fields: &[PREFIX, SYNC], verbs }
}

const REVOKE_PREFIX: &[OperationHandler<HandlerFunctions>] =
    &[update("Revokes all leases below the path.", serve!(revoke_prefix, value(false)))
        .in_namespaces()
        .journaled()
        .risky("The secrets of all these leases stop working.")
        .frees_space()
        .with_duration_metrics(&[Metric::LeaseRevokePrefix])];
const REVOKE_FORCE: &[OperationHandler<HandlerFunctions>] = &[update(
    "Revokes all leases below the path, even if the engine cannot delete the secrets.",
    serve!(revoke_prefix, value(true)),
)
.in_namespaces()
.journaled()
.risky("Secrets that the engine cannot delete stay valid, and no lease names them.")
.frees_space()
.with_duration_metrics(&[Metric::LeaseRevokeForce])];

pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "leases",
        about: "Leases that could not be revoked: their secrets may still work. The server retries until it succeeds.",
        fields: &[
            TYPE,
            Field::new(
                "limit",
                FieldKind::Text,
                "Maximum number of leases to return, or `none` for all; default 10000.",
            ),
            WITH_CHILDREN,
        ],
        verbs: &[read("Returns the leases that could not be revoked.", serve!(list_irrevocable))
            .in_namespaces()
            .with_response_fields(&[
                Field::new("lease_count", FieldKind::Integer, "Number of leases that could not be revoked."),
                Field::new("leases", FieldKind::Any, "Id and last error of each lease."),
            ])],
    },
    Endpoint {
        path: "leases/count",
        about: "Number of leases that could not be revoked.",
        fields: &[TYPE, WITH_CHILDREN],
        verbs: &[read("Counts the leases that could not be revoked, by mount.", serve!(count_irrevocable))
            .in_namespaces()
            .with_response_fields(&[
                Field::new("lease_count", FieldKind::Integer, "Number of leases that could not be revoked."),
                Field::new("counts", FieldKind::Any, "Number of these leases by mount."),
            ])],
    },
    Endpoint {
        path: "leases/lookup",
        about: "Details of a lease.",
        fields: &[LEASE_ID.required_with(NO_LEASE)],
        verbs: &[
            update("Returns the times of the lease and whether it can be renewed.", serve!(look_up_lease))
                .in_namespaces()
                .acts_on(Subject::Lease)
                .read_only()
                .with_duration_metrics(&[Metric::LeaseFetch])
                .with_response_fields(&[
                    Field::new("id", FieldKind::Text, "Id of the lease."),
                    Field::new("issue_time", FieldKind::Text, "When the lease was created."),
                    Field::new("expire_time", FieldKind::Moment, "When the lease expires; null for never."),
                    Field::new("last_renewal", FieldKind::Moment, "When the lease was last renewed; null for never."),
                    Field::new("namespace_path", FieldKind::Text, "Namespace of the lease, unless that is the root."),
                    Field::new("path", FieldKind::Text, "Path of the request that created the lease."),
                    Field::new("renewable", FieldKind::Flag, "Whether the lease can be renewed."),
                    Field::new("ttl", FieldKind::Integer, "Seconds until the lease expires."),
                ]),
            LIST,
        ],
    },
    Endpoint {
        path: "leases/lookup/{prefix...}",
        about: "Names of the leases below a path.",
        fields: &[PREFIX],
        verbs: &[LIST],
    },
    renewal_endpoint("leases/renew", &[LEASE_ID.required_with(NO_LEASE), INCREMENT]),
    renewal_endpoint("leases/renew/{url_lease_id...}", &[URL_LEASE_ID, LEASE_ID, INCREMENT]),
    renewal_endpoint("renew", &[LEASE_ID.required_with(NO_LEASE), INCREMENT]),
    renewal_endpoint("renew/{url_lease_id...}", &[URL_LEASE_ID, LEASE_ID, INCREMENT]),
    revocation_endpoint("leases/revoke", &[LEASE_ID.required_with(NO_LEASE), SYNC]),
    revocation_endpoint("leases/revoke/{url_lease_id...}", &[URL_LEASE_ID, LEASE_ID, SYNC]),
    revocation_endpoint("revoke", &[LEASE_ID.required_with(NO_LEASE), SYNC]),
    revocation_endpoint("revoke/{url_lease_id...}", &[URL_LEASE_ID, LEASE_ID, SYNC]),
    prefix_revocation_endpoint("leases/revoke-prefix/{prefix...}", REVOKE_PREFIX),
    prefix_revocation_endpoint("leases/revoke-force/{prefix...}", REVOKE_FORCE),
    prefix_revocation_endpoint("revoke-prefix/{prefix...}", REVOKE_PREFIX),
    prefix_revocation_endpoint("revoke-force/{prefix...}", REVOKE_FORCE),
    Endpoint {
        path: "leases/tidy",
        about: "Cleanup of orphaned leases. There are never any, so this does nothing.",
        fields: &[],
        verbs: &[update("Does nothing: there are never orphaned leases.", serve!(tidy))
            .in_namespaces()
            .frees_space()
            .runs_in_background()],
    },
];

async fn tidy(_: &Core, _: &mut EndpointContext<'_>) -> Result<Response> {
    Ok(Response { accepted: true, ..Response::empty() }.warn(TIDYING))
}

async fn look_up_lease(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let details = lease_details(core, context).await?;
    Ok(Response::data(with_namespace_path(details, context.authorized.namespace.path())))
}

pub(super) fn with_namespace_path(mut object: Value, path: &str) -> Value {
    if !path.is_empty() {
        object["namespace_path"] = json!(path);
    }
    object
}

async fn lease_details(core: &Core, context: &mut EndpointContext<'_>) -> Result<Value> {
    let id = lease_id(context)?;
    if let Some(lease) = lease::store::get(context.txn, &id).await? {
        return Ok(json!({
            "id": id,
            "path": lease::path_of(&id),
            "issue_time": lease.issued.rfc3339(),
            "expire_time": lease.expires.rfc3339(),
            "last_renewal": lease.renewed.map(UnixTime::rfc3339),
            "renewable": lease.renewable,
            "ttl": lease.ttl_left(core.lease_time()).as_secs(),
        }));
    }
    let (entry, _) = find_token_by_lease(core, context.unsealed, context.txn, &id)
        .await?
        .ok_or_else(|| Error::invalid("invalid lease"))?;
    Ok(json!({
        "id": id,
        "path": entry.path,
        "issue_time": entry.created.rfc3339(),
        "expire_time": entry.expires.map(UnixTime::rfc3339),
        "last_renewal": entry.renewed.map(UnixTime::rfc3339),
        "renewable": entry.renewable,
        "ttl": entry.ttl(context.now).as_secs(),
    }))
}

async fn renew_lease(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let id = lease_id(context)?;
    if find_token_by_lease(core, context.unsealed, context.txn, &id).await?.is_some() {
        return Err(Error::invalid("tokens cannot be renewed through this endpoint"));
    }
    let increment = context.request.duration("increment")?.unwrap_or_default();
    core.renew_engine_lease(context.unsealed, context.namespace(), &id, increment).await
}

async fn revoke_lease(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let id = lease_id(context)?;
    revoke_by_id(core, context, id, DueTime::Now).await
}

async fn revoke_by_id(core: &Core, context: &mut EndpointContext<'_>, id: String, due: DueTime) -> Result<Response> {
    let is_waited_for = is_sync_revocation(context.request)?;
    if let Some((entry, hash)) = find_token_by_lease(core, context.unsealed, context.txn, &id).await? {
        token_store::revoke(context.txn, &context.unsealed.secrets.salt, &hash, &entry);
    } else if let Some(lease) = lease::store::get(context.txn, &id).await? {
        let namespace = context.namespace();
        return revoke_engine_lease(core, context, namespace, &id, &lease, due).await;
    } else {
        check_no_namespace_in_front(core, context, &id).await?;
    }
    Ok(Response { accepted: !is_waited_for, ..Response::empty() })
}

async fn lease_exists(core: &Core, context: &mut EndpointContext<'_>, id: &str) -> Result<bool> {
    Ok(lease::store::get(context.txn, id).await?.is_some()
        || find_token_by_lease(core, context.unsealed, context.txn, id).await?.is_some())
}

/// Refuses the id of a lease with names of its namespace in front, as a path may have them. The revocation of an unknown
/// id succeeds, so the caller would otherwise believe that the access has ended.
async fn check_no_namespace_in_front(core: &Core, context: &mut EndpointContext<'_>, id: &str) -> Result<()> {
    let mut names = context.authorized.namespace.path();
    while let Some((_, lower_names)) = names.split_once('/') {
        if let Some(inner) = id.strip_prefix(names)
            && lease_exists(core, context, inner).await?
        {
            return Err(Error::invalid(format!("nothing was changed: send the lease id without {names} in front")));
        }
        names = lower_names;
    }
    Ok(())
}

async fn revoke_engine_lease(
    core: &Core,
    context: &mut EndpointContext<'_>,
    namespace: NamespaceId,
    id: &str,
    lease: &Lease,
    due: DueTime,
) -> Result<Response> {
    if is_sync_revocation(context.request)? {
        return revoke_now(core, context.unsealed, namespace, id, lease, due).await;
    }
    lease::store::request_revocation(context.txn, &lease.mount, id, due);
    Ok(Response { accepted: true, ..Response::empty() })
}

/// Returns a lease that holds back the deletion of its namespace. Only the root finds it.
async fn find_in_deleted_namespace(
    core: &Core,
    context: &mut EndpointContext<'_>,
    id: &str,
) -> Result<Option<(NamespaceId, Lease)>> {
    let Some((_, suffix)) = id.rsplit_once('.').filter(|_| context.namespace().is_root()) else { return Ok(None) };
    let Some(namespace) = core.mounts.namespaces.number_of(context.unsealed, suffix).await? else { return Ok(None) };
    let mut txn = context.txn.enter(namespace);
    if find_deleted(&mut txn, namespace).await?.is_none() {
        return Ok(None);
    }
    Ok(lease::store::get(&mut txn, id).await?.map(|lease| (namespace, lease)))
}

/// Revokes a lease and waits until it is revoked.
async fn revoke_now(
    core: &Core,
    unsealed: &UnsealedKeys,
    namespace: NamespaceId,
    id: &str,
    lease: &Lease,
    due: DueTime,
) -> Result<Response> {
    let mut txn = core.state.begin_job(unsealed, namespace, core.node.active_term().ok_or(Error::Standby)?);
    lease::store::request_revocation(&mut txn, &lease.mount, id, due);
    let mut steps = core.leases.steps.subscribe();
    core.state.commit(txn).await?;
    // The revocation is committed, so the request must not be retried after this point.
    let ended = async {
        loop {
            let mut txn = core.state.begin_in(&core.node.require_unsealed().await?, namespace);
            let found = lease::store::get(&mut txn, id).await?;
            match found {
                None => return Ok(Response::empty()),
                Some(now) if now.failures > lease.failures && due != DueTime::Forced => {
                    let error = now.error;
                    return Err(Error::invalid(format!("failed to revoke the lease, will retry: {error}")));
                }
                // After a failover, the job runs on another node.
                Some(_) => drop(tokio::time::timeout(limits::ACTIVE_POLL, steps.changed()).await),
            }
        }
    };
    await_revocation(ended).await
}

/// Waits for the end of a revocation that is committed. If the wait is too long or fails, the background job goes on.
async fn await_revocation(ended: impl Future<Output = Result<Response>>) -> Result<Response> {
    match tokio::time::timeout(limits::OUTSIDE, ended).await {
        Ok(done @ (Ok(_) | Err(Error::Invalid(_) | Error::Internal(_)))) => done,
        Ok(Err(_)) | Err(_) => Ok(Response { accepted: true, ..Response::empty() }.warn(GOES_ON)),
    }
}

/// Returns the token that has the lease `id`, if it belongs to the transaction's namespace.
async fn find_token_by_lease(
    core: &Core,
    unsealed: &UnsealedKeys,
    txn: &mut BarrierTxn,
    id: &str,
) -> Result<Option<(Arc<Entry>, Hash)>> {
    let namespace = core.mounts.namespaces.require(unsealed, txn.namespace()).await?;
    let suffix = namespace.with_suffix(String::new());
    let Some((path, hash)) = id.strip_suffix(suffix.as_str()).and_then(parse_lease_id) else { return Ok(None) };
    let entry = core.access.valid_token_by_hash(unsealed, txn, &hash).await?.map(|found| found.entry);
    Ok(entry
        .filter(|entry| entry.path == path && entry.namespace == namespace.id().number())
        .map(|entry| (entry, hash)))
}

/// Lists the names of leases directly below a prefix.
async fn list_leases(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let (unsealed, prefix) = (context.unsealed, context.param().trim_end_matches('/'));
    let prefix = if prefix.is_empty() { String::new() } else { format!("{prefix}/") };
    let mut names = list_token_leases(core, unsealed, &context.authorized.namespace, &prefix).await?;
    let leases = core
        .state
        .begin_in(unsealed, context.namespace())
        .list(&lease::keys::record_key(&prefix), "", usize::MAX)
        .await?;
    names.extend(leases);
    if names.is_empty() { Err(Error::Absent) } else { Ok(Response::keys(names.into_iter().collect())) }
}

/// Stores a mark for the revocation. This request or, if `sync` is false, a background job then revokes the leases page
/// by page.
async fn revoke_prefix(core: &Core, context: &mut EndpointContext<'_>, force: bool) -> Result<Response> {
    // As in Vault, the prefix may be a whole id. That is the only way to force the end of a single lease.
    let id = context.param().to_string();
    if lease_exists(core, context, &id).await? {
        return revoke_by_id(core, context, id, if force { DueTime::Forced } else { DueTime::Now }).await;
    }
    if force && let Some((namespace, lease)) = find_in_deleted_namespace(core, context, &id).await? {
        return revoke_engine_lease(core, context, namespace, &id, &lease, DueTime::Forced).await;
    }
    let prefix = format!("{}/", context.param().trim_end_matches('/'));
    check_no_namespace_in_front(core, context, &id).await?;
    check_own_prefix(core, context, &prefix).await?;
    let until = prefix_cutoff(core, context.unsealed, context.namespace(), &prefix).await?;
    let mark = PrefixRevocation { prefix, until, behind: Vec::new(), force, namespace: context.namespace().number() };
    let (namespace, uuid) = (&context.authorized.namespace, core.runtime.entropy.uuid());
    if !is_sync_revocation(context.request)? {
        mark.begin(context.txn, namespace, &uuid).await?;
        return Ok(Response { accepted: true, ..Response::empty() });
    }
    let term = core.node.active_term().ok_or(Error::Standby)?;
    let mut txn = core.state.begin_job(context.unsealed, context.namespace(), term);
    let name = mark.begin(&mut txn, namespace, &uuid).await?;
    core.state.commit(txn).await?;
    // The mark is committed, so the request must not be retried after this point.
    let goes_on =
        |why: &dyn std::fmt::Display| Error::Unknown(format!("the revocation has started and continues: {why}"));
    while core.node.is_active_in(term) {
        // With the keys from before a rotation, each page that has a newer record would conflict forever.
        let unsealed = core.node.require_unsealed().await.map_err(|error| goes_on(&error))?;
        match revoke_prefix_page(core, &unsealed, term, core.runtime.limits.revoke_page, &name).await {
            Ok(true) => {}
            Err(Error::Conflict) => holdfast_base::runtime::failpoint::mark("prefix-revoked-by-job-too"),
            Ok(false) => return await_prefix_revocation(core, context.namespace(), &mark).await,
            Err(error) => return Err(goes_on(&error)),
        }
    }
    Err(goes_on(&"this node is no longer active"))
}

/// Refuses a prefix that leads into a namespace below that of the request.
async fn check_own_prefix(core: &Core, context: &mut EndpointContext<'_>, prefix: &str) -> Result<()> {
    let (unsealed, own) = (context.unsealed, context.authorized.namespace.clone());
    // The leases of a disabled mount can outlast the creation of a namespace with its name.
    let (reader, all) = (core.state.reader(own.id()), lease::keys::record_key(prefix));
    if !reader.keys(&all, &schema::prefix_end(&all), 1).await?.is_empty() {
        return Ok(());
    }
    core.check_no_lower_suffix(unsealed, own.id(), "lease", prefix.trim_end_matches('/')).await?;
    let (owner, inner) = core.mounts.split_path(unsealed, own, prefix).await?;
    if inner == prefix { Ok(()) } else { Err(lower_namespace_error("prefix", &owner)) }
}

/// Waits until all leases of a revocation by prefix are revoked.
async fn await_prefix_revocation(core: &Core, namespace: NamespaceId, mark: &PrefixRevocation) -> Result<Response> {
    let ended = async {
        let all = lease::keys::record_key(&mark.prefix);
        let (mut from, mut steps) = (all.to_vec(), core.leases.steps.subscribe());
        // Skips leases that were created after the revocation started.
        while let Some((key, stored)) =
            core.state.reader(namespace).scan(&from, &schema::prefix_end(&all), 1).await?.pop()
        {
            let unsealed = core.node.require_unsealed().await?;
            let lease: Lease = codec::decode(&key, &unsealed.keyring.open(&key, &stored.value)?)?;
            if mark_if("lease-newer-than-revocation", lease.issued > mark.until) {
                from = schema::key_after(&key);
            } else if lease.failures > 0 {
                let (id, error) = (lease::keys::parse_id(&key).unwrap_or_default(), &lease.error);
                return Err(Error::invalid(format!("failed to revoke {id:?}, will retry: {error}")));
            } else {
                drop(tokio::time::timeout(limits::ACTIVE_POLL, steps.changed()).await);
            }
        }
        Ok(Response::empty())
    };
    await_revocation(ended).await
}

/// Returns the leases that repeatedly could not be revoked.
async fn list_irrevocable(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let request = context.request;
    let all = load_irrevocable(core, context).await?;
    let limit = match request.text("limit")?.as_deref() {
        None | Some("") => IRREVOCABLE_SHOWN,
        Some("none") => usize::MAX,
        Some(limit) => limit.parse().map_err(|_| Error::field("limit", "expected a whole number or none"))?,
    };
    let shown = all
        .iter()
        .take(limit)
        .map(|lease| with_namespace_path(json!({ "lease_id": lease.id, "error": lease.error }), &lease.namespace));
    Ok(Response::data(json!({ "lease_count": all.len(), "leases": shown.collect::<Vec<_>>() })))
}

async fn count_irrevocable(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let all = load_irrevocable(core, context).await?;
    let mut counts = BTreeMap::new();
    for IrrevocableLease { mount, .. } in &all {
        *counts.entry(mount).or_insert(0) += 1;
    }
    Ok(Response::data(json!({ "lease_count": all.len(), "counts": counts })))
}

struct IrrevocableLease {
    id: String,
    error: String,
    /// The whole path of the lease's namespace.
    namespace: String,
    /// The path from the request's namespace to the mount.
    mount: String,
}

/// Returns the leases that repeatedly could not be revoked. No other type of leases can be listed.
async fn load_irrevocable(core: &Core, context: &mut EndpointContext<'_>) -> Result<Vec<IrrevocableLease>> {
    if context.request.text("type")?.as_deref() != Some("irrevocable") {
        return Err(Error::Absent);
    }
    let with_children = context.request.flag("include_child_namespaces")?.unwrap_or(false);
    // The whole cluster has one index, in the order of the mounts.
    let (index, kind) = (core.state.reader(NamespaceId::ROOT), schema::Kind::LeaseRetry);
    let (mut all, mut from, to) = (Vec::new(), vec![kind as u8], schema::prefix_end(&[kind as u8]));
    while let Some(first) = index.keys(&from, &to, 1).await?.pop() {
        let malformed = || Error::Internal("an index key of a lease is malformed".into());
        let (uuid, ..) = lease::keys::parse_schedule_key(&first).ok_or_else(malformed)?;
        let prefix = lease::keys::mount_prefix(kind, &uuid);
        from = schema::prefix_end(&prefix);
        let owner = core.mounts.namespaces.of_mount(context.unsealed, &uuid).await?.unwrap_or(NamespaceId::ROOT);
        if owner != context.namespace() && !with_children {
            continue;
        }
        let Some(below) = path_down_to(core, context, owner).await? else { continue };
        let namespace = format!("{}{below}", context.authorized.namespace.path());
        let mount = core.mounts.mount_by_uuid(context.unsealed, &uuid).await?;
        let mount = mount.map_or_else(String::new, |mount| format!("{below}{}", mount.path));
        let mut txn = context.txn.enter(owner);
        for place in index.all_keys(&prefix).await? {
            let Some((_, _, id)) = lease::keys::parse_schedule_key(&place) else { continue };
            let Some(lease) = lease::store::get(&mut txn, id).await?.filter(Lease::is_irrevocable) else { continue };
            let (namespace, mount) = (namespace.clone(), mount.clone());
            all.push(IrrevocableLease { id: id.to_string(), error: lease.error, namespace, mount });
        }
    }
    Ok(all)
}

/// Returns the path from the request's namespace to `id`; `None` if that is not within it. Deleted namespaces are within
/// the root only.
async fn path_down_to(core: &Core, context: &mut EndpointContext<'_>, id: NamespaceId) -> Result<Option<String>> {
    let own = context.namespace();
    match core.mounts.namespaces.get(context.unsealed, id).await? {
        Some(namespace) => Ok(namespace.path_from(own).map(String::from)),
        None if own.is_root() => Ok(find_deleted(context.txn, id).await?.map(|record| record.path)),
        None => Ok(None),
    }
}

/// Default `limit` for the list of irrevocable leases.
const IRREVOCABLE_SHOWN: usize = 10_000;

const GOES_ON: &str = "the revocation takes long and continues in the background";

const TIDYING: &str = "Tidy operation successfully started. Any information from the operation will be printed to \
                       Holdfast's server logs.";

/// Revokes all leases and tokens that the mount at `path` has created until `now`. `id` identifies the revocation.
pub(super) async fn revoke_mount_leases(
    txn: &mut BarrierTxn,
    namespace: &Namespace,
    id: &str,
    path: &str,
    now: UnixTime,
) -> Result<()> {
    PrefixRevocation::new(path.to_string(), now).begin(txn, namespace, id).await.map(drop)
}

/// Returns the id of the lease from the request's body or path.
fn lease_id(context: &EndpointContext<'_>) -> Result<String> {
    let in_body = context.request.data.get("lease_id").and_then(Value::as_str).unwrap_or_default();
    match (context.param(), in_body) {
        ("", "") => Err(Error::invalid(NO_LEASE)),
        (in_path, "") => Ok(in_path.to_string()),
        // Policies have checked the path, so the body must not name another lease.
        (in_path, in_body) if !in_path.is_empty() && in_path != in_body => {
            Err(Error::field("lease_id", "differs from the lease in the path"))
        }
        (_, in_body) => Ok(in_body.to_string()),
    }
}

/// Returns the path and the HMAC in an id that `token_lease_id` made.
fn parse_lease_id(id: &str) -> Option<(&str, Hash)> {
    let (path, hash) = id.rsplit_once('/')?;
    Some((path, hex::decode(hash.strip_prefix('h')?).ok()?.try_into().ok()?))
}

/// Returns whether the answer waits for the end of the revocation: it does unless `sync` is false.
fn is_sync_revocation(request: &Request) -> Result<bool> {
    match request.data.get("sync") {
        None => Ok(true),
        Some(_) => Ok(request.flag("sync")?.unwrap_or(false)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jobs::prefix_revocation::token_lease_id;

    #[test]
    fn a_lease_names_its_token() {
        let hash = [7; 32];
        let id = token_lease_id("auth/token/create", &hash);
        assert_eq!(parse_lease_id(&id), Some(("auth/token/create", hash)));
        for bad in ["", "x", "a/b", "a/h12", "a/hzz", &id[1..id.len() - 1]] {
            assert_eq!(parse_lease_id(bad), None, "{bad}");
        }
    }

    #[test]
    fn golden_bytes() {
        let until = UnixTime(1_700_000_000_000_000_000);
        let first = PrefixRevocation { prefix: "a/".into(), until, behind: vec![0x43, 7], force: false, namespace: 0 };
        codec::assert_stored_as(&first, "0102612f8080d0e2c6bfce972f024307");
        codec::assert_stored_as(&PrefixRevocation { force: true, ..first }, "0202612f8080d0e2c6bfce972f02430701");
    }
}
