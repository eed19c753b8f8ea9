//! `sys/config/host-access` and `sys/quotas/namespace`: the permissions and limits that the root gives to a namespace.

use std::net::SocketAddr;
use std::time::Duration;

use serde_json::json;

use crate::Core;
use crate::api::endpoint::{Endpoint, EndpointContext, delete, read, serve, update};
use crate::request::tenant_storage;
use holdfast_backend::logical::namespace::{not_found_error, parse_path};
use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_base::cidr::Cidr;
use holdfast_base::limits::tenant::ALLOWED_ADDRESSES;
use holdfast_base::runtime::sandbox::HostAccess;
use holdfast_node::namespace::{Namespace, NamespaceRecord};

const IDENTITY: Field = Field::new(
    "allow_server_identity",
    FieldKind::Flag,
    "Whether mounts may use the server's environment, cloud identity and Kubernetes service account.",
);
const PROXY: Field = Field::new("allow_proxy", FieldKind::Flag, "Whether mounts use the server's HTTP proxies.");
const FILES: Field = Field::new("allow_files", FieldKind::Flag, "Whether mounts may read the server's files.");
const SOCKETS: Field = Field::new("allow_unix_sockets", FieldKind::Flag, "Whether mounts may connect to Unix sockets.");
const ADDRESSES: Field = Field::new(
    "allowed_addresses",
    FieldKind::List,
    "Loopback and link-local addresses to which mounts may connect: CIDR blocks, or addresses with a port.",
);
const ACCESS: &[Field] = &[IDENTITY, PROXY, FILES, SOCKETS, ADDRESSES];

const REQUESTS: Field = Field::new("max_requests", FieldKind::Integer, "Number of running requests on each node.");
const CONNECTIONS: Field =
    Field::new("max_connections", FieldKind::Integer, "Number of open connections to other services on each node.");
const MEMORY: Field = Field::new(
    "max_memory_bytes",
    FieldKind::Integer,
    "Size of keys, CRLs and answers of services in the memory of each node.",
);
const STORAGE: Field = Field::new("max_storage_bytes", FieldKind::Integer, "Size of the stored data.");
const NAMESPACES: Field = Field::new("max_namespaces", FieldKind::Integer, "Number of namespaces below this one.");
const LARGE_INPUTS: Field = Field::new(
    "large_inputs",
    FieldKind::Flag,
    "Whether fields, mounts, tokens and identities may be as large as in the root. The default is true.",
);
const LEASE_TTL: Field =
    Field::new("max_lease_ttl", FieldKind::Duration, "Longest TTL of tokens and leases; 0 leaves it to the mounts.");
const LIMITS_SHOWN: &[Field] = &[
    REQUESTS,
    CONNECTIONS,
    MEMORY,
    STORAGE,
    NAMESPACES,
    LARGE_INPUTS,
    LEASE_TTL,
    Field::new("tenant", FieldKind::Text, "Path of the topmost namespace that shares these limits."),
    Field::new("usage", FieldKind::Any, "Current use of each resource on the active node."),
];

pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "config/host-access/{path...}",
        about: "The parts of the server's machine that the mounts of a namespace may use. Its children inherit nothing.",
        fields: ACCESS,
        verbs: &[
            read("Returns the permissions of the namespace.", serve!(read_access)).with_response_fields(ACCESS),
            update("Changes the given permissions.", serve!(write_access)).refusing_unknown_fields(),
            delete("Withdraws all permissions.", serve!(delete_access)),
        ],
    },
    Endpoint {
        path: "quotas/namespace/{path...}",
        about: "The limits that a namespace shares with the namespaces below it.",
        fields: &[REQUESTS, CONNECTIONS, MEMORY, STORAGE, NAMESPACES, LARGE_INPUTS, LEASE_TTL],
        verbs: &[
            read("Returns the limits and their use.", serve!(read_limits)).with_response_fields(LIMITS_SHOWN),
            update("Gives the namespace limits of its own, or changes the given ones.", serve!(write_limits))
                .refusing_unknown_fields(),
            delete("Returns the namespace to the limits of its parent, or to the defaults.", serve!(delete_limits)),
        ],
    },
];

/// Returns the namespace in the request's path, which joins the read set.
async fn find_namespace(core: &Core, context: &mut EndpointContext<'_>) -> Result<Option<Namespace>> {
    let path = parse_path(context.param())?;
    // With a second spelling, a caller could evade a policy that denies one namespace.
    if path.strip_suffix('/') != Some(context.param()) {
        return Err(Error::invalid("expected the path of a child namespace, without a slash at its end"));
    }
    let root = Namespace::ROOT;
    let (namespace, rest) = core.mounts.namespaces.descend(context.unsealed, &root, &path).await?;
    namespace.expect_unchanged(context.txn);
    Ok(rest.is_empty().then_some(namespace))
}

async fn find_record(core: &Core, context: &mut EndpointContext<'_>) -> Result<Option<NamespaceRecord>> {
    Ok(find_namespace(core, context).await?.and_then(|namespace| namespace.record().cloned()))
}

async fn read_access(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let access = find_record(core, context).await?.ok_or(Error::Absent)?.host_access;
    Ok(Response::data(json!({
        "allow_files": access.files,
        "allow_proxy": access.proxy,
        "allow_server_identity": access.server_identity,
        "allow_unix_sockets": access.unix_sockets,
        "allowed_addresses": access.addresses,
    })))
}

async fn write_access(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let mut record = find_record(core, context).await?.ok_or_else(not_found_error)?;
    let HostAccess { server_identity, proxy, files, unix_sockets, addresses } = &mut record.host_access;
    for (field, flag) in [(IDENTITY, server_identity), (PROXY, proxy), (FILES, files), (SOCKETS, unix_sockets)] {
        *flag = context.request.flag(field.name)?.unwrap_or(*flag);
    }
    if let Some(given) = context.request.list(ADDRESSES.name)? {
        if given.len() > ALLOWED_ADDRESSES {
            return Err(Error::field(ADDRESSES.name, &format!("expected at most {ALLOWED_ADDRESSES} entries")));
        }
        if let Some(wrong) = given.iter().find(|text| text.parse::<SocketAddr>().is_err() && Cidr::parse(text).is_err())
        {
            return Err(Error::field(ADDRESSES.name, &format!("{wrong:?} is neither a CIDR block nor IP:PORT")));
        }
        *addresses = given;
    }
    record.update(&mut *context.txn);
    Ok(Response::empty())
}

async fn delete_access(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    // After a typing error, the operator must not believe that the permissions are gone.
    let mut record = find_record(core, context).await?.ok_or_else(not_found_error)?;
    record.host_access = HostAccess::default();
    record.update(&mut *context.txn);
    Ok(Response::empty())
}

async fn read_limits(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let namespace = find_namespace(core, context).await?.ok_or(Error::Absent)?;
    let tenant = namespace.tenant().ok_or(Error::Absent)?;
    let stored = tenant_storage::count_bytes(core, tenant).await?;
    let below = core.mounts.namespaces.of_tenant(context.unsealed, tenant).await?.len() - 1;
    let accounts = core.mounts.sandbox_accounts();
    Ok(Response::data(json!({
        "large_inputs": !tenant.top.has_small_inputs,
        "max_connections": tenant.limits.connections,
        "max_lease_ttl": tenant.top.max_lease_ttl.as_secs(),
        "max_memory_bytes": tenant.limits.memory_bytes,
        "max_namespaces": tenant.limits.namespaces,
        "max_requests": tenant.limits.requests,
        "max_storage_bytes": tenant.limits.storage_bytes,
        "tenant": tenant.top.path,
        "usage": {
            "connections": accounts.connections.held_by(tenant.id),
            "memory_bytes": accounts.memory.held_by(tenant.id),
            "namespaces": below,
            "requests": core.traffic.tenant_requests.held_by(tenant.id),
            "storage_bytes": stored,
        },
    })))
}

async fn write_limits(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let namespace = find_namespace(core, context).await?.ok_or_else(not_found_error)?;
    let (mut record, tenant) = namespace.record().cloned().zip(namespace.tenant()).ok_or_else(not_found_error)?;
    let mut limits = tenant.limits;
    for (field, limit, least) in [
        (REQUESTS, &mut limits.requests, 1),
        (CONNECTIONS, &mut limits.connections, 0),
        (MEMORY, &mut limits.memory_bytes, 1),
        (STORAGE, &mut limits.storage_bytes, 1),
        (NAMESPACES, &mut limits.namespaces, 0),
    ] {
        if let Some(given) = context.request.integer(field.name)? {
            let given = usize::try_from(given).ok().filter(|given| *given >= least);
            *limit = given.ok_or_else(|| Error::field(field.name, &format!("expected at least {least}")))?;
        }
    }
    record.limits = Some(limits);
    record.has_small_inputs = context.request.flag(LARGE_INPUTS.name)?.map_or(tenant.top.has_small_inputs, |is| !is);
    record.max_lease_ttl = context.request.duration(LEASE_TTL.name)?.unwrap_or(tenant.top.max_lease_ttl);
    record.update(&mut *context.txn);
    Ok(Response::empty())
}

async fn delete_limits(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let mut record = find_record(core, context).await?.ok_or_else(not_found_error)?;
    (record.limits, record.has_small_inputs, record.max_lease_ttl) = (None, false, Duration::ZERO);
    record.update(&mut *context.txn);
    Ok(Response::empty())
}

/// Refuses a new child of the request's namespace if its tenant has `max_namespaces`.
pub(super) async fn check_namespace_count(core: &Core, context: &mut EndpointContext<'_>) -> Result<()> {
    let Some(tenant) = context.authorized.namespace.tenant() else { return Ok(()) };
    let most = tenant.limits.namespaces;
    if context.authorized.caller()?.entry.is_root() {
        return Ok(());
    }
    tenant.top.exclude_other_creations(context.txn).await?;
    if core.mounts.namespaces.of_tenant(context.unsealed, tenant).await?.len() > most {
        return Err(Error::invalid(format!("namespace quota exceeded: max_namespaces is {most}")));
    }
    // These count apart, so that a full tenant can replace a namespace without waiting for the job.
    let deleted = tenant_storage::deleted_namespaces(core, context.unsealed, tenant.id).await?.len();
    if deleted > most {
        return Err(Error::invalid(format!(
            "namespace quota exceeded: {deleted} deletions are unfinished, and max_namespaces is {most}"
        )));
    }
    Ok(())
}
